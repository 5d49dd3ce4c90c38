//! The cells of a row that no payment needs, such as the customer's account.
//!
//! Invariants: what they say never refuses a file; every cell has a name of its own; they take no more memory than the table allows.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::amount::EXACT;
use super::cell::Cell;
use super::column::{Column, Kind};
use super::header::Header;

/// Asks for them. No header is taken for it.
pub(super) const OTHERS: Column = Column::extra("*", Kind::Text);

/// A header is repeated for each cell. So the objects may take so many bytes, and so many more for each byte of the table.
const FREE_BYTES: usize = 64 << 20;
const GROWTH: usize = 8;

/// A JSON object for each row that has such cells.
#[derive(Debug, Clone)]
pub(super) struct Others {
    used: Vec<u32>,
    /// By position. A column whose header is empty or taken is called `#5`, as in `--column`.
    names: BTreeMap<u32, String>,
    text: String,
    /// The line of each object, and where it ends in the text.
    ends: Vec<(u32, usize)>,
    /// How long the text may be.
    allowed: usize,
}

fn push_string(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\0'..' ' => _ = write!(out, "\\u{:04x}", u32::from(character)),
            _ => out.push(character),
        }
    }
    out.push('"');
}

impl Others {
    pub(super) fn new(header: &Header) -> Self {
        let mut places = BTreeMap::new();
        for (at, title) in
            header.titles.iter().filter(|(_, title)| !title.is_empty() && !title.starts_with('#'))
        {
            places.entry(title).or_insert(*at);
        }
        Self {
            used: header.places.iter().flatten().map(|(at, _)| *at).collect(),
            names: places.into_iter().map(|(title, at)| (at, title.clone())).collect(),
            text: String::new(),
            ends: Vec::new(),
            allowed: FREE_BYTES,
        }
    }

    pub(super) fn is_too_long(&self) -> bool {
        self.text.len() > self.allowed
    }

    /// Lines ascend.
    pub(super) fn push(&mut self, line: u32, cells: &[Cell<'_>]) {
        let start = self.text.len();
        // A short cell counts as a number does.
        self.allowed += GROWTH * cells.iter().map(|cell| cell.value.len().max(4)).sum::<usize>();
        for cell in cells.iter().filter(|cell| !self.used.contains(&cell.at)) {
            let clean = |kind| {
                let mut text = String::new();
                cell.value.clean_into(kind, &mut text).ok().map(|()| text)
            };
            let text = clean(Kind::Text).or_else(|| clean(Kind::Date)).unwrap_or_else(|| cell.value.shown());
            if !text.is_empty() {
                self.text.push(if self.text.len() == start { '{' } else { ',' });
                match self.names.get(&cell.at) {
                    Some(name) => push_string(&mut self.text, name),
                    None => push_string(&mut self.text, &format!("#{}", cell.at + 1)),
                }
                self.text.push(':');
                push_string(&mut self.text, text.trim_start_matches(EXACT));
            }
        }
        if self.text.len() > start {
            self.text.push('}');
            self.ends.push((line, self.text.len()));
        }
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter(|(at, _)| !self.used.contains(at)).map(|(_, name)| name.as_str())
    }

    pub(super) fn of(&self, line: u32) -> &str {
        self.ends.binary_search_by_key(&line, |(line, _)| *line).map_or("", |at| self.object(at))
    }

    fn object(&self, at: usize) -> &str {
        &self.text[at.checked_sub(1).map_or(0, |before| self.ends[before].1)..self.ends[at].1]
    }
}

#[cfg(test)]
mod tests {
    use crate::table::{Options, read_whole_payments};

    #[test]
    fn the_other_cells_of_a_row_are_an_object() {
        let file = "id,name,date,from,to,amount,currency,name\n\
                    1,\"王 \"\"Li\"\"\",2026-01-05,A,B,1,CNY,007\n2,,2026-01-05,A,B,1,CNY,\n3,a\\,2026-01-05,A,B,1,CNY,\n";
        let payments = read_whole_payments(file.as_bytes(), &Options::default(), &[]).unwrap();
        let others: Vec<_> = payments.iter().map(|row| payments.others(row.line)).collect();
        assert_eq!(others, [r##"{"name":"王 \"Li\"","#8":"007"}"##, "", r#"{"name":"a\\"}"#]);
    }
}
