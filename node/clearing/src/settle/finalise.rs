//! Appends FINAL, and writes the notices.
//!
//! Invariants: a session that is FINAL gets no second one; "settled" rests on the session's stage, never on a receipt alone, because older
//! nodes replay the entries of a FINAL that was retracted.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, name_of, refused, settlement_in, stage_in};
use tercet_settlement::planning::doubts::{final_step_name, of_final, of_lost_steps};
use tercet_settlement::planning::findings::accept;
use tercet_settlement::planning::instructions::{Out, instructions, last_value_date};
use tercet_settlement::planning::load::load;
use tercet_settlement::planning::order::Order;
use tercet_settlement::planning::place::{Attempts, Conditions};
use tercet_settlement::planning::plan::Which;

use super::notices::Notices;
use super::sent::Sent;
use super::stages::{Reached, add_files, after, settled_already};
use crate::context::Context;
use crate::failure::{Failure, FailureKind};
use crate::geo::request;
use crate::once;
use crate::overrides::Doubt;

/// Brings a session to FINAL, and writes its notices. `expect`: folders with the instructions that were sent.
pub async fn finalise(
    context: Context<'_>,
    order: &Order,
    reference: &str,
    expect: &[PathBuf],
) -> Result<Vec<Reached>, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order, reference, expect)).await
}

async fn attempt(
    context: Context<'_>,
    order: &Order,
    reference: &str,
    expect: &[PathBuf],
) -> Result<Vec<Reached>, Failure> {
    let books = Books::load(context, order).await?;
    let currencies = books.currencies(&order.currencies)?;
    // The comparison holds only until another cover is booked.
    let mut conditions = BTreeMap::<String, Conditions>::new();
    if !expect.is_empty() {
        let sent = Sent::read(&books, expect)?;
        let more = sent
            .currencies()
            .filter(|currency| order.currencies.is_empty() && !currencies.contains(currency));
        for currency in currencies.iter().chain(more) {
            let record = load(&books, currency).await?;
            conditions.entry(currency.clone()).or_default().no_new_step(&books, currency, &record);
            let due = instructions(&books, currency, &record)?;
            if let Some(difference) =
                sent.difference(&books, currency, &due, |which| !matches!(which, Which::Repay(_)))
            {
                return Err(refused(Reason::SettlementMismatch, format!("{}: {difference}", sent.place)));
            }
        }
    }
    let advice = if currencies.len() > 1 { "; --currency settles one currency alone" } else { "" };
    let (mut planned, mut all_risks, sessions) = (Vec::new(), Vec::new(), books.sessions().await?);
    for currency in currencies {
        let record = load(&books, &currency).await?;
        let (entries, doubts) = match &record.settlement {
            None => {
                let (session, journal) = (order.session, &order.journal);
                let command = format!("tercet settle prepare {session} --journal {journal} --out DIR");
                let why =
                    format!("session {session} is not prepared in {currency}: run `{command}` first{advice}");
                return Err(refused(Reason::NotPrepared, why));
            }
            Some(known) if known.stage() == Stage::Final && known.reference != reference => {
                let mut refusal = settled_already(order.session, known);
                refusal
                    .message
                    .push_str(&format!("; `tercet settle correct` changes a wrong reference{advice}"));
                return Err(Failure::refused(refusal));
            }
            Some(known) if known.stage() == Stage::Final => (Vec::new(), Vec::new()),
            Some(_) => {
                let (house, nets) =
                    (books.houses.first().map_or("", name_of), books.to_cancel(&currency).await?);
                let entries = books.subject(&currency).final_entries(
                    &nets,
                    house,
                    (reference, record.retractions().count()),
                );
                let mut found = of_final(&books, &sessions, (&currency, &record), reference).await?;
                if expect.is_empty() {
                    of_lost_steps(&books, &record, &mut found.risks);
                }
                all_risks.extend(found.risks.by_doubt(&final_step_name(&books, &currency, &record)));
                (entries, found.messages())
            }
        };
        planned.push((currency, record, entries, doubts));
    }
    for risk in all_risks.iter_mut().filter(|risk| risk.doubt == Doubt::Restored) {
        risk.message.push_str(": --expect checks that");
    }
    accept(&books, &all_risks).await?;
    let out = order.notices().filter(|_| !order.dry_run);
    out.as_ref().map_or(Ok(()), Out::make)?;

    let mut done = Vec::new();
    for (currency, record, entries, doubts) in planned {
        let (seq, replayed) = match order.dry_run {
            true => (record.settled().map_or(0, |known| known.final_seq), entries.is_empty()),
            false => {
                let conditions = conditions.remove(&currency).unwrap_or_default().into_proto();
                book(&books, &currency, (entries, conditions), reference)
                    .await
                    .map_err(|failure| after(&done, failure))?
            }
        };
        done.push(Reached {
            currency: currency.clone(),
            seq,
            replayed,
            positions: books.by_participant(&currency)?,
            files: Vec::new(),
            value_date: last_value_date(&books, &currency, &record)?,
            difference: None,
            doubts,
        });
        if let Some(out) = out {
            let written = async {
                // A cover may have come just before FINAL.
                let record = load(&books, &currency).await?;
                Notices::new(&books, &currency, &record, out)?.of_final(seq).await
            };
            add_files(&mut done, Box::pin(written).await)?;
        }
    }
    Ok(done)
}

/// Appends the FINAL entries, if there are any. Returns the first seq of the session's FINAL, and whether it was there before.
async fn book(
    books: &Books<'_>,
    currency: &str,
    (entries, conditions): (Vec<v1::Entry>, Vec<v1::Condition>),
    reference: &str,
) -> Result<(u64, bool), Failure> {
    let (client, journal, number) = (books.writer()?, &books.journal.name, books.session.number);
    let append = |entries| {
        client.append(request(journal, entries, conditions.clone(), v1::DurabilityClass::Unspecified))
    };
    let mut replayed = entries.is_empty();
    if !replayed {
        let mut answer = append(entries.clone()).await;
        let are_keys_used = match &answer {
            Ok(appended) if appended.receipts.iter().any(|receipt| receipt.replayed) => {
                stage_in(&client.session(journal, number).await?, currency) != Stage::Final
            }
            Ok(_) => false,
            Err(error) => {
                once::is_key_used(error)
                    || error.refusal().is_some_and(|it| it.metadata.contains_key("retracted"))
            }
        };
        if are_keys_used {
            let salt = client.nonce();
            let rename = |entry: v1::Entry| v1::Entry { key: format!("{}-{salt:016x}", entry.key), ..entry };
            answer = append(entries.into_iter().map(rename).collect()).await;
        }
        match answer {
            Ok(appended) => return Ok((appended.receipts.first().map_or(0, |receipt| receipt.seq), false)),
            // Somebody else has just settled it, perhaps with this reference.
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SettledAlready => replayed = true,
            Err(error) => return Err(error.into()),
        }
    }
    let session = client.session(journal, number).await?;
    match settlement_in(&session, currency).filter(|known| known.stage() == Stage::Final) {
        Some(known) if known.reference == reference => Ok((known.final_seq, replayed)),
        Some(known) => Err(Failure::refused(settled_already(number, known))),
        None => Err(Failure::new(
            FailureKind::Unknown,
            format!("session {number} is being settled: repeat the command"),
        )),
    }
}
