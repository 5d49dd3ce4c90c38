//! xlsx files, made here from their parts.

use std::io::{Cursor, Write};

use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::*;

/// Style 1 is a date, and style 2 the format `000`.
const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="000"/></numFmts><fonts><font><color rgb="FF102030"/><name val="A"/></font></fonts>
    <cellXfs><xf numFmtId="0"/><xf numFmtId="14"/><xf numFmtId="164"/></cellXfs></styleSheet>"#;

pub(super) type Parts = Vec<(String, Vec<u8>)>;

pub(super) fn zipped(parts: &Parts) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in parts {
        zip.start_file(name, SimpleFileOptions::default().compression_method(CompressionMethod::Stored))
            .unwrap();
        zip.write_all(bytes).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

/// A sheet is its attributes and its rows.
pub(super) fn parts(properties: &str, sheets: &[(&str, &str)]) -> Parts {
    let relation = |id: usize, kind, target| {
        format!(r#"<Relationship Id="r{id}" Type="x/relationships/{kind}" Target="{target}"/>"#)
    };
    let (mut parts, mut list, mut relations) = (Vec::new(), String::new(), String::new());
    for (id, (attributes, rows)) in sheets.iter().enumerate() {
        list += &format!(r#"<sheet {attributes} r:id="r{id}"/>"#);
        relations += &relation(id, "worksheet", format!("{id}.xml"));
        parts.push((format!("xl/{id}.xml"), format!("<worksheet><sheetData>{rows}</sheetData></worksheet>")));
    }
    let root = relation(0, "officeDocument", "xl/workbook.xml".into());
    parts.extend([
        ("_rels/.rels".into(), format!("<Relationships>{root}</Relationships>")),
        ("xl/_rels/workbook.xml.rels".into(), format!("<Relationships>{relations}</Relationships>")),
        (
            "xl/workbook.xml".into(),
            format!("<workbook><workbookPr {properties}/><sheets>{list}</sheets></workbook>"),
        ),
        ("xl/styles.xml".into(), STYLES.into()),
        ("xl/sharedStrings.xml".into(), "<sst><si><r><t>NOR</t></r><r><t>TH</t></r></si></sst>".into()),
    ]);
    parts.into_iter().map(|(name, text)| (name, text.into_bytes())).collect()
}

/// The rows of a CSV text. A cell that begins with `<` is XML, one with `~` a number, and all others are texts.
pub(super) fn sheet(csv: &str) -> String {
    let cell = |text: &str| match text.strip_prefix('~') {
        Some(number) => format!("<c><v>{number}</v></c>"),
        None if text.starts_with('<') => text.to_owned(),
        None => format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#),
    };
    csv.lines().map(|line| format!("<row>{}</row>", line.split(',').map(cell).collect::<String>())).collect()
}

fn workbook(csv: &str) -> Vec<u8> {
    zipped(&parts("", &[(r#"name="A""#, &sheet(csv))]))
}

#[test]
fn every_type_of_cell_gives_the_same_rows() {
    for (clean, cell) in [
        ("007", r#"<c s="2"><v>7</v></c>"#),
        ("\n8", "\n~8"),
        ("NORTH", r#"<c t="s"><v>0</v></c>"#),
        ("NORTH", r#"<c t="str"><f>UPPER(Z1)</f><v> NORTH</v></c>"#),
        ("2026-01-05", r#"<c s="1"><v>46027</v></c>"#),
        ("2026-01-05", r#"<c s="1"><v>46027.99998</v></c>"#),
        ("2026-01-05", r#"<c s="1"><v>46026.9999999999</v></c>"#),
        ("2026-01-05", r#"<c t="d"><v>2026-01-05T00:00:00Z</v></c>"#),
        ("2026-01-05", "~46027"),
        ("2026-01-05", "~20260105"),
        ("1250.50", "~1250.4999999999998"),
        ("1250.50", "<c><f>Z1*2</f><v>1.2505E3</v></c>"),
        ("id,", "Payments\n\nid,"),
        ("3.00,CNY", "3.00,CNY,,a note\nTotal,,,,<c><f>SUM(E2:E3)</f><v/></c>\n,,,,~1253.50000000001"),
    ] {
        assert_eq!(rows(workbook(&CLEAN.replace(clean, cell))), ROWS, "{cell}");
    }
    let far = sheet(CLEAN) + r#"<row r="1048576"><c r="XFD1048576"><v>1</v></c></row>"#;
    assert_eq!(rows(zipped(&parts("", &[(r#"name="A""#, &far)]))), ROWS);
    let mac =
        sheet(&CLEAN.replace("2026-01-05", r#"<c s="1"><v>44565</v></c>"#).replace("2026-01-06", "~44566"));
    assert_eq!(rows(zipped(&parts(r#"date1904="1""#, &[(r#"name="A""#, &mac)]))), ROWS);
}

#[test]
fn a_number_has_no_decimal_mark_to_guess() {
    let file = workbook(&format!("{HEADER}\n~999999999999999,20260105,A,B,~1.234,KWD"));
    for decimal_mark in [None, Some(DecimalMark::Comma)] {
        let read = rows_with(&file, &Options { decimal_mark, ..Options::default() });
        assert_eq!(read.unwrap(), ["999999999999999 2026-01-05 A>B 1234 KWD"]);
    }
    let mixed = workbook(&CLEAN.replace("1250.50", "~1250.5").replace("3.00", "3.000"));
    assert_eq!(causes(refusal(mixed)), [(3, Cause::AmbiguousAmount)]);
}

#[test]
fn a_cell_without_its_value_is_refused() {
    for (clean, cell, cause) in [
        ("007", "~1234567890123456", Cause::LostDigits),
        ("007", r#"<c s="1"><v>46027</v></c>"#, Cause::UnexpectedDate),
        ("1250.50", r#"<c s="1"><v>46027</v></c>"#, Cause::UnexpectedDate),
        ("1250.50", "~1250.505", Cause::TooPrecise(2)),
        ("1250.50", "~1e300", Cause::TooLarge),
        ("1250.50", "<c><f>1+1</f><v></v></c>", Cause::Uncalculated),
        ("NORTH", r#"<c t="e"><v>#REF!</v></c>"#, Cause::ErrorValue),
        ("2026-01-05", r#"<c s="1"><v>0.5</v></c>"#, Cause::NotDate),
    ] {
        assert_eq!(causes(refusal(workbook(&CLEAN.replace(clean, cell)))), [(2, cause)], "{cell}");
    }
}

#[test]
fn the_sheet_is_the_one_with_a_header_or_the_named_one() {
    let (notes, good, other) = (sheet("notes"), sheet(CLEAN), sheet(&CLEAN.replace("007", "9")));
    let mut sheets = vec![(r#"name="Notes""#, notes.as_str()), (r#"name="Day""#, &good)];
    assert_eq!(rows(zipped(&parts("", &sheets))), ROWS);
    sheets.push((r#"name="Old" state="hidden""#, &other));
    let file = zipped(&parts("", &sheets));
    assert_eq!(refusal(&file), TableError::SeveralSheets(vec!["Day".into(), "Old".into()]));
    let named = |name: &str| rows_with(&file, &Options { sheet: Some(name.into()), ..Options::default() });
    assert_eq!(named("day").unwrap(), ROWS);
    assert!(matches!(named("Notes"), Err(TableError::NoHeader { .. })));
    assert!(matches!(named("Night"), Err(TableError::NoSuchSheet(_))));
}

#[test]
fn other_and_damaged_zip_files_are_refused() {
    let of = |names: &[&str]| zipped(&names.iter().map(|name| ((*name).to_owned(), CLEAN.into())).collect());
    assert_eq!(refusal(of(&["payments.csv"])), Format::Archive.into());
    assert_eq!(refusal(of(&["mimetype", "content.xml"])), Format::OtherWorkbook.into());
    let mut file = workbook(CLEAN);
    assert!(matches!(refusal(&file[..file.len() - 30]), TableError::Damaged(_)));
    let amount = file.windows(7).position(|bytes| bytes == b"1250.50").unwrap();
    file[amount] = b'9';
    assert!(matches!(refusal(file), TableError::Damaged(_)));
    let twice = sheet(CLEAN) + r#"<row r="2"><c r="E2"><v>1</v></c></row>"#;
    assert!(matches!(refusal(zipped(&parts("", &[(r#"name="A""#, &twice)]))), TableError::Damaged(_)));
}

#[test]
fn a_workbook_that_is_far_more_than_its_bytes_is_refused() {
    let (clean, text) = (sheet(CLEAN), format!("<sst><si><t>{}</t></si></sst>", "x".repeat(1_000)));
    let names: Vec<_> = (0..1_001).map(|number| format!(r#"name="{number}""#)).collect();
    let sheets: Vec<_> = names.iter().map(|name| (name.as_str(), "")).collect();
    assert_eq!(refusal(zipped(&parts("", &sheets))), Limit::Sheets.at(None));

    let mut shared = parts("", &[(r#"name="A""#, &clean), (r#"name="B""#, "")]);
    let relations = &mut shared.iter_mut().find(|part| part.0.ends_with("workbook.xml.rels")).unwrap().1;
    *relations = String::from_utf8_lossy(relations).replace("1.xml", "0.xml").into_bytes();
    assert_eq!(refusal(zipped(&shared)), Limit::Parts.at(None));

    let wide = sheet(&format!("{CLEAN}{}", "~1,".repeat(1_025)));
    assert_eq!(refusal(zipped(&parts("", &[(r#"name="A""#, &wide)]))), Limit::FilledCells.at(Some(4)));

    // Each cell names one long text.
    let long = format!("<row>{}</row>", r#"<c t="s"><v>0</v></c>"#.repeat(1_000)).repeat(30);
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in parts("", &[(r#"name="A""#, &long)]) {
        let bytes = if name.ends_with("sharedStrings.xml") { text.as_bytes() } else { &bytes };
        zip.start_file(name, SimpleFileOptions::default()).unwrap();
        zip.write_all(bytes).unwrap();
    }
    assert_eq!(refusal(zip.finish().unwrap().into_inner()), Limit::Expansion.at(None));
}

#[test]
fn lists_that_would_fill_the_memory_are_refused() {
    let format = format!(r#"<numFmt numFmtId="164" formatCode="{}"/>"#, "0".repeat(100_000));
    for (name, text) in [
        (
            "xl/styles.xml",
            format!("<styleSheet>{format}<cellXfs>{}</cellXfs></styleSheet>", "<xf/>".repeat(1_000)),
        ),
        ("xl/sharedStrings.xml", format!("<sst>{}</sst>", "<si/>".repeat(150_000))),
    ] {
        let mut parts = parts("", &[(r#"name="A""#, &sheet(CLEAN))]);
        parts.iter_mut().find(|part| part.0 == name).unwrap().1 = text.into_bytes();
        assert_eq!(refusal(zipped(&parts)), Limit::Parts.at(None));
    }
}
