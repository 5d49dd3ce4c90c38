//! The trace of a simulation: all events in order, as one hash.
//!
//! Invariants: everything that influences the course of a run is an event (deliveries, disk completions, faults, answers); an event
//! is hashed with the simulated time at which it happened. So two runs with the same hash took the same course.

use std::fmt;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_base::durable::Stream;
use tercet_proto::canonical::Sha256;
use tokio::time::Instant;

/// The simulated wall clock at the beginning: microseconds since 1970.
const EPOCH_US: i64 = 1_767_571_200_000_000;
/// The seconds of a day.
pub const DAY_S: i64 = 86_400;

/// The events so far.
pub struct Trace {
    start: Instant,
    /// How far the wall clock has been set forward.
    skipped_us: AtomicI64,
    inner: Mutex<Inner>,
}

struct Inner {
    hasher: Sha256,
    events: u64,
    line: String,
    file: Option<Stream>,
}

impl Trace {
    /// Starts a trace. Its events are also written to `file`, one per line.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn new(file: Option<&Path>) -> std::io::Result<Self> {
        let file = file.map(Stream::create).transpose()?;
        let inner = Inner { hasher: Sha256::default(), events: 0, line: String::new(), file };
        Ok(Self { start: Instant::now(), skipped_us: AtomicI64::new(0), inner: Mutex::new(inner) })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulated time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// The true wall clock: microseconds since 1970. It begins on 2026-01-05 at midnight.
    pub fn now_us(&self) -> i64 {
        let elapsed_us = i64::try_from(self.elapsed().as_micros()).unwrap_or(i64::MAX);
        EPOCH_US + elapsed_us + self.skipped_us.load(Ordering::Relaxed)
    }

    /// The same in seconds.
    pub fn now_s(&self) -> i64 {
        self.now_us() / 1_000_000
    }

    /// Sets every wall clock forward by so many seconds. No timer notices it, so a night costs nothing.
    pub fn skip(&self, seconds: i64) {
        self.skipped_us.fetch_add(seconds * 1_000_000, Ordering::Relaxed);
        // A trace is recognised by its first line.
        if self.events() > 0 {
            self.event(format_args!("{seconds} s are skipped"));
        }
    }

    /// Adds an event.
    pub fn event(&self, what: fmt::Arguments<'_>) {
        use fmt::Write as _;
        let at_us = self.elapsed().as_micros();
        let mut inner = self.lock();
        let Inner { hasher, events, line, file } = &mut *inner;
        line.clear();
        // Writing into a string does not fail.
        let _ = writeln!(line, "{at_us} {what}");
        hasher.update(line.as_bytes());
        *events += 1;
        if let Some(file) = file {
            // The hash does not need the file; if the disk is full, the file is just shorter.
            let _ = file.write_all(line.as_bytes()).and_then(|()| file.flush());
        }
    }

    /// The number of events.
    pub fn events(&self) -> u64 {
        self.lock().events
    }

    /// The hash of all events so far, in hex.
    pub fn hash(&self) -> String {
        tercet_base::hex::encode(&self.lock().hasher.clone().finalize())
    }
}
