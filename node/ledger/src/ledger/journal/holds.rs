//! The holds of one journal of which something is left.
//!
//! Invariants: what all open holds reserve on a balance is the sum that the balance has as held ([`super::balances`]); a hold whose expiry date
//! has passed reserves nothing and cannot be posted, whether or not its record is still here; the number of holds is bounded.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::limits::{MAX_HELD_POSTINGS, MAX_OPEN_HOLDS};

use super::balances::Line;

/// The bits of a sequence number that tell the entries of a block apart.
const BLOCK_MASK: u64 = crate::ledger::storage::hold_rows::BLOCK_ENTRIES - 1;

/// How many expired records a new hold removes at least, so that they do not stay until the place is full.
const SWEPT: usize = 4;

/// A HOLD entry and what is left of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) key: Box<str>,
    /// None: it does not expire.
    pub(crate) expires_on: Option<BusinessDate>,
    /// Its own time-out. Then it has no expiry date.
    pub(crate) timeout_seconds: Option<u32>,
    /// One for each posting of the entry, in its order; the amounts are what is left.
    pub(crate) lines: Box<[Line]>,
}

impl Hold {
    /// Whether the journal's time-out applies to it.
    pub(crate) const fn follows_journal(&self) -> bool {
        self.expires_on.is_none() && self.timeout_seconds.is_none()
    }

    /// Whether it can no longer be posted.
    pub(crate) fn is_expired(&self, date: BusinessDate) -> bool {
        self.expires_on.is_some_and(|expires_on| expires_on < date)
    }

    /// What is left after these postings. Otherwise the first posting for which not enough is left, and how much that is.
    pub(crate) fn left_after(&self, lines: &[Line]) -> Result<SmallVec<Line, 2>, (usize, u64)> {
        let mut left = SmallVec::from(&*self.lines);
        for (at, wanted) in lines.iter().enumerate() {
            let mut missing = wanted.amount;
            let is_same =
                |held: &&mut Line| held.balance == wanted.balance && held.is_debit == wanted.is_debit;
            for held in left.iter_mut().filter(is_same) {
                let taken = held.amount.min(missing);
                held.amount -= taken;
                missing -= taken;
            }
            if missing > 0 {
                return Err((at, wanted.amount - missing));
            }
        }
        Ok(left)
    }

    /// The sum of what is left of all postings. Every POST lowers it.
    pub(crate) fn sum_left(&self) -> u128 {
        self.lines.iter().map(|line| u128::from(line.amount)).sum()
    }
}

/// The open holds, by the sequence numbers of their entries.
#[derive(Default)]
pub(crate) struct Holds {
    open: BTreeMap<u64, Hold>,
    expiring: BTreeSet<(BusinessDate, u64)>,
    lines: usize,
    /// The blocks that have changed since the last checkpoint began, by their first sequence numbers.
    changed: BTreeSet<u64>,
    /// The blocks that the present checkpoint still has to take, by their first sequence numbers, and those that have changed before it
    /// came to them, as they were.
    frozen: BTreeSet<u64>,
    saved: Vec<Block>,
}

/// The open holds among some consecutive entries. They share a row of the index.
pub(crate) struct Block {
    pub(crate) first_seq: u64,
    pub(crate) holds: Vec<(u64, Hold)>,
}

impl Holds {
    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn get(&self, seq: u64) -> Option<&Hold> {
        self.open.get(&seq)
    }

    /// Sets a hold, or removes it. Returns what it was before.
    pub(crate) fn set(&mut self, seq: u64, hold: Option<Hold>) -> Option<Hold> {
        if let Some(first_seq) = self.frozen.take(&(seq & !BLOCK_MASK)) {
            self.saved.push(self.block(first_seq));
        }
        self.changed.insert(seq & !BLOCK_MASK);
        if let Some(hold) = &hold {
            self.lines += hold.lines.len();
            self.expiring.extend(hold.expires_on.map(|expires_on| (expires_on, seq)));
        }
        let before = match hold {
            Some(hold) => self.open.insert(seq, hold),
            None => self.open.remove(&seq),
        };
        if let Some(before) = &before {
            self.lines -= before.lines.len();
            if let Some(expires_on) = before.expires_on.filter(|_| !self.open.contains_key(&seq)) {
                self.expiring.remove(&(expires_on, seq));
            }
        }
        before
    }

    /// Makes room for a hold with `lines` postings. False: there is none. The records of a few expired holds go; this is not taken back with a
    /// refused request, and changes no outcome but this one. `on_swept` gets them with their numbers.
    pub(crate) fn make_room(
        &mut self,
        lines: usize,
        date: BusinessDate,
        mut on_swept: impl FnMut(u64, &Hold),
    ) -> bool {
        let mut swept = 0;
        loop {
            let has_room = self.open.len() < MAX_OPEN_HOLDS && self.lines + lines <= MAX_HELD_POSTINGS;
            match self.expiring.first().copied() {
                Some((expires_on, seq)) if expires_on < date && !(has_room && swept >= SWEPT) => {
                    self.set(seq, None).inspect(|hold| on_swept(seq, hold));
                }
                _ => return has_room,
            }
            swept += 1;
        }
    }

    /// The holds after number `after`.
    pub(crate) fn after(&self, after: u64) -> impl Iterator<Item = (u64, &Hold)> {
        self.open.range(after + 1..).map(|(seq, hold)| (*seq, hold))
    }

    fn block(&self, first_seq: u64) -> Block {
        let holds = self.open.range(first_seq..=first_seq | BLOCK_MASK);
        Block { first_seq, holds: holds.map(|(seq, hold)| (*seq, hold.clone())).collect() }
    }

    /// Begins a checkpoint: [`Holds::take_frozen`] returns the blocks that have changed since the last one, as they are now.
    pub(crate) fn freeze(&mut self) {
        assert!(self.frozen.is_empty() && self.saved.is_empty(), "a checkpoint was not taken to its end");
        self.frozen = std::mem::take(&mut self.changed);
    }

    /// Blocks with up to `count` holds of the checkpoint that has begun. None: it has all of them.
    pub(crate) fn take_frozen(&mut self, count: usize) -> Option<Vec<Block>> {
        if self.frozen.is_empty() && self.saved.is_empty() {
            return None;
        }
        let count = count >> BLOCK_MASK.count_ones();
        let mut taken = self.saved.split_off(self.saved.len().saturating_sub(count));
        for _ in taken.len()..count {
            let Some(first_seq) = self.frozen.pop_first() else { break };
            taken.push(self.block(first_seq));
        }
        Some(taken)
    }

    /// Takes a hold from the index.
    pub(crate) fn load(&mut self, seq: u64, hold: Hold) {
        self.set(seq, Some(hold));
        self.changed.clear();
    }
}
