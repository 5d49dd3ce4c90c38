//! How holds have ended.
//!
//! Invariant: no rule reads a fate, and replicas do not compare them. So a replica may lack some: below level 2, a checkpoint drops them.

use tercet_proto::canonical::{BusinessDate, CanonicalError, Reader};
use tercet_proto::v1;
use tercet_proto::v1::fate::State;

use super::kept::Stored;
use super::store::{self, LedgerError};

/// The end of a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// By the entry with this sequence number.
    Posted(u64),
    Voided(u64),
    /// After this date, which may not have passed yet.
    Expired(BusinessDate),
}

impl Fate {
    /// What a reader is told who is shown the journal through entry `head`, on `date`.
    pub(super) fn to_proto(self, head: u64, date: BusinessDate) -> v1::Fate {
        let (state, by_seq) = match self {
            Self::Posted(seq) if seq <= head => (State::Posted, seq),
            Self::Voided(seq) if seq <= head => (State::Voided, seq),
            Self::Expired(expires_on) if expires_on < date => (State::Expired, 0),
            _ => (State::Open, 0),
        };
        v1::Fate { state: state.into(), by_seq }
    }
}

impl Stored for Fate {
    /// 1 posted or 2 voided, and seq u64; or 3 expired, and date u32.
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Posted(seq) => [&[1][..], &seq.to_le_bytes()].concat(),
            Self::Voided(seq) => [&[2][..], &seq.to_le_bytes()].concat(),
            Self::Expired(date) => [&[3][..], &date.number().to_le_bytes()].concat(),
        }
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "fate", |reader: &mut Reader<'_>| match reader.u8("")? {
            1 => reader.u64("").map(Self::Posted),
            2 => reader.u64("").map(Self::Voided),
            3 => BusinessDate::from_number(reader.u32("")?).map(Self::Expired),
            _ => Err(CanonicalError::Invalid { what: "fate" }),
        })
    }
}
