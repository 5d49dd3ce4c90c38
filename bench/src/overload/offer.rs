//! Sends appends of one size to one node, each once and with a deadline. A request is a copy of one encoded pattern with new keys, and receipts
//! are not decoded, so one thread can offer several times what a cluster takes.
//!
//! Invariant: no request waits in this program for a free stream, because its deadline would not show that. It is left out instead.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use prost::Message;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::load::CURRENCY;
use crate::setup::entry;

/// The deadline of each request.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);
/// The size of an encoded entry.
pub(super) const ENTRY_BYTES: usize = 60;
const ACCOUNTS: usize = 100;
/// A key begins with this in the pattern, and with the number of its request when it is sent.
const MARK: &str = "########";
/// The calls that a node takes on one connection.
const STREAMS: usize = 256;
/// The most that may be without an answer.
const OPEN_BYTES_MAX: usize = 256 << 20;
/// A load that has fallen behind catches up with so many seconds at most.
const CATCH_UP_SECONDS: f64 = 0.1;

fn account(number: usize) -> String {
    format!("a{:02}", number % ACCOUNTS)
}

/// The accounts that the requests post to.
pub(super) fn accounts() -> impl Iterator<Item = String> {
    (0..ACCOUNTS).map(account)
}

fn payment(number: usize) -> v1::Entry {
    let posting = |number, side: Side| v1::Posting {
        account: account(number),
        side: side.into(),
        amount: 100,
        currency: CURRENCY.to_owned(),
    };
    let postings = vec![posting(number, Side::Debit), posting(number + 1, Side::Credit)];
    v1::Entry { postings, ..entry(format!("{MARK}{number:04}"), Kind::Payment) }
}

/// What has become of the requests of a load.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) receipts: u64,
    /// Those of the receipts that came before the load ended.
    pub(super) in_time: u64,
    /// Refused as OVERLOADED, and how long that has taken in all.
    pub(super) refused: u64,
    pub(super) refusing: Duration,
    /// Ended in any other way.
    pub(super) lost: u64,
    pub(super) slowest: Duration,
    pub(super) first_error: String,
}

/// A call that has ended.
struct Ended {
    channel: usize,
    sent: Instant,
    answered: Instant,
    result: Result<(), Status>,
}

/// The requests to one journal.
pub(super) struct Offer {
    /// Each with the number of its open calls.
    channels: Vec<(Channel, usize)>,
    pattern: Vec<u8>,
    /// Where the keys begin in the pattern.
    keys: Vec<usize>,
    sent: u32,
    calls: JoinSet<Ended>,
    answers: Answers,
}

impl Offer {
    pub(super) fn new(clients: &[Client], address: &str, journal: &str, entries: usize) -> Result<Self> {
        let channels =
            clients.iter().map(|client| Ok((client.channel(address)?, 0))).collect::<Result<_>>()?;
        let (journal, entries) = (journal.to_owned(), (0..entries).map(payment).collect());
        let pattern = v1::AppendRequest { journal, entries, ..Default::default() }.encode_to_vec();
        let keys = (0..pattern.len()).filter(|at| pattern[*at..].starts_with(MARK.as_bytes())).collect();
        Ok(Self { channels, pattern, keys, sent: 0, calls: JoinSet::new(), answers: Answers::default() })
    }

    /// Sends a request on the connection with the fewest open calls. False: there is no room.
    fn send(&mut self) -> bool {
        let freest = self.channels.iter_mut().enumerate().min_by_key(|(_, (_, open))| *open);
        let has_room = self.calls.len() * self.pattern.len() < OPEN_BYTES_MAX;
        let Some((channel, (to, open))) = freest.filter(|(_, (_, open))| has_room && *open < STREAMS) else {
            return false;
        };
        *open += 1;
        self.sent += 1;
        let (mut message, number) = (self.pattern.clone(), format!("{:08x}", self.sent));
        for at in &self.keys {
            message[*at..*at + MARK.len()].copy_from_slice(number.as_bytes());
        }
        let (to, sent) = (to.clone(), Instant::now());
        self.calls.spawn(async move {
            let result = timeout(DEADLINE, append(to, message.into())).await;
            let result = result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
            Ended { channel, sent, answered: Instant::now(), result }
        });
        true
    }

    fn count(&mut self, Ended { channel, sent, answered, result }: Ended, end: Instant) {
        self.channels[channel].1 -= 1;
        let answers = &mut self.answers;
        answers.slowest = answers.slowest.max(answered - sent);
        let Err(status) = result else {
            answers.receipts += 1;
            answers.in_time += u64::from(answered <= end);
            return;
        };
        if Refusal::from_status(&status).is_some_and(|refusal| refusal.reason == Reason::Overloaded) {
            answers.refused += 1;
            answers.refusing += answered - sent;
        } else {
            answers.lost += 1;
        }
        if answers.first_error.is_empty() {
            status.message().clone_into(&mut answers.first_error);
        }
    }

    /// Waits for the open calls of a load that has ended at `end`.
    async fn finish(&mut self, end: Instant) -> Result<Answers> {
        while let Some(ended) = self.calls.join_next().await {
            self.count(ended?, end);
        }
        Ok(std::mem::take(&mut self.answers))
    }

    /// Keeps so many requests in flight.
    pub(super) async fn closed(&mut self, callers: usize, time: Duration) -> Result<Answers> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            while self.calls.len() < callers && self.send() {}
            let Some(ended) = self.calls.join_next().await else { break };
            self.count(ended?, end);
        }
        self.finish(end).await
    }

    /// Sends a request, waits for its answer, and pauses.
    pub(super) async fn one_by_one(&mut self, pause: Duration, time: Duration) -> Result<Answers> {
        let end = Instant::now() + time;
        while Instant::now() < end && self.send() {
            let Some(ended) = self.calls.join_next().await else { break };
            self.count(ended?, end);
            sleep(pause).await;
        }
        self.finish(end).await
    }

    /// Sends so many requests a second, whether or not earlier ones are answered.
    pub(super) async fn open(&mut self, per_second: f64, time: Duration) -> Result<Answers> {
        let mut last = Instant::now();
        let (end, mut due) = (last + time, 0.0);
        while last < end {
            sleep(Duration::from_millis(1)).await;
            while let Some(ended) = self.calls.try_join_next() {
                self.count(ended?, end);
            }
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            due += passed.as_secs_f64().min(CATCH_UP_SECONDS) * per_second;
            while due >= 1.0 {
                due = if self.send() { due - 1.0 } else { 0.0 };
            }
        }
        self.finish(end).await
    }
}

async fn append(channel: Channel, message: Bytes) -> Result<(), Status> {
    let (mut grpc, mut request) =
        (Grpc::new(channel).max_decoding_message_size(usize::MAX), Request::new(message));
    request.set_timeout(DEADLINE);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    grpc.unary(request, PathAndQuery::from_static("/tercet.v1.Ledger/Append"), Unread).await.map(drop)
}

/// Sends a message that is encoded already, and drops the answer.
struct Unread;

impl Codec for Unread {
    type Encode = Bytes;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unread {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Unread {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        from.advance(from.remaining());
        Ok(Some(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_size_that_the_help_states() {
        assert_eq!([0, 7_999].map(|number| payment(number).encoded_len()), [ENTRY_BYTES; 2]);
    }
}
