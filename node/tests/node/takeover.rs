//! What a takeover rests on: a node goes on alone after a vote and a membership were written behind its log.
//!
//! openraft has no call for that. Its start takes whatever membership its log ends with, elects in a term above its vote, and the new
//! leader's first entry commits everything before it (`StorageHelper::get_initial_state`, `Engine::startup`).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use prost::Message as _;
use tercet_node::data_dir::unhex;
use tercet_node::epoch::{Epoch, Record, Standing, State, Survivor};
use tercet_node::identity::Resting;
use tercet_node::raft::codec::{decode_vote, encode_membership, encode_vote};
use tercet_node::raft::types::{Membership, Vote};
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::v1;
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::{Done, LogError, LogOptions, LogPoint, LogRecord, SegmentLog};

use crate::support::{Cluster, SET_UP, create_journal, payment, request, topology, wait_for};

const REMOTE: u64 = 5;
const MEMBERSHIP: u8 = tercet_datadir::codec::TAG_MEMBERSHIP;

fn without_b2() -> v1::PlanTakeoverRequest {
    v1::PlanTakeoverRequest { without: vec!["b2".into()], ..Default::default() }
}

fn durable(submit: impl FnOnce(Done) -> Result<(), LogError>) {
    let (tx, rx) = std::sync::mpsc::channel();
    submit(Box::new(move |result| drop(tx.send(result)))).expect("the log takes it");
    rx.recv().expect("an answer").expect("durable");
}

/// Vote first, then the membership: openraft wants no entry of a term above the vote. Gives the log's end before, and the new term.
fn take_over(log: &Path) -> (LogPoint, u64) {
    let disk = open_directory(log, DiskChoice::Portable).expect("the disk");
    let (log, _) = SegmentLog::open(disk, LogOptions::default()).expect("the log");
    let state = log.state(0);
    let last = state.last.expect("entries");
    let voted = decode_vote(&state.vote.expect("a vote")).expect("a vote").leader_id.term;
    let term = last.term.max(voted) + 1_000;
    durable(|done| log.save_vote(0, encode_vote(&Vote::new(term, REMOTE)), done));
    let alone = Membership::new(vec![[REMOTE].into()], BTreeMap::from([(REMOTE, ())])).expect("a membership");
    let payload = encode_membership(&alone).expect("encoded");
    let record = LogRecord { index: last.index + 1, term, leader: 0, tag: MEMBERSHIP, payload };
    durable(|done| log.append(0, vec![record], done));
    log.close();
    (last, term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_leads_alone_after_a_vote_and_a_membership_were_written_behind_its_log() {
    let mut cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    for n in 0..20 {
        cluster.client().append(request(vec![payment(&format!("k{n}"), 1)])).await.expect("an append");
    }
    let head =
        cluster.client().get_journal("j", v1::Consistency::Linearizable).await.expect("the journal").head;
    // c1 has everything before it is left alone.
    wait_for("c1 has all", || async {
        let shown = cluster.client_of("c1").get_journal("j", v1::Consistency::Local).await.ok()?;
        (shown.head == head).then_some(())
    })
    .await;
    let names: Vec<String> = cluster.servers.keys().cloned().collect();
    for name in names {
        cluster.stop_node(&name).await;
    }
    let dir = cluster.log_dir("c1");
    let (last, term) = tokio::task::spawn_blocking(move || take_over(&dir)).await.expect("written");
    for _ in 0..2 {
        cluster.start_node("c1").await;
        let group = wait_for("c1 leads alone and has applied everything", || async {
            let group = cluster.status_of("c1").await?.groups.into_iter().next()?;
            (group.role == "leader" && group.applied_index > last.index).then_some(group)
        })
        .await;
        assert!(group.term > term, "nobody leads the term of the takeover itself: {group:?}");
        assert_eq!(group.voter_ids, [REMOTE]);
        assert_eq!(group.entries, SET_UP + 20);
        cluster.stop_node("c1").await;
    }
    cluster.stop().await;
}

/// The story of a lost city: c1 goes on alone and takes appends; the city comes back and is fenced, also over a restart; there is one history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_remote_site_goes_on_alone_and_fences_the_city() {
    let mut cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    for n in 0..20 {
        let entry = request(vec![payment(&format!("k{n}"), 1)]);
        let geo = v1::AppendRequest { durability_class: v1::DurabilityClass::Geo.into(), ..entry };
        cluster.client().append(geo).await.expect("an append");
    }
    let remote = cluster.client_of("c1");
    let plan = remote.plan_takeover(Default::default()).await.expect("a plan");
    assert_eq!((plan.epoch, plan.lost_zones.join(" ")), (2, "a b".into()));
    assert!(!plan.signs_of_life.is_empty(), "{plan:?}");
    let confirmed = v1::TakeoverRequest { plan_hash: plan.plan_hash.clone(), ..Default::default() };
    let told = remote.take_over(confirmed.clone()).await.expect_err("the city is alive").to_string();
    assert!(told.contains("TAKEOVER_REFUSED") && told.contains("answers"), "{told}");

    let city = ["a1", "a2", "b1", "b2"];
    for name in city {
        cluster.stop_node(name).await;
    }
    let other = v1::TakeoverRequest { plan_hash: vec![1; 16].into(), ..Default::default() };
    assert!(remote.take_over(other).await.expect_err("another plan").to_string().contains("plan"));
    // The fault: who gave up half-way, with a key or by a time-out, left the node between two steps until it was started again.
    wait_for("c1 has begun, and whoever asked has gone", || async {
        let hurried = tokio::time::timeout(Duration::from_millis(15), remote.take_over(confirmed.clone()));
        drop(hurried.await);
        let status = cluster.status_of("c1").await?;
        (status.standing != "member" || status.epoch == 2).then_some(())
    })
    .await;
    let done = wait_for("c1 takes over", || async { remote.take_over(confirmed.clone()).await.ok() }).await;
    assert_eq!(done.epoch, 2);
    assert_eq!(remote.take_over(confirmed).await.expect("again").record, done.record, "twice is once");
    let receipt = &remote.append(request(vec![payment("alone", 1)])).await.expect("an append").receipts[0];
    let attested = receipt.attestation.clone().expect("an attestation");
    assert!(attested.alone && attested.degraded && attested.zones == ["c"], "{attested:?}");
    assert_eq!(attested.durability_class(), v1::DurabilityClass::Unspecified, "neither city nor geo");
    assert_eq!(receipt.seq, SET_UP + 21, "every acknowledged entry of class geo is there");

    for restart in [false, true] {
        for name in city {
            if restart {
                cluster.stop_node(name).await;
            }
            cluster.start_node(name).await;
        }
        for name in city {
            let status = wait_for(&format!("{name} is fenced"), || async {
                cluster.status_of(name).await.filter(|status| status.standing == "fenced")
            })
            .await;
            assert_eq!(status.epoch, 1);
            let hurried = ClientOptions {
                deadline: Duration::from_millis(300),
                follow_leader: false,
                ..ClientOptions::default()
            };
            let client = Client::connect(vec![cluster.endpoint(name)], hurried).expect("a client");
            let told = client.get_journal("j", v1::Consistency::Local).await;
            // What only knows the city finds the way.
            let following =
                Client::connect(vec![cluster.endpoint(name)], ClientOptions::default()).expect("a client");
            let journal = following.get_journal("j", v1::Consistency::Linearizable).await.expect("at c1");
            assert_eq!(journal.head.map(|head| head.seq), Some(SET_UP + 21));
            assert!(told.expect_err("fenced").to_string().contains("FENCED"));
        }
    }
    cluster.stop_node("c1").await;
    cluster.start_node("c1").await;
    let remote = cluster.client_of("c1");
    let head = remote.get_journal("j", v1::Consistency::Linearizable).await.expect("it leads again").head;
    assert_eq!(head.map(|head| head.seq), Some(SET_UP + 21));
    cluster.stop().await;
}

/// Two nodes are left, and two operators: each tells one of them to take over, at the same time. There is one record, and one history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_that_are_left_agree_on_one_record() {
    let mut topology = topology();
    topology.nodes.iter_mut().filter(|node| node.name == "b2").for_each(|node| node.zone = "c".into());
    let mut cluster = Cluster::start_with(topology).await;
    create_journal(&cluster.client()).await;
    for n in 0..20 {
        let entry = request(vec![payment(&format!("k{n}"), 1)]);
        let geo = v1::AppendRequest { durability_class: v1::DurabilityClass::Geo.into(), ..entry };
        cluster.client().append(geo).await.expect("an append");
    }
    for name in ["a1", "a2", "b1"] {
        cluster.stop_node(name).await;
    }
    let left = ["b2", "c1"];
    let plan = cluster.client_of("c1").plan_takeover(Default::default()).await.expect("a plan");
    assert_eq!(plan.survivors, left);
    let take_over = |name: &'static str| {
        let (client, plan_hash) = (cluster.client_of(name), plan.plan_hash.clone());
        async move {
            let request = v1::TakeoverRequest { plan_hash, ..Default::default() };
            wait_for("it takes over", || async { client.take_over(request.clone()).await.ok() }).await.record
        }
    };
    let (one, other) = tokio::join!(take_over(left[0]), take_over(left[1]));
    assert_eq!(one, other);
    for restart in [false, true] {
        if restart {
            for name in left {
                cluster.stop_node(name).await;
            }
            for name in left {
                cluster.start_node(name).await;
            }
        }
        let entry = request(vec![payment(&format!("alone-{restart}"), 1)]);
        let receipt = &cluster.client().append(entry).await.expect("an append").receipts[0];
        assert_eq!(receipt.seq, SET_UP + 21 + u64::from(restart));
        let attested = receipt.attestation.clone().expect("an attestation");
        assert!(attested.alone && attested.zones == ["c"], "{attested:?}");
        for name in left {
            let client = cluster.client_of(name);
            wait_for(&format!("{name} shows it"), || async {
                let shown = client.get_journal("j", v1::Consistency::Local).await.ok()?.head?;
                (shown.seq == receipt.seq).then_some(())
            })
            .await;
        }
    }

    // Whoever is left out by mistake may hold what nobody else has.
    let mistaken = cluster.client_of("c1").plan_takeover(without_b2()).await.expect("a plan");
    assert!(mistaken.signs_of_life.contains(&"b2 answers".into()), "{mistaken:?}");

    // One of the two is lost for good, too. The other one has to be told so, and may lack what only that one held.
    cluster.stop_node("b2").await;
    let remote = cluster.client_of("c1");
    // Regression: the last takeover was said to be under way, as often as somebody asked.
    let resume = v1::TakeoverRequest { resume: true, ..Default::default() };
    wait_for("c1 says that it has no leader, and that nothing has begun", || async {
        let told = remote.take_over(resume.clone()).await.err()?.to_string();
        assert!(told.contains("TAKEOVER_REFUSED") && told.contains("no takeover is under way"), "{told}");
        Some(())
    })
    .await;
    let confirmed = wait_for("b2 is not heard any more", || async {
        let plan = remote.plan_takeover(without_b2()).await.ok()?;
        assert_eq!((plan.left_out.join(" "), plan.epoch), ("b2".into(), 4));
        let without = plan.left_out.clone();
        let request = v1::TakeoverRequest { plan_hash: plan.plan_hash, without, ..Default::default() };
        remote.take_over(request).await.ok()
    });
    assert_eq!(confirmed.await.epoch, 4);
    let receipt = &remote.append(request(vec![payment("last", 1)])).await.expect("an append").receipts[0];
    assert_eq!(receipt.seq, SET_UP + 23);
    cluster.start_node("b2").await;
    wait_for("b2 is fenced", || async {
        cluster.status_of("b2").await.filter(|status| status.standing == "fenced").map(drop)
    })
    .await;
    cluster.stop().await;
}

/// Writes into the directory of a stopped node that it has pledged to a takeover, which rests on these nodes: on itself, which comes first, and on the
/// one that leads the takeover, which comes last.
fn pledge(cluster: &Cluster, survivors: &[&str]) -> Record {
    let found: Vec<Resting> = survivors
        .iter()
        .map(|name| Resting::find(&cluster.config(name).data_dir).expect("a stopped node"))
        .collect();
    let (node, leader) = (&found[0], &found[found.len() - 1]);
    let mut survivors: Vec<Survivor> =
        found.iter().map(|one| Survivor { node: one.node_id, incarnation: one.incarnation }).collect();
    survivors.sort_by_key(|survivor| survivor.node);
    let cluster_id = unhex(&node.cluster_id).and_then(|id| id.try_into().ok()).expect("the cluster's id");
    let chosen = Record {
        cluster_id,
        follows: Epoch::FIRST,
        made_at_us: 0,
        survivors,
        lost_zones: vec!["a".into(), "b".into()],
        left_out: Vec::new(),
        groups: Vec::new(),
        losses: Vec::new(),
        confirmed_by: Vec::new(),
    };
    let pledged = State::FIRST.pledge(chosen.clone(), (1, leader.node_id)).expect("a member may pledge");
    let dir = cluster.config(&node.node).data_dir;
    tercet_node::epoch::write(&dir, node.node_id, node.incarnation, &pledged).expect("written");
    chosen
}

/// Much may happen between a pledge and the end of its takeover: the city comes back, the other survivor is silent and may have fixed the record, or
/// goes on without this node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_pledged_neither_fences_a_living_city_nor_forgets_its_pledge() {
    let mut topology = topology();
    topology.nodes.iter_mut().filter(|node| node.name == "b2").for_each(|node| node.zone = "c".into());
    let mut cluster = Cluster::start_with(topology).await;
    for name in ["a1", "a2", "b1", "b2", "c1"] {
        cluster.stop_node(name).await;
    }
    let chosen = pledge(&cluster, &["c1", "b2"]);
    cluster.start_node("c1").await;
    let remote = cluster.client_of("c1");
    let told = remote.abort_takeover().await.expect_err("b2 leads").to_string();
    assert!(told.contains("b2 leads the takeover"), "{told}");

    cluster.start_node("a1").await;
    let resume = v1::TakeoverRequest { resume: true, city_answers: true, ..Default::default() };
    let plan_hash = chosen.plan_hash().to_vec().into();
    let confirm = v1::TakeoverRequest { plan_hash, ..Default::default() };
    // The fault: only the first confirmation looked whether the city was alive.
    for request in [&resume, &confirm] {
        wait_for("it is refused because the city is back", || async {
            let told = remote.take_over(request.clone()).await.expect_err("b2 is silent").to_string();
            told.contains("a1 answers").then_some(())
        })
        .await;
    }

    // The fault: to lead the takeover itself, the node took its pledge to b2 back, and then gave up although b2 could have fixed the record.
    let anyway = v1::TakeoverRequest { city_answers: true, ..confirm };
    let told = remote.take_over(anyway).await.expect_err("b2 is silent").to_string();
    assert!(told.contains("b2 does not pledge"), "{told}");
    let told = remote.abort_takeover().await.expect_err("b2 may have fixed it").to_string();
    assert!(told.contains("b2 may have fixed the takeover"), "{told}");
    cluster.start_node("b2").await;
    wait_for("b2 takes part, and c1 may, too", || async { remote.abort_takeover().await.ok() }).await;
    assert_eq!(cluster.status_of("c1").await.expect("its status").standing, Standing::Member.as_str());

    cluster.stop_node("a1").await;
    let other = cluster.client_of("b2");
    let without = || vec!["c1".to_owned()];
    let asked = v1::PlanTakeoverRequest { without: without(), ..Default::default() };
    let plan_hash = other.plan_takeover(asked).await.expect("a plan").plan_hash;
    let request =
        v1::TakeoverRequest { plan_hash, without: without(), city_answers: true, ..Default::default() };
    assert_eq!(other.take_over(request).await.expect("it goes on alone").epoch, 3);
    wait_for("c1 is fenced", || async {
        cluster.status_of("c1").await.filter(|status| status.standing == "fenced").map(drop)
    })
    .await;
    // The fault: the record that had fenced it was shown as a plan.
    let told = remote.plan_takeover(Default::default()).await.expect_err("it is fenced").to_string();
    assert!(told.contains("this node is fenced"), "{told}");
    cluster.stop().await;
}

/// Regression: an approval had expired before the other survivor answered, and a new one was ignored, because the plan was known.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_approval_takes_the_place_of_the_first_one() {
    let mut cluster = Cluster::start().await;
    for name in ["a1", "a2", "b1", "b2", "c1"] {
        cluster.stop_node(name).await;
    }
    let chosen = pledge(&cluster, &["c1"]);
    cluster.start_node("c1").await;
    let approval = v1::Approval { asked: "again".into(), ..Default::default() };
    let plan_hash = chosen.plan_hash().to_vec().into();
    let request = v1::TakeoverRequest { plan_hash, approval: Some(approval), ..Default::default() };
    let done = cluster.client_of("c1").take_over(request.clone()).await.expect("it takes over");
    let record = Record::decode(&done.record).expect("a record");
    assert_eq!(record.confirmed_by, request.encode_to_vec());
    cluster.stop().await;
}
