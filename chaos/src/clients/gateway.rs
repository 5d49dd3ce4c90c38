//! A gRPC proxy in front of the cluster that spoils appends by a script, as load balancers and their timers do by chance.
//!
//! Invariants: every attempt is noted before anything is done with it; a receipt always comes from the real nodes, if only for another request; a late attempt of an
//! earlier script never reaches them.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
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
use tercet_proto::v1::append_stream_response::Result as Outcome;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
pub(super) use tonic::Code;
use tonic::Status;
use tonic::body::Body;
use tonic_types::{ErrorDetails, StatusExt};

use super::TRIES;

/// The flag and the length before a gRPC message.
const PREFIX: usize = 5;
/// How long an attempt among concurrent ones takes at least, so that a client has reason to combine the others.
const LATENCY: Duration = Duration::from_millis(50);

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
    /// It is not forwarded, and gets the answer that was given to [`Gateway::keep`].
    AnswerKept,
}

/// What is done with a call of `AppendMany`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Many {
    /// It is answered with a bare UNIMPLEMENTED.
    #[default]
    Unimplemented,
    /// It is refused as a node would.
    Refuse(Reason),
    /// Each of its requests is an attempt, with its own action and answer.
    Forward,
    /// As `Forward`, and the first answer is missing.
    OmitFirstAnswer,
    /// As `Forward`, and each request gets the answer of the next one.
    RotateAnswers,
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
    actions: VecDeque<Action>,
    attempts: Vec<Attempt>,
    /// The request that this script is for, and those of the scripts before.
    requests: Vec<v1::AppendRequest>,
    /// The requests that are made at once, each with its own actions.
    concurrent: Vec<(v1::AppendRequest, VecDeque<Action>)>,
    many: Many,
    /// How many requests were forwarded from messages with several.
    combined: usize,
    kept: v1::AppendResponse,
}

/// Takes the next action. The last one stays.
fn next(actions: &mut VecDeque<Action>) -> Action {
    let next = if actions.len() > 1 { actions.pop_front() } else { None };
    next.or(actions.front().copied()).unwrap_or(Action::Withhold)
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
        script.concurrent.clear();
        script.many = Many::default();
    }

    /// Treats the attempts of each of these requests by its own actions, however they arrive, and withholds any other request.
    pub(super) fn script_each<'a>(
        &self,
        many: Many,
        requests: impl Iterator<Item = (&'a v1::AppendRequest, &'a [Action])>,
    ) {
        self.script(&v1::AppendRequest::default(), &[Action::Withhold]);
        let mut script = self.shared.script();
        script.many = many;
        for (request, actions) in requests {
            script.requests.push(request.clone());
            script.concurrent.push((request.clone(), actions.iter().copied().collect()));
        }
    }

    /// Sets the answer of [`Action::AnswerKept`].
    pub(super) fn keep(&self, answer: v1::AppendResponse) {
        self.shared.script().kept = answer;
    }

    /// How many requests have arrived in a forwarded `AppendMany` together with others.
    pub(super) fn combined(&self) -> usize {
        self.shared.script().combined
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

    /// The client must see only the losses of the script, and not those of an election or a slow disk behind the gateway. Asking again
    /// is safe, because no case lifts the cause of a refusal while its request is under way.
    async fn forward(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, ClientError> {
        for _ in 1..TRIES {
            match self.upstream.append(request.clone()).await {
                Err(ClientError::Unknown { .. }) => {}
                answered => return answered,
            }
        }
        self.upstream.append(request).await
    }

    /// With the time for which the attempt is held back.
    fn action_for(&self, attempt: Attempt) -> (Action, Duration) {
        let mut script = self.script();
        if let Some((_, actions)) = script.concurrent.iter_mut().find(|(known, _)| *known == attempt.request)
        {
            return (next(actions), LATENCY);
        }
        if script.requests.iter().rev().skip(1).any(|earlier| *earlier == attempt.request) {
            return (Action::Withhold, Duration::ZERO);
        }
        script.attempts.push(attempt);
        (next(&mut script.actions), Duration::ZERO)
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
    let encoded = bytes.get(PREFIX..).unwrap_or_default();
    let epoch = head.headers.get(EPOCH_METADATA).and_then(|epoch| epoch.to_str().ok()?.parse().ok());
    let epoch = epoch.unwrap_or(0);
    let (answered, epoch) = match head.uri.path() {
        "/tercet.v1.Ledger/Append" => {
            let (appended, epoch) =
                append(Attempt { request: decode(encoded)?, epoch }, shared, close).await?;
            (appended.encode_to_vec(), epoch)
        }
        "/tercet.v1.Ledger/AppendMany" => {
            let many = append_many(decode(encoded)?, epoch, shared, close).await?;
            (many.encode_to_vec(), many.answers.iter().map(|one| one.epoch).find(|&epoch| epoch != 0))
        }
        // Field 1 is SERVING.
        "/grpc.health.v1.Health/Check" => (vec![8, 1], None),
        _ => return Err(Status::unimplemented("the gateway forwards only appends")),
    };
    let mut response = message(&answered);
    if let Some(epoch) = epoch {
        response.headers_mut().insert(EPOCH_METADATA, epoch.into());
    }
    Ok(response)
}

fn decode<M: Message + Default>(encoded: &[u8]) -> Result<M, Status> {
    M::decode(encoded).map_err(|error| Status::internal(error.to_string()))
}

fn refused(reason: Reason) -> Status {
    Refusal::new(reason, "", reason.describe()).into_status()
}

async fn append_many(
    asked: v1::AppendManyRequest,
    epoch: u64,
    shared: &Shared,
    close: &Notify,
) -> Result<v1::AppendManyResponse, Status> {
    let many = shared.script().many;
    let omitted = match many {
        Many::Unimplemented => return Err(Status::unimplemented("made by a proxy")),
        Many::Refuse(reason) => return Err(refused(reason)),
        Many::Forward | Many::RotateAnswers => 0,
        Many::OmitFirstAnswer => 1,
    };
    let mut attempts = Vec::new();
    for encoded in &asked.requests {
        attempts.push(Box::pin(append(Attempt { request: decode(encoded)?, epoch }, shared, close)));
    }
    if attempts.len() > 1 {
        shared.script().combined += attempts.len();
    }
    let mut answers: Vec<_> = join_all(attempts).await.into_iter().skip(omitted).map(one_of_many).collect();
    if matches!(many, Many::RotateAnswers) && !answers.is_empty() {
        answers.rotate_left(1);
    }
    Ok(v1::AppendManyResponse { answers })
}

/// What `Append` would have ended with, as an answer of `AppendMany`.
fn one_of_many(answered: Result<Answer, Status>) -> v1::AppendStreamResponse {
    let (outcome, epoch) = match answered {
        Ok((appended, epoch)) => (Outcome::Appended(appended), epoch),
        Err(status) => {
            let (code, message) = (status.code().into(), status.message().to_owned());
            let bare = v1::Refusal { code, message, ..Default::default() };
            (Outcome::Refused(Refusal::from_status(&status).map_or(bare, Refusal::into_message)), None)
        }
    };
    v1::AppendStreamResponse { result: Some(outcome), leader_id: 0, epoch: epoch.unwrap_or(0) }
}

/// Receipts, and the epoch that is named with them.
type Answer = (v1::AppendResponse, Option<u64>);

async fn append(attempt: Attempt, shared: &Shared, close: &Notify) -> Result<Answer, Status> {
    let request = attempt.request.clone();
    let (action, latency) = shared.action_for(attempt);
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
    match action {
        Action::Withhold => return Err(Status::unavailable("upstream connect error")),
        Action::Refuse(reason) => return Err(refused(reason)),
        Action::AnswerKept => return Ok((shared.script().kept.clone(), None)),
        _ => {}
    }
    let answered = match shared.forward(request).await {
        Ok(response) => Ok((response, None)),
        Err(ClientError::Refused(refusal)) => Err(refusal.into_status()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    };
    match action {
        Action::Pass | Action::Withhold | Action::Refuse(_) | Action::AnswerKept => answered,
        Action::InEpoch(epoch) => answered.map(|(response, _)| (response, Some(epoch))),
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
