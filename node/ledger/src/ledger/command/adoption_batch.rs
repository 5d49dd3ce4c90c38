//! The stored forms of an adoption: a batch of older entries in the log, and how far a journal has got. `adoption.rs` applies them.

use tercet_proto::canonical::{CanonicalError, Reader};

use crate::ledger::storage::store::{self, LedgerError};
use crate::payment::Name;

/// How far the older entries of a journal are adopted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Adoption {
    /// The seq with which the last batch has ended.
    pub through: u64,
    /// The journal's head when the first batch was applied.
    pub until: u64,
}

impl Adoption {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.through, self.until].map(u64::to_le_bytes).concat()
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "adoption", |reader| {
            Ok(Self { through: reader.u64("")?, until: reader.u64("")? })
        })
    }
}

/// A booked entry in a batch. A content has no payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoptee {
    /// Its sequence number.
    pub seq: u64,
    /// Its [`EntryView::content`].
    pub content: Vec<u8>,
    /// That of the hold that it posts, or of the entry that it returns. Of a [mark](crate::left_out): its payload. Empty: none.
    pub target: Vec<u8>,
    /// The name of a return of a POST.
    pub held_name: Option<Name>,
}

/// The entries with references among some seqs of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptionBatch {
    /// The journal's name.
    pub journal: String,
    /// The seq with which the batch before it has ended. 0: there is none.
    pub after: u64,
    /// The seq with which this one ends.
    pub through: u64,
    /// By seq.
    pub entries: Vec<Adoptee>,
}

impl AdoptionBatch {
    /// Writes what follows the journal's name.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend([self.after, self.through].map(u64::to_le_bytes).as_flattened());
        for Adoptee { seq, content, target, held_name } in &self.entries {
            out.extend(seq.to_le_bytes());
            out.extend(held_name.unwrap_or_default());
            for bytes in [content, target] {
                out.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
                out.extend_from_slice(bytes);
            }
        }
    }

    pub(crate) fn read(journal: &str, reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        const WHAT: &str = "adopted entry";
        let (after, through, mut entries) = (reader.u64(WHAT)?, reader.u64(WHAT)?, Vec::new());
        while !reader.is_empty() {
            let (seq, name): (_, Name) = (reader.u64(WHAT)?, reader.array(WHAT)?);
            let mut content = || {
                let length = reader.u32(WHAT)?;
                reader.bytes(length as usize, WHAT).map(<[u8]>::to_vec)
            };
            let held_name = Some(name).filter(|name| *name != Name::default());
            entries.push(Adoptee { seq, content: content()?, target: content()?, held_name });
        }
        Ok(Self { journal: journal.to_owned(), after, through, entries })
    }
}
