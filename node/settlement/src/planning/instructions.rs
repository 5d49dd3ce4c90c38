//! The pacs.009 messages of a session in a currency, from its positions and its record.
//!
//! Invariant: their times are those of the entries, so a repetition writes the same bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tercet_base::durable::{self, Access};
use tercet_interbank::Transfer;

use super::books::Books;
use super::deed::Reissue;
use super::order::Order;
use super::plan::{Leg, Nets, Which, difference};
use super::record::{Record, Step};
use super::waterfall::Shortfall;
use crate::failure::Failure;

/// Where files go, and in which form.
#[derive(Debug, Clone, Copy)]
pub struct Out<'a> {
    pub folder: &'a Path,
    pub envelope: bool,
    pub names_instructing_agent: bool,
}

/// A pacs.009 with at least one transfer.
#[derive(Debug, Clone)]
pub struct Instruction {
    pub which: Which,
    pub transfers: Vec<Transfer>,
    /// Not known of a round that was sent before a restore.
    pub date: String,
    pub created_us: i64,
    pub purpose: String,
}

pub fn prefix(books: &Books<'_>) -> String {
    format!("{}-{}-", books.journal.name, books.session.number)
}

pub fn failed(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::failed(format!("{}: {error}", path.display()))
}

impl Order {
    const fn out<'a>(&self, folder: &'a Path) -> Out<'a> {
        Out { folder, envelope: self.envelope, names_instructing_agent: self.names_instructing_agent }
    }

    pub fn instructions(&self) -> Option<Out<'_>> {
        self.instructions.as_deref().map(|folder| self.out(folder))
    }

    pub fn notices(&self) -> Option<Out<'_>> {
        self.notices.as_deref().map(|folder| self.out(folder))
    }
}

impl Out<'_> {
    /// Fails before anything is appended if the folder cannot be made.
    pub fn make(&self) -> Result<(), Failure> {
        durable::make_dirs(self.folder, Access::Ordinary).map_err(|error| failed(self.folder, &error))
    }
}

/// All of a session in a currency, those that were sent before a restore included. The reissues come last, in their order.
pub fn instructions(books: &Books<'_>, currency: &str, record: &Record) -> Result<Vec<Instruction>, Failure> {
    let (subject, terms, mut all) = (books.subject(currency), &record.terms, Vec::new());
    let session = format!("session {} of {}", subject.session, books.journal.name);
    let mut add = |which, nets: &Nets, (date, created_us): (&str, i64), purpose: String| {
        let transfers = subject.transfers(which, nets, books.house());
        all.push(Instruction { which, transfers, date: date.to_owned(), created_us, purpose });
    };
    let prepared_us = terms.created_us.or(record.prepared.as_ref().map(|stored| stored.recorded_at_us));
    let left = difference(&books.by_participant(currency)?, &terms.sent);
    for (round, nets) in terms.sent.iter().chain([&left]).enumerate() {
        let what = if round == 0 { "Net settlement" } else { "Difference to the earlier settlement" };
        for leg in Leg::BOTH {
            let when = (terms.value_date(&books.session), prepared_us.unwrap_or(0));
            add(Which::Leg(round, leg), nets, when, format!("{what} of {session}"));
        }
    }
    let time = |step: &Step| step.stored.recorded_at_us;
    for (number, step, cover) in record.covers() {
        let nets = cover.nets();
        add(
            Which::Cover(number),
            &nets,
            (&cover.value_date, time(step)),
            format!("Cover of a default in {session}"),
        );
    }
    for (number, step, repay) in record.repayments() {
        let nets = repay.nets();
        add(
            Which::Repay(number),
            &nets,
            (&repay.value_date, time(step)),
            format!(
                "{} in {session}",
                if repay.replaces.is_some() { "Correction of a repayment" } else { "Repayment of a cover" }
            ),
        );
    }
    let mut again = Vec::new();
    for (number, step, reissue) in record.reissues() {
        let transfers = reissued(&all, reissue);
        for leg in Leg::BOTH {
            let of_leg =
                transfers.iter().filter(|(_, one)| (one.debtor == books.house()) == (leg == Leg::PayOut));
            again.push(Instruction {
                which: Which::Reissue(number, leg),
                transfers: of_leg.map(|(_, one)| (*one).clone()).collect(),
                date: reissue.value_date.clone(),
                created_us: time(step),
                purpose: format!("Reissue of unexecuted transfers of {session}"),
            });
        }
    }
    all.append(&mut again);
    all.retain(|one| !one.transfers.is_empty());
    Ok(all)
}

/// Each transfer once, with the message that had it first.
pub fn originals(all: &[Instruction]) -> impl Iterator<Item = (Which, &Transfer)> {
    let first = all.iter().filter(|one| !matches!(one.which, Which::Reissue(..)));
    first.flat_map(|one| one.transfers.iter().map(|transfer| (one.which, transfer)))
}

/// The transfers that a reissue names.
pub fn reissued<'a>(all: &'a [Instruction], reissue: &Reissue) -> Vec<(Which, &'a Transfer)> {
    let [named, except] = [&reissue.unexecuted, &reissue.except].map(BTreeSet::from_iter);
    let is_named =
        |(which, one): &(Which, &Transfer)| named.contains(&which.label()) || named.contains(&one.uetr);
    originals(all).filter(is_named).filter(|(_, one)| !except.contains(&one.uetr)).collect()
}

/// The newest message of each transfer, by UETR.
pub fn newest<'a>(all: impl IntoIterator<Item = &'a Instruction>) -> BTreeMap<&'a str, &'a Instruction> {
    let mut newest = BTreeMap::new();
    for message in all {
        newest.extend(message.transfers.iter().map(|one| (one.uetr.as_str(), message)));
    }
    newest
}

/// The day on which the last of the session's pay-ins and pay-outs moves.
pub fn last_value_date(books: &Books<'_>, currency: &str, record: &Record) -> Result<String, Failure> {
    let all =
        if record.reissues().next().is_some() { instructions(books, currency, record)? } else { Vec::new() };
    let (newest, legs) = (newest(&all), originals(&all).filter(|(which, _)| matches!(which, Which::Leg(..))));
    let dates = legs.filter_map(|(_, one)| Some(newest.get(one.uetr.as_str())?.date.as_str()));
    Ok(dates.max().unwrap_or(record.terms.value_date(&books.session)).to_owned())
}

/// The transfers in which a bank pays the clearing house.
pub fn pay_ins<'a>(all: &'a [Instruction], bank: &'a str) -> impl Iterator<Item = (Which, &'a Transfer)> {
    let paying = all.iter().filter(|one| matches!(one.which, Which::Leg(_, Leg::PayIn) | Which::Cover(_)));
    paying
        .flat_map(|one| one.transfers.iter().map(|transfer| (one.which, transfer)))
        .filter(move |(_, one)| one.debtor == bank)
}

/// The transfers of defaulters that the central bank must no longer execute, each with what is paid of it.
pub fn to_cancel<'a>(all: &'a [Instruction], shortfalls: &'a [Shortfall]) -> Vec<(Which, &'a Transfer, u64)> {
    let mut found = Vec::new();
    for shortfall in shortfalls {
        let mut left = shortfall.paid.unsigned_abs();
        for (which, transfer) in pay_ins(all, &shortfall.bank) {
            let paid = left.min(transfer.amount);
            left -= paid;
            found.extend((paid < transfer.amount).then_some((which, transfer, paid)));
        }
    }
    found
}
