//! `tercet import`: books the payments and returns of ISO 20022 messages, CSV and xlsx files, and answers each of them.
//!
//! Invariants:
//! - The same payments again book nothing and get their first answers, however the files are named or saved.
//! - Payments are booked in the order of the files, and returns after all payments.
//! - A message is answered only when the outcome of all its transactions is known.
//! - Memory does not grow with the number of files: one large file is held at a time, or a few MiB of small ones.
//!
//! | module | purpose |
//! |---|---|
//! | `files`, `input` | which files are read, and what they hold |
//! | `check` | shows that, without a cluster |
//! | `route` | who pays whom, and what is never booked |
//! | `books`, `banks`, `calendar` | the journal, its participants and its dates |
//! | `init`, `names`, `relays` | how `--init` makes them |
//! | `keys`, `entries`, `payload` | the entry of a transaction |
//! | `sources` | the transaction of an entry, for `tercet deliver` |
//! | `returns`, `groups`, `originals` | the payments of a return |
//! | `twins`, `versions` | what repeats a payment, or a message |
//! | `guard`, `history`, `claims` | finds those in the journal, also while another import runs |
//! | `send`, `slots` | books entries in order, and decides about keys that are taken |
//! | `run` | takes the files through these steps |
//! | `verdict`, `answers`, `report` | what has become of a transaction, for its bank and for the user |

mod answers;
mod banks;
mod books;
mod calendar;
mod check;
mod claims;
mod entries;
mod files;
mod groups;
mod guard;
mod history;
mod init;
mod input;
mod keys;
mod names;
mod originals;
mod payload;
mod relays;
mod report;
mod returns;
mod route;
mod run;
mod send;
mod slots;
pub(super) mod sources;
mod twins;
mod verdict;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tercet_proto::limits::MAX_PARTICIPANT_BYTES;
use tercet_proto::text::spelling::is_plain;

use self::answers::Answers;
use self::banks::Banks;
use self::books::Books;
use self::input::{Reader, Rules};
use self::report::Report;
use crate::clearing::house::DEFAULT_HOUSE;
use crate::clearing::table_args::TableArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::progress_bytes;

/// Arguments of `tercet import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet import inbox/ --journal interbank --init --answers answers/
  tercet import inbox/ --check
  tercet import orders.csv --journal interbank --column to=bank_to --set currency=CZK

Reads pacs.008, pacs.009 and pacs.004, and CSV or xlsx with the columns id, date, from, to, amount and currency. Payments are booked in the
order of the files, and returns after all payments. A refused file does not stop the others.

Importing the same payments again is safe: nothing is booked twice, and they get their first answers. A payment with a future date or an
unknown bank, or a return without its payment, is pending (PDNG): a later import may book it.

Exit code 0: everything is booked. 6: something is rejected, pending, unreadable or not handled. 2: nothing is booked, and all faults lie
in the files; with --check, any fault. 4: an outcome is unknown, and its message has no answer yet: import again.")]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Files, or folders: these are read with their subfolders, by name, without hidden and temporary files
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// The journal
    #[arg(long, value_name = "NAME", required_unless_present = "check")]
    journal: Option<String>,
    /// Makes what the files need and is missing: the journal, its currencies, an account for each bank, and the SETTLEMENT account
    #[arg(long)]
    init: bool,
    /// The clearing house's name in all messages: the participant of the SETTLEMENT account [default: the journal's, or TERCET]
    #[arg(long, value_name = "ID", value_parser = parse_system)]
    system: Option<String>,
    /// Whose inbox this is: a transaction is rejected unless it debits this participant, or one that it is a delegate of
    #[arg(long, value_name = "ID", value_parser = parse_system)]
    sender: Option<String>,
    /// Books a payment that is dated on a closed day on the next business day, while that is open; --init gives a new journal that rule
    #[arg(long)]
    roll_late: bool,
    /// Books messages whose header says that they are tests
    #[arg(long)]
    allow_test: bool,
    /// What the journal keeps of each transaction, for good [default: all of a message's, and of a row only the columns that are read]
    #[arg(long, value_enum, value_name = "WHAT")]
    payload: Option<payload::Payload>,
    /// Only reads the files and shows what they hold; needs no cluster, and writes no answers
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
    /// Writes a pacs.002 for each message, and a CSV for each table, into this folder
    #[arg(long, value_name = "DIR")]
    answers: Option<PathBuf>,
    /// Puts a head.001 before each pacs.002
    #[arg(long, requires = "answers")]
    envelope: bool,
    /// Prints a line of JSON for each transaction instead of a summary
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
}

/// Imports the files, or checks them.
///
/// # Errors
/// Exit code 6 if something is not booked, 2 if nothing is and only the files are at fault, and 4 for an unknown outcome.
pub(crate) async fn import(args: ImportArgs) -> Result<(), Failure> {
    let files = files::list(&args.paths, args.answers.as_deref())?;
    let rules = Rules {
        banks: Arc::new(Banks::new(&[], args.system.as_deref().unwrap_or(DEFAULT_HOUSE))),
        sender: args.sender.map(Arc::from),
        is_check: args.check,
        takes_tests: args.allow_test,
        payload: args.payload,
    };
    let mut reader = Reader::new(args.table.options(), rules);
    let Some(journal) = args.journal.filter(|_| !args.check) else {
        return check::check(&files, &mut reader, args.json);
    };
    let answers = args.answers.map(|folder| Answers::new(folder, args.envelope)).transpose()?;
    let client = args.endpoint.connect()?;
    let mut books = if args.init {
        init::init(client, journal, (args.system, args.roll_late), &files, &mut reader).await?
    } else {
        Books::open(client, journal, args.system).await?
    };
    if args.roll_late {
        books.calendar.roll_closed_days()?;
    }
    reader.follow(&books);
    let bar = progress_bytes(files.iter().map(|file| file.bytes).sum());
    bar.set_message(books.journal.clone());
    let mut report = Report::new(args.json, bar);
    let ended = Box::pin(run::run(&books, &files, &mut reader, answers.as_ref(), &mut report)).await;
    let synced = answers.as_ref().map_or(Ok(()), Answers::sync);
    report.end(&books.journal, ended.and(synced))
}

fn parse_system(text: &str) -> Result<String, String> {
    if (1..=MAX_PARTICIPANT_BYTES).contains(&text.len()) && is_plain(text) && !text.contains(char::is_control)
    {
        Ok(text.to_owned())
    } else {
        Err(format!("a plain name of 1 to {MAX_PARTICIPANT_BYTES} bytes is needed"))
    }
}
