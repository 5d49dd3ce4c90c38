//! Looks up old keys at the moments when a node could take them for new: in the middle of a conversion, and just after a table is damaged.
//!
//! Invariant: a key that a ledger has found is found again with the same entry, or the lookup fails.

use std::sync::Arc;
use std::time::Duration;

use tercet_ledger::ledger::Ledger;
use tercet_replica::raft::group::Group;
use tercet_replica::replica::Replica;
use tokio::time::sleep;

use crate::sim::invariants::Witness;

/// How often a group is looked at before the raise, and during its conversion, whose steps are no shorter.
const LOOK: Duration = Duration::from_millis(20);
const STEP: Duration = Duration::from_millis(1);

/// Some of the first client's keys that a ledger has found: the journal, the key and the entry.
pub(in crate::sim) struct KnownKeys(Vec<(String, String, u64)>);

impl KnownKeys {
    pub(in crate::sim) fn of(ledger: &Ledger) -> Self {
        let mut known = Vec::new();
        for journal in ledger.journals(None).map(|journal| journal.name().to_string()) {
            for key in (1..400).step_by(3).map(|number| format!("c0-{number}")) {
                if let Ok(Some(seq)) = ledger.locate_key(&journal, &key) {
                    known.push((journal.clone(), key, seq));
                }
            }
        }
        Self(known)
    }

    /// Looks them up again.
    pub(in crate::sim) fn check(&self, name: &str, ledger: &Ledger, witness: &Witness) {
        for (journal, key, seq) in &self.0 {
            if let Some(found) = ledger.locate_key(journal, key).ok().filter(|found| *found != Some(*seq)) {
                return witness
                    .violated(format!("keys: {name} found {key} at entry {seq}, and now finds {found:?}"));
            }
        }
    }
}

/// Checks a group's keys whenever a portion of its conversion is half done. It ends with the conversion.
pub(in crate::sim) async fn watch_conversion(
    replica: Arc<Replica>,
    group: Arc<Group>,
    witness: Arc<Witness>,
) {
    while !replica.archives() {
        sleep(LOOK).await;
    }
    if group.state().ledger().unconverted_keys() == 0 {
        return;
    }
    let known = KnownKeys::of(&group.state().ledger());
    while !group.has_stopped() && !group.state().ledger().is_converted() {
        if group.state().ledger().portion_commit().is_some() {
            known.check(&replica.name, &group.state().ledger(), &witness);
        }
        sleep(STEP).await;
    }
}
