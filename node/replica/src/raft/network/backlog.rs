//! The entries that a session has taken from openraft and not sent yet. Pure.
//!
//! openraft offers every entry after the last one that it knows to match. That can be most of the history, if the follower has copied it
//! meanwhile. So a follower states the durable end of its log with each match, and the entries up to there are left out. What remains of
//! such a request has no entries, and asks the follower to confirm its last one. openraft allows a network to split and merge requests
//! in this way.
//!
//! Archived entries come without their payloads (`deferred`). They are read only after the follower has answered once in the session,
//! because it may not need them, and their unit may be damaged or in a remote store.
//!
//! A new leader's first request has only its own first entry. A voter that lacks the former leader's last entries would refuse it, which
//! costs a round trip. Its vote has said where its log ends, so the request is made to begin there.
//!
//! Invariant: every answer that openraft gets is the follower's own, to a request that ends within what openraft has offered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use openraft::raft::AppendEntriesRequest;

use crate::raft::deferred::is_deferred;
use crate::raft::types::{Entry, LogId, TypeConfig};

pub(super) type Request = AppendEntriesRequest<TypeConfig>;

/// By voter: the term of its last vote for this node, and the end of its log at that time.
#[derive(Default)]
pub(super) struct VotersEnds(Mutex<BTreeMap<u64, (u64, Option<LogId>)>>);

impl VotersEnds {
    pub(super) fn note(&self, voter: u64, term: u64, end: Option<LogId>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(voter, (term, end));
    }

    /// The end that a voter has stated in this term. It serves one request.
    pub(super) fn take(&self, voter: u64, term: u64) -> Option<LogId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&voter).filter(|(of, _)| *of == term)?.1
    }
}

/// Makes a request begin after `end`, if `entries` lead from there to its former beginning.
pub(super) fn prepend(request: &mut Request, end: LogId, entries: Vec<Entry>) {
    let begins = entries.first().is_some_and(|first| first.log_id.index == end.index + 1);
    if begins
        && entries.last().map(|last| last.log_id) == request.prev_log_id
        && !entries.iter().any(is_deferred)
    {
        request.entries.splice(..0, entries);
        request.prev_log_id = Some(end);
    }
}

/// Removes the entries up to the index `held` from the front of a request, and returns them.
pub(super) fn skip_held(request: &mut Request, held: Option<u64>) -> Vec<Entry> {
    let count = request.entries.partition_point(|entry| Some(entry.log_id.index) <= held);
    let skipped: Vec<Entry> = request.entries.drain(..count).collect();
    request.prev_log_id = skipped.last().map(|entry| entry.log_id).or(request.prev_log_id);
    skipped
}

/// The indexes of a request's entries, if they are deferred.
pub(super) fn deferred_range(request: &Request) -> Option<Range<u64>> {
    let (first, last) =
        request.entries.first().filter(|first| is_deferred(first)).zip(request.entries.last())?;
    Some(first.log_id.index..last.log_id.index + 1)
}

/// Keeps the first `count` entries in `request`, and returns a request with the remaining ones.
pub(super) fn split_off(request: &mut Request, count: usize) -> Option<Request> {
    if count >= request.entries.len() {
        return None;
    }
    let entries = request.entries.split_off(count);
    let prev_log_id = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    Some(Request { vote: request.vote, prev_log_id, leader_commit: request.leader_commit, entries })
}

/// Replaces the deferred entries at the front of a request by those that were read from the log. Returns whether any was replaced.
pub(super) fn fill(request: &mut Request, read: Vec<Entry>) -> bool {
    let pairs = request.entries.iter_mut().zip(read);
    let matching = pairs.take_while(|(entry, read)| entry.log_id == read.log_id && !is_deferred(read));
    matching.map(|(entry, read)| *entry = read).count() > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::deferred::deferred;
    use crate::raft::types::{EntryPayload, Vote, log_id};

    fn request(indexes: Range<u64>) -> Request {
        let prev_log_id = Some(log_id(1, indexes.start - 1));
        let entries = indexes.map(|index| deferred(log_id(2, index))).collect();
        Request { vote: Vote::new(2, 1), prev_log_id, entries, leader_commit: None }
    }

    #[test]
    fn a_request_continues_behind_what_the_follower_holds_and_never_beyond_its_own_end() {
        // The follower's end, the request's new `prev`, and the entries that are left.
        for (held, prev, left) in [
            (None, log_id(1, 9), Some(10..20)),
            (Some(9), log_id(1, 9), Some(10..20)),
            (Some(12), log_id(2, 12), Some(13..20)),
            (Some(19), log_id(2, 19), None),
            (Some(5_000), log_id(2, 19), None),
        ] {
            let mut request = request(10..20);
            skip_held(&mut request, held);
            assert_eq!((request.prev_log_id, deferred_range(&request)), (Some(prev), left), "{held:?}");
        }
    }

    #[test]
    fn only_an_entry_with_the_same_id_fills_a_deferred_one() {
        let read = |term, index| Entry { log_id: log_id(term, index), payload: EntryPayload::Blank };
        let mut request = request(10..14);
        assert!(!fill(&mut request, vec![read(3, 10)]));
        assert!(fill(&mut request, vec![read(2, 10), read(2, 11), read(3, 12), read(2, 13)]));
        let rest = split_off(&mut request, 2).expect("two are left");
        assert_eq!(request.entries, [read(2, 10), read(2, 11)]);
        assert_eq!((rest.prev_log_id, deferred_range(&rest)), (Some(log_id(2, 11)), Some(12..14)));
    }
}
