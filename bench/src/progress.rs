//! What is shown while a measurement runs: bars and messages on a terminal, and lines that also appear elsewhere.
//!
//! Invariant: everything goes to stderr, so that stdout has the figures only; bars and messages never overwrite each other.

use std::fmt::Display;
use std::io::{IsTerminal, Write};
use std::sync::LazyLock;

use anyhow::{Context, Result};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde::Serialize;

/// All bars, one below the other. They are hidden if stderr is not a terminal.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// Adds a bar below the others. `template` is indicatif's.
pub(crate) fn bar(length: u64, template: &str) -> ProgressBar {
    // The templates are literals that are known to parse; if one did not, the default style would do.
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    styled_bar(length, style)
}

/// The same with a style.
pub(crate) fn styled_bar(length: u64, style: ProgressStyle) -> ProgressBar {
    BARS.add(ProgressBar::new(length).with_style(style))
}

/// Prints a message on a terminal only.
pub(crate) fn note(text: &str) {
    if std::io::stderr().is_terminal() {
        say(text);
    }
}

/// Prints a message. Nobody needs to read it: whoever did may have gone.
pub(crate) fn say(text: &str) {
    BARS.suspend(|| drop(writeln!(std::io::stderr(), "tercet-bench: {text}")));
}

/// Says what is measured by a command that has no choice of journal or class.
pub(crate) fn say_default_journals() {
    say("measuring default journals: every rule, and class geo");
}

/// Prints figures, and a line's end.
///
/// # Errors
/// Whoever reads the output has gone, or the disk is full.
pub(crate) fn print(figures: &impl Display) -> Result<()> {
    writeln!(std::io::stdout(), "{figures}").context("writing the figures to standard output")
}

/// Prints figures as JSON or as tables.
///
/// # Errors
/// As [`print()`].
pub(crate) fn print_as(json: bool, figures: &(impl Serialize + Display)) -> Result<()> {
    if json { print(&serde_json::to_string_pretty(figures)?) } else { print(figures) }
}
