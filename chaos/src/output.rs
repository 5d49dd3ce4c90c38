//! The output of the commands: data goes to standard output, everything else to standard error.
//!
//! Invariant: a reader that goes away, as in `tercet-chaos run ... | head -3`, ends nothing. The run goes on, and its verdict is in the
//! exit code and in the files.

use std::fmt::Display;
use std::io::{self, Write};

/// Writes data and a newline to standard output.
///
/// # Errors
/// It cannot be written for another reason than that nobody reads it.
pub fn print(data: impl Display) -> io::Result<()> {
    let written = writeln!(io::stdout().lock(), "{data}");
    written.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}

/// Writes a line to standard error, if anybody reads it.
pub fn notice(text: impl Display) {
    tercet_program::stderr::say(&text.to_string());
}
