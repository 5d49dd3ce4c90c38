//! Frozen days, seals, statements and look-ups on five nodes. They equal a naive scan of the journal.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use tercet_proto::canonical::{DayRecord, DayRow, Hash, merkle, sha256};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use crate::support::{Cluster, declare, payment, request, wait_for};

/// A Friday, a Monday, and the two days after it.
const DATES: [&str; 4] = ["2026-01-02", "2026-01-05", "2026-01-06", "2026-01-07"];

fn quiet(_: &Refusal) {}

fn refusal<T: std::fmt::Debug>(answer: Result<T, ClientError>) -> Refusal {
    match answer {
        Err(ClientError::Refused(refusal)) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

fn control(key: &str, date: &str, kind: Kind, body: Body) -> v1::Entry {
    v1::Entry {
        key: key.into(),
        kind: kind.into(),
        business_date: date.into(),
        body: Some(body),
        ..Default::default()
    }
}

fn cutoff(day: usize) -> v1::Entry {
    let cutoff = v1::Cutoff { closing: DATES[day].into(), next: DATES[day + 1].into(), session: 0 };
    control(&format!("cut-{day}"), DATES[day], Kind::Cutoff, Body::Cutoff(Box::new(cutoff)))
}

fn seal(key: &str, day: &v1::Day) -> v1::Entry {
    let (day_hash, previous_day_hash) = (day.day_hash.clone(), day.previous_day_hash.clone());
    let seal = v1::DaySeal { date: day.date.clone(), day_hash, previous_day_hash };
    control(key, &day.date, Kind::DaySeal, Body::DaySeal(Box::new(seal)))
}

/// Entry `number` goes to one of seven accounts, or now and then to a rare one. Some are holds, and some are refused.
fn numbered(number: u32, kind: Kind, day: usize) -> v1::Entry {
    let mut entry = payment(&format!("k{number}"), i64::from(number) + 1);
    entry.postings[1].account = if number % 1_100 == 3 { "rare".into() } else { format!("B{}", number % 7) };
    if number % 97 == 5 {
        entry.postings.iter_mut().for_each(|posting| posting.currency = "USD".into());
    }
    let references = v1::References { end_to_end_id: format!("e{}", number % 1_200), ..Default::default() };
    let kind = if number % 89 == 7 { Kind::Hold } else { kind };
    v1::Entry { kind: kind.into(), business_date: DATES[day].into(), references: Some(references), ..entry }
}

/// The first date has three blocks and a late session that is closed. The second is frozen by the next cut-off. The last two are open.
async fn fill(client: &Client) -> Vec<v1::StoredEntry> {
    let currencies = vec![v1::Currency { code: "CZK".into(), digits: None }];
    let (name, business_date, late) = ("j".into(), DATES[0].into(), v1::LateRule::Roll.into());
    let default_class = v1::DurabilityClass::City.into();
    let wanted = v1::CreateJournalRequest {
        name,
        currencies,
        default_class,
        business_date,
        late,
        ..Default::default()
    };
    let journal = client.create_journal(wanted).await.expect("a journal");
    declare(client, &journal, &["甲银行", "rare", "B0", "B1", "B2", "B3", "B4", "B5", "B6"]).await;
    let mut requests = vec![(0..2_300).map(|number| numbered(number, Kind::Payment, 0)).collect()];
    for (day, first) in [(0, 3_300), (1, 4_400), (2, 5_500)] {
        let mixed = |number: u32| match number % 3 {
            0 => numbered(number, Kind::Adjustment, day),
            1 => numbered(number, Kind::Payment, day),
            _ => numbered(number, Kind::Payment, day + 1),
        };
        requests.extend([vec![cutoff(day)], (first..first + 30).map(mixed).collect()]);
        if day == 0 {
            requests.push(vec![control(
                "late",
                DATES[0],
                Kind::Session,
                Body::Session(Box::new(v1::SessionClose { number: 3 })),
            )]);
        }
    }
    for entries in requests {
        let on_refusal = v1::append_request::OnRefusal::Record.into();
        client.append(v1::AppendRequest { on_refusal, ..request(entries) }).await.expect("an append");
    }
    let all = client.read(v1::ReadRequest { journal: "j".into(), ..Default::default() });
    let mut all: Vec<v1::StoredEntry> = all.try_collect().await.expect("the entries");
    all.sort_by_key(|stored| (stored.accounting_date.clone(), stored.seq));
    all
}

fn movements(all: &[v1::StoredEntry]) -> impl Iterator<Item = (&v1::StoredEntry, &v1::Posting)> {
    let booked = all.iter().filter(|stored| stored.refused.is_none());
    let moving = booked.filter_map(|stored| {
        Some((stored, stored.entry.as_ref().filter(|entry| entry.kind() != Kind::Hold)?))
    });
    moving.flat_map(|(stored, entry)| entry.postings.iter().map(move |posting| (stored, posting)))
}

fn signed(posting: &v1::Posting) -> i128 {
    i128::from(posting.amount) * if posting.side() == Side::Debit { -1 } else { 1 }
}

fn naive_rows(all: &[v1::StoredEntry], from: &str, to: &str) -> Vec<DayRow> {
    let mut rows = BTreeMap::<&str, DayRow>::new();
    for (stored, posting) in movements(all).filter(|(stored, _)| *stored.accounting_date <= *to) {
        let new = || DayRow { account: posting.account.clone(), currency: *b"CZK", ..Default::default() };
        let row = rows.entry(&posting.account).or_insert_with(new);
        if *stored.accounting_date < *from {
            row.opening += signed(posting);
        } else {
            row.post(posting.side(), posting.amount.unsigned_abs());
        }
    }
    rows.into_values().collect()
}

async fn day(client: &Client, date: &str, prove_seq: u64) -> Result<v1::GetDayResponse, ClientError> {
    let request =
        v1::GetDayRequest { journal: "j".into(), date: date.into(), prove_seq, ..Default::default() };
    client.day_with_balances(&request, &quiet).await
}

async fn check_day(client: &Client, all: &[v1::StoredEntry], date: &str) -> v1::Day {
    let answer = day(client, date, 0).await.expect("the day");
    let told = answer.day.expect("a day");
    let record = DayRecord::parse(&told.record).expect("a record");
    let own: Vec<_> = all.iter().filter(|stored| stored.accounting_date == date).collect();
    let leaves: Vec<Hash> = own.iter().map(|stored| merkle::leaf(&stored.entry_hash)).collect();
    let refused = own.iter().filter(|stored| stored.refused.is_some()).count() as u64;
    assert_eq!((record.entries_root, record.refused), (merkle::root(&leaves), refused), "{date}");
    assert_eq!(answer.balances, naive_rows(all, date, date).iter().map(DayRow::to_proto).collect::<Vec<_>>());
    let frozen = all.iter().find(|stored| stored.seq == record.frozen_seq).expect("the entry");
    assert_eq!(frozen.chain_hash, record.chain_after[..]);
    for at in [0, own.len() / 2, own.len() - 1] {
        let proof = day(client, "", own[at].seq).await.expect("a proof").proof.expect("a proof");
        let path: Vec<Hash> = proof.path.iter().map(|hash| hash[..].try_into().expect("a hash")).collect();
        let entry_hash = sha256(&[proof.content, proof.store_part].concat());
        assert!(
            entry_hash[..] == own[at].entry_hash && record.includes(&entry_hash, at as u64, &path),
            "{date}, {at}"
        );
    }
    told
}

async fn check_statements(client: &Client, all: &[v1::StoredEntry]) {
    let weekend = ("2026-01-03", "2026-01-04");
    let periods = DATES.map(|date| (date, date)).into_iter().chain([(DATES[0], DATES[3]), weekend]);
    for ((from, to), account) in periods.flat_map(|period| [(period, "rare"), (period, "甲银行")]) {
        let (journal, from_date, to_date) = ("j".into(), from.into(), to.into());
        let asked = v1::GetStatementRequest {
            journal,
            account: account.into(),
            from_date,
            to_date,
            ..Default::default()
        };
        let statement = client.statement(&asked, &quiet).await.expect("a statement");
        let rows = naive_rows(all, from, to);
        let row = rows.iter().find(|row| row.account == account).expect("a row");
        let is_in = |date: &str| (from..=to).contains(&date);
        let own = movements(all)
            .filter(|(stored, posting)| posting.account == account && is_in(&stored.accounting_date));
        let lines = own.scan(row.opening, |balance, (stored, posting)| {
            *balance += signed(posting);
            Some((stored.seq, stored.accounting_date.clone(), balance.to_string()))
        });
        let told: Vec<_> =
            statement.lines.into_iter().map(|line| (line.seq, line.date, line.balance)).collect();
        assert_eq!(
            (told, statement.balances),
            (lines.collect(), vec![row.to_proto()]),
            "{account}, {from} to {to}"
        );
        assert_eq!(statement.period.dates, DATES.into_iter().filter(|date| is_in(date)).collect::<Vec<_>>());
    }
}

async fn check_look_ups(client: &Client, all: &[v1::StoredEntry]) {
    let references = ["e903", "e704", "e5", "k2299", "unknown"].map(String::from);
    let has_one = |entry: &v1::Entry| {
        references.contains(&entry.key)
            || entry.references.iter().any(|one| references.contains(&one.end_to_end_id))
    };
    let expected: Vec<_> =
        all.iter().filter(|stored| stored.entry.iter().any(has_one)).map(|one| &one.chain_hash).collect();
    let asked =
        v1::FindEntriesRequest { journal: "j".into(), references: references.to_vec(), ..Default::default() };
    let found = client.find_entries(&asked, &quiet).await.expect("an answer");
    assert_eq!(found.entries.iter().map(|stored| &stored.chain_hash).collect::<Vec<_>>(), expected);
    assert_eq!(
        (found.period.dates, found.period.frozen, expected.len()),
        (DATES.map(String::from).to_vec(), false, 9)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn days_are_sealed_alike_on_all_nodes_and_outlive_damage_to_their_files() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client();
    let all = fill(&client).await;
    let days = [check_day(&client, &all, DATES[0]).await, check_day(&client, &all, DATES[1]).await];
    assert_eq!((&days[0].sessions[..], &days[1].sessions[..]), (&[1, 3][..], &[2, 5][..]));
    assert_eq!(
        (&days[0].previous_day_hash[..], &days[1].previous_day_hash),
        (&[0; 32][..], &days[0].day_hash)
    );
    for (date, reason) in
        [(DATES[2], Reason::DayOpen), (DATES[3], Reason::DayOpen), ("2026-01-03", Reason::DayNotFound)]
    {
        assert_eq!(refusal(day(&client, date, 0).await).reason, reason, "{date}");
    }
    let forged = v1::Day { day_hash: vec![7; 32].into(), ..days[0].clone() };
    for (entry, reason) in [
        (seal("forged", &forged), Some(Reason::DayMismatch)),
        (seal("early", &days[1]), Some(Reason::SealConflict)),
        (seal("first", &days[0]), None),
        (seal("first", &days[0]), None),
        (seal("again", &days[0]), Some(Reason::SealConflict)),
        (seal("second", &days[1]), None),
    ] {
        let answer = cluster.client_of("b2").append(request(vec![entry.clone()])).await;
        assert_eq!(answer.is_err().then(|| refusal(answer).reason), reason, "{}", entry.key);
    }
    let sealed = day(&client, "", 0).await.expect("the newest day").day.expect("a day");
    assert_eq!((&sealed.day_hash, sealed.seal_seq), (&days[1].day_hash, all.len() as u64 + 2));
    let data_dirs: Vec<_> = cluster.servers.keys().map(|name| cluster.config(name).data_dir).collect();
    let files: Vec<_> = data_dirs.iter().map(|dir| dir.join("days/j/2026-01-02.day")).collect();
    let mut whole = Vec::new();
    for file in &files {
        whole.push(wait_for("a sealed day is built unasked", || async { std::fs::read(file).ok() }).await);
    }
    assert!(whole.iter().all(|bytes| *bytes == whole[0]));
    // The header, a filter, and the rows.
    for (at, restarts) in [(20, false), (whole[0].len() / 2, false), (whole[0].len() - 1, true)] {
        let mut damaged = whole[0].clone();
        damaged[at] ^= 1;
        std::fs::write(&files[4], damaged).expect("written");
        if restarts {
            cluster.stop_node("c1").await;
            cluster.start_node("c1").await;
        }
        check_statements(&cluster.client_of("c1"), &all).await;
        assert!(std::fs::read(&files[4]).expect("the file") == whole[0], "byte {at} is mended");
    }
    check_look_ups(&client, &all).await;
    cluster.stop().await;
}
