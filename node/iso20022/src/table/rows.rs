//! The used cells of a file, packed into one text, and their values by the conventions that the whole file shows.
//!
//! A row is parsed each time that it is asked for. So a table takes little more memory than its used cells take in the file.

use tercet_calendar::Zone;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};

use super::amount::{Amount, EXACT};
use super::column::{Kind, MAX_USED_COLUMNS};
use super::date::{Orders, instant};
use super::error::{Cause, Fault};
use super::header::Wanted;
use super::options::DecimalMark;
use super::others::Others;
use super::warning::Warning;

/// Ends each cell of [`Table::cells`].
pub(super) const CELL_END: char = '\0';

/// The rows of a file below its header. Columns are addressed by their index in the list that was asked for.
#[derive(Debug, Clone)]
pub struct Table {
    pub(super) wanted: Vec<Wanted>,
    /// The indices of the columns that the file has.
    pub(super) present: Vec<usize>,
    /// Row by row, the clean text of each present column.
    pub(super) cells: String,
    pub(super) lines: Vec<u32>,
    /// The lines of the rows that call themselves a total, ascending.
    pub(super) totals: Vec<u32>,
    pub(super) orders: Orders,
    pub(super) zone: Option<Zone>,
    pub(super) mark: Option<DecimalMark>,
    /// The lines that the sheet does not show, ascending.
    pub(super) hidden: Vec<u32>,
    /// The line of a CSV file's last row, if the file ends within that line.
    pub(super) unended: Option<u32>,
    /// All but the one of hidden rows.
    pub(super) warnings: Vec<Warning>,
    /// For each column that was asked for, what the file calls it.
    pub(super) titles: Vec<Option<String>>,
    pub(super) unread_columns: Vec<String>,
    pub(super) title_figures: Vec<u32>,
    /// Whether a column that was not asked for has a formula whose result may be old.
    pub(super) has_stale_others: bool,
    /// None: nobody has asked for them.
    pub(super) others: Option<Others>,
}

impl Table {
    /// Whether the file has this column, or `--set` supplies it.
    #[must_use]
    pub fn has(&self, column: usize) -> bool {
        self.present.contains(&column) || self.wanted.get(column).is_some_and(|one| one.value.is_some())
    }

    /// The number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.lines.len() - self.totals.len()
    }

    /// Whether there is only a header.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The rows, without empty ones, repeated headers and those that call themselves a total.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> + Send {
        self.rows_and_totals().filter(|row| !row.is_named_total())
    }

    /// What a user must know of the file.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        let columns = |kind| (0..self.wanted.len()).filter(move |at| self.wanted[*at].column.kind == kind);
        let amount = |row: &Row<'_>| {
            let currency = row.currency(columns(Kind::Currency).next()?, &[]).ok()??;
            let required = columns(Kind::Amount).filter(|at| self.wanted[*at].column.required);
            let amounts = required.filter_map(|at| row.amount(at, currency.digits).ok()?);
            Some((currency, amounts.fold(0, i128::saturating_add)))
        };
        let hidden =
            self.rows().take_while(|_| !self.hidden.is_empty()).filter(|row| self.is_hidden(row.line));
        self.warnings_with(Warning::of_hidden(hidden.map(|row| (row.line, amount(&row)))))
    }

    /// What the file calls a column, or else its name.
    #[must_use]
    pub fn title(&self, column: usize) -> &str {
        let name = || self.wanted.get(column).map_or("", |one| one.column.name);
        self.titles.get(column).and_then(Option::as_deref).unwrap_or_else(name)
    }

    /// The headers, or else the positions, of the columns with a cell that is not read. It is empty unless an extra column was asked for.
    #[must_use]
    pub fn unread_columns(&self) -> &[String] {
        &self.unread_columns
    }

    /// The lines above the header that have a figure, such as a balance or an account's number.
    #[must_use]
    pub fn title_figures(&self) -> &[u32] {
        &self.title_figures
    }

    pub(super) fn warnings_with(&self, hidden: Option<Warning>) -> Vec<Warning> {
        self.warnings.iter().cloned().chain(hidden).collect()
    }

    pub(super) fn is_hidden(&self, line: u32) -> bool {
        self.hidden.binary_search(&line).is_ok()
    }

    /// The rows, with those that call themselves a total. Of these, only amounts and currencies are kept.
    pub fn rows_and_totals(&self) -> impl Iterator<Item = Row<'_>> + Send {
        let mut texts = self.cells.split(CELL_END);
        self.lines.iter().map(move |&line| {
            let mut cells = [""; MAX_USED_COLUMNS];
            for &column in &self.present {
                cells[column] = texts.next().unwrap_or_default();
            }
            Row { table: self, line, cells }
        })
    }
}

/// The code of a currency that a Chinese bank calls by its name. Any other text stays.
pub(super) fn currency_code(text: &str) -> &str {
    match text {
        "人民币" | "人民币元" => "CNY",
        "美元" => "USD",
        "欧元" => "EUR",
        "港币" | "港元" => "HKD",
        "日元" => "JPY",
        "英镑" => "GBP",
        code => code,
    }
}

/// A row of a [`Table`].
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    table: &'a Table,
    line: u32,
    /// As the file has them, without the values of `--set`.
    pub(super) cells: [&'a str; MAX_USED_COLUMNS],
}

impl<'a> Row<'a> {
    /// The line on which it begins, from 1. In a workbook, the row's number.
    #[must_use]
    pub fn line(&self) -> u32 {
        self.line
    }

    /// The cell without padding, and without the apostrophe that guards a formula. Empty if there is none.
    #[must_use]
    pub fn text(&self, column: usize) -> &'a str {
        self.stored(column).trim_start_matches(EXACT)
    }

    /// The cell as a date. None: it is empty.
    ///
    /// # Errors
    /// It is no date, or the file leaves open which.
    pub fn date(&self, column: usize) -> Result<Option<BusinessDate>, Fault> {
        Ok(self.dates(column)?.map(|(date, _)| date))
    }

    /// The cell's business date, and the date that it is written with.
    pub(super) fn dates(&self, column: usize) -> Result<Option<(BusinessDate, BusinessDate)>, Fault> {
        self.parsed(column, |text| {
            let written = self.table.orders.parse(text)?;
            let Some(instant) = instant(text, written)? else { return Ok((written, written)) };
            let zone = self.table.zone.as_ref().ok_or(Cause::NoZone)?;
            Ok((zone.date_at(instant).ok_or(Cause::NotDate)?, written))
        })
    }

    /// The cell in minor units of a currency with so many digits, with its sign. None: it is empty.
    ///
    /// # Errors
    /// It is no amount of the row's currency, or the file leaves open which.
    pub fn amount(&self, column: usize, digits: u8) -> Result<Option<i128>, Fault> {
        let currency = self.table.wanted.iter().position(|one| one.column.kind == Kind::Currency);
        self.parsed(column, |text| {
            let amount = Amount::parse(text).ok_or(Cause::NotAmount)?;
            amount.check_unit(currency.map_or("", |currency| currency_code(self.text(currency))))?;
            amount.minor_units(self.table.mark, digits)
        })
    }

    /// Like [`Row::amount`] for a weight, and whether it is followed by a percent sign.
    ///
    /// # Errors
    /// It is no number, or the file leaves open which.
    pub fn weight(&self, column: usize, digits: u8) -> Result<Option<(i128, bool)>, Fault> {
        self.parsed(column, |text| {
            let amount = Amount::parse(text).ok_or(Cause::NotAmount)?;
            if !amount.is_percentage() {
                amount.check_unit("").or(Err(Cause::NotAmount))?;
            }
            Ok((amount.minor_units(self.table.mark, digits)?, amount.is_percentage()))
        })
    }

    /// The cell as one of the `known` currencies, or else of ISO 4217. None: it is empty.
    ///
    /// # Errors
    /// It is neither.
    pub fn currency(&self, column: usize, known: &[CurrencySpec]) -> Result<Option<CurrencySpec>, Fault> {
        self.parsed(column, |code| {
            let code = currency_code(code);
            let known = known.iter().find(|known| known.code == code.as_bytes()).copied();
            known.or_else(|| CurrencySpec::of_iso(code)).ok_or(Cause::NotCurrency)
        })
    }

    /// A fault of this cell.
    #[must_use]
    pub fn fault(&self, column: usize, cause: Cause) -> Fault {
        let name = self.table.wanted.get(column).map_or("", |one| one.column.name);
        Fault { line: self.line, column: name, text: self.text(column).to_owned(), cause }
    }

    /// Whether it begins with a word such as "Total".
    #[must_use]
    pub fn is_named_total(&self) -> bool {
        self.table.totals.binary_search(&self.line).is_ok()
    }

    fn stored(&self, column: usize) -> &'a str {
        match self.cells.get(column) {
            Some(&"") | None => {
                self.table.wanted.get(column).and_then(|one| one.value.as_deref()).unwrap_or_default()
            }
            Some(text) => text,
        }
    }

    fn parsed<T>(
        &self,
        column: usize,
        parse: impl FnOnce(&str) -> Result<T, Cause>,
    ) -> Result<Option<T>, Fault> {
        match self.stored(column) {
            "" => Ok(None),
            text => parse(text).map(Some).map_err(|cause| self.fault(column, cause)),
        }
    }
}
