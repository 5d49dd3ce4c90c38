//! What a simulated node answers for the topology, a range of entries and a statement.

use futures::FutureExt;
use tercet_proto::client::Statement;
use tercet_proto::v1;
use tercet_replica::replica::Replica;
use tercet_service::requests::{entries, statement};

use super::client::{Answer, Desk};
use super::common::Common;

/// The topology with which the cluster is formed.
pub(super) fn first_topology(common: &Common) -> v1::TopologyInfo {
    let mut topology = common.topology.to_info();
    topology.nodes.retain(|node| common.voters.contains(&node.id));
    topology.level = tercet_datadir::level::SPOKEN.into();
    topology
}

/// Adds what a replica knows about takeovers.
pub(super) fn topology_at(replica: &Replica, first: v1::TopologyInfo) -> v1::TopologyInfo {
    let open_recovery = replica.open_recovery().ok().flatten().unwrap_or_default();
    let alone = !replica.epochs.state().lost_zones().is_empty();
    v1::TopologyInfo { open_recovery, alone, ..first }
}

pub(super) fn read_all(desk: Desk, request: v1::ReadRequest) -> Answer<Vec<v1::StoredEntry>> {
    async move {
        let (mut feed, mut all) =
            (entries::read(&desk.replica, &desk.way, desk.asker(), &request).await?, Vec::new());
        while let Some(message) = feed.next().await {
            all.extend(message?.0.entries);
        }
        Ok(all)
    }
    .boxed()
}

pub(super) fn whole_statement(desk: Desk, request: v1::GetStatementRequest) -> Answer<Statement> {
    async move {
        let mut steps = statement::get_statement(&desk.replica, &desk.way, desk.asker(), &request).await?;
        let mut whole = Statement::default();
        while let Some(step) = steps.next().await {
            let (part, _room) = step?;
            whole.lines.extend(part.lines);
        }
        Ok(whole)
    }
    .boxed()
}
