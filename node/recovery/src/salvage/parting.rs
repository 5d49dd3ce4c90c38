//! Checks that the cluster has the part of an old log that counts as carried on.
//!
//! The takeover record says how far that is. But a snapshot from before that place can be resumed, and then writes other records there.
//!
//! Invariant: records are skipped as shared only if the last proposal among them is the cluster's. Where that cannot be compared, the
//! chain hash of each journal must be the cluster's, or lie in a hole.

use tercet_datadir::salvage::History;
use tercet_proto::v1::GetRecoveryRequest;
use tercet_proto::v1::get_recovery_request::Place;

use super::present::Present;
use crate::control::Control;
use crate::error::Error;

/// The index of the last shared record of a group. None: that is the position, as expected.
pub(super) async fn early_parting(
    client: &dyn Control,
    present: &Present<'_>,
    group: &History<'_>,
) -> Result<Option<u64>, Error> {
    let is_shared = async |index| match has_same_proposal(client, group, index).await? {
        Some(is_same) => Ok(is_same),
        None => has_same_heads(present, group, index).await,
    };
    let mut differing = group.position();
    if differing == 0 || is_shared(differing).await? {
        return Ok(None);
    }
    let mut shared = 0;
    while shared + 1 < differing {
        let middle = differing.midpoint(shared);
        if is_shared(middle).await? { shared = middle } else { differing = middle }
    }
    Ok(Some(shared))
}

/// None: one of the logs has a hole there, or the nodes are too old to tell.
async fn has_same_proposal(
    client: &dyn Control,
    group: &History<'_>,
    index: u64,
) -> Result<Option<bool>, Error> {
    let Some(old) = group.last_proposal_through(index)? else { return Ok(None) };
    let request = GetRecoveryRequest { record_at: Some(Place { group: group.group(), index: old.index }) };
    Ok(client.recovery(request).await?.record.map(|record| record == old))
}

/// A journal that the cluster does not show may only be hidden from the caller. The survey refuses to go on without it.
async fn has_same_heads(present: &Present<'_>, group: &History<'_>, index: u64) -> Result<bool, Error> {
    let names = group.journals().map(|(journal, _)| &**journal.name());
    for name in names.filter(|name| group.is_exact() && present.journals.contains_key(*name)) {
        let head = group.ledger().head_at(name, index).map_err(Error::other)?;
        if let Some(head) = head.filter(|head| head.seq > 0)
            && !present.may_have(name, head.seq, &head.chain_hash).await?
        {
            return Ok(false);
        }
    }
    Ok(true)
}
