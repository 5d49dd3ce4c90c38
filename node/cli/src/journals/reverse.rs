//! `tercet reverse`: undoes a payment, or gives it back.
//!
//! Invariant: doing it twice makes one entry. What is undone already in the way that is asked for is answered with the receipt of the
//! entry that has done it.

use clap::Args;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Consistency, Link};

use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::once::{self, append, append_named, parse_date, show};
use crate::common::output::{hex, printable, warn_if_odd};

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
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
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
    warn_if_odd(&args.key);
    let stored = once::get(&client, &args.journal, By::Key(args.key.clone())).await?;
    ensure_reversible(&stored, &args.key)?;
    let relation = if args.is_return { Relation::Returns } else { Relation::Reverses };
    let receipt = match stored.undone.as_ref().filter(|undone| undone.left.is_empty()) {
        Some(undone) => {
            let earlier = once::get(&client, &args.journal, By::Seq(undone.by_seq)).await?;
            ensure_same(&earlier, relation, &args)?;
            once::receipt_of(&client, &args.journal, earlier).await?
        }
        None => {
            let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
            let entry =
                reversal_of(&stored, args.business_date.as_ref().unwrap_or(&journal.business_date), relation);
            append_named(&client, entry, |entry| append(&client, &args.journal, entry)).await?
        }
    };
    let (key, how, journal) = (printable(&args.key), participle(relation), printable(&args.journal));
    show(
        &receipt,
        args.json,
        &format!("{key} (seq {}) is {how} by seq {} of {journal}", stored.seq, receipt.seq),
    )
}

fn participle(relation: Relation) -> &'static str {
    if relation == Relation::Returns { "returned" } else { "reversed" }
}

/// A reversal is no return, and one on another date lies in other positions.
fn ensure_same(earlier: &v1::StoredEntry, relation: Relation, args: &ReverseArgs) -> Result<(), Failure> {
    let entry = earlier.entry.clone().unwrap_or_default();
    let (done, date) = (entry.link.unwrap_or_default().relation(), entry.business_date);
    if done == relation && args.business_date.as_ref().is_none_or(|asked| *asked == date) {
        return Ok(());
    }
    let why = format!(
        "nothing is left of {}: it was {} with business date {date}",
        printable(&args.key),
        participle(done)
    );
    Err(Failure::refused(
        Refusal::new(Reason::ReversedAlready, "", why).with("by_seq", earlier.seq.to_string()),
    ))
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
