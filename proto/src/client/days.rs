//! Reads that one node answers as a whole: frozen days, statements, look-ups, and all balances at one seq.
//!
//! Invariants: an answer is complete, because a stream that breaks off is begun again; waiting for a day file does not count against the
//! client's deadline.

use std::time::{Duration, Instant};

use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::attempt::{self, Failure};
use super::router::Prefer;
use super::run::{Call, only_attempt};
use super::{Client, ClientError, Listing, ledger};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::v1;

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

    /// The entries that have one of some references.
    pub async fn find_entries(
        &self,
        request: &v1::FindEntriesRequest,
        progress: Progress<'_>,
    ) -> Result<Found, ClientError> {
        let call = Call::read(Some(&request.journal), Prefer::for_consistency(request.consistency()));
        let send = |channel, request| async move { ledger(channel).find_entries(request).await };
        let add = |whole: &mut Found, part: v1::FindEntriesResponse| {
            if let Some(period) = part.period {
                whole.period = period;
            }
            whole.entries.extend(part.entries);
        };
        when_ready(progress, || self.collect(call, request, send, add)).await
    }

    /// All balances of a journal, as of one seq.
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
        self.collect(call, &request, send, add).await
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
