//! What the verbs that work on a journal ask of it.

use clap::Args;
pub(crate) use tercet_clearing::amounts::digits_of;
pub(crate) use tercet_clearing::once::{ensure_all_speak, ensure_no_old_node};
use tercet_clearing::typed::currency_hint;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{self, Consistency};
pub(crate) use tercet_recovery::control::open_late_session;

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

/// The minor-unit digits of a currency that was named on the command line.
///
/// # Errors
/// Exit code 2: the journal lacks it.
pub(crate) fn digits_of_typed(journal: &v1::Journal, code: &str) -> Result<u32, Failure> {
    let known: Vec<&str> = journal.currencies.iter().map(|currency| currency.code.as_str()).collect();
    if known.contains(&code) {
        return Ok(digits_of(journal, code));
    }
    let (known, hint) = (known.join(", "), currency_hint(code));
    Err(Failure::input(format!("{}: the journal's currencies are {known}{hint}", quote(code))))
}

/// The consistency for a request of these verbs.
pub(crate) const fn consistency(local: bool) -> Consistency {
    if local { Consistency::Local } else { Consistency::Linearizable }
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
