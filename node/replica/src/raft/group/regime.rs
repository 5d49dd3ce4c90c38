//! Drives the regime of the remote site while this node leads: checks its state regularly, and proposes the records that change the
//! regime.
//!
//! Invariants: `placement::RegimeWatch` makes the decisions, and the time comes from the runtime (a simulation pauses it); the
//! regime itself changes only when the record is applied; each new term or policy starts with a new watch.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::refusal::Refusal;
use tokio::time::Instant;

use super::Group;
use crate::ledger::{Command, Ledger, PreparedCommand};
use crate::placement::{Budget, Change, Class, Lag, Policy, RegimeWatch, Seen};
use crate::raft::proposer::Proposed;
use crate::raft::runtime::watch;

/// Number of checks per `degrade_after`.
const LOOKS: u32 = 10;
/// Longest and shortest pause between two checks.
const PAUSE_MAX: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// If a record is not placed within this time, the state is checked again. The record may have been applied all the same.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The regime that this node has applied, for events and status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegimeNote {
    /// While `geo` is acknowledged as `city`: the log index of the record that says so.
    pub degraded_since: Option<u64>,
    /// Why the last record was proposed. Empty: there has been none.
    pub reason: String,
    /// Which limit of the budget is used up. Empty while the budget lasts.
    pub exhausted: String,
    /// The limit that the first append exceeded for which the rest of the budget was too small. Empty: there has been none since the
    /// record. Only the leader that refused it knows.
    pub short: String,
}

impl RegimeNote {
    /// Copies the regime from the ledger. Returns true if it has changed.
    pub(super) fn follow(&mut self, ledger: &Ledger) -> bool {
        let regime = ledger.regime();
        let degraded_since = regime.degraded().map(|degraded| degraded.since_index);
        let exhausted =
            regime.degraded().and_then(|degraded| degraded.exhausted.as_deref()).unwrap_or_default();
        let (reason, known) = (regime.reason(), &*self);
        if known.degraded_since == degraded_since && known.reason == reason && known.exhausted == exhausted {
            return false;
        }
        let short = if known.degraded_since == degraded_since { known.short.clone() } else { String::new() };
        *self = Self { degraded_since, reason: reason.to_owned(), exhausted: exhausted.to_owned(), short };
        true
    }
}

impl Group {
    /// Subscribes to the regime that this node has applied.
    pub fn regime(&self) -> watch::Receiver<RegimeNote> {
        self.regime.subscribe()
    }

    /// An append was refused because it would exceed this limit of the budget.
    pub fn refused_for_budget(&self, what: &str) {
        self.regime.send_if_modified(|note| {
            let is_first =
                note.degraded_since.is_some() && note.exhausted.is_empty() && note.short.is_empty();
            if is_first {
                what.clone_into(&mut note.short);
            }
            is_first
        });
    }

    /// Lets class `geo` go on under the policy that an operator has just set for an absent site. A regime record keeps the budget with which
    /// it began, so a changed budget needs a new record. An unchanged one that is spent is granted once more.
    ///
    /// # Errors
    /// NO_LEADER, OUTCOME_UNKNOWN; PLACEMENT_UNREACHABLE if more than a changed budget is spent already.
    pub async fn renew_budget(&self, is_changed: bool) -> Result<(), Refusal> {
        let policy = self.gate.policy();
        let is_short = !self.regime.borrow().short.is_empty();
        let is_refused = self.class_status(Class::Geo).refused;
        let (waiting, has_room) = {
            let ledger = self.state.ledger();
            let waiting = ledger.regime().waiting();
            let has_room = match ledger.regime().degraded() {
                Some(degraded) => !is_changed && degraded.spent.entries < degraded.budget.entries,
                None => waiting.entries < policy.budget.entries,
            };
            (waiting, has_room)
        };
        if has_room && !is_short && !is_refused {
            return Ok(());
        }
        let budget = if is_changed { policy.budget.clone() } else { policy.budget.beyond(&waiting) };
        for degraded in [None, Some(budget)] {
            let reason = "an operator has granted a new budget".to_owned();
            self.carry_out(&Command::SetRegime { reason, degraded }).await?;
        }
        Ok(())
    }

    pub(super) fn lag(&self) -> MutexGuard<'_, Lag> {
        self.lag.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Milliseconds since this group was started here.
    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn follow_regime(self: Arc<Self>) {
        self.clone().spawn(async move {
            let mut stopped = self.stopped.subscribe();
            let mut leadership = self.leadership.subscribe();
            loop {
                let leads = tokio::select! {
                    biased;
                    _ = stopped.wait_for(Option::is_some) => return,
                    leads = leadership.wait_for(|now| now.leads) => leads.map(|now| now.term),
                };
                let Ok(term) = leads else { return };
                tokio::select! {
                    biased;
                    _ = stopped.wait_for(Option::is_some) => return,
                    _ = leadership.wait_for(|now| !(now.leads && now.term == term)) => {}
                    () = self.drive_regime() => {}
                    () = self.record_placed() => {}
                }
            }
        });
    }

    /// Checks the regime until the future is dropped.
    async fn drive_regime(&self) {
        *self.lag() = Lag::default();
        loop {
            let policy = self.gate.policy();
            let pause = (Duration::from_millis(policy.degrade_after_ms) / LOOKS).clamp(PAUSE_MIN, PAUSE_MAX);
            let mut watch = RegimeWatch::new(Policy::clone(&policy));
            while Arc::ptr_eq(&policy, &self.gate.policy()) {
                let change = watch.look(&self.look());
                if let Some(command) = change.and_then(|change| self.command_for(change, &policy.budget)) {
                    self.propose_regime(command).await;
                }
                tokio::time::sleep_until(Instant::now() + pause).await;
            }
        }
    }

    /// The record for a change. None if applying it would fail, because the waiting entries already exceed the budget.
    fn command_for(&self, change: Change, budget: &Budget) -> Option<Command> {
        match change {
            Change::Restore { reason } => Some(Command::SetRegime { reason, degraded: None }),
            Change::Degrade { reason } => {
                let waiting = self.waiting(&self.state.ledger());
                let fits = budget.exceeded_by(&waiting, 0).is_none();
                fits.then(|| Command::SetRegime { reason, degraded: Some(budget.clone()) })
            }
        }
    }

    fn look(&self) -> Seen {
        let now_ms = self.now_ms();
        {
            let mut lag = self.lag();
            lag.reached(now_ms, self.params.log.state(self.params.group).last.map_or(0, |point| point.index));
            let everywhere = self.gate.replicas().into_iter().map(|(_, matched, _)| matched).min();
            lag.forget_below(everywhere.unwrap_or(0));
        }
        let waits = self.gate.oldest_geo_wait();
        Seen {
            now_ms,
            oldest_geo_ms: waits.map(|wait| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)),
            placed: self.gate.placed().known,
            missing: self.gate.reachable(Class::Geo).err(),
            degraded: self.regime.borrow().degraded_since.is_some(),
        }
    }

    async fn propose_regime(&self, command: Command) {
        let prepared = match PreparedCommand::new(&command) {
            Ok(prepared) => Arc::new(prepared),
            Err(refusal) => return tracing::error!(%refusal, "a regime record is malformed"),
        };
        let group = self.params.group;
        match tokio::time::timeout(PROPOSE_TIMEOUT, self.propose(prepared)).await {
            Ok(Proposed::Done { outcome, .. }) => tracing::debug!(group, ?outcome, "regime record applied"),
            Ok(other) => tracing::debug!(group, ?other, "regime record not applied here; looked at again"),
            Err(_) => tracing::debug!(group, "regime record not placed in time; looked at again"),
        }
    }
}
