//! Who gets a connection or counts as a signer, what the others are told, and when a connection ends.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::CertificateParams;
use tercet_node::doors::{Bounds, Door, Doorway};
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::tls::{CLIENT_CA, Certs, Port, Who, accept, certificates_of, connect, sign};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

use super::pki::{DAY_S, Made, after, authority, holder, write};
use super::{Secured, three_nodes};
use crate::support::{Cluster, PATIENCE, payment, request};

fn certs(dir: &Path, chain: &[&Made], trusted: &[&Made]) -> Arc<Certs> {
    write(dir, chain, trusted);
    Certs::open(dir).expect("usable")
}

/// What a caller hears that expects this node at a port.
async fn call(caller: &Certs, node: &Certs, port: Port, expected: Option<u64>) -> Result<(), String> {
    let ((near, far), caller, node) = (tokio::io::duplex(64 << 10), caller.current(), node.current());
    let serving = async {
        let (mut stream, _) = accept(&node, port, far).await.ok()?;
        stream.write_all(b"settings").await.ok().map(|()| stream)
    };
    let (_stream, called) = tokio::join!(serving, connect(&caller, near, expected));
    called.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_port_takes_only_its_kind_of_caller_of_its_cluster_and_authority() {
    let dir = tempfile::tempdir().expect("a directory");
    let (root, other) = (Made::root(authority("root")), Made::root(authority("root")));
    let of = |who: &str, by: &Made| certs(dir.path(), &[&by.signs(holder(who))], &[&root, by]);
    let node = of("t/node/1", &root);
    let (wrong_kind, no_authority) = ("another kind of caller", "no authority that this port trusts");
    for (who, by, port, said) in [
        ("t/node/2", &root, Port::Peer, ""),
        ("t/svc/a", &root, Port::Client, ""),
        ("t/svc/a", &root, Port::Peer, wrong_kind),
        ("t/node/2", &root, Port::Client, wrong_kind),
        ("t/node/2", &other, Port::Peer, no_authority),
        ("t/svc/a", &other, Port::Client, no_authority),
        ("u/svc/a", &root, Port::Client, "it is for another cluster"),
    ] {
        let heard = call(&of(who, by), &node, port, Some(1)).await.err().unwrap_or_default();
        assert!(heard.contains(said) && heard.is_empty() == said.is_empty(), "{who} at {port:?}: {heard}");
    }
    let heard = call(&of("t/node/2", &root), &node, Port::Peer, Some(3)).await.expect_err("another node");
    assert!(heard.contains("answers at the address of node 3"), "{heard}");
    let distrustful = certs(dir.path(), &[&root.signs(holder("t/svc/a"))], &[&other]);
    let heard = call(&distrustful, &node, Port::Client, None).await.expect_err("another authority");
    assert!(heard.contains("not accepted by node-ca.pem"), "{heard}");
}

#[tokio::test]
async fn each_port_trusts_its_own_authorities() {
    let dir = tempfile::tempdir().expect("a directory");
    let (nodes, clients) = (Made::root(authority("nodes")), Made::root(authority("clients")));
    write(dir.path(), &[&nodes.signs(holder("t/node/1"))], &[&nodes]);
    std::fs::write(dir.path().join(CLIENT_CA), &clients.pem).expect("written");
    let node = Certs::open(dir.path()).expect("usable");
    for (who, port, own, other) in
        [("t/node/2", Port::Peer, &nodes, &clients), ("t/svc/a", Port::Client, &clients, &nodes)]
    {
        for (by, is_taken) in [(own, true), (other, false)] {
            let caller = certs(dir.path(), &[&by.signs(holder(who))], &[&nodes, &clients]);
            assert_eq!(call(&caller, &node, port, None).await.is_ok(), is_taken, "{who}");
        }
    }
}

#[test]
fn a_signature_counts_only_with_a_certificate_that_the_client_port_takes_now() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = Made::root(authority("root"));
    let node = certs(dir.path(), &[&root.signs(holder("t/node/1"))], &[&root]).current();
    let signer = |chain: &[&Made], text: &[u8]| {
        write(dir.path(), chain, &[&root]);
        let chain: Vec<Vec<u8>> =
            certificates_of(dir.path()).expect("read").iter().map(|der| der.to_vec()).collect();
        node.signer_of(&chain, b"text", &sign(dir.path(), text).expect("signed"))
    };
    let with = |mut params: CertificateParams, from_s, until_s| {
        (params.not_before, params.not_after) = (after(from_s), after(until_s));
        root.signs(params)
    };
    let person = || holder("t/human/a");
    assert_eq!(signer(&[&root.signs(person())], b"text"), Ok(Who::Human("a".into())));
    assert!(signer(&[&root.signs(person())], b"other").is_err(), "another text");
    let expired = with(authority("middle"), -DAY_S, -60);
    for (chain, what) in [
        (&[&with(person(), -DAY_S, -60)][..], "expired"),
        (&[&with(person(), 3_600, DAY_S)], "not valid yet"),
        (&[&expired.signs(person()), &expired], "under an expired one"),
        (&[&Made::root(authority("root")).signs(person())], "of another authority"),
        (&[&root.signs(holder("u/human/a"))], "of another cluster"),
        (&[&root.signs(holder("t/node/2"))], "a node's"),
    ] {
        assert!(signer(chain, b"text").expect_err(what).contains("is not accepted"), "{what}");
    }
}

#[tokio::test]
async fn a_connection_ends_with_the_first_certificate_that_its_caller_needs() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = Made::root(authority("root"));
    let node = certs(dir.path(), &[&root.signs(holder("t/node/1"))], &[&root]);
    let until = |mut params: CertificateParams, hours: i64| {
        params.not_after = after(hours * 3_600);
        params
    };
    let (middle, unneeded) =
        (root.signs(until(authority("middle"), 2)), root.signs(until(authority("other"), 1)));
    let (direct, below) = (root.signs(until(holder("t/svc/a"), 2)), middle.signs(holder("t/svc/a")));
    for chain in [&[&direct][..], &[&below, &unneeded, &middle]] {
        let caller = certs(dir.path(), chain, &[&root]).current();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        let door = Door::new("client", Bounds::of_metrics(32));
        let mut guest = Doorway::http1(listener, door).secured(Some(&node), Port::Client).next().await;
        let (written, _open) = tokio::join!(guest.write_all(b"settings"), connect(&caller, stream, None));
        written.expect("accepted");

        tokio::time::pause();
        let (begun, connection, three_hours) =
            (Instant::now(), guest.connection().clone(), Duration::from_secs(10_800));
        let told = async { timeout(three_hours, connection.expired()).await.map(|()| begun.elapsed()) };
        let (told, cut) = tokio::join!(told, timeout(three_hours, guest.read_u8()));
        assert!((7_000..=7_231).contains(&told.expect("it is told to go").as_secs()));
        assert_eq!(cut.expect("it is cut off").map_err(|error| error.kind()), Err(ErrorKind::TimedOut));
        tokio::time::resume();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_beyond_the_limit_of_connections_does_not_blame_tls() {
    let mut topology = three_nodes();
    (topology.limits.client_connections, topology.limits.client_connections_per_address) = (1, 1);
    let mut secured = Secured::not_started(topology);
    secured.start_node("a1").await;
    let (at, certs) = (secured.address("a1"), secured.certs("svc/a"));
    let dial = || async { connect(&certs.current(), TcpStream::connect(&at).await?, None).await };
    let mut held = Vec::new();
    let heard = loop {
        match dial().await {
            Ok(_) if !held.is_empty() => panic!("a second connection is taken"),
            Ok(connection) => held.push(connection),
            Err(error) => break error.to_string(),
        }
    };
    assert!(heard.contains("limit of connections") && !heard.to_lowercase().contains("tls"), "{heard}");
    drop(held);
    secured.stop().await;
}

/// It is definite, and nobody waits for the deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_hears_when_only_one_side_speaks_tls() {
    let (mut secured, mut plain) = (Secured::not_started(three_nodes()), Cluster::not_started(three_nodes()));
    secured.start_node("a1").await;
    plain.start_node("a1").await;
    for (at, certs, said) in [
        (secured.address("a1"), None, "this client has no certificates"),
        (plain.topology.nodes[0].client.clone(), Some(secured.certs("svc/a")), "does not speak TLS"),
    ] {
        let options =
            ClientOptions { certs, deadline: 10 * PATIENCE, connect_timeout: PATIENCE, ..Default::default() };
        let client = Client::connect(vec![at], options).expect("a client");
        let heard = timeout(PATIENCE, client.append(request(vec![payment("k", 1)]))).await.expect("at once");
        assert!(
            matches!(&heard, Err(ClientError::Unreachable { message, .. }) if message.contains(said)),
            "{heard:?}"
        );
        assert!(heard.is_err_and(|error| error.is_tls_mismatch()));
    }
    secured.stop().await;
    plain.stop().await;
}
