//! The health status for grpc.health.v1: whether each service can do its work.
//!
//! | service | SERVING while |
//! |---|---|
//! | `tercet.v1.Admin` | the node runs |
//! | `tercet.v1.Ledger`, and the node as a whole (the empty name) | all of the following holds |
//!
//! The node takes part, is a member, and is not about to stop. It has a group that is not quarantined, and in each such group it
//! knows a leader with a majority, and the replicas do not contradict each other.
//!
//! Invariants: a loss is reported only after a while (`Group::quorum_lost`), so that elections and transfers do not show; a stop is
//! reported at once, before any request is refused.

use std::sync::Arc;
use std::time::Duration;

use tercet_proto::v1::admin_server::AdminServer;
use tercet_proto::v1::ledger_server::LedgerServer;
use tonic::server::NamedService;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use super::admin::AdminService;
use super::ledger::LedgerService;
use crate::node::Node;
use crate::replica::groups::Standing;

/// Pause between two checks of the groups.
const LOOK: Duration = Duration::from_millis(100);

/// The state of a group as far as it matters for health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Quarantined,
    Removed,
    /// Replicas hold different entries, and no majority those of this node: every call is refused.
    Disputed,
    /// `quorum`: whether this node knows a leader that a majority follows.
    Running {
        quorum: bool,
    },
}

/// Whether this node can process or forward Ledger calls.
fn can_serve(takes_part: bool, leaving: bool, groups: &[Seen]) -> bool {
    let has_quorum = |seen: &Seen| match seen {
        Seen::Quarantined => true,
        Seen::Removed | Seen::Disputed => false,
        Seen::Running { quorum } => *quorum,
    };
    let is_running = |seen: &Seen| matches!(seen, Seen::Running { .. });
    takes_part && !leaving && groups.iter().any(is_running) && groups.iter().all(has_quorum)
}

fn look(node: &Node) -> bool {
    let see = |(_, standing)| match standing {
        Standing::Quarantined(_) => Seen::Quarantined,
        Standing::Held(_) => Seen::Removed,
        Standing::Running(group) if group.is_removed() => Seen::Removed,
        Standing::Running(group) if group.ensure_undisputed().is_err() => Seen::Disputed,
        Standing::Running(group) => {
            Seen::Running { quorum: group.leader().is_some() && group.quorum_lost().is_none() }
        }
    };
    let groups: Vec<Seen> = node.groups.standings().map(see).collect();
    can_serve(*node.admitted.borrow(), *node.leaving.borrow(), &groups)
}

/// Updates the health service until the node stops.
pub(super) async fn keep(node: Arc<Node>, reporter: HealthReporter) {
    reporter.set_serving::<AdminServer<AdminService>>().await;
    let (mut leaving, mut stopping) = (node.leaving.subscribe(), node.stopping.clone());
    let mut told = None;
    loop {
        let serves = look(&node);
        if told.replace(serves) != Some(serves) {
            let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in ["", LedgerServer::<LedgerService>::NAME] {
                reporter.set_service_status(service, status).await;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK) => {}
            _ = leaving.changed() => {}
            _ = stopping.wait_for(|stop| *stop) => break,
        }
    }
    for service in ["", LedgerServer::<LedgerService>::NAME, AdminServer::<AdminService>::NAME] {
        reporter.set_service_status(service, ServingStatus::NotServing).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_is_served_with_a_quorum_in_every_group_that_runs() {
        let serves = |groups: &[Seen]| can_serve(true, false, groups);
        let (led, lost) = (Seen::Running { quorum: true }, Seen::Running { quorum: false });
        assert!(serves(&[led, led]) && !serves(&[led, lost]));
        assert!(serves(&[Seen::Quarantined, led]), "the others are served");
        assert!(!serves(&[Seen::Quarantined]));
        assert!(!serves(&[Seen::Removed]));
        assert!(!serves(&[led, Seen::Disputed]), "it was SERVING while every call was refused");
        assert!(!can_serve(false, false, &[led]), "not let in");
        assert!(!can_serve(true, true, &[led]), "about to stop");
    }
}
