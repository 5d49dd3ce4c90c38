//! The pacs.009 messages of a session in a currency, from its positions and its record, and how they reach a folder.
//!
//! Invariants: their times are those of the entries, so a repetition writes the same bytes; no file with other instructions is replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access};
use tercet_interbank::Transfer;
use tercet_iso20022::message::{Message, Transaction};
use tercet_iso20022::read::{load, read_xml};
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::pacs009::{self, Instructions};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::reason::Reason;

use super::books::{Books, refused};
use super::deed::Reissue;
use super::order::Order;
use super::plan::{Leg, Nets, Which, difference};
use super::record::{Record, Step};
use super::waterfall::Shortfall;
use crate::amounts::digits_of;
use crate::failure::Failure;

/// The receiver in the envelope of instructions.
const CENTRAL_BANK: &str = "RTGS";

/// Where files go, and in which form.
#[derive(Debug, Clone, Copy)]
pub(super) struct Out<'a> {
    pub(super) folder: &'a Path,
    pub(super) envelope: bool,
    pub(super) names_instructing_agent: bool,
}

/// A pacs.009 with at least one transfer.
#[derive(Debug, Clone)]
pub(super) struct Instruction {
    pub(super) which: Which,
    pub(super) transfers: Vec<Transfer>,
    /// Not known of a round that was sent before a restore.
    pub(super) date: String,
    created_us: i64,
    purpose: String,
}

/// What a folder is to hold under a name.
#[derive(Debug)]
pub(super) struct File {
    pub(super) path: PathBuf,
    bytes: Vec<u8>,
}

/// What a file's place holds.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    Nothing,
    /// The same instructions, perhaps of another time. They stay.
    Same,
    /// The same message with or without an envelope or an `InstgAgt`.
    OtherForm,
}

pub(super) fn prefix(books: &Books<'_>) -> String {
    format!("{}-{}-", books.journal.name, books.session.number)
}

fn failed(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::failed(format!("{}: {error}", path.display()))
}

impl Order {
    const fn out<'a>(&self, folder: &'a Path) -> Out<'a> {
        Out { folder, envelope: self.envelope, names_instructing_agent: self.names_instructing_agent }
    }

    pub(super) fn instructions(&self) -> Option<Out<'_>> {
        self.instructions.as_deref().map(|folder| self.out(folder))
    }

    pub(super) fn notices(&self) -> Option<Out<'_>> {
        self.notices.as_deref().map(|folder| self.out(folder))
    }
}

impl Out<'_> {
    /// Fails before anything is appended if the folder cannot be made.
    pub(super) fn make(&self) -> Result<(), Failure> {
        durable::make_dirs(self.folder, Access::Ordinary).map_err(|error| failed(self.folder, &error))
    }
}

/// All of a session in a currency, those that were sent before a restore included. The reissues come last, in their order.
pub(super) fn instructions(
    books: &Books<'_>,
    currency: &str,
    record: &Record,
) -> Result<Vec<Instruction>, Failure> {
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
pub(super) fn originals(all: &[Instruction]) -> impl Iterator<Item = (Which, &Transfer)> {
    let first = all.iter().filter(|one| !matches!(one.which, Which::Reissue(..)));
    first.flat_map(|one| one.transfers.iter().map(|transfer| (one.which, transfer)))
}

/// The transfers that a reissue names.
pub(super) fn reissued<'a>(all: &'a [Instruction], reissue: &Reissue) -> Vec<(Which, &'a Transfer)> {
    let [named, except] = [&reissue.unexecuted, &reissue.except].map(BTreeSet::from_iter);
    let is_named =
        |(which, one): &(Which, &Transfer)| named.contains(&which.label()) || named.contains(&one.uetr);
    originals(all).filter(is_named).filter(|(_, one)| !except.contains(&one.uetr)).collect()
}

/// The newest message of each transfer, by UETR.
pub(super) fn newest<'a>(
    all: impl IntoIterator<Item = &'a Instruction>,
) -> BTreeMap<&'a str, &'a Instruction> {
    let mut newest = BTreeMap::new();
    for message in all {
        newest.extend(message.transfers.iter().map(|one| (one.uetr.as_str(), message)));
    }
    newest
}

/// The day on which the last of the session's pay-ins and pay-outs moves.
pub(super) fn last_value_date(books: &Books<'_>, currency: &str, record: &Record) -> Result<String, Failure> {
    let all =
        if record.reissues().next().is_some() { instructions(books, currency, record)? } else { Vec::new() };
    let (newest, legs) = (newest(&all), originals(&all).filter(|(which, _)| matches!(which, Which::Leg(..))));
    let dates = legs.filter_map(|(_, one)| Some(newest.get(one.uetr.as_str())?.date.as_str()));
    Ok(dates.max().unwrap_or(record.terms.value_date(&books.session)).to_owned())
}

/// The transfers in which a bank pays the clearing house.
pub(super) fn pay_ins<'a>(
    all: &'a [Instruction],
    bank: &'a str,
) -> impl Iterator<Item = (Which, &'a Transfer)> {
    let paying = all.iter().filter(|one| matches!(one.which, Which::Leg(_, Leg::PayIn) | Which::Cover(_)));
    paying
        .flat_map(|one| one.transfers.iter().map(|transfer| (one.which, transfer)))
        .filter(move |(_, one)| one.debtor == bank)
}

/// The transfers of defaulters that the central bank must no longer execute, each with what is paid of it.
pub(super) fn to_cancel<'a>(
    all: &'a [Instruction],
    shortfalls: &'a [Shortfall],
) -> Vec<(Which, &'a Transfer, u64)> {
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

impl File {
    pub(super) fn of(
        books: &Books<'_>,
        currency: &str,
        one: &Instruction,
        out: Out<'_>,
    ) -> Result<Self, Failure> {
        let Instruction { which, transfers, date, created_us, purpose } = one;
        let (id, digits) = (books.subject(currency).message_id(*which), digits_of(&books.journal, currency));
        let heading = Heading {
            id: &id,
            created_us: *created_us,
            from: books.house(),
            to: CENTRAL_BANK,
            envelope: out.envelope,
        };
        let path = out.folder.join(format!("{}{currency}-{}.pacs009.xml", prefix(books), which.label()));
        let mut bytes = Vec::new();
        let agent = out.names_instructing_agent.then(|| books.house());
        pacs009::write(
            &mut bytes,
            &heading,
            &Instructions { date, currency, digits, purpose, transfers },
            agent,
        )
        .map_err(|error| failed(&path, &error))?;
        Ok(Self { path, bytes })
    }

    /// The table of what [`to_cancel`] has found for a cover.
    pub(super) fn of_cancelled(
        books: &Books<'_>,
        (currency, cover): (&str, Which),
        cancelled: &[(Which, &Transfer, u64)],
        out: Out<'_>,
    ) -> Result<Self, Failure> {
        let path = out.folder.join(format!("{}{currency}-{}-cancel.csv", prefix(books), cover.label()));
        let amount = |minor: u64| Cell::Amount(minor.into(), digits_of(&books.journal, currency));
        let write = || {
            let header = ["message_id", "instruction_id", "uetr", "debtor", "currency", "amount", "paid"];
            let mut csv = CsvWriter::new(Vec::new(), &header)?;
            for (which, one, paid) in cancelled {
                let message = books.subject(currency).message_id(*which);
                let texts = [message.as_str(), &one.id, &one.uetr, &one.debtor, currency].map(Cell::Text);
                csv.row(&[&texts[..], &[amount(one.amount), amount(*paid)]].concat())?;
            }
            csv.finish()
        };
        let bytes = write().map_err(|error| failed(&path, &error))?;
        Ok(Self { path, bytes })
    }

    fn found(&self) -> Result<Found, Failure> {
        if self
            .path
            .symlink_metadata()
            .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
        {
            return Ok(Found::Nothing);
        }
        let there = if self.path.is_file() {
            load(&self.path).map_err(|error| failed(&self.path, &error))?
        } else {
            Vec::new()
        };
        compare(there, &self.bytes).ok_or_else(|| {
            let why = "has other instructions, and is never replaced: if they were not sent, remove it";
            refused(Reason::SettlementMismatch, format!("{} {why}", self.path.display()))
        })
    }

    /// Refuses what [`File::write`] would refuse.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.found().map(drop)
    }

    pub(super) fn write(self) -> Result<PathBuf, Failure> {
        let new = durable::NewFile::new(self.path.clone(), Access::Ordinary);
        let written = match self.found()? {
            Found::Nothing => match new.never_replacing().put(&self.bytes) {
                // Another command was faster.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(self.check()?),
                written => written,
            },
            Found::OtherForm => new.put(&self.bytes),
            // The command that wrote it may have been killed before this.
            Found::Same => self.path.parent().map_or(Ok(()), durable::sync_dir),
        };
        written.map_err(|error| failed(&self.path, &error))?;
        Ok(self.path)
    }
}

/// The transactions of an instruction, between their `Dbtr` and `Cdtr`. The house may be the `InstgAgt` of a transfer that a bank pays.
pub(super) fn transfers_of(message: &Message) -> impl Iterator<Item = Transaction<'_>> {
    (0..message.len()).filter_map(|at| message.instruction(at)).map(|(one, particulars)| Transaction {
        debited_agent: particulars.chain.debtor.unwrap_or(one.debited_agent),
        credited_agent: particulars.chain.creditor.unwrap_or(one.credited_agent),
        ..one
    })
}

/// None: they instruct something else, or cannot be read.
fn compare(there: Vec<u8>, new: &[u8]) -> Option<Found> {
    if there == new {
        return Some(Found::Same);
    }
    let read = |bytes| {
        let [message] = <[_; 1]>::try_from(read_xml(bytes).ok()?).ok()?;
        let mut facts = vec![message.id().to_owned(), message.fault.is_some().to_string()];
        for one in transfers_of(&message) {
            let texts = [
                one.instruction_id,
                one.uetr,
                one.date_text,
                one.currency,
                one.amount_text,
                one.debited_agent,
                one.credited_agent,
            ];
            facts.extend(texts.map(str::to_owned));
        }
        Some((facts, message.created().to_owned()))
    };
    let (there, new) = (read(there)?, read(new.to_vec())?);
    (there.0 == new.0).then_some(if there.1 == new.1 { Found::OtherForm } else { Found::Same })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(amount: u64, date: &str, created_us: i64, envelope: bool) -> Vec<u8> {
        let uetr = "6d353b2c-0df8-4806-8ea5-94506cdb2617".into();
        let transfers =
            &[Transfer { id: "T".into(), uetr, debtor: "A".into(), creditor: "H".into(), amount }];
        let (heading, mut bytes) =
            (Heading { id: "M", created_us, from: "H", to: CENTRAL_BANK, envelope }, Vec::new());
        pacs009::write(
            &mut bytes,
            &heading,
            &Instructions { date, currency: "CNY", digits: 2, purpose: "p", transfers },
            None,
        )
        .unwrap();
        bytes
    }

    #[test]
    fn only_the_same_message_in_another_form_replaces_a_file() {
        let new = message(100, "2026-01-05", 0, false);
        let agent = "<InstgAgt><FinInstnId><BICFI>HOUSCNBJ</BICFI></FinInstnId></InstgAgt><Dbtr>";
        let with_agent = String::from_utf8_lossy(&new).replace("<Dbtr>", agent);
        for (there, found) in [
            (new.clone(), Some(Found::Same)),
            (with_agent.into_bytes(), Some(Found::OtherForm)),
            (message(100, "2026-01-05", 1_000, true), Some(Found::Same)),
            (message(100, "2026-01-05", 0, true), Some(Found::OtherForm)),
            (message(101, "2026-01-05", 0, false), None),
            (message(100, "2026-01-06", 0, false), None),
            (new[..new.len() / 2].to_vec(), None),
            (Vec::new(), None),
        ] {
            assert_eq!(compare(there, &new), found);
        }
    }
}
