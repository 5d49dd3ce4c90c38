//! `tercet reverse`: undoes a payment, or gives it back.
//!
//! Invariant: doing it twice makes one entry. What is undone already in the way that is asked for is answered with the receipt of the
//! entry that has done it.

mod part;

use clap::Args;
use tercet_clearing::holds::{HoldHistory, booked_as, hold_of};
use tercet_proto::client::Client;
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
  tercet reverse --journal interbank --key ord-29401 --amount 25.00 --refund-key refund-7

Undoes what earlier returns have left of the entry, with its fee. The key of a hold that has ended stands for all its POSTs. They are undone
together, and each gets its own receipt.

With --amount, that much goes back from the payee to the payer, and the fee stays paid. The same command again books nothing, so a second
refund of the same amount needs a --refund-key of its own.")]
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
    /// Returns only so much, such as 25.00. All returns together cannot exceed the payment
    #[arg(long, value_name = "AMOUNT", allow_hyphen_values = true)]
    amount: Option<String>,
    /// Names this refund for good, so that it is booked only once [default: derived from the payment and the amount]
    #[arg(long, value_name = "KEY", requires = "amount")]
    refund_key: Option<String>,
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
    let targets = targets(&client, &args, stored).await?;
    if let Some(amount) = &args.amount {
        return Box::pin(part::refund(&client, &args, &targets, amount)).await;
    }
    let relation = if args.is_return { Relation::Returns } else { Relation::Reverses };
    let (undone, due): (Vec<_>, Vec<_>) = targets
        .into_iter()
        .partition(|target| target.undone.as_ref().is_some_and(|undone| undone.left.is_empty()));
    let (mut done, mut conflict) = (Vec::new(), None);
    for target in undone {
        let by_seq = target.undone.map_or(0, |undone| undone.by_seq);
        let earlier = once::get(&client, &args.journal, By::Seq(by_seq)).await?;
        match ensure_same(&earlier, relation, &args) {
            Ok(()) => done.push((target.seq, once::receipt_of(&client, &args.journal, earlier).await?)),
            Err(failure) => conflict = Some(failure),
        }
    }
    if !due.is_empty() {
        let receipts = undo(&client, &args, &due, relation).await?;
        done.extend(due.iter().map(|target| target.seq).zip(receipts));
    }
    if let Some(failure) = conflict.filter(|_| done.is_empty()) {
        return Err(failure);
    }
    let (key, how, journal) = (printable(&args.key), participle(relation), printable(&args.journal));
    done.iter().try_for_each(|(seq, receipt)| {
        show(receipt, args.json, &format!("{key} (seq {seq}) is {how} by seq {} of {journal}", receipt.seq))
    })
}

/// The entries that have moved a payment's money: itself, or the POSTs of a hold.
async fn targets(
    client: &Client,
    args: &ReverseArgs,
    stored: v1::StoredEntry,
) -> Result<Vec<v1::StoredEntry>, Failure> {
    let Some(hold) = booked_as(&stored, Kind::Hold) else {
        ensure_reversible(&stored, &args.key)?;
        let hold = hold_of(client, &args.journal, &stored).await?;
        return Ok(vec![with_references(stored, hold.as_ref())]);
    };
    let history = HoldHistory::read(client, &args.journal, &stored).await?;
    if history.is_open() || history.posted.is_empty() {
        let why = if history.is_open() {
            "that is still open: `tercet hold void` frees what is left, and then its POSTs can be reversed"
        } else {
            "that has ended with nothing posted, so there is nothing to reverse"
        };
        return Err(Failure::new(
            Exit::Refused,
            format!("{} (seq {}) is a HOLD {why}", printable(&args.key), stored.seq),
        ));
    }
    let mut posts = Vec::new();
    for post in history.posts() {
        // Only GetEntry tells what is undone of it.
        posts.push(with_references(once::get(client, &args.journal, By::Seq(post.seq)).await?, Some(hold)));
    }
    Ok(posts)
}

/// A POST with its hold's references, for its reversal to copy. An `instruction_id` that the POST lacks would count as a return's own id.
fn with_references(mut post: v1::StoredEntry, hold: Option<&v1::Entry>) -> v1::StoredEntry {
    if let Some((entry, held)) = post.entry.as_mut().zip(hold.and_then(|hold| hold.references.clone())) {
        entry
            .references
            .get_or_insert_default()
            .fill_from(v1::References { instruction_id: String::new(), ..held });
    }
    post
}

/// Undoes all of the targets, or none.
async fn undo(
    client: &Client,
    args: &ReverseArgs,
    targets: &[v1::StoredEntry],
    relation: Relation,
) -> Result<Vec<v1::Receipt>, Failure> {
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let date = args.business_date.as_ref().unwrap_or(&journal.business_date);
    let entries: Vec<_> = targets.iter().map(|target| reversal_of(target, date, relation)).collect();
    if let [only] = &entries[..] {
        return Ok(vec![
            append_named(client, only.clone(), |entry| append(client, &args.journal, entry)).await?,
        ]);
    }
    Ok(client
        .append(v1::AppendRequest { journal: journal.name, entries, ..Default::default() })
        .await?
        .receipts)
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
    let mut references = target.references;
    if let Some(ids) = references.as_mut().filter(|_| relation == Relation::Returns) {
        // It would be the return's own id, which a payment has once.
        ids.instruction_id.clear();
    }
    v1::Entry {
        key: format!("{what}-{}-{hash}", business_date.replace('-', "")),
        kind: Kind::Reversal.into(),
        business_date: business_date.to_owned(),
        postings: left.iter().map(mirrored).collect(),
        references,
        link: Some(Box::new(Link {
            relation: relation.into(),
            key: target.key,
            content_hash: stored.content_hash.clone(),
        })),
        ..v1::Entry::default()
    }
}
