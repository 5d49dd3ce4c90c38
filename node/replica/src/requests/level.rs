//! Decides where a request that needs a [level](crate::level) goes on.
//!
//! Invariant: a follower that has not heard of a raise yet does not refuse for it; it leaves the request to the leader of group 0.

use futures::TryFutureExt;
use tercet_proto::refusal::Refusal;

use super::route::{Effect, Local, route};
use super::{Forwarded, refuse};
use crate::raft::group::Group;
use crate::replica::Replica;

/// The level that a journal with plain names needs, and the field that asks for it.
pub(super) const PLAIN_NAMES: (u16, &str) = (crate::level::PLAIN_NAMES, "plain_names");

/// The same for settlements, seals and amendments.
pub(super) const LEVEL_TWO_KINDS: (u16, &str) = (crate::level::SETTLEMENT, "entries[0].kind");

/// The same for the stages that correct a settlement.
pub(super) const CORRECTIONS: (u16, &str) = (crate::level::CORRECTIONS, "settlement.stage");

/// The same for an append with net limits.
pub(super) const NET_LIMITS: (u16, &str) = (crate::level::NET_LIMITS, "net_limits");

/// The same for a production journal.
pub(super) const PRODUCTION: (u16, &str) = (crate::level::PRODUCTION, "production");

/// The same for holds that state their own time-out.
pub(super) const OWN_TIMEOUTS: (u16, &str) = (crate::level::OWN_TIMEOUTS, "own_hold_timeouts");

/// None: the cluster has the level that `field` needs, and the request goes on here. Otherwise the answer of the leader of group 0.
pub(super) async fn at_level<T, E, F>(
    replica: &Replica,
    zero: &Group,
    hops: u32,
    (needed, field): (u16, &str),
    forward: impl Fn(u64) -> F,
) -> Result<Option<T>, E>
where
    E: From<Refusal>,
    F: Future<Output = Forwarded<T, E>>,
{
    match replica.ensure_level(needed, field) {
        Ok(()) => return Ok(None),
        Err(refusal) if !replica.voters_speak(needed) => return Err(refuse(refusal)),
        Err(_) => {}
    }
    let local = || {
        std::future::ready(
            replica.ensure_level(needed, field).map_or_else(Local::Refused, |()| Local::Done(None)),
        )
    };
    let forward = |to| forward(to).map_ok(Some);
    route(replica, zero, hops, Effect::Writes(0), local, forward).await
}
