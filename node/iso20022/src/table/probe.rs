//! Tells whether a row that is not below the header is a payment: on another sheet, above the header, or beside the table.
//!
//! Invariant: nothing is booked by this judgement. It only decides whether the user is asked.

use std::collections::HashSet;

use tercet_interbank::is_bic;
use tercet_proto::canonical::CurrencySpec;

use super::amount::Amount;
use super::cell::{self, Cell, Value};
use super::column::Kind;
use super::date::{DAY_NUMBERS, Orders};
use super::error::Cause;
use super::header::folded;
use super::rows::currency_code;

/// What sums and lists of banks are headed with. A word in Latin letters counts only as a whole.
const REPORT_WORDS: &str = "total totals subtotal sum summary pivot count net balance position positions limit cap average rate \
                            summe gesamt anzahl saldo 合计 总计 小计 汇总 统计 总额 总金额 笔数 净额 余额 头寸 限额 求和 汇率";
/// What the column is headed with that tells one payment from another.
const ID_WORDS: &str = "id txid uetr ref reference referenz 编号 流水号 单号 参考号";

/// So many columns in their places leave no doubt.
const SURE_COLUMNS: usize = 6;

/// What a cell looks like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    Bank,
    Date,
    Number,
    /// A number that may be a date without its format.
    DayNumber,
    Currency,
    /// Such as `Total` or `Date:`.
    Label,
    Text,
    /// An error, or a formula without a result.
    Unknown,
}

/// What the last row of titles says of the rows below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Caption {
    #[default]
    Other,
    /// Nearly the header.
    Payments,
    Report,
}

/// Judges rows in their order, by what the table that is read looks like.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// The table's columns that each row fills.
    places: Vec<(u32, Kind)>,
    /// The folded headers of its used columns.
    headers: Vec<String>,
    banks: HashSet<String>,
    caption: Caption,
    is_report_sheet: bool,
}

impl Probe {
    pub(super) fn new(places: Vec<(u32, Kind)>, headers: Vec<String>, banks: HashSet<String>) -> Self {
        Self { places, headers, banks, ..Self::default() }
    }

    /// Forgets the rows so far.
    pub(super) fn begin(&mut self, sheet: &str) {
        (self.caption, self.is_report_sheet) = (Caption::Other, has_word(sheet, REPORT_WORDS));
    }

    /// Takes a row without figures for the titles of what follows.
    pub(super) fn take_titles(&mut self, titles: &[String]) {
        let has = |words| titles.iter().any(|title| has_word(title, words));
        let titles: Vec<_> = titles.iter().map(|title| folded(title)).collect();
        let named = self.headers.iter().filter(|header| titles.contains(header)).count();
        self.caption = match (has(ID_WORDS), has(REPORT_WORDS)) {
            (false, true) => Caption::Report,
            (has_id, _) if named >= 3 && (has_id || named + 1 >= self.headers.len()) => Caption::Payments,
            _ => Caption::Other,
        };
    }

    pub(super) fn is_payment(&mut self, cells: &[Cell<'_>]) -> bool {
        if cells.len() < 2 {
            return false;
        }
        let looks: Vec<_> = cells.iter().map(|cell| (cell.at, self.look(&cell.value))).collect();
        let count = |wanted: &[Look]| looks.iter().filter(|(_, look)| wanted.contains(look)).count();
        let numbers = count(&[Look::Number, Look::DayNumber, Look::Unknown]);
        let (banks, texts) = (count(&[Look::Bank]), count(&[Look::Text]));
        let (has_date, has_currency) = (count(&[Look::Date]) > 0, count(&[Look::Currency]) > 0);
        if numbers == 0 && !has_date {
            self.take_titles(&cells.iter().map(|cell| cell.value.shown()).collect::<Vec<_>>());
        }
        if numbers == 0 || cells.len() < 3 {
            return false;
        }
        let is_in_place = count(&[Look::Unknown]) * 2 < cells.len() && self.is_in_place(&looks);
        if is_in_place && self.places.len() >= SURE_COLUMNS {
            return true;
        }
        let may_have_id = texts > 0 || numbers > 1;
        let is_report = self.caption == Caption::Report || self.is_report_sheet && !may_have_id;
        if is_report || count(&[Look::Label]) > 0 {
            return false;
        }
        is_in_place
            || self.caption == Caption::Payments
            || banks >= 2 && (has_date || has_currency && may_have_id)
            // Banks that have no BIC, and that the table does not name.
            || has_date && has_currency && numbers <= 2 && banks + texts + numbers >= 4
    }

    /// Whether the row could stand below the header.
    fn is_in_place(&self, looks: &[(u32, Look)]) -> bool {
        let look = |at: u32| looks.iter().find(|(place, _)| *place == at).map(|(_, look)| *look);
        let has_date = self.places.iter().any(|(_, kind)| *kind == Kind::Date);
        let fits = |&(at, kind): &(u32, Kind)| match (kind, look(at)) {
            (_, None | Some(Look::Label)) => false,
            (Kind::Reference, _) | (_, Some(Look::Unknown)) => true,
            (Kind::Name, Some(look)) => {
                look == Look::Bank || has_date && matches!(look, Look::Text | Look::Number)
            }
            (Kind::Date, Some(look)) => matches!(look, Look::Date | Look::DayNumber),
            (Kind::Amount, Some(look)) => matches!(look, Look::Number | Look::DayNumber),
            (_, Some(look)) => look == Look::Currency,
        };
        // Of a debit and a credit column, a row fills one.
        let is_amount = |place: &&(u32, Kind)| place.1 == Kind::Amount;
        self.places.iter().filter(is_amount).any(fits)
            && self.places.iter().filter(|place| !is_amount(place)).all(fits)
    }

    fn look(&self, value: &Value<'_>) -> Look {
        match value {
            Value::Date(..) => return Look::Date,
            Value::Error(_) | Value::Uncalculated => return Look::Unknown,
            _ => {}
        }
        let shown = value.shown();
        let text: String = cell::unwrap(&shown).chars().map(cell::narrow).collect();
        if self.banks.contains(cell::unwrap(&shown)) || is_bic(&text) {
            Look::Bank
        } else if matches!(value, Value::Number { value, .. } if DAY_NUMBERS.contains(value)) {
            Look::DayNumber
        } else if matches!(Orders::new(None).parse(&text), Ok(_) | Err(Cause::AmbiguousDate)) {
            Look::Date
        } else if Amount::parse(&text).is_some_and(|amount| amount.check_unit("").is_ok()) {
            Look::Number
        } else if CurrencySpec::of_iso(currency_code(&text.to_ascii_uppercase())).is_some() {
            Look::Currency
        } else if text.ends_with(':') || self.is_label(&folded(&text)) {
            Look::Label
        } else {
            Look::Text
        }
    }

    fn is_label(&self, folded: &str) -> bool {
        let is_balance = ["balance", "余额"].iter().any(|word| folded.ends_with(word));
        is_balance
            || REPORT_WORDS.split(' ').any(|word| word == folded)
            || self.headers.iter().any(|one| one == folded)
    }
}

fn has_word(title: &str, words: &str) -> bool {
    let title = title.to_lowercase();
    let is_part =
        |word: &str| title.split(|letter: char| !letter.is_ascii_alphabetic()).any(|part| part == word);
    words.split(' ').any(|word| if word.is_ascii() { is_part(word) } else { title.contains(word) })
}
