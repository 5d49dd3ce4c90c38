//! What an entry's payload keeps of its transaction. Pure.
//!
//! Invariants: these forms never change; no key depends on them; what is withheld still names its message type, by which a
//! payment is told from its cover.

use tercet_iso20022::message::MessageType;
use tercet_proto::canonical::{BusinessDate, Hash, sha256};
use tercet_proto::limits::{BUSINESS_DATE_BYTES, MAX_PAYLOAD_BYTES};
use tercet_proto::v1;

use crate::import::read::input::Instruction;
use crate::text::hex;

/// An entry that cannot have its transaction's date names it before its payload, between these.
const ASKED_DATE: [&str; 2] = ["<!-- IntrBkSttlmDt ", " -->"];

/// The date that an entry's transaction has asked for.
pub(crate) fn asked_date(entry: &v1::Entry) -> Option<BusinessDate> {
    let noted =
        entry.payload.strip_prefix(ASKED_DATE[0].as_bytes()).and_then(|rest| rest.get(..BUSINESS_DATE_BYTES));
    BusinessDate::parse(noted.and_then(|date| str::from_utf8(date).ok()).unwrap_or(&entry.business_date))
}

/// An entry's payload without that date.
pub(crate) fn transaction_xml(entry: &v1::Entry) -> &[u8] {
    let noted = entry.payload.strip_prefix(ASKED_DATE[0].as_bytes());
    noted.and_then(|rest| rest.get(BUSINESS_DATE_BYTES + ASKED_DATE[1].len()..)).unwrap_or(&entry.payload)
}

/// The payload of a transaction's entry, with the date that it has asked for if it is rolled.
pub(crate) fn of_transaction(it: &Instruction<'_>, rolled_from: Option<BusinessDate>) -> Vec<u8> {
    let withheld = stand_in(it.part.kind, it.part.rules.order.payload, it.xml);
    let kept = withheld.map_or_else(|| it.payload().into_owned(), String::into_bytes);
    let Some(noted) = rolled_from.map(|date| ASKED_DATE.join(&date.to_string()).into_bytes()) else {
        return kept;
    };
    let fits = noted.len() + kept.len() <= MAX_PAYLOAD_BYTES;
    [noted, if fits { kept } else { sha256(&kept).to_vec() }].concat()
}

/// How much of a transaction the journal keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// Its XML, or the other columns of a row.
    Full,
    /// Only the SHA-256 of that.
    Hash,
    None,
}

/// What a payload is, after the date that it may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept<'a> {
    /// Of a group return, or of a row without other columns. Releases up to 0.5.0 kept none of those by default.
    Nothing,
    Element(&'a str),
    /// The other columns of a row, as JSON.
    Columns(&'a str),
    /// A payload of more than 64 KiB is its bare hash, without a type.
    Withheld {
        kind: Option<MessageType>,
        hash: Option<Hash>,
    },
}

impl<'a> Kept<'a> {
    pub(crate) fn of_entry(entry: &'a v1::Entry) -> Self {
        Self::of(transaction_xml(entry))
    }

    pub(crate) fn of(payload: &'a [u8]) -> Self {
        let text = str::from_utf8(payload).unwrap_or_default();
        let withheld =
            text.strip_prefix("<!-- ").and_then(|it| it.strip_suffix(" -->")?.split_once(" withheld"));
        if let Some((name, rest)) = withheld {
            let kinds = [MessageType::Pacs008, MessageType::Pacs009, MessageType::Pacs004];
            let hash = rest.strip_prefix(", SHA-256 ").and_then(tercet_base::hex::decode);
            Self::Withheld {
                kind: kinds.into_iter().find(|kind| kind.name() == name),
                hash: hash.and_then(|it| it.try_into().ok()),
            }
        } else if text.starts_with("{\"") {
            Self::Columns(text)
        } else if let Some(hash) =
            Hash::try_from(payload).ok().filter(|_| !(text.starts_with('<') && text.ends_with('>')))
        {
            Self::Withheld { kind: None, hash: Some(hash) }
        } else if text.is_empty() {
            Self::Nothing
        } else {
            Self::Element(text)
        }
    }
}

/// What stands for a transaction's text, if that is to be withheld.
pub(crate) fn stand_in(kind: impl std::fmt::Display, asked: Option<Payload>, text: &str) -> Option<String> {
    match asked.filter(|_| !text.is_empty())? {
        Payload::Hash => Some(format!("<!-- {kind} withheld, SHA-256 {} -->", hex(&sha256(text.as_bytes())))),
        Payload::None => Some(format!("<!-- {kind} withheld -->")),
        Payload::Full => None,
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;
    use tercet_proto::canonical::BusinessDate;

    use super::super::entries::{Draft, Terms};
    use super::*;
    use crate::import::Order;
    use crate::import::read::input::{Rules, example, example_under};

    #[test]
    fn a_rolled_payment_keeps_its_date_and_what_is_asked_for() {
        let (xml, row, large) =
            ("<CdtTrfTxInf>Li</CdtTrfTxInf>", r#"{"name":"of just 32 characters"}"#, "<a/>".repeat(20_000));
        let (kind, hash) = (Some(MessageType::Pacs009), |text: &str| Some(sha256(text.as_bytes())));
        for (text, asked, kept) in [
            (xml, None, Kept::Element(xml)),
            (row, Some(Payload::Full), Kept::Columns(row)),
            ("", Some(Payload::Hash), Kept::Nothing),
            (xml, Some(Payload::Hash), Kept::Withheld { kind, hash: hash(xml) }),
            (xml, Some(Payload::None), Kept::Withheld { kind, hash: None }),
            (&large[..60_000], None, Kept::Element(&large[..60_000])),
            (&large[..32], None, Kept::Element(&large[..32])),
            (&large, None, Kept::Withheld { kind: None, hash: hash(&large) }),
            (&large, Some(Payload::Hash), Kept::Withheld { kind, hash: hash(&large) }),
        ] {
            let rules =
                Rules { order: Order { payload: asked, ..Order::default() }.into(), ..Rules::default() };
            let it = example_under(rules, MessageType::Pacs009, "M", Transaction { xml: text, ..example() });
            let entry_date = BusinessDate::parse("2026-01-06").unwrap();
            let terms = Terms { date: it.date.unwrap(), entry_date, amount: it.amount.unwrap() };
            let draft = Draft::of_payment(&it, terms).unwrap();
            assert_eq!((Kept::of(transaction_xml(&draft.entry)), asked_date(&draft.entry)), (kept, it.date));
        }
    }

    #[test]
    fn a_hash_may_begin_like_an_element() {
        assert_eq!(Kept::of(&[b'<'; 32]), Kept::Withheld { kind: None, hash: Some([b'<'; 32]) });
    }
}
