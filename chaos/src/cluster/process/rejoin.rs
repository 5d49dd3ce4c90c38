//! Brings the nodes of a lost city back as an operator does: `tercet rejoin` on each machine, then `tercet failback`.
//!
//! Invariant: from then on the nodes count like all others, so their logs are compared with the rest.

use std::process::Stdio;
use std::time::Duration;

use tercet_testbed::pki::Pki;
use tokio::process::Command;

use super::{ProcessCluster, not_recovered};
use crate::error::ClusterError;
use crate::members::Member;

/// How long one command may take, copying the log included.
const PATIENCE: Duration = Duration::from_secs(60);

impl ProcessCluster {
    /// Brings back every node that a takeover by this one has left out: stops it, gives it an empty directory, and lets it vote again.
    ///
    /// # Errors
    /// A command fails or does not end in time.
    pub async fn rejoin(&self, through: &Member) -> Result<(), ClusterError> {
        let survivor = self.of(std::slice::from_ref(through)).next();
        let survivor =
            survivor.ok_or_else(|| ClusterError::Harness(format!("there is no node {}", through.name)))?;
        let endpoint = survivor.real_client.clone();
        let hit = self.left_behind();
        self.kill(&hit)?;
        for node in self.of(&hit) {
            let dir = node.config.data_dir.display().to_string();
            self.command(&["rejoin", "--data-dir", &dir, "--endpoint", &endpoint]).await?;
            let mut process = node.process();
            (process.left_behind, process.gone) = (false, false);
        }
        self.restart(&hit).await?;
        self.command(&["failback", "--endpoint", &endpoint]).await
    }

    async fn command(&self, arguments: &[&str]) -> Result<(), ClusterError> {
        let mut command = Command::new(&self.launcher.tercet);
        command.envs(self.launcher.pki.as_ref().map(Pki::of_clients));
        command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        let verb = arguments.first().copied().unwrap_or_default();
        let ended = tokio::time::timeout(PATIENCE, command.output()).await;
        let ended = ended.map_err(|_| not_recovered(PATIENCE, format!("`tercet {verb}` does not end")))?;
        let output = ended.map_err(|error| ClusterError::io(format!("tercet {verb}"), &error))?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(not_recovered(PATIENCE, format!("`tercet {verb}` fails: {}", said.trim())))
    }
}
