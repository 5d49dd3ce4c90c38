//! Tells which clusters of a store were restored from one history, and which of them a later one has superseded.
//!
//! A restored log begins with the original's records, and so names the id that the first cluster of the history was formed with.
//!
//! Invariant: it only advises, so what cannot be read is left out.

use tercet_backup::{BackupError, ClusterId, Log, PointName, Repository, Store};
use tercet_ledger::ledger::{Command, CommandView, ProposalView};
use tercet_replica::raft::codec::TAG_PROPOSAL;
use tercet_storage::LogRecord;
use tercet_storage::cipher::WrappingKeys;

/// A cluster is formed within so many records of group 0.
const FORMED_WITHIN: u64 = 1_000;

/// A cluster that has points.
#[derive(Debug, Clone, Copy)]
struct Member {
    cluster: ClusterId,
    /// The first cluster of its history. Without a key it is taken for that.
    origin: ClusterId,
    oldest_us: i64,
    newest_us: i64,
}

/// The clusters of a store.
pub(crate) struct Lineage(Vec<Member>);

fn formed(record: &LogRecord) -> Option<ClusterId> {
    let proposal = ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL)?;
    proposal.commands().find_map(|command| match command {
        Ok(CommandView::Other(Command::FormCluster { cluster_id, .. })) => Some(ClusterId(cluster_id)),
        _ => None,
    })
}

fn member(store: &Store, cluster: ClusterId, keys: &WrappingKeys) -> Option<Member> {
    let repository =
        Repository::open(store, cluster, keys).unwrap_or_else(|_| Repository::without_key(store, cluster));
    let (epochs, mut times) = (repository.epochs().ok()?, Vec::new());
    let time_of = |name: &PointName| repository.point(*name).map_or(name.time_us, |point| point.time_us());
    for epoch in &epochs {
        let points = repository.points(*epoch).ok()?;
        times.extend(points.first().into_iter().chain(points.last()).map(time_of));
    }
    let first =
        repository.newest_point(*epochs.last()?).and_then(|point| repository.first_records(&point, 0));
    let origin = first.iter().flatten().find_map(formed).unwrap_or(cluster);
    Some(Member { cluster, origin, oldest_us: *times.iter().min()?, newest_us: *times.iter().max()? })
}

/// For a restored cluster that has no backup in this store yet: the newest backup of the same history, if the keys open it.
pub(crate) fn predecessor(
    store: &Store,
    keys: &WrappingKeys,
    cluster: ClusterId,
    log: &mut dyn Log,
) -> Result<Option<Repository>, BackupError> {
    // A writer's credentials need not allow this listing.
    let others = store.clusters().unwrap_or_default();
    if others.is_empty() || others.contains(&cluster) {
        return Ok(None);
    }
    let origin = log.read(0, 0, FORMED_WITHIN)?.iter().find_map(formed);
    let members = others.into_iter().filter_map(|other| member(store, other, keys));
    let newest = members.filter(|one| Some(one.origin) == origin).max_by_key(|one| one.newest_us);
    Ok(newest.and_then(|one| Repository::open(store, one.cluster, keys).ok()))
}

impl Lineage {
    /// Of a store with one cluster it reads only one listing. It blocks.
    pub(crate) fn read(store: &Store, keys: &WrappingKeys) -> Self {
        let clusters = store.clusters().ok().filter(|all| all.len() > 1).unwrap_or_default();
        Self(clusters.into_iter().filter_map(|cluster| member(store, cluster, keys)).collect())
    }

    fn find(&self, cluster: ClusterId) -> Option<&Member> {
        self.0.iter().find(|one| one.cluster == cluster)
    }

    /// The first cluster of a restored one's history.
    pub(crate) fn origin(&self, cluster: ClusterId) -> Option<ClusterId> {
        self.find(cluster).map(|one| one.origin).filter(|origin| *origin != cluster)
    }

    /// The restored cluster of the same history whose points all follow this one's. Of several, the one with the newest point.
    pub(crate) fn successor(&self, cluster: ClusterId) -> Option<ClusterId> {
        let own = self.find(cluster)?;
        let follows = |other: &&Member| {
            other.origin == own.origin && other.cluster != other.origin && other.oldest_us > own.newest_us
        };
        self.0.iter().filter(follows).max_by_key(|other| other.newest_us).map(|other| other.cluster)
    }

    /// What to tell whoever restores a superseded cluster.
    pub(crate) fn warning(&self, cluster: ClusterId) -> Option<String> {
        let successor = self.successor(cluster)?;
        Some(format!(
            "cluster {cluster} is SUPERSEDED: after its last point, the restored cluster {successor} has backed up the same history here. What \
             only that has booked is restored with --cluster {successor}."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_restore_of_the_same_history_supersedes() {
        let id = |byte| ClusterId([byte; 16]);
        // The cluster, its origin, the times of its oldest and newest point, and its successor.
        for rows in [
            &[(1, 1, 0, 9, Some(3)), (2, 1, 10, 19, Some(3)), (3, 1, 20, 29, None), (4, 4, 0, 5, None)][..],
            // A copy beside the running original, and a copy that was given up.
            &[(1, 1, 0, 29, None), (2, 1, 10, 30, None)],
            &[(1, 1, 20, 29, None), (2, 1, 10, 11, None)],
        ] {
            let member = |&(cluster, origin, oldest_us, newest_us, _): &(u8, u8, i64, i64, Option<u8>)| {
                Member { cluster: id(cluster), origin: id(origin), oldest_us, newest_us }
            };
            let lineage = Lineage(rows.iter().map(member).collect());
            for (cluster, .., successor) in rows {
                assert_eq!(lineage.successor(id(*cluster)), successor.map(id), "{rows:?}");
            }
        }
    }
}
