//! Lets a step go on in spite of the doubts that an operator has named. Each such doubt gets a waiver first.
//!
//! A journal that is no production journal records waivers, too. But none counts there, so a repetition names its doubts again.
//!
//! Invariants: no waiver is appended for a doubt that was not named; a repetition appends none; a dry run appends none.

use crate::context::Reads;
use serde_json::json;
use tercet_ledger::doubts::without_remote_site;
pub use tercet_ledger::doubts::{Doubt, Finding, Waiver};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

use crate::context::Journals;
use crate::failure::Failure;
use crate::once;

/// Maximum number of refusals that are answered with a waiver, for one step.
const WAIVERS_MAX: usize = 16;
/// Maximum number of characters of a finding that its waiver quotes.
const QUOTED_MAX: usize = 2_000;

/// What an operator has said with `--anyway`.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    pub doubts: Vec<Doubt>,
    pub reason: String,
}

/// Looks for the waiver of a finding, as the leader does.
pub async fn waiver(
    client: &dyn Reads,
    journal: &v1::Journal,
    finding: &Finding,
) -> Result<Waiver, ClientError> {
    for key in finding.waiver_keys() {
        match once::get(client, &journal.name, By::Key(key.clone())).await {
            Err(error) if once::is_refused_as(&error, Reason::EntryNotFound) => {
                return Ok(Waiver::Missing(key));
            }
            Err(error) => return Err(error),
            Ok(stored) if stored.seq > journal.production_from && stored.refused.is_none() => break,
            Ok(_) => {}
        }
    }
    Ok(Waiver::Booked)
}

/// Whether an earlier waiver allows a step.
pub(crate) async fn is_waived(
    client: &dyn Reads,
    journal: &v1::Journal,
    finding: &Finding,
) -> Result<bool, ClientError> {
    Ok(journal.production && waiver(client, journal, finding).await? == Waiver::Booked)
}

impl Overrides {
    /// For a command that can vouch for these doubts itself.
    #[must_use]
    pub fn vouching(doubts: &[Doubt], reason: &str) -> Self {
        Self { doubts: doubts.to_vec(), reason: reason.to_owned() }
    }

    #[must_use]
    pub fn allows(&self, doubt: Doubt) -> bool {
        self.doubts.contains(&doubt)
    }

    /// What has to be waived so that a finding is overridden. None: the operator has not named it.
    fn to_waive(&self, finding: &Finding) -> Option<Finding> {
        finding.wider().into_iter().chain([finding.clone()]).find(|it| self.doubts.contains(&it.doubt))
    }

    /// Refuses the findings that are neither named nor waived already. It appends nothing.
    pub async fn check(
        &self,
        client: &dyn Journals,
        journal: &v1::Journal,
        findings: &[Finding],
    ) -> Result<(), Failure> {
        let mut open = Vec::new();
        for finding in findings.iter().filter(|it| self.to_waive(it).is_none()) {
            if let Some(wider) = finding.wider()
                && is_waived(client, journal, &wider).await?
            {
                continue;
            }
            if !journal.production {
                let mut refusal = finding.refusal("");
                refusal.metadata.remove("waiver_key");
                open.push(Failure::refused(refusal));
            } else if let Waiver::Missing(key) = waiver(client, journal, finding).await? {
                open.push(Failure::refused(finding.refusal(&key)));
            }
        }
        let message = open.iter().map(|failure| &*failure.message).collect::<Vec<_>>().join("\n");
        open.into_iter().next().map_or(Ok(()), |first| Err(Failure { message, ..first }))
    }

    /// Appends the missing waivers of the findings that are named.
    pub async fn record(
        &self,
        client: &dyn Journals,
        journal: &v1::Journal,
        findings: &[Finding],
    ) -> Result<(), ClientError> {
        for finding in findings {
            let Some(finding) = self.to_waive(finding) else { continue };
            let Waiver::Missing(key) = waiver(client, journal, &finding).await? else { continue };
            let payload = json!({
                "doubt": finding.doubt.to_string(),
                "subject": finding.subject,
                "finding": format!("{:.QUOTED_MAX$}", finding.message),
                "reason": self.reason,
            });
            let note = v1::Entry {
                key,
                kind: Kind::Note.into(),
                business_date: journal.business_date.clone(),
                payload: payload.to_string().into(),
                ..Default::default()
            };
            if let Err(error) = once::append(client, &journal.name, note).await
                // Another operator may have just waived the same.
                && !(once::is_key_used(&error) && waiver(client, journal, &finding).await? == Waiver::Booked)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Refuses a step while a recovery is open, unless that is named or waived. `journal` is as [`Journals::journal_to_deliver`] gives it,
    /// and `doubt` makes the step's finding from the recovery's id.
    pub async fn weigh_recovery(
        &self,
        client: &dyn Journals,
        journal: &v1::Journal,
        doubt: fn(&str) -> Option<Finding>,
    ) -> Result<(), Failure> {
        let findings =
            Vec::from_iter(journal.delivery.as_ref().and_then(|facts| doubt(&facts.open_recovery)));
        self.check(client, journal, &findings).await?;
        let recorded = self.record(client, journal, &findings).await;
        recorded
            .map_err(|error| Failure::from(error).while_doing("the waiver, which needs a clearing operator"))
    }

    /// Whether a step may go on without the remote site. The waiver goes first, and an earlier one counts, too.
    pub async fn may_stay_in_city(
        &self,
        client: &dyn Journals,
        journal: &v1::Journal,
        step: String,
    ) -> Result<bool, ClientError> {
        let finding = without_remote_site(step);
        self.record(client, journal, std::slice::from_ref(&finding)).await?;
        Ok(self.allows(Doubt::NoRemoteSite) || is_waived(client, journal, &finding).await?)
    }

    /// Runs an append, and again after each doubt of the leader that is named.
    pub async fn run<T, F>(
        &self,
        client: &dyn Journals,
        journal: &str,
        append: impl Fn() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        for _ in 0..WAIVERS_MAX {
            let error = match append().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let named = error.refusal().and_then(Finding::behind).filter(|it| self.to_waive(it).is_some());
            let Some(finding) = named else { return Err(error) };
            self.record(client, &client.get_journal(journal).await?, &[finding]).await?;
        }
        append().await
    }
}
