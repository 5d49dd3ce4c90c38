//! Chooses the sheet of a workbook, and reads it.
//!
//! Invariant: without `--sheet`, a sheet is read only if it is visible and no other holds payments. With it, the others are named.

use std::ops::ControlFlow;

use super::builder::Builder;
use super::cell::trim;
use super::error::{Limit, TableError};
use super::header::{Header, LAST_HEADER_LINE, Search, Wanted};
use super::options::Options;
use super::probe::Probe;
use super::warning::Warning;
use super::xlsx::{Sheet, Workbook};

/// What the top of a sheet shows.
struct Top {
    /// None: it has none. An error: it names a column twice.
    header: Option<Result<Header, TableError>>,
    /// Whether a row follows the header that is neither a total nor a note.
    has_rows: bool,
}

pub(super) fn read(file: &[u8], wanted: &[Wanted], options: &Options) -> Result<Builder, TableError> {
    let mut book = Workbook::open(file)?;
    let sheets = book.sheets();
    let asked = options.sheet.as_deref().map(|name| named(&sheets, name)).transpose()?;
    let (mut search, mut tops) = (Search::new(wanted), Vec::new());
    for (at, sheet) in sheets.iter().enumerate() {
        tops.push(if asked.is_none_or(|asked| asked == at) {
            top(&mut book, sheet, &mut search, wanted, options)?
        } else {
            // The probe meets the same damage, and names the sheet.
            top(&mut book, sheet, &mut Search::new(wanted), wanted, options)
                .unwrap_or(Top { header: None, has_rows: false })
        });
    }
    let names = |all: &[usize], is_wanted: fn(&Sheet) -> bool| -> Vec<String> {
        all.iter()
            .map(|at| &sheets[*at])
            .filter(|sheet| is_wanted(sheet))
            .map(|sheet| sheet.name.clone())
            .collect()
    };
    let filled: Vec<usize> = (0..sheets.len()).filter(|at| tops[*at].has_rows).collect();
    let headed = || (0..sheets.len()).find(|at| tops[*at].header.is_some());
    let chosen = asked.or(filled.first().copied()).or_else(headed);
    let Some((chosen, header)) = chosen.and_then(|at| Some((at, tops[at].header.take()?))) else {
        return Err(search.give_up());
    };
    let is_open = asked.is_none();
    let header = match header {
        Err(_) if is_open && filled.len() > 1 => {
            return Err(TableError::SeveralSheets(names(&filled, |_| true)));
        }
        header => header?,
    };
    let mut builder = read_sheet(&mut book, &sheets[chosen], Builder::new(wanted, header, options))?;

    let (mut probe, mut holding) = (builder.probe(), Vec::new());
    for (at, sheet) in sheets.iter().enumerate() {
        match tops[at].has_rows {
            true => holding.push(at),
            false if at == chosen => {}
            false => match holds_payments(&mut book, sheet, &mut probe) {
                Ok(holds) => holding.extend(holds.then_some(at)),
                Err(error @ TableError::Limit { limit: Limit::Expansion, .. }) => return Err(error),
                Err(_) => builder.warn(Warning::UnreadableSheet(sheet.name.clone())),
            },
        }
    }
    let others: Vec<usize> = holding.iter().copied().filter(|at| *at != chosen).collect();
    if is_open && filled.len() > 1 && holding == filled {
        return Err(TableError::SeveralSheets(names(&filled, |_| true)));
    }
    if is_open && (!others.is_empty() || holding.iter().any(|at| sheets[*at].is_hidden)) {
        let (visible, hidden) =
            (names(&holding, |sheet| !sheet.is_hidden), names(&holding, |sheet| sheet.is_hidden));
        return Err(TableError::UnclearSheet { visible, hidden });
    }
    if !others.is_empty() {
        builder.warn(Warning::OtherSheets(names(&others, |_| true)));
    }
    Ok(builder)
}

fn named(sheets: &[Sheet], asked: &str) -> Result<usize, TableError> {
    let alike =
        || sheets.iter().position(|sheet| trim(&sheet.name).to_lowercase() == trim(asked).to_lowercase());
    let found = sheets.iter().position(|sheet| sheet.name == asked).or_else(alike);
    found.ok_or_else(|| TableError::NoSuchSheet(sheets.iter().map(|sheet| sheet.name.clone()).collect()))
}

fn stop_if(is_done: bool) -> ControlFlow<()> {
    if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

fn top(
    book: &mut Workbook<'_>,
    sheet: &Sheet,
    search: &mut Search<'_>,
    wanted: &[Wanted],
    options: &Options,
) -> Result<Top, TableError> {
    let (mut top, mut builder) = (Top { header: None, has_rows: false }, None::<Builder>);
    book.for_each_row(sheet, None, |line, cells| {
        if let Some(builder) = &mut builder {
            builder.push(line, cells);
            top.has_rows = builder.has_rows();
        } else if line <= LAST_HEADER_LINE {
            top.header = search.try_row(line, cells).transpose();
            top.has_rows = matches!(top.header, Some(Err(_)));
            builder = top
                .header
                .iter()
                .flatten()
                .next()
                .map(|header| Builder::new(wanted, header.clone(), options));
        }
        stop_if(top.has_rows || builder.is_none() && line >= LAST_HEADER_LINE)
    })?;
    Ok(top)
}

fn read_sheet(book: &mut Workbook<'_>, sheet: &Sheet, mut builder: Builder) -> Result<Builder, TableError> {
    let (header_line, details) = (builder.header_line(), book.details(sheet)?);
    book.for_each_row(sheet, Some(&details), |line, cells| {
        if line > header_line {
            builder.push(line, cells);
        }
        ControlFlow::Continue(())
    })?;
    let mut probe = builder.probe();
    book.for_each_row(sheet, Some(&details), |line, cells| {
        if line < header_line {
            builder.push_title(&mut probe, line, cells);
        }
        stop_if(line >= header_line)
    })?;
    if builder.take_stale(&book.stale) || book.is_manual() && details.layout.has_formulas {
        builder.warn(Warning::StaleFormulas);
    }
    builder.hide(details.layout);
    Ok(builder)
}

fn holds_payments(book: &mut Workbook<'_>, sheet: &Sheet, probe: &mut Probe) -> Result<bool, TableError> {
    let mut holds = false;
    probe.begin(&sheet.name);
    book.for_each_row(sheet, None, |_, cells| {
        holds = probe.is_payment(cells);
        stop_if(holds)
    })?;
    Ok(holds)
}
