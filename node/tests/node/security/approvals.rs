//! Nodes carry out what was approved, once, and nothing else.

use std::time::Duration;

use prost::Message;
use tercet_base::utc;
use tercet_node::approval::{Asked, Call, DONE};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::tls::issue::{Authorities, write_client};
use tercet_proto::tls::{CLIENT_CA, certificates_of, now_s, sign};
use tercet_proto::topology::Node;
use tercet_proto::v1;
use tercet_proto::v1::change_member_request::Change;

use super::{DAY, Secured, assert_refused, three_nodes};
use crate::support::{free_address, topology, wait_for};

const TABLE: &str = r#"
    grants = [{ who = "human/ops.*", roles = ["operator"] }]
    approvals = { access = 0, takeover = 1 }
"#;
const LI: &str = "human/ops.li";
const WANG: &str = "human/ops.wang";

async fn start() -> Secured {
    let secured = Secured::start(three_nodes()).await;
    secured.apply(TABLE).await;
    secured
}

/// What Li asks for, with the signatures of these people, and its nonce.
async fn approval(
    secured: &Secured,
    method: &str,
    request: &impl Message,
    by: &[&str],
) -> (v1::Approval, String) {
    let client = secured.client(LI);
    let status = wait_for("a status", || async { client.status(&secured.address("c1")).await.ok() }).await;
    let asked = Asked {
        calls: vec![Call::of(method, &request.encode_to_vec()).expect("a call")],
        cluster: status.cluster_id,
        epoch: status.epoch,
        requester: LI.into(),
        reason: "a test".into(),
        expires: utc::rfc3339((now_s() + 3_600) * 1_000_000).expect("a time"),
        nonce: format!("{:032x}", rand::random::<u128>()),
    };
    let text = serde_json::to_string(&asked).expect("JSON");
    let signature = |who: &&str| {
        let dir = secured.dir(who);
        let certificates =
            certificates_of(&dir).expect("read").iter().map(|der| der.to_vec().into()).collect();
        v1::Signature { certificates, signature: sign(&dir, text.as_bytes()).expect("signed").into() }
    };
    (v1::Approval { signatures: by.iter().map(signature).collect(), asked: text }, asked.nonce)
}

/// Li's client for a change that Wang has approved.
async fn approved(secured: &Secured, change: &v1::ChangeMemberRequest) -> Client {
    let (approval, nonce) = approval(secured, "ChangeMember", change, &[WANG]).await;
    secured.client(LI).approved(approval, &nonce).await.expect("approved")
}

fn change(change: Change, node: &str, force: bool) -> v1::ChangeMemberRequest {
    v1::ChangeMemberRequest { node: node.into(), change: change.into(), force, ..Default::default() }
}

#[track_caller]
fn lacks<T>(result: Result<T, ClientError>, said: &str) {
    assert_refused(result, Reason::ApprovalNeeded, said);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_approval_covers_one_text_one_call_and_one_caller() {
    let secured = start().await;
    let (li, zhao) = (secured.client(LI), secured.client("human/ops.zhao"));
    let removal = change(Change::Remove, "c1", false);
    lacks(li.change_member(removal.clone()).await, "1 other person has to approve");
    let (good, nonce) = approval(&secured, "ChangeMember", &removal, &[WANG]).await;
    let changed = v1::Approval { asked: good.asked.replace("c1", "b1"), ..good.clone() };
    lacks(li.approved(changed, &nonce).await, "does not belong to this text");
    lacks(li.approved(v1::Approval { signatures: vec![], ..good.clone() }, &nonce).await, "signed by nobody");
    let many = v1::Approval { signatures: vec![good.signatures[0].clone(); 9], ..good.clone() };
    lacks(li.approved(many, &nonce).await, "more than 8 signatures");
    lacks(zhao.approved(good.clone(), &nonce).await, "only they may use it");

    let unknown = li.approved(good.clone(), &"0".repeat(32)).await.expect("handed in");
    lacks(unknown.change_member(removal.clone()).await, "was not handed in");
    let client = li.approved(good.clone(), &nonce).await.expect("handed in again");
    lacks(client.change_member(change(Change::Remove, "c1", true)).await, "something else was approved");
    let twice = v1::Approval { signatures: vec![good.signatures[0].clone(); 2], ..good };
    lacks(li.approved(twice, &nonce).await, "with other signatures");
    // Zhao hands in something that needs nobody, and names Li's approval in the call.
    let (free, _) = approval(&secured, "ChangeMember", &change(Change::Add, "c1", false), &[]).await;
    let free = v1::Approval { asked: free.asked.replace(LI, "human/ops.zhao"), ..free };
    let borrowed = zhao.approved(free, &nonce).await.expect("nothing to approve");
    lacks(borrowed.change_member(removal).await, "only they may use it");

    let begin = |what: &str| {
        li.set_operation(v1::SetOperationRequest {
            id: 7,
            what: what.into(),
            lasts_ms: 600_000,
            preference: None,
        })
    };
    begin("switchover").await.expect("it needs nobody");
    lacks(begin("drill a").await, "has to approve");
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signer_is_judged_again_at_each_call() {
    let secured = start().await;
    let removal = change(Change::Remove, "c1", true);
    let client = approved(&secured, &removal).await;
    let serial = secured.certs(WANG).current().subject.serial.clone();
    secured.apply(&format!("{TABLE}\ndenied = [{{ who = \"{WANG}\", serial = \"{serial}\" }}]")).await;
    lacks(client.change_member(removal.clone()).await, "denies the certificate");
    secured.apply(&TABLE.replace("ops.*", "ops.l*")).await;
    // A new connection: the table has ended the former ones.
    wait_for("the signer's role has ended", || async {
        let refused = client.change_member(removal.clone()).await.expect_err("nobody has approved it");
        refused.refusal()?.message.contains("has that of 0").then_some(())
    })
    .await;
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_has_failed_may_be_made_again_and_again() {
    let secured = start().await;
    let weakening = change(Change::Remove, "c1", false);
    let client = approved(&secured, &weakening).await;
    for _ in 0..22 {
        assert_refused(client.change_member(weakening.clone()).await, Reason::MemberRefused, "");
    }
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_asks_again_meanwhile_gets_the_answer_and_nothing_is_done_twice() {
    let secured = start().await;
    let removal = change(Change::Remove, "c1", true);
    let (approval, nonce) = approval(&secured, "ChangeMember", &removal, &[WANG]).await;
    let client = secured.client_at("a1", LI).approved(approval.clone(), &nonce).await.expect("approved");
    let answers = futures::future::join_all([(); 4].map(|()| client.change_member(removal.clone()))).await;
    for answer in answers {
        assert_eq!(answer.expect("done").voters, ["a1", "b1"]);
    }
    let removed =
        secured.client(LI).only(&secured.address("c1"), Duration::from_millis(500)).expect("a client");
    wait_for("a removed node, which hears of no table, lets nobody in", || async {
        (removed.access().await.err()?.refusal()?.reason == Reason::NotAMember).then_some(())
    })
    .await;

    let li = secured.client_at("b1", LI);
    li.change_member(change(Change::Add, "c1", false)).await.expect("it needs nobody");
    assert_eq!(client.change_member(removal.clone()).await.expect("the first answer").learners, [""; 0]);
    let replayed = li.approved(approval, &nonce).await.expect("handed in again").change_member(removal).await;
    assert!(
        replayed.expect_err("used up").refusal().is_some_and(|refusal| refusal.metadata.contains_key(DONE))
    );
    wait_for("c1 is still a learner", || async {
        let statuses =
            futures::future::join_all(["a1", "b1"].map(async |name| li.status(&secured.address(name)).await));
        let mut groups = statuses.await.into_iter().flatten().flat_map(|status| status.groups);
        groups
            .find(|group| group.role == "leader")?
            .replicas
            .iter()
            .any(|replica| replica.node == "c1")
            .then_some(())
    })
    .await;
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_survivor_judges_the_approval_of_a_takeover() {
    let mut topology = topology();
    let (peer, client) = (free_address(), free_address());
    topology.nodes[1] =
        Node { id: 2, name: "c2".into(), peer, client, metrics: None, ..topology.nodes[4].clone() };
    let mut secured = Secured::start(topology).await;
    secured.apply(TABLE).await;
    // Wang's certificate is of an authority that only c1 trusts at first.
    let next = secured.pki.path().join("ca-2");
    let new = Authorities::make_after(&secured.pki.path().join("ca"), 100 * DAY).expect("authorities");
    new.write(&next).expect("written");
    write_client(&new, &secured.dir(WANG), WANG.parse().expect("a name"), DAY).expect("written");
    for name in ["a1", "b1", "b2"] {
        secured.cluster.stop_node(name).await;
    }
    let li = secured.client_at("c1", LI);
    let trust = async |name: &str| {
        std::fs::copy(next.join(CLIENT_CA), secured.dir(name).join(CLIENT_CA)).expect("copied");
        wait_for("a reload", || async { li.reload_certificates(&secured.address(name)).await.ok() }).await;
    };
    trust("c1").await;

    let plan = li.plan_takeover(Default::default()).await.expect("a plan");
    let bare = v1::TakeoverRequest { plan_hash: plan.plan_hash, ..Default::default() };
    lacks(li.take_over(bare.clone()).await, "has to approve");
    let with = |(approval, _)| v1::TakeoverRequest { approval: Some(approval), ..bare.clone() };
    lacks(li.take_over(with(approval(&secured, "Takeover", &bare, &[]).await)).await, "signed by nobody");
    let confirmed = with(approval(&secured, "Takeover", &bare, &[WANG]).await);
    lacks(
        secured.client_at("c1", "human/ops.zhao").take_over(confirmed.clone()).await,
        "only they may use it",
    );
    lacks(
        li.take_over(v1::TakeoverRequest { city_answers: true, ..confirmed.clone() }).await,
        "something else",
    );
    wait_for("c2 refuses", || async {
        let refused = li.take_over(confirmed.clone()).await.expect_err("c2 does not know the signer");
        refused.to_string().contains("is not accepted").then_some(())
    })
    .await;
    trust("c2").await;
    let done = wait_for("the takeover", || async { li.take_over(confirmed.clone()).await.ok() }).await;
    assert_eq!(li.take_over(confirmed).await.expect("the first answer"), done);
    secured.stop().await;
}
