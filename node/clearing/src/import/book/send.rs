//! Takes transactions to their answers: sends their entries, and records their rejections under the same keys.
//!
//! The ledger says what repeats a payment, so nothing here compares two transactions.
//!
//! Invariants: entries are sent in the order of the files; a rejection whose reason may pass is recorded before it is answered; a key
//! decides between a rejection and a booking, also of two imports at once; the refusal of one entry costs no other its turn.

use std::collections::HashSet;
use std::time::Duration;

use tercet_iso20022::message::MessageType;
use tercet_ledger::identity::{Form, Label, Origin};
use tercet_ledger::payment::agrees;
use tercet_proto::canonical::{EntryResult, Refused};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{self, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::definitions;
use crate::failure::{Failure, FailureKind};
use crate::import::causes::{Cause, Finality};
use crate::import::draft::entries::{Draft, Terms};
use crate::import::draft::keys::{Stem, is_imported, rejected_row_key};
use crate::import::draft::payload::asked_date;
use crate::import::lookup::books::Books;
use crate::import::lookup::details::{Details, compare, has_terms_of, outcome_by};
use crate::import::lookup::legacy::Legacy;
use crate::import::lookup::recall::{answered, recall};
use crate::import::lookup::returns::{self, Found};
use crate::import::read::input::Instruction;
use crate::import::slots::{Outcome, Remark, Slot, State};
use crate::import::verdict::Verdict;

/// So many requests in a row may decide nothing before their entries are given up.
const MAX_RETRIES: u32 = 8;
/// After an unknown outcome, the import goes on only if the journal answers a read in this time.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the request is booked if it asks for RECORD.
fn is_recordable(reason: Reason) -> bool {
    reason == Reason::EntryRefused || EntryResult::recorded(Refused::new(reason)).is_some()
}

/// What the ledger's refusal of a duplicate or a doubt means. A key that is taken looks like a duplicate, until it is looked up.
fn repetition(reason: &str, seq: Option<&String>) -> Option<Cause> {
    let seq = seq?.parse().ok()?;
    let causes =
        [(Reason::KeyConflict, Cause::Duplicate(seq)), (Reason::ConditionFailed, Cause::MayRepeat(seq))];
    causes.into_iter().find(|(known, _)| known.as_str() == reason).map(|(_, cause)| cause)
}

/// Whether the operator's word may overrule the ledger: a program's entry with this UETR may be the payment's cover, and a payment and its
/// cover may be returned with one id.
fn may_be_another(draft: &Draft<'_>, first: &v1::Entry) -> bool {
    if let Some((ours, theirs)) = draft.entry.link.as_ref().zip(first.link.as_ref()) {
        return ours.key != theirs.key && !draft.is_of_parts;
    }
    let [own, other] = [&draft.entry, first].map(|entry| draft.it.part.rules.banks.parties(entry));
    !is_imported(first)
        && Label::of(&first.key).is_none()
        && first.references.as_ref().is_some_and(|ids| {
            agrees(draft.it.uetr, &ids.uetr) == Some(true)
                && (!own.has_payee_of(&other) || agrees(draft.it.tx_id, &ids.transaction_id) == Some(false))
        })
}

/// Whether a return with this id and UETR has given back a payment with another TxId, such as this one's cover.
fn returns_another(draft: &Draft<'_>, first: &v1::Entry) -> bool {
    let ids = draft.entry.references.as_ref().zip(first.references.as_ref());
    draft.it.part.kind == MessageType::Pacs004
        && may_be_another(draft, first)
        && ids
            .is_some_and(|(ours, theirs)| agrees(&ours.transaction_id, &theirs.transaction_id) == Some(false))
}

/// The state of a row that the ledger holds back for an earlier entry.
fn beside_row<'a>(it: &Instruction<'_>, first: &v1::StoredEntry) -> Option<State<'a>> {
    let own = Stem::of(it);
    let entry = first.entry.as_ref().filter(|entry| {
        Origin::of(&entry.key)
            .is_some_and(|origin| (origin.form, origin.sender) == (Form::Row, own.origin.sender))
            && asked_date(entry) == it.date
            && entry.references.as_ref().is_some_and(|ids| ids.transaction_id == it.tx_id)
            && entry
                .postings
                .first()
                .is_some_and(|debit| it.part.rules.banks.owns(it.debited_agent, &debit.account))
    })?;
    Some(match has_terms_of(it, entry).then(|| compare(it, entry)) {
        // It has come once with its date, and once without.
        Some(_) if entry.key.contains(&own.hash.to_string()) => answered(it, first, Outcome::known(first)),
        Some(details @ (Details::Changed | Details::Unknown))
            if it.part.rules.order.assumes_same_customers =>
        {
            answered(it, first, outcome_by(details, it, first))
        }
        _ => State::Barred(Cause::ChangedRow(first.seq)),
    })
}

/// Sends the entries of an import.
pub(crate) struct Sender<'b> {
    books: &'b Books<'b>,
    legacy: Legacy<'b>,
    /// The keys of the notes that name the definitions of this import's messages.
    definitions: HashSet<String>,
    /// Whether an attempt with the present entries has an unknown outcome.
    is_in_doubt: bool,
}

impl<'b> Sender<'b> {
    pub(crate) fn new(books: &'b Books<'b>) -> Self {
        Self { books, legacy: Legacy::new(books), definitions: HashSet::new(), is_in_doubt: false }
    }

    /// Decides all slots, which are all payments or all returns. After a failure, those that are decided stay so.
    pub(crate) async fn decide(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        recall(self.books, slots).await?;
        let mut rest = &mut *slots;
        while !rest.is_empty() {
            let count = self.draft(rest).await?;
            let (drafted, later) = rest.split_at_mut(count);
            self.legacy.keep_rejections(drafted).await?;
            self.is_in_doubt = false;
            self.settle(drafted).await.map_err(|failure| {
                if self.is_in_doubt { Failure::new(FailureKind::Unknown, failure.message) } else { failure }
            })?;
            rest = later;
        }
        self.mark_rejected_rows(slots).await?;
        Ok(self.drop_remarks_on_returns(slots).await?)
    }

    /// A row's key has its other columns, so a remark that is added would make a rejected row a new one.
    async fn mark_rejected_rows(&self, slots: &[Slot<'_>]) -> Result<(), ClientError> {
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

    /// Drafts the new slots, or as many of the first returns as do not depend on each other. Returns how many slots it has passed.
    async fn draft<'a>(&self, slots: &mut [Slot<'a>]) -> Result<usize, Failure> {
        let books = self.books;
        let terms =
            |it: &Instruction<'_>| match (Terms::of(it, &books.calendar, &books.currencies), it.objection) {
                _ if it.fault.is_some() => Err(Cause::Fault),
                (Err(_), Some(cause)) => Err(cause),
                // Its date may have closed while it waited for the operator.
                (Ok(terms), _) if it.is_confirmed() => {
                    Ok(Terms { entry_date: books.calendar.today.unwrap_or(terms.entry_date), ..terms })
                }
                (terms, _) => terms,
            };
        let is_sought = |slot: &&Slot<'_>| {
            matches!(slot.state, State::New)
                && slot.it.part.kind == MessageType::Pacs004
                && terms(slot.it).is_ok()
        };
        let sought = Vec::from_iter(slots.iter().filter(is_sought).map(|slot| slot.it));
        let mut payments = returns::find(books, &sought).await?.into_iter();
        for (at, slot) in slots.iter_mut().enumerate().filter(|(_, slot)| matches!(slot.state, State::New)) {
            let (it, draft) = (
                slot.it,
                match terms(slot.it) {
                    Ok(terms) if slot.it.part.kind != MessageType::Pacs004 => {
                        Draft::of_payment(slot.it, terms)
                    }
                    Ok(terms) => match payments.next() {
                        Some(Found::Payment(division)) => Draft::of_return(slot.it, terms, division),
                        Some(Found::Answer(stored)) => {
                            slot.state = answered(slot.it, &stored, Outcome::known(&stored));
                            continue;
                        }
                        Some(Found::Nothing(cause)) => Err(cause),
                        None => return Ok(at),
                    },
                    Err(cause) => Err(cause),
                },
            );
            slot.state = match (draft, it.objection) {
                (Err(cause @ (Cause::Fault | Cause::OtherSender)), _)
                | (_, Some(cause))
                | (Err(cause), _) => State::Barred(cause),
                (Ok(draft), None) => State::Drafted(Box::new(draft)),
            };
        }
        Ok(slots.len())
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
                    match (refused.map(|it| repetition(&it.reason, it.metadata.get("seq"))), &slot.state) {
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
                    repetition(refusal.reason.as_str(), refusal.metadata.get("seq")),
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
        self.bar(repetitions).await
    }

    /// Bars the drafts that the journal has not taken, unless the entry that they repeat says otherwise. Returns whether one goes again.
    async fn bar(&self, refused: Vec<(&mut Slot<'_>, Cause)>) -> Result<bool, Failure> {
        let needed = |(slot, cause): &(&mut Slot<'_>, Cause)| match *cause {
            Cause::Duplicate(seq) if slot.it.is_confirmed_by_name() => Some(seq),
            Cause::Duplicate(seq) if slot.it.part.kind == MessageType::Pacs004 => Some(seq),
            Cause::MayRepeat(seq) if slot.it.part.is_table() => Some(seq),
            _ => None,
        };
        let (earlier, mut goes_again) = (self.books.by_seqs(refused.iter().filter_map(needed)).await?, false);
        for (slot, cause) in refused {
            let first = cause.repeated_seq().and_then(|seq| earlier.get(&seq));
            match (cause, first.zip(first.and_then(|it| it.entry.as_ref())), &mut slot.state) {
                (Cause::Duplicate(seq), Some((_, first)), State::Drafted(draft))
                    if slot.it.is_confirmed_by_name()
                        && may_be_another(draft, first)
                        && !draft.repeats.contains(&seq) =>
                {
                    draft.repeats.push(seq);
                    goes_again = true;
                }
                (Cause::Duplicate(seq), Some((_, first)), State::Drafted(draft))
                    if returns_another(draft, first) =>
                {
                    slot.state = State::Barred(Cause::MayRepeat(seq));
                }
                (Cause::MayRepeat(_), Some((first, _)), _) if slot.it.part.is_table() => {
                    slot.state = beside_row(slot.it, first).unwrap_or(State::Barred(cause));
                }
                _ => slot.state = State::Barred(cause),
            }
        }
        Ok(goes_again)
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

    /// A bank knows of its returns, so only what a program or an operator has undone is worth a remark.
    async fn drop_remarks_on_returns(&self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let reversed = slots.iter_mut().filter_map(|slot| match &mut slot.state {
            State::Decided(Outcome { remark: remark @ Some(_), .. }) => {
                if let Some(Remark::Reversed(seq)) = *remark { Some((seq, remark)) } else { None }
            }
            _ => None,
        });
        let reversed = Vec::from_iter(reversed);
        let last = self.books.by_seqs(reversed.iter().map(|(seq, _)| *seq)).await?;
        for (seq, remark) in reversed {
            if last.get(&seq).and_then(|stored| stored.entry.as_ref()).is_none_or(is_imported) {
                *remark = None;
            }
        }
        Ok(())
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
    use tercet_iso20022::message::Transaction;
    use tercet_proto::canonical::BusinessDate;
    use tercet_proto::limits::{MAX_PAYLOAD_BYTES, MAX_REQUEST_BYTES};

    use super::*;
    use crate::import::draft::entries::{PAYLOAD_BYTES, example_draft, example_return};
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
    fn only_a_row_of_the_same_date_is_taken_for_the_booked_one() {
        let booked = example_draft(MessageType::Pacs008, "", example());
        let entry = booked.entries(&Slot::new(booked.it).key()).pop();
        let first = v1::StoredEntry { seq: 5, entry, ..Default::default() };
        let beside = |row| match beside_row(&example_instruction(MessageType::Pacs008, "", row), &first) {
            Some(State::Decided(outcome)) => Some(outcome.verdict.cause),
            Some(State::Barred(cause)) => Some(Some(cause)),
            _ => None,
        };
        assert_eq!(beside(example()), Some(None));
        assert_eq!(beside(Transaction { debited_agent: "1001", ..example() }), None);
        assert_eq!(
            beside(Transaction { credited_agent: "CCCCCNGZ", ..example() }),
            Some(Some(Cause::ChangedRow(5)))
        );
        assert_eq!(beside(Transaction { date: BusinessDate::parse("2026-02-05"), ..example() }), None);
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
