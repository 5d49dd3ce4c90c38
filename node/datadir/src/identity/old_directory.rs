//! The data directories of abandoned epochs on a node's machine, which the node hands out for a salvage.
//!
//! Invariants: nothing is changed or locked; only the files that a salvage reads are handed out, as they are stored, and never a key for
//! TLS; the key of an encrypted directory leaves only wrapped.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use tercet_proto::v1;
use tercet_proto::v1::read_old_directory_response::File as ListedFile;
use tercet_storage::cipher::{Key, WrappingKeys};

use super::offline::{epoch_of, read_apart};
use super::{Identity, file, key};
use crate::epoch::Epoch;

/// Size of the pieces in which a file is read.
pub const PIECE_BYTES: u64 = 1 << 20;

/// What a salvage reads, in the order in which it is copied. A copy that was being installed counts as damage, so its marker is among them.
const PARTS: [&str; 5] = ["archive", "log", "incoming/READY", "EPOCH", file::NAME];

/// One such directory.
#[derive(Debug, Clone)]
pub struct OldDirectory {
    path: PathBuf,
    cluster_id: String,
    epoch: Epoch,
    /// None: it is not encrypted, or the node's keys do not open it.
    key: Option<Key>,
}

/// Whether a name is that of a file in one of the [`PARTS`].
#[must_use]
pub fn is_handed_out(name: &str) -> bool {
    let path = Path::new(name);
    path.components().all(|part| matches!(part, Component::Normal(_)))
        && PARTS.iter().any(|part| path.starts_with(part))
}

impl OldDirectory {
    /// The node's own directory, if it is fenced.
    #[must_use]
    pub fn fenced(identity: &Identity) -> Option<Self> {
        let state = identity.epoch();
        state.fenced_by()?;
        let path = identity.dir().canonicalize().ok()?;
        Some(Self {
            path,
            cluster_id: identity.cluster_id(),
            epoch: state.epoch,
            key: identity.key().cloned(),
        })
    }

    /// Those that were set aside from a data directory. That happens only while its node is stopped, so a node looks once.
    #[must_use]
    pub fn beside(dir: &Path, keys: &WrappingKeys) -> Vec<Self> {
        let Ok(dir) = dir.canonicalize() else { return Vec::new() };
        let prefix = format!("{}.epoch-", dir.file_name().unwrap_or_default().display());
        let neighbours = dir.parent().and_then(|above| above.read_dir().ok()).into_iter().flatten().flatten();
        let kept = neighbours.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
        let open = |path: PathBuf| {
            let (cluster_id, epoch) = (read_apart(&path).ok()?.cluster_id?, epoch_of(&path).ok()?.epoch);
            Some(Self { key: key::unlock(&path, keys).ok().flatten(), path, cluster_id, epoch })
        };
        kept.filter_map(|entry| open(entry.path())).collect()
    }

    /// How the node's status shows it. None: somebody has taken it away.
    #[must_use]
    pub fn describe(&self) -> Option<v1::OldDirectory> {
        let name = self.path.file_name().filter(|_| self.path.join(file::NAME).exists())?;
        Some(v1::OldDirectory {
            name: name.to_string_lossy().into_owned(),
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch.number,
            epoch_id: self.epoch.id.to_vec().into(),
        })
    }

    /// Lists its files, with a file KEY that `wrapper` opens. It blocks.
    ///
    /// # Errors
    /// A folder cannot be read.
    pub fn list(&self, wrapper: Key) -> io::Result<v1::ReadOldDirectoryResponse> {
        let mut files = Vec::new();
        PARTS.iter().try_for_each(|part| self.collect(part, &mut files))?;
        let key_file = match &self.key {
            Some(key) => key::text_of(key, &[wrapper])?.into_bytes(),
            None => std::fs::read(self.path.join(key::NAME)).unwrap_or_default(),
        };
        Ok(v1::ReadOldDirectoryResponse { files, key_file: key_file.into(), ..Default::default() })
    }

    fn collect(&self, name: &str, files: &mut Vec<ListedFile>) -> io::Result<()> {
        let path = self.path.join(name);
        match path.metadata() {
            Ok(found) if found.is_dir() => {
                for entry in path.read_dir()? {
                    self.collect(&format!("{name}/{}", entry?.file_name().display()), files)?;
                }
            }
            Ok(found) => {
                files.extend(found.is_file().then(|| ListedFile { name: name.into(), size: found.len() }))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Reads a piece of a file. It is empty if all its bytes are zero, as those of an unused segment are. It blocks.
    ///
    /// # Errors
    /// The file is not handed out, ends before the offset, or cannot be read.
    pub fn read(&self, name: &str, offset: u64) -> io::Result<Vec<u8>> {
        let path = self.path.join(name);
        if !is_handed_out(name) || !path.is_file() {
            return Err(ErrorKind::NotFound.into());
        }
        let (mut file, mut piece) = (File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(offset))?;
        if file.take(PIECE_BYTES).read_to_end(&mut piece)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if piece == vec![0; piece.len()] {
            piece.clear();
        }
        Ok(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_identity_the_log_and_the_archive_are_handed_out() {
        for name in ["NODE", "EPOCH", "log/STORE", "archive/0/1.unit", "incoming/READY"] {
            assert!(is_handed_out(name), "{name}");
        }
        for name in ["", "KEY", "fencing/key.pem", "certs-1/key.pem", "log/../KEY", "/log/STORE", "logs/1"] {
            assert!(!is_handed_out(name), "{name}");
        }
    }
}
