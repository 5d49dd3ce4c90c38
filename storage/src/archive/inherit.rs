//! Gives a restored cluster the units of its original without decoding their blocks. Only a unit's two heads name its cluster.
//!
//! Invariants: a unit keeps its id, its length and its blocks; a block that cannot be read becomes a hole, and never other records.

use std::io;
use std::sync::Arc;

use super::builder::UnitBuilder;
use super::error::{ArchiveError, UnitError};
use super::head::{Head, Start};
use super::head_file::HeadFile;
use super::source::Source;
use super::store::Archive;
use super::stores::Object;
use super::types::{Cluster, Codec, Limits, TermSpan, UnitId};

/// The bytes in which a unit of one cluster differs from the same unit of another: its two ends.
struct Ends {
    head: Head,
    /// Each with its offset.
    parts: [(u64, Vec<u8>); 2],
}

impl Ends {
    fn of(unit: &(impl Source + ?Sized), cluster: Cluster) -> Result<Self, UnitError> {
        let mut head = Head::read(unit)?;
        head.check_front(unit)?;
        head.start.cluster = cluster;
        if head.unit_bytes() != unit.size()? {
            return Err(UnitError::Head);
        }
        let back = head.encode();
        let parts = [(0, head.start.front().to_vec()), (head.unit_bytes() - back.len() as u64, back)];
        Ok(Self { head, parts })
    }

    /// Changes the bytes that were read at `offset`.
    fn patch(&self, offset: u64, read: &mut [u8]) {
        let within = |distance: u64| usize::try_from(distance).unwrap_or(usize::MAX);
        for (begins, part) in &self.parts {
            let part = part.iter().skip(within(offset.saturating_sub(*begins)));
            let read = read.iter_mut().skip(within(begins.saturating_sub(offset)));
            read.zip(part).for_each(|(byte, new)| *byte = *new);
        }
    }
}

/// Makes a unit in memory one of this cluster.
pub fn inherit(unit: &mut [u8], cluster: Cluster) -> Result<Head, UnitError> {
    let ends = Ends::of(unit, cluster)?;
    ends.patch(0, unit);
    Ok(ends.head)
}

struct Inherited {
    object: Object,
    ends: Ends,
}

impl Source for Inherited {
    fn size(&self) -> io::Result<u64> {
        self.object.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.object.read_at(offset, into).map(|()| self.ends.patch(offset, into))
    }
}

/// Shows a unit in a store as one of this cluster.
pub fn inherited(object: Object, cluster: Cluster) -> io::Result<Object> {
    match Ends::of(&*object, cluster) {
        Ok(ends) => Ok(Arc::new(Inherited { object, ends })),
        Err(UnitError::Io(error)) => Err(error),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

/// Makes a unit of what is intact in `damaged`, which may be nothing, and of holes. `terms` cover exactly its records.
pub fn with_holes(
    damaged: &[u8],
    start: Start,
    id: UnitId,
    terms: &[TermSpan],
) -> io::Result<(Vec<u8>, Head)> {
    let last = terms.last().map_or(start.first, |span| span.last);
    let head = Head::read(damaged).ok().filter(|head| head.id == id && head.start.first == start.first);
    let blocks = match &head {
        Some(head) => head.blocks.clone(),
        None if Start::read(damaged).is_ok_and(|found| found.front() == start.front()) => {
            start.walk(damaged, last).unwrap_or_default()
        }
        None => Vec::new(),
    };
    let mut builder = UnitBuilder::new(Vec::new(), start, Codec::Zstd, Limits::default().block_bytes)?;
    let fill = |builder: &mut UnitBuilder<_>, end: u64| {
        terms.iter().try_for_each(|span| {
            let (first, end) = (builder.next_index(), end.min(span.last + 1));
            if first < end { builder.push_hole(TermSpan { first, last: end - 1, ..*span }) } else { Ok(()) }
        })
    };
    for block in &blocks {
        let Ok(records) = block.read(damaged) else { continue };
        fill(&mut builder, block.first)?;
        records.iter().try_for_each(|record| builder.push(record))?;
    }
    fill(&mut builder, last + 1)?;
    let payload_bytes = head.map_or(builder.payload_bytes(), |head| head.payload_bytes);
    builder.finish_as(id, payload_bytes)
}

impl Archive {
    /// Takes the next unit of a group as an offloaded one, which some store of the original cluster holds.
    pub fn inherit_head(&self, mut head: Head, ended_us: i64) -> Result<(), ArchiveError> {
        head.start.cluster = self.claimed()?;
        self.install_head(&HeadFile { head, others: Vec::new(), ended_us }, None).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::verify_unit;
    use crate::types::LogRecord;

    fn unit(cluster: u8) -> (Vec<u8>, Head) {
        let (cluster, previous) = (Cluster([cluster; 16]), UnitId::NONE);
        let start = Start { cluster, group: 0, first: 0, previous, origin: None };
        let mut builder = UnitBuilder::new(Vec::new(), start, Codec::Plain, 200).unwrap();
        for index in 0..40 {
            let payload = format!("payload {index:40}").into();
            builder.push(&LogRecord { index, term: 1 + index / 15, leader: 1, tag: 1, payload }).unwrap();
        }
        builder.finish().unwrap()
    }

    #[test]
    fn an_inherited_unit_has_the_bytes_that_its_new_cluster_would_write() {
        let ((mut bytes, _), (expected, head)) = (unit(1), unit(2));
        let object = inherited(Arc::new(bytes.clone()), head.start.cluster).unwrap();
        for (at, expected) in (0..).step_by(7).zip(expected.chunks(7)) {
            let mut read = vec![0; expected.len()];
            object.read_at(at, &mut read).unwrap();
            assert_eq!(read, expected, "at {at}");
        }
        assert_eq!(inherit(&mut bytes, head.start.cluster).unwrap(), head);
        assert_eq!(bytes, expected);
    }

    #[test]
    fn only_the_damaged_blocks_become_holes() {
        let (whole, head) = unit(1);
        let lost = &head.blocks[3];
        let mut flipped = whole.clone();
        flipped[usize::try_from(lost.end()).unwrap() - 1] ^= 1;
        let headless = &flipped[..flipped.len() - 1];
        for (damaged, expected) in
            [(&flipped[..], lost.first..=lost.last), (headless, lost.first..=lost.last), (&[], 0..=39)]
        {
            let (bytes, _) = with_holes(damaged, head.start.clone(), head.id, &head.terms).unwrap();
            let made = verify_unit(&bytes).unwrap();
            assert_eq!((made.id, &made.terms), (head.id, &head.terms));
            assert!(made.holes().into_iter().flatten().eq(expected));
        }
    }
}
