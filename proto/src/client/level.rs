//! Refuses a cluster that is too old for this client. An older node would drop the fields that it does not know, such as a hold's time-out
//! or a reader's class, without a word.
//!
//! Invariants: no call of the service `Ledger` is sent before the check; those of `Admin` need none, so that an operator can see and raise
//! any cluster; only a passed check is remembered; a failed one is never a lost attempt of its call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::attempt::{self, Failure, Hint};
use super::router::Prefer;
use super::run::TOPOLOGY_LIMIT;
use super::{Client, admin};
use crate::reason::{Outcome, Reason};
use crate::refusal::Refusal;
use crate::v1;

const LOWEST_LEVEL: u32 = 5;

/// What a client and its clones know of the cluster's level.
#[derive(Debug, Default)]
pub(super) struct LevelGuard {
    has_passed: AtomicBool,
    /// Concurrent first calls wait for one check, unless that is slow.
    turn: Mutex<()>,
}

impl LevelGuard {
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    /// A cluster's level never falls, so one answer that shows a sufficient level is enough.
    pub(super) fn note(&self, topology: &v1::TopologyInfo) {
        self.has_passed.fetch_or(judge("", topology).is_none(), Ordering::Relaxed);
    }
}

/// The refusal that follows from a node's answer. An empty answer comes from no node, and states no level.
fn judge(endpoint: &str, topology: &v1::TopologyInfo) -> Option<Refusal> {
    let level = topology.level;
    if level >= LOWEST_LEVEL || level == 0 && topology.nodes.is_empty() {
        return None;
    }
    // A node of 0.5.0 states level 1 while it joins, and until its new cluster has raised itself.
    let is_new = level == 1 && !topology.nodes.iter().any(|node| (1..LOWEST_LEVEL).contains(&node.speaks));
    let (reason, advice) = if is_new {
        (Reason::Recovering, "it is still joining, or its cluster has not been raised yet")
    } else {
        (Reason::LevelRefused, "upgrade all nodes, and raise the cluster's level")
    };
    let why = format!(
        "this client needs a cluster at level {LOWEST_LEVEL} or higher, and {endpoint} is at level {level}: {advice}"
    );
    Some(
        Refusal::new(reason, "", why)
            .with("level", level.to_string())
            .with("needed_level", LOWEST_LEVEL.to_string()),
    )
}

impl Client {
    /// Makes one check. With an error, which has the endpoint that was asked, nothing may be sent.
    pub(super) async fn check_level(&self, deadline: Instant) -> Result<(), Box<(String, Failure)>> {
        let (guard, router) = (&self.shared.level, &self.shared.router);
        let longest = TOPOLOGY_LIMIT.min(self.shared.options.attempt_timeout);
        let limit = || longest.min(deadline.saturating_duration_since(Instant::now()));
        let _turn = timeout(limit() / 2, guard.turn.lock()).await;
        if guard.has_passed() {
            return Ok(());
        }
        let endpoint = router.choose(None, Prefer::Any, Instant::now());
        let failure = match self.ask_topology(&endpoint, limit()).await {
            Ok(topology) => {
                let Some(refusal) = judge(&endpoint, &topology) else { return Ok(()) };
                if self.another_has_level(&endpoint, limit()).await {
                    return Ok(());
                }
                Failure::Refused(refusal, Hint::default())
            }
            Err(Failure::Refused(refusal, _)) if refusal.reason.outcome() == Outcome::Unknown => {
                Failure::Lost(refusal.to_string())
            }
            // A caller that may not ask may call nothing, and its request gets its own refusal.
            Err(Failure::Refused(refusal, _)) if !attempt::may_change(refusal.reason) => return Ok(()),
            Err(failure) => failure,
        };
        Err(Box::new((endpoint, failure)))
    }

    /// The node at `endpoint` may not have heard of a raise yet.
    async fn another_has_level(&self, endpoint: &str, limit: Duration) -> bool {
        let others = self.shared.router.endpoints_but(endpoint);
        let mut answers = FuturesUnordered::new();
        for other in &others {
            answers.push(self.topology_at(other, limit));
        }
        while let Some(answer) = answers.next().await {
            if let Ok(topology) = answer
                && topology.level >= LOWEST_LEVEL
            {
                self.shared.level.note(&topology);
                return true;
            }
        }
        false
    }

    /// Asks one node for the topology, and takes note of its level and its nodes.
    pub(super) async fn ask_topology(
        &self,
        endpoint: &str,
        limit: Duration,
    ) -> Result<v1::TopologyInfo, Failure> {
        let topology = match self.topology_at(endpoint, limit).await {
            // A proxy or a mock without the service `Admin` has no topology to offer.
            Err(Failure::Unexpected(..)) => v1::TopologyInfo::default(),
            Err(Failure::Refused(refusal, _)) if refusal.reason == Reason::MethodUnknown => {
                v1::TopologyInfo::default()
            }
            answered => answered?,
        };
        if self.shared.options.follow_leader {
            self.shared.router.learned(&topology);
        }
        self.shared.level.note(&topology);
        Ok(topology)
    }

    async fn topology_at(&self, endpoint: &str, limit: Duration) -> Result<v1::TopologyInfo, Failure> {
        let channel =
            self.shared.router.channel(endpoint).map_err(|error| Failure::NotSent(error.to_string()))?;
        Ok(attempt::bounded(limit, admin(channel).get_topology(v1::GetTopologyRequest {})).await?.0)
    }
}
