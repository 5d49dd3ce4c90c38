//! Appends of many callers of one client: they travel together, and each keeps its own outcome.
//!
//! The tests run on one thread, and begin their calls in one poll. So the first call goes alone, and all others wait together.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::cluster::{Cluster, Script, request};
use super::{client, options, seqs};

/// A node, and a client that is connected to it and has appended the key `first`.
async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let client = client(&cluster, &[0]);
    seqs(&client, &["first"]).await;
    (cluster, client)
}

fn requests(prefix: &str, count: usize) -> Vec<v1::AppendRequest> {
    (0..count).map(|number| request(&[&format!("{prefix}{number}")])).collect()
}

/// The key of each request's receipt, or its error.
async fn at_once(client: &Client, requests: Vec<v1::AppendRequest>) -> Vec<Result<String, ClientError>> {
    let results = join_all(requests.into_iter().map(|request| client.append(request))).await;
    results.into_iter().map(|result| result.map(|appended| appended.receipts[0].key.clone())).collect()
}

/// Makes a call that holds the journal's lane while it is not polled, so that all later ones wait together.
fn occupy(client: &Client) -> impl Future + '_ {
    let mut unbooked = request(&["first"]);
    unbooked.entries.clear();
    let mut call = Box::pin(client.append(unbooked));
    assert!((&mut call).now_or_never().is_none());
    call
}

/// Waits until the node has seen the call of [`occupy`], which must not take a script.
async fn occupied(cluster: &Cluster) {
    cluster.wait_for(|| cluster.appends_at(0) == 2).await;
}

#[tokio::test]
async fn waiting_requests_share_a_message_and_a_lone_one_goes_alone() {
    let (cluster, client) = start().await;
    assert!(cluster.messages_at(0).is_empty());
    let mut sent = requests("k", 10);
    sent[4].entries[0].key = "first".into();
    sent[5].durability_class = v1::DurabilityClass::Geo.into();
    sent[6].entries[0].payload = vec![0; 20 << 10].into();
    for (number, result) in at_once(&client, sent).await.into_iter().enumerate() {
        match result {
            Ok(key) => assert_eq!((key, number == 4), (format!("k{number}"), false)),
            Err(error) => assert_eq!((number, error.refusal().unwrap().reason), (4, Reason::KeyConflict)),
        }
    }
    assert_eq!(cluster.messages_at(0), [7], "not the first, nor that of class geo, nor the large one");
    assert!(at_once(&client.without_combining(), requests("n", 5)).await.iter().all(Result::is_ok));
    let mut appenders: Vec<_> = (0..4).map(|_| client.appender()).collect();
    let appending = appenders.iter_mut().zip(requests("a", 4)).map(|(appender, one)| appender.append(one));
    assert!(join_all(appending).await.iter().all(Result::is_ok));
    assert_eq!(cluster.messages_at(0), [7, 3]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_lost_message_is_a_lost_attempt_of_each_request() {
    let (cluster, client) = start().await;
    let _first = occupy(&client);
    occupied(&cluster).await;
    cluster.script(0, Script::CommitThenUnavailable);
    (0..2).for_each(|_| cluster.then(0, Script::JournalNotFound));
    let results = at_once(&client, requests("k", 3)).await;
    let unknown = results.iter().filter(|result| matches!(result, Err(ClientError::Unknown { .. }))).count();
    assert_eq!((unknown, results.iter().flatten().count()), (2, 1), "{results:?}");
    assert_eq!(cluster.messages_at(0), [3], "repetitions go alone");
    cluster.stop().await;
}

#[tokio::test]
async fn a_caller_that_goes_away_harms_no_other() {
    let (cluster, client) = start().await;
    let _first = occupy(&client);
    assert!(client.append(request(&["gone"])).now_or_never().is_none());
    assert!(at_once(&client, requests("k", 2)).await.iter().all(Result::is_ok));
    assert_eq!(cluster.journal_keys(), ["first", "k0", "k1"]);
    cluster.stop().await;
}

/// A blocking wrapper runs its runtime only during a call. Nobody else may wait for that runtime's tasks.
#[tokio::test]
async fn a_runtime_that_stands_still_holds_up_no_other() {
    let (cluster, client) = start().await;
    let shared = client.clone();
    let blocking = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        assert!(runtime.block_on(at_once(&shared, requests("k", 3))).iter().all(Result::is_ok));
        runtime
    };
    let standing = tokio::task::spawn_blocking(blocking).await.unwrap();
    let results = tokio::time::timeout(Duration::from_secs(30), at_once(&client, requests("n", 3))).await;
    standing.shutdown_background();
    assert!(results.unwrap().iter().all(Result::is_ok));
    cluster.stop().await;
}

#[tokio::test]
async fn a_message_without_an_answer_ends_at_the_deadline() {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let hurried = ClientOptions {
        deadline: Duration::from_secs(1),
        attempt_timeout: Duration::from_secs(600),
        ..options()
    };
    let client = Client::connect(vec![cluster.address(0)], hurried).unwrap();
    seqs(&client, &["first"]).await;
    let _first = occupy(&client);
    occupied(&cluster).await;
    cluster.script(0, Script::CommitThenHang);
    let results = at_once(&client, requests("k", 3)).await;
    assert!(results.iter().all(|result| matches!(result, Err(ClientError::Unknown { .. }))), "{results:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_takes_no_such_message_is_not_asked_again_for_a_while() {
    for reason in [Reason::MethodUnknown, Reason::LevelRefused, Reason::PermissionDenied] {
        let (cluster, client) = start().await;
        let _first = occupy(&client);
        occupied(&cluster).await;
        cluster.refuse_many(0, Some(reason));
        cluster.script(0, Script::JournalNotFound);
        let results = at_once(&client, requests("k", 3)).await;
        let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert!(errors.len() == 1 && errors[0].is_definite(), "{reason}: {results:?}");
        assert!(at_once(&client, requests("n", 3)).await.iter().all(Result::is_ok));
        assert_eq!(cluster.messages_at(0), [3], "{reason}");
        cluster.stop().await;
    }
}

#[tokio::test]
async fn requests_travel_together_again_when_the_node_takes_them() {
    let (cluster, client) = start().await;
    cluster.refuse_many(0, Some(Reason::Recovering));
    assert!(at_once(&client, requests("k", 3)).await.iter().all(Result::is_ok));
    cluster.refuse_many(0, None);
    let asking = async {
        while cluster.messages_at(0).len() < 2 {
            assert!(at_once(&client, requests("k", 3)).await.iter().all(Result::is_ok));
        }
    };
    tokio::time::timeout(Duration::from_secs(30), asking).await.unwrap();
    cluster.stop().await;
}
