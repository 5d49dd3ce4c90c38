//! The shapes and encodings of CSV files, and the flags.

use encoding_rs::{BIG5, GB18030, SHIFT_JIS, UTF_16LE, WINDOWS_1251, WINDOWS_1252};

use super::*;

#[test]
fn every_shape_gives_the_same_rows() {
    let each_line =
        |change: fn(&str) -> String| CLEAN.lines().map(|line| change(line) + "\n").collect::<String>();
    for file in [
        CLEAN.to_owned(),
        CLEAN.trim_end().to_owned(),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace('\n', "\r\r\n"),
        CLEAN.replace('\n', "\n\n  \n,,,,,\n,,,,,,,,\n\u{3000},\n"),
        CLEAN.replace(',', "\t"),
        CLEAN.replace(',', " \u{a0},\t\u{3000}"),
        format!("\u{feff}sep=;\n{}", CLEAN.replace(',', ";").replace('.', ",")),
        format!("Payments; \"all, of 5\nid,date\n\n{CLEAN}\u{1a}"),
        CLEAN.replace(HEADER, " ID ,Date*,FROM:,Ｔｏ,Amount,\"Currency\""),
        CLEAN.replace("\n8", &format!("\n\u{feff}{HEADER}\n8")),
        CLEAN.replace("007", "=\"007\""),
        CLEAN.replace("007", "\"=\"\"007\"\"\""),
        CLEAN.replace("007", "'007"),
        CLEAN.replace("HILL BANK", "HILL\u{a0}BANK\0\0"),
        CLEAN.replace("CNY\n", "cny,\n"),
        CLEAN.replace("1250.50", " \"1,250.50\" "),
        format!("{CLEAN}Total,,,,1253.50,\n"),
        format!("{CLEAN}合计：,,,,\"1,253.50\",CNY\n"),
        format!("{CLEAN},,,,1253.5,\n"),
        CLEAN.replace("\n8", "\nSubtotal,,,,1250.50,\n8") + "Subtotal,,,,3,\nTotal,,,,1253.5,\n",
        each_line(|line| format!("{line},")),
        each_line(|line| format!("\"{}\"", line.replace(',', "\", \""))),
        each_line(|line| line.rsplit(',').collect::<Vec<_>>().join(",")),
        each_line(|line| format!("\"a,\"\"b\"\"\r\nc\",{line},\"Star\" 12\"")) + "checked,,,,,,,\n",
    ] {
        assert_eq!(rows(&file), ROWS, "{file:?}");
    }
    assert_eq!(rows(HEADER), [""; 0]);
}

#[test]
fn a_row_has_the_line_on_which_it_begins() {
    for end in ["\n", "\r\n", "\r"] {
        let file =
            format!("title\n\n{HEADER},note\n1,20260105,A,B,1,CNY,\"a\nb\"\n\n2,20260105,A,B,1,CNY,\n");
        let payments = read_payments(file.replace('\n', end).as_bytes(), &Options::default(), &[]).unwrap();
        assert_eq!(payments.iter().map(|payment| payment.line).collect::<Vec<_>>(), [4, 7]);
    }
}

/// A row is never dropped or shifted without a word.
#[test]
fn broken_rows_are_refused() {
    let row = "CNY,2026-01-05,A,B";
    for (rows, line, cause) in [
        (format!("1,{row},5,\"open\n2,{row},6,\n"), 2, Cause::UnclosedQuote),
        (format!("1,{row},5,\"open\n2,{row},6,\"closed\"\n"), 2, Cause::UnclosedQuote),
        (format!("1,{row},5,\"\n2,{row},6,\"\n"), 2, Cause::UnclosedQuote),
        (format!("1,{row},1,200.50,rent\n"), 2, Cause::RowWidth { cells: 8, header: 7 }),
        (format!("1,{row},12,50,\n"), 2, Cause::RowWidth { cells: 8, header: 7 }),
        (format!("1,{row},5,\n2,{row},12"), 3, Cause::CutShort),
        (format!("1,{row},5,\n2\n"), 3, Cause::Empty),
        (format!("1,{row},5,\n,,,,,6,\n"), 3, Cause::Empty),
        (format!("1,{row},5,\nTotal,,,,,6,\n"), 3, Cause::WrongTotal),
        (format!("1,{row},5,\nTotal,CNY,2026-01-05,A,,5,\n"), 3, Cause::Empty),
    ] {
        let file = format!("id,currency,date,from,to,amount,note\n{rows}");
        assert_eq!(causes(refusal(file)), [(line, cause)], "{rows}");
    }
    assert_eq!(causes(refusal(format!("no,{HEADER}\n1;2;2026-01-05;A;B;5;CNY\n"))), [(2, Cause::Empty)]);
    assert_eq!(rows(format!("{HEADER}\nTotal,20260105,SUM,B,1,CNY")), ["Total 2026-01-05 SUM>B 100 CNY"]);
}

#[test]
fn a_refusal_lists_the_first_faults_in_order() {
    let file = format!("{HEADER}\n{}", "1,20260105,A,B,x,CNY\n1E+11,20260105,A,B,1,CNY\n".repeat(50));
    let TableError::Rows { faults, more } = refusal(file) else { panic!() };
    assert_eq!((faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), more), ((2..22).collect(), 80));
    let error = refusal(format!("{HEADER}\n{}", "1,20260105,A,B,1.200,CNY\n".repeat(3)));
    assert_eq!(
        error.to_string(),
        "line 2: amount \"1.200\" is ambiguous, as no amount shows the decimal mark: pass --decimal-point or --decimal-comma; and 2 more"
    );
}

fn in_encoding(encoding: &'static encoding_rs::Encoding) -> Options {
    Options { encoding: encoding.name().parse().ok(), ..Options::default() }
}

#[test]
fn a_byte_order_mark_needs_no_flag_and_overrules_it() {
    let text = CLEAN.replace("NORTH", "工商银行");
    assert_eq!(rows(&text)[0], ROWS[0].replace("NORTH", "工商银行"));
    let marked = format!("\u{feff}{text}");
    for file in [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into_bytes()] {
        assert_eq!(rows(&file), rows(&text));
        assert_eq!(rows_with(&file, &in_encoding(GB18030)).unwrap(), rows(&text));
    }
    let unmarked = utf16(CLEAN, u16::to_le_bytes);
    assert!(refusal(&unmarked).to_string().contains("--encoding utf-16le"));
    assert_eq!(rows_with(&unmarked, &in_encoding(UTF_16LE)).unwrap(), ROWS);
}

/// The second bytes of ソ and 功 are a backslash.
#[test]
fn any_other_encoding_needs_the_flag_whichever_column_shows_it() {
    for (name, encoding) in [
        ("工商银行", GB18030),
        ("山田ソフト", SHIFT_JIS),
        ("成功", BIG5),
        ("Müller", WINDOWS_1252),
        ("Банк", WINDOWS_1251),
    ] {
        for text in [
            CLEAN.replace("NORTH", name),
            CLEAN.replace("currency", "currency,name").replace("CNY", &format!("CNY,{name}")),
        ] {
            let error = refusal(encoded(&text, encoding));
            assert_eq!((error.line(), error.flag()), (Some(2), Some("--encoding")), "{name}");
            assert!(error.to_string().contains("--encoding gb18030"), "{error}");
            assert_eq!(rows_with(encoded(&text, encoding), &in_encoding(encoding)).unwrap(), rows(&text));
        }
    }
}

#[test]
fn no_flag_helps_a_file_that_contradicts_its_mark() {
    let stray = [format!("\u{feff}{HEADER}\r1,20260105,A").as_bytes(), b"\xff,B,1,CNY"].concat();
    let cut = [utf16(&format!("\u{feff}{CLEAN}"), u16::to_le_bytes), vec![b'9']].concat();
    for (file, expected) in [
        (stray, "line 2: a byte cannot be decoded as UTF-8"),
        (cut, "line 4: a byte cannot be decoded as UTF-16LE"),
    ] {
        let error = refusal(file);
        assert!(error.to_string().starts_with(expected) && error.flag().is_none(), "{error}");
    }
}

#[test]
fn an_instant_has_one_date_in_a_zone_and_none_without() {
    let options = Options { zone: "Asia/Shanghai".parse().ok(), ..Options::default() };
    let file = |date: &str| format!("{HEADER}\n1,{date},A,B,1,CNY\n");
    for (date, written) in [
        ("2026-01-05T23:30:00Z", 5),
        ("2026-01-06T07:30:00.5+08:00", 6),
        ("2026-01-05 18:30 -0500", 5),
        ("5.1.2026 23:30 UTC", 5),
        ("6 Jan 2026 7:30:00 +08", 6),
    ] {
        assert_eq!(causes(refusal(file(date))), [(2, Cause::NoZone)], "{date}");
        let payments = read_payments(file(date).as_bytes(), &options, &[]).unwrap();
        let row = payments.iter().next().unwrap();
        assert_eq!([row.date, row.written_date].map(|date| date.number() % 100), [6, written], "{date}");
    }
    assert_eq!(rows_with(file("2026-01-05 23:30"), &options).unwrap(), ["1 2026-01-05 A>B 100 CNY"]);
}

#[test]
fn flags_name_and_supply_columns() {
    let read = |file: &str, columns, values| {
        rows_with(file, &Options { columns: pairs(columns), values: pairs(values), ..Options::default() })
    };
    let file = "no,to,Bank To,amount,amount\n1,X,B,5,6\n";
    let values = &[("currency", "czk"), ("date", "5.1.2026"), ("from", "A")];
    let chosen = read(file, &[("id", "no"), ("to", "bank_to"), ("amount", "#5")], values);
    assert_eq!(chosen.unwrap(), ["1 2026-01-05 A>B 600 CZK"]);
    let twice = read(file, &[("id", "no")], values).unwrap_err();
    assert!(matches!(twice, TableError::TwoColumns { line: 1, first: 4, second: 5, .. }), "{twice}");
    for (columns, lacks) in [(&[][..], "id"), (&[("id", "no"), ("to", "bank_too")], "bank_too")] {
        let error = read(file, columns, values).unwrap_err();
        assert!(
            matches!(&error, TableError::NoHeader { line: Some(1), missing, .. } if *missing == [lacks]),
            "{error}"
        );
    }
    assert!(matches!(read(CLEAN, &[("payee", "to")], &[]), Err(TableError::Flag { .. })));
    assert!(matches!(read(CLEAN, &[], &[("to", "A"), ("to", "B")]), Err(TableError::Flag { .. })));
    assert_eq!(read(&CLEAN.replacen("CNY", "", 1), &[], &[("currency", "CNY")]).unwrap(), ROWS);
    assert_eq!(causes(read(CLEAN, &[], &[("date", "5.1.2026")]).unwrap_err()), [(3, Cause::NotAsSet)]);
}

#[test]
fn other_columns_are_read_by_the_same_rules() {
    let columns = [
        Column::required("id", Kind::Text).or(&["transaction_id"]),
        Column::required("balance", Kind::Amount),
        Column::optional("date", Kind::Date),
    ];
    let file = "\u{feff}Transaction ID,balance\r\n'=1+1,-5.25\r\n,\r\n1E+2,\r\n";
    let table = read(file.as_bytes(), &columns, &Options::default()).unwrap();
    let read: Vec<_> =
        table.rows().map(|row| (row.line(), row.text(0), row.amount(1, 2), row.date(2))).collect();
    assert_eq!(read, [(2, "=1+1", Ok(Some(-525)), Ok(None)), (4, "1E+2", Ok(None), Ok(None))]);
    assert_eq!((table.len(), table.has(1), table.has(2)), (2, true, false));
}

#[test]
fn what_is_no_table_or_past_a_limit_is_refused() {
    let mut encrypted = b"\xd0\xcf\x11\xe0".to_vec();
    encrypted.resize(512, 0);
    assert_eq!(refusal(&encrypted), Format::OtherWorkbook.into());
    encrypted.extend(utf16("EncryptedPackage", u16::to_le_bytes));
    assert_eq!(refusal(encrypted), Format::Encrypted.into());
    assert_eq!(refusal(b"\x1f\x8b\x08"), Format::Archive.into());
    assert_eq!(refusal(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0"), Format::Binary.into());
    for empty in ["", "\u{feff}", " \r\n\r\n"] {
        assert_eq!(refusal(empty), TableError::Empty);
    }
    assert_eq!(refusal(vec![0; MAX_CSV_BYTES + 1]), Limit::CsvBytes.at(None));
    assert_eq!(refusal(format!("{CLEAN}{}", "x,".repeat(1_025))), Limit::FilledCells.at(Some(4)));
    assert_eq!(refusal(format!("{}\n{CLEAN}", "x,".repeat(1_025))), Limit::FilledCells.at(Some(1)));
    assert_eq!(rows(format!("{}\n{CLEAN}", "x,".repeat(1_024))), ROWS);
    assert_eq!(
        refusal(format!("{}{CLEAN}", ("x".repeat(1 << 19) + "\n").repeat(8))),
        Limit::TitleBytes.at(None)
    );
    assert_eq!(refusal(format!("{CLEAN}{}", "\n".repeat(10_000_000))), Limit::Lines.at(None));
    assert_eq!(refusal(format!("{CLEAN}{}", ",".repeat(16_384))), Limit::Cells.at(Some(4)));
    assert_eq!(refusal(format!("{CLEAN}{}", "x".repeat((1 << 20) + 1))), Limit::CellBytes.at(Some(4)));
}
