//! The file that `tercet prove` writes: an entry, a day record, and the path from one to the other.
//!
//! Invariant: the fields for people repeat what the hashed bytes say, and a proof in which one of them differs is not valid.

use serde::{Deserialize, Serialize};
use tercet_base::hex::decode as unhex;
use tercet_proto::canonical::{CanonicalError, DayRecord, Hash};
use tercet_proto::v1;

use crate::hashed::Hashed;
use crate::text::hex;

/// Why a proof shows nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofFault {
    #[error("`{0}` is not hexadecimal, or has another length")]
    Hex(&'static str),
    #[error(transparent)]
    Bytes(#[from] CanonicalError),
    #[error("its path does not lead from the entry to the day's root")]
    Path,
    #[error("its fields are not those of its record, content and store part")]
    Fields,
}

/// An inclusion proof. Bytes are hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    pub date: String,
    pub day_hash: String,
    pub seq: u64,
    pub key: String,
    /// False: the entry is recorded as refused.
    pub booked: bool,
    entry_hash: String,
    leaf_index: u64,
    path: Vec<String>,
    record: String,
    content: String,
    store_part: String,
}

impl Proof {
    /// Checks the proof that a node has sent, and writes it down.
    ///
    /// # Errors
    /// It does not show that its entry belongs to this day.
    pub fn new(record: &DayRecord, proof: &v1::InclusionProof) -> Result<Self, ProofFault> {
        let hashed = Hashed::parse(&proof.content, &proof.store_part)?;
        let path: Result<Vec<Hash>, _> = proof.path.iter().map(|hash| Hash::try_from(&hash[..])).collect();
        let path = path.map_err(|_| ProofFault::Hex("path"))?;
        if !record.includes(&hashed.entry_hash(), proof.leaf_index, &path) {
            return Err(ProofFault::Path);
        }
        Ok(Self {
            date: record.date.to_string(),
            day_hash: hex(&record.hash()),
            seq: hashed.seq,
            key: hashed.entry.key().to_owned(),
            booked: hashed.is_booked,
            entry_hash: hex(&hashed.entry_hash()),
            leaf_index: proof.leaf_index,
            path: path.iter().map(|hash| hex(hash)).collect(),
            record: hex(&record.to_bytes()),
            content: hex(&proof.content),
            store_part: hex(&proof.store_part),
        })
    }

    /// Checks it, and returns its entry, without the payload.
    ///
    /// # Errors
    /// It does not show that its entry belongs to the day with its `day_hash`.
    pub fn check(&self) -> Result<v1::Entry, ProofFault> {
        let bytes = |text: &str, field| unhex(text).map(bytes::Bytes::from).ok_or(ProofFault::Hex(field));
        let proof = v1::InclusionProof {
            leaf_index: self.leaf_index,
            path: self.path.iter().map(|hash| bytes(hash, "path")).collect::<Result<_, _>>()?,
            content: bytes(&self.content, "content")?,
            store_part: bytes(&self.store_part, "store_part")?,
            ..Default::default()
        };
        if Self::new(&DayRecord::parse(&bytes(&self.record, "record")?)?, &proof)? != *self {
            return Err(ProofFault::Fields);
        }
        Ok(Hashed::parse(&proof.content, &proof.store_part)?.entry.to_proto())
    }
}
