//! How holds have ended.
//!
//! Invariant: no rule reads a fate, and replicas do not compare them. So a replica may lack some: checkpoints of level 1 have none, and
//! those below level 4 lack their details.

use tercet_proto::canonical::{BusinessDate, CanonicalError, EntryView, Reader};
use tercet_proto::v1;
use tercet_proto::v1::fate::State;

use super::holds::Hold;
use crate::ledger::storage::kept::Stored;
use crate::ledger::storage::store::{self, LedgerError};

/// The end of a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// By the entry with this sequence number.
    Posted(u64),
    Voided(u64, Option<VoidDetails>),
    /// After this date, which may not have passed yet. With [`Hold::sum_left`], because the hold's entry is not at hand when it expires.
    Expired(BusinessDate, Option<u128>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoidDetails {
    timed_out: bool,
    partly_posted: bool,
}

impl VoidDetails {
    /// The entry `void` frees what is `left` of the entry `hold`.
    pub(crate) fn of_void(void: &EntryView<'_>, hold: &EntryView<'_>, left: &Hold) -> Self {
        let link = void.extras().link;
        Self {
            timed_out: link.is_some_and(|link| crate::records::is_timeout(void.key(), &link.content_hash)),
            partly_posted: left.sum_left()
                < hold.raw_postings().map(|posting| u128::from(posting.amount)).sum(),
        }
    }
}

impl Fate {
    /// What becomes of an open hold if no entry ends it. None: it stays open.
    pub(crate) fn at_expiry(hold: &Hold) -> Option<Self> {
        hold.expires_on.map(|date| Self::Expired(date, Some(hold.sum_left())))
    }

    /// What a reader is told who is shown the journal through entry `head`, on `date`. `reserved` is the sum of the hold's postings.
    pub(crate) fn to_proto(self, reserved: u128, head: u64, date: BusinessDate) -> v1::Fate {
        let told = |state: State, by_seq| v1::Fate { state: state.into(), by_seq, ..Default::default() };
        match self {
            Self::Posted(seq) if seq <= head => told(State::Posted, seq),
            Self::Voided(seq, details) if seq <= head => v1::Fate {
                timed_out: details.is_some_and(|details| details.timed_out),
                partly_posted: details.map(|details| details.partly_posted),
                ..told(State::Voided, seq)
            },
            Self::Expired(expires_on, left) if expires_on < date => {
                v1::Fate { partly_posted: left.map(|left| left < reserved), ..told(State::Expired, 0) }
            }
            _ => told(State::Open, 0),
        }
    }
}

impl Stored for Fate {
    /// 1 posted or 2 voided, and seq u64; or 3 expired, and date u32. From level 4 also: 4 voided, seq u64, flags u8 (1 timed out, 2 partly
    /// posted); 5 expired, date u32, the sum that was left without its high zero bytes. So the usual fate fits into a table's row.
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Posted(seq) => [&[1][..], &seq.to_le_bytes()].concat(),
            Self::Voided(seq, None) => [&[2][..], &seq.to_le_bytes()].concat(),
            Self::Expired(date, None) => [&[3][..], &date.number().to_le_bytes()].concat(),
            Self::Voided(seq, Some(VoidDetails { timed_out, partly_posted })) => {
                [&[4][..], &seq.to_le_bytes(), &[u8::from(*timed_out) | u8::from(*partly_posted) << 1]]
                    .concat()
            }
            Self::Expired(date, Some(left)) => {
                let used = size_of::<u128>() - left.leading_zeros() as usize / 8;
                [&[5][..], &date.number().to_le_bytes(), &left.to_le_bytes()[..used]].concat()
            }
        }
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "fate", |reader: &mut Reader<'_>| {
            Ok(match reader.u8("")? {
                1 => Self::Posted(reader.u64("")?),
                2 => Self::Voided(reader.u64("")?, None),
                3 => Self::Expired(BusinessDate::from_number(reader.u32("")?)?, None),
                4 => {
                    let (seq, flags) = (reader.u64("")?, reader.u8("")?);
                    Self::Voided(
                        seq,
                        Some(VoidDetails { timed_out: flags & 1 != 0, partly_posted: flags & 2 != 0 }),
                    )
                }
                5 => {
                    let date = BusinessDate::from_number(reader.u32("")?)?;
                    let left = reader.bytes(reader.rest().len().min(size_of::<u128>()), "")?;
                    Self::Expired(date, Some(left.iter().rfold(0, |sum, byte| sum << 8 | u128::from(*byte))))
                }
                _ => return Err(CanonicalError::Invalid { what: "fate" }),
            })
        })
    }
}
