//! Reads a session's positions, the sessions around it, and how much of their debit caps accounts have used.

use tercet_proto::limits::{
    DEFAULT_JOURNAL_PAGE, MAX_ACCOUNT_PAGE, MAX_BALANCE_PAGE, MAX_JOURNAL_PAGE, NO_FLOOR,
};
use tercet_proto::v1;

use crate::reader::{Problem, Reader, has_sessions, together};

/// So many sessions before and after the selected one are read.
const NEAR_SESSIONS: u32 = 8;
const CHOICES: usize = 12;
const JOURNAL_PAGES: usize = 5;
/// Enough for 10,000 participants in 16 currencies.
const POSITION_PAGES: usize = 17;
const ACCOUNT_PAGES: usize = 4;

#[derive(Debug, Clone, Default)]
pub(crate) struct Positions {
    /// The first journals that have sessions.
    pub(crate) choices: Vec<String>,
    pub(crate) journal: v1::Journal,
    pub(crate) session: v1::Session,
    /// By number, the selected one included.
    pub(crate) near: Vec<v1::Session>,
    pub(crate) rows: Vec<v1::Position>,
    /// Whether the rows are all, and of one moment. Only then must they sum to zero.
    pub(crate) is_whole: bool,
    /// The fullest first.
    pub(crate) caps: Vec<Cap>,
    /// How many declared accounts were looked at for caps, and the token of those behind them.
    pub(crate) accounts: u64,
    pub(crate) next_page: String,
}

/// A debit cap, in minor units.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cap {
    pub(crate) account: String,
    pub(crate) currency: String,
    pub(crate) cap: i128,
    pub(crate) available: i128,
}

impl Cap {
    /// More than the cap if that was lowered, or a settlement has debited the account.
    pub(crate) fn used(&self) -> i128 {
        self.cap.saturating_sub(self.available).max(0)
    }

    /// Rounded down, so that only a cap that is used up shows 100 %.
    pub(crate) fn per_mille(&self) -> i128 {
        self.used().saturating_mul(1_000) / self.cap.max(1)
    }
}

/// An account's debit caps: its floors below zero.
pub(crate) fn caps_of(account: &v1::Account) -> Vec<Cap> {
    let Some(rule) = &account.rule else { return Vec::new() };
    let cap_of = |limit: &v1::Limit| {
        let cap = -i128::from(limit.floor.filter(|floor| *floor < 0 && *floor != NO_FLOOR)?);
        let balance = account.balances.iter().find(|balance| balance.currency == limit.currency);
        let available = balance.map_or(Some(cap), |balance| balance.available.parse().ok())?;
        Some(Cap { account: rule.account.clone(), currency: limit.currency.clone(), cap, available })
    };
    rule.limits.iter().filter_map(cap_of).collect()
}

async fn choices(reader: &Reader) -> Result<Vec<String>, Problem> {
    let (mut names, mut page, mut size) = (Vec::new(), String::new(), DEFAULT_JOURNAL_PAGE);
    for _ in 0..JOURNAL_PAGES {
        let listed = reader.journals(&page, size).await?;
        names.extend(
            listed.journals.into_iter().filter(has_sessions).map(|journal| journal.name).take(CHOICES),
        );
        (page, size) = (listed.next_page_token, MAX_JOURNAL_PAGE);
        if page.is_empty() || !names.is_empty() {
            break;
        }
    }
    Ok(names)
}

/// Without a name: of the first journal that has sessions.
pub(super) async fn load(
    reader: &Reader,
    name: &str,
    session: u32,
    page: &str,
    kept: Option<&Positions>,
) -> Result<Option<Positions>, Problem> {
    let choices = match kept {
        Some(kept) => kept.choices.clone(),
        None => choices(reader).await?,
    };
    let name = if name.is_empty() { choices.first().cloned() } else { Some(name.to_owned()) };
    let Some(name) = name else { return Ok(None) };
    let mut read = Positions { choices, journal: reader.journal(&name).await?, ..Positions::default() };
    read_rows(reader, session, &mut read).await?;
    let number = read.session.number;
    let last = if session == 0 { number.saturating_add(1) } else { number.saturating_add(NEAR_SESSIONS) };
    let mut calls = Vec::new();
    for other in (number.saturating_sub(NEAR_SESSIONS).max(1)..=last).filter(|other| *other != number) {
        calls.push(reader.session(&name, other));
    }
    read.near = together(calls).await.into_iter().flatten().chain([read.session.clone()]).collect();
    read.near.sort_by_key(|session| session.number);
    read_caps(reader, page, &mut read).await?;
    Ok(Some(read))
}

async fn read_rows(reader: &Reader, session: u32, read: &mut Positions) -> Result<(), Problem> {
    let mut request = v1::GetPositionsRequest {
        journal: read.journal.name.clone(),
        session,
        page_size: MAX_BALANCE_PAGE,
        page_token: String::new(),
        consistency: reader.consistency(),
    };
    let (mut first, mut is_one_moment) = (None, true);
    for _ in 0..POSITION_PAGES {
        let page = reader.client.positions_page(&request).await?;
        read.session = page.session.unwrap_or_default();
        let moment = (read.session.number, read.session.entries);
        is_one_moment &= *first.get_or_insert(moment) == moment;
        read.rows.extend(page.positions);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            read.is_whole = is_one_moment;
            break;
        }
    }
    Ok(())
}

async fn read_caps(reader: &Reader, page: &str, read: &mut Positions) -> Result<(), Problem> {
    let mut request = v1::ListAccountsRequest {
        journal: read.journal.name.clone(),
        participant: String::new(),
        page_size: MAX_ACCOUNT_PAGE,
        page_token: page.to_owned(),
        consistency: reader.consistency(),
    };
    for _ in 0..ACCOUNT_PAGES {
        let page = reader.client.accounts_page(&request).await?;
        read.accounts += page.accounts.len() as u64;
        read.caps.extend(page.accounts.iter().flat_map(caps_of));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    read.caps.sort_by_key(|cap| std::cmp::Reverse(cap.per_mille()));
    read.next_page = request.page_token;
    Ok(())
}
