//! Checks that the cluster has the part of an old log that counts as carried on.
//!
//! The takeover record says how far that is. But a snapshot from before that place can be resumed, and then writes other entries there.
//!
//! Invariant: entries are skipped as shared only if the journal's chain hash behind them is the cluster's, or lies in a hole.

use tercet_replica::succession::salvage::History;

use super::present::Present;
use crate::error::Error;

/// The index of the last shared record of a group. None: that is the position, as expected. A journal that the cluster does not
/// show may only be hidden from the caller, so it counts only if it `may_be_new`.
pub(super) async fn early_parting(
    present: &Present<'_>,
    group: &History<'_>,
    may_be_new: bool,
) -> Result<Option<u64>, Error> {
    let mut shared = group.position();
    for (journal, _) in group.journals().filter(|_| group.is_exact()) {
        let is_shown = present.journals.contains_key(&**journal.name());
        let is_shared =
            async |index| match group.ledger().head_at(journal.name(), index).map_err(Error::other)? {
                Some(_) if !is_shown => Ok(!may_be_new),
                Some(head) if head.seq > 0 => {
                    present.may_have(journal.name(), head.seq, &head.chain_hash).await
                }
                _ => Ok(true),
            };
        if is_shared(shared).await? {
            continue;
        }
        let mut differing = std::mem::take(&mut shared);
        while shared + 1 < differing {
            let middle = shared.midpoint(differing);
            if is_shared(middle).await? { shared = middle } else { differing = middle }
        }
    }
    Ok((shared < group.position()).then_some(shared))
}
