//! Says that an answer about a journal may lack entries, because a recovery is open.
//!
//! Invariant: the notice changes neither the answer nor the exit code.

use std::time::Duration;

use tercet_clearing::Notice;
use tercet_proto::client::Client;
use tokio::time::timeout;

use crate::common::exit::{Exit, Failure};
use crate::common::output::notify;

/// The cluster has just answered, so a longer wait means that it has gone since.
const PATIENCE: Duration = Duration::from_secs(3);

/// Runs a verb that only reads journals, and adds the notice to its answer. A refusal is an answer, too: what is not found may be lost.
///
/// # Errors
/// Those of the verb.
pub(crate) async fn noting_recovery<F>(client: Client, verb: impl FnOnce(Client) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    let result = Box::pin(verb(client.clone())).await;
    let is_unanswered = result
        .as_ref()
        .is_err_and(|failure| matches!(failure.exit, Exit::Failed | Exit::Input | Exit::Unknown));
    if !is_unanswered
        && let Ok(Ok(topology)) = timeout(PATIENCE, Box::pin(client.topology())).await
        && !topology.open_recovery.is_empty()
    {
        notify(
            Notice::NotSalvaged,
            "this answer may be incomplete: a recovery is open, so acknowledged payments may be missing. See `tercet recovery status`",
        );
    }
    result
}
