//! Finds the seqs for `repeats_references_of`. Salvaged lines name those entries by key, because seqs differ between histories.

use std::collections::BTreeSet;

use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::Salvaged;
use crate::control::Control;

/// The seqs of the entries whose references these lines may use again. A key that is still free needs none.
pub(crate) async fn repeated_seqs<'a>(
    client: &dyn Control,
    lines: impl Iterator<Item = &'a Salvaged>,
) -> Result<Vec<u64>, ClientError> {
    let keys: BTreeSet<_> =
        lines.flat_map(|line| line.repeats_references_of.iter().map(|key| (&line.journal, key))).collect();
    let mut seqs = Vec::new();
    for (journal, key) in keys {
        let request = v1::GetEntryRequest {
            journal: journal.clone(),
            by: Some(By::Key(key.clone())),
            ..Default::default()
        };
        match client.get_entry(request).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => {}
            found => seqs.push(found?.seq),
        }
    }
    Ok(seqs)
}
