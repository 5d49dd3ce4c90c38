//! Reads the abandoned histories on the leader of group 0.
//!
//! Invariant: the answer includes the history that the present epoch has abandoned.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::level;
use crate::raft::group::NoReadPoint;
use crate::replica::Replica;
use crate::requests::route::REQUEST_TIMEOUT;

/// All histories, by a linearizable read.
///
/// # Errors
/// NO_LEADER, RECOVERING, or LEVEL_REFUSED below level 4.
pub async fn histories(replica: &Replica) -> Result<Vec<v1::AbandonedHistory>, Refusal> {
    let zero = replica.group_zero()?;
    if !zero.is_opened() {
        return Err(Refusal::new(Reason::Recovering, "", "the epoch has not begun yet"));
    }
    zero.linearizable_point(None, REQUEST_TIMEOUT).await.map_err(|error| match error {
        NoReadPoint::NotLeader(_) => Refusal::new(Reason::NoLeader, "", "leadership has just moved"),
        NoReadPoint::Refused(refusal) => refusal,
    })?;
    replica.ensure_level(level::RECOVERY, "")?;
    Ok(zero.state().ledger().abandoned().cloned().collect())
}
