//! Reads a workbook cell by cell, so that a far-away cell costs no more than a near one, and chooses its sheet.

use std::borrow::Cow;
use std::io::Cursor;
use std::ops::ControlFlow;

use calamine::{DataRef, Reader, SheetType, Xlsx};

use super::builder::Builder;
use super::cell::{Cell, MAX_CELL_BYTES, MAX_CELLS, MAX_PADDED_BYTES, Value, trim};
use super::date::Epoch;
use super::error::{Limit, TableError};
use super::header::{LAST_HEADER_LINE, Search, Wanted};
use super::options::Options;
use super::package::{self, damaged};

const MAX_SHEETS: usize = 1_000;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// The row and column of a cell whose format fills it with zeros, and to how many digits.
type Padded = ((u32, u32), u8);

pub(super) fn read(file: &[u8], wanted: &[Wanted], options: &Options) -> Result<Builder, TableError> {
    package::check(file)?;
    let mut workbook = Xlsx::new(Cursor::new(file)).map_err(damaged)?;
    let mut search = Search::new(wanted);
    let mut found = Vec::new();
    for sheet in sheets(&workbook, options.sheet.as_deref())? {
        let mut header = None;
        for_each_row(&mut workbook, &sheet, &[], |line, cells| {
            if line <= LAST_HEADER_LINE {
                header = search.try_row(line, cells).transpose();
            }
            if line >= LAST_HEADER_LINE || header.is_some() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        found.extend(header.map(|header| (sheet, header)));
    }
    if found.len() > 1 {
        return Err(TableError::SeveralSheets(found.into_iter().map(|(sheet, _)| sheet).collect()));
    }
    let Some((sheet, header)) = found.pop() else { return Err(search.give_up()) };
    let header = header?;
    let (header_line, mut builder) = (header.line, Builder::new(wanted, header, options));
    let padded = padded_cells(&mut workbook, &sheet)?;
    for_each_row(&mut workbook, &sheet, &padded, |line, cells| {
        if line > header_line {
            builder.push(line, cells);
        }
        ControlFlow::Continue(())
    })?;
    Ok(builder)
}

/// The sheet that is asked for, or all. Hidden ones count, too: payments on them must not be passed over in silence.
fn sheets(workbook: &Workbook<'_>, asked: Option<&str>) -> Result<Vec<String>, TableError> {
    let all = workbook.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let all: Vec<_> = all.map(|sheet| sheet.name.clone()).collect();
    if all.len() > MAX_SHEETS {
        return Err(Limit::Parts.at(None));
    }
    let Some(asked) = asked else { return Ok(all) };
    let alike = || all.iter().find(|name| trim(name).to_lowercase() == trim(asked).to_lowercase());
    let name = all.iter().find(|name| *name == asked).or_else(alike).cloned();
    name.map(|name| vec![name]).ok_or(TableError::NoSuchSheet(all))
}

/// The number 7 in the format `000` is the id `007`, on the screen and when the sheet is saved as CSV. calamine tells a cell's style or
/// its formula, not both, so this takes a pass of its own where a workbook has such a format.
fn padded_cells(workbook: &mut Workbook<'_>, sheet: &str) -> Result<Vec<Padded>, TableError> {
    let mut reader = workbook.worksheet_cells_reader(sheet).map_err(damaged)?;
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
fn for_each_row(
    workbook: &mut Workbook<'_>,
    sheet: &str,
    padded: &[Padded],
    mut take: impl FnMut(u32, &[Cell<'_>]) -> ControlFlow<()>,
) -> Result<(), TableError> {
    let epoch = if workbook.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 };
    let mut reader = workbook.worksheet_cells_reader(sheet).map_err(damaged)?;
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
        let value = match cell.value {
            DataRef::Empty if cell.formula.is_some() => Value::Uncalculated,
            DataRef::Empty => continue,
            DataRef::SharedString(text) => Value::Text(Cow::Borrowed(text)),
            DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
                Value::Text(text.into())
            }
            DataRef::Float(value) if value.is_finite() => Value::Number { value, width, epoch },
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
        if !matches!(&value, Value::Text(text) if text.len() <= MAX_PADDED_BYTES && trim(text).is_empty()) {
            cells.push(Cell { at, value });
        }
    }
    if !cells.is_empty() {
        let _last = take(line, &cells);
    }
    Ok(())
}
