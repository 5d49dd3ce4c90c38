//! The leader's last look at the answer to a conditional request or a step of clearing, in any journal.
//!
//! Invariants: receipts become a refusal only if the request has added nothing; a caller learns an account's name only if it may read.

use tercet_ledger::doubts::Ending;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;
use tokio::time::Instant;

use crate::blocking::wait_for;
use crate::ledger::UnknownName;
use crate::raft::group::Group;
use crate::requests::permission::may_read;
use crate::requests::route::Local;
use crate::requests::service::Service;

/// Maximum number of conditions that an answer warns of.
const WARNINGS_MAX: usize = 3;

pub(super) struct Review<'a> {
    pub(super) service: &'a Service,
    pub(super) group: &'a Group,
    pub(super) author: &'a str,
    pub(super) request: &'a v1::AppendRequest,
}

impl Review<'_> {
    pub(super) fn complete(&self, answer: Local<v1::AppendResponse>) -> Local<v1::AppendResponse> {
        match answer {
            Local::Done(mut response) => {
                let is_replay = response.receipts.iter().all(|receipt| receipt.replayed);
                if is_replay && let Err(refusal) = self.ensure_not_retracted() {
                    return Local::Refused(refusal);
                }
                response
                    .warnings
                    .extend(self.unknown_names().take(WARNINGS_MAX).map(|unknown| unknown.to_string()));
                response.warnings.extend(self.open_recovery().filter(|_| !is_replay));
                Local::Done(response)
            }
            Local::Refused(mut refusal) if refusal.field.starts_with("conditions[") => {
                match self.unknown_names().take(WARNINGS_MAX).find(|unknown| unknown.field == refusal.field) {
                    Some(unknown) if unknown.reason == refusal.reason => refusal = unknown,
                    Some(unknown) => refusal.message = format!("{}: {}", refusal.message, unknown.message),
                    None => {}
                }
                Local::Refused(refusal)
            }
            other => other,
        }
    }

    /// Looks for a retracted FINAL before the proposal, if the request has other steps: once those are booked, it cannot be refused.
    pub(super) fn check_mixed_steps(&self) -> Result<(), Refusal> {
        let mut steps = self.request.entries.iter().filter_map(|entry| match &entry.body {
            Some(Body::Settlement(body)) => Some((body.session, &body.currency, body.stage)),
            _ => None,
        });
        let first = steps.next();
        if steps.all(|step| Some(step) == first) {
            return Ok(());
        }
        wait_for(|| self.ensure_not_retracted())
    }

    /// The receipts of a FINAL would say that its session is settled.
    fn ensure_not_retracted(&self) -> Result<(), Refusal> {
        for (at, entry) in self.request.entries.iter().enumerate() {
            let Some(Body::Settlement(body)) = &entry.body else { break };
            let ledger = self.group.state().ledger();
            let stages = ledger.settlements(&self.request.journal, body.session)?;
            if body.stage() == Stage::Final
                && stages.iter().any(|it| it.currency == body.currency && it.stage() != Stage::Final)
                && ledger.locate_key(&self.request.journal, &entry.key)?.is_some()
            {
                // The first makes a program plan again, and the second makes `tercet settle final` take new keys.
                let reason = if self.request.conditions.is_empty() {
                    Reason::KeyConflict
                } else {
                    Reason::ConditionFailed
                };
                let why = format!(
                    "this FINAL was retracted, so session {} is not settled in {}: plan again, with new keys",
                    body.session, body.currency
                );
                return Err(
                    Refusal::new(reason, format!("entries[{at}].key"), why).with("retracted", &*entry.key)
                );
            }
        }
        Ok(())
    }

    /// What a production journal says about the conditions that name nothing, each with the name that was probably meant.
    fn unknown_names(&self) -> impl Iterator<Item = Refusal> {
        self.request.conditions.iter().enumerate().filter_map(|(at, condition)| {
            let ledger = self.group.state().ledger();
            let journal = ledger.journal(&self.request.journal)?;
            let unknown = UnknownName::find(journal, condition)?;
            let mut refusal = unknown.refusal(at);
            if may_read(self.service, self.author, &self.request.journal)
                && self.service.admission.hints.take(Instant::now())
                && let Some(likely) = unknown.likely(journal)
            {
                refusal.message = format!("{}; is {} meant?", refusal.message, quote(&likely));
            }
            Some(refusal)
        })
    }

    fn open_recovery(&self) -> Option<String> {
        let ending = Ending::by_entry(self.request.entries.first()?)?;
        Some(ending.recovery_finding(&self.service.open_recovery().ok()??)?.message)
    }
}
