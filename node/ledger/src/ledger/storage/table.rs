//! An append-only hash table from byte strings to values. The strings are in arenas, so an insertion needs no allocation of its own.
//! No insertion pays for the table's size: items lie in segments that never move, and larger slots are prepared in small steps.
//!
//! Invariants: every item has one slot; slots are probed linearly and hold item numbers; items keep the order of their insertion,
//! and only the newest can be removed ([`ByteTable::truncate`]): with linear probing, clearing the newest item's slot restores the
//! slots as they were before it.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;

/// Twice as many slots are prepared when more than 9/16 are taken. They are ready before 3/4 are.
const LOAD_NUMERATOR: usize = 9;
const LOAD_DENOMINATOR: usize = 16;
/// Meanwhile each insertion clears so many of the new slots, or places so many items in them.
const CLEARED_AT_ONCE: usize = 64;
const PLACED_AT_ONCE: usize = 8;
const SEGMENT_ITEMS: usize = 4_096;
const MIN_SLOTS: usize = 64;

/// The half of a slot that holds an item's number + 1.
const NUMBER_MASK: u64 = 0xffff_ffff;

/// Hashes the keys of a table. It is random, so that a client cannot prepare keys that collide. It affects only the speed, never an outcome.
#[derive(Default)]
pub(crate) struct Seed(RandomState);

impl Seed {
    /// The hash of a key that has a name and a part of fixed length. The two are read where they lie: reading a copy that was just made
    /// stalls the processor.
    #[inline]
    pub(crate) fn hash(&self, name: &[u8], fixed: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(name);
        hasher.write(fixed);
        hasher.finish()
    }
}

#[derive(Debug, Clone)]
struct Item<V> {
    hash: u64,
    start: u32,
    len: u16,
    value: V,
}

/// Up to [`SEGMENT_ITEMS`] consecutive items with their keys.
#[derive(Debug, Clone)]
struct Segment<V> {
    arena: Vec<u8>,
    items: Vec<Item<V>>,
}

/// The hash table; see the module's description.
#[derive(Debug, Clone)]
pub(crate) struct ByteTable<V> {
    segments: Vec<Segment<V>>,
    len: usize,
    /// A slot holds the upper half of the item's hash, so that most of a search stays in this array, and the item's number + 1; 0
    /// is free. The number of slots is 0 or a power of two. The lower half of a hash selects the first slot.
    slots: Vec<u64>,
    /// The slots that are being prepared, and how many of the first items are placed in them.
    next_slots: Vec<u64>,
    next_len: usize,
}

impl<V> Default for ByteTable<V> {
    fn default() -> Self {
        Self { segments: Vec::new(), len: 0, slots: Vec::new(), next_slots: Vec::new(), next_len: 0 }
    }
}

/// The first slot to probe.
#[expect(clippy::cast_possible_truncation, reason = "masked to the count of slots right away")]
const fn home(slots: &[u64], hash: u64) -> usize {
    hash as usize & (slots.len() - 1)
}

/// The first slot for this hash that has this item, or for None that is free.
#[inline]
fn slot_with(slots: &mut [u64], hash: u64, number: Option<usize>) -> &mut u64 {
    let mut at = home(slots, hash);
    while number_in(slots[at]) != number {
        at = (at + 1) & (slots.len() - 1);
    }
    &mut slots[at]
}

#[inline]
fn place(slots: &mut [u64], hash: u64, number: usize) {
    *slot_with(slots, hash, None) = hash & !NUMBER_MASK | (number as u64 + 1) & NUMBER_MASK;
}

impl<V> ByteTable<V> {
    /// An empty table with as many slots as `other` has.
    pub(crate) fn with_room_like(other: &Self) -> Self {
        Self { slots: vec![0; other.slots.len()], ..Self::default() }
    }

    /// The number of items.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    fn item(&self, number: usize) -> &Item<V> {
        &self.segments[number / SEGMENT_ITEMS].items[number % SEGMENT_ITEMS]
    }

    /// Reads the slot where a search for this hash begins, so that the processor's cache has it.
    pub(crate) fn prefetch(&self, hash: u64) {
        if !self.slots.is_empty() {
            black_box(self.slots[home(&self.slots, hash)]);
        }
    }

    /// Reads the slots, items and keys that searches for these hashes will find. Each of the three says where the next one is, so a single
    /// search waits for memory three times. Here all searches take each step together. `follow` reads what a value points to.
    /// Returns whether some search will find nothing.
    pub(crate) fn prefetch_items(&self, hashes: &[u64], follow: impl Fn(&V)) -> bool {
        hashes.iter().for_each(|hash| self.prefetch(*hash));
        let mut numbers = Vec::with_capacity(hashes.len());
        numbers.extend(hashes.iter().filter_map(|hash| self.search(*hash, |_| true)));
        for number in &numbers {
            black_box(self.item(*number).hash);
        }
        for number in &numbers {
            black_box(self.key(*number).first().copied());
            follow(self.value(*number));
        }
        numbers.len() < hashes.len()
    }

    /// The number of the item with this key. `hash` must be the hash that it was inserted with.
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.find_by(hash, |held, _| held == key)
    }

    /// The number of the item with this hash of whose key and value `is_it` holds.
    #[inline]
    pub(crate) fn find_by(&self, hash: u64, is_it: impl Fn(&[u8], &V) -> bool) -> Option<usize> {
        self.search(hash, |number| {
            self.item(number).hash == hash && is_it(self.key(number), self.value(number))
        })
    }

    /// The number of the first wanted item among those whose slots fit this hash.
    #[inline]
    fn search(&self, hash: u64, is_wanted: impl Fn(usize) -> bool) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        let mut at = home(&self.slots, hash);
        loop {
            let slot = self.slots[at];
            let number = number_in(slot)?;
            if (slot ^ hash) & !NUMBER_MASK == 0 && is_wanted(number) {
                return Some(number);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
    }

    /// The value of an item.
    pub(crate) fn value(&self, number: usize) -> &V {
        &self.item(number).value
    }

    /// Mutable access to the value of an item.
    pub(crate) fn value_mut(&mut self, number: usize) -> &mut V {
        &mut self.segments[number / SEGMENT_ITEMS].items[number % SEGMENT_ITEMS].value
    }

    /// The key of an item.
    pub(crate) fn key(&self, number: usize) -> &[u8] {
        let item = self.item(number);
        &self.segments[number / SEGMENT_ITEMS].arena[item.start as usize..][..usize::from(item.len)]
    }

    /// Adds an item, which must not exist yet, and returns its number. Keys are shorter than 64 KiB, and memory runs out long
    /// before 2^32 items.
    pub(crate) fn insert(&mut self, hash: u64, key: &[u8], value: V) -> usize {
        debug_assert!(self.find(hash, key).is_none(), "inserted twice");
        let number = self.len;
        if (number + 1) * LOAD_DENOMINATOR > self.slots.len() * LOAD_NUMERATOR {
            self.grow_a_step();
        }
        assert!((number as u64) < NUMBER_MASK, "item {number} has no place in a slot");
        place(&mut self.slots, hash, number);
        if number / SEGMENT_ITEMS == self.segments.len() {
            let (bytes, items) =
                self.segments.last().map_or((0, 0), |full| (full.arena.len() * 9 / 8, SEGMENT_ITEMS));
            self.segments
                .push(Segment { arena: Vec::with_capacity(bytes), items: Vec::with_capacity(items) });
        }
        let Segment { arena, items } = &mut self.segments[number / SEGMENT_ITEMS];
        let (Ok(start), Ok(len)) = (u32::try_from(arena.len()), u16::try_from(key.len())) else {
            unreachable!("a key of {} bytes", key.len())
        };
        items.push(Item { hash, start, len, value });
        arena.extend_from_slice(key);
        self.len += 1;
        number
    }

    fn grow_a_step(&mut self) {
        let uncleared = (self.slots.len() * 2).max(MIN_SLOTS) - self.next_slots.len();
        self.next_slots.reserve_exact(uncleared);
        self.next_slots.extend(std::iter::repeat_n(0, uncleared.min(CLEARED_AT_ONCE)));
        if uncleared > CLEARED_AT_ONCE {
            return;
        }
        for number in (self.next_len..self.len).take(PLACED_AT_ONCE) {
            let hash = self.item(number).hash;
            place(&mut self.next_slots, hash, number);
            self.next_len += 1;
        }
        if self.next_len == self.len {
            self.slots = std::mem::take(&mut self.next_slots);
            self.next_len = 0;
        }
    }

    /// Removes all items after the first `len`.
    pub(crate) fn truncate(&mut self, len: usize) {
        while self.len > len {
            self.len -= 1;
            let segment = &mut self.segments[self.len / SEGMENT_ITEMS];
            let Some(item) = segment.items.pop() else { unreachable!("item {} is missing", self.len) };
            segment.arena.truncate(item.start as usize);
            *slot_with(&mut self.slots, item.hash, Some(self.len)) = 0;
            if self.next_len > self.len {
                self.next_len = self.len;
                *slot_with(&mut self.next_slots, item.hash, Some(self.len)) = 0;
            }
        }
    }

    /// The hashes of the items from number `from` on.
    pub(crate) fn hashes_from(&self, from: usize) -> impl ExactSizeIterator<Item = u64> + '_ {
        (from..self.len).map(|number| self.item(number).hash)
    }

    /// All items in the order of their insertion.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        (0..self.len).map(|number| (self.key(number), self.value(number)))
    }
}

/// The first eight bytes as a number that sorts like them. Missing ones count as zeros.
pub(crate) fn first_word(bytes: &[u8]) -> u64 {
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

    #[test]
    fn no_insertion_moves_a_full_segment_or_places_many_items() {
        let seed = Seed::default();
        let mut table = ByteTable::default();
        let mut first_item = None;
        for number in 0..5 * SEGMENT_ITEMS {
            let key = number.to_le_bytes();
            let hash = seed.hash(&key, &[]);
            let (slots, placed) = (table.slots.len(), table.next_len);
            // A refused request may come at any stage of the growth.
            table.insert(hash, &key, 0);
            table.truncate(number);
            table.insert(hash, &key, number);
            assert!(table.slots.len() == slots || number - placed <= 2 * PLACED_AT_ONCE, "item {number}");
            assert!(4 * table.len() < 3 * table.slots.len(), "item {number}");
            let address = std::ptr::from_ref(table.item(0));
            assert!(number < SEGMENT_ITEMS || *first_item.get_or_insert(address) == address);
        }
        for (number, (key, value)) in table.iter().enumerate() {
            assert_eq!((table.find(seed.hash(key, &[]), key), *value), (Some(number), number));
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_map_and_takes_back_the_newest(
            rounds in prop::collection::vec((prop::collection::vec("[a-d]{1,4}", 1..60), any::<bool>()), 1..6)
        ) {
            let mut table = ByteTable::default();
            let mut model: HashMap<String, usize> = HashMap::new();
            for (keys, keep) in rounds {
                let (before, saved) = (table.len(), model.clone());
                table.prefetch_items(&keys.iter().map(|key| hash(key.as_bytes())).collect::<Vec<_>>(), |_| {});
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
