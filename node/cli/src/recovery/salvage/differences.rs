//! Tells of the entries that have another outcome now than in the lost city.

use tercet_datadir::salvage::Evidence;
use tercet_recovery::salvaged::explain::explain;
use tercet_recovery::salvaged::now::Now;
use tercet_recovery::salvaged::{Outcomes, Recorded, Salvaged};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, notice, printable};

/// So many conflicts are named. The lines have all of them.
const CONFLICTS_SHOWN: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The conflicts of outcomes for which a client can hold a receipt.
    conflicts: u64,
    shown: Vec<String>,
    /// The entries that are booked once, in another session or on another date.
    moved: u64,
}

fn describe(salvaged: &Salvaged, outcomes: &Outcomes) -> String {
    let what = explain(outcomes, salvaged.why.as_deref());
    let advice = advice(outcomes, salvaged.rebook.is_some());
    format!(
        "CONFLICT: {}\n  {advice}.",
        printable(&format!("{}, key {}: {what}", salvaged.journal, outcomes.then.key))
    )
}

impl Differences {
    pub(super) fn add(&mut self, salvaged: &Salvaged) {
        let Some(outcomes) =
            salvaged.outcomes.as_ref().filter(|_| salvaged.evidence != Evidence::NotAcknowledged)
        else {
            return;
        };
        if salvaged.now == Now::Conflict {
            self.conflicts += 1;
            if self.shown.len() < CONFLICTS_SHOWN {
                self.shown.push(describe(salvaged, outcomes));
            }
        } else if matches!(outcomes.then.result, Recorded::Booked { .. }) {
            self.moved +=
                u64::from(outcomes.now.as_ref().is_some_and(|now| now.result != outcomes.then.result));
        }
    }

    /// Writes them to standard error.
    ///
    /// # Errors
    /// Exit code 6 if there is a conflict.
    pub(super) fn conclude(&self, as_json: bool) -> Result<(), Failure> {
        if !as_json {
            if self.moved > 0 {
                let moved = counted(self.moved, "entry lies", "entries lie");
                notice(&format!(
                    "MOVED: {moved} in another session or on another date now; `outcomes` has both"
                ));
            }
            self.shown.iter().for_each(|conflict| notice(conflict));
        }
        if self.conflicts == 0 {
            return Ok(());
        }
        let conflicts = counted(self.conflicts, "conflict", "conflicts");
        let why = format!(
            "{conflicts} between an outcome then and now; the list is whole, and `outcomes` in it has both"
        );
        Err(Failure::new(Exit::InPart, why))
    }
}

/// What can be done about two outcomes that differ.
fn advice(Outcomes { then, now }: &Outcomes, has_rebook: bool) -> &'static str {
    match (&then.result, now.as_ref().map(|now| &now.result)) {
        (Recorded::Refused { .. }, _) => {
            "Tell its sender, or undo it with `tercet reverse` or `tercet hold void`"
        }
        (_, Some(Recorded::Booked { .. })) => {
            "Compare it with the receipt, and with the instructions that were sent"
        }
        _ if has_rebook => "Remove the cause, if there is one, and book it with --book --rebook",
        _ => "Decide with `tercet salvage --book` and --accept or --leave",
    }
}
