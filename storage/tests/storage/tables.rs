//! Tables from outside: a seeded model, merges, damage, crashes, sizes and golden bytes.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tercet_storage::folder::{Folder, Listed, SimFolder, Writer};
use tercet_storage::table::{
    self, Damage, KeyHash, MarkRow, Merge, PAGE_BYTES, Row, Seed, Table, TableError, TableId, TableInfo,
    TableWriter, choose_merge, id_of, path_of, sort_rows,
};

const SEED: Seed = Seed(*b"0123456789abcdef");

fn row(number: u64) -> Row {
    let mut record = [0xee; 24];
    record[..8].copy_from_slice(&number.to_le_bytes());
    Row { hash: SEED.hash(1, &number.to_le_bytes()), record }
}

fn mark(journal: u32, first_seq: u64, log_index: u64, len: usize) -> MarkRow {
    let value = (first_seq.to_le_bytes()[0]..=u8::MAX).cycle().take(len).collect();
    MarkRow { journal, first_seq, log_index, value }
}

fn write(folder: &SimFolder, id: u128, rows: &[Row], marks: &[MarkRow]) -> Result<Table, TableError> {
    let id = TableId(id);
    let mut writer = TableWriter::create(Arc::new(folder.clone()), &path_of(0, id), id, rows.len() as u64)?;
    sort_rows(rows).iter().try_for_each(|row| writer.push_row(row))?;
    for mark in marks {
        writer.push_mark(mark.journal, mark.first_seq, mark.log_index, &mark.value)?;
    }
    writer.finish()
}

/// The result, and the number of steps.
fn merge(folder: &SimFolder, inputs: &[Table], pages: u64) -> Result<(Table, u64), TableError> {
    let id = TableId::merged(inputs);
    let mut merge = Merge::begin(inputs, Arc::new(folder.clone()), &path_of(0, id), id)?;
    (1..).find_map(|step| merge.step(pages).map(|done| done.map(|table| (table, step))).transpose()).unwrap()
}

fn check(table: &Table) -> Result<(), TableError> {
    let mut check = table.check();
    while !check.step(2)? {}
    Ok(())
}

fn with_filter(table: &Table) -> Table {
    let (mut table, mut loader) = (table.clone(), table.load_filter());
    table.set_filter((0..).find_map(|_| loader.step(1).unwrap()));
    assert!(table.has_filter());
    table
}

fn reopen(folder: &SimFolder, table: &Table) -> Result<Table, TableError> {
    Table::open(Arc::new(folder.clone()), table.path(), &TableInfo::decode(&table.info().encode()).unwrap())
}

/// It has pages of every kind.
fn sample_content() -> (Vec<Row>, Vec<MarkRow>) {
    let len = |seq| if seq == 40 { 5_000 } else { 76 };
    ((0..250).map(row).collect(), (1..=80).map(|seq| mark(2, seq, seq * 300, len(seq))).collect())
}

fn sample(folder: &SimFolder, id: u128) -> Table {
    let (rows, marks) = sample_content();
    write(folder, id, &rows, &marks).unwrap()
}

/// The bytes of some tables, for the fuzz body.
pub(crate) fn images() -> Vec<Vec<u8>> {
    let folder = SimFolder::new(0);
    let tables = [
        sample(&folder, 1),
        write(&folder, 2, &[row(1)], &[]).unwrap(),
        write(&folder, 3, &[], &[mark(0, 1, 1, 9)]).unwrap(),
    ];
    tables.iter().map(|table| folder.read(table.path()).unwrap()).collect()
}

#[test]
fn tables_answer_like_a_map_through_merges_and_power_losses() {
    for seed in 0..6 {
        let (mut rng, mut folder) = (StdRng::seed_from_u64(seed), SimFolder::new(seed));
        let (mut tables, mut keys, mut marks) = (Vec::new(), BTreeMap::new(), Vec::<MarkRow>::new());
        let (mut heads, mut log_index) = ([1_u64; 4], 0);
        for id in 0..14 {
            let mut rows: Vec<Row> =
                (0..[0, 1, 102, 204, 700][rng.random_range(0..5)]).map(|_| row(rng.random())).collect();
            if seed == 0 {
                // No answer depends on how evenly the hashes are spread.
                rows.iter_mut().for_each(|row| row.hash.0 >>= 64 * (row.hash.0 & 1));
            }
            keys.extend(rows.iter().map(|row| (row.hash, row.record)));
            let mut new: Vec<MarkRow> = Vec::new();
            for _ in 0..[0, 1, 60][rng.random_range(0..3)] {
                let journal = [0, 1, 3][rng.random_range(0..3)];
                let len = if rng.random_bool(0.1) {
                    rng.random_range(4_060..4_090) * rng.random_range(1..3)
                } else {
                    rng.random_range(0..90)
                };
                log_index += rng.random_range(1..4);
                new.push(mark(journal, heads[journal as usize], log_index, len));
                heads[journal as usize] += 3;
            }
            new.sort_by_key(|mark| mark.journal);
            // Tables need not be in the order of their age.
            tables.insert(rng.random_range(0..=tables.len()), write(&folder, id, &rows, &new).unwrap());
            marks.extend(new);
            let sizes: Vec<u64> = tables.iter().map(|table| table.info().bytes()).collect();
            if let Some(chosen) = choose_merge(&sizes, None) {
                let inputs: Vec<Table> = chosen.iter().rev().map(|at| tables.remove(*at)).collect();
                tables.push(merge(&folder, &inputs, rng.random_range(0..4)).unwrap().0);
            }
            folder = folder.after_power_loss();
            tables = tables.iter().map(|table| reopen(&folder, table).unwrap()).collect();
        }
        assert!(tables.len() < 14, "some were merged");
        tables.iter().for_each(|table| check(table).unwrap());
        let mut all_rows: Vec<Row> = tables.iter().flat_map(Table::rows).map(Result::unwrap).collect();
        all_rows.sort_by_key(|row| row.hash);
        assert!(all_rows.iter().map(|row| (&row.hash, &row.record)).eq(&keys));
        let mut all_marks: Vec<MarkRow> = tables.iter().flat_map(Table::marks).map(Result::unwrap).collect();
        all_marks.sort_by_key(|mark| mark.log_index);
        marks.sort_by_key(|mark| mark.log_index);
        assert_eq!(all_marks, marks);

        for tables in [tables.iter().map(with_filter).collect(), tables.clone()] {
            for (hash, record) in keys.iter().step_by(3) {
                // The neighbour passes the filter, because it has the same upper half and the same lowest bits.
                let hashes = [*hash, KeyHash(hash.0 ^ (1 << 40)), KeyHash(rng.random())];
                table::prefetch(&tables, &hashes);
                assert_eq!(
                    hashes.map(|hash| table::find(&tables, hash).unwrap()),
                    [Some(*record), None, None]
                );
            }
        }
        for journal in 0..5 {
            let own = || marks.iter().rev().filter(|mark| mark.journal == journal);
            for at in (0..log_index + 3).step_by(2) {
                let covers = |mark: &MarkRow| (mark.first_seq..mark.first_seq + 3).contains(&at);
                let found = table::mark_by_seq(&tables, journal, at, |mark| at < mark.first_seq + 3).unwrap();
                assert_eq!(found.as_ref(), own().find(|mark| covers(mark)));
                let found = table::mark_by_log_index(&tables, journal, at).unwrap();
                assert_eq!(found.as_ref(), own().find(|mark| mark.log_index <= at));
            }
        }
    }
}

/// A branch has 145 children, and each of these marks takes a leaf.
#[test]
fn a_tree_of_any_height_finds_its_marks() {
    for count in [1, 2, 145, 146, 290, 291] {
        let marks: Vec<MarkRow> = (1..=count).map(|seq| mark(7, seq * 2, seq * 5, 3_000)).collect();
        let table = write(&SimFolder::new(0), 1, &[], &marks).unwrap();
        check(&table).unwrap();
        assert_eq!(table.mark_by_seq(7, 1).unwrap(), None);
        for mark in &marks {
            assert_eq!(table.mark_by_seq(7, mark.first_seq + 1).unwrap().as_ref(), Some(mark));
            assert_eq!(table.mark_by_log_index(7, mark.log_index).unwrap().as_ref(), Some(mark));
        }
    }
}

/// Counts reads, and can pretend that no descriptor is left.
struct Watched {
    inner: SimFolder,
    bytes_read: AtomicU64,
    is_short: AtomicBool,
    /// Where reads were announced. These are not counted.
    announced: Mutex<Vec<u64>>,
}

impl Watched {
    fn new(folder: &SimFolder) -> Arc<Self> {
        Arc::new(Self {
            inner: folder.clone(),
            bytes_read: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
            announced: Mutex::default(),
        })
    }

    /// Since the last call.
    fn pages_read(&self) -> u64 {
        self.bytes_read.swap(0, Ordering::Relaxed) / PAGE_BYTES as u64
    }
}

impl Folder for Watched {
    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if self.is_short.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        if !self.announced.lock().unwrap().contains(&offset) {
            self.bytes_read.fetch_add(into.len() as u64, Ordering::Relaxed);
        }
        self.inner.read_at(path, offset, into)
    }
    fn will_read(&self, _: &str, ranges: &[std::ops::Range<u64>]) {
        self.announced
            .lock()
            .unwrap()
            .extend(ranges.iter().flat_map(|range| range.clone().step_by(PAGE_BYTES)));
    }
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        self.inner.list(dir)
    }
    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        self.inner.create(path)
    }
    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        self.inner.resume(path, keep)
    }
    fn len(&self, path: &str) -> io::Result<u64> {
        self.inner.len(path)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }
    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.link(from, to)
    }
    fn remove(&self, path: &str) -> io::Result<()> {
        self.inner.remove(path)
    }
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }
    fn drop_cached(&self, _: &str) {}
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// Its filter is larger than the writer's buffer.
#[test]
fn a_large_table_is_small_on_disk_and_cheap_to_ask() {
    const KEYS: u64 = 140_000;
    let folder = SimFolder::new(0);
    let inputs = [0, 1].map(|half| {
        let rows: Vec<Row> = (half * KEYS / 2..(half + 1) * KEYS / 2).map(row).collect();
        let seqs = (half * 2_500..(half + 1) * 2_500).map(|number| 9_000_000_000 + number);
        write(&folder, half.into(), &rows, &seqs.map(|seq| mark(100, seq, seq, 76)).collect::<Vec<_>>())
            .unwrap()
    });
    let (table, steps) = merge(&folder, &inputs, 64).unwrap();
    let info = *table.info();
    assert!(steps >= info.pages / 128, "{steps} steps");
    assert_eq!(folder.paths().len(), 3, "no temporary file is left");
    assert!(info.key_bytes() <= 43 * KEYS && info.mark_bytes() <= 96 * 5_000, "{info:?}");
    assert!(info.filter_bytes() <= KEYS * 21 / 10);
    check(&table).unwrap();

    let watched = Watched::new(&folder);
    let plain = Table::open(watched.clone(), table.path(), &info).unwrap();
    assert_eq!(watched.pages_read(), 1);
    let loaded = with_filter(&plain);
    assert_eq!(watched.pages_read() * PAGE_BYTES as u64, info.filter_bytes());
    for (table, numbers, most_pages) in
        [(&loaded, KEYS..KEYS + 20_000, 60), (&plain, KEYS..KEYS + 1_000, 1_010), (&loaded, 0..1_000, 1_250)]
    {
        for number in numbers {
            let Row { hash, record } = row(number);
            assert_eq!(table.find(hash).unwrap(), (number < KEYS).then_some(record));
        }
        let pages = watched.pages_read();
        assert!(pages <= most_pages, "{pages} pages in place of {most_pages}");
    }
    for (words, most_pages) in [(1, 860), (2, 390), (4, 100), (7, 25)] {
        let mut thin = plain.clone();
        let mut loader = plain.load_filter_words(words);
        thin.set_filter(std::iter::repeat_with(|| loader.step(7).unwrap()).flatten().next());
        for Row { hash, record } in (0..KEYS).step_by(50).map(row) {
            assert_eq!(thin.find(hash).unwrap(), Some(record), "with {words} words");
        }
        watched.pages_read();
        (KEYS..KEYS + 2_000).for_each(|number| assert_eq!(thin.find(row(number).hash).unwrap(), None));
        let pages = watched.pages_read();
        assert!(pages <= most_pages, "{pages} pages for 2,000 new keys with {words} words");
    }
}

#[test]
fn a_batch_denies_only_new_keys_and_waits_for_no_page_alone() {
    const KEYS: u64 = 40_000;
    let folder = SimFolder::new(0);
    let written = [0..KEYS - 9, KEYS - 9..KEYS].map(|numbers| {
        write(&folder, numbers.start.into(), &numbers.map(row).collect::<Vec<_>>(), &[]).unwrap()
    });
    let hashes = |numbers: std::ops::Range<u64>| numbers.map(|number| row(number).hash).collect::<Vec<_>>();
    for (words, count) in
        [0, 1, 3, 8].into_iter().flat_map(|words| [1, 12, 2_000].map(|count| (words, count)))
    {
        let watched = Watched::new(&folder);
        let tables = written.each_ref().map(|table| {
            let mut table = Table::open(watched.clone(), table.path(), table.info()).unwrap();
            table.set_filter(table.load_filter_words(words).step(u64::MAX).unwrap().filter(|_| words > 0));
            table
        });
        watched.pages_read();
        let asked = hashes(KEYS - count..KEYS + count);
        let answers = table::may_have(&tables, &asked).unwrap();
        let (known, new) = answers.split_at(asked.len() / 2);
        assert!(!known.contains(&false), "{count} with {words} words");
        assert!(new.iter().filter(|may| **may).count() * 100 <= new.len(), "{count} with {words} words");
        for hash in &asked[..known.len()] {
            assert!(table::find(&tables, *hash).unwrap().is_some());
        }
        assert_eq!(watched.pages_read(), 0, "every read is announced");
    }
    let last_of_filter = usize::try_from(written[0].info().key_bytes()).unwrap() - PAGE_BYTES;
    folder.damage(written[0].path(), |bytes| bytes[last_of_filter] ^= 1).unwrap();
    assert!(table::may_have(&written, &hashes(KEYS..KEYS + 2_000)).is_err());
}

#[test]
fn a_shortage_of_descriptors_is_no_damage_and_passes() {
    let folder = SimFolder::new(0);
    let (written, watched) = (sample(&folder, 1), Watched::new(&folder));
    let open = || Table::open(watched.clone(), written.path(), written.info());
    let table = open().unwrap();
    let (mut loader, mut check) = (table.load_filter(), table.check());
    assert!(!check.step(1).unwrap());
    watched.is_short.store(true, Ordering::Relaxed);
    let errors = [
        open().err(),
        table.find(row(1).hash).err(),
        table.mark_by_seq(2, 9).err(),
        loader.step(1).err(),
        check.step(99).err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, Some(TableError::Shortage { .. }))), "{errors:?}");
    watched.is_short.store(false, Ordering::Relaxed);
    assert!(loader.step(1).unwrap().is_some() && check.step(99).unwrap());
}

/// Every answer is right or an error that names the file. Returns how many are errors.
fn refusals(table: &Table) -> usize {
    let (rows, marks) = sample_content();
    let keys = rows.iter().step_by(10).map(|row| table.find(row.hash).map(|found| found == Some(row.record)));
    let found =
        |mark: &MarkRow| table.mark_by_seq(2, mark.first_seq).map(|found| found.as_ref() == Some(mark));
    let answers: Vec<_> = keys.chain(marks.iter().skip(4).step_by(5).map(found)).collect();
    for answer in &answers {
        assert!(
            answer
                .as_ref()
                .map_or_else(|error| error.damaged_path() == Some(table.path()), |is_right| *is_right),
            "{answer:?}"
        );
    }
    answers.iter().filter(|answer| answer.is_err()).count()
}

#[test]
fn a_flipped_byte_in_any_page_is_never_an_answer() {
    let folder = SimFolder::new(0);
    let table = sample(&folder, 1);
    let bytes = folder.read(table.path()).unwrap();
    let kinds: Vec<u8> = bytes.chunks(PAGE_BYTES).map(|page| page[4_080]).collect();
    assert_eq!(kinds, [1, 1, 1, 2, 3, 3, 4, 3, 5, 6]);
    for page in 0..kinds.len() {
        for at in [0, 9, 2_000, 4_079, 4_080, 4_082, 4_090, 4_095] {
            let flip = || folder.damage(table.path(), |bytes| bytes[page * PAGE_BYTES + at] ^= 4).unwrap();
            flip();
            let error = check(&table).unwrap_err();
            assert!(
                matches!(error, TableError::Damaged { page: Some(named), damage: Damage::Checksum, .. } if named == page as u64),
                "{error}"
            );
            if kinds[page] == 6 {
                assert!(reopen(&folder, &table).is_err());
            } else {
                assert!(refusals(&table) > 0, "page {page}");
            }
            assert_eq!(table.load_filter().step(9).is_err(), kinds[page] == 2);
            // A merge makes filter and head anew.
            match merge(&folder, std::slice::from_ref(&table), 9) {
                Ok((merged, _)) if [2, 6].contains(&kinds[page]) => folder.remove(merged.path()).unwrap(),
                merged => assert_eq!(merged.unwrap_err().damaged_path(), Some(table.path())),
            }
            assert_eq!(folder.paths(), [table.path()]);
            flip();
        }
    }
    assert_eq!(refusals(&table), 0);
}

#[test]
fn a_file_that_is_cut_exchanged_or_missing_is_refused_by_name() {
    let folder = SimFolder::new(0);
    let (table, other) = (sample(&folder, 1), sample(&folder, 2));
    let (own, others) = (folder.read(table.path()).unwrap(), folder.read(other.path()).unwrap());
    let put = |content: &[u8]| folder.damage(table.path(), |bytes| *bytes = content.to_vec()).unwrap();
    let refused = || {
        refusals(&table);
        let unlisted = Table::open_unlisted(Arc::new(folder.clone()), table.path());
        let errors =
            [reopen(&folder, &table).unwrap_err(), unlisted.unwrap_err(), check(&table).unwrap_err()];
        assert!(errors.iter().all(|error| error.damaged_path() == Some(table.path())), "{errors:?}");
        errors[0].to_string()
    };
    for len in (0..own.len()).step_by(PAGE_BYTES / 2) {
        put(&own[..len]);
        refused();
    }
    put(&[&own[..], &own[..]].concat());
    refused();
    put(&others);
    assert_eq!(refused(), format!("table {} is damaged: the file is another table", table.path()));
    // The same content under another id, and a page of its own in another place.
    for first in [&others[..PAGE_BYTES], &own[PAGE_BYTES..2 * PAGE_BYTES]] {
        put(&[first, &own[PAGE_BYTES..]].concat());
        assert!(refusals(&table) > 0 && check(&table).is_err());
    }
    // Other content under the same id.
    write(&folder, 1, &[row(1)], &[]).unwrap();
    assert!(matches!(reopen(&folder, &table), Err(TableError::Damaged { damage: Damage::Foreign, .. })));
    folder.lose(table.path());
    assert!(refused().ends_with("the file is missing"));

    let mut unfiltered = table.clone();
    unfiltered.set_filter(with_filter(&other).filter().cloned());
    assert!(!unfiltered.has_filter());
}

/// What a fault of memory would leave: wrong content with a right checksum.
#[test]
fn a_check_and_a_merge_do_not_rely_on_checksums_alone() {
    // A record, the filter, a mark's value, a child's sequence number.
    for (page, at, is_merged) in [(1, 20, true), (3, 100, false), (4, 30, true), (8, 32, false)] {
        let folder = SimFolder::new(0);
        let table = sample(&folder, 1);
        let change = |bytes: &mut Vec<u8>| {
            bytes[page * PAGE_BYTES + at] ^= 1;
            crate::fuzz::bodies::put_page_sums_right(bytes);
        };
        folder.damage(table.path(), change).unwrap();
        assert!(
            matches!(check(&table), Err(TableError::Damaged { damage: Damage::Malformed, .. })),
            "page {page}"
        );
        let merged = merge(&folder, &[table], 9);
        assert_eq!(matches!(merged, Err(TableError::Inconsistent { .. })), is_merged, "page {page}");
    }
}

#[test]
fn what_breaks_the_order_is_not_written() {
    let folder = SimFolder::new(0);
    let begin = |keys| TableWriter::create(Arc::new(folder.clone()), "t", TableId(9), keys).unwrap();
    let mut refused = vec![
        write(&folder, 1, &[row(1), row(1)], &[]).map(drop),
        write(&folder, 1, &[], &[mark(1, 5, 5, 0), mark(1, 5, 6, 0)]).map(drop),
        write(&folder, 1, &[], &[mark(1, 5, 5, 0), mark(1, 6, 5, 0)]).map(drop),
        write(&folder, 1, &[], &[mark(1, 5, 5, 0), mark(0, 6, 6, 0)]).map(drop),
        begin(1).finish().map(drop),
    ];
    let mut writer = begin(0);
    refused.extend([writer.push_row(&row(1)), writer.finish().map(drop)]);
    assert_eq!(folder.paths(), [""; 0]);
    refused.push(merge(&folder, &[sample(&folder, 1), sample(&folder, 2)], 9).map(drop));
    assert!(
        refused.iter().all(|result| matches!(result, Err(TableError::Inconsistent { .. }))),
        "{refused:?}"
    );
}

#[test]
fn a_crash_or_a_full_disk_leaves_a_whole_table_or_none() {
    let (rows, marks) = sample_content();
    let path = path_of(0, TableId(1));
    for (seed, steps) in (0..8).flat_map(|seed| (0..7).map(move |steps| (seed, steps))) {
        let folder = SimFolder::new(seed);
        folder.stop_after(steps);
        let written = write(&folder, 1, &rows, &marks);
        assert!(written.is_ok() || steps < 6);
        match Table::open_unlisted(Arc::new(folder.after_power_loss()), &path) {
            Ok(table) => check(&table).unwrap(),
            Err(error) => assert!(
                written.is_err() && matches!(error, TableError::Damaged { damage: Damage::Missing, .. }),
                "{error}"
            ),
        }
    }
    let folder = SimFolder::new(0);
    folder.set_capacity(Some(9_000));
    assert!(write(&folder, 1, &rows, &marks).unwrap_err().is_full());
    assert_eq!(folder.used_bytes(), 0);
}

#[test]
fn the_smallest_tables_of_similar_size_are_merged_if_there_is_room() {
    for (bytes, room, chosen) in [
        (vec![], None, vec![]),
        (vec![10, 10, 10], None, vec![]),
        (vec![10, 31, 10, 10], None, vec![]),
        (vec![10, 30, 10, 10], None, vec![0, 1, 2, 3]),
        (vec![40, 40, 1, 40, 40, 500], None, vec![0, 1, 3, 4]),
        (vec![40, 40, 40, 40, 9, 9, 9, 9], None, vec![4, 5, 6, 7]),
        (vec![5; 10], None, (0..8).collect()),
        (vec![5; 10], Some(29), (0..5).collect()),
        (vec![5; 10], Some(19), vec![]),
    ] {
        assert_eq!(choose_merge(&bytes, room).unwrap_or_default(), chosen, "{bytes:?} in {room:?}");
    }
    // 1 G keys in checkpoints of about 50,000.
    let (mut rng, mut tables, mut most, mut rewritten) = (StdRng::seed_from_u64(1), Vec::new(), 0, 0);
    for _ in 0..20_000 {
        tables.push(rng.random_range(25_000..75_000));
        while let Some(chosen) = choose_merge(&tables, None) {
            let merged: u64 = chosen.iter().rev().map(|at| tables.remove(*at)).sum();
            tables.push(merged);
            rewritten += merged;
        }
        most = most.max(tables.len());
    }
    assert!(most <= 24 && rewritten <= 7 * tables.iter().sum::<u64>(), "{most} tables, {rewritten} keys");
}

#[test]
fn names_tell_the_id() {
    let path = path_of(3, TableId(0xab));
    assert_eq!(path, "tables/3/000000000000000000000000000000ab.table");
    assert_eq!(id_of(&path), Some(TableId(0xab)));
    for other in [format!("{path}.tmp"), path.replace("ab.", "AB."), "ab.table".to_owned()] {
        assert_eq!(id_of(&other), None, "{other}");
    }
}

/// Tables of today must open for ever. The bytes are computed from FORMAT.md, without this crate.
#[test]
fn golden_bytes() {
    let folder = SimFolder::new(0);
    let rows = [Row { hash: SEED.hash(7, b"payment-1"), record: [0x11; 24] }];
    let marks = [mark(7, 1, 300, 3), mark(7, 2, 301, 4_080)];
    let table = write(&folder, 0x0f0e_0d0c_0b0a_0908_0706_0504_0302_0100, &rows, &marks).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let bytes = folder.read(table.path()).unwrap();
    let pages: Vec<&[u8]> = bytes.chunks(PAGE_BYTES).collect();
    let trailers: Vec<String> = pages.iter().map(|page| hex(&page[4_080..])).collect();
    assert_eq!(
        trailers,
        [
            "010028000000000000000000e81ef627",
            "0200f00f00000000000000009424a704",
            "03000800000000000000000028aa21bf",
            "0300f00f000000000000000085874c34",
            "040006000000000000000000e157f545",
            "050038000000000000000000e297736d",
            "060088000000000000000000d291c332"
        ]
    );
    assert_eq!(
        hex(&pages[0][..40]),
        "2fdecadfc52b806c7c5e050c4ee93021111111111111111111111111111111111111111111111111"
    );
    assert_eq!(hex(&pages[2][..8]), "0701ac0203010203");
    assert_eq!(
        hex(&pages[6][..136]),
        concat!(
            "5452435441423031000102030405060708090a0b0c0d0e0f010000000000000002000000000000000700000000000000",
            "2fdecadfc52b806c7c5e050c4ee93021111111111111111111111111111111111111111111111111",
            "49092a6d05000000000000000700000001000000000000002c010000000000002c010000000000002d01000000000000"
        )
    );
}
