//! The case without faults: a small clearing session, and what the client shows of it.

use anyhow::{Context, Result};
use prost::Message;
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};

use super::TRIES;
use super::adapter::{Finding, require};
use super::protocol::{Reply, encode};
use super::reference;
use super::stage::{DATE, PATIENT, Stage, declarations, payment, position, replied, request};
use crate::output::print;
use crate::workload::{JOURNAL, journal};

/// The fields of these answers that the last release does not have.
const NEWER_FIELDS: [&str; 3] = ["allRulesFrom", "openAccountsUntil", "geoFrom"];

pub(super) async fn calls(stage: &Stage<'_>) -> Result<()> {
    stage.connect(PATIENT).await?;
    let create = journal("second", v1::DurabilityClass::Geo);
    same::<v1::Journal>(stage, "CreateJournal", &create, "Journal").await?;

    stage.book(vec![position("ICBK", -1_000), position("清算", NO_FLOOR)], "without a fault").await?;
    let mut first = payment("first".to_owned(), "ICBK", "清算", 700);
    first.references = Some(v1::References { end_to_end_id: "E2E/1".to_owned(), ..Default::default() });
    let largest = payment("largest".to_owned(), "CD", "EF", i64::MAX);
    stage.book(vec![first.clone(), largest], "without a fault").await?;
    let again = stage.book(vec![first], "sent a second time").await?;
    require!(again.iter().all(|receipt| receipt.replayed), "a second receipt is not marked as replayed");

    refusals(stage).await?;
    look_ups(stage).await?;
    Box::pin(timed_calls(stage)).await?;

    let head = stage.head().await?.seq;
    let read = v1::ReadRequest { journal: JOURNAL.to_owned(), from_seq: 2, ..Default::default() };
    stage.open("Read", &read).await?;
    for seq in 2..=head {
        stage.next_entry(seq, "without a fault").await?;
    }
    let last = stage.next().await?;
    require!(last == Reply::End, "behind the head, a read gave {last}");
    every_node_answers(stage).await
}

/// The faults of a node that the client cannot reach would test nothing.
async fn every_node_answers(stage: &Stage<'_>) -> Result<()> {
    let asked = v1::GetJournalRequest { name: JOURNAL.to_owned(), ..Default::default() };
    for node in stage.nodes() {
        let (id, certs) = (node.id, stage.cluster.certs().map(|certs| certs.dir().to_owned()));
        stage.connect_with(PATIENT.settings(vec![node], certs)).await?;
        let reply = stage.call("GetJournal", &asked).await?;
        require!(matches!(reply, Reply::Ok { .. }), "a client of node {id} alone gave {reply}");
    }
    Ok(())
}

/// A refusal comes with its reason, its field and its metadata.
async fn refusals(stage: &Stage<'_>) -> Result<()> {
    // On a busy machine, an election may lose an attempt, and then this refusal settles nothing.
    let mut reply = Reply::End;
    for number in 0..TRIES {
        let beyond = request(vec![payment(format!("beyond-{number}"), "ICBK", "清算", 305)]);
        reply = stage.append(&beyond).await?;
        if !matches!(reply, Reply::Unknown { .. }) {
            break;
        }
    }
    require!(reply.is_refusal(Reason::LimitExceeded), "a payment beyond a limit gave {reply}");
    let is_whole = matches!(&reply, Reply::Refused { field, metadata, .. }
        if field.starts_with("entries[0]") && metadata.get("short_by").is_some_and(|by| by == "5"));
    require!(is_whole, "a refusal lacks its field or its metadata: {reply:?}");

    let reply = stage.append(&request(vec![payment("first".to_owned(), "CD", "EF", 1)])).await?;
    require!(reply.is_refusal(Reason::KeyConflict), "a used key with other content gave {reply}");

    let nowhere = v1::GetJournalRequest { name: "nowhere".to_owned(), ..Default::default() };
    let reply = stage.call("GetJournal", &nowhere).await?;
    require!(reply.is_refusal(Reason::JournalNotFound), "a journal that does not exist gave {reply}");
    Ok(())
}

async fn look_ups(stage: &Stage<'_>) -> Result<()> {
    let journal = || JOURNAL.to_owned();
    let asked = v1::GetJournalRequest { name: journal(), ..Default::default() };
    same::<v1::Journal>(stage, "GetJournal", &asked, "Journal").await?;
    let by = Some(v1::get_entry_request::By::Key("largest".to_owned()));
    let asked = v1::GetEntryRequest { journal: journal(), by, ..Default::default() };
    same::<v1::StoredEntry>(stage, "GetEntry", &asked, "StoredEntry").await?;
    let asked = v1::GetBalancesRequest { journal: journal(), ..Default::default() };
    same::<v1::GetBalancesResponse>(stage, "GetBalances", &asked, "GetBalancesResponse").await?;
    let asked = v1::GetPositionsRequest { journal: journal(), ..Default::default() };
    same::<v1::GetPositionsResponse>(stage, "GetPositions", &asked, "GetPositionsResponse").await?;
    let asked =
        v1::GetStatementRequest { journal: journal(), account: "清算".to_owned(), ..Default::default() };
    same::<v1::GetStatementResponse>(stage, "GetStatement", &asked, "GetStatementResponse").await?;
    let references = vec!["E2E/1".to_owned(), "largest".to_owned()];
    let asked = v1::FindEntriesRequest { journal: journal(), references, ..Default::default() };
    same::<v1::FindEntriesResponse>(stage, "FindEntries", &asked, "FindEntriesResponse").await
}

/// A hold with its own time-out, and the seqs of a span of time. They use a journal of their own.
async fn timed_calls(stage: &Stage<'_>) -> Result<()> {
    const NAME: &str = "timed";
    let observer = stage.cluster.observer();
    let append = |entry: v1::Entry| v1::AppendRequest { journal: NAME.to_owned(), ..request(vec![entry]) };
    observer.create_journal(journal(NAME, v1::DurabilityClass::City)).await?;
    let permit = v1::Entry {
        key: "permit".to_owned(),
        kind: Kind::Amendment.into(),
        business_date: DATE.to_owned(),
        body: Some(Body::Amendment(Box::new(v1::Amendment {
            own_hold_timeouts: true,
            ..Default::default()
        }))),
        ..Default::default()
    };
    observer.append(append(permit)).await?;
    observer.append(v1::AppendRequest { journal: NAME.to_owned(), ..request(declarations()) }).await?;
    let asked = v1::GetJournalRequest { name: NAME.to_owned(), ..Default::default() };
    if let Reply::Ok { response } = stage.call("GetJournal", &asked).await?
        && replied::<v1::Journal>(&response, "Journal")?.own_hold_timeouts_from == 0
    {
        print("warning    the client does not know HoldTerms and GetRange, which came with version 0.5.0")?;
        return Ok(());
    }
    let hold = append(v1::Entry {
        kind: Kind::Hold.into(),
        body: Some(Body::Hold(Box::new(v1::HoldTerms { timeout_seconds: 86_400 }))),
        ..payment("hold".to_owned(), "CD", "EF", 1)
    });
    let booked = observer.append(hold.clone()).await?;
    // A client that drops the seconds gets a conflict, and one that does not hash them rejects the receipt.
    let reply = stage.call("Append", &hold).await?;
    require!(matches!(reply, Reply::Ok { .. }), "a repeated hold with its own time-out gave {reply}");
    let at_us = booked.receipts.first().map(|receipt| receipt.recorded_at_us);
    for (since_us, until_us) in [(at_us, None), (None, at_us)] {
        let asked =
            v1::GetRangeRequest { journal: NAME.to_owned(), since_us, until_us, ..Default::default() };
        same::<v1::GetRangeResponse>(stage, "GetRange", &asked, "GetRangeResponse").await?;
    }
    Box::pin(super::spans::read_by_time(stage, NAME)).await
}

/// Requires that the client's answer has every field that the harness gets when it asks the nodes itself.
async fn same<M: Message + Default>(
    stage: &Stage<'_>,
    method: &str,
    request: &impl Message,
    answer: &str,
) -> Result<()> {
    let got = match stage.call(method, request).await? {
        Reply::Ok { response } => encode(&replied::<M>(&response, answer)?, answer)?,
        reply => return Err(Finding(format!("{method} gave {reply}")).into()),
    };
    let request = encode(request, &format!("{method}Request"))?;
    let wanted = reference::call(stage.cluster.observer(), method, &request).await?;
    for (field, value) in wanted.as_object().context("an answer is no object")? {
        if got[field].is_null() && NEWER_FIELDS.contains(&field.as_str()) {
            print(format!("warning    the client does not know {field}, which came with version 0.6.0"))?;
            continue;
        }
        require!(got[field] == *value, "{method} gave {field} {} instead of {value}", got[field]);
    }
    Ok(())
}
