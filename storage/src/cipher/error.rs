//! Why encrypted bytes could not be read, and why a key could not be had.

use std::io;

use super::key::KeyId;

/// What is wrong with encrypted bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CipherError {
    /// A block's checksum is wrong, or the bytes are not encrypted at all.
    #[error("the encrypted block {block} is damaged")]
    Damaged {
        /// Its number.
        block: u64,
    },
    /// A block's checksum is right and its tag is wrong: it was altered, or belongs to another place or name.
    #[error(
        "the encrypted block {block} shows tampering: its checksum is right, but it was not written there"
    )]
    Tampered {
        /// Its number.
        block: u64,
    },
    /// The end is missing.
    #[error("the encrypted file is cut short")]
    Truncated,
    /// The bytes are intact, and encrypted with another key.
    #[error("it is encrypted with another key, {0}")]
    OtherKey(KeyId),
}

impl CipherError {
    /// The one that an error of a reader carries, if any.
    pub fn within(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl From<CipherError> for io::Error {
    fn from(error: CipherError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Why there is no key to work with. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// No wrapping key was given.
    #[error("a key is needed: give --key-file or --key-command")]
    Missing,
    /// A file or command gave no key.
    #[error("{from} gives no key: {why}")]
    Unavailable {
        /// The file or command.
        from: String,
        /// What went wrong.
        why: String,
    },
    /// None of the given keys wraps the key.
    #[error("wrong key: the data needs the key {}, and was given {}", list(.needed, " or "), list(.given, " and "))]
    Wrong {
        /// The wrapping keys that would do.
        needed: Vec<KeyId>,
        /// Those that were given.
        given: Vec<KeyId>,
    },
    /// The wrapped key is missing or damaged, whatever key is given.
    #[error("the wrapped key {0} is damaged or missing")]
    Damaged(KeyId),
}

fn list(ids: &[KeyId], between: &str) -> String {
    ids.iter().map(KeyId::to_string).collect::<Vec<_>>().join(between)
}
