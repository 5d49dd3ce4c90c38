//! The attempts at one approved call, each an entry of `_audit` with the next number.
//!
//! Invariants: an attempt begins only after the one before has failed, or has ended with its node; a call that has succeeded is never carried
//! out again; who asks again meanwhile, or within the same use of the approval, gets the first answer; who has waited for an attempt never
//! begins one, because its caller may have gone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tercet_proto::canonical::sha256;
use tercet_proto::client::APPROVAL_USE_METADATA;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, header};
use tonic::{Code, Status};

use crate::approval::DONE;
use crate::audit::END;
use crate::clock::now_us;
use crate::data_dir::{hex, unhex};
use crate::node::Node;
use crate::rpc::record::{append, entry};
use crate::rpc::refuse;

/// No call takes longer. After this time one without an outcome has ended with its node.
const CALL_LASTS_US: i64 = 60_000_000;
/// How often somebody who waits looks for the outcome.
const LOOK: Duration = Duration::from_millis(100);
/// The largest answer that is kept. In hex it fits into an entry.
const ANSWER_BYTES_MAX: usize = 28 << 10;
const USE_BYTES_MAX: usize = 64;

/// A call as it has arrived.
pub(in crate::rpc) struct Attempt {
    /// The key of its intent.
    pub(in crate::rpc) operation: String,
    /// The SHA-256 of its request, which has more than was approved: the number of a drill, for example.
    request: String,
    /// What the caller calls this use of the approval.
    this_use: Option<String>,
    arrived_us: i64,
}

/// What becomes of a call.
pub(in crate::rpc) enum Turn {
    /// It needs no approval, and is carried out.
    Free,
    /// It is carried out, and its answer is kept.
    First,
    /// Another operation has done it.
    Repeats { operation: String, answer: Response<Body> },
}

/// An entry of the audit: when it was written, and what it tells.
type Entry = (i64, Value);

/// What follows from the last attempt.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Begin,
    Wait,
    Answer(Vec<u8>),
    Refuse(Refusal),
}

impl Attempt {
    pub(in crate::rpc) fn of(headers: &HeaderMap, request: &[u8], arrived_us: i64) -> Self {
        let this_use = headers.get(APPROVAL_USE_METADATA).and_then(|text| text.to_str().ok());
        let this_use = this_use.filter(|text| (1..=USE_BYTES_MAX).contains(&text.len())).map(str::to_owned);
        Self { operation: String::new(), request: hex(&sha256(request)), this_use, arrived_us }
    }

    /// Notes that the approved call with this key begins now, or finds its answer.
    ///
    /// # Errors
    /// APPROVAL_NEEDED: it was done. The refusal of the attempt that this one has waited for. The audit cannot be read or written.
    pub(super) async fn begin(
        &self,
        node: &Node,
        author: Option<&Arc<str>>,
        approved: &str,
    ) -> Result<Turn, Status> {
        let noted = json!({ "operation": self.operation, "request": self.request, "use": self.this_use });
        loop {
            let (number, last) =
                last_of(|number| async move { entry(node, &format!("{approved}/{number}")).await }).await?;
            if let Some(last) = last
                && let Some(turn) = self.after(node, &last).await?
            {
                return Ok(turn);
            }
            match append(node, author.cloned(), format!("{approved}/{}", number + 1), &noted).await {
                Err(status) if status.code() == Code::AlreadyExists => {}
                noted => return noted.map(|_| Turn::First),
            }
        }
    }

    /// Waits for the outcome of the last attempt. None: the next one may begin.
    async fn after(&self, node: &Node, last: &Entry) -> Result<Option<Turn>, Status> {
        let operation = last.1["operation"].as_str().unwrap_or_default().to_owned();
        let (mut stopping, mut has_waited) = (node.stopping.clone(), false);
        loop {
            let ended = match entry(node, &format!("{operation}{END}")).await {
                // The call itself may have moved the leadership.
                Err(_) if has_waited => None,
                read => read?,
            };
            match self.judge(last, ended.as_ref(), has_waited, now_us()) {
                Verdict::Begin => return Ok(None),
                Verdict::Answer(body) => {
                    return Ok(Some(Turn::Repeats { operation, answer: answer(body.into()) }));
                }
                Verdict::Refuse(refusal) => return Err(refuse(refusal)),
                Verdict::Wait => has_waited = true,
            }
            if timeout(LOOK, stopping.wait_for(|stop| *stop)).await.is_ok() {
                return Err(refuse(unknown(&operation)));
            }
        }
    }

    fn judge(
        &self,
        (began_us, last): &Entry,
        ended: Option<&Entry>,
        has_waited: bool,
        now_us: i64,
    ) -> Verdict {
        let operation = last["operation"].as_str().unwrap_or_default();
        let failed = |refusal| if has_waited { Verdict::Refuse(refusal) } else { Verdict::Begin };
        let Some((ended_us, ended)) = ended else {
            let is_over = now_us.saturating_sub(*began_us) > CALL_LASTS_US;
            return if is_over { failed(unknown(operation)) } else { Verdict::Wait };
        };
        let text = |field: &str| ended[field].as_str();
        if matches!(text("outcome"), Some("refused" | "unknown")) {
            let said = text("reason").and_then(Reason::parse).zip(text("why"));
            return failed(
                said.map_or_else(|| unknown(operation), |(reason, why)| Refusal::new(reason, "", why)),
            );
        }
        let is_same_use = self.this_use.is_some() && last["use"].as_str() == self.this_use.as_deref();
        let is_repeated = has_waited || self.arrived_us < *ended_us || is_same_use;
        match text("answer").and_then(unhex) {
            Some(body) if is_repeated && last["request"] == self.request => Verdict::Answer(body),
            _ => {
                let why = format!("it was approved once, and was done ({operation})");
                Verdict::Refuse(Refusal::new(Reason::ApprovalNeeded, "", why).with(DONE, operation))
            }
        }
    }
}

fn unknown(operation: &str) -> Refusal {
    Refusal::new(
        Reason::OutcomeUnknown,
        "",
        format!("it was begun ({operation}), and its outcome is not known"),
    )
}

/// The last of entries that are numbered from 1 without a gap, with its number. A client may try hundreds of times while a group has no leader.
async fn last_of<T, F>(read: impl Fn(u64) -> F) -> Result<(u64, Option<T>), Status>
where
    F: Future<Output = Result<Option<T>, Status>>,
{
    let (mut used, mut last, mut free) = (0, None, None);
    while free != Some(used + 1) {
        let number = free.map_or(2 * used + 1, |free: u64| free.midpoint(used));
        match read(number).await? {
            Some(found) => (used, last) = (number, Some(found)),
            None => free = Some(number),
        }
    }
    Ok((used, last))
}

/// The answer of a call that has succeeded, with its framed message.
fn answer(body: Bytes) -> Response<Body> {
    let ok = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let mut answer =
        Response::new(Body::new(Full::new(body).with_trailers(std::future::ready(Some(Ok(ok))))));
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    answer
}

/// Passes a service's answer on. If the call has succeeded, also returns the field of its outcome that keeps the answer.
pub(in crate::rpc) async fn keep_answer(
    response: Response<Body>,
) -> (Response<Body>, Option<(&'static str, String)>) {
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return (response, None);
    }
    let (parts, body) = response.into_parts();
    let whole = match body.collect().await {
        Ok(whole) => whole,
        Err(status) => return (status.into_http(), None),
    };
    let trailers = whole.trailers().cloned();
    let body = whole.to_bytes();
    let kept = (1..=ANSWER_BYTES_MAX).contains(&body.len()).then(|| ("answer", hex(&body)));
    let body = Full::new(body).with_trailers(std::future::ready(trailers.map(Ok)));
    (Response::from_parts(parts, Body::new(body)), kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_carried_out_once_and_who_asks_meanwhile_gets_its_answer() {
        let last = (0, json!({ "operation": "1/a/1/7", "request": "same", "use": "first" }));
        let done = Some((100, json!({ "outcome": "done", "answer": "0a" })));
        let unkept = Some((100, json!({ "outcome": "done" })));
        let refused = Some((100, json!({ "outcome": "refused", "reason": "MEMBER_REFUSED", "why": "no" })));
        let lost = Some((100, json!({ "outcome": "unknown" })));
        let late = CALL_LASTS_US + 1;
        // the last outcome; this call's request, use and arrival; whether it has waited; what follows
        let rows = [
            (&None, "same", None, 50, false, "wait"),
            (&None, "same", None, late, false, "begin"),
            (&None, "same", None, late, true, "OUTCOME_UNKNOWN"),
            (&done, "same", None, 200, true, "answer"),
            (&done, "same", None, 50, false, "answer"),
            (&done, "same", Some("first"), 200, false, "answer"),
            (&done, "same", Some("second"), 200, false, "APPROVAL_NEEDED"),
            (&done, "same", None, 200, false, "APPROVAL_NEEDED"),
            (&done, "another drill", Some("first"), 50, true, "APPROVAL_NEEDED"),
            (&unkept, "same", Some("first"), 50, true, "APPROVAL_NEEDED"),
            (&refused, "same", None, 200, false, "begin"),
            (&refused, "same", None, 50, true, "MEMBER_REFUSED"),
            (&lost, "same", None, 200, false, "begin"),
            (&lost, "same", None, 50, true, "OUTCOME_UNKNOWN"),
        ];
        for (at, (ended, request, this_use, arrived_us, has_waited, expected)) in rows.into_iter().enumerate()
        {
            let (request, this_use) = (request.into(), this_use.map(str::to_owned));
            let attempt = Attempt { operation: String::new(), request, this_use, arrived_us };
            let follows = match attempt.judge(&last, ended.as_ref(), has_waited, arrived_us) {
                Verdict::Begin => "begin",
                Verdict::Wait => "wait",
                Verdict::Answer(_) => "answer",
                Verdict::Refuse(refusal) => refusal.reason.as_str(),
            };
            assert_eq!(follows, expected, "row {at}");
        }
    }

    #[tokio::test]
    async fn the_last_attempt_is_found_however_many_there_are() {
        for count in (0..70).chain([1_000]) {
            let found = last_of(async |number| Ok((number <= count).then_some(number))).await;
            assert_eq!(found.ok(), Some((count, (count > 0).then_some(count))));
        }
    }
}
