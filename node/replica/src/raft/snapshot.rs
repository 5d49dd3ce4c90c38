//! Snapshots: encodes the checkpointed state of a group.
//!
//! `serve` keeps the whole log in units and segments, so no snapshot is sent. Only the conformance suite exercises purges and snapshots.
//!
//! Invariants: the encoding is Tercet's own; decoding never panics.
//!
//! ```text
//! data   per pair: key length u32 | key | value length u32 | value
//! ```

use bytes::Bytes;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use tercet_datadir::codec::{self, CodecError};

use super::codec::{from_point, from_stored, to_point, to_stored};
use super::types::{StoredMembership, TypeConfig};

/// A key and its value in the index.
pub type Pair = (Vec<u8>, Vec<u8>);
/// A snapshot's content: the group's pairs of the index.
pub type SnapshotData = Bytes;
/// A snapshot's metadata.
pub type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
/// A snapshot.
pub type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// Bytes that are not a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The membership.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Anything else.
    #[error("snapshot: {0}")]
    Malformed(&'static str),
}

/// Encodes a membership and its log position for checkpoints and snapshots.
///
/// # Errors
/// A membership too large for the format.
pub fn encode_stored_membership(stored: &StoredMembership) -> Result<Vec<u8>, CodecError> {
    let at = stored.log_id().as_ref().map(to_point);
    codec::encode_stored_membership(&codec::StoredMembership {
        at,
        membership: to_stored(stored.membership()),
    })
}

/// Reads a stored membership.
///
/// # Errors
/// Malformed bytes.
pub fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership, SnapshotError> {
    let codec::StoredMembership { at, membership } = codec::decode_stored_membership(bytes)?;
    Ok(StoredMembership::new(at.map(from_point), from_stored(membership)?))
}

/// Encodes pairs as a snapshot's content.
///
/// # Errors
/// A pair longer than 4 GiB.
pub fn encode_pairs(pairs: &[Pair]) -> Result<SnapshotData, SnapshotError> {
    let mut out = Vec::new();
    for part in pairs.iter().flat_map(|(key, value)| [key, value]) {
        let length = u32::try_from(part.len()).map_err(|_| SnapshotError::Malformed("a pair is too long"))?;
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(part);
    }
    Ok(Bytes::from(out))
}

/// Decodes a snapshot's content.
///
/// # Errors
/// Malformed bytes.
pub fn decode_pairs(data: &[u8]) -> Result<Vec<Pair>, SnapshotError> {
    let mut rest = data;
    let mut part = || -> Result<Option<Vec<u8>>, SnapshotError> {
        if rest.is_empty() {
            return Ok(None);
        }
        let cut = SnapshotError::Malformed("data is cut");
        let Some((length, tail)) = rest.split_first_chunk::<4>() else { return Err(cut) };
        let length = u32::from_le_bytes(*length) as usize;
        let Some((value, tail)) = tail.split_at_checked(length) else { return Err(cut) };
        rest = tail;
        Ok(Some(value.to_vec()))
    };
    let mut pairs = Vec::new();
    while let Some(key) = part()? {
        let value = part()?.ok_or(SnapshotError::Malformed("a key without a value"))?;
        pairs.push((key, value));
    }
    Ok(pairs)
}

/// Checks that all keys of a snapshot's content begin with `prefix`. All groups share the index, and a group may only write its own
/// part.
///
/// # Errors
/// A key that does not, or malformed bytes.
pub fn ensure_within(data: &[u8], prefix: &[u8]) -> Result<(), SnapshotError> {
    let strays = |(key, _): &Pair| !key.starts_with(prefix);
    if decode_pairs(data)?.iter().any(strays) {
        return Err(SnapshotError::Malformed("a key of another group"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_round_trip_and_refuse_what_is_cut() {
        let pairs = vec![(b"k1".to_vec(), vec![1, 2, 3]), (b"k2".to_vec(), vec![])];
        let data = encode_pairs(&pairs).unwrap();
        assert_eq!(decode_pairs(&data).unwrap(), pairs);
        let whole = [0, 9, data.len()];
        for cut in (0..data.len()).filter(|cut| !whole.contains(cut)) {
            let short = decode_pairs(&data[..cut]);
            assert!(short.is_err() || short.unwrap().len() < pairs.len(), "cut at {cut}");
        }
    }

    /// Regression: a snapshot of one group could overwrite the keys of all others.
    #[test]
    fn a_snapshot_stays_within_its_group() {
        let of = |keys: &[&[u8]]| {
            let pairs: Vec<Pair> = keys.iter().map(|key| (key.to_vec(), vec![1])).collect();
            ensure_within(&encode_pairs(&pairs).unwrap(), &1u32.to_be_bytes())
        };
        assert!(of(&[&[0, 0, 0, 1, 7], &[0, 0, 0, 1]]).is_ok());
        assert!(of(&[&[0, 0, 0, 1, 7], &[0, 0, 0, 2, 7]]).is_err(), "another group's");
        assert!(of(&[b"raft-membership/"]).is_err());
        assert!(of(&[&[0, 0, 0]]).is_err());
        assert!(ensure_within(&[1], &[0]).is_err());
    }
}
