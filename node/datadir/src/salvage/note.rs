//! What salvage finds on the old disks beside entries.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::ledger::Command;

/// What is listed for people, and never done for them.
#[derive(Debug)]
pub enum Note {
    /// Entries of the log that none of the disks can read.
    Lost {
        /// The group.
        group: u32,
        /// Their indexes.
        entries: RangeInclusive<u64>,
    },
    /// A disk has lost the end of its log. Nobody knows whether it held more than the others.
    LostEnd {
        /// The group.
        group: u32,
        /// The disk's owner.
        node: String,
        /// The last entry that is known of the group.
        after: u64,
    },
    /// Entries of a journal of the system.
    System {
        /// The journal.
        journal: Arc<str>,
        /// Their number.
        entries: u64,
    },
    /// A change of the voters.
    Voters {
        /// The group.
        group: u32,
        /// The index of the log's entry.
        index: u64,
        /// The sets whose majorities count.
        halves: Vec<BTreeSet<u64>>,
    },
    /// Another command.
    Command {
        /// The group.
        group: u32,
        /// The index of the log's entry.
        index: u64,
        /// What it did.
        command: Command,
    },
}
