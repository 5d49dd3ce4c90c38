//! Appends PREPARED, and writes the instructions.
//!
//! Invariants: an instruction is written only after its PREPARED is placed, and by the terms of the session's first PREPARED; what was sent
//! before is not instructed again.

use std::collections::BTreeSet;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, refused, stage_in};
use tercet_settlement::planning::exposure::Exposure;
use tercet_settlement::planning::findings::{List, accept};
use tercet_settlement::planning::instructions::{Out, instructions};
use tercet_settlement::planning::load::load;
use tercet_settlement::planning::order::Order;
use tercet_settlement::planning::place::{Attempts, accept_city_only, may_stay_in_city};
use tercet_settlement::planning::plan::{Which, difference};
use tercet_settlement::planning::prepared::{assess, conditions, left_of, new_entry, payees, step_name};
use tercet_settlement::planning::record::{Record, Terms};
use tercet_settlement::planning::restored::add_risk_of_restore;

use super::files::File;
use super::sent::Sent;
use super::stages::{Reached, add_files, after, settled_already};
use crate::Notice;
use crate::context::Context;
use crate::failure::{Failure, FailureKind};
use crate::geo::{Reach, append_all_geo, append_geo};
use crate::overrides::{Doubt, Overrides};

/// The instructions that exist already.
struct Earlier {
    /// Those of `--sent`.
    sent: Sent,
    /// Those in the folder of `--out`.
    there: Sent,
}

/// Brings a session to PREPARED, and writes its instructions.
pub async fn prepare(context: Context<'_>, order: &Order) -> Result<Vec<Reached>, Failure> {
    let attempts = Attempts::new(context.host);
    attempts.run(|| attempt(attempts.context(context.journals), order)).await
}

async fn attempt(context: Context<'_>, order: &Order) -> Result<Vec<Reached>, Failure> {
    let books = Books::load(context, order).await?;
    let sent = Sent::before_restore(&order.after_restore, &books)?;
    let currencies = unsettled_currencies(&books, &order.currencies, &sent)?;
    let earlier =
        Earlier { sent, there: Sent::read_own(&books, order.instructions().map(|out| out.folder))? };
    let sessions = books.sessions().await?;
    let exposure = Exposure::load(&books, &sessions).await?;

    let (mut planned, mut all_risks) = (Vec::new(), Vec::new());
    for currency in currencies {
        let nets = books.to_cancel(&currency).await?;
        let mut record = load(&books, &currency).await?;
        let is_new = record.prepared.is_none();
        if is_new {
            record = Record::planned(terms_of(&books, &currency, order, &earlier).await?);
        }
        ensure_agreed(&books, (&currency, &record), order, &earlier)?;
        if let Some((number, ..)) = record.reissues().last().filter(|_| order.instructions().is_some()) {
            let why = format!(
                "reissue {number} has replaced instructions of session {} in {currency}, so they are not written again; repeat `tercet settle reissue` for its files",
                order.session
            );
            return Err(refused(Reason::SettlementMismatch, why));
        }
        files(&books, &currency, &record, order.instructions())?.iter().try_for_each(File::check)?;
        let mut found = assess(&books, (&sessions, &exposure), (&currency, &record, &nets)).await?;
        // The session may have been prepared without files, before the bank defaulted.
        let may_be_unsent = order.instructions().is_some() && earlier.there.legs(&currency).next().is_none();
        let pays_defaulter =
            payees(&left_of(&books, &currency, &record)?).any(|bank| exposure.is_in_default(&books, bank));
        if !(is_new || may_be_unsent && pays_defaulter) {
            // These instructions are out, whatever speaks against them now.
            found.demote_risks();
        }
        found.tell_remarks(books.host);
        all_risks.extend(found.risks.by_doubt(&step_name(&books, &currency)));
        planned.push((currency, record, found.messages()));
    }
    accept(&books, &all_risks).await?;
    if !order.dry_run {
        order.instructions().as_ref().map_or(Ok(()), Out::make)?;
        order.after_restore.record(&books).await?;
    }

    let mut done = Vec::new();
    for (currency, mut record, doubts) in planned {
        let replayed = record.prepared.is_some();
        if !order.dry_run {
            record =
                place(&books, &exposure, &currency, record).await.map_err(|failure| after(&done, failure))?;
        }
        if replayed {
            books.host.notify(Notice::DoneBefore, &format!(
                "session {} was prepared in {currency} before, so the money may have moved: ask the central bank before you \
                 send the instructions again",
                order.session
            ));
        }
        let write = |file: File| if order.dry_run { Ok(file.path) } else { file.write() };
        let written = files(&books, &currency, &record, order.instructions())
            .and_then(|all| all.into_iter().map(write).collect());
        done.push(Reached {
            seq: record.prepared.as_ref().map_or(0, |stored| stored.seq),
            replayed,
            positions: books.by_participant(&currency)?,
            files: Vec::new(),
            value_date: record.terms.value_date(&books.session).to_owned(),
            difference: (!record.terms.sent.is_empty()).then_some(left_of(&books, &currency, &record)?),
            doubts,
            currency,
        });
        add_files(&mut done, written)?;
    }
    Ok(done)
}

/// Refuses a session that is settled in all of them.
fn unsettled_currencies(
    books: &Books<'_>,
    asked: &[String],
    sent: &Sent,
) -> Result<BTreeSet<String>, Failure> {
    let mut currencies = BTreeSet::from_iter(books.currencies(asked)?);
    // The restore may have lost every payment in a currency.
    let instructed: Vec<String> = sent.currencies().cloned().collect();
    if asked.is_empty() && !instructed.is_empty() {
        currencies.extend(books.currencies(&instructed)?);
    }
    let is_settled =
        |one: &&v1::SessionSettlement| one.stage() == Stage::Final && currencies.contains(&one.currency);
    let settled = books.session.settlements.iter().filter(is_settled);
    let settled: Vec<Refusal> = settled.map(|one| settled_already(books.session.number, one)).collect();
    currencies.retain(|currency| stage_in(&books.session, currency) != Stage::Final);
    if let (Some(first), true) = (settled.first(), currencies.is_empty()) {
        return Err(Failure::refused(first.clone()));
    }
    settled.iter().for_each(|refusal| books.host.notify(Notice::DoneBefore, &refusal.message));
    Ok(currencies)
}

/// `terms_of` has seen the files that were sent before a restore, or the word that there are none. The leader sees neither.
async fn record_restore_waiver(books: &Books<'_>, step: &str) -> Result<(), Failure> {
    if !books.journal.production {
        return Ok(());
    }
    let mut risks = List::default();
    add_risk_of_restore(books, &mut risks).await?;
    let overrides = Overrides::vouching(
        &[Doubt::Restored],
        "the operator has stated which instructions were sent before the restore",
    );
    Ok(overrides.record(books.writer()?, &books.journal, &risks.by_doubt(step)).await?)
}

/// The files of the last round.
fn files(
    books: &Books<'_>,
    currency: &str,
    record: &Record,
    out: Option<Out<'_>>,
) -> Result<Vec<File>, Failure> {
    let Some(out) = out else { return Ok(Vec::new()) };
    let all = instructions(books, currency, record)?;
    let own = all
        .iter()
        .filter(|one| matches!(one.which, Which::Leg(round, _) if round == record.terms.sent.len()));
    own.map(|one| File::of(books, currency, one, out)).collect()
}

/// The terms of a session that is not prepared. Instructions that exist for it are from before a takeover or a restore.
async fn terms_of(
    books: &Books<'_>,
    currency: &str,
    order: &Order,
    earlier: &Earlier,
) -> Result<Terms, Failure> {
    let mut terms = Terms { sent: earlier.sent.rounds(books, currency)?, ..Terms::default() };
    let is_done = difference(&books.by_participant(currency)?, &terms.sent).is_empty();
    let of_last_round = |which: &Which| matches!(which, Which::Leg(round, _) if *round == terms.sent.len());
    // `ensure_agreed` sees to it that they are the same as those to be written.
    let there = earlier.there.legs(currency).find(|(which, _)| of_last_round(which)).map(|(_, read)| read);
    if there.is_none() {
        order.after_restore.ensure_given(books).await?;
    }
    let model =
        there.or_else(|| earlier.sent.legs(currency).last().map(|(_, read)| read).filter(|_| is_done));
    let date = order.value_date.clone().or_else(|| model?.date.clone());
    terms.value_date = date.filter(|date| *date != books.session.business_date);
    terms.created_us = there.and_then(|read| read.created_us);
    Ok(terms)
}

/// Refuses a value date or earlier instructions that contradict the record. Those files are the only proof of what the central bank was told.
fn ensure_agreed(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    order: &Order,
    earlier: &Earlier,
) -> Result<(), Failure> {
    let (session, date) = (books.session.number, record.terms.value_date(&books.session));
    if order.value_date.as_deref().is_some_and(|asked| asked != date) {
        let why = format!(
            "session {session} was prepared in {currency} with the value date {date}; `tercet settle reissue` gives another to instructions that were not executed"
        );
        return Err(refused(Reason::SettlementMismatch, why));
    }
    let due = instructions(books, currency, record)?;
    let is_new = |which| {
        record.prepared.is_none() && matches!(which, Which::Leg(round, _) if round == record.terms.sent.len())
    };
    for files in [&earlier.there, &earlier.sent] {
        // Of a round that is older than its PREPARED, one message does not vouch for the other.
        let has_round = files.legs(currency).any(|(which, _)| is_new(which));
        let is_there = |which| {
            (has_round && is_new(which))
                || (matches!(which, Which::Leg(..)) && files.get(currency, which).is_some())
        };
        if let Some(difference) = files.difference(books, currency, &due, is_there) {
            let advice = match record.prepared {
                None => {
                    "a takeover or a restore may have lost entries of this session. Book those again, or name the folder with --sent \
                         to instruct only the difference. If those instructions were never sent, remove them"
                }
                Some(_) => "they are not those of its PREPARED. If they were never sent, remove them",
            };
            let why =
                format!("{} has other instructions for this session: {difference}; {advice}", files.place);
            return Err(refused(Reason::SettlementMismatch, why));
        }
    }
    Ok(())
}

/// Appends PREPARED as class geo, and returns the record. One that exists is sent again, because only its receipt shows where it is placed.
async fn place(
    books: &Books<'_>,
    exposure: &Exposure,
    currency: &str,
    planned: Record,
) -> Result<Record, Failure> {
    let (client, journal) = (books.writer()?, &books.journal.name);
    let step = step_name(books, currency);
    let anyway = may_stay_in_city(books, &step).await?;
    let (receipt, reach) = match planned.prepared.as_ref().and_then(|stored| stored.entry.as_ref()) {
        Some(entry) => append_geo(client, journal, entry, anyway).await?,
        None => {
            record_restore_waiver(books, &step).await?;
            let conditions = conditions(books, exposure, currency, &planned)?;
            append_all_geo(
                client,
                journal,
                (&[new_entry(books, currency, &planned.terms).await?], &conditions),
                anyway,
            )
            .await?
        }
    };
    let (seq, session) = (receipt.seq, books.session.number);
    match reach {
        Reach::EverySite => {}
        Reach::Alone => books.host.notify(
            Notice::OneSite,
            &format!("after the takeover, PREPARED (seq {seq}) is in one site only"),
        ),
        Reach::CityOnly => {
            let risk = format!("so a takeover could reopen session {session} and change its positions");
            let message = format!("PREPARED (seq {seq}) is not at the remote site, {risk}");
            accept_city_only(books, step, message, planned.prepared.is_none()).await?;
        }
    }
    let record = load(books, currency).await?;
    if record.prepared.is_none() || record.terms != planned.terms {
        let why = format!(
            "somebody else has just prepared session {session} in {currency} on other terms: repeat the command to see them"
        );
        return Err(Failure::new(FailureKind::Refused, why));
    }
    Ok(record)
}
