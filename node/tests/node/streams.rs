//! One stream's requests to one journal are booked in the order sent, through any node. Five real nodes in one process.

use std::collections::BTreeSet;

use crate::support::{Cluster, PATIENCE, create_journal, payment, request, topology, wait_for};
use tercet_proto::canonical::EntryHasher;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1::{self, DurabilityClass};

fn reversal(key: &str, target: &v1::Entry) -> v1::Entry {
    let mut entry = payment(key, 10);
    let (debit, credit) = (entry.postings[0].side, entry.postings[1].side);
    (entry.postings[0].side, entry.postings[1].side) = (credit, debit);
    entry.set_kind(v1::entry::Kind::Reversal);
    entry.link = Some(Box::new(v1::Link {
        relation: v1::link::Relation::Reverses.into(),
        key: target.key.clone(),
        content_hash: EntryHasher::of(target).expect("a valid entry").content_hash().to_vec().into(),
    }));
    entry
}

/// Payments, among them large ones, some of class `geo`, and reversals of the request before.
fn mixed(name: &str) -> Vec<v1::AppendRequest> {
    let key = |at: usize| format!("{name}-{at}");
    let of_place = |at: usize| match at % 25 {
        5 => request(vec![v1::Entry { payload: vec![7; 64 << 10].into(), ..payment(&key(at), 10) }]),
        10 => v1::AppendRequest {
            durability_class: DurabilityClass::Geo.into(),
            ..request(vec![payment(&key(at), 10)])
        },
        20 => request(vec![reversal(&key(at), &payment(&key(at - 1), 10))]),
        _ => request(vec![payment(&key(at), 10)]),
    };
    (0..150).map(of_place).collect()
}

/// Sends one stream, and checks that its receipts ascend and that none follows an unknown outcome.
async fn streamed(client: &Client, requests: &[v1::AppendRequest]) -> Vec<Result<v1::Receipt, ClientError>> {
    let mut results = Vec::new();
    let on_result = |result: Result<v1::AppendResponse, _>| {
        results.push(result.map(|mut appended| appended.receipts.remove(0)));
    };
    client.append_stream_once(requests, PATIENCE, on_result).await;
    assert_eq!(results.len(), requests.len());
    let seqs: Vec<u64> = results.iter().flatten().map(|receipt| receipt.seq).collect();
    assert!(seqs.is_sorted(), "{seqs:?}");
    let mut from_unknown =
        results.iter().skip_while(|result| result.as_ref().err().is_none_or(ClientError::is_definite));
    assert!(from_unknown.all(Result::is_err), "{results:?}");
    results
}

/// The receipts of a stream that is booked whole. On a busy machine the leader may change, and then another stream is sent.
async fn booked(client: &Client, name: &str) -> Vec<v1::Receipt> {
    let mut errors = Vec::new();
    for attempt in 0..5 {
        match streamed(client, &mixed(&format!("{name}-{attempt}"))).await.into_iter().collect() {
            Ok(receipts) => return receipts,
            Err(error) => errors.push(error),
        }
    }
    panic!("{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_keeps_its_order_through_any_node_and_while_leadership_moves() {
    let cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    for node in [cluster.leader().await, "c1".to_owned()] {
        let receipts = booked(&cluster.client_of(&node), &node).await;
        // The entries of one proposal have one time.
        let proposals: BTreeSet<i64> = receipts.iter().map(|receipt| receipt.recorded_at_us).collect();
        assert!(proposals.len() < receipts.len() / 2, "{} proposals through {node}", proposals.len());
    }
    let (client, through) = (cluster.client(), cluster.client_of("b2"));
    let moves = async {
        for to in ["a2", "a1", "a2"] {
            // A target that lags is refused, and the stream keeps its order then, too.
            drop(client.transfer_leader(0, to).await);
        }
    };
    tokio::join!(booked(&through, "moving"), moves);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_travel_together_have_their_own_outcomes_through_any_node() {
    let cluster = Cluster::start().await;
    create_journal(&cluster.client()).await;
    for node in [cluster.leader().await, "c1".to_owned()] {
        let one = |number: usize, amount| request(vec![payment(&format!("{node}-{number}"), amount)]);
        let mut requests: Vec<_> = (0..20).map(|number| one(number, 1)).collect();
        requests.splice(10..10, [one(3, 1), one(4, 2), one(99, 0)]);
        let mut message: v1::AppendManyRequest = requests.iter().collect();
        message.requests.insert(13, vec![0xff; 3].into());
        let ledger =
            v1::ledger_client::LedgerClient::connect(cluster.endpoint(&node)).await.expect("connected");
        let answers = wait_for("a message without passing refusals", || async {
            let answers = ledger.clone().append_many(message.clone()).await.ok()?.into_inner().answers;
            let said = answers.into_iter().map(|answer| match answer.result.expect("a result") {
                v1::append_stream_response::Result::Appended(appended) => Ok(appended.receipts[0].seq),
                v1::append_stream_response::Result::Refused(refused) => Err(refused.reason),
            });
            Some(said.collect::<Vec<_>>())
                .filter(|said| said[0].is_ok() && said.last().is_some_and(Result::is_ok))
        })
        .await;
        let first = answers[0].clone().expect("a receipt");
        let mut wanted: Vec<_> = (first..first + 20).map(Ok).collect();
        let refused = [Reason::KeyConflict, Reason::AmountInvalid, Reason::RequestMalformed];
        let refused = refused.map(|reason| Err(reason.as_str().to_owned()));
        wanted.splice(10..10, std::iter::once(Ok(first + 3)).chain(refused));
        assert_eq!(answers, wanted, "through {node}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_admission_refuses_holds_up_nothing_and_changes_no_order() {
    let mut narrow = topology();
    narrow.limits.inflight_requests = 8;
    let cluster = Cluster::start_with(narrow).await;
    create_journal(&cluster.client()).await;
    let results = streamed(&cluster.client_of("c1"), &mixed("narrow")).await;
    let reasons = || results.iter().filter_map(|result| Some(result.as_ref().err()?.refusal()?.reason));
    assert!(reasons().any(|reason| reason == Reason::Overloaded), "{results:?}");
    cluster.stop().await;
}
