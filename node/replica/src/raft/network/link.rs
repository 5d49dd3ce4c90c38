//! The append stream to one follower: one long-lived bidirectional gRPC stream, opened on demand.
//!
//! The bytes in flight are limited to what the line carries without a queue (`pace`). A request that does not fit is sent in pieces
//! (`pieces`), and the follower acknowledges each piece on arrival. When nothing at all is heard for too long, the stream is given
//! up, whatever the size of a request. Its connection is given up too, because a half-open connection would never report an error.
//!
//! Invariants: requests are sent in the order of `send`; the n-th answer belongs to the n-th message of the stream; answers to
//! abandoned requests are skipped; a stream that breaks or falls silent is closed, and the next `send` opens another one. The link
//! has no task of its own: its caller sends and also waits for the answers, and the rest of a request is sent during that wait.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use tercet_proto::v1;
use tercet_proto::v1::peer_append_response::Result as Said;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::pace::Pace;
use super::pieces::{Cut, append_piece};
use super::way::{Answers, Way};

/// Longest answer time that is attributed to a slow line or a slow disk.
const LINE_TAKES_MAX: Duration = Duration::from_secs(2);
/// The next answer may take this many times as long as the newest one.
const PATIENCE: u32 = 4;
/// Each stream that is given up doubles the patience for the next one, up to eight times: the line may be slower than ever before,
/// or full of data that was sent in vain.
const SETBACKS_MAX: u32 = 3;
/// Minimum wait for an answer. It lets a caller that resumes late process the answers that have already arrived.
const GRACE: Duration = Duration::from_millis(20);

/// Why a request has no answer. The follower may have carried it out all the same.
#[derive(Debug, Clone)]
pub enum LinkError {
    /// No stream could be opened.
    Unreachable(String),
    /// The stream ended or fell silent before the answer came.
    Broken(String),
}

fn broken(why: impl Into<String>) -> LinkError {
    LinkError::Broken(why.into())
}

/// An answer, by the kind of request that it belongs to.
pub enum Heard {
    /// The answer to the oldest request that the caller waits for.
    Due(v1::PeerAppendResponse),
    /// The answer to an abandoned request, and when that request was sent.
    Late(v1::PeerAppendResponse, Instant),
    /// The stream has ended while only abandoned requests were unanswered. There is room again.
    Ended,
}

/// A message in flight.
struct Sent {
    at: Instant,
    bytes: usize,
    /// Bytes in flight right after it was sent, including its own.
    flight: usize,
    ends: Ends,
    /// Whether its answer may have to wait for a flush.
    has_entries: bool,
}

/// What a message's answer completes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ends {
    /// One piece of a request.
    Piece,
    /// A request.
    Request,
    /// A request that the caller no longer waits for.
    Abandoned,
}

enum Stage {
    /// The mutex is never locked. It only makes the future `Sync`, as openraft demands of a network.
    Opening(Mutex<BoxFuture<'static, Result<Answers, String>>>),
    Open(Answers),
}

struct Open {
    requests: mpsc::UnboundedSender<v1::PeerAppendRequest>,
    stage: Stage,
}

impl Open {
    /// The next answer. None: the peer has closed the stream. Cancel-safe: dropping the future loses nothing.
    async fn next(&mut self) -> Result<Option<v1::PeerAppendResponse>, LinkError> {
        if let Stage::Opening(opening) = &mut self.stage {
            let opening = opening.get_mut().unwrap_or_else(PoisonError::into_inner);
            self.stage = Stage::Open(opening.await.map_err(LinkError::Unreachable)?);
        }
        match &mut self.stage {
            Stage::Open(answers) => answers.message().await.map_err(LinkError::Broken),
            Stage::Opening(_) => Err(broken("not open")),
        }
    }
}

/// The stream, open or not.
pub struct AppendLink {
    way: Way,
    silence: Duration,
    open: Option<Open>,
    /// Messages in flight, oldest first.
    sent: VecDeque<Sent>,
    in_flight: usize,
    /// The rest of a request that did not fit, and the request's header.
    rest: Option<(Cut, Option<v1::Header>)>,
    /// Number of requests whose answers the caller waits for, including the one in `rest`.
    unanswered: usize,
    pace: Pace,
    /// When something was heard, or the first unanswered message was sent.
    quiet_since: Instant,
    /// The time that the peer has lately taken to answer: the longest one, halved with each later answer.
    held: Duration,
    /// Streams that were given up since the last answer.
    setbacks: u32,
    /// Whether the link has carried entries. Then only their answers lower `held` and `setbacks`: a peer with a slow disk answers an empty
    /// request at once, and that says nothing about the next flush.
    carries_entries: bool,
    /// How much longer the peer may be silent, because it works on large proposals.
    pub(super) extension: Duration,
}

impl AppendLink {
    /// Makes a link that connects through `way`. A stream is given up after `silence` without an answer, or later if the line is
    /// known to be slow.
    #[must_use]
    pub fn new(way: Way, silence: Duration) -> Self {
        let now = Instant::now();
        Self {
            way,
            silence,
            open: None,
            sent: VecDeque::new(),
            in_flight: 0,
            rest: None,
            unanswered: 0,
            pace: Pace::new(now),
            quiet_since: now,
            held: Duration::ZERO,
            setbacks: 0,
            carries_entries: false,
            extension: Duration::ZERO,
        }
    }

    /// The number of requests without an answer.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// Whether no message is in flight, not even an abandoned one.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.sent.is_empty()
    }

    /// Whether another request may be sent now: the last one has left completely, and the window has room.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.rest.is_none() && self.in_flight < self.pace.window()
    }

    /// The largest request that is sent in one message now.
    #[must_use]
    pub fn room(&self) -> usize {
        self.pace.window().saturating_sub(self.in_flight).max(self.pace.piece())
    }

    /// A larger request that does not fit should be split into parts of this size.
    #[must_use]
    pub fn piece(&self) -> usize {
        self.pace.piece()
    }

    /// Whether the line limits what is sent.
    #[must_use]
    pub fn is_thin(&self) -> bool {
        self.pace.is_thin()
    }

    /// Abandons all earlier requests. Their answers still arrive, and are skipped.
    pub fn begin(&mut self) {
        self.rest = None;
        self.unanswered = 0;
        // Pieces, too: the caller has to hear of each answer, because it may wait for room.
        self.sent.iter_mut().for_each(|sent| sent.ends = Ends::Abandoned);
    }

    fn close(&mut self) {
        self.begin();
        self.open = None;
        self.sent.clear();
        self.in_flight = 0;
    }

    /// Sends a request of about `bytes` bytes, and opens a stream if there is none. If the request does not fit, it sends a part
    /// now and the rest later. Call this only if [`AppendLink::has_room`].
    ///
    /// # Errors
    /// The stream has ended under earlier requests, or the request is larger than a peer takes.
    pub fn send(
        &mut self,
        request: v1::PeerAppendRequest,
        bytes: usize,
        now: Instant,
    ) -> Result<(), LinkError> {
        self.unanswered += 1;
        if bytes <= self.room() {
            return self.push(request, bytes, Ends::Request, now);
        }
        let cut = Cut::new(&request).ok_or_else(|| broken("the request is too large"))?;
        self.rest = Some((cut, request.header));
        self.send_rest(now)
    }

    /// Sends as much of the rest as the window allows.
    fn send_rest(&mut self, now: Instant) -> Result<(), LinkError> {
        while self.in_flight < self.pace.window()
            && let Some((cut, header)) = &mut self.rest
        {
            let piece = append_piece(header.clone(), cut.next(self.pace.piece()));
            let is_last = cut.is_sent();
            if is_last {
                self.rest = None;
            }
            let bytes = piece.piece.len();
            self.push(piece, bytes, if is_last { Ends::Request } else { Ends::Piece }, now)?;
        }
        Ok(())
    }

    fn push(
        &mut self,
        message: v1::PeerAppendRequest,
        bytes: usize,
        ends: Ends,
        now: Instant,
    ) -> Result<(), LinkError> {
        // A stream that ended while it was idle is replaced, but not in the middle of a request.
        let may_reopen = self.sent.is_empty() && message.piece_from == 0;
        let has_entries = !message.entries.is_empty() || message.piece_of > 0 && ends == Ends::Request;
        self.carries_entries |= has_entries;
        let unsent = match &self.open {
            Some(open) => open.requests.send(message).err().map(|unsent| unsent.0),
            None => Some(message),
        };
        match unsent {
            None => {}
            Some(message) if may_reopen => self.reopen(message),
            Some(_) => {
                self.close();
                return Err(broken("the stream has ended"));
            }
        }
        if self.sent.is_empty() {
            self.quiet_since = now;
        }
        self.in_flight += bytes;
        self.sent.push_back(Sent { at: now, bytes, flight: self.in_flight, ends, has_entries });
        Ok(())
    }

    fn reopen(&mut self, first: v1::PeerAppendRequest) {
        let (requests, outgoing) = mpsc::unbounded_channel();
        // The message waits in the channel until the stream is open. The send cannot fail, as the receiver still exists.
        let _ = requests.send(first);
        self.open = Some(Open { requests, stage: Stage::Opening(Mutex::new(self.way.open(outgoing))) });
    }

    /// The time by which something must be heard.
    fn patience_ends(&self) -> Instant {
        // Capped, because a peer with a stalled disk may answer one request very late, and that says nothing about the line.
        let by_line = self.pace.took().max(self.held).min(LINE_TAKES_MAX) * PATIENCE;
        let patience = (self.silence * (1 << self.setbacks)).max(by_line) + self.extension;
        (self.quiet_since + patience).max(Instant::now() + GRACE)
    }

    /// The next answer to a request. Waits for ever while nothing is in flight. Cancel-safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// The stream has ended or fallen silent before the answer came. It is closed then.
    pub async fn answer(&mut self) -> Result<Heard, LinkError> {
        loop {
            let until = self.patience_ends();
            // Asked now, because the link may close while it processes the answer.
            let is_waited_for = self.unanswered > 0;
            let Some(open) = &mut self.open else { return std::future::pending().await };
            let heard = if self.sent.is_empty() {
                // Waits only to notice the end of the stream.
                open.next().await
            } else {
                match timeout_at(until, open.next()).await {
                    Ok(heard) => heard,
                    Err(_) => Err(self.fell_silent()),
                }
            };
            let error = match heard {
                Ok(Some(answer)) => match self.heard(answer) {
                    Ok(Some(heard)) => return Ok(heard),
                    Ok(None) => continue,
                    Err(error) => error,
                },
                Ok(None) => broken("the peer closed the stream"),
                Err(error) => error,
            };
            self.close();
            return if is_waited_for { Err(error) } else { Ok(Heard::Ended) };
        }
    }

    fn fell_silent(&mut self) -> LinkError {
        self.setbacks = (self.setbacks + 1).min(SETBACKS_MAX);
        self.pace.stalled();
        self.way.renew();
        broken(format!("silent for {} ms", self.quiet_since.elapsed().as_millis()))
    }

    /// Processes an answer. Returns None for a piece of a request.
    fn heard(&mut self, answer: v1::PeerAppendResponse) -> Result<Option<Heard>, LinkError> {
        let now = Instant::now();
        let sent = self.sent.pop_front().ok_or_else(|| broken("an answer to nothing"))?;
        self.in_flight -= sent.bytes;
        self.quiet_since = now;
        if sent.has_entries || !self.carries_entries {
            (self.held, self.setbacks) = (self.held / 2, 0);
        }
        let round_trip = now.saturating_duration_since(sent.at);
        self.held = Duration::from_micros(answer.held_us).min(round_trip).max(self.held);
        let line = round_trip.saturating_sub(Duration::from_micros(answer.held_us));
        self.pace.answered(sent.flight, line, now);
        let is_received = matches!(answer.result, Some(Said::Received(_)));
        if is_received != (sent.ends == Ends::Piece) && sent.ends != Ends::Abandoned {
            return Err(broken("an answer to another message"));
        }
        self.send_rest(now)?;
        Ok(match sent.ends {
            Ends::Piece => None,
            Ends::Abandoned => Some(Heard::Late(answer, sent.at)),
            Ends::Request => {
                self.unanswered -= 1;
                Some(Heard::Due(answer))
            }
        })
    }
}

#[cfg(test)]
mod tests;
