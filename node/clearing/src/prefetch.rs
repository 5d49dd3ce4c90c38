//! Looks many keys up in one call, for a caller that would otherwise ask for each.
//!
//! Invariant: a key counts as free only if the cluster has said so. If a call fails, its keys are unknown, and the caller asks for each: a
//! node may have time for one offloaded entry, and not for many.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::client::ClientError;
use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;

use crate::context::Journals;

const CALLS_IN_FLIGHT: usize = 32;

/// The entries that have one of these keys, or have claimed one of these UETRs. A node of 0.5.0 searches `dates` instead, from the first
/// to the last, or its recent ones if they are empty.
pub(crate) async fn named(
    client: &dyn Journals,
    journal: &str,
    names: Vec<String>,
    dates: [&str; 2],
) -> Result<Vec<v1::StoredEntry>, ClientError> {
    let request = |references: Vec<String>| {
        let [from_date, to_date] = dates.map(str::to_owned);
        v1::FindEntriesRequest { references, from_date, to_date, ..Default::default() }
    };
    by_name(client, journal, names, request).await
}

/// Looks up entries by some names, in as few calls as the limit allows. `request` says what a call asks for.
pub(crate) async fn by_name<Name>(
    client: &dyn Journals,
    journal: &str,
    names: Vec<Name>,
    request: impl Fn(Vec<Name>) -> v1::FindEntriesRequest,
) -> Result<Vec<v1::StoredEntry>, ClientError> {
    let look_up = async |asked: v1::FindEntriesRequest| {
        let asked = v1::FindEntriesRequest { journal: journal.to_owned(), by_name: true, ..asked };
        Ok::<_, ClientError>(client.find_entries(&asked).await?.entries)
    };
    let (mut names, mut calls) = (names.into_iter().peekable(), Vec::new());
    while names.peek().is_some() {
        calls.push(look_up(request(names.by_ref().take(MAX_FIND_REFERENCES).collect())));
    }
    stream::iter(calls).buffered(CALLS_IN_FLIGHT).try_concat().await
}

/// What one journal had under some keys.
#[derive(Debug, Default)]
pub struct Prefetched(HashMap<String, Option<v1::StoredEntry>>);

impl Prefetched {
    /// Looks further keys up. The journal must have every rule, because a node of 0.5.0 would search its recent dates instead.
    pub async fn add(&mut self, client: &dyn Journals, journal: &str, keys: BTreeSet<String>) {
        let Ok(found) = named(client, journal, keys.iter().cloned().collect(), [""; 2]).await else { return };
        self.0.extend(keys.into_iter().map(|key| (key, None)));
        // A key may also be the UETR of another entry.
        for stored in found {
            if let Some(place) = stored.entry.as_ref().and_then(|entry| self.0.get_mut(&entry.key)) {
                *place = Some(stored);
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
