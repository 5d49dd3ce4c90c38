//! What operators have to know of a node's certificate.

use std::time::Duration;

use tercet_proto::tls::{Loaded, now_s};
use tercet_proto::v1;

use crate::node::Node;

/// A certificate should be replaced this long before it expires, or for a short one after two thirds of its life.
const RENEW: Duration = Duration::from_secs(30 * 86_400);

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// How long a certificate is still valid, if it should have been replaced by now.
fn is_late(loaded: &Loaded, now_s: i64) -> Option<i64> {
    let life_s = loaded.subject.not_after_s - loaded.subject.not_before_s;
    let left_s = loaded.subject.not_after_s - now_s;
    let renew_s = i64::try_from(RENEW.as_secs()).unwrap_or(i64::MAX).min(life_s / 3);
    (left_s < renew_s).then_some(left_s)
}

/// The node's certificate, and what is wrong with it. None: the node speaks without TLS.
pub(super) fn describe(node: &Node) -> (Option<v1::Certificate>, Vec<String>) {
    let Some(certs) = node.identity.certs() else {
        let why = "it speaks without TLS, to everybody ([security] insecure = true)";
        return (None, node.topology.security.insecure.then(|| why.into()).into_iter().collect());
    };
    let (loaded, fault) = (certs.current(), certs.fault());
    let late = is_late(&loaded, now_s()).map(|left_s| match left_s {
        ..=0 => "its certificate has expired: nobody connects to it any more".into(),
        1..172_800 => format!("its certificate expires in {} h", left_s / 3_600),
        _ => format!("its certificate expires in {} days", left_s / 86_400),
    });
    let unused = fault.as_ref().map(|fault| format!("its new certificates are not used: {fault}"));
    let certificate = v1::Certificate {
        name: loaded.subject.name.to_string(),
        serial: loaded.subject.serial.clone(),
        expires_at_s: loaded.subject.not_after_s,
        authorities: loaded.authorities.iter().map(|authority| hex(authority)).collect(),
        issuer: loaded.issuer.map(|issuer| hex(&issuer)).unwrap_or_default(),
        fault: fault.map(|fault| fault.to_string()).unwrap_or_default(),
    };
    (Some(certificate), late.into_iter().chain(unused).collect())
}
