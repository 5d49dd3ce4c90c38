//! One running node: the state that its services share.
//!
//! Invariant: every field is set once at the start; changing state is in the groups, the identity, the topology and the log.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use tercet_proto::v1;
use tokio::sync::{broadcast, watch};

use crate::access::Table;
use crate::alarms::Alarms;
use crate::audit::Audit;
use crate::backup_age::BackupAge;
use crate::clock::now_us;
use crate::copy_on_write::Overwrites;
use crate::descriptors::Descriptors;
use crate::doors::Doors;
use crate::drill::Faults;
use crate::founding::Founding;
use crate::identity::Identity;
use crate::identity::old_directory::OldDirectory;
use crate::metrics::Metrics;
use crate::raft::network::peers::Peers;
use crate::raft::runtime::{PANICKED, vital};
use crate::replica::Reports;
use crate::requests::service::Service;

/// A service with its ports and connections. Dereferences to the service, and so to its replica.
pub struct Node {
    /// The node without its ports.
    pub service: Service,
    /// The node's identity.
    pub identity: Arc<Identity>,
    /// The connections to the other nodes.
    pub peers: Arc<Peers>,
    /// A description of the disk backend.
    pub disk: String,
    /// Whether the file system writes the log in place.
    pub(crate) overwrites: Overwrites,
    /// The limit of open files, which bounds the number of callers' connections.
    pub descriptors: Descriptors,
    /// The limits for callers.
    pub doors: Doors,
    /// The access table. None: there is none. Then a certificate may do everything in a trial, and nothing otherwise.
    pub access: watch::Sender<Option<Arc<Table>>>,
    /// Whether that is known. Before, this node lets nobody do anything: another one may have a table.
    pub access_known: watch::Sender<bool>,
    /// What it has to tell in the journal of the audit.
    pub audit: Audit,
    /// The newest point of a backup.
    pub(crate) backup_age: BackupAge,
    /// The alarms of clearing.
    pub(crate) alarms: Arc<Alarms>,
    /// The faults that drills impose on its lines.
    pub faults: Faults,
    /// Its metrics.
    pub metrics: Metrics,
    /// The events for WatchEvents, and the reason why the node has to stop.
    pub events: Arc<Events>,
    /// Whether this node may answer its peers. A node with an empty log has to be admitted first.
    pub admitted: watch::Sender<bool>,
    /// Whom a restored node waits for before it is admitted. None: it is not such a node.
    pub(crate) awaited: watch::Sender<Option<String>>,
    /// Whether the log was empty when the node started.
    pub fresh: bool,
    /// Whether its cluster is not for real money.
    pub trial: bool,
    /// Whether it may found a cluster.
    pub(crate) founding: Founding,
    /// Whether its operator has confirmed that the data directory is not encrypted.
    pub(crate) unencrypted: bool,
    /// Whether it stops because its new directory must be encrypted.
    pub(crate) lacks_key: AtomicBool,
    /// What its peers have last reported of its encryption.
    pub(crate) reported_encryption: watch::Sender<EncryptionRecord>,
    /// The directories that were set aside when it rejoined.
    pub(crate) kept_directories: Vec<OldDirectory>,
    /// Set when the node is stopping.
    pub stopping: watch::Receiver<bool>,
}

/// Whether the cluster expects a node to be encrypted, as of an index in the log of group 0.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EncryptionRecord {
    pub(crate) applied_index: u64,
    pub(crate) expected: bool,
}

impl Node {
    /// Whether it lets no certificate do anything, because its cluster has no access table.
    pub(crate) fn lacks_table(&self) -> bool {
        !self.trial && self.identity.certs().is_some() && self.access.borrow().is_none()
    }

    /// The directories of abandoned epochs on its machine, each as its status shows it.
    pub(crate) fn old_directories(&self) -> impl Iterator<Item = (v1::OldDirectory, OldDirectory)> {
        let all =
            OldDirectory::fenced(&self.identity).into_iter().chain(self.kept_directories.iter().cloned());
        all.filter_map(|directory| Some((directory.describe()?, directory)))
    }

    /// Runs a task that the node cannot do without. If it panics, the node ends.
    pub fn vital<F: Future<Output = ()> + Send>(&self, task: F) -> impl Future<Output = ()> + Send + use<F> {
        let events = self.events.clone();
        vital(task, move || events.fail(PANICKED.into()))
    }
}

impl Deref for Node {
    type Target = Service;

    #[inline]
    fn deref(&self) -> &Service {
        &self.service
    }
}

/// How many events a node keeps for ListEvents.
const KEPT_EVENTS: usize = 1_024;

/// Publishes a node's events, and stores the reason why the node has to stop.
pub struct Events {
    node: String,
    watchers: broadcast::Sender<v1::Event>,
    started_us: i64,
    /// The oldest first.
    kept: Mutex<VecDeque<v1::Event>>,
    failure: watch::Sender<Option<String>>,
}

impl Events {
    /// Makes the events of the node with this name.
    #[must_use]
    pub fn new(node: String) -> Self {
        let (watchers, failure) = (broadcast::Sender::new(1_024), watch::Sender::new(None));
        Self { node, watchers, started_us: now_us(), kept: Mutex::default(), failure }
    }

    /// The last events.
    pub(crate) fn list(&self) -> v1::ListEventsResponse {
        let events: Vec<_> =
            self.kept.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect();
        let oldest_of_many = events.first().filter(|_| events.len() == KEPT_EVENTS);
        let complete_from_us = oldest_of_many.map_or(self.started_us, |oldest| oldest.at_us);
        v1::ListEventsResponse { events, complete_from_us }
    }

    /// Subscribes to the events from now on.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<v1::Event> {
        self.watchers.subscribe()
    }

    /// The reason why the node has to stop. None while it runs normally.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }
}

impl Reports for Events {
    fn event(&self, group: u32, kind: &str, message: String) {
        tracing::info!(group, kind, message, "event");
        let event = v1::Event { at_us: now_us(), node: self.node.clone(), group, kind: kind.into(), message };
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() == KEPT_EVENTS {
            kept.pop_front();
        }
        kept.push_back(event.clone());
        drop(kept);
        // The send fails if there are no watchers.
        let _ = self.watchers.send(event);
    }

    fn fail(&self, why: String) {
        self.failure.send_replace(Some(why));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_events_are_kept_and_the_list_says_from_when_it_is_complete() {
        let events = Events::new("a1".into());
        events.event(0, "started", String::new());
        assert_eq!(events.list().complete_from_us, events.started_us);
        (0..KEPT_EVENTS).for_each(|number| events.event(0, "election", number.to_string()));
        let listed = events.list();
        assert_eq!((listed.events.len(), listed.events[0].message.as_str()), (KEPT_EVENTS, "0"));
        assert_eq!(listed.complete_from_us, listed.events[0].at_us);
    }
}
