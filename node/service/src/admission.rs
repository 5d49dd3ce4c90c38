//! Admission: limits how many requests and bytes a node works on at the same time.
//!
//! Invariants: a request beyond the limit is refused at once (RESOURCE_EXHAUSTED, OVERLOADED) and none of it is kept, so an
//! overloaded node stays fast; large requests leave some room for small ones.

mod hints;

use std::sync::Arc;

use tercet_proto::limits::MAX_REQUEST_BYTES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// From this size on, a request is large: a batch of about a hundred payments.
pub const LARGE_BYTES: usize = 32 << 10;

/// Limits the requests in work.
pub struct Admission {
    /// The bytes that large requests leave free. The largest one still fits into an idle node.
    spared_bytes: usize,
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    geo_requests: Arc<Semaphore>,
    geo_bytes: Arc<Semaphore>,
    pub(crate) hints: hints::HintBudget,
}

/// Held while a request is in work.
pub struct Permit {
    _request: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Admission {
    /// Admits at most `requests` requests with at most `bytes` bytes in total.
    #[must_use]
    pub fn new(requests: u64, bytes: u64) -> Self {
        let permits = |most: u64| usize::try_from(most).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self {
            spared_bytes: permits((bytes / 32).min(bytes.saturating_sub(2 * MAX_REQUEST_BYTES as u64))),
            requests: Arc::new(Semaphore::new(permits(requests))),
            bytes: Arc::new(Semaphore::new(permits(bytes))),
            geo_requests: Arc::new(Semaphore::new(permits(requests.div_ceil(2)))),
            geo_bytes: Arc::new(Semaphore::new(permits((bytes / 2).max(MAX_REQUEST_BYTES as u64)))),
            hints: hints::HintBudget::default(),
        }
    }

    /// Admits a request of `bytes` bytes.
    ///
    /// # Errors
    /// OVERLOADED.
    pub fn admit(&self, bytes: usize) -> Result<Permit, Refusal> {
        let permit = take(&self.requests, &self.bytes, bytes, "the node has")?;
        if bytes >= LARGE_BYTES && self.bytes.available_permits() < self.spared_bytes {
            let why = "the node has too many bytes of large requests in work; try again shortly";
            return Err(Refusal::new(Reason::Overloaded, "", why));
        }
        Ok(permit)
    }

    /// Admits a request of class `geo`, which may have to wait for the remote site. In addition to the limits of
    /// [`Admission::admit`], these requests may use at most half of the capacity, so that waiting ones leave room for class `city`.
    ///
    /// # Errors
    /// OVERLOADED.
    pub fn admit_geo(&self, bytes: usize) -> Result<Permit, Refusal> {
        take(&self.geo_requests, &self.geo_bytes, bytes, "of class geo the node has")
    }
}

fn take(
    requests: &Arc<Semaphore>,
    all_bytes: &Arc<Semaphore>,
    bytes: usize,
    who: &str,
) -> Result<Permit, Refusal> {
    let overloaded = |what: &str| {
        Refusal::new(Reason::Overloaded, "", format!("{who} too many {what} in work; try again shortly"))
    };
    let request = requests.clone().try_acquire_owned().map_err(|_| overloaded("requests"))?;
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let bytes = all_bytes.clone().try_acquire_many_owned(bytes).map_err(|_| overloaded("bytes"))?;
    Ok(Permit { _request: request, _bytes: bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_much_is_refused_and_room_comes_back() {
        let admission = Admission::new(2, 100);
        let first = admission.admit(60).unwrap();
        assert_eq!(admission.admit(60).err().map(|r| r.reason), Some(Reason::Overloaded), "bytes");
        let second = admission.admit(40).unwrap();
        assert_eq!(admission.admit(0).err().map(|r| r.reason), Some(Reason::Overloaded), "requests");
        drop((first, second));
        assert!(admission.admit(100).is_ok());
    }

    #[test]
    fn large_requests_leave_room_for_small_ones() {
        let admission = Admission::new(10_000, 64 << 20);
        let large: Vec<_> = std::iter::from_fn(|| admission.admit(1 << 20).ok()).collect();
        let small: Vec<_> = std::iter::from_fn(|| admission.admit(1 << 10).ok()).collect();
        assert_eq!((large.len(), small.len()), (62, 2_048));
        assert!(Admission::new(1, MAX_REQUEST_BYTES as u64).admit(MAX_REQUEST_BYTES).is_ok());
    }

    #[test]
    fn waiting_requests_of_class_geo_leave_half_of_the_room() {
        let admission = Admission::new(4, 100);
        let waiting: Vec<_> = (0..2)
            .map(|_| (admission.admit(10).expect("room"), admission.admit_geo(10).expect("room")))
            .collect();
        let third = admission.admit(10).expect("room for city");
        assert_eq!(admission.admit_geo(10).err().map(|r| r.reason), Some(Reason::Overloaded));
        drop(waiting);
        assert!(admission.admit_geo(10).is_ok());
        drop(third);
    }
}
