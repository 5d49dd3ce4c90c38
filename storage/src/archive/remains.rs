//! Collects the intact blocks of a unit whose objects are damaged, truncated or missing, before a repair gives up the other records.
//!
//! Invariants: there is no result unless every store has answered, and at least one of them has held the unit; a block counts only if
//! its checksum is right and its records have the terms that the archive knows.

use std::collections::BTreeMap;

use super::block::Block;
use super::catalog::Unit;
use super::error::ArchiveError;
use super::head::{Head, Start};
use super::head_file::HeadFile;
use super::store::Archive;
use crate::types::{GroupId, LogRecord};

/// The blocks of one unit that are intact in some store.
pub struct Remains {
    objects: Vec<DamagedObject>,
}

struct DamagedObject {
    bytes: Vec<u8>,
    /// The intact blocks, by the index of their last record.
    blocks: BTreeMap<u64, Block>,
}

impl DamagedObject {
    /// Looks for blocks where either of the object's heads, or the node's head file, says that they are.
    fn scan(bytes: Vec<u8>, unit: &Unit, head_file: Option<&HeadFile>) -> Self {
        let mut candidates = Head::read(&bytes)
            .map(|head| head.blocks)
            .or_else(|_| Start::read(&bytes)?.walk(&bytes, unit.info.last))
            .unwrap_or_default();
        candidates.extend(head_file.into_iter().flat_map(HeadFile::heads).flat_map(|head| &head.blocks));
        candidates.sort_by_key(|block| block.offset);
        candidates.dedup();
        candidates.retain(|block| {
            block.read(&bytes).is_ok_and(|records| records.iter().all(|record| unit.may_hold(record)))
        });
        Self { bytes, blocks: candidates.into_iter().map(|block| (block.last, block)).collect() }
    }

    /// The first intact block that ends at or after this record.
    fn block_from(&self, index: u64) -> Option<&Block> {
        self.blocks.range(index..).next().map(|(_, block)| block)
    }
}

impl Remains {
    /// The records from `index` to the end of their block. `None`: no store has that record.
    pub fn read(&self, index: u64) -> Option<Vec<LogRecord>> {
        let mut records = self.objects.iter().find_map(|object| {
            object.block_from(index).filter(|block| block.first <= index)?.read(&object.bytes).ok()
        })?;
        records.retain(|record| record.index >= index);
        Some(records)
    }

    /// The first record from `index` on that some store has.
    pub fn next_intact(&self, index: u64) -> Option<u64> {
        self.objects.iter().filter_map(|object| Some(object.block_from(index)?.first.max(index))).min()
    }
}

impl Archive {
    /// Downloads what the stores still have of the unit with this record. It blocks, and keeps the objects in memory.
    pub fn remains(&self, group: GroupId, index: u64) -> Result<Remains, ArchiveError> {
        let unit = self.stored_unit(group, index)?;
        let head_file = self.head_file(group, index);
        let unavailable = |why| ArchiveError::Away { group, index, why };
        let mut objects = Vec::new();
        for store in self.attached() {
            let found = store.read_damaged(&unit.info);
            let found = found.map_err(|error| unavailable(format!("{}: {error}", store.name())))?;
            objects
                .extend(found.into_iter().map(|bytes| DamagedObject::scan(bytes, &unit, head_file.as_ref())));
        }
        if objects.is_empty() {
            let why =
                "no backup in these stores has ever held its unit; give --offload the store that it went to";
            return Err(unavailable(why.to_owned()));
        }
        Ok(Remains { objects })
    }
}
