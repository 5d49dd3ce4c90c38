//! Drives the clients through their adapters, with the commands `connect` and `load` of chaos/CLIENTS.md.
//!
//! Invariant: a client's start and its warm-up are in its peak memory, but not in its time.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tercet_testbed::child::last_lines;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout};

use super::inputs::{JOURNAL, with_first_bank};
use super::report::Spent;
use crate::load::BUSINESS_DATE;
use crate::machine::mebibytes;
use crate::nodes::Usage;

/// An adapter's load has a duration and no count. It lasts a millisecond for so many payments of the size, and at least half a second.
const PAYMENTS_A_MS: usize = 100;

#[derive(Debug, Clone, Copy)]
pub(super) enum Language {
    Rust,
    Python,
    Java,
    Go,
}

/// Callers that share one client, and the entries of each request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) language: Language,
    pub(super) callers: usize,
    pub(super) entries: usize,
}

impl Language {
    /// The adapter. Its path is relative to the repository, and Rust's lies beside `tercet`.
    fn command(self, tercet: &Path) -> Command {
        let (program, argument) = match self {
            Self::Rust => (tercet.with_file_name("tercet-chaos"), Some("adapter")),
            Self::Python => ("python3".into(), Some("proto/clients/python/adapter.py")),
            Self::Java => ("proto/clients/java/run".into(), Some("Adapter")),
            Self::Go => ("proto/clients/go/target/bin/load".into(), None),
        };
        let mut command = Command::new(program);
        command.args(argument);
        command
    }

    /// Fails if the adapter cannot start. One that can ends without an error when it gets no input.
    pub(super) fn probe(self, tercet: &Path) -> Result<()> {
        let mut command = self.command(tercet);
        let done = command.output().with_context(|| command.get_program().display().to_string())?;
        let said = last_lines(&String::from_utf8_lossy(&done.stderr));
        ensure!(done.status.success(), "{}", said.lines().last().unwrap_or("its adapter fails"));
        Ok(())
    }
}

pub(super) struct Adapter {
    child: Child,
    replies: BufReader<ChildStdout>,
    load: Load,
    /// The case's name, which keeps its keys apart from those of other cases.
    name: &'static str,
}

impl Adapter {
    pub(super) async fn warmed_up(
        load: Load,
        name: &'static str,
        tercet: &Path,
        endpoints: &[&str],
        size: usize,
    ) -> Result<Self> {
        let mut command = tokio::process::Command::from(load.language.command(tercet));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let replies = BufReader::new(child.stdout.take().context("no pipe")?);
        let mut adapter = Self { child, replies, load, name };
        let nodes =
            Vec::from_iter(endpoints.iter().zip(1..).map(|(at, id)| json!({ "id": id, "endpoint": at })));
        let connect = json!({
            "op": "connect", "nodes": nodes, "certs": null, "deadline_ms": 30_000, "attempt_timeout_ms": 10_000,
        });
        adapter.ask(&connect).await?;
        adapter.load("warm-up", size).await?;
        Ok(adapter)
    }

    async fn ask(&mut self, command: &Value) -> Result<Value> {
        self.child.stdin.as_mut().context("no pipe")?.write_all(format!("{command}\n").as_bytes()).await?;
        let mut line = String::new();
        self.replies.read_line(&mut line).await?;
        let reply: Value = serde_json::from_str(&line).context("the adapter has not replied")?;
        ensure!(reply["outcome"] == "ok", "the adapter has replied {reply}");
        Ok(reply)
    }

    pub(super) async fn load(&mut self, phase: &str, size: usize) -> Result<Spent> {
        let entries = Vec::from_iter((0..self.load.entries).map(|at| {
            let (key, postings) = (format!("{}-{phase}-{at}", self.name), with_first_bank(at, 0));
            json!({ "key": key, "kind": "PAYMENT", "businessDate": BUSINESS_DATE, "postings": postings })
        }));
        let command = json!({
            "op": "load", "request": { "journal": JOURNAL, "entries": entries }, "callers": self.load.callers,
            "duration_ms": (size / PAYMENTS_A_MS).max(500),
        });
        let pid = self.child.id().context("the adapter has ended")?;
        let (before, begin) = (Usage::of(pid)?, Instant::now());
        let reply = self.ask(&command).await?;
        let (took, after) = (begin.elapsed(), Usage::of(pid)?);
        let requests: usize = serde_json::from_value(reply["response"]["requests"].clone())?;
        let (cpu_seconds, peak_mib) = (after.cpu_seconds_since(&before), Some(mebibytes(after.peak_bytes)));
        Ok(Spent { payments: requests * self.load.entries, took, cpu_seconds, peak_mib })
    }
}
