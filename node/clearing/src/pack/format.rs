//! The files of a pack. `docs/clearing/audit.md` describes them for auditors, and `verify_day.py` reads them, too.
//!
//! Invariant: a pack has *sources*, each of which is checked against the day record, and files that follow from the sources byte by byte.
//!
//! ```text
//! day.bin        the day record; its SHA-256 is the day hash
//! journal.bin    the creation record; its SHA-256 is in the day record
//! balances.bin   the rows, one after the other
//! entries.bin    for each seq of the record's range: content length u32, content, store part length u8, store part
//! holds.bin      from version 2 on; for each booked POST of the date, its hold: content length u32, content
//! seal.json      the DAY_SEAL entry, with the chain hashes before and after it
//! day.json       the record for people; a source only of the clearing house's name and the digits of currencies
//!
//! balances.csv, positions.csv
//! banks/PARTICIPANT/ and accounts/ACCOUNT/, each with camt053.xml and statement.csv
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use tercet_iso20022::write::WriteError;
use tercet_proto::canonical::{DayRecord, DayRow, Hash, Reader, chain};

use crate::day::RecordFields;
use crate::hashed::Hashed;
use crate::text::{hex, utc};

pub(super) const RECORD: &str = "day.bin";
pub(super) const CREATION: &str = "journal.bin";
pub(super) const ROWS: &str = "balances.bin";
pub(super) const ENTRIES: &str = "entries.bin";
pub(super) const HOLDS: &str = "holds.bin";
pub(super) const SEAL: &str = "seal.json";
pub(super) const SUMMARY: &str = "day.json";
pub(super) const SOURCES: [&str; 6] = [RECORD, CREATION, ROWS, ENTRIES, SEAL, SUMMARY];

pub(super) const BALANCES: &str = "balances.csv";
pub(super) const POSITIONS: &str = "positions.csv";
pub(super) const BANKS: &str = "banks";
pub(super) const ACCOUNTS: &str = "accounts";
pub(super) const CAMT: &str = "camt053.xml";
pub(super) const STATEMENT: &str = "statement.csv";

/// Counts changes of any file's bytes, including those of the statements: a pack is verified by writing them again.
pub(super) const VERSION: u32 = 1;
/// The version that has [`HOLDS`], and whose statements give a POST the references of its hold.
pub(super) const VERSION_WITH_HOLDS: u32 = 2;
/// The version that also has the seq as each `ClrSysRef`.
pub(super) const VERSION_WITH_SEQS: u32 = 3;

/// More than the content of any entry.
pub(super) const MAX_CONTENT_BYTES: usize = 64 * 1024;

/// Why a pack cannot be made or is not valid.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// A file is not what it must be.
    #[error("{file}: {why}")]
    Wrong { file: String, why: String },
    /// A file cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
}

impl PackError {
    pub(super) fn wrong(file: &str, why: impl ToString) -> Self {
        Self::Wrong { file: file.to_owned(), why: why.to_string() }
    }

    /// A file that is missing, ends early or has other bytes is wrong.
    pub(super) fn of_io(file: &str, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::wrong(file, "it is missing"),
            io::ErrorKind::UnexpectedEof => Self::wrong(file, "it ends too early"),
            io::ErrorKind::InvalidData => Self::wrong(file, error),
            _ => Self::Io { file: file.to_owned(), error },
        }
    }

    pub(super) fn of_write(file: &str, error: WriteError) -> Self {
        match error {
            WriteError::Io(error) => Self::of_io(file, error),
            other => Self::wrong(file, other),
        }
    }
}

/// Fails unless something holds of a file.
pub(super) fn ensure(holds: bool, file: &str, otherwise: &str) -> Result<(), PackError> {
    if holds { Ok(()) } else { Err(PackError::wrong(file, otherwise)) }
}

/// A row's currency, which is three capital letters.
pub(super) fn code_of(row: &DayRow) -> &str {
    str::from_utf8(&row.currency).unwrap_or_default()
}

/// What the day record does not fix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Labels {
    /// From [`VERSION`] to [`VERSION_WITH_SEQS`].
    pub(super) pack_version: u32,
    /// The sender of the statements.
    pub(super) clearing_house: String,
    /// The digits of each currency.
    pub(super) currencies: BTreeMap<String, u32>,
}

impl Labels {
    /// Leaves out what no statement shows: nothing else in the pack would tell that it was changed.
    pub(super) fn used_by(mut self, rows: &[DayRow]) -> Self {
        self.currencies.retain(|code, _| rows.iter().any(|row| row.currency == code.as_bytes()));
        if rows.is_empty() {
            self.clearing_house.clear();
        }
        self
    }

    /// The digits of a row's currency.
    pub(super) fn digits(&self, row: &DayRow) -> u32 {
        self.currencies.get(code_of(row)).copied().unwrap_or(0)
    }

    /// The bytes of [`SUMMARY`].
    pub(super) fn summary(&self, journal: &str, record: &DayRecord) -> Vec<u8> {
        #[derive(Serialize)]
        struct Summary<'a> {
            journal: &'a str,
            #[serde(flatten)]
            record: RecordFields,
            #[serde(flatten)]
            labels: &'a Labels,
        }
        json_file(&Summary { journal, record: record.into(), labels: self })
    }
}

/// [`SEAL`]. Bytes are hexadecimal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SealFile {
    pub seq: u64,
    pub time: String,
    pub content: String,
    pub store_part: String,
    pub chain_before: String,
    pub chain_hash: String,
}

impl SealFile {
    pub(super) fn new(content: &[u8], store: &[u8], chain_before: &Hash) -> Result<Self, PackError> {
        let seal = Hashed::parse(content, store).map_err(|error| PackError::wrong(SEAL, error))?;
        Ok(Self {
            seq: seal.seq,
            time: utc(seal.recorded_at_us),
            content: hex(content),
            store_part: hex(store),
            chain_before: hex(chain_before),
            chain_hash: hex(&chain(chain_before, &seal.entry_hash())),
        })
    }
}

/// The bytes of a JSON file. Fields keep the order of their struct.
pub(super) fn json_file(value: &impl Serialize) -> Vec<u8> {
    // Texts, numbers and maps with texts as keys always serialize.
    let mut bytes = serde_json::to_vec_pretty(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

/// Appends an entry to [`ENTRIES`].
pub(super) fn write_entry(out: &mut impl Write, content: &[u8], store: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(content.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(content)?;
    out.write_all(&[u8::try_from(store.len()).map_err(io::Error::other)?])?;
    out.write_all(store)
}

/// Reads the bytes of the next entry of [`ENTRIES`] into `frame`.
pub(super) fn read_frame(from: &mut impl Read, frame: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let content = u32::from_le_bytes(length) as usize;
    if content > MAX_CONTENT_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "no entry is that long"));
    }
    frame.clear();
    frame.extend(length);
    frame.resize(4 + content + 1, 0);
    from.read_exact(&mut frame[4..])?;
    let store_at = frame.len();
    frame.resize(store_at + usize::from(frame[store_at - 1]), 0);
    from.read_exact(&mut frame[store_at..])
}

/// The entry in the bytes that [`read_frame`] has read.
pub(super) fn parse_frame(frame: &[u8]) -> Result<Hashed<'_>, PackError> {
    let parsed = || {
        let mut reader = Reader::new(frame);
        let length = reader.u32("entry")? as usize;
        let content = reader.bytes(length, "entry")?;
        reader.u8("entry")?;
        Hashed::parse(content, reader.rest())
    };
    parsed().map_err(|error| PackError::wrong(ENTRIES, error))
}
