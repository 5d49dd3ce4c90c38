//! Decimal numbers as XML Schema writes them, without floating point.

use std::fmt;

use super::fault::FaultCode;

/// The digits before and behind the point, without the zeros that say nothing. `+1.50`, `.5` and `1.` are decimals; `-1` is no amount.
pub(crate) fn figures(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let is_number = whole.len() + decimals.len() > 0
        && whole.bytes().chain(decimals.bytes()).all(|byte| byte.is_ascii_digit());
    is_number.then(|| (whole.trim_start_matches('0'), decimals.trim_end_matches('0')))
}

/// The number in units of the last of `digits` decimals.
fn scaled(text: &str, digits: u8) -> Result<u128, FaultCode> {
    let (whole, decimals) = figures(text).ok_or(FaultCode::NoAmount)?;
    let missing = usize::from(digits).checked_sub(decimals.len()).ok_or(FaultCode::TooPrecise)?;
    let mut figures = whole.bytes().chain(decimals.bytes()).chain(std::iter::repeat_n(b'0', missing));
    let append = |value: u128, figure: u8| value.checked_mul(10)?.checked_add(u128::from(figure - b'0'));
    figures.try_fold(0, append).ok_or(FaultCode::TooLarge)
}

/// The minor units of an unsigned decimal, in a currency with `digits` decimals. Zeros beyond them are allowed, and so is 0.
///
/// # Errors
/// [`FaultCode::NoAmount`], [`FaultCode::TooPrecise`] or [`FaultCode::TooLarge`].
pub fn minor_units(text: &str, digits: u8) -> Result<i64, FaultCode> {
    i64::try_from(scaled(text, digits)?).map_err(|_| FaultCode::TooLarge)
}

/// An exact sum of amounts in any currencies, as a control sum is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sum(u128);

impl Sum {
    /// The decimals of ISO's `DecimalNumber`. They leave room for 21 digits before the point.
    const DIGITS: u8 = 17;

    /// None: the text is no number that a message can have.
    pub(crate) fn plus(self, text: &str) -> Option<Self> {
        Some(Self(self.0.saturating_add(scaled(text, Self::DIGITS).ok()?)))
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one = 10_u128.pow(Self::DIGITS.into());
        let text = format!("{}.{:0width$}", self.0 / one, self.0 % one, width = Self::DIGITS.into());
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_exact_or_refused() {
        for (text, digits, expected) in [
            ("150.500", 2, Ok(15_050)),
            ("+007.5", 2, Ok(750)),
            (".5", 2, Ok(50)),
            ("12.", 0, Ok(12)),
            ("100.00", 0, Ok(100)),
            ("0", 2, Ok(0)),
            ("92233720368547758.07", 2, Ok(i64::MAX)),
            ("92233720368547758.08", 2, Err(FaultCode::TooLarge)),
            ("9999999999999999999999999999999999999999", 2, Err(FaultCode::TooLarge)),
            ("10.005", 2, Err(FaultCode::TooPrecise)),
        ] {
            assert_eq!(minor_units(text, digits), expected, "{text}");
        }
        for text in ["", ".", "+", "-1", "1,000.00", "1e3", "1 0", "1.0.0", "１"] {
            assert_eq!(minor_units(text, 2), Err(FaultCode::NoAmount), "{text:?}");
        }
    }

    #[test]
    fn a_sum_is_exact() {
        let sum = |texts: &[&str]| texts.iter().try_fold(Sum::default(), |sum, text| sum.plus(text));
        assert_eq!(sum(&["0.1", "0.2"]), sum(&["0.300"]));
        assert_eq!(sum(&["4999.5", "0.50"]).unwrap().to_string(), "5000");
        assert_eq!(sum(&["0.01"]).unwrap().to_string(), "0.01");
        assert_eq!(sum(&["1", "x"]), None);
    }
}
