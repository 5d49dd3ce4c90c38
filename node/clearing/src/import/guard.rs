//! Decides the drafts that the journal has already, and clears the way for the others.
//!
//! Invariant: a draft that is cleared has no booked twin, and no other import can book one before it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;

use super::books::{Books, LOOKUPS_IN_FLIGHT, detached};
use super::calendar::plus_days;
use super::claims;
use super::entries::Draft;
use super::held::Unnamed;
use super::history::History;
use super::keys::{Key, LAST_ATTEMPT};
use super::programs::{Likeness, compare, mark_of_return};
use super::repetitions::{self, Fingerprints, Shared};
use super::slots::{MAX_DRAFTS, Outcome, Remark, Slot};
use super::twins::{Finding, Holder, holder, judge};
use super::verdict::Cause;
use crate::failure::Failure;
use crate::holds::{booked_as, fate_of};
use crate::once::{append, append_named, is_refused_as};

/// How long an earlier claim is waited for, and how often the journal is read meanwhile.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
const CLAIM_POLL: Duration = Duration::from_millis(50);
/// This many known payments are looked up one by one to see whether they are reversed. Later ones are looked up only if a read or a
/// search has shown a reversal.
const ALWAYS_ASKED: usize = 4_000;

/// An inbox that version 0.3.0 has answered more days ago than these has only payments of closed dates.
const STRICT_DAYS: i32 = 40;
/// So many earlier entries are compared with a payment that looks repeated.
const LOOKALIKES: usize = 4;

/// Stands between the drafts of an import and its journal.
pub(super) struct Guard<'b> {
    books: &'b Books<'b>,
    pub(super) history: History<'b>,
    /// The date of new notes. It follows a cut-off.
    date: Option<BusinessDate>,
    has_claimed: bool,
    known: usize,
    /// By date: whether version 0.3.0 has imported anything on it.
    strict_dates: BTreeMap<BusinessDate, bool>,
}

fn drafts<'s, 'a>(slots: &'s [Slot<'a>]) -> impl Iterator<Item = &'s Draft<'a>> {
    slots.iter().filter_map(Slot::draft)
}

impl<'b> Guard<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        Self {
            books,
            history: History::new(books),
            date: books.calendar.today,
            has_claimed: false,
            known: 0,
            strict_dates: BTreeMap::new(),
        }
    }

    /// Looks up what the journal has of new slots.
    pub(super) async fn begin(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        self.recall(slots).await?;
        self.history.gather(&drafts(slots).collect::<Vec<_>>(), false).await
    }

    /// Before refusals are recorded: a payment of a closed date may be a duplicate instead.
    pub(super) async fn reconsider(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let closed: Vec<_> =
            drafts(slots).filter(|draft| self.books.calendar.is_closed(draft.date)).collect();
        if !closed.is_empty() {
            self.history.gather(&closed, true).await?;
            self.judge(slots).await?;
        }
        Ok(())
    }

    /// Whether version 0.3.0 has imported into the journal since this date. What it refused is not in the journal, and may have been sent again.
    pub(super) async fn may_be_refused_before(&mut self, since: BusinessDate) -> Result<bool, ClientError> {
        let Some(today) = self.books.calendar.today else { return Ok(false) };
        let dates: Vec<_> = (0..STRICT_DAYS)
            .filter_map(|back| plus_days(today, -back))
            .take_while(|date| *date >= since.min(today))
            .collect();
        let unknown: Vec<_> =
            dates.iter().copied().filter(|date| !self.strict_dates.contains_key(date)).collect();
        if !unknown.is_empty() {
            let references: Vec<String> = unknown.iter().copied().map(claims::reference).collect();
            let found = self.books.find(references.iter().map(String::as_str), (None, None)).await?;
            for (date, reference) in unknown.into_iter().zip(references) {
                let is_strict = |stored: &v1::StoredEntry| {
                    stored
                        .entry
                        .iter()
                        .any(|entry| entry.key.starts_with(&reference) && claims::is_of_strict_release(entry))
                };
                // A cluster without a search cannot tell.
                self.strict_dates
                    .insert(date, found.as_ref().is_none_or(|found| found.entries.iter().any(is_strict)));
            }
        }
        Ok(dates.iter().any(|date| self.strict_dates[date]))
    }

    /// Whether version 0.3.0 can have refused none of the drafts.
    pub(super) async fn are_all_new(&mut self, slots: &[Slot<'_>]) -> Result<bool, ClientError> {
        let Some(since) = drafts(slots).map(|draft| draft.sent_on).min() else { return Ok(true) };
        Ok(!self.may_be_refused_before(since).await?)
    }

    /// Decides the drafts that are known or duplicates, as far as the history goes.
    pub(super) async fn judge(&mut self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let seqs_of = |draft: &Draft<'_>| {
            draft
                .marks()
                .chain(mark_of_return(&draft.entry))
                .flat_map(|mark| self.history.seqs(mark))
                .collect::<Vec<_>>()
        };
        let seqs: Vec<_> = slots.iter().map(|slot| slot.draft().map(seqs_of).unwrap_or_default()).collect();
        let mut entries = HashMap::new();
        let wanted: BTreeSet<u64> = seqs.iter().flatten().copied().collect();
        self.history.each(&wanted, |stored| _ = entries.insert(stored.seq, detached(stored))).await?;
        let holds = wanted.iter().filter_map(|seq| booked_as(entries.get(seq)?, Kind::Hold));
        let lookups: Vec<_> = holds.map(|hold| self.with_fate(hold.key.clone())).collect();
        let holds: Vec<_> = stream::iter(lookups).buffered(LOOKUPS_IN_FLIGHT).try_collect().await?;
        entries.extend(holds.into_iter().flatten().map(|stored| (stored.seq, stored)));
        for claimed in entries.values().filter_map(|stored| Key::parse(&stored.entry.as_ref()?.key)) {
            self.history.claims.close(claimed);
        }
        for (slot, seqs) in slots.iter_mut().zip(seqs).filter(|(_, seqs)| !seqs.is_empty()) {
            let Slot::Waiting(draft) = slot else { continue };
            let is_imported =
                |stored: &&v1::StoredEntry| stored.entry.iter().any(|entry| Key::parse(&entry.key).is_some());
            let matters = |stored: &&v1::StoredEntry| {
                let key = stored.entry.as_ref().and_then(|entry| Key::parse(&entry.key));
                !draft.compared.contains(&stored.seq) || key.is_some_and(|(key, _)| key == draft.key)
            };
            let (imported, others): (Vec<_>, Vec<_>) =
                seqs.iter().filter_map(|seq| entries.get(seq)).filter(matters).partition(is_imported);
            let likest =
                others.iter().map(|stored| (compare(draft, stored, &self.books.banks), stored.seq)).max();
            let similar = likest.filter(|(likeness, _)| *likeness == Likeness::Similar);
            draft.similar = similar.map(|(_, seq)| seq).or(draft.similar);
            let is_repeated = matches!(likest, Some((Likeness::Same, _)))
                && !(draft.is_confirmed && draft.as_duplicate().doubt().is_some());
            let finding = match judge(draft, &imported, &self.books.banks) {
                Finding::Free(_) | Finding::FreeSinceRelease(_) if is_repeated => {
                    Finding::Duplicate(draft.as_duplicate())
                }
                Finding::FreeSinceRelease(_) if self.may_be_refused_before(draft.sent_on).await? => {
                    Finding::Duplicate(Cause::RefusedAsTwin)
                }
                finding => finding,
            };
            match finding {
                Finding::Known(stored) => {
                    *slot = Slot::Decided(Outcome::known(draft, stored, &self.books.banks))
                }
                // Its own entry may lie in a date that was not searched.
                Finding::Duplicate(cause) if Some(draft.date) < self.books.calendar.today => {
                    draft.bar = Some(cause)
                }
                Finding::Duplicate(cause) => *slot = Slot::Decided(cause.into()),
                Finding::Free(attempt) | Finding::FreeSinceRelease(attempt) => draft.set_attempt(attempt),
            }
        }
        self.recall(slots).await
    }

    /// A hold with what has become of it, which a read does not tell.
    async fn with_fate(&self, key: String) -> Result<Option<v1::StoredEntry>, ClientError> {
        let Some(stored) = self.books.entry(key).await? else { return Ok(None) };
        let fate = Some(fate_of(self.books.client, &self.books.journal, &stored).await?);
        Ok(Some(v1::StoredEntry { fate, ..stored }))
    }

    /// Spares later imports the claims that are closed. An import that has claimed nothing appends nothing.
    pub(super) async fn summarise_claims(&self) {
        let Some(today) = self.date.filter(|_| self.has_claimed) else { return };
        if let Err(error) = self.history.summarise_claims(today).await {
            self.books
                .host
                .warn(&format!("the import is complete, but the next one may take longer: {error}"));
        }
    }

    /// Decides the drafts that must not be sent, and those that have another key, too: what the journal has of them keeps its answer.
    async fn recall(&self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let books = self.books;
        let recall = async |slot: &mut Slot<'_>| {
            let Slot::Waiting(draft) = slot else { return Ok::<_, ClientError>(()) };
            let mut outcome = draft.bar.map(Outcome::from);
            for key in draft.former_key.take().into_iter().chain(draft.bar.map(|_| draft.key)) {
                for attempt in 1..=LAST_ATTEMPT {
                    let Some(stored) = books.entry(key.text(attempt)).await? else { break };
                    outcome = Some(match holder(draft, &stored, &books.banks) {
                        Holder::Same => Outcome::known(draft, &stored, &books.banks),
                        Holder::Changed => Cause::ChangedRow.into(),
                        Holder::Rejected | Holder::Other => continue,
                    });
                    break;
                }
            }
            outcome.into_iter().for_each(|outcome| *slot = Slot::Decided(outcome));
            Ok(())
        };
        let is_due =
            |slot: &&mut Slot<'_>| slot.draft().is_some_and(|it| it.bar.is_some() || it.former_key.is_some());
        let due: Vec<_> = slots.iter_mut().filter(is_due).map(&recall).collect();
        stream::iter(due).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await
    }

    /// Claims the keys of one request, and sees earlier claims to their end. The slots are judged, and share no mark.
    pub(super) async fn clear(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let deadline = Instant::now() + CLAIM_TIMEOUT;
        loop {
            let to_seq = match self.claim(slots).await? {
                Some(seq) => Some(seq),
                None => {
                    self.compare_unnamed_returns(slots).await?;
                    let rivals = self.history.claims.rivals(drafts(slots));
                    if rivals.is_empty() {
                        return Ok(());
                    } else if Instant::now() < deadline {
                        tokio::time::sleep(CLAIM_POLL).await;
                    } else {
                        self.void(&rivals).await?;
                    }
                    None
                }
            };
            if self.history.catch_up(to_seq).await? {
                self.judge(slots).await?;
            }
        }
    }

    /// Decides the returns that another import has booked meanwhile on other POSTs. The history has only the marks of their shares.
    async fn compare_unnamed_returns(&mut self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let returns = Vec::from_iter(drafts(slots).filter_map(|draft| draft.unnamed.as_ref()));
        let mut payments = Unnamed::payments(self.books, &returns).await?.into_iter();
        for slot in slots {
            let Slot::Waiting(draft) = slot else { continue };
            let Some(unnamed) = &draft.unnamed else { continue };
            let Some(payment) = payments.next() else { break };
            payment.taken_keys().for_each(|claimed| self.history.claims.close(claimed));
            if !draft.is_confirmed && payment.has_other_return(draft.key, draft.date, unnamed.amount) {
                *slot = Slot::Decided(Cause::ReturnedAlike.into());
            }
        }
        Ok(())
    }

    /// Gives each draft a claim that needs one. Returns the seq of a new note.
    async fn claim(&mut self, slots: &mut [Slot<'_>]) -> Result<Option<u64>, ClientError> {
        let (books, mut unclaimed) = (self.books, Vec::new());
        for slot in slots {
            let Slot::Waiting(draft) = slot else { continue };
            if draft.claim.is_none()
                && draft.marks().next().is_some()
                && !books.calendar.is_closed(draft.date)
            {
                draft.claim = self.history.claims.of(draft);
                unclaimed.extend(draft.claim.is_none().then_some(draft));
            }
        }
        while let Some(date) = self.date.filter(|_| !unclaimed.is_empty()) {
            let note = claims::claim(unclaimed.iter().map(|draft| &***draft), date);
            match append_named(books.client, note.clone(), |note| append(books.client, &books.journal, note))
                .await
            {
                Ok(v1::Receipt { seq, .. }) => {
                    self.has_claimed = true;
                    self.history.claims.open(seq, &note, None);
                    self.history.appended(seq, &note, [None; 2]);
                    unclaimed.iter_mut().for_each(|draft| draft.claim = Some(seq));
                    return Ok(Some(seq));
                }
                Err(error) if is_refused_as(&error, Reason::BusinessDateClosed) => {
                    let journal = books.client.get_journal(&books.journal).await?;
                    self.date = Some(
                        BusinessDate::parse(&journal.business_date).filter(|new| *new > date).ok_or(error)?,
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Afterwards each of these keys is taken: by the note, or by the entry that it was claimed for.
    async fn void(&mut self, rivals: &[claims::Claimed]) -> Result<(), ClientError> {
        for rivals in rivals.chunks(MAX_DRAFTS) {
            let notes = rivals.iter().filter_map(|claimed| Some(claims::void(*claimed, self.date?)));
            self.books.append(notes.collect(), OnRefusal::Record).await?;
            rivals.iter().for_each(|claimed| self.history.claims.close(*claimed));
        }
        Ok(())
    }

    /// Remarks on the booked payments that look like an earlier one. `prints` has those of each slot.
    pub(super) async fn remark_repetitions(
        &self,
        slots: &mut [Slot<'_>],
        prints: &[Option<Fingerprints>],
    ) -> Result<(), ClientError> {
        let mut suspects = Vec::new();
        for (slot, prints) in slots.iter_mut().zip(prints) {
            let Slot::Decided(Outcome {
                verdict, remark: remark @ (None | Some(Remark::Uncompared)), ..
            }) = slot
            else {
                continue;
            };
            let (Some(own), Some(prints)) = (verdict.entry().filter(|_| verdict.cause().is_none()), prints)
            else {
                continue;
            };
            let earlier = |print: &repetitions::Fingerprint| {
                self.history.seqs(print.mark()).filter(|seq| *seq < own.seq).take(LOOKALIKES)
            };
            let seqs: Vec<u64> = prints.iter().flatten().flat_map(earlier).collect();
            suspects.extend((!seqs.is_empty()).then_some((remark, prints, seqs)));
        }
        let (wanted, mut booked) =
            (suspects.iter().flat_map(|(.., seqs)| seqs.iter().copied()).collect(), HashMap::new());
        let take = |stored: v1::StoredEntry| {
            let entry = stored.entry.as_ref().filter(|_| stored.refused.is_none());
            booked.extend(entry.map(|entry| (stored.seq, repetitions::of_entry(entry, &self.books.banks))));
        };
        self.history.each(&wanted, take).await?;
        for (remark, prints, seqs) in suspects {
            let shared = |seq: &u64| -> Option<Shared> {
                let mut pairs =
                    prints.iter().zip(booked.get(seq)?).filter_map(|(ours, theirs)| ours.zip(*theirs));
                pairs.find(|(ours, theirs)| ours.repeats(*theirs)).map(|(ours, _)| ours.shared)
            };
            *remark = seqs.iter().find_map(|seq| Some(Remark::Repeats(*seq, shared(seq)?))).or(*remark);
        }
        Ok(())
    }

    /// Remarks on the known payments that something else than an imported return has undone. None lies before `since`.
    pub(super) async fn remark_reversals(
        &mut self,
        slots: &mut [Slot<'_>],
        since: Option<BusinessDate>,
    ) -> Result<(), ClientError> {
        if self.books.is_indexed && self.known + slots.len() > ALWAYS_ASKED {
            let known = slots.iter().filter_map(|slot| match slot {
                Slot::Decided(outcome) if outcome.is_known => {
                    Some((outcome.verdict.entry()?.seq, outcome.key.as_str()))
                }
                _ => None,
            });
            self.history.find_reversals(&known.collect::<Vec<_>>(), since).await?;
        }
        let (books, mut asked) = (self.books, Vec::new());
        let ask = async |outcome: &mut Outcome| {
            let Some(undone) = books.entry(outcome.key.clone()).await?.and_then(|it| it.undone) else {
                return Ok::<_, ClientError>(());
            };
            let last = books.read(undone.by_seq, undone.by_seq).try_next().await?.and_then(|it| it.entry);
            if last.is_some_and(|entry| Key::parse(&entry.key).is_none()) {
                outcome.remark = Some(Remark::Reversed(undone.by_seq));
            }
            Ok(())
        };
        for slot in slots {
            let Slot::Decided(outcome) = slot else { continue };
            if outcome.is_known && outcome.verdict.cause().is_none() {
                self.known += 1;
                let is_seen =
                    Key::parse(&outcome.key).is_some_and(|(key, _)| self.history.reversed.contains(&key));
                if self.known <= ALWAYS_ASKED || is_seen {
                    asked.push(ask(outcome));
                }
            }
        }
        stream::iter(asked).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await
    }
}
