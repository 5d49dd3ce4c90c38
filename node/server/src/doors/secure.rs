//! TLS at a port: opens it for each caller, and knows when a caller's certificate has expired.
//!
//! Invariants: a caller that cannot prove who it is gets nothing and holds its place only for a few seconds; callers that open TLS at
//! the same time are limited, because that costs more than anything else that a stranger can ask for, and no origin can take all of these
//! places; a connection ends soon after its certificate has expired, and many never end at the same moment; it ends at once when the
//! authority behind the certificate is no longer trusted.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tercet_proto::tls::{
    Certs, Port, ServedStream, Shown, Subject, Who, accept, is_certificate_refused, now_s,
};
use tokio::net::TcpStream;
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use super::{Bound, Connection, Full, Held};

/// How long a caller may take to prove who it is.
const PATIENCE: Duration = Duration::from_secs(5);
/// At most this many callers do that at the same time.
pub(super) const AT_ONCE: Bound = Bound { total: 64, each: 16 };
/// Failures are told at most this often.
const TELL: Duration = Duration::from_secs(10);
/// Connections end at some time between the end of their certificate and this much later.
const SPREAD_MS: u64 = 30_000;
/// How long the calls in work may still take then.
const GRACE: Duration = Duration::from_secs(30);

/// A caller's connection, with TLS or without.
pub(super) type Stream = Either<TcpStream, Box<ServedStream<TcpStream>>>;

/// A connection on which TLS is open, and what completes when it has to end.
pub(super) type Opened = (ServedStream<TcpStream>, BoxFuture<'static, ()>);

/// A connection that is not open yet, or is.
pub(super) enum Stage {
    Opening(BoxFuture<'static, io::Result<Opened>>),
    Open(Stream),
    /// TLS could not be opened. An HTTP server still flushes after a failed read.
    Failed,
}

/// What a port needs to open TLS.
pub(super) struct Secure {
    certs: Arc<Certs>,
    port: Port,
    refused: Arc<Refused>,
}

/// The callers that could not prove who they are.
#[derive(Default)]
pub struct Refused {
    /// How many there were.
    pub count: AtomicU64,
    told: Mutex<Option<Instant>>,
}

impl Refused {
    fn note(&self, port: Port, remote: SocketAddr, error: &io::Error) {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        // Port probes do this, and so does a client that exits while it connects.
        if matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof) {
            tracing::debug!(?port, %remote, %error, "a caller closed its connection during the TLS handshake");
            return;
        }
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.is_none_or(|told| told.elapsed() >= TELL) {
            *told = Some(Instant::now());
            let what = if is_certificate_refused(error) {
                "a caller is refused: its certificate is not accepted, or there is none"
            } else {
                "the TLS handshake with a caller failed"
            };
            tracing::warn!(?port, %remote, %error, count, "{what}");
        }
    }
}

impl Secure {
    pub(super) fn new(certs: Arc<Certs>, port: Port, refused: Arc<Refused>) -> Self {
        Self { certs, port, refused }
    }

    /// Begins to open TLS. The connection's own task does the work.
    pub(super) fn open(&self, stream: TcpStream, remote: SocketAddr, place: Arc<Connection>) -> Stage {
        let (certs, port, refused) = (self.certs.clone(), self.port, self.refused.clone());
        Stage::Opening(Box::pin(async move {
            let opening = async {
                // Whoever says nothing keeps no place from others.
                stream.readable().await?;
                let _turn = place.turn_to_open().await.map_err(io::Error::other)?;
                accept(&certs.current(), port, stream).await
            };
            let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake timed out"));
            let opened = timeout(PATIENCE, opening).await.unwrap_or_else(late);
            let (stream, shown) = opened.inspect_err(|error| refused.note(port, remote, error))?;
            Ok((stream, place.introduce(shown, certs)))
        }))
    }
}

/// Who a caller is, and whether it may stay.
#[derive(Default)]
pub(super) struct Known {
    /// Set when TLS is open. Never set without TLS.
    subject: SetOnce<Subject>,
    author: OnceLock<Arc<str>>,
    cut: CancellationToken,
}

fn left(subject: &Subject) -> Duration {
    Duration::from_secs(u64::try_from(subject.not_after_s.saturating_sub(now_s())).unwrap_or(0))
}

impl Connection {
    /// Who the caller is, by its certificate. None: it needed none, because this node speaks without TLS.
    #[must_use]
    pub fn caller(&self) -> Option<&Who> {
        self.known.subject.get().map(|subject| &subject.name.who)
    }

    /// Whether the access table refuses the caller's certificate.
    #[must_use]
    pub fn is_denied_by(&self, denies: impl FnOnce(&Who, &str) -> bool) -> bool {
        self.known.subject.get().is_some_and(|subject| denies(&subject.name.who, &subject.serial))
    }

    /// Completes when the caller has proved who it is. Without TLS it never does.
    pub async fn introduced(&self) -> &Subject {
        self.known.subject.wait().await
    }

    /// Waits until the caller may open TLS.
    async fn turn_to_open(&self) -> Result<Held, Full> {
        Held::take(&self.own.opening, &self.door.all.opening, 1).await
    }

    /// The caller's name as entries keep it.
    #[must_use]
    pub fn author(&self) -> Option<Arc<str>> {
        let who = self.caller()?;
        Some(self.known.author.get_or_init(|| who.to_string().into()).clone())
    }

    /// Completes when the caller's certificate has expired. From then on it gets no more calls on this connection.
    pub async fn expired(&self) {
        let left = left(self.known.subject.wait().await);
        sleep(left + Duration::from_millis(rand::random_range(0..SPREAD_MS))).await;
    }

    /// Ends the connection at once, with everything that is in work.
    pub fn cut_off(&self) {
        self.known.cut.cancel();
    }

    /// Notes who the caller is. Returns what completes when its connection has to end, whatever is still in work.
    fn introduce(&self, shown: Shown, certs: Arc<Certs>) -> BoxFuture<'static, ()> {
        let late = left(&shown.subject) + Duration::from_millis(SPREAD_MS) + GRACE;
        let cut = self.known.cut.clone();
        let Subject { name, not_before_s, not_after_s, .. } = &shown.subject;
        self.door.services.note(&name.who, *not_before_s..*not_after_s, now_s());
        // It is set only here, once.
        drop(self.known.subject.set(shown.subject.clone()));
        Box::pin(async move {
            tokio::select! {
                () = sleep(late) => {}
                () = cut.cancelled() => {}
                () = certs.distrust(&shown) => {}
            }
        })
    }
}
