//! What an entry changes in the model, to take it back if the entry is refused.
//!
//! Invariant: an entry that is refused halfway has changed nothing but what [`Affected`] lists.

use std::collections::BTreeMap;

use tercet_proto::v1::entry::Body;
use tercet_proto::v1::{AccountRule, Entry, Fate};

use super::{Account, Hold, Oracle, Place, Sums, account};

/// Values of a map, with their keys. None: there is none.
type Values<K, V> = Vec<(Option<V>, K)>;

/// What one entry can change.
pub(super) struct Affected {
    holds: Values<String, Hold>,
    undone: Values<String, (u64, Sums)>,
    accounts: Values<String, AccountRule>,
    balances: Values<Account, i128>,
    positions: Values<Place, i128>,
    fates: Values<String, Fate>,
    nets: Values<Account, BTreeMap<u32, i128>>,
}

impl Oracle {
    /// Everything that an entry can change, as it is now.
    pub(super) fn affected(&self, entry: &Entry, session: u32) -> Affected {
        let link = entry.link.as_ref().map(|link| link.key.clone()).unwrap_or_default();
        let rule = match &entry.body {
            Some(Body::Account(rule)) => rule.account.clone(),
            _ => String::new(),
        };
        let positions = entry.postings.iter().map(|posting| self.position(posting, session));
        Affected {
            holds: values(&self.holds, [entry.key.clone(), link.clone()]),
            fates: values(&self.fates, [link.clone()]),
            undone: values(&self.undone, [link]),
            nets: values(&self.nets, entry.postings.iter().map(account)),
            accounts: values(&self.accounts, [rule]),
            balances: values(&self.balances, entry.postings.iter().map(account)),
            positions: values(&self.positions, positions),
        }
    }

    pub(super) fn restore(&mut self, before: Affected) {
        before.holds.into_iter().for_each(|(hold, key)| self.set_hold(key, hold));
        put_back(&mut self.undone, before.undone);
        put_back(&mut self.accounts, before.accounts);
        put_back(&mut self.balances, before.balances);
        put_back(&mut self.positions, before.positions);
        put_back(&mut self.fates, before.fates);
        put_back(&mut self.nets, before.nets);
    }
}

fn values<K: Ord, V: Clone>(map: &BTreeMap<K, V>, keys: impl IntoIterator<Item = K>) -> Values<K, V> {
    keys.into_iter().map(|key| (map.get(&key).cloned(), key)).collect()
}

fn put_back<K: Ord, V>(map: &mut BTreeMap<K, V>, values: Values<K, V>) {
    for (value, key) in values {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}
