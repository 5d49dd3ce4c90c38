//! The files that `sim` and `replay` write.
//!
//! Invariant: a file is replaced only if an earlier run has written it. In particular, a plan that the user has shortened stays.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::Value;
use tercet_testbed::owned::{OutputDir, OutputFile, beginning};

use super::cluster::JOURNALS;
use crate::results::PROGRAM;

/// How much of a file is read to recognise it.
const SAMPLE_BYTES: u64 = 64 << 10;

/// The history of a journal, beside the trace.
pub(super) fn history_file(trace: &Path, journal: &str) -> PathBuf {
    trace.with_extension(format!("{journal}.jsonl"))
}

/// Claims a trace and the histories of `groups` journals.
pub(super) fn claim_trace(trace: &Path, groups: u32) -> Result<Vec<OutputFile>> {
    let mut claimed = vec![OutputFile::claim(trace, PROGRAM, is_trace)?];
    for journal in JOURNALS.iter().take(groups as usize) {
        claimed.push(OutputFile::claim(&history_file(trace, journal), PROGRAM, is_history)?);
    }
    Ok(claimed)
}

/// Every simulation begins with the first start of its first node.
fn is_trace(path: &Path) -> bool {
    beginning(path, SAMPLE_BYTES).starts_with("0 a1 makes segment ")
}

fn is_history(path: &Path) -> bool {
    let text = beginning(path, SAMPLE_BYTES);
    let header: Value = serde_json::from_str(text.lines().next().unwrap_or_default()).unwrap_or_default();
    header["type"] == "header" && header["scenario"] == "simulation"
}

/// Writes the plan of a seed into `dir`, and returns its path.
pub(super) fn save_plan(dir: &Path, seed: u64, text: &str) -> Result<PathBuf> {
    let name = format!("plan-{seed}.toml");
    let path = dir.join(&name);
    if std::fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(path);
    }
    // A shortened plan looks like one that was written, so only the record can tell them apart.
    Ok(OutputDir::claim(dir, PROGRAM, &[&name], |_| false)?.write(&name, text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_replaced_unless_the_user_has_changed_it() {
        let dir = tempfile::tempdir().unwrap();
        save_plan(dir.path(), 7, "of an earlier build").unwrap();
        let path = save_plan(dir.path(), 7, "whole").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "whole");
        std::fs::write(&path, "shortened").unwrap();
        assert!(save_plan(dir.path(), 7, "whole").is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "shortened");
    }
}
