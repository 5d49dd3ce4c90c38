//! The scrubber: searches for rot while the node runs, by slowly reading the sealed segments, the units and the tables again and again.
//!
//! Invariants: it uses little of the disk's time; the three take turns, so a long history does not delay the others. Damage of a
//! segment is repaired from memory where possible. Otherwise the records count as lost, and the group is out of service until the
//! peers have restored them (`repair`). A damaged unit or table is noted by its owner, which has it repaired.

pub(super) mod files;

use std::sync::Arc;
use std::time::Duration;

use tercet_storage::archive::{Archive, UnitScrub};
use tercet_storage::{ScrubFinding, Scrubber};
use tokio::time::{Instant, sleep, sleep_until};

use super::background::Background;
use super::{Replica, tables};
use crate::blocking::wait_for;

/// Bytes per read.
const STEP_BYTES: u64 = 512 << 10;
/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(10);

/// Damage is found within this time, so that it rarely meets damage of the same record on another node.
const ROUND_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The scrubber's results since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// Bytes read.
    pub bytes: u64,
    /// Rounds through all sealed segments.
    pub rounds: u64,
    /// Number of damaged places found in segments.
    pub findings: u64,
    /// The last of them, as text.
    pub last_finding: Option<String>,
}

/// The pause after each step that results in `mib_per_second`, or in more if a round through a large log would take longer than
/// [`ROUND_MAX`]. None: the scrubber is off.
fn step_pause(mib_per_second: u32, log_bytes: u64) -> Option<Duration> {
    let bytes_per_second = (u64::from(mib_per_second) << 20).max(log_bytes / ROUND_MAX.as_secs());
    (mib_per_second > 0).then(|| Duration::from_micros(STEP_BYTES * 1_000_000 / bytes_per_second))
}

/// What a step has done.
#[derive(Default)]
struct Step {
    bytes: u64,
    is_round_over: bool,
}

/// One kind of files, and how far its round has come.
enum Part {
    Segments(Scrubber),
    Units(Box<Units>),
    Tables(tables::Scrubber),
}

/// Scrubs until the future is dropped, and publishes the results.
pub(super) async fn scrub(replica: Arc<Replica>) {
    let parts = [
        Part::Segments(replica.log().scrubber()),
        Part::Units(Box::new(Units::somewhere(&replica))),
        Part::Tables(tables::Scrubber::default()),
    ];
    // Each with the time of its next step.
    let mut parts = parts.map(|part| (Instant::now(), Background::new((part, replica.clone()))));
    let (mut stored, mut counted) = (stored_bytes(&replica), Instant::now());
    while let Some((due, part)) = parts.iter_mut().min_by_key(|(due, _)| *due) {
        if counted.elapsed() >= ROUND_PAUSE {
            (stored, counted) = (stored_bytes(&replica), Instant::now());
        }
        let Some(pause) = step_pause(replica.topology.storage.scrub_mib_per_second, stored) else { return };
        sleep_until(*due).await;
        let step = part.step(|(part, replica)| part.step(replica)).await;
        replica.scrubbed.send_modify(|scrubbed| scrubbed.bytes += step.bytes);
        // A step through a unit may be longer than the others, and opening a small file costs more than its bytes.
        let share = u32::try_from((step.bytes * 16 / STEP_BYTES).max(1)).unwrap_or(u32::MAX);
        sleep(pause * share / 16).await;
        *due = Instant::now() + if step.is_round_over { ROUND_PAUSE } else { Duration::ZERO };
    }
}

/// What a round through everything reads.
fn stored_bytes(replica: &Replica) -> u64 {
    let log = replica.log();
    let of_group = |group| {
        log.archive().map_or(0, |archive| archive.totals(group).file_bytes)
            + replica.table_status(group).bytes
    };
    let segments = (log.stats().segments * u64::from(replica.topology.storage.segment_mib)) << 20;
    // The segments take up to half of the time, however few they are.
    let files: u64 = wait_for(|| (0..replica.groups.count()).map(of_group).sum());
    segments + 2 * files
}

impl Part {
    fn step(&mut self, replica: &Replica) -> Step {
        match self {
            Self::Segments(scrubber) => match scrubber.step(STEP_BYTES) {
                Ok(progress) => {
                    progress.findings.iter().for_each(|found| report(replica, found));
                    replica
                        .scrubbed
                        .send_modify(|scrubbed| scrubbed.rounds += u64::from(progress.is_round_over));
                    Step { bytes: progress.bytes, is_round_over: progress.is_round_over }
                }
                Err(error) => {
                    tracing::warn!(%error, "the scrubber cannot read the log");
                    Step { bytes: 0, is_round_over: true }
                }
            },
            Self::Units(units) => {
                let step = replica.log().archive().and_then(|archive| units.step(archive));
                Step { bytes: step.unwrap_or(0), is_round_over: step.is_none() }
            }
            Self::Tables(scrubber) => {
                let step = scrubber.step(replica, STEP_BYTES);
                if let Some(finding) = step.finding {
                    replica.event(0, "scrub_finding", format!("node {}: {finding}", replica.name));
                }
                Step { bytes: step.bytes, is_round_over: step.is_round_over }
            }
        }
    }
}

fn report(replica: &Replica, found: &ScrubFinding) {
    let finding = &found.finding;
    let what = format!(
        "node {}: segment {} block {}: {}: {}; {} entries lost, {} written anew",
        replica.name,
        finding.segment,
        finding.block,
        finding.verdict,
        finding.detail,
        found.lost.len(),
        found.rewritten.len()
    );
    replica.scrubbed.send_modify(|scrubbed| {
        scrubbed.findings += 1;
        scrubbed.last_finding = Some(what.clone());
    });
    replica.event(0, "scrub_finding", what);
}

/// A round through the units, by group and index.
#[derive(Default)]
struct Units {
    /// The group, and an index of the unit that is next.
    next: (u32, u64),
    check: Option<UnitScrub>,
    /// Whether the round began in the middle. Then the next one follows at once.
    is_partial: bool,
}

impl Units {
    /// Begins at a unit that depends on the time, so that a node that is restarted often reaches them all.
    fn somewhere(replica: &Replica) -> Self {
        let Some(archive) = replica.log().archive() else { return Self::default() };
        let seconds = (replica.params.clock)().unsigned_abs() / 1_000_000;
        let groups = archive.groups();
        let group =
            seconds.checked_rem(groups.len() as u64).and_then(|at| groups.get(usize::try_from(at).ok()?));
        let Some(group) = group.copied() else { return Self::default() };
        let index = seconds.wrapping_mul(0x9e37_79b9).checked_rem(archive.next_index(group)).unwrap_or(0);
        Self { next: (group, index), check: None, is_partial: true }
    }

    /// Returns the bytes that it has read. None: the round is over.
    fn step(&mut self, archive: &Arc<Archive>) -> Option<u64> {
        let Some(check) = &mut self.check else {
            let (group, index) = self.next;
            let later = || archive.unit_at(archive.groups().into_iter().find(|other| *other > group)?, 0);
            let Some(unit) = archive.unit_at(group, index).or_else(later) else {
                return std::mem::take(self).is_partial.then_some(0);
            };
            self.next = (unit.group, unit.last + 1);
            self.check = Some(archive.check(unit.group, unit.first));
            return self.step(archive);
        };
        // After a shortage of descriptors the step is repeated.
        let Ok(step) = check.step() else { return Some(0) };
        self.check.take_if(|_| step.is_done);
        Some(step.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_through_a_large_log_still_ends_within_a_week() {
        assert_eq!(step_pause(0, 1 << 40), None);
        assert_eq!(step_pause(4, 1 << 40), Some(Duration::from_millis(125)));
        let pause = step_pause(4, 10 << 40).expect("it is on");
        let round = pause * u32::try_from((10_u64 << 40) / STEP_BYTES).expect("so many steps");
        assert!(round <= ROUND_MAX && round > ROUND_MAX * 9 / 10, "{round:?}");
    }
}
