//! The way from a process' own certificate up to an authority, and until when it holds.
//!
//! Invariants: a node's path is one that the verifiers of the handshakes accept, both for a server and for a caller; it holds only while
//! every certificate on it is valid, the authority's included, which other TLS libraries demand; certificates that are not on it count for
//! nothing.

use std::cmp::Reverse;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::name::Subject;
use super::verify::accepts;

/// Certificates of one name can be put together in very many ways. So many are tried.
const STEPS_MAX: usize = 1_000;

/// Where a certificate stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// First in `cert.pem`.
    Own,
    /// Further down in that file.
    Intermediate,
    /// In a file with authorities.
    Authority,
}

/// One certificate.
pub(super) struct Link<'a> {
    pub(super) der: &'a CertificateDer<'static>,
    pub(super) parsed: X509Certificate<'a>,
    pub(super) place: Place,
}

impl<'a> Link<'a> {
    pub(super) fn read(der: &'a CertificateDer<'static>, place: Place) -> Result<Self, String> {
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|error| format!("not a certificate: {error}"))?;
        Ok(Self { der, parsed, place })
    }

    /// What messages call it.
    pub(super) fn title(&self) -> String {
        match self.place {
            Place::Own => "the certificate".into(),
            Place::Intermediate => format!("the intermediate certificate \"{}\"", self.parsed.subject()),
            Place::Authority => format!("the authority \"{}\"", self.parsed.subject()),
        }
    }

    pub(super) fn not_before_s(&self) -> i64 {
        self.parsed.validity().not_before.timestamp()
    }

    pub(super) fn not_after_s(&self) -> i64 {
        self.parsed.validity().not_after.timestamp()
    }

    pub(super) fn is_valid_at(&self, at_s: i64) -> bool {
        (self.not_before_s()..self.not_after_s()).contains(&at_s)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.names_as_issuer(self)
    }

    fn names_as_issuer(&self, other: &Self) -> bool {
        self.parsed.issuer().as_raw() == other.parsed.subject().as_raw()
    }

    /// Whether a path may go on from here to `next`. Above an authority there are only authorities, and nothing is above a root.
    fn leads_to(&self, next: &Self) -> bool {
        let may =
            self.place != Place::Authority || (next.place == Place::Authority && !self.is_self_issued());
        may && self.names_as_issuer(next)
    }

    pub(super) fn expiry(&self) -> Expiry {
        Expiry { what: self.title(), not_before_s: self.not_before_s(), not_after_s: self.not_after_s() }
    }
}

/// The certificate of a chain that expires first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// Which one it is, for messages: `the certificate`, `the intermediate certificate "CN=..."` or `the authority "CN=..."`.
    pub what: String,
    /// Valid from this time on, in seconds since 1970.
    pub not_before_s: i64,
    /// Valid until this time, in seconds since 1970.
    pub not_after_s: i64,
}

/// The certificates of `cert.pem`, then the authorities.
pub(super) fn links<'a>(
    chain: &'a [CertificateDer<'static>],
    authorities: &'a [CertificateDer<'static>],
) -> Result<Vec<Link<'a>>, String> {
    let places = std::iter::once(Place::Own).chain(std::iter::repeat(Place::Intermediate));
    let own = chain.iter().zip(places).map(|(der, place)| Link::read(der, place));
    own.chain(authorities.iter().map(|der| Link::read(der, Place::Authority))).collect()
}

/// Certificates of which each names the next as its issuer. The own one is first.
#[derive(Clone)]
pub(super) struct Path<'a>(pub(super) Vec<&'a Link<'a>>);

impl<'a> Path<'a> {
    /// All that cannot be made longer.
    fn all(links: &'a [Link<'a>]) -> Vec<Self> {
        let mut open: Vec<Vec<&Link<'_>>> = links.first().map(|own| vec![own]).into_iter().collect();
        let mut found = Vec::new();
        for _ in 0..STEPS_MAX {
            let Some(path) = open.pop() else { break };
            let is_next = |next: &&Link<'_>| {
                path.last().is_some_and(|last| last.leads_to(next))
                    && !path.iter().any(|link| std::ptr::eq(*link, *next))
            };
            let before = open.len();
            open.extend(links.iter().filter(is_next).map(|next| [path.as_slice(), &[next]].concat()));
            if open.len() == before {
                found.push(Self(path));
            }
        }
        found
    }

    /// The first authority on it.
    pub(super) fn anchor(&self) -> Option<&'a Link<'a>> {
        self.0.iter().copied().find(|link| link.place == Place::Authority)
    }

    /// The link that expires first; of several, the lowest.
    pub(super) fn first_to_expire(&self) -> &'a Link<'a> {
        self.0.iter().copied().min_by_key(|link| link.not_after_s()).unwrap_or(self.0[0])
    }

    /// The first link that is not valid at this time.
    pub(super) fn invalid_at(&self, at_s: i64) -> Option<&'a Link<'a>> {
        self.0.iter().copied().find(|link| !link.is_valid_at(at_s))
    }

    /// Orders paths: a valid one is best, then the one that holds longest.
    pub(super) fn rank(&self, now_s: i64) -> impl Ord + use<> {
        (self.invalid_at(now_s).is_some(), Reverse(self.first_to_expire().not_after_s()))
    }

    /// Asks the verifiers about this path alone, at the time nearest to now at which it is valid.
    fn verify(&self, subject: &Subject, now_s: i64) -> Result<(), String> {
        let anchor = self.anchor().ok_or_else(|| {
            let issuer = self.0[self.0.len() - 1].parsed.issuer();
            format!(
                "none of the authorities in node-ca.pem has signed it: \"{issuer}\" is missing there, or as an intermediate \
                 certificate in this file"
            )
        })?;
        let between = self.0.iter().filter(|link| link.place == Place::Intermediate);
        let between: Vec<_> = between.map(|link| link.der.clone()).collect();
        let from_s = self.0.iter().map(|link| link.not_before_s()).max().unwrap_or(now_s);
        let at_s = now_s.max(from_s).min(self.first_to_expire().not_after_s());
        accepts(&subject.name, self.0[0].der, &between, std::slice::from_ref(anchor.der), at_s)
    }
}

/// The paths by which other nodes accept a node's certificate, now or at another time. At least one.
///
/// # Errors
/// Why they refuse the best one.
pub(super) fn verified<'a>(
    links: &'a [Link<'a>],
    subject: &Subject,
    now_s: i64,
) -> Result<Vec<Path<'a>>, String> {
    let mut paths = Path::all(links);
    paths.sort_by_key(|path| (path.anchor().is_none(), path.rank(now_s)));
    let mut refusal = None;
    paths.retain(|path| {
        let why = path.verify(subject, now_s).err();
        let is_accepted = why.is_none();
        refusal = refusal.take().or(why);
        is_accepted
    });
    if paths.is_empty() {
        return Err(refusal.unwrap_or_else(|| "it holds too many certificates".into()));
    }
    Ok(paths)
}

/// Which certificate of `chain`, or of the authorities above it, expires first. A chain that none of the authorities has signed, as a
/// client's in its own directory, is followed by its issuers' names.
///
/// # Errors
/// A certificate cannot be read.
pub fn expiry_of(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
    now_s: i64,
) -> Result<Expiry, String> {
    let subject = own_subject(chain)?;
    let (all, own) = (links(chain, authorities)?, links(chain, &[])?);
    let paths = verified(&all, &subject, now_s).unwrap_or_else(|_| Path::all(&own));
    let best = paths.iter().min_by_key(|path| path.rank(now_s));
    Ok(best.map_or(&own[0], Path::first_to_expire).expiry())
}

/// What the first certificate of a chain says.
pub(super) fn own_subject(chain: &[CertificateDer<'static>]) -> Result<Subject, String> {
    let first = chain.first().ok_or("it holds no certificate")?;
    Subject::of(first).map_err(|why| match chain[1..].iter().find_map(|other| Subject::of(other).ok()) {
        Some(own) => {
            format!("the certificate of {} has to come first, before the intermediate ones", own.name)
        }
        None => why,
    })
}
