//! A FINAL had a wrong reference, or came too early.
//!
//! Invariants: a retraction mirrors the postings of its FINAL, account by account; a repeated one never retracts a later FINAL unasked.

use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, balance_of, refused};
use tercet_settlement::planning::doubts::of_reference;
use tercet_settlement::planning::findings::{Cause, Findings, name_step};
use tercet_settlement::planning::instructions::Out;
use tercet_settlement::planning::load::load;
use tercet_settlement::planning::order::{Done, Order};
use tercet_settlement::planning::place::{Attempts, Conditions, confirm, place_step};
use tercet_settlement::planning::plan::{Nets, credit_of};
use tercet_settlement::planning::record::{Record, Step};

use super::notices::Notices;
use crate::Notice;
use crate::amounts::minor_units;
use crate::context::Context;
use crate::failure::{Failure, FailureKind};

/// A correction or a retraction.
#[derive(Debug)]
pub struct Corrected {
    pub done: Done,
    /// The session's positions, by participant.
    pub positions: Nets,
}

/// The newest step of a stage, with its number and reference.
fn newest(record: &Record, stage: Stage) -> Option<(usize, &Step, &String)> {
    if stage == Stage::Retracted { record.retractions().last() } else { record.corrections().last() }
}

/// Appends the stage CORRECTED or RETRACTED, and writes its notices.
pub async fn correct(
    context: Context<'_>,
    order: &Order,
    stage: Stage,
    reference: &str,
) -> Result<Corrected, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order, stage, reference)).await
}

async fn attempt(
    context: Context<'_>,
    order: &Order,
    stage: Stage,
    reference: &str,
) -> Result<Corrected, Failure> {
    let books = Books::load(context, order).await?;
    let currency = &books.currency(order.currencies.first())?;
    let (mut record, mut found) = (load(&books, currency).await?, Findings::default());
    let entries = match stage {
        Stage::Retracted => retraction(&books, (currency, &record), reference, &mut found).await?,
        _ => correction(&books, (currency, &record), reference, &mut found).await?,
    };
    found.judge(&books, &name_step(&books, &record.next_step(), currency)).await?;
    let (replayed, out) = (entries.is_empty(), order.notices().filter(|_| !order.dry_run));
    out.as_ref().map_or(Ok(()), Out::make)?;
    if !replayed && !order.dry_run {
        // The ledger checks the stage itself, and the key of the step that no other has come between.
        place_step(&books, (currency, &record), (&entries, Conditions::default())).await?;
        record = load(&books, currency).await?;
    }
    let step = newest(&record, stage).filter(|_| replayed || !order.dry_run);
    let mut notices = Vec::new();
    if let Some(step) = step.filter(|_| !order.dry_run) {
        if replayed {
            confirm(&books, step.1).await?;
        }
        if let Some(out) = out {
            let writer = Notices::new(&books, currency, &record, out)?;
            let written = if stage == Stage::Retracted {
                writer.of_retraction(step).await
            } else {
                writer.of_correction(step)
            };
            notices = written.map_err(|failure| {
                Failure::new(
                    FailureKind::InPart,
                    format!("{failure}\nit is booked; repeat the command for the notices"),
                )
            })?;
        }
    }
    let (seq, doubts) = (step.map_or(0, |(_, step, _)| step.stored.seq), found.messages());
    let (journal, instructions) = (books.journal.clone(), Vec::new());
    let done = Done { journal, currency: currency.clone(), seq, replayed, doubts, instructions, notices };
    Ok(Corrected { done, positions: books.by_participant(currency)? })
}

fn not_settled(books: &Books<'_>, currency: &str) -> Failure {
    refused(
        Reason::SettlementMismatch,
        format!("session {} is not settled in {currency}", books.session.number),
    )
}

/// None: it is done.
async fn correction(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    reference: &str,
    found: &mut Findings,
) -> Result<Vec<v1::Entry>, Failure> {
    let settled = record.settled().ok_or_else(|| not_settled(books, currency))?;
    if settled.reference != reference {
        if let Some(why) = of_reference(books, &books.sessions().await?, reference) {
            found.risks.add(Cause::ReferenceUsed, why);
        }
        return Ok(vec![books.subject(currency).entry(&record.next_step(), Stage::Corrected, reference)]);
    }
    if record
        .corrections()
        .last()
        .is_some_and(|(_, step, last)| step.stored.seq > settled.final_seq && last == reference)
    {
        return Ok(Vec::new());
    }
    let why = format!(
        "session {} is settled as {} already: give the right reference",
        books.session.number,
        quote(reference)
    );
    Err(refused(Reason::SettledAlready, why))
}

/// None: it is done.
async fn retraction(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    reference: &str,
    found: &mut Findings,
) -> Result<Vec<v1::Entry>, Failure> {
    let Some(settled) = record.settled() else {
        let is_done = record.retractions().last().is_some_and(|(_, _, last)| last == reference);
        return if is_done { Ok(Vec::new()) } else { Err(not_settled(books, currency)) };
    };
    let (session, name) = (books.session.number, quote(&settled.reference));
    if settled.reference != reference {
        return Err(refused(
            Reason::SettlementMismatch,
            format!("session {session} is settled in {currency} as {name}, not as {}", quote(reference)),
        ));
    }
    if record.retractions().any(|(_, _, retracted)| retracted == reference) {
        found.risks.push(format!(
            "{name} was retracted before, and session {session} has been settled under it again since"
        ));
    }
    let (mut entries, mut credits) = (Vec::new(), Nets::new());
    for stored in books.entries_of(currency, Stage::Final, settled.final_seq).await? {
        let v1::Entry { mut postings, references, .. } = stored.entry.unwrap_or_default();
        for posting in &mut postings {
            posting.set_side(if posting.side() == Side::Debit { Side::Credit } else { Side::Debit });
            *credits.entry(posting.account.clone()).or_default() += credit_of(posting);
        }
        let part = if entries.is_empty() { String::new() } else { format!("-part-{}", entries.len() + 1) };
        let entry = books.subject(currency).entry(
            &format!("{}{part}", record.next_step()),
            Stage::Retracted,
            reference,
        );
        entries.push(v1::Entry { postings, references, ..entry });
    }
    for (account, credit) in credits.iter().filter(|(_, credit)| **credit < 0) {
        let balance = books.banks.get(account).and_then(|account| balance_of(account, currency));
        let Some(balance) = balance.filter(|balance| !balance.available.is_empty()) else { continue };
        let after = minor_units(&balance.available)? + credit;
        if after < 0 {
            found.remark(
                Notice::DebtsBack,
                Cause::BeyondCap,
                format!(
                    "{} has used its cap again, and is then {} beyond it",
                    quote(account),
                    books.money(-after, currency)
                ),
            );
        }
    }
    Ok(entries)
}
