//! A node judges its own files as its peers and clients will, along the whole chain.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose,
    NameConstraints, SanType,
};
use tercet_proto::tls::issue::{Authorities, write_node};
use tercet_proto::tls::{CERT, CLIENT_CA, Certs, KEY, NODE_CA, now_s};
use tercet_proto::topology::{Node, Topology};
use tercet_testbed::metrics;

use super::pki::{DAY_S, Made, after, authority, holder, key, write};
use super::{DAY, Secured, three_nodes};

const OWN: usize = 0;
const MIDDLE: usize = 1;
const ROOT: usize = 2;

type Change = fn(&mut CertificateParams);

/// Node 1's certificate, an intermediate one and the root, of which one is changed.
fn chain(at: usize, change: Change) -> [Made; 3] {
    let mut params = [holder("t/node/1"), authority("middle"), authority("root")];
    change(&mut params[at]);
    let [own, middle, root] = params;
    let root = Made::root(root);
    let middle = root.signs(middle);
    [middle.signs(own), middle, root]
}

fn install(dir: &Path, [own, middle, root]: &[Made; 3]) {
    write(dir, &[own, middle], &[root]);
}

/// It is at 127.0.0.1.
fn first_node() -> Node {
    Topology::default_on(7_000).expect("the default").nodes.remove(0)
}

fn open(dir: &Path) -> Arc<Certs> {
    let certs = Certs::open(dir).expect("usable");
    certs.serve_as(&first_node());
    certs
}

/// Checks that a running node keeps its certificates when `spoil` writes others, and says why. Returns what a start makes of them.
#[track_caller]
fn is_kept(said: &str, spoil: impl FnOnce(&Path)) -> Result<Vec<String>, String> {
    let dir = tempfile::tempdir().expect("a directory");
    install(dir.path(), &chain(OWN, |_| {}));
    let running = open(dir.path());
    let former = running.current();
    assert_eq!(running.flaws(), []);
    spoil(dir.path());
    let why = running.reload().expect_err(said).to_string();
    assert!(why.contains(said), "{said}: {why}");
    assert!(Arc::ptr_eq(&running.current(), &former) && running.fault().is_some());
    Certs::open(dir.path()).map_err(|error| error.to_string())?;
    Ok(open(dir.path()).flaws().iter().map(ToString::to_string).collect())
}

#[track_caller]
fn is_refused(said: &str, spoil: impl FnOnce(&Path)) {
    let why = is_kept(said, spoil).expect_err(said);
    assert!(why.contains(said), "{said}: {why}");
}

#[track_caller]
fn is_flawed(said: &str, spoil: impl FnOnce(&Path)) {
    let flaws = is_kept(said, spoil).expect(said);
    assert!(flaws.concat().contains(said), "{said}: {flaws:?}");
}

#[test]
fn every_certificate_of_the_chain_has_to_be_valid() {
    for (at, what) in
        [(OWN, "the certificate"), (MIDDLE, "\"CN=middle\""), (ROOT, "the authority \"CN=root\"")]
    {
        let expired = chain(at, |params| params.not_after = after(-600));
        is_refused(&format!("{what} of spiffe://t/node/1 expired"), |dir| install(dir, &expired));
        let early = chain(at, |params| params.not_before = after(3_600));
        is_refused(&format!("{what} of spiffe://t/node/1 is valid only in"), |dir| install(dir, &early));
    }
}

#[test]
fn what_other_nodes_refuse_on_either_side_is_not_used() {
    let (as_server, as_caller) =
        ("whoever calls this node would refuse it", "the nodes that it calls would refuse it");
    let rows: [(usize, Change, &str); 7] = [
        (OWN, |own| own.extended_key_usages = vec![ServerAuth], as_caller),
        (OWN, |own| own.extended_key_usages = vec![ClientAuth], as_server),
        (MIDDLE, |middle| middle.extended_key_usages = vec![ServerAuth], as_caller),
        (MIDDLE, |middle| middle.is_ca = IsCa::ExplicitNoCa, "EndEntityUsedAsCa"),
        (OWN, |own| own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "CaUsedAsEndEntity"),
        (
            ROOT,
            |root| {
                let other = GeneralSubtree::IpAddress("10.0.0.0/8".parse().expect("a network"));
                root.name_constraints =
                    Some(NameConstraints { permitted_subtrees: vec![other], excluded_subtrees: vec![] });
            },
            "NameConstraintViolation",
        ),
        (OWN, |own| own.subject_alt_names.push(own.subject_alt_names[0].clone()), "exactly one URI"),
    ];
    for (at, change, said) in rows {
        is_refused(said, |dir| install(dir, &chain(at, change)));
    }
}

#[test]
fn a_chain_that_is_too_large_for_a_handshake_is_not_used() {
    let mut large = authority("unneeded");
    large.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 3, 9999, 1], vec![0; 40_000])];
    let (large, [own, middle, root]) = (Made::root(large), chain(OWN, |_| {}));
    is_refused("a handshake with these files fails", |dir| {
        write(dir, &[&own, &middle, &large, &large], &[&root])
    });
}

#[test]
fn files_that_do_not_belong_together_are_named() {
    let ([own, middle, root], [_, _, namesake]) = (chain(OWN, |_| {}), chain(OWN, |_| {}));
    is_refused("\"CN=middle\" is missing", |dir| write(dir, &[&own], &[&root]));
    is_refused("none of the trusted authorities", |dir| write(dir, &[&own, &middle], &[&namesake]));
    is_refused("has to come first", |dir| write(dir, &[&middle, &own], &[&root]));
    is_refused("key.pem: it is not the key", |dir| {
        std::fs::write(dir.join(KEY), key().serialize_pem()).expect("written")
    });
    is_refused("client-ca.pem: a node needs it", |dir| {
        std::fs::remove_file(dir.join(CLIENT_CA)).expect("removed")
    });
}

#[test]
fn what_only_clients_refuse_is_reported_and_never_reloaded() {
    let rows: [(usize, Change, &str); 7] = [
        (OWN, |own| own.key_usages = vec![KeyUsagePurpose::KeyEncipherment], "lacks digitalSignature"),
        (
            OWN,
            |own| own.subject_alt_names[1] = SanType::IpAddress([10, 0, 0, 9].into()),
            "does not name 127.0.0.1",
        ),
        (MIDDLE, |middle| middle.key_usages = vec![KeyUsagePurpose::CrlSign], "\"CN=middle\" may not sign"),
        (ROOT, |root| root.key_usages = vec![KeyUsagePurpose::CrlSign], "\"CN=root\" may not sign"),
        (ROOT, |root| root.is_ca = IsCa::ExplicitNoCa, "\"CN=root\" may not sign"),
        (ROOT, |root| root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "pathlen"),
        (ROOT, |root| root.extended_key_usages = vec![ClientAuth], "lacks serverAuth"),
    ];
    for (at, change, said) in rows {
        is_flawed(said, |dir| install(dir, &chain(at, change)));
    }
    let root = Made::root(authority("root"));
    for (kind, said) in [(&rcgen::PKCS_ED25519, "Ed25519"), (&rcgen::PKCS_ECDSA_P521_SHA512, "P-521")] {
        let own = root.signs_key(holder("t/node/1"), KeyPair::generate_for(kind).expect("a key"));
        is_flawed(said, |dir| write(dir, &[&own], &[&root]));
    }
}

#[test]
fn a_wrong_file_for_the_clients_authorities_is_not_reloaded() {
    let (dir, node) = (tempfile::tempdir().expect("a directory"), &first_node());
    let (own, other) = (dir.path().join("own"), dir.path().join("other"));
    for dir in [&own, &other] {
        write_node(&Authorities::make("t", DAY).expect("authorities"), dir, node, DAY).expect("written");
    }
    let running = open(&own);
    for wrong in [own.join(NODE_CA), own.join(CERT), other.join(CLIENT_CA)] {
        std::fs::copy(&wrong, own.join(CLIENT_CA)).expect("copied");
        assert!(
            running.reload().expect_err("refused").why.contains("no authority of this cluster's clients")
        );
    }
}

#[test]
fn a_node_with_a_flaw_can_renew_its_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let without_host: Change = |own| own.subject_alt_names.truncate(1);
    install(dir.path(), &chain(OWN, without_host));
    let running = open(dir.path());
    for (change, flaws) in [(without_host, 1), (|_| {}, 0)] {
        install(dir.path(), &chain(OWN, change));
        assert!(running.reload().expect("no worse"));
        assert_eq!(running.flaws().len(), flaws);
    }
}

#[test]
fn a_chain_expires_with_the_first_certificate_that_it_needs() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = |chain: &[&Made], trusted: &[&Made]| {
        write(dir.path(), chain, trusted);
        let expiry = open(dir.path()).current().expiry().clone();
        (expiry.what, (expiry.not_after_s - now_s() + DAY_S / 2) / DAY_S)
    };
    let soon: Change = |params| params.not_after = after(3 * DAY_S);
    let [own, middle, root] = chain(ROOT, soon);
    let by_root = ("the authority \"CN=root\"".to_owned(), 3);
    assert_eq!(first(&[&own, &middle], &[&root]), by_root);
    assert_eq!(first(&[&own], &[&middle, &root]), by_root, "other libraries go on to the root");
    let successor = Made::root(authority("root"));
    assert_eq!(
        first(&[&own, &middle], &[&successor, &root]),
        by_root,
        "one of the same name has not signed it"
    );

    let [own, middle, root] = chain(MIDDLE, soon);
    assert_eq!(
        first(&[&own, &middle], &[&root]),
        ("the intermediate certificate \"CN=middle\"".to_owned(), 3)
    );
    let renewed = root.signs_key(authority("middle"), middle.same_key());
    let by_itself = ("the certificate".to_owned(), 90);
    assert_eq!(first(&[&own, &root, &middle, &renewed], &[&root]), by_itself, "in any order");
    let [_, _, unneeded] = chain(ROOT, |root| root.not_after = after(-600));
    assert_eq!(first(&[&own, &renewed, &unneeded], &[&unneeded, &root]), by_itself);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_status_and_metrics_follow_the_chain() {
    let mut secured = Secured::not_started(three_nodes());
    let root = Made::root(authority("root"));
    let mut middle = authority("middle");
    middle.not_after = after(2 * DAY_S);
    let middle = root.signs(middle);
    let dir = |who: &str| secured.pki.path().join(who);
    let host = secured.address("a1").parse::<SocketAddr>().expect("an address").ip();
    let here = |who: &str| {
        let mut params = holder(who);
        params.subject_alt_names.push(SanType::IpAddress(host));
        params
    };
    write(&dir("a1"), &[&middle.signs(here("t/node/1")), &middle], &[&root]);
    write(&dir("b1"), &[&root.signs(holder("t/node/3"))], &[&root]);
    write(&dir("c1"), &[&root.signs(here("t/node/5"))], &[&root]);
    write(&dir("svc/a"), &[&root.signs(holder("t/svc/a"))], &[&root]);
    for name in ["a1", "b1", "c1"] {
        secured.start_node(name).await;
    }

    let status = secured.client("svc/a").status(&secured.address("a1")).await.expect("a status");
    assert!(
        status.warnings.concat().contains("with the intermediate certificate \"CN=middle\""),
        "{status:?}"
    );
    let status = secured.client("svc/a").status(&secured.address("b1")).await.expect("a status");
    assert!(status.warnings.concat().contains(&format!("does not name {host}")), "{status:?}");

    let address = secured.cluster.topology.nodes[0].metrics.clone().expect("an address");
    let page = metrics::page(&address, Some(&secured.certs("svc/a").current()), Duration::from_secs(60))
        .await
        .expect("a page");
    let left_s =
        page.lines().find(|line| line.contains("\"certificate_expires_in_seconds\"")).expect("a metric");
    let left_s: i64 = left_s.rsplit(' ').next().and_then(|left_s| left_s.parse().ok()).expect("a number");
    assert!((DAY_S..=2 * DAY_S).contains(&left_s), "{left_s}");

    let mut check = Command::new(env!("CARGO_BIN_EXE_tercet"));
    check.args(["certs", "check", "--days", "30", "--endpoint", &secured.address("c1"), "--certs"]);
    let done =
        tokio::process::Command::from(check).arg(secured.dir("svc/a")).output().await.expect("it runs");
    let said = String::from_utf8_lossy(&done.stderr);
    assert_eq!((done.status.code(), &*String::from_utf8_lossy(&done.stdout)), (Some(5), "c1 ok\n"), "{said}");
    assert!(said.contains("a1 has a certificate that expires") && said.contains("b1 has unfit"), "{said}");
    secured.stop().await;
}
