//! Chooses the point to restore from, and finds the newest one that is whole.
//!
//! Invariant: an older point or a lower epoch is taken only if people name it.

use tercet_backup::{BackupError, EpochName, Point, PointName, Repository};

use super::error::{Defect, RestoreError, Unfit, Unplannable};

/// An epoch, as people name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EpochChoice {
    Number(u64),
    Named(EpochName),
}

/// The epoch that is asked for, or the highest. `epochs` ascend.
pub(super) fn epoch(epochs: &[EpochName], asked: Option<EpochChoice>) -> Result<EpochName, RestoreError> {
    let asked = asked.unwrap_or(EpochChoice::Number(epochs.last().ok_or(Defect::NoPoint)?.number));
    let fits =
        |epoch: &EpochName| asked == EpochChoice::Number(epoch.number) || asked == EpochChoice::Named(*epoch);
    match epochs.iter().copied().filter(fits).collect::<Vec<_>>()[..] {
        [one] => Ok(one),
        [] => Err(Unfit::UnknownEpoch(epochs.to_vec()).into()),
        ref several => Err(Unfit::AmbiguousEpoch(several.to_vec()).into()),
    }
}

/// The newest point of that epoch.
///
/// # Errors
/// The epoch is unknown or ambiguous, or the highest has lost its points.
pub fn newest(repository: &Repository, asked: Option<EpochChoice>) -> Result<PointName, RestoreError> {
    let epoch = epoch(&repository.epochs()?, asked)?;
    if asked.is_none()
        && let Some(later) =
            repository.epochs_without_point()?.pop().filter(|later| later.number >= epoch.number)
    {
        return Err(Defect::EpochWithoutPoint { later, newest: epoch }.into());
    }
    repository.newest_name(epoch)?.ok_or(RestoreError::PointsGone(epoch))
}

/// The group and the index of a record that cannot be read.
fn first_damage(repository: &Repository, point: &Point) -> Result<Option<(usize, u64)>, BackupError> {
    for (group, end) in point.numbered() {
        for (index, record) in (0..).zip(repository.records(point, group, 0..=end.last.index)) {
            match record {
                Err(BackupError::Damaged(_)) => return Ok(Some((group as usize, index))),
                other => drop(other?),
            }
        }
    }
    Ok(None)
}

/// The newest point up to `newest` whose records can all be read.
fn newest_whole(repository: &Repository, newest: PointName) -> Result<Option<PointName>, BackupError> {
    let mut names = repository.points(newest.epoch)?;
    names.retain(|name| *name <= newest);
    while let Some(name) = names.pop() {
        let point = match repository.point(name) {
            Err(BackupError::Damaged(_)) => continue,
            point => point?,
        };
        let Some((group, index)) = first_damage(repository, &point)? else { return Ok(Some(name)) };
        // The tail that holds the record, or none for a unit. The points that share that object follow each other.
        let holder = |point: &Point| {
            let held = point.groups.get(group).filter(|held| held.last.index >= index)?;
            Some(held.tails.iter().copied().find(|tail| (tail.first..=tail.last).contains(&index)))
        };
        let shares =
            |name: &PointName| repository.point(*name).is_ok_and(|older| holder(&older) == holder(&point));
        names.truncate(names.partition_point(|name| !shares(name)));
    }
    Ok(None)
}

/// Adds to an error for damage what can still be restored.
pub(super) fn with_alternatives(
    repository: &Repository,
    point: PointName,
    cause: RestoreError,
) -> RestoreError {
    if !cause.is_damage() {
        return cause;
    }
    let is_point_damaged = matches!(repository.point(point), Err(BackupError::Damaged(_)));
    let newest_whole = newest_whole(repository, point);
    Defect::Unplannable(Box::new(Unplannable { cause, point, is_point_damaged, newest_whole })).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_epoch_is_taken_unless_two_have_its_number() {
        let [first, second, rival] =
            [(1, 0), (2, 1), (2, 2)].map(|(number, id)| EpochName { number, id: [id; 16] });
        let chosen = |epochs: &[EpochName], asked| {
            epoch(epochs, asked).map_err(|error| (error.is_input(), error.is_damage()))
        };
        let (input, damage) = (Err((true, false)), Err((false, true)));
        assert_eq!(chosen(&[first, second], None), Ok(second));
        assert_eq!(chosen(&[first, second, rival], None), input);
        assert_eq!(chosen(&[first, second, rival], Some(EpochChoice::Number(2))), input);
        assert_eq!(chosen(&[first, second, rival], Some(EpochChoice::Number(1))), Ok(first));
        assert_eq!(chosen(&[first, second, rival], Some(EpochChoice::Named(second))), Ok(second));
        assert_eq!(chosen(&[first], Some(EpochChoice::Number(3))), input);
        assert_eq!(chosen(&[], None), damage);
    }
}
