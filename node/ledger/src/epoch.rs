//! Epochs: which history of the ledger a node belongs to, and the node's state in it.
//!
//! A takeover lets the nodes that are left continue without a majority of the voters, and begins a new epoch. Terms and log indexes tell which
//! of two nodes is ahead only within one epoch, because a city that is merely cut off keeps raising its own.
//!
//! | file | purpose |
//! |---|---|
//! | `record` | the takeover record, whose hash is the epoch's id |
//!
//! ```text
//! member --pledge--> pledged --adopt--> adopting --write the logs--> member of the next epoch
//!    ^                  |
//!    +------abort-------+                        member, pledged --fence--> fenced --pledge, adopt--> adopting
//! ```
//!
//! Invariants: a node's epoch never decreases; it is raised before anything is written for the new epoch; a fenced node never
//! takes part in its epoch again; a pledged node takes part in nothing until it has adopted a record or the takeover is aborted.

mod record;

pub use record::{Contact, Loss, Record, Start, Survivor};

use std::collections::BTreeSet;

pub use tercet_proto::roles::Standing;
use tercet_proto::v1;

/// The first 16 bytes of the SHA-256 of the record that began an epoch. Zero for the cluster's first epoch, which no takeover
/// began.
pub type EpochId = [u8; 16];

/// Orders takeovers that several people have begun at once: a number, and the node that leads the takeover.
pub type Ballot = (u64, u64);

/// A history of the ledger. Two epochs with the same number but different ids are forks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// Counts from 1.
    pub number: u64,
    /// Tells epochs with the same number apart.
    pub id: EpochId,
}

/// Stores the node's state in its epoch.
pub trait Keeper: Send + Sync {
    /// The stored state.
    fn state(&self) -> State;
    /// Stores a new state. Do nothing that relies on it before this returns.
    ///
    /// # Errors
    /// It cannot be stored; the former state remains in force.
    fn keep(&self, state: State) -> std::io::Result<()>;
    /// Stores that a group's log has to reach this entry before the node may lead the group. Returns when that is durable.
    ///
    /// # Errors
    /// It cannot be stored.
    fn raise_floor(&self, group: u32, index: u64) -> std::io::Result<()>;
    /// The stored entry. 0: there is none.
    fn floor(&self, group: u32) -> u64;
    /// The cluster's id. None: the node does not know it yet.
    fn cluster_id(&self) -> Option<[u8; 16]>;
    /// The nodes that a takeover has given up, and that are not known to be fenced. None: this node does not know.
    fn unfenced(&self) -> Option<BTreeSet<u64>> {
        None
    }
    /// Changes them, and stores the result if the disk allows it. They only raise an alarm, so a full disk must not stop a takeover.
    fn change_unfenced(&self, _change: &dyn Fn(&mut Option<BTreeSet<u64>>)) {}
}

/// How another epoch relates to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is the same epoch.
    Same,
    /// It ended before this one, through a takeover.
    Former,
    /// It began after this one.
    Later,
    /// It is a fork: two takeovers did not know of each other.
    Forked,
}

impl Epoch {
    /// The epoch in which a cluster is formed.
    pub const FIRST: Self = Self { number: 1, id: [0; 16] };

    /// The epoch in a message's header. A malformed id counts as a fork.
    #[must_use]
    pub fn named_by(header: &v1::Header) -> Self {
        let id =
            if header.epoch_id.is_empty() { Ok(Self::FIRST.id) } else { header.epoch_id.as_ref().try_into() };
        Self { number: header.epoch, id: id.unwrap_or([u8::MAX; 16]) }
    }

    /// The id as it is sent in messages.
    #[must_use]
    pub fn id_on_the_wire(&self) -> bytes::Bytes {
        // A zero id is sent as an empty field.
        if self.id == Self::FIRST.id { bytes::Bytes::new() } else { self.id.to_vec().into() }
    }

    /// How `other` relates to this epoch.
    #[must_use]
    pub fn relation_of(&self, other: &Self) -> Relation {
        match other.number.cmp(&self.number) {
            std::cmp::Ordering::Less => Relation::Former,
            std::cmp::Ordering::Greater => Relation::Later,
            std::cmp::Ordering::Equal if other.id == self.id => Relation::Same,
            std::cmp::Ordering::Equal => Relation::Forked,
        }
    }
}

/// What a node knows of its epoch: the content of the file EPOCH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The epoch of its logs.
    pub epoch: Epoch,
    /// The node's state in that epoch.
    pub standing: Standing,
    /// The record that began the epoch. None: it is the first.
    pub record: Option<Record>,
    /// The last takeover that the node has pledged to.
    pub ballot: Ballot,
    /// The nodes that lead the takeovers that it has pledged to in this epoch. Each of them may have fixed a record that rests on this node.
    pub pledged_to: Vec<u64>,
    /// For a pledged node: the confirmed choices for the next epoch. For a fenced node: the record that fenced it.
    pub next: Option<Record>,
    /// By group: the entry that the log has to reach before the node may lead. A new directory gets its log from the others.
    pub floors: Vec<u64>,
}

impl State {
    /// The state of a new directory.
    pub const FIRST: Self = Self {
        epoch: Epoch::FIRST,
        standing: Standing::Member,
        record: None,
        ballot: (0, 0),
        pledged_to: Vec::new(),
        next: None,
        floors: Vec::new(),
    };

    /// The state of a member of the epoch that `record` has begun.
    #[must_use]
    pub fn of(record: Record) -> Self {
        Self { epoch: record.epoch(), record: Some(record), ..Self::FIRST }
    }

    /// Pledges the node to a takeover with these choices, for which it stops. A pledged node may switch to a greater ballot. The
    /// former takeover can then no longer fix its record, because that needs the pledges of all survivors.
    ///
    /// A fenced node may pledge to a takeover that ends the epoch which has fenced it. It stays fenced, so there is nothing to abort.
    ///
    /// # Errors
    /// The node has pledged to a greater ballot or is writing its logs; the choices follow on another epoch; or the node has given up entries
    /// that the choices would keep.
    pub fn pledge(&self, chosen: Record, ballot: Ballot) -> Result<Self, String> {
        let (own, asked) = (self.ballot, ballot);
        match self.standing {
            Standing::Fenced if !self.may_follow(&chosen) => Err("the node is fenced".into()),
            _ if !self.may_follow(&chosen) => Err("what was chosen follows on another epoch".into()),
            Standing::Fenced if !chosen.losses.is_empty() => {
                Err("a fenced node cannot give up the end of its log".into())
            }
            Standing::Pledged if !self.losses().iter().all(|loss| loss.is_accepted(&chosen.losses)) => {
                Err("entries were given up here, and the takeover does not say so".into())
            }
            Standing::Member | Standing::Pledged | Standing::Fenced if asked >= own => {
                let mut pledged_to = self.pledged_to.clone();
                if !pledged_to.contains(&ballot.1) {
                    pledged_to.push(ballot.1);
                }
                if self.standing == Standing::Fenced {
                    return Ok(Self { ballot, pledged_to, ..self.clone() });
                }
                let standing = Standing::Pledged;
                Ok(Self { standing, ballot, pledged_to, next: Some(chosen), ..self.clone() })
            }
            Standing::Member | Standing::Pledged | Standing::Fenced => {
                Err(format!("another takeover is under way, which node {} leads", own.1))
            }
            other => Err(format!("the node is {}", other.as_str())),
        }
    }

    /// The takeover that has fenced the node. None: it is not fenced.
    #[must_use]
    pub fn fenced_by(&self) -> Option<&Record> {
        self.next.as_ref().filter(|_| self.standing == Standing::Fenced)
    }

    /// Whether a takeover ends the newest epoch that this node knows of.
    fn may_follow(&self, record: &Record) -> bool {
        match self.fenced_by() {
            Some(newest) => record.follows != self.epoch && record.follows.number >= newest.number(),
            None => record.follows == self.epoch,
        }
    }

    /// Whether a takeover prevails over all that this node knows of.
    #[must_use]
    pub fn is_superseded_by(&self, record: &Record) -> bool {
        match self.fenced_by().or(self.record.as_ref()) {
            Some(newest) => record.supersedes(newest),
            None => record.number() > self.epoch.number,
        }
    }

    /// Whether nobody has to approve these choices any more: the node has pledged to them already, or a takeover of the same epoch is fixed.
    #[must_use]
    pub fn has_judged(&self, chosen: &Record) -> bool {
        let is_fixed = self.record.as_ref().is_some_and(|record| record.follows == chosen.follows);
        is_fixed || self.standing == Standing::Pledged && self.next.as_ref() == Some(chosen)
    }

    /// Aborts the takeover. No node in `pledged_to` may be able to fix a record any more.
    ///
    /// # Errors
    /// The node is not pledged to one.
    pub fn abort(&self) -> Result<Self, String> {
        match self.standing {
            // The log may be shorter than what the node has acknowledged.
            Standing::Pledged if !self.losses().is_empty() => Err(
                "entries were given up for this takeover: go on with it, or, if the city is back, empty the directory and replace the node".into(),
            ),
            // The ballot stays, so that the pledge to it remains void.
            Standing::Pledged => {
                let standing = Standing::Member;
                Ok(Self { standing, pledged_to: Vec::new(), next: None, ..self.clone() })
            }
            other => Err(format!("the node is {}, not pledged to a takeover", other.as_str())),
        }
    }

    /// Adopts the fixed record: the node is in the next epoch from now on.
    ///
    /// # Errors
    /// The node has not pledged, or the record follows on another epoch.
    pub fn adopt(&self, record: Record) -> Result<Self, String> {
        match self.standing {
            Standing::Pledged if record.follows == self.epoch => {
                Ok(Self { standing: Standing::Adopting, ..Self::of(record) })
            }
            Standing::Fenced
                if !self.pledged_to.is_empty()
                    && self.may_follow(&record)
                    && self.is_superseded_by(&record) =>
            {
                Ok(Self { standing: Standing::Adopting, ..Self::of(record) })
            }
            Standing::Pledged => Err("the takeover record follows on another epoch".into()),
            other => Err(format!("the node is {}, not pledged to a takeover", other.as_str())),
        }
    }

    /// Becomes a member of the epoch after the logs are written.
    #[must_use]
    pub fn begin(&self) -> Self {
        assert_eq!(self.standing, Standing::Adopting, "only who has adopted a record begins an epoch");
        Self { standing: Standing::Member, ..self.clone() }
    }

    /// Fences the node, which a takeover has left out. None: it is fenced already, or the record does not prevail over its epoch's.
    #[must_use]
    pub fn fence(&self, record: &Record) -> Option<Self> {
        let may =
            self.is_superseded_by(record) && matches!(self.standing, Standing::Member | Standing::Pledged);
        may.then(|| Self { standing: Standing::Fenced, next: Some(record.clone()), ..self.clone() })
    }

    /// The same, but the log of `group` has to reach `index`.
    #[must_use]
    pub fn with_floor(mut self, group: u32, index: u64) -> Self {
        let group = group as usize;
        self.floors.resize(self.floors.len().max(group + 1), 0);
        self.floors[group] = index.max(self.floors[group]);
        self
    }

    /// The entry that the log of a group has to reach before the node may lead it. 0: there is none.
    #[must_use]
    pub fn floor(&self, group: u32) -> u64 {
        self.floors.get(group as usize).copied().unwrap_or(0)
    }

    /// The ends of logs that are given up for the takeover that the node has pledged to.
    #[must_use]
    pub fn losses(&self) -> &[Loss] {
        let next = self.next.as_ref().filter(|_| self.standing == Standing::Pledged);
        next.map_or(&[], |chosen| &chosen.losses)
    }

    /// The zones that a takeover has given up and that have not returned.
    #[must_use]
    pub fn lost_zones(&self) -> &[String] {
        self.record.as_ref().map_or(&[], |record| &record.lost_zones)
    }
}

#[cfg(test)]
mod tests;
