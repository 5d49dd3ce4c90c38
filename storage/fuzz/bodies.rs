//! What each fuzz target does with its bytes.
//!
//! Shared by the targets in `fuzz_targets/`, which libFuzzer drives on a nightly toolchain, and by the ordinary tests
//! (`tests/storage/fuzz.rs`), which drive them over a corpus made from seeds. Invariant: whatever the bytes are, nothing
//! panics and nothing runs on for ever; what decodes encodes to the same bytes; a log that opens opens again as the same.

use tercet_storage::disk::{PowerLoss, SimDisk};
use tercet_storage::format::{
    BLOCK_BYTES, BatchHeader, CheckpointState, CutRecord, HEADER_BYTES, MAGIC, ROW_BYTES, decode_table,
    read_batch,
};
use tercet_storage::inspect::inspect_disk;
use tercet_storage::{LogDriver, LogError, LogOptions, LogPoint, LogRecord, SegmentLog, StoreId};

/// Longer inputs are cut: more teaches nothing.
const LIMIT_BYTES: usize = 512 << 10;

/// Decodes a batch header.
pub(crate) fn header(bytes: &[u8]) {
    if let Ok(header) = BatchHeader::decode(bytes) {
        assert_eq!(header.encode(), bytes[..HEADER_BYTES]);
    }
}

/// Decodes a record table; the first four bytes say how many payload bytes there are.
pub(crate) fn table(bytes: &[u8]) {
    let Some((length, table)) = bytes.split_first_chunk::<4>() else { return };
    let Ok(rows) = decode_table(table, u32::from_le_bytes(*length)) else { return };
    let mut again = vec![0; table.len()];
    for (row, bytes) in rows.iter().zip(again.as_chunks_mut::<ROW_BYTES>().0) {
        row.encode(bytes);
    }
    assert_eq!(again, table);
}

/// Decodes a whole batch: a header, and whatever follows it.
pub(crate) fn batch(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(LIMIT_BYTES)];
    let Ok(header) = BatchHeader::decode(bytes) else { return };
    let body = read_batch(&header, bytes);
    assert!(body.rows.is_none_or(|rows| rows.len() == header.records as usize));
}

/// Decodes a group's checkpoint.
pub(crate) fn checkpoint(bytes: &[u8]) {
    if let Some(state) = CheckpointState::decode(bytes) {
        assert_eq!(state.encode(), bytes);
    }
}

/// Decodes a cut.
pub(crate) fn cut(bytes: &[u8]) {
    if let Some(cut) = CutRecord::decode(bytes) {
        assert_eq!(cut.encode(), bytes);
    }
}

/// Opens a store whose note has this content: it says the id, or is as good as none.
pub(crate) fn note(bytes: &[u8]) {
    let disk = SimDisk::new(1);
    disk.damage_note("STORE", Some(bytes.to_vec()));
    disk.damage(1, |segment| segment.resize(64 << 10, 0));
    let said = std::str::from_utf8(bytes).ok().and_then(|text| StoreId::parse(text.trim()));
    let (_, _, report) = SegmentLog::open_stepped(Box::new(disk), options()).expect("a note refuses nothing");
    assert_eq!(report.store, said.unwrap_or(StoreId([1; 16])));
}

/// Recovers a log whose segments are these bytes. The first byte says how many segments, the second whether there is a
/// note.
pub(crate) fn segments(bytes: &[u8]) {
    if let Some(disk) = disk_of(bytes) {
        recover(&disk);
    }
}

/// The same with every checksum put right first, so that what the bytes say is believed.
pub(crate) fn segments_with_right_sums(bytes: &[u8]) {
    let mut bytes = bytes[..bytes.len().min(LIMIT_BYTES)].to_vec();
    if let Some(content) = bytes.get_mut(2..) {
        for block in (0..content.len()).step_by(BLOCK_BYTES) {
            put_sums_right(&mut content[block..]);
        }
    }
    segments(&bytes);
}

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 64 << 10,
        batch_limit_bytes: 8 << 10,
        in_flight_batches: 2,
        cache_bytes: 4 << 10,
        store: Some(StoreId([1; 16])),
        ..LogOptions::default()
    }
}

fn disk_of(bytes: &[u8]) -> Option<SimDisk> {
    let ([count, with_note], content) = bytes.split_first_chunk::<2>()?;
    let content = &content[..content.len().min(LIMIT_BYTES)];
    let disk = SimDisk::new(1);
    let count = usize::from(count % 4) + 1;
    let each = content.len().div_ceil(count).next_multiple_of(BLOCK_BYTES).max(BLOCK_BYTES);
    for (number, piece) in (1..).zip(content.chunks(each)) {
        disk.damage(number, |segment| segment.extend_from_slice(piece));
    }
    if with_note % 2 == 1 {
        disk.damage_note("STORE", Some(format!("{}\n", StoreId([1; 16])).into_bytes()));
    }
    Some(disk)
}

fn recover(disk: &SimDisk) {
    let listed = inspect_disk(disk);
    let (log, driver, report) = match SegmentLog::open_stepped(Box::new(disk.clone()), options()) {
        Ok(opened) => opened,
        Err(error) => {
            // Whatever refuses says so with a type; only what a full segment or number space explains refuses late.
            // A header with a right CRC may say that the log is encrypted.
            let is_misuse = matches!(error, LogError::Closed | LogError::InvalidOption { .. });
            assert!(!is_misuse || error.is_wrong_key(), "{error}");
            return;
        }
    };
    assert!(listed.is_ok(), "what opens can be inspected: {:?}", listed.err());
    let held = contents(&log);
    drop((log, driver));
    let again = disk.power_loss(1, PowerLoss::LosesAll);
    let (log, mut driver, second) = SegmentLog::open_stepped(Box::new(again), options())
        .unwrap_or_else(|error| panic!("opens once, then not: {error}\n{report:?}"));
    // Entries behind a place that cannot be trusted may be suspected anew, but none is served in another form.
    for (group, index, entry) in contents(&log) {
        let before = held.iter().find(|(one, at, _)| (*one, *at) == (group, index));
        if let (Some(entry), Some((_, _, Some(before)))) = (&entry, before) {
            assert_eq!(entry, before, "group {group}\n{report:?}\n{second:?}");
        }
    }
    go_on(&log, &mut driver);
}

/// Changes every group of a log that has been recovered. The log may refuse, but none of its assertions may fail.
fn go_on(log: &SegmentLog, driver: &mut LogDriver) {
    let settle = |driver: &mut LogDriver| (0..200).any(|now_us| !driver.step(now_us) || driver.is_settled());
    let entry = |index, term| LogRecord { index, term, leader: 1, tag: 1, payload: vec![7; 300].into() };
    for group in log.groups() {
        let before = log.state(group);
        let (next, term) = before.last.map_or((1, 1), |last| (last.index.saturating_add(1), last.term));
        let entries = (next..next.saturating_add(3)).map(|index| entry(index, term)).collect();
        // What is refused must leave the log as it was, which the next call finds out.
        drop(log.append(group, entries, Box::new(drop)));
        drop(log.save_vote(group, vec![1; 20].into(), Box::new(drop)));
        settle(driver);
        drop(log.truncate_after(group, log.point(group, next), Box::new(drop)));
        drop(log.append(group, vec![entry(next.saturating_add(1), term)], Box::new(drop)));
        settle(driver);
        drop(log.purge(group, LogPoint { index: next.saturating_sub(1), term }, Box::new(drop)));
        drop(log.truncate_after(group, before.purged, Box::new(drop)));
        settle(driver);
    }
}

/// Up to a hundred entries of each group: the entry, or `None` where it is damaged.
fn contents(log: &SegmentLog) -> Vec<(u32, u64, Option<LogRecord>)> {
    let mut found = Vec::new();
    for group in log.groups() {
        let Some(last) = log.state(group).last else { continue };
        for index in last.index.saturating_sub(100)..=last.index {
            match log.read(group, index..index.saturating_add(1), usize::MAX) {
                Ok(records) => {
                    found.extend(records.into_iter().map(|record| (group, record.index, Some(record))));
                }
                Err(LogError::Rot { index, .. }) => found.push((group, index, None)),
                Err(error) => panic!("group {group}, entry {index}: {error}"),
            }
        }
    }
    found
}

/// If a batch begins here: payload sums, table sum, header sum.
fn put_sums_right(bytes: &mut [u8]) {
    if bytes.len() < HEADER_BYTES || bytes[..8] != MAGIC {
        return;
    }
    let u32_at = |bytes: &[u8], at: usize| {
        bytes[at..at + 4].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    };
    let end = HEADER_BYTES.saturating_add(u32_at(bytes, 60).saturating_mul(ROW_BYTES));
    if end <= bytes.len() {
        for row in (HEADER_BYTES..end).step_by(ROW_BYTES) {
            let (from, length) = (u32_at(bytes, row + 40), u32_at(bytes, row + 44));
            if let Some(payload) = bytes.get(from..from.saturating_add(length)) {
                let sum = crc32fast::hash(payload);
                bytes[row + 48..row + 52].copy_from_slice(&sum.to_le_bytes());
            }
        }
        let sum = crc32fast::hash(&bytes[HEADER_BYTES..end]);
        bytes[68..72].copy_from_slice(&sum.to_le_bytes());
    }
    let sum = crc32fast::hash(&bytes[12..HEADER_BYTES]);
    bytes[8..12].copy_from_slice(&sum.to_le_bytes());
}

/// Reads a table of keys and marks in every way: as it is, and with every checksum put right. One that passes its check finds all that
/// it holds, and a merge of it has the same content.
pub(crate) fn table_file(bytes: &[u8]) {
    let mut bytes = bytes[..bytes.len().min(LIMIT_BYTES)].to_vec();
    read_table(&bytes);
    put_page_sums_right(&mut bytes);
    read_table(&bytes);
}

fn read_table(bytes: &[u8]) {
    use tercet_storage::folder::{Folder, SimFolder};
    use tercet_storage::table::{KeyHash, Merge, Table, TableId, TableInfo};

    let folder = std::sync::Arc::new(SimFolder::new(0));
    folder.replace("table", bytes).expect("there is room");
    let Ok(plain) = Table::open_unlisted(folder.clone(), "table") else { return };
    assert_eq!(TableInfo::decode(&plain.info().encode()).as_ref(), Some(plain.info()));
    let is_sound = plain.check().step(u64::MAX).is_ok();
    let mut loaded = plain.clone();
    loaded.set_filter(plain.load_filter().step(u64::MAX).ok().flatten());
    let rows: Vec<_> = plain.rows().flatten().collect();
    let marks: Vec<_> = plain.marks().flatten().collect();
    for table in [&plain, &loaded] {
        drop([0, u128::MAX].map(|hash| table.find(KeyHash(hash))));
        for row in rows.iter().step_by(16) {
            let found = table.find(row.hash).ok().flatten();
            assert!(!is_sound || found == Some(row.record));
        }
    }
    for mark in marks.iter().step_by(3) {
        let found = [
            plain.mark_by_seq(mark.journal, mark.first_seq),
            plain.mark_by_log_index(mark.journal, mark.log_index),
        ];
        assert!(!is_sound || found.into_iter().all(|found| found.ok().flatten().as_ref() == Some(mark)));
    }
    match Merge::begin(&[plain], folder, "merged", TableId(1)).and_then(|mut merge| merge.step(u64::MAX)) {
        Ok(Some(merged)) => assert!(merged.rows().flatten().eq(rows) && merged.marks().flatten().eq(marks)),
        failed => assert!(!is_sound, "{failed:?}"),
    }
}

/// Gives each page of a table the checksum for the id that its last page states.
pub(crate) fn put_page_sums_right(bytes: &mut [u8]) {
    let (pages, _) = bytes.as_chunks_mut::<{ tercet_storage::table::PAGE_BYTES }>();
    let Some(id) = pages.last().map(|head| head[8..24].to_vec()) else { return };
    for (number, page) in (0_u64..).zip(pages) {
        let sum = crc32fast::hash(&[&id[..], &number.to_le_bytes(), &page[..4_092]].concat());
        page[4_092..].copy_from_slice(&sum.to_le_bytes());
    }
}

/// Reads a unit in every way: as it is, and with every checksum put right. One that passes its check has the id that a builder gives its
/// records, and an archive serves no other records than a reader finds.
pub(crate) fn unit(bytes: &[u8]) {
    let mut bytes = bytes[..bytes.len().min(LIMIT_BYTES)].to_vec();
    read_unit(&bytes);
    put_unit_sums_right(&mut bytes);
    read_unit(&bytes);
}

fn read_unit(bytes: &[u8]) {
    use tercet_storage::archive::{Archive, Codec, Head, UnitBuilder, unit_path, verify_unit};
    use tercet_storage::folder::{Folder, SimFolder};

    let Ok(head) = Head::read(bytes) else { return };
    let records: Vec<_> = head.blocks.iter().flat_map(|block| block.read(bytes)).flatten().collect();
    if verify_unit(bytes).is_ok() && head.holes().is_empty() {
        let mut builder = UnitBuilder::new(Vec::new(), head.start.clone(), Codec::Plain, 64).expect("memory");
        records.iter().for_each(|record| builder.push(record).expect("they follow each other"));
        let (_, again) = builder.finish().expect("memory");
        assert_eq!((again.id, &again.terms), (head.id, &head.terms));
    }
    let (folder, group, first) = (SimFolder::new(0), head.start.group, head.start.first);
    folder.replace(&unit_path(group, first, head.last), bytes).expect("there is room");
    let archive = Archive::read_only(std::sync::Arc::new(folder)).expect("it opens");
    let served = archive.read(group, first..u64::MAX, usize::MAX).unwrap_or_default();
    assert!(records.starts_with(&served));
    let mut scrub = archive.check(group, first);
    while !scrub.step().expect("no shortage").is_done {}
    assert!(archive.payload_bytes(group, 0..u64::MAX) == archive.totals(group).payload_bytes);
}

/// Gives both heads and every block of a unit their checksums, and the back head the blocks' headers.
fn put_unit_sums_right(bytes: &mut [u8]) {
    let number =
        |bytes: &[u8], at: usize| u32::from_le_bytes(std::array::from_fn(|byte| bytes[at + byte])) as usize;
    let put_sum = |bytes: &mut [u8], of: std::ops::Range<usize>, at: usize| {
        let sum = crc32fast::hash(&bytes[of]);
        bytes[at..at + 4].copy_from_slice(&sum.to_le_bytes());
    };
    let Some(trailer) = bytes.len().checked_sub(8).filter(|trailer| *trailer >= 76) else { return };
    put_sum(bytes, 0..72, 72);
    let Some(back) = bytes.len().checked_sub(number(bytes, trailer)).filter(|back| *back < trailer) else {
        return;
    };
    let (mut block, mut listed) = (76, back + 136);
    while block + 28 <= back && listed + 28 <= trailer {
        let end = block + 28 + number(bytes, block + 24);
        if end > back {
            break;
        }
        put_sum(bytes, block + 4..end, block);
        bytes.copy_within(block..block + 28, listed);
        (block, listed) = (end, listed + 28);
    }
    put_sum(bytes, back..trailer + 4, trailer + 4);
}

/// Opens an archive whose `TERMS` has these bytes, with the checksum of every frame put right.
pub(crate) fn terms(bytes: &[u8]) {
    use tercet_storage::folder::{Folder, SimFolder};

    let (mut bytes, mut frame) = (bytes[..bytes.len().min(LIMIT_BYTES)].to_vec(), 0);
    while let Some(length) = bytes[frame..].first_chunk().map(|length| u32::from_le_bytes(*length) as usize)
        && let Some(end) = Some(frame + 4 + length).filter(|end| end + 4 <= bytes.len())
    {
        let sum = crc32fast::hash(&bytes[frame..end]);
        bytes[end..end + 4].copy_from_slice(&sum.to_le_bytes());
        frame = end + 4;
    }
    let folder = SimFolder::new(0);
    folder.replace("archive/7/TERMS", &bytes).expect("there is room");
    let archive = tercet_storage::archive::Archive::read_only(std::sync::Arc::new(folder)).expect("it opens");
    let terms = archive.terms(7).expect("a listed unit has terms");
    assert_eq!(terms.last().map_or(0, |span| span.last + 1), archive.next_index(7));
    assert!(
        terms.iter().all(|span| archive.point(7, span.first).is_some_and(|point| point.term == span.term))
    );
    assert!(archive.damage().len() == archive.units(7).len() && archive.read(7, 0..1, 1).is_err());
}
