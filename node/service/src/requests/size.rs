//! Limits the size of answers to what gRPC clients accept by default.
//!
//! Invariants: every accepted entry can be read again, so a stream's messages are cut by their own size and not by how the entries
//! were appended; a request whose receipts would not fit into one answer is refused before anything is proposed. The data model
//! keeps all other answers below the limit (a test computes the largest ones).

use prost::Message;
use tercet_proto::limits::{MAX_KEY_BYTES, MAX_REQUEST_ENTRIES, MAX_RESPONSE_BYTES, READ_MESSAGE_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;

/// Size of a receipt without its texts: three hashes, numbers, a date, flags, and all length fields.
const RECEIPT_BYTES: usize = 168;

/// The most that a refusal adds to a receipt.
const REFUSED_BYTES: usize = 256;

/// Largest message of a stream. It has as many entries as fit, or a single one, which is always smaller.
pub const ENTRIES_BYTES_MAX: usize = READ_MESSAGE_BYTES + 64;

/// A message of a stream while entries are added to it.
#[derive(Default)]
pub struct Filling {
    entries: Vec<v1::StoredEntry>,
    bytes: usize,
}

impl Filling {
    /// Adds an entry if it fits. The first one always does.
    pub fn take(&mut self, entry: v1::StoredEntry) -> bool {
        // Plus the tag and the length.
        let more = entry.encoded_len() + 6;
        if self.bytes + more > READ_MESSAGE_BYTES && !self.entries.is_empty() {
            return false;
        }
        // Entries are large, and a list that doubles would move them all several times. The first few tell how many will fit.
        if self.entries.len() == 16 {
            self.entries.reserve_exact(16 * READ_MESSAGE_BYTES / self.bytes);
        }
        self.bytes += more;
        self.entries.push(entry);
        true
    }

    /// Returns the message.
    pub fn finish(self, head_seq: u64) -> v1::ReadResponse {
        v1::ReadResponse { entries: self.entries, head_seq, ..Default::default() }
    }
}

/// Size of a receipt without its key and its zones.
fn receipt_bytes(request: &Submission) -> usize {
    let refused = if request.records_refusals() { REFUSED_BYTES } else { 0 };
    RECEIPT_BYTES + request.journal.len() + refused
}

/// Estimated size of a request's receipts, with keys and zones of the usual length. Limited to that of the largest request.
pub fn receipts_bytes(request: &Submission) -> usize {
    let each = receipt_bytes(request) + 2 * MAX_KEY_BYTES;
    request.entry_count().min(MAX_REQUEST_ENTRIES) * each
}

/// The most that the receipts of a valid request take, if the names of all zones take `zones_bytes` in one.
pub(super) fn receipts_bytes_max(request: &Submission, zones_bytes: usize) -> usize {
    request.entry_count() * (receipt_bytes(request) + zones_bytes) + request.key_bytes()
}

/// Refuses a request whose receipts together could be too large. `zones` are those that may hold an entry.
///
/// # Errors
/// REQUEST_TOO_LARGE.
pub fn ensure_receipts_fit<'z>(
    request: &Submission,
    zones: impl Iterator<Item = &'z str>,
) -> Result<(), Refusal> {
    let zones: usize = zones.map(|zone| zone.len() + 2).sum();
    let each = receipt_bytes(request) + zones;
    let count = request.entry_count();
    if count.saturating_mul(each + MAX_KEY_BYTES) <= MAX_RESPONSE_BYTES {
        return Ok(());
    }
    let bytes = count.saturating_mul(each).saturating_add(request.key_bytes());
    if bytes <= MAX_RESPONSE_BYTES {
        return Ok(());
    }
    let why = format!(
        "the receipts of {count} entries may take {bytes} bytes, more than an answer's {MAX_RESPONSE_BYTES}: send fewer at a time"
    );
    Err(Refusal::new(Reason::RequestTooLarge, "entries", why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use tercet_proto::limits;

    fn entry(seq: u64, payload: usize) -> v1::StoredEntry {
        let key = format!("{seq:064}");
        let entry = v1::Entry { key, payload: vec![7; payload].into(), ..Default::default() };
        v1::StoredEntry { seq, entry: Some(entry), ..Default::default() }
    }

    /// Regression: 8,192 entries of 4,096,003 bytes were accepted, and returned in one message of 4,775,812 bytes, which clients
    /// always refuse.
    #[test]
    fn messages_are_cut_by_size() {
        for (count, payload) in [(8_192, 400), (70, 65_536), (1, 65_536), (8_192, 0)] {
            let mut filling = Filling::default();
            let taken = (1..=count).take_while(|seq| filling.take(entry(*seq, payload))).count();
            let message = filling.finish(count);
            assert_eq!((message.entries.len(), message.head_seq), (taken, count));
            assert!(taken > 0 && message.encoded_len() <= ENTRIES_BYTES_MAX, "{}", message.encoded_len());
            // Each length is counted as six bytes, although short ones take fewer.
            let one_more = message.encoded_len() + entry(1, payload).encoded_len() + 4 * taken + 16;
            assert!(taken as u64 == count || one_more > READ_MESSAGE_BYTES, "it was full");
        }
    }

    /// The memory reserved for an answer is [`ENTRIES_BYTES_MAX`], so no entry may be larger.
    #[test]
    fn the_largest_entry_fits_into_a_message() {
        let posting = v1::Posting {
            account: "a".repeat(limits::MAX_ACCOUNT_BYTES),
            side: 2,
            amount: i64::MAX,
            currency: "CNY".into(),
        };
        let text = || "\u{10ffff}".repeat(limits::MAX_REFERENCE_CHARS);
        let references = v1::References {
            message_id: text(),
            instruction_id: text(),
            end_to_end_id: text(),
            transaction_id: text(),
            clearing_system_reference: text(),
            uetr: "u".repeat(limits::UETR_BYTES),
        };
        let mut stored = entry(u64::MAX, limits::MAX_PAYLOAD_BYTES);
        stored.recorded_at_us = -1;
        (stored.entry_hash, stored.chain_hash) = (vec![7; 32].into(), vec![7; 32].into());
        let entry = stored.entry.as_mut().expect("an entry");
        entry.business_date = "2026-01-05".into();
        (entry.kind, entry.postings) = (1, vec![posting; limits::MAX_POSTINGS]);
        entry.references = Some(references);
        assert!(stored.encoded_len() + 6 <= READ_MESSAGE_BYTES, "{}", stored.encoded_len());
    }

    fn largest_receipt(request: &v1::AppendRequest, zones: &[String]) -> v1::Receipt {
        v1::Receipt {
            journal: request.journal.clone(),
            seq: u64::MAX,
            key: request.entries[0].key.clone(),
            entry_hash: Bytes::from_static(&[7; 32]),
            chain_hash: Bytes::from_static(&[7; 32]),
            recorded_at_us: -1,
            replayed: true,
            refused: None,
            content_hash: Bytes::from_static(&[7; 32]),
            session: u32::MAX,
            accounting_date: "2026-01-05".into(),
            attestation: Some(v1::Attestation {
                zones: zones.to_vec(),
                durability_class: 2,
                degraded: true,
                inherited: true,
                alone: true,
            }),
        }
    }

    #[test]
    fn receipts_that_pass_fit_into_an_answer_and_the_usual_ones_pass() {
        for zones in [3, 9, 64] {
            let zones: Vec<String> = (0..zones).map(|at| format!("{at:032}")).collect();
            for count in [1, 100, 3_000, limits::MAX_REQUEST_ENTRIES] {
                let (key, kind, business_date) =
                    ("k".repeat(64), v1::entry::Kind::Note.into(), "2026-01-05".into());
                let entries = vec![v1::Entry { key, kind, business_date, ..Default::default() }; count];
                let request = v1::AppendRequest {
                    journal: "j".repeat(64),
                    entries,
                    durability_class: 0,
                    ..Default::default()
                };
                let fits = ensure_receipts_fit(&(&request).into(), zones.iter().map(String::as_str));
                let receipts = vec![largest_receipt(&request, &zones); count];
                let bytes = v1::AppendResponse { receipts, ..Default::default() }.encoded_len();
                assert!(
                    fits.is_err() || bytes <= MAX_RESPONSE_BYTES,
                    "{count} in {} zones: {bytes}",
                    zones.len()
                );
                assert!(fits.is_ok() || zones.len() > 3, "three zones with the longest names always pass");
            }
        }
    }

    /// Checks the largest page of each listing that the data model allows.
    #[test]
    fn pages_fit_into_an_answer() {
        let balance = v1::Balance {
            account: "a".repeat(limits::MAX_ACCOUNT_BYTES),
            currency: "CNY".into(),
            debits: u128::MAX.to_string(),
            credits: u128::MAX.to_string(),
            balance: format!("-{}", u128::MAX),
            held_debits: u128::MAX.to_string(),
            held_credits: u128::MAX.to_string(),
            available: format!("-{}", u128::MAX),
            available_to_hold: u128::MAX.to_string(),
        };
        let next_page_token = "t".repeat(limits::MAX_PAGE_TOKEN_BYTES);
        let balances = vec![balance; limits::MAX_BALANCE_PAGE as usize];
        let page = v1::GetBalancesResponse {
            balances,
            next_page_token: next_page_token.clone(),
            as_of_seq: u64::MAX,
        };
        assert!(page.encoded_len() <= MAX_RESPONSE_BYTES, "{}", page.encoded_len());
        let rule = v1::AccountRule {
            account: "a".repeat(limits::MAX_ACCOUNT_BYTES),
            participant: "p".repeat(limits::MAX_PARTICIPANT_BYTES),
            limits: vec![
                v1::Limit { currency: "CNY".into(), floor: Some(-1), ceiling: Some(i64::MAX) };
                limits::MAX_CURRENCIES
            ],
            normal_side: 2,
            role: 4,
            status: 5,
        };
        let account = v1::Account {
            rule: Some(rule),
            balances: page.balances[..limits::MAX_CURRENCIES].to_vec(),
            declared_seq: u64::MAX,
            changed_seq: u64::MAX,
        };
        let accounts = vec![account; limits::MAX_ACCOUNT_PAGE as usize];
        let page = v1::ListAccountsResponse {
            accounts,
            next_page_token: next_page_token.clone(),
            as_of_seq: u64::MAX,
        };
        assert!(page.encoded_len() <= MAX_RESPONSE_BYTES, "{}", page.encoded_len());
        let posting = v1::Posting {
            account: "a".repeat(limits::MAX_ACCOUNT_BYTES),
            side: 2,
            amount: i64::MAX,
            currency: "CNY".into(),
        };
        let hold = v1::Hold {
            seq: u64::MAX,
            key: "k".repeat(limits::MAX_KEY_BYTES),
            expires_on: "2026-01-05".into(),
            recorded_at_us: -1,
            times_out_at_us: -1,
            timeout_suspended: true,
            postings: vec![posting; limits::MAX_POSTINGS],
        };
        let holds = vec![hold; limits::MAX_HOLD_PAGE as usize];
        let page =
            v1::ListHoldsResponse { holds, next_page_token: next_page_token.clone(), as_of_seq: u64::MAX };
        assert!(page.encoded_len() <= MAX_RESPONSE_BYTES, "{}", page.encoded_len());
        let currency = v1::Currency { code: "CNY".into(), digits: Some(4) };
        let journal = v1::Journal {
            name: "j".repeat(limits::MAX_JOURNAL_NAME_BYTES),
            currencies: vec![currency; limits::MAX_CURRENCIES],
            default_class: 2,
            business_date: "2026-01-05".into(),
            hash_algorithm: 1,
            head: Some(v1::Head { seq: u64::MAX, chain_hash: Bytes::from_static(&[7; 32]) }),
            group: u32::MAX,
            created_at_us: -1,
            // Longer than any real one: the name, the currencies and the numbers once more.
            creation_record: vec![7; 512].into(),
            ..Default::default()
        };
        let journals = vec![journal; limits::MAX_JOURNAL_PAGE as usize];
        let page = v1::ListJournalsResponse { journals, next_page_token };
        assert!(page.encoded_len() <= MAX_RESPONSE_BYTES, "{}", page.encoded_len());
    }
}
