//! Small helpers over the segment log that running nodes and offline tools share.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_storage::{Done, GroupState, LogError};
use tokio::sync::oneshot;

/// Waits until the log reports a change as durable.
pub async fn durable(submit: impl FnOnce(Done) -> Result<(), LogError>) -> Result<(), LogError> {
    let (tx, rx) = oneshot::channel();
    submit(Box::new(move |result| drop(tx.send(result))))?;
    rx.await.unwrap_or(Err(LogError::Closed))
}

/// The last index that a log knows to be committed. Only committed records are purged, and the purge may be the newer of the two.
#[must_use]
pub fn committed_index(state: &GroupState) -> u64 {
    state.committed.into_iter().chain(state.purged).map(|point| point.index).max().unwrap_or(0)
}

/// Converts an error of reading an entry into a refusal. A transient error becomes a reason that lets the caller retry.
#[must_use]
pub fn not_read(error: &LogError) -> Refusal {
    let reason = match error {
        LogError::Rot { .. } => Reason::Recovering,
        error if error.is_store_away() => Reason::Recovering,
        LogError::Failed(_) | LogError::Panicked => Reason::StorageFailed,
        error if error.is_shortage() => Reason::Overloaded,
        _ => Reason::Internal,
    };
    Refusal::new(reason, "", error.to_string())
        .because(matches!(error, LogError::Rot { .. }).then_some(Cause::RecordDamaged))
}
