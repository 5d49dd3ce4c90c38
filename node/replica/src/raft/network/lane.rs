//! The connections to one peer, one per kind of traffic, so that the kinds do not delay each other.
//!
//! | lane | traffic | how a dead connection is noticed |
//! |---|---|---|
//! | control | heartbeats, votes, greetings, leader transfers | HTTP/2 keep-alive, and unanswered heartbeats |
//! | entries | append requests with log entries | unanswered requests (`link`) |
//! | calls | forwarded calls of clients, records for repair | HTTP/2 keep-alive with long time-outs |
//! | probes | measurements of the line | an unanswered probe |
//!
//! A ping waits behind the other data on its connection. So on a busy connection a late pong means nothing.
//!
//! Invariants: a lane connects lazily, and reconnects after every failure; a call that began on a connection ends on it, or fails
//! with it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::v1::peer_client::PeerClient;
use tonic::transport::{Channel, Endpoint, Error};

use super::line::{Dialler, Line, TLS_TIMEOUT, Tls};
use super::pieces::MESSAGE_BYTES_MAX;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// HTTP/2 windows: a far link of 30 ms must not wait for window updates.
const WINDOW_BYTES: u32 = 16 << 20;
/// The largest HTTP/2 frame of an answer. Each costs both sides a system call.
const FRAME_BYTES: u32 = 128 << 10;

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Small messages that are useless when late.
    Control,
    /// Log entries.
    Entries,
    /// Calls that a follower forwards, and other traffic that may be large.
    Calls,
}

impl Traffic {
    /// After how much silence a connection is pinged, and how long the pong may take.
    const fn keep_alive(self) -> (Duration, Duration) {
        let (interval_ms, timeout_ms) = match self {
            Self::Control => (1_000, 1_000),
            Self::Entries => (10_000, 20_000),
            Self::Calls => (1_000, 4_000),
        };
        (Duration::from_millis(interval_ms), Duration::from_millis(timeout_ms))
    }
}

/// One connection, which is replaced by a new one when it is given up.
pub struct Lane {
    endpoint: Endpoint,
    dialler: Dialler,
    /// The current connection and its number: how many came before it.
    present: Mutex<(Channel, u64)>,
}

impl Lane {
    fn new(endpoint: Endpoint, line: Arc<Line>, tls: Option<Tls>) -> Self {
        let dialler = Dialler::new(line, CONNECT_TIMEOUT, tls);
        let present = Mutex::new((endpoint.connect_with_connector_lazy(dialler.clone()), 0));
        Self { endpoint, dialler, present }
    }

    /// A lane that never connects.
    #[must_use]
    pub fn nowhere() -> Self {
        Self::new(Endpoint::from_static("http://0.0.0.0:0"), Arc::default(), None)
    }

    /// Another lane to the same address, with other certificates or rules for them.
    pub(super) fn secured(&self, line: Arc<Line>, tls: Tls) -> Self {
        Self::new(self.endpoint.clone(), line, Some(tls))
    }

    fn lock(&self) -> MutexGuard<'_, (Channel, u64)> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current connection and its number.
    #[must_use]
    pub fn channel(&self) -> (Channel, u64) {
        self.lock().clone()
    }

    /// A client of the Peer service on the current connection, and the connection's number.
    #[must_use]
    pub fn client(&self) -> (PeerClient<Channel>, u64) {
        let (channel, number) = self.channel();
        let client = PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        (client, number)
    }

    /// Gives up connection `number` if it is still the current one.
    pub fn renew(&self, number: u64) {
        let mut present = self.lock();
        if present.1 == number {
            *present = (self.endpoint.connect_with_connector_lazy(self.dialler.clone()), number + 1);
        }
    }
}

/// The lanes to one peer.
pub(super) struct Lanes {
    by_traffic: [Arc<Lane>; 3],
    pub(super) probes: Lane,
}

impl Lanes {
    /// Lanes to `host:port`, on this line. Must be called within the runtime.
    pub(super) fn new(address: &str, line: &Arc<Line>, tls: Option<Tls>) -> Result<Self, Error> {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            // It covers TLS, too.
            .connect_timeout(if tls.is_some() { CONNECT_TIMEOUT + TLS_TIMEOUT } else { CONNECT_TIMEOUT })
            .keep_alive_while_idle(true)
            .max_frame_size(FRAME_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let by_traffic = [Traffic::Control, Traffic::Entries, Traffic::Calls].map(|traffic| {
            let (interval, timeout) = traffic.keep_alive();
            let endpoint = endpoint.clone().http2_keep_alive_interval(interval).keep_alive_timeout(timeout);
            Arc::new(Lane::new(endpoint, line.clone(), tls.clone()))
        });
        Ok(Self { by_traffic, probes: Lane::new(endpoint, line.clone(), tls) })
    }

    pub(super) const fn of(&self, traffic: Traffic) -> &Arc<Lane> {
        let [control, entries, calls] = &self.by_traffic;
        match traffic {
            Traffic::Control => control,
            Traffic::Entries => entries,
            Traffic::Calls => calls,
        }
    }
}
