//! A backup's wrapped keys as a whole: which of the operator's keys open all of it, and how they get into another place.
//!
//! A wrapped key is bound neither to its store nor to its cluster. So a writer can carry those along that it could not make itself.
//!
//! Invariant: keys are carried only into a backup that has none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tercet_storage::cipher::{Key, KeyId};

use crate::error::{BackupError, Result};
use crate::keys::{Keys, Wrapped, no_backup};
use crate::repository::Repository;
use crate::store::Put;

/// The wrapped keys of a backup, as they were read.
#[derive(Clone, Default)]
pub(crate) struct Keyring(pub(crate) Vec<Wrapped>);

impl Keyring {
    pub(crate) fn has(&self, key: KeyId) -> bool {
        self.0.iter().any(|form| form.key == key)
    }

    /// The operator's keys that one of the backup's is stored under.
    pub(crate) fn wrappers_of(&self, key: KeyId) -> BTreeSet<KeyId> {
        self.0.iter().filter(|form| form.key == key).map(|form| form.wrapper).collect()
    }

    /// For each of the operator's keys, whether it opens every key of the backup.
    fn judged(&self, given: &[Key]) -> BTreeMap<KeyId, bool> {
        let opens = |wrapper: KeyId, key: KeyId| {
            self.0.iter().any(|form| (form.key, form.wrapper) == (key, wrapper) && form.is_intact(given))
        };
        let opens_all = |wrapper| self.0.iter().all(|form| opens(wrapper, form.key));
        self.0.iter().map(|form| (form.wrapper, opens_all(form.wrapper))).collect()
    }

    /// Stores the intact ones in a backup that has no key. Those under `given` go first, so that an interrupted writer can go on.
    pub(crate) fn carry(&self, to: &Keys<'_>, given: &[Key]) -> Result<()> {
        let mut forms: Vec<_> = self.0.iter().filter(|form| form.is_intact(given)).collect();
        forms.sort_by_key(|form| given.iter().all(|key| key.id() != form.wrapper));
        for form in forms {
            to.store.backend.put(&to.name(form.key, form.wrapper), form.encode(), Put::Create)?;
        }
        Ok(())
    }
}

impl Repository {
    pub(crate) fn keyring(&self) -> Result<Keyring> {
        self.wrapped().read().map(Keyring)
    }

    /// The key to encrypt with: of its own, the one that most of the operator's keys open.
    pub(crate) fn widest_key(&self) -> Result<Key> {
        let keyring = self.keyring()?;
        let key = self.own_keys().into_iter().min_by_key(|key| Reverse(keyring.wrappers_of(key.id()).len()));
        key.ok_or_else(|| no_backup(&self.store, self.cluster()))
    }

    /// Fails if the store has not the key that a writer encrypts with: it was exchanged meanwhile, and must be opened anew.
    pub(crate) fn ensure_key_is_stored(&self, key: &Key) -> Result<()> {
        if self.store.names(&self.path(format_args!("keys/{}", key.id())))?.is_empty() {
            return Err(BackupError::Store(format!("{} was exchanged during the round", self.store.url())));
        }
        Ok(())
    }

    /// Each of the operator's keys that the backup names, and whether it alone opens every point.
    pub fn judge_keys(&self) -> Result<BTreeMap<KeyId, bool>> {
        Ok(self.keyring()?.judged(self.wrappers.available()))
    }
}
