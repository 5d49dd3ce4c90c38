//! Signatures of people under texts, by the keys of their certificates.
//!
//! Invariant: a signature counts only together with a certificate that the client port would accept now.

use std::path::Path;

use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use tercet_base::input;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use super::files::{CERT, KEY, Loaded, Port, TlsError};
use super::name::{Subject, Who, certificates_in};
use super::verify::in_words;

/// The kinds of keys that sign, with the hash of each. `openssl dgst -sha256 -sign` makes signatures that count, too.
const SCHEMES: [SignatureScheme; 5] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PKCS1_SHA256,
];

fn read(dir: &Path, file: &str) -> Result<Vec<u8>, TlsError> {
    input::read(&dir.join(file), input::SMALL)
        .map_err(|error| TlsError { file: dir.join(file), why: error.to_string() })
}

/// The certificate in a directory, then the intermediate ones.
///
/// # Errors
/// The file cannot be read.
pub fn certificates_of(dir: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates_in(&read(dir, CERT)?).map_err(|why| TlsError { file: dir.join(CERT), why })
}

/// Signs a text with the key in a directory.
///
/// # Errors
/// The key cannot be read, or is of a kind that does not sign.
pub fn sign(dir: &Path, text: &[u8]) -> Result<Vec<u8>, TlsError> {
    let fault = |why: String| TlsError { file: dir.join(KEY), why };
    let key = PrivateKeyDer::from_pem_slice(&read(dir, KEY)?).map_err(|error| fault(error.to_string()))?;
    let key = aws_lc_rs::sign::any_supported_type(&key).map_err(|error| fault(error.to_string()))?;
    let signer = key.choose_scheme(&SCHEMES).ok_or_else(|| fault("keys of this kind do not sign".into()))?;
    signer.sign(text).map_err(|error| fault(error.to_string()))
}

/// Whether the key of a certificate has signed a text.
#[must_use]
pub fn is_signed_by(certificate: &[u8], text: &[u8], signature: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    is_signed_with(certificate.public_key(), text, signature)
}

pub(super) fn is_signed_with(key: &SubjectPublicKeyInfo<'_>, text: &[u8], signature: &[u8]) -> bool {
    let key = key.subject_public_key.data.as_ref();
    // An algorithm refuses the keys of another one.
    let known = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    known.iter().any(|algorithm| algorithm.verify_signature(key, text, signature).is_ok())
}

impl Loaded {
    /// Who has signed a text. `certificates` begins with the signer's.
    ///
    /// # Errors
    /// The signature is not the certificate's, or this node does not accept the certificate of a client.
    pub fn signer_of(&self, certificates: &[Vec<u8>], text: &[u8], signature: &[u8]) -> Result<Who, String> {
        let (first, rest) = certificates.split_first().ok_or("a signature has no certificate")?;
        let Subject { name, .. } = Subject::of(first)?;
        let others: Vec<CertificateDer<'_>> = rest.iter().map(|der| der.as_slice().into()).collect();
        let clients = self.callers(Port::Client).ok_or("this process is no node")?;
        clients.verify_client_cert(&first.as_slice().into(), &others, UnixTime::now()).map_err(|error| {
            format!("the certificate of {} is not accepted: {}", name.who, in_words(&error))
        })?;
        if is_signed_by(first, text, signature) {
            Ok(name.who)
        } else {
            Err(format!("the signature of {} does not belong to this text", name.who))
        }
    }
}
