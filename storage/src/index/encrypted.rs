//! Encrypts the rows of an index, and shows them to callers as the same sorted map.
//!
//! A key begins with numbers that stay readable ([`clear_bytes`]). What follows them is a *name*, such as an account. A name is
//! replaced by a keyed hash, and moves into the encrypted value. The rows with names behind the same numbers form a *bucket*. Buckets
//! keep their order, and only the rows within one lose it. So a scan reads a whole bucket into memory and sorts it.
//!
//! Invariants: every operation answers as a plain index would, for any keys; a value that was changed or moved to another key is
//! damage, and is never returned; an index is opened only with the key that its note names.

use std::hash::Hasher as _;
use std::io;
use std::ops::Range;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use siphasher::sip128::{Hasher128 as _, SipHasher24};

use super::faults::not_opened;
use super::{IndexError, SortedChanges, Store};
use crate::cipher::Key;
use crate::files;
use crate::format::AUTH_TAG_BYTES;

/// The note that names the index's key. Sled ignores it.
const NOTE: &str = "encrypted";
/// The bytes of a hash, in a stored key and in the note.
const HASH_BYTES: usize = 16;
/// The bytes of a name's length, in a value.
const LENGTH_BYTES: usize = 4;

/// How many first bytes of a key stay readable: group, tag, and the numbers that the ledger puts behind this tag. Whatever a tag
/// that is not listed has behind it counts as a name.
fn clear_bytes(key: &[u8]) -> usize {
    let numbers = match key.get(4) {
        Some(b'Y') => 2,
        Some(b'A' | b'B' | b'J' | b'O') => 4,
        Some(b'E' | b'K' | b'R' | b'S' | b'U') => 8,
        Some(b'b') => 9,
        Some(b'D' | b'F' | b'H' | b'P' | b'V' | b'W' | b'Z') => 12,
        Some(b'T') => 16,
        _ => 0,
    };
    key.len().min(5 + numbers)
}

/// The readable part of a plain or a stored key.
fn clear(key: &[u8]) -> &[u8] {
    &key[..clear_bytes(key)]
}

fn has_name(key: &[u8]) -> bool {
    clear_bytes(key) < key.len()
}

/// The cipher of one index.
pub(super) struct RowCipher {
    key: Key,
    aead: LessSafeKey,
    hasher: SipHasher24,
    check: [u8; HASH_BYTES],
}

/// The decrypted rows of a bucket, in one allocation: a bucket may have millions.
#[derive(Default)]
struct Bucket {
    clear: Vec<u8>,
    bytes: Vec<u8>,
    /// Where each row's name lies, and where the value behind it ends.
    rows: Vec<(Range<usize>, usize)>,
}

impl Bucket {
    fn push(&mut self, name: &[u8], value: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(name);
        self.bytes.extend_from_slice(value);
        self.rows.push((start..start + name.len(), self.bytes.len()));
    }

    /// Passes the rows to `each` in order, until it returns false, and forgets them.
    fn drain(&mut self, each: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> bool {
        let (bytes, key, clear) = (&self.bytes, &mut self.clear.clone(), self.clear.len());
        self.rows.sort_unstable_by(|(one, _), (two, _)| bytes[one.clone()].cmp(&bytes[two.clone()]));
        let goes_on = self.rows.drain(..).all(|(name, end)| {
            key.truncate(clear);
            key.extend_from_slice(&bytes[name.clone()]);
            each(key, &bytes[name.end..end])
        });
        self.bytes.clear();
        goes_on
    }
}

impl RowCipher {
    pub(super) fn new(key: &Key) -> RowCipher {
        let half = |purpose| {
            let mut half = [0; HASH_BYTES];
            half.copy_from_slice(&key.derive(purpose, &[])[..HASH_BYTES]);
            half
        };
        let aead = UnboundKey::new(&AES_256_GCM_SIV, &key.derive("index values", &[]));
        RowCipher {
            key: key.clone(),
            aead: LessSafeKey::new(aead.expect("AES-256 takes 32 bytes")),
            hasher: SipHasher24::new_with_key(&half("index names")),
            check: half("index key check"),
        }
    }

    fn hash(&self, bytes: &[u8]) -> [u8; HASH_BYTES] {
        let mut hasher = self.hasher;
        hasher.write(bytes);
        hasher.finish128().as_bytes()
    }

    fn stored_key(&self, key: &[u8]) -> Vec<u8> {
        if has_name(key) { [clear(key), &self.hash(key)].concat() } else { key.to_vec() }
    }

    /// Each row has a nonce of its own, which all of its values use. The mode tolerates that.
    fn nonce(&self, stored_key: &[u8]) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&self.hash(stored_key)[..NONCE_LEN]);
        Nonce::assume_unique_for_key(nonce)
    }

    fn encrypt(&self, key: &[u8], stored_key: &[u8], value: &[u8]) -> Result<Vec<u8>, IndexError> {
        let too_long = || IndexError::Io { operation: "encrypt", message: "a row is too long".to_owned() };
        let name = &key[clear_bytes(key)..];
        let mut stored = Vec::with_capacity(LENGTH_BYTES + name.len() + value.len() + AUTH_TAG_BYTES);
        stored.extend_from_slice(&u32::try_from(name.len()).map_err(|_| too_long())?.to_le_bytes());
        stored.extend_from_slice(name);
        stored.extend_from_slice(value);
        let done =
            self.aead.seal_in_place_append_tag(self.nonce(stored_key), Aad::from(stored_key), &mut stored);
        done.map(|()| stored).map_err(|_| too_long())
    }

    /// Decrypts a value in place. Returns the row's name and its plain value.
    fn decrypt<'a>(
        &self,
        store: &Store,
        stored_key: &[u8],
        stored: &'a mut [u8],
    ) -> Result<(&'a [u8], &'a [u8]), IndexError> {
        let plain = self.aead.open_in_place(self.nonce(stored_key), Aad::from(stored_key), stored).ok();
        let parts = plain.and_then(|plain| {
            let (length, rest) = <[u8]>::split_first_chunk::<LENGTH_BYTES>(plain)?;
            rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        });
        parts.ok_or_else(|| {
            self.key.report_tampering("the index");
            let message = "tampering: a row has a right CRC, but fails authentication".to_owned();
            let error = IndexError::Damaged { operation: "decrypt", message };
            if let Store::Sled(store) = store {
                store.give_up(&mut store.handle(), &error);
            }
            error
        })
    }

    /// See [`super::Index::get`].
    pub(super) fn get(&self, store: &Store, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        let stored_key = self.stored_key(key);
        let Some(mut stored) = store.get(&stored_key)? else { return Ok(None) };
        let (name, value) = self.decrypt(store, &stored_key, &mut stored)?;
        Ok(key.ends_with(name).then(|| value.to_vec()))
    }

    /// See [`super::Index::scan_from`].
    pub(super) fn scan_from(
        &self,
        store: &Store,
        prefix: &[u8],
        from: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        let mut each = |key: &[u8], value: &[u8]| key < from || !key.starts_with(prefix) || each(key, value);
        let (mut bucket, mut plain) = (Bucket::default(), Vec::new());
        let mut visit = |stored_key: &[u8], stored: &[u8]| -> Result<bool, IndexError> {
            if clear(stored_key) != bucket.clear {
                if !bucket.drain(&mut each) {
                    return Ok(false);
                }
                clear(stored_key).clone_into(&mut bucket.clear);
            }
            stored.clone_into(&mut plain);
            let (name, value) = self.decrypt(store, stored_key, &mut plain)?;
            if name.is_empty() {
                return Ok(each(stored_key, value));
            }
            bucket.push(name, value);
            Ok(true)
        };
        let mut goes_on = Ok(true);
        store.scan_from(clear(prefix), clear(from), &mut |stored_key, stored| {
            goes_on = visit(stored_key, stored);
            matches!(goes_on, Ok(true))
        })?;
        if goes_on? {
            bucket.drain(&mut each);
        }
        Ok(())
    }

    /// See [`super::Index::commit`].
    pub(super) fn commit(&self, store: &Store, changes: SortedChanges) -> Result<(), IndexError> {
        let mut stored = Vec::with_capacity(changes.len());
        for (key, value) in changes {
            let stored_key = self.stored_key(&key);
            let value = value.map(|value| self.encrypt(&key, &stored_key, &value)).transpose()?;
            stored.push((stored_key, value));
        }
        stored.sort_unstable_by(|(one, _), (two, _)| one.cmp(two));
        store.commit(stored)
    }
}

/// Checks that the index in a directory has this cipher, or none. A new index gets its note, before sled creates any file.
pub(super) fn claim(dir: &Path, cipher: Option<&RowCipher>) -> Result<(), IndexError> {
    let (path, operation) = (dir.join(NOTE), "open");
    let refused = |why: &str| Err(IndexError::Io { operation, message: format!("{}: {why}", dir.display()) });
    let damaged = |why: &str| Err(IndexError::Damaged { operation, message: why.to_owned() });
    let Some(cipher) = cipher else {
        return if path.exists() { refused("the index is encrypted, and no key is given") } else { Ok(()) };
    };
    let note_of = |check: &[u8]| [check, &crc32fast::hash(check).to_le_bytes()].concat();
    let failed = |error: io::Error| not_opened(dir, &error);
    match files::read(&path) {
        Ok(note) if note == note_of(&cipher.check) => Ok(()),
        Ok(note) if note.get(..HASH_BYTES).is_some_and(|check| note == note_of(check)) => {
            refused("the index is encrypted with another key")
        }
        Ok(_) => damaged("the note that names its key is damaged"),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        Err(_) if dir.join("slabs").exists() => damaged("it has no note that names its key"),
        Err(_) => {
            files::make_dir(dir).map_err(failed)?;
            files::replace(&path, &dir.join(format!("{NOTE}.new")), &note_of(&cipher.check)).map_err(failed)
        }
    }
}

#[cfg(test)]
mod tests;
