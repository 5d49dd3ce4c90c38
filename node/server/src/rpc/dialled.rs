//! The address at which a caller has reached this node. Behind NAT, only the caller knows it.
//!
//! Invariant: it is only ever handed back to that caller.

use tonic::codegen::http::Request;

/// The `:authority` of a request.
#[derive(Clone)]
pub(super) struct Dialled(pub(super) String);

impl Dialled {
    /// Keeps it for the one method that needs it: services do not see a request's URI.
    pub(super) fn note<B>(request: &mut Request<B>) {
        if request.uri().path() == "/tercet.v1.Admin/GetTopology"
            && let Some(authority) = request.uri().authority().map(ToString::to_string)
        {
            request.extensions_mut().insert(Self(authority));
        }
    }
}
