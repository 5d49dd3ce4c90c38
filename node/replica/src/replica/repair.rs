//! Repairs a group that has lost records to rot, with the help of the peers, and without a leader where possible.
//!
//! ```text
//! rot found --> (leader: transfer) --> quarantined: Raft stopped --> ask all voters --> judge --> restore | drop | wait
//!                                                                        ^                              |
//!                                                                        +------------------------------+
//!                                          running again <-- nothing is lost any more
//! ```
//!
//! Invariants: while records are lost, the group's Raft does not run here, so this node neither votes nor acknowledges for it; only
//! [`judge()`] decides to drop an entry; every step is durable before the next one, so a crash only repeats work; what
//! this node's own units hold is purged, not judged. [`units`] repairs the units themselves, while the group runs.

pub mod judge;
mod supervise;
mod survey;
pub(super) mod units;

use std::time::Duration;
use tercet_datadir::log::durable;

use tercet_storage::{LogError, LogPoint, LogRecord, LostRecord, SegmentLog};

pub(super) use supervise::supervise;
pub use survey::answer;

use self::judge::{Lost, Verdict, Why, is_another_leaders, judge};
use self::survey::{Leader, Survey, Wanted, vote_term};
use super::Replica;
use super::groups::{Quarantine, Standing};
use crate::keys::lost_tables;
use tercet_datadir::codec::vote_after_loss;

/// Pause before the voters are asked again.
const PAUSE: Duration = Duration::from_millis(300);
/// Stands for the unknown term of an entry that is kept.
const TERM_NOT_KNOWN: u64 = u64::MAX;
/// Maximum number of lost entries in one request.
const WANTED_AT_ONCE: usize = 64;

/// Why a round of a repair could not continue.
enum Halt {
    /// The voters cannot help yet.
    Waits(String),
    /// This node's own log failed.
    Log(LogError),
}

impl From<LogError> for Halt {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}

/// One group's repair.
struct Repair<'a> {
    replica: &'a Replica,
    log: &'a SegmentLog,
    group: u32,
    restored: u64,
}

/// Repairs `group` until nothing in it is lost, or until it is no longer to be repaired here: a takeover may hold and start it meanwhile.
///
/// # Errors
/// The log has failed: the node must stop.
async fn repair(replica: &Replica, group: u32) -> Result<u64, LogError> {
    let mut repair = Repair { replica, log: replica.log(), group, restored: 0 };
    loop {
        if !repair.tell("") {
            return Ok(repair.restored);
        }
        match repair.round().await {
            Ok(()) if !repair.log.is_damaged(group) => return Ok(repair.restored),
            Ok(()) => {}
            Err(Halt::Waits(why)) => {
                // Whether it goes on is seen above.
                let _ = repair.tell(&why);
                tokio::time::sleep(PAUSE).await;
            }
            // Another change came in between; check again.
            Err(Halt::Log(error)) if is_passing(&error) => tokio::time::sleep(PAUSE).await,
            Err(Halt::Log(error)) => return Err(error),
        }
    }
}

/// Whether the log can continue after this error.
fn is_passing(error: &LogError) -> bool {
    matches!(error, LogError::DiskFull | LogError::NotLost { .. } | LogError::NotTheLostEntry { .. })
}

/// Describes the lost records.
#[must_use]
pub fn describe(lost: &[LostRecord]) -> String {
    let mut words: Vec<String> = lost
        .iter()
        .take(4)
        .map(|lost| match lost {
            LostRecord::Entry { index, term: Some(term), .. } => format!("entry {index} of term {term}"),
            LostRecord::Entry { index, .. } => format!("entry {index}"),
            LostRecord::Entries { first, last } => format!("entries {first} to {last}"),
            LostRecord::Tail { after } => {
                format!("whatever followed entry {}", after.map_or(0, |after| after.index))
            }
            LostRecord::Vote => "the vote".to_owned(),
        })
        .collect();
    if lost.len() > 4 {
        words.push(format!("{} more", lost.len() - 4));
    }
    words.join(", ")
}

/// Describes what keeps a group out of service: lost records, a lost table, or else a damaged unit.
fn what_is_lost(replica: &Replica, group: u32) -> String {
    let records = Some(describe(&replica.log().lost(group))).filter(|words| !words.is_empty());
    let lost: Vec<String> = records.into_iter().chain(lost_tables(&replica.params.index, group)).collect();
    if lost.is_empty() { units::damaged(replica.log(), group).unwrap_or_default() } else { lost.join(", ") }
}

/// How far a group's units hold records that its log has not purged yet.
fn archived(log: &SegmentLog, group: u32) -> Option<LogPoint> {
    log.archive()?.purgeable(group, log.state(group).purged)
}

/// Purges a damaged log as far as this node's units hold its records, which are then not lost any more.
///
/// # Errors
/// The log has failed, or has no room.
pub async fn purge_archived(log: &SegmentLog, group: u32) -> Result<(), LogError> {
    let Some(upto) = archived(log, group).filter(|_| log.is_damaged(group)) else { return Ok(()) };
    durable(|done| log.purge(group, upto, done)).await
}

/// What a group has lost, and will still lack after [`purge_archived`].
#[must_use]
pub fn lost_for_good(log: &SegmentLog, group: u32) -> Vec<LostRecord> {
    let (lost, end) = (log.lost(group), archived(log, group));
    lost.into_iter().filter_map(|lost| end.map_or(Some(lost), |end| beyond(lost, end))).collect()
}

/// The part of a loss that lies after `end`.
fn beyond(lost: LostRecord, end: LogPoint) -> Option<LostRecord> {
    match lost {
        LostRecord::Entry { index, .. } => (index > end.index).then_some(lost),
        LostRecord::Entries { first, last } => {
            (last > end.index).then_some(LostRecord::Entries { first: first.max(end.index + 1), last })
        }
        LostRecord::Tail { after } => {
            Some(LostRecord::Tail { after: after.filter(|after| after.index > end.index).or(Some(end)) })
        }
        LostRecord::Vote => Some(lost),
    }
}

impl Repair<'_> {
    /// Shows the progress. False: the group is no longer quarantined.
    fn tell(&self, waits_for: &str) -> bool {
        let lost = what_is_lost(self.replica, self.group);
        let quarantine = Quarantine { lost, restored: self.restored, waits_for: waits_for.to_owned() };
        self.replica.groups.replace_quarantined(self.group, Standing::Quarantined(quarantine))
    }

    /// Settles the first lost records. If the end of the log is lost, nearby entries may have been replaced. So the order is:
    /// remove the entries that differ from the leader's log, restore lost entries, copy the end of the log, and settle the vote
    /// last.
    async fn round(&mut self) -> Result<(), Halt> {
        purge_archived(self.log, self.group).await?;
        let is_tail_lost =
            |lost: &[LostRecord]| lost.iter().any(|lost| matches!(lost, LostRecord::Tail { .. }));
        let mut leader = None;
        if is_tail_lost(&self.log.lost(self.group)) {
            let survey = Survey::of(self.replica, self.group, &[], None).await;
            let Some(found) = survey.leader(self.leading_term_min(&survey)) else {
                let why = survey.why_no_leader(self.is_vote_lost());
                return Err(Halt::Waits(format!("{why} ({survey})")));
            };
            self.cut_back_to(found).await?;
            leader = Some(found);
        }
        let lost = self.log.lost(self.group);
        let entries = self.wanted(&lost);
        if !entries.is_empty() {
            return self.settle_entries(&entries).await;
        }
        if let Some(leader) = leader {
            return self.settle_tail(leader).await;
        }
        if lost.contains(&LostRecord::Vote) {
            return self.settle_vote().await;
        }
        Ok(())
    }

    fn own_vote_term(&self) -> u64 {
        vote_term(self.log, self.group)
    }

    fn is_vote_lost(&self) -> bool {
        self.log.lost(self.group).contains(&LostRecord::Vote)
    }

    /// A leader of an earlier term does not say how the log went on: it may have been deposed without knowing it. While this node's vote is
    /// lost, only all the others together know the least term, as for the vote itself.
    fn leading_term_min(&self, survey: &Survey) -> u64 {
        let own = self.own_vote_term();
        if !self.is_vote_lost() {
            return own;
        }
        let last = self.log.state(self.group).last.map_or(0, |last| last.term);
        if survey.all_answered() { survey.highest_vote_term().max(own).max(last) } else { u64::MAX }
    }

    fn committed(&self) -> u64 {
        let state = self.log.state(self.group);
        state.committed.into_iter().chain(state.purged).map(|point| point.index).max().unwrap_or(0)
    }

    /// The first lost entries, with their terms where they survive.
    fn wanted(&self, lost: &[LostRecord]) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        for lost in lost {
            match *lost {
                LostRecord::Entry { index, term, .. } => wanted.push(Wanted { index, term }),
                LostRecord::Entries { first, last } => {
                    let range = (first..=last).take(WANTED_AT_ONCE);
                    wanted.extend(range.map(|index| Wanted { index, term: None }));
                }
                LostRecord::Tail { .. } | LostRecord::Vote => {}
            }
        }
        wanted.sort_unstable_by_key(|wanted| wanted.index);
        wanted.truncate(WANTED_AT_ONCE);
        wanted
    }

    /// The first entry after `index` whose index and term are certain. A log that holds this entry is equal to ours at `index`.
    fn voucher(&self, index: u64) -> Option<LogPoint> {
        let last = self.log.state(self.group).last?;
        (index + 1..=last.index).find_map(|index| self.log.point(self.group, index))
    }

    async fn settle_entries(&mut self, wanted: &[Wanted]) -> Result<(), Halt> {
        let last_wanted = wanted.last().map_or(0, |wanted| wanted.index);
        let survey = Survey::of(self.replica, self.group, wanted, self.voucher(last_wanted)).await;
        let (own_vote_term, committed) = (self.leading_term_min(&survey), self.committed());
        let own = self.replica.params.node_id;
        let mut progress = false;
        for (at, Wanted { index, term }) in wanted.iter().enumerate() {
            let lost = Lost { index: *index, term: *term, own_vote_term, committed, own };
            let answers = survey.answers_about(at);
            match judge(&lost, survey.voters(), &answers) {
                Verdict::Restore(record) => match self.restore(record).await {
                    Ok(()) => progress = true,
                    Err(LogError::NotTheLostEntry { .. }) if is_another_leaders(&lost, &answers) => {
                        return self.drop_from(*index).await;
                    }
                    Err(error) => return Err(error.into()),
                },
                Verdict::Drop => return self.drop_from(*index).await,
                Verdict::Wait(why) if !progress => {
                    let why = match why {
                        Why::NeedsLeader => survey.why_no_leader(self.is_vote_lost()),
                        why => why,
                    };
                    return Err(Halt::Waits(format!("entry {index}: {why} ({survey})")));
                }
                Verdict::Wait(_) => break,
            }
        }
        Ok(())
    }

    async fn restore(&mut self, record: LogRecord) -> Result<(), LogError> {
        let (group, index) = (self.group, record.index);
        durable(|done| self.log.restore(group, record, done)).await?;
        tracing::info!(group, index, "entry restored from a peer");
        self.restored += 1;
        Ok(())
    }

    /// Truncates the log before an entry that was never committed.
    async fn drop_from(&mut self, index: u64) -> Result<(), Halt> {
        // The preceding entry may be lost itself, so its term may be unknown. The log accepts the placeholder for it.
        let before = index.saturating_sub(1);
        let point = self.log.point(self.group, before);
        let kept = (index > self.first_index().max(1))
            .then(|| point.unwrap_or(LogPoint { term: TERM_NOT_KNOWN, index: before }))
            .or(point);
        durable(|done| self.log.truncate_after(self.group, kept, done)).await?;
        tracing::warn!(group = self.group, index, "entries from here on were never committed: dropped");
        Ok(())
    }

    /// Copies the missing end of the log from a leader, then declares the end as known. [`judge`] explains why a leader's log is
    /// enough.
    async fn settle_tail(&mut self, leader: Leader) -> Result<(), Halt> {
        loop {
            let next =
                self.log.state(self.group).last.map_or(0, |last| last.index + 1).max(self.first_index());
            if next > leader.last {
                break;
            }
            let wanted: Vec<Wanted> =
                (next..=leader.last).take(WANTED_AT_ONCE).map(|index| Wanted { index, term: None }).collect();
            let records = Survey::of_leader(self.replica, self.group, leader, &wanted).await;
            let Some(records) = records.filter(|records| !records.is_empty()) else {
                return Err(Halt::Waits(format!("entry {next} from node {}", leader.node)));
            };
            self.restored += records.len() as u64;
            durable(|done| self.log.append(self.group, records, done)).await?;
        }
        durable(|done| self.log.tail_settled(self.group, done)).await?;
        Ok(())
    }

    /// The first index that this log can contain.
    fn first_index(&self) -> u64 {
        self.log.state(self.group).purged.map_or(0, |purged| purged.index + 1)
    }

    /// Truncates the log after the last entry that is certain here and that the leader holds too. Never truncates committed
    /// entries.
    async fn cut_back_to(&mut self, leader: Leader) -> Result<(), Halt> {
        let Some(last) = self.log.state(self.group).last else { return Ok(()) };
        let floor = self.committed().max(self.first_index().saturating_sub(1));
        let mut index = last.index;
        while index > floor {
            let Some(own) = self.log.point(self.group, index) else {
                index -= 1;
                continue;
            };
            let wanted = [Wanted { index, term: Some(own.term) }];
            match Survey::of_leader(self.replica, self.group, leader, &wanted).await {
                Some(records) if !records.is_empty() => break,
                Some(_) => index -= 1,
                None => {
                    return Err(Halt::Waits(format!("node {}'s answer about entry {index}", leader.node)));
                }
            }
        }
        if index < last.index {
            self.drop_from(index + 1).await?;
        }
        Ok(())
    }

    /// Replaces the lost vote by one that cannot be a second vote in the same term: for a term that no other voter has reached, or
    /// for that term's established leader.
    async fn settle_vote(&mut self) -> Result<(), Halt> {
        let survey = Survey::of(self.replica, self.group, &[], None).await;
        if !survey.all_answered() {
            return Err(Halt::Waits(format!("{} ({survey})", Why::NeedsOthers)));
        }
        let highest = self.leading_term_min(&survey);
        let leader = survey.leader(highest).map(|leader| leader.node);
        let vote = vote_after_loss(highest, leader, self.replica.params.node_id);
        durable(|done| self.log.save_vote(self.group, vote, done)).await?;
        tracing::warn!(group = self.group, highest, "the lost vote is replaced");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_units_hold_is_not_lost() {
        let point = |index| LogPoint { term: 2, index };
        let entry = |index| LostRecord::Entry { index, term: None, payload_crc: None };
        let entries = |first, last| LostRecord::Entries { first, last };
        let tail = |after: Option<u64>| LostRecord::Tail { after: after.map(point) };
        for (lost, left) in [
            (entry(50), None),
            (entry(51), Some(entry(51))),
            (entries(0, 50), None),
            (entries(0, 60), Some(entries(51, 60))),
            (entries(55, 60), Some(entries(55, 60))),
            (tail(None), Some(tail(Some(50)))),
            (tail(Some(40)), Some(tail(Some(50)))),
            (tail(Some(70)), Some(tail(Some(70)))),
            (LostRecord::Vote, Some(LostRecord::Vote)),
        ] {
            assert_eq!(beyond(lost, point(50)), left, "{lost:?}");
        }
    }
}
