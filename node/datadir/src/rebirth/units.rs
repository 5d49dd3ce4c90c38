//! Turns a stream of records into a node's archive, on a thread of its own. What follows a group's last unit goes into the log.
//!
//! Invariants: units end by the rule of every archiver, so a node that replays the log gets the same ids; a unit is synced and read
//! back before it is taken; only a few portions of records are in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use futures::executor::block_on;
use tercet_storage::archive::{
    Archive, ArchiveError, Codec, DIR, Head, InFolder, Start, UnitBuilder, UnitId, verify_unit,
};
use tercet_storage::folder::Writer;
use tercet_storage::{LogRecord, SegmentLog};

use crate::codec::CUTS;
use crate::log::durable;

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
    thread: Option<(SyncSender<Portion>, Thread)>,
}

impl Units {
    /// The archive is empty, and is claimed for the new cluster.
    pub(super) fn start(archive: Arc<Archive>) -> Result<Self, Fault> {
        let (send, portions) = sync_channel(QUEUE_PORTIONS);
        let cutter = Cutter { archive, open: BTreeMap::new() };
        let thread = std::thread::Builder::new().name("units".into()).spawn(move || cutter.run(&portions))?;
        Ok(Self { portion: Vec::new(), portion_bytes: 0, thread: Some((send, thread)) })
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
        let is_taken = self.thread.as_ref().is_some_and(|(send, _)| send.send(portion).is_ok());
        // The thread ends early only with an error.
        if is_taken { Ok(()) } else { self.join().map(drop) }
    }

    fn join(&mut self) -> Result<Cutter, Fault> {
        let (send, thread) = self.thread.take().ok_or("an earlier unit could not be written")?;
        drop(send);
        thread.join().map_err(|_| "the thread that writes units has panicked")?
    }

    /// Lets the empty log go on from each group's last unit, with the records that follow it.
    pub(super) fn finish(&mut self, log: &SegmentLog) -> Result<(), Fault> {
        self.hand_on()?;
        let Cutter { archive, open } = self.join()?;
        for group in archive.groups() {
            let end = archive.end(group).ok_or("a unit has no end")?;
            block_on(durable(|done| log.purge(group, end, done)))?;
        }
        for (group, unit) in open {
            let (file, head) = close(&archive, group, unit)?;
            let (mut records, mut bytes) = (Vec::new(), 0);
            for (number, block) in head.blocks.iter().enumerate() {
                let read = head.read_block(&file, number)?;
                bytes += read.iter().map(|record| record.payload.len()).sum::<usize>();
                records.extend(read);
                if bytes >= PORTION_BYTES || block.last == head.last {
                    block_on(durable(|done| log.append(group, std::mem::take(&mut records), done)))?;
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

/// The state of the thread.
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
