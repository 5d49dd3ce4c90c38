//! `tercet reconcile`: compares what a file says of an account with the journal's statement.
//!
//! Invariant: the exit code is 0 only if something was compared, nothing differs, and nothing is unread that may be a payment of the account.

mod report;

use std::path::PathBuf;

use clap::Args;
use tercet_clearing::Notice;
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_clearing::reconcile::{self, Comparison, Error, FileError, Parsed, Reason, Reconciled, Request};
use tercet_iso20022::read::open;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use self::report::sentence;
use crate::clearing::table_args::TableArgs;
use crate::clearing::terminal::Terminal;
use crate::common::anyway::AnywayArgs;
use crate::common::books::digits_of_typed;
use crate::common::connect::EndpointArgs;
use crate::common::doubted::stop_unless;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{check_period, progress, unread_holds};
use crate::common::once::parse_date;
use crate::common::output::{Lines, counted, even_unread, notify, printable, warn_if_odd};

/// Arguments of `tercet reconcile`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet reconcile ICBKCNBJ statement.xml --journal interbank
  tercet reconcile ICBKCNBJ books.csv --journal interbank --from 2026-01-05 --to 2026-01-05 --json

Entries are matched by direction and UETR, then TxId, then end-to-end id other than NOTPROVIDED. It lists what is missing on either
side, what is there twice, and differences in amount, date, counterparty, totals or balance. What it cannot compare, it names. A CSV or
xlsx file has the columns of `tercet import`, those of `tercet statement --csv`, or a date with a debit and a credit.

The exit code is 0 if all agrees, 5 if something differs or nothing could be compared, and 2 if the file cannot be read. It is 6 if the rest
agrees, but a part that was not compared may hold payments of the account, such as another sheet or a missing page. A bank without
payments agrees with a list of payments whose rows are all between other banks of the journal.")]
pub(crate) struct ReconcileArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The account in the journal
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// A camt.053, camt.054, CSV or xlsx file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The first date to compare; without it the file's
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    from: Option<String>,
    /// The last date to compare; without it the file's
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    to: Option<String>,
    /// Compares only this currency
    #[arg(long, value_name = "CODE", value_parser = parse_code)]
    currency: Option<[u8; 3]>,
    /// What the file calls the account, if it has several under other names
    #[arg(long, value_name = "ID")]
    file_account: Option<String>,
    /// The file has only some of the entries: does not list what it lacks
    #[arg(long)]
    partial: bool,
    /// Prints one JSON object, with a list of `differences`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    table: TableArgs,
    #[command(flatten)]
    anyway: AnywayArgs,
}

fn parse_code(text: &str) -> Result<[u8; 3], &'static str> {
    let code = <[u8; 3]>::try_from(text.to_ascii_uppercase().as_bytes()).ok();
    code.filter(|code| code.iter().all(u8::is_ascii_uppercase)).ok_or("it is not three letters")
}

impl ReconcileArgs {
    fn request(&self) -> Request<'_> {
        Request {
            journal: &self.journal,
            account: &self.account,
            file_account: self.file_account.as_deref(),
            from: self.from.as_deref().and_then(BusinessDate::parse),
            to: self.to.as_deref().and_then(BusinessDate::parse),
            currency: self.currency,
            is_partial: self.partial,
        }
    }

    fn in_file(&self, failure: Failure) -> Failure {
        failure.while_doing(printable(&self.file.to_string_lossy()))
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        match error {
            FileError::NoSuchAccount { .. } => {
                Self::input(format!("{error}: choose one with --file-account"))
            }
            FileError::Unreadable(_) | FileError::AtLine { .. } | FileError::NoStatement => {
                Self::input(error.to_string())
            }
        }
    }
}

/// Compares a file with the journal.
///
/// # Errors
/// They differ; the file cannot be read; what the cluster refused, or why it cannot be reached.
pub(crate) async fn reconcile(client: Client, args: ReconcileArgs) -> Result<(), Failure> {
    check_period(args.from.as_deref(), args.to.as_deref())?;
    let overrides = args.anyway.given()?;
    warn_if_odd(&args.account);
    let input = open(&args.file).map_err(|error| args.in_file(Failure::input(error.to_string())))?;
    let file = Parsed::parse(input, args.table.options()).map_err(|error| args.in_file(error.into()))?;

    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    if let Some(code) = args.currency {
        digits_of_typed(&journal, &String::from_utf8_lossy(&code))
            .map_err(|failure| failure.while_doing("--currency"))?;
    }
    let waiting = progress(args.json);
    let report = |reconciled: &Reconciled<'_>| conclude(reconciled, &args, &overrides);
    match reconcile::reconcile(&client, &Terminal, &journal, args.request(), file, &waiting, report).await {
        Ok(verdict) => verdict,
        Err(Error::File(error)) => Err(args.in_file(error.into())),
        Err(Error::Cluster(failure)) => Err(failure.into()),
    }
}

/// Prints the result, and gives it its exit code.
fn conclude(reconciled: &Reconciled<'_>, args: &ReconcileArgs, overrides: &Overrides) -> Result<(), Failure> {
    let Reconciled { comparison: result, period, .. } = reconciled;
    let in_file = |failure| args.in_file(failure);
    let mut doubts = tell_of_rest(result, period, args.partial);
    doubts.extend(reconciled.first_unread_hold().map(unread_holds));
    even_unread(print(reconciled, args))?;
    let unread =
        if doubts.is_empty() { String::new() } else { format!("; not compared: {}", doubts.join("; ")) };
    match result.count() {
        0 if result.is_vacuous() => {
            let why = "nothing was compared, because it has no entry or balance for this; to check that some dates have no entries, name them with --from and --to, without --partial";
            Err(in_file(Failure::new(Exit::Verification, format!("{why}{unread}"))))
        }
        0 if doubts.is_empty() => Ok(()),
        0 => {
            let why = format!("it agrees only in part{unread}");
            stop_unless(overrides, Doubt::NotCompared, Exit::InPart, &why).map_err(in_file)
        }
        count => Err(in_file(Failure::new(
            Exit::Verification,
            counted(count, "difference", "differences") + &unread,
        ))),
    }
}

fn print(reconciled: &Reconciled<'_>, args: &ReconcileArgs) -> Result<(), Failure> {
    let mut out = Lines::new();
    if args.json {
        for piece in reconcile::to_json(reconciled, &args.account) {
            out.writer().write_all(piece?.as_bytes())?;
        }
        out.line("")?;
    } else {
        report::write_differences(out.writer(), reconciled)?;
        out.line(&report::summary(&reconciled.comparison, &args.account, &reconciled.period))?;
    }
    out.flush()
}

/// Tells of the details that were not compared, and returns the parts that may hold payments.
fn tell_of_rest(result: &Comparison<'_>, period: &v1::Period, is_partial: bool) -> Vec<String> {
    let mut doubts = Vec::new();
    for subject in result.unchecked.subjects() {
        if subject.may_be_payments && !(is_partial && subject.reason == Reason::MissingPages) {
            doubts.push(sentence(&subject));
        } else {
            notify(Notice::DetailNotCompared, &format!("not compared: {}", sentence(&subject)));
        }
    }
    if !period.frozen {
        let (last, seq) = (printable(&period.to_date), period.as_of_seq);
        notify(
            Notice::NotFinal,
            &format!(
                "{last} is not frozen: the journal is compared as of seq {seq}, and later entries may add to it"
            ),
        );
    }
    doubts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_other_accounts_is_a_wrong_input_and_names_the_flag() {
        let failure =
            Failure::from(FileError::NoSuchAccount { account: "A".into(), found: vec!["B".into()] });
        assert_eq!(failure.exit, Exit::Input);
        assert_eq!(failure.message, r#"it has no account "A", but "B": choose one with --file-account"#);
    }
}
