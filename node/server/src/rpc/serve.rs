//! The two gRPC servers of a node: one for clients, one for peers.
//!
//! Invariants: health and reflection are always enabled at the client address; the peer address accepts forwarded calls of the
//! Ledger and Admin services, and the hop count is trusted only there; callers come in through the node's doors, and every HTTP/2
//! limit is set (without a value tonic passes `None` on, which disables hyper's own limits); every refusal has a reason, even if
//! tonic makes it.

use std::future::ready;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tercet_proto::health::health_server::HealthServer;
use tercet_proto::limits::{MAX_MESSAGE_BYTES, MAX_REQUEST_MESSAGE_BYTES};
use tercet_proto::tls::{Port, Subject, Who};
use tercet_proto::v1::admin_server::AdminServer;
use tercet_proto::v1::ledger_server::LedgerServer;
use tercet_proto::v1::peer_server::PeerServer;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::Routes;
use tonic::transport::Server;
use tower::layer::util::{Identity, Stack};

use super::admin::AdminService;
use super::answers::AnswersLayer;
use super::attempts::AttemptsLayer;
use super::audit;
use super::bodies::BodiesLayer;
use super::bulk::Turns;
use super::deadline::DeadlineLayer;
use super::guard::GuardLayer;
use super::health;
use super::ledger::LedgerService;
use super::named::{self, Naming};
use super::peer::PeerService;
use super::reflection;
use super::refusals::RefusalsLayer;
use crate::access::Table;
use crate::doors::{Doorway, Guest};
use crate::node::Node;
use crate::raft::network::pieces::MESSAGE_BYTES_MAX;

/// The limits of HTTP/2 at a port.
struct Http2 {
    /// Concurrent streams of a connection.
    streams: u32,
    /// Streams that this side may reset because of the caller's errors. Beyond this, the connection is closed.
    error_resets: usize,
    /// Bytes that a caller may send on one stream before a service reads them.
    stream_window: u32,
    /// The same for a whole connection. These bytes are held uncounted until a service reads them. So this value times the number
    /// of connections of an address must stay below the limit for one address.
    connection_window: u32,
    /// The largest frame. Each costs both sides a system call, but a request shows no progress until a frame is complete.
    frame_bytes: u32,
    message_bytes_max: u32,
}

const CLIENTS: Http2 = Http2 {
    streams: 256,
    error_resets: 128,
    stream_window: 512 << 10,
    connection_window: 1 << 20,
    frame_bytes: 16 << 10,
    message_bytes_max: MAX_REQUEST_MESSAGE_BYTES,
};

/// The windows suit a remote link of 30 ms, which must not wait for updates. The limit for resets is higher than the number of
/// calls that a cluster itself gives up when a zone is lost.
const PEERS: Http2 = Http2 {
    streams: 1_024,
    error_resets: 1_024,
    stream_window: 16 << 20,
    connection_window: 16 << 20,
    // On a thin line, nodes send small pieces anyway.
    frame_bytes: 128 << 10,
    message_bytes_max: MESSAGE_BYTES_MAX_ANNOUNCED,
};

const MESSAGE_BYTES_MAX_ANNOUNCED: u32 = 32 << 20;
const _: () = assert!(MESSAGE_BYTES_MAX_ANNOUNCED as usize == MESSAGE_BYTES_MAX);

const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Streams that the caller has reset before a service has seen them. Beyond this, the connection is closed (rapid reset). The limit
/// is high, because a disconnected caller simply reconnects and continues, while one whose connection is not read
/// (`doors/abandoned.rs`) is stopped.
const PENDING_RESETS: usize = 1_000;
/// Interval of the keep-alive pings, and the time limit for their answers.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(20));

/// The layers, from the services outwards.
type Layers = Stack<GuardLayer, Stack<BodiesLayer, Stack<Naming, Stack<AnswersLayer, Outermost>>>>;
type Outermost = Stack<AttemptsLayer, Stack<DeadlineLayer, Stack<RefusalsLayer, Identity>>>;

fn server(bounds: &Http2, guard: GuardLayer) -> Server<Layers> {
    let turns = Turns::for_topology(&guard.node.replica.topology);
    Server::builder()
        .layer(RefusalsLayer((!guard.is_peers).then(|| guard.node.clone())))
        .layer(DeadlineLayer { is_peers: guard.is_peers })
        .layer(AttemptsLayer)
        .layer(AnswersLayer)
        .layer(named::layer())
        .max_concurrent_streams(Some(bounds.streams))
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS))
        .http2_max_local_error_reset_streams(Some(bounds.error_resets))
        .initial_stream_window_size(bounds.stream_window)
        .initial_connection_window_size(bounds.connection_window)
        .max_frame_size(bounds.frame_bytes)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE.0))
        .http2_keepalive_timeout(Some(KEEP_ALIVE.1))
        .layer(BodiesLayer::new(bounds.message_bytes_max).with_turns(turns, guard.is_peers))
        .layer(guard)
}

/// Serves each caller by a server of its own, so that each connection can end for its own reason: the calls in work are finished, and
/// the caller is told to connect again.
async fn serve(
    node: Arc<Node>,
    mut doorway: Doorway,
    server: Server<Layers>,
    routes: Routes,
    stop: impl Future<Output = ()> + Send,
) {
    let stopping = watch::Sender::new(false);
    let mut callers = JoinSet::new();
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => break,
            Some(_) = callers.join_next() => {}
            guest = doorway.next() => {
                let (server, routes, stop) = (server.clone(), routes.clone(), stopping.subscribe());
                callers.spawn(Box::pin(serve_one(node.clone(), guest, server, routes, stop)));
            }
        }
    }
    drop(doorway);
    stopping.send_replace(true);
    while let Some(served) = callers.join_next().await {
        if let Err(error) = served {
            tracing::error!(node = node.name, %error, "a connection's task has failed");
        }
    }
}

async fn serve_one(
    node: Arc<Node>,
    mut guest: Guest,
    mut server: Server<Layers>,
    routes: Routes,
    mut stop: watch::Receiver<bool>,
) {
    let (gone, connection) = (guest.gone(), guest.connection().clone());
    let over = async move {
        tokio::select! {
            () = gone => {}
            () = connection.expired() => {}
            () = async { revoked(&node.access, &node.access_known, connection.introduced().await).await } => {
                connection.cut_off();
            }
            // The sender lives as long as the port.
            _ = stop.wait_for(|stop| *stop) => {}
        }
    };
    // The server ends with `over`, and not with the last guest.
    let guests = stream::once(ready(io::Result::Ok(guest))).chain(stream::pending());
    if let Err(error) = server.add_routes(routes).serve_with_incoming_shutdown(guests, over).await {
        tracing::error!(%error, "a connection cannot be served");
    }
}

/// Completes when the access table refuses a caller's certificate, or has taken something away from the caller. Its streams must end, too.
///
/// Regression: a caller whose calls waited until a node that had just started knew the table was cut off when it came.
async fn revoked(
    access: &watch::Sender<Option<Arc<Table>>>,
    access_known: &watch::Sender<bool>,
    caller: &Subject,
) {
    let who = &caller.name.who;
    let is_denied = |table: Option<&Arc<Table>>| table.is_some_and(|table| table.denies(who, &caller.serial));
    let mut tables = access.subscribe();
    let mut before = tables.borrow_and_update().clone();
    // Nodes are heard before the table comes.
    if !matches!(who, Who::Node(_)) && !*access_known.borrow() {
        drop(access_known.subscribe().wait_for(|known| *known).await);
        before = tables.borrow_and_update().clone();
        if is_denied(before.as_ref()) {
            return;
        }
    }
    // Who was denied before it came is refused call by call, and hears why. The sender lives as long as the node.
    while tables.changed().await.is_ok() {
        let now = tables.borrow_and_update().clone();
        let is_narrowed = match (&before, &now) {
            // Nodes need no grant.
            _ if matches!(who, Who::Node(_)) => false,
            (Some(before), Some(now)) => before.is_narrowed_by(now, who),
            (None, Some(_)) => true,
            (_, None) => false,
        };
        if is_narrowed || is_denied(now.as_ref()) {
            return;
        }
        before = now;
    }
}

/// Serves Ledger, Admin, health and reflection until `stop` completes.
///
/// # Errors
/// The descriptors do not decode.
pub fn client_services(
    node: &Arc<Node>,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<impl Future<Output = ()> + Send + 'static, tonic_reflection::server::Error> {
    let ledger = LedgerServer::new(LedgerService::new(node.clone(), false))
        .max_decoding_message_size(MAX_REQUEST_MESSAGE_BYTES as usize)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let admin = AdminServer::new(AdminService::new(node.clone(), false));
    let v1 = reflection::builder()?.build_v1()?;
    // grpcurl and older versions of grpcio use v1alpha.
    let v1alpha = reflection::builder()?.build_v1alpha()?;
    let (reporter, serving) = watch::channel(health::Serving::AT_START);
    let health = HealthServer::new(health::HealthService(serving));
    tokio::spawn(node.vital(health::keep(node.clone(), reporter)));
    if node.identity.certs().is_some() {
        tokio::spawn(node.vital(audit::keep(node.clone())));
    }
    let doorway =
        Doorway::http2(listener, node.doors.client.clone()).secured(node.identity.certs(), Port::Client);
    let routes =
        Routes::new(health).add_service(v1).add_service(v1alpha).add_service(ledger).add_service(admin);
    Ok(serve(
        node.clone(),
        doorway,
        server(&CLIENTS, GuardLayer { node: node.clone(), is_peers: false }),
        routes,
        stop,
    ))
}

/// Serves Peer and forwarded ledger calls until `stop` completes.
pub fn peer_services(
    node: &Arc<Node>,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> + Send + 'static {
    let peer = PeerServer::new(PeerService::new(node.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let ledger = LedgerServer::new(LedgerService::new(node.clone(), true))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let admin = AdminServer::new(AdminService::new(node.clone(), true));
    let doorway =
        Doorway::http2(listener, node.doors.peer.clone()).secured(node.identity.certs(), Port::Peer);
    let routes = Routes::new(peer).add_service(ledger).add_service(admin);
    serve(
        node.clone(),
        doorway,
        server(&PEERS, GuardLayer { node: node.clone(), is_peers: true }),
        routes,
        stop,
    )
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tercet_proto::tls::Name;

    use super::*;

    #[test]
    fn who_waits_for_the_table_is_judged_by_it_and_not_cut_off() {
        let table = |toml: &str| Some(Arc::new(Table::read(toml).expect("a table")));
        let granted = r#"grants = [{ who = "svc/gw", roles = ["reader"], journals = ["*"] }]"#;
        let name = Name { domain: "t".into(), who: Who::Service("gw".into()) };
        let caller = Subject { name, serial: "0a".into(), not_before_s: 0, not_after_s: 0 };
        for (first, is_cut) in [(granted, false), (r#"denied = [{ who = "svc/gw" }]"#, true)] {
            let (access, access_known) = (watch::Sender::new(None), watch::Sender::new(false));
            let mut revoked = pin!(revoked(&access, &access_known, &caller));
            assert!(revoked.as_mut().now_or_never().is_none());
            access.send_replace(table(first));
            assert!(revoked.as_mut().now_or_never().is_none(), "there may be a newer one");
            access_known.send_replace(true);
            assert_eq!(revoked.as_mut().now_or_never().is_some(), is_cut, "{first}");
            if !is_cut {
                access.send_replace(table("grants = []"));
                assert!(revoked.as_mut().now_or_never().is_some(), "its role has ended");
            }
        }
    }
}
