//! Recovery: rebuilds the log's state from the segment files.
//!
//! [`walk`] goes from batch to batch. [`table`] judges what is at the place of the next one, and [`behind`] examines what is after
//! it. [`replay`] applies the records. [`outcome`] determines where the log continues.
//!
//! Assumptions, which the committer guarantees: segments are zero before they are used; a new segment begins only when everything
//! before it is durable; the batches in flight never exceed the window that the last durable batch states.
//!
//! Invariants: reading changes nothing on the disk. Afterwards, before anything is reported, [`open`] makes the accepted batches
//! durable (a killed process may have left them in a cache). After a cut, the log continues in a new segment that names the cut.
//! Only if the disk has no space for one, an interrupted write (never rot) is overwritten with zeros, and the log continues in its
//! place.

mod behind;
mod outcome;
mod replay;
pub(super) mod scan;
mod table;
mod walk;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex};

use super::committer::{Committer, Head, Start};
use super::finding::{Finding, LostRecord, Verdict};
use super::housekeeper;
use super::options::LogOptions;
use super::payloads::PayloadCipher;
use super::shared::{Jobs, Segments, Shared, State, Told, VoteWork, Work};
use super::window::Window;
use crate::cipher::Key;
use crate::disk::{AlignedBuffer, Disk, DiskError, RESERVE, SegmentWrite, Wait};
use crate::error::LogError;
use crate::format::{BLOCK_BYTES, BatchBody, BatchHeader};
use crate::types::{GroupId, StoreId};
use outcome::Resume;
pub(crate) use outcome::Walked;
use walk::Walk;

/// The file with the store's id.
const STORE_NOTE: &str = "STORE";

/// The place where recovery cut the log.
pub type Cut = crate::format::CutRecord;

/// The result of recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The store's id.
    pub store: StoreId,
    /// Whether the store has just been created.
    pub is_new: bool,
    /// Number of segment files.
    pub segments: u64,
    /// Number of accepted batches.
    pub batches: u64,
    /// Number of records in them.
    pub records: u64,
    /// Number of the last batch.
    pub last_batch: u64,
    /// The highest durable mark in any batch.
    pub durable_mark: u64,
    /// Everything that could not be accepted as it is, in the order of places.
    pub findings: Vec<Finding>,
    /// The place where the log was cut, if it was.
    pub cut: Option<Cut>,
    /// Number of batches that are lost together with their tables.
    pub lost_batches: u64,
    /// The number of those since all groups were last named. They may have contained a group that is not known at all. See
    /// [`crate::SegmentLog::settle_groups`].
    pub unsettled_batches: u64,
    /// Groups that have lost records. They must neither vote nor acknowledge until they are repaired.
    pub quarantined: Vec<(GroupId, Vec<LostRecord>)>,
}

/// Called with each batch and its verdict, in the order of places.
pub(crate) type Observer<'a> = &'a mut dyn FnMut(&BatchHeader, &BatchBody, Verdict);

/// Reads the log without changing anything. `None` = there is no store yet. It needs no key. With one, entries are also
/// authenticated, and a log that has another key or none is refused.
pub(crate) fn read(
    disk: &dyn Disk,
    options: &LogOptions,
    key: Option<&Key>,
    observe: Observer<'_>,
) -> Result<Option<(StoreId, Walked)>, LogError> {
    let files = disk.segments()?;
    let noted = disk.read_note(STORE_NOTE)?.as_deref().and_then(parse_note);
    let store = match (noted, files.is_empty()) {
        (Some(store), _) => store,
        (None, true) => return Ok(None),
        (None, false) => match walk::first_store(disk, &files)? {
            Some(store) => store,
            // The process crashed while it was creating the store: only its first segment exists.
            None if walk::is_unbegun(disk, &files)? => return Ok(None),
            None => options.store.unwrap_or_else(|| StoreId(rand::random())),
        },
    };
    let cipher = key.map(|key| PayloadCipher::new(key, store));
    let walked = Walk::new(disk, &files, store, options, cipher.as_ref(), observe)?.run()?;
    if key.is_some() && walked.batches > 0 && !walked.has_key {
        let why = if walked.is_encrypted {
            "the log is encrypted with another key"
        } else {
            "the log is not encrypted"
        };
        return Err(LogError::wrong_key(why));
    }
    Ok(Some((store, walked)))
}

fn parse_note(content: &[u8]) -> Option<StoreId> {
    StoreId::parse(std::str::from_utf8(content).ok()?.trim())
}

/// Decides whether the log may be used, from what recovery has found and before anything is changed; `None` = there is no store
/// yet. Its reason for a refusal becomes [`LogError::Refused`].
pub type Vet<'a> = &'a mut dyn FnMut(Option<&RecoveryReport>) -> Result<(), String>;

/// Runs recovery, asks `vet`, repairs everything that needs no peer, and prepares the committer. Drives the log itself until every
/// vote is in two places again and, after a cut, the new segment is durable.
pub(crate) fn open(
    disk: Box<dyn Disk>,
    options: LogOptions,
    key: Option<&Key>,
    vet: Vet<'_>,
) -> Result<(Arc<Shared>, Committer, RecoveryReport), LogError> {
    options.validate()?;
    let disk: Arc<dyn Disk> = Arc::from(disk);
    let found = read(&*disk, &options, key, &mut |_, _, _| {})?;
    if key.is_none() && found.as_ref().is_some_and(|(_, walked)| walked.is_encrypted) {
        return Err(LogError::no_key());
    }
    vet(found.as_ref().map(|(store, walked)| walked.report(*store)).as_ref()).map_err(LogError::Refused)?;
    let (store, walked, is_new) = match found {
        Some((store, walked)) => (store, walked, false),
        None => {
            let store = options.store.unwrap_or_else(|| StoreId(rand::random()));
            (store, Walked::nothing(), true)
        }
    };
    let note = disk.read_note(STORE_NOTE)?;
    let is_noted = note.as_deref().and_then(parse_note) == Some(store);
    let mut report = walked.report(store);
    report.is_new = is_new;
    let (shared, committer) = write(&disk, options, key, (store, is_noted), walked).map_err(of_writing)?;
    {
        let state = shared.lock();
        let damaged = state.groups.iter().filter(|(_, log)| log.is_damaged()).map(|(group, _)| group);
        let reported = report.quarantined.iter().map(|(group, _)| group);
        assert!(damaged.eq(reported), "what is lost was not reported: {:?}", report.quarantined);
    }
    Ok((shared, committer, report))
}

/// Writes everything that must be durable before the log may be used.
fn write(
    disk: &Arc<dyn Disk>,
    options: LogOptions,
    key: Option<&Key>,
    (store, is_noted): (StoreId, bool),
    walked: Walked,
) -> Result<(Arc<Shared>, Committer), LogError> {
    let (shared, mut committer) = start(Arc::clone(disk), options, key, store, walked)?;
    // Only after a segment exists: a note without any segment means that the segments are lost.
    if !is_noted {
        disk.write_note(STORE_NOTE, format!("{store}\n").as_bytes())?;
    }
    settle(&shared, &mut committer)?;
    keep_reserve(&*shared.disk, &shared.options)?;
    Ok((shared, committer))
}

/// What an error means while recovery writes. A full disk has lost nothing: only what is new needs room.
fn of_writing(error: LogError) -> LogError {
    match error {
        LogError::Disk(error) if !matches!(error, DiskError::Full { .. }) => not_durable(error),
        other => other,
    }
}

/// A write or an fsync has failed, so the log has failed (G9). The system reports such an error once. The next opening would find in its
/// memory what the disk has lost, and vouch for it. Only a shortage and a missing permission say nothing about the disk.
fn not_durable(error: DiskError) -> LogError {
    let error = error.of_housekeeping();
    if error.is_shortage() { LogError::Disk(error) } else { LogError::Failed(error) }
}

/// Puts the files in order, and makes the committer that continues at the log's end.
fn start(
    disk: Arc<dyn Disk>,
    options: LogOptions,
    key: Option<&Key>,
    store: StoreId,
    mut walked: Walked,
) -> Result<(Arc<Shared>, Committer), LogError> {
    for segment in &walked.sync {
        disk.sync(*segment).map_err(not_durable)?;
    }
    for segment in &walked.discard {
        disk.remove(*segment)?;
    }
    let (segment, block, blocks) = go_on(&*disk, &options, &mut walked)?;
    let mut live: BTreeMap<u32, u64> = walked.kept.iter().map(|segment| (*segment, 0)).collect();
    live.entry(segment).or_default();
    for log in walked.groups.values() {
        for (segment, count) in log.used() {
            *live.entry(segment).or_default() += count;
        }
    }
    // The process may have crashed after it had stated that a segment is not needed, but before it had removed the segment.
    let oldest = walked.oldest.unwrap_or(segment);
    let leftover: Vec<u32> = live
        .iter()
        .take_while(|(number, live)| **number < oldest && **live == 0)
        .map(|(number, _)| *number)
        .collect();
    live.retain(|number, _| !leftover.contains(number));
    let newest = live.last_key_value().map(|(number, _)| *number);
    assert!(newest == Some(segment), "the log goes on in segment {segment}, but {newest:?} is kept");
    assert!(block < blocks, "the log goes on at block {block} of segment {segment}, which has {blocks}");
    let spare = walked.spare;
    assert!(
        spare.is_none_or(|spare| spare.checked_sub(1) == newest),
        "segment {spare:?} cannot follow {segment}"
    );
    // A new segment repeats everything anyway.
    let (votes_to_repeat, votes) = if block > 0 { votes_to_repeat(&walked) } else { Default::default() };
    // The log must state what this recovery has found before anything is written that could look like proof of the contrary. A new
    // segment begins with these statements anyway.
    let to_state = if block > 0 { statements(&walked) } else { Vec::new() };
    let cuts_repeated = walked.cuts.is_empty() || (block > 0 && walked.cuts_repeated_in == Some(segment));
    let void = walked.cuts.iter().map(|cut| (cut.segment, cut.block)).collect();
    let head = Head {
        segment,
        block,
        segment_blocks: blocks,
        last_number: walked.last_number,
        last_crc: walked.last_crc,
    };
    let start = Start {
        head,
        allowed: walked.window.unwrap_or(Window { batches: 1, blocks: u32::MAX }),
        written: walked.groups.iter().map(|(group, log)| (*group, log.checkpoint())).collect(),
        cuts_repeated,
        is_repeated: block > 0 && cuts_repeated && votes_to_repeat.is_empty() && votes.is_empty(),
        cuts: walked.cuts,
        oldest,
        doubt: walked.doubt,
        stated_mark: walked.stated_mark,
        last_is_idle: walked.last_is_idle,
        votes_to_repeat,
    };
    let segments = Segments {
        live,
        void,
        spare: walked.spare,
        full: false,
        shortage: None,
        room_blocks: blocks - block,
    };
    // After this, writes need not open any file.
    for segment in walked.spare.into_iter().chain([segment]) {
        disk.make_ready(segment)?;
    }
    let tampered: Vec<(GroupId, u64)> =
        walked.groups.iter().flat_map(|(group, log)| log.tampered().map(|index| (*group, index))).collect();
    let mut state = State::new(walked.groups, segments);
    state.doubt = walked.doubt;
    state.durable_batch = walked.last_number;
    state.queue.extend(to_state);
    state.votes = votes;
    let shared = Arc::new(Shared {
        disk,
        options,
        store,
        cipher: key.map(|key| PayloadCipher::new(key, store)),
        state: Mutex::new(state),
        jobs: Mutex::new(Jobs { remove: leftover.into(), ..Jobs::default() }),
        jobs_changed: Condvar::new(),
        hooks: Mutex::new(Vec::new()),
        rot_hooks: Mutex::new(Vec::new()),
        told: Told::default(),
    });
    tampered.into_iter().for_each(|(group, index)| shared.report_tampering(group, index));
    shared.tell(&shared.lock());
    let committer = Committer::new(Arc::clone(&shared), start);
    if walked.spare.is_none() && block > 0 {
        committer.request_spare();
    }
    Ok((shared, committer))
}

/// The place of the next batch: segment, block, and the segment's length in blocks.
fn go_on(disk: &dyn Disk, options: &LogOptions, walked: &mut Walked) -> Result<(u32, u32, u32), LogError> {
    let segment = match walked.resume {
        Resume::InPlace { segment, block, segment_blocks } => return Ok((segment, block, segment_blocks)),
        Resume::NewSegment { segment } => segment,
    };
    match (disk.create(segment, options.segment_bytes), walked.cut) {
        (Ok(()), _) => Ok((segment, 0, options.segment_blocks())),
        (Err(DiskError::Full { .. }), Some(cut)) if !walked.ends_in_rot() => {
            tracing::warn!(
                segment = cut.segment,
                block = cut.block,
                "no room for a new segment: the interrupted write is wiped and the log goes on in its place"
            );
            let blocks = wipe(disk, &cut)?;
            walked.cuts.retain(|other| *other != cut);
            // Votes behind the cut were found there, and are gone now: all are written again.
            let votes = walked.groups.iter().filter(|(_, log)| !log.vote_lost);
            walked.thin_votes = votes.map(|(group, _)| (*group, 0)).collect();
            Ok((cut.segment, cut.block, blocks))
        }
        // Wiping would remove the evidence by which later openings judge the damage.
        (Err(DiskError::Full { .. }), _) => from_reserve(disk, options, segment),
        (Err(error), _) => Err(LogError::Disk(error)),
    }
}

/// Length of the reserve, if segments are longer than this: space for recovery's statements, for votes and for some repairs.
const RESERVE_BYTES: u64 = 256 << 10;

/// Begins a small segment in place of the reserve. Returns the segment, its first block and its length in blocks.
fn from_reserve(disk: &dyn Disk, options: &LogOptions, segment: u32) -> Result<(u32, u32, u32), LogError> {
    if !has_reserve(disk)? {
        return Err(LogError::DiskFull);
    }
    tracing::warn!(segment, "no room for a new segment: the log goes on in its reserve");
    let bytes = RESERVE_BYTES.min(options.segment_bytes);
    disk.recycle(RESERVE, segment, bytes)?;
    Ok((segment, 0, u32::try_from(bytes / BLOCK_BYTES as u64).unwrap_or(u32::MAX)))
}

fn has_reserve(disk: &dyn Disk) -> Result<bool, LogError> {
    match disk.read_at(RESERVE, 0, &mut [0; BLOCK_BYTES]) {
        Ok(()) => Ok(true),
        Err(DiskError::NoSegment { .. }) => Ok(false),
        // The reserve contains nothing that has to be read.
        Err(error) if error.is_unreadable() => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Creates the reserve if it is missing. A full disk has none.
fn keep_reserve(disk: &dyn Disk, options: &LogOptions) -> Result<(), LogError> {
    if has_reserve(disk)? {
        return Ok(());
    }
    match disk.create(RESERVE, RESERVE_BYTES.min(options.segment_bytes)) {
        Ok(()) | Err(DiskError::Full { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Writes zeros from a cut to the end of its segment, durably. If that is interrupted, the next recovery finds another interrupted
/// write. Returns the length of the segment in blocks.
fn wipe(disk: &dyn Disk, cut: &Cut) -> Result<u32, LogError> {
    const WIPE_BYTES: u64 = 1 << 20;
    let file = disk.segments()?.into_iter().find(|file| file.number == cut.segment);
    let file = file.ok_or(DiskError::NoSegment { segment: cut.segment })?;
    let mut offset = u64::from(cut.block) * BLOCK_BYTES as u64;
    while offset < file.bytes {
        let bytes = usize::try_from((file.bytes - offset).min(WIPE_BYTES)).unwrap_or(BLOCK_BYTES);
        let mut buffer = AlignedBuffer::with_capacity(bytes);
        buffer.set_len(bytes);
        disk.submit(SegmentWrite { token: 0, segment: cut.segment, offset, buffer })?;
        let mut done = Vec::new();
        while done.is_empty() {
            disk.completions(Wait::Forever, &mut done)?;
        }
        for completion in done {
            completion.result.map_err(LogError::Failed)?;
        }
        offset += bytes as u64;
    }
    Ok(scan::file_blocks(&file))
}

/// The findings that the log does not state yet.
fn statements(walked: &Walked) -> Vec<Work> {
    let (groups, doubt) = &walked.unstated;
    let tails = groups.iter().map(|group| Work::State {
        group: *group,
        tail_unknown: true,
        suspects_vote: false,
        done: None,
    });
    tails.chain(doubt.then_some(Work::Doubt { batches: walked.doubt, done: None })).collect()
}

/// The votes that the current segment has only once, and those that it does not have at all, which are written like new ones.
fn votes_to_repeat(walked: &Walked) -> (Vec<VoteWork>, VecDeque<VoteWork>) {
    let work = |group: &GroupId| {
        let vote = &walked.groups.get(group)?.vote;
        Some(VoteWork { group: *group, sequence: vote.sequence, bytes: vote.bytes.clone()?, done: None })
    };
    let with = |copies: u32| walked.thin_votes.iter().filter(move |(_, found)| *found == copies);
    (
        with(1).filter_map(|(group, _)| work(group)).collect(),
        with(0).filter_map(|(group, _)| work(group)).collect(),
    )
}

/// Drives the log until nothing is left to write.
fn settle(shared: &Shared, committer: &mut Committer) -> Result<(), LogError> {
    while !committer.is_settled() {
        committer.advance(0);
        if committer.has_in_flight() {
            committer.complete(Wait::Forever, || 0);
        } else if !housekeeper::run_one(shared) || shared.lock().segments.full {
            break;
        }
    }
    let (failure, shortage) = {
        let state = shared.lock();
        (state.failure.clone(), state.segments.shortage.clone())
    };
    match (failure, shortage) {
        (Some(failure), _) => Err(failure),
        (None, _) if committer.is_settled() => Ok(()),
        (None, Some(message)) => Err(LogError::Disk(DiskError::NoResources {
            operation: "make the next segment of",
            subject: "the log".to_owned(),
            message,
        })),
        (None, None) => Err(LogError::DiskFull),
    }
}
