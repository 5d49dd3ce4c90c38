//! The leader's part in the clearing rules, which applying cannot do itself.
//!
//! Invariant: no cover is proposed without the condition that its session is not FINAL.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tercet_ledger::records::step_subject;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};

use crate::ledger::PreparedCommand;
use crate::placement::Class;
use crate::raft::group::Group;
use crate::requests::reader::look_up_in_turn;

/// The metadata that names the key of the entry that has a reference already.
const DUPLICATE_OF: &str = "duplicate_of";
/// The same for the entry that another one may repeat.
const MAY_REPEAT: &str = "may_repeat";

/// Whether it is the amendment that lets holds state their own time-out.
pub(super) fn permits_own_timeouts(request: &v1::AppendRequest) -> bool {
    matches!(request.entries.first().and_then(|entry| entry.body.as_ref()), Some(Body::Amendment(it)) if it.own_hold_timeouts)
}

/// Refuses to raise a journal's class while the remote site is away, because that would stop its payments.
pub(super) fn check_class_raise(group: &Group, request: &v1::AppendRequest) -> Result<(), Refusal> {
    let raises = matches!(request.entries.first().and_then(|entry| entry.body.as_ref()), Some(Body::Amendment(it)) if it.default_class() == v1::DurabilityClass::Geo);
    if raises && group.classes_of(&request.journal).current() == Class::City {
        group.ensure_undegraded()?;
    }
    Ok(())
}

/// An amendment for unique references includes the payment rules. Other commands stay as they are.
pub(super) fn with_payment_rules(
    request: &v1::AppendRequest,
    command: &Arc<PreparedCommand>,
) -> Result<Arc<PreparedCommand>, Refusal> {
    match request.entries.first().and_then(|entry| entry.body.as_ref()) {
        Some(Body::Amendment(it)) if it.unique_references => command.with_payment_rules().map(Arc::new),
        _ => Ok(command.clone()),
    }
}

/// The sessions and currencies of the covers in a request.
pub(super) fn covers(request: &v1::AppendRequest) -> Vec<(u32, &str)> {
    #[derive(Deserialize)]
    struct Cover {
        #[serde(rename = "cover")]
        _cover: IgnoredAny,
    }
    let notes = request.entries.iter().filter(|entry| entry.kind() == Kind::Note);
    notes
        .filter_map(|note| {
            let subject = step_subject(&note.key)?;
            serde_json::from_slice::<Cover>(&note.payload).ok().map(|_| subject)
        })
        .collect()
}

/// The keys of some entries. One that cannot be read now is left out, because the refusal that names it is true without its key.
async fn keys_of(group: &Arc<Group>, journal: &str, mut seqs: Vec<u64>) -> BTreeMap<u64, String> {
    seqs.sort_unstable();
    seqs.dedup();
    let keys = look_up_in_turn(group, journal, move |reader| {
        let mut keys = BTreeMap::new();
        reader.look_up(&seqs, |_, stored| {
            keys.insert(stored.seq, stored.entry.key().to_owned());
            Ok(())
        })?;
        Ok(keys)
    });
    keys.await.unwrap_or_default()
}

/// Adds the first entry's key to the refusal of a duplicate or a doubt. Other refusals stay as they are.
pub(super) async fn name_first_entry(group: &Arc<Group>, journal: &str, mut refusal: Refusal) -> Refusal {
    let name = [DUPLICATE_OF, MAY_REPEAT].into_iter().find(|name| refusal.metadata.contains_key(*name));
    let seq = refusal.metadata.get("seq").and_then(|seq| seq.parse().ok());
    let Some((name, seq)) = name.zip(seq) else { return refusal };
    let Some(key) = keys_of(group, journal, vec![seq]).await.remove(&seq) else { return refusal };
    refusal.message = format!("{}, under the key {}", refusal.message, quote(&key));
    refusal.with(name, key)
}

/// The same for the receipts of a request that records refusals. Applying reports a duplicate there like a key that is taken.
pub(super) async fn name_first_entries(group: &Arc<Group>, journal: &str, receipts: &mut [v1::Receipt]) {
    if !group.state().ledger().journal(journal).is_some_and(|journal| journal.has_unique_references()) {
        return;
    }
    let first_seq = |receipt: &v1::Receipt| -> Option<u64> {
        receipt.refused.as_ref().filter(|_| receipt.seq == 0)?.metadata.get("seq")?.parse().ok()
    };
    let keys = keys_of(group, journal, receipts.iter().filter_map(first_seq).collect()).await;
    for receipt in receipts {
        let first = first_seq(receipt)
            .and_then(|seq| keys.get_key_value(&seq))
            .filter(|(_, key)| **key != receipt.key);
        if let Some(((seq, key), refused)) = first.zip(receipt.refused.as_mut()) {
            if let Some(named) = refused.metadata.get_mut(MAY_REPEAT) {
                named.clone_from(key);
            } else {
                refused.message =
                    format!("references: seq {seq} has this reference already, under the key {}", quote(key));
            }
            refused.metadata.extend([
                ("field".to_owned(), "references".to_owned()),
                (DUPLICATE_OF.to_owned(), key.clone()),
            ]);
        }
    }
}
