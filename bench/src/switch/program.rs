//! Runs commands of the `tercet` program that is measured.
//!
//! Invariant: a command reaches only the benchmark's own cluster, whatever context the user has chosen.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tercet_testbed::child::last_lines;
use tercet_testbed::program::find_tercet;

use crate::bed::{Bed, BedArgs};
use crate::scratch;

/// The program, and a directory for the files that it is given.
pub(super) struct Program {
    path: PathBuf,
    dir: TempDir,
}

impl Program {
    pub(super) fn new(bed: &BedArgs) -> Result<Self> {
        Ok(Self { path: find_tercet(bed.tercet.as_deref())?, dir: scratch::directory(bed.dir(), "switch")? })
    }

    /// Makes a key unless there is one, and returns the flag that gives it to a node.
    pub(super) fn key_flag(&self) -> Result<String> {
        let file = self.file("data.key")?;
        stdout_of(Command::new(&self.path).args(["keys", "new", &file]).output())
            .context("tercet keys new")?;
        Ok(format!("--key-file={file}"))
    }

    /// The path of a file in the directory.
    pub(super) fn file(&self, name: &str) -> Result<String> {
        Ok(self.dir.path().join(name).to_str().context("--dir is not UTF-8")?.to_owned())
    }

    /// Sends a command to the leader. Returns its JSON output, and the time from the start of the process to its end.
    pub(super) async fn timed(&self, bed: &Bed, journal: &str, words: &[&str]) -> Result<(Value, Duration)> {
        let endpoint = bed.addresses.get(&bed.leader).context("the leader has no address")?;
        let mut command = tokio::process::Command::new(&self.path);
        command.args(words).args([
            "--journal",
            journal,
            "--endpoint",
            endpoint,
            "--timeout",
            "600",
            "--json",
        ]);
        for variable in ["TERCET_CONTEXT", "TERCET_ENDPOINT", "TERCET_CERTS"] {
            command.env_remove(variable);
        }
        command.envs(bed.nodes.certs_variable()).kill_on_drop(true);
        let begin = Instant::now();
        let output = command.output().await;
        let took = begin.elapsed();
        let json = stdout_of(output).and_then(|text| Ok(serde_json::from_slice::<Value>(&text)?));
        Ok((json.with_context(|| format!("tercet {}", words.join(" ")))?, took))
    }

    /// Removes the directory. With `keep` it stays, because the nodes' data cannot be read without the key.
    pub(super) fn end(self, keep: bool, done: Result<()>) -> Result<()> {
        scratch::end(self.dir, keep, done)
    }
}

fn stdout_of(output: std::io::Result<Output>) -> Result<Vec<u8>> {
    let Output { status, stdout, stderr } = output?;
    ensure!(
        status.success(),
        "{status}: {}",
        last_lines(&String::from_utf8_lossy(&[stdout, stderr].concat()))
    );
    Ok(stdout)
}
