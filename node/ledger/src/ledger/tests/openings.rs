//! The opening balances of the newest date, against the sum of the postings that were booked in earlier dates.

use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AccountRule, Cutoff, Entry, Settlement};

use super::clearing_rules::{control, declare};
use super::support::{Replica, payment, settings};
use crate::ledger::{Checkpoint, Command, EntryOutcome, Outcome};

const DATES: [&str; 7] =
    ["2026-03-02", "2026-03-03", "2026-03-04", "2026-03-05", "2026-03-06", "2026-03-07", "2026-03-08"];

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

    fn sum_before(&self, day: usize) -> i128 {
        self.postings.iter().filter(|(booked, _)| *booked < date(day)).map(|(_, amount)| *amount).sum()
    }

    #[track_caller]
    fn assert_opening(&self, day: usize) {
        assert_eq!(self.opening(day, u64::MAX), Some(self.sum_before(day)));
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

    super::legacy::restart_with_single_rows(&mut books.replica);
    books.book(2, payment("fourth", "B", 50_000));
    assert_eq!(books.opening(2, u64::MAX), None, "a checkpoint below level 5 lacks it");
    books.cut(2);
    books.assert_opening(3);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Credit,
    Debit,
    Late,
    Cut,
    /// Commits the checkpoint that has begun, and begins the next one, which is filled only after the following steps.
    Checkpoint,
    Restart,
}

fn commit(replica: &mut Replica, begun: Option<Checkpoint>) {
    let Some(mut checkpoint) = begun else { return };
    while replica.ledger.fill_checkpoint(&mut checkpoint) {}
    replica.index.commit(super::support::writes_of(checkpoint));
    replica.ledger.finish_checkpoint();
}

#[test]
fn an_opening_outlasts_a_restart_after_every_short_story() {
    const STEPS: [Step; 6] =
        [Step::Credit, Step::Debit, Step::Late, Step::Cut, Step::Checkpoint, Step::Restart];
    for number in 0..STEPS.len().pow(4) {
        let story = [0, 1, 2, 3].map(|at| STEPS[number / STEPS.len().pow(at) % STEPS.len()]);
        let mut books = Books::new();
        books.book(0, payment("first", "B", 7));
        let mut changed = books.cut(0);
        let mut day = 1;
        let mut begun = None;
        for (step, amount) in story.into_iter().zip([10, 200, 3_000, i64::MAX]) {
            let mut entry = payment(&amount.to_string(), "B", amount);
            match step {
                Step::Credit => _ = books.book(day, entry),
                Step::Debit => {
                    entry.postings[0].account = "B".into();
                    entry.postings[1].account = "SENDER".into();
                    books.book(day, entry);
                }
                Step::Late => changed = books.book(day - 1, Entry { kind: Kind::Adjustment.into(), ..entry }),
                Step::Cut => {
                    changed = books.cut(day);
                    day += 1;
                }
                Step::Checkpoint => {
                    commit(&mut books.replica, begun);
                    begun = books.replica.ledger.begin_checkpoint();
                }
                Step::Restart => {
                    commit(&mut books.replica, begun.take());
                    books.replica.restart();
                }
            }
        }
        commit(&mut books.replica, begun);
        books.replica.restart();
        let openings = [changed - 1, changed].map(|shown| books.opening(day, shown));
        assert_eq!(openings, [None, Some(books.sum_before(day))], "{story:?}");
    }
}

#[test]
fn the_stored_sums_stay_as_they_are() {
    let mut books = Books::new();
    books.book(0, payment("first", "B", 7));
    let cut = books.cut(0).to_le_bytes();
    books.book(1, payment("second", "B", 3));
    books.replica.checkpoint();
    let day = 20_260_303_u32.to_le_bytes();
    let rows = super::balance_log::rows(&books.replica);
    assert_eq!(rows[0].1[21..], [&day[..], &cut].concat());
    assert_eq!(
        rows[1].1,
        [&[255; 4][..], &day, &[0, 0, 0, 0, 1, 10, 0, 1, 5], &[1, 0, 0, 0, 0, 1, 10, 1, 6]].concat()
    );
}
