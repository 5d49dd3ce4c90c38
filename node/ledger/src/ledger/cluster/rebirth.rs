//! The command with which a log that was restored from a backup becomes the log of a new cluster.
//!
//! Invariant: it ends everything that the former cluster has said about itself, and changes no journal.
//!
//! ```text
//! cluster id 16 bytes, access table present u8, then text16; journals u32 count, each: name text8, group u32; topology
//! index value, tag I: the log index of the group's newest rebirth u64
//! ```

use tercet_proto::canonical::{CanonicalError, Reader, check_journal_name};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Agreed;

use super::regime::{put_text, read_text};
use crate::ledger::storage::store::put_short;

/// The facts of the new cluster. Groups other than 0 only forget their epochs, policies and regime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebirth {
    /// Its id.
    pub cluster_id: [u8; 16],
    /// Its topology.
    pub topology: Agreed,
    /// Its access table. None: it has none.
    pub access: Option<String>,
    /// The journals whose group is unknown to group 0, because that was cut earlier than the group which holds them.
    pub journals: Vec<(String, u32)>,
}

impl Rebirth {
    /// The bytes before the topology.
    pub(crate) fn encode_head(&self) -> Result<Vec<u8>, Refusal> {
        let too_large = |field| Refusal::new(Reason::RequestTooLarge, field, "it is too large for the log");
        let mut out = self.cluster_id.to_vec();
        out.push(u8::from(self.access.is_some()));
        if let Some(toml) = &self.access {
            u16::try_from(toml.len()).map_err(|_| too_large("access"))?;
            put_text(&mut out, toml);
        }
        let count = u32::try_from(self.journals.len()).map_err(|_| too_large("journals"))?;
        out.extend_from_slice(&count.to_le_bytes());
        for (name, group) in &self.journals {
            check_journal_name(name, "journals")?;
            put_short(&mut out, name);
            out.extend_from_slice(&group.to_le_bytes());
        }
        Ok(out)
    }

    pub(crate) fn read(mut reader: Reader<'_>) -> Result<Self, CanonicalError> {
        let cluster_id = reader.array("cluster id")?;
        let access = match reader.u8("access table")? {
            0 => None,
            1 => Some(read_text(&mut reader)?),
            _ => return Err(CanonicalError::Invalid { what: "access table" }),
        };
        let mut journals = Vec::new();
        for _ in 0..reader.u32("journals")? {
            let name = reader.short_text("journal name")?;
            check_journal_name(name, "").map_err(|_| CanonicalError::Invalid { what: "journal name" })?;
            journals.push((name.to_owned(), reader.u32("group")?));
        }
        Ok(Self { cluster_id, topology: Agreed::decode(reader.rest())?, access, journals })
    }
}
