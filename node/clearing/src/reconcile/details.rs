//! The texts of an item, packed into one record, because a reconciliation keeps every item of both sides. Pure.
//!
//! The bytes are the six [`Texts`], the running balance, and then a file's facts or the journal's [`Posting`]. A number has seven bits in
//! each byte, and a text follows its length. A fact or a posting only points to a text that is one of the six.

use std::borrow::Cow;

use tercet_iso20022::message::Direction;
use tercet_iso20022::write::camt::{is_reversal, settlement_note};
use tercet_ledger::payment::strongest_reference;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::text::spelling::plain_form;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

/// What a sender writes who has no end-to-end id.
const NOT_PROVIDED: &str = "NOTPROVIDED";
const TEXTS: usize = 6;

/// The references that identify a payment, the strongest first. A missing one is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct References<'a> {
    pub uetr: &'a str,
    pub transaction_id: &'a str,
    pub end_to_end_id: &'a str,
}

/// The texts by which an item finds its counterpart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Texts<'a> {
    pub references: References<'a>,
    /// The entry's key, or what a file has that may be it.
    pub key: &'a str,
    /// `AcctSvcrRef`. Tercet writes the seq and the posting's place there.
    pub place: &'a str,
    /// A reference of the file that may be any of the journal's, or none.
    pub other_reference: &'a str,
}

/// What else the journal says of an item. Its references are spelled as the journal has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Posting<'a> {
    pub(super) kind: Kind,
    /// As `RvslInd` says it.
    pub(super) is_reversal: bool,
    pub(super) is_return: bool,
    pub(super) hold_unread: bool,
    pub(super) session: u32,
    pub(super) recorded_at_us: i64,
    pub(super) business_date: Option<BusinessDate>,
    pub(super) counterparty: &'a str,
    pub(super) message_id: &'a str,
    pub(super) instruction_id: &'a str,
    pub(super) clearing_system_reference: &'a str,
    pub(super) transaction_id: &'a str,
    pub(super) end_to_end_id: &'a str,
    pub(super) strongest_reference: &'a str,
    /// The key of its hold, if it is a POST.
    pub(super) hold_key: Option<&'a str>,
    /// The `AddtlNtryInf` of a settlement.
    pub(super) note: &'a str,
}

/// Something that a file says of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fact<Text = String> {
    pub(super) field: Field,
    /// Its element or column.
    pub(super) name: &'static str,
    pub(super) text: Text,
}

/// What a fact is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Bank(Role),
    Reversal,
    MessageId,
    InstructionId,
    ClearingReference,
    /// Any of the entry's references, or its key.
    Reference,
    /// A value date or a settlement date.
    Date,
    Place,
    Key,
    Seq,
    Session,
    Time,
    Kind,
    Note,
}

/// Where a bank stands in a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It pays or is paid, in the end.
    Party(Direction),
    /// It hands the payment to the clearing house or takes it from there, so it counts before a party.
    Agent(Direction),
    /// It stands between them, on either side.
    Intermediary,
}

/// The fields and names that the facts of one file have. An item holds only their numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Labels(Vec<(Field, &'static str)>);

impl Labels {
    pub(super) fn has_bank(&self) -> bool {
        self.0.iter().any(|(field, _)| matches!(field, Field::Bank(_)))
    }

    fn number(&mut self, fact: &Fact) -> usize {
        let label = (fact.field, fact.name);
        self.0.iter().position(|known| *known == label).unwrap_or_else(|| {
            self.0.push(label);
            self.0.len() - 1
        })
    }
}

/// All of an item that has no fixed size.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Details(pub(super) Vec<u8>);

/// What follows the balance.
const FACTS: u8 = 0;
const POSTING: u8 = 1;

impl Details {
    /// Those of a file's item.
    pub(super) fn stated(
        texts: Texts<'_>,
        balance: Option<i128>,
        facts: &[Fact],
        labels: &mut Labels,
    ) -> Self {
        let mut packer = Packer::begin(texts, balance, FACTS);
        for fact in facts {
            packer.number(labels.number(fact) as u128);
            packer.text(&fact.text);
        }
        Self(packer.bytes)
    }

    /// Those of the journal's item.
    pub(super) fn posted(line: &v1::StatementLine, balance: i128) -> Self {
        let none = v1::References::default();
        let ids = line.references.as_ref().unwrap_or(&none);
        let references = References {
            uetr: &ids.uetr,
            transaction_id: &ids.transaction_id,
            end_to_end_id: &ids.end_to_end_id,
        };
        let place = format!("{}-{}", line.seq, line.posting);
        let texts = Texts { references, key: &line.key, place: &place, other_reference: "" };
        let mut packer = Packer::begin(texts, Some(balance), POSTING);
        let is_return = line.link.iter().any(|link| link.relation() == Relation::Returns);
        let flags = u8::from(is_reversal(line)) | u8::from(is_return) << 1 | u8::from(line.hold_unread) << 2;
        packer.signed(line.kind.into());
        packer.number(flags.into());
        packer.number(line.session.into());
        packer.signed(line.recorded_at_us.into());
        packer.number(BusinessDate::parse(&line.business_date).map_or(0, BusinessDate::number).into());
        let hold = line.link.as_ref().filter(|_| line.kind() == Kind::Post);
        for text in [
            line.counterparty.as_str(),
            &ids.message_id,
            &ids.instruction_id,
            &ids.clearing_system_reference,
            &ids.transaction_id,
            &ids.end_to_end_id,
            strongest_reference(ids),
            hold.map_or("", |link| &link.key),
            &line.settlement.as_ref().map(settlement_note).unwrap_or_default(),
        ] {
            packer.text(text);
        }
        Self(packer.bytes)
    }

    pub(super) fn texts(&self) -> Texts<'_> {
        let [uetr, transaction_id, end_to_end_id, key, place, other_reference] = Unpacker::begin(self).known;
        Texts { references: References { uetr, transaction_id, end_to_end_id }, key, place, other_reference }
    }

    pub(super) fn balance(&self) -> Option<i128> {
        Unpacker::begin(self).balance()
    }

    /// `labels` are those that it was packed with.
    pub(super) fn facts<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = Fact<&'a str>> {
        let mut tail = self.tail(FACTS);
        std::iter::from_fn(move || {
            let tail = tail.as_mut().filter(|tail| !tail.rest.is_empty())?;
            let (field, name) = labels.0[tail.narrow::<usize>()];
            Some(Fact { field, name, text: tail.text() })
        })
    }

    pub(super) fn posting(&self) -> Option<Posting<'_>> {
        let mut tail = self.tail(POSTING)?;
        let kind = i32::try_from(tail.signed()).ok().and_then(|kind| Kind::try_from(kind).ok());
        let flags = tail.number();
        Some(Posting {
            kind: kind.unwrap_or_default(),
            is_reversal: flags & 1 != 0,
            is_return: flags & 2 != 0,
            hold_unread: flags & 4 != 0,
            session: tail.narrow(),
            recorded_at_us: tail.signed().try_into().unwrap_or_default(),
            business_date: BusinessDate::from_number(tail.narrow()).ok(),
            counterparty: tail.text(),
            message_id: tail.text(),
            instruction_id: tail.text(),
            clearing_system_reference: tail.text(),
            transaction_id: tail.text(),
            end_to_end_id: tail.text(),
            strongest_reference: tail.text(),
            hold_key: Some(tail.text()).filter(|key| !key.is_empty()),
            note: tail.text(),
        })
    }

    fn tail(&self, form: u8) -> Option<Unpacker<'_>> {
        let mut unpacker = Unpacker::begin(self);
        unpacker.balance();
        (unpacker.number() == u128::from(form)).then_some(unpacker)
    }
}

struct Packer<'a> {
    bytes: Vec<u8>,
    known: [Cow<'a, str>; TEXTS],
}

impl<'a> Packer<'a> {
    /// The references of both sides are spelled alike, because the readers of files drop blanks at the ends.
    fn begin(texts: Texts<'a>, balance: Option<i128>, form: u8) -> Self {
        let Texts { references: ids, key, place, other_reference } = texts;
        let is_provided = !ids.end_to_end_id.trim().eq_ignore_ascii_case(NOT_PROVIDED);
        let known = [
            ids.uetr.into(),
            plain_form(ids.transaction_id.trim()),
            plain_form(if is_provided { ids.end_to_end_id.trim() } else { "" }),
            key.into(),
            place.into(),
            other_reference.into(),
        ];
        let mut packer = Self { bytes: Vec::with_capacity(512), known: Default::default() };
        for text in &known {
            packer.number(text.len() as u128);
            packer.bytes.extend(text.as_bytes());
        }
        packer.known = known;
        packer.number(balance.is_some().into());
        packer.signed(balance.unwrap_or(0));
        packer.number(form.into());
        packer
    }

    fn number(&mut self, mut number: u128) {
        while number >= 0x80 {
            self.bytes.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.bytes.push(number.to_le_bytes()[0]);
    }

    /// The sign is the lowest bit.
    fn signed(&mut self, number: i128) {
        self.number(((number << 1) ^ (number >> 127)).cast_unsigned());
    }

    fn text(&mut self, text: &str) {
        if let Some(at) = self.known.iter().position(|known| known == text) {
            return self.number(at as u128);
        }
        self.number((TEXTS + text.len()) as u128);
        self.bytes.extend(text.as_bytes());
    }
}

/// Reads what a [`Packer`] has written. Behind the end, numbers are 0 and texts are empty.
struct Unpacker<'a> {
    rest: &'a [u8],
    known: [&'a str; TEXTS],
}

impl<'a> Unpacker<'a> {
    fn begin(details: &'a Details) -> Self {
        let mut unpacker = Self { rest: &details.0, known: [""; TEXTS] };
        for at in 0..TEXTS {
            let length = unpacker.narrow();
            unpacker.known[at] = unpacker.take(length);
        }
        unpacker
    }

    fn balance(&mut self) -> Option<i128> {
        let (is_there, balance) = (self.number() != 0, self.signed());
        is_there.then_some(balance)
    }

    fn number(&mut self) -> u128 {
        let (mut number, mut shift) = (0, 0);
        while let Some(&byte) = self.rest.split_off_first() {
            number |= u128::from(byte & 0x7f) << shift;
            shift += 7;
            if byte < 0x80 {
                break;
            }
        }
        number
    }

    /// A number that had this type when it was packed.
    fn narrow<T: TryFrom<u128> + Default>(&mut self) -> T {
        self.number().try_into().unwrap_or_default()
    }

    fn signed(&mut self) -> i128 {
        let number = self.number();
        (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
    }

    fn text(&mut self) -> &'a str {
        let number: usize = self.narrow();
        self.known.get(number).copied().unwrap_or_else(|| self.take(number - TEXTS))
    }

    fn take(&mut self, length: usize) -> &'a str {
        self.rest.split_off(..length).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::item::Item;
    use super::*;

    #[test]
    fn what_a_file_states_is_unpacked_as_it_was() {
        let (long, mut labels) = ("清\0".repeat(5_000), Labels::default());
        let references = References { uetr: "u", transaction_id: "t", end_to_end_id: "" };
        let texts = Texts { references, key: &long, place: "7-0", other_reference: "r" };
        let facts = [(Field::Key, "key", &*long), (Field::Note, "a", ""), (Field::Note, "b", &long[4..])];
        let owned = facts.map(|(field, name, text)| Fact { field, name, text: text.to_owned() });
        for balance in [None, Some(0), Some(-1), Some(64), Some(i128::MIN), Some(i128::MAX)] {
            let details = Details::stated(texts, balance, &owned, &mut labels);
            assert_eq!((details.texts(), details.balance(), details.posting()), (texts, balance, None));
            assert!(details.facts(&labels).map(|fact| (fact.field, fact.name, fact.text)).eq(facts));
            assert!(details.0.len() < 2 * long.len() + 50, "the key is held once");
        }
        assert!(size_of::<Item>() <= 112);
    }

    #[test]
    fn a_posting_keeps_the_spelling_that_its_texts_lose() {
        let line = v1::StatementLine {
            seq: 7,
            posting: 1,
            business_date: "2026-01-05".into(),
            session: 300,
            recorded_at_us: -5,
            key: "k".into(),
            kind: Kind::Post.into(),
            counterparty: "B".into(),
            references: Some(v1::References {
                message_id: "m".into(),
                instruction_id: "i".into(),
                end_to_end_id: NOT_PROVIDED.into(),
                transaction_id: " t".into(),
                clearing_system_reference: "k".into(),
                uetr: "u".into(),
            }),
            link: Some(v1::Link { key: "h".into(), ..Default::default() }),
            hold_unread: true,
            ..Default::default()
        };
        let details = Details::posted(&line, -9);
        let references = References { uetr: "u", transaction_id: "t", end_to_end_id: "" };
        assert_eq!(details.texts(), Texts { references, key: "k", place: "7-1", other_reference: "" });
        assert_eq!((details.balance(), details.facts(&Labels::default()).count()), (Some(-9), 0));
        let posting = Posting {
            kind: Kind::Post,
            is_reversal: false,
            is_return: false,
            hold_unread: true,
            session: 300,
            recorded_at_us: -5,
            business_date: BusinessDate::parse("2026-01-05"),
            counterparty: "B",
            message_id: "m",
            instruction_id: "i",
            clearing_system_reference: "k",
            transaction_id: " t",
            end_to_end_id: NOT_PROVIDED,
            strongest_reference: "u",
            hold_key: Some("h"),
            note: "",
        };
        assert_eq!(details.posting(), Some(posting));
    }

    #[test]
    fn only_the_link_of_a_post_names_a_hold() {
        for (kind, relation, hold_key, is_return) in [
            (Kind::Post, Relation::Posts, Some("linked"), false),
            (Kind::Reversal, Relation::Returns, None, true),
            (Kind::Reversal, Relation::Reverses, None, false),
        ] {
            let link = v1::Link { relation: relation.into(), key: "linked".into(), ..Default::default() };
            let line = v1::StatementLine { kind: kind.into(), link: Some(link), ..Default::default() };
            let details = Details::posted(&line, 0);
            let posting = details.posting().unwrap();
            assert_eq!((posting.hold_key, posting.is_return), (hold_key, is_return), "{relation:?}");
        }
    }
}
