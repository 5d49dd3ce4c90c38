//! Makes the claims of an entry that a recovery has left out, in the name of its [mark](crate::left_out).
//!
//! Invariant: the claims of a hold that is left out never end.

use tercet_proto::canonical::EntryView;
use tercet_proto::v1::entry::Kind;

use super::super::claim_chain::as_left_out;
use super::{HeldReturn, Ids, Inquiry, Journal, KeyRecord, Keys, LedgerError};
use crate::left_out::read;

/// `seq` and `payload` are those of the mark.
pub(crate) fn claim_left_out(
    journal: &Journal,
    keys: &mut Keys,
    seq: u64,
    payload: &[u8],
) -> Result<(), LedgerError> {
    let [Some(entry), related, hold] = read(payload) else { return Ok(()) };
    let held_name = Ids::stated_by(&entry).instruction.zip(related.as_ref()).zip(hold.as_ref());
    let held_name = held_name
        .and_then(|((id, post), hold)| HeldReturn::new(0, id, post.to_proto(), &hold.to_proto()).name);
    let mut claim = |entry: &EntryView<'_>, target: Option<&EntryView<'_>>| {
        let mut inquiry = Inquiry::new(journal, keys, Some(seq), &|_| false);
        inquiry.entry(entry, target, held_name)?;
        let wanted = inquiry.wanted;
        for (key, content) in wanted {
            keys.insert(&key, KeyRecord::new(seq, false, as_left_out(content)));
        }
        Ok::<_, LedgerError>(())
    };
    claim(&entry, related.as_ref())?;
    // A POST has the names of its hold, whose own claims end if nothing else is posted. A part has those of the whole payment.
    related.filter(|_| entry.kind() != Kind::Reversal).map_or(Ok(()), |related| claim(&related, None))
}
