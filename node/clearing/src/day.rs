//! The record of a frozen business date, as a node sends it and as JSON.
//!
//! Invariant: a day hash that is shown is computed here from the record, and written in hexadecimal, as `sha256sum` writes it.

use serde::Serialize;
use tercet_proto::canonical::{DayRecord, Hash};
use tercet_proto::v1;

use crate::failure::Failure;
use crate::text::hex;

/// Parses a hash in hexadecimal.
#[must_use]
pub fn parse_hash(text: &str) -> Option<Hash> {
    tercet_base::hex::decode(text.trim())?.try_into().ok()
}

/// The day of an answer, with its record.
///
/// # Errors
/// The cluster sent no valid record.
pub fn day_of(answer: &v1::GetDayResponse) -> Result<(v1::Day, DayRecord), Failure> {
    let day = answer.day.clone().unwrap_or_default();
    let record = DayRecord::parse(&day.record);
    Ok((day, record.map_err(|error| Failure::failed(format!("the cluster sent a faulty {error}")))?))
}

/// A day record as JSON.
#[derive(Debug, Serialize)]
pub struct RecordFields {
    date: String,
    day_hash: String,
    previous_day_hash: String,
    journal_hash: String,
    sessions: Vec<u32>,
    booked: u64,
    refused: u64,
    rows: u64,
    entries_root: String,
    balances_root: String,
    first_seq: u64,
    cutoff_seq: u64,
    frozen_seq: u64,
    chain_before: String,
    chain_after: String,
}

impl From<&DayRecord> for RecordFields {
    fn from(record: &DayRecord) -> Self {
        Self {
            date: record.date.to_string(),
            day_hash: hex(&record.hash()),
            previous_day_hash: hex(&record.previous_day_hash),
            journal_hash: hex(&record.journal_hash),
            sessions: record.sessions.clone(),
            booked: record.booked,
            refused: record.refused,
            rows: record.rows,
            entries_root: hex(&record.entries_root),
            balances_root: hex(&record.balances_root),
            first_seq: record.first_seq,
            cutoff_seq: record.cutoff_seq,
            frozen_seq: record.frozen_seq,
            chain_before: hex(&record.chain_before),
            chain_after: hex(&record.chain_after),
        }
    }
}
