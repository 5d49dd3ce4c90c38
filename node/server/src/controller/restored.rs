//! Says which voters a restored node waits for, and why they do not count.
//!
//! Invariant: it only reports; `admission` decides.

use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;

use crate::node::Node;

/// Pause between two rounds of questions, and the time limit of each.
const PAUSE: Duration = Duration::from_secs(1);
const WAITS: &str = "it is restored from a backup, and waits for every voter before taking part";

/// Keeps the node's warning up to date, and makes an event of each change. Never completes.
pub(super) async fn report_missing(node: &Node, voters: &[u64]) {
    node.awaited.send_replace(Some(WAITS.to_owned()));
    loop {
        tokio::time::sleep(PAUSE).await;
        let others = voters.iter().filter(|id| **id != node.id()).map(|id| why_missing(node, *id));
        let missing: Vec<String> = join_all(others).await.into_iter().flatten().collect();
        if missing.is_empty() {
            node.awaited.send_replace(Some(WAITS.to_owned()));
            continue;
        }
        let warning = format!("{WAITS}: {}", missing.join("; "));
        if node.awaited.send_replace(Some(warning.clone())).as_ref() != Some(&warning) {
            node.event(0, "restored_waits", format!("node {}: {warning}", node.name));
        }
    }
}

async fn why_missing(node: &Node, id: u64) -> Option<String> {
    let request = v1::HelloRequest { header: Some(node.peers.header(id, 0)), ..Default::default() };
    let mut client = node.peers.client(id).ok()?;
    let why = match tokio::time::timeout(PAUSE, client.hello(request)).await {
        Ok(answer) => answer.err()?.message().to_owned(),
        Err(_) => "no answer".to_owned(),
    };
    Some(format!("{} ({why})", node.name_of(id)))
}
