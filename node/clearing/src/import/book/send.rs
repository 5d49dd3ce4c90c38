//! Takes transactions to their answers: sends their entries, and records their rejections under the same keys.
//!
//! The ledger says what repeats a payment, so nothing here compares two transactions.
//!
//! Invariants: entries are sent in the order of the files; a rejection whose reason may pass is recorded before it is answered; a key
//! decides between a rejection and a booking, also of two imports at once; the refusal of one entry costs no other its turn.

use std::collections::HashSet;
use std::time::Duration;

use tercet_proto::canonical::{EntryResult, Refused};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{self, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::definitions;
use super::duplicates::{bar, repetition};
use crate::failure::{Failure, FailureKind};
use crate::import::causes::{Cause, Finality};
use crate::import::draft::entries::Draft;
use crate::import::draft::keys::rejected_row_key;
use crate::import::lookup::books::Books;
use crate::import::lookup::recall::recall;
use crate::import::slots::{Outcome, Slot, State};
use crate::import::verdict::Verdict;

/// So many requests in a row may decide nothing before their entries are given up.
const MAX_RETRIES: u32 = 8;
/// After an unknown outcome, the import goes on only if the journal answers a read in this time.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the request is booked if it asks for RECORD.
fn is_recordable(reason: Reason) -> bool {
    reason == Reason::EntryRefused || EntryResult::recorded(Refused::new(reason)).is_some()
}

/// Sends the entries of an import.
pub(crate) struct Sender<'b> {
    books: &'b Books<'b>,
    /// The keys of the notes that name the definitions of this import's messages.
    definitions: HashSet<String>,
    /// Whether an attempt with the present entries has an unknown outcome.
    is_in_doubt: bool,
}

impl<'b> Sender<'b> {
    pub(crate) fn new(books: &'b Books<'b>) -> Self {
        Self { books, definitions: HashSet::new(), is_in_doubt: false }
    }

    /// Books or rejects the drafted and the barred slots. After a failure, those that are decided stay so.
    pub(crate) async fn book(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        self.is_in_doubt = false;
        self.settle(slots).await.map_err(|failure| {
            if self.is_in_doubt { Failure::new(FailureKind::Unknown, failure.message) } else { failure }
        })
    }

    /// A row's key has its other columns, so a remark that is added would make a rejected row a new one.
    pub(crate) async fn mark_rejected_rows(&self, slots: &[Slot<'_>]) -> Result<(), ClientError> {
        let is_due = |slot: &&Slot<'_>| {
            let State::Decided(Outcome { verdict, .. }) = &slot.state else { return false };
            slot.it.part.is_table()
                && !slot.has_rejected_row
                && matches!(
                    verdict.cause,
                    Some(
                        Cause::Refused(_)
                            | Cause::CreditLimit
                            | Cause::Duplicate(_)
                            | Cause::ByOperator
                            | Cause::RejectedBefore(_)
                    )
                )
        };
        let notes =
            slots.iter().filter(is_due).map(|slot| self.books.note(rejected_row_key(slot.it), Vec::new()));
        self.books.append_notes(notes.collect()).await.map(drop)
    }

    /// Sends requests until all slots are decided.
    async fn settle(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let notes = slots.iter().filter_map(|slot| definitions::note(self.books, slot.draft()?));
        let notes = notes.filter(|note| self.definitions.insert(note.key.clone())).collect();
        self.books.append_notes(notes).await?;
        let mut retries = 0;
        loop {
            self.answer_unrecorded(slots).await?;
            let count = |slots: &[Slot<'_>]| {
                slots
                    .iter()
                    .map(|it| usize::from(it.is_open()) + usize::from(it.draft().is_some()))
                    .sum::<usize>()
            };
            let before = count(slots);
            if before == 0 {
                return Ok(());
            }
            let request = next_request(slots);
            let has_advanced = self.send(request).await?;
            // Another import may have taken a key, also one of an earlier release.
            recall(self.books, request).await?;
            retries = if has_advanced || count(slots) < before { 0 } else { retries + 1 };
            if retries > MAX_RETRIES {
                return Err(Failure::new(
                    FailureKind::Unknown,
                    "the journal gives no receipts for a request",
                ));
            }
        }
    }

    /// Decides the barred slots that need nothing under their keys.
    async fn answer_unrecorded(&self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        let mut notes = Vec::new();
        for slot in slots.iter().filter(|slot| matches!(slot.state, State::Barred(Cause::OtherSender))) {
            let stem = if slot.it.is_undated() { slot.stem.undated() } else { slot.stem };
            let senders = [slot.it.part.rules.order.sender.as_deref(), None];
            notes.extend(senders.map(|sender| self.books.note(stem.refused_for(sender), Vec::new())));
        }
        self.books.append_notes(notes).await?;
        for slot in slots {
            let cause = match slot.state {
                State::Drafted(_) if slot.it.is_rejected() => Cause::ByOperator,
                State::Barred(cause) => cause,
                _ => continue,
            };
            slot.state = match (cause.finality(slot.it), slot.lifted.take()) {
                (_, Some(rejection)) => State::Decided(*rejection),
                (Finality::Pending, _) if slot.it.is_rejected() => State::Barred(Cause::ByOperator),
                (Finality::Recorded, _) => State::Barred(cause),
                _ => State::Decided(cause.into()),
            };
        }
        Ok(())
    }

    /// Sends the open slots in one request. Returns whether it has learnt something that leaves them open.
    async fn send(&mut self, slots: &mut [Slot<'_>]) -> Result<bool, Failure> {
        let open = Vec::from_iter(slots.iter_mut().filter(|slot| slot.is_open()));
        let alone = open.first().and_then(|slot| slot.draft()).filter(|draft| draft.goes_alone());
        let entries = open.iter().flat_map(|slot| match &slot.state {
            State::Drafted(draft) => draft.entries(&slot.key()),
            State::Barred(cause) => vec![self.books.note(slot.key(), Verdict::rejection(slot.it, *cause))],
            State::New | State::Decided(_) => Vec::new(),
        });
        // With RECORD, only some shares of a return might be booked.
        let is_whole = alone
            .is_some_and(|draft| !draft.further.is_empty() || draft.has_chosen_posts && !draft.is_refused);
        let request = v1::AppendRequest {
            journal: self.books.journal.clone(),
            entries: entries.collect(),
            on_refusal: if is_whole { OnRefusal::RefuseAll } else { OnRefusal::Record }.into(),
            repeats_references_of: alone.map(|draft| draft.repeats.clone()).unwrap_or_default(),
            not_repeated: open.first().is_some_and(|slot| slot.it.is_confirmed()),
            ..Default::default()
        };
        let mut repetitions = Vec::new();
        match self.books.client.append(request).await {
            Ok(response) => {
                for (slot, receipt) in open.into_iter().zip(response.receipts) {
                    let refused = receipt.refused.as_ref().filter(|_| receipt.seq == 0);
                    match (
                        refused.map(|it| repetition(&it.reason, |name| it.metadata.get(name))),
                        &slot.state,
                    ) {
                        (None, State::Drafted(draft)) => {
                            slot.state = State::Decided(Outcome::of_receipt(draft, receipt))
                        }
                        (None, State::Barred(cause)) => slot.state = State::Decided((*cause).into()),
                        (Some(Some(cause)), State::Drafted(_)) => repetitions.push((slot, cause)),
                        _ => {}
                    }
                }
            }
            Err(ClientError::Refused(refusal)) => {
                let culprit = refusal
                    .entry()
                    .map(|at| if is_whole { 0 } else { at })
                    .or_else(|| self.denied(&open, &refusal));
                let Some(slot) = culprit.and_then(|at| open.into_iter().nth(at)) else {
                    return Err(Failure::refused(refusal));
                };
                let State::Drafted(draft) = &mut slot.state else { return Err(Failure::refused(refusal)) };
                let is_doubt = refusal.reason != Reason::ConditionFailed
                    || refusal.cause() == Some(refusal::Cause::MayRepeat);
                let cause = match (
                    repetition(refusal.reason.as_str(), |name| refusal.metadata.get(name)),
                    refusal.reason,
                ) {
                    (Some(cause), _) if is_doubt => cause,
                    // A recorded refusal would be final, although other POSTs may have enough left.
                    (_, Reason::ReversedAlready | Reason::ReversalExceeds) => Cause::ReturnedMeanwhile,
                    (_, reason) if is_whole && is_recordable(reason) && draft.further.is_empty() => {
                        draft.is_refused = true;
                        return Ok(true);
                    }
                    (_, reason) if reason.is_malformed() => Cause::Refused(reason),
                    (_, reason) => Cause::NotTaken(reason),
                };
                repetitions.push((slot, cause));
            }
            // A refusal after a lost answer ends so, too, although the cluster is well.
            Err(error @ ClientError::Unknown { .. }) => {
                self.is_in_doubt = true;
                let read = self.books.client.get_journal(&self.books.journal);
                if !matches!(tokio::time::timeout(READ_TIMEOUT, read).await, Ok(Ok(_))) {
                    return Err(error.into());
                }
            }
            Err(error) => return Err(error.into()),
        }
        bar(self.books, repetitions).await
    }

    /// The position of a draft that needs a clearing operator. It stays pending, so that it holds up no other.
    fn denied(&self, slots: &[&mut Slot<'_>], refusal: &Refusal) -> Option<usize> {
        let is_reserved = |draft: &Draft<'_>| {
            draft.entry.postings.iter().any(|it| self.books.reserved.contains(&it.account))
        };
        slots.iter().position(|slot| {
            refusal.reason == Reason::PermissionDenied && slot.draft().is_some_and(is_reserved)
        })
    }
}

/// The slots from the first open one that can share a request.
fn next_request<'s, 'a>(slots: &'s mut [Slot<'a>]) -> &'s mut [Slot<'a>] {
    let start = slots.iter().position(Slot::is_open).unwrap_or(slots.len());
    let slots = &mut slots[start..];
    let goes_alone = |slot: &Slot<'_>| slot.draft().is_some_and(Draft::goes_alone);
    let (mut keys, first) = (HashSet::with_capacity(slots.len()), slots.first());
    let joins = |slot: &&Slot<'_>| {
        !slot.is_open()
            || !goes_alone(slot)
                && first.is_some_and(|first| first.it.is_confirmed() == slot.it.is_confirmed())
                && keys.insert((slot.stem.hash, slot.stem.origin.date))
    };
    let count = slots.iter().take_while(joins).count().max(1).min(slots.len());
    &mut slots[..count]
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tercet_iso20022::message::{MessageType, Transaction};
    use tercet_proto::limits::{MAX_PAYLOAD_BYTES, MAX_REQUEST_BYTES};

    use super::*;
    use crate::import::draft::entries::{PAYLOAD_BYTES, example_return};
    use crate::import::paid::Paid;
    use crate::import::read::input::{example, example_instruction};
    use crate::import::slots::MAX_DRAFTS;

    fn draft(message_id: &str, return_id: &'static str) -> Draft<'static> {
        let back =
            example_instruction(MessageType::Pacs004, message_id, Transaction { return_id, ..example() });
        example_return(back, Paid::default(), 100)
    }

    #[test]
    fn a_request_ends_before_a_key_that_it_has_and_a_draft_that_goes_alone() {
        // A digit is a return's id, `d` is decided, and `a` may repeat another entry.
        for (slots, expected) in [("d1dd21", 4), ("12a3", 2), ("da1", 1), ("dd", 0)] {
            let slot = |at| {
                let draft = Draft {
                    repeats: vec![1; usize::from(&slots[at..=at] == "a")],
                    ..draft("M", &slots[at..=at])
                };
                let slot = Slot::new(draft.it);
                let is_decided = &slots[at..=at] == "d";
                let state = if is_decided {
                    State::Decided(Cause::Fault.into())
                } else {
                    State::Drafted(Box::new(draft))
                };
                Slot { state, ..slot }
            };
            assert_eq!(
                next_request(&mut Vec::from_iter((0..slots.len()).map(slot))).len(),
                expected,
                "{slots}"
            );
        }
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
    }
}
