//! Tests of the balances of a journal whose newest entries are not placed yet.

use tercet_proto::canonical::JournalSettings;
use tercet_proto::v1::{DurabilityClass, Entry};

use super::support::{Replica, payment, request, settings, takeover};
use crate::epoch::Epoch;
use crate::ledger::{Command, PreparedCommand, ProposalBuilder, ProposalHeader};

const ACCOUNTS: [&str; 7] = ["A", "AB", "AB ", "B", "工商银行", "工商", "Z"];

fn of_geo_journal() -> Replica {
    let mut replica = Replica::new();
    let settings = JournalSettings { class: DurabilityClass::Geo, ..settings("j") };
    replica.command(&Command::CreateJournal(settings));
    replica
}

/// Proposals with one to nine payments each, some of them in the other currency. The last account appears late.
fn proposals(count: usize) -> Vec<Vec<Entry>> {
    let mut number: u32 = 0;
    let mut one = |at: usize| {
        number += 1;
        // The upper bits of a product are random enough here.
        let pick = |salt: u32| (number.wrapping_mul(2_654_435_769) ^ salt).wrapping_mul(0x85eb_ca6b) >> 12;
        let known = if at * 2 < count { ACCOUNTS.len() - 1 } else { ACCOUNTS.len() };
        let account = ACCOUNTS[pick(1) as usize % known];
        let mut entry = payment(&format!("k{number}"), account, i64::from(pick(2)) + 1);
        if pick(3) % 4 == 0 {
            entry.postings.iter_mut().for_each(|posting| posting.currency = "EUR".into());
        }
        entry
    };
    (0..count).map(|at| (0..=at % 9).map(|_| one(at)).collect()).collect()
}

/// Appends with the remote site's watermark at `geo_watermark`.
fn append(replica: &mut Replica, entries: Vec<Entry>, geo_watermark: u64) {
    let header = ProposalHeader { leader_clock_us: replica.clock_us, geo_watermark, ..Default::default() };
    let mut builder = ProposalBuilder::new(header);
    builder.push_prepared(&PreparedCommand::append(&request("j", entries)).unwrap());
    replica.apply(Some(builder.finish()));
}

/// Every page as of every entry that may be shown is that of a replica which has only those.
fn check(replica: &Replica, proposals: &[Vec<Entry>], shown: &[usize]) {
    for &shown in shown {
        let mut model = of_geo_journal();
        proposals[..shown].iter().for_each(|entries| drop(model.append(entries.clone())));
        let model = model.ledger.journal("j").expect("it is there");
        let journal = replica.ledger.journal("j").expect("it is there");
        for (account, size) in
            [(None, usize::MAX), (None, 3), (Some("AB"), 9), (Some("Z"), 9), (Some("nobody"), 9)]
        {
            let page = journal.balances(account, None, size, shown as u64);
            assert_eq!(
                page,
                model.balances(account, None, size, u64::MAX),
                "{shown} shown, {account:?}, {size}"
            );
        }
    }
}

/// Regression: for each page, all waiting proposals were read from the log, and their postings subtracted. An hour without the remote site made
/// that minutes, and it was wrong for whatever is no plain payment.
#[test]
fn a_page_is_what_it_was_before_the_entries_that_wait() {
    let proposals = proposals(400);
    let mut replica = of_geo_journal();
    for entries in &proposals[..300] {
        append(&mut replica, entries.clone(), 0);
    }
    replica.checkpoint();
    for entries in &proposals[300..] {
        append(&mut replica, entries.clone(), 0);
    }
    check(&replica, &proposals, &[0, 1, 200, 399, 400]);
    replica.restart();
    check(&replica, &proposals, &[0, 1, 200, 301, 400]);
}

#[test]
fn what_is_placed_is_forgotten_in_memory_and_in_the_index() {
    let proposals = proposals(60);
    let mut replica = of_geo_journal();
    let waiting = |replica: &Replica| {
        let pairs = replica.index.pairs();
        pairs.keys().filter(|key| key.get(4) == Some(&b'W')).count()
    };
    for (at, entries) in proposals.iter().enumerate() {
        append(&mut replica, entries.clone(), if at < 40 { 0 } else { 25 });
        if at % 7 == 0 {
            replica.checkpoint();
        }
    }
    replica.checkpoint();
    check(&replica, &proposals, &[25, 26, 45, 60]);
    assert_eq!(waiting(&replica), 35, "those after log index 25");
    replica.restart();
    check(&replica, &proposals, &[25, 26, 45, 60]);
    append(&mut replica, vec![payment("last", "A", 1)], 60);
    replica.checkpoint();
    assert_eq!(waiting(&replica), 1, "only its own");
}

/// A request that is refused after some of its entries were booked leaves nothing behind, not even for readers of earlier balances.
#[test]
fn a_refused_request_leaves_no_trace() {
    let proposals = proposals(20);
    let mut replica = of_geo_journal();
    let refused = |key: &str| {
        let foreign = Entry { business_date: "2026-03-01".into(), ..payment("closed", "B", 1) };
        vec![payment(key, "A", 5), payment("new", "NEW", 5), foreign]
    };
    for (at, entries) in proposals.iter().enumerate() {
        // In the same proposal as what is booked.
        let mut builder = replica.builder();
        for entries in [refused(&format!("r{at}")), entries.clone(), refused(&format!("s{at}"))] {
            builder.push_prepared(&PreparedCommand::append(&request("j", entries)).unwrap());
        }
        replica.apply(Some(builder.finish()));
    }
    check(&replica, &proposals, &[0, 1, 7, 20]);
}

/// After a takeover nothing is placed at the lost site, perhaps for weeks. What the survivors acknowledge is shown, so nothing is kept for it.
#[test]
fn what_survivors_acknowledge_alone_is_not_kept_as_it_was() {
    let proposals = proposals(30);
    let mut replica = of_geo_journal();
    for entries in &proposals[..10] {
        append(&mut replica, entries.clone(), 0);
    }
    replica.command(&Command::OpenEpoch(Box::new(takeover(Epoch::FIRST))));
    for entries in &proposals[10..] {
        append(&mut replica, entries.clone(), 0);
    }
    replica.command(&Command::CloseAlone { epoch: 2 });
    let shown_from = replica.ledger.shown_from();
    assert_eq!(shown_from, replica.log.len() as u64 - 2, "all before the time alone has ended");
    replica.checkpoint();
    replica.restart();
    assert_eq!(replica.ledger.shown_from(), shown_from);
    assert!(!replica.index.pairs().keys().any(|key| key.get(4) == Some(&b'W')), "nothing waits");
}

/// Regression: a page was searched for to the end of the journal, with the ledger locked, however many balances were empty.
#[test]
fn a_page_looks_at_a_bounded_number_of_balances() {
    let mut replica = of_geo_journal();
    for number in 0..40 {
        append(&mut replica, vec![payment(&format!("k{number}"), &format!("A{number:02}"), 1)], 0);
    }
    let journal = replica.ledger.journal("j").expect("it is there");
    let (mut names, mut after, mut pages) = (Vec::new(), None, 0);
    loop {
        let from = after.as_ref().map(|(account, currency): &(String, String)| (&**account, &**currency));
        // Entries 1 to 15 may be shown, so accounts A15 to A39 are still empty.
        let page = journal.balance_page(None, from, (6, 10), 15);
        names.extend(page.rows.into_iter().map(|row| row.account));
        pages += 1;
        match page.last {
            Some(last) => after = Some(last),
            None => break,
        }
    }
    let expected: Vec<String> =
        (0..15).map(|number| format!("A{number:02}")).chain(["SENDER".into()]).collect();
    assert_eq!((names, pages), (expected, 5), "6, 6, 3 of 10, none of 10, and the last of 9");
}

/// A snapshot lists the balances of its entry, whatever is applied and placed between its pages.
#[test]
fn the_pages_of_a_snapshot_show_one_entry() {
    let proposals = proposals(40);
    for (applied, shown) in [(10, 10), (16, 3), (25, 12)] {
        let mut replica = of_geo_journal();
        proposals[..applied].iter().for_each(|entries| append(&mut replica, entries.clone(), 0));
        let journal = replica.ledger.journal("j").unwrap();
        let expected = journal.balances(None, None, usize::MAX, shown);
        let snapshot = journal.balance_snapshot(shown).unwrap();
        let mut listed = Vec::new();
        for (entries, placed) in proposals[applied..].iter().zip(applied as u64..) {
            append(&mut replica, entries.clone(), placed);
            let page = replica.ledger.journal("j").unwrap().snapshot_page(&snapshot, 2).unwrap();
            listed.extend(page.rows.into_iter().map(|(row, _)| row));
        }
        assert_eq!(listed, expected, "{applied} applied, {shown} shown");
        let journal = replica.ledger.journal("j").unwrap();
        assert_ne!(journal.balances(None, None, usize::MAX, u64::MAX), expected);
        assert!(journal.snapshot_page(&snapshot, 2).unwrap().is_last);
    }
}

#[test]
fn only_snapshots_that_are_in_use_count_against_their_limit() {
    let replica = of_geo_journal();
    let journal = replica.ledger.journal("j").unwrap();
    let mut snapshots: Vec<_> = (0..100).map_while(|_| journal.balance_snapshot(0)).collect();
    assert_eq!(snapshots.len(), 16);
    snapshots.pop();
    assert!(journal.balance_snapshot(0).is_some());
}
