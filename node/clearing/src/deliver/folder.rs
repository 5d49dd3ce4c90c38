//! The folder of a journal's deliveries: a folder for each bank, and `.deliver`, which remembers how far they are.
//!
//! A batch is written and synced in `.deliver/batch-N`. The new state, which names it, commits it. Only then are its files renamed into the
//! banks' folders. The next run finishes the batch that the state names, and removes any other.
//!
//! Invariants: a file appears whole and once, after those with lower numbers; none is replaced; nothing depends on what the banks' folders
//! still hold; one run has the folder at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use serde::{Deserialize, Serialize};
use tercet_base::durable::{self, Access, NewFile, OFlags};
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::file::{FileNames, file_name};
use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::v1;

use super::batch::{Batch, MARK_BYTES, Sender, Status, write_statuses};
use super::outbox::Outbox;
use crate::failure::{Failure, FailureKind};
use crate::text::hex;

const OWN: &str = ".deliver";
const STATE: &str = "state.json";
/// The beginning of each delivered entry's chain hash, by seq. What lies beyond the state's end means nothing.
const MARKS: &str = "chain";
const VERSION: u32 = 1;
const NUMBER_DIGITS: usize = 8;
const STATUS_ENDING: &str = ".status.csv";
const MAX_THREADS: usize = 16;
const MIN_BANKS_OF_THREAD: usize = 3;
const LOCK_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Bank {
    folder: String,
    /// The number of its last file.
    files: u64,
    /// The newest entry of which it knows.
    last_seq: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    version: u32,
    journal: String,
    /// The hash of the journal's creation record.
    origin: String,
    batch: u64,
    seq: u64,
    chain_hash: String,
    /// The entries of one settlement say the same, and may lie in two batches.
    last_status: Status,
    banks: BTreeMap<String, Bank>,
}

impl State {
    /// A bank keeps its folder, whoever comes later with a name that differs only in case.
    fn bank(&mut self, name: &str) -> &mut Bank {
        let mut new = Bank::default();
        if !self.banks.contains_key(name) {
            let mut names = FileNames::default();
            let alike = self
                .banks
                .iter()
                .filter(|(known, bank)| known.eq_ignore_ascii_case(name) && bank.folder == file_name(known));
            alike.for_each(|(known, _)| drop(names.name(known)));
            new.folder = names.name(name);
        }
        self.banks.entry(name.to_owned()).or_insert(new)
    }
}

/// The folder, while this run has it.
#[derive(Debug)]
pub(super) struct Folder {
    root: PathBuf,
    own: PathBuf,
    state: State,
    origin: Hash,
    chain_hash: Hash,
    sender: Sender,
    marks: File,
    /// The files that this run has put into place.
    pub(super) written: u64,
}

fn at(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", path.display()))
}

fn names_in(dir: &Path) -> Result<Vec<String>, Failure> {
    let name = |found: io::Result<fs::DirEntry>| Ok(found?.file_name().to_string_lossy().into_owned());
    let mut names: Vec<_> = fs::read_dir(dir).and_then(|all| all.map(name).collect()).map_err(at(dir))?;
    names.sort_unstable();
    Ok(names)
}

/// Takes each bank's staged files in their order, and the banks side by side: syncs that wait together share the disk's flush.
fn each_by_bank(names: &[String], take: impl Fn(&str) -> Result<(), Failure> + Sync) -> Result<(), Failure> {
    let banks: Vec<_> =
        names.chunk_by(|one, other| one.split('+').next() == other.split('+').next()).collect();
    let take = |share: &[&[String]]| share.iter().copied().flatten().try_for_each(|name| take(name));
    let mut shares = banks.chunks(banks.len().div_ceil(MAX_THREADS).max(MIN_BANKS_OF_THREAD));
    std::thread::scope(|scope| {
        let (own, take) = (shares.next().unwrap_or_default(), &take);
        let others: Vec<_> = shares.map(|share| scope.spawn(move || take(share))).collect();
        let ended = others
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        take(own).and_then(|()| ended.collect())
    })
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
    pub(super) async fn open(
        root: &Path,
        journal: &v1::Journal,
        sender: Sender,
        timeout: Duration,
    ) -> Result<Self, Failure> {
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
        let state = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                ensure_unused(root)?;
                if marks.metadata().map_err(at(&own))?.len() > 0 {
                    return Err(damaged(&"it is gone, so nothing says how far the deliveries are"));
                }
                let (journal, origin) = (journal.name.clone(), hex(&origin));
                State { version: VERSION, journal, chain_hash: origin.clone(), origin, ..State::default() }
            }
            Err(error) => return Err(at(&path)(error)),
        };
        if state.version != VERSION {
            return Err(damaged(&"another version of tercet has written it"));
        } else if state.origin != hex(&origin) {
            let why = format!(
                "--out {}: it has the deliveries of another journal, {}",
                root.display(),
                state.journal
            );
            return Err(Failure::input(why));
        }
        let chain_hash = tercet_base::hex::decode(&state.chain_hash).and_then(|it| it.try_into().ok());
        let chain_hash = chain_hash.ok_or_else(|| damaged(&"its chain_hash is none"))?;
        let mut folder =
            Self { root: root.to_owned(), own, state, origin, chain_hash, sender, marks, written: 0 };
        // A killed run may have renamed the state without syncing that.
        if path.exists() { durable::sync_dir(&folder.own).map_err(at(&path)) } else { folder.save() }?;
        folder.publish()?;
        Ok(folder)
    }

    /// A name for a temporary file.
    pub(super) fn scratch(&self) -> PathBuf {
        self.own.join("scratch")
    }

    fn stage(&mut self, batch: &Batch) -> Result<(), Failure> {
        self.state.batch += 1;
        let sender = self.sender.clone();
        for file @ (address, content) in &batch.files {
            self.add(&address.bank, &address.ending(), content.last_seq, |out, number| {
                batch.write(out, file, number, &sender)
            })?;
        }
        let mut statuses = batch.statuses.clone();
        statuses
            .retain(|(status, _)| std::mem::replace(&mut self.state.last_status, status.clone()) != *status);
        if let Some((_, seq)) = statuses.last() {
            for bank in self.banks_from(0) {
                self.add(&bank, STATUS_ENDING, *seq, |out, _| write_statuses(out, &statuses))?;
            }
        }
        let written = self.marks.write_all_at(&batch.marks, self.state.seq * MARK_BYTES as u64);
        written.and_then(|()| self.marks.sync_data()).map_err(at(&self.own.join(MARKS)))
    }

    fn staging(&self) -> PathBuf {
        self.own.join(format!("batch-{}", self.state.batch))
    }

    /// Writes a bank's next file aside, as `FOLDER+NAME`. No folder has a plus in its name.
    fn add(
        &mut self,
        bank: &str,
        ending: &str,
        last_seq: u64,
        write: impl FnOnce(&mut BufWriter<File>, u64) -> Result<(), WriteError>,
    ) -> Result<(), Failure> {
        let (staging, bank) = (self.staging(), self.state.bank(bank));
        (bank.files, bank.last_seq) = (bank.files + 1, bank.last_seq.max(last_seq));
        let path = staging.join(format!("{}+{:0NUMBER_DIGITS$}{ending}", bank.folder, bank.files));
        let file = durable::make_dirs(&staging, Access::Ordinary)
            .and_then(|()| durable::create(&path, Access::Ordinary));
        let mut out = BufWriter::with_capacity(1 << 16, file.map_err(at(&path))?);
        write(&mut out, bank.files).map_err(io::Error::other).and_then(|()| out.flush()).map_err(at(&path))
    }

    fn finish(&mut self, end: (u64, Hash)) -> Result<(), Failure> {
        self.seal(end)?;
        self.publish()
    }

    /// From here on, the batch counts as delivered.
    fn seal(&mut self, (seq, hash): (u64, Hash)) -> Result<(), Failure> {
        let staging = self.staging();
        if staging.exists() {
            let sync = |name: &str| {
                File::open(staging.join(name)).and_then(|file| file.sync_all()).map_err(at(&staging))
            };
            each_by_bank(&self.staged()?, sync)?;
            durable::sync_dir(&staging).map_err(at(&staging))?;
        }
        (self.state.seq, self.state.chain_hash, self.chain_hash) = (seq, hex(&hash), hash);
        self.save()
    }

    fn save(&self) -> Result<(), Failure> {
        let path = self.own.join(STATE);
        let file = NewFile::new(&path, Access::Ordinary).via(self.own.join("state.part"));
        serde_json::to_vec_pretty(&self.state)
            .map_err(io::Error::other)
            .and_then(|bytes| file.put(&bytes))
            .map_err(at(&path))
    }

    /// The files that are written aside, in their order.
    fn staged(&self) -> Result<Vec<String>, Failure> {
        if self.staging().exists() { names_in(&self.staging()) } else { Ok(Vec::new()) }
    }

    fn place(&self, name: &str) -> Result<(), Failure> {
        let Some((bank, file)) = name.split_once('+') else { return Ok(()) };
        let (from, dir) = (self.staging().join(name), self.root.join(bank));
        let to = dir.join(file);
        // After a power cut, a file may have both names.
        if to.symlink_metadata().is_ok()
            && fs::read(&to).map_err(at(&to))? != fs::read(&from).map_err(at(&from))?
        {
            let why = format!(
                "{} is there already, with other content: is {OWN} older than the deliveries?",
                to.display()
            );
            return Err(Failure::new(FailureKind::Verification, why));
        }
        durable::make_dirs(&dir, Access::Ordinary).and_then(|()| fs::rename(&from, &to)).map_err(at(&to))
    }

    fn publish(&mut self) -> Result<(), Failure> {
        let names = self.staged()?;
        each_by_bank(&names, |name| self.place(name))?;
        // After all renames, so that the first sync commits them together.
        let mut banks: Vec<String> =
            names.iter().filter_map(|name| Some(name.split_once('+')?.0.to_owned())).collect();
        banks.dedup();
        each_by_bank(&banks, |bank| {
            durable::sync_dir(&self.root.join(bank)).map_err(at(&self.root.join(bank)))
        })?;
        if !names.is_empty() {
            durable::sync_dir(&self.staging()).map_err(at(&self.own))?;
        }
        self.written += names.len() as u64;
        let left = names_in(&self.own)?.into_iter().filter(|name| name.starts_with("batch-"));
        left.map(|name| self.own.join(name)).try_for_each(|dir| fs::remove_dir_all(&dir).map_err(at(&dir)))
    }
}

impl Outbox for Folder {
    fn end(&self) -> (u64, Hash) {
        (self.state.seq, self.chain_hash)
    }

    fn has_delivered(&self, seq: u64, hash: &Hash) -> Result<bool, Failure> {
        let mut mark = [0; MARK_BYTES];
        self.marks
            .read_exact_at(&mut mark, (seq - 1) * MARK_BYTES as u64)
            .map_err(at(&self.own.join(MARKS)))?;
        Ok(hash.starts_with(&mark))
    }

    fn banks_from(&self, seq: u64) -> Vec<String> {
        self.state
            .banks
            .iter()
            .filter(|(_, bank)| bank.last_seq >= seq)
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn commit(&mut self, batch: Batch) -> Result<(), Failure> {
        let Some(end) = batch.end else { return Ok(()) };
        self.stage(&batch)?;
        self.finish(end)
    }

    fn void_after(&mut self, seq: u64, hash: Option<Hash>) -> Result<(), Failure> {
        self.state.batch += 1;
        self.state.last_status = Status { status: "VOID".to_owned(), ..Status::default() };
        let statuses = [(self.state.last_status.clone(), seq + 1)];
        for bank in self.banks_from(seq + 1) {
            self.add(&bank, STATUS_ENDING, seq, |out, _| write_statuses(out, &statuses))?;
            self.state.bank(&bank).last_seq = seq;
        }
        self.finish((seq, hash.unwrap_or(self.origin)))
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::write::forward::Booked;

    use super::super::batch::{Form, Row};
    use super::*;

    async fn open(root: &Path) -> Result<Folder, Failure> {
        Folder::open(root, &v1::Journal::default(), Sender::default(), Duration::ZERO).await
    }

    /// One payment for each bank, from this seq on.
    fn batch(first: u8, banks: &[&str]) -> Batch {
        let (mut batch, references) = (Batch::default(), &v1::References::default());
        for (number, to) in (first..).zip(banks) {
            let (seq, date, currency) = (number.into(), "2026-01-05", "CNY");
            let booked =
                Booked { seq, date, amount: 1, currency, digits: 2, from: "X", to, references, original: "" };
            batch.add_row(Form::Credits, &booked, 1, Row::default());
            batch.pass(seq, [number; 32], 0);
        }
        batch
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
            let (mut folder, second) = (open(root).await.unwrap(), batch(2, &["A", "B"]));
            folder.commit(batch(1, &["A"])).unwrap();
            folder.stage(&second).unwrap();
            if steps > 0 {
                folder.seal(second.end.unwrap()).unwrap();
            }
            if steps > 1 {
                // A file in the place of B's folder ends the run after A's file.
                fs::write(root.join(if steps == 2 { "B" } else { "C" }), "").unwrap();
                assert_eq!(folder.publish().is_ok(), steps == 3);
                drop(fs::remove_file(root.join("B")));
            }
            assert!(open(root).await.unwrap_err().message.contains("another run"));
            drop(folder);
            collect();
            let mut folder = open(root).await.unwrap();
            if folder.end().0 == 1 {
                folder.commit(second).unwrap();
            }
            folder.commit(batch(4, &["B"])).unwrap();
            collect();
            assert_eq!(got, [["1: 1", "2: 2"], ["1: 3", "2: 4"]], "{steps}");
        }
    }

    #[tokio::test]
    async fn only_banks_with_void_entries_are_told_and_the_numbers_go_on() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = open(dir.path()).await.unwrap();
        folder.commit(batch(1, &["b"])).unwrap();
        folder.commit(batch(2, &["B", "B"])).unwrap();
        assert!(folder.has_delivered(2, &[2; 32]).unwrap() && !folder.has_delivered(3, &[2; 32]).unwrap());
        folder.void_after(2, Some([2; 32])).unwrap();
        folder.commit(batch(3, &["b", "B"])).unwrap();
        assert_eq!(take(&dir.path().join("b")), ["1: 1", "2: 3"]);
        assert_eq!(take(&dir.path().join("%42")), ["1: 2 3", "2: VOID,,,,3", "3: 4"]);
    }

    #[tokio::test]
    async fn a_folder_whose_state_is_lost_or_old_delivers_nothing_again() {
        let dir = tempfile::tempdir().unwrap();
        let (root, state) = (dir.path(), dir.path().join(OWN).join(STATE));
        let mut folder = open(root).await.unwrap();
        let old = fs::read(&state).unwrap();
        folder.commit(batch(1, &["A"])).unwrap();
        drop(folder);
        fs::write(&state, old).unwrap();
        assert_eq!(
            open(root).await.unwrap().commit(batch(1, &["A", "A"])).unwrap_err().kind,
            FailureKind::Verification
        );
        fs::remove_dir_all(root.join(OWN)).unwrap();
        assert_eq!(open(root).await.unwrap_err().kind, FailureKind::Input);
        assert_eq!(take(&root.join("A")), ["1: 1"]);
    }
}
