//! The simulated cluster that a restore makes.

use tercet_datadir::level::SPOKEN;
use tercet_ledger::ledger::{Command, Registered};
use tokio::time::{sleep, timeout};

use super::{Cluster, FORMING, POLL, Unmet};
use crate::sim::archive_plan::ArchivePlan;
use crate::sim::node::FIRST_INCARNATION;
use crate::sim::plan::Plan;

impl Cluster {
    /// The nodes of a cluster with another name and id, which a restore can fill. The witness judges nothing there, because it has not
    /// seen their logs grow.
    pub(in crate::sim) fn successor(&self, plan: &Plan, archive: &ArchivePlan) -> anyhow::Result<Self> {
        let cluster_id = self.common.cluster_id.map(|byte| byte + 1);
        let mut topology = plan.topology()?;
        topology.cluster.name = format!("restored-{}", cluster_id[0]);
        let successor =
            Self::with_identity(plan, archive, self.common.net.trace_handle(), cluster_id, topology);
        successor.common.witness.suspend();
        Ok(successor)
    }

    /// Starts the voters of a restored cluster, and registers them.
    pub(in crate::sim) async fn start_restored(&self) -> Result<(), Unmet> {
        let voters = self.first_voters();
        self.clients_ask(&voters);
        for node in self.nodes.iter().filter(|node| voters.contains(&node.id)) {
            node.start().await.map_err(|why| format!("start: {why}"))?;
        }
        let registered = timeout(FORMING, async {
            for node_id in voters {
                let registered =
                    Registered { incarnation: FIRST_INCARNATION, level: SPOKEN, ..Registered::default() };
                while !self.propose(&Command::RegisterNode { node_id, registered }).await {
                    sleep(POLL).await;
                }
            }
        });
        registered.await.map_err(|_| format!("the restored cluster does not serve in {FORMING:?}"))
    }
}
