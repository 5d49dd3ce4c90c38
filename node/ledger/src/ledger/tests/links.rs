//! Entries that are about others.

use tercet_proto::canonical::{EntryHasher, EntryView, JournalRules, JournalSettings, encode_entry};
use tercet_proto::reason::Reason;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Cutoff, Entry, Link};

use super::support::{Replica, payment, request, settings};
use crate::ledger::{Command, EntryOutcome, Outcome, PreparedCommand};

/// The complete reversal of a payment; its link has this content hash.
fn reversal(of: &Entry, content_hash: [u8; 32]) -> Entry {
    let mut postings = of.postings.clone();
    for posting in &mut postings {
        posting.side = if posting.side() == Side::Debit { Side::Credit } else { Side::Debit }.into();
    }
    let content_hash = content_hash.to_vec().into();
    let link = Link { relation: Relation::Reverses.into(), key: of.key.clone(), content_hash };
    let (key, kind) = (format!("reversal of {}", of.key), Kind::Reversal.into());
    Entry { key, kind, postings, link: Some(Box::new(link)), ..of.clone() }
}

/// The command for an entry, with the content of the one that it is about.
fn witnessed(journal: &str, entry: Entry, target: &Entry) -> PreparedCommand {
    let mut bytes = Vec::new();
    encode_entry(target, &mut bytes).unwrap();
    let content = EntryView::parse(&bytes).unwrap().0.content();
    let command = PreparedCommand::append(&request(journal, vec![entry])).unwrap();
    command.with_witnesses(&[(0, content)]).unwrap()
}

fn append_with(replica: &mut Replica, entry: Entry, target: &Entry) -> Outcome {
    let mut builder = replica.builder();
    builder.push_prepared(&witnessed("j", entry, target));
    replica.apply(Some(builder.finish())).pop().unwrap()
}

/// Each request of a proposal is judged by its own witness, also behind one that is refused before its witness is looked at.
#[test]
fn requests_of_one_proposal_keep_their_witnesses() {
    let mut replica = Replica::with_journal();
    let payments = Vec::from_iter((0..40).map(|number| payment(&format!("k{number}"), "AB", number + 1)));
    replica.append(payments.clone());
    let mut builder = replica.builder();
    for (number, payment) in payments.iter().enumerate() {
        let entry = reversal(payment, EntryHasher::of(payment).unwrap().content_hash());
        builder.push_prepared(&match number % 4 {
            1 => witnessed("missing", entry, payment),
            2 => witnessed("j", entry, &payments[0]),
            _ => witnessed("j", entry, payment),
        });
    }
    let outcomes = replica.apply(Some(builder.finish()));
    let kinds = outcomes.iter().map(|outcome| match outcome {
        Outcome::Appended { .. } => "booked",
        Outcome::Unwitnessed => "unwitnessed",
        _ => "refused",
    });
    assert_eq!(Vec::from_iter(kinds), ["booked", "refused", "unwitnessed", "booked"].repeat(10));
}

/// Keys are known with the first half of their content hash. A link that was wrong in the second half only was not refused: the leader took
/// its witness for missing, proposed the request four times, and told the client to try again for ever.
#[test]
fn a_link_whose_hash_is_wrong_in_its_last_byte_is_refused() {
    let mut replica = Replica::with_journal();
    let payment = payment("k", "AB", 5);
    replica.append(vec![payment.clone()]);
    let right = EntryHasher::of(&payment).unwrap().content_hash();
    let mut wrong = right;
    wrong[31] ^= 1;
    match append_with(&mut replica, reversal(&payment, wrong), &payment) {
        Outcome::Refused(refusal) => assert_eq!(refusal.reason, Reason::TargetMismatch),
        other => panic!("{other:?}"),
    }
    let outcome = append_with(&mut replica, reversal(&payment, right), &payment);
    assert!(matches!(outcome, Outcome::Appended { .. }), "{outcome:?}");
}

/// The business date that is cut off, and the next one.
const DATES: [&str; 2] = ["2026-03-02", "2026-03-03"];

/// A journal after a cut-off: session 1 has the first date, session 2 is open for the next one, and session 3 is the late session. It has
/// a payment from before the cut-off, an adjustment in the late session, a payment of the next date and, if it rolls, a late payment.
fn cut_off(rolls_late: bool) -> (Replica, Vec<Entry>) {
    let rules = JournalRules { has_sessions: true, rolls_late, ..Default::default() };
    let mut replica = Replica::new();
    replica.command(&Command::CreateJournal(JournalSettings { rules, ..settings("j") }));
    let adjustment = Entry { kind: Kind::Adjustment.into(), ..payment("adjustment", "AB", 5) };
    let new = Entry { business_date: DATES[1].into(), ..payment("new", "AB", 5) };
    let mut entries = vec![payment("early", "AB", 5), adjustment, new];
    entries.extend(rolls_late.then(|| payment("late", "AB", 5)));
    let [closing, next] = DATES.map(str::to_owned);
    let cut = Cutoff { closing, next, session: 0 };
    let cut = Entry {
        key: "cut".into(),
        kind: Kind::Cutoff.into(),
        business_date: DATES[0].into(),
        body: Some(Body::Cutoff(Box::new(cut))),
        ..Default::default()
    };
    for entry in [&entries[..1], &[cut], &entries[1..]].concat() {
        let outcome = replica.append(vec![entry]);
        assert!(matches!(outcome, Outcome::Appended { .. }), "{outcome:?}");
    }
    (replica, entries)
}

/// Regression: a late payment was booked in the next date, and its reversal, which had the payment's own date, in the late session. So one
/// date showed the reversal of a payment that it never had, and the next one a payment that was reversed: the positions of both were wrong.
#[test]
fn a_reversal_never_lies_in_a_date_before_its_target() {
    let closed = Err(Reason::BusinessDateClosed);
    // Whether late payments roll, what is reversed, the reversal's date, and the session of the reversal.
    let cases = [
        (true, "early", DATES[0], Ok(3)),
        (true, "adjustment", DATES[0], Ok(3)),
        (true, "late", DATES[0], Ok(2)),
        (true, "late", DATES[1], Ok(2)),
        (true, "new", DATES[0], Ok(2)),
        (false, "early", DATES[0], Ok(3)),
        (false, "early", DATES[1], Ok(2)),
        (false, "adjustment", DATES[0], Ok(3)),
        (false, "new", DATES[0], closed),
        (false, "new", DATES[1], Ok(2)),
    ];
    for (rolls_late, key, date, expected) in cases {
        let (mut steady, entries) = cut_off(rolls_late);
        let (mut restarted, _) = cut_off(rolls_late);
        // Now the index says where the target lies, and no longer the memory.
        restarted.checkpoint();
        restarted.restart();
        let target = entries.iter().find(|entry| entry.key == key).unwrap();
        let hash = EntryHasher::of(target).unwrap().content_hash();
        let entry = Entry { business_date: date.into(), ..reversal(target, hash) };
        for replica in [&mut steady, &mut restarted] {
            let found = match append_with(replica, entry.clone(), target) {
                Outcome::Appended { entries, .. } => match &entries[..] {
                    [EntryOutcome::New { booking, .. }] => Ok(booking.session),
                    other => panic!("{other:?}"),
                },
                Outcome::Refused(refusal) => Err(refusal.reason),
                other => panic!("{other:?}"),
            };
            assert_eq!(found, expected, "{key}, reversed with {date}, {rolls_late}");
        }
        assert_eq!(steady.ledger.digest().unwrap(), restarted.ledger.digest().unwrap());
    }
}
