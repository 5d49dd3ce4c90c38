//! The directory of a journal's export.
//!
//! Invariants: one process writes into it at a time; only files that are named like an export's are ever removed or moved; a file
//! and its name are durable before the manifest lists it.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access, NewFile};
use tercet_base::input;
use tercet_proto::canonical::{BusinessDate, Hash, Sha256, check_journal_name};

use crate::error::{ExportError, at};
use crate::manifest::{Listed, Manifest, VERSION};
use crate::rows::Table;

const MANIFEST: &str = "_manifest.json";
/// Holds unfinished files. Query engines skip names that begin with a dot or an underscore.
const UNFINISHED: &str = ".unfinished";
const VOID: &str = "_void";
const LOCK: &str = ".lock";

/// The path of a file, below the journal's folder.
pub(crate) fn path_of(table: Table, date: BusinessDate, first_seq: u64, last_seq: u64) -> String {
    format!("{}/date={date}/{first_seq}-{last_seq}.parquet", table.name())
}

/// Whether [`path_of`] gives this path.
fn is_ours(path: &str) -> bool {
    let again = || {
        let (table, rest) = path.split_once("/date=")?;
        let (date, name) = rest.split_once('/')?;
        let (first, last) = name.strip_suffix(".parquet")?.split_once('-')?;
        let table = Table::ALL.into_iter().find(|known| known.name() == table)?;
        Some(path_of(table, BusinessDate::parse(date)?, first.parse().ok()?, last.parse().ok()?))
    };
    again().is_some_and(|again| again == path)
}

/// The names in a directory, without those that file systems and file managers leave. None if it is missing, or is a file.
fn names(dir: &Path) -> Result<Vec<String>, ExportError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries.map_err(at(dir))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names = names.collect::<io::Result<Vec<_>>>().map_err(at(dir))?;
    Ok(names.into_iter().filter(|name| !name.starts_with('.') && name != "lost+found").collect())
}

fn make_dirs(dir: &Path) -> Result<(), ExportError> {
    durable::make_dirs(dir, Access::Ordinary).map_err(at(dir))
}

fn foreign(path: &Path, why: impl Into<String>) -> ExportError {
    ExportError::Foreign { path: path.to_path_buf(), why: why.into() }
}

/// The manifest in a folder, which must be of this cluster.
fn read_manifest(dir: &Path, cluster_id: &str) -> Result<Option<Manifest>, ExportError> {
    let path = dir.join(MANIFEST);
    let bytes = match input::read_unmarked(&path, input::LARGE) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        bytes => bytes.map_err(at(&path))?,
    };
    let manifest: Manifest = serde_json::from_slice(&bytes)
        .map_err(|error| foreign(&path, format!("it is no manifest of this version ({error})")))?;
    let end = manifest.part_ends().pop().unwrap_or(manifest.origin);
    if manifest.version != VERSION
        || end != manifest.cursor
        || !manifest.files.iter().all(|file| is_ours(&file.path))
    {
        return Err(foreign(&path, "it was edited, or written by a newer version"));
    }
    if manifest.cluster_id != cluster_id {
        let why =
            format!("it is an export of cluster {}, and this is cluster {cluster_id}", manifest.cluster_id);
        return Err(foreign(&path, why));
    }
    Ok(Some(manifest))
}

/// Checks that `out` is empty, or holds exports of this cluster.
fn check_out(out: &Path, cluster_id: &str) -> Result<(), ExportError> {
    if out.exists() && !out.is_dir() {
        return Err(foreign(out, "it is no directory"));
    }
    let mut has_other = false;
    for dir in names(out)?.iter().map(|name| out.join(name)) {
        // Looked at first: another export may be beginning there.
        has_other |= !dir.is_dir() || !names(&dir)?.is_empty();
        if read_manifest(&dir, cluster_id)?.is_some() {
            return Ok(());
        }
    }
    if has_other { Err(foreign(out, "it is not empty, and holds no export")) } else { Ok(()) }
}

/// A journal's folder, locked.
pub(crate) struct Folder {
    dir: PathBuf,
    /// On NFS, only the lock of a file keeps other machines out.
    _lock: File,
}

impl Folder {
    /// Opens the journal's folder in `out`. Returns its manifest; a new folder gets `empty`.
    pub(crate) fn open(out: &Path, empty: Manifest) -> Result<(Self, Manifest), ExportError> {
        let dir = out.join(&empty.journal);
        check_journal_name(&empty.journal, "journal")
            .map_err(|refusal| foreign(&dir, refusal.to_string()))?;
        if !dir.join(MANIFEST).exists() {
            check_out(out, &empty.cluster_id)?;
            make_dirs(&dir)?;
        }
        let file = durable::open(&dir.join(LOCK), Access::Ordinary, durable::OFlags::RDWR)
            .and_then(|file| file.sync_all().and_then(|()| durable::sync_dir(&dir)).map(|()| file));
        let lock = file.map_err(at(&dir))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => ExportError::Busy(dir.clone()),
            TryLockError::Error(error) => at(&dir)(error),
        })?;
        let folder = Self { dir: dir.clone(), _lock: lock };
        match read_manifest(&dir, &empty.cluster_id)? {
            Some(manifest) if manifest.journal == empty.journal => Ok((folder, manifest)),
            Some(manifest) => {
                Err(foreign(&dir, format!("it is an export of journal {:?}", manifest.journal)))
            }
            None if names(&dir)?.is_empty() => folder.keep(&empty).map(|()| (folder, empty)),
            None => Err(foreign(&dir, format!("it is not empty, and has no {MANIFEST}"))),
        }
    }

    /// A place for an unfinished file.
    pub(crate) fn unfinished(&self, name: &str) -> Result<PathBuf, ExportError> {
        let dir = self.dir.join(UNFINISHED);
        make_dirs(&dir)?;
        Ok(dir.join(name))
    }

    /// Gives a synced file its name below the folder, durably.
    pub(crate) fn publish(&self, from: &Path, path: &str) -> Result<(), ExportError> {
        let to = self.dir.join(path);
        to.parent().map_or(Ok(()), make_dirs)?;
        durable::rename(from, &to).map_err(at(&to))?;
        // A run that was killed may have made these directories, and not synced them.
        let mut above = to.ancestors().skip(2).take_while(|dir| dir.starts_with(&self.dir));
        above.try_for_each(|dir| durable::sync_dir(dir).map_err(at(dir)))
    }

    /// Replaces the manifest.
    pub(crate) fn keep(&self, manifest: &Manifest) -> Result<(), ExportError> {
        let path = self.unfinished(MANIFEST)?;
        let mut text = serde_json::to_vec_pretty(manifest).map_err(at(&path))?;
        text.push(b'\n');
        NewFile::new(self.dir.join(MANIFEST), Access::Ordinary).via(&path).put(&text).map_err(at(&path))
    }

    /// Moves files to `_void/EPOCH/`. A run that was killed may have moved some already.
    pub(crate) fn set_aside(&self, files: &[Listed], epoch: u64) -> Result<(), ExportError> {
        for file in files.iter().filter(|file| self.dir.join(&file.path).exists()) {
            self.publish(&self.dir.join(&file.path), &format!("{VOID}/{epoch}/{}", file.path))?;
        }
        Ok(())
    }

    /// Checks that every listed file is there with its length, and that all of them or a [`share`] have their SHA-256.
    pub(crate) fn check(&self, manifest: &Manifest, is_whole: bool) -> Result<(), ExportError> {
        let sizes: Vec<_> = manifest.files.iter().map(|file| file.bytes).collect();
        let drawn = share(&sizes, RandomState::new().hash_one(()));
        for (index, file) in manifest.files.iter().enumerate() {
            let by_content = is_whole || drawn.contains(&index);
            let path = self.dir.join(&file.path);
            let why = match fs::metadata(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    "the manifest lists it, but it is missing"
                }
                Err(error) => return Err(at(&path)(error)),
                Ok(found) if found.len() != file.bytes => "its length has changed since it was exported",
                Ok(_) if by_content && sha256_of(&path).map_err(at(&path))? != file.sha256 => {
                    "its content has changed since it was exported"
                }
                Ok(_) => continue,
            };
            return Err(ExportError::Changed { path, why });
        }
        Ok(())
    }

    /// Removes what a run has left that was killed or has failed.
    pub(crate) fn remove_unlisted(&self, manifest: &Manifest) -> Result<(), ExportError> {
        // The manifest on the disk counts: a run may fail after it has replaced that.
        let kept = read_manifest(&self.dir, &manifest.cluster_id)?;
        let listed: BTreeSet<_> =
            kept.as_ref().unwrap_or(manifest).files.iter().map(|file| &file.path).collect();
        for table in Table::ALL.map(Table::name) {
            for date in names(&self.dir.join(table))? {
                let dir = self.dir.join(table).join(&date);
                for name in names(&dir)? {
                    let path = format!("{table}/{date}/{name}");
                    if is_ours(&path) && !listed.contains(&path) {
                        fs::remove_file(dir.join(&name)).map_err(at(&dir.join(&name)))?;
                        durable::sync_dir(&dir).map_err(at(&dir))?;
                    }
                }
                // Fails unless it is empty.
                drop(fs::remove_dir(&dir));
            }
        }
        let unfinished = self.dir.join(UNFINISHED);
        if unfinished.exists() { fs::remove_dir_all(&unfinished).map_err(at(&unfinished)) } else { Ok(()) }
    }
}

/// The files whose content an ordinary run checks: from a random one on, 256 MiB, or a tenth of the files if that is more.
fn share(sizes: &[u64], random: u64) -> BTreeSet<usize> {
    const BYTES: u64 = 256 << 20;
    let first = usize::try_from(random % sizes.len().max(1) as u64).unwrap_or(0);
    let (mut drawn, mut bytes) = (BTreeSet::new(), 0_u64);
    for index in (first..sizes.len()).chain(0..first) {
        if bytes >= BYTES && drawn.len() >= sizes.len().div_ceil(10) {
            break;
        }
        drawn.insert(index);
        bytes = bytes.saturating_add(sizes[index]);
    }
    drawn
}

fn sha256_of(path: &Path) -> io::Result<Hash> {
    let (mut file, mut hash, mut buffer) = (File::open(path)?, Sha256::default(), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash.finalize()),
            count => hash.update(&buffer[..count]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Cursor;

    fn open(out: &Path, cluster: &str, journal: &str) -> Result<(Folder, Manifest), ExportError> {
        Folder::open(out, Manifest::new(cluster, journal, Cursor { seq: 0, chain_hash: [0; 32] }))
    }

    #[test]
    fn a_run_checks_a_small_export_whole_and_a_tenth_of_a_large_one() {
        assert_eq!(share(&[], 7), BTreeSet::new());
        assert_eq!(share(&[1 << 20; 256], 7).len(), 256);
        assert_eq!(share(&[100 << 20; 5], 9), [4, 0, 1].into());
        assert_eq!(share(&[1 << 30; 20], 7), [7, 8].into());
    }

    fn put(path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "x").unwrap();
    }

    #[test]
    fn only_an_empty_directory_or_an_export_of_this_cluster_is_written_to() {
        for (file, is_taken) in
            [(".DS_Store", true), ("notes.txt", false), ("j/notes.txt", false), ("j/_manifest.json", false)]
        {
            let out = tempfile::tempdir().unwrap();
            put(&out.path().join(file));
            assert_eq!(
                !matches!(open(out.path(), "a", "j"), Err(ExportError::Foreign { .. })),
                is_taken,
                "{file}"
            );
        }
        let out = tempfile::tempdir().unwrap();
        let first = open(out.path(), "a", "j").unwrap();
        assert!(matches!(open(out.path(), "a", "j"), Err(ExportError::Busy(_))));
        drop(first);
        for journal in ["j", "k"] {
            assert!(matches!(open(out.path(), "b", journal), Err(ExportError::Foreign { .. })), "{journal}");
            open(out.path(), "a", journal).unwrap();
        }
    }

    #[test]
    fn only_unlisted_files_with_the_names_of_an_export_are_removed() {
        let out = tempfile::tempdir().unwrap();
        let (folder, manifest) = open(out.path(), "a", "j").unwrap();
        let files = [
            ("entries/date=2026-01-05/1-2.parquet", false),
            ("postings/date=2026-01-06/3-3.parquet", false),
            (".unfinished/any", false),
            ("entries/date=2026-01-05/mine.parquet", true),
            ("entries/date=2026-01-05/01-2.parquet", true),
            ("entries/README", true),
            ("_void/2/entries/date=2026-01-05/1-2.parquet", true),
        ];
        files.iter().for_each(|(path, _)| put(&out.path().join("j").join(path)));
        folder.remove_unlisted(&manifest).unwrap();
        for (path, stays) in files {
            assert_eq!(out.path().join("j").join(path).exists(), stays, "{path}");
        }
    }
}
