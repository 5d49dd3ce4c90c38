//! Tells what an import does, and decides its result.
//!
//! Invariant: an import succeeds only if every instruction of every file is booked.

use std::collections::{BTreeMap, HashSet};

use serde::Serialize;

use tercet_iso20022::write::decimal;
use tercet_iso20022::write::pacs002::{Status, StatusReason};
use tercet_proto::canonical::BusinessDate;

use super::causes::Cause;

use super::files::InputFile;
use super::input::{Instruction, Part};
use super::names::is_placeholder;
use super::slots::{Outcome, Remark};
use crate::failure::{Failure, FailureKind};
use crate::text::{counted, printable};
use tercet_proto::money::format_count;

/// So many transactions that are not booked are named. `--json` and the answers have all of them.
pub(super) const FAULTS_SHOWN: u64 = 20;

/// What a line of JSON says of a transaction as its file has it. All values are texts, and empty if the file has none.
#[derive(Debug, Default, Serialize)]
pub struct Described<'a> {
    file: String,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u32>,
    message_type: String,
    message_id: &'a str,
    end_to_end_id: &'a str,
    tx_id: &'a str,
    uetr: &'a str,
    settlement_date: String,
    currency: String,
    amount: String,
    debited_agent: &'a str,
    credited_agent: &'a str,
    minor_units: String,
    detail: String,
    /// Those of a part stand with its first transaction.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

impl<'a> Described<'a> {
    /// A file, or one of its messages, as a whole.
    pub(super) fn whole(file: &InputFile, part: Option<&'a Part<'_>>) -> Self {
        Self {
            file: file.name().into_owned(),
            path: file.path.to_string_lossy().into_owned(),
            message_type: part.map(Part::type_name).unwrap_or_default(),
            message_id: part.map_or("", |part| &part.id),
            ..Self::default()
        }
    }

    pub(super) fn of(it: &Instruction<'a>) -> Self {
        let or = |text: &str, value: Option<String>| {
            if text.is_empty() { value.unwrap_or_default() } else { text.into() }
        };
        Self {
            line: Some(it.line),
            end_to_end_id: it.end_to_end_id,
            tx_id: it.tx_id,
            uetr: it.uetr,
            settlement_date: or(it.date_text, it.date.map(|date| date.to_string())),
            currency: or(it.currency, it.amount.map(|amount| amount.currency.code_text())),
            amount: or(
                it.amount_text,
                it.amount.map(|it| decimal(it.minor_units.into(), it.currency.digits.into())),
            ),
            debited_agent: it.debited_agent,
            credited_agent: it.credited_agent,
            minor_units: it.amount.map(|amount| amount.minor_units.to_string()).unwrap_or_default(),
            detail: it.detail(),
            warnings: if it.position == 1 { it.part.warnings() } else { Vec::new() },
            ..Self::whole(it.part.file, Some(it.part))
        }
    }
}

/// What has become of a transaction, or of a file or message that is refused as a whole.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Finding<'a> {
    Imported {
        #[serde(flatten)]
        described: Described<'a>,
        /// The codes of ISO 20022.
        status: &'static str,
        reason: &'static str,
        why: &'a str,
        #[serde(flatten)]
        entry: Option<Recorded<'a>>,
    },
    /// Only read. `refusal` is empty if it has no fault.
    Checked {
        #[serde(flatten)]
        described: Described<'a>,
        refusal: &'static str,
        why: &'a str,
    },
}

/// The entry of a transaction.
#[derive(Debug, Serialize)]
pub struct Recorded<'a> {
    key: &'a str,
    seq: u64,
    session: u32,
    accounting_date: String,
    replayed: bool,
}

/// Is told what an import finds while it runs.
pub trait Listener: Send {
    /// Whether [`Listener::finding`] is to be called. Describing each transaction takes time.
    fn wants_findings(&self) -> bool;

    fn finding(&mut self, finding: &Finding<'_>) -> Result<(), Failure>;

    fn warn(&mut self, message: &str);

    /// The files have so many bytes.
    fn begin(&mut self, _bytes: u64) {}

    /// So many more bytes are done.
    fn advance(&mut self, _bytes: u64) -> Result<(), Failure> {
        Ok(())
    }
}

/// How the transactions and files of an import have ended.
#[derive(Debug, Default)]
pub struct Tally {
    booked: u64,
    known: u64,
    /// Those of both that lie in a later date than their own, by that date.
    rolled: BTreeMap<BusinessDate, u64>,
    rejected: u64,
    /// Those of the rejected ones that their file is at fault for.
    malformed: u64,
    pending: u64,
    /// Files and empty messages that are refused as a whole.
    unreadable: u64,
    /// Files that may not be complete yet.
    held_back: u64,
    /// Documents and files that may ask for something, and are not read.
    unhandled: u64,
    /// Messages that move no money.
    skipped: u64,
}

impl Tally {
    /// What is not booked. Empty: nothing.
    fn left_over(&self) -> Vec<String> {
        let counts = [
            (self.rejected, format!("{} rejected", format_count(self.rejected))),
            (self.pending, format!("{} pending", format_count(self.pending))),
            (self.unreadable, format!("{} refused", counted(self.unreadable, "file", "files"))),
            (self.held_back, format!("{} held back", counted(self.held_back, "file", "files"))),
            (self.unhandled, format!("{} not handled", format_count(self.unhandled))),
        ];
        counts.into_iter().filter(|(count, _)| *count > 0).map(|(_, text)| text).collect()
    }

    #[must_use]
    pub fn describe(&self) -> String {
        let mut parts = vec![
            format!("{} booked", format_count(self.booked)),
            format!("{} known already", format_count(self.known)),
        ];
        parts.extend(
            self.rolled.iter().map(|(date, count)| format!("{} of them on {date}", format_count(*count))),
        );
        parts.extend(self.left_over());
        parts.extend(
            (self.skipped > 0).then(|| format!("{} skipped", counted(self.skipped, "report", "reports"))),
        );
        parts.join(", ")
    }

    /// Succeeds only if every instruction is booked.
    pub fn result(&self) -> Result<(), Failure> {
        let (accepted, left_over) = (self.booked + self.known, self.left_over().join(", "));
        match (accepted, left_over.is_empty()) {
            (0, true) if self.skipped > 0 => Err(Failure::input("the files have no payments or returns")),
            (_, true) => Ok(()),
            (0, _) if self.pending + self.held_back == 0 && self.rejected == self.malformed => {
                Err(Failure::input(format!("nothing is booked: {left_over}")))
            }
            _ => Err(Failure::new(FailureKind::InPart, format!("not booked: {left_over}"))),
        }
    }
}

/// Counts what an import does, and tells its listener.
pub(super) struct Report<'a> {
    listener: &'a mut dyn Listener,
    tally: Tally,
    /// The names that were taken for branches.
    branches: HashSet<String>,
    /// The file of which it was last said that its payments cannot be compared.
    uncompared: Option<std::path::PathBuf>,
}

impl<'a> Report<'a> {
    pub(super) fn new(listener: &'a mut dyn Listener) -> Self {
        Self { listener, tally: Tally::default(), branches: HashSet::new(), uncompared: None }
    }

    /// Tells what has become of a transaction.
    pub(super) fn transaction(&mut self, it: &Instruction<'_>, outcome: &Outcome) -> Result<(), Failure> {
        let (verdict, tally, part) = (outcome.verdict, &mut self.tally, it.part);
        *match verdict.status() {
            Status::Rejected => &mut tally.rejected,
            Status::Pending => &mut tally.pending,
            _ if outcome.is_known => &mut tally.known,
            _ => &mut tally.booked,
        } += 1;
        tally.malformed += u64::from(verdict.cause == Some(Cause::Fault));
        if let (Status::Changed, Some(entry)) = (verdict.status(), verdict.entry) {
            *tally.rolled.entry(entry.date).or_default() += 1;
        }
        let (status, reason) = (verdict.status().code(), verdict.reason(it));
        let count = tally.rejected + tally.pending;
        if let Some(StatusReason { code, sentence }) = reason.as_ref().filter(|_| count <= FAULTS_SHOWN) {
            let bank = match verdict.cause {
                Some(Cause::UnknownPayer) => advice_on_unknown(part, it.debited_agent),
                Some(Cause::UnknownPayee) => advice_on_unknown(part, it.credited_agent),
                Some(Cause::Test) => "; --allow-test books it".to_owned(),
                Some(Cause::ChangedRow) => {
                    "; if its customers are the same, --assume-same-customers gives it its first answer"
                        .to_owned()
                }
                Some(cause) if cause.doubt().is_some() => advice_on_doubt(it, cause),
                _ if outcome.is_known => {
                    "; that was its first answer, and is final: send it under a new MsgId or id".to_owned()
                }
                _ => String::new(),
            };
            let more = if count == FAULTS_SHOWN { "; further ones get no warning" } else { "" };
            self.warn(&format!("{}:{}: {status} {code}: {sentence}{bank}{more}", part.file.shown(), it.line));
        }
        let remarks = self.remarks(it, outcome);
        // Importing an inbox again would say this of every row.
        let is_said = outcome.remark == Some(Remark::Uncompared)
            && self.uncompared.replace(part.file.path.clone()).is_some_and(|last| last == part.file.path);
        for remark in remarks.iter().skip(is_said.into()) {
            self.warn(&format!("{}:{}: {remark}", part.file.shown(), it.line));
        }
        if !self.listener.wants_findings() {
            return Ok(());
        }
        let entry = verdict.entry.map(|entry| Recorded {
            key: &outcome.key,
            seq: entry.seq,
            session: outcome.session,
            accounting_date: entry.date.to_string(),
            replayed: outcome.is_known,
        });
        let (reason, why) = reason.as_ref().map_or(("", ""), |reason| (reason.code, &reason.sentence));
        let mut described = Described::of(it);
        let doubt = verdict.cause.filter(|cause| cause.doubt().is_some());
        described
            .warnings
            .extend(remarks.into_iter().chain(doubt.map(|cause| advice_on_doubt(it, cause)[2..].to_owned())));
        self.listener.finding(&Finding::Imported { described, status, reason, why, entry })
    }

    /// What is odd about a transaction that is booked.
    fn remarks(&mut self, it: &Instruction<'_>, outcome: &Outcome) -> Vec<String> {
        let (key, banks) = (&outcome.key, &it.part.rules.banks);
        let mut remarks = Vec::from_iter(outcome.remark.map(|remark| match remark {
            Remark::Reversed(seq) => format!("{key} was booked, but is reversed by seq {seq}; paying it again takes new references"),
            Remark::Announcement => format!("{key} is booked, although it only announces a cover payment; `tercet reverse --key {key}` undoes it"),
            Remark::Similar(seq) => format!("{key} is booked, although seq {seq} of a program may be the same transaction: compare them, and undo one with `tercet reverse`"),
            Remark::Repeats(seq, shared) => format!("{key} is booked, although it may repeat seq {seq}, which has {}: compare them, and undo one with `tercet reverse`", shared.words()),
            Remark::Uncompared => "it is taken for the booked payment with its references, banks and amount, and is not booked again; their customers cannot be compared, because their columns differ or the journal has kept too little without --payload full; later payments of this file may be in the same case".to_owned(),
            Remark::OtherBanks => format!("{key} is booked between other banks than {} and {}", printable(it.debited_agent), printable(it.credited_agent)),
        }));
        for bank in [it.debited_agent, it.credited_agent] {
            if outcome.verdict.cause.is_none()
                && banks.is_undeclared_branch(bank)
                && self.branches.insert(bank.to_owned())
            {
                remarks.push(format!(
                    "{} is taken for a branch of {}; `tercet account alias` confirms that",
                    printable(bank),
                    printable(&banks.participant(bank))
                ));
            }
        }
        remarks
    }

    /// Prints the warnings of a part.
    pub(super) fn warnings(&mut self, part: &Part<'_>) {
        part.warnings().iter().for_each(|warning| self.warn(&format!("{}: {warning}", part.file.shown())));
    }

    /// Tells of a file that may not be complete yet.
    pub(super) fn hold_back(&mut self, file: &InputFile, reason: &StatusReason) -> Result<(), Failure> {
        self.tally.held_back += 1;
        self.warn(&format!("{}: held back: {}", file.shown(), reason.sentence));
        self.whole(Described::whole(file, None), Status::Pending, reason)
    }

    /// Tells of a file that cannot be read, of a part that is not handled, or of a message without transactions.
    pub(super) fn refuse(
        &mut self,
        file: &InputFile,
        part: Option<&Part<'_>>,
        reason: &StatusReason,
    ) -> Result<(), Failure> {
        let is_unhandled = part.is_some_and(|part| part.unhandled().is_some());
        *if is_unhandled { &mut self.tally.unhandled } else { &mut self.tally.unreadable } += 1;
        self.warn(&format!("{}: refused ({}): {}", file.shown(), reason.code, reason.sentence));
        if self.listener.wants_findings() {
            self.whole(Described::whole(file, part), Status::Rejected, reason)
        } else {
            Ok(())
        }
    }

    fn whole(
        &mut self,
        described: Described<'_>,
        status: Status,
        reason: &StatusReason,
    ) -> Result<(), Failure> {
        let (status, reason, why) = (status.code(), reason.code, reason.sentence.as_str());
        self.listener.finding(&Finding::Imported { described, status, reason, why, entry: None })
    }

    /// Tells of a message that moves no money.
    pub(super) fn skip(&mut self, part: &Part<'_>) {
        self.tally.skipped += 1;
        self.warn(&format!("{}: a {} is a report, and is not booked", part.file.shown(), part.type_name()));
    }

    /// So many more bytes of the files are done.
    pub(super) fn advance(&mut self, bytes: u64) -> Result<(), Failure> {
        self.listener.advance(bytes)
    }

    fn warn(&mut self, message: &str) {
        self.listener.warn(message);
    }

    /// Returns the counts. A failure says what was done before it.
    pub(super) fn end(mut self, journal: &str, ended: Result<(), Failure>) -> Result<Tally, Failure> {
        let Err(mut failure) = ended.and(self.advance(0)) else { return Ok(self.tally) };
        if failure.kind == FailureKind::Refused && self.tally.booked > 0 {
            failure.kind = FailureKind::InPart;
        }
        let advice = "what is not decided has no answer; importing the same files again is safe";
        failure.message.push_str(&format!(
            "; {advice}\nbefore that, {}: {}",
            printable(journal),
            self.tally.describe()
        ));
        Err(failure)
    }
}

fn advice_on_doubt(it: &Instruction<'_>, cause: Cause) -> String {
    let named = format!("{}#{}@{}", it.part.file.shown(), it.position, it.digest()).replace('\'', r"'\''");
    let doubt = cause.doubt().unwrap_or_default();
    format!("; {doubt}. If it is not paid yet, --not-repeated '{named}' books it")
}

fn advice_on_unknown(part: &Part<'_>, bank: &str) -> String {
    let shown = printable(bank);
    if part.rules.banks.is_house(bank) {
        format!("; {shown} is the clearing house, and no bank is named behind it")
    } else if is_placeholder(bank) {
        format!("; {shown} is no bank's name")
    } else {
        format!(
            "; `tercet account` declares {shown} as a bank or an alias, and --init declares a bank that looks like no other"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_is_0_only_if_everything_is_booked() {
        let none = Tally::default;
        for (tally, code) in [
            (none(), 0),
            (Tally { known: 1, skipped: 1, ..none() }, 0),
            (Tally { skipped: 1, ..none() }, 2),
            (Tally { unreadable: 1, ..none() }, 2),
            (Tally { rejected: 2, malformed: 2, ..none() }, 2),
            (Tally { rejected: 2, malformed: 1, ..none() }, 6),
            (Tally { pending: 1, ..none() }, 6),
            (Tally { held_back: 1, ..none() }, 6),
            (Tally { booked: 1, unreadable: 1, ..none() }, 6),
            (Tally { booked: 1, unhandled: 1, ..none() }, 6),
            (Tally { skipped: 1, unhandled: 1, ..none() }, 2),
            (Tally { known: 1, rejected: 1, malformed: 1, ..none() }, 6),
        ] {
            let kind =
                [(2, FailureKind::Input), (6, FailureKind::InPart)].into_iter().find(|(of, _)| *of == code);
            assert_eq!(
                tally.result().err().map(|failure| failure.kind),
                kind.map(|(_, kind)| kind),
                "{tally:?}"
            );
        }
    }
}
