//! The camt.054 notices of a settlement, of its covers and repayments, and of its corrections.
//!
//! Invariants: each `Ntry` is a posting that the journal has; a notice that says something else than an earlier one has another id and
//! another file; their times are those of the entries, so a repetition writes the same bytes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tercet_interbank::Transfer;
use tercet_iso20022::write::camt::Account;
use tercet_iso20022::write::camt054::{self, Notification};
use tercet_iso20022::write::file::{FileNames, NewFile};
use tercet_iso20022::write::xml::Heading;
use tercet_iso20022::write::{WriteError, decimal};
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, name_of, participant_of};
use tercet_settlement::planning::claims::{claim_account, owner_of};
use tercet_settlement::planning::deed::{Cover, Repay};
use tercet_settlement::planning::instructions::{Instruction, Out, instructions, prefix};
use tercet_settlement::planning::plan::{Which, difference};
use tercet_settlement::planning::record::{Record, Step};
use tercet_settlement::planning::waterfall::Shortfall;

use crate::amounts::digits_of;
use crate::failure::Failure;

/// Postings by participant and account.
type Lines = BTreeMap<String, BTreeMap<String, Vec<v1::StatementLine>>>;

/// The notices of one session in one currency.
pub(super) struct Notices<'a> {
    books: &'a Books<'a>,
    currency: &'a str,
    record: &'a Record,
    instructions: Vec<Instruction>,
    out: Out<'a>,
}

fn lines_of(books: &Books<'_>, entries: &[v1::StoredEntry]) -> Lines {
    let mut lines = Lines::new();
    for (stored, entry) in entries.iter().filter_map(|stored| Some((stored, stored.entry.as_ref()?))) {
        let settlement = match &entry.body {
            Some(Body::Settlement(settlement)) => Some(&**settlement),
            _ => None,
        };
        for (place, posting) in (0..).zip(&entry.postings) {
            let Some(owner) = owner_of(books, &posting.account) else { continue };
            lines.entry(owner.to_owned()).or_default().entry(posting.account.clone()).or_default().push(
                v1::StatementLine {
                    seq: stored.seq,
                    posting: place,
                    date: stored.accounting_date.clone(),
                    recorded_at_us: stored.recorded_at_us,
                    key: entry.key.clone(),
                    kind: entry.kind,
                    side: posting.side,
                    amount: posting.amount,
                    currency: posting.currency.clone(),
                    references: entry.references.clone(),
                    settlement: settlement.cloned(),
                    ..Default::default()
                },
            );
        }
    }
    lines
}

impl<'a> Notices<'a> {
    pub(super) fn new(
        books: &'a Books<'a>,
        currency: &'a str,
        record: &'a Record,
        out: Out<'a>,
    ) -> Result<Self, Failure> {
        Ok(Self { books, currency, record, instructions: instructions(books, currency, record)?, out })
    }

    fn money(&self, minor: i64) -> String {
        format!("{} {}", decimal(minor.into(), digits_of(&self.books.journal, self.currency)), self.currency)
    }

    /// Names the transfer of each bank that has exactly one: by that it finds the money in its statement from the central bank.
    fn name_transfers(&self, lines: &mut Lines, among: impl Fn(Which, &str) -> bool) {
        let (house, mut transfers) = (self.books.house(), BTreeMap::<&str, Vec<&Transfer>>::new());
        for Instruction { which, transfers: all, .. } in &self.instructions {
            for one in all {
                let bank = if one.debtor == house { &one.creditor } else { &one.debtor };
                transfers.entry(bank).or_default().extend(among(*which, bank).then_some(one));
            }
        }
        for (owner, accounts) in lines {
            let own = transfers.get(owner.as_str());
            for lines in accounts.values_mut() {
                if let (Some([transfer]), [line]) = (own.map(Vec::as_slice), lines.as_mut_slice()) {
                    let references = line.references.get_or_insert_default();
                    references.instruction_id.clone_from(&transfer.id);
                    references.uetr.clone_from(&transfer.uetr);
                }
            }
        }
    }

    /// `edition` is empty, or begins with a point.
    fn write(
        &self,
        (edition, created_us): (&str, i64),
        lines: Lines,
        remark: impl Fn(&str) -> String,
    ) -> Result<Vec<PathBuf>, Failure> {
        let Self { books, currency, out, .. } = *self;
        let (digits, mut names, mut paths) =
            (digits_of(&books.journal, currency), FileNames::default(), Vec::new());
        for (owner, accounts) in &lines {
            let notifications: Vec<_> = (accounts.iter())
                .map(|(name, lines)| Notification {
                    account: Account { name, owner, currency, digits },
                    lines: lines.clone(),
                })
                .collect();
            let id = books.subject(currency).notice_id(edition, owner);
            let heading =
                Heading { id: &id, created_us, from: books.house(), to: owner, envelope: out.envelope };
            let path = out.folder.join(format!(
                "{}{currency}{edition}-{}.camt054.xml",
                prefix(books),
                names.name(owner)
            ));
            let written = NewFile::create(&path).map_err(WriteError::from).and_then(|mut file| {
                camt054::write(&mut file, &heading, &notifications, remark(owner).trim())?;
                Ok(file.commit()?)
            });
            written.map_err(|error| Failure::failed(error.to_string()))?;
            paths.push(path);
        }
        Ok(paths)
    }

    /// Those of the FINAL that begins at a seq, with those of the covers before it and of the corrections after it.
    pub(super) async fn of_final(&self, final_seq: u64) -> Result<Vec<PathBuf>, Failure> {
        let Self { books, currency, record, .. } = *self;
        let entries = books.entries_of(currency, Stage::Final, final_seq).await?;
        let (mut lines, sent) = (lines_of(books, &entries), &record.terms.sent);
        // A defaulter's transfer was cancelled.
        self.name_transfers(&mut lines, |which, bank| {
            matches!(which, Which::Leg(..)) && record.shortfall_of(bank).is_none()
        });
        let (mut edition, mut replaces) = (String::new(), "");
        if sent.len() > 1
            || (sent.len() == 1 && !difference(&books.by_participant(currency)?, sent).is_empty())
        {
            (edition, replaces) = (
                format!(".restored-{}", sent.len()),
                "This replaces any notice of the session from before the restore.",
            );
            // A bank whose position has become zero must hear of that.
            for bank in sent.iter().flat_map(|nets| nets.keys()) {
                if let Some(account) = books.accounts_of(bank).next() {
                    lines
                        .entry(bank.clone())
                        .or_insert_with(|| [(name_of(account).to_owned(), Vec::new())].into());
                }
            }
        }
        if let Some((number, ..)) =
            record.retractions().filter(|(_, step, _)| step.stored.seq < final_seq).last()
        {
            edition += &format!(".again-{number}");
        }
        let remark = |owner: &str| format!("{} {replaces}", self.default_of(owner));
        let mut paths =
            self.write((&edition, entries.first().map_or(0, |stored| stored.recorded_at_us)), lines, remark)?;
        for cover in record.covers() {
            paths.extend(self.of_cover(cover)?);
        }
        for correction in record.corrections().filter(|(_, step, _)| step.stored.seq > final_seq) {
            paths.extend(self.of_correction(correction)?);
        }
        Ok(paths)
    }

    /// What to tell a defaulter. Empty: the bank is none.
    fn default_of(&self, bank: &str) -> String {
        self.told_of(bank, self.record.shortfall_of(bank))
    }

    fn told_of(&self, bank: &str, shortfall: Option<&Shortfall>) -> String {
        shortfall.map_or_else(String::new, |short| {
            let [paid, owed, covered] = [short.paid, short.owed, short.amount()].map(|amount| self.money(amount));
            let (session, claim) = (self.books.session.number, claim_account(bank));
            format!("Default in session {session}: you paid {paid} of {owed}. {covered} was covered for you. Account {claim} shows what is owed.")
        })
    }

    pub(super) fn of_cover(
        &self,
        (number, step, cover): (usize, &Step, &Cover),
    ) -> Result<Vec<PathBuf>, Failure> {
        let mut lines = lines_of(self.books, &step.adjustments);
        let (which, session) = (Which::Cover(number), self.books.session.number);
        self.name_transfers(&mut lines, |other, _| other == which);
        let remark = |owner: &str| match cover.shortfalls.iter().find(|short| short.bank == owner) {
            own @ Some(_) => self.told_of(owner, own),
            None => format!(
                "You cover a part of a default in session {session}, with value date {}. Late money repays you.",
                cover.value_date
            ),
        };
        self.write((&format!(".{}", which.label()), step.stored.recorded_at_us), lines, remark)
    }

    pub(super) fn of_repayment(
        &self,
        (number, step, repay): (usize, &Step, &Repay),
    ) -> Result<Vec<PathBuf>, Failure> {
        let mut lines = lines_of(self.books, &step.adjustments);
        let (which, session) = (Which::Repay(number), self.books.session.number);
        self.name_transfers(&mut lines, |other, _| other == which);
        let replaced = repay.replaces.as_ref().map(|old| old.number);
        let remark = |owner: &str| match owner == repay.bank {
            _ if replaced.is_some() => format!(
                "This corrects repayment {} of session {session}. The late payment {} is {}.",
                replaced.unwrap_or(0),
                repay.reference,
                self.money(repay.amount)
            ),
            false if repay.set_off.iter().any(|one| one.bank == owner) => format!(
                "Late money repays your cover in session {session}. What you owe in that session is set off against it."
            ),
            true => format!(
                "Your late payment of {} for session {session} has arrived.",
                self.money(repay.amount)
            ),
            false => format!(
                "Late money repays your cover in session {session}, with value date {}.",
                repay.value_date
            ),
        };
        self.write((&format!(".{}", which.label()), step.stored.recorded_at_us), lines, remark)
    }

    pub(super) async fn of_retraction(
        &self,
        (number, step, reference): (usize, &Step, &String),
    ) -> Result<Vec<PathBuf>, Failure> {
        let entries = self.books.entries_of(self.currency, Stage::Retracted, step.stored.seq).await?;
        let session = self.books.session.number;
        let remark = format!(
            "The notice that session {session} is settled as {reference} is retracted. The session is not settled."
        );
        self.write(
            (&format!(".retracted-{number}"), step.stored.recorded_at_us),
            lines_of(self.books, &entries),
            |_| remark.clone(),
        )
    }

    /// For each bank with a position. They have no `Ntry`.
    pub(super) fn of_correction(
        &self,
        (number, step, reference): (usize, &Step, &String),
    ) -> Result<Vec<PathBuf>, Failure> {
        let (positions, mut lines) = (self.books.by_participant(self.currency)?, Lines::new());
        let had = self.books.banks.values().filter(|account| account.declared_seq < step.stored.seq);
        for account in had.filter(|account| positions.contains_key(participant_of(account))) {
            lines
                .entry(participant_of(account).to_owned())
                .or_default()
                .insert(name_of(account).to_owned(), Vec::new());
        }
        let session = self.books.session.number;
        let remark = format!(
            "The reference of the settlement of session {session} is corrected to {reference}. Nothing is booked."
        );
        self.write((&format!(".corrected-{number}"), step.stored.recorded_at_us), lines, |_| remark.clone())
    }
}
