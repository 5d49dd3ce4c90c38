//! Continuously compares the content of a group's replicas, and stops this node if its content differs from a majority's.
//!
//! Once a second a replica tells every other one how far it has applied the log. The others answer with what they held at that
//! point (`ledger/tally.rs`), and `placement/agreement.rs` judges the answers. A difference counts only after it has lasted for
//! some seconds. By then two processes with copies of one directory are told apart, and the nodes' statements refer to the same
//! moment.
//!
//! An answer also names the newest unit. All nodes cut alike, so whoever has archived as far must have the same id there. If not, that
//! is a warning: the replicas' content decides who stops.
//!
//! Invariants: only its own comparison stops a node; no part of this is on the path of an append.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tercet_storage::archive::{UnitId, UnitInfo};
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
        compare_units(replica, group, other, answer.newest_unit.as_ref());
        let held = answer.held.map(|held| Held { index: held.index, term: held.term, tally: held.tally });
        let is_same = held.and_then(|held| group.held(held.index)?.is_same(&held));
        Some((other, Answered { is_same, agree: answer.agree.into_iter().collect() }))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

fn compare_units(replica: &Replica, group: &Group, other: u64, newest: Option<&v1::PeerNewestUnit>) {
    let Some(archive) = replica.log().archive() else { return };
    // Of lost units whose terms are lost, too, not even the ends are known.
    let own = |last| archive.point(group.id(), last).and(archive.unit_at(group.id(), last));
    let Some(differ) = newest.map_or(Some(false), |newest| units_differ(own(newest.last), newest)) else {
        return;
    };
    if group.compared_units(other, differ) && differ {
        let what = describe_units(group.id(), &replica.name_of(other));
        replica.event(group.id(), "units_differ", format!("node {}: {what}", replica.name));
    }
}

/// Compares another node's newest unit with the one here that holds its last record. None: that cannot be told.
fn units_differ(own: Option<UnitInfo>, other: &v1::PeerNewestUnit) -> Option<bool> {
    let (own, id) = (own?, UnitId::from_slice(&other.id)?);
    Some(own.last != other.last || own.id? != id)
}

/// Describes, for events and status, that a node's units differ from this one's.
#[must_use]
pub fn describe_units(group: u32, other: &str) -> String {
    format!(
        "group {group}: the units of {other} have other ids than those here: run `tercet verify`, and replace the node that differs from the rest"
    )
}

/// Answers another replica's comparison.
#[must_use]
pub fn answer(group: &Group, request: &v1::PeerCompareRequest) -> v1::PeerCompareResponse {
    let held = group.held(request.applied);
    v1::PeerCompareResponse {
        header: None,
        held: held.map(|held| v1::PeerHeld { index: held.index, term: held.term, tally: held.tally }),
        agree: group.agree().into_iter().collect(),
        newest_unit: group
            .newest_unit()
            .and_then(|unit| Some(v1::PeerNewestUnit { last: unit.last, id: unit.id?.0.to_vec().into() })),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_differ_by_their_ids_or_their_ends() {
        let own = |last, id: Option<u8>| {
            let id = id.map(|byte| UnitId([byte; 32]));
            Some(UnitInfo {
                group: 0,
                first: 10,
                last,
                id,
                payload_bytes: 1,
                file_bytes: 1,
                is_compressed: false,
                is_offloaded: false,
            })
        };
        let other = |id: &[u8]| v1::PeerNewestUnit { last: 19, id: id.to_vec().into() };
        for (what, own, other, expected) in [
            ("the same", own(19, Some(1)), other(&[1; 32]), Some(false)),
            ("other records", own(19, Some(2)), other(&[1; 32]), Some(true)),
            ("cut elsewhere", own(25, Some(1)), other(&[1; 32]), Some(true)),
            ("not archived here yet", None, other(&[1; 32]), None),
            ("the id is lost here", own(19, None), other(&[1; 32]), None),
            ("no id was sent", own(19, Some(1)), other(&[1; 5]), None),
        ] {
            assert_eq!(units_differ(own, &other), expected, "{what}");
        }
    }
}
