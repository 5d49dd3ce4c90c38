//! Opens TLS on a connection, from either side.

use std::io;
use std::sync::Arc;

use rustls::{AlertDescription, ClientConfig};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use tokio_rustls::client::TlsStream;
pub use tokio_rustls::server::TlsStream as ServedStream;

use super::files::{Loaded, Port};
use super::name::Who;
use super::shown::Shown;
use super::verify::{anywhere, in_words};

/// A caller's connection, and who the caller is.
pub type Accepted<S> = (ServedStream<S>, Shown);

/// A node at its limit closes a connection unread. One that objects to anything about TLS says so first.
const CLOSED: &str = "the node has closed the connection at once: it may be at its limit of connections";

fn failed(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// One side speaks TLS, and the other does not.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("the node speaks TLS, and this client has no certificates")]
    NoCertificates,
    #[error("the other side does not speak TLS, and this side has certificates")]
    NoTls,
}

/// Says why TLS was not opened, for whoever has called.
fn explained(error: io::Error) -> io::Error {
    use AlertDescription::{AccessDenied, CertificateExpired, DecryptError, UnknownCA};
    let refused = |why: &str| failed(format!("the node refuses the certificate in cert.pem: {why}"));
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => io::Error::new(io::ErrorKind::InvalidData, Mismatch::NoTls),
        Some(why @ rustls::Error::InvalidCertificate(_)) => {
            failed(format!("the node's certificate is not accepted by node-ca.pem: {}", in_words(why)))
        }
        Some(rustls::Error::AlertReceived(UnknownCA | DecryptError)) => refused(
            "no authority that this port trusts has signed it (client ports trust client-ca.pem, peer ports node-ca.pem)",
        ),
        Some(rustls::Error::AlertReceived(CertificateExpired)) => {
            refused("it or an intermediate one has expired, or is not valid yet by the node's clock")
        }
        Some(rustls::Error::AlertReceived(AccessDenied)) => {
            refused("it is for another cluster, or this port is for another kind of caller")
        }
        _ => error,
    }
}

/// Waits for a node's first byte, and leaves it unread. A port with TLS answers HTTP/2's preface with an alert.
///
/// # Errors
/// The node speaks TLS, or has closed the connection.
pub(crate) async fn ensure_plain(stream: &TcpStream) -> io::Result<()> {
    // No first frame of HTTP/2 begins so: it would have more than a megabyte.
    const ALERT: u8 = 21;
    let mut first = [0];
    match (stream.peek(&mut first).await?, first) {
        (0, _) => Err(failed(CLOSED)),
        (_, [ALERT]) => Err(io::Error::new(io::ErrorKind::InvalidData, Mismatch::NoCertificates)),
        _ => Ok(()),
    }
}

/// Opens TLS to a node: to this one, or to any of the cluster. Returns when the node has accepted this process, too, with what it has
/// shown. The caller sets the time limit.
///
/// In TLS 1.3 a client is done before the server has looked at its certificate, so a refusal would otherwise arrive as the answer to
/// a request.
///
/// # Errors
/// One side does not accept the other, or the connection breaks. Nothing was sent.
pub async fn connect<S>(certs: &Loaded, stream: S, node: Option<u64>) -> io::Result<(TlsStream<S>, Shown)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut stream = dial(certs.dialling.clone(), stream).await?;
    let shown = Shown::new(certs, None, stream.get_ref().1.peer_certificates()).map_err(failed)?;
    let name = &shown.subject.name;
    if let Some(node) = node
        && name.who != Who::Node(node)
    {
        return Err(failed(format!("{name} answers at the address of node {node}: check the addresses")));
    }
    // A node begins with its HTTP/2 settings.
    if stream.fill_buf().await.map_err(explained)?.is_empty() {
        return Err(failed(format!("{name} has closed the connection")));
    }
    Ok((stream, shown))
}

/// Opens TLS to the metrics page of any node of the cluster. The caller sets the time limit.
///
/// # Errors
/// This side does not accept the other, or the connection breaks.
pub async fn connect_to_metrics<S>(certs: &Loaded, stream: S) -> io::Result<TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    dial(certs.scraping.clone(), stream).await
}

async fn dial<S>(config: Arc<ClientConfig>, stream: S) -> io::Result<TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    TlsConnector::from(config).connect(anywhere(), stream).await.map_err(|error| match error.kind() {
        BrokenPipe | ConnectionReset | UnexpectedEof => io::Error::new(error.kind(), CLOSED),
        _ => explained(error),
    })
}

/// Whether [`accept`] has failed because of the caller's certificate, or because the caller has shown none.
#[doc(hidden)]
#[must_use]
pub fn is_certificate_refused(error: &io::Error) -> bool {
    use rustls::Error::{InvalidCertificate, NoCertificatesPresented};
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    error.kind() == io::ErrorKind::InvalidData
        && matches!(cause, None | Some(InvalidCertificate(_) | NoCertificatesPresented))
}

/// Opens TLS for a caller at a port. The caller of this function sets the time limit.
///
/// # Errors
/// One side does not accept the other, or the connection breaks.
pub async fn accept<S>(certs: &Loaded, port: Port, stream: S) -> io::Result<Accepted<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let config = certs.serving(port).ok_or_else(|| failed("these certificates are not a node's"))?;
    let stream = TlsAcceptor::from(config).accept(stream).await?;
    let shown = Shown::new(certs, Some(port), stream.get_ref().1.peer_certificates()).map_err(failed)?;
    Ok((stream, shown))
}
