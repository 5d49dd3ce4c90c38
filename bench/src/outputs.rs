//! Where a run may write. Every file or directory that the user names for writing passes through here.
//!
//! Invariants: nothing is written into the data directory of a node; a file is replaced only if an earlier run of this program wrote it;
//! both are checked before anything is measured or changed.

use std::path::{Component, Path};

use anyhow::{Context, Result, bail, ensure};
use tercet_base::durable::{self, Stream};
use tercet_testbed::owned::{OutputDir, OutputFile, Recogniser};

use crate::WrongUsage;

const PROGRAM: &str = "tercet-bench";
/// The file that makes a directory a node's.
pub(crate) const NODE: &str = "NODE";

/// A file that a flag names, reserved for this run.
pub(crate) struct Output {
    flag: &'static str,
    file: OutputFile,
}

impl Output {
    /// Reserves the file, if the flag was given. `is_own` recognises what an earlier run has written there.
    pub(crate) fn claim(flag: &'static str, path: Option<&Path>, is_own: Recogniser) -> Result<Option<Self>> {
        let Some(path) = path else { return Ok(None) };
        ensure_outside_data(path).context(flag).context(WrongUsage)?;
        let file = OutputFile::claim(path, PROGRAM, is_own).context(flag)?;
        // An early error is better than figures that are lost. Opening a pipe would end its reader.
        if path.is_file() {
            Stream::append(path).with_context(|| format!("{flag} {}", path.display()))?;
        }
        Ok(Some(Self { flag, file }))
    }

    pub(crate) fn write(&self, text: &str) -> Result<()> {
        let path = self.file.path();
        durable::write(path, text.as_bytes()).with_context(|| format!("{} {}", self.flag, path.display()))
    }
}

/// Creates and reserves the directory of `--out`, in which these files will be written.
pub(crate) fn claim_dir(dir: &Path, names: &[&str]) -> Result<OutputDir> {
    ensure_outside_data(dir).context("--out").context(WrongUsage)?;
    OutputDir::claim(dir, PROGRAM, names, |_| false).context("--out")
}

/// An error if making or using this file or directory would write into the data directory of a node.
pub(crate) fn ensure_outside_data(path: &Path) -> Result<()> {
    let path = std::path::absolute(path).with_context(|| path.display().to_string())?;
    // What does not exist yet is made below the last part that does.
    let existing = path.ancestors().find_map(|part| Some((part, part.canonicalize().ok()?)));
    let (existing, resolved) = existing.with_context(|| format!("no part of {} exists", path.display()))?;
    if let Some(data) = resolved.ancestors().find(|part| part.join(NODE).is_file()) {
        bail!("{} is the data directory of a node, and nothing may be written into it", data.display());
    }
    let climbs = path.strip_prefix(existing)?.components().any(|part| part == Component::ParentDir);
    ensure!(!climbs, "{} does not exist: name it without `..`", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_way_leads_into_a_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir_all(at("a1/log")).unwrap();
        std::fs::write(at("a1/NODE"), "").unwrap();
        std::os::unix::fs::symlink(at("a1/log"), at("link")).unwrap();
        for inside in ["a1", "a1/log", "a1/new/er", "link", "link/new", "link/..", "new/../a1"] {
            assert!(ensure_outside_data(&at(inside)).is_err(), "{inside}");
        }
        for outside in ["", "new/er", "a1/..", "a1/../new", "a10"] {
            ensure_outside_data(&at(outside)).unwrap();
        }
    }
}
