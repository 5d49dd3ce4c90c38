//! Remembers in memory what other nodes have acknowledged to this node as their leader, and their votes for it. This reveals a node
//! whose data directory was put back to an earlier state.
//!
//! Two things cannot go back. Within a leader's term, a follower's log never becomes shorter than what it has acknowledged to that
//! leader. And a vote is never withdrawn. But once the follower has voted in a later term, a later leader may have replaced the
//! acknowledged entries, so a shorter log proves nothing any more.
//!
//! Invariants: each memory belongs to one data directory (incarnation); a node that has gone back does not count, neither for a
//! watermark nor as in contact, until it answers from another directory or another process.

use super::Gate;

/// What a node remembers of another node in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Remembered {
    /// The other node's data directory.
    pub incarnation: u64,
    /// The last term in which it acknowledged entries to this node as the leader.
    pub term: u64,
    /// The highest index that it acknowledged in that term.
    pub index: u64,
    /// The last term in which it has voted for this node.
    pub vote_term: u64,
}

/// The end of a node's log, as the node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogEnd {
    /// The term of its vote.
    pub vote_term: u64,
    /// The index of its last entry.
    pub last: u64,
}

/// A node that has lost acknowledged entries or votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GoneBack {
    /// Its data directory.
    pub incarnation: u64,
    /// Its process. Another process, with another copy of the directory, may hold everything.
    pub nonce: u64,
    /// The index that it had acknowledged.
    pub had: u64,
}

impl Remembered {
    fn of(&mut self, incarnation: u64) {
        if self.incarnation != incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
    }

    pub(super) fn acknowledged(&mut self, incarnation: u64, term: u64, index: u64) {
        self.of(incarnation);
        if term > self.term {
            (self.term, self.index) = (term, index);
        } else if term == self.term {
            self.index = self.index.max(index);
        }
    }

    fn voted(&mut self, incarnation: u64, term: u64) {
        self.of(incarnation);
        self.vote_term = self.vote_term.max(term);
    }

    /// Describes what a log that ends like this must have lost. None: it contradicts nothing.
    #[must_use]
    pub fn contradicted_by(&self, end: LogEnd) -> Option<String> {
        let LogEnd { vote_term, last } = end;
        if vote_term < self.vote_term {
            return Some(format!("it voted in term {}, and knows of term {vote_term} only", self.vote_term));
        }
        if vote_term < self.term {
            return Some(format!(
                "it followed the leader of term {}, and knows of term {vote_term} only",
                self.term
            ));
        }
        (vote_term == self.term && last < self.index)
            .then(|| format!("it acknowledged entry {}, and its log ends with entry {last}", self.index))
    }
}

impl<T> Gate<T> {
    /// A follower answers from this process. After a change of process, the follower has to state again what it holds.
    pub fn met_process(&mut self, term: u64, node: u64, nonce: u64) {
        let Some(leading) = self.leading(term) else { return };
        if leading.processes.insert(node, nonce).is_some_and(|before| before != nonce) {
            leading.acks.forget(node);
        }
    }

    /// A voter has granted this node its vote in `term`.
    pub fn voted_for_this(&mut self, node: u64, incarnation: u64, term: u64) {
        self.remembered.entry(node).or_default().voted(incarnation, term);
    }

    /// The data directory from which `node` has acknowledged this leader's log in `term`, and up to which index.
    #[must_use]
    pub fn acknowledged_by(&self, term: u64, node: u64) -> (u64, u64) {
        let known = self.remembered.get(&node).filter(|known| known.term == term);
        known.map_or((0, 0), |known| (known.incarnation, known.index))
    }

    /// What is remembered of a node's data directory.
    #[must_use]
    pub fn remembered(&self, node: u64, incarnation: u64) -> Option<Remembered> {
        self.remembered.get(&node).filter(|known| known.incarnation == incarnation).copied()
    }

    /// A follower states in `term` that its log does not match at `conflict`. If it had acknowledged that index, it has lost
    /// entries.
    #[must_use]
    pub fn contradicted(&self, term: u64, node: u64, incarnation: u64, conflict: u64) -> Option<GoneBack> {
        let had = self
            .remembered(node, incarnation)
            .filter(|known| incarnation != 0 && known.term == term && conflict <= known.index)?;
        let nonce = self.leading.as_ref().and_then(|leading| leading.processes.get(&node).copied());
        Some(GoneBack { incarnation, nonce: nonce.unwrap_or(0), had: had.index })
    }

    /// A node has lost acknowledged entries or votes: from now on it does not count. Returns true if that was not known.
    pub fn went_back(&mut self, node: u64, back: GoneBack) -> bool {
        if self.gone_back.insert(node, back) == Some(back) {
            return false;
        }
        if let Some(leading) =
            self.leading.as_mut().filter(|leading| leading.is_answered_by(node, back.nonce))
        {
            leading.acks.forget(node);
            leading.contacts.lost(node);
        }
        true
    }

    /// A node reports where its log ends, and has lost nothing: its directory is as it was before.
    pub fn came_back(&mut self, node: u64) {
        self.gone_back.remove(&node);
    }

    /// The nodes that have lost acknowledged entries or votes, and have not returned with another data directory since.
    #[must_use]
    pub fn all_gone_back(&self) -> Vec<(u64, GoneBack)> {
        let is_now = |(node, back): &(u64, GoneBack)| {
            let leading = self.leading.as_ref();
            self.remembered.get(node).is_none_or(|known| known.incarnation == back.incarnation)
                && leading.is_none_or(|leading| leading.is_answered_by(*node, back.nonce))
        };
        self.gone_back.iter().map(|(node, back)| (*node, *back)).filter(is_now).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_acknowledged_in_a_term_and_voted_cannot_be_missing() {
        let mut known = Remembered::default();
        known.acknowledged(7, 3, 48);
        known.acknowledged(7, 3, 40);
        known.voted(7, 2);
        let end = |vote_term, last| LogEnd { vote_term, last };
        let rows = [
            ("as it was", end(3, 48), None),
            ("further", end(3, 50), None),
            ("an older copy", end(3, 28), Some("acknowledged entry 48")),
            ("a copy from before the term", end(2, 48), Some("followed the leader of term 3")),
            ("a copy from before its vote", end(1, 48), Some("voted in term 2")),
            ("a later leader may have replaced the end", end(4, 28), None),
        ];
        for (what, end, expected) in rows {
            let found = known.contradicted_by(end);
            assert!(
                match (&found, expected) {
                    (None, None) => true,
                    (Some(found), Some(part)) => found.contains(part),
                    _ => false,
                },
                "{what}: {found:?}"
            );
        }
        known.acknowledged(7, 4, 30);
        assert_eq!((known.term, known.index), (4, 30), "a new term begins anew");
        known.acknowledged(8, 4, 2);
        assert_eq!(
            known,
            Remembered { incarnation: 8, term: 4, index: 2, vote_term: 0 },
            "another directory"
        );
    }
}
