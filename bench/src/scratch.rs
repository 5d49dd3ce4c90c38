//! The scratch directory of a run on the measured disk.
//!
//! Invariants: it is removed when the work is done, and after an interruption. With `--keep` it stays. After a failure the nodes'
//! output stays, without their data, which may be what filled the disk. What stays is named.

use std::path::Path;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::WrongUsage;
use crate::interrupt::{caused, or_signal};
use crate::machine::is_in_memory;
use crate::outputs::ensure_outside_data;
use crate::progress::say;

/// What the names of all scratch directories begin with. Nothing else in the directory of a run may be taken for one.
pub(crate) const PREFIX: &str = "tercet-bench-";

/// Makes a new directory below `dir`, named after the work in it, and removed when it is dropped.
pub(crate) fn below(dir: &Path, work: &str) -> Result<TempDir> {
    let prefix = format!("{PREFIX}{work}-");
    tempfile::Builder::new().prefix(&prefix).tempdir_in(dir).with_context(|| dir.display().to_string())
}

/// Makes the directory of `--dir`, unless it lies in the data directory of a node.
pub(crate) fn make(dir: &Path) -> Result<()> {
    ensure_outside_data(dir).context("--dir").context(WrongUsage)?;
    std::fs::create_dir_all(dir).with_context(|| format!("--dir {}", dir.display()))
}

/// Like [`below`], for a run. `dir` is made, too, and a warning says if it lies in memory.
pub(crate) fn directory(dir: &Path, work: &str) -> Result<TempDir> {
    make(dir)?;
    if is_in_memory(dir)? {
        let dir = dir.display();
        say(&format!("{dir} lies in memory: flushes cost nothing there, and the figures say nothing"));
    }
    below(&std::path::absolute(dir)?, work)
}

/// Ends the use of a directory after work with this result, and passes the result on.
pub(crate) fn end<T>(scratch: TempDir, keep: bool, done: Result<T>) -> Result<T> {
    if keep {
        say(&format!("data and output of the nodes: {}", scratch.keep().display()));
    } else if done.as_ref().is_err_and(|error| !caused(error)) && remove_data(scratch.path())? {
        say(&format!("output of the nodes: {}", scratch.keep().display()));
    }
    done
}

/// Runs work in a new directory below `dir`, on this thread, until it is done or a signal arrives.
pub(crate) fn run_in<T>(
    dir: &Path,
    name: &str,
    keep: bool,
    work: impl AsyncFnOnce(&Path) -> Result<T>,
) -> Result<T> {
    let scratch = directory(dir, name)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(or_signal(work(scratch.path())));
    end(scratch, keep, done)
}

/// Removes the nodes' data below `dir`: each directory that has a node's output beside it (`a1` and `a1.log`). Returns whether there
/// is any output. A node that ended early may have left nothing else.
fn remove_data(dir: &Path) -> Result<bool> {
    let mut has_output = false;
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        if !path.is_dir() {
            has_output |= path.extension().is_some_and(|extension| extension == "log");
        } else if path.with_extension("log").is_file() {
            std::fs::remove_dir_all(&path).with_context(|| path.display().to_string())?;
        } else {
            has_output |= remove_data(&path)?;
        }
    }
    Ok(has_output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_leaves_the_output_and_no_data() {
        let scratch = tempfile::tempdir().unwrap();
        let at = |name: &str| scratch.path().join(name);
        std::fs::create_dir_all(at("start/a1/log")).unwrap();
        std::fs::write(at("start/a1/log/1"), "data").unwrap();
        std::fs::write(at("start/a1.log"), "output").unwrap();
        assert!(remove_data(scratch.path()).unwrap());
        assert!(at("start/a1.log").is_file() && !at("start/a1").exists());
        std::fs::remove_file(at("start/a1.log")).unwrap();
        assert!(!remove_data(scratch.path()).unwrap());
        // Regression: the output of a node that had ended before it made its directory was removed, and an error named it.
        std::fs::write(at("start/a1.log"), "no descriptors left").unwrap();
        assert!(remove_data(scratch.path()).unwrap());
    }
}
