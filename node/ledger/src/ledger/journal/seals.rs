//! The seals of business dates. Applying does not know whether a hash is right: it never reads the log. The leader has checked that.
//!
//! Invariant: the seals of a journal form one chain of frozen dates, in ascending order.

use tercet_proto::canonical::{BusinessDate, Hash, Reader, SealView};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use crate::ledger::storage::kept::Stored;
use crate::ledger::storage::store::{self, LedgerError};

/// The DAY_SEAL entry of a date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal {
    /// Its sequence number.
    pub seq: u64,
    /// When it was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
    /// The hash that it fixes.
    pub day_hash: Hash,
}

impl Seal {
    /// Whether a seal may follow the `last` one, while `first_open` is the earliest date that is not frozen.
    pub(crate) fn judge(
        seal: &SealView,
        first_open: BusinessDate,
        last: Option<(BusinessDate, Hash)>,
    ) -> Result<(), Refusal> {
        let date = seal.date;
        if date >= first_open {
            return Err(Refusal::new(Reason::DayOpen, "day_seal.date", format!("{date} is not frozen")));
        }
        let why = match last {
            Some((last, _)) if last >= date => format!("the dates through {last} are sealed already"),
            Some((last, hash)) if hash != seal.previous_day_hash => {
                format!("the last seal is that of {last}: seal the dates between them first")
            }
            None if seal.previous_day_hash != Hash::default() => "seal the dates before it first".to_owned(),
            _ => return Ok(()),
        };
        Err(Refusal::new(Reason::SealConflict, "day_seal", why))
    }
}

impl Stored for Seal {
    /// Seq u64, recorded_at_us i64, day hash 32.
    fn encode(&self) -> Vec<u8> {
        [&self.seq.to_le_bytes()[..], &self.recorded_at_us.to_le_bytes(), &self.day_hash].concat()
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "seal", |reader: &mut Reader<'_>| {
            Ok(Self { seq: reader.u64("")?, recorded_at_us: reader.i64("")?, day_hash: reader.array("")? })
        })
    }
}
