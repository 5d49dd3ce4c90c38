//! Shares the memory for filters among the tables. Pure.
//!
//! A filter can be loaded with fewer than its eight words a block. Each word costs an eighth of its size, and spares about three fifths of
//! the reads that are left. Every new key asks every table, so a word of a small table is worth as much as one of a large table.
//!
//! Invariants: if all filters fit, all are loaded whole; changes come to an end while the tables stay the same; a loaded filter is read
//! again only to make room, or if it gains a word with memory to spare.

use tercet_storage::table::FILTER_WORDS;

/// Of 1,000 new keys, how many cost a read in a table with so many words in memory.
const READS: [u64; FILTER_WORDS + 1] = [1_000, 393, 164, 71, 32, 15, 7, 3, 0];

/// A table's filter: its whole size, and the words that are loaded.
pub(super) type Filter = (u64, usize);

/// The memory for so many words of a filter.
pub const fn bytes_of(whole: u64, words: usize) -> u64 {
    whole / FILTER_WORDS as u64 * words as u64
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A filter that is not loaded, and its words.
    Load(usize, usize),
    Drop(usize),
}

/// The words of each filter that spare the most reads within `budget`.
fn plan(filters: &[Filter], budget: u64) -> Vec<usize> {
    if filters.iter().map(|(whole, _)| whole).sum::<u64>() <= budget {
        return vec![FILTER_WORDS; filters.len()];
    }
    let words = |(at, &(whole, _)): (usize, &Filter)| {
        // The bytes that a spared read costs.
        (0..FILTER_WORDS)
            .map(move |word| (whole.saturating_mul(READS[0]) / (READS[word] - READS[word + 1]), at))
    };
    let mut words: Vec<(u64, usize)> = filters.iter().enumerate().flat_map(words).collect();
    words.sort_unstable();
    let (mut planned, mut left) = (vec![0; filters.len()], budget);
    for (_, at) in words {
        if let Some(rest) = left.checked_sub(bytes_of(filters[at].0, 1)) {
            left = rest;
            planned[at] += 1;
        }
    }
    planned
}

/// The next change towards the plan. No filter is loaded that takes more than `largest`.
pub(super) fn next_change(filters: &[Filter], free: u64, largest: u64) -> Option<Change> {
    let loaded = |at: usize| bytes_of(filters[at].0, filters[at].1);
    let budget = (0..filters.len()).map(loaded).fold(free, u64::saturating_add);
    let (planned, surely) = (plan(filters, budget), plan(filters, budget - budget / 8));
    let wanted = |at: usize| bytes_of(filters[at].0, planned[at]);
    let all_fit = planned.iter().all(|words| *words == FILTER_WORDS);
    let grows = |at: &usize| {
        let words = filters[*at].1;
        planned[*at] > words && wanted(*at) <= largest && (words == 0 || all_fit || surely[*at] > words)
    };
    let at = (0..filters.len()).filter(grows).min_by_key(|at| filters[*at].0)?;
    if wanted(at) - loaded(at) > free {
        let too_large = (0..filters.len()).filter(|at| loaded(*at) > wanted(*at));
        return too_large.min_by_key(|at| filters[*at].0).map(Change::Drop);
    }
    Some(if filters[at].1 == 0 { Change::Load(at, planned[at]) } else { Change::Drop(at) })
}

/// Two tables that are worth merging ahead of time, because each costs a read for a sixth of the new keys or more. That spares a third of the
/// reads, and writes two thirds more. Returns their positions, ascending.
pub(super) fn costly_pair(filters: &[Filter]) -> Option<[usize; 2]> {
    const WORDS_MAX: usize = 2;
    const SIZE_RATIO_MAX: u64 = 4;
    let mut costly: Vec<usize> =
        (0..filters.len()).filter(|at| matches!(filters[*at], (1.., ..=WORDS_MAX))).collect();
    costly.sort_by_key(|at| filters[*at].0);
    let pair = costly.windows(2).find(|pair| filters[pair[1]].0 / SIZE_RATIO_MAX <= filters[pair[0]].0)?;
    Some([pair[0].min(pair[1]), pair[0].max(pair[1])])
}

#[cfg(test)]
mod tests {
    use super::Change::{Drop, Load};
    use super::*;

    #[test]
    fn the_next_change_loads_the_smallest_or_makes_room_for_it() {
        let any = u64::MAX;
        for (filters, free, largest, change) in [
            (&[(64, 0), (16, 0), (32, 8)][..], 100, any, Some(Load(1, 8))),
            (&[(64, 0)], 35, any, Some(Load(0, 4))),
            (&[(64, 8), (16, 0)], 0, any, Some(Drop(0))),
            (&[(64, 7)], 8, any, Some(Drop(0))),
            // One more word would fit, but not for long.
            (&[(64, 4)], 8, any, None),
            (&[(64, 0)], 7, any, None),
            (&[(64, 0)], 100, 63, None),
            (&[(64, 8)], 0, any, None),
        ] {
            assert_eq!(next_change(filters, free, largest), change, "{filters:?} with {free} free");
        }
    }

    #[test]
    fn only_costly_tables_of_like_size_are_merged_ahead_of_time() {
        for (filters, pair) in [
            (&[(64, 8), (64, 8), (64, 3)][..], None),
            (&[(640, 0), (64, 1), (4, 8), (16, 2)], Some([1, 3])),
            (&[(640, 0), (64, 1)], None),
            // Tables without keys have no filter to load.
            (&[(0, 0), (0, 0)], None),
        ] {
            assert_eq!(costly_pair(filters), pair, "{filters:?}");
        }
    }

    /// Carries out all changes. Returns the bytes of the filters that were read.
    fn settle(filters: &mut [Filter], budget: u64) -> u64 {
        let mut read = 0;
        for _ in 0..=3 * filters.len() {
            let taken: u64 = filters.iter().map(|(whole, words)| bytes_of(*whole, *words)).sum();
            match next_change(filters, budget.checked_sub(taken).expect("within the budget"), u64::MAX) {
                Some(Load(at, words)) => (filters[at].1, read) = (words, read + filters[at].0),
                Some(Drop(at)) => filters[at].1 = 0,
                None => return read,
            }
        }
        panic!("no end: {filters:?}");
    }

    /// 2,000 checkpoints, whose tables are merged by fours.
    #[test]
    fn past_the_budget_reads_rise_gently_and_filters_are_seldom_read_again() {
        const TABLE: u64 = 100 << 10;
        // The part of the filters that fits in the end, and the most reads of 1,000 new keys. The smallest whole filters would leave 1,000,
        // 3,000 and 5,000.
        for (part, most) in [(1, 0), (2, 200), (4, 900), (10, 2_500)] {
            let (mut filters, mut read) = (Vec::<Filter>::new(), 0);
            for _ in 0..2_000 {
                filters.push((TABLE, 0));
                read += settle(&mut filters, 2_000 * TABLE / part);
                while let Some(last) =
                    filters.last_chunk::<4>().filter(|last| last[0].0 == last[3].0).copied()
                {
                    filters.splice(filters.len() - 4.., [(4 * last[0].0, 0)]);
                    read += settle(&mut filters, 2_000 * TABLE / part);
                }
            }
            let reads: u64 = filters.iter().map(|(_, words)| READS[*words]).sum();
            assert!(reads <= most, "a {part}th: {reads} reads with {filters:?}");
            // Merging alone reads a table's rows about five times, and they are twenty times its filter.
            assert!(read < 20 * 2_000 * TABLE, "a {part}th: each was read {} times", read / (2_000 * TABLE));
        }
    }
}
