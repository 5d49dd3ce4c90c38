//! A reader of class `geo` at nodes that ignore the class, as those before level 3 do.

use futures::StreamExt;
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use crate::cluster::Cluster;
use crate::{append_numbers, client};

#[tokio::test]
async fn an_older_node_is_refused_before_any_entry_and_also_without_one() {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let client = client(&cluster, &[0]);
    append_numbers(&client, 0..3).await;
    let (journal, durability_class) = ("j".to_owned(), v1::DurabilityClass::Geo.into());
    let read = v1::ReadRequest { journal: journal.clone(), durability_class, ..Default::default() };
    let tail = v1::TailRequest { journal, durability_class, ..Default::default() };
    for from_seq in [1, 4] {
        let read = client.read(v1::ReadRequest { from_seq, ..read.clone() });
        for mut entries in [read, client.tail(v1::TailRequest { from_seq, ..tail.clone() })] {
            let error = entries.next().await.unwrap().unwrap_err();
            assert_eq!(error.refusal().map(|refusal| refusal.reason), Some(Reason::LevelRefused), "{error}");
        }
    }
    let city = v1::ReadRequest { durability_class: v1::DurabilityClass::City.into(), ..read };
    assert_eq!(client.read(city).map(Result::unwrap).count().await, 3);
    cluster.stop().await;
}
