//! Reads ISO 20022 messages from XML files: [`decode`] makes text of the bytes, [`scan`] checks its form and limits, [`layout`] knows
//! which elements matter, [`collect`] gathers their values, and [`envelope`] reads what lies around the messages.
//!
//! Invariants: nothing panics, whatever the bytes are. A file is read whole or refused whole. Time and memory grow with its size only.

mod collect;
mod decode;
mod envelope;
mod error;
mod layout;
mod scan;
pub mod statement;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::Arc;

pub use decode::is_also_utf8;
pub use error::{Cause, FileError, MAX_ATTRIBUTES, MAX_DEPTH, MAX_FILE_BYTES, MAX_TEXT_BYTES};

use crate::message::{Message, OtherMessage};
use crate::text::Encoding;

/// The first part of a file, which [`load`] checks before it reads the rest of a large one.
const HEAD_BYTES: u64 = 4 << 20;
/// From this size on, that is worth reading the first part twice.
const LARGE_FILE_BYTES: u64 = 32 << 20;

/// What a file is, by its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// XML in any encoding, perhaps behind a CNAPS2 block.
    Xml,
    /// A workbook.
    Xlsx,
    /// Another zip file.
    Zip,
    /// Anything else, which may be CSV.
    Text,
}

impl Form {
    /// The form of a whole file.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        if decode::begins_as_xml(bytes) && crate::table::markup(bytes).is_none() {
            return Self::Xml;
        }
        if ![b"PK\x03\x04", b"PK\x05\x06", b"PK\x07\x08"].iter().any(|magic| bytes.starts_with(*magic)) {
            return Self::Text;
        }
        let is_workbook =
            |name: &str| name.to_ascii_lowercase().replace('\\', "/").starts_with("xl/workbook");
        match zip::ZipArchive::new(Cursor::new(bytes)) {
            Ok(archive) if archive.file_names().flatten().any(|name| is_workbook(&name)) => Self::Xlsx,
            _ => Self::Zip,
        }
    }
}

/// The bytes of a file of any form.
///
/// # Errors
/// The file cannot be read or is too large, or it is large XML that is past a limit in its first part. The rest is not read then.
pub fn load(path: &Path) -> Result<Vec<u8>, FileError> {
    let failed = |error: io::Error| FileError::from(Cause::Io(error.to_string()));
    if !path.is_file() {
        return tercet_base::input::read(path, MAX_FILE_BYTES).map_err(failed);
    }
    let mut file = File::open(path).map_err(failed)?;
    let size = file.metadata().map_err(failed)?.len();
    if size > MAX_FILE_BYTES {
        return Err(Cause::TooLarge.into());
    }
    let mut bytes = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
    if size >= LARGE_FILE_BYTES {
        file.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes).map_err(failed)?;
        check_head(&bytes)?;
    }
    // A file may grow.
    file.take(MAX_FILE_BYTES + 1 - bytes.len() as u64).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Cause::TooLarge.into());
    }
    Ok(bytes)
}

/// Refuses the first part of a file for what no continuation can mend.
fn check_head(head: &[u8]) -> Result<(), FileError> {
    if Form::of(head) != Form::Xml {
        return Ok(());
    }
    let text = Arc::new(decode::normalize(decode::head(head, head.len()).into_owned().into_bytes())?);
    match scan::scan(&text) {
        Err(
            error @ FileError {
                cause: Cause::Doctype | Cause::TooDeep | Cause::TooManyAttributes | Cause::TextTooLong,
                ..
            },
        ) => Err(error),
        _ => Ok(()),
    }
}

/// The messages of an XML file: at least one. It takes the bytes, because they become the text that the messages share.
///
/// # Errors
/// See [`Cause`].
pub fn read_xml(bytes: Vec<u8>) -> Result<Vec<Message>, FileError> {
    read_xml_in(bytes, None)
}

/// Like [`read_xml`], with the encoding of a file that states none.
///
/// # Errors
/// See [`Cause`].
pub fn read_xml_in(bytes: Vec<u8>, encoding: Option<Encoding>) -> Result<Vec<Message>, FileError> {
    let Contents { messages, found, .. } = contents(bytes, encoding)?;
    if messages.is_empty() { Err(Cause::NoMessage(found).into()) } else { Ok(messages) }
}

/// Like [`read_xml_in`], with the file's other documents. A report among those will do instead of a message.
///
/// # Errors
/// See [`Cause`].
pub fn read_contents(
    bytes: Vec<u8>,
    encoding: Option<Encoding>,
) -> Result<(Vec<Message>, Vec<OtherMessage>), FileError> {
    let Contents { messages, others, found } = contents(bytes, encoding)?;
    if messages.is_empty() && !others.iter().any(|other| other.is_report) {
        return Err(Cause::NoMessage(found).into());
    }
    Ok((messages, others))
}

/// What an XML file holds.
struct Contents {
    messages: Vec<Message>,
    others: Vec<OtherMessage>,
    /// What it has instead, if it has no message.
    found: String,
}

fn contents(bytes: Vec<u8>, encoding: Option<Encoding>) -> Result<Contents, FileError> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Cause::TooLarge.into());
    }
    scan::scan(&Arc::new(decode::decode(bytes, encoding)?))
}
