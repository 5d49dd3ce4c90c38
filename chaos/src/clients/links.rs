//! The cases in which nodes die, links fail and certificates expire. The client calls all five nodes, with TLS.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tercet_proto::reason::Reason;
use tercet_proto::tls::issue::{Authorities, write_client};
use tercet_proto::tls::{KEY, Who};
use tercet_proto::v1;
use tercet_testbed::proxy::Endpoint::{self, Clients};
use tercet_testbed::proxy::LinkFault::{self, Blackhole, Reset};

use super::TRIES;
use super::adapter::require;
use super::protocol::Reply;
use super::stage::{Limits, PATIENT, Stage, request};
use crate::history::{Call, EntrySeen, Outcome, Takeover};
use crate::members::Member;
use crate::workload::{JOURNAL, hash};

/// A client that leaves a silent node soon.
const RESTLESS: Limits = Limits { attempt: Duration::from_secs(2), ..PATIENT };
/// How long a reset lasts: the proxies must see it.
const RESET: Duration = Duration::from_millis(200);
/// So large that a few entries fill a message of a read.
const PAYLOAD_BYTES: usize = 32 * 1024;

fn of_clients(from: Endpoint, to: Endpoint) -> bool {
    from == Clients || to == Clients
}

fn is_among(members: &[Member], end: Endpoint) -> bool {
    members.iter().any(|member| member.endpoint() == end)
}

/// Breaks every connection of the client. Its links have no fault afterwards.
pub(super) async fn reset(stage: &Stage<'_>) {
    stage.set_links(Some(Reset), of_clients);
    tokio::time::sleep(RESET).await;
    stage.set_links(None, of_clients);
}

async fn pay(stage: &Stage<'_>, times: usize, when: &str) -> Result<()> {
    for _ in 0..times {
        stage.book(vec![stage.next_payment()], when).await?;
    }
    Ok(())
}

/// Whatever the client calls definite here must not turn up in the journal. The checker sees to that.
pub(super) async fn time_out(stage: &Stage<'_>) -> Result<()> {
    let limits = Limits::of_ms(1_000, 700);
    stage.connect(limits).await?;
    for answers_only in [true, false] {
        stage.pay_eventually("without a fault").await?;
        stage.pay_eventually("without a fault").await?;
        stage.set_links(Some(Blackhole), |from, to| to == Clients || (!answers_only && from == Clients));
        let reply = stage.append(&request(vec![stage.next_payment()])).await?;
        stage.set_links(None, of_clients);
        let is_right = matches!(reply, Reply::Unknown { .. } | Reply::Unreachable { .. });
        require!(is_right, "an append that no node has answered gave {reply}");
    }
    stage.set_links(Some(Reset), of_clients);
    stage.connect(limits).await?;
    // The deadline may end an attempt before its connection has failed, and then the client need not know that nothing was sent.
    let mut reply = Reply::End;
    for _ in 0..TRIES {
        reply = stage.append(&request(vec![stage.next_payment()])).await?;
        if !matches!(reply, Reply::Unknown { .. }) {
            break;
        }
    }
    require!(matches!(reply, Reply::Unreachable { .. }), "an append without any connection gave {reply}");
    Ok(())
}

pub(super) async fn killed_leader(stage: &Stage<'_>) -> Result<()> {
    stage.connect(PATIENT).await?;
    pay(stage, 3, "without a fault").await?;
    let leader = [stage.cluster.leader().await?.clone()];
    let kill = async {
        stage.recorder.next_acknowledgement().await;
        anyhow::Ok(stage.cluster.kill(&leader)?)
    };
    tokio::try_join!(biased; kill, pay(stage, 30, "with the leader killed")).map(drop)
}

pub(super) async fn silent_zone(stage: &Stage<'_>) -> Result<()> {
    stage.connect(RESTLESS).await?;
    pay(stage, 3, "without a fault").await?;
    let leader = stage.cluster.leader().await?;
    let zone: Vec<Member> = stage.cluster.members().of_zone(&leader.zone).cloned().collect();
    stage.set_links(Some(Blackhole), |from, to| is_among(&zone, from) != is_among(&zone, to));
    pay(stage, 10, "with the leader's zone silent").await
}

/// Appends large entries without the client.
async fn grow(stage: &Stage<'_>, count: usize) -> Result<()> {
    let large = |_| v1::Entry { payload: vec![7; PAYLOAD_BYTES].into(), ..stage.next_payment() };
    stage.book_directly((0..count).map(large).collect()).await
}

/// What a reader has given so far. It is one read of the history.
struct Reading<'a> {
    stage: &'a Stage<'a>,
    op: u64,
    head: u64,
    entries: Vec<EntrySeen>,
}

impl<'a> Reading<'a> {
    fn behind(stage: &'a Stage<'a>, head: &v1::Head) -> Self {
        let op = stage.recorder.invoke(0, "leader", Call::ReadFrom { from: head.seq + 1 });
        Self { stage, op, head: head.seq, entries: Vec::new() }
    }

    async fn take(&mut self, count: usize, when: &str) -> Result<()> {
        for _ in 0..count {
            let entry = self.stage.next_entry(self.head + 1, when).await?;
            self.head = entry.seq;
            self.entries.push(EntrySeen { seq: entry.seq, entry_hash: hash(&entry.entry_hash) });
        }
        Ok(())
    }

    fn finish(self) {
        self.stage.recorder.returned(self.op, Outcome::Entries { head: self.head, entries: self.entries });
    }
}

async fn open_tail<'a>(stage: &'a Stage<'a>) -> Result<Reading<'a>> {
    let head = stage.head().await?;
    let reading = Reading::behind(stage, &head);
    let (from_seq, after_chain_hash) = (head.seq + 1, head.chain_hash);
    stage
        .open(
            "Tail",
            &v1::TailRequest {
                journal: JOURNAL.to_owned(),
                from_seq,
                after_chain_hash,
                ..Default::default()
            },
        )
        .await?;
    Ok(reading)
}

pub(super) async fn broken_tail(stage: &Stage<'_>) -> Result<()> {
    stage.connect(RESTLESS).await?;
    let head = stage.head().await?;
    grow(stage, 40).await?;
    // The link is so slow that most of the read is still to come when it breaks.
    let slow =
        LinkFault::Slow { delay: Duration::ZERO, jitter: Duration::ZERO, bytes_per_second: Some(400_000) };
    stage.set_links(Some(slow), |_, to| to == Clients);
    let mut read = Reading::behind(stage, &head);
    let asked = v1::ReadRequest { journal: JOURNAL.to_owned(), from_seq: head.seq + 1, ..Default::default() };
    stage.open("Read", &asked).await?;
    read.take(1, "on a slow link").await?;
    reset(stage).await;
    read.take(39, "after its connection broke").await?;
    let last = stage.next().await?;
    require!(last == Reply::End, "behind the head, a read gave {last}");
    read.finish();

    let mut tail = open_tail(stage).await?;
    grow(stage, 2).await?;
    tail.take(2, "without a fault").await?;
    reset(stage).await;
    let delivered = || -> Vec<(u64, Endpoint)> {
        let to_clients = stage.cluster.network().links().filter(|link| link.to() == Clients);
        to_clients.map(|link| (link.counts().delivered_bytes, link.from())).collect()
    };
    let before = delivered();
    grow(stage, 2).await?;
    tail.take(2, "after its connection broke").await?;
    let gained = delivered().into_iter().zip(before).map(|((now, node), (before, _))| (now - before, node));
    let (_, serving) = gained.max().context("the client has no links")?;
    stage.set_links(Some(Blackhole), |from, to| {
        [(serving, Clients), (Clients, serving)].contains(&(from, to))
    });
    grow(stage, 2).await?;
    tail.take(2, "after its node fell silent").await?;
    tail.finish();
    Ok(())
}

pub(super) async fn renewed_certificate(stage: &Stage<'_>) -> Result<()> {
    const SHORT: Duration = Duration::from_secs(8);
    let certs = stage.options.data.join("certs");
    let (authorities, dir) = (Authorities::read(&certs.join("ca"))?, certs.join("renewed"));
    let issue = |valid| write_client(&authorities, &dir, Who::Service("renewed".to_owned()), valid);
    let settings = || PATIENT.settings(stage.nodes(), Some(dir.clone()));

    issue(Duration::from_hours(1))?;
    std::fs::write(dir.join(KEY), "no key\n").context("spoiling a key")?;
    let reply = stage.try_connect(settings()).await?;
    let is_named = matches!(&reply, Reply::Invalid { message } if message.contains(KEY));
    require!(is_named, "making a client with an unusable {KEY} gave {reply}");

    issue(SHORT)?;
    let expired = Instant::now() + SHORT + Duration::from_secs(1);
    stage.connect_with(settings()).await?;
    pay(stage, 1, "with a certificate that is valid for seconds").await?;
    issue(Duration::from_hours(1))?;
    tokio::time::sleep_until(expired.into()).await;
    reset(stage).await;
    pay(stage, 1, "with the first certificate expired and the files renewed").await
}

pub(super) async fn takeover(stage: &Stage<'_>) -> Result<()> {
    let remote = stage.cluster.members().node("c1").context("there is no remote node")?;
    let c1 = remote.endpoint();
    stage.connect(Limits::of_ms(7_000, 2_000)).await?;
    stage.pay_eventually("without a fault").await?;
    let mut tail = open_tail(stage).await?;

    // The city goes on without the remote site, and the tail reads what only the city has.
    stage.set_links(Some(Blackhole), |from, to| !of_clients(from, to) && (from == c1 || to == c1));
    let cut_client_from_city = |is_cut: bool| {
        stage.set_links(None, of_clients);
        stage.set_links(Some(Reset), |from, to| of_clients(from, to) && (from == c1 || to == c1) != is_cut);
    };
    cut_client_from_city(false);
    for _ in 0..2 {
        stage.pay_eventually("without the remote site").await?;
    }
    tail.take(2, "without the remote site").await?;
    tail.finish();

    cut_client_from_city(true);
    let seq = stage.cluster.take_over(remote, JOURNAL).await?;
    stage.recorder.took_over(Takeover { t: stage.recorder.now(), seq });
    // The new history grows beyond the tail's cursor, so that only the chain hash tells them apart.
    for _ in 0..6 {
        stage.pay_eventually("after the takeover").await?;
    }
    let reply = stage.next().await?;
    require!(reply.is_refusal(Reason::HistoryForked), "a tail whose last entries are void gave {reply}");

    // The city has a leader and a majority, and has not heard of the takeover.
    cut_client_from_city(false);
    let reply = stage.append(&request(vec![stage.next_payment()])).await?;
    require!(
        !matches!(reply, Reply::Ok { .. }),
        "the client has taken a receipt from the city that was given up"
    );
    Ok(())
}
