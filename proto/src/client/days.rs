//! Reads that one node answers as a whole: frozen days, statements, look-ups, and all balances at one seq.
//!
//! Invariants: an answer is complete, because a stream that breaks off is begun again; waiting for a day file does not count against the
//! client's deadline.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::attempt::{self, Failure};
use super::router::Prefer;
use super::run::{Call, only_attempt};
use super::{Client, ClientError, Listing, ledger};
use crate::limits::MAX_FIND_REFERENCES;
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::v1;
use crate::v1::entry::Kind;

/// Is told each DAY_NOT_READY while a call waits for a day file. The message says how far the node is.
pub type Progress<'a> = &'a (dyn Fn(&Refusal) + Sync);

/// The pause before a call is repeated. A node waits by itself before it answers DAY_NOT_READY.
const PAUSE: Duration = Duration::from_millis(100);

/// A whole statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Statement {
    /// What it covers.
    pub period: v1::Period,
    /// One for each currency with a balance or a movement.
    pub balances: Vec<v1::DayBalance>,
    /// By business date, then seq.
    pub lines: Vec<v1::StatementLine>,
}

/// The whole answer to a look-up.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Found {
    /// What was searched.
    pub period: v1::Period,
    /// By business date, then seq.
    pub entries: Vec<v1::StoredEntry>,
}

async fn when_ready<T, F>(progress: Progress<'_>, call: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    loop {
        match call().await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::DayNotReady => progress(&refusal),
            ended => return ended,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The entry's key, if it is a booked hold.
fn hold_key(stored: &v1::StoredEntry) -> Option<String> {
    let entry = stored.entry.as_ref()?;
    (entry.kind() == Kind::Hold && stored.refused.is_none()).then(|| entry.key.clone())
}

/// Whether an entry is a POST or VOID of one of these holds.
fn resolves(stored: &v1::StoredEntry, holds: &BTreeSet<String>) -> bool {
    let entry = stored.entry.as_ref().filter(|entry| matches!(entry.kind(), Kind::Post | Kind::Void));
    entry.and_then(|entry| entry.link.as_ref()).is_some_and(|link| holds.contains(&link.key))
}

impl Client {
    /// A frozen business date, with one page of its balances or a proof if the request asks for that.
    pub async fn day(
        &self,
        request: &v1::GetDayRequest,
        progress: Progress<'_>,
    ) -> Result<v1::GetDayResponse, ClientError> {
        let call = Call::read(Some(&request.journal), Prefer::for_consistency(request.consistency()));
        let send = |channel, request| async move { ledger(channel).get_day(request).await };
        when_ready(progress, || self.run(call, request.clone(), send)).await
    }

    /// Like [`Client::day`], with all its rows of balances.
    pub async fn day_with_balances(
        &self,
        request: &v1::GetDayRequest,
        progress: Progress<'_>,
    ) -> Result<v1::GetDayResponse, ClientError> {
        let mut request = v1::GetDayRequest { with_balances: true, ..request.clone() };
        let mut whole = self.day(&request, progress).await?;
        request.date = whole.day.as_ref().map(|day| day.date.clone()).unwrap_or_default();
        request.prove_seq = 0;
        while !whole.next_page_token.is_empty() {
            request.page_token = std::mem::take(&mut whole.next_page_token);
            let page = self.day(&request, progress).await?;
            whole.balances.extend(page.balances);
            whole.next_page_token = page.next_page_token;
        }
        Ok(whole)
    }

    /// The whole statement of an account, whatever the request's `page_size` and `page_token` say.
    pub async fn statement(
        &self,
        request: &v1::GetStatementRequest,
        progress: Progress<'_>,
    ) -> Result<Statement, ClientError> {
        let request = v1::GetStatementRequest { page_size: 0, page_token: String::new(), ..request.clone() };
        let whole = self.statement_page(&request, progress).await?;
        Ok(Statement {
            period: whole.period.unwrap_or_default(),
            balances: whole.closing,
            lines: whole.lines,
        })
    }

    /// One page of a statement, with its messages merged.
    #[doc(hidden)]
    pub async fn statement_page(
        &self,
        request: &v1::GetStatementRequest,
        progress: Progress<'_>,
    ) -> Result<v1::GetStatementResponse, ClientError> {
        let call = Call::read(Some(&request.journal), Prefer::for_consistency(request.consistency()));
        let send = |channel, request| async move { ledger(channel).get_statement(request).await };
        let add = |page: &mut v1::GetStatementResponse, part: v1::GetStatementResponse| {
            page.period = page.period.take().or(part.period);
            page.opening.extend(part.opening);
            page.lines.extend(part.lines);
            page.closing.extend(part.closing);
            page.next_page_token.push_str(&part.next_page_token);
        };
        when_ready(progress, || self.collect(call, request, send, add)).await
    }

    /// The entries that have one of some references. `follow_holds` also works with a node that does not know it, through further calls.
    pub async fn find_entries(
        &self,
        request: &v1::FindEntriesRequest,
        progress: Progress<'_>,
    ) -> Result<Found, ClientError> {
        let answer = self.search(request, progress).await?;
        let mut found = Found { period: answer.period.unwrap_or_default(), entries: answer.entries };
        if request.follow_holds && !answer.follow_holds {
            Box::pin(self.follow_holds(request, &mut found, progress)).await?;
        }
        Ok(found)
    }

    async fn search(
        &self,
        request: &v1::FindEntriesRequest,
        progress: Progress<'_>,
    ) -> Result<v1::FindEntriesResponse, ClientError> {
        let call = Call::read(Some(&request.journal), Prefer::for_consistency(request.consistency()));
        let send = |channel, request| async move { ledger(channel).find_entries(request).await };
        let add = |whole: &mut v1::FindEntriesResponse, part: v1::FindEntriesResponse| {
            whole.period = whole.period.take().or(part.period);
            whole.entries.extend(part.entries);
            whole.follow_holds |= part.follow_holds;
        };
        when_ready(progress, || self.collect(call, request, send, add)).await
    }

    /// Adds what a node that obeys `follow_holds` would have sent. The result ends at the lowest seq that all searches have reached.
    async fn follow_holds(
        &self,
        request: &v1::FindEntriesRequest,
        found: &mut Found,
        progress: Progress<'_>,
    ) -> Result<(), ClientError> {
        let Found { period, entries } = found;
        let holds: BTreeSet<String> = entries.iter().filter_map(hold_key).collect();
        let keys: Vec<String> = holds.iter().cloned().collect();
        for keys in keys.chunks(MAX_FIND_REFERENCES) {
            let by_key = v1::FindEntriesRequest {
                references: keys.to_vec(),
                from_date: period.from_date.clone(),
                to_date: period.to_date.clone(),
                follow_holds: false,
                ..request.clone()
            };
            let linked = self.search(&by_key, progress).await?;
            if let Some(earlier) = linked.period.filter(|other| other.as_of_seq < period.as_of_seq) {
                *period = earlier;
            }
            entries.extend(linked.entries.into_iter().filter(|stored| resolves(stored, &holds)));
        }
        entries.retain(|stored| stored.seq <= period.as_of_seq);
        entries.sort_by(|a, b| (&a.accounting_date, a.seq).cmp(&(&b.accounting_date, b.seq)));
        entries.dedup_by_key(|stored| stored.seq);
        for stored in entries {
            let Some(key) = hold_key(stored) else { continue };
            let (journal, by) = (request.journal.clone(), Some(v1::get_entry_request::By::Key(key)));
            let asked = v1::GetEntryRequest { journal, by, consistency: request.consistency };
            stored.fate = self.get_entry(asked).await?.fate;
        }
        Ok(())
    }

    /// All balances of a journal, as of one seq. Below level 2 that may not be possible; the listing says whether it was.
    pub async fn balances_at_one_seq(
        &self,
        journal: &str,
        consistency: v1::Consistency,
    ) -> Result<Listing<v1::Balance>, ClientError> {
        let request =
            v1::StreamBalancesRequest { journal: journal.to_owned(), consistency: consistency.into() };
        let call = Call::read(Some(journal), Prefer::for_consistency(consistency));
        let send = |channel, request| async move { ledger(channel).stream_balances(request).await };
        let add = |whole: &mut Listing<v1::Balance>, page: v1::GetBalancesResponse| {
            whole.push_page(page.as_of_seq, page.balances);
        };
        match self.collect(call, &request, send, add).await {
            Err(ClientError::Refused(refusal))
                if matches!(refusal.reason, Reason::LevelRefused | Reason::MethodUnknown) =>
            {
                self.balance_pages(journal, None, consistency).await
            }
            ended => ended,
        }
    }

    /// Adds up the messages of a stream. After the first break there is the client's deadline for breaking again.
    async fn collect<Req, Part, Whole, Fut>(
        &self,
        call: Call<'_>,
        request: &Req,
        send: impl Fn(Channel, Request<Req>) -> Fut,
        add: impl Fn(&mut Whole, Part),
    ) -> Result<Whole, ClientError>
    where
        Req: Message + Clone,
        Whole: Default,
        Fut: Future<Output = Result<Response<Streaming<Part>>, Status>>,
    {
        let options = &self.shared.options;
        let mut first_break = None;
        loop {
            let deadline = Instant::now() + options.deadline;
            let (mut parts, endpoint) =
                self.run_until(call.streaming(), request.clone(), deadline, &send).await?;
            let mut whole = Whole::default();
            let failure = loop {
                match tokio::time::timeout(options.attempt_timeout, parts.message()).await {
                    Ok(Ok(Some(part))) => add(&mut whole, part),
                    Ok(Ok(None)) => return Ok(whole),
                    Ok(Err(status)) => break attempt::classify(&status),
                    Err(_) => break Failure::Lost("the stream has fallen silent".to_owned()),
                }
            };
            let may_change = match &failure {
                Failure::Refused(refusal, _) => {
                    attempt::may_change(refusal.reason) && refusal.reason != Reason::DayNotReady
                }
                Failure::Unexpected(..) => false,
                Failure::NotSent(_) | Failure::Mismatch(_) | Failure::Lost(_) => true,
            };
            if !may_change || first_break.get_or_insert_with(Instant::now).elapsed() >= options.deadline {
                return Err(only_attempt(&endpoint, failure, false));
            }
            self.endpoint_failed(&endpoint);
            tokio::time::sleep(PAUSE).await;
        }
    }
}
