//! The bytes of `FIRST-LAST.head`, the file that stays of an offloaded unit. Pure.
//!
//! ```text
//! | magic | the time of the unit's end | length, back head | length, back head | ... | CRC |
//! ```
//!
//! Each back head is that of an object which was read back. Objects of one unit may differ in their bytes, as units of two nodes do.
//!
//! Invariant: a decoded file has at least one head, all its heads state the same unit, and none has a hole.

use super::error::UnitError;
use super::head::Head;
use super::source::Source;
use super::types::length;
use crate::format::le::u32_at;

const MAGIC: &[u8; 12] = b"TERCETHD\x01\0\0\0";
/// A longer file is not read.
const LIMIT_BYTES: u64 = 256 << 20;

/// What stays of an offloaded unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadFile {
    /// The head of the object in the first store.
    pub head: Head,
    /// Those of the other stores, in their order.
    pub others: Vec<Head>,
    /// When the unit's last record was proposed, in microseconds since 1970.
    pub ended_us: i64,
}

impl HeadFile {
    /// Reads and checks the whole file.
    pub fn read(source: &(impl Source + ?Sized)) -> Result<Self, UnitError> {
        let size = Some(source.size()?).filter(|size| *size <= LIMIT_BYTES);
        let mut bytes = vec![0; size.and_then(|size| usize::try_from(size).ok()).ok_or(UnitError::Head)?];
        source.read_at(0, &mut bytes)?;
        Self::decode(&bytes).ok_or(UnitError::Head)
    }

    pub(super) fn heads(&self) -> impl Iterator<Item = &Head> {
        std::iter::once(&self.head).chain(&self.others)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk()?;
        let content =
            content.strip_prefix(MAGIC).filter(|_| crc32fast::hash(content).to_le_bytes() == *crc)?;
        let (time, mut rest) = content.split_first_chunk()?;
        let mut heads = Vec::new();
        while !rest.is_empty() {
            let (back, later) = rest.get(4..)?.split_at_checked(u32_at(rest, 0) as usize)?;
            heads.push(Head::decode_alone(back).filter(|head| head.holes().is_empty())?);
            rest = later;
        }
        let mut heads = heads.into_iter();
        let file = Self { head: heads.next()?, others: heads.collect(), ended_us: i64::from_le_bytes(*time) };
        let place = |head: &Head| (head.start.front(), head.last, head.id);
        file.others.iter().all(|other| place(other) == place(&file.head)).then_some(file)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = [MAGIC.as_slice(), &self.ended_us.to_le_bytes()].concat();
        for back in self.heads().map(Head::encode) {
            out.extend_from_slice(&length(back.len()).to_le_bytes());
            out.extend_from_slice(&back);
        }
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out
    }
}
