//! `tercet reverse`: undoes a payment, or gives it back.
//!
//! Invariant: doing it twice makes one entry. What is undone already is answered with the receipt of the entry that has done it.

use clap::Args;
use tercet_proto::json::to_json;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Consistency, Link};

use super::account::append_one;
use super::connect::EndpointArgs;
use super::exit::{Exit, Failure};
use super::output::{hex, print, printable};

/// Full name of [`v1::Receipt`].
const RECEIPT: &str = "tercet.v1.Receipt";
/// How many digits of the payment's content hash are in the reversal's key.
const HASH_DIGITS: usize = 32;

/// Arguments of `tercet reverse`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet reverse --journal interbank --key ord-29401
  tercet reverse --journal interbank --key ord-29401 --return

Undoes what earlier returns have left of the entry. A part is given back with `tercet append`: a REVERSAL entry whose link says RETURNS.")]
pub(crate) struct ReverseArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The key of the payment
    #[arg(long, value_name = "KEY")]
    key: String,
    /// Marks it as a return of the payment (pacs.004) instead of a reversal
    #[arg(long = "return")]
    is_return: bool,
    /// The business date to book it on: the present one, or the one before while its late session is open
    #[arg(long, value_name = "YYYY-MM-DD")]
    business_date: Option<String>,
    /// Prints the receipt as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Reverses a payment.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn reverse(args: ReverseArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let by = Some(v1::get_entry_request::By::Key(args.key.clone()));
    let find = |by| v1::GetEntryRequest { journal: args.journal.clone(), by, ..Default::default() };
    let stored = client.get_entry(find(by)).await?;
    ensure_reversible(&stored, &args.key)?;
    let undone = stored.undone.as_ref().filter(|undone| undone.left.is_empty());
    let entry = match undone {
        // The same entry again gets the receipt that it got first.
        Some(undone) => {
            let by = Some(v1::get_entry_request::By::Seq(undone.by_seq));
            client.get_entry(find(by)).await?.entry.unwrap_or_default()
        }
        None => {
            let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
            let relation = if args.is_return { Relation::Returns } else { Relation::Reverses };
            reversal_of(&stored, args.business_date.as_ref().unwrap_or(&journal.business_date), relation)
        }
    };
    let receipt = append_one(&client, &args.journal, entry).await?;
    if args.json {
        return print(&to_json(&receipt, RECEIPT).map_err(|error| Failure::failed(error.to_string()))?);
    }
    let (key, how) =
        (printable(&args.key), if receipt.replayed { "was reversed before" } else { "is reversed" });
    print(&format!("{key} (seq {}) {how} by seq {} of {}", stored.seq, receipt.seq, printable(&args.journal)))
}

fn ensure_reversible(stored: &v1::StoredEntry, key: &str) -> Result<(), Failure> {
    let kind = stored.entry.as_ref().map_or(Kind::Unspecified, v1::Entry::kind);
    let why = match kind {
        _ if stored.refused.is_some() => "was refused, and has no effect".to_owned(),
        Kind::Payment | Kind::Adjustment | Kind::Post => return Ok(()),
        _ => format!("is a {}: only payments, adjustments and posts can be reversed", kind.as_str_name()),
    };
    Err(Failure::new(Exit::Refused, format!("{} (seq {}) {why}", printable(key), stored.seq)))
}

/// The entry that undoes what is left of another one.
pub fn reversal_of(stored: &v1::StoredEntry, business_date: &str, relation: Relation) -> v1::Entry {
    let target = stored.entry.clone().unwrap_or_default();
    let mirrored = |posting: &v1::Posting| v1::Posting {
        side: if posting.side() == Side::Debit { Side::Credit } else { Side::Debit }.into(),
        ..posting.clone()
    };
    let left = stored.undone.as_ref().map_or(&target.postings, |undone| &undone.left);
    let hash = hex(&stored.content_hash);
    let hash = hash.get(..HASH_DIGITS).unwrap_or(&hash);
    let what = if relation == Relation::Returns { "return" } else { "reverse" };
    v1::Entry {
        key: format!("{what}-{}-{hash}", business_date.replace('-', "")),
        kind: Kind::Reversal.into(),
        business_date: business_date.to_owned(),
        postings: left.iter().map(mirrored).collect(),
        references: target.references,
        link: Some(Box::new(Link {
            relation: relation.into(),
            key: target.key,
            content_hash: stored.content_hash.clone(),
        })),
        ..v1::Entry::default()
    }
}
