//! With session caps from the start, no order of settling makes a bank owe more than its cap. This asks the ledger alone, and no model.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tercet_proto::canonical::{EntryHasher, JournalRules, JournalSettings};
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{
    AccountRule, Amendment, Cutoff, Entry, Limit, Link, Posting, SessionClose, Settlement,
};

use super::super::support::{Replica, settings};
use crate::ledger::{Command, Outcome};

/// Each bank has one account of its own name, with this cap.
const BANKS: [(&str, i64); 4] = [("A", 0), ("B", 5), ("C", 10), ("D", 20)];

#[derive(Debug, Clone)]
pub(super) enum Action {
    /// A payment, a hold, or an adjustment in the late session.
    Move {
        kind: Kind,
        from: usize,
        to: usize,
        amount: i64,
    },
    Post {
        pick: usize,
    },
    Close {
        pick: usize,
    },
    Cut,
    Settle {
        pick: usize,
    },
}

fn action() -> impl Strategy<Value = Action> {
    let kinds = prop::sample::select(vec![Kind::Payment, Kind::Payment, Kind::Hold, Kind::Adjustment]);
    prop_oneof![
        12 => (kinds, 0..BANKS.len(), 0..BANKS.len(), 1..12_i64)
            .prop_map(|(kind, from, to, amount)| Action::Move { kind, from, to, amount }),
        2 => (0..100_usize).prop_map(|pick| Action::Post { pick }),
        2 => (0..100_usize).prop_map(|pick| Action::Close { pick }),
        1 => Just(Action::Cut),
        2 => (0..100_usize).prop_map(|pick| Action::Settle { pick }),
    ]
}

pub(super) fn transfer(from: &str, to: &str, amount: i64) -> [Posting; 2] {
    let posting = |(account, side): (&str, Side)| Posting {
        account: account.into(),
        side: side.into(),
        amount,
        currency: "CZK".into(),
    };
    [(from, Side::Debit), (to, Side::Credit)].map(posting)
}

fn date(cuts: usize) -> String {
    format!("2026-{:02}-{:02}", 3 + (1 + cuts) / 28, 1 + (1 + cuts) % 28)
}

pub(super) struct House {
    pub(super) replica: Replica,
    cuts: usize,
    holds: Vec<Entry>,
    settled: Vec<u32>,
}

impl House {
    pub(super) fn new() -> Self {
        let mut house = Self { replica: Replica::new(), cuts: 0, holds: Vec::new(), settled: Vec::new() };
        let rules = JournalRules { declared_accounts: true, rolls_late: true, has_sessions: true };
        house.replica.command(&Command::CreateJournal(JournalSettings { rules, ..settings("j") }));
        let banks = BANKS.map(|(name, cap)| (name, Role::Position, Some(-cap)));
        for (name, role, floor) in banks.into_iter().chain([("house", Role::Settlement, None)]) {
            let limits = vec![Limit { currency: "CZK".into(), floor, ceiling: None }];
            let (account, participant) = (name.into(), name.into());
            let rule = AccountRule { account, participant, role: role.into(), limits, ..Default::default() };
            house.book(Kind::Account, Body::Account(Box::new(rule)), Vec::new());
        }
        let amendment = Amendment { session_caps: true, ..Amendment::default() };
        house.book(Kind::Amendment, Body::Amendment(Box::new(amendment)), Vec::new());
        house
    }

    pub(super) fn entry(&self, kind: Kind, postings: Vec<Posting>) -> Entry {
        let (key, business_date) = (self.replica.log.len().to_string(), date(self.cuts));
        Entry { key, kind: kind.into(), business_date, postings, ..Entry::default() }
    }

    /// Appends an entry that nothing may refuse.
    fn book(&mut self, kind: Kind, body: Body, postings: Vec<Posting>) {
        let outcome = self.replica.append(vec![Entry { body: Some(body), ..self.entry(kind, postings) }]);
        assert!(matches!(outcome, Outcome::Appended { .. }), "{outcome:?}");
    }

    /// The sessions that are not settled: their numbers, whether they are closed, and each bank's position.
    fn unsettled(&self) -> Vec<(u32, bool, [i64; 4])> {
        let records =
            (1..).map_while(|number| Some((number, self.replica.ledger.session("j", number).unwrap()?)));
        let unsettled =
            records.filter(|(number, _)| !self.settled.contains(number)).map(|(number, record)| {
                let position = |(name, _): (&str, i64)| {
                    let row = record.positions.iter().find(|row| *row.participant == *name);
                    row.map_or(0, |row| i64::try_from(row.totals.balance()).unwrap())
                };
                (number, record.session.is_closed, BANKS.map(position))
            });
        unsettled.collect()
    }

    fn pick(&self, is_closed: bool, pick: usize) -> Option<(u32, bool, [i64; 4])> {
        let fitting: Vec<_> = self.unsettled().into_iter().filter(|session| session.1 == is_closed).collect();
        fitting.get(pick % fitting.len().max(1)).copied()
    }

    pub(super) fn act(&mut self, action: &Action) {
        match *action {
            Action::Move { kind, from, to, amount } => {
                let mut entry = self.entry(kind, transfer(BANKS[from].0, BANKS[to].0, amount).to_vec());
                if kind == Kind::Adjustment {
                    entry.business_date = date(self.cuts.saturating_sub(1));
                }
                let is_booked = matches!(self.replica.append(vec![entry.clone()]), Outcome::Appended { .. });
                self.holds.extend((is_booked && kind == Kind::Hold).then_some(entry));
            }
            Action::Post { pick } if !self.holds.is_empty() => {
                let hold = self.holds.remove(pick % self.holds.len());
                let hasher = EntryHasher::of(&hold).unwrap();
                let content_hash = hasher.content_hash().to_vec().into();
                let link =
                    Some(Box::new(Link { relation: Relation::Posts.into(), key: hold.key, content_hash }));
                let request =
                    super::request("j", vec![Entry { link, ..self.entry(Kind::Post, hold.postings) }]);
                let command = super::PreparedCommand::append(&request).unwrap();
                let mut builder = self.replica.builder();
                builder.push_prepared(&command.with_witnesses(&[(0, hasher.into_content())]).unwrap());
                let outcomes = self.replica.apply(Some(builder.finish()));
                assert!(matches!(outcomes[0], Outcome::Appended { .. }), "{outcomes:?}");
            }
            Action::Post { .. } => {}
            Action::Close { pick } => {
                let (number, ..) = self.pick(false, pick).unwrap();
                self.book(Kind::Session, Body::Session(Box::new(SessionClose { number })), Vec::new());
            }
            Action::Cut => {
                let cutoff = Cutoff { closing: date(self.cuts), next: date(self.cuts + 1), session: 0 };
                self.book(Kind::Cutoff, Body::Cutoff(Box::new(cutoff)), Vec::new());
                self.cuts += 1;
            }
            Action::Settle { pick } => {
                let Some((session, _, positions)) = self.pick(true, pick) else { return };
                let cancel = |((name, _), position): ((&str, i64), i64)| match position {
                    0 => Vec::new(),
                    1.. => transfer(name, "house", position).to_vec(),
                    _ => transfer("house", name, -position).to_vec(),
                };
                let postings = BANKS.into_iter().zip(positions).flat_map(cancel).collect();
                for (stage, postings) in [(Stage::Prepared, Vec::new()), (Stage::Final, postings)] {
                    let body = Settlement {
                        session,
                        currency: "CZK".into(),
                        stage: stage.into(),
                        reference: "R".into(),
                    };
                    self.book(Kind::Settlement, Body::Settlement(Box::new(body)), postings);
                }
                self.settled.push(session);
            }
        }
    }

    /// The worst order for a bank pays out all its credits, and then posts all its holds, before it pays anything in.
    pub(super) fn check(&self) {
        let (journal, unsettled) = (self.replica.ledger.journal("j").unwrap(), self.unsettled());
        for (at, (name, cap)) in BANKS.into_iter().enumerate() {
            let Some(row) = journal.balances(Some(name), None, 1, u64::MAX).pop() else { continue };
            let credits: i64 = unsettled.iter().map(|(.., positions)| positions[at].max(0)).sum();
            let owed = i128::from(credits) + i128::try_from(row.held.debits).unwrap() - row.totals.balance();
            assert!(owed <= cap.into(), "{name} can owe {owed}: {row:?}, {unsettled:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_order_of_settling_makes_a_bank_owe_more_than_its_cap(actions in prop::collection::vec(action(), 1..80)) {
        let mut house = House::new();
        for action in &actions {
            house.act(action);
            house.check();
        }
    }
}
