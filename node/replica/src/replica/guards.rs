//! What the guards of clearing need from outside a journal's group: whether a recovery is open.
//!
//! Invariant: a node that cannot tell never answers that all is well.

use tercet_ledger::premises::{self, Confirmed};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;

use super::Replica;

fn unknown() -> Refusal {
    Refusal::new(Reason::Recovering, "", "this node cannot tell yet whether a recovery is open")
}

impl Replica {
    /// The id of the newest abandoned history, while clearing has to wait for one: it is open, and not presumed complete. None:
    /// it need not wait.
    ///
    /// # Errors
    /// RECOVERING while this node cannot tell.
    pub fn open_recovery(&self) -> Result<Option<String>, Refusal> {
        let zero = self.group_zero().ok().filter(|zero| zero.is_opened()).ok_or_else(unknown)?;
        let ledger = zero.state().ledger();
        if ledger.cluster().is_none() || self.is_original(&ledger) {
            return Err(unknown());
        }
        let open = ledger.abandoned().filter(|history| history.state() == State::Open);
        let confirmed: Vec<Option<Confirmed>> = open.map(premises::confirmed).collect();
        let newest = ledger.abandoned().last().map(|newest| newest.id.clone()).unwrap_or_default();
        drop(ledger);
        for confirmed in confirmed {
            if !confirmed.map_or(Ok(false), |confirmed| self.holds_in_all_groups(&confirmed))? {
                return Ok(Some(newest));
            }
        }
        Ok(None)
    }

    /// The newest epoch whose takeover may have lost answers of class `geo`. 0: none.
    ///
    /// # Errors
    /// RECOVERING while this node cannot tell.
    pub fn lossy_epoch(&self) -> Result<u64, Refusal> {
        let zero = self.group_zero().ok().filter(|zero| zero.is_opened()).ok_or_else(unknown)?;
        Ok(zero.state().ledger().abandoned().filter_map(premises::lossy_epoch).max().unwrap_or(0))
    }

    /// Who has stated that an open history holds no lost answer. Empty: it is closed, or clearing waits for it. The caller holds no ledger.
    ///
    /// # Errors
    /// RECOVERING while this node cannot tell.
    pub fn presumed_by(&self, history: &v1::AbandonedHistory) -> Result<Vec<String>, Refusal> {
        match premises::confirmed(history) {
            Some(confirmed) if self.holds_in_all_groups(&confirmed)? => Ok(confirmed.by),
            _ => Ok(Vec::new()),
        }
    }

    fn holds_in_all_groups(&self, Confirmed { record, .. }: &Confirmed) -> Result<bool, Refusal> {
        for id in 0..self.groups.count() {
            let group = self.group(id).ok().filter(|group| group.is_opened()).ok_or_else(unknown)?;
            if !premises::holds_in_group(&group.state().ledger(), id, record, &self.params.geo_policy) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether clearing has to wait for an abandoned history. True while this node cannot tell.
    #[must_use]
    pub fn is_recovery_open(&self) -> bool {
        !self.open_recovery().is_ok_and(|id| id.is_none())
    }
}
