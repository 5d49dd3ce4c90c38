//! Recognises a data directory that this version must not open: one of an older or a newer format, or of an unfinished migration.
//!
//! Such a directory is sound, so this check comes before all that look for damage. What cannot be read or decoded here is left to them.
//!
//! | part | is of another format when |
//! |---|---|
//! | NODE | it has exactly the fields of commit 0160162; it has a higher `format`, or all of today's fields and more |
//! | EPOCH, TOPOLOGY, MIGRATED | it has a higher `format`; TOPOLOGY also with a higher `level` |
//! | a segment | its first header is intact, and has another version |
//! | the log, if NODE is lost | it forms the cluster as commit 0160162 did |
//!
//! Invariant: nothing is created or changed.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use tercet_proto::canonical::Reader;
use tercet_storage::ClosedLog;
use tercet_storage::format::{BatchHeader, HEADER_BYTES, HeaderError};

use super::{IdentityError, file};
use crate::level;

/// The commit whose directories `tercet migrate` carries over.
pub const OLD_COMMIT: &str = "0160162";
/// The work directory of `tercet migrate`. No node starts in it or beside it.
pub const UNFINISHED_MIGRATION: &str = "migration.unfinished";
/// The file that marks a directory which `tercet migrate` has written.
pub(super) const MIGRATED: &str = "MIGRATED";

/// The `format` of the text files that this version writes.
const FILE_FORMAT: i64 = 1;
/// The fields that every NODE has, those that commit 0160162 did not have, and the optional ones.
const NODE_FIELDS: [&str; 5] = ["format", "cluster_name", "node_id", "node", "incarnation"];
const NODE_FIELDS_OF_LEVELS: [&str; 3] = ["store", "starts", "batch"];
const NODE_FIELDS_OPTIONAL: [&str; 2] = ["cluster_id", "key"];
/// So many log entries are searched for the command that forms the cluster.
const FORMING_ENTRIES: u64 = 64;

/// The format of a file NODE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// That of commit 0160162.
    Old,
    /// This version's.
    Current,
    /// A newer version's.
    Newer,
}

/// Why this version does not open a sound directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// Commit 0160162 wrote it.
    #[error(
        "it has an older format, that of commit {OLD_COMMIT}; keep it as it is: stop all nodes, put their directories into one folder, \
         and carry them over with `tercet migrate OLD NEW` (docs/operate/upgrade.md)"
    )]
    Old,
    /// It is at a level at which this version does not run.
    #[error(
        "it is at level {0}, and this version runs at level {oldest} or higher. Nothing was changed. Either upgrade the cluster to release 0.5.0 \
         while it serves, run `tercet level raise` there, and then upgrade to this version; or stop all nodes, and start each once with \
         `tercet serve --migrate`, after which no release before 0.5.0 opens it (docs/operate/upgrade.md)",
        oldest = level::OLDEST
    )]
    Unmigrated(i64),
    /// A newer version wrote a part of it.
    #[error(
        "it has a newer format than this version knows ({0}); keep it as it is, and use the newer version that wrote it"
    )]
    Newer(String),
    /// The cluster was raised beyond this version.
    #[error(
        "it has a newer format: the cluster is at level {0}, and this version speaks level {spoken} at most: start the node with a \
         newer version",
        spoken = level::SPOKEN
    )]
    Level(i64),
    /// `tercet migrate` is at work on it, or was interrupted.
    #[error("the migration into {0} is not finished: run the same `tercet migrate OLD NEW` again")]
    Unfinished(PathBuf),
}

impl FormatError {
    /// As the error of a directory; [`IdentityError::is_other_format`] recognises it.
    #[must_use]
    pub fn of_dir(self, dir: &Path) -> IdentityError {
        IdentityError::Io { dir: dir.to_path_buf(), source: io::Error::new(io::ErrorKind::Unsupported, self) }
    }
}

impl IdentityError {
    /// Whether the directory is sound, and a [`FormatError`] says why this version does not open it.
    #[must_use]
    pub fn is_other_format(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.get_ref().is_some_and(|inner| inner.is::<FormatError>()))
    }
}

/// The format of a text of NODE. None: no version writes that.
#[must_use]
pub fn of_node_file(text: &str) -> Option<Format> {
    let table: toml::Table = text.parse().ok()?;
    let format = table.get("format")?.as_integer()?;
    if format != FILE_FORMAT {
        return (format > FILE_FORMAT).then_some(Format::Newer);
    }
    let has_all = |fields: &[&str]| fields.iter().all(|field| table.contains_key(*field));
    let optional = NODE_FIELDS_OPTIONAL.iter().filter(|field| table.contains_key(**field)).count();
    let beyond_old = table.len().checked_sub(NODE_FIELDS.len() + optional)?;
    match (has_all(&NODE_FIELDS), has_all(&NODE_FIELDS_OF_LEVELS)) {
        (true, true) if beyond_old > NODE_FIELDS_OF_LEVELS.len() => Some(Format::Newer),
        (true, true) => Some(Format::Current),
        (true, false) if beyond_old == 0 => Some(Format::Old),
        _ => None,
    }
}

/// Checks that a node may start from a directory, which need not exist.
///
/// # Errors
/// A [`FormatError`].
pub fn check_for_start(dir: &Path) -> Result<(), IdentityError> {
    let resolved =
        dir.canonicalize().or_else(|_| std::path::absolute(dir)).unwrap_or_else(|_| dir.to_path_buf());
    // The folder NEW itself, a node directory in it, and one in its work directory.
    let mut above = resolved.ancestors().take(3).enumerate();
    let is_unfinished = |(steps, folder): &(usize, &Path)| {
        let work = folder.join(UNFINISHED_MIGRATION);
        if *steps < 2 { work.exists() } else { resolved.starts_with(work) }
    };
    match above.find(is_unfinished) {
        Some((_, folder)) => Err(FormatError::Unfinished(folder.to_path_buf()).of_dir(dir)),
        None => check(dir),
    }
}

/// Checks that a node may start from a directory without migrating it. Tools read such a directory as it is.
///
/// # Errors
/// [`FormatError::Unmigrated`].
pub fn check_migrated(dir: &Path) -> Result<(), IdentityError> {
    let text = std::fs::read_to_string(dir.join("TOPOLOGY")).unwrap_or_default();
    let old = number_in(&text, "level").filter(|found| *found < level::OLDEST.into());
    old.map_or(Ok(()), |level| Err(FormatError::Unmigrated(level).of_dir(dir)))
}

/// Checks the formats of a directory's files. The index is checked when it is opened.
///
/// # Errors
/// A [`FormatError`].
pub fn check(dir: &Path) -> Result<(), IdentityError> {
    let checked =
        check_node(dir).and_then(|()| check_text_files(dir)).and_then(|()| check_segments(&dir.join("log")));
    checked.map_err(|error| error.of_dir(dir))
}

fn check_node(dir: &Path) -> Result<(), FormatError> {
    let text = std::fs::read_to_string(dir.join(file::NAME)).unwrap_or_default();
    // Commit 0160162 had no EPOCH. Beside one, a NODE with fewer fields has lost its end.
    let may_be_old = !dir.join("EPOCH").exists();
    match of_node_file(&text) {
        Some(Format::Old) if may_be_old => Err(FormatError::Old),
        None if may_be_old && is_old_log(&dir.join("log")) => Err(FormatError::Old),
        Some(Format::Newer) => Err(FormatError::Newer(match number_in(&text, "format") {
            Some(format) if format > FILE_FORMAT => format!("its file NODE has format {format}"),
            _ => "its file NODE has further fields".to_owned(),
        })),
        _ => Ok(()),
    }
}

fn number_in(text: &str, field: &str) -> Option<i64> {
    text.parse::<toml::Table>().ok()?.get(field)?.as_integer()
}

fn check_text_files(dir: &Path) -> Result<(), FormatError> {
    for name in ["EPOCH", "TOPOLOGY", MIGRATED] {
        let text = std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        if let Some(format) = number_in(&text, "format").filter(|format| *format > FILE_FORMAT) {
            return Err(FormatError::Newer(format!("its file {name} has format {format}")));
        }
        if let Some(level) = number_in(&text, "level").filter(|found| *found > level::SPOKEN.into()) {
            return Err(FormatError::Level(level));
        }
    }
    Ok(())
}

fn check_segments(log: &Path) -> Result<(), FormatError> {
    let paths = std::fs::read_dir(log).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in paths.filter(|path| path.extension().is_some_and(|end| end == "seg") && path.is_file()) {
        let mut header = [0; HEADER_BYTES];
        if File::open(&path).and_then(|mut segment| segment.read_exact(&mut header)).is_ok()
            && let Err(HeaderError::Version(version)) = BatchHeader::decode(&header)
        {
            let name = path.file_name().unwrap_or_default().display();
            return Err(FormatError::Newer(format!("its segment {name} has format version {version}")));
        }
    }
    Ok(())
}

/// Commit 0160162 formed a cluster with a proposal of one command: kind 4, and a body of 20 bytes. Today's holds a whole topology.
fn is_old_log(dir: &Path) -> bool {
    const TAG_PROPOSAL: u8 = 1;
    const COUNT_AT: usize = 33;
    let Ok(Some(log)) = ClosedLog::read_dir(dir) else { return false };
    let mut records = (0..FORMING_ENTRIES).filter_map(|index| log.read(0, index).ok().flatten());
    records.any(|record| {
        let mut reader = Reader::new(record.payload.get(COUNT_AT..).unwrap_or_default());
        record.tag == TAG_PROPOSAL
            && reader.u32("").is_ok()
            && (reader.u8(""), reader.u32("")) == (Ok(4), Ok(20))
    })
}

#[cfg(test)]
mod tests {
    use tercet_storage::StoreId;

    use super::*;
    use crate::identity::{Drawn, Identity};

    const OLD: &str = "format = 1\ncluster_name = \"t\"\nnode_id = 1\nnode = \"a1\"\nincarnation = 7\n";

    fn open(dir: &Path) -> Result<Identity, IdentityError> {
        Identity::open(dir, "t", 1, "a1", Drawn { incarnation: 7, store: StoreId([1; 16]), nonce: 1 })
    }

    #[test]
    fn node_tells_its_format_by_its_fields() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path()).unwrap().learn_cluster_id("00").unwrap();
        let today = std::fs::read_to_string(dir.path().join(file::NAME)).unwrap();
        for (text, expected) in [
            (OLD.to_owned(), Some(Format::Old)),
            (format!("{OLD}cluster_id = \"00\""), Some(Format::Old)),
            (today.clone(), Some(Format::Current)),
            (format!("{today}more = 1"), Some(Format::Newer)),
            ("format = 2".to_owned(), Some(Format::Newer)),
            (today.replace("starts", "stbrts"), None),
            (today.replace("format = 1", "format = 0"), None),
            ("format = 1".to_owned(), None),
            (String::new(), None),
        ] {
            assert_eq!(of_node_file(&text), expected, "{text}");
        }
    }

    #[test]
    fn a_node_file_that_has_lost_its_end_is_not_taken_for_an_old_one() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        std::fs::write(dir.path().join(file::NAME), OLD).unwrap();
        assert!(matches!(open(dir.path()), Err(IdentityError::Damaged { .. })));
        std::fs::remove_file(dir.path().join("EPOCH")).unwrap();
        assert!(open(dir.path()).unwrap_err().is_other_format());
    }
}
