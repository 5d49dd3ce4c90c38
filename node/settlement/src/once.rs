//! Appends the one entry of a verb so that the verb can be repeated, and finds the entry of an earlier run.
//!
//! Invariant: "done before" rests on the receipt of an entry that did exactly this, never on a state that other entries could have left.

use futures::TryStreamExt;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use crate::context::{Journals, Reads};
use crate::failure::Failure;

/// A search from the head reads so many entries at a time.
const SEARCH_STEP: u64 = 10_000;

/// Appends one entry.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn append(
    client: &dyn Journals,
    journal: &str,
    entry: v1::Entry,
) -> Result<v1::Receipt, ClientError> {
    append_as(client, journal, entry, v1::DurabilityClass::Unspecified).await
}

/// Appends one entry as a class, or as the journal's if that is stronger.
///
/// # Errors
/// As [`append`].
pub async fn append_as(
    client: &dyn Journals,
    journal: &str,
    entry: v1::Entry,
    class: v1::DurabilityClass,
) -> Result<v1::Receipt, ClientError> {
    let (journal, durability_class) = (journal.to_owned(), class.into());
    let request = v1::AppendRequest { journal, entries: vec![entry], durability_class, ..Default::default() };
    let receipt = client.append(request).await?.receipts.into_iter().next();
    receipt.ok_or_else(|| ClientError::Unknown {
        message: "the cluster sent no receipt".to_owned(),
        attempts: 1,
    })
}

/// Whether an append was refused because its key is used up.
pub fn is_key_used(error: &ClientError) -> bool {
    error
        .refusal()
        .is_some_and(|refusal| matches!(refusal.reason, Reason::KeyConflict | Reason::EntryRefused))
}

/// Appends an entry that the journal's state allows only once. Its key says what it does, so that a repetition gets the same receipt. But that
/// key may be used up: by an entry that came too early, and whose refusal was recorded, or by anything else that a writer has called so. Then
/// the entry gets a key that nobody can have used.
///
/// # Errors
/// Those of `append`.
pub async fn append_named<F>(
    client: &dyn Journals,
    entry: v1::Entry,
    append: impl Fn(v1::Entry) -> F,
) -> Result<v1::Receipt, ClientError>
where
    F: Future<Output = Result<v1::Receipt, ClientError>>,
{
    match append(entry.clone()).await {
        Err(error)
            if is_key_used(&error)
                || error.refusal().is_some_and(|told| told.reason == Reason::KeyInvalid) =>
        {
            let key = format!("{:.47}-{:016x}", entry.key, client.nonce());
            append(v1::Entry { key, ..entry }).await
        }
        answer => answer,
    }
}

/// One entry of a journal.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn get(client: &dyn Reads, journal: &str, by: By) -> Result<v1::StoredEntry, ClientError> {
    client
        .get_entry(v1::GetEntryRequest { journal: journal.to_owned(), by: Some(by), ..Default::default() })
        .await
}

/// The receipt of a booked entry: the same entry again gets the receipt that it got first.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn receipt_of(
    client: &dyn Journals,
    journal: &str,
    stored: v1::StoredEntry,
) -> Result<v1::Receipt, ClientError> {
    append(client, journal, stored.entry.unwrap_or_default()).await
}

/// The booked entry with this key, if there is one.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn booked(
    client: &dyn Reads,
    journal: &str,
    key: &str,
) -> Result<Option<v1::StoredEntry>, ClientError> {
    match get(client, journal, By::Key(key.to_owned())).await {
        Ok(stored) => Ok(Some(stored).filter(|stored| stored.refused.is_none())),
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The newest booked entry that is wanted. Reads the journal backwards, so it is for entries whose key is not known.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn newest(
    client: &dyn Journals,
    journal: &str,
    is_wanted: impl Fn(&v1::StoredEntry) -> bool,
) -> Result<Option<v1::StoredEntry>, ClientError> {
    let head = client.get_journal(journal).await?.head;
    let (mut to_seq, mut found) = (head.map_or(0, |head| head.seq), None);
    while to_seq > 0 && found.is_none() {
        let from_seq = to_seq.saturating_sub(SEARCH_STEP) + 1;
        let mut entries = client.read(v1::ReadRequest {
            journal: journal.to_owned(),
            from_seq,
            to_seq,
            ..Default::default()
        });
        while let Some(stored) = entries.try_next().await? {
            if stored.refused.is_none() && is_wanted(&stored) {
                found = Some(stored);
            }
        }
        to_seq = from_seq - 1;
    }
    Ok(found)
}

pub fn is_refused_as(error: &ClientError, reason: Reason) -> bool {
    error.refusal().is_some_and(|refusal| refusal.reason == reason)
}

/// The entries with the keys `PREFIX-1`, `PREFIX-2` and so on, refused ones included.
pub(crate) async fn numbered(
    client: &dyn Reads,
    journal: &str,
    prefix: &str,
) -> Result<Vec<v1::StoredEntry>, Failure> {
    let mut found = Vec::new();
    loop {
        match get(client, journal, By::Key(format!("{prefix}-{}", found.len() + 1))).await {
            Ok(stored) => found.push(stored),
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => {
                return Ok(found);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Whether an entry has this key, booked or refused.
pub async fn is_taken(client: &dyn Reads, journal: &str, key: &str) -> Result<bool, ClientError> {
    match get(client, journal, By::Key(key.to_owned())).await {
        Err(error) if is_refused_as(&error, Reason::EntryNotFound) => Ok(false),
        found => found.map(|_| true),
    }
}
