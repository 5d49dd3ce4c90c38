//! Changes a node's part in a group; runs on that group's leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::change_member_request::Change;

use super::AdminService;
use crate::controller::{self, topology as cluster_topology};
use crate::raft::group::{Group, MemberChange, Members};
use crate::safety;

impl AdminService {
    pub(super) async fn change(
        &self,
        group: &Group,
        node: u64,
        change: Change,
        mut with: BTreeSet<u64>,
        force: bool,
    ) -> Result<Members, Refusal> {
        if change != Change::Add && !force {
            group.confirm_contacts().await;
        }
        if change == Change::Remove && !force {
            safety::ensure_removable(&self.node, group.id(), node).await?;
        }
        let members = match change {
            Change::Unspecified => Err(Refusal::new(Reason::RequestMalformed, "change", "is not given")),
            Change::Add => group.change_member(MemberChange::Add(node), force).await,
            Change::Promote => {
                with.insert(node);
                group.promote_together(&with, force).await
            }
            Change::Remove => group.change_member(MemberChange::Remove(node), force).await,
            Change::Replace => self.replace(group, node, force).await,
        }?;
        if group.id() == 0 {
            cluster_topology::record_roles(&self.node, (change == Change::Remove).then_some(node)).await;
        }
        Ok(members)
    }

    /// Replaces a node that was lost with its disk. The node id is unbound last, when the node votes in no group any more.
    async fn replace(&self, group: &Group, node: u64, force: bool) -> Result<Members, Refusal> {
        let refused = |why: String| Err(Refusal::new(Reason::MemberRefused, "node", why));
        if group.in_contact().contains(&node) {
            return refused("it answers; stop it first".into());
        }
        if group.id() == 0 {
            let votes = |other: &Arc<Group>| other.id() != 0 && other.members().voters.contains(&node);
            if let Some(other) = self.node.groups.running().into_iter().find(votes) {
                return refused(format!("it votes in group {}: replace it there first", other.id()));
            }
        }
        group.change_member(MemberChange::Remove(node), force).await?;
        if group.id() == 0 {
            controller::forget_incarnation(&self.node, node).await?;
        }
        group.change_member(MemberChange::Add(node), force).await
    }
}
