//! `tercet hold`: shows what is reserved, books it, or frees it.
//!
//! Invariant: doing it twice makes one entry. A hold that has ended in the way that is asked for is answered with the receipt of the entry that
//! has ended it.

use clap::{Args, Subcommand};
use tercet_clearing::Notice;
use tercet_clearing::counterparties::banks_for;
use tercet_clearing::holds::{HoldHistory, booked_as, fate_of};
use tercet_clearing::overrides::{Doubt, Finding};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Consistency, Link};

use crate::common::anyway::AnywayArgs;
use crate::common::books::digits_of;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{json_array, json_of};
use crate::common::incomplete::noting_recovery;
use crate::common::listing::{print_json, print_table};
use crate::common::once::{self, append, append_named, is_refused_as, show};
use crate::common::output::{Column, hex, notify, print, printable, table, utc, warn_if_odd};
use crate::journals::doubts::ensure_overridden;
use crate::journals::entry::{amount_paid, describe_fate};
use crate::journals::find::entries_table;
use crate::money::format_amount;

/// Full name of [`v1::Hold`].
const HOLD: &str = "tercet.v1.Hold";

/// Verbs of `tercet hold`.
#[derive(Debug, Subcommand)]
pub(crate) enum HoldCommand {
    /// Lists the holds that still reserve funds
    List(ListArgs),
    /// Shows what has become of a hold, with its POSTs and its VOID
    Show(ShowArgs),
    /// Books the funds that a hold still reserves
    Post(OneArgs),
    /// Releases the funds that a hold still reserves
    Void(OneArgs),
}

/// Arguments of `tercet hold post` and `tercet hold void`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet hold post --journal interbank hold-1
  tercet hold void --journal interbank hold-1

A repetition prints the first result. A hold that has ended in another way is refused, with its fate: posted, voided, timed out or
expired. `hold void` succeeds for a hold that has timed out, and says if a part of the hold was posted.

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
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints the receipt as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet hold show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet hold show --journal interbank hold-1
  tercet hold show --journal interbank hold-1 --json | jq .hold.fate

The exit code is 3 if no booked hold has this key.")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The hold's key
    #[arg(value_name = "KEY")]
    key: String,
    /// Prints one JSON object: the `hold` with its fate, its `entries`, and what is `open` as in `hold list`, or null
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
        HoldCommand::List(args) => {
            noting_recovery(args.endpoint.connect()?, |client| list(client, args)).await
        }
        HoldCommand::Show(args) => {
            noting_recovery(args.endpoint.connect()?, |client| show_hold(client, args)).await
        }
        HoldCommand::Post(args) => resolve(args, Relation::Posts).await,
        HoldCommand::Void(args) => resolve(args, Relation::Voids).await,
    }
}

fn nothing_held(reason: Reason, stored: &v1::StoredEntry, why: &str) -> Refusal {
    let key = stored.entry.as_ref().map_or("", |entry| &entry.key);
    Refusal::new(reason, "", format!("nothing is held by {} (seq {}): {why}", printable(key), stored.seq))
}

/// A booked hold, and what is left of it.
async fn get_hold(
    client: &Client,
    journal: &str,
    key: &str,
) -> Result<(v1::StoredEntry, Option<v1::Hold>), Failure> {
    warn_if_odd(key);
    let stored = once::get(client, journal, By::Key(key.to_owned())).await?;
    let Some(held) = booked_as(&stored, Kind::Hold) else {
        return Err(Failure::refused(nothing_held(
            Reason::TargetKind,
            &stored,
            "it is no hold, or was refused",
        )));
    };
    if stored.fate.as_ref().is_some_and(|fate| fate.state() != State::Open) {
        return Ok((stored, None));
    }
    let account = held.postings.first().map(|posting| posting.account.as_str());
    let mut left = client.holds(journal, account).await?.into_iter().find(|hold| hold.seq == stored.seq);
    // Of a hold with more than two postings, others may be left when the first is used up.
    if left.is_none() && held.postings.len() > 2 {
        left = client.holds(journal, None).await?.into_iter().find(|hold| hold.seq == stored.seq);
    }
    match left {
        Some(left) => Ok((stored, Some(left))),
        None => Ok((once::get(client, journal, By::Key(key.to_owned())).await?, None)),
    }
}

/// Books or frees what is left of a hold.
async fn resolve(args: OneArgs, relation: Relation) -> Result<(), Failure> {
    let overrides = args.anyway.given()?;
    let client = args.endpoint.connect()?;
    let OneArgs { journal: name, key, json, .. } = &args;
    let (mut stored, left) = get_hold(&client, name, key).await?;
    let journal = client.get_journal(name, Consistency::Linearizable).await?;
    let (kind, wanted, done) = match relation {
        Relation::Posts => (Kind::Post, State::Posted, "is booked"),
        _ => (Kind::Void, State::Voided, "is freed"),
    };
    let mut receipt = None;
    if let Some(left) = left {
        if left.timeout_suspended {
            let finding = Finding {
                doubt: Doubt::InheritedHold,
                subject: format!("the {} of the hold {}", kind.as_str_name(), hex(&stored.content_hash)),
                message: "this hold is from before a takeover or a restore: its POST or VOID may be among the lost entries".to_owned(),
            };
            ensure_overridden(&client, &journal, &overrides, &[finding]).await?;
        }
        let link =
            Link { relation: relation.into(), key: key.clone(), content_hash: stored.content_hash.clone() };
        let entry = v1::Entry {
            key: format!("{}-{:.32}", kind.as_str_name().to_lowercase(), hex(&stored.content_hash)),
            kind: kind.into(),
            business_date: journal.business_date.clone(),
            postings: if kind == Kind::Post { left.postings } else { Vec::new() },
            link: Some(Box::new(link)),
            ..v1::Entry::default()
        };
        match append_named(&client, entry, |entry| append(&client, name, entry)).await {
            // Somebody else, or its time-out, has just ended it.
            Err(error) if is_refused_as(&error, Reason::HoldResolved) => {}
            appended => receipt = Some(appended?),
        }
        stored.fate = None;
    }
    let read_fate = async {
        if stored.fate.is_none() {
            stored = once::get(&client, name, By::Key(key.clone())).await?;
        }
        fate_of(&client, name, &stored).await
    };
    let fate = read_fate.await.map_err(|error| match &receipt {
        Some(own) => Failure::new(
            Exit::InPart,
            format!("seq {} is appended, but the hold cannot be read; repeat the command: {error}", own.seq),
        ),
        None => error.into(),
    })?;
    if fate.state() != wanted {
        return Err(other_fate(&stored, &fate));
    }
    let receipt = match receipt {
        Some(own) => own,
        None => receipt_of_end(&client, name, &fate).await?,
    };
    if fate.partly_posted() {
        notify(
            Notice::PartlyPosted,
            "a part of this hold had been posted, and stays booked: `tercet hold show` tells how much",
        );
    }
    let cause = if fate.timed_out { " because it timed out" } else { "" };
    show(
        &receipt,
        *json,
        &format!("what was left of {} {done} by seq {}{cause}", printable(key), receipt.seq),
    )
}

/// The refusal for a hold that has not ended as was asked. Its metadata is that of a node's refusal.
fn other_fate(stored: &v1::StoredEntry, fate: &v1::Fate) -> Failure {
    let (reason, verb) = match fate.state() {
        State::Expired => (Reason::HoldExpired, "has"),
        State::Posted | State::Voided => (Reason::HoldResolved, "was"),
        _ => return Failure::failed("something is still left of the hold: see `tercet hold show`"),
    };
    let mut refusal = nothing_held(reason, stored, &format!("it {verb} {}", describe_fate(fate)))
        .with("fate", fate.state().as_str_name())
        .with("timed_out", fate.timed_out.to_string());
    if fate.by_seq > 0 {
        refusal = refusal.with("by_seq", fate.by_seq.to_string());
    }
    if let Some(partly_posted) = fate.partly_posted {
        refusal = refusal.with("partly_posted", partly_posted.to_string());
    }
    Failure::refused(refusal)
}

/// The receipt of the entry that has ended a hold. That of a time-out has no attestation: a writer may not send its key again.
async fn receipt_of_end(client: &Client, journal: &str, fate: &v1::Fate) -> Result<v1::Receipt, Failure> {
    let end = once::get(client, journal, By::Seq(fate.by_seq)).await?;
    if !fate.timed_out {
        return Ok(once::receipt_of(client, journal, end).await?);
    }
    Ok(v1::Receipt {
        journal: journal.to_owned(),
        seq: end.seq,
        key: end.entry.unwrap_or_default().key,
        entry_hash: end.entry_hash,
        chain_hash: end.chain_hash,
        content_hash: end.content_hash,
        recorded_at_us: end.recorded_at_us,
        accounting_date: end.accounting_date,
        session: end.session,
        replayed: true,
        ..Default::default()
    })
}

async fn show_hold(client: Client, args: ShowArgs) -> Result<(), Failure> {
    let (mut stored, left) = get_hold(&client, &args.journal, &args.key).await?;
    let history = HoldHistory::read(&client, &args.journal, &stored).await?;
    let open = left.filter(|_| history.is_open());
    stored.fate = Some(history.fate);
    if args.json {
        let (hold, entries) =
            (json_of(&stored, "StoredEntry")?, json_array(&history.entries, "StoredEntry")?);
        let open = open.map_or(Ok("null".to_owned()), |open| json_of(&open, "Hold"))?;
        return print(&format!(r#"{{"hold":{hold},"entries":{entries},"open":{open}}}"#));
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let held = stored.entry.clone().unwrap_or_default();
    let banks = banks_for(&client, &args.journal, std::slice::from_ref(&stored)).await?;
    let amount = |postings: &[v1::Posting]| {
        amount_paid(
            &banks.parties(&v1::Entry { postings: postings.to_vec(), ..Default::default() }),
            &journal,
        )
    };
    let end = history.entries.iter().find(|end| end.seq == history.fate.by_seq);
    let own_timeout = match &held.body {
        Some(v1::entry::Body::Hold(terms)) => Some(format!("{}s", terms.timeout_seconds)),
        _ => None,
    };
    let facts = [
        ("hold", Some(held.key)),
        ("state", Some(describe_fate(&history.fate))),
        ("reserved", Some(amount(&held.postings))),
        (
            "posted",
            Some(if history.posted.is_empty() { "nothing".to_owned() } else { amount(&history.posted) }),
        ),
        ("left", open.as_ref().map(|open| amount(&open.postings))),
        ("placed at", Some(time_text(stored.recorded_at_us))),
        ("expires on", Some(held.expires_on).filter(|date| !date.is_empty())),
        ("time-out", own_timeout),
        ("times out", open.as_ref().map(timeout_text)),
        ("ended at", end.map(|end| time_text(end.recorded_at_us))),
    ];
    let lines =
        facts.into_iter().filter_map(|(name, value)| Some(format!("{name:<12}{}\n", printable(&value?))));
    let entries = [vec![stored], history.entries].concat();
    let entries = entries_table(&entries, &journal, &banks);
    print(&format!("{}\n{entries}", String::from_iter(lines)))?;
    explain_suspension(open.as_slice())
}

/// A time to the second. 0 stands for none.
fn time_text(at_us: i64) -> String {
    if at_us <= 0 { "-".to_owned() } else { utc(at_us - at_us % 1_000_000) }
}

fn timeout_text(hold: &v1::Hold) -> String {
    match hold.times_out_at_us {
        _ if hold.timeout_suspended => "suspended".to_owned(),
        0 => "never".to_owned(),
        at_us => time_text(at_us),
    }
}

fn explain_suspension(holds: &[v1::Hold]) -> Result<(), Failure> {
    if holds.iter().any(|hold| hold.timeout_suspended) {
        print(
            "suspended: the hold's POST may be among the entries that a takeover or a restore has lost. It times out after \
             `tercet salvage` has finished the recovery, or after `tercet journal amend --release-inherited-holds`",
        )?;
    }
    Ok(())
}

async fn list(client: Client, args: ListArgs) -> Result<(), Failure> {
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
        Column::Text("placed at"),
        Column::Text("times out"),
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
            time_text(hold.recorded_at_us),
            timeout_text(hold),
        ]
    };
    let rows = holds.rows.iter().flat_map(|hold| hold.postings.iter().map(|posting| row(hold, posting)));
    print_table(&holds, &table(&columns, &rows.collect::<Vec<_>>()))?;
    explain_suspension(&holds.rows)
}
