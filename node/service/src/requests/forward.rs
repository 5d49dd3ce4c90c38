//! Forwards requests to another node's Ledger service.
//!
//! Invariant: errors of the transport are distinguished from errors of the service. After a transport error, the outcome is
//! unknown.

use std::future::Future;

use tercet_proto::client::{EPOCH_METADATA, never_sent};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_proto::v1::ledger_client::LedgerClient;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::raft::network::peers::{Peers, UnknownPeer};
use crate::raft::network::upload::{WHOLE_BYTES_MAX, upload, upload_bundle};
use crate::requests::question::{Answer, Question};
use crate::requests::route::Effect;
use crate::requests::{Caller, Forward, ForwardBundle, Forwarded, Unanswered};

/// Metadata of a forwarded request: how many nodes have forwarded it.
pub const HOPS: &str = "tercet-hops";
/// Metadata of a forwarded append: who has sent it, by the certificate that the first node has seen.
pub const AUTHOR: &str = "tercet-author";

/// Marks a request as forwarded by `hops` nodes before this one.
pub fn forwarded<T>(peers: &Peers, message: T, hops: u32) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(EPOCH_METADATA, MetadataValue::from(peers.epoch_number()));
    request.metadata_mut().insert(HOPS, MetadataValue::from(hops.saturating_add(1)));
    request
}

/// Marks a request as forwarded, and names its author.
pub fn forwarded_for<T>(peers: &Peers, message: T, caller: &Caller) -> Request<T> {
    let mut request = forwarded(peers, message, caller.hops);
    // Names are plain ASCII.
    if let Ok(author) = caller.author().parse() {
        request.metadata_mut().insert(AUTHOR, author);
    }
    request
}

/// Whether a status came from the transport, not from the leader's service.
fn is_transport(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::DeadlineExceeded)
}

fn unanswered(status: Status) -> Unanswered<Status> {
    let why = status.message().to_owned();
    match Refusal::from_status(&status) {
        Some(refusal) => Unanswered::Refused(refusal),
        None if is_transport(&status) => Unanswered::Lost { never_sent: never_sent(&status), why },
        None if status.details().is_empty() => Unanswered::Garbled(why),
        None => Unanswered::Foreign(status, why),
    }
}

/// Sends a request to the Ledger service of the node `to`.
async fn ask<M, T, FF>(
    peers: &Peers,
    to: u64,
    request: Request<M>,
    call: impl FnOnce(LedgerClient<Channel>, Request<M>) -> FF,
) -> Forwarded<T, Status>
where
    FF: Future<Output = Result<Response<T>, Status>>,
{
    let unknown = |error: UnknownPeer| Refusal::new(Reason::Internal, "", error.to_string());
    let client = peers.ledger(to).map_err(|error| Unanswered::Refused(unknown(error)))?;
    call(client, request).await.map(Response::into_inner).map_err(unanswered)
}

impl Forward for Peers {
    type Refused = Status;

    async fn append(
        &self,
        to: u64,
        caller: &Caller,
        request: &Submission,
        effect: Effect,
    ) -> Forwarded<v1::AppendResponse, Status> {
        let sent = forwarded_for(self, request.message().into_owned(), caller);
        if effect.bytes() > WHOLE_BYTES_MAX {
            let sent = upload(self, to, sent, effect.patience()).await;
            return sent.map(Response::into_inner).map_err(unanswered);
        }
        ask(self, to, sent, |mut client, sent| async move { client.append(sent).await }).await
    }

    async fn create_journal(
        &self,
        to: u64,
        hops: u32,
        request: &v1::CreateJournalRequest,
    ) -> Forwarded<v1::Journal, Status> {
        ask(self, to, forwarded(self, request.clone(), hops), |mut client, sent| async move {
            client.create_journal(sent).await
        })
        .await
    }

    async fn ask(&self, to: u64, hops: u32, question: Question) -> Forwarded<Answer, Status> {
        macro_rules! ask {
            ($request:ident, $answer:ident, $method:ident) => {
                ask(self, to, forwarded(self, $request, hops), |mut client, sent| async move {
                    client.$method(sent).await
                })
                .await
                .map(Answer::$answer)
            };
        }
        match question {
            Question::Journal(request) => ask!(request, Journal, get_journal),
            Question::Journals(request) => ask!(request, Journals, list_journals),
            Question::Entry(request) => ask!(request, Entry, get_entry),
            Question::Balances(request) => ask!(request, Balances, get_balances),
            Question::Account(request) => ask!(request, Account, get_account),
            Question::Accounts(request) => ask!(request, Accounts, list_accounts),
            Question::Holds(request) => ask!(request, Holds, list_holds),
            Question::Session(request) => ask!(request, Session, get_session),
            Question::Positions(request) => ask!(request, Positions, get_positions),
            Question::Range(request) => ask!(request, Range, get_range),
            Question::Sessions(request) => ask!(request, Sessions, list_sessions),
        }
    }
}

impl ForwardBundle for Peers {
    async fn append_bundle(
        &self,
        to: u64,
        caller: &Caller,
        bundle: v1::PeerBundle,
        effect: Effect,
    ) -> Forwarded<v1::PeerBundleAnswer, Status> {
        upload_bundle(self, to, forwarded_for(self, bundle, caller), effect.patience())
            .await
            .map_err(unanswered)
    }

    fn message(status: Status) -> v1::Refusal {
        Refusal::from_status(&status).map_or_else(
            || v1::Refusal {
                code: status.code().into(),
                message: status.message().into(),
                ..Default::default()
            },
            Refusal::into_message,
        )
    }
}
