//! Final logs with settlements, session caps and seals.

use bytes::Bytes;
use tercet_proto::canonical::{
    BusinessDate, DayRecord, DayRow, EntryHasher, EntryResult, Hash, JournalRules, Refused, merkle, sha256,
};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AccountRule, Amendment, Cutoff, DaySeal, Entry, Limit, SessionClose, Settlement};

use super::*;
use crate::checker::forge::entry;
use crate::history::{PositionRow, Sent};

const PASSES: [&str; 0] = [];

impl Forge {
    /// Commits the entries of a request that was never answered.
    fn request(mut self, session: u32, entries: &[Entry], result: EntryResult) -> Self {
        let sent = |entry: &Entry| Sent {
            key: entry.key.clone(),
            content: Hash32(EntryHasher::of(entry).unwrap().content_hash()),
        };
        let op = self.lines.len() as u64;
        self.invoke(
            op,
            op,
            Call::Append { entries: entries.iter().map(sent).collect(), class: None, records: true },
        );
        for entry in entries {
            self.commit_as(entry, session, result);
        }
        self
    }

    /// Books each entry in a request of its own.
    fn booked(self, session: u32, entries: &[Entry]) -> Self {
        let book =
            |forge: Self, entry| forge.request(session, std::slice::from_ref(entry), EntryResult::BOOKED);
        entries.iter().fold(self, book)
    }
}

fn control(key: &str, kind: Kind, body: Body) -> Entry {
    Entry { kind: kind.into(), postings: Vec::new(), body: Some(body), ..entry(key, 1) }
}

fn pay(key: &str, from: &str, to: &str, amount: i64) -> Entry {
    let mut entry = entry(key, amount);
    (entry.postings[0].account, entry.postings[1].account) = (from.into(), to.into());
    entry
}

fn close(number: u32) -> Entry {
    control(&format!("close {number}"), Kind::Session, Body::Session(Box::new(SessionClose { number })))
}

fn settlement(stage: Stage, moves: Entry) -> Entry {
    let body = Settlement { session: 1, currency: "CZK".into(), stage: stage.into(), reference: "R".into() };
    Entry { kind: Kind::Settlement.into(), body: Some(Body::Settlement(Box::new(body))), ..moves }
}

/// A journal with sessions in which bank A has paid 7 to bank B. Both have a cap of 10, and B may not exceed 7.
fn paid(before: &[Entry]) -> Forge {
    let declare = |account: &str, role: Role| {
        let limits = vec![Limit { currency: "CZK".into(), floor: Some(-10), ceiling: Some(7) }];
        let (participant, role) = (account.into(), role.into());
        let rule = AccountRule { account: account.into(), participant, role, limits, ..Default::default() };
        control(account, Kind::Account, Body::Account(Box::new(rule)))
    };
    let accounts =
        [declare("A", Role::Position), declare("B", Role::Position), declare("S", Role::Settlement)];
    let forge = Forge::with_rules(JournalRules { has_sessions: true, ..JournalRules::default() });
    forge.booked(1, before).booked(1, &accounts).booked(1, &[pay("paid", "A", "B", 7)])
}

fn prepared() -> Forge {
    let prepared = settlement(Stage::Prepared, Entry { postings: Vec::new(), ..entry("prepared", 1) });
    paid(&[]).booked(1, &[close(1)]).booked(2, &[prepared])
}

fn finals(key: &str, amount: i64) -> [Entry; 2] {
    [pay(&format!("{key} A"), "S", "A", amount), pay(&format!("{key} B"), "B", "S", amount)]
        .map(|moves| settlement(Stage::Final, moves))
}

#[test]
fn a_settlement_cancels_the_positions_once_and_in_one_request() {
    let settle = |forge: Forge, key, amount| forge.request(2, &finals(key, amount), EntryResult::BOOKED);
    assert_eq!(violated(&settle(prepared(), "final", 7)), PASSES);
    assert_eq!(violated(&settle(prepared(), "final", 6)), ["rules"], "too little");
    assert_eq!(violated(&prepared().booked(2, &finals("final", 7))), ["rules"], "in two requests");
    assert_eq!(violated(&settle(settle(prepared(), "final", 7), "again", 7)), ["rules"], "twice");
    assert_eq!(violated(&settle(paid(&[]).booked(1, &[close(1)]), "final", 7)), ["rules"], "not prepared");
}

#[test]
fn a_settlement_passes_limits_and_counts_in_no_position() {
    let spent = prepared().booked(2, &[pay("spent", "B", "A", 14)]);
    let mut forge = spent.request(2, &finals("final", 7), EntryResult::BOOKED);
    let positions = |second: i32| {
        let row = |(session, participant, position): (u32, &str, i32)| PositionRow {
            session,
            participant: participant.into(),
            currency: "CZK".into(),
            position: position.to_string(),
        };
        [(1, "A", -7), (1, "B", 7), (2, "A", second), (2, "B", -second)].map(row).to_vec()
    };
    forge.log.positions = positions(14);
    assert_eq!(violated(&forge), PASSES);
    forge.log.positions = positions(21);
    assert_eq!(violated(&forge), ["rules"]);
}

#[test]
fn under_session_caps_a_credit_covers_no_debit_of_another_session() {
    let amendment = Amendment { session_caps: true, ..Amendment::default() };
    let caps = [control("caps", Kind::Amendment, Body::Amendment(Box::new(amendment)))];
    let spent = |before: &[Entry], result| {
        violated(&paid(before).booked(1, &[close(1)]).request(2, &[pay("spent", "B", "A", 12)], result))
    };
    let short = EntryResult::recorded(Refused::at(Reason::LimitExceeded, 0).with(2)).unwrap();
    assert_eq!(spent(&caps, short), PASSES);
    assert_eq!(spent(&caps, EntryResult::BOOKED), ["rules"]);
    assert_eq!(spent(&[], EntryResult::BOOKED), PASSES);
}

fn seal(key: &str, day_hash: Hash, previous: Hash) -> Entry {
    let [day_hash, previous_day_hash] = [day_hash, previous].map(|hash| Bytes::copy_from_slice(&hash));
    let body = DaySeal { date: "2026-01-05".into(), day_hash, previous_day_hash };
    control(key, Kind::DaySeal, Body::DaySeal(Box::new(body)))
}

/// Seq 5 is the cut-off, 6 a payment of the next date, 7 a late adjustment, and 8 freezes the date.
fn frozen() -> (Forge, DayRecord) {
    let cutoff = Cutoff { closing: "2026-01-05".into(), next: "2026-01-06".into(), session: 0 };
    let forge = paid(&[])
        .booked(1, &[control("cut", Kind::Cutoff, Body::Cutoff(Box::new(cutoff)))])
        .booked(2, &[Entry { business_date: "2026-01-06".into(), ..pay("next", "B", "A", 1) }])
        .booked(3, &[Entry { kind: Kind::Adjustment.into(), ..pay("late", "B", "A", 2) }, close(3)]);
    let row = |name: &str, debits, credits| {
        let (account, participant, mut bytes) = (name.into(), name.into(), Vec::new());
        DayRow { account, currency: *b"CZK", participant, opening: 0, debits, credits }.encode(&mut bytes);
        merkle::leaf(&bytes)
    };
    let (entries, journal_hash) = (&forge.log.entries, sha256(&forge.log.creation_record.0));
    let record = DayRecord {
        journal_hash,
        date: BusinessDate::parse("2026-01-05").unwrap(),
        previous_day_hash: [0; 32],
        booked: 7,
        refused: 0,
        rows: 2,
        entries_root: merkle::root(&[0, 1, 2, 3, 4, 6, 7].map(|at| merkle::leaf(&entries[at].entry_hash.0))),
        balances_root: merkle::root(&[row("A", 7, 2), row("B", 2, 7)]),
        first_seq: 1,
        cutoff_seq: 5,
        frozen_seq: 8,
        chain_before: journal_hash,
        chain_after: entries[7].chain_hash.0,
        sessions: vec![1, 3],
    };
    (forge, record)
}

#[test]
fn a_seal_has_the_hash_of_its_frozen_date_and_follows_the_last_one() {
    let (record, none) = (frozen().1, [0; 32]);
    let (hash, other) = (record.hash(), DayRecord { booked: 8, ..record }.hash());
    let sealed = |seals: &[Entry]| violated(&frozen().0.booked(2, seals));
    assert_eq!(sealed(&[seal("seal", hash, none)]), PASSES);
    assert_eq!(sealed(&[seal("seal", other, none)]), ["seals"]);
    assert_eq!(sealed(&[seal("seal", hash, other)]), ["rules", "seals"]);
    assert_eq!(sealed(&[seal("seal", hash, none), seal("again", hash, none)]), ["rules"]);
    assert_eq!(violated(&paid(&[]).booked(1, &[seal("early", hash, none)])), ["rules", "seals"]);
}
