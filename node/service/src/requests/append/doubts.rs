//! The leader's check of irreversible steps. Applying cannot make it: it has no clock, and knows no other group.
//!
//! Invariants: a doubt refuses the whole request before it is proposed, so it uses up no key; a repetition is never doubted; the check
//! sees every amendment and waiver that was acknowledged before the request.

use std::sync::Arc;

use tercet_ledger::doubts::{Ending, Finding, Waiver, unsettled};
use tercet_ledger::records::is_waiver_key;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::canonical::EntryView;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::settlement::Stage;

use crate::blocking::wait_for;
use crate::ledger::{Journal, PositionRow};
use crate::raft::group::{Group, NoReadPoint};
use crate::replica::journal_not_found;
use crate::requests::route::REQUEST_TIMEOUT;
use crate::requests::service::Service;

/// Only a NOTE that gives a reason may have a waiver's key. Its payload is the reason as text, or a JSON object with a `reason`.
pub(super) fn ensure_waivers_have_reasons(request: &Submission) -> Result<(), Refusal> {
    let has_reason = |payload: &[u8]| match serde_json::from_slice(payload) {
        Ok(serde_json::Value::Object(fields)) => {
            fields.get("reason").and_then(|it| it.as_str()).is_some_and(|it| !it.trim().is_empty())
        }
        _ => str::from_utf8(payload).is_ok_and(|text| !text.trim().is_empty()),
    };
    if !request.keys().any(is_waiver_key) {
        return Ok(());
    }
    let is_faulty = |entry: EntryView<'_>| {
        is_waiver_key(entry.key()) && !(entry.kind() == Kind::Note && has_reason(entry.payload()))
    };
    let Some(at) = request.entries().position(is_faulty) else { return Ok(()) };
    let why = r#"this is the key of a waiver, which is a NOTE with the payload {"reason":"..."}"#;
    Err(Refusal::new(Reason::KindInvalid, format!("entries[{at}]"), why))
}

/// The body of a PREPARED or a FINAL.
fn stage_of(entry: &v1::Entry) -> Option<&v1::Settlement> {
    match &entry.body {
        Some(Body::Settlement(body)) if matches!(body.stage(), Stage::Prepared | Stage::Final) => Some(body),
        _ => None,
    }
}

/// Passes every request that neither ends nor settles anything, and every request to an older journal, in which no waiver counts.
pub(super) async fn check(
    service: &Service,
    group: &Arc<Group>,
    request: &v1::AppendRequest,
) -> Result<(), NoReadPoint> {
    if !request.entries.iter().any(|entry| Ending::by_entry(entry).is_some() || stage_of(entry).is_some()) {
        return Ok(());
    }
    // A new leader may not have applied all that its predecessor has acknowledged.
    let applied = group.state().ledger().applied();
    if applied.is_none_or(|(term, _)| term < group.term()) {
        group.linearizable_point(None, REQUEST_TIMEOUT).await?;
    }
    if !group.state().ledger().journal(&request.journal).is_some_and(Journal::is_production) {
        return Ok(());
    }
    Check { service, group, journal: &request.journal }.run(request).await.map_err(NoReadPoint::Refused)
}

struct Check<'a> {
    service: &'a Service,
    group: &'a Group,
    journal: &'a str,
}

impl Check<'_> {
    async fn run(&self, request: &v1::AppendRequest) -> Result<(), Refusal> {
        let steps = wait_for(|| self.new_steps(&request.entries))?;
        let leaves_house = |step: &v1::Entry| {
            step.kind() == Kind::DaySeal || stage_of(step).is_some_and(|it| it.stage() == Stage::Prepared)
        };
        if request.durability_class() == v1::DurabilityClass::Geo && steps.iter().any(leaves_house) {
            wait_for(|| self.group.ensure_undegraded())?;
        }
        // An ending is alone in its request.
        let findings = match steps.first().map(Ending::by_entry) {
            None => return Ok(()),
            Some(Some(ending)) => wait_for(|| self.findings(ending))?,
            Some(None) => self.service.assessor.assess(self.journal, steps).await?,
        };
        wait_for(|| findings.iter().try_for_each(|finding| self.ensure_waived(finding)))
    }

    /// The entries that may still end, prepare or settle something. Of a FINAL, that is the first.
    fn new_steps(&self, entries: &[v1::Entry]) -> Result<Vec<v1::Entry>, Refusal> {
        let mut steps = Vec::new();
        for entry in entries {
            let ledger = self.group.state().ledger();
            let is_due = match (Ending::by_entry(entry), stage_of(entry)) {
                (Some(ending), _) => {
                    ledger.journal(self.journal).is_some_and(|journal| !journal.has_passed(ending))
                }
                (_, Some(body)) => {
                    let is_same =
                        |it: &&v1::Settlement| it.session == body.session && it.currency == body.currency;
                    let planned =
                        steps.iter().rev().filter_map(stage_of).find(is_same).map(v1::Settlement::stage);
                    let stages = ledger.settlements(self.journal, body.session)?;
                    let booked = stages
                        .iter()
                        .find(|it| it.currency == body.currency)
                        .map(v1::SessionSettlement::stage);
                    planned.or(booked) == (body.stage() == Stage::Final).then_some(Stage::Prepared)
                }
                _ => false,
            };
            if is_due && ledger.locate_key(self.journal, &entry.key)?.is_none() {
                steps.push(entry.clone());
            }
        }
        Ok(steps)
    }

    fn findings(&self, ending: Ending) -> Result<Vec<Finding>, Refusal> {
        let mut found =
            Vec::from_iter(self.service.open_recovery()?.and_then(|id| ending.recovery_finding(&id)));
        found.extend(ending.date_findings((self.service.params.clock)() / 1_000_000));
        if let Ending::Seal(date) = ending {
            found.extend(self.unsettled_session(date)?.map(|session| unsettled(date, session)));
        }
        Ok(found)
    }

    /// A session of this date in which a participant has a position that is not FINAL.
    fn unsettled_session(&self, date: BusinessDate) -> Result<Option<u32>, Refusal> {
        let newest = self.group.state().ledger().journal(self.journal).map_or(0, Journal::newest_session);
        for number in (1..=newest).rev() {
            let ledger = self.group.state().ledger();
            let Some(record) = ledger.session(self.journal, number)? else { continue };
            // A late session has its number among those of the next date.
            if record.session.round > 0 && record.session.date < date {
                break;
            }
            let stages = ledger.settlements(self.journal, number)?;
            if record.session.date == date && !is_settled(&record.positions, &stages) {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    fn ensure_waived(&self, finding: &Finding) -> Result<(), Refusal> {
        let ledger = self.group.state().ledger();
        let journal = ledger.journal(self.journal).ok_or_else(|| journal_not_found(self.journal))?;
        let Waiver::Missing(key) = ledger.waiver(journal, finding)? else { return Ok(()) };
        match finding.wider().map(|wider| ledger.waiver(journal, &wider)).transpose()? {
            Some(Waiver::Booked) => Ok(()),
            Some(Waiver::Missing(wider)) => Err(finding.refusal(&key).with("whole_recovery_key", wider)),
            None => Err(finding.refusal(&key)),
        }
    }
}

/// Whether each currency in which a participant of a session owes or is owed something is FINAL.
fn is_settled(positions: &[PositionRow], stages: &[v1::SessionSettlement]) -> bool {
    let is_final = |row: &PositionRow| {
        stages.iter().any(|it| it.currency.as_bytes() == row.currency && it.stage() == Stage::Final)
    };
    positions.iter().filter(|row| !row.participant.is_empty() && row.totals.balance() != 0).all(is_final)
}

#[cfg(test)]
mod tests {
    use Stage::{Final, Prepared};

    use super::*;
    use crate::ledger::Totals;

    #[test]
    fn a_session_is_settled_when_each_currency_with_a_debt_is_final() {
        let row = |participant: &str, currency: &[u8; 3], debits, credits| PositionRow {
            participant: participant.into(),
            currency: *currency,
            totals: Totals { debits, credits },
        };
        // A owes CZK, and is owed EUR. Its USD cancel out, and the GBP are on no participant's accounts.
        let positions =
            [row("A", b"CZK", 5, 0), row("A", b"EUR", 0, 7), row("A", b"USD", 3, 3), row("", b"GBP", 1, 0)];
        for (stages, expected) in [
            (&[][..], false),
            (&[("CZK", Final)], false),
            (&[("EUR", Final)], false),
            (&[("USD", Final)], false),
            (&[("CZK", Final), ("EUR", Prepared)], false),
            (&[("CZK", Prepared), ("EUR", Final)], false),
            (&[("CZK", Final), ("EUR", Final)], true),
            (&[("CZK", Final), ("EUR", Final), ("USD", Prepared)], true),
        ] {
            let settlement = |&(currency, stage): &(&str, Stage)| v1::SessionSettlement {
                currency: currency.into(),
                stage: stage.into(),
                ..Default::default()
            };
            let settlements = Vec::from_iter(stages.iter().map(settlement));
            assert_eq!(is_settled(&positions, &settlements), expected, "{stages:?}");
        }
    }
}
