//! Runs the planning of `tercet settle` in the node, on the node's own reads: for PlanSettlement, and before a settlement is proposed.
//!
//! Invariants: nothing is appended; the caller's right to read the journal was checked, and its share of threads and memory is used; no
//! other task waits for a plan's computation.

mod assessor;
mod reads;

use std::sync::{Arc, LazyLock};

use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tercet_program::clock::Clock;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_settlement::Notice;
use tercet_settlement::context::Host;
use tercet_settlement::failure::{Failure, FailureKind};
use tercet_settlement::planning::outline::outline;
use tokio::sync::Semaphore;

pub(crate) use self::assessor::Assessor;
use self::reads::OwnReads;
use super::ForwardBundle;
use super::asker::Asker;
use crate::blocking::half_of_cores;
use crate::quota::Held;
use crate::raft::runtime::drive_blocking_in_turn;
use crate::replica::Replica;

/// Limits how many plans are made at once. Each takes a thread, and has all declared accounts of its journal in memory.
static PLANS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(half_of_cores()));

/// Answers PlanSettlement. Value dates are judged by `clock`.
pub async fn plan<W: ForwardBundle + 'static>(
    replica: Arc<Replica>,
    way: Arc<W>,
    clock: Clock,
    asker: Asker,
    request: v1::PlanSettlementRequest,
) -> Result<(v1::SettlementPlan, Option<Held>), Refusal> {
    let reads = OwnReads { replica, way, asker: asker.clone() };
    let planning = async move { outline(&reads, &Silent(clock), &request).await };
    let plan = off_the_workers(&PLANS, planning.boxed()).await?;
    let held = asker.room(plan.encoded_len()).await?;
    Ok((plan, held))
}

/// Runs planning on a thread of its own, because it computes between its reads. `Asker::work` would hold the turn that those reads need.
async fn off_the_workers<T: Send + 'static>(
    turns: &'static Semaphore,
    planning: BoxFuture<'static, Result<T, Failure>>,
) -> Result<T, Refusal> {
    let planned = drive_blocking_in_turn(turns, planning).await;
    planned.ok_or_else(|| Refusal::new(Reason::Internal, "", "planning has failed"))?.map_err(refusal_of)
}

fn refusal_of(Failure { kind, message, refusal }: Failure) -> Refusal {
    let reason = match kind {
        FailureKind::Input => Reason::RequestMalformed,
        FailureKind::Refused | FailureKind::Verification => Reason::SettlementMismatch,
        _ => Reason::Internal,
    };
    refusal.map_or_else(|| Refusal::new(reason, "", message), |refusal| *refusal)
}

/// A host without notices: whatever matters to the caller is among the plan's risks.
struct Silent(Clock);

impl Host for Silent {
    fn notify(&self, _: Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        (self.0)() / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures::future;
    use tokio::sync::oneshot;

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
