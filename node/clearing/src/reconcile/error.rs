//! Why a file cannot be compared.

use tercet_proto::text::quote;

/// Why a file is refused. The message names the line, but not the file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It is no valid XML or table.
    #[error("{0}")]
    Unreadable(String),
    #[error("line {line}: {what}")]
    AtLine { line: u32, what: String },
    #[error("it has no Stmt and no Ntfctn")]
    NoStatement,
    /// `found` has the first of its accounts.
    #[error("it has no account {}, but {}", quote(account), quote_all(found))]
    NoSuchAccount { account: String, found: Vec<String> },
}

impl From<tercet_iso20022::read::FileError> for FileError {
    fn from(error: tercet_iso20022::read::FileError) -> Self {
        unreadable(error)
    }
}

fn quote_all(names: &[String]) -> String {
    names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")
}

pub(super) fn unreadable(error: impl ToString) -> FileError {
    FileError::Unreadable(error.to_string())
}

pub(super) fn at_line(line: u32, what: &str) -> FileError {
    FileError::AtLine { line, what: what.to_owned() }
}
