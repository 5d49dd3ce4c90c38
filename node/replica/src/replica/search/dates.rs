//! Tells which entries belong to frozen business dates that have no day file yet. Pure.
//!
//! Invariant: a date has the same first entry, cut-off and last entry as in its day file.

use std::ops::RangeInclusive;

use tercet_proto::canonical::BusinessDate;

/// A booked CUTOFF or SESSION entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Closing {
    pub(super) seq: u64,
    /// The date that it cuts off, or of which it ends a session.
    pub(super) date: BusinessDate,
    /// The date that a cut-off opens. None: it ends a session.
    pub(super) next: Option<BusinessDate>,
}

/// A business date that can get no more entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrozenDate {
    /// The business date.
    pub date: BusinessDate,
    /// The date that its cut-off has opened.
    pub next_date: BusinessDate,
    /// The seq of its cut-off.
    pub cutoff_seq: u64,
    /// Its entries are among these.
    pub seqs: RangeInclusive<u64>,
}

/// The dates that `closings` freeze. These are all that the journal has from `first_seq` on, where a date begins.
pub fn frozen_dates(mut first_seq: u64, closings: &[Closing], has_sessions: bool) -> Vec<FrozenDate> {
    let mut dates = Vec::new();
    for (at, cutoff) in closings.iter().enumerate() {
        let Some(next_date) = cutoff.next else { continue };
        let ends_late_session = |later: &&Closing| later.next.is_some() || later.date == cutoff.date;
        let last =
            if has_sessions { closings[at + 1..].iter().find(ends_late_session) } else { Some(cutoff) };
        let Some(last) = last else { break };
        dates.push(FrozenDate {
            date: cutoff.date,
            next_date,
            cutoff_seq: cutoff.seq,
            seqs: first_seq..=last.seq,
        });
        first_seq = cutoff.seq + 1;
    }
    dates
}
