//! Judges the NOTEs that keep something from being booked: the rejections of import, tombstones, and the marks of what is left out.
//!
//! Invariant: such a NOTE in the journal counts as a recorded refusal, and never as its transaction.

use tercet_clearing::import::Tombstone;
use tercet_ledger::records::{IMPORT_REJECTED, is_left_out_key, is_reserved_key};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::{Holders, Judge, Old, Verdict, is_imported, is_undone, outcome_of, transaction_of};
use crate::salvaged::now::{Dates, Now};
use crate::salvaged::{Outcome, Outcomes, Recorded};

/// The status that the bank was told.
const REJECTED: &str = "RJCT";

pub(in crate::salvage) fn is_rejection(entry: &v1::Entry) -> bool {
    entry.kind() == Kind::Note
        && (is_imported(&entry.key)
            || entry.key.starts_with(IMPORT_REJECTED)
            || is_left_out_key(&entry.key)
            || Tombstone::read(entry).is_some())
}

/// Whether an entry can do harm if it is sent again. Ends of sessions, VOIDs and steps of clearing have keys that a repetition needs.
pub(in crate::salvage) fn may_get_tombstone(entry: &v1::Entry) -> bool {
    let kinds = [Kind::Payment, Kind::Adjustment, Kind::Reversal, Kind::Hold, Kind::Post, Kind::Account];
    kinds.contains(&entry.kind()) && !is_reserved_key(&entry.key)
}

fn reason_of(rejection: &v1::Entry) -> String {
    Tombstone::read(rejection).map_or_else(|| REJECTED.to_owned(), |tombstone| tombstone.outcome)
}

/// Marks a rejection as refused. Other entries stay as they are.
pub(in crate::salvage) fn as_refusal(mut stored: v1::StoredEntry) -> v1::StoredEntry {
    if let Some(rejection) = stored.entry.as_ref().filter(|entry| is_rejection(entry)) {
        stored.refused = Some(v1::Refusal { reason: reason_of(rejection), ..Default::default() });
    }
    stored
}

impl Judge {
    /// Of a lost rejection. `is_same`: the journal has this very NOTE.
    pub(super) fn of_rejection(&self, old: &Old, dates: &Dates, holders: &Holders, is_same: bool) -> Verdict {
        let (entry, own) = (&old.entry, holders.own.as_ref());
        let by_key = Verdict::new(if is_same { Now::Present } else { Now::New }, own);
        let was_booked_later =
            self.resent.contains_key(&(old.salvaged.journal.clone(), transaction_of(&entry.key)));
        match holders.booked() {
            _ if is_same => by_key,
            _ if holders.is_unreadable => Verdict::doubt(
                old,
                "its transaction has an entry that lies in a hole, and may be booked".into(),
                None,
            ),
            _ if own.is_some_and(|own| own.refused.is_some()) => {
                by_key.moot("its transaction has been rejected again")
            }
            Some(booked) if was_booked_later || is_undone(booked) => {
                by_key.moot("its transaction has ended as in the lost history")
            }
            Some(booked) => {
                let then = Outcome {
                    key: entry.key.clone(),
                    result: Recorded::Refused { reason: reason_of(entry) },
                };
                let outcomes = Some(Outcomes { then, now: Some(outcome_of(booked)) });
                Verdict { outcomes, ..Verdict::new(Now::Conflict, Some(booked)) }
            }
            // Its date means nothing, and it does not wait for the cut-off that opens that date.
            None => {
                let moved = || v1::Entry { business_date: dates.open.clone(), ..entry.clone() };
                let is_refused = dates.is_closed_for(entry) || entry.business_date > dates.open;
                Verdict { rebook: is_refused.then(moved), ..by_key }
            }
        }
    }
}
