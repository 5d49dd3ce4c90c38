//! Finds the lost deliveries whose numbers have been given to other files.
//!
//! After a takeover that is presumed to have lost nothing, delivery goes on without asking the banks. If the city had gone on alone, a
//! bank may then get two files with one number, and drop the second.
//!
//! Invariant: such a delivery is never passed over without a person's decision.

use std::collections::BTreeMap;

use tercet_clearing::{deliver, once};
use tercet_datadir::salvage::Evidence;
use tercet_ledger::records::is_plan_key;
use tercet_proto::v1::entry::Kind;

use super::outcome::{Old, Verdict};
use crate::control::Control;
use crate::error::Error;

const WHY: &str = "the lost history has delivered files, and this cluster has given their numbers to other files. Leave \
                   this out, and run `tercet deliver --last-file BANK=N` with every bank's last file. Then each bank has to compare \
                   the credits of those days with its statement";

/// Whether an entry records a batch of a delivery.
pub(super) fn is_plan(old: &Old) -> bool {
    old.entry.kind() == Kind::Note && is_plan_key(&old.entry.key)
}

/// By journal: the key of the first lost plan whose files can have reached a bank.
#[derive(Debug, Default)]
pub(super) struct LostPlans(BTreeMap<String, String>);

impl LostPlans {
    /// Takes in any lost entry.
    pub(super) fn foresee(&mut self, old: &Old) {
        if is_plan(old) && old.salvaged.evidence != Evidence::NotAcknowledged && !old.is_unlikely {
            self.0.entry(old.salvaged.journal.clone()).or_insert_with(|| old.entry.key.clone());
        }
    }

    /// Passes over a journal whose delivery always asks the banks after a takeover.
    pub(super) fn forget(&mut self, journal: &str) {
        self.0.remove(journal);
    }

    /// The verdict on a lost plan. None: it needs no decision.
    pub(super) async fn judge(&self, client: &dyn Control, old: &Old) -> Result<Option<Verdict>, Error> {
        if self.0.get(&old.salvaged.journal) != Some(&old.entry.key) {
            return Ok(None);
        }
        let present = once::booked(client, &old.salvaged.journal, &old.entry.key).await?;
        let is_reused = present.and_then(|stored| stored.entry).is_some_and(|plan| {
            plan.payload != old.entry.payload && deliver::delivers_entries(&plan.payload)
        });
        Ok(is_reused.then(|| Verdict::conflict(old, WHY.to_owned(), None)))
    }
}
