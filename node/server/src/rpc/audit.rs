//! Writes the journal `_audit`; `crate::audit` says what is in it.
//!
//! Invariants: no operation begins before its intent is placed, except a takeover, which begins where nothing can be placed; a caller hears of
//! the outcome after it has been written, or cannot be; a node without TLS writes nothing, because it does not know who calls.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost::Message;
use serde_json::{Value, json};
use tercet_proto::canonical::sha256;
use tercet_proto::client::APPROVAL_METADATA;
use tercet_proto::reason::{Outcome, Reason};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::{Code, Status};
use tower::Service;

use super::approve::{Attempt, Turn};
use super::record::{PAYLOAD_BYTES_MAX, append};
use super::{approve, refuse};
use crate::approval::Call;
use crate::audit::{END, JOURNAL, Numbers};
use crate::clock::now_us;
use crate::data_dir::hex;
use crate::node::Node;

/// Refused callers are told at most this often.
const TELL: Duration = Duration::from_secs(10);
/// gRPC's frame header: a flag and a length.
const FRAME_HEADER_BYTES: usize = 5;
/// A longer request is told by its hash. With an approval it still fits into an entry's payload.
const REQUEST_BYTES_MAX: usize = 48 << 10;
/// Readers are told this often.
const TELL_READS: Duration = Duration::from_secs(600);
/// How long a node that stops, or has refused a takeover, tries to tell so.
const LAST_WORD: Duration = Duration::from_millis(500);
/// How long one that has taken over does.
const LEDGER_PATIENCE: Duration = Duration::from_secs(30);

/// An operation that is written down.
struct Operation {
    call: Call,
    /// Whether its intent can be written before.
    has_intent: bool,
    /// Whether it belongs to an operation that has begun, and was approved with it.
    is_continued: bool,
}

impl Operation {
    /// Describes a call. None: it changes nothing by itself, or belongs to an operation that has been written down.
    ///
    /// # Errors
    /// The request cannot be read, so nobody knows what it would do.
    fn of(node: &Node, method: &str, message: &[u8]) -> Result<Option<Self>, String> {
        let unreadable = |error: prost::DecodeError| error.to_string();
        let is_continued = match method {
            "TransferLeader"
                if v1::TransferLeaderRequest::decode(message).map_err(unreadable)?.check_only =>
            {
                return Ok(None);
            }
            "SetOperation" => {
                let request = v1::SetOperationRequest::decode(message).map_err(unreadable)?;
                // With another text it would be another operation: a drill needs an approval, and a switchover does not.
                let is_running = node
                    .operation()
                    .is_some_and(|running| running.id == request.id && running.what == request.what);
                if is_running && request.lasts_ms > 0 && request.preference.is_none() {
                    return Ok(None);
                }
                is_running
            }
            // A drill's faults belong to its operation, and nodes that are cut off could write nothing. An approval is an entry itself.
            "InjectFault" | "HealFaults" | "ReloadCertificates" | "UseApproval" => return Ok(None),
            _ => false,
        };
        let has_intent = !matches!(method, "Takeover" | "AbortTakeover");
        let call = Call::of(method, message).map_err(|error| error.to_string())?;
        Ok(Some(Self { call, has_intent, is_continued }))
    }

    /// What the audit says of it.
    fn told(&self, message: &[u8]) -> Value {
        let mut told =
            json!({ "call": self.call.call, "request": bounded(&self.call.request, REQUEST_BYTES_MAX) });
        let approval =
            (self.call.call == "Takeover").then(|| v1::TakeoverRequest::decode(message).ok()?.approval);
        if let Some(approval) = approval.flatten() {
            let room = PAYLOAD_BYTES_MAX.saturating_sub(told.to_string().len());
            told["approval"] = bounded(&approve::told(&approval), room);
        }
        told
    }
}

/// The only message of a request. The service reads the first one, so there must be no other that is judged in its place.
fn unframed(body: &Bytes) -> Option<Bytes> {
    let (header, message) = body.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
    let is_alone = header[0] == 0 && u32::try_from(message.len()) == Ok(length);
    is_alone.then(|| body.slice(FRAME_HEADER_BYTES..))
}

/// A value, or its hash if it is too long: an entry that is too large would not be written at all.
fn bounded(value: &Value, bytes_max: usize) -> Value {
    let text = value.to_string();
    if text.len() <= bytes_max {
        return value.clone();
    }
    json!({ "bytes": text.len(), "sha256": hex(&sha256(text.as_bytes())) })
}

/// Carries out an operator's call, and writes down what it was and how it ended.
///
/// Regression: when the caller gave up while the intent was being written, its number was used again for the next one, which was refused
/// for that. From then on the node carried out no operator's call. So this runs in its own task: the operation goes on without its caller,
/// and its outcome is written, too.
pub(super) async fn carry_out<S>(
    node: Arc<Node>,
    author: Option<Arc<str>>,
    request: Request<Body>,
    service: S,
) -> Result<Response<Body>, Infallible>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Send + 'static,
    S::Future: Send,
{
    let done = tokio::spawn(carry_out_alone(node, author, request, service)).await;
    done.unwrap_or_else(|error| {
        Ok(refuse(Refusal::new(Reason::OutcomeUnknown, "", format!("the call's task ended: {error}")))
            .into_http())
    })
}

async fn carry_out_alone<S>(
    node: Arc<Node>,
    author: Option<Arc<str>>,
    request: Request<Body>,
    mut service: S,
) -> Result<Response<Body>, Infallible>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let (parts, body) = request.into_parts();
    let message = match body.collect().await {
        Ok(whole) => whole.to_bytes(),
        Err(status) => return Ok(status.into_http()),
    };
    let method = parts.uri.path().rsplit('/').next().unwrap_or_default();
    let malformed = |why: String| Ok(refuse(Refusal::new(Reason::RequestMalformed, "", why)).into_http());
    let Some(asked) = unframed(&message) else {
        return malformed("the request is not one message without compression".into());
    };
    let operation = match Operation::of(&node, method, &asked) {
        Ok(operation) => operation,
        Err(why) => return malformed(why),
    };
    let approval =
        parts.headers.get(APPROVAL_METADATA).and_then(|nonce| nonce.to_str().ok()).map(str::to_owned);
    let mut attempt = Attempt::of(&parts.headers, &asked, now_us());
    let request = Request::from_parts(parts, Body::new(Full::new(message)));
    let Some(operation) = operation else {
        return service.call(request).await;
    };
    let mut told = operation.told(&asked);
    let intent = match operation.has_intent {
        true => match write(&node, author.clone(), &told).await {
            Ok(key) => Some(key),
            Err(status) => return Ok(unwritten(&status).into_http()),
        },
        false => None,
    };
    let approved = match &intent {
        Some(key) if !operation.is_continued => {
            attempt.operation.clone_from(key);
            approve::ensure(&node, author.as_ref(), approval.as_deref(), &operation.call, &attempt).await
        }
        // A takeover's own service looks at its approval.
        _ => Ok(Turn::Free),
    };
    let (response, more) = match approved {
        Ok(Turn::Free) => (service.call(request).await?, None),
        Ok(Turn::First) => approve::keep_answer(service.call(request).await?).await,
        Ok(Turn::Repeats { operation, answer }) => (answer, Some(("repeats", operation))),
        Err(status) => (status.into_http(), None),
    };
    let mut outcome = outcome_of(response.headers());
    if let Some((field, value)) = more {
        outcome[field] = value.into();
    }
    let written = match intent {
        Some(key) => append(&node, author, format!("{key}{END}"), &outcome).await.map(drop),
        None => {
            if let (Value::Object(told), Value::Object(outcome)) = (&mut told, outcome) {
                told.extend(outcome);
            }
            let is_led = told["outcome"] == "done";
            let written = write(&node, author, &told);
            // Nobody should wait for a journal that probably nobody leads.
            let patience = if is_led { LEDGER_PATIENCE } else { LAST_WORD };
            let late = |_| Err(Status::deadline_exceeded("nobody leads group 0 now"));
            timeout(patience, written).await.unwrap_or_else(late).map(drop)
        }
    };
    if let Err(status) = written {
        let why = format!("the outcome of {} is not in {JOURNAL}: {}", operation.call.call, status.message());
        node.event(0, "audit_incomplete", why);
    }
    Ok(response)
}

/// Records a change that cannot fail and needs no approval: its intent before `change` runs, and its outcome afterwards.
pub(super) async fn record_change<T>(
    node: &Node,
    author: Arc<str>,
    (call, request): (&str, Value),
    change: impl Future<Output = T>,
) -> Result<T, Status> {
    let intent = json!({ "call": call, "request": request });
    let key = write(node, Some(author.clone()), &intent).await.map_err(|status| unwritten(&status))?;
    let done = change.await;
    let outcome = json!({ "outcome": "done" });
    if let Err(status) = append(node, Some(author), format!("{key}{END}"), &outcome).await {
        let why = format!("the outcome of {call} is not in {JOURNAL}: {}", status.message());
        node.event(0, "audit_incomplete", why);
    }
    Ok(done)
}

fn unwritten(status: &Status) -> Status {
    let why = format!("{JOURNAL} takes no entry, so nothing was done: {}", status.message());
    refuse(Refusal::new(Reason::NoLeader, "", why))
}

/// How a call has ended, by the headers of its answer: a unary call that fails has its status there.
fn outcome_of(headers: &HeaderMap) -> Value {
    let Some(status) = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok) else {
        return json!({ "outcome": "done" });
    };
    let Some(refusal) = Refusal::from_status(&status) else {
        return json!({ "outcome": "unknown", "why": status.message() });
    };
    let outcome = if refusal.reason.outcome() == Outcome::Unknown { "unknown" } else { "refused" };
    json!({ "outcome": outcome, "reason": refusal.reason.as_str(), "why": refusal.to_string() })
}

/// Writes an entry with this node's next number. Returns its key.
async fn write(node: &Node, author: Option<Arc<str>>, told: &Value) -> Result<String, Status> {
    let mut numbers = node.audit.numbers.lock().await;
    let process = node.identity.process();
    let key = |number| format!("{}/{:016x}/{}/{number}", node.id(), process.incarnation, process.start);
    write_next(&mut numbers, |number| append(node, author.clone(), key(number), told)).await.map(key)
}

/// Writes an entry with the first number that no other entry has, and returns the number. `append` returns whether the same entry was there
/// already.
///
/// If the outcome is unknown, the next entry tries the same number: the log gives it to one of them.
async fn write_next<F>(numbers: &mut Numbers, append: impl Fn(u64) -> F) -> Result<u64, Status>
where
    F: Future<Output = Result<bool, Status>>,
{
    loop {
        let number = numbers.last + 1;
        // It stays in doubt if the caller gives up meanwhile.
        let was_in_doubt = std::mem::replace(&mut numbers.is_next_in_doubt, true);
        let is_ours = match append(number).await {
            // An earlier entry may have said the same, perhaps for somebody else.
            Ok(was_there) => !(was_there && was_in_doubt),
            Err(status) => match Refusal::from_status(&status).map(|refusal| refusal.reason) {
                Some(Reason::KeyConflict) => false,
                reason => {
                    let is_definite = reason.is_some_and(|reason| reason.outcome() == Outcome::Definite);
                    numbers.is_next_in_doubt = was_in_doubt || !is_definite;
                    return Err(status);
                }
            },
        };
        *numbers = Numbers { last: number, is_next_in_doubt: false };
        if is_ours {
            return Ok(number);
        }
    }
}

/// Tells that this node has started, and from then on who is refused and who reads, until it stops.
pub(super) async fn keep(node: Arc<Node>) {
    let mut stopping = node.stopping.clone();
    let mut owed = VecDeque::from([json!({ "event": "started", "version": env!("CARGO_PKG_VERSION") })]);
    let mut news = News::new(&node);
    loop {
        let is_stopping = timeout(TELL, stopping.wait_for(|stop| *stop)).await.is_ok();
        if is_stopping {
            owed.extend(news.gather(&node, true));
            owed.push_back(json!({ "event": "stopping" }));
            // Whether it can be told or not, the node stops.
            drop(timeout(LAST_WORD, tell(&node, &mut owed)).await);
            return;
        }
        if owed.is_empty() {
            owed.extend(news.gather(&node, false));
        }
        tell(&node, &mut owed).await;
    }
}

/// Writes what is owed, in order, until the journal takes no more.
async fn tell(node: &Node, owed: &mut VecDeque<Value>) {
    // Strangers must not use up what is kept for operators.
    while let Some(told) = owed.front().filter(|_| node.room().why_not(node.log()).is_none()) {
        if let Err(status) = write(node, None, told).await {
            return tracing::debug!(%status, "the journal of the audit takes no entry yet");
        }
        owed.pop_front();
    }
}

/// What has been told already.
struct News {
    strangers: u64,
    serial: Option<String>,
    reads: Instant,
}

impl News {
    fn new(node: &Node) -> Self {
        Self { strangers: 0, serial: Self::serial(node), reads: Instant::now() }
    }

    fn serial(node: &Node) -> Option<String> {
        node.identity.certs().map(|certs| certs.current().subject.serial.clone())
    }

    /// What has happened since the last time. Who reads is told seldom, and at the end.
    fn gather(&mut self, node: &Node, is_end: bool) -> impl Iterator<Item = Value> + use<> {
        let doors = [&node.doors.client, &node.doors.peer];
        let strangers = doors.iter().map(|door| door.counts.refused_tls.count.load(Ordering::Relaxed)).sum();
        let refused = node.audit.take_refused(strangers - self.strangers);
        self.strangers = strangers;
        let serial = Self::serial(node);
        let renewed =
            (serial != self.serial).then(|| json!({ "event": "certificate replaced", "serial": serial }));
        self.serial = serial;
        let is_due = is_end || self.reads.elapsed() >= TELL_READS;
        let reads = is_due.then(|| {
            self.reads = Instant::now();
            node.audit.take_reads()
        });
        [refused, renewed, reads.flatten(), node.audit.take_log_reads(is_due)].into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_one_message() {
        let body = |bytes: &[u8]| unframed(&Bytes::copy_from_slice(bytes));
        assert_eq!(body(&[0, 0, 0, 0, 2, 8, 1]).as_deref(), Some([8, 1].as_slice()));
        assert_eq!(body(&[0, 0, 0, 0, 0]).as_deref(), Some([].as_slice()));
        for wrong in [
            &[][..],
            &[0, 0, 0, 0],
            &[1, 0, 0, 0, 2, 8, 1],
            &[0, 0, 0, 0, 2, 8],
            &[0, 0, 0, 0, 2, 8, 1, 8, 2],
        ] {
            assert_eq!(body(wrong), None, "{wrong:?}");
        }
    }

    /// Regression: a number counted as used if nobody knew whether its entry was written. When a new leader's log had replaced that entry,
    /// `tercet audit verify` reported it as missing for ever, as if somebody had deleted it.
    #[tokio::test]
    async fn a_number_is_used_by_the_entry_that_the_log_holds() {
        let unknown = || Status::from(Refusal::new(Reason::OutcomeUnknown, "", "cut off"));
        let taken = || Status::from(Refusal::new(Reason::KeyConflict, "key", "another entry has it"));
        let mut numbers = Numbers { last: 6, is_next_in_doubt: false };
        assert!(write_next(&mut numbers, async |_| Err(unknown())).await.is_err());
        assert!(numbers.is_next_in_doubt);
        // Another leader's log has replaced it.
        assert_eq!(write_next(&mut numbers, async |_| Ok(false)).await.ok(), Some(7));

        // This time it was written after all, with other words or with the same.
        for answer in [Err(taken()), Ok(true)] {
            let next = numbers.last + 1;
            assert!(write_next(&mut numbers, async |_| Err(unknown())).await.is_err());
            let log = async |number| if number == next { answer.clone() } else { Ok(false) };
            assert_eq!(write_next(&mut numbers, log).await.ok(), Some(next + 1));
        }
        // The node itself sends a request again when leadership moves.
        assert_eq!(write_next(&mut numbers, async |_| Ok(true)).await.ok(), Some(12));
        assert!(!numbers.is_next_in_doubt);
    }

    #[test]
    fn an_outcome_is_what_the_caller_hears() {
        let headers =
            |reason| refuse(Refusal::new(reason, "node", "why")).into_http::<Body>().headers().clone();
        assert_eq!(outcome_of(&HeaderMap::new()), json!({ "outcome": "done" }));
        assert_eq!(outcome_of(&headers(Reason::MemberRefused))["outcome"], "refused");
        assert_eq!(outcome_of(&headers(Reason::MemberRefused))["reason"], "MEMBER_REFUSED");
        assert_eq!(outcome_of(&headers(Reason::OutcomeUnknown))["outcome"], "unknown");
    }
}
