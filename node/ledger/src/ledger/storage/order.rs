//! The items of a [`ByteTable`](super::table::ByteTable) in the order of their keys.
//!
//! Invariant: no key ends with a zero byte, so filling short keys up with zeros changes neither their order nor their equality.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::table::first_word;

const WORDS: usize = 3;

/// The beginning of a key lies in the tree's node itself. Behind a pointer, each comparison would wait for memory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    beginning: [u64; WORDS],
    rest: Box<[u8]>,
}

impl SortKey {
    fn new(key: &[u8]) -> Self {
        let from_word = |word: usize| key.get(word * size_of::<u64>()..).unwrap_or_default();
        Self {
            beginning: std::array::from_fn(|word| first_word(from_word(word))),
            rest: from_word(WORDS).into(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Order(BTreeMap<SortKey, u32>);

impl Order {
    pub(crate) fn new<'k>(items: impl Iterator<Item = (&'k [u8], u32)>) -> Self {
        Self(items.map(|(key, number)| (SortKey::new(key), number)).collect())
    }

    pub(crate) fn insert(&mut self, key: &[u8], number: u32) {
        self.0.insert(SortKey::new(key), number);
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.0.remove(&SortKey::new(key));
    }

    /// The numbers of the items whose keys sort behind this one.
    pub(crate) fn after(&self, key: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        self.from(Bound::Excluded(key))
    }

    /// The numbers of the items from a key on.
    pub(crate) fn from(&self, first: Bound<&[u8]>) -> impl Iterator<Item = u32> + use<'_> {
        self.0.range((first.map(SortKey::new), Bound::Unbounded)).map(|(_, number)| *number)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_the_order_of_the_bytes(keys in prop::collection::btree_set("a{1,28}[ab银]{0,2}\0(CNY|USD)", 1..80), start in "a{0,28}\0?") {
            let order = Order::new(keys.iter().map(String::as_bytes).zip(0..));
            let expected = (0..).zip(&keys).filter(|(_, key)| **key > start).map(|(number, _)| number);
            prop_assert_eq!(Vec::from_iter(order.after(start.as_bytes())), Vec::<u32>::from_iter(expected));
        }
    }
}
