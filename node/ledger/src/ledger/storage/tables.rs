//! The [tables](tercet_storage::table) that hold a group's older keys, marks and facts, and their list in the index.
//!
//! Invariants: a key or a mark is in one table only; a table is durable before the index lists it, and is deleted only when the index does not
//! list it and no lookup uses it; once a table cannot be read, no lookup is answered any more, because "not found" would let a key be used twice.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tercet_storage::index::{FilterLease, SortedChanges, Tables};
use tercet_storage::table::{
    self, Filter, KeyHash, MarkRow, RECORD_BYTES, Row, Seed, Table, TableError, TableId, TableInfo,
    TableWriter, path_of,
};

use super::facts::FactRows;
use super::key_record::KeyRecord;
use super::store::{self, KeyIndex, LedgerError, TAG_TABLE};

/// No journal has this id, so no key has the hash of a table's name.
const NO_JOURNAL: u32 = u32::MAX;
/// The most that a key takes in a table, and what a mark takes beyond its value.
pub(crate) const KEY_BYTES: u64 = 48;
pub(crate) const MARK_BYTES: u64 = 32;

/// The key and the value of a table's row in the index.
pub(crate) fn listing(group: u32, info: &TableInfo) -> (Vec<u8>, Option<Vec<u8>>) {
    ([store::prefix(group, TAG_TABLE).as_slice(), &info.id.0.to_be_bytes()].concat(), Some(info.encode()))
}

/// The table that a row of the index lists, with its group. None: the row is of another kind.
///
/// # Errors
/// The row is malformed.
pub fn listed_table(key: &[u8], value: &[u8]) -> Result<Option<(u32, TableInfo)>, LedgerError> {
    let Some((group, [TAG_TABLE, _, ..])) = key.split_first_chunk() else { return Ok(None) };
    let group = u32::from_be_bytes(*group);
    let info = TableInfo::decode(value).filter(|info| listing(group, info).0 == key);
    info.map(|info| Some((group, info))).ok_or(LedgerError::Corrupt("table"))
}

/// The tables that the index lists for a group.
///
/// # Errors
/// The index cannot be read.
pub fn listed_tables(group: u32, index: &dyn KeyIndex) -> Result<Vec<TableInfo>, LedgerError> {
    let mut rows = Vec::new();
    index.scan_prefix(&store::prefix(group, TAG_TABLE), &mut |key, value| {
        rows.extend(listed_table(key, value).transpose());
        true
    })?;
    rows.into_iter().map(|row| row.map(|(_, info)| info)).collect()
}

/// A table that is written, with its filter if there was memory for it.
pub struct NewTable {
    pub(crate) table: Table,
    lease: Option<FilterLease>,
}

impl NewTable {
    /// Loads the filter of a table that was just written, if the cap allows it.
    ///
    /// # Errors
    /// The filter cannot be read. The table is removed.
    pub fn of(mut table: Table, files: &Tables) -> Result<Self, TableError> {
        let lease = files.lease_filter(table.info().filter_bytes());
        if lease.is_some() {
            let filter = table.load_filter().step(u64::MAX).inspect_err(|_| files.remove(table.path()))?;
            table.set_filter(filter);
        }
        Ok(Self { table, lease })
    }

    /// The commit that lists it in place of the tables that were merged into it.
    #[must_use]
    pub fn replacing(&self, group: u32, inputs: &[TableInfo]) -> SortedChanges {
        let mut writes: SortedChanges = inputs.iter().map(|input| (listing(group, input).0, None)).collect();
        writes.push(listing(group, self.table.info()));
        writes.sort_unstable();
        writes
    }
}

/// A table that is to be written.
pub(crate) struct Planned {
    files: Arc<Tables>,
    group: u32,
    seed: Seed,
    id: TableId,
}

impl Planned {
    /// `name` must differ from that of each other table with this seed, unless both have the same keys and marks.
    pub(crate) fn new(files: Arc<Tables>, group: u32, seed: &Seed, name: &[u8]) -> Self {
        let id = TableId(seed.hash(NO_JOURNAL, &[&group.to_be_bytes(), name].concat()).0);
        Self { files, group, seed: *seed, id }
    }

    pub(crate) const fn seed(&self) -> &Seed {
        &self.seed
    }

    /// The error for content that cannot be gathered.
    pub(crate) fn unwritten(&self, why: String) -> TableError {
        TableError::Write { path: path_of(self.group, self.id), source: io::Error::other(why) }
    }

    /// Writes it durably. The marks ascend. None: there is nothing to write.
    pub(crate) fn write(
        &self,
        mut rows: Vec<Row>,
        mut marks: Vec<MarkRow>,
        facts: FactRows,
    ) -> Result<Option<NewTable>, TableError> {
        // Two nodes with one seed may have other editions under the same name.
        let mix = |id: u128, bytes: &[u8]| Seed(id.to_le_bytes()).hash(NO_JOURNAL, bytes).0;
        let mut id = self.id.0;
        for row in &facts.rows {
            id = mix(mix(id, &row.hash.0.to_le_bytes()), &row.record);
            rows.push(*row);
        }
        for mark in facts.into_marks() {
            id = mix(id, &mark.value);
            marks.push(mark);
        }
        let id = TableId(id);
        if rows.is_empty() && marks.is_empty() {
            return Ok(None);
        }
        let (path, keys) = (path_of(self.group, id), rows.len() as u64);
        let mark_bytes: u64 = marks.iter().map(|mark| MARK_BYTES + mark.value.len() as u64).sum();
        self.files.ensure_room(&path, keys * KEY_BYTES + mark_bytes)?;
        let mut writer = TableWriter::create(self.files.folder().clone(), &path, id, keys)?;
        table::sort_rows(&rows).iter().try_for_each(|row| writer.push_row(row))?;
        for mark in marks {
            writer.push_mark(mark.journal, mark.first_seq, mark.log_index, &mark.value)?;
        }
        NewTable::of(writer.finish()?, &self.files).map(Some)
    }
}

/// The tables that a ledger's lookups use.
pub struct TableSet {
    group: u32,
    /// None: the index has no tables attached.
    files: Option<Arc<Tables>>,
    tables: Vec<Table>,
    leases: BTreeMap<u128, FilterLease>,
    /// The place of the table that had the last mark. Readers ask for the marks in a row.
    last_hit: AtomicUsize,
    lost: OnceLock<String>,
    is_closed: bool,
}

impl TableSet {
    pub(crate) fn new(group: u32, files: Option<Arc<Tables>>) -> Self {
        Self {
            group,
            files,
            tables: Vec::new(),
            leases: BTreeMap::new(),
            last_hit: AtomicUsize::new(0),
            lost: OnceLock::new(),
            is_closed: false,
        }
    }

    /// Opens the listed tables, which reads one page of each, and changes no file. One that is missing or bad is no error here, but makes the set
    /// [lost](TableSet::lost).
    pub(crate) fn open(&mut self, listed: &[TableInfo]) -> Result<(), LedgerError> {
        let Some(files) = &self.files else {
            return Err(LedgerError::Index("it keeps keys in tables, and was opened without them".into()));
        };
        let mut lost = files.lost(self.group);
        for info in listed {
            let path = path_of(self.group, info.id);
            match Tables::retry_shortage(|| Table::open(files.folder().clone(), &path, info)) {
                Ok(table) => self.tables.push(table),
                Err(error) if error.damaged_path().is_some() => lost = lost.or(Some(error.to_string())),
                Err(error) => return Err(LedgerError::Index(error.to_string())),
            }
        }
        self.lost = lost.map(OnceLock::from).unwrap_or_default();
        Ok(())
    }

    pub(crate) fn files(&self) -> Option<&Arc<Tables>> {
        self.files.as_ref()
    }

    /// The tables.
    #[must_use]
    pub fn list(&self) -> &[Table] {
        &self.tables
    }

    /// Whether lookups use this table.
    #[must_use]
    pub fn has(&self, id: TableId) -> bool {
        self.tables.iter().any(|table| table.info().id == id)
    }

    /// Which table is missing or bad, and how. Then the ledger finds no key or mark and applies nothing: it must be replaced.
    #[must_use]
    pub fn lost(&self) -> Option<&str> {
        self.lost.get().map(String::as_str)
    }

    #[inline]
    pub(crate) fn ensure_whole(&self) -> Result<(), LedgerError> {
        self.lost().map_or(Ok(()), |why| Err(LedgerError::Index(why.to_owned())))
    }

    /// Takes an error of reading a table. If it shows damage in one that is in use, the file is renamed, the set is lost, and the result is true.
    pub fn report(&self, error: &TableError) -> bool {
        let is_used = |path: &&str| !self.is_closed && self.tables.iter().any(|table| table.path() == *path);
        let (Some(path), Some(files)) = (error.damaged_path().filter(is_used), &self.files) else {
            return false;
        };
        let why = self.lost.get_or_init(|| {
            files.set_aside(path);
            error.to_string()
        });
        files.mark_lost(self.group, why);
        true
    }

    #[cold]
    fn fault(&self, error: &TableError) -> LedgerError {
        self.report(error);
        LedgerError::Index(error.to_string())
    }

    fn read<T>(&self, read: impl FnMut() -> Result<T, TableError>) -> Result<T, LedgerError> {
        self.ensure_whole()?;
        Tables::retry_shortage(read).map_err(|error| self.fault(&error))
    }

    pub(crate) fn add(&mut self, NewTable { table, lease }: NewTable) {
        self.leases.extend(lease.map(|lease| (table.info().id.0, lease)));
        self.tables.push(table);
    }

    /// Uses a merge's result in place of its inputs, and returns those. Drop them outside the ledger's lock.
    pub fn replace(&mut self, inputs: &[TableInfo], output: NewTable) -> Vec<Table> {
        let gone = self.tables.extract_if(.., |table| inputs.contains(table.info())).collect();
        inputs.iter().for_each(|input| drop(self.leases.remove(&input.id.0)));
        self.add(output);
        gone
    }

    /// Gives a table its filter, or takes it away. Returns the former one: drop it outside the ledger's lock.
    pub fn set_filter(&mut self, id: TableId, filter: Option<(Filter, FilterLease)>) -> Option<Filter> {
        let table = self.tables.iter_mut().find(|table| table.info().id == id)?;
        let (filter, lease) = filter.unzip();
        self.leases.remove(&id.0);
        self.leases.extend(lease.map(|lease| (id.0, lease)));
        table.set_filter(filter)
    }

    /// The ledger is out of service, and another one may take the files over. It gives its filters up, and blames no file any more.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.tables.iter_mut().for_each(|table| drop(table.set_filter(None)));
        self.leases.clear();
    }

    /// For each hash, whether it needs [`TableSet::find`]. After an error all do, and that reports it.
    pub(crate) fn may_have(&self, hashes: &[KeyHash]) -> Vec<bool> {
        table::may_have(&self.tables, hashes).unwrap_or_else(|_| vec![true; hashes.len()])
    }

    pub(crate) fn prefetch(&self, hashes: &[KeyHash]) {
        self.tables.iter().for_each(|table| table.prefetch(hashes));
    }

    #[inline]
    pub(crate) fn find(&self, hash: KeyHash) -> Result<Option<KeyRecord>, LedgerError> {
        Ok(self.read(|| table::find(&self.tables, hash))?.map(KeyRecord::from_bytes))
    }

    /// The record with this hash, and the place of the table that has it.
    pub(crate) fn row(&self, hash: KeyHash) -> Result<Option<(usize, [u8; RECORD_BYTES])>, LedgerError> {
        self.read(|| {
            let found =
                |(at, table): (usize, &Table)| Some(table.find(hash).transpose()?.map(|one| (at, one)));
            self.tables.iter().enumerate().rev().find_map(found).transpose()
        })
    }

    /// The value of the mark that begins exactly there, in the table at this place.
    pub(crate) fn mark_in(
        &self,
        at: usize,
        (journal, seq): (u32, u64),
    ) -> Result<Option<Vec<u8>>, LedgerError> {
        let found = self.read(|| self.tables[at].mark_by_seq(journal, seq))?;
        Ok(found.filter(|mark| mark.first_seq == seq).map(|mark| mark.value))
    }

    /// The mark of a journal that begins at or before `seq`, and of which `covers` holds.
    pub(crate) fn mark_by_seq<T>(
        &self,
        (journal, seq): (u32, u64),
        covers: impl Fn(&MarkRow) -> Result<Option<T>, LedgerError>,
    ) -> Result<Option<T>, LedgerError> {
        self.ensure_whole()?;
        let (count, first) = (self.tables.len(), self.last_hit.load(Ordering::Relaxed));
        for at in (0..count).map(|turn| (first + turn) % count) {
            let Some(row) = self.read(|| self.tables[at].mark_by_seq(journal, seq))? else { continue };
            if let Some(found) = covers(&row)? {
                self.last_hit.store(at, Ordering::Relaxed);
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The newest mark of a journal at or below a log index.
    pub(crate) fn mark_by_log_index(&self, journal: u32, index: u64) -> Result<Option<MarkRow>, LedgerError> {
        self.read(|| table::mark_by_log_index(&self.tables, journal, index))
    }

    /// Visits the records of all keys and facts.
    pub(crate) fn each_record(&self, each: &mut dyn FnMut([u8; RECORD_BYTES])) -> Result<(), LedgerError> {
        self.ensure_whole()?;
        for row in self.tables.iter().flat_map(Table::rows) {
            each(row.map_err(|error| self.fault(&error))?.record);
        }
        Ok(())
    }

    /// Visits all marks.
    pub(crate) fn each_mark(&self, each: &mut dyn FnMut(MarkRow)) -> Result<(), LedgerError> {
        self.ensure_whole()?;
        for mark in self.tables.iter().flat_map(Table::marks) {
            each(mark.map_err(|error| self.fault(&error))?);
        }
        Ok(())
    }
}
