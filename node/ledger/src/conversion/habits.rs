//! Finds entries of programs that a journal has booked, and would refuse once it has every rule. Pure.
//!
//! Invariants: what a program has confirmed or labelled is no habit; files are none either, because import has a way on for them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::RangeInclusive;

use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

use super::RECENT_DATES;
use crate::identity::Label;
use crate::payment::{Parties, is_given};
use crate::records::IMPORTED;

/// So many of a journal's newest entries are looked at. It bounds the time and the memory.
pub const ENTRIES_MAX: u64 = 1_000_000;

/// What a program does that the rules refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Habit {
    /// It books a fee by itself, under the payment's UETR.
    SeparateFee,
    /// Entries of one request share a UETR.
    Parts,
    /// Two other entries share a UETR, and the payer or the payee.
    SharedUetr,
    /// Payments without a UETR have the same payer, TxId, payee and amount.
    RecurringTxId,
    /// Returns of one payment have the same `instruction_id`.
    SharedReturnId,
}

/// A habit, with the seqs of the newest two entries that show it.
pub type Example = (Habit, [u64; 2]);

/// An entry with which later ones are compared. Texts are hashed.
#[derive(Clone, Copy)]
struct Seen {
    seq: u64,
    /// The entries of one request have the same.
    recorded_at_us: i64,
    /// The key of a hold, or the one in the link of a return.
    key: u64,
    banks: [u64; 2],
    is_hold: bool,
    is_fee: bool,
    is_imported: bool,
}

fn hash(parts: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(parts)
}

/// Takes the entries of one journal, oldest first.
#[derive(Default)]
pub struct Habits {
    /// From this seq on, a program had to confirm that a payer uses a UETR again. 0: never.
    unique_from: u64,
    seen: HashMap<u64, Seen>,
    /// The hold of each POST.
    holds: HashMap<u64, u64>,
    posted: HashSet<u64>,
    dates: BTreeSet<String>,
    /// Each with the date of its second entry.
    found: BTreeMap<Habit, (String, [u64; 2])>,
}

impl Habits {
    /// Also returns the seqs of the entries to take.
    #[must_use]
    pub fn new(journal: &v1::Journal) -> (Self, RangeInclusive<u64>) {
        let head = journal.head.as_ref().map_or(0, |head| head.seq);
        let habits = Self { unique_from: journal.unique_references_from, ..Self::default() };
        (habits, head.saturating_sub(ENTRIES_MAX) + 1..=head)
    }

    /// Takes the next entry. `parties` tells who pays whom.
    pub fn take<'a>(
        &mut self,
        stored: &'a v1::StoredEntry,
        parties: impl FnOnce(&'a v1::Entry) -> Parties<'a>,
    ) {
        let Some(entry) = stored.entry.as_ref().filter(|_| stored.refused.is_none()) else { return };
        let date =
            if stored.accounting_date.is_empty() { &entry.business_date } else { &stored.accounting_date };
        if !self.dates.contains(date) {
            self.dates.insert(date.clone());
        }
        let link = entry.link.as_deref().map(|link| (link.relation(), hash(&link.key)));
        if let Some((Relation::Posts, hold)) = link {
            self.holds.insert(hash(&entry.key), hold);
            self.posted.insert(hold);
            return;
        }
        let Some(ids) = entry.references.as_ref().filter(|_| Label::of(&entry.key).is_none()) else { return };
        let parties = parties(entry);
        let Some((payer, payee)) = parties.payers.first().zip(parties.payees.first()) else { return };
        let new = Seen {
            seq: stored.seq,
            recorded_at_us: stored.recorded_at_us,
            key: link.map_or_else(|| hash(&entry.key), |(_, key)| key),
            banks: [hash(payer.bank), hash(payee.bank)],
            is_hold: entry.kind() == Kind::Hold,
            is_fee: parties.may_be_fee(),
            is_imported: entry.key.starts_with(IMPORTED),
        };
        let found = match (entry.kind(), link) {
            (Kind::Payment | Kind::Hold, _) if is_given(&ids.uetr) => self.by_uetr(hash(&ids.uetr), new),
            _ if new.is_imported => None,
            (Kind::Payment | Kind::Hold, _) if is_given(&ids.transaction_id) => {
                let name =
                    hash((&ids.transaction_id, &ids.end_to_end_id, new.banks, payee.currency, payee.amount));
                let old = self.seen.insert(name, new).filter(|old| self.counts(old, &new));
                old.map(|old| (Habit::RecurringTxId, old.seq))
            }
            (_, Some((Relation::Returns, returned))) if is_given(&ids.instruction_id) => {
                let payment = self.holds.get(&returned).unwrap_or(&returned);
                let old = self.seen.insert(hash((payment, &ids.instruction_id, new.banks[0])), new);
                // One request may return several POSTs under one id.
                let old = old.filter(|old| old.key == returned || old.recorded_at_us != new.recorded_at_us);
                old.map(|old| (Habit::SharedReturnId, old.seq))
            }
            _ => None,
        };
        if let Some((habit, first)) = found {
            let newest = self.found.entry(habit).or_default();
            *newest = std::mem::take(newest).max((date.clone(), [first, new.seq]));
        }
    }

    /// A hold that is not posted may have ended, and then it may be tried again.
    fn counts(&self, old: &Seen, new: &Seen) -> bool {
        !old.is_hold || self.posted.contains(&old.key) || old.recorded_at_us == new.recorded_at_us
    }

    /// Compares an entry with the first one that has its UETR.
    fn by_uetr(&mut self, uetr: u64, new: Seen) -> Option<(Habit, u64)> {
        let old = *self.seen.entry(uetr).or_insert(new);
        let [has_payer, has_payee] = [0, 1].map(|side| old.banks[side] == new.banks[side]);
        let habit = if old.seq == new.seq || !has_payer && !has_payee || old.is_imported && new.is_imported {
            return None;
        } else if old.is_fee != new.is_fee {
            Habit::SeparateFee
        } else if !self.counts(&old, &new) {
            self.seen.insert(uetr, new);
            return None;
        } else if new.is_imported {
            return None;
        } else if old.recorded_at_us == new.recorded_at_us {
            Habit::Parts
        } else if has_payer && (1..old.seq).contains(&self.unique_from) {
            return None;
        } else {
            Habit::SharedUetr
        };
        Some((habit, old.seq))
    }

    /// The habits that the recent dates show.
    #[must_use]
    pub fn examples(self) -> Vec<Example> {
        let oldest = self.dates.iter().nth_back(RECENT_DATES - 1);
        let recent = self.found.into_iter().filter(|(_, (date, _))| Some(date) >= oldest);
        recent.map(|(habit, (_, seqs))| (habit, seqs)).collect()
    }
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::posting::Side;

    use super::Habit::{Parts, RecurringTxId, SeparateFee, SharedReturnId, SharedUetr};
    use super::*;
    use crate::payment::Purpose;

    /// The words are the key, the kind, the payer and the payee, the references as letters, and the linked key. `F` collects fees.
    fn entry(line: &str) -> v1::Entry {
        let words = Vec::from_iter(line.split(' '));
        let posting = |account: &str, side: Side| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount: 5,
            currency: "CNY".into(),
        };
        let id = |letters: &str| words[3].chars().filter(|it| letters.contains(*it)).collect();
        let (kind, relation) = match words[1] {
            "hold" => (Kind::Hold, None),
            "post" => (Kind::Post, Some(Relation::Posts)),
            "return" => (Kind::Reversal, Some(Relation::Returns)),
            _ => (Kind::Payment, None),
        };
        let link =
            |it: Relation| v1::Link { relation: it.into(), key: words[4].into(), ..Default::default() };
        v1::Entry {
            key: words[0].into(),
            kind: kind.into(),
            business_date: "2026-01-05".into(),
            postings: vec![posting(&words[2][..1], Side::Debit), posting(&words[2][1..], Side::Credit)],
            references: Some(v1::References {
                uetr: id("uv"),
                transaction_id: id("t"),
                end_to_end_id: id("12"),
                instruction_id: id("i"),
                ..Default::default()
            }),
            link: relation.map(link).map(Box::new),
            ..Default::default()
        }
    }

    /// A comma parts the entries of a request, and a semicolon the requests.
    fn habits_in(unique_references_from: u64, story: &str) -> Habits {
        let (mut habits, _) = Habits::new(&v1::Journal { unique_references_from, ..Default::default() });
        let requests = story.split("; ").zip(1..);
        let lines = requests.flat_map(|(request, time)| request.split(", ").map(move |line| (line, time)));
        for ((line, recorded_at_us), seq) in lines.zip(2..) {
            let stored =
                v1::StoredEntry { seq, recorded_at_us, entry: Some(entry(line)), ..Default::default() };
            let owner = |name| (name, if name == "F" { Purpose::Fees } else { Purpose::Bank });
            habits.take(&stored, |entry| Parties::of_entry(entry, owner));
        }
        habits
    }

    #[test]
    fn only_what_the_rules_would_refuse_is_a_habit() {
        for (story, expected) in [
            ("a pay AB u; b pay AF u", Some(SeparateFee)),
            ("a hold AB u; b pay AF u", Some(SeparateFee)),
            ("iso:a pay AB u; b pay AF u", Some(SeparateFee)),
            ("a pay AF u; iso:b pay AB u", Some(SeparateFee)),
            ("a pay AB u; tercet-fee:b pay AF u", None),
            ("a pay AB u; b pay AF v", None),
            ("a hold AB u, b hold AC u", Some(Parts)),
            ("tercet-part:a pay AB u, tercet-part:b pay AC u", None),
            ("iso:a pay AB u, iso:b pay AC u", None),
            ("a pay AB u; b pay BC u", None),
            ("a pay AB u; b pay CB u", Some(SharedUetr)),
            // Its program has confirmed the second one.
            ("a pay AB u; b pay AB u", None),
            ("a pay AB t; b pay AB t", Some(RecurringTxId)),
            ("a pay AB t; b pay AC t", None),
            ("a pay AB t1; b pay AB t2", None),
            ("a pay AB tu; b pay AB tv", None),
            ("iso:a pay AB t; iso:b pay AB t", None),
            ("a hold AB t; b hold AB t", None),
            ("a hold AB t; p post AB t a; b hold AB t", Some(RecurringTxId)),
            ("r return BA i a; s return BA i a", Some(SharedReturnId)),
            ("r return BA i a; s return BA i b", None),
            ("r return BA t a; s return BA t a", None),
            ("p post AB - h, q post AB - h; r return BA i p, s return BA i q", None),
            ("p post AB - h, q post AB - h; r return BA i p; s return BA i q", Some(SharedReturnId)),
        ] {
            let found = Vec::from_iter(habits_in(1, story).examples().into_iter().map(|(habit, _)| habit));
            assert_eq!(found, expected.as_slice(), "{story}");
        }
        assert_eq!(habits_in(0, "a pay AB u; b pay AB u").examples(), [(SharedUetr, [2, 3])]);
        assert_eq!(habits_in(0, "a hold AB u; b hold AB u").examples(), []);
    }

    #[test]
    fn a_habit_that_no_recent_date_shows_is_over() {
        for (later_dates, expected) in [(RECENT_DATES - 1, 1), (RECENT_DATES, 0)] {
            let mut habits = habits_in(1, "a pay AB t; b pay AB t");
            habits.dates.extend((1..=later_dates).map(|day| format!("2026-03-{day:02}")));
            assert_eq!(habits.examples().len(), expected);
        }
    }
}
