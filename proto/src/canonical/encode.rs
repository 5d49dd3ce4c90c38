//! Validates a client's entry, and encodes its client part.
//!
//! Invariants: all rules of the data model that need no state are checked here and only here; a refusal names the field relative to
//! the entry (`postings[2].amount`), and leaves the output unchanged.

use super::extras::{Shape, write_extras};
use super::rules::{currency_code, is_name, is_new_account, is_reference, name_fault};
use super::{BusinessDate, ENTRY_VERSION, EntryFields, PostingFields};
use crate::limits::{
    MAX_ACCOUNT_BYTES, MAX_AMOUNT, MAX_KEY_BYTES, MAX_PAYLOAD_BYTES, MAX_POSTINGS, MIN_AMOUNT, MIN_POSTINGS,
};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::quote;
use crate::v1::Entry;
use crate::v1::entry::Kind;
use crate::v1::posting::Side;

/// Which names the accounts of postings may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountNames {
    /// None with a hidden character.
    New,
    /// Those of a migrated journal, too, which may have hidden characters.
    Stored,
}

/// Appends the client part of `entry` to `out`.
///
/// # Errors
/// A [`Refusal`] that names the first invalid field, relative to the entry. `out` is unchanged then.
pub fn encode_entry(entry: &Entry, out: &mut Vec<u8>) -> Result<(), Refusal> {
    encode_fields(&entry.into(), AccountNames::New, out).map(drop)
}

/// Like [`encode_entry`], but accounts may have hidden characters, as those of a migrated journal may.
///
/// # Errors
/// As [`encode_entry`].
pub fn encode_stored_entry(entry: &Entry, out: &mut Vec<u8>) -> Result<(), Refusal> {
    encode_fields(&entry.into(), AccountNames::Stored, out).map(drop)
}

/// The accounts of an entry's postings that only [`encode_stored_entry`] accepts.
pub fn hidden_accounts(entry: &Entry) -> impl Iterator<Item = &str> {
    let accounts = entry.postings.iter().map(|posting| posting.account.as_str());
    accounts.filter(|account| !is_new_account(account) && is_name(account, MAX_ACCOUNT_BYTES))
}

/// Like [`encode_entry`]. Returns the entry's kind and business date.
pub(crate) fn encode_fields(
    entry: &EntryFields<'_>,
    names: AccountNames,
    out: &mut Vec<u8>,
) -> Result<(Kind, BusinessDate), Refusal> {
    let start = out.len();
    let written = write_entry(entry, start, names, out);
    if written.is_err() {
        out.truncate(start);
    }
    written
}

fn write_entry(
    entry: &EntryFields<'_>,
    start: usize,
    names: AccountNames,
    out: &mut Vec<u8>,
) -> Result<(Kind, BusinessDate), Refusal> {
    let (kind, shape) = check_kind(entry.kind)?;
    check_key(entry.key)?;
    let date = BusinessDate::of_field("business_date", entry.business_date)?;
    check_posting_count(kind, shape, entry.postings.len())?;
    if entry.payload.len() > MAX_PAYLOAD_BYTES {
        let message = format!("{} bytes are more than {MAX_PAYLOAD_BYTES}", entry.payload.len());
        return Err(Refusal::new(Reason::PayloadTooLarge, "payload", message));
    }
    // Every length below was just checked to be far under its type's maximum, so no conversion can fail.
    out.push(ENTRY_VERSION);
    out.extend_from_slice(&[0; 4]);
    out.push(kind as u8);
    out.extend_from_slice(&u16::try_from(entry.key.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice(entry.key.as_bytes());
    out.extend_from_slice(&date.number().to_le_bytes());
    out.push(u8::try_from(entry.postings.len()).unwrap_or(0));
    let mut totals = Totals::default();
    for (at, posting) in entry.postings.iter().enumerate() {
        write_posting(posting, at, names, &mut totals, out)?;
    }
    totals.check()?;
    write_references(&entry.references, out)?;
    write_extras(entry, (kind, shape, date), out)?;
    out.extend_from_slice(&u32::try_from(entry.payload.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice(entry.payload);
    let total = u32::try_from(out.len() - start).unwrap_or(0);
    if let Some(place) = out.get_mut(start + 1..start + 5) {
        place.copy_from_slice(&total.to_le_bytes());
    }
    Ok((kind, date))
}

fn check_kind(kind: i32) -> Result<(Kind, Shape), Refusal> {
    let Ok(kind) = Kind::try_from(kind) else {
        return Err(Refusal::new(Reason::KindInvalid, "kind", format!("{kind} is no kind of entry")));
    };
    let shape = Shape::of(kind).map(|shape| (kind, shape));
    shape.ok_or_else(|| Refusal::new(Reason::KindInvalid, "kind", "a kind is needed, like PAYMENT"))
}

fn check_key(key: &str) -> Result<(), Refusal> {
    if is_name(key, MAX_KEY_BYTES) {
        return Ok(());
    }
    Err(Refusal::new(Reason::KeyInvalid, "key", name_fault(key, MAX_KEY_BYTES)))
}

fn check_posting_count(kind: Kind, shape: Shape, count: usize) -> Result<(), Refusal> {
    let fault = match shape.has_postings {
        _ if count == 0 && shape.may_be_empty => return Ok(()),
        false => format!("a {} has no postings, this one has {count}", kind.as_str_name()),
        true if (MIN_POSTINGS..=MAX_POSTINGS).contains(&count) => return Ok(()),
        true => format!("{count} postings; {MIN_POSTINGS} to {MAX_POSTINGS} are needed"),
    };
    Err(Refusal::new(Reason::PostingsInvalid, "postings", fault))
}

fn write_posting(
    posting: &PostingFields<'_>,
    at: usize,
    names: AccountNames,
    totals: &mut Totals,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let refuse = |reason, name: &str, message: String| {
        Err(Refusal::new(reason, format!("postings[{at}].{name}"), message))
    };
    let is_account = match names {
        AccountNames::New => is_new_account(posting.account),
        AccountNames::Stored => is_name(posting.account, MAX_ACCOUNT_BYTES),
    };
    if !is_account {
        return refuse(Reason::AccountInvalid, "account", name_fault(posting.account, MAX_ACCOUNT_BYTES));
    }
    let side = match Side::try_from(posting.side) {
        Ok(side @ (Side::Debit | Side::Credit)) => side,
        _ => return refuse(Reason::SideInvalid, "side", "a side is needed: DEBIT or CREDIT".to_owned()),
    };
    let amount = match u64::try_from(posting.amount) {
        Ok(amount) if posting.amount >= MIN_AMOUNT => amount,
        _ => {
            let message = format!("{} is not between {MIN_AMOUNT} and {MAX_AMOUNT}", posting.amount);
            return refuse(Reason::AmountInvalid, "amount", message);
        }
    };
    let Some(currency) = currency_code(posting.currency.as_bytes()) else {
        let message = format!("{} is not three capital letters", quote(posting.currency));
        return refuse(Reason::CurrencyInvalid, "currency", message);
    };
    totals.add(currency, side, amount);
    out.push(side as u8);
    out.extend_from_slice(&currency);
    out.extend_from_slice(&amount.to_le_bytes());
    out.push(u8::try_from(posting.account.len()).unwrap_or(0));
    out.extend_from_slice(posting.account.as_bytes());
    Ok(())
}

fn write_references(references: &[&str; 6], out: &mut Vec<u8>) -> Result<(), Refusal> {
    const NAMES: [&str; 6] = [
        "message_id",
        "instruction_id",
        "end_to_end_id",
        "transaction_id",
        "clearing_system_reference",
        "uetr",
    ];
    let count_at = out.len();
    out.push(0);
    let mut count = 0;
    for (tag, (name, text)) in (1_u8..).zip(NAMES.into_iter().zip(references)) {
        if text.is_empty() {
            continue;
        }
        if !is_reference(tag, text) {
            let message = if name == "uetr" {
                format!("{} is not a lower-case UUIDv4", quote(text))
            } else {
                format!("{} is longer than 35 characters or holds a control character", quote(text))
            };
            return Err(Refusal::new(Reason::ReferenceInvalid, format!("references.{name}"), message));
        }
        out.push(tag);
        // 35 characters are at most 140 bytes.
        out.push(u8::try_from(text.len()).unwrap_or(0));
        out.extend_from_slice(text.as_bytes());
        count += 1;
    }
    if let Some(place) = out.get_mut(count_at) {
        *place = count;
    }
    Ok(())
}

/// A currency with its debits and credits. 128 postings below 2^63 cannot overflow 128 bits.
type Total = ([u8; 3], u128, u128);

/// The totals of one entry. It has few currencies, so a list is enough; most have one, which needs no allocation.
#[derive(Default)]
struct Totals {
    first: Option<Total>,
    others: Vec<Total>,
}

impl Totals {
    fn add(&mut self, currency: [u8; 3], side: Side, amount: u64) {
        let amount = u128::from(amount);
        let (debit, credit) = if side == Side::Debit { (amount, 0) } else { (0, amount) };
        let first = self.first.get_or_insert((currency, 0, 0));
        match std::iter::once(first).chain(&mut self.others).find(|total| total.0 == currency) {
            Some((_, debits, credits)) => (*debits, *credits) = (*debits + debit, *credits + credit),
            None => self.others.push((currency, debit, credit)),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let mut totals = self.first.iter().chain(&self.others);
        let Some((currency, debits, credits)) = totals.find(|(_, debits, credits)| debits != credits) else {
            return Ok(());
        };
        let currency = String::from_utf8_lossy(currency);
        let message = format!("debits of {debits} and credits of {credits} minor units of {currency} differ");
        Err(Refusal::new(Reason::Unbalanced, "postings", message)
            .with("currency", currency)
            .with("debits", debits.to_string())
            .with("credits", credits.to_string()))
    }
}
