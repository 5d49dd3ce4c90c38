//! Brings the files of one offer into `incoming/`, in pieces.
//!
//! A file grows under `part/` in the directory of the node that sends it, and a later attempt goes on where it ends. Units may come
//! from any node; the other files only from the one that has offered them.
//!
//! Invariants: a file gets its final name only when it is synced and all its checksums are right; the pieces in flight are bounded
//! for all groups together, and shrink when they queue up.

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tercet_proto::v1;
use tercet_storage::archive::{Head, HeadFile, InFolder, parse_file_name, verify_unit};
use tercet_storage::folder::{Folder, Writer};
use tercet_storage::table::Table;
use tokio::time::{Instant, sleep, timeout};

use super::attempt::Attempt;
use super::manifest::{File, Kind, Manifest, UNITS, dir_from, dir_of};
use super::policy::{LANES, Source, Window, rest};
use super::progress::{Progress, Stage};
use super::rows;
use crate::raft::runtime::run_blocking;

/// How long a piece may take.
const PIECE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time without a piece its node is asked whether it is there, and has as long to answer. A piece holds lanes that the other
/// groups' copies wait for, and a quorum may need any of these groups.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A file is synced after this many bytes, so that the log's flushes never wait behind much.
const SYNC_BYTES: u64 = 16 << 20;
/// The pages of a table that are checked at once.
const CHECK_PAGES: u64 = 4096;
/// How often a file is taken from one node. The first try may have gone on from other bytes: a unit changes when it is compressed.
const TRIES: u32 = 2;

/// Why the files have not all arrived.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interrupted {
    /// The offering node does not answer, or its offer has ended.
    #[error("{0}")]
    Source(String),
    /// No node has sent this file intact.
    #[error("{0} does not arrive intact")]
    Damaged(String),
    #[error("the copy needs {needed} bytes beside the disk's reserve, and {free} are free")]
    NoRoom { needed: u64, free: u64 },
    #[error("incoming/: {0}")]
    Disk(#[from] io::Error),
}

/// Why one node has not sent a file.
enum Unsent {
    Declined(String),
    Silent(String),
    Disk(io::Error),
}

/// What the lanes share.
struct Pace {
    window: Window,
    /// The source's newest batch. While it changes, the source is writing entries.
    log_batch: Option<u64>,
    /// When something last arrived.
    progressed: Option<Instant>,
}

/// The transfer of one offer.
pub(super) struct Transfer<'a> {
    attempt: &'a Attempt,
    manifest: &'a Manifest,
    /// The offering node first, then the others that have units.
    nodes: Vec<u64>,
    pace: Mutex<Pace>,
}

/// Runs work on the folder off the runtime's threads.
async fn on_disk<T: Send + 'static>(
    folder: &Arc<dyn Folder>,
    work: impl FnOnce(&Arc<dyn Folder>) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let folder = folder.clone();
    run_blocking(move || work(&folder)).await.map_err(io::Error::other)?
}

/// Whether a file is the head of an offloaded unit.
fn is_head(file: &File) -> bool {
    parse_file_name(&file.name).is_some_and(|(_, is_head)| is_head)
}

/// Whether a file has arrived before. A unit of another epoch may have the same name.
fn is_here(folder: &Arc<dyn Folder>, file: &File) -> bool {
    match file.kind {
        Kind::Unit(id) if is_head(file) => {
            HeadFile::read(&InFolder { folder: folder.clone(), path: file.path.clone() })
                .is_ok_and(|kept| kept.head.id == id)
        }
        Kind::Unit(id) => Head::read(&InFolder { folder: folder.clone(), path: file.path.clone() })
            .is_ok_and(|head| head.id == id),
        Kind::Tail(_) | Kind::Table | Kind::Rows { .. } => {
            folder.len(&file.path).is_ok_and(|bytes| bytes == file.bytes)
        }
    }
}

/// Removes what earlier offers have brought and this one does not need. Returns the missing files, with the bytes that they lack.
fn take_stock(folder: &Arc<dyn Folder>, manifest: &Manifest) -> io::Result<(Vec<File>, u64)> {
    let (group, node) = (manifest.offer.group, manifest.offer.from_node);
    let (all, own, parts) = (dir_of(group), dir_from(group, node), part_dir(group, node));
    let is_offered = |name: &str| manifest.files().any(|file| file.name == name);
    let keep_only = |dir: &str, is_kept: &dyn Fn(&str) -> bool| {
        let mut others = folder.list(dir)?.into_iter().filter(|found| !is_kept(&found.name));
        others.try_for_each(|found| folder.remove(&format!("{dir}/{}", found.name)))
    };
    keep_only(&all, &|name| name == UNITS || name == node.to_string())?;
    keep_only(&own, &|name| name == PART || is_offered(name))?;
    keep_only(&parts, &is_offered)?;
    let missing: Vec<File> = manifest.files().filter(|file| !is_here(folder, file)).cloned().collect();
    let begun: u64 = folder.list(&parts)?.iter().filter_map(|part| part.bytes).sum();
    let lacking = total_bytes(&missing).saturating_sub(begun);
    Ok((missing, lacking))
}

fn total_bytes<'f>(files: impl IntoIterator<Item = &'f File>) -> u64 {
    files.into_iter().map(|file| file.bytes).fold(0, u64::saturating_add)
}

const PART: &str = "part";

fn part_dir(group: u32, node: u64) -> String {
    format!("{}/{PART}", dir_from(group, node))
}

impl<'a> Transfer<'a> {
    /// `source` has made the offer.
    pub(super) fn new(
        attempt: &'a Attempt,
        manifest: &'a Manifest,
        source: Source,
        others: &[Source],
    ) -> Self {
        let others = others.iter().map(|other| other.node).filter(|node| *node != source.node);
        let window = Window::new(attempt.archive.limits().block_bytes, source.is_far);
        let pace = Mutex::new(Pace { window, log_batch: None, progressed: None });
        Self { attempt, manifest, nodes: [source.node].into_iter().chain(others).collect(), pace }
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When something last arrived. None: nothing has.
    pub(super) fn progressed(&self) -> Option<Instant> {
        self.pace().progressed
    }

    /// Fetches all files that are missing.
    pub(super) async fn run(&self) -> Result<(), Interrupted> {
        let (replica, manifest) = (&self.attempt.replica, self.manifest.clone());
        let (missing, lacking) =
            on_disk(self.attempt.folder(), move |folder| take_stock(folder, &manifest)).await?;
        // The tail and the rows are written once more, into the log and the index.
        let needed =
            lacking.saturating_add(total_bytes(self.manifest.tail.iter().chain([&self.manifest.rows])));
        let reserve = replica.topology.limits.disk_reserve_bytes;
        let free = self.attempt.folder().free_bytes().map_or(u64::MAX, |free| free.saturating_sub(reserve));
        // Units of the former directory are linked, if they can be.
        if needed > free && !replica.copies.reuse.get().is_some_and(|reuse| reuse.may_link()) {
            return Err(Interrupted::NoRoom { needed, free });
        }
        let (total, files) = (total_bytes(self.manifest.files()), self.manifest.files().count() as u64);
        let from = replica.name_of(self.manifest.offer.from_node);
        self.attempt.show(|progress| {
            *progress = Progress {
                stage: Stage::Fetching,
                from,
                index: self.manifest.applied.index,
                copied_bytes: total.saturating_sub(total_bytes(&missing)),
                total_bytes: total,
                copied_files: files - missing.len() as u64,
                total_files: files,
                reused_bytes: progress.reused_bytes,
                waits_for: String::new(),
            }
        });
        let (mut waiting, mut lanes) = (missing.iter(), FuturesUnordered::new());
        loop {
            while lanes.len() < LANES as usize
                && let Some(file) = waiting.next()
            {
                lanes.push(self.fetch(file));
            }
            let Some(fetched) = lanes.next().await else { return Ok(()) };
            fetched?;
        }
    }

    /// Shows that `bytes` of a file are here. `counted` is what was shown before.
    fn count(&self, file: &File, counted: &mut u64, bytes: u64) {
        let (before, now) = (std::mem::replace(counted, bytes.min(file.bytes)), bytes.min(file.bytes));
        self.attempt.show(|progress| {
            progress.copied_bytes = progress.copied_bytes.saturating_sub(before).saturating_add(now)
        });
    }

    async fn fetch(&self, file: &File) -> Result<(), Interrupted> {
        let mut counted = 0;
        if self.reuse(file).await? {
            self.attempt
                .show(|progress| progress.reused_bytes = progress.reused_bytes.saturating_add(file.bytes));
        } else {
            self.fetch_from_any(file, &mut counted).await?;
        }
        self.count(file, &mut counted, file.bytes);
        self.attempt.show(|progress| progress.copied_files += 1);
        self.pace().progressed = Some(Instant::now());
        Ok(())
    }

    /// Takes a unit from the former directory. False: it has to be fetched.
    async fn reuse(&self, file: &File) -> io::Result<bool> {
        let (Kind::Unit(_), Some(reuse)) = (file.kind, self.attempt.replica.copies.reuse.get()) else {
            return Ok(false);
        };
        let (reuse, group, unit) = (reuse.clone(), self.attempt.group, file.clone());
        let path = format!("{}.reused", file.path);
        let to = path.clone();
        match on_disk(self.attempt.folder(), move |folder| reuse.take(&**folder, group, &unit, &to)).await {
            Ok(is_taken) => Ok(is_taken && self.accept(path, file).await?),
            Err(error) => {
                tracing::warn!(unit = file.name, %error, "it is not reused");
                Ok(false)
            }
        }
    }

    async fn fetch_from_any(&self, file: &File, counted: &mut u64) -> Result<(), Interrupted> {
        let is_unit = matches!(file.kind, Kind::Unit(_));
        for (place, node) in self.nodes.iter().take(if is_unit { usize::MAX } else { 1 }).enumerate() {
            let part = format!("{}/{}", part_dir(self.attempt.group, *node), file.name);
            let of_source =
                |why| Interrupted::Source(format!("{}: {why}", self.attempt.replica.name_of(*node)));
            for _ in 0..TRIES {
                match self.download(*node, file, &part, counted).await {
                    Ok(()) if self.accept(part.clone(), file).await? => return Ok(()),
                    Ok(()) => tracing::warn!(file = file.name, node, "what has arrived is damaged"),
                    Err(Unsent::Disk(error)) => return Err(error.into()),
                    Err(Unsent::Silent(why)) if place == 0 => return Err(of_source(why)),
                    Err(Unsent::Declined(why)) if !is_unit => return Err(of_source(why)),
                    Err(Unsent::Silent(_) | Unsent::Declined(_)) => break,
                }
            }
        }
        Err(Interrupted::Damaged(file.name.clone()))
    }

    /// Completes the file `part` with what a node sends, and syncs it.
    async fn download(&self, node: u64, file: &File, part: &str, counted: &mut u64) -> Result<(), Unsent> {
        let (folder, path) = (self.attempt.folder(), part.to_owned());
        let open = move |folder: &Arc<dyn Folder>| match folder.len(&path) {
            Ok(held) => match folder.resume(&path, held) {
                // A crash has torn the last block of an encrypted file.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok((folder.create(&path)?, 0)),
                writer => Ok((writer?, held)),
            },
            Err(_) => Ok((folder.create(&path)?, 0)),
        };
        let (mut writer, mut held): (Box<dyn Writer>, u64) =
            on_disk(folder, open).await.map_err(Unsent::Disk)?;
        let (mut size, mut unsynced) = (None, 0);
        let reserve = self.attempt.replica.topology.limits.disk_reserve_bytes;
        loop {
            self.count(file, counted, held);
            let answer = self.piece(node, file, held).await?;
            let bytes = answer.piece.len() as u64;
            (held, unsynced) = (held + bytes, unsynced + bytes);
            // A file that has changed meanwhile fails its check, and is taken anew.
            let has_changed = *size.get_or_insert(answer.file_bytes) != answer.file_bytes;
            let is_last = has_changed || bytes == 0 || held >= answer.file_bytes;
            let syncs = is_last || unsynced >= SYNC_BYTES;
            let write = move |folder: &Arc<dyn Folder>| {
                // The log and the index need the reserve.
                if folder.free_bytes().is_some_and(|free| free < reserve) {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                writer.write_all(&answer.piece)?;
                if syncs {
                    writer.sync()?;
                }
                Ok(writer)
            };
            writer = on_disk(folder, write).await.map_err(Unsent::Disk)?;
            if is_last {
                return Ok(());
            }
            unsynced = if syncs { 0 } else { unsynced };
        }
    }

    /// Asks for the next piece when the line has room for it.
    async fn piece(&self, node: u64, file: &File, offset: u64) -> Result<v1::FetchFileResponse, Unsent> {
        let (replica, window) = (&self.attempt.replica, self.pace().window);
        let (bytes, lanes) = window.next_piece();
        // Acquiring fails only if the semaphore is closed, and it never is.
        let _lanes = replica.copies.lanes.acquire_many(lanes).await;
        let request = v1::FetchFileRequest {
            header: Some(replica.params.peers.header(node, self.attempt.group)),
            offer: self.manifest.offer.id,
            name: file.name.clone(),
            offset,
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
        };
        let asked = Instant::now();
        let answer = replica.params.peers.fetch_file(node, request);
        let answer = while_there(answer, || self.is_there(node)).await.map_err(Unsent::Silent)?;
        if !answer.declined.is_empty() {
            return Err(Unsent::Declined(answer.declined));
        }
        let pause = {
            let (mut pace, took) = (self.pace(), asked.elapsed());
            pace.window.on_piece(window, answer.piece.len(), took);
            pace.progressed = Some(Instant::now());
            rest(
                took,
                pace.log_batch.replace(answer.log_batch).is_some_and(|before| before != answer.log_batch),
            )
        };
        if !pause.is_zero() {
            sleep(pause).await;
        }
        Ok(answer)
    }

    /// Whether a node answers at all, even if it would make no new offer.
    async fn is_there(&self, node: u64) -> bool {
        let peers = &self.attempt.replica.params.peers;
        let header = Some(peers.header(node, self.attempt.group));
        peers.offer_copy(node, v1::OfferCopyRequest { header, ..Default::default() }).await.is_ok()
    }

    /// Gives the file at `path` its final name if it is intact, and removes it otherwise.
    async fn accept(&self, path: String, file: &File) -> io::Result<bool> {
        let (is_intact, to) = (self.is_intact(path.clone(), file).await, file.path.clone());
        let settle = move |folder: &Arc<dyn Folder>| {
            if is_intact {
                folder.rename(&path, &to)?;
            }
            folder.remove(&path).map(|()| is_intact)
        };
        on_disk(self.attempt.folder(), settle).await
    }

    async fn is_intact(&self, path: String, file: &File) -> bool {
        let folder = self.attempt.folder().clone();
        let checked = match file.kind {
            Kind::Unit(id) if is_head(file) => {
                run_blocking(move || {
                    HeadFile::read(&InFolder { folder, path }).is_ok_and(|kept| kept.head.id == id)
                })
                .await
            }
            Kind::Unit(id) | Kind::Tail(id) => {
                run_blocking(move || verify_unit(&InFolder { folder, path }).is_ok_and(|head| head.id == id))
                    .await
            }
            Kind::Rows { crc } => {
                run_blocking(move || rows::read_checked(&*folder, &path, crc).is_ok()).await
            }
            Kind::Table => return is_table_intact(folder, path).await,
        };
        checked.unwrap_or(false)
    }
}

/// Waits for a piece: long if its node is only slow, and briefly if that does not answer `probe` either.
async fn while_there<T, Probe: Future<Output = bool>>(
    piece: impl Future<Output = Result<T, String>>,
    probe: impl Fn() -> Probe,
) -> Result<T, String> {
    let gone = async {
        sleep(PROBE_INTERVAL).await;
        while timeout(PROBE_INTERVAL, probe()).await == Ok(true) {
            sleep(PROBE_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        answer = piece => answer,
        _ = timeout(PIECE_TIMEOUT, gone) => Err("no answer in time".into()),
    }
}

/// Checks a table in steps, because it may be very large. Its name states its id.
async fn is_table_intact(folder: Arc<dyn Folder>, path: String) -> bool {
    let Ok(Ok(table)) = run_blocking(move || Table::open_unlisted(folder, &path)).await else { return false };
    let mut check = table.check();
    loop {
        match run_blocking(move || (check.step(CHECK_PAGES), check)).await {
            Ok((Ok(false), unfinished)) => check = unfinished,
            Ok((Ok(true), _)) => return true,
            Ok((Err(_), _)) | Err(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_is_waited_for_and_a_lost_one_is_not() {
        const NEVER: u64 = 1_000;
        // In seconds: when the piece arrives, when its node falls silent, and when the wait ends.
        for (arrives, falls_silent, expected) in [
            (9, NEVER, Ok(9)),
            (3, 0, Ok(3)),
            (NEVER, 0, Err(4)),
            (NEVER, 3, Err(6)),
            (NEVER, NEVER, Err(10)),
        ] {
            let began = Instant::now();
            let now = || began.elapsed().as_secs();
            let piece = async {
                sleep(Duration::from_secs(arrives)).await;
                Ok(now())
            };
            let probe = || async { now() < falls_silent || std::future::pending().await };
            assert_eq!(while_there(piece, probe).await.map_err(|_| now()), expected);
        }
    }
}
