//! Judges the lost entries that concern the time-out of holds: the store's own VOIDs, the holds that they ended, and amendments.
//!
//! Inherited and salvaged holds do not time out until the salvage is finished. Their VOIDs are repeated, or a POST could still pay them.
//!
//! Invariants: a hold of which anything was posted is never dropped; a hold whose time is running in the new history is never voided; no
//! flag books a lost release of inherited holds, or a time-out that has been set anew.

use std::collections::HashSet;

use tercet_ledger::records;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;

use super::{Holders, Old, Verdict};
use crate::salvaged::Recorded;
use crate::salvaged::now::Now;

/// Whether an entry is the VOID with which the store has ended a hold.
pub(in crate::salvage) fn is_timeout(entry: &v1::Entry) -> bool {
    entry.kind() == Kind::Void
        && entry.link.as_ref().is_some_and(|link| records::is_timeout(&entry.key, &link.content_hash))
}

/// Whether an entry sets the time-out of holds, or turns it off.
pub(in crate::salvage) fn sets_timeout(entry: &v1::Entry) -> bool {
    matches!(&entry.body, Some(Body::Amendment(amendment)) if amendment.hold_timeout_seconds.is_some())
}

/// What the lost history has done with the holds of one journal. The sets contain the keys of holds.
#[derive(Debug, Default)]
pub(super) struct LostHolds {
    posted: HashSet<String>,
    timed_out: HashSet<String>,
    /// The holds that are not booked again.
    dropped: HashSet<String>,
}

impl LostHolds {
    /// Notes an entry that the lost history has not refused.
    pub(super) fn foresee(&mut self, old: &Old) {
        let entry = &old.entry;
        let target = entry.link.as_ref().map(|link| link.key.clone());
        let has_taken_effect = old.then != Recorded::Unknown && old.may_be_known();
        match entry.kind() {
            Kind::Post => self.posted.extend(target),
            Kind::Void => self.timed_out.extend(target.filter(|_| has_taken_effect && is_timeout(entry))),
            _ => {}
        }
    }

    /// Drops a missing hold if it has timed out with nothing posted. Returns whether it has.
    pub(super) fn drop_if_timed_out(&mut self, key: &str) -> bool {
        let is_dropped = self.timed_out.contains(key) && !self.posted.contains(key);
        self.dropped.extend(is_dropped.then(|| key.to_owned()));
        is_dropped
    }

    /// Reviews the verdict that a time-out would get as an ordinary VOID. None: it is skipped.
    pub(super) fn review_timeout(&self, old: &Old, holders: &Holders, verdict: Verdict) -> Option<Verdict> {
        let key = &old.entry.link.as_ref().filter(|link| !self.dropped.contains(&link.key))?.key;
        let state = holders.target.as_ref().and_then(|hold| hold.fate.as_ref()).map(v1::Fate::state);
        let (posts, was_booked) = (holders.describe_posts(&old.entry), old.then != Recorded::Unknown);
        if !posts.is_empty() || was_booked && state == Some(State::Posted) {
            let why = format!(
                "the hold {} had timed out, and has been paid since: {posts}. Its payer may have been told that the payment failed. \
                 Tell the payer, or undo the payment with `tercet reverse`",
                quote(key)
            );
            return Some(Verdict::conflict(old, why, None));
        }
        let stays_open = state.is_none_or(|state| state == State::Open) && !holders.is_target_timing_out;
        let is_listed = verdict.now == Now::Present || stays_open && !verdict.is_moot;
        (was_booked && is_listed).then_some(verdict)
    }
}

/// An amendment without its release of inherited holds, and perhaps without its time-out.
fn reduced(lost: &v1::Amendment, keeps_timeout: bool) -> v1::Amendment {
    let hold_timeout_seconds = lost.hold_timeout_seconds.filter(|_| keeps_timeout);
    v1::Amendment { hold_timeout_seconds, release_inherited_holds: false, ..lost.clone() }
}

/// Whether `booked` is what [`review_amendment`] leaves of `lost`.
pub(super) fn is_reduced(lost: &v1::Entry, booked: &v1::Entry) -> bool {
    let (Some(Body::Amendment(lost)), Some(Body::Amendment(booked))) = (&lost.body, &booked.body) else {
        return false;
    };
    reduced(lost, booked.hold_timeout_seconds.is_some()) == **booked
}

/// Takes out of a lost amendment what must not be booked again. Other verdicts stay as they are.
pub(super) fn review_amendment(old: &Old, holders: &Holders, verdict: Verdict) -> Verdict {
    let Some(Body::Amendment(lost)) = &old.entry.body else { return verdict };
    let mut others = holders.others.iter().filter_map(|other| other.entry.as_ref());
    let newer = others.rfind(|other| sets_timeout(other));
    let rest = reduced(lost, newer.is_none());
    if verdict.now == Now::Present || rest == **lost {
        return verdict;
    }
    let why = match newer {
        Some(newer) => format!("{} has set the time-out of holds since", quote(&newer.key)),
        None => "its release of inherited holds was meant for an earlier recovery".to_owned(),
    };
    if rest == v1::Amendment::default() {
        return verdict.moot(&why);
    }
    let why = format!("{why}, so only its other changes can be booked");
    let offer =
        verdict.offer(old).map(|entry| v1::Entry { body: Some(Body::Amendment(Box::new(rest))), ..entry });
    match verdict.why {
        Some(doubt) => Verdict::doubt(old, format!("{why}; {doubt}"), offer),
        None => Verdict::conflict(old, why, offer),
    }
}
