//! Reads a proposal in place: its header, its commands, and the entries of an append.
//!
//! Invariant: reading never panics, whatever the bytes, and stops at the first error.

use tercet_proto::canonical::{
    AUTHOR_BYTES_MAX, CanonicalError, EntryView, JournalSettings, Reader, check_journal_name,
};
use tercet_proto::topology::Agreed;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::adoption_batch::AdoptionBatch;
use super::{
    Clause, Command, HAS_CLAUSES, KIND_ADOPT_ENTRIES, KIND_ADOPT_JOURNAL, KIND_APPEND, KIND_CLOSE_ALONE,
    KIND_CREATE_JOURNAL, KIND_CREATE_WITH_PLAIN_NAMES, KIND_DEGRADED_FOR, KIND_FORM_CLUSTER,
    KIND_MAP_JOURNAL, KIND_OPEN_EPOCH, KIND_RAISE_LEVEL, KIND_REBIRTH, KIND_RECORD_HISTORY,
    KIND_REGISTER_NODE, KIND_REVISE_TOPOLOGY, KIND_SET_ACCESS, KIND_SET_ENCRYPTION, KIND_SET_OPERATION,
    KIND_SET_POLICY, KIND_SET_PREFERENCE, KIND_SET_REGIME, KIND_SET_TOPOLOGY, NET_LIMITS, PROPOSAL_VERSION,
    PreparedCommand, ProposalHeader,
};
use crate::epoch::Record;
use crate::ledger::cluster::catalog::Registered;
use crate::ledger::cluster::operations::read_preference;
use crate::ledger::cluster::policies::read_policy;
use crate::ledger::cluster::rebirth::Rebirth;
use crate::ledger::cluster::regime::{read_budget, read_text};
use crate::placement::Cost;

/// A proposal, read in place.
#[derive(Debug, Clone, Copy)]
pub struct ProposalView<'a> {
    header: ProposalHeader,
    count: u32,
    body: &'a [u8],
}

impl<'a> ProposalView<'a> {
    /// Reads the header and checks the frames of all commands.
    ///
    /// # Errors
    /// An unknown version; frames that do not fill the bytes exactly.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("proposal")?;
        if version != PROPOSAL_VERSION {
            return Err(CanonicalError::Version { what: "proposal", found: version });
        }
        let header = ProposalHeader {
            leader: reader.u64("leader")?,
            leader_clock_us: reader.i64("leader's clock")?,
            city_watermark: reader.u64("city watermark")?,
            geo_watermark: reader.u64("geo watermark")?,
        };
        let count = reader.u32("commands")?;
        let body = reader.rest();
        for _ in 0..count {
            read_frame(&mut reader)?;
        }
        if !reader.is_empty() {
            return Err(CanonicalError::Invalid { what: "commands" });
        }
        Ok(Self { header, count, body })
    }

    /// The values that the leader stated for all commands.
    #[must_use]
    pub const fn header(&self) -> ProposalHeader {
        self.header
    }

    /// The number of commands.
    #[must_use]
    pub const fn command_count(&self) -> u32 {
        self.count
    }

    /// The commands, in order.
    #[must_use]
    pub const fn commands(&self) -> Commands<'a> {
        Commands { reader: Reader::new(self.body), left: self.count }
    }
}

impl PreparedCommand {
    /// The entries of an append, read again. Other commands have none.
    pub(crate) fn entries(&self) -> impl Iterator<Item = EntryView<'_>> {
        let entries = match (Commands { reader: Reader::new(&self.bytes), left: 1 }).next() {
            Some(Ok(CommandView::Append(append))) => Some(append.entries()),
            _ => None,
        };
        entries.into_iter().flatten().map_while(Result::ok)
    }

    /// What the append would cost a budget if all its entries were taken. `is_new` tells from a key whether the journal lacks the entry.
    /// Reads the command again, so it is only for requests that a budget may limit.
    #[must_use]
    pub fn cost(&self, is_new: impl Fn(&str) -> bool) -> Cost {
        let mut cost = Cost::default();
        for entry in self.entries().filter(|entry| is_new(entry.key())) {
            cost.entries += 1;
            // A hold moves nothing yet.
            let debits = entry.postings().filter(|posting| posting.side == Side::Debit);
            for debit in debits.filter(|_| entry.kind() != Kind::Hold) {
                let sum = cost.amounts.entry(debit.currency).or_default();
                *sum = sum.saturating_add(u128::from(debit.amount));
            }
        }
        cost
    }
}

fn read_frame<'a>(reader: &mut Reader<'a>) -> Result<(u8, &'a [u8]), CanonicalError> {
    let kind = reader.u8("command")?;
    let length = reader.u32("command length")?;
    let length = usize::try_from(length).map_err(|_| CanonicalError::Invalid { what: "command length" })?;
    Ok((kind, reader.bytes(length, "command")?))
}

/// The commands of a proposal. The iterator ends after the first one that cannot be read.
#[derive(Debug, Clone)]
pub struct Commands<'a> {
    reader: Reader<'a>,
    left: u32,
}

impl<'a> Iterator for Commands<'a> {
    type Item = Result<CommandView<'a>, CanonicalError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let view = read_frame(&mut self.reader).and_then(|(kind, body)| CommandView::read(kind, body));
        if view.is_err() {
            self.left = 0;
        }
        Some(view)
    }
}

/// One command, read in place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandView<'a> {
    /// Appends entries to a journal.
    Append(AppendView<'a>),
    /// Any other command.
    Other(Command),
}

impl<'a> CommandView<'a> {
    fn read(kind: u8, body: &'a [u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(body);
        let view = match kind {
            KIND_APPEND => return AppendView::read(reader).map(Self::Append),
            KIND_CREATE_JOURNAL => Command::CreateJournal(JournalSettings::read(&mut reader)?),
            KIND_CREATE_WITH_PLAIN_NAMES => {
                Command::CreateJournalWithPlainNames(JournalSettings::read(&mut reader)?)
            }
            KIND_MAP_JOURNAL => Command::MapJournal { name: read_name(&mut reader)?.to_owned() },
            KIND_CLOSE_ALONE => Command::CloseAlone { epoch: reader.u64("epoch")? },
            KIND_ADOPT_JOURNAL => {
                let name = read_name(&mut reader)?.to_owned();
                Command::AdoptJournal { name, group: reader.u32("group")? }
            }
            KIND_ADOPT_ENTRIES => {
                Command::AdoptEntries(Box::new(AdoptionBatch::read(read_name(&mut reader)?, &mut reader)?))
            }
            KIND_FORM_CLUSTER => {
                let cluster_id = reader.array("cluster id")?;
                let topology = Box::new(Agreed::decode(reader.rest())?);
                return Ok(Self::Other(Command::FormCluster { cluster_id, topology }));
            }
            KIND_SET_TOPOLOGY => {
                let follows = reader.u64("version")?;
                let topology = Box::new(Agreed::decode(reader.rest())?);
                return Ok(Self::Other(Command::SetTopology { follows, topology }));
            }
            KIND_REVISE_TOPOLOGY => {
                let follows = reader.u64("version")?;
                let topology = Box::new(Agreed::decode(reader.rest())?);
                return Ok(Self::Other(Command::ReviseTopology { follows, topology }));
            }
            KIND_RECORD_HISTORY => return Ok(Self::Other(Command::RecordHistory(reader.rest().to_vec()))),
            KIND_REBIRTH => return Ok(Self::Other(Command::Rebirth(Box::new(Rebirth::read(reader)?)))),
            KIND_REGISTER_NODE => {
                let node_id = reader.u64("node id")?;
                Command::RegisterNode { node_id, registered: Registered::read(&mut reader)? }
            }
            KIND_SET_ENCRYPTION => {
                let node_id = reader.u64("node id")?;
                let expected = match reader.u8("expected")? {
                    0 => false,
                    1 => true,
                    _ => return Err(CanonicalError::Invalid { what: "encryption" }),
                };
                Command::SetEncryption { node_id, expected }
            }
            KIND_RAISE_LEVEL => {
                let (level, count) = (reader.u16("level")?, reader.u16("nodes")?);
                let outside = (0..count).map(|_| reader.u64("node id")).collect::<Result<_, _>>()?;
                Command::RaiseLevel { level, outside }
            }
            KIND_OPEN_EPOCH => {
                let record = Record::decode(reader.rest())?;
                return Ok(Self::Other(Command::OpenEpoch(Box::new(record))));
            }
            KIND_DEGRADED_FOR => {
                let since_index = reader.u64("since")?;
                Command::DegradedFor { since_index, elapsed_ms: reader.u64("elapsed")? }
            }
            KIND_SET_PREFERENCE => Command::SetPreference(read_preference(&mut reader)?),
            KIND_SET_OPERATION => {
                let (id, lasts_ms) = (reader.u64("id")?, reader.u64("lasts")?);
                Command::SetOperation { id, lasts_ms, what: read_text(&mut reader)? }
            }
            KIND_SET_ACCESS => {
                let follows = reader.u64("version")?;
                Command::SetAccess { follows, toml: read_text(&mut reader)? }
            }
            KIND_SET_POLICY => {
                let at_once = match reader.u8("at once")? {
                    0 => false,
                    1 => true,
                    _ => return Err(CanonicalError::Invalid { what: "policy" }),
                };
                Command::SetPolicy { policy: read_policy(&mut reader)?, at_once }
            }
            KIND_SET_REGIME => {
                let (is_degraded, reason) = (reader.u8("regime")?, read_text(&mut reader)?);
                let degraded = match is_degraded {
                    0 => None,
                    1 => Some(read_budget(&mut reader)?),
                    _ => return Err(CanonicalError::Invalid { what: "regime" }),
                };
                Command::SetRegime { reason, degraded }
            }
            // A command of a later version.
            _ => return Err(CanonicalError::Version { what: "command", found: kind }),
        };
        if !reader.is_empty() {
            return Err(CanonicalError::Invalid { what: "command length" });
        }
        Ok(Self::Other(view))
    }
}

fn read_name<'a>(reader: &mut Reader<'a>) -> Result<&'a str, CanonicalError> {
    let name = reader.short_text("journal name")?;
    check_journal_name(name, "").map_err(|_| CanonicalError::Invalid { what: "journal name" })?;
    Ok(name)
}

/// An append, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendView<'a> {
    journal: &'a str,
    class: DurabilityClass,
    on_refusal: OnRefusal,
    net_limits: bool,
    clauses: &'a [u8],
    author: &'a str,
    count: u32,
    entries: &'a [u8],
    witnesses: &'a [u8],
    witness_count: u16,
}

impl<'a> AppendView<'a> {
    fn read(mut reader: Reader<'a>) -> Result<Self, CanonicalError> {
        let journal = reader.short_text("journal name")?;
        let class = DurabilityClass::try_from(i32::from(reader.u8("class")?))
            .map_err(|_| CanonicalError::Invalid { what: "class" })?;
        let on_refusal = reader.u8("on refusal")?;
        let (has_clauses, on_refusal) = (on_refusal & HAS_CLAUSES != 0, on_refusal & !HAS_CLAUSES);
        let net_limits = on_refusal == NET_LIMITS;
        let on_refusal = OnRefusal::try_from(if net_limits { 0 } else { i32::from(on_refusal) })
            .map_err(|_| CanonicalError::Invalid { what: "on refusal" })?;
        let author = reader.short_text("author")?;
        if author.len() > AUTHOR_BYTES_MAX {
            return Err(CanonicalError::Invalid { what: "author" });
        }
        let length = if has_clauses { reader.u32("clauses")? as usize } else { 0 };
        let clauses = reader.bytes(length, "clauses")?;
        let mut each = Reader::new(clauses);
        while !each.is_empty() {
            Clause::read(&mut each)?;
        }
        let (count, length) = (reader.u32("entries")?, reader.u32("entries")?);
        let length = usize::try_from(length).map_err(|_| CanonicalError::Invalid { what: "entries" })?;
        let entries = reader.bytes(length, "entries")?;
        let witness_count = reader.u16("witnesses")?;
        let witnesses = reader.rest();
        let mut next = 0;
        for _ in 0..witness_count {
            let (entry, _) = read_witness(&mut reader)?;
            if entry < next || entry >= count {
                return Err(CanonicalError::Invalid { what: "witnesses" });
            }
            next = entry + 1;
        }
        if !reader.is_empty() {
            return Err(CanonicalError::Invalid { what: "witnesses" });
        }
        Ok(Self {
            journal,
            class,
            on_refusal,
            net_limits,
            clauses,
            author,
            count,
            entries,
            witnesses,
            witness_count,
        })
    }

    /// The contents of the entries that the request's entries are about, by the numbers of the latter.
    pub(crate) fn witnesses(&self) -> impl Iterator<Item = (u32, &'a [u8])> + use<'a> {
        let mut reader = Reader::new(self.witnesses);
        (0..self.witness_count).map_while(move |_| read_witness(&mut reader).ok())
    }

    /// How many entries it can have: the stated number, unless its bytes are too few for that.
    pub(crate) fn entries_max(&self) -> usize {
        const ENTRY_BYTES_MIN: usize = 16;
        (self.count as usize).min(self.entries.len() / ENTRY_BYTES_MIN)
    }

    pub(crate) const fn witness_count(&self) -> usize {
        self.witness_count as usize
    }

    pub(crate) fn clauses(&self) -> impl Iterator<Item = Clause<'a>> + use<'a> {
        let mut reader = Reader::new(self.clauses);
        std::iter::from_fn(move || if reader.is_empty() { None } else { Clause::read(&mut reader).ok() })
    }

    /// The bytes of its entries, if it has conditions.
    #[must_use]
    pub fn conditional(&self) -> Option<&'a [u8]> {
        self.clauses().any(Clause::is_condition).then_some(self.entries)
    }

    /// The seqs of the entries whose references it may use again.
    pub fn repeated_references(&self) -> impl Iterator<Item = u64> + use<'a> {
        self.clauses().filter_map(|clause| if let Clause::Repeats(seq) = clause { Some(seq) } else { None })
    }

    /// Whether its ACCOUNT entries are judged as a writer's.
    #[must_use]
    pub fn is_by_writer(&self) -> bool {
        self.clauses().any(|clause| clause == Clause::ByWriter)
    }

    /// Whether its sender has answered all doubts about repetitions.
    #[must_use]
    pub fn is_not_repeated(&self) -> bool {
        self.clauses().any(|clause| clause == Clause::NotRepeated)
    }

    /// The journal's name.
    #[must_use]
    pub const fn journal(&self) -> &'a str {
        self.journal
    }

    /// The class that was asked for. Unspecified: the journal's default.
    #[must_use]
    pub const fn class(&self) -> DurabilityClass {
        self.class
    }

    /// Whether an entry that the state refuses is recorded, instead of refusing the whole request.
    #[must_use]
    pub fn records_refusals(&self) -> bool {
        self.on_refusal == OnRefusal::Record
    }

    /// The bytes of its entries, if limits are judged on their net.
    #[must_use]
    pub const fn netted(&self) -> Option<&'a [u8]> {
        if self.net_limits { Some(self.entries) } else { None }
    }

    /// Who has sent the request. Empty: nobody knows.
    #[must_use]
    pub const fn author(&self) -> &'a str {
        self.author
    }

    /// The number of entries in the request.
    #[must_use]
    pub const fn entry_count(&self) -> u32 {
        self.count
    }

    /// The entries, in order.
    #[must_use]
    pub const fn entries(&self) -> Entries<'a> {
        Entries { rest: self.entries, left: self.count }
    }
}

fn read_witness<'a>(reader: &mut Reader<'a>) -> Result<(u32, &'a [u8]), CanonicalError> {
    let (entry, length) = (reader.u32("witness")?, reader.u32("witness")?);
    let length = usize::try_from(length).map_err(|_| CanonicalError::Invalid { what: "witness" })?;
    Ok((entry, reader.bytes(length, "witness")?))
}

/// The entries of an append. The iterator ends after the first one that cannot be read.
#[derive(Debug, Clone)]
pub struct Entries<'a> {
    rest: &'a [u8],
    left: u32,
}

impl<'a> Entries<'a> {
    /// Skips the next entry like [`Entries::pass`], and returns its bytes.
    pub(crate) fn next_bytes(&mut self) -> Option<Result<&'a [u8], CanonicalError>> {
        let before = self.rest;
        Some(self.pass()?.map(|()| &before[..before.len() - self.rest.len()]))
    }

    /// Skips the next entry without decoding it.
    pub(crate) fn pass(&mut self) -> Option<Result<(), CanonicalError>> {
        self.left = self.left.checked_sub(1)?;
        match EntryView::frame(self.rest) {
            Ok((_, rest)) => {
                self.rest = rest;
                Some(Ok(()))
            }
            Err(error) => {
                self.left = 0;
                Some(Err(error))
            }
        }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<EntryView<'a>, CanonicalError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        match EntryView::parse(self.rest) {
            Ok((_, rest)) if self.left == 0 && !rest.is_empty() => {
                Some(Err(CanonicalError::Invalid { what: "entries" }))
            }
            Ok((view, rest)) => {
                self.rest = rest;
                Some(Ok(view))
            }
            Err(error) => {
                self.left = 0;
                Some(Err(error))
            }
        }
    }
}
