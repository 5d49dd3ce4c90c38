//! Fences nodes of a former epoch, and proposes the first command of a new one.
//!
//! All nodes greet each other every two seconds, whatever their state. A greeting between different epochs carries the takeover
//! record and nothing else. So when an old city comes back, the first greeting that gets through fences it, in either direction.
//!
//! Invariants: a node is fenced by what a survivor answers from its address in the topology, or by a greeting if no survivor can be
//! asked. It is never fenced by a copy of a survivor that took over elsewhere while the survivor itself continues. The fenced state
//! is durable before it is reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_proto::v1;
use tercet_storage::mutants::Mutant;

use super::{greet_all, logs};
use crate::epoch::{Epoch, Record, Relation, State};
use crate::ledger::{Command, PreparedCommand};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::epochs::Later;

/// Minimum interval between two rounds of greetings. A former leader sends a message every few milliseconds.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
const OPEN_PAUSE: Duration = Duration::from_millis(20);
/// How long the caller waits until this node is fenced before it acts on the answers.
const FENCE_PATIENCE: Duration = Duration::from_secs(5);

/// The takeover record that began this node's epoch, for greetings.
#[must_use]
pub fn record_of(node: &Replica) -> bytes::Bytes {
    node.epochs.state().record.map_or_else(bytes::Bytes::new, |record| record.encode().into())
}

fn relation_of(node: &Replica, header: &v1::Header) -> Relation {
    node.epochs.state().epoch.relation_of(&Epoch::named_by(header))
}

/// Removes the answers of other epochs. An answer from a later epoch fences this node.
pub async fn keep_own(node: &Replica, answers: &mut BTreeMap<u64, v1::HelloResponse>) {
    let mut later = None;
    answers.retain(|peer, answer| match answer.header.as_ref().map(|header| relation_of(node, header)) {
        None | Some(Relation::Same) => true,
        Some(Relation::Former) => false,
        Some(Relation::Later) => {
            later = read(node, &answer.takeover).or(later.take());
            false
        }
        Some(Relation::Forked) => {
            let peer = node.name_of(*peer);
            tracing::error!(peer, "two takeovers did not know of each other: their histories have forked");
            false
        }
    });
    if let Some(record) = later {
        // A separate task does the fencing, because the caller may be cancelled half-way.
        node.epochs.later.send_replace(Some(Later { record, is_answer: true }));
        let fenced = async { node.epochs.later.subscribe().wait_for(Option::is_none).await.is_ok() };
        let _is_in_time = tokio::time::timeout(FENCE_PATIENCE, fenced).await.is_ok();
    }
}

/// Answers a greeting from another epoch with this node's takeover record, and nothing else. None: the greeting is from this epoch.
#[must_use]
pub fn tell_other_epoch(node: &Replica, request: &v1::HelloRequest) -> Option<v1::HelloResponse> {
    let relation = relation_of(node, request.header.as_ref()?);
    if relation == Relation::Same {
        return None;
    }
    if relation == Relation::Later
        && let Some(record) = read(node, &request.takeover)
    {
        node.epochs.later.send_if_modified(|heard| {
            let is_news = heard.is_none();
            heard.get_or_insert(Later { record, is_answer: false });
            is_news
        });
    }
    Some(v1::HelloResponse { takeover: record_of(node), ..Default::default() })
}

/// A message was refused because of its epoch. If it came from a former epoch, its sender has not heard of the takeover.
pub fn refused(node: &Replica, header: Option<&v1::Header>) {
    if header.is_some_and(|header| relation_of(node, header) == Relation::Former) {
        node.epochs.former.notify_one();
    }
}

/// Greets the other nodes as soon as a message from a former epoch arrives. Waiting for the next regular greeting would leave that
/// sender running longer.
pub async fn announce(node: Arc<Replica>) {
    loop {
        node.epochs.former.notified().await;
        drop(greet_all(&node).await);
        tokio::time::sleep(ANNOUNCE_PAUSE).await;
    }
}

/// Processes what other nodes report about later epochs.
pub async fn heed(node: Arc<Replica>) {
    let mut later = node.epochs.later.subscribe();
    while later.wait_for(Option::is_some).await.is_ok() {
        let heard = later.borrow().clone();
        match &heard {
            Some(Later { record, is_answer: true }) => fence(&node, record).await,
            Some(Later { record, is_answer: false }) => judge_greeting(&node, record).await,
            None => {}
        }
        node.epochs.later.send_if_modified(|now| *now == heard && now.take().is_some());
    }
}

fn read(node: &Replica, bytes: &[u8]) -> Option<Record> {
    let record = Record::decode(bytes).ok()?;
    node.epochs.keeper.cluster_id().is_none_or(|own| own == record.cluster_id).then_some(record)
}

/// Checks a greeting from a later epoch, which may come from a copy of a node. Nodes that have really taken over confirm it from
/// their addresses in the topology.
async fn judge_greeting(node: &Replica, record: &Record) {
    if node.epochs.state().fence(record).is_none() {
        return;
    }
    let answers = greet_all(node).await;
    let of = |answer: &v1::HelloResponse, wanted| {
        answer.header.as_ref().filter(|header| relation_of(node, header) == wanted).cloned()
    };
    let later = answers.values().filter(|answer| of(answer, Relation::Later).is_some());
    if let Some(said) = later.filter_map(|answer| read(node, &answer.takeover)).next() {
        return fence(node, &said).await;
    }
    let goes_on = answers.iter().find(|(id, answer)| {
        let header = of(answer, Relation::Same).filter(|_| !answer.pledged);
        header.is_some_and(|header| record.has_survivor(**id, header.incarnation))
    });
    match goes_on {
        Some((survivor, _)) => {
            let survivor = node.name_of(*survivor);
            tracing::error!(
                survivor,
                "a copy of a node has taken over elsewhere and greets this one: it is not heeded"
            );
        }
        None => fence(node, record).await,
    }
}

/// Fences this node, because a takeover has begun an epoch without it.
async fn fence(node: &Replica, record: &Record) {
    let _one_at_a_time = node.epochs.changing.lock().await;
    let (state, name) = (node.epochs.state(), &node.name);
    let Some(fenced) = state.fence(record) else { return };
    if (0..node.groups.count()).all(|group| node.log().state(group).last.is_none()) {
        // A node with an empty log has no history of its own, so it joins the new epoch.
        let joined = State::of(record.clone());
        if keep(node, joined)
            && let Err(error) = node.let_go().await
        {
            node.fail(error.to_string());
        }
        return;
    }
    if record.has_survivor(node.id(), node.params.incarnation) {
        if let Ok(adopting) = state.adopt(record.clone()) {
            // The takeover that this node has pledged to is now fixed.
            if keep(node, adopting) {
                // An error has already stopped the node.
                drop(begin(node).await);
            }
            return;
        }
        return node.fail(format!(
            "node {name}: the takeover of epoch {} rests on this node, and its data directory knows nothing of that: it was put back to an \
             earlier state",
            record.epoch().number
        ));
    }
    if keep(node, fenced) {
        node.hold().await;
        node.event(
            0,
            "fenced",
            format!("node {name}: a takeover has begun epoch {} without it", record.epoch().number),
        );
    }
}

/// Stores the node's state in its epoch. False: it cannot be written, and the node stops.
pub(super) fn keep(node: &Replica, state: State) -> bool {
    let kept = node.epochs.keeper.keep(state);
    if let Err(error) = &kept {
        node.fail(format!("node {}: its file EPOCH cannot be written: {error}", node.name));
    }
    kept.is_ok()
}

/// Writes the logs for the node's epoch, and starts the groups in it.
///
/// # Errors
/// Why the node cannot continue, as text.
pub(super) async fn begin(node: &Replica) -> Result<(), String> {
    let state = node.epochs.state();
    let done = async {
        if let Some(record) = &state.record {
            logs::write(node.log(), node.id(), record).await.map_err(|error| error.to_string())?;
        }
        node.epochs.keeper.keep(state.begin()).map_err(|error| format!("its file EPOCH: {error}"))?;
        node.let_go().await.map_err(|error| error.to_string())
    };
    let done = done.await.map_err(|error| format!("node {}: {error}", node.name));
    match &done {
        Ok(()) => {
            node.event(0, "took_over", format!("node {} goes on in epoch {}", node.name, state.epoch.number))
        }
        Err(error) => node.fail(error.clone()),
    }
    done
}

/// Opens the node's epoch in the groups that this node leads. Group 0 comes last, after it has learnt of the journals in the other
/// groups. It may have lost some of its mappings, and such a journal must not be created again in another group.
pub async fn open(node: Arc<Replica>) {
    loop {
        tokio::time::sleep(OPEN_PAUSE).await;
        for group in (0..node.groups.count()).rev().filter_map(|group| node.group(group).ok()) {
            let number = node.epochs.state().epoch.number;
            // In this order: both take the ledger's lock, and whoever holds it must not take it again.
            if group.is_opened() && group.state().ledger().epoch() > number {
                // This shows only now, after the log has been applied again.
                return node.fail(later_log(&node.name, number));
            }
            if group.is_opened() {
                close(&node, &group).await;
                continue;
            }
            if !group.is_leader() || group.id() == 0 && !adopt_journals(&node, &group).await {
                break;
            }
            let Some(record) = node.epochs.state().record else { break };
            let number = record.epoch().number;
            propose(&group, &Command::OpenEpoch(Box::new(record))).await;
            if group.is_opened() {
                let what = format!("group {}: epoch {number} has begun", group.id());
                node.event(group.id(), "epoch_opened", what);
            }
        }
    }
}

/// Ends the time alone once the group's voters can lose any zone again.
async fn close(node: &Replica, group: &Group) {
    let (epoch, is_alone) = {
        let ledger = group.state().ledger();
        (ledger.epoch(), ledger.is_alone())
    };
    if is_alone && group.is_leader() && group.bears_any_zone() {
        propose(group, &Command::CloseAlone { epoch }).await;
        if !group.state().ledger().is_alone() {
            let what = format!("group {}: entries need the zones of their class again", group.id());
            node.event(group.id(), "alone_closed", what);
        }
    }
}

/// The error for a node whose EPOCH file was replaced by an older one.
#[must_use]
pub fn later_log(node: &str, number: u64) -> String {
    format!(
        "node {node}: its log has come to a later epoch than its file EPOCH says, {number}: write that anew with `tercet epoch restore` and the \
         certificate of the last takeover"
    )
}

/// Tells group 0 of every journal that it does not know. False: some are still unknown to it.
async fn adopt_journals(node: &Replica, zero: &Group) -> bool {
    if Mutant::MapNotAdopted.is_planted() {
        return true;
    }
    let mut unknown = Vec::new();
    for id in 1..node.groups.count() {
        let Ok(group) = node.group(id) else { return false };
        let names: Vec<String> =
            group.state().ledger().journals(None).map(|journal| journal.name().to_string()).collect();
        let ledger = zero.state().ledger();
        unknown.extend(
            names.into_iter().filter(|name| ledger.mapped_group(name).is_none()).map(|name| (name, id)),
        );
    }
    for (name, group) in unknown {
        propose(zero, &Command::AdoptJournal { name: name.clone(), group }).await;
        if zero.state().ledger().mapped_group(&name).is_none() {
            return false;
        }
    }
    true
}

/// Proposes a command. Its outcome is visible in the log.
async fn propose(group: &Group, command: &Command) {
    match PreparedCommand::new(command) {
        Ok(command) => drop(group.propose(Arc::new(command)).await),
        Err(refusal) => tracing::error!(%refusal, "the epoch cannot be begun"),
    }
}
