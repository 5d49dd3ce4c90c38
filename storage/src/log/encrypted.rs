//! What a key changes in the log.
//!
//! Memory holds plain payloads. The committer encrypts them straight into the buffer that it writes, without the lock. So the CRC of
//! a ciphertext is known only then, and reaches the entry's slot when the batch is durable. Until then the entry is read from memory.
//!
//! Invariants: every length that the log tells its callers is that of the plain payload, and it tells them no CRC of a ciphertext; a
//! wrong key is found by the batch headers, and refused before anything is written.

use super::SegmentLog;
use super::group::{Form, Place, Slot};
use super::payloads::PayloadCipher;
use super::shared::{Shared, State};
use crate::cipher::Key;
use crate::format::{BatchHeader, Kind, Row};
use crate::types::{GroupId, LogRecord};

/// The entries of an encrypted batch, with their final slots.
pub(super) type EncryptedSlots = Vec<(GroupId, u64, Slot)>;

impl SegmentLog {
    /// The key with which the log was opened.
    pub fn key(&self) -> Option<&Key> {
        self.0.shared.cipher.as_ref().map(PayloadCipher::key)
    }
}

impl Shared {
    /// How this log stores entries.
    pub(super) fn form(&self) -> Form {
        if self.cipher.is_some() { Form::Encrypted } else { Form::Plain }
    }

    /// Reports an entry that is lost to tampering: its CRC is right, but it fails authentication.
    pub(super) fn report_tampering(&self, group: GroupId, index: u64) {
        if let Some(cipher) = &self.cipher {
            cipher.key().report_tampering(&format!("the log, group {group}, index {index}"));
        }
    }

    /// The CRC of a record's bytes on the disk. Call it without the lock.
    pub(super) fn stored_crc(&self, group: GroupId, record: &LogRecord) -> u32 {
        match &self.cipher {
            Some(cipher) => cipher.stored_crc(group, record),
            None => crc32fast::hash(&record.payload),
        }
    }
}

/// The slots for the rows of one kind in a batch that has been encrypted.
pub(super) fn slots<'a>(
    header: &'a BatchHeader,
    rows: &'a [Row],
    kind: Kind,
) -> impl Iterator<Item = (GroupId, u64, Slot)> + 'a {
    let slot = |row: &Row| Slot::of_row(header.segment, header.block, row, Form::Encrypted, Place::Disk);
    rows.iter().filter(move |row| row.kind == kind).map(move |row| (row.group, row.index, slot(row)))
}

impl State {
    /// Gives entries the CRCs of their ciphertexts, unless they were dropped or replaced since their batch was made.
    pub(super) fn set_crcs(&mut self, slots: &[(GroupId, u64, Slot)]) {
        for (group, index, slot) in slots.iter().copied() {
            if let Some(log) = self.groups.get_mut(&group)
                && log.slot(index).is_some_and(|held| Slot { crc: slot.crc, ..held } == slot)
            {
                log.place(index, slot);
            }
        }
    }
}
