//! Notices a changed message where only their positions identify payments. A line that has moved would be paid again.
//!
//! The first version of such a message leaves a NOTE with its hash, under a key of its participant, type, date and MsgId. It is also compared with
//! the entries that the journal has of that message, which need not have such a note.
//!
//! Invariants: of two versions, only one books anything, also at the same time; the bytes of these notes never change.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tercet_iso20022::message::minor_units;
use tercet_iso20022::write::forward;
use tercet_proto::canonical::{BusinessDate, Sha256};
use tercet_proto::client::ClientError;
use tercet_proto::v1;

use super::books::Books;
use super::claims::{WantedMarks, note};
use super::entries::{Draft, Terms};
use super::history::{History, message_mark};
use super::input::{Instruction, Part};
use super::keys::{Key, has_only_position};
use super::paid::Paid;
use super::payload::asked_date;
use super::slots::MAX_DRAFTS;
use super::twins::by_holder;
use crate::failure::Failure;
use crate::participants::bank_name;
use crate::records::{IMPORT_DEFINITION, IMPORT_MESSAGE};
use crate::text::hex;

/// A message whose payments all have references is searched for by the keys of so many positions.
const SEARCHED_POSITIONS: usize = 4;

/// The payments of a message that one participant makes on one date.
#[derive(Debug)]
struct Share<'a> {
    part: usize,
    bank: &'a str,
    date: BusinessDate,
    /// Whether only its position identifies one of them, and how many of those the journal would take and lacks.
    has_positions: bool,
    unrecorded: usize,
}

fn shares<'a>(books: &Books<'_>, at: usize, part: &'a Part<'_>) -> Vec<Share<'a>> {
    let mut shares = BTreeMap::new();
    for it in part.transactions().filter(|it| it.objection.is_none()) {
        let terms = Terms::of(&it, &books.calendar, &books.currencies).ok();
        let Some(Terms { date, .. }) = terms.filter(|terms| !books.calendar.is_closed(terms.date)) else {
            continue;
        };
        let Some(account) = books.banks.account(it.debited_agent) else { continue };
        let new = Share { part: at, bank: it.debited_agent, date, has_positions: false, unrecorded: 0 };
        let share = shares.entry((account, date)).or_insert(new);
        if has_only_position(it.tx_id, it.uetr) {
            share.has_positions = true;
            share.unrecorded += usize::from(books.banks.account(it.credited_agent).is_some());
        }
    }
    shares.into_values().collect()
}

/// The key of the note that names the definition of an imported payment's message.
pub(crate) fn definition_key(payment: &v1::Entry) -> Option<String> {
    let message_id = Some(&payment.references.as_ref()?.message_id).filter(|id| !id.is_empty())?;
    let key = Key::of(&[&payment.postings.first()?.account, &asked_date(payment)?.to_string(), message_id]);
    Some(format!("{IMPORT_DEFINITION}-{}", hex(&key.0)))
}

/// That note, for a payment that has come in another version than it is delivered in. Its return has to name that version.
pub(super) fn definition(books: &Books<'_>, draft: &Draft<'_>) -> Option<v1::Entry> {
    let message = draft.it.part.message().filter(|_| draft.entry.link.is_none())?;
    let delivered = forward::definition(draft.it.part.kind);
    let name = Some(message.type_name()).filter(|name| name.len() == delivered.len() && name != delivered)?;
    Some(note(definition_key(&draft.entry)?, "", books.calendar.today?, name.into()))
}

/// The indexes of the messages that must book nothing.
pub(super) async fn changed(
    books: &Books<'_>,
    history: &mut History<'_>,
    parts: &[Part<'_>],
) -> Result<HashSet<usize>, Failure> {
    let messages = parts.iter().enumerate().filter(|(_, part)| part.message().is_some());
    let mut shares: Vec<Share<'_>> = messages.flat_map(|(at, part)| shares(books, at, part)).collect();
    let with_previous = shares.iter().any(|share| Some(share.date) < books.calendar.today);
    if shares.iter().any(|share| share.has_positions) {
        history.read_dates(with_previous).await?;
    } else if !shares.is_empty() {
        let keys = shares.iter().flat_map(|share| {
            let part = &parts[share.part];
            let key = |position| Key::by_position(part, share.bank, share.date, position).text(1);
            (1..=SEARCHED_POSITIONS.min(part.len() + 1)).map(key)
        });
        let keys: Vec<String> = keys.collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        history.search_or_read(&keys, with_previous, &WantedMarks::new(HashSet::new())).await?;
    }
    let mut changed = compare_with_entries(books, history, parts, &mut shares).await?;
    let (mut notes, mut hashes, mut seen) = (Vec::new(), HashMap::new(), HashMap::new());
    for share in &shares {
        let part = &parts[share.part];
        let key = Key::by_position(part, &books.banks.participant(share.bank), share.date, 0);
        if !changed.contains(&share.part)
            && *seen.entry(key).or_insert(share.has_positions) != share.has_positions
        {
            changed.insert(share.part);
        }
        if share.unrecorded > 0 && !changed.contains(&share.part) {
            let key = format!("{IMPORT_MESSAGE}-{}", hex(&key.0));
            let hash = hashes.entry(share.part).or_insert_with(|| hash(part));
            notes.push((share.part, note(key, "", books.calendar.entry_date(share.date), hash.clone())));
        }
    }
    changed.extend(append_notes(books, &notes).await?);
    Ok(changed)
}

/// The messages of which the journal has an entry that they lack.
async fn compare_with_entries(
    books: &Books<'_>,
    history: &History<'_>,
    parts: &[Part<'_>],
    shares: &mut [Share<'_>],
) -> Result<HashSet<usize>, ClientError> {
    let (banks, mut seqs) = (&books.banks, BTreeSet::new());
    let mut by_message: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, share) in shares.iter().enumerate() {
        let (id, family) =
            (parts[share.part].id.as_str(), banks.family(banks.account(share.bank).unwrap_or_default()));
        let kinds = [true].into_iter().chain(share.has_positions.then_some(false));
        seqs.extend(
            kinds.flat_map(|by_position| history.seqs(message_mark(&family, share.date, id, by_position))),
        );
        by_message.entry(id).or_default().push(at);
    }
    let (mut changed, mut keys) = (HashSet::new(), HashMap::new());
    let compare = |stored: v1::StoredEntry| {
        let Some(paid) = Paid::recorded(stored.clone()) else { return };
        let by_position = has_only_position(&paid.references.transaction_id, &paid.references.uetr);
        for at in by_message.get(paid.references.message_id.as_str()).into_iter().flatten() {
            let share = &mut shares[*at];
            if paid.dates[0] != Some(share.date) || !banks.owns(share.bank, &paid.debited) {
                continue;
            }
            let part = &parts[share.part];
            let keys: &HashMap<Key, usize> = keys.entry(share.part).or_insert_with(|| indexes_by_key(part));
            let is_kept = match Key::parse(&paid.key).and_then(|(key, _)| part.transaction(*keys.get(&key)?))
            {
                Some(it) if by_position => {
                    share.unrecorded = share.unrecorded.saturating_sub(1);
                    let terms = Terms::of(&it, &books.calendar, &books.currencies);
                    let draft = terms.and_then(|terms| Draft::of_payment(&it, terms));
                    draft
                        .is_ok_and(|draft| by_holder(&draft, &stored).is_some_and(|outcome| outcome.is_known))
                }
                Some(_) => true,
                None => {
                    !by_position && (!share.has_positions || stored.refused.is_some())
                        || banks.participant(share.bank) != banks.owner(&paid.debited)
                        || paid.message_type(banks).is_some_and(|kind| kind != part.kind)
                }
            };
            changed.extend((!is_kept).then_some(share.part));
        }
    };
    history.each(&seqs, compare).await?;
    Ok(changed)
}

fn indexes_by_key(part: &Part<'_>) -> HashMap<Key, usize> {
    let key = |it: &Instruction<'_>| Some(Key::of_payment(it, it.debited_agent, it.date?));
    part.transactions().enumerate().filter_map(|(at, it)| Some((key(&it)?, at))).collect()
}

/// A hash of a message's payments, however the file is saved and whatever the journal declares.
fn hash(part: &Part<'_>) -> Vec<u8> {
    let mut hasher = Sha256::default();
    for it in part.transactions() {
        let amount =
            minor_units(it.amount_text, 4).map_or_else(|_| it.amount_text.to_owned(), |it| it.to_string());
        let texts =
            [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr, it.date_text, it.currency, &amount];
        let chain = it.particulars.chain;
        let banks = [chain.instructing, chain.debtor_agent, chain.debtor, chain.instructed].into_iter();
        let banks = banks.chain(chain.intermediaries).chain([chain.creditor_agent, chain.creditor]);
        let banks = Vec::from_iter(banks.map(|bank| bank_name(bank.unwrap_or_default())));
        hasher.update(format!("{}\0{}\0", texts.join("\0"), banks.join("\0")));
    }
    hasher.finalize().to_vec()
}

/// Returns the parts whose note has lost its key to another version. A note that is recorded as refused keeps its key, and serves as well.
async fn append_notes(
    books: &Books<'_>,
    mut notes: &[(usize, v1::Entry)],
) -> Result<Vec<usize>, ClientError> {
    let mut lost = Vec::new();
    while !notes.is_empty() {
        let mut keys = HashSet::new();
        let distinct = notes.iter().take(MAX_DRAFTS).take_while(|(_, note)| keys.insert(&note.key)).count();
        let (request, rest) = notes.split_at(distinct);
        let entries = request.iter().map(|(_, note)| note.clone()).collect();
        let receipts = books.append_notes(entries).await?;
        for ((part, note), receipt) in request.iter().zip(receipts) {
            // After a cut-off, the same note may have another date.
            let is_ours = |stored: v1::StoredEntry| stored.entry.is_some_and(|it| it.payload == note.payload);
            if receipt.seq == 0 && !books.entry(note.key.clone()).await?.is_some_and(is_ours) {
                lost.push(*part);
            }
        }
        notes = rest;
    }
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use super::super::files::InputFile;
    use super::super::input::Rules;
    use super::*;

    #[test]
    fn a_moved_payment_makes_another_version_and_a_spelling_does_not() {
        let version = |amounts: [&str; 2]| {
            let [first, second] =
                amounts.map(|it| format!("<CdtTrfTxInf><IntrBkSttlmAmt>{it}</IntrBkSttlmAmt></CdtTrfTxInf>"));
            let header = "<GrpHdr><MsgId>M</MsgId><IntrBkSttlmDt>2026-01-05</IntrBkSttlmDt></GrpHdr>";
            let saved = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&saved, format!("<FICdtTrf>{header}{first}{second}</FICdtTrf>")).unwrap();
            let file = InputFile { path: saved.path().into(), ..InputFile::default() };
            let parts = Rules::default().read(&file);
            assert_eq!(indexes_by_key(&parts[0]).len(), 2);
            hash(&parts[0])
        };
        assert_eq!(version(["1", "2"]), version(["1.00", "02"]));
        assert_ne!(version(["1", "2"]), version(["2", "1"]));
    }
}
