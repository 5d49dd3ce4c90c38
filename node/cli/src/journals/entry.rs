//! `tercet entry`: one entry by its key or seq, with what has become of it.

use clap::Args;
use tercet_clearing::holds::{booked_as, fate_of, fill, hold_of};
use tercet_ledger::payment::Parties;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;

use crate::common::books::EntryName;
use crate::common::books::digits_of;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::frozen::json_of;
use crate::common::once;
use crate::common::output::{Column, counted, hex, print, printable, table, utc};
use crate::money::format_amount;

/// Arguments of `tercet entry`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet entry ord-1 --journal interbank
  tercet entry --seq 17 --journal interbank --json

Also shows what reversals and returns have undone of the entry, and whether a hold is open, posted, voided or expired. `tercet find` looks
for a UETR or another reference. The exit code is 3 if there is no such entry.")]
pub(crate) struct EntryArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    #[command(flatten)]
    name: EntryName,
    /// Prints the protobuf JSON of tercet.v1.StoredEntry
    #[arg(long)]
    json: bool,
}

/// Shows an entry.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn entry(client: Client, args: EntryArgs) -> Result<(), Failure> {
    let mut stored = once::get(&client, &args.journal, args.name.by()).await?;
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    if booked_as(&stored, Kind::Hold).is_some() {
        stored.fate = Some(fate_of(&client, &args.journal, &stored).await?);
    }
    if args.json {
        return print(&json_of(&stored, "StoredEntry")?);
    }
    if let Some(hold) = hold_of(&client, &args.journal, &stored).await? {
        fill(&mut stored, &v1::Entry { references: hold.references, ..Default::default() });
    }
    print(&describe(&stored, &journal)?)
}

/// The business date in which an entry is booked. In a journal without sessions that is its own.
pub(crate) fn date_of(stored: &v1::StoredEntry) -> &str {
    match (stored.accounting_date.as_str(), &stored.entry) {
        ("", Some(entry)) => &entry.business_date,
        (date, _) => date,
    }
}

/// Whether it is booked, or why not.
pub(crate) fn result_of(stored: &v1::StoredEntry) -> String {
    stored
        .refused
        .as_ref()
        .map_or_else(|| "booked".to_owned(), |refusal| format!("refused: {}", refusal.reason))
}

fn describe(stored: &v1::StoredEntry, journal: &v1::Journal) -> Result<String, Failure> {
    let entry = stored.entry.clone().unwrap_or_default();
    let references = entry.references.clone().unwrap_or_default();
    let link = entry.link.as_ref().map(|link| format!("{} {}", link.relation().as_str_name(), link.key));
    let payload = counted(entry.payload.len() as u64, "byte", "bytes");
    let body = entry.body.clone().map(|body| v1::Entry { body: Some(body), ..Default::default() });
    let undone = stored.undone.as_ref().map(|undone| {
        let how = if undone.left.is_empty() { "wholly" } else { "in part" };
        format!("{how}, last by seq {}", undone.by_seq)
    });
    let has_sessions = !stored.accounting_date.is_empty();
    let facts = [
        ("seq", stored.seq.to_string()),
        ("key", entry.key.clone()),
        ("kind", entry.kind().as_str_name().to_owned()),
        ("result", result_of(stored)),
        ("business date", entry.business_date.clone()),
        ("accounting date", stored.accounting_date.clone()),
        ("session", if has_sessions { stored.session.to_string() } else { String::new() }),
        ("recorded at", utc(stored.recorded_at_us)),
        ("author", stored.author.clone()),
        ("message id", references.message_id),
        ("instruction id", references.instruction_id),
        ("end-to-end id", references.end_to_end_id),
        ("transaction id", references.transaction_id),
        ("sender's ClrSysRef", references.clearing_system_reference),
        ("UETR", references.uetr),
        ("link", link.unwrap_or_default()),
        ("body", body.map(|body| json_of(&body, "Entry")).transpose()?.unwrap_or_default()),
        ("payload", if entry.payload.is_empty() { String::new() } else { payload }),
        ("expires on", entry.expires_on.clone()),
        ("hold", stored.fate.as_ref().map(describe_fate).unwrap_or_default()),
        ("undone", undone.unwrap_or_default()),
        ("entry hash", hex(&stored.entry_hash)),
        ("chain hash", hex(&stored.chain_hash)),
    ];
    let given = facts.iter().filter(|(_, value)| !value.is_empty());
    let mut lines: Vec<String> =
        given.map(|(name, value)| format!("{name:<17}{}", printable(value))).collect();
    if !entry.postings.is_empty() {
        lines.push(format!("\n{}", postings_table(&entry.postings, journal)));
    }
    if let Some(undone) = stored.undone.as_ref().filter(|undone| !undone.left.is_empty()) {
        lines.push(format!("\nnot undone:\n{}", postings_table(&undone.left, journal)));
    }
    Ok(lines.join("\n"))
}

/// What has become of a hold.
pub(crate) fn describe_fate(fate: &v1::Fate) -> String {
    let state = match fate.state() {
        State::Open => "open".to_owned(),
        State::Posted => format!("posted by seq {}", fate.by_seq),
        State::Voided if fate.timed_out => format!("voided by seq {} because it timed out", fate.by_seq),
        State::Voided => format!("voided by seq {}", fate.by_seq),
        State::Expired => "expired".to_owned(),
        State::Ended | State::Unspecified => "ended".to_owned(),
    };
    if fate.partly_posted() { format!("{state}, after a part of it had been posted") } else { state }
}

/// The amount of a payment in each currency.
pub(crate) fn amount_paid(parties: &Parties<'_>, journal: &v1::Journal) -> String {
    let shown = |(code, sum): ([u8; 3], i128)| amount_of(sum, &String::from_utf8_lossy(&code), journal);
    Vec::from_iter(parties.amount().into_iter().map(shown)).join(", ")
}

/// A posting's amount. One in a currency that the journal does not know can only be given in minor units.
pub(crate) fn amount_of(minor: i128, currency: &str, journal: &v1::Journal) -> String {
    let is_known = journal.currencies.iter().any(|known| known.code == currency);
    let unit = if is_known { "" } else { " minor units of" };
    format!("{}{unit} {currency}", format_amount(minor, digits_of(journal, currency)))
}

fn postings_table(postings: &[v1::Posting], journal: &v1::Journal) -> String {
    let row = |posting: &v1::Posting| {
        let amount = amount_of(posting.amount.into(), &posting.currency, journal);
        vec![posting.account.clone(), posting.side().as_str_name().to_owned(), amount]
    };
    let columns = [Column::Text("account"), Column::Text("side"), Column::Number("amount")];
    table(&columns, &postings.iter().map(row).collect::<Vec<_>>())
}
