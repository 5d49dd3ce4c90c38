//! Writes the answer to a message or a table.
//!
//! Invariants: an answer's name has a hash of what it answers, and of a sender that may not send it, so it replaces only an
//! earlier answer to the same; its `MsgId` is a hash of
//! what it says, too, so a bank can tell a repeated answer from a new one.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access};
use tercet_interbank::derived_id;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::file::NewFile;
use tercet_iso20022::write::pacs002::{
    self, Counts, GroupStatus, NOT_PROVIDED, StatusReason, TransactionStatus,
};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::canonical::Sha256;

use crate::context::Host;
use crate::failure::Failure;
use crate::import::causes::Cause;
use crate::import::read::files::{CSV_ANSWER, InputFile, XML_ANSWER};
use crate::import::read::input::Part;
use crate::import::verdict::Verdict;
use crate::participants::bank_name;
use crate::text::{hex, printable};

/// It names no banks, so that no import takes an answer for payments.
const CSV_HEADER: &str = "line,id,end_to_end_id,uetr,amount,currency,status,reason,why,seq,accounting_date";

/// The folder of the answers.
pub(crate) struct Answers<'h> {
    host: &'h dyn Host,
    folder: PathBuf,
    envelope: bool,
}

/// What an answer says before its transactions.
struct Summary<'a> {
    /// A hash of what is answered.
    id: String,
    /// A hash of the verdicts.
    verdicts: String,
    /// The bank that has sent all transactions.
    sender: Option<&'a str>,
    /// Whether the message has given that name as something else than a BIC.
    is_member: bool,
    /// When the newest entry was recorded.
    recorded_at_us: Option<i64>,
    group: GroupStatus<'a>,
}

impl<'a> Summary<'a> {
    fn from_verdicts(part: &'a Part<'_>, message_type: &'a str, verdicts: &[Verdict]) -> Self {
        let (mut said, mut counts, mut sender) = (Sha256::default(), Counts::default(), None);
        for (it, verdict) in part.transactions().zip(verdicts) {
            said.update(verdict.status().code());
            said.update(verdict.reason(&it).map_or("", |reason| reason.code));
            said.update(verdict.entry.map_or(0, |entry| entry.seq).to_le_bytes());
            counts.add(verdict.status());
            // Empty once two senders differ.
            sender = Some(
                sender.map_or(it.debited_agent, |first| if first == it.debited_agent { first } else { "" }),
            );
        }
        let is_refused = verdicts.iter().any(|verdict| verdict.cause == Some(Cause::OtherSender));
        let id = match part.rules.order.sender.as_deref().filter(|_| is_refused) {
            Some(sender) => derived_id(&[part.hash().as_bytes(), bank_name(sender).as_bytes()]),
            None => part.hash(),
        };
        let sender = part.rules.order.sender.as_deref().or(sender).filter(|sender| !sender.is_empty());
        Self {
            id,
            verdicts: hex(&said.finalize()),
            sender,
            is_member: part.message().zip(sender).is_some_and(|(it, bank)| it.names_as_member(bank)),
            recorded_at_us: verdicts.iter().filter_map(|it| Some(it.entry?.recorded_at_us)).max(),
            group: GroupStatus { message_id: &part.id, message_type, counts, reason: part.fault() },
        }
    }
}

impl<'h> Answers<'h> {
    /// Makes the folder, before anything is booked.
    pub(crate) fn new(host: &'h dyn Host, folder: PathBuf, envelope: bool) -> Result<Self, Failure> {
        durable::make_dirs(&folder, Access::Ordinary).map_err(|error| {
            Failure::input(printable(&format!("--answers {}: {error}", folder.display())))
        })?;
        Ok(Self { host, folder, envelope })
    }

    /// Makes the names of all answers durable, also of those that a killed run has written.
    pub(crate) fn sync(&self) -> Result<(), Failure> {
        durable::sync_dir(&self.folder)
            .map_err(|error| unwritten(format!("{}: {error}", self.folder.display())))
    }

    /// Answers a part, with a verdict for each of its transactions.
    pub(crate) fn answer(&self, part: &Part<'_>, verdicts: &[Verdict], system: &str) -> Result<(), Failure> {
        let message_type = part.type_name();
        let summary = Summary::from_verdicts(part, &message_type, verdicts);
        if part.message().is_none() {
            return write_csv(&part.file.answer_path(&self.folder, &summary.id, CSV_ANSWER), part, verdicts)
                .map_err(unwritten);
        }
        let transactions = part.transactions().zip(verdicts).map(|(it, verdict)| TransactionStatus {
            position: it.position,
            instruction_id: if it.return_id.is_empty() { it.instruction_id } else { it.return_id },
            end_to_end_id: it.end_to_end_id,
            tx_id: it.tx_id,
            uetr: it.uetr,
            status: verdict.status(),
            reason: verdict.reason(&it),
            booking: verdict.booking(),
        });
        self.write_xml(part.file, &summary, transactions, system).map_err(unwritten)
    }

    /// Answers an XML file that cannot be read, or a document that is not handled.
    pub(crate) fn refuse(&self, file: &InputFile, reason: StatusReason, system: &str) -> Result<(), Failure> {
        let id = derived_id(&[file.name().as_bytes(), &file.bytes.to_le_bytes(), reason.sentence.as_bytes()]);
        let group =
            GroupStatus { message_id: "", message_type: "", counts: Counts::default(), reason: Some(reason) };
        let (verdicts, sender, is_member, recorded_at_us) = Default::default();
        let summary = Summary { id, verdicts, sender, is_member, recorded_at_us, group };
        self.write_xml(file, &summary, std::iter::empty(), system).map_err(unwritten)
    }

    fn write_xml<'a>(
        &self,
        file: &InputFile,
        summary: &Summary<'_>,
        transactions: impl Iterator<Item = TransactionStatus<'a>>,
        system: &str,
    ) -> Result<(), WriteError> {
        let path = file.answer_path(&self.folder, &summary.id, XML_ANSWER);
        let id = derived_id(&[summary.id.as_bytes(), summary.verdicts.as_bytes(), system.as_bytes()]);
        // Without an entry the answer has the clock's time, which a repetition would change.
        if summary.recorded_at_us.is_none() && self.is_written(&path, &id) {
            return Ok(());
        }
        let now_us = || self.host.now_s().saturating_mul(1_000_000);
        let heading = Heading {
            id: &id,
            created_us: summary.recorded_at_us.unwrap_or_else(now_us),
            from: system,
            to: summary.sender.unwrap_or(NOT_PROVIDED),
            envelope: self.envelope,
        };
        let mut out = NewFile::create(path)?;
        pacs002::write(&mut out, (&heading, summary.is_member), &summary.group, transactions)?;
        Ok(out.commit_one_of_many()?)
    }

    /// Whether the file is the answer with this id, in the form that is asked for.
    fn is_written(&self, path: &Path, id: &str) -> bool {
        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(4_096).read_to_end(&mut start));
        let start = String::from_utf8_lossy(&start);
        read.is_ok() && start.contains(&format!("<MsgId>{id}<")) && start.contains("<AppHdr") == self.envelope
    }
}

fn write_csv(path: &Path, part: &Part<'_>, verdicts: &[Verdict]) -> io::Result<()> {
    let mut csv = CsvWriter::new(NewFile::create(path)?, &Vec::from_iter(CSV_HEADER.split(',')))?;
    for (row, verdict) in part.transactions().zip(verdicts) {
        let (reason, booking) = (verdict.reason(&row), verdict.booking());
        let none = Cell::Text("");
        csv.row(&[
            Cell::Number(row.line.into()),
            Cell::Text(row.tx_id),
            Cell::Text(row.end_to_end_id),
            Cell::Text(row.uetr),
            row.amount.map_or(none, |amount| {
                Cell::Amount(amount.minor_units.into(), amount.currency.digits.into())
            }),
            Cell::Text(&row.amount.map(|amount| amount.currency.code_text()).unwrap_or_default()),
            Cell::Text(verdict.status().code()),
            reason.as_ref().map_or(none, |reason| Cell::Text(reason.code)),
            reason.as_ref().map_or(none, |reason| Cell::Text(&reason.sentence)),
            booking.map_or(none, |booking| Cell::Number(booking.seq)),
            Cell::Text(&booking.map(|booking| booking.date.to_string()).unwrap_or_default()),
        ])?;
    }
    csv.finish()?.commit_one_of_many()
}

fn unwritten(error: impl std::fmt::Display) -> Failure {
    Failure::failed(printable(&format!("an answer cannot be written: {error}")))
}
