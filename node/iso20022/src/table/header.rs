//! Finds the header among the first rows, and the place of each column in it.

use std::borrow::Cow;
use std::sync::Arc;

use tercet_proto::text::spelling::plain_form;

use super::cell::{self, Cell};
use super::column::{Column, MAX_USED_COLUMNS};
use super::error::TableError;
use super::options::Options;

/// The header is on this line at the latest.
pub(super) const LAST_HEADER_LINE: u32 = 1_000;
/// How many cells of a row a message shows.
const SHOWN_CELLS: usize = 16;

/// A column with what the flags say about it.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) column: Column,
    /// Its name and its aliases, each also folded.
    names: Arc<[(&'static str, String)]>,
    /// Of `--column`.
    header: Option<String>,
    /// Of `--set`, clean.
    pub(super) value: Option<String>,
}

/// Joins the columns and the flags that name them.
pub(super) fn wanted(columns: &[Column], options: &Options) -> Result<Vec<Wanted>, TableError> {
    assert!(columns.len() <= MAX_USED_COLUMNS, "a row has room for the caller's columns");
    let mut wanted: Vec<_> = columns
        .iter()
        .map(|&column| Wanted {
            column,
            names: names(column).map(|name| (name, folded(name))).collect(),
            header: None,
            value: None,
        })
        .collect();
    for (flag, pairs, is_value) in [("--column", &options.columns, false), ("--set", &options.values, true)] {
        for (name, text) in pairs {
            let refuse = |problem: String| TableError::Flag { flag, name: name.clone(), problem };
            let is_named = |column: Column| names(column).any(|known| folded(known) == folded(name));
            let Some(one) = wanted.iter_mut().find(|one| is_named(one.column)) else {
                let names: Vec<_> = columns.iter().map(|column| column.name).collect();
                return Err(refuse(format!("the columns are {}", names.join(", "))));
            };
            let earlier = if is_value {
                let mut value = String::new();
                cell::clean_into(text, one.column.kind, &mut value)
                    .map_err(|cause| refuse(format!("the value {cause}")))?;
                one.value.replace(value)
            } else {
                one.header.replace(text.clone())
            };
            if earlier.is_some() {
                return Err(refuse("it is given twice".into()));
            }
        }
    }
    Ok(wanted)
}

fn names(column: Column) -> impl Iterator<Item = &'static str> {
    [column.name].into_iter().chain(column.aliases.iter().copied())
}

/// A header without what people vary: case, width, blanks, `_`, `-`, and the marks of a form.
pub(super) fn folded(header: &str) -> String {
    let plain = plain_form(cell::unwrap(header));
    let letters =
        plain.chars().map(cell::narrow).filter(|letter| !matches!(letter, ' ' | '_' | '-' | '*' | ':'));
    letters.flat_map(char::to_lowercase).collect()
}

/// Where the columns are.
#[derive(Debug, Clone)]
pub(super) struct Header {
    pub(super) line: u32,
    /// For each wanted column that the file has, its position and its folded header.
    pub(super) places: Vec<Option<(u32, String)>>,
    /// All its cells, from left to right.
    pub(super) titles: Vec<(u32, String)>,
}

/// Looks at rows until one is the header, and remembers the one that came closest.
#[derive(Debug)]
pub(super) struct Search<'a> {
    wanted: &'a [Wanted],
    closest: Option<Closest>,
}

#[derive(Debug)]
struct Closest {
    /// The columns that it names, then its cells.
    rank: (usize, usize),
    line: u32,
    missing: Vec<String>,
    found: Vec<String>,
}

/// A cell of a row that may be the header.
struct Title<'a> {
    at: u32,
    text: Cow<'a, str>,
    folded: String,
}

impl<'a> Search<'a> {
    pub(super) fn new(wanted: &'a [Wanted]) -> Self {
        Self { wanted, closest: None }
    }

    /// The header, if this row names all columns that are needed.
    pub(super) fn try_row(&mut self, line: u32, cells: &[Cell<'_>]) -> Result<Option<Header>, TableError> {
        let titles = cells.iter().map(|cell| {
            let text = cell.value.text();
            Title { at: cell.at, folded: folded(&text), text }
        });
        let titles: Vec<_> = titles.collect();
        let mut places: Vec<Option<(u32, String)>> = Vec::new();
        let (mut missing, mut named, mut twice) = (Vec::new(), 0, None);
        for one in self.wanted {
            let (header, matches) = matching(one, &titles);
            if one.column.is_extra && one.header.is_none() {
                let is_free = |at: u32| !places.iter().flatten().any(|(taken, _)| *taken == at);
                let only = matches.first().copied().filter(|at| matches.len() == 1 && is_free(*at));
                places.push(only.map(|at| (at, folded(header))));
                continue;
            }
            let position =
                || one.header.as_ref()?.trim_start_matches('#').parse::<u32>().ok()?.checked_sub(1);
            let place = match matches[..] {
                [] => position().map(|at| {
                    let title = titles.iter().find(|title| title.at == at);
                    (at, title.map(|title| title.folded.clone()).unwrap_or_default())
                }),
                [first, ..] => Some((first, folded(header))),
            };
            if let [first, second, ..] = matches[..] {
                let (name, header) = (one.column.name, header.to_owned());
                twice = twice.or(Some(TableError::TwoColumns {
                    line,
                    name,
                    header,
                    first: first + 1,
                    second: second + 1,
                }));
            }
            named += usize::from(!matches.is_empty());
            if place.is_none() && (one.header.is_some() || one.column.required && one.value.is_none()) {
                missing.push(header.to_owned());
            }
            places.push(place);
        }
        if named > 0 && missing.is_empty() {
            let titles = cells.iter().map(|cell| (cell.at, cell.value.shown())).collect();
            return twice.map_or(Ok(Some(Header { line, places, titles })), Err);
        }
        let rank = (named, cells.len());
        if !cells.is_empty() && self.closest.as_ref().is_none_or(|closest| rank > closest.rank) {
            let found = cells.iter().take(SHOWN_CELLS).map(|cell| cell.value.shown()).collect();
            self.closest = Some(Closest { rank, line, missing, found });
        }
        Ok(None)
    }

    /// The refusal when no row was the header.
    pub(super) fn give_up(self) -> TableError {
        let Some(Closest { line, mut missing, found, .. }) = self.closest else { return TableError::Empty };
        if missing.is_empty() {
            missing = self.wanted.iter().map(|one| one.column.name.to_owned()).collect();
        }
        TableError::NoHeader { line: Some(line), missing, found }
    }
}

/// The header by which a column is sought, and the positions that have it. `--column` prefers the exact spelling.
fn matching<'w>(wanted: &'w Wanted, titles: &[Title<'_>]) -> (&'w str, Vec<u32>) {
    let alike = |header: &str| -> Vec<u32> {
        titles
            .iter()
            .filter(|title| !header.is_empty() && title.folded == header)
            .map(|title| title.at)
            .collect()
    };
    if let Some(header) = &wanted.header {
        let is_exact = |title: &&Title<'_>| cell::trim(&title.text) == header;
        let exact: Vec<_> = titles.iter().filter(is_exact).map(|title| title.at).collect();
        return (header, if exact.is_empty() { alike(&folded(header)) } else { exact });
    }
    let found = wanted
        .names
        .iter()
        .map(|(name, folded)| (*name, alike(folded)))
        .find(|(_, places)| !places.is_empty());
    found.unwrap_or((wanted.column.name, Vec::new()))
}
