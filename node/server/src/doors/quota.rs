//! Lets reads reserve threads and memory through their caller's connection.

use std::sync::Arc;

use futures::future::BoxFuture;
use tercet_proto::tls::Who;
use tercet_service::quota::{Full, Held, Quota};

use super::Connection;

impl Quota for Connection {
    fn caller(&self) -> Option<&Who> {
        Self::caller(self)
    }

    fn author(&self) -> Option<Arc<str>> {
        Self::author(self)
    }

    fn tail(&self) -> Result<Held, Full> {
        Self::tail(self)
    }

    fn worker(&self) -> BoxFuture<'_, Result<Held, Full>> {
        Box::pin(Self::worker(self))
    }

    fn answer_bytes(&self, count: u32) -> BoxFuture<'_, Result<Held, Full>> {
        Box::pin(Self::answer_bytes(self, count))
    }

    fn spare_answer_bytes(&self, count: u32) -> Option<Held> {
        Self::spare_answer_bytes(self, count)
    }
}
