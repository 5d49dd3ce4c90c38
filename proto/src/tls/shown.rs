//! What the other side of a connection has shown to prove who it is, so that it can be judged again.
//!
//! Invariant: only the authorities count anew. When a certificate expires, its connection ends at a time of its own.

use std::collections::BTreeSet;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;

use super::chain::{Link, Place};
use super::files::{Certs, Loaded, Port};
use super::name::Subject;
use super::verify::{anywhere, unix_time};

/// So many expiring certificates of a chain are looked into. The other side chooses how many it shows.
const PROBES_MAX: usize = 4;

/// The certificates of the other side of a connection, which were accepted when it was opened.
#[derive(Debug)]
pub struct Shown {
    /// What its own certificate says. It is valid no longer than the intermediate ones that it needs.
    pub subject: Subject,
    /// Its own one first.
    certificates: Vec<CertificateDer<'static>>,
    /// The port that it has called. None: this process has called it.
    port: Option<Port>,
    at: UnixTime,
    /// See [`Loaded::trust`].
    trust: [u8; 32],
}

impl Shown {
    /// Notes what `loaded` has just accepted.
    ///
    /// # Errors
    /// There is no certificate, or it has no name.
    pub(super) fn new(
        loaded: &Loaded,
        port: Option<Port>,
        certificates: Option<&[CertificateDer<'_>]>,
    ) -> Result<Self, String> {
        let certificates = certificates.unwrap_or_default();
        let own = certificates.first().ok_or("the other side has no certificate")?;
        let mut shown = Self {
            subject: Subject::of(own)?,
            certificates: certificates.iter().map(|one| one.clone().into_owned()).collect(),
            port,
            at: UnixTime::now(),
            trust: loaded.trust,
        };
        shown.subject.not_after_s = shown.end_s(loaded);
        Ok(shown)
    }

    /// The last second at which it would be accepted.
    fn end_s(&self, loaded: &Loaded) -> i64 {
        let others =
            self.certificates[1..].iter().filter_map(|der| Link::read(der, Place::Intermediate).ok());
        let is_ahead = |end_s: &i64| unix_time(*end_s) >= self.at && *end_s < self.subject.not_after_s;
        let ends: BTreeSet<i64> = others.map(|link| link.not_after_s()).filter(is_ahead).collect();
        let is_last = |(probes, end_s): &(usize, i64)| {
            *probes >= PROBES_MAX || !self.is_accepted_at(loaded, unix_time(end_s + 1))
        };
        ends.into_iter().enumerate().find(is_last).map_or(self.subject.not_after_s, |(_, end_s)| end_s)
    }

    /// Whether it would have been accepted with the authorities that are trusted now.
    fn is_accepted_by(&self, now: &Loaded) -> bool {
        now.trust == self.trust || self.is_accepted_at(now, self.at)
    }

    fn is_accepted_at(&self, by: &Loaded, at: UnixTime) -> bool {
        let Some((own, others)) = self.certificates.split_first() else { return false };
        match self.port {
            Some(port) => {
                by.callers(port).is_some_and(|callers| callers.verify_client_cert(own, others, at).is_ok())
            }
            None => by.nodes.verify_server_cert(own, others, &anywhere(), &[], at).is_ok(),
        }
    }
}

impl Certs {
    /// Completes when this process no longer trusts the authority behind what the other side has shown.
    pub async fn distrust(&self, shown: &Shown) {
        let mut current = self.current.subscribe();
        // The sender lives as long as these certificates.
        drop(current.wait_for(|now| !shown.is_accepted_by(now)).await);
    }
}
