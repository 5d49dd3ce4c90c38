//! Whole files against a journal: what a file states agrees, differs, or is named.

use tercet_iso20022::table::Options;

use super::*;

/// `A` pays 100 to `B` and 7 to `C`, and `B` gives 30 back.
fn books() -> Books {
    books_with_second("T2", 700)
}

/// The same, with another id and amount of the payment to `C`.
fn books_with_second(id: &str, amount: i64) -> Books {
    let mut spool = Spool::default();
    let mut line = |seq, id: &str, side: v1::posting::Side, amount, other: &str, kind: v1::entry::Kind| {
        let line = v1::StatementLine {
            seq,
            date: "2026-01-05".into(),
            key: format!("k{seq}"),
            kind: kind.into(),
            side: side.into(),
            amount,
            balance: "0".into(),
            counterparty: other.into(),
            references: Some(v1::References { transaction_id: id.into(), ..Default::default() }),
            ..Default::default()
        };
        item_of(&line, CurrencySpec::of_iso("CNY").unwrap(), &mut spool).unwrap()
    };
    let (debit, payment) = (v1::posting::Side::Debit, v1::entry::Kind::Payment);
    let items = vec![
        line(1, "T1", debit, 10_000, "B", payment),
        line(2, id, debit, amount, "C", payment),
        line(3, "R1", v1::posting::Side::Credit, 3_000, "B", v1::entry::Kind::Reversal),
    ];
    Books { items, spool, names: names::example(), ..Books::default() }
}

/// The kinds of the differences, and after a bar what was not compared. The file need not have every posting.
fn verdict_on(mut books: Books, text: &str, claim: Claim) -> String {
    let known = [CurrencySpec::of_iso("CNY").unwrap()];
    let read = Parsed::parse(Vec::from(text).into(), Options::default())
        .and_then(|file| file.source(&books.names, &known));
    let mut source = match read {
        Ok(source) => Source { claim, ..source },
        Err(error) => return error.to_string(),
    };
    books
        .items
        .retain(|item| text.contains(item.line(&books.spool).unwrap().texts().references.transaction_id));
    resolve_banks(&mut source, &mut books).unwrap();
    let comparison = compare(&source, &books).unwrap();
    let result = Reconciled { comparison, period: v1::Period::default(), source: &source, books: &books };
    let json: serde_json::Value =
        serde_json::from_str(&to_json(&result, "A").collect::<Result<String, _>>().unwrap()).unwrap();
    for one in json["differences"].as_array().unwrap().iter().filter(|one| one["kind"] == "counterparty") {
        let [name, stated] = [&one["field"], &one["file"]["value"]].map(|text| text.as_str().unwrap());
        assert!(!name.is_empty() && text.contains(stated) && one["journal"]["value"].is_string(), "{one}");
    }
    let list = |name: &str, field: &str| {
        json[name]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one[field].as_str().unwrap())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let unchecked = list("not_compared", "what");
    format!("{}|{unchecked}", list("differences", "kind"))
}

fn verdict(text: &str) -> String {
    verdict_on(books(), text, Claim::Statement)
}

/// `a/b=text` as elements.
fn xml(paths: &str) -> String {
    let element = |one: &str| {
        let (path, text) = one.split_once('=').unwrap();
        let attribute = |name: &str| if matches!(name, "Amt" | "TtlAmt") { " Ccy='CNY'" } else { "" };
        path.rsplit('/')
            .fold(text.to_owned(), |inner, name| format!("<{name}{}>{inner}</{name}>", attribute(name)))
    };
    paths.split_whitespace().map(element).collect()
}

fn statement(inner: &str) -> String {
    format!("<BkToCstmrStmt><Stmt><Id>S</Id>{}{inner}</Stmt></BkToCstmrStmt>", xml("Acct/Id/Othr/Id=A"))
}

fn entry(amount: &str, own: &str, details: &str) -> String {
    let (side, amount) = amount.strip_prefix('+').map_or(("DBIT", amount), |amount| ("CRDT", amount));
    let values = xml(&format!("Amt={amount} CdtDbtInd={side} BookgDt/Dt=2026-01-05 {own}"));
    format!("<Ntry>{values}<NtryDtls>{details}</NtryDtls></Ntry>")
}

fn detail(id: &str, inner: &str) -> String {
    format!("<TxDtls>{}{inner}</TxDtls>", xml(&format!("Refs/TxId={id}")))
}

#[test]
fn a_bank_without_payments_agrees_only_with_rows_that_are_certainly_between_other_banks() {
    let payment = books().items.remove(0);
    let settlement = Item { is_settlement: true, ..payment };
    // The banks of each row, the journal's posting, the file's claim, and whether they agree.
    for (rows, posting, claim, agrees) in [
        ("B,C", None, Claim::Payments, true),
        ("1002,CCCCCNGZ001 AAAACNBJ200,B", None, Claim::Payments, true),
        ("B,C", Some(&settlement), Claim::Payments, true),
        ("B,C", Some(&payment), Claim::Payments, false),
        ("B,C", Some(&payment), Claim::Part, false),
        ("", None, Claim::Payments, false),
        ("B,C B,AAAACNBX", None, Claim::Payments, false),
        ("B,C 1001,B", None, Claim::Payments, false),
        ("B,C B,102100099996", None, Claim::Payments, false),
        ("B,C AAAACNBJ001,B", None, Claim::Payments, false),
    ] {
        let lines = rows.split_whitespace().map(|banks| format!("2026-01-05,{banks},1,CNY\n"));
        let text = format!("date,from,to,amount,currency\n{}", String::from_iter(lines));
        let books = Books { items: Vec::from_iter(posting.copied()), ..books() };
        let read = Parsed::parse(Vec::from(text).into(), Options::default())
            .and_then(|file| file.source(&books.names, &[]));
        let source = Source { claim, ..read.unwrap() };
        let result = compare(&source, &books).unwrap();
        assert_eq!(result.count() == 0 && !result.is_vacuous(), agrees, "{rows} {claim:?}");
    }
}

#[test]
fn the_banks_of_an_entry_are_compared_where_the_journal_knows_them() {
    for (agents, expected) in [
        ("DbtrAgt=AAAACNBJ CdtrAgt=BBBBCNSH123", "|"),
        ("CdtrAgt=CCCCCNGZ", "counterparty|"),
        ("DbtrAgt=CCCCCNGZ CdtrAgt=BBBBCNSH", "counterparty|"),
        ("DbtrAgt=BBBBCNSH CdtrAgt=AAAACNBJ", "counterparty, counterparty|"),
        ("CdtrAgt=DDDDCNBJ", "|CdtrAgt"),
        ("InstdAgt=HOUSCNBJ CdtrAgt=BBBBCNSH", "|"),
        ("InstdAgt=HOUSCNBJ CdtrAgt=CCCCCNGZ", "counterparty|"),
        ("InstdAgt=BBBBCNSH CdtrAgt=CCCCCNGZ", "|CdtrAgt"),
        ("IntrmyAgt1=BBBBCNSH CdtrAgt=CCCCCNGZ", "|CdtrAgt"),
        ("InstdAgt=DDDDCNBJ CdtrAgt=CCCCCNGZ", "|InstdAgt, CdtrAgt"),
    ] {
        let agents = format!("<RltdAgts>{}</RltdAgts>", xml(&agents.replace('=', "/FinInstnId/BICFI=")));
        assert_eq!(verdict(&statement(&entry("100", "", &detail("T1", &agents)))), expected, "{agents}");
    }
    for (amount, id, paths, expected) in [
        ("100", "T1", "RltdAgts/CdtrAgt/FinInstnId/ClrSysMmbId/MmbId=102100099996", "counterparty|"),
        ("100", "T1", "RltdPties/CdtrAcct/Id/Othr/Id=C", "counterparty|"),
        ("100", "T1", "RltdPties/Cdtr/Pty/Nm=Ann", "|Cdtr"),
        ("+30", "R1", "RltdAgts/DbtrAgt/FinInstnId/BIC=BBBBCNSH", "|"),
        ("+30", "R1", "RltdAgts/CdtrAgt/FinInstnId/BIC=BBBBCNSH", "|"),
        ("+30", "R1", "RltdAgts/DbtrAgt/FinInstnId/BIC=CCCCCNGZ", "counterparty|"),
    ] {
        assert_eq!(verdict(&statement(&entry(amount, "", &detail(id, &xml(paths))))), expected, "{paths}");
    }
}

#[test]
fn two_banks_may_use_one_id_for_one_amount() {
    let books = books_with_second("T1", 10_000);
    let file = "id,date,from,to,amount,currency\nT1,2026-01-05,A,CCCCCNGZ,100,CNY\nT1,2026-01-05,A,BBBBCNSH,100,CNY\n";
    assert_eq!(verdict_on(books, file, Claim::Payments), "|");
}

#[test]
fn an_entry_is_the_sum_of_its_details() {
    let both = detail("T1", &xml("Amt=100")) + &detail("T2", &xml("AmtDtls/TxAmt/Amt=7"));
    let batch = |paths| format!("<Btch>{}</Btch>{both}", xml(paths));
    for (amount, details, expected) in [
        ("107", both.clone(), "|"),
        ("133", both.clone(), "entry_total|"),
        ("107", both.replace(">7<", ">8<"), "amount|"),
        ("77", both.clone() + &detail("R1", &xml("Amt=30 CdtDbtInd=CRDT")), "|"),
        ("+107", both.replace("</Refs>", "</Refs><CdtDbtInd>DBIT</CdtDbtInd>"), "entry_total|"),
        ("107", batch("NbOfTxs=2 TtlAmt=107 CdtDbtInd=DBIT"), "|"),
        ("107", batch("NbOfTxs=3"), "entry_total|"),
        ("107", batch("TtlAmt=108"), "entry_total|"),
        ("107", batch("TtlAmt=107 CdtDbtInd=CRDT"), "entry_total|"),
        ("100", detail("T1", &xml("Amt=90")), "entry_total|"),
        ("100", detail("T1", &xml("Amt=100 CdtDbtInd=CRDT")), "entry_total|"),
        ("90", detail("T1", &xml("Amt=100")), "amount|"),
        ("100", detail("T1", &xml("Amt=90 Chrgs/Rcrd/Amt=10")), "|TxDtls/Amt, TxDtls/Chrgs"),
        ("100", detail("T1", "<Amt Ccy='USD'>14</Amt>"), "|TxDtls/Amt"),
    ] {
        assert_eq!(verdict(&statement(&entry(amount, "", &details))), expected, "{amount} {details}");
    }
}

#[test]
fn what_else_an_entry_says_is_compared_or_named() {
    for (amount, id, own, inner, expected) in [
        ("100", "T1", "Sts/Cd=BOOK RvslInd=false ValDt/Dt=2026-01-05 AcctSvcrRef=1-0", "AddtlTxInf=k1", "|"),
        ("100", "T1", "RvslInd=true", "", "reversal|"),
        ("+30", "R1", "RvslInd=true", "", "|"),
        ("+30", "R1", "RvslInd=false", "", "reversal|"),
        ("100", "T1", "Sts=PDNG", "", "missing_in_file|pending entries"),
        ("100", "T1", "Sts/Prtry=HELD", "", "|Ntry/Sts"),
        ("100", "T1", "ValDt/Dt=2026-01-06 AcctSvcrRef=X", "", "|AcctSvcrRef, ValDt"),
        ("100", "T1", "Novelty/Cd=1", "RmtInf/Ustrd=rent&amp;more", "|Ntry/Novelty, TxDtls/RmtInf"),
    ] {
        assert_eq!(
            verdict(&statement(&entry(amount, own, &detail(id, &xml(inner))))),
            expected,
            "{own} {inner}"
        );
    }
}

#[test]
fn what_a_statement_says_of_itself_is_compared_or_named() {
    let (first, second) = (entry("100", "", &detail("T1", "")), entry("+30", "", &detail("R1", "")));
    let summary = |name: &str, paths: &str| format!("<TxsSummry><{name}>{}</{name}></TxsSummry>", xml(paths));
    let balance = |code: &str, amount: u8| {
        format!(
            "<Bal>{}</Bal>",
            xml(&format!("Tp/CdOrPrtry/Cd={code} Amt={amount} CdtDbtInd=DBIT Dt/Dt=2026-01-05"))
        )
    };
    for (head, expected) in [
        (summary("TtlNtries", "NbOfNtries=2 Sum=130 TtlNetNtryAmt=70 CdtDbtInd=DBIT"), "|"),
        (summary("TtlNtries", "TtlNetNtry/Amt=70"), "|"),
        (summary("TtlNtries", "TtlNetNtryAmt=70 CdtDbtInd=CRDT"), "summary|"),
        (summary("TtlNtries", "NbOfNtries=3"), "summary|"),
        (summary("TtlDbtNtries", "NbOfNtries=1 Sum=100.00"), "|"),
        (summary("TtlCdtNtries", "Sum=100"), "summary|"),
        (summary("TtlNtriesPerBkTxCd", "Sum=1"), "|Stmt/TxsSummry"),
        (balance("OPBD", 0) + &balance("PRCD", 0) + &balance("CLBD", 70), "|"),
        (balance("OPBD", 0) + &balance("PRCD", 1), "opening_balance|"),
        (balance("CLAV", 1), "|balance CLAV"),
    ] {
        assert_eq!(verdict(&statement(&format!("{head}{first}{second}"))), expected, "{head}");
    }
    let total = summary("TtlNtries", "NbOfNtries=2");
    let page = |number: u8, entry: &str| {
        statement(&format!(
            "<StmtPgntn>{}</StmtPgntn>{total}{entry}",
            xml(&format!("PgNb={number} LastPgInd={}", number == 2))
        ))
    };
    for (file, expected) in [
        (page(1, &first) + &page(2, &second), "|"),
        (page(1, &first), "|other pages, Stmt/TxsSummry"),
        (statement(&first) + &statement("").replace(">A<", ">B<"), "|Stmt"),
        (statement(&first).replace(">A<", ">CN12<"), "|account"),
        (statement(&first).replace("</Acct>", "<Ownr><Nm>BBBBCNSH</Nm></Ownr></Acct>"), "|Acct/Ownr"),
        (statement(&first) + &xml("BkToCstmrAcctRpt/GrpHdr/MsgId=1"), "|BkToCstmrAcctRpt"),
    ] {
        assert_eq!(verdict(&file), expected, "{file}");
    }
    assert_eq!(verdict_on(books(), &statement(&(total + &first)), Claim::Part), "|TtlNtries/NbOfNtries");
}

#[test]
fn each_column_and_row_of_a_table_is_compared_or_named() {
    let payments =
        "id,date,from,to,amount,currency\nT1,2026-01-05,A,BBBBCNSH,100,CNY\nT2,2026-01-05,A,CCCCCNGZ,7,CNY\n";
    let split = "date,id,debit,credit\n2026-01-05,T1,100,\n2026-01-05,T2,7,0.00\n2026-01-05,R1,-,30\n";
    let with = |title: &str, cell: &str| {
        payments.replace("currency", &format!("currency,{title}")).replace("CNY", &format!("CNY,{cell}"))
    };
    for (file, expected) in [
        (payments.to_owned(), "|"),
        (payments.replace("BBBBCNSH,100", "CCCCCNGZ,100").replace("CCCCCNGZ,7", "BBBBCNSH,7"), "counterparty, counterparty|"),
        (payments.replace("BBBBCNSH", "Bank B"), "|to"),
        (format!("{payments}T3,2026-01-05,B,C,1,CNY\nTotal,,,,108,\n"), "|"),
        (format!("{payments}T3,2026-01-05,104100000004,C,1,CNY\n"), "|row of the bank"),
        (format!("{payments}Total,,,,133,\n"), "summary|"),
        (format!("{payments},,,,133,\n"), "|amount without a date"),
        ("date,reference,debit,credit\n2026-01-05,T1,100,\n,T9,500,\n".to_owned(), "summary|"),
        (format!("Opening balance: 5\n{payments}"), "|text above the header"),
        (with("fee,empty", "1,"), "|column fee"),
        (with("value date", "5.1.2026"), "|"),
        (with("value date", "soon"), "|column value date"),
        (with("counterparty", "\"two\nlines\""), "|column counterparty"),
        (with("side", "CREDIT"), "|column side"),
        (with("balance", "1"), "|column balance"),
        (split.to_owned(), "|"),
        (format!("{split}Total,,107,30\n"), "|"),
        (format!("{split}Total,,107,31\n"), "summary|"),
        (split.replace(",100", ",-100").replace(",7", ",-7"), "|"),
        (split.replace("-,30", "-30,"), "|"),
        (split.replace("7,0.00", ",7"), "missing_in_journal, missing_in_file|"),
        (split.replace("7,0.00", "7,7"), "line 3: the row has both a debit and a credit"),
        (split.replace("date,id,debit,credit", "Booking Date,Reference,Withdrawals,Deposits"), "|"),
        (
            "交易日期,流水号,借方发生额（元）,贷方发生额（元）,余额,币种,对方行号,摘要\n20260105,,,,0,人民币,,期初余额\n\
             20260105,T1,100.00,,-100,人民币,102100099996,\n合计,,100.00,,,,,\n"
                .to_owned(),
            "counterparty|column 余额",
        ),
        ("日期,编号,金额,借贷标志,币种\n20260105,T1,100,借,CNY\n20260105,R1,30,贷,CNY\n".to_owned(), "|"),
    ] {
        assert_eq!(verdict(&file), expected, "{file}");
    }
}
