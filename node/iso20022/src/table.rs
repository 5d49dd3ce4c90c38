//! Reads CSV and xlsx files as people, gateways and spreadsheets save them: [`read_payments`], or [`read`] for other columns.
//!
//! | module | purpose |
//! |---|---|
//! | `options`, `column`, `error`, `warning` | what a caller asks for, why a file is refused, and what is said of one that is read |
//! | `format` | the formats that are not read |
//! | `delimited` | a CSV file's cells |
//! | `package`, `parts`, `xlsx`, `sheets` | a workbook's cells, and the choice of its sheet |
//! | `probe` | payments outside of the table |
//! | `header`, `builder`, `rows` | from cells to a table, for both |
//! | `cell`, `amount`, `date` | one value in all its spellings |
//! | `payments`, `others` | from a table to payments, and to what their other columns say |
//!
//! Invariants: every spelling of a file gives the same rows; nothing is guessed, so what can mean two things is refused with its line
//! and the flag that decides; only the used columns matter; no payment is passed over in silence; time and memory grow with the file, unpacked.

mod amount;
mod builder;
mod cell;
mod column;
mod date;
mod delimited;
mod error;
mod format;
mod header;
mod options;
mod others;
mod package;
mod parts;
mod payments;
mod probe;
mod rows;
mod sheets;
#[cfg(test)]
mod tests;
mod warning;
mod xlsx;

use tercet_proto::canonical::CurrencySpec;

pub use column::{Column, Kind};
use error::Faults;
pub use error::{Cause, Fault, Format, Limit, TableError};
pub(crate) use format::markup;
pub use options::{DateOrder, DecimalMark, OptionError, Options};
pub use package::MAX_XLSX_BYTES;
pub use payments::{PAYMENT_COLUMNS, Payment, Payments};
pub use rows::{Row, Table};
pub use warning::Warning;

use crate::input::Input;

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

/// Like [`read_payments`], and keeps what [`Payments::others`] gives.
///
/// # Errors
/// As [`read_payments`].
pub fn read_whole_payments(
    file: &[u8],
    options: &Options,
    currencies: &[CurrencySpec],
) -> Result<Payments, TableError> {
    let (table, faults) = read_table(file, &[&PAYMENT_COLUMNS[..], &[others::OTHERS]].concat(), options)?;
    Payments::check(table, faults, currencies)
}

/// Reads other columns by the same rules. Dates, amounts and currencies are checked when a [`Row`] is asked for them.
///
/// # Errors
/// As [`read_payments`]. After [`TableError::NoHeader`], other columns may be tried.
///
/// # Panics
/// If more than 28 columns are asked for.
pub fn read(file: &[u8], columns: &[Column], options: &Options) -> Result<Table, TableError> {
    let (table, faults) = read_table(file, columns, options)?;
    faults.into_result().map(|()| table)
}

/// What [`read`] gives for a CSV file, without holding that. None: only [`read`] can tell, as of a workbook and of most refusals.
#[must_use]
pub fn read_in_pieces(
    input: &Input,
    columns: &[Column],
    options: &Options,
) -> Option<Result<Table, TableError>> {
    let head = input.head().ok()?;
    if input.len() > MAX_CSV_BYTES as u64 || head.starts_with(b"PK") || format::unread(&head).is_some() {
        return None;
    }
    let wanted = header::wanted(columns, options).ok()?;
    let (table, faults) = delimited::read_in_pieces(input, &wanted, options)?.finish();
    Some(faults.into_result().map(|()| table))
}

fn read_table(file: &[u8], columns: &[Column], options: &Options) -> Result<(Table, Faults), TableError> {
    let wanted = header::wanted(columns, options)?;
    let builder = match file {
        _ if file.len() > MAX_CSV_BYTES => return Err(Limit::CsvBytes.at(None)),
        [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] | [b'P', b'K', 7, 8, ..] => {
            sheets::read(file, &wanted, options)?
        }
        _ => match format::unread(file) {
            Some(format) => return Err(format.into()),
            None => delimited::read(file, &wanted, options)?,
        },
    };
    Ok(builder.finish())
}
