//! Finds the hold of each POST for a caller that reads a journal in order.
//!
//! Holds are remembered until they end. Those that lie before the caller's range, or did not fit, are read again in ranges if they lie
//! close together, and otherwise looked up one by one.
//!
//! Invariants: the result does not depend on what is remembered; about twice [`GENERATION_BYTES`] are remembered at most.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

use super::{booked_as, linked_key};
use crate::context::{Journals, Reply};

const GENERATION_BYTES: usize = 16 << 20;
/// Estimated memory of a hold without its postings and payload, and of one posting.
const HOLD_BYTES: usize = 768;
const POSTING_BYTES: usize = 128;
/// Minimum number of holds for which reading a range is cheaper than looking them up.
const MIN_HOLDS_IN_RANGE: usize = 8;
/// Length of a range, in entries for each missing hold.
const ENTRIES_PER_HOLD: u64 = 4;
const LOOKUPS_IN_FLIGHT: usize = 32;

struct OpenHold {
    entry: Arc<v1::Entry>,
    /// The sum of the postings that are not posted yet.
    left: i128,
}

fn sum(entry: &v1::Entry) -> i128 {
    entry.postings.iter().map(|posting| i128::from(posting.amount)).sum()
}

fn size(entry: &v1::Entry) -> usize {
    HOLD_BYTES + entry.postings.len() * POSTING_BYTES + entry.payload.len()
}

/// Open holds by key, in two generations. When the newer one is full, the older one is dropped.
#[derive(Default)]
struct OpenHolds {
    newer: HashMap<String, OpenHold>,
    newer_bytes: usize,
    older: HashMap<String, OpenHold>,
}

impl OpenHolds {
    /// Takes in the next entry. Returns its hold, if it is a booked POST of a remembered one.
    fn observe(&mut self, stored: &v1::StoredEntry) -> Option<Arc<v1::Entry>> {
        if let Some(hold) = booked_as(stored, Kind::Hold) {
            self.insert(hold);
        }
        let entry = booked_as(stored, Kind::Post).or(booked_as(stored, Kind::Void))?;
        let key = linked_key(stored)?;
        let open = self.newer.get_mut(key).or_else(|| self.older.get_mut(key))?;
        open.left -= sum(entry);
        let (hold, is_post) = (Arc::clone(&open.entry), entry.kind() == Kind::Post);
        if !is_post || open.left <= 0 {
            self.older.remove(key);
            self.newer_bytes -= self.newer.remove(key).map_or(0, |ended| size(&ended.entry));
        }
        is_post.then_some(hold)
    }

    fn insert(&mut self, hold: &v1::Entry) {
        if self.newer_bytes >= GENERATION_BYTES {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        // A shared payload would keep the buffer of a whole answer alive.
        let entry = v1::Entry { payload: Bytes::copy_from_slice(&hold.payload), ..hold.clone() };
        self.newer_bytes += size(hold);
        self.newer.insert(hold.key.clone(), OpenHold { entry: Arc::new(entry), left: sum(hold) });
    }
}

/// The holds of one journal.
pub struct HoldCache<'a> {
    client: &'a dyn Journals,
    journal: String,
    consistency: i32,
    open: OpenHolds,
}

impl<'a> HoldCache<'a> {
    /// For the entries that `request` reads.
    pub fn new(client: &'a dyn Journals, request: &v1::ReadRequest) -> Self {
        let (journal, consistency) = (request.journal.clone(), request.consistency);
        Self { client, journal, consistency, open: OpenHolds::default() }
    }

    /// Takes in the next entries. Returns one item for each: its hold, if it is a booked POST.
    pub async fn holds_of(
        &mut self,
        entries: &[&v1::StoredEntry],
    ) -> Result<Vec<Option<Arc<v1::Entry>>>, ClientError> {
        let (mut holds, mut missing) = (Vec::with_capacity(entries.len()), Vec::new());
        for (at, stored) in entries.iter().enumerate() {
            let hold = self.open.observe(stored);
            if hold.is_none() && booked_as(stored, Kind::Post).is_some() {
                missing.extend(linked_key(stored).map(|key| (at, key)));
            }
            holds.push(hold);
        }
        let keys: Vec<&str> = missing.iter().map(|(_, key)| *key).collect();
        let last_seq = entries.last().map_or(0, |last| last.seq);
        let fetched = self.fetch(&keys, last_seq).await?;
        for (at, key) in missing {
            holds[at] = fetched.get(key).cloned();
        }
        Ok(holds)
    }

    /// Holds are usually posted in about the order in which they were placed, so the next ones follow the first missing one.
    async fn fetch(
        &self,
        keys: &[&str],
        last_seq: u64,
    ) -> Result<HashMap<String, Arc<v1::Entry>>, ClientError> {
        let (mut missing, mut found) = (BTreeSet::from_iter(keys.iter().copied()), Vec::new());
        for key in keys {
            if missing.len() < MIN_HOLDS_IN_RANGE || !missing.contains(key) {
                continue;
            }
            let (from_seq, before) = (self.get(key).await?.seq, missing.len());
            let mut range = self.client.read(v1::ReadRequest {
                journal: self.journal.clone(),
                from_seq,
                to_seq: last_seq.min(from_seq + before as u64 * ENTRIES_PER_HOLD),
                consistency: self.consistency,
                ..Default::default()
            });
            while let Some(stored) = range.try_next().await? {
                found.extend(stored.entry.filter(|entry| missing.remove(entry.key.as_str())));
            }
            if before - missing.len() < MIN_HOLDS_IN_RANGE {
                break;
            }
        }
        let lookups: Vec<_> = missing.into_iter().map(|key| self.get(key)).collect();
        let mut lookups = stream::iter(lookups).buffered(LOOKUPS_IN_FLIGHT);
        while let Some(stored) = lookups.try_next().await? {
            found.extend(stored.entry);
        }
        Ok(found.into_iter().map(|entry| (entry.key.clone(), Arc::new(entry))).collect())
    }

    fn get(&self, key: &str) -> Reply<'a, v1::StoredEntry> {
        let (journal, by) = (self.journal.clone(), Some(By::Key(key.to_owned())));
        self.client.get_entry(v1::GetEntryRequest { journal, by, consistency: self.consistency })
    }
}

#[cfg(test)]
mod tests {
    use super::super::example;
    use super::*;

    #[test]
    fn a_hold_is_remembered_until_it_ends() {
        let mut open = OpenHolds::default();
        for (kind, key, amount, has_hold) in [
            (Kind::Hold, "a", 10, false),
            (Kind::Hold, "b", 10, false),
            (Kind::Post, "a", 4, true),
            (Kind::Post, "b", 4, true),
            (Kind::Post, "earlier", 4, false),
            (Kind::Void, "b", 0, false),
            (Kind::Post, "a", 6, true),
        ] {
            let hold = open.observe(&example(1, kind, key, amount));
            assert_eq!(hold.as_ref().map(|hold| hold.key.as_str()), has_hold.then_some(key));
        }
        assert_eq!((open.newer.len(), open.newer_bytes), (0, 0));
    }

    #[test]
    fn holds_that_never_end_are_dropped() {
        let (mut open, most) = (OpenHolds::default(), 2 * GENERATION_BYTES / HOLD_BYTES);
        for number in 0..=most {
            open.observe(&example(1, Kind::Hold, &number.to_string(), 1));
        }
        assert!(open.newer.len() + open.older.len() <= most);
        assert!(open.observe(&example(2, Kind::Post, &most.to_string(), 1)).is_some());
    }
}
