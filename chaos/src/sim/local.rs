//! The journals as one node reads them. The leader assesses a PREPARED on these reads, as in the server.
//!
//! Invariant: an assessment runs within its request, so it ends with the node, and nothing here keeps a killed replica alive.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, future};
use tercet_clearing::{Context, Failure, Host, Journals, Reply, settle};
use tercet_proto::client::{ClientError, Found, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_replica::replica::Replica;
use tercet_replica::requests::question::Asks;
use tercet_replica::requests::{entries, statement};

use super::client::{Answer, Desk, answered};
use super::common::Common;

pub(super) fn install_assessor(replica: &Arc<Replica>, common: &Common) {
    let weak = Arc::downgrade(replica);
    let common = common.clone();
    replica.assess_with(Box::new(move |journal: String, prepared: Vec<v1::Entry>| {
        let local = weak.upgrade().map(|replica| Local { replica, common: common.clone() });
        async move {
            let local = local.ok_or_else(|| Refusal::new(Reason::Recovering, "", "the node was killed"))?;
            let context = Context { journals: &local, host: &local };
            Box::pin(settle::assess_stages(context, &journal, &prepared)).await.map_err(refusal_of)
        }
        .boxed()
    }));
}

fn refusal_of(Failure { message, refusal, .. }: Failure) -> Refusal {
    refusal.map_or_else(|| Refusal::new(Reason::SettlementMismatch, "", message), |refusal| *refusal)
}

/// The topology with which the cluster is formed.
pub(super) fn first_topology(common: &Common) -> v1::TopologyInfo {
    let mut topology = common.topology.to_info();
    topology.nodes.retain(|node| common.voters.contains(&node.id));
    topology.level = tercet_datadir::level::SPOKEN.into();
    topology
}

/// Adds what a replica knows about takeovers.
pub(super) fn topology_at(replica: &Replica, first: v1::TopologyInfo) -> v1::TopologyInfo {
    let open_recovery = replica.open_recovery().unwrap_or_default();
    let alone = !replica.epochs.state().lost_zones().is_empty();
    v1::TopologyInfo { open_recovery, alone, ..first }
}

pub(super) fn read_all(desk: Desk, request: v1::ReadRequest) -> Answer<Vec<v1::StoredEntry>> {
    async move {
        let (mut feed, mut all) =
            (entries::read(&desk.replica, &desk.way, desk.asker(), &request).await?, Vec::new());
        while let Some(message) = feed.next().await {
            all.extend(message?.0.entries);
        }
        Ok(all)
    }
    .boxed()
}

pub(super) fn whole_statement(desk: Desk, request: v1::GetStatementRequest) -> Answer<Statement> {
    async move {
        let mut steps = statement::get_statement(&desk.replica, &desk.way, desk.asker(), &request).await?;
        let mut whole = Statement::default();
        while let Some(step) = steps.next().await {
            let (part, _room) = step?;
            whole.lines.extend(part.lines);
        }
        Ok(whole)
    }
    .boxed()
}

fn internal(why: &str) -> ClientError {
    ClientError::Refused(Refusal::new(Reason::Internal, "", why))
}

struct Local {
    replica: Arc<Replica>,
    common: Common,
}

impl Local {
    fn desk(&self) -> Desk {
        Desk::new(self.replica.clone(), &self.common.net, &self.common.witness, 0)
    }

    fn ask<Q: Asks>(&self, request: &Q) -> Reply<'_, Q::Answer> {
        let question = request.question();
        async move {
            let answer = answered(self.desk(), question).await.map_err(ClientError::Refused)?;
            Q::answer(answer).ok_or_else(|| internal("the answer to another question"))
        }
        .boxed()
    }
}

impl Journals for Local {
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        future::ok(topology_at(&self.replica, first_topology(&self.common))).boxed()
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        let table = self.replica.group(0).map(|zero| {
            let table = zero.state().ledger().access().clone();
            v1::AccessTable { version: table.version, toml: table.toml, ..Default::default() }
        });
        future::ready(table.map_err(ClientError::Refused)).boxed()
    }

    fn create_journal(&self, _: v1::CreateJournalRequest) -> Reply<'_, v1::Journal> {
        future::err(internal("an assessment must not create a journal")).boxed()
    }

    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.ask(&v1::GetJournalRequest { name: name.to_owned(), ..Default::default() })
    }

    fn append(&self, _: v1::AppendRequest) -> Reply<'_, v1::AppendResponse> {
        future::err(internal("an assessment must not append")).boxed()
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.ask(&request)
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        read_all(self.desk(), request)
            .map_err(ClientError::Refused)
            .map_ok(|all| stream::iter(all).map(Ok))
            .try_flatten_stream()
            .boxed()
    }

    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session> {
        self.ask(&v1::GetSessionRequest { journal: journal.to_owned(), number, ..Default::default() })
    }

    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse> {
        self.ask(request)
    }

    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse> {
        self.ask(request)
    }

    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        _: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement> {
        whole_statement(self.desk(), request.clone()).map_err(ClientError::Refused).boxed()
    }

    fn find_entries<'a>(&'a self, _: &'a v1::FindEntriesRequest) -> Reply<'a, Found> {
        future::err(internal("an assessment must not search")).boxed()
    }

    /// No key that is made from it is ever appended.
    fn nonce(&self) -> u64 {
        0
    }
}

impl Host for Local {
    /// Only risks stop a PREPARED.
    fn notify(&self, _: tercet_clearing::Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        self.common.net.trace().now_s()
    }
}
