//! Builds a scenario's topology, and the delays of the links.

use std::time::Duration;

use tercet_program::loopback::free_address;
use tercet_proto::topology::{DiskSetting, Topology};
use tercet_testbed::launcher::default_topology;
use tercet_testbed::proxy::{Endpoint, LinkShape};

use super::ClusterError;
use crate::members::Members;
use crate::scenario::ClusterPlan;

/// Declared round trip of zones without a delay, in milliseconds. It covers the machine's own scheduling.
const LEAST_RTT_MS: f64 = 1.0;

/// `a-b` for either order.
fn pair(zone: &str, other: &str) -> String {
    if zone < other { format!("{zone}-{other}") } else { format!("{other}-{zone}") }
}

/// The delays between zones; clients have no delay to any node.
pub(super) fn link_shape<'a>(
    members: &'a Members,
    plan: &'a ClusterPlan,
) -> impl Fn(Endpoint, Endpoint) -> LinkShape + 'a {
    move |from, to| {
        let zone = |end| match end {
            Endpoint::Clients => None,
            Endpoint::Node(id) => members.by_id(id).map(|member| member.zone.as_str()),
        };
        let delay = match (zone(from), zone(to)) {
            (Some(zone), Some(other)) => plan.delay.get(&pair(zone, other)).copied(),
            _ => None,
        };
        match delay {
            Some(delay) => {
                LinkShape { delay: delay.into(), jitter: plan.jitter.into(), ..LinkShape::default() }
            }
            None => LinkShape::default(),
        }
    }
}

/// The topology of a plan, with the addresses at which the nodes themselves listen.
pub(super) fn for_plan(plan: &ClusterPlan, delays_flushes: bool) -> Result<Topology, ClusterError> {
    let harness = |error: &dyn std::fmt::Display| ClusterError::Harness(format!("the topology: {error}"));
    let disk = if delays_flushes { DiskSetting::Portable } else { DiskSetting::Auto };
    let mut topology = default_topology("chaos", disk, free_address).map_err(|error| harness(&error))?;
    // A node writes two whole segments at its start. On a disk that is to be filled the log needs what a large segment leaves.
    if plan.loop_disk_mib.is_none() {
        topology.storage.segment_mib = 16;
    }
    for (zones, rtt_ms) in &mut topology.timing.rtt_ms {
        let there_and_back = plan.delay.get(zones).map_or(Duration::ZERO, |delay| Duration::from(*delay) * 2);
        *rtt_ms = (there_and_back.as_secs_f64() * 1e3).max(LEAST_RTT_MS);
    }
    if plan.is_patient {
        let timing = &mut topology.timing;
        (timing.heartbeat_ms, timing.election_min_ms, timing.election_max_ms) =
            (Some(200), Some(1_200), Some(1_800));
    }
    topology.durability.geo_regime = plan.geo_regime;
    if let Some(after) = plan.degrade_after {
        let ms = Duration::from(after).as_millis();
        topology.durability.degrade_after_ms = u64::try_from(ms).unwrap_or(u64::MAX);
    }
    topology.validate().map_err(|error| harness(&error))?;
    Ok(topology)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn the_topology_has_the_members_and_the_declared_round_trip() {
        let scenario = Scenario::parse(
            "name = 'x'\ndescription = ''\n[cluster]\ndelay = { 'a-c' = '15ms' }\njitter = '1ms'",
        )
        .unwrap();
        let members = Members::default_five();
        let topology = for_plan(&scenario.cluster, false).unwrap();
        let nodes = topology.nodes.iter().map(|node| (node.id, &node.name, &node.zone));
        assert!(nodes.eq(members.iter().map(|member| (member.id, &member.name, &member.zone))));
        assert_eq!(topology.rtt_ms("a", "c"), Some(30.0));
        assert_eq!(topology.rtt_ms("a", "b"), Some(1.0));

        let shape = link_shape(&members, &scenario.cluster);
        assert_eq!(shape(Endpoint::Node(5), Endpoint::Node(1)).delay, Duration::from_millis(15));
        assert_eq!(shape(Endpoint::Node(1), Endpoint::Node(2)), LinkShape::default());
        assert_eq!(shape(Endpoint::Clients, Endpoint::Node(5)), LinkShape::default());
    }
}
