//! A reader of class `geo` at a server whose messages have another class.

use futures::StreamExt;
use tercet_proto::client::ClientError;
use tercet_proto::v1;

use crate::cluster::Cluster;
use crate::{append_numbers, client};

#[tokio::test]
async fn no_entry_is_taken_from_a_message_of_another_class() {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let client = client(&cluster, &[0]);
    append_numbers(&client, 0..3).await;
    let (journal, durability_class) = ("j".to_owned(), v1::DurabilityClass::Geo.into());
    let read = v1::ReadRequest { journal: journal.clone(), durability_class, ..Default::default() };
    let tail = v1::TailRequest { journal, durability_class, ..Default::default() };
    for mut entries in [client.read(read.clone()), client.tail(v1::TailRequest { from_seq: 1, ..tail })] {
        let error = entries.next().await.unwrap().unwrap_err();
        assert!(matches!(error, ClientError::Unexpected { .. }), "{error}");
    }
    let city = v1::ReadRequest { durability_class: v1::DurabilityClass::City.into(), ..read };
    assert_eq!(client.read(city).map(Result::unwrap).count().await, 3);
    cluster.stop().await;
}
