//! Decides how each write is done, and lets the writing thread sleep when nothing is in flight.
//!
//! A single write is fastest as a plain system call on the thread that waits for it anyway: a linked pair in a ring, or another
//! thread, costs two more thread switches. But during this call the thread cannot begin another write. So [`Company`] notices when
//! another write arrives meanwhile. From then on writes are submitted concurrently, until enough writes in a row were alone again.
//!
//! Concurrent writes are fastest as synchronous ones (RWF_DSYNC) in the ring: they need half the processor time of a linked pair,
//! and the device works on several at once. But a kernel thread has to complete each of them.
//!
//! On busy processors this is reversed. Plain calls took 4 ms each (a scheduler's tick) next to a compiler on both cores. So did
//! synchronous writes in the ring next to busy loops, where linked pairs took 0.1 ms. So each of these two ways has a [`Trial`]:
//! after two slow writes close together, the next ones go through the ring as linked pairs, and twice as many each time that it happens
//! again. A single slow write proves nothing: devices and virtual machines pause now and then.
//!
//! Invariant of [`Doorbell`]: a ring is never lost; it ends the current wait or the next one.

use std::fs::File;
use std::io::IoSlice;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::{Errno, ReadWriteFlags};

use super::directory::segment_name;
use super::{DiskError, SegmentWrite, Wait};

/// Number of writes in a row that must have been alone before the next one is done on the waiting thread.
const ALONE_AFTER: u32 = 16;

/// Number of writes after a slow one before this way is tried again. It doubles each time, up to the maximum.
const TRIAL_AFTER: u32 = 64;
const MOST_DOUBLINGS: u32 = 8;
/// A slow write is forgiven if so many before it were fast.
const FORGIVEN_AFTER: u32 = 16;

/// Decides whether the next write may use a way that is fast on idle processors.
#[derive(Debug, Default)]
pub(super) struct Trial {
    /// Number of writes that have to use another way before this one is tried again.
    rest: u32,
    /// Number of slow writes, less the fast ones since.
    slow: u32,
    /// Number of fast writes that are needed before a slow one is forgiven.
    probation: u32,
}

impl Trial {
    /// Whether the next write may use this way.
    pub(super) fn is_open(&self) -> bool {
        self.rest == 0
    }

    /// Records a write that used another way.
    pub(super) fn passed(&mut self) {
        self.rest = self.rest.saturating_sub(1);
    }

    /// Records a write of this size that used this way.
    pub(super) fn took(&mut self, bytes: usize, took: Duration) {
        // Shorter than a scheduler's tick, but longer than a write takes while the next segment is being zeroed. Plus the time that
        // a slow device needs for the bytes: 250 MB/s.
        let usual = Duration::from_micros(2_500)
            + Duration::from_nanos(4).saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        if took <= usual {
            self.slow = self.slow.saturating_sub(1);
            self.probation = self.probation.saturating_sub(1);
            return;
        }
        if self.probation > 0 {
            self.rest = TRIAL_AFTER << self.slow;
            self.slow = (self.slow + 1).min(MOST_DOUBLINGS);
        }
        self.probation = FORGIVEN_AFTER;
    }
}

/// Tracks whether writes overlap, and whether the waiting thread does them quickly.
#[derive(Debug, Default)]
pub(super) struct Company {
    /// Number of further single writes before the next one is done on the waiting thread.
    wanted: u32,
    here: Trial,
}

impl Company {
    /// Whether the next write will probably be alone, and fast on the waiting thread.
    pub(super) fn is_alone(&self) -> bool {
        self.wanted == 0 && self.here.is_open()
    }

    /// Records a write on another thread or in the ring. `met`: another write or a wake came before it had finished.
    pub(super) fn wrote(&mut self, met: bool) {
        self.here.passed();
        self.meets(met);
    }

    /// Records a write of this size on the waiting thread.
    pub(super) fn wrote_here(&mut self, met: bool, bytes: usize, took: Duration) {
        self.here.took(bytes, took);
        self.meets(met);
    }

    fn meets(&mut self, met: bool) {
        self.wanted = if met { ALONE_AFTER } else { self.wanted.saturating_sub(1) };
    }
}

/// Lets the waiting thread sleep, and lets other threads wake it.
#[derive(Default)]
pub(super) struct Doorbell {
    bell: Mutex<Bell>,
    rang: Condvar,
}

#[derive(Default)]
struct Bell {
    rung: bool,
    listener: Listener,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Listener {
    /// Awake or writing: it checks the bell before it sleeps.
    #[default]
    Busy,
    /// Asleep in [`Doorbell::wait`].
    Here,
    /// Asleep elsewhere: the caller of [`Doorbell::ring`] has to wake it.
    Elsewhere,
}

impl Doorbell {
    fn lock(&self) -> MutexGuard<'_, Bell> {
        self.bell.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rings the bell. Returns true if the listener sleeps elsewhere, so that the caller must wake it there.
    pub(super) fn ring(&self) -> bool {
        let listener = {
            let mut bell = self.lock();
            bell.rung = true;
            bell.listener
        };
        // After releasing the lock, because the woken thread needs it first.
        if listener == Listener::Here {
            self.rang.notify_one();
        }
        listener == Listener::Elsewhere
    }

    /// Whether the bell has rung since the last answer. Also answers it.
    pub(super) fn answer(&self) -> bool {
        let mut bell = self.lock();
        bell.listener = Listener::Busy;
        std::mem::take(&mut bell.rung)
    }

    /// Announces that the caller will sleep elsewhere. If this returns false, the bell has rung and the caller must not sleep.
    /// [`Doorbell::answer`] ends this state.
    pub(super) fn leave(&self) -> bool {
        let mut bell = self.lock();
        if !bell.rung {
            bell.listener = Listener::Elsewhere;
        }
        !bell.rung
    }

    /// Sleeps until the bell rings, but not longer than `wait` allows, and answers it.
    pub(super) fn wait(&self, wait: Wait) {
        let deadline = match wait {
            Wait::No => return,
            Wait::AtMostUs(us) => Some(Instant::now() + Duration::from_micros(us)),
            Wait::Forever => None,
        };
        let mut bell = self.lock();
        bell.listener = Listener::Here;
        while !bell.rung {
            let Some(deadline) = deadline else {
                bell = self.rang.wait(bell).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            bell = self.rang.wait_timeout(bell, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        *bell = Bell::default();
    }
}

/// Writes durably on the calling thread. Uses one synchronous write, which is as durable as a write and an fdatasync but one call
/// less. If the file system is not known to support that, it uses those two calls. Nothing is written twice.
pub(super) fn write_here(write: &SegmentWrite, file: &File, is_synchronous: bool) -> Result<(), DiskError> {
    let failed =
        |operation, error: Errno| DiskError::io(operation, segment_name(write.segment), &error.into());
    let (bytes, flags) = (write.buffer.as_slice(), ReadWriteFlags::DSYNC);
    let written = if is_synchronous {
        rustix::io::pwritev2(file, &[IoSlice::new(bytes)], write.offset, flags)
    } else {
        rustix::io::pwrite(file, bytes, write.offset)
    };
    let written = written.map_err(|error| failed("write", error))?;
    if written != bytes.len() {
        return Err(short_write(write.segment, written, bytes.len()));
    }
    if is_synchronous {
        return Ok(());
    }
    rustix::fs::fdatasync(file).map_err(|error| failed("fdatasync", error))
}

/// The error for a write that ended early.
pub(super) fn short_write(segment: u32, written: impl std::fmt::Display, of: usize) -> DiskError {
    DiskError::Io {
        operation: "write",
        subject: segment_name(segment),
        errno: None,
        message: format!("only {written} of {of} bytes were written"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_meeting_ends_being_alone_and_many_lone_writes_bring_it_back() {
        let mut company = Company::default();
        assert!(company.is_alone());
        company.wrote(false);
        assert!(company.is_alone());
        company.wrote(true);
        for _ in 0..ALONE_AFTER {
            assert!(!company.is_alone());
            company.wrote(false);
        }
        assert!(company.is_alone());
    }

    #[test]
    fn slow_writes_on_the_waiting_thread_become_rare_and_quick_ones_bring_them_back() {
        let (quick, slow) = (Duration::from_micros(200), Duration::from_millis(4));
        let mut company = Company::default();
        company.wrote_here(false, 4_096, slow);
        assert!(company.is_alone());
        let lone_writes_until_trial = |company: &mut Company| {
            let mut count = 0;
            while !company.is_alone() {
                company.wrote(false);
                count += 1;
            }
            count
        };
        for doublings in [0, 1, 2, 3, 4, 5, 6, 7, 8, 8, 8] {
            company.wrote_here(false, 4_096, slow);
            assert_eq!(lone_writes_until_trial(&mut company), TRIAL_AFTER << doublings);
        }
        for _ in 0..MOST_DOUBLINGS {
            company.wrote_here(false, 4_096, quick);
            assert!(company.is_alone());
        }
        company.wrote_here(false, 4_096, slow);
        assert_eq!(lone_writes_until_trial(&mut company), TRIAL_AFTER);
        company.wrote_here(false, 4 << 20, slow);
        assert!(company.is_alone(), "many bytes may take longer");
        company.wrote_here(true, 4_096, quick);
        assert_eq!(lone_writes_until_trial(&mut company), ALONE_AFTER);
    }

    /// Each pause of a virtual machine sent 64 writes through the ring, although the processors were idle.
    #[test]
    fn slow_writes_that_lie_far_apart_are_forgiven() {
        for (between, stays_open) in [(FORGIVEN_AFTER, true), (FORGIVEN_AFTER - 1, false)] {
            let mut trial = Trial::default();
            trial.took(4_096, Duration::from_millis(12));
            (0..between).for_each(|_| trial.took(4_096, Duration::from_micros(200)));
            trial.took(4_096, Duration::from_millis(12));
            assert_eq!(trial.is_open(), stays_open, "{between} fast writes between two slow ones");
        }
    }

    #[test]
    fn a_ring_ends_the_next_wait_if_nobody_waits() {
        let bell = Doorbell::default();
        assert!(!bell.ring());
        bell.wait(Wait::Forever);
        assert!(!bell.answer(), "the wait has answered it");
        bell.wait(Wait::AtMostUs(1_000));
    }

    #[test]
    fn whoever_sleeps_elsewhere_is_to_be_woken_there() {
        let bell = Doorbell::default();
        assert!(bell.leave());
        assert!(bell.ring());
        assert!(bell.answer());
        assert!(!bell.ring(), "it is busy again");
        assert!(!bell.leave(), "and must not sleep");
        assert!(bell.answer());
    }

    #[test]
    fn a_ring_from_another_thread_ends_the_wait() {
        let bell = Doorbell::default();
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| bell.wait(Wait::Forever));
            bell.ring();
            waiting.join().unwrap();
        });
    }
}
