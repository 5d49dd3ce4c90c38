//! `tercet find`: entries by UETR, end-to-end id, transaction id or key.
//!
//! Invariant: every answer names the dates that were searched, and the references that no entry has. Without dates, a UETR that a bank has
//! paid is never missing.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tercet_clearing::counterparties::{banks_for, parties};
use tercet_clearing::holds::{booked_as, fate_of, linked_key, linking_to};
use tercet_clearing::participants::Banks;
use tercet_ledger::payment::Purpose;
use tercet_proto::client::{Client, ClientError, Found, Progress};
use tercet_proto::limits::{DEFAULT_FIND_DATES, MAX_FIND_REFERENCES, UETR_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;

use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::frozen::{check_period, describe_period, json_array, json_of, progress};
use crate::common::once::{self, is_refused_as, parse_date};
use crate::common::output::{Column, counted, print, table};
use crate::journals::entry::{amount_paid, date_of, describe_fate, result_of};

const LOOKUPS_IN_FLIGHT: usize = 32;

/// Arguments of `tercet find`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet find eb6305c9-1f7f-49de-aed0-16487c27b42d --journal interbank
  tercet find E2E-7 TX-8 --journal interbank --from 2026-01-01 --to 2026-03-31 --json

A reference is compared with UETRs, end-to-end ids, transaction ids, keys and the keys in links, so a payment's key also finds its returns.
A hold comes with its POSTs and its VOID, and with what has become of it.
Refused entries are shown, too. The exit code is 0 also if nothing is found.")]
pub(crate) struct FindArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// Up to 1,000 references
    #[arg(value_name = "REFERENCE", required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    references: Vec<String>,
    /// The first date; without it the last 30 business dates are searched, and the date of each UETR
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    from: Option<String>,
    /// The last date; without it the journal's business date
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    to: Option<String>,
    /// Prints one JSON object: `period`, `entries` as `tercet read` has them, and the references that are `missing`
    #[arg(long)]
    json: bool,
}

/// Shows the entries that have one of the references.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn find(client: Client, args: FindArgs) -> Result<(), Failure> {
    if args.references.len() > MAX_FIND_REFERENCES {
        let count = args.references.len();
        return Err(Failure::input(format!("{count} references are more than {MAX_FIND_REFERENCES}")));
    }
    check_period(args.from.as_deref(), args.to.as_deref())?;
    let asked: BTreeSet<String> = args.references.iter().flat_map(|one| spellings(one)).collect();
    let (mut period, mut entries) = (None::<v1::Period>, BTreeMap::new());
    for references in Vec::from_iter(asked).chunks(MAX_FIND_REFERENCES) {
        let from_date = args.from.clone().unwrap_or_default();
        let to_date =
            period.as_ref().map(|first| first.to_date.clone()).or(args.to.clone()).unwrap_or_default();
        let (journal, references) = (args.journal.clone(), references.to_vec());
        let request =
            v1::FindEntriesRequest { journal, references, from_date, to_date, ..Default::default() };
        let mut found = Box::pin(search(&client, request.clone(), &progress(args.json))).await?;
        if args.from.is_none() && args.to.is_none() {
            for date in earlier_dates(&client, &request, &found.period).await? {
                let earlier =
                    v1::FindEntriesRequest { from_date: date.clone(), to_date: date, ..request.clone() };
                found.entries.extend(Box::pin(search(&client, earlier, &progress(args.json))).await?.entries);
            }
        }
        period.get_or_insert(found.period);
        entries.extend(found.entries.into_iter().map(|stored| (stored.seq, stored)));
    }
    let found = Found { period: period.unwrap_or_default(), entries: entries.into_values().collect() };
    let missing = missing(&args.references, &found.entries);
    if args.json {
        let (period, entries) =
            (json_of(&found.period, "Period")?, json_array(&found.entries, "StoredEntry")?);
        return print(&format!(r#"{{"period":{period},"entries":{entries},"missing":{}}}"#, json!(missing)));
    }
    let searched = describe_period(&found.period);
    if found.entries.is_empty() {
        return print(&format!("no entry found in {searched}; --from and --to choose other dates"));
    }
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let banks = banks_for(&client, &args.journal, &found.entries).await?;
    print(&entries_table(&found.entries, &journal, &banks))?;
    for (seq, fate) in found.entries.iter().filter_map(|stored| Some((stored.seq, stored.fate.as_ref()?))) {
        print(&format!("the hold with seq {seq} is {}", describe_fate(fate)))?;
    }
    let is_earlier =
        |stored: &v1::StoredEntry| args.from.is_none() && date_of(stored) < found.period.from_date.as_str();
    let searched =
        if found.entries.iter().any(is_earlier) { format!("{searched}, or before") } else { searched };
    print(&format!("{} found in {searched}", counted(found.entries.len() as u64, "entry", "entries")))?;
    missing.iter().try_for_each(|reference| print(&format!("no entry has {}", quote(reference))))
}

/// The dates before a period on which a bank has paid one of the references as a UETR.
async fn earlier_dates(
    client: &Client,
    request: &v1::FindEntriesRequest,
    period: &v1::Period,
) -> Result<BTreeSet<String>, ClientError> {
    let references = Vec::from_iter(request.references.iter().filter(|it| is_uuid(it)).cloned());
    if references.is_empty() || period.dates.len() < DEFAULT_FIND_DATES {
        return Ok(BTreeSet::new());
    }
    let by_name = v1::FindEntriesRequest { references, by_name: true, ..request.clone() };
    let found = client.find_entries(&by_name, &|_| {}).await?.entries;
    Ok(found
        .iter()
        .map(|stored| date_of(stored).to_owned())
        .filter(|date| *date < period.from_date)
        .collect())
}

/// The entries with the references, and those that belong to a held payment with them. They are in no order, and may repeat.
async fn search(
    client: &Client,
    request: v1::FindEntriesRequest,
    progress: Progress<'_>,
) -> Result<Found, ClientError> {
    let following = v1::FindEntriesRequest { follow_holds: true, ..request.clone() };
    let (Found { period, mut entries }, is_followed) = match client.find_entries(&following, progress).await {
        Err(error) if is_refused_as(&error, Reason::RequestTooLarge) => {
            (client.find_entries(&request, progress).await?, false)
        }
        found => (found?, true),
    };
    if period.dates.is_empty() {
        return Ok(Found { period, entries });
    }
    let (journal, dates) = (&request.journal, (period.from_date.as_str(), period.to_date.as_str()));
    let known = keys_of(&entries, Kind::Hold);
    if !is_followed {
        entries.extend(linking_to(client, journal, &known, dates).await?);
    }
    if !request.from_date.is_empty() {
        // A POST of the period may have left its references to a hold of an earlier date, which a node before 0.5.0 does not follow.
        let before = v1::FindEntriesRequest {
            from_date: String::new(),
            to_date: period.from_date.clone(),
            ..request.clone()
        };
        let mut earlier = client.find_entries(&before, progress).await?.entries;
        let linking = linking_to(client, journal, &(&keys_of(&earlier, Kind::Hold) - &known), dates).await?;
        let linked: BTreeSet<&str> = linking.iter().filter_map(linked_key).collect();
        earlier.retain(|stored| stored.entry.iter().any(|entry| linked.contains(entry.key.as_str())));
        entries.extend(earlier.into_iter().chain(linking));
    }
    // The key of a hold finds the returns of its POSTs.
    let is_of_named_hold = |stored: &&v1::StoredEntry| {
        request.references.iter().any(|one| Some(one.as_str()) == linked_key(stored))
    };
    let posts = keys_of(entries.iter().filter(is_of_named_hold), Kind::Post);
    entries.extend(linking_to(client, journal, &posts, dates).await?);
    let holds = entries.iter_mut().filter(|stored| booked_as(stored, Kind::Hold).is_some());
    let lookups: Vec<_> = holds.map(|hold| add_fate(client, journal, hold)).collect();
    stream::iter(lookups).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect::<()>().await?;
    Ok(Found { period, entries })
}

async fn add_fate(client: &Client, journal: &str, hold: &mut v1::StoredEntry) -> Result<(), ClientError> {
    if hold.fate.is_none() {
        hold.fate = once::get(client, journal, By::Seq(hold.seq)).await?.fate;
    }
    hold.fate = Some(fate_of(client, journal, hold).await?);
    Ok(())
}

/// The keys of the booked entries of a kind.
fn keys_of<'a>(entries: impl IntoIterator<Item = &'a v1::StoredEntry>, kind: Kind) -> BTreeSet<String> {
    entries.into_iter().filter_map(|stored| Some(booked_as(stored, kind)?.key.clone())).collect()
}

fn is_uuid(reference: &str) -> bool {
    reference.len() == UETR_BYTES && reference.bytes().all(|b| b == b'-' || b.is_ascii_hexdigit())
}

/// A UETR is stored in lower case, and other systems show it in capitals.
fn spellings(reference: &str) -> impl Iterator<Item = String> {
    std::iter::once(reference.to_owned()).chain(is_uuid(reference).then(|| reference.to_ascii_lowercase()))
}

fn missing<'a>(references: &'a [String], found: &[v1::StoredEntry]) -> Vec<&'a String> {
    let mut present = BTreeSet::new();
    for entry in found.iter().filter_map(|stored| stored.entry.as_ref()) {
        present.insert(&entry.key);
        present.extend(entry.link.iter().map(|link| &link.key));
        present
            .extend(entry.references.iter().flat_map(|of| [&of.uetr, &of.end_to_end_id, &of.transaction_id]));
    }
    references.iter().filter(|one| !spellings(one).any(|spelling| present.contains(&spelling))).collect()
}

/// An entry that links to a hold among them is shown with the references of that hold. Fees are left out of `from`, `to` and the amount.
pub(crate) fn entries_table(entries: &[v1::StoredEntry], journal: &v1::Journal, banks: &Banks) -> String {
    let mut columns = vec![Column::Number("seq")];
    columns.extend(["date", "kind", "result", "from", "to"].map(Column::Text));
    columns.push(Column::Number("amount"));
    columns.extend(["end-to-end id", "transaction id", "UETR", "key"].map(Column::Text));
    let holds = entries.iter().filter_map(|stored| booked_as(stored, Kind::Hold));
    let held: BTreeMap<_, _> =
        holds.filter_map(|hold| Some((hold.key.as_str(), hold.references.as_ref()?))).collect();
    let row = |stored: &v1::StoredEntry| {
        let entry = stored.entry.clone().unwrap_or_default();
        let parties = parties(&entry, banks);
        let debits = entry.postings.iter().filter(|posting| posting.side() == Side::Debit);
        let from: BTreeSet<&str> = if parties.payers.iter().all(|payer| payer.purpose == Purpose::Bank) {
            parties.payers.iter().map(|payer| payer.account).collect()
        } else {
            debits.map(|posting| posting.account.as_str()).collect()
        };
        let to = parties.receivers().iter().map(|payee| payee.account).collect();
        let accounts = |names: BTreeSet<&str>| match Vec::from_iter(names)[..] {
            [] => String::new(),
            [only] => only.to_owned(),
            ref several => format!("({} accounts)", several.len()),
        };
        let mut references = entry.references.clone().unwrap_or_default();
        if let Some(held) = linked_key(stored).and_then(|key| held.get(key).copied()) {
            references.fill_from(held.clone());
        }
        vec![
            stored.seq.to_string(),
            date_of(stored).to_owned(),
            entry.kind().as_str_name().to_owned(),
            result_of(stored),
            accounts(from),
            accounts(to),
            amount_paid(&parties, journal),
            references.end_to_end_id,
            references.transaction_id,
            references.uetr,
            entry.key.clone(),
        ]
    };
    table(&columns, &entries.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_uetr_is_found_in_another_case() {
        let uetr = "eb6305c9-1f7f-49de-aed0-16487c27b42d";
        let references =
            v1::References { uetr: uetr.into(), end_to_end_id: "e2e".into(), ..Default::default() };
        let entry = v1::Entry { key: "k".into(), references: Some(references), ..Default::default() };
        let found = [v1::StoredEntry { entry: Some(entry), ..Default::default() }];
        let asked = [&uetr.to_uppercase(), "e2e", "E2E", "k", "other"].map(str::to_owned);
        assert_eq!(missing(&asked, &found), ["E2E", "other"]);
    }
}
