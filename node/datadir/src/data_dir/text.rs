//! The small text files of a data directory.
//!
//! Invariants: a file is replaced as a whole, durably. Once it exists, a replacement needs no additional space: the former version,
//! NAME.old, is overwritten, and the two files are swapped. So a full disk does not prevent a node from starting.

use std::io::{self, Write as _};
use std::path::Path;

use tercet_base::durable;
use tercet_storage::files;

/// Replaces a file.
///
/// # Errors
/// The file system returned an error; the former version is still there.
pub fn exchange(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let (path, former) = (dir.join(name), dir.join(format!("{name}.old")));
    overwrite(&former, content)?;
    if !durable::exchange(&former, &path)? {
        // The file does not exist yet, or the file system cannot swap files.
        durable::rename(&former, &path)?;
    }
    if !former.exists() {
        // Reserves the space for the next replacement.
        overwrite(&former, content)?;
        durable::sync_dir(dir)?;
    }
    Ok(())
}

/// Overwrites a file in place, durably. The length is reduced last, so that a file with enough blocks keeps them.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = files::open_or_make(path)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

/// Converts bytes to hexadecimal digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    tercet_base::hex::encode(bytes)
}

/// Converts hexadecimal digits to bytes. None if the text is not hexadecimal.
#[must_use]
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    tercet_base::hex::decode(text)
}
