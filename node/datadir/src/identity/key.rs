//! The file KEY of an encrypted data directory: the directory's own key, wrapped under each of the operator's keys.
//!
//! ```text
//! tercet key 1 KEY-ID
//! WRAPPER-ID WRAPPED-KEY-IN-HEX
//! ```
//!
//! Invariants: KEY is durable before NODE names it, and its key never changes; a node reads it only when it starts; each wrapped key is
//! there twice, and any intact line opens the directory; a directory that is not unlocked has not been changed.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use tercet_base::durable;
use tercet_storage::cipher::{Key, KeyError, KeyId, WrappingKeys, key_of, unwrap_key, wrap_key};
use tercet_storage::files;

use super::file::{self, NodeFile};
use super::{Identity, IdentityError, of_file};
use crate::data_dir::{hex, unhex};

/// The file's name.
pub const NAME: &str = "KEY";
const TEMPORARY: &str = "KEY.new";
const FIRST_WORDS: &str = "tercet key 1";

/// Why a directory does not open with the keys that were given.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Locked {
    /// It is encrypted, or is about to be.
    #[error("encryption: {0}; nothing was changed")]
    Key(#[from] KeyError),
    /// It is encrypted with this key, and has no file KEY that holds it.
    #[error(
        "it is encrypted with its own key {0}, and the file KEY that holds it is missing, damaged or another directory's: bring that \
         file back. Without it nothing here can be read: empty the directory, and run `tercet member replace`"
    )]
    Lost(KeyId),
    /// Its file KEY is of no use, and nothing else names its key.
    #[error("its file KEY is damaged: bring it back, or empty the directory and run `tercet member replace`")]
    Unreadable,
    /// It has a file KEY, and NODE names no key.
    #[error("it is not encrypted, and its file KEY is another directory's: move that file away")]
    Stray,
    /// A key was given for a directory that was made without one.
    #[error(
        "it is not encrypted, and encryption is chosen when a directory is made: start the node without a key, or run \
         `tercet member replace {0}` and start it with the key and an empty directory"
    )]
    Plain(String),
}

impl Locked {
    fn of_dir(self, dir: &Path) -> IdentityError {
        IdentityError::Io { dir: dir.to_path_buf(), source: io::Error::new(ErrorKind::InvalidInput, self) }
    }
}

impl IdentityError {
    /// The reason, if it lies with the keys.
    #[must_use]
    pub fn locked(&self) -> Option<&Locked> {
        let Self::Io { source, .. } = self else { return None };
        source.get_ref()?.downcast_ref()
    }
}

impl Identity {
    /// The key that the directory is encrypted with. None: it is not encrypted.
    #[must_use]
    pub const fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }
}

fn failed(dir: &Path, error: &io::Error) -> IdentityError {
    IdentityError::Io { dir: dir.to_path_buf(), source: of_file(NAME, error) }
}

/// What can be read of KEY.
struct Stored {
    id: Option<KeyId>,
    wrapped: Vec<Vec<u8>>,
}

impl Stored {
    fn read(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let text = match files::read(&dir.join(NAME)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            read => String::from_utf8_lossy(&read.map_err(|error| failed(dir, &error))?).into_owned(),
        };
        let id = text.lines().next().and_then(|line| line.strip_prefix(FIRST_WORDS)?.trim().parse().ok());
        let wrapped = text.split_whitespace().filter_map(unhex).filter(|bytes| key_of(bytes).is_ok());
        Ok(Some(Self { id, wrapped: wrapped.collect() }))
    }

    fn wrappers(&self) -> Vec<KeyId> {
        let mut ids: Vec<_> = self.wrapped.iter().filter_map(|wrapped| key_of(wrapped).ok()).collect();
        ids.sort();
        ids.dedup();
        ids
    }
}

/// The content of KEY.
pub(super) fn text_of(key: &Key, wrappers: &[Key]) -> io::Result<String> {
    let mut lines = String::new();
    for wrapper in wrappers {
        let wrapped = wrap_key(key, wrapper)?;
        if unwrap_key(key.id(), &wrapped, wrapper).is_none() {
            return Err(io::Error::other("a wrapped key does not unwrap"));
        }
        lines += &format!("{} {}\n", wrapper.id(), hex(&wrapped));
    }
    Ok(format!("{FIRST_WORDS} {}\n{lines}{lines}", key.id()))
}

/// Replaces KEY, atomically and durably.
fn write(dir: &Path, key: &Key, wrappers: &[Key]) -> io::Result<()> {
    let text = text_of(key, wrappers)?;
    let temporary = dir.join(TEMPORARY);
    // What an interrupted command has left may belong to another user.
    drop(std::fs::remove_file(&temporary));
    let mut file = files::open_or_make(&temporary)?;
    // A KEY that the node cannot read would lock it out, so here it is an error if the file cannot be its user's.
    let owner = dir.metadata()?;
    if owner.uid() != file.metadata()?.uid() {
        fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    durable::rename(&temporary, &dir.join(NAME))
}

/// None: it is missing or damaged, which others judge.
fn node_file(dir: &Path) -> Option<NodeFile> {
    NodeFile::parse(&std::fs::read_to_string(dir.join(file::NAME)).ok()?).ok()
}

/// Whether it is a node's directory that was made without a key.
#[must_use]
pub fn is_plain(dir: &Path) -> bool {
    node_file(dir).is_some_and(|file| file.key().is_none())
}

/// The key that an archive names, for one that was copied without its directory.
fn key_of_archive(dir: &Path) -> Option<KeyId> {
    let mut start = Vec::new();
    File::open(dir.join("archive/OWNER")).ok()?.take(4096).read_to_end(&mut start).ok()?;
    key_of(&start).ok()
}

/// The key of a data directory, or of a copy of its `archive` and KEY. None: it is not encrypted, whatever `keys` are.
///
/// # Errors
/// A [`Locked`], or KEY cannot be read.
pub fn unlock(dir: &Path, keys: &WrappingKeys) -> Result<Option<Key>, IdentityError> {
    let (node, stored) = (node_file(dir), Stored::read(dir)?);
    let named = node.as_ref().map_or_else(|| key_of_archive(dir), NodeFile::key);
    let unlocked = match (named, stored) {
        (None, None) => return Ok(None),
        (None, Some(_)) if node.is_some() => Err(Locked::Stray),
        (Some(id), None) => Err(Locked::Lost(id)),
        (named, Some(stored)) => named.or(stored.id).ok_or(Locked::Unreadable).and_then(|id| {
            keys.unlock(id, &stored.wrapped).map_err(|error| match error {
                KeyError::Damaged(_) => Locked::Lost(id),
                _ if stored.id.is_some_and(|found| found != id) => Locked::Lost(id),
                error => error.into(),
            })
        }),
    };
    unlocked.map(Some).map_err(|locked| locked.of_dir(dir))
}

/// Like [`unlock`], for a node that starts from the directory, which need not exist. Keys that are given must come to use.
///
/// # Errors
/// A [`Locked`], or KEY cannot be read.
pub fn unlock_for_start(dir: &Path, keys: &WrappingKeys) -> Result<Option<Key>, IdentityError> {
    let key = unlock(dir, keys)?;
    if key.is_none() && !keys.is_empty() {
        let is_new = match node_file(dir) {
            Some(file) => Err(Locked::Plain(file.node)),
            None => keys.all().map_err(Locked::from),
        };
        is_new.map_err(|locked| locked.of_dir(dir))?;
    }
    Ok(key)
}

/// Gives a new directory its key, if any keys are given.
pub(super) fn make(dir: &Path, keys: &WrappingKeys) -> Result<Option<Key>, IdentityError> {
    if keys.is_empty() {
        return Ok(None);
    }
    let wrappers = keys.all().map_err(|error| Locked::from(error).of_dir(dir))?;
    let made = Key::generate().and_then(|key| write(dir, &key, wrappers).map(|()| Some(key)));
    made.map_err(|error| failed(dir, &error))
}

/// What [`rewrap`] has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewrapped {
    /// The directory's own key.
    pub key: KeyId,
    /// The wrapping keys that opened it before.
    pub former: Vec<KeyId>,
}

/// Wraps a directory's key under exactly the `new` keys. Its node may be running. None: it is not encrypted.
///
/// # Errors
/// A [`Locked`], or KEY cannot be replaced. It then holds either the former keys or the new ones.
pub fn rewrap(
    dir: &Path,
    present: &WrappingKeys,
    new: &WrappingKeys,
) -> Result<Option<Rewrapped>, IdentityError> {
    super::format::check(dir)?;
    let wrappers = new.all().map_err(|error| Locked::from(error).of_dir(dir))?;
    // The new keys open a directory for which this was done before.
    let unlocked = unlock(dir, present).or_else(|error| unlock(dir, new).map_err(|_| error));
    let Some(key) = unlocked? else { return Ok(None) };
    let lock = File::open(dir.join(NAME)).map_err(|error| failed(dir, &error))?;
    flock(&lock, FlockOperation::LockExclusive).map_err(|error| failed(dir, &error.into()))?;
    let former = Stored::read(dir)?.map(|stored| stored.wrappers()).unwrap_or_default();
    write(dir, &key, wrappers).map_err(|error| failed(dir, &error))?;
    Ok(Some(Rewrapped { key: key.id(), former }))
}

#[cfg(test)]
mod tests {
    use tercet_storage::StoreId;

    use super::*;
    use crate::identity::Drawn;

    fn keys(secrets: &[u8]) -> WrappingKeys {
        secrets.iter().map(|byte| Key::from_bytes([*byte; 32])).collect::<Vec<_>>().into()
    }

    fn open(dir: &Path, secrets: &[u8]) -> Result<Option<Key>, IdentityError> {
        let drawn = Drawn { incarnation: 7, store: StoreId([1; 16]), nonce: 1 };
        Identity::open_keyed(dir, "t", 1, "a1", drawn, &keys(secrets)).map(|identity| identity.key().cloned())
    }

    #[test]
    fn a_directory_opens_only_as_it_was_made() {
        let [plain, own, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [plain, own, other] = [plain.path(), own.path(), other.path()];
        assert_eq!(open(plain, &[]).unwrap(), None);
        assert!(matches!(open(plain, &[1]).unwrap_err().locked(), Some(Locked::Plain(_))));
        let key = open(own, &[1, 2]).unwrap().expect("encrypted");
        assert_ne!(open(other, &[1]).unwrap(), Some(key.clone()), "nodes share no key");
        assert_eq!(open(own, &[2, 3]).unwrap(), Some(key));
        assert!(matches!(open(own, &[]).unwrap_err().locked(), Some(Locked::Key(KeyError::Missing))));
        assert!(matches!(open(own, &[3]).unwrap_err().locked(), Some(Locked::Key(KeyError::Wrong { .. }))));
        std::fs::rename(other.join(NAME), own.join(NAME)).unwrap();
        for dir in [own, other] {
            assert!(matches!(open(dir, &[1]).unwrap_err().locked(), Some(Locked::Lost(_))));
        }
    }

    #[test]
    fn no_single_damaged_byte_loses_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let (key, path) = (open(dir.path(), &[1]).unwrap(), dir.path().join(NAME));
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(unlock(dir.path(), &keys(&[1])).unwrap(), key, "byte {at}");
        }
    }

    #[test]
    fn rewrapping_keeps_the_key_and_can_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, key) = (dir.path(), open(dir.path(), &[1]).unwrap());
        assert!(rewrap(dir, &keys(&[3]), &keys(&[2])).unwrap_err().locked().is_some());
        for former in [1, 2] {
            std::fs::write(dir.join(TEMPORARY), [b'x'; 5_000]).unwrap();
            let done = rewrap(dir, &keys(&[1]), &keys(&[2])).unwrap().expect("encrypted");
            assert_eq!(done.former, [Key::from_bytes([former; 32]).id()]);
            assert_eq!(open(dir, &[2]).unwrap(), key);
            assert!(open(dir, &[1]).is_err());
        }
    }
}
