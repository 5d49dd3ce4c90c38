//! Applies the records to the groups in memory, and tracks what is missing.
//!
//! Invariants: an entry that is known to be damaged keeps its place and its identity, and is never returned. After a batch was lost
//! together with its table, the end of every group's log counts as unknown, until an entry's previous term, a checkpoint or a
//! truncation vouches for it. If a checkpoint *states* that something is unknown, it stays so until a later one states otherwise:
//! entries that were written after the loss had been found prove nothing. While it is uncertain which groups exist, a group that a
//! record names for the first time may have lost everything before.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use crate::format::{
    BatchHeader, CheckpointState, KeyCheck, Kind, NO_TERM, NUMBER_LIMIT, Row, RowState, Tag, flags,
};
use crate::log::finding::LostRecord;
use crate::log::group::{Form, GroupLog, Place, Restored, Slot, Vote};
use crate::types::{GroupId, LogPoint};

/// Gaps up to this size are stored entry by entry.
const HOLE_ENTRIES: u64 = 65_536;

#[derive(Default)]
pub(super) struct Replay {
    pub(super) groups: BTreeMap<GroupId, GroupLog>,
    evidence: BTreeMap<GroupId, Evidence>,
    /// The segment of the last batch.
    segment: Option<u32>,
    /// Number of batches lost since the last one that was applied. Their numbers may be unknown.
    lost_in_a_row: u64,
    /// Number of batches lost with their tables since all groups were last named. They may have contained other groups.
    doubt: u64,
    /// Whether the log itself states this number.
    doubt_is_stated: bool,
    /// Whether two or more of them may have been adjacent. They could have contained both copies of a vote that is not known
    /// otherwise.
    doubts_votes: bool,
}

#[derive(Default)]
struct Evidence {
    /// Number of intact copies of the newest vote in the last segment. With enough of them, older copies may be removed.
    intact_votes: u32,
    /// The newest vote of which any trace was found.
    newest_vote_named: u64,
    /// Whether nothing has confirmed the end of the log since a batch was lost.
    tail_is_suspect: bool,
    /// What was known to be committed when that began. Nothing up to there can have been replaced in the lost batch. Committed
    /// points reported later may refer to the replacements.
    committed_at_loss: Option<LogPoint>,
}

/// The result of a replay, besides the groups.
pub(super) struct Outcome {
    pub(super) quarantined: Vec<(GroupId, Vec<LostRecord>)>,
    /// Groups whose newest vote is in the last segment less than twice, and the number of copies.
    pub(super) thin_votes: Vec<(GroupId, u32)>,
    pub(super) doubt: u64,
    /// Groups whose end is unknown although the log does not state this yet; and whether the log does not state the doubt yet.
    pub(super) unstated: (Vec<GroupId>, bool),
}

impl Replay {
    /// Applies the records of a batch. `tampered`: the offsets of the entries that fail authentication, in order.
    pub(super) fn apply(
        &mut self,
        header: &BatchHeader,
        rows: &[(Row, RowState)],
        bytes: &[u8],
        tampered: &[u32],
    ) {
        let form = if KeyCheck::of(bytes).is_some() { Form::Encrypted } else { Form::Plain };
        let slot = |row: &Row, intact: bool| {
            let form = if tampered.binary_search(&row.offset).is_ok() { Form::Tampered } else { form };
            Slot::of_row(
                header.segment,
                header.block,
                row,
                form,
                if intact { Place::Disk } else { Place::Faulty },
            )
        };
        self.lost_in_a_row = 0;
        if self.segment != Some(header.segment) {
            self.segment = Some(header.segment);
            self.evidence.values_mut().for_each(|evidence| evidence.intact_votes = 0);
        }
        if header.flags & flags::FIRST != 0 {
            // The first batch of a segment names all groups that existed. If the doubt continues, it states that, too.
            self.state_doubt(0);
        }
        for (row, state) in rows {
            let intact = *state == RowState::Intact;
            let payload = bytes.get(row.offset as usize..row.offset as usize + row.length as usize);
            let payload = payload.filter(|_| intact);
            match row.kind {
                Kind::Entry => self.entry(row, slot(row, intact)),
                Kind::Repair => self.repair(row, slot(row, intact)),
                Kind::Vote => self.vote(row.group, row.index, payload),
                Kind::Truncate => {
                    let kept = (row.tag == Tag::KEEPS_POINT).then(|| row.point());
                    let log = self.follow(row.group, kept);
                    log.truncation = Some(kept);
                }
                Kind::Purge => {
                    self.group(row.group).purge(row.point());
                }
                Kind::Committed => self.group(row.group).committed = Some(row.point()),
                Kind::Checkpoint => match payload.and_then(CheckpointState::decode) {
                    Some(state) => self.checkpoint(row.group, &state),
                    None => self.damaged_checkpoint(header, row),
                },
                Kind::Doubt => self.state_doubt(row.index),
                Kind::Cut => {}
            }
        }
    }

    fn evidence(&mut self, group: GroupId) -> &mut Evidence {
        self.evidence.entry(group).or_default()
    }

    /// The log states the number of lost batches that make it uncertain which groups exist.
    fn state_doubt(&mut self, batches: u64) {
        (self.doubt, self.doubt_is_stated, self.doubts_votes) = (batches, true, batches >= 2);
    }

    /// A group that a record names. If it is new, the records before may have been lost.
    fn group(&mut self, group: GroupId) -> &mut GroupLog {
        self.known(group).1
    }

    fn known(&mut self, group: GroupId) -> (&mut Evidence, &mut GroupLog) {
        let evidence = self.evidence.entry(group).or_default();
        let log = self.groups.entry(group).or_insert_with(|| {
            evidence.tail_is_suspect = self.doubt > 0;
            let mut log = GroupLog::default();
            log.vote_lost = self.doubt > 0 && self.doubts_votes;
            log
        });
        (evidence, log)
    }

    /// A record confirms that the group's log ends at this point.
    fn follow(&mut self, group: GroupId, before: Option<LogPoint>) -> &mut GroupLog {
        let (evidence, log) = self.known(group);
        let was_suspect = std::mem::replace(&mut evidence.tail_is_suspect, false);
        let committed = if was_suspect { evidence.committed_at_loss } else { log.committed };
        let uncommitted = committed.map_or(0, |committed| committed.index.saturating_add(1));
        follow(log, before, uncommitted);
        log
    }

    fn entry(&mut self, row: &Row, slot: Slot) {
        let before = row.index.checked_sub(1).filter(|_| row.previous_term != NO_TERM);
        let before = before.map(|index| LogPoint { term: row.previous_term, index });
        let log = self.follow(row.group, before);
        log.push(row.index, row.term, row.leader, slot);
    }

    /// Applies a repair. Its entry belonged to the log when the repair was written, and still does, whatever rot has taken since.
    fn repair(&mut self, row: &Row, slot: Slot) {
        let last = self.groups.get(&row.group).and_then(GroupLog::last);
        if last.is_none_or(|last| last.index < row.index) {
            let was_suspect = self.known(row.group).0.tail_is_suspect;
            self.follow(row.group, Some(row.point()));
            // The repair proves that its entry existed, not that it was the last one.
            self.evidence(row.group).tail_is_suspect = was_suspect;
        }
        let log = self.group(row.group);
        let is_needed = log.lost_entry(row.index).is_some();
        if slot.place == Place::Disk || is_needed {
            log.put_restored(row.index, Restored { term: row.term, leader: row.leader, slot });
        }
    }

    fn vote(&mut self, group: GroupId, sequence: u64, payload: Option<&[u8]>) {
        let (evidence, log) = self.known(group);
        evidence.newest_vote_named = evidence.newest_vote_named.max(sequence);
        let Some(payload) = payload else { return };
        if sequence > log.vote.sequence {
            log.vote = Vote { sequence, bytes: Some(Bytes::copy_from_slice(payload)) };
            log.vote_lost = false;
            evidence.intact_votes = 0;
        }
        if sequence == log.vote.sequence {
            evidence.intact_votes += 1;
        }
    }

    /// Applies only the intact votes of a batch that is not accepted.
    pub(super) fn save_votes<'a>(&mut self, rows: impl Iterator<Item = &'a (Row, RowState)>, bytes: &[u8]) {
        for (row, state) in rows {
            let payload = bytes.get(row.offset as usize..row.offset as usize + row.length as usize);
            if row.kind == Kind::Vote && *state == RowState::Intact && payload.is_some() {
                self.vote(row.group, row.index, payload);
            }
        }
    }

    fn checkpoint(&mut self, group: GroupId, state: &CheckpointState) {
        if let Entry::Vacant(vacant) = self.groups.entry(group) {
            vacant.insert(GroupLog::from_checkpoint(state));
            let evidence = self.evidence(group);
            evidence.tail_is_suspect = false;
            if state.vote.is_some() {
                evidence.intact_votes = 1;
                evidence.newest_vote_named = state.vote_sequence;
            }
            return;
        }
        let log = self.follow(group, state.last);
        if let Some(purged) =
            state.purged.filter(|purged| log.purged.is_none_or(|held| held.index < purged.index))
        {
            log.purge(purged);
        }
        log.committed = state.committed.or(log.committed);
        log.truncation = state.truncation.or(log.truncation);
        log.tail_unknown = state.tail_unknown;
        log.vote_lost = state.vote_lost;
        if let Some(vote) = &state.vote {
            self.vote(group, state.vote_sequence, Some(vote));
        }
    }

    /// Everything that a damaged checkpoint stated is lost, except what the log has from earlier records.
    fn damaged_checkpoint(&mut self, header: &BatchHeader, row: &Row) {
        let begins_segment = header.flags & flags::FIRST != 0;
        if !self.groups.contains_key(&row.group) {
            self.evidence(row.group).tail_is_suspect = true;
            // The next batch has another copy of the vote.
            let names_vote = row.length as usize > CheckpointState::FIXED_BYTES;
            self.groups.entry(row.group).or_default().vote_lost = names_vote || !begins_segment;
        }
        if !begins_segment {
            // It may have stated something new: at least that the end is unknown.
            self.group(row.group).tail_unknown = true;
        }
    }

    /// Records that the next `count` batches were lost together with their tables.
    pub(super) fn lost_batches(&mut self, count: u64) {
        self.lost_in_a_row = self.lost_in_a_row.saturating_add(count);
        // The copies of a vote are in two adjacent batches, so a single lost batch cannot have contained both.
        let pair = self.lost_in_a_row >= 2;
        (self.doubt, self.doubt_is_stated) = (self.doubt.saturating_add(count).min(NUMBER_LIMIT - 1), false);
        self.doubts_votes |= pair;
        for (group, log) in &mut self.groups {
            let evidence = self.evidence.entry(*group).or_default();
            if !std::mem::replace(&mut evidence.tail_is_suspect, true) {
                evidence.committed_at_loss = log.committed;
            }
            log.vote_lost |= pair;
        }
    }

    /// Ends the replay: determines what each group has lost, and what the log has to state about itself.
    pub(super) fn finish(&mut self) -> Outcome {
        let mut outcome = Outcome {
            quarantined: Vec::new(),
            thin_votes: Vec::new(),
            doubt: self.doubt,
            unstated: (Vec::new(), !self.doubt_is_stated && self.doubt > 0),
        };
        for (group, log) in &mut self.groups {
            if let Some(evidence) = self.evidence.get(group) {
                log.vote_lost |= evidence.newest_vote_named > log.vote.sequence;
                log.newest_vote_named = evidence.newest_vote_named;
                if evidence.intact_votes < 2 && log.vote.bytes.is_some() && !log.vote_lost {
                    outcome.thin_votes.push((*group, evidence.intact_votes));
                }
                if evidence.tail_is_suspect {
                    log.tail_unknown = true;
                    outcome.unstated.0.push(*group);
                }
            }
            log.all_is_durable();
            let lost = log.lost();
            if !lost.is_empty() {
                outcome.quarantined.push((*group, lost));
            }
        }
        outcome
    }
}

/// Makes the log end at a point (`None`: it must be empty). Entries after the point were truncated, perhaps in a lost batch;
/// missing entries before it are lost; and if the terms differ, the entries from `uncommitted` on were replaced. A point with
/// `NO_TERM` only proves that there was an entry.
fn follow(log: &mut GroupLog, before: Option<LogPoint>, uncommitted: u64) {
    let Some(expected) = before else {
        if log.last().is_some() {
            log.truncate(None);
        }
        return;
    };
    match log.last() {
        None => log.begin_after(expected),
        Some(last) if last.index >= expected.index => {
            if last.index > expected.index {
                let kept = log.point(expected.index);
                log.truncate(Some(kept.unwrap_or(LogPoint { term: NO_TERM, ..expected })));
            }
            replace_last(log, expected, uncommitted);
        }
        Some(last) => {
            log.suspect_from(uncommitted);
            if expected.index - last.index > HOLE_ENTRIES {
                return log.begin_after(expected);
            }
            for index in last.index + 1..expected.index {
                log.push(index, NO_TERM, 0, Slot::MISSING);
            }
            log.push(expected.index, expected.term, 0, Slot::MISSING);
        }
    }
}

/// The log ends at the right index, but perhaps with the wrong entry.
fn replace_last(log: &mut GroupLog, expected: LogPoint, uncommitted: u64) {
    let Some(last) = log.last() else { return };
    if expected.term == NO_TERM {
        return;
    }
    // If the recorded term is unknown or doubtful, the difference reveals nothing new about the earlier entries.
    if last != expected && last.term != NO_TERM && !log.is_doubtful(last.index) {
        log.suspect_from(uncommitted);
    }
    if last == expected || last.term == NO_TERM || log.slot(expected.index).is_some() {
        log.vouch(expected);
    } else {
        log.begin_after(expected);
    }
}
