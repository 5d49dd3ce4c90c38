//! Client requests without the wire format: a request comes in as a message and ends as an answer or a refusal.
//!
//! `rpc` decodes and encodes; a simulation calls this module directly. The connection to other nodes is passed in ([`Forward`]).
//!
//! | file | purpose |
//! |---|---|
//! | `route` | finds the node that can answer: this one, or the leader |
//! | `locate` | finds the group that keeps a journal |
//! | `forward` | passes a request on over gRPC |
//! | `append` | appends entries, creates journals |
//! | `service` | the state that appends share |
//! | `settlement` | plans a settlement, and assesses one before it is proposed |
//! | `stream` | keeps the order of a stream's appends |
//! | `turn` | how long an append keeps its turn |
//! | `many` | the independent appends of one message |
//! | `read`, `balances`, `entries` | journals and single entries; balances; streams of entries |
//! | `clearing` | accounts, holds, sessions, positions |
//! | `days`, `statement`, `find`, `scan` | frozen dates; statements and look-ups; finds their entries through day files |
//! | `all_balances`, `steps` | all balances at one seq; streams whose messages are made one by one |
//! | `placed` | holds an answer back until the payments that it names have their own class |
//! | `question`, `answer` | reads as values, to be passed on |
//! | `reader` | reads entries from the log by position |
//! | `asker`, `page`, `size` | turns and memory for reads; page tokens; the size of answers |
//!
//! Invariant: a request that may have been proposed is never refused as if it had not been.

pub mod abandoned;
pub mod all_balances;
pub mod answer;
pub mod append;
pub mod asker;
pub mod balances;
pub mod clearing;
pub mod days;
pub mod entries;
pub mod find;
pub mod forward;
pub mod locate;
pub mod many;
mod page;
pub mod permission;
mod placed;
pub mod question;
pub mod read;
pub mod reader;
pub mod route;
mod scan;
pub mod service;
pub mod settlement;
pub mod size;
pub mod statement;
pub mod steps;
pub mod stream;
#[cfg(test)]
mod tests;
pub mod turn;

use std::future::Future;
use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;

use self::question::{Answer, Asks, Question};
use self::route::Effect;

/// The caller of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// How many nodes have forwarded the request so far.
    pub hops: u32,
    /// Who it is, by its certificate. None: nobody knows, because the node that took the request speaks without TLS.
    pub author: Option<Arc<str>>,
}

impl Caller {
    /// The name for the ledger. Empty: nobody knows.
    #[must_use]
    pub fn author(&self) -> &str {
        self.author.as_deref().unwrap_or_default()
    }
}

/// Why another node has not answered a forwarded request.
#[derive(Debug)]
pub enum Unanswered<E> {
    /// Its service has refused the request.
    Refused(Refusal),
    /// Its service has refused with a reason that this version does not know: the error for the caller, and its text.
    Foreign(E, String),
    /// The answer cannot be decoded, so the outcome is unknown.
    Garbled(String),
    /// The network has failed. The request may or may not have arrived.
    Lost {
        /// Whether nothing has left this node.
        never_sent: bool,
        /// What went wrong.
        why: String,
    },
}

/// The answer of another node. `E` is the error type for callers, [`Forward::Refused`].
pub type Forwarded<T, E> = Result<T, Unanswered<E>>;

/// Forwards requests to another node. `hops` is how many nodes have forwarded the request before this one.
pub trait Forward: Send + Sync {
    /// The error that a caller gets.
    type Refused: From<Refusal> + Send;

    /// Forwards an append. `effect` includes the size of the request.
    fn append(
        &self,
        to: u64,
        caller: &Caller,
        request: &Submission,
        effect: Effect,
    ) -> impl Future<Output = Forwarded<v1::AppendResponse, Self::Refused>> + Send;

    /// Forwards the creation of a journal.
    fn create_journal(
        &self,
        to: u64,
        hops: u32,
        request: &v1::CreateJournalRequest,
    ) -> impl Future<Output = Forwarded<v1::Journal, Self::Refused>> + Send;

    /// Passes a read on.
    fn ask(
        &self,
        to: u64,
        hops: u32,
        question: Question,
    ) -> impl Future<Output = Forwarded<Answer, Self::Refused>> + Send;

    /// Passes a read on, and returns its answer.
    fn read<Q: Asks>(
        &self,
        to: u64,
        hops: u32,
        request: &Q,
    ) -> impl Future<Output = Forwarded<Q::Answer, Self::Refused>> + Send {
        let asked = self.ask(to, hops, request.question());
        async move {
            let answer = Q::answer(asked.await?);
            answer.ok_or_else(|| Unanswered::Garbled("the answer belongs to another question".to_owned()))
        }
    }
}

/// Forwards the requests of a stream to another node.
pub trait ForwardBundle: Forward {
    /// Forwards consecutive appends to one journal. `effect` includes their size.
    fn append_bundle(
        &self,
        to: u64,
        caller: &Caller,
        bundle: v1::PeerBundle,
        effect: Effect,
    ) -> impl Future<Output = Forwarded<v1::PeerBundleAnswer, Self::Refused>> + Send;

    /// Converts the caller's error into the form that it has in a stream.
    fn message(refused: Self::Refused) -> v1::Refusal;
}

/// The answer to one request of a stream. The refusal is a message, because its reason may be one of a later version.
pub type StreamAnswer = Result<v1::AppendResponse, v1::Refusal>;

/// [`Refusal::after_unknown_attempt`] for a refusal in a stream.
fn after_unknown_attempt(refused: v1::Refusal) -> v1::Refusal {
    let known = Refusal::from_message(&refused).map(Refusal::after_unknown_attempt);
    known.unwrap_or_else(|| Refusal::new(Reason::OutcomeUnknown, "", refused.message)).into_message()
}

/// Converts a refusal into the caller's error type.
#[must_use]
pub fn refuse<E: From<Refusal>>(refusal: Refusal) -> E {
    tracing::debug!(reason = refusal.reason.as_str(), %refusal, "refused");
    refusal.into()
}
