//! The topology as a node hands it out.
//!
//! Invariants: it has no unspecified address; retired nodes are apart from the others, so that nobody waits for them.

use tercet_proto::topology::{Role, is_unspecified, port_of, reachable_from};
use tercet_proto::v1;

use crate::node::Node;

impl Node {
    /// The answer of `Admin.GetTopology` to a caller that has `dialled` this `host:port`.
    pub(crate) fn topology_info(&self, dialled: &str) -> v1::TopologyInfo {
        let mut info = self.present_topology().to_info();
        // Clients that trust this level send their requests to the older nodes, too.
        info.level = self.identity.older_peers.level().unwrap_or_else(|| self.identity.level());
        // This only informs commands. The leader judges each step itself.
        info.open_recovery = self.open_recovery().ok().flatten().unwrap_or_default();
        info.alone = !self.epochs.state().lost_zones().is_empty();
        let mut retired = self.topology.to_info().nodes;
        retired.retain(|node| info.nodes.iter().all(|present| present.id != node.id));
        info.retired_nodes = retired;
        let (voters, zero) = (self.membership().voters, self.group_zero().ok());
        for node in &mut info.nodes {
            let registered = zero.as_ref().and_then(|zero| zero.state().ledger().registered(node.id));
            node.speaks = registered.map_or(0, |known| known.level.into());
            if voters.contains(&node.id) {
                node.role = Role::Voter.as_str().into();
            }
            node.peer = reachable_from(&node.peer, dialled);
            // Behind NAT, the caller's port may be another one, too.
            let is_dialled = node.id == self.id()
                && is_unspecified(&node.client)
                && port_of(dialled).is_some()
                && !is_unspecified(dialled);
            node.client = if is_dialled { dialled.to_owned() } else { reachable_from(&node.client, dialled) };
        }
        info
    }
}
