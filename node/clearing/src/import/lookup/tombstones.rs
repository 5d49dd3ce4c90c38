//! The NOTEs with which salvage uses up the key of an entry that must never be booked. Pure.
//!
//! Invariants: their bytes follow from the entry and its fate alone; import answers with one as with a rejection, and no flag lifts it.

use serde::{Deserialize, Serialize};
use tercet_proto::canonical::EntryHasher;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use crate::import::causes::Cause;
use crate::import::draft::payload::asked_date;
use crate::import::read::input::Instruction;
use crate::import::verdict::Verdict;
use crate::text::hex;

/// The outcome of a hold that has timed out with nothing posted.
const TIMED_OUT: &str = "TIMED_OUT";
/// The outcome of an entry that a person has left out.
const LEFT_OUT: &str = "LEFT_OUT";
/// What a bank is told of a transaction that is left out.
const TAKEN_OUT: &str =
    "the clearing house has taken it out in a recovery; an earlier acceptance of this transaction is void";

/// Why an entry must never be booked.
#[derive(Debug, Clone, Copy)]
pub enum Fate<'a> {
    Refused(&'a v1::Refusal),
    TimedOut,
    LeftOut,
}

/// What such a NOTE says of its entry.
#[derive(Debug, Serialize, Deserialize)]
pub struct Tombstone {
    /// The reason of its refusal, `TIMED_OUT` or `LEFT_OUT`.
    pub outcome: String,
    /// In hexadecimal.
    pub content_hash: String,
    /// The keys of releases up to 0.5.0 have neither of these.
    message_id: String,
    amount: i64,
}

/// The last three fields are those of a rejection.
#[derive(Serialize, Deserialize)]
struct Payload {
    tombstone: Tombstone,
    code: String,
    why: String,
    date: String,
}

impl Tombstone {
    /// None: it is another entry.
    pub fn read(note: &v1::Entry) -> Option<Self> {
        let payload = (note.kind() == Kind::Note).then_some(&note.payload)?;
        serde_json::from_slice(payload).ok().map(|Payload { tombstone, .. }| tombstone)
    }

    pub fn is_left_out(&self) -> bool {
        self.outcome == LEFT_OUT
    }

    /// Whether it stands for this transaction, and not for another one with the same key of an earlier release.
    pub(crate) fn stands_for(&self, it: &Instruction<'_>) -> bool {
        self.is_of_message(it) && it.amount.is_some_and(|amount| amount.minor_units == self.amount)
    }

    pub(crate) fn is_of_message(&self, it: &Instruction<'_>) -> bool {
        self.message_id == it.part.id
    }
}

/// The NOTE for an entry, on the open `date`.
pub fn tombstone_note(entry: &v1::Entry, fate: Fate<'_>, date: &str) -> v1::Entry {
    let (outcome, cause) = match fate {
        Fate::Refused(refusal) => {
            let stored = v1::StoredEntry { refused: Some(refusal.clone()), ..Default::default() };
            (refusal.reason.as_str(), Verdict::of_entry(&stored, None).cause)
        }
        Fate::TimedOut => (TIMED_OUT, None),
        Fate::LeftOut => (LEFT_OUT, None),
    };
    let (_, code, why) = cause.unwrap_or(Cause::ByOperator).answer();
    let why = if matches!(fate, Fate::LeftOut) { TAKEN_OUT } else { why };
    let (ids, credit) = (entry.references.as_ref(), entry.postings.last());
    let tombstone = Tombstone {
        outcome: outcome.to_owned(),
        content_hash: EntryHasher::of(entry).map(|it| hex(&it.content_hash())).unwrap_or_default(),
        message_id: ids.map(|ids| ids.message_id.clone()).unwrap_or_default(),
        amount: credit.map_or(0, |credit| credit.amount),
    };
    let asked = asked_date(entry).map(|date| date.to_string()).unwrap_or_default();
    let payload = Payload { tombstone, code: code.to_owned(), why: why.to_owned(), date: asked };
    v1::Entry {
        key: entry.key.clone(),
        kind: Kind::Note.into(),
        business_date: date.to_owned(),
        payload: serde_json::to_vec(&payload).unwrap_or_default().into(),
        ..Default::default()
    }
}

pub(crate) fn is_tombstone(stored: &v1::StoredEntry) -> bool {
    stored.entry.as_ref().and_then(Tombstone::read).is_some()
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::{MessageType, Transaction};
    use tercet_proto::canonical::{EntryResult, Refused};
    use tercet_proto::reason::Reason;

    use super::super::legacy::{Earlier, earlier};
    use super::*;
    use crate::import::draft::entries::example_draft;
    use crate::import::read::input::{example, example_instruction};
    use crate::import::verdict::stored_date;

    #[test]
    fn import_answers_as_the_lost_history_has_also_under_an_old_key() {
        let draft = example_draft(MessageType::Pacs008, "M", example());
        let entry = v1::Entry { key: "iso:0".into(), ..draft.entry.clone() };
        let refused = EntryResult::recorded(Refused::at(Reason::LimitExceeded, 0).with(5));
        let refusal = refused.and_then(EntryResult::to_proto).unwrap();
        for (fate, code) in [(Fate::Refused(&refusal), "AM04"), (Fate::LeftOut, "MS03")] {
            let stored = v1::StoredEntry {
                entry: Some(tombstone_note(&entry, fate, "2026-01-09")),
                ..Default::default()
            };
            assert_eq!(stored_date(&stored), example().date);
            let answer = |message, payment| {
                let it = example_instruction(MessageType::Pacs008, message, payment);
                let Earlier::Answer(_, outcome) = earlier(&it, [&stored].into_iter())? else { return None };
                Some((outcome.verdict.status().code(), outcome.verdict.reason(&it)?.code))
            };
            assert_eq!(answer("M", example()), Some(("RJCT", code)));
            assert_eq!(answer("N", example()), None);
            assert_eq!(answer("M", Transaction { amount: None, ..example() }), None);
        }
    }
}
