//! The figures of `tercet-bench recover`: JSON for programs, tables for people.

use std::fmt;

use comfy_table::Table;
use serde::{Deserialize, Serialize};

use super::curves;
use super::down::Down;
use super::marks::{Mark, of_growth};
use super::seed::{Progress, Seeding};
use super::size::{Grown, Size};
use super::start::{After, Start};
use crate::machine::{Machine, mebibytes};
use crate::report::{shown, table};
use crate::settings::Settings;

const MILLION: f64 = 1e6;
/// The marks for starts apply from this size on.
const MARKED_ENTRIES: u64 = 1_000_000;
/// The most rows that a table has for a newcomer's progress.
const PROGRESS_ROWS: usize = 12;

/// All figures of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The machine that it ran on.
    pub(crate) machine: Machine,
    /// The loads and the payload, in words.
    pub(crate) loads: String,
    /// The flags of the loads.
    #[serde(default)]
    pub(crate) settings: Settings,
    /// The sizes of the ledger, rising.
    pub(crate) sizes: Vec<Size>,
    /// The sizes of the ledger that lone appends have filled, rising.
    #[serde(default)]
    pub(crate) lone_sizes: Vec<Size>,
    /// The report of another build, with which throughput is compared.
    pub(crate) baseline: Option<Box<Report>>,
    /// How the cost of the starts grows from the first size to the last.
    pub(crate) growth: Vec<Growth>,
    /// The seeding of a new node under load.
    pub(crate) seeding: Option<Seeding>,
    /// Throughput with one node down.
    pub(crate) down: Option<Down>,
    /// The marks that the issues ask for.
    pub(crate) marks: Vec<Mark>,
}

/// One kind of start at the last size, compared with the same at the first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Growth {
    /// How the node had stopped.
    pub(crate) after: After,
    /// Growth of the entries held, or of those missed while it was away.
    pub(crate) entries: f64,
    /// Growth of the time until it serves.
    pub(crate) time: f64,
    /// Growth of the peak memory.
    pub(crate) memory: f64,
}

impl Report {
    /// Computes the report from the measurements. `sizes` are those of batches, and of lone appends.
    pub(super) fn new(
        loads: String,
        [sizes, lone_sizes]: [Vec<Size>; 2],
        seeding: Option<Seeding>,
        down: Option<Down>,
        baseline: Option<Box<Self>>,
    ) -> Self {
        let growth = growth(&sizes);
        let marks = marks(&sizes, seeding.as_ref(), down.as_ref());
        let mut report = Self {
            machine: Machine::this(),
            loads,
            settings: Settings::default(),
            sizes,
            lone_sizes,
            baseline,
            growth,
            seeding,
            down,
            marks,
        };
        report.marks.extend(report.ledgers().map(of_growth).concat());
        report
    }

    /// The two ledgers that have grown.
    pub(crate) fn ledgers(&self) -> [Grown<'_>; 2] {
        let (batches, lone) =
            self.baseline.as_ref().map_or((&[][..], &[][..]), |other| (&other.sizes, &other.lone_sizes));
        [
            Grown { name: "batches", is_lone: false, sizes: &self.sizes, baseline: batches },
            Grown { name: "lone appends", is_lone: true, sizes: &self.lone_sizes, baseline: lone },
        ]
    }
}

/// Scales a value for this many entries to one million; none if there are no entries.
#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn per_million(value: f64, entries: u64) -> Option<f64> {
    (entries > 0).then(|| value * MILLION / entries as f64)
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn over(later: u64, earlier: u64) -> f64 {
    later as f64 / earlier as f64
}

fn growth(sizes: &[Size]) -> Vec<Growth> {
    let (Some(first), Some(last)) = (sizes.first(), sizes.last()) else { return Vec::new() };
    if sizes.len() < 2 {
        return Vec::new();
    }
    let pairs = first.starts.iter().filter_map(|start| {
        let later = last.starts.iter().find(|later| later.after == start.after)?;
        let entries = match start.after {
            After::Away => over(later.missed, start.missed),
            _ => over(later.entries, start.entries),
        };
        Some(Growth {
            after: start.after,
            entries,
            time: later.serves_seconds / start.serves_seconds,
            memory: over(later.peak_bytes, start.peak_bytes),
        })
    });
    pairs.collect()
}

fn marks(sizes: &[Size], seeding: Option<&Seeding>, down: Option<&Down>) -> Vec<Mark> {
    let mut marks = Vec::new();
    let mut mark = |what: String, seen: f64, below: f64, unit: &str| {
        marks.push(Mark { what, seen, below, unit: unit.to_owned() });
    };
    if let Some(size) = sizes.iter().find(|size| size.entries >= MARKED_ENTRIES) {
        for (after, below) in [(After::CleanStop, 2.0), (After::Kill, 10.0)] {
            for start in size.starts.iter().filter(|start| start.after == after) {
                let what = format!("{} entries, {} to serving again", start.entries, after.as_str());
                mark(what, start.serves_seconds, below, "s");
            }
        }
    }
    for fall in down.iter().flat_map(|down| &down.falls) {
        let what = format!("throughput falls with {} down, {}", fall.down, fall.load);
        mark(what, (1.0 - fall.median) * 100.0, 20.0, "%");
    }
    if let Some(seeding) = seeding {
        let what = format!("throughput falls while a node is seeded, {}", seeding.load);
        mark(what, (1.0 - seeding.ratio) * 100.0, 40.0, "%");
    }
    marks
}

/// At most `most` of the rows, evenly chosen, including the first and the last.
fn chosen<T>(rows: &[T], most: usize) -> Vec<&T> {
    if rows.len() <= most || most < 2 {
        return rows.iter().collect();
    }
    (0..most).filter_map(|number| rows.get(number * (rows.len() - 1) / (most - 1))).collect()
}

fn optional(value: Option<f64>, digits: usize) -> String {
    value.map(|value| format!("{value:.digits$}")).unwrap_or_default()
}

fn starts_table(sizes: &[Size]) -> Table {
    let mut rows = table(&[
        "start after",
        "entries",
        "stopping s",
        "answers s",
        "serves s",
        "s / million",
        "CPU s",
        "peak MiB",
        "MiB / million",
    ]);
    for start in sizes.iter().flat_map(|size| &size.starts).filter(|start| start.after != After::Away) {
        let peak = mebibytes(start.peak_bytes);
        rows.add_row([
            start.after.as_str().to_owned(),
            start.entries.to_string(),
            optional(start.stop_seconds, 2),
            format!("{:.2}", start.answers_seconds),
            format!("{:.2}", start.serves_seconds),
            optional(per_million(start.serves_seconds, start.entries), 2),
            format!("{:.2}", start.cpu_seconds),
            format!("{peak:.0}"),
            optional(per_million(peak, start.entries), 0),
        ]);
    }
    rows
}

fn away_table(sizes: &[Size]) -> Table {
    let mut rows = table(&[
        "catching up at",
        "missed",
        "answers s",
        "caught up s",
        "entries/s",
        "s / missed million",
        "CPU s",
        "peak MiB",
        "MiB / million",
    ]);
    for start in sizes.iter().flat_map(|size| &size.starts).filter(|start| start.after == After::Away) {
        let peak = mebibytes(start.peak_bytes);
        rows.add_row([
            start.entries.to_string(),
            start.missed.to_string(),
            format!("{:.2}", start.answers_seconds),
            format!("{:.2}", start.serves_seconds),
            format!("{:.0}", start.caught_up_per_second()),
            optional(per_million(start.serves_seconds - start.answers_seconds, start.missed), 2),
            format!("{:.2}", start.cpu_seconds),
            format!("{peak:.0}"),
            optional(per_million(peak, start.entries), 0),
        ]);
    }
    rows
}

impl Start {
    /// Missed entries over the time from the first answer until the node had all of them.
    #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
    fn caught_up_per_second(&self) -> f64 {
        self.missed as f64 / (self.serves_seconds - self.answers_seconds)
    }
}

fn seeding_table(seeding: &Seeding) -> Table {
    let mut rows = table(&["a node is seeded", "seconds", "entries/s", "median of the seconds' p99"]);
    let phases =
        [("before", seeding.before), ("meanwhile", seeding.meanwhile), ("gone again", seeding.after)];
    for (name, phase) in phases {
        rows.add_row([
            name.to_owned(),
            format!("{:.1}", phase.seconds),
            format!("{:.0}", phase.entries_per_second),
            phase.p99_us.map(shown).unwrap_or_default(),
        ]);
    }
    rows
}

fn progress_table(progress: &[Progress]) -> Table {
    let mut rows = table(&["seconds", "entries applied", "proposals applied", "held", "in the leader's log"]);
    for seen in chosen(progress, PROGRESS_ROWS) {
        rows.add_row([
            format!("{:.1}", seen.seconds),
            seen.entries.to_string(),
            seen.applied_index.to_string(),
            seen.matched_index.to_string(),
            seen.leader_index.to_string(),
        ]);
    }
    rows
}

fn down_table(down: &Down) -> Table {
    let names: Vec<&str> =
        down.turns.first().iter().flat_map(|turn| &turn.loads).map(|load| load.name.as_str()).collect();
    let mut header = vec!["turn".to_owned(), "entries".to_owned()];
    for name in &names {
        header.extend([format!("{name}: entries/s"), "p50".to_owned(), "p99".to_owned()]);
    }
    header.push("failed".to_owned());
    let mut rows = table(&header.iter().map(String::as_str).collect::<Vec<_>>());
    for turn in &down.turns {
        let who = turn.down.as_ref().map_or("all five".to_owned(), |node| format!("{node} down"));
        let mut row = vec![who, turn.entries.to_string()];
        for load in &turn.loads {
            row.push(format!("{:.0}", load.entries_per_second));
            row.extend([shown(load.latency.p50_us), shown(load.latency.p99_us)]);
        }
        row.push(turn.loads.iter().map(|load| load.failed).sum::<u64>().to_string());
        rows.add_row(row);
    }
    rows
}

fn marks_table(marks: &[Mark]) -> Table {
    let mut rows = table(&["mark", "below", "seen", "met"]);
    for Mark { what, seen, below, unit } in marks {
        let met = if seen < below { "yes" } else { "NO" };
        let [below_digits, digits] = match unit.as_str() {
            "s" => [0, 2],
            "x" => [1, 2],
            "B" => [0, 1],
            _ => [0, 0],
        };
        rows.add_row([
            what.clone(),
            format!("{below:.below_digits$} {unit}"),
            format!("{seen:.digits$} {unit}"),
            met.to_owned(),
        ]);
    }
    rows
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        write!(f, "five nodes, {}", self.loads)?;
        for Grown { name, sizes, .. } in self.ledgers() {
            for Size { node, entries, disk, .. } in sizes {
                let [log, index, units, tables] =
                    [disk.log_bytes, disk.index_bytes, disk.archive_bytes, disk.table_bytes].map(mebibytes);
                write!(
                    f,
                    "\n{entries} entries of {name}: {node} holds a log of {log:.0} MiB, an index of {index:.0} MiB, {units:.0} MiB of units and {tables:.0} MiB of tables"
                )?;
            }
            if sizes.iter().any(|size| !size.starts.is_empty()) {
                write!(f, "\n{}", starts_table(sizes))?;
            }
            if sizes.iter().any(|size| size.start_seconds(After::Away).is_some()) {
                write!(f, "\n{}", away_table(sizes))?;
            }
        }
        for (header, rows) in [curves::plotted(&self.ledgers()), curves::of_archive(&self.ledgers())] {
            if !rows.is_empty() {
                write!(f, "\n{}", table(&header).add_rows(rows))?;
            }
        }
        for Growth { after, entries, time, memory } in &self.growth {
            let what = if *after == After::Away { "missed entries" } else { "entries" };
            let after = after.as_str();
            write!(f, "\nbatches, {after}: {what} x {entries:.2}, time x {time:.2}, memory x {memory:.2}")?;
        }
        if let Some(seeding) = &self.seeding {
            write!(f, "\n{}", seeding_table(seeding))?;
            write!(
                f,
                "\n{}, from {} entries on: caught up at {} entries in {:.1} s, peak {:.0} MiB; throughput x {:.2}",
                seeding.load,
                seeding.entries,
                seeding.seeded_entries,
                seeding.took_seconds,
                mebibytes(seeding.peak_bytes),
                seeding.ratio
            )?;
            write!(f, "\n{}", progress_table(&seeding.progress))?;
            if let Some(error) = &seeding.first_error {
                write!(f, "\n{} requests failed, first error: {error}", seeding.failed)?;
            }
        }
        if let Some(down) = &self.down {
            write!(f, "\n{}", down_table(down))?;
            let failures = down.turns.iter().flat_map(|turn| &turn.loads);
            for (name, error) in failures.filter_map(|load| Some((&load.name, load.first_error.as_ref()?))) {
                write!(f, "\n{name}: first error: {error}")?;
            }
            for fall in &down.falls {
                let ratios: Vec<String> = fall.ratios.iter().map(|ratio| format!("{ratio:.2}")).collect();
                let (down, load, median) = (&fall.down, &fall.load, fall.median);
                write!(f, "\n{down} down, {load}: throughput x {median:.2} ({})", ratios.join(", "))?;
            }
        }
        if !self.marks.is_empty() {
            write!(f, "\n{}", marks_table(&self.marks))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(after: After, entries: u64, missed: u64, serves_seconds: f64, peak_bytes: u64) -> Start {
        Start {
            after,
            entries,
            missed,
            stop_seconds: None,
            answers_seconds: 0.5,
            serves_seconds,
            cpu_seconds: 1.0,
            peak_bytes,
        }
    }

    fn size(entries: u64, starts: Vec<Start>) -> Size {
        Size { node: "b2".into(), entries, starts, ..Size::default() }
    }

    fn two_sizes() -> [Size; 2] {
        let million = 1_000_000;
        [
            size(
                million,
                vec![
                    start(After::Kill, million, 0, 2.0, 100),
                    start(After::CleanStop, million, 0, 2.5, 100),
                    start(After::Away, 3 * million / 2, million / 2, 1.5, 100),
                ],
            ),
            size(
                2 * million,
                vec![
                    start(After::Kill, 2 * million, 0, 3.0, 150),
                    start(After::Away, 3 * million, million, 2.5, 150),
                ],
            ),
        ]
    }

    #[test]
    fn figures_per_million() {
        assert_eq!(per_million(3.0, 2_000_000), Some(1.5));
        assert_eq!(per_million(3.0, 500_000), Some(6.0));
        assert_eq!(per_million(3.0, 0), None);
    }

    #[test]
    fn growth_compares_the_last_size_with_the_first() {
        let sizes = two_sizes();
        let grown = growth(&sizes);
        let of = |after| grown.iter().find(|grown| grown.after == after).unwrap();
        let rounded = |grown: &Growth| [grown.entries, grown.time, grown.memory].map(|x| (x * 100.0).round());
        assert_eq!(rounded(of(After::Kill)), [200.0, 150.0, 150.0]);
        assert_eq!(rounded(of(After::Away)), [200.0, 167.0, 150.0], "by what was missed");
        assert_eq!(grown.len(), 2, "what the last size has not is not compared");
        assert_eq!(growth(&sizes[..1]), []);
        assert!((sizes[0].starts[2].caught_up_per_second() - 500_000.0).abs() < 1e-6);
    }

    #[test]
    fn marks_speak_of_the_first_size_from_a_million_on() {
        let sizes = two_sizes();
        let seen = marks(&sizes, None, None);
        let rows: Vec<_> = seen.iter().map(|mark| (mark.seen, mark.below)).collect();
        assert_eq!(rows, [(2.5, 2.0), (2.0, 10.0)]);
        assert!(marks_table(&seen).to_string().contains("NO"));
        assert_eq!(marks(&[size(999_999, sizes[0].starts.clone())], None, None), []);
    }

    #[test]
    fn a_size_keeps_its_fields_in_json_and_an_older_one_is_read() {
        let size: Size =
            serde_json::from_str(r#"{"node":"b2","entries":5,"log_bytes":7,"index_bytes":2,"starts":[]}"#)
                .unwrap();
        assert_eq!((size.entries, size.disk.bytes()), (5, 9));
        assert_eq!(serde_json::to_value(&size).unwrap()["log_bytes"], 7);
    }

    #[test]
    fn a_plot_has_a_line_for_each_ledger_and_its_baseline() {
        let report = |baseline| {
            Report::new(String::new(), [two_sizes().into(), two_sizes().into()], None, None, baseline)
        };
        let report = report(Some(Box::new(report(None))));
        let plots = curves::plots(&report.ledgers());
        let (start, _) = &plots[0];
        assert_eq!((start.series.len(), start.series[3].name.as_str()), (4, "lone appends, baseline"));
        assert_eq!(start.series[0].points, [(1e6, 2.0), (2e6, 3.0)]);
        assert!(plots.iter().all(|(plot, _)| plot.y.name != "entries/s"), "no load was measured");
    }

    #[test]
    fn rows_are_chosen_evenly_with_both_ends() {
        let rows: Vec<u32> = (0..101).collect();
        assert_eq!(chosen(&rows, 5), [&0, &25, &50, &75, &100]);
        assert_eq!(chosen(&rows[..3], 5), [&0, &1, &2]);
    }
}
