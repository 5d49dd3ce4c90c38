//! The limits of a node or a group: journals, tails, listings and accounts.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::limits::FEW_ACCOUNTS;
use tercet_proto::v1::{self, Consistency};
use tonic::Streaming;

use super::journal::{BANKS, BATCH, Journal, check, payment};
use super::measure::{PAYER, PAYER_ACCOUNTS, Run};
use crate::clearing::bank;
use crate::strain::statuses;

const JOURNALS_AT_ONCE: usize = 16;
const PAYMENTS_PER_JOURNAL: usize = 10;
/// Number of times that each journal is read in one pass.
const READS_PER_JOURNAL: usize = 5;
/// Fewer journals get more passes, so that both sizes are timed for equally long. A machine's speed can halve for a tenth of a second.
const JOURNALS_OF_ALL_PASSES: usize = 1_000;
/// Sessions that each journal closes before its cut-off. A node writes a checkpoint after 256 closings, and both sizes must have some.
const SESSIONS: u32 = 8;
const TAIL_CALLERS: usize = 8;
const TAILED_PAYMENTS: usize = 200;
/// Accounts of the case `listings`. Their balances exceed a connection's buffers, so a listing stays open until it is read.
const LISTED_ACCOUNTS: usize = 200_000;

async fn concurrently<T>(calls: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(calls).buffered(JOURNALS_AT_ONCE).try_collect().await
}

pub(super) async fn journals(run: &Run<'_>, count: usize) -> Result<()> {
    let names: Vec<_> = (0..count).map(|number| format!("journal-{number:04}")).collect();
    let all =
        run.step("create", concurrently(names.iter().map(|name| Journal::create(run, name, BANKS)))).await?;
    let payments = || (0..PAYMENTS_PER_JOURNAL).map(|number| payment(number, BANKS));
    run.step("append", concurrently(all.iter().map(|journal| journal.book(BATCH, payments())))).await?;
    let list = async {
        let listed = run.client.list_journals(Consistency::Linearizable).await?;
        let listed = listed
            .iter()
            .map(|journal| &journal.name)
            .filter(|name| *name != PAYER && !name.starts_with('_'));
        ensure!(listed.eq(&names), "the listing has other journals");
        Ok(())
    };
    run.step("list", list).await?;
    let passes = JOURNALS_OF_ALL_PASSES.div_ceil(count);
    let read = || all.iter().cycle().take(passes * READS_PER_JOURNAL * count);
    let get = async |journal: &Journal| {
        let head = run.client.get_journal(&journal.name, Consistency::Linearizable).await?.head;
        check("head", head.context("no head")?.seq, journal.head.get())
    };
    run.repeated_step("get", passes, concurrently(read().map(get))).await?;
    let status = async {
        let answers = statuses(run.bed).await?;
        ensure!(
            answers.iter().map(|status| &status.node).eq(run.bed.addresses.keys()),
            "other nodes have answered"
        );
        Ok(())
    };
    run.step("status of all nodes", status).await?;
    run.repeated_step("read back", passes, concurrently(read().map(|journal| journal.read(payments()))))
        .await?;
    run.repeated_step("balances", passes, concurrently(read().map(Journal::balances))).await?;
    let lines =
        payments().flat_map(|entry| entry.postings).filter(|posting| posting.account == bank(0)).count();
    run.repeated_step(
        "statement",
        passes,
        concurrently(read().map(|journal| journal.statement(bank(0), lines))),
    )
    .await?;
    run.step("cut sessions and the day", concurrently(all.iter().map(cut_sessions_and_day))).await?;
    run.step("seal at all nodes", seal_at_all_nodes(run, &all)).await
}

async fn cut_sessions_and_day(journal: &Journal) -> Result<()> {
    for number in 1..=SESSIONS {
        journal.close_session(number).await?;
    }
    journal.cut_day().await
}

/// Followers compute a sealed date in the background, up to a second later. A short step would end before that work, and a long one not.
async fn seal_at_all_nodes(run: &Run<'_>, journals: &[Journal]) -> Result<()> {
    let options = ClientOptions { follow_leader: false, ..Default::default() };
    let connect = |address: &String| Client::connect(vec![address.clone()], options.clone());
    let nodes = run.bed.addresses.values().map(connect).collect::<Result<Vec<_>, _>>()?;
    let seal = async |journal: &Journal| {
        journal.seal().await?;
        try_join_all(nodes.iter().map(|node| journal.until_day_at(node))).await.map(drop)
    };
    concurrently(journals.iter().map(seal)).await.map(drop)
}

pub(super) async fn tails(run: &Run<'_>, count: usize) -> Result<()> {
    let journal = Journal::create(run, "tails", BANKS).await?;
    let connections = try_join_all((0..TAIL_CALLERS).map(|caller| run.connect(caller))).await?;
    let open = async |number: usize| {
        let request =
            v1::TailRequest { journal: journal.name.clone(), from_seq: journal.first, ..Default::default() };
        anyhow::Ok(connections[number % TAIL_CALLERS].clone().tail(request).await?.into_inner())
    };
    let mut tails = run.step("open", try_join_all((0..count).map(open))).await?;
    for (name, batch) in [("follow single payments", 1), ("follow a batch", TAILED_PAYMENTS)] {
        let numbers = (usize::try_from(journal.head.get())?..).take(TAILED_PAYMENTS);
        let payments: Vec<_> = numbers.map(|number| payment(number, BANKS)).collect();
        let followed = try_join_all(tails.iter_mut().map(|tail| follow(tail, &payments)));
        run.step(name, async { tokio::try_join!(journal.book(batch, payments.clone()), followed) }).await?;
    }
    Ok(())
}

async fn follow(tail: &mut Streaming<v1::ReadResponse>, expected: &[v1::Entry]) -> Result<()> {
    let mut expected = expected.iter().peekable();
    while expected.peek().is_some() {
        for stored in tail.message().await?.context("a tail has ended")?.entries {
            check("a tail's entry", stored.entry.as_ref(), expected.next())?;
        }
    }
    Ok(())
}

pub(super) async fn listings(run: &Run<'_>, count: usize) -> Result<()> {
    let journal = Journal::create(run, "listings", LISTED_ACCOUNTS).await?;
    journal.open_accounts(LISTED_ACCOUNTS).await?;
    let open = async |caller: usize| {
        let request = v1::StreamBalancesRequest { journal: journal.name.clone(), ..Default::default() };
        anyhow::Ok(run.connect(caller).await?.stream_balances(request).await?.into_inner())
    };
    let listings = run.step("open", try_join_all((0..count).map(open))).await?;
    // The listings must not show these payments, so they go into the checksum of another handle.
    let writer = Journal::create(run, &journal.name, 0).await?;
    let payments = (0..BATCH).map(|number| payment(number, LISTED_ACCOUNTS));
    run.step("pay while they are open", writer.book(BATCH, payments)).await?;
    let read = async |listing: Streaming<v1::GetBalancesResponse>| {
        journal.check_balances(&listing.map_ok(|page| page.balances).try_concat().await?)
    };
    run.step("read", try_join_all(listings.into_iter().map(read))).await.map(drop)
}

pub(super) async fn accounts(run: &Run<'_>, count: usize) -> Result<()> {
    // The last fifth of the limit is reserved for small journals.
    let large = count / 5 * 4 - PAYER_ACCOUNTS;
    let rest = count - large - PAYER_ACCOUNTS;
    let journal = run.step("declare one journal's", Journal::create(run, "large", large)).await?;
    run.step("fill one journal", journal.open_accounts(large)).await?;
    let fill_small = async {
        let journals = rest.div_ceil(FEW_ACCOUNTS - 1);
        for at in 0..journals {
            let count = (rest + at) / journals;
            Journal::create(run, &format!("small-{at}"), count).await?.open_accounts(count).await?;
        }
        Ok(())
    };
    run.step("fill small journals", fill_small).await?;
    run.step("statement", journal.statement(bank(0), 1)).await?;
    run.step("pay", journal.book(BATCH, (0..10 * BATCH).map(|number| payment(number, large)))).await?;
    run.step("balances", journal.balances()).await?;
    run.step("cut the day", journal.cut_day()).await?;
    run.step("seal", journal.seal()).await
}
