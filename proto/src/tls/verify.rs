//! Whom each side of a connection accepts.
//!
//! Invariant: the chain is verified first, by rustls, and then the name.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::name::{Name, Subject, Who};

/// Which processes a port is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Nodes,
    Clients,
}

impl Kind {
    fn includes(self, who: &Who) -> bool {
        matches!(who, Who::Node(_)) == (self == Self::Nodes)
    }
}

fn refused() -> Error {
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

/// Checks that a certificate names a process of this kind in this domain.
fn judge(certificate: &CertificateDer<'_>, domain: &str, kind: Kind) -> Result<Name, Error> {
    let Subject { name, .. } = Subject::of(certificate).map_err(|_| refused())?;
    if name.domain == domain && kind.includes(&name.who) { Ok(name) } else { Err(refused()) }
}

/// Certificates are checked by their names, and the address is not sent.
pub(super) fn anywhere() -> ServerName<'static> {
    ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into())
}

pub(super) fn unix_time(at_s: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(at_s).unwrap_or(0)))
}

pub(super) fn store_of(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, String> {
    let mut store = RootCertStore::empty();
    for authority in authorities {
        store.add(authority.clone()).map_err(|error| error.to_string())?;
    }
    Ok(store)
}

/// Asks the verifiers whether the holder of a certificate is let in at this time: a client as a caller, a node also as a server.
///
/// # Errors
/// Who refuses it, and why.
pub(super) fn accepts(
    holder: &Name,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'static>],
    at_s: i64,
) -> Result<(), String> {
    let (authorities, provider) = (store_of(authorities)?, Arc::new(aws_lc_rs::default_provider()));
    let (kind, at) =
        (if Kind::Nodes.includes(&holder.who) { Kind::Nodes } else { Kind::Clients }, unix_time(at_s));
    let callers = Callers::new(authorities.clone(), &holder.domain, kind, provider.clone())?;
    if kind == Kind::Nodes {
        NodesOnly { authorities, domain: holder.domain.clone(), provider }
            .verify_server_cert(certificate, intermediates, &anywhere(), &[], at)
            .map_err(|error| format!("whoever calls this node would refuse it: {}", in_words(&error)))?;
    }
    let called = callers.verify_client_cert(certificate, intermediates, at);
    called.map(drop).map_err(|error| format!("the nodes that it calls would refuse it: {}", in_words(&error)))
}

/// Why a verifier has refused a certificate.
pub(super) fn in_words(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "none of the trusted authorities has signed it".into()
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "it is for another cluster, or for another kind of process".into()
        }
        Error::InvalidCertificate(CertificateError::Other(why)) => format!("its chain breaks a rule: {why}"),
        Error::InvalidCertificate(why) => why.to_string(),
        other => other.to_string(),
    }
}

/// Accepts the nodes of one cluster, at whatever address they answer.
#[derive(Debug)]
pub(super) struct NodesOnly {
    pub(super) authorities: RootCertStore,
    pub(super) domain: String,
    pub(super) provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for NodesOnly {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.authorities,
            intermediates,
            now,
            algorithms,
        )?;
        judge(certificate, &self.domain, Kind::Nodes)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(refused())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts the callers of a port.
#[derive(Debug)]
pub(super) struct Callers {
    chain: Arc<dyn ClientCertVerifier>,
    domain: String,
    kind: Kind,
}

impl Callers {
    pub(super) fn new(
        authorities: RootCertStore,
        domain: &str,
        kind: Kind,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let chain = WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider);
        let chain = chain.build().map_err(|error| error.to_string())?;
        Ok(Self { chain, domain: domain.to_owned(), kind })
    }
}

impl ClientCertVerifier for Callers {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chain.verify_client_cert(certificate, intermediates, now)?;
        judge(certificate, &self.domain, self.kind)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
