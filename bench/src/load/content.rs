//! What realistic entries consist of: UUIDs as keys, and payloads that differ and compress like payment orders.
//!
//! Invariant: an entry costs a few dozen random numbers and no formatting of its payload, because the load shares its cores with the nodes.

use std::hash::{DefaultHasher, Hash, Hasher as _};

/// An order as a gateway would pass it on. `#` becomes a digit, `@` a capital letter, and each `*` begins a word of eight letters.
const ORDER: &[u8] = b"{\"order\":\"2026########\",\"debtor\":{\"name\":\"*        *       \",\"bank\":\"@@\",\"account\":\"6222########\"},\
\"creditor\":{\"name\":\"*        *       \",\"bank\":\"@@\",\"account\":\"6217########\"},\
\"purpose\":\"*       \",\"charges\":\"SHAR\",\"remittance\":\"invoice ###### of 2026-01-0#\"}\n";

const WORDS: [&[u8; 8]; 16] = [
    b"Northern",
    b"Shipping",
    b"Textiles",
    b"Electric",
    b"Holdings",
    b"Services",
    b"Hardware",
    b"Printing",
    b"Mountain",
    b"Chemical",
    b"Property",
    b"Pharmacy",
    b"Software",
    b"Catering",
    b"Builders",
    b"Supplies",
];

/// Random numbers (SplitMix64). None comes twice in 2^64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// Makes the content of one client's entries.
pub(super) struct Content {
    /// Two, so that the keys of two clients share all their bits only if both seeds are related.
    randoms: [Random; 2],
    template: Vec<u8>,
    /// The places in the template that differ from entry to entry.
    variable: Vec<usize>,
}

impl Content {
    /// No other client of any run may have this `name`.
    pub(super) fn new(name: &str, payload_bytes: usize) -> Self {
        let seeded = |salt: u8| {
            let mut hasher = DefaultHasher::new();
            (salt, name).hash(&mut hasher);
            Random(hasher.finish())
        };
        let template: Vec<u8> = ORDER.iter().copied().cycle().take(payload_bytes).collect();
        let variable = (0..payload_bytes).filter(|at| b"#@*".contains(&template[*at])).collect();
        Self { randoms: [seeded(0), seeded(1)], template, variable }
    }

    /// A random number below `limit`, which is above 0.
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.randoms[0].next() % limit
    }

    /// A UUID of version 4.
    pub(super) fn key(&mut self) -> String {
        let [high, low] = self.randoms.each_mut().map(Random::next);
        let bits = u128::from((high & !0xf000) | 0x4000) << 64 | u128::from(low >> 2 | 1 << 63);
        let mut key = String::with_capacity(36);
        for (at, byte) in bits.to_be_bytes().into_iter().enumerate() {
            if [4, 6, 8, 10].contains(&at) {
                key.push('-');
            }
            key.extend(
                [byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])),
            );
        }
        key
    }

    pub(super) fn payload(&mut self) -> Vec<u8> {
        let mut payload = self.template.clone();
        for places in self.variable.chunks(8) {
            for (&at, random) in places.iter().zip(self.randoms[0].next().to_le_bytes()) {
                match self.template[at] {
                    b'#' => payload[at] = b'0' + random % 10,
                    b'@' => payload[at] = b'A' + random % 26,
                    _ => payload[at..]
                        .iter_mut()
                        .zip(WORDS[usize::from(random % 16)])
                        .for_each(|(to, letter)| *to = *letter),
                }
            }
        }
        payload
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn keys_are_uuids_in_no_order() {
        let mut content = Content::new("a-1", 0);
        let keys: Vec<String> = (0..1_000).map(|_| content.key()).collect();
        for key in &keys {
            assert_eq!(key.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
            assert!(&key[14..15] == "4" && "89ab".contains(&key[19..20]), "{key}");
        }
        let rising = keys.windows(2).filter(|pair| pair[0] < pair[1]).count();
        assert!((450..550).contains(&rising), "{rising}");
    }

    #[test]
    fn payloads_have_their_length_and_differ() {
        for bytes in (0..600).chain([65_536]) {
            assert_eq!(Content::new("a-1", bytes).payload().len(), bytes);
        }
        let mut content = Content::new("a-1", ORDER.len());
        let payloads: BTreeSet<_> = (0..1_000).map(|_| content.payload()).collect();
        assert_eq!(payloads.len(), 1_000);
        for payload in payloads {
            let order: serde_json::Value = serde_json::from_slice(&payload).unwrap();
            assert!(
                WORDS.iter().any(|word| order["purpose"].as_str().unwrap().as_bytes() == *word),
                "{order}"
            );
        }
    }
}
