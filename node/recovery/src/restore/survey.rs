//! Applies one group's log to the end of a point, finds the cut on the way, and notes what lies on either side of it.
//!
//! Invariants: a cut lies between proposals, and behind record 0; memory grows with the journals and sessions, not with the entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tercet_backup::{ClusterId, EpochName, Point, Repository};
use tercet_base::hex::encode as hex;
use tercet_clearing::text::utc;
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_ledger::epoch::{Epoch, Record};
use tercet_ledger::ledger::{
    AccessText, Command, CommandView, EntryOutcome, Journal, Ledger, LedgerError, Outcome, ProposalView,
    entries_of,
};
use tercet_storage::LogRecord;

use super::dropped::Era;
use super::error::{Defect, RestoreError};
use super::plan::{Entry, GroupCut, JournalCut, Named, Seqs, Session, Stage};
use super::replay::Replay;
use super::target::Target;

/// Finding a proposal's last entry decodes all before it. So it is done only for the newest proposal of each journal, after so many bytes.
const WAITING_BYTES: usize = 16 << 20;
/// A cluster is formed by one of its first records.
const FORMED_WITHIN: u64 = 8;

/// The state at the cut.
pub(super) struct Cut {
    pub(super) group: GroupCut,
    /// The newest recorded time that is kept.
    pub(super) recorded_at_us: i64,
    pub(super) named: Option<Named>,
    pub(super) access: AccessText,
}

/// What a group's log holds.
#[derive(Default)]
pub(super) struct Survey {
    /// None: the target is an entry that the group lacks.
    pub(super) cut: Option<Cut>,
    pub(super) journals: BTreeMap<Arc<str>, JournalCut>,
    /// Why the records after the cut could not all be read.
    pub(super) damage: Option<String>,
    /// The names that the cluster has had. A checkpoint hides those between the first and its own.
    pub(super) names: BTreeSet<String>,
    /// Group 0: the clusters and epochs that the log passes through, from the cut on.
    pub(super) eras: Vec<Era>,
    /// For each journal, the newest proposal with entries, unless `journals` has its last entry.
    waiting: BTreeMap<Arc<str>, Bytes>,
    waiting_bytes: usize,
}

impl Survey {
    /// Applies the records.
    ///
    /// # Errors
    /// One before the cut cannot be read, one cannot be applied, or the scratch directory fails.
    pub(super) fn from_records(
        replay: &mut Replay,
        records: impl Iterator<Item = Result<LogRecord, RestoreError>>,
        target: &Target,
    ) -> Result<Self, RestoreError> {
        let group = replay.ledger().group();
        let failed = |cause| RestoreError::Ledger { group, cause };
        let mut survey = Self::default();
        survey.names.extend(replay.ledger().cluster().map(|cluster| cluster.topology.name.clone()));
        for record in records {
            let record = match record {
                Err(error) if error.is_damage() && survey.cut.is_some() => {
                    survey.damage = Some(error.to_string());
                    break;
                }
                record => record.map_err(|error| with_reach(replay.ledger(), error))?,
            };
            if survey.cut.is_none()
                && matches!(target, Target::Until(until_us) if is_later(&record, *until_us))
            {
                survey.cut_here(replay.ledger(), None).map_err(failed)?;
            }
            let outcomes = replay.apply(&record)?;
            survey.note(replay.ledger(), &record.payload, &outcomes, target).map_err(failed)?;
        }
        if survey.cut.is_none() && !matches!(target, Target::Through(_)) {
            survey.cut_here(replay.ledger(), None).map_err(failed)?;
        }
        survey.count_lost(replay.ledger()).map_err(failed)?;
        Ok(survey)
    }

    /// Adds what lies before the checkpoint that the replay has begun with: the last entries of the journals that got none since, and the
    /// cluster's first name. What is damaged is left out.
    ///
    /// # Errors
    /// The store or the scratch directory fails.
    pub(super) fn look_back(
        &mut self,
        ledger: &Ledger,
        repository: &Repository,
        point: &Point,
    ) -> Result<(), RestoreError> {
        let failed = |cause| RestoreError::Ledger { group: ledger.group(), cause };
        let mut wanted: BTreeMap<u64, Vec<(Arc<str>, u64)>> = BTreeMap::new();
        for (name, journal) in self.journals.iter().filter(|(_, journal)| journal.last_entry.is_none()) {
            let seq = journal.last_seq.unwrap_or(0);
            if let Some(mark) = ledger.locate(name, seq).map_err(failed)? {
                wanted.entry(mark.log_index).or_default().push((name.clone(), seq));
            }
        }
        let first = (0..FORMED_WITHIN).filter(|_| ledger.group() == 0);
        let mut noted = Ok(());
        repository.pick(
            point,
            ledger.group(),
            &wanted.keys().copied().chain(first).collect(),
            &mut |record| {
                self.names.extend(first_name(&record));
                for (name, seq) in wanted.get(&record.index).into_iter().flatten() {
                    match entry_at(ledger, name, *seq, &record.payload) {
                        Ok(entry) => self.journal(name, ledger.group()).last_entry = entry,
                        Err(error) => noted = Err(error),
                    }
                }
            },
        )?;
        noted.map_err(failed)
    }

    fn journal(&mut self, name: &Arc<str>, group: u32) -> &mut JournalCut {
        let new = || JournalCut { name: name.to_string(), group, ..JournalCut::default() };
        self.journals.entry(name.clone()).or_insert_with(new)
    }

    /// Notes a record that was just applied.
    fn note(
        &mut self,
        ledger: &Ledger,
        payload: &Bytes,
        outcomes: &[Outcome],
        target: &Target,
    ) -> Result<(), LedgerError> {
        if let Some(cluster) = ledger.cluster().filter(|cluster| !self.names.contains(&cluster.topology.name))
        {
            self.names.insert(cluster.topology.name.clone());
        }
        if self.cut.is_some() {
            self.note_era(ledger);
            for (name, (first_seq, _)) in added(outcomes) {
                let first_lost = &mut self.journal(name, ledger.group()).first_lost_entry;
                if first_lost.is_none() {
                    *first_lost = entry_at(ledger, name, first_seq, payload)?;
                }
            }
            return Ok(());
        }
        self.waiting.extend(added(outcomes).into_keys().map(|name| (name.clone(), payload.clone())));
        self.waiting_bytes += payload.len();
        if self.waiting_bytes > WAITING_BYTES {
            self.note_last_entries(ledger)?;
        }
        let Target::Through(through) = target else { return Ok(()) };
        if ledger.journal(&through.journal).is_some_and(|journal| journal.head().seq >= through.seq) {
            let seqs = |(name, (first_seq, last_seq)): (&Arc<str>, _)| Seqs {
                journal: name.to_string(),
                first_seq,
                last_seq,
            };
            let key = entry_at(ledger, &through.journal, through.seq, payload)?.map(|entry| entry.key);
            let proposal = added(outcomes).into_iter().map(seqs).collect();
            self.cut_here(
                ledger,
                Some(Named { journal: through.journal.clone(), seq: through.seq, key, proposal }),
            )?;
        }
        Ok(())
    }

    fn note_era(&mut self, ledger: &Ledger) {
        let epochs = ledger.epochs().map(|opened| &opened.record);
        let is_noted = |cluster| {
            self.eras.last().is_some_and(|last| (last.0, last.1.number) == (cluster, ledger.epoch()))
        };
        if let Some(cluster) = ledger.cluster_id().map(ClusterId).filter(|cluster| !is_noted(*cluster)) {
            let Epoch { number, id } =
                epochs.max_by_key(|record| record.number()).map_or(Epoch::FIRST, Record::epoch);
            self.eras.push((cluster, EpochName { number, id }));
        }
    }

    fn note_last_entries(&mut self, ledger: &Ledger) -> Result<(), LedgerError> {
        self.waiting_bytes = 0;
        for (name, payload) in std::mem::take(&mut self.waiting) {
            let seq = ledger.journal(&name).map_or(0, |journal| journal.head().seq);
            self.journal(&name, ledger.group()).last_entry = entry_at(ledger, &name, seq, &payload)?;
        }
        Ok(())
    }

    fn cut_here(&mut self, ledger: &Ledger, named: Option<Named>) -> Result<(), LedgerError> {
        self.note_last_entries(ledger)?;
        self.note_era(ledger);
        for journal in ledger.journals(None) {
            let (cut, head) = (self.journal(journal.name(), ledger.group()), journal.head());
            (cut.last_seq, cut.chain_hash) = (Some(head.seq), Some(hex(&head.chain_hash)));
            cut.last_sealed = journal.last_sealed().map(|date| date.to_string());
            cut.unsettled_sessions = sessions(ledger, journal, |stage, _| stage != Stage::Settled)?;
        }
        let (recorded_at_us, access) = (ledger.recorded_at_us(), ledger.access().clone());
        self.cut = Some(Cut { group: group_cut(ledger), recorded_at_us, named, access });
        Ok(())
    }

    fn count_lost(&mut self, ledger: &Ledger) -> Result<(), LedgerError> {
        for journal in ledger.journals(None) {
            let cut = self.journal(journal.name(), ledger.group());
            let kept = cut.last_seq.unwrap_or(0);
            cut.lost_entries = journal.head().seq.saturating_sub(kept);
            let sealed = journal.last_sealed().map(|date| date.to_string());
            cut.lost_seal = sealed.filter(|date| cut.last_sealed.as_ref() != Some(date));
            if cut.lost_entries > 0 {
                cut.lost_settlements = sessions(ledger, journal, |_, seq| seq > kept)?;
            }
        }
        Ok(())
    }
}

/// The name that this record forms the cluster with.
fn first_name(record: &LogRecord) -> Option<String> {
    let proposal = ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL)?;
    proposal.commands().find_map(|command| match command {
        Ok(CommandView::Other(Command::FormCluster { topology, .. })) => Some(topology.name),
        _ => None,
    })
}

/// Adds to an error for damage how far the group could be read. More proposals of the last recorded time may lie in the damaged object.
fn with_reach(ledger: &Ledger, error: RestoreError) -> RestoreError {
    if !error.is_damage() || ledger.entry_count() == 0 {
        return error;
    }
    let until_us = ledger.recorded_at_us().saturating_sub(1);
    Defect::BeforeCut { cause: Box::new(error), group: ledger.group(), until_us }.into()
}

/// A group's log as far as the ledger has applied it.
pub(super) fn group_cut(ledger: &Ledger) -> GroupCut {
    let last_index = ledger.applied().map_or(0, |(_, index)| index);
    let tally = ledger.tally_at(last_index).map(|tally| format!("{tally:016x}")).unwrap_or_default();
    GroupCut { group: ledger.group(), last_index, tally }
}

/// Recorded times never go back, so the first proposal with a later clock is the first that is recorded later.
fn is_later(record: &LogRecord, until_us: i64) -> bool {
    record.tag == TAG_PROPOSAL
        && ProposalView::parse(&record.payload)
            .is_ok_and(|proposal| proposal.header().leader_clock_us > until_us)
}

/// The first and last seq that a proposal has added to each journal.
fn added(outcomes: &[Outcome]) -> BTreeMap<&Arc<str>, (u64, u64)> {
    let mut added = BTreeMap::new();
    for outcome in outcomes {
        let Outcome::Appended { journal, entries, .. } = outcome else { continue };
        let new = || {
            entries.iter().filter(|entry| matches!(entry, EntryOutcome::New { .. })).map(EntryOutcome::seq)
        };
        if let Some((first, last)) = new().next().zip(new().next_back()) {
            added.entry(journal).or_insert((first, last)).1 = last;
        }
    }
    added
}

/// An entry of the proposal `payload`. None: seq 0.
fn entry_at(ledger: &Ledger, journal: &str, seq: u64, payload: &[u8]) -> Result<Option<Entry>, LedgerError> {
    let Some(mark) = ledger.locate(journal, seq)? else { return Ok(None) };
    let found = entries_of(&mark, payload, journal)?.unhashed_from(seq)?.next().transpose()?;
    Ok(found.map(|found| {
        let entry = found.entry.to_proto();
        Entry {
            seq,
            kind: entry.kind().as_str_name().into(),
            key: entry.key,
            recorded_at: utc(found.recorded_at_us),
        }
    }))
}

/// The sessions in each currency in which participants have positions. `is_listed` gets the stage, and the seq of the SETTLEMENT entry that
/// has reached it (0: none).
fn sessions(
    ledger: &Ledger,
    journal: &Journal,
    is_listed: impl Fn(Stage, u64) -> bool,
) -> Result<Vec<Session>, LedgerError> {
    let mut listed = Vec::new();
    for number in (1..=u32::MAX).take_while(|_| journal.settings().rules.has_sessions) {
        let Some(record) = ledger.session(journal.name(), number)? else { break };
        let settlements = ledger.settlements(journal.name(), number)?;
        let rows = record.positions.iter().filter(|row| !row.participant.is_empty());
        for currency in rows.map(|row| row.currency).collect::<BTreeSet<_>>() {
            let currency = String::from_utf8_lossy(&currency).into_owned();
            let (stage, seq, reference) = match settlements.iter().find(|known| known.currency == currency) {
                Some(known) if known.final_seq > 0 => {
                    (Stage::Settled, known.final_seq, Some(known.reference.clone()))
                }
                Some(known) => (Stage::Prepared, known.prepared_seq, None),
                None if record.session.is_closed => (Stage::Closed, 0, None),
                None => (Stage::Open, 0, None),
            };
            if is_listed(stage, seq) {
                let business_date = record.session.date.to_string();
                listed.push(Session { session: number, business_date, currency, stage, reference });
            }
        }
    }
    Ok(listed)
}
