//! Lists the entries of an old history that lie behind the position.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tercet_proto::canonical::{EntryResult, EntryView, Hash, sha256};
use tercet_proto::v1;

use super::evidence::{Evidence, evidence};
use super::{History, SalvageError, fault};
use crate::ledger::{AppendView, Booking, Journal, Mark, entries_of};
use crate::placement::Class;

/// An entry that the old disks hold behind the position.
#[derive(Debug, Clone)]
pub struct Found {
    /// Its journal.
    pub journal: String,
    /// What its client sent.
    pub entry: v1::Entry,
    /// The hash of that.
    pub content_hash: Hash,
    /// Its seq and its hash in the old history.
    pub receipt: Option<(u64, Hash)>,
    /// The recorded time, or the leader's clock if it was never applied.
    pub recorded_at_us: i64,
    /// The class that it was sent with.
    pub class: Class,
    /// How certain it is that its client has a receipt.
    pub evidence: Evidence,
    outcome: Option<(EntryResult, Booking)>,
    request: Request,
    is_behind_gap: bool,
    is_unlikely: bool,
    may_be_shown: bool,
}

/// What is known of the request that an entry came with.
#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    /// Its log index and its place in the proposal, if it was all or nothing.
    atomic: Option<(u64, u32)>,
    /// Its hash, if it had net limits or conditions.
    net: Option<Hash>,
    has_conditions: bool,
    is_not_repeated: bool,
    is_by_writer: bool,
    /// The keys of the entries whose references it may use again.
    repeats: Vec<String>,
}

impl Request {
    pub(super) fn of(append: &AppendView<'_>, place: (u64, u32)) -> Self {
        Self {
            atomic: (!append.records_refusals()).then_some(place),
            net: append.netted().or(append.conditional()).map(sha256),
            has_conditions: append.conditional().is_some(),
            is_not_repeated: append.is_not_repeated(),
            is_by_writer: append.is_by_writer(),
            repeats: Vec::new(),
        }
    }
}

impl History<'_> {
    /// The entries behind the position, journal by journal in their order. At the end those that are not in the old ledger.
    pub fn entries(&self) -> impl Iterator<Item = Result<Found, SalvageError>> {
        // What was refused must not be appended now.
        let is_refused = |found: &Found| found.outcome.is_some_and(|(result, _)| !result.is_booked());
        self.entries_and_refusals().filter(move |found| !found.as_ref().is_ok_and(is_refused))
    }

    /// The same, with those that were recorded as refused.
    pub fn entries_and_refusals(&self) -> impl Iterator<Item = Result<Found, SalvageError>> {
        let mut seen = BTreeSet::new();
        let requests = self.outside.chunk_by(|one, next| {
            one.request.net.is_some() && (&one.journal, one.request.net) == (&next.journal, next.request.net)
        });
        let outside = requests.flat_map(move |request| {
            match request.iter().try_fold(true, |has_all, found| Ok(has_all && self.has(found)?)) {
                Ok(true) => Vec::new(),
                Ok(false) => {
                    let unseen = request
                        .iter()
                        .filter(|one| seen.insert((&one.journal, one.content_hash, one.request.net)));
                    unseen.cloned().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            }
        });
        let held = self.journals.iter().flat_map(|(journal, seqs)| self.of_journal(journal, seqs));
        held.chain(outside)
    }

    fn of_journal(
        &self,
        journal: &str,
        seqs: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = Result<Found, SalvageError>> {
        let (mut next, last) = (*seqs.start(), *seqs.end());
        let proposals = std::iter::from_fn(move || {
            let mark = (next <= last).then(|| self.mark_of(journal, next))?;
            next = mark.as_ref().map_or(last + 1, |mark| mark.first_seq + u64::from(mark.count));
            let found = mark.and_then(|mark| self.proposal_of(journal, &mark));
            Some(found.map_or_else(|error| vec![Err(error)], |found| found.into_iter().map(Ok).collect()))
        });
        proposals.flatten()
    }

    fn mark_of(&self, journal: &str, seq: u64) -> Result<Mark, SalvageError> {
        let failed = |error: &dyn std::fmt::Display| fault(&format!("journal {journal}, seq {seq}"), error);
        self.ledger
            .locate(journal, seq)
            .map_err(|error| failed(&error))?
            .ok_or_else(|| failed(&"it is not found"))
    }

    /// The proposal of a mark. None: it lies in a hole, and only a checkpoint knows of it.
    fn payload_of(&self, mark: &Mark) -> Result<Option<bytes::Bytes>, SalvageError> {
        match self.log.read(mark.log_index)? {
            None if !self.lost().any(|lost| lost.contains(&mark.log_index)) => {
                Err(fault(&format!("record {}", mark.log_index), &"it cannot be read again"))
            }
            record => Ok(record.map(|record| record.payload)),
        }
    }

    /// The key and content hash of an entry. None: it lies in a hole.
    fn name_of(&self, journal: &str, seq: u64) -> Result<Option<(String, Hash)>, SalvageError> {
        let mark = self.mark_of(journal, seq)?;
        let Some(payload) = self.payload_of(&mark)? else { return Ok(None) };
        let entries = entries_of(&mark, &payload, journal).and_then(|entries| entries.unhashed_from(seq));
        let first = entries
            .and_then(|mut entries| entries.next().transpose())
            .map_err(|error| fault(&journal, &error))?;
        Ok(first.map(|stored| (stored.entry.key().to_owned(), stored.entry.hasher().content_hash())))
    }

    /// The entries that one proposal has added to a journal.
    fn proposal_of(&self, journal: &str, mark: &Mark) -> Result<Vec<Found>, SalvageError> {
        let failed = |error: &dyn std::fmt::Display| {
            fault(&format!("journal {journal}, seq {}", mark.first_seq), error)
        };
        let Some(payload) = self.payload_of(mark)? else { return Ok(Vec::new()) };
        let default = self.ledger.journal(journal).map_or(Class::City, Journal::class);
        let mut entries = entries_of(mark, &payload, journal).map_err(|error| failed(&error))?;
        // What the gap has changed, accounts and funds for example, is missing here. So what the city has booked may look refused,
        // and the other way round.
        let is_exact = self.gap.is_none_or(|gap| mark.log_index < gap);
        let (mut found, mut current, mut request) = (Vec::new(), None, Request::default());
        while let Some(stored) = entries.next() {
            let stored = stored.map_err(|error| failed(&error))?;
            if let Some((number, append)) = entries.request().filter(|(number, _)| current != Some(*number)) {
                (current, request) = (Some(number), Request::of(&append, (mark.log_index, number)));
                for seq in
                    append.repeated_references().filter(|seq| is_exact && (1..stored.seq).contains(seq))
                {
                    request.repeats.extend(self.name_of(journal, seq)?.map(|(key, _)| key));
                }
            }
            let class = Class::of_request(stored.asked, default);
            let evidence = match is_exact {
                true => evidence(class, mark.log_index, self.placed.shown, self.possible),
                false => Evidence::Possible,
            };
            let at = (journal, stored.recorded_at_us, class, evidence);
            found.push(Found {
                receipt: is_exact.then_some((stored.seq, stored.entry_hash)),
                outcome: is_exact.then_some((stored.result, stored.booking)),
                is_unlikely: evidence == Evidence::Possible && mark.log_index > self.likely.of(class),
                may_be_shown: self.answered_early && mark.log_index <= self.possible.city,
                ..Found::new(&stored.entry, at, request.clone(), !is_exact)
            });
        }
        Ok(found)
    }

    /// Whether the old ledger has the same entry, too: its client has sent it again.
    fn has(&self, found: &Found) -> Result<bool, SalvageError> {
        let known = self.ledger.locate_key(&found.journal, &found.entry.key);
        let Some(seq) = known.map_err(|error| fault(&found.journal, &error))? else { return Ok(false) };
        Ok(self.name_of(&found.journal, seq)?.is_some_and(|(_, hash)| hash == found.content_hash))
    }
}

impl Found {
    /// How and where the old ledger recorded it. None: it is not in that ledger, or something before it is missing.
    #[must_use]
    pub const fn outcome(&self) -> Option<(EntryResult, Booking)> {
        self.outcome
    }

    /// Whether its request had conditions. They were about the lost history, so a person has to decide whether it is booked again.
    #[must_use]
    pub const fn has_conditions(&self) -> bool {
        self.request.has_conditions
    }

    /// Names its request, if that had net limits or conditions.
    #[must_use]
    pub const fn net_request(&self) -> Option<Hash> {
        self.request.net
    }

    /// Tells its request from the others of its group, if that request was all or nothing.
    #[must_use]
    pub const fn atomic_request(&self) -> Option<(u64, u32)> {
        self.request.atomic
    }

    /// The keys of the entries whose references its request was allowed to use again.
    #[must_use]
    pub fn repeats_references_of(&self) -> &[String] {
        &self.request.repeats
    }

    /// Whether its request had answered all doubts about repetitions.
    #[must_use]
    pub const fn is_not_repeated(&self) -> bool {
        self.request.is_not_repeated
    }

    /// Whether the ACCOUNT entries of its request were judged as a writer's.
    #[must_use]
    pub const fn is_by_writer(&self) -> bool {
        self.request.is_by_writer
    }

    /// Whether records before it are lost, and no checkpoint has their effects. Then nobody can tell whether it was booked or refused.
    #[must_use]
    pub const fn is_behind_gap(&self) -> bool {
        self.is_behind_gap
    }

    /// Whether its client can have a receipt only if a survivor took over from an older copy of its directory.
    #[must_use]
    pub const fn is_unlikely(&self) -> bool {
        self.is_unlikely
    }

    /// Whether a look-up or a refusal can have shown it, even if its client has no receipt.
    #[must_use]
    pub const fn may_be_shown(&self) -> bool {
        self.may_be_shown
    }

    pub(super) fn new(
        view: &EntryView<'_>,
        (journal, recorded_at_us, class, evidence): (&str, i64, Class, Evidence),
        request: Request,
        is_behind_gap: bool,
    ) -> Self {
        Self {
            journal: journal.to_owned(),
            entry: view.to_proto(),
            content_hash: view.hasher().content_hash(),
            receipt: None,
            recorded_at_us,
            class,
            evidence,
            outcome: None,
            request,
            is_behind_gap,
            is_unlikely: false,
            may_be_shown: false,
        }
    }
}
