//! Tells what a command has set since the last takeover or restore from what was set before.
//!
//! A lost change may turn up at any time, and salvage books it unless a newer one is in its way. So a command that sets a state appends an
//! entry once in each history, even if the state is so already, and no lost entry has that entry's key.

use std::time::Duration;

use rand::RngExt;
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;

use crate::common::output::hex;

/// Nothing that cannot be read may keep anybody from freezing an account.
const PATIENCE: Duration = Duration::from_secs(5);

/// The end of the keys of such entries. It is empty until the first history is abandoned, and random if the caller cannot tell.
pub(super) async fn tag(client: &Client) -> String {
    match tokio::time::timeout(PATIENCE, client.recovery()).await {
        Ok(Ok(recovery)) if recovery.histories.is_empty() => String::new(),
        Ok(Ok(recovery)) => {
            let ids = String::from_iter(recovery.histories.into_iter().map(|history| history.id));
            format!("-{}", hex(&sha256(ids.as_bytes())[..4]))
        }
        _ => format!("-{:08x}", rand::rng().random::<u32>()),
    }
}
