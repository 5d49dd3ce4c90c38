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

use crate::common::exit::{Exit, Failure};
use crate::common::output::progress_bar;

const BATCH_BYTES: usize = 1 << 20;
/// As many as a unit has, so that the next one is downloaded meanwhile.
const BATCHES_AHEAD: usize = 64;

/// These records of groups. A thread reads them ahead. They end after an error.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn read_ahead(
    repository: &Repository,
    point: &Point,
    ranges: Vec<(u32, RangeInclusive<u64>)>,
) -> Result<impl Iterator<Item = Result<(u32, LogRecord), Failure>> + use<>, Failure> {
    let count = |range: &RangeInclusive<u64>| range.end().saturating_add(1).saturating_sub(*range.start());
    let bar =
        progress_bar(ranges.iter().map(|(_, range)| count(range)).fold(0, u64::saturating_add), "records");
    let bar = bar.with_finish(indicatif::ProgressFinish::AndClear);
    let (repository, point) = (repository.clone(), point.clone());
    let (sender, batches) = mpsc::sync_channel(BATCHES_AHEAD);
    let read = move || {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        'groups: for (group, range) in ranges {
            for record in repository.records(&point, group, range) {
                let Ok(record) = record.map_err(|error| batch.push(Err(Failure::from(error)))) else {
                    break 'groups;
                };
                bytes += record.payload.len() + size_of::<LogRecord>();
                batch.push(Ok((group, record)));
                if bytes >= BATCH_BYTES {
                    bytes = 0;
                    if sender.send(std::mem::take(&mut batch)).is_err() {
                        return;
                    }
                }
            }
        }
        drop(sender.send(batch));
    };
    let thread = std::thread::Builder::new().name("read-ahead".into()).spawn(read);
    thread.map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    Ok(batches.into_iter().inspect(move |batch| bar.inc(batch.len() as u64)).flatten())
}

/// One group's ledger, with its index.
pub(crate) struct Replay {
    ledger: Ledger,
    index: Arc<Index>,
}

impl Replay {
    /// `index` must not hold anything of the group.
    pub(crate) fn new(group: u32, index: &Arc<Index>) -> Self {
        Self { ledger: Ledger::new(group, Arc::new(SledKeys(index.clone()))), index: index.clone() }
    }

    /// Goes on with a ledger that was restored from this index.
    pub(crate) fn resume(ledger: Ledger, index: &Arc<Index>) -> Self {
        Self { ledger, index: index.clone() }
    }

    /// Writes all that is applied into the index.
    ///
    /// # Errors
    /// The index cannot be written.
    pub(crate) fn checkpoint(&mut self) -> Result<&Arc<Index>, Failure> {
        let written = checkpoint_offline(&mut self.ledger, &self.index);
        written
            .map_err(|error| Failure::failed(format!("the scratch directory (see --scratch): {error}")))?;
        Ok(&self.index)
    }

    pub(crate) const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Applies the next record.
    ///
    /// # Errors
    /// This version cannot apply it, or the index cannot be written.
    pub(crate) fn apply(&mut self, record: &LogRecord) -> Result<Vec<Outcome>, Failure> {
        let (group, LogRecord { index, term, .. }) = (self.ledger.group(), record);
        let outcomes = match record.tag {
            TAG_PROPOSAL => self.ledger.apply(*term, *index, &record.payload),
            _ => self.ledger.apply_other(*term, *index).map(|()| Vec::new()),
        };
        let outcomes =
            outcomes.map_err(|error| Failure::failed(format!("group {group}, record {index}: {error}")))?;
        if self.ledger.is_checkpoint_due(CheckpointTurn::default()) {
            self.checkpoint()?;
        }
        Ok(outcomes)
    }

    /// Checks that it has ended where the cluster stood.
    ///
    /// # Errors
    /// Exit code 5.
    pub(crate) fn ensure_at(&self, GroupPoint { last, tally, .. }: &GroupPoint) -> Result<(), Failure> {
        let found = self
            .ledger
            .tally_at(last.index)
            .filter(|_| self.ledger.applied() == Some((last.term, last.index)));
        if found == Some(*tally) {
            return Ok(());
        }
        let found = found.map_or("none".into(), |tally| format!("{tally:016x}"));
        let (group, index) = (self.ledger.group(), last.index);
        let why = format!(
            "group {group}: the cluster had the tally {tally:016x} after record {index}, and the replay gives {found}"
        );
        Err(Failure::new(Exit::Verification, why))
    }
}
