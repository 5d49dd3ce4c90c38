//! Whole files through the public functions: every spelling gives the same rows, and every refusal has its line and cause.

mod mutations;
mod strays;
mod text;
mod values;
mod workbooks;

use super::*;

const HEADER: &str = "id,date,from,to,amount,currency";
const CLEAN: &str = "id,date,from,to,amount,currency\n007,2026-01-05,NORTH,RIVER,1250.50,CNY\n8,2026-01-06,RIVER,HILL BANK,3.00,CNY\n";
const ROWS: [&str; 2] = ["007 2026-01-05 NORTH>RIVER 125050 CNY", "8 2026-01-06 RIVER>HILL BANK 300 CNY"];

/// Stands in for the reader of whole files in all tests here, and checks that reading in pieces agrees with it.
fn read_payments(
    file: &[u8],
    options: &Options,
    currencies: &[CurrencySpec],
) -> Result<Payments, TableError> {
    let input = Input::in_pieces_of(5 + file.len() % 7 + file.len() / 1_000, file);
    if let Some(table) = read_in_pieces(&input, &PAYMENT_COLUMNS, options) {
        assert_eq!(format!("{table:?}"), format!("{:?}", read(file, &PAYMENT_COLUMNS, options)));
    }
    super::read_payments(file, options, currencies)
}

#[test]
fn a_piece_may_end_anywhere_in_a_row() {
    let row = "\"7\"\"\r\n\",2026-01-05,工商,\"B, C\",1.50,CNY\r\n";
    let text = format!("Payments\r\n{HEADER}\r\n{}", row.repeat(20).trim_end());
    let options = Options { encoding: "gb18030".parse().ok(), ..Options::default() };
    for file in [encoded(&text, encoding_rs::GB18030), utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)] {
        let whole = read(&file, &PAYMENT_COLUMNS, &options);
        for piece_bytes in 4..50 {
            let table = read_in_pieces(&Input::in_pieces_of(piece_bytes, &file), &PAYMENT_COLUMNS, &options);
            assert_eq!(format!("{:?}", table.unwrap()), format!("{whole:?}"), "{piece_bytes}");
        }
    }
}

fn rows_with(file: impl AsRef<[u8]>, options: &Options) -> Result<Vec<String>, TableError> {
    let payments = read_payments(file.as_ref(), options, &[])?;
    let shown = |one: Payment<'_>| {
        let Payment { id, date, from, to, amount, currency, .. } = one;
        let references: String =
            [one.end_to_end_id, one.uetr].iter().flatten().flat_map(|text| [" ", text]).collect();
        format!("{id} {date} {from}>{to} {amount} {}{references}", currency.code_text())
    };
    let rows: Vec<_> = payments.iter().map(shown).collect();
    assert_eq!(rows.len(), payments.len());
    Ok(rows)
}

#[track_caller]
fn rows(file: impl AsRef<[u8]>) -> Vec<String> {
    let file = file.as_ref();
    rows_with(file, &Options::default())
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(file)))
}

#[track_caller]
fn refusal(file: impl AsRef<[u8]>) -> TableError {
    rows_with(file, &Options::default()).unwrap_err()
}

#[track_caller]
fn causes(error: TableError) -> Vec<(u32, Cause)> {
    let TableError::Rows { faults, .. } = error else { panic!("{error}") };
    faults.iter().map(|fault| (fault.line, fault.cause)).collect()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn encoded(text: &str, encoding: &'static encoding_rs::Encoding) -> Vec<u8> {
    let (bytes, _, lossy) = encoding.encode(text);
    assert!(!lossy, "{text}");
    bytes.into_owned()
}

fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes_of).collect()
}
