//! Compares a backup with its running cluster. A store that was set back is intact in itself, and only this shows it.

use std::cmp::Reverse;
use std::time::Duration;

use tercet_backup::cluster::Live;
use tercet_backup::{BackupError, Holes, Log as _, Point, Repository, View, name_records};
use tercet_proto::v1::BackupStatus;
use tercet_recovery::restore::dating::last_recorded_us;

use crate::common::output::{counted, utc};

/// The age that is allowed if no node knows when the next point is due.
const DAILY: Duration = Duration::from_secs(26 * 3_600);

/// What a comparison has found.
#[derive(Debug, Default)]
pub(super) struct Compared {
    /// The records that the cluster has beyond the newest point.
    pub(super) behind_records: u64,
    pub(super) problems: Vec<String>,
}

fn median_name(told: &[BackupStatus]) -> Option<i64> {
    let mut names: Vec<_> = told.iter().map(|told| told.name_us).collect();
    names.sort_unstable();
    names.get(names.len() / 2).copied()
}

/// `newest` has each epoch's newest point, and was read after the nodes had said what they were `told` of this store.
pub(super) fn compare(
    repository: &Repository,
    newest: &[Point],
    (view, live): &mut (View, Live<'_>),
    told: &[BackupStatus],
    max_age: Option<Duration>,
) -> Result<Compared, BackupError> {
    let mut found = Compared::default();
    let Some(point) = newest.iter().find(|point| point.name.epoch == view.epoch) else {
        found.problems.push(format!("the backup has no point of the cluster's epoch {}", view.epoch.number));
        return Ok(found);
    };
    // A node that has missed reports may know a later name, from before misdated points were lost. So the youngest report counts, and
    // against one node's wrong clock also the middle one.
    if let Some(told_us) = told
        .iter()
        .min_by_key(|told| (told.age_seconds, Reverse(told.name_us)))
        .map(|told| told.name_us)
        .max(median_name(told))
        && repository.is_set_back(newest, view.epoch, told_us)?
    {
        found.problems.push(format!(
            "the store was set back, or has lost points: the nodes were told of the point {}, and its newest is {}",
            utc(told_us),
            utc(point.name.time_us)
        ));
    }
    let stale_after = told.iter().map(|told| Duration::from_secs(told.stale_after_seconds)).max();
    let max_age = max_age.or(stale_after).unwrap_or(DAILY);
    for (group, of) in point.numbered() {
        let (last, tally) = live.goal(group, of.last.index)?;
        let other_state = (last == of.last && tally != of.tally).then_some(last.index);
        if let Some(index) = repository.difference(point, group, live)?.or(other_state) {
            found
                .problems
                .push(format!("group {group}: the cluster and the backup differ at record {index}"));
        }
        found.behind_records += last.index - of.last.index;
    }
    for Holes { group, mut lost, .. } in repository.holes(point)? {
        lost.retain(|range| {
            [range.start(), range.end()]
                .into_iter()
                .any(|index| *index > 0 && live.read(group, *index, *index).is_ok())
        });
        if !lost.is_empty() {
            found.problems.push(format!(
                "group {group}: the backup lacks {}, and the cluster has some or all of them again; run `tercet backup run --repair`",
                name_records(&lost)
            ));
        }
    }
    if let Some(later) =
        newest.iter().map(|point| point.name.epoch).rfind(|epoch| epoch.number > view.epoch.number)
    {
        found.problems.push(format!(
            "a restore would take epoch {later}, and the nodes of --endpoint have the other history of epoch {}",
            view.epoch.number
        ));
    }
    // A long verification must not make the point stale.
    let (latest, now_us) = (repository.newest_good_point(view.epoch)?.0, live.now_us());
    let latest = latest.as_ref().unwrap_or(point);
    // The time of a misdated point would keep it young. Its records tell a time, unless they are damaged, which is a finding already.
    let time_us = match latest.is_dated_after(now_us).then(|| last_recorded_us(repository, latest)) {
        None | Some(Err(BackupError::Damaged(_))) => latest.time_us(),
        Some(recorded_us) => recorded_us?,
    };
    let age = Duration::from_micros(now_us.saturating_sub(time_us).try_into().unwrap_or(0));
    if found.behind_records > 0 && age > max_age {
        let lacks = counted(found.behind_records, "record", "records");
        found.problems.push(format!(
            "the backup is stale: its newest point is {} s old, and lacks {lacks}",
            age.as_secs()
        ));
    }
    Ok(found)
}
