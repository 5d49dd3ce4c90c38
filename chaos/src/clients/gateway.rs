//! A gRPC proxy in front of the cluster that spoils appends by a script, as load balancers and their timers do by chance.
//!
//! Invariants: every attempt is noted before anything is done with it; a receipt always comes from the real nodes; a late attempt of an
//! earlier script never reaches them.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use prost::Message;
use tercet_proto::client::{Client, ClientError, EPOCH_METADATA};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
pub(super) use tonic::Code;
use tonic::Status;
use tonic::body::Body;
use tonic_types::{ErrorDetails, StatusExt};

/// The flag and the length before a gRPC message.
const PREFIX: usize = 5;

/// What is done with one attempt.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// It is forwarded, and so is its answer.
    Pass,
    /// As `Pass`, and the answer names this epoch.
    InEpoch(u64),
    /// It is booked, and the connection is closed.
    BookAndClose,
    /// It is booked, and never answered.
    BookAndStall,
    /// It is booked, and answered with this code alone.
    BookAndFail(Code),
    /// It is booked, and answered with an `ErrorInfo` of this domain and reason.
    BookAndName(&'static str, &'static str),
    /// It is not forwarded, and answered with a bare UNAVAILABLE.
    Withhold,
    /// It is not forwarded, and refused as a node would.
    Refuse(Reason),
}

/// An attempt as it has arrived.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub(super) request: v1::AppendRequest,
    /// Its `tercet-epoch`; 0: none.
    pub(super) epoch: u64,
}

#[derive(Debug, Default)]
struct Script {
    /// The last one stays.
    actions: VecDeque<Action>,
    attempts: Vec<Attempt>,
    /// The request that this script is for, and those of the scripts before.
    requests: Vec<v1::AppendRequest>,
}

#[derive(Debug)]
struct Shared {
    upstream: Client,
    script: Mutex<Script>,
}

/// See the module's description. It listens on loopback, without TLS, until it is dropped.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) address: SocketAddr,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Gateway {
    pub(super) async fn start(upstream: Client) -> std::io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared { upstream, script: Mutex::default() });
        let serving = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, Arc::clone(&serving)));
            }
        });
        Ok(Self { address, shared, task })
    }

    /// Treats the attempts of the next call by these actions, and all further ones by the last.
    pub(super) fn script(&self, request: &v1::AppendRequest, actions: &[Action]) {
        let mut script = self.shared.script();
        script.actions = actions.iter().copied().collect();
        script.attempts.clear();
        script.requests.retain(|earlier| earlier != request);
        script.requests.push(request.clone());
    }

    /// The attempts since the script began.
    pub(super) fn attempts(&self) -> Vec<Attempt> {
        self.shared.script().attempts.clone()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn action_for(&self, attempt: Attempt) -> Action {
        let mut script = self.script();
        if script.requests.iter().rev().skip(1).any(|earlier| *earlier == attempt.request) {
            return Action::Withhold;
        }
        script.attempts.push(attempt);
        let next = if script.actions.len() > 1 { script.actions.pop_front() } else { None };
        next.or(script.actions.front().copied()).unwrap_or(Action::Withhold)
    }
}

async fn serve(stream: TcpStream, shared: Arc<Shared>) {
    // A failure costs speed only.
    let _ = stream.set_nodelay(true);
    let close = Arc::new(Notify::new());
    let closing = Arc::clone(&close);
    let service = tower::service_fn(move |request: Request<_>| {
        let (shared, close) = (Arc::clone(&shared), Arc::clone(&closing));
        let request = request.map(Body::new);
        async move {
            Ok::<_, Infallible>(answer(request, &shared, &close).await.unwrap_or_else(Status::into_http))
        }
    });
    let server = auto::Builder::new(TokioExecutor::new()).http2_only();
    tokio::select! {
        _ = server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service)) => {}
        () = close.notified() => {}
    }
}

async fn answer(request: Request<Body>, shared: &Shared, close: &Notify) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let bytes = body.collect().await?.to_bytes();
    match head.uri.path() {
        "/tercet.v1.Ledger/Append" => {}
        // Field 1 is SERVING.
        "/grpc.health.v1.Health/Check" => return Ok(message(&[8, 1])),
        _ => return Err(Status::unimplemented("the gateway forwards only appends")),
    }
    let request = v1::AppendRequest::decode(bytes.get(PREFIX..).unwrap_or_default())
        .map_err(|error| Status::internal(error.to_string()))?;
    let epoch = head.headers.get(EPOCH_METADATA).and_then(|epoch| epoch.to_str().ok()?.parse().ok());
    let action = shared.action_for(Attempt { request: request.clone(), epoch: epoch.unwrap_or(0) });
    match action {
        Action::Withhold => return Err(Status::unavailable("upstream connect error")),
        Action::Refuse(reason) => return Err(Refusal::new(reason, "", reason.describe()).into_status()),
        _ => {}
    }
    let answered = match shared.upstream.append(request).await {
        Ok(response) => Ok(message(&response.encode_to_vec())),
        Err(ClientError::Refused(refusal)) => Err(refusal.into_status()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    };
    match action {
        Action::Pass | Action::Withhold | Action::Refuse(_) => answered,
        Action::InEpoch(epoch) => answered.map(|mut response| {
            response.headers_mut().insert(EPOCH_METADATA, epoch.into());
            response
        }),
        Action::BookAndClose => {
            close.notify_one();
            std::future::pending().await
        }
        Action::BookAndStall => std::future::pending().await,
        Action::BookAndFail(code) => Err(Status::new(code, "made by a proxy")),
        Action::BookAndName(domain, reason) => {
            let details = ErrorDetails::with_error_info(reason, domain, HashMap::new());
            Err(Status::with_error_details(Code::InvalidArgument, "made by a proxy", details))
        }
    }
}

/// The successful answer with this encoded message.
fn message(encoded: &[u8]) -> Response<Body> {
    let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX).to_be_bytes();
    let framed = Bytes::from([&[0][..], &length[..], encoded].concat());
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(framed).with_trailers(std::future::ready(Some(Ok(trailers))));
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    response
}
