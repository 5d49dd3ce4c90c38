//! Decides the drafts that the journal has already, and clears the way for the others.
//!
//! Invariant: a draft that is cleared has no booked twin, and no other import can book one before it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::TryStreamExt;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tokio::time::Instant;

use super::books::{Books, concurrently, detached};
use super::causes::{Cause, Finality};
use super::entries::{Draft, mark_of_return};
use super::history::History;
use super::input::Instruction;
use super::keys::Key;
use super::legacy::Legacy;
use super::repetitions::{self, Likeness, Shared};
use super::slots::{MAX_DRAFTS, Outcome, Remark, Slot, drafts};
use super::twins::{Finding, Kinship, by_holder, judge};
use super::{claims, held, rejections, versions};
use crate::Notice;
use crate::failure::Failure;
use crate::holds::{booked_as, fate_of};
use crate::once::{append, append_named, is_refused_as};

/// How long an earlier claim is waited for, and how often the journal is read meanwhile.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
const CLAIM_POLL: Duration = Duration::from_millis(50);
/// This many known payments are looked up one by one to see whether they are reversed. Later ones are looked up only if a read or a
/// search has shown a reversal.
const ALWAYS_ASKED: usize = 4_000;

/// So many earlier entries are compared with a payment that looks repeated.
const LOOKALIKES: usize = 16;

/// Stands between the drafts of an import and its journal.
pub(super) struct Guard<'b> {
    books: &'b Books<'b>,
    pub(super) history: History<'b>,
    /// The date of new notes. It follows a cut-off.
    date: Option<BusinessDate>,
    has_claimed: bool,
    known: usize,
    /// The keys of the notes that name the definitions of this import's messages.
    definitions: HashSet<String>,
    pub(super) legacy: Legacy<'b>,
}

impl<'b> Guard<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        let (has_claimed, known, definitions) = Default::default();
        let history = History::new(books);
        Self {
            books,
            history,
            date: books.calendar.today,
            has_claimed,
            known,
            definitions,
            legacy: Legacy::new(books),
        }
    }

    /// Looks up what the journal has of new slots.
    pub(super) async fn begin(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        for Draft { it, bar, .. } in slots.iter_mut().filter_map(Slot::draft_mut) {
            if bar.is_none() {
                *bar = self.legacy.refusal_as_timed(it).await?;
            }
        }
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

    /// Decides the drafts that are known or duplicates, as far as the history goes.
    pub(super) async fn judge(&mut self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        self.compare(slots).await?;
        while self.recall(slots).await? {
            self.compare(slots).await?;
        }
        Ok(())
    }

    /// Decides the drafts that are known, and bars the duplicates.
    async fn compare(&mut self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let seqs_of = |draft: &Draft<'_>| {
            let marks = draft.marks().chain(mark_of_return(&draft.entry));
            Vec::from_iter(marks.flat_map(|mark| self.history.seqs(mark)))
        };
        let seqs: Vec<_> = slots.iter().map(|slot| slot.draft().map(seqs_of).unwrap_or_default()).collect();
        let mut entries = HashMap::new();
        let wanted: BTreeSet<u64> = seqs.iter().flatten().copied().collect();
        self.history.each(&wanted, |stored| _ = entries.insert(stored.seq, detached(stored))).await?;
        let holds = wanted.iter().filter_map(|seq| booked_as(entries.get(seq)?, Kind::Hold));
        let holds = concurrently(holds.map(|hold| self.with_fate(hold.key.clone())).collect()).await?;
        entries.extend(holds.into_iter().flatten().map(|stored| (stored.seq, stored)));
        for claimed in entries.values().filter_map(|stored| Key::parse(&stored.entry.as_ref()?.key)) {
            self.history.claims.close(claimed);
        }
        for (slot, seqs) in slots.iter_mut().zip(seqs).filter(|(_, seqs)| !seqs.is_empty()) {
            let Slot::Waiting(draft) = slot else { continue };
            let matters = |stored: &&v1::StoredEntry| {
                let key = stored.entry.as_ref().and_then(|entry| Key::parse(&entry.key));
                !draft.division.compared.contains(&stored.seq) || key.is_some_and(|(key, _)| key == draft.key)
            };
            let entries = Vec::from_iter(seqs.iter().filter_map(|seq| entries.get(seq)).filter(matters));
            let cause = match judge(draft, &entries) {
                Finding::Known(outcome) => {
                    *slot = Slot::Decided(outcome);
                    continue;
                }
                Finding::Duplicate(cause) => Some(cause),
                Finding::Free(attempt, kin) => {
                    draft.set_attempt(attempt);
                    let newest =
                        |wanted| kin.iter().filter(|(it, _)| *it == wanted).map(|(_, seq)| *seq).max();
                    draft.similar = newest(Kinship::Similar).map(Likeness::Similar).or(draft.similar);
                    self.legacy.earlier_rejection(draft.it, |wanted| newest(wanted).is_some()).await?
                }
            };
            match cause {
                // Its own entry cannot lie in a date that was not searched.
                Some(cause)
                    if cause.finality() != Finality::Recorded
                        && Some(draft.date) >= self.books.calendar.today =>
                {
                    *slot = Slot::Decided(cause.into());
                }
                cause => draft.bar = cause.or(draft.bar),
            }
        }
        self.find_lookalikes(slots).await?;
        for draft in slots.iter_mut().filter_map(Slot::draft_mut) {
            let waits = draft.similar.is_some()
                && !draft.it.is_confirmed()
                && !self.books.calendar.is_closed(draft.date);
            draft.bar = draft
                .bar
                .or_else(|| self.history.rejections.find(draft.it))
                .or(waits.then_some(Cause::MayRepeat));
        }
        Ok(())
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
            let warning = format!("the import is complete, but the next one may take longer: {error}");
            self.books.host.notify(Notice::NotSummarised, &warning);
        }
    }

    /// Decides the drafts that must not be sent, and those that have another key, too: what the journal has of them keeps its answer.
    /// Returns whether the history has grown, so that the others have to be compared again.
    async fn recall(&mut self, slots: &mut [Slot<'_>]) -> Result<bool, ClientError> {
        self.look_up(slots).await?;
        let barred = || drafts(slots).filter(|draft| draft.bar.is_some());
        let has_recorded = self.record(barred().filter_map(|it| Some((it.it, it.bar?))).collect()).await?;
        if has_recorded {
            // An import that has made its claim before the record was there may still book the transaction.
            let claims = Vec::from_iter(barred().flat_map(|draft| self.history.claims.on_key(draft.key)));
            self.void(&claims).await?;
            self.look_up(slots).await?;
        }
        for slot in slots {
            if let Some(Draft { it, bar: Some(cause), similar, .. }) = slot.draft() {
                let cause = self.history.rejections.final_cause(it, *cause);
                *slot = Slot::Decided(Outcome {
                    remark: similar.filter(|_| cause == Cause::MayRepeat).map(Remark::Like),
                    ..cause.into()
                });
            }
        }
        Ok(has_recorded)
    }

    /// Records the rejections whose reasons may pass while their dates are open. Returns whether there was a new one.
    pub(super) async fn record(
        &mut self,
        mut causes: Vec<(&Instruction<'_>, Cause)>,
    ) -> Result<bool, ClientError> {
        causes.retain(|(it, _)| it.date.is_some_and(|date| self.books.records_rejections(date)));
        let mut last_seq = None;
        for (date, payload) in self.history.rejections.payloads(&causes) {
            let note = |today| claims::listing(&rejections::reference(date), today, payload.clone());
            let Some((seq, note)) = self.append_note(note).await? else { break };
            last_seq = last_seq.max(Some(seq));
            self.history.rejections.observe(&note);
        }
        if last_seq.is_some() {
            self.history.catch_up(last_seq).await?;
        }
        Ok(last_seq.is_some())
    }

    /// Decides those drafts with a bar or a former key that have an entry.
    async fn look_up(&self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let books = self.books;
        let look_up = async |slot: &mut Slot<'_>| {
            let Slot::Waiting(draft) = slot else { return Ok::<_, ClientError>(()) };
            let mut outcome = None;
            for key in draft.former_key.take().into_iter().chain(draft.bar.map(|_| draft.key)) {
                let is_own = |found: &Outcome| found.verdict.cause != Some(Cause::KeyTaken);
                let found = books.find_attempt(key, |stored| by_holder(draft, &stored).filter(is_own));
                outcome = found.await?.or(outcome);
            }
            outcome.into_iter().for_each(|outcome| *slot = Slot::Decided(outcome));
            Ok(())
        };
        let is_due =
            |slot: &&mut Slot<'_>| slot.draft().is_some_and(|it| it.bar.is_some() || it.former_key.is_some());
        concurrently(slots.iter_mut().filter(is_due).map(&look_up).collect()).await.map(drop)
    }

    /// Claims the keys of one request, and sees earlier claims to their end. The slots are judged, and share no mark.
    pub(super) async fn clear(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let mut notes =
            Vec::from_iter(drafts(slots).filter_map(|draft| versions::definition(self.books, draft)));
        notes.retain(|note| self.definitions.insert(note.key.clone()));
        self.books.append_notes(notes).await?;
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
        let first_posts = Vec::from_iter(drafts(slots).filter_map(|draft| draft.division.unnamed.as_ref()));
        let payments = held::reread(self.books, &first_posts).await?;
        let unnamed = slots.iter_mut().filter_map(Slot::draft_mut).filter(|it| it.division.unnamed.is_some());
        for (draft, payment) in unnamed.zip(payments) {
            let amount = draft.it.amount.map_or(0, |amount| amount.minor_units);
            payment.taken_keys().for_each(|claimed| self.history.claims.close(claimed));
            if !draft.it.is_confirmed() && payment.has_other_return(draft.key, draft.date, amount) {
                draft.bar = Some(Cause::ReturnedAlike);
            }
        }
        if drafts(slots).any(|draft| draft.bar.is_some()) { self.judge(slots).await } else { Ok(()) }
    }

    /// Gives each draft a claim that needs one. Returns the seq of a new note.
    async fn claim(&mut self, slots: &mut [Slot<'_>]) -> Result<Option<u64>, ClientError> {
        let mut unclaimed = Vec::new();
        for draft in slots.iter_mut().filter_map(Slot::draft_mut) {
            if draft.claim.is_none()
                && draft.marks().next().is_some()
                && !self.books.calendar.is_closed(draft.date)
            {
                draft.claim = self.history.claims.of(draft);
                unclaimed.extend(draft.claim.is_none().then_some(draft));
            }
        }
        if unclaimed.is_empty() {
            return Ok(None);
        }
        let note =
            self.append_note(|date| claims::claim(unclaimed.iter().map(|draft| &**draft), date)).await?;
        let Some((seq, note)) = note else { return Ok(None) };
        self.has_claimed = true;
        self.history.claims.open(seq, &note, None);
        self.history.appended(seq, &note, [None; 2]);
        unclaimed.iter_mut().for_each(|draft| draft.claim = Some(seq));
        Ok(Some(seq))
    }

    /// Appends a note on the journal's date, also after a cut-off. Returns it with its seq. None: the journal has no date.
    async fn append_note(
        &mut self,
        note: impl Fn(BusinessDate) -> v1::Entry,
    ) -> Result<Option<(u64, v1::Entry)>, ClientError> {
        let Books { client, journal, .. } = self.books;
        while let Some(date) = self.date {
            let note = note(date);
            match append_named(*client, note.clone(), |note| append(*client, journal, note)).await {
                Err(error) if is_refused_as(&error, Reason::BusinessDateClosed) => {
                    let now = BusinessDate::parse(&client.get_journal(journal).await?.business_date);
                    self.date = Some(now.filter(|now| *now > date).ok_or(error)?);
                }
                receipt => return Ok(Some((receipt?.seq, note))),
            }
        }
        Ok(None)
    }

    /// Afterwards each of these keys is taken: by the note, or by the entry that it was claimed for.
    async fn void(&mut self, rivals: &[claims::Claimed]) -> Result<(), ClientError> {
        for rivals in rivals.chunks(MAX_DRAFTS) {
            let notes = rivals.iter().filter_map(|claimed| Some(claims::void(*claimed, self.date?)));
            self.books.append_notes(notes.collect()).await?;
            rivals.iter().for_each(|claimed| self.history.claims.close(*claimed));
        }
        Ok(())
    }

    /// Finds the imported payments that drafts look like.
    async fn find_lookalikes(&self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let mut suspects = Vec::new();
        for draft in slots.iter_mut().filter_map(Slot::draft_mut) {
            if draft.bar.is_none() && draft.similar.is_none() && !draft.it.is_confirmed() {
                let earlier = |mark| self.history.seqs(mark).take(LOOKALIKES);
                let seqs: Vec<u64> =
                    draft.prints.iter().flatten().flat_map(|print| earlier(print.mark())).collect();
                suspects.extend((!seqs.is_empty()).then_some((draft, seqs)));
            }
        }
        let wanted = suspects.iter().flat_map(|(_, seqs)| seqs.iter().copied()).collect();
        let mut booked = HashMap::new();
        let take = |stored: v1::StoredEntry| {
            let entry = stored.entry.as_ref().filter(|_| stored.refused.is_none());
            booked.extend(entry.map(|entry| (stored.seq, repetitions::of_entry(entry, &self.books.banks))));
        };
        self.history.each(&wanted, take).await?;
        for (draft, seqs) in suspects {
            let shared = |seq: &u64| -> Option<Shared> {
                let mut pairs =
                    draft.prints.iter().zip(booked.get(seq)?).filter_map(|(ours, theirs)| ours.zip(*theirs));
                pairs.find(|(ours, theirs)| ours.repeats(*theirs)).map(|(ours, _)| ours.shared)
            };
            draft.similar = seqs.iter().find_map(|seq| Some(Likeness::Repeats(*seq, shared(seq)?)));
        }
        Ok(())
    }

    /// Remarks on the known payments that something else than an imported return has undone. None lies before `since`.
    pub(super) async fn remark_reversals(
        &mut self,
        slots: &mut [Slot<'_>],
        since: Option<BusinessDate>,
    ) -> Result<(), ClientError> {
        if self.known + slots.len() > ALWAYS_ASKED {
            let known = slots.iter_mut().filter_map(Slot::outcome).filter(|outcome| outcome.is_known);
            let known = known.filter_map(|outcome| Some((outcome.verdict.entry?.seq, outcome.key.as_str())));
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
        for outcome in slots.iter_mut().filter_map(Slot::outcome) {
            if outcome.is_known && outcome.verdict.cause.is_none() {
                self.known += 1;
                let is_seen =
                    Key::parse(&outcome.key).is_some_and(|(key, _)| self.history.reversed.contains(&key));
                if self.known <= ALWAYS_ASKED || is_seen {
                    asked.push(ask(outcome));
                }
            }
        }
        concurrently(asked).await.map(drop)
    }
}
