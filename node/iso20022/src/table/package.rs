//! Checks the zip file of a workbook before calamine opens it: that it is one, and what it will take to read.
//!
//! Invariant: the limits are checked by the sizes that the file declares, and no part unpacks to more than it declares.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use quick_xml::events::Event;
use zip::ZipArchive;

use super::error::{Format, Limit, TableError};

/// The largest xlsx file.
pub const MAX_XLSX_BYTES: usize = 32 << 20;
const MAX_UNPACKED_BYTES: u64 = 256 << 20;
/// Spreadsheets pack a sheet to between a fifth and a fortieth. All parts together may exceed this ratio by [`FREE_BYTES`].
const MAX_RATIO: u64 = 100;
const FREE_BYTES: u64 = 8 << 20;
/// calamine keeps all shared strings.
const MAX_TEXTS: u64 = 2_000_000;
const MAX_TEXTS_BYTES: u64 = 96 << 20;
/// It also keeps what the lists of sheets, relationships and styles say.
pub(super) const MAX_LIST_BYTES: u64 = 32 << 20;
const MAX_PARTS: usize = 10_000;
/// calamine keeps a copy of its font's name and its number format for each style. Excel allows 65,490 styles, and 255 characters in each
/// of these.
const MAX_STYLE_BYTES: usize = 64 << 20;
const STYLE_BYTES: usize = 256;

pub(super) fn damaged(error: impl Display) -> TableError {
    TableError::Damaged(error.to_string().chars().take(200).collect())
}

pub(super) fn check(file: &[u8]) -> Result<(), TableError> {
    let opened = ZipArchive::new(Cursor::new(file));
    let mut zip = opened.map_err(|error| damaged(format!("it is no whole zip file ({error})")))?;
    if zip.len() > MAX_PARTS {
        return Err(Format::Archive.into());
    }
    let (mut names, mut declared, mut packed, mut excess) = (Vec::new(), 0_u64, 0_u64, 0_u64);
    for at in 0..zip.len() {
        let part = zip.by_index_raw(at).map_err(damaged)?;
        names.push(String::from_utf8_lossy(part.name_raw()).to_ascii_lowercase().replace('\\', "/"));
        declared = declared.saturating_add(part.size());
        packed = packed.saturating_add(part.compressed_size());
        excess = excess
            .saturating_add(part.size().saturating_sub(part.compressed_size().saturating_mul(MAX_RATIO)));
    }
    let has = |wanted: &str| names.iter().any(|name| name.trim_start_matches('/') == wanted);
    if has("xl/workbook.bin") || has("mimetype") && has("content.xml") {
        return Err(Format::OtherWorkbook.into());
    }
    if !has("_rels/.rels") || !names.iter().any(|name| name.contains("workbook")) {
        return Err(Format::Archive.into());
    }
    if file.len() > MAX_XLSX_BYTES {
        return Err(Limit::XlsxBytes.at(None));
    }
    if declared > MAX_UNPACKED_BYTES {
        return Err(Limit::UnpackedBytes.at(None));
    }
    if excess > FREE_BYTES || packed > file.len() as u64 {
        return Err(Limit::Expansion.at(None));
    }
    for (at, name) in names.iter().enumerate() {
        let part = zip.by_index(at).map_err(damaged)?;
        let (size, is_texts, is_styles) =
            (part.size(), name.ends_with("sharedstrings.xml"), name.ends_with("styles.xml"));
        if is_texts && size > MAX_TEXTS_BYTES {
            return Err(Limit::Texts.at(None));
        }
        if (is_styles || name.ends_with("theme1.xml")) && size > MAX_LIST_BYTES {
            return Err(Limit::Parts.at(None));
        }
        // Reading a part to its end also checks its CRC.
        let mut part = part.take(size + 1);
        if is_texts || is_styles {
            check_lists(BufReader::new(&mut part))?;
        }
        io::copy(&mut part, &mut io::sink()).map_err(damaged)?;
        if part.limit() == 0 {
            return Err(damaged("a part is larger than it declares"));
        }
    }
    Ok(())
}

/// Refuses lists of styles and texts that take far more memory than bytes.
fn check_lists(part: impl BufRead) -> Result<(), TableError> {
    let (mut reader, mut buffer) = (quick_xml::Reader::from_reader(part), Vec::new());
    reader.config_mut().check_end_names = false;
    let (mut texts, mut styles, mut longest) = (0_u64, 0_usize, 0);
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer).map_err(damaged)? {
            Event::Start(tag) | Event::Empty(tag) => match tag.local_name().as_ref() {
                "si" => texts += 1,
                "xf" | "font" | "fill" | "border" => styles += 1,
                // calamine counts the open brackets of a format in one byte.
                "numFmt" if tag.matches('[').count() > usize::from(u8::MAX) => {
                    return Err(Limit::Parts.at(None));
                }
                "numFmt" | "name" => longest = longest.max(tag.len()),
                _ => {}
            },
            Event::DocType(_) => return Err(damaged("it has a DOCTYPE")),
            Event::Eof => return Ok(()),
            _ => {}
        }
        if texts > MAX_TEXTS {
            return Err(Limit::Texts.at(None));
        }
        // `<si><t>a</t></si>` is the shortest text that is not empty.
        if texts > 100_000 + reader.buffer_position() / 16
            || styles.saturating_mul(STYLE_BYTES + longest) > MAX_STYLE_BYTES
        {
            return Err(Limit::Parts.at(None));
        }
    }
}
