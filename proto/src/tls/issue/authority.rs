//! The two authorities of a cluster: one signs nodes, the other one clients.
//!
//! They are independent of each other, because each port trusts only one of them (docs/contributors/design-storage.md#certificates).
//!
//! Invariants: a certificate is for one name in the authorities' cluster, and says what it may be used for; nothing else in a request
//! counts; it never outlives its authority; it is handed out only after the nodes' verifiers have accepted it.

use std::path::Path;
use std::time::Duration;

use crate::tls::chain::{Link, Place};
use crate::tls::flaw::OF_NODES;
use crate::tls::verify::accepts;
use crate::tls::{CLIENT_CA, Flaw, NODE_CA, Name, Who, certificates_in, domain_of_authority};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::IssueError;
use super::files;
use super::signing_request::SigningRequest;

const NODE_CA_KEY: &str = "node-ca.key";
const CLIENT_CA_KEY: &str = "client-ca.key";
/// Certificates are valid from a while ago on, because clocks differ.
const BACKDATED: Duration = Duration::from_secs(86_400);

fn failed(error: &dyn std::fmt::Display) -> IssueError {
    IssueError::Failed(format!("certificates: {error}"))
}

/// The name that people see in tools. It gives nobody a right.
fn titled(title: String) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, title);
    name
}

fn serial() -> SerialNumber {
    // Positive, and of the longest length.
    let mut bytes: [u8; 16] = rand::random();
    bytes[0] = bytes[0] & 0x7f | 0x40;
    SerialNumber::from_slice(&bytes)
}

fn uri(text: String) -> Result<SanType, IssueError> {
    Ok(SanType::URI(text.try_into().map_err(|error| failed(&error))?))
}

/// The end of a span of time, or the last date that a certificate can have.
fn end(now: OffsetDateTime, valid: Duration) -> OffsetDateTime {
    now.saturating_add(valid.try_into().unwrap_or(time::Duration::MAX))
}

/// One authority.
struct Authority {
    /// Its certificate, and behind it those of authorities that it replaces.
    pem: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
    not_after: OffsetDateTime,
}

impl Authority {
    fn make(domain: &str, whom: &str, valid: Duration) -> Result<Self, IssueError> {
        let (key, now) = (KeyPair::generate().map_err(|error| failed(&error))?, OffsetDateTime::now_utc());
        let mut params = CertificateParams::default();
        params.distinguished_name = titled(format!("{domain}: {whom}"));
        params.subject_alt_names = vec![uri(format!("spiffe://{domain}"))?];
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        (params.not_before, params.not_after) = (now - BACKDATED, end(now, valid));
        params.serial_number = Some(serial());
        let pem = params.self_signed(&key).map_err(|error| failed(&error))?.pem();
        Self::of(pem, key.serialize_pem())
    }

    fn of(pem: String, key: String) -> Result<Self, IssueError> {
        let pair = KeyPair::from_pem(&key).map_err(|error| failed(&error))?;
        let issuer = Issuer::from_ca_cert_pem(&pem, pair).map_err(|error| failed(&error))?;
        let (_, not_after_s) = domain_of_authority(&pem).map_err(|error| failed(&error))?;
        let not_after = OffsetDateTime::from_unix_timestamp(not_after_s).map_err(|error| failed(&error))?;
        Ok(Self { pem, key, issuer, not_after })
    }

    fn sign(
        &self,
        name: &Name,
        hosts: Vec<SanType>,
        (key, key_der): (&impl PublicKeyData, &[u8]),
        valid: Duration,
    ) -> Result<(String, String), IssueError> {
        let now = OffsetDateTime::now_utc();
        if now >= self.not_after {
            let why = "the authority has expired: make new ones with `tercet certs init --after`";
            return Err(IssueError::Input(why.into()));
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = titled(name.who.to_string());
        params.subject_alt_names = std::iter::once(uri(name.to_string())?).chain(hosts).collect();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match name.who {
            Who::Node(_) => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Who::Service(_) | Who::Human(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial());
        params.not_before = now - BACKDATED.min(valid / 10);
        params.not_after = end(now, valid).min(self.not_after);
        let until = params.not_after.replace_nanosecond(0).map_err(|error| failed(&error))?;
        let signed = params.signed_by(key, &self.issuer).map_err(|error| failed(&error))?;
        let made = Link::read(signed.der(), Place::Own).map_err(|why| failed(&why))?;
        if made.parsed.public_key().raw != key_der {
            return Err(failed(&"the certificate would be for another key"));
        }
        let authorities = certificates_in(self.pem.as_bytes()).map_err(|why| failed(&why))?;
        accepts(name, signed.der(), &[], &authorities, now.unix_timestamp()).map_err(|why| {
            IssueError::Input(format!(
                "no certificate is made, because {why}; is the authority's key that of the first certificate in its .pem file?"
            ))
        })?;
        Ok((signed.pem(), until.format(&Rfc3339).map_err(|error| failed(&error))?))
    }
}

/// A key, and whom its certificate is to be for.
pub struct Request {
    name: Name,
    hosts: Vec<String>,
    key: KeyPair,
}

impl Request {
    /// Makes a new key.
    pub fn new(name: Name, hosts: Vec<String>) -> Result<Self, IssueError> {
        let key = KeyPair::generate().map_err(|error| failed(&error))?;
        Ok(Self { name, hosts, key })
    }

    /// Whom the certificate is to be for.
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// The private key.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    fn hosts(&self) -> Result<Vec<SanType>, IssueError> {
        let params = CertificateParams::new(self.hosts.clone()).map_err(|error| failed(&error))?;
        Ok(params.subject_alt_names)
    }

    /// The request, for an authority that is elsewhere.
    pub fn pem(&self) -> Result<String, IssueError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = titled(self.name.who.to_string());
        params.subject_alt_names =
            std::iter::once(uri(self.name.to_string())?).chain(self.hosts()?).collect();
        let request = params.serialize_request(&self.key).map_err(|error| failed(&error))?;
        request.pem().map_err(|error| failed(&error))
    }
}

/// The certificate for a request that was made elsewhere.
#[derive(Debug)]
#[non_exhaustive]
pub struct Signed {
    /// The certificate.
    pub pem: String,
    /// Whom it is for.
    pub name: Name,
    /// Its host names and addresses.
    pub hosts: Vec<String>,
    /// The end of its validity, in RFC 3339.
    pub until: String,
    /// Why some clients will refuse a node with this key.
    pub flaw: Option<Flaw>,
}

/// The authorities of one cluster.
pub struct Authorities {
    domain: String,
    nodes: Authority,
    clients: Authority,
}

impl Authorities {
    /// Makes those of a new cluster. Its name gets a random end, so that two clusters of one name do not trust each other.
    pub fn make(cluster: &str, valid: Duration) -> Result<Self, IssueError> {
        let domain = format!("{cluster}-{:08x}", rand::random::<u32>());
        let name = Name { domain: domain.clone(), who: Who::Node(1) };
        name.to_string().parse::<Name>().map_err(IssueError::Input)?;
        Self::of_domain(domain, valid)
    }

    /// Makes those that will replace the ones in `former`, for the same cluster. Until the former ones are taken out of the files, whatever
    /// is signed here comes with both, because the nodes get new certificates one after the other.
    pub fn make_after(former: &Path, valid: Duration) -> Result<Self, IssueError> {
        // Their keys are not needed: they may be lost, or stolen.
        let (nodes, clients) = (files::read(&former.join(NODE_CA))?, files::read(&former.join(CLIENT_CA))?);
        let (domain, _) = domain_of_authority(&nodes).map_err(|error| failed(&error))?;
        let mut made = Self::of_domain(domain, valid)?;
        made.nodes.pem += &nodes;
        made.clients.pem += &clients;
        Ok(made)
    }

    fn of_domain(domain: String, valid: Duration) -> Result<Self, IssueError> {
        let nodes = Authority::make(&domain, OF_NODES, valid)?;
        Ok(Self { nodes, clients: Authority::make(&domain, "clients", valid)?, domain })
    }

    /// Reads the authorities' directory.
    pub fn read(dir: &Path) -> Result<Self, IssueError> {
        let read = |pem: &str, key: &str| {
            let pem = files::read(&dir.join(pem))?;
            let (domain, _) = domain_of_authority(&pem).map_err(|error| failed(&error))?;
            Ok::<_, IssueError>((Authority::of(pem, files::read(&dir.join(key))?)?, domain))
        };
        let ((nodes, domain), (clients, other)) =
            (read(NODE_CA, NODE_CA_KEY)?, read(CLIENT_CA, CLIENT_CA_KEY)?);
        if domain != other {
            let why = format!("{}: the authorities are of two clusters, {domain} and {other}", dir.display());
            return Err(IssueError::Input(why));
        }
        Ok(Self { domain, nodes, clients })
    }

    /// Writes them into a directory that has none yet.
    pub fn write(&self, dir: &Path) -> Result<(), IssueError> {
        files::make_dir(dir)?;
        // The keys come first: they are never replaced.
        files::write_authority_key(&dir.join(NODE_CA_KEY), &self.nodes.key)?;
        files::write_authority_key(&dir.join(CLIENT_CA_KEY), &self.clients.key)?;
        files::replace(&dir.join(NODE_CA), &self.nodes.pem)?;
        files::replace(&dir.join(CLIENT_CA), &self.clients.pem)
    }

    /// The cluster's name in its certificates.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The full name of somebody in this cluster.
    pub fn name_of(&self, who: Who) -> Name {
        Name { domain: self.domain.clone(), who }
    }

    pub(super) fn nodes_pem(&self) -> &str {
        &self.nodes.pem
    }

    pub(super) fn clients_pem(&self) -> &str {
        &self.clients.pem
    }

    fn of(&self, who: &Who) -> &Authority {
        if matches!(who, Who::Node(_)) { &self.nodes } else { &self.clients }
    }

    /// Signs; returns the certificate, and until when it is valid.
    pub(super) fn sign(&self, request: &Request, valid: Duration) -> Result<(String, String), IssueError> {
        let key = (&request.key, &request.key.subject_public_key_info()[..]);
        self.of(&request.name.who).sign(&request.name, request.hosts()?, key, valid)
    }

    /// Signs a request that was made elsewhere; returns also whom it is for, and until when.
    pub fn sign_request(
        &self,
        pem: &str,
        valid: impl Fn(&Who) -> Duration,
    ) -> Result<(String, Name, String), IssueError> {
        self.sign_file(pem.as_bytes(), valid).map(|signed| (signed.pem, signed.name, signed.until))
    }

    /// Signs the request in a file, in PEM or DER.
    pub fn sign_file(&self, file: &[u8], valid: impl Fn(&Who) -> Duration) -> Result<Signed, IssueError> {
        let wrong = |why: String| IssueError::Input(format!("the request: {why}"));
        let SigningRequest { name, hosts, names, key, key_der, flaw } =
            SigningRequest::read(file, &self.domain).map_err(wrong)?;
        if name.domain != self.domain {
            return Err(wrong(format!("it is for {name}, and these are the authorities of {}", self.domain)));
        }
        let (pem, until) = self.of(&name.who).sign(&name, names, (&key, &key_der), valid(&name.who))?;
        Ok(Signed { pem, name, hosts, until, flaw })
    }
}
