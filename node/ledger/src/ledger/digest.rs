//! A hash over a ledger's whole state, for tests and checks.
//!
//! Invariant: it depends on the applied log alone: not on where the checkpoints lie, or on the seed of the tables'
//! hashes. So a key counts by its record, whose content hash covers the key's text.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use tercet_proto::canonical::{Hash, Sha256};

use super::Ledger;
use super::checkpoint::hold_codec::hold_pair;
use super::checkpoint::{balance_pair, journal_pairs, mark_pair, open_sessions, session_pair};
use super::journal::Journal;
use super::storage::facts::{self, Fact};
use super::storage::kept::{Kept, Stored};
use super::storage::store::{
    self, LedgerError, Pair, TAG_ACCOUNT, TAG_FATE, TAG_KEY, TAG_MARK, TAG_META, TAG_NET, TAG_POLICIES,
    TAG_REGIME, TAG_REVERSAL, TAG_SEAL, TAG_SETTLEMENT,
};

impl Ledger {
    /// A hash over the whole logical state. It is equal on every replica that has applied the same log. Reads all keys and marks,
    /// so it is for tests and checks, not for the append path.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn digest(&self) -> Result<Hash, LedgerError> {
        self.hash_state(false)
    }

    /// Like [`Ledger::digest`], in memory that does not grow with the tables. It compares ledgers that were restored from checkpoints.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn summed_digest(&self) -> Result<Hash, LedgerError> {
        self.hash_state(true)
    }

    fn hash_state(&self, is_summed: bool) -> Result<Hash, LedgerError> {
        let group = self.group;
        let mut pairs: BTreeMap<Vec<u8>, Vec<u8>> = self.catalog.pairs(group).collect();
        pairs.extend(self.abandoned.pairs(group));
        pairs.insert(store::prefix(group, TAG_REGIME), self.regime.encode());
        pairs.insert(store::prefix(group, TAG_POLICIES), self.policies.encode());
        if let Some(applied) = self.applied {
            pairs.insert(store::prefix(group, TAG_META), self.encode_meta(applied));
        }
        for journal in &self.journals {
            pairs.extend(journal_pairs(group, journal));
            pairs.extend(
                journal.balances.iter().map(|(key, totals)| balance_pair(group, journal.id, key, totals)),
            );
            let accounts = journal.accounts.values();
            pairs.extend(accounts.map(|(name, value)| (journal.key(TAG_ACCOUNT, name.as_bytes()), value)));
            pairs.extend(journal.holds.after(0).map(|(seq, hold)| hold_pair(journal, seq, hold)));
            pairs.extend(journal.balances.nets().map(|(key, net)| (journal.key(TAG_NET, &key), net)));
        }
        // A replica may lack fates.
        let mut in_tables = BTreeSet::new();
        self.keys.tables.each_record(&mut |record| {
            in_tables.extend(Fact::of_record(&record).filter(|fact| fact.tag != TAG_FATE));
        })?;
        for fact in in_tables {
            pairs.insert(fact.key(group), self.keys.fact(fact)?.ok_or(LedgerError::Corrupt("fact"))?);
        }
        // What is in memory is newer.
        for journal in &self.journals {
            pairs.extend(journal.marks.in_memory().map(|mark| mark_pair(group, journal.id, mark)));
            pairs.extend(numbered_pairs(journal, TAG_REVERSAL, &journal.reversals));
            pairs.extend(numbered_pairs(journal, TAG_SETTLEMENT, &journal.settlements));
            pairs.extend(numbered_pairs(journal, TAG_SEAL, &journal.seals));
            let closed = journal.days.closed.in_memory().map(|(_, record)| record.clone());
            pairs.extend(
                closed.chain(open_sessions(journal)).map(|record| session_pair(group, journal.id, &record)),
            );
        }
        let mut sum = 0_u64;
        self.keys.tables.each_mark(&mut |mark| {
            if facts::is_long_value(&mark) {
                return;
            }
            let key = store::journal_key(group, TAG_MARK, mark.journal, &mark.first_seq.to_be_bytes());
            if is_summed {
                sum = add(sum, (key, mark.value));
            } else {
                pairs.insert(key, mark.value);
            }
        })?;
        let mut records = Vec::new();
        self.keys.each_record(&mut |record| {
            if is_summed {
                sum = add(sum, record.to_bytes());
            } else {
                records.push(record.to_bytes());
            }
        })?;
        pairs.extend(is_summed.then(|| (Vec::new(), sum.to_le_bytes().to_vec())));
        records.sort_unstable();
        pairs.insert(store::prefix(group, TAG_KEY), records.into_flattened());
        let mut hasher = Sha256::default();
        for (key, value) in &pairs {
            hasher.update((key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update((value.len() as u64).to_le_bytes());
            hasher.update(value);
        }
        Ok(hasher.finalize())
    }
}

/// Adds a row to a sum that does not depend on their order.
fn add(sum: u64, row: impl std::hash::Hash) -> u64 {
    sum.wrapping_add(BuildHasherDefault::<DefaultHasher>::default().hash_one(row))
}

/// The values in memory of one part of a journal.
fn numbered_pairs<'j, V: Stored>(
    journal: &'j Journal,
    tag: u8,
    part: &'j Kept<V>,
) -> impl Iterator<Item = Pair> + 'j {
    part.in_memory().map(move |(number, value)| (journal.key(tag, &number.to_be_bytes()), value.encode()))
}
