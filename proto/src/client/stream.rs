//! Provides entries as one stream, over as many calls as necessary.
//!
//! Invariant: the sequence numbers of the returned entries are consecutive. If a call breaks off, another one begins at the next
//! number, at another node if necessary. An answer with a gap ends the stream with an error. Each call contains the chain hash of
//! the entry before, so a stream never switches to another history. Each call also contains the class. With class `geo`, no entry is
//! returned from a message of another class.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use tonic::{Code, Streaming};

use super::attempt::{self, Failure};
use super::backoff::Backoff;
use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, ledger};
use crate::refusal::Refusal;
use crate::v1;

/// Entries in the order of their sequence numbers, each once.
pub type EntryStream = Pin<Box<dyn Stream<Item = Result<v1::StoredEntry, ClientError>> + Send>>;

/// The same as they have arrived together, never none. An entry is large, and moving each through a stream costs more than decoding it.
#[doc(hidden)]
pub type EntryChunks = Pin<Box<dyn Stream<Item = Result<Vec<v1::StoredEntry>, ClientError>> + Send>>;

/// A call that lasted this long counts as a success, so the time for finding another one starts again.
const STEADY: Duration = Duration::from_secs(1);
const SAFE: i32 = v1::DurabilityClass::Geo as i32;

pub(super) fn read(client: Client, request: v1::ReadRequest) -> EntryChunks {
    let consistency = request.consistency();
    // With a hash, 0 is a mistake, and the nodes say so.
    let next_seq =
        if request.after_chain_hash.is_empty() { request.from_seq.max(1) } else { request.from_seq };
    stream(Follower::new(
        client,
        (request.journal, request.durability_class),
        Mode::Read { to_seq: request.to_seq, consistency },
        (next_seq, request.after_chain_hash),
    ))
}

pub(super) fn tail(client: Client, request: v1::TailRequest) -> EntryChunks {
    // 0 is resolved when the stream is first polled. With a hash it is a mistake, as in `read`.
    let from = (request.from_seq, request.after_chain_hash);
    stream(Follower::new(client, (request.journal, request.durability_class), Mode::Tail, from))
}

/// Reads behind the end of every journal, which yields only the first message.
pub(super) async fn safe_head(client: Client, journal: &str) -> Result<u64, ClientError> {
    let mode = Mode::Read { to_seq: 0, consistency: v1::Consistency::Linearizable };
    let mut follower = Follower::new(client, (journal.to_owned(), SAFE), mode, (u64::MAX, Bytes::new()));
    follower.next().await?;
    Ok(follower.head_seq)
}

fn broken_promise(endpoint: &str, message: String) -> ClientError {
    ClientError::Unexpected { endpoint: endpoint.to_owned(), code: Code::DataLoss, message }
}

pub(super) fn one_by_one(chunks: EntryChunks) -> EntryStream {
    Box::pin(chunks.map_ok(|chunk| futures::stream::iter(chunk.into_iter().map(Ok))).try_flatten())
}

fn stream(follower: Follower) -> EntryChunks {
    Box::pin(futures::stream::try_unfold(follower, |mut follower| async move {
        Ok(follower.next().await?.map(|chunk| (chunk, follower)))
    }))
}

#[derive(Debug, Clone, Copy)]
enum Mode {
    /// `to_seq` 0: not known yet.
    Read {
        to_seq: u64,
        consistency: v1::Consistency,
    },
    Tail,
}

struct Follower {
    client: Client,
    journal: String,
    /// As the request has it.
    class: i32,
    mode: Mode,
    /// That of the last message.
    head_seq: u64,
    /// The last seq that a node has promised for this read. A node that lags ends its stream before it.
    promised_seq: u64,
    next_seq: u64,
    /// The chain hash of the entry before. Empty: not known.
    after: Bytes,
    waiting: Vec<v1::StoredEntry>,
    open: Option<Open>,
    backoff: Backoff,
    /// Since when nothing has arrived. None while everything works.
    failing_since: Option<Instant>,
    /// The last refusal since then. It is more informative than the unreachability of other nodes.
    last_refusal: Option<Refusal>,
}

struct Open {
    messages: Streaming<v1::ReadResponse>,
    endpoint: String,
    since: Instant,
    /// Whether the message is still to come with which a call of class `geo` begins at once.
    owes_message: bool,
}

/// The result of waiting for one message.
enum Step {
    GoOn,
    End,
}

impl Follower {
    fn new(
        client: Client,
        (journal, class): (String, i32),
        mode: Mode,
        (next_seq, after): (u64, Bytes),
    ) -> Self {
        let options = &client.shared.options;
        let backoff = Backoff::new(options.backoff_min, options.backoff_max);
        Self {
            client,
            journal,
            class,
            mode,
            head_seq: 0,
            promised_seq: 0,
            next_seq,
            after,
            waiting: Vec::new(),
            open: None,
            backoff,
            failing_since: None,
            last_refusal: None,
        }
    }

    async fn next(&mut self) -> Result<Option<Vec<v1::StoredEntry>>, ClientError> {
        loop {
            if !self.waiting.is_empty() {
                return Ok(Some(std::mem::take(&mut self.waiting)));
            }
            if let Mode::Read { to_seq, .. } = self.mode
                && to_seq != 0
                && self.next_seq > to_seq
            {
                return Ok(None);
            }
            match self.step().await? {
                Step::GoOn => {}
                Step::End => return Ok(None),
            }
        }
    }

    async fn step(&mut self) -> Result<Step, ClientError> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.open_call().await?,
        };
        let received = match self.mode {
            // A journal without new entries is not a failure. The connection's keep-alive notices a lost node.
            Mode::Tail if !open.owes_message => open.messages.message().await,
            Mode::Tail | Mode::Read { .. } => {
                let limit = self.client.shared.options.attempt_timeout;
                match tokio::time::timeout(limit, open.messages.message()).await {
                    Ok(received) => received,
                    Err(_) => {
                        let text = format!("nothing came for {} ms", limit.as_millis());
                        return self.broken(&open, Failure::Lost(text)).await;
                    }
                }
            }
        };
        match received {
            Ok(Some(message)) => {
                self.accept(message, &open.endpoint)?;
                self.open = Some(Open { owes_message: false, ..open });
                Ok(Step::GoOn)
            }
            Ok(None) => match self.mode {
                Mode::Read { .. } if !open.owes_message && self.next_seq > self.promised_seq => Ok(Step::End),
                Mode::Read { .. } | Mode::Tail => {
                    self.broken(&open, Failure::Lost("the node ended the stream".to_owned())).await
                }
            },
            Err(status) => self.broken(&open, attempt::classify(&status)).await,
        }
    }

    fn accept(&mut self, message: v1::ReadResponse, endpoint: &str) -> Result<(), ClientError> {
        if self.class == SAFE && message.durability_class != SAFE {
            return Err(broken_promise(endpoint, "sent a message of another class than geo".to_owned()));
        }
        // A node that fails after each first message must not be tried for ever.
        if !message.entries.is_empty() {
            self.failing_since = None;
            self.backoff.reset();
        }
        self.head_seq = message.head_seq;
        if self.class == SAFE && self.next_seq == 0 {
            self.next_seq = message.head_seq.saturating_add(1);
        }
        if let Mode::Read { to_seq, .. } = &mut self.mode {
            if *to_seq == 0 {
                *to_seq = message.head_seq;
            }
            self.promised_seq = self.promised_seq.max(message.head_seq.min(*to_seq));
        }
        for entry in &message.entries {
            if entry.seq != self.next_seq {
                return Err(broken_promise(
                    endpoint,
                    format!("sent seq {} where {} was due", entry.seq, self.next_seq),
                ));
            }
            self.next_seq = self.next_seq.saturating_add(1);
        }
        if let Some(last) = message.entries.last() {
            self.after = last.chain_hash.clone();
        }
        self.waiting = message.entries;
        Ok(())
    }

    /// Opens a call at the next sequence number. Repeats this until the time is up.
    async fn open_call(&mut self) -> Result<Open, ClientError> {
        let since = self.failing_since.unwrap_or_else(Instant::now);
        let deadline = since + self.client.shared.options.deadline;
        let journal = self.journal.clone();
        let opened = match self.mode {
            Mode::Read { to_seq, consistency } => {
                let call = Call::read(Some(&journal), Prefer::for_consistency(consistency)).streaming();
                let request = v1::ReadRequest {
                    journal: journal.clone(),
                    from_seq: self.next_seq,
                    to_seq,
                    consistency: consistency.into(),
                    after_chain_hash: self.after.clone(),
                    durability_class: self.class,
                };
                let send = |channel, request| async move { ledger(channel).read(request).await };
                self.client.run_until(call, request, deadline, send).await
            }
            Mode::Tail => {
                // A safe tail learns its head from the first message.
                if self.next_seq == 0 && self.after.is_empty() && self.class != SAFE {
                    (self.next_seq, self.after) = self.after_head().await?;
                }
                let call = Call::read(Some(&journal), Prefer::Leader).streaming();
                let (from_seq, after_chain_hash) = (self.next_seq, self.after.clone());
                let request = v1::TailRequest {
                    journal: journal.clone(),
                    from_seq,
                    after_chain_hash,
                    durability_class: self.class,
                };
                let send = |channel, request| async move { ledger(channel).tail(request).await };
                self.client.run_until(call, request, deadline, send).await
            }
        };
        let (messages, endpoint) = opened.map_err(|error| self.exhausted(error))?;
        Ok(Open { messages, endpoint, since: Instant::now(), owes_message: self.class == SAFE })
    }

    /// The first sequence number after the current head, and the head's chain hash. It is requested only once: if each call let the node
    /// decide, entries that are appended while a broken call is being reopened would be skipped.
    async fn after_head(&self) -> Result<(u64, Bytes), ClientError> {
        let journal = self.client.get_journal(&self.journal, v1::Consistency::Linearizable).await?;
        let head = journal.head.unwrap_or_default();
        Ok((head.seq + 1, head.chain_hash))
    }

    /// Handles a broken call: pauses and continues, unless the request is definitely refused or the time is up.
    async fn broken(&mut self, open: &Open, failure: Failure) -> Result<Step, ClientError> {
        let now = Instant::now();
        if self.failing_since.is_none() || (now.duration_since(open.since) >= STEADY && !open.owes_message) {
            self.failing_since = Some(now);
            self.last_refusal = None;
        }
        let text = format!("{}: {}", open.endpoint, failure.text());
        match failure {
            Failure::Refused(refusal, _) if !attempt::may_change(refusal.reason) => {
                return Err(ClientError::Refused(refusal));
            }
            Failure::Unexpected(code, message) => {
                return Err(ClientError::Unexpected { endpoint: open.endpoint.clone(), code, message });
            }
            Failure::Refused(refusal, _) => self.last_refusal = Some(refusal),
            Failure::NotSent(_) | Failure::Mismatch(_) | Failure::Lost(_) => {}
        }
        self.client.endpoint_failed(&open.endpoint);
        let since = self.failing_since.unwrap_or(now);
        let pause = self.backoff.pause(&mut rand::rng());
        if now + pause >= since + self.client.shared.options.deadline {
            return Err(self.exhausted(ClientError::Unreachable { message: text, attempts: 1 }));
        }
        tracing::debug!(next_seq = self.next_seq, failure = %text, "stream of entries is opened again");
        self.client.tell_of_retry(since + self.client.shared.options.deadline, &text);
        tokio::time::sleep(pause).await;
        Ok(Step::GoOn)
    }

    /// The error of a stream that has run out of time.
    fn exhausted(&self, error: ClientError) -> ClientError {
        match (&self.last_refusal, error) {
            (Some(refusal), ClientError::Unreachable { .. }) => ClientError::Refused(refusal.clone()),
            (_, error) => error,
        }
    }
}
