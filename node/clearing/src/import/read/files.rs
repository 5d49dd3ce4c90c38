//! Finds the files of an import, and puts them in order.
//!
//! Invariants: the order depends only on the command line and the names; no file is listed twice; a folder never gives an answer of an
//! earlier import; a file that a program may still be writing under a temporary name is never booked.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use tercet_iso20022::write::file::file_name;

use super::complete::is_marker;
use crate::Notice;
use crate::context::Host;
use crate::failure::Failure;
use crate::import::Order;
use crate::text::printable;

/// How the names of answers end. An id of [`ANSWER_ID_DIGITS`] hex digits stands before that.
pub(crate) const XML_ANSWER: &str = ".pacs002.xml";
/// See [`XML_ANSWER`].
pub(crate) const CSV_ANSWER: &str = ".answer.csv";
/// See [`XML_ANSWER`].
const ANSWER_ID_DIGITS: usize = 16;

/// A file to read.
#[derive(Debug, Clone, Default)]
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    /// Its size when it was listed.
    pub(crate) bytes: u64,
    /// Whether it lies in a folder under a hidden or temporary name.
    pub(crate) is_passed_over: bool,
    /// The transactions that the operator knows to repeat nothing, and those that are to be rejected.
    pub(crate) confirmed: Vec<Selection>,
    pub(crate) rejected: Vec<Selection>,
}

impl InputFile {
    /// Where its answer with this id lies. `end` is [`XML_ANSWER`] or [`CSV_ANSWER`].
    pub(crate) fn answer_path(&self, folder: &Path, id: &str, end: &str) -> PathBuf {
        let stem = file_name(&self.path.file_stem().unwrap_or_default().to_string_lossy());
        folder.join(format!("{stem}.{id:.ANSWER_ID_DIGITS$}{end}"))
    }

    /// Its name without the folders.
    pub(crate) fn name(&self) -> std::borrow::Cow<'_, str> {
        self.path.file_name().unwrap_or_default().to_string_lossy()
    }

    /// Its path, for a message.
    pub(crate) fn shown(&self) -> String {
        shown(&self.path)
    }
}

fn shown(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

/// The files that an order's paths name or hold, without markers and those in its folder of answers.
///
/// # Errors
/// A path does not exist, or a folder cannot be listed.
pub(crate) fn list(host: &dyn Host, order: &Order) -> Result<Vec<InputFile>, Failure> {
    let answers = order.answers.as_ref().and_then(|folder| folder.canonicalize().ok());
    let (mut files, mut seen, mut passed_over) = (Vec::new(), HashSet::new(), Vec::new());
    // With whether the command line names it.
    let mut waiting = Vec::from_iter(order.paths.iter().rev().map(|path| (path.clone(), true)));
    while let Some((path, is_named)) = waiting.pop() {
        let fail = |error: std::io::Error| Failure::input(format!("{}: {error}", shown(&path)));
        let metadata = match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() || metadata.is_dir() => metadata,
            Ok(_) if is_named => {
                return Err(Failure::input(format!("{} is no file or folder", shown(&path))));
            }
            Err(error) if is_named || error.kind() != std::io::ErrorKind::NotFound => {
                return Err(fail(error));
            }
            _ => {
                host.notify(
                    Notice::PassedOver,
                    &format!("{} is no file or folder, and is skipped", shown(&path)),
                );
                continue;
            }
        };
        let real = path.canonicalize().map_err(fail)?;
        if (!is_named && Some(&real) == answers.as_ref()) || !seen.insert(real) {
            continue;
        }
        if metadata.is_file() {
            if !is_marker(&path, metadata.len()) {
                files.push(InputFile { path, bytes: metadata.len(), ..InputFile::default() });
            }
            continue;
        }
        let names = fs::read_dir(&path).map_err(fail)?.map(|entry| entry.map(|entry| entry.file_name()));
        let mut names = names.collect::<Result<Vec<_>, _>>().map_err(fail)?;
        names.retain(|name| !is_skipped(&name.to_string_lossy()));
        names.sort_unstable();
        let (hidden, names): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| is_passed_over(&name.to_string_lossy()));
        passed_over.extend(hidden.into_iter().map(|name| path.join(name)));
        waiting.extend(names.into_iter().rev().map(|name| (path.join(name), false)));
    }
    for path in passed_over {
        // It may have got its final name by now.
        let (Ok(metadata), Ok(real)) = (fs::metadata(&path), path.canonicalize()) else { continue };
        if Some(&real) != answers.as_ref() && seen.insert(real) && metadata.len() > 0 {
            host.notify(
                Notice::PassedOver,
                &format!("{} is passed over: its name is hidden or temporary", shown(&path)),
            );
            let file =
                InputFile { path, bytes: metadata.len(), is_passed_over: true, ..InputFile::default() };
            files.extend(metadata.is_file().then_some(file));
        }
    }
    Ok(files)
}

/// Transactions of a file, by position and digest. No position means all, and an empty digest any.
pub(crate) type Selection = (Option<usize>, String);

/// The file and the transactions that the value of a flag names. Without a digest, the file must be one of `paths` itself: in a folder,
/// other payments may have arrived under its name since the operator looked.
pub(crate) fn select<'f>(
    files: &'f mut [InputFile],
    paths: &[PathBuf],
    flag: &str,
    name: &str,
) -> Result<(&'f mut InputFile, Selection), Failure> {
    let index_of = |name: &str| {
        let real = Path::new(name).canonicalize().ok()?;
        files.iter().position(|file| file.path.canonicalize().is_ok_and(|it| it == real))
    };
    let found = index_of(name).map(|at| (at, None, "")).or_else(|| {
        let (file, rest) = name.rsplit_once('#')?;
        let (position, digest) = rest.split_once('@').unwrap_or((rest, ""));
        Some((index_of(file)?, Some(position.parse().ok()?), digest))
    });
    let unlisted = format!("{flag} {}: that is no file of this import", printable(name));
    let (at, position, digest) = found.ok_or(Failure::input(unlisted))?;
    let real = files[at].path.canonicalize().ok();
    if digest.is_empty() && !paths.iter().any(|path| path.canonicalize().ok() == real) {
        return Err(Failure::input(format!(
            "{flag} {}: in a folder, that would also decide whatever arrives later under this name. Name each transaction as the report \
             does, or import this file by its own path",
            printable(name)
        )));
    }
    Ok((&mut files[at], (position, digest.to_owned())))
}

fn is_passed_over(name: &str) -> bool {
    const TEMPORARY: [&str; 8] =
        ["~", ".tmp", ".temp", ".part", ".partial", ".filepart", ".crdownload", ".swp"];
    name.starts_with('.') || TEMPORARY.iter().any(|end| name.to_ascii_lowercase().ends_with(end))
}

/// Whether it is an answer, or what a system or a spreadsheet leaves in folders.
fn is_skipped(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_answer = |end: &str| {
        let id = name.strip_suffix(end).and_then(|rest| rest.rsplit_once('.'));
        id.is_some_and(|(_, id)| {
            id.len() == ANSWER_ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    };
    ["~$", "._", ".~lock."].iter().any(|start| name.starts_with(start))
        || [".ds_store", "thumbs.db", "desktop.ini", "__macosx"].contains(&name.as_str())
        || is_answer(XML_ANSWER)
        || is_answer(CSV_ANSWER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_and_temporary_files_and_answers_are_skipped() {
        for name in
            [".DS_Store", "~$a.xlsx", "a.xml~", "a.XML.PART", "Thumbs.db", "a.0123456789abcdef.answer.csv"]
        {
            assert!(is_skipped(name) || is_passed_over(name), "{name}");
        }
        for name in ["a.xml", "a", "~a.csv", "bank.answer.csv", "part.xml", "支付.csv"] {
            assert!(!is_skipped(name) && !is_passed_over(name), "{name}");
        }
    }

    #[test]
    fn files_come_once_in_the_order_of_the_command_line_and_then_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["in/b/1", "in/c", "in/a", "in/a.done", "in/.hidden", "in/out/x"] {
            fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            fs::write(at(name), "").unwrap();
        }
        std::os::unix::fs::symlink(at("in"), at("in/loop")).unwrap();
        let order = Order {
            paths: vec![at("in/c"), at("in"), at("in/.hidden")],
            answers: Some(at("in/out")),
            ..Order::default()
        };
        let listed = list(&crate::context::Quiet, &order).unwrap();
        let paths: Vec<PathBuf> = listed.into_iter().map(|file| file.path).collect();
        assert_eq!(paths, ["in/c", "in/a", "in/b/1", "in/.hidden"].map(at));
        assert!(
            list(&crate::context::Quiet, &Order { paths: vec![at("missing")], ..Order::default() }).is_err()
        );
    }
}
