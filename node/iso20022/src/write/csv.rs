//! Writes CSV that a spreadsheet opens as it is meant.
//!
//! Invariants: the file is UTF-8 with a byte order mark; no text cell is taken for a formula; amounts stay numbers.

use std::borrow::Cow;
use std::io::{self, Write};

use super::decimal;

/// One cell of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell<'a> {
    /// A text. It gets an apostrophe in front if it begins like a formula.
    Text(&'a str),
    /// Minor units, and the digits of their currency.
    Amount(i128, u32),
    /// A count or a seq.
    Number(u64),
}

impl<'a> Cell<'a> {
    fn written(self) -> Cow<'a, str> {
        match self {
            Self::Text(text) if text.starts_with(['=', '+', '-', '@', '\t', '\r']) => {
                format!("'{text}").into()
            }
            Self::Text(text) => text.into(),
            Self::Amount(minor, digits) => decimal(minor, digits).into(),
            Self::Number(number) => number.to_string().into(),
        }
    }
}

/// A CSV file that is being written, with commas and line feeds. It has a buffer of 8 KiB.
#[derive(Debug)]
pub struct CsvWriter<W: Write>(::csv::Writer<W>);

impl<W: Write> CsvWriter<W> {
    /// Writes the byte order mark and the header.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn new(mut out: W, header: &[&str]) -> io::Result<Self> {
        out.write_all("\u{feff}".as_bytes())?;
        let mut writer = Self(::csv::Writer::from_writer(out));
        writer.row(&header.iter().map(|name| Cell::Text(name)).collect::<Vec<_>>())?;
        Ok(writer)
    }

    /// Writes a row.
    ///
    /// # Errors
    /// Those of the output, and if the row is not as long as the header.
    pub fn row(&mut self, cells: &[Cell<'_>]) -> io::Result<()> {
        let written = cells.iter().try_for_each(|cell| self.0.write_field(cell.written().as_bytes()));
        // The kind of the output's error is kept: a closed pipe is no failure to a command.
        written.and_then(|()| self.0.write_record(None::<&[u8]>)).map_err(|error| match error.kind() {
            ::csv::ErrorKind::Io(cause) => io::Error::new(cause.kind(), error),
            _ => io::Error::other(error),
        })
    }

    /// Writes out the buffer, and gives the output back.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(self) -> io::Result<W> {
        self.0.into_inner().map_err(::csv::IntoInnerError::into_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_stay_text_and_amounts_stay_numbers() {
        let mut csv = CsvWriter::new(Vec::new(), &["name", "amount"]).unwrap();
        for text in ["=1+1", "+1", "-1", "@a", "\ta", "\ra", "a,\"b\"", "银行", ""] {
            csv.row(&[Cell::Text(text), Cell::Amount(-150, 2)]).unwrap();
        }
        let cells = ["'=1+1", "'+1", "'-1", "'@a", "'\ta", "\"'\ra\"", "\"a,\"\"b\"\"\"", "银行", ""];
        let rows = cells.map(|cell| format!("{cell},-1.50\n")).concat();
        assert_eq!(String::from_utf8(csv.finish().unwrap()).unwrap(), format!("\u{feff}name,amount\n{rows}"));
    }
}
