//! Payments that a user does not see, or that are not below the header: none is read or passed over in silence.

use super::workbooks::{Parts, parts, sheet, zipped};
use super::*;

fn book(sheets: &[(&str, &str)]) -> Vec<u8> {
    let rows: Vec<_> = sheets.iter().map(|(attributes, csv)| (*attributes, sheet(csv))).collect();
    zipped(&parts(
        "",
        &rows.iter().map(|(attributes, rows)| (*attributes, rows.as_str())).collect::<Vec<_>>(),
    ))
}

fn replaced(mut parts: Parts, old: &str, new: &str) -> Vec<u8> {
    for (_, bytes) in &mut parts {
        *bytes = String::from_utf8_lossy(bytes).replace(old, new).into_bytes();
    }
    zipped(&parts)
}

fn warnings(file: &[u8], sheet: Option<&str>) -> Vec<String> {
    let options = Options { sheet: sheet.map(String::from), ..Options::default() };
    read_payments(file, &options, &[]).unwrap().warnings().iter().map(Warning::to_string).collect()
}

#[test]
fn another_sheet_with_payments_asks_for_the_flag_and_is_then_named() {
    for other in [
        "id,date,from,to,Amount (CNY),currency\n9,2026-01-05,EAST,WEST,~7,CNY",
        "id,from,to,amount\n9,EAST,WEST,~7",
        "date,from,to,amount,currency\n2026-01-05,EAST,WEST,~7,CNY",
        "9,2026-01-05,EAST,WEST,~7,CNY",
        "~9,~46027,NORTH,WEST,<c><f>Z1</f></c>,CNY",
        "编号,日期,付款行,收款行,金额,币种\n9,2026年1月5日,工商银行,农业银行,~7,人民币",
        "Late payments\n\nPayer,Payee,Value,Day\nAAAACNBJ,BBBBCNSH,~7,1/5/2026",
        "Ref,Total amount,Ccy,Payer,Payee\nT9,7.00,CNY,NORTH,RIVER",
        ",,CNY,~7,WEST,EAST,5 Jan 2026,T9",
        "Bank,Total\nNORTH,~5\n\nT9,2026-01-05,NORTH,RIVER,~7,CNY",
        &format!("{}{CLEAN}", "note\n".repeat(1_000)),
    ] {
        for (state, visible, hidden) in [
            ("visible", &["Day", "More"][..], &[][..]),
            ("hidden", &["Day"], &["More"]),
            ("veryHidden", &["Day"], &["More"]),
        ] {
            let file = book(&[(r#"name="Day""#, CLEAN), (&format!(r#"name="More" state="{state}""#), other)]);
            let [visible, hidden] =
                [visible, hidden].map(|names| names.iter().map(|name| (*name).into()).collect());
            assert_eq!(refusal(&file), TableError::UnclearSheet { visible, hidden }, "{other}");
            assert_eq!(
                warnings(&file, Some("Day")),
                ["only the sheet that --sheet names is read, and not the payments on \"More\""]
            );
        }
    }
}

#[test]
fn a_hidden_sheet_is_read_only_by_its_name() {
    let file = book(&[(r#"name="Day""#, HEADER), (r#"name="Draft" state="hidden""#, CLEAN)]);
    assert_eq!(
        refusal(&file).to_string(),
        "payments are on the hidden sheet \"Draft\": choose the sheet with --sheet"
    );
    assert_eq!(warnings(&file, Some("Draft")), [""; 0]);
}

#[test]
fn sheets_without_payments_need_no_flag_and_no_word() {
    for (name, other) in [
        ("More", ""),
        ("More", HEADER),
        ("More", &format!("{HEADER}\nTotal,,,,~0")),
        ("More", "Read me\nVersion,~2,2026-01-05,Ann\nSend by,16:00,to the house"),
        ("More", "Date:,2026-01-05,Prepared by:,Ann,Amount:,~1253.5,CNY"),
        ("More", "bank,amount,currency\nNORTH,~1250.5,CNY\nTotal,~1253.5,CNY"),
        ("More", "date,from,to,count,total,currency\n2026-01-05,NORTH,RIVER,~1,~1250.5,CNY"),
        ("More", "from,to,amount,currency\nNORTH,RIVER,~1250.5,CNY"),
        ("Summary", "date,from,to,amount,currency\n2026-01-05,NORTH,RIVER,~1250.5,CNY"),
        (
            "More",
            "Sum of amount,Column Labels\nRow Labels,RIVER,HILL BANK,Grand Total\nNORTH,~1250.5,,~1250.5",
        ),
        ("More", "日期,付款行,收款行,笔数,金额\n2026-01-05,NORTH,RIVER,~1,~1250.5"),
        ("More", "BIC,name,member id,since\nAAAACNBJ,Bank A,~102100099996,2020-01-01"),
        ("More", "date,from,to,rate\n2026-01-05,USD,CNY,~7.1"),
        ("More", "id,status,amount\n007,ACSP,~1250.5"),
    ] {
        for state in ["visible", "hidden"] {
            let file =
                book(&[(&format!(r#"name="{name}" state="{state}""#), other), (r#"name="Day""#, CLEAN)]);
            assert_eq!(rows_with(&file, &Options::default()), Ok(ROWS.map(String::from).to_vec()), "{other}");
            assert_eq!(warnings(&file, Some("Day")), [""; 0], "{other}");
        }
    }
}

#[test]
fn payments_above_below_or_beside_the_table_refuse_it() {
    let row = "9,2026-01-05,EAST,WEST,7,CNY";
    for (csv, line, cause) in [
        (format!("{row}\n{CLEAN}"), 1, Cause::AboveHeader),
        (format!("{row}\n{HEADER}\n"), 1, Cause::AboveHeader),
        (format!("no,day,payer,payee,value,ccy\n{row}\n\n{CLEAN}"), 2, Cause::AboveHeader),
        (format!("{CLEAN}\nno,day,payer,payee,value,ccy\n{row}\n"), 5, Cause::NotDate),
        (format!("{HEADER},,a,b,c,d,e,f\n{row},,{row}\n"), 2, Cause::BesideTable),
    ] {
        assert_eq!(causes(refusal(&csv)), [(line, cause)], "{csv}");
        assert_eq!(causes(refusal(book(&[(r#"name="A""#, &csv)]))), [(line, cause)], "{csv}");
    }
    assert_eq!(causes(refusal(format!("{}\n{CLEAN}", row.replace(',', ";")))), [(1, Cause::AboveHeader)]);
    assert_eq!(rows(format!("From,NORTH,To,RIVER,Date,2026-01-05,Total,1253.50,CNY\n{CLEAN}")), ROWS);
}

#[test]
fn hidden_rows_are_read_and_summed_in_a_warning() {
    let csv = format!("{CLEAN}9,20260105,A,B,~800,CNY\n10,20260105,A,B,~5,JPY\nTotal");
    let mut rows: Vec<String> = sheet(&csv).split_inclusive("</row>").map(String::from).collect();
    for (at, tag) in [
        (2, r#"<row hidden="1">"#),
        (3, r#"<row r="7" hidden="true">"#),
        (4, r#"<row ht="0">"#),
        (5, r#"<row hidden="1">"#),
    ] {
        rows[at] = rows[at].replace("<row>", tag);
    }
    rows[1] = rows[1].replace("<row>", r#"<row hidden="0" ht="15">"#);
    let columns =
        r#"<cols><col min="5" max="5" hidden="1"/><col min="7" max="9" hidden="1"/></cols><sheetData>"#;
    let file = replaced(parts("", &[(r#"name="R&amp;D""#, &rows.concat())]), "<sheetData>", columns);
    assert_eq!(super::rows(&file).len(), 4);
    let expected = [
        "hidden columns are read: amount",
        "3 hidden or filtered rows (from line 3) are read like the others: 803.00 CNY, 5 JPY",
    ];
    assert_eq!(warnings(&file, None), expected);
    let table = read(&file, &PAYMENT_COLUMNS, &Options::default()).unwrap();
    assert_eq!(table.warnings().iter().map(Warning::to_string).collect::<Vec<_>>(), expected);
}

#[test]
fn a_placeholder_is_no_result() {
    let with = |calculation: &str, cells: [&str; 8]| {
        let rows = sheet(&format!("note,{HEADER},end_to_end_id\n{}", cells.join(",")));
        replaced(
            parts("", &[(r#"name="A""#, &rows)]),
            "</sheets>",
            &format!("</sheets><calcPr {calculation}/>"),
        )
    };
    let clean = ["x", "1", "2026-01-05", "A", "B", "~5", "CNY", "E"];
    let changed =
        |at: usize, cell| std::array::from_fn(|column| if column == at { cell } else { clean[column] });
    let zero = "<c><f>Z1</f><v>0</v></c>";
    for calculation in [r#"fullCalcOnLoad="1""#, r#"calcMode="manual" calcOnSave="0""#] {
        for cell in [zero, r#"<c s="1"><f>Z1</f><v>0</v></c>"#, r#"<c t="str"><f>Z1</f><v></v></c>"#] {
            for at in 1..clean.len() {
                assert_eq!(
                    causes(refusal(with(calculation, changed(at, cell)))),
                    [(2, Cause::Uncalculated)],
                    "{at} {cell}"
                );
            }
            assert_eq!(rows(with(calculation, changed(0, cell))), ["1 2026-01-05 A>B 500 CNY E"]);
        }
        let mut array = changed(0, r#"<c><f t="array" ref="A2:B2">Y1:Z1</f><v>0</v></c>"#);
        array[1] = "~0";
        assert_eq!(causes(refusal(with(calculation, array))), [(2, Cause::Uncalculated)]);
        assert_eq!(rows(with(calculation, changed(1, "~0"))), ["0 2026-01-05 A>B 500 CNY E"]);
    }
    assert_eq!(rows(with("", changed(1, zero))), ["0 2026-01-05 A>B 500 CNY E"]);
    assert_eq!(causes(refusal(with("", changed(4, zero)))), [(2, Cause::ZeroResult)]);
    let itself = r#"<c t="str"><f>Z1</f><v>=Z1</v></c>"#;
    assert_eq!(causes(refusal(with("", changed(4, itself)))), [(2, Cause::Uncalculated)]);
    assert_eq!(
        warnings(CLEAN.replace("RIVER", "=UPPER(G2)").as_bytes(), None),
        ["line 2: to looks like a formula, but is text and is read as it stands"]
    );
}

#[test]
fn a_result_that_is_to_be_calculated_on_opening_is_stale() {
    let formula = "<c><f>G2-H2</f><v>9000</v></c>";
    for (calculation, [amount, other, total], is_stale, has_stale_others) in [
        (r#"fullCalcOnLoad="1""#, [formula, "~1", "~9000"], true, false),
        (r#"fullCalcOnLoad="true""#, [formula, formula, "~9000"], true, true),
        (r#"fullCalcOnLoad="1""#, ["~9000", formula, "~9000"], false, true),
        (r#"fullCalcOnLoad="1""#, ["~9000", "~1", formula], false, false),
        (r#"calcMode="manual" calcOnSave="0""#, [formula, "~1", "~9000"], true, false),
        ("", [formula, formula, formula], false, false),
    ] {
        let rows = sheet(&format!("{HEADER},gross\n1,2026-01-05,A,B,{amount},CNY,{other}\nTotal,,,,{total}"));
        let file = replaced(
            parts("", &[(r#"name="A""#, &rows)]),
            "</sheets>",
            &format!("</sheets><calcPr {calculation}/>"),
        );
        let payments = read_payments(&file, &Options::default(), &[]).unwrap();
        assert_eq!(
            (payments.warnings(), payments.has_stale_others()),
            (Vec::from_iter(is_stale.then_some(Warning::StaleFormulas)), has_stale_others),
            "{calculation} {rows}"
        );
    }
}

#[test]
fn a_table_in_markup_is_called_what_it_is() {
    let excel = "urn:schemas-microsoft-com:office:spreadsheet";
    for (text, format) in [
        ("<table border=1><tr><td>id<td>date</table>".to_owned(), Format::WebPage),
        ("\u{feff}\r\n<!DOCTYPE html><HTML><meta charset=gbk><TABLE></TABLE>".into(), Format::WebPage),
        ("<?xml version='1.0'?><!-- export --><html><body><table/></body></html>".into(), Format::WebPage),
        ("MIME-Version: 1.0\r\nContent-Type: multipart/related; boundary=x\r\n".into(), Format::WebArchive),
        (
            format!("<?xml version='1.0'?><?mso-application?><ss:Workbook xmlns:ss='{excel}'/>"),
            Format::XmlWorkbook,
        ),
        ("<?xml version='1.0'?><office:document/>".into(), Format::FlatOpenDocument),
    ] {
        for file in [
            text.clone().into_bytes(),
            utf16(&format!("\u{feff}{}", text.trim_start_matches('\u{feff}')), u16::to_le_bytes),
        ] {
            assert_eq!(crate::read::Form::of(&file), crate::read::Form::Text, "{text}");
            assert_eq!(refusal(file), format.into(), "{text}");
        }
    }
    assert_eq!(refusal(b"\x09\x08\x08\0\0\0\x10\0"), Format::OtherWorkbook.into());
    assert_eq!(
        crate::read::Form::of(b"<Body><Table><GrpHdr></GrpHdr></Table></Body>"),
        crate::read::Form::Xml
    );
}
