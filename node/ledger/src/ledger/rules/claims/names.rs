//! The names of one entry, gathered before any is looked up. Each look-up waits for memory, and this way they all wait together.
//!
//! Invariant: the names come back in the order in which they were added, each with the bytes that its [`Chain`] has.

use smallvec::SmallVec;

use super::Visit;
use crate::ledger::journal::keys::{JournalKey, Keys, Marker, MarkerKind};
use crate::ledger::rules::claim_chain::{self, Chain};

/// The names of a payment from one bank to another, with a UETR, a TxId and an EndToEndId.
const USUAL: usize = 6;

/// Names with what is done with each.
pub(super) struct Names<'a> {
    journal: u32,
    keys: &'a Keys,
    /// One name after the other.
    bytes: SmallVec<u8, 512>,
    /// Where each ends in `bytes`.
    visits: SmallVec<(Visit, usize), USUAL>,
    /// The key of each one's first generation.
    firsts: SmallVec<JournalKey, USUAL>,
}

/// One of [`Names`].
pub(super) struct Name<'a> {
    pub(super) visit: Visit,
    /// The key of its first generation.
    pub(super) first: JournalKey,
    bytes: &'a [u8],
}

impl Name<'_> {
    pub(super) fn chain(&self) -> Chain {
        Chain::from(self.bytes)
    }
}

impl<'a> Names<'a> {
    pub(super) const fn new(journal: u32, keys: &'a Keys) -> Self {
        Self { journal, keys, bytes: SmallVec::new(), visits: SmallVec::new(), firsts: SmallVec::new() }
    }

    /// Adds the name that [`Chain::new`] makes of the parts, given in several runs.
    pub(super) fn add(&mut self, visit: Visit, kind: MarkerKind, parts: &[&[&[u8]]]) {
        self.bytes.extend_from_slice_copy(&kind.head());
        parts.iter().copied().flatten().for_each(|part| claim_chain::push_part(&mut self.bytes, part));
        self.end_name(visit);
    }

    pub(super) fn add_marker(&mut self, visit: Visit, marker: &Marker) {
        self.bytes.extend_from_slice_copy(marker.bytes());
        self.end_name(visit);
    }

    fn end_name(&mut self, visit: Visit) {
        self.visits.push((visit, self.bytes.len()));
    }

    /// All names, whose first generations are in the processor's cache by then.
    pub(super) fn fetch(&mut self) -> impl Iterator<Item = Name<'_>> {
        let Self { journal, keys, bytes, visits, firsts } = self;
        let (bytes, visits) = (&*bytes, &*visits);
        let names = move || {
            let starts = [0].into_iter().chain(visits.iter().map(|(_, end)| *end));
            starts.zip(visits.iter()).map(move |(start, (visit, end))| (*visit, &bytes[start..*end]))
        };
        firsts.extend(names().map(|(_, name)| keys.marker_key(*journal, name)));
        keys.prefetch_with_filters(firsts);
        names().zip(firsts.iter()).map(|((visit, bytes), first)| Name { visit, first: *first, bytes })
    }
}
