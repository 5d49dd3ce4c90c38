//! Determines up to which index readers may see a group on this node.
//!
//! Invariants: a linearizable read confirms leadership with a quorum (ReadIndex, never a lease); no read shows an index above
//! the placement watermark of its journal's class.

use std::time::Duration;

use openraft::errors::RaftError;
use openraft::{LinearizerOption, ReadPolicy};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::LogError;
use tercet_storage::archive::Fault;
use tokio::time::Instant;

use super::{Group, recovering};
use crate::placement::{Class, JournalClass, Watermarks};
use crate::raft::proposer::forward_of;
use crate::raft::types::TypeConfig;

/// Interval at which a read that waits for a placement checks whether its class can still be reached.
const REACHABLE_LOOK: Duration = Duration::from_millis(250);

/// Why this node cannot provide a read point.
#[derive(Debug)]
pub enum NoReadPoint {
    /// Ask the leader, if it is known.
    NotLeader(Option<u64>),
    /// Refused for now.
    Refused(Refusal),
}

impl Group {
    /// Reads the payload of a proposal from the log. None if the log does not hold it.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn proposal_bytes(&self, index: u64) -> Result<Option<bytes::Bytes>, LogError> {
        let mut records =
            self.params.log.read(self.params.group, index..index.saturating_add(1), usize::MAX)?;
        Ok(records.pop().filter(|record| record.index == index).map(|record| record.payload))
    }

    /// Whether this record is lost on every node.
    #[must_use]
    pub fn is_in_hole(&self, index: u64) -> bool {
        let damage = self.params.log.archive().map(|archive| archive.damage()).unwrap_or_default();
        let holes = damage.iter().filter(|it| it.group == self.params.group && it.fault == Fault::Hole);
        holes.flat_map(|it| &it.lost).any(|lost| lost.contains(&index))
    }

    /// Whether reading this record may wait for a store.
    #[must_use]
    pub fn is_offloaded(&self, index: u64) -> bool {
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
        self.ensure_undisputed().map_err(NoReadPoint::Refused)?;
        // The caller gives up after the same time, and would then report that there is no leader.
        let placed_by = Instant::now() + timeout - timeout / 10;
        // By default it waits for one lease. On a slow line that is too short: its heartbeat waits behind the one in flight.
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout);
        let confirmed = tokio::select! {
            biased;
            confirmed = tokio::time::timeout(timeout, self.raft.get_read_linearizer(option)) => confirmed,
            () = self.until_leaderless() => return Err(NoReadPoint::NotLeader(None)),
        };
        let linearizer = match confirmed {
            Ok(Ok(linearizer)) => linearizer,
            Ok(Err(error)) => return Err(self.no_read_point(&error)),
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
        let classes = journal.map(|journal| self.classes_of(journal)).unwrap_or_default();
        let class = classes.current();
        let patience = || placed_by.saturating_duration_since(Instant::now());
        if classes.geo_after.is_some_and(|raised_at| raised_at > self.visible().geo) {
            // The entries from before the raise of its class are owed as they were acknowledged.
            self.wait_placed(Class::City, index, patience()).await.map_err(NoReadPoint::Refused)?;
        }
        let owed = match class {
            Class::City => index,
            Class::Geo => {
                let inherited = self.gate.inherited().ok_or(NoReadPoint::NotLeader(None))?;
                let ledger = self.state.ledger();
                ledger
                    .changed_at(journal.unwrap_or_default(), inherited)
                    .map_err(|error| NoReadPoint::Refused(error.into()))?
            }
        };
        self.wait_placed(classes.at(owed), owed, patience()).await.map_err(NoReadPoint::Refused)?;
        let visible = self.visible();
        let point = match class {
            Class::City => Watermarks { city: visible.city.max(index), ..visible },
            Class::Geo => visible,
        };
        assert!(
            classes.shown(point) >= owed,
            "a read that owes class {class} through {owed} shows {point:?}"
        );
        Ok(point)
    }

    /// Ends when the majority has been silent for so long that a caller should ask another node.
    async fn until_leaderless(&self) {
        loop {
            tokio::time::sleep(REACHABLE_LOOK).await;
            if self.is_leaderless() {
                return;
            }
        }
    }

    /// The class that governs when a journal's entries become visible. `city` if there is no such journal.
    #[inline]
    #[must_use]
    pub fn class_of_journal(&self, journal: &str) -> Class {
        self.classes_of(journal).current()
    }

    /// The class of a journal's entries, by their places in the log.
    #[must_use]
    pub fn classes_of(&self, journal: &str) -> JournalClass {
        self.known_classes(journal).unwrap_or_default()
    }

    /// The highest log index of a journal that may be shown now.
    #[must_use]
    pub fn visible_of(&self, journal: &str) -> u64 {
        self.classes_of(journal).shown(self.visible())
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
        self.gate.placed().shown.up_to(*self.state.applied().borrow())
    }

    /// The highest index that this node has applied and knows to be in every site. Unlike [`Group::visible`] of class `geo`, it
    /// covers neither degraded entries nor those that were acknowledged alone.
    pub fn safe_index(&self) -> u64 {
        self.gate.placed().known.geo.min(*self.state.applied().borrow())
    }

    /// Waits until this node may show `index` as an entry of `class`.
    ///
    /// # Errors
    /// PLACEMENT_UNREACHABLE if that takes too long, or if this leader knows that the class cannot be reached.
    pub async fn wait_placed(&self, class: Class, index: u64, timeout: Duration) -> Result<(), Refusal> {
        let (mut placed, deadline) = (self.gate.watch(), Instant::now() + timeout);
        loop {
            let reached = placed.wait_for(|placed| placed.shown.of(class) >= index);
            let until = deadline.min(Instant::now() + REACHABLE_LOOK);
            if tokio::time::timeout_at(until, reached).await.is_ok_and(|reached| reached.is_ok()) {
                return Ok(());
            }
            let missing = self.gate.reachable(class).err();
            // Waiting requests may make an adaptive regime do without the remote site, which shows their entries.
            let may_degrade = self.gate.policy().adaptive && self.gate.waits_for_geo();
            if Instant::now() >= deadline || class == Class::Geo && missing.is_some() && !may_degrade {
                let why = "what would be shown is not known to be placed as its class demands";
                let why = missing.map_or(why.to_owned(), |missing| format!("{why}: {missing}"));
                return Err(self.with_way_on(Refusal::new(Reason::PlacementUnreachable, "", why)));
            }
            tokio::time::sleep_until(until).await;
        }
    }

    /// The newest log index that a former leader may have acknowledged as class `geo`, although this node does not know that every site
    /// holds it. A leader that degrades the regime knows that its own waiting entries got no such receipt, and later ones count as `city`.
    pub fn doubtful_geo_index(&self) -> Option<u64> {
        let (known, term) = (self.gate.placed().known.geo, self.term());
        let term_at = |index| self.params.log.point(self.params.group, index).map(|point| point.term);
        let ledger = self.state.ledger();
        let regime = (!ledger.is_alone()).then(|| ledger.regime())?;
        let degraded_at = regime.degraded().map(|degraded| degraded.since_index);
        let certain_term = degraded_at.and_then(term_at).unwrap_or(term);
        regime
            .waiting_indexes()
            .skip_while(|index| degraded_at.is_some_and(|at| *index > at))
            .take_while(|index| *index > known)
            .find(|index| term_at(*index).is_none_or(|term| term < certain_term))
    }

    /// Waits until an index above `index` is visible here for `class`.
    pub async fn wait_visible_above(&self, class: Class, index: u64) {
        self.wait_until(|| self.visible().of(class) > index).await;
    }

    /// Waits for a condition that depends on what is applied and placed.
    pub async fn wait_until(&self, is_reached: impl Fn() -> bool) {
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
