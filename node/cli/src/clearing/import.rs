//! `tercet import`: books the payments and returns of ISO 20022 messages, CSV and xlsx files, and answers each of them.

mod output;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tercet_clearing::import::{Import, Order, Payload};
use tercet_proto::limits::MAX_PARTICIPANT_BYTES;
use tercet_proto::text::spelling::is_plain;

use self::output::Output;
use super::table_args::TableArgs;
use super::terminal::{Terminal, context};
use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{print, printable};

/// The value of `--payload`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PayloadArg {
    /// Its XML, or the other columns of a row
    Full,
    /// Only the SHA-256 of that: `tercet deliver` then needs the original files
    Hash,
    /// Nothing but the key: `tercet deliver` needs the original files, and cannot tell if a message was changed
    None,
}

/// Arguments of `tercet import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet import inbox/ABCDCNBJ/ --journal interbank --sender ABCDCNBJ --answers answers/
  tercet import inbox/ --journal interbank --any-sender --answers answers/
  tercet import inbox/ --check
  tercet import orders.csv --journal interbank --sender ABCDCNBJ --column to=bank_to --set currency=CZK

Reads pacs.008, pacs.009 and pacs.004, and CSV or xlsx with the columns id, date, from, to, amount and currency. Payments are booked in the
order of the files, and returns after all payments. A refused file does not stop the others.

Importing the same files again is safe: nothing in them is booked twice, and they get their first answers. A payment with a future date or an
unknown bank, one that may repeat another, or a return without its payment, is pending (PDNG): a later import may book it.

An import needs --sender or --any-sender. It prints the commands that declare unknown banks. A CSV file is held back until NAME.done lies
beside it, and so is a workbook with hidden cells, unread payments or stale formulas. --anyway=DOUBT books such a file, if it is named as a
PATH itself.

Exit code 0: everything is booked. 6: something is rejected, pending, held back, unreadable or not handled. 2: nothing is booked, and all faults lie
in the files; with --check, any fault or doubt. 3: the journal is missing, a recovery is open, or an upgrade has yet to give it every rule.
4: an outcome is unknown, and its message has no answer yet: import again.")]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Files, or folders: these are read with their subfolders, by name, without hidden and temporary files
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// The journal
    #[arg(long, value_name = "NAME", required_unless_present = "check")]
    journal: Option<String>,
    /// The clearing house's name in all messages: the participant of the SETTLEMENT account [default: the journal's, or TERCET]
    #[arg(long, value_name = "ID", value_parser = parse_system)]
    system: Option<String>,
    /// Whose inbox this is: a transaction is rejected unless it debits this participant, or one that it is a delegate of
    #[arg(long, value_name = "ID", value_parser = parse_system)]
    sender: Option<String>,
    /// The files may debit any bank, as those of a mixed inbox do. An import needs this or --sender
    #[arg(long, conflicts_with = "sender")]
    any_sender: bool,
    /// Books a payment that is dated on a closed day on the next business day, while that is open
    #[arg(long)]
    roll_late: bool,
    /// Books messages whose header says that they are tests
    #[arg(long)]
    allow_test: bool,
    /// What the journal keeps of each transaction, for good [default: full]
    #[arg(long, value_enum, value_name = "WHAT")]
    payload: Option<PayloadArg>,
    /// Takes a changed transaction for the booked payment, if import cannot tell whether its customers have changed. Without it, such a
    /// transaction is pending
    #[arg(long)]
    assume_same_customers: bool,
    /// Books what may repeat a booked transaction: the one that the report names so, or all of a file that is a PATH itself. May be given several times
    #[arg(long, value_name = "FILE[#POSITION[@DIGEST]]")]
    not_repeated: Vec<String>,
    /// Rejects for good what has no final answer yet: the transaction that the report names so, or all of a file that is a PATH itself. May be given several times
    #[arg(long, value_name = "FILE[#POSITION[@DIGEST]]")]
    reject: Vec<String>,
    /// CSV, xlsx: a further status that asks for the payment. A row with an unknown one is pending. May be given several times
    #[arg(long, value_name = "WORD")]
    pay_status: Vec<String>,
    #[command(flatten)]
    anyway: AnywayArgs,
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
    let payload = args.payload.map(|asked| match asked {
        PayloadArg::Full => Payload::Full,
        PayloadArg::Hash => Payload::Hash,
        PayloadArg::None => Payload::None,
    });
    let ImportArgs { paths, system, sender, roll_late, allow_test, answers, envelope, not_repeated, .. } =
        args;
    let table = args.table.options();
    let order = Order {
        paths,
        system,
        sender,
        roll_late,
        allow_test,
        payload,
        any_sender: args.any_sender,
        overrides: args.anyway.given()?,
        assumes_same_customers: args.assume_same_customers,
        not_repeated,
        rejected: args.reject,
        pay_statuses: args.pay_status,
        answers,
        envelope,
        table,
    };
    let import = Import::list(&Terminal, &order)?;
    let Some(journal) = args.journal.filter(|_| !args.check) else {
        let (parts, refusals) = import.check(&mut Output::new("", args.json))?;
        if !args.json {
            print(&output::table_of(parts))?;
        }
        return Ok(refusals.result()?);
    };
    let tally = import
        .run(context(&args.endpoint.connect()?), &journal, &mut Output::new(&journal, args.json))
        .await?;
    if !args.json {
        print(&format!("{}: {}", printable(&journal), tally.describe()))?;
    }
    Ok(tally.result()?)
}

fn parse_system(text: &str) -> Result<String, String> {
    if (1..=MAX_PARTICIPANT_BYTES).contains(&text.len()) && is_plain(text) && !text.contains(char::is_control)
    {
        Ok(text.to_owned())
    } else {
        Err(format!("a plain name of 1 to {MAX_PARTICIPANT_BYTES} bytes is needed"))
    }
}
