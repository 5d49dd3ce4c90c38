//! Shows and changes what class `geo` does without the remote site (`ledger/cluster/policies.rs` has the rule).
//!
//! Invariant: only policies that a topology file could contain are proposed. One that is set for an absent site is marked, and only
//! `required` removes the mark.

use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::topology::{DegradedBudget, Durability, GeoRegime, Topology};
use tercet_proto::v1;

use crate::ledger::{Command, Ruling};
use crate::placement::{Class, Policy};
use crate::raft::group::Group;
use crate::replica::{Replica, geo_policy};

/// How long to wait for the remote site. If it takes longer, the policy comes into force with the first entry that is appended
/// after that site holds the policy.
const REMOTE_PATIENCE: Duration = Duration::from_secs(2);

/// The group's policy that this node has applied.
#[must_use]
pub fn show(group: &Group) -> v1::GroupPolicy {
    let ledger = group.state().ledger();
    let policies = ledger.policies();
    v1::GroupPolicy {
        group: group.id(),
        in_force: Some(group.gate().policy().to_proto()),
        since_index: policies.in_force().map_or(0, |ruling| ruling.index),
        next: policies.next().map(|ruling| ruling.policy.to_proto()),
    }
}

/// Checks a requested policy by the rules for topology files.
fn checked(topology: &Topology, asked: &v1::GeoPolicy) -> Result<Policy, Refusal> {
    let refused = |field: &str, why: String| Refusal::new(Reason::RequestMalformed, field, why);
    let geo_regime = match asked.geo_regime.as_str() {
        "required" => GeoRegime::Required,
        "adaptive" => GeoRegime::Adaptive,
        other => {
            return Err(refused(
                "policy.geo_regime",
                format!("{other:?} is neither \"required\" nor \"adaptive\""),
            ));
        }
    };
    let budget = DegradedBudget {
        entries: asked.budget_entries,
        seconds: asked.budget_seconds,
        amounts: asked.budget_amounts.clone().into_iter().collect(),
    };
    let durability = Durability { geo_regime, degrade_after_ms: asked.degrade_after_ms, budget };
    let so = Topology { durability: durability.clone(), ..topology.clone() };
    so.validate_durability().map_err(|error| refused("policy", error.to_string()))?;
    Ok(geo_policy(&durability))
}

/// Sets a group's policy; runs on the group's leader. Then gives the remote site some time to receive it.
///
/// # Errors
/// REQUEST_MALFORMED; TOPOLOGY_REFUSED if the site that is declared lost answers; NO_LEADER, OUTCOME_UNKNOWN.
pub async fn set(
    node: &Replica,
    group: &Group,
    request: &v1::SetPolicyRequest,
) -> Result<v1::GroupPolicy, Refusal> {
    let asked = checked(&node.topology, &request.policy.clone().unwrap_or_default())?;
    let (at_once, former) = (!request.site_lost.is_empty(), group.gate().policy());
    let is_emergency = asked.adaptive && (at_once || former.is_for_emergency());
    let policy = if is_emergency { asked.for_emergency() } else { asked };
    if at_once {
        group.confirm_contacts().await;
        ensure_lost(node, group, &request.site_lost)?;
    }
    group.carry_out(&Command::SetPolicy { policy: policy.clone(), at_once }).await?;
    if at_once && policy.adaptive {
        group.renew_budget(policy.budget != Policy::clone(&former).for_emergency().budget).await?;
    }
    let waits = group.state().ledger().policies().next().map(|Ruling { index, .. }| *index);
    if let Some(index) = waits
        && group.wait_placed(Class::Geo, index, REMOTE_PATIENCE).await.is_ok()
    {
        // The next proposal states that the remote site holds the policy, which brings it into force.
        group.carry_out(&Command::SetPolicy { policy, at_once }).await?;
    }
    Ok(show(group))
}

fn ensure_lost(node: &Replica, group: &Group, site: &str) -> Result<(), Refusal> {
    let refused = |why: String| Err(Refusal::new(Reason::TopologyRefused, "site_lost", why));
    if !node.topology.sites.iter().any(|known| known.name == site) {
        return refused(format!("there is no site {site:?}"));
    }
    let refusing = group.gate().refusals();
    let serves = |id: &u64| node.topology.site_of(*id) == Some(site) && !refusing.contains_key(id);
    if node.topology.site_of(node.id()) == Some(site)
        || group.in_contact().iter().any(serves)
        || group.gate().reachable(Class::Geo).is_ok()
    {
        let why = format!("site {site} is in contact");
        return Err(Refusal::new(Reason::TopologyRefused, "site_lost", why).because(Cause::SiteInContact));
    }
    Ok(())
}
