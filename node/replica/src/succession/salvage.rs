//! Finds the entries that only the disks of a lost city hold, and says how certain each one is. One group at a time: its log is applied
//! to a ledger once more.
//!
//! Of several logs, the one with the last entry (by term, then index) holds everything that was committed in any of them: a leader
//! has all committed entries, and logs with the same entry are the same before it. So this log is applied. What only other logs
//! hold was never committed.
//!
//! `evidence` decides what can have been acknowledged.
//!
//! Invariants: no disk is changed; every entry behind the position is given once; sequence numbers and hashes are stated only if
//! nothing before them is missing; the entries of a request with net limits are given together, even one that another request had, too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_proto::canonical::{EntryResult, EntryView, Hash, sha256};
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::v1;
use tercet_storage::index::Index;
use tercet_storage::{LogPoint, LogRecord, LostRecord};

use crate::epoch::{Record, Start};
use crate::keys::{SledKeys, checkpoint_offline};
use crate::ledger::{
    AppendView, Booking, CheckpointTurn, Command, CommandView, Journal, Ledger, Outcome, ProposalView,
    entries_of,
};
use crate::placement::{Class, Placed, Voter, Watermarks};
use crate::raft::codec::{TAG_MEMBERSHIP, TAG_PROPOSAL, decode_membership};

mod evidence;
mod note;
mod old_log;

pub use self::evidence::Evidence;
use self::evidence::{Holders, evidence};
pub use self::note::Note;
pub use self::old_log::OldLog;

/// A disk failed, or holds what this version cannot read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SalvageError(String);

impl SalvageError {
    fn new(why: impl std::fmt::Display) -> Self {
        Self(why.to_string())
    }
}

/// An entry that the old disks hold behind the position.
#[derive(Debug, Clone)]
pub struct Found {
    /// Its journal.
    pub journal: String,
    /// What its client sent.
    pub entry: v1::Entry,
    /// The hash of that.
    pub content_hash: Hash,
    /// Its seq and its hash in the old history.
    pub receipt: Option<(u64, Hash)>,
    /// The recorded time, or the leader's clock if it was never applied.
    pub recorded_at_us: i64,
    /// The class that it was sent with.
    pub class: Class,
    /// How certain it is that its client has a receipt.
    pub evidence: Evidence,
    outcome: Option<(EntryResult, Booking)>,
    net_request: Option<Hash>,
    has_conditions: bool,
}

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
                Ok(Some(record)) => return Ok(Some(record)),
                Ok(None) => {}
                // Another disk may still have the unit.
                Err(error) if error.is_store_away() => away = Some(fault(&disk.name, &error)),
                Err(error) => return Err(fault(&disk.name, &error)),
            }
        }
        away.map_or(Ok(None), Err)
    }

    /// Up to which index this log is surely that of the new history.
    fn position(&self, start: &Start) -> u64 {
        let point = |disk: &OldLog| disk.log.point(self.group, start.last.index);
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
        let seen = self.disks.iter().filter(|(disk, _)| is_whole(disk));
        seen.map(|(disk, same)| (disk.node_id, *same))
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
    let mut histories = Vec::new();
    for (group, start) in (0..).zip(&record.groups) {
        histories.extend(History::apply(group, start, disks, scratch)?);
    }
    let bound = histories.first().map(|first| first.bound(places)).unwrap_or_default();
    histories.iter_mut().for_each(|history| history.judge(record, places, &bound));
    Ok(histories)
}

/// One group of the old history; see the module's description.
pub struct History<'a> {
    log: Log<'a>,
    start: &'a Start,
    ledger: Ledger,
    /// The new history goes on behind this index.
    position: u64,
    /// The first entry that no disk holds.
    gap: Option<u64>,
    placed: Placed,
    possible: Watermarks,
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
    ) -> Result<Option<Self>, SalvageError> {
        let Some(log) = Log::of(group, disks) else { return Ok(None) };
        let mut history = Self {
            position: log.position(start),
            ledger: Ledger::new(group, Arc::new(SledKeys(scratch.clone()))),
            log,
            start,
            gap: None,
            placed: Placed::default(),
            possible: Watermarks::default(),
            holders: Holders::default(),
            journals: Vec::new(),
            outside: Vec::new(),
            notes: Vec::new(),
        };
        // Units and segments together are the whole log, from the first membership on.
        for index in 0..=history.log.last.index {
            history
                .step(index)
                .map_err(|error| SalvageError(format!("group {group}, entry {index}: {error}")))?;
            if history.ledger.is_checkpoint_due(CheckpointTurn::default()) {
                let written = checkpoint_offline(&mut history.ledger, scratch);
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

    fn step(&mut self, index: u64) -> Result<(), SalvageError> {
        let failed = |error: &dyn std::fmt::Display| SalvageError::new(error.to_string());
        let Some(record) = self.log.read(index)? else {
            self.gap.get_or_insert(index);
            self.note_lost(index);
            return self.ledger.apply_other(0, index).map_err(|error| failed(&error));
        };
        if record.tag != TAG_PROPOSAL {
            if record.tag == TAG_MEMBERSHIP {
                let membership = decode_membership(&record.payload).map_err(|error| failed(&error))?;
                self.add_members(index, membership.get_joint_config());
            }
            return self.ledger.apply_other(record.term, index).map_err(|error| failed(&error));
        }
        let outcomes =
            self.ledger.apply(record.term, index, &record.payload).map_err(|error| failed(&error))?;
        let (city, geo) = (self.ledger.city_watermark(), self.ledger.geo_watermark());
        let degraded = self.ledger.regime().degraded().map(|degraded| degraded.since_index);
        self.placed.learn(Watermarks { city, geo });
        self.placed.follow_regime(degraded, index);
        self.holders.was_degraded |= degraded.is_some() && index >= self.position;
        if index <= self.position {
            return Ok(());
        }
        let proposal = ProposalView::parse(&record.payload).map_err(|error| failed(&error))?;
        for (command, outcome) in proposal.commands().zip(&outcomes) {
            match (command.map_err(|error| failed(&error))?, outcome) {
                (CommandView::Append(append), Outcome::Refused(_)) => {
                    self.add_outside(&append, self.ledger.recorded_at_us(), Evidence::Refused)?;
                }
                (CommandView::Other(command), outcome) => self.note(index, command, outcome),
                _ => {}
            }
        }
        Ok(())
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
    }

    fn note(&mut self, index: u64, command: Command, outcome: &Outcome) {
        let is_listed = matches!(
            &command,
            Command::CreateJournal(_)
                | Command::CreateJournalWithPlainNames(_)
                | Command::SetTopology { .. }
                | Command::ReviseTopology { .. }
                | Command::SetPolicy { .. }
                | Command::RaiseLevel { .. }
        );
        if is_listed && !matches!(outcome, Outcome::Refused(_)) {
            self.notes.push(Note::Command { group: self.log.group, index, command });
        }
    }

    /// Adds entries that are not in the old ledger. If the log has a gap, nobody knows why: their journal may have been made there.
    fn add_outside(
        &mut self,
        append: &AppendView<'_>,
        recorded_at_us: i64,
        evidence: Evidence,
    ) -> Result<(), SalvageError> {
        let default = self.ledger.journal(append.journal()).map_or(Class::City, Journal::class);
        let class = Class::of_request(append.class(), default);
        let evidence = if self.gap.is_some() { Evidence::Possible } else { evidence };
        let (net_request, has_conditions) =
            (append.netted().or(append.conditional()).map(sha256), append.conditional().is_some());
        for view in append.entries() {
            let view = view.map_err(|error| SalvageError::new(error.to_string()))?;
            let at = (append.journal(), recorded_at_us, class, evidence);
            self.outside.push(Found { net_request, has_conditions, ..Found::new(&view, at, None) });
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
                for command in proposal.commands() {
                    if let CommandView::Append(append) = command.map_err(unreadable)? {
                        let clock_us = proposal.header().leader_clock_us;
                        self.add_outside(&append, clock_us, Evidence::NotAcknowledged)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// The directory that each voter used last; only group 0 knows them.
    fn bound(&self, places: &[Voter]) -> BTreeMap<u64, u64> {
        let of = |voter: &Voter| Some((voter.node_id, self.ledger.registered_incarnation(voter.node_id)?));
        places.iter().filter_map(of).collect()
    }

    /// Decides what can have been acknowledged.
    fn judge(&mut self, record: &Record, places: &[Voter], bound: &BTreeMap<u64, u64>) {
        self.holders.places = places.to_vec();
        self.holders.held = self.log.held(record, self.start, bound);
        self.holders.was_alone = self.ledger.epochs().next().is_some();
        // A membership may be in the gap.
        self.possible = match self.gap {
            Some(_) => Watermarks { city: u64::MAX, geo: u64::MAX },
            None => self.holders.possible(),
        };
    }

    /// The minor-unit digits of a currency in a journal.
    pub fn digits(&self, journal: &str, currency: &str) -> Option<u32> {
        let currencies = self.ledger.journal(journal)?.currencies();
        let known = currencies.iter().find(|known| known.code_text() == currency)?;
        Some(known.digits.into())
    }

    /// The entries behind the position, journal by journal in their order. At the end those that are not in the old ledger.
    pub fn entries(&self) -> impl Iterator<Item = Result<Found, SalvageError>> {
        // What was refused must not be appended now.
        let is_refused = |found: &Found| found.outcome.is_some_and(|(result, _)| !result.is_booked());
        self.entries_and_refusals().filter(move |found| !found.as_ref().is_ok_and(is_refused))
    }

    /// The same, with those that were recorded as refused.
    #[doc(hidden)]
    pub fn entries_and_refusals(&self) -> impl Iterator<Item = Result<Found, SalvageError>> {
        let mut seen = BTreeSet::new();
        let requests = self.outside.chunk_by(|one, next| {
            one.net_request.is_some() && (&one.journal, one.net_request) == (&next.journal, next.net_request)
        });
        let outside = requests.flat_map(move |request| {
            match request.iter().try_fold(true, |has_all, found| Ok(has_all && self.has(found)?)) {
                Ok(true) => Vec::new(),
                Ok(false) => {
                    let unseen = request
                        .iter()
                        .filter(|one| seen.insert((&one.journal, one.content_hash, one.net_request)));
                    unseen.cloned().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            }
        });
        let held = self.journals.iter().flat_map(|(journal, seqs)| self.of_journal(journal, seqs));
        held.chain(outside)
    }

    fn of_journal(
        &self,
        journal: &str,
        seqs: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = Result<Found, SalvageError>> {
        let (mut next, last) = (*seqs.start(), *seqs.end());
        let proposals = std::iter::from_fn(move || {
            let found = (next <= last).then(|| self.proposal_of(journal, next))?;
            next = found.as_ref().map_or(last, |found| next + found.len() as u64 - 1) + 1;
            Some(found.map_or_else(|error| vec![Err(error)], |found| found.into_iter().map(Ok).collect()))
        });
        proposals.flatten()
    }

    /// The entry `seq` of a journal, and those behind it in the same proposal.
    fn proposal_of(&self, journal: &str, seq: u64) -> Result<Vec<Found>, SalvageError> {
        let failed = |error: &dyn std::fmt::Display| fault(&format!("journal {journal}, seq {seq}"), error);
        let mark = self.ledger.locate(journal, seq).map_err(|error| failed(&error))?;
        let record = mark.as_ref().map(|mark| self.log.read(mark.log_index)).transpose()?.flatten();
        let Some((mark, record)) = mark.zip(record) else { return Err(failed(&"it cannot be read again")) };
        let default = self.ledger.journal(journal).map_or(Class::City, Journal::class);
        let mut entries = entries_of(&mark, &record.payload, journal).map_err(|error| failed(&error))?;
        let (mut found, mut request, mut net_request) = (Vec::new(), None, None);
        while let Some(stored) = entries.next() {
            let stored = stored.map_err(|error| failed(&error))?;
            let whole = entries.netted().or(entries.conditional());
            if request != whole.map(<[u8]>::as_ptr) {
                (request, net_request) = (whole.map(<[u8]>::as_ptr), whole.map(sha256));
            }
            if stored.seq >= seq {
                let class = Class::of_request(stored.asked, default);
                // What the gap has changed, accounts and funds for example, is missing here. So what the city has booked may look refused,
                // and the other way round.
                let is_exact = self.gap.is_none_or(|gap| mark.log_index < gap);
                let evidence = match is_exact {
                    true => evidence(class, mark.log_index, self.placed.shown, self.possible),
                    false => Evidence::Possible,
                };
                let receipt = is_exact.then_some((stored.seq, stored.entry_hash));
                let one =
                    Found::new(&stored.entry, (journal, stored.recorded_at_us, class, evidence), receipt);
                let outcome = is_exact.then_some((stored.result, stored.booking));
                found.push(Found {
                    outcome,
                    net_request,
                    has_conditions: entries.conditional().is_some(),
                    ..one
                });
            }
        }
        Ok(found)
    }

    /// Whether the old ledger has the same entry, too: its client has sent it again.
    fn has(&self, found: &Found) -> Result<bool, SalvageError> {
        let known = self.ledger.locate_key(&found.journal, &found.entry.key);
        let Some(seq) = known.map_err(|error| fault(&found.journal, &error))? else { return Ok(false) };
        let same = self.proposal_of(&found.journal, seq)?;
        Ok(same.first().is_some_and(|same| same.content_hash == found.content_hash))
    }
}

impl Found {
    /// How and where the old ledger recorded it. None: it is not in that ledger, or something before it is missing.
    #[doc(hidden)]
    #[must_use]
    pub const fn outcome(&self) -> Option<(EntryResult, Booking)> {
        self.outcome
    }

    /// Whether its request had conditions. They were about the lost history, so a person has to decide whether it is booked again.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_conditions(&self) -> bool {
        self.has_conditions
    }

    /// Names its request, if that had net limits or conditions.
    #[doc(hidden)]
    #[must_use]
    pub const fn net_request(&self) -> Option<Hash> {
        self.net_request
    }

    fn new(
        view: &EntryView<'_>,
        (journal, recorded_at_us, class, evidence): (&str, i64, Class, Evidence),
        receipt: Option<(u64, Hash)>,
    ) -> Self {
        Self {
            journal: journal.to_owned(),
            entry: view.to_proto(),
            content_hash: view.hasher().content_hash(),
            receipt,
            recorded_at_us,
            class,
            evidence,
            outcome: None,
            net_request: None,
            has_conditions: false,
        }
    }
}
