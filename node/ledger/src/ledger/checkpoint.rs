//! Checkpoints: turn the changes since the last checkpoint into sorted writes for the index, and restore the state from it.
//!
//! Invariants: a checkpoint lies between two log entries; restoring it and applying the log after its `applied` gives the same
//! state as never having stopped (the digest confirms it); everything in a checkpoint stays readable in memory while it is being
//! written; there is only one at a time.
//!
//! A million balances may have changed, and appends must not wait for all of them. So beginning one only marks what belongs to it, and
//! [`Ledger::fill_checkpoint`] takes that in small portions, between which entries are applied. What changes before its turn comes is saved first.
//!
//! | file | purpose |
//! |---|---|
//! | `turn` | when a replica writes a checkpoint |
//! | `editions` | numbers the facts that a checkpoint adds, and finds the newest |
//! | `hold_codec` | the bytes of an open hold |
//! | `legacy` | converts an index that was written below level 3 |

pub(super) mod editions;
pub(super) mod hold_codec;
pub(super) mod legacy;
pub(super) mod turn;

use std::sync::Arc;

use tercet_proto::canonical::HashedEntry;
use tercet_proto::v1::entry::Kind;
use tercet_storage::table::TableError;

use self::editions::NewFacts;
use self::hold_codec::{encode_hold, load_hold};
use self::turn::CheckpointTurn;
use super::command::adoption_batch::Adoption;
use super::journal::days::SessionRecord;
use super::journal::keys::Frozen;
use super::journal::marks::Mark;
use super::storage::facts::Fact;
use super::storage::kept::{Stored, Taken};
use super::storage::store::{self, KeyIndex, LedgerError, Pair, VALUE_VERSION};
use super::storage::store::{
    TAG_ACCOUNT, TAG_ADOPTION, TAG_BALANCE, TAG_BALANCE_LOG, TAG_FATE, TAG_HOLD, TAG_JOURNAL, TAG_MARK,
    TAG_META, TAG_NET, TAG_OPTIONS, TAG_POLICIES, TAG_REGIME, TAG_REVERSAL, TAG_SEAL, TAG_SESSION,
    TAG_SETTLEMENT, TAG_UNPLACED,
};
use crate::ledger::Ledger;
use crate::ledger::cluster::catalog::{Catalog, each};
use crate::ledger::cluster::policies::Policies;
use crate::ledger::cluster::regime::RegimeState;
use crate::ledger::journal::Journal;
use crate::ledger::journal::accounts::Accounts;
use crate::ledger::journal::balances::{BalanceLog, Terms, Totals, split};
use crate::ledger::journal::holds::Block;
use crate::ledger::tally::Tally;

/// How many balances, accounts or holds a checkpoint takes at once, in about a millisecond.
const ROWS_AT_ONCE: usize = 2_048;

/// Loads a pair of a journal: the part of its key behind the journal's id, and its value.
type Load<'l> = dyn FnMut(&mut Journal, &[u8], &[u8]) -> Result<(), LedgerError> + 'l;

/// The content of one checkpoint. Making it is cheap. [`Ledger::fill_checkpoint`], [`Checkpoint::write_table`] and then
/// [`Checkpoint::to_writes`] do the work, so call them in the background.
pub struct Checkpoint {
    /// (term, index) of the last log entry in it.
    pub applied: (u64, u64),
    group: u32,
    /// Everything except keys and what follows here. None: the key goes.
    writes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    keys: Arc<Frozen>,
    marks: Vec<(u32, Arc<Vec<Mark>>)>,
    facts: NewFacts,
    /// The journals whose balances, accounts and holds it still has to take.
    unfilled: Vec<u32>,
}

impl Checkpoint {
    /// Writes its keys, marks and facts as a durable table. Once that has succeeded, a further call does nothing.
    ///
    /// # Errors
    /// The table cannot be written. Nothing is lost: fill the checkpoint again, and call it again.
    pub fn write_table(&self) -> Result<(), TableError> {
        let marks = self.marks.iter();
        let marks = marks.flat_map(|(journal, marks)| marks.iter().map(|mark| mark.to_row(*journal)));
        self.keys.write_table(marks, |seed| self.facts.to_rows(seed))
    }

    /// The index writes, sorted by key. Commit them together.
    #[must_use]
    pub fn to_writes(&self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        assert!(self.unfilled.is_empty(), "a checkpoint is written before it is filled");
        let mut writes = self.writes.clone();
        writes.extend(self.keys.to_writes(self.group));
        writes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let twice = || writes.windows(2).find(|pair| pair[0].0 == pair[1].0);
        debug_assert!(twice().is_none(), "a checkpoint writes a key twice: {:?}", twice());
        writes
    }
}

impl Ledger {
    /// Takes the changes since the last checkpoint. None if there are none, if a checkpoint is still being written, or if the index has no
    /// [tables](KeyIndex::tables). The caller must write the result (never beyond what its log has flushed), retry until that succeeds, then call
    /// [`Ledger::finish_checkpoint`]. No other checkpoint contains these changes: the next one has only later ones.
    pub fn begin_checkpoint(&mut self) -> Option<Checkpoint> {
        let applied = self.applied?;
        let files = self.keys.tables.files()?.clone();
        if self.checkpointing || self.ensure_whole().is_err() || self.checkpointed == self.applied {
            return None;
        }
        let meta = self.encode_meta(applied);
        let name = [[TAG_META].as_slice(), &meta, &self.checkpointed_entries.to_le_bytes()].concat();
        self.checkpointing = true;
        self.checkpointed = self.applied;
        self.checkpointed_entries = self.entry_count();
        self.bytes_since_checkpoint = 0;
        let removed = self.catalog.take_removed();
        let mut pairs = self.catalog.take_changed();
        pairs.extend(self.abandoned.take_changed(self.group));
        pairs.push((store::prefix(self.group, TAG_META), meta));
        pairs.extend(self.odd_names.take_rows(self.group));
        if let Some(policies) = self.policies.take_changed() {
            pairs.push((store::prefix(self.group, TAG_POLICIES), policies));
        }
        if let Some(regime) = self.regime.take_changed() {
            pairs.push((store::prefix(self.group, TAG_REGIME), regime));
        }
        let mut writes: Vec<_> = pairs.into_iter().map(|(key, value)| (key, Some(value))).collect();
        writes.extend(removed.into_iter().map(|key| (key, None)));
        let (mut marks, mut facts) = (Vec::new(), NewFacts::default());
        let mut unfilled = Vec::new();
        let shown_from = self.shown_from();
        for journal in &mut self.journals {
            journal.balances.placed(shown_from);
            take_changed(journal, &mut writes);
            journal.balance_log.begin(&mut journal.balances, journal.since_cutoff.as_ref());
            journal.accounts.freeze();
            journal.hold_rows.begin();
            journal.holds.freeze();
            unfilled.push(journal.id);
            marks.extend(journal.marks.freeze().map(|frozen| (journal.id, frozen)));
            let closed = journal.days.closed.freeze();
            let stored = std::mem::replace(&mut journal.stored_session, journal.days.newest_number());
            if let Some(closed) = &closed {
                // These had rows while they were open.
                let key = |number| Fact { tag: TAG_SESSION, journal: journal.id, number }.key(self.group);
                writes.extend(closed.range(..=u64::from(stored)).map(|(number, _)| (key(*number), None)));
            }
            let taken: [(u8, Option<Arc<dyn Taken>>); 5] = [
                (TAG_SESSION, closed.map(|frozen| frozen as _)),
                (TAG_REVERSAL, journal.reversals.freeze().map(|frozen| frozen as _)),
                (TAG_SETTLEMENT, journal.settlements.freeze().map(|frozen| frozen as _)),
                (TAG_SEAL, journal.seals.freeze().map(|frozen| frozen as _)),
                (TAG_FATE, journal.fates.freeze().map(|frozen| frozen as _)),
            ];
            for (tag, values) in taken.into_iter().filter_map(|(tag, values)| Some((tag, values?))) {
                facts.add(tag, journal.id, values);
            }
        }
        let (group, keys) = (self.group, self.keys.freeze(files, &name));
        Some(Checkpoint { applied, group, writes, keys, marks, facts, unfilled })
    }

    /// Takes the next portion of what belongs to a checkpoint. False: it has everything, or [`Checkpoint::write_table`] tells what it lacks.
    pub fn fill_checkpoint(&mut self, checkpoint: &mut Checkpoint) -> bool {
        while let Some(journal) = checkpoint.unfilled.last() {
            let journal = usize::try_from(*journal).ok().and_then(|number| self.journals.get_mut(number));
            if journal.is_some_and(|journal| take_frozen(journal, &mut checkpoint.writes)) {
                return true;
            }
            checkpoint.unfilled.pop();
        }
        checkpoint.facts.number_some(&self.keys)
    }

    /// Like [`Ledger::begin_checkpoint`], and fills it at once: for callers that have the ledger for themselves.
    pub fn whole_checkpoint(&mut self) -> Option<Checkpoint> {
        let mut checkpoint = self.begin_checkpoint()?;
        while self.fill_checkpoint(&mut checkpoint) {}
        Some(checkpoint)
    }

    /// The current checkpoint is in the index. From now on its content is read from there.
    pub fn finish_checkpoint(&mut self) {
        assert!(self.checkpointing, "group {}: no checkpoint is being written", self.group);
        self.checkpointing = false;
        self.keys.thaw();
        for journal in &mut self.journals {
            journal.marks.thaw();
            journal.reversals.thaw();
            journal.settlements.thaw();
            journal.seals.thaw();
            journal.fates.thaw();
            journal.days.closed.thaw();
        }
    }

    /// Whether it is this replica's turn to write a checkpoint, and none is being written.
    #[must_use]
    pub fn is_checkpoint_due(&self, turn: CheckpointTurn) -> bool {
        // This is asked after each proposal, and counting all entries would visit every journal.
        let waiting = self.entries_since_checkpoint();
        let entries = self.checkpointed_entries.saturating_add(waiting);
        self.keys.tables.files().is_some_and(|files| {
            let is_due_by_bytes =
                turn.is_due_by_bytes(self.bytes_since_checkpoint, files.options().checkpoint_bytes);
            !self.checkpointing && (turn.is_due(entries, waiting) || is_due_by_bytes)
        })
    }

    /// A closed session keeps all its positions in memory until the next checkpoint, however small the entry is that closes it. So that entry
    /// counts as a share of a checkpoint's bytes.
    pub(crate) fn count_closings(&mut self, entries: &[HashedEntry<'_>]) {
        const CLOSINGS_MAX: u64 = 256;
        let closings =
            entries.iter().filter(|entry| matches!(entry.view.kind(), Kind::Cutoff | Kind::Session));
        let each =
            self.keys.tables.files().map_or(0, |files| files.options().checkpoint_bytes / CLOSINGS_MAX);
        let bytes = each.saturating_mul(closings.count() as u64);
        self.bytes_since_checkpoint = self.bytes_since_checkpoint.saturating_add(bytes);
    }

    /// (term, index) of the last log entry in the newest checkpoint that has begun.
    #[must_use]
    pub const fn checkpointed(&self) -> Option<(u64, u64)> {
        self.checkpointed
    }

    /// The number of entries that the next checkpoint would contain.
    #[must_use]
    pub fn entries_since_checkpoint(&self) -> u64 {
        self.keys.hot_len() as u64
    }

    pub(crate) fn encode_meta(&self, (term, index): (u64, u64)) -> Vec<u8> {
        let mut value = vec![VALUE_VERSION];
        value.extend_from_slice(&term.to_le_bytes());
        value.extend_from_slice(&index.to_le_bytes());
        value.extend_from_slice(&self.recorded_at_us.to_le_bytes());
        value.extend_from_slice(&self.city_watermark.to_le_bytes());
        value.extend_from_slice(&self.geo_watermark.to_le_bytes());
        value.extend_from_slice(&self.alone_through.to_le_bytes());
        value.extend_from_slice(&self.tally.now().to_le_bytes());
        value
    }

    /// The version of a group's checkpoint, if a newer program has written it.
    #[must_use]
    pub fn newer_checkpoint_version(group: u32, keys: &dyn KeyIndex) -> Option<u8> {
        let meta = keys.get(&store::prefix(group, TAG_META)).ok()??;
        meta.first().copied().filter(|version| *version > VALUE_VERSION)
    }

    /// Restores the state of the last checkpoint in `keys`, or that of an empty log if there is none. It reads no key that is in a table. If a
    /// table is missing or bad, the state is restored all the same, and its [tables](Ledger::tables) are lost.
    ///
    /// # Errors
    /// The index cannot be read, or was not written by a checkpoint: rebuild it from the log. It [needs a conversion](crate::ledger::needs_conversion).
    pub fn restore(group: u32, keys: Arc<dyn KeyIndex>) -> Result<Self, LedgerError> {
        let Some(meta) = keys.get(&store::prefix(group, TAG_META))? else {
            let mut empty = true;
            keys.scan_prefix(&Self::key_prefix(group), &mut |_, _| {
                empty = false;
                false
            })?;
            return if empty {
                Ok(Self::new(group, keys))
            } else {
                Err(LedgerError::Corrupt("the group's meta record is missing"))
            };
        };
        let mut ledger = Self::new(group, keys.clone());
        store::read_versioned(&meta, "meta record", |reader| {
            let (term, index) = (reader.u64("")?, reader.u64("")?);
            ledger.applied = Some((term, index));
            ledger.recorded_at_us = reader.i64("")?;
            ledger.city_watermark = reader.u64("")?;
            ledger.geo_watermark = reader.u64("")?;
            ledger.alone_through = reader.u64("")?;
            ledger.tally = Tally::restored(reader.u64("")?, index);
            Ok(())
        })?;
        ledger.checkpointed = ledger.applied;
        ledger.catalog = Catalog::restore(group, keys.as_ref())?;
        ledger.abandoned = crate::ledger::Abandoned::restore(group, keys.as_ref())?;
        if let Some(value) = keys.get(&store::prefix(group, TAG_POLICIES))? {
            ledger.policies = Policies::decode(&value)?;
        }
        if let Some(value) = keys.get(&store::prefix(group, TAG_REGIME))? {
            ledger.regime = RegimeState::decode(&value)?;
        }
        ledger.restore_journals(keys.as_ref())?;
        ledger.accounts = ledger.journals.iter().map(Journal::account_count).sum();
        ledger.checkpointed_entries = ledger.entry_count();
        ledger.journals.iter().for_each(|journal| ledger.odd_names.note_accounts(journal));
        ledger.keys.restore()?;
        ledger.odd_names.load_rows(group, keys.as_ref())?;
        Ok(ledger)
    }

    fn restore_journals(&mut self, index: &dyn KeyIndex) -> Result<(), LedgerError> {
        let mut open_sessions = Vec::new();
        each(self.group, TAG_JOURNAL, index, &mut |key, value| {
            let id = key.try_into().map(u32::from_be_bytes).map_err(|_| LedgerError::Corrupt("journal"))?;
            // Ids count from 0 without gaps.
            if usize::try_from(id) != Ok(self.journals.len()) {
                return Err(LedgerError::Corrupt("a journal is missing"));
            }
            let (journal, sessions) = Journal::decode(id, value)?;
            self.add_journal(journal);
            open_sessions.push(sessions);
            Ok(())
        })?;
        self.each_of_journals(TAG_OPTIONS, "options", index, &mut |journal, _, value| {
            journal.options.load(value)?;
            journal.follow_options();
            journal.days.widen(journal.options.currencies.len());
            Ok(())
        })?;
        self.each_of_journals(TAG_ADOPTION, "adoption", index, &mut |journal, _, value| {
            journal.options.adoption = Some(Adoption::decode(value)?);
            Ok(())
        })?;
        self.each_of_journals(TAG_ACCOUNT, "account", index, &mut |journal, _, value| {
            journal.accounts.load(value)
        })?;
        self.each_of_journals(TAG_BALANCE, "balance", index, &mut load_balance)?;
        for journal in &mut self.journals {
            let get =
                |key: &[u8]| index.get(&store::journal_key(self.group, TAG_BALANCE_LOG, journal.id, key));
            journal.since_cutoff = journal
                .balance_log
                .load(&mut journal.balances, &get, &|key| terms_of(&journal.accounts, key))?;
        }
        self.each_of_journals(TAG_NET, "net", index, &mut |journal, key, value| {
            journal.balances.load_net(key, value).ok_or(LedgerError::Corrupt("net"))
        })?;
        self.each_of_journals(TAG_HOLD, "hold", index, &mut |journal, key, value| {
            journal
                .hold_rows
                .load(key, value)?
                .into_iter()
                .try_for_each(|(seq, hold)| load_hold(journal, seq, hold))
        })?;
        self.each_of_journals(TAG_UNPLACED, "balance", index, &mut |journal, log_index, value| {
            let log_index = log_index.try_into().map(u64::from_be_bytes);
            let is_loaded = log_index.is_ok_and(|log_index| journal.balances.load_unplaced(log_index, value));
            if is_loaded { Ok(()) } else { Err(LedgerError::Corrupt("balance")) }
        })?;
        let shown_from = self.shown_from();
        for (journal, sessions) in self.journals.iter_mut().zip(open_sessions) {
            if journal.days.has_sessions() {
                load_sessions(journal, sessions, index)?;
                journal.renew_caps();
            }
            journal.balances.placed(shown_from);
        }
        Ok(())
    }

    /// Passes each pair of a tag to its journal, with the part of the key behind the journal's id.
    fn each_of_journals(
        &mut self,
        tag: u8,
        what: &'static str,
        index: &dyn KeyIndex,
        load: &mut Load<'_>,
    ) -> Result<(), LedgerError> {
        each(self.group, tag, index, &mut |key, value| {
            let (id, rest) = key.split_first_chunk::<4>().ok_or(LedgerError::Corrupt(what))?;
            let number = usize::try_from(u32::from_be_bytes(*id)).unwrap_or(usize::MAX);
            let journal = self.journals.get_mut(number).ok_or(LedgerError::Corrupt(what))?;
            load(journal, rest, value)
        })
    }
}

/// Takes the next portion of a journal's balances, accounts or holds. False: there is none.
fn take_frozen(journal: &mut Journal, writes: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>) -> bool {
    let group = journal.creation.group;
    let mut write =
        |tag, key: &[u8], value| writes.push((store::journal_key(group, tag, journal.id, key), value));
    if journal.balance_log.fill(&mut journal.balances, &mut write) {
        return true;
    }
    if let Some(balances) = journal.balances.take_frozen(ROWS_AT_ONCE) {
        let pair = |(number, totals)| balance_pair(group, journal.id, journal.balances.key(number), totals);
        writes.extend(balances.into_iter().map(pair).map(|(key, value)| (key, Some(value))));
    } else if let Some(accounts) = journal.accounts.take_frozen(ROWS_AT_ONCE) {
        let pair = |(name, value): (Box<str>, _)| (journal.key(TAG_ACCOUNT, name.as_bytes()), Some(value));
        writes.extend(accounts.into_iter().map(pair));
    } else if let Some(blocks) = journal.holds.take_frozen(ROWS_AT_ONCE) {
        for Block { first_seq, holds } in blocks {
            let contents = holds.iter().map(|(seq, hold)| (*seq, encode_hold(journal, hold))).collect();
            for (key, value) in journal.hold_rows.write(first_seq, contents) {
                writes.push((journal.key(TAG_HOLD, &key.to_be_bytes()), value));
            }
        }
    } else {
        return false;
    }
    true
}

/// Takes what has changed in a journal since the last checkpoint, except what the checkpoint takes as a whole or in portions.
fn take_changed(journal: &mut Journal, writes: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>) {
    let group = journal.creation.group;
    if std::mem::take(&mut journal.dirty) {
        let sessions = open_sessions(journal).map(|record| session_pair(group, journal.id, &record));
        writes.extend(sessions.chain(journal_pairs(group, journal)).map(|(key, value)| (key, Some(value))));
    }
    for (key, net) in journal.balances.take_changed_nets() {
        writes.push((journal.key(TAG_NET, &key), net));
    }
    for (log_index, value) in journal.balances.take_unplaced() {
        writes.push((journal.key(TAG_UNPLACED, &log_index.to_be_bytes()), value));
    }
}

/// The open session and the late one.
pub(crate) fn open_sessions(journal: &Journal) -> impl Iterator<Item = SessionRecord> {
    let (open, late) = journal.days.open_numbers().map_or((None, None), |(open, late)| (Some(open), late));
    let names = journal.names();
    open.into_iter().chain(late).filter_map(move |number| journal.days.open_record(number, &names))
}

pub(crate) fn session_pair(group: u32, journal: u32, record: &SessionRecord) -> Pair {
    (store::journal_key(group, TAG_SESSION, journal, &record.session.number.to_be_bytes()), record.encode())
}

fn load_sessions(
    journal: &mut Journal,
    [open, late, newest]: [u32; 3],
    index: &dyn KeyIndex,
) -> Result<(), LedgerError> {
    let get = |number: u32| -> Result<Option<SessionRecord>, LedgerError> {
        index
            .get(&journal.key(TAG_SESSION, &number.to_be_bytes()))?
            .map(|value| SessionRecord::decode(&value))
            .transpose()
    };
    let open = get(open)?.ok_or(LedgerError::Corrupt("session"))?;
    let late = if late == 0 { None } else { get(late)? };
    let names = journal.names();
    journal.stored_session = newest;
    journal.days.load((open, late), newest, &names)
}

/// Loads the header of a journal's balances, which sorts first, or else one balance.
fn load_balance(journal: &mut Journal, key: &[u8], value: &[u8]) -> Result<(), LedgerError> {
    if key.is_empty() {
        journal.balance_log = BalanceLog::from_header(value)?;
    }
    if journal.balance_log.is_used() {
        return Ok(());
    }
    let totals = store::read_all(value, "balance", |reader| {
        let (debits, credits) = (reader.array("")?, reader.array("")?);
        Ok(Totals { debits: u128::from_le_bytes(debits), credits: u128::from_le_bytes(credits) })
    })?;
    let is_loaded = journal.balances.load(key, totals, terms_of(&journal.accounts, key));
    if is_loaded { Ok(()) } else { Err(LedgerError::Corrupt("balance")) }
}

/// What restricts the balance with this key.
fn terms_of(accounts: &Accounts, balance: &[u8]) -> Option<Terms> {
    let (account, currency) = split(balance)?;
    let currency = currency.as_bytes().try_into().ok()?;
    accounts.terms(account, currency)
}

/// A journal's own record, and its options.
pub(crate) fn journal_pairs(group: u32, journal: &Journal) -> impl Iterator<Item = Pair> {
    let key = |tag| store::journal_key(group, tag, journal.id, &[]);
    let options = journal.options.encode().map(|value| (key(TAG_OPTIONS), value));
    let adoption = journal.options.adoption.map(|it| (key(TAG_ADOPTION), it.encode()));
    std::iter::once((key(TAG_JOURNAL), journal.encode())).chain(options).chain(adoption)
}

pub(crate) fn balance_pair(group: u32, journal: u32, balance: &[u8], totals: Totals) -> Pair {
    let value = [totals.debits.to_le_bytes(), totals.credits.to_le_bytes()].concat();
    (store::journal_key(group, TAG_BALANCE, journal, balance), value)
}

pub(crate) fn mark_pair(group: u32, journal: u32, mark: &Mark) -> Pair {
    (store::journal_key(group, TAG_MARK, journal, &mark.first_seq.to_be_bytes()), mark.encode())
}
