//! Decides which of a message's values give a transaction's date, amount and banks, and finds its first fault.

use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::limits::{MAX_REFERENCE_CHARS, UETR_BYTES};
use tercet_proto::text::quote;

pub(crate) use super::amount::Sum;
use super::amount::{figures, minor_units};
use super::fault::{Fault, FaultCode};
use super::values::{Field, Row, Values};
use super::{Amount, Direction, Message, MessageType, Original, StatedDate, Transaction};

/// The fault of a whole message. `sum` is None if an amount is no number: that refuses only its own transaction.
pub(crate) fn message(kind: MessageType, group: &Values, count: usize, sum: Option<Sum>) -> Option<Fault> {
    if group.get(Field::MessageId).is_empty() {
        return Some(Fault::new(FaultCode::NoMessageId, "the message has no MsgId"));
    }
    if !kind.moves_money() {
        return None;
    }
    if let Some(name) = group.find(Field::Repeated) {
        return Some(repeated(name));
    }
    if is_group_return(kind, group, count) {
        let sentence = "the group return has no OrgnlMsgId";
        return group
            .find(Field::OriginalMessageId)
            .is_none()
            .then(|| Fault::new(FaultCode::NoMessageId, sentence));
    }
    if let Some(named) = group.find(Field::Count).filter(|named| named.parse() != Ok(count)) {
        let sentence = format!("NbOfTxs is {}, the message has {count}", number(named));
        return Some(Fault::new(FaultCode::WrongCount, sentence));
    }
    if count == 0 {
        return Some(Fault::new(FaultCode::WrongCount, "the message has no transaction"));
    }
    let sum = sum?;
    let total = if kind == MessageType::Pacs004 { "TtlRtrdIntrBkSttlmAmt" } else { "TtlIntrBkSttlmAmt" };
    [("CtrlSum", Field::ControlSum), (total, Field::Total)].into_iter().find_map(|(name, field)| {
        let named = group.find(field).filter(|named| Sum::default().plus(named) != Some(sum))?;
        let sentence = format!("{name} is {}, the amounts sum to {sum}", number(named));
        Some(Fault::new(FaultCode::WrongSum, sentence))
    })
}

/// Whether a message with `count` transactions returns another one whole. If it lists transactions, those count.
pub(super) fn is_group_return(kind: MessageType, group: &Values, count: usize) -> bool {
    let is_true = |text: &str| text == "1" || text.eq_ignore_ascii_case("true");
    kind == MessageType::Pacs004 && count == 0 && is_true(group.get(Field::GroupReturn))
}

/// What should be a number, for a sentence.
fn number(text: &str) -> String {
    if text.len() <= 40 && figures(text).is_some() { text.to_owned() } else { quote(text) }
}

fn repeated(name: &str) -> Fault {
    Fault::new(FaultCode::Unreadable, format!("{name} is there twice, with different values"))
}

/// The transaction with these values.
pub(crate) fn transaction<'a>(message: &'a Message, index: usize, row: &Row<'a>) -> Transaction<'a> {
    let (kind, group) = (message.kind, &message.group);
    let own_or_group = |field| row.find(field).or_else(|| group.find(field));
    let settlement_date = match kind {
        MessageType::Pacs002 => row.find(Field::ReferencedDate),
        _ => own_or_group(Field::Date),
    };
    let is_date_of_creation =
        kind.moves_money() && settlement_date.is_none() && !message.created().is_empty();
    let date = if is_date_of_creation { message.created() } else { settlement_date.unwrap_or_default() };
    let stated = StatedDate::parse(date);
    let (written_date, business_date) =
        (stated.map(|it| it.written), stated.and_then(|it| message.business_date(it)));
    let bank = |agent, party_agent, party| match kind {
        MessageType::Pacs008 => own_or_group(agent).or(row.find(party_agent)),
        MessageType::Pacs009 => own_or_group(agent).or(row.find(party_agent)).or(row.find(party)),
        MessageType::Pacs004 => own_or_group(agent),
        MessageType::Pacs002 => None,
        MessageType::Camt053 | MessageType::Camt054 => row.find(party_agent),
    };
    let original = match kind {
        MessageType::Pacs004 | MessageType::Pacs002 => Original {
            message_id: own_or_group(Field::OriginalMessageId).unwrap_or_default(),
            message_type: own_or_group(Field::OriginalMessageType).unwrap_or_default(),
            date: row.find(Field::OriginalDate).or(row.find(Field::ReferencedDate)).and_then(date_of),
            debtor_agent: row.get(Field::DebtorAgent),
            creditor_agent: row.get(Field::CreditorAgent),
        },
        _ => Original::default(),
    };
    let amount = amount(message, row.get(Field::Amount), row.get(Field::Currency));
    let reason =
        if row.find(Field::Status).is_some() { row.find(Field::Reason) } else { own_or_group(Field::Reason) };
    let mut transaction = Transaction {
        position: index + 1,
        line: row.line,
        instruction_id: row.get(Field::InstructionId),
        end_to_end_id: row.get(Field::EndToEndId),
        tx_id: row.get(Field::TxId),
        uetr: row.get(Field::Uetr),
        clearing_system_reference: row.get(Field::ClearingSystemReference),
        return_id: row.get(Field::ReturnId),
        date_text: date.char_indices().nth(10).map_or(date, |(end, _)| &date[..end]),
        date: business_date.or(written_date),
        written_date,
        needs_zone: written_date.is_some() && business_date.is_none(),
        is_date_of_creation,
        currency: row.get(Field::Currency),
        amount_text: row.get(Field::Amount),
        amount: amount.as_ref().ok().and_then(|amount| *amount),
        debited_agent: bank(Field::InstructingAgent, Field::DebtorAgent, Field::Debtor).unwrap_or_default(),
        credited_agent: bank(Field::InstructedAgent, Field::CreditorAgent, Field::Creditor)
            .unwrap_or_default(),
        original,
        status: own_or_group(Field::Status).unwrap_or_default(),
        reason: reason.unwrap_or_default(),
        direction: Direction::of_code(row.get(Field::Direction)),
        servicer_reference: row.get(Field::ServicerReference),
        xml: message.text.get(row.xml.start as usize..row.xml.end as usize).unwrap_or_default(),
        fault: None,
    };
    transaction.fault = (message.fault.clone())
        .or_else(|| row.find(Field::Repeated).filter(|_| kind.moves_money()).map(repeated))
        .or(amount.err())
        .or_else(|| other_fault(message, &transaction, date));
    transaction
}

/// The date that an `ISODate` or `ISODateTime` begins with.
pub(crate) fn date_of(text: &str) -> Option<BusinessDate> {
    let (date, rest) = text.split_at_checked(10)?;
    BusinessDate::parse(date).filter(|_| rest.is_empty() || rest.starts_with(['T', ' ', 'Z', '+', '-']))
}

/// None: the amount of a status is not judged, and a group return has none.
fn amount(message: &Message, text: &str, code: &str) -> Result<Option<Amount>, Fault> {
    if message.kind == MessageType::Pacs002 || message.is_empty() {
        return Ok(None);
    }
    let of_journal = || message.currencies.iter().find(|known| known.code == code.as_bytes()).copied();
    let currency = CurrencySpec::of_iso(code).or_else(of_journal);
    let code = match currency.map(|currency| (currency, minor_units(text, currency.digits))) {
        Some((_, Ok(0))) if message.kind.moves_money() => FaultCode::Zero,
        Some((currency, Ok(minor_units))) => return Ok(Some(Amount { minor_units, currency })),
        Some((_, Err(code))) => code,
        None if figures(text).is_none() => FaultCode::NoAmount,
        None if code.is_empty() => {
            return Err(Fault::new(FaultCode::NoCurrency, "the amount has no currency"));
        }
        None => FaultCode::NoCurrency,
    };
    let sentence = match code {
        FaultCode::Zero => "the amount is zero",
        FaultCode::NoCurrency => "ISO 4217 gives no minor unit for this code",
        FaultCode::TooPrecise => "the amount has more decimals than its currency",
        FaultCode::TooLarge => "the amount is more than 2^63-1 minor units",
        _ => "the amount is missing or is no decimal number",
    };
    Err(Fault::new(code, sentence))
}

/// The faults that follow those of the amount.
fn other_fault(message: &Message, transaction: &Transaction<'_>, date: &str) -> Option<Fault> {
    let kind = message.kind;
    if kind.is_camt() && transaction.direction.is_none() {
        return Some(Fault::new(FaultCode::Unreadable, "CdtDbtInd is neither CRDT nor DBIT"));
    }
    if transaction.date.is_none() && kind != MessageType::Pacs002 {
        if !date.is_empty() {
            return Some(Fault::new(
                FaultCode::NoDate,
                format!("{} is no date written YYYY-MM-DD", quote(date)),
            ));
        }
        if kind.moves_money() {
            return Some(Fault::new(FaultCode::NoDate, "the message has neither IntrBkSttlmDt nor CreDtTm"));
        }
    }
    if !kind.moves_money() {
        return None;
    }
    for (name, reference) in [
        ("MsgId", message.id()),
        ("InstrId", transaction.instruction_id),
        ("EndToEndId", transaction.end_to_end_id),
        ("TxId", transaction.tx_id),
        ("ClrSysRef", transaction.clearing_system_reference),
        ("RtrId", transaction.return_id),
    ] {
        let what = if reference.len() > MAX_REFERENCE_CHARS
            && reference.chars().nth(MAX_REFERENCE_CHARS).is_some()
        {
            "more than 35 characters"
        } else if reference.chars().any(char::is_control) {
            "a line break or another control character"
        } else {
            continue;
        };
        return Some(Fault::new(FaultCode::BadReference, format!("a reference has {what}: {name}")));
    }
    if !transaction.uetr.is_empty() && !is_uetr(transaction.uetr) {
        return Some(Fault::new(FaultCode::BadReference, "the UETR is no UUID of version 4"));
    }
    if kind == MessageType::Pacs004 {
        return None;
    }
    let (code, bank) = match (transaction.debited_agent, transaction.credited_agent) {
        ("", _) => (FaultCode::NoDebitedAgent, "paying"),
        (_, "") => (FaultCode::NoCreditedAgent, "receiving"),
        _ => return None,
    };
    Some(Fault::new(code, format!("the {bank} bank has no BIC, MmbId or Othr/Id")))
}

/// A UUID of version 4 in lower case, as a journal demands.
pub(crate) fn is_uetr(text: &str) -> bool {
    text.len() == UETR_BYTES
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => byte == b'-',
            14 => byte == b'4',
            19 => matches!(byte, b'8' | b'9' | b'a' | b'b'),
            _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
        })
}
