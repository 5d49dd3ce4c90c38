//! The share of threads and memory that one caller may use. A reservation counts against two limits: its origin's, and that of all callers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::Who;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a caller waits for memory before its request is refused.
const ROOM_PATIENCE: Duration = Duration::from_secs(5);

/// A reservation within a limit. Dropping it releases it.
pub struct Held {
    own: OwnedSemaphorePermit,
    all: OwnedSemaphorePermit,
}

impl Held {
    /// Reserves `count` of both shares, if they have that much now.
    #[inline]
    pub fn try_take(own: &Arc<Semaphore>, all: &Arc<Semaphore>, count: u32) -> Result<Self, Full> {
        let own = own.clone().try_acquire_many_owned(count).map_err(|_| Full::Origin)?;
        let all = all.clone().try_acquire_many_owned(count).map_err(|_| Full::Door)?;
        Ok(Self { own, all })
    }

    /// Reserves `count` of both shares, and waits a few seconds for that.
    pub async fn take(own: &Arc<Semaphore>, all: &Arc<Semaphore>, count: u32) -> Result<Self, Full> {
        // A request for more than the limit would wait for ever, so the time-out ends it.
        let taken = async {
            let own = own.clone().acquire_many_owned(count).await.map_err(|_| Full::Origin)?;
            let all = all.clone().acquire_many_owned(count).await.map_err(|_| Full::Door)?;
            Ok(Self { own, all })
        };
        tokio::time::timeout(ROOM_PATIENCE, taken).await.unwrap_or(Err(Full::Origin))
    }

    /// Splits off a part that can be released separately. None if the reservation is smaller than that.
    #[inline]
    pub fn split(&mut self, count: usize) -> Option<Self> {
        // Both permits have the same size.
        Some(Self { own: self.own.split(count)?, all: self.all.split(count)? })
    }

    /// Releases all but `count`, and returns the rest.
    #[must_use]
    #[inline]
    pub fn shrunk(mut self, count: usize) -> Self {
        self.shrink(count);
        self
    }

    /// Releases all but `count`.
    #[inline]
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

/// The refusal for a caller that has reached a limit.
#[must_use]
pub fn overloaded(what: &str, full: Full) -> Refusal {
    Refusal::new(Reason::Overloaded, "", format!("too many {what}: {full}; try again shortly"))
}

/// A caller's connection, as far as reads need it. The doors of a server implement it.
pub trait Quota: Send + Sync {
    /// Who the caller is, by its certificate. None without TLS.
    fn caller(&self) -> Option<&Who>;
    /// The same as a name for the ledger.
    fn author(&self) -> Option<Arc<str>>;
    /// Reserves a place for a tail.
    fn tail(&self) -> Result<Held, Full>;
    /// Reserves a turn on a blocking thread, and waits for it if necessary.
    fn worker(&self) -> BoxFuture<'_, Result<Held, Full>>;
    /// Reserves memory for an answer, and waits for it if necessary.
    fn answer_bytes(&self, count: u32) -> BoxFuture<'_, Result<Held, Full>>;
    /// Reserves memory for data that is only kept to save time. None: it is needed for other data.
    fn spare_answer_bytes(&self, count: u32) -> Option<Held>;
}
