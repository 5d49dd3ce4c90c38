//! What a user must know of a file that is read.

use std::collections::BTreeMap;
use std::fmt;

use tercet_proto::canonical::CurrencySpec;
use tercet_proto::text::quote;

use super::error::listed;
use crate::write::decimal;

/// Something that a file holds, and that its user may not expect. The message lacks only the file's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// `--sheet` passes over these sheets with payments.
    OtherSheets(Vec<String>),
    /// Whether this sheet has payments cannot be told.
    UnreadableSheet(String),
    /// Rows that the sheet does not show are read.
    HiddenRows {
        /// How many.
        count: usize,
        /// The line of the first.
        first: u32,
        /// Their amounts, in minor units.
        sums: BTreeMap<CurrencySpec, i128>,
    },
    /// The sheet does not show these columns, which are read.
    HiddenColumns(Vec<&'static str>),
    /// The workbook was saved without calculating its formulas again.
    StaleFormulas,
    /// The last row, on this line, has no line end.
    NoLineEnd(u32),
    /// The first cell that is text, and that a spreadsheet would calculate.
    FormulaText {
        /// Its line.
        line: u32,
        /// Its column's name.
        column: &'static str,
    },
}

impl Warning {
    /// Of the hidden rows, each with its line and its amount, if that can be read.
    pub(super) fn of_hidden(rows: impl Iterator<Item = (u32, Option<(CurrencySpec, i128)>)>) -> Option<Self> {
        let (mut count, mut first, mut sums) = (0, None, BTreeMap::new());
        for (line, amount) in rows {
            count += 1;
            first.get_or_insert(line);
            if let Some((currency, amount)) = amount {
                let sum: &mut i128 = sums.entry(currency).or_default();
                *sum = sum.saturating_add(amount);
            }
        }
        Some(Self::HiddenRows { count, first: first?, sums })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherSheets(names) => {
                write!(
                    f,
                    "only the sheet that --sheet names is read, and not the payments on {}",
                    listed(names)
                )
            }
            Self::UnreadableSheet(name) => {
                write!(f, "the sheet {} is damaged or past a limit, and may hold payments", quote(name))
            }
            Self::HiddenRows { count, first, sums } => {
                match count {
                    1 => write!(f, "1 hidden or filtered row (line {first}) is read like the others")?,
                    _ => write!(
                        f,
                        "{count} hidden or filtered rows (from line {first}) are read like the others"
                    )?,
                }
                sums.iter().enumerate().try_for_each(|(at, (currency, sum))| {
                    let (mark, sum) =
                        (if at == 0 { ':' } else { ',' }, decimal(*sum, currency.digits.into()));
                    write!(f, "{mark} {sum} {}", currency.code_text())
                })
            }
            Self::HiddenColumns(names) => write!(f, "hidden columns are read: {}", names.join(", ")),
            Self::NoLineEnd(line) => write!(
                f,
                "line {line}: the last row has no line end, so the file may be cut short, also within that row"
            ),
            Self::StaleFormulas => {
                f.write_str("the workbook was saved without calculating its formulas, so they may have old results; open it in a spreadsheet, calculate and save it")
            }
            Self::FormulaText { line, column } => {
                write!(f, "line {line}: {column} looks like a formula, but is text and is read as it stands")
            }
        }
    }
}
