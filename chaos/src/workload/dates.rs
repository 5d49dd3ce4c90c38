//! The business dates of the workload's journal, and the entries that end them.
//!
//! Invariant: each date has two sessions; the first ends by a SESSION entry, the second by the date's CUTOFF.

use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{Cutoff, Entry, SessionClose};

/// The business date after so many cut-offs. All months have 28 days here.
pub(super) fn business_date(cuts: u32) -> String {
    let day = 4 + cuts;
    format!("{:04}-{:02}-{:02}", 2026 + day / 336, 1 + day / 28 % 12, 1 + day % 28)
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
        assert_eq!(dates[0].to_string(), "2026-01-05");
        assert!(dates.is_sorted_by(|one, next| one < next));
    }
}
