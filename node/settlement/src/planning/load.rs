//! Reads the record of a settlement from the journal, and judges each of its steps.
//!
//! Invariants: a cover or a repayment counts only if its postings agree with it and its author may be an operator, or if an operator has
//! accepted it; it counts only as far as its postings are not reversed.

use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, refused, settlement_in};
use super::claims::{claim_account, postings_of};
use super::deed::Deed;
use super::record::{Record, Step, Terms};
use super::suspect::Suspect;
use super::trust::{Decision, against_author, decision_on, describe};
use crate::Notice;
use crate::failure::Failure;
use crate::once::{self, numbered};
use crate::records::settlement_key;

/// The payload of the NOTE that takes a step's number because another entry has one of that step's keys.
pub(super) const SKIPPED: &[u8] = br#"{"skipped":true}"#;
/// Maximum number of entries that are fetched concurrently.
const LOOKUPS_IN_FLIGHT: usize = 32;

/// The record of the session of `books`, as it is now. Refuses one that waits for an operator's decision.
pub async fn load(books: &Books<'_>, currency: &str) -> Result<Record, Failure> {
    let session = books.client.session(&books.journal.name, books.session.number).await?;
    let record = read(books, &session, currency).await?;
    if record.suspects.is_empty() {
        Ok(record)
    } else {
        let whys = record.suspects.iter().map(|suspect| books.host.advise(&suspect.objection()));
        Err(refused(Reason::SettlementMismatch, Vec::from_iter(whys).join("; ")))
    }
}

/// The record of any session.
pub async fn read(books: &Books<'_>, session: &v1::Session, currency: &str) -> Result<Record, Failure> {
    let (client, journal) = (books.client, &books.journal.name);
    let mut record = Record { settlement: settlement_in(session, currency).cloned(), ..Record::default() };
    if let Some(settlement) = &record.settlement {
        let prepared = once::get(client, journal, By::Seq(settlement.prepared_seq)).await?;
        (record.terms, record.prepared) = (Terms::of(&prepared)?, Some(prepared));
    }
    for stored in numbered(client, journal, &settlement_key(session.number, currency, "step")).await? {
        record.used += 1;
        match deed_of(&stored, (session.number, currency)) {
            Some(deed @ (Deed::Cover(_) | Deed::Repay(_))) => {
                let step =
                    Box::pin(judge(books, Step::new(stored, deed), currency, &mut record.suspects)).await?;
                record.steps.push(step);
            }
            // Only operators could ever append a correction or a reissue.
            Some(deed) => record.steps.push(Step::new(stored, deed)),
            None if stored.entry.as_ref().is_some_and(|entry| entry.payload == SKIPPED) => {}
            None => books.host.notify(
                Notice::RecordIgnored,
                &format!("{} is ignored: it has the key of a step, but is none", describe(&stored)),
            ),
        }
    }
    if let Some(why) = record.contradiction().filter(|_| record.suspects.is_empty()) {
        let parts = record.steps.iter().flat_map(|step| &step.adjustments);
        let reversals: Vec<String> =
            parts.filter_map(|part| Some(part.undone.as_ref()?.by_seq.to_string())).collect();
        record.suspects.push(Suspect::Reversals {
            session: session.number,
            why: why.to_string(),
            seqs: reversals.join(", "),
        });
    }
    Ok(record)
}

/// What an entry under the key of a step of this session and currency records.
fn deed_of(stored: &v1::StoredEntry, subject: (u32, &str)) -> Option<Deed> {
    let entry = stored.entry.as_ref().filter(|_| stored.refused.is_none())?;
    match &entry.body {
        Some(Body::Settlement(body)) if (body.session, body.currency.as_str()) == subject => {
            match body.stage() {
                Stage::Retracted => Some(Deed::Retracted(body.reference.clone())),
                Stage::Corrected => Some(Deed::Corrected(body.reference.clone())),
                _ => None,
            }
        }
        None if entry.kind() == Kind::Note => serde_json::from_slice(&entry.payload).ok(),
        _ => None,
    }
}

/// Whether an entry counts. `fault` is what speaks against it. Without a decision about that, it is added to `suspects`.
async fn counts(
    books: &Books<'_>,
    stored: &v1::StoredEntry,
    fault: Option<String>,
    suspects: &mut Vec<Suspect>,
) -> Result<bool, Failure> {
    let (seq, name) = (stored.seq, describe(stored));
    let decision = decision_on(books, seq).await?;
    match (decision, &fault) {
        (Some(Decision::Reject), _) => books
            .host
            .notify(Notice::RecordIgnored, &format!("{name} is ignored: an operator has rejected it")),
        (None, Some(why)) => suspects.push(Suspect::Forged {
            journal: books.journal.name.clone(),
            seq,
            name,
            why: why.clone(),
        }),
        _ => {}
    }
    Ok(decision.map_or(fault.is_none(), |decision| decision == Decision::Accept))
}

async fn judge(
    books: &Books<'_>,
    mut step: Step,
    currency: &str,
    suspects: &mut Vec<Suspect>,
) -> Result<Step, Failure> {
    let (client, journal, movements) = (books.client, &books.journal.name, step.deed.movements());
    let key = step.stored.entry.as_ref().map_or("", |entry| &entry.key);
    let fetch =
        |number: usize| async move { once::booked(client, journal, &format!("{key}-part-{number}")).await };
    let found: Vec<_> =
        stream::iter(1..=movements.len()).map(fetch).buffered(LOOKUPS_IN_FLIGHT).try_collect().await?;
    let agrees = |(at, stored): (usize, &Option<v1::StoredEntry>)| {
        let entry = stored.as_ref().and_then(|stored| stored.entry.as_ref());
        entry.is_some_and(|entry| {
            entry.kind() == Kind::Adjustment && entry.postings == postings_of(movements[at], currency)
        })
    };
    let fault = if !found.is_empty() && found.iter().enumerate().all(agrees) {
        against_author(books, &step.stored).await?
    } else {
        Some("its postings do not agree with it".to_owned())
    };
    step.is_rejected = !counts(books, &step.stored, fault, suspects).await?;
    for (at, stored) in found.iter().enumerate().filter(|_| !step.is_rejected) {
        let Some(undone) = stored.as_ref().and_then(|stored| stored.undone.as_ref()) else { continue };
        let reversal = once::get(client, journal, By::Seq(undone.by_seq)).await?;
        if counts(books, &reversal, against_author(books, &reversal).await?, suspects).await? {
            let claim = claim_account(movements[at].bank);
            step.amounts[at] = undone
                .left
                .iter()
                .find(|posting| posting.account == claim)
                .map_or(0, |posting| posting.amount);
        }
    }
    step.adjustments = found.into_iter().flatten().collect();
    Ok(step)
}

#[cfg(test)]
mod tests {
    use super::super::claims::note;
    use super::super::examples::cover;
    use super::super::record::payload;
    use super::*;

    #[test]
    fn only_booked_notes_and_corrections_of_the_session_are_its_steps() {
        let (books, deed) = (Books::example(Vec::new()), cover("A", 0, Vec::new()));
        let stored = |entry| v1::StoredEntry { entry: Some(entry), ..Default::default() };
        let note = v1::Entry { payload: payload(&deed).unwrap(), ..note(&books, "note".into()) };
        let stage = |currency, stage, reference| stored(books.subject(currency).entry("", stage, reference));
        for (found, expected) in [
            (stored(note.clone()), Some(deed)),
            (stage("CNY", Stage::Retracted, "R1"), Some(Deed::Retracted("R1".into()))),
            (stage("CNY", Stage::Corrected, "R2"), Some(Deed::Corrected("R2".into()))),
            (stage("USD", Stage::Retracted, "R3"), None),
            (stage("CNY", Stage::Final, "R4"), None),
            (v1::StoredEntry { refused: Some(Default::default()), ..stored(note.clone()) }, None),
            (stored(v1::Entry { kind: Kind::Payment.into(), ..note }), None),
        ] {
            assert_eq!(deed_of(&found, (2, "CNY")), expected, "{found:?}");
        }
    }
}
