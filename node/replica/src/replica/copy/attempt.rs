//! One attempt to copy a group, from its first question to its end: its epoch, its progress, and its files under `incoming/`.
//!
//! Invariants: however an attempt ends, status no longer shows it; its files stay for the next one, unless the node has left the
//! epoch; files are swept only while no attempt runs.

use std::sync::Arc;
use std::time::Duration;

use tercet_datadir::incoming::is_ready;
use tercet_storage::archive::Archive;
use tercet_storage::folder::Folder;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::Instant;

use super::manifest::{INCOMING, dir_of};
use super::policy::backoff;
use super::progress::Progress;
use crate::blocking::wait_for;
use crate::epoch::{Epoch, Standing};
use crate::replica::Replica;

/// Files are kept for a later attempt until no leader has advised a copy for this long.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// What a node knows of one group's copies.
#[derive(Default)]
pub(super) struct Record {
    /// That of the running attempt.
    pub(super) progress: Option<Progress>,
    /// The pause after the last attempt, and when it ends.
    pause: Duration,
    pub(super) not_before: Option<Instant>,
}

/// See the module's description.
pub(super) struct Attempt {
    pub(super) replica: Arc<Replica>,
    pub(super) archive: Arc<Archive>,
    pub(super) group: u32,
    pub(super) epoch: Epoch,
    pub(super) began: Instant,
    uses_incoming: Option<OwnedRwLockReadGuard<()>>,
}

impl Attempt {
    pub(super) async fn begin(replica: &Arc<Replica>, archive: &Arc<Archive>, group: u32) -> Self {
        let epoch = replica.epochs.state().epoch;
        let uses_incoming = Some(replica.copies.incoming.clone().read_owned().await);
        replica.copies.of(group, |record| record.progress = Some(Progress::default()));
        Self {
            replica: replica.clone(),
            archive: archive.clone(),
            group,
            epoch,
            began: Instant::now(),
            uses_incoming,
        }
    }

    pub(super) fn folder(&self) -> &Arc<dyn Folder> {
        self.archive.folder()
    }

    /// Changes what status shows.
    pub(super) fn show<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> T {
        self.replica.copies.of(self.group, |record| change(record.progress.get_or_insert_default()))
    }

    pub(super) fn event(&self, kind: &str, what: &str) {
        let (name, group) = (&self.replica.name, self.group);
        self.replica.event(group, kind, format!("node {name}: group {group} {what}"));
    }

    /// Whether the node still takes part in the epoch in which the attempt began.
    pub(super) fn is_current(&self) -> bool {
        let state = self.replica.epochs.state();
        state.standing == Standing::Member && state.epoch == self.epoch
    }

    /// Lets the group replay for a while before the next attempt.
    pub(super) fn back_off(&self) {
        self.replica.copies.of(self.group, |record| {
            record.pause = backoff(record.pause, self.began.elapsed());
            record.not_before = Some(Instant::now() + record.pause);
        });
    }

    /// Removes the files that have arrived, unless they are being installed.
    pub(super) fn discard(&self) {
        wait_for(|| remove_unless_ready(&**self.folder(), &dir_of(self.group)));
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.replica.copies.of(self.group, |record| record.progress = None);
        if !self.is_current() {
            self.discard();
        }
        self.uses_incoming = None;
        if let Ok(_alone) = self.replica.copies.incoming.try_write() {
            wait_for(|| remove_if_empty(&**self.folder()));
        }
    }
}

fn remove_unless_ready(folder: &dyn Folder, path: &str) {
    if !is_ready(folder)
        && let Err(error) = folder.remove(path)
    {
        tracing::warn!(path, %error, "the files of a copy that has ended stay on the disk for now");
    }
}

fn remove_if_empty(folder: &dyn Folder) {
    if folder.list(INCOMING).is_ok_and(|found| found.is_empty()) {
        remove_unless_ready(folder, INCOMING);
    }
}

/// Removes the files that no attempt will use: the node takes no part in its epoch, or their group has caught up.
pub(super) fn sweep(replica: &Replica, folder: &dyn Folder) {
    let Ok(_alone) = replica.copies.incoming.try_write() else { return };
    let is_member = replica.epochs.state().standing == Standing::Member;
    let is_needed = |group| {
        let running = replica.group(group).ok();
        group < replica.groups.count()
            && running.is_none_or(|running| running.leader().is_none() || running.unadvised_for() < KEPT_FOR)
    };
    for found in folder.list(INCOMING).unwrap_or_default() {
        if !(is_member && found.name.parse().is_ok_and(is_needed)) {
            remove_unless_ready(folder, &format!("{INCOMING}/{}", found.name));
        }
    }
    remove_if_empty(folder);
}
