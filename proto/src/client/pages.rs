//! Reads of bounded size, for callers that show one screen: a single page of a listing, or the beginning of a long answer.
//!
//! Invariant: nothing here waits for a day file; DAY_NOT_READY is returned with its progress.

use std::time::Instant;

use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::attempt::{self, Failure};
use super::router::Prefer;
use super::run::{Call, only_attempt};
use super::{Client, ClientError, admin, ledger};
use crate::v1;

/// The first messages of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Beginning<T> {
    /// In the order of the stream.
    pub messages: Vec<T>,
    /// Whether the answer has ended with them.
    pub is_whole: bool,
}

pub(super) fn read_of(journal: &str, consistency: v1::Consistency) -> Call<'_> {
    Call::read(Some(journal), Prefer::for_consistency(consistency))
}

impl Client {
    /// One page of journals.
    pub async fn journals_page(
        &self,
        request: &v1::ListJournalsRequest,
    ) -> Result<v1::ListJournalsResponse, ClientError> {
        let call = Call::read(None, Prefer::for_consistency(request.consistency())).of_ledger();
        let send = |channel, request| async move { ledger(channel).list_journals(request).await };
        self.run(call, request.clone(), send).await
    }

    /// The closed sessions that are not settled, oldest first.
    pub async fn unsettled_sessions(&self, journal: &str) -> Result<Vec<v1::UnsettledSession>, ClientError> {
        let (mut request, mut sessions) =
            (v1::ListSessionsRequest { journal: journal.to_owned(), ..Default::default() }, Vec::new());
        loop {
            let send = |channel, request| async move { ledger(channel).list_sessions(request).await };
            let page = self.run(read_of(journal, request.consistency()), request.clone(), send).await?;
            sessions.extend(page.sessions);
            if page.next_page_token.is_empty() {
                return Ok(sessions);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// The nets, the entries and the risks of a session's settlement in one currency.
    pub async fn plan_settlement(
        &self,
        request: &v1::PlanSettlementRequest,
    ) -> Result<v1::SettlementPlan, ClientError> {
        let send = |channel, request| async move { ledger(channel).plan_settlement(request).await };
        self.run(read_of(&request.journal, v1::Consistency::Linearizable), request.clone(), send).await
    }

    /// One page of declared accounts.
    pub async fn accounts_page(
        &self,
        request: &v1::ListAccountsRequest,
    ) -> Result<v1::ListAccountsResponse, ClientError> {
        let send = |channel, request| async move { ledger(channel).list_accounts(request).await };
        self.run(read_of(&request.journal, request.consistency()), request.clone(), send).await
    }

    /// One page of a session's positions.
    pub async fn positions_page(
        &self,
        request: &v1::GetPositionsRequest,
    ) -> Result<v1::GetPositionsResponse, ClientError> {
        let send = |channel, request| async move { ledger(channel).get_positions(request).await };
        self.run(read_of(&request.journal, request.consistency()), request.clone(), send).await
    }

    /// Like [`Client::session`], with the request's consistency.
    pub async fn get_session(&self, request: &v1::GetSessionRequest) -> Result<v1::Session, ClientError> {
        let send = |channel, request| async move { ledger(channel).get_session(request).await };
        self.run(read_of(&request.journal, request.consistency()), request.clone(), send).await
    }

    /// Like [`Client::day`], without waiting for the day's file.
    pub async fn day_if_ready(&self, request: &v1::GetDayRequest) -> Result<v1::GetDayResponse, ClientError> {
        let send = |channel, request| async move { ledger(channel).get_day(request).await };
        self.run(read_of(&request.journal, request.consistency()), request.clone(), send).await
    }

    /// A statement, up to the message that takes it beyond `lines` lines.
    pub async fn statement_beginning(
        &self,
        request: &v1::GetStatementRequest,
        lines: usize,
    ) -> Result<Beginning<v1::GetStatementResponse>, ClientError> {
        let send = |channel, request| async move { ledger(channel).get_statement(request).await };
        let call = read_of(&request.journal, request.consistency());
        let mut read = self.beginning(call, request, send, lines, |message| message.lines.len()).await?;
        read.is_whole &= read.messages.iter().all(|message| message.next_page_token.is_empty());
        Ok(read)
    }

    /// The entries that have one of some references, up to the message that takes them beyond `entries`.
    pub async fn find_beginning(
        &self,
        request: &v1::FindEntriesRequest,
        entries: usize,
    ) -> Result<Beginning<v1::FindEntriesResponse>, ClientError> {
        let send = |channel, request| async move { ledger(channel).find_entries(request).await };
        let call = read_of(&request.journal, request.consistency());
        self.beginning(call, request, send, entries, |message| message.entries.len()).await
    }

    /// The last events of the node at this endpoint. Makes one attempt and asks no other node.
    pub async fn list_events(&self, endpoint: &str) -> Result<v1::ListEventsResponse, ClientError> {
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).list_events(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, v1::ListEventsRequest {}, limit, send).await
    }

    async fn beginning<Req, Part, Fut>(
        &self,
        call: Call<'_>,
        request: &Req,
        send: impl Fn(Channel, Request<Req>) -> Fut,
        most_rows: usize,
        rows_of: fn(&Part) -> usize,
    ) -> Result<Beginning<Part>, ClientError>
    where
        Req: Message + Clone,
        Fut: Future<Output = Result<Response<Streaming<Part>>, Status>>,
    {
        let options = &self.shared.options;
        let deadline = Instant::now() + options.deadline;
        let (mut stream, endpoint) =
            self.run_until(call.streaming(), request.clone(), deadline, &send).await?;
        let (mut messages, mut rows) = (Vec::new(), 0);
        while rows <= most_rows {
            let failure = match tokio::time::timeout(options.attempt_timeout, stream.message()).await {
                Ok(Ok(Some(message))) => {
                    rows += rows_of(&message);
                    messages.push(message);
                    continue;
                }
                Ok(Ok(None)) => return Ok(Beginning { messages, is_whole: true }),
                Ok(Err(status)) => attempt::classify(&status),
                Err(_) => Failure::Lost("the stream has fallen silent".to_owned()),
            };
            return Err(only_attempt(&endpoint, failure, false));
        }
        Ok(Beginning { messages, is_whole: false })
    }
}
