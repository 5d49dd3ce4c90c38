//! Turns a stream of records into a node's archive. What follows a group's last unit goes into the log.
//!
//! Invariants: units end by the rule of every archiver, so a node that replays the log gets the same ids; a unit is synced and read
//! back before it is taken; only a few portions of records are in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use tercet_storage::LogRecord;
use tercet_storage::archive::{
    Archive, ArchiveError, Codec, DIR, Head, InFolder, Start, UnitBuilder, UnitId, verify_unit,
};
use tercet_storage::folder::Writer;

use super::blocking_log::BlockingLog;
use crate::codec::CUTS;

/// Records are handed on when they have so many bytes, or are so many.
const PORTION_BYTES: usize = 1 << 20;
const PORTION_RECORDS: usize = 8_192;
/// So many portions may wait.
const QUEUE_PORTIONS: usize = 4;

/// Why something could not be written.
pub(super) type Fault = Box<dyn Error + Send + Sync>;

type Portion = Vec<(u32, LogRecord)>;
type Thread = JoinHandle<Result<Cutter, Fault>>;
type OpenUnit = UnitBuilder<Box<dyn Writer>>;

/// See the module's description. Dropping it ends the thread.
pub(super) struct Units {
    portion: Portion,
    portion_bytes: usize,
    worker: Option<Worker>,
}

/// Where the units are written.
enum Worker {
    Thread(SyncSender<Portion>, Thread),
    Caller(Cutter),
}

impl Units {
    /// The archive is empty, and is claimed for the new cluster.
    pub(super) fn start(archive: Arc<Archive>, has_thread: bool) -> Result<Self, Fault> {
        let cutter = Cutter { archive, open: BTreeMap::new() };
        let worker = if has_thread {
            let (send, portions) = sync_channel(QUEUE_PORTIONS);
            let thread = std::thread::Builder::new().name("units".into());
            Worker::Thread(send, thread.spawn(move || cutter.run(&portions))?)
        } else {
            Worker::Caller(cutter)
        };
        Ok(Self { portion: Vec::new(), portion_bytes: 0, worker: Some(worker) })
    }

    /// Takes a group's next record.
    pub(super) fn push(&mut self, group: u32, record: LogRecord) -> Result<(), Fault> {
        self.portion_bytes += record.payload.len();
        self.portion.push((group, record));
        let is_due = self.portion_bytes >= PORTION_BYTES || self.portion.len() >= PORTION_RECORDS;
        if is_due { self.hand_on() } else { Ok(()) }
    }

    fn hand_on(&mut self) -> Result<(), Fault> {
        let portion = std::mem::take(&mut self.portion);
        self.portion_bytes = 0;
        let is_taken = match &mut self.worker {
            Some(Worker::Caller(cutter)) => {
                return portion.iter().try_for_each(|(group, record)| cutter.push(*group, record));
            }
            Some(Worker::Thread(send, _)) => send.send(portion).is_ok(),
            None => false,
        };
        // The thread ends early only with an error.
        if is_taken { Ok(()) } else { self.join().map(drop) }
    }

    fn join(&mut self) -> Result<Cutter, Fault> {
        match self.worker.take().ok_or("an earlier unit could not be written")? {
            Worker::Caller(cutter) => Ok(cutter),
            Worker::Thread(send, thread) => {
                drop(send);
                thread.join().map_err(|_| "the thread that writes units has panicked")?
            }
        }
    }

    /// Lets the empty log go on from each group's last unit, with the records that follow it.
    pub(super) fn finish(&mut self, log: &mut BlockingLog) -> Result<(), Fault> {
        self.hand_on()?;
        let Cutter { archive, open } = self.join()?;
        for group in archive.groups() {
            let end = archive.end(group).ok_or("a unit has no end")?;
            log.write(|log, done| log.purge(group, end, done))?;
        }
        for (group, unit) in open {
            let (file, head) = close(&archive, group, unit)?;
            let (mut records, mut bytes) = (Vec::new(), 0);
            for (number, block) in head.blocks.iter().enumerate() {
                let read = head.read_block(&file, number)?;
                bytes += read.iter().map(|record| record.payload.len()).sum::<usize>();
                records.extend(read);
                if bytes >= PORTION_BYTES || block.last == head.last {
                    log.write(|log, done| log.append(group, std::mem::take(&mut records), done))?;
                    bytes = 0;
                }
            }
            archive.folder().remove(&file.path)?;
        }
        Ok(archive.folder().sync_dir(DIR)?)
    }
}

impl Drop for Units {
    fn drop(&mut self) {
        drop(self.join());
    }
}

/// Writes the units.
struct Cutter {
    archive: Arc<Archive>,
    /// The units whose ends have not come yet.
    open: BTreeMap<u32, OpenUnit>,
}

impl Cutter {
    fn run(mut self, portions: &Receiver<Portion>) -> Result<Self, Fault> {
        for (group, record) in portions.iter().flatten() {
            self.push(group, &record)?;
        }
        Ok(self)
    }

    fn push(&mut self, group: u32, record: &LogRecord) -> Result<(), Fault> {
        let archive = &self.archive;
        let mut unit = match self.open.entry(group) {
            Entry::Occupied(unit) => unit,
            Entry::Vacant(place) => place.insert_entry(begin(archive, group)?),
        };
        unit.get_mut().push(record)?;
        if archive.limits().ends_unit(unit.get().payload_bytes(), CUTS.holds_for(record)) {
            let (file, _) = close(archive, group, unit.remove())?;
            archive.adopt(group, std::slice::from_ref(&file.path))?;
            archive.folder().remove(&file.path)?;
        }
        Ok(())
    }
}

fn path_of(group: u32) -> String {
    format!("{DIR}/restored-{group}.tmp")
}

fn begin(archive: &Archive, group: u32) -> Result<OpenUnit, Fault> {
    let start = Start {
        cluster: archive.cluster().ok_or(ArchiveError::Unclaimed)?,
        group,
        first: archive.next_index(group),
        previous: archive.newest(group).and_then(|unit| unit.id).unwrap_or(UnitId::NONE),
        origin: archive.first_record(group),
    };
    let out = archive.folder().create_uncached(&path_of(group))?;
    Ok(UnitBuilder::new(out, start, Codec::Zstd, archive.limits().block_bytes)?)
}

/// Ends a file, and checks it as the disk has it.
fn close(archive: &Archive, group: u32, unit: OpenUnit) -> Result<(InFolder, Head), Fault> {
    let (mut out, written) = unit.finish()?;
    out.sync()?;
    drop(out);
    let file = InFolder { folder: archive.folder().clone(), path: path_of(group) };
    file.folder.drop_cached(&file.path);
    let head = verify_unit(&file)?;
    if head.id != written.id {
        return Err(format!("{} does not read as it was written", file.path).into());
    }
    Ok((file, head))
}
