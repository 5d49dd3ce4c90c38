//! Carries out a cover or a repayment: checks it against the files that exist, books it, and writes its instructions and notices.
//!
//! Invariants: its files are written only after it is placed, and from the journal's record; a repetition appends nothing.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::args::SessionArgs;
use super::books::{Books, refused};
use super::claims::entries;
use super::doubts::{Findings, of_value_date, usual_date};
use super::instructions::{File, Out, instructions, to_cancel};
use super::notices::Notices;
use super::plan::Which;
use super::record::{Deed, Record, place_step};
use super::report::Report;
use super::restored::Word;
use super::risks::accept;
use super::sent::Sent;
use super::waterfall::Part;
use crate::common::books::digits_of;
use crate::common::exit::{Exit, Failure};
use crate::common::once::parse_date;
use crate::common::output::{Column, table, warn};
use crate::money::{format_amount, parse_amount};

/// What `cover` and `repay` both take.
#[derive(Debug, Args)]
pub(super) struct StepArgs {
    #[command(flatten)]
    pub(super) which: SessionArgs,
    /// The currency, if the session has several
    #[arg(long, value_name = "CODE")]
    pub(super) currency: Option<String>,
    /// The folder for the instructions
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The folder for the notices
    #[arg(long, value_name = "DIR")]
    notices: Option<PathBuf>,
    /// The day on which the money moves. Without it: the journal's business date
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    value_date: Option<String>,
    /// Goes on without the remote site, with a payout to a bank that owes something, or with an unusual value date
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    word: Word,
}

/// A step of a session in a currency.
pub(super) struct Task<'a> {
    pub(super) args: &'a StepArgs,
    pub(super) books: &'a Books<'a>,
    pub(super) currency: &'a str,
    pub(super) record: Record,
    pub(super) found: Findings,
    sent: Sent,
}

/// What the verb wants done.
pub(super) struct Plan {
    /// The step's message.
    pub(super) which: Which,
    /// What is to be booked, with other entries for its request. None: it was done before.
    pub(super) new: Option<(Deed, Vec<v1::Entry>)>,
    /// As in [`Report`].
    pub(super) state: String,
    pub(super) lines: Vec<String>,
    pub(super) fields: Value,
}

impl<'a> Task<'a> {
    pub(super) async fn load(
        args: &'a StepArgs,
        books: &'a Books<'a>,
        currency: &'a str,
    ) -> Result<Self, Failure> {
        let (record, sent) = (Record::load(books, currency).await?, args.word.files(books)?);
        Ok(Self { args, books, currency, record, found: Findings::default(), sent })
    }

    /// An amount of the command line.
    pub(super) fn amount(&self, flag: &str, text: &str) -> Result<i64, Failure> {
        parse_amount(text, digits_of(&self.books.journal, self.currency))
            .map_err(|error| Failure::input(format!("{flag}: {} {error}", tercet_proto::text::quote(text))))
    }

    /// The value date of a new step.
    pub(super) fn value_date(&mut self, which: Which) -> String {
        let sent = || self.sent.get(self.currency, which)?.date.clone();
        let date = self
            .args
            .value_date
            .clone()
            .or_else(sent)
            .unwrap_or_else(|| usual_date(self.books, &self.record));
        of_value_date(self.books, &date, self.args.value_date.is_some(), &mut self.found);
        date
    }

    /// Whether the command asks for no other value date.
    pub(super) fn agrees_with(&self, value_date: &str) -> bool {
        self.args.value_date.as_deref().is_none_or(|asked| asked == value_date)
    }

    /// Parts as a table and as JSON. Each comes with its defaulter.
    pub(super) fn show<'b>(&self, parts: impl Iterator<Item = (&'b str, &'b Part)>) -> (String, Value) {
        let (mut rows, mut objects) = (Vec::new(), Vec::new());
        for (bank, part) in parts {
            let (tier, amount) = (
                part.tier.name(),
                format_amount(part.amount.into(), digits_of(&self.books.journal, self.currency)),
            );
            let agent = part.agent().unwrap_or("the clearing house");
            rows.push([bank, tier, &part.name, &amount, agent].map(str::to_owned).to_vec());
            objects.push(json!({ "defaulter": bank, "tier": tier, "name": part.name, "amount": part.amount.to_string(), "agent": part.agent() }));
        }
        let columns = [
            Column::Text("defaulter"),
            Column::Text("tier"),
            Column::Text("name"),
            Column::Number("amount"),
            Column::Text("money of"),
        ];
        (table(&columns, &rows), objects.into())
    }

    fn files(&self, record: &Record, which: Which) -> Result<Vec<File>, Failure> {
        let Self { books, currency, args, .. } = *self;
        let Some(out) = args.which.out(args.out.as_ref()) else { return Ok(Vec::new()) };
        let (all, mut files) = (instructions(books, currency, record)?, Vec::new());
        if let Some((_, _, cover)) = record.covers().find(|(number, ..)| Which::Cover(*number) == which) {
            files.push(File::of_cancelled(
                books,
                (currency, which),
                &to_cancel(&all, &cover.shortfalls),
                out,
            )?);
        }
        files.extend(
            all.iter()
                .find(|one| one.which == which)
                .map(|one| File::of(books, currency, one, out))
                .transpose()?,
        );
        Ok(files)
    }

    /// After a restore, the former cluster may have taken this step, with the same ids.
    async fn ensure_not_sent_otherwise(&self, planned: &Record, which: Which) -> Result<(), Failure> {
        let Self { books, currency, sent, .. } = self;
        self.args.word.ensure_given(books).await?;
        let is_sent = |other| other == which && sent.get(currency, which).is_some();
        if let Some(difference) =
            sent.difference(books, currency, &instructions(books, currency, planned)?, is_sent)
        {
            let why = format!("{}: {difference}; first repeat that step as it was taken", sent.place);
            return Err(refused(Reason::SettlementMismatch, why));
        }
        if is_sent(which) {
            warn(&format!("{} was sent before the restore: do not send it again", which.label()));
        }
        Ok(())
    }

    pub(super) async fn carry_out(
        self,
        Plan { which, new, state, lines, fields }: Plan,
    ) -> Result<(), Failure> {
        let Self { args, books, currency, .. } = self;
        let (mut record, mut request) = (self.record.clone(), Vec::new());
        if let Some((deed, more)) = new {
            if matches!(which, Which::Cover(number) | Which::Repay(number) if number > Which::MAX_NUMBER) {
                return Err(Failure::new(
                    Exit::Refused,
                    format!("a session has at most {} such steps", Which::MAX_NUMBER),
                ));
            }
            books.ensure_level("the cover of a default").await?;
            request =
                [more, entries(books, currency, &books.subject(currency).key(&record.next_step()), &deed)?]
                    .concat();
            record = record.with(deed);
            self.ensure_not_sent_otherwise(&record, which).await?;
        }
        let files = self.files(&record, which)?;
        files.iter().try_for_each(File::check)?;
        self.found.doubts.iter().for_each(|doubt| warn(doubt));
        accept(&self.found.risks, args.anyway)?;

        let (replayed, mut written) =
            (request.is_empty(), (files.into_iter().map(|file| file.path).collect(), Vec::new()));
        if !args.which.dry_run {
            let folders = [&args.out, &args.notices].map(|folder| args.which.out(folder.as_ref()));
            folders.iter().flatten().try_for_each(Out::make)?;
            args.word.record(books).await?;
            if let Some(step) = step_of(&record, which).filter(|_| replayed) {
                step.confirm(books, args.anyway).await?;
                warn(
                    "this was done before, so the money may have moved: ask the central bank before you send the instructions again",
                );
            } else {
                place_step(books, &request, args.anyway).await?;
            }
            let unwritten = |failure| {
                Failure::new(
                    Exit::InPart,
                    format!("{failure}\nit is booked; repeat the command for its files"),
                )
            };
            record = Record::load(books, currency).await.map_err(unwritten)?;
            written = Box::pin(self.write(&record, which)).await.map_err(unwritten)?;
        }
        let seq = step_of(&record, which).map_or(0, |step| step.stored.seq);
        let (doubts, (instructions, notices)) = (&[self.found.doubts, self.found.risks].concat(), &written);
        Report {
            which: &args.which,
            currency,
            state,
            seq,
            replayed,
            doubts,
            instructions,
            notices,
            lines,
            fields,
        }
        .print()
    }

    /// Returns the instructions and the notices.
    async fn write(&self, record: &Record, which: Which) -> Result<(Vec<PathBuf>, Vec<PathBuf>), Failure> {
        let instructions =
            self.files(record, which)?.into_iter().map(File::write).collect::<Result<_, _>>()?;
        let Some(out) = self.args.which.out(self.args.notices.as_ref()) else {
            return Ok((instructions, Vec::new()));
        };
        // The step may have declared accounts.
        let books =
            &Books::load(self.books.client, &self.books.journal.name, self.books.session.number).await?;
        let (writer, mut notices) = (Notices::new(books, self.currency, record, out)?, Vec::new());
        if let Some(cover) = record.covers().find(|(number, ..)| Which::Cover(*number) == which) {
            notices = writer.of_cover(cover).await?;
        } else if let Some(repayment) =
            record.repayments().find(|(number, ..)| Which::Repay(*number) == which)
        {
            notices = writer.of_repayment(repayment).await?;
        }
        Ok((instructions, notices))
    }
}

fn step_of(record: &Record, which: Which) -> Option<&super::record::Step> {
    let covers = record.covers().map(|(number, step, _)| (Which::Cover(number), step));
    let repayments = record.repayments().map(|(number, step, _)| (Which::Repay(number), step));
    covers.chain(repayments).find(|(other, _)| *other == which).map(|(_, step)| step)
}

#[cfg(test)]
impl<'a> Task<'a> {
    pub(super) fn example(args: &'a StepArgs, books: &'a Books<'a>) -> Self {
        let (record, found, sent) = Default::default();
        Self { args, books, currency: "CNY", record, found, sent }
    }
}
