//! Wraps a key under the operator's keys. A wrapped key is a small encrypted file, which names its wrapping key.
//!
//! Invariants: any one wrapping key unwraps, even if the others cannot be had; a new key is wrapped only if all can be had.

use std::io;

use super::block::key_of;
use super::error::KeyError;
use super::file::{decrypt, encrypt};
use super::key::{Key, KeyId};
use super::source::KeySource;

fn name(id: KeyId) -> String {
    format!("keys/{id}")
}

/// Wraps a key under another.
pub fn wrap_key(key: &Key, wrapper: &Key) -> io::Result<Vec<u8>> {
    encrypt(wrapper, &name(key.id()), key.secret())
}

/// The key with this id, if `wrapped` is intact and was made with `wrapper`.
pub fn unwrap_key(id: KeyId, wrapped: &[u8], wrapper: &Key) -> Option<Key> {
    let secret = decrypt(wrapper, &name(id), wrapped).ok()?.try_into().ok()?;
    Some(Key::from_bytes(secret)).filter(|key| key.id() == id)
}

/// The wrapping keys that an operator has given. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WrappingKeys {
    keys: Vec<Key>,
    failures: Vec<KeyError>,
}

impl From<Vec<Key>> for WrappingKeys {
    fn from(mut keys: Vec<Key>) -> Self {
        keys.sort_by_key(Key::id);
        keys.dedup();
        Self { keys, failures: Vec::new() }
    }
}

impl WrappingKeys {
    /// Reads the files and runs the commands. Those that fail are remembered. It blocks.
    pub fn load(sources: &[KeySource]) -> Self {
        let (mut keys, mut failures) = (Vec::new(), Vec::new());
        for source in sources {
            match source.load() {
                Ok(key) => keys.push(key),
                Err(error) => failures.push(error),
            }
        }
        Self { failures, ..keys.into() }
    }

    /// Whether none was asked for.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.failures.is_empty()
    }

    /// The keys that could be had.
    pub fn available(&self) -> &[Key] {
        &self.keys
    }

    /// Why the others could not.
    pub fn failures(&self) -> &[KeyError] {
        &self.failures
    }

    /// The keys to wrap a new key under: at least one, and all that were asked for.
    pub fn all(&self) -> Result<&[Key], KeyError> {
        match self.failures.first() {
            Some(failure) => Err(failure.clone()),
            None if self.keys.is_empty() => Err(KeyError::Missing),
            None => Ok(&self.keys),
        }
    }

    /// The key with this id, from any of its wrapped forms.
    pub fn unlock(&self, id: KeyId, wrapped: &[impl AsRef<[u8]>]) -> Result<Key, KeyError> {
        let wrapped = || wrapped.iter().map(AsRef::as_ref);
        let opened = |wrapper| wrapped().find_map(|wrapped| unwrap_key(id, wrapped, wrapper));
        if let Some(key) = self.keys.iter().find_map(opened) {
            return Ok(key);
        }
        let given: Vec<KeyId> = self.all()?.iter().map(Key::id).collect();
        let mut needed: Vec<KeyId> = wrapped().filter_map(|wrapped| key_of(wrapped).ok()).collect();
        needed.retain(|id| !given.contains(id));
        needed.sort();
        needed.dedup();
        Err(if needed.is_empty() { KeyError::Damaged(id) } else { KeyError::Wrong { needed, given } })
    }
}
