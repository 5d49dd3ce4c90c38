//! The figures of one case: latencies, rates, and the nodes' use of CPU, memory and disk; and the floors beside them.

use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize};

use crate::conditions::Conditions;
use crate::load::{Case, Outcome, Pace, Second};
use crate::nodes::{LogCounters, Usage};

/// Latencies of one kind of operation, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Latency {
    /// Operations counted.
    pub(crate) count: u64,
    /// Median.
    pub(crate) p50_us: f64,
    /// 99 of 100 are faster.
    pub(crate) p99_us: f64,
    /// 999 of 1,000 are faster.
    pub(crate) p999_us: f64,
    /// The slowest.
    pub(crate) max_us: f64,
}

impl Latency {
    /// From a histogram in nanoseconds.
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| micros(histogram.value_at_quantile(quantile));
        Self {
            count: histogram.len(),
            p50_us: at(0.5),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: micros(histogram.max()),
        }
    }
}

/// The time of something small that cannot be avoided, measured one at a time in the same run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Floor {
    /// What was measured, in words.
    pub(crate) name: String,
    /// For how long.
    pub(crate) seconds: f64,
    /// How long it took.
    pub(crate) latency: Latency,
}

#[expect(clippy::cast_precision_loss, reason = "latencies are far below 2^52 ns")]
fn micros(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e3
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people, not for sums")]
pub(crate) fn ratio(count: u64, seconds: f64) -> f64 {
    count as f64 / seconds
}

/// Reads a ratio. JSON has `null` for one whose divisor was zero.
pub(crate) fn number_or_null<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or(f64::NAN))
}

/// A node's figures for one case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeFigures {
    /// Its name.
    pub(crate) node: String,
    /// Whether it led when the case began.
    pub(crate) leader: bool,
    /// CPU time used in the case, warm-up included.
    pub(crate) cpu_seconds: f64,
    /// Resident memory at the case's end.
    pub(crate) resident_bytes: u64,
    /// Peak memory since its start.
    pub(crate) peak_bytes: u64,
}

/// Memory and disk space at one moment of a case.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Since the beginning of the case, warm-up included.
    pub(crate) seconds: f64,
    /// Entries appended in the case until then.
    pub(crate) entries: u64,
    /// Resident memory of the node that has most.
    pub(crate) resident_bytes: u64,
    /// Size of the leader's log, with the segments that are written ahead.
    pub(crate) log_bytes: u64,
}

/// One case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CaseFigures {
    /// The case in words.
    pub(crate) name: String,
    /// Concurrent clients of a closed loop.
    pub(crate) clients: Option<usize>,
    /// Requests that were due each second of an open loop.
    pub(crate) due_per_second: Option<f64>,
    /// Entries of each append.
    pub(crate) entries_per_request: usize,
    /// Appends answered in time, per second.
    pub(crate) appends_per_second: f64,
    /// Entries of those, per second.
    pub(crate) entries_per_second: f64,
    /// Latency of an append; in an open loop from the moment when it was due.
    pub(crate) latency: Latency,
    /// Latency of a read.
    pub(crate) reads: Option<Latency>,
    /// The median as a multiple of the floor's write.
    #[serde(deserialize_with = "number_or_null")]
    pub(crate) p50_over_floor: f64,
    /// Requests without an answer.
    pub(crate) failed: u64,
    /// The first of their errors.
    pub(crate) first_error: Option<String>,
    /// The load's own CPU time, in seconds.
    pub(crate) load_cpu_seconds: f64,
    /// CPU time of all nodes and the load for one appended entry, in microseconds. None: the nodes run elsewhere, or nothing was appended.
    pub(crate) cpu_us_per_entry: Option<f64>,
    /// Why the load was the limit, and not the cluster.
    pub(crate) load_limit: Option<String>,
    /// Figures of each node; none of a cluster elsewhere.
    pub(crate) nodes: Vec<NodeFigures>,
    /// The same over the time of the case, each second.
    pub(crate) samples: Vec<Sample>,
    /// Flushes of all nodes' logs per second, warm-up included.
    pub(crate) flushes_per_second: Option<f64>,
    /// Bytes that one node's log wrote for each byte of entries, on average over the nodes.
    pub(crate) written_per_entry_byte: Option<f64>,
    /// Why the rate is too high, if a sweep finds it so.
    pub(crate) too_high: Option<String>,
    /// The figures of each second.
    pub(crate) seconds: Vec<Second>,
    /// What was observed meanwhile. Reports of earlier releases lack it.
    #[serde(default)]
    pub(crate) conditions: Option<Conditions>,
    /// Why the guard ended the case early. The figures are those of the time until then.
    #[serde(default)]
    pub(crate) stopped: Option<String>,
}

impl CaseFigures {
    /// From a case's outcome.
    pub(crate) fn new(case: &Case, outcome: &Outcome, floor: &Latency) -> Self {
        let latency = Latency::of(&outcome.appends);
        let (clients, due_per_second) = match case.pace {
            Pace::Closed { clients } => (Some(clients), None),
            Pace::Open { per_second } => (None, Some(per_second)),
        };
        let each_second = |count| ratio(count, case.measured.as_secs_f64());
        Self {
            name: case.name(),
            clients,
            due_per_second,
            entries_per_request: case.entries,
            appends_per_second: each_second(outcome.in_time.0),
            entries_per_second: each_second(outcome.in_time.1),
            p50_over_floor: latency.p50_us / floor.p50_us,
            latency,
            reads: (!outcome.reads.is_empty()).then(|| Latency::of(&outcome.reads)),
            failed: outcome.failed,
            first_error: outcome.first_error.clone(),
            load_cpu_seconds: 0.0,
            cpu_us_per_entry: None,
            load_limit: outcome.load_limit.clone(),
            nodes: Vec::new(),
            samples: Vec::new(),
            flushes_per_second: None,
            written_per_entry_byte: None,
            too_high: None,
            seconds: outcome.series.clone(),
            conditions: None,
            stopped: None,
        }
    }

    /// Adds the writes of the nodes' logs during the case; `entries` were appended in it, warm-up included.
    pub(crate) fn with_disk(
        mut self,
        case: &Case,
        entries: u64,
        entry_bytes: usize,
        wrote: LogCounters,
    ) -> Self {
        self.flushes_per_second = Some(ratio(wrote.flushes, (case.warm_up + case.measured).as_secs_f64()));
        let nodes = self.nodes.len().max(1) as u64;
        let entry_bytes = entries.saturating_mul(entry_bytes as u64).saturating_mul(nodes);
        self.written_per_entry_byte =
            (entry_bytes > 0).then(|| ratio(wrote.written_bytes, ratio(entry_bytes, 1.0)));
        self
    }

    /// Shares the CPU time of the nodes and `load_seconds` among the `entries` that were appended, warm-up included.
    pub(crate) fn with_cpu_per_entry(mut self, load_seconds: f64, entries: u64) -> Self {
        let seconds = load_seconds + self.nodes.iter().map(|node| node.cpu_seconds).sum::<f64>();
        self.cpu_us_per_entry =
            (entries > 0 && !self.nodes.is_empty()).then(|| 1e6 / ratio(entries, seconds));
        self
    }

    /// The leader's share of `cpu_us_per_entry`. None if the leader changed, or has no process of its own.
    pub(crate) fn leader_cpu_us_per_entry(&self) -> Option<f64> {
        let has_changed = self.conditions.as_ref().is_some_and(|seen| seen.leaders.len() > 1);
        let leader = self.nodes.iter().find(|node| node.leader && !has_changed)?;
        let seconds = self.load_cpu_seconds + self.nodes.iter().map(|node| node.cpu_seconds).sum::<f64>();
        Some(self.cpu_us_per_entry? * leader.cpu_seconds / seconds)
    }

    /// Adds the CPU and memory that the nodes and the load used between two moments.
    pub(crate) fn with_usage(
        mut self,
        leader: &str,
        before: &[(String, Usage)],
        after: &[(String, Usage)],
        load: (&Usage, &Usage),
    ) -> Self {
        self.nodes = before
            .iter()
            .zip(after)
            .map(|((node, before), (_, after))| NodeFigures {
                node: node.clone(),
                leader: node == leader,
                cpu_seconds: after.cpu_seconds_since(before),
                resident_bytes: after.resident_bytes,
                peak_bytes: after.peak_bytes,
            })
            .collect();
        self.load_cpu_seconds = load.1.cpu_seconds_since(load.0);
        self
    }
}

#[cfg(test)]
impl CaseFigures {
    /// An open loop of which nearly everything was answered in time.
    pub(crate) fn of_open_loop(due_per_second: f64, latency: Latency) -> Self {
        Self {
            name: format!("{due_per_second:.0}/s open loop"),
            clients: None,
            due_per_second: Some(due_per_second),
            entries_per_request: 1,
            appends_per_second: due_per_second * 0.999,
            entries_per_second: due_per_second * 0.999,
            latency,
            reads: None,
            p50_over_floor: 10.0,
            failed: 0,
            first_error: None,
            load_cpu_seconds: 1.0,
            cpu_us_per_entry: None,
            load_limit: None,
            nodes: Vec::new(),
            samples: Vec::new(),
            flushes_per_second: None,
            written_per_entry_byte: None,
            too_high: None,
            seconds: Vec::new(),
            conditions: None,
            stopped: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::new_histogram;

    #[test]
    fn an_entry_costs_the_cpu_of_all_nodes_and_the_load() {
        let elsewhere = CaseFigures::of_open_loop(1.0, Latency::of(&new_histogram().unwrap()));
        let node = NodeFigures {
            node: "a1".into(),
            leader: false,
            cpu_seconds: 0.25,
            resident_bytes: 0,
            peak_bytes: 0,
        };
        let here = CaseFigures { nodes: vec![node; 5], ..elsewhere.clone() };
        assert_eq!(here.clone().with_cpu_per_entry(0.75, 200_000).cpu_us_per_entry, Some(10.0));
        assert_eq!(here.with_cpu_per_entry(0.75, 0).cpu_us_per_entry, None);
        assert_eq!(elsewhere.with_cpu_per_entry(0.75, 200_000).cpu_us_per_entry, None);
    }

    #[test]
    fn figures_follow_from_the_histogram() {
        let mut latency = new_histogram().unwrap();
        for ms in 1..=100 {
            latency.record(ms * 1_000_000).unwrap();
        }
        let case = Case::example(Pace::Closed { clients: 4 }, 1_000);
        let outcome = Outcome {
            appends: latency,
            reads: new_histogram().unwrap(),
            in_time: (100, 100_000),
            entries: 100_000,
            failed: 1,
            first_error: Some("x".into()),
            load_limit: None,
            receipts: crate::load::Receipts::default(),
            series: Vec::new(),
        };
        let floor = Latency { count: 1, p50_us: 200.0, p99_us: 0.0, p999_us: 0.0, max_us: 0.0 };
        let figures = CaseFigures::new(&case, &outcome, &floor);
        let wrote = LogCounters { flushes: 500, written_bytes: 100_000 * 300 * 2 };
        let figures = figures.with_disk(&case, 100_000, 300, wrote);
        assert!((figures.flushes_per_second.unwrap() - 50.0).abs() < 1e-9);
        assert!((figures.written_per_entry_byte.unwrap() - 2.0).abs() < 1e-9);
        assert_eq!(figures.name, "4 clients, batches of 1000");
        assert!((figures.appends_per_second - 10.0).abs() < 1e-9);
        assert!((figures.entries_per_second - 10_000.0).abs() < 1e-6);
        assert!((figures.latency.p50_us - 50_000.0).abs() < 100.0);
        assert!((figures.p50_over_floor - 250.0).abs() < 1.0);
    }
}
