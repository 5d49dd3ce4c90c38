//! Amounts as people write them: with either decimal mark, groups of digits, and a currency's sign.
//!
//! Invariant: there is no floating point, and nothing is rounded. A text gives its exact value or a cause.

use super::error::Cause;
use super::options::DecimalMark;

/// Stands before a number of a workbook, which has a decimal point whatever the file's texts have. No text has a control character.
pub(super) const EXACT: char = '\u{1}';

/// Signs, and the currencies that they may stand for. A currency's own code is always allowed.
const SIGNS: [(&str, &[&str]); 13] = [
    ("€", &["EUR"]),
    ("£", &["GBP"]),
    ("¥", &["CNY", "CNH", "JPY"]),
    ("元", &["CNY", "CNH", "HKD", "TWD"]),
    ("RMB", &["CNY", "CNH"]),
    ("円", &["JPY"]),
    ("$", &["USD", "CAD", "AUD", "NZD", "HKD", "SGD", "TWD", "MXN"]),
    ("US$", &["USD"]),
    ("HK$", &["HKD"]),
    ("Kč", &["CZK"]),
    ("zł", &["PLN"]),
    ("₹", &["INR"]),
    ("kr", &["SEK", "NOK", "DKK", "ISK"]),
];

/// An amount whose decimal mark may still be open.
#[derive(Debug, Clone, Copy)]
pub(super) struct Amount<'a> {
    negative: bool,
    /// A currency's sign or code, or nothing.
    unit: &'a str,
    /// Digits, marks and group separators.
    figures: &'a str,
    exponent: Option<i8>,
    exact: bool,
}

impl<'a> Amount<'a> {
    /// Takes a clean cell apart. None: it is no amount with either mark.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (exact, text) = text.strip_prefix(EXACT).map_or((false, text), |rest| (true, rest));
        let first = text.find(|letter: char| letter.is_ascii_digit() || matches!(letter, '.' | ','))?;
        let last = text.rfind(|letter: char| letter.is_ascii_digit())?;
        let (before, figures, after) = (&text[..first], text.get(first..=last)?, &text[last + 1..]);
        // The point of `kr.500` may end an abbreviation.
        if figures.starts_with(['.', ',']) && before.ends_with(char::is_alphabetic) {
            return None;
        }
        // `1.200,-` has no cents, and shows its mark.
        let dash = [",--", ".--", ",-", ".-"].into_iter().find(|dash| after.starts_with(dash));
        let (figures, after) =
            dash.map_or((figures, after), |dash| (&text[first..=last + 1], &after[dash.len()..]));
        let (figures, exponent) = match figures.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, Some(exponent.parse().ok()?)),
            None => (figures, None),
        };
        let is_sign = |letter: char| matches!(letter, '-' | '+' | '(' | ')');
        let signs = |side: &'a str| side.matches(is_sign);
        let (mut left, mut right) = (signs(before), signs(after));
        let negative = match (left.next(), right.next(), left.next().or(right.next())) {
            (None | Some("+"), None, None) => false,
            (Some("-"), None, None) | (None, Some("-"), None) | (Some("("), Some(")"), None) => true,
            _ => return None,
        };
        let bare = |side: &'a str| side.trim_matches(|letter| letter == ' ' || is_sign(letter));
        let (("", unit) | (unit, "")) = (bare(before), bare(after)) else { return None };
        let amount = Self { negative, unit, figures, exponent, exact };
        amount.split(DecimalMark::Point).or_else(|| amount.split(DecimalMark::Comma)).map(|_| amount)
    }

    /// The whole part, with its separators, and the decimals. None: it cannot have this mark.
    fn split(self, mark: DecimalMark) -> Option<(&'a str, &'a str)> {
        let mark = if mark == DecimalMark::Point { '.' } else { ',' };
        let (whole, decimals) = self.figures.split_once(mark).unwrap_or((self.figures, ""));
        let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
        let is_whole = match whole.chars().find(|letter| !letter.is_ascii_digit()) {
            None => true,
            Some(separator @ ('.' | ',' | '\'' | ' ')) if self.exponent.is_none() => {
                let (first, rest) = whole.split_once(separator)?;
                let is_grouped = |size: usize| {
                    let mut groups = rest.rsplit(separator);
                    (1..=size).contains(&first.len())
                        && groups.next().is_some_and(|last| last.len() == 3 && is_digits(last))
                        && groups.all(|group| group.len() == size && is_digits(group))
                };
                // India counts in lakh and crore: 1,23,45,678.
                !first.starts_with('0') && (is_grouped(3) || separator == ',' && is_grouped(2))
            }
            Some(_) => false,
        };
        (is_whole && is_digits(decimals) && whole.len() + decimals.len() > 0).then_some((whole, decimals))
    }

    /// The mark that this amount proves the file to have.
    pub(super) fn shown_mark(self) -> Option<DecimalMark> {
        match (self.split(DecimalMark::Point), self.split(DecimalMark::Comma)) {
            _ if self.exact => None,
            (Some(_), None) => Some(DecimalMark::Point),
            (None, Some(_)) => Some(DecimalMark::Comma),
            _ => None,
        }
    }

    pub(super) fn is_percentage(self) -> bool {
        matches!(self.unit, "%" | "％")
    }

    /// Refuses a sign or a word other than one for this currency. Where there is none to compare with, any currency's will do.
    pub(super) fn check_unit(self, currency: &str) -> Result<(), Cause> {
        let is_sign = |(sign, codes): &(&str, &[&str])| {
            *sign == self.unit && (currency.is_empty() || codes.contains(&currency))
        };
        let is_code = || match currency {
            "" => tercet_proto::canonical::CurrencySpec::of_iso(self.unit).is_some(),
            code => self.unit.eq_ignore_ascii_case(code),
        };
        if self.unit.is_empty() || is_code() || SIGNS.iter().any(is_sign) {
            Ok(())
        } else {
            Err(Cause::OtherCurrency)
        }
    }

    /// The value in minor units. `mark` is the file's, if that is known.
    pub(super) fn minor_units(self, mark: Option<DecimalMark>, digits: u8) -> Result<i128, Cause> {
        let mark = match mark {
            _ if self.exact => DecimalMark::Point,
            Some(mark) => mark,
            None if self.figures.contains(['.', ',']) => self.shown_mark().ok_or(Cause::AmbiguousAmount)?,
            None => DecimalMark::Point,
        };
        let (whole, decimals) = self.split(mark).ok_or(Cause::OtherMark)?;
        // How many places the last figure stands left of the minor unit.
        let places = i64::from(digits) + i64::from(self.exponent.unwrap_or(0))
            - i64::try_from(decimals.len()).unwrap_or(i64::MAX / 2);
        if self.exponent.is_some() && places > 0 {
            return Err(Cause::Exponent);
        }
        let mut figures = whole.bytes().filter(u8::is_ascii_digit).chain(decimals.bytes());
        if (places..0).any(|_| figures.next_back().is_some_and(|figure| figure != b'0')) {
            return Err(Cause::TooPrecise(digits));
        }
        let push = |value: i128, figure: u8| value.checked_mul(10)?.checked_add(i128::from(figure - b'0'));
        let value = figures.chain((0..places).map(|_| b'0')).try_fold(0, push).ok_or(Cause::TooLarge)?;
        Ok(if self.negative { -value } else { value })
    }
}
