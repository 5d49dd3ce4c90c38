//! Reads the JSON of a run, of this release or an earlier one, into figures and settings.
//!
//! Invariant: a setting that a file does not record is absent, and never assumed to have its default.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::cases::{faults, of_cases, stall_seconds};
use super::figure::{Figure, spread};
use crate::conditions::{Conditions, listed};
use crate::failover::cluster::Fault;
use crate::floor::DURABLE_WRITE;
use crate::machine::{Machine, gibibytes};
use crate::nvme::deployed::{self, words};
use crate::nvme::run::{FORMAT, Figures, Outcome, Run, State};
use crate::plot::grouped;
use crate::report::{Report, median};
use crate::settings::Settings;
use crate::{delayed, failover, log, recover};

/// One run. A file of `cluster --tls on,off` has two.
#[derive(Debug, Default)]
pub(super) struct Side {
    pub(super) figures: Vec<Figure>,
    /// What was asked for, and what it ran on.
    pub(super) settings: Settings,
    /// Acknowledged payments that were lost, if that was measured.
    pub(super) lost: Option<usize>,
    /// The bottleneck of a deployed cluster, and why the run is incomplete, in words.
    pub(super) remarks: Vec<String>,
}

/// Reads all runs in a file.
pub(super) fn read(path: &Path) -> Result<Vec<Side>> {
    let name = path.display();
    let text = std::fs::read_to_string(path).with_context(|| name.to_string())?;
    parse(&text).with_context(|| {
        format!("{name} is neither a report.json of `tercet-bench nvme` nor the output of `cluster --json`")
    })
}

fn parse(text: &str) -> Result<Vec<Side>> {
    let json: Value = serde_json::from_str(text)?;
    let sides = match json.get("format").and_then(Value::as_str) {
        None if json.is_array() => Vec::<Report>::deserialize(&json)?.iter().map(of_report).collect(),
        None if json.get("classes").is_some() => vec![of_delayed(&Deserialize::deserialize(&json)?)],
        None => vec![of_report(&Deserialize::deserialize(&json)?)],
        Some(FORMAT) => vec![of_run(&Deserialize::deserialize(&json)?)],
        Some(deployed::report::FORMAT) => vec![of_deployed(&Deserialize::deserialize(&json)?)],
        Some(other) => {
            bail!("it has the format {other:?}; this version reads {:?}", [FORMAT, deployed::report::FORMAT])
        }
    };
    ensure!(!sides.is_empty(), "it holds no run");
    Ok(sides)
}

fn of_machine(machine: &Machine) -> Settings {
    Settings::default()
        .with("machine: cores", machine.cores)
        .with("machine: CPU", format!("{}, {}", machine.cpu, machine.architecture))
        .with("machine: memory", format!("{:.0} GiB", gibibytes(machine.memory_bytes)))
        .with("machine: kernel", &machine.kernel)
}

/// Empty for a file without observed conditions.
fn of_conditions(seen: &Conditions) -> Settings {
    if seen.answering.is_empty() && seen.absent.is_empty() {
        return Settings::default();
    }
    Settings::default()
        .with(
            "answering",
            if seen.answering.is_empty() { "none".to_owned() } else { listed(&seen.answering) },
        )
        .with("leader", seen.leaders.join(", then "))
        .with("nodes' version", listed(&seen.versions))
}

/// The flags in the command line of `nvme`, but for the place of its report.
fn of_command(command: &str) -> Settings {
    let flags =
        command.split(" --").skip(1).map(|flag| flag.split_once([' ', '=']).unwrap_or((flag, "given")));
    let mut settings = Settings::default();
    for name in [
        "dir",
        "minutes",
        "entries",
        "disk",
        "tercet",
        "endpoints",
        "context",
        "certs",
        "topology",
        "hosts",
        "max-rate",
        "seconds",
        "channels",
    ] {
        let values: Vec<&str> =
            flags.clone().filter(|(flag, _)| *flag == name).map(|(_, value)| value).collect();
        settings =
            settings.with(name, if values.is_empty() { "not given".to_owned() } else { values.join(" ") });
    }
    settings
}

fn incomplete(state: State, failures: impl IntoIterator<Item = String>) -> Vec<String> {
    let unfinished = (state != State::Ended).then(|| "the run did not come to its end".to_owned());
    unfinished
        .into_iter()
        .chain(failures.into_iter().map(|why| format!("the run has failed: {why}")))
        .collect()
}

fn floor(name: &str, p50_us: f64) -> Figure {
    Figure::cost(format!("floor: {name}, p50"), p50_us, " us")
}

fn of_report(report: &Report) -> Side {
    let floors = report.floors.iter().map(|each| floor(&each.name, each.latency.p50_us));
    // The floor of a cluster elsewhere is a round trip, which says nothing of its disks.
    let disk_us =
        report.floors.iter().find(|floor| floor.name == DURABLE_WRITE).map(|floor| floor.latency.p50_us);
    let seen = Conditions::of_all(report.cases.iter().flat_map(|case| &case.conditions));
    let cases: Vec<&str> = report.cases.iter().map(|case| case.name.as_str()).collect();
    let settings = (report.settings.clone())
        .with("payload", report.payload_bytes)
        .with("load", &report.load)
        .with("class", &report.class)
        .with("seconds", report.seconds)
        .with("tls", if report.nodes.contains(", TLS") { "on" } else { "off" })
        .with("link-delays", false)
        .with("cases", cases.join("; "))
        .with("nodes", report.nodes.replace(", TLS", ""))
        .with("leader", &report.leader)
        .with("disk access", &report.disk);
    Side {
        figures: floors.chain(of_cases(report, disk_us)).collect(),
        settings: settings.and(of_machine(&report.machine)).and(of_conditions(&seen)),
        lost: None,
        remarks: incomplete(State::Ended, report.failure.clone()),
    }
}

/// Round trips decide these latencies, so the disk is not named as the cause of a difference.
fn of_delayed(run: &delayed::Figures) -> Side {
    let mut figures = vec![
        floor(DURABLE_WRITE, run.write.p50_us),
        floor("segment log, one entry", run.append_to_log.p50_us),
    ];
    for class in &run.classes {
        let (name, outage_seconds) =
            (format!("1 client, class {}", class.class), stall_seconds(&class.append));
        figures.push(floor(&format!("round trip {}", class.between.join("-")), class.round_trip.p50_us));
        let has_outage = outage_seconds > 0.0 || class.failed > 0;
        let time =
            |what, us| Figure { has_outage, ..Figure::cost(format!("{name}, {what}"), us / 1e3, " ms") };
        if class.append.count > 0 {
            figures.extend([time("p50", class.append.p50_us), time("p99", class.append.p99_us)]);
        }
        figures.extend(faults(&name, outage_seconds, class.failed));
    }
    let settings = (run.settings.clone())
        .with("payload", run.payload_bytes)
        .with("tls", "off")
        .with("link-delays", true)
        .with("leader", &run.leader)
        .with("disk access", run.disk.split(',').next().unwrap_or_default());
    let seen = Conditions::of_all(run.classes.iter().map(|class| &class.conditions));
    Side {
        figures,
        settings: settings.and(of_machine(&run.machine)).and(of_conditions(&seen)),
        ..Side::default()
    }
}

fn of_deployed(run: &deployed::report::Run) -> Side {
    // There are several disks, and each has a row of its own. None of them is named as the cause of a difference.
    let writes = run.cluster.nodes.iter().filter_map(|node| {
        let p50_us = node.host.as_ref()?.write.latency.p50_us;
        Some(floor(&format!("{DURABLE_WRITE} on {}", node.name), p50_us))
    });
    let links = run.links().into_iter();
    let links = links.map(|link| {
        Figure::cost(format!("round trip from {} to {}", link.from, link.to), link.measured_ms * 1e3, " us")
    });
    let (rates, class) = (run.report_of(run.rates()), run.rates().next().map(|case| case.class.name()));
    let highest = highest_rate(&rates, None)
        .zip(class)
        .map(|(figure, class)| Figure { name: format!("{}, class {class}", figure.name), ..figure });
    let cases = of_cases(&run.report_of(run.lone()), None).into_iter().chain(of_cases(&rates, None));
    let settings = of_command(&run.command)
        .with("rate", run.asked.per_second)
        .with("p99-limit-ms", run.asked.p99_ms)
        .with("class", class.unwrap_or("not measured"))
        .with("tls", if run.cluster.has_tls { "on" } else { "off" })
        .with("groups", run.cluster.groups)
        .with("nodes", format!("cluster {} with {} members", run.cluster.name, run.cluster.nodes.len()))
        .with("tercet-bench", &run.version);
    Side {
        figures: writes.chain(links).chain(highest).chain(cases).collect(),
        settings: settings.and(of_machine(&run.machine)).and(of_conditions(&run.conditions())),
        lost: None,
        remarks: [vec![words::bottleneck(run)], incomplete(run.state, run.failure.clone())].concat(),
    }
}

fn of_run(run: &Run) -> Side {
    let measured = run.steps.iter().filter_map(|step| match &step.outcome {
        Outcome::Measured(measured) => Some(measured),
        _ => None,
    });
    let measured: Vec<_> = measured.collect();
    let floors: Vec<f64> = measured.iter().map(|measured| measured.floor.latency.p50_us).collect();
    let write = Figure { spread: spread(&floors), ..floor(DURABLE_WRITE, median(floors.clone())) };
    let mut figures = Vec::from_iter((!floors.is_empty()).then_some(write));
    let mut settings = of_command(&run.command)
        .with("rate", run.asked.per_second)
        .with("p99-limit-ms", run.asked.p99_ms)
        .with("tercet-bench", &run.version)
        .and(of_machine(&run.machine));
    for measured in measured {
        let disk_us = Some(measured.floor.latency.p50_us);
        if let Figures::Sweep(report) | Figures::Cluster(report) = &measured.figures {
            settings = settings.with("load", &report.load).with("disk access", &report.disk);
        }
        figures.extend(match &measured.figures {
            Figures::Sweep(report) => {
                highest_rate(report, disk_us).into_iter().chain(of_cases(report, disk_us)).collect()
            }
            Figures::Cluster(report) => of_cases(report, disk_us),
            Figures::Failover(report) => of_failover(report),
            Figures::Recover(report) => of_recover(report, disk_us),
            Figures::Log(report) => of_log(report, disk_us),
        });
    }
    let failures =
        run.steps.iter().filter_map(|step| Some(format!("{}: {}", step.kind.title(), step.failure()?)));
    Side {
        figures,
        settings,
        lost: run.failovers().map(failover::report::Report::lost),
        remarks: incomplete(run.state, failures),
    }
}

fn highest_rate(report: &Report, disk_us: Option<f64>) -> Option<Figure> {
    Some(Figure { disk_us, ..Figure::rate("highest rate that was carried", report.highest_rate()?) })
}

/// Election timeouts decide these times, so the disk explains none of them.
fn of_failover(report: &failover::report::Report) -> Vec<Figure> {
    let kinds = [Fault::Kill, Fault::Blackhole].into_iter().map(|kind| {
        let gaps = report.rounds.iter().filter(|round| round.kind == kind).map(|round| round.gap_ms);
        (format!("zone lost by {kind}, median time without an answer"), gaps.collect::<Vec<f64>>())
    });
    let kinds = kinds.filter(|(_, gaps)| !gaps.is_empty());
    let gaps =
        kinds.map(|(name, gaps)| Figure { spread: spread(&gaps), ..Figure::cost(name, median(gaps), " ms") });
    gaps.chain(faults("zone lost", 0.0, report.failed_requests)).collect()
}

fn of_recover(report: &recover::report::Report, disk_us: Option<f64>) -> Vec<Figure> {
    let starts = report.sizes.iter().flat_map(|size| size.starts.iter().map(|start| (size.entries, start)));
    let figures = starts.map(|(entries, start)| {
        let name = format!(
            "node back after {}, with about {} payments",
            start.after.as_str(),
            grouped(rounded(entries))
        );
        Figure { disk_us, ..Figure::cost(name, start.serves_seconds, " s") }
    });
    figures.collect()
}

/// The size of a ledger as it was asked for: batches overshoot it a little. `nvme` asks for multiples of this step.
#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn rounded(entries: u64) -> f64 {
    const STEP: f64 = 50_000.0;
    let entries = entries as f64;
    if entries < STEP { entries } else { (entries / STEP).round() * STEP }
}

fn of_log(report: &log::figures::Report, disk_us: Option<f64>) -> Vec<Figure> {
    let cells = report.cells.iter().map(|cell| {
        let name = format!("log, {} bytes, {} at once", cell.size_bytes, cell.depth);
        Figure { disk_us, ..Figure::rate(name, cell.log.appends_per_second) }
    });
    cells.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_files_are_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "[1]", "[]", "{}", "{\"format\":\"tercet-bench nvme 9\"}"] {
            let path = dir.path().join("other.json");
            std::fs::write(&path, text).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(error.contains("other.json") && error.contains("nvme"), "{error}");
        }
    }

    #[test]
    fn the_flags_of_nvme_are_read_from_its_command() {
        let settings = of_command("tercet-bench nvme --dir '/data disk' --minutes=3 --out here").0;
        assert_eq!(
            [&settings["dir"], &settings["minutes"], &settings["disk"]],
            ["'/data disk'", "3", "not given"]
        );
        assert!(!settings.contains_key("out"));
    }
}
