//! Recomputes the hashes of the entries that a node sends, from their content.

use tercet_proto::canonical::{EntryHasher, EntryResult, chain, store_part};
use tercet_proto::v1;

use crate::error::ExportError;
use crate::manifest::Cursor;

/// A journal's chain, up to some entry.
pub(crate) struct Chain(Cursor);

impl Chain {
    pub(crate) const fn after(cursor: Cursor) -> Self {
        Self(cursor)
    }

    pub(crate) const fn cursor(&self) -> Cursor {
        self.0
    }

    /// Checks the next entry, and returns its content.
    pub(crate) fn push<'a>(&mut self, stored: &'a v1::StoredEntry) -> Result<&'a v1::Entry, ExportError> {
        let seq = self.0.seq + 1;
        let broken = |why| ExportError::BrokenChain { seq, why };
        let entry = stored
            .entry
            .as_ref()
            .filter(|_| stored.seq == seq)
            .ok_or(broken("another entry has its place"))?;
        let unknown = || broken("this version of tercet does not know its kind or content");
        let hasher = EntryHasher::of(entry).map_err(|_| unknown())?;
        let result = EntryResult::from_proto(stored.refused.as_ref()).ok_or_else(unknown)?;
        if *stored.content_hash != hasher.content_hash() {
            return Err(broken("its content does not give its content hash"));
        }
        let store = store_part(seq, stored.recorded_at_us, stored.session, result, &stored.author);
        let entry_hash = hasher.entry_hash(&store);
        let chain_hash = chain(&self.0.chain_hash, &entry_hash);
        if *stored.entry_hash != entry_hash || *stored.chain_hash != chain_hash {
            return Err(broken("it does not continue the chain"));
        }
        self.0 = Cursor { seq, chain_hash };
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_to_anything_hashed_breaks_the_chain() {
        let origin = Cursor { seq: 0, chain_hash: [7; 32] };
        let entry = v1::Entry {
            key: "k".into(),
            kind: v1::entry::Kind::Note.into(),
            business_date: "2026-01-05".into(),
            ..Default::default()
        };
        let hasher = EntryHasher::of(&entry).unwrap();
        let content_hash = hasher.content_hash();
        let entry_hash = hasher.entry_hash(&store_part(1, 5, 1, EntryResult::from_proto(None).unwrap(), ""));
        let stored = v1::StoredEntry {
            seq: 1,
            entry: Some(entry),
            recorded_at_us: 5,
            session: 1,
            content_hash: content_hash.to_vec().into(),
            entry_hash: entry_hash.to_vec().into(),
            chain_hash: chain(&origin.chain_hash, &entry_hash).to_vec().into(),
            ..Default::default()
        };
        Chain::after(origin).push(&stored).unwrap();
        assert!(Chain::after(Cursor { chain_hash: [8; 32], ..origin }).push(&stored).is_err());
        let changes: [fn(&mut v1::StoredEntry); 6] = [
            |stored| stored.seq = 2,
            |stored| stored.session = 2,
            |stored| stored.recorded_at_us = 6,
            |stored| stored.author = "svc/x".into(),
            |stored| stored.content_hash.clear(),
            |stored| stored.entry.as_mut().unwrap().payload = "x".into(),
        ];
        for change in changes {
            let mut changed = stored.clone();
            change(&mut changed);
            assert!(Chain::after(origin).push(&changed).is_err(), "{changed:?}");
        }
    }
}
