//! Refuses postings on a date that has not begun, in a journal without sessions. Applying cannot do that: it has no clock.
//!
//! Invariant: a repetition is never refused for its date.

use tercet_ledger::doubts::has_begun;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::submission::Submission;

use crate::blocking::wait_for;
use crate::ledger::Journal;
use crate::raft::group::Group;
use crate::replica::Replica;

/// Whether an entry of a valid request is too early for its journal, as far as this node knows.
pub(super) fn has_early_entry(replica: &Replica, request: &Submission) -> bool {
    let goes_by_clock = |journal: &Journal| journal.has_all_rules() && !journal.settings().rules.has_sessions;
    request.last_posting_date().is_some_and(|date| is_early(replica, date))
        && replica
            .group_or_zero(&request.journal)
            .is_none_or(|group| group.state().ledger().journal(&request.journal).is_none_or(goes_by_clock))
}

fn is_early(replica: &Replica, date: BusinessDate) -> bool {
    !has_begun(date, (replica.params.clock)() / 1_000_000)
}

/// The leader's check.
pub(super) fn check(replica: &Replica, group: &Group, request: &Submission) -> Result<(), Refusal> {
    if !has_early_entry(replica, request) || group.state().ledger().journal(&request.journal).is_none() {
        return Ok(());
    }
    let with_postings = request.entries().enumerate().filter(|(_, entry)| entry.postings().len() > 0);
    for (at, entry) in with_postings.filter(|(_, entry)| is_early(replica, entry.business_date())) {
        if wait_for(|| group.state().ledger().locate_key(&request.journal, entry.key()))?.is_none() {
            let why =
                format!("{} has not begun anywhere, and the money would move now", entry.business_date());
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
