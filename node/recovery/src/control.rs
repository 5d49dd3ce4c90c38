//! What a recovery needs of the cluster, and the gRPC client that provides it.
//!
//! Invariant: reads of journals and of histories are linearizable.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tercet_clearing::{Journals, Reply};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Cause;
use tercet_proto::v1;
use tercet_proto::views::NodeView;

/// Time limit for a node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The calls that a recovery makes beside those of clearing. They mean what the RPCs of the same names mean.
pub trait Control: Journals {
    /// Every node of the topology, with its own status.
    fn views(&self) -> Reply<'_, Vec<NodeView>>;
    /// A connection to one node, which repeats no call.
    fn at(&self, node: &v1::NodeInfo) -> Result<Box<dyn Control>, ClientError>;
    fn plan_takeover(&self, request: v1::PlanTakeoverRequest) -> Reply<'_, v1::TakeoverPlan>;
    /// The certificate of the takeover that began an epoch, or the newest one for 0.
    fn certificate(&self, epoch: u64) -> Reply<'_, v1::PositionCertificate>;
    fn recovery(&self, request: v1::GetRecoveryRequest) -> Reply<'_, v1::Recovery>;
    fn record_salvage(&self, request: v1::RecordSalvageRequest) -> Reply<'_, v1::AbandonedHistory>;
    fn record_end(&self, end: v1::OldEnd) -> Reply<'_, v1::AbandonedHistory>;
    fn policy(&self, group: u32) -> Reply<'_, v1::GroupPolicy>;
    /// All journals that the caller may read.
    fn journals(&self) -> Reply<'_, Vec<v1::Journal>>;
    /// All open holds of a journal, or of one of its accounts.
    fn holds<'a>(&'a self, journal: &'a str, account: Option<&'a str>) -> Reply<'a, Vec<v1::Hold>>;
}

impl Control for Client {
    fn views(&self) -> Reply<'_, Vec<NodeView>> {
        async move { Ok(ask_all(self, self.topology().await?.nodes).await) }.boxed()
    }

    fn at(&self, node: &v1::NodeInfo) -> Result<Box<dyn Control>, ClientError> {
        Ok(Box::new(self.without_retries(&self.endpoint_of(node))?))
    }

    fn plan_takeover(&self, request: v1::PlanTakeoverRequest) -> Reply<'_, v1::TakeoverPlan> {
        self.plan_takeover(request).boxed()
    }

    fn certificate(&self, epoch: u64) -> Reply<'_, v1::PositionCertificate> {
        self.certificate(epoch).boxed()
    }

    fn recovery(&self, request: v1::GetRecoveryRequest) -> Reply<'_, v1::Recovery> {
        self.recovery_with(request).boxed()
    }

    fn record_salvage(&self, request: v1::RecordSalvageRequest) -> Reply<'_, v1::AbandonedHistory> {
        self.record_salvage(request).boxed()
    }

    fn record_end(&self, end: v1::OldEnd) -> Reply<'_, v1::AbandonedHistory> {
        self.record_end(end).boxed()
    }

    fn policy(&self, group: u32) -> Reply<'_, v1::GroupPolicy> {
        self.policy(group).boxed()
    }

    fn journals(&self) -> Reply<'_, Vec<v1::Journal>> {
        self.list_journals(v1::Consistency::Linearizable).boxed()
    }

    fn holds<'a>(&'a self, journal: &'a str, account: Option<&'a str>) -> Reply<'a, Vec<v1::Hold>> {
        self.holds(journal, account).boxed()
    }
}

/// Asks each node separately and with a time limit, so a lost node costs a time-out but hides nothing.
pub async fn ask_all(client: &Client, nodes: Vec<v1::NodeInfo>) -> Vec<NodeView> {
    let asked = nodes.into_iter().map(|info| async {
        let status =
            match tokio::time::timeout(ANSWER_TIMEOUT, client.status(&client.endpoint_of(&info))).await {
                Ok(Ok(status)) => Ok(status),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())),
            };
        NodeView { info, status }
    });
    join_all(asked).await
}

/// Whether a node has refused a read because the record is damaged. A node of release 0.5.0 says that only in its text.
pub fn is_damage(error: &ClientError) -> bool {
    error.refusal().is_some_and(|refusal| {
        refusal.cause() == Some(Cause::RecordDamaged)
            || refusal.reason == Reason::Recovering && refusal.message.contains("the stored bytes of index")
    })
}

/// The session in which the date before can still get adjustments and reversals, if it is open.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn open_late_session(
    client: &dyn Journals,
    journal: &str,
) -> Result<Option<v1::Session>, ClientError> {
    let open = client.session(journal, 0).await?;
    match client.session(journal, late_number(&open)).await {
        Ok(found) => Ok(Some(found).filter(|found| found.round == 0 && !found.closed)),
        // There was no cut-off yet.
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The number that the late session has: a cut-off opens the first session of the new date, and then the late one. `open` is of the new
/// date.
const fn late_number(open: &v1::Session) -> u32 {
    match open.round {
        0 | 1 => open.number.saturating_add(1),
        round => open.number.saturating_sub(round).saturating_add(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sessions of one date, then three of the next one, with the late session between them.
    #[test]
    fn the_late_session_comes_after_the_first_of_the_new_date() {
        let late = |number, round| late_number(&v1::Session { number, round, ..v1::Session::default() });
        assert_eq!([late(3, 1), late(5, 2), late(6, 3)], [4; 3]);
        assert_eq!([late(1, 1), late(2, 2)], [2, 1], "no late session yet: another one, or none, is found");
    }
}
