//! Rot: durable bits of a simulated disk that flip; and what the bits say, where the witness must not believe the log.
//!
//! Invariants: at most one bit of a batch flips at a time, so that one fault never destroys both identity and payload. The header
//! and table of the last batches are spared as long as no later batch confirms them (several may be written at the same time),
//! because damage to them cannot be told from an interrupted write (the stated residue of G8). The seed chooses the bit.

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tercet_replica::raft::codec::decode_vote;
use tercet_storage::disk::{Disk as _, SimDisk};
use tercet_storage::format::{
    BLOCK_BYTES, BatchHeader, CheckpointState, HEADER_BYTES, Kind, Row, RowState, read_batch,
};

/// How many of 100 flips hit one of the last batches.
const NEAR_THE_END: u32 = 40;
/// How many batches at the end count as the last ones.
const LAST: usize = 4;

/// A batch and its position.
struct Placed {
    segment: u32,
    offset: usize,
    header: BatchHeader,
    bytes: Bytes,
}

impl Placed {
    /// The records whose identity can be read, and whether they are intact.
    fn rows(&self) -> Vec<(Row, RowState)> {
        read_batch(&self.header, &self.bytes).rows.unwrap_or_default()
    }
}

/// Which part of the log may be hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// All of it.
    Everything,
    /// The part that the scrubber reads: segments that are no longer written to.
    Sealed,
}

/// Flips one bit and returns its position. None: no bit may be hit.
pub fn flip(disk: &SimDisk, rng: &mut SmallRng, reach: Reach) -> Option<String> {
    let mut batches = batches(disk, 0);
    let newest = batches.iter().max_by_key(|placed| placed.header.number)?;
    let (confirmed, present) = (newest.header.durable_mark, newest.segment);
    if reach == Reach::Sealed {
        batches.retain(|placed| placed.segment < present);
    }
    let tail = batches.len().saturating_sub(LAST);
    let from = if reach == Reach::Everything && rng.random_range(0..100) < NEAR_THE_END { tail } else { 0 };
    let chosen = batches[from..].choose(rng)?;
    let table = HEADER_BYTES + chosen.header.table_bytes() as usize;
    let content = usize::try_from(chosen.header.content_bytes()).ok()?;
    let (part, range) = match rng.random_range(0..10_u32) {
        0..2 => ("header", 0..HEADER_BYTES),
        2..5 => ("table", HEADER_BYTES..table),
        _ => ("payload", table..content),
    };
    if range.is_empty() || (chosen.header.number > confirmed && part != "payload") {
        return None;
    }
    let (at, bit) = (rng.random_range(range), rng.random_range(0..8_u32));
    disk.damage(chosen.segment, |bytes| {
        if let Some(byte) = bytes.get_mut(chosen.offset + at) {
            *byte ^= 1 << bit;
        }
    });
    let (segment, number) = (chosen.segment, chosen.header.number);
    Some(format!("bit {bit} of byte {at} of batch {number} in segment {segment} ({part})"))
}

/// Flips one bit in the payload of the newest copy of a group's entry, and returns its position. None: no copy has a payload.
pub fn flip_entry(disk: &SimDisk, (group, index): (u32, u64), rng: &mut SmallRng) -> Option<String> {
    let is_it = |row: &Row| {
        let is_entry = matches!(row.kind, Kind::Entry | Kind::Repair);
        is_entry && (row.group, row.index) == (group, index) && row.length > 0
    };
    let (placed, row) = batches(disk, 0).into_iter().rev().find_map(|placed| {
        let row = placed.rows().into_iter().map(|(row, _)| row).find(is_it)?;
        Some((placed, row))
    })?;
    let at = placed.offset + row.offset as usize + rng.random_range(0..row.length as usize);
    disk.damage(placed.segment, |bytes| {
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= 1 << rng.random_range(0..8_u32);
        }
    });
    Some(format!("entry {index} of group {group} in batch {}", placed.header.number))
}

/// The number of durable batches that hold a vote of a group in this term, or in a later one, intact. Counts up to two.
pub fn vote_copies(disk: &SimDisk, group: u32, term: u64) -> usize {
    let is_it = |vote: &[u8]| decode_vote(vote).is_ok_and(|vote| vote.leader_id.term >= term);
    let holds = |placed: &&Placed| {
        let is_intact = |(row, state): &(Row, RowState)| row.group == group && *state == RowState::Intact;
        placed.rows().iter().filter(|row| is_intact(row)).any(|(row, _)| {
            let from = row.offset as usize;
            let payload = &placed.bytes[from..from + row.length as usize];
            match row.kind {
                Kind::Vote => is_it(payload),
                Kind::Checkpoint => CheckpointState::decode(payload)
                    .and_then(|state| state.vote)
                    .is_some_and(|vote| is_it(&vote)),
                _ => false,
            }
        })
    };
    // The last segments are enough: each begins with the votes.
    let segments = disk.segments().unwrap_or_default();
    let newest = segments.iter().map(|segment| segment.number).max().unwrap_or(0);
    batches(disk, newest.saturating_sub(2)).iter().rev().filter(holds).take(2).count()
}

/// All batches whose header can be read, from this segment on.
fn batches(disk: &SimDisk, from: u32) -> Vec<Placed> {
    let mut found = Vec::new();
    for file in disk.segments().unwrap_or_default().into_iter().filter(|file| file.number >= from) {
        let image = Bytes::from(disk.image(file.number).unwrap_or_default());
        let mut offset = 0;
        while let Some(block) = image.get(offset..offset + BLOCK_BYTES) {
            let header = BatchHeader::decode(block).ok();
            let header = header.filter(|header| {
                header.segment == file.number && header.block as usize * BLOCK_BYTES == offset
            });
            let length = header.as_ref().map_or(1, |header| header.blocks.max(1)) as usize * BLOCK_BYTES;
            if let Some(header) = header.filter(|_| offset + length <= image.len()) {
                let bytes = image.slice(offset..offset + length);
                found.push(Placed { segment: file.number, offset, header, bytes });
            }
            offset += length;
        }
    }
    found
}
