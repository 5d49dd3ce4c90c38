//! The rows of a table as payments. One malformed row refuses them all.

use std::collections::BTreeMap;

use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::limits::{MAX_ACCOUNT_BYTES, MAX_REFERENCE_CHARS};

use super::column::{Column, Kind};
use super::error::{Cause, Fault, Faults, TableError};
use super::rows::{Row, Table};
use super::warning::Warning;
use crate::message::judge::is_uetr;

/// The columns of a file of payments.
pub const PAYMENT_COLUMNS: [Column; 8] = [
    Column::required("id", Kind::Reference),
    Column::required("date", Kind::Date),
    Column::required("from", Kind::Name),
    Column::required("to", Kind::Name),
    Column::required("amount", Kind::Amount),
    Column::required("currency", Kind::Currency),
    Column::optional("end_to_end_id", Kind::Reference),
    Column::optional("uetr", Kind::Uetr),
];
const ID: usize = 0;
const DATE: usize = 1;
const FROM: usize = 2;
const TO: usize = 3;
const AMOUNT: usize = 4;
const CURRENCY: usize = 5;
const END_TO_END_ID: usize = 6;
const UETR: usize = 7;

/// Totals are compared with so many decimals, because a spreadsheet's sum may be wrong in its last digits.
const TOTAL_DIGITS: u8 = 16;
/// Less than half of the smallest minor unit, in units of [`TOTAL_DIGITS`].
const TOTAL_TOLERANCE: u128 = 4 * 10_u128.pow(11);

/// One row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Payment<'a> {
    /// Where it begins, from 1. In a workbook, the row's number.
    pub line: u32,
    /// At most 35 printable characters.
    pub id: &'a str,
    /// The settlement date.
    pub date: BusinessDate,
    /// The date as it is written. That of an instant may be another than its date in the zone.
    pub written_date: BusinessDate,
    /// The paying bank: a plain name of at most 64 bytes.
    pub from: &'a str,
    /// The receiving bank.
    pub to: &'a str,
    /// In minor units, and positive.
    pub amount: i64,
    /// With the digits by which the amount was read.
    pub currency: CurrencySpec,
    /// At most 35 printable characters.
    pub end_to_end_id: Option<&'a str>,
    /// A UUIDv4 in lower case.
    pub uetr: Option<&'a str>,
}

/// The payments of a file, all of them well-formed. They are packed: iterate as often as needed, instead of collecting them.
#[derive(Debug, Clone)]
pub struct Payments {
    table: Table,
    currencies: Vec<CurrencySpec>,
    count: usize,
}

impl Payments {
    /// Checks every row. `faults` are those of the rows that the table lacks.
    pub(super) fn check(
        table: Table,
        mut faults: Faults,
        currencies: &[CurrencySpec],
    ) -> Result<Self, TableError> {
        let (mut count, mut sums) = (0, Sums::default());
        for row in table.rows_and_totals() {
            // A row with nothing but an amount is a total if it is the sum, and else a malformed payment.
            let is_bare =
                [ID, DATE, FROM, TO, END_TO_END_ID, UETR].iter().all(|column| row.cells[*column].is_empty());
            if row.is_named_total() || is_bare && row.text(ID).is_empty() {
                match sums.check(&row) {
                    Ok(true) => continue,
                    // The sum lacks the malformed rows.
                    _ if row.is_named_total() && !faults.is_empty() => continue,
                    Ok(false) if row.is_named_total() && row.cells[AMOUNT].is_empty() => continue,
                    Ok(false) if row.is_named_total() => faults.add(row.fault(AMOUNT, Cause::WrongTotal)),
                    Err(fault) if row.is_named_total() => faults.add(fault),
                    _ => faults.add(row.fault(ID, Cause::Empty)),
                }
                continue;
            }
            match payment(&row, currencies) {
                Ok(payment) => {
                    sums.add(&payment);
                    count += 1;
                }
                Err(fault) => faults.add(fault),
            }
        }
        faults.into_result().map(|()| Self { table, currencies: currencies.to_vec(), count })
    }

    /// The number of payments.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether the file has only a header.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// What a user must know of the file.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        let table = &self.table;
        let hidden =
            self.iter().take_while(|_| !table.hidden.is_empty()).filter(|one| table.is_hidden(one.line));
        let mut warnings = table.warnings_with(Warning::of_hidden(
            hidden.map(|one| (one.line, Some((one.currency, one.amount.into())))),
        ));
        // A total that is cut short does not fit the rows above it.
        let is_payment = |line: &u32| table.lines.last() == Some(line) && table.totals.last() != Some(line);
        warnings.extend(table.unended.filter(is_payment).map(Warning::NoLineEnd));
        warnings
    }

    /// Whether one of the [other cells](Self::others) has a formula whose result may be old.
    #[must_use]
    pub fn has_stale_others(&self) -> bool {
        self.table.has_stale_others
    }

    /// The cells of a line that no payment needs, as a JSON object by their headers. Empty: there are none, or they were not kept.
    #[must_use]
    pub fn others(&self, line: u32) -> &str {
        self.table.others.as_ref().map_or("", |others| others.of(line))
    }

    /// The headers that [`Payments::others`] may have, from left to right.
    pub fn other_headers(&self) -> impl Iterator<Item = &str> {
        self.table.others.iter().flat_map(|others| others.headers())
    }

    /// The payments in the file's order.
    pub fn iter(&self) -> impl Iterator<Item = Payment<'_>> + Send {
        // After the check, only a total is no payment.
        self.table.rows().filter_map(|row| payment(&row, &self.currencies).ok())
    }
}

fn payment<'a>(row: &Row<'a>, currencies: &[CurrencySpec]) -> Result<Payment<'a>, Fault> {
    let empty = |column| row.fault(column, Cause::Empty);
    let reference = |column| match row.text(column) {
        text if text.chars().count() > MAX_REFERENCE_CHARS => {
            Err(row.fault(column, Cause::TooLong(MAX_REFERENCE_CHARS, "characters")))
        }
        text => Ok(Some(text).filter(|text| !text.is_empty())),
    };
    let bank = |column| match row.text(column) {
        "" => Err(empty(column)),
        name if name.len() > MAX_ACCOUNT_BYTES => {
            Err(row.fault(column, Cause::TooLong(MAX_ACCOUNT_BYTES, "bytes")))
        }
        name => Ok(name),
    };
    let id = reference(ID)?.ok_or_else(|| empty(ID))?;
    let (date, written_date) = row.dates(DATE)?.ok_or_else(|| empty(DATE))?;
    let (from, to) = (bank(FROM)?, bank(TO)?);
    let currency = row.currency(CURRENCY, currencies)?.ok_or_else(|| empty(CURRENCY))?;
    let amount = match row.amount(AMOUNT, currency.digits)?.ok_or_else(|| empty(AMOUNT))? {
        ..=0 => return Err(row.fault(AMOUNT, Cause::NotPositive)),
        amount => i64::try_from(amount).map_err(|_| row.fault(AMOUNT, Cause::TooLarge))?,
    };
    let uetr = match row.text(UETR) {
        "" => None,
        uetr if is_uetr(uetr) => Some(uetr),
        _ => return Err(row.fault(UETR, Cause::NotUetr)),
    };
    Ok(Payment {
        line: row.line(),
        id,
        date,
        written_date,
        from,
        to,
        amount,
        currency,
        end_to_end_id: reference(END_TO_END_ID)?,
        uetr,
    })
}

/// What a totals row may say, in units of [`TOTAL_DIGITS`].
#[derive(Debug, Default)]
struct Sums {
    all: i128,
    at_last_total: i128,
    by_currency: BTreeMap<[u8; 3], i128>,
}

impl Sums {
    fn add(&mut self, payment: &Payment<'_>) {
        let scale = 10_i128.pow(TOTAL_DIGITS.saturating_sub(payment.currency.digits).into());
        for sum in [&mut self.all, self.by_currency.entry(payment.currency.code).or_default()] {
            *sum = sum.saturating_add(i128::from(payment.amount) * scale);
        }
    }

    /// Whether the row's amount is the sum of all rows above, of those in one currency, or of those since the last total.
    fn check(&mut self, row: &Row<'_>) -> Result<bool, Fault> {
        let since = self.all - std::mem::replace(&mut self.at_last_total, self.all);
        let Some(total) = row.amount(AMOUNT, TOTAL_DIGITS)? else { return Ok(false) };
        Ok([self.all, since]
            .iter()
            .chain(self.by_currency.values())
            .any(|sum| sum.abs_diff(total) <= TOTAL_TOLERANCE))
    }
}
