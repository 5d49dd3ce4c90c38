//! Finds the salvaged entries that the journal has refused since their lines were written.
//!
//! Invariants: such an entry holds up no other, and neither does one that links to it; lines that are not salvaged stay as they are; a request
//! with net limits is taken out as a whole.

use std::collections::HashSet;

use futures::{StreamExt, stream};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::input::Batch;

/// How many keys are looked up at the same time.
const LOOKUPS: usize = 64;

/// What is said of a line that is taken out.
pub(super) const WHY: &str = "conflict: the journal has refused this key, one of its net request, or the entry that it links to; run `tercet salvage` again";

/// The journals and keys that were taken out so far.
#[derive(Debug, Default)]
pub(super) struct Stale(HashSet<(String, String)>);

impl Stale {
    /// Takes them out of a batch, and returns their lines. Where a key cannot be read, the append tells.
    pub(super) async fn take_out(&mut self, client: &Client, batch: &mut Batch) -> Vec<u64> {
        if batch.salvaged.iter().all(Option::is_none) {
            return Vec::new();
        }
        let request = |entry: &v1::Entry| v1::GetEntryRequest {
            journal: batch.journal.clone(),
            by: Some(By::Key(entry.key.clone())),
            consistency: v1::Consistency::Linearizable.into(),
        };
        let requests: Vec<_> = batch.entries.iter().map(request).collect();
        let found = stream::iter(requests).map(|request| client.get_entry(request)).buffered(LOOKUPS);
        let mut refused: Vec<bool> =
            found.map(|found| found.is_ok_and(|stored| stored.refused.is_some())).collect().await;
        if batch.net_limits && refused.contains(&true) {
            refused.fill(true);
        }

        let Batch { journal, entries, lines, salvaged, net_limits } = std::mem::take(batch);
        let mut taken_out = Vec::new();
        for (((entry, line), salvaged), is_refused) in
            entries.into_iter().zip(lines).zip(salvaged).zip(refused)
        {
            let lacks_target =
                entry.link.as_ref().is_some_and(|link| self.0.contains(&(journal.clone(), link.key.clone())));
            if salvaged.is_some() && (is_refused || lacks_target) {
                self.0.insert((journal.clone(), entry.key));
                taken_out.push(line);
            } else {
                batch.entries.push(entry);
                batch.lines.push(line);
                batch.salvaged.push(salvaged);
            }
        }
        (batch.journal, batch.net_limits) = (journal, net_limits);
        taken_out
    }
}
