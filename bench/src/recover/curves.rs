//! Start, memory, log, disk and throughput against the ledger's size: as plots, and as the tables of their numbers.

use super::marks::per;
use super::size::{Grown, Size};
use super::start::After;
use crate::figures::ratio;
use crate::machine::mebibytes;
use crate::plot::{Axis, Plot, Series, Shape, grouped};

/// One figure of a size.
type Figure = fn(&Size) -> Option<f64>;

/// What is plotted: the axis, whether it is logarithmic, the caption, and the figure.
const CURVES: [(&str, bool, &str, Figure); 5] = [
    ("start, s", false, "Recovery time of a follower after a crash.", |size| size.start_seconds(After::Kill)),
    ("memory, MiB", false, "Highest resident memory of any node under load.", |size| {
        size.filling.map(|filling| mebibytes(filling.resident_bytes))
    }),
    ("log, segments", false, "The longest log of any node.", |size| {
        size.filling.map(|filling| ratio(filling.segments, 1.0))
    }),
    ("disk, MiB", true, "Log, index, units and tables of one node.", |size| {
        Some(mebibytes(size.disk.bytes()))
    }),
    ("entries/s", true, "Throughput while the ledger grows from half of this size.", |size| {
        size.filling.map(|filling| filling.entries_per_second)
    }),
];

/// The plots that have points, each with its caption.
pub(crate) fn plots(ledgers: &[Grown<'_>]) -> Vec<(Plot, &'static str)> {
    let own = ledgers.iter().map(|grown| (grown.name.to_owned(), grown.sizes));
    let others = ledgers.iter().map(|grown| (format!("{}, baseline", grown.name), grown.baseline));
    let lines: Vec<(String, &[Size])> = own.chain(others).collect();
    let plot = |(name, is_logarithmic, caption, figure): (_, _, _, Figure)| {
        let point = |size: &Size| Some((ratio(size.entries, 1.0), figure(size)?));
        let series = lines.iter().map(|(name, sizes)| Series {
            name: name.clone(),
            points: sizes.iter().filter_map(point).collect(),
        });
        let series: Vec<Series> = series.filter(|series| !series.points.is_empty()).collect();
        let x = Axis { name: "entries in the ledger", is_logarithmic: true };
        (!series.is_empty())
            .then_some((Plot { x, y: Axis { name, is_logarithmic }, shape: Shape::Lines, series }, caption))
    };
    CURVES.into_iter().filter_map(plot).collect()
}

/// A table's header and rows.
pub(crate) type Numbers = (Vec<&'static str>, Vec<Vec<String>>);

/// A row for each size at which any of the figures was measured.
fn numbers(ledgers: &[Grown<'_>], columns: &[(&'static str, Figure)]) -> Numbers {
    let mut rows = Vec::new();
    for grown in ledgers {
        for size in grown.sizes.iter().filter(|size| columns.iter().any(|(_, figure)| figure(size).is_some()))
        {
            let cells = columns.iter().map(|(_, figure)| figure(size).map(grouped).unwrap_or_default());
            rows.push(
                [grown.name.to_owned(), grouped(ratio(size.entries, 1.0))].into_iter().chain(cells).collect(),
            );
        }
    }
    (["filled by", "entries"].into_iter().chain(columns.iter().map(|(name, _)| *name)).collect(), rows)
}

/// The numbers of the plots.
pub(crate) fn plotted(ledgers: &[Grown<'_>]) -> Numbers {
    numbers(ledgers, &CURVES.map(|(name, _, _, figure)| (name, figure)))
}

/// What the archive costs.
pub(super) fn of_archive(ledgers: &[Grown<'_>]) -> Numbers {
    numbers(
        ledgers,
        &[
            ("units", |size| size.archived.map(|all| ratio(all.units, 1.0))),
            ("units, B an entry", |size| size.archived.and_then(|all| per(all.unit_bytes, all.entries))),
            ("tables, B an entry", |size| {
                size.archived.and_then(|all| per(all.disk.table_bytes, all.entries))
            }),
            ("old read, us", |size| size.reads.map(|reads| reads.old_us)),
            ("recent read, us", |size| size.reads.map(|reads| reads.recent_us)),
            ("seeding, s", |size| size.copying.map(|both| both.seed_seconds)),
            ("plain copy, s", |size| size.copying.map(|both| both.plain_seconds)),
        ],
    )
}
