//! PlanSettlement: runs the planning of `tercet settle` in the node, on the node's own reads.
//!
//! Invariants: nothing is appended; the caller's right to read the journal was checked, and its share of threads and memory is used; no
//! other task waits for a plan's computation.

mod assessor;

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, future};
use prost::Message;
use tercet_clearing::{Context, Failure, FailureKind, Host, Journals, Reply, settle};
use tercet_program::blocking::half_of_cores;
use tercet_proto::client::{ClientError, Found, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

pub(crate) use self::assessor::with_assessor;
use crate::controller::access;
use crate::doors::Held;
use crate::node::Node;
use crate::requests::answer::answer;
use crate::requests::asker::Asker;
use crate::requests::question::Asks;
use crate::requests::{entries, statement};

/// Limits how many plans are made at once. Each takes a thread, and has all declared accounts of its journal in memory.
static PLANS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(half_of_cores()));

pub(super) async fn plan(
    node: &Arc<Node>,
    asker: Asker,
    request: &v1::PlanSettlementRequest,
) -> Result<(v1::SettlementPlan, Option<Held>), Refusal> {
    let planning = {
        let (node, asker, request) = (node.clone(), asker.clone(), request.clone());
        async move {
            let local = Local { node: &node, asker };
            settle::outline(Context { journals: &local, host: &local }, &request).await
        }
    };
    let plan = off_the_workers(&PLANS, planning.boxed()).await?;
    let held = asker.room(plan.encoded_len()).await?;
    Ok((plan, held))
}

/// Runs planning on a thread of its own, because it computes between its reads. It ends early if the caller stops waiting.
///
/// `Asker::work` would hold the turn that those reads need, and `block_in_place` does not exist on a runtime with one thread.
async fn off_the_workers<T: Send + 'static>(
    turns: &'static Semaphore,
    planning: BoxFuture<'static, Result<T, Failure>>,
) -> Result<T, Refusal> {
    let turn = turns.acquire().await;
    let (mut answer, answered) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let _turn = turn;
        Handle::current().block_on(async {
            tokio::select! {
                biased;
                () = answer.closed() => {}
                planned = planning => drop(answer.send(planned)),
            }
        });
    });
    let planned = answered.await.map_err(|_| Refusal::new(Reason::Internal, "", "planning has failed"))?;
    planned.map_err(refusal_of)
}

fn refusal_of(Failure { kind, message, refusal }: Failure) -> Refusal {
    let reason = match kind {
        FailureKind::Input => Reason::RequestMalformed,
        FailureKind::Refused | FailureKind::Verification => Reason::SettlementMismatch,
        _ => Reason::Internal,
    };
    refusal.map_or_else(|| Refusal::new(reason, "", message), |refusal| *refusal)
}

fn error_of(status: Status) -> ClientError {
    ClientError::Refused(
        Refusal::from_status(&status).unwrap_or_else(|| Refusal::new(Reason::Internal, "", status.message())),
    )
}

fn not_needed<'a, T: Send + 'a>() -> Reply<'a, T> {
    future::err(ClientError::Refused(Refusal::new(
        Reason::Internal,
        "",
        "a plan has made a call that it must not make",
    )))
    .boxed()
}

/// The journals as this node reads them.
struct Local<'a> {
    node: &'a Node,
    asker: Asker,
}

impl Local<'_> {
    fn ask<Q: Asks>(&self, request: &Q) -> Reply<'_, Q::Answer> {
        let question = request.question();
        async move {
            let answered =
                answer(&question, self.node, &*self.node.peers, &self.asker).await.map_err(error_of)?;
            Q::answer(answered).ok_or_else(|| error_of(Status::internal("the answer to another question")))
        }
        .boxed()
    }
}

impl Journals for Local<'_> {
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        future::ok(self.node.topology_info("")).boxed()
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        future::ready(access::show(self.node).map_err(ClientError::Refused)).boxed()
    }

    fn create_journal(&self, _: v1::CreateJournalRequest) -> Reply<'_, v1::Journal> {
        not_needed()
    }

    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.ask(&v1::GetJournalRequest { name: name.to_owned(), ..Default::default() })
    }

    fn append(&self, _: v1::AppendRequest) -> Reply<'_, v1::AppendResponse> {
        not_needed()
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.ask(&request)
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        let opened = async move {
            let feed = entries::read(self.node, &*self.node.peers, self.asker.clone(), &request)
                .await
                .map_err(error_of)?;
            let messages = stream::unfold(feed, |mut feed| async move { Some((feed.next().await?, feed)) });
            Ok(messages
                .map_err(ClientError::Refused)
                .map_ok(|(message, _)| stream::iter(message.entries).map(Ok))
                .try_flatten())
        };
        opened.try_flatten_stream().boxed()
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
        async move {
            let steps =
                statement::get_statement(self.node, &*self.node.peers, self.asker.clone(), request).await;
            let (mut steps, mut whole) = (steps.map_err(error_of)?, Statement::default());
            while let Some(step) = steps.next().await {
                whole.lines.extend(step.map_err(ClientError::Refused)?.0.lines);
            }
            Ok(whole)
        }
        .boxed()
    }

    fn find_entries<'a>(&'a self, _: &'a v1::FindEntriesRequest) -> Reply<'a, Found> {
        not_needed()
    }

    fn nonce(&self) -> u64 {
        rand::random()
    }
}

impl Host for Local<'_> {
    /// Whatever matters to the caller is among the plan's risks.
    fn notify(&self, _: tercet_clearing::Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        tercet_base::clock::now_s()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn other_tasks_run_while_a_plan_computes() {
        let (begin, begun) = oneshot::channel();
        let (release, released) = mpsc::channel();
        tokio::spawn(async move { begun.await.map(|()| release.send(())) });
        let planning = async move {
            begin.send(()).unwrap();
            Ok(released.recv_timeout(Duration::from_secs(30)))
        };
        assert_eq!(off_the_workers(&PLANS, planning.boxed()).await, Ok(Ok(())));
    }

    #[tokio::test]
    async fn a_plan_ends_when_its_caller_has_gone() {
        let (begin, begun) = oneshot::channel();
        let (alive, ended) = oneshot::channel::<()>();
        let planning = async move {
            let _alive = alive;
            begin.send(()).unwrap();
            future::pending::<Result<(), Failure>>().await
        };
        tokio::select! {
            _ = off_the_workers(&PLANS, planning.boxed()) => unreachable!(),
            _ = begun => {}
        }
        assert!(ended.await.is_err());
    }
}
