//! Checks the dates and the endings of a batch for a journal that is not converted, whose leader does not.
//!
//! Invariant: booked keys pass, because their step has been taken.

use tercet_clearing::overrides::Overrides;
use tercet_ledger::doubts::Ending;
use tercet_proto::client::Client;
use tercet_proto::v1;

use super::input::Batch;
use crate::common::exit::Failure;
use crate::common::once;
use crate::journals::doubts::{ensure_begun, ensure_overridden};

pub(super) async fn ensure_plausible(
    client: &Client,
    journal: &v1::Journal,
    batch: &Batch,
    file: &str,
    overrides: &Overrides,
) -> Result<(), Failure> {
    if journal.all_rules_from > 0 {
        return Ok(());
    }
    for (entry, line) in batch.entries.iter().zip(&batch.lines) {
        let located = |failure: Failure| failure.while_doing(format_args!("{file}:{line}"));
        ensure_begun(client, journal, entry).await.map_err(located)?;
        if let Some(ending) = Ending::by_entry(entry).filter(|_| !journal.production)
            && once::booked(client, &journal.name, &entry.key).await?.is_none()
        {
            let mut findings = ending.date_findings(tercet_base::clock::now_s());
            findings.extend(ending.recovery_finding(&client.topology().await?.open_recovery));
            ensure_overridden(client, journal, overrides, &findings).await.map_err(located)?;
        }
    }
    Ok(())
}
