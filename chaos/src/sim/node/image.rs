//! A copy of a simulated data directory, as a snapshot or a copying tool makes it.
//!
//! Invariant: a copy shares nothing with its original. It has no index, which a node rebuilds from the log.

use std::sync::Arc;

use rand::rngs::SmallRng;
use tercet_datadir::epoch::{self, Keeper as _};
use tercet_datadir::salvage::OldLog;
use tercet_storage::ClosedLog;
use tercet_storage::archive::Archive;
use tercet_storage::disk::{BLOCK_BYTES, Disk as _, PowerLoss, SimDisk};
use tercet_storage::folder::SimFolder;

use super::SimNode;
use crate::sim::rot;

pub(in crate::sim) struct Image {
    pub(in crate::sim) cluster_id: [u8; 16],
    pub(in crate::sim) node: u64,
    pub(in crate::sim) incarnation: u64,
    /// The file EPOCH.
    pub(in crate::sim) epoch: epoch::State,
    name: String,
    disk: SimDisk,
    folder: SimFolder,
}

impl Clone for Image {
    fn clone(&self) -> Self {
        Self {
            epoch: self.epoch.clone(),
            name: self.name.clone(),
            disk: self.disk.killed(self.node),
            folder: self.folder.after_kill(),
            ..*self
        }
    }
}

impl Image {
    /// Its log, as salvage finds it. None: it has none that can be read.
    pub(in crate::sim) fn old_log(&self) -> Option<OldLog> {
        let mut log = ClosedLog::read_disk(Box::new(self.disk.clone())).ok()??;
        log.attach(Archive::read_only(Arc::new(self.folder.clone())).ok()?);
        Some(OldLog { node_id: self.node, name: self.name.clone(), incarnation: self.incarnation, log })
    }

    /// Zeroes so many of the last written blocks of the log.
    pub(in crate::sim) fn cut_short(&self, mut blocks: u64) {
        for segment in self.disk.segments().unwrap_or_default().iter().rev() {
            self.disk.damage(segment.number, |bytes| {
                for block in bytes.chunks_mut(BLOCK_BYTES).rev() {
                    if blocks > 0 && *block != [0; BLOCK_BYTES] {
                        block.fill(0);
                        blocks -= 1;
                    }
                }
            });
        }
    }

    /// Flips a bit of the last record of each group, so that only its place is known.
    pub(in crate::sim) fn rot_last_records(&self, rng: &mut SmallRng) {
        let Some(old) = self.old_log() else { return };
        for group in old.log.groups() {
            old.last(group).and_then(|last| rot::flip_entry(&self.disk, (group, last.index), rng));
        }
    }

    pub(in crate::sim) fn lose_units(&self) {
        self.folder
            .paths()
            .iter()
            .filter(|path| path.starts_with("archive/"))
            .for_each(|path| self.folder.lose(path));
    }
}

impl SimNode {
    /// Copies its directory in one instant, whether or not it runs.
    pub(in crate::sim) fn image(&self) -> Image {
        let state = self.state();
        let copy = |disk: &SimDisk| disk.killed(self.id);
        Image {
            cluster_id: self.common.cluster_id,
            node: self.id,
            incarnation: state.incarnation,
            epoch: state.epochs.state(),
            name: self.name.clone(),
            disk: state.life.as_ref().map_or_else(|| copy(&state.disk), |life| life.disk.with_disk(copy)),
            folder: state.folder.after_kill(),
        }
    }

    /// Stops the node, and gives it this directory in place of its own.
    pub(in crate::sim) fn put_back(&self, image: Image) -> std::io::Result<()> {
        self.common.witness.suspend();
        self.kill(PowerLoss::LosesAll);
        self.wipe();
        let mut state = self.state();
        state.incarnation = image.incarnation;
        state.disk = image.disk;
        state.folder = image.folder;
        state.epochs.keep(image.epoch)
    }
}
