//! Fetches a node's metrics page.

use std::time::Duration;

use anyhow::{Context, Result};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tercet_proto::tls::{Loaded, connect_to_metrics};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Far more than a node with the most groups and journals sends.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// The body of the answer to `GET /metrics`, whatever its status. With `certs`, the request goes over TLS.
pub async fn page(address: &str, certs: Option<&Loaded>, timeout: Duration) -> Result<String> {
    let fetched = tokio::time::timeout(timeout, async {
        let stream = TcpStream::connect(address).await?;
        match certs {
            None => get(stream, address).await,
            Some(certs) => get(connect_to_metrics(certs, stream).await?, address).await,
        }
    });
    fetched.await.unwrap_or_else(|elapsed| Err(elapsed.into())).with_context(|| address.to_owned())
}

async fn get(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, host: &str) -> Result<String> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // It ends when the sender is dropped.
    tokio::spawn(connection);
    let answer =
        sender.send_request(Request::get("/metrics").header(HOST, host).body(String::new())?).await?;
    let body = Limited::new(answer.into_body(), PAGE_BYTES_MAX).collect().await;
    Ok(String::from_utf8(body.map_err(anyhow::Error::from_boxed)?.to_bytes().into())?)
}
