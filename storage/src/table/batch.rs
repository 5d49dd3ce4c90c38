//! Asks the filters about many hashes at once, and has the disk read side by side what their lookups need. One after the other, even the false
//! positives of a large proposal take a busy disk a second.
//!
//! Of a filter that is not in memory, each page is read once, and neighbours are read together.
//!
//! Invariant: a hash is denied only by a filter in memory, or by a page whose checksum is right.

use std::ops::Range;

use super::Table;
use super::error::TableError;
use super::filter::{FILTER_WORDS, Filter, Probe, place_in};
use super::page::{self, PAGE_BYTES, Page};
use super::rows::{KeyHash, Place};

/// The most pages of one read.
const RUN_PAGES: usize = 8;
/// The blocks of so many hashes are fetched into the processor's cache together.
const PREFETCHED: usize = 32;

/// The hashes that a table's filter passes, by their positions.
type Passed = Vec<(usize, Place)>;

/// For each hash, whether some table's filter passes it. Only those need [`super::find`].
pub fn may_have(tables: &[Table], hashes: &[KeyHash]) -> Result<Vec<bool>, TableError> {
    let probes: Vec<Probe> = hashes.iter().copied().map(Probe::new).collect();
    let (mut may_have, mut ascending) = (vec![false; hashes.len()], None);
    for table in tables.iter().filter(|table| table.info().keys > 0) {
        let passed = match table.filter().filter(|filter| filter.words() == FILTER_WORDS) {
            Some(whole) => ask_memory(whole, hashes, &probes),
            None => ask_pages(table, &probes, ascending.get_or_insert_with(|| order_of(hashes)))?,
        };
        passed.iter().for_each(|(at, _)| may_have[*at] = true);
        let mut pages: Vec<u64> = passed.iter().flat_map(|(_, place)| place.likely_pages()).collect();
        pages.sort_unstable();
        table.file.will_read(&runs_of(pages.into_iter()));
    }
    Ok(may_have)
}

fn order_of(hashes: &[KeyHash]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..hashes.len()).collect();
    order.sort_unstable_by_key(|at| hashes[*at].upper());
    order
}

fn ask_memory(filter: &Filter, hashes: &[KeyHash], probes: &[Probe]) -> Passed {
    let mut passed = Vec::new();
    for (first, some) in (0..).step_by(PREFETCHED).zip(hashes.chunks(PREFETCHED)) {
        filter.prefetch(some);
        passed.extend((first..first + some.len()).filter_map(|at| Some((at, filter.place(&probes[at])?))));
    }
    passed
}

fn ask_pages(table: &Table, probes: &[Probe], ascending: &[usize]) -> Result<Passed, TableError> {
    let (file, keys) = (&*table.file, table.info().keys);
    let open = ascending.iter().filter(|at| table.filter().is_none_or(|thin| thin.passes(&probes[**at])));
    let open: Vec<_> = open.map(|at| (probes[*at].page_in(keys), *at)).collect();
    let runs = runs_of(open.iter().map(|(number, _)| *number));
    file.will_read(&runs);
    let (mut open, mut passed) = (open.into_iter().peekable(), Vec::new());
    let mut buffer: Vec<Page> = vec![[0; PAGE_BYTES]; RUN_PAGES.min(open.len())];
    for run in runs {
        let pages = &mut buffer[..run.clone().count()];
        file.fill(run.start, pages.as_flattened_mut())?;
        for (number, page) in run.zip(pages) {
            let page =
                page::decode(file.id, number, page).map_err(|damage| file.damaged(Some(number), damage))?;
            while let Some((_, at)) = open.next_if(|(wanted, _)| *wanted == number) {
                passed.extend(place_in(file, keys, page, &probes[at])?.map(|place| (at, place)));
            }
        }
    }
    assert!(open.next().is_none(), "{}: a hash has not met its page", file.path);
    Ok(passed)
}

/// Joins ascending numbers of pages into runs without gaps.
fn runs_of(numbers: impl Iterator<Item = u64>) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for number in numbers {
        match runs.last_mut() {
            Some(run) if run.contains(&number) => {}
            Some(run) if run.end == number && number - run.start < RUN_PAGES as u64 => run.end += 1,
            _ => runs.push(number..number + 1),
        }
    }
    runs
}
