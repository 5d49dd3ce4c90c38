//! What the sample shows after its cut-off: the net settlement of the first day, and a second day that begins at zero.
//!
//! Invariant: doing it again adds nothing.

use tercet_cli::exit::{Exit, Failure};
use tercet_cli::money::format_amount;
use tercet_cli::sample::{self, BUSINESS_DATE, CURRENCY, CURRENCY_DIGITS, JOURNAL, Order, SENDER};
use tercet_cli::settle::{finalise_session, prepare_session, prepare_session_for};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};

use super::day::{NEXT_DATE, payment};
use super::load::SESSION;

/// The clearing house and its account.
const HOUSE: &str = "TERCET";
/// What the central bank would call the settlement.
const REFERENCE: &str = "RTGS-1";

async fn append(client: &Client, entries: Vec<v1::Entry>) -> Result<(), Failure> {
    client.append(v1::AppendRequest { journal: JOURNAL.to_owned(), entries, ..Default::default() }).await?;
    Ok(())
}

fn declaration() -> v1::Entry {
    let (account, participant) = (HOUSE.to_owned(), HOUSE.to_owned());
    let rule = v1::AccountRule { account, participant, role: Role::Settlement.into(), ..Default::default() };
    v1::Entry {
        key: "demo-house".to_owned(),
        kind: Kind::Account.into(),
        business_date: NEXT_DATE.to_owned(),
        body: Some(Body::Account(Box::new(rule))),
        ..Default::default()
    }
}

/// Prepares the first day for settlement on the next. If an earlier run has prepared it for the session's own date, that stays.
async fn prepare(client: &Client) -> Result<(), Failure> {
    match prepare_session_for(client, JOURNAL, SESSION, NEXT_DATE).await {
        Err(failure) if failure.exit == Exit::Refused => {
            prepare_session(client, JOURNAL, SESSION).await.map(drop)
        }
        prepared => prepared.map(drop),
    }
}

/// Settles the first day, books the second, and describes both.
///
/// # Errors
/// The cluster's refusal, or why it does not answer.
pub(super) async fn run(client: &Client, orders: &[Order]) -> Result<String, Failure> {
    append(client, vec![declaration()]).await?;
    if client.session(JOURNAL, SESSION).await?.settlements.is_empty() {
        prepare(client).await?;
    }
    let settled = finalise_session(client, JOURNAL, SESSION, REFERENCE).await?.pop();
    let settled = settled.ok_or_else(|| Failure::failed("the first day has nothing to settle"))?;
    // They are standing orders, so they come again: here as one payment to each bank.
    let again = sample::totals(orders).into_iter().map(|(bank, total)| v1::Entry {
        business_date: NEXT_DATE.to_owned(),
        ..payment(&format!("again-{bank}"), (SENDER, &bank), i64::try_from(total.amount).unwrap_or(i64::MAX))
    });
    append(client, again.collect()).await?;
    let (journal, account) = (JOURNAL.to_owned(), SENDER.to_owned());
    let (from_date, to_date) = (NEXT_DATE.to_owned(), NEXT_DATE.to_owned());
    let asked = v1::GetStatementRequest { journal, account, from_date, to_date, ..Default::default() };
    let statement = client.statement(&asked, &|_| {}).await?;
    let amount = |minor: i128| format!("{} {CURRENCY}", format_amount(minor, CURRENCY_DIGITS));
    let balance = |text: Option<&String>| {
        tercet_cli::balance::minor_units(text.map_or("0", String::as_str)).map(amount)
    };
    let row = statement.balances.iter().find(|row| row.currency == CURRENCY);
    let after_settling =
        statement.lines.iter().find(|line| line.seq == settled.seq).map(|line| &line.balance);
    let (session, positions) = client.positions(JOURNAL, SESSION + 1).await?;
    let position = positions.iter().find(|row| row.participant == SENDER && row.currency == CURRENCY);
    let paid_out: Vec<i128> = settled.positions.values().copied().filter(|net| *net > 0).collect();
    Ok(format!(
        "settled   seq {} is the settlement {REFERENCE} of {BUSINESS_DATE}: {} banks got {}\n\
         day 2     {SENDER} opened {NEXT_DATE} at {}, and the settlement brought it to {}\n\
         paid      {SENDER} made the second day's new payments, one to each bank; its net position in session {} is {}",
        settled.seq,
        paid_out.len(),
        amount(paid_out.iter().sum()),
        balance(row.map(|row| &row.opening))?,
        balance(after_settling)?,
        session.number,
        balance(position.map(|row| &row.position))?,
    ))
}
