//! Finds out what the files hold.
//!
//! Invariant: each file is judged alone, without a journal; nothing is sent or written.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tercet_iso20022::write::pacs002::StatusReason;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::money::format_amount;

use super::answer::report::{Described, FAULTS_SHOWN, Finding, Listener};
use super::read::doubts;
use super::read::files::InputFile;
use super::read::input::{Part, Rules};
use super::verdict::reason;
use crate::Notice;
use crate::failure::Failure;
use crate::text::counted;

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
}

pub(crate) fn check(
    files: &[InputFile],
    rules: &Rules,
    listener: &mut dyn Listener,
) -> Result<(Vec<CheckedPart>, Refusals), Failure> {
    let (parts, refused) = Default::default();
    let mut check = Check { listener, parts, refused };
    for file in files {
        rules.read(file).iter().try_for_each(|part| check.part(part))?;
        check.listener.advance(file.bytes)?;
    }
    Ok((check.parts, check.refused))
}

impl Check<'_> {
    fn part(&mut self, part: &Part<'_>) -> Result<(), Failure> {
        self.listener.notify_all_of(part);
        let is_open =
            |it: &&crate::overrides::Finding| !doubts::is_overridden(&part.rules.order, part.file, it.doubt);
        let open = Vec::from_iter(part.doubts.iter().filter(is_open));
        let doubted =
            (!open.is_empty()).then(|| StatusReason { code: "NARR", sentence: doubts::obstacle(&open) });
        if let Some(reason) = part.refusal().or(part.fault().filter(|_| part.len() == 0)).or(doubted) {
            self.refused.files += 1;
            let (refusal, why) = (reason.code, reason.sentence.as_str());
            self.listener.notify_of(Notice::NotBooked, part, &format!("refused ({refusal}): {why}"));
            self.row(part, None, String::new());
            let described = Described::whole(part);
            return self.listener.finding(&Finding::Checked { described, refusal, why });
        }
        let before = self.refused.transactions;
        let mut sums: BTreeMap<CurrencySpec, i128> = BTreeMap::new();
        for it in part.transactions() {
            let (refusal, why) = reason(&it, it.objection).unwrap_or_default();
            if !refusal.is_empty() {
                self.refused.transactions += 1;
                if self.refused.transactions <= FAULTS_SHOWN {
                    self.listener.notify_at(Notice::NotBooked, &it, &format!("{refusal}: {why}"));
                }
            } else if let Some(amount) = it.amount {
                *sums.entry(amount.currency).or_default() += i128::from(amount.minor_units);
            }
            if self.listener.wants_findings() {
                self.listener.finding(&Finding::Checked {
                    described: Described::from_instruction(&it),
                    refusal,
                    why,
                })?;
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
        self.row(part, counts, sums);
        Ok(())
    }

    fn row(&mut self, part: &Part<'_>, counts: Option<[u64; 2]>, to_book: String) {
        if !self.listener.wants_findings() {
            let path = part.file.path.clone();
            let id = format!("{:.35}", part.id);
            self.parts.push(CheckedPart { path, kind: part.type_name(), id, counts, to_book });
        }
    }
}
