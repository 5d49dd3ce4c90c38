//! Installs a real export on simulated disks, with a kill and a power loss at every step.

use std::io::Write as _;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_proto::canonical::{BusinessDate, CurrencySpec, Hash, JournalSettings};
use tercet_proto::v1::entry::Kind as EntryKind;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AppendRequest, DurabilityClass, Entry, Posting};
use tercet_storage::archive::{Codec, DIR, Limits, Progress};
use tercet_storage::disk::{PowerLoss, SimDisk};
use tercet_storage::folder::SimFolder;
use tercet_storage::index::TableOptions;
use tercet_storage::{Done, LogDriver, LogOptions};

use super::*;
use crate::keys::{SledKeys, checkpoint_offline};
use crate::ledger::{Command, Ledger, PreparedCommand, ProposalBuilder, ProposalHeader};
use crate::raft::state_machine::GroupState;
use crate::replica::copy::export::Export;

const OWN: u64 = 2;
const CLUSTER: &[u8] = b"cluster";
/// The history has term 1 through this index, and then term 3. It was committed in term 4.
const SHARED: u64 = 8;
const LAST: u64 = 18;
const COMMITTED_IN: u64 = 4;

/// The first record creates a journal, and each other one has a payment whose key names its term and index.
fn record(term: u64, index: u64) -> LogRecord {
    let mut builder = ProposalBuilder::new(ProposalHeader { leader: 1, ..ProposalHeader::default() });
    if index == 0 {
        let settings = JournalSettings {
            name: "j".into(),
            currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
            class: DurabilityClass::City,
            business_date: BusinessDate::parse("2026-03-02").unwrap(),
            rules: Default::default(),
        };
        builder.push(&Command::CreateJournal(settings)).unwrap();
    } else {
        let posting = |account: &str, side: Side| Posting {
            account: account.into(),
            side: side.into(),
            amount: 1,
            currency: "CZK".into(),
        };
        let entry = Entry {
            key: format!("{term}-{index}"),
            kind: EntryKind::Payment.into(),
            business_date: "2026-03-02".into(),
            postings: vec![posting("A", Side::Debit), posting("B", Side::Credit)],
            ..Entry::default()
        };
        let request = AppendRequest { journal: "j".into(), entries: vec![entry], ..AppendRequest::default() };
        builder.push_prepared(&PreparedCommand::append(&request).unwrap());
    }
    LogRecord { index, term, leader: 1, tag: TAG_PROPOSAL, payload: builder.finish() }
}

fn history(last: u64) -> Vec<LogRecord> {
    (0..=last).map(|index| record(if index <= SHARED { 1 } else { 3 }, index)).collect()
}

/// The parts of one process.
struct Node {
    disk: SimDisk,
    folder: SimFolder,
    log: SegmentLog,
    driver: LogDriver,
    now_us: u64,
    archive: Arc<Archive>,
    index: Arc<Index>,
}

impl Node {
    fn open(disk: SimDisk, folder: SimFolder, index: Arc<Index>) -> Self {
        let options =
            LogOptions { segment_bytes: 128 << 10, batch_limit_bytes: 48 << 10, ..LogOptions::default() };
        let (log, driver, _) = SegmentLog::open_stepped(Box::new(disk.clone()), options).unwrap();
        let limits = Limits { unit_bytes: 1 << 10, block_bytes: 256 };
        let archive = Archive::open(Arc::new(folder.clone()), limits, "1").unwrap();
        log.attach(archive.clone()).unwrap();
        let tables = TableOptions { spare_bytes: 0, ..TableOptions::default() };
        index.attach(archive.folder().clone(), tables);
        Self { disk, folder, log, driver, now_us: 0, archive, index }
    }

    /// A node with these records, whose units end at these indexes, and whose checkpoints at those.
    fn with(records: &[LogRecord], vote: u64, units: &[u64], checkpoints: &[u64]) -> Self {
        let mut node = Self::open(SimDisk::new(1), SimFolder::new(1), Arc::new(Index::in_memory()));
        if !records.is_empty() {
            node.write(|log, done| log.save_vote(0, encode_vote(&Vote::new_committed(vote, 1)), done));
            node.write(|log, done| log.append(0, records.to_vec(), done));
        }
        for last in units {
            node.archive.claim(Cluster::named(CLUSTER)).unwrap();
            let mut job = node.archive.write_next(0, *last, Codec::Plain).unwrap();
            loop {
                match job.step().unwrap() {
                    Progress::Done(_) => break,
                    Progress::Needs(_) => node.log.feed(&mut job).unwrap(),
                    Progress::Working => {}
                }
            }
            let end = node.archive.end(0).unwrap();
            node.write(|log, done| log.purge(0, end, done));
        }
        let mut ledger = node.ledger();
        for record in records.iter().take_while(|record| Some(&record.index) <= checkpoints.last()) {
            ledger.apply(record.term, record.index, &record.payload).unwrap();
            if checkpoints.contains(&record.index) {
                checkpoint_offline(&mut ledger, &node.index).unwrap();
            }
        }
        node
    }

    /// Drives the log until `work` is done.
    fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        for _ in 0..10_000 {
            if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return done;
            }
            self.now_us += 100;
            self.driver.step(self.now_us);
        }
        panic!("the work does not end");
    }

    fn write(&mut self, submit: impl FnOnce(&SegmentLog, Done) -> Result<(), LogError>) {
        let log = self.log.clone();
        self.drive(durable(|done| submit(&log, done))).unwrap();
    }

    fn finish(&mut self) -> Result<(), CopyError> {
        let (log, index) = (self.log.clone(), self.index.clone());
        self.drive(finish(&log, &index, OWN))
    }

    /// The next process. A commit of the index is durable at once.
    fn restart(self, seed: u64, loses_power: bool) -> Self {
        let (disk, folder) = match loses_power {
            true => (self.disk.power_loss(seed, PowerLoss::Tears), self.folder.after_power_loss()),
            false => (self.disk.killed(seed), self.folder.after_kill()),
        };
        Self::open(disk, folder, self.index)
    }

    fn ledger(&self) -> Ledger {
        Ledger::restore(0, Arc::new(SledKeys(self.index.clone()))).unwrap()
    }

    fn digest(&self) -> Hash {
        self.ledger().digest().unwrap()
    }

    fn records(&self) -> Vec<(u64, u64, Bytes)> {
        plain(&self.log.read(0, 0..u64::MAX, usize::MAX).unwrap())
    }

    fn vote_term(&self) -> u64 {
        self.log.state(0).vote.map_or(0, |vote| decode_vote(&vote).unwrap().leader_id.term)
    }

    /// Puts the files that this node lacks into `incoming/`, as a transfer does.
    fn fetch(&self, giver: &Giver) -> Manifest {
        let offered = Manifest::new(giver.offer.clone()).unwrap();
        let (fit, newest) = (fit(&self.log, &offered, None).unwrap(), self.archive.newest(0));
        let manifest =
            offered.without_held(fit, self.archive.next_index(0), newest.and_then(|unit| unit.id)).unwrap();
        for file in manifest.files() {
            let dir =
                if matches!(file.kind, Kind::Unit(_)) { format!("{DIR}/0") } else { "offer".to_owned() };
            let mut writer = self.folder.create(&file.path).unwrap();
            writer.write_all(&giver.node.folder.read(&format!("{dir}/{}", file.name)).unwrap()).unwrap();
            writer.sync().unwrap();
        }
        manifest
    }

    fn assert_installed(&self, giver: &Giver, when: &str) {
        assert_eq!(self.records()[..=usize::try_from(LAST).unwrap()], plain(&history(LAST)), "{when}");
        assert_eq!(self.digest(), giver.node.digest(), "{when}");
        assert_eq!(self.ledger().locate_key("j", "1-1"), Ok(Some(1)), "{when}");
        assert!(self.vote_term() >= COMMITTED_IN && !is_ready(&self.folder), "{when}");
    }
}

fn plain(records: &[LogRecord]) -> Vec<(u64, u64, Bytes)> {
    records.iter().map(|record| (record.index, record.term, record.payload.clone())).collect()
}

struct Giver {
    node: Node,
    offer: tercet_proto::v1::CopyOffer,
}

impl Giver {
    fn new() -> Self {
        let node = Node::with(&history(LAST), COMMITTED_IN, &[4, 9, 14], &[10, LAST]);
        let flushed = tokio::sync::watch::channel(LAST).1;
        let state = GroupState::restore(0, node.index.clone(), node.log.clone(), flushed).unwrap();
        let export = Export {
            log: &node.log,
            archive: &node.archive,
            group: 0,
            id: 7,
            dir: "offer",
            takes_heads: false,
        };
        let mut offer = export.run(&state, 0).unwrap();
        (offer.from_node, offer.vote_term, offer.cluster_id) = (1, COMMITTED_IN, CLUSTER.into());
        assert_eq!((offer.units.len(), offer.tables.len(), offer.tail.is_some()), (3, 2, true));
        Self { node, offer }
    }
}

/// A node that copies, and the number of its first records that belong to the history.
type Taker = (&'static str, fn() -> Node, usize);

fn takers() -> [Taker; 4] {
    [
        ("an empty node", || Node::with(&[], 0, &[], &[]), 0),
        ("one that is behind", || Node::with(&history(6), 1, &[4], &[5]), 7),
        (
            "one that has followed a deposed leader beyond the offer",
            || {
                let stale = (SHARED + 1..LAST + 3).map(|index| record(2, index));
                Node::with(&history(SHARED).into_iter().chain(stale).collect::<Vec<_>>(), 2, &[4], &[5])
            },
            9,
        ),
        ("one without an index", || Node::with(&history(LAST + 2), COMMITTED_IN, &[4, 9], &[]), 21),
    ]
}

#[test]
fn a_crash_at_any_step_leaves_the_old_state_or_is_finished_by_the_next_start() {
    let giver = Giver::new();
    let ways = [(false, false), (false, true), (true, false), (true, true)];
    for ((who, taker, shared), (stops_log, loses_power)) in
        takers().into_iter().flat_map(|taker| ways.map(|way| (taker, way)))
    {
        for stop in 0.. {
            let when =
                format!("{who}, after {stop} steps of the log ({stops_log}), without power ({loses_power})");
            let mut node = taker();
            let (before, digest, manifest) = (node.records(), node.digest(), node.fetch(&giver));
            match stops_log {
                true => node.disk.stop_at(node.disk.events() + stop),
                false => node.folder.stop_after(stop),
            }
            let is_done = write_ready(&node.folder, &manifest).is_ok()
                && node.finish().is_ok()
                && !node.folder.has_stopped();

            let mut node = node.restart(stop, loses_power);
            assert_eq!(node.records()[..shared], before[..shared], "{when}: what it may have acknowledged");
            let has_changed = node.records() != before || node.digest() != digest;
            assert!(!has_changed || node.vote_term() >= COMMITTED_IN, "{when}: the vote comes first");
            if has_changed || is_done || is_ready(&node.folder) {
                node.finish().unwrap();
                node.assert_installed(&giver, &when);
                let mut node = node.restart(stop, true);
                node.finish().unwrap();
                node.assert_installed(&giver, &when);
            }
            if is_done {
                assert!(stop > 3 || shared == 21, "{when}");
                break;
            }
        }
    }
}

#[test]
fn a_copy_that_is_damaged_after_ready_leaves_a_log_that_can_be_replayed() {
    let giver = Giver::new();
    for (who, taker, shared) in takers() {
        let files: Vec<String> = taker().fetch(&giver).files().map(|file| file.path.clone()).collect();
        for path in files.iter().map(String::as_str).chain([READY]) {
            let mut node = taker();
            let (before, digest, manifest) = (node.records(), node.digest(), node.fetch(&giver));
            write_ready(&node.folder, &manifest).unwrap();
            node.folder.damage(path, |bytes| bytes.truncate(bytes.len() / 2)).unwrap();
            node.finish().unwrap();

            let node = node.restart(1, true);
            let (records, last) = (node.records(), node.log.state(0).last.map(|last| last.index));
            assert!(!is_ready(&node.folder) && node.digest() == digest, "{who}, {path}");
            assert!(records == before || plain(&history(LAST)).starts_with(&records), "{who}, {path}");
            assert!(
                records.len() >= shared && node.archive.end(0).map(|end| end.index) <= last,
                "{who}, {path}"
            );
        }
    }
}

#[test]
fn a_history_that_contradicts_a_committed_entry_changes_nothing() {
    let (giver, (_, taker, _)) = (Giver::new(), takers()[2]);
    let mut node = taker();
    let (before, manifest) = (node.records(), node.fetch(&giver));
    let refused = fit(&node.log, &manifest, Some(SHARED + 1));
    assert!(matches!(refused, Err(Unusable::Misfit(Misfit::Contradicts(_)))), "{refused:?}");

    node.log.save_committed(0, record(2, SHARED + 1).point()).unwrap();
    write_ready(&node.folder, &manifest).unwrap();
    node.finish().unwrap();
    assert_eq!((node.records(), node.vote_term(), is_ready(&node.folder)), (before, 2, false));
}
