//! The results of a run: JSON for programs, lines and a page ([`page`]) for people.
//!
//! RTO around a fault is the longest time without an acknowledged append from the fault's beginning to the beginning of the next
//! one (or to the end of the workload). RPO is the number of acknowledged keys that are not in the final log, including those that
//! may be lost with the city.

pub mod page;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::checker::{ByClass, Checked, Judgement};
use crate::history::{Call, Class, FaultSpan, History, Outcome};
use crate::probe::BlackholeProof;
use crate::scenario::timeline::AFTERMATH;
use crate::workload::{OPENING, SESSION_END};
use tercet_testbed::proxy::LinkCounts;

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every invariant and every expectation holds.
    Pass,
    /// An invariant or an expectation does not hold.
    Violation,
}

/// A fault and its effect on clients.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FaultReport {
    /// The fault and its times.
    #[serde(flatten)]
    pub span: FaultSpan,
    /// Longest time without an acknowledgement around it, in milliseconds.
    pub rto_ms: f64,
    /// How often another node, or the same one in another term, began to lead from the fault's beginning to the next fault's, or to its own
    /// end if that is later.
    pub leader_changes: u64,
}

/// A link and its counters.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkReport {
    /// Where its bytes come from.
    pub from: String,
    /// Where they go.
    pub to: String,
    /// Its counters.
    #[serde(flatten)]
    pub counts: LinkCounts,
}

/// A node that was seen to lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeaderReport {
    /// When it was first seen to lead, in nanoseconds.
    pub t: u64,
    /// Its term.
    pub term: u64,
    /// Its name.
    pub node: String,
}

/// A whole run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// The scenario's name.
    pub scenario: String,
    /// The seed of random choices.
    pub seed: u64,
    /// The commit of the working directory, and whether it was changed since.
    pub commit: String,
    /// SHA-256 of the executable that was tested.
    pub executable: String,
    /// The version that the nodes state.
    pub version: String,
    /// The disk that the nodes use.
    pub disk: String,
    /// From the first invocation to the last return, in seconds.
    pub workload_seconds: f64,
    /// Processes killed.
    pub kills: u64,
    /// The results of the harness's checks of its own blackholes.
    pub proofs: Vec<BlackholeProof>,
    /// Packets that blackholes dropped; none: proxies held bytes instead.
    pub packets_dropped: Option<u64>,
    /// The checker's judgement; none if there was no final log to check.
    pub judgement: Option<Judgement>,
    /// Longest time without an acknowledgement in the whole run, in milliseconds.
    pub rto_ms: f64,
    /// By number.
    pub faults: Vec<FaultReport>,
    /// In the order in which they were seen.
    pub leaders: Vec<LeaderReport>,
    /// By endpoints.
    pub links: Vec<LinkReport>,
    /// Expectations beyond the checker's invariants that were not met.
    pub unmet: Vec<String>,
    /// The overall verdict.
    pub verdict: Verdict,
}

/// The times of acknowledged appends, and the gaps between them.
#[derive(Debug)]
pub struct Acknowledgements {
    times: Vec<u64>,
    session_ends: Vec<u64>,
    begin: u64,
    end: u64,
}

impl Acknowledgements {
    /// Collects the acknowledgements of a history.
    pub fn of(history: &History) -> Self {
        let (mut times, mut session_ends) = (Vec::new(), Vec::new());
        let (mut begin, mut end) = (u64::MAX, 0);
        for operation in &history.operations {
            begin = begin.min(operation.invoked);
            end = end.max(operation.invoked);
            let Some((t, outcome)) = &operation.returned else { continue };
            end = end.max(*t);
            // The ends of sessions and the first declarations are small and of class `city`, so they may pass while no payment does.
            if let (Call::Append { entries, .. }, Outcome::Appended { .. }) = (&operation.call, outcome) {
                if entries
                    .iter()
                    .all(|entry| [SESSION_END, OPENING].iter().any(|it| entry.key.starts_with(it)))
                {
                    session_ends.push(*t);
                } else {
                    times.push(*t);
                }
            }
        }
        times.sort_unstable();
        Self { times, session_ends, begin: begin.min(end), end }
    }

    /// Extends the workload to `t`, for clients that were idle before they were stopped.
    pub(crate) fn lasting_until(self, t: u64) -> Self {
        Self { end: self.end.max(t), ..self }
    }

    /// The workload's length, in seconds.
    pub fn seconds(&self) -> f64 {
        to_ms(self.end - self.begin) / 1e3
    }

    /// The gaps between acknowledgements that are longer than `least` nanoseconds.
    pub fn gaps(&self, least: u64) -> impl Iterator<Item = (u64, u64)> {
        self.stops()
            .zip(self.stops().skip(1))
            .filter(move |(left, right)| right.saturating_sub(*left) > least)
    }

    /// The workload's beginning, every acknowledgement, and the workload's end.
    fn stops(&self) -> impl Iterator<Item = u64> {
        std::iter::once(self.begin).chain(self.times.iter().copied()).chain(std::iter::once(self.end))
    }

    /// The longest gap between acknowledgements that overlaps `from..to`, in nanoseconds. The workload's beginning and end count as
    /// acknowledgements.
    pub fn longest_gap(&self, from: u64, to: u64) -> u64 {
        self.stops()
            .zip(self.stops().skip(1))
            .filter(|(left, right)| *right > from && *left < to)
            .map(|(left, right)| right.saturating_sub(left))
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn begin(&self) -> u64 {
        self.begin
    }

    /// When the last operation returned, in nanoseconds.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// How many appends were acknowledged in `from..to`.
    pub fn between(&self, from: u64, to: u64) -> usize {
        self.times.iter().filter(|t| (from..to).contains(*t)).count()
    }

    /// The time of the first acknowledgement at or after `t`.
    pub(crate) fn first_from(&self, t: u64) -> Option<u64> {
        self.times.iter().copied().find(|time| *time >= t)
    }

    /// The same as [`Acknowledgements::between`], with the ends of sessions.
    pub(crate) fn all_between(&self, from: u64, to: u64) -> usize {
        self.between(from, to) + self.session_ends.iter().filter(|t| (from..to).contains(*t)).count()
    }

    /// The longest gap between acknowledgements in the whole run, in milliseconds.
    pub fn rto_ms(&self) -> f64 {
        to_ms(self.longest_gap(self.begin, self.end))
    }

    /// Each fault with the longest gap around it, and the number of terms in `led` that began.
    pub fn around(&self, faults: &[FaultSpan], led: &BTreeMap<u64, u64>) -> Vec<FaultReport> {
        let until = |fault: &FaultSpan| {
            // A fault that begins and ends within this one cannot take over its aftermath.
            faults
                .iter()
                .filter(|other| other.begin > fault.begin && end_of_effect(other) > end_of_effect(fault))
                .map(|other| other.begin)
                .min()
                .unwrap_or(self.end)
                .max(end_of_effect(fault).min(self.end))
        };
        faults
            .iter()
            .map(|fault| FaultReport {
                span: fault.clone(),
                rto_ms: to_ms(self.longest_gap(fault.begin, until(fault))),
                leader_changes: led.values().filter(|t| (fault.begin..until(fault)).contains(*t)).count()
                    as u64,
            })
            .collect()
    }
}

/// When a fault was undone; for one that never was, when its immediate effects are over.
pub(crate) fn end_of_effect(fault: &FaultSpan) -> u64 {
    fault.end.unwrap_or(fault.begin.saturating_add(nanos(AFTERMATH)))
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Converts nanoseconds to milliseconds.
#[expect(clippy::cast_precision_loss, reason = "a run lasts far less than 2^52 ns")]
pub fn to_ms(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e6
}

/// Every term of group 0 with a leader known to any node, and when that leader was first seen. No observation may have caught a
/// leader while it led, but the nodes that it led still name it.
pub fn terms_led(history: &History) -> BTreeMap<u64, u64> {
    let mut first_seen = BTreeMap::new();
    for seen in history.observations.iter().filter(|seen| seen.group == 0 && !seen.leader.is_empty()) {
        let t = first_seen.entry(seen.term).or_insert(seen.t);
        *t = seen.t.min(*t);
    }
    first_seen
}

/// The leaders that observations show.
pub fn leaders(history: &History) -> Vec<LeaderReport> {
    let mut leaders: Vec<LeaderReport> = Vec::new();
    for seen in history.observations.iter().filter(|seen| seen.is_leader() && seen.group == 0) {
        if !leaders.iter().any(|known| known.term == seen.term && known.node == seen.node) {
            leaders.push(LeaderReport { t: seen.t, term: seen.term, node: seen.node.clone() });
        }
    }
    leaders
}

/// `; of city 5 acknowledged, 0 lost; of geo ...`
fn classes(judgement: &Judgement) -> String {
    let of_class = |(class, counts): (&Class, &ByClass)| {
        let name = match class {
            Class::City => "city",
            Class::Geo => "geo",
        };
        format!("; of class {name} {} acknowledged, {} lost", counts.acknowledged, counts.lost)
    };
    judgement.by_class.iter().map(of_class).collect()
}

/// A report with the amount of evidence behind it, as `report.json` has it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct CheckedReport {
    /// The report.
    #[serde(flatten)]
    pub report: Report,
    /// `None` if there was no final log to check.
    pub checked: Option<Checked>,
}

impl fmt::Display for CheckedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report.write(f, self.checked.as_ref())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, None)
    }
}

impl Report {
    fn write(&self, f: &mut fmt::Formatter<'_>, checked: Option<&Checked>) -> fmt::Result {
        writeln!(
            f,
            "scenario   {} (seed {}, disk {}, version {})",
            self.scenario, self.seed, self.disk, self.version
        )?;
        if let Some(judgement) = &self.judgement {
            for (name, counts) in [("appends", judgement.appends), ("reads", judgement.reads)] {
                writeln!(
                    f,
                    "{name:<10} {} ok, {} refused, {} unknown, of {} in {:.1} s",
                    counts.ok, counts.refused, counts.unknown, counts.invoked, self.workload_seconds
                )?;
            }
            writeln!(
                f,
                "final log  {} entries; {} keys acknowledged, {} unknown ones present, {} absent",
                judgement.final_entries,
                judgement.acknowledged_keys,
                judgement.unknown_present,
                judgement.unknown_absent
            )?;
            writeln!(f, "RPO        {} acknowledged keys lost{}", judgement.lost, classes(judgement))?;
        }
        writeln!(f, "RTO        {:.0} ms: the longest time without an acknowledgement", self.rto_ms)?;
        writeln!(f, "faults     {}, {} processes killed", self.faults.len(), self.kills)?;
        for fault in &self.faults {
            let span = &fault.span;
            let end = span
                .end
                .map_or_else(|| "never undone".to_owned(), |end| format!("{:.2} s", to_ms(end) / 1e3));
            writeln!(
                f,
                "  {:>7.2} s to {end}  {}  (RTO {:.0} ms, {} leader changes)",
                to_ms(span.begin) / 1e3,
                span.what,
                fault.rto_ms,
                fault.leader_changes
            )?;
        }
        if !self.proofs.is_empty() {
            writeln!(
                f,
                "blackholes {} health requests over blackholed links, every one met its own deadline",
                self.proofs.len()
            )?;
        }
        if let Some(packets) = self.packets_dropped {
            writeln!(f, "dropped    {packets} packets")?;
        }
        let leaders: Vec<String> =
            self.leaders.iter().map(|seen| format!("{} (term {})", seen.node, seen.term)).collect();
        writeln!(f, "leaders    {}", leaders.join(", "))?;
        if let Some(checked) = checked {
            writeln!(f, "checked    {checked}")?;
        }
        for violation in self.judgement.iter().flat_map(|judgement| &judgement.violations) {
            writeln!(f, "VIOLATED   {violation}")?;
        }
        for unmet in &self.unmet {
            writeln!(f, "NOT MET    {unmet}")?;
        }
        match self.verdict {
            Verdict::Pass => f.write_str("verdict    PASS"),
            Verdict::Violation => f.write_str("verdict    VIOLATION"),
        }
    }
}
