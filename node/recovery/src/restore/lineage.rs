//! Tells which clusters of a store were restored from one history, and which of them a later one has superseded.
//!
//! A restored log begins with the original's records, and so names the id that the first cluster of the history was formed with.
//!
//! Invariants: it only advises, so what cannot be read is left out; a backup whose last epoch holds a record which another lacks is never
//! superseded by that one.

use tercet_backup::{BackupError, ClusterId, Log, Point, Repository, Store};
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_ledger::ledger::{Command, CommandView, ProposalView};
use tercet_storage::LogRecord;
use tercet_storage::cipher::WrappingKeys;

use super::host::Host;

/// A cluster is formed within so many records of group 0.
const FORMED_WITHIN: u64 = 1_000;
/// A restore ends with one of so many of the original's newest objects: its last rounds may have written no point.
const NEWEST_OBJECTS: usize = 4;
/// Number of records after such an end in which the rebirth and the new cluster's first proposal are looked for.
const BORN_WITHIN: u64 = 32;

/// A cluster that has points.
struct Member {
    repository: Repository,
    cluster: ClusterId,
    /// The first cluster of its history. Without a key it is taken for that.
    origin: ClusterId,
    /// The point that a restore would take. None: it cannot be read.
    newest: Option<Point>,
    newest_us: i64,
}

/// The other clusters of a store that share a cluster's history.
#[derive(Default)]
pub struct Relatives {
    /// The restored cluster that has taken its place.
    pub successor: Option<ClusterId>,
    /// Those that neither supersede it nor are superseded by it.
    pub forks: Vec<ClusterId>,
}

/// The clusters of a store.
pub struct Lineage {
    members: Vec<Member>,
    /// When they had been read.
    now_us: i64,
}

fn proposal(record: &LogRecord) -> Option<ProposalView<'_>> {
    ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL)
}

fn formed(record: &LogRecord) -> Option<ClusterId> {
    proposal(record)?.commands().find_map(|command| match command {
        Ok(CommandView::Other(Command::FormCluster { cluster_id, .. })) => Some(ClusterId(cluster_id)),
        _ => None,
    })
}

fn member(store: &Store, cluster: ClusterId, keys: &WrappingKeys) -> Option<Member> {
    let repository =
        Repository::open(store, cluster, keys).unwrap_or_else(|_| Repository::without_key(store, cluster));
    let epoch = repository.epochs().ok()?.pop()?;
    let name = repository.newest_name(epoch).ok()??;
    let (newest, mut origin) = (repository.point(name).ok(), None);
    if let Some(point) = &newest {
        let mut note = |record| origin = origin.or_else(|| formed(&record));
        repository.pick(point, 0, &(0..FORMED_WITHIN).collect(), &mut note).ok()?;
    }
    let newest_us = newest.as_ref().map_or(name.time_us, Point::time_us);
    Some(Member { repository, cluster, origin: origin.unwrap_or(cluster), newest, newest_us })
}

/// A restore, as the restored log shows it.
struct Birth {
    /// The clock of the new cluster's first leader. None: it has proposed nothing yet.
    started_us: Option<i64>,
}

impl Member {
    /// The restore that follows the end of `original`'s backup in this cluster's log. It needs no key of `original`.
    fn birth_after(&self, original: &Self) -> Option<Birth> {
        let epoch = original.repository.epochs().ok()?.pop()?;
        let ends = match &original.newest {
            Some(point) => {
                original.repository.object_ends(epoch, 0).ok()?.split_off(&point.groups.first()?.last.index)
            }
            None => original
                .repository
                .object_ends(epoch, 0)
                .ok()?
                .into_iter()
                .rev()
                .take(NEWEST_OBJECTS)
                .collect(),
        };
        let (indexes, mut records) =
            (ends.into_iter().flat_map(|end| end + 1..=end + BORN_WITHIN).collect(), Vec::new());
        self.repository.pick(self.newest.as_ref()?, 0, &indexes, &mut |record| records.push(record)).ok()?;
        let is_rebirth = |command| matches!(command, Ok(CommandView::Other(Command::Rebirth(_))));
        let mut proposals = records.iter().filter_map(proposal);
        proposals.find(|proposal| proposal.commands().any(is_rebirth))?;
        Some(Birth { started_us: proposals.next().map(|proposal| proposal.header().leader_clock_us) })
    }

    fn supersedes(&self, original: &Self, now_us: i64) -> bool {
        let Some(own) = &self.newest else { return false };
        let holds_all = match &original.newest {
            Some(point) => original.repository.is_continued_by(point, (&self.repository, own)) == Ok(true),
            // Without a key, only the names of the original's objects show where its log ends.
            None => self.origin == original.origin,
        };
        if !holds_all {
            return false;
        }
        // Contents do not show whether an idle original still runs beside its copy. Only a later point of it does.
        let is_misdated = original.newest.as_ref().is_some_and(|point| point.is_dated_after(now_us));
        match self.birth_after(original) {
            None if original.newest.is_none() => false,
            birth => {
                is_misdated
                    || original.newest_us < birth.and_then(|birth| birth.started_us).unwrap_or(self.newest_us)
            }
        }
    }
}

/// The first cluster of a log's history.
pub fn origin_of(log: &mut dyn Log) -> Result<Option<ClusterId>, BackupError> {
    Ok(log.read(0, 0, FORMED_WITHIN)?.iter().find_map(formed))
}

/// For a restored cluster that has no backup in this store yet: the newest backup of the same history, if the keys open it.
pub fn predecessor(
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
    let origin = origin_of(log)?;
    let members = others.into_iter().filter_map(|other| member(store, other, keys));
    let newest = members.filter(|one| Some(one.origin) == origin).max_by_key(|one| one.newest_us);
    Ok(newest.and_then(|one| Repository::open(store, one.cluster, keys).ok()))
}

impl Lineage {
    /// Of a store with one cluster it reads only one listing. It blocks.
    pub fn read(host: &dyn Host, store: &Store, keys: &WrappingKeys) -> Self {
        let clusters = store.clusters().ok().filter(|all| all.len() > 1).unwrap_or_default();
        let members = clusters.into_iter().filter_map(|cluster| member(store, cluster, keys)).collect();
        Self { members, now_us: host.now_us() }
    }

    fn find(&self, cluster: ClusterId) -> Option<&Member> {
        self.members.iter().find(|one| one.cluster == cluster)
    }

    /// The first cluster of a restored one's history.
    pub fn origin(&self, cluster: ClusterId) -> Option<ClusterId> {
        self.find(cluster).map(|one| one.origin).filter(|origin| *origin != cluster)
    }

    /// Compares a cluster's backup with the others. It blocks.
    pub fn relatives(&self, cluster: ClusterId) -> Relatives {
        let Some(own) = self.find(cluster) else { return Relatives::default() };
        let others = self.members.iter().filter(|other| other.cluster != cluster);
        let (successors, mut forks): (Vec<_>, Vec<_>) =
            others.partition(|other| other.supersedes(own, self.now_us));
        forks.retain(|other| other.origin == own.origin && !own.supersedes(other, self.now_us));
        let rank = |one: &&&Member| {
            let is_last = !successors
                .iter()
                .any(|other| other.cluster != one.cluster && other.supersedes(one, self.now_us));
            (is_last, one.newest_us)
        };
        Relatives {
            successor: successors.iter().max_by_key(rank).map(|last| last.cluster),
            forks: forks.iter().map(|fork| fork.cluster).collect(),
        }
    }

    /// What to tell whoever restores a cluster that may not be the one in use. It blocks.
    pub fn warning(&self, cluster: ClusterId) -> Option<String> {
        let Relatives { successor, forks } = self.relatives(cluster);
        if let Some(successor) = successor {
            return Some(format!(
                "cluster {cluster} is SUPERSEDED: after its last point, the restored cluster {successor} has backed up the same history here. What \
                 only that has booked is restored with --cluster {successor}."
            ));
        }
        let forks: Vec<_> = forks.iter().map(ToString::to_string).collect();
        (!forks.is_empty()).then(|| {
            format!(
                "the history of cluster {cluster} is FORKED: a restore has parted it from {}, and each may hold entries that the other lacks. \
                 Check that --cluster names the one that clients have used last.",
                forks.join(", ")
            )
        })
    }
}
