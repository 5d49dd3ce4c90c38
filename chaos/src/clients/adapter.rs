//! The process of an adapter: one line in, one line out.
//!
//! Invariant: whatever the adapter does wrong, also by silence or by ending, is a [`Finding`] and no error of the harness.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::protocol::{Command, Reply};

/// What the client has done wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Finding(pub(super) String);

/// Ends the case with a [`Finding`] unless the condition holds.
macro_rules! require {
    ($holds:expr, $($finding:tt)+) => {
        if !$holds {
            return Err($crate::clients::adapter::Finding(format!($($finding)+)).into());
        }
    };
}
pub(super) use require;

/// A running adapter. Dropping it kills it.
pub(super) struct Adapter {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Adapter {
    /// Starts `command`. Its standard error is appended to `log`.
    pub(super) fn start(command: &[OsString], log: &Path) -> Result<Self> {
        let (program, arguments) = command.split_first().context("no command for the adapter")?;
        let errors = OpenOptions::new().create(true).append(true).open(log);
        let mut process = tokio::process::Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.with_context(|| log.display().to_string())?)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting the adapter {}", program.display()))?;
        let (input, output) =
            process.stdin.take().zip(process.stdout.take()).context("the adapter's pipes")?;
        Ok(Self { process, input, output: BufReader::new(output).lines() })
    }

    /// The id of its process. None: it has ended.
    pub(super) fn id(&self) -> Option<u32> {
        self.process.id()
    }

    /// Sends a command and waits at most `limit` for its reply.
    pub(super) async fn ask(&mut self, command: &Command, limit: Duration) -> Result<Reply> {
        let line = serde_json::to_string(command)? + "\n";
        let exchange = async {
            self.input.write_all(line.as_bytes()).await?;
            self.output.next_line().await
        };
        let finding = match tokio::time::timeout(limit, exchange).await {
            Ok(Ok(Some(line))) => match serde_json::from_str(&line) {
                Ok(reply) => return Ok(reply),
                Err(error) => format!("the adapter has written {:.200}, which is no reply: {error}", line),
            },
            Ok(Ok(None)) => "the adapter has ended; see adapter.log".to_owned(),
            Ok(Err(error)) => format!("the adapter has ended ({error}); see adapter.log"),
            Err(_) => format!("no reply within {limit:?}: a call must end by its deadline"),
        };
        Err(Finding(finding).into())
    }
}
