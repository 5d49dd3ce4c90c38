//! What other nodes accept in a node's files, and clients do not.
//!
//! The verifier of rustls looks neither at key usages nor at an authority's own certificate, and Tercet compares no addresses. OpenSSL,
//! BoringSSL, Go and Java do (RFC 5280, sections 4.2.1.3, 4.2.1.9 and 4.2.1.12; RFC 8446, section 4.4.2.2).
//!
//! Invariant: a flaw never keeps a node from starting, because the cluster can work with it. It is reported, and no reload brings one in.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::oid_registry::{OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::{SubjectPublicKeyInfo, X509Version};

use super::chain::{Link, Path, Place};
use super::name::domain_of;

/// Why some clients cannot use a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Flaw {
    /// The own key usage lacks signatures.
    #[error("its key usage lacks digitalSignature, so other TLS libraries refuse it")]
    NoSignatures,
    /// Not all gRPC libraries offer this kind of key to a server.
    #[error(
        "gRPC clients in Python, C++ and Ruby refuse a node with a key of kind {0}: use P-256, P-384 or RSA"
    )]
    KeyKind(&'static str),
    /// A certificate above the own one may sign none.
    #[error("{0} may not sign certificates (CA:TRUE, keyCertSign), so other TLS libraries refuse the chain")]
    NoIssuer(String),
    /// An authority allows fewer intermediate certificates.
    #[error("{0} allows fewer intermediate certificates (pathlen), so other TLS libraries refuse the chain")]
    TooLong(String),
    /// An authority is for other purposes.
    #[error("the extended key usage of {0} lacks serverAuth, so other TLS libraries refuse the chain")]
    NotForServers(String),
    /// The own certificate lacks a host at which clients call.
    #[error("it does not name {0}, so clients that check the node's address refuse it")]
    Host(String),
    /// None of the clients' authorities is one.
    #[error("client-ca.pem holds no authority of this cluster's clients")]
    NoClients,
}

impl Flaw {
    /// Of a node's key.
    pub(super) fn of_key(key: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
        if key.algorithm.algorithm == OID_SIG_ED25519 {
            return Some(Self::KeyKind("Ed25519"));
        }
        (curve == Some(OID_NIST_EC_P521)).then_some(Self::KeyKind("P-521"))
    }

    /// Of a node's path.
    pub(super) fn of_path(path: &Path<'_>) -> Vec<Self> {
        let own = &path.0[0].parsed;
        let mut flaws = Vec::from_iter(Self::of_key(own.public_key()));
        if own.key_usage().ok().flatten().is_some_and(|usage| !usage.value.digital_signature()) {
            flaws.push(Self::NoSignatures);
        }
        let mut below = 0;
        for link in &path.0[1..] {
            let (issuer, title) = (&link.parsed, || link.title());
            // The first version has no extensions.
            let is_ca = issuer.is_ca() || (issuer.version == X509Version::V1 && link.is_self_issued());
            if !is_ca || issuer.key_usage().ok().flatten().is_some_and(|usage| !usage.value.key_cert_sign()) {
                flaws.push(Self::NoIssuer(title()));
            }
            let limit = issuer.basic_constraints().ok().flatten();
            if limit.and_then(|limit| limit.value.path_len_constraint).is_some_and(|limit| below > limit) {
                flaws.push(Self::TooLong(title()));
            }
            if issuer.extended_key_usage().ok().flatten().is_some_and(|usage| !usage.value.server_auth) {
                flaws.push(Self::NotForServers(title()));
            }
            below += u32::from(!link.is_self_issued());
        }
        flaws
    }

    /// Of a node's certificate at one of its hosts.
    pub(super) fn of_host(own: &CertificateDer<'_>, host: &str) -> Option<Self> {
        let (own, name) = (ParsedCertificate::try_from(own).ok()?, ServerName::try_from(host).ok()?);
        verify_server_name(&own, &name).is_err().then(|| Self::Host(host.to_owned()))
    }
}

/// How the common name of the nodes' authority ends, if `tercet certs init` has made it.
pub(super) const OF_NODES: &str = "nodes";

/// The authorities that may have signed clients of this cluster: they name no other cluster, and were not made for its nodes.
pub(super) fn for_clients<'a>(authorities: &'a [CertificateDer<'static>], domain: &str) -> Vec<Link<'a>> {
    let of_nodes = format!("{domain}: {OF_NODES}");
    let may_sign = |link: &Link<'_>| {
        let mut titles = link.parsed.subject().iter_common_name();
        domain_of(&link.parsed).is_none_or(|named| named == domain)
            && !titles.any(|title| title.as_str().is_ok_and(|title| title == of_nodes))
            && (link.parsed.is_ca() || link.is_self_issued())
    };
    authorities.iter().filter_map(|der| Link::read(der, Place::Authority).ok()).filter(may_sign).collect()
}
