//! `tercet migrate`, on a cluster that commit 0160162 wrote. Every expected value is the output of that commit's program.
//!
//! The archive holds `old/`, the directories of five `serve` processes with two groups, and `expected/`, what that program printed of them.
//!
//! | directory | node | how it ended |
//! |---|---|---|
//! | disk-1 | a1 | killed as a leader, with an entry that no other node got and that a later leader replaced |
//! | disk-2 to disk-4 | a2, b1, b2 | killed after the last receipt |
//! | disk-5 | c1 | stopped cleanly and early: it lags, and has a checkpoint |
//!
//! The logs also hold repeated requests, and requests that were refused for a key, a date, a currency, or the budget. Class geo is degraded
//! at the end.

mod fixture;
mod formats;
mod interrupted;
mod refusals;

use std::collections::BTreeMap;
use std::path::Path;

use futures::TryStreamExt as _;
use tercet_node::data_dir::hex;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1::{self, Consistency};

use self::fixture::{Fixture, NODES, files, flip_bit_in, tercet};
use crate::support::{Cluster, payment};

async fn entries(client: &Client, journal: &str) -> Vec<v1::StoredEntry> {
    let request = v1::ReadRequest { journal: journal.to_owned(), from_seq: 1, ..Default::default() };
    client.read(request).try_collect().await.expect("entries")
}

/// Journals, entries and balances are those that the old cluster showed, and the table leads from its hashes to the new ones.
async fn assert_carried_over(fixture: &Fixture, client: &Client, new: &Path) {
    let journals = client.list_journals(Consistency::Linearizable).await.expect("journals");
    let facts = |journal: &v1::Journal| {
        let currencies: Vec<_> =
            journal.currencies.iter().map(|one| (one.code.clone(), one.digits())).collect();
        let settings = (currencies, journal.default_class, journal.business_date.clone());
        (
            journal.name.clone(),
            settings,
            journal.group,
            journal.created_at_us,
            journal.head.as_ref().map(|head| head.seq),
        )
    };
    let expected = fixture.journals();
    assert_eq!(
        journals.iter().map(facts).collect::<Vec<_>>(),
        expected.iter().map(facts).collect::<Vec<_>>()
    );
    let mut table: BTreeMap<(String, u64), csv::StringRecord> = BTreeMap::new();
    let text = |field: &str| field.strip_prefix('\'').unwrap_or(field).to_owned();
    for row in csv::Reader::from_path(new.join("receipts.csv")).expect("a table").into_records() {
        let row = row.expect("a row");
        assert!(row.iter().all(|field| !field.starts_with(['=', '-'])), "{row:?}");
        assert_eq!(table.insert((text(&row[0]), row[1].parse().expect("a seq")), row), None);
    }
    for name in expected.iter().map(|journal| &journal.name) {
        let (old, now) = (fixture.entries(name), entries(client, name).await);
        assert_eq!(old.len(), now.len(), "{name}");
        for (old, now) in old.iter().zip(&now) {
            assert_eq!((old.seq, old.recorded_at_us, &old.entry), (now.seq, now.recorded_at_us, &now.entry));
            let row = table.remove(&(name.clone(), old.seq)).expect("a row for each entry");
            assert_eq!(Some(text(&row[2])), old.entry.as_ref().map(|entry| entry.key.clone()));
            assert_eq!(row[3], old.recorded_at_us.to_string());
            let hashes =
                [&old.entry_hash, &old.chain_hash, &now.entry_hash, &now.chain_hash, &now.content_hash];
            assert_eq!(row.iter().skip(4).collect::<Vec<_>>(), hashes.map(|hash| hex(hash)));
        }
        let sums = |one: v1::Balance| (one.account, one.currency, one.debits, one.credits, one.balance);
        let balances = client.balances(name, None).await.expect("balances");
        assert!(balances.into_iter().map(sums).eq(fixture.balances(name).into_iter().map(sums)), "{name}");
    }
    assert!(table.is_empty(), "{table:?}");
}

async fn start(
    fixture: &Fixture,
    nodes: &[&str],
    prepare: impl FnOnce(&Path),
) -> (Cluster, std::path::PathBuf) {
    let mut cluster = Cluster::not_started(fixture.topology());
    let new = cluster.config("a1").data_dir.parent().expect("a folder").to_path_buf();
    prepare(&new);
    for name in nodes {
        cluster.start_node(name).await;
    }
    (cluster, new)
}

async fn append(client: &Client, journal: &str, entries: Vec<v1::Entry>) -> Result<Vec<v1::Receipt>, Reason> {
    match client
        .append(v1::AppendRequest { journal: journal.to_owned(), entries, ..Default::default() })
        .await
    {
        Ok(response) => Ok(response.receipts),
        Err(ClientError::Refused(refusal)) => Err(refusal.reason),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migrated_cluster_has_everything_and_goes_on() {
    let fixture = Fixture::unpack();
    let before = files(&fixture.old());
    let (mut cluster, new) = start(&fixture, &NODES, |new| {
        let report = fixture.migrate(new).succeeds().json();
        assert_eq!((&report["already_migrated"], &report["level"]), (&false.into(), &5.into()));
        let journals = report["journals"].as_array().expect("journals");
        assert!(journals.iter().all(|journal| journal["checkpoint_seq"].is_u64()), "{journals:?}");
    })
    .await;
    cluster.whole().await;
    assert_eq!(files(&fixture.old()), before);
    let client = cluster.client();
    assert_carried_over(&fixture, &client, &new).await;

    for name in ["interbank", "-odd", "remote"] {
        let old = fixture.entries(name);
        let sent: Vec<v1::Entry> = old.iter().filter_map(|stored| stored.entry.clone()).collect();
        let receipts = append(&client, name, sent.clone()).await.expect("receipts");
        let told = receipts.iter().map(|receipt| (receipt.replayed, receipt.seq, receipt.recorded_at_us));
        assert!(told.eq(old.iter().map(|stored| (true, stored.seq, stored.recorded_at_us))), "{name}");
        for entry in sent {
            let other = v1::Entry { payload: "other".into(), ..entry };
            assert_eq!(append(&client, name, vec![other]).await, Err(Reason::KeyConflict));
        }
        // The old log holds these keys in requests that were refused or never committed.
        let unused = ["lost-2", "over-1", "never-committed"].map(|key| payment(key, 1));
        let receipts = append(&client, name, unused.to_vec()).await.expect("receipts");
        assert!(receipts.iter().map(|receipt| receipt.seq).eq((old.len() as u64 + 1..).take(3)), "{name}");
    }

    let endpoint = cluster.endpoint("a1");
    let paid_by = |account: &str| {
        let mut entry = payment("from-hidden", 1);
        entry.postings[0].account = account.to_owned();
        entry
    };
    for (account, code) in [("A\u{200b}C", 2), ("A\u{200b}B", 0)] {
        let file = fixture.path("entry.ndjson");
        let line = tercet_proto::json::to_json(&paid_by(account), "tercet.v1.Entry").expect("JSON");
        std::fs::write(&file, line).expect("written");
        tercet(&[&"append", &"--endpoint", &endpoint, &"--journal=interbank", &"--file", &file]).exits(code);
    }
    assert_eq!(append(&client, "interbank", vec![paid_by("A\u{200b}C")]).await, Err(Reason::AccountInvalid));
    tercet(&[&"verify", &"--endpoint", &endpoint, &"--journal=interbank"]).succeeds();

    let head = entries(&client, "interbank").await;
    for name in NODES {
        cluster.stop_node(name).await;
    }
    let served = files(&new);
    assert_eq!(fixture.migrate(&new).succeeds().json()["already_migrated"], true);
    assert_eq!(files(&new), served, "a repeat changes nothing");
    for name in NODES {
        cluster.start_node(name).await;
    }
    cluster.whole().await;
    assert_eq!(entries(&cluster.client(), "interbank").await, head);
    assert_eq!(cluster.client().topology().await.expect("a topology").level, 5);
    cluster.stop().await;
}

/// Of the voters that are left, a1 has a replaced end, and a2 and b1 have lost different entries.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_majority_is_enough_and_the_others_join_empty() {
    let fixture = Fixture::unpack();
    fixture.leave_out(&["disk-4", "disk-5"]);
    for (disk, text) in [("disk-1", "k-17"), ("disk-2", "k-17"), ("disk-3", "E2E-1")] {
        flip_bit_in(&fixture.old().join(disk), text);
    }
    let (mut cluster, new) = start(&fixture, &NODES[..3], |new| {
        let report = fixture.migrate(new).succeeds().json();
        assert_eq!(report["missing_members"], serde_json::json!([4, 5]));
        assert_eq!(report["warnings"].as_array().map(Vec::len), Some(3), "{report}");
    })
    .await;
    // What was acknowledged without the remote site is shown without it.
    assert_carried_over(&fixture, &cluster.client(), &new).await;
    for name in &NODES[3..] {
        cluster.start_node(name).await;
    }
    cluster.whole().await;
    tercet(&[&"verify", &"--endpoint", &cluster.endpoint("a1"), &"--journal=remote"]).succeeds();
    assert_eq!(cluster.client().topology().await.expect("a topology").level, 5);
    cluster.stop().await;
}

#[test]
fn dev_opens_a_migrated_cluster_with_its_topology_and_appends_nothing() {
    let fixture = Fixture::unpack();
    let new = fixture.path("new");
    fixture.migrate(&new).succeeds();
    let before = files(&new);
    tercet(&[&"dev", &"--once", &"--data-dir", &new]).exits(2).says("cluster.groups").says("--topology");
    assert_eq!(files(&new), before);
    let shown =
        tercet(&[&"dev", &"--once", &"--data-dir", &new, &"--topology", &fixture.topology_file()]).succeeds();
    let verified = format!("{} entries", fixture.entries("interbank").len());
    let lines = shown.stdout.lines().filter(|line| line.starts_with("verify ") && line.contains(&verified));
    assert_eq!(lines.count(), NODES.len(), "{}", shown.stdout);
}
