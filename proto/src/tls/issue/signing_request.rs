//! Reads a request for a certificate (PKCS #10), as openssl, keytool and their like write it.
//!
//! Invariants: a request counts only if its own key has signed it; the kind of the key is read from the key, never from the signature's
//! digest; of its extensions only the names count.

use std::net::IpAddr;

use rcgen::{SanType, SubjectPublicKeyInfo};
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509CertificationRequest};
use x509_parser::public_key::PublicKey;

use crate::tls::sign::is_signed_with;
use crate::tls::{Flaw, Name, Who};

const KEYS: &str = "use P-256, P-384, P-521, Ed25519, or RSA with 2048 to 8192 bits";
/// The first byte of a point on a curve that has both coordinates.
const UNCOMPRESSED: u8 = 4;

/// What a request asks for.
pub(super) struct SigningRequest {
    pub(super) name: Name,
    pub(super) hosts: Vec<String>,
    pub(super) names: Vec<SanType>,
    pub(super) key: SubjectPublicKeyInfo,
    /// The key as the request has it.
    pub(super) key_der: Vec<u8>,
    pub(super) flaw: Option<Flaw>,
}

/// The only request in a file: DER, or PEM among other text.
fn der_in(file: &[u8]) -> Result<Vec<u8>, String> {
    if X509CertificationRequest::from_der(file).is_ok_and(|(rest, _)| rest.is_empty()) {
        return Ok(file.to_vec());
    }
    let text = String::from_utf8_lossy(file).replace("NEW CERTIFICATE REQUEST", "CERTIFICATE REQUEST");
    let lines: Vec<&str> = text.trim_start_matches('\u{feff}').lines().map(str::trim).collect();
    let found: Result<Vec<_>, _> =
        CertificateSigningRequestDer::pem_slice_iter(lines.join("\n").as_bytes()).collect();
    match found.map_err(|_| "its PEM text is damaged or cut short")?.as_slice() {
        [only] => Ok(only.to_vec()),
        [] => Err("it is neither DER nor text with a line -----BEGIN CERTIFICATE REQUEST-----".into()),
        several => Err(format!("the file holds {} requests: sign one at a time", several.len())),
    }
}

/// The request's key, if it has signed the request and handshakes can use it.
fn key_of(request: &X509CertificationRequest<'_>) -> Result<SubjectPublicKeyInfo, String> {
    let info = &request.certification_request_info;
    let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
        .map_err(|_| format!("its kind of key is not supported: {KEYS}"))?;
    match info.subject_pki.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
            if !(2_048..=8_192).contains(&bits) {
                return Err(format!("its RSA key has {bits} bits: {KEYS}"));
            }
        }
        Ok(PublicKey::EC(point)) if point.data().first() != Some(&UNCOMPRESSED) => {
            return Err("its key is a compressed point, which TLS 1.3 does not allow".into());
        }
        _ => {}
    }
    if !is_signed_with(&info.subject_pki, info.raw, &request.signature_value.data) {
        return Err(
            "its signature does not fit: it was changed, or not signed with SHA-256, SHA-384 or SHA-512 and the usual padding".into(),
        );
    }
    Ok(key)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

impl SigningRequest {
    /// Reads a file. `domain` is only for advice.
    ///
    /// # Errors
    /// What is wrong with the request.
    pub(super) fn read(file: &[u8], domain: &str) -> Result<Self, String> {
        let der = der_in(file)?;
        let (_, request) = X509CertificationRequest::from_der(&der)
            .map_err(|error| format!("it cannot be read as PKCS #10: {error}"))?;
        let key = key_of(&request)?;
        let asked =
            request.requested_extensions().into_iter().flatten().flat_map(|extension| match extension {
                ParsedExtension::SubjectAlternativeName(names) => names.general_names.as_slice(),
                _ => &[],
            });
        let (mut uris, mut hosts, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for name in asked {
            let unfit =
                || format!("it has the name {name}; only one URI, host names and IP addresses are signed");
            match name {
                GeneralName::URI(uri) => uris.push(*uri),
                GeneralName::DNSName(host) if host.bytes().all(|byte| byte.is_ascii_graphic()) => {
                    names.push(SanType::DnsName((*host).try_into().map_err(|_| unfit())?));
                    hosts.push((*host).to_owned());
                }
                GeneralName::IPAddress(bytes) => {
                    let address = address(bytes).ok_or_else(unfit)?;
                    names.push(SanType::IpAddress(address));
                    hosts.push(address.to_string());
                }
                _ => return Err(unfit().escape_debug().to_string()),
            }
        }
        let [uri] = uris.as_slice() else {
            let example = format!("spiffe://{domain}/svc/NAME");
            return Err(format!(
                "it does not have exactly one URI name (openssl: -addext subjectAltName=URI:{example}; keytool: -ext san=uri:{example})"
            ));
        };
        let (name, own): (Name, _) = (uri.parse()?, &request.certification_request_info.subject_pki);
        let flaw = Flaw::of_key(own).filter(|_| matches!(name.who, Who::Node(_)));
        Ok(Self { name, hosts, names, key, key_der: own.raw.to_vec(), flaw })
    }
}
