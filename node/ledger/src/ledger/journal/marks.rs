//! Finds a journal's entries in the log. Each proposal that added entries to the journal has one [`Mark`]; the mark and the
//! proposal's bytes give the entries again. Only the log stores the entries themselves.
//!
//! Invariants: a journal's marks are consecutive by sequence number (one mark's `first_seq + count` is the next one's `first_seq`)
//! and ascending by log index; a mark never changes once its proposal has been applied.

mod indexed;

use std::sync::Arc;

use tercet_proto::canonical::{
    BusinessDate, CanonicalError, EntryResult, EntryView, Hash, StorePart, chain, store_part,
};
use tercet_proto::v1;
use tercet_storage::table::MarkRow;

pub use self::indexed::IndexedEntries;
use super::days::Booking;
use super::keys::Keys;
use crate::ledger::command::{CommandView, Commands, Entries, ProposalView};
use crate::ledger::storage::store::{self, LedgerError};

/// Stands in place of an entry's number if the whole command added nothing.
pub(crate) const WHOLE_COMMAND: u32 = u32::MAX;

/// The entries that one proposal added to one journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// Sequence number of the first entry.
    pub first_seq: u64,
    /// Number of entries.
    pub count: u32,
    /// The proposal's index in the group's log.
    pub log_index: u64,
    /// When the proposal was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
    /// The journal's chain hash before the first entry.
    pub chain_before: Hash,
    /// The numbers (command, entry) of the proposal's appends to this journal that added nothing, ascending: replays, and refused
    /// requests as a whole (`u32::MAX` in place of the entry). Almost always none.
    pub skipped: Option<Box<[(u32, u32)]>>,
    /// The entries that were refused and recorded as that: their positions behind `first_seq`, ascending, and why. Almost always none.
    pub refused: Option<Box<[(u32, EntryResult)]>>,
    /// The positions from which on the entries lie elsewhere. None: the journal has no sessions.
    pub(crate) bookings: Option<Box<[(u32, Booking)]>>,
}

impl Mark {
    /// Sequence number of the last entry.
    #[must_use]
    pub const fn last_seq(&self) -> u64 {
        self.first_seq + self.count as u64 - 1
    }

    fn skips(&self, command: u32, entry: u32) -> bool {
        self.skipped.as_ref().is_some_and(|skipped| skipped.binary_search(&(command, entry)).is_ok())
    }

    /// What became of the entry at this position.
    fn result_of(&self, position: u32) -> EntryResult {
        let refused = self.refused.as_deref().unwrap_or_default();
        let found = refused.binary_search_by_key(&position, |(at, _)| *at);
        found.map_or(EntryResult::BOOKED, |at| refused[at].1)
    }

    /// Where the entry at this position lies.
    pub(crate) fn booking_of(&self, position: u32) -> Booking {
        let bookings = self.bookings.as_deref().unwrap_or_default();
        let at = bookings.partition_point(|(from, _)| *from <= position);
        at.checked_sub(1).map_or(Booking::PLAIN, |at| bookings[at].1)
    }

    fn unhashed<'p>(&self, position: u32, entry: EntryView<'p>, author: &'p str) -> Unhashed<'p> {
        Unhashed {
            seq: self.first_seq + u64::from(position),
            entry,
            recorded_at_us: self.recorded_at_us,
            booking: self.booking_of(position),
            result: self.result_of(position),
            author,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let skipped = self.skipped.as_deref().unwrap_or_default();
        let refused = self.refused.as_deref().unwrap_or_default();
        let mut value = Vec::with_capacity(56 + skipped.len() * 8);
        value.extend_from_slice(&self.count.to_le_bytes());
        value.extend_from_slice(&self.log_index.to_le_bytes());
        value.extend_from_slice(&self.recorded_at_us.to_le_bytes());
        value.extend_from_slice(&self.chain_before);
        value.extend_from_slice(&u32::try_from(skipped.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (command, entry) in skipped {
            value.extend_from_slice(&command.to_le_bytes());
            value.extend_from_slice(&entry.to_le_bytes());
        }
        value.extend_from_slice(&u32::try_from(refused.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (position, result) in refused {
            value.extend_from_slice(&position.to_le_bytes());
            result.encode(&mut value);
        }
        let bookings = self.bookings.as_deref().unwrap_or_default();
        value.extend_from_slice(&u32::try_from(bookings.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (position, booking) in bookings {
            let date = booking.date.map_or(0, BusinessDate::number);
            [*position, booking.session, date]
                .iter()
                .for_each(|number| value.extend_from_slice(&number.to_le_bytes()));
        }
        value
    }

    /// The mark as a table has it.
    pub(crate) fn to_row(&self, journal: u32) -> MarkRow {
        MarkRow { journal, first_seq: self.first_seq, log_index: self.log_index, value: self.encode() }
    }

    fn of_row(row: &MarkRow) -> Result<Self, LedgerError> {
        Self::decode(&row.first_seq.to_be_bytes(), &row.value)
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, LedgerError> {
        let first_seq =
            key.last_chunk().map(|seq| u64::from_be_bytes(*seq)).ok_or(LedgerError::Corrupt("mark"))?;
        let mark = store::read_all(value, "mark", |reader| {
            let (count, log_index, recorded_at_us) = (reader.u32("")?, reader.u64("")?, reader.i64("")?);
            let chain_before = reader.array("")?;
            let skipped = (0..reader.u32("")?)
                .map(|_| Ok((reader.u32("")?, reader.u32("")?)))
                .collect::<Result<Box<[_]>, _>>()?;
            let skipped = (!skipped.is_empty()).then_some(skipped);
            let refused = (0..reader.u32("")?)
                .map(|_| Ok((reader.u32("")?, EntryResult::read(reader)?)))
                .collect::<Result<Box<[_]>, _>>()?;
            let refused = (!refused.is_empty()).then_some(refused);
            let bookings = (0..reader.u32("")?)
                .map(|_| {
                    let (position, session) = (reader.u32("")?, reader.u32("")?);
                    let date = Some(BusinessDate::from_number(reader.u32("")?)?);
                    Ok((position, Booking { session, date, ..Booking::PLAIN }))
                })
                .collect::<Result<Box<[_]>, _>>()?;
            let bookings = (!bookings.is_empty()).then_some(bookings);
            Ok(Self { first_seq, count, log_index, recorded_at_us, chain_before, skipped, refused, bookings })
        })?;
        if mark.first_seq == 0
            || mark.count == 0
            || mark.first_seq.checked_add(u64::from(mark.count)).is_none()
        {
            return Err(LedgerError::Corrupt("mark"));
        }
        Ok(mark)
    }
}

/// The marks of one journal that are not stored yet.
#[derive(Default)]
pub(crate) struct Marks {
    hot: Vec<Mark>,
    frozen: Option<Arc<Vec<Mark>>>,
}

impl Marks {
    pub(crate) fn push(&mut self, mark: Mark) {
        let newest = self.newest(|_| true);
        let follows = newest.is_none_or(|newest| {
            newest.last_seq() + 1 == mark.first_seq && newest.log_index < mark.log_index
        });
        assert!(follows && mark.count > 0, "{mark:?} does not follow {newest:?}");
        self.hot.push(mark);
    }

    /// Passes the hot marks to a checkpoint. Lookups still find them. None if there are none.
    pub(crate) fn freeze(&mut self) -> Option<Arc<Vec<Mark>>> {
        assert!(self.frozen.is_none(), "marks of an earlier checkpoint are not written yet");
        if self.hot.is_empty() {
            return None;
        }
        let frozen = Arc::new(std::mem::take(&mut self.hot));
        self.frozen = Some(frozen.clone());
        Some(frozen)
    }

    pub(crate) fn thaw(&mut self) {
        self.frozen = None;
    }

    /// The marks in memory, oldest first.
    pub(crate) fn in_memory(&self) -> impl Iterator<Item = &Mark> {
        self.parts().into_iter().flatten()
    }

    fn parts(&self) -> [&[Mark]; 2] {
        [self.frozen.as_ref().map_or(&[], |frozen| frozen.as_slice()), &self.hot]
    }

    /// The newest mark in memory for which `reached` holds. `reached` must hold for a prefix of the marks.
    fn newest(&self, reached: impl Fn(&Mark) -> bool) -> Option<&Mark> {
        self.parts().into_iter().rev().find_map(|part| {
            let count = part.partition_point(&reached);
            part.get(count.checked_sub(1)?)
        })
    }
}

/// Reads the marks of one journal, from memory or from the tables.
pub(crate) struct MarkReader<'a> {
    pub(crate) marks: &'a Marks,
    pub(crate) keys: &'a Keys,
    pub(crate) journal: u32,
    pub(crate) head_seq: u64,
}

impl MarkReader<'_> {
    /// The mark of the proposal that holds the entry `seq`.
    pub(crate) fn locate(&self, seq: u64) -> Result<Option<Mark>, LedgerError> {
        if seq == 0 || seq > self.head_seq {
            return Ok(None);
        }
        let found = match self.marks.newest(|mark| mark.first_seq <= seq) {
            Some(mark) => Some(mark.clone()),
            None => self.stored(seq)?,
        };
        match found {
            Some(mark) if mark.last_seq() >= seq => Ok(Some(mark)),
            // Sequence numbers have no gaps, so a journal with this head has a mark for the entry.
            _ => Err(LedgerError::Corrupt("a mark is missing")),
        }
    }

    /// Where the entry `seq` lies.
    pub(crate) fn booking_of(&self, seq: u64) -> Result<Option<Booking>, LedgerError> {
        let position = |mark: &Mark| u32::try_from(seq - mark.first_seq).unwrap_or(u32::MAX);
        Ok(self.locate(seq)?.map(|mark| mark.booking_of(position(&mark))))
    }

    /// The newest mark at or below a log index.
    pub(crate) fn newest_at(&self, log_index: u64) -> Result<Option<Mark>, LedgerError> {
        if let Some(mark) = self.marks.newest(|mark| mark.log_index <= log_index) {
            return Ok(Some(mark.clone()));
        }
        let row = self.keys.tables.mark_by_log_index(self.journal, log_index)?;
        row.as_ref().map(Mark::of_row).transpose()
    }

    fn stored(&self, seq: u64) -> Result<Option<Mark>, LedgerError> {
        let covers = |row: &MarkRow| Ok(Some(Mark::of_row(row)?).filter(|mark| mark.last_seq() >= seq));
        self.keys.tables.mark_by_seq((self.journal, seq), covers)
    }
}

/// An entry with the data that the store added, read in place from its proposal's bytes.
#[derive(Debug, Clone, Copy)]
pub struct StoredView<'p> {
    /// Its sequence number.
    pub seq: u64,
    /// The client's part.
    pub entry: EntryView<'p>,
    /// The class that its request asked for.
    pub asked: v1::DurabilityClass,
    /// The leader's clock when it was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
    /// Where it lies.
    pub booking: Booking,
    /// Whether it is booked.
    pub result: EntryResult,
    /// Who has sent it. Empty: nobody knows.
    pub author: &'p str,
    /// Decides whether another entry has the same content.
    pub content_hash: Hash,
    /// SHA-256(client part || store part).
    pub entry_hash: Hash,
    /// SHA-256(previous chain hash || entry hash).
    pub chain_hash: Hash,
}

impl StoredView<'_> {
    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::StoredEntry {
        v1::StoredEntry {
            seq: self.seq,
            entry: Some(self.entry.to_proto()),
            recorded_at_us: self.recorded_at_us,
            entry_hash: bytes::Bytes::copy_from_slice(&self.entry_hash),
            chain_hash: bytes::Bytes::copy_from_slice(&self.chain_hash),
            refused: self.result.to_proto(),
            author: self.author.to_owned(),
            session: self.booking.session,
            content_hash: bytes::Bytes::copy_from_slice(&self.content_hash),
            accounting_date: self.booking.date.map(|date| date.to_string()).unwrap_or_default(),
            undone: None,
            fate: None,
        }
    }
}

/// Rebuilds the entries that a proposal added to a journal, in order, with their hashes.
///
/// # Errors
/// The payload is not a valid proposal.
pub fn entries_of<'p>(mark: &Mark, payload: &'p [u8], journal: &str) -> Result<MarkEntries<'p>, LedgerError> {
    Ok(MarkEntries {
        mark: mark.clone(),
        journal: journal.to_owned(),
        commands: ProposalView::parse(payload)?.commands(),
        command: 0,
        entries: None,
        asked: v1::DurabilityClass::Unspecified,
        author: "",
        netted: None,
        request: None,
        entry: 0,
        done: 0,
        chain: mark.chain_before,
    })
}

/// The iterator of [`entries_of`]. It ends after an error.
pub struct MarkEntries<'p> {
    mark: Mark,
    journal: String,
    commands: Commands<'p>,
    /// The number of the next command.
    command: u32,
    /// The remaining entries of the command before it.
    entries: Option<Entries<'p>>,
    /// The class that this command asked for.
    asked: v1::DurabilityClass,
    /// Who has sent it.
    author: &'p str,
    netted: Option<&'p [u8]>,
    request: Option<crate::ledger::AppendView<'p>>,
    /// The number of the next entry in `entries`.
    entry: u32,
    done: u32,
    chain: Hash,
}

/// A position among the entries of a proposal, to continue there later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Passed {
    count: u32,
    chain: Hash,
}

impl<'p> MarkEntries<'p> {
    /// The current position.
    #[must_use]
    pub const fn passed(&self) -> Passed {
        Passed { count: self.done, chain: self.chain }
    }

    /// [`AppendView::netted`](crate::ledger::AppendView::netted) of the request of the entry that was returned last.
    #[must_use]
    pub const fn netted(&self) -> Option<&'p [u8]> {
        self.netted
    }

    /// The request of the entry that was returned last, with a number that tells it from the proposal's other requests.
    #[must_use]
    pub fn request(&self) -> Option<(u32, crate::ledger::AppendView<'p>)> {
        self.request.map(|request| (self.command, request))
    }

    /// Skips to a former position, without decoding or hashing the entries before it again.
    ///
    /// # Errors
    /// The payload holds fewer entries.
    pub fn behind(mut self, passed: Passed) -> Result<Self, LedgerError> {
        while self.done < passed.count {
            self.advance(Entries::pass)?;
            self.done += 1;
        }
        self.chain = passed.chain;
        Ok(self)
    }

    /// The position of the next entry, and its content.
    fn next_view(&mut self) -> Option<Result<(u32, EntryView<'p>), LedgerError>> {
        let position = self.done;
        if position >= self.mark.count {
            return None;
        }
        let view = self.advance(Entries::next);
        self.done = if view.is_ok() { position + 1 } else { self.mark.count };
        Some(view.map(|view| (position, view)))
    }

    /// Returns the next entry that was added, decoded by `read`.
    fn advance<T>(
        &mut self,
        read: impl Fn(&mut Entries<'p>) -> Option<Result<T, CanonicalError>>,
    ) -> Result<T, LedgerError> {
        loop {
            if let Some(entries) = &mut self.entries {
                while let Some(found) = read(entries) {
                    let number = self.entry;
                    self.entry += 1;
                    if !self.mark.skips(self.command - 1, number) {
                        return Ok(found?);
                    }
                }
            }
            let command = self.commands.next().ok_or(LedgerError::MarkMismatch)??;
            self.entries = match command {
                CommandView::Append(append)
                    if append.journal() == self.journal && !self.mark.skips(self.command, WHOLE_COMMAND) =>
                {
                    (self.asked, self.author, self.netted) =
                        (append.class(), append.author(), append.netted());
                    self.request = Some(append);
                    Some(append.entries())
                }
                _ => None,
            };
            self.command += 1;
            self.entry = 0;
        }
    }
}

/// An entry without its hashes, which are most of the cost of reading it.
#[derive(Debug, Clone, Copy)]
pub struct Unhashed<'p> {
    /// Its sequence number.
    pub seq: u64,
    /// The client's part.
    pub entry: EntryView<'p>,
    /// When it was recorded, microseconds since 1970.
    pub recorded_at_us: i64,
    /// Where it lies.
    pub booking: Booking,
    /// Whether it is booked.
    pub result: EntryResult,
    /// Who has sent it.
    pub author: &'p str,
}

impl<'p> Unhashed<'p> {
    fn hashed(self, asked: v1::DurabilityClass, chain_before: &Hash) -> StoredView<'p> {
        let Self { seq, entry, recorded_at_us, booking, result, author } = self;
        let hasher = entry.hasher();
        let content_hash = hasher.content_hash();
        let entry_hash = hasher.entry_hash(&self.store_part());
        let chain_hash = chain(chain_before, &entry_hash);
        StoredView {
            seq,
            entry,
            asked,
            recorded_at_us,
            booking,
            result,
            author,
            content_hash,
            entry_hash,
            chain_hash,
        }
    }

    /// Its store part.
    #[must_use]
    pub fn store_part(&self) -> StorePart {
        store_part(self.seq, self.recorded_at_us, self.booking.session, self.result, self.author)
    }

    /// SHA-256(content || store part).
    #[must_use]
    pub fn entry_hash(&self) -> Hash {
        self.entry.hasher().entry_hash(&self.store_part())
    }
}

impl<'p> MarkEntries<'p> {
    /// The entries from `seq` on, without their hashes.
    ///
    /// # Errors
    /// The payload holds fewer entries.
    pub fn unhashed_from(
        self,
        seq: u64,
    ) -> Result<impl Iterator<Item = Result<Unhashed<'p>, LedgerError>>, LedgerError> {
        let count = u32::try_from(seq.saturating_sub(self.mark.first_seq)).unwrap_or(u32::MAX);
        let mut rest = self.behind(Passed { count, chain: Hash::default() })?;
        Ok(std::iter::from_fn(move || rest.next_unhashed()))
    }

    /// Skips to the entry `seq`, and returns it. Afterwards the iterator's chain hashes mean nothing.
    ///
    /// # Errors
    /// The entry was passed already, or the payload does not hold it.
    pub fn unhashed_at(&mut self, seq: u64) -> Result<Unhashed<'p>, LedgerError> {
        while self.mark.first_seq + u64::from(self.done) < seq {
            self.advance(Entries::pass)?;
            self.done += 1;
        }
        self.next_unhashed().transpose()?.filter(|next| next.seq == seq).ok_or(LedgerError::MarkMismatch)
    }

    fn next_unhashed(&mut self) -> Option<Result<Unhashed<'p>, LedgerError>> {
        Some(self.next_view()?.map(|(position, entry)| self.mark.unhashed(position, entry, self.author)))
    }
}

impl<'p> Iterator for MarkEntries<'p> {
    type Item = Result<StoredView<'p>, LedgerError>;

    fn next(&mut self) -> Option<Self::Item> {
        let stored = self.next_unhashed()?.map(|next| next.hashed(self.asked, &self.chain));
        Some(stored.inspect(|stored| self.chain = stored.chain_hash))
    }
}
