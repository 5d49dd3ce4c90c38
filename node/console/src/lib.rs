//! The read-only web console of a Tercet cluster. It is a client like any other: it runs outside the nodes, with the viewer's certificate,
//! and stores nothing.
//!
//! | module | purpose |
//! |---|---|
//! | `server`, `route` | who is answered, and the address of each view |
//! | `watch`, `history`, `latency` | the nodes' statuses and events, and what is remembered of them |
//! | `health`, `contact`, `faults` | the state in a few sentences; who is out of contact; dead links and slow disks |
//! | `cache`, `load`, `reader` | what a view reads of the journals, once for all viewers |
//! | `page`, `words`, `figures` | HTML and SVG, in English and Chinese |

mod cache;
mod contact;
mod faults;
mod figures;
mod health;
mod history;
mod latency;
mod load;
mod page;
mod reader;
mod route;
mod server;
mod watch;
mod words;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use cache::Cache;
pub use load::drills::{Drill, Reports};
use server::Server;
use watch::Watch;

/// The style sheet.
pub const STYLE: &str = include_str!("console.css");

/// What a console shows, and where.
#[derive(Debug, Clone)]
pub struct Options {
    /// A loopback address. Port 0: any free one.
    pub listen: SocketAddr,
    /// Client addresses of nodes. One that answers is enough.
    pub endpoints: Vec<String>,
    /// With the viewer's certificates.
    pub client: ClientOptions,
    /// Where the reports of drills are.
    pub reports: Option<Reports>,
}

/// Why a console does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address could be reached from other machines.
    #[error("{0} is not on loopback; reach the console from another machine with `ssh -L`")]
    NotLoopback(SocketAddr),
    /// The port cannot be opened.
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    /// An endpoint is malformed.
    #[error(transparent)]
    Endpoint(#[from] ClientError),
}

/// A console that serves until it is dropped.
pub struct Console {
    url: String,
    watch: Arc<Watch>,
    _tasks: JoinSet<()>,
}

impl Console {
    /// Starts a console, and returns when it has asked every node once.
    ///
    /// # Errors
    /// See [`StartError`]. Nodes that do not answer are no error: the console keeps asking.
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::start_boxed(options).await
    }

    #[inline(never)]
    fn start_boxed(options: Options) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::listen(options))
    }

    async fn listen(Options { listen, endpoints, client, reports }: Options) -> Result<Self, StartError> {
        if !listen.ip().is_loopback() {
            return Err(StartError::NotLoopback(listen));
        }
        let viewer = client.certs.as_ref().map(|certs| certs.current().subject.name.who.to_string());
        let watch = Arc::new(Watch::new(Client::connect(endpoints.clone(), client)?, &endpoints)?);
        let listener = TcpListener::bind(listen).await.map_err(|error| StartError::Listen(listen, error))?;
        let address = listener.local_addr().map_err(|error| StartError::Listen(listen, error))?;
        // `rand::random` is a cryptographic generator that the system seeds.
        let prefix = format!("{:032x}", rand::random::<u128>());
        let url = format!("http://{address}/{prefix}/");
        let server = Arc::new(Server { prefix, viewer, reports, watch: watch.clone(), cache: Cache::new() });
        let mut tasks = JoinSet::new();
        tasks.spawn(watch.clone().run());
        watch.until_asked().await;
        let router = axum::Router::new().fallback(server::answer).with_state(server);
        // It never ends: it waits and goes on when a connection cannot be accepted.
        tasks.spawn(async move { drop(axum::serve(listener, router).await) });
        Ok(Self { url, watch, _tasks: tasks })
    }

    /// The address to open. Whoever knows it and can reach the port sees what the viewer may see.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Why no endpoint has told the topology yet. None: one has.
    pub fn unheard(&self) -> Option<String> {
        Some(self.watch.cluster().unheard).filter(|why| !why.is_empty())
    }
}
