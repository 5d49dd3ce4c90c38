//! Offloading to stores in memory that go away, lose objects and flip bytes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::archive::{
    Archive, ArchiveError, Checked, Cluster, Codec, Cuts, Fault, HeadFile, Limits, Object, Progress, Source,
    UnitId, UnitJob, UnitStore,
};
use crate::folder::{Folder as _, SimFolder};
use crate::types::{GroupId, LogRecord};

const ENDS: [u64; 3] = [19, 39, 59];
const CUTS: Cuts = Cuts { most_bytes: 0, is_cut: |_| false };

/// Nodes differ in `leader`, and so do their units' bytes.
fn history(leader: u64, text: &str) -> Vec<LogRecord> {
    let payload = |index| format!("{text} {index} ").repeat(8).into();
    (0..60)
        .map(|index| LogRecord { index, term: 1 + index / 25, leader, tag: 1, payload: payload(index) })
        .collect()
}

fn complete(mut job: UnitJob, supply: impl Fn(u64) -> Vec<LogRecord>) {
    loop {
        match job.step().unwrap() {
            Progress::Working => {}
            Progress::Done(_) => return,
            Progress::Needs(range) => job.supply(&supply(*range.start())).unwrap(),
        }
    }
}

fn open(folder: &SimFolder, block_bytes: usize, stores: &[&Arc<Memory>]) -> Arc<Archive> {
    let archive =
        Archive::open(Arc::new(folder.clone()), Limits { unit_bytes: 1 << 20, block_bytes }, "1").unwrap();
    archive.claim(Cluster::named(b"own")).unwrap();
    archive.attach_stores(
        stores.iter().map(|store| Arc::new(Arc::clone(store)) as Arc<dyn UnitStore>).collect(),
    );
    archive
}

fn filled(seed: u64, records: &[LogRecord], codec: Codec, block_bytes: usize) -> SimFolder {
    let folder = SimFolder::new(seed);
    let archive = open(&folder, block_bytes, &[]);
    for last in ENDS {
        let rest = |first| records.iter().filter(|record| record.index >= first).cloned().collect();
        complete(archive.write_next(0, last, codec).unwrap(), rest);
    }
    folder
}

/// Its objects are found by their first index.
#[derive(Default)]
struct Memory {
    objects: Mutex<BTreeMap<u64, Vec<u8>>>,
    is_away: AtomicBool,
    requests: AtomicU64,
}

impl Memory {
    fn of(records: &[LogRecord], block_bytes: usize) -> Arc<Self> {
        let folder = filled(0, records, Codec::Zstd, block_bytes);
        let units = open(&folder, block_bytes, &[]).units(0);
        let objects = units.iter().map(|unit| (unit.first, folder.read(&unit.path()).unwrap())).collect();
        Arc::new(Self { objects: Mutex::new(objects), ..Self::default() })
    }

    fn request(&self, first: u64) -> io::Result<Vec<u8>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if self.is_away.load(Ordering::Relaxed) {
            return Err(ErrorKind::TimedOut.into());
        }
        self.objects.lock().unwrap().get(&first).cloned().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn flip(&self, first: u64, at: usize) {
        self.objects.lock().unwrap().get_mut(&first).unwrap()[at] ^= 1;
    }

    fn requests(&self) -> u64 {
        self.requests.swap(0, Ordering::Relaxed)
    }
}

struct InMemory(Arc<Memory>, u64, u64);

impl Source for InMemory {
    fn size(&self) -> io::Result<u64> {
        Ok(self.2)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.request(self.1)?.read_at(offset, into)
    }
}

impl UnitStore for Arc<Memory> {
    fn name(&self) -> &str {
        "memory"
    }

    fn probe(&self) -> io::Result<()> {
        if self.is_away.load(Ordering::Relaxed) { Err(ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    fn open(&self, _: GroupId, records: RangeInclusive<u64>, _: UnitId) -> io::Result<Object> {
        let size = self.request(*records.start())?.len() as u64;
        Ok(Arc::new(InMemory(self.clone(), *records.start(), size)))
    }
}

fn offload(archive: &Arc<Archive>, first: u64) -> (Checked, bool) {
    let mut offload = archive.read_back(0, first).unwrap();
    let checked = std::iter::repeat_with(|| offload.step()).find(|checked| *checked != Checked::Partly);
    (checked.unwrap(), offload.finish(7).is_ok())
}

/// A node whose units are all offloaded to two stores with other bytes than its own.
fn offloaded() -> (SimFolder, [Arc<Memory>; 2]) {
    let stores = [Memory::of(&history(2, "entry"), 300), Memory::of(&history(3, "entry"), 500)];
    let folder = filled(0, &history(1, "entry"), Codec::Plain, 200);
    let archive = open(&folder, 200, &[&stores[0], &stores[1]]);
    for first in [0, 20, 40] {
        assert_eq!(offload(&archive, first), (Checked::Intact, true));
    }
    stores.iter().for_each(|store| _ = store.requests());
    (folder, stores)
}

fn read(archive: &Archive, index: u64) -> Result<(), ArchiveError> {
    let found = archive.read(0, index..index + 1, 0)?;
    assert_eq!(found[0].payload, history(0, "entry")[usize::try_from(index).unwrap()].payload);
    Ok(())
}

fn reads_all(archive: &Archive) -> bool {
    (0..60).all(|index| read(archive, index).is_ok())
}

#[test]
fn no_unit_is_dropped_without_a_checked_copy_in_every_store() {
    let records = history(1, "entry");
    let (folder, good, other) =
        (filled(0, &records, Codec::Plain, 200), Memory::of(&records, 300), Memory::of(&records, 300));
    let archive = open(&folder, 200, &[&good, &other]);
    let object = other.request(0).unwrap();
    for at in 0..object.len() {
        other.flip(0, at);
        assert_eq!(offload(&archive, 0), (Checked::Damaged, false), "byte {at}");
        other.flip(0, at);
    }
    let forged = Memory::of(&history(1, "other"), 300).request(0).unwrap();
    other.objects.lock().unwrap().insert(0, forged);
    assert_eq!(offload(&archive, 0), (Checked::Damaged, false), "another history");
    assert_eq!(archive.stores().iter().map(|store| store.bad.len()).collect::<Vec<_>>(), [0, 1]);
    other.objects.lock().unwrap().remove(&0);
    assert_eq!(offload(&archive, 0), (Checked::Absent, false));
    other.objects.lock().unwrap().insert(0, object);
    other.is_away.store(true, Ordering::Relaxed);
    assert_eq!(offload(&archive, 0), (Checked::Away, false));
    assert!(folder.len("archive/0/0-19.unit").is_ok() && folder.len("archive/0/0-19.head").is_err());

    other.is_away.store(false, Ordering::Relaxed);
    archive.probe_store(1);
    assert_eq!(offload(&archive, 0), (Checked::Intact, true));
    assert!(folder.len("archive/0/0-19.unit").is_err() && reads_all(&archive));
    assert!(archive.stores().iter().all(|store| store.bad.is_empty() && store.waits_for.is_none()));
}

#[test]
fn a_cached_block_costs_no_request_and_any_other_at_most_two() {
    let (folder, stores) = offloaded();
    for store in &stores {
        let archive = open(&folder, 200, &[store]);
        assert_eq!((archive.totals(0).offloaded_units, store.requests()), (3, 0), "a start asks no store");
        for index in (0..60).rev() {
            read(&archive, index).unwrap();
            assert!(store.requests() <= 2, "record {index}");
        }
        assert!(reads_all(&archive) && store.requests() == 0);
    }
    let unknown = Memory::of(&history(4, "entry"), 150);
    assert!(
        reads_all(&open(&folder, 200, &[&unknown])),
        "a store with other bytes than any that was read back"
    );
}

#[test]
fn a_store_that_is_away_is_no_damage_and_is_asked_once() {
    let (folder, [one, other]) = offloaded();
    let archive = open(&folder, 200, &[&one, &other]);
    one.is_away.store(true, Ordering::Relaxed);
    other.objects.lock().unwrap().remove(&20);
    for index in 20..40 {
        assert!(matches!(read(&archive, index), Err(ArchiveError::Away { .. })));
    }
    assert!(!archive.sample(0, 20, 0) && read(&archive, 0).is_ok());
    assert_eq!((archive.damage(), one.requests()), (Vec::new(), 1));
    one.is_away.store(false, Ordering::Relaxed);
    archive.probe_store(0);
    assert!(reads_all(&archive));
    assert!(matches!(read(&open(&folder, 200, &[]), 0), Err(ArchiveError::Away { .. })), "no store at all");
}

#[test]
fn a_unit_is_damaged_when_no_store_has_it_and_comes_home_by_a_repair() {
    let (folder, [one, other]) = offloaded();
    let archive = open(&folder, 200, &[&one, &other]);
    one.flip(0, 110);
    assert!(reads_all(&archive) && archive.damage().is_empty());
    assert_eq!(archive.stores().iter().map(|store| store.bad.len()).collect::<Vec<_>>(), [1, 0]);

    other.objects.lock().unwrap().remove(&0);
    assert!(archive.sample(0, 0, 0));
    let mut scrub = archive.check(0, 0);
    while !scrub.step().unwrap().is_done {}
    let [damage] = &archive.damage()[..] else { panic!("one unit is damaged") };
    assert_eq!((damage.fault, damage.path()), (Fault::Stores, "archive/0/0-19.head".to_owned()));
    assert!(damage.unreadable_records() < 20);

    one.flip(0, 110);
    complete(archive.rebuild(0, 0, None, CUTS).unwrap(), |first| archive.read_stored(0, first..20).unwrap());
    assert!(archive.damage().is_empty() && folder.len("archive/0/0-19.head").is_err());
    assert!((0..20).all(|index| read(&open(&folder, 200, &[]), index).is_ok()));
}

#[test]
fn a_crash_at_any_step_leaves_the_unit_or_its_head() {
    let records = history(1, "entry");
    let store = Memory::of(&records, 300);
    let mut kinds = BTreeMap::new();
    for (seed, steps) in (0..8).flat_map(|seed| (0..10).map(move |steps| (seed, steps))) {
        let folder = filled(seed, &records, Codec::Plain, 200);
        let archive = open(&folder, 200, &[&store]);
        folder.stop_after(steps);
        let (_, is_dropped) = offload(&archive, 20);
        let after = folder.after_power_loss();
        let archive = open(&after, 200, &[&store]);
        assert!(reads_all(&archive) && archive.damage().is_empty() && archive.strays().is_empty());
        assert_eq!(after.paths().iter().filter(|path| path.contains("20-39")).count(), 1, "{seed} {steps}");
        *kinds.entry((is_dropped, archive.is_offloaded(0, 20))).or_insert(0) += 1;
    }
    assert!(kinds.contains_key(&(false, false)) && kinds.contains_key(&(true, true)), "{kinds:?}");
}

#[test]
fn heads_are_checked_and_copied_and_can_replace_terms() {
    let (folder, [store, _]) = offloaded();
    let path = "archive/0/20-39.head";
    let bytes = folder.read(path).unwrap();
    assert_eq!(HeadFile::read(&bytes).map(|file| (file.others.len(), file.ended_us)).unwrap(), (1, 7));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(HeadFile::read(&changed).is_err() && HeadFile::read(&bytes[..at]).is_err(), "byte {at}");
    }

    let seeded = SimFolder::new(0);
    let paths = ["0-19", "20-39", "40-59"].map(|name| format!("incoming/{name}.head"));
    for path in &paths {
        seeded.replace(path, &folder.read(&path.replace("incoming", "archive/0")).unwrap()).unwrap();
    }
    let archive = open(&seeded, 200, &[&store]);
    (0..2).for_each(|_| archive.adopt(0, &paths).unwrap());
    assert!(reads_all(&archive) && archive.first_record(0).is_some());

    seeded.remove("archive/0/TERMS").unwrap();
    let archive = open(&seeded, 200, &[&store]);
    assert!(reads_all(&archive) && archive.terms(0).unwrap().len() == 3);
    seeded.replace(path, &bytes[1..]).unwrap();
    while !archive.check(0, 20).step().unwrap().is_done {}
    assert_eq!(archive.damage().iter().map(|damage| damage.fault).collect::<Vec<_>>(), [Fault::Head]);
}
