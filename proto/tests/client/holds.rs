//! `follow_holds` with a node that does not know the field.

use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use crate::client;
use crate::cluster::{Cluster, entry, request};

#[tokio::test]
async fn holds_are_followed_at_an_older_node() {
    let cluster = Cluster::start(1).await;
    cluster.lead(0);
    let client = client(&cluster, &[0]);
    let named = |key: &str, kind: Kind, id: &str| {
        let references = Some(v1::References { end_to_end_id: id.into(), ..Default::default() });
        let link = (kind == Kind::Post).then(|| Box::new(v1::Link { key: "h".into(), ..Default::default() }));
        v1::Entry { kind: kind.into(), references, link, ..entry(key) }
    };
    let entries = vec![
        named("h", Kind::Hold, "E"),
        named("bare", Kind::Post, ""),
        named("unrelated", Kind::Payment, "h"),
        named("named", Kind::Post, "E"),
    ];
    client.append(v1::AppendRequest { entries, ..request(&[]) }).await.unwrap();
    for (follow_holds, seqs) in [(false, vec![1, 4]), (true, vec![1, 2, 4])] {
        let (journal, references) = ("j".into(), vec!["E".into()]);
        let asked = v1::FindEntriesRequest { journal, references, follow_holds, ..Default::default() };
        let found = client.find_entries(&asked, &|_| {}).await.unwrap().entries;
        assert_eq!(found.iter().map(|stored| stored.seq).collect::<Vec<_>>(), seqs);
        assert_eq!(found[0].fate.is_some(), follow_holds);
    }
    cluster.stop().await;
}
