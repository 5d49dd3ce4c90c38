//! Finds out what the files hold.
//!
//! Invariant: each file is judged alone, without a journal, but for the warning that a payment looks like an earlier one; nothing is sent
//! or written.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::pacs002::StatusReason;
use tercet_proto::canonical::CurrencySpec;

use super::causes::Cause;
use super::files::InputFile;
use super::input::{Instruction, Part, Reader};
use super::repetitions::{self, Fingerprint};
use super::report::{Described, FAULTS_SHOWN, Finding, Listener};
use crate::failure::Failure;
use crate::text::counted;
use tercet_proto::money::format_amount;

/// What a message or a table holds.
#[derive(Debug)]
pub struct CheckedPart {
    pub path: PathBuf,
    pub kind: String,
    pub id: String,
    /// Its transactions, and those of them that are refused. None: it is refused as a whole.
    pub counts: Option<[u64; 2]>,
    /// The sums by currency, in words.
    pub to_book: String,
}

/// How many transactions and whole files have a fault.
#[derive(Debug, Default)]
pub struct Refusals {
    transactions: u64,
    files: u64,
}

impl Refusals {
    /// Succeeds only if nothing has a fault.
    pub fn result(&self) -> Result<(), Failure> {
        let counts = [(self.transactions, "transaction", "transactions"), (self.files, "file", "files")];
        let refused = counts.into_iter().filter(|(count, ..)| *count > 0);
        let refused: Vec<String> = refused.map(|(count, one, many)| counted(count, one, many)).collect();
        if refused.is_empty() {
            Ok(())
        } else {
            Err(Failure::input(format!("refused: {}", refused.join(", "))))
        }
    }
}

struct Check<'a> {
    listener: &'a mut dyn Listener,
    parts: Vec<CheckedPart>,
    refused: Refusals,
    /// By what later payments may share with it: the first payment's fingerprint, the index of its file, and its line.
    seen: HashMap<u64, (Fingerprint, usize, u32)>,
    /// The files that were read, the present one last.
    names: Vec<String>,
}

pub(super) fn check<'f>(
    files: &'f [InputFile],
    reader: &mut Reader<'f>,
    listener: &mut dyn Listener,
) -> Result<(Vec<CheckedPart>, Refusals), Failure> {
    let (parts, refused, seen, names) = Default::default();
    let mut check = Check { listener, parts, refused, seen, names };
    for file in files {
        check.names.push(file.shown());
        match reader.read(file) {
            Ok(parts) => parts.iter().try_for_each(|part| check.part(part))?,
            Err(unreadable) => check.refuse(file, None, &unreadable.reason)?,
        }
        check.listener.advance(file.bytes)?;
    }
    Ok((check.parts, check.refused))
}

impl Check<'_> {
    fn part(&mut self, part: &Part<'_>) -> Result<(), Failure> {
        part.warnings()
            .iter()
            .for_each(|warning| self.listener.warn(&format!("{}: {warning}", part.file.shown())));
        if let Some(fault) = part.unhandled().or(part.fault().filter(|_| part.len() == 0)) {
            return self.refuse(part.file, Some(part), &fault);
        }
        let before = self.refused.transactions;
        let mut sums: BTreeMap<CurrencySpec, i128> = BTreeMap::new();
        for it in part.transactions() {
            let fault = it.fault.as_ref().map(|fault| (fault.code.code(), fault.sentence.as_str()));
            let (refusal, why) = fault
                .or(it.objection.map(Cause::answer).map(|(_, code, why)| (code, why)))
                .unwrap_or_default();
            if !refusal.is_empty() {
                self.refused.transactions += 1;
                if self.refused.transactions <= FAULTS_SHOWN {
                    self.listener.warn(&format!("{}:{}: {refusal}: {why}", part.file.shown(), it.line));
                }
            } else if let Some(amount) = it.amount {
                *sums.entry(amount.currency).or_default() += i128::from(amount.minor_units);
            }
            let repeated = if refusal.is_empty() { self.repeated(&it) } else { None };
            repeated.iter().for_each(|warning| {
                self.listener.warn(&format!("{}:{}: {warning}", part.file.shown(), it.line))
            });
            if self.listener.wants_findings() {
                let mut described = Described::of(&it);
                described.warnings.extend(repeated);
                self.listener.finding(&Finding::Checked { described, refusal, why })?;
            }
        }
        let sum = |(currency, sum): (CurrencySpec, i128)| {
            format!("{} {}", format_amount(sum, currency.digits.into()), currency.code_text())
        };
        let sums = if part.message().is_some_and(|message| message.group_return().is_some()) {
            "a whole message back".to_owned()
        } else if part.kind.moves_money() {
            sums.into_iter().map(sum).collect::<Vec<_>>().join(", ")
        } else {
            "nothing: a report".to_owned()
        };
        let counts = Some([part.len() as u64, self.refused.transactions - before]);
        self.row(part.file, Some(part), counts, sums);
        Ok(())
    }

    /// The warning that a payment looks like an earlier one of these files.
    fn repeated(&mut self, it: &Instruction<'_>) -> Option<String> {
        if !matches!(it.part.kind, MessageType::Pacs008 | MessageType::Pacs009) {
            return None;
        }
        let mut warning = None;
        for print in repetitions::of_payment(it).into_iter().flatten() {
            let (first, file, line) =
                *self.seen.entry(print.same).or_insert((print, self.names.len() - 1, it.line));
            if print.repeats(first) {
                warning.get_or_insert_with(|| {
                    format!("it may repeat {}:{line}, which has {}", self.names[file], print.shared.words())
                });
            }
        }
        warning
    }

    fn refuse(
        &mut self,
        file: &InputFile,
        part: Option<&Part<'_>>,
        reason: &StatusReason,
    ) -> Result<(), Failure> {
        self.refused.files += 1;
        let (refusal, why) = (reason.code, reason.sentence.as_str());
        self.listener.warn(&format!("{}: refused ({refusal}): {why}", file.shown()));
        self.row(file, part, None, String::new());
        self.listener.finding(&Finding::Checked { described: Described::whole(file, part), refusal, why })
    }

    fn row(&mut self, file: &InputFile, part: Option<&Part<'_>>, counts: Option<[u64; 2]>, sums: String) {
        if !self.listener.wants_findings() {
            let (kind, id) =
                part.map(|part| (part.type_name(), format!("{:.35}", &part.id))).unwrap_or_default();
            self.parts.push(CheckedPart { path: file.path.clone(), kind, id, counts, to_book: sums });
        }
    }
}
