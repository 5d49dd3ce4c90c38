//! Holds an answer back until the payments that it names have reached their own class.
//!
//! Reads and refusals wait for the class of their journal. But a request may ask for class `geo` in a journal of class `city`. Until the
//! remote site has such a payment, its sender has no receipt, and a takeover drops it without a trace.
//!
//! Invariant: only an answer that names such a payment waits, so a journal of class `city` goes on without the remote site.

use std::sync::Arc;
use std::time::Duration;

use tercet_ledger::records::is_reserved_key;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::reader::look_up_in_turn;
use crate::placement::Class;
use crate::raft::group::Group;

/// Several round trips to the remote site. A follower cannot tell that the site is away, and a client gives up on a stream that is silent.
const PATIENCE: Duration = Duration::from_secs(1);
/// The metadata by which a refusal names the entry that it rests on: the first of two payments, or the end of a hold.
const NAMING: [&str; 2] = ["seq", "by_seq"];

/// The entries that a refusal rests on. `fact` looks its metadata up.
pub(super) fn named_by<'a>(fact: impl Fn(&str) -> Option<&'a String>) -> impl Iterator<Item = u64> {
    NAMING.into_iter().filter_map(move |name| fact(name)?.parse().ok())
}

/// The entries that a stored entry tells of: itself, and what has ended or undone it.
pub(super) fn told_by(stored: &v1::StoredEntry) -> impl Iterator<Item = u64> + use<> {
    let ended_by = stored.fate.as_ref().map(|fate| fate.by_seq);
    let undone_by = stored.undone.as_ref().map(|undone| undone.by_seq);
    [Some(stored.seq), ended_by, undone_by].into_iter().flatten()
}

/// Waits until the payments among these entries have the class that their requests have asked for. Clearing's own steps do not count:
/// their commands wait for the remote site themselves, and have to find a step in order to go on without that site.
///
/// # Errors
/// PLACEMENT_UNREACHABLE, or why an entry cannot be read.
pub(super) async fn wait_for_payments(
    group: &Arc<Group>,
    journal: &str,
    mut seqs: Vec<u64>,
) -> Result<(), Refusal> {
    let placed = group.visible().geo;
    let is_journals_class = group.classes_of(journal).geo_after.is_some_and(|after| after <= placed);
    if seqs.is_empty() || is_journals_class {
        return Ok(());
    }
    if group.state().ledger().regime().waiting_indexes().next().is_none_or(|newest| newest <= placed) {
        return Ok(());
    }
    seqs.sort_unstable();
    seqs.dedup();
    let (of, name) = (group.clone(), journal.to_owned());
    let newest_waiting = look_up_in_turn(group, journal, move |reader| {
        let head_at =
            |index| of.state().ledger().head_at(&name, index).map(|head| head.map_or(0, |it| it.seq));
        let unplaced = head_at(placed)? + 1..=head_at(u64::MAX)?;
        let seqs: Vec<u64> = seqs.iter().copied().filter(|seq| unplaced.contains(seq)).collect();
        let mut newest = None;
        reader.look_up(&seqs, |log_index, stored| {
            let is_payment = stored.entry.postings().next().is_some() && !is_reserved_key(stored.entry.key());
            if is_payment && stored.asked == v1::DurabilityClass::Geo {
                newest = Some(log_index);
            }
            Ok(())
        })?;
        Ok(newest)
    });
    match newest_waiting.await? {
        Some(index) => group.wait_placed(Class::Geo, index, PATIENCE).await,
        None => Ok(()),
    }
}
