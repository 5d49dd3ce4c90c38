//! Chooses the point to restore from, and finds the newest one that is whole.
//!
//! Invariant: an older point or a lower epoch is taken only if people name it.

use std::str::FromStr;

use tercet_backup::{BackupError, EpochName, Point, PointName, Repository};

use crate::common::exit::{Exit, Failure};
use crate::common::output::utc;

/// What to do about a damaged object.
pub(super) const MEND: &str = "If the cluster still runs, `tercet backup run --repair` writes the object again; otherwise bring it back from a copy if you can";

/// What else a damaged backup allows.
pub(super) const RESCUE: &str = "Another --from adds a second store of the cluster, and --partial restores without the lost records: all of the state if a \
     checkpoint lies behind them, and otherwise what lies before them";
const REBUILD: &str = "--rebuild makes the point again from the units and tails";

/// The value of `--epoch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Epoch {
    Number(u64),
    Named(EpochName),
}

impl FromStr for Epoch {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let epoch = text.parse().map(Self::Number).or_else(|_| text.parse().map(Self::Named));
        epoch.map_err(|_| "name an epoch by its number, or as NUMBER-ID; `tercet backup list` shows them")
    }
}

/// The epoch that is asked for, or the highest. `epochs` ascend.
pub(super) fn epoch(epochs: &[EpochName], asked: Option<Epoch>) -> Result<EpochName, Failure> {
    let none = || {
        Failure::new(Exit::Verification, format!("the backup has no complete point; for a plan, {REBUILD}"))
    };
    let asked = asked.unwrap_or(Epoch::Number(epochs.last().ok_or_else(none)?.number));
    let fits = |epoch: &EpochName| asked == Epoch::Number(epoch.number) || asked == Epoch::Named(*epoch);
    let listed = |epochs: &[EpochName]| epochs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match epochs.iter().copied().filter(fits).collect::<Vec<_>>()[..] {
        [one] => Ok(one),
        [] => {
            Err(Failure::input(format!("--epoch: the backup has no such epoch; it has {}", listed(epochs))))
        }
        ref several => Err(Failure::input(format!(
            "takeovers that did not know of each other have made epochs with one number: choose one of {} with --epoch",
            listed(several)
        ))),
    }
}

/// The newest point of that epoch.
///
/// # Errors
/// Exit code 2 if the epoch is unknown or ambiguous. Exit code 5 if the highest has lost its points.
pub(super) fn newest(repository: &Repository, asked: Option<Epoch>) -> Result<PointName, Failure> {
    let epoch = epoch(&repository.epochs()?, asked)?;
    if asked.is_none()
        && let Some(later) =
            repository.epochs_without_point()?.pop().filter(|later| later.number >= epoch.number)
    {
        let why = format!(
            "epoch {later} has records and no point: that is lost, or was never written; {REBUILD}. Or bring it back from a copy, or give up everything \
             since that takeover with --epoch {epoch}"
        );
        return Err(Failure::new(Exit::Verification, why));
    }
    repository
        .newest_name(epoch)?
        .ok_or_else(|| Failure::failed(format!("the points of epoch {epoch} have gone")))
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

/// Adds to a failure for damage what can still be restored.
pub(super) fn with_advice(repository: &Repository, tried: PointName, mut failure: Failure) -> Failure {
    if failure.exit == Exit::Verification {
        let is_point = matches!(repository.point(tried), Err(BackupError::Damaged(_)));
        failure.message += &format!(". {}", if is_point { REBUILD } else { RESCUE });
        failure.message += &match newest_whole(repository, tried) {
            Ok(Some(whole)) if whole == tried => String::new(),
            Ok(Some(whole)) => format!(
                ". {MEND}. The newest point that is whole is of {}; to give up everything after it, \
                 plan with --point {whole}",
                utc(whole.time_us)
            ),
            Ok(None) => format!(
                ". {MEND}. No point of epoch {} is whole, so --point does not help",
                tried.epoch.number
            ),
            Err(error) => format!(". {MEND}. The search for a point that is whole has failed: {error}"),
        };
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_epoch_is_taken_unless_two_have_its_number() {
        let [first, second, rival] =
            [(1, 0), (2, 1), (2, 2)].map(|(number, id)| EpochName { number, id: [id; 16] });
        let chosen = |epochs: &[EpochName], asked| epoch(epochs, asked).map_err(|failure| failure.exit);
        assert_eq!(chosen(&[first, second], None), Ok(second));
        assert_eq!(chosen(&[first, second, rival], None), Err(Exit::Input));
        assert_eq!(chosen(&[first, second, rival], Some(Epoch::Number(2))), Err(Exit::Input));
        assert_eq!(chosen(&[first, second, rival], Some(Epoch::Number(1))), Ok(first));
        assert_eq!(chosen(&[first, second, rival], second.to_string().parse().ok()), Ok(second));
        assert_eq!(chosen(&[first], Some(Epoch::Number(3))), Err(Exit::Input));
        assert_eq!(chosen(&[], None), Err(Exit::Verification));
    }
}
