//! The hashes of a proposal's entries. They are computed for all entries together, which is much faster than one by one: content hashes
//! before the first command is applied, entry and chain hashes after the last.
//!
//! Invariants: no rule depends on an entry hash or a chain hash; when a proposal has been applied, each journal's head and each outcome of a
//! new entry have theirs.

use tercet_proto::canonical::{CanonicalError, Hash, HashedEntry, chain, sha256_all, store_part};

use super::Outcome;
use super::command::{AppendView, CommandView};
use super::journal::Journal;
use super::rules::append::{EntryOutcome, Witness};

/// So many entries are hashed together. The lists for that stay in the processor's cache, and the allocator need not ask the kernel for them.
const TOGETHER: usize = 256;

/// An append that was carried out, and whose new entries are not in their journal's chain yet.
pub(crate) struct Unchained<'e> {
    /// Its number in the proposal.
    pub(crate) command: usize,
    /// Its journal's number in the group.
    pub(crate) journal: usize,
    pub(crate) author: &'e str,
    pub(crate) entries: &'e [HashedEntry<'e>],
}

/// The appends among some commands.
pub(crate) fn appends<'c, 'p>(commands: &'c [CommandView<'p>]) -> impl Iterator<Item = &'c AppendView<'p>> {
    commands.iter().filter_map(|command| match command {
        CommandView::Append(append) => Some(append),
        CommandView::Other(_) => None,
    })
}

/// The entries of all appends of a proposal, in their order, with their content hashes. Needs no state.
pub(crate) fn read_entries<'p>(commands: &[CommandView<'p>]) -> Result<Vec<HashedEntry<'p>>, CanonicalError> {
    // A stated count is trusted only as far as the append has bytes for it.
    let expected: usize = appends(commands).map(AppendView::entries_max).sum();
    let mut views = Vec::with_capacity(expected.min(TOGETHER));
    let mut entries = Vec::with_capacity(expected);
    for append in appends(commands) {
        for entry in append.entries() {
            views.push(entry?);
            if views.len() == TOGETHER {
                HashedEntry::add_all(&views, &mut entries);
                views.clear();
            }
        }
    }
    HashedEntry::add_all(&views, &mut entries);
    Ok(entries)
}

/// The same for their witnesses.
pub(crate) fn read_witnesses<'p>(commands: &[CommandView<'p>]) -> Vec<Witness<'p>> {
    let all = Vec::from_iter(appends(commands).flat_map(AppendView::witnesses));
    let hashes = sha256_all(all.iter().map(|(_, content)| *content));
    all.into_iter().zip(hashes).map(|((entry, content), hash)| Witness { entry, content, hash }).collect()
}

/// Adds the new entries to the chains of their journals, and writes their hashes into `outcomes`, which are those of all commands.
pub(crate) fn extend_chains(appends: &[Unchained<'_>], outcomes: &mut [Outcome], journals: &mut [Journal]) {
    let mut hashes = entry_hashes(appends, outcomes).into_iter();
    for append in appends {
        let head = &mut journals[append.journal].head;
        let places = append.outcomes(outcomes).iter_mut().filter_map(|outcome| match outcome {
            EntryOutcome::New { entry_hash, chain_hash, .. } => Some((entry_hash, chain_hash)),
            EntryOutcome::Replayed { .. } | EntryOutcome::Conflict { .. } | EntryOutcome::Doubt { .. } => {
                None
            }
        });
        for ((entry_hash, chain_hash), hash) in places.zip(&mut hashes) {
            head.chain_hash = chain(&head.chain_hash, &hash);
            (*entry_hash, *chain_hash) = (hash, head.chain_hash);
        }
    }
}

/// The entry hashes of all new entries, in their order.
fn entry_hashes(appends: &[Unchained<'_>], outcomes: &mut [Outcome]) -> Vec<Hash> {
    let count: usize = appends.iter().map(|append| append.entries.len()).sum();
    let (mut new, mut hashes) = (Vec::with_capacity(count.min(TOGETHER)), Vec::with_capacity(count));
    for append in appends {
        for (entry, outcome) in append.entries.iter().zip(append.outcomes(outcomes)) {
            if let EntryOutcome::New { seq, recorded_at_us, booking, result, .. } = *outcome {
                new.push((entry, store_part(seq, recorded_at_us, booking.session, result, append.author)));
            }
            if new.len() == TOGETHER {
                hashes.extend(HashedEntry::entry_hashes(&new));
                new.clear();
            }
        }
    }
    hashes.extend(HashedEntry::entry_hashes(&new));
    hashes
}

impl Unchained<'_> {
    /// The outcome of each of its entries.
    fn outcomes<'o>(&self, all: &'o mut [Outcome]) -> &'o mut [EntryOutcome] {
        match &mut all[self.command] {
            Outcome::Appended { entries, .. } if entries.len() == self.entries.len() => entries,
            _ => unreachable!("command {} has not appended {} entries", self.command, self.entries.len()),
        }
    }
}
