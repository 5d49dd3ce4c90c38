//! Sends appends over one stream, one after the other, so that the cost of a call (headers, routing) is paid only once. While other
//! callers of the client append to the same journal, small requests go with theirs instead (`combine`).
//!
//! Invariants: an appender's stream carries one request at a time, so its requests keep their order however often they are repeated.
//! If the caller does not wait for the answer, the stream is dropped, so an
//! answer is never taken for that of another request. A request is repeated like any other, and never on the stream on which it
//! failed.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::uri::PathAndQuery;
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::attempt::{Failure, bounded, classify, in_newest_epoch, may_change, response};
use super::receipts::Asked;
use super::router::Prefer;
use super::run::{Call, only_attempt};
use super::{Client, ClientError, EPOCH_METADATA, MAX_MESSAGE_BYTES, ledger};
use crate::codec::{Encoded, Frugal};
use crate::reason::Reason;
use crate::v1;

/// With so many streams open, further appenders use separate calls. A connection carries 256 calls, and idle streams must not take them all.
const STREAMS_MAX: usize = 192;

/// A writer with its own stream to the leader of the journal that it last appended to. Made by [`Client::appender`].
#[derive(Debug)]
pub struct Appender {
    client: Client,
    /// The endpoint of the stream.
    endpoint: String,
    stream: Arc<Mutex<Option<AppendStream>>>,
}

#[derive(Debug)]
struct AppendStream {
    requests: mpsc::Sender<Encoded>,
    answers: Streaming<v1::AppendStreamResponse>,
    /// Counts it among the client's streams.
    _open: Arc<()>,
}

impl Client {
    /// Makes a writer that appends one request after the other over one stream, for a caller with many requests.
    pub fn appender(&self) -> Appender {
        Appender { client: self.clone(), endpoint: String::new(), stream: Arc::default() }
    }

    /// Sends requests over one new stream without waiting for their answers, for workloads that track every attempt. `on_result` gets the
    /// result of each, in their order and as [`Client::append_once`] would give it. None is repeated. `timeout` is for all of them together.
    pub async fn append_stream_once(
        &self,
        requests: &[v1::AppendRequest],
        timeout: Duration,
        mut on_result: impl FnMut(Result<v1::AppendResponse, ClientError>),
    ) {
        let deadline = Instant::now() + timeout;
        let journal = requests.first().map(|first| first.journal.as_str());
        let open = |channel, opening: Request<()>| {
            let requests = opening.map(|()| futures::stream::iter(requests.to_vec()));
            async move { ledger(channel).append_stream(requests).await }
        };
        let mut answers = match self.run_once(Call::write(journal).streaming(), (), timeout, open).await {
            Ok(answers) => answers,
            Err(error) => return std::iter::repeat_n(Err(error), requests.len()).for_each(on_result),
        };
        for (request, owed) in requests.iter().zip((1..=requests.len()).rev()) {
            let mut has_ended = true;
            let next = async {
                let answer = answers.message().await?.ok_or_else(stream_ended)?;
                has_ended = false;
                Asked::of(request).check(&request.journal, response(answer)?)
            };
            let answered = bounded(deadline.saturating_duration_since(Instant::now()), next).await;
            let result = in_newest_epoch(answered, &self.shared.epoch).map(|(appended, _)| appended);
            let result = result.map_err(|failure| only_attempt("the stream", failure, true));
            if has_ended {
                // What ends the stream speaks for all requests without an answer.
                return std::iter::repeat_n(result, owed).for_each(on_result);
            }
            on_result(result);
        }
    }
}

impl Appender {
    /// Like [`Client::append`], with the same repetitions and the same errors.
    pub async fn append(&mut self, request: v1::AppendRequest) -> Result<v1::AppendResponse, ClientError> {
        let alone = match self.client.append_combined(request).await {
            ControlFlow::Break(appended) => return Ok(appended),
            ControlFlow::Continue(alone) => alone,
        };
        let shared = &self.client.shared;
        let endpoint = shared.router.choose(Some(&alone.journal), Prefer::Leader, Instant::now());
        if endpoint != self.endpoint || alone.failed.as_ref().is_some_and(|failed| !stays_after(&failed.1)) {
            *self.stream.lock().await = None;
            self.endpoint = endpoint;
        }
        let send = |channel, request| append_over(self.stream.clone(), &shared.streams, channel, request);
        self.client.append_alone(alone, send).await
    }
}

/// Sends over the existing stream or a new one, and waits for the answer. The stream is taken out meanwhile, so it is dropped if
/// the call is cancelled.
async fn append_over(
    stream: Arc<Mutex<Option<AppendStream>>>,
    streams: &Arc<()>,
    channel: Channel,
    request: Request<Encoded>,
) -> Result<Response<v1::AppendResponse>, Status> {
    let mut slot = stream.lock().await;
    if slot.is_none() && Arc::strong_count(streams) > STREAMS_MAX {
        // Boxed, so that other requests do not carry its size.
        return Box::pin(append_by_call(channel, request)).await;
    }
    let (metadata, _, request) = request.into_parts();
    let mut open = match slot.take() {
        Some(open) => open,
        None => AppendStream::open(channel, metadata.get(EPOCH_METADATA), streams.clone()).await?,
    };
    let answer = response(open.ask(request).await?);
    let stays = answer.as_ref().err().is_none_or(|status| stays_after(&classify(status)));
    *slot = stays.then_some(open);
    answer
}

/// Sends a request in a call of its own.
pub(super) async fn append_by_call(
    channel: Channel,
    request: Request<Encoded>,
) -> Result<Response<v1::AppendResponse>, Status> {
    let method = PathAndQuery::from_static("/tercet.v1.Ledger/Append");
    ready(channel).await?.unary(request, method, Frugal::default()).await
}

/// As the generated client does it, which takes no encoded requests.
async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    Ok(grpc)
}

/// Whether the stream is still used after this failure. If another node may succeed, the request is sent there.
fn stays_after(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(refusal, _) if !ends_the_stream(refusal.reason))
}

/// Whether the stream must not be used after this refusal. Either another node may succeed, or the node reads no more after this
/// request. Then the error that ends the stream would be taken for the next request's answer.
fn ends_the_stream(reason: Reason) -> bool {
    may_change(reason) || matches!(reason, Reason::RequestMalformed | Reason::RequestTooLarge)
}

impl AppendStream {
    async fn open(
        channel: Channel,
        epoch: Option<&AsciiMetadataValue>,
        open: Arc<()>,
    ) -> Result<Self, Status> {
        let (requests, receiver) = mpsc::channel(1);
        let mut opening = Request::new(ReceiverStream::new(receiver));
        if let Some(epoch) = epoch {
            opening.metadata_mut().insert(EPOCH_METADATA, epoch.clone());
        }
        let mut grpc = ready(channel).await?;
        let method = PathAndQuery::from_static("/tercet.v1.Ledger/AppendStream");
        let answers = grpc.streaming(opening, method, Frugal::default()).await?.into_inner();
        Ok(Self { requests, answers, _open: open })
    }

    async fn ask(&mut self, request: Encoded) -> Result<v1::AppendStreamResponse, Status> {
        self.requests.send(request).await.map_err(|_| stream_ended())?;
        self.answers.message().await?.ok_or_else(stream_ended)
    }
}

fn stream_ended() -> Status {
    Status::unavailable("the stream of appends has ended")
}
