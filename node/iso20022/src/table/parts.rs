//! What calamine does not tell of a workbook: whether its formulas are calculated, and what a sheet hides.
//!
//! Parts and rows are found as calamine finds them, so that both speak of the same.

use std::collections::{HashMap, HashSet};
use std::io::{BufReader, Cursor};
use std::ops::RangeInclusive;

use quick_xml::XmlVersion;
use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::error::{Limit, TableError};
use super::package::{MAX_LIST_BYTES, damaged};

const MAX_SHEETS: usize = 1_000;

/// The parts of a workbook that [`super::package::check`] has passed.
pub(super) struct Parts<'a> {
    zip: ZipArchive<Cursor<&'a [u8]>>,
    /// By the name in lower case.
    indices: HashMap<String, usize>,
    /// Each sheet's part, by the sheet's name.
    sheets: HashMap<String, String>,
    /// The writer leaves the formulas to whoever opens the file, so their saved results may be placeholders, or those of a template.
    pub(super) awaits_calculation: bool,
    /// Formulas are not even calculated when the file is saved.
    pub(super) is_manual: bool,
}

/// What a sheet says of its rows and columns.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The numbers of the hidden rows, ascending. A filter hides rows in this way, too.
    pub(super) hidden_rows: Vec<u32>,
    /// From 0.
    pub(super) hidden_columns: Vec<RangeInclusive<u32>>,
    pub(super) has_formulas: bool,
    /// The corners, from 0, around all array formulas. Only the first cell of each is marked as a formula.
    arrays: Option<[(u32, u32); 2]>,
}

impl Layout {
    pub(super) fn is_in_array(&self, (row, column): (u32, u32)) -> bool {
        self.arrays.is_some_and(|[first, last]| {
            (first.0..=last.0).contains(&row) && (first.1..=last.1).contains(&column)
        })
    }

    fn add_array(&mut self, range: &str) {
        for (row, column) in range.split(':').filter_map(position).filter(|_| range.contains(':')) {
            let [first, last] = self.arrays.unwrap_or([(row, column); 2]);
            self.arrays =
                Some([(first.0.min(row), first.1.min(column)), (last.0.max(row), last.1.max(column))]);
        }
    }
}

impl<'a> Parts<'a> {
    pub(super) fn open(file: &'a [u8]) -> Result<Self, TableError> {
        let mut zip = ZipArchive::new(Cursor::new(file)).map_err(damaged)?;
        let mut indices = HashMap::new();
        for at in 0..zip.len() {
            indices.insert(
                part_name(&String::from_utf8_lossy(zip.by_index_raw(at).map_err(damaged)?.name_raw())),
                at,
            );
        }
        let mut parts =
            Self { zip, indices, sheets: HashMap::new(), awaits_calculation: false, is_manual: false };
        let mut book = String::new();
        parts.for_each_listed("_rels/.rels", |_, tag| {
            if attribute(tag, "Type").is_some_and(|kind| kind.ends_with("/relationships/officeDocument")) {
                book = attribute(tag, "Target").unwrap_or_default();
            }
        })?;
        let (folder, name) = book.split_at(book.rfind('/').map_or(0, |at| at + 1));
        let name = if name.is_empty() { "workbook.xml" } else { name };
        let mut targets = HashMap::new();
        parts.for_each_listed(&format!("{folder}_rels/{name}.rels"), |_, tag| {
            targets.extend(attribute(tag, "Id").zip(attribute(tag, "Target")));
        })?;
        let (mut sheets, mut awaits_calculation, mut is_manual) = (HashMap::new(), false, false);
        let (mut count, mut seen, mut is_shared) = (0, HashSet::new(), false);
        parts.for_each_listed(&format!("{folder}{name}"), |element, tag| {
            count += usize::from(element == "sheet");
            if element == "calcPr" {
                is_manual = attribute(tag, "calcMode").is_some_and(|mode| mode == "manual")
                    && flag(tag, "calcOnSave") == Some(false)
                    || flag(tag, "calcCompleted") == Some(false);
                awaits_calculation = is_manual || flag(tag, "fullCalcOnLoad") == Some(true);
            } else if element == "sheet"
                && count <= MAX_SHEETS
                && let Some(target) = attribute(tag, "id").and_then(|id| targets.get(&id))
            {
                let folder = if target.starts_with('/') { "" } else { folder };
                let name = attribute(tag, "name").unwrap_or_default();
                is_shared |=
                    !seen.insert(part_name(&format!("{folder}{target}"))) || sheets.contains_key(&name);
                sheets.entry(name).or_insert_with(|| format!("{folder}{target}"));
            }
        })?;
        if count > MAX_SHEETS {
            return Err(Limit::Sheets.at(None));
        }
        // A part that several sheets name would be read for each of them.
        if is_shared {
            return Err(Limit::Parts.at(None));
        }
        Ok(Self { sheets, awaits_calculation, is_manual, ..parts })
    }

    pub(super) fn layout(&mut self, sheet: &str) -> Result<Layout, TableError> {
        let part = self.sheets.get(sheet).cloned().ok_or_else(|| damaged("a sheet has no part"))?;
        let (mut layout, mut line) = (Layout::default(), 0_u32);
        let number = |tag: &BytesStart<'_>, name| attribute(tag, name)?.parse::<u32>().ok();
        let is_hidden = |tag: &BytesStart<'_>, size| {
            flag(tag, "hidden") == Some(true)
                || attribute(tag, size).is_some_and(|size| size.parse() == Ok(0.0_f64))
        };
        self.for_each_tag(&part, |element, tag| match element {
            "row" => {
                line = number(tag, "r").unwrap_or(line.saturating_add(1));
                layout.hidden_rows.extend(is_hidden(tag, "ht").then_some(line));
            }
            "col" if is_hidden(tag, "width") => {
                let [first, last] = ["min", "max"].map(|end| number(tag, end).unwrap_or(0).saturating_sub(1));
                layout.hidden_columns.push(first..=last);
            }
            "f" => {
                layout.has_formulas = true;
                if attribute(tag, "t").is_some_and(|kind| kind == "array") {
                    layout.add_array(&attribute(tag, "ref").unwrap_or_default());
                }
            }
            _ => {}
        })?;
        layout.hidden_rows.sort_unstable();
        Ok(layout)
    }

    /// Like [`Parts::for_each_tag`], for a part that calamine keeps in memory.
    fn for_each_listed(
        &mut self,
        part: &str,
        take: impl FnMut(&str, &BytesStart<'_>),
    ) -> Result<(), TableError> {
        if let Some(at) = self.indices.get(&part_name(part))
            && self.zip.by_index_raw(*at).map_err(damaged)?.size() > MAX_LIST_BYTES
        {
            return Err(Limit::Parts.at(None));
        }
        self.for_each_tag(part, take)
    }

    /// Hands over the local name and the tag of each element of a part.
    fn for_each_tag(
        &mut self,
        part: &str,
        mut take: impl FnMut(&str, &BytesStart<'_>),
    ) -> Result<(), TableError> {
        let at = self.indices.get(&part_name(part)).ok_or_else(|| damaged(format!("it lacks {part}")))?;
        let mut reader =
            quick_xml::Reader::from_reader(BufReader::new(self.zip.by_index(*at).map_err(damaged)?));
        reader.config_mut().check_end_names = false;
        let mut buffer = Vec::new();
        loop {
            buffer.clear();
            match reader.read_event_into(&mut buffer).map_err(damaged)? {
                Event::Start(tag) | Event::Empty(tag) => take(tag.local_name().as_ref(), &tag),
                Event::End(tag) if tag.local_name().as_ref() == "sheetData" => return Ok(()),
                Event::Eof => return Ok(()),
                _ => {}
            }
        }
    }
}

fn part_name(path: &str) -> String {
    path.replace('\\', "/").trim_start_matches('/').to_ascii_lowercase()
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> Option<String> {
    let mut attributes = tag.attributes();
    let found = attributes
        .with_checks(false)
        .map_while(Result::ok)
        .find(|one| one.key.local_name().as_ref() == name)?;
    Some(found.normalized_value(XmlVersion::Explicit1_0).ok()?.into_owned())
}

fn flag(tag: &BytesStart<'_>, name: &str) -> Option<bool> {
    attribute(tag, name).map(|value| matches!(value.trim(), "1" | "true"))
}

/// The row and column of `B7`, from 0.
fn position(cell: &str) -> Option<(u32, u32)> {
    let (letters, digits) = cell.split_at(cell.find(|letter: char| !letter.is_ascii_uppercase())?);
    let push = |column: u32, letter: u8| column.checked_mul(26)?.checked_add(u32::from(letter - b'A') + 1);
    Some((digits.parse::<u32>().ok()?.checked_sub(1)?, letters.bytes().try_fold(0, push)?.checked_sub(1)?))
}
