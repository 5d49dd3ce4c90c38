//! `tercet day` and `tercet session`: end business dates and the sessions within them.
//!
//! Invariant: nothing ends twice, because each entry names the date or the session that has to be open. So a cut-off over several journals that
//! stopped half-way is simply repeated.

use clap::{Args, Subcommand};
use rand::Rng;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json::to_json;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{Consistency, Cutoff, SessionClose};

use super::connect::EndpointArgs;
use super::exit::{Exit, Failure};
use super::output::{Column, even_unread, notice, print, printable, table};

/// Full name of [`v1::Receipt`].
const RECEIPT: &str = "tercet.v1.Receipt";
/// Full name of [`v1::Session`].
const SESSION: &str = "tercet.v1.Session";
/// How many sessions `tercet session list` shows unless it is told otherwise.
const SESSIONS_SHOWN: u32 = 20;

/// Verbs of `tercet day`.
#[derive(Debug, Subcommand)]
pub(crate) enum DayCommand {
    /// Ends the business date of one or more journals
    Cut(CutArgs),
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
  tercet day cut --journal interbank,cards --closing 2026-01-05 --next 2026-01-06

First all journals are looked at, then they are cut one after the other, each once. If it stops half-way, repeat it: those whose date is --next
already are done. A cut-off cannot be taken back.")]
pub(crate) struct CutArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journals; may be given several times or separated by commas
    #[arg(long = "journal", value_name = "NAME", required = true, value_delimiter = ',')]
    journals: Vec<String>,
    /// The business date that ends
    #[arg(long, value_name = "YYYY-MM-DD")]
    closing: String,
    /// The business date that begins
    #[arg(long, value_name = "YYYY-MM-DD")]
    next: String,
    /// Prints one receipt a line, as JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet session close`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet session close 7 --journal interbank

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
    let DayCommand::Cut(args) = command;
    let client = args.endpoint.connect()?;
    let uncut = find_uncut(&client, &args).await?;
    let mut done = Vec::new();
    for journal in uncut {
        if let Err(failure) = cut(&client, journal, &args, &mut done).await {
            return Err(after_others(&done, failure));
        }
    }
    Ok(())
}

/// The journals whose business date has to end. Those where it has ended already are reported.
async fn find_uncut<'a>(client: &Client, args: &'a CutArgs) -> Result<Vec<&'a str>, Failure> {
    let mut uncut = Vec::new();
    for journal in &args.journals {
        let found = client.get_journal(journal, Consistency::Linearizable).await?;
        match found.business_date {
            date if date == args.closing => uncut.push(journal.as_str()),
            date if date == args.next => even_unread(print_done(journal, args))?,
            date => {
                let message = format!(
                    "journal {}: its business date is {date}, not {}; no journal was cut off",
                    printable(journal),
                    args.closing
                );
                return Err(Failure::new(Exit::Refused, message));
            }
        }
    }
    Ok(uncut)
}

/// Cuts one journal off, and adds it to those that are `done`.
async fn cut<'a>(
    client: &Client,
    journal: &'a str,
    args: &CutArgs,
    done: &mut Vec<&'a str>,
) -> Result<(), Failure> {
    let (closing, next) = (&args.closing, &args.next);
    let cutoff = Cutoff { closing: closing.clone(), next: next.clone(), session: 0 };
    let entry = v1::Entry {
        key: format!("cutoff-{closing}"),
        kind: Kind::Cutoff.into(),
        business_date: closing.clone(),
        body: Some(Body::Cutoff(Box::new(cutoff))),
        ..v1::Entry::default()
    };
    match end(entry, |entry| append(client, journal, entry)).await {
        Ok(receipt) => {
            done.push(journal);
            let ended = format!("{}: {closing} has ended, {next} is open", printable(journal));
            even_unread(show(&receipt, args.json, ended))
        }
        Err(ClientError::Refused(refusal)) if is_cut_already(&refusal, next) => {
            even_unread(print_done(journal, args))
        }
        Err(error) => Err(Failure::from(error).while_doing(format!("journal {}", printable(journal)))),
    }
}

/// Whether a cut-off was refused because somebody else has just done the same.
fn is_cut_already(refusal: &Refusal, next: &str) -> bool {
    let date = refusal.metadata.get("journal_business_date");
    refusal.reason == Reason::CutoffConflict && date.is_some_and(|date| date == next)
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
    Failure::new(exit, message)
}

/// Appends the entry that ends a date or a session. Its key says what ends, so that a repetition gets the same receipt. But that key may be used
/// up: by an entry that came too early, and whose refusal was recorded, or by anything else that a writer has called so. Then the entry gets a key
/// that nobody can have used.
async fn end<F>(entry: v1::Entry, append: impl Fn(v1::Entry) -> F) -> Result<v1::Receipt, ClientError>
where
    F: Future<Output = Result<v1::Receipt, ClientError>>,
{
    let ended = append(entry.clone()).await;
    let reason = ended.as_ref().err().and_then(ClientError::refusal).map(|refusal| refusal.reason);
    if !matches!(reason, Some(Reason::EntryRefused | Reason::KeyConflict)) {
        return ended;
    }
    let key = format!("{}-{:016x}", entry.key, rand::rng().random::<u64>());
    append(v1::Entry { key, ..entry }).await
}

async fn append(client: &Client, journal: &str, entry: v1::Entry) -> Result<v1::Receipt, ClientError> {
    let request =
        v1::AppendRequest { journal: journal.to_owned(), entries: vec![entry], ..Default::default() };
    Ok(client.append(request).await?.receipts.into_iter().next().unwrap_or_default())
}

fn print_done(journal: &str, args: &CutArgs) -> Result<(), Failure> {
    let line = format!("{}: {} has ended before, {} is open", printable(journal), args.closing, args.next);
    say(&line, args.json)
}

/// With --json, standard output has nothing but receipts.
fn say(line: &str, json: bool) -> Result<(), Failure> {
    if json {
        notice(line);
        return Ok(());
    }
    print(line)
}

/// Runs a verb of `tercet session`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn session(command: SessionCommand) -> Result<(), Failure> {
    match command {
        SessionCommand::List(args) => list(args).await,
        SessionCommand::Close(args) => {
            let client = args.endpoint.connect()?;
            let session = client.session(&args.journal, args.number).await?;
            let entry = v1::Entry {
                key: format!("session-{}-ends", args.number),
                kind: Kind::Session.into(),
                business_date: session.business_date,
                body: Some(Body::Session(Box::new(SessionClose { number: args.number }))),
                ..v1::Entry::default()
            };
            let ended = format!("{}: session {} has ended", printable(&args.journal), args.number);
            match end(entry, |entry| append(&client, &args.journal, entry)).await {
                Ok(receipt) => show(&receipt, args.json, ended),
                // By a cut-off, or by an entry with another key.
                Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionClosed => {
                    say(&format!("{ended} before"), args.json)
                }
                Err(error) => Err(error.into()),
            }
        }
    }
}

fn show(receipt: &v1::Receipt, json: bool, what: String) -> Result<(), Failure> {
    if json {
        return print(&to_json(receipt, RECEIPT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    let how = if receipt.replayed { " (it was done before)" } else { "" };
    print(&format!("{what} by seq {}{how}", receipt.seq))
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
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
    ];
    let row = |session: &v1::Session| {
        vec![
            session.number.to_string(),
            session.business_date.clone(),
            if session.round == 0 { "late".to_owned() } else { session.round.to_string() },
            if session.closed { "closed" } else { "open" }.to_owned(),
            session.entries.to_string(),
            session.refused.to_string(),
        ]
    };
    print(&table(&columns, &sessions.iter().map(row).collect::<Vec<_>>()))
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

/// The session in which the date before can still get adjustments and reversals, if it is open.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(super) async fn open_late_session(
    client: &Client,
    journal: &str,
) -> Result<Option<v1::Session>, ClientError> {
    let open = client.session(journal, 0).await?;
    match client.session(journal, late_number(&open)).await {
        Ok(found) => Ok(Some(found).filter(|found| found.round == 0 && !found.closed)),
        // There was no cut-off yet.
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The number that the late session has: a cut-off opens the first session of the new date, and then the late one. `open` is of the new
/// date.
const fn late_number(open: &v1::Session) -> u32 {
    match open.round {
        0 | 1 => open.number.saturating_add(1),
        round => open.number.saturating_sub(round).saturating_add(1),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Two sessions of one date, then three of the next one, with the late session between them.
    #[test]
    fn the_late_session_comes_after_the_first_of_the_new_date() {
        let late = |number, round| late_number(&v1::Session { number, round, ..v1::Session::default() });
        assert_eq!([late(3, 1), late(5, 2), late(6, 3)], [4; 3]);
        assert_eq!([late(1, 1), late(2, 2)], [2, 1], "no late session yet: another one, or none, is found");
    }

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
        let cutoff = Cutoff { closing: "2026-01-05".into(), next: "2026-01-06".into(), session: 0 };
        let body = Some(Body::Cutoff(Box::new(cutoff)));
        let entry = v1::Entry { key: "cutoff-2026-01-05".into(), body, ..Default::default() };
        end(entry, |entry| std::future::ready(journal.borrow_mut().append(entry))).await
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
            assert!(is_cut_already(again.refusal().expect("a refusal"), "2026-01-06"), "{again}");
            assert!(!is_cut_already(again.refusal().expect("a refusal"), "2026-01-07"), "{again}");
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
