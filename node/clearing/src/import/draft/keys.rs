//! The keys of imported transactions. Under its key lies a transaction's final answer: its entry, or its rejection.
//!
//! Invariants: these bytes never change, or a file that is imported again would lose its answers. A key follows from the transaction as it
//! was received: nothing of a file's name, encoding or layout is in it, nor anything that the journal declares, nor who has sent it.

use tercet_iso20022::message::{MessageType, minor_units};
use tercet_iso20022::write::forward::is_cover;
use tercet_ledger::identity::{Form, Origin, digest};
pub(crate) use tercet_ledger::payment::is_given;
use tercet_proto::canonical::{BusinessDate, Sha256};
use tercet_proto::v1;

use crate::import::read::columns;
use crate::import::read::input::Instruction;
use crate::import::read::route;
use crate::participants::bank_name;
use crate::records::{IMPORT_REJECTED, IMPORTED};

/// A key can be used so many times, with a suffix from the second on. Only a rejection that is lifted leaves the next one.
pub(crate) const LAST_ATTEMPT: usize = 9;

/// A hash of some texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key(pub(crate) [u8; 16]);

impl Key {
    pub(crate) fn of(fields: &[&str]) -> Self {
        let mut hasher = Sha256::default();
        for field in fields {
            hasher.update((field.len() as u64).to_le_bytes());
            hasher.update(field);
        }
        let hash = hasher.finalize();
        Self(std::array::from_fn(|at| hash[at]))
    }

    /// The hash of all that a transaction asks for, but its date. `details` are the other columns of a row.
    fn of_transaction(it: &Instruction<'_>, details: &str) -> Self {
        let (part, chain) = (it.part, it.particulars.chain);
        let named = [it.original.message_id, it.original.message_type, it.clearing_system_reference];
        let is_test = part.message().is_some_and(|message| route::is_test(message.header()));
        let terms = format!("{} {is_test} {}", it.particulars.settlement_method, it.particulars.is_timed);
        let [from, to] = it.addressed.map(bank_name);
        let message = [part.kind.name(), &part.id, &terms, &from, &to];
        if part.message().is_some_and(|message| message.group_return().is_some()) {
            let payment = it.returned.map_or("", |division| &division.payment_key);
            return Self::of(&[&message[..], &named, &[payment]].concat());
        }
        // A row has no text of its amount, and an amount in an unknown currency has no value.
        let amount = minor_units(it.amount_text, 4).ok().or(it.amount.map(|amount| amount.minor_units));
        let currency = it.amount.map_or(it.currency.to_owned(), |amount| amount.currency.code_text());
        let is_named = match part.kind {
            MessageType::Pacs004 => is_given(it.return_id),
            _ => is_given(it.tx_id) || is_given(it.uetr),
        };
        let (position, paid_on) =
            (if is_named { 0 } else { it.position }, it.original.date.map_or(0, BusinessDate::number));
        // Only its place in its message names such a payment, so with a corrected amount it must meet the first one's answer.
        let is_placed = !is_named && !part.is_table() && part.kind != MessageType::Pacs004;
        let (amount, currency) = if is_placed { (None, String::new()) } else { (amount, currency) };
        let mut rest = format!("{} {currency} {position} {paid_on}", amount.unwrap_or(0));
        let agents =
            [chain.debtor, chain.debtor_agent].into_iter().chain(chain.previous).chain(chain.intermediaries);
        for agent in agents.chain([chain.creditor_agent, chain.creditor]) {
            rest.extend(["\0", &bank_name(agent.unwrap_or_default())]);
        }
        let details = if part.is_table() { columns::canonical(details) } else { String::new() };
        let ids = [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr, it.return_id, &rest, &details];
        Self::of(&[&message[..], &named, &ids].concat())
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// The key of a transaction, without its suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stem {
    pub(crate) origin: Origin,
    pub(crate) hash: Key,
}

impl Stem {
    pub(crate) fn of(it: &Instruction<'_>) -> Self {
        Self::with_details(it, it.xml)
    }

    /// The same if a row's other columns were these.
    pub(crate) fn with_details(it: &Instruction<'_>, details: &str) -> Self {
        let form = match it.part.kind {
            _ if it.part.is_table() => Form::Row,
            MessageType::Pacs004 => Form::Return,
            MessageType::Pacs009 if is_cover(it.xml) => Form::Cover,
            MessageType::Pacs009 => Form::Transfer,
            _ => Form::Customer,
        };
        let origin = Origin { form, date: it.key_date(), sender: digest(&bank_name(it.addressed[0])) };
        Self { origin, hash: Key::of_transaction(it, details) }
    }

    /// That of a row whose file has no date, when it comes for the first time.
    pub(crate) const fn undated(self) -> Self {
        Self { origin: Origin { date: None, ..self.origin }, ..self }
    }

    /// The key of the NOTE which says that it was rejected for a sender. Without one: for some sender.
    pub(crate) fn refused_for(self, sender: Option<&str>) -> String {
        let (sender, date) = (sender.map_or(0, |it| digest(&bank_name(it))), self.origin.date);
        // The hash loses as many digits as the date takes.
        format!(
            "{IMPORT_REJECTED}.{sender:08x}.{}.{:.28}",
            date.map_or(0, BusinessDate::number),
            self.hash.to_string()
        )
    }
}

impl std::fmt::Display for Stem {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}{}", self.origin, self.hash)
    }
}

/// The key of the NOTE which says that a row with these terms was rejected, whatever its other columns were.
pub(crate) fn rejected_row_key(row: &Instruction<'_>) -> String {
    let (stem, date) = (Stem::with_details(row, ""), row.date.filter(|_| !row.is_undated()));
    format!("{IMPORT_REJECTED}.row.{}.{}", date.map_or(0, BusinessDate::number), stem.hash)
}

/// The key as the journal has it, for the attempts from 1 to [`LAST_ATTEMPT`].
pub(crate) fn attempt_key(stem: impl std::fmt::Display, attempt: usize) -> String {
    if attempt > 1 { format!("{stem}:{attempt}") } else { stem.to_string() }
}

/// The key of a return's share of a further POST. `first_key` is that of its first share, with its suffix.
pub(crate) fn share_key(first_key: &str, post_key: &str) -> String {
    let hash = Key::of(&[MessageType::Pacs004.name(), post_key, "share", first_key]);
    Origin::of(first_key).map_or_else(|| hash.old_stem(), |origin| Stem { origin, hash }.to_string())
}

/// Whether an import has made an entry.
pub(crate) fn is_imported(entry: &v1::Entry) -> bool {
    entry.key.starts_with(IMPORTED) && (Origin::of(&entry.key).is_some() || Key::parse(&entry.key).is_some())
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;
    use tercet_proto::limits::MAX_KEY_BYTES;

    use super::*;
    use crate::import::read::input::{example, example_instruction};

    fn stem(message_id: &str, payment: Transaction<'_>) -> Stem {
        Stem::of(&example_instruction(MessageType::Pacs008, message_id, payment))
    }

    /// The values are those of another implementation of SHA-256 and CRC-32.
    #[test]
    fn keys_never_change() {
        let (message, row) =
            (stem("M", example()), stem("", Transaction { xml: r#"{"Payee":"Li"}"#, ..example() }));
        assert_eq!(attempt_key(message, 1), "iso:8.20260105.641d19f7.dd90068c26ca7b72b7ad747ca331c18a");
        assert_eq!(attempt_key(row.undated(), 9), "iso:r.0.641d19f7.86ec2feb40f8228f09c3b062e753af40:9");
        assert_eq!(
            message.refused_for(Some("AAAACNBJXXX")),
            "import-rejected.641d19f7.20260105.dd90068c26ca7b72b7ad747ca331"
        );
        assert!(
            [attempt_key(message, 9), message.refused_for(None)].iter().all(|key| key.len() <= MAX_KEY_BYTES)
        );
    }

    #[test]
    fn a_key_has_what_is_asked_for_and_not_how_it_is_written() {
        let row = |xml| stem("", Transaction { xml, ..example() });
        assert_eq!(
            stem("M", example()),
            stem("M", Transaction { debited_agent: "AAAACNBJXXX", position: 2, ..example() })
        );
        assert_eq!(row(r#"{"a":"1","B":"2"}"#), row(r#"{"b":"2","A":"1"}"#));
        assert_ne!(row(r#"{"a":"1","b":"2"}"#), row(r#"{"a":"2","b":"1"}"#));
        let unnamed = |position| Transaction { tx_id: "", end_to_end_id: "E", position, ..example() };
        assert_eq!(stem("M", unnamed(1)), stem("M", Transaction { amount_text: "2", ..unnamed(1) }));
        let back = |position, return_id| {
            Stem::of(&example_instruction(
                MessageType::Pacs004,
                "M",
                Transaction { position, return_id, ..example() },
            ))
        };
        assert_eq!(back(1, "R"), back(2, "R"));
        let all = [
            back(1, ""),
            back(2, ""),
            stem("M", example()),
            stem("N", example()),
            stem("M", Transaction { written_date: BusinessDate::parse("2026-02-05"), ..example() }),
            stem("M", Transaction { credited_agent: "CCCCCNGZ", ..example() }),
            stem("M", Transaction { amount_text: "2", ..example() }),
            stem("M", Transaction { uetr: "u", ..example() }),
            stem("M", unnamed(1)),
            stem("M", unnamed(2)),
        ];
        assert_eq!(std::collections::HashSet::from(all.map(|it| it.to_string())).len(), all.len());
    }
}
