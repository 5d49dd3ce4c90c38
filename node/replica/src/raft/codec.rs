//! Converts between openraft's types and their stored forms ([`tercet_datadir::codec`]) and peer messages.
//!
//! Invariants: nothing here depends on a library's serde output; decoding never panics, whatever the bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::vote::RaftLeaderId;
use tercet_datadir::codec::{self as stored, CodecError, TAG_BLANK, TAG_MEMBERSHIP, TAG_PROPOSAL};
use tercet_proto::v1;
use tercet_storage::{LogPoint, LogRecord};

use super::types::{Entry, EntryPayload, LeaderId, LogId, Membership, Proposal, Vote, log_id, term_of};

/// A vote as the log keeps it.
#[must_use]
pub fn encode_vote(vote: &Vote) -> Bytes {
    let LeaderId { term, voted_for: node } = vote.leader_id;
    stored::encode_vote(&stored::Vote { term, node, committed: vote.committed })
}

/// Reads a vote.
///
/// # Errors
/// Another length, version or flag.
pub fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    let stored::Vote { term, node, committed } = stored::decode_vote(bytes)?;
    Ok(Vote { leader_id: LeaderId::new(term, node), committed })
}

pub(super) fn to_stored(membership: &Membership) -> stored::Membership {
    let nodes = membership.nodes().map(|(id, ())| *id).collect();
    stored::Membership { configs: membership.get_joint_config().clone(), nodes }
}

pub(super) fn from_stored(membership: stored::Membership) -> Result<Membership, CodecError> {
    let nodes: BTreeMap<u64, ()> = membership.nodes.into_iter().map(|id| (id, ())).collect();
    if membership.configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(membership.configs, nodes)
        .map_err(|error| CodecError::new("membership", error.to_string()))
}

/// Encodes a membership for the log.
///
/// # Errors
/// More configs or nodes than the format counts.
pub fn encode_membership(membership: &Membership) -> Result<Bytes, CodecError> {
    stored::encode_membership(&to_stored(membership))
}

/// Reads a membership.
///
/// # Errors
/// Malformed bytes, or a voter that is not among the nodes.
pub fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    from_stored(stored::decode_membership(bytes)?)
}

/// Encodes an entry for the log. `leader` is the node that led the entry's term, 0 if unknown.
///
/// # Errors
/// A membership too large for the format.
pub fn to_record(entry: Entry, leader: u64) -> Result<LogRecord, CodecError> {
    let (tag, payload) = split_payload(entry.payload)?;
    Ok(LogRecord { index: entry.log_id.index, term: term_of(&entry.log_id), leader, tag, payload })
}

/// Reads an entry from the log.
///
/// # Errors
/// An unknown tag, or a malformed membership.
pub fn from_record(record: LogRecord) -> Result<Entry, CodecError> {
    Ok(Entry {
        log_id: log_id(record.term, record.index),
        payload: join_payload(record.tag, record.payload)?,
    })
}

fn split_payload(payload: EntryPayload) -> Result<(u8, Bytes), CodecError> {
    Ok(match payload {
        EntryPayload::Blank => (TAG_BLANK, Bytes::new()),
        EntryPayload::Normal(Proposal(bytes)) => (TAG_PROPOSAL, bytes),
        EntryPayload::Membership(membership) => (TAG_MEMBERSHIP, encode_membership(&membership)?),
    })
}

fn join_payload(tag: u8, payload: Bytes) -> Result<EntryPayload, CodecError> {
    match tag {
        TAG_BLANK => Ok(EntryPayload::Blank),
        TAG_PROPOSAL => Ok(EntryPayload::Normal(Proposal(payload))),
        TAG_MEMBERSHIP => Ok(EntryPayload::Membership(decode_membership(&payload)?)),
        other => Err(CodecError::new("log entry", format!("unknown tag {other}"))),
    }
}

/// Converts openraft's log id to the segment log's.
#[must_use]
pub fn to_point(id: &LogId) -> LogPoint {
    LogPoint { term: term_of(id), index: id.index }
}

/// Converts the segment log's log id to openraft's.
#[must_use]
pub fn from_point(point: LogPoint) -> LogId {
    log_id(point.term, point.index)
}

/// Encodes a vote for a peer message.
#[must_use]
pub fn vote_to_wire(vote: &Vote) -> v1::PeerVote {
    v1::PeerVote {
        term: vote.leader_id.term,
        voted_for: Some(vote.leader_id.voted_for),
        committed: vote.committed,
    }
}

/// Reads a peer's vote.
///
/// # Errors
/// The vote or its node is missing.
pub fn vote_from_wire(vote: Option<v1::PeerVote>) -> Result<Vote, CodecError> {
    let vote = vote.ok_or_else(|| CodecError::new("peer message", "vote is missing"))?;
    let node = vote.voted_for.ok_or_else(|| CodecError::new("peer message", "vote.voted_for is missing"))?;
    Ok(Vote { leader_id: LeaderId::new(vote.term, node), committed: vote.committed })
}

/// Encodes a log id for a peer message.
#[must_use]
pub fn log_id_to_wire(id: Option<&LogId>) -> Option<v1::PeerLogId> {
    id.map(|id| v1::PeerLogId { term: term_of(id), index: id.index })
}

/// Reads a peer's log id.
#[must_use]
pub fn log_id_from_wire(id: Option<v1::PeerLogId>) -> Option<LogId> {
    id.map(|id| log_id(id.term, id.index))
}

/// Encodes an entry for a peer message. The payload is shared, not copied.
///
/// # Errors
/// A membership too large for the format.
pub fn entry_to_wire(entry: Entry) -> Result<v1::PeerLogEntry, CodecError> {
    let (tag, payload) = split_payload(entry.payload)?;
    Ok(v1::PeerLogEntry {
        term: term_of(&entry.log_id),
        index: entry.log_id.index,
        tag: u32::from(tag),
        payload,
    })
}

/// Reads a peer's entry.
///
/// # Errors
/// An unknown tag, or a malformed membership.
pub fn entry_from_wire(entry: v1::PeerLogEntry) -> Result<Entry, CodecError> {
    let tag = u8::try_from(entry.tag)
        .map_err(|_| CodecError::new("peer message", format!("entries.tag is {}", entry.tag)))?;
    Ok(Entry { log_id: log_id(entry.term, entry.index), payload: join_payload(tag, entry.payload)? })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_vote_has_these_bytes() {
        let vote = Vote { leader_id: LeaderId::new(3, 5), committed: true };
        let bytes = encode_vote(&vote);
        assert_eq!(&bytes[..], &[1, 3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(decode_vote(&bytes).unwrap(), vote);
        for cut in 0..bytes.len() {
            assert!(decode_vote(&bytes[..cut]).is_err());
        }
        assert!(decode_vote(&[bytes.to_vec(), vec![0]].concat()).is_err());
    }

    #[test]
    fn a_membership_round_trips_and_refuses_what_is_cut() {
        let membership = Membership::new(
            vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4])],
            BTreeMap::from([(1, ()), (2, ()), (3, ()), (4, ()), (9, ())]),
        )
        .unwrap();
        let bytes = encode_membership(&membership).unwrap();
        assert_eq!(decode_membership(&bytes).unwrap(), membership);
        for cut in 0..bytes.len() {
            assert!(decode_membership(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn an_unknown_tag_is_an_error() {
        let record = LogRecord { index: 1, term: 1, leader: 0, tag: 77, payload: Bytes::new() };
        assert!(from_record(record).unwrap_err().to_string().contains("77"));
    }
}
