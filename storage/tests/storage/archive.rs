//! An archive in a simulated folder: damage of every kind, its repair, and a crash at every step.

mod attached;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tercet_storage::archive::{
    Archive, ArchiveError, Cluster, Codec, Cuts, Fault, Head, Limits, Progress, TermSpan, UnitInfo, UnitJob,
    unit_path, verify_unit,
};
use tercet_storage::folder::{Folder, SimFolder};
use tercet_storage::{GroupId, LogRecord};

use crate::harness::{payload, point, record};

const GROUP: GroupId = 1;
const LIMITS: Limits = Limits { unit_bytes: 600, block_bytes: 200 };
const CUTS: Cuts = Cuts { most_bytes: 3, is_cut: |record| record.payload == b"cut"[..] };
/// Where the units of [`history`] end: by their size, except the second one.
const ENDS: [u64; 4] = [9, 17, 27, 37];
const SECOND: &str = "archive/1/10-17.unit";
const TERMS: &str = "archive/1/TERMS";

fn history() -> Vec<LogRecord> {
    let content = |index, term| if index == 17 { b"cut".to_vec() } else { payload(index, term, 60) };
    (0..38).map(|index| record(index, 1 + index / 7, content(index, 1 + index / 7))).collect()
}

fn open(folder: &SimFolder) -> Arc<Archive> {
    let archive = Archive::open(Arc::new(folder.clone()), LIMITS, "1").unwrap();
    archive.claim(Cluster::named(b"own")).unwrap();
    archive
}

/// Runs a job to its end, with the records that it asks for. Returns the unit, and the indexes of those records.
pub(crate) fn complete(
    mut job: UnitJob,
    records: &[LogRecord],
) -> Result<(UnitInfo, Vec<u64>), ArchiveError> {
    let mut asked = Vec::new();
    loop {
        match job.step()? {
            Progress::Working => {}
            Progress::Done(unit) => return Ok((unit, asked)),
            Progress::Needs(range) => {
                asked.push(*range.start());
                job.supply(&records[usize::try_from(*range.start()).unwrap()..][..1])?;
            }
        }
    }
}

fn filled_with(cluster: &[u8], records: &[LogRecord], codec: Codec) -> SimFolder {
    let folder = SimFolder::new(0);
    let archive = Archive::open(Arc::new(folder.clone()), LIMITS, "1").unwrap();
    archive.claim(Cluster::named(cluster)).unwrap();
    for last in ENDS {
        complete(archive.write_next(GROUP, last, codec).unwrap(), records).unwrap();
    }
    folder
}

fn filled(codec: Codec) -> SimFolder {
    filled_with(b"own", &history(), codec)
}

fn scrub(archive: &Arc<Archive>) {
    for unit in archive.units(GROUP) {
        let mut scrub = archive.check(GROUP, unit.first);
        while !scrub.step().unwrap().is_done {}
    }
}

/// Reads each record by itself. Returns the indexes of those that cannot be read; all others are the right ones.
fn unreadable(archive: &Archive, range: Range<u64>) -> Vec<u64> {
    let wanted = history().into_iter().filter(|record| range.contains(&record.index));
    let fails = |record: &LogRecord| match archive.read(GROUP, record.index..record.index + 1, 0) {
        Ok(found) => {
            assert_eq!(found, std::slice::from_ref(record));
            false
        }
        Err(error) => {
            assert_eq!(error, ArchiveError::Unreadable { group: GROUP, index: record.index });
            true
        }
    };
    wanted.filter(fails).map(|record| record.index).collect()
}

/// Repairs all damage. Returns the indexes of the records that it needed.
fn repair(archive: &Arc<Archive>) -> Vec<u64> {
    let mut asked = Vec::new();
    while let Some(damage) = archive.damage().first() {
        let job = archive.rebuild(damage.group, damage.first, None, CUTS).unwrap();
        asked.extend(complete(job, &history()).unwrap().1);
    }
    asked
}

fn files(folder: &SimFolder) -> Vec<(String, Vec<u8>)> {
    folder.paths().into_iter().map(|path| (path.clone(), folder.read(&path).unwrap())).collect()
}

fn faults(archive: &Archive) -> Vec<(String, Fault)> {
    archive.damage().iter().map(|damage| (damage.path(), damage.fault)).collect()
}

#[test]
fn reads_cross_blocks_and_units_and_stop_at_their_limit() {
    for codec in [Codec::Plain, Codec::Zstd] {
        let archive = open(&filled(codec));
        assert_eq!(archive.read(GROUP, 0..38, usize::MAX).unwrap(), history());
        assert_eq!(archive.read(GROUP, 8..38, 200).unwrap(), history()[8..11]);
        assert_eq!(archive.read(GROUP, 37..99, usize::MAX).unwrap(), history()[37..]);
        assert!(archive.read(GROUP, 38..99, 1).is_err());
        assert_eq!(archive.payload_bytes(GROUP, 5..18), 5 * 60 + 7 * 60 + 3);
    }
}

/// A start must not grow with the history.
#[test]
fn opening_learns_all_terms_and_record_zero_without_the_older_units() {
    let folder = filled(Codec::Plain);
    for (first, last) in [(0, 9), (10, 17), (18, 27)] {
        folder.damage(&unit_path(GROUP, first, last), |bytes| bytes.fill(0)).unwrap();
    }
    let archive = open(&folder);
    let spans: Vec<_> =
        (0..6).map(|n| TermSpan { term: n + 1, first: 7 * n, last: (7 * n + 6).min(37) }).collect();
    assert_eq!(
        (archive.terms(GROUP).unwrap(), archive.first_record(GROUP)),
        (spans, history().first().cloned())
    );
    assert_eq!((archive.point(GROUP, 14), archive.end(GROUP)), (Some(point(14, 3)), Some(point(37, 6))));
    assert_eq!(faults(&archive), []);
}

#[test]
fn a_flipped_byte_anywhere_costs_at_most_its_block_and_is_repaired() {
    for codec in [Codec::Plain, Codec::Zstd] {
        let whole = filled(codec);
        let unit = whole.read(SECOND).unwrap();
        let blocks = Head::read(&unit).unwrap().blocks;
        assert_eq!(blocks.len(), 3);
        for at in 0..unit.len() {
            let folder = whole.after_kill();
            folder.damage(SECOND, |bytes| bytes[at] ^= 0x10).unwrap();
            let hit = blocks.iter().filter(|block| (block.offset..block.end()).contains(&(at as u64)));
            let lost: Vec<u64> = hit.flat_map(|block| block.first..=block.last).collect();
            let (archive, told) = (open(&folder), Arc::new(AtomicU64::new(0)));
            let counter = told.clone();
            archive.on_damage(Box::new(move |_| _ = counter.fetch_add(1, Ordering::Relaxed)));
            // Readers and the scrubber each find it alone.
            if at % 2 == 0 {
                scrub(&archive);
            } else {
                assert_eq!(unreadable(&archive, 0..38), lost, "byte {at}");
            }
            let fault = if lost.is_empty() { Fault::Head } else { Fault::Block };
            assert_eq!(faults(&archive), [(SECOND.to_owned(), fault)], "byte {at}");
            assert_eq!(told.load(Ordering::Relaxed), 1, "byte {at}");
            assert_eq!(repair(&archive), lost, "byte {at}");
            assert_eq!(unreadable(&archive, 10..18), []);
            assert_eq!(verify_unit(&folder.read(SECOND).unwrap()).unwrap().id, Head::read(&unit).unwrap().id);
        }
    }
}

#[test]
fn a_truncated_unit_keeps_its_whole_blocks_and_is_repaired() {
    let whole = filled(Codec::Plain);
    let unit = whole.read(SECOND).unwrap();
    let blocks = Head::read(&unit).unwrap().blocks;
    for length in 0..unit.len() {
        let folder = whole.after_kill();
        folder.damage(SECOND, |bytes| bytes.truncate(length)).unwrap();
        let cut = blocks.iter().filter(|block| block.end() > length as u64);
        let lost: Vec<u64> = cut.flat_map(|block| block.first..=block.last).collect();
        let archive = open(&folder);
        assert_eq!(unreadable(&archive, 9..19), lost, "{length} bytes");
        assert_eq!(repair(&archive), lost, "{length} bytes");
        assert_eq!(unreadable(&archive, 10..18), []);
    }
}

#[test]
fn missing_units_are_rebuilt_with_or_without_terms() {
    let whole = filled(Codec::Plain);
    let paths = whole.paths();
    // Every choice among the first three units and TERMS.
    for choice in 1..16 {
        let folder = whole.after_kill();
        let lost = [0, 1, 2, 4].into_iter().enumerate().filter(|(bit, _)| choice >> bit & 1 == 1);
        lost.for_each(|(_, number)| folder.lose(&paths[number]));
        let archive = open(&folder);
        let lost = unreadable(&archive, 0..38);
        assert_eq!(archive.terms(GROUP).is_err(), choice > 8, "{choice}");
        assert_eq!(repair(&archive), lost, "{choice}");
        assert_eq!(files(&folder), files(&whole), "{choice}");
    }
}

#[test]
fn damage_in_terms_or_owner_loses_nothing() {
    let whole = filled(Codec::Plain);
    for path in [TERMS, "archive/OWNER"] {
        for at in 0..whole.read(path).unwrap().len() {
            let folder = whole.after_kill();
            folder.damage(path, |bytes| bytes[at] ^= 0x01).unwrap();
            let found = Archive::read_only(Arc::new(folder.clone())).unwrap();
            assert_eq!(found.damaged_notes(), [path], "byte {at}");
            assert_eq!(found.units(GROUP), open(&whole).units(GROUP));
            assert_eq!(open(&folder).damaged_notes(), [""; 0]);
            assert_eq!(files(&folder), files(&whole), "{path}, byte {at}");
        }
    }
}

#[test]
fn only_the_same_unit_of_the_same_cluster_may_take_a_units_place() {
    let mut forked = history();
    forked[15].payload = payload(99, 9, 60).into();
    let others = [
        (filled_with(b"other", &history(), Codec::Plain).read(SECOND), Some(Fault::Foreign)),
        (filled_with(b"own", &forked, Codec::Plain).read(SECOND), Some(Fault::OtherId)),
        (filled(Codec::Plain).read("archive/1/0-9.unit"), Some(Fault::OtherId)),
        (filled(Codec::Zstd).read(SECOND), None),
    ];
    for (other, fault) in others {
        let folder = filled(Codec::Plain);
        let archive = open(&folder);
        // Its head is in the cache when the file is exchanged.
        assert_eq!(unreadable(&archive, 10..11), []);
        folder.replace(SECOND, &other.unwrap()).unwrap();
        // A block with the very bytes that the cached head lists is still served.
        assert!(unreadable(&archive, 13..18).is_empty() || fault.is_some());
        scrub(&archive);
        for archive in [&archive, &open(&folder)] {
            assert_eq!(unreadable(archive, 0..38).len(), if fault.is_some() { 8 } else { 0 });
            assert_eq!(faults(archive), Vec::from_iter(fault.map(|fault| (SECOND.to_owned(), fault))));
        }
        repair(&archive);
        assert_eq!(unreadable(&open(&folder), 0..38), []);
    }
}

#[test]
fn a_file_that_fits_nowhere_is_named_and_not_read() {
    let folder = filled(Codec::Plain);
    let strays = ["archive/1/3-12.unit", "archive/1/38-40.unit", "archive/2/10-17.unit"];
    strays.iter().for_each(|path| folder.replace(path, &folder.read(SECOND).unwrap()).unwrap());
    let archive = open(&folder);
    assert_eq!((archive.strays(), archive.groups()), (strays.map(String::from).to_vec(), vec![GROUP]));
    assert_eq!((archive.next_index(GROUP), unreadable(&archive, 0..38)), (38, vec![]));
}

#[test]
fn another_nodes_archive_is_refused_and_left_as_it_is() {
    let folder = filled(Codec::Plain);
    folder.replace("archive/1/5.tmp", b"unfinished").unwrap();
    for _with_and_without_owner in 0..2 {
        let before = files(&folder);
        let refused = Archive::open(Arc::new(folder.clone()), LIMITS, "2").err();
        assert!(matches!(refused, Some(ArchiveError::Foreign { .. })), "{refused:?}");
        assert_eq!(files(&folder), before);
        folder.lose("archive/OWNER");
    }
    assert!(matches!(open(&folder).claim(Cluster::named(b"other")), Err(ArchiveError::Foreign { .. })));
}

#[test]
fn nothing_is_written_before_the_claim() {
    let folder = SimFolder::new(0);
    let archive = Archive::open(Arc::new(folder.clone()), LIMITS, "1").unwrap();
    assert_eq!(archive.write_next(GROUP, 9, Codec::Plain).err(), Some(ArchiveError::Unclaimed));
    assert_eq!(folder.steps(), 0);
}

#[test]
fn other_records_do_not_repair_a_unit() {
    let folder = filled(Codec::Plain);
    folder.lose(SECOND);
    let (archive, before) = (open(&folder), files(&folder));
    let attempt = |change: fn(&mut LogRecord)| {
        let mut records = history();
        change(&mut records[15]);
        complete(archive.rebuild(GROUP, 10, None, CUTS).unwrap(), &records).unwrap_err()
    };
    assert!(matches!(attempt(|record| record.term += 1), ArchiveError::Invalid(_)));
    assert!(matches!(attempt(|record| record.tag += 1), ArchiveError::OtherId { .. }));
    assert_eq!((files(&folder), faults(&archive)), (before, vec![(SECOND.to_owned(), Fault::Missing)]));
}

#[test]
fn a_hole_is_a_whole_file_that_can_be_copied_and_filled() {
    let folder = filled(Codec::Plain);
    let block = Head::read(&folder.read(SECOND).unwrap()).unwrap().blocks[1];
    folder.damage(SECOND, |bytes| bytes[usize::try_from(block.offset).unwrap() + 30] ^= 1).unwrap();
    let archive = open(&folder);
    let mut job = archive.rebuild(GROUP, 10, None, CUTS).unwrap();
    assert_eq!(job.step(), Ok(Progress::Needs(13..=15)));
    job.give_up(15).unwrap();
    let (unit, _) = complete(job, &[]).unwrap();
    let head = verify_unit(&folder.read(SECOND).unwrap()).unwrap();
    assert_eq!((head.holes(), Some(head.id)), (vec![13..=13, 14..=15], unit.id));

    let again = open(&folder);
    scrub(&again);
    for archive in [&archive, &again] {
        assert_eq!(
            (faults(archive), archive.totals(GROUP).holes),
            (vec![(SECOND.to_owned(), Fault::Hole)], 1)
        );
        assert_eq!(
            (unreadable(archive, 0..38), archive.point(GROUP, 14)),
            (vec![13, 14, 15], Some(point(14, 3)))
        );
    }
    assert_eq!(repair(&again), [13, 14, 15]);
    assert_eq!(files(&folder), files(&filled(Codec::Plain)));
}

#[test]
fn compressing_keeps_ids_and_readers_and_is_remembered() {
    let folder = filled(Codec::Plain);
    let archive = open(&folder);
    let (before, mut scrub) = (archive.units(GROUP), archive.check(GROUP, 0));
    let late = archive.compress(GROUP, 0).unwrap();
    while let Some(unit) = archive.next_uncompressed() {
        let mut job = archive.compress(GROUP, unit.first).unwrap();
        while job.step().unwrap() == Progress::Working {
            assert_eq!(unreadable(&archive, unit.first..unit.first + 1), []);
        }
    }
    assert_eq!(complete(late, &[]).unwrap_err(), ArchiveError::Changed);
    assert!(scrub.step().unwrap().is_done);
    let after = archive.units(GROUP);
    assert!(before.iter().zip(&after).all(|(old, new)| old.id == new.id && new.file_bytes < old.file_bytes));
    assert_eq!((unreadable(&archive, 0..38), faults(&archive)), (vec![], vec![]));
    assert_eq!(files(&folder), files(&filled(Codec::Zstd)));
    // A start may not know that a small unit is compressed. Finding that out rewrites nothing.
    let again = open(&folder);
    while let Some(unit) = again.next_uncompressed() {
        complete(again.compress(GROUP, unit.first).unwrap(), &[]).unwrap();
    }
    assert_eq!(again.units(GROUP), after);
}

#[test]
fn a_reader_that_races_with_replacements_finds_no_damage() {
    let (folder, plain) = (filled(Codec::Plain), filled(Codec::Plain).read(SECOND).unwrap());
    let archive = open(&folder);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for _ in 0..200 {
                complete(archive.rebuild(GROUP, 10, None, CUTS).unwrap(), &[]).unwrap();
            }
            complete(archive.compress(GROUP, 10).unwrap(), &[]).unwrap();
        });
        while !writer.is_finished() {
            assert_eq!(unreadable(&archive, 10..18), []);
            scrub(&archive);
        }
    });
    assert!(faults(&archive).is_empty() && folder.read(SECOND).unwrap() != plain);
}

#[test]
fn a_unit_that_the_disk_gives_back_otherwise_gets_no_name() {
    let folder = SimFolder::new(0);
    let archive = open(&folder);
    for at in [0, 120, 1_000] {
        let mut job = archive.write_next(GROUP, 9, Codec::Plain).unwrap();
        job.supply(&history()).unwrap();
        assert_eq!(job.step(), Ok(Progress::Working));
        folder.damage(&folder.paths()[0], |bytes| bytes[at] ^= 1).unwrap();
        assert!(matches!(job.step(), Err(ArchiveError::Damaged { .. })), "byte {at}");
        assert_eq!((folder.paths(), archive.end(GROUP)), (vec!["archive/OWNER".to_owned()], None));
    }
}

#[test]
fn a_full_disk_leaves_nothing_behind() {
    let whole = filled(Codec::Plain);
    for capacity in (100..whole.used_bytes()).step_by(23) {
        let folder = SimFolder::new(0);
        let archive = open(&folder);
        folder.set_capacity(Some(capacity));
        for last in ENDS {
            let write = || complete(archive.write_next(GROUP, last, Codec::Plain)?, &history());
            let before = folder.paths();
            if let Err(error) = write() {
                assert!(error.is_full() && folder.paths() == before, "{capacity}: {error}");
                folder.set_capacity(None);
                write().unwrap();
            }
        }
        folder.set_capacity(None);
        drop(open(&folder));
        assert_eq!(files(&folder), files(&whole), "{capacity}");
    }
}

/// Writes, compresses, repairs and adopts. Counts the records that it was told are durable.
fn work(folder: &SimFolder, durable: &mut u64) -> Result<(), ArchiveError> {
    let archive = Archive::open(Arc::new(folder.clone()), LIMITS, "1")?;
    archive.claim(Cluster::named(b"own"))?;
    for last in ENDS[..3].iter().filter(|last| **last >= archive.next_index(GROUP)) {
        complete(archive.write_next(GROUP, *last, Codec::Plain)?, &history())?;
        *durable = last + 1;
    }
    complete(archive.compress(GROUP, 0)?, &[])?;
    complete(archive.rebuild(GROUP, 10, None, CUTS)?, &history())?;
    archive.adopt(GROUP, &["incoming/unit".to_owned()])?;
    *durable = 38;
    Ok(())
}

#[test]
fn a_kill_or_a_power_loss_at_any_step_loses_no_unit() {
    let newest = filled(Codec::Zstd).read("archive/1/28-37.unit").unwrap();
    for seed in 0..8 {
        for steps in 0.. {
            let (folder, mut durable) = (SimFolder::new(seed), 0);
            folder.replace("incoming/unit", &newest).unwrap();
            folder.stop_after(steps);
            let is_done = work(&folder, &mut durable).is_ok() && !folder.has_stopped();
            // Whatever a start has seen, the log may be purged of.
            let restarted = folder.after_kill();
            let seen = open(&restarted).next_index(GROUP);
            for (after, durable) in
                [(folder.after_power_loss(), durable), (restarted.after_power_loss(), seen.max(durable))]
            {
                let archive = open(&after);
                let context = format!("seed {seed}, {steps} steps: {:?}", after.paths());
                scrub(&archive);
                assert!(archive.next_index(GROUP) >= durable && archive.damage().is_empty(), "{context}");
                assert!(!after.paths().iter().any(|path| path.ends_with(".tmp")), "{context}");
                work(&after, &mut 0).unwrap();
                assert_eq!(unreadable(&open(&after), 0..38), [], "{context}");
            }
            if is_done {
                assert!(steps > 50, "{steps}");
                break;
            }
        }
    }
}

#[test]
fn only_units_that_continue_the_history_are_adopted() {
    let mut forked = history();
    forked[3].tag += 1;
    let folder = SimFolder::new(0);
    let archive = open(&folder);
    let adopt = |from: &SimFolder, path: &str| {
        folder.replace("incoming/unit", &from.read(path).unwrap()).unwrap();
        match archive.adopt(GROUP, &["incoming/unit".to_owned()]) {
            Err(ArchiveError::Damaged { fault, .. }) => Some(fault),
            adopted => adopted.map(|()| None).unwrap(),
        }
    };
    let own = filled(Codec::Plain);
    assert_eq!(adopt(&own, SECOND), Some(Fault::OtherId));
    assert_eq!(adopt(&own, "archive/1/0-9.unit"), None);
    assert_eq!(
        adopt(&filled_with(b"own", &forked, Codec::Plain), "archive/1/0-9.unit"),
        Some(Fault::OtherId)
    );
    assert_eq!(adopt(&filled_with(b"own", &forked, Codec::Plain), SECOND), Some(Fault::OtherId));
    assert_eq!(adopt(&filled_with(b"other", &history(), Codec::Plain), SECOND), Some(Fault::Foreign));
    assert_eq!(adopt(&own, SECOND), None);
    folder.lose(SECOND);
    scrub(&archive);
    assert_eq!((faults(&archive).len(), adopt(&own, SECOND)), (1, None));
    assert_eq!((faults(&archive), unreadable(&archive, 0..18)), (vec![], vec![]));
}

#[test]
fn a_unit_of_several_steps_is_written_into_a_real_directory() {
    let dir = tempfile::tempdir().unwrap();
    let folder = Arc::new(tercet_storage::folder::DirFolder::new(dir.path()));
    let archive = Archive::open(folder.clone(), Limits::default(), "1").unwrap();
    archive.claim(Cluster::named(b"own")).unwrap();
    let records = crate::harness::records(0..60, 1, 90_001);
    let (plain, _) = complete(archive.write_next(GROUP, 59, Codec::Plain).unwrap(), &records).unwrap();
    assert_eq!(Some(verify_unit(&folder.read(&plain.path()).unwrap()).unwrap().id), plain.id);
    let (compressed, _) = complete(archive.compress(GROUP, 0).unwrap(), &[]).unwrap();
    scrub(&archive);
    assert!(compressed.file_bytes < plain.file_bytes / 10 && archive.damage().is_empty());
    assert!(archive.read(GROUP, 0..60, usize::MAX).unwrap() == records);
}
