//! Applied logs are equal on all nodes, entry by entry, and none is taken back or replaced.

use std::collections::BTreeMap;

use tercet_storage::LogPoint;
use tercet_storage::archive::TermSpan;

/// The entries that any node has applied.
#[derive(Default)]
pub(super) struct Committed {
    /// Terms by index, from the first node that applied each entry.
    terms: BTreeMap<u64, u64>,
    /// How far each node's log has been compared in its present run.
    compared: BTreeMap<u64, u64>,
    /// What each node's units held that faults had damaged when its present run began.
    damaged: BTreeMap<u64, Vec<TermSpan>>,
}

impl Committed {
    /// A node has restarted; its whole log is compared again as it applies it.
    pub(super) fn restarted(&mut self, node: u64) {
        self.compared.remove(&node);
    }

    /// A node that has lost `TERMS` too does not know these terms until its units are repaired. What they held is compared instead.
    pub(super) fn starts_without(&mut self, node: u64, damaged: Vec<TermSpan>) {
        self.damaged.insert(node, damaged);
    }

    /// A takeover has happened. Up to `committed` the logs are known to be equal; entries that the city applied after that may no
    /// longer belong to the ledger.
    pub(super) fn take_over(&mut self, committed: u64) {
        self.terms.retain(|index, _| *index <= committed);
    }

    /// `point_of` gives the entries of the node's log.
    pub(super) fn applied(
        &mut self,
        node: u64,
        applied: u64,
        point_of: impl Fn(u64) -> Option<LogPoint>,
    ) -> Result<(), String> {
        let compared = self.compared.entry(node).or_default();
        if applied < *compared {
            return Err(format!("committed: node {node} goes back from applied {compared} to {applied}"));
        }
        let from = *compared + 1;
        *compared = applied;
        let damaged = self.damaged.get(&node);
        for index in from..=applied {
            let held = || Some(damaged?.iter().find(|span| (span.first..=span.last).contains(&index))?.term);
            let Some(term) = point_of(index).map(|point| point.term).or_else(held) else {
                return Err(format!(
                    "committed: node {node} has applied {applied} and its log lacks {index}"
                ));
            };
            let first = *self.terms.entry(index).or_insert(term);
            if first != term {
                return Err(format!(
                    "committed: entry {index} is of term {term} on node {node}, of term {first} elsewhere"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_damaged_unit_excuses_a_lost_term_and_what_it_held_must_agree() {
        let point = |index| Some(LogPoint { term: 1, index });
        let rows = [(2, 1, 4, ""), (2, 1, 3, "lacks 4"), (3, 1, 4, "lacks 3"), (2, 7, 4, "of term 7")];
        for (node, term, last, expected) in rows {
            let mut committed = Committed::default();
            committed.applied(1, 5, point).unwrap();
            committed.starts_without(node, vec![TermSpan { term, first: 3, last }]);
            let judged = committed.applied(2, 5, |index| point(index).filter(|_| !(3..=4).contains(&index)));
            assert_eq!(judged.is_ok(), expected.is_empty(), "{judged:?}");
            assert!(judged.err().unwrap_or_default().contains(expected), "{expected}");
        }
    }
}
