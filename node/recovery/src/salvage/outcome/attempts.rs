//! The keys under which one transaction can be booked. Pure.

use tercet_base::hex::encode as hex;
use tercet_ledger::identity::Label;
use tercet_ledger::records::IMPORTED;
use tercet_proto::canonical::sha256;

use crate::salvaged::now::has_import_suffix;

/// The last suffix that `tercet import` tries.
const LAST_ATTEMPT: u8 = 9;
/// The beginning of the key under which a refused entry is booked again, behind its label.
const REBOOKED: &str = "rebooked:";

pub(in crate::salvage) fn is_imported(key: &str) -> bool {
    key.starts_with(IMPORTED)
}

fn first_attempt(key: &str) -> &str {
    key.rsplit_once(':').filter(|_| has_import_suffix(key)).map_or(key, |(first, _)| first)
}

pub(super) fn rebooked_stem(key: &str, label: Option<Label>) -> String {
    format!("{}{REBOOKED}{}", label.map_or("", Label::prefix), hex(&sha256(key.as_bytes())[..16]))
}

/// The hash in a key that salvage has made.
pub(in crate::salvage) fn rebooked_hash(key: &str) -> Option<&str> {
    let unlabelled = key.strip_prefix(Label::of(key).map_or("", Label::prefix))?;
    Some(unlabelled.strip_prefix(REBOOKED)?.split_once(':')?.0)
}

/// The keys of a transaction, in the order in which they are tried. They never change: a later salvage must find what was rebooked.
pub(in crate::salvage) fn attempt_keys(key: &str) -> impl Iterator<Item = String> + use<> {
    let first = first_attempt(key).to_owned();
    // A suffix must fit the 64 bytes of a key.
    let stem = if is_imported(key) && first.len() <= 62 {
        first.clone()
    } else {
        rebooked_stem(key, Label::of(key))
    };
    std::iter::once(first).chain((2..=LAST_ATTEMPT).map(move |attempt| format!("{stem}:{attempt}")))
}

/// Names a transaction, whichever of its attempts has this key.
pub(in crate::salvage) fn transaction_of(key: &str) -> String {
    rebooked_hash(key).map_or_else(|| hex(&sha256(first_attempt(key).as_bytes())[..16]), str::to_owned)
}
