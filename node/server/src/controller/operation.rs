//! Begins, extends and ends planned operations, and changes where leadership belongs; runs on the leader of group 0.
//!
//! Invariant: where leadership belongs changes only within an operation, so that two operators do not work against each other.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use crate::ledger::{Command, Preference};
use crate::node::Node;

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
/// REQUEST_MALFORMED, OPERATION_RUNNING, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn set(node: &Node, request: v1::SetOperationRequest) -> Result<(), Refusal> {
    let v1::SetOperationRequest { id, what, lasts_ms, preference } = request;
    if what.len() > WHAT_BYTES_MAX || lasts_ms > LASTS_MS_MAX {
        let why = format!("more than {WHAT_BYTES_MAX} bytes of description or {LASTS_MS_MAX} ms");
        return Err(Refusal::new(Reason::RequestMalformed, "", why));
    }
    let preference = preference.map(|asked| checked(&node.topology, &asked)).transpose()?;
    let zero = node.group_zero()?;
    zero.carry_out(&Command::SetOperation { id, lasts_ms, what }).await?;
    match preference {
        Some(preference) => zero.carry_out(&Command::SetPreference(preference)).await,
        None => Ok(()),
    }
}
