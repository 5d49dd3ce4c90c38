//! Reads entries: recent ones from memory, others from the segments, with their CRC checked, and decrypted if the log has a key.
//!
//! Invariant: no lock is held while the disk is read. Meanwhile a segment may be recycled. So bytes that do not match count as
//! damaged only if the entry is still at the same place. Then the entry counts as lost from that moment on.

use std::ops::Range;

use bytes::Bytes;

use super::group::{Form, GroupLog, Place, Slot};
use super::payloads::{EntryId, PayloadCipher};
use super::shared::{Shared, State};
use crate::disk::Disk;
use crate::error::LogError;
use crate::types::{GroupId, LogRecord};

/// Number of entries whose bytes are counted before other threads get their turn.
const COUNTED_AT_ONCE: u64 = 1 << 16;

/// An entry that was found: its bytes, or their place.
enum Found {
    Here(LogRecord),
    There { index: u64, term: u64, leader: u64, slot: Slot },
}

/// Index, term, leader and place of an entry.
type Located = (u64, u64, u64, Slot);

/// Reads of adjacent entries are merged up to this size.
const MERGE_BYTES: usize = 1 << 20;

/// The result of a read that does not skip what is purged.
pub(super) enum Unpurged {
    Records(Vec<LogRecord>),
    /// The range begins with a purged entry. This is the index after the purge point.
    BeginsAt(u64),
}

/// See [`super::SegmentLog::read`]. Purged entries are skipped.
pub(crate) fn read(
    shared: &Shared,
    group: GroupId,
    mut range: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<LogRecord>, LogError> {
    loop {
        match read_unpurged(shared, group, range.clone(), max_bytes)? {
            Unpurged::Records(records) => return Ok(records),
            Unpurged::BeginsAt(first) => range.start = first,
        }
    }
}

pub(super) fn read_unpurged(
    shared: &Shared,
    group: GroupId,
    range: Range<u64>,
    max_bytes: usize,
) -> Result<Unpurged, LogError> {
    let mut tries = 0;
    loop {
        let found = {
            let state = shared.lock();
            let purged = state.groups.get(&group).and_then(|log| log.purged);
            if let Some(purged) = purged.filter(|purged| range.start <= purged.index) {
                return Ok(Unpurged::BeginsAt(purged.index + 1));
            }
            find(&state, group, range.clone(), max_bytes)?
        };
        match load(&*shared.disk, shared.cipher.as_ref(), group, found) {
            Ok(records) => return Ok(Unpurged::Records(records)),
            Err(misread) => {
                tries += 1;
                if is_still_there(shared, group, &misread) || tries > 8 {
                    return Err(misread.error);
                }
            }
        }
    }
}

/// Reads one entry from memory or disk. `None` = it is lost, or the log does not hold it.
pub(crate) fn read_one(shared: &Shared, group: GroupId, index: u64) -> Result<Option<LogRecord>, LogError> {
    let mut tries = 0;
    loop {
        let found = {
            let state = shared.lock();
            let Some(log) = state.groups.get(&group) else { return Ok(None) };
            match (log.recent(index), log.slot(index), log.term_and_leader(index)) {
                (Some(record), _, _) => Found::Here(record.clone()),
                (None, Some(slot), Some((term, leader))) if slot.place == Place::Disk => {
                    Found::There { index, term, leader, slot }
                }
                _ => return Ok(None),
            }
        };
        match load(&*shared.disk, shared.cipher.as_ref(), group, vec![found]) {
            Ok(records) => return Ok(records.into_iter().next()),
            Err(misread) => {
                tries += 1;
                if is_still_there(shared, group, &misread) || tries > 8 {
                    let is_rot = matches!(misread.error, LogError::Rot { .. });
                    return if is_rot { Ok(None) } else { Err(misread.error) };
                }
            }
        }
    }
}

/// Reads one entry of a log that nobody has open. `None` = it is lost, or the log does not hold it.
pub(super) fn read_closed(
    disk: &dyn Disk,
    cipher: Option<&PayloadCipher>,
    group: GroupId,
    log: &GroupLog,
    index: u64,
) -> Result<Option<LogRecord>, LogError> {
    let slot = log.slot(index).filter(Slot::is_on_disk);
    let Some((slot, (term, leader))) = slot.zip(log.term_and_leader(index)) else { return Ok(None) };
    match load(disk, cipher, group, vec![Found::There { index, term, leader, slot }]) {
        Ok(records) => Ok(records.into_iter().next()),
        Err(Misread { error: LogError::Rot { .. }, .. }) => Ok(None),
        Err(misread) => Err(misread.error),
    }
}

/// Whether the unreadable entry is still at the same place. Then its bytes are damaged, and so is the group.
fn is_still_there(shared: &Shared, group: GroupId, misread: &Misread) -> bool {
    let (is_there, is_news) = {
        let mut state = shared.lock();
        let Some(log) = state.groups.get_mut(&group) else { return false };
        let is_there = log.slot(misread.index) == Some(misread.slot);
        let is_rot = matches!(misread.error, LogError::Rot { .. });
        (is_there, is_there && is_rot && log.mark_faulty(misread.index, misread.slot, misread.form))
    };
    if is_news {
        if misread.form == Form::Tampered {
            shared.report_tampering(group, misread.index);
        }
        shared.tell_rot([group]);
    }
    is_there
}

fn find(state: &State, group: GroupId, range: Range<u64>, max_bytes: usize) -> Result<Vec<Found>, LogError> {
    let mut found = Vec::new();
    let Some(log) = state.groups.get(&group) else { return Ok(found) };
    let (first, end) = log.range();
    let mut bytes = 0_usize;
    for index in range.start.max(first)..range.end.min(end) {
        let Some(slot) = log.slot(index) else { break };
        if !found.is_empty() && bytes.saturating_add(slot.length as usize) > max_bytes {
            break;
        }
        bytes = bytes.saturating_add(slot.length as usize);
        match (log.recent(index), slot.place, log.term_and_leader(index)) {
            (Some(record), _, _) => found.push(Found::Here(record.clone())),
            (None, Place::Disk, Some((term, leader))) => {
                found.push(Found::There { index, term, leader, slot })
            }
            // The entries before the damaged one are returned.
            _ if !found.is_empty() => break,
            _ => return Err(LogError::Rot { group, index }),
        }
    }
    Ok(found)
}

struct Misread {
    index: u64,
    slot: Slot,
    /// The form that reading has shown.
    form: Form,
    error: LogError,
}

fn load(
    disk: &dyn Disk,
    cipher: Option<&PayloadCipher>,
    group: GroupId,
    found: Vec<Found>,
) -> Result<Vec<LogRecord>, Misread> {
    let mut records = Vec::with_capacity(found.len());
    let mut rest = found.into_iter().peekable();
    while let Some(next) = rest.next() {
        let (index, term, leader, slot) = match next {
            Found::Here(record) => {
                records.push(record);
                continue;
            }
            Found::There { index, term, leader, slot } => (index, term, leader, slot),
        };
        let mut run = vec![(index, term, leader, slot)];
        let mut end = slot.end();
        while let Some(Found::There { index, term, leader, slot: after }) = rest.peek()
            && after.segment == slot.segment
            && after.offset as usize >= end
            && after.end() - slot.offset as usize <= MERGE_BYTES
        {
            end = after.end();
            run.push((*index, *term, *leader, *after));
            rest.next();
        }
        load_run(disk, cipher, group, &run, end, &mut records)?;
    }
    Ok(records)
}

/// Reads adjacent entries of one segment. `end` is the end of the last one.
fn load_run(
    disk: &dyn Disk,
    cipher: Option<&PayloadCipher>,
    group: GroupId,
    run: &[Located],
    end: usize,
    records: &mut Vec<LogRecord>,
) -> Result<(), Misread> {
    let Some((index, _, _, first)) = run.first().copied() else { return Ok(()) };
    let start = first.offset as usize;
    let mut bytes = vec![0; end - start];
    match disk.read_at(first.segment, start as u64, &mut bytes) {
        Ok(()) => {}
        Err(error) if run.len() == 1 => {
            return Err(Misread {
                index,
                slot: first,
                form: first.form,
                error: unreadable(group, index, error),
            });
        }
        // The unreadable bytes may be between two entries.
        Err(_) => {
            for one in run {
                load_run(disk, cipher, group, std::slice::from_ref(one), one.3.end(), records)?;
            }
            return Ok(());
        }
    }
    for (index, term, _, slot) in run.iter().copied() {
        let stored = &mut bytes[slot.offset as usize - start..slot.end() - start];
        let (id, rot) = (EntryId { group, index, term, tag: slot.tag }, LogError::Rot { group, index });
        let (form, error) = match (cipher, slot.form) {
            _ if crc32fast::hash(stored) != slot.crc => (slot.form, rot),
            (None, Form::Plain) => continue,
            (None, form) => (form, LogError::no_key()),
            (Some(cipher), Form::Encrypted) if cipher.decrypt(id, stored) => continue,
            (Some(_), _) => (Form::Tampered, rot),
        };
        return Err(Misread { index, slot, form, error });
    }
    let bytes = Bytes::from(bytes);
    for (index, term, leader, slot) in run.iter().copied() {
        let from = slot.offset as usize - start;
        let payload = bytes.slice(from..from + slot.length as usize);
        records.push(LogRecord { index, term, leader, tag: slot.tag, payload });
    }
    Ok(())
}

fn unreadable(group: GroupId, index: u64, error: crate::disk::DiskError) -> LogError {
    if error.is_unreadable() || error.is_gone() {
        LogError::Rot { group, index }
    } else {
        LogError::Disk(error)
    }
}

/// See [`super::SegmentLog::payload_bytes`].
pub(super) fn payload_bytes(shared: &Shared, group: GroupId, range: Range<u64>) -> u64 {
    let last = shared.lock().groups.get(&group).and_then(GroupLog::last);
    let end = last.map_or(0, |last| last.index.saturating_add(1)).min(range.end);
    let (mut bytes, mut from) = (0, range.start);
    while from < end {
        // Counted in parts, because appends have to wait meanwhile.
        let upto = end.min(from.saturating_add(COUNTED_AT_ONCE));
        bytes += shared.lock().groups.get(&group).map_or(0, |log| log.payload_bytes(from..upto));
        from = upto;
    }
    bytes
}
