//! Opens a stored ledger of any release. An index that was written below level 3 is converted first ([`Conversion`]), so a tool that must not change
//! a directory gives it a copy.
//!
//! Invariants: a conversion begins only if the disk has room for all of it; it may end at any moment, and the next one goes on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_storage::index::{Index, IndexError, room_for_commit};
use tercet_storage::table::TableError;

use super::SledKeys;
use crate::ledger::{Conversion, ConversionError, Ledger, LedgerError, Unconverted};

/// The interval of the lines that tell how far a conversion is.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// What the next start may write before it measures the free space. The figure that an operator is given includes it.
const START_BYTES: u64 = 4 << 20;

/// Why an index is not converted. Nothing is lost by that.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The disk is too full.
    #[error("its migration needs {needed_bytes} bytes of free space, and {free_bytes} are free")]
    NoRoom {
        /// What the rest of the conversion needs at most.
        needed_bytes: u64,
        /// What the disk has.
        free_bytes: u64,
    },
    /// Its rows cannot be read.
    #[error(transparent)]
    Unreadable(#[from] LedgerError),
    /// A table cannot be written.
    #[error("the conversion of its index has failed: {0}")]
    Table(TableError),
    /// The index takes no commit.
    #[error("the conversion of its index has failed: {0}")]
    Commit(#[from] IndexError),
}

impl From<ConversionError> for ConvertError {
    fn from(error: ConversionError) -> Self {
        match error {
            ConversionError::Unreadable(error) => Self::Unreadable(error),
            ConversionError::Unwritten(error) => Self::Table(error),
        }
    }
}

/// The conversions that some groups of an index need.
pub struct Conversions<'k> {
    index: &'k Index,
    groups: Vec<(u32, Conversion<'k>)>,
}

impl<'k> Conversions<'k> {
    /// Finds them, and checks that the disk has room. It changes nothing. A group whose rows cannot be read is left as it is, so
    /// [`Ledger::restore`] refuses it.
    ///
    /// # Errors
    /// [`ConvertError::NoRoom`].
    pub fn plan(keys: &'k SledKeys, groups: impl IntoIterator<Item = u32>) -> Result<Self, ConvertError> {
        let begin = |group| {
            let begun = Conversion::begin(group, keys);
            Some((
                group,
                begun
                    .inspect_err(|error| tracing::warn!(group, %error, "the index cannot be converted"))
                    .ok()??,
            ))
        };
        let planned = Self { index: &keys.0, groups: groups.into_iter().filter_map(begin).collect() };
        planned.ensure_room().map(|()| planned)
    }

    fn ensure_room(&self) -> Result<(), ConvertError> {
        let Some(files) = self.index.tables().filter(|_| !self.groups.is_empty()) else { return Ok(()) };
        let sum = |of: fn(Unconverted) -> u64| self.groups.iter().map(|(_, one)| of(one.size())).sum::<u64>();
        let of_commits = room_for_commit(sum(|size| size.committed_bytes), files.options().spare_bytes);
        // Each commit and each table wants the spare space anew, while whole blocks, heads and rewritten leaves take more than their content.
        let least = sum(|size| size.table_bytes)
            .saturating_add(of_commits)
            .saturating_add(files.options().spare_bytes);
        match files.folder().free_bytes() {
            Some(free_bytes) if free_bytes < least => {
                Err(ConvertError::NoRoom { needed_bytes: least.saturating_add(START_BYTES), free_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Carries them out. It blocks.
    ///
    /// # Errors
    /// See [`ConvertError`].
    pub fn run(self) -> Result<(), ConvertError> {
        for (group, mut conversion) in self.groups {
            let (items, mut done, mut told) = (conversion.size().items, 0, Instant::now());
            tracing::info!(group, items, "the index is converted: keys, marks and facts move into tables");
            while let Some((writes, moved)) = conversion.next_commit()? {
                self.index.commit(writes)?;
                done += moved;
                if told.elapsed() >= TELL_EVERY {
                    tracing::info!(group, done, items, "the index is being converted");
                    told = Instant::now();
                }
            }
            tracing::info!(group, items, "the conversion of the index is finished");
        }
        Ok(())
    }
}

/// Restores a group's state from the index, after the conversion that it may need.
///
/// # Errors
/// As [`Ledger::restore`]; the conversion has failed.
pub fn open_stored(index: &Arc<Index>, group: u32) -> Result<Ledger, LedgerError> {
    let keys = Arc::new(SledKeys(index.clone()));
    match Conversions::plan(&keys, [group]).and_then(Conversions::run) {
        Ok(()) => Ledger::restore(group, keys),
        Err(ConvertError::Unreadable(error)) => Err(error),
        Err(error) => Err(LedgerError::Index(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use tercet_storage::StoreId;
    use tercet_storage::folder::SimFolder;
    use tercet_storage::index::TableOptions;

    use super::*;
    use crate::keys::read_index;
    use crate::ledger::listed_tables;

    /// Writes a checkpoint of level 1 with one run of so many keys, as far as a conversion reads it.
    fn store_run(index: &Index, group: u32, keys: u32) {
        let key_of = |rest: &[u8]| [&group.to_be_bytes(), rest].concat();
        let record = |at: u32| [&[0, 12, 0, 0, 0, 0], format!("{at:08}").as_bytes(), &[1; 18]].concat();
        let run = (key_of(b"K\0\0\0\0\0\0\0\x01"), Some((0..keys).flat_map(record).collect()));
        index.commit(vec![run, (key_of(b"M"), Some(vec![0]))]).unwrap();
    }

    /// Once a conversion has begun, the former release refuses the directory.
    #[test]
    fn a_conversion_that_is_admitted_has_room_for_its_tables() {
        const SPARE_BYTES: u64 = 64 << 10;
        let (keys, folder) = (SledKeys(Arc::new(Index::in_memory())), Arc::new(SimFolder::new(0)));
        keys.0.attach(folder.clone(), TableOptions { spare_bytes: SPARE_BYTES, ..TableOptions::default() });
        (0..2).for_each(|group| store_run(&keys.0, group, 5_000));
        let admitted = (0..100).find_map(|step| {
            folder.set_capacity(Some(step * SPARE_BYTES));
            Conversions::plan(&keys, 0..2).ok()
        });
        admitted.unwrap().run().unwrap();
        assert!(folder.used_bytes() > 4 * SPARE_BYTES, "the spare space alone would hold the tables");
    }

    /// A release may have been stopped when it had converted only some groups.
    #[test]
    fn the_conversion_of_a_copy_writes_nothing_into_the_directory_whichever_group_is_old() {
        for old in 0..2 {
            let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let store = StoreId([7; 16]);
            store_run(&Index::open_of(&dir.path().join("index"), store).unwrap(), old, 1);
            let keys = SledKeys(read_index(dir.path(), None, store, 2, scratch.path()).unwrap().unwrap());
            Conversions::plan(&keys, 0..2).unwrap().run().unwrap();
            assert_eq!(listed_tables(old, &keys).unwrap().len(), 1, "group {old}");
            assert!(!dir.path().join(tercet_storage::table::DIR).exists(), "group {old}");
        }
    }
}
