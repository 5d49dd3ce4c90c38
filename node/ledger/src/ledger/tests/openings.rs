//! The opening balances of the newest date, against the sum of the postings that were booked in earlier dates.

use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AccountRule, Cutoff, Entry, Settlement};

use super::clearing_rules::{control, declare};
use super::support::{Replica, payment, settings};
use crate::ledger::{Command, EntryOutcome, Outcome};

const DATES: [&str; 4] = ["2026-03-02", "2026-03-03", "2026-03-04", "2026-03-05"];

fn date(day: usize) -> BusinessDate {
    BusinessDate::parse(DATES[day]).unwrap()
}

struct Books {
    replica: Replica,
    /// The accounting date of each posting to B, and what it adds.
    postings: Vec<(BusinessDate, i128)>,
}

impl Books {
    fn new() -> Self {
        let mut replica = Replica::new();
        let mut settings = settings("j");
        settings.rules.has_sessions = true;
        settings.rules.declared_accounts = true;
        replica.command(&Command::CreateJournal(settings));
        for name in ["SENDER", "B"] {
            let role = Role::Position.into();
            declare(
                &mut replica,
                AccountRule { account: name.into(), participant: name.into(), role, ..Default::default() },
            );
        }
        Self { replica, postings: Vec::new() }
    }

    /// Returns the log index.
    fn book(&mut self, day: usize, entry: Entry) -> u64 {
        let entry = Entry { business_date: DATES[day].into(), ..entry };
        let outcome = self.replica.append(vec![entry.clone()]);
        let Outcome::Appended { entries, .. } = &outcome else { panic!("{}: {outcome:?}", entry.key) };
        let EntryOutcome::New { booking, .. } = &entries[0] else { panic!("{outcome:?}") };
        for posting in entry.postings.iter().filter(|posting| posting.account == "B") {
            let amount = if posting.side() == Side::Debit { -posting.amount } else { posting.amount };
            self.postings.push((booking.date.unwrap(), amount.into()));
        }
        self.replica.log.len() as u64 - 1
    }

    fn cut(&mut self, day: usize) -> u64 {
        let cutoff = Cutoff { closing: DATES[day].into(), next: DATES[day + 1].into(), session: 0 };
        self.book(day, control(DATES[day], Kind::Cutoff, Body::Cutoff(Box::new(cutoff))))
    }

    fn opening(&self, day: usize, shown: u64) -> Option<i128> {
        let opening = self.replica.ledger.opening("j", "B", date(day), shown).unwrap()?;
        Some(opening.balances.into_iter().map(|(_, balance)| balance).sum())
    }

    #[track_caller]
    fn assert_opening(&self, day: usize) {
        let earlier = self.postings.iter().filter(|(booked, _)| *booked < date(day));
        assert_eq!(self.opening(day, u64::MAX), Some(earlier.map(|(_, amount)| *amount).sum::<i128>()));
    }
}

fn settlement(stage: Stage, reference: &str) -> Entry {
    let body =
        Settlement { session: 1, currency: "CZK".into(), stage: stage.into(), reference: reference.into() };
    control(stage.as_str_name(), Kind::Settlement, Body::Settlement(Box::new(body)))
}

#[test]
fn an_opening_is_the_sum_of_earlier_dates_or_unknown() {
    let mut books = Books::new();
    books.book(0, payment("first", "B", 100));
    assert_eq!(books.opening(0, u64::MAX), None, "before any cut-off");
    let cut = books.cut(0);
    books.book(1, payment("second", "B", 20));
    assert_eq!([cut - 1, cut].map(|shown| books.opening(1, shown)), [None, Some(100)]);
    assert_eq!(books.opening(0, u64::MAX), None, "not the newest date");

    let late = books.book(0, Entry { kind: Kind::Adjustment.into(), ..payment("late", "B", 3) });
    assert_eq!([late - 1, late].map(|shown| books.opening(1, shown)), [None, Some(103)]);

    let refused = ["B", "NOBODY"].map(|to| Entry { business_date: DATES[1].into(), ..payment(to, to, 7) });
    assert!(matches!(books.replica.append(refused.into()), Outcome::Refused(_)));
    books.assert_opening(1);

    books.book(1, settlement(Stage::Prepared, ""));
    let mut postings = payment("", "SENDER", 100).postings;
    postings[0].account = "B".into();
    books.book(1, Entry { postings, ..settlement(Stage::Final, "R1") });
    books.assert_opening(1);
    books.cut(1);
    books.book(2, payment("third", "B", 4_000));
    books.assert_opening(2);

    books.replica.checkpoint();
    books.replica.restart();
    books.book(2, payment("fourth", "B", 50_000));
    assert_eq!(books.opening(2, u64::MAX), None, "after a restore");
    books.cut(2);
    books.assert_opening(3);
}
