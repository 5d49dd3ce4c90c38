//! Counts the calls that a node refuses to clients, by reason.
//!
//! Invariants: the layer lies outside all others, so it sees their refusals, too; a call is counted by the node that the client has asked,
//! and not by the one that it is forwarded to.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{Join, Map, Ready, join, ready};
use tercet_proto::refusal::Refusal;
use tonic::Status;
use tonic::codegen::http::Response;
use tower::{Layer, Service};

use crate::node::Node;

/// The layer. None: it counts nothing.
#[derive(Clone)]
pub(super) struct RefusalsLayer(pub(super) Option<Arc<Node>>);

impl<S> Layer<S> for RefusalsLayer {
    type Service = Refusals<S>;

    fn layer(&self, inner: S) -> Refusals<S> {
        Refusals { inner, node: self.0.clone() }
    }
}

/// The services below the layer.
#[derive(Clone)]
pub(super) struct Refusals<S> {
    inner: S,
    node: Option<Arc<Node>>,
}

/// The node travels beside the inner future, because a closure that captures it would have an unnameable type.
type Counting<F, T> = Map<Join<F, Ready<Option<Arc<Node>>>>, fn((T, Option<Arc<Node>>)) -> T>;

impl<S: Service<R, Response = Response<B>>, R, B> Service<R> for Refusals<S> {
    type Response = Response<B>;
    type Error = S::Error;
    type Future = Counting<S::Future, Result<Response<B>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        join(self.inner.call(request), ready(self.node.clone())).map(count as fn(_) -> _)
    }
}

fn count<B, E>((answer, node): (Result<Response<B>, E>, Option<Arc<Node>>)) -> Result<Response<B>, E> {
    // An answer that is no refusal has its status in the trailers.
    if let (Ok(response), Some(node)) = (&answer, node)
        && let Some(status) = Status::from_header_map(response.headers())
        && let Some(refusal) = Refusal::from_status(&status)
    {
        node.metrics.refused(refusal.reason);
    }
    answer
}
