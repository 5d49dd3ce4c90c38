//! The histories that takeovers and restores have abandoned. Only group 0 keeps them, from level 4 on.
//!
//! Invariants: a history is never forgotten, not even by a rebirth; the report of an open history is newer than the last takeover or
//! restore, which may have lost what it counts. At level 4 a salvaged history never changes, and one that is written off opens again if a
//! salvage finds undecided entries. From level 5 on, [`crate::old_ends`] has the rule.
//!
//! ```text
//! index key, tag Q: the log index that opened it u64       value: tercet.v1.AbandonedHistory
//! ```

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use tercet_base::hex::encode as hex;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::topology::Role;
use tercet_proto::v1::AbandonedHistory;
use tercet_proto::v1::abandoned_history::{Restore, State};
use tercet_proto::v1::old_end::State as EndState;

use super::catalog::each;
use crate::epoch::{Epoch, Record};
use crate::ledger::storage::store::{self, KeyIndex, LedgerError, Pair, TAG_ABANDONED};
use crate::ledger::{Ledger, Outcome};
use crate::level;
use crate::old_ends;

/// The name of the history that was abandoned in favour of the epoch or cluster with the id `successor`.
#[must_use]
pub fn history_id(cluster: &[u8; 16], successor: &[u8]) -> String {
    format!("{}-{}", hex(&cluster[..4]), hex(successor.get(..6).unwrap_or(successor)))
}

/// Names a history for people.
#[must_use]
pub fn describe_history(history: &AbandonedHistory) -> String {
    match Record::decode(&history.takeover) {
        Ok(record) => {
            format!(
                "epoch {}, which the takeover to epoch {} abandoned",
                record.follows.number,
                record.number()
            )
        }
        Err(_) => format!("cluster {}, which a restore abandoned", hex(&history.cluster_id)),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Abandoned {
    /// By the log index that opened them.
    histories: BTreeMap<u64, AbandonedHistory>,
    /// Those that the next checkpoint writes.
    changed: BTreeSet<u64>,
}

impl Abandoned {
    fn open(&mut self, index: u64, history: AbandonedHistory) {
        for (at, earlier) in self.histories.iter_mut().filter(|(_, earlier)| earlier.state() == State::Open) {
            // What people have decided still holds.
            let left = earlier.salvage.take().map(|report| report.left).filter(|left| !left.is_empty());
            earlier.salvage = left.map(|left| tercet_proto::v1::SalvageReport { left, ..Default::default() });
            let salvaged = earlier.ends.iter_mut().filter(|end| end.state() == EndState::Salvaged);
            salvaged.for_each(|end| end.set_state(EndState::Open));
            self.changed.insert(*at);
        }
        self.histories.insert(index, history);
        self.changed.insert(index);
    }

    fn update(&mut self, change: AbandonedHistory, now_us: i64, records_ends: bool) -> Result<(), Refusal> {
        let Some((at, history)) = self.histories.iter_mut().find(|(_, history)| history.id == change.id)
        else {
            let why = format!("there is no history {}", quote(&change.id));
            return Err(Refusal::new(Reason::RequestMalformed, "id", why).because(Cause::HistoryUnknown));
        };
        if records_ends {
            old_ends::apply(history, change, now_us);
            self.changed.insert(*at);
            return Ok(());
        }
        let has_pending = change.salvage.as_ref().is_some_and(|report| report.pending > 0);
        match (history.state(), change.state()) {
            (State::Salvaged, _) | (State::WrittenOff, State::WrittenOff) => return Ok(()),
            (State::WrittenOff, State::Open) if !has_pending => {}
            _ => {
                (history.state, history.by, history.reason, history.at_us) =
                    (change.state, change.by, change.reason, now_us)
            }
        }
        history.salvage = change.salvage.or(history.salvage.take());
        self.changed.insert(*at);
        Ok(())
    }

    pub(crate) fn pairs(&self, group: u32) -> impl Iterator<Item = Pair> {
        self.histories.iter().map(move |(index, history)| pair(group, *index, history))
    }

    pub(crate) fn take_changed(&mut self, group: u32) -> Vec<Pair> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.filter_map(|index| Some(pair(group, index, self.histories.get(&index)?))).collect()
    }

    pub(crate) fn restore(group: u32, index: &dyn KeyIndex) -> Result<Self, LedgerError> {
        let mut abandoned = Self::default();
        each(group, TAG_ABANDONED, index, &mut |key, value| {
            let corrupt = || LedgerError::Corrupt("abandoned history");
            let at = key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt())?;
            abandoned.histories.insert(at, AbandonedHistory::decode(value).map_err(|_| corrupt())?);
            Ok(())
        })?;
        Ok(abandoned)
    }
}

fn pair(group: u32, index: u64, history: &AbandonedHistory) -> Pair {
    ([store::prefix(group, TAG_ABANDONED).as_slice(), &index.to_be_bytes()].concat(), history.encode_to_vec())
}

impl Ledger {
    /// Group 0: the abandoned histories, the oldest first.
    pub fn abandoned(&self) -> impl Iterator<Item = &AbandonedHistory> {
        self.abandoned.histories.values()
    }

    /// Group 0: whether the cluster's level lets it record the ends of old logs.
    #[must_use]
    pub fn records_ends(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.level >= level::legacy::RECORDED_ENDS)
    }

    /// Group 0: the history that a restore to the present state abandons.
    #[must_use]
    pub fn abandoned_by_restore(&self, restore: Restore) -> Option<AbandonedHistory> {
        let history = self.present_history(&restore.cluster_id)?;
        Some(AbandonedHistory { restore: Some(restore), ..history })
    }

    fn present_history(&self, successor: &[u8]) -> Option<AbandonedHistory> {
        let cluster = self.cluster()?;
        let epoch = self.catalog.newest_epoch().map_or(Epoch::FIRST, |opened| opened.record.epoch());
        let voters = cluster.topology.nodes.iter().filter(|node| node.role == Role::Voter);
        Some(AbandonedHistory {
            id: history_id(&cluster.id, successor),
            cluster_id: cluster.id.to_vec().into(),
            epoch: epoch.number,
            epoch_id: epoch.id.to_vec().into(),
            voters: voters.map(|node| node.name.clone()).collect(),
            ..Default::default()
        })
    }

    /// Remembers what a takeover abandons. Call it before the epoch is opened.
    pub(crate) fn abandon_epoch(&mut self, index: u64, record: &Record) {
        let is_tracked =
            self.cluster().is_some_and(|cluster| cluster.level >= level::legacy::TRACKED_HISTORIES);
        if is_tracked
            && record.number() > self.epoch()
            && let Some(history) = self.present_history(&record.epoch().id)
        {
            self.abandoned.open(
                index,
                AbandonedHistory {
                    takeover: record.encode().into(),
                    needs_ends: self.records_ends(),
                    ..history
                },
            );
        }
    }

    /// Applies [`Command::RecordHistory`](crate::ledger::Command::RecordHistory).
    pub(crate) fn record_history(&mut self, index: u64, encoded: &[u8]) -> Outcome {
        let recorded = match AbandonedHistory::decode(encoded) {
            Ok(history) if history.restore.is_some() => {
                self.abandoned.open(index, AbandonedHistory { needs_ends: self.records_ends(), ..history });
                Ok(())
            }
            Ok(change) => self.abandoned.update(change, self.recorded_at_us, self.records_ends()),
            Err(_) => {
                Err(Refusal::new(Reason::RequestMalformed, "", "the record of a history cannot be read"))
            }
        };
        recorded.map_or_else(Outcome::Refused, |()| Outcome::OperationSet)
    }
}
