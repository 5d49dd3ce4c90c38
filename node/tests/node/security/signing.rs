//! Requests of openssl 3.0 and of Java 17's keytool are signed rightly, or refused with the reason. Their files are in `requests`.

use std::path::Path;
use std::time::Duration;

use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519};
use tercet_proto::tls::issue::{Authorities, Signed, write_node};
use tercet_proto::tls::{Who, certificates_in, certificates_of, is_signed_by, sign};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509CertificationRequest};

use super::pki::{Made, after, authority, holder, key, write};
use super::{DAY, three_nodes};

fn request(name: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/node/security/requests").join(name))
        .expect(name)
}

fn authorities_of(pem: &str, key: &KeyPair) -> Authorities {
    let dir = tempfile::tempdir().expect("a directory");
    for whose in ["node", "client"] {
        std::fs::write(dir.path().join(format!("{whose}-ca.pem")), pem).expect("written");
        std::fs::write(dir.path().join(format!("{whose}-ca.key")), key.serialize_pem()).expect("written");
    }
    Authorities::read(dir.path()).expect("authorities")
}

fn signed(file: &[u8]) -> Result<Signed, String> {
    let root = Made::root(authority("root"));
    authorities_of(&root.pem, &root.key).sign_file(file, |_| DAY).map_err(|error| error.to_string())
}

#[test]
fn a_certificate_has_the_key_and_the_names_of_its_request_and_nothing_else() {
    for (name, is_flawed) in [
        ("openssl-rsa.pem", false),
        ("openssl-p256.der", false),
        ("openssl-p256-sha512.pem", false),
        ("openssl-p384.pem", false),
        ("openssl-p521.pem", true),
        ("openssl-ed25519.pem", true),
        ("openssl-text-ca.pem", false),
        ("keytool-rsa.pem", false),
        ("keytool-ec.pem", false),
    ] {
        let file = request(name);
        let made = signed(&file).expect(name);
        assert_eq!((made.name.who, made.flaw.is_some()), (Who::Node(1), is_flawed), "{name}");
        assert_eq!(made.hosts, ["a1.example", "127.0.0.1", "::1"], "{name}");
        let der = if name.ends_with(".der") { file } else { parse_x509_pem(&file).expect(name).1.contents };
        let asked = X509CertificationRequest::from_der(&der).expect(name).1.certification_request_info;
        let chain = certificates_in(made.pem.as_bytes()).expect(name);
        let (_, certificate) = X509Certificate::from_der(&chain[0]).expect(name);
        assert_eq!(certificate.public_key().raw, asked.subject_pki.raw, "{name}");
        let names = certificate.subject_alternative_name().ok().flatten().expect(name);
        assert_eq!((names.value.general_names.len(), certificate.is_ca()), (4, false), "{name}");
    }
}

#[test]
fn a_request_may_have_come_by_mail() {
    let text = String::from_utf8(request("openssl-p384.pem")).expect("text");
    for file in [
        text.replace('\n', "\r\n"),
        text.replace('\n', "\n  "),
        format!("\u{feff}{}", text.trim_end()),
        format!("{}Please sign:\n{text}\nThank you", key().serialize_pem()),
    ] {
        signed(file.as_bytes()).expect(&file);
    }
}

#[test]
fn a_request_that_cannot_be_signed_is_refused_with_the_reason() {
    let mut changed = request("openssl-p256.der");
    let at = changed.windows(6).position(|bytes| bytes == b"node/1").expect("its name");
    changed[at + 5] = b'2';
    for (file, said) in [
        (changed, "its signature does not fit"),
        (request("sha1.pem"), "not signed with SHA-256"),
        (request("rsa-1024.pem"), "has 1024 bits"),
        (request("secp256k1.pem"), "kind of key is not supported"),
        (request("compressed.pem"), "compressed point"),
        (request("no-name.pem"), "-addext subjectAltName=URI:spiffe://t/"),
        (request("two-names.pem"), "exactly one URI"),
        (request("email.pem"), "a@bank.example"),
        (request("openssl-rsa.pem").repeat(2), "2 requests"),
        (request("openssl-rsa.pem")[..200].to_vec(), "cut short"),
        (request("openssl-p256.der")[..200].to_vec(), "neither DER nor text"),
    ] {
        let why = signed(&file).expect_err(said);
        assert!(why.contains(said), "{said}: {why}");
    }
}

#[test]
fn nothing_is_written_that_no_node_would_accept() {
    let (above, node) = (tempfile::tempdir().expect("a directory"), &three_nodes().nodes[0]);
    let (dir, root) = (above.path().join("a1"), Made::root(authority("root")));
    let mut expired = authority("root");
    expired.not_after = after(-600);
    let expired = Made::root(expired);
    for (unfit, said) in [
        (authorities_of(&root.pem, &key()), "the authority's key"),
        (authorities_of(&expired.pem, &expired.key), "the authority has expired"),
    ] {
        let why = write_node(&unfit, &dir, node, DAY).err().expect(said).to_string();
        assert!(why.contains(said) && !dir.exists(), "{why}");
        assert!(unfit.sign_file(&request("openssl-rsa.pem"), |_| DAY).is_err());
    }
    write_node(&authorities_of(&root.pem, &root.key), &dir, node, Duration::MAX)
        .expect("as long as its authority");
}

#[test]
fn every_key_that_gets_a_certificate_can_approve() {
    let (dir, root) = (tempfile::tempdir().expect("a directory"), Made::root(authority("root")));
    for kind in [&PKCS_ECDSA_P384_SHA384, &PKCS_ECDSA_P521_SHA512, &PKCS_ED25519] {
        let own = root.signs_key(holder("t/human/a"), KeyPair::generate_for(kind).expect("a key"));
        write(dir.path(), &[&own], &[&root]);
        let (signature, chain) =
            (sign(dir.path(), b"text").expect("signed"), certificates_of(dir.path()).expect("read"));
        assert!(
            is_signed_by(&chain[0], b"text", &signature) && !is_signed_by(&chain[0], b"other", &signature)
        );
    }
}
