//! The placement part of the status: the watermark of each class, whether and why a class is degraded, and the consequences of each
//! possible loss.
//!
//! Invariant: only the leader reports it, from its own knowledge; `placement::exposure` does the computation.

use std::collections::BTreeSet;

use tercet_proto::topology::{Loss, LossKind, Topology};
use tercet_proto::v1;

use crate::placement::{Class, Exposure, Ranked, Voter, electable, exposure, is_reachable};
use crate::raft::group::Group;
use crate::replica::Replica;

fn ranked_in(topology: &Topology, group: u32, voter: Voter) -> Ranked {
    Ranked { preference: topology.leader_rank(group, &voter.zone), voter }
}

impl Replica {
    /// The consequences of losing each zone and each site now. Empty on a follower.
    #[must_use]
    pub fn losses(&self, group: &Group) -> Vec<v1::LossStatus> {
        let Some(now) = group.placed_now() else { return Vec::new() };
        let rank = |voter| ranked_in(&self.topology, group.id(), voter);
        let halves: Vec<Vec<Ranked>> =
            group.voting().into_iter().map(|half| half.into_iter().map(rank).collect()).collect();
        let of_interest = |loss: &Loss| matches!(loss.kind, LossKind::Zone | LossKind::Site);
        self.present_topology()
            .survives()
            .into_iter()
            .filter(of_interest)
            .map(|loss| {
                // Learners are lost with their zone, too.
                let there = self.topology.nodes.iter().filter(|node| {
                    let place = if loss.kind == LossKind::Zone {
                        Some(node.zone.as_str())
                    } else {
                        self.topology.site_of(node.id)
                    };
                    loss.names.iter().any(|name| Some(name.as_str()) == place)
                });
                let lost: BTreeSet<u64> = there.map(|node| node.id).collect();
                let mut after = exposure(&halves, &now, &lost);
                if after.city_writable
                    && lost.contains(&self.id())
                    && !self.can_elect(group, &(&now.in_contact - &lost))
                {
                    (after.leader, after.city_writable, after.geo_writable) = (None, false, false);
                }
                self.loss_status(group, &loss, &after)
            })
            .collect()
    }

    /// Whether the links between these other nodes let them elect a leader.
    fn can_elect(&self, group: &Group, left: &BTreeSet<u64>) -> bool {
        let halves = group.voting();
        let is_enough = |nodes: &BTreeSet<u64>| {
            halves.iter().all(|half| is_reachable(Class::City, half, |id| nodes.contains(&id)))
        };
        !electable(left, |from, to| self.probes.reaches(from, to), is_enough).is_empty()
    }

    fn loss_status(&self, group: &Group, loss: &Loss, exposure: &Exposure) -> v1::LossStatus {
        let (zone, nodes) = exposure.leader.clone().unwrap_or_default();
        let rpo = |class| {
            let (entries, milliseconds) = match exposure.missing(class) {
                None => (0, 0),
                Some((kept, acknowledged)) => {
                    (group.entries_between(class, kept, acknowledged), group.age_ms(kept))
                }
            };
            v1::LossRpo { durability_class: v1::DurabilityClass::from(class).into(), entries, milliseconds }
        };
        v1::LossStatus {
            kind: if loss.kind == LossKind::Zone { "zone" } else { "site" }.into(),
            name: loss.names.join(" "),
            leader_zone: zone,
            leader_nodes: nodes.into_iter().map(|id| self.name_of(id)).collect(),
            rpo: Class::ALL.map(rpo).to_vec(),
            city_writable: exposure.city_writable,
            geo_writable: exposure.geo_writable,
        }
    }
}
