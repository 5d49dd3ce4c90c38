//! Looks after the tables of some ledgers, one bounded step at a time: loads their filters, and merges them.
//!
//! Invariants: a merge's result is listed by the commit that drops its inputs, and those are deleted only after the ledger has switched; a step that
//! fails leaves the ledger and the index as they were; a long merge holds up no shorter one, so small tables do not pile up.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use tercet_storage::index::{FilterLease, Index, IndexError, Tables};
use tercet_storage::table::{
    FilterLoader, Merge, Table, TableError, TableId, TableInfo, choose_merge, path_of,
};

use super::filters::{Change, bytes_of, costly_pair, next_change};
use crate::ledger::{Ledger, NewTable};

/// So many merges are open at most. Each has files open.
const MERGES_MAX: usize = 3;

/// A ledger with its index, which others may be using.
pub trait Owner {
    /// Locks the ledger for reading.
    fn read(&self) -> impl Deref<Target = Ledger>;
    /// Locks it for writing.
    fn write(&self) -> impl DerefMut<Target = Ledger>;
    /// Its index.
    fn index(&self) -> &Index;

    /// Does work on the ledger's files. None: the ledger is out of service.
    fn while_open<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        Some(work())
    }

    /// Does work while nobody writes a checkpoint or exports the ledger.
    fn between_checkpoints<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// A ledger that nobody else uses.
impl Owner for (RefCell<&mut Ledger>, &Index) {
    fn read(&self) -> impl Deref<Target = Ledger> {
        std::cell::Ref::map(self.0.borrow(), |ledger| &**ledger)
    }

    fn write(&self) -> impl DerefMut<Target = Ledger> {
        std::cell::RefMut::map(self.0.borrow_mut(), |ledger| &mut **ledger)
    }

    fn index(&self) -> &Index {
        self.1
    }
}

/// Why a checkpoint or a step has failed. Nothing is lost by that.
#[derive(Debug, thiserror::Error)]
pub enum TendError {
    /// A table cannot be written or read.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The index takes no commit.
    #[error(transparent)]
    Index(#[from] IndexError),
}

/// What a step may take.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// The space for new tables. With 0, open merges are given up.
    pub room: u64,
    /// The size of the largest filter that may be loaded.
    pub filter_bytes: u64,
}

/// What a step has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Did {
    /// There was nothing to do.
    Nothing,
    /// A part of a merge, or of a filter.
    Tended,
}

struct Loading {
    group: u32,
    id: TableId,
    loader: FilterLoader,
    lease: FilterLease,
}

struct Merging {
    group: u32,
    inputs: Vec<TableInfo>,
    merge: Merge,
}

impl Merging {
    fn bytes(&self) -> u64 {
        self.inputs.iter().map(TableInfo::bytes).sum()
    }
}

/// A table of a ledger, without its filter.
struct Seen<'o, O> {
    owner: &'o O,
    group: u32,
    table: Table,
    /// How many words of its filter are loaded.
    words: usize,
}

/// See the module's description.
pub struct Tender {
    files: Arc<Tables>,
    loading: Option<Loading>,
    /// Each is much shorter than the one before it. Only the last goes on.
    merges: Vec<Merging>,
    /// The inputs of merges whose sums were wrong. Trying them again would keep other work from its turn.
    unmergeable: Vec<TableId>,
}

impl Tender {
    /// Tends the tables in these files.
    pub const fn new(files: Arc<Tables>) -> Self {
        Self { files, loading: None, merges: Vec::new(), unmergeable: Vec::new() }
    }

    /// Does the most urgent thing for these ledgers. It blocks.
    pub fn step<O: Owner>(&mut self, owners: &[&O], allowed: Allowance) -> Result<Did, TendError> {
        let is_whole = |owner: &&O| owner.while_open(|| owner.read().tables().lost().is_none()) == Some(true);
        let seen: Vec<Seen<'_, O>> = owners.iter().copied().filter(is_whole).flat_map(look).collect();
        let owner_of = |group, id| {
            seen.iter().find(|one| one.group == group && one.table.info().id == id).map(|one| one.owner)
        };
        self.merges.retain(|merging| {
            allowed.room > 0 && merging.inputs.iter().all(|input| owner_of(merging.group, input.id).is_some())
        });
        if let Some(loading) = self.loading.take()
            && let Some(owner) = owner_of(loading.group, loading.id)
        {
            return work_on(owner, || self.load(owner, loading));
        }
        if self.change_filters(&seen, allowed) {
            return Ok(Did::Tended);
        }
        if let Some((owner, group, inputs)) = self.next_merge(&seen, allowed) {
            return work_on(owner, || self.begin_merge(group, &inputs));
        }
        if let Some(merging) = self.merges.pop()
            && let Some(owner) = merging.inputs.first().and_then(|input| owner_of(merging.group, input.id))
        {
            return work_on(owner, || self.merge(owner, merging));
        }
        Ok(Did::Nothing)
    }

    /// Begins to load a filter, or drops one to make room. False: the right ones are loaded.
    fn change_filters<O: Owner>(&mut self, seen: &[Seen<'_, O>], allowed: Allowance) -> bool {
        let keyed: Vec<_> = seen.iter().filter(|one| one.table.info().keys > 0).collect();
        let filters: Vec<_> = keyed.iter().map(|one| (one.table.info().filter_bytes(), one.words)).collect();
        match next_change(&filters, self.files.free_filter_bytes(), allowed.filter_bytes) {
            None => return false,
            Some(Change::Load(at, words)) => {
                let (group, table) = (keyed[at].group, &keyed[at].table);
                let begin = |lease| Loading {
                    group,
                    id: table.info().id,
                    loader: table.load_filter_words(words),
                    lease,
                };
                self.loading = self.files.lease_filter(bytes_of(filters[at].0, words)).map(begin);
            }
            Some(Change::Drop(at)) => {
                let former = keyed[at].owner.write().tables_mut().set_filter(keyed[at].table.info().id, None);
                drop(former);
            }
        }
        true
    }

    fn load(&mut self, owner: &impl Owner, mut loading: Loading) -> Result<Did, TendError> {
        match loading.loader.step(self.files.options().step_pages)? {
            None => self.loading = Some(loading),
            Some(filter) => {
                let former = owner.write().tables_mut().set_filter(loading.id, Some((filter, loading.lease)));
                drop(former);
            }
        }
        Ok(Did::Tended)
    }

    /// The shortest merge that is due, unless an open one should end first.
    fn next_merge<'o, O>(
        &self,
        seen: &[Seen<'o, O>],
        allowed: Allowance,
    ) -> Option<(&'o O, u32, Vec<Table>)> {
        let promised: u64 = self.merges.iter().map(Merging::bytes).sum();
        let shorter = self.merges.last().map_or(u64::MAX, |open| open.bytes() / 2);
        let room = allowed.room.saturating_sub(promised).min(shorter);
        let is_free = |one: &&Seen<'o, O>| {
            let info = one.table.info();
            let is_taken = self.merges.iter().any(|merging| merging.inputs.contains(info));
            !is_taken && !self.unmergeable.contains(&info.id)
        };
        let of_group = |tables: &[Seen<'o, O>]| {
            let free: Vec<_> = tables.iter().filter(is_free).collect();
            let bytes: Vec<u64> = free.iter().map(|one| one.table.info().bytes()).collect();
            // During a replay, filters stay on disk although there is memory for them.
            let filters = free.iter().map(|one| (one.table.info().filter_bytes(), one.words));
            let costly = costly_pair(&filters.collect::<Vec<_>>()).filter(|[one, other]| {
                allowed.filter_bytes == u64::MAX && bytes[*one] + bytes[*other] <= room
            });
            let chosen = choose_merge(&bytes, Some(room)).or(costly.map(Vec::from))?;
            let inputs = chosen.iter().map(|at| free[*at].table.clone()).collect();
            let sum: u64 = chosen.iter().map(|at| bytes[*at]).sum();
            tables.first().map(|first| (sum, (first.owner, first.group, inputs)))
        };
        let due = seen.chunk_by(|one, other| one.group == other.group).filter_map(of_group);
        due.min_by_key(|(sum, _)| *sum).map(|(_, merge)| merge).filter(|_| self.merges.len() < MERGES_MAX)
    }

    fn begin_merge(&mut self, group: u32, inputs: &[Table]) -> Result<Did, TendError> {
        let id = TableId::merged(inputs);
        let merge = Merge::begin(inputs, self.files.folder().clone(), &path_of(group, id), id)?;
        self.merges.push(Merging {
            group,
            inputs: inputs.iter().map(|table| *table.info()).collect(),
            merge,
        });
        Ok(Did::Tended)
    }

    fn merge(&mut self, owner: &impl Owner, mut merging: Merging) -> Result<Did, TendError> {
        let stepped = merging.merge.step(self.files.options().step_pages);
        if let Err(TableError::Inconsistent { .. }) = stepped {
            self.unmergeable.extend(merging.inputs.iter().map(|input| input.id));
        }
        let Some(table) = stepped? else {
            self.merges.push(merging);
            return Ok(Did::Tended);
        };
        let path = table.path().to_owned();
        let output = NewTable::of(table, &self.files)?;
        let gone = owner.between_checkpoints(|| {
            owner.index().commit(output.replacing(merging.group, &merging.inputs))?;
            Ok(owner.write().tables_mut().replace(&merging.inputs, output))
        });
        // After another error the next process may find the commit.
        if let Err(IndexError::Full { .. } | IndexError::NoResources { .. }) = gone {
            self.files.remove(&path);
        }
        gone?.iter().for_each(|input| self.files.remove(input.path()));
        Ok(Did::Tended)
    }
}

fn look<O: Owner>(owner: &O) -> Vec<Seen<'_, O>> {
    let ledger = owner.read();
    let see = |table: &Table| {
        // A filter that is dropped must give its memory back at once, however long a merge keeps the table.
        let mut table = table.clone();
        let words = table.set_filter(None).map_or(0, |filter| filter.words());
        Seen { owner, group: ledger.group(), table, words }
    };
    ledger.tables().list().iter().map(see).collect()
}

/// Does a step for a ledger that is in service, and tells it of damage that the step has met.
fn work_on(owner: &impl Owner, step: impl FnOnce() -> Result<Did, TendError>) -> Result<Did, TendError> {
    let done = owner.while_open(step).unwrap_or(Ok(Did::Nothing));
    if let Err(TendError::Table(error)) = &done {
        owner.read().tables().report(error);
    }
    done
}
