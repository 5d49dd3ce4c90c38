//! A group's state over tables: crashes, full disks, damage, the cap on filters, and an export.

use std::sync::Arc;

use openraft::EntryPayload;
use tercet_datadir::rows::{replace_rows, table_name};
use tercet_proto::canonical::{BusinessDate, CurrencySpec, Hash, JournalSettings};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AppendRequest, DurabilityClass, Entry, Posting};
use tercet_storage::disk::SimDisk;
use tercet_storage::folder::{DirFolder, Folder, SimFolder};
use tercet_storage::index::{Index, TableOptions, Tables};
use tercet_storage::table::{PAGE_BYTES, path_of};
use tercet_storage::{LogOptions, SegmentLog};
use tokio::sync::watch;

use super::{GroupState, Replay};
use crate::keys::{Allowance, Did, TendError, Tender, check_tables, checkpoint_offline, lost_tables};
use crate::ledger::{Command, Ledger, PreparedCommand, ProposalBuilder, ProposalHeader, listed_tables};
use crate::raft::state_machine::ExportError;
use crate::raft::types::{Proposal, log_id};

const OPTIONS: TableOptions = TableOptions {
    filter_bytes: 1 << 20,
    seed: None,
    checkpoint_bytes: 1 << 20,
    converted_at_once: 3,
    step_pages: 1,
    spare_bytes: 0,
};
const ANYTHING: Allowance = Allowance { room: u64::MAX, filter_bytes: u64::MAX };

/// The proposal at a log index: the first creates a journal, and each other one has the payment with the key `k{index}`.
fn proposal(index: u64) -> bytes::Bytes {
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
            key: format!("k{index}"),
            kind: Kind::Payment.into(),
            business_date: "2026-03-02".into(),
            postings: vec![posting("A", Side::Debit), posting(&format!("B{}", index % 11), Side::Credit)],
            ..Entry::default()
        };
        let request = AppendRequest { journal: "j".into(), entries: vec![entry], ..AppendRequest::default() };
        builder.push_prepared(&PreparedCommand::append(&request).unwrap());
    }
    builder.finish()
}

/// A started group. Its log is empty, so no checkpoint waits for a flush.
struct Node {
    index: Arc<Index>,
    files: Arc<Tables>,
    state: Arc<GroupState>,
    tender: Tender,
}

impl Node {
    fn start(index: &Arc<Index>, folder: Arc<dyn Folder>, options: TableOptions) -> Self {
        let files = index.attach(folder, options);
        let (log, _, _) = SegmentLog::open_stepped(Box::new(SimDisk::new(1)), LogOptions::default()).unwrap();
        let state = GroupState::for_start(0, None, (index.clone(), log), watch::channel(0).1).unwrap();
        Self { index: index.clone(), tender: Tender::new(files.clone()), files, state }
    }

    fn new(folder: &SimFolder) -> Self {
        Self::start(&Arc::new(Index::in_memory()), Arc::new(folder.clone()), OPTIONS)
    }

    /// The next process over this one's index.
    fn restart(self, folder: &SimFolder) -> Self {
        Self::start(&self.index, Arc::new(folder.clone()), OPTIONS)
    }

    fn next_index(&self) -> u64 {
        self.state.ledger().applied().map_or(0, |(_, index)| index + 1)
    }

    fn apply_through(&self, last: u64) -> std::io::Result<()> {
        (self.next_index()..=last).try_for_each(|index| {
            self.state
                .apply_entry(&log_id(1, index), EntryPayload::Normal(Proposal(proposal(index))))
                .map(drop)
        })
    }

    /// Writes so many checkpoints of two entries each.
    fn grow(&self, checkpoints: u64) -> std::io::Result<()> {
        (0..checkpoints).try_for_each(|_| {
            self.apply_through(self.next_index().max(1) + 1)?;
            self.state.checkpoint()
        })
    }

    fn step(&mut self) -> Result<bool, TendError> {
        Ok(self.tender.step(&[&*self.state], ANYTHING)? != Did::Nothing)
    }

    fn tend(&mut self) -> Result<(), TendError> {
        while self.step()? {}
        Ok(())
    }

    fn table_count(&self) -> usize {
        self.state.ledger().tables().list().len()
    }

    fn digest(&self) -> Hash {
        self.state.ledger().digest().unwrap()
    }

    fn assert_finds_all(&self) {
        let ledger = self.state.ledger();
        for seq in 1..=ledger.entry_count() {
            assert_eq!(ledger.locate_key("j", &format!("k{seq}")), Ok(Some(seq)));
            assert_eq!(ledger.locate("j", seq).unwrap().map(|mark| mark.log_index), Some(seq));
        }
    }

    fn assert_has_only_listed_files(&self, folder: &SimFolder) {
        let listed = listed_tables(0, &crate::keys::SledKeys(self.index.clone())).unwrap();
        assert_eq!(folder.paths(), listed.iter().map(|info| path_of(0, info.id)).collect::<Vec<_>>());
    }
}

/// The digest of a state that has applied the log through `last`, and has written nothing.
fn digest_through(last: u64) -> Hash {
    let node = Node::new(&SimFolder::new(0));
    node.apply_through(last).unwrap();
    node.digest()
}

#[test]
fn a_crash_at_any_step_of_checkpoints_and_merges_loses_nothing() {
    let expected = digest_through(14);
    for stop in 0.. {
        let folder = SimFolder::new(stop);
        let mut node = Node::new(&folder);
        node.grow(3).unwrap();
        folder.stop_after(stop);
        let has_ended = node.grow(4).is_ok() && node.tend().is_ok() && !folder.has_stopped();
        node.assert_finds_all();

        let folder = folder.after_power_loss();
        let mut node = node.restart(&folder);
        assert_eq!(node.files.loss_count(), (0, None), "after {stop} steps");
        node.assert_has_only_listed_files(&folder);
        node.assert_finds_all();
        node.apply_through(14).unwrap();
        node.state.checkpoint().unwrap();
        node.tend().unwrap();
        node.assert_finds_all();
        assert!(node.table_count() < 4);
        assert_eq!(node.digest(), expected);
        if has_ended {
            assert!(stop > 20, "only {stop} steps");
            break;
        }
    }
}

#[test]
fn a_full_disk_loses_nothing_and_leaves_nothing_behind() {
    let (dir, folder) = (tempfile::tempdir().unwrap(), SimFolder::new(1));
    let index = Arc::new(Index::open(&dir.path().join("index")).unwrap());
    let mut node = Node::start(&index, Arc::new(folder.clone()), OPTIONS);
    node.grow(1).unwrap();
    let no_room_for_tables =
        |is_full: bool| folder.set_capacity(is_full.then(|| folder.used_bytes() + 5_000));
    let no_room_for_commits = |is_full: bool| index.leave_free(if is_full { u64::MAX } else { 0 });
    for fill in [&no_room_for_tables as &dyn Fn(bool), &no_room_for_commits] {
        fill(true);
        assert!(node.grow(1).is_err() && node.grow(1).is_err());
        node.assert_finds_all();
        fill(false);
        node.grow(3).unwrap();
        let files = folder.paths();
        fill(true);
        assert!(node.tend().is_err(), "a merge is due");
        assert_eq!(folder.paths(), files);
        fill(false);
    }
    let no_room = Allowance { room: 0, ..ANYTHING };
    assert_eq!(node.tender.step(&[&*node.state], no_room).unwrap(), Did::Nothing);
    node.tend().unwrap();
    node.assert_has_only_listed_files(&folder);
    assert_eq!(node.restart(&folder).digest(), digest_through(22));
}

#[test]
fn a_group_with_a_bad_table_applies_nothing_and_starts_again_from_an_empty_state() {
    let other = SimFolder::new(2);
    Node::new(&other).grow(1).unwrap();
    let foreign = other.read(&other.paths()[0]).unwrap();
    type Fault<'f> = &'f dyn Fn(&SimFolder, &str);
    let faults: [Fault<'_>; 4] = [
        &|folder, path| folder.damage(path, |bytes| bytes[PAGE_BYTES / 2] ^= 1).unwrap(),
        &|folder, path| folder.damage(path, |bytes| bytes.truncate(100)).unwrap(),
        &|folder, path| folder.damage(path, |bytes| bytes.clone_from(&foreign)).unwrap(),
        &|folder, path| folder.lose(path),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        // Only the flipped byte needs a running group to be found: here by a merge.
        for is_running in [true, false].into_iter().filter(|is_running| *is_running || number > 0) {
            let folder = SimFolder::new(1);
            let mut node = Node::new(&folder);
            node.grow(4).unwrap();
            let path = folder.paths().remove(2);
            fault(&folder, &path);
            if is_running {
                assert!(node.tend().is_err());
                assert!(lost_tables(&node.index, 0).is_some_and(|why| why.contains(&path)));
                assert!(node.apply_through(9).is_err() && !folder.paths().contains(&path));
                assert!(matches!(node.state.export("out", &mut |_, _| Ok(())), Err(ExportError::Lost(_))));
            }
            let node = node.restart(&folder);
            assert!(node.files.loss_count().1.is_some_and(|why| why.contains(&path)));
            assert_eq!(
                (node.next_index(), folder.paths(), lost_tables(&node.index, 0)),
                (0, Vec::new(), None)
            );
            node.grow(4).unwrap();
            assert_eq!(node.restart(&folder).digest(), digest_through(8));
        }
    }
}

#[test]
fn a_start_loads_no_filter_and_the_filters_stay_within_their_cap() {
    let folder = SimFolder::new(1);
    let node = Node::new(&folder);
    node.grow(3).unwrap();
    let cap = 2 * node.state.ledger().tables().list()[0].info().filter_bytes();
    let mut node = Node::start(&node.index, Arc::new(folder), TableOptions { filter_bytes: cap, ..OPTIONS });
    let loaded =
        |node: &Node| node.state.ledger().tables().list().iter().filter(|one| one.has_filter()).count();
    assert_eq!(loaded(&node), 0);
    node.tend().unwrap();
    assert_eq!((loaded(&node), node.files.free_filter_bytes()), (3, 0), "each has a part");
    node.assert_finds_all();
    node.grow(1).unwrap();
    node.tend().unwrap();
    assert_eq!((node.table_count(), loaded(&node), node.files.free_filter_bytes()), (1, 1, cap / 2));
    node.state.close();
    assert_eq!(node.files.free_filter_bytes(), cap);
}

#[test]
fn a_replay_merges_in_proportion_to_what_it_has_applied_and_can_be_called_off() {
    let folder = SimFolder::new(1);
    let node = Node::new(&folder);
    node.grow(4).unwrap();
    let mut replay = Replay::new(&node.state, Box::new(|| false)).unwrap();
    assert!(replay.follow(&node.state, 100).unwrap() && node.table_count() == 4);
    assert!(replay.follow(&node.state, 1 << 20).unwrap() && node.table_count() == 1);
    let mut called_off = Replay::new(&node.state, Box::new(|| true)).unwrap();
    assert!(called_off.follow(&node.state, 1).is_err());
    node.state.set_started();
    assert!(!called_off.follow(&node.state, 1).unwrap());
}

#[test]
fn a_closed_state_writes_nothing() {
    let folder = SimFolder::new(1);
    let mut node = Node::new(&folder);
    node.grow(4).unwrap();
    node.state.close();
    let steps = folder.steps();
    assert!(node.grow(1).is_err());
    assert!(!node.step().unwrap());
    assert_eq!((folder.steps(), node.restart(&folder).next_index()), (steps, 9));
}

#[test]
fn exported_rows_and_tables_replace_those_of_another_node_however_often_that_is_repeated() {
    let (from, to) = (SimFolder::new(1), SimFolder::new(2));
    let mut giver = Node::new(&from);
    let mut rows = Vec::new();
    let mut export = |giver: &Node| {
        giver.state.export("out", &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok(())
        })
    };
    assert!(matches!(export(&giver), Err(ExportError::NoCheckpoint)));
    giver.grow(3).unwrap();
    giver.tend().unwrap();
    giver.apply_through(9).unwrap();
    let exported = export(&giver).unwrap();
    assert_eq!(exported.applied, (1, 9));
    giver.grow(4).unwrap();
    giver.tend().unwrap();

    let taker = Node::new(&to);
    taker.grow(2).unwrap();
    taker.state.close();
    assert!(replace_rows(&taker.index, 0, rows.clone(), "in").is_err(), "the tables are not there");
    for name in exported.tables.iter().map(|table| table_name(table.id)) {
        to.replace(&format!("in/{name}"), &from.read(&format!("out/{name}")).unwrap()).unwrap();
    }
    assert!(replace_rows(&taker.index, 1, rows.clone(), "in").is_err(), "they are another group's");
    for _ in 0..2 {
        replace_rows(&taker.index, 0, rows.clone(), "in").unwrap();
    }
    to.remove("in").unwrap();
    taker.assert_has_only_listed_files(&to);
    let taker = taker.restart(&to.after_power_loss());
    taker.assert_finds_all();
    assert_eq!(taker.digest(), digest_through(9));
}

#[test]
fn an_offline_ledger_merges_its_tables_and_an_offline_check_names_the_bad_one() {
    let dir = tempfile::tempdir().unwrap();
    let index = Arc::new(Index::open(&dir.path().join("index")).unwrap());
    index.attach(Arc::new(DirFolder::new(dir.path())), OPTIONS);
    let mut ledger = Ledger::new(7, Arc::new(crate::keys::SledKeys(index.clone())));
    for at in 0..=5 {
        ledger.apply(1, at, &proposal(at)).unwrap();
        checkpoint_offline(&mut ledger, &index).unwrap();
    }
    let path = ledger.tables().list()[0].path().to_owned();
    drop((ledger, index));
    let check = || check_tables(dir.path(), None, tempfile::tempdir().unwrap().path()).unwrap();
    assert_eq!((check().tables, check().faults), (2, Vec::new()));
    let mut bytes = std::fs::read(dir.path().join(&path)).unwrap();
    bytes[10] ^= 1;
    std::fs::write(dir.path().join(&path), bytes).unwrap();
    assert!(matches!(&check().faults[..], [fault] if fault.contains(&path)));
}
