//! The pages of a session's positions.

use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AccountRule, Cutoff};

use super::clearing_rules::{control, declare};
use super::support::{Replica, payment, settings};
use crate::ledger::Command;

const POSITIONS: [(&str, &str, i128); 5] =
    [("", "CZK", -5), ("", "EUR", -2), ("B1", "CZK", 1), ("B1", "EUR", 2), ("B3", "CZK", 4)];

#[track_caller]
fn assert_pages(replica: &Replica) {
    let journal = replica.ledger.journal("j").unwrap();
    let cursors = [
        ("", "CZK", 1),
        ("", "DKK", 1),
        ("B1", "CZK", 3),
        ("B1", "EUR", 4),
        ("B2", "CZK", 4),
        ("B3", "CZK", 5),
        ("B4", "", 5),
    ];
    let cursors =
        cursors.map(|(participant, currency, passed)| (Some((participant, currency.as_bytes())), passed));
    for (after, passed) in [(None, 0)].into_iter().chain(cursors) {
        for limit in [1, 2, 9] {
            let page = replica.ledger.session_page(journal, 1, after, limit).unwrap().unwrap();
            let rows = page
                .positions
                .iter()
                .map(|row| (&*row.participant, str::from_utf8(&row.currency).unwrap(), row.totals.balance()));
            assert_eq!(
                Vec::from_iter(rows),
                Vec::from_iter(POSITIONS.into_iter().skip(passed).take(limit)),
                "{after:?}"
            );
            assert_eq!(replica.ledger.session_page(journal, 9, after, limit), Ok(None));
        }
    }
}

/// A page goes on behind its cursor even if that row is missing, so a client that adds up the pages counts nobody twice.
#[test]
fn open_closed_and_stored_sessions_have_the_same_pages() {
    let mut replica = Replica::new();
    let mut settings = settings("j");
    settings.rules.has_sessions = true;
    replica.command(&Command::CreateJournal(settings));
    for name in ["B3", "B2", "B1"] {
        let role = Role::Position.into();
        declare(
            &mut replica,
            AccountRule { account: name.into(), participant: name.into(), role, ..Default::default() },
        );
    }
    let mut euros = payment("euros", "B1", 2);
    euros.postings.iter_mut().for_each(|posting| posting.currency = "EUR".into());
    replica.append(vec![payment("one", "B1", 1), euros, payment("four", "B3", 4)]);
    assert_pages(&replica);
    let cutoff = Cutoff { closing: "2026-03-02".into(), next: "2026-03-03".into(), session: 0 };
    replica.append(vec![control("cut", Kind::Cutoff, Body::Cutoff(Box::new(cutoff)))]);
    assert!(replica.ledger.session("j", 1).unwrap().unwrap().session.is_closed);
    assert_pages(&replica);
    replica.checkpoint();
    assert_pages(&replica);
}
