//! Keeps the closed sessions of a group that were read lately. A stored one can take megabytes, and is fetched in one piece.
//!
//! Invariants: a closed session never changes, so no outcome depends on this; its memory is bounded.
//!
//! The bound is on both records and their positions. `lru` counts only items, and `quick_cache` only their weight.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::days::{Session, SessionRecord};
use crate::ledger::storage::facts::Fact;
use crate::ledger::storage::store::LedgerError;

const RECORDS_MAX: usize = 16;
/// Maximum number of positions in all records: those of two of the largest sessions.
const POSITIONS_MAX: usize = 330_000;
const HEADERS_MAX: usize = 1_024;

type Found<T> = Result<Option<T>, LedgerError>;

#[derive(Default)]
pub(crate) struct SessionCache {
    /// The most recently used one comes first.
    records: Mutex<VecDeque<(Fact, Arc<SessionRecord>)>>,
    headers: Mutex<BTreeMap<Fact, Session>>,
}

fn lock<T>(part: &Mutex<T>) -> MutexGuard<'_, T> {
    part.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SessionCache {
    /// Concurrent readers wait for the first one, and then find its record.
    pub(crate) fn record(
        &self,
        name: Fact,
        read: impl FnOnce() -> Found<SessionRecord>,
    ) -> Found<Arc<SessionRecord>> {
        let mut records = lock(&self.records);
        let record = match records.iter().position(|(known, _)| *known == name) {
            Some(at) => records.remove(at).map(|(_, record)| record),
            None => read()?.map(Arc::new),
        };
        let Some(record) = record else { return Ok(None) };
        records.push_front((name, record.clone()));
        records.truncate(RECORDS_MAX);
        let mut positions = 0;
        records.retain(|(_, known)| {
            positions += known.positions.len();
            positions <= POSITIONS_MAX
        });
        Ok(Some(record))
    }

    pub(crate) fn header(&self, name: Fact, read: impl FnOnce() -> Found<Session>) -> Found<Session> {
        let mut headers = lock(&self.headers);
        if let Some(known) = headers.get(&name) {
            return Ok(Some(*known));
        }
        if headers.len() == HEADERS_MAX {
            headers.clear();
        }
        Ok(read()?.inspect(|header| _ = headers.insert(name, *header)))
    }
}
