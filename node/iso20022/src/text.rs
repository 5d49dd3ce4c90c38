//! Makes text of a file's bytes, for XML and CSV alike.
//!
//! Invariant: the encoding is stated, and never inferred from the text. A byte order mark counts first, then an XML declaration, then
//! the caller's word. Without these, a file is UTF-8.

use std::borrow::Cow;
use std::str::FromStr;

use encoding_rs::{GB18030, UTF_8};

/// A character encoding, by one of its WHATWG labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encoding(pub(crate) &'static encoding_rs::Encoding);

/// A label of no encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no such encoding; try utf-8, gb18030, big5, shift_jis, windows-1252 or utf-16le")]
pub struct UnknownEncoding;

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    fn from_str(label: &str) -> Result<Self, UnknownEncoding> {
        let label = label.to_ascii_lowercase().replace('_', "-");
        // What Python, Java and Windows call them. To WHATWG, ASCII is windows-1252, in which any byte passes.
        let name = match label.as_str() {
            "utf-8-sig" | "us-ascii" | "ascii" => "utf-8",
            "utf16" => "utf-16",
            "latin-1" => "latin1",
            "cp936" | "windows-936" | "euc-cn" => "gbk",
            "cp932" => "shift-jis",
            "cp949" | "ks-c-5601-1987" => "euc-kr",
            "cp950" => "big5",
            other => other,
        };
        encoding_rs::Encoding::for_label_no_replacement(name.as_bytes()).map(Self).ok_or(UnknownEncoding)
    }
}

impl Encoding {
    /// What the bytes of a text in this encoding say in GB18030, for which releases up to 0.5.0 could mistake a table. None: they say
    /// the same, or nothing.
    #[must_use]
    pub fn misread_as_gb18030(self, text: &str) -> Option<String> {
        let (bytes, ..) = self.0.encode(text);
        let misread = GB18030.decode_without_bom_handling_and_without_replacement(&bytes)?;
        (misread != text && self.0.output_encoding() != UTF_8).then(|| misread.into_owned())
    }
}

/// The first byte that is not of a file's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a byte cannot be decoded as {encoding}{}", if *is_stated_by_file { ", which the file says that it is" } else { ADVICE })]
pub struct Undecodable {
    /// Its line, from 1.
    pub line: u32,
    /// The name of the encoding.
    pub encoding: &'static str,
    /// Whether a mark or a declaration names the encoding, so that `--encoding` cannot help.
    pub is_stated_by_file: bool,
}

const ADVICE: &str =
    ": name the file's encoding, as in --encoding gb18030, --encoding shift_jis or --encoding windows-1252";

/// The text of a file, without its byte order mark. UTF-8 is not copied.
pub(crate) fn decode(
    bytes: &[u8],
    declared: Option<Encoding>,
    given: Option<Encoding>,
) -> Result<Cow<'_, str>, Undecodable> {
    let (text, encoding, is_malformed) = declared.or(given).map_or(UTF_8, |it| it.0).decode(bytes);
    if !is_malformed {
        return Ok(text);
    }
    let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    Err(Undecodable {
        line: line_ends(before.as_bytes()) + 1,
        encoding: encoding.name(),
        is_stated_by_file: declared.is_some() || encoding_rs::Encoding::for_bom(bytes).is_some(),
    })
}

/// Counts LF, CR and CRLF.
pub(crate) fn line_ends(text: &[u8]) -> u32 {
    let ends_line = |at: &usize| text[*at] == b'\n' || text[*at] == b'\r' && text.get(at + 1) != Some(&b'\n');
    u32::try_from((0..text.len()).filter(ends_line).count()).unwrap_or(u32::MAX - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misreading_is_that_of_the_same_bytes() {
        let misread = |label: &str, text| label.parse::<Encoding>().unwrap().misread_as_gb18030(text);
        assert_eq!(misread("euc-kr", "가-1").as_deref(), Some("啊-1"));
        assert_eq!(
            [misread("cp932", "T1"), misread("gbk", "工商"), misread("utf-8", "工商")],
            [None, None, None]
        );
    }
}
