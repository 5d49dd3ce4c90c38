//! The marks of a growing ledger: what must stay bounded, and what an entry may cost.
//!
//! Invariant: a mark whose figures were not measured is left out, never counted as met.

use serde::{Deserialize, Serialize};

use super::size::{Grown, Size};
use super::start::After;
use crate::figures::ratio;
use crate::machine::mebibytes;
use crate::plot::grouped;

/// With fewer units, a new node applies the log and copies no files.
const UNITS_COPIED_MIN: u64 = 8;

/// A figure with a limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The mark in words.
    pub(crate) what: String,
    /// The measured value.
    pub(crate) seen: f64,
    /// The value must be below this.
    pub(crate) below: f64,
    /// `s`, `%`, `x`, `B`, `MiB` or `segments`.
    pub(crate) unit: String,
}

/// `count` over `of`, unless there are none of those.
pub(crate) fn per(count: u64, of: u64) -> Option<f64> {
    (of > 0).then(|| ratio(count, ratio(of, 1.0)))
}

/// The marks at each size of a ledger.
pub(super) fn of_growth(grown: Grown<'_>) -> Vec<Mark> {
    let Some(first) = grown.sizes.first() else { return Vec::new() };
    grown.sizes.iter().flat_map(|size| of_size(grown, first, size)).collect()
}

fn of_size(grown: Grown<'_>, first: &Size, size: &Size) -> Vec<Mark> {
    let mut marks = Vec::new();
    let mut mark = |what: &str, seen: Option<f64>, below: f64, unit: &str| {
        let what = format!("{}, {}: {what}", grown.name, grouped(ratio(size.goal, 1.0)));
        marks.extend(seen.map(|seen| Mark { what, seen, below, unit: unit.to_owned() }));
    };
    let filling = size.filling;
    mark("longest log", filling.map(|filling| ratio(filling.segments, 1.0)), 9.0, "segments");
    if size.goal > first.goal {
        for after in [After::Kill, After::CleanStop] {
            let seen =
                size.start_seconds(after).zip(first.start_seconds(after)).map(|(now, first)| now / first);
            mark(&format!("start after {}, over the first size's", after.as_str()), seen, 1.5, "x");
        }
        if let Some(first) = first.filling {
            let below = 1.2 * mebibytes(first.resident_bytes) + mebibytes(size.filter_cap_bytes);
            mark("memory under load", filling.map(|filling| mebibytes(filling.resident_bytes)), below, "MiB");
        }
    }
    let baseline =
        grown.baseline.iter().find(|other| other.goal == size.goal).and_then(|other| other.filling);
    let fall = filling
        .zip(baseline)
        .map(|(own, other)| (1.0 - own.entries_per_second / other.entries_per_second) * 100.0);
    mark("throughput falls from the baseline's", fall, 10.0, "%");
    let Some(archived) = size.archived else { return marks };
    if grown.is_lone {
        let bytes = archived.disk.bytes() - archived.disk.log_bytes;
        mark("units, tables and index for an append", per(bytes, archived.entries), 256.0, "B");
    } else {
        mark(
            "compressed units over their records",
            per(archived.unit_bytes, archived.record_bytes),
            0.4,
            "x",
        );
    }
    mark("tables for a key", per(archived.key_bytes, archived.keys), 48.0, "B");
    // Batches have so few marks that the unused rest of a table's last page would decide.
    mark("tables for a mark", per(archived.mark_bytes, archived.marks).filter(|_| grown.is_lone), 96.0, "B");
    let reads = size.reads.map(|reads| reads.old_us / reads.recent_us);
    mark("reading an archived entry over a recent one", reads, 3.0, "x");
    let copying = size.copying.filter(|_| archived.units >= UNITS_COPIED_MIN);
    mark("seeding over a plain copy", copying.map(|both| both.seed_seconds / both.plain_seconds), 1.5, "x");
    marks
}

#[cfg(test)]
mod tests {
    use super::super::archive::{Archived, Reads};
    use super::super::copying::Copying;
    use super::super::disk::Disk;
    use super::super::pressure::Filling;
    use super::super::start::Start;
    use super::*;

    fn size(goal: u64, start_seconds: f64, mebibytes: u64, entries_per_second: f64) -> Size {
        let start = Start {
            after: After::Kill,
            entries: goal,
            missed: 0,
            stop_seconds: None,
            answers_seconds: 0.1,
            serves_seconds: start_seconds,
            cpu_seconds: 0.1,
            peak_bytes: 1,
        };
        let filling = Filling { entries_per_second, resident_bytes: mebibytes << 20, segments: 5 };
        Size {
            goal,
            filling: Some(filling),
            starts: vec![start],
            filter_cap_bytes: 256 << 20,
            ..Size::default()
        }
    }

    fn rows(is_lone: bool, sizes: &[Size], baseline: &[Size]) -> Vec<String> {
        let marks = of_growth(Grown { name: "n", is_lone, sizes, baseline });
        marks.iter().map(|mark| format!("{} {:.2} < {}", mark.what, mark.seen, mark.below)).collect()
    }

    #[test]
    fn a_size_is_compared_with_the_first_and_with_the_same_of_the_baseline() {
        let sizes = [size(1_000, 0.5, 100, 50.0), size(9_000, 1.0, 300, 80.0)];
        assert_eq!(
            rows(false, &sizes, &[size(2_000, 1.0, 1, 1.0), size(9_000, 9.0, 1, 100.0)]),
            [
                "n, 1,000: longest log 5.00 < 9",
                "n, 9,000: longest log 5.00 < 9",
                "n, 9,000: start after kill -9, over the first size's 2.00 < 1.5",
                "n, 9,000: memory under load 300.00 < 376",
                "n, 9,000: throughput falls from the baseline's 20.00 < 10",
            ]
        );
    }

    #[test]
    fn the_archive_is_judged_by_what_was_measured() {
        let disk = Disk { log_bytes: 1 << 30, index_bytes: 100, archive_bytes: 300, table_bytes: 1_600 };
        let archived = Archived {
            entries: 10,
            disk,
            units: 8,
            unit_bytes: 300,
            record_bytes: 1_000,
            keys: 10,
            key_bytes: 420,
            marks: 10,
            mark_bytes: 900,
        };
        let mut size = Size {
            goal: 10,
            archived: Some(archived),
            reads: Some(Reads { old_us: 500.0, recent_us: 250.0 }),
            copying: Some(Copying { seed_seconds: 3.0, plain_seconds: 2.5, plain_bytes: 1 }),
            ..Size::default()
        };
        assert_eq!(
            rows(false, std::slice::from_ref(&size), &[]),
            [
                "n, 10: compressed units over their records 0.30 < 0.4",
                "n, 10: tables for a key 42.00 < 48",
                "n, 10: reading an archived entry over a recent one 2.00 < 3",
                "n, 10: seeding over a plain copy 1.20 < 1.5",
            ]
        );
        (size.archived, size.reads) = (Some(Archived { units: 7, keys: 0, ..archived }), None);
        assert_eq!(
            rows(true, &[size], &[]),
            [
                "n, 10: units, tables and index for an append 200.00 < 256",
                "n, 10: tables for a mark 90.00 < 96"
            ]
        );
    }
}
