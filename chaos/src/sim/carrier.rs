//! A node's connection to the simulated network, in place of gRPC.
//!
//! Invariants: the peer's side consists of the group's own handlers, whose answers are shown to the witness before they leave; as
//! in production, a message from another epoch is ignored at either end.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tercet_datadir::epoch::Keeper;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_replica::raft::network::carrier::{CarriedAnswers, Carrier};
use tercet_replica::replica::repair::answer;
use tercet_replica::replica::{Replica, compare, copy, probes};
use tercet_replica::succession::{complete_answer, fence, takeover};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::epochs::{KeptEpoch, counts, counts_at, header_of};
use super::fault::NODES;
use super::net::{Net, Target, group_of};
use crate::sim::invariants::Witness;

/// How long a node that greets the others waits for each of them.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

/// One node's end of the network.
pub struct SimCarrier {
    /// The node.
    pub node: u64,
    /// The network that carries its messages.
    pub net: Net,
    /// The witness that checks its answers.
    pub witness: Arc<Witness>,
    /// The node's state in its epoch.
    pub epochs: Arc<KeptEpoch>,
    /// The number of its data directory.
    pub incarnation: u64,
    /// How long an append stream may leave a request unanswered.
    pub silence: Duration,
}

impl SimCarrier {
    /// Sends a greeting. With `distrust`, a node of another epoch refuses it.
    fn greet(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
        distrust: bool,
    ) -> BoxFuture<'static, Result<v1::HelloResponse, String>> {
        let from_node = self.node;
        let asked = self.net.ask_replica(self.node, to_node, "greets", move |replica| {
            if distrust && let Err(why) = counts(request.header.as_ref(), &*replica.epochs.keeper) {
                return std::future::ready(Err(why));
            }
            let header = Some(header_of(&replica, from_node));
            let answer = fence::tell_other_epoch(&replica, &request)
                .unwrap_or_else(|| complete_answer(&replica, &request, v1::HelloResponse::default()));
            std::future::ready(Ok(v1::HelloResponse { header, ..answer }))
        });
        asked.map(flat).boxed()
    }

    /// Sends a request to a node's group that takes part.
    fn ask<T, F, FF>(
        &self,
        (to_node, group): (u64, u32),
        what: &'static str,
        handle: F,
    ) -> BoxFuture<'static, Result<T, String>>
    where
        T: Send + 'static,
        F: Fn(Target) -> FF + Send + 'static,
        FF: Future<Output = Result<T, String>> + Send + 'static,
    {
        let (own, sent) = (self.epochs.clone(), self.header(to_node, group));
        let asked = self.net.ask(self.node, (to_node, group), what, move |target| {
            let replica = target.replica.clone();
            // Boxed: a vote's future takes 9 KiB, and would be copied at each layer from here to its task.
            let working = counts_at(Some(&sent), &replica).map(|()| handle(target).boxed());
            async move { Ok((working?.await?, header_of(&replica, 0))) }
        });
        async move {
            let (answer, header) = flat(asked.await)?;
            counts(Some(&header), &*own)?;
            Ok(answer)
        }
        .boxed()
    }

    /// Asks a node of the same epoch for something on its disk. Its groups need not take part.
    fn fetch<T, F, FF>(
        &self,
        to_node: u64,
        what: &'static str,
        handle: F,
    ) -> BoxFuture<'static, Result<T, String>>
    where
        T: Send + 'static,
        F: Fn(Arc<Replica>) -> FF + Send + 'static,
        FF: Future<Output = Result<T, Refusal>> + Send + 'static,
    {
        let (sent, is_withheld) = (self.header(to_node, 0), self.net.withholds_records(self.node));
        let asked = self.net.ask_replica(self.node, to_node, what, move |replica| {
            let working = counts_at(Some(&sent), &replica).map(|()| handle(replica).boxed());
            async move {
                if is_withheld {
                    return Err("connection refused".to_owned());
                }
                working?.await.map_err(|refusal| refusal.to_string())
            }
        });
        asked.map(flat).boxed()
    }
}

fn flat<T>(answer: Result<Result<T, String>, String>) -> Result<T, String> {
    answer.and_then(|answer| answer)
}

impl Carrier for SimCarrier {
    fn header(&self, to_node: u64, group: u32) -> v1::Header {
        let epoch = self.epochs.state().epoch;
        v1::Header {
            from_node: self.node,
            to_node,
            group,
            incarnation: self.incarnation,
            epoch: epoch.number,
            epoch_id: epoch.id_on_the_wire(),
            ..v1::Header::default()
        }
    }

    fn vote(
        &self,
        to_node: u64,
        request: v1::PeerVoteRequest,
        pre_vote: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>> {
        let witness = self.witness.clone();
        let what = if pre_vote { "asks for a pre-vote" } else { "asks for a vote" };
        self.ask((to_node, group_of(request.header.as_ref())), what, move |target| {
            let (request, witness) = (request.clone(), witness.clone());
            async move {
                let wanted = request.vote;
                let answer = target.group.handle_vote(request, pre_vote).await;
                if let (Ok(answer), Some(wanted), false) = (&answer, wanted, pre_vote)
                    && answer.granted
                {
                    witness.granted((target.group.id(), to_node), &wanted);
                }
                answer
            }
        })
    }

    fn transfer_leader(
        &self,
        to_node: u64,
        request: v1::PeerTransferRequest,
    ) -> BoxFuture<'static, Result<v1::PeerTransferResponse, String>> {
        self.ask((to_node, group_of(request.header.as_ref())), "asks to take over", move |target| {
            let request = request.clone();
            async move {
                let refused = target.group.handle_transfer(request).await?;
                Ok(v1::PeerTransferResponse { header: None, refused })
            }
        })
    }

    fn hello(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
    ) -> BoxFuture<'static, Result<v1::HelloResponse, String>> {
        self.greet(to_node, request, self.net.has_distrust())
    }

    fn fence(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
    ) -> BoxFuture<'static, Result<v1::HelloResponse, String>> {
        self.greet(to_node, request, false)
    }

    fn pledge(
        &self,
        to_node: u64,
        request: v1::PledgeRequest,
    ) -> BoxFuture<'static, Result<v1::PledgeResponse, String>> {
        let from_node = self.node;
        let asked = self.net.ask_replica(self.node, to_node, "asks to stop for a takeover", move |replica| {
            let request = request.clone();
            async move {
                let answer = takeover::pledged(&replica, &request, from_node).await;
                v1::PledgeResponse { header: Some(header_of(&replica, from_node)), ..answer }
            }
        });
        asked.boxed()
    }

    fn in_reach_of(&self, to_node: u64) -> BoxFuture<'static, Result<Vec<u64>, String>> {
        let there = self.net.clone();
        let asked = self.net.ask_replica(self.node, to_node, "is asked whom it reaches", move |_| {
            let net = there.clone();
            async move {
                let others = (1..=NODES.len() as u64).filter(|other| *other != to_node);
                let asked = others.map(|other| {
                    let hello = net.ask_replica(to_node, other, "is asked whether it is there", |_| async {});
                    async move { matches!(timeout(HELLO_TIMEOUT, hello).await, Ok(Ok(()))).then_some(other) }
                });
                join_all(asked).await.into_iter().flatten().chain([to_node]).collect()
            }
        });
        asked.boxed()
    }

    fn fetch_records(
        &self,
        to_node: u64,
        request: v1::FetchRecordsRequest,
    ) -> BoxFuture<'static, Result<v1::FetchRecordsResponse, String>> {
        let witness = self.witness.clone();
        self.fetch(to_node, "asks for records", move |replica| {
            let (request, witness) = (request.clone(), witness.clone());
            async move {
                let said = answer(&replica, &request)?;
                let group = group_of(request.header.as_ref());
                witness.told((group, to_node), &request, &said);
                if let Some(purged) = replica.log().state(group).purged {
                    witness.check_archived((group, to_node), purged.index, &request, &said);
                }
                Ok(said)
            }
        })
    }

    fn offer_copy(
        &self,
        to_node: u64,
        request: v1::OfferCopyRequest,
    ) -> BoxFuture<'static, Result<v1::OfferCopyResponse, String>> {
        let from_node = self.node;
        self.fetch(to_node, "asks for a copy", move |replica| {
            let request = request.clone();
            async move {
                let offer = copy::offer(&replica, &request).await?;
                Ok(v1::OfferCopyResponse { header: Some(header_of(&replica, from_node)), ..offer })
            }
        })
    }

    fn fetch_file(
        &self,
        to_node: u64,
        request: v1::FetchFileRequest,
    ) -> BoxFuture<'static, Result<v1::FetchFileResponse, String>> {
        let from_node = self.node;
        self.fetch(to_node, "asks for a file", move |replica| {
            let request = request.clone();
            async move {
                let piece = copy::fetch_file(&replica, &request).await?;
                Ok(v1::FetchFileResponse { header: Some(header_of(&replica, from_node)), ..piece })
            }
        })
    }

    fn compare(
        &self,
        to_node: u64,
        request: v1::PeerCompareRequest,
    ) -> BoxFuture<'static, Result<v1::PeerCompareResponse, String>> {
        self.ask((to_node, group_of(request.header.as_ref())), "compares", move |target| {
            std::future::ready(Ok(compare::answer(&target.group, &request)))
        })
    }

    fn probe(
        &self,
        to_node: u64,
        _: v1::PeerProbeRequest,
    ) -> BoxFuture<'static, Result<v1::PeerProbeResponse, String>> {
        let answer = |replica: Arc<Replica>| std::future::ready(probes::answer(&replica));
        self.net.ask_replica(self.node, to_node, "probes", answer).boxed()
    }

    fn append_entries(
        &self,
        to_node: u64,
        requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>> {
        self.net.open_stream(self.node, to_node, requests, self.witness.clone())
    }

    fn accept_answer(&self, _from_node: u64, header: Option<&v1::Header>) -> Result<(), String> {
        // A simulated link leads to the node that it names, and a simulated directory is never copied.
        counts(header, &*self.epochs)
    }

    fn silence(&self) -> Duration {
        self.silence
    }
}
