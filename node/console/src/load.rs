//! Reads what a view shows of the journals.
//!
//! Invariant: every view reads a bounded amount, however many journals, accounts and entries there are, and says where it has stopped.

pub(crate) mod drills;
pub(crate) mod holds;
pub(crate) mod journals;
pub(crate) mod positions;
pub(crate) mod purposes;
pub(crate) mod search;

use std::time::Duration;

use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;
use tokio::time::Instant;

use crate::reader::{Problem, Reader};
use crate::route::View;

/// A voucher that takes longer is first shown without its trail.
const WITH_TRAIL: Duration = Duration::from_millis(700);

/// What a view has read.
#[derive(Debug, Clone)]
pub(crate) enum Content {
    Drills(drills::Drills),
    Journals(journals::Cards),
    Entries(v1::Journal, Vec<v1::StoredEntry>),
    Span(v1::Journal, Result<journals::Span, journals::BadSpan>),
    Accounts(v1::Journal, v1::GetBalancesResponse),
    Days(v1::Journal, Vec<v1::Day>),
    Statement(v1::Journal, journals::Statement),
    Entry(Box<search::Voucher>),
    Search(Box<search::Search>),
    /// None: no journal has sessions.
    Positions(Option<Box<positions::Positions>>),
}

impl Content {
    /// Whether a part is missing that another read may bring.
    pub(crate) fn is_pending(&self) -> bool {
        match self {
            Self::Entry(voucher) => voucher.is_pending(),
            Self::Search(search) => search.is_pending(),
            _ => false,
        }
    }

    /// The voucher that is shown, if it is of an open hold. That may end at any moment.
    pub(crate) fn open_hold(&self) -> Option<&search::Voucher> {
        let voucher = match self {
            Self::Entry(voucher) => &**voucher,
            Self::Search(search) => search.voucher.as_ref()?,
            _ => return None,
        };
        voucher.deadline.is_some().then_some(voucher)
    }
}

/// Whether a whole voucher of an open hold need not be read again. That costs one look-up, and no search.
pub(crate) async fn is_current(reader: &Reader, content: &Content) -> Result<bool, Problem> {
    let Some(voucher) = content.open_hold().filter(|_| !content.is_pending()) else { return Ok(false) };
    Ok(reader.entry(&voucher.journal.name, By::Seq(voucher.stored.seq)).await?.fate == voucher.stored.fate)
}

/// What a load starts from.
pub(crate) struct Sources<'a> {
    /// None: no node answers.
    pub(crate) reader: Option<&'a Reader>,
    pub(crate) reports: Option<&'a drills::Reports>,
    pub(crate) has_certificate: bool,
    /// What the same view has read last.
    pub(crate) before: Option<&'a Content>,
    /// Whether an open page asks again by itself. It keeps what rarely changes.
    pub(crate) is_refresh: bool,
}

/// Reads a view. Those that show only the status and the events have nothing to read.
pub(crate) async fn load(view: &View, sources: &Sources<'_>) -> Result<Content, Problem> {
    let reader = || sources.reader.ok_or_else(|| Problem::Unanswered(String::new()));
    let kept = sources.before.filter(|_| sources.is_refresh);
    let trail_until = kept.is_none().then(|| Instant::now() + WITH_TRAIL);
    Ok(match view {
        View::Overview { .. }
        | View::Node { .. }
        | View::Events { .. }
        | View::Drills
        | View::Report { .. } => {
            let kept = if let Some(Content::Drills(kept)) = kept { Some(kept) } else { None };
            Content::Drills(
                drills::load(sources.reader, sources.reports, sources.has_certificate, kept).await,
            )
        }
        View::Journals { page } => {
            let before =
                if let Some(Content::Journals(before)) = sources.before { Some(before) } else { None };
            Content::Journals(journals::cards(reader()?, page, before).await?)
        }
        View::Positions { journal, session, page, .. } => {
            let kept = if let Some(Content::Positions(kept)) = kept { kept.as_deref() } else { None };
            Content::Positions(positions::load(reader()?, journal, *session, page, kept).await?.map(Box::new))
        }
        View::Search { text, journal, from } => {
            let mut search = match kept {
                Some(Content::Search(kept)) if !kept.is_unfinished() => kept.clone(),
                _ => Box::new(Box::pin(search::search(reader()?, text.trim(), journal, from)).await?),
            };
            if let Some((journal, seq)) = search.meant(text.trim()) {
                search.voucher = Some(Box::pin(search::voucher(reader()?, journal, seq, trail_until)).await?);
            }
            Content::Search(search)
        }
        View::Entries { journal, to } => {
            let journal = reader()?.journal(journal).await?;
            let entries = match kept {
                Some(Content::Entries(known, entries)) if known.head == journal.head => entries.clone(),
                _ => journals::entries(reader()?, &journal, *to).await?,
            };
            Content::Entries(journal, entries)
        }
        View::Span { journal, since, until, to } => {
            let span = match journals::bounds(since, until) {
                Ok(bounds) => Ok(Box::pin(journals::span(reader()?, journal, bounds, *to)).await?),
                Err(why) => Err(why),
            };
            Content::Span(reader()?.journal(journal).await?, span)
        }
        View::Accounts { journal, page } => {
            let balances = reader()?.balances(journal, "", page, journals::ROWS).await?;
            Content::Accounts(reader()?.journal(journal).await?, balances)
        }
        View::Days { journal, date } => {
            Content::Days(reader()?.journal(journal).await?, journals::days(reader()?, journal, date).await?)
        }
        View::Statement { journal, account, from, to, page } => {
            let statement = journals::statement(reader()?, journal, account, (from, to), page).await?;
            Content::Statement(reader()?.journal(journal).await?, statement)
        }
        View::Entry { journal, seq } => {
            let journal = reader()?.journal(journal).await?;
            Content::Entry(Box::new(Box::pin(search::voucher(reader()?, journal, *seq, trail_until)).await?))
        }
    })
}
