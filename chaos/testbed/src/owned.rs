//! Output files that a program may replace because an earlier run of its own wrote them.
//!
//! | output | use | ownership is decided by |
//! |---|---|---|
//! | a directory of results | [`OutputDir`] | a hidden record of what was written, `.PROGRAM-files` |
//! | a single file that the user has named | [`OutputFile`] | its contents, so that no record is left beside it |
//!
//! Invariants: a claim checks every name before anything is changed; a run holds its lock until it ends or dies; a file is in the
//! record before it has any contents, so a run that is killed at any point leaves nothing that the next one refuses; a symbolic link
//! in an output directory is never the program's own. Every error names its path.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tercet_base::durable::{self, Access, NewFile, OFlags};
use tercet_base::hex;
use tercet_proto::canonical::{Sha256, sha256};

/// Decides from its contents whether a file or directory is an output of this program. It is asked about an [`OutputFile`], and
/// about what a dead run was still writing in an [`OutputDir`].
pub type Recogniser = fn(&Path) -> bool;

/// First line of a record. Every other line is `FINGERPRINT NAME`.
const RECORD_HEADER: &str = "# Files that the next run may replace, unless they have changed.";
/// Prefix of the fingerprint of something that is still being written.
const UNFINISHED: &str = "inode:";

/// A directory of results, locked against other runs until this is dropped. Names are relative to it, and may contain `/`.
#[derive(Debug)]
pub struct OutputDir {
    dir: PathBuf,
    program: String,
    record: Mutex<Vec<Entry>>,
    _lock: Lock,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    fingerprint: String,
    name: String,
}

impl OutputDir {
    /// Creates and locks the directory, and checks that each of `names` is free or was written by an earlier run of `program`. Changes
    /// no file.
    ///
    /// # Errors
    /// Another run uses the directory, one of the names belongs to somebody else, or the system returned an error.
    pub fn claim(dir: &Path, program: &str, names: &[&str], recognise: Recogniser) -> io::Result<Self> {
        durable::make_dirs(dir, Access::Ordinary).map_err(at(dir))?;
        let lock = Lock::take(File::open(dir).map_err(at(dir))?, dir)?;
        let mut record = read_record(&record_path(dir, program), program)?;
        // From here on, only this run's entries are unfinished.
        for entry in record.iter_mut().filter(|entry| entry.fingerprint.starts_with(UNFINISHED)) {
            let path = dir.join(&entry.name);
            let is_intact = exists(&path)? && identity(&path)? == entry.fingerprint && recognise(&path);
            entry.fingerprint = if is_intact { contents(&path)? } else { "changed".to_owned() };
        }
        for name in names {
            let path = dir.join(name);
            if !exists(&path)? {
                continue;
            }
            if !is_own(&record, name, &path)? {
                return Err(foreign(&path, program));
            }
        }
        let (dir, program) = (dir.to_owned(), program.to_owned());
        Ok(Self { dir, program, record: Mutex::new(record), _lock: lock })
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Deletes everything that earlier runs have written and nobody has changed since.
    ///
    /// # Errors
    /// The system returned an error.
    pub fn clear(&self) -> io::Result<()> {
        let mut record = self.record();
        let mut changed = Vec::new();
        for entry in record.iter() {
            let path = self.dir.join(&entry.name);
            if !exists(&path)? {
                continue;
            }
            if is_own(&record, &entry.name, &path)? {
                delete(&path)?;
            } else {
                changed.push(entry.clone());
            }
        }
        *record = changed;
        self.save(&record)
    }

    /// Deletes one of the program's files or directories, if it exists.
    ///
    /// # Errors
    /// It belongs to somebody else, or the system returned an error.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        let mut record = self.record();
        let path = self.replaceable(&record, name)?;
        if exists(&path)? {
            delete(&path)?;
        }
        record.retain(|entry| entry.name != name);
        self.save(&record)
    }

    /// Writes or replaces a whole file atomically, and returns its path.
    ///
    /// # Errors
    /// The name belongs to somebody else, or the system returned an error.
    pub fn write(&self, name: &str, bytes: &[u8]) -> io::Result<PathBuf> {
        let mut record = self.record();
        let path = self.replaceable(&record, name)?;
        make_parent(&path)?;
        let new = Entry { fingerprint: file_fingerprint(&sha256(bytes)), name: name.to_owned() };
        // Both versions are in the record while one replaces the other.
        record.push(new.clone());
        self.save(&record)?;
        NewFile::new(&path, Access::Ordinary).put(bytes).map_err(at(&path))?;
        record.retain(|entry| entry.name != name);
        record.push(new);
        self.save(&record)?;
        Ok(path)
    }

    /// Creates an empty file that the caller then writes in place, and returns its path. Its final contents are recorded on drop.
    ///
    /// # Errors
    /// The name belongs to somebody else, or the system returned an error.
    pub fn create_file(&self, name: &str) -> io::Result<PathBuf> {
        self.create(name, false)
    }

    /// Creates an empty directory whose whole contents belong to the program, and returns its path.
    ///
    /// # Errors
    /// The name belongs to somebody else, or the system returned an error.
    pub fn create_dir(&self, name: &str) -> io::Result<PathBuf> {
        self.create(name, true)
    }

    fn create(&self, name: &str, is_dir: bool) -> io::Result<PathBuf> {
        let mut record = self.record();
        let path = self.replaceable(&record, name)?;
        if exists(&path)? {
            delete(&path)?;
        }
        make_parent(&path)?;
        record.retain(|entry| entry.name != name);
        let empty = if is_dir { tree_fingerprint(&sha256(b"")) } else { file_fingerprint(&sha256(b"")) };
        record.push(Entry { fingerprint: empty, name: name.to_owned() });
        self.save(&record)?;
        if is_dir {
            durable::make_dirs(&path, Access::Ordinary).map_err(at(&path))?;
        } else {
            durable::create(&path, Access::Ordinary).map_err(at(&path))?;
        }
        record.push(Entry { fingerprint: identity(&path)?, name: name.to_owned() });
        self.save(&record)?;
        Ok(path)
    }

    /// The path of a name that is free or the program's own.
    fn replaceable(&self, record: &[Entry], name: &str) -> io::Result<PathBuf> {
        let path = self.dir.join(name);
        if exists(&path)? && !is_own(record, name, &path)? {
            return Err(foreign(&path, &self.program));
        }
        Ok(path)
    }

    fn record(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, record: &[Entry]) -> io::Result<()> {
        let path = record_path(&self.dir, &self.program);
        if record.is_empty() {
            return if exists(&path)? { delete(&path) } else { Ok(()) };
        }
        let lines = record.iter().map(|entry| format!("{} {}\n", entry.fingerprint, entry.name));
        let text = format!("{RECORD_HEADER}\n{}", lines.collect::<String>());
        NewFile::new(&path, Access::Ordinary).put(text.as_bytes()).map_err(at(&path))
    }

    /// Replaces the identity of everything that was written in place by its contents, so that later changes are noticed.
    fn finish(&self) -> io::Result<()> {
        let mut record = self.record();
        let before = record.clone();
        for entry in record.iter_mut().filter(|entry| entry.fingerprint.starts_with(UNFINISHED)) {
            let path = self.dir.join(&entry.name);
            if exists(&path)? && identity(&path)? == entry.fingerprint {
                entry.fingerprint = contents(&path)?;
            }
        }
        if *record == before { Ok(()) } else { self.save(&record) }
    }
}

impl Drop for OutputDir {
    fn drop(&mut self) {
        if let Err(error) = self.finish() {
            tracing::warn!("the record of output files was not updated: {error}");
        }
    }
}

/// A single output that the user has named, locked against other runs until this is dropped. The caller writes it.
#[derive(Debug)]
pub struct OutputFile {
    path: PathBuf,
    /// Set if the claim created the file. It is removed again if it stays empty.
    is_new: bool,
    _lock: Option<Lock>,
}

impl OutputFile {
    /// Checks that writing to `path` destroys nothing: it is free, empty, a pipe or a device, or a file that `recognise` accepts.
    /// Symbolic links are followed, as the writers do.
    ///
    /// # Errors
    /// Another run writes the file, it belongs to somebody else, or the system returned an error.
    pub fn claim(path: &Path, program: &str, recognise: Recogniser) -> io::Result<Self> {
        let is_new = !exists(path)?;
        let found = fs::metadata(path).ok();
        let is_stream = found.as_ref().is_some_and(|found| !found.is_file() && !found.is_dir());
        // These name a descriptor that the caller's shell has opened, even if it leads to a file.
        let is_descriptor =
            ["/dev/stdout", "/dev/stderr", "/dev/fd"].iter().any(|name| path.starts_with(name));
        if is_stream || is_descriptor || !is_new && found.is_none() {
            return Ok(Self { path: path.to_owned(), is_new: false, _lock: None });
        }
        let file =
            if is_new { durable::open(path, Access::Ordinary, OFlags::WRONLY) } else { File::open(path) };
        let lock = Lock::take(file.map_err(at(path))?, path)?;
        let found = lock.0.metadata().map_err(at(path))?;
        if found.is_dir() || found.len() > 0 && !recognise(path) {
            return Err(foreign(path, program));
        }
        Ok(Self { path: path.to_owned(), is_new, _lock: Some(lock) })
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if self.is_new && self.path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() == 0)
        {
            // An empty file that stays behind does no harm: the next claim accepts it.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Up to `limit` bytes from the beginning of a file, as text, for a [`Recogniser`]. Empty if the file cannot be read.
pub fn beginning(path: &Path, limit: u64) -> String {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    read.map(|_| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// An advisory lock, which the kernel releases when the process dies.
#[derive(Debug)]
struct Lock(File);

impl Lock {
    fn take(file: File, path: &Path) -> io::Result<Self> {
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let message = format!("{}: another run is using it; choose another path", path.display());
                return Err(io::Error::new(ErrorKind::ResourceBusy, message));
            }
            // Some network file systems cannot lock a directory.
            Err(TryLockError::Error(error)) => {
                tracing::warn!("{} cannot be locked against other runs: {error}", path.display());
            }
        }
        Ok(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being started still shares the descriptor.
        let _ = self.0.unlock();
    }
}

/// Whether the existing `path` is what a run of the program left under this name.
fn is_own(record: &[Entry], name: &str, path: &Path) -> io::Result<bool> {
    let found = path.symlink_metadata().map_err(at(path))?;
    if !found.is_file() && !found.is_dir() {
        return Ok(false);
    }
    let known: Vec<&String> =
        record.iter().filter(|entry| entry.name == name).map(|entry| &entry.fingerprint).collect();
    if known.is_empty() {
        return Ok(false);
    }
    Ok(known.contains(&&identity(path)?) || known.contains(&&contents(path)?))
}

/// Identifies a file or directory while its contents change. Inode numbers are reused, so the time of creation is included if known.
fn identity(path: &Path) -> io::Result<String> {
    let found = path.symlink_metadata().map_err(at(path))?;
    let created = found.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    Ok(format!("{UNFINISHED}{}:{}", found.ino(), created.unwrap_or_default().as_nanos()))
}

/// The hash of a file's bytes, or of the names and sizes of everything below a directory.
fn contents(path: &Path) -> io::Result<String> {
    let mut hasher = Sha256::default();
    if path.is_dir() {
        hash_tree(path, Path::new(""), &mut hasher).map_err(at(path))?;
        return Ok(tree_fingerprint(&hasher.finalize()));
    }
    let mut file = File::open(path).map_err(at(path))?;
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer).map_err(at(path))? {
            0 => return Ok(file_fingerprint(&hasher.finalize())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

fn hash_tree(root: &Path, below: &Path, hasher: &mut Sha256) -> io::Result<()> {
    let mut entries = fs::read_dir(root.join(below))?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (name, found) = (below.join(entry.file_name()), entry.metadata()?);
        hasher.update(name.as_os_str().as_encoded_bytes());
        if found.is_dir() {
            hasher.update(b"/\0");
            hash_tree(root, &name, hasher)?;
        } else {
            hasher.update(format!("\0{}\0", found.len()));
        }
    }
    Ok(())
}

fn file_fingerprint(hash: &[u8]) -> String {
    format!("sha256:{}", hex::encode(hash))
}

fn tree_fingerprint(hash: &[u8]) -> String {
    format!("tree:{}", hex::encode(hash))
}

fn record_path(dir: &Path, program: &str) -> PathBuf {
    dir.join(format!(".{program}-files"))
}

fn read_record(path: &Path, program: &str) -> io::Result<Vec<Entry>> {
    if !exists(path)? {
        return Ok(Vec::new());
    }
    let is_file = path.symlink_metadata().map_err(at(path))?.is_file();
    let bytes = if is_file { fs::read(path).map_err(at(path))? } else { Vec::new() };
    parse_record(&String::from_utf8_lossy(&bytes)).ok_or_else(|| foreign(path, program))
}

/// `None` if the text is no record, or if it names something outside its directory.
fn parse_record(text: &str) -> Option<Vec<Entry>> {
    let lines = text.strip_prefix(RECORD_HEADER)?.strip_prefix('\n')?.lines();
    let entry = |line: &str| {
        let (fingerprint, name) = line.split_once(' ')?;
        let is_inside = name.split('/').all(|part| !["", ".", ".."].contains(&part));
        is_inside.then(|| Entry { fingerprint: fingerprint.to_owned(), name: name.to_owned() })
    };
    lines.map(entry).collect()
}

/// Unlike [`Path::exists`], this counts a dangling link, and does not hide errors.
fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(at(path)(error)),
    }
}

fn delete(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.map_err(at(path))
}

fn make_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |dir| durable::make_dirs(dir, Access::Ordinary).map_err(at(dir)))
}

fn foreign(path: &Path, program: &str) -> io::Error {
    let message = format!(
        "{} was not written by {program}, or has been changed since; move it away or choose another path",
        path.display()
    );
    io::Error::new(ErrorKind::AlreadyExists, message)
}

/// Adds the path to an error of the system.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
