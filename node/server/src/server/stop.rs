//! Stops a node in order and in bounded time (docs/contributors/design-replication.md).
//!
//! Invariants: leadership is given away while all services still run; no open connection is waited for longer than [`DRAIN_MAX`];
//! the log is closed last.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;

use super::Server;
use crate::node::Node;
use crate::raft::group::Group;

/// Time limit for giving leadership away. It takes one or two round trips and a flush.
const GIVE_AWAY_MAX: Duration = Duration::from_millis(500);
/// Time limit for open calls and connections at a stop.
const DRAIN_MAX: Duration = Duration::from_millis(1_000);
/// Time limit for the tasks of a stopped node to end.
const LET_GO_MAX: Duration = Duration::from_secs(3);
/// What a start makes in a new data directory, besides the proofs. NODE is last: without it, the rest would look like a damaged directory.
const MADE: [&str; 14] = [
    "log",
    "index",
    "archive",
    "tables",
    "days",
    "fencing",
    "BACKUP",
    "BALLAST",
    "TOPOLOGY",
    "EPOCH",
    "EPOCH.old",
    "LOCK",
    "NODE.old",
    "NODE",
];

/// Removes what a node has made that never took part, so that the next start can make an encrypted directory. Other files stay.
fn unmake(dir: &Path, groups: u32) -> std::io::Result<()> {
    let proofs = (0..groups).map(|group| format!("proof-{group}"));
    for path in proofs.chain(MADE.map(str::to_owned)).map(|name| dir.join(name)) {
        match path.symlink_metadata() {
            Ok(found) if found.is_dir() => std::fs::remove_dir_all(path)?,
            Ok(_) => std::fs::remove_file(path)?,
            Err(_) => {}
        }
    }
    Ok(())
}

impl Server {
    /// Whether the node cannot continue because its new data directory must be encrypted. Its stop then empties that directory.
    #[must_use]
    pub fn lacks_key(&self) -> bool {
        self.node.lacks_key.load(Ordering::Acquire)
    }

    /// Hands leadership over, stops serving, stops Raft, writes the last checkpoint and closes the log. Then waits until the data
    /// directory is free.
    pub async fn stop(self) {
        let stopped = self.shut_down(std::future::pending()).await;
        stopped.let_go().await;
    }

    /// Like [`Server::stop`], for a cluster that stops as a whole: leadership is not handed over.
    pub async fn stop_with_all(self) {
        let stopped = self.shut_down(std::future::ready(())).await;
        stopped.let_go().await;
    }

    /// Stops the node in this order: it gives leadership away while all services still run; it accepts nothing new, and answers or
    /// cuts off open requests; it stops Raft, writes the last checkpoint and closes the log. Each step has a time limit, except
    /// those of the disk. When `hasten` completes, the node no longer gives leadership away, and waits for no caller.
    pub async fn shut_down(mut self, hasten: impl Future<Output = ()>) -> Stopped {
        let mut hasten = std::pin::pin!(hasten);
        self.node.leaving.send_replace(true);
        let groups = self.node.groups.running();
        groups.iter().for_each(|group| group.leave());
        let is_hasty = tokio::select! {
            biased;
            () = hasten.as_mut() => true,
            () = self.give_away(&groups) => false,
        };
        self.stopping.send_replace(true);
        if !is_hasty {
            let tasks = &mut self.tasks;
            let drained = async { while tasks.join_next().await.is_some() {} };
            tokio::select! {
                biased;
                () = hasten.as_mut() => {}
                _ = tokio::time::timeout(DRAIN_MAX, drained) => {}
            }
        }
        // An aborted task releases its listener only when it has ended. After this the ports are free for a restart.
        let ended = tokio::time::timeout(DRAIN_MAX, self.tasks.shutdown()).await;
        if ended.is_err() {
            tracing::warn!(node = self.node.name, "a service does not end");
        }
        join_all(groups.iter().map(|group| group.shutdown())).await;
        drop(groups);
        let log = self.node.log().clone();
        let identity = self.node.identity.clone();
        let closing = tokio::task::spawn_blocking(move || {
            log.close();
            identity.note_batch(log.durable_batch())
        });
        match closing.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "NODE does not say how far the log has come"),
            Err(_) => tracing::error!("the log did not close"),
        }
        if self.lacks_key()
            && let Err(error) = unmake(self.node.identity.dir(), self.node.groups.count())
        {
            tracing::warn!(%error, "the data directory holds no entries; empty it before the node starts with a key");
        }
        Stopped { node: self.node }
    }

    /// Hands the leadership of all groups that this node leads to other nodes.
    async fn give_away(&self, groups: &[Arc<Group>]) {
        let node = &self.node;
        let given = groups.iter().filter(|group| group.is_leader()).map(|group| async move {
            let rank = |id| {
                let zone = node.topology.node_by_id(id).map_or("", |entry| entry.zone.as_str());
                node.topology.leader_rank(group.id(), zone)
            };
            let is_given = group.give_away(rank, GIVE_AWAY_MAX).await;
            tracing::info!(node = node.name, group = group.id(), is_given, "leadership before the stop");
        });
        join_all(given).await;
    }
}

/// A stopped node whose log is closed.
pub struct Stopped {
    node: Arc<Node>,
}

impl Stopped {
    /// Waits until no task uses the node any more, so that its data directory is free when `stop` returns.
    pub async fn let_go(self) {
        let Self { node, .. } = self;
        let (replica, name) = (node.replica.clone(), node.name.clone());
        let deadline = Instant::now() + LET_GO_MAX;
        wait_until_sole(&name, node, deadline).await;
        let index = replica.params.index.clone();
        wait_until_sole(&name, replica, deadline).await;
        wait_until_sole(&name, index, deadline).await;
    }
}

/// Waits until `part` has no other owner, and drops it.
async fn wait_until_sole<T>(node: &str, part: Arc<T>, deadline: Instant) {
    while Arc::strong_count(&part) > 1 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let users = Arc::strong_count(&part) - 1;
    if users > 0 {
        tracing::warn!(node, users, "something still uses the stopped node");
    }
}
