//! Takes the checkpoints that are due from the nodes, and stores them. All calls block.
//!
//! Invariants: all of a checkpoint comes from one node, in one epoch; the node that gave the last one is asked first, because the store has
//! most of its tables.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use prost::Message as _;
use tercet_proto::v1;
use tercet_proto::v1::read_checkpoint_request::Step;
use tercet_storage::archive::{TermSpan, UnitId};
use tercet_storage::cipher::WrappingKeys;
use tercet_storage::table::{TableId, path_of};
use tercet_storage::{GroupId, LogRecord};

use super::nodes::{Live, Nodes};
use super::offloaded::units_to_cover;
use crate::{
    BackupError, Checkpoint, CheckpointName, ClusterId, EpochName, Log as _, Repository, Size, StateFile,
    Store, Unit, View, is_due,
};

/// A node writes its own checkpoint before it offers one.
const MAKE_LIMIT: Duration = Duration::from_secs(300);
/// For so long a store is believed to have the checkpoints that it had.
const BELIEVED: Duration = Duration::from_secs(600);

/// A checkpoint that was stored.
#[derive(Debug, Clone, Copy)]
pub struct Taken {
    /// Which one it is.
    pub name: CheckpointName,
    /// How much was written for it.
    pub bytes: u64,
}

/// A node offers a table under the name of its file.
fn table_name(id: TableId) -> String {
    path_of(0, id).rsplit('/').next().unwrap_or_default().to_owned()
}

/// What an offer would be in the store. None: it is malformed.
fn checkpoint_of(
    offer: &v1::CopyOffer,
    view: &View,
    node: &str,
    entries: u64,
    origin: LogRecord,
) -> Option<Checkpoint> {
    let (mut terms, mut first) = (Vec::new(), 0);
    for end in &offer.terms {
        terms.push(TermSpan { term: end.term, first, last: end.index });
        first = end.index.checked_add(1).filter(|next| *next > first)?;
    }
    let index = first.checked_sub(1)?;
    let unit = |unit: &v1::OfferedUnit| {
        Some(Unit { first: unit.first, last: unit.last, id: UnitId::from_slice(&unit.id)? })
    };
    let table = |table: &v1::OfferedTable| {
        Some(StateFile {
            id: u128::from_be_bytes(table.id[..].try_into().ok()?),
            bytes: table.bytes,
            since: index,
        })
    };
    Some(Checkpoint {
        name: CheckpointName { index, epoch: view.epoch, group: offer.group },
        taken_us: view.time_us,
        entries,
        node: node.to_owned(),
        rows: StateFile { id: 0, bytes: offer.rows_bytes, since: index },
        tables: offer.tables.iter().map(table).collect::<Option<_>>()?,
        units: offer.units.iter().map(unit).collect::<Option<_>>()?,
        terms,
        origin,
    })
}

/// Takes a group's checkpoint, unless `newest` is of the present state.
fn take(
    repository: &Repository,
    newest: Option<&Checkpoint>,
    view: &View,
    live: &mut Live<'_>,
    group: GroupId,
) -> Result<Option<Taken>, BackupError> {
    let reader = repository.key_ids().first().map_or(0, |id| u64::from_be_bytes(id.0));
    let request =
        |step: Step| v1::ReadCheckpointRequest { group, step: step.into(), reader, ..Default::default() };
    let applied_min = live.goal(group, 0)?.0.index;
    if newest.is_some_and(|newest| newest.name.index >= applied_min) {
        return Ok(None);
    }
    let origin = live.read(group, 0, 0)?.swap_remove(0);
    newest.iter().for_each(|newest| live.prefer(group, &newest.node));
    let attempt = |live: &Live<'_>, endpoint: &str| {
        let make = v1::ReadCheckpointRequest { applied_min, ..request(Step::Make) };
        let (made, node) = (live.checkpoint_step(endpoint, make, Some(MAKE_LIMIT))?, live.name_of(endpoint));
        let offer = v1::CopyOffer::decode(made.offer).unwrap_or_default();
        let checkpoint = checkpoint_of(&offer, view, node, made.entries, origin.clone());
        let checkpoint =
            checkpoint.ok_or_else(|| BackupError::Source(format!("{node} has made a malformed offer")))?;
        let mut read = |table: Option<TableId>, offset| {
            let name = table.map_or_else(|| format!("{}.rows", offer.id), table_name);
            let read = v1::ReadCheckpointRequest { offer: offer.id, name, offset, ..request(Step::Read) };
            Ok(live.checkpoint_step(endpoint, read, None)?.piece)
        };
        let name = checkpoint.name;
        let bytes = repository.store_checkpoint(checkpoint, (newest, offer.rows_crc), &mut read);
        // An offer that is not released expires.
        drop(live.checkpoint_step(endpoint, request(Step::Release), None));
        match bytes {
            Err(error @ BackupError::Source(_)) => Err(BackupError::Source(format!("{node}: {error}"))),
            // Another node does not help if the store fails.
            stored => Ok(stored.map(|bytes| Some(Taken { name, bytes }))),
        }
    };
    live.ask_any(group, attempt)?
}

/// Takes the checkpoints of one store.
pub struct Taker {
    nodes: Nodes,
    store: Store,
    keys: WrappingKeys,
    taken: mpsc::Sender<Taken>,
    /// Each group's newest checkpoint, and when the store was asked for it. That lists all its files, so it is not done in every round.
    known: BTreeMap<(ClusterId, EpochName, GroupId), (Option<Checkpoint>, Instant)>,
}

impl Taker {
    /// Each checkpoint that it stores is sent to `taken`.
    pub fn new(nodes: Nodes, store: &Store, keys: &WrappingKeys, taken: mpsc::Sender<Taken>) -> Self {
        Self { nodes, store: store.clone(), keys: keys.clone(), taken, known: BTreeMap::new() }
    }

    /// Returns whether it has stored any. With `is_always_due`, a group gets one whenever it has new records.
    pub fn take_due(&mut self, is_always_due: bool, is_single_run: bool) -> Result<bool, BackupError> {
        let (view, mut live) = self.nodes.look()?;
        self.known.retain(|_, (_, asked)| asked.elapsed() < BELIEVED);
        let mut has_stored = false;
        for group in 0..view.groups {
            let ask = || v1::ReadCheckpointRequest { group, ..Default::default() };
            let asked = live.ask_any(group, |live, endpoint| live.checkpoint_step(endpoint, ask(), None))?;
            let (size, key) = (
                Size { entries: asked.entries, last_hole: asked.last_hole },
                (view.cluster, view.epoch, group),
            );
            let to_cover = units_to_cover(&live.answers, group, is_single_run);
            let is_wanted = |newest: &Option<Checkpoint>| {
                let covered = newest.as_ref().map_or(0, |newest| newest.units.len() as u64);
                is_always_due || covered < to_cover || is_due(newest.as_ref(), size, view.time_us)
            };
            if self.known.get(&key).is_some_and(|(newest, _)| !is_wanted(newest)) {
                continue;
            }
            let repository = Repository::open(&self.store, view.cluster, &self.keys)?;
            let newest = repository.newest_checkpoint(view.epoch, group)?;
            if !is_wanted(&newest) {
                self.known.insert(key, (newest, Instant::now()));
            } else if let Some(taken) = take(&repository, newest.as_ref(), &view, &mut live, group)? {
                has_stored = self.taken.send(taken).is_ok();
            }
        }
        Ok(has_stored)
    }
}
