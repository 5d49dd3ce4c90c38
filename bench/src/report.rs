//! The report of a run: JSON for programs, tables for people.

use std::fmt;

use anyhow::Result;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, Table};
use serde::{Deserialize, Serialize};

use crate::bed::Bed;
use crate::conditions::Conditions;
use crate::figures::{CaseFigures, Floor, Latency, ratio};
use crate::kept::Kept;
use crate::machine::{Machine, mebibytes};
use crate::settings::Settings;
use crate::work::WorkArgs;

/// All figures of one run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The machine that it ran on.
    pub(crate) machine: Machine,
    /// The nodes' disk, as the disk layer describes it.
    pub(crate) disk: String,
    /// The leader at the start.
    pub(crate) leader: String,
    /// Payload bytes of each entry.
    pub(crate) payload_bytes: usize,
    /// What entries consist of. A report that does not say so had a constant load.
    #[serde(default = "constant_load")]
    pub(crate) load: String,
    /// The durability class that the receipts had.
    pub(crate) class: String,
    /// The nodes that took part, in words.
    pub(crate) nodes: String,
    /// Counted seconds of each case.
    pub(crate) seconds: f64,
    /// The floors; the cases' medians are given as multiples of the first one's.
    pub(crate) floors: Vec<Floor>,
    /// The cases, in their order.
    pub(crate) cases: Vec<CaseFigures>,
    /// The values of all flags that can move a figure. Reports of earlier releases lack them.
    #[serde(default)]
    pub(crate) settings: Settings,
    /// Why the run failed or ended early.
    #[serde(default)]
    pub(crate) failure: Option<String>,
}

/// Creates an empty table; all columns but the first hold numbers.
pub(crate) fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header(header);
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Formats microseconds with the significant digits only.
pub(crate) fn shown(us: f64) -> String {
    if us >= 10_000.0 {
        format!("{:.1} ms", us / 1e3)
    } else if us >= 1_000.0 {
        format!("{:.2} ms", us / 1e3)
    } else {
        format!("{us:.0} us")
    }
}

/// The median; not a number if there are no values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match (values.len(), values.get(values.len() / 2)) {
        (_, None) => f64::NAN,
        (count, Some(upper)) if count % 2 == 0 => (values[count / 2 - 1] + upper) / 2.0,
        (_, Some(middle)) => *middle,
    }
}

fn constant_load() -> String {
    "constant".to_owned()
}

/// The CPU time of all nodes and the load for one entry of a case.
pub(crate) fn cpu_per_entry(case: &CaseFigures) -> String {
    case.cpu_us_per_entry.map_or("-".to_owned(), |us| format!("{us:.1} us"))
}

fn latencies(latency: &Latency) -> [String; 4] {
    if latency.count == 0 {
        return ["-"; 4].map(str::to_owned);
    }
    [latency.p50_us, latency.p99_us, latency.p999_us, latency.max_us].map(shown)
}

impl Report {
    /// Adds a case that was measured on a bed. The first one begins the report.
    pub(crate) fn add(report: &mut Option<Self>, bed: &Bed, work: &WorkArgs, case: CaseFigures) {
        let mut cases = report.take().map(|report| report.cases).unwrap_or_default();
        cases.push(case);
        let seen = Conditions::of_all(cases.iter().flat_map(|case| &case.conditions));
        *report = Some(Self {
            machine: Machine::this(),
            disk: bed.disk.split(',').next().unwrap_or_default().to_owned(),
            leader: bed.leader.clone(),
            payload_bytes: work.payload,
            load: work.load_name(),
            class: seen.receipts.class(&work.class_name()),
            nodes: bed.describe(&seen),
            seconds: work.seconds,
            floors: bed.floors.clone(),
            cases,
            settings: work.settings().and(bed.settings.clone()),
            failure: None,
        });
    }

    /// Ends a report. The run fails if it `ended` with an error, or else if `judge` finds one in the figures.
    pub(crate) fn end(
        report: Option<Self>,
        ended: Result<()>,
        judge: impl FnOnce(&Self) -> Result<()>,
    ) -> Result<Kept<Self>> {
        let Kept { mut figures, ended } = Kept::of(report, ended)?;
        let ended = ended.and_then(|()| judge(&figures));
        figures.failure = ended.as_ref().err().map(|error| format!("{error:#}"));
        Ok(Kept { figures, ended })
    }

    /// The cases of a sweep by rising rate. Of a rate that was measured twice, the better measurement counts. A case that was
    /// stopped says nothing of its rate.
    pub(crate) fn rates(&self) -> Vec<&CaseFigures> {
        let due = |case: &CaseFigures| case.due_per_second.unwrap_or(0.0);
        let is_better = |case: &CaseFigures, known: &CaseFigures| {
            match (case.too_high.is_none(), known.too_high.is_none()) {
                // A case without an answer has no latency.
                (one, other) if one == other => {
                    case.latency.count > 0
                        && (known.latency.count == 0 || case.latency.p99_us < known.latency.p99_us)
                }
                (is_carried, _) => is_carried,
            }
        };
        let mut rates: Vec<&CaseFigures> = Vec::new();
        for case in self.cases.iter().filter(|case| case.stopped.is_none()) {
            match rates.iter_mut().find(|known| due(known).total_cmp(&due(case)).is_eq()) {
                Some(known) if is_better(case, known) => *known = case,
                Some(_) => {}
                None => rates.push(case),
            }
        }
        rates.sort_by(|one, other| due(one).total_cmp(&due(other)));
        rates
    }

    /// The highest rate of a sweep that was not too high. None: not even the lowest.
    pub(crate) fn highest_rate(&self) -> Option<f64> {
        self.rates().iter().rev().find(|case| case.too_high.is_none())?.due_per_second
    }

    /// Whether a sweep has found a rate that is too high.
    pub(crate) fn has_limit(&self) -> bool {
        self.rates().iter().any(|case| case.too_high.is_some())
    }

    fn latency_table(&self) -> Table {
        let mut table =
            table(&["work", "appends/s", "entries/s", "p50", "p99", "p99.9", "max", "p50 / floor", "failed"]);
        let unit_us = self.floors.first().map_or(f64::NAN, |floor| floor.latency.p50_us);
        for Floor { name, seconds, latency } in &self.floors {
            let per_second = ratio(latency.count, *seconds);
            let mut row = vec![format!("floor: {name}"), format!("{per_second:.0}"), String::new()];
            row.extend(latencies(latency));
            row.extend([format!("{:.1}", latency.p50_us / unit_us), String::new()]);
            table.add_row(row);
        }
        for case in &self.cases {
            let mut row = vec![
                case.name.clone(),
                format!("{:.0}", case.appends_per_second),
                format!("{:.0}", case.entries_per_second),
            ];
            row.extend(latencies(&case.latency));
            let over_floor =
                if case.latency.count == 0 { "-".to_owned() } else { format!("{:.1}", case.p50_over_floor) };
            row.extend([over_floor, case.failed.to_string()]);
            table.add_row(row);
            if let Some(reads) = &case.reads {
                let per_second =
                    case.stopped.is_none().then(|| format!("{:.0}", ratio(reads.count, self.seconds)));
                let mut row = vec!["  its reads".to_owned(), per_second.unwrap_or_default(), String::new()];
                row.extend(latencies(reads));
                table.add_row(row);
            }
        }
        table
    }

    /// None if the nodes' counters are not known.
    fn disk_table(&self) -> Option<Table> {
        let mut table = table(&["work", "flushes/s of all logs", "bytes written per entry byte and node"]);
        for case in &self.cases {
            let written = case.written_per_entry_byte.map(|written| format!("{written:.2}"));
            table.add_row([
                case.name.clone(),
                format!("{:.0}", case.flushes_per_second?),
                written.unwrap_or_default(),
            ]);
        }
        Some(table)
    }

    /// None if the nodes' processes are not on this machine.
    fn usage_table(&self) -> Option<Table> {
        let last = self.cases.last().filter(|case| !case.nodes.is_empty())?;
        let mut header = vec!["CPU seconds in each case".to_owned()];
        header.extend(self.cases.iter().map(|case| case.name.replace(", ", ",\n")));
        header.extend(["resident MiB".to_owned(), "peak MiB".to_owned()]);
        let header: Vec<&str> = header.iter().map(String::as_str).collect();
        let mut table = table(&header);
        for (at, node) in last.nodes.iter().enumerate() {
            let mut row =
                vec![if node.leader { format!("{} (leads)", node.node) } else { node.node.clone() }];
            for case in &self.cases {
                row.push(
                    case.nodes.get(at).map(|node| format!("{:.2}", node.cpu_seconds)).unwrap_or_default(),
                );
            }
            row.extend([
                format!("{:.0}", mebibytes(node.resident_bytes)),
                format!("{:.0}", mebibytes(node.peak_bytes)),
            ]);
            table.add_row(row);
        }
        let mut row = vec!["the load".to_owned()];
        row.extend(self.cases.iter().map(|case| format!("{:.2}", case.load_cpu_seconds)));
        table.add_row(row);
        let mut row = vec!["all, for one entry".to_owned()];
        row.extend(self.cases.iter().map(cpu_per_entry));
        table.add_row(row);
        Some(table)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The machines of a cluster elsewhere cannot be seen.
        let is_elsewhere = self.cases.iter().all(|case| case.nodes.is_empty());
        writeln!(f, "{}{}", if is_elsewhere { "the load ran on: " } else { "" }, self.machine)?;
        writeln!(
            f,
            "{}, leader {}, disk {}, class {}, {} load, payload {} bytes, {} s each",
            self.nodes, self.leader, self.disk, self.class, self.load, self.payload_bytes, self.seconds
        )?;
        write!(f, "{}", self.latency_table())?;
        for table in [self.usage_table(), self.disk_table()].into_iter().flatten() {
            write!(f, "\n{table}")?;
        }
        for case in &self.cases {
            for deviation in case.conditions.iter().flat_map(Conditions::deviations) {
                write!(f, "\n{}: {deviation}", case.name)?;
            }
            if let Some(why) = &case.stopped {
                write!(f, "\n{}: stopped early, so its figures are of a shorter time: {why}", case.name)?;
            }
            if let Some(error) = &case.first_error {
                write!(f, "\n{}: first error: {error}", case.name)?;
            }
            if let Some(limit) = &case.load_limit {
                write!(f, "\n{}: the load was the limit, not the cluster: {limit}", case.name)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
impl Report {
    /// With these cases, on a machine that does not exist.
    pub(crate) fn of_cases(cases: Vec<CaseFigures>) -> Self {
        let (cpu, kernel) = ("<fast> & \"good\"".to_owned(), "6.1.0".to_owned());
        let latency = Latency { count: 1_000, p50_us: 80.0, p99_us: 160.0, p999_us: 320.0, max_us: 480.0 };
        Self {
            machine: Machine { cores: 8, cpu, memory_bytes: 1 << 34, kernel, architecture: "x86_64".into() },
            disk: "io_uring".into(),
            leader: "a1".into(),
            payload_bytes: 256,
            load: constant_load(),
            class: "city".into(),
            nodes: "five nodes (processes)".into(),
            seconds: 3.0,
            floors: vec![Floor { name: "one durable 4 KiB write".into(), seconds: 0.5, latency }],
            cases,
            settings: Settings::default(),
            failure: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_shown_with_their_unit() {
        assert_eq!(shown(215.4), "215 us");
        assert_eq!(shown(1_234.5), "1.23 ms");
        assert_eq!(shown(43_210.0), "43.2 ms");
    }

    #[test]
    fn medians() {
        assert!((median(vec![3.0, 1.0, 2.0]) - 2.0).abs() < 1e-9);
        assert!((median(vec![4.0, 1.0, 2.0, 3.0]) - 2.5).abs() < 1e-9);
        assert!(median(Vec::new()).is_nan());
    }
}
