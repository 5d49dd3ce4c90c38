//! A node's epoch never falls, all nodes with the same epoch number have the same epoch id, and a fenced node acknowledges nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_datadir::epoch::{EpochId, Record, Standing, State};
use tokio::time::Instant;

/// How long an acknowledgement from before the fencing may still be on its way.
const ON_THE_WAY: Duration = Duration::from_millis(20);

/// The epoch state of each node.
#[derive(Default)]
pub(super) struct Epochs {
    number: BTreeMap<u64, u64>,
    /// When each node was fenced.
    fenced: BTreeMap<u64, Instant>,
    ids: BTreeMap<u64, EpochId>,
    /// When the last takeover happened, and the nodes that took over.
    took_over: Option<(Instant, BTreeSet<u64>)>,
}

impl Epochs {
    /// A node changes to this state. Returns the record of a takeover if the node is the first to adopt it.
    pub(super) fn stands<'s>(&mut self, node: u64, state: &'s State) -> Result<Option<&'s Record>, String> {
        let epoch = state.epoch;
        let before = self.number.insert(node, epoch.number).unwrap_or(0);
        if epoch.number < before {
            return Err(format!("epochs: node {node} goes back from epoch {before} to {}", epoch.number));
        }
        let is_new = self.ids.keys().all(|known| *known < epoch.number);
        let id = *self.ids.entry(epoch.number).or_insert(epoch.id);
        if id != epoch.id {
            return Err(format!("epochs: two takeovers have begun epoch {}", epoch.number));
        }
        if state.standing == Standing::Fenced {
            self.fenced.entry(node).or_insert_with(Instant::now);
        }
        if state.standing == Standing::Adopting {
            self.fenced.remove(&node);
        }
        let record = state.record.as_ref().filter(|_| is_new);
        if let Some(record) = record {
            let survivors = record.survivors.iter().map(|survivor| survivor.node).collect();
            self.took_over = Some((Instant::now(), survivors));
        }
        Ok(record)
    }

    /// When the last takeover happened, and the nodes that go on.
    pub(super) fn took_over(&self) -> Option<&(Instant, BTreeSet<u64>)> {
        self.took_over.as_ref()
    }

    /// Whether a node was left behind. Messages between such nodes no longer concern the ledger.
    pub(super) fn is_left_behind(&self, node: u64) -> bool {
        self.took_over.as_ref().is_some_and(|(_, survivors)| !survivors.contains(&node))
    }

    /// A node that was left behind has emptied its directory, and joins again.
    pub(super) fn rejoins(&mut self, node: u64) {
        self.number.remove(&node);
        self.fenced.remove(&node);
        if let Some((_, survivors)) = &mut self.took_over {
            survivors.insert(node);
        }
    }

    pub(super) fn acknowledges(&self, node: u64) -> Result<(), String> {
        match self.fenced.get(&node) {
            Some(since) if since.elapsed() > ON_THE_WAY => {
                Err(format!("epochs: node {node} acknowledges, and was fenced {:?} ago", since.elapsed()))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_datadir::epoch::Epoch;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn epochs_rise_and_are_the_same_everywhere() {
        let mut epochs = Epochs::default();
        let in_epoch = |number, id| State { epoch: Epoch { number, id: [id; 16] }, ..State::FIRST };
        assert!(epochs.stands(5, &in_epoch(2, 1)).is_ok());
        assert!(epochs.stands(5, &in_epoch(1, 0)).is_err(), "back");
        assert!(epochs.stands(6, &in_epoch(2, 2)).is_err(), "another one");
        let fenced = State { standing: Standing::Fenced, ..State::FIRST };
        assert!(epochs.stands(1, &fenced).is_ok() && epochs.acknowledges(1).is_ok());
        tokio::time::sleep(ON_THE_WAY * 2).await;
        assert!(epochs.acknowledges(1).is_err() && epochs.acknowledges(2).is_ok());
    }
}
