//! Reads entries by position: finds the proposal in the log through the journal's marks, and decodes its entries.
//!
//! Invariants: it returns nothing above the given head; the hashes of a run of entries are recomputed from the stored bytes, so
//! a verification sees the disk. Single entries of a large proposal may come from memory.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tercet_proto::canonical::{EntryResult, Hash};
use tercet_proto::limits::MAX_TARGETS_BYTES;
use tercet_proto::reason::{Outcome, Reason};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::ledger::{
    Booking, EntryOutcome, Head, Journal, Ledger, Mark, Passed, StoredView, Unhashed, entries_of,
};
use crate::placement::{Class, Watermarks};
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking_in_turn;
use crate::replica::cursor::{self, Cursor, internal};
use crate::replica::journal_not_found;

/// The data of an existing entry that a receipt needs.
pub struct Original {
    /// Its sequence number.
    pub seq: u64,
    /// The leader's clock when it was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
    /// See [`StoredView`].
    pub content_hash: Hash,
    /// See [`StoredView`].
    pub entry_hash: Hash,
    /// See [`StoredView`].
    pub chain_hash: Hash,
    /// Its proposal's index in the group's log.
    pub log_index: u64,
    /// The class that its request asked for.
    pub asked: v1::DurabilityClass,
    /// Where it lies.
    pub booking: Booking,
    /// Whether it is booked.
    pub result: EntryResult,
}

/// The entries of a request that existed before it, by sequence number.
#[derive(Default)]
pub struct Originals(Vec<Original>);

impl Originals {
    /// Returns one of them.
    ///
    /// # Errors
    /// INTERNAL: there is no such entry.
    pub fn get(&self, seq: u64) -> Result<&Original, Refusal> {
        let at = self.0.binary_search_by_key(&seq, |original| original.seq);
        at.ok()
            .and_then(|at| self.0.get(at))
            .ok_or_else(|| internal(format!("entry {seq} was not looked up")))
    }
}

/// A proposal that was read, with entries that are still to be returned.
pub struct Opened {
    mark: Mark,
    bytes: bytes::Bytes,
    passed: Passed,
    /// The sequence number of the next one.
    seq: u64,
}

impl Opened {
    /// The size of the proposal.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// Limits how many requests have entries looked up at once, each on a blocking thread. More would take the cores from Raft's threads.
pub(super) static LOOK_UPS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(crate::blocking::half_of_cores()));
/// The same for offloaded entries. They wait for a store, and must not hold up the others.
static OFFLOADED_LOOK_UPS: Semaphore = Semaphore::const_new(8);
/// How long such a look-up may take, with the wait for its turn. It is less than a forwarded request is given.
const OFFLOADED_TIMEOUT: Duration = Duration::from_millis(4_500);

/// Looks entries up on a blocking thread, in turn.
pub(super) async fn look_up_in_turn<T: Send + 'static>(
    group: &Arc<Group>,
    journal: &str,
    look_up: impl Fn(&Reader<'_>) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let (group, journal) = (group.clone(), journal.to_owned());
    let here = move || {
        let needs_store = AtomicBool::new(false);
        let found = look_up(&Reader { group: &group, journal: &journal, needs_store: Some(&needs_store) });
        (found, needs_store.into_inner().then_some(move || look_up(&Reader::new(&group, &journal))))
    };
    let (found, in_stores) = run_blocking_in_turn(&LOOK_UPS, here).await.map_err(internal)?;
    let Some(in_stores) = in_stores else { return found };
    match timeout(OFFLOADED_TIMEOUT, run_blocking_in_turn(&OFFLOADED_LOOK_UPS, in_stores)).await {
        Ok(found) => found.map_err(internal)?,
        Err(_) => Err(offloaded()),
    }
}

fn offloaded() -> Refusal {
    Refusal::new(Reason::Recovering, "", "an entry is offloaded, and its store has not answered in time")
}

/// A journal as it may be shown at `point`.
pub(super) fn show_journal(group: &Group, name: &str, point: Watermarks) -> Result<v1::Journal, Refusal> {
    let ledger = group.state().ledger();
    let head = head_at(&ledger, name, point)?;
    let journal = ledger.journal(name).ok_or_else(|| journal_not_found(name))?;
    Ok(journal.to_proto(head, journal.classes().shown(point)))
}

/// A journal whose creation is known to be placed. What has come after that is shown only if it is placed, too: the journal may be an old one.
pub(super) fn show_created(group: &Group, name: &str) -> Result<v1::Journal, Refusal> {
    let created = group.state().ledger().journal(name).map_or(0, Journal::created_index);
    let Watermarks { city, geo } = group.visible();
    show_journal(group, name, Watermarks { city: city.max(created), geo: geo.max(created) })
}

/// The head of a journal that may be shown at `point`.
pub(super) fn head_at(ledger: &Ledger, name: &str, point: Watermarks) -> Result<Head, Refusal> {
    let journal = ledger.journal(name).ok_or_else(|| journal_not_found(name))?;
    let head = ledger.head_at(name, journal.classes().shown(point))?;
    head.ok_or_else(|| journal_not_found(name))
}

/// Reads entries of one journal of one group.
pub struct Reader<'a> {
    group: &'a Arc<Group>,
    journal: &'a str,
    /// If there is one, an offloaded entry is not fetched, and this is set instead.
    needs_store: Option<&'a AtomicBool>,
}

impl<'a> Reader<'a> {
    /// Makes a reader for `journal`.
    #[must_use]
    pub fn new(group: &'a Arc<Group>, journal: &'a str) -> Self {
        Self { group, journal, needs_store: None }
    }

    /// The proposal that holds the entry `seq`.
    fn proposal(&self, seq: u64) -> Result<(Mark, bytes::Bytes), Refusal> {
        cursor::proposal_at(self.group, self.mark(seq)?)
    }

    /// Where the entry `seq` lies, if this reader may fetch it.
    fn mark(&self, seq: u64) -> Result<Mark, Refusal> {
        let mark = cursor::mark(self.group, self.journal, seq)?;
        if let Some(needs_store) = self.needs_store.filter(|_| self.group.is_offloaded(mark.log_index)) {
            needs_store.store(true, Ordering::Relaxed);
            return Err(offloaded());
        }
        Ok(mark)
    }

    /// The entries from `from` through `to` that are in the proposal of entry `from`: at least that entry, if it exists.
    ///
    /// # Errors
    /// ENTRY_NOT_FOUND; RECOVERING if the entry is damaged here; OVERLOADED if descriptors are short; INTERNAL if the log or the
    /// index cannot be read for another reason.
    pub fn chunk(&self, from: u64, to: u64) -> Result<Vec<v1::StoredEntry>, Refusal> {
        let (mark, bytes) = self.proposal(from)?;
        let mut entries = Vec::new();
        for stored in entries_of(&mark, &bytes, self.journal).map_err(internal)? {
            let stored = stored.map_err(internal)?;
            if stored.seq > to {
                break;
            }
            if stored.seq >= from {
                entries.push(stored.to_proto());
            }
        }
        if entries.is_empty() {
            return Err(internal(format!("the proposal at index {} lacks entry {from}", mark.log_index)));
        }
        Ok(entries)
    }

    /// Passes the entries `from..=to` to `take` until it returns false, which means that it did not take that entry. Returns the
    /// rest of the proposal at that point. Pass it in again with the next `from` to continue there.
    ///
    /// # Errors
    /// As [`Reader::chunk`].
    pub fn each(
        &self,
        mut from: u64,
        to: u64,
        mut opened: Option<Opened>,
        take: &mut dyn FnMut(v1::StoredEntry) -> bool,
    ) -> Result<Option<Opened>, Refusal> {
        while from <= to {
            let known = opened.take().filter(|opened| opened.seq == from);
            let (mark, bytes, passed) = match known {
                Some(Opened { mark, bytes, passed, .. }) => (mark, bytes, Some(passed)),
                None => {
                    let (mark, bytes) = self.proposal(from)?;
                    (mark, bytes, None)
                }
            };
            let mut entries = entries_of(&mark, &bytes, self.journal).map_err(internal)?;
            if let Some(passed) = passed {
                entries = entries.behind(passed).map_err(internal)?;
            }
            let first = from;
            let left = loop {
                let passed = entries.passed();
                let Some(stored) = entries.next().transpose().map_err(internal)?.filter(|one| one.seq <= to)
                else {
                    break None;
                };
                if stored.seq >= from {
                    if !take(stored.to_proto()) {
                        break Some(passed);
                    }
                    from = stored.seq + 1;
                }
            };
            if let Some(passed) = left {
                return Ok(Some(Opened { mark, bytes, passed, seq: from }));
            }
            if from == first {
                return Err(internal(format!("the proposal at index {} lacks entry {from}", mark.log_index)));
            }
        }
        Ok(None)
    }

    /// Looks up the entries of a request that existed before it. Each one must have reached the stronger of two classes: its own
    /// and the request's. The request's class, `reached`, is reached already; this waits for the others.
    ///
    /// # Errors
    /// As [`Reader::chunk`]; OUTCOME_UNKNOWN if a class is not reached in time or an entry cannot be read now.
    pub async fn replayed(
        &self,
        outcomes: &[EntryOutcome],
        reached: Class,
        patience: Duration,
    ) -> Result<Originals, Refusal> {
        let old = outcomes.iter().filter_map(|outcome| match outcome {
            EntryOutcome::Replayed { seq } => Some(*seq),
            EntryOutcome::New { .. } | EntryOutcome::Conflict { .. } | EntryOutcome::Doubt { .. } => None,
        });
        let seqs: BTreeSet<u64> = old.collect();
        // The request has been proposed by now. So any error that prevents its receipt leaves the outcome unknown.
        let unknown = |refusal: Refusal| match refusal.reason.outcome() {
            Outcome::Definite => Refusal::new(Reason::OutcomeUnknown, "", refusal.message),
            Outcome::Unknown => refusal,
        };
        let seqs: Vec<u64> = seqs.into_iter().collect();
        // On a blocking thread: reading and hashing a large request takes as long as accepting it did.
        let originals =
            look_up_in_turn(self.group, self.journal, move |reader| reader.originals(&seqs)).await;
        let originals = originals.map_err(unknown)?;
        let classes = self.group.classes_of(self.journal);
        for class in Class::ALL.into_iter().filter(|class| *class > reached) {
            let asked = originals
                .iter()
                .filter(|one| Class::of_request(one.asked, classes.at(one.log_index)) == class);
            if let Some(last) = asked.map(|original| original.log_index).max() {
                let placed = self.group.wait_placed(class, last, patience).await;
                placed.map_err(|refusal| Refusal::new(Reason::OutcomeUnknown, "", refusal.message))?;
            }
        }
        Ok(Originals(originals))
    }

    /// Looks up entries by ascending sequence numbers.
    ///
    /// # Errors
    /// As [`Reader::chunk`].
    pub fn originals(&self, seqs: &[u64]) -> Result<Vec<Original>, Refusal> {
        let mut found = Vec::with_capacity(seqs.len());
        self.look_up(seqs, |log_index, stored| {
            let StoredView { seq, recorded_at_us, content_hash, entry_hash, .. } = stored;
            let StoredView { chain_hash, asked, booking, result, .. } = stored;
            found.push(Original {
                seq,
                recorded_at_us,
                content_hash,
                entry_hash,
                chain_hash,
                log_index,
                asked,
                booking,
                result,
            });
            Ok(())
        })?;
        Ok(found)
    }

    /// The contents of the entries whose keys `links` names, each with the position of its key there. Keys that the journal does not have are
    /// left out.
    ///
    /// # Errors
    /// As [`Reader::chunk`]; REQUEST_TOO_LARGE.
    pub fn witnesses(&self, links: &[Option<String>]) -> Result<Vec<(u32, Vec<u8>)>, Refusal> {
        let (mut witnesses, mut bytes) = (Vec::with_capacity(links.len()), 0);
        self.each_target(links, |at, stored| {
            let content = stored.entry.content();
            bytes += content.len();
            witnesses.push((u32::try_from(at).unwrap_or(u32::MAX), content));
            bytes <= MAX_TARGETS_BYTES
        })?;
        if bytes > MAX_TARGETS_BYTES {
            let why = "the entries that the links name are too large together: send fewer at a time";
            return Err(Refusal::new(Reason::RequestTooLarge, "entries", why));
        }
        witnesses.sort_unstable_by_key(|(at, _)| *at);
        Ok(witnesses)
    }

    /// Passes the entries whose keys `links` names to `take`, each with the position of its key there, until that returns false. Keys that
    /// the journal does not have are left out.
    pub(super) fn each_target(
        &self,
        links: &[Option<String>],
        mut take: impl FnMut(usize, &Unhashed<'_>) -> bool,
    ) -> Result<(), Refusal> {
        let mut wanted = Vec::new();
        for (at, key) in links.iter().enumerate() {
            let Some(key) = key else { continue };
            // Locked for one key at a time: an old one is read from the index, and applying entries waits meanwhile.
            wanted.extend(self.group.state().ledger().locate_key(self.journal, key)?.map(|seq| (seq, at)));
        }
        wanted.sort_unstable();
        let mut by_target = wanted.chunk_by(|one, next| one.0 == next.0);
        let mut ranges = cursor::ranges_of(by_target.clone().map(|links| links[0].0));
        let take =
            |stored: &Unhashed<'_>| by_target.next().into_iter().flatten().all(|(_, at)| take(*at, stored));
        Cursor::new(self.group, self.journal).each_located(&mut ranges, |seq| self.mark(seq), take)
    }

    /// Whether the entry with this key has to be read from an offload store.
    pub(super) fn is_offloaded(&self, key: &str) -> Result<bool, Refusal> {
        let Some(seq) = self.group.state().ledger().locate_key(self.journal, key)? else { return Ok(false) };
        Ok(self.group.is_offloaded(cursor::mark(self.group, self.journal, seq)?.log_index))
    }

    /// Adds what has become of a booked HOLD as of the log index `shown`. Other entries stay as they are.
    pub(super) fn add_fate(&self, stored: &mut v1::StoredEntry, shown: u64) -> Result<(), Refusal> {
        let booked = stored.entry.as_ref().filter(|_| stored.refused.is_none());
        if let Some(hold) = booked.filter(|entry| entry.kind() == v1::entry::Kind::Hold) {
            stored.fate = Some(self.fate(
                stored.seq,
                hold.postings.iter().map(|posting| posting.amount.unsigned_abs()),
                shown,
            )?);
        }
        Ok(())
    }

    /// What has become of the booked HOLD `seq`, whose postings have these amounts.
    pub(super) fn fate(
        &self,
        seq: u64,
        amounts: impl Iterator<Item = u64>,
        shown: u64,
    ) -> Result<v1::Fate, Refusal> {
        Ok(self.group.state().ledger().detailed_fate(
            self.journal,
            seq,
            amounts.map(u128::from).sum(),
            shown,
        )?)
    }

    /// Passes entries to `take` by ascending sequence numbers, with the log indexes of their proposals. A proposal is read and hashed once,
    /// however many of its entries are wanted: repeating a large request costs about as much as the request itself.
    pub(super) fn look_up(
        &self,
        seqs: &[u64],
        mut take: impl FnMut(u64, StoredView<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut rest = seqs;
        while let Some(first) = rest.first() {
            let mark = self.mark(*first)?;
            let (here, behind) = rest.split_at(rest.partition_point(|seq| *seq <= mark.last_seq()));
            rest = behind;
            let log_index = mark.log_index;
            let (mark, bytes) = match cursor::open(self.group, self.journal, mark, here.len() as u64)? {
                cursor::Opened::Whole(mark, bytes) => (mark, bytes),
                cursor::Opened::Indexed(entries) => {
                    here.iter()
                        .try_for_each(|seq| take(log_index, entries.stored(*seq).map_err(internal)?))?;
                    continue;
                }
            };
            let mut wanted = here.iter().peekable();
            for stored in entries_of(&mark, &bytes, self.journal).map_err(internal)? {
                let stored = stored.map_err(internal)?;
                if wanted.next_if_eq(&&stored.seq).is_some() {
                    take(mark.log_index, stored)?;
                }
                if wanted.peek().is_none() {
                    break;
                }
            }
            if let Some(seq) = wanted.next() {
                return Err(internal(format!("the proposal at index {} lacks entry {seq}", mark.log_index)));
            }
        }
        Ok(())
    }

    /// The chain hash after entry `seq`. For 0: that of the creation record.
    ///
    /// # Errors
    /// As [`Reader::chunk`].
    pub fn chain_hash(&self, seq: u64) -> Result<Hash, Refusal> {
        if seq == 0 {
            let ledger = self.group.state().ledger();
            let journal = ledger.journal(self.journal).ok_or_else(|| journal_not_found(self.journal))?;
            return Ok(journal.creation_hash());
        }
        cursor::chain_hash(self.group, self.journal, seq)
    }

    /// Returns one entry.
    ///
    /// # Errors
    /// As [`Reader::chunk`].
    pub fn entry(&self, seq: u64) -> Result<v1::StoredEntry, Refusal> {
        let mut found = v1::StoredEntry::default();
        self.look_up(&[seq], |_, stored| {
            found = stored.to_proto();
            Ok(())
        })?;
        Ok(found)
    }
}
