//! The entry of a PREPARED, its conditions, and what speaks against it.

use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::books::Books;
use super::doubts::{of_payouts, of_value_date};
use super::exposure::Exposure;
use super::findings::{Findings, name_step};
use super::funding::of_funding;
use super::place::Conditions;
use super::plan::{Nets, difference};
use super::record::{Record, Terms};
use super::risks::risks;
use crate::failure::Failure;
use crate::once;

/// What speaks against the instructions of a record. `nets` are by account.
pub async fn assess(
    books: &Books<'_>,
    (sessions, exposure): (&[v1::Session], &Exposure),
    (currency, record, nets): (&str, &Record, &Nets),
) -> Result<Findings, Failure> {
    let (mut found, is_new) = (exposure.found.clone(), record.prepared.is_none());
    let (left, date) = (left_of(books, currency, record)?, record.terms.value_date(&books.session));
    // Instructions that are older than their PREPARED have their date already.
    let is_date_open = is_new && record.terms.created_us.is_none();
    if !left.is_empty() && record.reissues().next().is_none() {
        let mut of_date = Findings::default();
        of_value_date(books, sessions, date, is_new && record.terms.value_date.is_some(), &mut of_date);
        if !is_date_open {
            of_date.demote_risks();
        }
        found.extend(&of_date);
    }
    if is_new {
        risks(books, sessions, currency, nets, &mut found.risks).await?;
        of_funding(books, sessions, currency, &mut found.risks).await?;
    }
    of_payouts(books, exposure, (payees(&left), currency, date), &mut found);
    Ok(found)
}

pub fn step_name(books: &Books<'_>, currency: &str) -> String {
    name_step(books, "PREPARED", currency)
}

pub fn payees(nets: &Nets) -> impl Iterator<Item = &str> {
    nets.iter().filter(|(_, net)| **net > 0).map(|(bank, _)| bank.as_str())
}

/// The conditions of a new PREPARED: nobody whom it pays has defaulted since `books` were read.
pub fn conditions(
    books: &Books<'_>,
    exposure: &Exposure,
    currency: &str,
    record: &Record,
) -> Result<Vec<v1::Condition>, Failure> {
    let mut conditions = Conditions::default();
    conditions.same_debts(books, exposure, payees(&left_of(books, currency, record)?));
    Ok(conditions.into_proto())
}

/// The entry of a new PREPARED. If another entry has its key, it gets one that nobody can have used.
pub async fn new_entry(books: &Books<'_>, currency: &str, terms: &Terms) -> Result<v1::Entry, Failure> {
    let entry = terms.entry(books.subject(currency))?;
    match once::get(books.client, &books.journal.name, By::Key(entry.key.clone())).await {
        Err(error) if once::is_refused_as(&error, Reason::EntryNotFound) => Ok(entry),
        // Another operator has just appended the same.
        Ok(stored) if stored.entry.as_ref() == Some(&entry) => Ok(entry),
        Ok(_) => Ok(v1::Entry { key: format!("{}-{:016x}", entry.key, books.client.nonce()), ..entry }),
        Err(error) => Err(error.into()),
    }
}

pub fn left_of(books: &Books<'_>, currency: &str, record: &Record) -> Result<Nets, Failure> {
    Ok(difference(&books.by_participant(currency)?, &record.terms.sent))
}
