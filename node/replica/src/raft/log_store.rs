//! openraft's log storage over the segment log: one group's view of it.
//!
//! Invariants: `save_vote` and `truncate_after` return only when durable; an append's callback runs only after its bytes are
//! durable; a read is bounded in bytes, but returns at least one entry if there is one; a full disk is never reported to openraft
//! as an error, because openraft would then shut the group down. Instead, appends wait in memory (they can be read, truncated and
//! replicated, and votes overtake them). A vote or a truncation that does not even fit into the log's reserve is retried until
//! there is room or the group stops.
//!
//! openraft never learns of a purge: the archive's units and the segments together are its log. A unit that cannot be read is no
//! error for a running group, which that would end. Replication gets archived entries without their payloads (`deferred`), and the
//! network reads those that it really sends. So a new leader's search goes on, and only a follower that needs the unit waits.
//!
//! When a vote overtakes waiting appends, openraft takes those appends for flushed too, because it orders its flush marks by term.
//! So call [`LogStore::is_durable`] before acknowledging entries to a leader.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, TryStreamExt as _, stream};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tercet_storage::{Done, GroupId, GroupState, LogError, LogPoint, LogRecord, SegmentLog};
use tokio::sync::oneshot;

use super::codec::{decode_vote, encode_vote, from_point, from_record, to_point, to_record};
use super::deferred::{ReadAhead, deferred};
use super::runtime::{run_blocking, watch};
use super::types::{Entry, LogId, TypeConfig, Vote};

/// Maximum payload bytes in one replication message or one read-back.
const READ_BYTES_MAX: usize = 1 << 20;
/// Delay before a retry when the disk is full or the system is short of descriptors.
const FULL_RETRY: Duration = Duration::from_millis(50);
/// How long a stop waits for a write. A longer one counts as waiting for room.
const STOP_PATIENCE: Duration = Duration::from_millis(500);
/// How long a read of a damaged entry is held back before openraft gets the error and shuts the group down. Longer than a leader
/// takes to hand over.
const DAMAGE_PATIENCE: Duration = Duration::from_secs(5);

/// Delay before a unit that could not be read is tried again.
const UNIT_RETRY: Duration = Duration::from_millis(200);

/// What a read does if its unit cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BadUnit {
    /// A group's start, which must not wait for a repair that begins after it.
    Fails,
    /// A running group, while the unit is repaired.
    Waits,
}

/// Called with every flushed index of the group, on the committer's thread.
pub type FlushObserver = Arc<dyn Fn(u64) + Send + Sync>;

/// One group's log.
#[derive(Clone)]
pub struct LogStore {
    log: SegmentLog,
    group: GroupId,
    on_flush: FlushObserver,
    progress: Arc<Progress>,
    /// None: no payload is deferred for the state machine.
    read_ahead: Option<ReadAhead>,
}

/// State shared by the clones of a store.
struct Progress {
    /// How many appends the log has completed.
    answered: watch::Sender<u64>,
    stopping: watch::Sender<bool>,
    durable_term: AtomicU64,
}

impl LogStore {
    /// The log of `group`. `on_flush` receives the highest flushed index that the log still contains.
    #[must_use]
    pub fn new(log: SegmentLog, group: GroupId, on_flush: FlushObserver) -> Self {
        let vote = log.state(group).vote.and_then(|bytes| decode_vote(&bytes).ok());
        let progress = Progress {
            answered: watch::Sender::new(0),
            stopping: watch::Sender::new(false),
            durable_term: AtomicU64::new(vote.map_or(0, |vote| vote.leader_id.term)),
        };
        Self { log, group, on_flush, progress: Arc::new(progress), read_ahead: None }
    }

    /// Bounds the payloads that are read ahead of `applied`. The state machine has to read the deferred ones itself.
    pub(super) fn for_applying(self, applied: watch::Receiver<u64>) -> Self {
        Self { read_ahead: Some(ReadAhead::new(applied)), ..self }
    }

    /// Reads the first entries of a range. Waits for as long as their unit cannot be read.
    pub(super) async fn read_piece(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        self.read_range(range, READ_BYTES_MAX, BadUnit::Waits).await
    }

    /// The term of the newest vote that survives a power cut.
    pub(super) fn durable_term(&self) -> u64 {
        self.progress.durable_term.load(Ordering::Acquire)
    }

    /// Stops waiting for a full disk: waiting operations fail. Call this before Raft is shut down.
    pub fn stop_waiting(&self) {
        self.progress.stopping.send_replace(true);
    }

    /// Whether the log contains this entry and it is durable, or becomes so within this time.
    pub async fn is_durable(&self, id: &LogId, within: Duration) -> bool {
        let durable = || self.log.is_durable(self.group, to_point(id));
        if durable() {
            return true;
        }
        let mut answered = self.progress.answered.subscribe();
        tokio::time::timeout(within, answered.wait_for(|_| durable())).await.is_ok_and(|seen| seen.is_ok())
    }

    /// Reads for openraft, which shuts the group down on any error. So the read waits out a shortage of descriptors. On damage it
    /// waits for a while, too: the group's supervisor has been notified, and needs a running Raft to hand over the leadership
    /// before it stops the group.
    async fn read_range(
        &self,
        range: Range<u64>,
        max_bytes: usize,
        bad_unit: BadUnit,
    ) -> io::Result<Vec<Entry>> {
        let mut stopping = self.progress.stopping.subscribe();
        loop {
            let error = match self.fetch_records(&range, max_bytes).await? {
                Ok(records) => {
                    return records
                        .into_iter()
                        .map(|record| from_record(record).map_err(io::Error::from))
                        .collect();
                }
                Err(error) => error,
            };
            let is_of_unit = error.is_store_away()
                || matches!(error, LogError::Rot { index, .. } if self.log.is_archived(self.group, index));
            let (patience, retries) = match &error {
                _ if is_of_unit => match bad_unit {
                    BadUnit::Fails => return Err(io_error(error)),
                    BadUnit::Waits => (UNIT_RETRY, true),
                },
                LogError::Rot { .. } => (DAMAGE_PATIENCE, false),
                error if error.is_shortage() => (FULL_RETRY, true),
                _ => return Err(io_error(error)),
            };
            let stops = tokio::time::timeout(patience, stopping.wait_for(|stopping| *stopping)).await.is_ok();
            if stops || !retries {
                return Err(io_error(error));
            }
        }
    }

    /// Reads on a blocking thread if that may wait for a store, and otherwise in place.
    async fn fetch_records(
        &self,
        range: &Range<u64>,
        max_bytes: usize,
    ) -> io::Result<Result<Vec<LogRecord>, LogError>> {
        let archive = self.log.archive().filter(|archive| archive.has_stores());
        let may_wait = archive.is_some_and(|archive| {
            self.log.is_archived(self.group, range.start)
                && archive.last_offloaded(self.group) >= Some(range.start)
        });
        if !may_wait {
            return Ok(self.read_records(range, max_bytes));
        }
        let (store, range) = (self.clone(), range.clone());
        run_blocking(move || store.read_records(&range, max_bytes)).await.map_err(io::Error::other)
    }

    fn read_records(&self, range: &Range<u64>, max_bytes: usize) -> Result<Vec<LogRecord>, LogError> {
        // Each start asks for record 0, which the archive knows without a unit.
        if *range == (0..1)
            && let Some(first) = self.log.archive().and_then(|archive| archive.first_record(self.group))
        {
            return Ok(vec![first]);
        }
        self.log.read(self.group, range.clone(), max_bytes)
    }

    /// The last entry of each term from `first` to `last`. It is found by bisection, from terms that are in memory.
    fn last_of_each_term(&self, mut first: LogPoint, last: LogPoint) -> io::Result<Vec<LogId>> {
        let point = |index| {
            let unknown =
                || io::Error::other(format!("group {}: the term of entry {index} is unknown", self.group));
            self.log.point(self.group, index).ok_or_else(unknown)
        };
        let mut ends = Vec::new();
        while first.term != last.term {
            let mut later = last;
            while first.index + 1 < later.index {
                let middle = point(first.index.midpoint(later.index))?;
                *if middle.term == first.term { &mut first } else { &mut later } = middle;
            }
            ends.push(from_point(std::mem::replace(&mut first, later)));
        }
        ends.push(from_point(last));
        Ok(ends)
    }

    /// Submits an operation to the log and waits until it is durable. Retries while a full disk has no room for it.
    async fn durable(&self, submit: impl Fn(Done) -> Result<(), LogError>) -> io::Result<()> {
        let mut stopping = self.progress.stopping.subscribe();
        let mut given_up = std::pin::pin!(async {
            // This store owns the sender, so the wait ends only with the stop.
            drop(stopping.wait_for(|stopping| *stopping).await);
            tokio::time::sleep(STOP_PATIENCE).await;
        });
        loop {
            let (tx, rx) = oneshot::channel();
            // The receiver is gone only if its task was cancelled.
            let submitted = submit(Box::new(move |result| drop(tx.send(result))));
            let answer = async {
                match submitted {
                    Err(LogError::DiskFull) => {
                        tokio::time::sleep(FULL_RETRY).await;
                        Ok(false)
                    }
                    Err(error) => Err(io_error(error)),
                    Ok(()) => {
                        let answered = rx.await;
                        answered
                            .map_err(|_| io::Error::other("the log's committer has stopped"))?
                            .map_err(io_error)?;
                        Ok(true)
                    }
                }
            };
            tokio::select! {
                biased;
                answer = answer => if answer? { return Ok(()) },
                () = &mut given_up => {
                    return Err(io::Error::other("the group stops while its log waits for room on the disk"));
                }
            }
        }
    }

    fn vote(&self) -> io::Result<Option<Vote>> {
        let vote = self.log.state(self.group).vote;
        vote.map(|bytes| decode_vote(&bytes)).transpose().map_err(io::Error::from)
    }
}

/// Converts a storage error for openraft. Every one is fatal to the group.
fn io_error(error: LogError) -> io::Error {
    io::Error::other(error)
}

/// The indexes from the first to before the last.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&n) => n,
        Bound::Excluded(&n) => n.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&n) => n.saturating_add(1),
        Bound::Excluded(&n) => n,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Reads what is to be applied. openraft collects the whole stream at once, so payloads beyond the read-ahead are deferred.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        let pieces =
            stream::try_unfold((self, half_open(&range), true), |(store, mut rest, is_first)| async move {
                if rest.is_empty() {
                    return Ok(None);
                }
                if !is_first {
                    tokio::task::yield_now().await;
                }
                let mut entries = store.read_piece(rest.clone()).await?;
                let Some(last) = entries.last() else { return Ok(None) };
                rest.start = last.log_id.index.saturating_add(1);
                if let Some(read_ahead) = &mut store.read_ahead {
                    entries = entries.into_iter().map(|entry| read_ahead.admit(entry)).collect();
                }
                Ok::<_, io::Error>(Some((stream::iter(entries.into_iter().map(Ok)), (store, rest, false))))
            });
        pieces.try_flatten()
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let range = half_open(&range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        self.read_range(range, usize::MAX, BadUnit::Fails).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let archived = (start..end).take_while(|index| self.log.is_archived(self.group, *index));
        let points = archived.map_while(|index| self.log.point(self.group, index));
        let entries: Vec<Entry> = points.map(|point| deferred(from_point(point))).collect();
        if entries.is_empty() {
            return self.read_piece(start..end).await;
        }
        Ok(entries)
    }

    /// Like openraft's default, and unlike the example in its documentation, this gives each term's last entry.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> Result<Vec<LogId>, io::Error> {
        self.last_of_each_term(to_point(range.start()), to_point(range.end()))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.state(self.group);
        let purged = state.purged.map(from_point);
        let last_purged_log_id = purged.filter(|_| self.log.archive().is_none());
        Ok(LogState { last_purged_log_id, last_log_id: state.last.map(from_point).or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // Whoever forgets a vote may give another one in the same term.
        let given = self.vote()?.map_or(0, |given| given.leader_id.term);
        let term = vote.leader_id.term;
        assert!(given <= term, "group {}: a vote in term {term} after one in term {given}", self.group);
        let bytes = encode_vote(vote);
        self.durable(|done| self.log.save_vote(self.group, bytes.clone(), done)).await?;
        self.progress.durable_term.store(term, Ordering::Release);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        match committed {
            Some(id) => self.log.save_committed(self.group, to_point(&id)).map_err(io_error),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let state = self.log.state(self.group);
        // Only committed records are archived, and the committed index may have been written later than their unit.
        let archived = self.log.archive().and_then(|archive| archive.end(self.group)).max(state.purged);
        let archived = archived.filter(|end| self.log.archive().is_some() && Some(*end) <= state.last);
        // The committed index is written with later batches, and a truncation does not lower it: never report more than the log
        // has.
        let (Some(committed), Some(last)) = (state.committed, state.last.or(state.purged)) else {
            return Ok(archived.map(from_point));
        };
        let held = if committed.index <= last.index {
            Some(committed)
        } else {
            // The leader of a term never replaces its own entries. So it wrote this last one before the one that was committed, which
            // commits it, too. Of another term's entry this is not known.
            Some(last).filter(|last| last.term == committed.term)
        };
        Ok(held.max(archived).map(from_point))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let leader = self.vote()?.map(|vote| (vote.leader_id.term, vote.leader_id.voted_for));
        let mut records = Vec::new();
        for entry in entries {
            let term = super::types::term_of(&entry.log_id);
            let led_by = leader.filter(|(led, _)| *led == term).map_or(0, |(_, node)| node);
            records.push(to_record(entry, led_by)?);
        }
        let Some(last) = records.last().map(|r| LogPoint { term: r.term, index: r.index }) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let (log, group, on_flush) = (self.log.clone(), self.group, self.on_flush.clone());
        let progress = self.progress.clone();
        let done: Done = Box::new(move |result| {
            // If the entry was truncated meanwhile, its flush says nothing about the entry that replaced it.
            if result.is_ok() && log.point(group, last.index) == Some(last) {
                on_flush(last.index);
            }
            callback.io_completed(result.map_err(io_error));
            progress.answered.send_modify(|answered| *answered += 1);
        });
        self.log.append_or_wait(self.group, records, done).map_err(io_error)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let kept = last_log_id.as_ref().map(to_point);
        let GroupState { last, committed, .. } = self.log.state(self.group);
        if last.is_none_or(|last| kept.is_some_and(|kept| kept.index >= last.index)) {
            return Ok(());
        }
        let committed = committed.filter(|point| self.log.point(self.group, point.index) == Some(*point));
        assert!(
            committed.map(|point| point.index) <= kept.map(|point| point.index),
            "group {}: a truncation after {kept:?} would drop the committed entry {committed:?}",
            self.group
        );
        self.durable(|done| self.log.truncate_after(self.group, kept, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let upto = to_point(&log_id);
        self.durable(|done| self.log.purge(self.group, upto, done)).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::task::Poll;

    use bytes::Bytes;
    use openraft::EntryPayload;
    use tercet_storage::archive::{Archive, Cluster, Codec, Limits, Progress, unit_path};
    use tercet_storage::disk::SimDisk;
    use tercet_storage::folder::{Folder as _, SimFolder};
    use tercet_storage::{LogDriver, LogOptions};

    use super::*;
    use crate::raft::deferred::is_deferred;
    use crate::raft::types::{Proposal, log_id};

    fn entry(index: u64, bytes: usize) -> Entry {
        Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(Proposal(Bytes::from(vec![7; bytes]))),
        }
    }

    /// A store over a simulated disk, with its log. The log is driven while the test waits for the store.
    struct Bed {
        disk: SimDisk,
        store: LogStore,
        driver: LogDriver,
        flushed: Arc<Mutex<Vec<u64>>>,
        now_us: u64,
    }

    const SMALL: u64 = 64 << 10;
    const LARGE: u64 = 256 << 10;

    impl Bed {
        fn new(segment_bytes: u64, capacity_bytes: Option<u64>) -> Self {
            let options = LogOptions { segment_bytes, batch_limit_bytes: 48 << 10, ..LogOptions::default() };
            let disk = SimDisk::new(1);
            disk.set_capacity_bytes(capacity_bytes);
            let (log, driver, _) = SegmentLog::open_stepped(Box::new(disk.clone()), options).unwrap();
            let flushed = Arc::new(Mutex::new(Vec::new()));
            let heard = flushed.clone();
            let store = LogStore::new(log, 0, Arc::new(move |index| heard.lock().unwrap().push(index)));
            Self { disk, store, driver, flushed, now_us: 0 }
        }

        fn has_flushed(&self, index: u64) -> bool {
            self.flushed.lock().unwrap().contains(&index)
        }

        fn step(&mut self) {
            self.now_us += 1;
            self.driver.step(self.now_us);
        }

        async fn append(&mut self, index: u64, bytes: usize) {
            self.store.append([entry(index, bytes)], IOFlushed::noop()).await.unwrap();
        }

        /// Drives the log until `work` completes. Gives up after a while.
        async fn finishes<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
            let mut work = Box::pin(work);
            for _ in 0..1_000 {
                if let Poll::Ready(result) = futures::poll!(work.as_mut()) {
                    return Some(result);
                }
                self.step();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            None
        }
    }

    async fn is_durable(store: &LogStore, index: u64) -> bool {
        store.is_durable(&log_id(1, index), Duration::ZERO).await
    }

    /// A segment has 16 blocks. Ten small entries take one block each. A large entry has to wait for the next segment, which begins
    /// only when no write is in flight; votes still fit into the current segment.
    #[tokio::test(start_paused = true)]
    async fn entries_that_a_vote_has_passed_are_not_called_durable() {
        let mut bed = Bed::new(SMALL, None);
        for index in 1..=10 {
            bed.append(index, 100).await;
            while !bed.has_flushed(index) {
                bed.step();
            }
        }
        bed.append(11, 100).await;
        bed.step();
        bed.append(12, 30 << 10).await;
        let mut store = bed.store.clone();
        bed.finishes(store.save_vote(&Vote::new(2, 1))).await.expect("the vote is saved").unwrap();
        assert!(is_durable(&bed.store, 10).await);
        assert_eq!(
            is_durable(&bed.store, 12).await,
            bed.has_flushed(12),
            "acknowledged before it is flushed"
        );
        let (store, twelfth) = (bed.store.clone(), log_id(1, 12));
        let waited = store.is_durable(&twelfth, Duration::from_secs(1));
        assert_eq!(bed.finishes(waited).await, Some(true));
        assert!(bed.has_flushed(12));
        assert!(
            !store.is_durable(&log_id(2, 12), Duration::ZERO).await,
            "an entry that the log does not hold"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_vote_that_is_being_written_at_a_stop_is_saved_without_an_error() {
        let mut bed = Bed::new(LARGE, None);
        let mut store = bed.store.clone();
        store.stop_waiting();
        bed.finishes(store.save_vote(&Vote::new(2, 1))).await.expect("it ends").unwrap();
        assert_eq!(store.durable_term(), 2);
    }

    /// Regression: a read error ended the group, and with it the node. A limit of 160 descriptors was enough to cause it.
    #[tokio::test(start_paused = true)]
    async fn a_read_waits_for_descriptors() {
        let mut bed = Bed::new(LARGE, None);
        bed.append(1, 100).await;
        while !bed.has_flushed(1) {
            bed.step();
        }
        let options =
            LogOptions { segment_bytes: LARGE, batch_limit_bytes: 48 << 10, ..LogOptions::default() };
        let (log, _driver, _) = SegmentLog::open_stepped(Box::new(bed.disk.clone()), options).unwrap();
        // This store has none of the entries in memory.
        let mut store = LogStore::new(log, 0, Arc::new(|_| ()));
        bed.disk.set_short_of_descriptors(true);
        let read = store.limited_get_log_entries(1, 2);
        let mut read = std::pin::pin!(read);
        for _ in 0..5 {
            assert!(futures::poll!(read.as_mut()).is_pending(), "it waits");
            tokio::time::sleep(FULL_RETRY).await;
        }
        bed.disk.set_short_of_descriptors(false);
        assert_eq!(read.await.unwrap().len(), 1);
    }

    /// Regression: a leader that met damage while reading for a follower lost its Raft at once, and could not hand over any more.
    #[tokio::test(start_paused = true)]
    async fn a_damaged_entry_is_held_back_until_the_group_stops() {
        let mut bed = Bed::new(LARGE, None);
        bed.append(1, 100).await;
        while !bed.has_flushed(1) {
            bed.step();
        }
        let options =
            LogOptions { segment_bytes: LARGE, batch_limit_bytes: 48 << 10, ..LogOptions::default() };
        let (log, _driver, _) = SegmentLog::open_stepped(Box::new(bed.disk.clone()), options).unwrap();
        let mut store = LogStore::new(log.clone(), 0, Arc::new(|_| ()));
        bed.disk.damage(1, |bytes| {
            let payload = bytes.windows(50).position(|bytes| bytes == [7; 50]).expect("the payload");
            bytes[payload] ^= 1;
        });
        let stopping = store.clone();
        let read = store.limited_get_log_entries(1, 2);
        let mut read = std::pin::pin!(read);
        assert!(futures::poll!(read.as_mut()).is_pending(), "Raft runs on");
        assert!(log.is_damaged(0), "whoever supervises it has been told");
        stopping.stop_waiting();
        let told = read.await.unwrap_err().to_string();
        assert!(told.contains("damaged"), "{told}");
    }

    /// Regression: a follower whose disk was slow or full had the committed index on it before the entries. After a start it then told openraft of
    /// no committed entry at all, and later applied everything since the last checkpoint at once, all of it in memory.
    #[tokio::test(start_paused = true)]
    async fn what_is_committed_beyond_the_log_commits_what_its_term_has_in_the_log() {
        let mut bed = Bed::new(LARGE, None);
        for index in 1..=5 {
            bed.append(index, 100).await;
        }
        for (committed, expected) in [((1, 3), Some((1, 3))), ((1, 9), Some((1, 5))), ((2, 9), None)] {
            bed.store.save_committed(Some(log_id(committed.0, committed.1))).await.unwrap();
            let told = bed.store.read_committed().await.unwrap();
            assert_eq!(told, expected.map(|(term, index)| log_id(term, index)), "{committed:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_search_passes_a_missing_unit_at_once_and_whoever_needs_it_waits() {
        let (mut bed, folder) = (Bed::new(LARGE, None), Arc::new(SimFolder::new(1)));
        let (log, archive) =
            (bed.store.log.clone(), Archive::open(folder.clone(), Limits::default(), "1").unwrap());
        log.attach(archive.clone()).and_then(|()| archive.claim(Cluster::named(b"c"))).unwrap();
        for index in 0..30 {
            bed.append(index, 100).await;
        }
        for last in [9, 19] {
            let mut job = archive.write_next(0, last, Codec::Plain).unwrap();
            while !matches!(job.step().unwrap(), Progress::Done(_)) {
                log.feed(&mut job).unwrap();
            }
        }
        log.purge(0, archive.end(0).unwrap(), Box::new(drop)).unwrap();
        folder.remove(&unit_path(0, 0, 9)).unwrap();
        // The first index, how many entries are returned, and whether they are deferred.
        for (start, count, are_deferred) in [(4, 16, true), (12, 8, true), (22, 8, false)] {
            let began = tokio::time::Instant::now();
            let read = bed.store.limited_get_log_entries(start, 30).await.unwrap();
            let ids: Vec<LogId> = read.iter().map(|entry| entry.log_id).collect();
            assert_eq!(ids, (start..start + count).map(|index| log_id(1, index)).collect::<Vec<_>>());
            assert!(read.iter().all(|entry| is_deferred(entry) == are_deferred), "from {start}");
            assert_eq!(began.elapsed(), Duration::ZERO, "from {start}");
        }
        let needed = tokio::time::timeout(Duration::from_secs(60), bed.store.read_piece(4..30)).await;
        assert!(needed.is_err(), "a read of the missing unit waits for its repair");
        assert!(
            bed.store.try_get_log_entries(4..6).await.is_err() && !log.is_damaged(0),
            "a start does not wait"
        );
    }

    /// However many entries openraft reads before it applies them, in one range or in many, their payloads take bounded memory.
    #[tokio::test(start_paused = true)]
    async fn payloads_that_wait_for_the_state_machine_are_bounded() {
        const ENTRIES: u64 = 1_000;
        let mut bed = Bed::new(LARGE, None);
        for index in 1..=ENTRIES {
            bed.append(index, 40_000).await;
        }
        let applied = watch::Sender::new(0);
        let mut store = bed.store.clone().for_applying(applied.subscribe());
        let mut read = Vec::<Entry>::new();
        for range in [1..300, 300..600, 600..ENTRIES] {
            read.extend(store.entries_stream(range).await.try_collect::<Vec<_>>().await.unwrap());
        }
        assert!(read.iter().map(|entry| entry.log_id.index).eq(1..ENTRIES));
        let bytes: usize = read.iter().map(crate::raft::network::payload_bytes).sum();
        assert!((16 << 20..17 << 20).contains(&bytes), "{bytes} bytes wait");
        applied.send_replace(ENTRIES - 1);
        let last: Vec<Entry> = store.entries_stream(ENTRIES..).await.try_collect().await.unwrap();
        assert!(!is_deferred(&last[0]), "what is applied makes room");
    }

    /// The disk has room for one segment. Appends that do not fit wait, everything else continues, and they are written once there
    /// is room.
    #[tokio::test(start_paused = true)]
    async fn a_full_disk_keeps_entries_waiting_and_nothing_else() {
        let mut bed = Bed::new(LARGE, Some(LARGE));
        for index in 1..=80 {
            bed.append(index, 4_000).await;
            bed.step();
        }
        for _ in 0..100 {
            bed.step();
        }
        assert!(bed.store.log.stats().disk_full && !bed.has_flushed(80));
        let mut store = bed.store.clone();
        let read = store.try_get_log_entries(1..81).await.unwrap();
        assert_eq!(read.len(), 80, "replication reads them");
        bed.finishes(store.save_vote(&Vote::new(2, 2))).await.expect("a vote passes them").unwrap();
        assert!(is_durable(&store, 1).await && !is_durable(&store, 80).await);
        bed.finishes(store.truncate_after(Some(log_id(1, 70)))).await.expect("so does a truncation").unwrap();
        assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 70)));
        assert!(!is_durable(&store, 70).await, "what the truncation keeps still waits");
        bed.disk.set_capacity_bytes(None);
        bed.append(71, 10).await;
        for id in [log_id(1, 70), log_id(1, 71)] {
            assert_eq!(bed.finishes(store.is_durable(&id, Duration::from_secs(5))).await, Some(true));
        }
    }

    /// Votes until even the reserve is full. The next vote waits: it is saved when there is room, or fails when the group stops.
    #[tokio::test(start_paused = true)]
    async fn a_vote_that_finds_no_room_waits_for_it_or_for_the_end() {
        for stops in [false, true] {
            let mut bed = Bed::new(SMALL, Some(SMALL));
            let mut store = bed.store.clone();
            let mut saved = 0;
            while let Some(result) = bed.finishes(store.save_vote(&Vote::new(saved + 1, 1))).await {
                result.unwrap();
                saved += 1;
                assert!(saved < 100, "the reserve never ends");
            }
            assert!(saved > 2, "{saved}");
            let other = bed.store.clone();
            let disk = bed.disk.clone();
            let ends = async move {
                tokio::time::sleep(Duration::from_millis(200)).await;
                if stops { other.stop_waiting() } else { disk.set_capacity_bytes(None) }
            };
            let vote = Vote::new(saved + 1, 1);
            let (result, ()) =
                bed.finishes(async { tokio::join!(store.save_vote(&vote), ends) }).await.expect("an end");
            assert_eq!(result.is_err(), stops);
        }
    }
}
