//! Follows the cluster's topology and changes it: takes it from group 0, passes it to the groups, and replaces it for operators.
//!
//! Invariants: a node that cannot work with the cluster's topology stops; only the leader of group 0 changes the topology.

use std::sync::Arc;
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::{self, Agreed, AgreedNode, Role, Topology, differences};
use tercet_proto::v1;

use crate::ledger::{Cluster, Command, Outcome, PreparedCommand};
use crate::node::Node;
use crate::raft::group::Group;
use crate::raft::proposer::Proposed;
use crate::topology_truth::copy_in;

/// Delay before a failed write of a newer copy is retried.
const KEEP_AGAIN: Duration = Duration::from_secs(5);
/// How long the caller waits until this node has applied a change, too.
const LEARN_TIMEOUT: Duration = Duration::from_secs(5);
const LEARN_PAUSE: Duration = Duration::from_millis(20);

/// Takes over the topology that this node has applied in group 0, and passes it to the groups. False: the node cannot continue.
pub(super) fn learn_applied(node: &Node, zero: &Group) -> bool {
    let cluster = zero.state().ledger().cluster().cloned();
    cluster.is_none_or(|cluster| learn(node, cluster, true))
}

/// Like [`learn_applied`], but with the topology that other nodes report, before this node takes part.
pub(super) fn learn_heard<'a>(node: &Node, answers: impl Iterator<Item = &'a v1::HelloResponse>) -> bool {
    let newest = answers.filter_map(copy_in).max_by_key(|cluster| cluster.version);
    newest.is_none_or(|cluster| learn(node, cluster, false))
}

fn learn(node: &Node, cluster: Cluster, applied: bool) -> bool {
    let (version, level) = (cluster.version, cluster.level);
    match node.topology.learn(cluster, applied) {
        Ok(changed) => {
            if u32::from(level) > node.identity.level() {
                node.identity.raise_level(level);
                node.event(0, "level_raised", format!("the cluster is at level {level} now"));
            }
            if !changed {
                return true;
            }
            for group in node.groups.running() {
                group.reseat(&node.params_of(group.id()));
            }
            node.event(0, "topology_changed", format!("the cluster's topology is version {version} now"));
            true
        }
        Err(error) => {
            node.fail(error.to_string());
            false
        }
    }
}

/// Follows the cluster's topology in group 0.
pub(super) async fn follow(node: Arc<Node>) {
    loop {
        let zero = node.groups.when_running(0).await;
        let mut versions = zero.topology_version();
        loop {
            versions.borrow_and_update();
            if !learn_applied(&node, &zero) {
                return;
            }
            tokio::select! {
                changed = versions.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(KEEP_AGAIN), if !node.topology.is_kept() => {}
                () = node.groups.until_replaced(&zero) => break,
            }
        }
    }
}

/// Adds a node that is only in the leader's file to the cluster's topology, as a learner. For a group other than 0 it waits until
/// group 0 has done so.
///
/// # Errors
/// MEMBER_REFUSED, TOPOLOGY_REFUSED, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn ensure_node(node: &Node, group: u32, target: &topology::Node) -> Result<(), Refusal> {
    if group == 0 && !node.topology.has(target.id) {
        let mut next = current(node)?;
        if !next.zones.iter().any(|zone| zone.name == target.zone) {
            let why = format!(
                "the cluster has no zone {:?}: add it with `tercet topology apply` first",
                target.zone
            );
            return Err(Refusal::new(Reason::MemberRefused, "node", why));
        }
        next.nodes.push(AgreedNode { role: Role::Learner, ..AgreedNode::of(target) });
        next.nodes.sort_unstable_by_key(|node| node.id);
        set(node, next).await?;
    }
    let learnt = async {
        while !node.topology.has(target.id) {
            tokio::time::sleep(LEARN_PAUSE).await;
        }
    };
    tokio::time::timeout(LEARN_TIMEOUT, learnt).await.map_err(|_| {
        let why = "the cluster's topology does not have it; group 0 takes it first, then the others";
        Refusal::new(Reason::MemberRefused, "node", why)
    })
}

fn current(node: &Node) -> Result<Agreed, Refusal> {
    let zero = node.group_zero()?;
    let cluster = zero.state().ledger().cluster().map(|cluster| cluster.topology.clone());
    cluster.ok_or_else(|| Refusal::new(Reason::Recovering, "", "the cluster is still being formed"))
}

/// Makes a file's content the cluster's topology; runs on the leader of group 0. Returns the new version and the changes.
///
/// # Errors
/// REQUEST_MALFORMED, TOPOLOGY_REFUSED with every unchangeable field that differs, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn apply(node: &Node, toml: &str) -> Result<(u64, Vec<String>), Refusal> {
    let next = Topology::parse(toml)
        .map_err(|error| Refusal::new(Reason::RequestMalformed, "toml", error.to_string()))?
        .agreed();
    let now = current(node)?;
    let changed =
        differences(&next, &now).iter().map(|one| one.between("the file", "the cluster before")).collect();
    Ok((set(node, next).await?, changed))
}

/// Proposes a topology that is based on the current version.
async fn set(node: &Node, topology: Agreed) -> Result<u64, Refusal> {
    let zero = node.group_zero()?;
    let follows = zero.state().ledger().cluster().map_or(0, |cluster| cluster.version);
    let prepared = PreparedCommand::new(&Command::SetTopology { follows, topology: Box::new(topology) })?;
    match zero.propose(Arc::new(prepared)).await {
        Proposed::Done { outcome: Outcome::TopologySet { version }, .. } => Ok(version),
        Proposed::Done { outcome: Outcome::Refused(refusal), .. } => Err(refusal),
        Proposed::Done { .. } => Err(Refusal::new(Reason::Internal, "", "another outcome than was proposed")),
        Proposed::Refused(refusal) => Err(refusal),
        Proposed::NotLeader(_) => Err(Refusal::new(Reason::NoLeader, "", "leadership has just moved")),
        Proposed::Unknown(why) => Err(Refusal::new(Reason::OutcomeUnknown, "", why)),
    }
}
