//! An append-only hash table from byte strings to values. The strings are in one arena, so an insertion needs no allocation of its
//! own, and dropping a table of any size frees three blocks.
//!
//! Invariants: every item has one slot; slots are probed linearly and hold item numbers; items keep the order of their insertion,
//! and only the newest can be removed ([`ByteTable::truncate`]): with linear probing, clearing the newest item's slot restores the
//! slots as they were before it.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;

/// The number of slots is doubled when more than 5/8 are taken.
const LOAD_NUMERATOR: usize = 5;
const LOAD_DENOMINATOR: usize = 8;
const MIN_SLOTS: usize = 64;

/// The half of a slot that holds an item's number + 1.
const NUMBER_MASK: u64 = 0xffff_ffff;

/// Hashes the keys of a table. It is random, so that a client cannot prepare keys that collide. It affects only the speed, never an outcome.
#[derive(Default)]
pub(super) struct Seed(RandomState);

impl Seed {
    /// The hash of a key that has a name and a part of fixed length. The two are read where they lie: reading a copy that was just made
    /// stalls the processor.
    #[inline]
    pub(super) fn hash(&self, name: &[u8], fixed: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(name);
        hasher.write(fixed);
        hasher.finish()
    }
}

#[derive(Debug, Clone)]
struct Item<V> {
    hash: u64,
    start: usize,
    len: u16,
    value: V,
}

/// The hash table; see the module's description.
#[derive(Debug, Clone)]
pub(super) struct ByteTable<V> {
    arena: Vec<u8>,
    items: Vec<Item<V>>,
    /// A slot holds the upper half of the item's hash, so that most of a search stays in this array, and the item's number + 1; 0
    /// is free. The number of slots is 0 or a power of two. The lower half of a hash selects the first slot.
    slots: Vec<u64>,
}

impl<V> Default for ByteTable<V> {
    fn default() -> Self {
        Self { arena: Vec::new(), items: Vec::new(), slots: Vec::new() }
    }
}

impl<V> ByteTable<V> {
    /// An empty table with room for half as many items again as `other` has. With just as many, one more would make it copy them all.
    pub(super) fn with_room_like(other: &Self) -> Self {
        Self {
            arena: Vec::with_capacity(other.arena.len() * 3 / 2),
            items: Vec::with_capacity(other.items.len() * 3 / 2),
            slots: vec![0; other.slots.len()],
        }
    }

    /// The number of items.
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    fn key_of(&self, item: &Item<V>) -> &[u8] {
        &self.arena[item.start..item.start + usize::from(item.len)]
    }

    /// The first slot to probe.
    #[expect(clippy::cast_possible_truncation, reason = "masked to the count of slots right away")]
    fn home(&self, hash: u64) -> usize {
        hash as usize & (self.slots.len() - 1)
    }

    /// Reads the slot where a search for this hash begins, so that the processor's cache has it.
    pub(super) fn prefetch(&self, hash: u64) {
        if !self.slots.is_empty() {
            black_box(self.slots[self.home(hash)]);
        }
    }

    /// Reads the slots, items and keys that searches for these hashes will find. Each of the three says where the next one is, so a single
    /// search waits for memory three times. Here all searches take each step together.
    pub(super) fn prefetch_items(&self, hashes: &[u64]) {
        hashes.iter().for_each(|hash| self.prefetch(*hash));
        let mut items = Vec::with_capacity(hashes.len());
        items.extend(hashes.iter().filter_map(|hash| self.search(*hash, |_| true)).map(|at| &self.items[at]));
        for item in &items {
            black_box(item.hash);
        }
        for item in &items {
            black_box(self.arena.get(item.start).copied());
        }
    }

    /// The number of the item with this key. `hash` must be the hash that it was inserted with.
    pub(super) fn find(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.find_by(hash, |held, _| held == key)
    }

    /// The number of the item with this hash of whose key and value `is_it` holds.
    #[inline]
    pub(super) fn find_by(&self, hash: u64, is_it: impl Fn(&[u8], &V) -> bool) -> Option<usize> {
        self.search(hash, |item| item.hash == hash && is_it(self.key_of(item), &item.value))
    }

    /// The number of the first wanted item among those whose slots fit this hash.
    #[inline]
    fn search(&self, hash: u64, is_wanted: impl Fn(&Item<V>) -> bool) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        let mut at = self.home(hash);
        loop {
            let slot = self.slots[at];
            let number = number_in(slot)?;
            if (slot ^ hash) & !NUMBER_MASK == 0 && is_wanted(&self.items[number]) {
                return Some(number);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
    }

    /// The value of an item.
    pub(super) fn value(&self, number: usize) -> &V {
        &self.items[number].value
    }

    /// Mutable access to the value of an item.
    pub(super) fn value_mut(&mut self, number: usize) -> &mut V {
        &mut self.items[number].value
    }

    /// The key of an item.
    pub(super) fn key(&self, number: usize) -> &[u8] {
        self.key_of(&self.items[number])
    }

    /// Adds an item, which must not exist yet, and returns its number. Keys are shorter than 64 KiB, and memory runs out long
    /// before 2^32 items.
    pub(super) fn insert(&mut self, hash: u64, key: &[u8], value: V) -> usize {
        debug_assert!(self.find(hash, key).is_none(), "inserted twice");
        if (self.items.len() + 1) * LOAD_DENOMINATOR > self.slots.len() * LOAD_NUMERATOR {
            self.grow();
        }
        let number = self.items.len();
        assert!((number as u64) < NUMBER_MASK, "item {number} has no place in a slot");
        self.place(hash, number);
        let Ok(len) = u16::try_from(key.len()) else { unreachable!("a key of {} bytes", key.len()) };
        self.items.push(Item { hash, start: self.arena.len(), len, value });
        self.arena.extend_from_slice(key);
        number
    }

    fn place(&mut self, hash: u64, number: usize) {
        let mut at = self.home(hash);
        while self.slots[at] != 0 {
            at = (at + 1) & (self.slots.len() - 1);
        }
        self.slots[at] = hash & !NUMBER_MASK | (number as u64 + 1) & NUMBER_MASK;
    }

    fn grow(&mut self) {
        self.slots = vec![0; (self.slots.len() * 2).max(MIN_SLOTS)];
        for number in 0..self.items.len() {
            self.place(self.items[number].hash, number);
        }
    }

    /// Removes all items after the first `len`.
    pub(super) fn truncate(&mut self, len: usize) {
        while self.items.len() > len {
            let number = self.items.len() - 1;
            let mut at = self.home(self.items[number].hash);
            while number_in(self.slots[at]) != Some(number) {
                at = (at + 1) & (self.slots.len() - 1);
            }
            self.slots[at] = 0;
            self.arena.truncate(self.items[number].start);
            self.items.pop();
        }
    }

    /// The hashes of the items from number `from` on.
    pub(super) fn hashes_from(&self, from: usize) -> impl ExactSizeIterator<Item = u64> + '_ {
        self.items[from..].iter().map(|item| item.hash)
    }

    /// The numbers of all items, in the order of their keys.
    pub(super) fn order(&self) -> Vec<usize> {
        let mut order: Vec<(u64, usize)> = (0..self.len()).map(|number| (0, number)).collect();
        self.sort(&mut order, 0);
        order.into_iter().map(|(_, number)| number).collect()
    }

    /// Sorts items whose keys share the first `shared` bytes: by the next eight, and those that share these, too, by the rest. Keys often
    /// begin alike (a bank, a date), and comparing them whole would read that beginning again and again, all over the memory.
    fn sort(&self, order: &mut [(u64, usize)], shared: usize) {
        let mut longest = 0;
        for (word, number) in order.iter_mut() {
            let rest = self.key(*number).get(shared..).unwrap_or_default();
            (*word, longest) = (first_word(rest), longest.max(rest.len()));
        }
        if longest == 0 {
            // They differ only in the number of zeros at their end.
            return order.sort_unstable_by_key(|(_, number)| self.key(*number).len());
        }
        order.sort_unstable_by_key(|(word, _)| *word);
        for alike in order.chunk_by_mut(|one, other| one.0 == other.0).filter(|alike| alike.len() > 1) {
            self.sort(alike, shared + size_of::<u64>());
        }
    }

    /// All items in the order of their insertion.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        self.items.iter().map(|item| (self.key_of(item), &item.value))
    }
}

/// The first eight bytes as a number that sorts like them. Missing ones count as zeros.
fn first_word(bytes: &[u8]) -> u64 {
    let short = || std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(short))
}

/// The number of the item in a slot. None if the slot is free.
const fn number_in(slot: u64) -> Option<usize> {
    ((slot & NUMBER_MASK) as usize).checked_sub(1)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    /// A deliberately poor hash, which causes many collisions.
    fn hash(key: &[u8]) -> u64 {
        key.iter().map(|byte| u64::from(*byte) % 7).sum()
    }

    proptest! {
        #[test]
        fn its_order_is_that_of_the_keys(
            keys in prop::collection::hash_set("(ICBC-2026|ICBC-20260105-000|)[\0a银]{0,10}", 0..200)
        ) {
            let mut table = ByteTable::default();
            let mut keys: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
            for key in &keys {
                table.insert(hash(key), key, ());
            }
            keys.sort_unstable();
            prop_assert_eq!(table.order().into_iter().map(|at| table.key(at)).collect::<Vec<_>>(), keys);
        }

        #[test]
        fn behaves_like_a_map_and_takes_back_the_newest(
            rounds in prop::collection::vec((prop::collection::vec("[a-d]{1,4}", 1..60), any::<bool>()), 1..6)
        ) {
            let mut table = ByteTable::default();
            let mut model: HashMap<String, usize> = HashMap::new();
            for (keys, keep) in rounds {
                let (before, saved) = (table.len(), model.clone());
                table.prefetch_items(&keys.iter().map(|key| hash(key.as_bytes())).collect::<Vec<_>>());
                for key in keys {
                    let found = table.find(hash(key.as_bytes()), key.as_bytes()).map(|n| *table.value(n));
                    prop_assert_eq!(found, model.get(&key).copied());
                    if found.is_none() {
                        let value = table.len();
                        table.insert(hash(key.as_bytes()), key.as_bytes(), value);
                        model.insert(key, value);
                    }
                }
                if !keep {
                    table.truncate(before);
                    model = saved;
                }
                for (key, value) in &model {
                    let number = table.find(hash(key.as_bytes()), key.as_bytes());
                    prop_assert_eq!(number.map(|n| *table.value(n)), Some(*value));
                }
                prop_assert_eq!(table.iter().count(), model.len());
                prop_assert_eq!(table.len(), model.len());
            }
        }
    }
}
