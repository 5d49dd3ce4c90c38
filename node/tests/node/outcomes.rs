//! `Client::settle_outcome` on five nodes. An attempt that arrives late is played by sending the request after it was settled.

use tercet_proto::canonical::EntryHasher;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;

use crate::support::{Cluster, create_journal, payment, request};

fn pair(first: &str, second: &str) -> v1::AppendRequest {
    request(vec![payment(first, 710), payment(second, 100)])
}

fn on_condition(unused_key: &str, request: v1::AppendRequest) -> v1::AppendRequest {
    let conditions = vec![v1::Condition { kind: Some(v1::condition::Kind::KeyUnused(unused_key.into())) }];
    v1::AppendRequest { conditions, on_refusal: OnRefusal::RefuseAllConditional.into(), ..request }
}

fn without_postings(key: &str, kind: Kind) -> v1::Entry {
    v1::Entry { kind: kind.into(), postings: Vec::new(), ..payment(key, 1) }
}

async fn unbooked_requests_are_given_up(client: &Client) {
    let mut closed = pair("shared", "closed");
    closed.entries[1].business_date = "2026-01-02".into();
    let net = v1::AppendRequest { net_limits: true, ..pair("shared", "net") };
    for lost in [pair("shared", "plain"), on_condition("free", pair("shared", "conditional")), net, closed] {
        let settle = || Box::pin(client.settle_outcome(&lost, Some(&lost.entries[1].key)));
        let (one, other) = tokio::join!(settle(), settle());
        assert!(matches!((one, other), (Ok(None), Ok(None))), "{lost:?}");
        let late = client.append(lost.clone()).await.expect_err("it was given up");
        assert_eq!(late.refusal().map(|refusal| refusal.reason), Some(Reason::KeyConflict));
    }
    assert!(client.balances("j", None).await.expect("balances").is_empty());
}

async fn only_receipts_mean_booked(client: &Client) {
    let booked = on_condition("booked", pair("shared", "booked"));
    client.append(booked.clone()).await.expect("the shared key is still free");
    let settled = client.settle_outcome(&booked, Some("booked")).await.expect("settled").expect("booked");
    assert!(settled.receipts.iter().all(|receipt| receipt.replayed));
    let mut half = pair("half", "other half");
    half.entries[1].business_date = "2026-01-02".into();
    let with = |mode: OnRefusal, request: &v1::AppendRequest| v1::AppendRequest {
        on_refusal: mode.into(),
        ..request.clone()
    };
    client.append(with(OnRefusal::Record, &half)).await.expect("one leg is booked");
    let mut redated = pair("shared", "booked");
    redated.entries.iter_mut().for_each(|entry| entry.business_date = "2026-02-02".into());
    for changed in [with(OnRefusal::RefuseAll, &booked), with(OnRefusal::Record, &booked), half, redated] {
        let unsettled = client.settle_outcome(&changed, Some(&changed.entries[1].key)).await;
        assert!(matches!(unsettled, Err(ClientError::Unknown { .. })), "{changed:?}: {unsettled:?}");
    }
    let refused = on_condition("booked", pair("shared", "refused"));
    for key in [None, Some("absent"), Some("shared")] {
        let unsettled = client.settle_outcome(&refused, key).await;
        assert!(matches!(unsettled, Err(ClientError::Unknown { .. })), "{key:?}: {unsettled:?}");
    }
}

async fn a_duplicate_stays_refused_when_its_hold_is_voided(client: &Client) {
    let uetr = "8a562c67-ca16-48ba-b074-65581be6f011".into();
    let references = Some(v1::References { uetr, ..Default::default() });
    let hold = v1::Entry { kind: Kind::Hold.into(), references: references.clone(), ..payment("hold", 5) };
    let link = v1::Link {
        relation: v1::link::Relation::Voids.into(),
        key: "hold".into(),
        content_hash: EntryHasher::of(&hold).expect("valid").content_hash().to_vec().into(),
    };
    client.append(request(vec![hold])).await.expect("a hold");
    let entries = vec![payment("good", 1), v1::Entry { references, ..payment("duplicate", 5) }];
    let lost = v1::AppendRequest { on_refusal: OnRefusal::Record.into(), ..request(entries) };
    let settled = client.settle_outcome(&lost, None).await.expect("settled").expect("receipts");
    let void = v1::Entry { link: Some(Box::new(link)), ..without_postings("void", Kind::Void) };
    client.append(request(vec![void])).await.expect("voided");
    for answer in [settled, client.append(lost).await.expect("receipts")] {
        assert!(answer.receipts[0].refused.is_none() && answer.receipts[1].refused.is_some(), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_settled_outcome_is_final_for_the_whole_request() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    create_journal(&client).await;
    Box::pin(unbooked_requests_are_given_up(&client)).await;
    Box::pin(only_receipts_mean_booked(&client)).await;
    Box::pin(a_duplicate_stays_refused_when_its_hold_is_voided(&client)).await;
    cluster.stop().await;
}
