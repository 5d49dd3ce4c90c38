//! The check of a cluster's level before the first call of the service `Ledger`.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tonic::Code;

use crate::cluster::Stated::{Bare, Empty, Level, Refused, Silent};
use crate::cluster::{Cluster, Stated, request};
use crate::{client, options, seqs};

const PATIENCE: Duration = Duration::from_secs(30);

/// One node with these answers, and a client that gives up no attempt on a busy machine.
async fn start(answers: &[Stated]) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    cluster.state(0, answers);
    let options = ClientOptions { attempt_timeout: PATIENCE, ..ClientOptions::default() };
    let client = Client::connect(vec![cluster.address(0)], options).unwrap();
    (cluster, client)
}

#[tokio::test]
async fn an_old_cluster_gets_only_admin_calls_until_it_is_raised() {
    for (level, speaks) in [(0, 0), (1, 1), (2, 2), (4, 4), (4, 5)] {
        let (cluster, client) = start(&[Level(level, speaks)]).await;
        let append = request(&["k"]);
        let read = v1::ReadRequest { journal: "j".into(), ..Default::default() };
        let mut errors = vec![
            client.append(append.clone()).await.err(),
            client.appender().append(append.clone()).await.err(),
            client.append_once(&append, PATIENCE).await.err(),
            client.create_journal(v1::CreateJournalRequest::default()).await.err(),
            client.list_journals(v1::Consistency::Local).await.err(),
            client.journals_page(&v1::ListJournalsRequest::default()).await.err(),
            client.read(read).next().await.and_then(Result::err),
        ];
        client.append_stream_once(&[append], PATIENCE, |result| errors.push(result.err())).await;
        let together = join_all(["a", "b", "c"].map(|key| client.append(request(&[key])))).await;
        for error in errors.into_iter().chain(together.into_iter().map(Result::err)).map(Option::unwrap) {
            assert_eq!(error.refusal().map(|refusal| refusal.reason), Some(Reason::LevelRefused), "{error}");
            assert!(error.to_string().contains(&format!("is at level {level}")), "{error}");
        }
        assert_eq!(cluster.appends_at(0), 0);
        assert_eq!(client.topology().await.unwrap().level, level);
        client.status(&cluster.address(0)).await.unwrap();

        cluster.state(0, &[Level(5, 5)]);
        assert_eq!(seqs(&client, &["k"]).await, [1]);
        cluster.stop().await;
    }
}

#[tokio::test]
async fn only_a_passed_check_is_remembered() {
    // The node's answers, and how often it is asked for two appends.
    for (answers, asked) in [
        (&[Level(5, 5)][..], 1),
        (&[Level(6, 6)], 1),
        (&[Bare(Code::Unimplemented)], 1),
        (&[Refused(Reason::MethodUnknown)], 1),
        (&[Empty], 1),
        (&[Refused(Reason::PermissionDenied)], 2),
        (&[Level(1, 0), Level(1, 5), Level(5, 5)], 3),
        (&[Refused(Reason::RateLimited), Bare(Code::Unavailable), Level(5, 5)], 3),
    ] {
        let (cluster, client) = start(answers).await;
        assert_eq!([seqs(&client, &["a"]).await, seqs(&client, &["b"]).await], [[1], [2]]);
        assert_eq!((cluster.topologies_at(0), client.resent_writes()), (asked, 0), "{answers:?}");
        cluster.stop().await;
    }
}

#[tokio::test]
async fn a_node_that_has_missed_the_raise_does_not_decide() {
    let cluster = Cluster::start(3).await;
    cluster.lead(0);
    cluster.state(0, &[Level(4, 5)]);
    cluster.state(1, &[Silent]);
    assert_eq!(seqs(&client(&cluster, &[0]), &["k"]).await, [1]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_lost_check_leaves_no_outcome_unknown() {
    for answer in [Silent, Bare(Code::Unavailable), Refused(Reason::OutcomeUnknown)] {
        let (cluster, _) = start(&[answer]).await;
        let deadline = Duration::from_millis(300);
        let client =
            Client::connect(vec![cluster.address(0)], ClientOptions { deadline, ..options() }).unwrap();
        let append = request(&["k"]);
        for result in [client.append_once(&append, deadline).await, client.append(append).await] {
            assert!(matches!(result, Err(ClientError::Unreachable { .. })), "{answer:?}: {result:?}");
        }
        assert_eq!(cluster.appends_at(0), 0);
        cluster.stop().await;
    }
}

#[tokio::test]
async fn concurrent_first_calls_share_one_check() {
    let (cluster, client) = start(&[Level(5, 5)]).await;
    let appends = (0..32).map(|number| client.append(request(&[&format!("k{number}")])));
    assert!(join_all(appends).await.iter().all(Result::is_ok));
    assert_eq!(cluster.topologies_at(0), 1);
    cluster.stop().await;
}
