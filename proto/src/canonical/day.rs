//! What a frozen business date is hashed from: its record, and its rows of balances. Also the lines of statements, which nodes and packs
//! must make alike.
//!
//! Invariants: a record follows from the journal's entries alone, so it is the same on every node; it begins with a magic with which neither
//! a client part nor a creation record begins.
//!
//! ```text
//! day record, little-endian                            row
//! magic "TCD", version u8 (1)                          account text8, currency 3 bytes, participant text8,
//! chain_hash(0) 32, date u32, previous day hash 32     opening i128, debits u128, credits u128
//! booked u64, refused u64, rows u64
//! entries root 32, balances root 32
//! first seq u64, cut-off seq u64, frozen seq u64
//! chain before 32, chain after 32
//! sessions u32 count, each u32
//! ```

use bytes::Bytes;

use super::rules::{currency_code, is_name, put_short_text};
use super::{BodyView, BusinessDate, CanonicalError, EntryView, Hash, Reader, merkle, sha256};
use crate::limits::{MAX_ACCOUNT_BYTES, MAX_PARTICIPANT_BYTES};
use crate::v1;

/// The first bytes of a day record.
pub const DAY_MAGIC: [u8; 3] = *b"TCD";

/// Version of the day record.
pub const DAY_VERSION: u8 = 1;

/// A frozen business date. `v1::Day` explains the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DayRecord {
    /// The journal's chain_hash(0).
    pub journal_hash: Hash,
    /// The date.
    pub date: BusinessDate,
    /// The day hash of the date before. Zeros: there is none.
    pub previous_day_hash: Hash,
    /// Number of its booked entries.
    pub booked: u64,
    /// Number of its entries that are recorded as refused.
    pub refused: u64,
    /// Number of its rows.
    pub rows: u64,
    /// The root over its entry hashes.
    pub entries_root: Hash,
    /// The root over its rows.
    pub balances_root: Hash,
    /// The entry after the cut-off of the date before.
    pub first_seq: u64,
    /// Its cut-off.
    pub cutoff_seq: u64,
    /// The entry that froze it.
    pub frozen_seq: u64,
    /// The chain hash before `first_seq`.
    pub chain_before: Hash,
    /// The chain hash after `frozen_seq`.
    pub chain_after: Hash,
    /// Its sessions, ascending. Empty: the journal has none.
    pub sessions: Vec<u32>,
}

impl DayRecord {
    /// The canonical bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = DAY_MAGIC.to_vec();
        out.push(DAY_VERSION);
        out.extend(self.journal_hash);
        out.extend(self.date.number().to_le_bytes());
        out.extend(self.previous_day_hash);
        out.extend([self.booked, self.refused, self.rows].map(u64::to_le_bytes).as_flattened());
        out.extend([self.entries_root, self.balances_root].as_flattened());
        out.extend([self.first_seq, self.cutoff_seq, self.frozen_seq].map(u64::to_le_bytes).as_flattened());
        out.extend([self.chain_before, self.chain_after].as_flattened());
        // Sessions have 32-bit numbers.
        out.extend(u32::try_from(self.sessions.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend(self.sessions.iter().flat_map(|number| number.to_le_bytes()));
        out
    }

    /// Decodes the record at the front of a reader.
    ///
    /// # Errors
    /// Bytes that stand for no record; another version.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        const WHAT: &str = "day record";
        if reader.array::<3>(WHAT)? != DAY_MAGIC {
            return Err(CanonicalError::Invalid { what: WHAT });
        }
        match reader.u8(WHAT)? {
            DAY_VERSION => {}
            found => return Err(CanonicalError::Version { what: WHAT, found }),
        }
        let record = Self {
            journal_hash: reader.array(WHAT)?,
            date: BusinessDate::from_number(reader.u32(WHAT)?)?,
            previous_day_hash: reader.array(WHAT)?,
            booked: reader.u64(WHAT)?,
            refused: reader.u64(WHAT)?,
            rows: reader.u64(WHAT)?,
            entries_root: reader.array(WHAT)?,
            balances_root: reader.array(WHAT)?,
            first_seq: reader.u64(WHAT)?,
            cutoff_seq: reader.u64(WHAT)?,
            frozen_seq: reader.u64(WHAT)?,
            chain_before: reader.array(WHAT)?,
            chain_after: reader.array(WHAT)?,
            sessions: (0..reader.u32(WHAT)?).map(|_| reader.u32(WHAT)).collect::<Result<_, _>>()?,
        };
        let is_valid = [1, record.first_seq, record.cutoff_seq, record.frozen_seq, u64::MAX - 1].is_sorted()
            && record.booked.checked_add(record.refused).is_some();
        is_valid.then_some(record).ok_or(CanonicalError::Invalid { what: WHAT })
    }

    /// Decodes a record. `bytes` must contain nothing else.
    ///
    /// # Errors
    /// As [`DayRecord::read`].
    pub fn parse(bytes: &[u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(bytes);
        let record = Self::read(&mut reader)?;
        reader.is_empty().then_some(record).ok_or(CanonicalError::Invalid { what: "day record length" })
    }

    /// The day hash.
    #[must_use]
    pub fn hash(&self) -> Hash {
        sha256(&self.to_bytes())
    }

    /// Whether a path shows that the entry with this hash is the date's entry number `index`, from 0.
    #[must_use]
    pub fn includes(&self, entry_hash: &Hash, index: u64, path: &[Hash]) -> bool {
        let count = self.booked.saturating_add(self.refused);
        merkle::root_of_path(&merkle::leaf(entry_hash), index, count, path) == Some(self.entries_root)
    }

    /// Converts it into a message, without the dates around it and its seal.
    #[must_use]
    pub fn to_proto(&self) -> v1::Day {
        let bytes = |hash: &Hash| Bytes::copy_from_slice(hash);
        v1::Day {
            date: self.date.to_string(),
            record: self.to_bytes().into(),
            day_hash: bytes(&self.hash()),
            previous_day_hash: bytes(&self.previous_day_hash),
            sessions: self.sessions.clone(),
            booked: self.booked,
            refused: self.refused,
            rows: self.rows,
            entries_root: bytes(&self.entries_root),
            balances_root: bytes(&self.balances_root),
            first_seq: self.first_seq,
            cutoff_seq: self.cutoff_seq,
            frozen_seq: self.frozen_seq,
            chain_before: bytes(&self.chain_before),
            chain_after: bytes(&self.chain_after),
            ..v1::Day::default()
        }
    }
}

/// One account and currency on a date, in minor units. Rows sort by account, then currency.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DayRow {
    /// The account.
    pub account: String,
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// Only of a POSITION account in a journal with sessions.
    pub participant: String,
    /// Credits minus debits of all earlier dates.
    pub opening: i128,
    /// The sum of the date's debits.
    pub debits: u128,
    /// The sum of the date's credits.
    pub credits: u128,
}

impl DayRow {
    /// The balance at the end of the date. Sums of 63-bit amounts do not reach the bounds.
    #[must_use]
    pub const fn closing(&self) -> i128 {
        self.opening.saturating_add_unsigned(self.credits).saturating_sub_unsigned(self.debits)
    }

    /// Adds a booked posting.
    pub fn post(&mut self, side: v1::posting::Side, amount: u64) {
        let sum = if side == v1::posting::Side::Debit { &mut self.debits } else { &mut self.credits };
        *sum = sum.saturating_add(amount.into());
    }

    /// Appends its canonical bytes to `out`. They are the content of its leaf.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_short_text(out, &self.account);
        out.extend(self.currency);
        put_short_text(out, &self.participant);
        out.extend(self.opening.to_le_bytes());
        out.extend([self.debits, self.credits].map(u128::to_le_bytes).as_flattened());
    }

    /// Decodes the row at the front of a reader.
    ///
    /// # Errors
    /// Bytes that stand for no row.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let row = Self {
            account: reader.short_text("row")?.to_owned(),
            currency: reader.array("row")?,
            participant: reader.short_text("row")?.to_owned(),
            opening: i128::from_le_bytes(reader.array("row")?),
            debits: u128::from_le_bytes(reader.array("row")?),
            credits: u128::from_le_bytes(reader.array("row")?),
        };
        row.checked().ok_or(CanonicalError::Invalid { what: "row" })
    }

    fn checked(self) -> Option<Self> {
        let is_valid = is_name(&self.account, MAX_ACCOUNT_BYTES)
            && currency_code(&self.currency).is_some()
            && (self.participant.is_empty() || is_name(&self.participant, MAX_PARTICIPANT_BYTES));
        is_valid.then_some(self)
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::DayBalance {
        v1::DayBalance {
            account: self.account.clone(),
            currency: String::from_utf8_lossy(&self.currency).into_owned(),
            participant: self.participant.clone(),
            opening: self.opening.to_string(),
            debits: self.debits.to_string(),
            credits: self.credits.to_string(),
            closing: self.closing().to_string(),
        }
    }

    /// Reverses [`DayRow::to_proto`]. None: the message stands for no row.
    #[must_use]
    pub fn from_proto(row: &v1::DayBalance) -> Option<Self> {
        Self {
            account: row.account.clone(),
            currency: row.currency.as_bytes().try_into().ok()?,
            participant: row.participant.clone(),
            opening: row.opening.parse().ok()?,
            debits: row.debits.parse().ok()?,
            credits: row.credits.parse().ok()?,
        }
        .checked()
    }
}

/// Where and when an entry is booked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// Its sequence number.
    pub seq: u64,
    /// The business date to which it belongs.
    pub date: BusinessDate,
    /// Its session.
    pub session: u32,
    /// When it was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
}

impl EntryView<'_> {
    /// The line of a statement for its posting number `at`, after which the account has `balance`. None: it has no such posting.
    #[must_use]
    pub fn statement_line(&self, at: usize, placed: &Placed, balance: i128) -> Option<v1::StatementLine> {
        let posting = self.postings().nth(at)?;
        let extras = self.extras();
        let settlement = match extras.body {
            Some(BodyView::Settlement(settlement)) => Some(settlement.to_proto()),
            _ => None,
        };
        let is_opposite =
            |other: &super::PostingView<'_>| other.side != posting.side && other.currency == posting.currency;
        let mut others = self.postings().filter(is_opposite).map(|other| other.account);
        let only = others.next().filter(|first| settlement.is_none() && others.all(|other| other == *first));
        let v1::Posting { side, amount, currency, .. } = posting.to_proto();
        Some(v1::StatementLine {
            seq: placed.seq,
            posting: u32::try_from(at).ok()?,
            date: placed.date.to_string(),
            business_date: self.business_date().to_string(),
            session: placed.session,
            recorded_at_us: placed.recorded_at_us,
            key: self.key().to_owned(),
            kind: self.kind().into(),
            side,
            amount,
            currency,
            balance: balance.to_string(),
            counterparty: only.unwrap_or_default().to_owned(),
            references: self.references_to_proto(),
            link: extras.link.map(|link| link.to_proto()),
            settlement,
            hold_unread: false,
        })
    }
}

impl v1::References {
    /// Gives a POST the references that only its hold has.
    #[doc(hidden)]
    pub fn fill_from(&mut self, held: Self) {
        for (own, held) in [
            (&mut self.message_id, held.message_id),
            (&mut self.instruction_id, held.instruction_id),
            (&mut self.end_to_end_id, held.end_to_end_id),
            (&mut self.transaction_id, held.transaction_id),
            (&mut self.clearing_system_reference, held.clearing_system_reference),
            (&mut self.uetr, held.uetr),
        ] {
            if own.is_empty() {
                *own = held;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seals hold hashes of these bytes, so they never change.
    #[test]
    fn a_record_and_a_row_have_the_bytes_of_wire_md() {
        let record = DayRecord {
            journal_hash: [1; 32],
            date: BusinessDate::parse("2026-01-05").unwrap(),
            previous_day_hash: [2; 32],
            booked: 3,
            refused: 4,
            rows: 5,
            entries_root: [6; 32],
            balances_root: [7; 32],
            first_seq: 8,
            cutoff_seq: 9,
            frozen_seq: 10,
            chain_before: [11; 32],
            chain_after: [12; 32],
            sessions: vec![13, 15],
        };
        let numbers = |numbers: [u8; 3]| numbers.map(|number| [number, 0, 0, 0, 0, 0, 0, 0]).concat();
        let bytes = [
            &b"TCD\x01"[..],
            &[1; 32],
            &[0x09, 0x25, 0x35, 0x01],
            &[2; 32],
            &numbers([3, 4, 5]),
            &[6; 32],
            &[7; 32],
            &numbers([8, 9, 10]),
            &[11; 32],
            &[12; 32],
            &[2, 0, 0, 0, 13, 0, 0, 0, 15, 0, 0, 0],
        ]
        .concat();
        assert_eq!(record.to_bytes(), bytes);
        assert_eq!(DayRecord::parse(&bytes), Ok(record));
        assert!((0..bytes.len()).all(|length| DayRecord::parse(&bytes[..length]).is_err()));

        let (account, participant) = ("AB".into(), "P".into());
        let row = DayRow { account, currency: *b"CNY", participant, opening: -1, debits: 2, credits: 7 };
        let mut bytes = Vec::new();
        row.encode(&mut bytes);
        assert_eq!(bytes, [&b"\x02ABCNY\x01P"[..], &[0xff; 16], &[2], &[0; 15], &[7], &[0; 15]].concat());
        assert_eq!(DayRow::read(&mut Reader::new(&bytes)).as_ref(), Ok(&row));
        assert_eq!((row.to_proto().closing.as_str(), DayRow::from_proto(&row.to_proto())), ("4", Some(row)));
    }
}
