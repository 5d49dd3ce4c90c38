//! Starts a recomputation behind the creation record: where an earlier one has ended, or at the cut-off of a frozen date.
//!
//! Invariant: a date's record has closing balances but no totals, so from there on only the difference of debits and credits is compared.

use serde::{Deserialize, Serialize};
use tercet_base::hex;
use tercet_proto::canonical::{DayRecord, DayRow, Hash};
use tercet_proto::v1;

use super::{Fault, Recomputed, Totals};

/// A recomputation as it is kept in a file. Sums are text, because they may have 128 bits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) seq: u64,
    pub(crate) chain_hash: String,
    recorded_at_us: i64,
    /// Code, digits, and the seq that has added it.
    currencies: Vec<(String, u32, u64)>,
    /// Account, currency, debits and credits.
    balances: Vec<[String; 4]>,
}

/// The frozen date whose closing balances a recomputation has begun with.
#[derive(Debug, Clone)]
pub(super) struct Closed {
    frozen_seq: u64,
    sessions: Vec<u32>,
}

impl Closed {
    /// Whether an entry behind the cut-off is in those balances already: the date's late session goes on beside the next date.
    pub(super) fn includes(&self, stored: &v1::StoredEntry) -> bool {
        stored.seq <= self.frozen_seq && self.sessions.contains(&stored.session)
    }
}

impl Recomputed {
    /// What a later run goes on from. It must have begun at the creation record, or with [`Recomputed::resumed`].
    pub(crate) fn keep(&self) -> Kept {
        assert!(self.closed.is_none(), "it has no totals");
        let currency =
            |(currency, seq): &(v1::Currency, u64)| (currency.code.clone(), currency.digits(), *seq);
        let balance = |((account, currency), totals): (&(String, String), &Totals)| {
            [account.clone(), currency.clone(), totals.debits.to_string(), totals.credits.to_string()]
        };
        Kept {
            seq: self.seq,
            chain_hash: hex::encode(&self.chain_hash),
            recorded_at_us: self.recorded_at_us,
            currencies: self.currencies.iter().map(currency).collect(),
            balances: self.balances.iter().map(balance).collect(),
        }
    }

    /// Goes on from what was kept of the same journal. None: it is malformed.
    pub(crate) fn resumed(self, kept: &Kept) -> Option<Self> {
        let currency = |(code, digits, seq): &(String, u32, u64)| {
            (v1::Currency { code: code.clone(), digits: Some(*digits) }, *seq)
        };
        let balance = |[account, currency, debits, credits]: &[String; 4]| {
            let totals = Totals { debits: debits.parse().ok()?, credits: credits.parse().ok()? };
            Some(((account.clone(), currency.clone()), totals))
        };
        Some(Self {
            seq: kept.seq,
            chain_hash: hex::decode(&kept.chain_hash)?.try_into().ok()?,
            recorded_at_us: kept.recorded_at_us,
            currencies: kept.currencies.iter().map(currency).collect(),
            balances: kept.balances.iter().map(balance).collect::<Option<_>>()?,
            ..self
        })
    }

    /// Starts behind a date's cut-off, with the date's `rows`. The journal's currencies and the cut-off's chain hash are taken as they are
    /// stated: the caller must see that the chain then passes through the record's `chain_after`.
    ///
    /// # Errors
    /// [`Fault::Creation`], or the cut-off has no chain hash.
    pub(crate) fn from_day(
        journal: &v1::Journal,
        (record, rows): (&DayRecord, &[DayRow]),
        cutoff: &v1::StoredEntry,
    ) -> Result<Self, Fault> {
        let balance = |row: &DayRow| {
            let (closing, currency) = (row.closing(), String::from_utf8_lossy(&row.currency).into_owned());
            let totals =
                Totals { debits: closing.min(0).unsigned_abs(), credits: closing.max(0).unsigned_abs() };
            ((row.account.clone(), currency), totals)
        };
        let no_hash = |_| Fault::Content { seq: record.cutoff_seq, why: "has no chain hash".to_owned() };
        Ok(Self {
            seq: record.cutoff_seq,
            chain_hash: Hash::try_from(&*cutoff.chain_hash).map_err(no_hash)?,
            recorded_at_us: cutoff.recorded_at_us,
            currencies: journal.currencies.iter().map(|currency| (currency.clone(), 0)).collect(),
            balances: rows.iter().map(balance).collect(),
            closed: Some(Closed { frozen_seq: record.frozen_seq, sessions: record.sessions.clone() }),
            ..Self::from_creation(journal)?
        })
    }
}
