//! Runs the steps that write one unit, off the runtime's threads.
//!
//! Invariants: when the future is dropped, no step runs any more and the unfinished file is gone, so the directory can be opened
//! again; a unit never takes the last space, which the index and the log's votes need.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tercet_storage::SegmentLog;
use tercet_storage::archive::{Archive, ArchiveError, Progress, UnitJob};
use tokio::time::{Instant, sleep};

use crate::raft::runtime::run_blocking;
use crate::replica::Replica;

/// Why a unit was not written.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("the disk has no room for a unit")]
    NoRoom,
    #[error("the work was interrupted")]
    Interrupted,
    #[error("no checkpoint covers it")]
    NoCheckpoint,
}

impl Failure {
    pub(super) fn is_full(&self) -> bool {
        match self {
            Self::Archive(error) => error.is_full(),
            Self::NoRoom => true,
            Self::Interrupted | Self::NoCheckpoint => false,
        }
    }
}

/// How much of a core the steps may take. They yield by pauses, and never by a lower priority: a starved thread keeps its locks, among
/// them the kernel's lock on the process's memory map, and the whole node waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Full,
    /// Each step is followed by a pause of its length.
    Half,
    /// While the log is written, each step is followed by a pause of twice its length.
    Yielding,
    /// A twentieth of the time while the log is written.
    Idle,
}

type Begin = Box<dyn FnOnce() -> Result<UnitJob, ArchiveError> + Send>;

enum State {
    New(Begin),
    Working(Box<UnitJob>),
    Ended,
}

/// Ends the job when it is dropped, after the step that is running.
struct Owner(Arc<Mutex<State>>);

impl Drop for Owner {
    fn drop(&mut self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = State::Ended;
    }
}

/// Does one step. True: the unit is in place.
fn step(state: &Mutex<State>, log: &SegmentLog) -> Result<bool, Failure> {
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    let mut job = match std::mem::replace(&mut *state, State::Ended) {
        State::New(begin) => Box::new(begin()?),
        State::Working(job) => job,
        State::Ended => return Err(Failure::Interrupted),
    };
    match job.step()? {
        Progress::Done(_) => return Ok(true),
        Progress::Needs(_) => log.feed(&mut job)?,
        Progress::Working => {}
    }
    *state = State::Working(job);
    Ok(false)
}

/// Runs the job that `begin` makes to its end. The node's own log supplies the records.
pub(super) async fn run(
    replica: &Replica,
    archive: &Archive,
    pace: Pace,
    begin: impl FnOnce() -> Result<UnitJob, ArchiveError> + Send + 'static,
) -> Result<(), Failure> {
    let owner = Owner(Arc::new(Mutex::new(State::New(Box::new(begin)))));
    loop {
        if replica.space(archive).is_exhausted() {
            return Err(Failure::NoRoom);
        }
        let (state, log, began) = (owner.0.clone(), replica.log().clone(), Instant::now());
        let batch = log.durable_batch();
        if run_blocking(move || step(&state, &log)).await.map_err(|_| Failure::Interrupted)?? {
            return Ok(());
        }
        let rest = match pace {
            Pace::Full => Duration::ZERO,
            Pace::Half => began.elapsed().max(Duration::from_millis(1)),
            Pace::Yielding if replica.log().durable_batch() == batch => Duration::ZERO,
            Pace::Yielding => began.elapsed() * 2,
            Pace::Idle => {
                replica.space(archive).idle_rest(began.elapsed(), replica.log().durable_batch() != batch)
            }
        };
        if rest.is_zero() {
            tokio::task::yield_now().await;
        } else {
            sleep(rest).await;
        }
    }
}
