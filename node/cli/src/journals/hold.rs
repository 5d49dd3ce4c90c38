//! `tercet hold`: shows what is reserved, books it, or frees it.
//!
//! Invariant: doing it twice makes one entry. A hold that has ended in the way that is asked for is answered with the receipt of the entry that
//! has ended it.

use clap::{Args, Subcommand};
use futures::{Stream, TryStreamExt, stream};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Consistency, Link};

use crate::common::books::digits_of;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::listing::{print_json, print_table};
use crate::common::once::{self, append, append_named, show};
use crate::common::output::{Column, hex, printable, table, warn_if_odd};
use crate::money::format_amount;

/// Full name of [`v1::Hold`].
const HOLD: &str = "tercet.v1.Hold";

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

A repetition prints the first result. A hold that has ended in another way is refused, with its fate: posted, voided or expired.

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
    let OneArgs { journal, key, json, .. } = &args;
    warn_if_odd(key);
    let stored = once::get(&client, journal, By::Key(key.clone())).await?;
    let held = stored.entry.clone().unwrap_or_default();
    let refuse = |reason, why: &str| {
        let why = format!("nothing is held by {} (seq {}): {why}", printable(key), stored.seq);
        Err(Failure::refused(Refusal::new(reason, "", why)))
    };
    if held.kind() != Kind::Hold || stored.refused.is_some() {
        return refuse(Reason::TargetKind, "it is no hold, or was refused");
    }
    let kind = if relation == Relation::Posts { Kind::Post } else { Kind::Void };
    let own_key = format!("{}-{:.32}", kind.as_str_name().to_lowercase(), hex(&stored.content_hash));
    // A node of an older version tells no fate.
    let left = match stored.fate.unwrap_or_default().state() {
        State::Open | State::Unspecified => left_of(&client, journal, stored.seq, &held).await?,
        _ => None,
    };
    let receipt = if let Some(left) = left {
        let link =
            Link { relation: relation.into(), key: key.clone(), content_hash: stored.content_hash.clone() };
        let entry = v1::Entry {
            key: own_key,
            kind: kind.into(),
            business_date: client.get_journal(journal, Consistency::Linearizable).await?.business_date,
            postings: if kind == Kind::Post { left.postings } else { Vec::new() },
            link: Some(Box::new(link)),
            ..v1::Entry::default()
        };
        append_named(&client, entry, |entry| append(&client, journal, entry)).await?
    } else {
        let Some(end) = end_of(&client, journal, (&stored, &held), &own_key).await? else {
            return refuse(Reason::HoldExpired, "it has expired");
        };
        let ended_as = end.entry.as_ref().map_or(Kind::Unspecified, v1::Entry::kind);
        if ended_as != kind {
            let fate = if ended_as == Kind::Post { "posted" } else { "voided" };
            let why = format!("it was {fate}: what was left {} by seq {}", done(ended_as), end.seq);
            return refuse(Reason::HoldResolved, &why);
        }
        once::receipt_of(&client, journal, end).await?
    };
    show(
        &receipt,
        *json,
        &format!("what was left of {} {} by seq {}", printable(key), done(kind), receipt.seq),
    )
}

fn done(kind: Kind) -> &'static str {
    if kind == Kind::Post { "is booked" } else { "is freed" }
}

/// What is left of a hold, if anything is.
async fn left_of(
    client: &Client,
    journal: &str,
    seq: u64,
    held: &v1::Entry,
) -> Result<Option<v1::Hold>, Failure> {
    let account = held.postings.first().map(|posting| posting.account.as_str());
    let left = client.holds(journal, account).await?.into_iter().find(|hold| hold.seq == seq);
    // Of a hold with more than two postings, others may be left when the first is used up.
    if left.is_none() && held.postings.len() > 2 {
        return Ok(client.holds(journal, None).await?.into_iter().find(|hold| hold.seq == seq));
    }
    Ok(left)
}

fn is_about(entry: &v1::Entry, held: &v1::Entry) -> bool {
    entry.link.as_ref().is_some_and(|link| link.key == held.key)
}

/// The entry that has used up or freed a hold of which nothing is left. None: it has expired. Unless its fate names that entry or it has
/// `own_key`, it is looked up by the hold's key, or below level 2 by reading the journal from the hold on.
async fn end_of(
    client: &Client,
    journal: &str,
    (stored, held): (&v1::StoredEntry, &v1::Entry),
    own_key: &str,
) -> Result<Option<v1::StoredEntry>, Failure> {
    let fate = stored.fate.unwrap_or_default();
    if fate.state() == State::Expired {
        return Ok(None);
    }
    if fate.by_seq > 0 {
        return Ok(Some(once::get(client, journal, By::Seq(fate.by_seq)).await?));
    }
    let own = once::booked(client, journal, own_key).await?;
    if let Some(own) = own.filter(|own| own.entry.as_ref().is_some_and(|entry| is_about(entry, held))) {
        return Ok(Some(own));
    }
    // Without sessions, an entry does not say in which business date it lies.
    if fate.state() == State::Ended && !stored.accounting_date.is_empty() {
        let request = v1::FindEntriesRequest {
            journal: journal.to_owned(),
            references: vec![held.key.clone()],
            from_date: stored.accounting_date.clone(),
            ..Default::default()
        };
        match client.find_entries(&request, &|_| ()).await {
            Ok(found) => return end_among(stream::iter(found.entries.into_iter().map(Ok)), held).await,
            Err(ClientError::Refused(refusal))
                if matches!(refusal.reason, Reason::LevelRefused | Reason::MethodUnknown) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let request = v1::ReadRequest { journal: journal.to_owned(), from_seq: stored.seq, ..Default::default() };
    end_among(client.read(request), held).await
}

/// The entry that ends a hold, among entries in their order that include all those about it.
async fn end_among(
    mut entries: impl Stream<Item = Result<v1::StoredEntry, ClientError>> + Unpin,
    held: &v1::Entry,
) -> Result<Option<v1::StoredEntry>, Failure> {
    let sum =
        |entry: &v1::Entry| entry.postings.iter().map(|posting| i128::from(posting.amount)).sum::<i128>();
    let mut left = sum(held);
    while let Some(stored) = entries.try_next().await? {
        let Some(entry) = stored.entry.as_ref().filter(|_| stored.refused.is_none()) else { continue };
        if is_about(entry, held) {
            left -= sum(entry);
            if entry.kind() == Kind::Void || left == 0 {
                return Ok(Some(stored));
            }
        }
        if matches!(&entry.body, Some(Body::Cutoff(cutoff)) if !held.expires_on.is_empty() && cutoff.next > held.expires_on)
        {
            break;
        }
    }
    Ok(None)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    warn_if_odd(args.account.as_deref().unwrap_or_default());
    let holds = client.hold_listing(&args.journal, args.account.as_deref()).await?;
    if args.json {
        return print_json(&holds, HOLD);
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
    let rows = holds.rows.iter().flat_map(|hold| hold.postings.iter().map(|posting| row(hold, posting)));
    print_table(&holds, &table(&columns, &rows.collect::<Vec<_>>()))
}
