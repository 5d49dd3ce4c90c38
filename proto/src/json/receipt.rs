//! Writes an ordinary receipt without descriptors.
//!
//! Invariant: the text is that of the generic writer, byte for byte. None means "ask the generic writer": it gets refusals, and classes
//! that this build does not know.

use std::io::Write;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::v1::{Attestation, DurabilityClass, Receipt};

/// Enough for a receipt whose key is a UUID.
const USUAL_BYTES: usize = 512;

pub(super) fn write(receipt: &Receipt) -> Option<String> {
    let Receipt {
        journal,
        seq,
        key,
        entry_hash,
        chain_hash,
        recorded_at_us,
        replayed,
        attestation,
        accounting_date,
        session,
        refused: None,
        content_hash,
    } = receipt
    else {
        return None;
    };
    let mut out = Writer(Vec::with_capacity(USUAL_BYTES));
    out.0.push(b'{');
    out.string("journal", journal)?;
    if *seq != 0 {
        write!(out.field("seq"), "\"{seq}\"").ok()?;
    }
    out.string("key", key)?;
    out.bytes("entryHash", entry_hash);
    out.bytes("chainHash", chain_hash);
    if *recorded_at_us != 0 {
        write!(out.field("recordedAtUs"), "\"{recorded_at_us}\"").ok()?;
    }
    out.flag("replayed", *replayed);
    if let Some(Attestation { zones, durability_class, degraded, inherited, alone }) = attestation {
        out.field("attestation").push(b'{');
        if !zones.is_empty() {
            serde_json::to_writer(out.field("zones"), zones).ok()?;
        }
        if *durability_class != 0 {
            out.string("durabilityClass", DurabilityClass::try_from(*durability_class).ok()?.as_str_name())?;
        }
        out.flag("degraded", *degraded);
        out.flag("inherited", *inherited);
        out.flag("alone", *alone);
        out.0.push(b'}');
    }
    out.string("accountingDate", accounting_date)?;
    if *session != 0 {
        write!(out.field("session"), "{session}").ok()?;
    }
    out.bytes("contentHash", content_hash);
    out.0.push(b'}');
    String::from_utf8(out.0).ok()
}

/// Adds fields to an open object, unless they have their default value.
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    /// Writes a name, and returns the place for its value.
    #[inline]
    pub(super) fn field(&mut self, name: &str) -> &mut Vec<u8> {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
        &mut self.0
    }

    pub(super) fn string(&mut self, name: &str, text: &str) -> Option<()> {
        if text.is_empty() { Some(()) } else { serde_json::to_writer(self.field(name), text).ok() }
    }

    pub(super) fn bytes(&mut self, name: &str, bytes: &[u8]) {
        if !bytes.is_empty() {
            let out = self.field(name);
            out.push(b'"');
            let start = out.len();
            out.resize(start + 4 * bytes.len().div_ceil(3), 0);
            // It fails only for lack of room.
            let _ = BASE64_STANDARD.encode_slice(bytes, &mut out[start..]);
            out.push(b'"');
        }
    }

    fn flag(&mut self, name: &str, is_set: bool) {
        if is_set {
            self.field(name).extend_from_slice(b"true");
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::json::{RECEIPT, receipt_to_json, to_json};
    use crate::v1::Refusal;

    pub(in crate::json) fn text(random: &mut StdRng) -> String {
        ["", "a", "2026-01-05", "工商\u{200b}\u{7f}", "\"\\/\n\u{1}{"][random.random_range(0..5)].to_owned()
    }

    pub(in crate::json) fn hash(random: &mut StdRng) -> Bytes {
        let length = [0, 1, 2, 3, 32, 32][random.random_range(0..6)];
        (0..length).map(|_| random.random::<u8>()).collect()
    }

    #[test]
    fn receipts_are_written_as_by_the_generic_writer() {
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let attestation = Attestation {
                zones: (0..random.random_range(0..3)).map(|_| text(random)).collect(),
                durability_class: random.random_range(0..4),
                degraded: random.random(),
                inherited: random.random(),
                alone: random.random(),
            };
            let receipt = Receipt {
                journal: text(random),
                seq: [0, 7, u64::MAX][random.random_range(0..3)],
                key: text(random),
                entry_hash: hash(random),
                chain_hash: hash(random),
                recorded_at_us: [0, i64::MIN, 1_767_571_200_000_000][random.random_range(0..3)],
                replayed: random.random(),
                attestation: random.random_bool(0.8).then_some(attestation),
                accounting_date: text(random),
                session: [0, 1, u32::MAX][random.random_range(0..3)],
                refused: random.random_bool(0.1).then(Refusal::default),
                content_hash: hash(random),
            };
            assert_eq!(receipt_to_json(&receipt), to_json(&receipt, RECEIPT));
            let is_known = receipt.attestation.as_ref().is_none_or(|placed| placed.durability_class < 3);
            assert_eq!(write(&receipt).is_some(), is_known && receipt.refused.is_none(), "{receipt:?}");
        }
    }
}
