//! The spellings of amounts, dates and references.

use super::*;

/// The values of a file's rows, which differ in one column, or the cause of its first fault.
fn column<T>(
    name: &str,
    cells: &[&str],
    currency: &str,
    options: &Options,
    value: fn(Payment<'_>) -> T,
) -> Result<Vec<T>, Cause> {
    let clean = [
        ("id", "1"),
        ("date", "20260105"),
        ("from", "A"),
        ("to", "B"),
        ("amount", "1"),
        ("currency", currency),
        ("uetr", ""),
    ];
    let row = |cell: &&str| {
        clean.map(|(column, text)| format!("\"{}\"", if column == name { cell } else { text })).join(";")
            + "\n"
    };
    let file = format!(
        "{}\n{}",
        clean.map(|(column, _)| column).join(";"),
        cells.iter().map(row).collect::<String>()
    );
    let gold = CurrencySpec { code: *b"XAU", digits: 4 };
    let payments = read_payments(file.as_bytes(), options, &[gold]).map_err(|error| causes(error)[0].1)?;
    Ok(payments.iter().map(value).collect())
}

fn amounts(cells: &[&str], currency: &str, decimal_mark: Option<DecimalMark>) -> Result<Vec<i64>, Cause> {
    column("amount", cells, currency, &Options { decimal_mark, ..Options::default() }, |payment| {
        payment.amount
    })
}

fn dates(cells: &[&str], order: &str) -> Result<Vec<u32>, Cause> {
    let options = Options { date_order: order.parse().ok(), ..Options::default() };
    column("date", cells, "CNY", &options, |payment| payment.date.number())
}

#[test]
fn an_amount_is_exact_or_refused() {
    let plain = [
        "1234.5",
        "1234,50",
        "1,234.50",
        "1.234,50",
        "1 234,5",
        "1\u{202f}234,50",
        "1'234.50",
        "1’234.50",
        "1234.500000",
    ];
    let adorned = [
        "+1234.50",
        "１，２３４．５",
        "¥1,234.50",
        "￥ 1234.5",
        "1234.50元",
        "CNY 1234.5",
        "01234.5",
        "1.234500e+03",
    ];
    for text in plain.iter().chain(&adorned) {
        assert_eq!(amounts(&[text], "CNY", None), Ok(vec![123_450]), "{text}");
    }
    for (text, currency, minor) in [
        ("1.234.567", "JPY", Ok(1_234_567)),
        ("12,34,567.00", "CNY", Ok(123_456_700)),
        ("₹ 1,23,45,678", "INR", Ok(1_234_567_800)),
        ("1200.00", "JPY", Ok(1_200)),
        ("0.125", "KWD", Ok(125)),
        ("1234,567", "KWD", Ok(1_234_567)),
        ("1.5", "XAU", Ok(15_000)),
        (",5", "EUR", Ok(50)),
        ("1.200,- €", "EUR", Ok(120_000)),
        ("1.2345E+2", "EUR", Ok(12_345)),
        ("92233720368547758.07", "EUR", Ok(i64::MAX)),
        ("92233720368547758.08", "EUR", Err(Cause::TooLarge)),
        (&"9".repeat(60), "EUR", Err(Cause::TooLarge)),
        ("1200.5", "JPY", Err(Cause::TooPrecise(0))),
        ("0.125", "EUR", Err(Cause::TooPrecise(2))),
        ("1,200", "JPY", Err(Cause::AmbiguousAmount)),
        ("1.234", "KWD", Err(Cause::AmbiguousAmount)),
        ("1.23457E+11", "EUR", Err(Cause::Exponent)),
        ("$5", "EUR", Err(Cause::OtherCurrency)),
        ("5 USD", "EUR", Err(Cause::OtherCurrency)),
        ("5万", "CNY", Err(Cause::OtherCurrency)),
        ("5%", "CNY", Err(Cause::OtherCurrency)),
        ("#####", "CNY", Err(Cause::ErrorValue)),
        ("", "CNY", Err(Cause::Empty)),
        ("5", "ABC", Err(Cause::NotCurrency)),
    ] {
        assert_eq!(amounts(&[text], currency, None), minor.map(|minor| vec![minor]), "{text}");
    }
    for text in ["0", "0.00", "-5", "−5", "5-", "(5.00)", "-€5", "€ -5", "5,00-"] {
        assert_eq!(amounts(&[text], "EUR", None), Err(Cause::NotPositive), "{text}");
    }
    for text in [
        "NaN",
        ".",
        "1,23,45.00",
        "123,45,678.00",
        "1,234,56,789",
        "1.23.456,00",
        "12 34",
        "1.2.3",
        "1,234.567,8",
        "1 234'567",
        "--5",
        "1 234e-2",
        ".e-2",
        "1x2",
        "1/2",
        "EUR.25",
        "5.1.2026",
    ] {
        assert_eq!(amounts(&[text], "EUR", None), Err(Cause::NotAmount), "{text}");
    }
}

#[test]
fn a_file_has_one_decimal_mark() {
    use DecimalMark::{Comma, Point};
    for (cells, flag, minor) in [
        (["1.200", "5"], None, Err(Cause::AmbiguousAmount)),
        (["1.200", "1,200"], None, Err(Cause::AmbiguousAmount)),
        (["1.200", "5,5"], None, Ok(vec![120_000, 550])),
        (["1.200", "5.5"], None, Ok(vec![120, 550])),
        (["1,200", "1,000,000"], None, Ok(vec![120_000, 100_000_000])),
        (["1.200", "1,200"], Some(Point), Ok(vec![120, 120_000])),
        (["1.200", "1,200"], Some(Comma), Ok(vec![120_000, 120])),
        (["5.5", "5,5"], None, Err(Cause::OtherMark)),
        (["5", "5,5"], Some(Point), Err(Cause::OtherMark)),
    ] {
        assert_eq!(amounts(&cells, "EUR", flag), minor, "{cells:?} {flag:?}");
    }
}

#[test]
fn a_date_is_sure_or_refused() {
    let numbers = [
        "2026-01-05",
        "2026/1/5",
        "2026.01.05",
        "20260105",
        "2026年1月5日",
        "２０２６－０１－０５",
        "5.1.2026",
        "5. 1. 2026",
        "5.1.26",
    ];
    let names = ["5 Jan 2026", "05-JAN-26", "January 5, 2026", "5. Januar 2026"];
    let times = [
        "2026/1/5 0:00",
        "2026-01-05T23:30:00.5",
        "05.01.2026 09:30 Uhr",
        "2026年1月5日 下午3:30",
        "20260105093000",
    ];
    for text in numbers.iter().chain(&names).chain(&times) {
        assert_eq!(dates(&[text], ""), Ok(vec![20_260_105]), "{text}");
    }
    for text in [
        "2026-02-29",
        "2026-13-01",
        "1.13.2026",
        "13/13/2026",
        "2026-01",
        "5 Jax 2026",
        "2026-01-05 x",
        "2026-01-05 9:x",
        "5/1/202",
        "05012026",
    ] {
        assert_eq!(dates(&[text], ""), Err(Cause::NotDate), "{text}");
    }
    assert_eq!(dates(&["46027"], ""), Err(Cause::DayNumber));
}

#[test]
fn a_file_has_one_order_of_day_and_month() {
    for (cells, flag, days) in [
        (["1/5/2026", "2026-01-13"], "", Err(Cause::AmbiguousDate)),
        (["1/5/2026", "13.1.2026"], "", Err(Cause::AmbiguousDate)),
        (["05.01.26", "06.01.26"], "", Err(Cause::AmbiguousDate)),
        (["1/5/2026", "13/5/2026"], "", Ok([20_260_501, 20_260_513])),
        (["1/5/2026 3:00 PM", "1/13/26"], "", Ok([20_260_105, 20_260_113])),
        (["1/1/2026", "5-5-2026"], "", Ok([20_260_101, 20_260_505])),
        (["1/5/2026", "2026-01-06"], "dmy", Ok([20_260_501, 20_260_106])),
        (["1/5/2026", "01062026"], "MM/DD/YYYY", Ok([20_260_105, 20_260_106])),
        (["26.01.05", "26/1/6"], "%y/%m/%d", Ok([20_260_105, 20_260_106])),
        (["13/1/2026", "1/13/2026"], "", Err(Cause::OtherOrder)),
        (["1/5/2026", "1/13/2026"], "dmy", Err(Cause::OtherOrder)),
    ] {
        assert_eq!(dates(&cells, flag), days.map(Vec::from), "{cells:?} {flag}");
    }
}

#[test]
fn a_text_stays_text_unless_a_spreadsheet_has_spoilt_it() {
    let id = |text: &str| column("id", &[text], "CNY", &Options::default(), |payment| payment.id.to_owned());
    for text in ["=1+1", "<b>", "../x", "0012", "12E45", "1E-5", "1.50", "'a", "#1", &"号".repeat(35)] {
        assert_eq!(id(text), Ok(vec![text.to_owned()]));
    }
    assert_eq!(id("'@x"), Ok(vec!["@x".to_owned()]));
    assert_eq!(id("e\u{301}\u{200b}"), Ok(vec!["é".to_owned()]));
    for (text, cause) in [
        ("1.03E+11", Cause::LostDigits),
        ("1,03E+11", Cause::LostDigits),
        ("1E+11", Cause::LostDigits),
        ("#N/A", Cause::ErrorValue),
        ("????1", Cause::LostCharacters),
        ("a\nb", Cause::Control),
        (&"1".repeat(36), Cause::TooLong(35, "characters")),
    ] {
        assert_eq!(id(text), Err(cause), "{text}");
    }
    assert_eq!(column("to", &["1.021E+11"], "CNY", &Options::default(), |_| ()), Err(Cause::LostDigits));
    let uetr =
        |text| column("uetr", &[text], "CNY", &Options::default(), |payment| payment.uetr.map(str::to_owned));
    let good = "7a562c67-ca16-48ba-b074-65581be6f011";
    assert_eq!(uetr("7A562C67-CA16-48BA-B074-65581BE6F011"), Ok(vec![Some(good.to_owned())]));
    assert_eq!(uetr("7a562c67-ca16-18ba-b074-65581be6f011"), Err(Cause::NotUetr));
}
