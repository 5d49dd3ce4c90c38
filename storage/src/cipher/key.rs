//! A secret of 256 bits, and its public name.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use aws_lc_rs::hmac;

/// Names a key and says nothing about its secret. As text it is 16 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok().map(|number| Self(number.to_be_bytes()));
        id.filter(|id| id.to_string() == text).ok_or("a key's id is 16 lower-case hexadecimal digits")
    }
}

struct Secret {
    bytes: [u8; 32],
    mac: hmac::Key,
    id: KeyId,
    tamperings: AtomicU64,
}

/// A key. It is never used as it is: each purpose derives its own. Clones are cheap.
#[derive(Clone)]
pub struct Key(Arc<Secret>);

/// Bytes from the system's generator. Seeded generators are never used here.
pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| io::Error::other("the system gives no random numbers"))?;
    Ok(bytes)
}

fn expand(mac: &hmac::Key, purpose: &str, salt: &[u8]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(mac);
    for part in [purpose.as_bytes(), &[0], salt, &[1]] {
        context.update(part);
    }
    let mut derived = [0; 32];
    derived.copy_from_slice(context.sign().as_ref());
    derived
}

impl Key {
    /// A new random key.
    pub fn generate() -> io::Result<Self> {
        random().map(Self::from_bytes)
    }

    /// The key with this secret.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, &bytes);
        let mut id = [0; 8];
        id.copy_from_slice(&expand(&mac, "tercet key id", &[])[..8]);
        Self(Arc::new(Secret { bytes, mac, id: KeyId(id), tamperings: AtomicU64::new(0) }))
    }

    /// Its public name.
    pub fn id(&self) -> KeyId {
        self.0.id
    }

    /// The secret for one purpose and salt: HKDF-Expand with SHA-256, whose info is the purpose, a zero byte and the salt.
    pub fn derive(&self, purpose: &str, salt: &[u8]) -> [u8; 32] {
        expand(&self.0.mac, purpose, salt)
    }

    /// Logs and counts a wrong tag under a right checksum. `place` names the file or record, and holds none of its content.
    pub fn report_tampering(&self, place: &str) {
        self.0.tamperings.fetch_add(1, Ordering::Relaxed);
        tracing::error!(place, "tampering: the checksum is right, but the authentication tag is wrong");
    }

    /// How often this key and its clones have reported tampering.
    pub fn tamperings(&self) -> u64 {
        self.0.tamperings.load(Ordering::Relaxed)
    }

    pub(super) fn secret(&self) -> &[u8; 32] {
        &self.0.bytes
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id())
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        aws_lc_rs::constant_time::verify_slices_are_equal(self.secret(), other.secret()).is_ok()
    }
}

impl Eq for Key {}
