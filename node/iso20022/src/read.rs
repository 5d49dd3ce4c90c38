//! Reads ISO 20022 messages from XML files: [`decode`] makes text of the bytes, [`scan`] checks its form and limits, [`layout`] knows
//! which elements matter, [`collect`] gathers their values, and [`envelope`] reads what lies around the messages. [`stream`] does the
//! same without holding the file, for [`statement`].
//!
//! Invariants: nothing panics, whatever the bytes are. A file is read whole or refused whole. Time and memory grow with its size only.

mod collect;
mod decode;
mod envelope;
mod error;
mod layout;
mod scan;
pub mod statement;
mod stream;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Cursor};
use std::path::Path;
use std::sync::Arc;

pub use decode::is_also_utf8;
pub use error::{Cause, FileError, MAX_ATTRIBUTES, MAX_DEPTH, MAX_FILE_BYTES, MAX_TEXT_BYTES};

use self::statement::{Outline, Statements};
use crate::input::Input;
use crate::message::{Message, OtherMessage};
use crate::text::Encoding;

/// The first part of a file, which [`open`] checks before it reads the rest of a large one.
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

/// Opens a file of any form. A pipe or a device is read at once.
///
/// # Errors
/// The file cannot be read or is too large, or it is large XML that is past a limit in its first part. The rest is not read then.
pub fn open(path: &Path) -> Result<Input, FileError> {
    if !path.is_file() {
        return Ok(tercet_base::input::read(path, MAX_FILE_BYTES).map_err(Cause::from)?.into());
    }
    let input = File::open(path).and_then(Input::of_file).map_err(Cause::from)?;
    if input.len() > MAX_FILE_BYTES {
        return Err(Cause::TooLarge.into());
    }
    if input.len() >= LARGE_FILE_BYTES {
        check_head(&input.part(0, HEAD_BYTES).map_err(Cause::from)?)?;
    }
    Ok(input)
}

/// The bytes of a file of any form.
///
/// # Errors
/// As [`open`].
pub fn load(path: &Path) -> Result<Vec<u8>, FileError> {
    within_limit(open(path)?.into_bytes(MAX_FILE_BYTES + 1))
}

/// The bytes of an open file.
///
/// # Errors
/// It cannot be read, or has become too large.
pub fn bytes_of(input: &Input) -> Result<Cow<'_, [u8]>, FileError> {
    within_limit(input.part(0, MAX_FILE_BYTES + 1))
}

/// A file may grow after it is opened.
fn within_limit<Bytes: AsRef<[u8]>>(read: io::Result<Bytes>) -> Result<Bytes, FileError> {
    let bytes = read.map_err(Cause::from)?;
    if bytes.as_ref().len() as u64 > MAX_FILE_BYTES { Err(Cause::TooLarge.into()) } else { Ok(bytes) }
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
    Ok(contents(bytes, encoding)?.into_messages()?)
}

/// Reads the statements and notifications of an XML file without holding it. `encoding` is that of a file that states none.
///
/// # Errors
/// Those of [`read_xml_in`], or the file has changed meanwhile.
pub fn read_statements(input: Input, encoding: Option<Encoding>) -> Result<Statements, FileError> {
    match Outline::read(&input, encoding) {
        Ok(outline) => Ok(Statements { input, encoding, outline }),
        // Only the whole text tells the first fault and its line.
        Err(error) => Err(read_xml_in(bytes_of(&input)?.into_owned(), encoding).err().unwrap_or(error)),
    }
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

impl Contents {
    /// At least one.
    fn into_messages(self) -> Result<Vec<Message>, Cause> {
        if self.messages.is_empty() { Err(Cause::NoMessage(self.found)) } else { Ok(self.messages) }
    }
}

fn contents(bytes: Vec<u8>, encoding: Option<Encoding>) -> Result<Contents, FileError> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Cause::TooLarge.into());
    }
    scan::scan(&Arc::new(decode::decode(bytes, encoding)?))
}
