//! Splits a CSV file into rows and cells, and refuses what would shift or swallow them.
//!
//! The `csv` crate is not used to read: it takes an unclosed quote to the end of the file, which drops rows without a word, and it
//! knows neither a blank before a quote nor the line numbers of a file whose lines end in CR.

use std::borrow::Cow;

use super::amount::Amount;
use super::builder::{Builder, value_at};
use super::cell::{Cell, MAX_CELL_BYTES, MAX_CELLS, MAX_FILLED_CELLS, Value};
use super::column::Kind;
use super::error::{Cause, Fault, Format, Limit, TableError};
use super::format::is_binary;
use super::header::{Header, LAST_HEADER_LINE, Search, Wanted};
use super::options::Options;
use crate::input::{Input, Pieces};
use crate::text::{decode, line_ends};

/// Each is tried, so the line `sep=;` is just a title.
const SEPARATORS: [u8; 3] = *b",;\t";
const MAX_LINES: u32 = 10_000_000;
/// The header begins within so many bytes.
const MAX_TITLE_BYTES: usize = 4 << 20;
/// A file is read in pieces if so many of them hold its header, and each of its rows.
const WINDOW_PIECES: usize = 64;

pub(super) fn read(file: &[u8], wanted: &[Wanted], options: &Options) -> Result<Builder, TableError> {
    let body = decode(file, None, options.encoding).map_err(|error| {
        if is_binary(file) { Format::Binary.into() } else { TableError::Undecodable(error) }
    })?;
    if body.len() > MAX_LINES as usize && line_ends(body.as_bytes()) > MAX_LINES {
        return Err(Limit::Lines.at(None));
    }
    let (mut rows, header) = find_header(&body, wanted, true)?;
    let mut reading = Reading::begin(&rows, Builder::new(wanted, header, options))?;
    reading.builder.reserve(rows.rest.len());
    while rows.advance()? {
        reading.take(&rows);
    }
    Ok(reading.finish(&body))
}

/// What [`read`] gives, without holding the file. None: only that can tell, because the file is refused or has very long rows.
pub(super) fn read_in_pieces(input: &Input, wanted: &[Wanted], options: &Options) -> Option<Builder> {
    let (mut pieces, mut head) = (Pieces::new(input, options.encoding), String::new());
    let window = WINDOW_PIECES * input.piece_bytes;
    while head.len() < window / 4 && pieces.append_to(&mut head).ok()? {}
    let (first, header) = find_header(&head, wanted, false).ok()?;
    let mut reading = Reading::begin(&first, Builder::new(wanted, header, options)).ok()?;
    // Two bytes of a Chinese encoding are three of UTF-8.
    reading.builder.reserve(usize::try_from(input.len() / 2 * 3).ok()?);
    let (mut text, mut next_line, mut has_more) = (first.rest.to_owned(), first.next_line, true);
    while has_more {
        has_more = pieces.append_to(&mut text).ok()?;
        let (mut rows, mut left) = (Rows { next_line, ..Rows::new(&text, first.separator) }, text.len());
        // A row that reaches the end of the text may go on in the next piece, and so may one that seems to be malformed.
        while rows.advance().ok().or(has_more.then_some(false))? && !(has_more && rows.rest.is_empty()) {
            reading.take(&rows);
            (next_line, left) = (rows.next_line, rows.rest.len());
        }
        if next_line > MAX_LINES || left > window {
            return None;
        }
        text = text[text.len() - left..].to_owned();
    }
    Some(reading.finish(&head))
}

/// Takes the rows below a header.
struct Reading {
    builder: Builder,
    /// The header's number of cells, and the same without the empty cells that a separator at its end makes.
    width: u32,
    named: u32,
    last_used: u32,
    amounts: Vec<u32>,
    had_short_row: bool,
}

impl Reading {
    fn begin(header: &Rows<'_>, builder: Builder) -> Result<Self, TableError> {
        // Headers are compared without hidden characters, so those of UTF-16 pass.
        if header.cells.iter().any(|cell| cell.value.shown().contains('\0')) {
            return Err(Format::Binary.into());
        }
        let last_used = builder.used().map(|(at, _)| at).max().unwrap_or(0);
        let amounts = builder.used().filter(|(_, kind)| *kind == Kind::Amount).map(|(at, _)| at).collect();
        let named = header.cells.last().map_or(0, |cell| cell.at + 1);
        Ok(Self { builder, width: header.width, named, last_used, amounts, had_short_row: false })
    }

    /// Takes the row that has just been read.
    fn take(&mut self, rows: &Rows<'_>) {
        let Self { ref mut builder, width, named, last_used, ref amounts, had_short_row } = *self;
        let Some(last) = rows.cells.last() else { return };
        // The last cell that is there may have lost its end, too.
        let is_cut =
            !rows.has_line_end && rows.width < named && rows.width <= last_used + 1 && !had_short_row;
        let is_blank = |cell: &Cell<'_>| cell.value.shown().is_empty();
        let is_wide = last.at >= width && !rows.cells.iter().filter(|cell| cell.at >= width).all(is_blank);
        let is_odd = rows.width != width || last.at >= named;
        if is_wide || is_odd && amounts.iter().any(|at| rows.splits_amount(*at)) {
            builder.refuse(rows.line, Cause::RowWidth { cells: rows.width, header: width });
        } else if is_cut && rows.width > 1 && !rows.cells.iter().all(is_blank) {
            builder.refuse(rows.line, Cause::CutShort);
        } else if rows.next_line > rows.line + 1 && amounts.iter().any(|at| rows.swallows_row(*at, last_used))
        {
            builder.refuse(rows.line, Cause::UnclosedQuote);
        } else {
            builder.push(rows.line, &rows.cells);
        }
        self.had_short_row |= rows.width < named;
        if !rows.has_line_end {
            builder.end_within(rows.line);
        }
    }

    /// Takes the rows above the header, from the beginning of the text.
    fn finish(self, text: &str) -> Builder {
        let mut builder = self.builder;
        if builder.header_line() > 1 {
            let mut probe = builder.probe();
            // A file that was joined in front may have another separator. With a wrong one, a title's quotes may not close.
            for separator in SEPARATORS {
                let mut titles = Rows::new(text, separator);
                probe.begin("");
                while titles.next_line < builder.header_line() && titles.advance() == Ok(true) {
                    builder.push_title(&mut probe, titles.line, &titles.cells);
                }
            }
        }
        builder
    }
}

/// The first row that is a header with any separator, and the reader that has just read it. In a text that is not the whole file, the
/// search ends at a row that may be cut.
fn find_header<'a>(
    body: &'a str,
    wanted: &[Wanted],
    is_whole: bool,
) -> Result<(Rows<'a>, Header), TableError> {
    let mut search = Search::new(wanted);
    let mut readers: Vec<_> = SEPARATORS.iter().map(|&separator| Rows::new(body, separator)).collect();
    let mut first_error = None;
    // Side by side, so that a wrong separator reads no further than the right one.
    while let Some(at) = (0..readers.len()).min_by_key(|at| readers[*at].next_line) {
        let rows = &mut readers[at];
        if body.len() - rows.rest.len() > MAX_TITLE_BYTES && !rows.rest.is_empty() {
            first_error = Some(Limit::TitleBytes.at(None));
            break;
        }
        match rows.advance() {
            advanced if !is_whole && (advanced.is_err() || rows.rest.is_empty()) => break,
            Ok(true) if rows.line <= LAST_HEADER_LINE => {
                if let Some(header) = search.try_row(rows.line, &rows.cells)? {
                    return Ok((readers.remove(at), header));
                }
                continue;
            }
            Ok(_) => {}
            Err(error @ TableError::Limit { limit: Limit::FilledCells, .. }) => {
                first_error = Some(error);
                break;
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
        readers.remove(at);
    }
    match (search.give_up(), first_error) {
        _ if is_binary(body.as_bytes()) => Err(Format::Binary.into()),
        (_, Some(error @ TableError::Limit { limit: Limit::FilledCells | Limit::TitleBytes, .. }))
        | (TableError::Empty, Some(error)) => Err(error),
        (error, _) => Err(error),
    }
}

/// A reader that holds one row.
struct Rows<'a> {
    rest: &'a str,
    separator: u8,
    next_line: u32,
    line: u32,
    cells: Vec<Cell<'a>>,
    /// The number of cells, with the empty ones.
    width: u32,
    has_line_end: bool,
}

impl<'a> Rows<'a> {
    fn new(rest: &'a str, separator: u8) -> Self {
        Self { rest, separator, next_line: 1, line: 0, cells: Vec::new(), width: 0, has_line_end: false }
    }

    /// Reads the next row. False: there is none.
    fn advance(&mut self) -> Result<bool, TableError> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        self.cells.clear();
        (self.line, self.width) = (self.next_line, 0);
        loop {
            let text = self.take_cell()?;
            if !text.trim_ascii().is_empty() {
                self.cells.push(Cell { at: self.width, value: Value::Text(text) });
            }
            if self.cells.len() > MAX_FILLED_CELLS {
                return Err(Limit::FilledCells.at(Some(self.line)));
            }
            self.width += 1;
            match self.rest.as_bytes() {
                [byte, ..] if *byte == self.separator => self.rest = &self.rest[1..],
                [b'\r', b'\n', rest @ ..] | [_, rest @ ..] => {
                    (self.rest, self.has_line_end) = (&self.rest[self.rest.len() - rest.len()..], true);
                    break;
                }
                [] => {
                    self.has_line_end = false;
                    break;
                }
            }
            if self.width >= MAX_CELLS {
                return Err(Limit::Cells.at(Some(self.line)));
            }
        }
        self.next_line += 1;
        Ok(true)
    }

    /// Takes a cell, up to the separator or the line's end.
    fn take_cell(&mut self) -> Result<Cow<'a, str>, TableError> {
        let all = self.rest;
        // Nothing looks further than a cell may be long.
        let text = &all.as_bytes()[..all.floor_char_boundary(MAX_CELL_BYTES + 8)];
        let separator = self.separator;
        let end_from = |start: usize| {
            let length =
                text[start..].iter().position(|&byte| byte == separator || byte == b'\n' || byte == b'\r');
            length.map_or(text.len(), |length| start + length)
        };
        let blanks =
            text.iter().take_while(|&&byte| byte == b' ' || byte == b'\t' && separator != b'\t').count();
        let unclosed = Fault::of_row(self.next_line, Cause::UnclosedQuote);
        let (cell, end) = if text.get(blanks) == Some(&b'"') {
            let Some(length) = quoted_length(&text[blanks + 1..]) else {
                let is_long = text.len() < all.len() && line_ends(text) == 0;
                return Err(if is_long { Limit::CellBytes.at(Some(self.line)) } else { unclosed.into() });
            };
            let (inner, after) = (&all[blanks + 1..][..length], blanks + length + 2);
            let (end, line_ends) = (end_from(after), line_ends(inner.as_bytes()));
            self.next_line += line_ends;
            match (text[after..end].iter().all(|byte| *byte <= b' '), line_ends) {
                (true, _) => (unquoted(inner), end),
                // The quotes are part of the text, as in `"Star" Bank`.
                (false, 0) => (Cow::Borrowed(&all[..end]), end),
                (false, _) => return Err(unclosed.into()),
            }
        } else {
            let end = end_from(blanks);
            (Cow::Borrowed(&all[..end]), end)
        };
        if cell.len() > MAX_CELL_BYTES || end == text.len() && end < all.len() {
            return Err(Limit::CellBytes.at(Some(self.line)));
        }
        self.rest = &all[end..];
        Ok(cell)
    }

    fn bytes_at(&self, at: u32) -> &[u8] {
        match value_at(&self.cells, at) {
            Some(Value::Text(text)) => text.as_bytes(),
            _ => &[],
        }
    }

    /// Whether this cell and the next may be one amount whose comma has no quotes: `12,50`, `1,200.50`, `1.200,50`.
    fn splits_amount(&self, at: u32) -> bool {
        let (left, right) = (self.bytes_at(at), self.bytes_at(at + 1).trim_ascii_end());
        let joined = [left.trim_ascii_start(), b",", right].concat();
        self.separator == b','
            && right.first().is_some_and(u8::is_ascii_digit)
            && right.iter().take_while(|byte| byte.is_ascii_digit()).count() <= 4
            && str::from_utf8(&joined).is_ok_and(|joined| Amount::parse(joined).is_some())
    }

    /// Whether a line inside quotes is a whole row with an amount. Two stray quotes, rows apart, look like that.
    fn swallows_row(&self, amount_at: u32, last_used: u32) -> bool {
        self.cells.iter().any(|cell| {
            self.bytes_at(cell.at).split(|byte| matches!(byte, b'\n' | b'\r')).skip(1).any(|line| {
                let mut cells = line.split(|byte| *byte == self.separator);
                let amount = || {
                    str::from_utf8(line.split(|byte| *byte == self.separator).nth(amount_at as usize)?).ok()
                };
                cells.nth(last_used.max(cell.at) as usize).is_some()
                    && amount().is_some_and(|text| Amount::parse(text.trim()).is_some())
            })
        })
    }
}

/// The number of bytes before the closing quote.
fn quoted_length(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        at += text[at..].iter().position(|byte| *byte == b'"')?;
        if text.get(at + 1) != Some(&b'"') {
            return Some(at);
        }
        at += 2;
    }
}

/// With one quote for each pair.
fn unquoted(inner: &str) -> Cow<'_, str> {
    if inner.contains('"') { inner.replace("\"\"", "\"").into() } else { inner.into() }
}
