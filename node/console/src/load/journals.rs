//! Reads a page of journals, and of one journal its newest entries, its frozen days and an account's statement.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_base::utc;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;
use tokio::time::timeout;

use crate::figures::{now_us, rate};
use crate::reader::{Problem, Reader, has_sessions, head, is_systems, together, unless};

const CARDS: u32 = 24;
/// Of entries and of accounts on a page.
pub(crate) const ROWS: u32 = 50;
const DAYS: usize = 10;
const STATEMENT_LINES: u32 = 500;
/// So many lines behind a page are passed over to reach the totals of its period, within this time.
const LINES_TO_TOTALS: u32 = 20_000;
const TOTALS_TIMEOUT: Duration = Duration::from_secs(3);

/// A page of journals.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cards {
    pub(crate) cards: Vec<Card>,
    pub(crate) next_page: String,
    pub(crate) at_us: i64,
}

#[derive(Debug, Clone)]
pub(crate) struct Card {
    pub(crate) journal: v1::Journal,
    pub(crate) session: Option<v1::Session>,
    /// Entries a second since the page was read before.
    pub(crate) rate: Option<u64>,
}

/// A page of the entries that were recorded in a span of time.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    /// The newest first.
    pub(crate) entries: Vec<v1::StoredEntry>,
    /// Of the whole span.
    pub(crate) first_seq: u64,
    pub(crate) count: u64,
}

/// Why two times are not a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BadSpan {
    NoTime(String),
    Reversed,
}

/// A page of a statement.
#[derive(Debug, Clone, Default)]
pub(crate) struct Statement {
    pub(crate) period: v1::Period,
    /// Of the whole period. None: its last line is too far ahead.
    pub(crate) totals: Option<Vec<v1::DayBalance>>,
    pub(crate) lines: Vec<v1::StatementLine>,
    pub(crate) next_page: String,
}

impl Statement {
    /// For each currency of this page: the balance before its lines, their debits, their credits, and the balance after them. None: a
    /// balance is no number.
    pub(crate) fn page_totals(&self) -> Option<BTreeMap<&str, [i128; 4]>> {
        let mut totals = BTreeMap::<&str, [i128; 4]>::new();
        for line in &self.lines {
            let [before, debits, credits, after] = totals.entry(&line.currency).or_default();
            let sum = if line.side() == Side::Debit { &mut *debits } else { &mut *credits };
            *sum += i128::from(line.amount);
            *after = line.balance.parse().ok()?;
            *before = after.checked_add(*debits - *credits)?;
        }
        Some(totals)
    }
}

pub(super) async fn cards(reader: &Reader, page: &str, before: Option<&Cards>) -> Result<Cards, Problem> {
    let listed = reader.journals(page, CARDS).await?;
    let at_us = now_us();
    let mut calls = Vec::new();
    for journal in listed.journals {
        let counted = before.and_then(|before| {
            let card = before.cards.iter().find(|card| card.journal.name == journal.name)?;
            Some((head(&card.journal), before.at_us))
        });
        let rate = counted.and_then(|counted| rate(counted, (head(&journal), at_us)));
        calls.push(async move {
            let session =
                if has_sessions(&journal) { reader.session(&journal.name, 0).await.ok() } else { None };
            Card { journal, session, rate }
        });
    }
    let mut cards = together(calls).await;
    cards.sort_by_cached_key(|card| (is_systems(&card.journal), card.journal.name.clone()));
    Ok(Cards { cards, next_page: listed.next_page_token, at_us })
}

/// The entries up to `to`, or for 0 the newest ones.
pub(super) async fn entries(
    reader: &Reader,
    journal: &v1::Journal,
    to: u64,
) -> Result<Vec<v1::StoredEntry>, Problem> {
    let to = if to == 0 { head(journal) } else { to.min(head(journal)) };
    reader.newest(&journal.name, to, ROWS.into()).await
}

/// The first microsecond of a span of time, and the one after its last. None: it is open at that end.
type Bounds = (Option<i64>, Option<i64>);

/// Reads two times in UTC, as a browser's fields send them.
pub(super) fn bounds(since: &str, until: &str) -> Result<Bounds, BadSpan> {
    let parse = |text: &str| {
        if text.is_empty() {
            return Ok(None);
        }
        utc::parse(text).map(Some).ok_or_else(|| BadSpan::NoTime(text.to_owned()))
    };
    match (parse(since)?, parse(until)?) {
        (Some(since), Some(until)) if until < since => Err(BadSpan::Reversed),
        bounds => Ok(bounds),
    }
}

/// Like [`entries`] within a span of time.
pub(super) async fn span(
    reader: &Reader,
    journal: &str,
    (since_us, until_us): Bounds,
    to: u64,
) -> Result<Span, Problem> {
    let request = v1::GetRangeRequest {
        journal: journal.into(),
        since_us,
        until_us,
        consistency: reader.consistency(),
    };
    let range = reader.client.get_range(&request).await?;
    let before = range.first_seq.saturating_sub(1);
    let count = if to == 0 { range.count } else { range.count.min(to.saturating_sub(before)) };
    let entries = if count == 0 {
        Vec::new()
    } else {
        reader.newest(journal, before + count, count.min(ROWS.into())).await?
    };
    Ok(Span { entries, first_seq: range.first_seq, count: range.count })
}

/// Frozen days from `date` backwards, or from the newest one.
pub(super) async fn days(reader: &Reader, journal: &str, date: &str) -> Result<Vec<v1::Day>, Problem> {
    let (journal, consistency) = (journal.to_owned(), reader.consistency());
    let mut request = v1::GetDayRequest { journal, date: date.into(), consistency, ..Default::default() };
    let mut days = Vec::new();
    while days.len() < DAYS {
        let answer = reader.client.day_if_ready(&request).await.map_err(Problem::from);
        let answer = unless(Reason::DayOpen, unless(Reason::DayNotFound, answer))?.flatten();
        let Some(day) = answer.and_then(|answer| answer.day) else { break };
        request.date.clone_from(&day.previous_date);
        days.push(day);
        if request.date.is_empty() {
            break;
        }
    }
    Ok(days)
}

pub(super) async fn statement(
    reader: &Reader,
    journal: &str,
    account: &str,
    (from, to): (&str, &str),
    page: &str,
) -> Result<Statement, Problem> {
    let request = v1::GetStatementRequest {
        journal: journal.into(),
        account: account.into(),
        from_date: from.into(),
        to_date: to.into(),
        consistency: reader.consistency(),
        page_size: STATEMENT_LINES,
        page_token: page.into(),
        ..Default::default()
    };
    let mut statement = statement_page(reader, &request).await?;
    if !statement.next_page.is_empty() {
        let rest = v1::GetStatementRequest {
            page_size: LINES_TO_TOTALS,
            page_token: statement.next_page.clone(),
            ..request
        };
        if let Ok(Ok(rest)) = timeout(TOTALS_TIMEOUT, statement_page(reader, &rest)).await {
            statement.totals = rest.totals;
        }
    }
    Ok(statement)
}

async fn statement_page(reader: &Reader, request: &v1::GetStatementRequest) -> Result<Statement, Problem> {
    let read = reader.client.statement_beginning(request, request.page_size as usize).await?;
    let (mut statement, mut closing) = (Statement::default(), Vec::new());
    for message in read.messages {
        statement.period = message.period.unwrap_or(statement.period);
        statement.lines.extend(message.lines);
        statement.next_page = message.next_page_token;
        closing.extend(message.closing);
    }
    statement.totals = read.is_whole.then_some(closing);
    Ok(statement)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::SECOND;

    #[test]
    fn a_span_needs_two_times_in_order() {
        for (since, until, expected) in [
            ("", "", Ok((None, None))),
            ("1970-01-01T00:01", "", Ok((Some(60 * SECOND), None))),
            ("", "1970-01-01T00:00:01.5", Ok((None, Some(1_500_000)))),
            ("1970-01-01T00:00", "1970-01-01T00:00:00", Ok((Some(0), Some(0)))),
            ("1970-01-01T00:00:01", "1970-01-01T00:00", Err(BadSpan::Reversed)),
        ] {
            assert_eq!(bounds(since, until), expected, "{since} {until}");
        }
        for text in
            ["noon", "14:00", "2026-01-05", "2026-02-30T14:00", "2026-01-05T14:00+08:00", "12026-01-05T14:00"]
        {
            assert_eq!(bounds("", text), Err(BadSpan::NoTime(text.into())));
        }
    }
}
