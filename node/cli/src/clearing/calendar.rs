//! `tercet calendar`: ends the sessions and business dates whose time has come.
//!
//! Invariants: each entry names the session or the date that has to be open, and the journal is read again after it, so any number of runs
//! may overlap or be killed; nothing is done before its time by the cluster's clocks; a journal's failure does not hold up the others.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_calendar::{Calendar, ENDING_SECONDS};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::ends::{close_entry, cutoff_entry};
use super::schedule::{self, Progress, Step, clock, closing, end_key};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::once::{append, append_named, is_key_used, is_refused_as};
use crate::common::output::{even_unread, print, warn};

/// Verbs of `tercet calendar`.
#[derive(Debug, Subcommand)]
pub(crate) enum CalendarCommand {
    /// Shows how a calendar's file is understood; needs no cluster
    Check(CheckArgs),
    /// Ends the sessions and business dates that are due
    Run(RunArgs),
}

/// Arguments of `tercet calendar check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet calendar check calendar.toml

A fault is named with its line, and the exit code is 2.")]
pub(crate) struct CheckArgs {
    /// The calendar
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Arguments of `tercet calendar run`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet calendar run calendar.toml
  tercet calendar run calendar.toml --dry-run --until '2026-10-12 18:00'

Run it every minute, on as many machines as you like: nothing ends twice. After downtime it takes every step that was missed, in order. The
time is that of most nodes' clocks.

Exit code 0: nothing more is due. 2: the calendar has a fault, or has run out. 3: a journal is missing, or its date is ahead of the calendar.
6: one of those, after something was done.")]
pub(crate) struct RunArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The calendar
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Shows the steps, and takes none
    #[arg(long)]
    dry_run: bool,
    /// Only what was due by this time, in the calendar's zone or with an offset; only a dry run may look ahead
    #[arg(long, value_name = "'YYYY-MM-DD HH:MM'")]
    until: Option<String>,
    /// Prints one JSON object a step
    #[arg(long)]
    json: bool,
}

/// Runs a verb of `tercet calendar`.
///
/// # Errors
/// The calendar has a fault or has run out, or what the cluster refused, or why it cannot be reached.
pub(crate) async fn calendar(command: CalendarCommand) -> Result<(), Failure> {
    match command {
        CalendarCommand::Run(args) => run(args).await,
        CalendarCommand::Check(args) => {
            let facts = schedule::read(&args.file)?.describe();
            facts.iter().try_for_each(|(name, value)| print(&format!("{name:<15}{value}")))
        }
    }
}

async fn run(args: RunArgs) -> Result<(), Failure> {
    let calendar = schedule::read(&args.file)?;
    let no_time = || Failure::input("--until: it is no time like '2026-01-05 16:30'");
    let until =
        args.until.as_deref().map(|text| calendar.parse_moment(text).ok_or_else(no_time)).transpose()?;
    let client = args.endpoint.connect()?;
    let now = clock::now(&client).await?;
    let until = until.unwrap_or(now);
    if until > now && !args.dry_run {
        let why =
            format!("--until: it is only {}, and nothing but --dry-run looks ahead", calendar.local(now));
        return Err(Failure::input(why));
    }
    if (1..ENDING_SECONDS).contains(&calendar.runs_out().saturating_sub(now)) {
        warn(&format!(
            "the calendar runs out at {}: add the coming dates",
            calendar.local(calendar.runs_out())
        ));
    }
    let mut run = Run { client: &client, calendar: &calendar, args: &args, now, until, has_appended: false };
    let mut failures = Vec::new();
    for journal in calendar.journals() {
        let failure = run.follow(journal).await.err();
        failures.extend(failure.map(|failure| failure.while_doing(format!("journal {journal}"))));
    }
    let message = failures.iter().map(|failure| &*failure.message).collect::<Vec<_>>().join("\n");
    let Some(first) = failures.into_iter().min_by_key(|failure| failure.exit != Exit::Unknown) else {
        return Ok(());
    };
    let exit = if run.has_appended && first.exit != Exit::Unknown { Exit::InPart } else { first.exit };
    Err(Failure { exit, message, ..first })
}

struct Run<'a> {
    client: &'a Client,
    calendar: &'a Calendar,
    args: &'a RunArgs,
    now: i64,
    until: i64,
    has_appended: bool,
}

impl Run<'_> {
    /// Takes the steps of a journal that are due.
    async fn follow(&mut self, journal: &str) -> Result<(), Failure> {
        let (mut progress, mut session) = Progress::read(self.client, journal, self.calendar).await?;
        loop {
            self.ensure_known(progress)?;
            let (step, due) = progress.next(self.calendar);
            if due > self.until {
                return self.tell(journal, progress, "next", None);
            } else if step == Step::Cut(None) {
                return Err(Failure::input(format!(
                    "the calendar has run out: it is for {}, and names no business day after {}. That date stays open until you add one",
                    self.calendar.validity(),
                    progress.date
                )));
            } else if self.args.dry_run {
                self.tell(journal, progress, "due", None)?;
                progress = progress.after(step);
                continue;
            }
            let taken = self.take(journal, progress, step, session).await;
            if let Ok(receipt) = &taken {
                self.has_appended |= !receipt.replayed;
                self.tell(journal, progress, "done", Some(receipt))?;
            }
            let (read, open) = Progress::read(self.client, journal, self.calendar).await?;
            let is_overtaken = |error: &ClientError| {
                let reasons = [Reason::SessionClosed, Reason::CutoffConflict, Reason::KeyConflict];
                (read > progress || open != session) && reasons.iter().any(|it| is_refused_as(error, *it))
            };
            progress = match taken {
                Ok(_) => read.max(progress.after(step)),
                Err(error) if is_overtaken(&error) => read.max(progress),
                Err(error) => return Err(error.into()),
            };
            session = open;
        }
    }

    fn ensure_known(&self, Progress { date, .. }: Progress) -> Result<(), Failure> {
        if let Some(open) = self.calendar.date_overtaken_by(date, self.now.max(self.until)) {
            let why = format!(
                "its business date is {date}, and by the calendar it is {open}: was a cut-off mistyped?"
            );
            Err(Failure::new(Exit::Refused, why))
        } else if self.calendar.covers(date) {
            Ok(())
        } else {
            let validity = self.calendar.validity();
            Err(Failure::input(format!(
                "its business date is {date}, and the calendar is only for {validity}"
            )))
        }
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
                return append_named(cutoff_entry(&date, &next.unwrap_or(from.date).to_string()), send).await;
            }
            Step::Close(time) => time,
        };
        let (entry, key) = (close_entry(session, &date), end_key(from.date, time));
        match send(v1::Entry { key: key.clone(), ..entry.clone() }).await {
            // Any writer can have used the key for something else.
            Err(error)
                if is_key_used(&error) && matches!(closing(self.client, journal, &key).await, Ok(None)) =>
            {
                append_named(entry, send).await
            }
            answer => answer,
        }
    }

    /// Prints the step after `from`, which is `done`, `due` or `next`.
    fn tell(
        &self,
        journal: &str,
        from: Progress,
        state: &str,
        receipt: Option<&v1::Receipt>,
    ) -> Result<(), Failure> {
        let ((step, due), date) = (from.next(self.calendar), from.date);
        let due = self.calendar.local(due);
        let session = receipt.map(|receipt| receipt.session).filter(|_| from.ended.is_some());
        if self.args.json {
            let (name, next) = match step {
                Step::Close(_) => ("session_end", None),
                Step::Cut(next) => ("cut_off", next.map(|next| next.to_string())),
            };
            let told = json!({
                "journal": journal, "state": state, "step": name, "due": due, "date": date.to_string(), "next_date": next,
                "session": session, "seq": receipt.map(|it| it.seq), "replayed": receipt.map(|it| it.replayed),
            });
            return even_unread(print(&told.to_string()));
        }
        let what = match (step, session) {
            (Step::Close(_), Some(number)) => format!("end of session {number} of {date}"),
            (Step::Close(_), None) => format!("end of a session of {date}"),
            (Step::Cut(Some(next)), _) => format!("cut-off from {date} to {next}"),
            (Step::Cut(None), _) => format!("cut-off of {date}, to a date that the calendar lacks"),
        };
        let before = if receipt.is_some_and(|it| it.replayed) { " (it was done before)" } else { "" };
        let by = receipt.map(|it| format!(", by seq {}{before}", it.seq)).unwrap_or_default();
        even_unread(print(&format!("{journal}: {state:<4} {due}  {what}{by}")))
    }
}
