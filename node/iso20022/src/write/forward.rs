//! Writes the pacs.008, pacs.009 and pacs.004 by which a bank gets what others have sent, in whatever version they have sent it.
//!
//! Invariants:
//! - A transaction is valid in the written version, by its schema and by the rules between its elements, even if the original was not.
//! - Amount, date, receiving bank and `ClrSysRef` are those of the booking.
//! - No other text of the original is lost: one that has no place follows as free text for the receiving bank.

mod rules;
mod schema;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::HashMap;
use std::io::Write;
use std::sync::LazyLock;

use tercet_interbank::derived_id;
use tercet_interbank::{MAX_AMOUNT, passes_for_bic};
use tercet_proto::v1;

use self::schema::{Type, Writer};
use self::tree::{Element, Texts};
use super::pacs002::NOT_PROVIDED;
use super::xml::{Definition, Heading, Xml, member_id};
use super::{WriteError, decimal};
use crate::message::{MessageType, minor_units};

/// What the payment's element tells the bank that gets it back.
const PARTIES: [&str; 6] = ["Dbtr", "DbtrAcct", "DbtrAgt", "CdtrAgt", "Cdtr", "CdtrAcct"];

/// A payment without TxId and UETR is delivered with this and its seq as its TxId.
pub const MADE_TX_ID: &str = "TERCET-";

/// Whose money it is.
const CUSTOMERS: [&str; 6] = ["UltmtDbtr", "Dbtr", "DbtrAcct", "Cdtr", "CdtrAcct", "UltmtCdtr"];

struct Layout {
    definition: Definition,
    transaction: &'static str,
    of: Type,
    /// The path of its free text, and how many characters one such element takes.
    free_text: (&'static str, usize),
}

fn layout(kind: MessageType) -> &'static Layout {
    static LAYOUTS: LazyLock<[Layout; 3]> = LazyLock::new(|| {
        [
            (
                "pacs.008.001.08",
                "FIToFICstmrCdtTrf",
                "CdtTrfTxInf",
                "CreditTransferTransaction39",
                ("InstrForCdtrAgt/InstrInf", 140),
            ),
            (
                "pacs.009.001.08",
                "FICdtTrf",
                "CdtTrfTxInf",
                "CreditTransferTransaction36",
                ("InstrForCdtrAgt/InstrInf", 140),
            ),
            ("pacs.004.001.09", "PmtRtr", "TxInf", "PaymentTransaction112", ("RtrRsnInf/AddtlInf", 105)),
        ]
        .map(|(name, root, transaction, of, free_text)| Layout {
            definition: Definition { name, root },
            transaction,
            of: Type::named(of),
            free_text,
        })
    });
    match kind {
        MessageType::Pacs009 => &LAYOUTS[1],
        MessageType::Pacs004 => &LAYOUTS[2],
        _ => &LAYOUTS[0],
    }
}

/// The rules by which transactions are written. A file that is written again follows those of its first time.
#[allow(missing_docs)]
#[derive(Debug, Clone, Copy)]
pub enum Edition<'a> {
    /// Those of 0.4.0, which may lose the instructed agent.
    First,
    /// The instructed agent is kept if it is a branch of the receiver. Otherwise it follows as free text, unless it is one of `houses`.
    Second { houses: &'a [String] },
}

/// Whether a text is a bank's name, or the BIC of one of its branches.
fn is_bank_or_branch(text: &str, bank: &str) -> bool {
    text.strip_prefix(bank).is_some_and(|rest| rest.is_empty() || rest.len() == 3 && passes_for_bic(text))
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

    /// Names both banks and the date.
    fn address(&self, edition: Edition<'_>, element: &mut Element<'a>, removed: &mut Texts) {
        if !element.has("InstgAgt") {
            element.set(agent("InstgAgt", self.from));
        }
        element.set(Element::leaf("IntrBkSttlmDt", self.date));
        let is_receiver =
            |text: &str| text.strip_prefix(self.to).is_some_and(|rest| matches!(rest, "" | "XXX"));
        let names_receiver =
            |name: &str| element.child(name).is_some_and(|agent| agent.has_text(&is_receiver));
        let instructs = |bank: &str| {
            element
                .child("InstdAgt")
                .is_some_and(|agent| agent.has_text(&|text| is_bank_or_branch(text, bank)))
        };
        let (is_receiver_named, keeps_instructed) = match edition {
            Edition::First => (false, false),
            Edition::Second { houses } => (instructs(self.to), !houses.iter().any(|house| instructs(house))),
        };
        if is_receiver_named || names_receiver("InstdAgt") {
            return;
        }
        // The payment has passed the intermediaries up to the bank that gets it now.
        let passed =
            rules::INTERMEDIARIES.iter().position(|[name, _]| names_receiver(name)).map_or(0, |at| at + 1);
        for [name, account] in &rules::INTERMEDIARIES[..passed] {
            element.children.retain(|child| child.name != *name);
            element.take(account, removed);
        }
        if keeps_instructed {
            element.take("InstdAgt", removed);
        }
        element.set(agent("InstdAgt", self.to));
    }

    /// As much of an element as the schema allows, and whether that is all of it. None: a required element cannot be written.
    fn valid_text(&self, kind: MessageType, element: &Element<'_>) -> Option<(String, bool)> {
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
        let is_whole = writer.content(transaction, of, element).then(|| writer.exact >= element.texts())?;
        out.extend(["</", transaction, ">"]);
        Some((out, is_whole))
    }

    /// Addresses a transaction, and writes it. None: a required element cannot be written.
    fn written(
        &self,
        edition: Edition<'_>,
        kind: MessageType,
        mut element: Element<'a>,
        mut removed: Texts,
    ) -> Option<String> {
        self.address(edition, &mut element, &mut removed);
        self.complete(kind, &mut element, &mut removed);
        let (text, is_whole) = self.valid_text(kind, &element)?;
        if is_whole && removed.is_empty() {
            return Some(text);
        }
        // What the schema has left out may be what a rule needs.
        let mut valid = Element::parse(text.trim_start())?;
        removed.extend(missing_texts(&element, &valid));
        if !valid.has("InstgAgt") {
            valid.set(agent("InstgAgt", self.from));
        }
        self.complete(kind, &mut valid, &mut removed);
        let (path, most) = layout(kind).free_text;
        for (place, text) in removed {
            let characters: Vec<char> = format!("{place}: {text}").chars().collect();
            valid
                .children
                .extend(characters.chunks(most).map(|piece| Element::leaf(path, String::from_iter(piece))));
        }
        Some(self.valid_text(kind, &valid)?.0)
    }

    fn complete(&self, kind: MessageType, element: &mut Element<'_>, removed: &mut Texts) {
        rules::apply(kind, element, removed);
        // TransactionIdentificationPresenceRule
        if kind != MessageType::Pacs004 {
            let ids = element.child_mut("PmtId");
            if !ids.has("TxId") && !ids.has("UETR") {
                ids.set(Element::leaf("TxId", format!("{MADE_TX_ID}{}", self.seq)));
            }
        }
    }
}

/// The texts of `sent` that `written` lacks.
fn missing_texts(sent: &Element<'_>, written: &Element<'_>) -> Texts {
    let [mut missing, kept] = [sent, written].map(|element| {
        let mut texts = Texts::new();
        element.list("", &mut texts);
        texts
    });
    // A choice that the sender's version lacks adds a step to the path. So the same path goes first, and then any.
    let mut paths: HashMap<&str, Vec<&str>> = HashMap::new();
    kept.iter().for_each(|(path, text)| paths.entry(text).or_default().push(path));
    for is_exact in [true, false] {
        missing.retain(|(path, text)| {
            let Some(free) = paths.get_mut(text.as_str()) else { return true };
            free.iter().position(|other| !is_exact || other == path).map(|at| free.swap_remove(at)).is_none()
        });
    }
    missing
}

/// The texts that name the customers of a payment's element, also of the payment that it covers. None: it is no well-formed element.
#[must_use]
pub fn customers(element: &str) -> Option<Vec<(&'static str, String)>> {
    let (payment, mut found) = (Element::parse(element)?, Vec::new());
    for parent in [&payment].into_iter().chain(payment.child("UndrlygCstmrCdtTrf")) {
        for name in CUSTOMERS {
            let mut texts = Texts::new();
            parent.child(name).iter().for_each(|party| party.list("", &mut texts));
            found.extend(texts.into_iter().map(|(_, text)| (name, text)));
        }
    }
    Some(found)
}

/// Whether a pacs.009's element is a cover payment, which names the customers' transfer that it covers.
#[must_use]
pub fn is_cover(element: &str) -> bool {
    Element::parse(element).is_some_and(|payment| payment.child("UndrlygCstmrCdtTrf").is_some())
}

/// The name of the definition in which messages of a type are written.
#[must_use]
pub fn definition(kind: MessageType) -> &'static str {
    layout(kind).definition.name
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
pub fn payment(
    edition: Edition<'_>,
    booked: &Booked<'_>,
    kind: impl FnOnce() -> MessageType,
) -> Option<(MessageType, String)> {
    let mut element = Element::parse(booked.original).filter(|it| it.name == "CdtTrfTxInf")?;
    let kind = kind_of(&element).unwrap_or_else(kind);
    element.set(booked.amount("IntrBkSttlmAmt"));
    let ids = element.child_mut("PmtId");
    if !booked.references.uetr.is_empty() {
        ids.set(Element::leaf("UETR", booked.references.uetr.as_str()));
    }
    ids.set(Element::leaf("ClrSysRef", booked.seq.to_string()));
    Some((kind, booked.written(edition, kind, element, Texts::new())?))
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
    // Without the definition in which the payment was sent, the return may name it.
    let quoted = Element::parse(back.original);
    let quoted = quoted.as_ref().and_then(|it| it.child("OrgnlGrpInf")).map(|it| it.text_of("OrgnlMsgNmId"));
    let is_named = |name: &&str| name.starts_with(kind.name()) && name.len() == definition(kind).len();
    payment_return_in(Edition::First, back, paid, quoted.filter(is_named).unwrap_or(definition(kind)), why)
}

/// [`payment_return`] in any edition. `definition` is that in which the payment was sent, such as `pacs.008.001.13`.
pub fn payment_return_in<'a>(
    edition: Edition<'_>,
    back: &Booked<'a>,
    paid: &Booked<'a>,
    definition: &str,
    why: &'a str,
) -> Option<String> {
    let mut element = if back.original.is_empty() {
        let reason = vec![Element::leaf("Rsn/Cd", "NARR"), Element::leaf("AddtlInf", why)];
        Element::parent("TxInf", vec![Element::parent("RtrRsnInf", reason)])
    } else {
        Element::parse(back.original).filter(|it| it.name == "TxInf")?
    };
    let removed = take_whole_amounts(&mut element, back);
    let ids = paid.references;
    element.children.retain(|child| child.name != "OrgnlGrpInf");
    if !ids.message_id.is_empty() {
        let names = vec![
            Element::leaf("OrgnlMsgId", ids.message_id.as_str()),
            Element::leaf("OrgnlMsgNmId", definition.to_owned()),
        ];
        element.set(Element::parent("OrgnlGrpInf", names));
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
    element.set(Element::leaf("ClrSysRef", back.seq.to_string()));
    // The payment says whose money it was, whatever the return says.
    let parties = Element::parse(paid.original).map(|it| it.children).unwrap_or_default();
    for party in parties.into_iter().filter(|it| PARTIES.contains(&it.name) && it.texts() > 0) {
        element.child_mut("OrgnlTxRef").set(party);
    }
    back.written(edition, MessageType::Pacs004, element, removed)
}

/// If an entry is only a share of its return, takes out the amounts of the whole, which a bank would otherwise book once for each share.
fn take_whole_amounts(element: &mut Element<'_>, back: &Booked<'_>) -> Texts {
    let digits = back.digits.try_into().ok();
    let stated =
        digits.and_then(|digits| minor_units(element.text_of("RtrdIntrBkSttlmAmt").trim(), digits).ok());
    let mut removed = Texts::new();
    if stated.is_some_and(|whole| whole > back.amount) {
        for name in ["RtrdIntrBkSttlmAmt", "RtrdInstdAmt", "CompstnAmt", "ChrgsInf"] {
            element.take(name, &mut removed);
        }
    }
    removed.into_iter().map(|(place, text)| (format!("whole return, {place}"), text)).collect()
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
    // A total would need one settlement date in the header, and forbid the dates of the transactions.
    if let Some(total) = i128::try_from(all.total).ok().filter(|total| *total <= MAX_AMOUNT.into()) {
        xml.text("CtrlSum", &decimal(total, all.digits), 35);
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
