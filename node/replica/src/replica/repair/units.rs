//! Repairs damaged and missing units from the records of any peer, while their group keeps running.
//!
//! A peer may hold the records in its log or in its own units, and a store may have them. The unit is written again from its good blocks and those records,
//! and takes the old file's place only if it has the id that is known for it. Records that are lost on every node become a hole, so
//! that the rest of the unit can be copied to a new node.
//!
//! Invariants: a record is taken only with its known term, or from a log that matches this one beyond it; a unit gets a hole only if
//! every other voter and every store says that it lacks those records, and an offloaded one only after the intact blocks
//! of its objects were collected;
//! what is lost is asked for again, and a hole is filled like any other damage.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tercet_datadir::codec::CUTS;
use tercet_storage::archive::{Archive, ArchiveError, Damage, Fault, Progress, Remains};
use tercet_storage::{LogPoint, LogRecord, SegmentLog};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::WANTED_AT_ONCE;
use super::survey::{Wanted, intact_at};
use crate::blocking::wait_for;
use crate::raft::runtime::run_blocking;
use crate::replica::Replica;

/// The pause before the peers are asked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After writing in vain the pause doubles, up to this.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The payload that is read from the own log at once.
const OWN_BYTES: usize = 1 << 20;

/// Describes a group's first damaged unit. None: none is known.
pub(in crate::replica) fn damaged(log: &SegmentLog, group: u32) -> Option<String> {
    log.archive()?.damage().iter().find(|damage| damage.group == group).map(Damage::to_string)
}

/// Why a unit is not whole yet.
#[derive(Debug, thiserror::Error)]
enum Halt {
    #[error("no node that answers holds its record {0}")]
    NotFound(u64),
    #[error("the disk has no room for it")]
    NoRoom,
    #[error("the reading of its objects was interrupted")]
    Interrupted,
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

/// A unit under repair.
struct Known {
    /// Whether an event has said that the repair does not succeed.
    is_reported: bool,
    /// Before this time it is not written again.
    not_before: Instant,
    pause: Duration,
}

/// Repairs until the future is dropped.
pub(in crate::replica) async fn run(replica: Arc<Replica>) {
    let Some(archive) = replica.log().archive() else { return };
    let (found, mut known) = (Arc::new(Notify::new()), BTreeMap::new());
    let tell = found.clone();
    archive.on_damage(Box::new(move |_| tell.notify_one()));
    loop {
        let (damage, began) = (archive.damage(), Instant::now());
        let places: BTreeSet<_> = damage.iter().map(|damage| (damage.group, damage.first)).collect();
        known.retain(|place, _| places.contains(place));
        if damage.is_empty() {
            // A copy may bring a unit with a hole, which nothing reports.
            drop(timeout(RETRY_INTERVAL_MAX, found.notified()).await);
            continue;
        }
        let (mut sources, mut has_gained) = (Sources::of(&replica), false);
        for damage in damage {
            let known = known.entry((damage.group, damage.first)).or_insert_with(|| {
                replica.event(damage.group, "unit_damaged", format!("node {}: {damage}", replica.name));
                Known { is_reported: false, not_before: began, pause: RETRY_INTERVAL }
            });
            has_gained |= known.not_before <= Instant::now() && attempt(&mut sources, &damage, known).await;
        }
        if !has_gained {
            tokio::select! {
                biased;
                () = found.notified() => {}
                () = sleep(began.elapsed().max(RETRY_INTERVAL)) => {}
            }
        }
    }
}

/// Tries once to repair a unit, and reports what came of it. True: it is whole.
async fn attempt(sources: &mut Sources<'_>, damage: &Damage, known: &mut Known) -> bool {
    let (replica, group) = (sources.replica, damage.group);
    let Ok(Some(archive)) = replica.claimed_archive() else { return false };
    let result = match sources.nothing_of(damage).await {
        Some(index) => Err(Halt::NotFound(index)),
        None => rebuild(sources, &archive, damage).await.inspect_err(|_| {
            known.not_before = Instant::now() + known.pause;
            known.pause = (2 * known.pause).min(RETRY_INTERVAL_MAX);
        }),
    };
    match result {
        Ok(fetched) => {
            let what = format!("{} is repaired, with {fetched} records fetched again", damage.path());
            replica.event(group, "unit_repaired", format!("node {}: {what}", replica.name));
            replica.groups.remember_repair(group, what);
            return true;
        }
        // Other work has replaced the unit.
        Err(Halt::Archive(ArchiveError::Changed)) => known.not_before = Instant::now(),
        Err(why) if !std::mem::replace(&mut known.is_reported, true) => {
            let what = format!("node {}: {damage}, and is not repaired yet: {why}", replica.name);
            replica.event(group, "unit_not_repaired", what);
        }
        Err(why) => tracing::debug!(%damage, %why, "a unit is not repaired yet"),
    }
    false
}

/// Writes a unit again. Returns how many records it has fetched. With [`Halt::NotFound`] it may have been replaced by one with a hole.
async fn rebuild(sources: &mut Sources<'_>, archive: &Arc<Archive>, damage: &Damage) -> Result<usize, Halt> {
    let mut job = wait_for(|| archive.rebuild(damage.group, damage.first, None, CUTS))?;
    let (mut fetched, mut hole) = (0, None);
    let mut may_have_remains = archive.has_stores();
    let mut remains = None;
    loop {
        if !sources.replica.has_room_for_units(archive) {
            return Err(Halt::NoRoom);
        }
        match wait_for(|| job.step())? {
            Progress::Done(_) => return hole.map_or(Ok(fetched), |first| Err(Halt::NotFound(first))),
            Progress::Working => tokio::task::yield_now().await,
            Progress::Needs(range) => match sources.fetch(damage, range.clone(), remains.as_ref()).await {
                Fetched::Records(records) => {
                    fetched += records.len();
                    wait_for(|| job.supply(&records))?;
                }
                Fetched::Nowhere { .. } if may_have_remains => {
                    may_have_remains = false;
                    remains = collect_remains(archive, damage).await?;
                }
                Fetched::Nowhere { through } => {
                    if hole.is_none() && !wait_for(|| keep_damaged(archive, damage)) {
                        return Err(Halt::NotFound(*range.start()));
                    }
                    hole.get_or_insert(*range.start());
                    wait_for(|| job.give_up(through))?;
                }
                Fetched::Unknown => return Err(Halt::NotFound(*range.start())),
            },
        }
    }
}

/// Downloads the intact blocks of a unit's objects, which ordinary reads miss if an end of the object is damaged. Only an offloaded
/// unit must wait for them: the stores need not have any other.
async fn collect_remains(archive: &Arc<Archive>, damage: &Damage) -> Result<Option<Remains>, Halt> {
    let Damage { group, first, is_offloaded, .. } = *damage;
    let archive = archive.clone();
    match run_blocking(move || archive.remains(group, first)).await.map_err(|_| Halt::Interrupted)? {
        Ok(remains) => Ok(Some(remains)),
        Err(error) if is_offloaded => Err(error.into()),
        Err(_) => Ok(None),
    }
}

/// Keeps a damaged file as `PATH.bad` before a hole replaces it: it may have the last bytes of those records, or merely lack a
/// permission. The head file of an offloaded unit has no such bytes. False: it cannot be kept.
fn keep_damaged(archive: &Archive, damage: &Damage) -> bool {
    let path = damage.path();
    damage.fault == Fault::Hole
        || damage.is_offloaded
        || match archive.folder().link(&path, &format!("{path}.bad")) {
            Ok(()) => true,
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists),
        }
}

/// What the nodes hold of the beginning of a range.
#[derive(Debug, PartialEq, Eq)]
enum Fetched {
    /// Its first records.
    Records(Vec<LogRecord>),
    /// Every voter has answered, and no node holds any record up to this one.
    Nowhere { through: u64 },
    /// No node that has answered holds the first one.
    Unknown,
}

/// Judges answers that all lack the record `first`. Each tells, from there on, which records its node holds. Pure.
fn nowhere(first: u64, answers: &BTreeMap<u64, Vec<Option<LogRecord>>>, others: &BTreeSet<u64>) -> Fetched {
    let lacking =
        answers.values().map(|held| held.iter().take_while(|record| record.is_none()).count()).min();
    match lacking.filter(|_| others.iter().all(|voter| answers.contains_key(voter))) {
        Some(count @ 1..) => Fetched::Nowhere { through: first + count as u64 - 1 },
        _ => Fetched::Unknown,
    }
}

/// The nodes that are asked during one pass over the damage.
struct Sources<'a> {
    replica: &'a Replica,
    /// Near ones first. One that does not answer is left out for the rest of the pass.
    peers: Vec<u64>,
}

impl<'a> Sources<'a> {
    fn of(replica: &'a Replica) -> Self {
        let (own, mut others): (Vec<_>, Vec<_>) =
            replica.params.known.iter().partition(|place| place.node_id == replica.id());
        if let Some(own) = own.first() {
            others.sort_by_key(|other| (other.site != own.site, other.zone != own.zone));
        }
        Self { replica, peers: others.iter().map(|other| other.node_id).collect() }
    }

    /// The first lost record, if writing the unit again would gain nothing: neither a record, nor a hole in place of damage.
    async fn nothing_of(&mut self, damage: &Damage) -> Option<u64> {
        for index in damage.lost.iter().flat_map(|lost| [*lost.start(), *lost.end()]) {
            let has_term = self.replica.log().point(damage.group, index).is_some();
            match self.fetch(damage, index..=index, None).await {
                Fetched::Records(_) => return None,
                Fetched::Nowhere { .. } if damage.fault != Fault::Hole && has_term => return None,
                Fetched::Nowhere { .. } | Fetched::Unknown => {}
            }
        }
        damage.lost.first().map(|lost| *lost.start())
    }

    /// Asks the own log, the stores and the peers. `remains` answers in place of the stores.
    async fn fetch(
        &mut self,
        damage: &Damage,
        mut range: RangeInclusive<u64>,
        remains: Option<&Remains>,
    ) -> Fetched {
        let (replica, group, first) = (self.replica, damage.group, *range.start());
        let log = replica.log();
        let point = |index| log.archive()?.point(group, index);
        if !log.is_archived(group, first)
            && let Ok(own) = wait_for(|| log.read(group, first..range.end() + 1, OWN_BYTES))
            && own.first().is_some_and(|record| Some(record.point()) == point(first))
        {
            return Fetched::Records(own);
        }
        let mut may_give_up = !damage.is_offloaded;
        if let Some(remains) = remains {
            if let Some(records) = remains.read(first) {
                return Fetched::Records(records);
            }
            if let Some(intact) = remains.next_intact(first + 1) {
                range = first..=(intact - 1).min(*range.end());
            }
            may_give_up = true;
        } else if let Some(archive) = log.archive().filter(|archive| archive.has_stores()).cloned() {
            let wanted = first..range.end() + 1;
            match run_blocking(move || archive.read_stored(group, wanted)).await {
                Ok(Ok(records)) if !records.is_empty() => return Fetched::Records(records),
                Ok(Err(ArchiveError::Unreadable { .. })) => may_give_up = true,
                _ => may_give_up = false,
            }
        }
        let wanted =
            range.take(WANTED_AT_ONCE).map(|index| Wanted { index, term: point(index).map(|at| at.term) });
        let wanted: Vec<Wanted> = wanted.collect();
        let voucher: Option<LogPoint> =
            log.point(group, damage.last).or_else(|| log.point(group, damage.last + 1));
        let mut answers = BTreeMap::new();
        for peer in self.peers.clone() {
            match intact_at(replica, peer, group, &wanted, voucher).await {
                Some(held) if held.first().is_some_and(Option::is_some) => {
                    self.peers.sort_by_key(|other| *other != peer);
                    return Fetched::Records(held.into_iter().map_while(|record| record).collect());
                }
                Some(held) => drop(answers.insert(peer, held)),
                None => self.peers.retain(|other| *other != peer),
            }
        }
        let others = replica.electorate(group).everybody().into_iter().filter(|voter| *voter != replica.id());
        if may_give_up { nowhere(first, &answers, &others.collect()) } else { Fetched::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_given_up_only_as_far_as_every_voter_lacks_them() {
        let record = LogRecord { index: 0, term: 3, leader: 1, tag: 1, payload: "entry".into() };
        let held = |pattern: &str| pattern.chars().map(|one| (one == 'x').then(|| record.clone())).collect();
        for (what, answers, expected) in [
            ("all lack all", &[(2, "...."), (3, "....")][..], Fetched::Nowhere { through: 13 }),
            ("one holds the later ones", &[(2, "...."), (3, "..xx")], Fetched::Nowhere { through: 11 }),
            ("a learner does", &[(2, "...."), (3, "...."), (7, ".x..")], Fetched::Nowhere { through: 10 }),
            (
                "a short answer says nothing of the rest",
                &[(2, "...."), (3, "..")],
                Fetched::Nowhere { through: 11 },
            ),
            ("an empty one nothing at all", &[(2, "...."), (3, "")], Fetched::Unknown),
            ("a voter is silent", &[(2, "...."), (7, "....")], Fetched::Unknown),
            ("all are", &[], Fetched::Unknown),
        ] {
            let answers = answers.iter().map(|(node, pattern)| (*node, held(pattern))).collect();
            assert_eq!(nowhere(10, &answers, &[2, 3].into()), expected, "{what}");
        }
    }
}
