//! Converts the log of every group, and checks the result with today's ledger.
//!
//! A log entry keeps its index, its term and its header, so recorded times and watermarks stay true. Its commands are replaced by their
//! effects. Each group ends with one more entry: it states for how long a degraded regime has lasted, and in group 0 registers the new
//! directories. The cluster's id and the old registry are not carried over.
//!
//! Invariants: the old ledger is compared with every checkpoint of an old node; today's ledger applies exactly the bytes that are
//! written, and must give each entry its old seq and time, and each journal its old settings and balances.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::data_dir::hex;
use tercet_datadir::identity::format::OLD_COMMIT;
use tercet_datadir::identity::migrated::Migrated;
use tercet_datadir::keys::{SledKeys, checkpoint_offline};
use tercet_ledger::ledger::{
    CheckpointTurn, Command, EntryOutcome, Journal, Ledger, LedgerError, Mark, Outcome, PreparedCommand,
    ProposalBuilder, ProposalHeader, Registered, entries_of,
};
use tercet_ledger::level;
use tercet_proto::canonical::{EntryView, Hash};
use tercet_proto::refusal::Refusal;
use tercet_storage::folder::DirFolder;
use tercet_storage::index::{Index, TableOptions};
use tercet_storage::{GroupId, LogPoint, LogRecord};

use crate::error::{AtPath as _, MigrateError};
use crate::old::checkpoint::{self, Checkpoint};
use crate::old::ledger::{Effect, KeyUse, OldJournal, OldLedger, balance_key};
use crate::receipts::{NewHashes, ReceiptTable};
use crate::report::{JournalReport, NodeReport, Report};
use crate::survey::{Survey, at_entry};
use crate::writer::Writer;

/// Balances are compared in pages of this size.
const BALANCE_PAGE: usize = 4_096;
/// Directories below the work directory. No node has a dot in its name.
const SCRATCH_COPY: &str = "scratch.old";
const SCRATCH_INDEX: &str = "scratch.new";

/// The old nodes' checkpoints, with the names of their directories, by group and by the index that they reach.
type Checkpoints<'s> = BTreeMap<(GroupId, u64), Vec<(&'s str, Checkpoint)>>;

/// What all groups share.
pub(crate) struct Converter<'s> {
    survey: &'s Survey,
    work: &'s Path,
    checkpoints: Checkpoints<'s>,
    /// Holds the keys of today's ledgers, so that memory does not.
    index: Arc<Index>,
    writer: Writer,
    receipts: ReceiptTable,
}

/// One group in both versions.
struct Ledgers {
    old: OldLedger,
    new: Ledger,
    contents: Contents,
    /// The seq of each journal, by id, at the last checkpoint that was compared.
    checkpoint_seqs: Vec<u64>,
}

impl<'s> Converter<'s> {
    /// Writes the node directories and the table of receipts into the empty directory `work`.
    pub(crate) fn run(
        survey: &'s Survey,
        work: &'s Path,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Report, MigrateError> {
        let (owners, scratch) = (survey.owners(), work.join(SCRATCH_INDEX));
        let mut warnings = survey.warnings.clone();
        let index = Index::open(&scratch.join("index")).at(&scratch)?;
        index.attach(Arc::new(DirFolder::new(&scratch)), TableOptions::default());
        let mut converter = Self {
            survey,
            work,
            checkpoints: read_checkpoints(survey, work, &mut warnings)?,
            index: Arc::new(index),
            writer: Writer::create(work, &owners)?,
            receipts: ReceiptTable::create(work)?,
        };
        let groups = survey.group_count();
        let (total, mut done) = ((0..groups).map(|group| survey.len(group)).sum(), 0);
        let mut journals = Vec::new();
        for group in 0..groups {
            journals.extend(converter.convert_group(group, &mut || {
                done += 1;
                progress(done, total);
            })?);
        }
        journals.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        converter.finish()?;
        std::fs::remove_dir_all(&scratch).at(&scratch)?;
        let has_dir = |id: &u64| owners.iter().any(|dir| dir.owner.node_id == *id);
        let nodes = owners.iter().map(|dir| NodeReport {
            id: dir.owner.node_id,
            name: dir.owner.node.clone(),
            old_dir: dir.label.clone(),
        });
        Ok(Report {
            from: OLD_COMMIT.to_owned(),
            cluster: survey.cluster_name.clone(),
            old_cluster_id: survey.cluster_id.clone(),
            level: level::OLDEST,
            nodes: nodes.collect(),
            missing_members: survey.members().into_iter().filter(|id| !has_dir(id)).collect(),
            groups: survey.group_reports()?,
            journals,
            warnings,
        })
    }

    fn finish(self) -> Result<(), MigrateError> {
        let migrated = Migrated::new(self.survey.group_count(), self.survey.voters());
        for dir in self.writer.nodes().iter().map(|node| node.identity.dir()) {
            migrated.write(dir).at(dir)?;
        }
        self.receipts.finish()?;
        self.writer.finish()
    }

    fn convert_group(
        &mut self,
        group: GroupId,
        on_entry: &mut dyn FnMut(),
    ) -> Result<Vec<JournalReport>, MigrateError> {
        let mut ledgers = Ledgers {
            old: OldLedger::new(group),
            new: Ledger::new(group, Arc::new(SledKeys(self.index.clone()))),
            contents: Contents::default(),
            checkpoint_seqs: Vec::new(),
        };
        let end = self.survey.len(group);
        for index in 0..end {
            let record = self.convert_entry(&mut ledgers, self.survey.entry(group, index)?)?;
            self.writer.push(record)?;
            self.compare_checkpoints(&mut ledgers, index)?;
            self.spill_keys(&mut ledgers.new)?;
            on_entry();
        }
        // Its term is above all old ones, so no old log is more up to date than a new one.
        let last = LogPoint { term: self.survey.highest_term(group) + 1, index: end };
        let payload =
            self.last_proposal(group, &ledgers.old).map_err(|refusal| at_entry(group, end, &refusal))?;
        ledgers.new.apply(last.term, end, &payload).map_err(|error| self.ledger_fault(group, end, error))?;
        self.writer.push(LogRecord { index: end, term: last.term, leader: 0, tag: TAG_PROPOSAL, payload })?;
        self.writer.end_group(last)?;
        let journals = ledgers.old.journals().iter().enumerate();
        journals
            .map(|(id, old)| compare_journal(old, &ledgers.new, ledgers.checkpoint_seqs.get(id).copied()))
            .collect()
    }

    /// Nodes that are registered before the cluster is formed tell its first leader that it is not a new one.
    fn last_proposal(&self, group: GroupId, old: &OldLedger) -> Result<Bytes, Refusal> {
        let mut proposal = ProposalBuilder::new(ProposalHeader::default());
        old.degraded_for().iter().try_for_each(|command| proposal.push(command))?;
        for identity in self.writer.nodes().iter().map(|node| &node.identity).filter(|_| group == 0) {
            let registered = Registered {
                incarnation: identity.incarnation(),
                level: level::OLDEST,
                ..Registered::default()
            };
            proposal.push(&Command::RegisterNode { node_id: identity.node_id(), registered })?;
        }
        Ok(proposal.finish())
    }

    fn convert_entry(&mut self, ledgers: &mut Ledgers, record: LogRecord) -> Result<LogRecord, MigrateError> {
        let Ledgers { old, new, contents, .. } = ledgers;
        let (group, LogPoint { term, index }) = (new.group(), record.point());
        if record.tag != TAG_PROPOSAL {
            new.apply_other(term, index).map_err(|error| self.ledger_fault(group, index, error))?;
            return Ok(record);
        }
        let mut lookup =
            |journal: &str, entry: &EntryView<'_>| contents.key_use(new, &self.writer, journal, entry);
        let applied = old.apply(index, &record.payload, &mut lookup);
        let (header, effects) = applied.map_err(|error| self.ledger_fault(group, index, error))?;
        let payload = encode(header, &effects).map_err(|refusal| at_entry(group, index, &refusal))?;
        let outcomes =
            new.apply(term, index, &payload).map_err(|error| self.ledger_fault(group, index, error))?;
        for (effect, outcome) in effects.iter().zip(&outcomes) {
            if !self.record_outcome(effect, outcome)? {
                let why = match outcome {
                    Outcome::Refused(refusal) => {
                        format!("this version refuses what {OLD_COMMIT} took: {refusal}")
                    }
                    _ => format!("this version applies it in another way than {OLD_COMMIT} did"),
                };
                return Err(at_entry(group, index, &why));
            }
        }
        Ok(LogRecord { payload, ..record })
    }

    /// Adds the receipts of an append to the table. False: the outcome is not the old effect.
    fn record_outcome(&mut self, effect: &Effect<'_>, outcome: &Outcome) -> Result<bool, MigrateError> {
        match (effect, outcome) {
            (
                Effect::Command(_),
                Outcome::JournalCreated { .. }
                | Outcome::JournalMapped { new: true, .. }
                | Outcome::RegimeSet { new: true },
            ) => Ok(true),
            (Effect::Append { journal, receipts, .. }, Outcome::Appended { entries, .. }) => {
                for (old, new) in receipts.iter().zip(entries) {
                    match *new {
                        EntryOutcome::New {
                            seq,
                            recorded_at_us,
                            result,
                            entry_hash,
                            chain_hash,
                            content_hash,
                            ..
                        } if (seq, recorded_at_us) == (old.seq, old.recorded_at_us) && result.is_booked() => {
                            self.receipts.add(
                                journal,
                                old,
                                &NewHashes { entry_hash, chain_hash, content_hash },
                            )?;
                        }
                        _ => return Ok(false),
                    }
                }
                Ok(receipts.len() == entries.len())
            }
            _ => Ok(false),
        }
    }

    fn compare_checkpoints(&self, ledgers: &mut Ledgers, index: u64) -> Result<(), MigrateError> {
        let group = ledgers.new.group();
        for (label, checkpoint) in self.checkpoints.get(&(group, index)).into_iter().flatten() {
            checkpoint.compare(&ledgers.old).map_err(|difference| {
                at_entry(group, index, &format!("the index of {label} contradicts the logs: {difference}"))
            })?;
            ledgers.checkpoint_seqs = ledgers.old.journals().iter().map(|journal| journal.head.seq).collect();
        }
        Ok(())
    }

    /// Moves keys from memory to the scratch index as often as a node does.
    fn spill_keys(&self, ledger: &mut Ledger) -> Result<(), MigrateError> {
        if ledger.is_checkpoint_due(CheckpointTurn::default()) {
            checkpoint_offline(ledger, &self.index).at(self.work)?;
        }
        Ok(())
    }

    fn ledger_fault(&self, group: GroupId, index: u64, error: LedgerError) -> MigrateError {
        match error {
            LedgerError::Index(why) => MigrateError::Io { path: self.work.to_path_buf(), why },
            error => at_entry(group, index, &error),
        }
    }
}

/// A checkpoint covers only committed entries, so the chosen log must hold its last one.
fn read_checkpoints<'s>(
    survey: &'s Survey,
    work: &Path,
    warnings: &mut Vec<String>,
) -> Result<Checkpoints<'s>, MigrateError> {
    let mut all = Checkpoints::new();
    for dir in survey.sources.iter().map(|source| &source.dir) {
        let label = dir.label.as_str();
        let read = checkpoint::read(&dir.path, survey.group_count(), &work.join(SCRATCH_COPY))?;
        let read =
            read.inspect_err(|why| warnings.push(format!("{label}: its index is not compared: {why}")));
        for (group, checkpoint) in read.unwrap_or_default() {
            let index = checkpoint.applied.index;
            if !survey.contains(group, checkpoint.applied) {
                return Err(MigrateError::Incomplete(format!(
                    "group {group}: the index of {label} has applied log entry {index}, and the newest log lacks it; acknowledged \
                     entries may be missing, so nothing is migrated: give the newest directories of more nodes"
                )));
            }
            all.entry((group, index)).or_default().push((label, checkpoint));
        }
    }
    Ok(all)
}

fn encode(header: ProposalHeader, effects: &[Effect<'_>]) -> Result<Bytes, Refusal> {
    let mut proposal = ProposalBuilder::new(header);
    for effect in effects {
        proposal.push_prepared(&match effect {
            Effect::Command(command) => PreparedCommand::new(command)?,
            Effect::Append { journal, class, client_parts, receipts } => {
                PreparedCommand::append_encoded(journal, *class, receipts.len(), client_parts)?
            }
        });
    }
    Ok(proposal.finish())
}

fn compare_journal(
    old: &OldJournal,
    ledger: &Ledger,
    checkpoint_seq: Option<u64>,
) -> Result<JournalReport, MigrateError> {
    let name = &old.settings.name;
    let is_same = |new: &&Journal| {
        (new.settings(), new.creation().created_at_us, new.head().seq)
            == (&old.settings, old.created_at_us, old.head.seq)
            && has_balances_of(new, old)
    };
    let Some(new) = ledger.journal(name).filter(is_same) else {
        let why =
            format!("journal {name}: its settings, its last seq or its balances differ after the conversion");
        return Err(MigrateError::Verification(why));
    };
    Ok(JournalReport {
        name: name.clone(),
        group: ledger.group(),
        entries: old.head.seq,
        balances: old.balances.len() as u64,
        checkpoint_seq,
        old_creation_hash: hex(&old.creation_hash),
        new_creation_hash: hex(&new.creation_hash()),
        old_chain_hash: hex(&old.head.chain_hash),
        new_chain_hash: hex(&new.head().chain_hash),
    })
}

fn has_balances_of(new: &Journal, old: &OldJournal) -> bool {
    let (mut page, mut expected) = (new.balances(None, None, BALANCE_PAGE, u64::MAX), old.balances.iter());
    while let Some(last) = page.last() {
        for row in &page {
            if expected.next() != Some((&balance_key(&row.account, row.currency.as_bytes()), &row.totals)) {
                return false;
            }
        }
        page = new.balances(None, Some((&last.account, &last.currency)), BALANCE_PAGE, u64::MAX);
    }
    expected.next().is_none()
}

/// Finds the content under a key in the entries that are converted already. Repeated entries come in runs, so it keeps the hashes of the
/// last proposal that it has read.
#[derive(Default)]
struct Contents {
    journal: String,
    first_seq: u64,
    hashes: Vec<Hash>,
}

impl Contents {
    fn key_use(
        &mut self,
        ledger: &Ledger,
        writer: &Writer,
        journal: &str,
        entry: &EntryView<'_>,
    ) -> Result<KeyUse, LedgerError> {
        let Some(seq) = ledger.locate_key(journal, entry.key())? else { return Ok(KeyUse::Unused) };
        if self.hash(journal, seq).is_none() {
            let mark = ledger.locate(journal, seq)?.ok_or(LedgerError::MarkMismatch)?;
            *self = Self::read(writer, journal, &mark)?;
        }
        let known = self.hash(journal, seq).ok_or(LedgerError::MarkMismatch)?;
        Ok(if *known == entry.hasher().content_hash() { KeyUse::SameContent } else { KeyUse::OtherContent })
    }

    fn hash(&self, journal: &str, seq: u64) -> Option<&Hash> {
        let at = usize::try_from(seq.checked_sub(self.first_seq)?).ok()?;
        self.hashes.get(at).filter(|_| self.journal == journal)
    }

    fn read(writer: &Writer, journal: &str, mark: &Mark) -> Result<Self, LedgerError> {
        let payload =
            writer.payload(mark.log_index).map_err(|error| LedgerError::Index(error.to_string()))?;
        let payload = payload.ok_or(LedgerError::MarkMismatch)?;
        let hashes =
            entries_of(mark, &payload, journal)?.map(|stored| stored.map(|stored| stored.content_hash));
        Ok(Self {
            journal: journal.to_owned(),
            first_seq: mark.first_seq,
            hashes: hashes.collect::<Result<_, _>>()?,
        })
    }
}
