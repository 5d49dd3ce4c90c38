//! Reads a workbook cell by cell, so that a far-away cell costs no more than a near one.

use std::borrow::Cow;
use std::io::Cursor;
use std::ops::ControlFlow;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxFormulaMetadata};

use super::cell::{Cell, MAX_CELL_BYTES, MAX_CELLS, MAX_FILLED_CELLS, MAX_PADDED_BYTES, Value, trim};
use super::date::Epoch;
use super::error::{Limit, TableError};
use super::package::{self, damaged};
use super::parts::{Layout, Parts};

/// The [weight](Value::weight) of the cells that all passes may look at, and how much more for each byte of the file. A cell can name a
/// long text in a few bits.
const FREE_WEIGHT: usize = 16 << 20;
const WEIGHT_PER_BYTE: usize = 64;

/// The row and column of a cell whose format fills it with zeros, and to how many digits.
type Padded = ((u32, u32), u8);

pub(super) struct Workbook<'a> {
    cells: Xlsx<Cursor<&'a [u8]>>,
    parts: Parts<'a>,
    weight_left: usize,
    /// The lines and positions of the results that the writer has left to be calculated again, in the sheet whose details were given.
    pub(super) stale: Vec<(u32, u32)>,
}

pub(super) struct Sheet {
    pub(super) name: String,
    /// Also "very hidden", which a spreadsheet's menu does not offer to show.
    pub(super) is_hidden: bool,
}

/// What it takes further passes to learn, so that only the sheet which is read has it.
pub(super) struct Details {
    padded: Vec<Padded>,
    pub(super) layout: Layout,
}

impl<'a> Workbook<'a> {
    pub(super) fn open(file: &'a [u8]) -> Result<Self, TableError> {
        package::check(file)?;
        let parts = Parts::open(file)?;
        Ok(Self {
            cells: Xlsx::new(Cursor::new(file)).map_err(damaged)?,
            parts,
            weight_left: FREE_WEIGHT + WEIGHT_PER_BYTE * file.len(),
            stale: Vec::new(),
        })
    }

    pub(super) fn is_manual(&self) -> bool {
        self.parts.is_manual
    }

    /// The worksheets, with the hidden ones.
    pub(super) fn sheets(&self) -> Vec<Sheet> {
        let all = self.cells.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
        all.map(|sheet| Sheet { name: sheet.name.clone(), is_hidden: sheet.visible != SheetVisible::Visible })
            .collect()
    }

    pub(super) fn details(&mut self, sheet: &Sheet) -> Result<Details, TableError> {
        Ok(Details { padded: self.padded_cells(&sheet.name)?, layout: self.parts.layout(&sheet.name)? })
    }

    /// The number 7 in the format `000` is the id `007`, on the screen and when the sheet is saved as CSV. calamine tells a cell's style or
    /// its formula, not both, so this takes a pass of its own where a workbook has such a format.
    fn padded_cells(&mut self, sheet: &str) -> Result<Vec<Padded>, TableError> {
        let mut reader = self.cells.worksheet_cells_reader(sheet).map_err(damaged)?;
        let widths = reader.styles().iter().map(|style| {
            let code = &style.number_format.as_ref()?.format_code;
            u8::try_from(code.len()).ok().filter(|width| *width > 1 && code.bytes().all(|byte| byte == b'0'))
        });
        let (widths, mut padded): (Vec<_>, _) = (widths.collect(), Vec::new());
        if widths.iter().any(Option::is_some) {
            while let Some((cell, style)) = reader.next_cell_with_style_id().map_err(damaged)? {
                if let (Some(Some(width)), DataRef::Float(_)) = (widths.get(style), cell.get_value()) {
                    padded.push((cell.get_position(), *width));
                }
            }
        }
        Ok(padded)
    }

    /// Hands over each row that has a value, with its number.
    pub(super) fn for_each_row(
        &mut self,
        sheet: &Sheet,
        details: Option<&Details>,
        mut take: impl FnMut(u32, &[Cell<'_>]) -> ControlFlow<()>,
    ) -> Result<(), TableError> {
        let epoch = if self.cells.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 };
        let padded = details.map_or(&[][..], |details| &details.padded);
        let mut reader = self.cells.worksheet_cells_reader(&sheet.name).map_err(damaged)?;
        let (mut cells, mut line, mut previous) = (Vec::new(), 0, None);
        while let Some(cell) = reader.next_cell_with_formula_metadata().map_err(damaged)? {
            let (row, at) = cell.pos;
            if previous.replace(cell.pos) >= Some(cell.pos) {
                return Err(damaged(format!("the cells of row {} are out of order", row + 1)));
            }
            if row + 1 != line {
                if !cells.is_empty() && take(line, &cells).is_break() {
                    return Ok(());
                }
                cells.clear();
                line = row + 1;
            }
            let width =
                padded.binary_search_by_key(&cell.pos, |padded| padded.0).map_or(0, |found| padded[found].1);
            let is_formula = cell.formula.is_some();
            let is_result = is_formula || details.is_some_and(|details| details.layout.is_in_array(cell.pos));
            if is_result && self.parts.awaits_calculation && details.is_some() {
                self.stale.push((line, at));
            }
            let value = match cell.value {
                DataRef::Empty if is_formula => Value::Uncalculated,
                DataRef::String(text) if repeats_formula(&text, cell.formula.as_ref()) => Value::Uncalculated,
                DataRef::Empty => continue,
                value if is_result && self.parts.awaits_calculation && is_placeholder(&value) => {
                    Value::Uncalculated
                }
                DataRef::SharedString(text) => Value::Text(Cow::Borrowed(text)),
                // A workbook has no zones: a spreadsheet shows such a cell as it is written.
                DataRef::DateTimeIso(text) => Value::Text(text.trim_end_matches('Z').to_owned().into()),
                DataRef::String(text) | DataRef::DurationIso(text) => Value::Text(text.into()),
                DataRef::Float(value) if value.is_finite() => {
                    Value::Number { value, width, epoch, is_formula }
                }
                DataRef::DateTime(date) => Value::Date(date.as_f64(), epoch),
                DataRef::Bool(value) => Value::Text(if value { "TRUE" } else { "FALSE" }.into()),
                DataRef::Error(error) => Value::Error(error.to_string()),
                // The reader of xlsx gives no integers.
                _ => Value::Error("#NUM!".into()),
            };
            if value.len() > MAX_CELL_BYTES {
                return Err(Limit::CellBytes.at(Some(line)));
            }
            if at >= MAX_CELLS {
                return Err(Limit::Cells.at(Some(line)));
            }
            self.weight_left =
                self.weight_left.checked_sub(value.weight()).ok_or(Limit::Expansion.at(None))?;
            if !matches!(&value, Value::Text(text) if text.len() <= MAX_PADDED_BYTES && trim(text).is_empty())
            {
                cells.push(Cell { at, value });
            }
            if cells.len() > MAX_FILLED_CELLS {
                return Err(Limit::FilledCells.at(Some(line)));
            }
        }
        if !cells.is_empty() {
            let _last = take(line, &cells);
        }
        Ok(())
    }
}

/// What a writer that cannot calculate saves as a result. XlsxWriter and its ports save 0, or on request an empty text.
fn is_placeholder(value: &DataRef<'_>) -> bool {
    match value {
        DataRef::Float(number) => *number == 0.0,
        DataRef::DateTime(date) => date.as_f64() == 0.0,
        DataRef::String(text) => matches!(text.as_str(), "" | "0"),
        _ => false,
    }
}

/// Whether the saved result is the formula's own text.
fn repeats_formula(result: &str, formula: Option<&XlsxFormulaMetadata>) -> bool {
    matches!(formula, Some(XlsxFormulaMetadata::Normal { formula }) if result.strip_prefix('=') == Some(formula))
}
