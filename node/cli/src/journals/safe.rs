//! `--class` of the verbs that read entries, and what they say while entries wait for a site.
//!
//! Invariant: nothing here decides which entries are shown, and nothing is written to standard output.

use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use tercet_clearing::Notice;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1::{Consistency, DurabilityClass};

use super::journal::ClassArg;
use crate::common::output::{notice, notify};

/// The pause between two looks at what waits.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The class that a reader asks for.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ReadClass {
    /// geo shows only what every site holds, which a takeover does not give up; the journal's class if it is left out
    #[arg(long, value_enum, value_name = "CLASS")]
    class: Option<ClassArg>,
}

impl ReadClass {
    pub(super) fn is_safe(self) -> bool {
        self.class == Some(ClassArg::Geo)
    }

    /// The class as a request has it.
    pub(super) fn number(self) -> i32 {
        self.class.map_or(DurabilityClass::Unspecified, DurabilityClass::from).into()
    }
}

/// Tells if the journal goes on behind `safe`, the last entry that a safe reader is shown.
pub(super) fn tell_of_waiting(journal: &str, safe: u64, head: u64) {
    let entries = match head.saturating_sub(safe) {
        0 => return,
        1 => format!("seq {head} of {journal} waits"),
        _ => format!("seqs {} to {head} of {journal} wait", safe + 1),
    };
    notify(
        Notice::WaitsForSite,
        &format!(
            "{entries} for a site: see `tercet status`; `--class city` also shows what a takeover may give up"
        ),
    );
}

/// Tells when entries up to `to` begin to wait for a site, and when that is over.
pub(super) async fn watch_sites(client: &Client, journal: &str, to: u64) -> Infallible {
    let mut was_waiting = false;
    loop {
        // The reader itself reports a cluster that does not answer.
        if let Ok((safe, head)) = heads(client, journal).await {
            let is_waiting = safe < head.min(to);
            match (was_waiting, is_waiting) {
                (false, true) => tell_of_waiting(journal, safe, head.min(to)),
                (true, false) => notice(&format!("every site holds {journal} up to seq {safe} now")),
                _ => {}
            }
            was_waiting = is_waiting;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The safe head, and the journal's head just before. The node gives that some time to reach the sites, so ordinary lag does not show.
async fn heads(client: &Client, journal: &str) -> Result<(u64, u64), ClientError> {
    let head = client.get_journal(journal, Consistency::Linearizable).await?.head;
    Ok((client.safe_head(journal).await?, head.map_or(0, |head| head.seq)))
}
