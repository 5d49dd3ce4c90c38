//! Replaces old units by their heads, takes young ones home again, and watches over the stores and their objects.
//!
//! Invariants: a unit goes only when it is purged from the log, every store has given it back, and a checkpoint covers it, so that
//! no start needs a store; requests run on blocking threads and change no file, so nothing is written after the future is dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use tercet_datadir::codec::{CUTS, TAG_PROPOSAL};
use tercet_storage::archive::{Archive, ArchiveError, Checked, Offload, UnitInfo};
use tokio::time::{Instant, sleep};

use super::job::{self, Failure, Pace};
use super::policy::{Place, place};
use crate::blocking::wait_for;
use crate::ledger::ProposalView;
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking;
use crate::replica::Replica;

/// The pause between two passes, and what each unit adds to it that a store does not have yet.
const PASS_INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_PER_ABSENT: Duration = Duration::from_millis(250);
/// How often a store is probed while it is away, and otherwise.
const AWAY_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// An object is sampled after each start, and then when this time has passed.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(6 * 24 * 3_600);
/// One pass looks at so many units in the stores that are offloaded already.
const CHECKS_PER_PASS: usize = 16;
/// The first and the longest pause before a unit with a bad object is read back again.
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_LAST: Duration = Duration::from_secs(600);
/// So many records are searched for a proposal, which tells the time.
const TIME_RECORDS: u64 = 64;

/// What is known of a unit since the node's start.
#[derive(Default)]
struct Known {
    ended_us: Option<i64>,
    /// When every store last answered about it.
    checked: Option<Instant>,
    /// After a bad object: the last pause, and when it ends.
    retry: Option<(Duration, Instant)>,
}

struct Offloader<'a> {
    replica: &'a Arc<Replica>,
    archive: &'a Arc<Archive>,
    keep_days: u32,
    units: BTreeMap<(u32, u64), Known>,
    /// Where each group's next pass begins. A unit that a store lacks must not hold up the later ones.
    cursors: BTreeMap<u32, u64>,
    is_failing: bool,
}

/// Works until the future is dropped. Units stay here for `keep_days`.
pub(in crate::replica) async fn run(replica: Arc<Replica>, keep_days: u32) {
    let Some(archive) = replica.log().archive() else { return };
    let probes = (0..archive.stores().len()).map(|number| probe(&replica, archive, number));
    let (units, cursors) = (BTreeMap::new(), BTreeMap::new());
    let offloader = Offloader { replica: &replica, archive, keep_days, units, cursors, is_failing: false };
    join(join_all(probes), offloader.run()).await;
}

/// Finds out when a store is back, and reports that and its going away.
async fn probe(replica: &Replica, archive: &Arc<Archive>, number: usize) {
    let (mut was_away, mut due) = (false, Instant::now());
    loop {
        if was_away || Instant::now() >= due {
            let archive = archive.clone();
            // A panic there has been logged.
            drop(run_blocking(move || archive.probe_store(number)).await);
            due = Instant::now() + PROBE_INTERVAL;
        }
        let Some(store) = archive.stores().into_iter().nth(number) else { return };
        let what = format!("node {}: the store {}", replica.name, store.name);
        match (std::mem::replace(&mut was_away, store.away.is_some()), store.away) {
            (false, Some(why)) => replica.event(0, "store_away", format!("{what} cannot be used: {why}")),
            (true, None) => replica.event(0, "store_back", format!("{what} can be used")),
            _ => {}
        }
        sleep(AWAY_PROBE_INTERVAL).await;
    }
}

impl Offloader<'_> {
    async fn run(mut self) {
        let mut reported = BTreeSet::new();
        loop {
            let mut absent = 0;
            if self.replica.claimed_archive().is_ok_and(|archive| archive.is_some()) {
                for group in self.replica.groups.running() {
                    self.bring_home(group.id()).await;
                    absent += u32::from(self.offload_old(&group).await == Some(Checked::Absent));
                }
            }
            self.check_objects().await;
            reported = self.report_bad_objects(&reported);
            sleep(PASS_INTERVAL + INTERVAL_PER_ABSENT * absent).await;
        }
    }

    fn known(&mut self, unit: &UnitInfo) -> &mut Known {
        self.units.entry((unit.group, unit.first)).or_default()
    }

    fn reaches_every_store(&self) -> bool {
        self.archive.stores().iter().all(|store| store.away.is_none())
    }

    /// When a unit ended, and where it belongs by now. `None`: that cannot be told.
    async fn place_of(&mut self, unit: &UnitInfo) -> Option<(i64, Place)> {
        if self.known(unit).ended_us.is_none() {
            let (replica, unit) = (self.replica.clone(), *unit);
            self.known(&unit).ended_us = run_blocking(move || ended_us(&replica, &unit)).await.ok()?;
        }
        let ended_us = self.known(unit).ended_us?;
        Some((ended_us, place(ended_us, (self.replica.params.clock)(), self.keep_days)))
    }

    /// Offloads a group's old units. Returns why it has stopped before the last one.
    async fn offload_old(&mut self, group: &Arc<Group>) -> Option<Checked> {
        let purged = self.replica.log().state(group.id()).purged.filter(|_| self.reaches_every_store())?;
        let damage = self.archive.damage().into_iter().filter(|damage| damage.group == group.id());
        let damaged: BTreeSet<u64> = damage.map(|damage| damage.first).collect();
        let (mut units, cursor) = (self.archive.units(group.id()), self.cursors.remove(&group.id()));
        units
            .retain(|unit| !unit.is_offloaded && unit.last <= purged.index && !damaged.contains(&unit.first));
        let begins = units.partition_point(|unit| Some(unit.first) < cursor);
        units.rotate_left(begins);
        for unit in units {
            let Some((ended_us, Place::Stores)) = self.place_of(&unit).await else { continue };
            match self.read_back(&unit).await {
                Some((Checked::Intact, offload)) => {
                    // What was read with a key in memory must be readable after a restart, too.
                    let archive = self.archive.clone();
                    let probe =
                        move || (0..archive.stores().len()).for_each(|number| archive.probe_store(number));
                    if run_blocking(probe).await.is_err() || !self.reaches_every_store() {
                        return Some(Checked::Away);
                    }
                    let dropped = drop_unit(group, &unit, offload, ended_us).await;
                    self.tell(&unit, "unit_offloaded", "is offloaded", dropped);
                }
                Some((stop @ (Checked::Absent | Checked::Away), _)) => {
                    self.cursors.insert(group.id(), unit.last + 1);
                    return Some(stop);
                }
                Some((Checked::Partly | Checked::Damaged, _)) | None => {}
            }
        }
        None
    }

    /// Reads a unit back from every store. `None`: it is not tried now.
    async fn read_back(&mut self, unit: &UnitInfo) -> Option<(Checked, Offload)> {
        let retry = self.known(unit).retry;
        if retry.is_some_and(|(_, due)| due > Instant::now()) {
            return None;
        }
        let mut stepped = (Checked::Partly, self.archive.read_back(unit.group, unit.first).ok()?);
        while let (Checked::Partly, mut offload) = stepped {
            stepped = run_blocking(move || (offload.step(), offload)).await.ok()?;
        }
        let known = self.known(unit);
        match stepped.0 {
            Checked::Intact => (known.checked, known.retry) = (Some(Instant::now()), None),
            Checked::Damaged => {
                let pause = retry.map_or(RETRY_FIRST, |(pause, _)| (2 * pause).min(RETRY_LAST));
                known.retry = Some((pause, Instant::now() + pause));
            }
            Checked::Partly | Checked::Absent | Checked::Away => {}
        }
        Some(stepped)
    }

    /// Fetches the offloaded units that are young enough to be here, the newest first, while the disk has room. A unit that
    /// cannot be read does not hold up the older ones.
    async fn bring_home(&mut self, group: u32) {
        let (replica, archive) = (self.replica, self.archive);
        for unit in archive.units(group).into_iter().rev().filter(|unit| unit.is_offloaded) {
            let Some((_, place)) = self.place_of(&unit).await else { continue };
            if place != Place::Here || !archive.reaches_a_store() || replica.space(archive).is_short() {
                return;
            }
            // Its repair brings a damaged one home.
            let is_damaged =
                archive.damage().iter().any(|damage| damage.group == group && damage.first == unit.first);
            if is_damaged || !archive.is_offloaded(group, unit.first) {
                continue;
            }
            let within = archive.clone();
            let begin = move || within.rebuild(group, unit.first, None, CUTS);
            let fetched = job::run(replica, archive, Pace::Half, begin).await;
            let is_unreadable = matches!(fetched, Err(Failure::Archive(ArchiveError::Log(_))));
            if !self.tell(&unit, "unit_fetched", "is fetched again", fetched) && !is_unreadable {
                return;
            }
        }
    }

    /// Reports a success, and the first of some failures. Returns whether it was a success.
    fn tell(&mut self, unit: &UnitInfo, kind: &str, what: &str, result: Result<(), Failure>) -> bool {
        let unit_is = format!("node {}: the unit {}-{}", self.replica.name, unit.first, unit.last);
        match (std::mem::replace(&mut self.is_failing, result.is_err()), &result) {
            (_, Ok(())) => self.replica.event(unit.group, kind, format!("{unit_is} {what}")),
            (false, Err(why)) => {
                self.replica.event(
                    unit.group,
                    "offload_failed",
                    format!("{unit_is} stays where it is: {why}"),
                );
            }
            (true, Err(_)) => {}
        }
        result.is_ok()
    }

    /// Reads bad objects again, which may have been replaced, and samples those whose turn has come.
    async fn check_objects(&mut self) {
        let bad = self.archive.stores().into_iter().flat_map(|store| store.bad);
        let mut checks = 0;
        for (group, first) in bad.map(|bad| (bad.group, bad.first)).collect::<BTreeSet<_>>() {
            let Some(unit) = self.archive.unit_at(group, first) else { continue };
            if checks < CHECKS_PER_PASS && self.reaches_every_store() {
                checks += usize::from(self.read_back(&unit).await.is_some());
            }
        }
        if self.replica.topology.storage.scrub_mib_per_second == 0 {
            return;
        }
        let is_due = |unit: &UnitInfo| {
            let checked = self.units.get(&(unit.group, unit.first)).and_then(|known| known.checked);
            unit.is_offloaded && checked.is_none_or(|checked| checked.elapsed() >= SAMPLE_INTERVAL)
        };
        let units = self.archive.groups().into_iter().flat_map(|group| self.archive.units(group));
        for unit in units.filter(is_due).take(CHECKS_PER_PASS).collect::<Vec<_>>() {
            let (archive, choice) = (self.archive.clone(), (self.replica.params.clock)().unsigned_abs());
            let sample = move || archive.sample(unit.group, unit.first, choice);
            if !self.reaches_every_store() || !run_blocking(sample).await.unwrap_or(false) {
                return;
            }
            self.known(&unit).checked = Some(Instant::now());
        }
    }

    /// Reports the bad objects that are not among `reported`, and returns all.
    fn report_bad_objects(&self, reported: &BTreeSet<(usize, u32, u64)>) -> BTreeSet<(usize, u32, u64)> {
        let mut all = BTreeSet::new();
        for (number, store) in self.archive.stores().iter().enumerate() {
            for bad in &store.bad {
                let object = (number, bad.group, bad.first);
                if all.insert(object) && !reported.contains(&object) {
                    let what =
                        format!("node {}: in the store {}, {}", self.replica.name, store.name, bad.message);
                    self.replica.event(bad.group, "object_damaged", what);
                }
            }
        }
        all
    }
}

/// The leader's time at a unit's last record, or soon after it.
fn ended_us(replica: &Replica, unit: &UnitInfo) -> Option<i64> {
    let log = replica.log();
    if unit.is_offloaded {
        return Some(log.archive()?.head_file(unit.group, unit.first)?.ended_us);
    }
    let records = (unit.last..unit.last + TIME_RECORDS)
        .map_while(|index| log.read(unit.group, index..index + 1, 0).ok()?.pop());
    let proposal = records.into_iter().find(|record| record.tag == TAG_PROPOSAL)?;
    Some(ProposalView::parse(&proposal.payload).ok()?.header().leader_clock_us)
}

/// Replaces a unit that every store has by its head.
async fn drop_unit(
    group: &Arc<Group>,
    unit: &UnitInfo,
    offload: Offload,
    ended_us: i64,
) -> Result<(), Failure> {
    let (of, last) = (group.clone(), unit.last);
    let checkpoint = move || {
        let state = of.state();
        let is_begun = || state.ledger().checkpointed().is_some_and(|(_, index)| index >= last);
        if !is_begun() {
            state.checkpoint()?;
        }
        let is_covered = is_begun();
        state.finish_checkpoint().map(|()| is_covered)
    };
    match run_blocking(checkpoint).await {
        Ok(Ok(true)) if !group.has_stopped() => Ok(wait_for(|| offload.finish(ended_us)).map(drop)?),
        _ => Err(Failure::NoCheckpoint),
    }
}
