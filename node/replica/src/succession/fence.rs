//! Fences nodes of a former epoch, and proposes the first command of a new one.
//!
//! All nodes greet each other every two seconds, whatever their state. A greeting between different epochs carries the takeover
//! record. So when an old city comes back, the first greeting that gets through fences it, in either direction, and a fenced node passes the
//! record on to its neighbours. Where greetings are refused, [`super::unfenced`] brings the record.
//!
//! Invariants: a node is fenced by what a survivor answers from its address in the topology, or by a greeting if no survivor can be
//! asked. It is never fenced by a copy of a survivor that took over elsewhere while the survivor itself continues. The fenced state
//! is durable before it is reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_proto::v1;

use super::{complete_answer, ends, greet_all, greet_own, logs, unfenced};
use crate::epoch::{Epoch, Record, Relation, Standing, State};
use crate::ledger::{Command, PreparedCommand};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::epochs::Later;

/// Minimum interval between two rounds of greetings. A former leader sends a message every few milliseconds.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two attempts to reach the nodes that are not fenced. A city that comes back elects a leader in about this time.
const UNFENCED_PAUSE: Duration = Duration::from_millis(250);
/// Pause between two rounds of a fenced node's greetings, which tell the others that it is fenced.
const FENCED_PAUSE: Duration = Duration::from_secs(1);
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

/// The takeover record in a message, if it prevails over all that this node knows of.
fn news(node: &Replica, bytes: &[u8]) -> Option<Record> {
    let record = Record::decode(bytes).ok()?;
    let is_ours = node.epochs.keeper.cluster_id().is_none_or(|own| own == record.cluster_id);
    (is_ours && node.epochs.state().is_superseded_by(&record)).then_some(record)
}

/// The record that prevails over the others.
fn newest(records: impl Iterator<Item = Record>) -> Option<Record> {
    records.reduce(|one, other| if other.supersedes(&one) { other } else { one })
}

/// Notes a record that has to be checked before it fences this node.
fn hear_of(node: &Replica, record: Record) {
    node.epochs.later.send_if_modified(|heard| {
        let is_news = heard.is_none();
        heard.get_or_insert(Later { record, is_answer: false });
        is_news
    });
}

/// Removes the answers of other epochs. An answer from a later epoch fences this node.
pub async fn keep_own(node: &Replica, answers: &mut BTreeMap<u64, v1::HelloResponse>) {
    answers.iter().for_each(|(id, answer)| ends::hear(node, *id, answer.end.as_ref()));
    unfenced::on_answers(node, answers);
    let later = newest(answers.values().filter_map(|answer| news(node, &answer.takeover)));
    let passed_on = newest(answers.values().filter_map(|answer| news(node, &answer.fenced_by)));
    answers.retain(|_, answer| {
        answer.header.as_ref().is_none_or(|header| relation_of(node, header) == Relation::Same)
    });
    // A separate task does the fencing, because the caller may be cancelled half-way.
    match (later, passed_on) {
        (Some(record), _) => drop(node.epochs.later.send_replace(Some(Later { record, is_answer: true }))),
        (None, Some(record)) => hear_of(node, record),
        (None, None) => return,
    }
    let fenced = async { node.epochs.later.subscribe().wait_for(Option::is_none).await.is_ok() };
    let _is_in_time = tokio::time::timeout(FENCE_PATIENCE, fenced).await.is_ok();
}

/// Answers a greeting from another epoch with this node's takeover record. None: the greeting is from this epoch.
#[must_use]
pub fn tell_other_epoch(node: &Replica, request: &v1::HelloRequest) -> Option<v1::HelloResponse> {
    ends::hear(node, request.header.as_ref()?.from_node, request.end.as_ref());
    let told = tell_denied(node, request)?;
    if let Some(record) = news(node, &request.takeover) {
        hear_of(node, record);
    }
    Some(v1::HelloResponse { unfenced: None, ..complete_answer(node, request, told) })
}

/// Like [`tell_other_epoch`], for a node whose certificate is denied. It is told the record and nothing else, and its own record fences nobody:
/// its key may be a thief's.
#[must_use]
pub fn tell_denied(node: &Replica, request: &v1::HelloRequest) -> Option<v1::HelloResponse> {
    let header = request.header.as_ref().filter(|header| relation_of(node, header) != Relation::Same)?;
    if request.fenced {
        unfenced::on_fenced(node, header.from_node);
    }
    Some(v1::HelloResponse { takeover: record_of(node), ..Default::default() })
}

/// A message was refused because of its epoch. If it came from a former epoch, its sender has not heard of the takeover.
pub fn refused(node: &Replica, header: Option<&v1::Header>) {
    if header.is_some_and(|header| relation_of(node, header) == Relation::Former) {
        node.epochs.former.notify_one();
    }
}

/// Brings the takeover record to the nodes that lack it. Greets all of them as soon as a message from a former epoch arrives: waiting for the
/// next regular greeting would leave that sender running longer.
pub async fn announce(node: Arc<Replica>) {
    let on_message = async {
        loop {
            node.epochs.former.notified().await;
            drop(greet_all(&node, false).await);
            tokio::time::sleep(ANNOUNCE_PAUSE).await;
        }
    };
    let regularly = async {
        loop {
            if node.epochs.state().standing == Standing::Fenced {
                ends::find_own(&node).await;
                drop(greet_own(&node).await);
                tokio::time::sleep(FENCED_PAUSE).await;
            } else {
                // These nodes may be denied, so their answers fence nobody.
                unfenced::on_answers(&node, &unfenced::send_record(&node).await);
                tokio::time::sleep(UNFENCED_PAUSE).await;
            }
        }
    };
    futures::future::join3(on_message, regularly, ends::keep_recording(&node)).await;
}

/// Processes what other nodes report about later epochs.
pub async fn heed(node: Arc<Replica>) {
    let mut later = node.epochs.later.subscribe();
    // The takeover of a copy stays void while the original is down.
    let mut void = None;
    while later.wait_for(Option::is_some).await.is_ok() {
        let heard = later.borrow().clone();
        match &heard {
            Some(Later { record, is_answer: true }) => fence(&node, record).await,
            Some(Later { record, is_answer: false }) if void != Some(record.epoch()) => {
                match judge_greeting(&node, record).await {
                    Some(confirmed) => fence(&node, &confirmed).await,
                    None => void = Some(record.epoch()),
                }
            }
            Some(_) | None => {}
        }
        node.epochs.later.send_if_modified(|now| *now == heard && now.take().is_some());
    }
}

/// Checks a record of a later epoch, which may come from a copy of a node. Nodes that have really taken over confirm it from their
/// addresses in the topology. Returns the record that counts; None: it is a copy's.
async fn judge_greeting(node: &Replica, record: &Record) -> Option<Record> {
    let answers = greet_all(node, false).await;
    if let Some(said) = newest(answers.values().filter_map(|answer| news(node, &answer.takeover))) {
        return Some(said);
    }
    let goes_on = answers.iter().find(|(id, answer)| {
        let header = answer.header.as_ref().filter(|_| !answer.pledged && answer.fenced != Some(true));
        let header = header.filter(|header| {
            Epoch::named_by(header) == record.follows || relation_of(node, header) == Relation::Same
        });
        header.is_some_and(|header| record.has_survivor(**id, header.incarnation))
    });
    let Some((survivor, _)) = goes_on else { return Some(record.clone()) };
    let survivor = node.name_of(*survivor);
    tracing::error!(
        survivor,
        "a copy of a node has taken over elsewhere and greets this one: it is not heeded"
    );
    None
}

/// Fences this node, because a takeover has begun an epoch without it; or begins that epoch, if the takeover rests on this node.
async fn fence(node: &Replica, record: &Record) {
    let _one_at_a_time = node.epochs.changing.lock().await;
    let (state, name) = (node.epochs.state(), &node.name);
    if state.standing == Standing::Adopting || !state.is_superseded_by(record) {
        return;
    }
    let is_survivor = record.has_survivor(node.id(), node.params.incarnation);
    if (0..node.groups.count()).all(|group| node.log().state(group).last.is_none()) {
        // A node with an empty log has no history of its own, so it joins the new epoch.
        node.epochs.keeper.change_unfenced(&|known| *known = None);
        if keep(node, State::of(record.clone()))
            && let Err(error) = node.let_go().await
        {
            node.fail(error.to_string());
        }
        return;
    }
    if is_survivor && let Ok(adopting) = state.adopt(record.clone()) {
        // The takeover that this node has pledged to is now fixed.
        if keep(node, adopting) {
            // An error has already stopped the node.
            drop(begin(node).await);
        }
        return;
    }
    let Some(fenced) = state.fence(record) else {
        // It is fenced already. If it ever takes over, it has to end the newest epoch.
        keep(node, State { next: Some(record.clone()), ..state });
        return;
    };
    if is_survivor {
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
            if group.is_opened() && node.is_beyond_epoch(&group.state().ledger(), number) {
                // This shows only now, after the log has been applied again.
                return node.fail(later_log(&node.name, number));
            }
            // Before the opening, which tracks the abandoned history only at a level that can.
            if group.id() == 0 {
                node.keep_level(&group).await;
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
