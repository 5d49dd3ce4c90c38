//! The caller of a read request. The caller's connection determines its share of threads and memory.
//!
//! Invariants: work that may read the disk or take long runs on a blocking thread, in turns: each origin has its share of the
//! threads ([`Quota`]), so that reads slow down neither Raft nor each other; a caller that waits in vain for a turn or for memory
//! gets OVERLOADED.

use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use super::Caller;
use crate::quota::{Held, Quota, overloaded};
use crate::raft::runtime::run_blocking;

/// The caller of a read request.
#[derive(Clone)]
pub struct Asker {
    /// The fields that every request has.
    pub caller: Caller,
    /// None: the request did not come through a port.
    pub connection: Option<Arc<dyn Quota>>,
}

impl Asker {
    /// Runs `job` on a blocking thread when it is the caller's turn.
    ///
    /// # Errors
    /// The errors of `job`; OVERLOADED if the turn does not come in time.
    pub async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let turn = match &self.connection {
            Some(connection) => {
                Some(connection.worker().await.map_err(|full| overloaded("reads in work", full))?)
            }
            None => None,
        };
        // The turn moves into the thread. The caller may be gone while the thread still works. If the turn were released then, the
        // next caller would occupy another thread.
        let done = run_blocking(move || (job(), turn)).await;
        done.map_or_else(
            |error| Err(Refusal::new(Reason::Internal, "", error.to_string())),
            |(done, _turn)| done,
        )
    }

    /// Reserves memory for an answer of at most `bytes` bytes before the answer is made.
    ///
    /// # Errors
    /// OVERLOADED if there is none in time.
    pub async fn room(&self, bytes: usize) -> Result<Option<Held>, Refusal> {
        let Some(connection) = &self.connection else { return Ok(None) };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let held = connection.answer_bytes(bytes).await;
        held.map(Some).map_err(|full| overloaded("bytes of answers that are not taken", full))
    }
}
