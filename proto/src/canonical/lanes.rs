//! Hashes many entries side by side, one in each lane of the processor's vector registers.
//!
//! SHA-256 of one message is a sequence of steps, each of which waits for the one before. Sixteen messages take the same steps together.
//! Without instructions for SHA-256 that is up to six times as fast (docs/contributors/design-ledger.md).
//!
//! Invariant: the hashes are those of [`EntryHasher`](super::EntryHasher). Only applying uses this file; whoever reads or verifies entries
//! computes their hashes with the other library.

use tape_sha256::{Message, hash_messages, lane_width};

use super::{EntryView, HASH_BYTES, Hash, StorePart, sha256};

/// No processor has more.
const LANES_MAX: usize = 32;
const BLOCK_BYTES: usize = 64;
/// What SHA-256 adds to a message at least: a bit that ends it, and its length.
const PADDING_BYTES: usize = 9;
const NO_HASH: Hash = [0; HASH_BYTES];

/// An entry with the hashes that do not depend on its place in a journal.
#[derive(Debug, Clone, Copy)]
pub struct HashedEntry<'a> {
    /// The entry.
    pub view: EntryView<'a>,
    /// SHA-256(content): decides whether two entries have the same content.
    pub content_hash: Hash,
    payload_hash: Option<Hash>,
}

impl<'a> HashedEntry<'a> {
    /// Hashes the contents of entries. They keep their order.
    #[must_use]
    pub fn all(views: &[EntryView<'a>]) -> Vec<Self> {
        let mut entries = Vec::with_capacity(views.len());
        Self::add_all(views, &mut entries);
        entries
    }

    /// Like [`HashedEntry::all`], at the end of a list. An entry is large enough for a second copy to show.
    #[doc(hidden)]
    pub fn add_all(views: &[EntryView<'a>], list: &mut Vec<Self>) {
        let mut payloads = Vec::with_capacity(views.len());
        payloads.extend(views.iter().map(EntryView::payload).filter(|it| !it.is_empty()).map(whole));
        let mut payload_hashes = sha256_each(&payloads).into_iter();
        let with_payload_hash = |view: &EntryView<'a>| {
            let payload_hash = if view.payload().is_empty() { None } else { payload_hashes.next() };
            Self { view: *view, content_hash: NO_HASH, payload_hash }
        };
        let before = list.len();
        list.extend(views.iter().map(with_payload_hash));
        let entries = &mut list[before..];
        let contents: Vec<_> = entries.iter().map(|entry| entry.content_and(&[])).collect();
        let content_hashes = sha256_each(&contents);
        entries.iter_mut().zip(content_hashes).for_each(|(entry, hash)| entry.content_hash = hash);
    }

    /// SHA-256(content || store part) of each entry, in their order.
    #[must_use]
    pub fn entry_hashes(entries: &[(&Self, StorePart)]) -> Vec<Hash> {
        let messages: Vec<_> = entries.iter().map(|(entry, store)| entry.content_and(store)).collect();
        sha256_each(&messages)
    }

    fn content_and<'m>(&'m self, tail: &'m [u8]) -> Message<'m> {
        let head = self.view.head();
        match &self.payload_hash {
            Some(payload_hash) => Message::pair(head, payload_hash, tail),
            // The library reads the blocks of the middle part in place, and copies all others.
            None => Message::pair(&head[..0], head, tail),
        }
    }
}

/// The library compares the prefixes of all messages. An empty one must point into memory, too: at the address of `&[]`, glibc's memcmp
/// for AVX-512 takes as long as hashing a block.
fn whole(bytes: &[u8]) -> Message<'_> {
    Message::prefixed(&bytes[..0], bytes)
}

/// SHA-256 of each of some byte strings, in their order.
#[must_use]
pub fn sha256_all<'a>(all: impl Iterator<Item = &'a [u8]>) -> Vec<Hash> {
    sha256_each(&Vec::from_iter(all.map(whole)))
}

/// SHA-256 of each message, in their order.
fn sha256_each(messages: &[Message<'_>]) -> Vec<Hash> {
    let lanes = lane_width().min(LANES_MAX);
    if 2 * messages.len() <= lanes {
        return messages.iter().map(sha256_alone).collect();
    }
    // All lanes take as many steps as the longest message has blocks, so messages of the same length go together.
    let mut order: Vec<(usize, usize)> = messages.iter().map(blocks).zip(0..).collect();
    order.sort_unstable();
    let mut hashes = vec![NO_HASH; messages.len()];
    let (mut together, mut found) = ([Message::new(&[]); LANES_MAX], [NO_HASH; LANES_MAX]);
    for group in order.rchunks(lanes) {
        let (count, longest) = (group.len(), group.last().map_or(0, |(blocks, _)| *blocks));
        // Where the processor has instructions for SHA-256, lanes that are half empty are no faster than those.
        if 2 * group.iter().map(|(blocks, _)| blocks).sum::<usize>() <= lanes * longest {
            group.iter().for_each(|(_, at)| hashes[*at] = sha256_alone(&messages[*at]));
            continue;
        }
        together.iter_mut().zip(group).for_each(|(lane, (_, at))| *lane = messages[*at]);
        hash_messages(&together[..count], &mut found[..count]);
        group.iter().zip(&found).for_each(|((_, at), hash)| hashes[*at] = *hash);
    }
    hashes
}

fn blocks(message: &Message<'_>) -> usize {
    (message.prefix.len() + message.body.len() + message.tail.len() + PADDING_BYTES).div_ceil(BLOCK_BYTES)
}

fn sha256_alone(message: &Message<'_>) -> Hash {
    match *message {
        Message { prefix: [], body, tail: [] } => sha256(body),
        Message { prefix, body, tail } => sha256(&[prefix, body, tail].concat()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::canonical::{EntryResult, encode_entry, store_part};
    use crate::v1;

    /// Each length puts the end of the message, its padding and the borders of its parts at other places of a block.
    #[test]
    fn messages_of_every_length_have_the_hashes_of_the_other_library() {
        let bytes: Vec<u8> = (0..400_u32).map(|at| at.wrapping_mul(0x9e37_79b9).to_be_bytes()[0]).collect();
        for (length, cut) in (0..=300).flat_map(|length| (0..4).map(move |cut| (length, cut))) {
            let wholes: Vec<&[u8]> = (0..LANES_MAX + 20).map(|from| &bytes[from..from + length]).collect();
            let messages = wholes.iter().enumerate().map(|(lane, whole)| {
                // In one part; in three, alike in all lanes; in three, differently in each; without a prefix.
                let (prefix, rest) = whole.split_at([0, length / 2, 3 * lane, 0][cut].min(length));
                let (body, tail) =
                    rest.split_at([length, HASH_BYTES, 2 * lane, length * 3 / 4][cut].min(rest.len()));
                Message::pair(prefix, body, tail)
            });
            let expected: Vec<Hash> = wholes.iter().map(|whole| sha256(whole)).collect();
            assert_eq!(sha256_each(&messages.collect::<Vec<_>>()), expected, "{length} bytes, cut {cut}");
        }
    }

    /// The library has a path of its own for messages that begin alike, as those of a repeated entry do.
    #[test]
    fn messages_that_begin_alike_have_the_hashes_of_the_other_library() {
        for prefix in (0..=2 * BLOCK_BYTES).map(|length| vec![7; length]) {
            let bodies: Vec<Hash> = (0..50).map(|lane| [lane; HASH_BYTES]).collect();
            let messages: Vec<_> =
                bodies.iter().map(|body| Message::pair(&prefix, body, &body[..9])).collect();
            let expected: Vec<Hash> = messages.iter().map(sha256_alone).collect();
            assert_eq!(sha256_each(&messages), expected, "{} bytes", prefix.len());
        }
    }

    proptest! {
        #[test]
        fn entries_have_the_same_hashes_together_as_alone(
            notes in vec(("[a-z]{1,64}", prop_oneof![3 => Just(0), 9 => 0..600_usize, 1 => 0..9_000_usize]), 0..100),
            author in "[a-z]{0,72}",
        ) {
            let encode = |(key, payload_bytes): &(String, usize)| {
                let entry = v1::Entry {
                    key: key.clone(),
                    kind: v1::entry::Kind::Note.into(),
                    business_date: "2026-01-05".into(),
                    payload: key.bytes().cycle().take(*payload_bytes).collect(),
                    ..Default::default()
                };
                let mut bytes = Vec::new();
                encode_entry(&entry, &mut bytes).unwrap();
                bytes
            };
            let encoded: Vec<Vec<u8>> = notes.iter().map(encode).collect();
            let views: Vec<_> = encoded.iter().map(|bytes| EntryView::parse(bytes).unwrap().0).collect();
            let hashed = HashedEntry::all(&views);
            let stores = (1..).map(|seq| store_part(seq, 7, 1, EntryResult::BOOKED, &author));
            let stored: Vec<_> = hashed.iter().zip(stores).collect();
            let entry_hashes = HashedEntry::entry_hashes(&stored);
            prop_assert_eq!((hashed.len(), entry_hashes.len()), (views.len(), views.len()));
            for ((view, (hashed, store)), entry_hash) in views.iter().zip(&stored).zip(entry_hashes) {
                prop_assert_eq!(hashed.content_hash, view.hasher().content_hash());
                prop_assert_eq!(entry_hash, view.hasher().entry_hash(store));
            }
        }
    }
}
