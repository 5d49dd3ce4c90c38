//! What the leader of one term knows of the voters' logs, and the watermarks that result.
//!
//! Invariants: acknowledgements of another term do not count; a node's index never decreases within a term; a watermark never
//! decreases, and starts from a floor; it passes only indexes whose entries this leader wrote in its own term.
//!
//! The reason for the last one: followers acknowledge entries of older terms as well, and such entries can still be replaced even
//! when a majority holds them (Raft, section 5.4.2). A watermark that counted one would be wrong for ever, since watermarks are
//! kept across terms. An entry of the leader's own term on a majority is committed, and with it everything below.

use std::collections::BTreeMap;

use super::{Class, Voter, Watermarks, majority_mark, watermark};

/// The acknowledgements in one term; see the module's description. Made again for every term that this node leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acks {
    term: u64,
    /// The index of this term's first entry.
    own_from: u64,
    by_node: BTreeMap<u64, u64>,
    /// The number of the data directory from which each node has acknowledged.
    incarnations: BTreeMap<u64, u64>,
    placed: Watermarks,
    /// The highest index that a majority holds. It counts after a takeover, when lost zones are not waited for.
    alone: u64,
}

impl Acks {
    /// Starts a term whose entries begin at `own_from`. No node has acknowledged anything yet, but everything up to `floor` is
    /// known to be placed.
    #[must_use]
    pub const fn new(term: u64, own_from: u64, floor: Watermarks) -> Self {
        Self {
            term,
            own_from,
            by_node: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            placed: floor,
            alone: 0,
        }
    }

    /// The term that this node leads.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// Whether an entry of this term is placed.
    #[must_use]
    pub const fn is_placing(&self) -> bool {
        self.placed.city >= self.own_from || self.alone >= self.own_from
    }

    /// A node states, in a message of `term`, that its log matches the leader's and is flushed through `index`. Returns true if
    /// that is new.
    pub fn acknowledge(&mut self, term: u64, node_id: u64, index: u64) -> bool {
        if term != self.term {
            return false;
        }
        let known = self.by_node.entry(node_id).or_insert(0);
        let news = index > *known;
        *known = index.max(*known);
        news
    }

    /// A node answers from this data directory. If it is another one than before, the acknowledgements of the old directory no
    /// longer count.
    pub fn meet(&mut self, node_id: u64, incarnation: u64) {
        let is_another =
            self.incarnations.insert(node_id, incarnation).is_some_and(|before| before != incarnation);
        if is_another {
            self.forget(node_id);
        }
    }

    /// Forgets a node's acknowledgements because its data directory was replaced.
    pub fn forget(&mut self, node_id: u64) {
        self.by_node.remove(&node_id);
    }

    /// The index through which each node has acknowledged the log.
    #[must_use]
    pub const fn by_node(&self) -> &BTreeMap<u64, u64> {
        &self.by_node
    }

    /// The watermark of a class, for several sets of voters at once. Empty sets do not count.
    pub fn watermark(&mut self, class: Class, sets: &[&[Voter]]) -> u64 {
        let reached = least(sets, |voters| watermark(class, voters, &self.by_node));
        self.raise(class, reached)
    }

    /// The highest index that a majority of each set holds. It counts after a takeover, when lost zones are not waited for.
    pub fn alone_watermark(&mut self, sets: &[&[Voter]]) -> u64 {
        let reached = least(sets, |voters| majority_mark(voters, &self.by_node));
        if reached >= self.own_from {
            self.alone = reached.max(self.alone);
        }
        self.alone
    }

    fn raise(&mut self, class: Class, reached: u64) -> u64 {
        let kept = match class {
            Class::City => &mut self.placed.city,
            Class::Geo => &mut self.placed.geo,
        };
        if reached > *kept && reached >= self.own_from {
            *kept = reached;
        }
        *kept
    }
}

fn least(sets: &[&[Voter]], reached: impl Fn(&[Voter]) -> u64) -> u64 {
    sets.iter().filter(|voters| !voters.is_empty()).map(|voters| reached(voters)).min().unwrap_or(0)
}
