//! Writes keys and certificates.
//!
//! Invariants: a private key can be read only by its owner from its first byte on; a file that a node may read at this moment is
//! replaced as a whole.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use super::IssueError;

const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

fn failed(path: &Path, error: &std::io::Error) -> IssueError {
    IssueError::Failed(format!("{}: {error}", path.display()))
}

/// Reads a file that the user has named.
pub fn read(path: &Path) -> Result<String, IssueError> {
    std::fs::read_to_string(path).map_err(|error| IssueError::Input(format!("{}: {error}", path.display())))
}

/// Makes a directory that only its owner can use, and those above it.
pub fn make_dir(path: &Path) -> Result<(), IssueError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| failed(path, &error))
}

fn write_new(path: &Path, text: &str, mode: u32) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Writes a private key that is not there yet.
pub fn write_new_secret(path: &Path, text: &str) -> Result<(), IssueError> {
    write_new(path, text, SECRET).map_err(|error| failed(path, &error))
}

fn replace_with(path: &Path, text: &str, mode: u32) -> Result<(), IssueError> {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let new = Path::new(&name);
    let replaced = match std::fs::remove_file(new) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => write_new(new, text, mode).and_then(|()| std::fs::rename(new, path)),
    };
    replaced.map_err(|error| failed(path, &error))
}

/// Writes a file that everybody may read.
pub fn replace(path: &Path, text: &str) -> Result<(), IssueError> {
    replace_with(path, text, PUBLIC)
}

/// Writes a private key.
pub(super) fn replace_secret(path: &Path, text: &str) -> Result<(), IssueError> {
    replace_with(path, text, SECRET)
}
