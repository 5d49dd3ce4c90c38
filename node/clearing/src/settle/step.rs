//! Carries out a cover, a repayment or a reissue: checks it against the files that exist, books it, and writes its instructions and notices.
//!
//! Invariants: its files are written only after it is placed, and from the journal's record; a repetition appends nothing.

use std::path::PathBuf;

use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_settlement::planning::books::{Books, refused};
use tercet_settlement::planning::claims::entries;
use tercet_settlement::planning::deed::Deed;
use tercet_settlement::planning::doubts::{of_value_date, usual_date};
use tercet_settlement::planning::findings::{Findings, name_step};
use tercet_settlement::planning::instructions::{Out, instructions, newest, to_cancel};
use tercet_settlement::planning::load::load;
use tercet_settlement::planning::order::{Done, Order};
use tercet_settlement::planning::place::{Conditions, confirm, place_step};
use tercet_settlement::planning::plan::{Leg, Which};
use tercet_settlement::planning::record::{Record, Step};

use super::files::File;
use super::notices::Notices;
use super::sent::Sent;
use crate::amounts::digits_of;
use crate::failure::{Failure, FailureKind};
use crate::{Notice, typed};

/// A step of a session in a currency.
pub(super) struct Task<'a> {
    pub(super) order: &'a Order,
    pub(super) books: &'a Books<'a>,
    pub(super) currency: &'a str,
    pub(super) record: Record,
    pub(super) found: Findings,
    /// What a new step has read, beside its record.
    pub(super) conditions: Conditions,
    sent: Sent,
}

impl<'a> Task<'a> {
    pub(super) async fn load(
        order: &'a Order,
        books: &'a Books<'a>,
        currency: &'a str,
    ) -> Result<Self, Failure> {
        let (record, sent) =
            (load(books, currency).await?, Sent::before_restore(&order.after_restore, books)?);
        Ok(Self {
            order,
            books,
            currency,
            record,
            found: Findings::default(),
            conditions: Conditions::default(),
            sent,
        })
    }

    /// An amount that the operator has typed.
    pub(super) fn amount(&self, flag: &str, text: &str) -> Result<i64, Failure> {
        typed::amount(text, digits_of(&self.books.journal, self.currency))
            .map_err(|error| Failure::input(format!("{flag}: {} {error}", tercet_proto::text::quote(text))))
    }

    /// The value date of a new step.
    pub(super) async fn value_date(&mut self, which: Which) -> Result<String, Failure> {
        let sent = self
            .sent
            .messages(self.currency)
            .find(|(other, _)| other.is_beside(which))
            .and_then(|(_, read)| read.date.clone());
        let date = self
            .order
            .value_date
            .clone()
            .or_else(|| sent.clone())
            .unwrap_or_else(|| usual_date(self.books, &self.record));
        match sent {
            None => {
                let sessions = self.books.sessions().await?;
                of_value_date(self.books, &sessions, &date, self.order.value_date.is_some(), &mut self.found);
            }
            Some(sent) if sent == date => {}
            Some(sent) => {
                let why = format!(
                    "{}: this step was sent with the value date {sent}; first repeat it as it was taken",
                    self.sent.place
                );
                return Err(refused(Reason::SettlementMismatch, why));
            }
        }
        Ok(date)
    }

    /// Whether the command asks for no other value date.
    pub(super) fn agrees_with(&self, value_date: &str) -> bool {
        self.order.value_date.as_deref().is_none_or(|asked| asked == value_date)
    }

    fn files(&self, record: &Record, which: Which) -> Result<Vec<File>, Failure> {
        let Self { books, currency, order, .. } = *self;
        let Some(out) = order.instructions() else { return Ok(Vec::new()) };
        let (all, mut files) = (instructions(books, currency, record)?, Vec::new());
        if let Some((_, _, cover)) = record.covers().find(|(number, ..)| Which::Cover(*number) == which) {
            // The central bank knows a transfer by the message that had it last.
            let is_this =
                |step: &&Step| matches!(&step.deed, Deed::Cover(other) if std::ptr::eq(other, cover));
            let earlier = record.steps.iter().take_while(|step| !is_this(step));
            let reissues = earlier.filter(|step| matches!(step.deed, Deed::Reissue(_))).count();
            let newest = newest(
                all.iter().filter(|one| !matches!(one.which, Which::Reissue(number, _) if number > reissues)),
            );
            let mut cancelled = to_cancel(&all, &cover.shortfalls);
            for (message, one, _) in &mut cancelled {
                *message = newest.get(one.uetr.as_str()).map_or(*message, |last| last.which);
            }
            files.push(File::of_cancelled(books, (currency, which), &cancelled, out)?);
        }
        for one in all.iter().filter(|one| one.which.is_beside(which)) {
            files.push(File::of(books, currency, one, out)?);
        }
        Ok(files)
    }

    /// After a restore, the former cluster may have taken this step, with the same ids.
    async fn ensure_not_sent_otherwise(&self, planned: &Record, which: Which) -> Result<(), Failure> {
        let Self { books, currency, sent, .. } = self;
        self.order.after_restore.ensure_given(books).await?;
        let is_sent = |other: Which| other.is_beside(which) && sent.get(currency, other).is_some();
        if let Some(difference) =
            sent.difference(books, currency, &instructions(books, currency, planned)?, is_sent)
        {
            let why = format!("{}: {difference}; first repeat that step as it was taken", sent.place);
            return Err(refused(Reason::SettlementMismatch, why));
        }
        for (other, _) in sent.messages(currency).filter(|(other, _)| other.is_beside(which)) {
            books.host.notify(
                Notice::DoneBefore,
                &format!("{} was sent before the restore: do not send it again", other.label()),
            );
        }
        Ok(())
    }

    /// `new` is what is to be booked, with other entries for its request. None: the step with this message was done before.
    pub(super) async fn carry_out(
        mut self,
        which: Which,
        new: Option<(Deed, Vec<v1::Entry>)>,
    ) -> Result<Done, Failure> {
        let Self { order, books, currency, .. } = self;
        let (mut record, mut request) = (self.record.clone(), Vec::new());
        if let Some((deed, more)) = new {
            if matches!(which, Which::Cover(number) | Which::Repay(number) | Which::Reissue(number, _) if number > Which::MAX_NUMBER)
            {
                return Err(Failure::new(
                    FailureKind::Refused,
                    format!("a session has at most {} such steps", Which::MAX_NUMBER),
                ));
            }
            request =
                [more, entries(books, currency, &books.subject(currency).key(&record.next_step()), &deed)?]
                    .concat();
            record = record.with(deed);
            self.ensure_not_sent_otherwise(&record, which).await?;
        }
        let files = self.files(&record, which)?;
        files.iter().try_for_each(File::check)?;
        self.found.judge(books, &name_step(books, &which.label(), currency)).await?;

        let (replayed, mut written) =
            (request.is_empty(), (files.into_iter().map(|file| file.path).collect(), Vec::new()));
        if !order.dry_run {
            let folders = [order.instructions(), order.notices()];
            folders.iter().flatten().try_for_each(Out::make)?;
            order.after_restore.record(books).await?;
            if let Some(step) = step_of(&record, which).filter(|_| replayed) {
                confirm(books, step).await?;
                books.host.notify(Notice::DoneBefore,
                    "this was done before, so the money may have moved: ask the central bank before you send the instructions again",
                );
            } else {
                let conditions = std::mem::take(&mut self.conditions);
                place_step(books, (currency, &self.record), (&request, conditions)).await?;
            }
            let unwritten = |failure| {
                Failure::new(
                    FailureKind::InPart,
                    format!("{failure}\nit is booked; repeat the command for its files"),
                )
            };
            record = load(books, currency).await.map_err(unwritten)?;
            ensure_before_final(&record, which)
                .or_else(|failure| if replayed { Ok(()) } else { Err(failure) })?;
            written = Box::pin(self.write(&record, which)).await.map_err(unwritten)?;
        }
        let seq = step_of(&record, which).map_or(0, |step| step.stored.seq);
        let (doubts, (instructions, notices)) = (self.found.messages(), written);
        Ok(Done {
            journal: books.journal.clone(),
            currency: currency.to_owned(),
            seq,
            replayed,
            doubts,
            instructions,
            notices,
        })
    }

    /// Returns the instructions and the notices.
    async fn write(&self, record: &Record, which: Which) -> Result<(Vec<PathBuf>, Vec<PathBuf>), Failure> {
        let instructions =
            self.files(record, which)?.into_iter().map(File::write).collect::<Result<_, _>>()?;
        let Some(out) = self.order.notices() else {
            return Ok((instructions, Vec::new()));
        };
        // The step may have declared accounts.
        let books = &Books::load(self.books.context()?, self.order).await?;
        let (writer, mut notices) = (Notices::new(books, self.currency, record, out)?, Vec::new());
        if let Some(cover) = record.covers().find(|(number, ..)| Which::Cover(*number) == which) {
            notices = writer.of_cover(cover)?;
        } else if let Some(repayment) =
            record.repayments().find(|(number, ..)| Which::Repay(*number) == which)
        {
            notices = writer.of_repayment(repayment)?;
        }
        Ok((instructions, notices))
    }
}

/// A cover that was booked below level 4 had no conditions, so FINAL may have come before it. No instruction may go out for it.
fn ensure_before_final(record: &Record, which: Which) -> Result<(), Failure> {
    let cover = step_of(record, which).filter(|_| matches!(which, Which::Cover(_)));
    let Some((cover, settled)) =
        cover.zip(record.settled()).filter(|(cover, settled)| settled.final_seq < cover.stored.seq)
    else {
        return Ok(());
    };
    let why = format!(
        "the session was settled by seq {} just before the cover was booked as seq {}, so no file is written. If FINAL came too early, run \
         `tercet settle retract` and repeat this command. Otherwise undo the cover's ADJUSTMENT entries with `tercet reverse`",
        settled.final_seq, cover.stored.seq
    );
    Err(Failure::new(FailureKind::InPart, why))
}

fn step_of(record: &Record, which: Which) -> Option<&Step> {
    let covers = record.covers().map(|(number, step, _)| (Which::Cover(number), step));
    let repayments = record.repayments().map(|(number, step, _)| (Which::Repay(number), step));
    let reissues = record.reissues().map(|(number, step, _)| (Which::Reissue(number, Leg::PayIn), step));
    covers.chain(repayments).chain(reissues).find(|(other, _)| other.is_beside(which)).map(|(_, step)| step)
}

#[cfg(test)]
impl<'a> Task<'a> {
    pub(super) fn example(order: &'a Order, books: &'a Books<'a>) -> Self {
        let (record, found, conditions, sent) = Default::default();
        Self { order, books, currency: "CNY", record, found, conditions, sent }
    }
}
