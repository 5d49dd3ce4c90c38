//! A journal's accounts by name. A search in a tree of a million names would wait for memory at each comparison, so they are hashed.
//!
//! Invariant: only the newest account can be removed, which is all that a refused request needs.

use std::hint::black_box;
use std::ops::Bound;

use super::account::Account;
use crate::ledger::storage::order::Order;
use crate::ledger::storage::table::{ByteTable, Seed};

#[derive(Default)]
pub(super) struct ByName {
    seed: Seed,
    table: ByteTable<Account>,
    order: Order,
}

impl ByName {
    pub(super) const fn len(&self) -> usize {
        self.table.len()
    }

    fn hash(&self, name: &[u8]) -> u64 {
        self.seed.hash(name, &[])
    }

    pub(super) fn get(&self, name: &str) -> Option<&Account> {
        let number = self.table.find(self.hash(name.as_bytes()), name.as_bytes())?;
        Some(self.table.value(number))
    }

    /// Has the processor wait for the memory of all these accounts at once.
    pub(super) fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        let hashes = Vec::from_iter(names.map(|name| self.hash(name)));
        self.table.prefetch_items(&hashes, |account| _ = black_box(account.limits.first().copied()));
    }

    /// Sets an account, or removes the newest one. Returns what it was before.
    pub(super) fn replace(&mut self, name: &str, account: Option<Account>) -> Option<Account> {
        let (key, hash) = (name.as_bytes(), self.hash(name.as_bytes()));
        match (self.table.find(hash, key), account) {
            (Some(number), Some(account)) => Some(std::mem::replace(self.table.value_mut(number), account)),
            (Some(number), None) => {
                assert!(number + 1 == self.len(), "account {name:?} is taken back before a newer one");
                let before = self.table.value(number).clone();
                self.table.truncate(number);
                self.order.remove(key);
                Some(before)
            }
            (None, Some(account)) => {
                let number = self.table.insert(hash, key, account);
                // The table refuses more than 2^32 items.
                self.order.insert(key, u32::try_from(number).unwrap_or(u32::MAX));
                None
            }
            (None, None) => None,
        }
    }

    /// The accounts from a name on, sorted by name.
    pub(super) fn from(&self, first: Bound<&str>) -> impl Iterator<Item = (&str, &Account)> + use<'_> {
        self.order.from(first.map(str::as_bytes)).map(|number| {
            let number = number as usize;
            (str::from_utf8(self.table.key(number)).unwrap_or_default(), self.table.value(number))
        })
    }
}
