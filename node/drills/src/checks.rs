//! The checks before leadership is moved on purpose, and before a drill.
//!
//! Invariants: the checks only read what the nodes have said, so a dry run sees what the operation itself would see; what a loss would stop
//! is decided by [`tercet_health`].

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::{Value, json};
use tercet_clearing::text::utc;
use tercet_health::{Class, Group, Safety, Service, Verdict};
use tercet_proto::v1;
use tercet_proto::views::{NodeView, groups, leader_of};

use crate::views::preference;

/// How long a reply of class `geo` may wait. A healthy remote site answers within a few round trips.
const GEO_WAIT_MS_MAX: u64 = 1_000;

/// One check.
pub struct Check {
    /// What is checked.
    pub what: String,
    /// What was found. An error is what is in the way.
    pub found: Result<String, String>,
    /// Why it matters.
    pub why: &'static str,
    /// How to mend it.
    pub mend: &'static str,
}

impl Check {
    /// Whether nothing is in the way.
    pub const fn is_fine(&self) -> bool {
        self.found.is_ok()
    }

    pub fn to_value(&self) -> Value {
        let (Ok(found) | Err(found)) = &self.found;
        let Self { what, why, mend, .. } = self;
        json!({ "check": what, "ok": self.is_fine(), "found": found, "why": why, "mend": mend })
    }
}

/// All checks. `successors` is the answer of each group's leader to who would lead, `evacuated` the zone that is to be left,
/// with the state of payments. `own` describes the operation that is to begin: an earlier run of it that has died is not in the way.
pub fn checks(
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    successors: &[(u32, Result<String, String>)],
    evacuated: Option<(&str, &Safety)>,
    own: Option<&str>,
) -> Vec<Check> {
    let successor = |(group, found): &(u32, Result<String, String>)| Check {
        what: format!("successor in group {group}"),
        found: found.clone().map(|name| format!("{name} is caught up and reaches every voter in contact")),
        why: "a leader that lags or is badly connected loses leadership again",
        mend: "start the node, mend its line, or wait until it has caught up",
    };
    let mut checks: Vec<Check> = successors.iter().map(successor).collect();
    checks.push(Check {
        what: "remote site".into(),
        found: all_fine(leaders(views).filter_map(geo_trouble), "class geo does not wait"),
        why: "with the remote site away, the city is the only copy",
        mend: "mend the line to the remote site, or start its nodes",
    });
    checks.push(Check {
        what: "disks".into(),
        found: all_fine(disk_troubles(views), "every node takes entries"),
        why: "a node that takes no entries is no help when another one fails",
        mend: "free or add disk space",
    });
    // 0: it has not been heard since it was replaced. What it will speak is asked when it comes.
    let speaks_less =
        topology.nodes.iter().filter(|node| node.is_voter() && (1..topology.level).contains(&node.speaks));
    let speaks_less = speaks_less.map(|node| format!("{} speaks level {}", node.name, node.speaks));
    checks.push(Check {
        what: "levels".into(),
        found: all_fine(speaks_less, &format!("every voter speaks level {}", topology.level)),
        why: "a leader has to speak what the cluster has been raised to",
        mend: "start a newer version there",
    });
    let running = views.iter().filter_map(|view| view.status.as_ref().ok()?.operation.as_ref());
    let running = running.into_iter().find(|running| own != Some(running.what.as_str()));
    let running = running.map(|running| format!("{} until {}", running.what, utc(running.until_us)));
    checks.push(Check {
        what: "other operations".into(),
        found: all_fine(running.into_iter(), "none"),
        why: "two operations at once would work against each other",
        mend: "wait until it has ended",
    });
    if let Some((zone, safety)) = evacuated {
        let other = self::evacuated(views).filter(|other| other != zone);
        checks.push(Check {
            what: "other evacuations".into(),
            found: all_fine(other.into_iter().map(|other| format!("zone {other} is evacuated")), "none"),
            why: "an evacuated zone may be stopped at any moment",
            mend: "end that with `tercet switchover` when the zone is back",
        });
        checks.push(without(safety, zone));
    }
    checks
}

/// Whether a node of the zone votes in some group.
pub fn has_voter(views: &[NodeView], zone: &str) -> bool {
    views.iter().any(|view| view.info.zone == zone && votes(views, view))
}

fn votes(views: &[NodeView], view: &NodeView) -> bool {
    leaders(views).any(|(_, status)| status.voter_ids.contains(&view.info.id))
}

/// The zone with voters that an earlier `tercet evacuate` has allowed to be stopped.
pub fn evacuated(views: &[NodeView]) -> Option<String> {
    Some(preference(views).avoided).filter(|zone| has_voter(views, zone))
}

/// The effect that stops the payments of a journal of the default class.
pub const GEO_REFUSED: &str = "class geo is refused";
const GEO_DEGRADED: &str = "class geo is degraded to city, and refused once its budget is spent";

/// The members in a zone.
pub fn nodes_of(safety: &Safety, zone: &str) -> BTreeSet<u64> {
    let members = safety.groups.iter().flat_map(|group| &group.members);
    members.filter(|member| member.zone == zone).map(|member| member.id).collect()
}

/// What stops working while a zone is down, although the cluster goes on.
pub fn stops_without(safety: &Safety, zone: &str) -> BTreeSet<&'static str> {
    let lost = nodes_of(safety, zone);
    safety.groups.iter().filter_map(|group| geo_without(group, &lost)).collect()
}

/// What becomes of class `geo` in a group that goes on without these nodes. None: it goes on, too.
pub fn geo_without(group: &Group, lost: &BTreeSet<u64>) -> Option<&'static str> {
    match group.service_without(Class::Geo, lost) {
        Service::Accepted | Service::Alone => None,
        Service::AsCity => Some(GEO_DEGRADED),
        Service::Delayed => Some("class geo waits for a voter that has not caught up"),
        _ => Some(GEO_REFUSED),
    }
}

/// What does not work now, and which zones and nodes the cluster cannot do without.
pub fn weaknesses(safety: &Safety, views: &[NodeView]) -> Vec<String> {
    let mut found = Vec::new();
    match Class::ALL.map(|class| safety.service(class)) {
        [city, _] if city.verdict() == Verdict::Refused => found.push(format!("all appends are {city}")),
        [_, geo] if geo.verdict() == Verdict::Refused => found.push(format!("class geo is {geo}")),
        [_, Service::AsCity] => found.push(GEO_DEGRADED.to_owned()),
        _ => {}
    }
    let fatal = safety.smallest_losses(Class::City);
    if !fatal.zones.is_empty() {
        found.push(format!("the loss of zone {} would stop the cluster", fatal.zones.join(" or of zone ")));
    }
    if let Some((1, nodes)) = fatal.any_of() {
        found.push(format!("so would that of node {} alone", nodes.join(" or ")));
    }
    let evacuated = evacuated(views).filter(|zone| fatal.zones.contains(zone));
    found.extend(evacuated.map(|zone| format!("zone {zone} must not be stopped, although it is evacuated")));
    found
}

/// Whether the cluster can go on without a zone now, and what it would not do.
pub fn without(safety: &Safety, zone: &str) -> Check {
    let lost = nodes_of(safety, zone);
    // A leader with a full disk refuses appends now, but an evacuation of its zone ends that.
    let stuck = safety.groups.iter().filter(|group| group.could_place_without(&lost, false) != Some(true));
    let stuck = stuck.map(|group| format!("group {} could not go on", group.number));
    let keeps_geo = stops_without(safety, zone).is_empty();
    let fine = if keeps_geo { "the others go on" } else { "the others go on, without class geo" };
    Check {
        what: format!("without zone {zone}"),
        found: all_fine(stuck, fine),
        why: "the other zones need a majority in two zones to acknowledge anything",
        mend: "start the nodes that are missing in the other zones, and let them catch up",
    }
}

/// The groups whose leader is in a zone.
pub fn led_from<'v>(views: &'v [NodeView], zone: &'v str) -> impl Iterator<Item = u32> + 'v {
    let is_there =
        move |name: &str| views.iter().any(|view| view.info.name == name && view.info.zone == zone);
    groups(views)
        .into_iter()
        .filter(move |group| leader_of(views, *group).is_some_and(|(name, _)| is_there(name)))
}

/// Like [`without`], after an evacuation: no group may be led from the zone either.
pub fn has_left(safety: &Safety, views: &[NodeView], zone: &str) -> Check {
    let check = without(safety, zone);
    match led_from(views, zone).next() {
        Some(group) if check.is_fine() => {
            Check { found: Err(format!("it leads group {group} again")), mend: "repeat the command", ..check }
        }
        _ => check,
    }
}

fn all_fine(troubles: impl Iterator<Item = String>, fine: &str) -> Result<String, String> {
    let troubles: Vec<String> = troubles.collect();
    if troubles.is_empty() { Ok(fine.to_owned()) } else { Err(troubles.join("; ")) }
}

/// Each group with the status of its leader. A group whose leader does not answer has an empty one, which promises nothing.
fn leaders(views: &[NodeView]) -> impl Iterator<Item = (u32, &v1::GroupStatus)> {
    static NONE: LazyLock<v1::GroupStatus> = LazyLock::new(v1::GroupStatus::default);
    let leader = |group| leader_of(views, group).map_or(&*NONE, |(_, status)| status);
    groups(views).into_iter().map(move |group| (group, leader(group)))
}

fn geo_trouble((group, status): (u32, &v1::GroupStatus)) -> Option<String> {
    if status.role.is_empty() {
        return Some(format!("group {group}: no leader answers"));
    }
    let geo = status.classes.iter().find(|class| class.durability_class() == v1::DurabilityClass::Geo)?;
    let trouble = if geo.degraded {
        format!("class geo is degraded: {}", geo.reason)
    } else if !geo.unreachable.is_empty() {
        geo.unreachable.clone()
    } else if geo.oldest_wait_ms > GEO_WAIT_MS_MAX {
        format!("a reply of class geo has waited for {} ms", geo.oldest_wait_ms)
    } else {
        return None;
    };
    Some(format!("group {group}: {trouble}"))
}

fn disk_troubles(views: &[NodeView]) -> impl Iterator<Item = String> {
    let stalled = views.iter().filter_map(|view| {
        let stalled_ms = view.status.as_ref().ok()?.disk_stalled_ms;
        (stalled_ms > 0).then(|| format!("{}: no write has finished for {stalled_ms} ms", view.info.name))
    });
    let refusing = leaders(views).flat_map(|(_, status)| &status.replicas);
    stalled.chain(refusing.map(|replica| replica.takes_no_entries.clone()).filter(|why| !why.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default topology, led by a1. `change` gets the leader's status.
    fn cluster(change: impl Fn(&mut v1::NodeStatus)) -> Vec<NodeView> {
        let view = |(id, name): (u64, &str)| {
            let (zone, site) = (name[..1].into(), if id == 5 { "west" } else { "east" }.into());
            let info = v1::NodeInfo { id, name: name.into(), zone, site, ..Default::default() };
            let replica = |node_id| v1::ReplicaStatus {
                node_id,
                matched_index: 9_000,
                last_contact_ms: Some(0),
                ..Default::default()
            };
            let geo =
                v1::ClassStatus { durability_class: v1::DurabilityClass::Geo.into(), ..Default::default() };
            let group = v1::GroupStatus {
                role: if id == 1 { "leader" } else { "follower" }.into(),
                committed_index: 9_000,
                voter_ids: (1..=5).collect(),
                replicas: (1..=5).map(replica).collect(),
                classes: vec![geo],
                ..Default::default()
            };
            let mut status = v1::NodeStatus { node: name.into(), groups: vec![group], ..Default::default() };
            if id == 1 {
                change(&mut status);
            }
            NodeView { info, status: Ok(status) }
        };
        (1..).zip(["a1", "a2", "b1", "b2", "c1"]).map(view).collect()
    }

    fn found(views: &[NodeView], successor: Result<String, String>) -> Vec<String> {
        let checks = checks(
            &v1::TopologyInfo::default(),
            views,
            &[(0, successor)],
            Some(("a", &Safety::of(views, None))),
            Some("evacuation of zone a"),
        );
        let troubles =
            checks.into_iter().filter_map(|check| Some(format!("{}: {}", check.what, check.found.err()?)));
        troubles.collect()
    }

    #[test]
    fn a_healthy_cluster_passes_and_says_what_it_would_do_without() {
        let views = cluster(|_| {});
        assert_eq!(found(&views, Ok("b1".into())), Vec::<String>::new());
        let safety = Safety::of(&views, None);
        assert_eq!(without(&safety, "a").found, Ok("the others go on".into()));
        assert_eq!(without(&safety, "c").found, Ok("the others go on, without class geo".into()));
    }

    #[test]
    fn a_second_zone_is_not_evacuated_and_a_repetition_is_no_other_operation() {
        let with = |zone: &str| {
            let views = cluster(|status| {
                status.leader_preference =
                    Some(v1::LeaderPreference { first: String::new(), avoided: zone.into() });
                status.operation =
                    Some(v1::RunningOperation { what: "evacuation of zone a".into(), until_us: 0 });
            });
            found(&views, Ok("c1".into()))
        };
        assert_eq!(with("b"), ["other evacuations: zone b is evacuated"]);
        assert_eq!(with("a"), [""; 0]);
        assert_eq!(with("d"), [""; 0], "nobody votes there");
    }

    #[test]
    fn a_zone_that_leads_again_is_not_evacuated() {
        let views = cluster(|_| {});
        let safety = Safety::of(&views, None);
        assert!(has_left(&safety, &views, "b").is_fine());
        assert_eq!(has_left(&safety, &views, "a").found, Err("it leads group 0 again".into()));
    }

    #[test]
    fn what_stops_depends_on_the_policy() {
        let stops = |regime: &str, zone| {
            let views = cluster(|status| status.groups[0].geo_regime = regime.into());
            Vec::from_iter(stops_without(&Safety::of(&views, None), zone)).concat()
        };
        assert_eq!(stops("required", "a"), "");
        assert_eq!(stops("required", "c"), "class geo is refused");
        assert!(stops("adaptive", "c").contains("degraded"));
    }

    /// A group without a leader, or a needed voter that lags, is a reason to keep a zone running.
    #[test]
    fn a_zone_is_not_stopped_without_a_leader_or_for_a_voter_that_is_far_behind() {
        let changes: [fn(&mut v1::NodeStatus); 2] =
            [|status| status.groups[0].role.clear(), |status| status.groups[0].replicas[3].matched_index = 1];
        for change in changes {
            let safety = Safety::of(&cluster(change), None);
            assert_eq!(without(&safety, "a").found, Err("group 0 could not go on".into()));
        }
    }

    #[test]
    fn single_nodes_that_the_cluster_depends_on_are_named() {
        let views = cluster(|status| {
            status.groups[0].replicas[2..4].iter_mut().for_each(|b| b.last_contact_ms = None)
        });
        assert_eq!(
            weaknesses(&Safety::of(&views, None), &views),
            [
                "the loss of zone a or of zone c would stop the cluster",
                "so would that of node a1 or a2 or c1 alone"
            ]
        );
    }

    #[test]
    fn everything_in_the_way_is_named() {
        let views = cluster(|status| {
            status.groups[0].classes[0].oldest_wait_ms = 3_000;
            status.groups[0].replicas[3].takes_no_entries = "b2 is full".into();
            status.operation = Some(v1::RunningOperation { what: "drill".into(), until_us: 0 });
        });
        assert_eq!(
            found(&views, Err("b1: it is 900 entries behind".into())),
            [
                "successor in group 0: b1: it is 900 entries behind",
                "remote site: group 0: a reply of class geo has waited for 3000 ms",
                "disks: b2 is full",
                "other operations: drill until 1970-01-01T00:00:00Z",
                "without zone a: group 0 could not go on",
            ]
        );
    }
}
