//! Names files after data, and puts them into place.
//!
//! Invariants: a name from data stays within its folder, and different names give different files; a file is whole or absent.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access};
use tercet_interbank::derived_id;

/// Leaves room for a suffix within the 255 bytes of common file systems. A name of 64 bytes always fits.
const MAX_NAME_BYTES: usize = 200;

fn encoded(name: &str, keeps_letters: bool) -> String {
    let mut text = String::with_capacity(name.len());
    for (at, byte) in name.bytes().enumerate() {
        let is_kept = match byte {
            b'0'..=b'9' | b'_' => true,
            b'-' => at > 0,
            b'.' => at > 0 && at + 1 < name.len(),
            _ => keeps_letters && byte.is_ascii_alphabetic(),
        };
        if is_kept {
            text.push(byte.into());
        } else {
            let _ = write!(text, "%{byte:02X}");
        }
    }
    if text.is_empty() || text.len() > MAX_NAME_BYTES {
        text.truncate(MAX_NAME_BYTES - 33);
        text.extend(["~", &derived_id(&[name.as_bytes()])]);
    }
    text
}

/// A name from data as the name of a file or folder, percent-encoded. A suffix of up to 55 bytes may be added.
///
/// Letters, digits, `_`, `-` and `.` stay, but no name begins with `-` or `.`, or ends with `.`. One that would have more than 200 bytes
/// is cut, and ends with `~` and a hash.
#[must_use]
pub fn file_name(name: &str) -> String {
    encoded(name, true)
}

/// The names in one folder. They stay apart on file systems that ignore case.
#[derive(Debug, Default)]
pub struct FileNames {
    /// By the file's name in lower case: the name that it stands for.
    taken: HashMap<String, String>,
}

impl FileNames {
    /// As [`file_name`]. If an earlier name differs from this one only in case, this one's letters are encoded, too.
    pub fn name(&mut self, name: &str) -> String {
        let plain = file_name(name);
        let first = self.taken.entry(plain.to_ascii_lowercase()).or_insert_with(|| name.to_owned());
        if first == name { plain } else { encoded(name, false) }
    }
}

/// A file that appears under its name when it is committed. Until then it is `.tercet-*.part` in the same folder, which a drop removes.
///
/// It is buffered, and open only while it writes, so that a thousand can be written side by side.
#[derive(Debug)]
pub struct NewFile(durable::NewFile);

fn naming(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn make_folders_of(path: &Path) -> io::Result<()> {
    path.parent()
        .map_or(Ok(()), |folder| durable::make_dirs(folder, Access::Ordinary).map_err(naming(folder)))
}

impl NewFile {
    /// Makes the folders of `path`, but no file yet.
    ///
    /// # Errors
    /// Those of the file system. All errors of this type name their path.
    pub fn create(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        make_folders_of(&path)?;
        Ok(Self(durable::NewFile::new(path, Access::Ordinary)))
    }

    /// Puts the file into place durably, over any file of that name.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn commit(self) -> io::Result<()> {
        let path = self.0.path().to_owned();
        self.0.commit().map_err(naming(&path))
    }

    /// Like [`NewFile::commit`], but the caller syncs the folder, once for all its files.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn commit_one_of_many(self) -> io::Result<()> {
        let path = self.0.path().to_owned();
        self.0.commit_one_of_many().map_err(naming(&path))
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(naming(self.0.path()))
    }

    /// Nobody reads the file before [`NewFile::commit`], which writes the rest.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a whole file as a [`NewFile`]. A link, a pipe or a device stays, and is written to.
///
/// # Errors
/// Those of the file system, with the path.
pub fn write_file(path: impl Into<PathBuf>, bytes: &[u8]) -> io::Result<()> {
    let path = path.into();
    make_folders_of(&path)?;
    durable::write(&path, bytes).map_err(naming(&path))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_name_stays_in_its_folder() {
        for (name, file) in [
            ("AAAACNBJ", "AAAACNBJ"),
            ("bank-1.a_b", "bank-1.a_b"),
            ("../x", "%2E.%2Fx"),
            (".", "%2E"),
            ("..", "%2E%2E"),
            ("-rf", "%2Drf"),
            ("=1+1", "%3D1%2B1"),
            ("%41", "%2541"),
            ("银", "%E9%93%B6"),
        ] {
            assert_eq!(file_name(name), file);
        }
        let long = [file_name(&"银".repeat(99)), file_name(&"银".repeat(100)), file_name("")];
        assert!(long[0] != long[1] && long.iter().all(|name| (1..=MAX_NAME_BYTES).contains(&name.len())));
    }

    #[test]
    fn names_that_differ_in_case_stay_apart() {
        let mut names = FileNames::default();
        let given = ["Ab", "ab", "AB", "Ab", "ab"].map(|name| names.name(name));
        assert_eq!(given, ["Ab", "%61%62", "%41%42", "Ab", "%61%62"]);
    }

    #[test]
    fn a_file_is_whole_or_absent() {
        let folder = tempfile::tempdir().unwrap();
        let (path, bytes) = (folder.path().join("a/b.xml"), vec![7; 100_000]);
        let count = || fs::read_dir(folder.path().join("a")).unwrap().count();
        let mut dropped = NewFile::create(&path).unwrap();
        dropped.write_all(&bytes).unwrap();
        assert!(!path.exists() && count() == 1);
        drop(dropped);
        assert_eq!(count(), 0);
        write_file(&path, b"old").unwrap();
        write_file(&path, &bytes).unwrap();
        assert!(fs::read(&path).unwrap() == bytes && count() == 1);
    }
}
