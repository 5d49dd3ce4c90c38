//! Holds the one-pass decoder against prost, and what a submission tells against its message.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;
use crate::canonical::encode_entry;
use crate::limits::{MAX_PAYLOAD_BYTES, MAX_POSTINGS};
use crate::v1::link::Relation;
use crate::v1::posting::Side;

const UETR: &str = "8a562c67-ca16-48ba-b074-65581be6f011";

fn payment(key: &str, payer: &str) -> v1::Entry {
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.into(),
        side: side.into(),
        amount: 300,
        currency: "CNY".into(),
    };
    v1::Entry {
        key: key.into(),
        kind: Kind::Payment.into(),
        business_date: "2026-01-05".into(),
        postings: vec![posting(payer, Side::Debit), posting("payee", Side::Credit)],
        ..Default::default()
    }
}

fn request(entries: Vec<v1::Entry>) -> v1::AppendRequest {
    v1::AppendRequest { journal: "j".into(), entries, ..Default::default() }
}

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

/// A valid entry of an ordinary kind.
fn ordinary_entry(rng: &mut StdRng) -> v1::Entry {
    let key = pick(rng, &["k", "pay-1", "工商", "k2", "k3", " blank"]);
    let mut entry = payment(key, pick(rng, &["A", "B", "银行", "C", "e\u{301}"]));
    entry.business_date = format!("2026-01-0{}", rng.random_range(1..8));
    let amount = pick(rng, &[1, 127, 128, 1 << 31, 1 << 40, i64::MAX]);
    entry.postings.iter_mut().for_each(|posting| posting.amount = amount);
    entry.postings.extend(
        rng.random_bool(0.2)
            .then(|| [entry.postings.clone(), entry.postings.clone()].concat())
            .into_iter()
            .flatten(),
    );
    entry.payload = vec![0xff; pick(rng, &[0, 0, 1, 200])].into();
    let mut reference = |text: &str| if rng.random() { text.to_owned() } else { String::new() };
    let references = v1::References {
        message_id: reference("message"),
        instruction_id: reference("instruction"),
        end_to_end_id: reference("end to end"),
        transaction_id: reference("transaction"),
        clearing_system_reference: reference("清算"),
        uetr: reference(UETR),
    };
    entry.references = Some(references).filter(|it| *it != v1::References::default());
    let key = pick(rng, &["target", "other", "third", "blank "]);
    let link = |relation: Relation| {
        Some(Box::new(v1::Link {
            relation: relation.into(),
            key: key.into(),
            content_hash: vec![9; 32].into(),
        }))
    };
    let (kind, link) = match rng.random_range(0..8) {
        0 => (Kind::Adjustment, None),
        1 => (Kind::Reversal, link(Relation::Returns)),
        2 => (Kind::Post, link(Relation::Posts)),
        3 => (Kind::Void, link(Relation::Voids)),
        4 | 5 => (Kind::Hold, None),
        _ => (Kind::Payment, None),
    };
    match (kind, rng.random_range(0..3)) {
        (Kind::Void, _) => entry.postings.clear(),
        (Kind::Hold, 0) => entry.expires_on = "2026-02-01".into(),
        (Kind::Hold, 1) => entry.body = Some(Body::Hold(Box::new(v1::HoldTerms { timeout_seconds: 300 }))),
        _ => {}
    }
    v1::Entry { kind: kind.into(), link, ..entry }
}

fn ordinary_request(rng: &mut StdRng) -> v1::AppendRequest {
    v1::AppendRequest {
        durability_class: rng.random_range(0..3),
        on_refusal: rng.random_range(0..2),
        brief_receipts: rng.random(),
        ..request((0..rng.random_range(1..4)).map(|_| ordinary_entry(rng)).collect())
    }
}

/// Writes a message again as another encoder might, or a faulty one: fields move, come twice, are split, lost, padded or unknown.
fn rewritten(mut message: &[u8], depth: u32, rng: &mut StdRng) -> Vec<u8> {
    let mut fields: Vec<Vec<u8>> = Vec::new();
    let delimited = |number, content: &[u8]| {
        let mut field = Vec::new();
        prost::encoding::bytes::encode(number, &content.to_vec(), &mut field);
        field
    };
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).unwrap();
        let value = decode_varint(&mut message).unwrap();
        let is_changed = rng.random_ratio(1, 25);
        if wire_type == WireType::Varint {
            let mut field = Vec::new();
            encode_key(number, wire_type, &mut field);
            let other = pick(rng, &[0, 1, 2, 3, 9, value + (1 << 32), u64::MAX]);
            encode_varint(if is_changed { other } else { value }, &mut field);
            if rng.random_ratio(1, 10) {
                *field.last_mut().unwrap() |= 0x80;
                field.push(0);
            }
            fields.push(field);
            continue;
        }
        let content = message.split_off(..usize::try_from(value).unwrap()).unwrap();
        let is_message = matches!((depth, number), (0, 2) | (1, 4 | 5 | 7 | 17));
        let content = if is_message { rewritten(content, depth + 1, rng) } else { content.to_vec() };
        if is_changed {
            let earlier: &[u8] = pick(rng, &[&b""[..], b"\x12\x01x", b"2026-01-09", b"\xb9\xa4"]);
            fields.push(delimited(number, earlier));
        }
        fields.push(delimited(number, &content));
    }
    match rng.random_range(0..60) {
        0..6 => fields.shuffle(rng),
        6..9 => fields.extend(fields.choose(rng).cloned()),
        9 => drop(fields.pop()),
        10 => fields.push(delimited(rng.random_range(1..20), b"")),
        11 => fields.push(vec![rng.random_range(1..16) << 3 | pick(rng, &[0, 1, 3, 5]), 1]),
        _ => {}
    }
    fields.concat()
}

#[test]
fn an_ordinary_request_is_read_in_one_pass_and_loses_nothing() {
    for seed in 0..1_000 {
        let message = ordinary_request(&mut StdRng::seed_from_u64(seed));
        let read = wire::read_ordinary(&message.encode_to_vec()).unwrap_or_else(|| panic!("{message:?}"));
        assert_eq!(read, Submission::from(&message), "seed {seed}");
        assert_eq!(*read.message(), message, "seed {seed}");

        let (entries, mut parts) = (&message.entries, Vec::new());
        entries.iter().for_each(|entry| encode_entry(entry, &mut parts).unwrap());
        assert_eq!(read.client_parts(AccountNames::New), Ok(&*parts));
        let heads = read.heads().map(|head| (head.key, head.business_date.to_string()));
        assert!(heads.eq(entries.iter().map(|entry| (&*entry.key, entry.business_date.clone()))));
        let links = entries.iter().map(|entry| entry.link.as_ref().map(|link| &*link.key));
        assert!(read.links().eq(links.clone()));
        assert_eq!((read.entry_count(), read.link_count()), (entries.len(), links.flatten().count()));
        assert_eq!(read.key_bytes(), entries.iter().map(|entry| entry.key.len()).sum::<usize>());
        let dates = entries.iter().filter(|it| !it.postings.is_empty()).map(|it| it.business_date.clone());
        assert_eq!(read.last_posting_date().map(|date| date.to_string()), dates.max());
        assert_eq!(read.has(Kind::Void), entries.iter().any(|entry| entry.kind() == Kind::Void));
        let written = format!("{entries:?}");
        assert_eq!(read.has_odd_names(), written.contains("blank") || written.contains("{301}"), "{written}");
        assert_eq!(read.records_refusals(), message.on_refusal() == OnRefusal::Record);
    }
}

#[test]
fn every_encoding_means_what_prost_says() {
    let (mut in_one_pass, mut by_prost, mut malformed) = (0, 0, 0);
    for seed in 0..5_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let usual = ordinary_request(&mut rng).encode_to_vec();
        let bytes = rewritten(&usual, 0, &mut rng);
        let wanted = v1::AppendRequest::decode(&*bytes).map(Submission::from).ok();
        *match (wire::read_ordinary(&bytes), &wanted) {
            (Some(_), _) => &mut in_one_pass,
            (None, Some(_)) => &mut by_prost,
            (None, None) => &mut malformed,
        } += u32::from(bytes != usual);
        assert_eq!(Submission::decode(bytes.into()).ok(), wanted, "seed {seed}");
    }
    assert!(in_one_pass.min(by_prost).min(malformed) > 500, "{in_one_pass} {by_prost} {malformed}");
}

#[test]
fn a_request_with_special_terms_or_kinds_keeps_its_message() {
    let usual = || request(vec![payment("k", "A")]);
    let of_kind = |kind: Kind, body| {
        let entry = v1::Entry { kind: kind.into(), body, postings: Vec::new(), ..payment("other", "A") };
        request(vec![payment("k", "A"), entry])
    };
    let rule = |account: &str, participant: &str| {
        let (account, participant) = (account.into(), participant.into());
        let rule = v1::AccountRule { account, participant, role: 1, ..Default::default() };
        of_kind(Kind::Account, Some(Body::Account(Box::new(rule))))
    };
    for (message, has_odd_names) in [
        (v1::AppendRequest { net_limits: true, ..usual() }, false),
        (v1::AppendRequest { not_repeated: true, ..usual() }, false),
        (v1::AppendRequest { conditions: vec![Default::default()], ..usual() }, false),
        (v1::AppendRequest { repeats_references_of: vec![1], ..usual() }, false),
        (v1::AppendRequest { on_refusal: OnRefusal::RefuseAllConditional.into(), ..usual() }, false),
        (of_kind(Kind::Note, None), false),
        (rule("A", "B"), false),
        (rule("A ", "B"), true),
        (rule("A", "B "), true),
    ] {
        let read = Submission::decode(message.encode_to_vec().into()).unwrap();
        assert_eq!((read.unusual(), read.has_odd_names()), (Some(&message), has_odd_names));
        assert!(read.client_parts(AccountNames::New).is_ok(), "{message:?}");
    }
}

#[test]
fn no_client_part_is_handed_out_beside_a_fault() {
    let (good, hidden, bad) = (payment("k", "A"), payment("k", "A\u{200b}"), payment("", "A"));
    let large = v1::Entry { payload: vec![0; MAX_PAYLOAD_BYTES].into(), ..good.clone() };
    let long =
        v1::Entry { postings: vec![good.postings.clone(); MAX_POSTINGS / 2 + 1].concat(), ..good.clone() };
    let (account, key) = (Some("entries[1].postings[0].account"), Some("entries[2].key"));
    for (entries, as_new, as_stored) in [
        (vec![good.clone(); MAX_REQUEST_ENTRIES], None, None),
        (vec![good.clone(); MAX_REQUEST_ENTRIES + 1], Some("entries"), Some("entries")),
        (vec![large; MAX_REQUEST_BYTES / MAX_PAYLOAD_BYTES + 1], Some("entries"), Some("entries")),
        (Vec::new(), Some("entries"), Some("entries")),
        (vec![long], Some("entries[0].postings"), Some("entries[0].postings")),
        (vec![good.clone(), hidden.clone(), hidden.clone()], account, None),
        (vec![good.clone(), hidden, bad.clone()], account, key),
        (vec![good.clone(), good, bad], key, key),
    ] {
        let count = entries.len();
        let read = Submission::decode(request(entries).encode_to_vec().into()).unwrap();
        let fault = |names| read.client_parts(names).err().map(|refusal| refusal.field);
        assert_eq!(fault(AccountNames::New).as_deref(), as_new, "{count} entries");
        assert_eq!(fault(AccountNames::Stored).as_deref(), as_stored, "{count} entries");
        // Permissions are judged by these.
        assert!(as_stored.is_some() || read.entries().count() == count);
    }
}

#[test]
fn a_flood_of_empty_elements_is_refused_before_it_is_decoded() {
    let postings = v1::Entry { postings: vec![Default::default(); 500_000], ..payment("k", "A") };
    for entries in [vec![v1::Entry::default(); 20_000], vec![payment("k", "A"), postings]] {
        let refused = Submission::decode(request(entries).encode_to_vec().into()).unwrap_err();
        assert_eq!(Refusal::from(refused).reason, Reason::RequestTooLarge);
    }
}
