//! Gives up the damaged end of a log, if a takeover was confirmed with `--accept-loss` (docs/contributors/design-replication.md).
//!
//! When the node starts again after its pledge, the log is copied up to its damage. The old log is kept as a whole, because it may hold later
//! entries that can be salvaged. The archive stays where it is: the copy begins at the same purge point, and goes on with it.
//!
//! ```text
//! copy to given-up-N/log  ->  EPOCH lowers the floors  ->  NODE names the copy  ->  the proofs move to given-up-N
//!     ->  log and given-up-N/log change places
//! ```
//!
//! Invariants: each step is durable before the next one; after a crash the next start continues, because NODE and the two logs say how far the
//! steps have come; no entry is given up that is not behind a lost one; nothing is given up before the entry that people have accepted.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use tercet_base::durable::{rename, sync_dir};
use tercet_datadir::log::committed_index;
use tercet_proto::canonical::sha256;
use tercet_proto::topology::{DiskSetting, Topology};
use tercet_storage::disk::open_directory;
use tercet_storage::{Done, LogError, LogOptions, SegmentLog, StoreId, files};

use super::attach::attach_archive;
use super::{ServerError, disk_choice, given_up, open_log};
use crate::epoch::{Loss, Record};
use crate::identity::Identity;
use crate::replica::repair::purge_archived;
use crate::succession::logs::{intact_through, losses};

/// Payload bytes that are copied at once.
const PORTION_BYTES: usize = 8 << 20;

/// Does what is left to do, if anything.
///
/// # Errors
/// The log cannot be read or copied. The next start tries again.
pub(super) fn finish(
    dir: &Path,
    disk: DiskSetting,
    topology: &Topology,
    identity: &Identity,
) -> Result<(), ServerError> {
    let state = identity.epoch();
    let Some(chosen) = state.next.as_ref().filter(|_| !state.losses().is_empty()) else { return Ok(()) };
    let failed = |why: &dyn std::fmt::Display| {
        ServerError::Services(format!("data directory {}: its log cannot be shortened: {why}", dir.display()))
    };
    let noted = identity.noted().store;
    // The log that NODE names lies aside only until the two have changed places.
    let (there, _) = places(dir, chosen.number());
    if let Some(copy) = there.iter().find(|aside| store_in(aside).ok().flatten() == Some(noted)) {
        return exchange(dir, copy).map_err(|error| failed(&error));
    }
    let (log, _) = open_log(dir, disk, topology, identity)?;
    attach_archive(dir, &log, identity).map_err(|error| given_up(&log, dir, error))?;
    if !is_accepted(&losses(&log), &chosen.losses) {
        // The node starts as it is. If the disk has lost more than people know of, its answer to `tercet takeover` says so.
        log.close();
        return Ok(());
    }
    let store = store_of_copy(chosen, noted);
    let aside = place_aside(dir, chosen.number(), store);
    tracing::warn!(kept = %aside.display(), "the log is copied up to its damage");
    let copied = copy(&log, &aside, disk, topology, store);
    log.close();
    let batch = copied.map_err(|error| failed(&error))?;
    lower_floors(&log, identity).map_err(|error| failed(&error))?;
    identity.replace_log(store, batch).map_err(|error| failed(&error))?;
    exchange(dir, &aside).map_err(|error| failed(&error))
}

/// Whether something is to be given up, and all of it was accepted.
///
/// Regression: a disk had lost more when the node started again. All groups were cut at their first lost entry, whatever people had accepted, and
/// the certificate called the receipts behind it proven.
fn is_accepted(found: &[Loss], accepted: &[Loss]) -> bool {
    !found.is_empty() && found.iter().all(|loss| loss.is_accepted(accepted))
}

/// The copy's id follows from the choices and the log that is copied, so a later start recognises it, also after a new approval.
fn store_of_copy(chosen: &Record, copied: StoreId) -> StoreId {
    let mut id = [0; 16];
    let choices = chosen.clone().choices().encode();
    id.copy_from_slice(&sha256(&[b"shortened", &copied.0[..], &choices[..]].concat())[..16]);
    StoreId(id)
}

/// The directories of an epoch in which logs are copied and kept, and the next one.
fn places(dir: &Path, epoch: u64) -> (Vec<PathBuf>, PathBuf) {
    let named = |number: usize| {
        let more = if number == 1 { String::new() } else { format!("-{number}") };
        dir.join(format!("given-up-{epoch}{more}"))
    };
    let there: Vec<PathBuf> = (1..).map(named).take_while(|path| path.exists()).collect();
    let next = named(there.len() + 1);
    (there, next)
}

/// The id of the log in a directory.
fn store_in(dir: &Path) -> io::Result<Option<StoreId>> {
    Ok(StoreId::parse(std::fs::read_to_string(dir.join("log/STORE"))?.trim()))
}

/// Where the copy is made, and the old log is kept later. A log that was given up earlier is never touched.
///
/// Regression: when a dying disk lost more before the takeover was fixed, the second copy took the place of the first old log, and nothing could
/// be salvaged from it.
fn place_aside(dir: &Path, epoch: u64, store: StoreId) -> PathBuf {
    let is_copy = |path: &PathBuf| match store_in(path) {
        Ok(found) => found == Some(store),
        // A copy that was interrupted early has no id yet. One that cannot be read may be an old log.
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    let (there, next) = places(dir, epoch);
    there.into_iter().find(is_copy).unwrap_or(next)
}

/// Copies each group up to its first lost entry. Returns the copy's last durable batch.
fn copy(
    log: &SegmentLog,
    aside: &Path,
    disk: DiskSetting,
    topology: &Topology,
    store: StoreId,
) -> Result<u64, Box<dyn Error>> {
    // A copy that was interrupted.
    if aside.exists() {
        std::fs::remove_dir_all(aside)?;
    }
    files::make_dir(aside)?;
    let options = LogOptions {
        segment_bytes: u64::from(topology.storage.segment_mib) << 20,
        store: Some(store),
        ..LogOptions::default()
    };
    let disk = open_directory(&aside.join("log"), disk_choice(disk))?;
    let (copy, _) = SegmentLog::open_keyed(disk, options, log.key(), &mut |_| Ok(()))?;
    for group in log.groups() {
        futures::executor::block_on(purge_archived(log, group))?;
        // Otherwise the next epoch would write other entries where a unit has some.
        let archived = log.archive().and_then(|archive| archive.newest(group));
        if let Some(unit) = archived.filter(|unit| Some(unit.last) > kept_through(log, group)) {
            return Err(
                format!("{} is damaged, and holds entries that are to be given up", unit.path()).into()
            );
        }
        copy_group(log, &copy, group)?;
    }
    copy.close();
    Ok(copy.durable_batch())
}

/// The last entry that is kept of a group. None: its log is empty.
fn kept_through(log: &SegmentLog, group: u32) -> Option<u64> {
    intact_through(log, group).or(log.state(group).last.map(|last| last.index))
}

/// A log that had reached its floor may end before it now. One that was still being copied is still incomplete.
///
/// Regression: a node that had once been replaced gave up what followed an entry before its floor. From then on its log counted as still
/// being copied, and nobody could go on with the last copy of the ledger.
fn lower_floors(log: &SegmentLog, identity: &Identity) -> io::Result<()> {
    for group in log.groups() {
        let state = log.state(group);
        let reached = state.last.into_iter().chain(state.committed).map(|point| point.index).max();
        let (floor, end) = (identity.epoch().floor(group), kept_through(log, group).unwrap_or(0));
        if end < floor && reached >= Some(floor) {
            identity.lower_floor(group, end)?;
        }
    }
    Ok(())
}

fn copy_group(log: &SegmentLog, copy: &SegmentLog, group: u32) -> Result<(), LogError> {
    let state = log.state(group);
    if let Some(vote) = state.vote.clone() {
        durable(|done| copy.save_vote(group, vote, done))?;
    }
    if let Some(purged) = state.purged {
        durable(|done| copy.purge(group, purged, done))?;
    }
    let end = kept_through(log, group).map_or(0, |last| last + 1);
    let mut from = state.purged.map_or(0, |purged| purged.index + 1);
    while from < end {
        // Damage that was not known yet is an error. Nobody has accepted it, and the next start finds it.
        let records = log.read(group, from..end, PORTION_BYTES)?;
        let Some(last) = records.last() else { break };
        from = last.index + 1;
        durable(|done| copy.append(group, records, done))?;
    }
    let committed =
        state.committed.or(state.purged).map(|_| committed_index(&state).min(end.saturating_sub(1)));
    match committed.and_then(|index| copy.point(group, index)) {
        Some(committed) => copy.save_committed(group, committed),
        None => Ok(()),
    }
}

/// Waits on this thread.
fn durable(submit: impl FnOnce(Done) -> Result<(), LogError>) -> Result<(), LogError> {
    let (tx, rx) = std::sync::mpsc::channel();
    submit(Box::new(move |result| drop(tx.send(result))))?;
    rx.recv().unwrap_or(Err(LogError::Closed))
}

/// Moves the proofs away, which speak of the old log, and then puts the copy in its place.
fn exchange(dir: &Path, aside: &Path) -> io::Result<()> {
    for proof in proofs(dir)? {
        if let Some(name) = proof.file_name() {
            rename(&proof, &aside.join(name))?;
        }
    }
    let sync = || sync_dir(aside).and_then(|()| sync_dir(dir));
    sync()?;
    renameat_with(CWD, aside.join("log"), CWD, dir.join("log"), RenameFlags::EXCHANGE)?;
    sync()
}

fn proofs(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    let is_proof =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("proof-"));
    Ok(paths.collect::<io::Result<Vec<_>>>()?.into_iter().filter(is_proof).collect())
}

#[cfg(test)]
mod tests {
    use tercet_storage::LogRecord;
    use tercet_storage::archive::{Cluster, Codec, Progress};

    use super::*;
    use crate::epoch::{self, Epoch, Keeper, State};
    use crate::identity::Drawn;

    fn topology() -> Topology {
        let mut topology = Topology::default_on(20_000).expect("the default topology");
        topology.storage.segment_mib = 4;
        topology
    }

    /// The directory of a node whose log holds ten entries, and that has pledged to give up what follows entry 3.
    fn pledged(dir: &Path) -> Identity {
        let drawn = Drawn { incarnation: 5, store: StoreId([1; 16]), nonce: 1 };
        let identity = Identity::open(dir, "c", 5, "c1", drawn).expect("a new directory");
        let (log, _) = open_log(dir, DiskSetting::Portable, &topology(), &identity).expect("a new log");
        for index in 0..10 {
            let payload = format!("the entry {index}").into_bytes().into();
            let record = LogRecord { index, term: 1, leader: 1, tag: 1, payload };
            durable(|done| log.append(0, vec![record], done)).expect("written");
        }
        log.close();
        let chosen = Record {
            cluster_id: [7; 16],
            follows: Epoch::FIRST,
            made_at_us: 0,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: Vec::new(),
            groups: Vec::new(),
            losses: vec![Loss { group: 0, after: 3 }],
            confirmed_by: Vec::new(),
        };
        identity.keep(State::FIRST.pledge(chosen, (1, 5)).expect("a member may pledge")).expect("stored");
        identity
    }

    fn flip_a_bit(dir: &Path, entry: u64) {
        let text = format!("the entry {entry}").into_bytes();
        for file in std::fs::read_dir(dir.join("log")).expect("a log") {
            let path = file.expect("a file").path();
            let mut bytes = std::fs::read(&path).expect("readable");
            if let Some(at) = bytes.windows(text.len()).position(|found| found == text) {
                bytes[at] ^= 1;
                return std::fs::write(&path, bytes).expect("written");
            }
        }
        panic!("entry {entry} is nowhere in the log");
    }

    /// Regression: the damage was no longer where people had accepted it, because a sector had become readable again. Nothing was given up, and the
    /// takeover could neither go on nor be taken back.
    #[test]
    fn a_log_is_cut_at_its_damage_whenever_that_is_behind_what_was_accepted() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path();
        let identity = pledged(dir);
        let last_after_start = || {
            finish(dir, DiskSetting::Portable, &topology(), &identity).expect("finished");
            let (log, _) = open_log(dir, DiskSetting::Portable, &topology(), &identity).expect("the log");
            let last = log.state(0).last.map(|last| last.index);
            log.close();
            last
        };
        assert_eq!(last_after_start(), Some(9), "all of it can be read");
        std::fs::write(dir.join("proof-0"), "of the old log").expect("written");
        for (damaged, last, kept) in [(7, 6, "given-up-2"), (5, 4, "given-up-2-2")] {
            flip_a_bit(dir, damaged);
            assert_eq!(last_after_start(), Some(last));
            assert_eq!(last_after_start(), Some(last), "a second start finds it done");
            assert!(store_in(&dir.join(kept)).expect("the old log").is_some());
        }
        assert!(dir.join("given-up-2/proof-0").exists() && !dir.join("proof-0").exists());
        flip_a_bit(dir, 2);
        assert_eq!(last_after_start(), Some(4), "nobody has accepted that");
        assert!(!dir.join("given-up-2-3").exists());
    }

    #[test]
    fn a_log_that_is_cut_is_complete_unless_it_was_still_being_copied() {
        // The log has ten entries, and ends after entry 4 then.
        for (floor, lowered) in [(9, 4), (5, 4), (3, 3), (10, 10)] {
            let above = tempfile::tempdir().expect("a directory");
            let dir = above.path();
            let identity = pledged(dir);
            identity.raise_floor(0, floor).expect("stored");
            flip_a_bit(dir, 5);
            finish(dir, DiskSetting::Portable, &topology(), &identity).expect("finished");
            let stored = epoch::read(dir, 5, 5).expect("readable").expect("a file EPOCH");
            assert_eq!((stored.floor(0), identity.floor(0)), (lowered, lowered), "floor {floor}");
            assert_eq!(stored.standing, epoch::Standing::Pledged);
        }
    }

    /// Entries 0 to 2 are purged. A unit holds 3 to 5, and the node was killed before their purge.
    #[test]
    fn a_shortened_log_goes_on_from_its_archive_and_gives_up_nothing_that_a_unit_holds() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path();
        let identity = pledged(dir);
        let open = || {
            let (log, _) = open_log(dir, DiskSetting::Portable, &topology(), &identity).expect("the log");
            attach_archive(dir, &log, &identity).expect("its archive");
            log
        };
        let log = open();
        let archive = log.archive().expect("attached");
        archive.claim(Cluster::named(b"c")).expect("claimed");
        for last in [2, 5] {
            let mut job = archive.write_next(0, last, Codec::Plain).expect("begun");
            while !matches!(job.step().expect("written"), Progress::Done(_)) {
                log.feed(&mut job).expect("read");
            }
        }
        durable(|done| log.purge(0, log.point(0, 2).expect("held"), done)).expect("purged");
        log.close();
        drop(log);
        flip_a_bit(dir, 4);
        flip_a_bit(dir, 8);
        finish(dir, DiskSetting::Portable, &topology(), &identity).expect("finished");
        let log = open();
        let read = log.read(0, 0..10, usize::MAX).expect("readable");
        assert_eq!(read.iter().map(|record| record.index).collect::<Vec<_>>(), (0..8).collect::<Vec<_>>());
        assert!(!log.is_damaged(0) && log.is_archived(0, 5) && dir.join("given-up-2/log").exists());
        log.close();
    }

    /// A crash between the steps.
    #[test]
    fn a_copy_that_node_names_takes_its_place_at_the_next_start() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path();
        let identity = pledged(dir);
        flip_a_bit(dir, 7);
        let start = || finish(dir, DiskSetting::Portable, &topology(), &identity).expect("finished");
        start();
        let (log, aside) = (dir.join("log"), dir.join("given-up-2/log"));
        renameat_with(CWD, &log, CWD, &aside, RenameFlags::EXCHANGE).expect("as before the last step");
        start();
        assert_eq!(store_in(dir).expect("a log"), Some(identity.noted().store));
        assert!(!dir.join("given-up-2-2").exists());
    }

    #[test]
    fn a_log_is_shortened_only_where_that_was_accepted() {
        let loss = |group, after| Loss { group, after };
        let rows = [
            ("nothing is lost, or it was done", vec![], false),
            ("as accepted", vec![loss(0, 499)], true),
            ("less: a sector reads again, or another survivor has lost more", vec![loss(0, 600)], true),
            ("more of the same group", vec![loss(0, 120)], false),
            ("another group, too", vec![loss(0, 499), loss(1, 80)], false),
        ];
        for (what, found, expected) in rows {
            assert_eq!(is_accepted(&found, &[loss(0, 499)]), expected, "{what}");
        }
    }

    #[test]
    fn no_log_that_was_given_up_is_taken_for_a_copy() {
        let dir = tempfile::tempdir().expect("a directory");
        let id = |byte: u8| StoreId([byte; 16]);
        let write = |at: &str, store: StoreId| {
            let log = dir.path().join(at);
            std::fs::create_dir_all(&log).expect("made");
            std::fs::write(log.join("STORE"), store.to_string()).expect("written");
        };
        let place =
            |store| place_aside(dir.path(), 2, store).strip_prefix(dir.path()).expect("below").to_owned();
        write("log", id(1));
        assert_eq!(place(id(7)), Path::new("given-up-2"));
        std::fs::create_dir_all(dir.path().join("given-up-2")).expect("a copy that has just begun");
        assert_eq!(place(id(7)), Path::new("given-up-2"));
        // The copy and the log have changed places.
        write("log", id(7));
        write("given-up-2/log", id(1));
        assert_eq!(place(id(8)), Path::new("given-up-2-2"), "for another copy");
        write("given-up-2-2/log", id(8));
        assert_eq!(place(id(8)), Path::new("given-up-2-2"));
    }
}
