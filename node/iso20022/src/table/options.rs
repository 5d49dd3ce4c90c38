//! What a caller says about a file: the answers to what the file leaves open.

use std::str::FromStr;

/// How to read a file. The default serves every file that is not ambiguous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `--column`: a column's name, and its header in the file or its position, `#1` for the first.
    pub columns: Vec<(String, String)>,
    /// `--set`: a column's name, and its value where the file has none. A row with another value is refused.
    pub values: Vec<(String, String)>,
    /// `--encoding`. A byte order mark overrules it.
    pub encoding: Option<Encoding>,
    /// `--date-format`. It does not concern dates that begin with a year of four digits.
    pub date_order: Option<DateOrder>,
    /// `--decimal-point` or `--decimal-comma`. It does not concern the numbers of a workbook.
    pub decimal_mark: Option<DecimalMark>,
    /// `--sheet`.
    pub sheet: Option<String>,
}

/// A character encoding, by one of its WHATWG labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encoding(pub(super) &'static encoding_rs::Encoding);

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
    /// Of `--encoding`.
    #[error("no such encoding; try utf-8, utf-16, gb18030, windows-1252 or windows-1250")]
    Encoding,
    /// Of `--date-format`.
    #[error("dmy, mdy or ymd is needed, or a pattern such as DD/MM/YYYY")]
    DateOrder,
}

impl FromStr for Encoding {
    type Err = OptionError;

    fn from_str(label: &str) -> Result<Self, OptionError> {
        let label = label.to_ascii_lowercase();
        // What Python and Windows call them.
        let label = match label.as_str() {
            "utf-8-sig" => "utf-8",
            "utf16" => "utf-16",
            "latin-1" => "latin1",
            "cp936" => "gbk",
            other => other,
        };
        let known = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        known.map(Self).ok_or(OptionError::Encoding)
    }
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
