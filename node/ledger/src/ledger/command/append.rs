//! Validates and encodes a client's append.
//!
//! Invariant: everything that does not depend on the journal's state is checked here, before anything is proposed.

use std::sync::OnceLock;

use tercet_proto::canonical::{
    AUTHOR_BYTES_MAX, AccountNames, CanonicalError, CurrencySpec, Reader, check_journal_name,
};
use tercet_proto::limits::{MAX_TARGETS_BYTES, RESERVED_JOURNAL_PREFIX};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AppendRequest, DurabilityClass, Entry};

use super::clauses::{Clause, HeldReturn};
use super::{FRAME_BYTES, HAS_CLAUSES, KIND_APPEND, NET_LIMITS, PreparedCommand, clauses, frame, put_name};

/// The end of an append without witnesses.
const NO_WITNESSES: [u8; 2] = [0; 2];

impl PreparedCommand {
    /// Validates and encodes a client's append. Checks everything that does not depend on the journal's state.
    ///
    /// # Errors
    /// A [`Refusal`] naming the field at fault, e.g. `entries[3].postings[0].amount`.
    pub fn append(request: &AppendRequest) -> Result<Self, Refusal> {
        Self::append_by(request, "")
    }

    /// Like [`PreparedCommand::append`], and names who has sent the request.
    ///
    /// # Errors
    /// A [`Refusal`] naming the field at fault.
    pub fn append_by(request: &AppendRequest, author: &str) -> Result<Self, Refusal> {
        Self::append_covering(&request.into(), author, &[])
    }

    /// Like [`PreparedCommand::append_by`]. The request is refused if one of these sessions is FINAL in its currency. That needs level 4.
    ///
    /// # Errors
    /// A [`Refusal`] naming the field at fault.
    pub fn append_covering(
        request: &Submission,
        author: &str,
        covers: &[(u32, &str)],
    ) -> Result<Self, Refusal> {
        check_not_reserved(&request.journal)?;
        Self::encode(request, author, covers, AccountNames::New)
    }

    /// Like [`PreparedCommand::append_by`], but accounts may have hidden characters. The caller checks that the journal has those accounts
    /// already.
    ///
    /// # Errors
    /// A [`Refusal`] naming the field at fault.
    pub fn append_to_known_accounts(request: &Submission, author: &str) -> Result<Self, Refusal> {
        check_not_reserved(&request.journal)?;
        Self::encode(request, author, &[], AccountNames::Stored)
    }

    /// An append of `entry_count` entries that are encoded already, one after the other, without an author. They are not validated.
    ///
    /// # Errors
    /// The journal's name is invalid, or the entries are too large.
    pub fn append_encoded(
        journal: &str,
        asked: DurabilityClass,
        entry_count: usize,
        client_parts: &[u8],
    ) -> Result<Self, Refusal> {
        check_journal_name(journal, "journal")?;
        let class = check_class(asked.into())?;
        let on_refusal = check_on_refusal(OnRefusal::RefuseAll.into())?;
        let mut bytes = Vec::with_capacity(client_parts.len() + 128);
        frame(&mut bytes, KIND_APPEND, |out| {
            put_name(out, journal);
            out.extend_from_slice(&[class, on_refusal]);
            put_name(out, "");
            put_entries(out, entry_count, client_parts);
        })?;
        Ok(Self {
            bytes,
            journal: Some(journal.to_owned()),
            entry_count,
            asked,
            has_odd_names: false,
            class: OnceLock::new(),
        })
    }

    /// Like [`PreparedCommand::append_by`], but also accepts the system's own journals.
    ///
    /// # Errors
    /// A [`Refusal`] naming the field at fault.
    pub fn system_append(request: &Submission, author: &str) -> Result<Self, Refusal> {
        Self::encode(request, author, &[], AccountNames::New)
    }

    fn encode(
        request: &Submission,
        author: &str,
        covers: &[(u32, &str)],
        names: AccountNames,
    ) -> Result<Self, Refusal> {
        debug_assert!(author.len() <= AUTHOR_BYTES_MAX, "{author}");
        check_journal_name(&request.journal, "journal")?;
        let class = check_class(request.durability_class)?;
        let mut on_refusal = check_on_refusal(request.on_refusal)?;
        let mut clauses = Vec::new();
        if request.unusual().is_some() || !covers.is_empty() {
            let request = &*request.message();
            on_refusal = if request.net_limits { check_netted(request)? } else { on_refusal };
            clauses = clauses::encode(request, covers)?;
            check_alone(request)?;
            check_level_two(request)?;
        }
        let client_parts = request.client_parts(names)?;
        let mut bytes = Vec::with_capacity(
            client_parts.len() + clauses.len() + request.journal.len() + author.len() + 32,
        );
        frame(&mut bytes, KIND_APPEND, |out| {
            put_name(out, &request.journal);
            out.push(class);
            out.push(if clauses.is_empty() { on_refusal } else { on_refusal | HAS_CLAUSES });
            put_name(out, author);
            if !clauses.is_empty() {
                out.extend_from_slice(&u32::try_from(clauses.len()).unwrap_or(u32::MAX).to_le_bytes());
                out.extend_from_slice(&clauses);
            }
            put_entries(out, request.entry_count(), client_parts);
        })?;
        Ok(Self {
            bytes,
            journal: Some(request.journal.clone()),
            entry_count: request.entry_count(),
            asked: request.class(),
            has_odd_names: request.has_odd_names(),
            class: OnceLock::new(),
        })
    }

    /// The same command with other bytes.
    fn with_bytes(&self, bytes: Vec<u8>) -> Self {
        Self { bytes, journal: self.journal.clone(), class: self.class.clone(), ..*self }
    }

    /// The same amendment for unique references, including the rules of level 5.
    ///
    /// # Errors
    /// It is no append.
    pub fn with_payment_rules(&self) -> Result<Self, Refusal> {
        self.with_clauses([Clause::PaymentRules])
    }

    /// The same append, on condition that its proposal creates the journal.
    ///
    /// # Errors
    /// It is no append.
    pub fn only_with_creation(&self) -> Result<Self, Refusal> {
        self.with_clauses([Clause::JustCreated])
    }

    /// The same append, whose ACCOUNT entries may do only what writers may. That needs level 6.
    ///
    /// # Errors
    /// It is no append.
    pub fn by_writer(&self) -> Result<Self, Refusal> {
        self.with_clauses([Clause::ByWriter])
    }

    /// The same append with what the leader has read about its returns of POSTs.
    ///
    /// # Errors
    /// It is no append.
    pub fn with_held_returns(&self, returns: &[HeldReturn]) -> Result<Self, Refusal> {
        self.with_clauses(returns.iter().copied().map(Clause::HeldReturn))
    }

    /// Adds clauses behind the caller's, which so keep their numbers.
    fn with_clauses(&self, added: impl IntoIterator<Item = Clause<'static>>) -> Result<Self, Refusal> {
        let split = || -> Result<_, CanonicalError> {
            let mut reader = Reader::new(self.bytes.get(FRAME_BYTES..).unwrap_or_default());
            let names =
                (reader.short_text("journal")?, reader.array::<2>("flags")?, reader.short_text("author")?);
            let length = if names.1[1] & HAS_CLAUSES == 0 { 0 } else { reader.u32("clauses")? };
            Ok((names, reader.bytes(length as usize, "clauses")?.to_vec(), reader.rest()))
        };
        let ((journal, [class, on_refusal], author), mut clauses, rest) =
            split().map_err(|error| Refusal::new(Reason::Internal, "", error.to_string()))?;
        added.into_iter().for_each(|clause| clause.write(&mut clauses));
        let mut bytes = Vec::with_capacity(self.bytes.len() + clauses.len() + 4);
        frame(&mut bytes, KIND_APPEND, |out| {
            put_name(out, journal);
            out.extend([class, on_refusal | HAS_CLAUSES]);
            put_name(out, author);
            out.extend_from_slice(&u32::try_from(clauses.len()).unwrap_or(u32::MAX).to_le_bytes());
            out.extend_from_slice(&clauses);
            out.extend_from_slice(rest);
        })?;
        Ok(self.with_bytes(bytes))
    }

    /// The same append with the contents of the entries that its entries are about. `witnesses`: the number of the entry in the request, and
    /// its target's content, ascending.
    ///
    /// # Errors
    /// REQUEST_TOO_LARGE.
    pub fn with_witnesses(&self, witnesses: &[(u32, Vec<u8>)]) -> Result<Self, Refusal> {
        let bytes: usize = witnesses.iter().map(|(_, content)| content.len() + 8).sum();
        let count =
            u16::try_from(witnesses.len()).ok().filter(|_| bytes <= MAX_TARGETS_BYTES + 8 * witnesses.len());
        let Some(count) = count else {
            let message =
                format!("the entries that the links name have {bytes} bytes together: send fewer at a time");
            return Err(Refusal::new(Reason::RequestTooLarge, "entries", message));
        };
        debug_assert!(self.bytes.ends_with(&NO_WITNESSES), "an append without witnesses");
        let (start, end) = (FRAME_BYTES, self.bytes.len() - NO_WITNESSES.len());
        let mut with = Vec::with_capacity(self.bytes.len() + bytes);
        frame(&mut with, KIND_APPEND, |out| {
            out.extend_from_slice(&self.bytes[start..end]);
            out.extend_from_slice(&count.to_le_bytes());
            for (entry, content) in witnesses {
                out.extend_from_slice(&entry.to_le_bytes());
                out.extend_from_slice(&u32::try_from(content.len()).unwrap_or(u32::MAX).to_le_bytes());
                out.extend_from_slice(content);
            }
        })?;
        Ok(self.with_bytes(with))
    }
}

/// Writes the end of an append without witnesses.
fn put_entries(out: &mut Vec<u8>, entry_count: usize, client_parts: &[u8]) {
    // The frame is refused if either needs more than 32 bits.
    for number in [entry_count, client_parts.len()] {
        out.extend_from_slice(&u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes());
    }
    out.extend_from_slice(client_parts);
    out.extend_from_slice(&NO_WITNESSES);
}

fn check_not_reserved(journal: &str) -> Result<(), Refusal> {
    if journal.starts_with(RESERVED_JOURNAL_PREFIX) {
        let message = format!("journals that begin with {RESERVED_JOURNAL_PREFIX} are the system's");
        return Err(Refusal::new(Reason::JournalReserved, "journal", message));
    }
    Ok(())
}

fn check_class(class: i32) -> Result<u8, Refusal> {
    match DurabilityClass::try_from(class) {
        Ok(DurabilityClass::Unspecified) => Ok(0),
        Ok(DurabilityClass::City) => Ok(1),
        Ok(DurabilityClass::Geo) => Ok(2),
        Err(_) => {
            let message = format!("{class} is no durability class");
            Err(Refusal::new(Reason::ClassInvalid, "durability_class", message))
        }
    }
}

fn check_on_refusal(asked: i32) -> Result<u8, Refusal> {
    match OnRefusal::try_from(asked) {
        Ok(OnRefusal::RefuseAll | OnRefusal::RefuseAllConditional) => Ok(0),
        Ok(OnRefusal::Record) => Ok(1),
        Err(_) => {
            let message = format!("{asked} is not known");
            Err(Refusal::new(Reason::RequestMalformed, "on_refusal", message))
        }
    }
}

/// A request with net limits is all or nothing, and has only payments. Those all lie in the open session.
fn check_netted(request: &AppendRequest) -> Result<u8, Refusal> {
    if request.on_refusal() == OnRefusal::Record {
        let message = "a request with net limits is booked as a whole or not at all";
        return Err(Refusal::new(Reason::RequestMalformed, "on_refusal", message));
    }
    let Some(at) = request.entries.iter().position(|entry| entry.kind() != Kind::Payment) else {
        return Ok(NET_LIMITS);
    };
    let message = "a request with net limits has only PAYMENT entries";
    Err(Refusal::new(Reason::KindInvalid, format!("entries[{at}].kind"), message))
}

/// Entries that end a session change what those after them mean, so they come alone.
fn check_alone(request: &AppendRequest) -> Result<(), Refusal> {
    let ends = |entry: &Entry| matches!(entry.kind(), Kind::Cutoff | Kind::Session);
    match request.entries.iter().position(ends).filter(|_| request.entries.len() > 1) {
        Some(at) => {
            let message = "a CUTOFF or SESSION must be alone in its request";
            Err(Refusal::new(Reason::KindInvalid, format!("entries[{at}].kind"), message))
        }
        None => Ok(()),
    }
}

/// Entries of level 2 are judged by the state before their request, so they share it with nothing that changes that state.
fn check_level_two(request: &AppendRequest) -> Result<(), Refusal> {
    let Some(at) = request.entries.iter().position(|entry| entry.kind().needs_level_two()) else {
        return Ok(());
    };
    let is_settlement = |entry: &Entry| entry.kind() == Kind::Settlement;
    if request.entries.len() > 1 && !request.entries.iter().all(is_settlement) {
        let message =
            "a DAY_SEAL or AMENDMENT must be alone in its request, and a SETTLEMENT only with its like";
        return Err(Refusal::new(Reason::KindInvalid, format!("entries[{at}].kind"), message));
    }
    let Some(Body::Amendment(amendment)) = &request.entries[at].body else { return Ok(()) };
    for (number, currency) in amendment.add_currencies.iter().enumerate() {
        let known = CurrencySpec::of_iso(&currency.code).map(|known| u32::from(known.digits));
        if let Some((asked, known)) = currency.digits.zip(known).filter(|(asked, known)| asked != known) {
            let field = format!("entries[{at}].amendment.add_currencies[{number}].digits");
            let message = format!("{} has {known} digits (ISO 4217), not {asked}", currency.code);
            return Err(Refusal::new(Reason::CurrencyConflict, field, message));
        }
    }
    Ok(())
}
