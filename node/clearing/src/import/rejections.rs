//! Keeps a rejection final although its reason passes, as when a hold with the same UETR times out. Pure.
//!
//! Before such a rejection is answered, a NOTE lists a hash of the transaction and its message. Later imports read the NOTEs of their dates.
//!
//! Invariants: these hashes and NOTEs never change; nothing of a file's name, encoding or layout is in a hash.

use std::collections::{BTreeMap, HashMap};

use tercet_iso20022::message::{MessageType, minor_units};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;
use tercet_storage::mutants::Mutant;

use super::causes::{Cause, Finality, RECORDED_CODES};
use super::input::Instruction;
use super::keys::{Key, has_only_position, is_given};
use super::verdict::reason;
use crate::participants::bank_name;
use crate::records::IMPORT_REJECTED;

/// The reference by which the NOTEs about the transactions of a date are found.
pub(super) fn reference(date: BusinessDate) -> String {
    format!("{IMPORT_REJECTED}-{date}")
}

/// `sender` is empty, unless the rejection holds only for that sender: nobody may use up another bank's message.
fn identity(it: &Instruction<'_>, sender: &str) -> Key {
    let is_return = it.part.kind == MessageType::Pacs004;
    let is_named = if is_return { is_given(it.return_id) } else { !has_only_position(it.tx_id, it.uetr) };
    // A row has no text of its amount, and an amount in an unknown currency has no value.
    let amount = minor_units(it.amount_text, 4).ok().or(it.amount.map(|amount| amount.minor_units));
    let currency = it.amount.map_or(it.currency.to_owned(), |amount| amount.currency.code_text());
    let position = if is_named { 0 } else { it.position };
    let terms =
        format!("{} {} {currency} {position}", it.date.map_or(0, BusinessDate::number), amount.unwrap_or(0));
    let [from, to, sender] = [it.addressed[0], it.addressed[1], sender].map(bank_name);
    let ids = [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr, it.return_id];
    Key::of(&[&[it.part.kind.name(), &it.part.id, &from, &to, &sender, &terms][..], &ids].concat())
}

/// The recorded rejections that an import has seen, each with the place of its code.
#[derive(Debug, Default)]
pub(super) struct Rejections(HashMap<Key, u8>);

impl Rejections {
    /// Takes in any booked entry.
    pub(super) fn observe(&mut self, entry: &v1::Entry) {
        let listed =
            if entry.key.starts_with(IMPORT_REJECTED) { entry.payload.as_chunks::<17>().0 } else { &[] };
        self.0.extend(listed.iter().map(|[hash @ .., code]| (Key(*hash), *code)));
    }

    /// Why a transaction stays rejected, unless the operator has confirmed it.
    pub(super) fn find(&self, it: &Instruction<'_>) -> Option<Cause> {
        let mut senders =
            [""].into_iter().chain(it.part.rules.order.sender.as_deref()).filter(|_| !self.0.is_empty());
        let code = senders.find_map(|sender| self.0.get(&identity(it, sender)))?;
        (!it.is_confirmed() && !Mutant::RejectionForgotten.is_planted())
            .then_some(Cause::RejectedBefore(*code))
    }

    /// The cause with which a transaction is answered. One that was rejected never becomes pending.
    pub(super) fn final_cause(&self, it: &Instruction<'_>, cause: Cause) -> Cause {
        self.find(it).filter(|_| cause.finality() == Finality::Pending).unwrap_or(cause)
    }

    /// By date, the payloads of the NOTEs for those of some rejections that have to be recorded and are not.
    pub(super) fn payloads(&self, rejected: &[(&Instruction<'_>, Cause)]) -> BTreeMap<BusinessDate, Vec<u8>> {
        let mut payloads = BTreeMap::<BusinessDate, Vec<u8>>::new();
        for &(it, cause) in rejected {
            let code = reason(it, Some(cause)).map(|(code, _)| code);
            // A journal may get a currency that a file is at fault for.
            let may_pass =
                cause.finality() == Finality::Recorded || cause == Cause::Fault && code == Some("AM03");
            let place = (0..).zip(RECORDED_CODES).find(|(_, known)| may_pass && Some(*known) == code);
            let Some(((place, code), date)) = place.zip(it.date) else { continue };
            let hash =
                identity(it, it.part.rules.order.sender.as_deref().filter(|_| code == "AG01").unwrap_or(""));
            if !self.0.contains_key(&hash) {
                payloads.entry(date).or_default().extend(hash.0.into_iter().chain([place]));
            }
        }
        payloads
    }
}
