//! The business dates of an import: which ones still take entries, where they begin, and which one may begin a journal.

use std::collections::BTreeMap;

use tercet_calendar::plus_days;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::context::Journals;
use crate::failure::Failure;
use crate::once::is_refused_as;

/// A journal's last two business dates.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Calendar {
    pub(crate) today: Option<BusinessDate>,
    /// None: it has no sessions, or no cut-off yet.
    pub(crate) previous: Option<BusinessDate>,
    pub(crate) rolls_late: bool,
    /// The import itself rolls the previous date, which the journal does at most while its late session is open.
    pub(crate) rolls_previous: bool,
    /// No entry of the previous date, and of today, lies before these. None: the journal has no sessions.
    pub(crate) first_seqs: Option<[u64; 2]>,
}

impl Calendar {
    /// Counts back through the sessions. Entries that have come since `journal` was read only make a date seem to begin earlier.
    pub(crate) async fn read(client: &dyn Journals, journal: &v1::Journal) -> Result<Self, ClientError> {
        let today = BusinessDate::parse(&journal.business_date);
        let mut calendar =
            Self { today, rolls_late: journal.late() == v1::LateRule::Roll, ..Self::default() };
        if journal.days() != v1::DaysRule::Sessions {
            return Ok(calendar);
        }
        let (mut first, mut first_of_today) = (journal.head.as_ref().map_or(0, |head| head.seq) + 1, 1);
        // A cut-off numbers the late session after the open one.
        for number in (1..=client.session(&journal.name, 0).await?.number + 1).rev() {
            let session = match client.session(&journal.name, number).await {
                Err(error) if is_refused_as(&error, Reason::SessionNotFound) => continue,
                session => session?,
            };
            let date = BusinessDate::parse(&session.business_date);
            if session.round > 0 && date < calendar.previous.or(today) {
                if calendar.previous.is_some() {
                    break;
                }
                (calendar.previous, first_of_today) = (date, first);
            }
            first = first.saturating_sub(session.entries).max(1);
        }
        Ok(Self { first_seqs: Some([first, first_of_today]), ..calendar })
    }

    /// Whether the journal refuses every new entry of a date, for good.
    pub(crate) fn is_closed(&self, date: BusinessDate) -> bool {
        Some(date) < self.previous.or(self.today)
    }

    /// The date of the entry for a transaction of `date`. A day that the last cut-off has passed over is rolled like the one that it closed.
    pub(crate) fn entry_date(&self, date: BusinessDate) -> BusinessDate {
        let is_rolled =
            |previous| self.rolls_late && previous < date || self.rolls_previous && previous <= date;
        self.today.filter(|_| self.previous.is_some_and(is_rolled)).unwrap_or(date)
    }

    /// From here on, every closed day whose next business day is today is rolled, whatever the journal's rule is.
    pub(crate) fn roll_closed_days(&mut self) -> Result<(), Failure> {
        if self.first_seqs.is_none() {
            let why = "only a journal with sessions knows its business days";
            return Err(Failure::refused(Refusal::new(Reason::SessionsUnused, "--roll-late", why)));
        }
        self.rolls_previous = true;
        Ok(())
    }
}

/// A date as requests have it: empty if there is none.
pub(crate) fn date_text(date: Option<BusinessDate>) -> String {
    date.map(|date| date.to_string()).unwrap_or_default()
}

/// The two dates around a gap, if the payments before it are too early to begin a journal: at most half of all before a gap of more than two
/// weeks, or a tenth before one that is longer than a long weekend.
pub(crate) fn outlying(payments: &BTreeMap<BusinessDate, u64>) -> Option<[BusinessDate; 2]> {
    let (all, mut before) = (payments.values().sum::<u64>(), 0);
    payments.iter().zip(payments.keys().skip(1)).find_map(|((date, count), next)| {
        before += count;
        let exceeds = |days| plus_days(*date, days).is_some_and(|later| later < *next);
        (exceeds(14) && 2 * before <= all || exceeds(4) && 10 * before <= all).then_some([*date, *next])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn date(text: &str) -> BusinessDate {
        BusinessDate::parse(text).unwrap()
    }

    #[test]
    fn a_few_early_payments_begin_no_journal() {
        let cases: [(&[(&str, u64)], bool); 12] = [
            (&[("2026-01-05", 1)], false),
            (&[("2025-01-05", 1), ("2026-01-05", 1)], true),
            (&[("2025-12-05", 1), ("2025-12-06", 1), ("2026-01-05", 3)], true),
            (&[("2026-01-05", 1), ("2026-01-15", 50)], true),
            (&[("2026-01-02", 1), ("2026-01-05", 500)], false),
            (&[("2026-02-13", 40), ("2026-02-24", 50)], false),
            (&[("2026-01-05", 1), ("2026-01-19", 1)], false),
            (&[("2026-01-05", 1), ("2026-01-20", 1)], true),
            (&[("2026-01-05", 1), ("2026-01-09", 9)], false),
            (&[("2026-01-05", 1), ("2026-01-10", 9)], true),
            (&[("2026-01-05", 1), ("2026-01-10", 8)], false),
            (&[("2026-01-05", 2), ("2062-01-05", 1)], false),
        ];
        for (payments, is_outlying) in cases {
            let dated = payments.iter().map(|(text, count)| (date(text), *count)).collect();
            assert_eq!(outlying(&dated).is_some(), is_outlying, "{payments:?}");
        }
    }

    #[test]
    fn a_weekend_is_rolled_only_where_late_payments_are() {
        let (today, previous) = (Some(date("2026-01-12")), Some(date("2026-01-09")));
        for (rolls_late, asked, sent) in
            [(true, 10, 12), (true, 9, 9), (true, 4, 4), (true, 12, 12), (false, 10, 10)]
        {
            let [asked, sent] = [asked, sent].map(|day| date(&format!("2026-01-{day:02}")));
            assert_eq!(
                Calendar { today, previous, rolls_late, ..Calendar::default() }.entry_date(asked),
                sent
            );
        }
        for (asked, sent) in [(8, 8), (9, 12), (11, 12), (12, 12)] {
            let [asked, sent] = [asked, sent].map(|day| date(&format!("2026-01-{day:02}")));
            assert_eq!(
                Calendar { today, previous, rolls_previous: true, ..Calendar::default() }.entry_date(asked),
                sent
            );
        }
    }

    #[test]
    fn the_last_business_date_is_not_closed_and_only_sessions_roll_it() {
        let (friday, today) = (date("2026-01-09"), Some(date("2026-01-12")));
        assert_eq!(plus_days(friday, 3), today);
        let mut calendar = Calendar { today, ..Calendar::default() };
        assert!(calendar.is_closed(friday) && calendar.roll_closed_days().is_err());
        (calendar.previous, calendar.first_seqs) = (Some(friday), Some([1, 1]));
        assert!(!calendar.is_closed(friday) && calendar.roll_closed_days().is_ok());
        assert_eq!(Some(calendar.entry_date(friday)), today);
    }
}
