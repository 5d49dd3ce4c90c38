//! Tests of the limit for accounts.

use tercet_proto::limits::{FEW_ACCOUNTS, MAX_ACCOUNTS};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};

use super::support::{Replica, payment, request};
use crate::ledger::{EntryOutcome, Outcome, PreparedCommand};

fn declaration(key: &str, account: &str) -> v1::Entry {
    let rule = v1::AccountRule { account: account.into(), role: Role::Internal.into(), ..Default::default() };
    let entry = payment(key, "", 1);
    v1::Entry {
        kind: Kind::Account.into(),
        postings: Vec::new(),
        body: Some(Body::Account(Box::new(rule))),
        ..entry
    }
}

fn reason(outcome: &Outcome) -> Option<Reason> {
    match outcome {
        Outcome::Refused(refusal) => Some(refusal.reason),
        _ => None,
    }
}

/// Regression: nothing bounded the accounts, which all nodes keep in memory for ever. One writer that took a new one for each payment ended
/// all nodes together, and they ended again at each restart.
#[test]
fn a_group_takes_no_more_accounts_than_its_nodes_can_keep() {
    let mut replica = Replica::with_journal();
    replica.append(vec![payment("first", "A", 1)]);
    assert_eq!(replica.ledger.account_count(), 2);
    // The others belong to other journals of the group.
    replica.ledger.accounts = MAX_ACCOUNTS - 1;
    let full = Some(Reason::AccountsFull);
    let two = vec![payment("b", "B", 1), payment("c", "C", 1)];
    assert_eq!(reason(&replica.append(two.clone())), full);
    // It is final for no key, so it is not recorded either.
    let on_refusal = OnRefusal::Record.into();
    let recording = v1::AppendRequest { on_refusal, ..request("j", two) };
    let mut builder = replica.builder();
    builder.push_prepared(&PreparedCommand::append(&recording).unwrap());
    assert_eq!(reason(&replica.apply(Some(builder.finish())).remove(0)), full);
    assert_eq!(replica.ledger.account_count(), MAX_ACCOUNTS - 1, "a refused request opens nothing");

    assert_eq!(reason(&replica.append(vec![payment("b", "B", 1)])), None, "one more has room");
    assert_eq!(reason(&replica.append(vec![payment("c", "C", 1)])), full);
    assert_eq!(reason(&replica.append(vec![declaration("d", "D")])), full);
    assert_eq!(reason(&replica.append(vec![payment("again", "B", 1)])), None, "known ones can be used");
    let Outcome::Appended { entries, .. } = replica.append(vec![payment("b", "B", 1)]) else {
        panic!("a repeated request gets the same answer");
    };
    assert_eq!(entries, [EntryOutcome::Replayed { seq: 2 }]);
}

/// Regression: one writer could use up the accounts of all journals in its group.
#[test]
fn the_last_fifth_is_for_journals_with_few_accounts() {
    let mut replica = Replica::with_journal();
    replica.append(vec![payment("first", "A", 1)]);
    let journal = &mut replica.ledger.journals[0];
    let mut most = |others| {
        journal.limit_accounts(others);
        journal.accounts_max
    };
    let shared = MAX_ACCOUNTS / 5 * 4;
    assert_eq!(most(0), shared);
    assert_eq!(most(shared - FEW_ACCOUNTS * 2), FEW_ACCOUNTS * 2);
    assert_eq!(most(shared), FEW_ACCOUNTS);
    assert_eq!(most(MAX_ACCOUNTS - 10), 10);
    assert_eq!(most(MAX_ACCOUNTS), 2, "those that it has");
}

#[test]
fn accounts_are_counted_by_currency_and_declaration_and_again_after_a_restart() {
    let mut replica = Replica::with_journal();
    let mut euros = payment("euros", "A", 1);
    euros.postings.iter_mut().for_each(|posting| posting.currency = "EUR".into());
    replica.append(vec![payment("crowns", "A", 1), euros, declaration("declared", "A")]);
    assert_eq!(replica.ledger.account_count(), 5);
    replica.checkpoint();
    replica.restart();
    assert_eq!(replica.ledger.account_count(), 5);
}
