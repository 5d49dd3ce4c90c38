//! Page tokens: they state where a listing continues, and which request they belong to.
//!
//! A token is lower-case hexadecimal of: version (1) | check (8 bytes) | cursor. The check is the beginning of a SHA-256 over the
//! method, the request's fields except the page size, and the cursor. It protects no secret. It detects tokens of another request
//! or another method, and invented ones, which would silently show the wrong part of the listing or nothing.
//!
//! Invariant: a decoded cursor belongs to the method and the fields of the request that it came with.

use tercet_base::hex;
use tercet_proto::canonical::Sha256;
use tercet_proto::limits::MAX_PAGE_TOKEN_BYTES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

/// How many rows a page looks at to find those that are wanted.
pub(super) const ROWS_LOOKED_AT: usize = 10_000;

const STATEMENT: &str = "GetStatement";
/// A statement's token also has three sums in each of up to 16 currencies.
const STATEMENT_TOKEN_BYTES: usize = 8 << 10;

const VERSION: u8 = 1;
const CHECK_BYTES: usize = 8;

/// The pages of one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pages<'a> {
    method: &'a str,
    journal: &'a str,
    /// What else limits the listing: an account or a participant.
    account: &'a str,
    consistency: i32,
}

impl<'a> Pages<'a> {
    pub(super) fn of_journals(request: &'a v1::ListJournalsRequest) -> Self {
        Self { method: "ListJournals", journal: "", account: "", consistency: request.consistency }
    }

    pub(super) fn of_balances(request: &'a v1::GetBalancesRequest) -> Self {
        Self {
            method: "GetBalances",
            journal: &request.journal,
            account: &request.account,
            consistency: request.consistency,
        }
    }

    pub(super) fn of_accounts(request: &'a v1::ListAccountsRequest) -> Self {
        Self {
            method: "ListAccounts",
            journal: &request.journal,
            account: &request.participant,
            consistency: request.consistency,
        }
    }

    pub(super) fn of_holds(request: &'a v1::ListHoldsRequest) -> Self {
        Self {
            method: "ListHolds",
            journal: &request.journal,
            account: &request.account,
            consistency: request.consistency,
        }
    }

    pub(super) fn of_positions(request: &'a v1::GetPositionsRequest) -> Self {
        Self {
            method: "GetPositions",
            journal: &request.journal,
            account: "",
            consistency: request.consistency,
        }
    }

    /// The rows of the day with this hash, in hexadecimal.
    pub(super) fn of_day(request: &'a v1::GetDayRequest, day_hash: &'a str) -> Self {
        Self {
            method: "GetDay",
            journal: &request.journal,
            account: day_hash,
            consistency: request.consistency,
        }
    }

    /// `filters` has the request's account, dates and currency.
    pub(super) fn of_statement(request: &'a v1::GetStatementRequest, filters: &'a str) -> Self {
        Self {
            method: STATEMENT,
            journal: &request.journal,
            account: filters,
            consistency: request.consistency,
        }
    }

    /// The token of the page after `cursor`.
    pub(super) fn token(&self, cursor: &str) -> String {
        let bytes = std::iter::once(VERSION).chain(self.check(cursor)).chain(cursor.bytes());
        hex::encode(&bytes.collect::<Vec<_>>())
    }

    /// Decodes a token into its cursor. None for the first page.
    ///
    /// # Errors
    /// PAGE_TOKEN_INVALID.
    pub(super) fn cursor(&self, token: &str) -> Result<Option<String>, Refusal> {
        if token.is_empty() {
            return Ok(None);
        }
        let why = "it is not one that this method returned for this request";
        self.parse(token).map(Some).ok_or_else(|| Refusal::new(Reason::PageTokenInvalid, "page_token", why))
    }

    fn parse(&self, token: &str) -> Option<String> {
        if token.len() > if self.method == STATEMENT { STATEMENT_TOKEN_BYTES } else { MAX_PAGE_TOKEN_BYTES } {
            return None;
        }
        let bytes = hex::decode_lower(token)?;
        let (&version, rest) = bytes.split_first()?;
        let (check, cursor) = rest.split_at_checked(CHECK_BYTES)?;
        let cursor = std::str::from_utf8(cursor).ok()?;
        (version == VERSION && check == self.check(cursor)).then(|| cursor.to_owned())
    }

    fn check(&self, cursor: &str) -> [u8; CHECK_BYTES] {
        let mut hasher = Sha256::default();
        for part in [self.method, self.journal, self.account, cursor] {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        hasher.update(self.consistency.to_le_bytes());
        let mut check = [0; CHECK_BYTES];
        check.copy_from_slice(&hasher.finalize()[..CHECK_BYTES]);
        check
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_proto::limits::{MAX_ACCOUNT_BYTES, MAX_JOURNAL_NAME_BYTES};

    fn balances(journal: &str, account: &str, page_size: u32, consistency: i32) -> v1::GetBalancesRequest {
        v1::GetBalancesRequest {
            journal: journal.into(),
            account: account.into(),
            page_size,
            page_token: String::new(),
            consistency,
        }
    }

    fn reason_of(pages: Pages<'_>, token: &str) -> Option<Reason> {
        pages.cursor(token).err().map(|refusal| refusal.reason)
    }

    #[test]
    fn a_token_leads_on_whatever_the_page_size() {
        let (small, large) = (balances("j", "", 1, 0), balances("j", "", 100, 0));
        let token = Pages::of_balances(&small).token("甲银行\0CNY");
        assert_eq!(
            Pages::of_balances(&large).cursor(&token).expect("it is ours").as_deref(),
            Some("甲银行\0CNY")
        );
        assert_eq!(Pages::of_balances(&large).cursor("").expect("the first page"), None);
    }

    /// Regression: GetBalances accepted another journal's token, and answered OK without any balance.
    #[test]
    fn a_token_of_another_request_is_refused() {
        let asked = balances("j", "", 0, 0);
        let token = Pages::of_balances(&asked).token("A\0CNY");
        for other in [balances("i", "", 0, 0), balances("j", "A", 0, 0), balances("j", "", 0, 1)] {
            assert_eq!(
                reason_of(Pages::of_balances(&other), &token),
                Some(Reason::PageTokenInvalid),
                "{other:?}"
            );
        }
        let journals = v1::ListJournalsRequest::default();
        assert_eq!(reason_of(Pages::of_journals(&journals), &token), Some(Reason::PageTokenInvalid));
    }

    /// Regression: ListJournals accepted `zzz` and 5,000 letters.
    #[test]
    fn what_is_no_token_is_refused() {
        let asked = v1::ListJournalsRequest::default();
        let pages = Pages::of_journals(&asked);
        let good = pages.token("interbank");
        let mut changed = good.clone().into_bytes();
        if let Some(last) = changed.last_mut() {
            *last = if *last == b'0' { b'1' } else { b'0' };
        }
        let changed = String::from_utf8(changed).expect("ASCII");
        let upper = good.to_uppercase();
        let strange =
            ["zzz", "a", "00", "interbank", &"a".repeat(5_000), "清算", &changed, &upper, &good[2..]];
        for token in strange.iter().chain([&&*format!("{good}00")]) {
            assert_eq!(reason_of(pages, token), Some(Reason::PageTokenInvalid), "{token}");
        }
    }

    #[test]
    fn the_longest_token_is_within_the_limit() {
        let asked = balances("j", "", 0, 0);
        let cursor = format!("{}\0CNY", "a".repeat(MAX_ACCOUNT_BYTES));
        assert!(Pages::of_balances(&asked).token(&cursor).len() <= MAX_PAGE_TOKEN_BYTES);
        assert!(
            Pages::of_balances(&asked).token(&"j".repeat(MAX_JOURNAL_NAME_BYTES)).len()
                <= MAX_PAGE_TOKEN_BYTES
        );
    }
}
