//! Answers `/ready` and `/voter` in plain HTTP, for probes and load balancers, which have no certificate.
//!
//! Invariants: `/ready` is 200 exactly while the health service says that `Ledger` is SERVING, and `/voter` while the node also votes and has
//! caught up; both are 503 otherwise, also during the start; they tell nothing else.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::Server;
use crate::doors::{Bounds, Door, Doorway};
use crate::node::Node;
use crate::rpc::is_serving;
use crate::safety;
use crate::telemetry::serve_pages;

/// The open port. It is closed when this is dropped.
pub struct Readiness {
    /// A weak reference, because a stopped node must be able to end.
    node: Arc<OnceLock<Weak<Node>>>,
    serving: JoinHandle<()>,
}

impl Readiness {
    /// Opens the port, and answers 503.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn listen(address: &str) -> io::Result<Self> {
        let door = Door::new("ready", Bounds::of_metrics(usize::MAX));
        let doorway = Doorway::http1(TcpListener::bind(address).await?, door);
        let node = Arc::new(OnceLock::<Weak<Node>>::new());
        let followed = node.clone();
        let page = move || {
            let node = followed.get().and_then(Weak::upgrade);
            std::future::ready(if node.is_some_and(|node| is_serving(&node)) {
                (StatusCode::OK, "ready\n")
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
            })
        };
        let followed = node.clone();
        let voter = move || {
            let node = followed.get().and_then(Weak::upgrade);
            async move {
                match node {
                    Some(node) if is_serving(&node) && safety::is_caught_up_voter(&node).await => {
                        (StatusCode::OK, "voter\n")
                    }
                    _ => (StatusCode::SERVICE_UNAVAILABLE, "not a voter that has caught up\n"),
                }
            }
        };
        let pages = Router::new().route("/ready", get(page)).route("/voter", get(voter));
        Ok(Self { node, serving: tokio::spawn(serve_pages(doorway, pages, std::future::pending())) })
    }

    /// From here on, answers for this node.
    pub fn follow(&self, server: &Server) {
        self.node.get_or_init(|| Arc::downgrade(&server.node));
    }
}

impl Drop for Readiness {
    fn drop(&mut self) {
        self.serving.abort();
    }
}
