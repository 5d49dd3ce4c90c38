//! Reads a whole input up to a limit, so that a wrong path costs neither time nor memory. `docs/reference/configuration.md` lists the limits.
//!
//! Invariant: a file that is too large is refused by its size, unread. A pipe or a device is read to the limit, and no further.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// The limit of what people write, and of keys, certificates and signatures.
pub const SMALL: u64 = 1 << 20;
/// The limit of reports, proofs and short tables.
pub const MEDIUM: u64 = 16 << 20;
/// The limit of what grows with the payments.
pub const LARGE: u64 = 256 << 20;
/// The most that is read from a pipe or a device, whose excess shows only when all that is in memory.
const STREAM: u64 = 128 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The bytes of a file, a pipe or a device.
///
/// # Errors
/// The system returned an error, or there are more than `limit` bytes: [`is_too_large`].
pub fn read(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let found = file.metadata()?;
    let limit = if found.is_file() { limit } else { limit.min(STREAM) };
    let too_large = || {
        let limit = if limit >= SMALL { format!("{} MiB", limit >> 20) } else { format!("{limit} bytes") };
        io::Error::new(ErrorKind::FileTooLarge, format!("the file is larger than the limit of {limit}"))
    };
    if found.is_file() && found.len() > limit {
        return Err(too_large());
    }
    // Unused room takes no memory, while growing would hold the bytes twice.
    let (room, mut bytes) = (if found.is_file() { found.len() } else { limit + 1 }, Vec::new());
    bytes.try_reserve_exact(usize::try_from(room).unwrap_or(0))?;
    if file.take(limit.saturating_add(1)).read_to_end(&mut bytes)? as u64 > limit {
        Err(too_large())
    } else {
        Ok(bytes)
    }
}

/// Like [`read`], without the byte order mark with which some editors begin a text in UTF-8.
///
/// # Errors
/// Those of [`read`].
pub fn read_unmarked(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = read(path, limit)?;
    if bytes.starts_with(BYTE_ORDER_MARK) {
        bytes.drain(..BYTE_ORDER_MARK.len());
    }
    Ok(bytes)
}

/// Like [`read`], for UTF-8. A byte order mark stays, because such texts are stored or signed as they are.
///
/// # Errors
/// Those of [`read`], or it is no UTF-8.
pub fn read_text(path: &Path, limit: u64) -> io::Result<String> {
    String::from_utf8(read(path, limit)?)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "the file is no text in UTF-8"))
}

/// Whether [`read`] has refused the input for its size.
#[must_use]
pub fn is_too_large(error: &io::Error) -> bool {
    error.kind() == ErrorKind::FileTooLarge
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_may_reach_its_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "four").unwrap();
        assert_eq!(read_text(file.path(), 4).unwrap(), "four");
        for path in [file.path(), Path::new("/dev/zero")] {
            assert!(is_too_large(&read(path, 3).unwrap_err()));
        }
    }

    #[test]
    fn only_a_leading_mark_is_dropped_and_only_on_request() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, unmarked) in [("\u{feff}a\u{feff}", "a\u{feff}"), ("a", "a")] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_unmarked(file.path(), SMALL).unwrap(), unmarked.as_bytes());
            assert_eq!(read_text(file.path(), SMALL).unwrap(), text);
        }
    }
}
