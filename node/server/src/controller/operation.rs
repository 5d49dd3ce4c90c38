//! Begins, extends and ends planned operations, and changes where leadership belongs; runs on the leader of group 0.
//!
//! Invariants: where leadership belongs changes only within an operation, so that two operators do not work against each other; an
//! evacuation never ends because another one begins.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use crate::ledger::{Command, Preference};
use crate::node::Node;
use crate::raft::group::Group;

/// The longest description, in bytes, and the longest time of an operation.
const WHAT_BYTES_MAX: usize = 200;
const LASTS_MS_MAX: u64 = 600_000;

/// Checks a preference from a caller.
///
/// # Errors
/// REQUEST_MALFORMED: there is no such zone, or one zone is to be first and last.
pub fn checked(topology: &Topology, asked: &v1::LeaderPreference) -> Result<Preference, Refusal> {
    let refused = |field: &str, why: String| Err(Refusal::new(Reason::RequestMalformed, field, why));
    for (field, zone) in [("preference.first", &asked.first), ("preference.avoided", &asked.avoided)] {
        if !zone.is_empty() && topology.zone(zone).is_none() {
            return refused(field, format!("there is no zone {}", quote(zone)));
        }
    }
    if !asked.first.is_empty() && asked.first == asked.avoided {
        return refused("preference.avoided", "a zone cannot be first and last".into());
    }
    Ok(Preference { first: asked.first.clone(), avoided: asked.avoided.clone() })
}

/// Carries out a request.
///
/// # Errors
/// REQUEST_MALFORMED, OPERATION_RUNNING, TRANSFER_REFUSED for a second evacuation, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn set(node: &Node, request: v1::SetOperationRequest) -> Result<(), Refusal> {
    let v1::SetOperationRequest { id, what, lasts_ms, preference } = request;
    if what.len() > WHAT_BYTES_MAX || lasts_ms > LASTS_MS_MAX {
        let why = format!("more than {WHAT_BYTES_MAX} bytes of description or {LASTS_MS_MAX} ms");
        return Err(Refusal::new(Reason::RequestMalformed, "", why));
    }
    let preference = preference.map(|asked| checked(&node.topology, &asked)).transpose()?;
    let zero = node.group_zero()?;
    let begin = Command::SetOperation { id, lasts_ms, what };
    let Some(preference) = preference else { return zero.carry_out(&begin).await };
    ensure_one_evacuation(&zero, &preference)?;
    zero.carry_out(&begin).await?;
    // A new leader may have applied the last evacuation only now.
    ensure_one_evacuation(&zero, &preference)?;
    zero.carry_out(&Command::SetPreference(preference)).await
}

/// Refuses to evacuate a zone while another one with voters is evacuated: that one may be stopped at any moment.
fn ensure_one_evacuation(zero: &Group, next: &Preference) -> Result<(), Refusal> {
    let now = zero.state().ledger().cluster().map(|cluster| cluster.operations.preference.avoided.clone());
    let evacuated = now.unwrap_or_default();
    let has_voter = zero.voting().iter().flatten().any(|voter| voter.zone == evacuated);
    if !has_voter || next.avoided.is_empty() || next.avoided == evacuated {
        return Ok(());
    }
    let why = format!("zone {evacuated} is evacuated");
    Err(Refusal::new(Reason::TransferRefused, "preference.avoided", why).because(Cause::ZoneEvacuated))
}
