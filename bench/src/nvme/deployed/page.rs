//! The page of a run on a deployed cluster: the answer and the bottleneck first, then the load, links, hosts and nodes.

use jiff::Timestamp;
use maud::{Html, html};
use tercet_program::html::page;

use crate::nvme::deployed::bottleneck::Way;
use crate::nvme::deployed::report::{Measurement, NodeFigures, Run};
use crate::nvme::deployed::words;
use crate::nvme::page::parts::{Verdict, figure, list, ms, table, verdict};
use crate::nvme::page::{STYLE, checks};
use crate::nvme::run::State;
use crate::plot::{grouped, throughput_and_latency};
use crate::preflight::Level;

/// What a table has in the place of a figure that was not seen.
const ABSENT: &str = "-";

/// The page.
pub(in crate::nvme) fn of(run: &Run) -> String {
    let (title, cluster) = ("Benchmark of this cluster", &run.cluster);
    let tls = if cluster.has_tls { "with" } else { "without" };
    let (is_carried, answer) = words::answer(run);
    let seen = run.conditions();
    let nodes_seen = match seen.absence() {
        Some(absence) => format!("{} nodes ({absence})", seen.answering.len()),
        None => format!("{} nodes", cluster.nodes.len()),
    };
    let body = html! {
        h1 { (title) }
        p {
            "The cluster " (cluster.name) " with " (nodes_seen) ", " (tls) " TLS. "
            "Measured on " (run.begun) " by tercet-bench " (run.version) ", from " (run.machine.to_string()) "."
        }
        (state(run))
        (verdict(is_carried.map_or(Verdict::Open, Verdict::of), &answer))
        h2 { "The bottleneck" } (bottleneck(run))
        h2 { "Warnings" } (warnings(run))
        h2 { "The load" } (load(run))
        h2 { "Round trips" } (links(run))
        h2 { "The hosts' disk floors" } (hosts(run))
        h2 { "The nodes' own figures" } (nodes(run))
        h2 { "How to read this page" } (reading(run))
    };
    page(title, STYLE, &body)
}

fn time(ms_or_none: Option<f64>) -> String {
    ms_or_none.map_or(ABSENT.to_owned(), |value| ms(value * 1e3))
}

fn number(value: Option<f64>) -> String {
    value.map_or(ABSENT.to_owned(), grouped)
}

fn state(run: &Run) -> Html {
    let why = match (run.state, &run.failure) {
        (_, Some(why)) => format!("The run ended early: {why}."),
        (State::Ended, None) => return Html::default(),
        (State::Interrupted, None) => {
            "The run was interrupted. This is what it had found until then.".to_owned()
        }
        (State::Running, None) => {
            "The run was still going on when this page was written. If it does not go on, it was killed."
                .to_owned()
        }
    };
    verdict(Verdict::Bad, &why)
}

fn deciding(run: &Run) -> Option<&Measurement> {
    run.measurements.get(run.bottleneck.measurement?)
}

fn bottleneck(run: &Run) -> Html {
    let case = deciding(run).map(|Measurement { load, .. }| {
        let too_high = load.too_high.as_ref().map(|why| format!(" That rate is too high: {why}."));
        format!(
            "{}: {} payments a second, with a p50 latency of {} and a p99 of {}.{}",
            load.name,
            grouped(load.entries_per_second),
            ms(load.latency.p50_us),
            ms(load.latency.p99_us),
            too_high.unwrap_or_default()
        )
    });
    let evidence: Vec<String> =
        case.into_iter().chain(run.bottleneck.evidence.iter().map(ToString::to_string)).collect();
    html! {
        (verdict(Verdict::Open, &words::bottleneck(run)))
        (list(&evidence))
        @if let Some(advice) = run.bottleneck.cause.advice() { p { (advice) } }
    }
}

fn warnings(run: &Run) -> Html {
    let of_hosts = run.cluster.nodes.iter().flat_map(|node| {
        let findings = node.host.iter().flat_map(|host| &host.findings);
        let warnings = findings.filter(|finding| finding.level >= Level::Warning);
        warnings.map(|finding| {
            format!("Host of {}, {}: {}. {}", node.name, finding.what, finding.found, finding.why)
        })
    });
    let other_load =
        run.neighbours.and_then(|seen| Some(format!("On the load generator's machine, {}", seen.warning()?)));
    let all: Vec<String> = words::warnings(run)
        .into_iter()
        .chain(words::early_warnings(run))
        .chain(other_load)
        .chain(of_hosts)
        .collect();
    if all.is_empty() {
        html! { p { "Nothing was found." } }
    } else {
        list(&all)
    }
}

fn load(run: &Run) -> Html {
    let row = |case: &Measurement| {
        let (load, way) = (&case.load, Way::of(run, case));
        let latency = |us: f64| time((load.latency.count > 0).then_some(us / 1e3));
        let floor_ms = way.as_ref().filter(|way| way.write_ms.is_some()).map(Way::p50_ms);
        let disturbed =
            (!case.events.is_empty()).then(|| format!("disturbed: {}", words::events(&case.events)));
        let limit = load.load_limit.as_ref().map(|why| format!("the load generator was at its limit: {why}"));
        let remarks = [load.too_high.clone().or_else(|| load.first_error.clone()), disturbed, limit];
        vec![
            load.name.clone(),
            grouped(load.entries_per_second),
            latency(load.latency.p50_us),
            latency(load.latency.p99_us),
            latency(load.latency.max_us),
            time(floor_ms),
            case.leader.clone().unwrap_or(ABSENT.to_owned()),
            way.map_or(ABSENT, |way| way.voter).to_owned(),
            remarks.into_iter().flatten().collect::<Vec<_>>().join("; "),
        ]
    };
    let rates = run.report_of(run.rates());
    let header = ["", "payments/s", "p50", "p99", "max", "floor", "leader", "floor set by", ""];
    let has_geo = run.measurements.iter().any(|case| case.class == crate::nvme::deployed::report::Class::Geo);
    html! {
        @if let Some(rate) = rates.highest_rate() { p { "The highest sustained rate is " (grouped(rate)) " a second." } }
        (figure(&throughput_and_latency(&rates, run.asked.p99_ms), "Latency against throughput."))
        (table(&header, &run.measurements.iter().map(row).collect::<Vec<_>>()))
        p { "The floor is a call to the leader, the round trip to the last voter that the class waits for, and one durable write on its host." }
        @if !has_geo { p { "Class geo was not measured. It is left out while it is degraded or cannot be reached." } }
    }
}

fn links(run: &Run) -> Html {
    let place = |name: &str| {
        run.cluster.node(name).map_or(name.to_owned(), |node| format!("{name} (zone {})", node.zone))
    };
    let links = run.links();
    let rows = links.iter().map(|link| {
        let remark = if link.is_slower() { "SLOWER than declared" } else { "" };
        vec![
            place(link.from),
            place(link.to),
            time(Some(link.measured_ms)),
            time(link.declared_ms),
            remark.to_owned(),
        ]
    });
    html! {
        (table(&["from the leader", "to", "measured", "declared", ""], &rows.collect::<Vec<_>>()))
        p {
            "Each is the shortest that the leader measured on its own connection. Links between followers are not measured. Heartbeats "
            "and election time-outs follow from the declared values, so values that are too low cause elections."
        }
    }
}

fn hosts(run: &Run) -> Html {
    let rows = run.cluster.nodes.iter().map(|node| {
        let host = node.host.as_ref();
        let date = host.and_then(|host| Timestamp::from_second(host.measured_at_s).ok());
        vec![
            node.name.clone(),
            time(host.map(|host| host.write.latency.p50_us / 1e3)),
            time(host.map(|host| host.write.latency.p99_us / 1e3)),
            number(host.map(|host| host.bytes_per_second() / 1e6)),
            date.map_or(ABSENT.to_owned(), |date| date.strftime("%F").to_string()),
            host.map_or("no file is used".to_owned(), |host| host.machine.to_string()),
        ]
    });
    let header = ["node", "4 KiB write, p50", "p99", "MB/s in 1 MiB writes", "measured", "machine"];
    html! {
        (table(&header, &rows.collect::<Vec<_>>()))
        @for node in &run.cluster.nodes {
            @if let Some(host) = &node.host {
                details { summary { "The checks of " (node.name) } p { (host.disk) } (checks(&host.findings)) }
            }
        }
    }
}

fn node_table(case: &Measurement) -> Html {
    let row = |figures: &NodeFigures| {
        let metrics = figures.metrics.as_ref();
        let cpu = metrics.and_then(|metrics| metrics.cpu);
        let leads = if case.leader.as_ref() == Some(&figures.node) { " (leader)" } else { "" };
        vec![
            format!("{}{leads}", figures.node),
            number(metrics.map(|metrics| metrics.entries_per_second)),
            time(metrics.and_then(|metrics| metrics.append_ms)),
            time(figures.behind_ms),
            time(figures.flush_ms),
            time(figures.apply_ms),
            number(metrics.map(|metrics| metrics.flushes_per_second)),
            number(metrics.map(|metrics| metrics.written_bytes_per_second / 1e6)),
            number(cpu.map(|cpu| cpu.used)),
            number(cpu.and_then(|cpu| cpu.waiting)),
            number(metrics.map(|metrics| metrics.resident_bytes / 1e6)),
            number(metrics.and_then(|metrics| Some(metrics.free_bytes? / 1e9))),
        ]
    };
    let header = [
        "node",
        "entries/s",
        "append",
        "replication lag",
        "flush",
        "apply",
        "flushes/s",
        "MB/s written",
        "cores used",
        "threads waiting",
        "MB of memory",
        "GB free",
    ];
    table(&header, &case.nodes.iter().map(row).collect::<Vec<_>>())
}

fn nodes(run: &Run) -> Html {
    let named = |case: &Measurement| html! { p { (case.load.name) ":" } (node_table(case)) };
    html! {
        @if let Some(case) = deciding(run) { (named(case)) }
        p {
            "Times are means. Append is from a request's arrival to its answer. Replication lag is from a record's arrival in the leader's log until "
            "the leader knows that it is durable on the node. Flush and apply are how long it waits there for the disk and for the ledger. A "
            "follower that the class does not need gets its records later. The figures include the work of other clients."
        }
        details { summary { "Every case" } @for case in &run.measurements { (named(case)) } }
    }
}

fn reading(run: &Run) -> Html {
    let (cluster, appended) = (&run.cluster, run.measurements.iter().map(|case| case.appended).sum::<u64>());
    let lines = [
        format!("The cases above appended {appended} payments to the journal {}. They stay in the ledger for ever.", cluster.journal),
        format!("That journal is in group {}. The cluster has {} in all, and the others had no load.", cluster.group, cluster.groups),
        "A payment is one debit and one credit with a random key and 256 bytes of text, in a request of its own. At a fixed rate, its latency counts from its scheduled send time.".to_owned(),
        "No node was stopped. To learn how long clients wait when a zone is lost, run a drill: tercet drill run".to_owned(),
        format!("To repeat it: {}", run.command),
    ];
    list(&lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nvme::deployed::bottleneck::tests::overloaded;
    use crate::preflight::Finding;

    #[test]
    fn text_of_files_and_nodes_stays_text_and_the_json_is_the_same_run() {
        let mut run = overloaded(|_| ());
        let evil = || "<script>".to_owned();
        let host = run.cluster.nodes[0].host.as_mut().unwrap();
        host.findings.push(Finding { what: evil(), found: evil(), level: Level::Warning, why: evil() });
        (host.disk, host.machine.cpu, host.measured_at_s) = (evil(), evil(), i64::MAX);
        (run.cluster.name, run.command, run.failure) = (evil(), evil(), Some(evil()));
        let json = serde_json::to_string(&run).unwrap();
        assert_eq!(of(&serde_json::from_str(&json).unwrap()), of(&run));
        let page =
            of(&serde_json::from_str(&json.replace("a1", "<script>").replace("open loop", "<script>"))
                .unwrap());
        assert!(page.contains("&lt;script&gt; (leader)") && page.contains("for ever"));
        for outside in ["<script", "http:", "src=", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
    }
}
