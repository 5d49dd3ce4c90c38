//! Books entries in their order, and decides about keys that other entries have.
//!
//! A request is first sent all or nothing, which books the usual one at once. If a key is taken, nothing is booked yet, so an entry that
//! needs a suffix keeps its place before those that may rely on its money. If the journal's state refuses an entry, the same request goes
//! again with RECORD.
//!
//! Invariants: a suffix is tried only if refused entries have all the keys before it, so at most one entry of a transaction is ever booked;
//! no request has two drafts that may be twins, or a draft that the guard has not cleared; the refusal of one entry costs no other its turn.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::TryStreamExt;
use tercet_proto::canonical::{BusinessDate, EntryResult, Refused};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::books::{Books, detached};
use super::causes::Cause;
use super::entries::Draft;
use super::guard::Guard;
use super::keys::{LAST_ATTEMPT, is_given};
use super::slots::{Outcome, Remark, Slot, drafts};
use super::twins::{by_holder, judge_refusal, kinship, rejection};
use super::verdict::Verdict;
use crate::failure::{Failure, FailureKind};

/// So many requests may decide nothing before their entries are given up.
const MAX_RETRIES: u32 = 8;
/// So many entries are read in a row for each key that is taken, before the others are looked up one by one.
const READ_AHEAD: u64 = 16;
/// After an unknown outcome, the import goes on only if the journal answers a read in this time.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the request is booked if it asks for RECORD. The journal reports a taken key before any of these reasons.
fn is_recordable(reason: Reason) -> bool {
    reason == Reason::EntryRefused || EntryResult::recorded(Refused::new(reason)).is_some()
}

/// How many of the slots can share a request.
fn distinct(slots: &[Slot<'_>], may_share_ids: bool) -> usize {
    let (mut keys, mut marks) = (HashSet::with_capacity(slots.len()), HashMap::with_capacity(slots.len()));
    // By TxId and amount: the end-to-end ids. An empty one stands for none.
    let mut alike: HashMap<_, HashSet<String>> = HashMap::new();
    let mut differs = |draft: &Draft<'_>| {
        let amount = draft.entry.postings.first().map(|posting| posting.amount);
        let own = draft.entry.references.iter().map(|ids| &*ids.end_to_end_id).find(|id| is_given(id));
        let seen = alike.entry((draft.marks[0], amount)).or_default();
        (seen.is_empty() || own.is_some() && !seen.contains(""))
            && seen.insert(own.unwrap_or_default().to_owned())
    };
    // A payment that looks like an earlier one is judged once that is booked.
    let mut prints = HashMap::new();
    let mut is_new = |draft: &Draft<'_>| {
        // Payments that each have a UETR may share their TxId, if their amounts or their end-to-end ids differ.
        let [by_id, by_uetr] = draft.marks;
        let may_share = may_share_ids && by_uetr.is_some() && differs(draft);
        draft.further.is_empty()
            && !draft.division.has_chosen_posts
            && keys.insert(draft.key)
            && draft
                .prints
                .iter()
                .flatten()
                .all(|print| !print.repeats(*prints.entry(print.same).or_insert(*print)))
            && by_id
                .is_none_or(|mark| marks.insert(mark, may_share).is_none_or(|may_too| may_too && may_share))
            && by_uetr.is_none_or(|mark| marks.insert(mark, false).is_none())
    };
    // The first draft goes in any case. So one with further entries or chosen POSTs goes alone.
    let first = slots.iter().position(|slot| slot.draft().is_some()).map_or(0, |at| at + 1);
    slots.iter().take_while(|slot| slot.draft().is_none_or(&mut is_new)).count().max(first)
}

/// Sends the entries of an import.
pub(super) struct Sender<'b> {
    books: &'b Books<'b>,
    pub(super) guard: Guard<'b>,
    /// The newest entry that is known to be older than the present request. A replay above it answers the request's own lost attempt.
    newest_seq: u64,
    /// Whether an attempt with the present request's entries has an unknown outcome.
    is_in_doubt: bool,
}

impl<'b> Sender<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        Self { books, guard: Guard::new(books), newest_seq: books.head_seq, is_in_doubt: false }
    }

    /// Decides all slots. After a failure, those that are decided stay so.
    pub(super) async fn send(&mut self, all: &mut [Slot<'_>]) -> Result<(), Failure> {
        let since = drafts(all).map(|draft| draft.date).min();
        self.guard.begin(all).await?;
        let mut slots = &mut *all;
        while !slots.is_empty() {
            self.guard.judge(slots).await?;
            let mut count = distinct(slots, false);
            let sent_on = || slots.iter().filter_map(|slot| slot.draft()?.it.sent_on()).min();
            if count < slots.len()
                && distinct(slots, true) > count
                && !self.guard.legacy.may_be_refused_before(sent_on()).await?
            {
                count = distinct(slots, true);
            }
            let (request, rest) = slots.split_at_mut(count);
            self.is_in_doubt = false;
            self.decide(request).await.map_err(|failure| {
                if self.is_in_doubt { Failure::new(FailureKind::Unknown, failure.message) } else { failure }
            })?;
            let entries = request.iter_mut().filter_map(|slot| slot.outcome()?.verdict.entry);
            self.newest_seq = entries.fold(self.newest_seq, |newest, entry| newest.max(entry.seq));
            self.guard.history.catch_up(Some(self.newest_seq)).await?;
            slots = rest;
        }
        Ok(self.guard.remark_reversals(all, since).await?)
    }

    async fn decide(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let (mut on_refusal, mut retries) = (OnRefusal::RefuseAll, 0);
        loop {
            self.guard.clear(slots).await?;
            let entries: Vec<v1::Entry> = drafts(slots).flat_map(Draft::entries).collect();
            let repeats = drafts(slots).flat_map(|draft| draft.repeats.iter().copied()).collect();
            // With RECORD, only some shares of a return might be booked.
            let is_divided = drafts(slots).any(|it| !it.further.is_empty());
            let has_chosen_posts = drafts(slots).any(|it| it.division.has_chosen_posts);
            // A recorded refusal would be final, although other POSTs may have enough left.
            let is_outdated = |reason| {
                has_chosen_posts && matches!(reason, Reason::ReversedAlready | Reason::ReversalExceeds)
            };
            let may_record = |reason| is_recordable(reason) && !is_divided && !is_outdated(reason);
            if entries.is_empty() {
                return Ok(());
            }
            if retries > MAX_RETRIES {
                return Err(Failure::new(
                    FailureKind::Unknown,
                    "the journal gives no receipts for a request",
                ));
            }
            let asked = std::mem::replace(&mut on_refusal, OnRefusal::RefuseAll);
            let has_advanced = match self.books.append(entries, asked, repeats).await {
                Ok(receipts) => self.take_receipts(slots, receipts),
                Err(ClientError::Refused(refusal)) if refusal.metadata.contains_key("duplicate_of") => {
                    self.resolve_duplicate(slots, refusal).await?
                }
                Err(ClientError::Refused(refusal)) if refusal.reason == Reason::KeyConflict => {
                    self.resolve_conflicts(slots, &refusal).await?
                }
                Err(ClientError::Refused(refusal))
                    if asked == OnRefusal::RefuseAll && may_record(refusal.reason) =>
                {
                    self.guard.reconsider(slots).await?;
                    on_refusal = OnRefusal::Record;
                    true
                }
                Err(ClientError::Refused(refusal)) => {
                    let culprit = refusal.entry().or_else(|| self.denied_draft(slots, &refusal));
                    let mut waiting = slots.iter_mut().filter(|slot| slot.draft().is_some());
                    let is_malformed = refusal.reason.is_malformed();
                    // Only a malformed entry cannot have been booked by an earlier attempt.
                    let at = is_outdated(refusal.reason).then_some(0).or(culprit);
                    let at = at.filter(|_| is_malformed || !self.is_in_doubt);
                    let Some(slot) = at.and_then(|at| waiting.nth(if is_divided { 0 } else { at })) else {
                        return Err(Failure::refused(refusal));
                    };
                    *slot = Slot::Decided(Outcome::from(match refusal.reason {
                        reason if is_outdated(reason) => Cause::ReturnedMeanwhile,
                        reason if is_malformed => Cause::Refused(reason),
                        reason => Cause::NotTaken(reason),
                    }));
                    true
                }
                // A refusal after a lost answer ends so, too, although the cluster is well.
                Err(error @ ClientError::Unknown { .. }) => {
                    self.is_in_doubt = true;
                    let read = self.books.client.get_journal(&self.books.journal);
                    if asked == OnRefusal::Record
                        || !matches!(tokio::time::timeout(READ_TIMEOUT, read).await, Ok(Ok(_)))
                    {
                        return Err(error.into());
                    }
                    false
                }
                Err(error) => return Err(error.into()),
            };
            retries += u32::from(!has_advanced);
        }
    }

    /// The position of a draft that needs a clearing operator. It stays pending, so that it holds up no other.
    fn denied_draft(&self, slots: &[Slot<'_>], refusal: &Refusal) -> Option<usize> {
        drafts(slots).position(|draft| {
            refusal.reason == Reason::PermissionDenied
                && draft.entry.postings.iter().any(|posting| self.books.reserved.contains(&posting.account))
        })
    }

    /// A receipt without a seq says that somebody else has just taken the key. Its slot goes on waiting.
    fn take_receipts(&mut self, slots: &mut [Slot<'_>], receipts: Vec<v1::Receipt>) -> bool {
        let mut has_advanced = false;
        for (slot, receipt) in slots.iter_mut().filter(|slot| slot.draft().is_some()).zip(receipts) {
            let Some(draft) = slot.draft().filter(|_| receipt.seq > 0) else { continue };
            let is_known = receipt.replayed && receipt.seq <= self.newest_seq;
            self.guard.history.appended(receipt.seq, &draft.entry, draft.marks);
            let v1::Receipt { seq, key, recorded_at_us, session, accounting_date, refused, .. } = receipt;
            let stored =
                v1::StoredEntry { seq, recorded_at_us, accounting_date, refused, ..Default::default() };
            let verdict = Verdict::of_entry(&stored, draft.date);
            let is_repeated = receipt.replayed && verdict.cause.is_none();
            let remark = is_repeated.then(|| Remark::of_details(draft, &draft.entry)).flatten();
            *slot = Slot::Decided(Outcome { verdict, key, session, is_known, remark });
            has_advanced = true;
        }
        has_advanced
    }

    /// The journal has refused one entry for its UETR or RtrId. Its draft is a duplicate, or may repeat that.
    async fn resolve_duplicate(&mut self, slots: &mut [Slot<'_>], refusal: Refusal) -> Result<bool, Failure> {
        let seq = refusal.metadata.get("seq").and_then(|text| text.parse().ok());
        // Only a draft that goes alone has further entries.
        let drafts = slots.iter_mut().filter_map(Slot::draft_mut);
        let draft = refusal.entry().and_then(|at| drafts.take(at + 1).last());
        let Some((draft, seq)) = draft.zip(seq) else { return Err(Failure::refused(refusal)) };
        let Some(first) = self.books.read(seq, seq).try_next().await? else { return Ok(false) };
        draft.bar = judge_refusal(draft, &first);
        if draft.bar.is_none() && !draft.it.uetr.is_empty() {
            // Its claim also stands for the later entries of its request.
            let date = BusinessDate::parse(&first.accounting_date);
            let found = self.books.find(&[draft.it.uetr], (date, date), seq).await?;
            draft.bar = found.entries.iter().find_map(|other| rejection(draft, other, kinship(draft, other)));
        }
        draft.repeats.push(seq);
        self.guard.judge(slots).await?;
        Ok(true)
    }

    /// Decides the slots whose keys are taken, or gives them the next suffix. Returns whether there was one.
    async fn resolve_conflicts(
        &self,
        slots: &mut [Slot<'_>],
        refusal: &Refusal,
    ) -> Result<bool, ClientError> {
        let holders = self.holders(slots, refusal).await?;
        for slot in slots {
            let Slot::Waiting(draft) = slot else { continue };
            let Some(stored) = holders.get(&draft.entry.key) else { continue };
            match by_holder(draft, stored) {
                None if draft.attempt < LAST_ATTEMPT => draft.set_attempt(draft.attempt + 1),
                outcome => *slot = Slot::Decided(outcome.unwrap_or(Cause::KeysUsedUp.into())),
            }
        }
        Ok(!holders.is_empty())
    }

    /// Entries that have keys of the slots. Those of one earlier file lie close together, and one read gets them all.
    async fn holders(
        &self,
        slots: &[Slot<'_>],
        refusal: &Refusal,
    ) -> Result<HashMap<String, v1::StoredEntry>, ClientError> {
        let number =
            |name| refusal.metadata.get(name).and_then(|text: &String| text.parse().ok()).unwrap_or(1);
        let (from_seq, count): (u64, u64) = (number("seq"), number("conflict_count"));
        let mut keys = BTreeSet::from_iter(drafts(slots).map(|draft| draft.entry.key.clone()));
        let to_seq = from_seq.saturating_add(count.saturating_sub(1).saturating_mul(READ_AHEAD));
        let mut row = self.books.read(from_seq, to_seq);
        let mut holders = HashMap::new();
        while (holders.len() as u64) < count
            && let Some(stored) = row.try_next().await?
        {
            if let Some(key) = stored.entry.as_ref().and_then(|entry| keys.take(entry.key.as_str())) {
                holders.insert(key, detached(stored));
            }
        }
        if (holders.len() as u64) < count {
            let found = self.books.entries(keys).await?.into_iter();
            holders.extend(found.filter_map(|stored| Some((stored.entry.as_ref()?.key.clone(), stored))));
        }
        Ok(holders)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tercet_iso20022::message::{MessageType, Transaction};
    use tercet_proto::limits::{MAX_PAYLOAD_BYTES, MAX_REQUEST_BYTES};

    use super::super::claims::CLAIM_BYTES;
    use super::super::entries::{PAYLOAD_BYTES, example_return};
    use super::super::input::{example, example_instruction};
    use super::super::keys::Mark;
    use super::super::paid::Paid;
    use super::super::slots::MAX_DRAFTS;
    use super::*;

    fn draft(message_id: &str, return_id: &'static str) -> Draft<'static> {
        let back =
            example_instruction(MessageType::Pacs004, message_id, Transaction { return_id, ..example() });
        example_return(back, Paid::default(), 100)
    }

    #[test]
    fn a_request_ends_before_a_key_or_mark_that_it_has() {
        let slot = |return_id, mark| {
            let marks = [Some(Mark::of(&[mark])), None];
            Slot::Waiting(Box::new(Draft { marks, ..draft("M", return_id) }))
        };
        let decided = || Slot::Decided(Cause::Fault.into());
        assert_eq!(
            distinct(&[slot("1", "a"), decided(), decided(), slot("2", "b"), slot("1", "c")], true),
            4
        );
        assert_eq!(distinct(&[slot("1", "a"), slot("2", "b"), slot("3", "a")], true), 2);
    }

    #[test]
    fn the_largest_drafts_fit_a_request() {
        let (name, reference) = ("n".repeat(64), "𠀀".repeat(35));
        let mut entry = draft(&reference, "").entry;
        entry.key.clone_from(&name);
        for posting in &mut entry.postings {
            (posting.account, posting.amount) = (name.clone(), i64::MAX);
        }
        entry
            .link
            .iter_mut()
            .for_each(|link| (link.key, link.content_hash) = (name.clone(), vec![0; 32].into()));
        // The other five references, with the tags and lengths of all fields.
        let each = entry.encoded_len() + 5 * (reference.len() + 3) + 16;
        assert!(MAX_DRAFTS * each + PAYLOAD_BYTES + MAX_PAYLOAD_BYTES + 100 < MAX_REQUEST_BYTES, "{each}");
        const { assert!(MAX_DRAFTS * CLAIM_BYTES <= MAX_PAYLOAD_BYTES) };
    }
}
