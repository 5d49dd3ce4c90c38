//! What the sample shows of clearing: debit caps, a reversal, a refused payment, a cut-off, and the positions of the day that has ended.
//!
//! Invariants: everything that is added to the orders leaves the banks' balances as they were; doing it again adds nothing.

use std::collections::HashSet;

use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, AppendRequest, Cutoff, Limit, Posting};

use tercet_cli::balance::minor_units;
use tercet_cli::exit::Failure;
use tercet_cli::money::format_amount;
use tercet_cli::positions::positions_table;
use tercet_cli::reverse::reversal_of;
use tercet_cli::sample::{BUSINESS_DATE, CURRENCY, CURRENCY_DIGITS, JOURNAL, SENDER};

/// The keys of what is no order begin with this.
const ASIDE: &str = "demo-";
/// What a bank may owe at most: 1,000,000.00.
const DEBIT_CAP: i64 = 100_000_000;
/// What the sending bank may owe at most, which covers all orders of a day: 50,000,000.00.
const SENDER_CAP: i64 = 5_000_000_000;
/// The business date after the sample's.
pub(super) const NEXT_DATE: &str = "1999-01-05";
/// The amounts of the payment that is reversed, and of the one that is refused: 1,000.00 and 5,000,000.00.
const WRONG: i64 = 100_000;
const TOO_LARGE: i64 = 500_000_000;

/// Whether an entry is one of those that this module appends.
pub(super) fn is_aside(entry: &v1::Entry) -> bool {
    entry.key.starts_with(ASIDE)
}

/// Whether an entry is a payment order.
pub(super) fn is_order(entry: &v1::Entry) -> bool {
    entry.kind() == Kind::Payment && !is_aside(entry)
}

fn entry(name: &str, kind: Kind) -> v1::Entry {
    let key = format!("{ASIDE}{name}");
    v1::Entry { key, kind: kind.into(), business_date: BUSINESS_DATE.to_owned(), ..v1::Entry::default() }
}

/// A payment between two banks.
pub(super) fn payment(name: &str, (from, to): (&str, &str), amount: i64) -> v1::Entry {
    let posting = |account: &str, side: Side| Posting {
        account: account.to_owned(),
        side: side.into(),
        amount,
        currency: CURRENCY.to_owned(),
    };
    let postings = vec![posting(from, Side::Debit), posting(to, Side::Credit)];
    v1::Entry { postings, ..entry(name, Kind::Payment) }
}

async fn append(client: &Client, entries: Vec<v1::Entry>) -> Result<Vec<v1::Receipt>, Failure> {
    // Its refusals are a part of what is shown.
    let on_refusal = OnRefusal::Record.into();
    let request = AppendRequest { journal: JOURNAL.to_owned(), entries, on_refusal, ..Default::default() };
    Ok(client.append(request).await?.receipts)
}

/// Declares the accounts of the sending bank and of all others with their debit caps, unless their keys are `known`.
///
/// # Errors
/// The cluster's refusal, or why it does not answer.
pub(super) async fn declare<'b>(
    client: &Client,
    banks: impl Iterator<Item = &'b String>,
    known: &HashSet<String>,
) -> Result<(), Failure> {
    let capped = banks.map(|bank| (bank.as_str(), DEBIT_CAP)).chain([(SENDER, SENDER_CAP)]);
    let declared = capped.map(|(bank, cap)| {
        let rule = AccountRule {
            account: bank.to_owned(),
            participant: bank.to_owned(),
            role: Role::Position.into(),
            limits: vec![Limit { currency: CURRENCY.to_owned(), floor: Some(-cap), ceiling: None }],
            ..AccountRule::default()
        };
        let body = Some(Body::Account(Box::new(rule)));
        v1::Entry { body, ..entry(&format!("account-{bank}"), Kind::Account) }
    });
    let missing: Vec<v1::Entry> = declared.filter(|entry| !known.contains(&entry.key)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    append(client, missing).await.map(drop)
}

/// Ends the day, and describes it.
///
/// # Errors
/// The cluster's refusal, or why it does not answer.
pub(super) async fn end(client: &Client, banks: (&str, &str)) -> Result<String, Failure> {
    let no_receipt = || Failure::failed("the cluster sent no receipt");
    let (from, to) = banks;
    let wrong = payment("wrong", banks, WRONG);
    let paid = append(client, vec![wrong.clone()]).await?.pop().ok_or_else(no_receipt)?;
    let stored =
        v1::StoredEntry { entry: Some(wrong), content_hash: paid.content_hash, ..Default::default() };
    let reversal = v1::Entry {
        key: format!("{ASIDE}reversal"),
        ..reversal_of(&stored, BUSINESS_DATE, Relation::Reverses)
    };
    let reversed = append(client, vec![reversal]).await?.pop().ok_or_else(no_receipt)?;
    let refused = append(client, vec![payment("too-large", banks, TOO_LARGE)]).await?.pop();
    let refused = refused.and_then(|receipt| receipt.refused).ok_or_else(no_receipt)?;
    let short_by = minor_units(refused.metadata.get("short_by").map_or("0", String::as_str))?;
    let cutoff = Cutoff { closing: BUSINESS_DATE.to_owned(), next: NEXT_DATE.to_owned(), session: 0 };
    let body = Some(Body::Cutoff(Box::new(cutoff)));
    let cut = append(client, vec![v1::Entry { body, ..entry("cutoff", Kind::Cutoff) }]).await?.pop();
    let cut = cut.ok_or_else(no_receipt)?;
    let journal = client.get_journal(JOURNAL, v1::Consistency::Linearizable).await?;
    let (_, positions) = client.positions(JOURNAL, cut.session).await?;
    let mut sum = 0;
    for position in &positions {
        sum += minor_units(&position.position)?;
    }
    let amount = |minor: i128| format!("{} {CURRENCY}", format_amount(minor, CURRENCY_DIGITS));
    Ok(format!(
        "reversed  {from} paid {to} {} by mistake; seq {} took it back\n\
         refused   {from} would have paid {to} {}, {} beyond its debit cap\n\
         cut-off   {BUSINESS_DATE} ended with seq {}; these positions are final, and sum to {}\n\n{}",
        amount(WRONG.into()),
        reversed.seq,
        amount(TOO_LARGE.into()),
        amount(short_by),
        cut.seq,
        amount(sum),
        positions_table(&positions, &journal)?,
    ))
}
