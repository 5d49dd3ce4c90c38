//! The output of the verbs: data goes to standard output, everything else to standard error.
//!
//! Invariants: standard output is only written through [`print()`], which lets a verb go on without a reader, and [`Lines`], which ends it;
//! hidden characters in text from the cluster (account names, messages) are escaped. JSON is data and stays unchanged.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::{Cell, CellAlignment, ColumnConstraint, Table, Width, presets};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use tercet_proto::text::quote;
use tercet_proto::text::spelling::OddCharacter;

use crate::common::exit::{Exit, Failure};
pub use tercet_clearing::Notice;
pub use tercet_clearing::text::{counted, printable, utc};
pub use tercet_datadir::data_dir::hex;

/// Writes data and a newline to standard output. Nobody has to read it: the verb does the rest of its work in any case, as in
/// `tercet drill run ... | head -5`, and its exit code says how that ended.
///
/// # Errors
/// The output cannot be written, for another reason than a closed pipe.
pub fn print(text: &str) -> Result<(), Failure> {
    even_unread(put(&mut std::io::stdout().lock(), text))
}

fn put(out: &mut impl Write, text: &str) -> Result<(), Failure> {
    out.write_all(text.as_bytes())?;
    out.write_all(b"\n")?;
    Ok(out.flush()?)
}

/// The end of an output that nobody has to read. A verb that changes several things goes on with them when its reader has gone, as in
/// `tercet append ... --json | head -1`.
///
/// # Errors
/// Those of the output, but not a closed pipe.
pub fn even_unread(printed: Result<(), Failure>) -> Result<(), Failure> {
    printed.or_else(|failure| if failure.exit == Exit::OutputClosed { Ok(()) } else { Err(failure) })
}

/// Writes many lines of data to standard output, buffered. A closed pipe ends the verb quietly.
pub(crate) struct Lines(std::io::BufWriter<std::io::Stdout>);

impl Lines {
    /// Starts with an empty buffer.
    pub(crate) fn new() -> Self {
        Self(std::io::BufWriter::with_capacity(64 * 1024, std::io::stdout()))
    }

    /// Adds one line.
    ///
    /// # Errors
    /// The output cannot be written. For a closed pipe that is [`Exit::OutputClosed`].
    pub(crate) fn line(&mut self, text: &str) -> Result<(), Failure> {
        self.0.write_all(text.as_bytes())?;
        self.0.write_all(b"\n")?;
        Ok(())
    }

    /// The buffer, for a caller that ends its lines itself.
    pub(crate) fn writer(&mut self) -> &mut dyn Write {
        &mut self.0
    }

    /// Writes the buffered lines.
    ///
    /// # Errors
    /// As [`Self::line`].
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        Ok(self.0.flush()?)
    }
}

/// Writes progress or a line of a report to standard error; a warning needs [`notify`]. A process that runs a node does not wait for it.
pub fn notice(text: &str) {
    tercet_program::stderr::say(text);
}

/// Whether the command line has `--json`.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Makes warnings and the failure of this process JSON.
pub fn report_as_json() {
    IS_JSON.store(true, Ordering::Relaxed);
}

/// Whether warnings and the failure are JSON.
pub(crate) fn reports_as_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Writes a harmless notice to standard error. Whatever may be wrong with money stops the command instead.
pub fn notify(notice: Notice, message: &str) {
    if IS_JSON.load(Ordering::Relaxed) {
        self::notice(&json!({ "warning": { "notice": notice.name(), "message": message } }).to_string());
    } else {
        tercet_program::stderr::warn(&format!("tercet: warning: {message}"));
    }
}

/// Warns if a name on the command line is not plain: it may not be the one that it looks like.
pub(crate) fn warn_if_odd(name: &str) {
    if let Some(odd) = OddCharacter::of(name) {
        notify(Notice::OddName, &format!("{} has {odd}", quote(name)));
    }
}

/// Writes why the process ends to standard error.
pub fn report_failure(failure: &Failure) {
    let line = if IS_JSON.load(Ordering::Relaxed) { failure.to_json() } else { format!("tercet: {failure}") };
    tercet_program::stderr::say_fatal(&line, failure.exit.code());
}

/// Like [`print()`], for a process that runs a node: a reader that stops reading blocks only this output.
///
/// # Errors
/// As [`Lines::line`].
pub async fn print_aside(text: String) -> Result<(), Failure> {
    let printed = tokio::task::spawn_blocking(move || put(&mut std::io::stdout().lock(), &text)).await;
    printed.unwrap_or_else(|error| Err(Failure::failed(format!("standard output: {error}"))))
}

/// The blanks between two columns.
const GAP: u16 = 2;
/// A row takes about 3 KiB while it is laid out.
const ROWS_AT_A_TIME: usize = 200;

/// A column of a table.
#[derive(Debug, Clone, Copy)]
pub enum Column {
    /// Text, left-aligned.
    Text(&'static str),
    /// Numbers, right-aligned.
    Number(&'static str),
}

/// Formats rows under a header, in aligned columns without borders.
pub fn table(columns: &[Column], rows: &[Vec<String>]) -> String {
    let lines: Vec<String> = grid(columns, rows).lines().map(|line| line.trim_end().to_owned()).collect();
    lines.join("\n")
}

/// Writes a [`table`] and a newline, and holds only some rows at a time. `rows` is called twice, first for the widths.
///
/// # Errors
/// Those of a row, and of the output.
pub(crate) fn write_table<E: From<std::io::Error>, Rows: Iterator<Item = Result<Vec<String>, E>>>(
    out: &mut dyn Write,
    columns: &[Column],
    rows: impl Fn() -> Rows,
) -> Result<(), E> {
    let each_part = |take: &mut dyn FnMut(Table) -> std::io::Result<()>| {
        let mut rows = rows().peekable();
        loop {
            take(grid(columns, &rows.by_ref().take(ROWS_AT_A_TIME).collect::<Result<Vec<_>, E>>()?))?;
            if rows.peek().is_none() {
                return Ok::<(), E>(());
            }
        }
    };
    let (mut widths, mut has_header) = (vec![0; columns.len()], false);
    each_part(&mut |part| {
        widths
            .iter_mut()
            .zip(part.column_max_content_widths())
            .for_each(|(most, one)| *most = one.max(*most));
        Ok(())
    })?;
    each_part(&mut |mut part| {
        let padded = widths.iter().map(|width| Width::Fixed(width.saturating_add(GAP)));
        part.set_constraints(padded.map(ColumnConstraint::LowerBoundary));
        let mut lines = part.lines().skip(std::mem::replace(&mut has_header, true).into());
        lines.try_for_each(|line| writeln!(out, "{}", line.trim_end()))
    })
}

fn grid(columns: &[Column], rows: &[Vec<String>]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    let cell = |column: Column, text: &str| {
        let alignment = match column {
            Column::Text(_) => CellAlignment::Left,
            Column::Number(_) => CellAlignment::Right,
        };
        Cell::new(printable(text)).set_alignment(alignment)
    };
    table.set_header(columns.iter().map(|&column| match column {
        Column::Text(name) | Column::Number(name) => cell(column, name),
    }));
    for row in rows {
        table.add_row(columns.iter().zip(row).map(|(&column, text)| cell(column, text)));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    table
}

/// A progress bar for a known number of `unit`, on standard error. Shown only on a terminal.
pub fn progress_bar(total: u64, unit: &str) -> ProgressBar {
    let template = format!("{{msg}} {{wide_bar}} {{human_pos}}/{{human_len}} {unit} {{per_sec}} {{eta}}");
    with_style(ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr()), &template)
}

/// A progress bar for the bytes of a file. Shown only on a terminal.
pub fn progress_bytes(total: u64) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
    with_style(bar, "{msg} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
}

/// A counter of `unit` without a known total. Shown only on a terminal.
pub fn progress_counter(unit: &str) -> ProgressBar {
    let template = format!("{{spinner}} {{msg}} {{human_pos}} {unit} {{per_sec}}");
    with_style(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()), &template)
}

fn with_style(bar: ProgressBar, template: &str) -> ProgressBar {
    // If indicatif rejects the template, the default style is used.
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_align_words_left_and_numbers_right() {
        let rows = vec![
            vec!["AB".to_owned(), "519".to_owned(), "1,707,389.50".to_owned()],
            vec!["total".to_owned(), "6,471".to_owned(), "21,228,993.60".to_owned()],
        ];
        let text = table(&[Column::Text("bank"), Column::Number("orders"), Column::Number("CZK")], &rows);
        assert_eq!(
            text,
            "bank   orders            CZK\n\
             AB        519   1,707,389.50\n\
             total   6,471  21,228,993.60"
        );
    }

    #[test]
    fn a_table_that_is_written_in_parts_looks_like_a_whole_one() {
        let columns = [Column::Text("bank"), Column::Number("orders"), Column::Text("note")];
        let row = |at: usize| vec!["清".repeat(at / 100), (at * at * at).to_string(), "\n".repeat(at % 2)];
        for count in [0, ROWS_AT_A_TIME, 2 * ROWS_AT_A_TIME + 1] {
            let (rows, mut out) = (Vec::from_iter((0..count).map(row)), Vec::new());
            write_table(&mut out, &columns, || rows.iter().cloned().map(Ok::<_, Failure>)).unwrap();
            assert!(out == (table(&columns, &rows) + "\n").as_bytes(), "{count}");
        }
    }

    #[test]
    fn tables_show_control_characters_as_escapes_and_keep_chinese() {
        let rows = vec![vec!["清算\u{1b}[2J\nX".to_owned()]];
        assert_eq!(table(&[Column::Text("account")], &rows), "account\n清算\\u{1b}[2J\\nX");
        // Characters that reverse the reading direction or have no width.
        let rows = vec![vec!["AB\u{202e}21\u{200b}".to_owned()]];
        assert_eq!(table(&[Column::Text("account")], &rows), "account\nAB\\u{202e}21\\u{200b}");
    }

    /// Regression: `tercet drill run ... | head -5` ended with code 0 when its reader had gone, before the cluster had the report's digest.
    #[test]
    fn only_a_closed_pipe_is_no_error_for_a_verb_that_acts() {
        struct Failing(std::io::ErrorKind);
        impl Write for Failing {
            fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
                Err(self.0.into())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let printed = |kind| even_unread(put(&mut Failing(kind), "text"));
        assert!(printed(std::io::ErrorKind::BrokenPipe).is_ok());
        assert_eq!(printed(std::io::ErrorKind::StorageFull).expect_err("no space").exit, Exit::Failed);
    }

    #[test]
    fn times_are_rfc_3339_in_utc() {
        assert_eq!(utc(0), "1970-01-01T00:00:00Z");
        assert_eq!(utc(915_408_000_123_456), "1999-01-04T00:00:00.123456Z");
        assert_eq!(utc(i64::MAX), format!("{} us", i64::MAX));
    }

    #[test]
    fn counts_agree_with_their_words() {
        assert_eq!(counted(1, "entry", "entries"), "1 entry");
        assert_eq!(counted(6_471, "entry", "entries"), "6,471 entries");
        assert_eq!(counted(0, "entry", "entries"), "0 entries");
    }

    #[test]
    fn hashes_are_lower_case_hexadecimal() {
        assert_eq!(hex(&[0, 0xab, 0xff]), "00abff");
    }

    #[test]
    fn templates_of_progress_are_well_formed() {
        for bar in [progress_bar(10, "entries"), progress_counter("entries")] {
            bar.inc(1);
            assert_eq!(bar.position(), 1);
        }
        let template = "{msg} {wide_bar} {human_pos}/{human_len} entries {per_sec} {eta}";
        assert!(ProgressStyle::with_template(template).is_ok());
    }
}
