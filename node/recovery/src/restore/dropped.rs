//! Finds the clusters and epochs that a backup has behind the cut. Pure.
//!
//! The log of a restored cluster begins with that of its original, so a cut can lie before a restore as well as before a takeover.
//!
//! Invariant: a cluster that a restore has ended counts as cut on purpose, unless the record of that restore says otherwise.

use std::collections::BTreeSet;

use tercet_backup::{ClusterId, EpochName};
use tercet_clearing::text::counted;
use tercet_proto::v1::AbandonedHistory;

use super::plan::DroppedCluster;

/// One epoch of one cluster.
pub(super) type Era = (ClusterId, EpochName);

/// `eras` begin with that of the cut, and go on in the order of the clusters. `recorded` are the histories that the log has abandoned.
pub(super) fn behind_cut(eras: &[Era], recorded: &[AbandonedHistory]) -> Vec<DroppedCluster> {
    let (Some((first, cut_in)), Some((last, _))) = (eras.first(), eras.last()) else { return Vec::new() };
    let of_cluster = |own: &[Era]| {
        let cluster = own[0].0;
        let kept = if cluster == *first { cut_in.number } else { 1 };
        let epochs: BTreeSet<EpochName> = own.iter().map(|(_, epoch)| *epoch).collect();
        let of_it = recorded.iter().filter(|history| history.cluster_id == cluster.0[..]);
        let ended_by = of_it.filter_map(|history| history.restore.as_ref()).next_back();
        DroppedCluster {
            cluster_id: cluster.to_string(),
            epochs: epochs.iter().filter(|epoch| epoch.number > kept).map(ToString::to_string).collect(),
            has_target: cluster != *last && ended_by.is_none_or(|restore| restore.has_target),
        }
    };
    let mut dropped: Vec<_> = eras.chunk_by(|one, next| one.0 == next.0).map(of_cluster).collect();
    dropped.retain(|one| first != last || !one.epochs.is_empty());
    dropped
}

/// The note for people. None: nothing is dropped.
pub(super) fn note(dropped: &[DroppedCluster]) -> Option<String> {
    let name = |one: &DroppedCluster| match one.epochs.len() {
        0 => format!("cluster {}", one.cluster_id),
        later => format!(
            "cluster {} with {}",
            one.cluster_id,
            counted(later as u64, "later epoch", "later epochs")
        ),
    };
    let names: Vec<String> = dropped.iter().map(name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "A restore or a takeover lies behind the cut, so all of this is abandoned: {}. Keep their data directories for `tercet salvage`.",
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::abandoned_history::Restore;

    use super::*;

    #[test]
    fn every_cluster_and_epoch_behind_the_cut_is_dropped() {
        let restored = |cluster: u8, has_target| AbandonedHistory {
            cluster_id: vec![cluster; 16].into(),
            restore: Some(Restore { has_target, ..Default::default() }),
            ..Default::default()
        };
        // The clusters with their epochs, the restores that are recorded, and for each dropped cluster its later epochs and `has_target`.
        for (what, eras, recorded, expected) in [
            ("nothing", vec![(7, 2), (7, 1), (7, 2)], vec![], vec![]),
            ("takeovers", vec![(7, 1), (7, 2), (7, 1), (7, 2), (7, 4)], vec![], vec![(2, false)]),
            ("a restore", vec![(7, 2), (8, 1)], vec![restored(7, false)], vec![(0, false), (0, false)]),
            (
                "one with a target",
                vec![(7, 2), (8, 1), (8, 2)],
                vec![restored(7, true)],
                vec![(0, true), (1, false)],
            ),
            ("one that damage hides", vec![(7, 1), (9, 1)], vec![], vec![(0, true), (0, false)]),
            (
                "two",
                vec![(7, 1), (7, 2), (8, 1), (9, 1)],
                vec![restored(7, false), restored(8, true)],
                vec![(1, false), (0, true), (0, false)],
            ),
        ] {
            let era = |(cluster, number)| (ClusterId([cluster; 16]), EpochName { number, id: [0; 16] });
            let dropped = behind_cut(&eras.into_iter().map(era).collect::<Vec<_>>(), &recorded);
            let found: Vec<_> = dropped.iter().map(|one| (one.epochs.len(), one.has_target)).collect();
            assert_eq!(found, expected, "{what}");
        }
    }
}
