//! Tests of the canonical encoding: golden bytes, every refusal, and properties.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::limits::*;
use crate::reason::Reason;
use crate::v1::entry::Body;
use crate::v1::entry::Kind;
use crate::v1::link::Relation;
use crate::v1::posting::Side;
use crate::v1::{
    self, AccountRule, Currency, Cutoff, DurabilityClass, Entry, HashAlgorithm, Limit, Link, Posting,
    References, SessionClose,
};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn posting(account: &str, side: Side, amount: i64, currency: &str) -> Posting {
    Posting { account: account.into(), side: side.into(), amount, currency: currency.into() }
}

/// The worked example of WIRE.md.
fn example() -> Entry {
    Entry {
        key: "ord-29401".into(),
        kind: Kind::Payment.into(),
        business_date: "2026-03-02".into(),
        postings: vec![
            posting("SENDER", Side::Debit, 245_200, "CZK"),
            posting("清算行", Side::Credit, 245_200, "CZK"),
        ],
        references: Some(References {
            end_to_end_id: "E2E-7".into(),
            uetr: "eb6305c9-1f7f-49de-aed0-16487c27b42d".into(),
            ..References::default()
        }),
        payload: Bytes::from_static(b"rent"),
        ..Default::default()
    }
}

fn example_creation() -> CreationRecord {
    CreationRecord {
        settings: JournalSettings {
            name: "clearing".into(),
            currencies: vec![
                CurrencySpec { code: *b"CZK", digits: 2 },
                CurrencySpec { code: *b"JPY", digits: 0 },
            ],
            class: DurabilityClass::City,
            business_date: BusinessDate::parse("2026-03-02").unwrap(),
            rules: Default::default(),
        },
        algorithm: HashAlgorithm::Sha256,
        group: 0,
        created_at_us: 1_772_434_800_000_000,
    }
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::new();
    encode_entry(entry, &mut out).unwrap();
    out
}

const CLIENT_HEX: &str = "01760000000109006f72642d3239343031ce2535010201435a4bd0bd0300000000000653454e44455202435a4bd0bd03000000000009e6b885e7ae97e8a18c0203054532452d37062465623633303563392d316637662d343964652d616564302d313634383763323762343264000400000072656e74";
const STORE_HEX: &str = "01000000000000004e9d6023054c0600010000000000";
const CONTENT_HASH: &str = "8fe1964bcb9ca832a6729b98f5e488dc25fbeec55c3e10cce32014cd11ca4d8e";
const ENTRY_HASH: &str = "0c7399187d500a3cab09d532e0d5bf57ecf5c0a9c7775a619ca53e70ef6fa380";
const CREATION_HEX: &str =
    "54434a01300000000100000000003ca422054c06000101010100ce25350108636c656172696e6702435a4b024a505900";
const CHAIN_0: &str = "825d146682a8342e80dff52be6d5c5246b25a129e3f1e4974a7850ed701cea5b";
const CHAIN_1: &str = "6be3e2e21799f82a5411bed34a199d36a07d7aa4b71de17a73dc00ca21fef687";

#[test]
fn golden_bytes_and_hashes_of_version_1() {
    let store = store_part(1, 1_772_434_812_345_678, 1, EntryResult::BOOKED, "");
    let creation = example_creation();
    let hasher = EntryHasher::of(&example()).unwrap();
    assert_eq!(hex(&encode(&example())), CLIENT_HEX);
    assert_eq!(hex(&store), STORE_HEX);
    assert_eq!(hex(&hasher.content_hash()), CONTENT_HASH);
    let by = store_part(1, 1_772_434_812_345_678, 1, EntryResult::BOOKED, "svc/gw-1");
    assert_eq!(hex(&by), format!("{}087376632f67772d31", &STORE_HEX[..42]), "the same with an author");
    let entry_hash_1 = hasher.entry_hash(&store);
    assert_eq!(hex(&entry_hash_1), ENTRY_HASH);
    assert_eq!(hex(&creation.to_bytes()), CREATION_HEX);
    assert_eq!(hex(&creation.chain_hash()), CHAIN_0);
    assert_eq!(hex(&chain(&creation.chain_hash(), &entry_hash_1)), CHAIN_1);
}

/// Entries of the kinds that have more than postings: their extras, from the flags up to the payload's length.
#[test]
fn golden_bytes_of_links_expiry_dates_and_bodies() {
    let extras = |kind: Kind, change: fn(&mut Entry)| {
        let mut entry = Entry { kind: kind.into(), references: None, payload: Bytes::new(), ..example() };
        change(&mut entry);
        let bytes = encode(&entry);
        let view = EntryView::parse(&bytes).unwrap().0;
        assert_eq!(view.to_proto(), entry);
        assert_eq!(EntryView::of_content(&view.content()).unwrap().to_proto(), entry);
        let postings = if entry.postings.is_empty() { 0 } else { 19 + 22 };
        hex(&bytes[5 + 1 + 11 + 4 + 1 + postings + 1..bytes.len() - 4])
    };
    let reversal = extras(Kind::Reversal, |entry| {
        let content_hash = vec![0xab; 32].into();
        entry.link =
            Some(Box::new(Link { relation: Relation::Returns.into(), key: "k".into(), content_hash }));
    });
    assert_eq!(reversal, format!("010201006b{}", "ab".repeat(32)));
    let hold = extras(Kind::Hold, |entry| entry.expires_on = "2026-03-31".into());
    assert_eq!(hold, "02eb253501");
    let cutoff = extras(Kind::Cutoff, |entry| {
        entry.postings.clear();
        let next = "2026-03-03".into();
        entry.body =
            Some(Body::Cutoff(Box::new(Cutoff { closing: entry.business_date.clone(), next, session: 7 })));
    });
    assert_eq!(cutoff, "040c00ce253501cf25350107000000");
    let account = extras(Kind::Account, |entry| {
        entry.postings.clear();
        entry.body = Some(Body::Account(Box::new(AccountRule {
            account: "AB".into(),
            normal_side: Side::Credit.into(),
            participant: "ABCDCNBJ".into(),
            role: v1::account_rule::Role::Position.into(),
            status: 0,
            limits: vec![Limit { currency: "CNY".into(), floor: Some(-1), ceiling: None }],
        })));
    });
    assert_eq!(account, "041c000241420201000841424344434e424a01434e5901ffffffffffffffff");
}

#[test]
fn the_content_of_an_entry_stands_for_it_without_its_payload() {
    let bytes = encode(&example());
    let view = EntryView::parse(&bytes).unwrap().0;
    let content = view.content();
    assert_eq!(hex(&sha256(&content)), CONTENT_HASH);
    let without = EntryView::of_content(&content).unwrap().to_proto();
    assert_eq!(without, Entry { payload: Bytes::new(), ..example() });
    for cut in 0..content.len() {
        assert!(EntryView::of_content(&content[..cut]).is_err(), "cut at {cut}");
    }
    assert!(EntryView::of_content(&[&content[..], b"x"].concat()).is_err());
    assert!(EntryView::of_content(&bytes).is_err(), "a payload in the place of its hash");
}

#[test]
fn wire_md_holds_the_golden_example() {
    let page: String = include_str!("../../WIRE.md").split_whitespace().collect();
    for golden in [CLIENT_HEX, STORE_HEX, CONTENT_HASH, ENTRY_HASH, CREATION_HEX, CHAIN_0, CHAIN_1] {
        assert!(page.contains(golden), "WIRE.md lacks {golden}");
    }
}

#[test]
fn the_example_reads_back() {
    let bytes = [encode(&example()), b"behind".to_vec()].concat();
    let (view, rest) = EntryView::parse(&bytes).unwrap();
    assert_eq!(rest, b"behind");
    assert_eq!(view.to_proto(), example());
    assert_eq!((view.key(), view.kind(), view.payload()), ("ord-29401", Kind::Payment, b"rent".as_slice()));
    assert_eq!(view.business_date().number(), 20_260_302);
    assert_eq!(view.postings().len(), 2);
    assert!(view.references().last().unwrap().is_uetr());
    assert_eq!(hex(&view.hasher().content_hash()), CONTENT_HASH);
}

/// With an entry's head and the hash of its payload, anybody can prove the entry and distinguish it from others.
#[test]
fn a_payload_stands_in_the_hashes_by_its_own() {
    let bytes = encode(&example());
    let head = &bytes[..bytes.len() - example().payload.len()];
    let proof = [head, &sha256(b"rent")].concat();
    assert_eq!(EntryHasher::of(&example()).unwrap().content_hash(), sha256(&proof));
    let without = Entry { payload: Bytes::new(), ..example() };
    assert_eq!(EntryHasher::of(&without).unwrap().content_hash(), sha256(&encode(&without)));
}

#[test]
fn what_later_versions_will_write_is_refused() {
    let bytes = encode(&example());
    // The extras precede the payload's length.
    for extras in [1, 2, 4, 128] {
        let mut changed = bytes.clone();
        changed[bytes.len() - 9] = extras;
        assert_eq!(EntryView::parse(&changed).unwrap_err(), CanonicalError::Invalid { what: "extras" });
    }
    let creation = example_creation().to_bytes();
    for at in 22..26 {
        let mut changed = creation.clone();
        changed[at] += 2;
        assert_eq!(
            CreationRecord::parse(&changed).unwrap_err(),
            CanonicalError::Invalid { what: "journal's rules" },
            "byte {at}"
        );
    }
}

#[test]
fn an_empty_references_message_is_the_same_content_as_none() {
    let without = Entry { references: None, ..example() };
    let empty = Entry { references: Some(References::default()), ..example() };
    assert_eq!(encode(&without), encode(&empty));
}

/// A description of the fault, how to cause it, the reason, the field.
type Case = (&'static str, Box<dyn Fn(&mut Entry)>, Reason, &'static str);

fn case(
    what: &'static str,
    break_it: impl Fn(&mut Entry) + 'static,
    reason: Reason,
    field: &'static str,
) -> Case {
    (what, Box::new(break_it), reason, field)
}

fn refusal_cases() -> Vec<Case> {
    use Reason::*;
    let key = |key: &'static str| move |e: &mut Entry| e.key = key.into();
    let date = |date: &'static str| move |e: &mut Entry| e.business_date = date.into();
    let uetr = |uetr: &'static str| {
        move |e: &mut Entry| e.references = Some(References { uetr: uetr.into(), ..References::default() })
    };
    let currency = |code: &'static str| move |e: &mut Entry| e.postings[1].currency = code.into();
    let amount = |amount: i64| move |e: &mut Entry| e.postings[1].amount = amount;
    let linked = |relation: Relation, key: &'static str, bytes: usize| {
        move |e: &mut Entry| {
            let content_hash = vec![7; bytes].into();
            e.kind = Kind::Reversal.into();
            e.link = Some(Box::new(Link { relation: relation.into(), key: key.into(), content_hash }));
        }
    };
    let without_postings = |kind: Kind, body: Option<Body>| {
        move |e: &mut Entry| {
            (e.kind, e.body) = (kind.into(), body.clone());
            e.postings.clear();
        }
    };
    let cutoff = |closing: &str, next: &str| {
        Body::Cutoff(Box::new(Cutoff { closing: closing.into(), next: next.into(), session: 0 }))
    };
    let limited = |floor, ceiling| {
        let limits = vec![Limit { currency: "CZK".into(), floor, ceiling }];
        Body::Account(Box::new(AccountRule { account: "AB".into(), limits, ..AccountRule::default() }))
    };
    vec![
        case("no key", key(""), KeyInvalid, "key"),
        case("long key", |e| e.key = "k".repeat(65), KeyInvalid, "key"),
        case("65 bytes in 22 characters", |e| e.key = format!("{}ab", "清".repeat(21)), KeyInvalid, "key"),
        case("control character", key("a\nb"), KeyInvalid, "key"),
        case("NUL", key("a\0"), KeyInvalid, "key"),
        case("DEL", key("a\u{7f}"), KeyInvalid, "key"),
        case("C1 control character", key("a\u{85}"), KeyInvalid, "key"),
        case("no kind", |e| e.kind = 0, KindInvalid, "kind"),
        case("unknown kind", |e| e.kind = 99, KindInvalid, "kind"),
        case("negative kind", |e| e.kind = -1, KindInvalid, "kind"),
        case("settlement", |e| e.kind = Kind::Settlement.into(), KindInvalid, "kind"),
        case("day seal", |e| e.kind = Kind::DaySeal.into(), PostingsInvalid, "postings"),
        case("a reserved kind", |e| e.kind = 12, KindInvalid, "kind"),
        case("no date", date(""), BusinessDateInvalid, "business_date"),
        case("30 February", date("2026-02-30"), BusinessDateInvalid, "business_date"),
        case("29 February", date("2025-02-29"), BusinessDateInvalid, "business_date"),
        case("1900 was no leap year", date("1900-02-29"), BusinessDateInvalid, "business_date"),
        case("month 13", date("2026-13-01"), BusinessDateInvalid, "business_date"),
        case("day 0", date("2026-01-00"), BusinessDateInvalid, "business_date"),
        case("year 0", date("0000-01-01"), BusinessDateInvalid, "business_date"),
        case("slashes", date("2026/01/01"), BusinessDateInvalid, "business_date"),
        case("short", date("2026-1-01"), BusinessDateInvalid, "business_date"),
        case("plus sign", date("+026-01-01"), BusinessDateInvalid, "business_date"),
        case("no postings", |e| e.postings.clear(), PostingsInvalid, "postings"),
        case("one posting", |e| e.postings.truncate(1), PostingsInvalid, "postings"),
        case(
            "129 postings",
            |e| e.postings = vec![posting("a", Side::Debit, 1, "CZK"); 129],
            PostingsInvalid,
            "postings",
        ),
        case("note with postings", |e| e.kind = Kind::Note.into(), PostingsInvalid, "postings"),
        case("no account", |e| e.postings[1].account.clear(), AccountInvalid, "postings[1].account"),
        case("tab", |e| e.postings[0].account = "a\tb".into(), AccountInvalid, "postings[0].account"),
        // Two different names that look the same.
        case(
            "override",
            |e| e.postings[0].account = "AB\u{202e}21".into(),
            AccountInvalid,
            "postings[0].account",
        ),
        case(
            "zero width",
            |e| e.postings[1].account = "AB\u{200b}".into(),
            AccountInvalid,
            "postings[1].account",
        ),
        case(
            "byte order mark",
            |e| e.postings[1].account = "\u{feff}".into(),
            AccountInvalid,
            "postings[1].account",
        ),
        case(
            "long account",
            |e| e.postings[0].account = "清".repeat(22),
            AccountInvalid,
            "postings[0].account",
        ),
        case("no side", |e| e.postings[0].side = 0, SideInvalid, "postings[0].side"),
        case("unknown side", |e| e.postings[1].side = 3, SideInvalid, "postings[1].side"),
        case("zero", amount(0), AmountInvalid, "postings[1].amount"),
        case("negative", amount(-1), AmountInvalid, "postings[1].amount"),
        case("most negative", amount(i64::MIN), AmountInvalid, "postings[1].amount"),
        case("small letters", currency("czk"), CurrencyInvalid, "postings[1].currency"),
        case("two letters", currency("CZ"), CurrencyInvalid, "postings[1].currency"),
        case("no currency", currency(""), CurrencyInvalid, "postings[1].currency"),
        case("not ASCII", currency("€"), CurrencyInvalid, "postings[1].currency"),
        case("unbalanced", amount(245_201), Unbalanced, "postings"),
        case("crossed currencies", currency("EUR"), Unbalanced, "postings"),
        case("both debit", |e| e.postings[1].side = Side::Debit.into(), Unbalanced, "postings"),
        case(
            "36 characters",
            |e| e.references = Some(References { message_id: "m".repeat(36), ..References::default() }),
            ReferenceInvalid,
            "references.message_id",
        ),
        case(
            "control character in a reference",
            |e| e.references = Some(References { transaction_id: "a\rb".into(), ..References::default() }),
            ReferenceInvalid,
            "references.transaction_id",
        ),
        case(
            "capital letters",
            uetr("EB6305C9-1F7F-49DE-AED0-16487C27B42D"),
            ReferenceInvalid,
            "references.uetr",
        ),
        case("UUIDv1", uetr("eb6305c9-1f7f-19de-aed0-16487c27b42d"), ReferenceInvalid, "references.uetr"),
        case("variant", uetr("eb6305c9-1f7f-49de-7ed0-16487c27b42d"), ReferenceInvalid, "references.uetr"),
        case("no hyphens", uetr("eb6305c91f7f49deaed016487c27b42d"), ReferenceInvalid, "references.uetr"),
        case("payload", |e| e.payload = vec![0; MAX_PAYLOAD_BYTES + 1].into(), PayloadTooLarge, "payload"),
        case("reversal of nothing", |e| e.kind = Kind::Reversal.into(), LinkInvalid, "link"),
        case("linked payment", |e| e.link = Some(Box::default()), LinkInvalid, "link"),
        case("other relation", linked(Relation::Voids, "k", 32), LinkInvalid, "link.relation"),
        case("link without a key", linked(Relation::Reverses, "", 32), LinkInvalid, "link.key"),
        case("hash in hexadecimal", linked(Relation::Reverses, "k", 64), LinkInvalid, "link.content_hash"),
        case(
            "payment that expires",
            |e| e.expires_on = "2026-03-02".into(),
            BusinessDateInvalid,
            "expires_on",
        ),
        case(
            "hold that has expired",
            |e| (e.kind, e.expires_on) = (Kind::Hold.into(), "2026-03-01".into()),
            BusinessDateInvalid,
            "expires_on",
        ),
        case("cut-off without a body", without_postings(Kind::Cutoff, None), KindInvalid, "kind"),
        case(
            "cut-off with another one's body",
            without_postings(Kind::Cutoff, Some(Body::Session(Box::new(SessionClose { number: 1 })))),
            KindInvalid,
            "kind",
        ),
        case(
            "cut-off of another date",
            without_postings(Kind::Cutoff, Some(cutoff("2026-03-01", "2026-03-03"))),
            BusinessDateInvalid,
            "cutoff.closing",
        ),
        case(
            "cut-off that goes nowhere",
            without_postings(Kind::Cutoff, Some(cutoff("2026-03-02", "2026-03-02"))),
            BusinessDateInvalid,
            "cutoff.next",
        ),
        case(
            "cut-off into another year by mistake",
            without_postings(Kind::Cutoff, Some(cutoff("2026-03-02", "2062-03-03"))),
            BusinessDateInvalid,
            "cutoff.next",
        ),
        case(
            "session 0",
            without_postings(Kind::Session, Some(Body::Session(Box::new(SessionClose { number: 0 })))),
            KindInvalid,
            "session.number",
        ),
        case(
            "floor above the ceiling",
            without_postings(Kind::Account, Some(limited(Some(1), Some(0)))),
            AccountRuleInvalid,
            "account.limits[0]",
        ),
    ]
}

#[test]
fn every_refusal_names_its_field_and_leaves_the_output() {
    for (what, break_it, reason, field) in refusal_cases() {
        let mut entry = example();
        break_it(&mut entry);
        let mut out = b"before".to_vec();
        let refusal = encode_entry(&entry, &mut out).expect_err(what);
        assert_eq!((refusal.reason, refusal.field.as_str()), (reason, field), "{what}: {refusal}");
        assert_eq!(out, b"before", "{what}");
    }
}

#[test]
fn unbalanced_names_the_currency_and_both_sums() {
    let mut entry = example();
    entry.postings.extend([
        posting("a", Side::Debit, i64::MAX, "EUR"),
        posting("a", Side::Debit, i64::MAX, "EUR"),
        posting("b", Side::Credit, 7, "EUR"),
    ]);
    let refusal = encode_entry(&entry, &mut Vec::new()).unwrap_err();
    assert_eq!(refusal.metadata["currency"], "EUR");
    assert_eq!(refusal.metadata["debits"], (2 * u128::from(i64::MAX.unsigned_abs())).to_string());
    assert_eq!(refusal.metadata["credits"], "7");
    assert!(refusal.message.contains("18446744073709551614") && refusal.message.contains(" 7 "), "{refusal}");
}

#[test]
fn the_limits_themselves_are_accepted() {
    let mut entry = example();
    entry.key = "清".repeat(21) + "a";
    entry.payload = vec![7; MAX_PAYLOAD_BYTES].into();
    entry.postings = (0..128)
        .map(|at| {
            let side = if at % 2 == 0 { Side::Debit } else { Side::Credit };
            posting(&"x".repeat(64), side, i64::MAX, "CZK")
        })
        .collect();
    entry.references = Some(References { message_id: "清".repeat(35), ..References::default() });
    let bytes = encode(&entry);
    assert_eq!(EntryView::parse(&bytes).unwrap().0.to_proto(), entry);
    let note = Entry { kind: Kind::Note.into(), postings: Vec::new(), ..example() };
    assert_eq!(EntryView::parse(&encode(&note)).unwrap().0.to_proto(), note);
    for date in ["2024-02-29", "2000-02-29", "0001-01-01", "9999-12-31"] {
        let entry = Entry { business_date: date.into(), ..example() };
        assert_eq!(EntryView::parse(&encode(&entry)).unwrap().0.business_date().to_string(), date);
    }
}

#[test]
fn every_truncation_is_an_error() {
    let bytes = encode(&example());
    for cut in 0..bytes.len() {
        assert!(EntryView::parse(&bytes[..cut]).is_err(), "cut at {cut}");
        let mut shorter = bytes[..cut].to_vec();
        if let Some(length) = shorter.get_mut(1..5) {
            length.copy_from_slice(&u32::try_from(cut).unwrap().to_le_bytes());
            assert!(EntryView::parse(&shorter).is_err(), "cut at {cut}, length adjusted");
        }
    }
}

#[test]
fn another_version_is_named() {
    let mut bytes = encode(&example());
    bytes[0] = 2;
    let error = EntryView::parse(&bytes).unwrap_err();
    assert_eq!(error, CanonicalError::Version { what: "entry", found: 2 });
}

fn create_request() -> v1::CreateJournalRequest {
    v1::CreateJournalRequest {
        name: "clearing".into(),
        currencies: vec![
            Currency { code: "JPY".into(), digits: Some(0) },
            Currency { code: "CZK".into(), digits: Some(2) },
        ],
        default_class: DurabilityClass::City.into(),
        business_date: "2026-03-02".into(),
        accounts: v1::AccountsRule::Free.into(),
        days: v1::DaysRule::Labels.into(),
        ..Default::default()
    }
}

#[test]
fn settings_are_canonical_and_read_back() {
    let settings = JournalSettings::from_request(&create_request()).unwrap();
    let creation = example_creation();
    assert_eq!(settings, creation.settings);
    assert!(settings.has_currency(*b"JPY") && !settings.has_currency(*b"EUR"));
    let bytes = creation.to_bytes();
    assert_eq!(CreationRecord::parse(&bytes).unwrap(), creation);
    for cut in 0..bytes.len() {
        assert!(CreationRecord::parse(&bytes[..cut]).is_err(), "cut at {cut}");
    }
    assert!(CreationRecord::parse(&[bytes, vec![0]].concat()).is_err());
}

#[test]
fn the_digits_of_a_currency_are_known() {
    let currencies = ["CNY", "JPY", "KWD"].map(|code| Currency { code: code.into(), digits: None });
    let request = v1::CreateJournalRequest { currencies: currencies.into(), ..create_request() };
    let digits: Vec<u8> = JournalSettings::from_request(&request)
        .unwrap()
        .currencies
        .iter()
        .map(|known| known.digits)
        .collect();
    assert_eq!(digits, [2, 0, 3]);
}

#[test]
fn settings_are_refused_with_their_field() {
    type Change = Box<dyn Fn(&mut v1::CreateJournalRequest)>;
    let cases: Vec<(Change, Reason, &str)> = vec![
        (Box::new(|r| r.name.clear()), Reason::JournalNameInvalid, "name"),
        (Box::new(|r| r.name = "Capital".into()), Reason::JournalNameInvalid, "name"),
        (Box::new(|r| r.name = "n".repeat(65)), Reason::JournalNameInvalid, "name"),
        (Box::new(|r| r.name = "a/b".into()), Reason::JournalNameInvalid, "name"),
        (Box::new(|r| r.name = "_drills".into()), Reason::JournalReserved, "name"),
        (Box::new(|r| r.currencies.clear()), Reason::CurrenciesInvalid, "currencies"),
        (
            Box::new(|r| r.currencies = vec![r.currencies[0].clone(); 17]),
            Reason::CurrenciesInvalid,
            "currencies",
        ),
        (Box::new(|r| r.currencies[1].code = "JPY".into()), Reason::CurrenciesInvalid, "currencies[1].code"),
        (Box::new(|r| r.currencies[1].code = "jpy".into()), Reason::CurrencyInvalid, "currencies[1].code"),
        (Box::new(|r| r.currencies[0].digits = Some(5)), Reason::CurrenciesInvalid, "currencies[0].digits"),
        (Box::new(|r| r.currencies[0].digits = Some(260)), Reason::CurrenciesInvalid, "currencies[0].digits"),
        (Box::new(|r| r.currencies[0].digits = Some(2)), Reason::CurrenciesInvalid, "currencies[0].digits"),
        (
            Box::new(|r| r.currencies[0] = Currency { code: "XXX".into(), digits: None }),
            Reason::CurrenciesInvalid,
            "currencies[0].digits",
        ),
        (Box::new(|r| r.days = 7), Reason::RequestMalformed, "days"),
        (Box::new(|r| r.late = v1::LateRule::Roll.into()), Reason::RequestMalformed, "late"),
        (Box::new(|r| r.default_class = 9), Reason::ClassInvalid, "default_class"),
        (Box::new(|r| r.business_date = "today".into()), Reason::BusinessDateInvalid, "business_date"),
    ];
    for (change, reason, field) in cases {
        let mut request = create_request();
        change(&mut request);
        let refusal = JournalSettings::from_request(&request).unwrap_err();
        assert_eq!((refusal.reason, refusal.field.as_str()), (reason, field), "{refusal}");
    }
}

fn text(max_bytes: usize) -> impl Strategy<Value = String> {
    "[a-zA-Z0-9 ._/清算行中é-]{1,40}".prop_map(move |text: String| {
        let mut text = text;
        while text.len() > max_bytes {
            text.pop();
        }
        text
    })
}

prop_compose! {
    fn some_references()(
        texts in prop::collection::vec(prop::option::of("[A-Z0-9清]{1,35}"), 5),
        uetr in prop::option::of("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}"),
    ) -> Option<References> {
        let text = |at: usize| texts[at].clone().unwrap_or_default();
        let references = References {
            message_id: text(0),
            instruction_id: text(1),
            end_to_end_id: text(2),
            transaction_id: text(3),
            clearing_system_reference: text(4),
            uetr: uetr.unwrap_or_default(),
        };
        (references != References::default()).then_some(references)
    }
}

prop_compose! {
    /// A valid entry: pairs of debit and credit.
    fn valid_entry()(
        key in text(MAX_KEY_BYTES),
        kind in 1..=10,
        date in (1_u32..=9998, 1_u32..=12, 1_u32..=28),
        pairs in prop::collection::vec((text(64), text(64), 1..=i64::MAX, "[A-Z]{3}"), 1..6),
        references in some_references(),
        payload in prop::collection::vec(any::<u8>(), 0..300),
        more in some_extras(),
    ) -> Entry {
        let postings = pairs
            .into_iter()
            .flat_map(|(from, to, amount, currency)| {
                [posting(&from, Side::Debit, amount, &currency), posting(&to, Side::Credit, amount, &currency)]
            })
            .collect();
        let business_date = format!("{:04}-{:02}-{:02}", date.0, date.1, date.2);
        let kind = Kind::try_from(kind).unwrap();
        let has_postings =
            matches!(kind, Kind::Payment | Kind::Adjustment | Kind::Reversal | Kind::Hold | Kind::Post);
        let postings = if has_postings { postings } else { Vec::new() };
        let entry = Entry {
            key,
            kind: kind.into(),
            business_date,
            postings,
            references,
            payload: payload.into(),
            ..Default::default()
        };
        more.into_entry(entry)
    }
}

/// What entries of some kinds have besides.
#[derive(Debug, Clone)]
struct More {
    link: Link,
    expires: bool,
    rule: AccountRule,
    session: u32,
}

/// The same day of the next month.
fn a_month_after(date: &str) -> String {
    let number = |range: std::ops::Range<usize>| date[range].parse::<u32>().expect("a number");
    let month = number(0..4) * 12 + number(5..7);
    format!("{:04}-{:02}-{}", month / 12, month % 12 + 1, &date[8..])
}

impl More {
    fn into_entry(self, mut entry: Entry) -> Entry {
        let date = entry.business_date.clone();
        let linked =
            |relation: Relation| Some(Box::new(Link { relation: relation.into(), ..self.link.clone() }));
        match entry.kind() {
            Kind::Reversal if self.expires => entry.link = linked(Relation::Reverses),
            Kind::Reversal => entry.link = linked(Relation::Returns),
            Kind::Post => entry.link = linked(Relation::Posts),
            Kind::Void => entry.link = linked(Relation::Voids),
            Kind::Hold if self.expires => entry.expires_on = date,
            Kind::Account => entry.body = Some(Body::Account(Box::new(self.rule))),
            Kind::Session => {
                entry.body = Some(Body::Session(Box::new(SessionClose { number: self.session.max(1) })))
            }
            Kind::Cutoff => {
                let next = a_month_after(&date);
                let cutoff = Cutoff { closing: date, next, session: self.session };
                entry.body = Some(Body::Cutoff(Box::new(cutoff)));
            }
            _ => {}
        }
        entry
    }
}

prop_compose! {
    fn some_extras()(
        key in text(MAX_KEY_BYTES),
        content_hash in prop::collection::vec(any::<u8>(), 32),
        expires in any::<bool>(),
        account in text(MAX_ACCOUNT_BYTES),
        participant in text(MAX_PARTICIPANT_BYTES),
        words in (0..=2, 0..=4, 0..=5),
        floor in prop::option::of(any::<i64>()),
        session in any::<u32>(),
    ) -> More {
        let limits = ["CNY", "JPY"].map(|currency| Limit { currency: currency.into(), floor, ceiling: floor });
        let (normal_side, role, status) = words;
        let rule = AccountRule { account, normal_side, participant, role, status, limits: limits.into() };
        More { link: Link { relation: 0, key, content_hash: content_hash.into() }, expires, rule, session }
    }
}

proptest! {
    #[test]
    fn encoding_reads_back_and_concatenates(entries in prop::collection::vec(valid_entry(), 1..4)) {
        let mut bytes = Vec::new();
        for entry in &entries {
            encode_entry(entry, &mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        for entry in &entries {
            let (view, behind) = EntryView::parse(rest).unwrap();
            prop_assert_eq!(&view.to_proto(), entry);
            rest = behind;
        }
        prop_assert!(rest.is_empty());
    }

    #[test]
    fn parsing_any_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let _ = EntryView::parse(&bytes);
        let _ = CreationRecord::parse(&bytes);
        let framed = [&[1_u8][..], &u32::try_from(bytes.len() + 5).unwrap().to_le_bytes(), &bytes].concat();
        if let Ok((view, _)) = EntryView::parse(&framed) {
            let _ = view.to_proto();
        }
        let _ = CreationRecord::parse(&[&CREATION_MAGIC, &bytes[..]].concat());
    }

    /// Damaged bytes either cannot be parsed, or are exactly what encoding produces for their content (except for the balance).
    #[test]
    fn what_parses_is_what_encoding_writes(
        entry in valid_entry(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let mut bytes = encode(&entry);
        for (at, byte) in damage {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Ok((view, _)) = EntryView::parse(&bytes) {
            let mut again = Vec::new();
            match encode_entry(&view.to_proto(), &mut again) {
                Ok(()) => prop_assert_eq!(again.as_slice(), view.client_part()),
                // Only encoding demands a balance, a cut-off within a month, and accounts in which everything shows.
                Err(refusal) => prop_assert!(
                    refusal.reason == Reason::Unbalanced
                        || ["more than a month", "does not show"].iter().any(|rule| refusal.message.contains(rule)),
                    "{refusal}"
                ),
            }
        }
    }
}
