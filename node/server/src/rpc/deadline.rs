//! Answers DEADLINE_EXCEEDED when a call's deadline passes before its answer begins. tonic would answer CANCELLED.
//!
//! The layer needs no timer. tonic's own lies outside all layers and is set later, and when it fires, the layers are polled first.
//!
//! Invariant: an answer that is ready is given, however late.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::Instant;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{Layer, Service};

use super::refuse;

/// The value of the header `grpc-timeout`: up to eight digits, and a unit.
fn parse_timeout(value: &str) -> Option<Duration> {
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// The deadline of a call that begins now.
pub(super) fn deadline_in(headers: &HeaderMap) -> Option<Instant> {
    Instant::now().checked_add(parse_timeout(headers.get("grpc-timeout")?.to_str().ok()?)?)
}

/// The layer for deadlines.
#[derive(Clone, Copy)]
pub(super) struct DeadlineLayer {
    /// Whether this is the port for nodes. They take an expired call for one without an answer, so it gets no reason.
    pub(super) is_peers: bool,
}

impl<S> Layer<S> for DeadlineLayer {
    type Service = Deadlines<S>;

    fn layer(&self, inner: S) -> Deadlines<S> {
        Deadlines { inner, is_peers: self.is_peers }
    }
}

/// The services below the layer.
#[derive(Clone)]
pub(super) struct Deadlines<S> {
    inner: S,
    is_peers: bool,
}

impl<S, In, Out: Default> Service<Request<In>> for Deadlines<S>
where
    S: Service<Request<In>, Response = Response<Out>, Future: Unpin>,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = InTime<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let deadline = if self.is_peers { None } else { deadline_in(request.headers()) };
        InTime { answer: self.inner.call(request), deadline }
    }
}

/// An answer, or the refusal at the deadline.
pub(super) struct InTime<F> {
    answer: F,
    deadline: Option<Instant>,
}

impl<F, B: Default, E> Future for InTime<F>
where
    F: Future<Output = Result<Response<B>, E>> + Unpin,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let polled = Pin::new(&mut self.answer).poll(context);
        if polled.is_ready() || self.deadline.is_none_or(|deadline| Instant::now() < deadline) {
            return polled;
        }
        let why = "the deadline has passed; what was asked for may have been carried out";
        Poll::Ready(Ok(refuse(Refusal::new(Reason::DeadlineExceeded, "", why)).into_http()))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::FutureExt;
    use tonic::{Code, Status};
    use tower::service_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_at_its_deadline_and_not_before() {
        for (timeout, ms) in
            [("1H", 3_600_000), ("2M", 120_000), ("3S", 3_000), ("40m", 40), ("5000u", 5), ("6000000n", 6)]
        {
            let silent =
                service_fn(|_: Request<()>| std::future::pending::<Result<Response<()>, Infallible>>());
            let request = Request::post("/").header("grpc-timeout", timeout).body(()).expect("a request");
            let mut call = DeadlineLayer { is_peers: false }.layer(silent).call(request);
            tokio::time::advance(Duration::from_millis(ms - 1)).await;
            assert!((&mut call).now_or_never().is_none(), "{timeout}");
            tokio::time::advance(Duration::from_millis(1)).await;
            let Ok(response) = call.now_or_never().expect("an answer");
            let status = Status::from_header_map(response.headers()).expect("a status");
            assert_eq!(status.code(), Code::DeadlineExceeded, "{timeout}");
        }
        for wrong in ["", "S", "1", "1s", "123456789S", "-1S"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
