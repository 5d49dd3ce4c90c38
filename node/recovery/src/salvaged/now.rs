//! What has become of an old entry's key in the new history. Pure.

use serde::Serialize;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

/// What an append of the entry would find now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Now {
    /// Nothing has its key.
    New,
    /// The same entry: its client has sent it again, or the remote site had it.
    Present,
    /// Another entry with its key, or the same one with another outcome.
    Conflict,
    /// Nothing has its key, but its business date is closed.
    DateClosed,
    /// There is no such journal.
    NoJournal,
    /// `tercet import` gave it a key with a suffix, because refused entries had those before it. The takeover may have freed one of them,
    /// under which a later import would book the payment a second time.
    ImportAgain,
}

/// Whether a key is `iso:HASH:N`.
pub fn has_import_suffix(key: &str) -> bool {
    let parts = key.strip_prefix("iso:").and_then(|rest| rest.rsplit_once(':'));
    parts.is_some_and(|(_, suffix)| matches!(suffix.as_bytes(), [b'2'..=b'9']))
}

/// The business dates that a journal takes entries of.
#[derive(Debug, Default)]
pub struct Dates {
    /// The present one.
    pub open: String,
    /// The one before it, while its late session is open.
    pub late: Option<String>,
    /// Whether payments of that are booked in the present one.
    pub rolls_late: bool,
}

impl Dates {
    /// Whether the journal refuses an entry for its date.
    pub fn is_closed_for(&self, entry: &v1::Entry) -> bool {
        // These kinds lie in the open session, whatever their date. Dates are written as YYYY-MM-DD.
        !matches!(entry.kind(), Kind::Amendment | Kind::Settlement | Kind::DaySeal)
            && entry.business_date < self.open
            && !self.takes_late(entry)
    }

    /// Whether the journal takes an entry of an earlier date. The ledger decides the same (`days.rs`).
    fn takes_late(&self, entry: &v1::Entry) -> bool {
        let is_late = self.late.as_ref() == Some(&entry.business_date);
        is_late
            && match entry.kind() {
                Kind::Adjustment | Kind::Reversal => true,
                Kind::Cutoff | Kind::Session => false,
                _ => self.rolls_late,
            }
    }
}

/// What an append would find. `dates`: those of the journal, if it is there. `has_same_content`: of the entry that has the key now, if
/// there is one.
pub fn now(dates: Option<&Dates>, entry: &v1::Entry, has_same_content: Option<bool>) -> Now {
    match (dates, has_same_content) {
        (None, _) => Now::NoJournal,
        (_, Some(true)) => Now::Present,
        _ if has_import_suffix(&entry.key) => Now::ImportAgain,
        (_, Some(false)) => Now::Conflict,
        (Some(dates), None) if dates.is_closed_for(entry) => Now::DateClosed,
        _ => Now::New,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_known_says_more_than_a_date() {
        let dates = Dates { open: "2026-01-05".into(), ..Dates::default() };
        let (open, date, closed) = (Some(&dates), "2026-01-05", "2026-01-04");
        let rows = [
            (None, date, None, Now::NoJournal),
            (open, date, None, Now::New),
            (open, closed, None, Now::DateClosed),
            (open, closed, Some(true), Now::Present),
            (open, closed, Some(false), Now::Conflict),
        ];
        for (open, date, same, expected) in rows {
            assert_eq!(now(open, &entry(Kind::Payment, date), same), expected, "{open:?} {date} {same:?}");
        }
    }

    #[test]
    fn an_amendment_has_no_closed_date_and_a_suffix_is_imported_again() {
        let dates = Dates { open: "2026-01-05".into(), ..Dates::default() };
        assert_eq!(now(Some(&dates), &entry(Kind::Amendment, "2026-01-02"), None), Now::New);
        for (key, same, expected) in [
            ("iso:ab12", None, Now::New),
            ("ord:2", None, Now::New),
            ("iso:ab12:2", None, Now::ImportAgain),
            ("iso:ab12:9", Some(false), Now::ImportAgain),
            ("iso:ab12:2", Some(true), Now::Present),
        ] {
            let entry = v1::Entry { key: key.into(), ..entry(Kind::Payment, "2026-01-05") };
            assert_eq!(now(Some(&dates), &entry, same), expected, "{key}");
        }
    }

    fn entry(kind: Kind, date: &str) -> v1::Entry {
        v1::Entry { kind: kind.into(), business_date: date.to_owned(), ..v1::Entry::default() }
    }

    /// Regression: lost payments that came after the cut-off were called `date_closed`, and nobody appended them, although the journal
    /// would have booked them in its new date.
    #[test]
    fn what_the_late_session_still_takes_is_new() {
        let dates =
            |rolls_late| Dates { open: "2026-01-06".into(), late: Some("2026-01-05".into()), rolls_late };
        let find = |dates: Dates, kind, date| now(Some(&dates), &entry(kind, date), None);
        assert_eq!(find(dates(true), Kind::Payment, "2026-01-05"), Now::New);
        assert_eq!(find(dates(false), Kind::Payment, "2026-01-05"), Now::DateClosed);
        assert_eq!(find(dates(false), Kind::Adjustment, "2026-01-05"), Now::New);
        assert_eq!(find(dates(true), Kind::Cutoff, "2026-01-05"), Now::DateClosed);
        assert_eq!(find(dates(true), Kind::Payment, "2026-01-04"), Now::DateClosed);
        assert_eq!(find(Dates { late: None, ..dates(true) }, Kind::Payment, "2026-01-05"), Now::DateClosed);
    }
}
