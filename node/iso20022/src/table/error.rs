//! Why a file is refused: the line, the cause and, where the file is only ambiguous, the flag that decides.

use std::fmt;

use tercet_proto::text::{quote, shown};

use crate::text::Undecodable;

/// The most faults that a refusal lists.
const LISTED_FAULTS: usize = 20;

/// Why a file is refused. The message lacks only the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// It has nothing but blanks.
    #[error("the file is empty")]
    Empty,
    /// It is of another format.
    #[error(transparent)]
    Format(#[from] Format),
    /// It is not text in its encoding.
    #[error("line {}: {}", .0.line, .0)]
    Undecodable(Undecodable),
    /// It is past a limit.
    #[error("{}{limit}", at(*line))]
    Limit {
        /// Where, if it is one place.
        line: Option<u32>,
        /// Which.
        limit: Limit,
    },
    /// A workbook cannot be unpacked or parsed.
    #[error("the xlsx file is damaged: {}", shown(.0))]
    Damaged(String),
    /// A flag names a column that is not read, or names one twice, or has a bad value.
    #[error("{flag} {}: {problem}", quote(name))]
    Flag {
        /// `--column` or `--set`.
        flag: &'static str,
        /// The column that it names.
        name: String,
        /// What is wrong.
        problem: String,
    },
    /// No row names all columns that are needed.
    #[error(
        "{}no header names {}{}: name a column with --column NAME=HEADER, or give its value with --set NAME=VALUE",
        at(*line), listed(missing), if found.is_empty() { String::new() } else { format!("; this line has {}", listed(found)) }
    )]
    NoHeader {
        /// The row that is most like a header.
        line: Option<u32>,
        /// The headers that it lacks.
        missing: Vec<String>,
        /// Its first cells.
        found: Vec<String>,
    },
    /// Two columns have one name.
    #[error(
        "line {line}: columns {first} and {second} are both named {}: choose with --column '{name}=#{first}' or '{name}=#{second}'",
        quote(header)
    )]
    TwoColumns {
        /// The header's line.
        line: u32,
        /// The column that is asked for.
        name: &'static str,
        /// What the file calls it.
        header: String,
        /// A position, from 1.
        first: u32,
        /// The other one.
        second: u32,
    },
    /// Several sheets have a header, and rows below it.
    #[error("the sheets {} each have a header: choose one with --sheet", listed(.0))]
    SeveralSheets(Vec<String>),
    /// Payments are on a hidden sheet, or on one without the header.
    #[error("payments are on {}: choose the sheet with --sheet", sheets(visible, hidden))]
    UnclearSheet {
        /// The visible sheets that hold payments.
        visible: Vec<String>,
        /// The hidden ones.
        hidden: Vec<String>,
    },
    /// `--sheet` names none of these.
    #[error("no sheet has the name that --sheet gives; there are {}", listed(.0))]
    NoSuchSheet(Vec<String>),
    /// Rows are malformed or ambiguous.
    #[error(
        "{}{}", faults.iter().map(Fault::to_string).collect::<Vec<_>>().join("; "),
        if *more == 0 { String::new() } else { format!("; and {more} more") }
    )]
    Rows {
        /// The first of them, by line. Of those that one flag resolves, only one.
        faults: Vec<Fault>,
        /// How many are not listed.
        more: usize,
    },
}

impl TableError {
    /// The line of the first fault, from 1. In a workbook it is the row's number.
    #[must_use]
    pub fn line(&self) -> Option<u32> {
        match self {
            Self::Limit { line, .. } | Self::NoHeader { line, .. } => *line,
            Self::TwoColumns { line, .. } | Self::Undecodable(Undecodable { line, .. }) => Some(*line),
            Self::Rows { faults, .. } => faults.first().map(|fault| fault.line),
            _ => None,
        }
    }

    /// The flag that resolves the first ambiguity.
    #[must_use]
    pub fn flag(&self) -> Option<&'static str> {
        match self {
            Self::Undecodable(error) => (!error.is_stated_by_file).then_some("--encoding"),
            Self::NoHeader { .. } | Self::TwoColumns { .. } => Some("--column"),
            Self::SeveralSheets(_) | Self::UnclearSheet { .. } | Self::NoSuchSheet(_) => Some("--sheet"),
            Self::Rows { faults, .. } => faults.iter().find_map(|fault| fault.cause.flag()),
            _ => None,
        }
    }
}

impl From<Fault> for TableError {
    fn from(fault: Fault) -> Self {
        Self::Rows { faults: vec![fault], more: 0 }
    }
}

fn at(line: Option<u32>) -> String {
    line.map(|line| format!("line {line}: ")).unwrap_or_default()
}

fn sheets(visible: &[String], hidden: &[String]) -> String {
    let named = |(kind, names): (&str, &[String])| {
        format!("the {kind}{} {}", if names.len() == 1 { "" } else { "s" }, listed(names))
    };
    let both = [("sheet", visible), ("hidden sheet", hidden)].into_iter();
    both.filter(|(_, names)| !names.is_empty()).map(named).collect::<Vec<_>>().join(" and ")
}

pub(super) fn listed(texts: &[String]) -> String {
    texts.iter().map(|text| quote(text)).collect::<Vec<_>>().join(", ")
}

/// A format that is not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Format {
    /// A zip file without a workbook, or another packed file.
    #[error("this is a zip file or another archive: unpack it first")]
    Archive,
    /// .xls, .xlsb or .ods.
    #[error("this is an xls, xlsb or ods workbook: save it as xlsx or CSV")]
    OtherWorkbook,
    /// A workbook with a password.
    #[error("the workbook is encrypted: save it without a password")]
    Encrypted,
    /// No text.
    #[error(
        "this is neither XML, CSV nor xlsx; UTF-16 without a byte order mark needs --encoding utf-16le or utf-16be"
    )]
    Binary,
    /// HTML.
    #[error(
        "this is a web page (HTML) with a table, whatever its name: open it in a spreadsheet, and save it as xlsx or CSV"
    )]
    WebPage,
    /// MHTML.
    #[error(
        "this is a web archive (MHTML), whatever its name: open it in a spreadsheet, and save it as xlsx or CSV"
    )]
    WebArchive,
    /// SpreadsheetML.
    #[error("this is an Excel 2003 XML workbook (SpreadsheetML): save it as xlsx or CSV")]
    XmlWorkbook,
    /// .fods.
    #[error("this is a flat OpenDocument file (fods): save it as xlsx or CSV")]
    FlatOpenDocument,
}

/// A limit of the readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Limit {
    /// [`super::MAX_CSV_BYTES`].
    #[error("the file is larger than the limit of 256 MiB")]
    CsvBytes,
    /// [`super::MAX_XLSX_BYTES`].
    #[error("the xlsx file is larger than the limit of 32 MiB")]
    XlsxBytes,
    /// What a workbook unpacks to.
    #[error("the xlsx file unpacks to more than the limit of 256 MiB")]
    UnpackedBytes,
    /// What would take far more memory or time than its bytes suggest.
    #[error(
        "the xlsx file is past a limit: it has more sheets, parts, styles or empty texts than a spreadsheet writes"
    )]
    Parts,
    /// One cell.
    #[error("a cell is larger than the limit of 1 MiB")]
    CellBytes,
    /// One row.
    #[error("the row has more than the limit of 16,384 cells")]
    Cells,
    /// The cells of one row that are not empty.
    #[error("the row has more than the limit of 1,024 filled cells")]
    FilledCells,
    /// The lines of a CSV file.
    #[error("the file has more than the limit of 10,000,000 lines; split it")]
    Lines,
    /// What stands above the header of a CSV file.
    #[error("no header is within the limit of 4 MiB from the file's start")]
    TitleBytes,
    /// What a workbook holds for its size.
    #[error("the xlsx file holds more than the limit for a file of its size: save its table as CSV")]
    Expansion,
    /// The sheets of a workbook.
    #[error("the xlsx file has more than the limit of 1,000 sheets")]
    Sheets,
    /// The shared strings of a workbook.
    #[error(
        "the xlsx file has more than the limit of 2,000,000 different texts, or 96 MiB of them: save its table as CSV"
    )]
    Texts,
}

impl Limit {
    pub(super) fn at(self, line: Option<u32>) -> TableError {
        TableError::Limit { line, limit: self }
    }
}

/// A row that is malformed or ambiguous.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Fault {
    /// Where the row begins, from 1.
    pub line: u32,
    /// The column's name. Empty if the whole row is at fault.
    pub column: &'static str,
    /// The cell.
    pub text: String,
    /// What is wrong.
    pub cause: Cause,
}

impl Fault {
    pub(super) fn of_row(line: u32, cause: Cause) -> Self {
        Self { line, column: "", text: String::new(), cause }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, column, text, cause } = self;
        match (column.is_empty(), text.is_empty()) {
            (true, _) => write!(f, "line {line}: {cause}"),
            (false, true) => write!(f, "line {line}: {column} {cause}"),
            (false, false) => write!(f, "line {line}: {column} {} {cause}", quote(text)),
        }
    }
}

/// What is wrong with a cell or a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
#[non_exhaustive]
pub enum Cause {
    #[error(
        "is an instant, whose date depends on the place: pass the journal's, as in --time-zone Asia/Shanghai"
    )]
    NoZone,
    #[error(
        "is ambiguous, as no row shows the order of day, month and year: pass --date-format dmy, mdy or ymd"
    )]
    AmbiguousDate,
    #[error("is ambiguous, as no amount shows the decimal mark: pass --decimal-point or --decimal-comma")]
    AmbiguousAmount,
    #[error("a quote is opened and not closed before the next row")]
    UnclosedQuote,
    #[error("the row has {cells} cells and the header {header}: a cell with a separator in it needs quotes")]
    RowWidth { cells: u32, header: u32 },
    #[error("the file ends in the middle of the row")]
    CutShort,
    #[error("is empty")]
    Empty,
    #[error("is longer than {0} {1}")]
    TooLong(usize, &'static str),
    #[error("has a control character, such as a line break or a tab")]
    Control,
    #[error("has lost characters: save the original again as UTF-8 or xlsx")]
    LostCharacters,
    #[error("is a number that a spreadsheet has rounded: format the column as text, and fill it again")]
    LostDigits,
    #[error("is a spreadsheet's error, not a value")]
    ErrorValue,
    #[error("is a formula without a result: open the workbook in a spreadsheet and save it")]
    Uncalculated,
    #[error("is a date or a time in the workbook: format the column as text or number, and fill it again")]
    UnexpectedDate,
    #[error("differs from the value that --set gives")]
    NotAsSet,
    #[error("is no date, such as 2026-01-05")]
    NotDate,
    #[error("is a spreadsheet's day number, not a date: format the column as dates, and save it again")]
    DayNumber,
    #[error("does not have the order of day, month and year that earlier rows or --date-format show")]
    OtherOrder,
    #[error("is no amount, such as 1200.50")]
    NotAmount,
    #[error("has an exponent and may be rounded: write all its digits")]
    Exponent,
    #[error("does not have the decimal mark that earlier rows, --decimal-point or --decimal-comma show")]
    OtherMark,
    #[error("has a sign or a word that does not stand for the row's currency")]
    OtherCurrency,
    #[error("has more decimals than the currency's {0}")]
    TooPrecise(u8),
    #[error("is more than 2^63-1 minor units")]
    TooLarge,
    #[error("is zero or negative: a payment's amount is positive")]
    NotPositive,
    #[error("stands in a totals row, and is not the sum of the rows above")]
    WrongTotal,
    #[error("is no currency of the journal, and none of ISO 4217 with minor units")]
    NotCurrency,
    #[error("is no UUID of version 4")]
    NotUetr,
    #[error("is what a formula gives for an empty cell, or before it is calculated")]
    ZeroResult,
    #[error("this looks like a payment, but stands above the header: move it below, or remove it")]
    AboveHeader,
    #[error("a second table of payments stands beside the first: move it to a sheet of its own")]
    BesideTable,
    #[error(
        "the other columns, each cell with its header, are past the limit of 8 times the table's size: shorten the headers"
    )]
    LongHeaders,
}

impl Cause {
    /// The flag that resolves it, if it is an ambiguity.
    #[must_use]
    pub fn flag(self) -> Option<&'static str> {
        match self {
            Self::NoZone => Some("--time-zone"),
            Self::AmbiguousDate => Some("--date-format"),
            Self::AmbiguousAmount => Some("--decimal-point or --decimal-comma"),
            _ => None,
        }
    }
}

/// The first faults of a file by line, in whatever order they are found, and the count of the others.
#[derive(Debug, Default)]
pub(super) struct Faults {
    listed: Vec<Fault>,
    more: usize,
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        if fault.cause.flag().is_some() && self.listed.iter().any(|listed| listed.cause == fault.cause) {
            self.more += 1;
            return;
        }
        self.listed.insert(self.listed.partition_point(|listed| listed.line <= fault.line), fault);
        if self.listed.len() > LISTED_FAULTS {
            self.listed.pop();
            self.more += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    pub(super) fn into_result(self) -> Result<(), TableError> {
        if self.is_empty() { Ok(()) } else { Err(TableError::Rows { faults: self.listed, more: self.more }) }
    }
}
