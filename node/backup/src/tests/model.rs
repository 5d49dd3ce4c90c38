//! Operators, stores and clocks that do anything in any order, against the code that writes, prunes and verifies.
//!
//! The rule: whenever a verification says intact, every listed point restores with every key that is listed or that the operator was told
//! of, to what the ledger had at the point's time, also from each checkpoint before it; and the store has the last point that was reported of it. `TERCET_MODEL_SEEDS` runs more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tercet_storage::cipher::Key;
use tercet_storage::table::TableId;

use super::doubles::{CUTS, History, Memory, table, tally};
use super::keys;
use crate::error::Result;
use crate::{
    ClusterId, EpochName, Point, Report, Reports, Repository, Store, View, Writer, correction_us, rewrap,
};

const SECOND: i64 = 1_000_000;
const YEAR: i64 = 365 * 86_400 * SECOND;
const KEEP_US: i64 = 100 * SECOND;
/// The key of the running backup. The others are in safes.
const SERVICE: u8 = 1;

/// What is mounted at a URL.
#[derive(Clone, Default)]
struct Disk {
    objects: BTreeMap<String, Bytes>,
    /// The keys that the operator was told to open it.
    told: BTreeSet<u8>,
    /// The same for a disk and its snapshots.
    id: u32,
}

struct Place {
    memory: Arc<Memory>,
    store: Store,
    told: BTreeSet<u8>,
    disk: u32,
    service: Writer,
    /// Snapshots, and disks that are not mounted.
    shelf: Vec<Disk>,
    /// For each disk, the object of the last point that the nodes were told of.
    reported: BTreeMap<u32, String>,
    is_harmed: bool,
}

fn service(store: &Store, secrets: &[u8]) -> Writer {
    Writer::new(store.clone(), keys(secrets), CUTS).with_agreed_time()
}

impl Place {
    fn new(url: &str) -> Self {
        let memory = Arc::new(Memory::default());
        let store = Store::over(url, memory.clone());
        let (told, shelf, reported) = Default::default();
        Self {
            service: service(&store, &[SERVICE]),
            memory,
            store,
            told,
            disk: 0,
            shelf,
            reported,
            is_harmed: false,
        }
    }

    fn snapshot(&self) -> Disk {
        Disk { objects: self.memory.objects().clone(), told: self.told.clone(), id: self.disk }
    }

    fn mount(&mut self, disk: Disk) {
        self.shelf.push(self.snapshot());
        (*self.memory.objects(), self.told, self.disk) = (disk.objects, disk.told, disk.id);
    }
}

struct World {
    random: StdRng,
    now_us: i64,
    /// How far each clock is ahead: the backup machine's, and three nodes'. At most one is wrong.
    skews_us: [i64; 4],
    history: History,
    ended: BTreeMap<(ClusterId, EpochName), History>,
    /// When each record of group 0 was acknowledged.
    acknowledged: Vec<(ClusterId, EpochName, u64, i64)>,
    reports: Reports,
    places: [Place; 2],
    /// How often a verification has said intact.
    verdicts: u32,
}

impl World {
    fn open(&self, at: usize, secret: u8) -> Result<Repository> {
        Repository::open(&self.places[at].store, self.history.cluster, &keys(&[secret]))
    }

    fn view(&mut self) -> View {
        let [own, nodes @ ..] = self.skews_us;
        View {
            time_us: self.now_us + own + correction_us(&nodes.map(|skew| skew - own)),
            ..self.history.view()
        }
    }

    /// A round of the service, or of another writer.
    fn run(&mut self, at: usize, other: Option<&mut Writer>, is_repair: bool) -> bool {
        let (view, place) = (self.view(), &mut self.places[at]);
        let write = if is_repair { Writer::repair } else { Writer::round };
        let round = write(other.unwrap_or(&mut place.service), &view, &mut self.history);
        let Some(round) = round.ok().filter(|round| round.is_whole) else { return false };
        let (url, key_id) = (place.store.url().into(), u64::from_be_bytes(round.key_id.0));
        let report = Report {
            url,
            key_id,
            name_us: round.point.name.time_us,
            at_us: self.now_us,
            ..Report::default()
        };
        self.reports.note(report, self.now_us);
        // Disks with one key are copies of each other, and only the last one that was written is up to date.
        place.reported.retain(|_, known| !known.starts_with(&round.key_id.to_string()));
        place.reported.insert(place.disk, format!("{} {}/{}", round.key_id, view.cluster, round.point.name));
        true
    }

    fn end_history(&mut self) {
        self.ended.insert((self.history.cluster, self.history.epoch), self.history.clone());
    }

    fn prune(&mut self, at: usize) {
        let Ok(repository) = self.open(at, SERVICE) else { return };
        let names = repository.points(self.history.epoch).unwrap();
        let mut young: Vec<_> = names.into_iter().filter_map(|name| repository.point(name).ok()).collect();
        young.retain(|point| point.is_time_agreed() && point.time_us() >= self.now_us - KEEP_US);
        drop(repository.prune_keeping(KEEP_US, self.now_us + self.skews_us[0], false));
        for point in young {
            assert!(repository.exists(point.name).unwrap(), "clocks: the young {} was pruned", point.name);
        }
    }

    fn step(&mut self) {
        self.now_us += 10 * SECOND;
        for group in 0..2 {
            self.history.append(group, self.random.random_range(0..4));
        }
        let History { cluster, epoch, .. } = self.history;
        self.acknowledged.push((cluster, epoch, self.history.logs[0].len() as u64 - 1, self.now_us - SECOND));
        let (at, any) = (self.random.random_range(0..2), self.random.random::<u32>());
        let place = &mut self.places[at];
        match self.random.random_range(0..34) {
            0 => self.history.cut(0),
            // A kill in the middle of a round.
            1 => {
                *place.memory.fails_after.lock().unwrap() = Some(any % 4);
                self.run(at, None, false);
                let place = &mut self.places[at];
                *place.memory.fails_after.lock().unwrap() = None;
                place.service = service(&place.store, &[SERVICE]);
            }
            2..=4 => self.prune(at),
            5 => {
                let new = [SERVICE, if any % 2 == 0 { 2 } else { 3 }];
                if rewrap(&place.store, cluster, &keys(&[SERVICE]), &keys(&new)).is_ok() {
                    place.told = new.into();
                }
            }
            6 | 7 => place.shelf.push(place.snapshot()),
            // A mount point without its disk, on which the service may start.
            8 | 9 => {
                place.mount(Disk { id: any, ..Disk::default() });
                if any % 3 > 0 {
                    place.service = service(&place.store, &[SERVICE]);
                }
                self.run(at, None, false);
            }
            10..=13 if !place.shelf.is_empty() => {
                let disk = place.shelf.swap_remove(any as usize % place.shelf.len());
                place.mount(disk);
            }
            14 | 15 => {
                self.skews_us = [0; 4];
                self.skews_us[(any as usize % 6).saturating_sub(2)] =
                    [YEAR, -YEAR, 0][self.random.random_range(0..3)];
            }
            // A writer that knows only its own clock, which is ahead.
            16 if self.open(at, SERVICE).is_ok() => {
                let view = View { time_us: self.now_us + YEAR, ..self.history.view() };
                let store = self.places[at].store.clone();
                drop(Writer::new(store, keys(&[SERVICE]), CUTS).round(&view, &mut self.history));
                self.run(at, Some(&mut service(&self.places[at].store, &[SERVICE])), false);
                self.places[at].service = service(&self.places[at].store, &[SERVICE]);
            }
            17 => {
                let place = &mut self.places[at];
                let names = place.memory.names("");
                if let Some(name) = names.get(any as usize % names.len().max(1)) {
                    place.is_harmed = true;
                    // The only form of a key would leave no trace.
                    if self.random.random() || name.contains("/keys/") {
                        place.memory.flip(name, 70);
                    } else {
                        place.memory.objects().remove(name);
                    }
                }
            }
            18 if self.open(at, SERVICE).is_ok() => {
                self.run(at, Some(&mut service(&self.places[at].store, &[SERVICE, 2, 3])), true);
            }
            19 if any % 2 == 0 => {
                self.end_history();
                let kept = [0, 1].map(|group| self.history.logs[group].len().saturating_sub(2).max(1));
                self.history.take_over(kept);
            }
            // The services outlive the cluster, and meet the restored one's backup.
            20 if any % 3 == 0 => {
                (0..2).for_each(|at| _ = self.run(at, None, false));
                let was_open = [0, 1].map(|at| self.verify(at).is_some());
                self.end_history();
                (self.history.cluster, self.reports) = (ClusterId(self.random.random()), Reports::default());
                for (at, was_open) in was_open.into_iter().enumerate() {
                    let place = &mut self.places[at];
                    place.told.retain(|_| was_open);
                    place.shelf.clear();
                    place.reported.clear();
                    // The command refuses a first run with only some of the former keys.
                    let given = Vec::from_iter(&place.told | &BTreeSet::from([SERVICE]));
                    self.run(at, Some(&mut service(&self.places[at].store, &given)), false);
                }
            }
            // A checkpoint after a round, which may be killed.
            21..=24 => {
                if self.run(at, None, false) {
                    *self.places[at].memory.fails_after.lock().unwrap() = Some(any % 12);
                    drop(self.history.store_checkpoint(&self.open(at, SERVICE).unwrap(), 0));
                    *self.places[at].memory.fails_after.lock().unwrap() = None;
                }
            }
            _ => _ = self.run(at, None, false),
        }
    }

    /// As `backup verify --endpoint` with the service's key. `None`: it does not say intact.
    fn verify(&self, at: usize) -> Option<Repository> {
        let repository = self.open(at, SERVICE).ok()?;
        let verified = repository.verify(&mut |_| {}).unwrap();
        let (url, epoch) = (self.places[at].store.url(), self.history.epoch);
        let mut told =
            repository.key_ids().into_iter().filter_map(|id| self.reports.of(url, u64::from_be_bytes(id.0)));
        let is_set_back =
            told.any(|told| repository.is_set_back(&verified.newest, epoch, told.name_us).unwrap());
        let has_epoch = verified.newest.iter().any(|point| point.name.epoch == epoch);
        (verified.damage().is_empty() && has_epoch && !is_set_back).then_some(repository)
    }

    fn assert_restores(&self, repository: &Repository, point: &Point) {
        let id = (repository.cluster(), point.name.epoch);
        let history = self.ended.get(&id).unwrap_or(&self.history);
        for (group, of) in point.numbered() {
            let records: Result<Vec<_>> = repository.records(point, group, 0..=of.last.index).collect();
            let records = records.unwrap_or_else(|error| panic!("keys or damage: {}: {error}", point.name));
            assert!(history.logs[group as usize].starts_with(&records) && tally(&records) == of.tally);
            for name in repository.checkpoints_before(point, group).unwrap() {
                let (checkpoint, applied) =
                    (repository.checkpoint(name).unwrap(), usize::try_from(name.index).unwrap());
                assert_eq!(
                    repository.read_rows(&checkpoint).unwrap(),
                    tally(&records[..=applied]).to_le_bytes(),
                    "{name}"
                );
                for file in &checkpoint.tables {
                    let parts =
                        checkpoint.parts_of(file).flat_map(|part| repository.read_part(&part).unwrap());
                    assert!(parts.eq(table(TableId(file.id))), "{name}");
                }
            }
        }
        // Readers do not believe one machine's clock that it is the future.
        if point.is_time_agreed() || !point.is_dated_after(self.now_us) {
            assert!(point.time_us() <= self.now_us, "clocks: {} is dated ahead", point.name);
            let due = self
                .acknowledged
                .iter()
                .filter(|(cluster, epoch, _, at_us)| (*cluster, *epoch) == id && *at_us < point.time_us());
            assert!(
                due.map(|(_, _, index, _)| *index).max() <= Some(point.groups[0].last.index),
                "clocks: {} lacks entries",
                point.name
            );
        }
    }

    fn judge(&mut self, at: usize) {
        let Some(repository) = self.verify(at) else { return };
        self.verdicts += 1;
        let (place, listed) = (&self.places[at], repository.wrapper_ids().unwrap());
        let newest = repository.newest_point(self.history.epoch).unwrap().name;
        if let Some((_, name)) = place.reported.get(&place.disk).and_then(|known| known.split_once('/')) {
            let reported: crate::PointName = name.parse().unwrap();
            assert!(newest >= reported, "stores: {} was set back from {reported}", place.store.url());
        }
        let is_promised = |secret: &u8| {
            place.told.contains(secret) || listed.contains(&Key::from_bytes([*secret; 32]).id())
        };
        for secret in (1..=3).filter(is_promised) {
            let opened = self.open(at, secret).unwrap_or_else(|error| panic!("keys: {secret}: {error}"));
            for name in opened.epochs().unwrap().into_iter().flat_map(|epoch| opened.points(epoch).unwrap()) {
                let point = opened.point(name).unwrap_or_else(|error| panic!("keys: {secret}: {error}"));
                self.assert_restores(&opened, &point);
            }
        }
    }
}

fn play(seed: u64) -> u32 {
    let mut history = History::new();
    let mut world = World {
        random: StdRng::seed_from_u64(seed),
        now_us: history.view().time_us,
        skews_us: [0; 4],
        history,
        ended: BTreeMap::new(),
        acknowledged: Vec::new(),
        reports: Reports::default(),
        places: ["north", "south"].map(Place::new),
        verdicts: 0,
    };
    for at in 0..2 {
        assert!(world.run(at, Some(&mut service(&world.places[at].store, &[SERVICE, 2])), false));
        world.places[at].told = [SERVICE, 2].into();
    }
    for step in 0..60 {
        world.step();
        if step % 3 == 2 {
            (0..2).for_each(|at| world.judge(at));
        }
    }
    // What was not damaged recovers with one round, whatever else has happened.
    for at in 0..2 {
        if !world.places[at].is_harmed {
            world.now_us += SECOND;
            assert!(world.run(at, None, false) && world.verify(at).is_some(), "keys or stores: no recovery");
            world.judge(at);
        }
    }
    world.verdicts
}

#[test]
fn a_backup_that_is_called_intact_restores_with_every_key() {
    let seeds = std::env::var("TERCET_MODEL_SEEDS").map_or(12, |text| text.parse().unwrap());
    let played = (0..seeds).map(|seed| std::panic::catch_unwind(|| play(seed)).map_err(|_| seed));
    let (verdicts, failed): (Vec<_>, Vec<_>) = played.partition(std::result::Result::is_ok);
    assert_eq!(failed, [], "these seeds break the rule");
    assert!(
        u64::from(verdicts.into_iter().flatten().sum::<u32>()) >= 10 * seeds,
        "the rule was seldom put to the test"
    );
}
