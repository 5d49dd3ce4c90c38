//! Tests that compare the direct reader with the generic one, on ordinary entries and on damaged ones.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;
use crate::json::{ENTRY, entry_from_json, from_json};

/// Values that the direct reader takes, by the type of their field.
const STRINGS: &[&str] = &[
    r#""""#,
    r#""CNY""#,
    r#""2026-01-05""#,
    r#""0b0f4c1e-7f43-4d6a-9a3c-2f1d5e8b7c90""#,
    r#""工商银行 北京""#,
    r#""\u5de5\u5546\ud840\udc00""#,
    r#""a \"}\\\/\n\u0000""#,
    "\" a\u{7f}\u{200b}\u{a0}\"",
];
const AMOUNTS: &[&str] =
    &["0", "7", r#""0""#, r#""125000""#, "9223372036854775807", r#""9223372036854775807""#];
const BYTES: &[&str] =
    &[r#""""#, r#""AA==""#, r#""/x==""#, r#""+/9=""#, r#""AP9h""#, r#""VGVyY2V0LCAyMDI2IQ==""#];
const KINDS: &[&str] = &[r#""PAYMENT""#, r#""hold""#, r#""Day_Seal""#, r#""kind_unspecified""#, "1", "99"];
const SIDES: &[&str] = &[r#""DEBIT""#, r#""credit""#, "0", "2"];
const RELATIONS: &[&str] = &[r#""REVERSES""#, r#""posts""#, r#""RELATION_UNSPECIFIED""#, "4"];

/// Values of any field, separated by blanks. Some are valid in some places.
const ODD_VALUES: &str = r#"null true [] {} [null] [{},] 00 01 -0 -1 +1 1.0 1. 1e3 1E3 2147483648 9223372036854775808 18446744073709551616
    "01" "+1" "-1" "1.0" "1e3" "\u0031" "9223372036854775808" "A" "AA" "AAA" "AA=" "A===" "====" "AA=A" "AA==AAAA" "-_-_" "AA\/A"
    "\ud840" "\udc00" "\x" "\u12" "payments" "ſide_unspecified" "a_name_that_is_longer_than_any_value" {"closing":"2026-01-05"}"#;
const ODD_NAMES: &[&str] =
    &["", "Key", "k\\u0065y", "entry", "cutoff", "account", "key", "business_date", "amount"];
const ODD_BYTES: &[u8] = b"{}[]\",:\\ \t\r\n\x0c\x00\x1f\x7f01.e-=_A\x80\xc3\xff";

/// Writes entries in many ways.
struct Writer {
    random: StdRng,
    /// How often a name or a value is an odd one.
    odd_share: f64,
}

impl Writer {
    fn one_of(&mut self, texts: &[&str]) -> String {
        (*texts.choose(&mut self.random).expect("a text")).to_owned()
    }

    /// Most of the fields, in any order, each under one of its names.
    fn object(&mut self, mut fields: Vec<(&[&str], String)>) -> String {
        fields.retain(|_| self.random.random_bool(0.8));
        fields.shuffle(&mut self.random);
        let mut written = Vec::new();
        for (names, mut value) in fields {
            let names = if self.random.random_bool(self.odd_share) { ODD_NAMES } else { names };
            if self.random.random_bool(self.odd_share) {
                value = self.one_of(&ODD_VALUES.split_whitespace().collect::<Vec<_>>());
            }
            for _ in 0..=u8::from(self.random.random_bool(self.odd_share)) {
                let (name, blank) = (self.one_of(names), self.one_of(&["", "", " ", " \t"]));
                written.push(format!("{blank}\"{name}\"{blank}:{blank}{value}{blank}"));
            }
        }
        format!("{{{}}}", written.join(","))
    }

    /// An object whose fields have one of the given values each.
    fn flat(&mut self, fields: &[(&[&str], &[&str])]) -> String {
        let fields = fields.iter().map(|(names, values)| (*names, self.one_of(values))).collect();
        self.object(fields)
    }

    fn entry(&mut self) -> String {
        let mut postings = Vec::new();
        for _ in 0..self.random.random_range(0..4) {
            postings.push(self.flat(&[
                (&["account"], STRINGS),
                (&["side"], SIDES),
                (&["amount"], AMOUNTS),
                (&["currency"], STRINGS),
            ]));
        }
        let references = self.flat(&[
            (&["messageId", "message_id"], STRINGS),
            (&["instructionId", "instruction_id"], STRINGS),
            (&["endToEndId", "end_to_end_id"], STRINGS),
            (&["transactionId", "transaction_id"], STRINGS),
            (&["clearingSystemReference", "clearing_system_reference"], STRINGS),
            (&["uetr"], STRINGS),
        ]);
        let link = self.flat(&[
            (&["relation"], RELATIONS),
            (&["key"], STRINGS),
            (&["contentHash", "content_hash"], BYTES),
        ]);
        let postings = format!("[{}]", postings.join(", "));
        self.flat(&[
            (&["key"], STRINGS),
            (&["kind"], KINDS),
            (&["businessDate", "business_date"], STRINGS),
            (&["postings"], &[postings.as_str()]),
            (&["references"], &[references.as_str(), "{ }"]),
            (&["payload"], BYTES),
            (&["link"], &[link.as_str(), "{}"]),
            (&["expiresOn", "expires_on"], STRINGS),
        ])
    }
}

/// Checks that both readers agree, and returns whether the direct one has read an entry.
fn compare(bytes: &[u8]) -> bool {
    let shown = String::from_utf8_lossy(bytes);
    if let Ok(text) = str::from_utf8(bytes)
        && let Some(entry) = whole_entry(text)
    {
        assert_eq!(from_json(text, ENTRY), Ok(entry), "{shown}");
    }
    let Some((entry, length)) = leading_entry(bytes) else { return false };
    let text = str::from_utf8(&bytes[..length]).expect("UTF-8");
    assert!(text.ends_with('}') && !text.contains(['\n', '\r']), "{shown}");
    assert_eq!(from_json(text, ENTRY), Ok(entry), "{shown}");
    true
}

/// An ordinary entry that went to the generic reader would be right, but several times slower.
#[test]
fn ordinary_entries_are_read_directly_and_as_the_generic_reader_does() {
    let mut writer = Writer { random: StdRng::seed_from_u64(1), odd_share: 0.0 };
    for _ in 0..300 {
        let text = writer.entry();
        assert!(compare(format!("{text}\n{{").as_bytes()), "{text}");
        let indented = format!("\n{}\r\n", text.replace(',', ",\n"));
        compare(indented.trim_start().as_bytes());
        assert!(whole_entry(&indented).is_some(), "{indented}");
        assert_eq!(entry_from_json(&indented), from_json(&indented, ENTRY));
    }
}

#[test]
fn every_odd_value_is_judged_as_by_the_generic_reader_in_every_type_of_field() {
    let places = [
        r#"{"key":VALUE}"#,
        r#"{"kind":VALUE}"#,
        r#"{"payload":VALUE}"#,
        r#"{"postings":VALUE}"#,
        r#"{"references":VALUE}"#,
        r#"{"postings":[{"amount":VALUE}]}"#,
        r#"{"postings":[{"side":VALUE}]}"#,
        r#"{"key":"k"}VALUE"#,
    ];
    for place in places {
        for value in ODD_VALUES.split_whitespace() {
            let text = place.replace("VALUE", value);
            assert_eq!(entry_from_json(&text), from_json(&text, ENTRY), "{text}");
        }
    }
}

#[test]
fn whatever_is_read_directly_of_a_damaged_entry_the_generic_reader_reads_too() {
    const CASES: usize = 4_000;
    let mut writer = Writer { random: StdRng::seed_from_u64(2), odd_share: 0.01 };
    let mut read = 0;
    for _ in 0..CASES {
        let mut bytes = writer.entry().into_bytes();
        let random = &mut writer.random;
        let (at, odd) = (random.random_range(0..bytes.len()), *ODD_BYTES.choose(random).expect("a byte"));
        match random.random_range(0..6) {
            0 => bytes[at] = odd,
            1 => bytes.insert(at, odd),
            2 => _ = bytes.remove(at),
            3 => bytes.truncate(at),
            _ => {}
        }
        read += usize::from(compare(&bytes));
    }
    assert!((CASES / 10..CASES * 9 / 10).contains(&read), "{read} entries were read directly");
}

#[test]
fn every_byte_is_judged_at_every_place_of_a_string() {
    for (at, byte) in (0..19).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        for other in [b' ', b'#', b']', 0xa2] {
            let mut bytes = [other; 19];
            bytes[at] = byte;
            let is_special = byte < b' ' || byte == b'"' || byte == b'\\';
            assert_eq!(first_special(&bytes), is_special.then_some(at), "{bytes:?}");
        }
    }
}
