//! An entry as it is hashed: its content and its store part. Packs and proofs carry entries in this form.
//!
//! Invariant: everything that a [`Hashed`] tells is read from the bytes of its entry hash.

use tercet_proto::canonical::{
    CanonicalError, EntryHasher, EntryResult, EntryView, Hash, Reader, Sha256, StorePart, store_part,
};
use tercet_proto::v1;

use crate::failure::Failure;

/// An entry, read in place from its content and its store part.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hashed<'a> {
    content: &'a [u8],
    store: &'a [u8],
    /// Without its payload.
    pub(crate) entry: EntryView<'a>,
    pub(crate) seq: u64,
    pub(crate) recorded_at_us: i64,
    pub(crate) session: u32,
    pub(crate) is_booked: bool,
}

impl<'a> Hashed<'a> {
    /// # Errors
    /// The bytes stand for no entry.
    pub(crate) fn parse(content: &'a [u8], store: &'a [u8]) -> Result<Self, CanonicalError> {
        const WHAT: &str = "store part";
        let mut reader = Reader::new(store);
        let hashed = Self {
            content,
            store,
            entry: EntryView::of_content(content)?,
            seq: reader.u64(WHAT)?,
            recorded_at_us: reader.i64(WHAT)?,
            session: reader.u32(WHAT)?,
            is_booked: EntryResult::read(&mut reader)?.is_booked(),
        };
        reader.short_text(WHAT)?;
        reader.is_empty().then_some(hashed).ok_or(CanonicalError::Invalid { what: WHAT })
    }

    pub(crate) fn entry_hash(&self) -> Hash {
        let mut hash = Sha256::default();
        hash.update(self.content);
        hash.update(self.store);
        hash.finalize()
    }
}

/// The content and the store part of an entry that a node has sent.
///
/// # Errors
/// No node stores such an entry.
pub(crate) fn parts_of(stored: &v1::StoredEntry) -> Result<(Vec<u8>, StorePart), Failure> {
    let content = stored.entry.as_ref().and_then(|entry| EntryHasher::of(entry).ok());
    let parts = content.zip(EntryResult::from_proto(stored.refused.as_ref())).map(|(content, result)| {
        let store = store_part(stored.seq, stored.recorded_at_us, stored.session, result, &stored.author);
        (content.into_content(), store)
    });
    parts.ok_or_else(|| {
        Failure::failed(format!("this version cannot encode the entry with seq {}", stored.seq))
    })
}
