//! A new cluster is formed at the level that its nodes speak. One that exists is raised only on request.

use futures::future::join_all;
use tercet_cli::conversion::{Choice, decide, pending};
use tercet_node::level::{OLDEST, SPOKEN};
use tercet_node::server::{Server, StartOptions};
use tercet_proto::refusal::Cause;
use tercet_proto::v1;

use crate::support::{Cluster, create_journal, payment, request, topology, wait_for};

async fn advises_a_raise(cluster: &Cluster) -> bool {
    let status = tokio::process::Command::new(env!("CARGO_BIN_EXE_tercet"))
        .args(["status", "--endpoint", &cluster.endpoint("a1")])
        .output()
        .await
        .expect("tercet runs");
    assert!(status.status.success(), "{status:?}");
    String::from_utf8_lossy(&status.stdout).contains("`tercet level raise`")
}

/// A script that begins as the nodes start finds the final level once it has its journal, so nobody advises it to upgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_is_at_the_newest_level_when_it_confirms_its_first_journal() {
    let mut cluster = Cluster::not_started(topology());
    for name in ["c1", "b2", "b1", "a2", "a1"] {
        cluster.start_node(name).await;
    }
    let client = cluster.client_of("a1");
    create_journal(&client).await;
    assert_eq!(client.topology().await.expect("the topology").level, u32::from(SPOKEN));
    cluster.until_all_know(SPOKEN).await;
    assert!(!advises_a_raise(&cluster).await);
    cluster.stop().await;
}

/// A cluster that waits for its other voters lacks a leader, and no upgrade would help.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_not_formed_is_not_taken_for_an_old_one() {
    let mut cluster = Cluster::not_started(topology());
    cluster.start_node("a1").await;
    let created = tokio::process::Command::new(env!("CARGO_BIN_EXE_tercet"))
        .args(["journal", "create", "j", "--currency", "CNY", "--timeout", "2s"])
        .args(["--business-date", "2026-01-05", "--endpoint", &cluster.endpoint("a1")])
        .output()
        .await
        .expect("tercet runs");
    let message = String::from_utf8_lossy(&created.stderr);
    assert!(matches!(created.status.code(), Some(1 | 3 | 4)), "{created:?}");
    assert!(!message.contains("upgrade"), "{message}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_formed_at_level_5_stays_there_until_it_is_decided_and_raised() {
    let mut cluster = Cluster::not_started(topology());
    let names: Vec<String> = cluster.topology.nodes.iter().map(|node| node.name.clone()).collect();
    for name in &names {
        let mut options = StartOptions::default();
        options.form_level = OLDEST;
        let server =
            Server::start_with_options(cluster.config(name), options).await.expect("the node starts");
        cluster.servers.insert(name.clone(), server);
    }
    let wanted = v1::CreateJournalRequest {
        name: "j".into(),
        currencies: vec![v1::Currency { code: "CZK".into(), digits: Some(2) }],
        business_date: "2026-01-05".into(),
        default_class: v1::DurabilityClass::City.into(),
        ..Default::default()
    };
    let journal = cluster.client().create_journal(wanted).await.expect("a journal");
    assert_eq!((journal.production, journal.all_rules_from), (true, 0));
    cluster.until_all_know(OLDEST).await;
    // Without the option, as after an upgrade. Without their indexes, the nodes pass through the forming again.
    join_all(std::mem::take(&mut cluster.servers).into_values().map(Server::stop_with_all)).await;
    for name in &names {
        std::fs::remove_dir_all(cluster.config(name).data_dir.join("index")).expect("an index");
        cluster.start_node(name).await;
    }
    let client = cluster.client();
    let note = v1::Entry { kind: v1::entry::Kind::Note.into(), postings: Vec::new(), ..payment("k", 1) };
    client.append(request(vec![note])).await.expect("an append");
    cluster.until_all_know(OLDEST).await;
    assert!(advises_a_raise(&cluster).await);
    // It has another cause until the new starts are registered.
    wait_for("the refusal", || async {
        let error = client.raise_level(SPOKEN.into()).await.expect_err("the class is not decided");
        (error.refusal()?.cause() == Some(Cause::ConversionUndecided)).then_some(())
    })
    .await;
    for (choice, is_new) in [(Choice::RaiseClass, true), (Choice::KeepCity, true), (Choice::KeepCity, false)]
    {
        let recorded = decide(&client, &journal, &[choice], "a test", "").await.expect("a decision");
        assert_eq!(recorded.contains(&choice), is_new);
    }
    let raised = client.raise_level(0).await.expect("the raise");
    wait_for("the conversion", || async { pending(&client).await.ok().filter(Vec::is_empty) }).await;
    let converted = client.get_journal("j", v1::Consistency::Linearizable).await.expect("the journal");
    assert_eq!(converted.default_class(), v1::DurabilityClass::City, "the later decision holds");
    assert_eq!(raised.level, u32::from(SPOKEN));
    cluster.until_all_know(SPOKEN).await;
    cluster.stop().await;
}
