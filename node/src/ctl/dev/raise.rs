//! Raises the cluster of `tercet dev`. All its nodes run in this process, so none can be of an older version.

use std::time::{Duration, Instant};

use tercet_cli::exit::Failure;
use tercet_cli::output::notice;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;

/// How long the leader may take to register the level that each node speaks now.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// Brings a cluster that is below `level` to it.
///
/// # Errors
/// The cluster does not answer, or has a member that runs elsewhere and speaks less.
pub(super) async fn to(client: &Client, level: u16) -> Result<(), Failure> {
    let (level, began) = (u32::from(level), Instant::now());
    loop {
        let topology = client.topology().await?;
        if topology.level >= level {
            return Ok(());
        }
        let may_wait = began.elapsed() < REGISTRATION_TIMEOUT;
        // A new cluster is formed at the level, and has no registration before that.
        if !may_wait || topology.nodes.iter().any(|node| node.speaks >= level) {
            match client.raise_level(level).await {
                Ok(_) => {
                    notice(&format!("tercet: the cluster is raised to level {level}"));
                    return Ok(());
                }
                Err(error)
                    if may_wait && error.refusal().is_some_and(|it| it.reason == Reason::LevelRefused) => {}
                Err(error) => return Err(error.into()),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
