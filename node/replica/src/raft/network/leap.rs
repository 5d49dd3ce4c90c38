//! Lets replication pass over entries that the follower holds already. Pure.
//!
//! openraft sends every entry after the last one that it knows to match. That can be most of the history: a follower may have
//! copied it meanwhile, or the leader cannot read the unit at which its search has ended. So a follower states the durable end of
//! its log. If the leader holds that entry, both logs are equal up to there, and openraft is told that they match.
//!
//! Why this is safe:
//! - The follower states its end only together with a match, and while its newest vote is for this leader.
//! - The leap replaces the answer to the last request of a session, so openraft takes no unanswered request for a sign of life.
//!
//! The pinned openraft takes a match beyond what was sent only from a session that streams entries, and not from a probe of its
//! search, which is a session of one request. A search that does not advance is ended with a conflict, as in `voted`.
//!
//! Invariant: without a stated end, every answer is passed on as it is.

/// Among entries that are not archived, a leap must save more than one full request.
const LEAP_ENTRIES_MIN: u64 = 256;

/// What to do with a follower's match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leap {
    /// Pass it on.
    No,
    /// Pass it on, and send nothing more: the leap comes with the last answer.
    Soon,
    /// Report the follower's end in its place, and end the session.
    Now,
    /// Report a conflict at this index, so that openraft streams from there.
    EndSearch(u64),
}

/// The requests that one session has sent.
#[derive(Debug, Default)]
pub(super) struct Sent {
    requests: u64,
    /// The index after the newest request.
    next: u64,
    /// Whether that index is in the leader's archive.
    is_archived: bool,
    is_empty: bool,
}

impl Sent {
    /// Counts a request that ends before `next`.
    pub(super) const fn add(&mut self, next: u64, is_archived: bool, is_empty: bool) {
        *self = Self { requests: self.requests + 1, next, is_archived, is_empty };
    }

    /// Whether the newest request lacks its entries, because their unit cannot be read.
    pub(super) const fn is_unread(&self) -> bool {
        self.is_empty && self.is_archived
    }

    /// For a session that has ended by itself: the index that it could not read, if it was a probe.
    pub(super) fn unread_probe(&self) -> Option<u64> {
        (self.requests == 1 && self.is_unread()).then_some(self.next)
    }

    /// Decides about a match of a follower whose log ends durably at `flushed`. `probed` is the last session's
    /// [`Sent::unread_probe`].
    pub(super) fn leap(&self, flushed: u64, is_last_answer: bool, probed: Option<u64>) -> Leap {
        let least = if self.is_archived { 0 } else { LEAP_ENTRIES_MIN };
        match self.requests {
            _ if flushed < self.next.saturating_add(least) => Leap::No,
            0 | 1 if probed.is_some() && probed == self.unread_probe() => Leap::EndSearch(self.next),
            0 | 1 => Leap::No,
            _ if is_last_answer => Leap::Now,
            _ => Leap::Soon,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_leaps_and_only_with_its_last_answer() {
        let sent = |requests, is_archived, is_empty| Sent { requests, next: 100, is_archived, is_empty };
        for (what, sent, flushed, is_last, probed, expected) in [
            ("the follower has copied", sent(2, true, false), 5_000, true, None, Leap::Now),
            ("requests are unanswered", sent(8, true, false), 5_000, false, None, Leap::Soon),
            ("it holds what cannot be read", sent(2, true, true), 100, true, None, Leap::Now),
            ("it needs what cannot be read", sent(2, true, true), 99, true, None, Leap::No),
            ("recent entries are sent again", sent(2, false, false), 355, true, None, Leap::No),
            ("unless they are many", sent(2, false, false), 356, true, None, Leap::Now),
            ("perhaps a probe", sent(1, true, false), 5_000, true, None, Leap::No),
            ("a probe that cannot be read", sent(1, true, true), 5_000, true, None, Leap::No),
            ("the search advances", sent(1, true, true), 5_000, true, Some(50), Leap::No),
            ("the search stands still", sent(1, true, true), 100, true, Some(100), Leap::EndSearch(100)),
            ("it stands at the follower's end", sent(1, true, true), 99, true, Some(100), Leap::No),
            ("the unit was repaired", sent(1, true, false), 5_000, true, Some(100), Leap::No),
        ] {
            assert_eq!(sent.leap(flushed, is_last, probed), expected, "{what}");
        }
    }
}
