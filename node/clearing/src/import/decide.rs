//! Takes transactions that are read to their outcomes: looks them up, drafts them, and books them.
//!
//! Invariants: an answer that the journal has is replayed before anything is drafted; without a failure, every transaction is decided.

use tercet_iso20022::message::MessageType;
use tercet_proto::client::ClientError;

use super::book::send::Sender;
use super::causes::Cause;
use super::draft::entries::{Draft, Terms};
use super::lookup::books::Books;
use super::lookup::legacy::Legacy;
use super::lookup::recall::{answered, drop_remarks_on_returns, recall};
use super::lookup::returns::{self, Found};
use super::read::input::Instruction;
use super::slots::{Outcome, Slot, State};
use crate::failure::Failure;

/// The three middle stages of an import, with what they keep from one chunk of transactions to the next.
pub(super) struct Decider<'b> {
    books: &'b Books<'b>,
    legacy: Legacy<'b>,
    sender: Sender<'b>,
}

impl<'b> Decider<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        Self { books, legacy: Legacy::new(books), sender: Sender::new(books) }
    }

    /// Decides all slots, which are all payments or all returns. After a failure, those that are decided stay so.
    pub(super) async fn decide(&mut self, slots: &mut [Slot<'_>]) -> Result<(), Failure> {
        recall(self.books, slots).await?;
        let mut rest = &mut *slots;
        while !rest.is_empty() {
            let payments = self.find_payments(rest).await?;
            let count = self.draft(rest, payments);
            let (drafted, later) = rest.split_at_mut(count);
            self.legacy.keep_rejections(drafted).await?;
            self.sender.book(drafted).await?;
            rest = later;
        }
        assert!(!slots.iter().any(Slot::is_open), "booking has left a transaction undecided");
        self.sender.mark_rejected_rows(slots).await?;
        Ok(drop_remarks_on_returns(self.books, slots).await?)
    }

    fn terms(&self, it: &Instruction<'_>) -> Result<Terms, Cause> {
        Terms::for_instruction(it, &self.books.calendar, &self.books.currencies)
    }

    /// What the new returns with valid terms are for, in their order: as many of the first as do not depend on each other.
    async fn find_payments(&self, slots: &[Slot<'_>]) -> Result<Vec<Found>, ClientError> {
        let is_sought = |slot: &&Slot<'_>| {
            matches!(slot.state, State::New)
                && slot.it.part.kind == MessageType::Pacs004
                && self.terms(slot.it).is_ok()
        };
        let sought = Vec::from_iter(slots.iter().filter(is_sought).map(|slot| slot.it));
        returns::find(self.books, &sought).await
    }

    /// Drafts the new slots, up to the first return that `payments` lacks. Returns how many slots it has passed.
    fn draft(&self, slots: &mut [Slot<'_>], payments: Vec<Found>) -> usize {
        let mut payments = payments.into_iter();
        for (at, slot) in slots.iter_mut().enumerate().filter(|(_, slot)| matches!(slot.state, State::New)) {
            let it = slot.it;
            let draft = match self.terms(it) {
                Ok(terms) if it.part.kind != MessageType::Pacs004 => Draft::of_payment(it, terms),
                Ok(terms) => match payments.next() {
                    Some(Found::Payment(division)) => Draft::of_return(it, terms, division),
                    Some(Found::Answer(stored)) => {
                        slot.state = answered(it, &stored, Outcome::known(&stored));
                        continue;
                    }
                    Some(Found::Nothing(cause)) => Err(cause),
                    None => return at,
                },
                Err(cause) => Err(cause),
            };
            slot.state = match (draft, it.objection) {
                (Err(cause @ (Cause::Fault | Cause::OtherSender)), _)
                | (_, Some(cause))
                | (Err(cause), _) => State::Barred(cause),
                (Ok(draft), None) => State::Drafted(Box::new(draft)),
            };
        }
        slots.len()
    }
}
