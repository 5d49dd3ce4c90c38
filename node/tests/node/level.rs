//! A new cluster is formed at the level that its nodes speak. One that exists is raised only on request.

use futures::future::join_all;
use tercet_node::level::{OLDEST, SPOKEN};
use tercet_node::server::{Server, StartOptions};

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
async fn a_cluster_formed_at_level_5_stays_there_until_it_is_raised() {
    let mut cluster = Cluster::not_started(topology());
    let names: Vec<String> = cluster.topology.nodes.iter().map(|node| node.name.clone()).collect();
    for name in &names {
        let mut options = StartOptions::default();
        options.form_level = OLDEST;
        let server =
            Server::start_with_options(cluster.config(name), options).await.expect("the node starts");
        cluster.servers.insert(name.clone(), server);
    }
    create_journal(&cluster.client()).await;
    cluster.until_all_know(OLDEST).await;
    // Without the option, as after an upgrade. Without their indexes, the nodes pass through the forming again.
    join_all(std::mem::take(&mut cluster.servers).into_values().map(Server::stop_with_all)).await;
    for name in &names {
        std::fs::remove_dir_all(cluster.config(name).data_dir.join("index")).expect("an index");
        cluster.start_node(name).await;
    }
    cluster.client().append(request(vec![payment("k", 1)])).await.expect("an append");
    cluster.until_all_know(OLDEST).await;
    assert!(advises_a_raise(&cluster).await);
    // Refused until the new starts are registered.
    let raised = wait_for("the raise", || async { cluster.client().raise_level(0).await.ok() }).await;
    assert_eq!(raised.level, u32::from(SPOKEN));
    cluster.until_all_know(SPOKEN).await;
    cluster.stop().await;
}
