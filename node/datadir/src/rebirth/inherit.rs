//! Takes a checkpoint's files into a directory that is being built: tables and units are copied, and not made again.
//!
//! Invariants: a file is synced before it counts, and a unit is also read back; units are taken in the order of their indexes.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use tercet_storage::archive::{Archive, ArchiveError, DIR, Head, inherit};
use tercet_storage::folder::Writer;
use tercet_storage::table::{TableId, path_of};

/// Writes those files. Several threads may use it.
#[derive(Clone)]
pub struct Heir(pub(super) Arc<Archive>);

/// A unit that waits to be taken.
pub enum Bequest {
    /// Its group, and the file that [`Heir::write_unit`] has made.
    File(u32, String),
    /// It stays in the stores. With the time of its last record.
    Head(Box<Head>, i64),
}

impl Heir {
    /// Begins a table's file. The caller syncs it.
    ///
    /// # Errors
    /// The disk fails.
    pub fn create_table(&self, group: u32, id: TableId) -> io::Result<Box<dyn Writer>> {
        self.0.folder().create(&path_of(group, id))
    }

    /// Removes a table of a checkpoint that is given up.
    ///
    /// # Errors
    /// The disk fails.
    pub fn remove_table(&self, group: u32, id: TableId) -> io::Result<()> {
        self.0.folder().remove(&path_of(group, id))
    }

    /// Writes a unit of the original cluster.
    ///
    /// # Errors
    /// The bytes are no unit, or the disk fails.
    pub fn write_unit(&self, mut unit: Vec<u8>) -> io::Result<Bequest> {
        let cluster = self.0.cluster().ok_or(ArchiveError::Unclaimed).map_err(io::Error::other)?;
        let start = inherit(&mut unit, cluster).map_err(io::Error::other)?.start;
        let (folder, path) =
            (self.0.folder(), format!("{DIR}/inherited-{}-{}.tmp", start.group, start.first));
        let mut file = folder.create_uncached(&path)?;
        file.write_all(&unit)?;
        file.sync()?;
        drop(file);
        let (mut written, mut read) = (folder.read_uncached(&path)?, vec![0; 1 << 20]);
        for piece in unit.chunks(read.len()) {
            written.read_exact(&mut read[..piece.len()])?;
            if read[..piece.len()] != *piece {
                return Err(io::Error::other(format!("{path} does not read as it was written")));
            }
        }
        Ok(Bequest::File(start.group, path))
    }

    /// Makes it its group's next unit.
    ///
    /// # Errors
    /// It does not follow the one before it, or the disk fails.
    pub fn take(&self, unit: Bequest) -> io::Result<()> {
        match unit {
            Bequest::File(group, path) => {
                self.0.adopt(group, std::slice::from_ref(&path)).map_err(io::Error::other)?;
                self.0.folder().remove(&path)
            }
            Bequest::Head(head, ended_us) => self.0.inherit_head(*head, ended_us).map_err(io::Error::other),
        }
    }
}
