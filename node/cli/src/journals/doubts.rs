//! The guards that several of these verbs share.

use tercet_calendar::has_begun;
use tercet_clearing::overrides::{Finding, Overrides};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::once;

/// Refuses the findings that are not overridden, and records the waivers of the others.
pub(super) async fn ensure_overridden(
    client: &Client,
    journal: &v1::Journal,
    overrides: &Overrides,
    findings: &[Finding],
) -> Result<(), Failure> {
    overrides.check(client, journal, findings).await?;
    Ok(overrides.record(client, journal, findings).await?)
}

/// Refuses new postings on a date that has not begun, in a journal without sessions. Once a journal has every rule, its leader does that.
pub(super) async fn ensure_begun(
    client: &Client,
    journal: &v1::Journal,
    entry: &v1::Entry,
) -> Result<(), Failure> {
    let date = &entry.business_date;
    let is_early = journal.all_rules_from == 0
        && journal.days() != v1::DaysRule::Sessions
        && !entry.postings.is_empty()
        && BusinessDate::parse(date).is_some_and(|date| !has_begun(date, tercet_base::clock::now_s()));
    if !is_early || once::booked(client, &journal.name, &entry.key).await?.is_some() {
        return Ok(());
    }
    let why = format!("{date} has not begun yet, and the money would move now");
    Err(Failure::refused(Refusal::new(Reason::BusinessDateNotOpen, "", why).because(Cause::DateNotBegun)))
}
