//! Prepares the text of an XML file: finds its declaration, and gives it line feeds.
//!
//! Invariants: the text has no control character that XML forbids. UTF-8 is not copied.

use std::borrow::Cow;

use encoding_rs::{GB18030, UTF_8, UTF_16BE, UTF_16LE};
use tercet_proto::text::quote;

use super::error::{Cause, FileError};
use crate::text::{self, Encoding};

/// The declaration is looked for in so many bytes. A CNAPS2 signature block lies before it.
const PROLOGUE_BYTES: usize = 64 << 10;

/// The first bytes of a file as text, with a replacement for what cannot be decoded.
pub(super) fn head(bytes: &[u8], length: usize) -> Cow<'_, str> {
    let encoding = declared_encoding(bytes).ok().flatten().map_or(UTF_8, |it| it.0);
    encoding.decode(&bytes[..bytes.len().min(length)]).0
}

/// Whether the first thing in a file is markup or a CNAPS2 header.
pub(super) fn begins_as_xml(bytes: &[u8]) -> bool {
    let text = head(bytes, PROLOGUE_BYTES);
    let text = text.trim_start_matches(is_padding);
    let is_markup = |rest: &str| rest.starts_with(|next: char| next.is_alphabetic() || "?!_".contains(next));
    text.starts_with("{H:") || text.strip_prefix('<').is_some_and(is_markup)
}

fn is_padding(character: char) -> bool {
    character.is_ascii_whitespace() || character == '\u{feff}'
}

/// The text behind blanks, byte order marks and blocks such as CNAPS2's `{H:...}` and `{S:...}`.
pub(super) fn behind_blocks(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(is_padding);
        match text.as_bytes() {
            [b'{', b'A'..=b'Z', b':', ..] => match text.split_once('}') {
                Some((_, rest)) => text = rest,
                None => return text,
            },
            _ => return text,
        }
    }
}

/// The encoding that the declaration names. Behind a byte order mark it does not count, because an editor leaves it as it is.
pub(super) fn declared_encoding(bytes: &[u8]) -> Result<Option<Encoding>, Cause> {
    let head = match bytes {
        _ if encoding_rs::Encoding::for_bom(bytes).is_some() => return Ok(None),
        // A declaration in UTF-16, and the mark of GB18030.
        [b'<', 0, ..] => return Ok(Some(Encoding(UTF_16LE))),
        [0, b'<', ..] => return Ok(Some(Encoding(UTF_16BE))),
        [0x84, 0x31, 0x95, 0x33, ..] => return Ok(Some(Encoding(GB18030))),
        _ => String::from_utf8_lossy(&bytes[..bytes.len().min(PROLOGUE_BYTES)]),
    };
    let label = (|| {
        let (declaration, _) = behind_blocks(&head).strip_prefix("<?xml")?.split_once("?>")?;
        let (_, rest) = declaration.split_once("encoding")?;
        rest.split(['"', '\'']).nth(1)
    })();
    let Some(label) = label.map(str::trim).filter(|label| !label.is_empty()) else { return Ok(None) };
    let named: Encoding = label.parse().map_err(|_| Cause::UnknownEncoding(quote(label)))?;
    // A declaration that can be read in single bytes is in UTF-8, although writers into strings say UTF-16.
    Ok(Some(Encoding(named.0.output_encoding())))
}

/// Whether a file that states no encoding is valid UTF-8, and would be another text in the given one.
#[must_use]
pub fn is_also_utf8(bytes: &[u8], given: Encoding) -> bool {
    given.0 != UTF_8
        && !bytes.is_ascii()
        && str::from_utf8(bytes).is_ok_and(|text| !text.starts_with('\u{feff}'))
        && declared_encoding(bytes) == Ok(None)
}

/// The text of a whole file. `given` is the encoding of one that states none.
pub(super) fn decode(bytes: Vec<u8>, given: Option<Encoding>) -> Result<String, FileError> {
    let declared = declared_encoding(&bytes).map_err(|cause| FileError { line: Some(1), cause })?;
    let decoded = text::decode(&bytes, declared, given)
        .map_err(|error| FileError { line: Some(error.line), cause: Cause::Undecodable(error) })?;
    if let Cow::Owned(text) = decoded {
        drop(bytes);
        return normalize(text.into_bytes());
    }
    normalize(bytes)
}

/// UTF-8 as the scanner takes it.
pub(super) fn normalize(mut bytes: Vec<u8>) -> Result<String, FileError> {
    bytes.truncate(without_filling(&bytes).len());
    unify_line_ends(&mut bytes)?;
    String::from_utf8(bytes).map_err(|error| Cause::Malformed(error.to_string()).into())
}

/// Some gateways fill the last record, or end a file as DOS did.
pub(super) fn without_filling(mut bytes: &[u8]) -> &[u8] {
    while let [front @ .., 0 | 0x1a | b' ' | b'\r' | b'\n'] = bytes {
        bytes = front;
    }
    bytes
}

/// Replaces CR LF and CR by LF, as XML does, and refuses the control characters that it forbids.
fn unify_line_ends(bytes: &mut Vec<u8>) -> Result<(), FileError> {
    let is_odd = |byte: u8| byte < b' ' && byte != b'\n' && byte != b'\t';
    let (mut read, mut written) = (0, 0);
    while read < bytes.len() {
        // A whole piece without a branch for each byte is checked many bytes at a time.
        let piece = &bytes[read..bytes.len().min(read + 64)];
        let has_odd = piece.iter().fold(false, |found, byte| found | is_odd(*byte));
        let odd = if has_odd { piece.iter().position(|byte| is_odd(*byte)) } else { None };
        let plain = odd.unwrap_or(piece.len());
        if read != written {
            bytes.copy_within(read..read + plain, written);
        }
        (read, written) = (read + plain, written + plain);
        if odd.is_some() {
            if bytes[read] != b'\r' {
                let what = format!("the control character U+{:04X} is not allowed", bytes[read]);
                return Err(at_end_of(&bytes[..written], Cause::Malformed(what)));
            }
            read += if bytes.get(read + 1) == Some(&b'\n') { 2 } else { 1 };
            bytes[written] = b'\n';
            written += 1;
        }
    }
    bytes.truncate(written);
    Ok(())
}

/// The number of line feeds.
pub(super) fn line_ends(bytes: &[u8]) -> u32 {
    let in_piece = |piece: &[u8]| piece.iter().fold(0, |count, byte| count + u8::from(*byte == b'\n'));
    bytes.chunks(128).map(|piece| u32::from(in_piece(piece))).sum()
}

/// An error in the line in which these first bytes of a text end.
pub(super) fn at_end_of(bytes: &[u8], cause: Cause) -> FileError {
    FileError { line: Some(line_ends(bytes) + 1), cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmarked_utf8_beyond_ascii_has_two_readings() {
        let chinese = "gb18030".parse().unwrap();
        for (bytes, expected) in [
            ("id,工商".as_bytes(), true),
            ("<?xml version='1.0'?><a>工商</a>".as_bytes(), true),
            ("<?xml version='1.0' encoding='UTF-8'?><a>工商</a>".as_bytes(), false),
            ("\u{feff}id,工商".as_bytes(), false),
            (b"id,name", false),
            (b"id,\xb9\xa4\xc9\xcc", false),
        ] {
            assert_eq!(is_also_utf8(bytes, chinese), expected, "{bytes:?}");
            assert!(!is_also_utf8(bytes, Encoding(UTF_8)));
        }
    }
}
