//! Tells a voter that is slow from a cluster that is. Pure: [`super::probes`] supplies the measurements.
//!
//! A node that loses packets, or gets its CPU only in turns, still answers within the lease, so Raft lets it lead. Its own view cannot tell
//! whether it or the others are at fault. So every voter probes every other, and all learn each other's results.
//!
//! Invariants: one stall or outage, however long, makes no line poor; a line is as bad as the worse of its two ends says; a node of which nothing
//! is known is neither slow nor sound.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Of the last 32 probes, at most so many are late on a prompt line, and at least so many on a poor one.
const PROMPT_LATE_MAX: u32 = 2;
const POOR_LATE_MIN: u32 = 6;

/// The fastest round trip is remembered for at least this many answered probes, and at most for twice as many. So a line that has been
/// routed a longer way for good counts as prompt again after some minutes.
const BASELINE_PROBES: u32 = 1_000;

/// How a probe has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Probed {
    /// After this round trip.
    Answered(Duration),
    /// A large one got no answer, and a small one right after it did.
    OnlySmall,
    Unanswered,
}

/// The last probes of one peer.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// A bit for each probe that was answered.
    late: u32,
    /// The fastest round trip of this period, and of the one before: distance alone is no fault, declared or not.
    least: [Option<Duration>; 2],
    /// The answered probes of this period.
    answered: u32,
    is_absent: bool,
    /// A poor line stays so until it is prompt again.
    is_poor: bool,
}

impl Window {
    /// Notes a probe. It is late if it took `allowance` longer than the fastest.
    pub(super) fn note(&mut self, probed: Probed, allowance: Duration) {
        self.is_absent = matches!(probed, Probed::Unanswered);
        match probed {
            Probed::Answered(took) => {
                if self.answered == BASELINE_PROBES {
                    (self.least, self.answered) = ([None, self.least[0]], 0);
                }
                self.answered += 1;
                self.least[0] = Some(self.least[0].map_or(took, |least| least.min(took)));
                let least = self.least.into_iter().flatten().fold(took, Duration::min);
                self.late = self.late << 1 | u32::from(took - least > allowance);
            }
            // Once may be the end of an outage. Twice makes the line poor.
            Probed::OnlySmall => self.late = self.late << 3 | 0b111,
            Probed::Unanswered => {}
        }
        let late = self.late.count_ones();
        self.is_poor = late >= POOR_LATE_MIN || self.is_poor && late > PROMPT_LATE_MAX;
    }

    /// Whether the line carries probes, but many of them late.
    pub(super) const fn is_poor(&self) -> bool {
        self.is_poor && !self.is_absent
    }

    /// How many probes count as late. None: the last one got no answer.
    pub(super) fn late(&self) -> Option<u32> {
        let least = if self.is_poor { POOR_LATE_MIN } else { 0 };
        (!self.is_absent).then_some(self.late.count_ones().max(least))
    }
}

/// What a node says of its peers: [`Window::late`] of each.
pub(super) type Report = BTreeMap<u64, Option<u32>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    Prompt,
    Uncertain,
    Absent,
    Poor,
}

/// The voters that stand out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Each has a poor line, and no majority without its poor and absent ones.
    pub(super) slow: BTreeSet<u64>,
    /// Each has a majority on prompt lines, by its own word too.
    pub(super) sound: BTreeSet<u64>,
}

/// Judges the voters by the reports that are current.
pub(super) fn judge(voters: &BTreeSet<u64>, reports: &BTreeMap<u64, Report>) -> Verdict {
    let said = |by: u64, of: u64| {
        Some(match reports.get(&by)?.get(&of)? {
            None => Line::Absent,
            Some(..=PROMPT_LATE_MAX) => Line::Prompt,
            Some(POOR_LATE_MIN..) => Line::Poor,
            Some(_) => Line::Uncertain,
        })
    };
    let mut verdict = Verdict::default();
    for &node in voters {
        let others = voters.iter().filter(|other| **other != node);
        let lines: Vec<Line> = others
            .map(|other| said(node, *other).max(said(*other, node)).unwrap_or(Line::Uncertain))
            .collect();
        let has_majority =
            |worst| 2 * (1 + lines.iter().filter(|line| **line <= worst).count()) > voters.len();
        if lines.contains(&Line::Poor) && !has_majority(Line::Uncertain) {
            verdict.slow.insert(node);
        } else if reports.contains_key(&node) && has_majority(Line::Prompt) {
            verdict.sound.insert(node);
        }
    }
    // Where most are slow, none is to blame: the others are prompt only because they have least to do.
    if verdict.sound.is_empty() || 2 * verdict.slow.len() > voters.len() {
        Verdict::default()
    } else {
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_delays_count_against_a_line() {
        // A digit is a round trip in tens of milliseconds, `s` is only a small probe, and `-` none. 50 ms more than the fastest are allowed.
        let [healing, healed] = [29, 30].map(|prompt| format!("0999999{}", "0".repeat(prompt)));
        let [rerouted, settled] = [1_900, 2_100].map(|probes| format!("0{}", "9".repeat(probes)));
        let cases = [
            (rerouted.as_str(), Some(32)),
            (&settled, Some(0)),
            ("999999", Some(0)),
            ("05050", Some(0)),
            ("90606", Some(2)),
            ("0----------", None),
            ("0----------90", Some(1)),
            ("0ss", Some(6)),
            (&healing, Some(6)),
            (&healed, Some(2)),
        ];
        for (story, late) in cases {
            let mut window = Window::default();
            for probe in story.chars() {
                let took = probe.to_digit(10).map(|tens| Duration::from_millis(10) * tens);
                let other = if probe == 's' { Probed::OnlySmall } else { Probed::Unanswered };
                window.note(took.map_or(other, Probed::Answered), Duration::from_millis(50));
            }
            assert_eq!(window.late(), late, "{story}");
        }
    }

    #[test]
    fn a_voter_is_slow_only_if_another_would_do_better() {
        // Row i is what node i says of the nodes 1 to 5: late probes, or `-` for no answer. An empty row is no report.
        type Ids = &'static [u64];
        let cases: [(&str, [&str; 5], Ids, Ids); 10] = [
            ("all is well", ["00000"; 5], &[], &[1, 2, 3, 4, 5]),
            (
                "1 is starved and does not notice",
                ["00000", "90000", "90000", "90000", "00000"],
                &[1],
                &[2, 3, 4, 5],
            ),
            ("the remote line is poor", ["00009", "00009", "00009", "00009", "99990"], &[5], &[1, 2, 3, 4]),
            ("the uplink of zone a", ["00999", "00999", "99000", "99000", "99000"], &[1, 2], &[3, 4, 5]),
            ("the line in the city", ["00990", "00990", "99000", "99000", "00000"], &[], &[1, 2, 3, 4, 5]),
            ("all are busy", ["99999"; 5], &[], &[]),
            ("all but 4 are busy", ["09909", "90909", "99009", "00000", "99900"], &[], &[]),
            ("1 is busiest", ["09999", "90444", "94044", "94404", "94440"], &[], &[]),
            (
                "1 is cut off, which is Raft's matter",
                ["0----", "-0000", "-0000", "-0000", "-0000"],
                &[],
                &[2, 3, 4, 5],
            ),
            ("1 needs the poor line to 5", ["00--9", "00--0", "", "", "90--0"], &[1, 5], &[2]),
        ];
        for (what, rows, slow, sound) in cases {
            let report = |row: &str| (1..).zip(row.chars().map(|late| late.to_digit(10))).collect();
            let said = (1..).zip(rows).filter(|(_, row)| !row.is_empty());
            let verdict = judge(&(1..=5).collect(), &said.map(|(node, row)| (node, report(row))).collect());
            assert_eq!(
                (Vec::from_iter(verdict.slow), Vec::from_iter(verdict.sound)),
                (slow.into(), sound.into()),
                "{what}"
            );
        }
    }
}
