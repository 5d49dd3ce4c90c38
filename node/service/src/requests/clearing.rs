//! Reads of what clearing needs beside entries: declared accounts, holds, sessions and positions.
//!
//! Invariants: an answer shows one moment of the journal, and is given once everything up to that moment is placed; the ledger is locked only
//! while a bounded number of rows is copied, so a page may have fewer rows than were asked for.

use std::collections::BTreeSet;

use prost::Message;
use tercet_proto::limits;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use super::balances::{ROW_BYTES, messages};
use super::page::{Pages, ROWS_LOOKED_AT};
use super::read::{page_size, read_state};
use super::{Forward, refuse};
use crate::ledger::{Account, Journal, Ledger, PositionRow, Session, SessionRecord};
use crate::quota::Held;
use crate::replica::Replica;

/// Memory for one account without its balances, or one session.
const RECORD_BYTES: usize = 1_024;
/// Memory for the largest account or hold: 16 balances, or 128 postings.
const LARGEST_BYTES: usize = 16 << 10;
/// A page of accounts or holds ends when its message has this size. In memory it takes about twice as much.
const PAGE_BYTES: usize = 256 << 10;

/// An answer, and the memory that it takes.
type Answered<T, E> = Result<(T, Option<Held>), E>;

fn account_of(journal: &Journal, name: &str, account: &Account) -> v1::Account {
    v1::Account {
        rule: Some(journal.rule_of(name, account)),
        balances: messages(journal, journal.balances(Some(name), None, usize::MAX, u64::MAX), u64::MAX)
            .collect(),
        declared_seq: account.declared_seq,
        changed_seq: account.changed_seq,
    }
}

/// GetAccount.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_account<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetAccountRequest,
) -> Answered<v1::Account, W::Refused> {
    let name = request.account.clone();
    let show = move |_: &Ledger, journal: &Journal| match journal.account(&name) {
        Some(account) => Ok(account_of(journal, &name, account)),
        None => {
            let why = format!("journal {} has no declared account {}", quote(journal.name()), quote(&name));
            Err(Refusal::new(Reason::AccountNotFound, "account", why))
        }
    };
    let bytes = RECORD_BYTES + limits::MAX_CURRENCIES * ROW_BYTES;
    read_state((replica, way, asker), request, (&request.journal, request.consistency, bytes), show).await
}

/// Memory for a page of accounts or holds.
fn page_bytes(size: usize) -> usize {
    (size.saturating_mul(LARGEST_BYTES)).min(2 * PAGE_BYTES) + LARGEST_BYTES
}

/// Up to `size` of the rows that `wanted` converts, and whether there may be more behind the last one that was looked at.
fn rows<R, T: Message>(
    rows: impl Iterator<Item = R>,
    size: usize,
    cursor: impl Fn(&R) -> String,
    wanted: impl Fn(&R) -> Option<T>,
) -> (Vec<T>, Option<String>) {
    let (mut found, mut bytes, mut last) = (Vec::new(), 0, None);
    for (looked_at, row) in rows.enumerate() {
        if found.len() == size || bytes >= PAGE_BYTES || looked_at == ROWS_LOOKED_AT {
            return (found, last);
        }
        if let Some(wanted) = wanted(&row) {
            bytes += wanted.encoded_len();
            found.push(wanted);
        }
        last = Some(cursor(&row));
    }
    (found, None)
}

/// ListAccounts.
///
/// # Errors
/// The reason for refusing the request.
pub async fn list_accounts<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::ListAccountsRequest,
) -> Answered<v1::ListAccountsResponse, W::Refused> {
    let size = page_size(request.page_size, limits::DEFAULT_ACCOUNT_PAGE, limits::MAX_ACCOUNT_PAGE)
        .map_err(refuse)?;
    let after = Pages::of_accounts(request).cursor(&request.page_token).map_err(refuse)?;
    let asked = request.clone();
    let show = move |_: &Ledger, journal: &Journal| {
        let is_wanted = |account: &Account| {
            asked.participant.is_empty() || asked.participant == journal.participant_of(account)
        };
        let wanted = |(name, account): &(&str, &Account)| {
            is_wanted(account).then(|| account_of(journal, name, account))
        };
        let accounts = journal.accounts_after(after.as_deref());
        let (accounts, next) = rows(accounts, size, |(name, _)| (*name).to_owned(), wanted);
        let next = next.map(|name| Pages::of_accounts(&asked).token(&name));
        Ok(v1::ListAccountsResponse {
            accounts,
            next_page_token: next.unwrap_or_default(),
            as_of_seq: journal.head().seq,
        })
    };
    let asked = (request.journal.as_str(), request.consistency, page_bytes(size));
    read_state((replica, way, asker), request, asked, show).await
}

/// ListHolds.
///
/// # Errors
/// The reason for refusing the request.
pub async fn list_holds<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::ListHoldsRequest,
) -> Answered<v1::ListHoldsResponse, W::Refused> {
    let size =
        page_size(request.page_size, limits::DEFAULT_HOLD_PAGE, limits::MAX_HOLD_PAGE).map_err(refuse)?;
    let after = Pages::of_holds(request).cursor(&request.page_token).map_err(refuse)?;
    let after = after.and_then(|seq| seq.parse().ok()).unwrap_or(0);
    let asked = request.clone();
    let is_recovering = replica.is_recovery_open();
    let show = move |ledger: &Ledger, journal: &Journal| {
        let is_on = journal.holds_on(&asked.account);
        let is_wanted = |seq: u64| asked.account.is_empty() || is_on(seq);
        let wanted = |seq: &u64| is_wanted(*seq).then(|| journal.hold(*seq)).flatten();
        let (mut holds, next) = rows(journal.holds_after(after), size, u64::to_string, wanted);
        let timed = ledger.timed_holds(journal, is_recovering)?;
        holds.iter_mut().try_for_each(|hold| timed.complete(hold))?;
        let next = next.map(|seq| Pages::of_holds(&asked).token(&seq));
        Ok(v1::ListHoldsResponse {
            holds,
            next_page_token: next.unwrap_or_default(),
            as_of_seq: journal.head().seq,
        })
    };
    let asked = (request.journal.as_str(), request.consistency, page_bytes(size));
    read_state((replica, way, asker), request, asked, show).await
}

/// The session that a look-up has `found`, or why there is none.
fn known_session<T>(journal: &Journal, (field, number): (&str, u32), found: Option<T>) -> Result<T, Refusal> {
    if !journal.settings().rules.has_sessions {
        return Err(Refusal::new(Reason::SessionsUnused, "journal", Reason::SessionsUnused.describe()));
    }
    found.ok_or_else(|| {
        let why = format!("journal {} has no session {number} yet", quote(journal.name()));
        Refusal::new(Reason::SessionNotFound, field, why)
    })
}

fn session_message(ledger: &Ledger, journal: &Journal, session: &Session) -> Result<v1::Session, Refusal> {
    let settlements = ledger.settlements(journal.name(), session.number)?;
    Ok(v1::Session { settlements, ..session.to_proto() })
}

/// GetSession.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_session<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetSessionRequest,
) -> Answered<v1::Session, W::Refused> {
    let number = request.number;
    let show = move |ledger: &Ledger, journal: &Journal| {
        let found = ledger.session_header(journal.name(), number)?;
        session_message(ledger, journal, &known_session(journal, ("number", number), found)?)
    };
    let asked = (request.journal.as_str(), request.consistency, RECORD_BYTES);
    read_state((replica, way, asker), request, asked, show).await
}

/// The currencies in which a closed session has something to settle.
fn unsettled_currencies(record: &SessionRecord, settlements: &[v1::SessionSettlement]) -> Vec<String> {
    let moved =
        record.positions.iter().filter(|row| !row.participant.is_empty() && row.totals != Default::default());
    let mut currencies = BTreeSet::new();
    currencies.extend(moved.map(|row| row.currency));
    let moved = currencies.iter().map(|code| String::from_utf8_lossy(code).into_owned());
    let mut codes: BTreeSet<String> =
        moved.chain(settlements.iter().map(|one| one.currency.clone())).collect();
    codes.retain(|code| {
        !settlements.iter().any(|one| one.currency == *code && one.stage() == v1::settlement::Stage::Final)
    });
    codes.into_iter().collect()
}

/// ListSessions. A page token is the number of the last session that was looked at.
///
/// # Errors
/// The reason for refusing the request.
pub async fn list_sessions<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::ListSessionsRequest,
) -> Answered<v1::ListSessionsResponse, W::Refused> {
    /// Maximum number of sessions that are read while the ledger is locked.
    const LOOKED_AT: u32 = 64;
    /// A page ends with the session that brings the positions which were read to this number.
    const POSITIONS_LOOKED_AT: usize = 20_000;
    let after: u32 = match request.page_token.as_str() {
        "" => 0,
        token => token.parse().map_err(|_| {
            refuse(Refusal::new(Reason::PageTokenInvalid, "page_token", "it is not of this method"))
        })?,
    };
    let show = move |ledger: &Ledger, journal: &Journal| {
        // A late session has the number after the open one.
        let open = known_session(journal, ("journal", 0), ledger.session_header(journal.name(), 0)?)?;
        let newest = open.number.saturating_add(1);
        let mut sessions = Vec::new();
        let mut last = after;
        let mut positions = 0;
        for number in after.saturating_add(1)..=newest.min(after.saturating_add(LOOKED_AT)) {
            if positions >= POSITIONS_LOOKED_AT {
                break;
            }
            last = number;
            let Some(record) = ledger.closed_session(journal.name(), number)? else {
                continue;
            };
            positions += record.positions.len();
            let session = session_message(ledger, journal, &record.session)?;
            let currencies = unsettled_currencies(&record, &session.settlements);
            sessions.extend(
                (!currencies.is_empty())
                    .then_some(v1::UnsettledSession { session: Some(session), currencies }),
            );
        }
        Ok(v1::ListSessionsResponse {
            sessions,
            next_page_token: if last < newest { last.to_string() } else { String::new() },
        })
    };
    let asked = (request.journal.as_str(), request.consistency, LOOKED_AT as usize * RECORD_BYTES);
    read_state((replica, way, asker), request, asked, show).await
}

fn position(row: &PositionRow) -> v1::Position {
    v1::Position {
        participant: row.participant.as_ref().to_owned(),
        currency: String::from_utf8_lossy(&row.currency).into_owned(),
        debits: row.totals.debits.to_string(),
        credits: row.totals.credits.to_string(),
        position: row.totals.balance().to_string(),
    }
}

/// The participant and the currency of a cursor. Their row may be missing: a node that lags answers with an earlier state of the open session.
fn last_row(cursor: &str) -> (&str, &[u8]) {
    let mut parts = cursor.split('\0').skip(1);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default().as_bytes())
}

/// GetPositions.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_positions<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetPositionsRequest,
) -> Answered<v1::GetPositionsResponse, W::Refused> {
    let size = page_size(request.page_size, limits::DEFAULT_BALANCE_PAGE, limits::MAX_BALANCE_PAGE)
        .map_err(refuse)?;
    let after = Pages::of_positions(request).cursor(&request.page_token).map_err(refuse)?;
    let asked = request.clone();
    let show = move |ledger: &Ledger, journal: &Journal| {
        // The newest session may have changed since the first page. The others go on with the session that it was then.
        let begun = after.as_deref().and_then(|after| after.split('\0').next()?.parse().ok());
        let number = begun.unwrap_or(asked.session);
        if asked.session != 0 && number != asked.session {
            let why = format!("it is of session {number}, and not of {}", asked.session);
            return Err(Refusal::new(Reason::PageTokenInvalid, "page_token", why));
        }
        let found = ledger.session_page(journal, number, after.as_deref().map(last_row), size + 1)?;
        let record = known_session(journal, ("session", number), found)?;
        let cursor = |row: &PositionRow| {
            format!(
                "{}\0{}\0{}",
                record.session.number,
                row.participant,
                String::from_utf8_lossy(&row.currency)
            )
        };
        let mut positions = record.positions.iter();
        let page: Vec<&PositionRow> = positions.by_ref().take(size).collect();
        let next = page.last().filter(|_| positions.next().is_some());
        let next = next.map(|row| Pages::of_positions(&asked).token(&cursor(row)));
        let restored = ledger.reborn_at().map(|index| ledger.head_at(journal.name(), index)).transpose()?;
        Ok(v1::GetPositionsResponse {
            restored_seq: restored.flatten().map(|head| head.seq),
            session: Some(session_message(ledger, journal, &record.session)?),
            positions: page.into_iter().map(position).collect(),
            next_page_token: next.unwrap_or_default(),
            as_of_seq: journal.head().seq,
        })
    };
    let bytes = (size + 1) * ROW_BYTES;
    read_state((replica, way, asker), request, (&request.journal, request.consistency, bytes), show).await
}
