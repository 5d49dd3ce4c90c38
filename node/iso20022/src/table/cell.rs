//! A cell as CSV and xlsx deliver it, and the one text that all its spellings give.

use std::borrow::Cow;

use tercet_proto::text::is_hidden;
use tercet_proto::text::spelling::plain_form;

use super::column::Kind;
use super::error::Cause;
use super::{amount, date};

/// The largest cell of a file, used or not.
pub(super) const MAX_CELL_BYTES: usize = 1 << 20;
/// The most cells of a row: the columns of a spreadsheet.
pub(super) const MAX_CELLS: u32 = 16_384;
/// The most of them that are not empty.
pub(super) const MAX_FILLED_CELLS: usize = 1_024;
/// The largest used cell with its padding, and without. A workbook can name one long text in every row.
pub(super) const MAX_PADDED_BYTES: usize = 1024;
const MAX_TEXT_BYTES: usize = 255;

/// What spreadsheets write in place of a value, in English and German.
const ERROR_VALUES: [&str; 12] = [
    "#N/A", "#REF!", "#VALUE!", "#DIV/0!", "#NAME?", "#NUM!", "#NULL!", "#SPILL!", "#NV", "#BEZUG!",
    "#WERT!", "#ZAHL!",
];

/// A cell that is not empty.
#[derive(Debug, Clone)]
pub(super) struct Cell<'a> {
    /// Its column, from 0.
    pub(super) at: u32,
    pub(super) value: Value<'a>,
}

#[derive(Debug, Clone)]
pub(super) enum Value<'a> {
    /// In a CSV file, without its quotes.
    Text(Cow<'a, str>),
    /// `width`: its format fills it with zeros to so many digits.
    Number { value: f64, width: u8, epoch: date::Epoch, is_formula: bool },
    /// A number that is formatted as a date or a time.
    Date(f64, date::Epoch),
    /// Such as `#N/A`.
    Error(String),
    /// A formula that no spreadsheet has calculated.
    Uncalculated,
}

impl Value<'_> {
    /// The bytes of a text; 0 for other values.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            _ => 0,
        }
    }

    /// What it takes to look at the cell, in bytes of text.
    pub(super) fn weight(&self) -> usize {
        16 + self.len().min(MAX_PADDED_BYTES)
    }

    /// What the cell shows. Only the start of a long text.
    pub(super) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(&text[..text.floor_char_boundary(MAX_PADDED_BYTES)]),
            Self::Number { value, .. } | Self::Date(value, _) => significant(*value).into(),
            Self::Error(text) => Cow::Borrowed(&text[..text.floor_char_boundary(MAX_PADDED_BYTES)]),
            Self::Uncalculated => Cow::Borrowed(""),
        }
    }

    /// Whether it is a text such as `=UPPER(G2)`, without a guard.
    pub(super) fn is_formula_text(&self) -> bool {
        let Self::Text(text) = self else { return false };
        matches!(text.as_bytes(), [b'=', next, ..] if next.is_ascii_alphabetic() || *next == b'$')
    }

    /// The cell for a message.
    pub(super) fn shown(&self) -> String {
        trim(&self.text()).to_owned()
    }

    /// Appends the cell's text as a column of this kind keeps it. Dates and amounts are parsed later, when all of them are known.
    pub(super) fn clean_into(&self, kind: Kind, out: &mut String) -> Result<(), Cause> {
        if self.len() > MAX_PADDED_BYTES {
            return Err(Cause::TooLong(MAX_TEXT_BYTES, "bytes"));
        }
        match (self, kind) {
            (Self::Text(text), _) => clean_into(text, kind, out)?,
            (Self::Error(_), _) => return Err(Cause::ErrorValue),
            (Self::Uncalculated, _) => return Err(Cause::Uncalculated),
            (Self::Number { value, is_formula: true, .. }, Kind::Name) if *value == 0.0 => {
                return Err(Cause::ZeroResult);
            }
            (Self::Date(days, epoch), Kind::Date) => out.push_str(&epoch.date(*days)?.to_string()),
            (Self::Date(..), _) => return Err(Cause::UnexpectedDate),
            (Self::Number { value, epoch, .. }, Kind::Date) if date::DAY_NUMBERS.contains(value) => {
                out.push_str(&epoch.date(*value)?.to_string());
            }
            (Self::Number { value, .. }, Kind::Amount) if value.abs() >= 1e30 => return Err(Cause::TooLarge),
            (Self::Number { value, .. }, Kind::Amount) => {
                out.push(amount::EXACT);
                out.push_str(&significant(*value));
            }
            (Self::Number { value, .. }, _) if value.abs() >= 1e15 => return Err(Cause::LostDigits),
            (Self::Number { value, width, .. }, _) => {
                clean_into(
                    &format!("{:0>width$}", significant(*value), width = usize::from(*width)),
                    kind,
                    out,
                )?;
            }
        }
        Ok(())
    }
}

/// A number as a spreadsheet counts it: with 15 significant digits, so that 0.1 + 0.2 is 0.3.
fn significant(value: f64) -> String {
    // A float keeps any 15 digits, and is displayed with the fewest that give it.
    format!("{value:.14e}").parse().unwrap_or(value).to_string()
}

/// Without the blanks and invisible characters at its ends.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || is_hidden(letter))
}

/// Without what keeps a spreadsheet from calculating a text: `="007"`, `'007`, `'=1+1`.
pub(super) fn unwrap(text: &str) -> &str {
    let text = trim(text);
    let is_guarded = |rest: &&str| {
        rest.starts_with(['=', '+', '-', '@', '\t', '\r'])
            || !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit())
    };
    let guarded = text.strip_prefix('\'').filter(is_guarded);
    let formula = || text.strip_prefix("=\"")?.strip_suffix('"').filter(|inner| !inner.contains('"'));
    guarded.or_else(formula).map_or(text, trim)
}

/// ASCII for a full-width form, a typographic minus or an apostrophe.
pub(super) fn narrow(letter: char) -> char {
    match letter {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(letter) - 0xfee0).unwrap_or(letter),
        '\u{2212}' | '\u{2013}' => '-',
        '\u{2019}' => '\'',
        '\u{ffe5}' => '¥',
        other => other,
    }
}

pub(super) fn clean_into(text: &str, kind: Kind, out: &mut String) -> Result<(), Cause> {
    let text = unwrap(text);
    if text.len() > MAX_TEXT_BYTES {
        return Err(Cause::TooLong(MAX_TEXT_BYTES, "bytes"));
    }
    if text.chars().any(char::is_control) {
        return Err(Cause::Control);
    }
    if kind != Kind::Text
        && text.starts_with('#')
        && (ERROR_VALUES.contains(&text) || text.bytes().all(|byte| byte == b'#'))
    {
        return Err(Cause::ErrorValue);
    }
    let text = plain_form(text);
    match kind {
        // Different banks and ids would become one.
        Kind::Name | Kind::Reference if text.contains('\u{fffd}') || text.contains("??") => {
            return Err(Cause::LostCharacters);
        }
        Kind::Name | Kind::Reference if is_scientific(&text) => return Err(Cause::LostDigits),
        Kind::Text | Kind::Name | Kind::Reference => out.push_str(&text),
        Kind::Uetr => out.extend(text.chars().map(|letter| narrow(letter).to_ascii_lowercase())),
        Kind::Currency => out.extend(text.chars().map(|letter| narrow(letter).to_ascii_uppercase())),
        Kind::Date | Kind::Amount => out.extend(text.chars().map(narrow)),
    }
    Ok(())
}

/// `1.03E+11`, `1,03E+11`, `1.03e11` or `1E+11`. `1E11` and `1E-11` can be ids.
fn is_scientific(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else { return false };
    match mantissa.split_once(['.', ',']) {
        Some((whole, decimals)) => {
            is_digits(whole) && is_digits(decimals) && is_digits(exponent.trim_start_matches(['+', '-']))
        }
        None => is_digits(mantissa) && exponent.strip_prefix('+').is_some_and(is_digits),
    }
}
