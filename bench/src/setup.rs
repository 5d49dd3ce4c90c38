//! Makes the journals of all benchmarks: those that a user gets without a flag, with declared accounts.

use anyhow::{Context, Result};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{self, AccountRule, AppendRequest, Consistency, Entry, Limit, Receipt};

use crate::load::{BUSINESS_DATE, CURRENCY};

/// No load reaches this floor, but the nodes check it.
const FLOOR: i64 = -(1 << 62);
const DECLARATIONS_A_REQUEST: usize = 4_000;
/// The most doubts that one step can meet.
const DOUBTS_MAX: usize = 4;

/// A journal with every default.
pub(crate) fn journal(name: &str) -> v1::CreateJournalRequest {
    v1::CreateJournalRequest {
        name: name.to_owned(),
        currencies: vec![v1::Currency { code: CURRENCY.to_owned(), digits: Some(2) }],
        business_date: BUSINESS_DATE.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn entry(key: String, kind: Kind) -> Entry {
    Entry { key, kind: kind.into(), business_date: BUSINESS_DATE.to_owned(), ..Default::default() }
}

/// Declares INTERNAL accounts that may go into debit, and returns the seq of the last. It may be repeated.
pub(crate) async fn declare(
    client: &Client,
    journal: &str,
    accounts: impl Iterator<Item = String>,
) -> Result<Option<u64>> {
    declare_as(client, journal, Role::Internal, accounts).await
}

/// The same with any role that needs no participant.
pub(crate) async fn declare_as(
    client: &Client,
    journal: &str,
    role: Role,
    accounts: impl Iterator<Item = String>,
) -> Result<Option<u64>> {
    let mut entries = accounts.enumerate().map(|(number, account)| {
        // A name may be as long as a key.
        let key = format!("declare-{number}-{account:.32}");
        let limits = vec![Limit { currency: CURRENCY.to_owned(), floor: Some(FLOOR), ceiling: None }];
        let rule = AccountRule { account, role: role.into(), limits, ..Default::default() };
        Entry { body: Some(Body::Account(Box::new(rule))), ..entry(key, Kind::Account) }
    });
    let mut last = None;
    loop {
        let entries = Vec::from_iter(entries.by_ref().take(DECLARATIONS_A_REQUEST));
        if entries.is_empty() {
            return Ok(last);
        }
        let request = AppendRequest { journal: journal.to_owned(), entries, ..Default::default() };
        let answer = Box::pin(client.append(request)).await;
        let receipts = answer.with_context(|| format!("declaring the accounts of {journal}"))?.receipts;
        last = receipts.last().map(|receipt| receipt.seq);
    }
}

/// Appends a step that a benchmark takes on purpose in spite of the leader's doubts, such as the seal of a date that nobody settles.
pub(crate) async fn append_waiving(client: &Client, request: AppendRequest) -> Result<Vec<Receipt>> {
    for _ in 0..DOUBTS_MAX {
        let key = match Box::pin(client.append(request.clone())).await {
            Err(ClientError::Refused(refusal)) if refusal.metadata.contains_key("waiver_key") => {
                refusal.metadata["waiver_key"].clone()
            }
            answer => return Ok(answer?.receipts),
        };
        let business_date =
            client.get_journal(&request.journal, Consistency::Linearizable).await?.business_date;
        let payload = r#"{"reason":"a benchmark"}"#.into();
        let entries = vec![Entry { business_date, payload, ..entry(key, Kind::Note) }];
        let waiver = AppendRequest { journal: request.journal.clone(), entries, ..Default::default() };
        Box::pin(client.append(waiver)).await.context("waiving a doubt")?;
    }
    Ok(Box::pin(client.append(request)).await?.receipts)
}
