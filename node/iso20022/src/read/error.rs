//! Why a whole file is refused, and the limits of a file.

use std::{fmt, io};

use crate::text::Undecodable;

/// The largest file, in bytes.
pub const MAX_FILE_BYTES: u64 = 256 << 20;
/// The deepest nesting of elements.
pub const MAX_DEPTH: usize = 64;
/// The most attributes of one element.
pub const MAX_ATTRIBUTES: usize = 64;
/// The longest text, attribute value or name, in bytes of UTF-8.
pub const MAX_TEXT_BYTES: usize = 1 << 20;

/// A file of which nothing is used. Its reason code is FF01. Shown, it names the line, but not the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    /// The line, from 1. None: the cause lies in no line.
    pub line: Option<u32>,
    /// What is wrong.
    pub cause: Cause,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.cause),
            None => self.cause.fmt(f),
        }
    }
}

impl std::error::Error for FileError {}

impl From<Cause> for FileError {
    fn from(cause: Cause) -> Self {
        Self { line: None, cause }
    }
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

/// What is wrong with a file. Text from the file is quoted already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The system cannot read it.
    #[error("the file cannot be read: {0}")]
    Io(String),
    /// More than [`MAX_FILE_BYTES`].
    #[error("the file is larger than the limit of 256 MiB; split it")]
    TooLarge,
    /// More than [`MAX_DEPTH`].
    #[error("elements are nested deeper than the limit of a depth of 64")]
    TooDeep,
    /// More than [`MAX_ATTRIBUTES`].
    #[error("an element has more than the limit of 64 attributes")]
    TooManyAttributes,
    /// More than [`MAX_TEXT_BYTES`].
    #[error("a text is longer than the limit of 1 MiB")]
    TextTooLong,
    /// So many empty messages, statements or transactions that they would need far more memory than the file.
    #[error("the file has too many messages, statements or transactions with hardly any content")]
    TooManyParts,
    /// A document type declaration.
    #[error("a DOCTYPE is not allowed")]
    Doctype,
    /// An entity other than XML's five.
    #[error("the entity {0} is unknown; an ampersand is written &amp;")]
    UnknownEntity(String),
    /// The declaration names an encoding that is not read.
    #[error("the encoding {0} is not supported; save the file as UTF-8")]
    UnknownEncoding(String),
    /// A byte that is not of the named encoding.
    #[error(transparent)]
    Undecodable(Undecodable),
    /// It is not well-formed.
    #[error("the XML is not well-formed: {0}")]
    Malformed(String),
    /// It ends inside an element.
    #[error("the file ends before its XML is complete")]
    Incomplete,
    /// It is XML, but has none of the messages. The text says what it has.
    #[error("the file has no pacs.008, pacs.009, pacs.004, pacs.002, camt.053 or camt.054: {0}")]
    NoMessage(String),
}
