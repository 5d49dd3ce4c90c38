//! The empty directory of a simulated node, as a restore fills it.

use std::sync::Arc;

use tercet_datadir::epoch::Keeper as _;
use tercet_datadir::rebirth::{BlockingLog, Medium, Reborn};
use tercet_storage::disk::PowerLoss;
use tercet_storage::index::Index;
use tercet_storage::{LogError, SegmentLog};

use super::SimNode;

impl SimNode {
    /// Its disk and folder. The index is a scratch one, so the node replays its log.
    pub(in crate::sim) fn medium(&self) -> Result<Medium, LogError> {
        let state = self.state();
        let (log, driver, _) =
            SegmentLog::open_stepped(Box::new(state.disk.clone()), self.log_options(&state))?;
        Ok(Medium {
            node_id: self.id,
            incarnation: state.incarnation,
            log: BlockingLog::stepped(log, driver),
            folder: Arc::new(state.folder.clone()),
            limits: self.archive.limits(),
            index: Arc::new(Index::in_memory()),
        })
    }

    /// Keeps what the files EPOCH and TOPOLOGY would hold, and cuts the power, because a restored directory has to be durable.
    pub(in crate::sim) fn finish_restore(&self, Reborn { floors, cluster }: Reborn) -> std::io::Result<()> {
        self.kill(PowerLoss::LosesAll);
        self.directory.noted().topology = Some(cluster);
        let epochs = self.state().epochs.clone();
        (0..).zip(floors).try_for_each(|(group, floor)| epochs.raise_floor(group, floor))
    }
}
