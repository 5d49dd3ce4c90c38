//! Recognises what is often named `.xls` or `.csv`, and is neither CSV nor xlsx.

use encoding_rs::UTF_8;

use super::error::Format;

/// The first element stands within so many bytes.
const PROLOGUE_BYTES: usize = 4096;
/// A web page has its table within so many, behind its styles.
const HEAD_BYTES: usize = 1 << 20;

/// What exporters begin a web page with. Many leave out `html`.
const HTML_ELEMENTS: [&str; 12] =
    ["html", "head", "meta", "title", "link", "style", "body", "div", "p", "h1", "center", "table"];

/// The format of a file that is no zip file, if it is one that is not read.
pub(super) fn unread(file: &[u8]) -> Option<Format> {
    match file {
        [0xd0, 0xcf, 0x11, 0xe0, ..] => Some(compound_file(file)),
        // The first record of an xls file without its container, as Excel 2 to 4 and some exporters write it.
        [0x09, 0x00 | 0x02 | 0x04 | 0x08, 4 | 6 | 8 | 16, 0, ..] => Some(Format::OtherWorkbook),
        // gzip, 7z, RAR and zstd.
        [0x1f, 0x8b, ..]
        | [b'7', b'z', 0xbc, 0xaf, ..]
        | [b'R', b'a', b'r', b'!', 0x1a, ..]
        | [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Format::Archive),
        _ => markup(file),
    }
}

/// An xls file and an encrypted xlsx file are both compound files. Their directories have entries of 128 bytes that begin with a name.
fn compound_file(file: &[u8]) -> Format {
    let name: Vec<u8> = "EncryptedPackage".bytes().flat_map(|byte| [byte, 0]).collect();
    if file.chunks(128).any(|entry| entry.starts_with(&name)) {
        Format::Encrypted
    } else {
        Format::OtherWorkbook
    }
}

/// The format of a table that is written as markup, and so may pass for a message.
pub(crate) fn markup(file: &[u8]) -> Option<Format> {
    let start = lower_case(file, PROLOGUE_BYTES);
    let start = start.trim_start();
    if !start.starts_with('<') {
        let has_line = |begin: &str| start.lines().any(|line| line.starts_with(begin));
        return (has_line("mime-version:") && has_line("content-type: multipart/related"))
            .then_some(Format::WebArchive);
    }
    let tag = start.split('<').find(|tag| tag.starts_with(char::is_alphabetic))?;
    let root = tag.split(|letter: char| letter.is_whitespace() || matches!(letter, '>' | '/')).next()?;
    if root.ends_with("workbook") && start.contains("urn:schemas-microsoft-com:office:spreadsheet") {
        return Some(Format::XmlWorkbook);
    }
    if root == "office:document" {
        return Some(Format::FlatOpenDocument);
    }
    let head = HTML_ELEMENTS.contains(&root).then(|| lower_case(file, HEAD_BYTES))?;
    // An envelope of messages may have such a name, too.
    let has_table = head.contains("<table") || head.contains("urn:schemas-microsoft-com:office:excel");
    (has_table && !head.contains("grphdr>")).then_some(Format::WebPage)
}

/// The first bytes as text. Only its ASCII is sure.
fn lower_case(file: &[u8], bytes: usize) -> String {
    UTF_8.decode(&file[..file.len().min(bytes)]).0.to_ascii_lowercase()
}

/// Whether a file has too many control characters to be text. It is asked only of files that are refused anyway.
pub(super) fn is_binary(file: &[u8]) -> bool {
    let start = lower_case(file, PROLOGUE_BYTES);
    let controls =
        start.bytes().filter(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()).count();
    controls * 20 > file.len().min(PROLOGUE_BYTES) || start.starts_with("%pdf-")
}
