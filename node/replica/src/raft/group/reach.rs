//! Checks, before a proposal, whether its class can be reached.
//!
//! Invariants: a command that is refused here was not proposed; under `adaptive` a lost remote site is no reason to refuse while
//! the budget lasts, because only waiting entries make the regime change; no request that exceeds the budget joins them, because
//! then the regime could not change.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::topology::how_to_go_on_without;

use super::Group;
use crate::ledger::{Ledger, budget_spent, budget_too_small};
use crate::placement::{Class, Cost};

impl Group {
    /// Whether entries of `class` can be proposed.
    ///
    /// # Errors
    /// PLACEMENT_UNREACHABLE, with what is missing.
    pub(super) fn ensure_reachable(&self, class: Class) -> Result<(), Refusal> {
        let unreachable = |why| Refusal::new(Reason::PlacementUnreachable, "durability_class", why);
        self.gate.reachable(Class::City).map_err(unreachable)?;
        // The usual cases need no ledger, whose lock would have to be waited for.
        let is_normal = || self.regime.borrow().degraded_since.is_none();
        if class == Class::City || is_normal() && self.gate.reachable(Class::Geo).is_ok() {
            return Ok(());
        }
        let ledger = self.state.ledger();
        // After a takeover no budget counts (`Ledger::apply`), even if it was spent before.
        if let Some(degraded) = ledger.regime().degraded().filter(|_| !ledger.is_alone()) {
            return degraded.exhausted.as_deref().map_or(Ok(()), |what| Err(budget_spent(what)));
        }
        let Err(missing) = self.gate.reachable(Class::Geo) else { return Ok(()) };
        let policy = self.gate.policy();
        if !policy.adaptive {
            return Err(unreachable(missing));
        }
        match policy.budget.exceeded_by(&self.waiting(&ledger), 0) {
            Some(what) => {
                Err(unreachable(format!("{missing}; what waits already exceeds the budget: {what}")))
            }
            None => Ok(()),
        }
    }

    /// Whether an operator has declared a site lost, and has not revoked that policy.
    #[must_use]
    pub fn has_emergency_policy(&self) -> bool {
        self.state.ledger().policies().in_force().is_some_and(|ruling| ruling.policy.is_for_emergency())
    }

    /// Whether a step that cannot be taken back would reach the remote site, or an operator has accepted that it does not. A standing
    /// `adaptive` policy is no such word.
    ///
    /// # Errors
    /// PLACEMENT_UNREACHABLE, with what is missing.
    pub fn ensure_undegraded(&self) -> Result<(), Refusal> {
        let is_alone = self.state.ledger().is_alone();
        if is_alone || self.has_emergency_policy() {
            return Ok(());
        }
        let is_degraded = self.regime.borrow().degraded_since.is_some();
        let lag = is_degraded.then(|| "the remote site has not caught up yet".to_owned());
        let Some(why) = self.gate.reachable(Class::Geo).err().or(lag) else { return Ok(()) };
        Err(self.with_way_on(Refusal::new(Reason::PlacementUnreachable, "durability_class", why)))
    }

    /// Adds to PLACEMENT_UNREACHABLE which site is away and how an operator goes on, if only that site is missing. This is the one refusal that
    /// names a command: whoever reads a gateway's log then has stopped payments before them.
    #[must_use]
    pub fn with_way_on(&self, mut refusal: Refusal) -> Refusal {
        if refusal.reason != Reason::PlacementUnreachable || refusal.cause().is_some() {
            return refusal;
        }
        let Some(site) = self.gate.absent_site().filter(|_| self.gate.reachable(Class::City).is_ok()) else {
            return refusal;
        };
        refusal.message = format!("{}; {}", refusal.message, how_to_go_on_without(&site));
        refusal.because(Cause::SiteAway).with("site", site)
    }

    /// What a regime record would count from the start if it were proposed now.
    pub(super) fn waiting(&self, ledger: &Ledger) -> Cost {
        ledger.regime().waiting_above(self.gate.placed().known.geo)
    }

    /// Whether an append of `class` fits into the budget for doing without the remote site, beside what waits already. `cost` is called
    /// only while the site is out of reach and the regime is still normal.
    ///
    /// # Errors
    /// PLACEMENT_UNREACHABLE, with the limit.
    pub fn ensure_affordable(&self, class: Class, cost: impl FnOnce() -> Cost) -> Result<(), Refusal> {
        if class == Class::City || self.gate.reachable(Class::Geo).is_ok() {
            return Ok(());
        }
        let policy = self.gate.policy();
        let mut spent = {
            let ledger = self.state.ledger();
            // While it is degraded, applying the append decides, because it judges keys and the journal's rules first.
            if !policy.adaptive || ledger.is_alone() || ledger.regime().degraded().is_some() {
                return Ok(());
            }
            self.waiting(&ledger)
        };
        spent.add(&cost());
        policy.budget.exceeded_by(&spent, 0).map_or(Ok(()), |what| Err(budget_too_small(&what)))
    }
}
