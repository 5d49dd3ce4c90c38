//! Writes the pacs.009 messages of a settlement into a folder.
//!
//! Invariants: a repetition writes the same bytes; no file with other instructions is replaced.

use std::io::ErrorKind;
use std::path::PathBuf;

use tercet_base::durable::{self, Access};
use tercet_interbank::Transfer;
use tercet_iso20022::message::{Message, Transaction};
use tercet_iso20022::read::{load, read_xml};
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::pacs009::{self, Instructions};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::reason::Reason;
use tercet_settlement::planning::books::{Books, refused};
use tercet_settlement::planning::instructions::{Instruction, Out, failed, prefix};
use tercet_settlement::planning::plan::Which;

use crate::amounts::digits_of;
use crate::failure::Failure;

/// The receiver in the envelope of instructions.
const CENTRAL_BANK: &str = "RTGS";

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

    /// The table of what `to_cancel` has found for a cover.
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
