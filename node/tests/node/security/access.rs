//! Nodes refuse what the access table does not grant, and a right that is lost ends on open connections, too.

use futures::StreamExt as _;
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::tls::CLIENT_CA;
use tercet_proto::tls::issue::{Authorities, write_client};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tokio::time::timeout;

use super::{DAY, Secured, assert_refused, marked, three_nodes};
use crate::support::{PATIENCE, create_journal, payment, request, wait_for};

const TABLE: &str = r#"
    grants = [
        { who = "svc/gateway", roles = ["reader", "writer"], journals = ["j"] },
        { who = "svc/other", roles = ["clearing-operator"], journals = ["k"] },
        { who = "svc/limited", roles = ["writer"], journals = ["j"], requests_per_second = 1 },
        { who = "svc/monitor", roles = ["monitor"] },
        { who = "human/ops", roles = ["operator"] },
    ]
    approvals = { takeover = 0, members = 0, policy = 0, access = 0, drills = 0 }
"#;

/// A cluster with journal `j`, which has one entry, and with the table.
async fn start() -> Secured {
    let secured = Secured::start(three_nodes()).await;
    let anybody = secured.client("svc/anybody");
    create_journal(&anybody).await;
    anybody.append(request(vec![payment("first", 1)])).await.expect("without a table everybody may");
    secured.apply(TABLE).await;
    secured
}

/// Asserts that each call is refused for this reason.
macro_rules! refused {
    ($reason:ident: $($call:expr),+ $(,)?) => {
        $(
            println!("{}", stringify!($call));
            assert_refused(Box::pin($call).await, Reason::$reason, "");
        )+
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_call_about_the_cluster_needs_its_role() {
    let secured = start().await;
    let at = secured.address("a1");
    let [monitor, gateway, operator] =
        ["svc/monitor", "svc/gateway", "human/ops"].map(|who| secured.client(who));
    refused!(PermissionDenied:
        monitor.transfer_leader(0, "b1"),
        monitor.set_operation(Default::default()),
        monitor.change_member(Default::default()),
        monitor.apply_topology(String::new()),
        monitor.raise_level(0),
        monitor.set_policy(Default::default()),
        monitor.take_over(Default::default()),
        monitor.abort_takeover(),
        monitor.inject_fault(&at, Default::default()),
        monitor.heal_faults(&at, 0),
        monitor.record_drill(Default::default()),
        monitor.reload_certificates(&at),
        operator.set_access(Default::default()),
        gateway.policy(0),
        gateway.plan_takeover(Default::default()),
        gateway.certificate(0),
        gateway.access(),
        gateway.watch_events(&at),
        gateway.approved(Default::default(), ""),
    );
    gateway.status(&at).await.expect("whoever has a role finds the leader");
    monitor.policy(0).await.expect("a monitor looks");
    operator.reload_certificates(&at).await.expect("an operator operates");

    let admin = secured.client("human/sec");
    let follows = admin.access().await.expect("the table").version;
    let no_majority = format!("{TABLE}\ndenied = [{{ who = \"node/1\" }}, {{ who = \"node/3\" }}]");
    let set = |toml, follows| admin.set_access(v1::SetAccessRequest { toml, follows });
    refused!(AccessRefused:
        set(marked(TABLE, 0), follows - 1),
        set(TABLE.to_owned(), follows),
        set(marked(&no_majority, 0), follows),
    );
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_that_is_not_granted_is_not_there() {
    let secured = start().await;
    let (other, whole) = (secured.client("svc/other"), v1::Consistency::Linearizable);
    let (journal, by) = (|| "j".to_owned(), Some(v1::get_entry_request::By::Seq(1)));
    let first =
        async |mut entries: tercet_proto::client::EntryStream| entries.next().await.expect("an answer");
    refused!(JournalNotFound:
        other.get_journal("j", whole),
        other.get_entry(v1::GetEntryRequest { journal: journal(), by, ..Default::default() }),
        first(other.read(v1::ReadRequest { journal: journal(), ..Default::default() })),
        first(other.tail(v1::TailRequest { journal: journal(), from_seq: 1, ..Default::default() })),
        other.balances("j", None),
        other.account("j", "BANK-B"),
        other.accounts("j", None),
        other.holds("j", None),
        other.session("j", 0),
        other.positions("j", 0),
    );
    assert_eq!(other.list_journals(whole).await.expect("a list"), []);
    assert_eq!(secured.client("svc/gateway").list_journals(whole).await.expect("a list").len(), 1);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_needs_the_right_for_its_journal_and_its_strongest_entry() {
    let secured = start().await;
    let [gateway, other, limited] =
        ["svc/gateway", "svc/other", "svc/limited"].map(|who| secured.client(who));
    let one = || request(vec![payment("k", 1)]);
    let (mut own, mut others) = (gateway.appender(), other.appender());
    refused!(PermissionDenied:
        other.append(one()),
        others.append(one()),
        other.create_journal(v1::CreateJournalRequest { name: "l".into(), ..Default::default() }),
        gateway.create_journal(v1::CreateJournalRequest { name: "j".into(), ..Default::default() }),
    );
    for kind in [Kind::Account, Kind::Cutoff, Kind::Session] {
        let mixed = request(vec![payment("k", 1), v1::Entry { kind: kind.into(), ..payment("l", 1) }]);
        refused!(PermissionDenied: gateway.append(mixed.clone()), own.append(mixed));
    }
    own.append(one()).await.expect("a payment");
    wait_for("the limit of requests", || async {
        let refused = limited.append_once(&one(), PATIENCE).await.err()?;
        (refused.refusal()?.reason == Reason::RateLimited).then_some(())
    })
    .await;
    secured.stop().await;
}

/// Opens a stream at node a1, and returns what waits for its end.
async fn stream_of(secured: &Secured, who: &str) -> impl Future<Output = ()> + use<> {
    let mut events = secured.client(who).watch_events(&secured.address("a1")).await.expect("a stream");
    let what = format!("the stream of {who} ends");
    async move {
        timeout(PATIENCE, async { while let Ok(Some(_)) = events.message().await {} }).await.expect(&what)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_table_ends_the_streams_of_whoever_loses_something() {
    let mut secured = Secured::start(three_nodes()).await;
    let ends = stream_of(&secured, "svc/anybody").await;
    secured.apply(TABLE).await;
    ends.await;

    let ends = stream_of(&secured, "svc/monitor").await;
    let mut stays = secured.client("human/ops").watch_events(&secured.address("a1")).await.expect("a stream");
    secured.cluster.stop_node("c1").await;
    secured.apply(&TABLE.replace("svc/monitor", "svc/successor")).await;
    ends.await;
    secured.apply(&TABLE.replace("svc/monitor", "svc/third")).await;
    for _ in 0..2 {
        while stays.message().await.expect("it stays open").expect("an event").kind != "access_changed" {}
    }

    // A node that was away answers nobody by the table that it knew.
    secured.start_node("c1").await;
    assert!(secured.client_at("c1", "svc/monitor").policy(0).await.is_err());
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_certificate_loses_its_streams_and_calls() {
    let secured = start().await;
    let (ends, stolen) = (stream_of(&secured, "svc/monitor").await, secured.client("svc/monitor"));
    let as_node =
        ClientOptions { certs: Some(secured.certs("c1")), attempt_timeout: PATIENCE, ..Default::default() };
    let peer_port = secured.cluster.topology.nodes[0].peer.clone();
    let as_node = Client::connect(vec![peer_port.clone()], as_node).expect("a client");
    wait_for("a node is heard", || async { as_node.status(&peer_port).await.ok() }).await;

    let serial = secured.certs("svc/monitor").current().subject.serial.clone();
    secured.apply(&format!("{TABLE}\ndenied = [{{ who = \"svc/monitor\", serial = \"{serial}\" }}]")).await;
    ends.await;
    refused!(PermissionDenied: stolen.policy(0));
    std::fs::remove_dir_all(secured.dir("svc/monitor")).expect("removed");
    secured.client("svc/monitor").policy(0).await.expect("a new certificate of the same name");

    let admin = secured.client_at("a1", "human/sec");
    let follows = admin.access().await.expect("the table").version;
    let toml = marked(&format!("{TABLE}\ndenied = [{{ who = \"node/5\" }}]"), follows);
    drop(admin.set_access(v1::SetAccessRequest { toml, follows }).await);
    wait_for("a denied node is refused", || async {
        let refused = as_node.status(&peer_port).await.err()?;
        (refused.refusal()?.reason == Reason::PermissionDenied).then_some(())
    })
    .await;
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_authority_takes_its_streams_with_it() {
    let secured = Secured::start(three_nodes()).await;
    let (at, next) = (secured.address("a1"), secured.pki.path().join("ca-2"));
    let new = Authorities::make_after(&secured.pki.path().join("ca"), 100 * DAY).expect("authorities");
    new.write(&next).expect("written");
    write_client(&new, &secured.dir("svc/new"), "svc/new".parse().expect("a name"), DAY).expect("written");
    let both = std::fs::read_to_string(next.join(CLIENT_CA)).expect("read");
    let ends = stream_of(&secured, "svc/old").await;
    let only_new = both.split_inclusive("-----END CERTIFICATE-----").next().expect("the first");
    for (trusted, by) in [(both.as_str(), "svc/old"), (only_new, "svc/new")] {
        std::fs::write(secured.dir("a1").join(CLIENT_CA), trusted).expect("written");
        let client = secured.client(by);
        wait_for("a reload", || async {
            client.reload_certificates(&at).await.ok().filter(|used| used.fault.is_empty())
        })
        .await;
    }
    ends.await;
    assert!(secured.client("svc/old").status(&at).await.is_err());
    secured.stop().await;
}
