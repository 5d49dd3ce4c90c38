//! The parts of the page for those who want to know more: each kind of figures with its plots and tables.

use maud::{Html, html};

use super::parts::{details, figure, ms, table};
use crate::failover::cluster::Fault;
use crate::failover::report::Report as Failover;
use crate::figures::{CaseFigures, Latency};
use crate::log::figures::{Cell, Report as Log};
use crate::machine::mebibytes;
use crate::nvme::disturbed;
use crate::nvme::run::{Figures, Kind, Outcome, Run};
use crate::plot::{Axis, PERCENTILE_AXIS, Plot, Series, Shape, grouped, throughput_and_latency};
use crate::recover::curves;
use crate::recover::report::Report as Recover;
use crate::report::{Report, cpu_per_entry};

/// Width of a bar in the plot of gaps.
const GAP_MS: f64 = 25.0;

/// The section of a step.
pub(super) fn of(run: &Run, kind: Kind, figures: &Figures) -> Html {
    match figures {
        Figures::Sweep(report) => sweep(report, run.asked.p99_ms),
        Figures::Cluster(report) if kind == Kind::Growth => html! {
            (latency_table(&report.cases))
            (errors(&report.cases))
            @for case in &report.cases { (growth(case)) }
        },
        Figures::Cluster(report) => cluster(report),
        Figures::Failover(report) => failover(report),
        Figures::Recover(report) => recover(report),
        Figures::Log(report) => log(report),
    }
}

/// What was measured, its median, the floor, and the ratio of the two.
pub(super) fn ratios(run: &Run) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for step in &run.steps {
        let Outcome::Measured(measured) = &step.outcome else { continue };
        // While others use the disk, a ratio of two times says nothing.
        if !disturbed::by(run, measured).is_empty() {
            continue;
        }
        match &measured.figures {
            Figures::Cluster(report) => {
                let Some(floor) = report.floors.first() else { continue };
                rows.extend(report.cases.iter().map(|case| {
                    row(&case.name, case.latency.p50_us, floor.latency.p50_us, case.p50_over_floor)
                }));
            }
            Figures::Log(report) => {
                rows.extend(report.cells.iter().filter(|cell| cell.depth == 1).map(|cell| {
                    let name = format!("the log alone, {} bytes", grouped(float(cell.size_bytes)));
                    row(&name, cell.log.p50_us, cell.linked.p50_us, cell.p50_over_linked)
                }))
            }
            _ => {}
        }
    }
    rows
}

fn row(name: &str, median_us: f64, floor_us: f64, ratio: f64) -> Vec<String> {
    vec![name.to_owned(), ms(median_us), ms(floor_us), format!("{ratio:.1}")]
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn float(number: usize) -> f64 {
    number as f64
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn wide(number: u64) -> f64 {
    number as f64
}

fn latency_table(cases: &[CaseFigures]) -> Html {
    let rows: Vec<Vec<String>> = cases
        .iter()
        .map(|case| {
            let Latency { p50_us, p99_us, p999_us, max_us, .. } = case.latency;
            let mut row = vec![case.name.clone(), grouped(case.entries_per_second)];
            row.extend([p50_us, p99_us, p999_us, max_us].map(ms));
            row.extend([case.failed.to_string(), cpu_per_entry(case)]);
            row
        })
        .collect();
    table(&["", "payments/s", "p50", "p99", "p99.9", "max", "failed", "CPU per payment"], &rows)
}

/// What went wrong in these cases.
fn errors(cases: &[CaseFigures]) -> Html {
    html! {
        @for case in cases {
            @if let Some(error) = &case.first_error {
                p { (case.name) ": " (grouped(wide(case.failed))) " requests failed, the first: " (error) }
            }
        }
    }
}

fn sweep(report: &Report, p99_limit_ms: f64) -> Html {
    let plot = throughput_and_latency(report, p99_limit_ms);
    html! {
        (figure(&plot, "Latency against throughput. The cluster is saturated where the curve turns up."))
        (errors(&report.cases))
        (details("The numbers of this plot", &latency_table(&report.cases)))
    }
}

fn cluster(report: &Report) -> Html {
    let series = report.cases.iter().take(4).map(|case| Series {
        name: case.name.clone(),
        points: [(2.0, case.latency.p50_us), (100.0, case.latency.p99_us), (1_000.0, case.latency.p999_us)]
            .map(|(one_of, us)| (one_of, us / 1e3))
            .to_vec(),
    });
    let plot = Plot {
        x: PERCENTILE_AXIS,
        y: Axis { name: "latency, ms", is_logarithmic: true },
        shape: Shape::Lines,
        series: series.collect(),
    };
    html! {
        p { "Closed loop: each client sends its next payment when the previous one is acknowledged." }
        (figure(&plot, "Latency by percentile, measured at p50, p99 and p99.9."))
        (errors(&report.cases))
        (details("The numbers of this plot", &latency_table(&report.cases)))
    }
}

fn growth(case: &CaseFigures) -> Html {
    let lines = |y: &'static str, points: Vec<(f64, f64)>| Plot {
        x: Axis { name: "elapsed time, s", is_logarithmic: false },
        y: Axis { name: y, is_logarithmic: false },
        shape: Shape::Lines,
        series: vec![Series { name: y.to_owned(), points }],
    };
    let second = |at: usize| float(at + 1);
    // The last second is not a whole one.
    let whole = case.seconds.len().saturating_sub(1);
    let rates = case.seconds.iter().take(whole).enumerate().map(|(at, one)| (second(at), wide(one.entries)));
    let rates =
        figure(&lines("payments/s", rates.collect()), "Throughput over the run. It should stay level.");
    let memory = case.samples.iter().map(|sample| (sample.seconds, mebibytes(sample.resident_bytes)));
    let memory = figure(&lines("memory, MiB", memory.collect()), "Highest resident memory of any node.");
    let disk = case.samples.iter().map(|sample| (sample.seconds, mebibytes(sample.log_bytes)));
    let disk = figure(
        &lines("log size, MiB", disk.collect()),
        "Size of the leader's log, in steps of whole segments.",
    );
    let rows: Vec<Vec<String>> = case
        .samples
        .iter()
        .map(|sample| {
            vec![
                format!("{:.0}", sample.seconds),
                grouped(wide(sample.entries)),
                grouped(mebibytes(sample.resident_bytes)),
                grouped(mebibytes(sample.log_bytes)),
            ]
        })
        .collect();
    let seconds: Vec<Vec<String>> = case
        .seconds
        .iter()
        .take(whole)
        .enumerate()
        .map(|(at, one)| {
            vec![(at + 1).to_string(), grouped(wide(one.entries)), ms(one.p99_us), ms(one.max_us)]
        })
        .collect();
    html! {
        div.beside { (rates) (memory) (disk) }
        details {
            summary { "The numbers of these plots" }
            (table(&["second, warm-up included", "payments so far", "memory, MiB", "log, MiB"], &rows))
            (table(&["measured second", "payments", "p99", "max"], &seconds))
        }
    }
}

fn failover(report: &Failover) -> Html {
    let series =
        [(Fault::Kill, "processes killed"), (Fault::Blackhole, "network cut")].map(|(kind, name)| {
            let gaps =
                || report.rounds.iter().filter(move |round| round.kind == kind).map(|round| round.gap_ms);
            let mut bars: Vec<f64> = gaps().map(|gap| (gap / GAP_MS).floor() * GAP_MS).collect();
            bars.sort_by(f64::total_cmp);
            bars.dedup();
            let count = |from: f64| float(gaps().filter(|gap| (from..from + GAP_MS).contains(gap)).count());
            Series {
                name: name.to_owned(),
                points: bars.into_iter().map(|from| (from, count(from))).collect(),
            }
        });
    let plot = Plot {
        x: Axis { name: "failover time, ms", is_logarithmic: false },
        y: Axis { name: "rounds", is_logarithmic: false },
        shape: Shape::Bars { width: GAP_MS },
        series: series.into(),
    };
    let rows: Vec<Vec<String>> = report
        .rounds
        .iter()
        .map(|round| {
            vec![
                round.kind.to_string(),
                format!("{} to {}", round.leader, round.new_leader),
                format!("{:.0} ms", round.gap_ms),
                round.elected_ms.map_or("-".to_owned(), |ms| format!("{ms:.0} ms")),
                round.acknowledged.to_string(),
                round.lost.to_string(),
            ]
        })
        .collect();
    let header =
        ["fault", "leader", "failover time", "election time", "payments acknowledged", "payments lost"];
    html! {
        p { "The links between the zones had their declared latency; " (report.timing) "." }
        (figure(&plot, "Histogram of failover times: the longest gap between two acknowledgements in each round."))
        (details("Each round", &table(&header, &rows)))
    }
}

fn recover(report: &Recover) -> Html {
    let rows: Vec<Vec<String>> = report
        .sizes
        .iter()
        .flat_map(|size| &size.starts)
        .map(|start| {
            vec![
                start.after.as_str().to_owned(),
                grouped(wide(start.entries)),
                grouped(wide(start.missed)),
                format!("{:.2} s", start.answers_seconds),
                format!("{:.2} s", start.serves_seconds),
                format!("{:.2} s", start.cpu_seconds),
                format!("{:.0} MiB", mebibytes(start.peak_bytes)),
            ]
        })
        .collect();
    let sizes = report.sizes.iter().map(|size| {
        let disk = size.disk;
        let [log, index, archive] = [disk.log_bytes, disk.index_bytes, disk.archive_bytes + disk.table_bytes].map(mebibytes);
        format!(
            "With {} payments a node holds a log of {log:.0} MiB, an index of {index:.0} MiB and an archive of {archive:.0} MiB.",
            grouped(wide(size.entries))
        )
    });
    let (names, numbers) = curves::plotted(&report.ledgers());
    let header = [
        "restart after",
        "payments",
        "missed payments",
        "time to first response",
        "time to catch up",
        "CPU time",
        "peak memory",
    ];
    html! {
        (table(&header, &rows))
        @for size in sizes { p { (size) } }
        div.beside { @for (plot, caption) in &curves::plots(&report.ledgers()) { (figure(plot, caption)) } }
        (details("The numbers of these plots", &table(&names, &numbers)))
    }
}

fn log(report: &Log) -> Html {
    let floor = |cell: &Cell| if cell.floor == "linked" { cell.linked } else { cell.merged };
    let mut sizes: Vec<usize> = report.cells.iter().map(|cell| cell.size_bytes).collect();
    sizes.dedup();
    let shown = [sizes.first(), sizes.last().filter(|_| sizes.len() > 1)].into_iter().flatten();
    let series = shown.flat_map(|size| {
        let cells = || report.cells.iter().filter(move |cell| cell.size_bytes == *size);
        let bytes = grouped(float(*size));
        let points = |of: &dyn Fn(&Cell) -> f64| cells().map(|cell| (float(cell.depth), of(cell))).collect();
        [
            Series {
                name: format!("the log, {bytes} bytes"),
                points: points(&|cell| cell.log.appends_per_second),
            },
            Series {
                name: format!("the bare disk, {bytes} bytes"),
                points: points(&|cell| floor(cell).appends_per_second),
            },
        ]
    });
    let plot = Plot {
        x: Axis { name: "queue depth (concurrent appends)", is_logarithmic: true },
        y: Axis { name: "durable appends/s", is_logarithmic: true },
        shape: Shape::Lines,
        series: series.collect(),
    };
    let rows: Vec<Vec<String>> = report
        .cells
        .iter()
        .map(|cell| {
            vec![
                grouped(float(cell.size_bytes)),
                cell.depth.to_string(),
                grouped(cell.log.appends_per_second),
                grouped(floor(cell).appends_per_second),
                format!("{:.2}", cell.ratio),
                ms(cell.log.p50_us),
                ms(cell.log.p99_us),
            ]
        })
        .collect();
    let header = [
        "record bytes",
        "queue depth",
        "log, appends/s",
        "bare disk, appends/s",
        "ratio, log / disk",
        "p50",
        "p99",
    ];
    html! {
        p { "The log is the part of a node that writes to the disk. Here it runs without the rest, beside the same writes without the log." }
        (figure(&plot, "Throughput of the log and of the bare disk, by queue depth."))
        (details("All record sizes and queue depths", &table(&header, &rows)))
    }
}
