//! Looks up old keys at the moment when a node could take them for new: just after a table is damaged.
//!
//! Invariant: a key that a ledger has found is found again with the same entry, or the lookup fails.

use tercet_ledger::ledger::Ledger;

use crate::sim::invariants::Witness;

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
