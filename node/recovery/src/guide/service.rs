//! The stages that bring the service back: a takeover, the fencing and rejoining of the old nodes, and the failback.
//!
//! Invariant: no takeover is offered while the lost nodes show signs of life.

use std::collections::BTreeSet;

use tercet_ledger::epoch::{Epoch, Standing};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeView, steering};

use crate::control::Control;
use crate::error::Error;

/// Whether the cluster books payments.
pub enum Service<'v> {
    /// Every group has a leader. This is the status of the one of group 0.
    Up(&'v v1::NodeStatus),
    /// The node to ask for a takeover, and what it can do.
    Down(&'v NodeView, Takeover),
}

pub enum Takeover {
    /// The node has begun a takeover, which has to be finished.
    Begun,
    /// It cannot take over now, for the reason that it has given.
    Refused(String),
    /// It can take over with these choices.
    Possible { choices: v1::PlanTakeoverRequest, plan: Box<v1::TakeoverPlan> },
}

/// What the nodes that a takeover has given up have to do next.
pub enum Failback<'v> {
    /// They are not fenced yet. The nodes of `may_vote` are back, and need not wait for them.
    Fence { unfenced: Vec<&'v String>, may_vote: Vec<&'v NodeView> },
    /// They have to exchange their directories.
    Rejoin(Vec<&'v NodeView>),
    /// They have rejoined, and have to vote again.
    Vote(Vec<&'v NodeView>),
}

pub async fn look<'v>(client: &dyn Control, views: &'v [NodeView]) -> Result<Service<'v>, Error> {
    let has_leader = |group| views::leader_of(views, group).is_some_and(|(_, status)| status.leader_id != 0);
    let leader = steering(views).filter(|_| views::groups(views).into_iter().all(has_leader));
    if let Some(leader) = leader.filter(|leader| has_majorities(views, leader)) {
        return Ok(Service::Up(leader));
    }
    let survivor = survivor(views).ok_or(Error::NoAnswer)?;
    let takeover = takeover(client, views, survivor).await?;
    // A leader keeps its role after it has lost its majority. But it may also reach voters that the operator does not.
    if let (Some(leader), Takeover::Refused(_)) = (leader, &takeover) {
        let node = views.iter().find(|view| view.info.name == leader.node).unwrap_or(survivor);
        if client.at(&node.info)?.recovery(v1::GetRecoveryRequest::default()).await.is_ok() {
            return Ok(Service::Up(leader));
        }
    }
    Ok(Service::Down(survivor, takeover))
}

/// Whether most voters of each group answer, and take part.
fn has_majorities(views: &[NodeView], leader: &v1::NodeStatus) -> bool {
    views::groups(views).into_iter().filter_map(|group| views::leader_of(views, group)).all(|(_, group)| {
        let answering =
            views.iter().filter(|view| takes_part(view, leader) && group.voter_ids.contains(&view.info.id));
        answering.count() * 2 > group.voter_ids.len()
    })
}

/// The node to ask for a takeover: one with the newest history, and among those one whose logs are intact and reach furthest.
fn survivor(views: &[NodeView]) -> Option<&NodeView> {
    let rank = |status: &v1::NodeStatus| {
        let has_logs = status.groups.iter().all(|group| group.last_index > 0 && group.copy.is_none());
        let is_intact = status.groups.iter().all(|group| group.role() != Some(GroupRole::Quarantined));
        (
            has_logs,
            status.epoch,
            status.standing() == Some(Standing::Pledged),
            is_intact,
            status.groups.first().map(|group| group.last_index),
        )
    };
    views.iter().filter(|view| view.status.is_ok()).max_by_key(|view| view.status.as_ref().ok().map(rank))
}

/// The silent voter of the surviving site that a refused plan has to give up explicitly. `without` are given up already.
///
/// A node of release 0.5.0 names no cause. It asks for this at a site without a majority of the voters, so the operator's view stands in
/// for its own. If it does hear that voter, its next plan shows a sign of life.
fn to_give_up(
    refusal: &Refusal,
    views: &[NodeView],
    survivor: &v1::NodeInfo,
    without: &[String],
) -> Option<String> {
    let is_new = |node: &&String| !without.contains(node);
    if let Some(cause) = refusal.cause() {
        return refusal.metadata.get("node").filter(|_| cause == Cause::VoterSilent).filter(is_new).cloned();
    }
    let voters = || views.iter().filter(|view| view.info.is_voter());
    let site = || voters().filter(|view| view.info.site == survivor.site);
    let is_remote = site().count() * 2 <= voters().count();
    site().filter(|view| is_remote && view.status.is_err()).map(|view| &view.info.name).find(is_new).cloned()
}

async fn takeover(client: &dyn Control, views: &[NodeView], survivor: &NodeView) -> Result<Takeover, Error> {
    let has_begun =
        |status: &v1::NodeStatus| matches!(status.standing(), Some(Standing::Pledged | Standing::Adopting));
    if survivor.status.as_ref().is_ok_and(has_begun) {
        return Ok(Takeover::Begun);
    }
    let client = client.at(&survivor.info)?;
    let mut choices = v1::PlanTakeoverRequest::default();
    loop {
        let plan = match client.plan_takeover(choices.clone()).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::TakeoverRefused => {
                let Some(silent) = to_give_up(&refusal, views, &survivor.info, &choices.without) else {
                    return Ok(Takeover::Refused(refusal.message));
                };
                choices.without.push(silent);
                continue;
            }
            // With TLS, a node that has started without a leader answers only after some seconds.
            Err(error @ ClientError::Unreachable { .. }) => return Ok(Takeover::Refused(error.to_string())),
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::Recovering => {
                return Ok(Takeover::Refused(refusal.message));
            }
            plan => plan?,
        };
        let loss = |group: &v1::TakeoverGroup| {
            Some(v1::AcceptedLoss { group: group.group, after_index: group.intact_index? })
        };
        let losses: Vec<_> = plan.groups.iter().filter_map(loss).collect();
        if choices.losses.is_empty() && !losses.is_empty() {
            choices.losses = losses;
        } else if plan.signs_of_life.is_empty() {
            return Ok(Takeover::Possible { choices, plan: Box::new(plan) });
        } else {
            return Ok(Takeover::Refused(plan.signs_of_life.join(", ")));
        }
    }
}

fn takes_part(view: &NodeView, leader: &v1::NodeStatus) -> bool {
    view.status
        .as_ref()
        .is_ok_and(|status| status.epoch == leader.epoch && status.standing() == Some(Standing::Member))
}

/// Whether a node answers, and is the leader of group 0 or one of its voters.
pub fn votes(view: &NodeView, leader: &v1::NodeStatus) -> bool {
    takes_part(view, leader)
        && (view.info.name == leader.node
            || leader.groups.iter().take(1).any(|group| group.voter_ids.contains(&view.info.id)))
}

/// The voters that do not answer. One of them may have taken over, and then this is the abandoned side.
pub fn silent_voters<'v>(views: &'v [NodeView], leader: &v1::NodeStatus) -> Vec<&'v NodeView> {
    let is_voter =
        |view: &NodeView| leader.groups.iter().any(|group| group.voter_ids.contains(&view.info.id));
    views.iter().filter(|view| view.status.is_err() && is_voter(view)).collect()
}

/// None: no node that a takeover has given up is missing any more.
pub fn failback<'v>(views: &'v [NodeView], leader: &'v v1::NodeStatus) -> Option<Failback<'v>> {
    let (epoch, groups) = (leader.epoch, views::groups(views));
    let leaders =
        || groups.iter().filter_map(|group| views::leader_of(views, *group)).map(|(_, status)| status);
    let has_old_log = |view: &NodeView| {
        !takes_part(view, leader)
            && view.status.iter().flat_map(|status| &status.groups).any(|group| group.last_index > 0)
    };
    // A voter has an old log if its machine was restored from a snapshot.
    let is_missing = |view: &&NodeView| {
        view.info.is_voter()
            && (has_old_log(view) || leaders().any(|group| !group.voter_ids.contains(&view.info.id)))
    };
    let missing: Vec<&NodeView> =
        views.iter().filter(is_missing).filter(|_| epoch > Epoch::FIRST.number).collect();
    let (absent, joining): (Vec<&NodeView>, Vec<&NodeView>) = missing.iter().partition(|view| {
        has_old_log(view) || groups.iter().any(|group| !views::is_member(views, *group, view.info.id))
    });
    let is_silent =
        |node: &&String| absent.iter().all(|view| view.info.name != **node || view.status.is_err());
    let unfenced: Vec<&String> = leader.unfenced.iter().filter(is_silent).collect();
    // The nodes that are back need not wait for the others.
    let absent: Vec<&NodeView> =
        absent.iter().filter(|view| !unfenced.contains(&&view.info.name)).copied().collect();
    if !absent.is_empty() {
        return Some(Failback::Rejoin(absent));
    }
    if unfenced.is_empty() {
        return (!joining.is_empty() || leaders().any(|group| group.alone))
            .then_some(Failback::Vote(joining));
    }
    let zones: BTreeSet<&str> =
        joining.iter().filter(|view| view.status.is_ok()).map(|view| view.info.zone.as_str()).collect();
    Some(Failback::Fence { unfenced, may_vote: if zones.len() > 1 { joining } else { Vec::new() } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voter_to_give_up_is_the_one_that_the_node_names_or_else_a_silent_one_of_the_remote_site() {
        let view = |(name, answers): (&str, bool)| NodeView {
            info: v1::NodeInfo {
                name: name.to_owned(),
                site: if name.starts_with('c') { "west" } else { "east" }.to_owned(),
                role: "voter".to_owned(),
                ..Default::default()
            },
            status: if answers { Ok(Default::default()) } else { Err("no answer".to_owned()) },
        };
        let views = [("c1", true), ("c2", false), ("a1", true), ("a2", false), ("b1", false)].map(view);
        let (c1, a1) = (&views[0].info, &views[2].info);
        let released = Refusal::new(Reason::TakeoverRefused, "", "give it up with --without b1");
        let named = |cause| released.clone().because(cause).with("node", "c3");
        for (what, refusal, survivor, without, expected) in [
            ("it is named", named(Cause::VoterSilent), c1, None, Some("c3")),
            ("it is named again", named(Cause::VoterSilent), c1, Some("c3"), None),
            ("another cause", named(Cause::PledgeMissing), c1, None, None),
            ("no cause", released.clone(), c1, None, Some("c2")),
            ("no cause, and none is left", released.clone(), c1, Some("c2"), None),
            ("no cause in the city", released.clone(), a1, None, None),
        ] {
            let without = Vec::from_iter(without.map(str::to_owned));
            assert_eq!(to_give_up(&refusal, &views, survivor, &without).as_deref(), expected, "{what}");
        }
    }
}
