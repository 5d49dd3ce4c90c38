//! The state that a node's appends share, beside its replica.

use std::ops::Deref;
use std::sync::Arc;

use tercet_program::clock::Clock;

use crate::admission::Admission;
use crate::replica::Replica;
use crate::requests::ForwardBundle;
use crate::requests::settlement::Assessor;

/// A replica that takes requests. Dereferences to the replica, which is all that reads need.
pub struct Service {
    /// The node's Raft groups.
    pub replica: Arc<Replica>,
    /// Limits the requests in work.
    pub admission: Admission,
    pub(crate) assessor: Assessor,
}

impl Service {
    /// The leader's assessment of a settlement reads through `way`, and judges value dates by `clock`.
    pub fn new<W: ForwardBundle + 'static>(replica: Arc<Replica>, way: Arc<W>, clock: Clock) -> Self {
        let limits = &replica.topology.limits;
        let admission = Admission::new(limits.inflight_requests, limits.inflight_bytes);
        Self { admission, assessor: Assessor::new(replica.clone(), way, clock), replica }
    }
}

impl Deref for Service {
    type Target = Replica;

    #[inline]
    fn deref(&self) -> &Replica {
        &self.replica
    }
}
