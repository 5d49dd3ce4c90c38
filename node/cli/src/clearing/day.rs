//! `tercet day` and `tercet session`: end business dates and the sessions within them.
//!
//! Invariant: nothing ends twice, because each entry names the date or the session that has to be open. So a cut-off over several journals that
//! stopped half-way is simply repeated, and gets the receipts of what has ended.

mod doubts;
pub mod seal;
mod show;

use clap::{Args, Subcommand};
use tercet_proto::canonical::encode_entry;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json::to_json;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{Consistency, Cutoff};

use self::doubts::{CalendarArg, CareArgs, Outlook, Timed};
use crate::common::books::open_late_session;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::incomplete::noting_recovery;
use crate::common::once::{self, append, append_named, parse_date, show};
use crate::common::output::{Column, counted, even_unread, notify, print, printable, table};
use tercet_clearing::Notice;
use tercet_clearing::ends::{close_entry, cutoff_entry, cutoff_key};
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_clearing::schedule::{calendar_waivers, date_of};
use tercet_ledger::doubts::Ending;

/// Full name of [`v1::Session`].
const SESSION: &str = "tercet.v1.Session";
/// How many sessions `tercet session list` shows unless it is told otherwise.
const SESSIONS_SHOWN: u32 = 20;

/// Verbs of `tercet day`.
#[derive(Debug, Subcommand)]
pub(crate) enum DayCommand {
    /// Ends the business date of one or more journals
    Cut(CutArgs),
    /// Fixes the hash of a frozen business date in the journal
    Seal(seal::SealArgs),
    /// Shows the record, seal and balances of a frozen business date
    Show(show::ShowArgs),
}

/// Verbs of `tercet session`.
#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Lists the newest sessions
    List(ListArgs),
    /// Ends a session; the next one of the same date begins
    Close(CloseArgs),
}

/// Arguments of `tercet day cut`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet day cut --journal interbank --closing 2026-01-05 --next 2026-01-06
  tercet day cut --journal interbank,cards --closing 2026-01-05 --next 2026-01-06 --dry-run
  tercet day cut --journal interbank --closing 2026-01-05 --next 2026-01-06 --calendar calendar.toml

First all journals are looked at, then they are cut one after the other, each once. If it stops half-way, repeat it: those that were cut from
--closing to --next answer with the receipt that they gave first. A cut-off cannot be taken back.")]
pub(crate) struct CutArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journals; may be given several times or separated by commas
    #[arg(long = "journal", value_name = "NAME", required = true, value_delimiter = ',')]
    journals: Vec<String>,
    /// The business date that ends
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    closing: String,
    /// The business date that begins
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    next: String,
    #[command(flatten)]
    care: CareArgs,
    #[command(flatten)]
    calendar: CalendarArg,
    /// Prints one receipt a line, as JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet session close`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet session close 7 --journal interbank
  tercet session close 7 --journal interbank --dry-run

A late session ends its business date for good.")]
pub(crate) struct CloseArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The session's number
    #[arg(value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    number: u32,
    #[command(flatten)]
    care: CareArgs,
    #[command(flatten)]
    calendar: CalendarArg,
    /// Prints the receipt as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet session list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet session list --journal interbank
  tercet session list --journal interbank --last 100 --json")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// How many
    #[arg(long, value_name = "COUNT", default_value_t = SESSIONS_SHOWN)]
    last: u32,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Runs a verb of `tercet day`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn day(command: DayCommand) -> Result<(), Failure> {
    let args = match command {
        DayCommand::Cut(args) => args,
        DayCommand::Seal(args) => return seal::seal(args).await,
        DayCommand::Show(args) => return Box::pin(show::show(args)).await,
    };
    let entry = cutoff_entry(&args.closing, &args.next);
    encode_entry(&entry, &mut Vec::new()).map_err(|refusal| Failure {
        exit: Exit::Input,
        message: format!("--next: {}", refusal.message),
        ..Failure::refused(refusal)
    })?;
    let client = args.endpoint.connect()?;
    let timed = args.calendar.read(&client, &args.journals).await?;
    let (mut planned, mut outlooks) = (Vec::new(), Vec::new());
    for journal in &args.journals {
        let earlier = earlier_cut(&client, journal, &args).await.map_err(|mut failure| {
            failure.message.push_str("; this run has cut no journal off");
            in_journal(journal, failure)
        })?;
        outlooks.push(cut_outlook(&client, journal, &args, earlier.as_ref(), timed.as_ref()).await?);
        planned.push((journal.as_str(), earlier));
    }
    args.care.weigh(&client, outlooks, args.json).await?;
    if args.care.dry_run {
        return Ok(());
    }
    // The leader has no calendar, and its clock may differ from this one.
    let overrides = if timed.is_some() { calendar_waivers() } else { args.care.anyway.given()? };
    let mut done = Vec::new();
    for (journal, earlier) in planned {
        let cut = match earlier {
            Some(earlier) => Ok(earlier),
            None => cut(&client, journal, &args, &overrides).await,
        };
        let Cut { receipt, open } =
            cut.map_err(|failure| after_others(&done, in_journal(journal, failure)))?;
        done.extend((!receipt.replayed).then_some(journal));
        let (name, closing, next) = (printable(journal), &args.closing, &args.next);
        let state = if open == *next { "is open" } else { "was opened" };
        even_unread(show(
            &receipt,
            args.json,
            &format!("{name}: {closing} has ended, {next} {state} by seq {}", receipt.seq),
        ))?;
        if open != *next {
            notify(Notice::DoneBefore, &format!("{name}: later cut-offs have made {open} its business date"));
        }
    }
    Ok(())
}

fn cutoff_in(stored: &v1::StoredEntry) -> Option<&Cutoff> {
    match stored.entry.as_ref()?.body.as_ref()? {
        Body::Cutoff(cutoff) => Some(cutoff),
        _ => None,
    }
}

fn in_journal(journal: &str, failure: Failure) -> Failure {
    failure.while_doing(format!("journal {}", printable(journal)))
}

/// The receipt of a cut-off, and the journal's business date.
struct Cut {
    receipt: v1::Receipt,
    open: String,
}

/// This very cut-off, if the journal has it. None: it is due. Dates compare like their texts.
async fn earlier_cut(client: &Client, journal: &str, args: &CutArgs) -> Result<Option<Cut>, Failure> {
    let CutArgs { closing, next, .. } = args;
    let open = client.get_journal(journal, Consistency::Linearizable).await?.business_date;
    if open == *closing {
        return Ok(None);
    }
    let mut found = None;
    if open > *closing {
        let closes =
            |stored: &v1::StoredEntry| cutoff_in(stored).is_some_and(|cutoff| cutoff.closing == *closing);
        found = once::booked(client, journal, &cutoff_key(closing)).await?.filter(closes);
        if found.is_none() {
            let is_not_later =
                |stored: &v1::StoredEntry| cutoff_in(stored).is_some_and(|cutoff| cutoff.closing <= *closing);
            found = once::newest(client, journal, is_not_later).await?.filter(closes);
        }
    }
    let why = match found {
        Some(stored) => match cutoff_in(&stored).filter(|cutoff| cutoff.next != *next) {
            Some(other) => {
                format!("seq {} has ended {closing}, but opened {}, not {next}", stored.seq, other.next)
            }
            None => return Ok(Some(Cut { receipt: once::receipt_of(client, journal, stored).await?, open })),
        },
        None if open > *closing => format!("its business date is {open}, and never was {closing}"),
        None => format!("its business date is {open}, not {closing}"),
    };
    Err(Failure::refused(Refusal::new(Reason::CutoffConflict, "", why).with("journal_business_date", open)))
}

async fn cut_outlook<'a>(
    client: &Client,
    journal: &'a str,
    CutArgs { closing, next, care, .. }: &CutArgs,
    earlier: Option<&Cut>,
    timed: Option<&Timed>,
) -> Result<Outlook<'a>, Failure> {
    if let Some(Cut { receipt, .. }) = earlier {
        let effect = format!("{closing} has ended by seq {}, so nothing would be appended", receipt.seq);
        return Ok(Outlook { journal, effects: vec![effect], ..Outlook::default() });
    }
    let step = Ending::Cutoff { closing: date_of(closing)?, next: date_of(next)? };
    let (findings, off_calendar) = match timed {
        Some((calendar, now)) => {
            // The calendar vouches for the days in between.
            let findings = step.date_findings(*now).into_iter().filter(|it| it.doubt != Doubt::SkippedDays);
            (findings.collect(), doubts::of_cut(date_of(closing)?, date_of(next)?, calendar, *now))
        }
        None => (step.date_findings(tercet_base::clock::now_s()), Vec::new()),
    };
    let mut effects = vec![format!("{closing} would end, and {next} would open")];
    if care.dry_run
        && client.get_journal(journal, Consistency::Linearizable).await?.days() == v1::DaysRule::Sessions
    {
        effects.push(ending(&client.session(journal, 0).await?));
        effects.extend(open_late_session(client, journal).await?.as_ref().map(ending));
    }
    Ok(Outlook { journal, effects, endings: vec![step], findings, off_calendar })
}

/// Cuts one journal off.
async fn cut(client: &Client, journal: &str, args: &CutArgs, overrides: &Overrides) -> Result<Cut, Failure> {
    let entry = cutoff_entry(&args.closing, &args.next);
    let send = || append_named(client, entry.clone(), |entry| append(client, journal, entry));
    match overrides.run(client, journal, send).await {
        Ok(receipt) => Ok(Cut { receipt, open: args.next.clone() }),
        // Somebody else may have just done the same.
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::CutoffConflict => {
            earlier_cut(client, journal, args).await?.ok_or_else(|| Failure::refused(refusal))
        }
        Err(error) => Err(error.into()),
    }
}

/// A failure after the business date of other journals has ended in this run: then it is not true that nothing was done.
fn after_others(done: &[&str], failure: Failure) -> Failure {
    if done.is_empty() {
        return failure;
    }
    let exit = if failure.exit == Exit::Unknown { Exit::Unknown } else { Exit::InPart };
    let done: Vec<String> = done.iter().map(|journal| printable(journal)).collect();
    let message =
        format!("{}\nalready cut off: {}; repeat the command for the rest", failure.message, done.join(", "));
    Failure { exit, message, ..failure }
}

/// Runs a verb of `tercet session`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn session(command: SessionCommand) -> Result<(), Failure> {
    match command {
        SessionCommand::List(args) => {
            noting_recovery(args.endpoint.connect()?, |client| list(client, args)).await
        }
        SessionCommand::Close(args) => close(args).await,
    }
}

async fn close(args: CloseArgs) -> Result<(), Failure> {
    let CloseArgs { endpoint, journal, number, care, calendar, json } = args;
    let client = endpoint.connect()?;
    let session = client.session(&journal, number).await?;
    let timed = calendar.read(&client, std::slice::from_ref(&journal)).await?;
    let v1::Session { business_date: date, .. } = &session;
    let mut outlook = Outlook { journal: &journal, ..Outlook::default() };
    if session.closed && care.dry_run {
        let seq = earlier_close(&client, &journal, number).await?.seq;
        outlook
            .effects
            .push(format!("session {number} has ended by seq {seq}, so nothing would be appended"));
    } else if !session.closed {
        outlook.off_calendar = doubts::of_close(&client, &journal, &session, timed.as_ref()).await?;
        outlook.effects.push(ending(&session));
        outlook.endings.push(Ending::Session(number));
    }
    care.weigh(&client, vec![outlook], json).await?;
    if care.dry_run {
        return Ok(());
    }
    let entry = close_entry(number, date);
    let receipt = match append_named(&client, entry, |entry| append(&client, &journal, entry)).await {
        // By a cut-off, or by an entry with another key.
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionClosed => {
            once::receipt_of(&client, &journal, earlier_close(&client, &journal, number).await?).await?
        }
        answer => answer?,
    };
    show(
        &receipt,
        json,
        &format!("{}: session {number} has ended by seq {}", printable(&journal), receipt.seq),
    )
}

/// The SESSION entry that has closed a session, which is its last entry.
async fn earlier_close(client: &Client, journal: &str, number: u32) -> Result<v1::StoredEntry, Failure> {
    let is_empty = client.session(journal, number).await?.entries == 0;
    let last = if is_empty {
        None
    } else {
        once::newest(client, journal, |stored| stored.session == number).await?
    };
    let is_close =
        |stored: &v1::StoredEntry| stored.entry.as_ref().is_some_and(|entry| entry.kind() == Kind::Session);
    last.filter(is_close).ok_or_else(|| {
        let why = format!("a cut-off has ended session {number}; `tercet session list` shows which is open");
        Failure::refused(Refusal::new(Reason::SessionClosed, "", why))
    })
}

/// What a dry run says of a session that would end.
fn ending(v1::Session { number, business_date, round, entries, .. }: &v1::Session) -> String {
    let entries = counted(*entries, "entry", "entries");
    match round {
        0 => format!(
            "late session {number} would end with {entries}, and {business_date} would take no more corrections"
        ),
        _ => format!("session {number} of {business_date} would end with {entries}"),
    }
}

async fn list(client: Client, args: ListArgs) -> Result<(), Failure> {
    let sessions = newest(&client, &args.journal, args.last).await?;
    if args.json {
        let mut lines = sessions.iter().map(|session| to_json(session, SESSION));
        return lines.try_for_each(|line| print(&line.map_err(|error| Failure::failed(error.to_string()))?));
    }
    let columns = [
        Column::Number("session"),
        Column::Text("business date"),
        Column::Text("round"),
        Column::Text("state"),
        Column::Number("entries"),
        Column::Number("refused"),
        Column::Text("settlement"),
    ];
    let has_stages = sessions.iter().any(|session| !session.settlements.is_empty());
    let columns = &columns[..columns.len() - usize::from(!has_stages)];
    let row = |session: &v1::Session| {
        vec![
            session.number.to_string(),
            session.business_date.clone(),
            if session.round == 0 { "late".to_owned() } else { session.round.to_string() },
            if session.closed { "closed" } else { "open" }.to_owned(),
            session.entries.to_string(),
            session.refused.to_string(),
            crate::clearing::positions::stages_text(session),
        ]
    };
    print(&table(columns, &sessions.iter().map(row).collect::<Vec<_>>()))
}

/// The newest sessions, oldest first.
async fn newest(client: &Client, journal: &str, count: u32) -> Result<Vec<v1::Session>, Failure> {
    let open = client.session(journal, 0).await?;
    // The late session of the date before may have the number after it.
    let last = match client.session(journal, open.number + 1).await {
        Ok(late) => late.number,
        Err(_) => open.number,
    };
    let mut sessions = Vec::new();
    for number in last.saturating_sub(count) + 1..=last {
        sessions.push(client.session(journal, number).await?);
    }
    Ok(sessions)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A journal of which only the keys and the open date count.
    struct Journal {
        keys: Vec<(String, Option<Reason>)>,
        date: String,
    }

    impl Journal {
        fn append(&mut self, entry: v1::Entry) -> Result<v1::Receipt, ClientError> {
            if let Some((_, reason)) = self.keys.iter().find(|(key, _)| *key == entry.key) {
                let Some(reason) = reason else {
                    return Ok(v1::Receipt { replayed: true, ..Default::default() });
                };
                return Err(ClientError::Refused(Refusal::new(*reason, "entries[0].key", "it is used")));
            }
            let Some(Body::Cutoff(cutoff)) = entry.body else { panic!("a cut-off is expected") };
            if cutoff.closing != self.date {
                let refusal =
                    Refusal::new(Reason::CutoffConflict, "entries[0].cutoff", "another date is open");
                let refusal = refusal.with("journal_business_date", self.date.clone());
                return Err(ClientError::Refused(refusal));
            }
            self.date = cutoff.next;
            self.keys.push((entry.key, None));
            Ok(v1::Receipt::default())
        }
    }

    async fn cut(journal: &RefCell<Journal>) -> Result<v1::Receipt, ClientError> {
        let entry = cutoff_entry("2026-01-05", "2026-01-06");
        let unused = Client::connect(vec!["unused.invalid:1".into()], Default::default()).unwrap();
        append_named(&unused, entry, |entry| std::future::ready(journal.borrow_mut().append(entry))).await
    }

    /// Regression: a cut-off was sent a day early, and its refusal recorded. That is final for its key, so the command could not end the date
    /// any more. A note with that key did the same.
    #[tokio::test]
    async fn a_used_key_does_not_keep_a_date_open() {
        for reason in [Reason::EntryRefused, Reason::KeyConflict] {
            let keys = vec![("cutoff-2026-01-05".to_owned(), Some(reason))];
            let journal = RefCell::new(Journal { keys, date: "2026-01-05".into() });
            assert!(!cut(&journal).await.expect("a receipt").replayed);
            assert_eq!(journal.borrow().date, "2026-01-06");
            // Another operator, or the same after an unknown outcome.
            let again = cut(&journal).await.expect_err("it has ended");
            assert_eq!(again.refusal().expect("a refusal").reason, Reason::CutoffConflict);
        }
        let journal = RefCell::new(Journal { keys: Vec::new(), date: "2026-01-05".into() });
        assert!(!cut(&journal).await.expect("a receipt").replayed);
        assert!(cut(&journal).await.expect("the same receipt").replayed);
    }

    /// Regression: the second of two journals was refused, and the exit code said that nothing was done.
    #[test]
    fn a_failure_after_another_journal_was_cut_off_says_so() {
        let refused = || Failure::new(Exit::Refused, "journal cards: CUTOFF_CONFLICT");
        assert_eq!(after_others(&[], refused()).exit, Exit::Refused);
        let failure = after_others(&["interbank", "fx"], refused());
        assert_eq!(failure.exit, Exit::InPart);
        assert!(failure.message.contains("already cut off: interbank, fx; repeat"), "{failure}");
        let unknown = after_others(&["interbank"], Failure::new(Exit::Unknown, "journal cards: no answer"));
        assert_eq!(unknown.exit, Exit::Unknown);
    }
}
