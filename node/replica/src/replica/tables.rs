//! Looks after the tables of the running groups: loads their filters, merges and scrubs them.
//!
//! Invariants: merges take no space that appends need; a failure here stops nothing, and is tried again.

use std::sync::Arc;
use std::time::Duration;

use tercet_storage::table::{Check, Table, TableId, TableInfo};

use super::Replica;
use super::background::Background;
use crate::keys::{Allowance, Did, TendError, Tender, filter_bytes_of, lost_tables};
use crate::raft::group::Group;

/// The pause when there is nothing to do, between two steps, and after a failure.
const IDLE: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(1);
const RETRY: Duration = Duration::from_secs(5);

/// The size of a table's page.
const PAGE_BYTES: u64 = 4 << 10;

/// The tables of one group on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableStatus {
    /// How many there are.
    pub tables: u64,
    /// The keys in them.
    pub keys: u64,
    /// The marks in them.
    pub marks: u64,
    /// The size of their files.
    pub bytes: u64,
    /// The size of all their filters.
    pub filter_bytes: u64,
    /// How much of them is in memory.
    pub loaded_filter_bytes: u64,
    /// Why the group's index counts as lost.
    pub lost: Option<String>,
}

impl Replica {
    /// The tables of a group. While it does not run, only `lost` is known.
    #[must_use]
    pub fn table_status(&self, group: u32) -> TableStatus {
        let lost = lost_tables(&self.params.index, group);
        let Ok(running) = self.group(group) else { return TableStatus { lost, ..TableStatus::default() } };
        let ledger = running.state().ledger();
        let tables = ledger.tables().list();
        let sum = |of: fn(&TableInfo) -> u64| tables.iter().map(|table| of(table.info())).sum();
        let loaded =
            |table: &Table| Some(filter_bytes_of(table.info().filter_bytes(), table.filter()?.words()));
        TableStatus {
            tables: tables.len() as u64,
            keys: ledger.keys_in_tables(),
            marks: sum(|info| info.marks),
            bytes: sum(TableInfo::bytes),
            filter_bytes: sum(TableInfo::filter_bytes),
            loaded_filter_bytes: tables.iter().filter_map(loaded).sum(),
            lost,
        }
    }

    /// How often a group has lost a table since the start, and why the last time.
    #[must_use]
    pub fn bad_tables(&self) -> (u64, Option<String>) {
        self.params.index.tables().map(|files| files.loss_count()).unwrap_or_default()
    }

    /// The memory that the filters of all groups may take.
    #[must_use]
    pub fn key_filter_cap(&self) -> u64 {
        self.params.index.tables().map_or(0, |files| files.options().filter_bytes)
    }

    /// The space for merges: half of what appends leave, because they go on meanwhile.
    fn room_for_tables(&self) -> u64 {
        if self.room().state().tight.is_some() {
            return 0;
        }
        let kept = self.topology.limits.disk_reserve_bytes.saturating_add(self.room().archiving_bytes());
        (self.free_bytes)().map_or(u64::MAX, |free| free.saturating_sub(kept) / 2)
    }
}

/// Looks after the tables until the future is dropped.
pub(super) async fn run(replica: Arc<Replica>) {
    let Some(files) = replica.params.index.tables() else { return };
    let (work, mut is_failing) = (Background::new((Tender::new(files), replica.clone())), false);
    loop {
        // A group that applies nothing would not repeat a checkpoint that has failed.
        replica.groups.running().iter().for_each(|group| group.checkpoint_if_due());
        let did = work.step(|(tender, replica)| tend(tender, replica)).await;
        let was_failing = std::mem::replace(&mut is_failing, did.is_err());
        let pause = match did {
            Ok(Did::Nothing) => IDLE,
            Ok(Did::Tended) => PAUSE,
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "tables are not merged: it is tried again");
                }
                RETRY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

fn tend(tender: &mut Tender, replica: &Replica) -> Result<Did, TendError> {
    let running = replica.groups.running();
    let states: Vec<_> = running.iter().map(|group| group.state()).collect();
    tender.step(&states, Allowance { room: replica.room_for_tables(), filter_bytes: u64::MAX })
}

/// What one step of a [`Scrubber`] has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Step {
    /// About so many bytes were read.
    pub bytes: u64,
    /// Whether all tables have had their turn. The next step begins with the first again.
    pub is_round_over: bool,
    /// The damage that was found. Its group's index counts as lost.
    pub finding: Option<String>,
}

/// Reads the tables of the running groups again and again.
#[derive(Default)]
pub struct Scrubber {
    /// The group and the id of the table whose turn it is, or was last.
    at: Option<(u32, u128)>,
    /// Its check, with the number of its pages that are left.
    check: Option<(Check, u64)>,
}

impl Scrubber {
    /// Reads about so many bytes. It blocks.
    pub fn step(&mut self, replica: &Replica, bytes: u64) -> Step {
        let running = replica.groups.running();
        let group_of = |(group, id): (u32, u128)| {
            running.iter().find(|one| one.id() == group && one.state().ledger().tables().has(TableId(id)))
        };
        if self.check.is_none() || self.at.and_then(group_of).is_none() {
            self.advance(&running);
        }
        let (Some(group), Some((mut check, left))) = (self.at.and_then(group_of), self.check.take()) else {
            return Step { is_round_over: self.at.is_none(), ..Step::default() };
        };
        let pages = (bytes / PAGE_BYTES).max(1);
        let mut step = Step { bytes: pages.min(left) * PAGE_BYTES, ..Step::default() };
        match check.step(pages) {
            Ok(true) => {}
            Ok(false) => self.check = Some((check, left.saturating_sub(pages))),
            // A table that was merged meanwhile is gone, and is no finding.
            Err(error) => {
                step.finding = group.state().ledger().tables().report(&error).then(|| error.to_string())
            }
        }
        step
    }

    /// Goes on to the next table, or to the end of the round.
    fn advance(&mut self, running: &[Arc<Group>]) {
        let mut later = Vec::new();
        for group in running {
            let ledger = group.state().ledger();
            let whole = ledger.tables().list().iter().filter(|_| ledger.tables().lost().is_none());
            let placed = whole.map(|table| ((group.id(), table.info().id.0), table));
            later.extend(placed.filter(|(at, _)| Some(*at) > self.at).map(|(at, table)| (at, table.clone())));
        }
        let next = later.into_iter().min_by_key(|(at, _)| *at);
        self.at = next.as_ref().map(|(at, _)| *at);
        self.check = next.map(|(_, mut table)| {
            table.set_filter(None);
            (table.check(), table.info().bytes() / PAGE_BYTES)
        });
    }
}
