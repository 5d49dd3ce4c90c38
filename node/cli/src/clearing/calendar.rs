//! `tercet calendar`: ends the sessions and business dates whose time has come.
//!
//! Invariant: nothing is done before its time by the cluster's clocks.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_calendar::{Calendar, ENDING_SECONDS};
use tercet_clearing::Notice;
use tercet_clearing::schedule::{self, Progress, Run, State, Step};

use super::clock;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{even_unread, notify, print};

/// The settings of tercet-import@.service. They lie beside the calendar, also on a standby whose inboxes are empty.
const IMPORT_SETTINGS: &str = "import.env";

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

Run it every minute, on as many machines as you like: nothing ends twice. The time is that of most nodes' clocks. After downtime it takes
every step that was missed, in order. A cut-off that is over 15 minutes late needs --until if files may wait: if import.env lies beside
FILE, or the journal has recent payments from files.

Exit code 0: nothing more is due. 2: the calendar has a fault, or has run out. 3: a journal is missing, its date is ahead of the calendar,
a late cut-off waits, or a recovery is open. 6: one of those, after something was done.")]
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
    if until.is_some_and(|until| until > now) && !args.dry_run {
        let why =
            format!("--until: it is only {}, and nothing but --dry-run looks ahead", calendar.local(now));
        return Err(Failure::input(why));
    }
    if (1..ENDING_SECONDS).contains(&calendar.runs_out().saturating_sub(now)) {
        notify(
            Notice::CalendarEnding,
            &format!(
                "the calendar runs out at {}: add the coming dates",
                calendar.local(calendar.runs_out())
            ),
        );
    }
    let tell = |journal: &str, from, state: State<'_>| {
        tell(&calendar, args.json, journal, from, state)
            .map_err(|failure| tercet_clearing::Failure::failed(failure.message))
    };
    let (dry_run, has_import) = (args.dry_run, args.file.with_file_name(IMPORT_SETTINGS).exists());
    Ok(Run { client: &client, calendar: &calendar, now, until, dry_run, has_import, tell: &tell }
        .all()
        .await?)
}

/// Prints the step after `from`.
fn tell(
    calendar: &Calendar,
    is_json: bool,
    journal: &str,
    from: Progress,
    state: State<'_>,
) -> Result<(), Failure> {
    let (state, receipt) = match state {
        State::Done(receipt) => ("done", Some(receipt)),
        State::Due => ("due", None),
        State::Next => ("next", None),
    };
    let ((step, due), date) = (from.next(calendar), from.date);
    let due = calendar.local(due);
    let session = receipt.map(|receipt| receipt.session).filter(|_| from.ended.is_some());
    if is_json {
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
