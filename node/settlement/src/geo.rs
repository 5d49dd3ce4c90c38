//! Appends an entry that no takeover may lose.
//!
//! Invariant: only a receipt says that the remote site has an entry. So a repetition sends the entry again.

use std::sync::OnceLock;
use std::time::Duration;

use futures::TryStreamExt;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Cause;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::append_request::OnRefusal;

use crate::context::{Journals, Reads};
use crate::failure::Failure;
use crate::once::{append_as, append_named, booked, is_refused_as};

/// How long `--anyway` waits for the remote site.
const REMOTE_WAIT: Duration = Duration::from_secs(3);

/// How an operator goes on if the remote site does not answer.
pub const WITHOUT_REMOTE_SITE: &str = "--anyway=no-remote-site --reason TEXT goes on without the remote site";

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
    place(client, journal, entry, append, anyway).await
}

/// Like [`append_geo`], for one request of several entries, whose keys must be free and whose conditions must hold. The receipt is that of the last.
///
/// # Errors
/// As [`append_geo`].
pub async fn append_all_geo(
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
    let last = entries.last().cloned().unwrap_or_default();
    place(client, journal, &last, append, anyway).await
}

/// A request that is booked as a whole, if its conditions hold.
pub fn request(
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
pub async fn strongest_class(client: &dyn Reads) -> Result<DurabilityClass, ClientError> {
    let nodes = client.topology().await?.nodes;
    let mut sites = nodes.iter().filter(|node| node.is_voter()).map(|node| &node.site);
    let has_one_site = sites.next().is_none_or(|first| sites.all(|site| site == first));
    Ok(if has_one_site { DurabilityClass::City } else { DurabilityClass::Geo })
}

/// The receipt of an entry that is booked already, without an attestation.
async fn earlier_receipt(
    client: &dyn Journals,
    journal: &str,
    entry: &v1::Entry,
) -> Result<Option<v1::Receipt>, ClientError> {
    let stored =
        booked(client, journal, &entry.key).await?.filter(|stored| stored.entry.as_ref() == Some(entry));
    Ok(stored.map(|stored| v1::Receipt {
        seq: stored.seq,
        key: entry.key.clone(),
        replayed: true,
        ..Default::default()
    }))
}

/// Where an entry is, by reads alone. It waits a moment for the remote site.
pub(crate) async fn reach_of(client: &dyn Reads, journal: &str, seq: u64) -> Result<Reach, ClientError> {
    if client.topology().await?.alone {
        return Ok(Reach::Alone);
    }
    let durability_class = strongest_class(client).await?.into();
    let request = v1::ReadRequest {
        journal: journal.to_owned(),
        from_seq: seq,
        to_seq: seq,
        durability_class,
        ..Default::default()
    };
    match client.read(request).try_next().await {
        Err(error) if is_refused_as(&error, Reason::PlacementUnreachable) => Ok(Reach::CityOnly),
        read => Ok(read?.map_or(Reach::CityOnly, |_| Reach::EverySite)),
    }
}

/// Names the override, if that helps. In a journal of class geo only the policy does, which the node's refusal names.
async fn with_way_on(client: &dyn Journals, journal: &str, error: ClientError) -> Failure {
    let may_help = match error.refusal() {
        Some(told) if told.cause() == Some(Cause::SiteAway) => {
            client.get_journal(journal).await.is_ok_and(|it| it.default_class() != DurabilityClass::Geo)
        }
        Some(told) => told.reason == Reason::PlacementUnreachable,
        None => false,
    } || matches!(error, ClientError::Unknown { .. });
    let mut failure = Failure::from(error);
    if may_help {
        failure.message = format!("{}; {WITHOUT_REMOTE_SITE}", failure.message);
    }
    failure
}

/// `last` is the last entry of what `append` sends.
async fn place<F>(
    client: &dyn Journals,
    journal: &str,
    last: &v1::Entry,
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
        let in_city = match earlier_receipt(client, journal, last).await? {
            Some(receipt) => receipt,
            None => append(DurabilityClass::City).await?,
        };
        match tokio::time::timeout(REMOTE_WAIT, append(DurabilityClass::Geo)).await {
            Ok(Ok(receipt)) => v1::Receipt { attestation: receipt.attestation, ..in_city },
            _ => in_city,
        }
    } else {
        match append(DurabilityClass::Geo).await {
            Ok(receipt) => receipt,
            Err(error) => return Err(with_way_on(client, journal, error).await),
        }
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
