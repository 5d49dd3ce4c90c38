//! Makes a table of the rows below a header, for CSV and xlsx alike: tells data from empty rows, notes, repeated headers and totals,
//! and learns the order of dates and the decimal mark.
//!
//! Invariant: a row is left out only if it has no data in a used column, or repeats the header. All others are kept or are faults.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tercet_proto::limits::MAX_CURRENCY_DIGITS;

use super::amount::Amount;
use super::cell::{Cell, Value};
use super::column::Kind;
use super::date::Orders;
use super::error::{Cause, Fault, Faults};
use super::header::{Header, Wanted, folded};
use super::options::Options;
use super::others::{OTHERS, Others};
use super::parts::Layout;
use super::probe::Probe;
use super::rows::{CELL_END, Table};
use super::warning::Warning;

/// What a totals row calls itself, folded.
const TOTAL_WORDS: [&str; 16] = [
    "total",
    "totals",
    "subtotal",
    "grandtotal",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "zwischensumme",
    "ergebnis",
    "gesamtergebnis",
    "celkem",
    "合计",
    "总计",
    "小计",
    "汇总",
];

/// A note beside the table has at most so many cells. More may be a row that has slipped out of the columns.
const NOTE_CELLS: usize = 2;
/// A second table beside the first has at least so many columns.
const TABLE_CELLS: usize = 5;
/// The banks of so many rows serve to recognise payments elsewhere.
const SAMPLE_ROWS: usize = 10_000;

#[derive(Debug)]
pub(super) struct Builder {
    header: Header,
    table: Table,
    faults: Faults,
    /// The columns of the table: the used ones, and their neighbours up to one without a header.
    extent: RangeInclusive<u32>,
    /// Judges the cells outside of them.
    beside: Probe,
    /// The positions that have a cell which is not read. None: nobody will ask.
    unread: Option<BTreeSet<u32>>,
    has_formula_text: bool,
}

impl Builder {
    pub(super) fn new(wanted: &[Wanted], header: Header, options: &Options) -> Self {
        let table = Table {
            wanted: wanted.to_vec(),
            present: (0..wanted.len()).filter(|column| header.places[*column].is_some()).collect(),
            cells: String::new(),
            lines: Vec::new(),
            totals: Vec::new(),
            orders: Orders::new(options.date_order),
            zone: options.zone.clone(),
            mark: options.decimal_mark,
            hidden: Vec::new(),
            unended: None,
            warnings: Vec::new(),
            titles: Vec::new(),
            unread_columns: Vec::new(),
            title_figures: Vec::new(),
            has_stale_others: false,
            others: wanted.iter().any(|one| one.column == OTHERS).then(|| Others::new(&header)),
        };
        let (extent, mut beside) = (extent(&header), Probe::default());
        let outside = header.titles.iter().filter(|(at, _)| !extent.contains(at));
        beside.take_titles(&outside.map(|(_, title)| title.clone()).collect::<Vec<_>>());
        let unread = wanted.iter().any(|one| one.column.is_extra).then(BTreeSet::new);
        Self { header, table, faults: Faults::default(), extent, beside, unread, has_formula_text: false }
    }

    pub(super) fn header_line(&self) -> u32 {
        self.header.line
    }

    /// Whether it has met a row other than a total, be it malformed.
    pub(super) fn has_rows(&self) -> bool {
        !self.table.is_empty() || !self.faults.is_empty()
    }

    /// What recognises rows like those so far.
    pub(super) fn probe(&self) -> Probe {
        let used = || {
            let places = self.header.places.iter().zip(&self.table.wanted);
            places
                .filter_map(|(place, one)| Some((place.as_ref()?, one.column)))
                .filter(|(_, one)| !one.is_extra)
        };
        let filled = used().filter(|(_, one)| one.required || one.kind == Kind::Name);
        let names = |column: &&usize| self.table.wanted[**column].column.kind == Kind::Name;
        let rows = self.table.rows().take(SAMPLE_ROWS);
        let banks =
            rows.flat_map(|row| self.table.present.iter().filter(names).map(move |column| row.text(*column)));
        Probe::new(
            filled.map(|((at, _), one)| (*at, one.kind)).collect(),
            used().map(|((_, header), _)| header.clone()).collect(),
            banks.map(str::to_owned).collect(),
        )
    }

    /// Takes a row above the header.
    pub(super) fn push_title(&mut self, probe: &mut Probe, line: u32, cells: &[Cell<'_>]) {
        let has_figure =
            |cell: &Cell<'_>| cell.value.shown().contains(|letter: char| letter.is_ascii_digit());
        if probe.is_payment(cells) {
            self.refuse(line, Cause::AboveHeader);
        } else if cells.iter().any(has_figure) && !self.table.title_figures.contains(&line) {
            self.table.title_figures.push(line);
        }
    }

    /// The file ends within this line.
    pub(super) fn end_within(&mut self, line: u32) {
        self.table.unended = Some(line);
    }

    pub(super) fn warn(&mut self, warning: Warning) {
        self.table.warnings.push(warning);
    }

    /// Takes the lines and positions of the cells that may have old results. Returns whether a used column has one. A total does not
    /// count, because it is only compared with its rows.
    pub(super) fn take_stale(&mut self, cells: &[(u32, u32)]) -> bool {
        let Table { lines, totals, has_stale_others, .. } = &mut self.table;
        let mut in_rows = cells
            .iter()
            .filter(|(line, _)| lines.binary_search(line).is_ok() && totals.binary_search(line).is_err());
        let is_used = |(_, at): &(u32, u32)| self.header.places.iter().flatten().any(|place| place.0 == *at);
        *has_stale_others = !in_rows.clone().all(is_used);
        in_rows.any(is_used)
    }

    /// Takes what the sheet does not show.
    pub(super) fn hide(&mut self, layout: Layout) {
        let is_hidden =
            |(at, _): &(u32, String)| layout.hidden_columns.iter().any(|range| range.contains(at));
        let places = self.header.places.iter().zip(&self.table.wanted);
        let hidden = places.filter(|(place, _)| place.as_ref().is_some_and(is_hidden));
        let names: Vec<_> = hidden.map(|(_, one)| one.column.name).collect();
        if !names.is_empty() {
            self.warn(Warning::HiddenColumns(names));
        }
        self.table.hidden = layout.hidden_rows;
    }

    /// Makes room for the cells of so many bytes of CSV. Unused room takes no memory, while growing would hold the cells twice.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.table.cells.reserve(bytes);
    }

    /// The position and the kind of each used column that can refuse a row.
    pub(super) fn used(&self) -> impl Iterator<Item = (u32, Kind)> {
        let places = self.header.places.iter().zip(&self.table.wanted);
        let places = places.filter(|(_, one)| !one.column.is_extra);
        places.filter_map(|(place, one)| Some((place.as_ref()?.0, one.column.kind)))
    }

    pub(super) fn refuse(&mut self, line: u32, cause: Cause) {
        self.faults.add(Fault::of_row(line, cause));
    }

    /// Takes a row's cells that are not empty, from left to right.
    pub(super) fn push(&mut self, line: u32, cells: &[Cell<'_>]) {
        if cells.is_empty() || self.is_header(cells) {
            return;
        }
        self.look_aside(line, cells);
        let (start, is_total) = (self.table.cells.len(), self.is_total(cells));
        for &column in &self.table.present {
            let (Some((at, _)), wanted) = (&self.header.places[column], self.table.wanted[column].column)
            else {
                continue;
            };
            let value = value_at(cells, *at).filter(|value| {
                !is_total
                    || matches!(wanted.kind, Kind::Amount | Kind::Currency)
                        && !matches!(value, Value::Uncalculated)
            });
            if let Some(value) = value
                && let Err(cause) = value.clean_into(wanted.kind, &mut self.table.cells)
            {
                if let Some(unread) = self.unread.as_mut().filter(|_| wanted.is_extra) {
                    unread.insert(*at);
                } else {
                    self.table.cells.truncate(start);
                    return self.faults.add(Fault { line, column: wanted.name, text: value.shown(), cause });
                }
            }
            if !self.has_formula_text && !wanted.is_extra && value.is_some_and(Value::is_formula_text) {
                self.has_formula_text = true;
                self.table.warnings.push(Warning::FormulaText { line, column: wanted.name });
            }
            self.table.cells.push(CELL_END);
        }
        if self.table.cells.len() - start == self.table.present.len() && (is_total || is_note(cells)) {
            return self.table.cells.truncate(start);
        }
        self.table.lines.push(line);
        self.table.others.iter_mut().for_each(|others| others.push(line, cells));
        if self.table.others.take_if(|others| others.is_too_long()).is_some() {
            self.refuse(line, Cause::LongHeaders);
        }
        self.table.totals.extend(is_total.then_some(line));
        for (text, &column) in self.table.cells[start..].split(CELL_END).zip(&self.table.present) {
            match self.table.wanted[column].column.kind {
                Kind::Date => self.table.orders.learn(text),
                Kind::Amount if self.table.mark.is_none() => {
                    self.table.mark = Amount::parse(text).and_then(Amount::shown_mark);
                }
                _ => {}
            }
        }
    }

    /// Looks at the cells of a row that are in no used column.
    fn look_aside(&mut self, line: u32, cells: &[Cell<'_>]) {
        if let Some(unread) = &mut self.unread {
            let is_used = |at: u32| self.header.places.iter().flatten().any(|place| place.0 == at);
            for cell in cells.iter().filter(|cell| !is_used(cell.at)) {
                if !unread.contains(&cell.at) && !cell.value.shown().is_empty() {
                    unread.insert(cell.at);
                }
            }
        }
        let outside = || cells.iter().filter(|cell| !self.extent.contains(&cell.at));
        if outside().count() >= TABLE_CELLS && self.beside.is_payment(&outside().cloned().collect::<Vec<_>>())
        {
            self.refuse(line, Cause::BesideTable);
        }
    }

    /// Whether the row repeats the header, as at the top of each page or where two files were joined.
    fn is_header(&self, cells: &[Cell<'_>]) -> bool {
        let places =
            || self.header.places.iter().flatten().map(|(at, header)| (value_at(cells, *at), header));
        // A date or an amount tells nearly every row, without folding anything.
        let is_figure = |(value, header): (Option<&Value<'_>>, &String)| match value {
            _ if header.starts_with(|letter: char| letter.is_ascii_digit()) => false,
            Some(Value::Text(text)) => text.starts_with(|letter: char| letter.is_ascii_digit()),
            value => matches!(value, Some(Value::Number { .. } | Value::Date(..))),
        };
        !places().any(is_figure)
            && places().all(|(value, header)| {
                value.map_or(header.is_empty(), |value| folded(&value.text()) == *header)
            })
    }

    /// Whether the row begins with a word such as "Total", and has neither a date nor a name, nor all that a row needs.
    fn is_total(&self, cells: &[Cell<'_>]) -> bool {
        let Some((label, others)) = cells.split_first() else { return false };
        let mut lacks = false;
        for (place, one) in
            self.header.places.iter().zip(&self.table.wanted).filter(|(_, one)| !one.column.is_extra)
        {
            let is_filled = place.as_ref().map(|(at, _)| value_at(others, *at).is_some());
            match (one.column.kind, is_filled) {
                (Kind::Text | Kind::Name | Kind::Date, Some(true)) => return false,
                (Kind::Text | Kind::Name | Kind::Date | Kind::Reference, Some(false)) => {
                    lacks |= one.column.required && one.value.is_none();
                }
                _ => {}
            }
        }
        lacks && TOTAL_WORDS.contains(&folded(&label.value.text()).as_str())
    }

    /// The table, and the faults of the rows that it lacks or that contradict `--set`.
    pub(super) fn finish(mut self) -> (Table, Faults) {
        let mut table = self.table;
        let title = |at: u32| {
            let titles = &self.header.titles;
            let found = titles.binary_search_by_key(&at, |title| title.0);
            found.map_or_else(|_| format!("#{}", at + 1), |found| titles[found].1.clone())
        };
        table.titles = self.header.places.iter().map(|place| Some(title(place.as_ref()?.0))).collect();
        table.unread_columns = self.unread.into_iter().flatten().map(title).collect();
        let digits = u8::try_from(MAX_CURRENCY_DIGITS).unwrap_or(u8::MAX);
        for &column in &table.present {
            let Wanted { column: wanted, value: Some(value), .. } = &table.wanted[column] else { continue };
            for row in table.rows() {
                let mut as_set = row;
                as_set.cells[column] = value;
                let differs = match wanted.kind {
                    Kind::Date => row.date(column).is_ok_and(|date| as_set.date(column) != Ok(date)),
                    Kind::Amount => {
                        row.amount(column, digits).is_ok_and(|sum| as_set.amount(column, digits) != Ok(sum))
                    }
                    _ => row.text(column) != value,
                };
                if differs {
                    self.faults.add(row.fault(column, Cause::NotAsSet));
                }
            }
        }
        (table, self.faults)
    }
}

fn extent(header: &Header) -> RangeInclusive<u32> {
    let used = || header.places.iter().flatten().map(|(at, _)| *at);
    let has_title = |at: &u32| header.titles.binary_search_by_key(at, |title| title.0).is_ok();
    let (first, last) = (used().min().unwrap_or(0), used().max().unwrap_or(0));
    let before = (0..first).rev().take_while(has_title).last();
    let after = (last.saturating_add(1)..u32::MAX).take_while(has_title).last();
    before.unwrap_or(first)..=after.unwrap_or(last)
}

pub(super) fn value_at<'c, 'a>(cells: &'c [Cell<'a>], at: u32) -> Option<&'c Value<'a>> {
    // Without empty cells before it, a cell is at its position.
    let direct = cells.get(at as usize).filter(|cell| cell.at == at);
    direct
        .or_else(|| cells.get(cells.binary_search_by_key(&at, |cell| cell.at).ok()?))
        .map(|cell| &cell.value)
}

/// Whether a row without used cells is blank or a remark. One with another separator has all its data in the first cell.
fn is_note(cells: &[Cell<'_>]) -> bool {
    let texts: Vec<_> = cells
        .iter()
        .filter_map(|cell| match cell.value {
            Value::Uncalculated => Some("=".to_owned()),
            ref value => Some(value.shown()).filter(|text| !text.is_empty()),
        })
        .take(NOTE_CELLS + 1)
        .collect();
    let has_cells = |text: &String| text.matches([',', ';', '\t', '|']).count() >= NOTE_CELLS;
    texts.len() <= NOTE_CELLS && !(cells[0].at == 0 && texts.first().is_some_and(has_cells))
}
