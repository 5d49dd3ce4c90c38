//! Appends the amendment of `tercet journal amend --production` so that no takeover loses it.
//!
//! Invariant: the command succeeds only if every site has the amendment, or a waiver says why not. That holds for a repetition, too.

use tercet_clearing::geo::{Reach, WITHOUT_REMOTE_SITE, append_geo};
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_ledger::doubts::without_remote_site;
use tercet_proto::client::Client;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{self, Consistency};

use crate::common::anyway::AnywayArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::once;
use crate::common::output::warn;

const ADVICE: &str =
    "repeat the command when the remote site is back, or with --anyway=no-remote-site --reason TEXT";

pub(super) fn overrides(anyway: &AnywayArgs, is_production: bool) -> Result<Overrides, Failure> {
    let given = anyway.given()?;
    if given.doubts.iter().any(|doubt| !is_production || *doubt != Doubt::NoRemoteSite) {
        return Err(Failure::input(
            "an amendment has only one override: --production --anyway=no-remote-site --reason TEXT",
        ));
    }
    Ok(given)
}

/// Sends the amendment of a production journal again, because only its receipt says where it is.
pub(super) async fn confirm(
    client: &Client,
    journal: &v1::Journal,
    overrides: &Overrides,
) -> Result<(), Failure> {
    let stored = once::get(client, &journal.name, By::Seq(journal.production_from)).await?;
    place(client, &journal.name, &stored.entry.unwrap_or_default(), overrides).await.map(drop)
}

pub(super) async fn place(
    client: &Client,
    name: &str,
    entry: &v1::Entry,
    overrides: &Overrides,
) -> Result<v1::Receipt, Failure> {
    let is_overridden = overrides.allows(Doubt::NoRemoteSite);
    let placed = Box::pin(append_geo(client, name, entry, is_overridden)).await;
    let (receipt, reach) = placed.map_err(|mut failure| {
        failure.message = failure.message.replace(WITHOUT_REMOTE_SITE, ADVICE);
        failure
    })?;
    let risk = format!(
        "{name} is a production journal, but its amendment (seq {}) is not at the remote site, so a takeover could undo it",
        receipt.seq
    );
    match reach {
        Reach::EverySite => {}
        Reach::Alone => warn("after the takeover, the amendment is in one site only"),
        Reach::CityOnly if is_overridden => {
            // A waiver counts only behind the amendment.
            let journal = client.get_journal(name, Consistency::Linearizable).await?;
            let findings = [without_remote_site("the amendment for production".to_owned())];
            overrides.record(client, &journal, &findings).await.map_err(|error| {
                Failure::new(
                    Exit::InPart,
                    format!("{risk}. Its waiver is missing; repeat the command: {error}"),
                )
            })?;
            warn(&risk);
        }
        Reach::CityOnly => return Err(Failure::new(Exit::InPart, format!("{risk}; {ADVICE}"))),
    }
    Ok(receipt)
}
