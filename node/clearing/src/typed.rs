//! Reads the amounts and currencies that people type on the command line. Pure.
//!
//! Invariants: whatever [`format_amount`] prints is read back exactly; a text that people in different countries would read as different
//! amounts is refused, unless Tercet prints it so.

use tercet_proto::canonical::CurrencySpec;
use tercet_proto::money::{AmountError, format_amount, parse_amount};

/// Common names of currencies that are not their ISO 4217 codes.
const NICKNAMES: [(&str, &[&str]); 9] = [
    ("CNY", &["RMB", "YUAN", "RENMINBI", "人民币"]),
    ("CHF", &["SFR"]),
    ("EUR", &["EURO", "€"]),
    ("GBP", &["STG", "UKP"]),
    ("ILS", &["NIS"]),
    ("JPY", &["YEN"]),
    ("KRW", &["WON"]),
    ("TWD", &["NTD"]),
    ("USD", &["US$"]),
];

/// The ISO 4217 code that a nickname, or a code in small letters, stands for. None: it is a code already, or unknown.
pub fn iso_code_for(typed: &str) -> Option<String> {
    let name = typed.trim().to_uppercase();
    match NICKNAMES.iter().find(|(_, names)| names.contains(&name.as_str())) {
        Some((code, _)) => Some((*code).to_owned()),
        None => (name != typed && CurrencySpec::of_iso(&name).is_some()).then_some(name),
    }
}

/// What to add to a message that refuses a currency. Empty if no other code is likely.
pub fn currency_hint(typed: &str) -> String {
    iso_code_for(typed).map(|code| format!("; the ISO 4217 code is {code}")).unwrap_or_default()
}

/// Parses an amount without a sign, such as `1250`, `1250.5` or `1,250.50`, into minor units.
///
/// # Errors
/// The rest of a sentence that begins with the text: what is wrong, and what to write instead.
pub fn amount(text: &str, digits: u32) -> Result<i64, String> {
    if text.starts_with('-') {
        return Err("must not be negative".to_owned());
    }
    read(text, "", digits)
}

/// The same for an amount that may be negative.
///
/// # Errors
/// As [`amount`].
pub fn signed_amount(text: &str, digits: u32) -> Result<i64, String> {
    match text.strip_prefix('-') {
        Some(size) => read(size, "-", digits).map(|minor| -minor),
        None => read(text, "", digits),
    }
}

/// `sign` is put before the amounts that an error suggests.
fn read(text: &str, sign: &str, digits: u32) -> Result<i64, String> {
    let shown = |minor: i64| format!("{sign}{}", format_amount(minor.into(), digits));
    let with_decimal_comma = || {
        let swapped: String = text.chars().map(swap_marks).collect();
        let plain = without_commas(&swapped)?;
        // As a decimal, 1,250 is 1.25 also in a currency with two digits.
        let plain =
            if plain.contains('.') { plain.trim_end_matches('0').trim_end_matches('.') } else { &plain };
        parse_amount(plain, digits).ok().map(shown)
    };
    let plain = without_commas(text).ok_or(AmountError::NotDecimal);
    let is_ambiguous = digits > 0 && !text.contains('.') && text.matches(',').count() == 1;
    let error = match plain.and_then(|plain| parse_amount(&plain, digits)) {
        Ok(minor) if is_ambiguous => {
            let other = with_decimal_comma().map(|other| format!(" or {other}")).unwrap_or_default();
            return Err(format!(
                "is ambiguous, because a comma can mark thousands or decimals: write {}{other}",
                shown(minor)
            ));
        }
        Ok(minor) => return Ok(minor),
        Err(error) => error,
    };
    let fault = match error {
        AmountError::NotDecimal => {
            format!("is not written like {}", shown(1_250 * 10_i64.pow(digits.min(4))))
        }
        _ => error.to_string(),
    };
    Err(match with_decimal_comma() {
        Some(meant) if text.contains(',') => format!("{fault}; if its comma marks decimals, write {meant}"),
        Some(meant) => format!("{fault}; if a point in it marks thousands, write {meant}"),
        None => fault,
    })
}

const fn swap_marks(character: char) -> char {
    match character {
        ',' => '.',
        '.' => ',',
        other => other,
    }
}

/// The text without the commas between its thousands. None: it has a comma elsewhere, or a point without decimals.
fn without_commas(text: &str) -> Option<String> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let is_grouped = whole.split_once(',').is_none_or(|(first, rest)| {
        (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && rest.split(',').all(|group| group.len() == 3)
    });
    let has_decimals = !decimals.is_empty() && decimals.bytes().all(|byte| byte.is_ascii_digit());
    (is_grouped && has_decimals).then(|| text.replace(',', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_amounts_are_read_exactly() {
        for (text, digits, minor) in [
            ("12.50", 2, 1_250),
            ("12.5", 2, 1_250),
            ("1250", 2, 125_000),
            ("0", 2, 0),
            ("1,250.5", 2, 125_050),
            ("1,250,000", 2, 125_000_000),
            ("1,250", 0, 1_250),
            ("1.250", 3, 1_250),
        ] {
            assert_eq!(amount(text, digits), Ok(minor), "{text}");
            assert_eq!(signed_amount(&format!("-{text}"), digits), Ok(-minor), "{text}");
        }
    }

    #[test]
    fn typed_amounts_may_be_what_tercet_prints() {
        for minor in [0, 1, 999, 1_000, 1_250, 125_000, 1_250_000, 987_654_321, i64::MAX] {
            for (digits, minor) in (0..=4).flat_map(|digits| [(digits, minor), (digits, -minor)]) {
                let text = format_amount(minor.into(), digits);
                assert_eq!(signed_amount(&text, digits), Ok(minor), "{text}");
            }
        }
    }

    #[test]
    fn typed_amounts_with_another_reading_are_refused_with_it() {
        for (text, digits, end) in [
            ("1,250", 2, "thousands or decimals: write 1,250.00 or 1.25"),
            ("-1,000", 2, "thousands or decimals: write -1,000.00 or -1.00"),
            ("1,255", 2, "thousands or decimals: write 1,255.00"),
            ("1,250", 3, "thousands or decimals: write 1,250.000 or 1.250"),
            ("12,50", 2, "if its comma marks decimals, write 12.50"),
            ("100,00", 2, "if its comma marks decimals, write 100.00"),
            ("0,250", 3, "if its comma marks decimals, write 0.250"),
            ("1.250,00", 2, "if its comma marks decimals, write 1,250.00"),
            ("1.250", 2, "the currency's 2; if a point in it marks thousands, write 1,250.00"),
            ("1.250.000", 0, "if a point in it marks thousands, write 1,250,000"),
            ("12.5055", 2, "has more decimals than the currency's 2"),
            ("0.005", 2, "has more decimals than the currency's 2"),
            ("12.5", 0, "has more decimals than the currency's 0"),
            ("12,50", 0, "is not written like 1,250"),
            ("92,233,720,368,547,758.08", 2, "is more than 2^63-1 minor units"),
        ] {
            let why = signed_amount(text, digits).expect_err(text);
            assert!(why.ends_with(end), "{text}: {why}");
        }
    }

    #[test]
    fn typed_amounts_in_other_forms_are_refused() {
        let texts = "|,|.|1,|,100|1.|.5|1,,000|12,50.00|1,00,000|1234,567.00|01,000.00|1.000,000,0|1 000|+1|1e3|１|¥1|1,é0";
        for text in texts.split('|') {
            assert_eq!(amount(text, 2), Err("is not written like 1,250.00".to_owned()), "{text:?}");
        }
        assert_eq!(amount("-1", 2), Err("must not be negative".to_owned()));
        assert!(signed_amount("--1", 2).is_err());
    }

    #[test]
    fn typed_currencies_lead_to_their_codes() {
        for (typed, code) in [
            ("RMB", Some("CNY")),
            ("rmb", Some("CNY")),
            ("人民币", Some("CNY")),
            ("usd", Some("USD")),
            ("CNY", None),
            ("CNH", None),
            ("abc", None),
        ] {
            assert_eq!(iso_code_for(typed).as_deref(), code, "{typed}");
        }
        for (code, names) in NICKNAMES {
            assert!(CurrencySpec::of_iso(code).is_some(), "{code}");
            assert!(names.iter().all(|name| CurrencySpec::of_iso(name).is_none()), "{code}");
        }
    }
}
