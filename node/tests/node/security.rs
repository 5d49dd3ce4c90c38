//! Certificates, access and approvals, and a cluster with TLS for their tests.

mod access;
mod approvals;
mod chains;
mod connections;
mod pki;
mod signing;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tercet_node::server::{Server, ServerConfig};
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::tls::Certs;
use tercet_proto::tls::issue::{Authorities, write_client, write_node};
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use crate::support::{Cluster, PATIENCE, topology, wait_for};

const DAY: Duration = Duration::from_secs(86_400);

/// One node in each zone.
fn three_nodes() -> Topology {
    let mut topology = topology();
    topology.nodes.retain(|node| node.name.ends_with('1'));
    topology
}

/// Checks that a node has refused a call for this reason, with these words. A client that has sent a slow call twice reports the refusal as
/// the last error of an unknown outcome.
#[track_caller]
fn assert_refused<T>(result: Result<T, ClientError>, reason: Reason, said: &str) {
    let heard = result.map(drop).expect_err(reason.as_str()).to_string();
    assert!(heard.contains(&format!("{reason}: ")) && heard.contains(said), "{reason}, {said}: {heard}");
}

/// A cluster with TLS, and its authorities.
struct Secured {
    cluster: Cluster,
    authorities: Authorities,
    pki: TempDir,
}

impl Secured {
    fn not_started(topology: Topology) -> Self {
        let pki = tempfile::tempdir().expect("a directory");
        let authorities = Authorities::make("t", 100 * DAY).expect("authorities");
        authorities.write(&pki.path().join("ca")).expect("written");
        for node in &topology.nodes {
            write_node(&authorities, &pki.path().join(&node.name), node, DAY).expect("written");
        }
        Self { cluster: Cluster::not_started(topology), authorities, pki }
    }

    async fn start(topology: Topology) -> Self {
        let mut secured = Self::not_started(topology);
        let names: Vec<String> =
            secured.cluster.topology.nodes.iter().map(|node| node.name.clone()).collect();
        for name in &names {
            secured.start_node(name).await;
        }
        let client = secured.client("svc/setup");
        for name in &names {
            wait_for(&format!("{name} is registered"), || async {
                client.status(&secured.address(name)).await.ok().filter(|status| status.warnings.is_empty())
            })
            .await;
        }
        secured
    }

    async fn start_node(&mut self, name: &str) {
        let config = ServerConfig { certs: Some(self.certs(name)), ..self.cluster.config(name) };
        self.cluster.servers.insert(name.into(), Server::start(config).await.expect("the node starts"));
    }

    /// The directory of a node, or of a client, who gets a certificate at the first call.
    fn dir(&self, who: &str) -> PathBuf {
        let dir = self.pki.path().join(who);
        if !dir.exists() {
            write_client(&self.authorities, &dir, who.parse().expect("a name"), DAY).expect("written");
        }
        dir
    }

    fn certs(&self, who: &str) -> Arc<Certs> {
        Certs::open(&self.dir(who)).expect("usable")
    }

    fn address(&self, node: &str) -> String {
        self.cluster.topology.node(node).expect("a node").client.clone()
    }

    fn client(&self, who: &str) -> Client {
        let endpoints = self.cluster.topology.nodes.iter().map(|node| node.client.clone()).collect();
        let certs = Some(self.certs(who));
        let options =
            ClientOptions { certs, deadline: PATIENCE, attempt_timeout: PATIENCE / 2, ..Default::default() };
        Client::connect(endpoints, options).expect("a client")
    }

    /// A client that knows only this node.
    fn client_at(&self, node: &str, who: &str) -> Client {
        self.client(who).only(&self.address(node), PATIENCE).expect("a client")
    }

    /// Applies a table that needs no approval, and waits until every running node follows it.
    async fn apply(&self, toml: &str) {
        let admin = self.client("human/sec");
        let follows = admin.access().await.expect("the table").version;
        let request = v1::SetAccessRequest { toml: marked(toml, follows), follows };
        wait_for("the table is applied", || async {
            // The table may end the connection before the answer comes.
            println!("{:?}", admin.set_access(request.clone()).await.map(|table| table.version));
            admin.access().await.ok().filter(|table| table.toml == request.toml)
        })
        .await;
        let marker = format!("svc/after-{follows}");
        for node in self.cluster.servers.keys() {
            let (marker, stranger) = (self.client_at(node, &marker), self.client_at(node, "svc/stranger"));
            wait_for(&format!("{node} follows the table"), || async {
                stranger.status(&self.address(node)).await.err()?.refusal()?;
                marker.status(&self.address(node)).await.ok()
            })
            .await;
        }
    }

    async fn stop(self) {
        self.cluster.stop().await;
    }
}

/// Adds the security-admin, and a grant that only this version of the table has.
fn marked(toml: &str, follows: u64) -> String {
    let admin = r#"{ who = "human/sec", roles = ["security-admin"] }"#;
    let marker = format!(r#"{{ who = "svc/after-{follows}", roles = ["monitor"] }}"#);
    toml.replacen("grants = [", &format!("grants = [{admin}, {marker},"), 1)
}
