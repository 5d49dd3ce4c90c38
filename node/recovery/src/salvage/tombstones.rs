//! Uses up the key of each lost entry that must never be booked: one that was refused, a hold that timed out, and one that is left out.
//! The last also gets the [mark](tercet_ledger::left_out) by which the ledger doubts what repeats it.
//!
//! Invariants: a tombstone moves no money, so it waits for no decision; no key is used up that a command of Tercet still needs.

use tercet_clearing::import::{Fate, tombstone_note};
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::decide::Action;
use super::outcome::{Old, is_rejection, may_get_tombstone, name_of};
use super::survey::Line;
use crate::control::Control;
use crate::error::Error;

/// The NOTEs that are missing for a lost entry. Pure.
pub(super) fn due(Line { old, verdict }: &Line, action: &Action) -> Vec<v1::Entry> {
    let fate = match &old.refusal {
        // Import answers with its NOTE even if a cut-off has refused that.
        Some(_) if is_rejection(&old.entry) => {
            let moved = |date: &String| v1::Entry { business_date: date.clone(), ..old.entry.clone() };
            return verdict.free_on.iter().map(moved).collect();
        }
        _ if !may_get_tombstone(&old.entry) => return Vec::new(),
        Some(refusal) => Fate::Refused(refusal),
        None if verdict.has_timed_out => Fate::TimedOut,
        None if *action == Action::Leave => Fate::LeftOut,
        None => return Vec::new(),
    };
    // Its sender may send it again under another key, also if another entry has taken this one.
    let mark = verdict.mark.iter().filter(|_| matches!(fate, Fate::LeftOut)).cloned();
    verdict.free_on.iter().map(|date| tombstone_note(&old.entry, fate, date)).chain(mark).collect()
}

/// Appends them. Returns false if another entry has just taken the key.
pub(super) async fn append(client: &dyn Control, old: &Old, entries: Vec<v1::Entry>) -> Result<bool, Error> {
    // A NOTE that a cut-off refuses uses up its key as well.
    let request = v1::AppendRequest {
        journal: old.salvaged.journal.clone(),
        entries,
        on_refusal: OnRefusal::Record.into(),
        ..Default::default()
    };
    let response =
        client.append(request).await.map_err(|cause| Error::Booking { entry: name_of(old), cause })?;
    Ok(response.receipts.first().is_some_and(|receipt| receipt.seq > 0))
}
