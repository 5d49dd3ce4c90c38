//! Resolves the target of a step to nodes and links, at the moment when its fault begins.
//!
//! Invariant: a resolved fault affects at least one remaining node, or at least one link for each of its wires.

use tercet_testbed::proxy::Endpoint;

use crate::blow::{Blow, Target, Wire};
use crate::cluster::process::ProcessCluster;
use crate::error::ClusterError;
use crate::members::{Member, Members};
use crate::scenario::Step;
use crate::scenario::grey::Grey;

type Pairs = Vec<(Endpoint, Endpoint)>;

/// A fault with its targets, as they were resolved when it began.
#[derive(Debug, Clone)]
pub(super) struct Aimed {
    pub(super) number: u64,
    pub(super) blow: Blow,
    pub(super) grey: Grey,
    pub(super) hit: Vec<Member>,
    pub(super) pairs: Pairs,
    pub(super) what: String,
}

impl Aimed {
    /// The error for a fault that did not happen as written.
    pub(super) fn failed(&self, why: impl std::fmt::Display) -> ClusterError {
        ClusterError::Harness(format!("fault {} ({}) {why}", self.number, self.what))
    }
}

/// Resolves the targets of a step.
pub(super) async fn aim(
    cluster: &ProcessCluster,
    number: u64,
    step: &Step,
    grey: Grey,
) -> Result<Aimed, ClusterError> {
    let members = cluster.members();
    let needs_leader = match &step.target {
        Target::Leader | Target::LeaderZone => true,
        Target::Wires(wires) => wires.iter().any(Wire::needs_leader),
        Target::Node(_) | Target::Zone(_) | Target::All => false,
    };
    let leader = if needs_leader { Some(cluster.leader().await?) } else { None };
    let Some((hit, pairs)) = select(&step.target, members, leader, &cluster.gone()) else {
        let leads = leader.map(|leader| format!(" while {} leads", leader.name)).unwrap_or_default();
        return Err(ClusterError::Harness(format!(
            "fault {number} selects no remaining node or link for one of its names{leads}"
        )));
    };
    let what = describe(step, grey, &hit, members, leader);
    Ok(Aimed { number, blow: step.blow, grey, hit, pairs, what })
}

/// The nodes and links of a target, without wiped nodes. `None` if the target, or one of its wires, selects nothing.
fn select(
    target: &Target,
    members: &Members,
    leader: Option<&Member>,
    gone: &[&Member],
) -> Option<(Vec<Member>, Pairs)> {
    let is_gone = |end: Endpoint| gone.iter().any(|member| member.endpoint() == end);
    if let Target::Wires(wires) = target {
        let mut pairs = Vec::new();
        for wire in wires {
            let before = pairs.len();
            let all = wire.pairs(members, leader).into_iter();
            pairs.extend(all.filter(|(from, to)| !is_gone(*from) && !is_gone(*to)));
            if pairs.len() == before || wire.flaw_with(members, leader).is_some() {
                return None;
            }
        }
        pairs.sort_unstable();
        pairs.dedup();
        return (!pairs.is_empty()).then_some((Vec::new(), pairs));
    }
    let is_hit = |member: &&Member| match target {
        Target::Node(node) => member.name == *node,
        Target::Zone(zone) => member.zone == *zone,
        Target::All => true,
        Target::Leader => leader == Some(*member),
        Target::LeaderZone => leader.is_some_and(|leader| leader.zone == member.zone),
        Target::Wires(_) => false,
    };
    let hit: Vec<Member> =
        members.iter().filter(is_hit).filter(|member| !gone.contains(member)).cloned().collect();
    (!hit.is_empty()).then_some((hit, Vec::new()))
}

/// A description for people: `blackhole a1, a2 <-> clients, b1`.
fn describe(step: &Step, grey: Grey, hit: &[Member], members: &Members, leader: Option<&Member>) -> String {
    let objects: Vec<String> = match &step.target {
        Target::Wires(wires) => wires.iter().map(|wire| wire.describe(members, leader)).collect(),
        _ => vec![hit.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")],
    };
    let verb = grey.loss.map_or(step.blow.verb().into(), |loss| format!("drop {loss} of"));
    let mut text = format!("{verb} {}", objects.join("; "));
    if let Some(flap) = step.blow.flap().or(grey.stutter) {
        text.push_str(&format!(", every {flap:?}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tercet_testbed::proxy::LinkFault;

    use super::*;
    use crate::scenario::When;

    fn said(blow: Blow, target: Target) -> String {
        let members = Members::default_five();
        let step = Step {
            when: When::At(Duration::ZERO),
            on_acknowledgement: false,
            blow,
            target,
            lasts: None,
            writes: None,
            gap_at_most: None,
            leader_changes_at_most: None,
        };
        let hit: Vec<Member> = members.of_zone("a").cloned().collect();
        describe(&step, Grey::default(), &hit, &members, members.node("b1"))
    }

    #[test]
    fn faults_are_said_in_words() {
        let members = Members::default_five();
        assert_eq!(said(Blow::Kill, Target::Zone("a".into())), "kill a1, a2");
        assert_eq!(said(Blow::PowerLoss, Target::Zone("a".into())), "cut the power of a1, a2");
        let flap = Some(Duration::from_millis(200));
        let wires = ["leader -> c", "a1 <-> clients"].map(|text| Wire::parse(text, &members).unwrap());
        assert_eq!(
            said(Blow::Link { fault: LinkFault::Blackhole, flap }, Target::Wires(wires.to_vec())),
            "blackhole b1 -> c1; a1 <-> clients, every 200ms"
        );
    }

    #[test]
    fn a_fault_must_select_something_with_the_actual_leader_and_the_remaining_nodes() {
        let members = Members::default_five();
        let links = |texts: &[&str]| {
            Target::Wires(texts.iter().map(|text| Wire::parse(text, &members).unwrap()).collect())
        };
        // b1 leads, and zone a is wiped. The numbers are those of the nodes and links that are selected.
        let gone: Vec<&Member> = members.of_zone("a").collect();
        let cases = [
            (Target::All, Some((3, 0))),
            (Target::LeaderZone, Some((2, 0))),
            (Target::Zone("a".into()), None),
            (links(&["leader <-> others"]), Some((0, 4))),
            (links(&["leader <-> b1"]), None),
            (links(&["b <-> c", "b <-> leader"]), None),
            (links(&["east <-> leader, c"]), None),
            (links(&["a <-> c"]), None),
        ];
        for (target, expected) in cases {
            let selected = select(&target, &members, members.node("b1"), &gone);
            assert_eq!(selected.map(|(nodes, pairs)| (nodes.len(), pairs.len())), expected, "{target:?}");
        }
    }
}
