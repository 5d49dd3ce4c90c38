//! Forms the cluster, admits a node with an empty log only when that is safe, and maintains the registry of nodes.
//!
//! `contact` reports members that are lost and regained; `topology` follows the cluster's topology and changes it; `alone` checks
//! that this process is the only one of its data directory, and that the directory has lost nothing; `level` raises the cluster's
//! level; `drills` imposes the faults of drills; `policy` changes what class `geo` does without the remote site; `operation` is about planned operations;
//! `restored` says whom a restored node waits for; `disk_probe` tests an idle disk; `parts` notices files that are taken away;
//! `encryption_alarm` keeps an encrypted node from turning plain. Takeovers are in [`crate::succession`].
//!
//! Invariants: a node with an empty log answers no peer before enough other nodes have confirmed that its id does not belong to
//! another data directory (`admission`; a wiped voter would have lost its votes and acknowledgements); only one membership can ever
//! be proposed as a group's first entry, so that nodes which form the cluster at the same time agree.

pub mod access;
mod admission;
pub(crate) mod alone;
pub(crate) mod contact;
mod disk_probe;
pub mod drills;
pub(crate) mod encryption_alarm;
pub mod level;
pub mod operation;
mod parts;
pub mod policy;
mod restored;
pub mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use tercet_datadir::rebirth::untouched_end;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use crate::ballast;
use crate::identity::processes::Process;
use crate::ledger::{Command, PreparedCommand, Registered};
use crate::node::Node;
use crate::placement::Electorate;
use crate::raft::group::Group;
use crate::raft::proposer::Proposed;
use crate::succession::fence;
use admission::{Admission, Said, may_take_part, registered_by};

const HELLO_TIMEOUT: Duration = Duration::from_millis(800);
/// Interval at which NODE records how far the log is durable. If a log is replaced by an older copy after a kill, it is noticed
/// unless less than this is missing; after a clean stop it is always noticed.
const NOTE_PAUSE: Duration = Duration::from_secs(5);
const HELLO_PAUSE: Duration = Duration::from_millis(100);
/// If the first node in the order of preference has not formed the cluster after this time, the second one does, and so on.
const FORMING_TURN: Duration = Duration::from_secs(5);
const REGISTRY_PAUSE: Duration = Duration::from_millis(300);
/// Pause between two rounds until the cluster is formed.
const FORMING_PAUSE: Duration = Duration::from_millis(20);

/// Starts the controller's tasks and the replica's upkeep; they end when the node stops.
/// A cluster that this node forms is at `form_level` at most.
pub(crate) fn start(node: &Arc<Node>, form_level: u16) {
    let reserve_bytes = node.topology.limits.disk_reserve_bytes;
    let tasks: [BoxFuture<'static, ()>; 13] = [
        Box::pin(ballast::keep(node.identity.dir().to_path_buf(), reserve_bytes)),
        Box::pin(take_part(node.clone())),
        Box::pin(keep_registry(node.clone(), form_level)),
        Box::pin(follow_group_zero(node.clone())),
        Box::pin(contact::notice_removal(node.clone())),
        Box::pin(note_how_far_the_log_is(node.clone())),
        Box::pin(register_starts(node.clone())),
        Box::pin(alone::keep_watch(node.clone())),
        Box::pin(topology::follow(node.clone())),
        Box::pin(access::follow(node.clone())),
        Box::pin(fence::open(node.replica.clone())),
        Box::pin(fence::heed(node.replica.clone())),
        Box::pin(fence::announce(node.replica.clone())),
    ];
    for task in tasks.into_iter().chain(node.replica.upkeep()) {
        spawn_until_stopped(node, task);
    }
    spawn_until_stopped(node, Box::pin(disk_probe::run(node.clone())));
    spawn_until_stopped(node, Box::pin(parts::watch(node.clone())));
    spawn_until_stopped(node, Box::pin(encryption_alarm::keep_records(node.clone())));
    spawn_until_stopped(node, Box::pin(encryption_alarm::announce(node.clone())));
    spawn_until_stopped(node, Box::pin(topology::keep_roles(node.clone())));
    for group in 0..node.groups.count() {
        spawn_until_stopped(node, Box::pin(contact::tell_of_members(node.clone(), group)));
    }
}

fn spawn_until_stopped(node: &Node, task: BoxFuture<'static, ()>) {
    let mut stopping = node.stopping.clone();
    tokio::spawn(node.vital(async move {
        tokio::select! {
            () = task => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }));
}

/// Regularly records in NODE how far the log is durable, so that an older copy of the log is noticed.
async fn note_how_far_the_log_is(node: Arc<Node>) {
    loop {
        tokio::time::sleep(NOTE_PAUSE).await;
        let (identity, batch) = (node.identity.clone(), node.log().durable_batch());
        match tokio::task::spawn_blocking(move || identity.note_batch(batch)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "NODE does not say how far the log has come"),
            Err(_) => return,
        }
    }
}

/// The ids of the voters, most preferred zone first.
fn voters_by_preference(node: &Node) -> Vec<u64> {
    let mut voters: Vec<_> = node
        .topology
        .voters()
        .map(|voter| {
            let preference = node.topology.zone(&voter.zone).map_or(u32::MAX, |zone| zone.leader_preference);
            (preference, voter.id)
        })
        .collect();
    voters.sort_unstable();
    voters.into_iter().map(|(_, id)| id).collect()
}

/// The nodes that answer this one, itself included.
pub async fn in_reach(node: &Node) -> Vec<u64> {
    let others = hello_all(node, HELLO_TIMEOUT, &[]).await.into_keys();
    others.chain([node.identity.node_id()]).collect()
}

/// How long a greeting may take: `limit`, but at least three of the longest declared round trips, for the connection, TLS and the answer.
fn greeting_limit(topology: &Topology, limit: Duration) -> Duration {
    limit.max(Duration::from_secs_f64(topology.largest_rtt_ms() * 3e-3))
}

/// Greets all other nodes, and processes their answers. Waits for `limit`, or longer if the declared lines need it.
async fn hello_all(
    node: &Node,
    limit: Duration,
    logs: &[v1::PeerLogEnd],
) -> BTreeMap<u64, v1::HelloResponse> {
    let limit = greeting_limit(&node.topology, limit);
    let asked = node.peers.ids().map(|id| async move {
        let header = Some(node.peers.header(id, 0));
        let takeover = fence::record_of(node);
        let mut request = v1::HelloRequest { header, logs: logs.to_vec(), takeover, ..Default::default() };
        node.topology.ask_with(&mut request);
        match tokio::time::timeout(limit, node.peers.hello(id, request)).await {
            Ok(Ok(response)) => Some((id, response)),
            Ok(Err(why)) => {
                tracing::debug!(peer = id, why, "hello refused");
                None
            }
            Err(_) => None,
        }
    });
    let mut answers: BTreeMap<u64, v1::HelloResponse> = join_all(asked).await.into_iter().flatten().collect();
    fence::keep_own(node, &mut answers).await;
    node.topology.heard(&answers);
    level::heed(node, &answers);
    if answers.values().any(|answer| answer.stranger) {
        topology::learn_heard(node, answers.values());
        // From a node that does not know this one, only the topology is used.
        answers.retain(|_, answer| !answer.stranger);
    }
    encryption_alarm::note_answers(node, &answers);
    answers
}

/// Lets this node take part, and forms the cluster when it is this node's turn.
async fn take_part(node: Arc<Node>) {
    let own = node.identity.node_id();
    let voters = voters_by_preference(&node);
    // The node may have stopped for a takeover, or be fenced.
    node.groups.until_let_go(0).await;
    // A restored directory has forgotten as much as an empty one, if its node has run before.
    if let Some(end) = untouched_end(node.log(), node.epochs.keeper.floor(0)) {
        let is_admitted = tokio::select! {
            is_admitted = admit(&node, own, &voters, Some(end.index)) => is_admitted,
            () = restored::report_missing(&node, &voters) => false,
        };
        node.awaited.send_replace(None);
        if !is_admitted {
            return;
        }
    }
    if !alone::may_begin(&node).await || node.fresh && !admit(&node, own, &voters, None).await {
        return;
    }
    node.peers.take_part();
    node.admitted.send_replace(true);
    node.event(
        0,
        "started",
        format!("node {} takes part, incarnation {}", node.name, node.identity.incarnation()),
    );
    let Some(turn) = voters.iter().position(|id| *id == own) else { return };
    let turn = FORMING_TURN.saturating_mul(u32::try_from(turn).unwrap_or(u32::MAX));
    let mut ready_since = Instant::now();
    for group in 0..node.groups.count() {
        let group = node.groups.when_running(group).await;
        while !group.is_initialized().await {
            if !node.founding.is_allowed() {
                tokio::time::sleep(HELLO_PAUSE).await;
                ready_since = Instant::now();
                continue;
            }
            let answers = hello_all(&node, HELLO_TIMEOUT, &[]).await;
            let voters_fresh =
                voters.iter().filter(|id| **id == own || answers.get(id).is_some_and(|a| a.fresh)).count();
            let formed_elsewhere = answers.values().any(|answer| !answer.fresh);
            // Once the members have changed, the topology's voters need not be those of the group's first entry.
            let has_changed = answers.values().any(|answer| Said::from(answer).members.at.0 > 0);
            if !formed_elsewhere
                && !node.topology.is_disputed()
                && voters_fresh == voters.len()
                && ready_since.elapsed() >= turn
                || group.id() > 0
                    && turn.is_zero()
                    && formed_here(&node)
                    && !answers.is_empty()
                    && !has_changed
            {
                match group.initialize(&voters).await {
                    Ok(()) => node.event(group.id(), "formed", format!("group {} formed", group.id())),
                    Err(error) => tracing::warn!(%error, "the group could not be formed yet"),
                }
            }
            tokio::time::sleep(HELLO_PAUSE).await;
        }
    }
}

/// Whether this node has formed group 0 in this run. If so, it also forms the other groups.
fn formed_here(node: &Node) -> bool {
    node.fresh && node.group_zero().is_ok_and(|zero| zero.leader().is_some())
}

/// Waits until enough nodes confirm that this node's id does not belong to another data directory. False: it does. `restored_end` is
/// where a restore has ended group 0, if the log is not empty.
async fn admit(node: &Node, own: u64, voters: &[u64], restored_end: Option<u64>) -> bool {
    let first = Electorate::first(voters.iter().copied());
    let mut goal = None;
    loop {
        let answers = hello_all(node, HELLO_TIMEOUT, &[]).await;
        if !topology::learn_heard(node, answers.values()) {
            return false;
        }
        let said = answers.iter().map(|(id, answer)| (*id, Said::from(answer).after_restore(restored_end)));
        match may_take_part(own, node.identity.incarnation(), &first, &said.collect(), &mut goal) {
            Admission::Granted => {
                return restored_end.is_some() || encryption_alarm::may_copy(node, &answers);
            }
            Admission::NotYet => {}
            Admission::Wiped { registered } if restored_end.is_some() => {
                let (dir, name) = (node.identity.dir().display(), &node.name);
                node.fail(format!(
                    "data directory {dir} was restored, but its cluster has run already and knows node {name} by incarnation \
                     {registered}: bring that directory back, or empty this one and run `tercet member replace {name}`"
                ));
                return false;
            }
            Admission::Wiped { registered } => {
                let failure = format!(
                    "data directory {} is empty, but the cluster knows node {} by incarnation {registered}: a wiped \
                     voter has forgotten what it acknowledged and must not vote; bring the old directory back, or let the \
                     others take it for lost with `tercet member replace {}`",
                    node.identity.dir().display(),
                    node.name,
                    node.name,
                );
                node.fail(failure);
                return false;
            }
        }
        tokio::time::sleep(HELLO_PAUSE).await;
    }
}

/// On the leader of group 0: gives the cluster its id, and registers every node's incarnation at first sight. The first round comes
/// quickly: if a directory is wiped before it is registered, its return is not noticed, although it may have acknowledged
/// something.
async fn keep_registry(node: Arc<Node>, form_level: u16) {
    let mut pause = FORMING_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = REGISTRY_PAUSE;
        let Ok(group) = node.group_zero() else { continue };
        let (formed, missing) = {
            let ledger = group.state().ledger();
            let missing: Vec<u64> = node
                .topology
                .nodes
                .iter()
                .map(|entry| entry.id)
                .filter(|id| node.topology.has(*id) && ledger.registered_incarnation(*id).is_none())
                .collect();
            (ledger.cluster_id().is_some(), missing)
        };
        if !formed {
            pause = FORMING_PAUSE;
        }
        if !group.is_leader() {
            continue;
        }
        if !formed {
            if node.topology.is_disputed() {
                hello_all(&node, HELLO_TIMEOUT, &[]).await;
                continue;
            }
            // A migrated log has its registrations before it gets an id, and a node that replays its log knows of its cluster.
            let is_new = missing.len() == node.topology.nodes.len() && node.topology.cluster().is_none();
            match node.founding.first_table() {
                _ if !is_new => form(&node, &group, None).await,
                Some(access) => form(&node, &group, Some(NewCluster { form_level, access })).await,
                // `tercet init` has ended too early, and must be run again.
                None => pause = REGISTRY_PAUSE,
            }
            continue;
        }
        if missing.is_empty() {
            continue;
        }
        let seen = all_processes(&node).await;
        for node_id in missing {
            if let Some(seen) = seen.get(&node_id).filter(|seen| seen.incarnation != 0) {
                if encryption_alarm::may_refuse(&node, node_id, alone::registered(*seen)).await {
                    continue;
                }
                // The start is registered later, when the process is known to take part.
                let registered = Registered { start: 0, nonce: 0, ..*seen };
                propose(&node, Command::RegisterNode { node_id, registered }).await;
            }
        }
    }
}

/// What a cluster begins with.
struct NewCluster {
    /// Its level, unless a voter speaks less.
    form_level: u16,
    /// Its access table. Empty: none.
    access: String,
}

/// Gives the cluster its id. A new one gets its level and its access table in the same proposal, so nobody sees it without them.
async fn form(node: &Node, zero: &Group, new: Option<NewCluster>) {
    let topology = Box::new(node.topology.said().clone());
    let mut commands = vec![Command::FormCluster { cluster_id: rand::random(), topology }];
    if let Some(NewCluster { form_level, access }) = new {
        let seen = all_processes(node).await;
        let spoken = node.topology.voters().filter_map(|voter| Some(seen.get(&voter.id)?.level));
        commands.push(Command::RaiseLevel { level: spoken.fold(form_level, u16::min), outside: Vec::new() });
        commands.extend((!access.is_empty()).then_some(Command::SetAccess { follows: 0, toml: access }));
    }
    let prepared: Result<Vec<_>, _> =
        commands.iter().map(|one| PreparedCommand::new(one).map(Arc::new)).collect();
    match (prepared, zero.leading_term()) {
        (Ok(prepared), Some(term)) => drop(join_all(zero.propose_together(term, prepared)).await),
        (Ok(_), None) => {}
        (Err(refusal), _) => tracing::error!(%refusal, "a command of this node's own is malformed"),
    }
}

/// The processes that answer, including this one, with the levels that they support.
async fn all_processes(node: &Node) -> BTreeMap<u64, Registered> {
    let of = |Process { incarnation, start, nonce }, level| Registered { incarnation, start, nonce, level };
    let mut seen: BTreeMap<u64, Registered> = hello_all(node, HELLO_TIMEOUT, &[])
        .await
        .into_iter()
        .filter_map(|(id, answer)| {
            Some((id, of(Process::of(answer.header.as_ref()?), answer.speaks.try_into().ok()?)))
        })
        .collect();
    seen.insert(node.identity.node_id(), of(node.identity.process(), crate::level::SPOKEN));
    seen
}

/// On the leader of group 0: registers the start of every process that it accepts as its node. So a directory that was put back to
/// an earlier state is noticed: it repeats a start number. While an earlier process is running, no later one is accepted.
async fn register_starts(node: Arc<Node>) {
    loop {
        tokio::time::sleep(REGISTRY_PAUSE).await;
        let Ok(zero) = node.group_zero() else { continue };
        if !zero.is_leader() || !*node.admitted.borrow() {
            continue;
        }
        let own = node.identity.node_id();
        let late: Vec<(u64, Process)> = {
            let ledger = zero.state().ledger();
            let taken = node.topology.nodes.iter().filter_map(|entry| match entry.id == own {
                true => Some((own, node.identity.process())),
                false => Some((entry.id, node.identity.processes().taken(entry.id)?)),
            });
            let is_late = |(id, process): &(u64, Process)| {
                let known = ledger.registered(*id);
                known.is_some_and(|known| {
                    known.incarnation == process.incarnation && known.start < process.start
                })
            };
            taken.filter(is_late).collect()
        };
        if late.is_empty() {
            continue;
        }
        let seen = all_processes(&node).await;
        for (node_id, process) in late {
            // Another process may answer by now. If so, the next round checks again.
            if let Some(&registered) = seen.get(&node_id).filter(|seen| alone::registered(**seen) == process)
            {
                propose(&node, Command::RegisterNode { node_id, registered }).await;
            }
        }
    }
}

/// Unbinds a node id from its lost data directory, so that the next directory can be bound to it.
///
/// # Errors
/// NO_LEADER or OUTCOME_UNKNOWN: try again.
pub async fn forget_incarnation(node: &Node, id: u64) -> Result<(), Refusal> {
    let loosed = Command::RegisterNode { node_id: id, registered: Registered::default() };
    let prepared = PreparedCommand::new(&loosed)?;
    match node.group_zero()?.propose(Arc::new(prepared)).await {
        Proposed::Done { .. } => Ok(()),
        Proposed::NotLeader(_) => Err(Refusal::new(Reason::NoLeader, "", "leadership has just moved")),
        Proposed::Refused(refusal) => Err(refusal),
        Proposed::Unknown(why) => Err(Refusal::new(Reason::OutcomeUnknown, "", why)),
    }
}

async fn propose(node: &Node, command: Command) {
    let prepared = match PreparedCommand::new(&command) {
        Ok(prepared) => Arc::new(prepared),
        Err(refusal) => return tracing::error!(%refusal, "a command of this node's own is malformed"),
    };
    let Ok(zero) = node.group_zero() else { return };
    match zero.propose(prepared).await {
        Proposed::Done { .. } => {}
        Proposed::NotLeader(_) => tracing::debug!(?command, "not the leader any more"),
        Proposed::Refused(refusal) => tracing::debug!(?command, %refusal, "not proposed"),
        Proposed::Unknown(why) => tracing::debug!(?command, why, "outcome unknown; looked at again"),
    }
}

/// Whether this node's id still belongs to another directory, and not only in the part of the log that this node has applied. A
/// directory that replaces a lost one applies the old registration first.
async fn is_still_registered(node: &Node, applied: u64) -> bool {
    let heard: Vec<Said> = hello_all(node, HELLO_TIMEOUT, &[]).await.values().map(Said::from).collect();
    if heard.iter().all(|said| said.applied <= applied) {
        // No other node has applied more.
        return true;
    }
    registered_by(heard.iter()).is_some_and(|known| known != node.identity.incarnation())
}

/// Stores the cluster id in NODE, and stops the node if its id has been bound to another directory.
async fn follow_group_zero(node: Arc<Node>) {
    let mut zero = node.groups.when_running(0).await;
    let mut applied = zero.state().applied();
    loop {
        let (registered, applied_index) = {
            let ledger = zero.state().ledger();
            let applied_index = ledger.applied().map_or(0, |(_, index)| index);
            let registered = ledger.registered_incarnation(node.identity.node_id());
            (registered.filter(|_| !node.is_original(&ledger)), applied_index)
        };
        let cluster = topology::applied_cluster(&node, &zero);
        let cluster_id = cluster.as_ref().map(|cluster| cluster.id);
        // The topology is stored before the cluster id. So a directory with the id always has the topology.
        if cluster.is_some_and(|cluster| !topology::learn(&node, cluster, true)) {
            return;
        }
        if let Some(id) = cluster_id {
            let hex = tercet_base::hex::encode(&id);
            if let Err(error) = node.identity.learn_cluster_id(&hex) {
                node.fail(error.to_string());
                return;
            }
        }
        // A log that is still being copied begins with the registration of the directory before this one.
        let is_copied = applied_index >= node.epochs.keeper.floor(0);
        if let Some(other) = registered.filter(|known| is_copied && *known != node.identity.incarnation())
            && is_still_registered(&node, applied_index).await
        {
            node.fail(format!(
                "node {} is registered with incarnation {other}, this data directory is {}",
                node.name,
                node.identity.incarnation()
            ));
            return;
        }
        if cluster_id.is_some() && registered == Some(node.identity.incarnation()) {
            return;
        }
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = node.groups.until_replaced(&zero) => {
                zero = node.groups.when_running(0).await;
                applied = zero.state().applied();
            }
        }
    }
}
