//! The bytes of the two small files: a group's `TERMS`, and `OWNER`. Pure.
//!
//! `TERMS` is a list of frames, each with its own CRC: the first holds record 0, and every other one a unit's range, id and terms.
//! A new unit appends one frame. Invariant: whatever happens to the file, what is decoded is a prefix of what was written.

use super::block::{decode_origin, put_record};
use super::catalog::{Catalog, Unit};
use super::head::{decode_terms, put_terms};
use super::types::{Cluster, UnitId, length, short_digest};
use crate::format::NUMBER_LIMIT;
use crate::format::le::{u32_at, u64_at};
use crate::types::{GroupId, LogRecord, StoreId};

const MAGIC: &[u8; 12] = b"TERCETTM\x01\0\0\0";
/// The first frame up to record 0: the magic with the version, the group and the owner.
const FIRST_BYTES: usize = 32;
/// A unit's frame up to its terms.
const UNIT_BYTES: usize = 56;

fn put_frame(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    let (from, mut body) = (out.len(), Vec::new());
    fill(&mut body);
    out.extend_from_slice(&length(body.len()).to_le_bytes());
    out.extend_from_slice(&body);
    out.extend_from_slice(&crc32fast::hash(&out[from..]).to_le_bytes());
}

/// The body of the first frame, and what follows the frame.
fn take_frame(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (frame, rest) = bytes.split_at_checked((u32_at(bytes.get(..4)?, 0) as usize).checked_add(4)?)?;
    let (crc, rest) = rest.split_at_checked(4)?;
    (crc32fast::hash(frame) == u32_at(crc, 0)).then(|| (&frame[4..], rest))
}

pub(super) fn put_first(out: &mut Vec<u8>, group: GroupId, owner: &str, origin: Option<&LogRecord>) {
    put_frame(out, |body| {
        body.extend_from_slice(MAGIC);
        body.extend_from_slice(&group.to_le_bytes());
        body.extend_from_slice(&short_digest(owner.as_bytes()));
        origin.into_iter().for_each(|record| put_record(body, record));
    });
}

/// The unit is no gap.
pub(super) fn put_unit(out: &mut Vec<u8>, unit: &Unit) {
    put_frame(out, |body| {
        body.extend_from_slice(&unit.info.first.to_le_bytes());
        body.extend_from_slice(&unit.info.last.to_le_bytes());
        body.extend_from_slice(&unit.info.id.unwrap_or(UnitId::NONE).0);
        body.extend_from_slice(&unit.info.payload_bytes.to_le_bytes());
        put_terms(body, &unit.terms);
    });
}

/// The units that a `TERMS` lists, all as missing, and the length of its good part. Nothing, if it is not of this group and owner.
pub(super) fn decode(bytes: &[u8], group: GroupId, owner: Option<&str>) -> (Catalog, usize) {
    let first = take_frame(bytes).and_then(|(body, rest)| {
        let (fixed, origin) = body.split_at_checked(FIRST_BYTES)?;
        let is_own = owner.is_none_or(|owner| fixed[16..] == short_digest(owner.as_bytes()));
        (is_own && fixed.starts_with(MAGIC) && u32_at(fixed, 12) == group).then_some(())?;
        Some((decode_origin(origin)?, rest))
    });
    let Some((origin, mut rest)) = first else { return (Catalog::default(), 0) };
    let mut catalog = Catalog { units: Vec::new(), origin };
    while let Some((body, after)) = take_frame(rest)
        && let Some(unit) = decode_unit(body, group, catalog.next_index())
    {
        catalog.units.push(unit);
        rest = after;
    }
    (catalog, bytes.len() - rest.len())
}

fn decode_unit(body: &[u8], group: GroupId, first: u64) -> Option<Unit> {
    let (fixed, terms) = body.split_at_checked(UNIT_BYTES)?;
    let last = Some(u64_at(fixed, 8)).filter(|last| *last < NUMBER_LIMIT && u64_at(fixed, 0) == first)?;
    let terms = decode_terms(terms, first, last)?;
    let mut unit = Unit { terms, ..Unit::gap(group, first, last, UnitId::from_slice(&fixed[16..48])) };
    unit.info.payload_bytes = u64_at(fixed, 48);
    Some(unit)
}

pub(super) fn encode_owner(incarnation: &str, cluster: Cluster) -> String {
    let text = format!("tercet archive 1\nincarnation {incarnation}\ncluster {cluster}\n");
    format!("{text}crc {:08x}\n", crc32fast::hash(text.as_bytes()))
}

pub(super) fn decode_owner(bytes: &[u8]) -> Option<(String, Cluster)> {
    let mut lines = str::from_utf8(bytes).ok()?.lines().skip(1);
    let incarnation = lines.next()?.strip_prefix("incarnation ")?;
    let cluster = Cluster(StoreId::parse(lines.next()?.strip_prefix("cluster ")?)?.0);
    (encode_owner(incarnation, cluster).as_bytes() == bytes).then(|| (incarnation.to_owned(), cluster))
}
