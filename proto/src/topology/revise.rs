//! How the cluster's topology follows a file and the members: sites, zones and nodes are added and retired, and roles change.
//!
//! A node is *retired* when it is no member and the file lacks it; so is a zone or a site that the file lacks, with only such nodes.
//!
//! Invariants: the cluster's copy forgets no site, zone or node, because old parts of the log name them, and so their names and ids are
//! never used for something else; a node that has voted never becomes a plain learner again, so the copy tells which sites have held
//! class `geo`.

use std::collections::BTreeSet;

use super::compare::{NODE_ADDED, NODE_ROLE, SITES};
use super::{Agreed, AgreedNode, Difference, Role, Zone, differences, may_follow};
use crate::reason::Reason;
use crate::refusal::{Cause, Refusal};

/// The members of the cluster's groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The nodes that vote.
    pub voters: BTreeSet<u64>,
    /// The nodes that vote in a group or receive its log.
    pub members: BTreeSet<u64>,
}

/// What a file makes of the cluster's topology.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// The cluster's next topology.
    pub next: Agreed,
    /// The changes, for people. Empty exactly if there are none.
    pub changed: Vec<String>,
}

/// Checks that the cluster's topology may change from `now` to `next`, in one step or in several.
///
/// # Errors
/// Every difference that no command may make.
pub fn may_revise(now: &Agreed, next: &Agreed) -> Result<(), Vec<Difference>> {
    let Err(mut refused) = may_follow(now, next) else { return Ok(()) };
    let keeps_sites = now.sites.iter().all(|site| next.sites.contains(site));
    let keeps_roles = now.nodes.iter().all(|node| {
        node.role == Role::Learner || next.node(node.id).is_none_or(|next| next.role != Role::Learner)
    });
    refused.retain(|Difference { rule, .. }| {
        !(*rule == &NODE_ADDED || *rule == &SITES && keeps_sites || *rule == &NODE_ROLE && keeps_roles)
    });
    if refused.is_empty() { Ok(()) } else { Err(refused) }
}

/// Makes a file's content the topology that follows `now`.
///
/// # Errors
/// Every field that is in the way, and what to do about it.
pub fn revise(now: &Agreed, file: &Agreed, membership: &Membership) -> Result<Revision, Refusal> {
    let (mut to_promote, mut to_remove) = (Vec::new(), Vec::new());
    let mut next = file.clone();
    let mut refused = Vec::new();
    for node in &mut next.nodes {
        let votes = membership.voters.contains(&node.id);
        node.role = match (now.node(node.id).map_or(Role::Learner, |known| known.role), node.role) {
            _ if votes => Role::Voter,
            (Role::Voter, Role::Learner) => Role::Former,
            (Role::Learner, Role::Voter) => {
                let name = &node.name;
                refused.push(format!(
                    "nodes[{name}].role: {name} does not vote: declare it as a learner until it is promoted"
                ));
                to_promote.push(name.clone());
                Role::Learner
            }
            (known, _) => known,
        };
    }
    for node in now.nodes.iter().filter(|node| file.node(node.id).is_none()) {
        let name = &node.name;
        if membership.members.contains(&node.id) {
            refused.push(format!("nodes[{name}]: the file lacks it, and it is a member"));
            to_remove.push(name.clone());
        }
        let role = if node.role == Role::Voter { Role::Former } else { node.role };
        next.nodes.push(AgreedNode { role, ..node.clone() });
    }
    let mut last = file.zones.iter().map(|zone| zone.leader_preference).max().unwrap_or(0);
    for zone in now.zones.iter().filter(|zone| !file.has_zone(&zone.name)) {
        last = last.saturating_add(1);
        next.zones.push(Zone { leader_preference: last, ..zone.clone() });
    }
    next.sites.extend(now.sites.iter().filter(|site| !file.sites.contains(site)).cloned());
    next.nodes.sort_unstable_by_key(|node| node.id);
    next.zones.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    next.sites.sort_unstable();
    if let Err(fixed) = may_revise(now, &next) {
        let never =
            |one: &Difference| format!("this never changes: {}", one.between("the file", "the cluster"));
        refused.extend(fixed.iter().map(never));
    }
    if !refused.is_empty() {
        let mut refusal = Refusal::new(Reason::TopologyRefused, "topology", refused.join("; "));
        for (key, names) in [("to_promote", to_promote), ("to_remove", to_remove)] {
            if !names.is_empty() {
                refusal = refusal.because(Cause::MembersDiffer).with(key, names.join(","));
            }
        }
        return Err(refusal);
    }
    Ok(Revision { changed: changes(now, &next, file), next })
}

fn changes(now: &Agreed, next: &Agreed, file: &Agreed) -> Vec<String> {
    let in_file = |agreed: &Agreed| agreed.without_retired(file, |_| false);
    let found = differences(&in_file(next), &in_file(now));
    let mut changed: Vec<String> =
        found.iter().map(|one| one.between("the file", "the cluster before")).collect();
    // A retired zone has no round trips.
    let was_in_use = |zone: &&Zone| now.rtt_us.keys().any(|(a, b)| *a == zone.name || *b == zone.name);
    let zones = now.zones.iter().filter(|zone| !file.has_zone(&zone.name)).filter(was_in_use);
    changed.extend(zones.map(|zone| format!("zones[{}], of site {}: retired", zone.name, zone.site)));
    let is_retired = |node: &&AgreedNode| file.node(node.id).is_none() && next.node(node.id) != Some(node);
    changed.extend(now.nodes.iter().filter(is_retired).map(|node| format!("nodes[{}]: retired", node.name)));
    if changed.is_empty() && next != now {
        changed.push("the order of the retired zones".into());
    }
    changed
}

impl Agreed {
    fn has_zone(&self, name: &str) -> bool {
        self.zones.iter().any(|zone| zone.name == name)
    }

    /// This topology without the nodes, zones and sites that are retired; see the module's description.
    #[must_use]
    pub fn without_retired(&self, file: &Self, is_member: impl Fn(u64) -> bool) -> Self {
        let mut rest = self.clone();
        rest.nodes.retain(|node| file.node(node.id).is_some() || is_member(node.id));
        rest.zones
            .retain(|zone| file.has_zone(&zone.name) || rest.nodes.iter().any(|node| node.zone == zone.name));
        rest.sites
            .retain(|site| file.sites.contains(site) || rest.zones.iter().any(|zone| zone.site == *site));
        let is_left = |name: &String| rest.zones.iter().any(|zone| zone.name == *name);
        rest.rtt_us.retain(|(a, b), _| is_left(a) && is_left(b));
        rest
    }

    /// This topology with `voters` as voters, and with the node that an operator has `removed` as a former one if it was a voter.
    /// Other voters keep their role while they do not vote: they are being replaced, or a takeover has left them out.
    #[must_use]
    pub fn with_roles(&self, voters: &BTreeSet<u64>, removed: Option<u64>) -> Self {
        let mut next = self.clone();
        for node in &mut next.nodes {
            if voters.contains(&node.id) {
                node.role = Role::Voter;
            } else if removed == Some(node.id) && node.role == Role::Voter {
                node.role = Role::Former;
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Node, Site, Topology};

    fn founding() -> Topology {
        Topology::default_on(7_000).unwrap()
    }

    /// With d1 as a learner in zone d of site north.
    fn grown() -> Topology {
        let mut file = founding();
        file.sites.push(Site { name: "north".into() });
        file.zones.push(Zone { name: "d".into(), site: "north".into(), leader_preference: 4 });
        let like = file.nodes[4].clone();
        file.nodes.push(Node { id: 6, name: "d1".into(), zone: "d".into(), role: Role::Learner, ..like });
        file.timing.rtt_ms.extend(["a-d", "b-d", "c-d"].map(|pair| (pair.to_owned(), 30.0)));
        file
    }

    /// With d1 in the place of c1.
    fn moved() -> Topology {
        let mut file = grown();
        file.sites.retain(|site| site.name != "west");
        file.zones.retain(|zone| zone.name != "c");
        file.nodes.retain(|node| node.name != "c1");
        file.timing.rtt_ms.retain(|pair, _| !pair.contains('c'));
        file.nodes[4].role = Role::Voter;
        file
    }

    fn voting(voters: &[u64]) -> Membership {
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        Membership { members: voters.clone(), voters }
    }

    #[test]
    fn a_site_is_added_and_another_one_retired() {
        let first = founding().agreed();
        let second = revise(&first, &grown().agreed(), &voting(&[1, 2, 3, 4, 5])).unwrap().next;
        assert_eq!(second, grown().agreed());
        assert!(may_follow(&first, &second).is_err(), "a new site needs level 2");

        let early = revise(&second, &moved().agreed(), &voting(&[1, 2, 3, 4, 5])).unwrap_err();
        assert_eq!(early.cause(), Some(Cause::MembersDiffer));
        assert_eq!([&early.metadata["to_promote"], &early.metadata["to_remove"]], ["d1", "c1"]);

        let members = voting(&[1, 2, 3, 4, 6]);
        let Revision { next, changed } = revise(&second, &moved().agreed(), &members).unwrap();
        assert!(changed.contains(&"zones[c], of site west: retired".to_owned()), "{changed:?}");
        assert_eq!([5, 6].map(|id| next.node(id).unwrap().role), [Role::Former, Role::Voter]);
        assert_eq!(Agreed::decode(&next.encode()), Ok(next.clone()));
        assert_eq!(next.without_retired(&moved().agreed(), |_| false), moved().agreed());
        assert_eq!(may_revise(&first, &next), Ok(()), "a node may miss the steps between");

        let again = revise(&next, &moved().agreed(), &members).unwrap();
        assert_eq!(again, Revision { next, changed: Vec::new() });
    }

    #[test]
    fn what_was_retired_is_not_used_for_something_else() {
        let members = voting(&[1, 2, 3, 4, 6]);
        let now = revise(&grown().agreed(), &moved().agreed(), &members).unwrap().next;
        let refused = |edit: fn(&mut Topology)| {
            let mut file = grown();
            file.nodes[4].role = Role::Learner;
            edit(&mut file);
            revise(&now, &file.agreed(), &members).err().map(|refusal| refusal.message).unwrap_or_default()
        };
        assert_eq!(refused(|_| ()), "", "it may come back as it was");
        assert!(refused(|file| file.nodes[4].id = 7).contains("nodes[c1].id"));
        assert!(refused(|file| file.nodes[4].name = "c2".into()).contains("nodes[id = 5].name"));
        assert!(refused(|file| file.zones[2].site = "east".into()).contains("zones[c].site"));
        assert!(may_revise(&now, &moved().agreed()).is_err(), "nothing is forgotten");
        let mut learner = now.clone();
        learner.nodes[4].role = Role::Learner;
        assert!(may_revise(&now, &learner).is_err(), "nor that a node has voted");
    }

    #[test]
    fn only_a_removal_ends_the_role_of_a_voter() {
        let roles = |agreed: Agreed| agreed.nodes.iter().map(|node| node.role).collect::<Vec<_>>();
        let (now, alone) = (grown().agreed(), BTreeSet::from([6]));
        assert_eq!(roles(now.with_roles(&alone, None)), [Role::Voter; 6]);
        assert_eq!(roles(now.with_roles(&alone, Some(5)))[4], Role::Former);
        assert_eq!(roles(now.with_roles(&BTreeSet::new(), Some(6)))[5], Role::Learner);
    }
}
