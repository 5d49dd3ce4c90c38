//! Makes UTF-8 with line feeds of a file's bytes.
//!
//! Invariants: no byte is replaced or guessed. The text has no control character that XML forbids. UTF-8 is not copied.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use tercet_proto::text::quote;

use super::error::{Cause, FileError};

/// The declaration is looked for in so many bytes. A CNAPS2 signature block lies before it.
const PROLOGUE_BYTES: usize = 64 << 10;

/// How much of a file the bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    /// They may end within a character.
    Head,
}

/// The encoding that the first bytes show, and the length of their byte order mark.
fn evident_encoding(bytes: &[u8]) -> Option<(&'static Encoding, usize)> {
    Encoding::for_bom(bytes).or(match bytes {
        [1..=0x7f, 0, ..] => Some((UTF_16LE, 0)),
        [0, 1..=0x7f, ..] => Some((UTF_16BE, 0)),
        [0x84, 0x31, 0x95, 0x33, ..] => Some((encoding_rs::GB18030, 4)),
        _ => None,
    })
}

/// Whether the first thing in a file is markup or a CNAPS2 header.
pub(super) fn begins_as_xml(bytes: &[u8]) -> bool {
    let (encoding, mark) = evident_encoding(bytes).unwrap_or((UTF_8, 0));
    let head = &bytes[mark..bytes.len().min(PROLOGUE_BYTES)];
    let (text, _) = encoding.decode_without_bom_handling(head);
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

/// The encoding that the declaration names.
fn declared_encoding(bytes: &[u8]) -> Result<&'static Encoding, Cause> {
    let head = String::from_utf8_lossy(&bytes[..bytes.len().min(PROLOGUE_BYTES)]);
    let label = (|| {
        let (declaration, _) = behind_blocks(&head).strip_prefix("<?xml")?.split_once("?>")?;
        let (_, rest) = declaration.split_once("encoding")?;
        rest.split(['"', '\'']).nth(1)
    })();
    let Some(label) = label.map(str::trim).filter(|label| !label.is_empty()) else { return Ok(UTF_8) };
    let known = match label.to_ascii_lowercase().replace('_', "-").as_str() {
        // A declaration that can be read in single bytes is not in UTF-16, although writers into strings say so.
        "utf-16" | "utf-16le" | "utf-16be" | "unicode" | "us-ascii" | "ascii" => Some(UTF_8),
        "cp936" | "windows-936" | "euc-cn" => Some(encoding_rs::GBK),
        "latin-1" => Some(encoding_rs::WINDOWS_1252),
        _ => Encoding::for_label(label.as_bytes()),
    };
    known
        .filter(|encoding| encoding.is_ascii_compatible())
        .ok_or_else(|| Cause::UnknownEncoding(quote(label)))
}

/// The text of a file. A byte order mark counts more than the declaration, which an editor leaves as it is.
pub(super) fn decode(bytes: Vec<u8>, extent: Extent) -> Result<String, FileError> {
    let encoding = match evident_encoding(&bytes) {
        Some((encoding, _)) => encoding,
        None => declared_encoding(&bytes).map_err(|cause| FileError { line: Some(1), cause })?,
    };
    let mut bytes = if encoding == UTF_8 && extent == Extent::Whole {
        bytes
    } else {
        transcode(bytes, encoding, extent)?
    };
    // Some gateways fill the last record, or end a file as DOS did.
    while matches!(bytes.last(), Some(0 | 0x1a | b' ' | b'\r' | b'\n')) {
        bytes.pop();
    }
    unify_line_ends(&mut bytes)?;
    String::from_utf8(bytes).map_err(|error| {
        at_end_of(&error.as_bytes()[..error.utf8_error().valid_up_to()], Cause::Undecodable(UTF_8.name()))
    })
}

fn transcode(bytes: Vec<u8>, encoding: &'static Encoding, extent: Extent) -> Result<Vec<u8>, FileError> {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let (mut rest, mut text, mut piece) = (&bytes[..], Vec::with_capacity(bytes.len() / 2 * 3), [0; 8 << 10]);
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(rest, &mut piece, extent == Extent::Whole);
        text.extend_from_slice(&piece[..written]);
        rest = &rest[read..];
        match result {
            DecoderResult::InputEmpty => return Ok(text),
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => {
                return Err(at_end_of(&text, Cause::Undecodable(encoding.name())));
            }
        }
    }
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
