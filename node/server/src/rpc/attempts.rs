//! Answers calls that a gRPC library or a proxy has sent before, unknown to the application.
//!
//! The application sees only the last attempt's answer, and would take a refusal for that of all attempts. So the layer lies outside all
//! others that refuse. Refusals of single requests within a call are treated by `requests::stream` and `requests::many`.
//!
//! Invariant: a repeated call that writes gets a definite refusal only if every attempt with its content gets it.

use std::task::{Context, Poll};

use futures::TryFutureExt;
use futures::future::MapOk;
use tercet_proto::refusal::Refusal;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{Layer, Service};

use super::guard::act_of;
use crate::access::Act;

/// The headers that count attempts, each with its value in a first attempt: that of gRPC's retry and hedging policies, and Envoy's.
const COUNTERS: [(&str, &str); 2] = [("grpc-previous-rpc-attempts", "0"), ("x-envoy-attempt-count", "1")];

/// Whether a call may have been sent before. A count that cannot be read says that it may.
pub(super) fn is_retry(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, count)| {
        COUNTERS.iter().any(|(counter, first)| name.as_str() == *counter && count != first)
    })
}

fn writes(path: &str) -> bool {
    matches!(act_of(path), Some(Act::Create | Act::Append | Act::Operate | Act::Secure))
        || path == "/tercet.v1.Admin/UseApproval"
}

/// The layer for repeated calls.
#[derive(Clone, Copy)]
pub(super) struct AttemptsLayer;

impl<S> Layer<S> for AttemptsLayer {
    type Service = Attempts<S>;

    fn layer(&self, inner: S) -> Attempts<S> {
        Attempts(inner)
    }
}

/// The services below the layer.
#[derive(Clone)]
pub(super) struct Attempts<S>(S);

impl<S, In, Out> Service<Request<In>> for Attempts<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(Response<Out>) -> Response<Out>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let is_repeated_write = is_retry(request.headers()) && writes(request.uri().path());
        let answer: fn(_) -> _ = if is_repeated_write { for_all_attempts } else { std::convert::identity };
        self.0.call(request).map_ok(answer)
    }
}

/// A refusal of a whole call is in the response's headers. The others, such as the leader's name, stay.
fn for_all_attempts<B>(mut response: Response<B>) -> Response<B> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let Some(refusal) = Refusal::from_status(&status) else { return response };
    if let Err(status) = refusal.after_unknown_attempt().into_status().add_header(response.headers_mut()) {
        tracing::error!(%status, "a refusal does not fit into headers");
    }
    response
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tercet_proto::reason::Reason;
    use tower::{ServiceExt, service_fn};

    use super::*;

    #[tokio::test]
    async fn a_repeated_write_is_refused_only_with_what_holds_for_every_attempt() {
        let (grpc, envoy, unknown) = (COUNTERS[0].0, COUNTERS[1].0, Reason::OutcomeUnknown);
        let cases = [
            ("Ledger/Append", (grpc, "1"), Reason::NoLeader, unknown),
            ("Ledger/Append", (grpc, "x"), Reason::LimitExceeded, unknown),
            ("Ledger/Append", (envoy, "2"), Reason::PermissionDenied, unknown),
            ("Ledger/AppendStream", (grpc, "4"), Reason::Fenced, unknown),
            ("Ledger/CreateJournal", (grpc, "1"), Reason::Overloaded, unknown),
            ("Admin/SetAccess", (grpc, "1"), Reason::AccessRefused, unknown),
            ("Admin/Takeover", (grpc, "1"), Reason::ShuttingDown, unknown),
            ("Admin/UseApproval", (grpc, "1"), Reason::RateLimited, unknown),
            ("Ledger/Append", (grpc, "1"), Reason::KeyConflict, Reason::KeyConflict),
            ("Ledger/Append", (grpc, "1"), Reason::Unbalanced, Reason::Unbalanced),
            ("Ledger/Append", (grpc, "0"), Reason::NoLeader, Reason::NoLeader),
            ("Ledger/Append", (envoy, "1"), Reason::NoLeader, Reason::NoLeader),
            ("Ledger/GetEntry", (grpc, "1"), Reason::NoLeader, Reason::NoLeader),
        ];
        for (method, (counter, count), refused, heard) in cases {
            let refuse = service_fn(|_: Request<()>| async move {
                Ok::<Response<()>, Infallible>(Refusal::new(refused, "key", "why").into_status().into_http())
            });
            let request = Request::post(format!("/tercet.v1.{method}")).header(counter, count).body(());
            let Ok(response) = AttemptsLayer.layer(refuse).oneshot(request.expect("a request")).await;
            let status = Status::from_header_map(response.headers()).expect("a status");
            let reason = Refusal::from_status(&status).map(|refusal| refusal.reason);
            assert_eq!(
                (reason, status.code()),
                (Some(heard), heard.grpc_code()),
                "{method}, {counter}: {count}"
            );
        }
    }
}
