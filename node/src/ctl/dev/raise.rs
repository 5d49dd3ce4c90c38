//! Raises the cluster of `tercet dev`. All its nodes run in this process, so none can be of an older version.
//!
//! Invariant: it decides how the journals of its own folder are converted, and never those of a migrated cluster, which are somebody's ledger.

use std::time::{Duration, Instant};

use tercet_cli::conversion::{self, Choice};
use tercet_cli::exit::Failure;
use tercet_cli::output::notice;
use tercet_ledger::conversion::LEVEL as ALL_RULES;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;

/// How long the leader may take to register the level that each node speaks now, and to convert one journal.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// The choices that change the least for a journal.
const AS_BEFORE: [Choice; 3] = [Choice::AcceptRules, Choice::KeepUnlimited, Choice::KeepCity];

/// Brings a cluster that is below `level` to it, and converts its journals. A migrated one stops below the level that needs decisions.
///
/// # Errors
/// The cluster does not answer, or has a member that runs elsewhere and speaks less.
pub(super) async fn to(client: &Client, level: u16, is_migrated: bool) -> Result<(), Failure> {
    if is_migrated || level < ALL_RULES {
        return raise(client, level.min(ALL_RULES - 1)).await;
    }
    for journal in conversion::pending(client).await? {
        conversion::decide(client, &journal, &AS_BEFORE, "tercet dev keeps what it can", "").await?;
    }
    raise(client, level).await?;
    let (mut began, mut left) = (Instant::now(), usize::MAX);
    while let pending @ [journal, ..] = &conversion::pending(client).await?[..] {
        if pending.len() < left {
            (began, left) = (Instant::now(), pending.len());
        } else if began.elapsed() > TIMEOUT {
            return Err(Failure::failed(format!("journal {} is not converted in time", journal.name)));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn raise(client: &Client, level: u16) -> Result<(), Failure> {
    let (level, began) = (u32::from(level), Instant::now());
    loop {
        let topology = client.topology().await?;
        if topology.level >= level {
            return Ok(());
        }
        let may_wait = began.elapsed() < TIMEOUT;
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
