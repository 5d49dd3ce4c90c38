//! Appends an entry that no takeover may lose.
//!
//! Invariant: only a receipt says that the remote site has an entry. So a repetition sends the entry again.

use std::sync::OnceLock;
use std::time::Duration;

use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::append_request::OnRefusal;

use crate::context::Journals;
use crate::failure::Failure;
use crate::once::{append_as, append_named};

/// How long `--anyway` waits for the remote site.
const REMOTE_WAIT: Duration = Duration::from_secs(3);

/// Where an entry is known to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// In every site. There may be only one.
    EverySite,
    /// In the site that a takeover has left.
    Alone,
    /// Not at the remote site.
    CityOnly,
}

/// Appends an entry as class geo, if there is a remote site. With `anyway`, class city will do if that site does not answer.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn append_geo(
    client: &dyn Journals,
    journal: &str,
    entry: &v1::Entry,
    anyway: bool,
) -> Result<(v1::Receipt, Reach), Failure> {
    // The entry gets another key if its own is taken. A repetition has to use that one.
    let booked_key = &OnceLock::new();
    let append = |class| async move {
        let entry = v1::Entry { key: booked_key.get().unwrap_or(&entry.key).clone(), ..entry.clone() };
        let receipt = append_named(client, entry, |entry| append_as(client, journal, entry, class)).await?;
        booked_key.get_or_init(|| receipt.key.clone());
        Ok(receipt)
    };
    place(client, append, anyway).await
}

/// Like [`append_geo`], for one request of several entries, whose keys must be free and whose conditions must hold. The receipt is that of the last.
///
/// # Errors
/// As [`append_geo`].
pub(crate) async fn append_all_geo(
    client: &dyn Journals,
    journal: &str,
    (entries, conditions): (&[v1::Entry], &[v1::Condition]),
    anyway: bool,
) -> Result<(v1::Receipt, Reach), Failure> {
    let append = |class: DurabilityClass| async move {
        let request = request(journal, entries.to_vec(), conditions.to_vec(), class);
        let receipt = client.append(request).await?.receipts.pop();
        receipt.ok_or_else(|| ClientError::Unknown {
            message: "the cluster sent no receipt".to_owned(),
            attempts: 1,
        })
    };
    place(client, append, anyway).await
}

/// A request that is booked as a whole, if its conditions hold.
pub(crate) fn request(
    journal: &str,
    entries: Vec<v1::Entry>,
    conditions: Vec<v1::Condition>,
    class: DurabilityClass,
) -> v1::AppendRequest {
    let on_refusal =
        if conditions.is_empty() { OnRefusal::RefuseAll } else { OnRefusal::RefuseAllConditional };
    v1::AppendRequest {
        journal: journal.to_owned(),
        entries,
        conditions,
        on_refusal: on_refusal.into(),
        durability_class: class.into(),
        ..Default::default()
    }
}

/// Class geo, unless all voters are in one site.
pub(crate) async fn strongest_class(client: &dyn Journals) -> Result<DurabilityClass, ClientError> {
    let nodes = client.topology().await?.nodes;
    let mut sites = nodes.iter().filter(|node| node.role == "voter").map(|node| &node.site);
    let has_one_site = sites.next().is_none_or(|first| sites.all(|site| site == first));
    Ok(if has_one_site { DurabilityClass::City } else { DurabilityClass::Geo })
}

async fn place<F>(
    client: &dyn Journals,
    append: impl Fn(DurabilityClass) -> F,
    anyway: bool,
) -> Result<(v1::Receipt, Reach), Failure>
where
    F: Future<Output = Result<v1::Receipt, ClientError>>,
{
    if strongest_class(client).await? == DurabilityClass::City {
        return Ok((append(DurabilityClass::City).await?, Reach::EverySite));
    }
    let receipt = if anyway {
        // Class city goes first: an entry that was stored as class geo gets no receipt without the remote site.
        let in_city = append(DurabilityClass::City).await?;
        match tokio::time::timeout(REMOTE_WAIT, append(DurabilityClass::Geo)).await {
            Ok(Ok(receipt)) => v1::Receipt { attestation: receipt.attestation, ..in_city },
            _ => in_city,
        }
    } else {
        append(DurabilityClass::Geo).await.map_err(|error| {
            let is_unplaced = error.refusal().is_some_and(|told| told.reason == Reason::PlacementUnreachable);
            let may_be_remote = is_unplaced || matches!(error, ClientError::Unknown { .. });
            let mut failure = Failure::from(error);
            if may_be_remote {
                failure.message.push_str("; --anyway goes on without the remote site");
            }
            failure
        })?
    };
    let reach = match &receipt.attestation {
        Some(placed) if placed.alone => Reach::Alone,
        Some(placed) if !placed.degraded && placed.durability_class() == DurabilityClass::Geo => {
            Reach::EverySite
        }
        _ => Reach::CityOnly,
    };
    Ok((receipt, reach))
}
