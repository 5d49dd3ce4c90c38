//! Decides whether a load of class `geo` could spend the budget for degraded appends, which is meant for real payments. Pure.
//!
//! Invariant: every group counts, because the loss of the remote site affects all of them.

use std::collections::BTreeSet;

use tercet_proto::v1::{self, DurabilityClass};

use crate::load::{Case, Pace};

pub(super) const DEGRADED: &str =
    "class geo is degraded, and the load would spend the budget that is meant for real payments";
/// Requests in flight are charged when the remote site is lost. They should take at most this fraction of the budget.
const IN_FLIGHT_DIVISOR: u64 = 4;
/// A shorter wait for the remote site is no sign of trouble.
const USUAL_WAIT_MS: u64 = 500;

type Statuses = [Option<v1::NodeStatus>];

fn geo_of(group: &v1::GroupStatus) -> Option<&v1::ClassStatus> {
    group.classes.iter().find(|class| class.durability_class() == DurabilityClass::Geo)
}

fn groups(statuses: &Statuses) -> impl Iterator<Item = &v1::GroupStatus> {
    statuses.iter().flatten().flat_map(|status| &status.groups)
}

/// Each group's number, and its newest leader's status of class `geo` if that leader has answered.
fn by_leader(statuses: &Statuses) -> impl Iterator<Item = (u32, Option<&v1::ClassStatus>)> {
    let numbers: BTreeSet<u32> = groups(statuses).map(|group| group.group).collect();
    numbers.into_iter().map(|number| {
        let leaders = groups(statuses).filter(|group| group.group == number && group.is_leader());
        (number, leaders.max_by_key(|group| group.term).and_then(geo_of))
    })
}

/// Why no case of class `geo` may begin now.
pub(super) fn obstacle(statuses: &Statuses) -> Option<String> {
    let unknown = || Some("class geo may be degraded, since the leader's status cannot be read".to_owned());
    if groups(statuses).next().is_none() {
        return unknown();
    }
    let reported = by_leader(statuses).find_map(|(_, geo)| match geo {
        None => unknown(),
        Some(geo) if geo.degraded => Some(DEGRADED.to_owned()),
        Some(geo) => (!geo.unreachable.is_empty()).then(|| geo.unreachable.clone()),
    });
    reported.or_else(|| unheard_site(statuses))
}

/// A new leader reports class `geo` as reachable for a while, even if no other site has answered it.
fn unheard_site(statuses: &Statuses) -> Option<String> {
    statuses.iter().flatten().find_map(|node| {
        // A node whose status is missing is in the same site as the others of its zone.
        let is_near = |replica: &v1::ReplicaStatus| {
            let mut near = statuses.iter().flatten().filter(|other| other.site == node.site);
            near.any(|other| {
                other.node_id == replica.node_id || !other.zone.is_empty() && other.zone == replica.zone
            })
        };
        let hears_none = |group: &v1::GroupStatus| {
            let mut far = group.replicas.iter().filter(|replica| !is_near(replica)).peekable();
            far.peek().is_some() && far.all(|replica| replica.last_contact_ms.is_none())
        };
        let is_alone = node.groups.iter().filter(|group| group.is_leader()).any(hears_none);
        is_alone.then(|| {
            format!("class geo cannot be reached: no other site has answered the leader {}", node.node)
        })
    })
}

fn is_adaptive(statuses: &Statuses, number: u32) -> bool {
    groups(statuses).any(|group| group.group == number && group.geo_regime == "adaptive")
}

/// The groups that have a budget.
pub(super) fn adaptive_groups(statuses: &Statuses) -> Vec<u32> {
    by_leader(statuses).map(|(number, _)| number).filter(|number| is_adaptive(statuses, *number)).collect()
}

/// Why a running case of class `geo` must stop. Under the policy `required` there is no budget, and its requests simply fail.
pub(super) fn danger(statuses: &Statuses, case: &Case, budget_entries: Option<u64>) -> Option<String> {
    let spend = "the load would spend the budget for degraded appends";
    by_leader(statuses).find_map(|(number, geo)| {
        let geo = geo?;
        let (waited_ms, waiting) = (geo.oldest_wait_ms, geo.waiting.saturating_mul(case.entries as u64));
        let is_about_to_degrade = geo.degrade_after_ms > 0
            && waited_ms >= (geo.degrade_after_ms / 2).max(USUAL_WAIT_MS).min(geo.degrade_after_ms);
        // Only an open loop adds requests while the earlier ones wait.
        let piles_up = matches!(case.pace, Pace::Open { .. })
            && waited_ms >= USUAL_WAIT_MS / 2
            && budget_entries.is_some_and(|budget| waiting > budget / IN_FLIGHT_DIVISOR);
        match geo.unreachable.as_str() {
            _ if geo.degraded => Some(DEGRADED.to_owned()),
            _ if !is_adaptive(statuses, number) => None,
            why if !why.is_empty() => Some(format!("{why}, so {spend}")),
            _ => (is_about_to_degrade || piles_up).then(|| {
                format!("appends of class geo have waited {waited_ms} ms for the remote site, so {spend}")
            }),
        }
    })
}

/// A warning if the requests that a case keeps in flight are a large part of the budget. No guard can take those back.
pub(super) fn exposure(case: &Case, budget_entries: Option<u64>) -> Option<String> {
    let clients = match case.pace {
        Pace::Closed { clients } => clients,
        Pace::Open { .. } => 1,
    };
    let in_flight = clients.saturating_mul(case.entries) as u64;
    let budget = budget_entries.filter(|budget| in_flight > budget / IN_FLIGHT_DIVISOR)?;
    Some(format!(
        "{}: if the remote site is lost meanwhile, the {in_flight} entries in flight count against the budget of {budget} degraded entries",
        case.name()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut v1::ClassStatus);

    fn leader(regime: &str, change: Change) -> Vec<Option<v1::NodeStatus>> {
        let mut geo = v1::ClassStatus { durability_class: DurabilityClass::Geo.into(), ..Default::default() };
        geo.degrade_after_ms = if regime == "adaptive" { 2_000 } else { 0 };
        let group = |group, geo| v1::GroupStatus {
            group,
            role: "leader".into(),
            geo_regime: regime.into(),
            classes: vec![geo],
            ..Default::default()
        };
        let healthy = group(0, geo.clone());
        change(&mut geo);
        vec![None, Some(v1::NodeStatus { groups: vec![healthy, group(1, geo)], ..Default::default() })]
    }

    #[test]
    fn a_load_of_class_geo_begins_and_goes_on_only_while_it_spends_no_budget() {
        let case = Case::example(Pace::Open { per_second: 200.0 }, 10);
        let rows: [(&str, Change, bool, bool); 9] = [
            ("adaptive", |_| (), true, true),
            ("adaptive", |geo| geo.degraded = true, false, false),
            ("adaptive", |geo| geo.unreachable = "west".into(), false, false),
            ("adaptive", |geo| (geo.oldest_wait_ms, geo.waiting) = (900, 20), true, true),
            ("adaptive", |geo| geo.oldest_wait_ms = 1_000, true, false),
            ("adaptive", |geo| (geo.oldest_wait_ms, geo.waiting) = (40, 30), true, true),
            ("adaptive", |geo| (geo.oldest_wait_ms, geo.waiting) = (300, 30), true, false),
            ("required", |geo| geo.unreachable = "west".into(), false, true),
            ("required", |geo| geo.oldest_wait_ms = 9_000, true, true),
        ];
        for (row, (regime, change, begins, goes_on)) in rows.into_iter().enumerate() {
            let statuses = leader(regime, change);
            assert_eq!(obstacle(&statuses).is_none(), begins, "row {row}");
            assert_eq!(danger(&statuses, &case, Some(1_000)).is_none(), goes_on, "row {row}");
            assert_eq!(adaptive_groups(&statuses).is_empty(), regime == "required", "row {row}");
        }
    }

    #[test]
    fn no_load_of_class_geo_begins_before_a_new_leader_has_heard_the_other_site() {
        for (last_contact_ms, begins) in [(None, false), (Some(30), true)] {
            let mut statuses = leader("adaptive", |_| ());
            let remote = v1::ReplicaStatus { node_id: 5, last_contact_ms, ..Default::default() };
            // The status of this neighbour is missing.
            let near = v1::ReplicaStatus {
                node_id: 9,
                zone: "a".into(),
                last_contact_ms: Some(1),
                ..Default::default()
            };
            let status = statuses[1].as_mut().unwrap();
            status.zone = "a".into();
            status.groups[1].replicas = vec![near, remote];
            assert_eq!(obstacle(&statuses).is_none(), begins);
        }
    }

    #[test]
    fn without_the_leaders_status_no_load_of_class_geo_begins() {
        let mut followers = leader("adaptive", |_| ());
        followers[1].as_mut().unwrap().groups[1].role = "follower".into();
        assert!(obstacle(&followers).is_some());
        assert!(obstacle(&[None]).is_some());
    }

    #[test]
    fn batches_that_are_a_large_part_of_the_budget_get_a_warning() {
        let case = Case::example(Pace::Closed { clients: 4 }, 1_000);
        assert!(exposure(&case, Some(5_000)).unwrap().contains("4000 entries in flight"));
        assert_eq!((exposure(&case, Some(100_000)), exposure(&case, None)), (None, None));
    }
}
