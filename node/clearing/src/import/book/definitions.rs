//! Records in which version of its message a payment has come, if it is delivered in another. Its return has to name that version.

use tercet_iso20022::write::forward;
use tercet_proto::v1;

use crate::import::draft::entries::Draft;
use crate::import::draft::keys::Key;
use crate::import::draft::payload::asked_date;
use crate::import::lookup::books::Books;
use crate::records::IMPORT_DEFINITION;

/// The key of the note that names the definition of an imported payment's message.
pub(crate) fn definition_key(payment: &v1::Entry) -> Option<String> {
    let message_id = Some(&payment.references.as_ref()?.message_id).filter(|id| !id.is_empty())?;
    let key = Key::of(&[&payment.postings.first()?.account, &asked_date(payment)?.to_string(), message_id]);
    Some(format!("{IMPORT_DEFINITION}-{key}"))
}

/// That note, if the payment needs one.
pub(crate) fn note(books: &Books<'_>, draft: &Draft<'_>) -> Option<v1::Entry> {
    let message = draft.it.part.message().filter(|_| draft.entry.link.is_none())?;
    let delivered = forward::definition(draft.it.part.kind);
    let name = Some(message.type_name()).filter(|name| name.len() == delivered.len() && name != delivered)?;
    Some(books.note(definition_key(&draft.entry)?, name.into()))
}
