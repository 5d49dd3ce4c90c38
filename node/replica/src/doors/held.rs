//! A reservation that counts against two limits: its origin's, and the door's.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a caller waits for memory before its request is refused.
const ROOM_PATIENCE: Duration = Duration::from_secs(5);

/// A reservation within a limit. Dropping it releases it.
pub struct Held {
    own: OwnedSemaphorePermit,
    all: OwnedSemaphorePermit,
}

impl Held {
    pub(super) fn try_take(own: &Arc<Semaphore>, all: &Arc<Semaphore>, count: u32) -> Result<Self, Full> {
        let own = own.clone().try_acquire_many_owned(count).map_err(|_| Full::Origin)?;
        let all = all.clone().try_acquire_many_owned(count).map_err(|_| Full::Door)?;
        Ok(Self { own, all })
    }

    pub(super) async fn take(own: &Arc<Semaphore>, all: &Arc<Semaphore>, count: u32) -> Result<Self, Full> {
        // A request for more than the limit would wait for ever, so the time-out ends it.
        let taken = async {
            let own = own.clone().acquire_many_owned(count).await.map_err(|_| Full::Origin)?;
            let all = all.clone().acquire_many_owned(count).await.map_err(|_| Full::Door)?;
            Ok(Self { own, all })
        };
        tokio::time::timeout(ROOM_PATIENCE, taken).await.unwrap_or(Err(Full::Origin))
    }

    /// Splits off a part that can be released separately. None if the reservation is smaller than that.
    pub fn split(&mut self, count: usize) -> Option<Self> {
        // Both permits have the same size.
        Some(Self { own: self.own.split(count)?, all: self.all.split(count)? })
    }

    /// Releases all but `count`, and returns the rest.
    #[must_use]
    pub fn shrunk(mut self, count: usize) -> Self {
        self.shrink(count);
        self
    }

    /// Releases all but `count`.
    pub fn shrink(&mut self, count: usize) {
        for permit in [&mut self.own, &mut self.all] {
            drop(permit.split(permit.num_permits().saturating_sub(count)));
        }
    }
}

/// The limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Full {
    /// The limit of the caller's origin.
    #[error("callers from this address have as many as they may")]
    Origin,
    /// The limit for all callers.
    #[error("all callers together have as many as they may")]
    Door,
}

impl Full {
    /// The value for a metric's label.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Origin => "address",
            Self::Door => "total",
        }
    }
}
