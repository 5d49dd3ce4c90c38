//! Append streams over the simulated network, with TCP's behaviour under cuts, crashes and pauses.
//!
//! Invariants: messages of one stream arrive in order or not at all; answers leave in the order of the requests, though a node
//! works on several at once, like the Peer service; a reset arrives only over a link that carries it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use prost::Message;
use tercet_proto::v1;
use tercet_replica::raft::group::Group;
use tercet_replica::raft::network::carrier::CarriedAnswers;
use tercet_replica::raft::network::pieces::{self, Gathering};
use tercet_replica::raft::runtime;
use tercet_replica::replica::Replica;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep_until};

use super::{Net, group_of};
use crate::sim::epochs::{counts_at, header_of};
use crate::sim::invariants::Witness;

/// How many append requests of one stream a node works on at once, like the Peer service.
const APPENDS_AT_ONCE: usize = 64;
/// How many of 1,000 streams that have met a cut are reset when it heals.
const RESET_AFTER_CUT: u32 = 500;
/// At how many of 1,000 messages a stream is reset for no reason.
const RESET: u32 = 1;

type Answer = Result<v1::PeerAppendResponse, String>;

impl Net {
    /// Opens an append stream. Never completes if the opening is lost.
    pub fn open_stream(
        &self,
        from: u64,
        to: u64,
        requests: UnboundedReceiver<v1::PeerAppendRequest>,
        witness: Arc<Witness>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>> {
        let net = self.clone();
        async move {
            let (answers, heard) = mpsc::unbounded_channel();
            let opened = {
                let net = net.clone();
                net.clone().ask_replica(from, to, "opens a stream", move |replica| {
                    let (inbox_tx, inbox) = mpsc::unbounded_channel();
                    let (outbox, outbox_rx) = mpsc::unbounded_channel();
                    let serving = serve(net.clone(), replica, inbox, outbox, witness.clone());
                    // Two pipes, one for each direction; they belong to the network.
                    tokio::spawn(pipe(net.clone(), to, from, outbox_rx, answers.clone()));
                    async move {
                        runtime::spawn(serving);
                        inbox_tx
                    }
                })
            };
            let inbox = opened.await?;
            tokio::spawn(pipe(net, from, to, requests, inbox));
            Ok(heard)
        }
        .boxed()
    }
}

/// A message of a stream.
trait Named {
    /// Its size on the line.
    fn bytes(&self) -> usize;
    /// The size of the largest proposal that it carries, whole or in part.
    fn largest_proposal(&self) -> usize {
        0
    }
    /// Its name in the trace.
    fn name(&self) -> String;
}

impl Named for v1::PeerAppendRequest {
    fn bytes(&self) -> usize {
        self.encoded_len()
    }

    fn largest_proposal(&self) -> usize {
        self.entries.iter().map(Message::encoded_len).fold(self.piece_of as usize, usize::max)
    }

    fn name(&self) -> String {
        let last = self.entries.last().map_or(0, |entry| entry.index);
        if self.piece_of > 0 {
            return format!("piece {}+{} of {}", self.piece_from, self.piece.len(), self.piece_of);
        }
        let commit = self.committed.as_ref().map_or(0, |committed| committed.index);
        let term = self.vote.as_ref().map_or(0, |vote| vote.term);
        format!("append t{term} {}..{last} c{commit}", self.entries.len())
    }
}

impl Named for Answer {
    fn bytes(&self) -> usize {
        self.as_ref().map_or(0, Message::encoded_len)
    }

    fn name(&self) -> String {
        use v1::peer_append_response::Result as Said;
        match self.as_ref().map(|answer| &answer.result) {
            Ok(Some(Said::Matched(matched))) => {
                format!("matched {}", matched.log_id.as_ref().map_or(0, |id| id.index))
            }
            Ok(Some(Said::Conflict(at))) => format!("conflict {}", at.index),
            Ok(Some(Said::HigherVote(vote))) => format!("higher vote t{}", vote.term),
            Ok(Some(Said::Fatal(why))) => format!("fatal {why}"),
            Ok(Some(Said::Received(_))) => "received".into(),
            Ok(None) => "nothing".into(),
            Err(why) => format!("error {why}"),
        }
    }
}

/// Carries messages in order until the input ends, the output is closed, or the connection is reset.
async fn pipe<T: Named>(
    net: Net,
    from: u64,
    to: u64,
    mut input: UnboundedReceiver<T>,
    output: UnboundedSender<T>,
) {
    let mut travelling: VecDeque<(Instant, T)> = VecDeque::new();
    let mut is_open = true;
    while is_open || !travelling.is_empty() {
        let first = travelling.front().map(|(at, _)| *at);
        tokio::select! {
            biased;
            message = input.recv(), if is_open => match message {
                Some(message) => {
                    let at = Instant::now() + net.transmit(from, to, message.bytes()) + net.delay(from, to);
                    let at = travelling.back().map_or(at, |(last, _)| at.max(*last));
                    travelling.push_back((at, message));
                }
                None => is_open = false,
            },
            () = sleep_until(first.unwrap_or_else(Instant::now)), if first.is_some() => {
                let Some((_, message)) = travelling.pop_front() else { continue };
                if !passes(&net, from, to).await {
                    net.trace().event(format_args!("{from}>{to} reset"));
                    return;
                }
                net.trace().event(format_args!("{from}>{to} {}", message.name()));
                net.state().bulk.note(message.largest_proposal());
                if output.send(message).is_err() {
                    return;
                }
            }
            () = output.closed() => return,
        }
    }
}

/// Waits until the link can carry the message; false: the stream is reset.
async fn passes(net: &Net, from: u64, to: u64) -> bool {
    if net.draw(RESET) && net.state().glitch(from, to, Duration::ZERO) {
        return false;
    }
    if !net.is_cut(from, to) {
        return true;
    }
    let mut healed = net.0.healed.subscribe();
    while net.is_cut(from, to) {
        if healed.changed().await.is_err() {
            return false;
        }
    }
    if net.draw(RESET_AFTER_CUT) {
        return false;
    }
    tokio::time::sleep(net.delay(from, to)).await;
    true
}

/// Answers a stream's requests, on the node. All of them are about the group of the first one.
async fn serve(
    net: Net,
    replica: Arc<Replica>,
    mut inbox: UnboundedReceiver<v1::PeerAppendRequest>,
    outbox: UnboundedSender<Answer>,
    witness: Arc<Witness>,
) {
    let mut in_work: FuturesOrdered<BoxFuture<'static, Answer>> = FuturesOrdered::new();
    let (mut came, mut gathering) = (VecDeque::new(), Gathering::default());
    let (mut is_open, mut meant) = (true, None::<Arc<Group>>);
    while is_open || !in_work.is_empty() {
        let takes_more = in_work.len() < APPENDS_AT_ONCE;
        tokio::select! {
            biased;
            Some(answer) = in_work.next(), if !in_work.is_empty() => {
                let held = came.pop_front().map_or(Duration::ZERO, |came: Instant| came.elapsed());
                let held_us = u64::try_from(held.as_micros()).unwrap_or(u64::MAX);
                let header = Some(header_of(&replica, 0));
                let answer = answer.map(|answer| v1::PeerAppendResponse { header, held_us, ..answer });
                if let (Ok(answer), Some(group)) = (&answer, &meant) {
                    witness.answered((group.id(), replica.id()), answer);
                }
                if outbox.send(answer).is_err() {
                    return;
                }
            }
            request = inbox.recv(), if is_open && takes_more => match request {
                Some(message) => {
                    let number = group_of(message.header.as_ref());
                    let now = net.target(replica.id(), number).map(|target| target.group);
                    let is_same = |now: &Arc<Group>| meant.as_ref().is_none_or(|meant| Arc::ptr_eq(meant, now));
                    // Like the Peer service: a group that is not in service ends the stream. After a restart the group needs a new
                    // stream.
                    let Some(group) = now.filter(is_same) else {
                        is_open = false;
                        continue;
                    };
                    meant = Some(group.clone());
                    came.push_back(Instant::now());
                    let is_meant = counts_at(message.header.as_ref(), &replica);
                    in_work.push_back(match is_meant.and_then(|()| gathering.take(message)) {
                        Ok(Some(request)) => Box::pin(async move {
                            group.handle_append(Box::new(request)).await.map_err(|error| error.to_string())
                        }),
                        Ok(None) => ready(Ok(pieces::received(None))).boxed(),
                        Err(why) => ready(Err(why)).boxed(),
                    });
                }
                None => is_open = false,
            },
        }
    }
}
