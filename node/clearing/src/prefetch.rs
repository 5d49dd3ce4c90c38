//! Looks many keys up in one call, for a caller that would otherwise ask for each.
//!
//! Invariant: a key counts as free only if the cluster has said so. If a call fails, its keys are unknown, and the caller asks for each: a
//! node may have time for one offloaded entry, and not for many.

use std::collections::{BTreeSet, HashMap};

use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;

use crate::context::Journals;

/// What one journal had under some keys.
#[derive(Debug, Default)]
pub struct Prefetched(HashMap<String, Option<v1::StoredEntry>>);

impl Prefetched {
    /// Looks further keys up. The journal must have every rule, because a node of 0.5.0 would search its recent dates instead.
    pub async fn add(&mut self, client: &dyn Journals, journal: &str, keys: BTreeSet<String>) {
        for keys in Vec::from_iter(keys).chunks(MAX_FIND_REFERENCES) {
            let (journal, references) = (journal.to_owned(), keys.to_vec());
            let request = v1::FindEntriesRequest { journal, references, by_name: true, ..Default::default() };
            let Ok(found) = client.find_entries(&request).await else { return };
            self.0.extend(request.references.into_iter().map(|key| (key, None)));
            // A key may also be the UETR of another entry.
            for stored in found.entries {
                if let Some(place) = stored.entry.as_ref().and_then(|entry| self.0.get_mut(&entry.key)) {
                    *place = Some(stored);
                }
            }
        }
    }

    /// The entry with this key. A hold lacks its `fate`.
    #[must_use]
    pub fn entry(&self, key: &str) -> Option<&v1::StoredEntry> {
        self.0.get(key)?.as_ref()
    }

    /// Whether no entry had this key. False if that is unknown.
    #[must_use]
    pub fn is_free(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(Option::is_none)
    }
}
