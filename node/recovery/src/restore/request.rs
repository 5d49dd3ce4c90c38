//! From what people ask for to a plan: chooses the point, plans it, and notes what damage has cost.
//!
//! Invariant: less than the newest point is restored only if people say so.

use tercet_backup::{BackupError, ClusterId, Point, PointName, Repository};
use tercet_clearing::Notice;
use tercet_clearing::text::printable;

use super::choose::{EpochChoice, newest, with_alternatives};
use super::error::{AccessNeeded, RestoreError, Unfit};
use super::host::Host;
use super::plan::{CUT_BY_DAMAGE, Plan};
use super::planner::Planner;
use super::rescue::{Gap, Rescue, Rescued};
use super::resume::{Reading, Resumer};
use super::successor::Successor;
use super::target::Target;

/// What to restore.
#[derive(Debug, Clone)]
pub struct Request {
    /// The id of the new cluster, which no other has.
    pub cluster_id: ClusterId,
    pub target: Target,
    /// None: the highest.
    pub epoch: Option<EpochChoice>,
    /// None: the newest of the epoch.
    pub point: Option<PointName>,
    /// Whether the point is made again from the units and tails.
    pub rebuilds: bool,
    /// Whether a loss by damage is accepted.
    pub is_partial: bool,
    pub reading: Reading,
}

impl Request {
    /// Asks for the newest point, which must be whole.
    pub const fn new(cluster_id: ClusterId, target: Target) -> Self {
        Self {
            cluster_id,
            target,
            epoch: None,
            point: None,
            rebuilds: false,
            is_partial: false,
            reading: Reading::Whole,
        }
    }

    const fn until_us(&self) -> Option<i64> {
        match self.target {
            Target::Until(until_us) => Some(until_us),
            Target::End | Target::Through(_) => None,
        }
    }
}

/// The point that a request leads to.
pub struct Chosen {
    /// A doubt about the backup that people have accepted. The plan states it.
    pub accepted_doubt: Option<String>,
    request: Request,
    name: PointName,
    /// An error is reported by the planning, which adds what can be restored instead.
    point: Result<Point, BackupError>,
    gaps: Vec<Gap>,
    notes: Vec<String>,
}

/// Finds the point. It blocks, and replays the backup if the point is rebuilt or a loss is accepted.
pub fn choose(host: &dyn Host, repository: &Repository, request: &Request) -> Result<Chosen, RestoreError> {
    let Request { epoch, point: named, rebuilds, is_partial, reading, .. } = *request;
    let (name, point, gaps, notes) = if rebuilds || is_partial {
        let rescue = Rescue { repository, host, rebuilds, is_partial, reading, until_us: request.until_us() };
        let Rescued { point, gaps, notes } = rescue.run(named, epoch)?;
        (point.name, Ok(point), gaps, notes)
    } else {
        let name = named.map_or_else(|| newest(repository, epoch), Ok)?;
        (name, repository.point(name), Vec::new(), Vec::new())
    };
    Ok(Chosen { accepted_doubt: None, request: request.clone(), name, point, gaps, notes })
}

impl Chosen {
    /// Makes the plan, in which `url` names the store. It blocks.
    pub fn plan(
        self,
        host: &dyn Host,
        repository: &Repository,
        url: &str,
        successor: &Successor,
    ) -> Result<Plan, RestoreError> {
        let Self { accepted_doubt, request, name, point, gaps, mut notes } = self;
        let gap_us = gaps.iter().map(|gap| name.time_us.min(gap.intact_until_us)).min();
        let target = match gap_us {
            Some(gap_us) => Target::Until(request.until_us().map_or(gap_us, |until_us| until_us.min(gap_us))),
            None => request.target.clone(),
        };
        let planned = point.map_err(RestoreError::from).and_then(|point| {
            let resumer = Resumer::new(host, repository, &point, request.reading);
            Planner::new(resumer, url, successor, request.cluster_id).plan(&target)
        });
        let mut plan = planned.map_err(|error| with_alternatives(repository, name, error))?;
        plan.notes.extend(accepted_doubt);
        if gap_us.is_some() && request.target == Target::End {
            plan.notes.push(CUT_BY_DAMAGE.to_owned());
        }
        if gaps.iter().any(|gap| gap.group == 0) && plan.access.is_some() && successor.access.is_none() {
            return Err(Unfit::Access(AccessNeeded::Hidden).into());
        }
        let mut bypassed: Vec<_> = repository.bypassed().into_iter().collect();
        bypassed.retain(|damage| plan.notes.iter().chain(&notes).all(|note| !note.contains(&damage.object)));
        notes.extend(bypassed.iter().map(|damage| format!("{damage}; its records were read elsewhere.")));
        notes.iter().for_each(|note| host.notify(Notice::PlanDetail, &printable(note)));
        plan.notes.extend(notes);
        Ok(plan)
    }
}
