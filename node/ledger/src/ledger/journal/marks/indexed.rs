//! Random access to the entries of one proposal, so that reading one of them does not cost all those before it.
//!
//! Invariant: it gives the same entries and hashes as [`entries_of`].

use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use tercet_proto::canonical::{EntryView, Hash, chain};
use tercet_proto::v1::DurabilityClass;

use super::{Mark, StoredView, Unhashed, entries_of};
use crate::ledger::command::Entries;
use crate::ledger::storage::store::LedgerError;

/// The entries that a proposal has added to one journal.
pub struct IndexedEntries {
    mark: Mark,
    payload: Bytes,
    /// Where each entry lies in the payload.
    places: Vec<Range<usize>>,
    senders: Vec<Sender>,
    /// The chain hash before each entry. Most readers need none, so they are computed on first use.
    chains: OnceLock<Result<Vec<Hash>, LedgerError>>,
}

/// What the requests of the entries from a position on have in common.
struct Sender {
    from: u32,
    author: String,
    asked: DurabilityClass,
}

impl IndexedEntries {
    /// # Errors
    /// The payload is not the mark's proposal.
    pub fn new(mark: &Mark, payload: Bytes, journal: &str) -> Result<Self, LedgerError> {
        let mut entries = entries_of(mark, &payload, journal)?;
        let mut places = Vec::with_capacity(payload.len().min(mark.count as usize));
        let mut senders = Vec::<Sender>::new();
        for from in 0..mark.count {
            let bytes = entries.advance(Entries::next_bytes)?;
            let start = bytes.as_ptr().addr() - payload.as_ptr().addr();
            places.push(start..start + bytes.len());
            if senders.last().is_none_or(|last| last.author != entries.author || last.asked != entries.asked)
            {
                senders.push(Sender { from, author: entries.author.to_owned(), asked: entries.asked });
            }
        }
        Ok(Self { mark: mark.clone(), payload, places, senders, chains: OnceLock::new() })
    }

    /// Whether these are the entries of a mark. Its chain hash tells journals apart, and its time histories.
    #[must_use]
    pub fn is_of(&self, mark: &Mark) -> bool {
        let name = |mark: &Mark| (mark.log_index, mark.recorded_at_us, mark.chain_before);
        name(&self.mark) == name(mark)
    }

    /// About how much memory it takes, with its chain hashes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.payload.len()
            + self.places.len() * size_of::<(Range<usize>, Hash)>()
            + size_of_val(&*self.senders)
    }

    fn position(&self, seq: u64) -> Result<u32, LedgerError> {
        let position = seq.checked_sub(self.mark.first_seq).and_then(|position| u32::try_from(position).ok());
        position.filter(|position| *position < self.mark.count).ok_or(LedgerError::MarkMismatch)
    }

    fn sender(&self, position: u32) -> &Sender {
        &self.senders[self.senders.partition_point(|sender| sender.from <= position) - 1]
    }

    /// # Errors
    /// The proposal does not hold the entry.
    pub fn unhashed(&self, seq: u64) -> Result<Unhashed<'_>, LedgerError> {
        let position = self.position(seq)?;
        let (entry, _) = EntryView::parse(&self.payload[self.places[position as usize].clone()])?;
        Ok(self.mark.unhashed(position, entry, &self.sender(position).author))
    }

    /// The first call hashes all entries.
    ///
    /// # Errors
    /// The proposal does not hold the entry.
    pub fn stored(&self, seq: u64) -> Result<StoredView<'_>, LedgerError> {
        let position = self.position(seq)?;
        let chains = self.chains.get_or_init(|| self.hash_all()).as_ref().map_err(Clone::clone)?;
        Ok(self.unhashed(seq)?.hashed(self.sender(position).asked, &chains[position as usize]))
    }

    fn hash_all(&self) -> Result<Vec<Hash>, LedgerError> {
        let mut chains = Vec::with_capacity(self.places.len());
        let mut before = self.mark.chain_before;
        for seq in self.mark.first_seq..=self.mark.last_seq() {
            chains.push(before);
            before = chain(&before, &self.unhashed(seq)?.entry_hash());
        }
        Ok(chains)
    }
}
