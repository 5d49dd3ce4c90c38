//! The nodes that a takeover has given up, and that are not known to be fenced. They may still acknowledge entries, so they raise an alarm, and
//! are sent the takeover record in a way that asks less of them than a greeting does.
//!
//! Invariants: the set grows only when a node pledges; a node leaves it only when it says that it is fenced, answers in the present epoch, or is
//! declared destroyed; the members of an epoch pass that on to each other.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tokio::time::timeout;

use super::{Answers, greeting, refused, round_trip};
use crate::epoch::{Epoch, Record, Standing};
use crate::level;
use crate::replica::Replica;

/// Time limit for a new connection, its handshake and the answer, besides their round trips.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether this node takes part in an epoch that a takeover has begun.
fn has_taken_over(node: &Replica) -> bool {
    let state = node.epochs.state();
    state.standing == Standing::Member && state.record.is_some()
}

/// The nodes that raise the alarm on this node.
#[must_use]
pub fn nodes(node: &Replica) -> BTreeSet<u64> {
    node.epochs.keeper.unfenced().filter(|_| has_taken_over(node)).unwrap_or_default()
}

/// The set for the answer to a greeting.
pub(super) fn to_wire(node: &Replica) -> Option<v1::PeerVoters> {
    let known = node.epochs.keeper.unfenced().filter(|_| has_taken_over(node))?;
    Some(v1::PeerVoters { node_ids: known.into_iter().collect() })
}

/// The nodes that may take part in the epoch which a takeover ends, as far as this node knows.
fn members(node: &Replica) -> BTreeSet<u64> {
    let mut members: BTreeSet<u64> =
        (0..node.groups.count()).flat_map(|group| node.electorate(group).everybody()).collect();
    if members.is_empty() {
        members.extend(node.topology.voters().map(|voter| voter.id));
    }
    members.extend(node.groups.running().iter().flat_map(|group| group.members().learners));
    members
}

/// Adds the nodes that a takeover gives up. Call this before the groups stop, because they know the members.
pub(super) fn on_pledge(node: &Replica, chosen: &Record) {
    let mut given_up = members(node);
    given_up.extend(&chosen.left_out);
    node.epochs.keeper.change_unfenced(&|known| {
        let known = known.get_or_insert_default();
        known.extend(&given_up);
        known.retain(|id| chosen.survivors.iter().all(|survivor| survivor.node != *id));
    });
}

/// Applies a change that may only shrink the set, and reports when that becomes empty.
fn shrink(node: &Replica, change: &dyn Fn(&mut Option<BTreeSet<u64>>)) {
    if !has_taken_over(node) {
        return;
    }
    let was_open = !nodes(node).is_empty();
    // Checked again under the keeper's lock: a pledge may come at any moment.
    node.epochs.keeper.change_unfenced(&|known| {
        if has_taken_over(node) {
            change(known);
        }
    });
    if was_open && has_taken_over(node) && nodes(node).is_empty() {
        node.event(0, "all_fenced", "no node that the takeover has given up can acknowledge any more".into());
    }
}

/// A node has said that it is fenced.
pub(super) fn on_fenced(node: &Replica, fenced: u64) {
    shrink(node, &|known| known.iter_mut().for_each(|known| known.retain(|id| *id != fenced)));
}

/// What an answer from `peer` shows of the set of a node in `epoch`. Pure.
fn learn(known: &mut Option<BTreeSet<u64>>, epoch: Epoch, peer: u64, answer: &v1::HelloResponse) {
    let Some(other) = answer.header.as_ref().map(Epoch::named_by) else { return };
    if let Some(told) = answer.unfenced.as_ref().filter(|_| other == epoch) {
        let told: BTreeSet<u64> = told.node_ids.iter().copied().collect();
        *known = Some(known.as_ref().map_or_else(|| told.clone(), |known| known & &told));
    }
    // A version that does not say whether it is fenced has the record now.
    let is_harmless = other == epoch || answer.fenced.unwrap_or(other.number < epoch.number);
    if let Some(known) = known.as_mut().filter(|_| is_harmless) {
        known.remove(&peer);
    }
}

/// Processes answers to greetings.
pub(super) fn on_answers(node: &Replica, answers: &Answers) {
    let epoch = node.epochs.state().epoch;
    shrink(node, &|known| answers.iter().for_each(|(peer, answer)| learn(known, epoch, *peer, answer)));
}

/// Sends the takeover record to every node of the set. Returns the answers.
pub(super) async fn send_record(node: &Replica) -> Answers {
    let (peers, limit) = (&node.params.peers, DELIVERY_TIMEOUT + round_trip(node) * 5);
    let sent = nodes(node).into_iter().map(|id| async move {
        let mut request = greeting(node, id);
        // A node that was given up must be fenced whichever version it runs, and every version speaks this level.
        request.header.iter_mut().for_each(|header| header.protocol_version = level::legacy::FORMED.into());
        Some((id, timeout(limit, peers.fence(id, request)).await.ok()?.ok()?))
    });
    join_all(sent).await.into_iter().flatten().collect()
}

/// Ends the alarm about nodes that will never run again. If one does, a greeting still fences it.
///
/// # Errors
/// TAKEOVER_REFUSED: there was no takeover, or a name is unknown or a member's.
pub(super) fn declare_destroyed(node: &Replica, names: &[String]) -> Result<(), Refusal> {
    if !has_taken_over(node) {
        return Err(refused("this node takes part in no epoch that a takeover has begun"));
    }
    let (open, members) = (nodes(node), node.group_zero()?.members());
    let id_of = |name: &String| {
        let known = open.iter().copied().find(|id| node.name_of(*id) == *name);
        match (known, node.topology.node(name)) {
            (Some(id), _) => Ok(id),
            (None, Some(other))
                if members.voters.contains(&other.id) || members.learners.contains(&other.id) =>
            {
                Err(refused(format!("{name} is a member of this epoch"))
                    .because(Cause::NodeIsMember)
                    .with("node", name))
            }
            (None, Some(other)) => Ok(other.id),
            (None, None) => Err(refused(format!("there is no node {}", quote(name)))),
        }
    };
    let destroyed = names.iter().map(id_of).collect::<Result<Vec<u64>, Refusal>>()?;
    destroyed.into_iter().for_each(|id| on_fenced(node, id));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_ends_only_on_evidence() {
        let own = Epoch { number: 2, id: [2; 16] };
        let answer = |epoch: Epoch, fenced, unfenced: Option<&[u64]>| v1::HelloResponse {
            header: Some(v1::Header {
                epoch: epoch.number,
                epoch_id: epoch.id_on_the_wire(),
                ..Default::default()
            }),
            fenced,
            unfenced: unfenced.map(|ids| v1::PeerVoters { node_ids: ids.to_vec() }),
            ..Default::default()
        };
        let all: Option<&[u64]> = Some(&[1, 2, 3]);
        type Ids<'r> = Option<&'r [u64]>;
        let rows: [(&str, Ids<'_>, v1::HelloResponse, Ids<'_>); 7] = [
            ("it goes on", all, answer(Epoch::FIRST, Some(false), None), all),
            ("it is fenced", all, answer(Epoch::FIRST, Some(true), None), Some(&[2, 3])),
            ("it has rejoined", all, answer(own, Some(false), None), Some(&[2, 3])),
            ("it knows of another one", all, answer(own, Some(false), Some(&[3, 4])), Some(&[3])),
            (
                "a rival's set says nothing",
                all,
                answer(Epoch { id: [9; 16], ..own }, Some(false), Some(&[])),
                all,
            ),
            ("a new member is told", None, answer(own, Some(false), Some(&[3])), Some(&[3])),
            ("and does not guess", None, answer(own, Some(false), None), None),
        ];
        let set = |ids: Option<&[u64]>| ids.map(|ids| ids.iter().copied().collect::<BTreeSet<u64>>());
        for (what, before, answer, after) in rows {
            let mut known = set(before);
            learn(&mut known, own, 1, &answer);
            assert_eq!(known, set(after), "{what}");
        }
    }
}
