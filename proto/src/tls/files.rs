//! The files with a process' certificates, which may be replaced while it runs.
//!
//! Invariants: new files are used only if they fit together, are valid now, and are for the same process; until then the former
//! certificates stay in use, and the reason is kept; a private key that everybody can read is refused; only who asks for a look at the
//! files waits for them.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::sync::watch;

use super::name::{Subject, Who, certificates_in};
use super::verify::{Callers, Kind, NodesOnly};
use crate::canonical::{Sha256, sha256};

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
}

impl Loaded {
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
        Ok(Arc::new(Self { dir: dir.to_owned(), current, reloading, seen: Mutex::new(seen) }))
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
        let own = &self.current().subject.name;
        let loaded = files.load(&self.dir).and_then(|loaded| {
            let name = &loaded.subject.name;
            if name == own {
                Ok(loaded)
            } else {
                Err(files.fault(&self.dir, CERT, format!("it is for {name}, and this is {own}")))
            }
        });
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

/// The present time in seconds since 1970.
#[must_use]
pub fn now_s() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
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
        let read = |file: &str| std::fs::read(dir.join(file)).map_err(|error| fault(file, error));
        let mode = std::fs::metadata(dir.join(KEY)).map_err(|error| fault(KEY, error))?.permissions().mode();
        if mode & 0o007 != 0 {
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

    fn fault(&self, dir: &Path, file: &str, why: impl Into<String>) -> TlsError {
        TlsError { file: dir.join(file), why: why.into() }
    }

    fn load(&self, dir: &Path) -> Result<Loaded, TlsError> {
        let fault = |file: &str, why: String| self.fault(dir, file, why);
        let provider = Arc::new(aws_lc_rs::default_provider());
        let chain = certificates_in(&self.cert).map_err(|why| fault(CERT, why))?;
        let subject = Subject::of(&chain[0]).map_err(|why| fault(CERT, why))?;
        ensure_valid(&subject).map_err(|why| fault(CERT, why))?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|error| fault(KEY, error.to_string()))?;
        let nodes = authorities(&self.node_ca).map_err(|why| fault(NODE_CA, why))?;
        let mut known = hashes(&self.node_ca);
        let domain = &subject.name.domain;
        let (mut issuer, mut judges) = (None, None);
        let serving = if matches!(subject.name.who, Who::Node(_)) {
            issuer = Some(issuer_of(&chain, &self.node_ca, &provider).map_err(|why| fault(CERT, why))?);
            let bytes = self.client_ca.as_ref().ok_or_else(|| fault(CLIENT_CA, "a node needs it".into()))?;
            let clients = authorities(bytes).map_err(|why| fault(CLIENT_CA, why))?;
            known.extend(hashes(bytes));
            let callers = |authorities, kind| Callers::new(authorities, domain, kind, provider.clone());
            let peers = callers(nodes.clone(), Kind::Nodes).map_err(|why| fault(NODE_CA, why))?;
            let clients = callers(clients, Kind::Clients).map_err(|why| fault(CLIENT_CA, why))?;
            let [peers, clients] = judges.insert([Arc::new(peers), Arc::new(clients)]);
            let serve = |callers: &Arc<Callers>, protocol| {
                serving(callers.clone(), &chain, &key, protocol, &provider).map_err(|why| fault(KEY, why))
            };
            Some([serve(peers, GRPC)?, serve(clients, GRPC)?, serve(clients, HTTP1)?])
        } else {
            None
        };
        let nodes = NodesOnly { authorities: nodes, domain: domain.clone(), provider: provider.clone() };
        let nodes = Arc::new(nodes);
        let dialling = dialling(nodes.clone(), chain, key, provider).map_err(|why| fault(KEY, why))?;
        let mut scraping = dialling.clone();
        scraping.alpn_protocols = vec![HTTP1.to_vec()];
        let (dialling, scraping) = (Arc::new(dialling), Arc::new(scraping));
        let trust = digest([Some(&self.node_ca), self.client_ca.as_ref()]);
        let (authorities, callers) = (known, judges);
        Ok(Loaded { subject, authorities, issuer, dialling, scraping, serving, callers, nodes, trust })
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

fn hashes(pem: &[u8]) -> Vec<[u8; 32]> {
    certificates_in(pem).unwrap_or_default().iter().map(|authority| sha256(authority)).collect()
}

fn authorities(pem: &[u8]) -> Result<RootCertStore, String> {
    let mut store = RootCertStore::empty();
    for certificate in certificates_in(pem)? {
        store.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(store)
}

fn ensure_valid(subject: &Subject) -> Result<(), String> {
    let Subject { name, not_before_s, not_after_s, .. } = subject;
    let ago = |seconds: i64| match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    };
    let now = now_s();
    if now >= *not_after_s {
        let since = ago(now - not_after_s);
        return Err(format!(
            "the certificate of {name} expired {since} ago: make a new one with `tercet certs`"
        ));
    }
    if now < *not_before_s {
        let until = ago(not_before_s - now);
        return Err(format!(
            "the certificate of {name} is valid only in {until}: check this machine's clock"
        ));
    }
    Ok(())
}

/// The authority that has signed a node's certificate. The other nodes will accept it only if they trust that one.
fn issuer_of(
    chain: &[CertificateDer<'static>],
    authorities: &[u8],
    provider: &CryptoProvider,
) -> Result<[u8; 32], String> {
    let own = ParsedCertificate::try_from(&chain[0]).map_err(|error| error.to_string())?;
    let (algorithms, now) = (provider.signature_verification_algorithms.all, UnixTime::now());
    let mut why = String::new();
    for authority in certificates_in(authorities)? {
        let hash = sha256(&authority);
        let mut alone = RootCertStore::empty();
        alone.add(authority).map_err(|error| error.to_string())?;
        match verify_server_cert_signed_by_trust_anchor(&own, &alone, &chain[1..], now, algorithms) {
            Ok(()) => return Ok(hash),
            Err(error) => why = error.to_string(),
        }
    }
    Err(format!("none of the authorities in {NODE_CA} has signed it: {why}"))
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
        .map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![GRPC.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}
