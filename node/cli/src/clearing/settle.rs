//! `tercet settle`: the flags and the output of net settlement. The steps themselves are in `tercet_clearing::settle`.

mod args;
mod check;
mod default;
mod reissue;
mod report;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
pub use tercet_clearing::settle::Reached;
use tercet_clearing::settle::{self as steps, Corrected, Order};
use tercet_proto::client::Client;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::settlement::Stage;

use self::args::{RestoreArgs, SessionArgs, parse_reference};
use self::report::{Report, nets_in_json, nets_in_words};
use super::terminal::context;
use crate::common::anyway::AnywayArgs;
use crate::common::exit::Failure;
use crate::common::once::parse_date;

/// Verbs of `tercet settle`.
#[derive(Debug, Subcommand)]
pub(crate) enum SettleCommand {
    /// Fixes a closed session's net positions, and writes the pacs.009 instructions for the central bank
    Prepare(PrepareArgs),
    /// Books that the money has moved, which frees the caps, and writes a camt.054 for each bank
    Final(FinalArgs),
    /// Gives instructions that the central bank has not executed a new value date
    Reissue(reissue::ReissueArgs),
    /// Takes what a bank has not paid in from its collateral, a fund and the survivors
    Cover(Box<default::CoverArgs>),
    /// Gives a defaulter's late money to those who covered for it
    Repay(default::RepayArgs),
    /// Replaces the reference of a settled session, without postings
    #[command(after_help = "\
Examples:
  tercet settle correct 2 --journal interbank --reference RTGS-4712 --out notices/

Each bank with a position gets a camt.054 without entries, which names the right reference. A repetition appends nothing.")]
    Correct(CorrectArgs),
    /// Undoes a FINAL that came before the money had moved
    #[command(after_help = "\
Examples:
  tercet settle retract 2 --journal interbank --reference RTGS-4711 --out notices/

The session is prepared again, with the same instructions. Its debts are back and use the caps; the postings count in no position. Each bank
gets a camt.054 that reverses its notice. A repetition appends nothing.")]
    Retract(CorrectArgs),
    /// Finds forged covers and repayments, and shows what each participant owes
    Check(check::CheckArgs),
}

/// What both stages take.
#[derive(Debug, Args)]
struct StageArgs {
    #[command(flatten)]
    which: SessionArgs,
    /// Only this currency; may be given several times. Without it: all of the session
    #[arg(long = "currency", value_name = "CODE", value_delimiter = ',')]
    currencies: Vec<String>,
}

/// Arguments of `tercet settle prepare`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle prepare 1 --journal interbank --out rtgs/
  tercet settle prepare 1 --journal interbank --out rtgs/ --currency USD --envelope --value-date 2026-01-07 --dry-run
  tercet settle prepare 1 --journal interbank --out rtgs/ --sent rtgs/

Appends the stage PREPARED as class geo, so that no takeover can change the positions. Then it writes two files for each currency: in one, net
debtors pay the clearing house; in the other, it pays net creditors. A repetition writes the same files, and warns that the money may have
moved. A settled session is refused, and no file with other instructions is replaced. After a restore, only the difference from --sent is
instructed, under new ids.")]
pub(crate) struct PrepareArgs {
    #[command(flatten)]
    stage: StageArgs,
    /// The folder for the instructions
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The day on which the money moves; `settle reissue` changes it later. Without it: the session's business date, unless that is past
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    value_date: Option<String>,
    #[command(flatten)]
    anyway: AnywayArgs,
    #[command(flatten)]
    restore: RestoreArgs,
}

/// Arguments of `tercet settle final`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet settle final 1 --journal interbank --reference RTGS-4711 --out notices/
  tercet settle final 1 --journal interbank --reference RTGS-4711 --expect rtgs/

Run it once the central bank has moved all the money. Its postings cancel the session's positions, and count in no later one. A repetition
with the same reference appends nothing and writes the same notices. Another reference is refused.")]
pub(crate) struct FinalArgs {
    #[command(flatten)]
    stage: StageArgs,
    /// The settlement's name at the central bank: at most 35 characters
    #[arg(long, value_name = "TEXT", value_parser = parse_reference)]
    reference: String,
    /// The folder for the notices
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Refuses positions other than those of the instructions in this folder; may be given several times
    #[arg(long, value_name = "DIR")]
    expect: Vec<PathBuf>,
    #[command(flatten)]
    anyway: AnywayArgs,
}

/// Arguments of `tercet settle correct` and `tercet settle retract`.
#[derive(Debug, Args)]
pub(crate) struct CorrectArgs {
    #[command(flatten)]
    which: SessionArgs,
    /// The currency, if the session has several
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// To correct: the right reference. To retract: the one under which the session is settled
    #[arg(long, value_name = "TEXT", value_parser = parse_reference)]
    reference: String,
    /// The folder for the notices
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    anyway: AnywayArgs,
}

/// Prepares a closed session in all its currencies, without writing instructions.
///
/// # Errors
/// As `tercet settle prepare`.
pub async fn prepare_session(client: &Client, journal: &str, session: u32) -> Result<Vec<Reached>, Failure> {
    let order = Order { journal: journal.to_owned(), session, ..Order::default() };
    Ok(Box::pin(steps::prepare(context(client), &order)).await?)
}

/// Like [`prepare_session`], with the day on which the money moves.
pub async fn prepare_session_for(
    client: &Client,
    journal: &str,
    session: u32,
    value_date: &str,
) -> Result<Vec<Reached>, Failure> {
    let value_date = Some(value_date.to_owned());
    let order = Order { journal: journal.to_owned(), session, value_date, ..Order::default() };
    Ok(Box::pin(steps::prepare(context(client), &order)).await?)
}

/// Settles a prepared session in all its currencies, without writing notices.
///
/// # Errors
/// As `tercet settle final`.
pub async fn finalise_session(
    client: &Client,
    journal: &str,
    session: u32,
    reference: &str,
) -> Result<Vec<Reached>, Failure> {
    let order = Order { journal: journal.to_owned(), session, ..Order::default() };
    Ok(Box::pin(steps::finalise(context(client), &order, reference, &[])).await?)
}

/// Runs a verb of `tercet settle`.
///
/// # Errors
/// What the cluster refused, what needs `--anyway`, or why a file cannot be written.
pub(crate) async fn settle(command: SettleCommand) -> Result<(), Failure> {
    match command {
        SettleCommand::Prepare(PrepareArgs { stage, out, value_date, anyway, restore }) => {
            let (client, journal, order) = stage.order().await?;
            let order = Order {
                instructions: out,
                value_date,
                overrides: anyway.given()?,
                after_restore: restore.given(),
                ..order
            };
            stage.print(&journal, None, &Box::pin(steps::prepare(context(&client), &order)).await?)
        }
        SettleCommand::Final(FinalArgs { stage, reference, out, expect, anyway }) => {
            let (client, journal, order) = stage.order().await?;
            let order = Order { notices: out, overrides: anyway.given()?, ..order };
            let reached = Box::pin(steps::finalise(context(&client), &order, &reference, &expect)).await?;
            stage.print(&journal, Some(&reference), &reached)
        }
        SettleCommand::Reissue(args) => Box::pin(reissue::reissue(args)).await,
        SettleCommand::Check(args) => Box::pin(check::check(args)).await,
        SettleCommand::Cover(args) => Box::pin(default::cover(*args)).await,
        SettleCommand::Repay(args) => Box::pin(default::repay(args)).await,
        SettleCommand::Correct(args) => Box::pin(correct(args, Stage::Corrected)).await,
        SettleCommand::Retract(args) => Box::pin(correct(args, Stage::Retracted)).await,
    }
}

async fn correct(
    CorrectArgs { which, currency, reference, out, anyway }: CorrectArgs,
    stage: Stage,
) -> Result<(), Failure> {
    let order = Order {
        currencies: Vec::from_iter(currency),
        notices: out,
        overrides: anyway.given()?,
        ..which.order()
    };
    let Corrected { done, positions } =
        Box::pin(steps::correct(context(&which.connect()?), &order, stage, &reference)).await?;
    let (state, lines) = match stage {
        Stage::Retracted => (
            "unsettled again".to_owned(),
            vec![nets_in_words(&done.journal, &done.currency, "position", &positions)],
        ),
        _ => (format!("settled as {}", quote(&reference)), Vec::new()),
    };
    let fields = json!({ "stage": stage.as_str_name(), "reference": reference, "positions": nets_in_json(&positions) });
    Report::of(&which, &done, state, lines, fields).print()
}

impl StageArgs {
    async fn order(&self) -> Result<(Client, v1::Journal, Order), Failure> {
        let client = self.which.connect()?;
        let journal = client.get_journal(&self.which.journal, Consistency::Linearizable).await?;
        Ok((client, journal, Order { currencies: self.currencies.clone(), ..self.which.order() }))
    }

    fn print(
        &self,
        journal: &v1::Journal,
        reference: Option<&str>,
        reached: &[Reached],
    ) -> Result<(), Failure> {
        reached.iter().try_for_each(|one| report::print_stage(&self.which, journal, reference, one))
    }
}
