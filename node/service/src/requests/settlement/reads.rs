//! The journals as this node reads them, for the plan of a settlement.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, future};
use tercet_proto::client::{ClientError, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Role;
use tercet_proto::v1;
use tercet_settlement::context::{Reads, Reply};

use crate::replica::Replica;
use crate::requests::answer::answer;
use crate::requests::asker::Asker;
use crate::requests::question::Asks;
use crate::requests::{ForwardBundle, entries, statement};

pub(super) struct OwnReads<W> {
    pub(super) replica: Arc<Replica>,
    pub(super) way: Arc<W>,
    pub(super) asker: Asker,
}

fn internal(why: impl Into<String>) -> ClientError {
    ClientError::Refused(Refusal::new(Reason::Internal, "", why))
}

fn error_of<W: ForwardBundle>(refused: W::Refused) -> ClientError {
    let refused = W::message(refused);
    Refusal::from_message(&refused).map_or_else(|| internal(refused.message), ClientError::Refused)
}

impl<W: ForwardBundle> OwnReads<W> {
    fn ask<Q: Asks>(&self, request: &Q) -> Reply<'_, Q::Answer> {
        let question = request.question();
        async move {
            let answered =
                answer(&question, &self.replica, &*self.way, &self.asker).await.map_err(error_of::<W>)?;
            Q::answer(answered).ok_or_else(|| internal("the answer to another question"))
        }
        .boxed()
    }
}

impl<W: ForwardBundle> Reads for OwnReads<W> {
    /// A plan needs the sites of the voters, and whether this site is alone.
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        let mut info = self.replica.present_topology().to_info();
        info.alone = !self.replica.epochs.state().lost_zones().is_empty();
        let voters = self.replica.membership().voters;
        for node in info.nodes.iter_mut().filter(|node| voters.contains(&node.id)) {
            node.role = Role::Voter.as_str().into();
        }
        future::ok(info).boxed()
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        let table = self.replica.stored_access().map(|table| v1::AccessTable {
            version: table.version,
            toml: table.toml,
            ..Default::default()
        });
        future::ready(table.map_err(ClientError::Refused)).boxed()
    }

    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.ask(&v1::GetJournalRequest { name: name.to_owned(), ..Default::default() })
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.ask(&request)
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        let opened = async move {
            let feed = entries::read(&self.replica, &*self.way, self.asker.clone(), &request)
                .await
                .map_err(error_of::<W>)?;
            let messages = stream::unfold(feed, |mut feed| async move { Some((feed.next().await?, feed)) });
            Ok(messages
                .map_err(ClientError::Refused)
                .map_ok(|(message, _)| stream::iter(message.entries).map(Ok))
                .try_flatten())
        };
        opened.try_flatten_stream().boxed()
    }

    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session> {
        self.ask(&v1::GetSessionRequest { journal: journal.to_owned(), number, ..Default::default() })
    }

    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse> {
        self.ask(request)
    }

    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse> {
        self.ask(request)
    }

    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        _: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement> {
        async move {
            let steps =
                statement::get_statement(&self.replica, &*self.way, self.asker.clone(), request).await;
            let (mut steps, mut whole) = (steps.map_err(error_of::<W>)?, Statement::default());
            while let Some(step) = steps.next().await {
                whole.lines.extend(step.map_err(ClientError::Refused)?.0.lines);
            }
            Ok(whole)
        }
        .boxed()
    }

    fn nonce(&self) -> u64 {
        rand::random()
    }
}
