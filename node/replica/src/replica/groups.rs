//! The Raft groups of a node, each running, quarantined or held.
//!
//! Invariant: a group with damaged records cannot be reached through this module: it does not vote, acknowledge or serve until it
//! is repaired and restarted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};

use crate::epoch::{self, Standing as InEpoch};
use crate::raft::group::{Group, Shared};
use crate::raft::runtime::watch;

/// The state of a group on this node.
#[derive(Clone)]
pub enum Standing {
    /// The group takes part.
    Running(Arc<Group>),
    /// The group has lost records and is being repaired from the peers.
    Quarantined(Quarantine),
    /// The whole node takes no part in its epoch.
    Held(Held),
}

/// Why the node takes no part in its epoch. None: it takes part.
pub(super) fn held_by(epoch: &epoch::State) -> Option<Held> {
    let (reason, why) = match epoch.standing {
        InEpoch::Member => return None,
        InEpoch::Pledged | InEpoch::Adopting => {
            (Reason::Recovering, "this node has stopped for a takeover".into())
        }
        InEpoch::Fenced => {
            let later = epoch.next.as_ref().map_or(0, |record| record.epoch().number);
            let why = format!(
                "this node belongs to epoch {}, and a takeover has begun epoch {later} without it",
                epoch.epoch.number
            );
            (Reason::Fenced, why)
        }
    };
    Some(Held { reason, why, cause: (reason == Reason::Recovering).then_some(Cause::TakeoverBegun) })
}

/// Why a node takes no part, in the form that callers get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The reason code for callers.
    pub reason: Reason,
    /// The same as text.
    pub why: String,
    /// The cause for callers.
    pub cause: Option<Cause>,
}

/// The progress of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quarantine {
    /// What is lost, as text.
    pub lost: String,
    /// Damaged records that have been restored so far.
    pub restored: u64,
    /// What the repair is waiting for. Empty while it makes progress.
    pub waits_for: String,
}

impl Quarantine {
    /// A description for status. What it waits for may name a command.
    #[must_use]
    pub fn describe(&self) -> String {
        let waits =
            if self.waits_for.is_empty() { String::new() } else { format!("; waits: {}", self.waits_for) };
        self.progress() + &waits
    }

    fn progress(&self) -> String {
        format!("quarantined, {} restored from peers, still lost: {}", self.restored, self.lost)
    }
}

/// All groups of a node, by number.
pub struct Groups {
    slots: Vec<watch::Sender<Standing>>,
    /// The last repair of each group in this run, as text.
    repairs: Mutex<BTreeMap<u32, String>>,
    starts: Vec<tokio::sync::Mutex<()>>,
    pub(super) shared: Shared,
}

impl Groups {
    /// The groups 0, 1, 2 ... with their initial states.
    #[must_use]
    pub fn new(standings: Vec<Standing>) -> Self {
        Self::sharing(standings, Shared::default())
    }

    /// The same for groups that were started with `shared`.
    pub(super) fn sharing(standings: Vec<Standing>, shared: Shared) -> Self {
        let starts = standings.iter().map(|_| tokio::sync::Mutex::new(())).collect();
        Self {
            slots: standings.into_iter().map(watch::Sender::new).collect(),
            repairs: Mutex::default(),
            starts,
            shared,
        }
    }

    /// Held while a group starts. A start may replay the whole history, and a second one must not write the index meanwhile.
    pub(super) async fn starting(&self, group: u32) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        Some(self.starts.get(group as usize)?.lock().await)
    }

    /// How many groups the cluster has.
    #[inline]
    #[must_use]
    pub fn count(&self) -> u32 {
        u32::try_from(self.slots.len()).unwrap_or(u32::MAX)
    }

    /// Returns a group that takes part.
    ///
    /// # Errors
    /// GROUP_NOT_FOUND; RECOVERING while the group is quarantined; the node's reason for taking no part.
    pub fn get(&self, group: u32) -> Result<Arc<Group>, Refusal> {
        let Some(slot) = self.slots.get(group as usize) else {
            let why = format!("there is no group {group}; this cluster has {}", self.slots.len());
            return Err(Refusal::new(Reason::GroupNotFound, "group", why));
        };
        match &*slot.borrow() {
            Standing::Running(running) => Ok(running.clone()),
            Standing::Quarantined(quarantine) => {
                let why = format!("group {group} on this node: {}", quarantine.progress());
                Err(Refusal::new(Reason::Recovering, "", why).because(Cause::Quarantined))
            }
            Standing::Held(held) => Err(Refusal::new(held.reason, "", held.why.clone()).because(held.cause)),
        }
    }

    /// The groups that take part.
    #[must_use]
    pub fn running(&self) -> Vec<Arc<Group>> {
        (0..self.count()).filter_map(|group| self.get(group).ok()).collect()
    }

    /// The current state of every group.
    pub fn standings(&self) -> impl Iterator<Item = (u32, Standing)> + '_ {
        (0..).zip(self.slots.iter().map(|slot| slot.borrow().clone()))
    }

    /// Subscribes to a group's state. None: there is no such group.
    #[must_use]
    pub fn follow(&self, group: u32) -> Option<watch::Receiver<Standing>> {
        self.slots.get(group as usize).map(watch::Sender::subscribe)
    }

    /// Waits until a group runs. Never completes for a group that does not exist.
    pub async fn when_running(&self, group: u32) -> Arc<Group> {
        let Some(mut slot) = self.follow(group) else { return std::future::pending().await };
        loop {
            if let Standing::Running(running) = &*slot.borrow_and_update() {
                return running.clone();
            }
            // The sender lives as long as the replica.
            if slot.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until a group is no longer held. Never completes for a group that does not exist.
    pub async fn until_let_go(&self, group: u32) {
        let Some(mut slot) = self.follow(group) else { return std::future::pending().await };
        // The sender lives as long as the node.
        let _is_let_go = slot.wait_for(|standing| !matches!(standing, Standing::Held(_))).await.is_ok();
    }

    /// Waits until `running` is no longer the group's running instance.
    pub async fn until_replaced(&self, running: &Arc<Group>) {
        let Some(mut slot) = self.follow(running.id()) else { return };
        let other = |now: &Standing| !matches!(now, Standing::Running(now) if Arc::ptr_eq(now, running));
        // The sender lives as long as the node.
        let _is_replaced = slot.wait_for(other).await.is_ok();
    }

    /// Records the result of a repair for status.
    pub fn remember_repair(&self, group: u32, what: String) {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner).insert(group, what);
    }

    /// The result of a group's last repair in this run.
    #[must_use]
    pub fn last_repair(&self, group: u32) -> Option<String> {
        self.repairs.lock().unwrap_or_else(PoisonError::into_inner).get(&group).cloned()
    }

    /// Sets a group's state unless the group is held. Returns whether it was set.
    pub fn set(&self, group: u32, standing: Standing) -> bool {
        self.slots.get(group as usize).is_some_and(|slot| {
            slot.send_if_modified(|now| {
                let is_free = !matches!(now, Standing::Held(_));
                if is_free {
                    *now = standing;
                }
                is_free
            })
        })
    }

    /// Changes the state of a group that is being repaired. Returns false if it is not, any more: the node takes no part, or a takeover has
    /// started the group.
    pub fn replace_quarantined(&self, group: u32, standing: Standing) -> bool {
        self.slots.get(group as usize).is_some_and(|slot| {
            slot.send_if_modified(|now| {
                let is_quarantined = matches!(now, Standing::Quarantined(_));
                if is_quarantined {
                    *now = standing;
                }
                is_quarantined
            })
        })
    }

    /// Whether a group is being repaired.
    #[must_use]
    pub fn is_quarantined(&self, group: u32) -> bool {
        self.slots.get(group as usize).is_some_and(|slot| matches!(&*slot.borrow(), Standing::Quarantined(_)))
    }

    /// Holds every group, whatever its state is.
    pub fn hold(&self, held: &Held) {
        self.slots.iter().for_each(|slot| drop(slot.send_replace(Standing::Held(held.clone()))));
    }

    /// Sets the state of a group that was held.
    pub fn let_go(&self, group: u32, standing: Standing) {
        if let Some(slot) = self.slots.get(group as usize) {
            slot.send_replace(standing);
        }
    }
}
