//! Accepts connections: each one gets a place, or is told why it gets none.
//!
//! Invariants: a connection without a place is taken from the backlog and closed, so that it does not block the ones behind it;
//! while the system is short of descriptors or memory, accepting pauses and never spins; a connection that does not send its
//! greeting in time is closed. With TLS, the connection's own task opens it, so that a slow caller delays no other one.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use tercet_proto::tls::{Certs, Port};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::either::Either;

use super::secure::{Secure, Stage, Stream};
use super::{Connection, Door, Full, Origin, origin};

/// Time limit for a caller's first bytes. After that the connection is closed.
const GREETING_PATIENCE: Duration = Duration::from_secs(5);
/// First and longest pause after the system could not accept.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Maximum number of callers that are being told why they are refused, and at most a quarter of the places. Further ones are closed
/// without a reason.
const FAREWELLS_MAX: usize = 32;
const FAREWELL_PATIENCE: Duration = Duration::from_secs(1);
/// Refused connections are logged at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Bytes per read from a caller that has used up its allowance of abandoned calls: about a hundred calls.
const LITTLE_BYTES: usize = 4 << 10;

/// HTTP/2's connection preface and the header of the SETTINGS frame that must follow.
pub(crate) const HTTP2_GREETING_BYTES: usize = 24 + 9;

/// The delay after a failed accept, and whether it is the first failure in a row.
#[derive(Default)]
struct Backoff {
    pause: Option<Duration>,
}

impl Backoff {
    /// Returns the next delay, and true if this is the first failure in a row.
    fn failed(&mut self) -> (Duration, bool) {
        let begins = self.pause.is_none();
        let pause = self.pause.map_or(PAUSES.0, |pause| (pause * 2).min(PAUSES.1));
        self.pause = Some(pause);
        (pause, begins)
    }

    /// Returns true if a series of failures has ended.
    fn succeeded(&mut self) -> bool {
        self.pause.take().is_some()
    }
}

/// Whether only this one connection has failed, so that the next one can be accepted at once.
fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, Interrupted, TimedOut, WouldBlock};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | Interrupted | TimedOut | WouldBlock
    )
}

/// An open port, which yields one guest after the other.
pub struct Doorway {
    listener: TcpListener,
    door: Arc<Door>,
    /// The number of bytes that a caller must send within [`GREETING_PATIENCE`].
    greeting_bytes: usize,
    backoff: Backoff,
    farewells: Arc<Semaphore>,
    /// When a refused connection was last logged.
    warned: Option<Instant>,
    /// None: this port speaks without TLS.
    secure: Option<Secure>,
}

impl Doorway {
    /// Opens `door` at `listener` for HTTP/2.
    #[must_use]
    pub fn http2(listener: TcpListener, door: Arc<Door>) -> Self {
        Self::new(listener, door, HTTP2_GREETING_BYTES)
    }

    /// Opens `door` at `listener` for HTTP/1.1. The HTTP server limits the time for the headers itself.
    #[must_use]
    pub fn http1(listener: TcpListener, door: Arc<Door>) -> Self {
        Self::new(listener, door, 0)
    }

    fn new(listener: TcpListener, door: Arc<Door>, greeting_bytes: usize) -> Self {
        let farewells = Arc::new(Semaphore::new(FAREWELLS_MAX.min(door.bounds.connections.total / 4 + 1)));
        Self {
            listener,
            door,
            greeting_bytes,
            backoff: Backoff::default(),
            farewells,
            warned: None,
            secure: None,
        }
    }

    /// Lets only callers in that prove who they are, if the node has certificates.
    #[must_use]
    pub fn secured(self, certs: Option<&Arc<Certs>>, port: Port) -> Self {
        let refused = &self.door.counts.refused_tls;
        let secure = certs.map(|certs| Secure::new(certs.clone(), port, refused.clone()));
        Self { secure, ..self }
    }

    /// Waits for the next caller that gets a place.
    pub async fn next(&mut self) -> Guest {
        loop {
            match self.listener.accept().await {
                Ok((stream, remote)) => {
                    if self.backoff.succeeded() {
                        tracing::info!(port = self.door.port, "connections are accepted again");
                    }
                    let from = origin(remote, stream.local_addr().ok());
                    match self.door.enter(from) {
                        Ok(place) => {
                            if let Err(error) = stream.set_nodelay(true) {
                                tracing::debug!(%error, "TCP_NODELAY");
                            }
                            let stage = match &self.secure {
                                Some(secure) => secure.open(stream, remote, place.clone()),
                                None => Stage::Open(Either::Left(stream)),
                            };
                            return Guest::new(stage, place, self.greeting_bytes);
                        }
                        Err(full) => self.turn_away(stream, remote, from, full),
                    }
                }
                Err(error) if is_of_one_connection(&error) => tokio::task::yield_now().await,
                Err(error) => {
                    let (pause, begins) = self.backoff.failed();
                    self.door.counts.accept_errors.fetch_add(1, Ordering::Relaxed);
                    if begins {
                        tracing::warn!(port = self.door.port, %error, "connections cannot be accepted; trying again");
                    }
                    sleep(pause).await;
                }
            }
        }
    }

    /// Closes a connection. Sends the reason first, unless too many callers are being told theirs.
    fn turn_away(&mut self, stream: TcpStream, remote: SocketAddr, from: Origin, full: Full) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            self.warned = Some(Instant::now());
            let Door { port, bounds, counts, .. } = &*self.door;
            let (limit, count) = match full {
                Full::Origin => (bounds.connections.of(from), &counts.refused_address),
                Full::Door => (bounds.connections.total, &counts.refused_total),
            };
            let count = count.load(Ordering::Relaxed);
            tracing::warn!(port, %remote, limit, count, "a connection is refused at the limit of connections: {full}");
        }
        // Through TLS it would cost more than the connection.
        let is_readable = self.secure.is_none();
        let farewell = is_readable.then(|| self.farewells.clone().try_acquire_owned().ok()).flatten();
        let Some(one) = farewell else { return };
        let words = if self.greeting_bytes > 0 { goaway(full) } else { unavailable(full) };
        tokio::spawn(async move {
            // It does not matter whether the caller reads the reason.
            let _ = timeout(FAREWELL_PATIENCE, say_goodbye(stream, &words)).await;
            drop(one);
        });
    }
}

/// Sends the reason and waits until the caller has closed its side. Closing earlier, with unread bytes of the caller, would reset
/// the connection.
async fn say_goodbye(mut stream: TcpStream, words: &[u8]) -> io::Result<()> {
    stream.write_all(words).await?;
    stream.shutdown().await?;
    let mut heard = [0; 512];
    while stream.read(&mut heard).await? > 0 {}
    Ok(())
}

/// A server's empty SETTINGS and a GOAWAY, ENHANCE_YOUR_CALM, with the reason as debug data.
fn goaway(full: Full) -> Vec<u8> {
    let why = format!("too many connections: {full}");
    let length = u32::try_from(8 + why.len()).unwrap_or(8).to_be_bytes();
    let mut words = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    words.extend_from_slice(&length[1..]);
    words.extend_from_slice(&[7, 0, 0, 0, 0, 0]);
    words.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 0xb]);
    words.extend_from_slice(why.as_bytes());
    words
}

fn unavailable(full: Full) -> Vec<u8> {
    let why = format!("too many connections: {full}\n");
    let length = why.len();
    format!("HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{why}")
        .into()
}

/// A connection with a place. Dropping it releases the place.
pub struct Guest {
    stage: Stage,
    place: Arc<Connection>,
    /// Set until the greeting has arrived: its time limit, and the number of missing bytes.
    greeting: Option<(Pin<Box<Sleep>>, usize)>,
    /// Set while the connection is not read because its caller abandons too many calls.
    pause: Option<Pin<Box<Sleep>>>,
    /// In reads of small portions: whether the services have run since the last one.
    is_served: bool,
    /// Dropped with the guest.
    there: Option<oneshot::Sender<()>>,
    /// Completes when the caller has to go, whatever is in work.
    cut_off: Option<BoxFuture<'static, ()>>,
}

impl Guest {
    fn new(stage: Stage, place: Arc<Connection>, greeting_bytes: usize) -> Self {
        let greeting = (greeting_bytes > 0).then(|| (Box::pin(sleep(GREETING_PATIENCE)), greeting_bytes));
        Self { stage, place, greeting, pause: None, is_served: false, there: None, cut_off: None }
    }

    /// Completes when the connection has ended.
    pub fn gone(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let (there, gone) = oneshot::channel();
        self.there = Some(there);
        async move { drop(gone.await) }
    }

    /// The open connection. While TLS is being opened, this does the work.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<&mut Stream>> {
        if let Stage::Opening(opening) = &mut self.stage {
            let opened = ready!(opening.as_mut().poll(context));
            let (stream, cut_off) = opened.inspect_err(|_| self.stage = Stage::Failed)?;
            self.cut_off = Some(cut_off);
            self.stage = Stage::Open(Either::Right(Box::new(stream)));
        }
        match &mut self.stage {
            Stage::Open(stream) => Poll::Ready(Ok(stream)),
            Stage::Opening(_) => Poll::Pending,
            Stage::Failed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    /// The place of this connection.
    #[must_use]
    pub fn connection(&self) -> &Arc<Connection> {
        &self.place
    }

    /// Reads a small portion, and lets the services run before the next one. An abandoned call is counted only after a service has
    /// seen it, but HTTP/2 would first read everything that the socket holds.
    fn poll_read_little(
        &mut self,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_served = !self.is_served;
        if self.is_served {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let little = into.remaining().min(LITTLE_BYTES);
        let mut part = ReadBuf::new(into.initialize_unfilled_to(little));
        ready!(Pin::new(ready!(self.poll_open(context))?).poll_read(context, &mut part))?;
        let read = part.filled().len();
        into.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Guest {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.poll_open(context))?;
        if let Some(cut_off) = &mut this.cut_off
            && cut_off.as_mut().poll(context).is_ready()
        {
            // A future that has completed must not be polled by the next read.
            *cut_off = Box::pin(std::future::ready(()));
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "its certificate is no longer accepted, or its role has ended",
            )));
        }
        if let Some((deadline, _)) = &mut this.greeting
            && deadline.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no greeting in time")));
        }
        while let Some(left) = this.place.pause() {
            let pause = this.pause.get_or_insert_with(|| Box::pin(sleep(left)));
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }
        let before = into.filled().len();
        if this.place.has_abandoned_enough() {
            ready!(this.poll_read_little(context, into))?;
        } else {
            ready!(Pin::new(ready!(this.poll_open(context))?).poll_read(context, into))?;
        }
        if let Some((_, wanted)) = &mut this.greeting {
            *wanted = wanted.saturating_sub(into.filled().len() - before);
            if *wanted == 0 {
                this.greeting = None;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Guest {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(ready!(self.poll_open(context))?).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(ready!(self.poll_open(context))?).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        // With TLS each piece would become a record, so h2 is to put small ones together first.
        matches!(self.stage, Stage::Open(Either::Left(_)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(ready!(self.poll_open(context))?).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(ready!(self.poll_open(context))?).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: without a free descriptor the accept loop was polled again at once, and used a whole core.
    #[test]
    fn pauses_double_to_a_second_and_an_episode_is_told_once() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..7).map(|_| backoff.failed()).collect();
        let ms: Vec<_> = pauses.iter().map(|(pause, _)| pause.as_millis()).collect();
        assert_eq!(ms, [50, 100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(pauses.iter().filter(|(_, begins)| *begins).count(), 1);
        assert!(backoff.succeeded());
        assert!(!backoff.succeeded());
        assert_eq!(backoff.failed(), (PAUSES.0, true));
        for raw in [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE, rustix::io::Errno::NOMEM] {
            assert!(!is_of_one_connection(&raw.into()), "{raw}");
        }
        assert!(is_of_one_connection(&rustix::io::Errno::CONNABORTED.into()));
    }

    #[test]
    fn a_goaway_is_well_formed() {
        let words = goaway(Full::Origin);
        assert_eq!(&words[..9], &[0, 0, 0, 4, 0, 0, 0, 0, 0], "empty SETTINGS");
        let length = usize::from(words[10]) * 256 + usize::from(words[11]);
        assert_eq!((words[9], words[12], length), (0, 7, words.len() - 18), "GOAWAY with its length");
        assert_eq!(&words[18..26], &[0, 0, 0, 0, 0, 0, 0, 0xb]);
        assert!(words.ends_with(Full::Origin.to_string().as_bytes()));
    }
}
