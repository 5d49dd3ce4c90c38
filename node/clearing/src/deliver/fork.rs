//! Finds out whether the journal still has what was delivered, and from which seq on it has not.
//!
//! Invariant: nothing is declared void unless the operator has named that very seq.

use tercet_proto::canonical::Hash;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::get_entry_request::By;

use super::outbox::Outbox;
use crate::context::{Context, Journals};
use crate::failure::Failure;
use crate::once::{self, is_refused_as};
use crate::text::counted;

/// None: the journal is shorter.
async fn chain_hash(client: &dyn Journals, journal: &str, seq: u64) -> Result<Option<Hash>, Failure> {
    match once::get(client, journal, By::Seq(seq)).await {
        Ok(stored) => Ok(stored.chain_hash[..].try_into().ok()),
        Err(error) if is_refused_as(&error, Reason::EntryNotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Succeeds if the folder's end is an entry of the journal, or becomes one because the fork is at `void_from`.
pub(super) async fn check(
    Context { journals: client, host }: Context<'_>,
    journal: &str,
    folder: &mut impl Outbox,
    void_from: Option<u64>,
) -> Result<(), Failure> {
    let (end, hash) = folder.end();
    if end == 0 || chain_hash(client, journal, end).await? == Some(hash) {
        return Ok(());
    }
    // A chain hash covers all entries before it.
    let (mut kept, mut kept_hash, mut lost) = (0, None, end);
    while kept + 1 < lost {
        let seq = kept.midpoint(lost);
        match chain_hash(client, journal, seq).await? {
            Some(hash) if folder.has_delivered(seq, &hash)? => (kept, kept_hash) = (seq, Some(hash)),
            _ => lost = seq,
        }
    }
    let banks = counted(folder.banks_from(lost).len() as u64, "bank", "banks");
    if void_from != Some(lost) {
        let why = format!(
            "the journal no longer has seq {lost} to {end} as they were delivered to {banks}: a takeover or a restore has given them up. \
             If this is the cluster that goes on, `--void-from {lost}` tells those banks to take them back, and delivers what is booked now"
        );
        return Err(Failure::refused(
            Refusal::new(Reason::HistoryForked, "", why).with("seq", lost.to_string()),
        ));
    }
    folder.void_after(kept, kept_hash)?;
    host.warn(&format!("seq {lost} to {end} are void for {banks}; what is booked again is delivered again"));
    Ok(())
}
