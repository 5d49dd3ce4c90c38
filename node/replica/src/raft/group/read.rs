//! Determines up to which index readers may see a group on this node.
//!
//! Invariants: a linearizable read confirms leadership with a quorum (ReadIndex, never a lease); no read shows an index above
//! the placement watermark of its journal's class.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::linearizable_read::Linearizer;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::mutants::Mutant;
use tokio::time::Instant;

use super::{Group, recovering};
use crate::placement::{Class, Watermarks};
use crate::raft::proposer::forward_of;
use crate::raft::types::{TypeConfig, term_of};

/// Why this node cannot provide a read point.
#[derive(Debug)]
pub enum NoReadPoint {
    /// Ask the leader, if it is known.
    NotLeader(Option<u64>),
    /// Refused for now.
    Refused(Refusal),
}

impl Group {
    /// Whether reading this record may wait for a store.
    pub(crate) fn is_offloaded(&self, index: u64) -> bool {
        self.params.log.archive().is_some_and(|archive| archive.is_offloaded(self.params.group, index))
    }

    /// Returns, per class, the highest index that a linearizable read of `journal` may show. Everything acknowledged before the
    /// call is at or below it. Without a journal the read counts as class `city`.
    ///
    /// For a journal of class `geo` the function does not wait for the read index itself. That index may belong to an entry of
    /// another class, or to one that was never acknowledged, and the remote site may be cut off. Everything that this leader has
    /// acknowledged is visible already. Everything that former leaders have acknowledged was in this leader's log when it began to
    /// lead. So it waits for the journal's newest entry in that part of the log.
    ///
    /// # Errors
    /// This node does not lead, cannot confirm that it does, or the placement is not reached in time.
    pub async fn linearizable_point(
        &self,
        journal: Option<&str>,
        timeout: Duration,
    ) -> Result<Watermarks, NoReadPoint> {
        if Mutant::ReadWithoutQuorum.is_planted() && self.is_leader() {
            return Ok(self.visible());
        }
        self.ensure_undisputed().map_err(NoReadPoint::Refused)?;
        let confirmed = tokio::time::timeout(timeout, self.confirm_leadership());
        let linearizer = match confirmed.await {
            Ok(Ok(linearizer)) => linearizer,
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(NoReadPoint::NotLeader(None)),
        };
        let index = linearizer.read_log_id().index();
        match linearizer.try_await_ready(&self.raft, Some(timeout)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(NoReadPoint::Refused(recovering("applying is behind"))),
            Err(_) => return Err(NoReadPoint::NotLeader(None)),
        }
        let applied = *self.state.applied().borrow();
        assert!(index <= applied, "a read at {index} was let through with {applied} applied");
        let class = journal.map_or(Class::City, |journal| self.class_of_journal(journal));
        let owed = match class {
            _ if Mutant::GeoReadAsCity.is_planted() => 0,
            Class::City => index,
            Class::Geo => {
                let inherited = self.gate.inherited().ok_or(NoReadPoint::NotLeader(None))?;
                let ledger = self.state.ledger();
                ledger
                    .changed_at(journal.unwrap_or_default(), inherited)
                    .map_err(|error| NoReadPoint::Refused(error.into()))?
            }
        };
        self.wait_placed(class, owed, timeout).await.map_err(NoReadPoint::Refused)?;
        let visible = self.visible();
        let point = match class {
            Class::City => Watermarks { city: visible.city.max(index), ..visible },
            Class::Geo => visible,
        };
        assert!(point.of(class) >= owed, "a read that owes class {class} through {owed} shows {point:?}");
        Ok(point)
    }

    /// Asks for rounds of heartbeats until a quorum has answered requests that were sent after this call: see `following`.
    async fn confirm_leadership(&self) -> Result<Linearizer<TypeConfig>, NoReadPoint> {
        let (began, metrics) = (Instant::now(), self.raft.server_metrics());
        loop {
            let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
            let linearizer = confirmed.map_err(|error| self.no_read_point(&error))?;
            let members = metrics.borrow_watched().membership_config.clone();
            let term = term_of(linearizer.read_log_id().log_id());
            if self.gate.is_followed(members.membership().get_joint_config(), term, began) {
                return Ok(linearizer);
            }
        }
    }

    /// The class that governs when a journal's entries become visible. `city` if there is no such journal.
    #[must_use]
    pub fn class_of_journal(&self, journal: &str) -> Class {
        self.default_class(journal).unwrap_or(Class::City)
    }

    fn no_read_point(
        &self,
        error: &RaftError<TypeConfig, openraft::errors::LinearizableReadError<TypeConfig>>,
    ) -> NoReadPoint {
        match forward_of(error) {
            Some(leader) if leader != self.params.node_id => NoReadPoint::NotLeader(Some(leader)),
            _ => NoReadPoint::NotLeader(None),
        }
    }

    /// The highest index of each class that a local read may show.
    #[must_use]
    pub fn visible(&self) -> Watermarks {
        if Mutant::UnplacedShown.is_planted() {
            let applied = *self.state.applied().borrow();
            return Watermarks { city: applied, geo: applied };
        }
        self.gate.placed().shown.up_to(*self.state.applied().borrow())
    }

    /// The highest index that this node has applied and knows to be in every site. Unlike [`Group::visible`] of class `geo`, it
    /// covers neither degraded entries nor those that were acknowledged alone.
    pub(crate) fn safe_index(&self) -> u64 {
        if Mutant::SafeTailAsCity.is_planted() {
            return self.visible().city;
        }
        self.gate.placed().known.geo.min(*self.state.applied().borrow())
    }

    /// Waits until this node may show `index` as an entry of `class`.
    ///
    /// # Errors
    /// PLACEMENT_UNREACHABLE if that takes too long.
    pub async fn wait_placed(&self, class: Class, index: u64, timeout: Duration) -> Result<(), Refusal> {
        let mut placed = self.gate.watch();
        let reached = placed.wait_for(|placed| placed.shown.of(class) >= index);
        match tokio::time::timeout(timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Refusal::new(
                Reason::PlacementUnreachable,
                "",
                "what would be shown is not known to be placed as its class demands",
            )),
        }
    }

    /// Waits until an index above `index` is visible here for `class`.
    pub async fn wait_visible_above(&self, class: Class, index: u64) {
        self.wait_until(|| self.visible().of(class) > index).await;
    }

    /// Waits for a condition that depends on what is applied and placed.
    pub(crate) async fn wait_until(&self, is_reached: impl Fn() -> bool) {
        let (mut applied, mut watermark) = (self.state.applied(), self.gate.watch());
        while !is_reached() {
            let ended = tokio::select! {
                biased;
                changed = applied.changed() => changed.is_err(),
                changed = watermark.changed() => changed.is_err(),
            };
            if ended {
                return std::future::pending().await;
            }
        }
    }
}
