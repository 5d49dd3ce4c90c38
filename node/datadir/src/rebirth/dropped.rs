//! The histories that a restore abandons: that of the cluster at the cut, and one for each cluster that followed it in the backup. Pure.
//!
//! Invariant: without anything dropped, the history at the cut is unchanged, so a plan of an earlier release gives that release's bytes.

use tercet_proto::v1::AbandonedHistory;

use crate::ends::in_epoch;
use crate::epoch::Epoch;
use crate::ledger::history_id;

/// A cluster of which the backup has something behind the cut.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// Its id.
    pub cluster_id: [u8; 16],
    /// The epochs that takeovers have begun in it behind the cut.
    pub epochs: Vec<Epoch>,
    /// Whether an earlier restore may have dropped some of its entries on purpose.
    pub has_target: bool,
}

/// The histories, the oldest first. An end without records names each dropped epoch, so that a salvage has to read that epoch.
pub(super) fn histories(at_cut: AbandonedHistory, dropped: &[Dropped]) -> Vec<AbandonedHistory> {
    let successor = at_cut.restore.as_ref().map(|restore| restore.cluster_id.clone()).unwrap_or_default();
    let later =
        dropped.iter().filter(|one| at_cut.cluster_id != one.cluster_id[..]).map(|one| AbandonedHistory {
            id: history_id(&one.cluster_id, &successor),
            cluster_id: one.cluster_id.to_vec().into(),
            epoch: Epoch::FIRST.number,
            epoch_id: Epoch::FIRST.id.to_vec().into(),
            restore: at_cut.restore.clone(),
            ..Default::default()
        });
    let mut all: Vec<AbandonedHistory> = later.collect();
    all.insert(0, at_cut);
    for history in &mut all {
        let Some(own) = dropped.iter().find(|one| history.cluster_id == one.cluster_id[..]) else { continue };
        history.ends.extend(own.epochs.iter().map(|epoch| in_epoch(own.cluster_id, *epoch)));
        if let Some(restore) = &mut history.restore {
            restore.has_target |= own.has_target;
        }
    }
    all
}
