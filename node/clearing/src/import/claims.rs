//! Keeps two imports from booking twins at the same time. Their keys differ, so the journal would take both.
//!
//! Before a request, an import appends a NOTE that *claims* each key with its marks, and reads the journal up to that note. A claim is open until
//! some entry has its key. Of two open claims on a mark, the later one waits for the earlier. If that does not end, as after a kill, it puts a
//! NOTE under the earlier one's key. The key decides: either the payment has it, and is seen, or it can never have it.
//!
//! Invariants: an entry with marks is sent only under a claim, and only when no earlier claim of another key on one of its marks is open; the
//! keys and payloads of these notes never change.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tercet_proto::canonical::{BusinessDate, sha256};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::entries::Draft;
use super::keys::{Key, Mark};
use crate::text::hex;

const PREFIX: &str = crate::records::IMPORT_CLAIM;
/// The `instruction_id` of a claim. Those of version 0.3.0 have none.
const RULES: &str = "rules-2";
/// The key, the attempt, and two marks. A single mark stands twice.
pub(super) const CLAIM_BYTES: usize = 16 + 1 + 2 * Mark::BYTES;

/// A key with its attempt.
pub(super) type Claimed = (Key, u8);

/// The reference by which the notes of a business date are found.
pub(super) fn reference(date: BusinessDate) -> String {
    format!("{PREFIX}-{date}")
}

/// A note on `date`. A search finds it by `reference`, unless that is empty.
pub(super) fn note(key: String, reference: &str, date: BusinessDate, payload: Vec<u8>) -> v1::Entry {
    let references = v1::References { transaction_id: reference.to_owned(), ..Default::default() };
    v1::Entry {
        key,
        kind: Kind::Note.into(),
        business_date: date.to_string(),
        references: (!reference.is_empty()).then_some(references),
        payload: payload.into(),
        ..v1::Entry::default()
    }
}

/// The same under a key that follows from the payload.
pub(super) fn listing(reference: &str, date: BusinessDate, payload: Vec<u8>) -> v1::Entry {
    note(format!("{reference}-{}", hex(&sha256(&payload)[..16])), reference, date, payload)
}

/// The note that claims the keys of drafts.
pub(super) fn claim<'d, 'a: 'd>(
    drafts: impl Iterator<Item = &'d Draft<'a>>,
    date: BusinessDate,
) -> v1::Entry {
    let mut payload = Vec::new();
    for draft in drafts {
        payload.extend(draft.key.0);
        payload.push(draft.attempt);
        payload.extend(draft.marks().cycle().take(2).flat_map(|mark| mark.0));
    }
    let mut note = listing(&reference(date), date, payload);
    note.references.get_or_insert_default().instruction_id = RULES.to_owned();
    note
}

/// Whether an entry is a claim of version 0.3.0, which refused some true payments.
pub(super) fn is_of_strict_release(entry: &v1::Entry) -> bool {
    entry.key.starts_with(PREFIX)
        && entry.references.as_ref().is_some_and(|ids| ids.instruction_id.is_empty())
}

/// The note that voids a claim.
pub(super) fn void((key, attempt): Claimed, date: BusinessDate) -> v1::Entry {
    note(key.text(attempt), &reference(date), date, b"claimed by an import that did not go on".into())
}

/// The claims that an entry makes, each with its marks.
pub(super) fn made_by(entry: &v1::Entry) -> impl Iterator<Item = (Claimed, [Mark; 2])> {
    let payload = if entry.key.starts_with(PREFIX) { &entry.payload[..] } else { &[] };
    payload.chunks_exact(CLAIM_BYTES).filter_map(|claim| {
        let (key, rest) = claim.split_first_chunk()?;
        let (attempt, marks) = rest.split_first()?;
        let marks = [marks.first_chunk()?, marks.last_chunk()?].map(|bytes| Mark(*bytes));
        Some(((Key(*key), *attempt), marks))
    })
}

/// A set of marks that rules out most others without hashing them. A day may have millions of claims.
pub(super) struct WantedMarks {
    marks: HashSet<Mark>,
    has_prefix: Vec<bool>,
}

impl WantedMarks {
    pub(super) fn new(marks: HashSet<Mark>) -> Self {
        let mut has_prefix = vec![false; 1 << 16];
        marks.iter().for_each(|mark| has_prefix[Self::prefix(mark)] = true);
        Self { marks, has_prefix }
    }

    fn prefix(mark: &Mark) -> usize {
        let [first, second, ..] = mark.0;
        u16::from_le_bytes([first, second]).into()
    }

    fn contains(&self, mark: &Mark) -> bool {
        self.has_prefix[Self::prefix(mark)] && self.marks.contains(mark)
    }
}

/// The open claims, each with its seq and marks.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<Claimed, Vec<(u64, [Mark; 2])>>);

impl Claims {
    /// Opens the claims that an entry makes. With `wanted`, only those on one of these marks.
    pub(super) fn open(&mut self, seq: u64, entry: &v1::Entry, wanted: Option<&WantedMarks>) {
        for (claimed, marks) in made_by(entry) {
            if wanted.is_none_or(|wanted| marks.iter().any(|mark| wanted.contains(mark))) {
                self.0.entry(claimed).or_default().push((seq, marks));
            }
        }
    }

    /// The seqs of the notes that have made them.
    pub(super) fn notes(&self) -> BTreeSet<u64> {
        self.0.values().flatten().map(|(seq, _)| *seq).collect()
    }

    /// An entry has this key.
    pub(super) fn close(&mut self, claimed: Claimed) {
        self.0.remove(&claimed);
    }

    /// The open claims on the attempts of a key.
    pub(super) fn on_key(&self, key: Key) -> impl Iterator<Item = Claimed> {
        self.0.range((key, 0)..=(key, u8::MAX)).map(|(claimed, _)| *claimed)
    }

    /// The seq of a claim that serves a draft, whoever has made it.
    pub(super) fn of(&self, draft: &Draft<'_>) -> Option<u64> {
        let claims = self.0.get(&(draft.key, draft.attempt))?.iter();
        claims.filter(|(_, marks)| draft.marks().all(|mark| marks.contains(&mark))).map(|(seq, _)| *seq).min()
    }

    /// The open claims that come before those of the drafts.
    pub(super) fn rivals<'d, 'a: 'd>(&self, drafts: impl Iterator<Item = &'d Draft<'a>>) -> Vec<Claimed> {
        let ours = drafts.flat_map(|draft| draft.marks().map(move |mark| (mark, draft)));
        let ours: HashMap<Mark, &Draft<'_>> = ours.collect();
        let is_before = |key: Key, (seq, marks): &(u64, [Mark; 2])| {
            let mut sharing = marks.iter().filter_map(|mark| ours.get(mark));
            sharing.any(|draft| draft.key != key && Some(*seq) < draft.claim)
        };
        let rivals =
            self.0.iter().filter(|((key, _), claims)| claims.iter().any(|claim| is_before(*key, claim)));
        rivals.map(|(claimed, _)| *claimed).collect()
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::{MessageType, Transaction};

    use super::super::entries::example_draft;
    use super::super::input::example;
    use super::*;

    fn draft(tx_id: &'static str, uetr: &'static str) -> Draft<'static> {
        example_draft(MessageType::Pacs008, "M", Transaction { tx_id, uetr, ..example() })
    }

    /// The values are those of another implementation of SHA-256.
    #[test]
    fn claims_never_change() {
        let note = claim([draft("T1", "")].iter(), example().date.unwrap());
        assert_eq!(hex(&note.payload), "42c8629134b3aca0ca4af519ec29a48a01cb1ac7dbc6cb1ac7dbc6");
        assert_eq!(note.key, "import-claim-2026-01-05-21e1a1f36538394e522d7500f691fcd7");
        assert_eq!((note.kind(), &*note.business_date), (Kind::Note, "2026-01-05"));
        assert!(!is_of_strict_release(&note));
        assert_eq!(note.references.unwrap().transaction_id, "import-claim-2026-01-05");
    }

    #[test]
    fn the_later_of_two_twins_waits_until_the_earlier_key_is_taken() {
        let [other, mut first, mut second] = [draft("T2", ""), draft("T1", ""), draft("T1", "u")];
        let mut claims = Claims::default();
        claims.open(5, &claim([&other, &first].into_iter(), first.date), None);
        claims.open(
            6,
            &claim([&second].into_iter(), first.date),
            Some(&WantedMarks::new(first.marks().collect())),
        );
        (first.claim, second.claim) = (claims.of(&first), claims.of(&second));
        assert_eq!([first.claim, second.claim, claims.of(&draft("T3", "u"))], [Some(5), Some(6), None]);
        assert_eq!(claims.rivals([&first].into_iter()), []);
        assert_eq!(claims.rivals([&second].into_iter()), [(first.key, 1)]);
        claims.close((first.key, 1));
        assert_eq!(claims.rivals([&second].into_iter()), []);
    }
}
