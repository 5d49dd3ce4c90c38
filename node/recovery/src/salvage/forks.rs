//! Tells the log of a replaced leader from one that has forked.
//!
//! Under Raft's rules, what only the log that ends earlier holds was never committed. Those rules assume that no disk goes back. Machines
//! that are restored from snapshots elect a leader again, and then clients hold receipts for both logs.
//!
//! Invariant: once a directory is known to have gone back or on, no log of its epoch is dismissed as a replaced leader's, and logs
//! that cannot be compared are kept apart.

use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::ends::record_at;
use tercet_datadir::log::committed_index;
use tercet_datadir::salvage::OldLog;
use tercet_ledger::epoch::Epoch;
use tercet_ledger::ledger::ProposalView;
use tercet_ledger::old_ends::{End as _, may_be_same_record};
use tercet_proto::v1::OldEnd;
use tercet_proto::v1::old_end::Basis;

/// Whether `later` has another record than `earlier` at an index, or ends before it. None: one of the records cannot be read.
fn differs_at(earlier: &OldLog, later: &OldLog, group: u32, index: u64) -> Option<bool> {
    let one = record_at(&earlier.log, group, index)?;
    match record_at(&later.log, group, index) {
        Some(other) if !may_be_same_record(&one, &other) => Some(true),
        Some(other) => (!one.digest.is_empty() && !other.digest.is_empty()).then_some(false),
        None => later.log.range(group).is_some_and(|(_, last)| last < index).then_some(true),
    }
}

/// The last index that a log knows to be committed.
fn committed(old: &OldLog, group: u32, last: u64) -> u64 {
    let noted = committed_index(&old.log.state(group));
    let newest_proposal =
        (noted + 1..=last).rev().find(|index| old.log.tag(group, *index) == Some(TAG_PROPOSAL));
    let proposal = newest_proposal.and_then(|index| old.log.read(group, index).unwrap_or_default());
    let placed = proposal.map_or(0, |record| {
        ProposalView::parse(&record.payload).map_or(0, |view| view.header().city_watermark)
    });
    noted.max(placed)
}

/// Whether some directory of an epoch has another end beside a final one. So its machine has gone back, or has run again.
pub(super) fn has_resumed(epoch: Epoch, known: &[OldEnd]) -> bool {
    let mut finals = known.iter().filter(|end| end.in_epoch() == epoch && end.basis() != Basis::Seen);
    finals.any(|end| known.iter().any(|other| end.is_outgrown_by(other)))
}

/// Whether each of two logs of one epoch may hold acknowledged records that the other lacks. `known` are all ends of their history.
pub(super) fn have_forked(mut pair: [(&OldLog, &OldEnd); 2], known: &[OldEnd]) -> bool {
    let has_resumed = has_resumed(pair[0].1.in_epoch(), known);
    let mut groups = (0..).take(pair[0].1.groups.len());
    groups.any(|group| {
        pair.sort_by_key(|(_, end)| end.point(group));
        let [(earlier, end), (later, _)] = pair;
        let last = end.point(group);
        let has_term_twice = later.log.point(group, last.index) == Some(last);
        let has_other_end = known.iter().any(|other| end.is_outgrown_by(other));
        let differs = |index| differs_at(earlier, later, group, index).unwrap_or(has_resumed && index > 0);
        differs(last.index)
            && (has_resumed
                || has_term_twice
                || has_other_end
                || differs(committed(earlier, group, last.index)))
    })
}
