//! Finds what a damaged backup still gives: a point that is rebuilt from its objects, or one that ends before the first gap.
//!
//! Invariants: no record is applied to a state that lacks the one before it; a gap in one group cuts all groups at one moment; whatever is left out is said.

use tercet_backup::{BackupError, EpochName, Point, PointName, Repository};
use tercet_clearing::text::{counted, utc};
use tercet_ledger::ledger::Ledger;
use tercet_storage::LogPoint;

use super::build::point_for;
use super::choose::{self, EpochChoice};
use super::error::{Defect, RestoreError};
use super::host::Host;
use super::plan::{PARTIAL, Plan, field};
use super::resume::{Reading, Resumer};

/// What people have allowed and asked for.
pub(super) struct Rescue<'a> {
    pub(super) repository: &'a Repository,
    pub(super) host: &'a dyn Host,
    pub(super) rebuilds: bool,
    pub(super) is_partial: bool,
    pub(super) reading: Reading,
    pub(super) until_us: Option<i64>,
}

/// What a group's ledger says where its replay has ended.
struct End {
    /// The term and the index of the last record, and the tally after it.
    reached: Option<(u64, u64, u64)>,
    recorded_at_us: i64,
    epoch: u64,
    /// Its name, and the number of its groups.
    cluster: Option<(String, u32)>,
}

impl End {
    fn from_ledger(ledger: &Ledger) -> Self {
        Self {
            reached: ledger.applied().and_then(|(term, index)| Some((term, index, ledger.tally_at(index)?))),
            recorded_at_us: ledger.recorded_at_us(),
            epoch: ledger.epochs().last().map_or(1, |opened| opened.record.number()),
            cluster: ledger.cluster().map(|cluster| (cluster.topology.name.clone(), cluster.topology.groups)),
        }
    }
}

/// The damage at which a group's replay has ended.
pub(super) struct Gap {
    pub(super) group: u32,
    /// The last recorded time before it.
    pub(super) intact_until_us: i64,
}

/// A point whose records can all be read.
pub(super) struct Rescued {
    pub(super) point: Point,
    pub(super) gaps: Vec<Gap>,
    pub(super) notes: Vec<String>,
}

impl Rescue<'_> {
    /// Replays the named point, or else the newest of the epoch. A partial restore rebuilds one that cannot be read.
    pub(super) fn run(
        &self,
        named: Option<PointName>,
        epoch: Option<EpochChoice>,
    ) -> Result<Rescued, RestoreError> {
        let repository = self.repository;
        if let Some(name) = named {
            return self.replay(repository.point(name)?, false);
        }
        let epoch = choose::epoch(&repository.known_epochs()?, epoch)?;
        match (!self.rebuilds).then(|| repository.newest_point(epoch)) {
            Some(Ok(point)) if repository.records_beyond(&point)? == 0 => self.replay(point, false),
            None | Some(Ok(_) | Err(BackupError::Damaged(_))) => self.rebuild(epoch),
            Some(Err(error)) => Err(error.into()),
        }
    }

    fn rebuild(&self, epoch: EpochName) -> Result<Rescued, RestoreError> {
        let (mut point, good) =
            (self.repository.rebuild_point(epoch)?, self.repository.newest_good_point(epoch)?.0);
        if let Some(good) = good {
            // An older point knows of objects that are lost without a trace.
            point.name.time_us = good.name.time_us + 1;
            for (group, known) in good.groups.into_iter().enumerate() {
                match point.groups.get_mut(group) {
                    Some(own) if own.last.index < known.last.index => *own = known,
                    Some(_) => {}
                    None => point.groups.push(known),
                }
            }
        }
        let mut rescued = self.replay(point, true)?;
        rescued.notes.push(
            "The point is REBUILT from the units and tails. No tally of the cluster confirms it, and a lost newest tail would not show."
                .into(),
        );
        Ok(rescued)
    }

    /// Ends each group at its last record before a gap, and gives a rebuilt point what it lacks.
    fn replay(&self, mut point: Point, is_rebuilt: bool) -> Result<Rescued, RestoreError> {
        let (given, mut gaps, mut notes) = (point.clone(), Vec::new(), Vec::new());
        let resumer = Resumer::new(self.host, self.repository, &given, self.reading);
        for ((group, end), found) in given.numbered().zip(&mut point.groups) {
            let is_before_cut =
                |ledger: &Ledger| self.until_us.is_none_or(|until_us| ledger.recorded_at_us() <= until_us);
            let ((ledger, damage), _) = resumer.replay(group, &is_before_cut, |replay, records| {
                let mut damage = None;
                for record in records {
                    match record {
                        Err(error) if error.is_damage() => damage = Some(error.to_string()),
                        record => drop(replay.apply(&record?)?),
                    }
                }
                if damage.is_none() && !is_rebuilt {
                    replay.ensure_at(end)?;
                }
                Ok((End::from_ledger(replay.ledger()), damage))
            })?;
            let Some((term, index, tally)) =
                ledger.reached.filter(|_| damage.is_none() || ledger.recorded_at_us > 0)
            else {
                return Err(Defect::NothingBeforeGap { damage: damage.unwrap_or_default(), group }.into());
            };
            (found.last, found.tally) = (LogPoint { term, index }, tally);
            if let Some(damage) = damage {
                if !self.is_partial {
                    return Err(Defect::Gap(damage).into());
                }
                gaps.push(Gap { group, intact_until_us: ledger.recorded_at_us });
                notes.push(format!(
                    "{PARTIAL}: {damage}. Group {group} is intact up to {}, and no group is restored beyond that. Its {} from index {} on \
                     are lost, and their entries, settlements and seals are NOT COUNTED in this plan.",
                    utc(ledger.recorded_at_us),
                    counted(end.last.index - index, "log record", "log records"),
                    index + 1
                ));
            } else if is_rebuilt {
                let number = ledger.epoch;
                if number != given.name.epoch.number {
                    return Err(
                        Defect::OtherEpoch { group, found: number, expected: given.name.epoch }.into()
                    );
                }
            }
            if is_rebuilt {
                point.name.time_us = point.name.time_us.max(ledger.recorded_at_us);
                if let Some((name, groups)) = ledger.cluster.filter(|_| group == 0) {
                    point.cluster_name = name;
                    if groups as usize > given.groups.len() {
                        return Err(Defect::GroupMissing(given.groups.len()).into());
                    }
                }
            }
        }
        Ok(Rescued { point, gaps, notes })
    }
}

/// The point that a plan is carried out from. The plan's tallies and chain hashes check a rebuilt one.
pub fn point_to_run(repository: &Repository, plan: &Plan) -> Result<Point, RestoreError> {
    point_for(repository, plan).or_else(|error| {
        if !error.is_damage() {
            return Err(error);
        }
        let reaches = |point: &Point| {
            point.groups.len() == plan.groups.len()
                && point.groups.iter().zip(&plan.groups).all(|(held, cut)| held.last.index >= cut.last_index)
        };
        match repository.rebuild_point(field::<PointName>(&plan.backup.point)?.epoch) {
            Ok(point) if reaches(&point) => Ok(point),
            Ok(_) | Err(BackupError::Damaged(_)) => Err(error),
            Err(other) => Err(other.into()),
        }
    })
}
