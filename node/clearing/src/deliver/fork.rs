//! Finds out whether the journal still has what an outbox has delivered, and from which seq on it has not.

use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::outbox::Outbox;
use crate::context::Journals;
use crate::failure::Failure;
use crate::once::{self, is_refused_as};

/// None: the journal is shorter. Seq 0 has the hash of the creation record.
pub(super) async fn chain_hash(
    client: &dyn Journals,
    journal: &v1::Journal,
    seq: u64,
) -> Result<Option<Hash>, Failure> {
    if seq == 0 {
        return Ok(Some(sha256(&journal.creation_record)));
    }
    match once::get(client, &journal.name, By::Seq(seq)).await {
        Ok(stored) => Ok(stored.chain_hash[..].try_into().ok()),
        Err(error) if is_refused_as(&error, Reason::EntryNotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The first seq that the journal no longer has as it was delivered. It is known to have those up to `kept`. None: it has them all.
pub(super) async fn first_lost(
    client: &dyn Journals,
    journal: &v1::Journal,
    outbox: &dyn Outbox,
    mut kept: u64,
) -> Result<Option<u64>, Failure> {
    let (mut lost, end) = (outbox.progress().seq, outbox.progress().hash_of_end());
    if chain_hash(client, journal, lost).await? == end {
        return Ok(None);
    }
    // A chain hash covers all entries before it.
    while kept + 1 < lost {
        let seq = kept.midpoint(lost);
        match chain_hash(client, journal, seq).await? {
            Some(hash) if outbox.has_delivered(seq, &hash)? => kept = seq,
            _ => lost = seq,
        }
    }
    Ok(Some(lost))
}

/// The refusal to go on until an operator has decided. `seq` is what `--void-from` would have to name.
pub(super) fn refusal(why: String, seq: Option<u64>) -> Failure {
    let refusal = Refusal::new(Reason::HistoryForked, "", why);
    Failure::refused(match seq {
        Some(seq) => refusal.with("seq", seq.to_string()),
        None => refusal,
    })
}
