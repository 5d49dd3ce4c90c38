//! What the journal records of a settlement beside its stage: the terms that PREPARED has fixed, and the numbered steps after it.
//!
//! ```text
//! settle-S-CUR-prepared   payload {"settle":TERMS}, or none for the usual terms
//! settle-S-CUR-step-N     a NOTE with {"cover":...} or {"repay":...}, or a SETTLEMENT entry that is RETRACTED or CORRECTED
//! ```
//!
//! Invariants: the record alone decides the bytes of every instruction; a step takes the first free number, so of two commands that have
//! read the same record, one is refused.

use serde::{Deserialize, Serialize};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, settlement_in};
use super::plan::{Nets, Subject};
use super::risks::accept;
use super::waterfall::{Part, Shortfall};
use crate::context::Journals;
use crate::failure::{Failure, FailureKind};
use crate::geo::{Reach, append_all_geo};
use crate::once;

/// What the first prepare has fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Terms {
    /// None: the session's business date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_date: Option<String>,
    /// The time of instructions that are older than this PREPARED.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) created_us: Option<i64>,
    /// What each round that was sent before a restore has paid to the participants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) sent: Vec<Nets>,
}

#[derive(Serialize, Deserialize)]
struct TermsPayload {
    settle: Terms,
}

/// Others pay for defaulters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cover {
    pub(super) value_date: String,
    /// A hash of the sources and shares that were asked for. By it a repetition is known.
    pub(super) asked: String,
    pub(super) shortfalls: Vec<Shortfall>,
}

/// A defaulter's late money goes to those who covered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Repay {
    pub(super) value_date: String,
    pub(super) bank: String,
    pub(super) amount: i64,
    pub(super) reference: String,
    pub(super) parts: Vec<Part>,
}

/// What a step has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Deed {
    Cover(Cover),
    Repay(Repay),
    /// With the reference of the FINAL.
    #[serde(skip)]
    Retracted(String),
    /// With the new reference.
    #[serde(skip)]
    Corrected(String),
}

#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) stored: v1::StoredEntry,
    pub(super) deed: Deed,
}

/// One session in one currency.
#[derive(Debug, Clone, Default)]
pub(super) struct Record {
    /// None: it is not prepared.
    pub(super) settlement: Option<v1::SessionSettlement>,
    pub(super) prepared: Option<v1::StoredEntry>,
    pub(super) terms: Terms,
    pub(super) steps: Vec<Step>,
    /// How many keys of steps are used, also by entries that are none.
    used: usize,
}

pub(super) fn payload(value: &impl Serialize) -> Result<bytes::Bytes, Failure> {
    serde_json::to_vec(value).map(Into::into).map_err(|error| Failure::failed(error.to_string()))
}

/// The entries with the keys `PREFIX-1`, `PREFIX-2` and so on, refused ones included.
pub(super) async fn numbered(
    client: &dyn Journals,
    journal: &str,
    prefix: &str,
) -> Result<Vec<v1::StoredEntry>, Failure> {
    let mut found = Vec::new();
    loop {
        match once::get(client, journal, By::Key(format!("{prefix}-{}", found.len() + 1))).await {
            Ok(stored) => found.push(stored),
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => {
                return Ok(found);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

impl Terms {
    /// Of a PREPARED entry. A program may have given that any payload.
    pub(super) fn of(prepared: &v1::StoredEntry) -> Self {
        let read = prepared.entry.as_ref().and_then(|entry| serde_json::from_slice(&entry.payload).ok());
        read.map_or_else(Self::default, |TermsPayload { settle }| settle)
    }

    /// The entry of the stage PREPARED.
    pub(super) fn entry(&self, subject: Subject<'_>) -> Result<v1::Entry, Failure> {
        let mut entry = subject.entry("prepared", Stage::Prepared, "");
        if *self != Self::default() {
            entry.payload = payload(&TermsPayload { settle: self.clone() })?;
        }
        Ok(entry)
    }

    pub(super) fn value_date<'a>(&'a self, session: &'a v1::Session) -> &'a str {
        self.value_date.as_deref().unwrap_or(&session.business_date)
    }
}

impl Step {
    fn of(stored: v1::StoredEntry, subject: Subject<'_>) -> Option<Self> {
        let entry = stored.entry.as_ref().filter(|_| stored.refused.is_none())?;
        let deed = match &entry.body {
            Some(Body::Settlement(body))
                if (body.session, body.currency.as_str()) == (subject.session, subject.currency) =>
            {
                match body.stage() {
                    Stage::Retracted => Deed::Retracted(body.reference.clone()),
                    Stage::Corrected => Deed::Corrected(body.reference.clone()),
                    _ => return None,
                }
            }
            None if entry.kind() == Kind::Note => serde_json::from_slice(&entry.payload).ok()?,
            _ => return None,
        };
        Some(Self { stored, deed })
    }

    pub(super) fn key(&self) -> &str {
        self.stored.entry.as_ref().map_or("", |entry| &entry.key)
    }

    /// Sends its entry again, because only a receipt shows where it is placed.
    pub(super) async fn confirm(&self, books: &Books<'_>, anyway: bool) -> Result<(), Failure> {
        place_step(books, self.stored.entry.as_slice(), anyway).await
    }
}

/// Appends the request of a step as class geo: files go out for it, so no takeover may lose it.
pub(super) async fn place_step(
    books: &Books<'_>,
    entries: &[v1::Entry],
    anyway: bool,
) -> Result<(), Failure> {
    let (receipt, reach) = append_all_geo(books.client, &books.journal.name, entries, anyway).await?;
    match reach {
        Reach::EverySite => {}
        Reach::Alone => {
            books.host.warn(&format!("after the takeover, seq {} is in one site only", receipt.seq))
        }
        Reach::CityOnly => {
            let risk = format!(
                "seq {} is booked, but not at the remote site, so a takeover could lose it",
                receipt.seq
            );
            accept(books.host, &[risk], anyway)
                .map_err(|failure| Failure::new(FailureKind::InPart, failure.message))?;
        }
    }
    Ok(())
}

impl Record {
    /// As it is now, not as `books` have the session.
    pub(super) async fn load(books: &Books<'_>, currency: &str) -> Result<Self, Failure> {
        let (client, journal, subject) = (books.client, &books.journal.name, books.subject(currency));
        let session = client.session(journal, subject.session).await?;
        let Some(settlement) = settlement_in(&session, currency).cloned() else { return Ok(Self::default()) };
        let prepared = once::get(client, journal, By::Seq(settlement.prepared_seq)).await?;
        let found = numbered(client, journal, &subject.key("step")).await?;
        let (used, terms) = (found.len(), Terms::of(&prepared));
        let steps = found.into_iter().filter_map(|stored| Step::of(stored, subject)).collect();
        Ok(Self { settlement: Some(settlement), prepared: Some(prepared), terms, steps, used })
    }

    /// What it would be after a PREPARED with these terms.
    pub(super) fn planned(terms: Terms) -> Self {
        Self { terms, ..Self::default() }
    }

    /// What it would be after one more step.
    pub(super) fn with(&self, deed: Deed) -> Self {
        let mut record = self.clone();
        record.steps.push(Step { stored: v1::StoredEntry::default(), deed });
        record
    }

    /// The end of the next step's key.
    pub(super) fn next_step(&self) -> String {
        format!("step-{}", self.used + 1)
    }

    /// The settlement, if it is FINAL.
    pub(super) fn settled(&self) -> Option<&v1::SessionSettlement> {
        self.settlement.as_ref().filter(|known| known.stage() == Stage::Final)
    }

    /// Each with its number, from 1.
    fn counted<'a, T: 'a>(
        &'a self,
        pick: fn(&'a Deed) -> Option<T>,
    ) -> impl Iterator<Item = (usize, &'a Step, T)> {
        let picked = self.steps.iter().filter_map(move |step| Some((step, pick(&step.deed)?)));
        picked.enumerate().map(|(at, (step, what))| (at + 1, step, what))
    }

    pub(super) fn covers(&self) -> impl Iterator<Item = (usize, &Step, &Cover)> {
        self.counted(|deed| if let Deed::Cover(cover) = deed { Some(cover) } else { None })
    }

    pub(super) fn repayments(&self) -> impl Iterator<Item = (usize, &Step, &Repay)> {
        self.counted(|deed| if let Deed::Repay(repay) = deed { Some(repay) } else { None })
    }

    pub(super) fn retractions(&self) -> impl Iterator<Item = (usize, &Step, &String)> {
        self.counted(|deed| if let Deed::Retracted(reference) = deed { Some(reference) } else { None })
    }

    pub(super) fn corrections(&self) -> impl Iterator<Item = (usize, &Step, &String)> {
        self.counted(|deed| if let Deed::Corrected(reference) = deed { Some(reference) } else { None })
    }

    /// A bank's shortfall in each cover. A later one corrects what the bank has paid, and its parts cover only the difference.
    pub(super) fn shortfalls_of(&self, bank: &str) -> Vec<&Shortfall> {
        let all = self.covers().flat_map(|(_, _, cover)| &cover.shortfalls);
        all.filter(|shortfall| shortfall.bank == bank).collect()
    }

    /// What a bank has failed to pay, if that is covered.
    pub(super) fn shortfall_of(&self, bank: &str) -> Option<&Shortfall> {
        self.shortfalls_of(bank).pop()
    }
}

#[cfg(test)]
mod tests {
    use super::super::claims::note;
    use super::super::tests::{cover, session};
    use super::*;

    fn stored(entry: v1::Entry) -> v1::StoredEntry {
        v1::StoredEntry { entry: Some(entry), ..Default::default() }
    }

    #[test]
    fn prepared_keeps_its_terms() {
        let books = Books::example(Vec::new());
        let sent = vec![[("A".into(), i128::MIN)].into()];
        let terms = Terms { value_date: Some("2026-01-07".into()), created_us: Some(1), sent };
        assert_eq!(Terms::of(&stored(terms.entry(books.subject("CNY")).unwrap())), terms);
        assert!(Terms::default().entry(books.subject("CNY")).unwrap().payload.is_empty());
    }

    #[test]
    fn only_booked_notes_and_corrections_of_the_session_are_its_steps() {
        let (books, deed) = (Books::example(Vec::new()), cover("A", 0, Vec::new()));
        let note = v1::Entry { payload: payload(&deed).unwrap(), ..note(&books, "note".into()) };
        let stage = |currency, stage, reference| stored(books.subject(currency).entry("", stage, reference));
        let found = [
            stored(note.clone()),
            stage("CNY", Stage::Retracted, "R1"),
            stage("CNY", Stage::Corrected, "R2"),
            stage("USD", Stage::Retracted, "R3"),
            stage("CNY", Stage::Final, "R4"),
            v1::StoredEntry { refused: Some(Default::default()), ..stored(note.clone()) },
            stored(v1::Entry { key: "payment".into(), kind: Kind::Payment.into(), ..note }),
        ];
        let steps = found.into_iter().filter_map(|one| Step::of(one, books.subject("CNY"))).collect();
        let record = Record { steps, used: 7, ..Record::default() };
        assert_eq!(record.covers().map(|(_, step, _)| step.key()).collect::<Vec<_>>(), ["note"]);
        let references = record.retractions().chain(record.corrections()).map(|(_, _, reference)| reference);
        assert_eq!(references.collect::<Vec<_>>(), ["R1", "R2"]);
        assert_eq!(record.next_step(), "step-8");
    }

    #[test]
    fn only_final_settles() {
        for stage in [Stage::Prepared, Stage::Final] {
            let record = Record { settlement: session(2, &[stage]).settlements.pop(), ..Record::default() };
            assert_eq!(record.settled().is_some(), stage == Stage::Final);
        }
    }
}
