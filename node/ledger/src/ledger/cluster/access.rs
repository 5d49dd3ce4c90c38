//! The access table, as operators have written it. The log keeps its text; [`crate::access`] gives it a meaning.
//!
//! Invariants: applying a command never interprets the text, so that every version makes the same state of it; a table is replaced only
//! if its proposer knew the one before.

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use super::regime::{put_text, read_text};

/// The access table in the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessText {
    /// The log index of the command that has set it. 0: there has never been one.
    pub version: u64,
    /// Its text.
    pub toml: String,
}

impl AccessText {
    /// Replaces the table.
    ///
    /// # Errors
    /// ACCESS_REFUSED: it was replaced meanwhile.
    pub(crate) fn set(&mut self, version: u64, follows: u64, toml: String) -> Result<(), Refusal> {
        if self.version != follows {
            let known = self.version;
            let why = format!("it was changed meanwhile (version {known}, not {follows}): look at it again");
            return Err(Refusal::new(Reason::AccessRefused, "follows", why));
        }
        *self = Self { version, toml };
        Ok(())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = self.version.to_le_bytes().to_vec();
        put_text(&mut value, &self.toml);
        value
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(value);
        Ok(Self { version: reader.u64("version")?, toml: read_text(&mut reader)? })
    }
}
