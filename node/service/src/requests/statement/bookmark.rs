//! The content of a statement's page token: all that any node needs to go on, without reading the earlier pages' entries again.

use serde::{Deserialize, Serialize};
use tercet_base::hex;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::replica::cursor::{history_through, internal};
use crate::requests::page::Pages;
use crate::requests::scan::Source;

/// No journal reaches such a sum. A token with a larger one is invented, and adding to it could overflow.
const SUM_MAX: u128 = 1 << 124;

/// The place of a line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) date: u32,
    pub(super) seq: u64,
    pub(super) posting: usize,
}

/// One currency of the account, up to a line.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sums {
    pub(super) currency: [u8; 3],
    pub(super) opening: i128,
    pub(super) debits: u128,
    pub(super) credits: u128,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Bookmark {
    /// These four are from the first page's period.
    pub(super) from: String,
    pub(super) to: String,
    pub(super) frozen: bool,
    pub(super) as_of_seq: u64,
    /// Names the history through `as_of_seq`.
    history: String,
    /// The first line of the next page.
    pub(super) next: Position,
    pub(super) sums: Vec<Sums>,
}

pub(super) fn invalid_token() -> Refusal {
    Refusal::new(Reason::PageTokenInvalid, "page_token", "it is not one that this method returned")
}

fn filters(request: &v1::GetStatementRequest) -> String {
    [&*request.account, &request.from_date, &request.to_date, &request.currency].join("\0")
}

fn history_of(source: &Source, seq: u64) -> Result<String, Refusal> {
    Ok(hex::encode(&history_through(&source.group, &source.journal, seq)?[..16]))
}

impl Bookmark {
    pub(super) fn new(
        source: &Source,
        period: &v1::Period,
        next: Position,
        sums: Vec<Sums>,
    ) -> Result<Self, Refusal> {
        let v1::Period { from_date: from, to_date: to, frozen, as_of_seq, .. } = period.clone();
        Ok(Self { from, to, frozen, as_of_seq, history: history_of(source, as_of_seq)?, next, sums })
    }

    pub(super) fn to_token(&self, request: &v1::GetStatementRequest) -> Result<String, Refusal> {
        Ok(Pages::of_statement(request, &filters(request))
            .token(&serde_json::to_string(self).map_err(internal)?))
    }

    /// None: the request asks for the first page. Call it on a blocking thread.
    pub(super) fn of(request: &v1::GetStatementRequest, source: &Source) -> Result<Option<Self>, Refusal> {
        let Some(text) = Pages::of_statement(request, &filters(request)).cursor(&request.page_token)? else {
            return Ok(None);
        };
        let is_possible =
            |sums: &Sums| sums.opening.unsigned_abs().max(sums.debits).max(sums.credits) < SUM_MAX;
        let bookmark =
            serde_json::from_str::<Self>(&text).ok().filter(|bookmark| bookmark.sums.iter().all(is_possible));
        let bookmark = bookmark.ok_or_else(invalid_token)?;
        let is_reached = bookmark.as_of_seq <= source.dates.head;
        if !is_reached && request.consistency() == v1::Consistency::Local {
            return Err(Refusal::new(
                Reason::Recovering,
                "",
                "this node has not got as far as the statement's first page",
            ));
        }
        if !is_reached || history_of(source, bookmark.as_of_seq)? != bookmark.history {
            let why = "a takeover or a restore has given up entries that the earlier pages may show: fetch the statement again";
            return Err(Refusal::new(Reason::HistoryForked, "page_token", why));
        }
        Ok(Some(bookmark))
    }
}
