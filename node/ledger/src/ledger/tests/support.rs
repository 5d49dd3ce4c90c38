//! Helpers for tests: an index in memory, a replica with its log, and shortcuts for requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use tercet_proto::canonical::{BusinessDate, CurrencySpec, EntryView, JournalSettings, encode_entry};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AppendRequest, DurabilityClass, Entry, Posting};
use tercet_storage::folder::SimFolder;
use tercet_storage::index::{TableOptions, Tables};
use tercet_storage::table::{Merge, TableId, path_of};

use crate::epoch::{Epoch, Record};
use crate::ledger::{
    Command, IndexFault, KeyIndex, Ledger, LedgerError, NewTable, Outcome, PreparedCommand, ProposalBuilder,
    ProposalHeader, Registered,
};

/// Binds a node id to a directory without any start.
pub(super) fn register(node_id: u64, incarnation: u64) -> Command {
    Command::RegisterNode { node_id, registered: Registered { incarnation, ..Registered::default() } }
}

/// The index of the tests.
#[derive(Default)]
pub(super) struct MapIndex {
    pairs: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    pub(super) gets: AtomicUsize,
    pub(super) broken: std::sync::atomic::AtomicBool,
    tables: OnceLock<(SimFolder, Arc<Tables>)>,
}

impl MapIndex {
    pub(super) fn commit(&self, writes: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        assert!(writes.is_sorted_by(|a, b| a.0 < b.0), "writes are sorted, no key twice");
        let mut pairs = self.pairs.lock().unwrap_or_else(PoisonError::into_inner);
        for (key, value) in writes {
            match value {
                Some(value) => pairs.insert(key, value),
                None => pairs.remove(&key),
            };
        }
    }

    pub(super) fn pairs(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.pairs.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The folder of its tables, and what they share.
    pub(super) fn files(&self) -> &(SimFolder, Arc<Tables>) {
        self.tables.get_or_init(|| {
            let folder = SimFolder::new(1);
            // Some tables have their filters in memory, and others do not.
            let options =
                TableOptions { filter_bytes: 10_000, converted_at_once: 3, ..TableOptions::default() };
            (folder.clone(), tercet_storage::index::Index::in_memory().attach(Arc::new(folder), options))
        })
    }

    fn check(&self) -> Result<(), IndexFault> {
        if self.broken.load(Ordering::Relaxed) { Err(IndexFault("no".into())) } else { Ok(()) }
    }
}

impl KeyIndex for MapIndex {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexFault> {
        self.check()?;
        self.gets.fetch_add(1, Ordering::Relaxed);
        Ok(self.pairs.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned())
    }

    fn scan_prefix(
        &self,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault> {
        self.check()?;
        for (key, value) in self.pairs() {
            if key.starts_with(prefix) && !each(&key, &value) {
                break;
            }
        }
        Ok(())
    }

    fn tables(&self) -> Option<Arc<Tables>> {
        Some(self.files().1.clone())
    }
}

/// A ledger with its index and the log that it has applied.
pub(super) struct Replica {
    pub(super) ledger: Ledger,
    pub(super) index: Arc<MapIndex>,
    /// The payloads by log index. None for blank entries.
    pub(super) log: Vec<Option<Bytes>>,
    pub(super) clock_us: i64,
}

impl Replica {
    pub(super) fn new() -> Self {
        Self::of_group(0)
    }

    pub(super) fn of_group(group: u32) -> Self {
        let index = Arc::new(MapIndex::default());
        Self { ledger: Ledger::new(group, index.clone()), index, log: Vec::new(), clock_us: 1_000_000 }
    }

    /// A replica with journal `j` (CZK, EUR; 2026-03-02).
    pub(super) fn with_journal() -> Self {
        let mut replica = Self::new();
        let outcome = replica.command(&Command::CreateJournal(settings("j")));
        assert!(matches!(outcome, Outcome::JournalCreated { .. }), "{outcome:?}");
        replica
    }

    pub(super) fn builder(&self) -> ProposalBuilder {
        ProposalBuilder::new(ProposalHeader {
            leader: 1,
            leader_clock_us: self.clock_us,
            ..Default::default()
        })
    }

    pub(super) fn apply(&mut self, payload: Option<Bytes>) -> Vec<Outcome> {
        self.try_apply(payload).unwrap()
    }

    pub(super) fn try_apply(&mut self, payload: Option<Bytes>) -> Result<Vec<Outcome>, LedgerError> {
        let index = self.log.len() as u64;
        self.log.push(payload.clone());
        match payload {
            Some(payload) => self.ledger.apply(1, index, &payload),
            None => self.ledger.apply_other(1, index).map(|()| Vec::new()),
        }
    }

    pub(super) fn command(&mut self, command: &Command) -> Outcome {
        let mut builder = self.builder();
        builder.push(command).unwrap();
        self.apply(Some(builder.finish())).pop().unwrap()
    }

    /// One proposal with these appends to journal `j`.
    pub(super) fn append_all(&mut self, requests: &[Vec<Entry>]) -> Vec<Outcome> {
        let mut builder = self.builder();
        for entries in requests {
            builder.push_prepared(&PreparedCommand::append(&request("j", entries.clone())).unwrap());
        }
        self.apply(Some(builder.finish()))
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>) -> Outcome {
        self.append_all(&[entries]).pop().unwrap()
    }

    /// Writes a whole checkpoint.
    pub(super) fn checkpoint(&mut self) {
        if let Some(checkpoint) = self.ledger.whole_checkpoint() {
            self.index.commit(writes_of(checkpoint));
            self.ledger.finish_checkpoint();
        }
    }

    /// Merges the first and the last table, if there are at least three.
    pub(super) fn merge(&mut self) {
        let [first, _, .., last] = self.ledger.tables().list() else { return };
        let (inputs, infos) = ([first.clone(), last.clone()], [*first.info(), *last.info()]);
        let (files, group, id) = (&self.index.files().1, self.ledger.group(), TableId::merged(&inputs));
        let mut merge = Merge::begin(&inputs, files.folder().clone(), &path_of(group, id), id).unwrap();
        let output = NewTable::of(merge.step(u64::MAX).unwrap().unwrap(), files).unwrap();
        self.index.commit(output.replacing(group, &infos));
        self.ledger.tables_mut().replace(&infos, output).iter().for_each(|input| files.remove(input.path()));
    }

    /// Keeps only the index and the log, restores the state, and applies the log after the checkpoint.
    pub(super) fn restart(&mut self) {
        self.ledger = Ledger::restore(self.ledger.group(), self.index.clone()).unwrap();
        let from = self.ledger.applied().map_or(0, |(_, index)| usize::try_from(index).unwrap() + 1);
        for (index, payload) in self.log.iter().enumerate().skip(from) {
            match payload {
                Some(payload) => drop(self.ledger.apply(1, index as u64, payload).unwrap()),
                None => self.ledger.apply_other(1, index as u64).unwrap(),
            }
        }
    }
}

/// Writes the table of a checkpoint that is filled, and returns its commit.
pub(super) fn writes_of(checkpoint: crate::ledger::Checkpoint) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    checkpoint.write_table().unwrap();
    checkpoint.to_writes()
}

/// The record of a takeover that gives up zone `a`.
pub(super) fn takeover(follows: Epoch) -> Record {
    Record {
        cluster_id: [7; 16],
        follows,
        made_at_us: 0,
        survivors: Vec::new(),
        lost_zones: vec!["a".into()],
        left_out: Vec::new(),
        losses: Vec::new(),
        confirmed_by: Vec::new(),
        groups: Vec::new(),
    }
}

pub(super) fn settings(name: &str) -> JournalSettings {
    JournalSettings {
        name: name.into(),
        currencies: vec![
            CurrencySpec { code: *b"CZK", digits: 2 },
            CurrencySpec { code: *b"EUR", digits: 2 },
        ],
        class: DurabilityClass::City,
        business_date: BusinessDate::parse("2026-03-02").unwrap(),
        rules: Default::default(),
    }
}

pub(super) fn request(journal: &str, entries: Vec<Entry>) -> AppendRequest {
    AppendRequest { journal: journal.into(), entries, durability_class: 0, ..Default::default() }
}

/// A payment of `amount` CZK from `SENDER` to `account`.
pub(super) fn payment(key: &str, account: &str, amount: i64) -> Entry {
    let posting = |account: &str, side: Side| Posting {
        account: account.into(),
        side: side.into(),
        amount,
        currency: "CZK".into(),
    };
    Entry {
        key: key.into(),
        kind: Kind::Payment.into(),
        business_date: "2026-03-02".into(),
        postings: vec![posting("SENDER", Side::Debit), posting(account, Side::Credit)],
        references: None,
        payload: Bytes::new(),
        ..Default::default()
    }
}

/// The default topology with `groups` groups, in the cluster's form.
pub(super) fn agreed(groups: u32) -> Box<tercet_proto::topology::Agreed> {
    let mut topology = tercet_proto::topology::Topology::default_on(7_000).unwrap();
    topology.cluster.groups = groups;
    Box::new(topology.agreed())
}

pub(super) fn is_reserved_by_default(journal: &crate::ledger::Journal, entry: Entry) -> bool {
    let mut bytes = Vec::new();
    encode_entry(&Entry { key: "k".into(), ..entry }, &mut bytes).unwrap();
    journal.reserves_by_default(&EntryView::parse(&bytes).unwrap().0)
}
