//! Counts what the archive has done on all nodes, to show that runs reach each of its paths.

use std::collections::BTreeMap;
use std::fmt;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Counted {
    /// A node has made a unit of its own records.
    Unit,
    /// A log was purged.
    Purge,
    /// A table was written at a checkpoint or by a conversion.
    Table,
    /// Tables were merged.
    Merge,
    /// A copy has become ready.
    Copy,
    /// A node has ended at a chosen step in its folder.
    Crash,
    /// A unit or a table was damaged.
    Damage,
    /// A damaged unit was replaced.
    Repair,
}

/// The counts of one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<Counted, u64>);

impl Counts {
    /// How often this has happened.
    #[must_use]
    pub fn of(&self, what: Counted) -> u64 {
        self.0.get(&what).copied().unwrap_or(0)
    }

    pub(in crate::sim) fn count(&mut self, what: Counted) {
        *self.0.entry(what).or_default() += 1;
    }

    pub(in crate::sim) fn add(&mut self, other: &Self) {
        for (what, more) in &other.0 {
            *self.0.entry(*what).or_default() += more;
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [
            (Counted::Unit, "units"),
            (Counted::Purge, "purges"),
            (Counted::Table, "tables"),
            (Counted::Merge, "merges"),
            (Counted::Copy, "copies"),
            (Counted::Crash, "crashes at a step"),
            (Counted::Damage, "damaged files"),
            (Counted::Repair, "repaired units"),
        ];
        f.write_str(&names.map(|(what, name)| format!("{} {name}", self.of(what))).join(", "))
    }
}
