//! The index finds what a scan finds, while it is built, merged, damaged, reopened and left behind by another history.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tercet_proto::canonical::{BusinessDate, Hash};
use tercet_proto::refusal::Refusal;
use tercet_storage::folder::{Folder, SimFolder};

use super::builder::{Builder, Progress};
use super::dates::{Closing, frozen_dates};
use super::index::{History, Index};
use super::rows::{CHUNK_ENTRIES, Rows, row};
use crate::ledger::Term;

const DATE_ENTRIES: u64 = 50_000;

/// One entry in `spacing` has terms: one that all of them share, and one of a hundred others.
struct Journal {
    head: u64,
    spacing: u64,
    /// The entries from this one on differ from those of the first history.
    forked_at: u64,
    terms: Vec<Term>,
}

fn date(number: u64) -> BusinessDate {
    BusinessDate::parse(&format!("{}-01-01", 2_000 + number)).unwrap()
}

impl Journal {
    fn new(head: u64, spacing: u64) -> Self {
        let terms = (0..=100).map(|number| Term::reference(&number.to_string())).collect();
        Self { head, spacing, forked_at: u64::MAX, terms }
    }

    fn entries(&self, seqs: &RangeInclusive<u64>) -> impl Iterator<Item = (u64, [Term; 2])> + use<'_> {
        (seqs.start().div_ceil(self.spacing)..=seqs.end() / self.spacing).map(|number| {
            let seq = number * self.spacing;
            (seq, [self.terms[100], self.terms[((number + u64::from(seq >= self.forked_at)) % 100) as usize]])
        })
    }

    fn closings(seqs: &RangeInclusive<u64>) -> Vec<Closing> {
        let cutoff = |day| Closing { seq: day * DATE_ENTRIES, date: date(day), next: Some(date(day + 1)) };
        (seqs.start().div_ceil(DATE_ENTRIES)..=seqs.end() / DATE_ENTRIES).map(cutoff).collect()
    }

    fn scan(&self, terms: &[Term], seqs: &RangeInclusive<u64>) -> Vec<u64> {
        self.entries(seqs)
            .filter(|(_, own)| own.iter().any(|term| terms.contains(term)))
            .map(|(seq, _)| seq)
            .collect()
    }

    /// Compares the index with a scan. Returns the number of entries that the index has left to be scanned.
    fn compare(&self, index: &Index, terms: &[Term], seqs: RangeInclusive<u64>) -> u64 {
        let (mut next, mut scanned) = (*seqs.start(), 0);
        while seqs.contains(&next) {
            let lead = index.look_up(self, terms, &(next..=*seqs.end())).unwrap();
            assert!((next..=*seqs.end()).contains(&lead.through));
            match lead.candidates {
                Some(found) => assert!(found == self.scan(terms, &(next..=lead.through)), "from {next}"),
                None => scanned += lead.through + 1 - next,
            }
            next = lead.through + 1;
        }
        if let Some(closings) = index.closings(self, *seqs.start()).unwrap() {
            assert_eq!(closings, Self::closings(&(*seqs.start()..=self.head)));
        }
        scanned
    }
}

impl History for Journal {
    fn head(&self) -> u64 {
        self.head
    }

    fn read(&self, seqs: RangeInclusive<u64>, into: &mut Rows) -> Result<(), Refusal> {
        assert!(*seqs.start() > 0 && *seqs.end() <= self.head);
        into.rows.extend(self.entries(&seqs).flat_map(|(seq, terms)| terms.map(|term| row(term, seq))));
        into.closings.extend(Self::closings(&seqs));
        Ok(())
    }

    fn hash_through(&self, seq: u64) -> Result<Hash, Refusal> {
        Ok([u8::from(seq >= self.forked_at); 32])
    }

    fn is_local(&self, _: u64) -> bool {
        true
    }
}

fn open(folder: &Arc<SimFolder>) -> Builder {
    Builder::new(Arc::default(), folder.clone(), "j".into())
}

/// Returns the number of steps that had work.
fn build(builder: &mut Builder, journal: &Journal) -> usize {
    (0..10_000)
        .position(|_| matches!(builder.step(journal, true), Ok(Progress::Nothing)))
        .expect("the work ends")
}

fn damage(folder: &SimFolder, dice: &mut StdRng) {
    let files = folder.list("j").unwrap();
    let Some(file) = files.get(dice.random_range(0..=files.len())) else { return };
    let path = format!("j/{}", file.name);
    let mut bytes = folder.read(&path).unwrap();
    let at = dice.random_range(0..=bytes.len());
    match dice.random_range(0..5) {
        0 => return folder.remove(&path).unwrap(),
        1 => bytes.truncate(at),
        2 => bytes = folder.read(&format!("j/{}", files[0].name)).unwrap(),
        _ => bytes.iter_mut().skip(at).take(2_000).for_each(|byte| *byte ^= 1),
    }
    folder.replace(&path, &bytes).unwrap();
}

#[test]
fn the_index_finds_what_a_scan_finds_whatever_happens_to_its_files() {
    for seed in 0..12 {
        let (mut dice, mut folder) = (StdRng::seed_from_u64(seed), Arc::new(SimFolder::new(seed)));
        let (mut journal, mut builder) = (Journal::new(1, 43 + seed), open(&folder));
        for round in 0..60 {
            match dice.random_range(0..8) {
                _ if round == 40 => {
                    journal.head = dice.random_range(1..=journal.head);
                    (journal.forked_at, builder) = (journal.head + 1, open(&folder));
                }
                0 => {
                    folder = Arc::new(folder.after_power_loss());
                    builder = open(&folder);
                }
                1 => builder = open(&folder),
                2 | 3 => damage(&folder, &mut dice),
                _ => journal.head += dice.random_range(0..2 * CHUNK_ENTRIES),
            }
            for _ in 0..dice.random_range(0..6) {
                drop(builder.step(&journal, dice.random_ratio(9, 10)));
            }
            let mut terms =
                [dice.random_range(0..100), dice.random_range(97..=100)].map(|at| journal.terms[at]);
            terms.sort_unstable();
            let from = dice.random_range(1..=journal.head);
            journal.compare(&builder.index, &terms, from..=dice.random_range(from..=journal.head));
            journal.compare(&builder.index, &terms, 1..=journal.head);
        }
        // A search finds the damage, and then it is mended.
        let scanned = [(); 2].map(|()| {
            build(&mut builder, &journal);
            journal.compare(&builder.index, &journal.terms[100..], 1..=journal.head)
        });
        assert_eq!(scanned[1], 0, "seed {seed}");
    }
}

/// The seqs pass 2^24, and the shared term has more rows in a run than one look-up returns.
#[test]
fn the_last_thirty_dates_stay_indexed_in_few_files_and_a_restart_builds_nothing() {
    let (folder, mut journal) = (Arc::new(SimFolder::new(0)), Journal::new(15_000_000, 7));
    let mut builder = open(&folder);
    build(&mut builder, &journal);
    journal.head = 17_010_000;
    build(&mut builder, &journal);
    let (first, files) = (17_000_001 - 29 * DATE_ENTRIES, folder.list("j").unwrap());
    assert!(files.len() < 20 && builder.index.runs()[0].span.first > first - 2 * CHUNK_ENTRIES, "{files:?}");
    let mut restarted = open(&folder);
    assert_eq!(build(&mut restarted, &journal), 0);
    assert_eq!(journal.compare(&restarted.index, &journal.terms[100..], first..=journal.head), 0);
}

#[test]
fn a_date_with_sessions_is_frozen_by_the_end_of_its_late_session_or_by_the_next_cutoff() {
    let closing =
        |seq, day, is_cutoff: bool| Closing { seq, date: date(day), next: is_cutoff.then(|| date(day + 1)) };
    let closings = [
        (5, 1, false),
        (10, 1, true),
        (12, 2, false),
        (14, 1, false),
        (20, 2, true),
        (30, 3, true),
        (31, 4, false),
    ];
    let closings = closings.map(|(seq, day, is_cutoff)| closing(seq, day, is_cutoff));
    let seqs = |has_sessions| {
        frozen_dates(3, &closings, has_sessions).into_iter().map(|day| day.seqs).collect::<Vec<_>>()
    };
    assert_eq!(seqs(true), [3..=14, 11..=30]);
    assert_eq!(seqs(false), [3..=10, 11..=20, 21..=30]);
}

/// Under a steady load, no look-up has to scan: neither a merge nor a burst leaves entries to the work that yields to appends.
#[test]
fn new_entries_are_indexed_before_merges_and_without_pauses() {
    let (mut journal, mut builder) = (Journal::new(1, 100), open(&Arc::new(SimFolder::new(1))));
    for round in 0..9 {
        // This step begins a merge or goes on with it.
        builder.step(&journal, true).unwrap();
        journal.head += 9 * CHUNK_ENTRIES;
        for _ in 0..9 {
            assert_eq!(builder.step(&journal, true).unwrap(), Progress::Followed, "round {round}");
        }
        assert_eq!(
            journal.compare(&builder.index, &journal.terms[..1], 1..=journal.head),
            0,
            "round {round}"
        );
    }
    build(&mut builder, &journal);
    // 81 chunks are one run of 64, two of 8, and a single one.
    assert_eq!(builder.index.runs().len(), 4);
    assert_eq!(journal.compare(&builder.index, &journal.terms[..1], 1..=journal.head), 0);
}
