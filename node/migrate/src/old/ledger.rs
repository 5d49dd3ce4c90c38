//! The ledger of commit 0160162: decides what each command of a group's log did.
//!
//! The old log holds refused and repeated requests, too. Only effects leave this module, so today's rules never judge such a request.
//!
//! ```text
//! entry_hash = SHA-256(client part || seq u64 || recorded_at_us i64)
//! chain(0)   = SHA-256("TCJ", 1, length u32, 1, group u32, created_at_us i64, settings)
//! chain(n)   = SHA-256(chain(n-1) || entry_hash(n))
//! ```
//!
//! Invariant: keys are kept for one proposal only; the caller answers for the earlier ones.

use std::collections::{BTreeMap, HashMap};

use tercet_ledger::ledger::{Command, Head, LedgerError, ProposalHeader, Totals};
use tercet_ledger::placement::{Class, Cost};
use tercet_proto::canonical::{EntryView, Hash, JournalSettings, Sha256, chain, sha256};
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::posting::Side;

use super::proposal::{self, OldAppend, OldCommand, OldEntry};
use super::regime::Regime;

/// Bytes of a creation record before its settings.
const CREATION_HEAD_BYTES: usize = 21;

/// What is known of an entry's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyUse {
    Unused,
    SameContent,
    OtherContent,
}

/// Looks an entry's key up among those that earlier proposals have added to a journal.
pub(crate) type KeyLookup<'a> = dyn FnMut(&str, &EntryView<'_>) -> Result<KeyUse, LedgerError> + 'a;

/// The keys that the current proposal has added, by journal, with their client parts.
type ProposalKeys<'p> = HashMap<(usize, &'p str), &'p [u8]>;

/// What a client was told of a new entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OldReceipt<'p> {
    pub(crate) key: &'p str,
    pub(crate) seq: u64,
    pub(crate) recorded_at_us: i64,
    pub(crate) entry_hash: Hash,
    pub(crate) chain_hash: Hash,
}

/// What a command has changed, in today's terms.
#[derive(Debug)]
pub(crate) enum Effect<'p> {
    Command(Command),
    /// The new entries of a request: today's client parts, one after the other, and a receipt for each.
    Append {
        journal: &'p str,
        class: DurabilityClass,
        client_parts: Vec<u8>,
        receipts: Vec<OldReceipt<'p>>,
    },
}

#[derive(Debug)]
pub(crate) struct OldJournal {
    pub(crate) settings: JournalSettings,
    pub(crate) created_at_us: i64,
    pub(crate) creation_hash: Hash,
    pub(crate) head: Head,
    /// By [`balance_key`].
    pub(crate) balances: BTreeMap<Vec<u8>, Totals>,
}

/// The state of one group.
#[derive(Debug, Default)]
pub(crate) struct OldLedger {
    group: u32,
    recorded_at_us: i64,
    geo_watermark: u64,
    /// In the order of their creation, which is that of their ids.
    journals: Vec<OldJournal>,
    by_name: BTreeMap<String, usize>,
    regime: Regime,
    /// The number of groups, once the cluster is formed.
    groups: Option<u32>,
    mapped: BTreeMap<String, u32>,
    journals_per_group: BTreeMap<u32, u64>,
}

/// The key of a balance as the old index has it.
pub(crate) fn balance_key(account: &str, currency: &[u8]) -> Vec<u8> {
    [account.as_bytes(), &[0], currency].concat()
}

impl OldLedger {
    pub(crate) fn new(group: u32) -> Self {
        Self { group, ..Self::default() }
    }

    pub(crate) fn journals(&self) -> &[OldJournal] {
        &self.journals
    }

    /// The command that tells today's ledger for how long the regime has been degraded. None: it is not.
    pub(crate) fn degraded_for(&self) -> Option<Command> {
        self.regime.time_spent(self.recorded_at_us)
    }

    /// Applies the proposal at a log index.
    pub(crate) fn apply<'p>(
        &mut self,
        log_index: u64,
        payload: &'p [u8],
        lookup: &mut KeyLookup<'_>,
    ) -> Result<(ProposalHeader, Vec<Effect<'p>>), LedgerError> {
        let (header, commands) = proposal::decode(payload)?;
        self.recorded_at_us = self.recorded_at_us.max(header.leader_clock_us);
        self.geo_watermark = self.geo_watermark.max(header.geo_watermark);
        self.regime.on_watermark(self.geo_watermark);
        let (mut effects, mut keys) = (Vec::new(), ProposalKeys::new());
        for command in commands {
            match command {
                OldCommand::Append(append) => {
                    effects.extend(self.append(log_index, &append, &mut keys, lookup)?)
                }
                OldCommand::CreateJournal { settings, encoded } => {
                    effects.extend(self.create(settings, encoded))
                }
                OldCommand::SetRegime { reason, degraded } => {
                    if self.regime.on_record(log_index, self.recorded_at_us, degraded.clone()) {
                        effects.push(Effect::Command(Command::SetRegime { reason, degraded }));
                    }
                }
                OldCommand::MapJournal { name } if self.group == 0 => effects.extend(self.map(name)),
                OldCommand::FormCluster { groups, .. } => self.groups = self.groups.or(Some(groups)),
                OldCommand::MapJournal { .. } | OldCommand::RegisterNode { .. } => {}
            }
        }
        Ok((header, effects))
    }

    fn create(&mut self, settings: JournalSettings, encoded: &[u8]) -> Option<Effect<'static>> {
        if self.by_name.contains_key(&settings.name) {
            return None;
        }
        let length = u32::try_from(CREATION_HEAD_BYTES + encoded.len()).unwrap_or(u32::MAX).to_le_bytes();
        let (group, created_at_us) = (self.group.to_le_bytes(), self.recorded_at_us);
        let record = [&b"TCJ\x01"[..], &length, &[1], &group, &created_at_us.to_le_bytes(), encoded].concat();
        let creation_hash = sha256(&record);
        self.by_name.insert(settings.name.clone(), self.journals.len());
        self.journals.push(OldJournal {
            settings: settings.clone(),
            created_at_us,
            creation_hash,
            head: Head { seq: 0, chain_hash: creation_hash },
            balances: BTreeMap::new(),
        });
        Some(Effect::Command(Command::CreateJournal(settings)))
    }

    /// A new name got the least used group, the lowest among equals. The effect states the group, because today's ledger would choose by a
    /// topology that it does not have yet.
    fn map(&mut self, name: &str) -> Option<Effect<'static>> {
        if self.mapped.contains_key(name) {
            return None;
        }
        let used = |group: &u32| self.journals_per_group.get(group).copied().unwrap_or(0);
        let group = (0..self.groups.unwrap_or(1)).min_by_key(used).unwrap_or(0);
        self.mapped.insert(name.to_owned(), group);
        *self.journals_per_group.entry(group).or_default() += 1;
        Some(Effect::Command(Command::AdoptJournal { name: name.to_owned(), group }))
    }

    /// None: the request was refused, or all its entries were known.
    fn append<'p>(
        &mut self,
        log_index: u64,
        append: &OldAppend<'p>,
        keys: &mut ProposalKeys<'p>,
        lookup: &mut KeyLookup<'_>,
    ) -> Result<Option<Effect<'p>>, LedgerError> {
        let Some(&id) = self.by_name.get(append.journal) else { return Ok(None) };
        let journal = &mut self.journals[id];
        let Some(new) = journal.new_entries(id, append, keys, lookup)? else { return Ok(None) };
        let is_geo = Class::of_request(append.class, journal.settings.class.into()) == Class::Geo;
        if new.entries.is_empty()
            || is_geo && !self.regime.try_charge(log_index, self.recorded_at_us, new.cost)
        {
            return Ok(None);
        }
        let (mut receipts, mut rest) = (Vec::with_capacity(new.entries.len()), new.client_parts.as_slice());
        for entry in new.entries {
            let view;
            (view, rest) = EntryView::parse(rest)?;
            keys.insert((id, entry.key), entry.bytes);
            journal.post(&view);
            receipts.push(journal.extend_chain(&entry, self.recorded_at_us));
        }
        let client_parts = new.client_parts;
        Ok(Some(Effect::Append { journal: append.journal, class: append.class, client_parts, receipts }))
    }
}

/// The entries of a request whose keys are unused.
#[derive(Default)]
struct NewEntries<'p> {
    entries: Vec<OldEntry<'p>>,
    client_parts: Vec<u8>,
    cost: Cost,
}

impl OldJournal {
    /// None: an entry refuses the whole request, by its key, its date or a currency.
    fn new_entries<'p>(
        &self,
        id: usize,
        append: &OldAppend<'p>,
        keys: &ProposalKeys<'p>,
        lookup: &mut KeyLookup<'_>,
    ) -> Result<Option<NewEntries<'p>>, LedgerError> {
        let (mut new, mut in_request, mut buffer) = (NewEntries::default(), HashMap::new(), Vec::new());
        for entry in append.entries()? {
            let view = entry.convert(&mut buffer)?;
            let key_use = match in_request.get(entry.key).or(keys.get(&(id, entry.key))) {
                Some(bytes) if *bytes == entry.bytes => KeyUse::SameContent,
                Some(_) => KeyUse::OtherContent,
                None => lookup(append.journal, &view)?,
            };
            match key_use {
                KeyUse::SameContent => continue,
                KeyUse::Unused if self.accepts(&view) => {}
                KeyUse::Unused | KeyUse::OtherContent => return Ok(None),
            }
            new.cost.entries += 1;
            for debit in view.postings().filter(|posting| posting.side == Side::Debit) {
                let sum = new.cost.amounts.entry(debit.currency).or_default();
                *sum = sum.saturating_add(debit.amount.into());
            }
            new.client_parts.extend_from_slice(view.client_part());
            in_request.insert(entry.key, entry.bytes);
            new.entries.push(entry);
        }
        Ok(Some(new))
    }

    fn accepts(&self, entry: &EntryView<'_>) -> bool {
        entry.business_date() >= self.settings.business_date
            && entry.postings().all(|posting| self.settings.has_currency(posting.currency))
    }

    fn post(&mut self, entry: &EntryView<'_>) {
        for posting in entry.postings() {
            let totals = self.balances.entry(balance_key(posting.account, &posting.currency)).or_default();
            let sum = if posting.side == Side::Credit { &mut totals.credits } else { &mut totals.debits };
            *sum = sum.saturating_add(posting.amount.into());
        }
    }

    fn extend_chain<'p>(&mut self, entry: &OldEntry<'p>, recorded_at_us: i64) -> OldReceipt<'p> {
        let seq = self.head.seq + 1;
        let mut hasher = Sha256::default();
        hasher.update(entry.bytes);
        hasher.update(seq.to_le_bytes());
        hasher.update(recorded_at_us.to_le_bytes());
        let entry_hash = hasher.finalize();
        self.head = Head { seq, chain_hash: chain(&self.head.chain_hash, &entry_hash) };
        OldReceipt { key: entry.key, seq, recorded_at_us, entry_hash, chain_hash: self.head.chain_hash }
    }
}
