//! A log with an archive attached: it answers as if nothing were purged, and stays short.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tercet_storage::archive::{Archive, ArchiveError, Codec, Fault, Progress};
use tercet_storage::disk::{Disk as _, PowerLoss, SimDisk};
use tercet_storage::folder::SimFolder;
use tercet_storage::{ClosedLog, GroupId, Held, LogError, LogOptions, LogRecord, SegmentLog, UnitScan};

use super::{CUTS, ENDS, GROUP, LIMITS, SECOND, TERMS, faults, files, history, open, repair};
use crate::harness::{ENCRYPTED, Stepped, durably, ignore, point, record, records, small};

fn options() -> LogOptions {
    LogOptions { segment_bytes: 64 << 10, cache_bytes: 0, ..small() }
}

fn start(disk: &SimDisk, folder: &SimFolder) -> Stepped {
    let stepped = Stepped::open(disk, options()).unwrap();
    stepped.log.attach(open(folder)).unwrap();
    stepped
}

/// Writes a group's next unit, if its durable records complete one.
fn write_unit(log: &SegmentLog, group: GroupId, scan: &mut UnitScan) -> Result<Option<u64>, ArchiveError> {
    let Some(durable) = log.state(group).durable_last else { return Ok(None) };
    let Some(last) = log.find_unit_end(group, scan, durable.index, CUTS)? else { return Ok(None) };
    let mut job = log.archive().unwrap().write_next(group, last, Codec::Plain)?;
    loop {
        match job.step()? {
            Progress::Working => {}
            Progress::Needs(_) => log.feed(&mut job)?,
            Progress::Done(unit) => return Ok(Some(unit.last)),
        }
    }
}

fn purge(log: &SegmentLog, group: GroupId) {
    if let Some(upto) = log.archive().unwrap().purgeable(group, log.state(group).purged) {
        log.purge(group, upto, ignore()).unwrap();
    }
}

/// [`history`] in four units, of which three are purged.
fn purged() -> (SimDisk, SimFolder, Stepped) {
    let (disk, folder) = (SimDisk::new(1), SimFolder::new(1));
    let mut stepped = start(&disk, &folder);
    stepped.log.append(GROUP, history(), ignore()).unwrap();
    stepped.confirm();
    let mut scan = UnitScan::default();
    assert_eq!(stepped.log.find_unit_end(GROUP, &mut scan, 8, CUTS), Ok(None));
    let ends: Vec<_> = std::iter::from_fn(|| write_unit(&stepped.log, GROUP, &mut scan).unwrap()).collect();
    assert_eq!(ends, ENDS);
    stepped.log.purge(GROUP, point(27, 4), ignore()).unwrap();
    stepped.confirm();
    (disk, folder, stepped)
}

#[test]
fn purged_records_are_answered_as_before() {
    let (disk, folder, stepped) = purged();
    assert_eq!(files(&folder), files(&super::filled(Codec::Plain)));
    let (log, history) = (&stepped.log, history());
    let mut closed = ClosedLog::read_disk(Box::new(disk)).unwrap().unwrap();
    closed.attach(log.archive().unwrap().clone());
    for (at, record) in history.iter().enumerate() {
        let LogRecord { index, term, .. } = *record;
        assert_eq!(log.read(GROUP, index..u64::MAX, usize::MAX).unwrap(), history[at..]);
        let fitting = history[at..].iter().scan(0, |bytes, record| {
            *bytes += record.payload.len();
            (*bytes <= 150).then(|| record.clone())
        });
        assert_eq!(log.read(GROUP, index..u64::MAX, 150).unwrap(), fitting.collect::<Vec<_>>());
        assert_eq!(log.read(GROUP, index..index, 150).unwrap(), []);
        assert_eq!(
            (log.point(GROUP, index), closed.point(GROUP, index)),
            (Some(record.point()), Some(record.point()))
        );
        assert_eq!(log.held(GROUP, index, Some(term)), Ok(Held::Intact(record.clone())));
        assert_eq!(log.held(GROUP, index, Some(term + 1)), Ok(Held::Absent));
        assert!(log.is_durable(GROUP, record.point()) && !log.is_durable(GROUP, point(index, term + 1)));
        assert_eq!(
            (closed.read(GROUP, index), closed.tag(GROUP, index)),
            (Ok(Some(record.clone())), Some(1))
        );
    }
    assert_eq!((log.payload_bytes(GROUP, 0..u64::MAX), closed.range(GROUP)), (37 * 60 + 3, Some((0, 37))));
}

#[test]
fn an_unreadable_unit_is_unknown_and_the_group_goes_on() {
    let (disk, folder, _) = purged();
    folder.lose(SECOND);
    let log = start(&disk, &folder).log;
    assert_eq!(log.read(GROUP, 0..38, usize::MAX).unwrap(), history()[..10]);
    assert_eq!(log.read(GROUP, 12..38, usize::MAX), Err(LogError::Rot { group: GROUP, index: 12 }));
    assert_eq!([None, Some(2)].map(|term| log.held(GROUP, 12, term).unwrap()), [Held::Faulty, Held::Faulty]);
    assert!(
        !log.is_damaged(GROUP) && log.is_archived(GROUP, 12) && log.point(GROUP, 12) == Some(point(12, 2))
    );
}

#[test]
fn a_purged_log_needs_its_archive_and_gets_lost_units_back() {
    let (disk, whole, _) = purged();
    let attach = |folder: &SimFolder| {
        let archive = Archive::open(Arc::new(folder.clone()), LIMITS, "1").unwrap();
        Stepped::open(&disk, options()).unwrap().log.attach(archive)
    };
    assert_eq!(attach(&SimFolder::new(0)), Err(ArchiveError::Missing));
    let mut forked = history();
    forked[27..].iter_mut().for_each(|record| record.term = 9);
    assert!(matches!(
        attach(&super::filled_with(b"own", &forked, Codec::Plain)),
        Err(ArchiveError::Foreign { .. })
    ));

    let paths = whole.paths();
    // Every choice among the four units and TERMS.
    for choice in 0..32 {
        let folder = whole.after_kill();
        (0..5).filter(|bit| choice >> bit & 1 == 1).for_each(|bit| folder.lose(&paths[bit]));
        let log = start(&disk, &folder).log;
        let archive = log.archive().unwrap();
        let has_newest = choice & 8 == 0;
        assert_eq!(archive.next_index(GROUP), if has_newest { 38 } else { 28 }, "{choice}");
        assert_eq!(archive.damage().is_empty(), choice & 7 == 0, "{choice}");
        repair(archive);
        write_unit(&log, GROUP, &mut UnitScan::default()).unwrap();
        assert_eq!(files(&folder), files(&whole), "{choice}");
    }
}

#[test]
fn a_damaged_unit_is_not_purged_over() {
    let (disk, folder, _) = purged();
    let newest = "archive/1/28-37.unit";
    folder.damage(newest, |bytes| bytes.truncate(500)).unwrap();
    let log = start(&disk, &folder).log;
    let archive = log.archive().unwrap();
    assert_eq!(faults(archive), [(newest.to_owned(), Fault::Head)]);
    assert_eq!(archive.purgeable(GROUP, log.state(GROUP).purged), None);
    repair(archive);
    assert_eq!(archive.purgeable(GROUP, log.state(GROUP).purged), Some(point(37, 6)));
}

#[test]
fn a_damaged_newest_unit_is_found_without_terms() {
    let (disk, folder, _) = purged();
    let third = "archive/1/18-27.unit";
    ["archive/1/28-37.unit", TERMS].iter().for_each(|path| folder.lose(path));
    folder.damage(third, |bytes| bytes.truncate(500)).unwrap();
    let log = start(&disk, &folder).log;
    let archive = log.archive().unwrap();
    assert_eq!((faults(archive), archive.strays()), (vec![(third.to_owned(), Fault::Head)], vec![]));
    assert_eq!(repair(archive), (21..28).collect::<Vec<_>>());
    assert_eq!(log.read(GROUP, 0..38, usize::MAX).unwrap(), history());
}

#[test]
fn a_read_that_races_with_purges_sees_no_gap() {
    let (log, _) = SegmentLog::open(Box::new(SimDisk::new(1)), options()).unwrap();
    log.attach(open(&SimFolder::new(1))).unwrap();
    let all = records(0..2_000, 1, 100);
    all.chunks(100).for_each(|part| durably(|done| log.append(GROUP, part.to_vec(), done)).unwrap());
    std::thread::scope(|scope| {
        let archiver = scope.spawn(|| {
            while write_unit(&log, GROUP, &mut UnitScan::default()).unwrap().is_some() {
                purge(&log, GROUP);
            }
        });
        while !archiver.is_finished() {
            let from = log.state(GROUP).purged.map_or(0, |purged| purged.index.min(1_970));
            let found = log.read(GROUP, from..from + 20, usize::MAX).unwrap();
            assert_eq!(found, all[usize::try_from(from).unwrap()..][..20]);
        }
    });
    assert!(log.is_archived(GROUP, 1_990) && !log.is_damaged(GROUP));
}

/// One group is busy, one writes rarely, one wrote once, and one only votes. The disks fill up, and the power fails.
#[test]
fn the_log_stays_short_and_whole_through_crashes() {
    for seed in 0..4 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut disk, mut folder) = (SimDisk::new(seed), SimFolder::new(seed));
        let mut stepped = start(&disk, &folder);
        let mut written: BTreeMap<GroupId, Vec<LogRecord>> = BTreeMap::new();
        stepped.log.save_vote(4, Bytes::from_static(b"vote"), ignore()).unwrap();
        for round in 0..250 {
            let log = stepped.log.clone();
            let mut append = |group, payload: Vec<u8>| {
                let all = written.entry(group).or_default();
                all.push(record(all.len() as u64, 1 + round / 50, payload));
                log.append_or_wait(group, all[all.len() - 1..].to_vec(), ignore()).unwrap();
            };
            append(1, vec![1; rng.random_range(4..400)]);
            [(2, round % 20 == 0), (3, round == 0)]
                .iter()
                .filter(|(_, writes)| *writes)
                .for_each(|(group, _)| append(*group, vec![2; 9]));
            if let Some((group, _)) = log.oldest_group().filter(|(_, age)| *age >= 3) {
                append(group, b"cut".to_vec());
            }
            stepped.confirm();
            folder.set_capacity((round % 16 == 0).then(|| folder.used_bytes() + 300));
            let crashes = rng.random_ratio(1, 12);
            if crashes {
                folder.stop_after(rng.random_range(0..14));
            }
            for group in 1..4 {
                while let Ok(Some(_)) = write_unit(&log, group, &mut UnitScan::default()) {}
                purge(&log, group);
            }
            if crashes {
                (0..rng.random_range(0..8)).for_each(|_| _ = stepped.step());
                (disk, folder) = (disk.power_loss(round, PowerLoss::Tears), folder.after_power_loss());
                stepped = start(&disk, &folder);
                for (group, all) in &written {
                    assert_eq!(
                        stepped.log.read(*group, 0..u64::MAX, usize::MAX).as_ref(),
                        Ok(all),
                        "seed {seed}"
                    );
                }
            }
            stepped.confirm();
            let segments = disk.segments().unwrap();
            assert!(segments.len() <= 8, "seed {seed}, round {round}: {segments:?}");
        }
        assert!(disk.segments().unwrap()[0].number > 30, "seed {seed}");
        assert_eq!(stepped.log.state(4).vote.unwrap(), b"vote"[..]);
    }
}

/// With the tags counted, units of 600 bytes would end after 8 records instead of 10.
#[test]
fn an_encrypted_log_makes_the_same_units() {
    let mut stepped =
        Stepped::open(&SimDisk::new(1), LogOptions { store: Some(ENCRYPTED), ..options() }).unwrap();
    let archive = open(&SimFolder::new(1));
    stepped.log.attach(archive.clone()).unwrap();
    stepped.log.append(GROUP, history(), ignore()).unwrap();
    stepped.confirm();
    let mut scan = UnitScan::default();
    let ends: Vec<_> = std::iter::from_fn(|| write_unit(&stepped.log, GROUP, &mut scan).unwrap()).collect();
    assert_eq!(ends, ENDS);
    assert_eq!(archive.units(GROUP), open(&super::filled(Codec::Plain)).units(GROUP));
}
