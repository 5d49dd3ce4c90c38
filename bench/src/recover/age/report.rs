//! The figures of `tercet-bench age`, and whether they are flat.
//!
//! Invariant: a mark that is missed says `NO`, and does not change the exit code.

use std::fmt;

use serde::Serialize;

use super::work::Work;
use crate::machine::mebibytes;
use crate::recover::disk::Disk;
use crate::report::table;

/// A follower at one size.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Measured {
    /// Payments, or sealed days.
    pub(super) size: u64,
    pub(super) entries: u64,
    /// From the start of its process, after a clean stop, until it serves.
    pub(super) start_seconds: f64,
    /// Its highest resident memory until then, and during the load before.
    pub(super) start_peak_bytes: u64,
    pub(super) load_peak_bytes: u64,
    /// The filters that it had in memory after the load.
    pub(super) filter_bytes: u64,
    #[serde(flatten)]
    pub(super) disk: Disk,
}

impl Measured {
    /// Its most memory, beside the filters.
    fn memory_bytes(&self) -> u64 {
        self.load_peak_bytes.max(self.start_peak_bytes).saturating_sub(self.filter_bytes)
    }
}

/// One kind of work at its sizes.
#[derive(Debug, Serialize)]
pub(super) struct Aged {
    work: Work,
    sizes: Vec<Measured>,
    is_start_flat: bool,
    is_memory_flat: bool,
}

impl Aged {
    pub(super) fn new(work: Work, sizes: Vec<Measured>) -> Self {
        let is_start_flat =
            sizes.is_sorted_by(|small, large| large.start_seconds <= 1.5 * small.start_seconds + 0.3);
        let is_memory_flat =
            sizes.is_sorted_by(|small, large| large.memory_bytes() * 10 <= small.memory_bytes() * 13);
        Self { work, sizes, is_start_flat, is_memory_flat }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) works: Vec<Aged>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut figures = table(&["work", "size", "start", "memory", "filters", "index", "tables"]);
        let mut marks = table(&["work", "start at most 1.5 times, plus 0.3 s", "memory at most 1.3 times"]);
        for aged in &self.works {
            for one in &aged.sizes {
                let bytes =
                    [one.memory_bytes(), one.filter_bytes, one.disk.index_bytes, one.disk.table_bytes];
                let first = [
                    aged.work.describe().into(),
                    one.size.to_string(),
                    format!("{:.2} s", one.start_seconds),
                ];
                figures.add_row(
                    first.into_iter().chain(bytes.map(|bytes| format!("{:.1} MiB", mebibytes(bytes)))),
                );
            }
            let said = |is_met| if is_met { "yes" } else { "NO" };
            marks.add_row([aged.work.describe(), said(aged.is_start_flat), said(aged.is_memory_flat)]);
        }
        write!(f, "{figures}\n{marks}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_larger_size_is_judged_by_the_smaller_one_and_without_its_filters() {
        let at = |start_seconds, load_peak_bytes, filter_bytes| Measured {
            start_seconds,
            load_peak_bytes,
            filter_bytes,
            ..Measured::default()
        };
        for (large, expected) in [
            (at(1.79, 130, 0), (true, true)),
            (at(1.81, 131, 0), (false, false)),
            (at(0.5, 160, 30), (true, true)),
            (Measured { start_peak_bytes: 131, ..at(0.5, 90, 0) }, (true, false)),
        ] {
            let aged = Aged::new(Work::Holds, vec![at(1.0, 103, 3), large]);
            assert_eq!((aged.is_start_flat, aged.is_memory_flat), expected, "{large:?}");
        }
    }
}
