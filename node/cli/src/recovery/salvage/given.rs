//! The sources that the operator has named: finds out which of them a salvage needs, and opens those.
//!
//! Invariant: the status of a recovery and `tercet salvage --book` choose among the same sources by the same rule.

use std::path::{Path, PathBuf};

use tercet_backup::{Backups, ClusterId};
use tercet_proto::client::Client;
use tercet_recovery::abandoned::Abandoned;
use tercet_recovery::salvage::backup::{self, BackedUp};
use tercet_recovery::salvage::{Order, Salvage};
use tercet_storage::cipher::WrappingKeys;

use super::disks;
use super::opened::Opened;
use crate::common::exit::Failure;
use crate::common::machine::Machine;
use crate::common::offload_args::OffloadArgs;
use crate::common::output::{counted, notice};
use crate::common::store_args::blocking;
use crate::recovery::ends;

pub(in crate::recovery) struct Given<'a> {
    /// Old data directories, or folders that hold them.
    pub(in crate::recovery) folders: &'a [PathBuf],
    /// The stores of the backup.
    pub(in crate::recovery) from: &'a [String],
    pub(in crate::recovery) keys: &'a WrappingKeys,
    pub(in crate::recovery) scratch: Option<&'a Path>,
}

impl<'a> Given<'a> {
    /// Lets the salvage choose the closed histories of which the sources may hold more. Returns the epochs to read from the backup, and
    /// the sources that cannot be compared with those histories.
    pub(super) async fn offer(
        &self,
        all: &[Abandoned],
        salvage: &mut Salvage<'_>,
    ) -> Result<(Vec<BackedUp>, Vec<String>), Failure> {
        let Self { from, keys, .. } = *self;
        let mut unread = Vec::new();
        for folder in self.folders {
            for (dir, found) in
                ends::directories_in(folder, keys, all, &|owner| !salvage.chosen().contains(&owner))
            {
                match disks::ensure_readable(&[dir], keys) {
                    _ if !salvage.may_hold_more(&found) => {}
                    // Its key may have been retired after the salvage.
                    Err(failure) if !all[found.owner].has_not_seen(&found.end) => {
                        unread.push(format!(
                            "a directory is not compared with what was salvaged, and may hold more: {failure}"
                        ));
                    }
                    _ => salvage.consider(&found),
                }
            }
        }
        let mut epochs = ends::backed_up(from, keys, all, &|owner| salvage.wants_backup(owner)).await?;
        match ends::backed_up(from, keys, all, &|owner| !salvage.wants_backup(owner)).await {
            Ok(others) => epochs.extend(others),
            Err(failure) => {
                unread.push(format!("the backup is not compared with the closed histories: {failure}"))
            }
        }
        epochs.iter().for_each(|epoch| salvage.consider(&epoch.found));
        epochs.retain(|epoch| salvage.wants_backup(epoch.found.owner));
        Ok((epochs, unread))
    }

    /// Opens the directories that the salvage wants and these epochs of the backup, and hands their logs to it.
    pub(super) async fn load(
        &self,
        backed_up: Vec<BackedUp>,
        offloaded: &Backups,
        all: &[Abandoned],
        salvage: &mut Salvage<'_>,
    ) -> Result<Opened<'a>, Failure> {
        let dirs = disks::expand(self.folders, all, &|owner| salvage.wants(owner));
        disks::ensure_readable(&dirs, self.keys)?;
        let mut opened = Opened::new(self.scratch, dirs.clone());
        let mut sources = Vec::new();
        for (disk, log) in disks::open(&dirs, self.keys, all)? {
            let cluster_id = all[disk.owner].record.cluster_id;
            if let Some(archive) = log.log.archive() {
                archive.attach_stores(offloaded.for_tool(ClusterId(cluster_id)));
            }
            sources.push(disk.source(log, cluster_id));
            opened.disks.push(disk);
        }
        opened.unreadable = disks::unreadable(&dirs, all);
        for epoch in backed_up {
            let scratch = self.scratch.map(Path::to_path_buf);
            let folders = self.folders.to_vec();
            let (copied, source) = blocking(move || {
                backup::copy(&Machine { scratch: scratch.as_deref(), read: &folders }, epoch)
            })
            .await?;
            notice(&format!(
                "the backup of cluster {}: {} of epoch {}; what was acknowledged after its last round is only on the old disks",
                copied.cluster(),
                counted(copied.records, "record", "records"),
                source.end.epoch
            ));
            sources.push(source);
            opened.backups.push(copied);
        }
        salvage.load(sources);
        Ok(opened)
    }

    /// The number of entries that the sources hold and the cluster lacks, although their histories are closed. Only sources that no
    /// recorded end covers are replayed.
    pub(in crate::recovery) async fn count_overlooked(
        &self,
        client: &Client,
        all: &[Abandoned],
        offload: &OffloadArgs,
    ) -> Result<u64, Failure> {
        let order = Order { book: true, has_backup: !self.from.is_empty(), ..Order::default() };
        let mut salvage = Salvage::new(client, &order, all)?;
        let (backed_up, unread) = self.offer(all, &mut salvage).await?;
        if !unread.is_empty() {
            return Err(Failure::failed(unread.join("; ")));
        }
        if !salvage.chosen().iter().any(|owner| all[*owner].is_closed()) {
            return Ok(0);
        }
        notice("the cluster has not recorded how far these sources were salvaged, so they are read again");
        let opened = self.load(backed_up, &offload.for_tool(self.keys)?, all, &mut salvage).await?;
        Ok(salvage.count_overlooked(&opened).await?)
    }
}
