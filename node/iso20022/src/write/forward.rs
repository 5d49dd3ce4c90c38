//! Writes the pacs.008, pacs.009 and pacs.004 by which a bank gets what others have sent, in whatever version they have sent it.
//!
//! Invariants:
//! - A transaction is valid in the written version, even if the original was not valid in its own.
//! - Amount, date, receiving bank and `ClrSysRef` are those of the booking.
//! - No other text of the original is lost: if one has no place, the whole original follows as text in `SplmtryData`.

mod schema;
#[cfg(test)]
mod tests;
mod tree;

use std::io::Write;
use std::sync::LazyLock;

use tercet_proto::v1;

use self::schema::{Type, Writer, escape};
use self::tree::Element;
use super::pacs002::NOT_PROVIDED;
use super::xml::{Definition, Heading, MAX_AMOUNT, Xml, member_id, passes_for_bic};
use super::{WriteError, decimal, derived_id};
use crate::message::MessageType;

/// What the payment's element tells the bank that gets it back.
const PARTIES: [&str; 6] = ["Dbtr", "DbtrAcct", "DbtrAgt", "CdtrAgt", "Cdtr", "CdtrAcct"];

struct Layout {
    definition: Definition,
    transaction: &'static str,
    of: Type,
    total: &'static str,
}

fn layout(kind: MessageType) -> &'static Layout {
    static LAYOUTS: LazyLock<[Layout; 3]> = LazyLock::new(|| {
        [
            (
                "pacs.008.001.08",
                "FIToFICstmrCdtTrf",
                "CdtTrfTxInf",
                "CreditTransferTransaction39",
                "TtlIntrBkSttlmAmt",
            ),
            (
                "pacs.009.001.08",
                "FICdtTrf",
                "CdtTrfTxInf",
                "CreditTransferTransaction36",
                "TtlIntrBkSttlmAmt",
            ),
            ("pacs.004.001.09", "PmtRtr", "TxInf", "PaymentTransaction112", "TtlRtrdIntrBkSttlmAmt"),
        ]
        .map(|(name, root, transaction, of, total)| Layout {
            definition: Definition { name, root },
            transaction,
            of: Type::named(of),
            total,
        })
    });
    match kind {
        MessageType::Pacs009 => &LAYOUTS[1],
        MessageType::Pacs004 => &LAYOUTS[2],
        _ => &LAYOUTS[0],
    }
}

/// A payment or return as the journal has it.
#[derive(Debug, Clone, Copy)]
pub struct Booked<'a> {
    /// Its entry's number.
    pub seq: u64,
    /// The business date in which it lies.
    pub date: &'a str,
    /// In minor units.
    pub amount: i64,
    /// ISO 4217 code.
    pub currency: &'a str,
    /// The currency's decimals.
    pub digits: u32,
    /// The participant that is debited.
    pub from: &'a str,
    /// The participant that is credited.
    pub to: &'a str,
    /// Those of its entry.
    pub references: &'a v1::References,
    /// Its element, as it was sent. It may be empty.
    pub original: &'a str,
}

impl<'a> Booked<'a> {
    fn amount(&self, name: &'a str) -> Element<'a> {
        let amount = Element::leaf(name, decimal(self.amount.into(), self.digits));
        Element { currency: self.currency.into(), ..amount }
    }

    /// Names both banks and the date. Returns whether the original said something else.
    fn address(&self, element: &mut Element<'a>) -> bool {
        if element.child("InstgAgt").is_none_or(|agent| agent.texts() == 0) {
            element.set(agent("InstgAgt", self.from));
        }
        let is_receiver =
            |text: &str| text.strip_prefix(self.to).is_some_and(|rest| matches!(rest, "" | "XXX"));
        let is_addressed = element.child("InstdAgt").is_some_and(|agent| agent.has_text(&is_receiver));
        (!is_addressed && element.set(agent("InstdAgt", self.to)))
            | element.set(Element::leaf("IntrBkSttlmDt", self.date))
    }

    /// None: a required element cannot be written.
    fn written(&self, kind: MessageType, element: &Element<'_>, is_changed: bool) -> Option<String> {
        let Layout { transaction, of, .. } = layout(kind);
        let stand_in = |name: &str| match name {
            "EndToEndId" => Some(Element::leaf("EndToEndId", NOT_PROVIDED)),
            "ChrgBr" => Some(Element::leaf("ChrgBr", "SLEV")),
            "Dbtr" | "DbtrAgt" => Some(agent("Agt", self.from)),
            "Cdtr" | "CdtrAgt" => Some(agent("Agt", self.to)),
            _ => None,
        };
        let mut out = String::with_capacity(self.original.len() + 512);
        out.extend(["\n    <", transaction, ">"]);
        let mut writer = Writer::new(&mut out, &stand_in);
        let is_valid = writer.content(transaction, of, element);
        if (is_changed || writer.exact < element.texts()) && !self.original.is_empty() {
            out.push_str("<SplmtryData><Envlp><Original xmlns=\"urn:tercet:original\">");
            escape(&mut out, self.original);
            out.push_str("</Original></Envlp></SplmtryData>");
        }
        out.extend(["</", transaction, ">"]);
        is_valid.then_some(out)
    }
}

fn agent<'a>(name: &'a str, bank: &'a str) -> Element<'a> {
    let path = if passes_for_bic(bank) { "FinInstnId/BICFI" } else { "FinInstnId/ClrSysMmbId/MmbId" };
    Element::parent(name, vec![Element::leaf(path, member_id(bank))])
}

/// Only in a pacs.009 are `Dbtr` and `Cdtr` banks. None: the payment has neither.
fn kind_of(payment: &Element<'_>) -> Option<MessageType> {
    let party =
        ["Dbtr", "Cdtr"].into_iter().filter_map(|name| payment.child(name)).find(|it| it.texts() > 0)?;
    Some(if party.child("FinInstnId").is_some() { MessageType::Pacs009 } else { MessageType::Pacs008 })
}

/// The type and the transaction of a payment. `kind` is asked if its element does not show the type.
///
/// None: the original is no such element, or the amount has too many digits.
pub fn payment(booked: &Booked<'_>, kind: impl FnOnce() -> MessageType) -> Option<(MessageType, String)> {
    let mut element = Element::parse(booked.original).filter(|it| it.name == "CdtTrfTxInf")?;
    let kind = kind_of(&element).unwrap_or_else(kind);
    element.set(booked.amount("IntrBkSttlmAmt"));
    let ids = element.child_mut("PmtId");
    if !booked.references.uetr.is_empty() {
        ids.set(Element::leaf("UETR", booked.references.uetr.as_str()));
    }
    let is_changed =
        ids.set(Element::leaf("ClrSysRef", booked.seq.to_string())) | booked.address(&mut element);
    Some((kind, booked.written(kind, &element, is_changed)?))
}

/// The transaction that gives back a payment, which it names as the paying bank has sent it. `why` is the reason if there is no original.
///
/// None: as [`payment`].
pub fn payment_return<'a>(
    back: &Booked<'a>,
    paid: &Booked<'a>,
    kind: MessageType,
    why: &'a str,
) -> Option<String> {
    let mut element = if back.original.is_empty() {
        let reason = vec![Element::leaf("Rsn/Cd", "NARR"), Element::leaf("AddtlInf", why)];
        Element::parent("TxInf", vec![Element::parent("RtrRsnInf", reason)])
    } else {
        Element::parse(back.original).filter(|it| it.name == "TxInf")?
    };
    let ids = paid.references;
    element.children.retain(|child| child.name != "OrgnlGrpInf");
    if !ids.message_id.is_empty() {
        let names = [("OrgnlMsgId", ids.message_id.as_str()), ("OrgnlMsgNmId", kind.name())];
        element
            .set(Element::parent("OrgnlGrpInf", names.map(|(name, text)| Element::leaf(name, text)).into()));
    }
    for (name, text) in [
        ("OrgnlInstrId", ids.instruction_id.as_str()),
        ("OrgnlEndToEndId", &ids.end_to_end_id),
        ("OrgnlTxId", &ids.transaction_id),
        ("OrgnlUETR", &ids.uetr),
        ("OrgnlIntrBkSttlmDt", paid.date),
    ] {
        if !text.is_empty() {
            element.set(Element::leaf(name, text));
        }
    }
    element.set(Element::leaf("OrgnlClrSysRef", paid.seq.to_string()));
    element.set(paid.amount("OrgnlIntrBkSttlmAmt"));
    element.set(back.amount("RtrdIntrBkSttlmAmt"));
    let mut is_changed =
        element.set(Element::leaf("ClrSysRef", back.seq.to_string())) | back.address(&mut element);
    // The payment says whose money it was, whatever the return says.
    let parties = Element::parse(paid.original).map(|it| it.children).unwrap_or_default();
    for party in parties.into_iter().filter(|it| PARTIES.contains(&it.name) && it.texts() > 0) {
        is_changed |= element.child_mut("OrgnlTxRef").set(party);
    }
    back.written(MessageType::Pacs004, &element, is_changed)
}

/// Transactions of one type, session and currency.
#[derive(Debug, Clone, Copy)]
pub struct Transactions<'a> {
    /// Their type.
    pub kind: MessageType,
    /// The session that settles them.
    pub session: u32,
    /// ISO 4217 code.
    pub currency: &'a str,
    /// The currency's decimals.
    pub digits: u32,
    /// At least one.
    pub count: u64,
    /// In minor units.
    pub total: u128,
    /// What [`payment`] or [`payment_return`] has made of them.
    pub text: &'a str,
}

/// Writes a whole message.
///
/// # Errors
/// See [`WriteError`].
pub fn write(out: &mut impl Write, heading: &Heading<'_>, all: &Transactions<'_>) -> Result<(), WriteError> {
    let layout = layout(all.kind);
    let mut xml = Xml::begin(layout.definition, heading)?;
    xml.text("NbOfTxs", &all.count.to_string(), 15);
    if all.total <= MAX_AMOUNT.unsigned_abs().into() {
        xml.amount(layout.total, all.total, all.currency, all.digits)?;
    }
    xml.open("SttlmInf").text("SttlmMtd", "CLRG", 4).text(
        "ClrSys/Prtry",
        &format!("SESSION {}", all.session),
        35,
    );
    xml.close("SttlmInf").close("GrpHdr").write_to(out)?;
    out.write_all(all.text.as_bytes())?;
    xml.end(layout.definition, heading).write_to(out)
}

/// The `MsgId` of a message with entries from the seq `first` to `last`. `parts` tell it from others with such entries.
#[must_use]
pub fn message_id(first: u64, last: u64, parts: &[&[u8]]) -> String {
    format!("D{first}-{last}-{:.6}", derived_id(parts))
}

/// Whether a [`message_id`] is that of a message which may have had this entry. The bank that was paid knows a payment by no other.
#[must_use]
pub fn may_have_carried(message_id: &str, seq: u64) -> bool {
    let mut parts = message_id.strip_prefix('D').unwrap_or_default().split('-');
    let mut number = || parts.next()?.parse::<u64>().ok();
    number().zip(number()).is_some_and(|(first, last)| (first..=last).contains(&seq))
        && parts.next().is_some_and(|hash| hash.len() == 6)
}
