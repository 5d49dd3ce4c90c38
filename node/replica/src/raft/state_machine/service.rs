//! A group's state from its start to its stop, as far as its files are concerned: what a start clears away, what a long replay needs, and the end of
//! all writing.
//!
//! Invariants: only one state of a group writes its rows and tables, so a closed one writes nothing; a start does work on tables only in proportion to
//! what it replays. Locks are taken in this order: `tending`, `checkpointing`, the ledger.

use std::io;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tercet_storage::SegmentLog;
use tercet_storage::index::{Index, Tables};
use tokio::sync::watch;

use super::{GroupState, rows};
use crate::blocking::wait_for;
use crate::keys::{Allowance, Did, Owner, SledKeys, Tender, open_stored};
use crate::ledger::{Ledger, LedgerError};

/// A replay looks after the tables so many times between two checkpoints that are due by their bytes.
const LOOKS_PER_CHECKPOINT: u64 = 64;
/// Without a table's filter, each replayed key costs a read. That takes as long as loading about this many bytes of the filter for each replayed byte.
const FILTER_BYTES_PER_BYTE: u64 = 8;

/// Where a state is between its start and its stop.
#[derive(Default)]
pub(super) struct Service {
    has_started: AtomicBool,
    is_closed: AtomicBool,
    /// Held for a step of work on the tables.
    tending: Mutex<()>,
    /// Held while a task waits for the log's flush. That channel wakes several tasks in random order, which a simulation cannot repeat.
    pub(super) awaiting_flush: tokio::sync::Mutex<()>,
}

impl GroupState {
    /// The state with which a group starts: `restored`, or else that of the index. If it has lost a table, its rows and tables are removed, and it is
    /// that of an empty log. Files that the index does not list are deleted.
    pub(in crate::raft) fn for_start(
        group: u32,
        restored: Option<Box<Ledger>>,
        (index, log): (Arc<Index>, SegmentLog),
        flushed: watch::Receiver<u64>,
    ) -> Result<Arc<Self>, LedgerError> {
        let mut ledger = restored.map_or_else(|| open_stored(&index, group), |ledger| Ok(*ledger))?;
        if let Some(files) = index.tables() {
            if let Some(why) = ledger.tables().lost() {
                files.mark_lost(group, why);
            }
            if files.lost(group).is_some() {
                // What is left of the index may be the last trace of such a unit's entries.
                if log
                    .archive()
                    .is_some_and(|archive| archive.damage().iter().any(|unit| unit.group == group))
                {
                    return Err(LedgerError::Index("it cannot be rebuilt while a unit is damaged".into()));
                }
                tracing::warn!(group, "the group's index is rebuilt from the log");
                ledger = Ledger::new(group, Arc::new(SledKeys(index.clone())));
                rows::clear(&index, &files, group).map_err(|error| LedgerError::Index(error.to_string()))?;
            }
            let listed: Vec<_> = ledger.tables().list().iter().map(|table| table.info().id).collect();
            files.remove_all_but(group, &listed);
        }
        Self::of_ledger(group, ledger, index, log, flushed)
    }

    /// Raft has applied what it found committed at its start. From here on the replica's upkeep looks after the tables.
    pub(in crate::raft) fn set_started(&self) {
        self.service.has_started.store(true, Ordering::Relaxed);
    }

    /// Ends all writing of rows and tables, and blocks until what is under way has ended. Lookups go on.
    pub(in crate::raft) fn close(&self) {
        self.service.is_closed.store(true, Ordering::SeqCst);
        let _no_step = self.service.tending.lock().unwrap_or_else(PoisonError::into_inner);
        let _no_checkpoint = self.checkpointing();
        self.ledger_mut().tables_mut().close();
    }

    pub(in crate::raft) fn is_closed(&self) -> bool {
        self.service.is_closed.load(Ordering::SeqCst)
    }

    pub(super) fn ensure_open(&self) -> io::Result<()> {
        if self.is_closed() { Err(io::Error::other("the group has stopped")) } else { Ok(()) }
    }
}

impl Owner for GroupState {
    fn read(&self) -> impl Deref<Target = Ledger> {
        self.ledger()
    }

    fn write(&self) -> impl DerefMut<Target = Ledger> {
        self.ledger_mut()
    }

    fn index(&self) -> &Index {
        &self.index
    }

    fn while_open<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let _step = self.service.tending.lock().unwrap_or_else(PoisonError::into_inner);
        (!self.is_closed()).then(work)
    }

    fn between_checkpoints<T>(&self, work: impl FnOnce() -> T) -> T {
        let _one = self.checkpointing();
        work()
    }
}

/// Tells whether a start has been overtaken by events, and must end.
pub(in crate::raft) type IsCalledOff = Box<dyn Fn() -> bool + Send + Sync>;

/// The replay within a group's start. It may be that of the whole log, and nobody else looks after the group's tables meanwhile.
pub(super) struct Replay {
    files: Arc<Tables>,
    is_called_off: IsCalledOff,
    /// The bytes of the proposals so far, and with how many the tables are looked after next.
    bytes: u64,
    next_look: u64,
}

impl Replay {
    pub(super) fn new(state: &GroupState, is_called_off: IsCalledOff) -> Option<Self> {
        Some(Self { files: state.index.tables()?, is_called_off, bytes: 0, next_look: 0 })
    }

    /// Follows a chunk of the log with so many bytes. False: the start is over.
    pub(super) fn follow(&mut self, state: &GroupState, bytes: u64) -> io::Result<bool> {
        if state.service.has_started.load(Ordering::Relaxed) {
            return Ok(false);
        }
        self.bytes += bytes;
        if self.bytes >= self.next_look {
            self.next_look = self.bytes + self.files.options().checkpoint_bytes / LOOKS_PER_CHECKPOINT;
            wait_for(|| self.tend(state));
        }
        if (self.is_called_off)() { Err(io::Error::other("the node's epoch has changed")) } else { Ok(true) }
    }

    fn tend(&self, state: &GroupState) {
        let free = self.files.folder().free_bytes().unwrap_or(u64::MAX);
        let allowed = Allowance {
            room: (free.saturating_sub(self.files.options().spare_bytes) / 2).min(self.bytes),
            filter_bytes: self.bytes.saturating_mul(FILTER_BYTES_PER_BYTE),
        };
        let mut tender = Tender::new(self.files.clone());
        // What fails here is tried again, and is reported when the group runs.
        while !(self.is_called_off)() && tender.step(&[state], allowed).is_ok_and(|did| did != Did::Nothing) {
        }
    }
}

#[cfg(test)]
mod tests;
