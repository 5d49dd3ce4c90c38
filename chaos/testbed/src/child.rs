//! Child processes that never outlive the program that started them.
//!
//! A child is started through that program itself (its hidden subcommand `child`). The subcommand asks the kernel to kill the
//! process when its parent dies, then executes the wanted program. The setting survives the exec, so `kill -9` of the harness
//! leaves nothing behind, not even stopped (SIGSTOP) children. The kernel watches the parent *thread*, so a single thread that
//! lives as long as the cluster starts all children. In addition, dropping a [`Child`] kills and reaps it.
//!
//! Limit: processes that a child itself starts are not covered; `tercet serve` starts none.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};

/// The hidden subcommand that every launcher must have.
pub const CHILD_COMMAND: &str = "child";

/// What `tercet serve` would take from this process, whose user may have set it for the commands that talk to a cluster elsewhere.
/// `TERCET_LOG` is not among them: it is how one sees more of the nodes.
const NOT_INHERITED: [&str; 2] = ["TERCET_CERTS", "TERCET_TEST_CLOCK_SKEW_MS"];

/// How often an ending process is checked.
const POLL: Duration = Duration::from_millis(10);

/// The arguments of that subcommand.
#[derive(Debug, clap::Args)]
pub struct ChildArgs {
    #[arg(long)]
    parent: u32,
    #[arg(required = true, last = true)]
    command: Vec<OsString>,
}

impl ChildArgs {
    /// Ties this process to its parent, then replaces it by the wanted program. Returns only on failure: the kernel refuses, the
    /// parent is already gone, or the program cannot be executed.
    #[must_use]
    pub fn become_child(&self) -> io::Error {
        let Some((program, arguments)) = self.command.split_first() else {
            return io::Error::other("no program");
        };
        let error = match die_with(self.parent) {
            Ok(()) => Command::new(program).args(arguments).exec(),
            Err(error) => error,
        };
        io::Error::new(error.kind(), format!("{}: {error}", program.display()))
    }
}

fn die_with(parent: u32) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // The parent may have died before the kernel call.
    let now = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
    if now.and_then(|pid| u32::try_from(pid).ok()) != Some(parent) {
        return Err(io::Error::other("the parent process is gone"));
    }
    Ok(())
}

/// Starts children, all from one thread. Drop all children first, otherwise the kernel kills them when this thread ends.
#[derive(Debug)]
pub struct Nursery {
    start: Start,
    orders: Option<mpsc::Sender<Order>>,
    thread: Option<JoinHandle<()>>,
}

/// How children are started.
#[derive(Debug)]
pub enum Start {
    /// Through an executable with the subcommand [`CHILD_COMMAND`].
    Through(PathBuf),
    /// Directly, in this folder. For a test, whose executable has no such subcommand: the children survive if it is killed.
    InFolder(PathBuf),
}

struct Order {
    command: Command,
    answer: mpsc::Sender<io::Result<std::process::Child>>,
}

impl Nursery {
    /// # Errors
    /// The thread cannot be started.
    pub fn new(start: Start) -> io::Result<Self> {
        let (orders, arriving) = mpsc::channel::<Order>();
        let thread = std::thread::Builder::new().name("nursery".into()).spawn(move || {
            for mut order in arriving {
                let child = order.command.spawn();
                if let Err(mpsc::SendError(Ok(mut child))) = order.answer.send(child) {
                    // The caller is gone, so the child is no longer needed.
                    let _ = child.kill();
                    let _ = child.wait();
                }
            }
        })?;
        Ok(Self { start, orders: Some(orders), thread: Some(thread) })
    }

    /// Starts `program`; its output is appended to `log`. `environment` is added to that of this process, without the settings for
    /// clusters elsewhere.
    ///
    /// # Errors
    /// The log cannot be opened, or the process cannot be started.
    pub fn start(
        &self,
        name: &str,
        program: &Path,
        arguments: &[OsString],
        environment: &[(&str, String)],
        log: &Path,
    ) -> io::Result<Child> {
        let log_file = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = self.start.command(program);
        set_environment(&mut command, environment);
        command.args(arguments).stdin(Stdio::null()).stdout(log_file.try_clone()?).stderr(log_file);
        let (answer, answered) = mpsc::channel();
        let gone = || io::Error::other("the thread that starts processes is gone");
        self.orders.as_ref().ok_or_else(gone)?.send(Order { command, answer }).map_err(|_| gone())?;
        let process = answered.recv().map_err(|_| gone())??;
        Ok(Child::own(name, process))
    }
}

impl Start {
    fn command(&self, program: &Path) -> Command {
        let mut command;
        match self {
            Self::Through(launcher) => {
                command = Command::new(launcher);
                command.args([CHILD_COMMAND, "--parent", &std::process::id().to_string(), "--"]).arg(program)
            }
            Self::InFolder(folder) => {
                command = Command::new(program);
                command.current_dir(folder)
            }
        };
        command
    }
}

fn set_environment(command: &mut Command, environment: &[(&str, String)]) {
    for name in NOT_INHERITED {
        command.env_remove(name);
    }
    command.envs(environment.iter().map(|(name, value)| (name, value)));
}

impl Drop for Nursery {
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// A running or ended child. Dropping it kills it.
#[derive(Debug)]
pub struct Child {
    name: String,
    process: std::process::Child,
    ended: Option<ExitStatus>,
}

impl Child {
    /// Takes over a process that the caller has started.
    pub fn own(name: &str, process: std::process::Child) -> Self {
        Self { name: name.to_owned(), process, ended: None }
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The exit status, if it has ended.
    ///
    /// # Errors
    /// The system gives no status.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = self.process.try_wait()?;
        }
        Ok(self.ended)
    }

    /// Sends SIGKILL, without waiting for the end.
    ///
    /// # Errors
    /// The system refuses.
    pub fn begin_kill(&mut self) -> io::Result<()> {
        if self.ended()?.is_none() { self.process.kill() } else { Ok(()) }
    }

    /// Sends SIGKILL and waits for the end.
    ///
    /// # Errors
    /// The system refuses.
    pub fn kill(&mut self) -> io::Result<()> {
        if self.ended()?.is_none() {
            self.process.kill()?;
            self.ended = Some(self.process.wait()?);
        }
        Ok(())
    }

    /// Sends SIGSTOP.
    ///
    /// # Errors
    /// It has ended, or the system refuses.
    pub fn pause(&mut self) -> io::Result<()> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    ///
    /// # Errors
    /// It has ended, or the system refuses.
    pub fn resume(&mut self) -> io::Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM, without waiting for the end. Does nothing if the process has ended.
    ///
    /// # Errors
    /// The system refuses.
    pub fn terminate(&mut self) -> io::Result<()> {
        if self.ended()?.is_none() { self.send(Signal::TERM) } else { Ok(()) }
    }

    /// Waits for the end, and sends SIGKILL if the process has not ended within `patience`. Returns the exit status.
    ///
    /// # Errors
    /// The system refuses.
    pub fn wait_or_kill(&mut self, patience: Duration) -> io::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + patience;
        while self.ended()?.is_none() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        self.kill()?;
        Ok(self.ended)
    }

    fn signal(&mut self, signal: Signal) -> io::Result<()> {
        match self.ended()? {
            None => self.send(signal),
            Some(status) => Err(io::Error::other(format!("{} has ended: {}", self.name, describe(status)))),
        }
    }

    /// Sends a signal to a process that has not been reaped yet, so the id is still its own.
    fn send(&self, signal: Signal) -> io::Result<()> {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| io::Error::other("no process id"))?;
        Ok(rustix::process::kill_process(pid, signal)?)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            tracing::error!(name = self.name, pid = self.pid(), %error, "a process could not be killed");
        }
    }
}

/// Describes an exit status in words.
pub fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "unknown status".into(),
    }
}

/// Lines of a program's output that an error quotes.
const QUOTED_LINES: usize = 5;

/// The last lines of a program's output, for an error.
pub fn last_lines(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn errors_quote_the_end_of_the_output() {
        assert_eq!(last_lines("1\n2\n3\n4\n5\n6\n"), "2\n3\n4\n5\n6");
        assert_eq!(last_lines("1"), "1");
    }

    /// Regression: who had exported TERCET_CERTS, as the documents advise, could not start nodes without TLS. They took it from their
    /// parent, found no certificate of their own there, and ended.
    #[test]
    fn children_get_certificates_only_if_they_are_told_to() {
        let certs = |environment: &[(&str, String)]| {
            let mut command = Command::new("tercet");
            set_environment(&mut command, environment);
            let mut set = command.get_envs();
            set.find(|(name, _)| *name == "TERCET_CERTS").map(|(_, value)| value.map(OsStr::to_owned))
        };
        assert_eq!(certs(&[]), Some(None), "it is removed");
        assert_eq!(certs(&[("TERCET_CERTS", "pki/a1".into())]), Some(Some("pki/a1".into())));
    }
}
