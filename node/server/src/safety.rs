//! Puts a node's questions to [`tercet_health`]: whether payments are accepted, whether it counts as a voter, and whether a change would stop
//! them.
//!
//! Invariants: a change is refused only if it takes away a voter that class city needs, because a stolen key of the remote site must be denied
//! even though class geo stops; metrics and probes ask no other node.

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use futures::future::join_all;
use tercet_health::{Group, Member, Safety, State, confirm, own_state, sites_without};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tokio::time::{Instant, sleep, timeout};

use crate::access::Table;
use crate::node::Node;
use crate::requests::forward::forwarded;

/// Time limit for another node's status.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a check waits for voters to answer and to catch up. A client gives a call five seconds.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);
/// A probe waits so often, and so long each time, for the node to apply what was acknowledged. Kubernetes gives it a second.
const PROBE_PAUSES: u32 = 6;
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A new access table is waited for so long to reach every site, with this pause between two looks.
const SPREAD_LIMIT: Duration = Duration::from_millis(500);
const SPREAD_PAUSE: Duration = Duration::from_millis(20);

/// The topology's nodes, of which only this one has a status.
pub(crate) fn own_views(node: &Node, status: v1::NodeStatus) -> Vec<NodeView> {
    let mut status = Some(status);
    let view = |info: v1::NodeInfo| {
        let status = status.take_if(|status| status.node_id == info.id).ok_or_else(String::new);
        NodeView { info, status }
    };
    node.topology.to_info().nodes.into_iter().map(view).collect()
}

/// The statuses of all nodes.
async fn all_views(node: &Node) -> Vec<NodeView> {
    let ask = |id| async move {
        let (mut admin, request) =
            (node.peers.admin(id).ok()?, forwarded(&node.peers, v1::GetStatusRequest {}, 0));
        Some(timeout(ANSWER_TIMEOUT, admin.get_status(request)).await.ok()?.ok()?.into_inner())
    };
    let view = |info: v1::NodeInfo| async move {
        let status = if info.id == node.id() { Some(node.status()) } else { ask(info.id).await };
        NodeView { info, status: status.ok_or_else(String::new) }
    };
    join_all(node.topology.to_info().nodes.into_iter().map(view)).await
}

/// What this node's own status says. Only the groups that it leads have a leader there.
fn own(node: &Node, status: v1::NodeStatus) -> Safety {
    Safety::of(&own_views(node, status), None)
}

/// Whether this node in every group votes, takes entries, and applies within a moment what its leader has acknowledged.
pub(crate) async fn is_caught_up_voter(node: &Node) -> bool {
    // Before its recovery a node may not have heard from its leader how far the log goes.
    if !node.groups.running().iter().all(|group| group.is_recovered()) {
        return false;
    }
    let acknowledged = |group: &v1::GroupStatus| group.classes.iter().map(|class| class.acknowledged).max();
    let mut status = node.status();
    let goals: Vec<u64> = status.groups.iter().map(|group| acknowledged(group).unwrap_or(0)).collect();
    for _ in 0..PROBE_PAUSES {
        let states = status.groups.iter().zip(&goals).map(|(group, goal)| own_state(&status, group, *goal));
        if !matches!(states.max(), Some(State::Behind(_))) {
            break;
        }
        sleep(PROBE_PAUSE).await;
        status = node.status();
    }
    status.groups.iter().zip(goals).all(|(group, goal)| {
        let votes = group.voter_ids.contains(&status.node_id) && !group.leaving_ids.contains(&status.node_id);
        votes && own_state(&status, group, goal) == State::CaughtUp
    })
}

/// The voters that count in a group, besides some.
fn others(group: &Group, besides: &BTreeSet<u64>) -> String {
    let left =
        group.members.iter().filter(|member| group.counts_on(member.id) && !besides.contains(&member.id));
    let left: Vec<&str> = left.map(|member| member.name.as_str()).collect();
    let left = if left.is_empty() { "no voter".to_owned() } else { format!("only {}", left.join(", ")) };
    format!("it would stop payments: in group {}, {left} would be in contact and caught up", group.number)
}

/// Checks that payments go on when a voter has left a group that this node leads. The group itself counts every voter that answers, also one
/// that is far behind or has a full disk.
///
/// # Errors
/// MEMBER_REFUSED.
pub(crate) async fn ensure_removable(node: &Node, group: u32, voter: u64) -> Result<(), Refusal> {
    let leaving = BTreeSet::from([voter]);
    let objection = |safety: &Safety| {
        let group = safety.groups.iter().find(|known| known.number == group)?;
        let is_miscounted = |one: &Member| one.votes && !matches!(one.state, State::CaughtUp | State::Silent);
        let stops = group.could_place_without(&leaving, true) == Some(false);
        (stops && group.counts_on(voter) && group.members.iter().any(is_miscounted))
            .then(|| others(group, &leaving))
    };
    if objection(&own(node, node.status())).is_none() {
        return Ok(());
    }
    let goes_on = |safety: &Safety| {
        safety
            .groups
            .iter()
            .any(|known| known.number == group && known.could_place_without(&leaving, true) == Some(true))
    };
    let (safety, _) = confirm(|| ready(own_views(node, node.status())), goes_on, CONFIRM_LIMIT).await;
    objection(&safety).map_or(Ok(()), |why| {
        Err(Refusal::new(Reason::MemberRefused, "node", format!("{why}; it can be forced")))
    })
}

/// Waits a moment for a table to reach every site, and says whether it has. Runs on the leader of group 0.
pub(crate) async fn reaches_every_site(node: &Node, version: u64) -> bool {
    let began = Instant::now();
    while began.elapsed() < SPREAD_LIMIT {
        if sites_without(&own_views(node, node.status()), version).is_some_and(|sites| sites.is_empty()) {
            return true;
        }
        sleep(SPREAD_PAUSE).await;
    }
    false
}

/// Checks that payments go on without the nodes whose present certificates a table denies. Runs on the leader of group 0.
///
/// # Errors
/// ACCESS_REFUSED.
pub(crate) async fn ensure_deniable(node: &Node, table: &Table) -> Result<(), Refusal> {
    let is_named = |id: &u64| table.denies_some_of(&Who::Node(*id));
    if !node.membership().members.iter().any(is_named) {
        return Ok(());
    }
    // A node whose certificate is not known may have the one that is denied.
    let is_denied = |view: &&NodeView| match view.status.as_ref().map(|status| &status.certificate) {
        Ok(Some(certificate)) => table.denies(&Who::Node(view.info.id), &certificate.serial),
        Ok(None) => false,
        Err(_) => is_named(&view.info.id),
    };
    let denied: BTreeSet<u64> =
        all_views(node).await.iter().filter(is_denied).map(|view| view.info.id).collect();
    let goes_on = |group: &Group| group.could_place_without(&denied, false) == Some(true);
    let (safety, _) =
        confirm(|| all_views(node), |safety| safety.groups.iter().all(goes_on), CONFIRM_LIMIT).await;
    let is_lost = |one: &Member| one.votes && one.state != State::Silent && denied.contains(&one.id);
    let is_hit = |group: &&Group| !goes_on(group) && group.members.iter().any(is_lost);
    safety.groups.iter().find(is_hit).map_or(Ok(()), |group| {
        let why = format!(
            "{}; start the others first, or give the denied node a new certificate, unless it is to be denied by force",
            others(group, &denied)
        );
        Err(Refusal::new(Reason::AccessRefused, "toml", why).because(Cause::DenialStopsGroup))
    })
}
