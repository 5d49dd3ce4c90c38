//! Writes an ordinary stored entry without descriptors.
//!
//! Invariant: the text is that of the generic writer, byte for byte. None means "ask the generic writer": it gets refusals, bodies, what
//! only a look-up tells, and values of enums that this build does not know.

use std::io::Write;

use super::receipt::Writer;
use crate::v1::entry::Kind;
use crate::v1::link::Relation;
use crate::v1::posting::Side;
use crate::v1::{Entry, Link, Posting, References, StoredEntry};

/// Enough for a payment without its payload.
const USUAL_BYTES: usize = 768;

pub(super) fn write(stored: &StoredEntry) -> Option<String> {
    let StoredEntry {
        seq,
        entry: Some(entry),
        recorded_at_us,
        entry_hash,
        chain_hash,
        session,
        refused: None,
        author,
        content_hash,
        accounting_date,
        undone: None,
        fate: None,
    } = stored
    else {
        return None;
    };
    let mut out = Writer(Vec::with_capacity(USUAL_BYTES + entry.payload.len() * 4 / 3));
    out.0.push(b'{');
    if *seq != 0 {
        write!(out.field("seq"), "\"{seq}\"").ok()?;
    }
    write_entry(&mut out, entry)?;
    if *recorded_at_us != 0 {
        write!(out.field("recordedAtUs"), "\"{recorded_at_us}\"").ok()?;
    }
    out.bytes("entryHash", entry_hash);
    out.bytes("chainHash", chain_hash);
    if *session != 0 {
        write!(out.field("session"), "{session}").ok()?;
    }
    out.string("author", author)?;
    out.bytes("contentHash", content_hash);
    out.string("accountingDate", accounting_date)?;
    out.0.push(b'}');
    String::from_utf8(out.0).ok()
}

fn write_entry(out: &mut Writer, entry: &Entry) -> Option<()> {
    let Entry { key, kind, business_date, postings, references, payload, link, expires_on, body: None } =
        entry
    else {
        return None;
    };
    out.field("entry").push(b'{');
    out.string("key", key)?;
    if *kind != 0 {
        out.string("kind", Kind::try_from(*kind).ok()?.as_str_name())?;
    }
    out.string("businessDate", business_date)?;
    if !postings.is_empty() {
        out.field("postings");
        for (at, Posting { account, side, amount, currency }) in postings.iter().enumerate() {
            out.0.extend_from_slice(if at == 0 { b"[{" } else { b",{" });
            out.string("account", account)?;
            if *side != 0 {
                out.string("side", Side::try_from(*side).ok()?.as_str_name())?;
            }
            if *amount != 0 {
                write!(out.field("amount"), "\"{amount}\"").ok()?;
            }
            out.string("currency", currency)?;
            out.0.push(b'}');
        }
        out.0.push(b']');
    }
    if let Some(references) = references {
        let References {
            message_id,
            instruction_id,
            end_to_end_id,
            transaction_id,
            clearing_system_reference,
            uetr,
        } = references;
        out.field("references").push(b'{');
        out.string("messageId", message_id)?;
        out.string("instructionId", instruction_id)?;
        out.string("endToEndId", end_to_end_id)?;
        out.string("transactionId", transaction_id)?;
        out.string("clearingSystemReference", clearing_system_reference)?;
        out.string("uetr", uetr)?;
        out.0.push(b'}');
    }
    out.bytes("payload", payload);
    if let Some(Link { relation, key, content_hash }) = link.as_deref() {
        out.field("link").push(b'{');
        if *relation != 0 {
            out.string("relation", Relation::try_from(*relation).ok()?.as_str_name())?;
        }
        out.string("key", key)?;
        out.bytes("contentHash", content_hash);
        out.0.push(b'}');
    }
    out.string("expiresOn", expires_on)?;
    out.0.push(b'}');
    Some(())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::super::receipt::tests::{hash, text};
    use super::*;
    use crate::json::{STORED_ENTRY, stored_entry_to_json, to_json};
    use crate::v1::entry::Body;

    #[test]
    fn entries_are_written_as_by_the_generic_writer() {
        let (random, mut direct) = (&mut StdRng::seed_from_u64(1), 0);
        for _ in 0..1_000 {
            let posting = |random: &mut StdRng| Posting {
                account: text(random),
                side: if random.random_bool(0.05) { 9 } else { random.random_range(0..3) },
                amount: [0, 1, i64::MAX, i64::MIN][random.random_range(0..4)],
                currency: text(random),
            };
            let references = References {
                message_id: text(random),
                instruction_id: text(random),
                end_to_end_id: text(random),
                transaction_id: text(random),
                clearing_system_reference: text(random),
                uetr: text(random),
            };
            let link =
                Link { relation: random.random_range(0..6), key: text(random), content_hash: hash(random) };
            let entry = Entry {
                key: text(random),
                kind: random.random_range(0..16),
                business_date: text(random),
                postings: (0..random.random_range(0..4)).map(|_| posting(random)).collect(),
                references: [None, Some(References::default()), Some(references)][random.random_range(0..3)]
                    .clone(),
                payload: hash(random),
                link: random.random_bool(0.5).then(|| link.into()),
                expires_on: text(random),
                body: random.random_bool(0.05).then(|| Body::Cutoff(Default::default())),
            };
            let stored = StoredEntry {
                seq: [0, 7, u64::MAX][random.random_range(0..3)],
                entry: random.random_bool(0.95).then_some(entry),
                recorded_at_us: [0, i64::MIN, 1_767_571_200_000_000][random.random_range(0..3)],
                entry_hash: hash(random),
                chain_hash: hash(random),
                session: [0, 1, u32::MAX][random.random_range(0..3)],
                refused: random.random_bool(0.05).then(Default::default),
                author: text(random),
                content_hash: hash(random),
                accounting_date: text(random),
                undone: random.random_bool(0.05).then(Default::default),
                fate: random.random_bool(0.05).then(Default::default),
            };
            assert_eq!(stored_entry_to_json(&stored), to_json(&stored, STORED_ENTRY));
            direct += u32::from(write(&stored).is_some());
        }
        assert!(direct > 400, "{direct} were written directly");
    }
}
