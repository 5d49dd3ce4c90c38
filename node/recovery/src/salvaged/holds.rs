//! Marks holds as salvaged, so that they do not time out while their POSTs may still be among the lost entries.
//!
//! Invariant: the mark is booked before its hold.

use tercet_ledger::records::salvaged_hold_key;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;

use crate::control::Control;
use crate::error::Error;

/// Books a NOTE for each hold among `entries` that could time out. Call it just before they are appended, because a salvaged amendment
/// may have set the time-out a moment ago.
pub(crate) async fn mark_holds<'a>(
    client: &dyn Control,
    journal: &str,
    entries: impl Iterator<Item = &'a v1::Entry>,
) -> Result<(), Error> {
    let holds: Vec<_> =
        entries.filter(|entry| entry.kind() == Kind::Hold && entry.expires_on.is_empty()).collect();
    if holds.is_empty() {
        return Ok(());
    }
    let settings = client.get_journal(journal).await?;
    if settings.hold_timeout_from == 0 && settings.own_hold_timeouts_from == 0 {
        return Ok(());
    }
    let note = |hold: &v1::Entry| v1::Entry {
        key: salvaged_hold_key(&hold.key),
        kind: Kind::Note.into(),
        business_date: settings.business_date.clone(),
        ..Default::default()
    };
    // Any entry under the key is a mark: also one of an earlier date, and one that is recorded as refused because of a cut-off.
    let request = v1::AppendRequest {
        journal: journal.to_owned(),
        entries: holds.into_iter().map(note).collect(),
        on_refusal: OnRefusal::Record.into(),
        ..Default::default()
    };
    client.append(request).await.map_err(|cause| Error::Marking { journal: journal.to_owned(), cause })?;
    Ok(())
}
