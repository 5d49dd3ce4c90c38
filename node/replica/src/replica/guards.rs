//! What the guards of clearing need from outside a journal's group: whether a recovery is open, and the risks of a settlement.
//!
//! Invariant: a node that cannot tell never answers that all is well.

use futures::future::BoxFuture;
use tercet_ledger::doubts::Finding;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_storage::mutants::Mutant;

use super::Replica;

/// Finds the blocking risks of new PREPARED and FINAL entries of a journal. That takes the clearing library, which lies above this crate.
pub(super) type Assessor =
    Box<dyn Fn(String, Vec<v1::Entry>) -> BoxFuture<'static, Result<Vec<Finding>, Refusal>> + Send + Sync>;

impl Replica {
    /// The id of the newest abandoned history, while lost entries may be neither salvaged nor written off. Otherwise it is empty.
    ///
    /// # Errors
    /// RECOVERING while this node cannot tell.
    pub fn open_recovery(&self) -> Result<String, Refusal> {
        let unknown =
            || Refusal::new(Reason::Recovering, "", "this node cannot tell yet whether a recovery is open");
        let zero = self.group_zero().ok().filter(|zero| zero.is_opened()).ok_or_else(unknown)?;
        let ledger = zero.state().ledger();
        if ledger.cluster().is_none() || self.is_original(&ledger) {
            return Err(unknown());
        }
        let skipped = if Mutant::OnlyNewestHistory.is_planted() {
            ledger.abandoned().count().saturating_sub(1)
        } else {
            0
        };
        let is_open = ledger.abandoned().skip(skipped).any(|history| history.state() == State::Open);
        Ok(ledger.abandoned().last().filter(|_| is_open).map(|newest| newest.id.clone()).unwrap_or_default())
    }

    /// Whether a takeover or a restore may have lost entries that are neither salvaged nor written off. True while this node cannot tell.
    #[must_use]
    pub fn is_recovery_open(&self) -> bool {
        !self.open_recovery().is_ok_and(|id| id.is_empty())
    }

    /// Says who assesses settlements. Until then, no production journal is prepared or settled through this node.
    pub fn assess_with(&self, assessor: Assessor) {
        self.assessor.get_or_init(|| assessor);
    }

    pub(crate) async fn assess_stages(
        &self,
        journal: &str,
        entries: Vec<v1::Entry>,
    ) -> Result<Vec<Finding>, Refusal> {
        let assess = self
            .assessor
            .get()
            .ok_or_else(|| Refusal::new(Reason::Recovering, "", "this node is starting"))?;
        assess(journal.to_owned(), entries).await
    }
}
