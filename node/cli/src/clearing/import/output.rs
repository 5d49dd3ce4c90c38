//! Prints what an import finds: a progress bar and warnings, and with `--json` a line for each transaction.

use indicatif::ProgressBar;
use tercet_clearing::import::{CheckedPart, Finding, Listener};
use tercet_clearing::{Failure, Notice};

use crate::common::output::{Column, Lines, even_unread, notify, progress_bytes, table};
use crate::money::format_count;

pub(super) struct Output<'a> {
    journal: &'a str,
    /// Only with `--json`.
    lines: Option<Lines>,
    bar: ProgressBar,
}

impl<'a> Output<'a> {
    pub(super) fn new(journal: &'a str, is_json: bool) -> Self {
        Self { journal, lines: is_json.then(Lines::new), bar: ProgressBar::hidden() }
    }
}

impl Listener for Output<'_> {
    fn wants_findings(&self) -> bool {
        self.lines.is_some()
    }

    /// The command goes on if nobody reads its lines.
    fn finding(&mut self, finding: &Finding<'_>) -> Result<(), Failure> {
        let Some(lines) = &mut self.lines else { return Ok(()) };
        let line = serde_json::to_string(finding).map_err(|error| Failure::failed(error.to_string()))?;
        even_unread(lines.line(&line)).map_err(|failure| Failure::failed(failure.message))
    }

    fn notify(&mut self, notice: Notice, message: &str) {
        self.bar.suspend(|| notify(notice, message));
    }

    fn begin(&mut self, bytes: u64) {
        self.bar = progress_bytes(bytes).with_message(self.journal.to_owned());
    }

    fn advance(&mut self, bytes: u64) -> Result<(), Failure> {
        self.bar.inc(bytes);
        let flushed = self.lines.as_mut().map_or(Ok(()), |lines| even_unread(lines.flush()));
        flushed.map_err(|failure| Failure::failed(failure.message))
    }
}

/// The table of `--check`.
pub(super) fn table_of(parts: Vec<CheckedPart>) -> String {
    let columns = [
        Column::Text("file"),
        Column::Text("type"),
        Column::Text("message"),
        Column::Number("transactions"),
        Column::Number("refused"),
        Column::Text("to book"),
    ];
    let row = |CheckedPart { path, kind, id, counts, to_book }| {
        let [all, refused] =
            counts.map_or([String::new(), "all".to_owned()], |counts| counts.map(format_count));
        vec![path.to_string_lossy().into_owned(), kind, id, all, refused, to_book]
    };
    table(&columns, &parts.into_iter().map(row).collect::<Vec<_>>())
}
