//! Stand-ins of 64 bits for the texts by which items find each other, so that an item's size does not depend on its references.
//!
//! Invariant: the hash has a secret key that is new in each run, so no file can make two texts alike. That two of them are alike by
//! chance has a probability of 2^-64, and the references of each pair are then still compared as texts.

use std::hash::{BuildHasher, Hash, RandomState};
use std::num::NonZeroU64;
use std::sync::LazyLock;

use super::details::Details;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Mark(NonZeroU64);

impl Mark {
    pub(super) fn new(value: impl Hash) -> Self {
        Self(NonZeroU64::new(HASHER.hash_one(value)).unwrap_or(NonZeroU64::MIN))
    }
}

/// Those of an item's texts. An empty text has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Marks {
    pub(super) uetr: Option<Mark>,
    pub(super) transaction_id: Option<Mark>,
    pub(super) end_to_end_id: Option<Mark>,
    pub(super) key: Option<Mark>,
    pub(super) place: Option<Mark>,
    /// In a file, the reference that may be any. In the journal, the key of a POST's hold.
    pub(super) other: Option<Mark>,
}

impl Marks {
    pub(super) fn new(details: &Details) -> Self {
        let (texts, hold_key) = (details.texts(), details.posting().and_then(|posting| posting.hold_key));
        let mark = |text: &str| (!text.is_empty()).then(|| Mark::new(text));
        Self {
            uetr: mark(texts.references.uetr),
            transaction_id: mark(texts.references.transaction_id),
            end_to_end_id: mark(texts.references.end_to_end_id),
            key: mark(texts.key),
            place: mark(texts.place),
            other: mark(hold_key.unwrap_or(texts.other_reference)),
        }
    }

    pub(super) fn strongest_reference(&self) -> Option<Mark> {
        self.uetr.or(self.transaction_id).or(self.end_to_end_id)
    }
}
