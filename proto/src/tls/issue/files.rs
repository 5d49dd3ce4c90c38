//! Writes keys and certificates.
//!
//! Invariants: a private key can be read only by its owner from its first byte on; a file that a node may read at this moment is
//! replaced as a whole; root gives the keys of the authorities to nobody.

use std::path::Path;

use tercet_base::durable::{self, Access, NewFile};
use tercet_base::input;

use super::IssueError;

fn failed(path: &Path, error: &std::io::Error) -> IssueError {
    IssueError::Failed(format!("{}: {error}", path.display()))
}

/// Reads a file that the user has named.
pub fn read(path: &Path) -> Result<String, IssueError> {
    input::read_text(path, input::SMALL)
        .map_err(|error| IssueError::Input(format!("{}: {error}", path.display())))
}

/// Makes a directory that only its owner can use, and those above it.
pub fn make_dir(path: &Path) -> Result<(), IssueError> {
    durable::make_dirs(path, Access::Private).map_err(|error| failed(path, &error))
}

fn write_new(path: &Path, text: &str, access: Access) -> Result<(), IssueError> {
    NewFile::new(path, access).never_replacing().put(text.as_bytes()).map_err(|error| failed(path, &error))
}

/// Writes a private key that is not there yet.
pub fn write_new_secret(path: &Path, text: &str) -> Result<(), IssueError> {
    write_new(path, text, Access::Key)
}

/// Writes the private key of an authority, which is not there yet.
pub(super) fn write_authority_key(path: &Path, text: &str) -> Result<(), IssueError> {
    write_new(path, text, Access::Own)
}

fn replace_with(path: &Path, text: &str, access: Access) -> Result<(), IssueError> {
    let file = NewFile::new(path, access).via(path.with_added_extension("new"));
    file.put(text.as_bytes()).map_err(|error| failed(path, &error))
}

/// Writes a file that everybody may read.
pub fn replace(path: &Path, text: &str) -> Result<(), IssueError> {
    replace_with(path, text, Access::Public)
}

/// Writes a private key.
pub(super) fn replace_secret(path: &Path, text: &str) -> Result<(), IssueError> {
    replace_with(path, text, Access::Key)
}
