//! Decides whether the disk can take more entries: it must have space, and must not be stalled.
//!
//! The log refuses entries before its last segment is full, but Raft cannot handle a refusal: its entries then wait in memory. So
//! the space is checked before anything is proposed or accepted from a leader, with a margin for the entries under way. Entries
//! also pile up in memory behind a disk that completes no write (frozen, suspended, or a controller that resets). Such a disk
//! reports no error, and other nodes commit without it, so only the clock reveals it (docs/contributors/design-storage.md). While the log is idle, the
//! server's probes stand in for its writes.
//!
//! Invariants: only entries are refused; votes, truncations, reads and heartbeats continue; when there is space again, or the disk
//! works again, appends are accepted without a restart; a node that was suspended itself does not mistake its disk for a stalled
//! one.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::{LogStats, SegmentLog};
use tokio::sync::watch;
use tokio::time::Instant;

/// At most this much of the time between two checks counts as a stall of the disk. The rest is this process' own delay.
const LOOK_MAX: Duration = Duration::from_millis(300);
/// Space in the last segment that clients must leave free: for the entries that leaders have in flight to a follower and that a
/// proposer has in flight to its log, and then for the cluster's own entries (docs/contributors/design-storage.md has the calculation).
const MARGIN_BYTES: u64 = 32 << 20;
/// A disk counts as stalled if it has had work and completed nothing for this long.
pub const STILL_AFTER: Duration = Duration::from_secs(2);
/// A leader proposes nothing for clients while more bytes than this are waiting in its log to become durable.
pub const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

/// The state of the disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Why there is no space for entries. None: there is.
    pub tight: Option<String>,
    /// How long the disk has been stalled. None: it is not, or not long enough to count.
    pub still: Option<Duration>,
}

impl DiskState {
    fn why_still(&self) -> Option<String> {
        let still = self.still?;
        Some(format!("its disk stands still: no write has finished for {} ms", still.as_millis()))
    }

    /// Why other nodes' proposals must not rely on this disk. None: they may.
    #[must_use]
    pub fn why_not(&self) -> Option<String> {
        let tight = || self.tight.as_deref().map(its_disk_is_full);
        self.why_still().or_else(tight)
    }

    /// The changes since `before`: the kind of each event, and its message.
    pub fn news(&self, before: &Self) -> Vec<(&'static str, String)> {
        let mut news = Vec::new();
        match (&before.still, self.why_still()) {
            (None, Some(why)) => {
                news.push((
                    "disk_stalled",
                    format!("{why}; it takes no entries, and leads no longer than it must"),
                ));
            }
            (Some(_), None) => news.push(("disk_moves", "the disk finishes writes again".to_owned())),
            _ => {}
        }
        match (&before.tight, &self.tight) {
            (None, Some(why)) => news.push(("disk_full", format!("appends are refused: {why}"))),
            (Some(_), None) => news.push(("disk_has_room", "appends are taken again".to_owned())),
            _ => {}
        }
        news
    }
}

/// Tracks whether the disk completes its work.
#[derive(Debug, Default)]
struct Progress {
    /// The number of completed writes at the last check, and the time of that check.
    last: Option<(u64, Instant)>,
    still: Duration,
}

impl Progress {
    /// How long the disk has had work and completed none of it.
    fn look(&mut self, stats: &LogStats, now: Instant) -> Duration {
        self.update(stats.completed_writes, stats.waits_for_disk, now)
    }

    fn update(&mut self, completed: u64, is_waiting: bool, now: Instant) -> Duration {
        let before = self.last.replace((completed, now));
        self.still = match before {
            Some((earlier, at)) if is_waiting && earlier == completed => {
                self.still + now.saturating_duration_since(at).min(LOOK_MAX)
            }
            _ => Duration::ZERO,
        };
        self.still
    }
}

/// Tracks the flushes that test the disk while the log is idle.
#[derive(Debug, Default)]
struct Probes {
    is_in_flight: bool,
    ended: u64,
    progress: Progress,
    /// Durations of the last three flushes, oldest first. The log's writes between two probes count as one.
    flushes: [Duration; 3],
    /// The log's durable batch at the last successful probe.
    after_batch: Option<u64>,
}

impl Probes {
    /// How long a probe has waited while the disk has completed nothing, for the log either.
    fn look(&mut self, stats: &LogStats, now: Instant) -> Duration {
        self.progress.update(self.ended + stats.completed_writes, self.is_in_flight, now)
    }

    fn push(&mut self, flush: Duration) {
        self.flushes = [self.flushes[1], self.flushes[2], flush];
    }

    fn median(&self) -> Duration {
        let mut sorted = self.flushes;
        sorted.sort_unstable();
        sorted[1]
    }
}

/// A state of the disk that a test has set. It replaces the real one.
#[derive(Debug, Default)]
struct Assumed {
    free_bytes: Option<u64>,
    still: Option<Duration>,
}

/// The state of the disk, which others can subscribe to.
#[derive(Default)]
pub struct DiskRoom {
    state: watch::Sender<DiskState>,
    progress: Mutex<Progress>,
    probes: Mutex<Probes>,
    assumed: Mutex<Assumed>,
    /// The space that moving the log's records into units would take now.
    archiving_bytes: AtomicU64,
}

impl DiskRoom {
    /// The current state.
    #[must_use]
    pub fn state(&self) -> DiskState {
        self.state.borrow().clone()
    }

    /// Why other nodes' proposals must not rely on this node's disk. None: they may. The free space is read now, because a fast
    /// disk can write more than the margin between two checks.
    #[must_use]
    pub fn why_not(&self, log: &SegmentLog) -> Option<String> {
        let state = self.state.borrow();
        state.why_not().or_else(|| nearly_full(log).map(|why| its_disk_is_full(&why)))
    }

    /// Why entries from a leader cannot be accepted. A nearly full disk accepts them until it *is* full: clients were refused long
    /// before, so these entries were already under way, or are the cluster's own.
    #[must_use]
    pub fn why_refused(&self, log: &SegmentLog, entries: usize, bytes: usize) -> Option<String> {
        let state = self.state.borrow();
        if let Some(why) = state.why_still() {
            return Some(why);
        }
        if log.last_room_bytes().is_none() || log.admits(entries, bytes) {
            return None;
        }
        let why = state.tight.clone().unwrap_or_else(|| "the log's last segment is full".to_owned());
        Some(its_disk_is_full(&why))
    }

    /// How long the disk has been stalled. None: it is not.
    #[must_use]
    pub fn stands_still(&self) -> Option<Duration> {
        self.state.borrow().still
    }

    /// Refuses clients' appends if this leader's disk cannot take them.
    ///
    /// # Errors
    /// DISK_STALLED, DISK_FULL; OVERLOADED if too many bytes wait for the disk already.
    pub fn ensure(&self, log: &SegmentLog) -> Result<(), Refusal> {
        let state = self.state.borrow();
        if let Some(why) = state.why_still() {
            return Err(Refusal::new(Reason::DiskStalled, "", format!("of the leader: {why}")));
        }
        if let Some(why) = state.tight.clone().or_else(|| nearly_full(log)) {
            return Err(Refusal::new(Reason::DiskFull, "", why));
        }
        let unflushed = log.unfinished_bytes();
        if unflushed > UNFLUSHED_BYTES_MAX {
            let why = format!("{} MiB wait for the leader's disk; try again shortly", unflushed >> 20);
            return Err(Refusal::new(Reason::Overloaded, "", why));
        }
        Ok(())
    }

    /// Updates the state from the log's statistics, and from the free bytes if they are known.
    pub fn look(&self, log: &SegmentLog, free: Option<u64>, reserve_bytes: u64, now: Instant) {
        let stats = log.stats();
        let (free, still) = {
            let assumed = lock(&self.assumed);
            let seen = lock(&self.progress).look(&stats, now).max(lock(&self.probes).look(&stats, now));
            (assumed.free_bytes.or(free), assumed.still.unwrap_or(seen))
        };
        let for_units =
            || why_no_room_to_archive(free, reserve_bytes, self.archiving_bytes.load(Ordering::Relaxed));
        let now = DiskState {
            tight: why_tight(&stats, free, reserve_bytes).or_else(for_units),
            still: Some(still).filter(|still| *still >= STILL_AFTER),
        };
        self.state.send_if_modified(|known| {
            let changed = *known != now;
            *known = now;
            changed
        });
    }

    /// Notes that a probe waits for the disk.
    pub fn begin_probe(&self) {
        lock(&self.probes).is_in_flight = true;
    }

    /// Notes the end of a probe, and how long its flush took. None: it has failed.
    pub fn end_probe(&self, log: &SegmentLog, took: Option<Duration>) {
        let batch = log.durable_batch();
        let log_flush = log.flush_time();
        let mut probes = lock(&self.probes);
        probes.is_in_flight = false;
        probes.ended += 1;
        let Some(took) = took else { return };
        if probes.after_batch.replace(batch) != Some(batch) {
            probes.push(log_flush);
        }
        probes.push(took);
    }

    /// The median duration of the last three flushes: the log's, or the probes' if they are newer.
    pub(crate) fn flush_time(&self, log: &SegmentLog) -> Duration {
        let batch = log.durable_batch();
        let log_flush = log.flush_time();
        let probes = lock(&self.probes);
        if probes.after_batch == Some(batch) { probes.median() } else { log_flush }
    }

    /// From the next check on, clients must leave this much more space: segments are freed only after their records are in units.
    pub fn keep_for_archiving(&self, bytes: u64) {
        self.archiving_bytes.store(bytes, Ordering::Relaxed);
    }

    /// What [`DiskRoom::keep_for_archiving`] has set.
    #[must_use]
    pub fn archiving_bytes(&self) -> u64 {
        self.archiving_bytes.load(Ordering::Relaxed)
    }

    /// For tests: from the next check on, assumes this many free bytes on the file system. None: the real value. A test can so fill
    /// the disk of a single node.
    pub fn assume_free(&self, bytes: Option<u64>) {
        lock(&self.assumed).free_bytes = bytes;
    }

    /// For tests: from the next check on, assumes that the disk has been stalled for this long. None: the real value.
    pub fn assume_still(&self, still: Option<Duration>) {
        lock(&self.assumed).still = still;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn its_disk_is_full(why: &str) -> String {
    format!("its disk is nearly full: {why}")
}

/// Why clients are refused now. None if the last segment has enough space.
fn nearly_full(log: &SegmentLog) -> Option<String> {
    let room = log.last_room_bytes().filter(|room| *room < MARGIN_BYTES)?;
    Some(no_next_segment(Some(room), log.stats().shortage.as_deref()))
}

/// Why there is no segment after the last one. A shortage of descriptors is not the disk's fault, but it has the same effect for a
/// caller: entries have to wait until it passes.
fn no_next_segment(room_bytes: Option<u64>, shortage: Option<&str>) -> String {
    let why = match shortage {
        Some(shortage) => format!("the next segment cannot be made now ({shortage})"),
        None => "the disk has no room for another segment".to_owned(),
    };
    match room_bytes {
        Some(room) => format!("{why}, {} MiB are left in the last", room >> 20),
        None => format!("{why}, and the last is full"),
    }
}

fn why_tight(stats: &LogStats, free: Option<u64>, reserve_bytes: u64) -> Option<String> {
    let shortage = stats.shortage.as_deref();
    if stats.disk_full {
        let full = || "the log's last segment is full".to_owned();
        return Some(shortage.map_or_else(full, |shortage| no_next_segment(None, Some(shortage))));
    }
    let below_reserve = || {
        let free = free.filter(|free| *free < reserve_bytes)?;
        let (free, reserve) = (free >> 20, reserve_bytes >> 20);
        Some(format!("{free} MiB are free, below limits.disk_reserve_bytes, {reserve} MiB"))
    };
    let last = stats.last_segment_room_bytes.filter(|room| *room < MARGIN_BYTES);
    last.map(|room| no_next_segment(Some(room), shortage)).or_else(below_reserve)
}

fn why_no_room_to_archive(free: Option<u64>, reserve_bytes: u64, archiving_bytes: u64) -> Option<String> {
    let free = free.filter(|free| *free < reserve_bytes.saturating_add(archiving_bytes))? >> 20;
    let (reserve, archiving) = (reserve_bytes >> 20, archiving_bytes.div_ceil(1 << 20));
    Some(format!(
        "{free} MiB are free, below limits.disk_reserve_bytes, {reserve} MiB, and the {archiving} MiB that archiving the log needs"
    ))
}

/// The bytes that this process may still write to the file system of `dir`. None if the system does not report them.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

#[cfg(test)]
mod tests {
    use tercet_storage::disk::SimDisk;
    use tercet_storage::{LogOptions, LogRecord};

    use super::*;

    /// The interval at which a replica checks its disk.
    const LOOK: Duration = Duration::from_millis(100);

    fn stats(completed_writes: u64, waits_for_disk: bool) -> LogStats {
        LogStats { completed_writes, waits_for_disk, ..LogStats::default() }
    }

    #[test]
    fn a_disk_stands_still_when_it_has_work_and_finishes_none() {
        let (begun, mut progress) = (Instant::now(), Progress::default());
        let mut look = |at_ms, batches, waits| {
            progress.look(&stats(batches, waits), begun + Duration::from_millis(at_ms)).as_millis()
        };
        assert_eq!(look(0, 5, true), 0, "the first look knows no time");
        assert_eq!(look(100, 5, true), 100);
        assert_eq!(look(250, 5, true), 250);
        assert_eq!(look(300, 6, true), 0, "it has finished something");
        assert_eq!(look(400, 6, false), 0, "it has nothing to do");
        assert_eq!(look(500, 6, true), 100);
        assert_eq!(look(60_500, 6, true), 400, "this process was stopped, not its disk");
    }

    fn log() -> (SegmentLog, tercet_storage::LogDriver) {
        let disk = Box::new(SimDisk::new(1));
        let (log, driver, _) = SegmentLog::open_stepped(disk, LogOptions::default()).unwrap();
        (log, driver)
    }

    fn reason(room: &DiskRoom, log: &SegmentLog) -> Option<Reason> {
        room.ensure(log).err().map(|refusal| refusal.reason)
    }

    /// A leader with a frozen disk must report it and stop accepting entries, although other nodes could commit them.
    #[test]
    fn what_waits_for_a_disk_that_stands_still_is_bounded_by_bytes_and_by_age() {
        let (log, mut driver) = log();
        let room = DiskRoom::default();
        let begun = Instant::now();
        let mut taken = 0_u64;
        // The log is not driven, so the disk completes nothing.
        while reason(&room, &log).is_none() {
            taken += 1;
            let payload = bytes::Bytes::from(vec![7; 1 << 20]);
            let record = LogRecord { index: taken, term: 1, leader: 1, tag: 1, payload };
            log.append_or_wait(0, vec![record], Box::new(|_| ())).unwrap();
            room.look(&log, None, 0, begun);
            assert!(taken << 20 <= UNFLUSHED_BYTES_MAX + (1 << 20), "no bound on bytes");
        }
        assert_eq!(reason(&room, &log), Some(Reason::Overloaded));
        for look in 1..=20 {
            room.look(&log, None, 0, begun + look * LOOK);
        }
        assert_eq!(room.stands_still(), Some(STILL_AFTER));
        assert_eq!(reason(&room, &log), Some(Reason::DiskStalled));
        assert!(room.why_not(&log).unwrap().contains("stands still"));
        assert!(room.why_refused(&log, 1, 1).is_some());
        while log.unfinished_bytes() > 0 {
            driver.step(1);
        }
        room.look(&log, None, 0, begun + 21 * LOOK);
        assert_eq!((reason(&room, &log), room.why_not(&log)), (None, None), "it moves again");
    }

    #[test]
    fn probes_reveal_a_stalled_or_slow_disk_under_an_idle_log() {
        let (log, mut driver) = log();
        (0..20).for_each(|_| _ = driver.step(1));
        let room = DiskRoom::default();
        let mut now = Instant::now();
        let mut stalls = || {
            for _ in 0..=20 {
                now += LOOK;
                room.look(&log, None, 0, now);
            }
            room.stands_still().is_some()
        };
        assert!(!stalls());
        room.begin_probe();
        assert!(stalls());
        room.end_probe(&log, Some(STILL_AFTER));
        assert!(!stalls());
        assert!(room.flush_time(&log) < LOOK, "one slow flush makes no slow disk");
        room.end_probe(&log, Some(STILL_AFTER));
        assert_eq!(room.flush_time(&log), STILL_AFTER);
    }

    /// Followers with nearly full disks still take a new leader's first entry. Otherwise nothing could be read.
    #[test]
    fn clients_leave_the_rest_of_the_last_segment_to_leaders() {
        const SEGMENT: u64 = 64 << 20;
        let disk = SimDisk::new(1);
        disk.set_capacity_bytes(Some(SEGMENT));
        let options = LogOptions { segment_bytes: SEGMENT, ..LogOptions::default() };
        let (log, mut driver, _) = SegmentLog::open_stepped(Box::new(disk), options).unwrap();
        let room = DiskRoom::default();
        let begun = Instant::now();
        let mut index = 0;
        let mut append = |bytes: usize| {
            index += 1;
            let payload = bytes::Bytes::from(vec![7; bytes]);
            let record = LogRecord { index, term: 1, leader: 1, tag: 1, payload };
            log.append_or_wait(0, vec![record], Box::new(|_| ())).unwrap();
            (0..20).for_each(|_| _ = driver.step(1));
        };
        append(1);
        // Clients fill the log up to the margin, without any check in between.
        while reason(&room, &log).is_none() {
            append(1 << 20);
        }
        assert_eq!(reason(&room, &log), Some(Reason::DiskFull));
        assert!(room.why_not(&log).unwrap().contains("nearly full"), "new proposals must not count on it");
        // Followers accept the entries that were under way: a leader's proposals of at most seven MiB.
        for _ in 0..4 {
            assert_eq!(room.why_refused(&log, 1, 7 << 20), None);
            append(7 << 20);
        }
        // Then hundreds of new leaders follow, each with one or two entries of its own in a separate batch.
        for _ in 0..400 {
            assert_eq!(room.why_refused(&log, 1, 100), None);
            append(100);
        }
        while room.why_refused(&log, 1, 100).is_none() {
            append(100);
        }
        room.look(&log, Some(0), 1, begun);
        assert!(log.stats().disk_full && log.unfinished_bytes() == 0, "{:?}", log.stats());
        assert!(room.why_refused(&log, 1, 100).unwrap().contains("its disk is nearly full"));
    }

    #[test]
    fn every_change_is_told_once() {
        let state = |tight: Option<&str>, still_ms: Option<u64>| DiskState {
            tight: tight.map(str::to_owned),
            still: still_ms.map(Duration::from_millis),
        };
        let kinds = |before: &DiskState, now: &DiskState| {
            now.news(before).into_iter().map(|(kind, _)| kind).collect::<Vec<_>>()
        };
        let fine = state(None, None);
        assert_eq!(kinds(&fine, &state(Some("full"), Some(2_000))), ["disk_stalled", "disk_full"]);
        assert!(kinds(&state(Some("3 MiB"), Some(2_000)), &state(Some("2 MiB"), Some(2_100))).is_empty());
        assert_eq!(kinds(&state(Some("2 MiB"), Some(2_100)), &fine), ["disk_moves", "disk_has_room"]);
    }
}
