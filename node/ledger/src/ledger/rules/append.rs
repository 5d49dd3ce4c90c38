//! Applies one append: replays, conflicts, sequence numbers, effects.
//!
//! Invariants: an append is applied completely or not at all; an entry whose key is known with equal content adds nothing, whatever has
//! changed since; after a refusal, the journal and the keys are as before. If a request wants refusals recorded, an entry that the state
//! refuses becomes one without effect, and this is final for its key.

mod conflicts;
mod outcome;

use std::mem::take;

use smallvec::SmallVec;
use tercet_proto::canonical::{EntryResult, EntryView, Hash, HashedEntry, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

use self::conflicts::{Conflict, conflict_refusal};
pub use self::outcome::EntryOutcome;
use super::booking::{Effects, Target};
use super::claims;
use super::clearing::Pending;
use super::conditions;
use super::references::{self, Obstacle, Resolved};
use super::repeated::Repeated;
use super::wording::{RefusedEntry, after_earlier_entries};
use crate::ledger::command::{AppendView, Clause};
use crate::ledger::journal::Journal;
use crate::ledger::journal::days::Booking;
use crate::ledger::journal::keys::{JournalKey, Keys, READ_AHEAD};
use crate::ledger::storage::key_record::{CONTENT_BYTES, KeyRecord};
use crate::ledger::storage::store::LedgerError;

/// The content of the entry that another one is about.
pub(crate) struct Witness<'p> {
    /// The number of the other entry in its append.
    pub(crate) entry: u32,
    pub(crate) content: &'p [u8],
    pub(crate) hash: Hash,
}

/// An append, with what was computed for all appends of its proposal together.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a, 'p> {
    pub(crate) view: &'a AppendView<'p>,
    pub(crate) entries: &'a [HashedEntry<'p>],
    /// The entries' keys, unless the journal is as new as the proposal.
    pub(crate) keys: &'a [Option<JournalKey>],
    pub(crate) witnesses: &'a [Witness<'p>],
}

/// An append that was carried out.
pub(crate) struct Appended {
    pub(crate) entries: Vec<EntryOutcome>,
    /// The numbers in the request of the entries that added nothing.
    pub(crate) skipped: Vec<u32>,
    /// The sequence numbers of those that are recorded as refused, and why.
    pub(crate) refused: Vec<(u64, EntryResult)>,
}

/// Why an append was not carried out.
pub(crate) enum Declined {
    Refused(Refusal),
    /// An entry is about another one that is in the journal, but the leader had not applied that one when it proposed this request, so it sent
    /// no witness. It has to look again.
    Unwitnessed,
}

/// Applies an append to its journal. `admit` sees the effects last, and how many entries are new. It can still refuse them. The entry
/// hashes and chain hashes are left to [`extend_chains`](crate::ledger::hashing::extend_chains).
pub(crate) fn append(
    journal: &mut Journal,
    keys: &mut Keys,
    request: Request<'_, '_>,
    (log_index, recorded_at_us): (u64, i64),
    admit: impl FnOnce(&Journal, &Effects, u64) -> Result<(), Refusal>,
) -> Result<Result<Appended, Declined>, LedgerError> {
    let Request { view, entries, .. } = request;
    if view.netted().is_some() && !journal.options.has_net_requests {
        (journal.options.has_net_requests, journal.dirty) = (true, true);
    }
    let mut unmet = None;
    if view.clauses().next().is_some() {
        journal.dirty |= !std::mem::replace(&mut journal.options.has_clauses, true);
        unmet = conditions::judge(journal, keys, view, log_index)?;
    }
    let mark = keys.mark();
    // Its fields are used where they lie: moving them costs a small request as much as checking its limits.
    let mut attempt = Attempt::new(journal, keys, request, recorded_at_us);
    attempt.take_all(entries, request.keys)?;
    attempt.book_net(entries);
    let Attempt {
        journal, keys, effects, pending, conflicts, declined, refused, outcomes, skipped, seq, ..
    } = &mut attempt;
    let (new, known) = ((outcomes.len() - skipped.len()) as u64, skipped.len() as u64);
    // A repetition gets its receipts, although the first attempt has changed what the conditions name.
    let is_replay = outcomes.len() == entries.len()
        && outcomes.iter().all(|outcome| matches!(outcome, EntryOutcome::Replayed { .. }));
    if !conflicts.is_empty() {
        *declined = Some(Declined::Refused(conflict_refusal(conflicts)));
    } else if let Some(unmet) = unmet.filter(|_| !is_replay) {
        *declined = Some(Declined::Refused(unmet));
    }
    if declined.is_none()
        && let Err(refusal) = pending.check(journal, keys)?.and_then(|()| admit(journal, effects, new))
    {
        *declined = Some(Declined::Refused(refusal));
    }
    if let Some(declined) = declined.take() {
        keys.forget(mark);
        journal.take_back(effects);
        return Ok(Err(declined));
    }
    assert!(
        journal.head.seq + new == *seq,
        "journal {}: {new} new and {known} known entries after {} lead to {seq}",
        journal.name,
        journal.head.seq,
    );
    journal.settle(effects, log_index);
    take(pending).carry_out(journal, log_index);
    if new > 0 {
        journal.head.seq = *seq;
        journal.dirty = true;
    }
    Ok(Ok(Appended { entries: take(outcomes), skipped: take(skipped), refused: take(refused) }))
}

/// The claims of a request, by the rules that its journal has.
enum Claims<'a, 'p> {
    AllRules(claims::Claims<'a, 'p>),
    UniqueReferences(references::Claims<'a, 'p>),
}

/// Whether an entry has references, or may be about one that has.
fn may_claim(HashedEntry { view, .. }: &HashedEntry<'_>) -> bool {
    view.kind() != Kind::Payment || view.references().next().is_some()
}

/// An append that is being checked. The fields assume success until a fault is found.
struct Attempt<'a, 'p> {
    journal: &'a mut Journal,
    keys: &'a mut Keys,
    recorded_at_us: i64,
    view: &'a AppendView<'p>,
    witnesses: &'a [Witness<'p>],
    /// The sequence number of the newest entry so far.
    seq: u64,
    effects: Effects,
    pending: Pending,
    /// Only in a journal with unique references, and if an entry [may claim](may_claim) any.
    claims: Option<Claims<'a, 'p>>,
    refused: Vec<(u64, EntryResult)>,
    outcomes: Vec<EntryOutcome>,
    skipped: Vec<u32>,
    conflicts: Vec<Conflict<'p>>,
    /// The first fault that is not a key conflict.
    declined: Option<Declined>,
}

impl<'a, 'p> Attempt<'a, 'p> {
    fn new(
        journal: &'a mut Journal,
        keys: &'a mut Keys,
        Request { view, entries, witnesses, .. }: Request<'a, 'p>,
        recorded_at_us: i64,
    ) -> Self {
        // So many have been read.
        let expected = view.entry_count() as usize;
        let mut effects = Effects::new(journal, expected, view.netted().is_some());
        effects.is_by_writer = view.clauses().any(|clause| clause == Clause::ByWriter);
        Self {
            recorded_at_us,
            view,
            seq: journal.head.seq,
            witnesses,
            effects,
            pending: Pending::default(),
            claims: if !entries.iter().any(may_claim) {
                None
            } else if journal.has_all_rules() {
                Some(Claims::AllRules(claims::Claims::new(view, entries)))
            } else {
                references::Claims::for_request(journal, view, entries).map(Claims::UniqueReferences)
            },
            journal,
            keys,
            outcomes: Vec::with_capacity(expected),
            refused: Vec::new(),
            skipped: Vec::new(),
            conflicts: Vec::new(),
            declined: None,
        }
    }

    /// Takes the request's entries in their order: some at a time, so that their keys and balances can be prefetched.
    fn take_all(
        &mut self,
        entries: &[HashedEntry<'p>],
        prepared: &[Option<JournalKey>],
    ) -> Result<(), LedgerError> {
        let most = READ_AHEAD.min(entries.len());
        let mut keys = SmallVec::<_, 1>::with_capacity(most);
        let mut hashes = SmallVec::with_capacity(2 * most);
        for (ahead, first) in entries.chunks(READ_AHEAD).zip((0..).step_by(READ_AHEAD)) {
            keys.clear();
            for (entry, key) in ahead.iter().zip(&prepared[first..]) {
                let key = key.or_else(|| self.keys.journal_key(self.journal.id, entry.view.key()));
                keys.push(key.ok_or(LedgerError::Corrupt("a key is longer than keys can be"))?);
            }
            self.keys.prefetch(&keys);
            let views = || ahead.iter().map(|entry| &entry.view);
            if self.journal.balances.prefetch(views(), &mut hashes) {
                // A new balance gets its limits from its account.
                self.journal
                    .accounts
                    .prefetch(views().flat_map(EntryView::raw_postings).map(|it| it.account));
            }
            let mut later = hashes.as_slice();
            for ((entry, key), number) in ahead.iter().zip(&keys).zip(first..) {
                let own;
                (own, later) = later.split_at(entry.view.postings().len());
                self.take(number, (entry, own), key)?;
            }
        }
        Ok(())
    }

    /// Takes one entry. `hashes` are those of its postings' balances.
    fn take(
        &mut self,
        number: usize,
        (entry, hashes): (&HashedEntry<'p>, &[u64]),
        key: &JournalKey,
    ) -> Result<(), LedgerError> {
        let (entry, content_hash) = (&entry.view, entry.content_hash);
        let content = first_bytes(&content_hash);
        let records_refusals = self.view.records_refusals();
        match self.keys.find(key)? {
            // Whoever does not ask for recorded refusals would take its receipt for that of a booked entry.
            Some(known) if known.content == content && known.is_refused() && !records_refusals => {
                self.refuse(|| {
                    let message = format!(
                        "this entry was refused before, as seq {}; to try again, use a new key",
                        known.seq()
                    );
                    Refusal::new(Reason::EntryRefused, format!("entries[{number}].key"), message)
                        .because(Cause::RefusedBefore)
                        .with("key", entry.key())
                        .with("seq", known.seq().to_string())
                });
            }
            Some(known) if known.content == content => {
                self.skip(number, EntryOutcome::Replayed { seq: known.seq() });
            }
            Some(known) if known.seq() > self.journal.head.seq => self.refuse(|| {
                let message = "two different entries of the request have this key; give each its own";
                Refusal::new(Reason::KeyRepeated, format!("entries[{number}].key"), message)
                    .with("key", entry.key())
            }),
            Some(known) if records_refusals && !entry.kind().needs_level_two() => {
                self.skip(number, EntryOutcome::Conflict { seq: known.seq() });
            }
            Some(known) => {
                self.conflicts.push(Conflict { entry: number, key: entry.key(), seq: known.seq() });
            }
            None => {
                let target = self.target(number, entry)?;
                if self.claims.is_some() && self.is_duplicate(number, entry, &target)? {
                    return Ok(());
                }
                self.seq += 1;
                let resolved = match &target {
                    Found::Target(Ok(Some(target))) => Resolved::by(entry, target),
                    _ => None,
                };
                let (booking, result) = self.book(number, (entry, hashes), target)?;
                match self.claims.as_mut().filter(|_| result.is_booked() && self.declined.is_none()) {
                    Some(Claims::AllRules(it)) => {
                        it.keep(self.journal, self.keys, self.seq, number, resolved)?
                    }
                    Some(Claims::UniqueReferences(it)) => {
                        it.keep(self.journal, self.keys, self.seq, number, resolved)?
                    }
                    None => {}
                }
                self.keys.insert(key, KeyRecord::new(self.seq, !result.is_booked(), content));
                if !result.is_booked() {
                    self.refused.push((self.seq, result));
                }
                if crate::left_out::is_mark(entry) {
                    self.take_mark(entry)?;
                }
                self.outcomes.push(EntryOutcome::New {
                    seq: self.seq,
                    content_hash,
                    entry_hash: Hash::default(),
                    chain_hash: Hash::default(),
                    recorded_at_us: self.recorded_at_us,
                    booking,
                    result,
                });
            }
        }
        Ok(())
    }

    /// Whether a new entry adds nothing because an earlier one has its reference. Unless refusals are recorded, that refuses the request.
    #[inline(never)]
    fn is_duplicate(
        &mut self,
        number: usize,
        entry: &EntryView<'p>,
        target: &Found<'p>,
    ) -> Result<bool, LedgerError> {
        if self.declined.is_some() {
            return Ok(false);
        }
        let target = match entry.kind() {
            Kind::Reversal | Kind::Post => match target {
                Found::Target(Ok(Some(target))) if target.relation != Relation::Reverses => {
                    Some(&target.entry)
                }
                _ => None,
            },
            _ => None,
        };
        let obstacle = match &mut self.claims {
            Some(Claims::AllRules(claims)) => claims.obstacle(self.journal, self.keys, number, target)?,
            Some(Claims::UniqueReferences(claims)) => {
                claims.first_user(self.journal, self.keys, number, target)?
            }
            None => None,
        };
        let within = |refusal: Refusal| refusal.within(&format!("entries[{number}]"));
        match obstacle {
            None => return Ok(false),
            Some(Obstacle::Repeats(first @ Repeated { seq, .. })) if self.view.records_refusals() => {
                let outcome = if first.is_duplicate() {
                    EntryOutcome::Conflict { seq }
                } else {
                    EntryOutcome::Doubt { seq }
                };
                self.skip(number, outcome);
            }
            Some(Obstacle::Repeats(first)) => self.refuse(|| within(first.refusal(entry.key()))),
            Some(Obstacle::InRequest(first, at)) => {
                self.refuse(|| within(first.refusal_in_request(entry.key(), at)))
            }
            Some(Obstacle::Unwitnessed) => self.declined = Some(Declined::Unwitnessed),
        }
        Ok(true)
    }

    /// The mark of a journal whose conversion has not begun is adopted later.
    #[cold]
    fn take_mark(&mut self, mark: &EntryView<'p>) -> Result<(), LedgerError> {
        if self.journal.has_all_rules() || self.journal.adoption().is_some() {
            claims::left_out::claim_left_out(self.journal, self.keys, self.seq, mark.payload())?;
        }
        Ok(())
    }

    /// The entry adds nothing to the journal.
    fn skip(&mut self, number: usize, outcome: EntryOutcome) {
        self.outcomes.push(outcome);
        self.skipped.push(u32::try_from(number).unwrap_or(u32::MAX));
    }

    /// Books a new entry, or finds out how it is refused. A refusal that is not recorded refuses the whole request.
    fn book(
        &mut self,
        number: usize,
        (entry, hashes): (&EntryView<'p>, &[u64]),
        target: Found<'p>,
    ) -> Result<(Booking, EntryResult), LedgerError> {
        let open = self.journal.days.open_booking();
        if self.declined.is_some() {
            // Nothing of the request will stay.
            return Ok((open, EntryResult::BOOKED));
        }
        if entry.kind().needs_level_two() {
            self.book_level_two(number, (entry, hashes))?;
            return Ok((open, EntryResult::BOOKED));
        }
        let permitted = match entry.kind() {
            Kind::Hold => self.journal.ensure_timeout_permitted(entry),
            Kind::Account => self.journal.ensure_declarable(entry, self.effects.is_by_writer),
            _ => Ok(()),
        };
        if let Err(refusal) = permitted {
            self.refuse(|| refusal.within(&format!("entries[{number}]")));
            return Ok((open, EntryResult::BOOKED));
        }
        let target = match target {
            Found::Target(target) => target,
            Found::Unwitnessed => {
                self.declined = Some(Declined::Unwitnessed);
                return Ok((open, EntryResult::BOOKED));
            }
        };
        let refused = match self.journal.book(self.seq, (entry, hashes), target, &mut self.effects) {
            Ok(booking) => return Ok((booking, EntryResult::BOOKED)),
            Err(refused) => refused,
        };
        match EntryResult::recorded(refused).filter(|_| self.view.records_refusals()) {
            Some(result) => {
                self.effects.count_refused(&open);
                Ok((open, result))
            }
            None => {
                let refusal = self.journal.explain(refused, entry).within(&format!("entries[{number}]"));
                let refusal = after_earlier_entries(refusal, refused, self.journal.head.seq + 1..self.seq);
                self.declined = Some(Declined::Refused(refusal));
                Ok((open, EntryResult::BOOKED))
            }
        }
    }

    /// Judges the limits of a request with net limits. Entries that were known before are part of the state, and not of the net.
    fn book_net(&mut self, entries: &[HashedEntry<'p>]) {
        let Err((line, short_by)) = self.journal.book_net(&mut self.effects) else { return };
        let all = entries.iter().zip(&self.outcomes).enumerate();
        let new = all.filter(|(_, (_, outcome))| matches!(outcome, EntryOutcome::New { .. }));
        let mut postings = new.clone().flat_map(|(number, (entry, _))| {
            (0..entry.view.postings().len()).map(move |at| (number, entry, at))
        });
        let refusal = postings.nth(line).map(|(number, entry, at)| {
            let refused = Refused::at(Reason::LimitExceeded, at).with(short_by);
            let others = new.filter(|(other, _)| *other != number);
            let others = others.flat_map(|(_, (other, _))| other.view.postings());
            let postings: Vec<_> = entry.view.postings().chain(others).collect();
            let currencies = self.journal.currencies();
            let net = RefusedEntry { postings: &postings, currencies, ..RefusedEntry::default() };
            let refusal = self.journal.explain(refused, &entry.view).within(&format!("entries[{number}]"));
            let why = net.explain(refused).unwrap_or_default();
            Refusal { message: format!("on the net of the request, {why}"), ..refusal }
                .because(net.cause(refused))
        });
        self.refuse(|| refusal.unwrap_or_else(|| Refused::new(Reason::LimitExceeded).refusal()));
    }

    /// These kinds are never recorded as refused.
    #[cold]
    fn book_level_two(
        &mut self,
        number: usize,
        (entry, hashes): (&EntryView<'p>, &[u64]),
    ) -> Result<(), LedgerError> {
        let judged =
            self.pending.judge(self.journal, self.keys, self.seq, self.recorded_at_us, entry, self.view)?;
        let book =
            |()| self.journal.book_accepted((entry, hashes), &mut self.effects).map_err(Refused::refusal);
        if let Err(refusal) = judged.and_then(book) {
            self.declined = Some(Declined::Refused(refusal.within(&format!("entries[{number}]"))));
        }
        Ok(())
    }

    /// The entry that this one's link leads to. The key says whether it exists, and the witness what it is: the log is never read here.
    fn target(&self, number: usize, entry: &EntryView<'p>) -> Result<Found<'p>, LedgerError> {
        if self.declined.is_some() || !matches!(entry.kind(), Kind::Reversal | Kind::Post | Kind::Void) {
            return Ok(Found::Target(Ok(None)));
        }
        let Some(link) = entry.extras().link else { return Ok(Found::Target(Ok(None))) };
        let refuse = |reason| Ok(Found::Target(Err(Refused::new(reason))));
        let key = self.keys.journal_key(self.journal.id, link.key);
        let known = key.map(|key| self.keys.find(&key)).transpose()?.flatten();
        let Some(known) = known.filter(|known| known.seq() <= self.journal.head.seq) else {
            return refuse(Reason::TargetNotFound);
        };
        if known.content != first_bytes(&link.content_hash) {
            return refuse(Reason::TargetMismatch);
        }
        // A witness proves itself: it has the content hash that the key is known with.
        let witness = self.witnesses.binary_search_by_key(&number, |witness| witness.entry as usize);
        let witness = witness.ok().map(|at| &self.witnesses[at]);
        let witness = witness.filter(|witness| known.content == first_bytes(&witness.hash));
        let target = witness.and_then(|it| Some((EntryView::of_content(it.content).ok()?, it.hash)));
        let Some((target, hash)) = target else { return Ok(Found::Unwitnessed) };
        if hash != link.content_hash {
            return refuse(Reason::TargetMismatch);
        }
        if known.is_refused() {
            return refuse(Reason::TargetKind);
        }
        let (seq, relation) = (known.seq(), link.relation);
        let undone = if entry.kind() == Kind::Reversal { self.journal.undone(seq, self.keys)? } else { None };
        let is_late = self.journal.days.late_date() == Some(entry.business_date());
        // The target has a mark: a leader has a witness only of what an earlier proposal has added.
        let booking = if is_late && entry.kind() == Kind::Reversal {
            self.journal.mark_reader(self.keys).booking_of(seq)?
        } else {
            None
        };
        let date = booking.and_then(|booking| booking.date);
        Ok(Found::Target(Ok(Some(Target { seq, relation, entry: target, undone, date }))))
    }

    fn refuse(&mut self, refusal: impl FnOnce() -> Refusal) {
        if self.declined.is_none() {
            self.declined = Some(Declined::Refused(refusal()));
        }
    }
}

/// Where an entry's link leads.
enum Found<'w> {
    Target(Result<Option<Target<'w>>, Refused>),
    Unwitnessed,
}

fn first_bytes(hash: &Hash) -> [u8; CONTENT_BYTES] {
    let mut content = [0; CONTENT_BYTES];
    content.copy_from_slice(&hash[..CONTENT_BYTES]);
    content
}
