//! `tercet settle`: net settlement of a closed session, the cover of a default, and corrections.
//!
//! | files | purpose |
//! |---|---|
//! | `plan`, `waterfall` | entries and transfers from positions; who covers and who is repaid (pure) |
//! | `books`, `record`, `sources` | read positions and accounts; terms and steps; collateral, funds and shares |
//! | `risks`, `doubts`, `restored` | what needs `--anyway`, what is implausible, and what a restore has left open |
//! | `instructions`, `sent`, `notices` | write pacs.009, read it back, and write camt.054 |
//! | `prepare`, `finalise`, `stages` | the two stages |
//! | `cover`, `repay`, `step`, `claims` | a default, and its entries |
//! | `correct` | a wrong reference, and a premature FINAL |
//! | `args`, `report` | the command line and the output |

mod args;
mod books;
mod claims;
mod correct;
mod cover;
mod doubts;
mod finalise;
mod instructions;
mod notices;
mod plan;
mod prepare;
mod record;
mod repay;
mod report;
mod restored;
mod risks;
mod sent;
mod sources;
mod stages;
mod step;
#[cfg(test)]
mod tests;
mod waterfall;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::settlement::Stage;

use self::args::{SessionArgs, parse_reference};
use self::prepare::Wishes;
use self::restored::Word;
use self::stages::Order;
pub use self::stages::Reached;
use crate::common::exit::Failure;
use crate::common::once::parse_date;

/// Verbs of `tercet settle`.
#[derive(Debug, Subcommand)]
pub(crate) enum SettleCommand {
    /// Fixes a closed session's net positions, and writes the pacs.009 instructions for the central bank
    Prepare(PrepareArgs),
    /// Books that the money has moved, which frees the caps, and writes a camt.054 for each bank
    Final(FinalArgs),
    /// Takes what a bank has not paid in from its collateral, a fund and the survivors
    Cover(cover::CoverArgs),
    /// Gives a defaulter's late money to those who covered for it
    Repay(repay::RepayArgs),
    /// Replaces the reference of a settled session, without postings
    #[command(after_help = "\
Examples:
  tercet settle correct 2 --journal interbank --reference RTGS-4712 --out notices/

Each bank with a position gets a camt.054 without entries, which names the right reference. A repetition appends nothing.")]
    Correct(correct::CorrectArgs),
    /// Undoes a FINAL that came before the money had moved
    #[command(after_help = "\
Examples:
  tercet settle retract 2 --journal interbank --reference RTGS-4711 --out notices/

The session is prepared again, with the same instructions. Its debts are back and use the caps; the postings count in no position. Each bank
gets a camt.054 that reverses its notice. A repetition appends nothing.")]
    Retract(correct::CorrectArgs),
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
    /// The day on which the money moves; the first prepare fixes it. Without it: the session's business date
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    value_date: Option<String>,
    /// Goes on without the remote site, with a payout beyond a cap or to a bank in debt, with an unusual value date, or in a journal that
    /// was settled by hand
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    word: Word,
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
}

/// Prepares a closed session in all its currencies, without writing instructions. After a restore, `anyway` says that none were sent.
///
/// # Errors
/// As `tercet settle prepare`.
pub async fn prepare_session(
    client: &Client,
    journal: &str,
    session: u32,
    anyway: bool,
) -> Result<Vec<Reached>, Failure> {
    let order = Order { journal, session, currencies: &[], out: None, dry_run: false };
    let word = &Word { none_sent: anyway, ..Word::default() };
    Box::pin(prepare::prepare(client, order, Wishes { anyway, value_date: None, word })).await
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
    let order = Order { journal, session, currencies: &[], out: None, dry_run: false };
    Box::pin(finalise::finalise(client, order, reference, &[])).await
}

/// Runs a verb of `tercet settle`.
///
/// # Errors
/// What the cluster refused, what needs `--anyway`, or why a file cannot be written.
pub(crate) async fn settle(command: SettleCommand) -> Result<(), Failure> {
    match &command {
        SettleCommand::Prepare(args) => {
            let wishes =
                Wishes { anyway: args.anyway, value_date: args.value_date.as_deref(), word: &args.word };
            let (client, journal, order) = args.stage.order(args.out.as_ref()).await?;
            let reached = Box::pin(prepare::prepare(&client, order, wishes)).await?;
            args.stage.print(&journal, None, &reached)
        }
        SettleCommand::Final(args) => {
            let (client, journal, order) = args.stage.order(args.out.as_ref()).await?;
            let reached = Box::pin(finalise::finalise(&client, order, &args.reference, &args.expect)).await?;
            args.stage.print(&journal, Some(&args.reference), &reached)
        }
        SettleCommand::Cover(args) => Box::pin(cover::cover(args)).await,
        SettleCommand::Repay(args) => Box::pin(repay::repay(args)).await,
        SettleCommand::Correct(args) => Box::pin(correct::correct(args, Stage::Corrected)).await,
        SettleCommand::Retract(args) => Box::pin(correct::correct(args, Stage::Retracted)).await,
    }
}

impl StageArgs {
    async fn order<'a>(
        &'a self,
        out: Option<&'a PathBuf>,
    ) -> Result<(Client, v1::Journal, Order<'a>), Failure> {
        let Self { which, currencies } = self;
        let client = which.connect()?;
        let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
        let order = Order {
            journal: &which.journal,
            session: which.session,
            currencies,
            out: which.out(out),
            dry_run: which.dry_run,
        };
        Ok((client, journal, order))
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
