//! The names of a group's journals that are not [plain](tercet_proto::text::spelling), by their plain forms.
//!
//! Invariants: applying only notes names here and never reads them, so no outcome or digest depends on them; a start finds them again; the
//! memory for keys is bounded, and so are their rows in the index.
//!
//! A start finds accounts in the restored state. Tables have only the hashes of keys, so a checkpoint stores the odd keys, too, in a ring of rows.
//!
//! ```text
//! row: its number u64, then for each key: journal id u32, key text8
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use tercet_proto::canonical::{CanonicalError, HashedEntry};
use tercet_proto::text::spelling::{is_plain, plain_form};
use tercet_proto::v1::entry::Kind;

use super::append::EntryOutcome;
use crate::ledger::cluster::catalog::each;
use crate::ledger::journal::Journal;
use crate::ledger::names::{NameKind, names_in};
use crate::ledger::storage::store::{self, KeyIndex, LedgerError, Pair, TAG_ODD_KEYS};

/// A group keeps between one and two times so many of its newest odd keys. A program that pads every key makes them without end.
const KEYS_KEPT: usize = 100_000;
/// The keys in a full row, and the rows of the ring.
const ROW_KEYS: usize = 100;
const ROWS: usize = 2 * KEYS_KEPT / ROW_KEYS;

/// One odd spelling for each hash of journal, kind and plain form.
type Spellings = HashMap<u64, Box<str>>;

/// The known names that are not plain, by their plain forms.
#[derive(Default)]
pub(crate) struct OddNames {
    hasher: RandomState,
    /// The ids of the journals that have any.
    journals: BTreeSet<u32>,
    /// Accounts and participants.
    accounts: Spellings,
    keys: Spellings,
    older_keys: Spellings,
    /// The keys from the beginning of row `first_row` on, with their journals: those that are not stored, behind those that share a row with them.
    unstored: VecDeque<(u32, Box<str>)>,
    first_row: u64,
    has_new_keys: bool,
}

impl OddNames {
    pub(crate) fn is_empty(&self) -> bool {
        self.journals.is_empty()
    }

    pub(crate) fn has_any_in(&self, journal: u32) -> bool {
        self.journals.contains(&journal)
    }

    /// A known odd name with this plain form.
    pub(crate) fn find(&self, journal: u32, kind: NameKind, plain: &str) -> Option<&str> {
        let hash = self.hasher.hash_one((journal, kind, plain));
        let found = match kind {
            NameKind::Key => self.keys.get(&hash).or_else(|| self.older_keys.get(&hash)),
            NameKind::Account | NameKind::Participant => self.accounts.get(&hash),
        };
        found.map(|name| &**name).filter(|name| plain_form(name) == plain)
    }

    /// Notes what an append has added to a journal that had `balances_before` balances.
    pub(crate) fn note_append(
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
    pub(crate) fn note_accounts(&mut self, journal: &Journal) {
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
    pub(crate) fn note_key(&mut self, journal: u32, key: &str) {
        if !is_plain(key) {
            self.insert_key(journal, key);
        }
    }

    #[cold]
    fn insert_key(&mut self, journal: u32, key: &str) {
        self.insert(journal, NameKind::Key, key);
        if self.unstored.len() == ROWS * ROW_KEYS {
            self.unstored.drain(..ROW_KEYS);
            self.first_row += 1;
        }
        self.unstored.push_back((journal, key.into()));
        self.has_new_keys = true;
    }

    /// The rows that have changed since the last call.
    pub(crate) fn take_rows(&mut self, group: u32) -> Vec<Pair> {
        if !std::mem::take(&mut self.has_new_keys) {
            return Vec::new();
        }
        let row = |(keys, number): (&[(u32, Box<str>)], u64)| {
            let mut value = number.to_le_bytes().to_vec();
            for (journal, key) in keys {
                value.extend_from_slice(&journal.to_le_bytes());
                store::put_short(&mut value, key);
            }
            let place = u16::try_from(number % ROWS as u64).unwrap_or(u16::MAX);
            ([store::prefix(group, TAG_ODD_KEYS).as_slice(), &place.to_be_bytes()].concat(), value)
        };
        let rows = self.unstored.make_contiguous().chunks(ROW_KEYS).zip(self.first_row..).map(row).collect();
        let full = self.unstored.len() / ROW_KEYS;
        self.unstored.drain(..full * ROW_KEYS);
        self.unstored.shrink_to(ROW_KEYS);
        self.first_row += full as u64;
        rows
    }

    /// Notes the stored keys, oldest first.
    pub(crate) fn load_rows(&mut self, group: u32, index: &dyn KeyIndex) -> Result<(), LedgerError> {
        let mut rows = BTreeMap::new();
        each(group, TAG_ODD_KEYS, index, &mut |_, value| {
            store::read_all(value, "odd keys", |reader| {
                let (number, mut keys) = (reader.u64("")?, VecDeque::new());
                while !reader.is_empty() {
                    keys.push_back((reader.u32("")?, Box::<str>::from(reader.short_text("")?)));
                }
                let is_valid = keys.len() <= ROW_KEYS && number < u64::MAX / 2;
                rows.insert(number, keys);
                if is_valid { Ok(()) } else { Err(CanonicalError::Invalid { what: "odd keys" }) }
            })
        })?;
        rows.values().flatten().for_each(|(journal, key)| self.insert(*journal, NameKind::Key, key));
        if let Some(newest) = rows.pop_last() {
            (self.first_row, self.unstored) = newest;
        }
        Ok(())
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
