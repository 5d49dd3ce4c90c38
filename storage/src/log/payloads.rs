//! The cipher for the payloads of entries and repairs: AES-256-GCM-SIV, with the tag behind the ciphertext.
//!
//! The nonce is the entry's group and index. A new leader may replace an entry, so a nonce can be used twice, which this mode
//! tolerates. The entry's term and tag are authenticated; its leader is not, because a repair may not know it.
//!
//! Invariant: one entry of one log always has the same ciphertext, so a repair matches the CRC of what it replaces.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::cipher::Key;
use crate::format::le::put;
use crate::format::{AUTH_TAG_BYTES, Encrypt, KeyCheck, Row};
use crate::types::{GroupId, LogRecord, StoreId};

/// The entry to which a ciphertext belongs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryId {
    pub(crate) group: GroupId,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) tag: u8,
}

impl EntryId {
    pub(crate) fn of(row: &Row) -> EntryId {
        EntryId { group: row.group, index: row.index, term: row.term, tag: row.tag }
    }

    fn nonce(self) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        put(&mut nonce, 0, &self.group.to_le_bytes());
        put(&mut nonce, 4, &self.index.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    fn aad(self) -> Aad<[u8; 9]> {
        let mut aad = [self.tag; 9];
        put(&mut aad, 0, &self.term.to_le_bytes());
        Aad::from(aad)
    }
}

/// The cipher of one log.
pub(crate) struct PayloadCipher {
    key: Key,
    aead: LessSafeKey,
    check: KeyCheck,
}

impl PayloadCipher {
    pub(crate) fn new(key: &Key, store: StoreId) -> PayloadCipher {
        let aead = UnboundKey::new(&AES_256_GCM_SIV, &key.derive("log payloads", &store.0));
        let aead = LessSafeKey::new(aead.expect("AES-256 takes 32 bytes"));
        let mut check = [0; 16];
        check.copy_from_slice(&key.derive("log key check", &store.0)[..16]);
        PayloadCipher { key: key.clone(), aead, check: KeyCheck(check) }
    }

    /// The key from which it is derived.
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Encrypts a payload into `stored`, which is [`AUTH_TAG_BYTES`] longer.
    fn encrypt_entry(&self, id: EntryId, plain: &[u8], stored: &mut [u8]) {
        let (text, tag) = stored.split_at_mut(plain.len());
        let done = self.aead.seal_out_of_place_scatter(id.nonce(), id.aad(), plain, text, &[], tag);
        assert!(done.is_ok(), "{id:?}: {} bytes do not fit their place", plain.len());
    }

    /// Decrypts a payload in place, and leaves the tag behind it. False: it is not what this log has written for this entry.
    #[must_use]
    pub(crate) fn decrypt(&self, id: EntryId, stored: &mut [u8]) -> bool {
        self.aead.open_in_place(id.nonce(), id.aad(), stored).is_ok()
    }

    /// The CRC that a record's row has in this log.
    pub(crate) fn stored_crc(&self, group: GroupId, record: &LogRecord) -> u32 {
        let id = EntryId { group, index: record.index, term: record.term, tag: record.tag };
        let mut stored = vec![0; record.payload.len() + AUTH_TAG_BYTES];
        self.encrypt_entry(id, &record.payload, &mut stored);
        crc32fast::hash(&stored)
    }
}

impl Encrypt for PayloadCipher {
    fn check(&self) -> KeyCheck {
        self.check
    }

    fn encrypt(&self, row: &Row, plain: &[u8], stored: &mut [u8]) {
        self.encrypt_entry(EntryId::of(row), plain, stored);
    }
}
