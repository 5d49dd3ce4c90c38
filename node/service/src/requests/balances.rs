//! GetBalances: a page of a journal's balances as of one entry. Everything up to that entry is placed.
//!
//! Invariant: the ledger is locked only while a bounded number of rows is copied, so a page may have fewer rows than were asked for.

use prost::Message;
use tercet_proto::limits;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::asker::Asker;
use super::locate::group_of_journal;
use super::page::{Pages, ROWS_LOOKED_AT};
use super::read::{Asked, consistency, page_size, read_at};
use super::route::REQUEST_TIMEOUT;
use super::{Forward, refuse};
use crate::ledger::{Available, BalancePage, BalanceRow, Journal, Ledger, Totals};
use crate::placement::{Class, Watermarks};
use crate::quota::Held;
use crate::raft::group::Group;
use crate::replica::{Replica, journal_not_found};

/// Memory for making one row: an account of 64 bytes, seven sums of 39 digits, and their containers.
pub(super) const ROW_BYTES: usize = 768;

/// The account and currency of a balance as a page's cursor. An account never contains NUL.
fn cursor_of((account, currency): (String, String)) -> String {
    format!("{account}\0{currency}")
}

/// Converts rows of a journal that were listed as of the log index `shown`.
pub(super) fn messages(
    journal: &Journal,
    rows: Vec<BalanceRow>,
    shown: u64,
) -> impl Iterator<Item = v1::Balance> + use<> {
    let available: Vec<_> = rows.iter().map(|row| journal.all_available(row, shown)).collect();
    rows.into_iter().zip(available).map(message)
}

/// Converts a row.
pub(super) fn message((row, available): (BalanceRow, Available)) -> v1::Balance {
    let Totals { debits, credits } = row.totals;
    let sign = if credits < debits { "-" } else { "" };
    v1::Balance {
        account: row.account,
        currency: row.currency,
        debits: debits.to_string(),
        credits: credits.to_string(),
        balance: format!("{sign}{}", credits.abs_diff(debits)),
        held_debits: row.held.debits.to_string(),
        held_credits: row.held.credits.to_string(),
        available: available.to_pay.map(|amount| amount.to_string()).unwrap_or_default(),
        available_to_hold: available.to_hold.map(|amount| amount.to_string()).unwrap_or_default(),
    }
}

/// The log index as of which balances are shown; see [`page`].
pub(super) fn shown_index(ledger: &Ledger, journal: &Journal, point: Watermarks) -> Result<u64, Refusal> {
    match journal.classes().geo_after {
        None => ledger.changed_at(journal.name(), u64::MAX).map_err(Refusal::from),
        // The ledger keeps no balances from before the raise of a class.
        Some(raised_at) => Ok(point.geo.max(ledger.shown_from()).max(raised_at)),
    }
}

/// A page, and the class and log index that must be placed before the page may be shown.
type Page = ((Class, u64), v1::GetBalancesResponse);

/// Makes a page. For class `city` it shows the newest entry, and the answer waits until that is placed. For class `geo` that could take long,
/// so the page shows the balances as of the last entry that is placed. (It waits for what the ledger no longer keeps as it was: that is placed,
/// and a node that has just started may not know it yet.)
fn page(
    group: &Group,
    request: &v1::GetBalancesRequest,
    (after, size): (Option<&str>, usize),
    point: Watermarks,
) -> Result<Page, Refusal> {
    let pages = Pages::of_balances(request);
    let ledger = group.state().ledger();
    let journal = ledger.journal(&request.journal).ok_or_else(|| journal_not_found(&request.journal))?;
    let account = (!request.account.is_empty()).then_some(request.account.as_str());
    let after = after.and_then(|cursor| cursor.split_once('\0'));
    let shown = shown_index(&ledger, journal, point)?;
    let class = journal.classes().at(shown);
    let BalancePage { rows, last } = journal.balance_page(account, after, (size, ROWS_LOOKED_AT), shown);
    let head = ledger.head_at(&request.journal, shown)?;
    let as_of_seq = head.ok_or_else(|| journal_not_found(&request.journal))?.seq;
    let balances = messages(journal, rows, shown);
    drop(ledger);
    let next_page_token = last.map(|last| pages.token(&cursor_of(last))).unwrap_or_default();
    let balances = balances.collect();
    Ok(((class, shown), v1::GetBalancesResponse { balances, next_page_token, as_of_seq }))
}

/// GetBalances. Returns the answer with its reserved memory.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_balances<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetBalancesRequest,
) -> Result<(v1::GetBalancesResponse, Option<Held>), W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let size = page_size(request.page_size, limits::DEFAULT_BALANCE_PAGE, limits::MAX_BALANCE_PAGE)
        .map_err(refuse)?;
    let after = Pages::of_balances(request).cursor(&request.page_token).map_err(refuse)?;
    let group = group_of_journal(replica, way, asker.caller.hops, &request.journal).await?;
    let rows = if request.account.is_empty() { size } else { size.min(limits::MAX_CURRENCIES) };
    let held = asker.room(rows * ROW_BYTES).await.map_err(refuse)?;
    let (shown, wanted_page) = (group.clone(), request.clone());
    let show = move |point: Watermarks| page(&shown, &wanted_page, (after.as_deref(), size), point);
    let forward = |to| async move {
        let response = way.read(to, asker.caller.hops, request).await?;
        // The node that answered has already waited for the placement.
        Ok(((Class::City, 0), response))
    };
    let asked = Asked { asker, group: &group, journal: Some(&request.journal), wanted };
    let ((class, changed_at), response) = read_at(replica, asked, show, forward).await?;
    group.wait_placed(class, changed_at, REQUEST_TIMEOUT).await.map_err(refuse)?;
    let room = held.map(|held| held.shrunk(response.encoded_len()));
    Ok((response, room))
}
