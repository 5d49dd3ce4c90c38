//! The driver that takes a scenario's steps at their times.
//!
//! Invariants: every fault is written to the history before it begins and after it has been undone; every fault except a wiped disk
//! and a takeover is undone, in whatever order they overlap; a fault that does not happen as written is an error; nothing survives the
//! harness, because links end with its proxies, processes with [`tercet_testbed::child`], and rules and mounts with its namespaces.

mod aim;
mod holds;
mod injector;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::blow::Blow;
use crate::cluster::process::ProcessCluster;
use crate::error::ClusterError;
use crate::history::{Recorder, Takeover};
use crate::probe::BlackholeProof;
use crate::scenario::grey::Grey;
use crate::scenario::timeline::{self, AFTERMATH};
use crate::scenario::{Step, When};
use crate::workload::JOURNAL;
use aim::{Aimed, aim};
use injector::Injector;

/// How long a step with `on = "acknowledgement"` waits for an acknowledgement.
const ACKNOWLEDGEMENT_PATIENCE: Duration = Duration::from_secs(30);
/// How long after its time a step with `at` may begin, because of an earlier step, a missing leader or a busy machine.
const LATENESS_MAX: Duration = Duration::from_secs(3);

/// A summary of the driver's work.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Driven {
    /// Faults begun, and undone if they can be.
    pub faults: u64,
    /// Processes killed.
    pub kills: u64,
    /// The results of the harness's checks of its own blackholes.
    pub proofs: Vec<BlackholeProof>,
}

/// Runs the steps of a scenario. `recovery_within` bounds each recovery of the cluster.
///
/// # Errors
/// The cluster cannot be controlled, or does not recover in time; a fault did not happen as written.
pub async fn drive(
    cluster: &Arc<ProcessCluster>,
    recorder: &Recorder,
    steps: &[Step],
    recovery_within: Duration,
) -> Result<Driven, ClusterError> {
    let mut driven = Driven::default();
    drive_grey(cluster, recorder, steps, &[], recovery_within, &mut driven).await?;
    Ok(driven)
}

/// Like [`drive`], with what is grey about each step. `driven` says what has happened even if this fails.
pub(crate) async fn drive_grey(
    cluster: &Arc<ProcessCluster>,
    recorder: &Recorder,
    steps: &[Step],
    greys: &[Grey],
    recovery_within: Duration,
    driven: &mut Driven,
) -> Result<(), ClusterError> {
    let start = Instant::now();
    let injector = Arc::new(Injector::new(cluster));
    let mut driver = Driver {
        cluster,
        recorder,
        injector,
        recovery_within,
        driven,
        undoing: JoinSet::new(),
        lifted: None,
    };
    let mut observed_until = start;
    for index in timeline::order(steps) {
        let step = &steps[index];
        match step.when {
            When::At(at) => driver.watch_until(start + at).await?,
            When::AfterRecovery(pause) => {
                driver.recover().await?;
                tokio::time::sleep(pause).await;
            }
        }
        let fault =
            aim(cluster, index as u64 + 1, step, greys.get(index).copied().unwrap_or_default()).await?;
        if let When::At(at) = step.when
            && start.elapsed().saturating_sub(at) > LATENESS_MAX
        {
            return Err(
                fault.failed(format!("was due at {at:?} and could not begin before {:.1?}", start.elapsed()))
            );
        }
        driver.begin(step, fault).await?;
        if step.lasts.is_none() {
            observed_until = Instant::now() + AFTERMATH;
        }
    }
    driver.recover().await?;
    tokio::time::sleep_until(observed_until.into()).await;
    Ok(())
}

struct Driver<'a> {
    cluster: &'a ProcessCluster,
    recorder: &'a Recorder,
    injector: Arc<Injector>,
    recovery_within: Duration,
    driven: &'a mut Driven,
    /// One task for each fault in force. It returns its proofs, and when the fault was lifted.
    undoing: JoinSet<Result<(Vec<BlackholeProof>, Instant), ClusterError>>,
    /// When the latest fault was lifted, until the cluster is seen to have recovered or another fault begins.
    lifted: Option<Instant>,
}

impl Driver<'_> {
    async fn begin(&mut self, step: &Step, fault: Aimed) -> Result<(), ClusterError> {
        let (recorder, number) = (self.recorder, fault.number);
        if step.on_acknowledgement {
            tokio::time::timeout(ACKNOWLEDGEMENT_PATIENCE, recorder.next_acknowledgement())
                .await
                .map_err(|_| ClusterError::Harness("no append was acknowledged to wait for".into()))?;
        }
        let met_before = self.injector.met(&fault);
        recorder.fault_begins(number, &fault.what);
        self.lifted = None;
        self.driven.faults += 1;
        match (step.blow, fault.hit.as_slice()) {
            (Blow::TakeOver, [node]) => {
                let seq = self.cluster.take_over(node, JOURNAL).await?;
                recorder.took_over(Takeover { t: recorder.now(), seq });
            }
            (Blow::Rejoin, [node]) => self.injector.rejoin(&fault, node).await?,
            (Blow::TakeOver | Blow::Rejoin, _) => return Err(fault.failed("needs exactly one node")),
            _ => self.driven.kills += self.injector.impose(&fault).await?,
        }
        let Some(lasts) = step.lasts else {
            tracing::info!(fault = number, "{}", fault.what);
            return Ok(());
        };
        tracing::info!(fault = number, "{} for {lasts:?}", fault.what);
        let (injector, recorder, end) =
            (Arc::clone(&self.injector), recorder.clone(), Instant::now() + lasts);
        self.undoing.spawn(async move {
            let proofs = injector.sustain(&fault, end, met_before).await?;
            let lifted = injector.undo(&fault).await?;
            tracing::info!(fault = number, "undone: {}", fault.what);
            recorder.fault_ended(number);
            Ok((proofs, lifted))
        });
        Ok(())
    }

    /// Waits until `due`. If all faults end before that, their recovery is judged meanwhile.
    async fn watch_until(&mut self, due: Instant) -> Result<(), ClusterError> {
        if !self.undoing.is_empty()
            && let Ok(recovered) = tokio::time::timeout_at(due.into(), self.recover()).await
        {
            recovered?;
        }
        // The next fault may have interrupted a recovery that was overdue already.
        if self.undoing.is_empty() {
            self.ensure_in_time("it had not caught up when the next fault was due")?;
        }
        tokio::time::sleep_until(due.into()).await;
        Ok(())
    }

    /// Waits until every fault is undone and every node has caught up. Safe to cancel.
    async fn recover(&mut self) -> Result<(), ClusterError> {
        while let Some(undone) = self.undoing.join_next().await {
            let (proofs, lifted) =
                undone.map_err(|error| ClusterError::Harness(format!("undoing a fault: {error}")))??;
            self.driven.proofs.extend(proofs);
            self.lifted = self.lifted.max(Some(lifted));
        }
        let since = *self.lifted.get_or_insert_with(Instant::now);
        self.cluster.recovered_since(since, self.recovery_within).await?;
        self.ensure_in_time(&format!("it took {:.3?}", since.elapsed()))?;
        self.lifted = None;
        Ok(())
    }

    fn ensure_in_time(&self, state: &str) -> Result<(), ClusterError> {
        let within = self.recovery_within;
        match self.lifted {
            Some(lifted) if lifted.elapsed() > within => {
                Err(ClusterError::NotRecovered { within, state: state.into() })
            }
            _ => Ok(()),
        }
    }
}
