//! The client's connections, which send small messages of many callers together.
//!
//! If a writer accepts several pieces at once, h2 passes each message of 256 bytes or more with a separate system call. For a
//! writer that does not, it first copies messages of up to 1 KiB into one buffer. An append has 300 to 600 bytes, and a system call
//! costs far more than copying it. With 256 callers on four connections, this reduces one system call per request to one per twenty
//! requests.
//!
//! With TLS, the messages that are written together share a record.
//!
//! Invariants: the bytes are unchanged and in order; no request is sent to a port that has answered HTTP/2's preface with TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::timeout;
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint};
use tower::{BoxError, ServiceExt as _, service_fn};

use crate::tls::{self, Certs};

/// What every client of HTTP/2 sends first (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Makes a channel whose connection is opened at the first use, and given up if that takes longer than `limit`: for TCP, and again for
/// TLS.
pub(super) fn channel(endpoint: &Endpoint, limit: Duration, certs: Option<Arc<Certs>>) -> Channel {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(limit));
    // It only opens the connection, whatever is spoken on it.
    connector.enforce_http(false);
    endpoint.connect_with_connector_lazy(service_fn(move |to: Uri| {
        let (connector, certs) = (connector.clone(), certs.clone());
        async move {
            let mut stream = connector.oneshot(to).await?.into_inner();
            let sent = if certs.is_none() { PREFACE.len() } else { 0 };
            let stream = match certs {
                None => {
                    stream.write_all(PREFACE).await?;
                    // A proxy may stay silent until it has heard more.
                    timeout(limit / 4, tls::ensure_plain(&stream)).await.unwrap_or(Ok(()))?;
                    Either::Left(stream)
                }
                Some(certs) => {
                    // It may read files.
                    let certs = tokio::task::spawn_blocking(move || certs.fresh()).await?;
                    Either::Right(timeout(limit, tls::connect(&certs, stream, None)).await??.0)
                }
            };
            Ok::<_, BoxError>(TokioIo::new(Gathering { stream, sent }))
        }
    }))
}

/// A connection that accepts one piece at a time, and reports this to h2.
struct Gathering<S> {
    stream: S,
    /// So many of the next bytes were sent already: the preface.
    sent: usize,
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.sent > 0 {
            let skipped = self.sent.min(bytes.len());
            self.sent -= skipped;
            return Poll::Ready(Ok(skipped));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
