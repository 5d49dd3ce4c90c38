//! The folder of a journal's deliveries: a folder for each bank, and `.deliver`, which remembers how far they are.
//!
//! A batch is written and synced in `.deliver/batch-N`. The new state, which names it, commits it. Only then are its files published. The
//! next run finishes the batch that the state names, and removes any other. Files that a bank's folder has not taken wait in
//! `.deliver/waiting`.
//!
//! Invariants: no committed file is lost; nothing depends on what the banks' folders still hold; one run has the folder at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tercet_base::durable::{self, Access, NewFile, OFlags};
use tercet_base::input;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;
use tokio::time::Instant;

use super::batch::MARK_BYTES;
use super::outbox::{Mark, Outbox};
use super::plan::LastFiles;
use super::progress::{self, Files, NUMBER_DIGITS, Progress, STATUS_ENDING};
use super::publish::{Source, at, each_bank, publish, unless_missing};
use crate::failure::{Failure, FailureKind};
use crate::text::hex;

const OWN: &str = ".deliver";
const STATE: &str = "state.json";
/// The beginning of each delivered entry's chain hash, by seq. What lies beyond the state's end means nothing.
const MARKS: &str = "chain";
/// The same for the journal's plans that were followed, by number.
const PLANS: &str = "plans";
/// Exists if the first run had `--local`.
const COPY: &str = "local";
/// Exists if it was confirmed while the journal had no plan.
const FIRST: &str = "first";
const WAITING: &str = "waiting";
const VERSION: u32 = 1;
const LOCK_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Serialize, Deserialize)]
struct State {
    version: u32,
    journal: String,
    /// The hash of the journal's creation record.
    origin: String,
    batch: u64,
    #[serde(flatten)]
    progress: Progress,
}

/// The folder, while this run has it.
#[derive(Debug)]
pub(super) struct Folder {
    root: PathBuf,
    own: PathBuf,
    state: State,
    marks: File,
    /// The files that this run has put into place.
    written: u64,
    /// By a bank's folder: why this run puts no more files there.
    faults: BTreeMap<String, Failure>,
}

/// A folder that does not exist has none.
fn names_in(dir: &Path) -> Result<Vec<String>, Failure> {
    let name = |found: io::Result<fs::DirEntry>| Ok(found?.file_name().to_string_lossy().into_owned());
    let mut names = Vec::new();
    unless_missing(fs::read_dir(dir).and_then(|all| all.map(name).collect()).map(|found| names = found))
        .map_err(at(dir))?;
    names.sort_unstable();
    Ok(names)
}

/// Whether the mark at a place, from 1, begins a hash.
fn has_mark(file: &File, place: u64, hash: &[u8]) -> io::Result<bool> {
    let mut mark = [0; MARK_BYTES];
    match file.read_exact_at(&mut mark, (place - 1) * MARK_BYTES as u64) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| hash.starts_with(&mark)),
    }
}

fn put_marks(file: &File, first_place: u64, marks: &[u8]) -> io::Result<()> {
    file.write_all_at(marks, (first_place - 1) * MARK_BYTES as u64).and_then(|()| file.sync_data())
}

/// Without the state, what such a file holds would be delivered again.
fn ensure_unused(root: &Path) -> Result<(), Failure> {
    let is_delivery = |name: &String| {
        let (number, ending) = name.split_at_checked(NUMBER_DIGITS).unwrap_or_default();
        number.parse::<u64>().is_ok() && (ending.starts_with("-session-") || ending == STATUS_ENDING)
    };
    let banks = names_in(root)?.into_iter().filter(|name| name != OWN).map(|name| root.join(name));
    match banks
        .filter(|dir| dir.is_dir())
        .find(|dir| names_in(dir).is_ok_and(|names| names.iter().any(is_delivery)))
    {
        Some(dir) => Err(Failure::input(format!(
            "{} has deliveries, but {OWN}/{STATE}, which says how far they are, is gone",
            dir.display()
        ))),
        None => Ok(()),
    }
}

impl Folder {
    /// Takes the folder, and finishes what a killed run has left. It waits so long for another run.
    pub(super) async fn open(root: &Path, journal: &v1::Journal, timeout: Duration) -> Result<Self, Failure> {
        let (own, deadline) = (root.join(OWN), Instant::now() + timeout);
        durable::make_dirs(&own, Access::Ordinary).map_err(at(root))?;
        let marks = durable::open(&own.join(MARKS), Access::Ordinary, OFlags::RDWR).map_err(at(&own))?;
        loop {
            match marks.try_lock() {
                Ok(()) => break,
                Err(fs::TryLockError::WouldBlock) if Instant::now() < deadline => {
                    tokio::time::sleep(LOCK_POLL).await
                }
                Err(fs::TryLockError::WouldBlock) => {
                    return Err(Failure::failed(format!(
                        "{}: another run is still delivering there",
                        root.display()
                    )));
                }
                Err(fs::TryLockError::Error(error)) => return Err(at(&own)(error)),
            }
        }
        let (path, origin) = (own.join(STATE), sha256(&journal.creation_record));
        let damaged = |why: &dyn std::fmt::Display| {
            Failure::new(FailureKind::Verification, format!("{}: {why}", path.display()))
        };
        let state = match input::read(&path, input::LARGE) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                ensure_unused(root)?;
                if marks.metadata().map_err(at(&own))?.len() > 0 {
                    return Err(damaged(&"it is gone, so nothing says how far the deliveries are"));
                }
                let (journal, origin) = (journal.name.clone(), hex(&origin));
                let progress = Progress { chain_hash: origin.clone(), ..Progress::default() };
                State { version: VERSION, journal, origin, batch: 0, progress }
            }
            Err(error) => return Err(at(&path)(error)),
        };
        if state.version != VERSION {
            return Err(damaged(&"another version of tercet has written it"));
        } else if state.origin != hex(&origin) {
            let why = format!(
                "--out {}: it has the deliveries of another journal, which was created separately under the name {}; give this journal a new folder",
                root.display(),
                state.journal
            );
            return Err(Failure::input(why));
        }
        state.progress.hash_of_end().ok_or_else(|| damaged(&"its chain_hash is none"))?;
        let mut folder =
            Self { root: root.to_owned(), own, state, marks, written: 0, faults: BTreeMap::new() };
        // A killed run may have renamed the state without syncing that.
        if path.exists() { durable::sync_dir(&folder.own).map_err(at(&path)) } else { folder.save() }?;
        folder.publish()?;
        Ok(folder)
    }

    /// A name for a temporary file.
    pub(super) fn scratch(&self) -> PathBuf {
        self.own.join("scratch")
    }

    /// Keeps a later run from taking this folder for the banks' outbox.
    pub(super) fn note_copy(&self) -> Result<(), Failure> {
        self.put_flag(COPY)
    }

    fn put_flag(&self, name: &str) -> Result<(), Failure> {
        let path = self.own.join(name);
        if path.exists() { Ok(()) } else { NewFile::new(&path, Access::Ordinary).put(&[]).map_err(at(&path)) }
    }

    fn staging(&self, batch: u64) -> PathBuf {
        self.own.join(format!("batch-{batch}"))
    }

    /// The file of the plans' marks. None: no plan was followed.
    fn plans(&self) -> Result<Option<File>, Failure> {
        let (path, mut file) = (self.own.join(PLANS), None);
        unless_missing(File::open(&path).map(|opened| file = Some(opened))).map_err(at(&path))?;
        Ok(file)
    }

    fn save(&self) -> Result<(), Failure> {
        let path = self.own.join(STATE);
        let file = NewFile::new(&path, Access::Ordinary).via(self.own.join("state.part"));
        serde_json::to_vec_pretty(&self.state)
            .map_err(io::Error::other)
            .and_then(|bytes| file.put(&bytes))
            .map_err(at(&path))
    }

    /// From here on, the staged batch counts as delivered.
    fn seal(&mut self, progress: Progress) -> Result<(), Failure> {
        (self.state.batch, self.state.progress) = (self.state.batch + 1, progress);
        self.save()
    }

    fn publish(&mut self) -> Result<(), Failure> {
        let (staging, waiting, mut sources) =
            (self.staging(self.state.batch), self.own.join(WAITING), Vec::new());
        for dir in [&waiting, &staging] {
            sources.extend(names_in(dir)?.iter().filter_map(|name| Source::of(dir, name)));
        }
        sources.retain(|source| !self.faults.contains_key(&source.folder));
        sources.sort_unstable();
        for (folder, count, ended) in publish(&self.root, &sources) {
            self.written += count;
            self.faults.extend(ended.err().map(|fault| (folder.to_owned(), fault)));
        }
        for name in names_in(&staging)? {
            let moved = durable::make_dirs(&waiting, Access::Ordinary)
                .and_then(|()| fs::rename(staging.join(&name), waiting.join(name)));
            moved.map_err(at(&waiting))?;
        }
        for dir in [&waiting, &staging].into_iter().filter(|dir| dir.exists()) {
            durable::sync_dir(dir).map_err(at(dir))?;
        }
        // It stays while it has files.
        drop(fs::remove_dir(&waiting));
        let left = names_in(&self.own)?.into_iter().filter(|name| name.starts_with("batch-"));
        left.map(|name| self.own.join(name)).try_for_each(|dir| fs::remove_dir_all(&dir).map_err(at(&dir)))
    }
}

impl Outbox for Folder {
    fn progress(&self) -> &Progress {
        &self.state.progress
    }

    fn has_delivered(&self, seq: u64, hash: &[u8]) -> Result<bool, Failure> {
        has_mark(&self.marks, seq, hash).map_err(at(&self.own.join(MARKS)))
    }

    fn last_plan(&self) -> Result<u64, Failure> {
        let length =
            self.plans()?.map(|file| file.metadata()).transpose().map_err(at(&self.own.join(PLANS)))?;
        Ok(length.map_or(0, |found| found.len() / MARK_BYTES as u64))
    }

    fn has_followed(&self, number: u64, mark: Mark) -> Result<bool, Failure> {
        self.plans()?
            .map_or(Ok(false), |file| has_mark(&file, number, &mark).map_err(at(&self.own.join(PLANS))))
    }

    fn is_copy(&self) -> bool {
        self.own.join(COPY).exists()
    }

    fn is_first(&self) -> bool {
        self.own.join(FIRST).exists()
    }

    fn note_first(&self) -> Result<(), Failure> {
        self.put_flag(FIRST)
    }

    fn stage(&mut self, files: &Files, skipped: &LastFiles) -> Result<u32, Failure> {
        let staging = self.staging(self.state.batch + 1);
        unless_missing(fs::remove_dir_all(&staging)).map_err(at(&staging))?;
        let is_written =
            |file: &progress::File| skipped.get(&file.bank).is_none_or(|last| file.number > *last);
        if files.list.iter().any(is_written) {
            durable::make_dirs(&staging, Access::Ordinary).map_err(at(&staging))?;
        }
        let write = |checksum: &mut crc32fast::Hasher, file: &progress::File| {
            let name = format!("{}+{}", file.folder, file.name());
            let path = staging.join(&name);
            let bytes = files.bytes(file).map_err(io::Error::other).map_err(at(&path))?;
            [name.as_bytes(), &bytes].into_iter().for_each(|part| checksum.update(part));
            if is_written(file) {
                let mut out = durable::create(&path, Access::Ordinary).map_err(at(&path))?;
                out.write_all(&bytes).and_then(|()| durable::finish(out)).map_err(at(&path))?;
            }
            Ok::<_, Failure>(())
        };
        let banks: Vec<_> = files.list.chunk_by(|one, other| one.bank == other.bank).collect();
        let mut checksum = crc32fast::Hasher::new();
        for of_bank in each_bank(&banks, |files| {
            let mut checksum = crc32fast::Hasher::new();
            files.iter().try_for_each(|file| write(&mut checksum, file)).map(|()| checksum)
        }) {
            checksum.combine(&of_bank?);
        }
        if staging.exists() {
            durable::sync_dir(&staging).map_err(at(&staging))?;
        }
        if files.batch.end.is_some() {
            put_marks(&self.marks, files.batch.first_seq(), &files.batch.marks)
                .map_err(at(&self.own.join(MARKS)))?;
        }
        Ok(checksum.finalize())
    }

    fn commit(&mut self, progress: Progress, plan: Option<(u64, Mark)>) -> Result<(), Failure> {
        if let Some((number, mark)) = plan {
            let path = self.own.join(PLANS);
            let file = durable::open(&path, Access::Ordinary, OFlags::WRONLY).map_err(at(&path))?;
            // Higher numbers are those of a lost history. If they stayed, every later run would ask for the banks' last files.
            file.set_len(number * MARK_BYTES as u64).map_err(at(&path))?;
            put_marks(&file, number, &mark).and_then(|()| durable::close(file)).map_err(at(&path))?;
        }
        self.seal(progress)?;
        self.publish()
    }

    fn outcome(&self) -> (u64, Result<(), Failure>) {
        let Some(first) = self.faults.values().next() else { return (self.written, Ok(())) };
        let causes: Vec<&str> = self.faults.values().map(|fault| fault.message.as_str()).collect();
        let why = format!(
            "{}. The other banks have their files; these wait in {OWN}/{WAITING} for the next run",
            causes.join("; ")
        );
        (self.written, Err(Failure::new(first.kind, why)))
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::write::forward::Booked;

    use super::super::batch::{Batch, Form, Row, Sender};
    use super::super::plan::Plan;
    use super::*;

    async fn open(root: &Path) -> Result<Folder, Failure> {
        Folder::open(root, &v1::Journal::default(), Duration::ZERO).await
    }

    /// Stages one payment for each bank, from this seq on.
    fn stage(folder: &mut Folder, first: u8, banks: &[&str]) -> Progress {
        let (mut batch, references) = (Batch::default(), &v1::References::default());
        for (number, to) in (first..).zip(banks) {
            let (seq, date, currency) = (number.into(), "2026-01-05", "CNY");
            let booked =
                Booked { seq, date, amount: 1, currency, digits: 2, from: "X", to, references, original: "" };
            batch.add_row(Form::Credits, &booked, 1, Row::default());
            batch.pass(seq, [number; 32], 0);
        }
        let mut after = folder.progress().clone();
        folder.stage(&after.advance(batch, Sender::default()), &LastFiles::new()).unwrap();
        after
    }

    fn deliver(folder: &mut Folder, first: u8, banks: &[&str]) -> Result<(), Failure> {
        let after = stage(folder, first, banks);
        folder.commit(after, None).unwrap();
        folder.outcome().1
    }

    /// Takes a bank's files away: each one's number, and the second column of its rows.
    fn take(dir: &Path) -> Vec<String> {
        let take = |name: String| {
            let text = fs::read_to_string(dir.join(&name)).unwrap();
            fs::remove_file(dir.join(&name)).unwrap();
            let rows = text
                .lines()
                .skip(1)
                .map(|line| if line.starts_with("VOID") { line } else { line.split(',').nth(1).unwrap() });
            format!(
                "{}: {}",
                name[..NUMBER_DIGITS].trim_start_matches('0'),
                rows.collect::<Vec<_>>().join(" ")
            )
        };
        names_in(dir).unwrap_or_default().into_iter().map(take).collect()
    }

    #[tokio::test]
    async fn a_run_that_ends_at_any_step_leaves_each_payment_to_be_delivered_once() {
        for steps in 0..4 {
            let dir = tempfile::tempdir().unwrap();
            let (root, mut got) = (dir.path(), [Vec::new(), Vec::new()]);
            let mut collect =
                || got.iter_mut().zip(["A", "B"]).for_each(|(got, bank)| got.extend(take(&root.join(bank))));
            let mut folder = open(root).await.unwrap();
            deliver(&mut folder, 1, &["A"]).unwrap();
            let after = stage(&mut folder, 2, &["A", "B"]);
            if steps > 0 {
                folder.seal(after).unwrap();
            }
            if steps > 1 {
                // A file in the place of B's folder holds its file back.
                fs::write(root.join(if steps == 2 { "B" } else { "C" }), "").unwrap();
                folder.publish().unwrap();
                assert_eq!(folder.outcome().1.is_ok(), steps == 3);
                drop(fs::remove_file(root.join("B")));
            }
            assert!(open(root).await.unwrap_err().message.contains("another run"));
            drop(folder);
            collect();
            let mut folder = open(root).await.unwrap();
            if folder.progress().seq == 1 {
                deliver(&mut folder, 2, &["A", "B"]).unwrap();
            }
            deliver(&mut folder, 4, &["B"]).unwrap();
            collect();
            assert_eq!(got, [["1: 1", "2: 2"], ["1: 3", "2: 4"]], "{steps}");
        }
    }

    #[tokio::test]
    async fn a_fault_of_one_folder_stops_no_other_bank_and_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("A"), "").unwrap();
        for first in [1, 3] {
            assert!(deliver(&mut open(dir.path()).await.unwrap(), first, &["A", "B"]).is_err());
        }
        assert_eq!(take(&dir.path().join("B")), ["1: 2", "2: 4"]);
        fs::remove_file(dir.path().join("A")).unwrap();
        deliver(&mut open(dir.path()).await.unwrap(), 5, &["A"]).unwrap();
        assert_eq!(take(&dir.path().join("A")), ["1: 1", "2: 3", "3: 5"]);
    }

    #[tokio::test]
    async fn only_banks_with_void_entries_are_told_and_the_numbers_go_on() {
        let dir = tempfile::tempdir().unwrap();
        let (mut folder, none) = (open(dir.path()).await.unwrap(), LastFiles::new());
        deliver(&mut folder, 1, &["b"]).unwrap();
        deliver(&mut folder, 2, &["B", "B"]).unwrap();
        assert!(folder.has_delivered(2, &[2; 32]).unwrap() && !folder.has_delivered(3, &[2; 32]).unwrap());
        let void = Plan::of_void(folder.progress(), (2, [2; 32]), &none, &none);
        folder.stage(&void.status_files(), &none).unwrap();
        folder.commit(void.after, None).unwrap();
        deliver(&mut folder, 3, &["b", "B"]).unwrap();
        assert_eq!(take(&dir.path().join("b")), ["1: 1", "2: 3"]);
        assert_eq!(take(&dir.path().join("%42")), ["1: 2 3", "2: VOID,,,,3", "3: 4"]);
    }

    #[tokio::test]
    async fn a_folder_whose_state_is_lost_or_old_delivers_nothing_again() {
        let dir = tempfile::tempdir().unwrap();
        let (root, state) = (dir.path(), dir.path().join(OWN).join(STATE));
        let mut folder = open(root).await.unwrap();
        let old = fs::read(&state).unwrap();
        deliver(&mut folder, 1, &["A"]).unwrap();
        drop(folder);
        fs::write(&state, old).unwrap();
        assert_eq!(
            deliver(&mut open(root).await.unwrap(), 1, &["A", "A"]).unwrap_err().kind,
            FailureKind::Verification
        );
        fs::remove_dir_all(root.join(OWN)).unwrap();
        assert_eq!(open(root).await.unwrap_err().kind, FailureKind::Input);
        assert_eq!(take(&root.join("A")), ["1: 1"]);
    }
}
