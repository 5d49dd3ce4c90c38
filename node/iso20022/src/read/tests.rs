//! The reader on whole files: the made day, the spellings of one message, faults, limits and mutations.

use std::io::Write;

use super::*;
use crate::message::{Direction, Transaction};

const MADE_DAY: [&[u8]; 5] = [
    include_bytes!("../../tests/data/made-day-1-pacs008-bulk.xml"),
    include_bytes!("../../tests/data/made-day-2-pacs008-gb18030.xml"),
    include_bytes!("../../tests/data/made-day-3-pacs009-utf16.xml"),
    include_bytes!("../../tests/data/made-day-4-pacs004-returns.xml"),
    include_bytes!("../../tests/data/made-day-5-pacs008-partly-wrong.xml"),
];

const PAYMENT: &str = r#"<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pacs.008.001.08">
<FIToFICstmrCdtTrf>
<GrpHdr><MsgId>M1</MsgId><CreDtTm>2026-01-04T23:30:00-05:00</CreDtTm><NbOfTxs>1</NbOfTxs></GrpHdr>
<CdtTrfTxInf>
<PmtId><EndToEndId>Mü-1</EndToEndId><TxId>T1</TxId></PmtId>
<IntrBkSttlmAmt Ccy="CNY">10.50</IntrBkSttlmAmt><IntrBkSttlmDt>2026-01-05</IntrBkSttlmDt>
<DbtrAgt><FinInstnId><BICFI>AAAACNBJ</BICFI></FinInstnId></DbtrAgt>
<CdtrAgt><FinInstnId><BICFI>BBBBCNSH</BICFI></FinInstnId></CdtrAgt>
</CdtTrfTxInf>
</FIToFICstmrCdtTrf>
</Document>
"#;
const PAYMENT_ROW: &str = "Mü-1|T1|2026-01-05|1050|AAAACNBJ|BBBBCNSH|";

const STATEMENT: &str = r#"<BkToCstmrStmt><GrpHdr><MsgId>S1</MsgId></GrpHdr>
<Stmt><FrToDt><FrDtTm>2026-01-05T00:00:00</FrDtTm><ToDtTm>2026-01-06T23:59:59Z</ToDtTm></FrToDt>
<Acct><Id><Othr><Id>A</Id></Othr></Id><Ccy>EUR</Ccy><Ownr><Nm>O</Nm></Ownr><Nm>N</Nm></Acct>
<Bal><Tp><CdOrPrtry><Cd>OPBD</Cd></CdOrPrtry></Tp><Amt Ccy="EUR">1</Amt><CdtDbtInd>DBIT</CdtDbtInd><Dt><Dt>2026-01-05</Dt></Dt></Bal>
<Ntry><Amt Ccy="EUR">3</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>BOOK</Sts><NtryDtls>
<TxDtls><Refs><EndToEndId>a</EndToEndId></Refs><Amt Ccy="EUR">4</Amt></TxDtls>
<TxDtls><Refs><TxId>b</TxId></Refs><AmtDtls><TxAmt><Amt Ccy="EUR">1</Amt></TxAmt></AmtDtls><CdtDbtInd>DBIT</CdtDbtInd></TxDtls>
</NtryDtls><ValDt><Dt>2026-01-07</Dt></ValDt><BookgDt><DtTm>2026-01-05T10:00:00+08:00</DtTm></BookgDt></Ntry>
<Ntry><Amt Ccy="EUR">5</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts><Cd>PDNG</Cd></Sts><ValDt><Dt>2026-01-06</Dt></ValDt>
<NtryDtls><TxDtls><Refs><EndToEndId>c</EndToEndId></Refs><Amt Ccy="USD">6</Amt></TxDtls></NtryDtls></Ntry></Stmt>
<Stmt><Acct><Id><IBAN>DE1</IBAN></Id></Acct><Ntry><Amt Ccy="JPY">7</Amt><CdtDbtInd>CRDT</CdtDbtInd><NtryDtls>
<TxDtls><Refs><EndToEndId>d</EndToEndId></Refs></TxDtls><TxDtls><Refs><EndToEndId>e</EndToEndId></Refs></TxDtls>
</NtryDtls></Ntry></Stmt></BkToCstmrStmt>"#;

fn row(one: &Transaction<'_>) -> String {
    let amount = one.amount.map(|amount| amount.minor_units.to_string()).unwrap_or_default();
    let fault = one.fault.as_ref().map_or("", |fault| fault.code.code());
    [one.end_to_end_id, one.tx_id, one.date_text, &amount, one.debited_agent, one.credited_agent, fault]
        .join("|")
}

fn read(bytes: impl AsRef<[u8]>) -> Vec<Message> {
    assert_eq!(Form::of(bytes.as_ref()), Form::Xml);
    read_xml(bytes.as_ref().to_vec()).unwrap()
}

/// Stands in for the reader of whole files in all tests here, and checks that a stream agrees with it.
fn read_xml(bytes: Vec<u8>) -> Result<Vec<Message>, FileError> {
    read_xml_in(bytes, None)
}

fn read_xml_in(bytes: Vec<u8>, encoding: Option<Encoding>) -> Result<Vec<Message>, FileError> {
    let input = Input::in_pieces_of(1 + bytes.len() % 7 + bytes.len() / 10_000, &bytes);
    let shown = |one: &Transaction<'_>| format!("{:?}", Transaction { xml: "", position: 0, ..one.clone() });
    let (whole, streamed) = (super::read_xml_in(bytes, encoding), read_statements(input, encoding));
    assert_eq!(whole.as_ref().err(), streamed.as_ref().err());
    if let (Ok(messages), Ok(mut file)) = (&whole, streamed) {
        let heads = |messages: &[Message]| {
            Vec::from_iter(messages.iter().map(|it| (it.line, it.id().to_owned(), it.reports.clone())))
        };
        assert_eq!(heads(file.messages_mut()), heads(messages));
        let (mut entries, mut found) = (file.entries().unwrap(), Vec::new());
        for report in file.reports() {
            let take = |_: &statement::Element, transactions: &[Transaction<'_>]| {
                found.extend(transactions.iter().map(shown));
                Ok::<_, FileError>(())
            };
            entries.each(&report, take).unwrap();
        }
        let expected = messages.iter().filter(|it| it.kind.is_camt()).flat_map(Message::transactions);
        assert_eq!(found, Vec::from_iter(expected.map(|one| shown(&one))));
    }
    whole
}

fn rows(bytes: impl AsRef<[u8]>) -> Vec<String> {
    read(bytes).iter().flat_map(|message| message.transactions().map(|one| row(&one))).collect()
}

fn changed(from: &str, to: &str) -> String {
    assert!(PAYMENT.contains(from), "{from}");
    PAYMENT.replace(from, to)
}

fn agent(element: &str, id: &str) -> String {
    format!("<{element}><FinInstnId>{id}</FinInstnId></{element}>")
}

fn declared(encoding: &str) -> String {
    format!("<?xml version=\"1.0\" encoding='{encoding}'?>\n{PAYMENT}")
}

#[test]
fn the_made_day_gives_its_positions() {
    let (mut positions, mut faults) = (std::collections::BTreeMap::new(), Vec::new());
    for message in MADE_DAY.iter().flat_map(read) {
        for one in message.transactions() {
            match &one.fault {
                Some(fault) => faults.push(fault.code.code()),
                None => {
                    *positions.entry(one.debited_agent.to_owned()).or_insert(0) -=
                        one.amount.unwrap().minor_units;
                    *positions.entry(one.credited_agent.to_owned()).or_insert(0) +=
                        one.amount.unwrap().minor_units;
                }
            }
        }
    }
    assert_eq!(positions.into_values().collect::<Vec<_>>(), [38_899, 291_112, -346_012, 16_001]);
    assert_eq!(faults, ["AM01", "CH20", "AM12"]);
    assert_eq!(rows(MADE_DAY[1])[1], "运单-202|TX-202|2026-01-05|88888|BBBBCNSH|CCCCCNGZ|");
}

/// A file that is saved again must be a repeat, so even its payload stays.
#[test]
fn encodings_and_line_ends_change_nothing() {
    let utf16 =
        |text: String, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let encoded = |label: &str, encoding: &'static encoding_rs::Encoding, before: &str| {
        encoding.encode(&format!("{before}{}", declared(label))).0.into_owned()
    };
    let plain = read(PAYMENT);
    let plain = plain[0].transaction(0).unwrap();
    assert!(plain.xml.starts_with("<CdtTrfTxInf>\n") && plain.xml.ends_with("\n</CdtTrfTxInf>"));
    assert_eq!((plain.line, plain.position), (4, 1));
    for (case, bytes) in [
        PAYMENT.replace('\n', "\r\n").into_bytes(),
        PAYMENT.replace('\n', "\r").into_bytes(),
        format!("\u{feff}{}", declared("GBK")).into_bytes(),
        format!("\r\n  {}\0\0\x1a", declared("utf-16")).into_bytes(),
        utf16(format!("\u{feff}{}", declared("UTF-8").replace('\n', "\r\n")), u16::to_le_bytes),
        utf16(format!("\u{feff}{PAYMENT}"), u16::to_be_bytes),
        utf16(declared("UTF-16"), u16::to_le_bytes),
        encoded("GB2312", encoding_rs::GBK, ""),
        encoded("gb18030", encoding_rs::GB18030, "{H:02 hvps.111.001.01 }\r\n{S:TUlJ}\r\n"),
        encoded("ISO-8859-1", encoding_rs::WINDOWS_1252, "\n"),
    ]
    .iter()
    .enumerate()
    {
        let messages = read(bytes);
        let one = messages[0].transaction(0).unwrap();
        assert_eq!((row(&one).as_str(), one.payload()), (PAYMENT_ROW, plain.payload()), "case {case}");
    }
}

#[test]
fn a_given_encoding_holds_only_for_a_file_that_states_none() {
    let given = "windows-1252".parse().ok();
    let undeclared = encoding_rs::WINDOWS_1252.encode(PAYMENT).0.into_owned();
    assert!(read_xml(undeclared.clone()).unwrap_err().to_string().contains("--encoding"));
    for bytes in [undeclared, declared("UTF-8").into(), format!("\u{feff}{PAYMENT}").into()] {
        assert_eq!(row(&read_xml_in(bytes, given).unwrap()[0].transaction(0).unwrap()), PAYMENT_ROW);
    }
}

#[test]
fn spellings_change_no_value() {
    let decoy = r#"<IntrBkSttlmAmt Ccy="USD">9</IntrBkSttlmAmt><PmtId><TxId>X</TxId></PmtId>"#.to_owned()
        + &agent("InstgAgt", "<BICFI>ZZZZUS33</BICFI>");
    for text in [
        changed("Mü-1", "\n M&#xfc;<!-- a -->&#45;<![CDATA[1]]> "),
        changed("10.50", "<![CDATA[ +010.]]>5<?x?>000"),
        changed("\"CNY\"", "' &#67;NY'"),
        changed("2026-01-05<", "2026-01-05+08:00<"),
        changed("<BICFI>AAAACNBJ</BICFI>", "<Othr><Id>1</Id></Othr><BIC>AAAACNBJXXX</BIC>"),
        changed("<DbtrAgt>", "<InstgAgt><FinInstnId><BICFI/></FinInstnId></InstgAgt><DbtrAgt>"),
        changed("<PmtId>", &format!("<UndrlygCstmrCdtTrf>{decoy}</UndrlygCstmrCdtTrf><PmtId>")),
        changed("</GrpHdr>", &format!("</GrpHdr><SplmtryData><Envlp>{PAYMENT}</Envlp></SplmtryData>")),
        changed("</NbOfTxs>", "</NbOfTxs><CtrlSum>10.5</CtrlSum>"),
        PAYMENT.replace('<', "<p:").replace("<p:/", "</p:").replace("xmlns", "xmlns:p"),
        format!("<Envelope><AppHdr><MsgId>H</MsgId></AppHdr><FICdtTrf>{PAYMENT}</FICdtTrf></Envelope>"),
    ] {
        assert_eq!(rows(&text), [PAYMENT_ROW], "{text}");
        assert_eq!((read(&text)[0].type_name().as_str(), read(&text)[0].id()), ("pacs.008.001.08", "M1"));
    }
}

#[test]
fn a_file_may_have_several_messages() {
    let bare = changed(" xmlns=", " xmlns:unused=");
    let blocks = format!("{{H:1}}{}{{H:2}}\n<?xml version=\"1.0\"?>{bare}", declared("UTF-8"));
    for text in [format!("<Batch>{PAYMENT}{bare}</Batch>"), blocks] {
        assert_eq!(rows(&text), [PAYMENT_ROW; 2]);
        assert_eq!(read(&text).iter().map(|message| message.version).collect::<Vec<_>>(), [Some(8), None]);
    }
}

#[test]
fn the_nearest_date_and_agents_count() {
    let in_group = |text: &str, more: &str| text.replace("</GrpHdr>", &format!("{more}</GrpHdr>"));
    let undated = changed("<IntrBkSttlmDt>2026-01-05</IntrBkSttlmDt>", "");
    let group_agent = agent("InstgAgt", "<ClrSysMmbId><MmbId>001</MmbId></ClrSysMmbId>");
    let own_agent = agent("InstgAgt", "<BICFI>CCCCCNGZ100</BICFI>");
    let between_banks = PAYMENT.replace("FIToFICstmrCdtTrf", "FinInstnCdtTrf").replace("trAgt", "tr");
    for (text, expected) in [
        (undated.clone(), "2026-01-04|1050|AAAACNBJ"),
        (in_group(&undated, "<IntrBkSttlmDt>2026-01-06</IntrBkSttlmDt>"), "2026-01-06|1050|AAAACNBJ"),
        (in_group(PAYMENT, "<IntrBkSttlmDt>2026-01-06</IntrBkSttlmDt>"), "2026-01-05|1050|AAAACNBJ"),
        (in_group(PAYMENT, &group_agent), "2026-01-05|1050|001"),
        (
            in_group(&changed("<DbtrAgt>", &format!("{own_agent}<DbtrAgt>")), &group_agent),
            "2026-01-05|1050|CCCCCNGZ100",
        ),
        (between_banks, "2026-01-05|1050|AAAACNBJ"),
    ] {
        assert_eq!(rows(&text), [format!("Mü-1|T1|{expected}|BBBBCNSH|")], "{text}");
    }
}

#[test]
fn the_first_fault_is_named() {
    let total = r#"</NbOfTxs><TtlIntrBkSttlmAmt Ccy="CNY">10.51</TtlIntrBkSttlmAmt>"#;
    for (text, code) in [
        (changed("<MsgId>M1</MsgId>", "").replace(">1<", ">2<"), "CH21"),
        (changed(">1<", ">2<").replace("10.50", "0"), "AM18"),
        (changed("</NbOfTxs>", "</NbOfTxs><CtrlSum>10.49</CtrlSum>"), "AM10"),
        (changed("</NbOfTxs>", total), "AM10"),
        (changed("</NbOfTxs>", total).replace("10.50", "10,51"), "AM12"),
        (changed("<DbtrAgt>", r#"<IntrBkSttlmAmt Ccy="CNY">11</IntrBkSttlmAmt><DbtrAgt>"#), "FF01"),
        (changed("10.50", "-1").replace("CNY", "XAU"), "AM12"),
        (changed("CNY", "XAU"), "AM03"),
        (changed(" Ccy=\"CNY\"", ""), "AM03"),
        (changed("CNY", "JPY"), "CH20"),
        (changed("10.50", "0.000").replace("01-05", "02-30"), "AM01"),
        (changed("10.50", "92233720368547758.08"), "AM02"),
        (changed("01-05", "02-30").replace("T1", &"x".repeat(36)), "DT01"),
        (changed("01-05", "01-055"), "DT01"),
        (changed("T1", &"运".repeat(35)), ""),
        (changed("T1", &"x".repeat(36)), "CH16"),
        (changed("T1", "T\n1"), "CH16"),
        (changed("</TxId>", "</TxId><UETR>7E2CE700-0000-4000-A000-000000000101</UETR>"), ""),
        (changed("</TxId>", "</TxId><UETR>7e2ce700-0000-1000-8000-000000000101</UETR>"), "CH16"),
        (changed("</TxId>", "</TxId><UETR>7e2ce700-0000-4000-c000-000000000101</UETR>"), "CH16"),
        (changed("<DbtrAgt>", &format!("{}<DbtrAgt>", agent("InstgAgt", "<Nm>Bank</Nm>"))), "RC03"),
        (changed("CdtrAgt", "Cdtr"), "RC04"),
    ] {
        assert_eq!(rows(&text)[0].rsplit('|').next(), Some(code), "{text}");
    }
}

#[test]
fn a_currency_of_the_journal_is_accepted() {
    let mut message = read(changed("CNY", "XAU")).remove(0);
    message.allow_currencies(&[tercet_proto::canonical::CurrencySpec { code: *b"XAU", digits: 3 }]);
    assert_eq!(row(&message.transaction(0).unwrap()), PAYMENT_ROW.replace("1050", "10500"));
}

#[test]
fn a_large_transaction_is_stored_by_its_hash() {
    let messages = read(changed("<DbtrAgt>", &format!("<RmtInf>{}</RmtInf><DbtrAgt>", "x".repeat(64 << 10))));
    let one = messages[0].transaction(0).unwrap();
    assert_eq!(*one.payload(), tercet_proto::canonical::sha256(one.xml.as_bytes()));
}

#[test]
fn returns_and_statuses_name_their_payment() {
    let original = format!(
        r#"<OrgnlEndToEndId>E</OrgnlEndToEndId><OrgnlTxId>T</OrgnlTxId><OrgnlIntrBkSttlmAmt Ccy="EUR">9</OrgnlIntrBkSttlmAmt>
        <OrgnlTxRef><IntrBkSttlmAmt Ccy="EUR">9</IntrBkSttlmAmt><IntrBkSttlmDt>2026-01-02</IntrBkSttlmDt>{}</OrgnlTxRef>"#,
        agent("DbtrAgt", "<BIC>AAAADEFF</BIC>")
    );
    let header = "<GrpHdr><MsgId>R</MsgId><CreDtTm>2026-01-05T09:00:00</CreDtTm></GrpHdr>";
    let messages = read(format!(
        r#"<PmtRtr>{header}<OrgnlGrpInf><OrgnlMsgId>M</OrgnlMsgId></OrgnlGrpInf>
        <TxInf><RtrId>R1</RtrId>{original}<RtrdIntrBkSttlmAmt Ccy="EUR">4</RtrdIntrBkSttlmAmt></TxInf></PmtRtr>
        <FIToFIPmtStsRpt>{header}<OrgnlGrpInfAndSts><GrpSts>PART</GrpSts></OrgnlGrpInfAndSts>
        <TxInfAndSts>{original}<TxSts>RJCT</TxSts><StsRsnInf><Rsn><Cd>AM04</Cd></Rsn></StsRsnInf></TxInfAndSts></FIToFIPmtStsRpt>"#
    ));
    let (returned, status) = (messages[0].transaction(0).unwrap(), messages[1].transaction(0).unwrap());
    assert_eq!((row(&returned).as_str(), returned.return_id), ("E|T|2026-01-05|400|||", "R1"));
    assert_eq!((returned.original.message_id, returned.original.debtor_agent), ("M", "AAAADEFF"));
    assert_eq!(returned.original.date.unwrap().to_string(), "2026-01-02");
    assert_eq!((row(&status).as_str(), status.detail().as_str()), ("E|T|2026-01-02||||", "RJCT AM04"));
}

#[test]
fn only_a_return_that_says_so_and_lists_nothing_gives_back_a_whole_message() {
    for (root, flag, listed, expected) in [
        ("PmtRtr", "true", "", true),
        ("PmtRtr", "1", "", true),
        ("PmtRtr", "false", "", false),
        ("PmtRtr", "true", "<TxInf><RtrId>R1</RtrId></TxInf>", false),
        ("FICdtTrf", "true", "", false),
    ] {
        let text = format!("<{root}><GrpHdr><GrpRtr>{flag}</GrpRtr></GrpHdr>{listed}</{root}>");
        assert_eq!(read(&text)[0].group_return().is_some(), expected, "{text}");
    }
}

#[test]
fn an_entry_is_split_only_into_details_with_their_own_amounts() {
    assert_eq!(
        rows(STATEMENT),
        ["a||2026-01-05|400|||", "|b|2026-01-05|100|||", "c||2026-01-06|500|||", "|||7|||"]
    );
    assert_eq!(rows(STATEMENT.replace(">7<", ">0<"))[3], "|||0|||", "a statement may show zero");
    let message = read(STATEMENT).remove(0);
    let sides: Vec<_> =
        message.transactions().map(|one| format!("{} {}", one.detail(), one.status)).collect();
    assert_eq!(sides, ["CRDT BOOK", "DBIT BOOK", "DBIT PDNG", "CRDT "]);
    let [first, second] = &message.reports[..] else { panic!("{:?}", message.reports) };
    assert_eq!([&first.account, &first.name, &first.currency, &second.account], ["A", "N", "EUR", "DE1"]);
    assert_eq!([first.from, first.to].map(|date| date.unwrap().written.number()), [20_260_105, 20_260_106]);
    let balance = &first.balances[0];
    assert_eq!(
        (&*balance.code, &*balance.amount_text, balance.direction),
        ("OPBD", "1", Some(Direction::Debit))
    );
}

#[test]
fn a_stream_passes_over_reports_and_notices_a_change_of_its_file() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    write!(file, "{{H:<&}}\r\n{}", STATEMENT.replace('\n', "\r\n")).unwrap();
    let statements = read_statements(open(file.path()).unwrap(), None).unwrap();
    let last = || {
        let mut found = Vec::new();
        statements.entries()?.each(&statements.reports().last().unwrap(), |entry, _| {
            found.push((entry.line, entry.value().to_owned()));
            Ok::<_, FileError>(())
        })?;
        Ok::<_, FileError>(found)
    };
    assert_eq!(last(), Ok(vec![(12, "7".to_owned())]));
    let then = file.as_file().metadata().unwrap();
    let modified = then.modified().unwrap();
    for (length, modified) in
        [(then.len() + 1, modified), (then.len(), modified + std::time::Duration::from_secs(2))]
    {
        file.as_file().set_len(length).unwrap();
        file.as_file().set_modified(modified).unwrap();
        assert!(last().unwrap_err().to_string().ends_with("it has changed while it was read"));
    }
}

/// The text stands in line 7 of the payment, at a depth of 3.
fn with(text: &str) -> String {
    changed("<DbtrAgt>", &format!("{text}<DbtrAgt>"))
}

#[test]
fn a_limit_is_allowed_and_one_more_is_refused() {
    let nested = |depth: usize| "<a>".repeat(depth - 4) + "<b/>" + &"</a>".repeat(depth - 4);
    let attributes = |count| format!("<a{}/>", (0..count).map(|n| format!(" a{n}=''")).collect::<String>());
    let text = |bytes: usize| format!("<a>&lt;<!---->{}<![CDATA[x]]></a>", "x".repeat(bytes - 2));
    let value = |bytes| format!("<a b='{}'/>", "x".repeat(bytes));
    let cases: [(&dyn Fn(usize) -> String, _, _); 4] = [
        (&nested, MAX_DEPTH, Cause::TooDeep),
        (&attributes, MAX_ATTRIBUTES, Cause::TooManyAttributes),
        (&text, MAX_TEXT_BYTES, Cause::TextTooLong),
        (&value, MAX_TEXT_BYTES, Cause::TextTooLong),
    ];
    for (make, limit, cause) in cases {
        assert_eq!(rows(with(&make(limit))), [PAYMENT_ROW]);
        assert_eq!(read_xml(with(&make(limit + 1)).into()).unwrap_err(), FileError { line: Some(7), cause });
    }
    let empty_messages = "<PmtRtr/>".repeat(60_000);
    assert_eq!(read_xml(empty_messages.into()).unwrap_err().cause, Cause::TooManyParts);
}

#[test]
fn an_unreadable_file_is_refused_with_line_and_cause() {
    let latin = |text: &str| encoding_rs::WINDOWS_1252.encode(text).0.into_owned();
    for (bytes, expected) in [
        (format!("\n<!DOCTYPE a [<!ENTITY b SYSTEM 'c'>]>{PAYMENT}").into(), "line 2: a DOCTYPE"),
        (with("&nbsp;").into(), "line 7: the entity \"&nbsp;\""),
        (with("<a b='&c;'/>").into(), "line 7: the entity \"&c;\""),
        (with("a & b").into(), "line 7: the XML is not well-formed: an ampersand"),
        (with("&#1;").into(), "line 7: the XML is not well-formed: a character reference"),
        (with("\0").into(), "line 7: the XML is not well-formed: the control character U+0000"),
        (with("<a></b>").into(), "line 7: the XML is not well-formed: the element \"a\" is closed as \"b\""),
        (with("<a b='1' b='2'/>").into(), "line 7: the XML is not well-formed: an attribute"),
        (format!("{PAYMENT}rest").into(), "line 11: the XML is not well-formed: \"rest\" lies outside"),
        (changed("</Document>", "").into(), "line 10: the file ends before"),
        (changed("</Document>", "</Docu").into(), "line 11: the file ends before"),
        (latin(PAYMENT), "line 5: a byte cannot be decoded as UTF-8"),
        (latin(&declared("GBK")), "line 6: a byte cannot be decoded as GBK"),
        (declared("EBCDIC").into(), "line 1: the encoding \"EBCDIC\""),
        (b"<a><Document xmlns='urn:pain.001.001.03'/></a>".to_vec(), "its Document is \"pain.001.001.03\""),
    ] {
        let error = read_xml(bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// The rest of these files is a hole of zeros, which would be another fault.
#[test]
fn a_large_file_is_refused_by_its_size_or_its_first_part() {
    for (head, size, cause) in [
        (PAYMENT.to_owned(), MAX_FILE_BYTES + 1, Cause::TooLarge),
        ("<!DOCTYPE a [".to_owned(), MAX_FILE_BYTES, Cause::Doctype),
        ("<a>".repeat(100), MAX_FILE_BYTES, Cause::TooDeep),
    ] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(head.as_bytes()).unwrap();
        file.as_file().set_len(size).unwrap();
        assert_eq!(load(file.path()).map(|bytes| bytes.len()).unwrap_err().cause, cause);
    }
    assert_eq!(check_head(&PAYMENT.as_bytes()[..=PAYMENT.find('ü').unwrap()]), Ok(()));
}

#[test]
fn the_content_decides_the_form() {
    let zipped = |name: &str| {
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        zip.start_file(name, zip::write::SimpleFileOptions::default()).unwrap();
        zip.finish().unwrap().into_inner()
    };
    for (bytes, form) in [
        (zipped("xl/workbook.xml"), Form::Xlsx),
        (zipped("day.xml"), Form::Zip),
        (b"id,date\n<b>,1".to_vec(), Form::Text),
        (b"\xff\xfei\0d\0".to_vec(), Form::Text),
        (b"<1>,<2>".to_vec(), Form::Text),
        (Vec::new(), Form::Text),
    ] {
        assert_eq!(Form::of(&bytes), form, "{bytes:?}");
    }
}

/// Nothing panics, and a payment without a fault has all that an entry needs.
#[test]
fn mutated_files_are_read_or_refused() {
    let mut state = 0x2026_0105_u64;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % bound.max(1)
    };
    let seeds: Vec<&[u8]> = MADE_DAY.into_iter().chain([PAYMENT.as_bytes(), STATEMENT.as_bytes()]).collect();
    let pieces = [
        "<",
        "&",
        "&#x",
        "\r",
        "运",
        "\u{feff}",
        "<![CDATA[",
        "<!--",
        "<?",
        "<!D",
        "\"",
        ":",
        "<PmtRtr/>",
        "{H:",
    ];
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..3_000 {
        let mut bytes = seeds[below(seeds.len())].to_vec();
        for _ in 0..=below(2) {
            let at = below(bytes.len());
            let end = bytes.len().min(at + 1 + below(80));
            match below(6) {
                0 => bytes.truncate(at),
                1 => drop(bytes.drain(at..end)),
                2 => drop(bytes.splice(at..at, bytes[at..end].to_vec())),
                3 => drop(bytes.splice(at..at, pieces[below(pieces.len())].bytes())),
                _ => drop(bytes.splice(at..end.min(at + 1), [u8::try_from(below(256)).unwrap()])),
            }
        }
        let _ = (Form::of(&bytes), check_head(&bytes));
        let Ok(messages) = read_xml(bytes) else {
            refused += 1;
            continue;
        };
        accepted += 1;
        for message in &messages {
            assert_eq!(message.transactions().count(), message.len());
            for one in message.transactions().filter(|one| one.fault.is_none() && message.kind.moves_money())
            {
                assert!(one.date.is_some() && one.amount.unwrap().minor_units > 0 && one.xml.ends_with('>'));
            }
        }
    }
    assert!(accepted > 100 && refused > 100, "{accepted} and {refused}");
}
