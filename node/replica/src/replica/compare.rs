//! Continuously compares the content of a group's replicas, and stops this node if its content differs from a majority's.
//!
//! Once a second a replica tells every other one how far it has applied the log. The others answer with what they held at that
//! point (`ledger/tally.rs`), and `placement/agreement.rs` judges the answers. A difference counts only after it has lasted for
//! some seconds. By then two processes with copies of one directory are told apart, and the nodes' statements refer to the same
//! moment.
//!
//! Invariants: only its own comparison stops a node; no part of this is on the path of an append.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tokio::time::Instant;

use super::Replica;
use crate::placement::{Agreement, Answered, Held, agreement, who_agrees};
use crate::raft::group::Group;

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// An answer that takes longer counts in the next round.
const PATIENCE: Duration = Duration::from_millis(800);
/// A difference has no consequences before it has lasted this long.
const CERTAIN_AFTER: Duration = Duration::from_secs(3);

/// The result of the comparisons, and since when it holds.
struct Found {
    agreement: Agreement,
    since: Instant,
    /// The nodes that held something else and have not matched since, whether they answer or not.
    others: BTreeSet<u64>,
}

/// Compares until the future is dropped.
pub(super) async fn compare(replica: Arc<Replica>, group: u32) {
    loop {
        let running = replica.groups.when_running(group).await;
        tokio::select! {
            biased;
            () = replica.groups.until_replaced(&running) => {}
            () = compare_running(&replica, &running) => return,
        }
    }
}

/// Returns when this node has to stop.
async fn compare_running(replica: &Replica, group: &Group) {
    let mut found = Found { agreement: Agreement::Whole, since: Instant::now(), others: BTreeSet::new() };
    loop {
        tokio::time::sleep(PAUSE).await;
        if group.is_removed() {
            continue;
        }
        let own = replica.params.node_id;
        let answers = ask(replica, group).await;
        group.asked(who_agrees(own, &answers));
        let now = found.with(agreement(own, &replica.electorate(group.id()), &answers), &answers);
        if found.since.elapsed() < CERTAIN_AFTER && now != Agreement::Whole || now == group.agreement() {
            continue;
        }
        // The node first stops serving, then reports why.
        group.settle(now.clone());
        tell(replica, group.id(), &now);
        if matches!(now, Agreement::Outvoted(_)) {
            return;
        }
    }
}

impl Found {
    /// Adds the newest result. Nodes that were found to differ and have fallen silent remain in it.
    fn with(&mut self, now: Agreement, answers: &BTreeMap<u64, Answered>) -> Agreement {
        let is_same = |node: &u64| answers.get(node).and_then(|answer| answer.is_same) == Some(true);
        self.others.retain(|node| !is_same(node));
        let now = match now {
            Agreement::Others(others) => {
                self.others.extend(others);
                Agreement::Others(self.others.clone())
            }
            Agreement::Whole if !self.others.is_empty() => Agreement::Others(self.others.clone()),
            other => other,
        };
        if std::mem::discriminant(&now) != std::mem::discriminant(&self.agreement) {
            self.since = Instant::now();
        }
        self.agreement = now.clone();
        now
    }
}

/// Asks the other replicas what they hold, and compares it with this one's content.
async fn ask(replica: &Replica, group: &Group) -> BTreeMap<u64, Answered> {
    let Some(newest) = group.held(u64::MAX) else { return BTreeMap::new() };
    let own = replica.params.node_id;
    let others = replica.params.known.iter().map(|place| place.node_id).filter(|other| *other != own);
    let answers = others.map(|other| async move {
        let peers = &replica.params.peers;
        let request =
            v1::PeerCompareRequest { header: Some(peers.header(other, group.id())), applied: newest.index };
        let answer = tokio::time::timeout(PATIENCE, peers.compare(other, request)).await.ok()?.ok()?;
        let held = answer.held.map(|held| Held { index: held.index, term: held.term, tally: held.tally });
        let is_same = held.and_then(|held| group.held(held.index)?.is_same(&held));
        Some((other, Answered { is_same, agree: answer.agree.into_iter().collect() }))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// Answers another replica's comparison.
#[must_use]
pub fn answer(group: &Group, request: &v1::PeerCompareRequest) -> v1::PeerCompareResponse {
    let held = group.held(request.applied);
    v1::PeerCompareResponse {
        header: None,
        held: held.map(|held| v1::PeerHeld { index: held.index, term: held.term, tally: held.tally }),
        agree: group.agree().into_iter().collect(),
    }
}

fn tell(replica: &Replica, group: u32, agreement: &Agreement) {
    let said = describe(agreement, group, |other| replica.name_of(other));
    let kind = match agreement {
        Agreement::Whole => "replicas_agree",
        Agreement::Others(_) => "replica_differs",
        Agreement::Disputed(_) => "replicas_disputed",
        Agreement::Outvoted(_) => "outvoted",
    };
    let name = &replica.name;
    let said = format!("node {name}: {said}");
    replica.event(group, kind, said.clone());
    if matches!(agreement, Agreement::Outvoted(_)) {
        replica.fail(format!(
            "{said}; keep its data directory, for it may hold acknowledged entries that nobody else has (`tercet inspect` shows them), \
             and let the others take the node for lost with `tercet member replace {name}`"
        ));
    }
}

/// A description for events and status.
#[must_use]
pub fn describe(agreement: &Agreement, group: u32, name_of: impl Fn(u64) -> String) -> String {
    let names = |nodes: &BTreeSet<u64>| {
        let names: Vec<String> = nodes.iter().map(|node| name_of(*node)).collect();
        names.join(", ")
    };
    match agreement {
        Agreement::Whole => format!("group {group}: all replicas that answer hold the same again"),
        Agreement::Others(others) => format!(
            "group {group}: other entries on {} than on a majority of the voters: to be replaced with `tercet member replace`",
            names(others)
        ),
        Agreement::Disputed(others) => format!(
            "group {group}: other entries on {} than here, and no majority of the voters holds the same: nothing is served until more of \
             them are back, or an operator has stopped one side",
            names(others)
        ),
        Agreement::Outvoted(majority) => format!(
            "group {group}: other entries here than on a majority of the voters ({}): this node stops",
            names(majority)
        ),
    }
}
