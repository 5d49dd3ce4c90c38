//! A line to another node, on which a drill can impose a fault: it is cut, or slow.
//!
//! The fault acts on this node's own connections. A cut connection stays open and silent, as behind a broken cable: nothing is read or
//! written, and new connections are not made. On a slow one, answers arrive later. `tercet dev --link-delay` makes whole sites distant
//! in the same way.
//!
//! With TLS, a connection ends as soon as the access table denies the other node's certificate, or its authority is no longer trusted.
//!
//! Invariants: bytes are never lost, changed or reordered, because TCP hides loss on a real line, too; without a fault the price is one
//! atomic load per system call, and a look at the clock per read.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use futures::future::{BoxFuture, maybe_done, pending};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tercet_proto::tls::{self, Certs, Shown, TlsStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, timeout};
use tokio_stream::wrappers::WatchStream;
use tokio_util::either::Either;
use tonic::codegen::http::Uri;
use tower::{BoxError, Service, ServiceExt};

use super::resent::{Counted, Meter, Packets, Tally};
use crate::access::Table;

/// More answers than this are not taken from a slow line before their time: TCP then slows the sender down.
const HELD_BYTES_MAX: usize = 4 << 20;
const READ_BYTES: usize = 64 << 10;
const SOUND: u64 = 0;
const CUT: u64 = u64::MAX;

/// The state of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// There is no fault.
    Sound,
    /// Every round trip takes this much longer.
    Slow(Duration),
    /// Nothing passes.
    Cut,
}

/// The line from this node to another one, for all connections on it.
#[derive(Debug)]
pub struct Line {
    /// The fault: microseconds of delay, [`SOUND`] or [`CUT`].
    fault: AtomicU64,
    /// The delay that it has without any fault, in microseconds.
    length_us: AtomicU64,
    /// Both together. Connections look at nothing else.
    effect: AtomicU64,
    changes: watch::Sender<()>,
    tally: Tally,
}

impl Default for Line {
    fn default() -> Self {
        let [fault, length_us, effect] = [SOUND; 3].map(AtomicU64::new);
        Self { fault, length_us, effect, changes: watch::Sender::new(()), tally: Tally::default() }
    }
}

fn to_us(delay: Duration) -> u64 {
    u64::try_from(delay.as_micros()).unwrap_or(CUT - 1).min(CUT - 1)
}

fn condition_of(state: u64) -> Condition {
    match state {
        SOUND => Condition::Sound,
        CUT => Condition::Cut,
        delay_us => Condition::Slow(Duration::from_micros(delay_us)),
    }
}

impl Line {
    /// Puts the line into this condition.
    pub fn set(&self, condition: Condition) {
        let fault = match condition {
            Condition::Sound => SOUND,
            Condition::Slow(by) => to_us(by).max(SOUND + 1),
            Condition::Cut => CUT,
        };
        self.fault.store(fault, Ordering::Release);
        self.take_effect();
    }

    /// Makes the line one of a distant node: every round trip takes this much longer, with and without a fault.
    pub fn lengthen(&self, by: Duration) {
        self.length_us.store(to_us(by), Ordering::Release);
        self.take_effect();
    }

    fn take_effect(&self) {
        let effect = match self.fault.load(Ordering::Acquire) {
            CUT => CUT,
            delay_us => delay_us.saturating_add(self.length_us.load(Ordering::Acquire)).min(CUT - 1),
        };
        self.effect.store(effect, Ordering::Release);
        self.changes.send_replace(());
    }

    /// Its present condition.
    #[must_use]
    pub fn condition(&self) -> Condition {
        condition_of(self.fault.load(Ordering::Acquire))
    }

    /// The packets that this node's connections have sent on it since the last call.
    pub(crate) fn take_packets(&self) -> Packets {
        self.tally.take()
    }

    /// The condition that its connections have to follow.
    fn effect(&self) -> Condition {
        condition_of(self.effect.load(Ordering::Acquire))
    }

    async fn until_passable(&self) {
        let mut changes = self.changes.subscribe();
        while self.effect() == Condition::Cut {
            // The sender lives as long as the line.
            let _ = changes.changed().await;
        }
    }
}

/// By what this node judges who answers.
#[derive(Clone)]
pub(super) struct Tls {
    pub(super) certs: Arc<Certs>,
    pub(super) access: watch::Receiver<Option<Arc<Table>>>,
    /// The node that must answer.
    pub(super) node: u64,
}

fn is_denied(table: Option<&Arc<Table>>, shown: &Shown) -> bool {
    table.is_some_and(|table| table.denies(&shown.subject.name.who, &shown.subject.serial))
}

impl Tls {
    /// Opens TLS to the node.
    ///
    /// Regression: only what a denied node asked for was refused. The others went on to ask it, and counted its answers and votes.
    async fn open(self, connection: Connection) -> Result<TlsStream<Connection>, BoxError> {
        let certs = self.certs.current();
        let opening = tls::connect(&certs, connection, Some(self.node));
        let (mut stream, shown) = timeout(TLS_TIMEOUT, opening).await??;
        if is_denied(self.access.borrow().as_ref(), &shown) {
            return Err(
                format!("the access table denies this certificate of {}", shown.subject.name.who).into()
            );
        }
        stream.get_mut().0.refused = Some(Box::pin(maybe_done(self.refused(shown))));
        Ok(stream)
    }

    /// Completes when the node's certificate is no longer accepted.
    async fn refused(mut self, shown: Shown) {
        let denied = async {
            if self.access.wait_for(|table| is_denied(table.as_ref(), &shown)).await.is_err() {
                // There will be no other table.
                pending::<()>().await;
            }
        };
        tokio::select! {
            () = denied => {}
            () = self.certs.distrust(&shown) => {}
        }
    }
}

/// How long both sides may take to accept each other, once the connection is there. A far line may be full of other data.
pub(super) const TLS_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes connections on a line.
#[derive(Clone)]
pub(super) struct Dialler {
    line: Arc<Line>,
    connector: HttpConnector,
    tls: Option<Tls>,
}

impl Dialler {
    /// For connections on this line. The peer's addresses share the time `limit`, so that a dead one leaves some to the next.
    pub(super) fn new(line: Arc<Line>, limit: Duration, tls: Option<Tls>) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(limit));
        // It only opens the connection, whatever is spoken on it.
        connector.enforce_http(false);
        Self { line, connector, tls }
    }
}

impl Service<Uri> for Dialler {
    type Response = TokioIo<Either<Connection, TlsStream<Connection>>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let Self { line, connector, tls } = self.clone();
        Box::pin(async move {
            line.until_passable().await;
            let stream = connector.oneshot(to).await?.into_inner();
            let connection = Connection::new(stream, line);
            Ok(TokioIo::new(match tls {
                Some(tls) => Either::Right(tls.open(connection).await?),
                None => Either::Left(connection),
            }))
        })
    }
}

/// A connection on a line.
pub(super) struct Connection<S = TcpStream> {
    stream: S,
    line: Arc<Line>,
    reading: Waiting,
    writing: Waiting,
    /// What has arrived on a slow line, and when it may be read. An empty piece is the end.
    held: VecDeque<(Instant, Bytes)>,
    held_bytes: usize,
    timer: Pin<Box<Sleep>>,
    meter: Meter,
    /// Completes when the connection has to end.
    refused: Option<BoxFuture<'static, ()>>,
}

/// Wakes one side of a connection when the line's condition changes.
struct Waiting(WatchStream<()>);

impl Waiting {
    fn wake_on_change(&mut self, context: &mut Context<'_>) {
        while self.0.poll_next_unpin(context).is_ready() {}
    }
}

impl<S: AsyncRead + Counted + Unpin> Connection<S> {
    fn new(stream: S, line: Arc<Line>) -> Self {
        let waiting = || Waiting(WatchStream::from_changes(line.changes.subscribe()));
        let (reading, writing) = (waiting(), waiting());
        let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
        let (held, meter) = (VecDeque::new(), Meter::default());
        Self { stream, line, reading, writing, held, held_bytes: 0, timer, meter, refused: None }
    }

    /// Takes what has arrived, to be read after `delay`.
    fn hold(&mut self, context: &mut Context<'_>, delay: Duration) -> io::Result<()> {
        let has_ended =
            |held: &VecDeque<(Instant, Bytes)>| held.back().is_some_and(|(_, piece)| piece.is_empty());
        while self.held_bytes < HELD_BYTES_MAX && !has_ended(&self.held) {
            let mut piece = BytesMut::zeroed(READ_BYTES);
            let mut into = ReadBuf::new(&mut piece);
            match Pin::new(&mut self.stream).poll_read(context, &mut into) {
                Poll::Pending => break,
                Poll::Ready(read) => read?,
            }
            let count = into.filled().len();
            piece.truncate(count);
            self.meter.arrived(&self.stream, &self.line.tally);
            self.held_bytes += count;
            self.held.push_back((Instant::now() + delay, piece.freeze()));
        }
        Ok(())
    }

    /// Gives out the first piece that was held, if there is one. `at_once`: whatever its time is.
    fn give_out(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>, at_once: bool) -> Poll<()> {
        let Some((due, piece)) = self.held.front_mut() else { return Poll::Pending };
        if !at_once && *due > Instant::now() {
            self.timer.as_mut().reset(*due);
            ready!(self.timer.as_mut().poll(context));
        }
        if piece.is_empty() {
            // The end stays the end.
            return Poll::Ready(());
        }
        let count = piece.len().min(into.remaining());
        into.put_slice(&piece[..count]);
        piece.advance(count);
        self.held_bytes -= count;
        if piece.is_empty() {
            self.held.pop_front();
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Counted + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(refused) = &mut this.refused
            && refused.as_mut().poll(context).is_ready()
        {
            let why = "the other node's certificate is no longer accepted";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, why)));
        }
        if this.line.effect() == Condition::Sound && this.held.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(context, into))?;
            this.meter.arrived(&this.stream, &this.line.tally);
            return Poll::Ready(Ok(()));
        }
        this.reading.wake_on_change(context);
        match this.line.effect() {
            Condition::Cut => Poll::Pending,
            Condition::Slow(delay) => {
                this.hold(context, delay)?;
                this.give_out(context, into, false).map(Ok)
            }
            Condition::Sound if this.held.is_empty() => Pin::new(&mut this.stream).poll_read(context, into),
            Condition::Sound => this.give_out(context, into, true).map(Ok),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Pending while the line is cut.
    fn poll_passable(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.line.effect() != Condition::Cut {
            return Poll::Ready(());
        }
        self.writing.wake_on_change(context);
        if self.line.effect() == Condition::Cut { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_passable(context));
        Pin::new(&mut this.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_passable(context));
        Pin::new(&mut this.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tercet_proto::topology::Topology;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::net::TcpListener;

    use super::*;
    use tercet_proto::tls::issue::{Authorities, write_node};

    const SOON: Duration = Duration::from_secs(1);
    const DAY: Duration = Duration::from_secs(86_400);

    /// Regression: when a node's key was stolen and the node denied, the others still asked it, and its answers counted.
    #[tokio::test]
    async fn a_denied_node_is_not_asked() {
        let dir = tempfile::tempdir().expect("a directory");
        let authorities = Authorities::make("t", DAY).expect("authorities");
        let topology = Topology::default_on(7_000).expect("the default");
        let certs = |node: &tercet_proto::topology::Node| {
            let dir = dir.path().join(&node.name);
            write_node(&authorities, &dir, node, DAY).expect("written");
            Certs::open(&dir).expect("usable")
        };
        let (own, other) = (certs(&topology.nodes[0]), certs(&topology.nodes[1]));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at: Uri =
            format!("http://{}", listener.local_addr().expect("an address")).parse().expect("a URI");
        tokio::spawn(async move {
            let mut open = Vec::new();
            loop {
                let (stream, _) = listener.accept().await.expect("a caller");
                let accepted = tls::accept(&other.current(), tls::Port::Peer, stream).await;
                let (mut stream, _) = accepted.expect("a node");
                stream.write_all(b"settings").await.expect("sent");
                open.push(stream);
            }
        });

        let access = watch::Sender::new(None);
        let tls = Tls { certs: own, access: access.subscribe(), node: topology.nodes[1].id };
        let mut dialler = Dialler::new(Arc::default(), SOON, Some(tls));
        let mut open = dialler.call(at.clone()).await.expect("a connection").into_inner();
        open.read_exact(&mut [0; 8]).await.expect("its settings");
        let table = Table::read(r#"denied = [{ who = "node/2" }]"#).expect("a table");
        access.send_replace(Some(Arc::new(table)));
        for _ in 0..2 {
            let ended = timeout(10 * SOON, open.read_u8()).await.expect("it ends at once");
            assert_eq!(ended.expect_err("refused").kind(), io::ErrorKind::PermissionDenied);
        }
        let why = dialler.call(at).await.err().expect("no new connection").to_string();
        assert!(why.contains("denies this certificate of node/2"), "{why}");
    }

    impl Counted for DuplexStream {}

    fn pair() -> (Arc<Line>, Connection<DuplexStream>, DuplexStream) {
        let (near, far) = tokio::io::duplex(1 << 20);
        let line = Arc::new(Line::default());
        (line.clone(), Connection::new(near, line), far)
    }

    async fn read(from: &mut Connection<DuplexStream>, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        from.read_exact(&mut bytes).await.expect("what was sent");
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_line_is_silent_and_loses_nothing() {
        let (line, mut near, mut far) = pair();
        far.write_all(b"before").await.unwrap();
        assert_eq!(read(&mut near, 6).await, b"before");
        line.set(Condition::Cut);
        far.write_all(b"during").await.unwrap();
        assert!(tokio::time::timeout(SOON, near.read_u8()).await.is_err(), "nothing is read");
        assert!(tokio::time::timeout(SOON, near.write_all(b"x")).await.is_err(), "nothing is written");
        assert!(tokio::time::timeout(SOON, line.until_passable()).await.is_err(), "nobody connects");
        let heal = async {
            tokio::time::sleep(SOON).await;
            line.set(Condition::Sound);
        };
        let (bytes, ()) = tokio::join!(read(&mut near, 6), heal);
        assert_eq!(bytes, b"during");
    }

    #[tokio::test(start_paused = true)]
    async fn on_a_slow_line_answers_arrive_later_and_in_order() {
        let (line, mut near, mut far) = pair();
        let delay = Duration::from_millis(40);
        line.set(Condition::Slow(delay));
        let begun = Instant::now();
        far.write_all(b"one").await.unwrap();
        assert_eq!(read(&mut near, 3).await, b"one");
        assert!(begun.elapsed() >= delay);
        far.write_all(b"two").await.unwrap();
        assert!(tokio::time::timeout(delay / 2, near.read_u8()).await.is_err());
        line.set(Condition::Sound);
        far.write_all(b"three").await.unwrap();
        drop(far);
        let mut rest = Vec::new();
        near.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"twothree", "what was held comes first");
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_node_stays_distant_after_a_fault() {
        let (line, mut near, mut far) = pair();
        let (distance, fault) = (Duration::from_millis(30), Duration::from_millis(40));
        line.lengthen(distance);
        assert_eq!(line.condition(), Condition::Sound, "distance is no fault");
        for (condition, expected) in
            [(Condition::Slow(fault), distance + fault), (Condition::Sound, distance)]
        {
            line.set(condition);
            let begun = Instant::now();
            far.write_all(b"x").await.unwrap();
            assert_eq!(read(&mut near, 1).await, b"x");
            assert!(begun.elapsed() >= expected && begun.elapsed() < expected * 2, "{condition:?}");
        }
    }
}
