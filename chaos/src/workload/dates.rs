//! The business dates of the workload's journal, and the entries that end them.
//!
//! Invariant: each date has two sessions; the first ends by a SESSION entry, the second by the date's CUTOFF.

use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{Cutoff, Entry, SessionClose};

/// The business date after so many cut-offs. It skips only the leap day, so no cut-off raises a doubt.
pub(super) fn business_date(cuts: u32) -> String {
    const MONTHS: [u32; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (year, mut month, mut day) = (2026 + (4 + cuts) / 365, 0, (4 + cuts) % 365);
    while day >= MONTHS[month] {
        day -= MONTHS[month];
        month += 1;
    }
    format!("{year:04}-{:02}-{:02}", month + 1, day + 1)
}

/// The entry that ends a session, after `ended` others.
pub(super) fn end_of_session(ended: u32) -> Entry {
    let cuts = ended / 2;
    let closing = business_date(cuts);
    let (kind, body) = if ended.is_multiple_of(2) {
        // Every date opens three sessions: its first, the late one of the date before, and its second.
        (Kind::Session, Body::Session(Box::new(SessionClose { number: (3 * cuts).max(1) })))
    } else {
        let cutoff = Cutoff { closing: closing.clone(), next: business_date(cuts + 1), session: 0 };
        (Kind::Cutoff, Body::Cutoff(Box::new(cutoff)))
    };
    let (key, kind) = (format!("{}{ended}", super::SESSION_END), kind.into());
    Entry { key, kind, business_date: closing, body: Some(body), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::BusinessDate;

    use super::*;

    #[test]
    fn business_dates_follow_each_other() {
        let dates: Vec<BusinessDate> =
            (0..700).map(|cuts| BusinessDate::parse(&business_date(cuts)).expect("a date")).collect();
        assert_eq!(
            [0, 26, 27, 361].map(business_date),
            ["2026-01-05", "2026-01-31", "2026-02-01", "2027-01-01"]
        );
        assert!(dates.is_sorted_by(|one, next| one < next));
    }
}
