//! Follows the cluster's topology and changes it: takes it from group 0, passes it to the groups, and replaces it for operators.
//!
//! Invariants: a node that cannot work with the cluster's topology stops; only the leader of group 0 changes the topology.

use std::sync::Arc;
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::topology::{self, Agreed, AgreedNode, Role, Topology, may_follow, revise};
use tercet_proto::v1;

use crate::ledger::{Cluster, Command, Outcome, PreparedCommand};
use crate::level;
use crate::node::Node;
use crate::raft::group::Group;
use crate::raft::proposer::Proposed;
use crate::topology_truth::copy_in;

/// Delay before a failed write of a newer copy is retried.
const KEEP_AGAIN: Duration = Duration::from_secs(5);
/// How long the caller waits until this node has applied a change, too.
const LEARN_TIMEOUT: Duration = Duration::from_secs(5);
const LEARN_PAUSE: Duration = Duration::from_millis(20);
/// How long the answer about a new journal waits for the forming, which a disputed topology prevents.
const FORMING_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a change is tried while others change the topology, too.
const ATTEMPTS: u32 = 3;
/// How long a change of members waits until the topology has the new roles.
const ROLES_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two checks whether every voter has that role in the topology.
const ROLES_PAUSE: Duration = Duration::from_secs(1);

/// Takes over the topology that this node has applied in group 0, and passes it to the groups. False: the node cannot continue.
fn learn_applied(node: &Node, zero: &Group) -> bool {
    if node.ensure_level(level::OLDEST, "").is_ok() {
        node.identity.older_peers.on_log_raised();
    }
    applied_cluster(node, zero).is_none_or(|cluster| learn(node, cluster, true))
}

/// The cluster as this node has applied it. While a restored log still describes the original, it is the one that the other nodes have
/// named: the directory is bound to that, and may archive what it replays.
pub(super) fn applied_cluster(node: &Node, zero: &Group) -> Option<Cluster> {
    let ledger = zero.state().ledger();
    if node.is_original(&ledger) {
        node.topology.cluster().as_deref().cloned()
    } else {
        ledger.cluster().cloned()
    }
}

/// Like [`learn_applied`], but with the topology that other nodes report, before this node takes part.
pub(super) fn learn_heard<'a>(node: &Node, answers: impl Iterator<Item = &'a v1::HelloResponse>) -> bool {
    let newest = answers.filter_map(copy_in).max_by_key(|cluster| cluster.version);
    newest.is_none_or(|cluster| learn(node, cluster, false))
}

pub(super) fn learn(node: &Node, cluster: Cluster, applied: bool) -> bool {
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

/// Waits until this node states its cluster's level, but not for long. A new cluster takes journals some moments before it is formed.
pub(crate) async fn until_formed(node: &Node) {
    let formed = async {
        while node.topology.cluster().is_none_or(|cluster| node.identity.level() < u32::from(cluster.level)) {
            tokio::time::sleep(LEARN_PAUSE).await;
        }
    };
    tokio::time::timeout(FORMING_TIMEOUT, formed).await.unwrap_or_default();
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
    let refused = |why: String| Refusal::new(Reason::MemberRefused, "node", why);
    if target.peer.is_empty() {
        let why =
            format!("the topology file of {} lacks it: declare it there, and restart that node", node.name);
        return Err(refused(why));
    }
    if group == 0 && !node.topology.has(target.id) {
        let with_target = |cluster: &Cluster| {
            let mut next = cluster.topology.clone();
            if !next.zones.iter().any(|zone| zone.name == target.zone) {
                let zone = &target.zone;
                return Err(refused(format!("the cluster has no zone {zone:?}")).because(Cause::ZoneUnknown));
            }
            if next.node(target.id).is_none() {
                next.nodes.push(AgreedNode { role: Role::Learner, ..AgreedNode::of(target) });
                next.nodes.sort_unstable_by_key(|node| node.id);
            }
            Ok((next, ()))
        };
        change(node, with_target).await?;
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

fn current(node: &Node) -> Result<Cluster, Refusal> {
    let cluster = node.group_zero()?.state().ledger().cluster().cloned();
    cluster.ok_or_else(|| Refusal::new(Reason::Recovering, "", "the cluster is still being formed"))
}

/// Makes a file's content the cluster's topology; runs on the leader of group 0. Returns the new version and the changes.
///
/// # Errors
/// REQUEST_MALFORMED, TOPOLOGY_REFUSED with every field that is in the way, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn apply(node: &Node, toml: &str) -> Result<(u64, Vec<String>), Refusal> {
    let file = Topology::parse(toml)
        .map_err(|error| Refusal::new(Reason::RequestMalformed, "toml", error.to_string()))?
        .agreed();
    let revised = |cluster: &Cluster| {
        // Fails while a group is being repaired: its members are unknown then.
        (0..node.groups.count()).try_for_each(|group| node.group(group).map(drop))?;
        let revision = revise(&cluster.topology, &file, &node.membership())?;
        Ok((revision.next, revision.changed))
    };
    change(node, revised).await
}

/// Writes into the topology who votes in group 0, and that a node was `removed`; runs on the leader of that group. After a takeover
/// nothing else tells who is to vote again.
pub(crate) async fn record_roles(node: &Node, removed: Option<u64>) {
    let with_roles = |cluster: &Cluster| cluster.topology.with_roles(&node.membership().voters, removed);
    if !current(node).is_ok_and(|now| with_roles(&now) != now.topology) {
        return;
    }
    let recorded = tokio::time::timeout(ROLES_TIMEOUT, change(node, |now| Ok((with_roles(now), ())))).await;
    if !matches!(recorded, Ok(Ok(_))) {
        tracing::warn!(?removed, ?recorded, "the topology does not have the members' roles yet");
    }
}

/// Records the voters that were promoted without a record: at level 1, or by a leader that was lost meanwhile.
pub(super) async fn keep_roles(node: Arc<Node>) {
    loop {
        tokio::time::sleep(ROLES_PAUSE).await;
        if node.group_zero().is_ok_and(|zero| zero.is_leader() && zero.is_opened()) {
            record_roles(&node, None).await;
        }
    }
}

/// Proposes what `next_of` makes of the current topology, and does so again if that has changed meanwhile. Returns the new version.
async fn change<T>(
    node: &Node,
    next_of: impl Fn(&Cluster) -> Result<(Agreed, T), Refusal>,
) -> Result<(u64, T), Refusal> {
    let mut attempt = 1;
    loop {
        let now = current(node)?;
        let (next, found) = next_of(&now)?;
        match set(node, &now, next).await {
            Err(refusal)
                if refusal.reason == Reason::TopologyRefused
                    && attempt < ATTEMPTS
                    && current(node)?.version != now.version =>
            {
                attempt += 1;
            }
            done => return done.map(|version| (version, found)),
        }
    }
}

/// Proposes the topology that follows `now`.
async fn set(node: &Node, now: &Cluster, next: Agreed) -> Result<u64, Refusal> {
    let zero = node.group_zero()?;
    let (follows, topology) = (now.version, Box::new(next));
    let command = match may_follow(&now.topology, &topology) {
        Ok(()) => Command::SetTopology { follows, topology },
        Err(_) => Command::ReviseTopology { follows, topology },
    };
    let prepared = PreparedCommand::new(&command)?;
    match zero.propose(Arc::new(prepared)).await {
        Proposed::Done { outcome: Outcome::TopologySet { version }, .. } => Ok(version),
        Proposed::Done { outcome: Outcome::Refused(refusal), .. } => Err(refusal),
        Proposed::Done { .. } => Err(Refusal::new(Reason::Internal, "", "another outcome than was proposed")),
        Proposed::Refused(refusal) => Err(refusal),
        Proposed::NotLeader(_) => Err(Refusal::new(Reason::NoLeader, "", "leadership has just moved")),
        Proposed::Unknown(why) => Err(Refusal::new(Reason::OutcomeUnknown, "", why)),
    }
}
