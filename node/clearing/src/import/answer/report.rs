//! Tells what an import does, and decides its result.
//!
//! Invariant: an import succeeds only if every instruction of every file is booked.

use std::collections::{BTreeMap, HashSet};

use serde::Serialize;
use tercet_iso20022::write::decimal;
use tercet_iso20022::write::pacs002::{Status, StatusReason};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::money::format_count;
use tercet_proto::reason::Reason;

use super::missing::Needs;
use super::names::is_placeholder;
use crate::Notice;
use crate::failure::{Failure, FailureKind};
use crate::import::causes::Cause;
use crate::import::lookup::books::Books;
use crate::import::read::input::{Content, Instruction, Part};
use crate::import::slots::{Outcome, Remark};
use crate::text::{counted, printable};

/// So many transactions that are not booked are named. `--json` and the answers have all of them.
pub(crate) const FAULTS_SHOWN: u64 = 20;

const UNCOMPARED: &str = "it is taken for the booked payment with its references, banks and amount, and is not booked again; their customers \
    cannot be compared, because its text has changed or the journal has kept too little; later payments of this file may be in the same case";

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
    pub(crate) warnings: Vec<String>,
}

impl<'a> Described<'a> {
    /// A file, or one of its messages, as a whole.
    pub(crate) fn whole(part: &'a Part<'_>) -> Self {
        Self {
            file: part.file.name().into_owned(),
            path: part.file.path.to_string_lossy().into_owned(),
            message_type: part.type_name(),
            message_id: &part.id,
            ..Self::default()
        }
    }

    pub(crate) fn from_instruction(it: &Instruction<'a>) -> Self {
        let or = |text: &str, value: Option<String>| {
            if text.is_empty() { value.unwrap_or_default() } else { text.into() }
        };
        Self {
            line: Some(it.line),
            end_to_end_id: it.end_to_end_id,
            tx_id: it.tx_id,
            uetr: it.uetr,
            settlement_date: it.date.map_or_else(|| it.date_text.to_owned(), |date| date.to_string()),
            currency: or(it.currency, it.amount.map(|amount| amount.currency.code_text())),
            amount: or(
                it.amount_text,
                it.amount.map(|it| decimal(it.minor_units.into(), it.currency.digits.into())),
            ),
            debited_agent: it.debited_agent,
            credited_agent: it.credited_agent,
            minor_units: it.amount.map(|amount| amount.minor_units.to_string()).unwrap_or_default(),
            detail: it.detail(),
            warnings: if it.position == 1 {
                it.part.notices().into_iter().map(|(_, text)| text).collect()
            } else {
                Vec::new()
            },
            ..Self::whole(it.part)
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

    /// Tells the user something harmless.
    fn notify(&mut self, _notice: Notice, _message: &str) {}

    /// The files have so many bytes.
    fn begin(&mut self, _bytes: u64) {}

    /// So many more bytes are done.
    fn advance(&mut self, _bytes: u64) -> Result<(), Failure> {
        Ok(())
    }
}

impl dyn Listener + '_ {
    pub(crate) fn notify_of(&mut self, notice: Notice, part: &Part<'_>, message: &str) {
        self.notify(notice, &format!("{}: {message}", part.file.shown()));
    }

    pub(crate) fn notify_all_of(&mut self, part: &Part<'_>) {
        part.notices().iter().for_each(|(notice, message)| self.notify_of(*notice, part, message));
    }

    pub(crate) fn notify_at(&mut self, notice: Notice, it: &Instruction<'_>, message: &str) {
        self.notify(notice, &format!("{}:{}: {message}", it.part.file.shown(), it.line));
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
    /// Known transactions whose entries contradict them.
    misbooked: u64,
    /// The commands that make what the journal lacks.
    advice: String,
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
            (self.misbooked, format!("{} booked wrongly before", format_count(self.misbooked))),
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
            _ => Err(Failure::new(FailureKind::InPart, format!("not booked: {left_over}{}", self.advice))),
        }
    }
}

/// Counts what an import does, and tells its listener.
pub(crate) struct Report<'a> {
    pub(crate) listener: &'a mut dyn Listener,
    tally: Tally,
    /// Those of the transactions that wait for a bank or lack a currency.
    needs: Needs,
    /// The names that were taken for branches.
    branches: HashSet<String>,
    /// The file of which it was last said that its payments cannot be compared.
    uncompared: Option<std::path::PathBuf>,
}

impl<'a> Report<'a> {
    pub(crate) fn new(listener: &'a mut dyn Listener) -> Self {
        Self {
            listener,
            tally: Tally::default(),
            needs: Needs::default(),
            branches: HashSet::new(),
            uncompared: None,
        }
    }

    /// Tells what has become of a transaction.
    pub(crate) fn transaction(&mut self, it: &Instruction<'_>, outcome: &Outcome) -> Result<(), Failure> {
        let (verdict, tally, part) = (&outcome.verdict, &mut self.tally, it.part);
        *match verdict.status() {
            Status::Rejected => &mut tally.rejected,
            Status::Pending => &mut tally.pending,
            _ if outcome.is_known => &mut tally.known,
            _ => &mut tally.booked,
        } += 1;
        tally.malformed += u64::from(verdict.cause == Some(Cause::NoReference) || it.fault.is_some());
        tally.misbooked +=
            u64::from(matches!(outcome.remark, Some(Remark::Announcement | Remark::OtherBanks)));
        if let Some(
            Cause::UnknownPayer
            | Cause::UnknownPayee
            | Cause::FutureDate
            | Cause::Refused(Reason::CurrencyUnknown),
        ) = verdict.cause
        {
            self.needs.add(it);
        }
        if let (Status::Changed, Some(entry)) = (verdict.status(), verdict.entry) {
            *tally.rolled.entry(entry.date).or_default() += 1;
        }
        let (status, reason) = (verdict.status().code(), verdict.reason(it));
        let count = tally.rejected + tally.pending;
        if let Some(StatusReason { code, sentence }) = reason.as_ref().filter(|_| count <= FAULTS_SHOWN) {
            let advice = advice(it, outcome).map(|advice| format!("; {advice}")).unwrap_or_default();
            let more = if count == FAULTS_SHOWN { "; further ones get no warning" } else { "" };
            self.listener.notify_at(
                Notice::NotBooked,
                it,
                &format!("{status} {code}: {sentence}{advice}{more}"),
            );
        }
        let remarks = self.remarks(it, outcome);
        // Importing an inbox again would say this of every row.
        let is_said = outcome.remark == Some(Remark::Uncompared)
            && self.uncompared.replace(part.file.path.clone()).is_some_and(|last| last == part.file.path);
        remarks
            .iter()
            .skip(is_said.into())
            .for_each(|(notice, remark)| self.listener.notify_at(*notice, it, remark));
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
        let mut described = Described::from_instruction(it);
        described
            .warnings
            .extend(remarks.into_iter().map(|(_, text)| text).chain(advice_on_doubt(it, outcome)));
        self.listener.finding(&Finding::Imported { described, status, reason, why, entry })
    }

    /// What is odd about a transaction that is booked.
    fn remarks(&mut self, it: &Instruction<'_>, outcome: &Outcome) -> Vec<(Notice, String)> {
        let (key, banks) = (&outcome.key, &it.part.rules.banks);
        let remark = outcome.remark.map(|remark| match remark {
            Remark::Reversed(seq) => (Notice::KnownPayment, format!("{key} was booked, but is reversed by seq {seq}; paying it again takes new references")),
            Remark::Uncompared => (Notice::KnownPayment, UNCOMPARED.to_owned()),
            Remark::Announcement => (Notice::BookedWrongly, format!("{key} is booked, although it only announces a cover payment; `tercet reverse --key {key}` undoes it")),
            Remark::OtherBanks => (Notice::BookedWrongly, format!("{key} is booked between other banks than {} and {}; `tercet reverse --key {key}` undoes it", printable(it.debited_agent), printable(it.credited_agent))),
        });
        let mut remarks = Vec::from_iter(remark);
        for bank in [it.debited_agent, it.credited_agent] {
            if outcome.verdict.cause.is_none()
                && banks.is_undeclared_branch(bank)
                && self.branches.insert(bank.to_owned())
            {
                remarks.push((
                    Notice::ReadAsSent,
                    format!(
                        "{} is taken for a branch of {}; `tercet account alias` confirms that",
                        printable(bank),
                        printable(&banks.participant(bank))
                    ),
                ));
            }
        }
        remarks
    }

    /// Tells of a part that is not used, or of a message without transactions.
    pub(crate) fn refuse(&mut self, part: &Part<'_>, reason: &StatusReason) -> Result<(), Failure> {
        let refused = format!("refused ({})", reason.code);
        let (count, status, what) = match part.content {
            Content::HeldBack(_) => (&mut self.tally.held_back, Status::Pending, "held back"),
            Content::Other(_) | Content::PassedOver => {
                (&mut self.tally.unhandled, Status::Rejected, &*refused)
            }
            Content::Unreadable(_, None) => (&mut self.tally.unreadable, Status::Pending, &*refused),
            _ => (&mut self.tally.unreadable, Status::Rejected, &*refused),
        };
        *count += 1;
        self.listener.notify_of(Notice::NotBooked, part, &format!("{what}: {}", reason.sentence));
        if !self.listener.wants_findings() {
            return Ok(());
        }
        let described = Described::whole(part);
        let (status, reason, why) = (status.code(), reason.code, reason.sentence.as_str());
        self.listener.finding(&Finding::Imported { described, status, reason, why, entry: None })
    }

    /// Tells of a message that moves no money.
    pub(crate) fn skip(&mut self, part: &Part<'_>) {
        self.tally.skipped += 1;
        self.listener.notify_of(
            Notice::PassedOver,
            part,
            &format!("a {} is a report, and is not booked", part.type_name()),
        );
    }

    /// Returns the counts. A failure says what was done before it.
    pub(crate) fn end(self, books: &Books<'_>, ended: Result<(), Failure>) -> Result<Tally, Failure> {
        let Err(mut failure) = ended.and(self.listener.advance(0)) else {
            return Ok(Tally {
                advice: books.with_present(|present| self.needs.advice(present)),
                ..self.tally
            });
        };
        if failure.kind == FailureKind::Refused && self.tally.booked > 0 {
            failure.kind = FailureKind::InPart;
        }
        let advice = "what is not decided has no answer; importing the same files again is safe";
        failure.message.push_str(&format!(
            "; {advice}\nbefore that, {}: {}",
            printable(&books.journal),
            self.tally.describe()
        ));
        Err(failure)
    }
}

/// What the operator can do about a transaction that is not booked.
fn advice(it: &Instruction<'_>, outcome: &Outcome) -> Option<String> {
    let advice: &str = match outcome.verdict.cause? {
        Cause::UnknownPayer => &advice_on_unknown(it.part, it.debited_agent),
        Cause::UnknownPayee => &advice_on_unknown(it.part, it.credited_agent),
        Cause::NotTaken(Reason::PermissionDenied) => {
            "it posts to a reserved account, so a clearing operator has to import it"
        }
        Cause::Test => {
            "a test message is booked only if --allow-test is given when it comes for the first time"
        }
        Cause::NotToPay => {
            let status = printable(it.part.stop(it).unwrap_or_default()).replace('\'', r"'\''");
            &format!("if {status} means that it is to be paid, give --pay-status '{status}'")
        }
        Cause::ChangedMessage => {
            "if its customers are the same, --assume-same-customers gives it its first answer"
        }
        Cause::Refused(_) if outcome.is_known => {
            "that was its first answer, and is final: send it under a new MsgId or id"
        }
        _ => return advice_on_doubt(it, outcome),
    };
    Some(advice.to_owned())
}

fn advice_on_doubt(it: &Instruction<'_>, outcome: &Outcome) -> Option<String> {
    let cause = outcome.verdict.cause?;
    let named = format!("{}#{}@{}", it.part.file.shown(), it.position, it.digest()).replace('\'', r"'\''");
    Some(match cause {
        Cause::MayRepeat(seq) if it.is_undated() => format!(
            "it may repeat seq {seq}. If the file is left over from an earlier date, take it out of the inbox. If the row is meant again, \
             --not-repeated '{named}' books it"
        ),
        Cause::MayRepeat(seq) | Cause::ChangedRow(seq) => format!(
            "it may repeat seq {seq}: {}. If so, --not-repeated '{named}' books it; if not, --reject '{named}' rejects it{}",
            cause.doubt()?,
            if cause == Cause::ChangedRow(seq) {
                ". If it is that row, and no customer, purpose or id is edited, give --assume-same-customers"
            } else {
                ""
            }
        ),
        Cause::RejectedBefore(_) if outcome.is_known => return None,
        Cause::OtherSender if outcome.is_known => {
            format!(
                "that was its first answer. If its sender may pay it now, and it is not paid yet, --not-repeated '{named}' books it"
            )
        }
        _ => format!("{}. If it is not paid yet, --not-repeated '{named}' books it", cause.doubt()?),
    })
}

fn advice_on_unknown(part: &Part<'_>, bank: &str) -> String {
    let shown = printable(bank);
    if part.rules.banks.is_house(bank) {
        format!("{shown} is the clearing house, and no bank is named behind it")
    } else if is_placeholder(bank) {
        format!("{shown} is no bank's name")
    } else {
        format!("{shown} is neither a bank nor an alias of this journal")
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
            (Tally { known: 1, misbooked: 1, ..none() }, 6),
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
