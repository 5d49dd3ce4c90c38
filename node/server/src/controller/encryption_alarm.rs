//! Keeps a node of an encrypted cluster from storing plain data, as after a rejoin or replacement without its key.
//!
//! The leader of group 0 records in the log which nodes are encrypted. A new plain directory hears of that from its peers, and refuses
//! before it takes part. One that holds data already raises an alarm.
//!
//! Invariants: only a node's registered directory changes its record; a plain directory clears the record only with
//! `serve --unencrypted`; a directory that will refuse is not registered; the alarm stops no node, because a recovery may need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use tercet_proto::v1;

use super::{HELLO_TIMEOUT, REGISTRY_PAUSE, greeting_limit};
use crate::identity::processes::Process;
use crate::ledger::Command;
use crate::node::{EncryptionRecord, Node};
use crate::raft::group::Group;

/// What this node wants recorded. None: it is plain, and nobody has confirmed that.
pub(crate) fn wanted(node: &Node) -> Option<bool> {
    if node.identity.key().is_some() { Some(true) } else { node.unencrypted.then_some(false) }
}

/// The record of the node `id`, as far as this node has applied the log.
fn recorded(node: &Node, id: u64) -> EncryptionRecord {
    let Ok(zero) = node.group_zero() else { return EncryptionRecord::default() };
    let ledger = zero.state().ledger();
    EncryptionRecord {
        applied_index: ledger.applied().map_or(0, |(_, index)| index),
        expected: ledger.expects_encryption(id) && !node.is_original(&ledger),
    }
}

/// Whether a new directory must be encrypted, or confirmed as plain: this node is encrypted, or knows of one that is.
pub(crate) fn is_expected(node: &Node) -> bool {
    wanted(node) == Some(true) || node.topology.nodes.iter().any(|entry| recorded(node, entry.id).expected)
}

/// Whether a new directory may take the cluster's entries, by the answers that have admitted it. If not, the node stops.
pub(super) fn may_copy(node: &Node, answers: &BTreeMap<u64, v1::HelloResponse>) -> bool {
    let newest = answers.values().max_by_key(|answer| answer.applied_index);
    // There is no record yet at a founding, or right after a restore.
    let has_encrypted_peer = answers.values().any(|answer| answer.wants_encryption == Some(true));
    let needs_key = has_encrypted_peer || newest.is_some_and(|answer| answer.expects_encryption);
    if wanted(node).is_some() || !needs_key {
        return true;
    }
    node.lacks_key.store(true, Ordering::Release);
    node.fail(
        "it was encrypted, or other nodes are, and without a key it would store their entries in plain text: start it with \
         --key-file or --key-command, or confirm with --unencrypted; nothing was copied"
            .to_owned(),
    );
    false
}

/// On the leader of group 0: whether this process is about to refuse in [`may_copy`]. Its id must stay free for the next start.
pub(super) async fn may_refuse(node: &Node, id: u64, process: Process) -> bool {
    let is_keyless = |answer: v1::HelloResponse| answer.wants_encryption.is_none() && answer.last_index == 0;
    id != node.id() && is_expected(node) && greet(node, id, process).await.map_or(true, is_keyless)
}

/// Keeps the newest record of this node that its peers report. So a directory that still copies the log raises no outdated alarm.
pub(super) fn note_answers(node: &Node, answers: &BTreeMap<u64, v1::HelloResponse>) {
    if let Some(newest) = answers.values().max_by_key(|answer| answer.applied_index) {
        let record =
            EncryptionRecord { applied_index: newest.applied_index, expected: newest.expects_encryption };
        node.reported_encryption.send_replace(record);
    }
}

/// Whether this node stores plain data although the cluster expects it to be encrypted.
pub(crate) fn is_raised(node: &Node) -> bool {
    if wanted(node).is_some() {
        return false;
    }
    let own = recorded(node, node.id());
    let reported = *node.reported_encryption.borrow();
    own.expected && (own.applied_index >= reported.applied_index || reported.expected)
}

/// Logs the alarm and makes an event of it, once for each start.
pub(super) async fn announce(node: Arc<Node>) {
    // Before its admission a node has not heard its peers, and its own record may be outdated.
    while !(*node.admitted.borrow() && is_raised(&node)) {
        tokio::time::sleep(REGISTRY_PAUSE).await;
    }
    let name = &node.name;
    let message = format!(
        "node {name} is NOT ENCRYPTED, although it was before: stop it, erase its data directory, run `tercet member replace {name}` \
         and start it with its key; or confirm with `tercet serve --unencrypted`"
    );
    tracing::warn!("{message}");
    node.event(0, "encryption_lost", message);
}

/// On the leader of group 0: keeps the members' records up to date. Each process is asked once in each term.
pub(super) async fn keep_records(node: Arc<Node>) {
    let mut checked: BTreeMap<u64, (u64, Process)> = BTreeMap::new();
    loop {
        tokio::time::sleep(REGISTRY_PAUSE).await;
        let Ok(zero) = node.group_zero() else { continue };
        let Some(term) = zero.leading_term().filter(|_| zero.is_recovered()) else { continue };
        let mut due = registered_processes(&node, &zero);
        due.retain(|id, process| checked.get(id) != Some(&(term, *process)));
        let updates = join_all(due.iter().map(|(id, process)| update(&node, &zero, *id, *process))).await;
        for ((id, process), result) in due.into_iter().zip(updates) {
            match result {
                Ok(()) => _ = checked.insert(id, (term, process)),
                Err(why) => tracing::debug!(peer = id, why, "encryption is not recorded yet"),
            }
        }
    }
}

/// The nodes that run on their registered directories, or have done so. Learners hold every entry, too.
fn registered_processes(node: &Node, zero: &Group) -> BTreeMap<u64, Process> {
    let (voters, in_contact) = (zero.electorate().everybody(), zero.in_contact());
    let ids = node.topology.nodes.iter().map(|entry| entry.id).filter(|id| node.topology.has(*id));
    let ids = ids.filter(|id| in_contact.contains(id) || !voters.contains(id));
    let others = ids.filter_map(|id| Some((id, node.identity.processes().taken(id)?)));
    let mut processes: BTreeMap<u64, Process> = others.collect();
    processes.insert(node.id(), node.identity.process());
    let ledger = zero.state().ledger();
    processes.retain(|id, process| ledger.registered_incarnation(*id) == Some(process.incarnation));
    processes
}

async fn update(node: &Node, zero: &Group, node_id: u64, process: Process) -> Result<(), String> {
    let wish = if node_id == node.id() {
        wanted(node)
    } else {
        greet(node, node_id, process).await?.wants_encryption
    };
    match wish.filter(|expected| *expected != recorded(node, node_id).expected) {
        Some(expected) => zero
            .carry_out(&Command::SetEncryption { node_id, expected })
            .await
            .map_err(|refusal| refusal.to_string()),
        None => Ok(()),
    }
}

/// Greets a process of another node. The answer has its [`wanted`].
async fn greet(node: &Node, id: u64, process: Process) -> Result<v1::HelloResponse, String> {
    let mut request = v1::HelloRequest { header: Some(node.peers.header(id, 0)), ..Default::default() };
    node.topology.ask_with(&mut request);
    let limit = greeting_limit(&node.topology, HELLO_TIMEOUT);
    let answer =
        tokio::time::timeout(limit, node.peers.hello(id, request)).await.map_err(|_| "no answer")??;
    // The short answers to a stranger or to another epoch have no level.
    if answer.speaks == 0 || answer.header.as_ref().map(Process::of) != Some(process) {
        return Err("the answer is incomplete, or from another process".into());
    }
    Ok(answer)
}
