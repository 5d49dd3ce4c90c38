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

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use tercet_proto::health::health_check_response::ServingStatus;
use tercet_proto::health::health_server::Health;
use tercet_proto::health::{HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse};
use tercet_proto::v1::{admin_server, ledger_server};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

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

/// Whether the Ledger service is SERVING.
pub(crate) fn is_serving(node: &Node) -> bool {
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

/// Which services can do their work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Serving {
    ledger: bool,
    admin: bool,
}

impl Serving {
    pub(super) const AT_START: Self = Self { ledger: false, admin: true };

    fn by_name(self) -> [(&'static str, HealthCheckResponse); 3] {
        let of = |serves| response(if serves { ServingStatus::Serving } else { ServingStatus::NotServing });
        [
            ("", of(self.ledger)),
            (ledger_server::SERVICE_NAME, of(self.ledger)),
            (admin_server::SERVICE_NAME, of(self.admin)),
        ]
    }

    fn of(self, service: &str) -> Option<HealthCheckResponse> {
        self.by_name().into_iter().find_map(|(name, status)| (name == service).then_some(status))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

/// The service grpc.health.v1.Health.
pub(super) struct HealthService(pub(super) watch::Receiver<Serving>);

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let status = self.0.borrow().of(&request.get_ref().service);
        status.map(Response::new).ok_or_else(|| Status::not_found("service not registered"))
    }

    async fn list(&self, _: Request<HealthListRequest>) -> Result<Response<HealthListResponse>, Status> {
        let statuses = self.0.borrow().by_name().map(|(name, status)| (name.to_owned(), status));
        Ok(Response::new(HealthListResponse { statuses: statuses.into() }))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (service, mut told) = (request.into_inner().service, None);
        // Not kept, because an unknown name may be megabytes long.
        let service = Serving::AT_START.of(&service).map(|_| service);
        let changes = WatchStream::new(self.0.clone()).filter_map(move |serving| {
            let status = service.as_ref().and_then(|service| serving.of(service));
            let status = status.unwrap_or_else(|| response(ServingStatus::ServiceUnknown));
            std::future::ready((told.replace(status) != Some(status)).then_some(Ok(status)))
        });
        Ok(Response::new(changes.chain(stream::pending()).boxed()))
    }
}

/// Updates the health service until the node stops.
pub(super) async fn keep(node: Arc<Node>, reporter: watch::Sender<Serving>) {
    let (mut leaving, mut stopping) = (node.leaving.subscribe(), node.stopping.clone());
    loop {
        let now = Serving { ledger: is_serving(&node), admin: true };
        reporter.send_if_modified(|told| std::mem::replace(told, now) != now);
        tokio::select! {
            () = tokio::time::sleep(LOOK) => {}
            _ = leaving.changed() => {}
            _ = stopping.wait_for(|stop| *stop) => break,
        }
    }
    reporter.send_replace(Serving { ledger: false, admin: false });
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn list_and_watch_follow_the_standard() {
        let (reporter, serving) = watch::channel(Serving::AT_START);
        let health = HealthService(serving);
        let about = |service: &str| Request::new(HealthCheckRequest { service: service.into() });
        let next = |watch: &mut Response<BoxStream<'static, Result<HealthCheckResponse, Status>>>| {
            watch
                .get_mut()
                .next()
                .now_or_never()
                .map(|told| told.expect("it stays open").expect("a status").status())
        };
        assert_eq!(health.check(about("other")).await.expect_err("unknown").code(), tonic::Code::NotFound);
        let mut other = health.watch(about("other")).await.expect("a stream");
        let mut whole = health.watch(about("")).await.expect("a stream");
        assert_eq!(next(&mut other), Some(ServingStatus::ServiceUnknown));
        assert_eq!(next(&mut whole), Some(ServingStatus::NotServing));
        let listed =
            health.list(Request::new(HealthListRequest {})).await.expect("a list").into_inner().statuses;
        let statuses = ["", "tercet.v1.Ledger", "tercet.v1.Admin"].map(|name| listed[name].status());
        assert_eq!(statuses, [ServingStatus::NotServing, ServingStatus::NotServing, ServingStatus::Serving]);
        reporter.send_replace(Serving { ledger: true, admin: true });
        assert_eq!((next(&mut other), next(&mut whole)), (None, Some(ServingStatus::Serving)));
    }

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
