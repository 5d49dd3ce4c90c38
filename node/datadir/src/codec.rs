//! The stored form of a log's records, votes and memberships.
//!
//! Invariants: nothing here depends on a library's serde output; a vote and a membership start with a version byte; decoding never
//! panics, whatever the bytes.
//!
//! ```text
//! vote        version=1 u8 | term u64 | node u64 | committed u8                              18 bytes, little-endian
//! membership  version=1 u8 | configs u8 | per config: voters u16, ids u64.. | nodes u16, ids u64..     ids ascending
//! stored membership   has_id u8, term u64, index u64 | membership
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use tercet_storage::archive::Cuts;
use tercet_storage::{LogPoint, LogRecord};

/// The payload is empty: a new leader's first entry.
pub const TAG_BLANK: u8 = 0;

/// The payload is a proposal (WIRE.md).
pub const TAG_PROPOSAL: u8 = 1;

/// The payload is a membership.
pub const TAG_MEMBERSHIP: u8 = 2;

const VERSION: u8 = 1;

/// The size of a proposal without commands.
const CUT_BYTES: usize = 37;

/// How the archive recognises cuts.
pub const CUTS: Cuts = Cuts { most_bytes: CUT_BYTES, is_cut };

/// Whether a record is a cut: a proposal without commands, which ends a unit of the archive.
#[inline]
#[must_use]
pub fn is_cut(record: &LogRecord) -> bool {
    record.tag == TAG_PROPOSAL && record.payload.len() == CUT_BYTES
}

/// Bytes that this codec did not write.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{what}: {why}")]
pub struct CodecError {
    what: &'static str,
    why: String,
}

impl CodecError {
    /// `what` names the thing that was read.
    pub fn new(what: &'static str, why: impl Into<String>) -> Self {
        Self { what, why: why.into() }
    }
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// For whom a node has voted last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The term of the election.
    pub term: u64,
    /// The candidate.
    pub node: u64,
    /// Whether a majority is known to have voted the same.
    pub committed: bool,
}

/// The members of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The sets of voters whose majorities count: one, or two during a change.
    pub configs: Vec<BTreeSet<u64>>,
    /// All voters and learners.
    pub nodes: BTreeSet<u64>,
}

/// A membership as a checkpoint or a snapshot keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMembership {
    /// Its record in the log. None: the group has had no membership yet.
    pub at: Option<LogPoint>,
    /// The members.
    pub membership: Membership,
}

/// A vote as the log keeps it.
#[must_use]
pub fn encode_vote(vote: &Vote) -> Bytes {
    let mut out = Vec::with_capacity(18);
    out.push(VERSION);
    out.extend_from_slice(&vote.term.to_le_bytes());
    out.extend_from_slice(&vote.node.to_le_bytes());
    out.push(u8::from(vote.committed));
    Bytes::from(out)
}

/// Reads a vote.
///
/// # Errors
/// Another length, version or flag.
pub fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    let mut cursor = Cursor::new("vote", bytes);
    cursor.version()?;
    let (term, node) = (cursor.u64()?, cursor.u64()?);
    let committed = match cursor.u8()? {
        0 => false,
        1 => true,
        other => return Err(CodecError::new("vote", format!("committed flag is {other}"))),
    };
    cursor.end()?;
    Ok(Vote { term, node, committed })
}

/// The stored vote for a node that no longer knows how it voted in the terms up to `highest`. If that term has an established
/// leader, the vote is for that leader: no other candidate can win the term any more. Otherwise the node votes for itself in the
/// next term.
#[must_use]
pub fn vote_after_loss(highest: u64, leader: Option<u64>, own: u64) -> Bytes {
    encode_vote(&match leader {
        Some(leader) => Vote { term: highest, node: leader, committed: true },
        None => Vote { term: highest.saturating_add(1), node: own, committed: false },
    })
}

/// The stored form of a membership with exactly these voters. Of `members`, which contain them, the others are learners.
#[must_use]
pub fn membership_of(voters: &[u64], members: &[u64]) -> Bytes {
    let mut out = vec![VERSION, 1];
    for ids in [voters, members] {
        out.extend_from_slice(&u16::try_from(ids.len()).unwrap_or(u16::MAX).to_le_bytes());
        ids.iter().for_each(|id| out.extend_from_slice(&id.to_le_bytes()));
    }
    Bytes::from(out)
}

/// Encodes a membership for the log.
///
/// # Errors
/// More configs or nodes than the format counts.
pub fn encode_membership(Membership { configs, nodes }: &Membership) -> Result<Bytes, CodecError> {
    let too_many = |_| CodecError::new("membership", "too many members");
    let mut out = vec![VERSION, u8::try_from(configs.len()).map_err(too_many)?];
    for ids in configs.iter().chain([nodes]) {
        out.extend_from_slice(&u16::try_from(ids.len()).map_err(too_many)?.to_le_bytes());
        ids.iter().for_each(|id| out.extend_from_slice(&id.to_le_bytes()));
    }
    Ok(Bytes::from(out))
}

/// Reads a membership.
///
/// # Errors
/// Malformed bytes, or a voter that is not among the nodes.
pub fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    let mut cursor = Cursor::new("membership", bytes);
    cursor.version()?;
    let mut configs = Vec::new();
    for _ in 0..cursor.u8()? {
        configs.push(cursor.ids()?);
    }
    let nodes = cursor.ids()?;
    cursor.end()?;
    if let Some(voter) = configs.iter().flatten().find(|voter| !nodes.contains(voter)) {
        return Err(CodecError::new("membership", format!("voter {voter} is not among the nodes")));
    }
    Ok(Membership { configs, nodes })
}

/// Encodes a membership with its place in the log. An absent place is stored as zeros.
///
/// # Errors
/// As [`encode_membership`].
pub fn encode_stored_membership(stored: &StoredMembership) -> Result<Vec<u8>, CodecError> {
    let mut out = vec![u8::from(stored.at.is_some())];
    out.extend_from_slice(&stored.at.map_or(0, |at| at.term).to_le_bytes());
    out.extend_from_slice(&stored.at.map_or(0, |at| at.index).to_le_bytes());
    out.extend_from_slice(&encode_membership(&stored.membership)?);
    Ok(out)
}

/// Reads a membership with its place in the log.
///
/// # Errors
/// Malformed bytes.
pub fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership, CodecError> {
    let mut cursor = Cursor::new("stored membership", bytes);
    let at = match (cursor.u8()?, cursor.u64()?, cursor.u64()?) {
        (0, 0, 0) => None,
        (1, term, index) => Some(LogPoint { term, index }),
        _ => return Err(CodecError::new(cursor.what, "a log id is neither there nor absent")),
    };
    Ok(StoredMembership { at, membership: decode_membership(cursor.rest)? })
}

/// Reads little-endian fields and never past the end.
struct Cursor<'a> {
    what: &'static str,
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    fn new(what: &'static str, rest: &'a [u8]) -> Self {
        Self { what, rest }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let (head, tail) =
            self.rest.split_first_chunk::<N>().ok_or_else(|| CodecError::new(self.what, "too short"))?;
        self.rest = tail;
        Ok(*head)
    }

    fn version(&mut self) -> Result<(), CodecError> {
        match self.u8()? {
            VERSION => Ok(()),
            other => Err(CodecError::new(self.what, format!("version {other} is not known"))),
        }
    }

    fn u8(&mut self) -> Result<u8, CodecError> {
        Ok(self.take::<1>()?[0])
    }

    fn u16(&mut self) -> Result<u16, CodecError> {
        Ok(u16::from_le_bytes(self.take()?))
    }

    fn u64(&mut self) -> Result<u64, CodecError> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    /// Reads a count and that many ids. They must ascend, so that a set has exactly one encoding.
    fn ids(&mut self) -> Result<BTreeSet<u64>, CodecError> {
        let mut ids = BTreeSet::new();
        for _ in 0..self.u16()? {
            let id = self.u64()?;
            if ids.last().is_some_and(|last| *last >= id) {
                return Err(CodecError::new(self.what, format!("id {id} is out of order")));
            }
            ids.insert(id);
        }
        Ok(ids)
    }

    fn end(&self) -> Result<(), CodecError> {
        if self.rest.is_empty() { Ok(()) } else { Err(CodecError::new(self.what, "bytes left over")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_membership_has_these_bytes_and_only_voters_that_are_nodes() {
        let membership = Membership { configs: vec![[2].into()], nodes: [2, 7].into() };
        let stored = StoredMembership { at: Some(LogPoint { term: 3, index: 9 }), membership };
        let [two, three, seven, nine] = [2, 3, 7, 9].map(u64::to_le_bytes);
        let bytes = [&[1][..], &three, &nine, &[1, 1, 1, 0], &two, &[2, 0], &two, &seven].concat();
        assert_eq!(encode_stored_membership(&stored).unwrap(), bytes);
        assert_eq!(decode_stored_membership(&bytes).unwrap(), stored);
        assert!(decode_membership(&membership_of(&[2, 3], &[2, 7])).is_err());
    }
}
