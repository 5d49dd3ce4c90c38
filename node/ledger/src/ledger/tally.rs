//! A running digest of what a replica has made of the log. Replicas compare it while they run.
//!
//! The chain hashes of the journals are the evidence; the tally only detects a difference. For each log entry it mixes in the
//! entry's term and index. For each journal that the entry changed, it also mixes in the new head and the new totals of its
//! accounts. That is a few multiplications per proposal, however many requests it carries.
//!
//! Invariants: the tally after an entry depends on the log up to there and on how it was applied, not on where the checkpoints lie;
//! each step is a bijection of the tally, so replicas that differ once never become equal again by applying the same entries.

use std::collections::VecDeque;

use tercet_proto::canonical::Hash;

use super::Outcome;

/// The number of newest entries whose tallies are kept. Replicas that are further apart are compared once the slower one has caught
/// up.
const KEPT: usize = 4_096;

/// The running digest; see the module's description.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    now: u64,
    /// The tallies after the newest entries, newest last.
    recent: VecDeque<u64>,
    /// Index of the newest entry.
    last: u64,
}

impl Tally {
    /// Restores the tally from a checkpoint that ends with the entry `last`.
    pub(crate) fn restored(now: u64, last: u64) -> Self {
        Self { now, recent: VecDeque::from([now]), last }
    }

    /// The tally after the newest entry.
    pub(crate) const fn now(&self) -> u64 {
        self.now
    }

    /// The tally after the entry at `index`. None if that entry is not applied yet, or too old.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let back = usize::try_from(self.last.checked_sub(index)?).ok()?;
        self.recent.get(self.recent.len().checked_sub(back + 1)?).copied()
    }

    /// Mixes in the entry at `index`, which has been applied.
    pub(crate) fn applied(&mut self, term: u64, index: u64) {
        self.mix(term);
        self.mix(index);
        // The log may have a gap after a snapshot.
        if self.last.checked_add(1) != Some(index) {
            self.recent.clear();
        }
        if self.recent.len() == KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(self.now);
        self.last = index;
    }

    /// Mixes in a journal's new head, and the checksum of its changed balances.
    pub(crate) fn head(&mut self, journal: u32, seq: u64, chain_hash: &Hash, balances: u128) {
        self.mix(u64::from(journal));
        self.mix(seq);
        self.bytes(chain_hash);
        self.bytes(&balances.to_le_bytes());
    }

    /// Mixes in the outcome of a command other than an append. Texts are excluded, because another version may word them
    /// differently.
    pub(crate) fn outcome(&mut self, outcome: &Outcome) {
        match outcome {
            // The effect of an append is in its journal's head.
            Outcome::Appended { .. } | Outcome::Unwitnessed => {}
            Outcome::Refused(_) => self.mix(1),
            Outcome::JournalCreated { .. } => self.mix(2),
            Outcome::JournalExisted { .. } => self.mix(3),
            Outcome::JournalMapped { group, .. } => self.mix(u64::from(*group)),
            Outcome::ClusterFormed { cluster_id, .. } => self.bytes(cluster_id),
            Outcome::OperationSet => self.mix(4),
            Outcome::TopologySet { version } => self.mix(*version),
            Outcome::LevelRaised { level } => self.mix(u64::from(*level)),
            Outcome::EpochOpened { number } => self.mix(*number),
            Outcome::NodeRegistered { incarnation, .. } => self.mix(*incarnation),
            Outcome::RegimeSet { new } | Outcome::PolicySet { new } => self.mix(u64::from(*new)),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        let (words, _) = bytes.as_chunks();
        words.iter().for_each(|word| self.mix(u64::from_le_bytes(*word)));
    }

    fn mix(&mut self, word: u64) {
        let mixed = (self.now ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.now = (mixed ^ (mixed >> 32)).wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(29);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_can_be_told_about() {
        let mut tally = Tally::default();
        assert_eq!(tally.at(0), None);
        let all: Vec<u64> = (0..KEPT as u64 + 10)
            .map(|index| {
                tally.applied(1, index);
                tally.now()
            })
            .collect();
        assert_eq!(tally.at(9), None, "too long ago");
        for index in [10, 11, KEPT as u64, KEPT as u64 + 9] {
            assert_eq!(tally.at(index), all.get(usize::try_from(index).unwrap()).copied(), "{index}");
        }
        assert_eq!(tally.at(KEPT as u64 + 10), None, "not applied yet");
        tally.applied(1, KEPT as u64 + 20);
        assert_eq!(tally.at(KEPT as u64 + 19), None, "in a gap");
        assert_eq!(tally.at(KEPT as u64 + 20), Some(tally.now()));
        assert_eq!(Tally::restored(7, 5).at(5), Some(7));
        assert_eq!(Tally::restored(7, 5).at(4), None);
    }

    #[test]
    fn two_that_differ_once_never_agree_again() {
        let (mut one, mut other) = (Tally::default(), Tally::default());
        one.head(0, 1, &[1; 32], 5);
        other.head(0, 1, &[1; 32], 4);
        for index in 1..10_000 {
            one.applied(1, index);
            other.applied(1, index);
            assert_ne!(one.now(), other.now());
        }
    }
}
