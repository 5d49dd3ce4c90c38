//! A simulated disk whose writes take time, and a witness of the data that is durable on it.
//!
//! Invariants: time passes on the runtime's clock and is drawn from the seed; a write becomes durable with its fdatasync and not
//! before; the witness reads the submitted bytes and never relies on the log's own statements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_replica::raft::codec::decode_vote;
use tercet_storage::LogDriver;
use tercet_storage::archive::TermSpan;
use tercet_storage::disk::{Completion, Disk, DiskError, SegmentFile, SegmentWrite, SimDisk, Wait};
use tercet_storage::format::{BatchHeader, HEADER_BYTES, Kind, Row, Tag, decode_table};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::rot::vote_copies;
use super::trace::Trace;

/// A group's durable data on one disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Durable {
    /// Terms of the entries by index.
    pub terms: BTreeMap<u64, u64>,
    /// (term, index) of entries that were durable and have been truncated since.
    pub truncated: BTreeSet<(u64, u64)>,
    /// The highest index of an entry that was ever truncated, in this run of the node or an earlier one.
    pub dropped_up_to: u64,
    /// Terms by index of entries that were durable and that rot has destroyed since; until they are restored or truncated.
    pub rotten: BTreeMap<u64, u64>,
    /// The newest vote: its number in the group, its term, and the node that it is for.
    pub vote: Option<(u64, u64, u64)>,
}

impl Durable {
    /// Whether the entry at `index` is durable with this term.
    pub fn holds(&self, term: u64, index: u64) -> bool {
        self.terms.get(&index) == Some(&term)
    }

    /// Whether the entry is durable, or was until it was truncated.
    pub fn held(&self, term: u64, index: u64) -> bool {
        self.holds(term, index) || self.truncated.contains(&(term, index))
    }

    /// Whether the entry is durable, or was until rot destroyed it.
    pub fn once_held(&self, term: u64, index: u64) -> bool {
        self.holds(term, index) || self.rotten.get(&index) == Some(&term)
    }

    /// Whether there is an entry at `index`, or was until rot destroyed it.
    pub fn knows_of(&self, index: u64) -> bool {
        self.terms.contains_key(&index) || self.rotten.contains_key(&index)
    }

    /// Compares this with the data that a restart has found, and notes the missing entries.
    pub fn followed_by(&self, mut found: Self) -> Self {
        let all = self.terms.iter().chain(&self.rotten);
        found.rotten =
            all.filter(|(index, term)| !found.holds(**term, **index)).map(|(i, t)| (*i, *t)).collect();
        found.dropped_up_to = self.dropped_up_to;
        found
    }

    fn drop_entries(&mut self, dropped: BTreeMap<u64, u64>) {
        let last = dropped.last_key_value().map_or(0, |(index, _)| *index);
        self.dropped_up_to = last.max(self.dropped_up_to);
        self.truncated.extend(dropped.into_iter().map(|(index, term)| (term, index)));
    }

    fn apply(&mut self, change: &Change) {
        match *change {
            Change::Entry { term, index } => {
                self.terms.insert(index, term);
                self.rotten.remove(&index);
            }
            Change::Archived(TermSpan { term, first, last }) => {
                (first..=last).for_each(|index| self.apply(&Change::Entry { term, index }));
            }
            Change::Purge { .. } => {}
            Change::Truncate { kept } => {
                self.rotten.split_off(&(kept + 1));
                let dropped = self.terms.split_off(&(kept + 1));
                self.drop_entries(dropped);
            }
            Change::Vote { number, term, voted_for } => {
                if self.vote.is_none_or(|(known, ..)| known <= number) {
                    self.vote = Some((number, term, voted_for));
                }
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Entry {
        term: u64,
        index: u64,
    },
    Truncate {
        kept: u64,
    },
    Purge {
        upto: u64,
    },
    /// Entries of the units that a purge hands the log over to. After a copy, no batch has ever held them.
    Archived(TermSpan),
    Vote {
        number: u64,
        term: u64,
        voted_for: u64,
    },
}

type OnPurge = Arc<dyn Fn(u32, u64) -> Vec<TermSpan> + Send + Sync>;

struct Pace {
    rng: SmallRng,
    /// The time of the disk's next completion, if any is pending.
    next: Option<Instant>,
    pending: usize,
    slow: Duration,
    is_instant: bool,
    /// The changes of each submitted batch and their groups, by its number. The flag is set once the batch is on the disk, though
    /// earlier ones may not be.
    batches: BTreeMap<u64, (bool, Vec<(u32, Change)>)>,
    /// By group.
    durable: BTreeMap<u32, Durable>,
}

impl Pace {
    fn durable(&mut self, group: u32) -> &mut Durable {
        self.durable.entry(group).or_default()
    }
}

/// A disk of one simulated node. Clones are handles to the same disk; each tells of the durable data of one group.
#[derive(Clone)]
pub struct PacedDisk {
    name: String,
    group: u32,
    disk: SimDisk,
    pace: Arc<Mutex<Pace>>,
    wake: Arc<Notify>,
    on_purge: Option<OnPurge>,
    trace: Arc<Trace>,
}

impl PacedDisk {
    /// A disk over `disk`, on which `durable` is already durable in group 0. The handle is that of group 0.
    pub fn new(name: &str, disk: SimDisk, durable: Durable, seed: u64, trace: Arc<Trace>) -> Self {
        let pace = Pace {
            rng: SmallRng::seed_from_u64(seed),
            next: None,
            pending: 0,
            slow: Duration::ZERO,
            is_instant: false,
            batches: BTreeMap::new(),
            durable: [(0, durable)].into(),
        };
        Self {
            name: name.to_owned(),
            group: 0,
            disk,
            pace: Arc::new(Mutex::new(pace)),
            wake: Arc::new(Notify::new()),
            on_purge: None,
            trace,
        }
    }

    /// Calls `check` with the group and the last index of each purge, before that can reach the disk. It returns the terms of the units
    /// that take the entries' place.
    pub(super) fn on_purge(self, check: impl Fn(u32, u64) -> Vec<TermSpan> + Send + Sync + 'static) -> Self {
        Self { on_purge: Some(Arc::new(check)), ..self }
    }

    /// The changes that a batch makes once it is durable, those of its purges included.
    fn changes(&self, bytes: &[u8]) -> Vec<(u32, Change)> {
        let mut all = Vec::new();
        for (group, change) in changes(bytes) {
            if let (Change::Purge { upto }, Some(check)) = (change, &self.on_purge) {
                all.extend(check(group, upto).into_iter().map(|span| (group, Change::Archived(span))));
            }
            all.push((group, change));
        }
        all
    }

    /// The handle of another group.
    pub fn of_group(&self, group: u32) -> Self {
        Self { group, ..self.clone() }
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the durable data to what recovery has found.
    pub fn recovered(&self, durable: Durable) {
        *self.pace().durable(self.group) = durable;
    }

    /// The log is complete again: entries that were lost at its end and have not come back were dropped.
    pub fn repaired(&self) {
        let mut pace = self.pace();
        let durable = pace.durable(self.group);
        let dropped = std::mem::take(&mut durable.rotten);
        durable.drop_entries(dropped);
    }

    /// The data that is certainly durable. Entries that an interrupted truncation may have dropped are not included.
    pub fn at_the_end(&self) -> Durable {
        let mut pace = self.pace();
        let mut durable = pace.durable(self.group).clone();
        for (group, change) in pace.batches.values().flat_map(|(_, changes)| changes) {
            if *group == self.group && matches!(change, Change::Truncate { .. }) {
                durable.apply(change);
            }
        }
        durable
    }

    /// In how many intact batches there is a vote in this term or in a later one, whose own second copy may still be on its way.
    pub fn vote_copies(&self, term: u64) -> usize {
        vote_copies(&self.disk, self.group, term)
    }

    /// Gives access to the disk itself.
    pub fn with_disk<T>(&self, what: impl FnOnce(&SimDisk) -> T) -> T {
        what(&self.disk)
    }

    /// When the disk's next completion is due.
    pub fn next(&self) -> Option<Instant> {
        self.pace().next
    }

    /// Completes when the log has been given work.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Makes every operation take up to `by` longer.
    pub fn slow_down(&self, by: Duration) {
        self.pace().slow = by;
    }

    /// From now on, writes and flushes take no time.
    pub(super) fn make_instant(&self) {
        self.pace().is_instant = true;
    }

    /// Limits the room for segments.
    pub fn set_capacity_bytes(&self, capacity: Option<u64>) {
        self.disk.set_capacity_bytes(capacity);
    }

    /// Bytes that the segments take.
    pub fn used_bytes(&self) -> u64 {
        let segments = self.disk.segments().unwrap_or_default();
        segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Gives access to the durable data.
    pub fn durable<T>(&self, look: impl FnOnce(&Durable) -> T) -> T {
        look(self.pace().durable(self.group))
    }
}

impl Pace {
    /// How long the next write or fdatasync takes: mostly too short for a millisecond clock, now and then long.
    fn draw(&mut self) -> Duration {
        let usual = match self.rng.random_range(0..100_u32) {
            0..60 => 0,
            60..90 => 1,
            90..99 => self.rng.random_range(2..6),
            _ => self.rng.random_range(6..40),
        };
        let slow_ms = u64::try_from(self.slow.as_millis()).unwrap_or(u64::MAX);
        let slow = if slow_ms == 0 { 0 } else { self.rng.random_range(0..=slow_ms) };
        Duration::from_millis(if self.is_instant { 0 } else { usual + slow })
    }

    fn completed(&mut self, number: u64) {
        if let Some((is_complete, _)) = self.batches.get_mut(&number) {
            *is_complete = true;
        }
        // A batch counts only when all batches before it are on the disk.
        while let Some(first) = self.batches.first_entry().filter(|first| first.get().0) {
            for (group, change) in first.remove().1 {
                self.durable.entry(group).or_default().apply(&change);
            }
        }
    }
}

/// The changes that a batch makes once it is durable, with their groups.
fn changes(bytes: &[u8]) -> Vec<(u32, Change)> {
    let Ok(header) = BatchHeader::decode(bytes) else { return Vec::new() };
    let table = HEADER_BYTES..HEADER_BYTES + header.table_bytes() as usize;
    let rows = bytes.get(table).and_then(|table| decode_table(table, header.payload_bytes).ok());
    rows.unwrap_or_default().iter().filter_map(|row| Some((row.group, change(row, bytes)?))).collect()
}

fn change(row: &Row, bytes: &[u8]) -> Option<Change> {
    match row.kind {
        Kind::Entry | Kind::Repair => Some(Change::Entry { term: row.term, index: row.index }),
        Kind::Truncate if row.tag == Tag::KEEPS_NOTHING => Some(Change::Truncate { kept: 0 }),
        Kind::Truncate => Some(Change::Truncate { kept: row.index }),
        Kind::Purge => Some(Change::Purge { upto: row.index }),
        Kind::Vote => {
            let from = row.offset as usize;
            let payload = bytes.get(from..from + row.length as usize)?;
            let vote = decode_vote(payload).ok()?;
            let (term, voted_for) = (vote.leader_id.term, vote.leader_id.voted_for);
            Some(Change::Vote { number: row.index, term, voted_for })
        }
        _ => None,
    }
}

impl Disk for PacedDisk {
    fn description(&self) -> String {
        self.disk.description()
    }

    fn segments(&self) -> Result<Vec<SegmentFile>, DiskError> {
        self.disk.segments()
    }

    fn create(&self, segment: u32, bytes: u64) -> Result<(), DiskError> {
        self.trace.event(format_args!("{} makes segment {segment}", self.name));
        self.disk.create(segment, bytes)
    }

    fn recycle(&self, old: u32, new: u32, bytes: u64) -> Result<(), DiskError> {
        self.disk.recycle(old, new, bytes)
    }

    fn remove(&self, segment: u32) -> Result<(), DiskError> {
        self.disk.remove(segment)
    }

    fn sync(&self, segment: u32) -> Result<(), DiskError> {
        self.disk.sync(segment)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }

    fn read_at(&self, segment: u32, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.disk.read_at(segment, offset, into)
    }

    fn drop_cached(&self, segment: u32) -> Result<(), DiskError> {
        self.disk.drop_cached(segment)
    }

    fn read_note(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.read_note(name)
    }

    fn write_note(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.disk.write_note(name, content)
    }

    fn submit(&self, write: SegmentWrite) -> Result<(), DiskError> {
        {
            let changes = self.changes(write.buffer.as_slice());
            let mut pace = self.pace();
            pace.batches.insert(write.token, (false, changes));
            pace.pending += 1;
            if pace.next.is_none() {
                let takes = pace.draw();
                pace.next = Some(Instant::now() + takes);
            }
        }
        self.disk.submit(write)
    }

    fn completions(&self, wait: Wait, into: &mut Vec<Completion>) -> Result<(), DiskError> {
        let mut pace = self.pace();
        // Only recovery waits on its thread; no simulated time passes for it.
        if wait == Wait::No && pace.next.is_none_or(|next| next > Instant::now()) {
            return Ok(());
        }
        let before = into.len();
        // One write or one fdatasync happens.
        self.disk.completions(Wait::No, into)?;
        for done in &into[before..] {
            pace.pending = pace.pending.saturating_sub(1);
            self.trace.event(format_args!("{} batch {} {}", self.name, done.token, done.result.is_ok()));
            if done.result.is_ok() {
                pace.completed(done.token);
            }
        }
        pace.next = (pace.pending > 0).then(|| Instant::now() + pace.draw());
        Ok(())
    }

    fn wake(&self) {
        self.wake.notify_one();
    }
}

/// Runs the work of the committer's and the housekeeper's threads.
pub async fn drive(mut driver: LogDriver, disk: PacedDisk, begun: Instant) {
    loop {
        let now_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        if !driver.step(now_us) {
            return;
        }
        let idle = match driver.rest(now_us) {
            Wait::No => {
                tokio::task::yield_now().await;
                continue;
            }
            Wait::AtMostUs(us) => Some(Instant::now() + Duration::from_micros(us)),
            Wait::Forever => None,
        };
        let until = disk.next().into_iter().chain(idle).min();
        tokio::select! {
            biased;
            () = disk.woken() => {}
            () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
        }
    }
}
