//! Certificates as an issuer other than `tercet certs` makes them, for the trust domain `t`.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use tercet_proto::tls::{CERT, CLIENT_CA, KEY, NODE_CA, now_s};
use time::OffsetDateTime;

pub(super) const DAY_S: i64 = 86_400;

/// So many seconds from now.
pub(super) fn after(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(now_s() + seconds).expect("a time")
}

fn named(title: &str, uri: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, title);
    params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ASCII"))];
    params.not_before = after(-DAY_S);
    params
}

/// An authority for 1,000 days.
pub(super) fn authority(title: &str) -> CertificateParams {
    let mut params = named(title, "spiffe://t");
    (params.is_ca, params.not_after) = (IsCa::Ca(BasicConstraints::Unconstrained), after(1_000 * DAY_S));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// A certificate for 90 days at 127.0.0.1, for both sides of a handshake.
pub(super) fn holder(who: &str) -> CertificateParams {
    let mut params = named(who, &format!("spiffe://{who}"));
    params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
    params.not_after = after(90 * DAY_S);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params
}

pub(super) fn key() -> KeyPair {
    KeyPair::generate().expect("a key")
}

/// A certificate and its key.
pub(super) struct Made {
    pub(super) pem: String,
    pub(super) key: KeyPair,
    params: CertificateParams,
}

impl Made {
    pub(super) fn root(params: CertificateParams) -> Self {
        let key = key();
        Self { pem: params.self_signed(&key).expect("signed").pem(), key, params }
    }

    pub(super) fn signs(&self, params: CertificateParams) -> Self {
        self.signs_key(params, key())
    }

    pub(super) fn signs_key(&self, params: CertificateParams, key: KeyPair) -> Self {
        let signed = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key));
        Self { pem: signed.expect("signed").pem(), key, params }
    }

    pub(super) fn same_key(&self) -> KeyPair {
        KeyPair::from_pem(&self.key.serialize_pem()).expect("a key")
    }
}

fn pems(certificates: &[&Made]) -> String {
    certificates.iter().map(|made| made.pem.as_str()).collect()
}

/// Writes a process' directory. The first of `chain` has the key; `trusted` are the authorities of nodes and of clients.
pub(super) fn write(dir: &Path, chain: &[&Made], trusted: &[&Made]) {
    std::fs::create_dir_all(dir).expect("a directory");
    let key = chain[0].key.serialize_pem();
    for (file, text) in
        [(CERT, pems(chain)), (KEY, key), (NODE_CA, pems(trusted)), (CLIENT_CA, pems(trusted))]
    {
        std::fs::write(dir.join(file), text).expect("written");
    }
    std::fs::set_permissions(dir.join(KEY), std::fs::Permissions::from_mode(0o600)).expect("a mode");
}
