//! Reads the log in a backup ahead of whoever applies it, and applies it to a scratch index.
//!
//! Invariants: memory holds one object and at most [`BATCHES_AHEAD`] batches; a replay counts only if it ends with the tally that the point
//! states.

use std::ops::RangeInclusive;
use std::sync::{Arc, mpsc};

use tercet_backup::{GroupPoint, Point, Repository};
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::keys::{SledKeys, checkpoint_offline};
use tercet_ledger::ledger::{CheckpointTurn, Ledger, Outcome};
use tercet_storage::LogRecord;
use tercet_storage::index::Index;

use super::error::{Defect, RestoreError};
use super::host::Host;

const BATCH_BYTES: usize = 1 << 20;
/// As many as a unit has, so that the next one is downloaded meanwhile.
const BATCHES_AHEAD: usize = 64;

/// A record with its group.
type Read = Result<(u32, LogRecord), RestoreError>;

/// These records of groups. They end after an error.
fn records<'a>(
    repository: &'a Repository,
    point: &'a Point,
    ranges: Vec<(u32, RangeInclusive<u64>)>,
) -> impl Iterator<Item = Read> + 'a {
    let mut all = ranges.into_iter().flat_map(move |(group, range)| {
        repository.records(point, group, range).map(move |record| -> Read { Ok((group, record?)) })
    });
    let mut has_failed = false;
    std::iter::from_fn(move || {
        if has_failed {
            return None;
        }
        all.next().inspect(|read| has_failed = read.is_err())
    })
}

/// These records of groups. A thread reads them ahead, if the host has threads. They end after an error.
///
/// # Errors
/// The thread cannot be started.
pub fn read_ahead<'a>(
    host: &dyn Host,
    repository: &'a Repository,
    point: &'a Point,
    ranges: Vec<(u32, RangeInclusive<u64>)>,
) -> Result<Box<dyn Iterator<Item = Read> + 'a>, RestoreError> {
    if !host.has_threads() {
        return Ok(Box::new(records(repository, point, ranges)));
    }
    let count = |range: &RangeInclusive<u64>| range.end().saturating_add(1).saturating_sub(*range.start());
    let progress =
        host.progress(ranges.iter().map(|(_, range)| count(range)).fold(0, u64::saturating_add), "records");
    let (repository, point) = (repository.clone(), point.clone());
    let (sender, batches) = mpsc::sync_channel::<Vec<Read>>(BATCHES_AHEAD);
    let read = move || {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for read in records(&repository, &point, ranges) {
            bytes += read.as_ref().map_or(0, |(_, record)| record.payload.len() + size_of::<LogRecord>());
            batch.push(read);
            if bytes >= BATCH_BYTES {
                bytes = 0;
                if sender.send(std::mem::take(&mut batch)).is_err() {
                    return;
                }
            }
        }
        drop(sender.send(batch));
    };
    std::thread::Builder::new().name("read-ahead".into()).spawn(read).map_err(RestoreError::Thread)?;
    Ok(Box::new(batches.into_iter().inspect(move |batch| progress(batch.len() as u64)).flatten()))
}

/// One group's ledger, with its index.
pub struct Replay {
    ledger: Ledger,
    index: Arc<Index>,
}

impl Replay {
    /// `index` must not hold anything of the group.
    pub fn new(group: u32, index: &Arc<Index>) -> Self {
        Self { ledger: Ledger::new(group, Arc::new(SledKeys(index.clone()))), index: index.clone() }
    }

    /// Goes on with a ledger that was restored from this index.
    pub fn resume(ledger: Ledger, index: &Arc<Index>) -> Self {
        Self { ledger, index: index.clone() }
    }

    /// Writes all that is applied into the index.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn checkpoint(&mut self) -> Result<&Arc<Index>, RestoreError> {
        let written = checkpoint_offline(&mut self.ledger, &self.index);
        written.map_err(|error| RestoreError::Scratch(error.into()))?;
        Ok(&self.index)
    }

    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Applies the next record.
    ///
    /// # Errors
    /// This version cannot apply it, or the index cannot be written.
    pub fn apply(&mut self, record: &LogRecord) -> Result<Vec<Outcome>, RestoreError> {
        let (group, LogRecord { index, term, .. }) = (self.ledger.group(), record);
        let outcomes = match record.tag {
            TAG_PROPOSAL => self.ledger.apply(*term, *index, &record.payload),
            _ => self.ledger.apply_other(*term, *index).map(|()| Vec::new()),
        };
        let outcomes =
            outcomes.map_err(|error| RestoreError::Apply { group, index: *index, cause: error.into() })?;
        if self.ledger.is_checkpoint_due(CheckpointTurn::default()) {
            self.checkpoint()?;
        }
        Ok(outcomes)
    }

    /// Checks that it has ended where the cluster stood.
    ///
    /// # Errors
    /// It has another tally, or has ended elsewhere.
    pub fn ensure_at(&self, GroupPoint { last, tally, .. }: &GroupPoint) -> Result<(), RestoreError> {
        let found = self
            .ledger
            .tally_at(last.index)
            .filter(|_| self.ledger.applied() == Some((last.term, last.index)));
        if found == Some(*tally) {
            return Ok(());
        }
        Err(Defect::Tally { group: self.ledger.group(), index: last.index, stated: *tally, replayed: found }
            .into())
    }
}
