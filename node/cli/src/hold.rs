//! `tercet hold`: shows what is reserved, books it, or frees it.

use clap::{Args, Subcommand};
use rand::Rng;
use tercet_proto::json::to_json;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Consistency, Link};

use super::account::{append_one, digits_of};
use super::connect::EndpointArgs;
use super::exit::{Exit, Failure};
use super::money::format_amount;
use super::output::{Column, print, printable, table};

/// Full name of [`v1::Hold`].
const HOLD: &str = "tercet.v1.Hold";
/// Full name of [`v1::Receipt`].
const RECEIPT: &str = "tercet.v1.Receipt";

/// Verbs of `tercet hold`.
#[derive(Debug, Subcommand)]
pub(crate) enum HoldCommand {
    /// Lists the holds of which something is left
    List(ListArgs),
    /// Books what is left of a hold
    Post(OneArgs),
    /// Frees what is left of a hold
    Void(OneArgs),
}

/// Arguments of `tercet hold post` and `tercet hold void`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet hold post --journal interbank hold-1
  tercet hold void --journal interbank hold-1

A part is booked with `tercet append`: a POST entry whose link names the hold.")]
pub(crate) struct OneArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The hold's key
    #[arg(value_name = "KEY")]
    key: String,
    /// Prints the receipt as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet hold list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet hold list --journal interbank
  tercet hold list --journal interbank ABCDCNBJ --json")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// Only holds on this account
    #[arg(value_name = "ACCOUNT")]
    account: Option<String>,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Runs a verb of `tercet hold`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn hold(command: HoldCommand) -> Result<(), Failure> {
    match command {
        HoldCommand::List(args) => list(args).await,
        HoldCommand::Post(args) => resolve(args, Relation::Posts).await,
        HoldCommand::Void(args) => resolve(args, Relation::Voids).await,
    }
}

/// Books or frees what is left of a hold.
async fn resolve(args: OneArgs, relation: Relation) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let by = Some(v1::get_entry_request::By::Key(args.key.clone()));
    let find = v1::GetEntryRequest { journal: args.journal.clone(), by, ..Default::default() };
    let stored = client.get_entry(find).await?;
    let held = stored.entry.unwrap_or_default();
    let account = held.postings.first().map(|posting| posting.account.as_str());
    let holds = client.holds(&args.journal, account).await?;
    let Some(left) = holds.into_iter().find(|hold| hold.seq == stored.seq) else {
        let why = format!("nothing is held by {} (seq {})", printable(&args.key), stored.seq);
        return Err(Failure::new(Exit::Refused, why));
    };
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let (kind, done) = match relation {
        Relation::Posts => (Kind::Post, "is booked"),
        _ => (Kind::Void, "is freed"),
    };
    let name = kind.as_str_name().to_lowercase();
    let link = Link { relation: relation.into(), key: args.key.clone(), content_hash: stored.content_hash };
    let entry = v1::Entry {
        key: format!("{name}-{:032x}", rand::rng().random::<u128>()),
        kind: kind.into(),
        business_date: journal.business_date,
        postings: if relation == Relation::Posts { left.postings } else { Vec::new() },
        link: Some(Box::new(link)),
        ..v1::Entry::default()
    };
    let receipt = append_one(&client, &args.journal, entry).await?;
    if args.json {
        return print(&to_json(&receipt, RECEIPT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    print(&format!("what was left of {} {done} by seq {}", printable(&args.key), receipt.seq))
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let holds = client.holds(&args.journal, args.account.as_deref()).await?;
    if args.json {
        let mut lines = holds.iter().map(|hold| to_json(hold, HOLD));
        return lines.try_for_each(|line| print(&line.map_err(|error| Failure::failed(error.to_string()))?));
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let columns = [
        Column::Number("seq"),
        Column::Text("key"),
        Column::Text("expires on"),
        Column::Text("account"),
        Column::Text("side"),
        Column::Number("left"),
        Column::Text("currency"),
    ];
    let row = |hold: &v1::Hold, posting: &v1::Posting| {
        vec![
            hold.seq.to_string(),
            hold.key.clone(),
            if hold.expires_on.is_empty() { "-".to_owned() } else { hold.expires_on.clone() },
            posting.account.clone(),
            if posting.side() == Side::Debit { "debit" } else { "credit" }.to_owned(),
            format_amount(posting.amount.into(), digits_of(&journal, &posting.currency)),
            posting.currency.clone(),
        ]
    };
    let rows = holds.iter().flat_map(|hold| hold.postings.iter().map(|posting| row(hold, posting)));
    print(&table(&columns, &rows.collect::<Vec<_>>()))
}
