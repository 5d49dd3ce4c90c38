//! The archiver: moves records from the log into units, purges them, and has groups cut that would pin old segments.
//!
//! | file | purpose |
//! |---|---|
//! | `policy` | when to cut, how to write, and how much room to keep |
//! | `job` | runs the steps that write one unit |
//! | `offload` | replaces old units by their heads |
//!
//! Invariants: a unit takes only records that are applied and flushed; a record is purged only when its unit is durable on this
//! node; nothing is written before `TOPOLOGY` binds the directory to its cluster; a failure leaves the records in the log.

mod job;
pub(super) mod offload;
mod policy;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tercet_proto::refusal::Refusal;
use tercet_storage::archive::{Archive, ArchiveError, Cluster, Limits};
use tercet_storage::folder::Folder;
use tercet_storage::{LogPoint, SegmentLog, UnitScan};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::job::{Failure, Pace};
pub use self::policy::log_bound_segments;
use self::policy::{Space, is_cut_due};
use super::Replica;
use crate::raft::group::Group;
use crate::raft::runtime::{self, run_blocking};
use tercet_datadir::codec::{CUTS, is_cut};

/// How often the log is looked at while it grows, and how often at least.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_LOOKS: u32 = 10;
/// The pause after a failure, and between two looks for a unit to compress.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Of each group, this many records count towards the room that archiving needs: more than four segments hold.
const RECORDS_COUNTED: u64 = 1 << 16;

/// Opens a node's archive, and lets its log read through it.
///
/// # Errors
/// The archive is another node's, or is missing although the log is purged, or cannot be listed.
pub fn attach(
    log: &SegmentLog,
    folder: Arc<dyn Folder>,
    incarnation: u64,
    limits: Limits,
) -> Result<(), ArchiveError> {
    log.attach(Archive::open(folder, limits, &incarnation.to_string())?)
}

/// Whether a group whose index is applied through this record has to read offloaded ones in order to start.
pub(super) fn needs_store(log: &SegmentLog, group: u32, applied: Option<u64>) -> bool {
    log.archive().is_some_and(|archive| archive.last_offloaded(group) > applied)
}

impl Replica {
    /// Ends the current unit of a group that this node leads, unless the last applied record is a cut. Returns the cut's index.
    ///
    /// # Errors
    /// NO_LEADER; OUTCOME_UNKNOWN.
    pub async fn cut(&self, group: u32) -> Result<u64, Refusal> {
        let running = self.group(group)?;
        let applied = *running.state().applied().borrow();
        // A record that is offloaded ends its unit, and reading it might wait for a store.
        let is_offloaded = self.log().archive().is_some_and(|archive| archive.is_offloaded(group, applied));
        let last = || self.log().read(group, applied..applied + 1, 0).unwrap_or_default();
        if (is_offloaded || last().first().is_some_and(is_cut)) && running.is_leader() {
            Ok(applied)
        } else {
            running.cut().await
        }
    }

    /// Lets it offload the units that are older than so many days to the archive's stores. Call it before [`Replica::upkeep`].
    pub fn offload_after(&self, days: u32) {
        self.keep_local_days.get_or_init(|| days);
    }

    /// The archive, once this node may write into it.
    pub(crate) fn claimed_archive(&self) -> Result<Option<Arc<Archive>>, ArchiveError> {
        let archive = self.log().archive().filter(|_| self.topology.is_stored());
        let Some((archive, cluster)) = archive.zip(self.topology.cluster()) else { return Ok(None) };
        crate::blocking::wait_for(|| archive.claim(Cluster::named(&cluster.id)))?;
        Ok(Some(archive.clone()))
    }

    /// Whether a unit that is being written may grow further.
    pub(super) fn has_room_for_units(&self, archive: &Archive) -> bool {
        !self.space(archive).is_exhausted()
    }

    fn space(&self, archive: &Archive) -> Space {
        Space {
            free_bytes: archive.folder().free_bytes(),
            reserve_bytes: self.topology.limits.disk_reserve_bytes,
            segment_bytes: u64::from(self.topology.storage.segment_mib) << 20,
        }
    }
}

/// What the archiver knows of a running group.
#[derive(Default)]
struct Watched {
    /// A group that has started again may have another log.
    group: Weak<Group>,
    scan: UnitScan,
    /// The cut that this node has proposed last.
    cut: Option<JoinHandle<()>>,
}

/// A unit whose records are all applied and flushed.
struct Complete {
    /// The age of its first record, in segments.
    age: u32,
    group: u32,
    last: u64,
}

/// Archives until the future is dropped.
pub(super) async fn run(replica: Arc<Replica>) {
    let mut watched = BTreeMap::new();
    let mut failing = None;
    loop {
        let batch = replica.log().durable_batch();
        let result = advance(&replica, &mut watched).await;
        match &result {
            Ok(true) if failing.take().is_some() => {
                replica.event(0, "archive_resumed", "the log is archived again".to_owned());
            }
            Ok(true) => {}
            Ok(false) => {
                for _ in 0..IDLE_LOOKS {
                    sleep(LOOK_INTERVAL).await;
                    if replica.log().durable_batch() != batch {
                        break;
                    }
                }
            }
            Err(failure) => {
                if failing.replace(failure.is_full()) != Some(failure.is_full()) {
                    let what = format!("the log is not archived, and keeps its records: {failure}");
                    replica.event(0, "archive_failed", what);
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Looks at every running group, and writes one unit: the one whose records pin the oldest segment. False: none was complete.
async fn advance(replica: &Arc<Replica>, watched: &mut BTreeMap<u32, Watched>) -> Result<bool, Failure> {
    let Some(archive) = replica.claimed_archive()? else { return Ok(false) };
    let (of, within, mut known) = (replica.clone(), archive.clone(), std::mem::take(watched));
    let groups = replica.groups.running();
    let looked = run_blocking(move || {
        keep_room(&of, &within);
        let found: Vec<_> = groups
            .into_iter()
            .map(|group| (look(of.log(), &within, &group, known.entry(group.id()).or_default()), group))
            .collect();
        (found, known)
    });
    let (found, known) = looked.await.map_err(|_| Failure::Interrupted)?;
    *watched = known;
    let is_tight = replica.room().state().tight.is_some();
    let mut complete = Vec::new();
    for (found, group) in found {
        match found {
            Found::Complete(unit) => complete.push(unit),
            Found::Uncut { age }
                if group.is_leader() && is_cut_due(age, replica.groups.count(), is_tight) =>
            {
                let cut = &mut watched.entry(group.id()).or_default().cut;
                *cut = Some(runtime::spawn(async move { drop(group.cut().await) }));
            }
            Found::Uncut { .. } | Found::Nothing => {}
        }
    }
    // A group whose unit cannot be written must not hold up the others.
    complete.sort_by_key(|unit| std::cmp::Reverse(unit.age));
    let mut failure = None;
    for unit in complete {
        match write(replica, &archive, &unit).await {
            Ok(()) => return Ok(true),
            Err(error) => drop(failure.get_or_insert(error)),
        }
    }
    failure.map_or(Ok(false), Err)
}

enum Found {
    Complete(Complete),
    /// The group has records after its last unit and cut. The oldest is this many segments old.
    Uncut {
        age: u32,
    },
    Nothing,
}

/// Purges what the group's units hold, and looks for the end of its next unit.
fn look(log: &SegmentLog, archive: &Archive, running: &Arc<Group>, watched: &mut Watched) -> Found {
    if !watched.group.ptr_eq(&Arc::downgrade(running)) {
        *watched = Watched { group: Arc::downgrade(running), ..Watched::default() };
    }
    let group = running.id();
    let state = log.state(group);
    // A unit that was put there by hand may end after the log, or hold another history. Raft's log must not change under it.
    let is_held = |upto: &LogPoint| !running.has_stopped() && log.is_durable(group, *upto);
    if let Some(upto) = archive.purgeable(group, state.purged).filter(is_held) {
        // A log that refuses the purge is asked again at the next look.
        drop(log.purge(group, upto, Box::new(drop)));
    }
    // Read before the applied index: a cut that has ended by now is applied.
    let is_cutting = watched.cut.as_ref().is_some_and(|cut| !cut.is_finished());
    let Some((_, applied)) = running.state().ledger().applied() else { return Found::Nothing };
    let flushed = state.durable_last.map(|last| last.index);
    let age = log.segment_age(group, archive.next_index(group));
    match (log.find_unit_end(group, &mut watched.scan, applied, CUTS), age) {
        (Ok(Some(last)), _) if Some(last) <= flushed => {
            Found::Complete(Complete { age: age.unwrap_or(0), group, last })
        }
        (Ok(None), Some(age)) if !is_cutting => Found::Uncut { age },
        // The log has told the group's supervisor of any rot.
        _ => Found::Nothing,
    }
}

/// Keeps clients from using up the space that archiving needs in order to free any.
fn keep_room(replica: &Replica, archive: &Archive) {
    let waiting = |group| {
        let next = archive.next_index(group);
        replica.log().payload_bytes(group, next..next.saturating_add(RECORDS_COUNTED))
    };
    let all = || (0..replica.groups.count()).map(waiting).sum();
    replica.room().keep_for_archiving(replica.space(archive).to_keep(all));
}

async fn write(replica: &Replica, archive: &Arc<Archive>, unit: &Complete) -> Result<(), Failure> {
    let space = replica.space(archive);
    let (within, group, last) = (archive.clone(), unit.group, unit.last);
    let is_backlog = policy::is_backlog(unit.age, replica.groups.count());
    let pace = match () {
        () if is_backlog => Pace::Half,
        () if policy::has_time(unit.age) && !space.is_short() => Pace::Yielding,
        () => Pace::Full,
    };
    job::run(replica, archive, pace, move || within.write_next(group, last, space.codec())).await
}

/// Compresses the units that were written plain, until the future is dropped.
pub(super) async fn compress(replica: Arc<Replica>) {
    loop {
        sleep(RETRY_INTERVAL).await;
        let Some(archive) = replica.log().archive() else { continue };
        while let Some(unit) = archive.next_uncompressed().filter(|unit| replica.group(unit.group).is_ok()) {
            let pace = if replica.space(archive).is_short() { Pace::Full } else { Pace::Idle };
            let within = archive.clone();
            let begin = move || within.compress(unit.group, unit.first);
            if let Err(failure) = job::run(&replica, archive, pace, begin).await {
                tracing::debug!(%failure, "a unit stays plain for now");
                break;
            }
        }
    }
}
