//! How banks give back what they have collected: returns, group returns and reversals.
//!
//! Invariant: the returns that were sent for a payment never exceed it.

use tercet_proto::v1;

use super::channels::{Channel, File};
use super::oracle::{Answer, Booking, Instruction};
use super::{Step, Walk};
use crate::sim::bank_files::{Header, element, message, text_of};
use crate::sim::transfer::{Purpose, Transfer, Uniqueness};

impl Walk<'_> {
    /// The returns and reversals that were sent for a payment, with their repetitions.
    fn returns_of(&self, paid: &Booking) -> impl Iterator<Item = &Transfer> {
        let (all, seq) = (self.oracle.instructions.iter().map(|it| &it.transfer), paid.seq);
        all.filter(move |it| it.original_seq() == Some(seq))
    }

    /// One of the payments that their payees have collected.
    fn collected_payment(&mut self) -> Option<Booking> {
        let is_collected =
            |it: &&Booking| it.credit.is_some() && it.instruction.transfer.original_seq().is_none();
        let seqs = Vec::from_iter(self.oracle.bookings.values().filter(is_collected).map(|it| it.seq));
        self.choose(seqs).map(|seq| self.oracle.bookings[&seq].clone())
    }

    /// Whether it has credited two accounts that are both marked as collecting fees by now, so that no file can return it.
    fn is_like_fee(&self, paid: &Booking) -> bool {
        paid.instruction.fee.is_some() && self.marked.contains(&paid.payee)
    }

    /// The whole payment comes back, without any reference.
    fn undo(&mut self, paid: &Booking, purpose: Purpose) -> Transfer {
        let (from, to, amount) = (paid.payee, paid.payer, paid.instruction.transfer.amount);
        Transfer { number: self.next_number(), purpose, from, to, amount, ..Transfer::default() }
    }

    /// A bank returns a payment or one of its halves, and names it in one of several ways.
    pub(super) async fn give_back(&mut self) -> Step {
        let Some(paid) = self.collected_payment() else { return Ok(()) };
        let (payment, credit) = (&paid.instruction.transfer, paid.credit.clone().unwrap_or_default());
        let mut earlier = Vec::from_iter(self.returns_of(&paid).map(|it| (it.number, it.amount)));
        earlier.sort_unstable();
        earlier.dedup();
        let left = payment.amount - earlier.iter().map(|(_, amount)| amount).sum::<i64>();
        if left == 0 {
            return Ok(());
        }
        let mut back = self.undo(&paid, Purpose::Return(paid.seq));
        back.amount = if self.one_in(2) { left } else { payment.amount / 2 };
        // A cover has its payment's InstrId, which only one of their returns may take.
        let is_taken = self
            .oracle
            .instructions
            .iter()
            .map(|it| &it.transfer)
            .any(|it| it.original_seq().is_some() && it.ids.instruction_id == payment.ids.instruction_id);
        let copies_id =
            earlier.is_empty() && !is_taken && !payment.ids.instruction_id.is_empty() && self.one_in(3);
        let id = if copies_id { payment.ids.instruction_id.clone() } else { format!("R{}", back.number) };
        back.ids = v1::References { instruction_id: id, ..payment.ids.clone() };
        let (seq, mut is_faulty) = (paid.seq.to_string(), self.is_like_fee(&paid));
        // An equal return under the payment's id may have been this one, for all that the house knows.
        let has_twin = self
            .returns_of(&paid)
            .any(|it| it.amount == back.amount && it.ids.instruction_id == payment.ids.instruction_id);
        match self.below(6) {
            0 => return self.send(Channel::Program, vec![back]).await,
            _ if has_twin => {
                (back.ids.clearing_system_reference, back.uniqueness) = (seq, Uniqueness::Shared)
            }
            // It quotes the message that it has collected.
            1 | 2 if credit.message.is_some() => {
                text_of(&credit.text, "TxId").clone_into(&mut back.ids.transaction_id);
                text_of(&credit.text, "EndToEndId").clone_into(&mut back.ids.end_to_end_id);
                text_of(&credit.text, "IntrBkSttlmDt").clone_into(&mut back.original_date);
                (back.ids.clearing_system_reference, back.original_message) = (seq, credit.message);
            }
            // It states the right seq, but the references of another payment.
            3 => {
                let is_other = |it: &&Booking| {
                    (it.payer, it.payee) == (paid.payer, paid.payee)
                        && it.instruction.transfer.original_seq().is_none()
                };
                let other = self.oracle.bookings.values().rfind(is_other).unwrap_or(&paid);
                let ids = other.instruction.transfer.ids.clone();
                is_faulty |= other.seq != paid.seq;
                back.ids = v1::References {
                    instruction_id: back.ids.instruction_id,
                    clearing_system_reference: seq,
                    ..ids
                };
            }
            4 => back.ids.clearing_system_reference = seq,
            _ => {
                back.original_date.clone_from(&paid.date);
                if payment.uniqueness == Uniqueness::Shared
                    || payment.ids.uetr.is_empty() && payment.ids.transaction_id.is_empty()
                {
                    back.uniqueness = Uniqueness::Shared;
                }
            }
        }
        let file = self.new_file(Channel::Message, vec![Instruction { is_faulty, ..Instruction::new(back) }]);
        self.upload(file).await
    }

    /// The way on for a return that does not tell which payment it is about: its bank sends it again with the seq.
    pub(super) async fn name_seq(&mut self, at: usize) -> Step {
        let mut back = self.oracle.instructions[at].transfer.clone();
        back.ids.clearing_system_reference = back.original_seq().unwrap_or(0).to_string();
        back.uniqueness = Uniqueness::Unique;
        self.oracle.instructions[at].is_faulty = true;
        let again = Instruction { has_waited: true, ..Instruction::new(back) };
        let file = self.new_file(Channel::Message, vec![again]);
        self.write(&file, &self.text_of(&file))?;
        self.inbox.push(file.clone());
        self.import(&[file], self.order()).await
    }

    /// A bank returns all that it has got by one message of the last dates. Now and then it sends that twice.
    pub(super) async fn give_back_message(&mut self) -> Step {
        let Some(one) = self.collected_payment() else { return Ok(()) };
        let is_whole = |file: &&File| {
            file.name == one.instruction.place
                && file.channel == Channel::Message
                && file.message_id.starts_with('M')
                && file.day + 20 > self.day
                && file.instructions.iter().all(|at| !self.oracle.instructions[*at].is_open())
        };
        let Some(original) = self.inbox.iter().find(is_whole).cloned() else { return Ok(()) };
        let is_part = |it: &&Booking| it.instruction.place == original.name && it.payee == one.payee;
        let parts = Vec::from_iter(self.oracle.bookings.values().filter(is_part).cloned());
        if parts.iter().any(|paid| paid.payer != one.payer || self.returns_of(paid).next().is_some()) {
            return Ok(());
        }
        let backs = parts.iter().map(|paid| Instruction::new(self.undo(paid, Purpose::Return(paid.seq))));
        let backs = Vec::from_iter(backs);
        let named = element("OrgnlMsgId", &original.message_id)
            + &element("OrgnlMsgNmId", one.instruction.transfer.definition());
        for _ in 0..=self.below(2) {
            let (file, date) = (self.new_file(Channel::Message, backs.clone()), self.today());
            let (id, count, returning_bank) = (&*file.message_id, backs.len(), Some(one.payee));
            let header = Header { definition: "pacs.004.001.09", id, date: &date, count, returning_bank };
            self.write(&file, &message(header, &element("OrgnlGrpInf", &named)))?;
            self.inbox.push(file.clone());
            self.import(std::slice::from_ref(&file), self.order()).await?;
            let answer = &self.oracle.instructions[file.instructions[0]].answer;
            if matches!(answer, Some(Answer::Accepted(..))) {
                self.oracle.count("group returns");
            }
        }
        Ok(())
    }

    /// The house reverses a payment that has had no fee.
    pub(super) async fn reverse(&mut self) -> Step {
        let Some(paid) = self.collected_payment() else { return Ok(()) };
        if paid.instruction.fee.is_some() || self.returns_of(&paid).next().is_some() {
            return Ok(());
        }
        let reversal = self.undo(&paid, Purpose::Reversal(paid.seq));
        self.send(Channel::Program, vec![reversal]).await
    }
}
