//! The names of a group's journals that are not [plain](tercet_proto::text::spelling), by their plain forms.
//!
//! Invariants: applying only notes names here and never reads them, so no outcome, checkpoint or digest depends on them; a start finds them
//! again in the restored state; the memory for keys is bounded.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use tercet_proto::canonical::HashedEntry;
use tercet_proto::text::spelling::{is_plain, plain_form};
use tercet_proto::v1::entry::Kind;

use super::append::EntryOutcome;
use super::journal::Journal;
use super::names::{NameKind, names_in};

/// A group keeps between one and two times so many of its newest odd keys. A program that pads every key makes them without end.
const KEYS_KEPT: usize = 100_000;

/// One odd spelling for each hash of journal, kind and plain form.
type Spellings = HashMap<u64, Box<str>>;

/// See the module's description.
#[derive(Default)]
pub(super) struct OddNames {
    hasher: RandomState,
    /// The ids of the journals that have any.
    journals: BTreeSet<u32>,
    /// Accounts and participants.
    accounts: Spellings,
    keys: Spellings,
    older_keys: Spellings,
}

impl OddNames {
    pub(super) fn is_empty(&self) -> bool {
        self.journals.is_empty()
    }

    pub(super) fn has_any_in(&self, journal: u32) -> bool {
        self.journals.contains(&journal)
    }

    /// A known odd name with this plain form.
    pub(super) fn find(&self, journal: u32, kind: NameKind, plain: &str) -> Option<&str> {
        let hash = self.hasher.hash_one((journal, kind, plain));
        let found = match kind {
            NameKind::Key => self.keys.get(&hash).or_else(|| self.older_keys.get(&hash)),
            NameKind::Account | NameKind::Participant => self.accounts.get(&hash),
        };
        found.map(|name| &**name).filter(|name| plain_form(name) == plain)
    }

    /// Notes what an append has added to a journal that had `balances_before` balances.
    pub(super) fn note_append(
        &mut self,
        journal: &Journal,
        entries: &[HashedEntry<'_>],
        outcomes: &[EntryOutcome],
        balances_before: usize,
    ) {
        for (HashedEntry { view, .. }, outcome) in entries.iter().zip(outcomes) {
            let EntryOutcome::New { result, .. } = outcome else { continue };
            self.note_key(journal.id, view.key());
            if view.kind() == Kind::Account && result.is_booked() {
                names_in(view).for_each(|(place, name)| self.note(journal.id, place.kind(), name));
            }
        }
        self.note_balances(journal, balances_before);
    }

    /// Notes all accounts and participants of a restored journal.
    pub(super) fn note_accounts(&mut self, journal: &Journal) {
        for (name, account) in journal.accounts_after(None) {
            self.note(journal.id, NameKind::Account, name);
            self.note(journal.id, NameKind::Participant, journal.participant_of(account));
        }
        self.note_balances(journal, 0);
    }

    fn note_balances(&mut self, journal: &Journal, from: usize) {
        for balance in (from..journal.balances.len()).map_while(|number| u32::try_from(number).ok()) {
            self.note(journal.id, NameKind::Account, journal.balances.name(balance).0);
        }
    }

    #[inline]
    pub(super) fn note_key(&mut self, journal: u32, key: &str) {
        self.note(journal, NameKind::Key, key);
    }

    #[inline]
    fn note(&mut self, journal: u32, kind: NameKind, name: &str) {
        if !is_plain(name) {
            self.insert(journal, kind, name);
        }
    }

    #[cold]
    fn insert(&mut self, journal: u32, kind: NameKind, name: &str) {
        if self.keys.len() >= KEYS_KEPT {
            self.older_keys = std::mem::take(&mut self.keys);
        }
        let hash = self.hasher.hash_one((journal, kind, &*plain_form(name)));
        let spellings = if kind == NameKind::Key { &mut self.keys } else { &mut self.accounts };
        spellings.entry(hash).or_insert_with(|| name.into());
        self.journals.insert(journal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_keys_and_all_accounts_are_kept() {
        let mut names = OddNames::default();
        names.note(0, NameKind::Account, "A ");
        (0..=2 * KEYS_KEPT).for_each(|number| names.note_key(0, &format!("{number} ")));
        let has = |number: usize| names.find(0, NameKind::Key, &number.to_string()).is_some();
        assert_eq!([KEYS_KEPT - 1, KEYS_KEPT, 2 * KEYS_KEPT].map(has), [false, true, true]);
        assert_eq!(names.find(0, NameKind::Account, "A"), Some("A "));
        assert_eq!(names.find(1, NameKind::Account, "A"), None);
    }
}
