//! Says below which index a replica had better copy a group's files than apply its log.
//!
//! A copy brings all tables, whatever the replica lacks. So it pays only if much of the history is missing, or if a record that the
//! replica needs is lost on every node, or is offloaded to stores that are away. A replica that needs the first unit copies if
//! that is offloaded, because heads are enough for it.
//!
//! Invariant: the advice reads no file. Following it is optional, because the log is enough to catch up.

use tercet_storage::archive::{Archive, Fault};

/// A replica copies if it would apply at least this many units, and one in [`PART`] of all.
const UNITS_MIN: usize = 8;
const PART: usize = 4;

/// A replica that has not applied this index had better copy. 0: none had.
pub(crate) fn copy_below(archive: &Archive, group: u32) -> u64 {
    let units = archive.units(group);
    let lasts: Vec<u64> = units.iter().map(|unit| unit.last).collect();
    let looked_at = if archive.reaches_a_store() { 1 } else { usize::MAX };
    let offloaded = units.iter().take(looked_at).filter(|unit| unit.is_offloaded).map(|unit| unit.last);
    let holes =
        archive.damage().into_iter().filter(|damage| damage.group == group && damage.fault == Fault::Hole);
    threshold(&lasts, holes.flat_map(|damage| damage.lost).map(|lost| *lost.end()).chain(offloaded).max())
}

/// `lasts` has the last index of each unit, and `hole` is the newest record that cannot or should not be read.
fn threshold(lasts: &[u64], hole: Option<u64>) -> u64 {
    let units = lasts.len().div_ceil(PART).max(UNITS_MIN);
    let behind = lasts.len().checked_sub(units).map(|at| lasts[at]);
    behind.max(hole).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_pays_from_eight_units_and_a_quarter_of_all() {
        for (what, units, hole, expected) in [
            ("no archive", 0, None, 0),
            ("too few units", 7, None, 0),
            ("all of eight", 8, None, 100),
            ("eight of nine", 9, None, 200),
            ("eight are a quarter", 32, None, 2_500),
            ("a quarter is more than eight", 33, None, 2_500),
            ("a long history", 400, None, 30_100),
            ("no replay gets past a hole", 2, Some(150), 150),
            ("an old hole changes nothing", 32, Some(150), 2_500),
        ] {
            let lasts: Vec<u64> = (1..=units).map(|unit| unit * 100).collect();
            assert_eq!(threshold(&lasts, hole), expected, "{what}");
        }
    }
}
