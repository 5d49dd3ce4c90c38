//! What a caller says about a file: the answers to what the file leaves open.

use std::str::FromStr;

use tercet_calendar::Zone;

use crate::text::Encoding;

/// How to read a file. The default serves every file that is not ambiguous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `--column`: a column's name, and its header in the file or its position, `#1` for the first.
    pub columns: Vec<(String, String)>,
    /// `--set`: a column's name, and its value where the file has none. A row with another value is refused.
    pub values: Vec<(String, String)>,
    /// `--encoding`. A byte order mark or an XML declaration overrules it.
    pub encoding: Option<Encoding>,
    /// `--time-zone`. It gives a time with an offset its date.
    pub zone: Option<Zone>,
    /// `--date-format`. It does not concern dates that begin with a year of four digits.
    pub date_order: Option<DateOrder>,
    /// `--decimal-point` or `--decimal-comma`. It does not concern the numbers of a workbook.
    pub decimal_mark: Option<DecimalMark>,
    /// `--sheet`.
    pub sheet: Option<String>,
}

/// The order of day, month and year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    /// 31/1/2026
    Dmy,
    /// 1/31/2026
    Mdy,
    /// 26/1/31
    Ymd,
}

/// What stands before an amount's decimals. The other one may stand between groups of three digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    /// 1,200.50
    Point,
    /// 1.200,50
    Comma,
}

/// A flag's value that means nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// Of `--date-format`.
    #[error("dmy, mdy or ymd is needed, or a pattern such as DD/MM/YYYY")]
    DateOrder,
}

impl FromStr for DateOrder {
    type Err = OptionError;

    fn from_str(pattern: &str) -> Result<Self, OptionError> {
        let mut letters = pattern.to_ascii_lowercase().into_bytes();
        letters.retain(u8::is_ascii_alphabetic);
        letters.dedup();
        match letters.as_slice() {
            b"dmy" => Ok(Self::Dmy),
            b"mdy" => Ok(Self::Mdy),
            b"ymd" => Ok(Self::Ymd),
            _ => Err(OptionError::DateOrder),
        }
    }
}
