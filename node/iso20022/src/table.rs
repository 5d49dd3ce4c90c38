//! Reads CSV and xlsx files as people, gateways and spreadsheets save them: [`read_payments`], or [`read`] for other columns.
//!
//! | module | purpose |
//! |---|---|
//! | `options`, `column`, `error` | what a caller asks for, and why a file is refused |
//! | `encoding`, `delimited` | a CSV file's cells |
//! | `package`, `xlsx` | a workbook's cells |
//! | `header`, `builder`, `rows` | from cells to a table, for both |
//! | `cell`, `amount`, `date` | one value in all its spellings |
//! | `payments` | from a table to payments |
//!
//! Invariants: every spelling of a file gives the same rows; nothing is guessed, so what can mean two things is refused with its line
//! and the flag that decides; only the used columns matter; time and memory grow with the file, unpacked.

mod amount;
mod builder;
mod cell;
mod column;
mod date;
mod delimited;
mod encoding;
mod error;
mod header;
mod options;
mod package;
mod payments;
mod rows;
#[cfg(test)]
mod tests;
mod xlsx;

use tercet_proto::canonical::CurrencySpec;

pub use column::{Column, Kind};
use error::Faults;
pub use error::{Cause, Fault, Format, Limit, TableError};
pub use options::{DateOrder, DecimalMark, Encoding, OptionError, Options};
pub use package::MAX_XLSX_BYTES;
pub use payments::{PAYMENT_COLUMNS, Payment, Payments};
pub use rows::{Row, Table};

/// The largest CSV file.
pub const MAX_CSV_BYTES: usize = 256 << 20;

/// Reads the payments of any file that is not XML. `currencies` are the journal's; other codes have the digits of ISO 4217.
///
/// # Errors
/// The file is of another format, past a limit or ambiguous, or a row is malformed.
pub fn read_payments(
    file: &[u8],
    options: &Options,
    currencies: &[CurrencySpec],
) -> Result<Payments, TableError> {
    let (table, faults) = read_table(file, &PAYMENT_COLUMNS, options)?;
    Payments::check(table, faults, currencies)
}

/// Reads other columns by the same rules. Dates, amounts and currencies are checked when a [`Row`] is asked for them.
///
/// # Errors
/// As [`read_payments`]. After [`TableError::NoHeader`], other columns may be tried.
///
/// # Panics
/// If more than 16 columns are asked for.
pub fn read(file: &[u8], columns: &[Column], options: &Options) -> Result<Table, TableError> {
    let (table, faults) = read_table(file, columns, options)?;
    faults.into_result().map(|()| table)
}

fn read_table(file: &[u8], columns: &[Column], options: &Options) -> Result<(Table, Faults), TableError> {
    let wanted = header::wanted(columns, options)?;
    let builder = match file {
        _ if file.len() > MAX_CSV_BYTES => return Err(Limit::CsvBytes.at(None)),
        [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] | [b'P', b'K', 7, 8, ..] => {
            xlsx::read(file, &wanted, options)?
        }
        [0xd0, 0xcf, 0x11, 0xe0, ..] => return Err(compound_file(file).into()),
        // gzip, 7z, RAR and zstd.
        [0x1f, 0x8b, ..]
        | [b'7', b'z', 0xbc, 0xaf, ..]
        | [b'R', b'a', b'r', b'!', 0x1a, ..]
        | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            return Err(Format::Archive.into());
        }
        _ => delimited::read(file, &wanted, options)?,
    };
    Ok(builder.finish())
}

/// An xls file and an encrypted xlsx file are both compound files. Their directories have entries of 128 bytes that begin with a name.
fn compound_file(file: &[u8]) -> Format {
    let name: Vec<u8> = "EncryptedPackage".bytes().flat_map(|byte| [byte, 0]).collect();
    if file.chunks(128).any(|entry| entry.starts_with(&name)) {
        Format::Encrypted
    } else {
        Format::OtherWorkbook
    }
}
