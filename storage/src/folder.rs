//! The files of a data directory that are written once and then only read: units, tables and what a copy brings.
//!
//! [`DirFolder`] is a real directory. [`SimFolder`] is its twin in memory, which loses what was not synced. A path is relative, with
//! `/` between its parts.
//!
//! Invariants: a file's content is durable only after [`Writer::sync`], and its name only after [`Folder::sync_dir`] of the directory
//! that holds it; the number of open descriptors does not grow with the number of files.

mod dir;
mod direct;
mod sim;

use std::io;

pub use dir::DirFolder;
pub use sim::SimFolder;

/// What a directory holds under one name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The name, without the directory.
    pub name: String,
    /// The length of a file. `None`: it is a directory.
    pub bytes: Option<u64>,
}

/// A file that is being written, from its beginning to its end. It has no buffer, unless [`Folder::create_uncached`] made it
/// or it is encrypted.
pub trait Writer: io::Write + Send {
    /// Makes everything durable that was written.
    fn sync(&mut self) -> io::Result<()>;

    /// Brings most of what was written to the disk, so that the last sync is short. It promises nothing.
    fn write_back(&mut self) -> io::Result<()> {
        self.sync()
    }
}

/// A tree of files. A missing file gives [`io::ErrorKind::NotFound`], and a full disk [`io::ErrorKind::StorageFull`].
pub trait Folder: Send + Sync {
    /// What a directory holds, ordered by name. Nothing if there is no such directory.
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>>;
    /// Creates a file in place of any other of this name. Missing directories are made, durably.
    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>>;
    /// Cuts a file to `keep` bytes, and writes on from there.
    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>>;
    /// The length of a file.
    fn len(&self, path: &str) -> io::Result<u64>;
    /// Fills `into` from a file. [`io::ErrorKind::UnexpectedEof`] if the file ends before that.
    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()>;
    /// Gives a file another name, in place of any other of that name. Missing directories are made, durably.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Gives a file a second name, which must be free. Missing directories are made, durably.
    fn link(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file, or a directory with all that it holds. It is not an error if there is none.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// Makes the names in a directory durable. `""` is the root.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Forgets the file's descriptor and its cached pages, so that the next reads show what is on the disk under this name.
    fn drop_cached(&self, path: &str);
    /// The space that is left; `None` = unknown.
    fn free_bytes(&self) -> Option<u64>;

    /// Like [`Folder::create`], for a large file that should stay out of the page cache. Nothing need reach it before a sync.
    fn create_uncached(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        self.create(path)
    }

    /// Says that these bytes will soon be read, and does not wait for them.
    fn will_read(&self, _path: &str, _ranges: &[std::ops::Range<u64>]) {}

    /// Reads a file from its beginning, from the disk and not from the page cache. Only a folder in memory may keep this default.
    fn read_uncached(&self, path: &str) -> io::Result<Box<dyn io::Read + Send>> {
        Ok(Box::new(io::Cursor::new(self.read(path)?)))
    }

    /// Reads a whole file, which must be known to be small.
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.drop_cached(path);
        let mut content = vec![0; usize::try_from(self.len(path)?).map_err(io::Error::other)?];
        self.read_at(path, 0, &mut content)?;
        Ok(content)
    }

    /// Replaces a small file atomically and durably, through `PATH.tmp`.
    fn replace(&self, path: &str, content: &[u8]) -> io::Result<()> {
        let temporary = format!("{path}.tmp");
        let mut file = self.create(&temporary)?;
        file.write_all(content)?;
        file.sync()?;
        self.rename(&temporary, path)?;
        self.sync_dir(parent(path))
    }
}

/// The directory that holds a path.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Whether an error says that the process lacks descriptors or memory. That says nothing about the file, and may pass.
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// Whether `path` is `top` or lies below it.
fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &dyn Folder, dir: &str) -> Vec<(String, Option<u64>)> {
        folder.list(dir).unwrap().into_iter().map(|listed| (listed.name, listed.bytes)).collect()
    }

    #[test]
    fn the_twin_behaves_like_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        for folder in [&DirFolder::new(dir.path()) as &dyn Folder, &SimFolder::new(1)] {
            assert!(names(folder, "a").is_empty());
            folder.replace("a/b/one", b"first").unwrap();
            folder.link("a/b/one", "a/two").unwrap();
            assert_eq!(folder.link("a/b/one", "a/two").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(names(folder, "a"), [("b".into(), None), ("two".into(), Some(5))]);
            let mut two = [0; 2];
            folder.read_at("a/b/one", 3, &mut two).unwrap();
            assert_eq!(
                folder.read_at("a/b/one", 4, &mut two).unwrap_err().kind(),
                io::ErrorKind::UnexpectedEof
            );
            folder.replace("a/b/one", b"second").unwrap();
            folder.read_at("a/b/one", 4, &mut two).unwrap();
            assert_eq!((&two, folder.read("a/two").unwrap()), (b"nd", b"first".to_vec()));
            folder.resume("a/two", 3).unwrap().write_all(b"m").unwrap();
            assert_eq!(folder.read("a/two").unwrap(), b"firm");
            folder.remove("a/b").unwrap();
            folder.remove("a/b").unwrap();
            assert_eq!(folder.read_at("a/b/one", 0, &mut two).unwrap_err().kind(), io::ErrorKind::NotFound);
            assert_eq!(folder.rename("a/b/one", "c").unwrap_err().kind(), io::ErrorKind::NotFound);
        }
    }

    #[test]
    fn a_path_cannot_leave_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DirFolder::new(&dir.path().join("inner"));
        std::fs::write(dir.path().join("outer"), b"x").unwrap();
        for path in ["../outer", "a/../../outer", dir.path().join("outer").to_str().unwrap()] {
            assert_eq!(folder.read(path).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
    }

    #[test]
    fn a_power_loss_keeps_what_was_synced_and_may_take_the_rest() {
        let (mut lost_name, mut lost_content) = (false, false);
        for seed in 0..20 {
            let folder = SimFolder::new(seed);
            folder.replace("a/kept", b"kept").unwrap();
            folder.create("a/named").unwrap().write_all(b"content").unwrap();
            folder.sync_dir("a").unwrap();
            folder.create("a/unnamed").unwrap().sync().unwrap();
            let after = folder.after_power_loss();
            assert_eq!(after.read("a/kept").unwrap(), b"kept");
            lost_content |= after.read("a/named").unwrap() != b"content";
            lost_name |= after.len("a/unnamed").is_err();
        }
        assert!(lost_name && lost_content);
    }
}
