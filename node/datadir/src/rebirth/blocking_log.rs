//! A log for offline work, whose caller waits for each write.
//!
//! Invariant: a stepped log works only within these calls, by a clock of its own, so the same calls give the same bytes.

use std::sync::mpsc::{self, TryRecvError};

use tercet_storage::{Done, LogDriver, LogError, SegmentLog};

/// How far a stepped log's clock moves with each step.
const STEP_US: u64 = 100;

/// An open log. Dropping it closes it.
pub struct BlockingLog {
    log: SegmentLog,
    /// None: the log has threads, or has ended.
    driver: Option<LogDriver>,
    now_us: u64,
}

impl BlockingLog {
    /// Takes a log that has its own threads.
    #[must_use]
    pub const fn threaded(log: SegmentLog) -> Self {
        Self { log, driver: None, now_us: 0 }
    }

    /// Takes a log without threads. Its disk must finish writes without waiting, as a simulated one does.
    #[must_use]
    pub const fn stepped(log: SegmentLog, driver: LogDriver) -> Self {
        Self { log, driver: Some(driver), now_us: 0 }
    }

    pub(super) const fn is_stepped(&self) -> bool {
        self.driver.is_some()
    }

    pub(super) const fn log(&self) -> &SegmentLog {
        &self.log
    }

    fn step(&mut self) {
        self.now_us += STEP_US;
        if self.driver.as_mut().is_some_and(|driver| !driver.step(self.now_us)) {
            self.driver = None;
        }
    }

    /// Submits a write, and waits until it is durable.
    ///
    /// # Errors
    /// The log refuses it, or fails.
    pub fn write(
        &mut self,
        submit: impl FnOnce(&SegmentLog, Done) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let (done, finished) = mpsc::channel();
        submit(&self.log, Box::new(move |result| drop(done.send(result))))?;
        while self.is_stepped() {
            match finished.try_recv() {
                Ok(result) => return result,
                Err(TryRecvError::Disconnected) => break,
                Err(TryRecvError::Empty) => self.step(),
            }
        }
        finished.recv().unwrap_or(Err(LogError::Closed))
    }

    /// Writes what waits, and ends the log.
    pub(super) fn close(&mut self) {
        self.log.close();
        while self.is_stepped() {
            self.step();
        }
    }
}

impl Drop for BlockingLog {
    fn drop(&mut self) {
        self.close();
    }
}
