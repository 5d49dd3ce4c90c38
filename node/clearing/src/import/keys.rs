//! The idempotency keys of imported entries.
//!
//! Invariant: these bytes never change, or a file that is imported again would be booked again. Nothing of a file's name, encoding or
//! layout is in a key.

use tercet_iso20022::message::MessageType;
pub(super) use tercet_ledger::payment::is_given;
use tercet_proto::canonical::{BusinessDate, Sha256};
use tercet_proto::v1;

use crate::participants::bank_name;
use crate::records::IMPORTED;

/// A payment can be sent so many times, each in a message of its own, as long as it is refused.
pub(super) const LAST_ATTEMPT: u8 = 9;

/// A key without its suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key(pub(super) [u8; 16]);

impl Key {
    pub(super) fn of(fields: &[&str]) -> Self {
        let mut hasher = Sha256::default();
        for field in fields {
            hasher.update((field.len() as u64).to_le_bytes());
            hasher.update(field);
        }
        let hash = hasher.finalize();
        Self(std::array::from_fn(|at| hash[at]))
    }

    /// The key of a payment that has a UETR.
    pub(super) fn by_uetr(kind: MessageType, payer: &str, uetr: &str) -> Self {
        Self::of(&[kind.name(), &bank_name(payer), "uetr", uetr])
    }

    /// The key of a payment that has a TxId and no UETR.
    pub(super) fn by_tx_id(kind: MessageType, payer: &str, date: BusinessDate, tx_id: &str) -> Self {
        Self::of(&[kind.name(), &bank_name(payer), "tx", &date.to_string(), tx_id])
    }

    /// The key of a return's share of a further POST. `first_key` is that of its first share, with its suffix.
    pub(super) fn of_share(first_key: &str, post_key: &str) -> Self {
        Self::of(&[MessageType::Pacs004.name(), post_key, "share", first_key])
    }

    /// The key as the journal has it, for the attempts from 1 to [`LAST_ATTEMPT`].
    pub(super) fn text(self, attempt: u8) -> String {
        let hash = u128::from_be_bytes(self.0);
        if attempt > 1 {
            format!("{IMPORTED}{hash:032x}:{attempt}")
        } else {
            format!("{IMPORTED}{hash:032x}")
        }
    }

    /// The key and attempt of an imported entry.
    pub(super) fn parse(text: &str) -> Option<(Self, u8)> {
        let (hash, suffix) = text.strip_prefix(IMPORTED)?.split_at_checked(32)?;
        let attempt = if suffix.is_empty() { 1 } else { suffix.strip_prefix(':')?.parse().ok()? };
        Some((Self(u128::from_str_radix(hash, 16).ok()?.to_be_bytes()), attempt))
    }
}

/// A short hash of something that entries under different keys have in common. Others may have it by chance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Mark(pub(super) [u8; Self::BYTES]);

impl Mark {
    pub(super) const BYTES: usize = 5;

    pub(super) fn of(fields: &[&str]) -> Self {
        let [a, b, c, d, e, ..] = Key::of(fields).0;
        Self([a, b, c, d, e])
    }

    /// The marks of a payment by its TxId and by its UETR. `bank` is the family of its debited account.
    pub(super) fn of_payment(
        bank: &str,
        date: Option<BusinessDate>,
        ids: &v1::References,
    ) -> [Option<Self>; 2] {
        [
            date.filter(|_| is_given(&ids.transaction_id))
                .map(|date| Self::of(&["tx", bank, &date.to_string(), &ids.transaction_id])),
            is_given(&ids.uetr).then(|| Self::of(&["uetr", bank, &ids.uetr])),
        ]
    }
}

pub(super) fn has_only_position(tx_id: &str, uetr: &str) -> bool {
    !is_given(tx_id) && uetr.is_empty()
}

/// Whether an import has made an entry.
pub(crate) fn is_imported(entry: &v1::Entry) -> bool {
    Key::parse(&entry.key).is_some()
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;

    use super::super::input::{example, example_instruction};
    use super::*;

    fn key(message_id: &str, payment: &Transaction<'_>) -> Key {
        let it = example_instruction(MessageType::Pacs008, message_id, payment.clone());
        Key::of_payment(&it, it.debited_agent, it.date.unwrap())
    }

    /// The values are those of another implementation of SHA-256.
    #[test]
    fn keys_never_change() {
        let returned = |return_id| {
            Key::of_return(
                "iso:0",
                &example_instruction(MessageType::Pacs004, "M", Transaction { return_id, ..example() }),
            )
        };
        assert_eq!(
            key("M", &Transaction { uetr: "u", ..example() }).text(1),
            "iso:330a7fc5fd11aa7847ec241f36b19bf7"
        );
        assert_eq!(key("M", &example()).text(2), "iso:42c8629134b3aca0ca4af519ec29a48a:2");
        assert_eq!(
            key("M", &Transaction { tx_id: "", ..example() }).text(1),
            "iso:ee4fd0ba344cb867947b6c7066016ac0"
        );
        assert_eq!(returned("R").text(1), "iso:90a49701e2efd6619893a664f7c94ce5");
        assert_eq!(returned("").text(9), "iso:8b5f934aae50a981eca418bbf97854cb:9");
    }

    #[test]
    fn only_the_strongest_reference_counts() {
        let tomorrow = BusinessDate::parse("2026-01-06");
        let with_uetr = Transaction { uetr: "u", ..example() };
        assert_eq!(
            key("M", &with_uetr),
            key("N", &Transaction { tx_id: "T2", date: tomorrow, ..with_uetr.clone() })
        );
        assert_eq!(key("M", &example()), key("", &Transaction { debited_agent: "AAAACNBJXXX", ..example() }));
        assert_ne!(key("M", &example()), key("M", &Transaction { date: tomorrow, ..example() }));
        let unnamed = |position| Transaction { tx_id: "NOTPROVIDED", position, ..example() };
        assert_ne!(key("M", &unnamed(1)), key("M", &unnamed(2)));
    }
}
