//! One topology: after the first start the cluster's own copy is the truth, and docs/reference/configuration.md says for each field of a file what
//! becomes of another value.
//!
//! The faults: `groups` changed in the files made journals NOT_FOUND and their keys free again; one node's file with the sites of
//! two zones exchanged let it, as the leader, acknowledge class geo from one city.

use crate::support::{Cluster, create_journal, payment, request, topology, wait_for};
use tercet_node::server::{Server, ServerConfig, ServerError};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::topology::{GeoRegime, GroupSettings, Node, Role, Site, Topology, Zone};
use tercet_proto::v1;
use tercet_proto::v1::change_member_request::Change;

type Edit = fn(&mut Topology);

async fn start(cluster: &Cluster, name: &str, file: Topology) -> Result<Server, ServerError> {
    Box::pin(Server::start(ServerConfig { topology: file, ..cluster.config(name) })).await
}

fn edited(cluster: &Cluster, edit: Edit) -> Topology {
    let mut file = cluster.topology.clone();
    edit(&mut file);
    file.validate().expect("a file that makes sense by itself");
    file
}

/// Whatever keeps this node from running with this file.
async fn refusal(cluster: &Cluster, name: &str, edit: Edit) -> String {
    match start(cluster, name, edited(cluster, edit)).await {
        Err(error) => error.to_string(),
        // A new directory that nobody has told in time goes by its file, until it hears of the cluster.
        Ok(server) => {
            let failed = tokio::time::timeout(crate::support::PATIENCE, server.failed()).await;
            server.stop().await;
            failed.unwrap_or_else(|_| panic!("{name} runs with a file that must be refused"))
        }
    }
}

fn spare(id: u64, name: &str) -> Node {
    let (peer, client) = (crate::support::free_address(), crate::support::free_address());
    let zone = name.chars().take(1).collect();
    Node { id, name: name.into(), zone, peer, client, metrics: None, role: Role::Learner }
}

/// Fields whose other value a node does not run with.
const REFUSED: [(&str, Edit); 7] = [
    ("cluster", |t| t.cluster.name = "other".into()),
    ("cluster.groups: 1 in this node's file, 2 in the cluster", |t| t.cluster.groups = 1),
    ("cluster.groups: 3 in this node's file, 2 in the cluster", |t| t.cluster.groups = 3),
    ("zones[c].site: ", |t| {
        t.sites[1].name = "north".into();
        t.zones[2].site = "north".into();
    }),
    ("zones[a].site: \"west\" in this node's file, \"east\" in the cluster", |t| {
        t.zones[0].site = "west".into();
        t.zones[2].site = "east".into();
    }),
    ("nodes[id = 4].name: \"b9\" in this node's file, \"b2\" in the cluster", |t| {
        t.nodes[3].name = "b9".into()
    }),
    ("nodes[b2].zone: \"c\" in this node's file, \"b\" in the cluster", |t| t.nodes[3].zone = "c".into()),
];

/// Fields whose other value a node warns of, and runs with the cluster's.
const IGNORED: [(&str, Edit); 10] = [
    ("zones[a].leader_preference: 9", |t| t.zones[0].leader_preference = 9),
    ("zones[d]: ", |t| {
        t.zones.push(Zone { name: "d".into(), site: "east".into(), leader_preference: 4 });
        t.nodes.push(spare(8, "d1"));
        for other in ["a", "b", "c"] {
            t.timing.rtt_ms.insert(format!("d-{other}"), 1.0);
        }
    }),
    ("nodes[c2].role: \"voter\"", |t| t.nodes[5].role = Role::Voter),
    ("nodes[b2]: nothing in this node's file", |t| {
        t.nodes[3] = Node { role: Role::Voter, ..spare(9, "b9") };
    }),
    ("nodes[c3]: ", |t| t.nodes.push(spare(7, "c3"))),
    ("timing.rtt_ms.a-c: ", |t| t.timing.rtt_ms.extend([("a-c".to_owned(), 40.0)])),
    ("timing.election_max_ms: 300", |t| t.timing.election_max_ms = Some(300)),
    ("timing.leader_steady_ms: 77", |t| t.timing.leader_steady_ms = Some(77)),
    ("groups.prefer: ", |t| t.groups.push(GroupSettings { id: 1, prefer: vec!["c".into()] })),
    ("durability.geo_regime: \"adaptive\"", |t| t.durability.geo_regime = GeoRegime::Adaptive),
];

async fn formed_with_two_groups() -> Cluster {
    let mut topology = topology();
    topology.cluster.groups = 2;
    topology.nodes.push(spare(6, "c2"));
    let cluster = Cluster::start_with(topology).await;
    create_journal(&cluster.client()).await;
    cluster.client().append(request(vec![payment("first", 1)])).await.expect("an append");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_field_does_what_the_table_says() {
    let mut cluster = formed_with_two_groups().await;
    // On one node.
    cluster.stop_node("a1").await;
    for (field, edit) in REFUSED {
        let why = refusal(&cluster, "a1", edit).await;
        assert!(why.contains(field), "{field}: {why}");
    }
    for (field, edit) in IGNORED {
        let server = start(&cluster, "a1", edited(&cluster, edit)).await.expect(field);
        let status = cluster.status_of("a1").await.expect("its status");
        assert!(status.topology_differences.iter().any(|one| one.contains(field)), "{field}: {status:?}");
        assert!(status.warnings.iter().any(|one| one.contains(field)), "{field}: {status:?}");
        assert_eq!(status.groups[0].geo_regime, "required", "the cluster's");
        server.stop().await;
    }
    cluster.start_node("a1").await;
    // On all nodes; c2 belongs to no group, so it holds nothing of the cluster.
    cluster.stop_node("c2").await;
    let names: Vec<String> = cluster.servers.keys().cloned().collect();
    for name in &names {
        cluster.stop_node(name).await;
    }
    for (field, edit) in REFUSED {
        for name in &names {
            let why = refusal(&cluster, name, edit).await;
            assert!(why.contains(field) || why.contains("there is no node"), "{field} on {name}: {why}");
        }
    }
    let right = cluster.topology.clone();
    for at in [0, 2, 5, 6, 8, 9] {
        (IGNORED[at].1)(&mut cluster.topology);
    }
    for name in &names {
        cluster.start_node(name).await;
    }
    let again = cluster.client().append(request(vec![payment("first", 1)])).await.expect("an append");
    assert!(again.receipts[0].replayed, "the journal and its keys are there");
    for name in &names {
        let status = cluster.status_of(name).await.expect("its status");
        assert!(status.topology_differences.len() >= 6, "{status:?}");
        assert_eq!(status.groups[1].geo_regime, "required");
    }
    cluster.topology = right;
    cluster.stop().await;
}

/// A node whose directory is new learns what the cluster holds before its groups are opened.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_join_by_the_log() {
    let mut cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    cluster.topology.nodes.push(spare(6, "c2"));
    let why = refusal(&cluster, "c2", |t| {
        t.zones[0].site = "west".into();
        t.zones[2].site = "east".into();
    })
    .await;
    assert!(why.contains("zones[a].site"), "{why}");
    cluster.start_node("c2").await;
    let add = |group| v1::ChangeMemberRequest {
        group,
        node: "c2".into(),
        change: Change::Add.into(),
        with: Vec::new(),
        force: false,
    };
    match cluster.client().change_member(add(0)).await {
        Err(ClientError::Refused(refusal)) => assert_eq!(refusal.reason, Reason::NodeNotFound),
        other => panic!("no other file has it: {other:?}"),
    }
    for name in ["c1", "b2", "b1", "a2", "a1"] {
        cluster.stop_node(name).await;
        cluster.start_node(name).await;
        cluster.leader().await;
    }
    assert!(!cluster.status_of("a1").await.expect("its status").topology_differences.is_empty());
    wait_for("c2 is taken from the leader's file", || async {
        cluster.client().change_member(add(0)).await.ok()
    })
    .await;
    for name in ["a1", "a2", "b1", "b2", "c1", "c2"] {
        wait_for(&format!("{name} has nothing to warn of"), || async {
            cluster.status_of(name).await.filter(|status| status.warnings.is_empty())
        })
        .await;
    }

    let mut next = cluster.topology.clone();
    next.zones[0].site = "west".into();
    next.zones[2].site = "east".into();
    match cluster.client().apply_topology(next.to_toml().expect("a file")).await {
        Err(ClientError::Refused(refusal)) => {
            assert_eq!(refusal.reason, Reason::TopologyRefused);
            assert!(refusal.to_string().contains("zones[a].site"), "{refusal}");
        }
        other => panic!("{other:?}"),
    }
    next = cluster.topology.clone();
    next.zones[1].leader_preference = 1;
    next.zones[0].leader_preference = 2;
    let done =
        cluster.client().apply_topology(next.to_toml().expect("a file")).await.expect("preferences change");
    assert_eq!(done.changed.len(), 2, "{done:?}");
    wait_for("leadership goes to zone b", || async {
        let leader = cluster.leader().await;
        leader.starts_with('b').then_some(())
    })
    .await;
    cluster.stop().await;
}

/// `tercet ARGUMENTS` through b1: its exit code, and its last line.
async fn tercet(cluster: &Cluster, arguments: &str) -> (i32, String) {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_tercet"));
    command.args(arguments.split(' ')).args(["--endpoint", &cluster.endpoint("b1")]);
    let output = command.output().await.expect("tercet");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("an exit code"), said.lines().last().unwrap_or_default().to_owned())
}

/// The last line of a command, which is repeated while a busy cluster refuses it.
async fn done(cluster: &Cluster, arguments: &str) -> String {
    wait_for(arguments, || async { Some(tercet(cluster, arguments).await).filter(|(code, _)| *code == 0) })
        .await
        .1
}

/// Class geo, verdicts, warnings and the voters that a failback asks for follow the members, and not the first day's topology.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_remote_site_is_replaced_by_another() {
    let mut cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    assert!(done(&cluster, "evacuate c").await.ends_with("while it is down, class geo is refused"));
    let (code, said) = tercet(&cluster, "evacuate a").await;
    assert!(code == 3 && said.contains("zone c is evacuated"), "{said}");

    let file = &mut cluster.topology;
    file.sites.push(Site { name: "north".into() });
    file.zones.push(Zone { name: "d".into(), site: "north".into(), leader_preference: 4 });
    file.nodes.push(spare(6, "d1"));
    file.timing.rtt_ms.extend(["a-d", "b-d", "c-d"].map(|pair| (pair.to_owned(), 30.0)));
    let toml = file.to_toml().expect("a file");
    wait_for("the site is added", || async { cluster.client().apply_topology(toml.clone()).await.ok() })
        .await;
    let said = done(&cluster, "member remove c1 --force").await;
    assert!(said.contains("class geo is refused"), "one city is not enough: {said}");
    cluster.stop_node("c1").await;

    let file = &mut cluster.topology;
    file.sites.retain(|site| site.name != "west");
    file.zones.retain(|zone| zone.name != "c");
    file.nodes.retain(|node| node.name != "c1");
    file.timing.rtt_ms.retain(|pair, _| !pair.contains('c'));
    file.nodes[4].role = Role::Voter;
    for name in ["a1", "a2", "b1", "b2"] {
        cluster.stop_node(name).await;
        cluster.start_node(name).await;
        cluster.leader().await;
    }
    cluster.start_node("d1").await;
    done(&cluster, "member add d1").await;
    done(&cluster, "member promote d1").await;
    cluster.whole().await;
    let geo = v1::AppendRequest {
        durability_class: v1::DurabilityClass::Geo.into(),
        ..request(vec![payment("geo", 1)])
    };
    let appended = wait_for("class geo", || async { cluster.client().append(geo.clone()).await.ok() }).await;
    assert!(!appended.receipts[0].attestation.as_ref().expect("an attestation").degraded);
    assert!(done(&cluster, "failback --plan").await.starts_with("nothing is left to do"));
    done(&cluster, "policy set --budget-seconds 77").await;
    assert!(done(&cluster, "evacuate d").await.contains("class geo"), "zone c is not in the way");
    cluster.stop().await;
}

/// Whose file it is that the cluster is formed by must not matter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_whose_files_differ_form_no_cluster() {
    let topology = topology();
    let mut cluster = Cluster::not_started(topology);
    let other = edited(&cluster, |t| t.durability.budget.entries = 7);
    let odd = start(&cluster, "b1", other).await.expect("b1 waits");
    for name in ["a1", "a2", "b2", "c1"] {
        cluster.start_node(name).await;
    }
    for (name, there) in [("a1", "b1's"), ("b1", "a1's")] {
        let field = "durability.budget.entries";
        wait_for(&format!("{name} says whose file differs"), || async {
            let status = cluster.status_of(name).await?;
            status.warnings.iter().any(|one| one.contains(field) && one.contains(there)).then_some(())
        })
        .await;
    }
    assert_eq!(
        cluster.status_of("a1").await.expect("its status").groups[0].last_index,
        0,
        "nothing is formed"
    );
    odd.stop().await;
    cluster.start_node("b1").await;
    cluster.leader().await;
    create_journal(&cluster.client()).await;
    cluster.stop().await;
}
