//! Reading from the newest entry backwards, which fetches 256 entries at once.

use futures::TryStreamExt;
use tercet_proto::v1;

use crate::client;
use crate::cluster::{Cluster, entry, request};

#[tokio::test]
async fn newest_first_gives_each_entry_once_down_to_the_oldest() {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let client = client(&cluster, &[0]);
    let entries = (1..=513).map(|seq| entry(&format!("k{seq}"))).collect();
    client.append(v1::AppendRequest { entries, ..request(&[]) }).await.unwrap();
    for (from_seq, to_seq) in
        [(1, 1), (1, 2), (1, 255), (1, 256), (1, 257), (1, 258), (1, 513), (7, 7), (7, 262), (7, 263)]
    {
        let read = v1::ReadRequest { journal: "j".into(), from_seq, to_seq, ..Default::default() };
        let seqs: Vec<u64> =
            client.read_backwards(read).map_ok(|stored| stored.seq).try_collect().await.unwrap();
        assert_eq!(seqs, Vec::from_iter((from_seq..=to_seq).rev()), "{from_seq} to {to_seq}");
    }
    cluster.stop().await;
}
