//! Opens a node's ports: at the addresses of its entry in the topology, or on the same ports of another address.
//!
//! Invariant: without TLS nothing listens on an address other than loopback, unless the topology says `[security] insecure = true`.

use std::net::{IpAddr, SocketAddr};

use tercet_proto::topology::{self, is_loopback, is_unspecified, port_of};
use tokio::net::TcpListener;

use super::ServerError;

/// A node's open ports.
pub(super) struct Listeners {
    pub(super) peer: TcpListener,
    pub(super) client: TcpListener,
    pub(super) client_address: SocketAddr,
    pub(super) metrics: Option<TcpListener>,
}

impl Listeners {
    /// Opens the ports of `entry`, on `ip` if that is given.
    pub(super) async fn bind(
        entry: &topology::Node,
        ip: Option<IpAddr>,
        insecure: bool,
        has_certs: bool,
    ) -> Result<Self, ServerError> {
        if insecure && !has_certs {
            tracing::warn!("[security] insecure = true: no TLS, every address is served to everybody");
        }
        if is_unspecified(&entry.peer) || is_unspecified(&entry.client) {
            tracing::warn!(
                "this node's entry has an address that nobody can dial: see `tercet topology check`"
            );
        }
        let listen = async |field, address: &String| {
            let bound = ip.zip(port_of(address)).map(SocketAddr::from);
            let (node, address) =
                (entry.name.clone(), bound.map_or_else(|| address.clone(), |at| at.to_string()));
            if !insecure && !has_certs && !is_loopback(&address) {
                return Err(ServerError::Insecure { node, field, address });
            }
            let opened = TcpListener::bind(&address).await;
            let opened = opened.and_then(|listener| Ok((listener.local_addr()?, listener)));
            opened.map_err(|source| ServerError::Listen { node, field, address, source })
        };
        let (_, peer) = listen("peer", &entry.peer).await?;
        let (client_address, client) = listen("client", &entry.client).await?;
        let metrics = match &entry.metrics {
            Some(address) => Some(listen("metrics", address).await?.1),
            None => None,
        };
        Ok(Self { peer, client, client_address, metrics })
    }
}
