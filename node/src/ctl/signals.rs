//! The signals that stop a process that runs nodes.

use std::time::Duration;

use tercet_cli::exit::Failure;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// SIGINT, SIGTERM and SIGQUIT.
pub(crate) struct StopSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    quit: tokio::signal::unix::Signal,
}

impl StopSignals {
    /// Starts catching these signals. From now on, those that terminals, supervisors and log rotation send for other purposes do not end
    /// the process, which would be without a handover.
    ///
    /// # Errors
    /// The system does not allow signals to be caught.
    pub(crate) fn new() -> Result<Self, Failure> {
        let register =
            |kind| signal(kind).map_err(|error| Failure::failed(format!("cannot catch signals: {error}")));
        for kind in [
            SignalKind::hangup(),
            SignalKind::user_defined1(),
            SignalKind::user_defined2(),
            SignalKind::alarm(),
        ] {
            // tokio's handler stays for the life of the process.
            drop(register(kind)?);
        }
        Ok(Self {
            interrupt: register(SignalKind::interrupt())?,
            terminate: register(SignalKind::terminate())?,
            quit: register(SignalKind::quit())?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub(crate) async fn wait(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.quit.recv() => "SIGQUIT",
        }
    }

    /// Whether a signal has come that [`Self::wait`] has not returned yet.
    pub(crate) async fn has_come(&mut self) -> bool {
        // The runtime hears of signals only while it waits.
        timeout(Duration::from_millis(1), self.wait()).await.is_ok()
    }
}
