//! A forwarded transaction keeps what its sender wrote, in a valid form.

use super::*;

const AGENTS: &str = "<InstgAgt><FinInstnId><BICFI>AAAACNBJ</BICFI></FinInstnId></InstgAgt>\
    <InstdAgt><FinInstnId><ClrSysMmbId><MmbId>B</MmbId></ClrSysMmbId></FinInstnId></InstdAgt>";

fn booked<'a>(original: &'a str, references: &'a v1::References) -> Booked<'a> {
    let (date, currency, from, to) = ("2026-01-05", "CNY", "AAAACNBJ", "B");
    Booked { seq: 7, date, amount: 150, currency, digits: 2, from, to, references, original }
}

fn forwarded(inner: &str) -> (MessageType, String) {
    let original = format!("<p:CdtTrfTxInf>{inner}</p:CdtTrfTxInf>");
    payment(Edition::First, &booked(&original, &v1::References::default()), || MessageType::Pacs008).unwrap()
}

#[test]
fn a_payment_gets_the_order_the_names_and_the_required_elements_of_its_version() {
    let (kind, text) = forwarded(
        "<p:Cdtr>\n <p:Nm> 王 &amp; <![CDATA[<Co>]]> </p:Nm></p:Cdtr><!-- x --><IntrBkSttlmAmt Ccy='CNY'>9</IntrBkSttlmAmt>\
         <CdtrAgt><FinInstnId><BIC>BBBBCNSH</BIC></FinInstnId></CdtrAgt><Purp/>",
    );
    let expected = format!(
        "<CdtTrfTxInf><PmtId><EndToEndId>NOTPROVIDED</EndToEndId><TxId>TERCET-7</TxId><ClrSysRef>7</ClrSysRef></PmtId>\
         <IntrBkSttlmAmt Ccy=\"CNY\">1.50</IntrBkSttlmAmt><IntrBkSttlmDt>2026-01-05</IntrBkSttlmDt><ChrgBr>SLEV</ChrgBr>{AGENTS}<Dbtr/>\
         <DbtrAgt><FinInstnId><BICFI>AAAACNBJ</BICFI></FinInstnId></DbtrAgt><CdtrAgt><FinInstnId><BICFI>BBBBCNSH</BICFI></FinInstnId></CdtrAgt>\
         <Cdtr><Nm>王 &amp; &lt;Co&gt;</Nm></Cdtr></CdtTrfTxInf>"
    );
    assert_eq!((kind, text.trim()), (MessageType::Pacs008, &*expected));
    assert_eq!(forwarded("<Dbtr><FinInstnId><Nm>A</Nm></FinInstnId></Dbtr>").0, MessageType::Pacs009);
}

#[test]
fn a_text_has_its_place_or_else_follows_as_free_text() {
    for (path, text, has_place) in [
        ("CdtrAcct/Id/IBAN", "DE89370400440532013000", true),
        ("CdtrAcct/Id/IBAN", "DE89 3704 0044", false),
        ("CdtrAcct/Id/Othr/Id", &"7".repeat(35), false),
        ("Cdtr/Nm", &"王".repeat(140), true),
        ("Cdtr/Nm", &"王".repeat(141), false),
        ("Cdtr/PstlAdr/AdrTp", "HOME", true),
        ("Cdtr/PstlAdr/CareOf", "Li", false),
        ("Cdtr/CtctDtls/PhneNb", "+86-10(1)", true),
        ("AccptncDtTm", "2026-01-05T09:00:00.5+08:00", true),
        ("AccptncDtTm", "2026-01-05T09:60:00", false),
        ("XchgRate", "7.1234567891", false),
        ("InstdAmt", "12.34", false),
        ("ChrgBr", "OUR", false),
        ("SplmtryData/Envlp/Own", "ours", false),
    ] {
        let written = forwarded(
            &path.rsplit('/').fold(text.to_owned(), |inner, tag| format!("<{tag}>{inner}</{tag}>")),
        )
        .1;
        let (own, free) = written.split_once("<InstrForCdtrAgt>").unwrap_or((&written, ""));
        let original = free.replace("</InstrInf></InstrForCdtrAgt><InstrForCdtrAgt><InstrInf>", "");
        assert_eq!((own.contains(text), original.contains(text)), (has_place, !has_place), "{written}");
    }
}

#[test]
fn a_transaction_that_breaks_a_rule_goes_out_obeying_it() {
    let bank = |name: &str, id: &str| {
        format!("<{name}><FinInstnId><ClrSysMmbId><MmbId>{id}</MmbId></ClrSysMmbId></FinInstnId></{name}>")
    };
    let dollars = |rate: &str| format!("<InstdAmt Ccy='USD'>2</InstdAmt><XchgRate>{rate}</XchgRate>");
    let charges =
        format!("<ChrgBr>CRED</ChrgBr><ChrgsInf><Amt Ccy='CNY'>3</Amt>{}</ChrgsInf>", bank("Agt", "X"));
    let cheque = "<CdtrAcct><Id><Othr><Id>62</Id></Othr></Id></CdtrAcct><InstrForCdtrAgt><Cd>CHQB</Cd></InstrForCdtrAgt>";
    // What is sent, and what is and is not written.
    for (sent, has, lacks) in [
        (dollars("7.1") + &charges, "<XchgRate>7.1</XchgRate><ChrgBr>CRED</ChrgBr><ChrgsInf>", "InstrInf"),
        (dollars(""), ">InstdAmt: 2 USD<", "<InstdAmt"),
        (dollars("77.1234567891"), ">InstdAmt: 2 USD<", "<InstdAmt"),
        (charges, ">ChrgsInf/Amt: 3 CNY<", "<ChrgBr>CRED"),
        (cheque.to_owned(), "<Id>62</Id>", "<Cd>CHQB"),
        (bank("IntrmyAgt2", "X"), "<IntrmyAgt1>", "<IntrmyAgt2>"),
        (bank("InstdAgt", "HOUSE") + &bank("IntrmyAgt1", "B"), AGENTS, "Intrmy"),
        (bank("InstdAgt", "HOUSE") + "<PmtId><ClrSysRef>9</ClrSysRef></PmtId>", AGENTS, "InstrInf"),
        (bank("Dbtr", "A") + &bank("IntrmyAgt1", "X"), &*bank("CdtrAgt", "X"), "Intrmy"),
    ] {
        let written = forwarded(&sent).1;
        assert!(written.contains(has) && !written.contains(lacks), "{sent}: {written}");
    }
}

#[test]
fn a_return_names_the_payment_and_its_customer_as_the_paying_bank_has_sent_them() {
    let ids = v1::References { message_id: "M1".into(), transaction_id: "T1".into(), ..Default::default() };
    let paid = booked("<CdtTrfTxInf><Dbtr><Nm>Li</Nm></Dbtr></CdtTrfTxInf>", &ids);
    for original in ["", "<TxInf><OrgnlGrpInf><OrgnlMsgId>D7-7-abcdef</OrgnlMsgId></OrgnlGrpInf></TxInf>"] {
        let back = Booked { seq: 9, amount: 50, original, ..paid };
        let text = payment_return(&back, &paid, MessageType::Pacs008, "why").unwrap();
        for part in [
            ">M1<",
            ">pacs.008.001.08<",
            ">T1<",
            "<OrgnlClrSysRef>7<",
            "<ClrSysRef>9<",
            ">0.50</Rtrd",
            "<Dbtr><Pty><Nm>Li<",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(text.contains(">why<"), original.is_empty());
    }
}

#[test]
fn what_no_message_can_carry_is_refused() {
    let (ids, deep) = (v1::References::default(), "<CdtTrfTxInf>".repeat(9_999));
    for (original, amount) in
        [("{}", 1), ("<a/>", 1), ("<CdtTrfTxInf>", 1), (&deep, 1), ("<CdtTrfTxInf/>", i64::MAX)]
    {
        assert_eq!(
            payment(Edition::First, &Booked { amount, ..booked(original, &ids) }, || MessageType::Pacs008),
            None
        );
    }
}

#[test]
fn a_message_id_names_its_entries() {
    let id = message_id(7, 9, &[b"a"]);
    assert_eq!([6, 7, 9, 10].map(|seq| may_have_carried(&id, seq)), [false, true, true, false]);
    assert!(!may_have_carried("D1-9", 7) && message_id(1 << 40, 1 << 40, &[]).len() <= 35);
}
