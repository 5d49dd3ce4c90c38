//! The servers of another store: their programs, their start, and their end.
//!
//! Invariants: servers never outlive the benchmark, even if it is killed (`tercet_testbed::child`); all of them have ended when
//! [`Servers`] has been dropped, so their data can be removed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::{Pid, Signal, kill_process};
use tercet_testbed::child::{Child, Nursery, Start, describe, last_lines};

/// How long servers may take until they serve, and one attempt to find out.
const START_PATIENCE: Duration = Duration::from_secs(60);
const ATTEMPT_PATIENCE: Duration = Duration::from_secs(5);
const STOP_PATIENCE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

/// Finds the first directory that has all `programs`: on the PATH, then in `others`.
pub(super) fn find(programs: &[&str], others: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&path).chain(others);
    dirs.find(|dir| programs.iter().all(|program| dir.join(program).is_file()))
}

/// The first word that `program --version` prints after `prefix`.
pub(super) fn version(program: &Path, prefix: &str) -> Result<String> {
    let output =
        Command::new(program).arg("--version").output().with_context(|| program.display().to_string())?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{} --version: {}: {}", program.display(), output.status, said.trim());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.trim_start_matches(prefix).split_whitespace().next().unwrap_or_default().to_owned())
}

/// Whether a version like `2.11.0-RC.1` or `0.17.8+1e2826e` has at least these numbers.
pub(super) fn is_at_least(version: &str, least: [u32; 3]) -> bool {
    let numbers = version.split(['.', '-', '+']).map_while(|part| part.parse::<u32>().ok());
    numbers.take(least.len()).ge(least)
}

/// The running servers of a store. Dropping it ends them.
pub(super) struct Servers {
    // Dropped in this order: the processes before the thread that started them.
    running: Vec<Server>,
    nursery: Nursery,
    /// What ends them.
    signal: Signal,
}

struct Server {
    name: String,
    output: PathBuf,
    process: Child,
}

impl Servers {
    /// No servers yet. They are ended at once, but may end their own processes and free their shared memory, as PostgreSQL needs it.
    pub(super) fn new() -> Result<Self> {
        Self::ended_by(Signal::QUIT)
    }

    /// The same for servers that do not handle SIGQUIT, and would dump gigabytes of core.
    pub(super) fn killed_at_the_end() -> Result<Self> {
        Self::ended_by(Signal::KILL)
    }

    fn ended_by(signal: Signal) -> Result<Self> {
        let launcher = std::env::current_exe().context("finding this executable")?;
        Ok(Self { running: Vec::new(), nursery: Nursery::new(Start::Through(launcher))?, signal })
    }

    /// Starts a server, with its output in a file of `dir`.
    pub(super) fn start(
        &mut self,
        name: &str,
        program: &Path,
        arguments: &[OsString],
        environment: &[(&str, String)],
        dir: &Path,
    ) -> Result<()> {
        let output = dir.join(format!("{name}.log"));
        let process = self
            .nursery
            .start(name, program, arguments, environment, &output)
            .with_context(|| format!("starting {name}"))?;
        self.running.push(Server { name: name.to_owned(), output, process });
        Ok(())
    }

    /// An error if a server has ended. The others would have had its share of the cores.
    pub(super) fn check(&mut self) -> Result<()> {
        self.running.iter_mut().try_for_each(Server::check)
    }

    /// Repeats `attempt` until it succeeds. Fails as soon as a server has ended.
    pub(super) async fn ready<T>(&mut self, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + START_PATIENCE;
        loop {
            let error = match tokio::time::timeout(ATTEMPT_PATIENCE, attempt()).await {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("no answer within {ATTEMPT_PATIENCE:?}"),
            };
            self.check()?;
            if Instant::now() >= deadline {
                return Err(error.context(format!("not ready after {START_PATIENCE:?}")));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

impl Server {
    fn check(&mut self) -> Result<()> {
        let Some(status) = self.process.ended()? else { return Ok(()) };
        let output = std::fs::read_to_string(&self.output).unwrap_or_default();
        bail!("{} ended by itself ({}):\n{}", self.name, describe(status), last_lines(&output))
    }

    fn quit(&mut self, signal: Signal) {
        let id = i32::try_from(self.process.pid()).ok().and_then(Pid::from_raw);
        if let (Ok(None), Some(id)) = (self.process.ended(), id) {
            // Fails only if it has just ended.
            let _ = kill_process(id, signal);
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.running.iter_mut().for_each(|server| server.quit(self.signal));
        for server in &mut self.running {
            if let Err(error) = server.process.wait_or_kill(STOP_PATIENCE) {
                tracing::error!(name = server.name, %error, "a server could not be ended");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_together() {
        let dir = tempfile::tempdir().unwrap();
        let (one, both) = (dir.path().join("one"), dir.path().join("both"));
        for (dir, program) in [(&one, "first"), (&both, "first"), (&both, "second")] {
            std::fs::create_dir_all(dir).unwrap();
            std::fs::write(dir.join(program), "").unwrap();
        }
        let found = |programs| find(programs, [one.clone(), both.clone()]);
        assert_eq!(found(&["first"]), Some(one.clone()));
        assert_eq!(found(&["first", "second"]), Some(both.clone()));
        assert_eq!(found(&["first", "third"]), None);
    }
}
