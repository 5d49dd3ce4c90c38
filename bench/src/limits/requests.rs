//! The limits of one call: the sizes of a request, of an entry and of a look-up.

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use prost::Message;
use tercet_proto::limits::{
    MAX_ACCOUNT_BYTES, MAX_CONDITIONS, MAX_KEY_BYTES, MAX_MANY_REQUESTS, MAX_PAYLOAD_BYTES, MAX_REQUEST_BYTES,
};
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::append_stream_response::Result as Answer;
use tercet_proto::v1::condition::{BalanceAtLeast, EntryKept, Kind as Condition};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::{self, AppendRequest, Entry, Receipt};

use super::journal::{BANKS, BATCH, Journal, check, hold, payment, payout, resolution};
use super::measure::{Run, Scale};
use crate::clearing::{CAP, bank};
use crate::load::CURRENCY;
use crate::switch::journal::uetr;

/// Entries of the case `entries`, and how many share a request. The holds that one request posts may have 2 MiB together.
const LARGE_ENTRIES: usize = 200;
const LARGE_BATCH: usize = 25;
/// Holds among which the case `lookups` searches.
const SEARCHED: usize = 100_000;

/// A payload that does not compress.
fn payload(number: usize, bytes: usize) -> Bytes {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(number as u64), next).map(|state| state.to_be_bytes()[0]).take(bytes).collect()
}

/// A request of `count` payments whose payloads fill it to exactly `bytes`.
fn filled(journal: &Journal, first: usize, count: usize, bytes: usize) -> AppendRequest {
    // From this size on, the lengths of a payload and of its entry both take two bytes.
    const LEAST: usize = 128;
    let entries =
        (first..first + count).map(|number| Entry { payload: payload(0, LEAST), ..payment(number, BANKS) });
    let mut request = journal.request(entries.collect());
    let room = bytes - request.encoded_len();
    for (at, entry) in request.entries.iter_mut().enumerate() {
        entry.payload = payload(first + at, LEAST + (room + at) / count);
    }
    assert_eq!(request.encoded_len(), bytes);
    request
}

fn record_all(
    journal: &Journal,
    requests: &[AppendRequest],
    answers: Vec<v1::AppendStreamResponse>,
) -> Result<()> {
    check("answers", answers.len(), requests.len())?;
    requests.iter().zip(answers).try_for_each(|(request, answer)| match answer.result {
        Some(Answer::Appended(answer)) => journal.record(&request.entries, &answer.receipts),
        other => bail!("a request is not booked: {other:?}"),
    })
}

pub(super) async fn requests(run: &Run<'_>, count: usize, scale: Scale) -> Result<()> {
    let journal = Journal::create(run, "requests", scale.apply(MAX_CONDITIONS).max(BANKS)).await?;
    let all: Vec<_> =
        (0..6).map(|at| filled(&journal, at * count, count, scale.apply(MAX_REQUEST_BYTES))).collect();
    let receipts = run.step("Append", journal.append(all[0].clone())).await?;
    run.step("replay", journal.replay(all[0].entries.clone(), &receipts)).await?;

    let mut connection = run.connect(0).await?;
    let parts = all[1].entries.chunks(count.div_ceil(scale.apply(MAX_MANY_REQUESTS)));
    let parts: Vec<_> = parts.map(|entries| journal.request(entries.to_vec())).collect();
    let many = async {
        let answer = connection.append_many(tonic::Request::new(parts.iter().collect())).await?;
        record_all(&journal, &parts, answer.into_inner().answers)
    };
    run.step("AppendMany", many).await?;
    let requests = all[2..].to_vec();
    let streamed = async {
        let answers = connection.append_stream(stream::iter(requests)).await?.into_inner();
        record_all(&journal, &all[2..], answers.try_collect().await?)
    };
    run.step("AppendStream of 4 requests", streamed).await?;
    let sent = all.len() * count;
    run.step("read back", journal.read(all.into_iter().flat_map(|request| request.entries))).await?;

    let payments = |turn: usize| {
        journal.request((sent + turn * count..).take(count).map(|number| payment(number, BANKS)).collect())
    };
    run.step("net limits", journal.append(AppendRequest { net_limits: true, ..payments(0) })).await?;
    let conditional = |turn: usize, condition: &dyn Fn(usize) -> Condition| {
        let conditions =
            (0..scale.apply(MAX_CONDITIONS)).map(|at| v1::Condition { kind: Some(condition(at)) });
        let on_refusal = OnRefusal::RefuseAllConditional.into();
        journal.append(AppendRequest { conditions: conditions.collect(), on_refusal, ..payments(turn) })
    };
    run.step("conditions on keys", conditional(1, &|at| Condition::KeyUnused(format!("unused-{at}"))))
        .await?;
    let funded = |at: usize| {
        Condition::BalanceAtLeast(BalanceAtLeast {
            account: bank(at),
            currency: CURRENCY.to_owned(),
            amount: -CAP,
        })
    };
    run.step("conditions on balances", conditional(2, &funded)).await?;
    let exists = |at: usize| {
        let Receipt { key, seq, content_hash, .. } = receipts[at % count].clone();
        Condition::EntryKept(EntryKept { key, seq, content_hash })
    };
    run.step("conditions on entries", conditional(3, &exists)).await?;
    let originals = run.step("unique references", journal.append(payments(4))).await?;
    let mut again = payments(4);
    again.entries.iter_mut().for_each(|entry| entry.key.push_str("-again"));
    again.repeats_references_of = originals.iter().map(|receipt| receipt.seq).collect();
    run.step("repeated references", journal.append(again)).await?;
    journal.balances().await
}

pub(super) async fn entries(run: &Run<'_>, postings: usize, scale: Scale) -> Result<()> {
    let account = |number: usize| format!("{number:A>0$}", scale.apply(MAX_ACCOUNT_BYTES));
    let journal = Journal::with_accounts(run, "entries", (0..postings).map(account)).await?;
    let large = |number: usize, kind: Kind| {
        let key = format!("{number:k>0$}", scale.apply(MAX_KEY_BYTES));
        let payload = payload(number, scale.apply(MAX_PAYLOAD_BYTES));
        Entry { kind: kind.into(), payload, ..payout(key, (0..postings).map(account), CURRENCY) }
    };
    let payments: Vec<_> = (0..LARGE_ENTRIES).map(|number| large(number, Kind::Payment)).collect();
    let holds: Vec<_> = (0..LARGE_ENTRIES).map(|number| large(LARGE_ENTRIES + number, Kind::Hold)).collect();
    let receipts = run.step("append one by one", journal.book(1, payments.clone())).await?;
    run.step("replay", journal.replay(payments[..LARGE_BATCH].to_vec(), &receipts[..LARGE_BATCH])).await?;
    run.step("read back", journal.read(payments.iter().cloned())).await?;
    let get = async {
        for payment in &payments {
            journal.get(payment).await?;
        }
        Ok(())
    };
    run.step("get by key", get).await?;
    run.step("look up", journal.find(payments.iter().map(|entry| entry.key.clone()).collect(), &receipts))
        .await?;
    let held = run.step("reserve", journal.book(LARGE_BATCH, holds)).await?;
    let list = async { check("holds", run.client.holds(&journal.name, None).await?.len(), LARGE_ENTRIES) };
    run.step("list holds", list).await?;
    let posts = held.iter().map(|hold| resolution(hold, payments[0].postings.clone()));
    run.step("post", journal.book(LARGE_BATCH, posts)).await?;
    run.step("balances", journal.balances()).await?;
    run.step("statement", journal.statement(account(0), 2 * LARGE_ENTRIES)).await?;
    run.step("cut the day", journal.cut_day()).await?;
    run.step("seal", journal.seal()).await
}

pub(super) async fn lookups(run: &Run<'_>, count: usize) -> Result<()> {
    let journal = Journal::create(run, "lookups", BANKS).await?;
    let holds = journal.book(BATCH, (0..SEARCHED).map(hold)).await?;
    let wanted = || (0..count).map(|at| at * (SEARCHED / count));
    let posts = journal.book(BATCH, wanted().map(|at| resolution(&holds[at], hold(at).postings))).await?;
    let expected: Vec<_> = wanted().map(|at| holds[at].clone()).chain(posts).collect();
    let search = async |day: &str| {
        run.step(&format!("{day}: UETRs"), journal.find(wanted().map(uetr).collect(), &expected)).await?;
        let keys = wanted().map(|at| hold(at).key).collect();
        run.step(&format!("{day}: keys"), journal.find(keys, &expected)).await?;
        let unknown = wanted().map(|at| uetr(SEARCHED + at)).collect();
        run.step(&format!("{day}: unknown references"), journal.find(unknown, &[])).await
    };
    run.step("first look-up", journal.find(wanted().map(uetr).collect(), &expected)).await?;
    search("open day").await?;
    journal.cut_day().await?;
    run.step("seal", journal.seal()).await?;
    search("sealed day").await
}
