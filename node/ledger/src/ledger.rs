//! The ledger: the replicated state of one Raft group. Synchronous and pure: no clock, no I/O, no tokio, no gRPC.
//!
//! Invariants:
//! - The state depends only on the applied log entries: the same log gives the same digest on every replica.
//! - A journal's sequence numbers have no gaps, its chain hash commits to every entry, and one key makes one entry for ever
//!   (G2-G4).
//! - A request is applied completely or not at all.
//! - Entries are not stored here: a [`Mark`] tells which proposal holds them, and [`entries_of`] rebuilds them from its bytes.
//!
//! A module uses only those that stand below it here.
//!
//! | module | purpose |
//! |---|---|
//! | `digest` | a hash over the whole state, for tests and checks |
//! | `checkpoint` | writes the state to the index, and restores it |
//! | `tally` | a running digest, which replicas compare |
//! | `hashing` | hashes the entries of a proposal together |
//! | `days` | reads sessions, and computes the files of business dates |
//! | `rules` | judges entries, and carries them out |
//! | `journal` | a journal's state: accounts, balances, holds, sessions and keys |
//! | `command` | encodes proposals, validates requests |
//! | `names` | the keys, accounts and participants that an entry names |
//! | `cluster` | the state that belongs to no journal |
//! | `storage` | the containers and layouts in which the state is stored |

mod checkpoint;
mod cluster;
mod command;
mod days;
mod digest;
mod hashing;
mod journal;
mod names;
mod rules;
mod storage;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use tercet_proto::canonical::{CreationRecord, EntryResult, Hash, HashedEntry, JournalSettings};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::{may_follow, may_revise};
use tercet_proto::v1::HashAlgorithm;

pub use checkpoint::Checkpoint;
pub use checkpoint::legacy::{Conversion, ConversionError, Unconverted, needs_conversion};
pub use checkpoint::turn::CheckpointTurn;
pub use cluster::abandoned::{describe_history, history_id};
pub use cluster::access::AccessText;
pub use cluster::operations::{Operation, Operations, Preference};
pub use cluster::policies::{Policies, Ruling};
pub use cluster::rebirth::Rebirth;
pub use cluster::regime::{Degraded, RegimeState, budget_spent, budget_too_small};
pub use command::HeldReturn;
pub use command::adoption_batch::{Adoptee, Adoption, AdoptionBatch};
pub use command::{
    AppendView, Command, CommandView, Commands, Entries, PROPOSAL_VERSION, PreparedCommand, ProposalBuilder,
    ProposalHeader, ProposalView,
};
pub use days::day_builder::DayBuilder;
pub use days::day_file::{BLOCK_ENTRIES, DayBlock, DayHeader, DayPage, DaySummary, Part, Term};
pub use days::outlook::Opening;
pub use journal::accounts::Account;
pub use journal::balances::{Available, AvailablePage};
pub use journal::balances::{BalancePage, BalanceRow, BalanceSnapshot, SnapshotPage, Totals};
pub use journal::days::{Booking, PositionRow, Session, SessionRecord};
pub use journal::marks::IndexedEntries;
pub use journal::marks::{Mark, MarkEntries, Passed, StoredView, Unhashed, entries_of};
pub use journal::reversals::Undone;
pub use journal::seals::Seal;
pub use journal::timeouts::TimeoutPeriod;
pub use journal::{Head, JOURNALS_AT_ONCE, Journal};
pub use names::{Name, NameKind, names_of};
pub use rules::append::EntryOutcome;
pub use rules::conditions::UnknownName;
pub use rules::lookalikes::{NamesInFlight, Screened};
pub use rules::repeated::doubt_refusal;
pub use rules::timed_holds::{DueHolds, HoldSurvey, TimedHolds};
pub use rules::wording::RefusedEntry;
pub use storage::store::{IndexFault, KeyIndex, LedgerError, Pair};
pub use storage::tables::{NewTable, TableSet, listed_table, listed_tables};

use cluster::abandoned::Abandoned;
use cluster::catalog::Catalog;
pub use cluster::catalog::{Cluster, OpenedEpoch, Registered, stored_rebirth};
use hashing::Unchained;
use journal::keys::Keys;
use journal::marks::{MarkReader, WHOLE_COMMAND};
use rules::append::Declined;
use rules::booking::Effects;
use rules::odd_names::OddNames;
use tally::Tally;

use crate::epoch::Epoch;
use crate::placement::Class;

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// An append was carried out: one outcome per entry, in the request's order.
    Appended {
        /// The journal.
        journal: Arc<str>,
        /// The class of its new entries.
        class: Class,
        /// The entries.
        entries: Vec<EntryOutcome>,
    },
    /// The command was refused; nothing changed.
    Refused(Refusal),
    /// An append whose entries are about others; nothing changed. Those others are applied by now, so the leader can add their contents as
    /// witnesses, and propose it again.
    Unwitnessed,
    /// A journal was created.
    JournalCreated {
        /// Its name.
        journal: Arc<str>,
    },
    /// The journal already existed, with the same settings.
    JournalExisted {
        /// Its name.
        journal: Arc<str>,
    },
    /// A journal's group is known.
    JournalMapped {
        /// The journal's name.
        name: String,
        /// The group that keeps it.
        group: u32,
        /// Whether this command has chosen it.
        new: bool,
    },
    /// The cluster is formed.
    ClusterFormed {
        /// Its id: the first one that was proposed.
        cluster_id: [u8; 16],
        /// The number of groups.
        groups: u32,
        /// Whether this command has formed it.
        new: bool,
    },
    /// The proposed topology is in force.
    TopologySet {
        /// Its version.
        version: u64,
    },
    /// The cluster's level is known.
    LevelRaised {
        /// The level, which is at least the proposed one.
        level: u16,
    },
    /// The group's epoch is known.
    EpochOpened {
        /// Its number, which is at least the proposed one.
        number: u64,
    },
    /// A node id is bound to a data directory.
    NodeRegistered {
        /// The node.
        node_id: u64,
        /// The directory's number: the first one that was proposed.
        incarnation: u64,
        /// Whether this command has bound it.
        new: bool,
    },
    /// The proposed policy for class `geo` is in force, or will be.
    PolicySet {
        /// Whether this command has changed the policy.
        new: bool,
    },
    /// The planned operation, the preference for leadership or the access table is as proposed.
    OperationSet,
    /// The regime of the remote site matches the record.
    RegimeSet {
        /// Whether this command has changed it.
        new: bool,
    },
}

/// The replicated state of one group.
pub struct Ledger {
    group: u32,
    /// (term, index)
    applied: Option<(u64, u64)>,
    recorded_at_us: i64,
    city_watermark: u64,
    geo_watermark: u64,
    /// The last log index that was proposed without the zones that a takeover had given up. It is shown without the remote site.
    alone_through: u64,
    journals: Vec<Journal>,
    by_name: BTreeMap<Arc<str>, usize>,
    /// The accounts of all journals. Nothing ever frees one.
    accounts: usize,
    keys: Keys,
    odd_names: OddNames,
    catalog: Catalog,
    abandoned: Abandoned,
    policies: Policies,
    regime: RegimeState,
    tally: Tally,
    checkpointing: bool,
    checkpointed: Option<(u64, u64)>,
    /// The number of entries when the last checkpoint began.
    checkpointed_entries: u64,
    /// The bytes of the proposals that were applied since then.
    bytes_since_checkpoint: u64,
    /// Whether an error has left the state half-applied.
    failed: bool,
    /// How many DAY_SEAL entries were applied since this state was made or restored.
    seals_applied: u64,
    /// The log index at which a class was raised last, since the ledger was opened.
    class_raised_at: u64,
}

/// The effect of a proposal on one journal so far.
struct Touched {
    journal: usize,
    head: Head,
    skipped: Vec<(u32, u32)>,
    /// The numbers of the entries that are recorded as refused, and why.
    refused: Vec<(u64, EntryResult)>,
    /// The numbers of the entries from which on they lie in another session. Only of a journal with sessions.
    bookings: Vec<(u64, Booking)>,
}

/// A proposal while it is applied.
struct Batch<'p> {
    log_index: u64,
    touched: Vec<Touched>,
    /// Appends to journals that did not exist at that point: (journal, command).
    missed: Vec<(&'p str, u32)>,
    /// The entries of the appends that are not applied yet.
    entries: &'p [HashedEntry<'p>],
    /// Their keys.
    keys: &'p [Option<journal::keys::JournalKey>],
    witnesses: &'p [rules::append::Witness<'p>],
    unchained: Vec<Unchained<'p>>,
}

impl Ledger {
    /// The state of an empty log. `keys` must not contain anything of this group; use [`Ledger::restore`] if it does.
    #[must_use]
    pub fn new(group: u32, keys: Arc<dyn KeyIndex>) -> Self {
        Self {
            group,
            applied: None,
            recorded_at_us: 0,
            city_watermark: 0,
            geo_watermark: 0,
            alone_through: 0,
            journals: Vec::new(),
            by_name: BTreeMap::new(),
            accounts: 0,
            keys: Keys::new(group, keys),
            odd_names: OddNames::default(),
            catalog: Catalog::default(),
            abandoned: Abandoned::default(),
            policies: Policies::default(),
            regime: RegimeState::default(),
            tally: Tally::default(),
            checkpointing: false,
            checkpointed: None,
            checkpointed_entries: 0,
            bytes_since_checkpoint: 0,
            failed: false,
            seals_applied: 0,
            class_raised_at: 0,
        }
    }

    /// The prefix of all index keys of a group.
    #[must_use]
    pub fn key_prefix(group: u32) -> [u8; 4] {
        group.to_be_bytes()
    }

    /// Applies a proposal: one outcome per command, in order.
    ///
    /// # Errors
    /// The index does not follow the applied one; the proposal cannot be decoded; the index fails. After the last two errors the
    /// ledger accepts no more entries, because the state may be half-applied.
    pub fn apply(&mut self, term: u64, index: u64, payload: &[u8]) -> Result<Vec<Outcome>, LedgerError> {
        self.check_next(index)?;
        // Stays set after an error or a panic: no checkpoint may keep what is half-applied.
        self.failed = true;
        let outcomes = self.apply_proposal(index, payload)?;
        self.failed = false;
        // A cut counts as a quarter of a checkpoint's bytes. Otherwise a quiet group falls many units behind, and copies them after a kill.
        let of_cut = || self.keys.tables.files().map_or(0, |files| files.options().checkpoint_bytes / 4);
        let bytes = if outcomes.is_empty() { of_cut() } else { payload.len() as u64 };
        self.bytes_since_checkpoint = self.bytes_since_checkpoint.saturating_add(bytes);
        self.passed(term, index);
        Ok(outcomes)
    }

    /// Skips a log entry that is not a proposal: a blank one or a membership.
    ///
    /// # Errors
    /// The index is not above the applied one.
    pub fn apply_other(&mut self, term: u64, index: u64) -> Result<(), LedgerError> {
        self.ensure_whole()?;
        // Gaps are allowed, because a snapshot may end at one.
        if let Some((_, applied)) = self.applied.filter(|(_, applied)| *applied >= index) {
            return Err(LedgerError::NotNext { applied: Some(applied), got: index });
        }
        self.passed(term, index);
        Ok(())
    }

    fn passed(&mut self, term: u64, index: u64) {
        self.tally.applied(term, index);
        self.applied = Some((term, index));
    }

    /// Refuses to go on with a state that may be half-applied, or that lacks keys. Lookups ask, too: the node keeps serving after a lost table.
    fn ensure_whole(&self) -> Result<(), LedgerError> {
        self.keys.tables.ensure_whole()?;
        if self.failed { Err(LedgerError::Failed) } else { Ok(()) }
    }

    fn check_next(&self, index: u64) -> Result<(), LedgerError> {
        self.ensure_whole()?;
        match self.applied {
            Some((_, applied)) if applied.checked_add(1) != Some(index) => {
                Err(LedgerError::NotNext { applied: Some(applied), got: index })
            }
            _ => Ok(()),
        }
    }

    fn apply_proposal(&mut self, log_index: u64, payload: &[u8]) -> Result<Vec<Outcome>, LedgerError> {
        let proposal = ProposalView::parse(payload)?;
        let header = proposal.header();
        self.recorded_at_us = self.recorded_at_us.max(header.leader_clock_us);
        self.city_watermark = self.city_watermark.max(header.city_watermark);
        self.geo_watermark = self.geo_watermark.max(header.geo_watermark);
        self.regime.placed(self.geo_watermark);
        if self.catalog.is_alone() {
            self.alone_through = log_index - 1;
        }
        self.policies.placed(self.geo_watermark);
        // A command has at least five bytes, so the payload bounds the count.
        let mut commands = Vec::with_capacity(usize::try_from(proposal.command_count()).unwrap_or(0));
        for command in proposal.commands() {
            commands.push(command?);
        }
        let entries = &hashing::read_entries(&commands)?;
        let witnesses = &hashing::read_witnesses(&commands);
        let keys = &self.keys_of(&commands, entries);
        self.count_closings(entries);
        let mut batch = Batch {
            log_index,
            touched: Vec::new(),
            missed: Vec::new(),
            entries,
            keys,
            witnesses,
            unchained: Vec::new(),
        };
        let mut outcomes = Vec::with_capacity(commands.len());
        for (number, command) in (0_u32..).zip(commands) {
            outcomes.push(match command {
                CommandView::Append(append) => self.apply_append(&mut batch, number, &append)?,
                CommandView::Other(command) => {
                    let outcome = self.apply_command(log_index, command)?;
                    self.tally.outcome(&outcome);
                    outcome
                }
            });
        }
        hashing::extend_chains(&batch.unchained, &mut outcomes, &mut self.journals);
        self.add_marks(batch);
        let (made, commands) = (outcomes.len(), proposal.command_count());
        assert!(
            u32::try_from(made) == Ok(commands),
            "entry {log_index}: {made} outcomes of {commands} commands"
        );
        Ok(outcomes)
    }

    /// The key of each of a proposal's entries, if its journal exists yet.
    fn keys_of<'p>(
        &self,
        commands: &[CommandView<'p>],
        entries: &[HashedEntry<'p>],
    ) -> Vec<Option<journal::keys::JournalKey>> {
        let (mut keys, mut entries) = (Vec::with_capacity(entries.len()), entries.iter());
        for append in hashing::appends(commands) {
            let journal = self.journal(append.journal());
            let own = entries.by_ref().take(append.entry_count() as usize);
            keys.extend(own.map(|entry| self.keys.journal_key(journal?.id, entry.view.key())));
        }
        self.keys.ask_tables(&mut keys);
        keys
    }

    fn apply_append<'p>(
        &mut self,
        batch: &mut Batch<'p>,
        number: u32,
        append: &AppendView<'p>,
    ) -> Result<Outcome, LedgerError> {
        let (entries, keys, witnesses);
        (entries, batch.entries) = batch.entries.split_at(append.entry_count() as usize);
        (keys, batch.keys) = batch.keys.split_at(entries.len());
        (witnesses, batch.witnesses) = batch.witnesses.split_at(append.witness_count());
        let shown_from = self.shown_from();
        let found = self.by_name.get(append.journal()).copied();
        let Some((at, journal)) = found.and_then(|at| Some((at, self.journals.get_mut(at)?))) else {
            batch.missed.push((append.journal(), number));
            return Ok(Outcome::Refused(journal_not_found(append.journal())));
        };
        let class = Class::of_request(append.class(), journal.classes().at(batch.log_index));
        let (log_index, now_us) = (batch.log_index, self.recorded_at_us);
        let regime = &mut self.regime;
        let touched = batch.touch(at, journal.head);
        // After a takeover no append waits for the lost zones, so no budget is spent on working without them.
        let spends = class == Class::Geo && !self.catalog.is_alone();
        let admit = |journal: &Journal, effects: &Effects, new: u64| {
            if spends && new > 0 {
                regime.admit(log_index, |cost| effects.charge(journal, new, cost))
            } else {
                Ok(())
            }
        };
        journal.balances.begin(log_index, shown_from, journal.days.dates());
        let others = self.accounts - journal.account_count();
        journal.limit_accounts(others);
        let (balances_before, last_seal) = (journal.balances.len(), journal.last_sealed());
        let request = rules::append::Request { view: append, entries, keys, witnesses };
        let applied = rules::append::append(journal, &mut self.keys, request, (log_index, now_us), admit)?;
        self.accounts = others + journal.account_count();
        self.seals_applied += u64::from(journal.last_sealed() != last_seal);
        self.class_raised_at = self.class_raised_at.max(journal.classes().geo_after.unwrap_or(0));
        let declined = match applied {
            Ok(appended) => {
                if journal.adoption().is_some() {
                    rules::adoption::adopt_appended(journal, &mut self.keys, request, &appended.entries)?;
                }
                self.odd_names.note_append(journal, entries, &appended.entries, balances_before);
                touched.skipped.extend(appended.skipped.into_iter().map(|entry| (number, entry)));
                touched.refused.extend(appended.refused);
                if journal.days.has_sessions() {
                    touched.note_bookings(&appended.entries);
                }
                let (command, author) = (number as usize, append.author());
                batch.unchained.push(Unchained { command, journal: at, author, entries });
                return Ok(Outcome::Appended {
                    journal: journal.name.clone(),
                    class,
                    entries: appended.entries,
                });
            }
            Err(declined) => declined,
        };
        touched.skipped.push((number, WHOLE_COMMAND));
        Ok(match declined {
            Declined::Refused(refusal) => Outcome::Refused(refusal),
            Declined::Unwitnessed => Outcome::Unwitnessed,
        })
    }

    /// Records where the proposal's new entries are.
    fn add_marks(&mut self, batch: Batch<'_>) {
        for touched in batch.touched {
            let Some(journal) = self.journals.get_mut(touched.journal) else { continue };
            let (before, now) = (touched.head.seq, journal.head.seq);
            assert!(before <= now, "journal {}: entry {now} is the newest after {before}", journal.name);
            // A proposal is far smaller than 2^32 entries.
            let count = u32::try_from(journal.head.seq - touched.head.seq).unwrap_or(u32::MAX);
            if count == 0 {
                continue;
            }
            let balances = journal.balances.take_weight();
            self.tally.head(journal.id, journal.head.seq, &journal.head.chain_hash, balances);
            let mut skipped = touched.skipped;
            let missed = batch.missed.iter().filter(|(name, _)| *name == &*journal.name);
            skipped.extend(missed.map(|(_, number)| (*number, WHOLE_COMMAND)));
            skipped.sort_unstable();
            // A position is smaller than `count`.
            let position = |seq: u64| u32::try_from(seq - touched.head.seq - 1).unwrap_or(u32::MAX);
            let refused: Box<[_]> =
                touched.refused.into_iter().map(|(seq, result)| (position(seq), result)).collect();
            let bookings: Box<[_]> =
                touched.bookings.into_iter().map(|(seq, booking)| (position(seq), booking)).collect();
            journal.changed_index = batch.log_index;
            journal.marks.push(Mark {
                first_seq: touched.head.seq + 1,
                count,
                log_index: batch.log_index,
                recorded_at_us: self.recorded_at_us,
                chain_before: touched.head.chain_hash,
                skipped: (!skipped.is_empty()).then(|| skipped.into_boxed_slice()),
                refused: (!refused.is_empty()).then_some(refused),
                bookings: (!bookings.is_empty()).then_some(bookings),
            });
        }
    }

    fn apply_command(&mut self, log_index: u64, command: Command) -> Result<Outcome, LedgerError> {
        let anywhere = matches!(
            command,
            Command::CreateJournal(_)
                | Command::CreateJournalWithPlainNames(_)
                | Command::OpenEpoch(_)
                | Command::CloseAlone { .. }
                | Command::SetRegime { .. }
                | Command::SetPolicy { .. }
                | Command::DegradedFor { .. }
                | Command::Rebirth(_)
                | Command::AdoptEntries(_)
        );
        if self.group != 0 && !anywhere {
            let message = format!("group {} does not keep the cluster's catalog; group 0 does", self.group);
            return Ok(Outcome::Refused(Refusal::new(Reason::RequestMalformed, "", message)));
        }
        Ok(match command {
            Command::AdoptEntries(batch) => self.apply_adoption(&batch)?,
            Command::CreateJournal(settings) => self.create_journal(log_index, settings, false),
            Command::CreateJournalWithPlainNames(settings) => self.create_journal(log_index, settings, true),
            Command::MapJournal { name } => {
                let (group, new) = self.catalog.map(self.group, &name);
                Outcome::JournalMapped { name, group, new }
            }
            Command::AdoptJournal { name, group } => {
                let (group, new) = self.catalog.adopt(self.group, &name, group);
                Outcome::JournalMapped { name, group, new }
            }
            Command::FormCluster { cluster_id, topology } => {
                let (cluster, new) = self.catalog.form(self.group, log_index, cluster_id, *topology);
                Outcome::ClusterFormed { cluster_id: cluster.id, groups: cluster.topology.groups, new }
            }
            Command::Rebirth(rebirth) => {
                let (cluster_id, groups) = (rebirth.cluster_id, rebirth.topology.groups);
                self.catalog.rebirth(self.group, log_index, *rebirth);
                self.policies.clear();
                self.regime.clear();
                Outcome::ClusterFormed { cluster_id, groups, new: true }
            }
            Command::SetTopology { follows, topology } => {
                let set = self.catalog.set_topology(self.group, log_index, follows, *topology, may_follow);
                set.map_or_else(Outcome::Refused, |version| Outcome::TopologySet { version })
            }
            Command::ReviseTopology { follows, topology } => {
                let set = self.catalog.set_topology(self.group, log_index, follows, *topology, may_revise);
                set.map_or_else(Outcome::Refused, |version| Outcome::TopologySet { version })
            }
            Command::RaiseLevel { level, outside } => {
                match self.catalog.raise_level(self.group, log_index, level, &outside) {
                    Ok(level) => Outcome::LevelRaised { level },
                    Err(refusal) => Outcome::Refused(refusal),
                }
            }
            Command::CloseAlone { epoch } => {
                self.catalog.close_alone(self.group, epoch);
                Outcome::EpochOpened { number: self.epoch() }
            }
            Command::SetPreference(preference) => {
                let set = self.catalog.operate(self.group, |cluster| {
                    (cluster.version, cluster.operations.preference) = (log_index, preference);
                    Ok(())
                });
                set.map_or_else(Outcome::Refused, |()| Outcome::OperationSet)
            }
            Command::SetOperation { id, lasts_ms, what } => {
                let (epoch, now_us) = (self.epoch(), self.recorded_at_us);
                let lasts_us = i64::try_from(lasts_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
                let next = Operation { id, epoch, until_us: now_us.saturating_add(lasts_us), what };
                let set = self.catalog.operate(self.group, |cluster| cluster.operations.set(next, now_us));
                set.map_or_else(Outcome::Refused, |()| Outcome::OperationSet)
            }
            Command::SetAccess { follows, toml } => {
                let set = self.catalog.set_access(self.group, log_index, follows, toml);
                set.map_or_else(Outcome::Refused, |()| Outcome::OperationSet)
            }
            Command::RecordHistory(encoded) => self.record_history(log_index, &encoded),
            Command::OpenEpoch(record) => {
                self.abandon_epoch(log_index, &record);
                let policies = self.policies.clone();
                let number = self.catalog.open_epoch(self.group, log_index, *record, policies);
                Outcome::EpochOpened { number }
            }
            Command::RegisterNode { node_id, registered } => {
                let (incarnation, new) = self.catalog.register(self.group, node_id, registered);
                Outcome::NodeRegistered { node_id, incarnation, new }
            }
            Command::SetEncryption { node_id, expected } => {
                self.catalog.set_encryption(self.group, node_id, expected);
                Outcome::OperationSet
            }
            Command::DegradedFor { since_index, elapsed_ms } => {
                self.regime.lasted(since_index, elapsed_ms);
                Outcome::RegimeSet { new: false }
            }
            Command::SetPolicy { policy, at_once } => {
                Outcome::PolicySet { new: self.policies.set(log_index, policy, at_once) }
            }
            Command::SetRegime { degraded: None, reason } => {
                Outcome::RegimeSet { new: self.regime.restore(reason) }
            }
            Command::SetRegime { degraded: Some(budget), reason } => {
                match self.regime.degrade(log_index, reason, budget) {
                    Ok(new) => Outcome::RegimeSet { new },
                    Err(refusal) => Outcome::Refused(refusal),
                }
            }
        })
    }

    fn create_journal(&mut self, log_index: u64, settings: JournalSettings, plain_names: bool) -> Outcome {
        if let Some(journal) = self.journal(&settings.name) {
            let names = (journal.options.plain_names != plain_names).then_some("plain_names");
            return match different_setting(journal.settings(), &settings).or(names) {
                None => Outcome::JournalExisted { journal: journal.name.clone() },
                Some(field) => {
                    let message = format!("journal {:?} exists, and differs in {field}", settings.name);
                    Outcome::Refused(Refusal::new(Reason::JournalExists, field, message))
                }
            };
        }
        let Ok(id) = u32::try_from(self.journals.len()) else {
            let message = "the group has as many journals as it can";
            return Outcome::Refused(Refusal::new(Reason::Overloaded, "name", message));
        };
        let creation = CreationRecord {
            settings,
            algorithm: HashAlgorithm::Sha256,
            group: self.group,
            created_at_us: self.recorded_at_us,
        };
        let mut journal = Journal::create(id, creation, log_index);
        journal.options.plain_names = plain_names;
        self.tally.head(id, journal.head.seq, &journal.head.chain_hash, 0);
        let journal = self.add_journal(journal);
        Outcome::JournalCreated { journal }
    }

    fn add_journal(&mut self, journal: Journal) -> Arc<str> {
        let (name, count) = (journal.name.clone(), self.journals.len());
        assert!(usize::try_from(journal.id) == Ok(count), "journal {name} has id {} of {count}", journal.id);
        self.by_name.insert(name.clone(), self.journals.len());
        self.journals.push(journal);
        name
    }

    /// A number that changes whenever an amendment raises a journal's class.
    #[must_use]
    pub const fn class_raised_at(&self) -> u64 {
        self.class_raised_at
    }

    /// The group's number.
    #[must_use]
    pub const fn group(&self) -> u32 {
        self.group
    }

    /// (term, index) of the last applied log entry.
    #[must_use]
    pub const fn applied(&self) -> Option<(u64, u64)> {
        self.applied
    }

    /// A number for the state after the entry at `index`. It is equal on all replicas that have made the same of the log. None if
    /// the entry is not applied yet, or is too old.
    #[must_use]
    pub fn tally_at(&self, index: u64) -> Option<u64> {
        self.tally.at(index)
    }

    /// The newest recorded time, microseconds since 1970.
    #[must_use]
    pub const fn recorded_at_us(&self) -> i64 {
        self.recorded_at_us
    }

    /// A lower bound of the watermark for class `city`, learnt from proposals.
    #[must_use]
    pub const fn city_watermark(&self) -> u64 {
        self.city_watermark
    }

    /// A lower bound of the watermark for class `geo`, learnt from proposals.
    #[must_use]
    pub const fn geo_watermark(&self) -> u64 {
        self.geo_watermark
    }

    /// The log index from which on balances of class `geo` can be shown as they were. Everything up to there may be shown.
    #[must_use]
    pub fn shown_from(&self) -> u64 {
        self.geo_watermark.max(self.alone_through)
    }

    /// The access table; group 0 only.
    #[must_use]
    pub const fn access(&self) -> &AccessText {
        &self.catalog.access
    }

    /// The operators' settings for class `geo`.
    #[must_use]
    pub const fn policies(&self) -> &Policies {
        &self.policies
    }

    /// The regime of the remote site.
    #[must_use]
    pub const fn regime(&self) -> &RegimeState {
        &self.regime
    }

    /// The log index of a journal's newest change at or below `log_index`: its newest entry there, or its creation. 0 if there is
    /// none.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn changed_at(&self, journal: &str, log_index: u64) -> Result<u64, LedgerError> {
        self.ensure_whole()?;
        let Some(journal) = self.journal(journal).filter(|journal| journal.created_index <= log_index) else {
            return Ok(0);
        };
        if journal.changed_index <= log_index {
            return Ok(journal.changed_index);
        }
        let newest = self.marks_of(journal).newest_at(log_index)?;
        Ok(newest.map_or(journal.created_index, |mark| mark.log_index))
    }

    /// Whether any journal was created or has changed after this log index.
    #[must_use]
    pub fn has_changed_after(&self, log_index: u64) -> bool {
        self.journals.iter().any(|journal| journal.changed_index > log_index)
    }

    /// Returns a journal of this group.
    #[must_use]
    pub fn journal(&self, name: &str) -> Option<&Journal> {
        self.journals.get(*self.by_name.get(name)?)
    }

    /// The journals after the name `after`, sorted by name. None: from the first.
    pub fn journals(&self, after: Option<&str>) -> impl Iterator<Item = &Journal> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name.range::<str, _>((from, Bound::Unbounded)).filter_map(|(_, at)| self.journals.get(*at))
    }

    /// The number of journals in this group.
    #[must_use]
    pub fn journal_count(&self) -> u64 {
        self.journals.len() as u64
    }

    /// The number of accounts in this group's journals, as [`MAX_ACCOUNTS`](tercet_proto::limits::MAX_ACCOUNTS) counts them.
    #[must_use]
    pub const fn account_count(&self) -> usize {
        self.accounts
    }

    /// The number of entries in this group's journals.
    #[must_use]
    pub fn entry_count(&self) -> u64 {
        self.journals.iter().fold(0, |sum, journal| sum.saturating_add(journal.head.seq))
    }

    /// The mark of the entry with this sequence number. None if the journal has no such entry.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn locate(&self, journal: &str, seq: u64) -> Result<Option<Mark>, LedgerError> {
        self.ensure_whole()?;
        self.journal(journal).map_or(Ok(None), |journal| self.marks_of(journal).locate(seq))
    }

    /// The sequence number of the entry with this key. None if the journal has no such entry.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn locate_key(&self, journal: &str, key: &str) -> Result<Option<u64>, LedgerError> {
        self.ensure_whole()?;
        let Some(key) = self.journal(journal).and_then(|journal| self.keys.journal_key(journal.id, key))
        else {
            return Ok(None);
        };
        Ok(self.keys.find(&key)?.map(|record| record.seq()))
    }

    /// The journal's head as of a log index. A read may show this head when that index is the highest placed one. None if the
    /// journal did not exist then.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn head_at(&self, journal: &str, log_index: u64) -> Result<Option<Head>, LedgerError> {
        self.ensure_whole()?;
        let Some(journal) = self.journal(journal).filter(|journal| journal.created_index <= log_index) else {
            return Ok(None);
        };
        // Most journals have not changed lately. Searching the index for all of them took too long to keep entries waiting.
        if journal.changed_index <= log_index {
            return Ok(Some(journal.head));
        }
        let marks = self.marks_of(journal);
        let seq = marks.newest_at(log_index)?.map_or(0, |mark| mark.last_seq());
        let chain_hash: Hash = match marks.locate(seq + 1)? {
            Some(next) => next.chain_before,
            None => return Err(LedgerError::Corrupt("a mark is missing")),
        };
        Ok(Some(Head { seq, chain_hash }))
    }

    /// A session of a journal, with its positions. 0: the open one. None: there is no such journal or session.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn session(&self, journal: &str, number: u32) -> Result<Option<SessionRecord>, LedgerError> {
        self.ensure_whole()?;
        self.journal(journal).map_or(Ok(None), |journal| journal.session(number, &self.keys))
    }

    /// [`Ledger::session`] without the positions.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn session_header(&self, journal: &str, number: u32) -> Result<Option<Session>, LedgerError> {
        self.ensure_whole()?;
        self.journal(journal).map_or(Ok(None), |journal| journal.session_header(number, &self.keys))
    }

    /// What reversals and returns have undone of an entry with these postings.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn undone(&self, journal: &str, seq: u64) -> Result<Option<Undone>, LedgerError> {
        self.ensure_whole()?;
        self.journal(journal).map_or(Ok(None), |journal| journal.undone(seq, &self.keys))
    }

    fn marks_of<'a>(&'a self, journal: &'a Journal) -> MarkReader<'a> {
        journal.mark_reader(&self.keys)
    }

    /// The tables that hold its older keys and marks.
    #[must_use]
    pub const fn tables(&self) -> &TableSet {
        &self.keys.tables
    }

    /// The tables, for whoever merges them and loads their filters.
    pub const fn tables_mut(&mut self) -> &mut TableSet {
        &mut self.keys.tables
    }

    /// Whether entries count without the zones that the last takeover has given up.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.catalog.is_alone()
    }

    /// The number of the epoch that the log has reached. After a takeover every append asks for it.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.catalog.epochs.keys().next_back().copied().unwrap_or(Epoch::FIRST.number)
    }

    /// Like [`Ledger::epoch`], but the takeovers of another cluster do not count. A restored log begins with those.
    #[must_use]
    pub fn epoch_in(&self, cluster_id: [u8; 16]) -> u64 {
        let is_own = self.catalog.newest_epoch().is_some_and(|opened| opened.record.cluster_id == cluster_id);
        if is_own { self.epoch() } else { Epoch::FIRST.number }
    }

    /// The log index of the newest [`Rebirth`]. None: the log has not been restored, as far as it is applied.
    #[must_use]
    pub const fn reborn_at(&self) -> Option<u64> {
        self.catalog.reborn_at
    }

    /// The takeovers that this group has gone through, oldest first.
    pub fn epochs(&self) -> impl Iterator<Item = &OpenedEpoch> {
        self.catalog.epochs.values()
    }

    /// Group 0: the cluster's id. None before the cluster is formed.
    #[must_use]
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.catalog.cluster.as_ref().map(|cluster| cluster.id)
    }

    /// Group 0: the number of groups that the cluster was formed with.
    #[must_use]
    pub fn cluster_groups(&self) -> Option<u32> {
        self.catalog.cluster.as_ref().map(|cluster| cluster.topology.groups)
    }

    /// Group 0: the replicated topology. None before the cluster is formed.
    #[must_use]
    pub const fn cluster(&self) -> Option<&Cluster> {
        self.catalog.cluster.as_ref()
    }

    /// Group 0: the group that keeps a journal.
    #[must_use]
    pub fn mapped_group(&self, journal: &str) -> Option<u32> {
        self.catalog.journals.get(journal).copied()
    }

    /// Group 0: the data directory (incarnation) that a node id is bound to.
    #[must_use]
    pub fn registered_incarnation(&self, node_id: u64) -> Option<u64> {
        self.registered(node_id).map(|known| known.incarnation)
    }

    /// Group 0: whether a node has had an encrypted data directory, and its operator has not chosen a plain one since.
    #[must_use]
    pub fn expects_encryption(&self, node_id: u64) -> bool {
        self.catalog.encrypted.contains(&node_id)
    }

    /// Group 0: a message about the nodes that keep the cluster from reaching `level`, and what to do. Nodes in `outside` are
    /// ignored. Empty: there are none.
    #[must_use]
    pub fn speaking_less(&self, level: u16, outside: &[u64]) -> String {
        self.catalog.speaking_less(level, outside)
    }

    /// The number of keys in tables. Their rows are more, because facts have rows, too.
    #[must_use]
    pub fn keys_in_tables(&self) -> u64 {
        let rows: u64 = self.tables().list().iter().map(|table| table.info().keys).sum();
        rows.min(self.entry_count().saturating_sub(self.keys.unstored()))
    }

    /// The level that this group's content needs. A restore records it, so it never changes for the same log.
    #[must_use]
    pub fn needed_level(&self) -> u16 {
        self.journals
            .iter()
            .map(|journal| journal.options.needed_level())
            .max()
            .unwrap_or(crate::level::legacy::FORMED)
    }

    /// Group 0: the data directory that a node id is bound to, with its last known start.
    #[must_use]
    pub fn registered(&self, node_id: u64) -> Option<Registered> {
        self.catalog.nodes.get(&node_id).copied().filter(|known| known.incarnation != 0)
    }
}

impl Batch<'_> {
    /// The journal's part of this proposal. `head` is the journal's head before the proposal, and is stored on the first touch.
    fn touch(&mut self, journal: usize, head: Head) -> &mut Touched {
        // A linear search: a proposal touches few journals, usually one.
        let at = match self.touched.iter().position(|touched| touched.journal == journal) {
            Some(at) => at,
            None => {
                let (skipped, refused, bookings) = (Vec::new(), Vec::new(), Vec::new());
                self.touched.push(Touched { journal, head, skipped, refused, bookings });
                self.touched.len() - 1
            }
        };
        &mut self.touched[at]
    }
}

impl Touched {
    /// Notes where new entries lie.
    fn note_bookings(&mut self, entries: &[EntryOutcome]) {
        for entry in entries {
            if let EntryOutcome::New { seq, booking, .. } = entry
                && self.bookings.last().is_none_or(|(_, last)| last != booking)
            {
                self.bookings.push((*seq, *booking));
            }
        }
    }
}

fn journal_not_found(name: &str) -> Refusal {
    Refusal::new(Reason::JournalNotFound, "journal", format!("there is no journal {name:?}"))
}

/// The first request field that differs from the known settings.
fn different_setting(known: &JournalSettings, asked: &JournalSettings) -> Option<&'static str> {
    if known.currencies != asked.currencies {
        Some("currencies")
    } else if known.class != asked.class {
        Some("default_class")
    } else if known.business_date != asked.business_date {
        Some("business_date")
    } else if known.rules.declared_accounts != asked.rules.declared_accounts {
        Some("accounts")
    } else if known.rules.rolls_late != asked.rules.rolls_late {
        Some("late")
    } else if known.rules.has_sessions != asked.rules.has_sessions {
        Some("days")
    } else {
        None
    }
}
