//! `tercet-bench diff`: two runs side by side, and which of their differences are more than noise.
//!
//! Invariant: only figures of the same name are compared, so of two runs of different length the common part remains.

use std::cmp::Ordering;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde::Deserialize;
use tercet_proto::text;

use crate::failover::cluster::Fault;
use crate::load::Second;
use crate::nvme::deployed::{self, words};
use crate::nvme::run::{FORMAT, Figures, Outcome, Run};
use crate::plot::grouped;
use crate::progress::print;
use crate::report::{Report, median, table};
use crate::{failover, log, recover};

/// A figure that was measured once must differ by this much.
const SINGLE: f64 = 0.2;
/// Every figure must differ by this much, however steady it was within both runs. Two runs are never quite alike.
const LEAST: f64 = 0.03;
const RULE: &str = "A difference counts as better or worse if it is larger than 3 %, and than the spread of the seconds or rounds within both runs \
                    (20 % for what was measured once). \"disk\" marks what the bare disk may explain, because it changed in the same direction and as much.";

/// Arguments of `tercet-bench diff`.
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// The report.json of `nvme`, or the output of `cluster --json`
    #[arg(value_name = "A.json")]
    before: PathBuf,
    /// The same of another run
    #[arg(value_name = "B.json")]
    after: PathBuf,
}

/// A figure that can be compared.
#[derive(Debug, Clone, PartialEq)]
struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
    is_better_high: bool,
    /// How much its parts differ, as a share of their mean.
    spread: f64,
    /// The time of the bare disk, or of the round trip, beside it.
    floor_us: f64,
}

/// One of the two runs.
#[derive(Debug)]
struct Side {
    figures: Vec<Figure>,
    /// Acknowledged payments that were lost, if that was measured.
    lost: Option<usize>,
    /// The bottleneck of a deployed cluster, in words.
    bottleneck: Option<String>,
}

/// What a difference means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Better,
    Worse,
    /// The bare disk has changed in the same direction, and as much.
    Disk,
    Noise,
}

impl Figure {
    /// Compares the same figure of a later run with this one.
    fn compared(&self, later: &Self) -> Verdict {
        let ratio = later.value / self.value;
        // As logarithms, a fall to a half counts as much as a rise to the double.
        let difference = ratio.ln().abs();
        let noise = self.spread.hypot(later.spread).max(LEAST).ln_1p();
        let is_better = (ratio > 1.0) == self.is_better_high;
        let disk = (later.floor_us / self.floor_us).ln();
        // A slower disk explains nothing that has become better, and a faster one nothing that has become worse.
        let explained = if disk.is_nan() || (disk < 0.0) == is_better { disk.abs() } else { 0.0 };
        match is_better {
            _ if difference <= noise => Verdict::Noise,
            // Also if something is not a number.
            _ if difference.partial_cmp(&(noise + explained)) != Some(Ordering::Greater) => Verdict::Disk,
            true => Verdict::Better,
            false => Verdict::Worse,
        }
    }

    fn shown(&self) -> String {
        format!("{}{}", grouped(self.value), self.unit)
    }
}

/// Prints the comparison.
pub(crate) fn run(args: &DiffArgs) -> Result<()> {
    let (a, b) = (read(&args.before)?, read(&args.after)?);
    let (before, after) = (&a.figures, &b.figures);
    let mut rows = table(&["", "A", "B", "B / A", ""]);
    let mut count = 0;
    for old in before {
        let Some(new) = after.iter().find(|new| new.name == old.name) else { continue };
        let said = match old.compared(new) {
            Verdict::Better => "better",
            Verdict::Worse => "WORSE",
            Verdict::Disk => "disk",
            Verdict::Noise => "noise",
        };
        let ratio = format!("{:.2}", new.value / old.value);
        rows.add_row([text::shown(&old.name).into_owned(), old.shown(), new.shown(), ratio, said.to_owned()]);
        count += 1;
    }
    if count == 0 {
        bail!("the two runs have no figure in common");
    }
    print(&format!("A: {}\nB: {}\n{rows}\n{RULE}", args.before.display(), args.after.display()))?;
    if let Some(lost) = lost(a.lost, b.lost) {
        print(&lost)?;
    }
    for (run, bottleneck) in [("A", &a.bottleneck), ("B", &b.bottleneck)] {
        bottleneck.iter().try_for_each(|words| print(&format!("{run}: {}", text::shown(words))))?;
    }
    for (run, here, there) in [("A", before, after), ("B", after, before)] {
        let only = here.iter().filter(|figure| there.iter().all(|other| other.name != figure.name));
        let only: Vec<_> = only.map(|figure| text::shown(&figure.name)).collect();
        if !only.is_empty() {
            print(&format!("only in {run}:\n  {}", only.join("\n  ")))?;
        }
    }
    Ok(())
}

/// The lost payments of both runs. They are no figure among others: one is too many, and no spread explains it.
fn lost(before: Option<usize>, after: Option<usize>) -> Option<String> {
    let shown = |lost: Option<usize>| lost.map_or("not measured".to_owned(), |lost| lost.to_string());
    before.or(after)?;
    Some(format!("acknowledged payments lost: A {}, B {}", shown(before), shown(after)))
}

/// What tells the two kinds of files apart.
#[derive(Deserialize)]
struct Kind {
    format: Option<String>,
}

fn read(path: &Path) -> Result<Side> {
    let name = path.display();
    let text = std::fs::read_to_string(path).with_context(|| name.to_string())?;
    let what = || {
        format!("{name} is neither a report.json of `tercet-bench nvme` nor the output of `cluster --json`")
    };
    let kind: Kind = serde_json::from_str(&text).with_context(what)?;
    match kind.format.as_deref() {
        None => {
            let figures = of_report(&serde_json::from_str(&text).with_context(what)?);
            Ok(Side { figures, lost: None, bottleneck: None })
        }
        Some(FORMAT) => {
            let run: Run = serde_json::from_str(&text).with_context(what)?;
            Ok(Side {
                figures: of_run(&run),
                lost: run.failovers().map(failover::report::Report::lost),
                bottleneck: None,
            })
        }
        Some(deployed::report::FORMAT) => {
            let run: deployed::report::Run = serde_json::from_str(&text).with_context(what)?;
            Ok(Side { figures: of_deployed(&run), lost: None, bottleneck: Some(words::bottleneck(&run)) })
        }
        Some(other) => {
            let known = [FORMAT, deployed::report::FORMAT];
            bail!("{name} has the format {other:?}; this version reads {known:?}")
        }
    }
}

fn of_deployed(run: &deployed::report::Run) -> Vec<Figure> {
    // There are several disks, and each has a row of its own.
    let floor_us = 1.0;
    let writes = run.cluster.nodes.iter().filter_map(|node| {
        let p50_us = node.host.as_ref()?.write.latency.p50_us;
        Some(floor(&format!("one durable 4 KiB write on {}", node.name), p50_us, SINGLE))
    });
    let links = run.links().into_iter().map(|link| Figure {
        name: format!("round trip from {} to {}", link.from, link.to),
        ..floor("", link.measured_ms * 1e3, SINGLE)
    });
    let rates = run.report_of(run.rates());
    let highest = highest_rate(&rates, floor_us).zip(run.rates().next()).map(|(figure, case)| Figure {
        name: format!("{}, class {}", figure.name, case.class.name()),
        ..figure
    });
    let cases = of_cases(&run.report_of(run.lone()), floor_us).into_iter().chain(of_cases(&rates, floor_us));
    writes.chain(links).chain(highest).chain(cases).collect()
}

fn of_run(run: &Run) -> Vec<Figure> {
    let measured = run.steps.iter().filter_map(|step| match &step.outcome {
        Outcome::Measured(measured) => Some(measured),
        _ => None,
    });
    let measured: Vec<_> = measured.collect();
    let floors: Vec<f64> = measured.iter().map(|measured| measured.floor.latency.p50_us).collect();
    let mut all = vec![floor("one durable 4 KiB write", median(floors.clone()), spread(&floors))];
    for measured in measured {
        let floor_us = measured.floor.latency.p50_us;
        all.extend(match &measured.figures {
            Figures::Sweep(report) => {
                highest_rate(report, floor_us).into_iter().chain(of_cases(report, floor_us)).collect()
            }
            Figures::Cluster(report) => of_cases(report, floor_us),
            Figures::Failover(report) => of_failover(report, floor_us),
            Figures::Recover(report) => of_recover(report, floor_us),
            Figures::Log(report) => of_log(report, floor_us),
        });
    }
    all
}

fn of_report(report: &Report) -> Vec<Figure> {
    let floors = report.floors.iter().map(|each| floor(&each.name, each.latency.p50_us, SINGLE));
    let floor_us = report.floors.first().map_or(f64::NAN, |floor| floor.latency.p50_us);
    floors.chain(of_cases(report, floor_us)).collect()
}

fn floor(name: &str, value: f64, spread: f64) -> Figure {
    // The disk is not compared with itself.
    let floor_us = 1.0;
    Figure {
        name: format!("floor: {name}, p50"),
        value,
        unit: " us",
        is_better_high: false,
        spread,
        floor_us,
    }
}

fn highest_rate(report: &Report, floor_us: f64) -> Option<Figure> {
    let value = report.highest_rate()?;
    let name = "highest rate that was carried".to_owned();
    Some(Figure { name, value, unit: "/s", is_better_high: true, spread: SINGLE, floor_us })
}

fn of_cases(report: &Report, floor_us: f64) -> Vec<Figure> {
    let is_sweep = report.cases.iter().all(|case| case.due_per_second.is_some());
    let cases = if is_sweep { report.rates() } else { report.cases.iter().collect() };
    let figures = cases.into_iter().flat_map(|case| {
        // The last second may not be a whole one.
        let seconds = case.seconds.split_last().map_or(&[][..], |(_, whole)| whole);
        let figure = |what: &str, value, unit, is_better_high, part: fn(&Second) -> f64| Figure {
            name: format!("{}, {what}", case.name),
            value,
            unit,
            is_better_high,
            spread: spread(&seconds.iter().map(part).collect::<Vec<_>>()),
            floor_us,
        };
        #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
        let answered = |second: &Second| second.entries as f64;
        let mut figures = vec![figure("payments", case.entries_per_second, "/s", true, answered)];
        // Without an answer there is no latency.
        if case.latency.count > 0 {
            figures.extend([
                figure("p50", case.latency.p50_us / 1e3, " ms", false, |second| second.p50_us),
                figure("p99", case.latency.p99_us / 1e3, " ms", false, |second| second.p99_us),
            ]);
        }
        figures
    });
    figures.collect()
}

fn of_failover(report: &failover::report::Report, floor_us: f64) -> Vec<Figure> {
    let kinds = [Fault::Kill, Fault::Blackhole].into_iter().map(|kind| {
        let gaps = report.rounds.iter().filter(|round| round.kind == kind).map(|round| round.gap_ms);
        (kind, gaps.collect::<Vec<f64>>())
    });
    let kinds = kinds.filter(|(_, gaps)| !gaps.is_empty());
    kinds
        .map(|(kind, gaps)| Figure {
            name: format!("zone lost by {kind}, median time without an answer"),
            spread: spread(&gaps),
            value: median(gaps),
            unit: " ms",
            is_better_high: false,
            floor_us,
        })
        .collect()
}

fn of_recover(report: &recover::report::Report, floor_us: f64) -> Vec<Figure> {
    let starts = report.sizes.iter().flat_map(|size| size.starts.iter().map(|start| (size.entries, start)));
    starts
        .map(|(entries, start)| Figure {
            name: format!(
                "node back after {}, with about {} payments",
                start.after.as_str(),
                grouped(rounded(entries))
            ),
            value: start.serves_seconds,
            unit: " s",
            is_better_high: false,
            spread: SINGLE,
            floor_us,
        })
        .collect()
}

/// The size of a ledger as it was asked for: batches overshoot it a little. `nvme` asks for multiples of this step.
#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn rounded(entries: u64) -> f64 {
    const STEP: f64 = 50_000.0;
    let entries = entries as f64;
    if entries < STEP { entries } else { (entries / STEP).round() * STEP }
}

fn of_log(report: &log::figures::Report, floor_us: f64) -> Vec<Figure> {
    let cells = report.cells.iter().map(|cell| Figure {
        name: format!("log, {} bytes, {} at once", cell.size_bytes, cell.depth),
        value: cell.log.appends_per_second,
        unit: "/s",
        is_better_high: true,
        spread: SINGLE,
        floor_us,
    });
    cells.collect()
}

/// The standard deviation over the mean; [`SINGLE`] if there are too few parts.
#[expect(clippy::cast_precision_loss, reason = "a few parts")]
fn spread(parts: &[f64]) -> f64 {
    if parts.len() < 3 {
        return SINGLE;
    }
    let mean = parts.iter().sum::<f64>() / parts.len() as f64;
    let squares: f64 = parts.iter().map(|part| (part - mean).powi(2)).sum();
    (squares / (parts.len() - 1) as f64).sqrt() / mean
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::{CaseFigures, Latency};

    fn figure(value: f64, is_better_high: bool, spread: f64, floor_us: f64) -> Figure {
        Figure { name: "x".into(), value, unit: "", is_better_high, spread, floor_us }
    }

    #[test]
    fn a_difference_counts_beyond_the_spread_and_the_change_of_the_disk() {
        let rows = [
            (figure(100.0, true, 0.05, 80.0), figure(120.0, true, 0.05, 80.0), Verdict::Better),
            (figure(100.0, false, 0.05, 80.0), figure(120.0, false, 0.05, 80.0), Verdict::Worse),
            (figure(100.0, true, 0.05, 80.0), figure(106.0, true, 0.05, 80.0), Verdict::Noise),
            (figure(100.0, true, 0.05, 100.0), figure(120.0, true, 0.05, 80.0), Verdict::Disk),
            (figure(100.0, false, 0.05, 80.0), figure(120.0, false, 0.05, 100.0), Verdict::Disk),
            // Regression: what became better on a slower disk was marked as the disk's doing.
            (figure(100.0, true, 0.05, 80.0), figure(120.0, true, 0.05, 240.0), Verdict::Better),
            (figure(100.0, false, 0.05, 240.0), figure(120.0, false, 0.05, 80.0), Verdict::Worse),
            // Regression: a fall is never larger than 100 %, so a disk of half the speed explained all of them.
            (figure(1e5, true, 0.05, 80.0), figure(100.0, true, 0.05, 184.0), Verdict::Worse),
            (figure(1e5, true, 0.05, 80.0), figure(0.0, true, 0.05, 184.0), Verdict::Worse),
            (figure(100.0, true, 0.05, f64::NAN), figure(300.0, true, 0.05, 80.0), Verdict::Disk),
        ];
        for (old, new, expected) in rows {
            assert_eq!(old.compared(&new), expected, "{old:?} {new:?}");
        }
    }

    /// Regression: the answers of an open loop are as many as were due and hardly vary, and their spread was taken for the p50, too. So
    /// 3.02 against 3.10 ms was WORSE, and so was a throughput of 1.00 times the other.
    #[test]
    fn the_p50_of_an_open_loop_has_its_own_spread() {
        let run = |entries_per_second, p50s_us: [f64; 4]| {
            let second =
                |p50_us| Second { answered: 20_000, entries: 20_000, p50_us, p99_us: 9e3, max_us: 1e4 };
            let latency = Latency { count: 1, p50_us: p50s_us[0], p99_us: 9e3, p999_us: 1e4, max_us: 1e4 };
            let case = CaseFigures::of_open_loop(20_000.0, latency);
            let case = CaseFigures { entries_per_second, seconds: p50s_us.map(second).into(), ..case };
            of_cases(&Report::of_cases(vec![case]), 80.0)
        };
        // The last second is not a whole one.
        let before = run(20_000.0, [3_000.0, 2_700.0, 3_300.0, 0.0]);
        let after = run(19_950.0, [3_200.0, 2_900.0, 3_500.0, 0.0]);
        let verdicts: Vec<_> = before.iter().zip(&after).map(|(old, new)| old.compared(new)).collect();
        assert_eq!(verdicts, [Verdict::Noise; 3]);
        let slow = run(20_000.0, [6_000.0, 5_400.0, 6_600.0, 0.0]);
        assert_eq!(before[1].compared(&slow[1]), Verdict::Worse);
    }

    /// Regression: a run that lost payments looked like one that had only become slower, or better.
    #[test]
    fn lost_payments_are_told_beside_the_figures() {
        assert_eq!(lost(Some(0), Some(3)).unwrap(), "acknowledged payments lost: A 0, B 3");
        assert_eq!(lost(None, Some(3)).unwrap(), "acknowledged payments lost: A not measured, B 3");
        assert_eq!(lost(None, None), None);
    }

    #[test]
    fn the_spread_is_a_share_of_the_mean() {
        assert!((spread(&[90.0, 100.0, 110.0]) - 0.1).abs() < 1e-9);
        assert!((spread(&[5.0]) - SINGLE).abs() < 1e-9);
    }

    #[test]
    fn other_files_are_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "[1]", "{}", "{\"format\":\"tercet-bench nvme 9\"}"] {
            let path = dir.path().join("other.json");
            std::fs::write(&path, text).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(error.contains("other.json") && error.contains("nvme"), "{error}");
        }
    }
}
