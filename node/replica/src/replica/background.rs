//! Work on files that goes on in steps, each on a blocking thread. [`crate::blocking::wait_for`] would not do: on a node with one worker thread,
//! appends and heartbeats would wait for each step, and for its fsync.
//!
//! Invariant: when the work is dropped, no step runs any more and its state is gone, so the directory can be opened again.

use std::panic::resume_unwind;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::raft::runtime::run_blocking;

/// Owns the state of such work.
pub(super) struct Background<S>(Arc<Mutex<Option<S>>>);

impl<S: Send + 'static> Background<S> {
    pub(super) fn new(state: S) -> Self {
        Self(Arc::new(Mutex::new(Some(state))))
    }

    /// Does a step. Its panic becomes the caller's.
    pub(super) async fn step<T: Send + 'static>(&self, step: fn(&mut S) -> T) -> T {
        let state = self.0.clone();
        let done = run_blocking(move || state.lock().as_mut().map(step)).await;
        match done.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(Some(result)) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down.
            Ok(None) | Err(Err(_)) => std::future::pending().await,
        }
    }
}

impl<S> Drop for Background<S> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn the_only_worker_goes_on_during_a_step_and_a_drop_ends_the_work() {
        let (tell, told) = mpsc::channel();
        let work = Background::new(told);
        let mut step = Box::pin(work.step(|told| told.recv_timeout(Duration::from_secs(20))));
        assert!(futures::poll!(&mut step).is_pending());
        tell.send(()).unwrap();
        drop(step);
        drop(work);
        assert!(tell.send(()).is_err(), "the state is gone");
    }
}
