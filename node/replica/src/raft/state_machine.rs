//! openraft's state machine: the ledger of one group, checkpointed into the index.
//!
//! Invariants: `apply` is the only writer of the ledger; a checkpoint never covers an entry that this node has not flushed
//! (openraft may apply before the local flush); the index can always be rebuilt from the log; a checkpoint that could not be
//! written is kept, and is written before any newer one.
//!
//! `background` writes checkpoints when they are due, `service` has the start and the end of a state, and `rows` exports and replaces it.

mod background;
mod flushes;
mod rebuild;
mod rows;
mod service;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tercet_datadir::rows::membership_key;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tercet_storage::SegmentLog;
use tercet_storage::index::Index;
use tokio::sync::watch as flush_watch;
use tokio::time::Instant;

pub use self::flushes::watch_flushes;
use self::rebuild::Rebuild;
pub use self::rows::{ExportError, Exported};
use self::service::{IsCalledOff, Replay, Service};
use super::apply_time;
use super::deferred::is_deferred;
use super::log_store::LogStore;
use super::runtime::watch;
use super::snapshot::{
    Snapshot, SnapshotData, SnapshotMeta, decode_stored_membership, encode_stored_membership,
};
use super::types::{Applied, Entry, LogId, Proposal, StoredMembership, TypeConfig, log_id, term_of};
use super::workload::Workload;
use crate::blocking::wait_for;
use crate::keys::SledKeys;
use crate::ledger::{Checkpoint, CheckpointTurn, Journal, Ledger, LedgerError, PreparedCommand};
use crate::placement::Class;

/// Delay before a failed checkpoint is retried. It doubles with each failure, up to `RETRY_LAST`.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(60);
/// Other tasks run after so much has been applied. On one thread, heartbeats would otherwise wait for all batches that are committed.
const APPLY_TURN_BYTES: u64 = 128 << 10;

/// Maximum number of deferred entries that are read together.
const DEFERRED_AT_ONCE: u64 = 256;

/// The ledger of one group, with its index and log.
pub struct GroupState {
    group: u32,
    ledger: RwLock<Ledger>,
    index: Arc<Index>,
    log: SegmentLog,
    membership: Mutex<StoredMembership>,
    applied: watch::Sender<u64>,
    flushed: flush_watch::Receiver<u64>,
    /// Held while a checkpoint is written, so that there is only one at a time. Contains the checkpoint that could not be written
    /// yet.
    checkpointing: Mutex<Option<Taken>>,
    failing: Mutex<Failing>,
    current: Mutex<Option<Snapshot>>,
    /// Called with the ledger after each applied proposal, before any client gets its answer.
    on_applied: OnceLock<OnApplied>,
    service: Service,
    workload: parking_lot::Mutex<Workload>,
}

/// The ledger's lock is usually free before that. Moving the other tasks of a thread costs more than such a wait.
const LOCKED_MAX: Duration = Duration::from_millis(5);

/// The content of a checkpoint. The membership is the one as of its last entry.
struct Taken {
    checkpoint: Checkpoint,
    membership: StoredMembership,
}

/// The failures of recent checkpoints.
#[derive(Default)]
struct Failing {
    /// How many have failed in a row.
    failures: u32,
    next_try: Option<Instant>,
}

type OnApplied = Box<dyn Fn(&Ledger) + Send + Sync>;

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl GroupState {
    /// Restores a group's state from the index. `flushed` is the highest flushed index of the group's log.
    ///
    /// # Errors
    /// The index cannot be read, or holds what cannot be decoded.
    pub fn restore(
        group: u32,
        index: Arc<Index>,
        log: SegmentLog,
        flushed: flush_watch::Receiver<u64>,
    ) -> Result<Arc<Self>, LedgerError> {
        let ledger = Ledger::restore(group, Arc::new(SledKeys(index.clone())))?;
        Self::of_ledger(group, ledger, index, log, flushed)
    }

    /// Goes on with a ledger that was just restored from this index.
    ///
    /// # Errors
    /// As [`GroupState::restore`].
    pub fn of_ledger(
        group: u32,
        ledger: Ledger,
        index: Arc<Index>,
        log: SegmentLog,
        flushed: flush_watch::Receiver<u64>,
    ) -> Result<Arc<Self>, LedgerError> {
        let stored = index.get(&membership_key(group)).map_err(|e| LedgerError::Index(e.to_string()))?;
        let membership = match stored {
            Some(bytes) => decode_stored_membership(&bytes).map_err(|e| LedgerError::Index(e.to_string()))?,
            None => StoredMembership::default(),
        };
        let applied = ledger.applied().map_or(0, |(_, index)| index);
        Ok(Arc::new(Self {
            group,
            ledger: RwLock::new(ledger),
            index,
            log,
            membership: Mutex::new(membership),
            applied: watch::Sender::new(applied),
            flushed,
            checkpointing: Mutex::default(),
            failing: Mutex::default(),
            current: Mutex::new(None),
            on_applied: OnceLock::new(),
            service: Service::default(),
            workload: parking_lot::Mutex::default(),
        }))
    }

    /// Registers `observe`, which sees the ledger now and after each applied proposal, before any client gets its answer. Call it
    /// only once.
    pub fn observe(&self, observe: impl Fn(&Ledger) + Send + Sync + 'static) {
        observe(&self.ledger());
        let is_first = self.on_applied.set(Box::new(observe)).is_ok();
        assert!(is_first, "group {} is observed already", self.group);
    }

    fn show(&self, ledger: &Ledger) {
        if let Some(observe) = self.on_applied.get() {
            observe(ledger);
        }
    }

    /// Read access to the ledger. Never hold the guard across an await.
    #[inline]
    pub fn ledger(&self) -> RwLockReadGuard<'_, Ledger> {
        self.ledger.try_read_for(LOCKED_MAX).unwrap_or_else(|| wait_for(|| self.ledger.read()))
    }

    fn ledger_mut(&self) -> RwLockWriteGuard<'_, Ledger> {
        self.ledger.try_write_for(LOCKED_MAX).unwrap_or_else(|| wait_for(|| self.ledger.write()))
    }

    /// The class that a command must be placed as. Takes the ledger's lock only until the command's journal is known.
    #[must_use]
    pub fn class_of(&self, command: &PreparedCommand) -> Class {
        command.class(|journal| self.ledger().journal(journal).map(Journal::class))
    }

    fn membership(&self) -> MutexGuard<'_, StoredMembership> {
        self.membership.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether applying has lately taken much of this node's time.
    pub(crate) fn is_busy(&self) -> bool {
        self.workload.lock().is_busy(Instant::now())
    }

    /// Subscribes to the applied index.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Writes a checkpoint if anything has changed, and blocks until it is on disk. A checkpoint that could not be written before
    /// goes first.
    ///
    /// # Errors
    /// The index cannot be written. Nothing is lost: the checkpoint is retried when it is due, or with the next call.
    pub fn checkpoint(&self) -> io::Result<()> {
        self.checkpoint_after(&mut self.checkpointing())
    }

    fn checkpointing(&self) -> MutexGuard<'_, Option<Taken>> {
        self.checkpointing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a checkpoint after the one that could not be written yet.
    fn checkpoint_after(&self, unfinished: &mut Option<Taken>) -> io::Result<()> {
        let result = self.checkpoint_from(unfinished);
        self.note(&result);
        result
    }

    /// Logs the first of some failures and their end, and sets the time of the next try.
    fn note(&self, result: &io::Result<()>) {
        let mut failing = self.failing();
        match result {
            Ok(()) if failing.failures > 0 => {
                tracing::info!(
                    group = self.group,
                    failures = failing.failures,
                    "checkpoints are written again"
                );
                *failing = Failing::default();
            }
            Ok(()) => {}
            Err(error) => {
                if failing.failures == 0 {
                    let group = self.group;
                    tracing::error!(group, %error, "checkpoint failed: the log keeps everything, and it is tried again");
                }
                let delay = RETRY_FIRST.saturating_mul(1 << failing.failures.min(6)).min(RETRY_LAST);
                failing.failures = failing.failures.saturating_add(1);
                failing.next_try = Some(Instant::now() + delay);
            }
        }
    }

    fn checkpoint_from(&self, unfinished: &mut Option<Taken>) -> io::Result<()> {
        self.write_taken(unfinished)?;
        self.take(unfinished);
        self.write_taken(unfinished)
    }

    /// Takes the changes since the last checkpoint, unless earlier ones are not written yet.
    fn take(&self, unfinished: &mut Option<Taken>) {
        if unfinished.is_none() {
            // Both are taken under the ledger's lock, so that the membership is not newer than the applied index.
            let mut ledger = self.ledger_mut();
            let taken = ledger.begin_checkpoint();
            *unfinished = taken.map(|checkpoint| Taken { checkpoint, membership: self.membership().clone() });
        }
    }

    /// Writes what was taken. A failure does not lose it.
    fn write_taken(&self, unfinished: &mut Option<Taken>) -> io::Result<()> {
        if let Some(taken) = unfinished {
            // Entries are applied between two portions.
            while self.ledger_mut().fill_checkpoint(&mut taken.checkpoint) {
                std::thread::yield_now();
            }
            self.write_checkpoint(taken)?;
            *unfinished = None;
        }
        Ok(())
    }

    /// The first half of [`GroupState::checkpoint`], for a simulation, in which the log and other tasks must go on before the second.
    pub fn begin_checkpoint(&self) {
        self.take(&mut self.checkpointing());
    }

    /// The second half: writes the checkpoint that was begun.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn finish_checkpoint(&self) -> io::Result<()> {
        self.write_taken(&mut self.checkpointing())
    }

    fn write_checkpoint(&self, taken: &Taken) -> io::Result<()> {
        let (_, applied) = taken.checkpoint.applied;
        self.ensure_open()?;
        self.wait_flushed(applied)?;
        taken.checkpoint.write_table().map_err(io::Error::other)?;
        let bytes = encode_stored_membership(&taken.membership).map_err(invalid)?;
        let mut writes = taken.checkpoint.to_writes();
        // The writes are sorted. Group numbers are four binary bytes, so this textual key can belong anywhere among them.
        let key = membership_key(self.group);
        let place = writes.partition_point(|(other, _)| *other < key);
        writes.insert(place, (key, Some(bytes)));
        self.index.commit(writes).map_err(io::Error::other)?;
        self.ledger_mut().finish_checkpoint();
        tracing::debug!(group = self.group, applied, "checkpoint written");
        Ok(())
    }

    fn failing(&self) -> MutexGuard<'_, Failing> {
        self.failing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many checkpoints in a row have failed.
    #[must_use]
    pub fn failed_checkpoints(&self) -> u32 {
        self.failing().failures
    }

    /// Whether the caller must write a checkpoint now: enough entries have been applied or, after a failure, the retry is due.
    /// After a failure only one caller gets `true`; the others get `false` meanwhile.
    fn claim_checkpoint(&self, turn: CheckpointTurn, now: Instant) -> bool {
        let mut failing = self.failing();
        match failing.next_try {
            Some(at) if now < at => false,
            Some(_) => {
                failing.next_try = Some(now + RETRY_LAST);
                true
            }
            None => {
                drop(failing);
                self.ledger().is_checkpoint_due(turn)
            }
        }
    }

    /// Whether the log holds an entry at `index` that is not flushed yet. An index that the log does not hold (a snapshot's state)
    /// has no flush to wait for.
    fn is_unflushed(&self, index: u64) -> bool {
        let state = self.log.state(self.group);
        state.last.is_some_and(|last| last.index >= index)
            && state.durable_last.is_none_or(|durable| durable.index < index)
    }

    /// Waits until everything applied is flushed, or the log has failed or stopped. After that a checkpoint does not block.
    pub async fn flushed(&self) {
        let applied = *self.applied.borrow();
        self.flushed_through(applied).await;
    }

    /// Like [`GroupState::flushed`] for a group that goes on applying. True: at this moment everything applied is flushed.
    pub(crate) async fn flush_catches_up(&self) -> bool {
        const ROUNDS: usize = 64;
        for _ in 0..ROUNDS {
            let applied = *self.applied.borrow();
            if !self.is_unflushed(applied) {
                return true;
            }
            self.flushed_through(applied).await;
        }
        false
    }

    async fn flushed_through(&self, index: u64) {
        if !self.is_unflushed(index) {
            return;
        }
        let _alone = self.service.awaiting_flush.lock().await;
        let mut flushed = self.flushed.clone();
        while self.is_unflushed(index) && self.log.failure().is_none() && flushed.changed().await.is_ok() {}
    }

    /// Blocks until the log is flushed through `index`, or has failed or stopped.
    fn wait_flushed(&self, index: u64) -> io::Result<()> {
        let mut flushed = self.flushed.clone();
        while self.is_unflushed(index) {
            if let Some(error) = self.log.failure() {
                return Err(io::Error::other(error));
            }
            futures::executor::block_on(flushed.changed())
                .map_err(|_| io::Error::other("the log stopped before the checkpoint"))?;
        }
        Ok(())
    }

    fn keep(&self, snapshot: Snapshot) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(snapshot);
    }

    /// Applies one entry.
    fn apply_entry(&self, id: &LogId, payload: super::types::EntryPayload) -> io::Result<Applied> {
        let (term, index) = (term_of(id), id.index);
        match payload {
            EntryPayload::Normal(Proposal(bytes)) => {
                let mut ledger = self.ledger_mut();
                let outcomes = ledger.apply(term, index, &bytes).map_err(invalid)?;
                self.show(&ledger);
                Ok(Applied { outcomes })
            }
            EntryPayload::Blank => {
                self.ledger_mut().apply_other(term, index).map_err(invalid)?;
                Ok(Applied::default())
            }
            EntryPayload::Membership(membership) => {
                // Held until the membership is set, too: a checkpoint takes both together.
                let mut ledger = self.ledger_mut();
                ledger.apply_other(term, index).map_err(invalid)?;
                *self.membership() = StoredMembership::new(Some(*id), membership);
                Ok(Applied::default())
            }
        }
    }
}

/// openraft's handle of a group's state.
pub struct StateMachine {
    state: Arc<GroupState>,
    turn: CheckpointTurn,
    rebuild: Option<Rebuild>,
    replay: Option<Replay>,
    /// Reads the payloads of deferred entries.
    store: Option<LogStore>,
    /// Entries that were read together with the last deferred one.
    read: VecDeque<Entry>,
}

impl StateMachine {
    /// The state machine over a restored state. It writes checkpoints when it is this replica's `turn`.
    #[must_use]
    pub fn new(state: Arc<GroupState>, turn: CheckpointTurn) -> Self {
        let rebuild = Some(Rebuild::new(&state));
        Self { state, turn, rebuild, replay: None, store: None, read: VecDeque::new() }
    }

    /// Like [`StateMachine::new`]. Until [`GroupState::set_started`] it looks after the tables, and fails if the start is called off.
    pub(super) fn for_start(
        state: Arc<GroupState>,
        turn: CheckpointTurn,
        is_called_off: IsCalledOff,
    ) -> Self {
        Self { replay: Replay::new(&state, is_called_off), ..Self::new(state, turn) }
    }

    /// Lets it read deferred entries from this store.
    pub(super) fn reading(self, store: LogStore) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Reads a deferred entry from the log.
    async fn load(&mut self, id: LogId) -> io::Result<Entry> {
        // What was read ahead need not have been committed then. An entry with the same id is the same entry.
        while let Some(entry) = self.read.pop_front() {
            if entry.log_id == id {
                return Ok(entry);
            }
        }
        if let Some(store) = &self.store {
            self.read = store.read_piece(id.index..id.index.saturating_add(DEFERRED_AT_ONCE)).await?.into();
        }
        let entry = self.read.pop_front().filter(|entry| entry.log_id == id);
        entry.ok_or_else(|| {
            io::Error::other(format!("group {}: the log lacks the committed entry {id}", self.state.group))
        })
    }

    fn tell_rebuild(&mut self) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let (group, applied, of) = (self.state.group, *self.state.applied.borrow(), rebuild.goal);
        if rebuild.is_due(applied, Instant::now()) {
            tracing::info!(group, applied, of, "the state is being rebuilt from the log");
        }
        if applied >= of {
            self.rebuild = None;
        }
    }
}

/// Builds a snapshot of the state when asked.
pub struct SnapshotBuilder(Arc<GroupState>);

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.0.snapshot()
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.state.ledger().applied();
        Ok((applied.map(|(term, index)| log_id(term, index)), self.state.membership().clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut bytes, mut yielded_at) = (0, 0);
        while let Some(item) = entries.next().await {
            if bytes - yielded_at >= APPLY_TURN_BYTES {
                yielded_at = bytes;
                tokio::task::yield_now().await;
            }
            let (mut entry, responder) = item?;
            if is_deferred(&entry) {
                entry = self.load(entry.log_id).await?;
            }
            if let EntryPayload::Normal(Proposal(proposal)) = &entry.payload {
                bytes += proposal.len() as u64;
            }
            let began = Instant::now();
            let applied = apply_time::counted(|| self.state.apply_entry(&entry.log_id, entry.payload))?;
            self.state.workload.lock().note(began, Instant::now(), applied.outcomes.len());
            self.state.applied.send_replace(entry.log_id.index);
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        self.read.clear();
        if self.state.checkpoint_if_due(self.turn) || bytes - yielded_at >= APPLY_TURN_BYTES {
            // The next call may follow without any wait. Then neither the checkpoint's task nor a heartbeat would get its turn.
            tokio::task::yield_now().await;
        }
        if let Some(replay) = &mut self.replay
            && !replay.follow(&self.state, bytes)?
        {
            self.replay = None;
        }
        self.tell_rebuild();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(self.state.clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        self.state.install(meta, &snapshot)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.state.current.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tercet_proto::canonical::{BusinessDate, CurrencySpec, JournalSettings};
    use tercet_proto::v1::DurabilityClass;
    use tercet_storage::disk::{DiskChoice, SimDisk, open_directory};
    use tercet_storage::{LogOptions, LogRecord};

    use super::rebuild::TELL_REBUILD;
    use super::*;
    use crate::ledger::{Command, ProposalBuilder, ProposalHeader};

    fn journal(name: &str) -> crate::raft::types::EntryPayload {
        let mut builder = ProposalBuilder::new(ProposalHeader { leader: 1, ..ProposalHeader::default() });
        let settings = JournalSettings {
            name: name.into(),
            currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
            class: DurabilityClass::City,
            business_date: BusinessDate::parse("2026-03-02").unwrap(),
            rules: Default::default(),
        };
        builder.push(&Command::CreateJournal(settings)).unwrap();
        EntryPayload::Normal(Proposal(builder.finish()))
    }

    #[test]
    fn a_checkpoint_that_fails_is_written_later_before_what_is_newer() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open_directory(&dir.path().join("log"), DiskChoice::UringOrPortable).unwrap();
        let (log, _) = SegmentLog::open(disk, LogOptions::default()).unwrap();
        let index = Arc::new(Index::open(&dir.path().join("index")).unwrap());
        index.attach(Arc::new(tercet_storage::folder::DirFolder::new(dir.path())), Default::default());
        let restore = || {
            let (_, flushed) = flush_watch::channel(0);
            GroupState::restore(0, index.clone(), log.clone(), flushed).unwrap()
        };
        let state = restore();
        let apply = |state: &GroupState, at, payload| state.apply_entry(&log_id(1, at), payload).unwrap();
        apply(&state, 1, journal("written"));
        state.checkpoint().unwrap();

        index.leave_free(u64::MAX);
        apply(&state, 2, journal("taken"));
        for failures in 1..4 {
            let refused = state.checkpoint().unwrap_err();
            assert!(refused.to_string().contains("full"), "{refused}");
            assert_eq!(state.failed_checkpoints(), failures);
        }
        apply(&state, 3, journal("newer"));
        let found = |state: &GroupState| {
            ["written", "taken", "newer"].map(|name| state.ledger().journal(name).is_some())
        };
        assert_eq!(found(&state), [true; 3], "what is not written yet can be read");
        assert_eq!(restore().ledger().applied(), Some((1, 1)), "the index is as the last good one left it");

        let (turn, now) = (CheckpointTurn::default(), Instant::now());
        assert!(!state.claim_checkpoint(turn, now), "not so soon");
        assert!(state.claim_checkpoint(turn, now + RETRY_LAST));
        assert!(!state.claim_checkpoint(turn, now + RETRY_LAST), "one tries, not all");

        index.leave_free(0);
        state.checkpoint().unwrap();
        assert_eq!(state.failed_checkpoints(), 0);
        assert_eq!(found(&state), [true; 3]);
        let restarted = restore();
        assert_eq!(restarted.ledger().applied(), Some((1, 3)));
        assert_eq!(found(&restarted), [true; 3]);
        assert_eq!(restarted.ledger().digest().unwrap(), state.ledger().digest().unwrap());
        log.close();
    }

    /// Regression: a checkpoint that waited for a flush when the disk failed waited for ever, and the stop of the node waited for it. So the
    /// process hung instead of ending with exit code 70.
    #[tokio::test]
    async fn whoever_waits_for_a_flush_hears_that_the_log_has_failed() {
        let disk = SimDisk::new(1);
        let (log, mut driver, _) =
            SegmentLog::open_stepped(Box::new(disk.clone()), LogOptions::default()).unwrap();
        let (_tell, flushed) = watch_flushes(&log);
        let state = GroupState::restore(0, Arc::new(Index::in_memory()), log.clone(), flushed).unwrap();
        let record = LogRecord { index: 1, term: 1, leader: 1, tag: 1, payload: Bytes::from_static(b"p") };
        log.append_or_wait(0, vec![record], Box::new(|_| ())).unwrap();
        state.apply_entry(&log_id(1, 1), journal("j")).unwrap();
        state.applied.send_replace(1);
        let mut waits = std::pin::pin!(state.flushed());
        assert!(futures::poll!(waits.as_mut()).is_pending());
        disk.fail_next_write();
        while log.failure().is_none() {
            driver.step(1);
        }
        assert!(futures::poll!(waits.as_mut()).is_ready());
        assert!(state.checkpoint().is_err());
    }

    /// Regression: a start without an index said nothing for as long as it applied the log, which can be many minutes.
    #[tokio::test(start_paused = true)]
    async fn a_long_start_tells_how_far_it_is() {
        let begun = Instant::now();
        let mut rebuild = Rebuild { goal: 100, told: begun };
        assert!(!rebuild.is_due(1, begun + TELL_REBUILD / 2), "a short start says nothing");
        assert!(rebuild.is_due(50, begun + TELL_REBUILD));
        assert!(!rebuild.is_due(51, begun + TELL_REBUILD * 3 / 2));
        assert!(!rebuild.is_due(100, begun + TELL_REBUILD * 2), "it is done");
    }
}
