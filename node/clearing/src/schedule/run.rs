//! Ends the sessions and business dates whose time has come.
//!
//! Invariants: each entry names the session or the date that has to be open, and the journal is read again after it, so any number of runs
//! may overlap or be killed.

use std::collections::BTreeSet;

use futures::{TryStreamExt, future};
use tercet_calendar::Calendar;
use tercet_ledger::doubts::Ending;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::{Progress, Step, closing, end_key};
use crate::context::Journals;
use crate::ends::{close_entry, cutoff_entry};
use crate::failure::{Failure, FailureKind};
use crate::import::is_imported;
use crate::once::{append, append_named, is_key_used, is_refused_as};
use crate::overrides::{Doubt, Finding, Overrides};

/// A cut-off that is later than this follows a downtime, in which files may not have been imported either.
const LATE_SECONDS: i64 = 15 * 60;
/// At least so many of a journal's newest entries tell whether it takes files.
const RECENT_ENTRIES: u64 = 10_000;

/// What a calendar vouches for. It never waives a recovery.
#[must_use]
pub fn calendar_waivers() -> Overrides {
    Overrides::vouching(&[Doubt::SkippedDays], "the calendar has no business day in between")
}

/// What has become of a step.
#[derive(Debug, Clone, Copy)]
pub enum State<'a> {
    Done(&'a v1::Receipt),
    /// A dry run would take it.
    Due,
    /// Its time has not come.
    Next,
}

/// Is told of the step that follows a journal's progress.
pub type Tell<'a> = dyn Fn(&str, Progress, State<'_>) -> Result<(), Failure> + Sync + 'a;

/// One run of a calendar. Times are seconds since 1970.
pub struct Run<'a> {
    pub client: &'a dyn Journals,
    pub calendar: &'a Calendar,
    pub now: i64,
    /// Steps are taken if they are due by this time, however late that is. None: by now.
    pub until: Option<i64>,
    pub dry_run: bool,
    /// Whether import is set up beside the calendar. Files may then wait for a journal that has never had one.
    pub has_import: bool,
    pub tell: &'a Tell<'a>,
}

/// A calendar takes no `--anyway`, so the usual advice does not fit its doubts.
fn explain(mut failure: Failure) -> Failure {
    if let Some(finding) = failure.refusal.as_deref().and_then(Finding::behind) {
        let doubt = finding.wider().map_or(finding.doubt, |wider| wider.doubt);
        failure.message = format!(
            "{}. The calendar waits; to go on, take this step with `tercet session close` or `tercet day cut`, and --anyway={doubt} --reason TEXT",
            finding.message
        );
    }
    failure
}

impl Run<'_> {
    /// Takes the steps that are due in all journals of the calendar. A journal's failure does not hold up the others.
    pub async fn all(self) -> Result<(), Failure> {
        let (mut failures, mut has_appended, mut late) = (Vec::new(), false, Vec::new());
        for journal in self.calendar.journals() {
            let failure = self.follow(journal, &mut has_appended, &mut late).await.err();
            failures.extend(failure.map(|failure| failure.while_doing(format!("journal {journal}"))));
        }
        let mut message = failures.iter().map(|failure| &*failure.message).collect::<Vec<_>>().join("\n");
        // A later time would take the earlier cut-offs of other journals, too.
        if let Some(due) = late.into_iter().min().map(|due| self.calendar.local(due)) {
            message +=
                &format!("\nThe calendar waits: import those files, and then run it with --until '{due}'");
        }
        let Some(first) = failures.into_iter().min_by_key(|failure| failure.kind != FailureKind::Unknown)
        else {
            return Ok(());
        };
        let kind =
            if has_appended && first.kind != FailureKind::Unknown { FailureKind::InPart } else { first.kind };
        Err(Failure { kind, message, ..first })
    }

    /// Takes the steps of a journal that are due. If it stops before a late cut-off, it adds its time to `late`.
    async fn follow(
        &self,
        journal: &str,
        has_appended: &mut bool,
        late: &mut Vec<i64>,
    ) -> Result<(), Failure> {
        let (mut progress, mut session) = Progress::read(self.client, journal, self.calendar).await?;
        loop {
            self.ensure_known(progress)?;
            let (step, due) = progress.next(self.calendar);
            if due > self.until.unwrap_or(self.now) {
                return (self.tell)(journal, progress, State::Next);
            } else if step == Step::Cut(None) {
                return Err(Failure::input(format!(
                    "the calendar has run out: it is for {}, and names no business day after {}. That date stays open until you add one",
                    self.calendar.validity(),
                    progress.date
                )));
            }
            self.ensure_undoubted(journal, progress, step, session).await.map_err(explain)?;
            if matches!(step, Step::Cut(_)) && self.may_files_wait(journal, due).await? {
                late.push(due);
                let date = progress.date;
                let why = format!(
                    "the cut-off of {date} is late, and files that still wait for that date would be rejected after it"
                );
                return Err(Failure::new(FailureKind::Refused, why));
            }
            if self.dry_run {
                (self.tell)(journal, progress, State::Due)?;
                progress = progress.after(step);
                continue;
            }
            let taken = self.take(journal, progress, step, session).await;
            if let Ok(receipt) = &taken {
                *has_appended |= !receipt.replayed;
                (self.tell)(journal, progress, State::Done(receipt))?;
            }
            let (read, open) = Progress::read(self.client, journal, self.calendar).await?;
            let is_overtaken = |error: &ClientError| {
                let reasons = [Reason::SessionClosed, Reason::CutoffConflict, Reason::KeyConflict];
                (read > progress || open != session) && reasons.iter().any(|it| is_refused_as(error, *it))
            };
            progress = match taken {
                Ok(_) => read.max(progress.after(step)),
                Err(error) if is_overtaken(&error) => read.max(progress),
                Err(error) => return Err(explain(error.into())),
            };
            session = open;
        }
    }

    /// Now, unless a dry run looks ahead.
    fn latest(&self) -> i64 {
        self.until.map_or(self.now, |until| until.max(self.now))
    }

    /// Whether a cut-off is late in a journal that takes files. Import rejects a closed date's payments for good, also if they came in time.
    async fn may_files_wait(&self, journal: &str, due: i64) -> Result<bool, Failure> {
        if self.until.is_some() || self.now.saturating_sub(due) <= LATE_SECONDS {
            return Ok(false);
        }
        if self.has_import {
            return Ok(true);
        }
        let head = self.client.get_journal(journal).await?.head.map_or(0, |head| head.seq);
        let from_seq = self.last_old_seq(journal, head).await? + 1;
        let recent =
            v1::ReadRequest { journal: journal.to_owned(), from_seq, to_seq: head, ..Default::default() };
        let is_of_file =
            |stored: v1::StoredEntry| future::ready(stored.entry.as_ref().is_some_and(is_imported));
        Ok(head > 0 && self.client.read(recent).try_any(is_of_file).await?)
    }

    /// The seq after which entries are recent. They span a whole business date, however many payments have come by gRPC since the last file.
    async fn last_old_seq(&self, journal: &str, head: u64) -> Result<u64, Failure> {
        let mut seq = head.saturating_sub(RECENT_ENTRIES);
        if seq == 0 {
            return Ok(0);
        }
        let by = Some(By::Seq(seq));
        let request = v1::GetEntryRequest { journal: journal.to_owned(), by, ..Default::default() };
        let stored = self.client.get_entry(request).await?;
        let last = if stored.accounting_date.is_empty() { 0 } else { stored.session };
        let mut dates = BTreeSet::new();
        for number in (1..=last).rev() {
            let session = self.client.session(journal, number).await?;
            // A late session lies among those of the next date.
            dates.extend((session.round > 0).then_some(session.business_date));
            if dates.len() > 2 {
                break;
            }
            seq = seq.saturating_sub(session.entries);
        }
        Ok(seq)
    }

    fn ensure_known(&self, Progress { date, .. }: Progress) -> Result<(), Failure> {
        if let Some(open) = self.calendar.date_overtaken_by(date, self.latest()) {
            let why = format!(
                "its business date is {date}, and by the calendar it is {open}: was a cut-off mistyped?"
            );
            Err(Failure::new(FailureKind::Refused, why))
        } else if self.calendar.covers(date) {
            Ok(())
        } else {
            let validity = self.calendar.validity();
            Err(Failure::input(format!(
                "its business date is {date}, and the calendar is only for {validity}"
            )))
        }
    }

    /// Raises the leader's doubts where the leader does not: in a dry run, and in a journal that is no production journal.
    async fn ensure_undoubted(
        &self,
        journal: &str,
        from: Progress,
        step: Step,
        session: u32,
    ) -> Result<(), Failure> {
        let journal = self.client.get_journal(journal).await?;
        if journal.production && !self.dry_run {
            return Ok(());
        }
        let ending = match step {
            Step::Cut(next) => Ending::Cutoff { closing: from.date, next: next.unwrap_or(from.date) },
            Step::Close(_) => Ending::Session(session),
        };
        let mut findings = ending.date_findings(self.latest());
        findings.extend(ending.recovery_finding(&self.client.topology().await?.open_recovery));
        calendar_waivers().check(self.client, &journal, &findings).await
    }

    async fn take(
        &self,
        journal: &str,
        from: Progress,
        step: Step,
        session: u32,
    ) -> Result<v1::Receipt, ClientError> {
        let (date, send) = (from.date.to_string(), |entry| append(self.client, journal, entry));
        let time = match step {
            Step::Cut(next) => {
                let entry = cutoff_entry(&date, &next.unwrap_or(from.date).to_string());
                return calendar_waivers()
                    .run(self.client, journal, || append_named(self.client, entry.clone(), send))
                    .await;
            }
            Step::Close(time) => time,
        };
        let (entry, key) = (close_entry(session, &date), end_key(from.date, time));
        match send(v1::Entry { key: key.clone(), ..entry.clone() }).await {
            // Any writer can have used the key for something else.
            Err(error)
                if (is_key_used(&error) || is_refused_as(&error, Reason::KeyInvalid))
                    && matches!(closing(self.client, journal, &key).await, Ok(None)) =>
            {
                append_named(self.client, entry, send).await
            }
            answer => answer,
        }
    }
}
