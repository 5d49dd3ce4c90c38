//! The files with a process' certificates, which may be replaced while it runs.
//!
//! Invariants: new files are used only if they fit together, are valid now, are for the same process, and shut out no client that the former
//! ones let in; until then the former certificates stay in use, and the reason is kept; a node uses no files with which it cannot call itself;
//! a private key that everybody can read is refused, except in a secret of Kubernetes; only who asks for a look at the files waits for them.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use tercet_base::input;
use tokio::sync::watch;

use super::chain::{self, Expiry, Link};
use super::flaw::{Flaw, for_clients};
use super::name::{Subject, Who, certificates_in};
use super::verify::{Callers, Kind, NodesOnly, anywhere, in_words, store_of};
use crate::canonical::{Sha256, sha256};
use crate::topology;

/// The process' certificate.
pub const CERT: &str = "cert.pem";
/// Its private key.
pub const KEY: &str = "key.pem";
/// The authorities of the nodes.
pub const NODE_CA: &str = "node-ca.pem";
/// The authorities of the clients.
pub const CLIENT_CA: &str = "client-ca.pem";

/// How often the files are looked at, at most.
const LOOK: Duration = Duration::from_secs(10);
const GRPC: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// A file that cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}: {why}", .file.display())]
pub struct TlsError {
    /// The file.
    pub file: PathBuf,
    /// What is wrong with it.
    pub why: String,
}

/// The ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// For the other nodes.
    Peer,
    /// For clients, over gRPC.
    Client,
    /// For clients that read the metrics, over HTTP/1.1.
    Metrics,
}

/// Certificates that are in use.
#[derive(Debug)]
pub struct Loaded {
    /// What the own certificate says.
    pub subject: Subject,
    /// The SHA-256 of each authority in [`NODE_CA`] and [`CLIENT_CA`].
    pub authorities: Vec<[u8; 32]>,
    /// The one of them that has signed the own certificate. None: this process is no node.
    pub issuer: Option<[u8; 32]>,
    pub(super) dialling: Arc<ClientConfig>,
    /// The same for [`Port::Metrics`].
    pub(super) scraping: Arc<ClientConfig>,
    /// For [`Port::Peer`], [`Port::Client`] and [`Port::Metrics`]. None: this process is no node.
    serving: Option<[Arc<ServerConfig>; 3]>,
    /// Whom [`Port::Peer`] accepts, and whom the other ports do. None: this process is no node.
    callers: Option<[Arc<Callers>; 2]>,
    /// Which nodes this process accepts.
    pub(super) nodes: Arc<NodesOnly>,
    /// The SHA-256 of both files with authorities.
    pub(super) trust: [u8; 32],
    own: CertificateDer<'static>,
    expiry: Expiry,
    clients_expiry: Option<Expiry>,
    /// Those that do not depend on the node's addresses.
    flaws: Vec<Flaw>,
}

impl Loaded {
    /// Which certificate expires first, from the own one up to a node's authority.
    #[must_use]
    pub const fn expiry(&self) -> &Expiry {
        &self.expiry
    }

    /// The clients' authority that expires last. None: this process is no node, or has no such authority.
    #[must_use]
    pub const fn clients_expiry(&self) -> Option<&Expiry> {
        self.clients_expiry.as_ref()
    }

    /// The configuration of a port. None: this process is no node.
    #[must_use]
    pub fn serving(&self, port: Port) -> Option<Arc<ServerConfig>> {
        let [peer, client, metrics] = self.serving.as_ref()?;
        let config = match port {
            Port::Peer => peer,
            Port::Client => client,
            Port::Metrics => metrics,
        };
        Some(config.clone())
    }

    /// Whom a port accepts. None: this process is no node.
    pub(super) fn callers(&self, port: Port) -> Option<&Callers> {
        let [nodes, clients] = self.callers.as_ref()?;
        Some(if port == Port::Peer { nodes } else { clients })
    }
}

/// The certificates of a process, and the directory that they come from.
#[derive(Debug)]
pub struct Certs {
    dir: PathBuf,
    pub(super) current: watch::Sender<Arc<Loaded>>,
    /// Held while the files are read, which may take for ever where they are.
    reloading: Mutex<()>,
    seen: Mutex<Seen>,
    /// The hosts at which clients call this node.
    hosts: OnceLock<Vec<String>>,
}

/// The files as they were looked at last.
#[derive(Debug)]
struct Seen {
    at: Instant,
    digest: [u8; 32],
    fault: Option<TlsError>,
}

impl Certs {
    /// Reads the certificates in a directory.
    ///
    /// # Errors
    /// A file is missing or does not fit, or a certificate is not valid now.
    pub fn open(dir: &Path) -> Result<Arc<Self>, TlsError> {
        let files = Files::read(dir)?;
        let (loaded, digest) = (Arc::new(files.load(dir)?), files.digest());
        let seen = Seen { at: Instant::now(), digest, fault: None };
        let (current, reloading) = (watch::Sender::new(loaded), Mutex::default());
        let (seen, hosts) = (Mutex::new(seen), OnceLock::new());
        Ok(Arc::new(Self { dir: dir.to_owned(), current, reloading, seen, hosts }))
    }

    /// Says whose they are: the certificate has to name the hosts at which clients call this node. Only the first call counts.
    pub fn serve_as(&self, node: &topology::Node) {
        let addresses = [Some(&node.client), node.metrics.as_ref()].into_iter().flatten();
        let is_called = |host: &&str| !host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let mut hosts: Vec<_> =
            addresses.filter_map(|at| host_of(at)).filter(is_called).map(str::to_owned).collect();
        hosts.dedup();
        drop(self.hosts.set(hosts));
    }

    /// Why some clients cannot use this node, with the certificates in use.
    #[must_use]
    pub fn flaws(&self) -> Vec<Flaw> {
        self.flaws_of(&self.current())
    }

    fn flaws_of(&self, loaded: &Loaded) -> Vec<Flaw> {
        let hosts = self.hosts.get().into_iter().flatten();
        loaded
            .flaws
            .iter()
            .cloned()
            .chain(hosts.filter_map(|host| Flaw::of_host(&loaded.own, host)))
            .collect()
    }

    /// Checks that new certificates may replace those in use. Any that other nodes accept are better than expired ones.
    fn ensure_successor(&self, next: &Loaded) -> Result<(), TlsError> {
        let fault = |file: &str, why: String| Err(TlsError { file: self.dir.join(file), why });
        let former = self.current();
        let (name, own) = (&next.subject.name, &former.subject.name);
        if name != own {
            return fault(CERT, format!("it is for {name}, and this is {own}"));
        }
        let known = self.flaws_of(&former);
        match self.flaws_of(next).into_iter().find(|flaw| !known.contains(flaw)) {
            Some(flaw) if now_s() < former.expiry.not_after_s => {
                fault(if flaw == Flaw::NoClients { CLIENT_CA } else { CERT }, flaw.to_string())
            }
            _ => Ok(()),
        }
    }

    /// Where they come from.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The certificates in use.
    #[must_use]
    pub fn current(&self) -> Arc<Loaded> {
        self.current.borrow().clone()
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks whether the files have changed, unless that was done a moment ago, and returns the certificates in use.
    #[must_use]
    pub fn fresh(&self) -> Arc<Loaded> {
        let is_due = self.seen().at.elapsed() >= LOOK;
        if is_due && let Err(error) = self.reload() {
            tracing::warn!(%error, "the new certificates are not used");
        }
        self.current()
    }

    /// Uses the files as they are now. Returns whether they have changed, or could not be used before.
    ///
    /// # Errors
    /// They do not fit. The former certificates stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let _one_at_a_time = self.reloading.lock().unwrap_or_else(PoisonError::into_inner);
        self.seen().at = Instant::now();
        let files = Files::read(&self.dir).inspect_err(|error| self.seen().fault = Some(error.clone()))?;
        let digest = files.digest();
        {
            let seen = self.seen();
            // A fault may be over though the content is the same: the key's mode was corrected, or the certificate has become valid.
            if digest == seen.digest && seen.fault.is_none() {
                return Ok(false);
            }
        }
        let loaded = files.load(&self.dir).and_then(|next| self.ensure_successor(&next).map(|()| next));
        {
            let mut seen = self.seen();
            seen.digest = digest;
            seen.fault = loaded.as_ref().err().cloned();
        }
        self.current.send_replace(Arc::new(loaded?));
        Ok(true)
    }

    /// Why the files, as they are now, are not used.
    #[must_use]
    pub fn fault(&self) -> Option<TlsError> {
        self.seen().fault.clone()
    }
}

/// The host of `host:port`, without brackets.
pub(super) fn host_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']))
}

/// The present time in seconds since 1970.
#[must_use]
pub fn now_s() -> i64 {
    tercet_base::clock::now_s()
}

/// Whether `file` is a link into `..data`, as Kubernetes mounts a secret. Its mode is 0644 by default, and only the pod sees it.
fn is_kubernetes_secret(file: &Path) -> bool {
    std::fs::read_link(file).is_ok_and(|target| target.starts_with("..data"))
}

/// The content of the files. Read at once, so that everything is judged as it was at one moment.
struct Files {
    cert: Vec<u8>,
    key: Vec<u8>,
    node_ca: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

impl Files {
    fn read(dir: &Path) -> Result<Self, TlsError> {
        let fault = |file: &str, error: io::Error| TlsError { file: dir.join(file), why: error.to_string() };
        let read =
            |file: &str| input::read(&dir.join(file), input::SMALL).map_err(|error| fault(file, error));
        let mode = std::fs::metadata(dir.join(KEY)).map_err(|error| fault(KEY, error))?.permissions().mode();
        let forbidden = if is_kubernetes_secret(&dir.join(KEY)) { 0o003 } else { 0o007 };
        if mode & forbidden != 0 {
            let why = format!("everybody can read it (mode {:03o}): chmod 600", mode & 0o777);
            return Err(TlsError { file: dir.join(KEY), why });
        }
        let client_ca = match read(CLIENT_CA) {
            Ok(bytes) => Some(bytes),
            Err(_) if !dir.join(CLIENT_CA).exists() => None,
            Err(error) => return Err(error),
        };
        Ok(Self { cert: read(CERT)?, key: read(KEY)?, node_ca: read(NODE_CA)?, client_ca })
    }

    fn digest(&self) -> [u8; 32] {
        digest([Some(&self.cert), Some(&self.key), Some(&self.node_ca), self.client_ca.as_ref()])
    }

    fn load(&self, dir: &Path) -> Result<Loaded, TlsError> {
        let fault = |file: &str, why: String| TlsError { file: dir.join(file), why };
        let (provider, now_s) = (Arc::new(aws_lc_rs::default_provider()), now_s());
        let chain = certificates_in(&self.cert).map_err(|why| fault(CERT, why))?;
        let subject = chain::own_subject(&chain).map_err(|why| fault(CERT, why))?;
        let own = chain::links(&chain, &[]).map_err(|why| fault(CERT, why))?;
        ensure_valid(&subject, &own[0], now_s).map_err(|why| fault(CERT, why))?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|error| {
            fault(KEY, format!("it holds no private key in PEM without a password: {error}"))
        })?;
        let of_nodes = certificates_in(&self.node_ca).map_err(|why| fault(NODE_CA, why))?;
        let authorities = store_of(&of_nodes).map_err(|why| fault(NODE_CA, why))?;
        let domain = subject.name.domain.clone();
        let nodes = Arc::new(NodesOnly { authorities, domain: domain.clone(), provider: provider.clone() });
        let dialling = dialling(nodes.clone(), chain.clone(), key.clone_key(), provider.clone());
        let dialling = dialling.map_err(|why| fault(KEY, why))?;
        let mut scraping = dialling.clone();
        scraping.alpn_protocols = vec![HTTP1.to_vec()];
        let mut loaded = Loaded {
            subject,
            authorities: of_nodes.iter().map(|authority| sha256(authority)).collect(),
            issuer: None,
            dialling: Arc::new(dialling),
            scraping: Arc::new(scraping),
            serving: None,
            callers: None,
            nodes,
            trust: digest([Some(&self.node_ca), self.client_ca.as_ref()]),
            own: chain[0].clone(),
            expiry: chain::expiry_of(&chain, &[], now_s).map_err(|why| fault(CERT, why))?,
            clients_expiry: None,
            flaws: Vec::new(),
        };
        if !matches!(loaded.subject.name.who, Who::Node(_)) {
            return Ok(loaded);
        }
        loaded.judge_chain(&chain, &of_nodes, now_s).map_err(|why| fault(CERT, why))?;

        let of_clients = self.client_ca.as_ref().ok_or_else(|| fault(CLIENT_CA, "a node needs it".into()))?;
        let of_clients = certificates_in(of_clients).map_err(|why| fault(CLIENT_CA, why))?;
        loaded.authorities.extend(of_clients.iter().map(|authority| sha256(authority)));
        let last = for_clients(&of_clients, &domain).into_iter().max_by_key(Link::not_after_s);
        loaded.clients_expiry = last.map(|authority| authority.expiry());
        loaded.flaws.extend(loaded.clients_expiry.is_none().then_some(Flaw::NoClients));

        let callers = |authorities: &[CertificateDer<'static>], kind| {
            Callers::new(store_of(authorities)?, &domain, kind, provider.clone()).map(Arc::new)
        };
        let peers = callers(&of_nodes, Kind::Nodes).map_err(|why| fault(NODE_CA, why))?;
        let clients = callers(&of_clients, Kind::Clients).map_err(|why| fault(CLIENT_CA, why))?;
        let serve = |callers: &Arc<Callers>, protocol| {
            serving(callers.clone(), &chain, &key, protocol, &provider).map_err(|why| fault(KEY, why))
        };
        let ports = [serve(&peers, GRPC)?, serve(&clients, GRPC)?, serve(&clients, HTTP1)?];
        handshake(loaded.dialling.clone(), ports[0].clone())
            .map_err(|why| fault(CERT, format!("a handshake with these files fails: {why}")))?;
        Ok(Loaded { serving: Some(ports), callers: Some([peers, clients]), ..loaded })
    }
}

impl Loaded {
    /// Notes by which path a node is accepted now.
    fn judge_chain(
        &mut self,
        chain: &[CertificateDer<'static>],
        authorities: &[CertificateDer<'static>],
        now_s: i64,
    ) -> Result<(), String> {
        let links = chain::links(chain, authorities)?;
        let paths = chain::verified(&links, &self.subject, now_s)?;
        let best = paths.iter().min_by_key(|path| (path.rank(now_s), Flaw::of_path(path).len()));
        let best = best.ok_or("no authority has signed it")?;
        best.0.iter().try_for_each(|link| ensure_valid(&self.subject, link, now_s))?;
        self.issuer = best.anchor().map(|authority| sha256(authority.der));
        (self.expiry, self.flaws) = (best.first_to_expire().expiry(), Flaw::of_path(best));
        Ok(())
    }
}

/// The SHA-256 of several files, each with its length.
fn digest<const N: usize>(files: [Option<&Vec<u8>>; N]) -> [u8; 32] {
    let mut hasher = Sha256::default();
    for file in files {
        hasher.update((file.map_or(0, Vec::len) as u64).to_le_bytes());
        hasher.update(file.map_or(&[][..], Vec::as_slice));
    }
    hasher.finalize()
}

fn ensure_valid(own: &Subject, link: &Link<'_>, now_s: i64) -> Result<(), String> {
    let ago = |seconds: i64| match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    };
    let (what, name) = (link.title(), &own.name);
    if now_s >= link.not_after_s() {
        let since = ago(now_s - link.not_after_s());
        return Err(format!("{what} of {name} expired {since} ago: replace it with a new one"));
    }
    if now_s < link.not_before_s() {
        let until = ago(link.not_before_s() - now_s);
        return Err(format!("{what} of {name} is valid only in {until}: check this machine's clock"));
    }
    Ok(())
}

/// Lets a node call itself in memory. It finds what no verifier sees, such as a chain that is too large for a handshake.
fn handshake(dialling: Arc<ClientConfig>, serving: Arc<ServerConfig>) -> Result<(), String> {
    let words = |error| in_words(&error);
    let mut from = Connection::from(ClientConnection::new(dialling, anywhere()).map_err(words)?);
    let mut to = Connection::from(ServerConnection::new(serving).map_err(words)?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut flight = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut flight).map_err(|error| error.to_string())?;
        }
        if flight.is_empty() {
            return Err("it does not end".into());
        }
        let mut rest = flight.as_slice();
        while !rest.is_empty() && to.read_tls(&mut rest).map_err(|error| error.to_string())? > 0 {
            to.process_new_packets().map_err(words)?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

fn serving(
    callers: Arc<Callers>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    protocol: &[u8],
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<ServerConfig>, String> {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(callers)
        .with_single_cert(chain.to_vec(), key.clone_key())
        .map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn dialling(
    nodes: Arc<NodesOnly>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: Arc<CryptoProvider>,
) -> Result<ClientConfig, String> {
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        // It replaces only the check of the address, which says nothing in a cluster: the node's name does.
        .dangerous()
        .with_custom_certificate_verifier(nodes)
        .with_client_auth_cert(chain, key)
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                format!("it is not the key of the first certificate in {CERT}")
            }
            other => other.to_string(),
        })?;
    config.alpn_protocols = vec![GRPC.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}
