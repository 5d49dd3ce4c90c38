//! Finds the entries that only the disks of a lost city hold, and says how certain each one is. One group at a time: its log is applied
//! to a ledger once more.
//!
//! Of several logs, the one with the last entry (by term, then index) holds everything that was committed in any of them: a leader
//! has all committed entries, and logs with the same entry are the same before it. So this log is applied. What only other logs
//! hold was never committed.
//!
//! Where no disk has a record, the replay continues from a checkpoint behind it. Without one, the log has a *gap*.
//!
//! `entries` lists what was found, `evidence` decides what can have been acknowledged, and `coverage` whether the disks hold all of that.
//! `commands` says what becomes of lost commands other than appends.
//!
//! Invariants: no disk is changed; every entry behind the position is given once; sequence numbers and hashes are stated only if
//! nothing before them is missing; the entries of a request with net limits are given together, even one that another request had, too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_storage::index::Index;
use tercet_storage::{LogPoint, LogRecord, LostRecord};

use crate::codec::{TAG_MEMBERSHIP, TAG_PROPOSAL, decode_membership};
use crate::epoch::{Record, Start};
use crate::keys::{SledKeys, checkpoint_offline};
use crate::ledger::{
    AppendView, CheckpointTurn, Command, CommandView, Journal, Ledger, Outcome, ProposalView,
};
use crate::placement::{Class, Placed, Voter, Watermarks};
use crate::rows;

#[allow(missing_docs)]
pub mod commands;
mod coverage;
mod entries;
mod evidence;
mod note;
mod old_log;

use self::commands::{Remedy, remedy};
pub use self::coverage::Held;
pub use self::entries::Found;
use self::entries::Request;
pub use self::evidence::Evidence;
use self::evidence::Holders;
pub use self::note::Note;
pub use self::old_log::OldLog;
pub use self::old_log::describe;

/// From this level on, no node answers with an entry that has not reached the class of its request.
const ANSWERS_WAIT_FROM_LEVEL: u16 = 6;

/// A disk failed, or holds what this version cannot read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SalvageError(String);

impl SalvageError {
    fn new(why: impl std::fmt::Display) -> Self {
        Self(why.to_string())
    }
}

/// Opens a group's state after a record in this range, with the index that holds it. None: there is no such checkpoint.
pub type Checkpoints<'a> = dyn Fn(u32, RangeInclusive<u64>) -> Option<(Ledger, Arc<Index>)> + 'a;

fn fault(what: &dyn std::fmt::Display, error: &dyn std::fmt::Display) -> SalvageError {
    SalvageError::new(format!("{what}: {error}"))
}

/// The log of one group, put together from all disks.
struct Log<'a> {
    group: u32,
    /// The disks, with the index up to which each holds this log. The one with the last entry comes first.
    disks: Vec<(&'a OldLog, u64)>,
    last: LogPoint,
}

impl<'a> Log<'a> {
    fn of(group: u32, disks: &'a [OldLog]) -> Option<Self> {
        let ends = disks.iter().filter_map(|disk| Some((disk.last(group)?, disk)));
        let (last, longest) = ends.max_by_key(|(last, _)| *last)?;
        let mut disks: Vec<(&OldLog, u64)> =
            disks.iter().map(|disk| (disk, disk.same_as(longest, group).unwrap_or(0))).collect();
        disks.sort_by_key(|(disk, _)| !std::ptr::eq(*disk, longest));
        Some(Self { group, disks, last })
    }

    /// Reads an entry from the first disk that has it undamaged.
    fn read(&self, index: u64) -> Result<Option<LogRecord>, SalvageError> {
        let mut away = None;
        for (disk, _) in self.disks.iter().filter(|(_, same)| *same >= index) {
            match disk.log.read(self.group, index) {
                Ok(Some(record)) if record.tag != OldLog::TAG_LOST => return Ok(Some(record)),
                Ok(_) => {}
                // Another disk may still have the unit.
                Err(error) if error.is_store_away() => away = Some(fault(&disk.name, &error)),
                Err(error) => return Err(fault(&disk.name, &error)),
            }
        }
        away.map_or(Ok(None), Err)
    }

    /// Up to which index this log is surely that of the new history.
    fn position(&self, start: &Start) -> u64 {
        let point = |disk: &OldLog| disk.point(self.group, start.last.index);
        if self.disks.iter().any(|(disk, same)| *same >= start.last.index && point(disk) == Some(start.last))
        {
            start.last.index
        } else {
            start.committed.min(start.last.index)
        }
    }

    /// The index through which each voter can have held this log. `bound`: the directories that the voters used last.
    fn held(&self, record: &Record, start: &Start, bound: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
        let is_cut = record.losses.iter().any(|loss| loss.group == self.group);
        let survivors = record.survivors.iter().filter(|_| !is_cut);
        let is_whole = |disk: &OldLog| {
            bound.get(&disk.node_id) == Some(&disk.incarnation) && !disk.may_lack_entries(self.group)
        };
        let mut seen: Vec<_> = self.disks.iter().filter(|(disk, _)| is_whole(disk)).collect();
        // Of two copies of one directory, the longer one counts.
        seen.sort_by_key(|(_, same)| *same);
        seen.into_iter()
            .map(|(disk, same)| (disk.node_id, *same))
            .chain(survivors.map(|survivor| (survivor.node, start.last.index)))
            .collect()
    }
}

/// Applies the logs of all groups, and decides what can have been acknowledged. `places`: the nodes of the new cluster. `scratch`: an
/// empty index. With tables that may be written, memory does not grow with the history.
///
/// # Errors
/// A disk fails, or holds what this version cannot read.
pub fn histories<'a>(
    record: &'a Record,
    disks: &'a [OldLog],
    places: &[Voter],
    scratch: &Arc<Index>,
) -> Result<Vec<History<'a>>, SalvageError> {
    histories_from_checkpoints(record, disks, places, scratch, &|_, _| None)
}

/// Like [`histories`], and passes holes with the help of checkpoints.
///
/// # Errors
/// As [`histories`].
pub fn histories_from_checkpoints<'a>(
    record: &'a Record,
    disks: &'a [OldLog],
    places: &[Voter],
    scratch: &Arc<Index>,
    checkpoints: &Checkpoints<'_>,
) -> Result<Vec<History<'a>>, SalvageError> {
    let mut histories = Vec::new();
    for (group, start) in (0..).zip(&record.groups) {
        histories.extend(History::apply(group, start, disks, scratch, checkpoints)?);
    }
    // A restored cluster may have other nodes than the one whose disks these are.
    let places = histories.first().and_then(History::places).unwrap_or_else(|| places.to_vec());
    let bound = histories.first().map(|first| first.bound(&places)).unwrap_or_default();
    let answered_early = histories.first().is_none_or(History::may_have_answered_early);
    for history in &mut histories {
        history.answered_early = answered_early;
        history.judge(record, &places, &bound);
    }
    Ok(histories)
}

/// One group of the old history; see the module's description.
pub struct History<'a> {
    log: Log<'a>,
    start: &'a Start,
    ledger: Ledger,
    /// Where the ledger keeps its keys.
    index: Arc<Index>,
    /// The voters that the log names, by the index from which they are in force. Empty: lost records may have changed them.
    memberships: BTreeMap<u64, Vec<BTreeSet<u64>>>,
    /// The directory that each voter used last.
    bound: BTreeMap<u64, u64>,
    /// The new history goes on behind this index.
    position: u64,
    /// The first entry that no disk holds and no checkpoint covers.
    gap: Option<u64>,
    placed: Placed,
    /// How far entries can have been acknowledged.
    possible: Watermarks,
    /// The same, if every survivor took over from its newest directory.
    likely: Watermarks,
    /// Whether look-ups and refusals can have shown entries of class `geo` that only the city had.
    answered_early: bool,
    holders: Holders,
    /// The journals with the seqs of their entries behind the position.
    journals: Vec<(Arc<str>, RangeInclusive<u64>)>,
    /// Entries that are not in the old ledger: refused ones, and those of leaders that were replaced.
    outside: Vec<Found>,
    /// What is listed for people, and never done for them.
    pub notes: Vec<Note>,
}

impl<'a> History<'a> {
    /// Applies a group's log. None: no disk holds anything of the group.
    fn apply(
        group: u32,
        start: &'a Start,
        disks: &'a [OldLog],
        scratch: &Arc<Index>,
        checkpoints: &Checkpoints<'_>,
    ) -> Result<Option<Self>, SalvageError> {
        let Some(log) = Log::of(group, disks) else { return Ok(None) };
        let mut history = Self {
            position: log.position(start),
            ledger: Ledger::new(group, Arc::new(SledKeys(scratch.clone()))),
            index: scratch.clone(),
            memberships: BTreeMap::new(),
            bound: BTreeMap::new(),
            log,
            start,
            gap: None,
            placed: Placed::default(),
            possible: Watermarks::default(),
            likely: Watermarks::default(),
            answered_early: true,
            holders: Holders::default(),
            journals: Vec::new(),
            outside: Vec::new(),
            notes: Vec::new(),
        };
        // Units and segments together are the whole log, from the first membership on.
        for index in 0..=history.log.last.index {
            history
                .step(index, checkpoints)
                .map_err(|error| SalvageError(format!("group {group}, entry {index}: {error}")))?;
            if history.ledger.is_checkpoint_due(CheckpointTurn::default()) {
                let written = checkpoint_offline(&mut history.ledger, &history.index);
                written.map_err(|error| fault(&"the scratch directory", &error))?;
            }
        }
        history.note_lost_ends();
        history.add_journals()?;
        history.add_replaced()?;
        Ok(Some(history))
    }

    fn add_journals(&mut self) -> Result<(), SalvageError> {
        for journal in self.ledger.journals(None) {
            let (name, last) = (journal.name(), journal.head().seq);
            let head = self.ledger.head_at(name, self.position).map_err(|error| fault(name, &error))?;
            let before = head.map_or(0, |head| head.seq);
            if !name.starts_with(RESERVED_JOURNAL_PREFIX) {
                self.journals.push((name.clone(), before + 1..=last));
            } else if before < last {
                self.notes.push(Note::System { journal: name.clone(), entries: last - before });
            }
        }
        Ok(())
    }

    fn has_applied(&self, index: u64) -> bool {
        self.ledger.applied().is_some_and(|(_, applied)| applied >= index)
    }

    /// Passes a record that no disk has.
    fn pass_hole(&mut self, index: u64, checkpoints: &Checkpoints<'_>) -> Result<(), SalvageError> {
        self.note_lost(index);
        if self.gap.is_none()
            && !self.has_applied(index)
            && let Some(resumed) = checkpoints(self.log.group, index..=self.log.last.index)
        {
            (self.ledger, self.index) = resumed;
            let voters = rows::checkpointed_voters(&self.index, self.log.group);
            self.memberships.insert(voters.at.1, voters.halves);
            // The checkpoint does not say which regimes there were before it.
            self.holders.was_degraded |= self.has_applied(self.position);
            self.learn_placed();
        }
        if self.has_applied(index) {
            // The record may have changed the voters, unless the checkpoint's are older.
            if self.memberships.keys().next_back().is_none_or(|newest| *newest >= index) {
                let voters = self.memberships.entry(index).or_default().clone();
                self.holders.electorates.extend(if voters.is_empty() {
                    vec![BTreeSet::new()]
                } else {
                    voters
                });
            }
            return Ok(());
        }
        self.gap.get_or_insert(index);
        self.memberships.insert(index, Vec::new());
        self.ledger.apply_other(0, index).map_err(SalvageError::new)
    }

    fn learn_placed(&mut self) {
        let index = self.ledger.applied().map_or(0, |(_, index)| index);
        let (city, geo) = (self.ledger.city_watermark(), self.ledger.geo_watermark());
        let degraded = self.ledger.regime().degraded().map(|degraded| degraded.since_index);
        self.placed.learn(Watermarks { city, geo });
        self.placed.follow_regime(degraded, index);
        self.holders.was_degraded |= degraded.is_some() && index >= self.position;
    }

    fn step(&mut self, index: u64, checkpoints: &Checkpoints<'_>) -> Result<(), SalvageError> {
        let Some(record) = self.log.read(index)? else { return self.pass_hole(index, checkpoints) };
        if record.tag == TAG_MEMBERSHIP {
            let membership = decode_membership(&record.payload).map_err(SalvageError::new)?;
            self.add_members(index, &membership.configs);
        }
        // A checkpoint knows what has become of the entries that it covers.
        let mut outcomes = Vec::new();
        if !self.has_applied(index) {
            if record.tag != TAG_PROPOSAL {
                return self.ledger.apply_other(record.term, index).map_err(SalvageError::new);
            }
            outcomes = self.ledger.apply(record.term, index, &record.payload).map_err(SalvageError::new)?;
            self.learn_placed();
        }
        if index <= self.position || record.tag != TAG_PROPOSAL {
            return Ok(());
        }
        let proposal = ProposalView::parse(&record.payload).map_err(SalvageError::new)?;
        for (number, command) in (1..).zip(proposal.commands()) {
            let outcome = outcomes.get(number as usize - 1);
            let is_refused = matches!(outcome, Some(Outcome::Refused(_)));
            let is_doubtful = self.gap.is_some() && outcome == Some(&Outcome::Unwitnessed);
            match command.map_err(SalvageError::new)? {
                CommandView::Append(append) if is_refused || is_doubtful => {
                    self.add_outside(
                        &append,
                        (index, number),
                        self.ledger.recorded_at_us(),
                        Evidence::Refused,
                    )?;
                }
                CommandView::Other(command) if !is_refused => self.note(index, command),
                _ => {}
            }
        }
        Ok(())
    }

    /// The records that no disk has.
    fn lost(&self) -> impl Iterator<Item = &RangeInclusive<u64>> {
        self.notes
            .iter()
            .filter_map(|note| if let Note::Lost { entries, .. } = note { Some(entries) } else { None })
    }

    /// Those in a row are one note.
    fn note_lost(&mut self, index: u64) {
        match self.notes.last_mut() {
            Some(Note::Lost { entries, .. }) if entries.end() + 1 == index => {
                *entries = *entries.start()..=index;
            }
            _ => self.notes.push(Note::Lost { group: self.log.group, entries: index..=index }),
        }
    }

    fn note_lost_ends(&mut self) {
        let (group, after) = (self.log.group, self.log.last.index);
        let is_behind = |lost: &LostRecord| match lost {
            LostRecord::Entry { index, .. } => *index > after,
            LostRecord::Entries { last, .. } => *last > after,
            LostRecord::Tail { .. } => true,
            LostRecord::Vote => false,
        };
        for (disk, _) in &self.log.disks {
            let mut lost = disk.log.report().quarantined.iter().filter(|(lost, _)| *lost == group);
            if lost.any(|(_, lost)| lost.iter().any(is_behind)) {
                self.notes.push(Note::LostEnd { group, node: disk.name.clone(), after });
            }
        }
    }

    /// Only the newest membership before the position matters, and each one behind it.
    fn add_members(&mut self, index: u64, halves: &[BTreeSet<u64>]) {
        if index <= self.position {
            self.holders.electorates.clear();
        } else {
            self.notes.push(Note::Voters { group: self.log.group, index, halves: halves.to_vec() });
        }
        self.holders.electorates.extend(halves.iter().cloned());
        self.memberships.insert(index, halves.to_vec());
    }

    fn note(&mut self, index: u64, command: Command) {
        if matches!(remedy(&command), Remedy::Repeat | Remedy::Decide(_)) {
            self.notes.push(Note::Command { group: self.log.group, index, command });
        }
    }

    /// Adds entries that are not in the old ledger. If the log has a gap, nobody knows why: their journal may have been made there.
    fn add_outside(
        &mut self,
        append: &AppendView<'_>,
        place: (u64, u32),
        recorded_at_us: i64,
        evidence: Evidence,
    ) -> Result<(), SalvageError> {
        let default = self.ledger.journal(append.journal()).map_or(Class::City, Journal::class);
        let class = Class::of_request(append.class(), default);
        let evidence = if self.gap.is_some() { Evidence::Possible } else { evidence };
        let request = Request::of(append, place);
        for view in append.entries() {
            let view = view.map_err(|error| SalvageError::new(error.to_string()))?;
            let at = (append.journal(), recorded_at_us, class, evidence);
            self.outside.push(Found::new(&view, at, request.clone(), self.gap.is_some()));
        }
        Ok(())
    }

    /// Adds what only leaders wrote that were replaced before it was committed.
    fn add_replaced(&mut self) -> Result<(), SalvageError> {
        let group = self.log.group;
        let disks: Vec<(&OldLog, u64)> = self.log.disks.clone();
        for (disk, same) in disks {
            let Some((first, last)) = disk.log.range(group) else { continue };
            for index in first.max(same + 1).max(self.position + 1)..=last {
                let read = disk.log.read(group, index).map_err(|error| fault(&disk.name, &error))?;
                let Some(record) = read.filter(|record| record.tag == TAG_PROPOSAL) else { continue };
                let unreadable = |error| fault(&disk.name, &error);
                let proposal = ProposalView::parse(&record.payload).map_err(unreadable)?;
                for (number, command) in (1..).zip(proposal.commands()) {
                    if let CommandView::Append(append) = command.map_err(unreadable)? {
                        let clock_us = proposal.header().leader_clock_us;
                        self.add_outside(&append, (index, number), clock_us, Evidence::NotAcknowledged)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// The nodes of the old cluster; only group 0 knows them.
    fn places(&self) -> Option<Vec<Voter>> {
        let topology = &self.ledger.cluster().filter(|_| self.gap.is_none())?.topology;
        let site_of =
            |zone: &str| topology.zones.iter().find(|one| one.name == zone).map(|one| one.site.as_str());
        topology
            .nodes
            .iter()
            .map(|node| Some(Voter::new(node.id, node.zone.as_str(), site_of(&node.zone)?)))
            .collect()
    }

    /// Whether nodes of release 0.5.0 can have run behind the position; only group 0 knows the level.
    fn may_have_answered_early(&self) -> bool {
        let is_raise = |note: &Note| matches!(note, Note::Command { command: Command::RaiseLevel { level, .. }, .. } if *level <= ANSWERS_WAIT_FROM_LEVEL);
        self.ledger.cluster().is_none_or(|cluster| cluster.level < ANSWERS_WAIT_FROM_LEVEL)
            || self.notes.iter().any(is_raise)
    }

    /// The name of a node of the old cluster; only group 0 knows them.
    #[must_use]
    pub fn node_name(&self, id: u64) -> Option<&str> {
        Some(&self.ledger.cluster()?.topology.node(id)?.name)
    }

    /// The clients' journals, each with the last seq that the new history shares. 0: the journal may be missing there.
    pub fn journals(&self) -> impl Iterator<Item = (&Journal, u64)> {
        self.journals.iter().filter_map(|(name, seqs)| Some((self.ledger.journal(name)?, seqs.start() - 1)))
    }

    /// The directory that each voter used last; only group 0 knows them.
    fn bound(&self, places: &[Voter]) -> BTreeMap<u64, u64> {
        let of = |voter: &Voter| Some((voter.node_id, self.ledger.registered_incarnation(voter.node_id)?));
        places.iter().filter_map(of).collect()
    }

    /// Decides what can have been acknowledged.
    fn judge(&mut self, record: &Record, places: &[Voter], bound: &BTreeMap<u64, u64>) {
        self.holders.places = places.to_vec();
        self.bound = bound.clone();
        self.holders.was_alone = self.ledger.epochs().next().is_some();
        let held = self.log.held(record, self.start, bound);
        self.judge_by(&held, &held);
    }

    /// The minor-unit digits of a currency in a journal.
    pub fn digits(&self, journal: &str, currency: &str) -> Option<u32> {
        let currencies = self.ledger.journal(journal)?.currencies();
        let known = currencies.iter().find(|known| known.code_text() == currency)?;
        Some(known.digits.into())
    }
}
