//! Tells a gRPC service through which connection a request came.

use std::sync::Arc;

use tonic::transport::server::Connected;

use super::{Connection, Guest};

impl Connected for Guest {
    type ConnectInfo = Visitor;

    fn connect_info(&self) -> Visitor {
        Visitor(self.connection().clone())
    }
}

/// A request's connection, stored in the request's extensions.
#[derive(Clone)]
pub struct Visitor(pub Arc<Connection>);

impl Visitor {
    /// The connection that a request came through. None: it did not come through a port.
    pub fn of<T>(request: &tonic::Request<T>) -> Option<&Arc<Connection>> {
        request.extensions().get::<Self>().map(|Self(connection)| connection)
    }
}

impl Connection {
    /// A number that the open connections of one origin share.
    #[must_use]
    pub fn origin_id(&self) -> usize {
        Arc::as_ptr(&self.own).addr()
    }
}
