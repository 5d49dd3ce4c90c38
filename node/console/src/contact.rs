//! Tells a node that is out of contact from one that only lacks its link to the leader. Pure.
//!
//! Invariant: nodes report their dead links one by one, seconds apart. So a link without a report proves nothing until the first reports
//! are old, and until then a node that its leader misses is out of contact.

use tercet_health::contact_timeout_ms;
use tercet_proto::views::{self, NodeState, NodeView};

/// A probe gives up within two contact time-outs, and the console hears of it within this time.
const REPORT_DELAY_MS: u64 = 600;

/// How the cluster reaches a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contact {
    /// It answers the console, belongs to the present epoch, and is not missed.
    Kept,
    /// Its leader misses it, but a datacenter that follows the leader reaches it.
    MissesLeader,
    Lost,
}

/// `is_heard` is the leaders' word on a node. None: there is none.
pub(crate) fn judge(
    views: &[NodeView],
    node: &NodeView,
    is_heard: impl Fn(&NodeView) -> Option<bool>,
) -> Contact {
    let up: Vec<&NodeView> = views.iter().filter(|view| views::state(views, view) == NodeState::Up).collect();
    match is_heard(node) {
        _ if views::state(views, node) != NodeState::Up => Contact::Lost,
        Some(true) => Contact::Kept,
        None if is_isolated(views, &up, node) => Contact::Lost,
        None => Contact::Kept,
        Some(false) => {
            let (followers, mut missed): (Vec<&NodeView>, Vec<&NodeView>) =
                up.into_iter().partition(|view| is_heard(view) == Some(true));
            missed.retain(|view| view.info.zone == node.info.zone);
            if are_reached(&missed, &followers) { Contact::MissesLeader } else { Contact::Lost }
        }
    }
}

pub(crate) fn is_dead(views: &[NodeView], one: &NodeView, other: &NodeView) -> bool {
    !(views::reaches(views, one.info.id, other.info.id) && views::reaches(views, other.info.id, one.info.id))
}

/// Whether no voter outside a node's datacenter reaches it, and those voters are most of the nodes. Only voters report links.
fn is_isolated(views: &[NodeView], up: &[&NodeView], node: &NodeView) -> bool {
    let outside = up.iter().copied().filter(|other| other.info.zone != node.info.zone);
    let (dead, others): (Vec<&NodeView>, Vec<&NodeView>) =
        outside.partition(|other| is_dead(views, node, other));
    2 * dead.len() > up.len()
        && others.iter().flat_map(|other| &other.status).all(|status| status.links.is_empty())
}

/// For how long each link between two sets of nodes has been silent, as either end reports it.
fn silences_ms(some: &[&NodeView], others: &[&NodeView]) -> Vec<u64> {
    let mut silences = Vec::new();
    for (from, to) in [(some, others), (others, some)] {
        let links = from.iter().flat_map(|view| &view.status).flat_map(|status| &status.links);
        let between = links.filter(|link| to.iter().any(|view| view.info.id == link.node_id));
        silences.extend(between.map(|link| link.silent_ms));
    }
    silences
}

/// Whether the followers of some datacenter still answer all of `missed`, long after other links have fallen silent.
fn are_reached(missed: &[&NodeView], followers: &[&NodeView]) -> bool {
    let groups = missed.iter().flat_map(|view| &view.status).flat_map(|status| &status.groups);
    let reported_ms =
        groups.map(contact_timeout_ms).max().unwrap_or(0).saturating_mul(2).saturating_add(REPORT_DELAY_MS);
    let answers = |zone: &str| {
        let there: Vec<&NodeView> = followers.iter().copied().filter(|view| view.info.zone == zone).collect();
        silences_ms(missed, &there).into_iter().max() == Some(0)
    };
    silences_ms(missed, followers).into_iter().any(|ms| ms >= reported_ms)
        && followers.iter().any(|view| answers(&view.info.zone))
}
