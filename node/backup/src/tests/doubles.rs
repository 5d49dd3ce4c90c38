//! A store in memory that fails on request, and a cluster that is only its logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tercet_storage::archive::{Cluster, Codec, Cuts, Start, TermSpan, UnitBuilder, UnitId, with_holes};
use tercet_storage::folder::{Folder as _, SimFolder};
use tercet_storage::table::{TableId, TableWriter};
use tercet_storage::{GroupId, LogPoint, LogRecord};

use crate::error::{BackupError, Result};
use crate::store::{Backend, Put};
use crate::{
    Checkpoint, CheckpointName, ClusterId, EpochName, Log, Repository, StateFile, Store, Unit, View,
};

pub(super) const CLUSTER: ClusterId = ClusterId([0xc1; 16]);
pub(super) const CUTS: Cuts = Cuts { most_bytes: 0, is_cut: |record| record.tag == 1 };
pub(super) const SECRET: &str = "a planted payload";
const UNIT_BYTES: u64 = 600;

type Hook = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct Memory {
    inner: crate::Memory,
    /// After so many more changes, one takes effect and reports a failure.
    pub(super) fails_after: Mutex<Option<u32>>,
    /// Runs once, before the next put of an object whose name holds this text.
    pub(super) before_put: Mutex<Option<(&'static str, Hook)>>,
}

impl Memory {
    pub(super) fn store() -> (Arc<Self>, Store) {
        let memory = Arc::new(Self::default());
        (memory.clone(), Store::over("memory", memory))
    }

    pub(super) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.inner.objects()
    }

    pub(super) fn names(&self, part: &str) -> Vec<String> {
        self.objects().keys().filter(|name| name.contains(part)).cloned().collect()
    }

    pub(super) fn flip(&self, name: &str, at: usize) {
        let mut bytes = self.objects()[name].to_vec();
        bytes[at] ^= 1;
        self.objects().insert(name.to_owned(), bytes.into());
    }

    fn changed(&self) -> Result<()> {
        let mut left = self.fails_after.lock().unwrap();
        let has_failed = *left == Some(0);
        *left = left.and_then(|left| left.checked_sub(1));
        if has_failed { Err(BackupError::Store("503".into())) } else { Ok(()) }
    }
}

impl Backend for Memory {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.inner.get(name, range)
    }

    fn exists(&self, name: &str) -> Result<bool> {
        self.inner.exists(name)
    }

    fn put(&self, name: &str, content: Bytes, put: Put) -> Result<bool> {
        let hook = self.before_put.lock().unwrap().take_if(|(part, _)| name.contains(*part));
        hook.into_iter().for_each(|(_, hook)| hook());
        if !self.inner.put(name, content, put)? {
            return Ok(false);
        }
        self.changed().map(|()| true)
    }

    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        self.inner.list(dir, after, found)
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        self.inner.dirs(dir)
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| {
            self.objects().remove(name);
            self.changed()
        })
    }
}

/// One epoch of a cluster of two groups. All its records are applied.
#[derive(Clone)]
pub(super) struct History {
    pub(super) cluster: ClusterId,
    pub(super) epoch: EpochName,
    pub(super) logs: [Vec<LogRecord>; 2],
    /// Whether its nodes have written the units that are due.
    pub(super) has_archived: bool,
    /// Records of group 0, not its first, that every node has lost. If they are exactly a unit, a node gives it as a hole.
    pub(super) lost: Option<Unit>,
    time_us: i64,
}

pub(super) fn tally(records: &[LogRecord]) -> u64 {
    records
        .iter()
        .fold(0, |tally, record| tally.wrapping_mul(31).wrapping_add(crc32fast::hash(&record.payload).into()))
}

/// The bytes of an empty table.
pub(super) fn table(id: TableId) -> Vec<u8> {
    let folder = Arc::new(SimFolder::new(0));
    TableWriter::create(folder.clone(), "table", id, 0).unwrap().finish().unwrap();
    folder.read("table").unwrap()
}

impl History {
    pub(super) fn new() -> Self {
        let epoch = EpochName { number: 1, id: [0; 16] };
        let mut history = Self {
            cluster: CLUSTER,
            epoch,
            logs: Default::default(),
            has_archived: true,
            lost: None,
            time_us: 1_798_315_200_000_000,
        };
        (0..2).for_each(|group| history.append(group, 1));
        history
    }

    fn push(&mut self, group: usize, payload: String) {
        let (index, term) = (self.logs[group].len() as u64, self.epoch.number);
        self.logs[group].push(LogRecord { index, term, leader: 1, tag: 1, payload: payload.into() });
    }

    pub(super) fn append(&mut self, group: usize, count: usize) {
        for _ in 0..count {
            self.push(group, format!("{SECRET} {} of epoch {}", self.logs[group].len(), self.epoch.number));
        }
    }

    pub(super) fn cut(&mut self, group: usize) {
        self.push(group, String::new());
    }

    /// Begins the next epoch with so many records of each group.
    pub(super) fn take_over(&mut self, kept: [usize; 2]) {
        self.epoch = EpochName { number: self.epoch.number + 1, id: [0xe0; 16] };
        for (group, kept) in kept.into_iter().enumerate() {
            self.logs[group].truncate(kept);
            self.append(group, 1);
        }
    }

    /// The view of the next round.
    pub(super) fn view(&mut self) -> View {
        self.time_us += 10_000_000;
        let Self { epoch, time_us, .. } = *self;
        let cluster_name = "bank".into();
        View {
            cluster: self.cluster,
            cluster_name,
            epoch,
            groups: 2,
            unit_bytes: UNIT_BYTES,
            time_us,
            is_confirmed: true,
        }
    }

    /// Stores a checkpoint of a group, whose rows are its tally. One of its two tables changes seldom.
    pub(super) fn store_checkpoint(&self, repository: &Repository, group: GroupId) -> Result<u64> {
        let log = &self.logs[group as usize];
        let (index, rows) = (log.len() as u64 - 1, tally(log).to_le_bytes());
        let ids = [index / 30, 1_000 + index].map(u128::from);
        let file = |id, bytes: usize| StateFile { id, bytes: bytes as u64, since: index };
        let span = |records: &[LogRecord]| TermSpan {
            term: records[0].term,
            first: records[0].index,
            last: records[records.len() - 1].index,
        };
        let checkpoint = Checkpoint {
            name: CheckpointName { index, epoch: self.epoch, group },
            taken_us: self.time_us,
            entries: index,
            node: "a1".into(),
            rows: file(0, rows.len()),
            tables: ids.map(|id| file(id, table(TableId(id)).len())).into(),
            units: self.units(group),
            terms: log.chunk_by(|one, next| one.term == next.term).map(span).collect(),
            origin: log[0].clone(),
        };
        let newest = repository.newest_checkpoint(self.epoch, group)?;
        let mut read = |id: Option<TableId>, offset| {
            Ok(Bytes::from(id.map_or_else(|| rows.to_vec(), table)).slice(usize::try_from(offset).unwrap()..))
        };
        repository.store_checkpoint(checkpoint, (newest.as_ref(), crc32fast::hash(&rows)), &mut read)
    }

    /// The units as a node cuts them.
    pub(super) fn units(&self, group: GroupId) -> Vec<Unit> {
        let (log, mut units, mut bytes) = (&self.logs[group as usize], Vec::<Unit>::new(), 0);
        for record in log {
            bytes += record.payload.len() as u64;
            if bytes >= UNIT_BYTES || record.payload.is_empty() {
                let (first, previous) =
                    units.last().map_or((0, UnitId::NONE), |unit| (unit.last + 1, unit.id));
                let start =
                    Start { cluster: Cluster::named(&self.cluster.0), group, first, previous, origin: None };
                let mut builder = UnitBuilder::new(Vec::new(), start, Codec::Plain, 100).unwrap();
                let own = log.iter().filter(|own| (first..=record.index).contains(&own.index));
                own.for_each(|own| builder.push(own).unwrap());
                units.push(Unit { first, last: record.index, id: builder.finish().unwrap().1.id });
                bytes = 0;
            }
        }
        units
    }
}

impl Log for History {
    fn goal(&mut self, group: GroupId, at_least: u64) -> Result<(LogPoint, u64)> {
        let log = &self.logs[group as usize];
        let last = log.last().filter(|last| last.index >= at_least);
        Ok((last.ok_or_else(|| BackupError::Source("behind".into()))?.point(), tally(log)))
    }

    fn unit_at(&mut self, group: GroupId, index: u64) -> Result<Option<Unit>> {
        Ok(self.units(group).into_iter().find(|unit| self.has_archived && unit.last >= index))
    }

    fn read(&mut self, group: GroupId, first: u64, last: u64) -> Result<Vec<LogRecord>> {
        let wanted = self.logs[group as usize].iter().filter(|record| (first..=last).contains(&record.index));
        let is_lost =
            |index| group == 0 && self.lost.is_some_and(|unit| (unit.first..=unit.last).contains(&index));
        let records: Vec<_> = wanted.take_while(|record| !is_lost(record.index)).take(7).cloned().collect();
        if records.is_empty() { Err(BackupError::Source("not applied".into())) } else { Ok(records) }
    }

    fn unit_with_holes(&mut self, group: GroupId, unit: &Unit) -> Result<Option<Vec<u8>>> {
        let Some(Unit { first, last, id }) = self.lost.filter(|lost| lost == unit) else { return Ok(None) };
        let (previous, origin) = (self.unit_at(group, first - 1)?.unwrap().id, self.read(group, 0, 0)?.pop());
        let start = Start { cluster: Cluster::named(&self.cluster.0), group, first, previous, origin };
        Ok(Some(with_holes(&[], start, id, &[TermSpan { term: self.epoch.number, first, last }]).unwrap().0))
    }
}
