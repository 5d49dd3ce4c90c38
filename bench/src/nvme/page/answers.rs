//! The top of the page: what the machine carries, for readers who know nothing of the project.

use maud::{Html, html};
use tercet_proto::money::format_count;

use super::parts::{Verdict, ms, table, verdict};
use crate::failover::cluster::Fault;
use crate::failover::report::{Report as Failover, Waits};
use crate::figures::CaseFigures;
use crate::neighbours::Neighbours;
use crate::nvme::disturbed;
use crate::nvme::run::{Asked, Figures, Kind, Run};
use crate::plot::grouped;
use crate::recover::start::After;
use crate::report::Report;
use crate::sweep::KEPT_UP;

/// All answers.
pub(super) fn all(run: &Run) -> Html {
    let answers = [
        ("How many payments a second?", payments(run)),
        ("How long do clients wait when a zone is lost?", waiting(run)),
        ("How long does a node need to recover?", returning(run)),
        ("Was anything lost?", lost(run)),
    ];
    html! {
        @for (question, answer) in answers {
            h2 { (question) }
            @if let Some(answer) = answer { (answer) } @else { p { "This has not been measured." } }
        }
    }
}

/// The main figures, each as a sentence that can stand alone. What was not measured is left out.
pub(super) fn summary(run: &Run) -> Vec<(Verdict, String)> {
    let plain = |sentence: String| (Verdict::Open, sentence);
    let mut said = Vec::new();
    if let Some((report, answer)) = rates_answer(run) {
        said.push(answer);
        said.extend(highest_rate(run, report).map(plain));
    }
    said.extend(batches(run).into_iter().map(plain));
    if let Some(report) = run.failovers().filter(|report| !report.rounds.is_empty()) {
        let (found, wait) = waiting_answer(run, report);
        said.push((found, format!("When a zone is lost, clients wait {wait}")));
        let (found, lost) = lost_answer(run, report);
        said.push((found, format!("Was anything lost? {lost}")));
        said.extend(unmeasured_losses(run).map(plain));
    }
    said.extend(after_a_crash(run).map(plain));
    said.extend(run.void().map(|why| (Verdict::Bad, format!("These figures do not count. {why}"))));
    said
}

/// The rates that were measured, and whether the one that was asked for is carried.
fn rates_answer(run: &Run) -> Option<(&Report, (Verdict, String))> {
    let measured = run.measured(Kind::Sweep)?;
    let Figures::Sweep(report) = &measured.figures else { return None };
    let disturbed = disturbed::by(run, measured);
    Some((report, answer(run.asked, &report.rates(), &disturbed, measured.neighbours, run.void())))
}

fn highest_rate(run: &Run, report: &Report) -> Option<String> {
    run.void().is_none().then(|| match report.highest_rate() {
        Some(rate) if report.rates().iter().all(|case| case.too_high.is_none()) => {
            format!("It sustains {} a second or more: higher rates were not tried.", grouped(rate))
        }
        Some(rate) => format!("The highest sustained rate is {} a second.", grouped(rate)),
        None => "Not even the lowest rate that was tried was sustained.".to_owned(),
    })
}

fn payments(run: &Run) -> Option<Html> {
    let (report, (found, answer)) = rates_answer(run)?;
    let rates = report.rates();
    let rows: Vec<Vec<String>> = rates
        .iter()
        .map(|case| {
            vec![
                grouped(case.due_per_second.unwrap_or(0.0)),
                ms(case.latency.p99_us),
                match &case.too_high {
                    None => "yes".to_owned(),
                    // The column beside it says why.
                    Some(_)
                        if case.latency.p99_us > run.asked.p99_ms * 1e3
                            && case.first_error.is_none()
                            && case.load_limit.is_none() =>
                    {
                        "no".to_owned()
                    }
                    Some(why) => format!("no: {why}"),
                },
            ]
        })
        .collect();
    Some(html! {
        (verdict(found, &answer))
        @if let Some(highest) = highest_rate(run, report) { p { (highest) } }
        p { "Each rate was measured for " (report.seconds) " s." }
        @if found != Verdict::Good {
            p {
                "Here five nodes and the clients share " (run.machine.cores) " cores. "
                "tercet-bench nvme --endpoints measures nodes that have machines of their own."
            }
        }
        p {
            "Open loop: single payments arrive at a fixed rate, whether or not earlier ones are acknowledged. Each is on disk in two zones before it is acknowledged. A rate is tried again before it counts as too high. To test another target, give --rate and --p99-limit-ms."
        }
        (table(&["payments a second", "p99 latency", "sustained"], &rows))
        @for sentence in batches(run) { p { (sentence) } }
    })
}

/// What batches carry. Nothing is said of those that met an error, or that no disk has kept.
fn batches(run: &Run) -> Vec<String> {
    let measured = run.measured(Kind::Growth).filter(|_| run.void().is_none());
    let Some(Figures::Cluster(report)) = measured.map(|measured| &measured.figures) else {
        return Vec::new();
    };
    let good = report.cases.iter().filter(|case| case.first_error.is_none());
    good.map(|case| {
        format!(
            "If clients send {} payments in one request, the machine sustains {} payments a second, with a p99 latency of {}.",
            grouped(count(case.entries_per_request)),
            grouped(case.entries_per_second),
            ms(case.latency.p99_us)
        )
    })
    .collect()
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn count(number: usize) -> f64 {
    number as f64
}

/// Whether the rate that was asked for is carried, and the answer in words.
fn answer(
    asked: Asked,
    rates: &[&CaseFigures],
    disturbed: &[String],
    neighbours: Neighbours,
    void: Option<&str>,
) -> (Verdict, String) {
    let Asked { per_second, p99_ms } = asked;
    let asked = format!("{} payments a second with a p99 latency within {p99_ms} ms", grouped(per_second));
    let is_asked =
        |case: &&&CaseFigures| case.due_per_second.is_some_and(|due| due.total_cmp(&per_second).is_eq());
    let Some(case) = rates.iter().find(is_asked) else {
        return (Verdict::Open, format!("{asked}: this rate was not measured."));
    };
    let took = ms(case.latency.p99_us);
    let failures = case
        .first_error
        .as_ref()
        .map_or(String::new(), |error| format!(" {} requests failed, the first: {error}.", case.failed));
    let is_disk_steady = disturbed.len() == neighbours.disturbances().len();
    // What would be answered if nobody else used the processors.
    let alone = case.entries_per_second / (1.0 - neighbours.share().min(0.99));
    match &case.too_high {
        None => match void {
            None => (Verdict::Good, format!("{asked}: yes, within {took}.")),
            Some(why) => (Verdict::Open, format!("{asked}: not shown. {why}")),
        },
        Some(why) if case.load_limit.is_some() => (Verdict::Open, format!("{asked}: not shown. {why}.")),
        Some(_) if alone < per_second * KEPT_UP && is_disk_steady => (
            Verdict::Bad,
            format!(
                "{asked}: no, only {} a second were answered.{failures}",
                grouped(case.entries_per_second)
            ),
        ),
        Some(_) if !disturbed.is_empty() => (
            Verdict::Open,
            format!(
                "{asked}: not shown. It took {took}, but meanwhile {}. Repeat it without that.{failures}",
                disturbed.join("; ")
            ),
        ),
        Some(_) if case.latency.p99_us > p99_ms * 1e3 => {
            (Verdict::Bad, format!("{asked}: no, it took {took}.{failures}"))
        }
        Some(why) => (Verdict::Bad, format!("{asked}: no, {why}.")),
    }
}

/// Why not every loss of a zone was measured, if so. No answer about them may be a plain good one then.
fn unmeasured_losses(run: &Run) -> Option<String> {
    let why = run.measured(Kind::Failover)?.failure.as_ref()?;
    Some(format!("Some rounds are missing. The measurement ended early: {why}."))
}

fn waiting_answer(run: &Run, report: &Failover) -> (Verdict, String) {
    let waits = report.waits();
    let longest_ms = waits.iter().map(|waits| waits.longest_ms).fold(0.0, f64::max);
    let are_short = waits.iter().all(Waits::are_short);
    let is_disturbed =
        run.measured(Kind::Failover).is_some_and(|measured| !disturbed::by(run, measured).is_empty());
    let is_open =
        if are_short { unmeasured_losses(run).is_some() || run.void().is_some() } else { is_disturbed };
    let found = if is_open { Verdict::Open } else { Verdict::of(are_short) };
    let marks = if are_short { "" } else { " That is longer than it should be." };
    (found, format!("{longest_ms:.0} ms at most.{marks}"))
}

fn waiting(run: &Run) -> Option<Html> {
    let report = run.failovers().filter(|report| !report.rounds.is_empty())?;
    let (found, answer) = waiting_answer(run, report);
    let row = |waits: &Waits| {
        let (median_ms, longest_ms) = waits.after.marks_ms();
        vec![
            match waits.after {
                Fault::Kill => "its processes were killed",
                Fault::Blackhole => "its network was cut",
            }
            .to_owned(),
            format!("{:.0} ms", waits.median_ms),
            format!("{:.0} ms", waits.longest_ms),
            format!("{median_ms:.0} and {longest_ms:.0} ms"),
        ]
    };
    let rows: Vec<Vec<String>> = report.waits().iter().map(row).collect();
    Some(html! {
        (verdict(found, &answer))
        @if let Some(why) = unmeasured_losses(run) { p { (why) } }
        p {
            "The leader's zone was lost in " (report.rounds.len()) " rounds. "
            "The failover time is the longest gap between two acknowledgements to a client that writes continuously:"
        }
        (table(&["fault", "median", "max", "targets for median and max"], &rows))
    })
}

/// How long a node needed after a crash, with the largest ledger that was measured.
fn after_a_crash(run: &Run) -> Option<String> {
    let Figures::Recover(report) = &run.measured(Kind::Recover)?.figures else { return None };
    let starts = report.sizes.iter().flat_map(|size| &size.starts);
    let start =
        starts.filter(|start| matches!(start.after, After::Kill)).max_by_key(|start| start.entries)?;
    Some(format!(
        "A node with {} payments recovers from a crash in {:.2} s.",
        format_count(start.entries),
        start.serves_seconds
    ))
}

fn returning(run: &Run) -> Option<Html> {
    let Figures::Recover(report) = &run.measured(Kind::Recover)?.figures else { return None };
    let starts = report.sizes.iter().flat_map(|size| &size.starts);
    let rows: Vec<Vec<String>> = starts
        .map(|start| {
            let after = match start.after {
                After::Kill => "a crash",
                After::CleanStop => "a clean stop",
                After::KillWithoutIndex => "a crash that also lost its index",
                After::Away => "a crash, while the others went on",
            };
            #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
            let entries = grouped(start.entries as f64);
            vec![after.to_owned(), entries, format!("{:.2} s", start.serves_seconds)]
        })
        .collect();
    Some(table(&["after", "payments in the ledger", "recovery time"], &rows))
}

fn lost_answer(run: &Run, report: &Failover) -> (Verdict, String) {
    let (acknowledged, lost) = (report.acknowledged(), report.lost());
    let said = match lost {
        0 => format!(
            "No. After each loss of a zone all {} acknowledged payments were still there.",
            grouped(count(acknowledged))
        ),
        _ => format!("Yes: {lost} of {} acknowledged payments.", grouped(count(acknowledged))),
    };
    let is_open = lost == 0 && unmeasured_losses(run).is_some();
    (if is_open { Verdict::Open } else { Verdict::of(lost == 0) }, said)
}

fn lost(run: &Run) -> Option<Html> {
    let (found, answer) = lost_answer(run, run.failovers()?);
    Some(html! { (verdict(found, &answer)) @if let Some(why) = unmeasured_losses(run) { p { (why) } } })
}
