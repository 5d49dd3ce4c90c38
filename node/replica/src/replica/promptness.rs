//! Tells a voter that is slow from a cluster that is. Pure: [`super::probes`] supplies the measurements.
//!
//! A node that loses packets, or gets its CPU only in turns, still answers within the lease, so Raft lets it lead. Its own view cannot tell
//! whether it or the others are at fault. So every voter probes every other, and all learn each other's results. Late probes may be
//! due to load. Packets that TCP has had to send again are not, so they are judged separately.
//!
//! Invariants: one stall or outage, however long, makes no line poor; a line is as bad as the worse of its two ends says; a node of which nothing
//! is known is neither slow nor sound.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::raft::network::resent::Packets;

/// Of the last 32 probes, at most so many are late on a prompt line, and at least so many on a poor one.
const PROMPT_LATE_MAX: u32 = 2;
const POOR_LATE_MIN: u32 = 6;

/// The fastest round trip is remembered for at least this many answered probes, and at most for twice as many. So a line that has been
/// routed a longer way for good counts as prompt again after some minutes.
const BASELINE_PROBES: u32 = 1_000;

/// A second is bad if one in so many packets is lost in it.
const BAD_ONE_IN: u64 = 10;
/// A line is lossy from so many bad seconds among the last eight, until there is none.
const LOSSY_SECONDS_MIN: u32 = 4;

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

/// The last seconds in which a line has carried packets.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// A bit for each.
    bad: u8,
    is_lossy: bool,
}

impl Losses {
    /// Notes the packets of one second.
    pub(super) fn note(&mut self, Packets { sent, lost }: Packets) {
        if sent > 0 {
            self.bad = self.bad << 1 | u8::from(lost.saturating_mul(BAD_ONE_IN) >= sent);
            self.is_lossy = self.bad.count_ones() >= LOSSY_SECONDS_MIN || self.is_lossy && self.bad != 0;
        }
    }

    pub(super) const fn is_lossy(&self) -> bool {
        self.is_lossy
    }

    /// How many seconds count as bad.
    pub(super) fn bad_seconds(&self) -> u32 {
        self.bad.count_ones().max(if self.is_lossy { LOSSY_SECONDS_MIN } else { 0 })
    }
}

/// What a node has measured of its line to a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    /// [`Window::late`].
    pub(super) late: Option<u32>,
    /// [`Losses::bad_seconds`].
    pub(super) bad_seconds: u32,
}

impl Measured {
    pub(super) const fn is_lossy(self) -> bool {
        self.bad_seconds >= LOSSY_SECONDS_MIN
    }

    const fn by_delay(self) -> Line {
        match self.late {
            None => Line::Absent,
            Some(..=PROMPT_LATE_MAX) => Line::Prompt,
            Some(POOR_LATE_MIN..) => Line::Poor,
            Some(_) => Line::Uncertain,
        }
    }

    /// Heavy loss also makes probes go unanswered, so it counts first.
    const fn by_loss(self) -> Line {
        match (self.bad_seconds, self.late) {
            (LOSSY_SECONDS_MIN.., _) => Line::Poor,
            (_, None) => Line::Absent,
            (0, _) => Line::Prompt,
            _ => Line::Uncertain,
        }
    }
}

/// What a node says of its peers.
pub(super) type Report = BTreeMap<u64, Measured>;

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

/// Judges the voters by the reports that are current. Load explains the delays of the node `excused`, but no loss of packets.
pub(super) fn judge(
    voters: &BTreeSet<u64>,
    reports: &BTreeMap<u64, Report>,
    excused: Option<u64>,
) -> Verdict {
    let mut by_delay = judge_by(voters, reports, Measured::by_delay);
    let by_loss = judge_by(voters, reports, Measured::by_loss);
    by_delay.slow.retain(|node| Some(*node) != excused);
    // Under load nobody may be prompt, and any voter with good lines is better than one that loses packets.
    let sound = if by_loss.slow.is_empty() {
        &by_loss.sound & &by_delay.sound
    } else {
        &by_loss.sound - &by_delay.slow
    };
    Verdict { slow: &by_delay.slow | &by_loss.slow, sound }
}

fn judge_by(voters: &BTreeSet<u64>, reports: &BTreeMap<u64, Report>, grade: fn(Measured) -> Line) -> Verdict {
    let said = |by: u64, of: u64| reports.get(&by)?.get(&of).copied().map(grade);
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

    /// A digit is the late probes, and `-` no answer. `l` is a lossy line that is late, `x` one that does not answer, `q` one whose delays
    /// are within the allowance, and `u` one that has begun to lose packets.
    fn measured(sign: char) -> Measured {
        let (late, bad_seconds) = match sign {
            'l' => (Some(9), 6),
            'x' => (None, 6),
            'q' => (Some(0), 6),
            'u' => (Some(0), 1),
            _ => (sign.to_digit(10), 0),
        };
        Measured { late, bad_seconds }
    }

    #[test]
    fn only_lasting_loss_makes_a_line_lossy() {
        // A digit is the lost packets among the 20 of one second, and `-` a second in which nothing arrives.
        for (story, is_lossy) in [
            ("11111111", false),
            ("09--------990", false),
            ("60606060", true),
            ("6666--------", true),
            ("66660000000", true),
            ("666600000000", false),
        ] {
            let mut losses = Losses::default();
            for lost in story.chars().map(|second| second.to_digit(10)) {
                losses
                    .note(lost.map_or_else(Packets::default, |lost| Packets { sent: 20, lost: lost.into() }));
            }
            assert_eq!(losses.is_lossy(), is_lossy, "{story}");
        }
    }

    #[test]
    fn load_excuses_delays_but_no_loss() {
        // Node 1 leads under load. It has to step down if it is slow, and these are sound.
        let cases: [(&str, [&str; 5], &[u64]); 8] = [
            ("it is only late", ["09999", "90000", "90000", "90000", "90000"], &[]),
            ("it loses what it sends", ["0qqqq", "00000", "00000", "00000", "00000"], &[2, 3, 4, 5]),
            ("it loses what it is sent", ["00000", "q0000", "q0000", "q0000", "q0000"], &[2, 3, 4, 5]),
            ("its probes fail, and all are late", ["0xxlx", "l0999", "x9099", "", "l9990"], &[2, 3, 5]),
            ("every line is lossy", ["lllll"; 5], &[]),
            ("it is the first to know that", ["0llll", "u0uuu", "uu0u0", "uuu0u", "u00u0"], &[]),
            ("one follower is lossy", ["00l00", "00l00", "ll0ll", "00l00", "00l00"], &[]),
            ("one line is lossy", ["0l000", "l0000", "00000", "00000", "00000"], &[]),
        ];
        for (what, rows, successors) in cases {
            let said = (1..).zip(rows).filter(|(_, row)| !row.is_empty());
            let reports = said.map(|(node, row)| (node, (1..).zip(row.chars().map(measured)).collect()));
            let verdict = judge(&(1..=5).collect(), &reports.collect(), Some(1));
            let found = verdict.sound.into_iter().filter(|_| verdict.slow.contains(&1));
            assert_eq!(found.collect::<Vec<_>>(), successors, "{what}");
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
            let report = |row: &str| (1..).zip(row.chars().map(measured)).collect();
            let said = (1..).zip(rows).filter(|(_, row)| !row.is_empty());
            let verdict =
                judge(&(1..=5).collect(), &said.map(|(node, row)| (node, report(row))).collect(), None);
            assert_eq!(
                (Vec::from_iter(verdict.slow), Vec::from_iter(verdict.sound)),
                (slow.into(), sound.into()),
                "{what}"
            );
        }
    }
}
