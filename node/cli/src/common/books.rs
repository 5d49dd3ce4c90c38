//! What the verbs that work on a journal ask of it.

use clap::Args;
pub(crate) use tercet_clearing::amounts::digits_of;
pub(crate) use tercet_clearing::once::{ensure_all_speak, ensure_no_old_node};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::get_entry_request::By;

use crate::common::exit::Failure;
use crate::common::output::warn_if_odd;

/// Names one entry on the command line.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct EntryName {
    /// The entry's key
    #[arg(value_name = "KEY")]
    named: Option<String>,
    /// The same as KEY
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// The entry's seq
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    seq: Option<u64>,
}

impl EntryName {
    /// What a request asks for.
    pub(crate) fn by(self) -> By {
        let key = self.named.or(self.key).inspect(|key| warn_if_odd(key));
        key.map_or(By::Seq(self.seq.unwrap_or_default()), By::Key)
    }
}

/// Parses a 128-bit number from a message.
///
/// # Errors
/// The cluster sent something else.
pub fn minor_units(text: &str) -> Result<i128, Failure> {
    Ok(tercet_clearing::amounts::minor_units(text)?)
}

/// The consistency for a request of these verbs.
pub(crate) const fn consistency(local: bool) -> Consistency {
    if local { Consistency::Local } else { Consistency::Linearizable }
}

/// The session in which the date before can still get adjustments and reversals, if it is open.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn open_late_session(
    client: &Client,
    journal: &str,
) -> Result<Option<v1::Session>, ClientError> {
    let open = client.session(journal, 0).await?;
    match client.session(journal, late_number(&open)).await {
        Ok(found) => Ok(Some(found).filter(|found| found.round == 0 && !found.closed)),
        // There was no cut-off yet.
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The number that the late session has: a cut-off opens the first session of the new date, and then the late one. `open` is of the new
/// date.
const fn late_number(open: &v1::Session) -> u32 {
    match open.round {
        0 | 1 => open.number.saturating_add(1),
        round => open.number.saturating_sub(round).saturating_add(1),
    }
}

/// Waits until a new cluster has a leader, within the client's deadline. Until then its nodes report level 1, whatever their version.
async fn wait_until_formed(client: &Client) -> Result<(), ClientError> {
    if client.topology().await?.nodes.iter().any(|node| node.speaks > 0) {
        return Ok(());
    }
    match client.list_journals(Consistency::Linearizable).await {
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::PermissionDenied => Ok(()),
        listed => listed.map(drop),
    }
}

/// Refuses a rule of level 4 below that level, at which a node may be running that would ignore the rule.
///
/// # Errors
/// LEVEL_REFUSED, or why the cluster cannot be reached.
pub(crate) async fn ensure_level_four(client: &Client) -> Result<(), Failure> {
    ensure_level(client, tercet_ledger::level::CLEARING_RULES).await
}

/// The same for any level.
///
/// # Errors
/// As [`ensure_level_four`].
pub(crate) async fn ensure_level(client: &Client, needed: u16) -> Result<(), Failure> {
    /// How long a new cluster is given to raise its level, once it has formed.
    const RAISE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);
    wait_until_formed(client).await?;
    let deadline = tokio::time::Instant::now() + RAISE_TIMEOUT;
    loop {
        match client.topology().await?.level {
            level if level >= needed.into() => return Ok(()),
            0 | 1 if tokio::time::Instant::now() < deadline => tokio::time::sleep(RAISE_TIMEOUT / 30).await,
            level => {
                let why = format!(
                    "this needs level {needed}, and the cluster is at level {level}: upgrade every node, then run `tercet level raise`"
                );
                return Err(Failure::refused(tercet_proto::refusal::Refusal::new(
                    Reason::LevelRefused,
                    "",
                    why,
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sessions of one date, then three of the next one, with the late session between them.
    #[test]
    fn the_late_session_comes_after_the_first_of_the_new_date() {
        let late = |number, round| late_number(&v1::Session { number, round, ..v1::Session::default() });
        assert_eq!([late(3, 1), late(5, 2), late(6, 3)], [4; 3]);
        assert_eq!([late(1, 1), late(2, 2)], [2, 1], "no late session yet: another one, or none, is found");
    }
}
