//! A backup's random keys, each stored as `keys/KEY-ID/WRAPPER-ID` under the operator's keys.
//!
//! Invariants: a key is stored before anything is encrypted with it; a new key is made only for a backup without any object; a wrapped
//! key is deleted only after another form of it has been read back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tercet_storage::cipher::{self, Key, KeyError, KeyId, WrappingKeys};

use crate::error::{BackupError, Damage, Result};
use crate::name::ClusterId;
use crate::store::{Put, Store};

/// The length of a wrapped key.
const WRAPPED_BYTES: usize = 96;

/// One wrapped form of a key.
#[derive(Clone)]
pub(crate) struct Wrapped {
    pub(crate) key: KeyId,
    pub(crate) wrapper: KeyId,
    pub(crate) bytes: Bytes,
    /// The other wrapping keys that it was stored with, so that the loss of their forms shows. `None`: that list is damaged.
    others: Option<Vec<KeyId>>,
}

/// What follows a wrapped key: these ids and their CRC, or nothing.
fn encode_others(others: &[KeyId]) -> Vec<u8> {
    let mut bytes: Vec<u8> = others.iter().flat_map(|id| id.0).collect();
    if !others.is_empty() {
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    }
    bytes
}

impl Wrapped {
    fn decode(key: KeyId, wrapper: KeyId, mut bytes: Bytes) -> Self {
        let rest = bytes.split_off(WRAPPED_BYTES.min(bytes.len()));
        let others: Vec<_> = rest.as_chunks().0.iter().copied().map(KeyId).collect();
        Self { key, wrapper, bytes, others: (encode_others(&others) == rest).then_some(others) }
    }

    pub(crate) fn encode(&self) -> Bytes {
        [&self.bytes[..], &encode_others(self.others.as_deref().unwrap_or_default())].concat().into()
    }

    /// Without its wrapping key, only its checksums can be checked.
    pub(crate) fn is_intact(&self, wrappers: &[Key]) -> bool {
        self.others.is_some()
            && match wrappers.iter().find(|wrapper| wrapper.id() == self.wrapper) {
                Some(wrapper) => cipher::unwrap_key(self.key, &self.bytes, wrapper).is_some(),
                None => cipher::key_of(&self.bytes) == Ok(self.wrapper),
            }
    }
}

/// The forms that are not there, each as the ids of its key and its wrapping key. Each key needs one under every wrapping key that any
/// form has or names: one that opens only some keys restores only some objects.
fn lost_forms(all: &[Wrapped]) -> BTreeSet<(KeyId, KeyId)> {
    let wrappers = || all.iter().flat_map(|form| form.others.iter().flatten().chain([&form.wrapper]));
    let named = all.iter().flat_map(|form| wrappers().map(|wrapper| (form.key, *wrapper)));
    named.filter(|named| all.iter().all(|form| (form.key, form.wrapper) != *named)).collect()
}

/// What the wrapping keys are that a key is stored under.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wrappers {
    /// All that shall open it. A form that names others is written again.
    All,
    /// Some of those.
    Some,
}

/// What a change of the wrapping keys has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rewrapped {
    /// The backup's own keys.
    pub keys: usize,
    /// The wrapped keys that were written.
    pub added: usize,
    /// The wrapping keys that open it no more.
    pub removed: BTreeSet<KeyId>,
}

/// The wrapped keys of one backup.
pub(crate) struct Keys<'a> {
    pub(crate) store: &'a Store,
    pub(crate) cluster: ClusterId,
}

impl Keys<'_> {
    pub(crate) fn name(&self, key: KeyId, wrapper: KeyId) -> String {
        format!("{}/keys/{key}/{wrapper}", self.cluster)
    }

    fn wrong(&self, error: KeyError) -> BackupError {
        BackupError::WrongKey(format!(
            "the backup of cluster {} in {}: {error}",
            self.cluster,
            self.store.url()
        ))
    }

    pub(crate) fn read(&self) -> Result<Vec<Wrapped>> {
        let (dir, mut all) = (format!("{}/keys", self.cluster), Vec::new());
        let ids = |names: Vec<String>| names.into_iter().filter_map(|name| name.parse::<KeyId>().ok());
        for key in ids(self.store.backend.dirs(&dir)?) {
            for wrapper in ids(self.store.names(&format!("{dir}/{key}"))?) {
                let found = self.store.backend.get(&self.name(key, wrapper), None)?;
                all.extend(found.map(|(bytes, _)| Wrapped::decode(key, wrapper, bytes)));
            }
        }
        Ok(all)
    }

    /// Those of these forms that are damaged, and the lost ones that they name.
    pub(crate) fn damage(&self, all: &[Wrapped], wrappers: &[Key]) -> Vec<Damage> {
        let lost = lost_forms(all).into_iter().map(|(key, wrapper)| Damage {
            why: format!(
                "the key {wrapper} does not open every point; give it to the repair as another --key-file"
            ),
            ..Damage::missing(self.name(key, wrapper))
        });
        let damaged = all.iter().filter(|form| !form.is_intact(wrappers));
        lost.chain(
            damaged.map(|form| Damage::corrupt(self.name(form.key, form.wrapper), "it is no wrapped key")),
        )
        .collect()
    }

    /// Writes a key's lost and damaged forms again, as far as their wrapping keys are given. It adds no wrapping key.
    pub(crate) fn mend(&self, key: &Key, wrappers: &[Key]) -> Result<Vec<String>> {
        let all = self.read()?;
        let mut known = lost_forms(&all);
        known.extend(all.iter().map(|form| (form.key, form.wrapper)));
        let given: Vec<_> =
            wrappers.iter().filter(|by| known.contains(&(key.id(), by.id()))).cloned().collect();
        self.wrap(key, &given, Wrappers::Some)
    }

    /// Each key, or why the given keys do not open it.
    pub(crate) fn unlock(&self, wrappers: &WrappingKeys) -> Result<BTreeMap<KeyId, Result<Key>>> {
        let all = self.read()?;
        let lost = lost_forms(&all);
        let open = |id| {
            let forms = || all.iter().filter(move |form| form.key == id);
            let is_given = |form: &&Wrapped| wrappers.available().iter().any(|key| key.id() == form.wrapper);
            let opened = wrappers.unlock(id, &forms().map(|form| &form.bytes).collect::<Vec<_>>());
            opened.map_err(|error| match forms().find(is_given) {
                Some(form) => {
                    Damage::corrupt(self.name(id, form.wrapper), "its key does not unwrap it").into()
                }
                None => {
                    let given = wrappers.available().iter().map(Key::id).find(|by| lost.contains(&(id, *by)));
                    given.map_or_else(|| self.wrong(error), |by| Damage::missing(self.name(id, by)).into())
                }
            })
        };
        let ids: BTreeSet<_> = all.iter().map(|form| form.key).collect();
        Ok(ids.into_iter().map(|id| (id, open(id))).collect())
    }

    /// The keys that the given ones open, at least one. `None`: the store has nothing of this cluster.
    pub(crate) fn open(&self, wrappers: &WrappingKeys) -> Result<Option<BTreeMap<KeyId, Key>>> {
        if let (Err(error), []) = (wrappers.all(), wrappers.available()) {
            return Err(BackupError::WrongKey(error.to_string()));
        }
        let mut keys = self.unlock(wrappers)?;
        if keys.is_empty() {
            let Some(object) = self.store.any_object(self.cluster, &["points", "units", "tails"])? else {
                return Ok(None);
            };
            // Another writer may have begun meanwhile.
            keys = self.unlock(wrappers)?;
            if keys.is_empty() {
                let key = cipher::key_of(&self.store.get(&object, Some(cipher::stored_range(0..1)))?.0).ok();
                let name = key.zip(wrappers.available().first()).map(|(key, by)| self.name(key, by.id()));
                let name = name.unwrap_or_else(|| format!("{}/keys", self.cluster));
                let why =
                    "nothing can be read without it; put it back from a copy, or back up to another URL";
                return Err(Damage { why: why.into(), ..Damage::missing(name) }.into());
            }
        }
        let opened: BTreeMap<_, _> =
            keys.iter().filter_map(|(id, key)| Some((*id, key.clone().ok()?))).collect();
        match keys.into_values().find_map(Result::err) {
            Some(error) if opened.is_empty() => Err(error),
            _ => Ok(Some(opened)),
        }
    }

    /// Makes the key of a new backup. Writers that begin at once each keep their own, unless one could not read the other's objects.
    pub(crate) fn create(&self, wrappers: &WrappingKeys) -> Result<()> {
        let all = wrappers.all().map_err(|error| self.wrong(error))?;
        let key = Key::generate().map_err(|error| BackupError::Store(error.to_string()))?;
        self.wrap(&key, all, Wrappers::All)?;
        let Some(error) = self.unlock(wrappers)?.into_values().find_map(Result::err) else { return Ok(()) };
        self.store.backend.delete(&all.iter().map(|by| self.name(key.id(), by.id())).collect::<Vec<_>>())?;
        Err(error)
    }

    /// Stores a key under each of these that does not wrap it intact yet, and reads it back. Returns the names that were written.
    pub(crate) fn wrap(&self, key: &Key, wrappers: &[Key], which: Wrappers) -> Result<Vec<String>> {
        let mut written = Vec::new();
        for wrapper in wrappers {
            let name = self.name(key.id(), wrapper.id());
            let others: Vec<_> = wrappers.iter().map(Key::id).filter(|id| *id != wrapper.id()).collect();
            let is_intact = || -> Result<Option<bool>> {
                let found = self.store.backend.get(&name, None)?;
                Ok(found.map(|(bytes, _)| Wrapped::decode(key.id(), wrapper.id(), bytes)).map(|form| {
                    form.is_intact(wrappers)
                        && (which == Wrappers::Some || form.others.as_ref() == Some(&others))
                }))
            };
            let put = match is_intact()? {
                Some(true) => continue,
                Some(false) => Put::Replace,
                None => Put::Create,
            };
            let wrapped =
                cipher::wrap_key(key, wrapper).map_err(|error| BackupError::Store(error.to_string()))?;
            self.store.backend.put(&name, [wrapped, encode_others(&others)].concat().into(), put)?;
            if is_intact()? != Some(true) {
                return Err(BackupError::Store(format!(
                    "{name}: the store does not return what was written"
                )));
            }
            written.push(name);
        }
        Ok(written)
    }
}

/// Wraps every key of a backup under exactly the `new` keys. It can be repeated after an interruption, because those open it, too.
pub fn rewrap(
    store: &Store,
    cluster: ClusterId,
    old: &WrappingKeys,
    new: &WrappingKeys,
) -> Result<Rewrapped> {
    let keys = Keys { store, cluster };
    let wanted = new.all().map_err(|error| keys.wrong(error))?;
    let known = WrappingKeys::from([old.available(), wanted].concat());
    keys.open(&known)?.ok_or_else(|| no_backup(store, cluster))?;
    let opened: Vec<Key> = keys.unlock(&known)?.into_values().collect::<Result<_>>()?;
    let mut added = 0;
    for key in &opened {
        added += keys.wrap(key, wanted, Wrappers::All)?.len();
    }
    let is_needless = |form: &Wrapped| {
        opened.iter().any(|key| key.id() == form.key) && wanted.iter().all(|key| key.id() != form.wrapper)
    };
    let forms = keys.read()?.into_iter().filter(is_needless);
    let (needless, removed): (Vec<_>, BTreeSet<_>) =
        forms.map(|form| (keys.name(form.key, form.wrapper), form.wrapper)).unzip();
    store.backend.delete(&needless)?;
    // Another rewrap at the same time may have deleted these as needless, and this one those of the other.
    for key in &opened {
        added += keys.wrap(key, wanted, Wrappers::Some)?.len();
    }
    Ok(Rewrapped { keys: opened.len(), added, removed })
}

pub(crate) fn no_backup(store: &Store, cluster: ClusterId) -> BackupError {
    BackupError::Input(format!("{} holds no backup of cluster {cluster}", store.url()))
}
