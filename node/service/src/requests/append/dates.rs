//! Refuses postings on a date that has not begun, in a journal without sessions. Applying cannot do that: it has no clock.
//!
//! Invariant: a repetition is never refused for its date.

use tercet_ledger::doubts::has_begun;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;

use crate::blocking::wait_for;
use crate::ledger::Journal;
use crate::raft::group::Group;
use crate::replica::Replica;

/// Whether an entry of a valid request is too early for its journal, as far as this node knows.
pub(super) fn has_early_entry(replica: &Replica, request: &v1::AppendRequest) -> bool {
    let latest =
        request.entries.iter().filter(|it| !it.postings.is_empty()).max_by_key(|it| &it.business_date);
    let goes_by_clock = |journal: &Journal| journal.has_all_rules() && !journal.settings().rules.has_sessions;
    latest.is_some_and(|entry| is_early(replica, entry))
        && replica
            .group_or_zero(&request.journal)
            .is_none_or(|group| group.state().ledger().journal(&request.journal).is_none_or(goes_by_clock))
}

fn is_early(replica: &Replica, entry: &v1::Entry) -> bool {
    let now_s = (replica.params.clock)() / 1_000_000;
    !entry.postings.is_empty()
        && BusinessDate::parse(&entry.business_date).is_some_and(|date| !has_begun(date, now_s))
}

/// The leader's check.
pub(super) fn check(replica: &Replica, group: &Group, request: &v1::AppendRequest) -> Result<(), Refusal> {
    if !has_early_entry(replica, request) || group.state().ledger().journal(&request.journal).is_none() {
        return Ok(());
    }
    for (at, entry) in request.entries.iter().enumerate().filter(|(_, entry)| is_early(replica, entry)) {
        if wait_for(|| group.state().ledger().locate_key(&request.journal, &entry.key))?.is_none() {
            let why = format!("{} has not begun anywhere, and the money would move now", entry.business_date);
            return Err(Refusal::new(
                Reason::BusinessDateNotOpen,
                format!("entries[{at}].business_date"),
                why,
            )
            .because(Cause::DateNotBegun));
        }
    }
    Ok(())
}
