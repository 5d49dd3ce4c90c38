//! One attempt, and the meaning of its failure.
//!
//! Invariant: an attempt counts as not sent only if the connection itself could not be opened, and as refused only if the status
//! contains one of our reasons. Codes alone prove nothing: tonic uses OUT_OF_RANGE, RESOURCE_EXHAUSTED or UNIMPLEMENTED for answers
//! that it could not decode, although the node has done its work.

use std::error::Error;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, ConnectError, Response, Status};

use super::{EPOCH_METADATA, LEADER_ID_METADATA, LEADER_METADATA};
use crate::reason::{Reason, Retry};
use crate::refusal::Refusal;
use crate::tls::Mismatch;
use crate::v1;
use crate::v1::append_stream_response::Result as Ended;

/// What an answer states about the leader and the epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Hint {
    pub(super) node_id: Option<u64>,
    pub(super) address: Option<Box<str>>,
    pub(super) epoch: Option<NonZeroU64>,
}

impl Hint {
    pub(super) fn from_metadata(metadata: &MetadataMap) -> Self {
        let text = |key| metadata.get(key).and_then(|value| value.to_str().ok());
        Self {
            // 0 means that no leader is known.
            node_id: text(LEADER_ID_METADATA).and_then(|id| id.parse().ok()).filter(|&id| id != 0),
            address: text(LEADER_METADATA).filter(|address| !address.is_empty()).map(Into::into),
            epoch: text(EPOCH_METADATA).and_then(|epoch| epoch.parse().ok()),
        }
    }
}

/// Why an attempt failed.
#[derive(Debug, Clone)]
pub(super) enum Failure {
    /// A node refused, with a reason.
    Refused(Refusal, Hint),
    /// No connection: the node has not seen the request.
    NotSent(String),
    /// No connection, because only one side speaks TLS.
    Mismatch(Mismatch),
    /// There is no answer, or it says nothing about the outcome. Another attempt may succeed.
    Lost(String),
    /// The answer has no reason that this version knows, and further attempts would get the same.
    Unexpected(Code, String),
}

impl Failure {
    pub(super) fn text(&self) -> String {
        match self {
            Self::Refused(refusal, _) => format!("{}: {refusal}", refusal.reason),
            Self::NotSent(text) | Self::Lost(text) => text.clone(),
            Self::Mismatch(why) => format!("cannot connect: {why}"),
            Self::Unexpected(code, text) => format!("{code:?}: {text}"),
        }
    }
}

/// Sends a request, waits at most `limit`, and classifies the result.
pub(super) async fn bounded<T>(
    limit: Duration,
    sending: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<(T, Hint), Failure> {
    match tokio::time::timeout(limit, sending).await {
        Ok(Ok(response)) => {
            let hint = Hint::from_metadata(response.metadata());
            Ok((response.into_inner(), hint))
        }
        Ok(Err(status)) => Err(classify(&status)),
        Err(_) => Err(Failure::Lost(format!("no answer within {} ms", limit.as_millis()))),
    }
}

/// Passes on an answer, unless it belongs to a former epoch: the cluster that continues does not know what was done there.
pub(super) fn in_newest_epoch<T>(
    answered: Result<(T, Hint), Failure>,
    newest: &AtomicU64,
) -> Result<(T, Hint), Failure> {
    let (Ok((_, hint)) | Err(Failure::Refused(_, hint))) = &answered else { return answered };
    let Some(epoch) = hint.epoch.map(NonZeroU64::get) else { return answered };
    let is_former = epoch < newest.fetch_max(epoch, Ordering::Relaxed);
    // A refusal without any effect is true in any epoch.
    let stands = matches!(&answered, Err(Failure::Refused(refusal, _)) if may_change(refusal.reason));
    if is_former && !stands {
        return Err(Failure::Lost(format!("it is in epoch {epoch}, which is over")));
    }
    answered
}

/// Converts the answer to one of several requests into the one that `Append` would give.
pub(super) fn response(answer: v1::AppendStreamResponse) -> Result<Response<v1::AppendResponse>, Status> {
    let mut result = match answer.result {
        Some(Ended::Appended(appended)) => Ok(Response::new(appended)),
        Some(Ended::Refused(refused)) => Err(match Refusal::from_message(&refused) {
            Some(refusal) => refusal.into_status(),
            None => Status::new(Code::from_i32(refused.code), refused.message),
        }),
        None => return Err(Status::internal("an answer without a result")),
    };
    let metadata = match &mut result {
        Ok(response) => response.metadata_mut(),
        Err(status) => status.metadata_mut(),
    };
    if answer.epoch != 0 {
        metadata.insert(EPOCH_METADATA, answer.epoch.into());
    }
    if answer.leader_id != 0 {
        metadata.insert(LEADER_ID_METADATA, MetadataValue::from(answer.leader_id));
    }
    result
}

pub(super) fn classify(status: &Status) -> Failure {
    // It makes no difference which side notices first that the time is up.
    if let Some(refusal) = Refusal::from_status(status).filter(|said| said.reason != Reason::DeadlineExceeded)
    {
        return Failure::Refused(refusal, Hint::from_metadata(status.metadata()));
    }
    if never_sent(status) {
        let other = || Failure::NotSent(format!("cannot connect: {}", innermost(status)));
        return mismatch(status).map_or_else(other, Failure::Mismatch);
    }
    let text = status.message().to_owned();
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::DataLoss
        | Code::Unauthenticated => Failure::Unexpected(status.code(), text),
        code => Failure::Lost(format!("{code:?}: {text}")),
    }
}

/// Whether a call ended with this status because no connection could be opened. Then nothing has left this process. After any later
/// error the call may have been carried out.
#[must_use]
pub fn never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn mismatch(status: &Status) -> Option<Mismatch> {
    let mut causes = std::iter::successors(status.source(), |&error| error.source());
    causes.find_map(|error| error.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref().copied())
}

/// The most specific cause: "Connection refused" instead of "transport error".
fn innermost(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        text = error.to_string();
        cause = error.source();
    }
    text
}

/// Whether the same request may succeed a little later.
pub(super) fn may_change(reason: Reason) -> bool {
    reason.retry() == Retry::SameRequest && reason != Reason::TransferRefused
}

/// Whether this refusal concerns only the contacted node, so that other nodes may succeed.
pub(super) fn rules_node_out(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::StorageFailed
            | Reason::ShuttingDown
            | Reason::Recovering
            | Reason::NotAMember
            | Reason::Fenced
            | Reason::EpochAhead
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_without_a_reason_prove_nothing() {
        for code in
            [Code::Unknown, Code::Unavailable, Code::Internal, Code::ResourceExhausted, Code::Cancelled]
        {
            assert!(matches!(classify(&Status::new(code, "x")), Failure::Lost(_)), "{code:?}");
        }
        for code in [Code::OutOfRange, Code::Unimplemented, Code::InvalidArgument] {
            assert!(matches!(classify(&Status::new(code, "x")), Failure::Unexpected(..)), "{code:?}");
        }
    }

    #[test]
    fn refusals_carry_the_leader() {
        let mut status = Refusal::new(Reason::NoLeader, "", "ask node 3").into_status();
        status.metadata_mut().insert(LEADER_ID_METADATA, "3".parse().unwrap());
        status.metadata_mut().insert(LEADER_METADATA, "127.0.0.1:7203".parse().unwrap());
        let Failure::Refused(refusal, hint) = classify(&status) else { panic!("{status:?}") };
        assert_eq!(refusal.reason, Reason::NoLeader);
        assert_eq!(hint, Hint { node_id: Some(3), address: Some("127.0.0.1:7203".into()), epoch: None });
    }

    #[test]
    fn an_unknown_leader_is_no_hint() {
        let mut metadata = MetadataMap::new();
        metadata.insert(LEADER_ID_METADATA, "0".parse().unwrap());
        metadata.insert(LEADER_METADATA, "".parse().unwrap());
        assert_eq!(Hint::from_metadata(&metadata), Hint::default());
        metadata.insert(LEADER_ID_METADATA, "a1".parse().unwrap());
        assert_eq!(Hint::from_metadata(&metadata), Hint::default());
    }

    /// A city that is cut off still answers, but the entries that it acknowledges are not in the ledger of the nodes that have
    /// taken over.
    #[test]
    fn an_answer_of_a_former_epoch_says_nothing() {
        let newest = AtomicU64::new(0);
        let hint = |epoch| Hint { epoch: NonZeroU64::new(epoch), ..Hint::default() };
        let answer = |epoch| in_newest_epoch(Ok(((), hint(epoch))), &newest);
        assert!(answer(1).is_ok() && answer(2).is_ok() && answer(2).is_ok());
        assert!(matches!(answer(1), Err(Failure::Lost(_))));
        let refused = |reason| {
            let refusal = Refusal::new(reason, "", "");
            in_newest_epoch::<()>(Err(Failure::Refused(refusal, hint(1))), &newest)
        };
        assert!(matches!(refused(Reason::KeyConflict), Err(Failure::Lost(_))));
        assert!(matches!(refused(Reason::EpochAhead), Err(Failure::Refused(..))));
        assert!(in_newest_epoch(Ok(((), Hint::default())), &newest).is_ok(), "one that names none");
    }

    #[test]
    fn only_lasting_refusals_settle_a_lost_attempt() {
        for reason in [Reason::Unbalanced, Reason::KeyConflict, Reason::RequestTooLarge] {
            assert!(reason.settles_earlier_attempts(), "{reason}");
        }
        for reason in [Reason::NoLeader, Reason::Overloaded, Reason::JournalNotFound, Reason::OutcomeUnknown]
        {
            assert!(!reason.settles_earlier_attempts(), "{reason}");
        }
        assert!(Reason::ALL.iter().all(|&reason| !(may_change(reason) && reason.settles_earlier_attempts())));
    }
}
