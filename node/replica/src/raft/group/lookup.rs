//! What every append asks of a ledger, kept beside it. The ledger is locked for as long as a proposal is applied, and whoever asks it
//! meanwhile blocks a thread that other groups need.
//!
//! Invariants: the answers are those of the ledger, as of the last applied proposal; that a journal is unknown is never kept, so callers
//! cannot fill the memory; no lock of this module is held while the ledger's is taken.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

use super::Group;
use crate::ledger::{Journal, Ledger, PreparedCommand};
use crate::placement::{Class, JournalClass};

/// The answers of one group's ledger.
#[derive(Default)]
pub(super) struct Lookup {
    /// The index of the newest rebirth or raise of a class, or 0. Nothing else changes a journal's group or class.
    changed_at: AtomicU64,
    epoch: AtomicU64,
    is_opened: AtomicBool,
    groups: ByJournal<u32>,
    classes: ByJournal<JournalClass>,
}

/// A value for each journal that was asked for, with the ledger's [`changed_at`] then.
struct ByJournal<T>(RwLock<HashMap<Box<str>, (u64, T)>>);

impl<T> Default for ByJournal<T> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

fn changed_at(ledger: &Ledger) -> u64 {
    ledger.reborn_at().unwrap_or(0).max(ledger.class_raised_at())
}

impl Lookup {
    /// Follows an applied proposal, before any client gets its answer.
    pub(super) fn on_applied(&self, ledger: &Ledger, is_opened: bool) {
        self.changed_at.store(changed_at(ledger), Ordering::Release);
        self.epoch.store(ledger.epoch(), Ordering::Release);
        self.is_opened.store(is_opened, Ordering::Release);
    }
}

impl Group {
    /// Whether the log has reached the node's epoch, which the epoch's first command opens.
    #[must_use]
    pub fn is_opened(&self) -> bool {
        self.lookup.is_opened.load(Ordering::Acquire)
    }

    /// The number of the epoch that the log has reached.
    #[inline]
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.lookup.epoch.load(Ordering::Acquire)
    }

    /// The group that keeps a journal. Only group 0 knows.
    #[must_use]
    pub fn mapped_group(&self, journal: &str) -> Option<u32> {
        self.look_up(&self.lookup.groups, journal, |ledger| ledger.mapped_group(journal))
    }

    /// The class that a command must be placed as.
    #[inline]
    #[must_use]
    pub fn class_of(&self, command: &PreparedCommand) -> Class {
        command.class(|journal| self.known_classes(journal).map(JournalClass::current))
    }

    /// A journal's own class. None: there is no such journal.
    pub(super) fn known_classes(&self, journal: &str) -> Option<JournalClass> {
        self.look_up(&self.lookup.classes, journal, |ledger| ledger.journal(journal).map(Journal::classes))
    }

    fn look_up<T: Copy>(
        &self,
        kept: &ByJournal<T>,
        journal: &str,
        ask: impl FnOnce(&Ledger) -> Option<T>,
    ) -> Option<T> {
        let known = kept.0.read().get(journal).copied();
        if let Some((stamp, value)) = known
            && stamp == self.lookup.changed_at.load(Ordering::Acquire)
        {
            return Some(value);
        }
        let (stamp, value) = {
            let ledger = self.state.ledger();
            (changed_at(&ledger), ask(&ledger)?)
        };
        kept.0.write().insert(journal.into(), (stamp, value));
        Some(value)
    }
}
