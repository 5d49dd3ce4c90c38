//! A held payment is two entries. Its POST moves the money, and may leave its references and its payload to its HOLD.

use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::get_entry_request::By;

use crate::context::Journals;
use crate::once;

fn fill(post: &mut v1::Entry, hold: v1::Entry) {
    if post.payload.is_empty() {
        post.payload = hold.payload;
    }
    let (own, held) = (post.references.get_or_insert_default(), hold.references.unwrap_or_default());
    for (own, held) in [
        (&mut own.message_id, held.message_id),
        (&mut own.instruction_id, held.instruction_id),
        (&mut own.end_to_end_id, held.end_to_end_id),
        (&mut own.transaction_id, held.transaction_id),
        (&mut own.clearing_system_reference, held.clearing_system_reference),
        (&mut own.uetr, held.uetr),
    ] {
        if own.is_empty() {
            *own = held;
        }
    }
}

/// A POST with what only its hold says, and any other entry as it is. The hashes stay those of the stored entry.
pub(crate) async fn completed(
    client: &dyn Journals,
    journal: &str,
    mut stored: v1::StoredEntry,
) -> Result<v1::StoredEntry, ClientError> {
    if let Some(post) = stored.entry.as_mut().filter(|entry| entry.kind() == Kind::Post)
        && let Some(link) = &post.link
        && let Some(hold) = once::get(client, journal, By::Key(link.key.clone())).await?.entry
    {
        fill(post, hold);
    }
    Ok(stored)
}

/// The [`completed`] POST of a hold that was posted, and any other entry completed itself.
pub(crate) async fn paying_entry(
    client: &dyn Journals,
    journal: &str,
    mut stored: v1::StoredEntry,
) -> Result<v1::StoredEntry, ClientError> {
    if let Some(hold) = stored.entry.as_ref().filter(|entry| entry.kind() == Kind::Hold) {
        // Only a look-up by key tells what has become of a hold.
        let fate = once::get(client, journal, By::Key(hold.key.clone())).await?.fate;
        if let Some(posted) = fate.filter(|fate| fate.state() == State::Posted) {
            stored = once::get(client, journal, By::Seq(posted.by_seq)).await?;
        }
    }
    completed(client, journal, stored).await
}
