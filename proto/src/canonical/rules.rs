//! The rules for single values. Encoding and parsing share them, so they differ only where the comments say so.

use crate::limits::{CURRENCY_CODE_BYTES, MAX_ACCOUNT_BYTES, MAX_REFERENCE_CHARS, UETR_BYTES};
use crate::text::is_hidden;

/// Tag of the UETR among the references; tags are the field numbers of `tercet.v1.References`.
pub(super) const TAG_UETR: u8 = 6;

/// Text without control characters (C0, DEL, C1), 1 to `max_bytes` bytes.
#[inline]
pub(super) fn is_name(text: &str, max_bytes: usize) -> bool {
    !text.is_empty() && text.len() <= max_bytes && is_printable(text)
}

/// A valid account name in a request: it contains no hidden characters, because people distinguish accounts by their appearance.
/// Encoding demands this, parsing only [`is_name`]: stored names stay readable even if more characters count as hidden later.
#[inline]
pub(super) fn is_new_account(text: &str) -> bool {
    is_name(text, MAX_ACCOUNT_BYTES) && (text.is_ascii() || !text.chars().any(is_hidden))
}

/// Describes why [`is_name`] or [`is_new_account`] rejects a text, without repeating the text.
pub(super) fn name_fault(text: &str, max_bytes: usize) -> String {
    let code = |is_it: fn(char) -> bool| text.chars().find(|character| is_it(*character)).map(u32::from);
    match (text.len(), code(char::is_control)) {
        (0, _) => format!("is empty; 1 to {max_bytes} bytes are needed"),
        (count, _) if count > max_bytes => format!("{count} bytes are more than {max_bytes}"),
        (_, Some(control)) => format!("holds a control character, U+{control:04X}"),
        _ => format!("holds a character that does not show, U+{:04X}", code(is_hidden).unwrap_or_default()),
    }
}

/// No control characters.
#[inline]
pub(super) fn is_printable(text: &str) -> bool {
    is_plain(text.as_bytes()) || !text.chars().any(char::is_control)
}

/// [`is_name`] for bytes that are not known to be UTF-8.
#[inline]
pub(super) fn spells_name(bytes: &[u8], max_bytes: usize) -> bool {
    (1..=max_bytes).contains(&bytes.len())
        && (is_plain(bytes) || str::from_utf8(bytes).is_ok_and(is_printable))
}

/// Whether all bytes are printable ASCII. Every replica asks this of every name, so eight bytes are checked at a time.
#[inline]
fn is_plain(bytes: &[u8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The highest bit of a byte is set by the subtraction if it is below 0x20, and by the addition if it is 0x7f. Good bytes carry nothing
    // into their neighbours, so the first bad one always shows.
    let is_good = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        (word | word.wrapping_sub(0x20 * ONES) | word.wrapping_add(ONES)) & (0x80 * ONES) == 0
    };
    match bytes.last_chunk() {
        Some(last) => is_good(last) && bytes.as_chunks().0.iter().all(is_good),
        None => bytes.iter().all(|byte| matches!(byte, b' '..=b'~')),
    }
}

/// Three capital letters.
#[inline]
pub(super) fn currency_code(text: &[u8]) -> Option<[u8; CURRENCY_CODE_BYTES]> {
    let code: [u8; CURRENCY_CODE_BYTES] = text.try_into().ok()?;
    code.iter().all(u8::is_ascii_uppercase).then_some(code)
}

/// Whether the reference with this tag may have this value.
pub(super) fn is_reference(tag: u8, text: &str) -> bool {
    match tag {
        TAG_UETR => is_uuid_v4(text),
        1..TAG_UETR => {
            !text.is_empty()
                && (text.len() <= MAX_REFERENCE_CHARS || text.chars().count() <= MAX_REFERENCE_CHARS)
                && is_printable(text)
        }
        _ => false,
    }
}

/// Writes a text that was checked to have at most 255 bytes.
pub(super) fn put_short_text(out: &mut Vec<u8>, text: &str) {
    out.push(u8::try_from(text.len()).unwrap_or(0));
    out.extend_from_slice(text.as_bytes());
}

/// `xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx`, lower-case, y one of 8, 9, a, b.
fn is_uuid_v4(text: &str) -> bool {
    let Ok(bytes) = <&[u8; UETR_BYTES]>::try_from(text.as_bytes()) else { return false };
    // Random digits defeat the prediction of branches, so they are counted without any.
    let digits: u8 = bytes
        .iter()
        .map(|byte| u8::from(byte.wrapping_sub(b'0') < 10) | u8::from(byte.wrapping_sub(b'a') < 6))
        .sum();
    digits == 32
        && [8, 13, 18, 23].map(|at| bytes[at]) == *b"----"
        && bytes[14] == b'4'
        && matches!(bytes[19], b'8' | b'9' | b'a' | b'b')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_judged_at_every_place_of_a_name() {
        for (len, good) in (1..=25).flat_map(|len| [(len, b' '), (len, b'~')]) {
            for (at, byte) in (0..len).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut name = vec![good; len];
                name[at] = byte;
                assert_eq!(spells_name(&name, 64), byte.is_ascii() && !byte.is_ascii_control(), "{name:?}");
            }
        }
        assert!(spells_name("工商银行".as_bytes(), 12) && !spells_name("工商银行".as_bytes(), 11));
        assert!(!spells_name("工商\u{85}银行".as_bytes(), 64) && !spells_name(b"", 64));
    }
}
