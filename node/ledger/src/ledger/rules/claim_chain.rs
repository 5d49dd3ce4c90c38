//! The entries that have claimed one name. Each is kept like a key, as the name's next *generation*, because keys never change.
//!
//! The record of a generation has the entry's seq, its [`Facts`], and a link that passes over the holds that had ended unpaid before it.
//!
//! Invariants: generations have no gap, so the newest is found in logarithmic time; a hold that has ended with nothing posted never counts
//! again; a record from before level 6 counts, without facts.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::references::{OF_A_HOLD, hold_counts, payer_claim};
use crate::identity::Facts;
use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::journal::keys::{JournalKey, Keys, Marker, MarkerKind};
use crate::ledger::storage::key_record::{CONTENT_BYTES, KeyRecord};
use crate::ledger::storage::store::LedgerError;
use crate::payment;

/// In the first byte of a record: it has facts and a link; its entry is a hold.
const HAS_FACTS: u8 = 128;
const IS_HOLD: u8 = 64;

/// The bytes of a [`Marker`], of any length.
#[derive(Clone)]
pub(crate) struct Chain(SmallVec<u8, 128>);

/// A generation that counts.
#[derive(Clone, Copy)]
pub(crate) struct Claimant {
    pub(crate) seq: u64,
    pub(crate) facts: Facts,
    pub(crate) is_hold: bool,
    pub(crate) generation: u16,
    /// Only the generations below this one may count before it.
    link: u16,
}

/// Where a chain ends.
pub(crate) struct End {
    /// The number of its generations.
    pub(crate) length: u16,
    /// The key of the next one. None: the chain is full.
    pub(crate) free: Option<JournalKey>,
}

/// The record of a new generation. `previous` is the newest one that counts.
pub(crate) fn content(facts: Facts, is_hold: bool, previous: Option<u16>) -> [u8; CONTENT_BYTES] {
    let mut content = [0; CONTENT_BYTES];
    content[..Facts::BYTES].copy_from_slice(&facts.to_bytes());
    content[Facts::BYTES..].copy_from_slice(&previous.map_or(0, |it| it + 1).to_le_bytes());
    content[0] |= HAS_FACTS | if is_hold { IS_HOLD } else { 0 };
    content
}

/// The same record for an entry that is left out. It counts for good, also if that is a hold.
pub(super) fn as_left_out([facts @ .., low, high]: [u8; CONTENT_BYTES]) -> [u8; CONTENT_BYTES] {
    let facts = Facts { is_left_out: true, ..Facts::from_bytes(facts) };
    content(facts, false, u16::from_le_bytes([low, high]).checked_sub(1))
}

impl Claimant {
    fn from_record(record: KeyRecord, generation: u16) -> Self {
        let ([facts @ .., low, high], seq) = (record.content, record.seq());
        if facts[0] & HAS_FACTS == 0 {
            let is_hold = record.content == OF_A_HOLD;
            return Self { seq, facts: Facts::default(), is_hold, generation, link: generation };
        }
        let link = u16::from_le_bytes([low, high]).min(generation);
        Self { seq, facts: Facts::from_bytes(facts), is_hold: facts[0] & IS_HOLD != 0, generation, link }
    }
}

impl From<&[u8]> for Chain {
    fn from(name: &[u8]) -> Self {
        Self(SmallVec::from(name))
    }
}

impl From<Marker> for Chain {
    fn from(marker: Marker) -> Self {
        Self::from(marker.bytes())
    }
}

/// Lengthens a name by a part of 255 bytes at most.
#[inline]
pub(super) fn push_part<const N: usize>(name: &mut SmallVec<u8, N>, part: &[u8]) {
    name.push(u8::try_from(part.len()).unwrap_or(u8::MAX));
    name.extend_from_slice_copy(part);
}

impl Chain {
    pub(crate) fn new(kind: MarkerKind, parts: &[&[u8]]) -> Self {
        parts.iter().fold(Self::from(kind.head().as_slice()), |chain, part| chain.with(part))
    }

    /// The chain of a longer name.
    pub(crate) fn with(mut self, part: &[u8]) -> Self {
        push_part(&mut self.0, part);
        self
    }

    fn key(&mut self, journal: &Journal, keys: &Keys, generation: u16) -> JournalKey {
        self.0[2..4].copy_from_slice(&generation.to_le_bytes());
        keys.marker_key(journal.id, &self.0)
    }

    pub(crate) fn end(&mut self, journal: &Journal, keys: &Keys) -> Result<End, LedgerError> {
        // The generations below `taken` exist, and the one of `bound` does not, or cannot.
        let (mut taken, mut bound) = (0, End { length: u16::MAX, free: None });
        while taken < bound.length {
            let tried = match bound.free {
                None => taken.saturating_mul(2).min(u16::MAX - 1),
                Some(_) => taken + (bound.length - taken) / 2,
            };
            let key = self.key(journal, keys, tried);
            match keys.find(&key)? {
                Some(_) => taken = tried + 1,
                None => bound = End { length: tried, free: Some(key) },
            }
        }
        Ok(bound)
    }

    /// The newest generation below `limit` that counts.
    pub(crate) fn below(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        mut limit: u16,
    ) -> Result<Option<Claimant>, LedgerError> {
        while let Some(generation) = limit.checked_sub(1) {
            let record = keys.find(&self.key(journal, keys, generation))?;
            let found =
                Claimant::from_record(record.ok_or(LedgerError::Corrupt("a claim has a gap"))?, generation);
            if !found.is_hold || hold_counts(journal, keys, found.seq)? {
                return Ok(Some(found));
            }
            limit = found.link;
        }
        Ok(None)
    }

    /// The newest generation that counts before this one.
    pub(crate) fn before(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        later: &Claimant,
    ) -> Result<Option<Claimant>, LedgerError> {
        self.below(journal, keys, later.link)
    }
}

impl Ledger {
    /// The seqs of the entries by which `payer`, or else any participant, has paid a UETR, on any date. Holds that have ended unpaid are
    /// left out.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn users_of_uetr(
        &self,
        journal: &str,
        uetr: &str,
        payer: Option<&str>,
    ) -> Result<BTreeSet<u64>, LedgerError> {
        let (mut seqs, name) = (BTreeSet::new(), payment::payment_name(uetr, false));
        let Some(journal) = self.journal(journal) else { return Ok(seqs) };
        let all = if payer.is_some() { &[] } else { journal.accounts.participants() };
        for participant in all.iter().map(|name| &**name).chain(payer).map(crate::records::canonical_name) {
            let mut chain = Chain::from(payer_claim(participant, name));
            let length = chain.end(journal, &self.keys)?.length;
            let mut next = chain.below(journal, &self.keys, length)?;
            while let Some(claimant) = next {
                seqs.extend((!claimant.facts.is_left_out).then_some(claimant.seq));
                next = chain.before(journal, &self.keys, &claimant)?;
            }
        }
        Ok(seqs)
    }
}
