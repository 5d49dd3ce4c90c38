//! Judges a sequence by what the banks meant and what they were told. It knows none of Tercet's rules.
//!
//! It demands that each name moves money once, that a true first instruction is accepted, that only pending answers change, that balances
//! and deliveries equal what was accepted, and that an enquiry finds each movement on its date.

use std::collections::{BTreeMap, BTreeSet};

use super::events::{Event, Legs, Sequence};
use super::files::{AMOUNT, CUSTOMER, PACS_008, SWITCH};
use crate::sim::bank_files::{A, B, C, Credit, D};

/// The fee on an amount that a program books.
pub(super) const fn fee_on(amount: i64) -> i64 {
    amount * 3 / 1_000
}

/// What a bank or a program was told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// With the seq and the business date of its first entry.
    Accepted(u64, String),
    Rejected,
    Pending,
}

/// One message or request.
#[derive(Debug, Clone)]
pub(super) struct Instruction {
    pub(super) event: Event,
    /// Tells it from the others.
    pub(super) label: String,
    pub(super) is_file: bool,
    /// Whether its date is still open. Otherwise it may be refused for that.
    pub(super) is_timely: bool,
}

/// A hold that was accepted.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) amount: i64,
    /// 0: it has ended.
    pub(super) left: i64,
    is_posted: bool,
}

/// What has happened so far, by the answers.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    answers: BTreeMap<String, Answer>,
    pub(super) holds: Vec<Hold>,
    /// What A has paid to B, how much of that programs have booked, and by how many separate payments or holds.
    paid: i64,
    paid_by_programs: i64,
    roots: usize,
    has_paid_by_pacs_008: bool,
    returned: i64,
    return_ids: BTreeSet<&'static str>,
    passed_on: i64,
    /// What A has paid to B by the similar payment.
    similar: i64,
    /// The date and the seq of each entry that has moved money.
    pub(super) movements: BTreeSet<(String, u64)>,
}

fn demand(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}

impl Oracle {
    /// The position of the oldest hold that is open.
    pub(super) fn open_hold(&self) -> Option<usize> {
        self.holds.iter().position(|hold| hold.left > 0)
    }

    /// Whether the payment is paid or reserved.
    pub(super) fn is_under_way(&self) -> bool {
        self.paid > 0 || self.open_hold().is_some()
    }

    pub(super) const fn returnable(&self) -> i64 {
        self.paid - self.returned
    }

    /// Whether a file's payment is true, and shares its TxId with another true one. It may wait until its bank is asked.
    pub(super) fn may_wait(&self, sequence: &Sequence, it: &Instruction) -> bool {
        let is_true = match it.event {
            Event::Similar => self.similar == 0 && self.is_under_way(),
            Event::Row | Event::Pacs008 | Event::Pacs009 => self.similar > 0 && !self.is_under_way(),
            _ => false,
        };
        is_true && sequence.has_uetr && it.is_timely
    }

    /// Judges an answer, which may be a repeated one.
    pub(super) fn hear(
        &mut self,
        sequence: &Sequence,
        it: &Instruction,
        answer: &Answer,
    ) -> Result<(), String> {
        let (Instruction { event, label, .. }, is_accepted) = (it, matches!(answer, Answer::Accepted(..)));
        if let Some(before) =
            self.answers.insert(label.clone(), answer.clone()).filter(|it| *it != Answer::Pending)
        {
            return demand(before == *answer, || {
                format!("final: {label} was {before:?}, and is now {answer:?}")
            });
        }
        let (return_id, back) = match event {
            Event::ReturnFile | Event::Return => (Some("R1"), AMOUNT / 2),
            Event::ReturnAll => (Some("R2"), AMOUNT),
            Event::Refund => (Some("I1"), AMOUNT / 10),
            _ => (None, 0),
        };
        let is_repetition = match event {
            Event::Twice => true,
            Event::Post | Event::Void | Event::ReturnToOther => false,
            Event::Onward => self.passed_on > 0,
            Event::Similar => self.similar > 0,
            _ if back > 0 => return_id.is_some_and(|id| self.return_ids.contains(id)),
            _ => self.is_under_way(),
        };
        let is_possible = *event != Event::ReturnToOther && back <= self.returnable();
        // A return in a file cannot say which of several payments, or which payer of a shared entry, it is about.
        let is_unclear = it.is_file
            && back > 0
            && (self.roots > 1 || sequence.legs == Legs::Shared && self.paid_by_programs > 0);
        demand(is_possible || !is_accepted, || {
            format!("unpaid: {label} gives back what its receiver has not paid")
        })?;
        demand(!(is_repetition && is_accepted), || format!("once: {label} repeats a name, and is accepted"))?;
        // Whoever releases a pending transaction pays it, so nobody may be asked about a UETR that is paid.
        let repeats_paid_uetr = matches!(event, Event::Row | Event::Pacs008 | Event::Pacs009)
            && sequence.has_uetr
            && self.paid > 0
            && self.open_hold().is_none();
        demand(!(repeats_paid_uetr && it.is_timely && *answer == Answer::Pending), || {
            format!("once: {label} repeats a UETR that is paid, and is left to an operator")
        })?;
        let is_due = is_possible && !is_repetition && it.is_timely && !is_unclear;
        demand(!is_due || is_accepted, || {
            format!("true: {label} is a true first instruction, and is {answer:?}")
        })?;
        if let Answer::Accepted(seq, date) = answer {
            let before = (self.paid, self.returned, self.passed_on);
            self.returned += back;
            self.return_ids.extend(return_id);
            self.accept(it);
            if before != (self.paid, self.returned, self.passed_on) {
                self.movements.insert((date.clone(), *seq));
            }
        }
        Ok(())
    }

    fn accept(&mut self, it: &Instruction) {
        let reserve = |amount| Hold { amount, left: amount, is_posted: false };
        let open = self.open_hold().and_then(|at| self.holds.get_mut(at));
        let (amount, roots) = match (it.event, open) {
            (Event::Row | Event::Pacs008 | Event::Pacs009 | Event::Payment, _) => (AMOUNT, 1),
            (Event::Twice, _) => (2 * AMOUNT, 2),
            (Event::Post, Some(hold)) => {
                hold.left -= hold.amount / 2;
                (hold.amount / 2, usize::from(!std::mem::replace(&mut hold.is_posted, true)))
            }
            (Event::Void, Some(hold)) => return hold.left = 0,
            (Event::Hold, _) => return self.holds.push(reserve(AMOUNT)),
            (Event::TwoHolds, _) => {
                return self.holds.extend([AMOUNT * 6 / 10, AMOUNT * 4 / 10].map(reserve));
            }
            (Event::Onward, _) => return self.passed_on += AMOUNT,
            (Event::Similar, _) => return self.similar += AMOUNT,
            _ => return,
        };
        self.paid += amount;
        self.roots += roots;
        self.paid_by_programs += if it.is_file { 0 } else { amount };
        self.has_paid_by_pacs_008 |= it.event == Event::Pacs008;
    }

    /// The fees, and what C has paid to D.
    const fn further_legs(&self, legs: Legs) -> (i64, i64) {
        match legs {
            Legs::Two => (0, 0),
            Legs::PayerFee | Legs::PayeeFee => (fee_on(self.paid_by_programs), 0),
            Legs::Shared => (0, self.paid_by_programs / 2),
        }
    }

    pub(super) fn check_balances(&self, legs: Legs, balance: impl Fn(&str) -> i64) -> Result<(), String> {
        let ((fees, shared), net) = (self.further_legs(legs), self.returnable() + self.similar);
        let fee_if = |paying| if legs == paying { fees } else { 0 };
        let expected = [
            (A, -net - fee_if(Legs::PayerFee)),
            (B, net - self.passed_on - fee_if(Legs::PayeeFee)),
            (C, self.passed_on - shared),
            (D, shared),
            (SWITCH, fees),
        ];
        expected.into_iter().try_for_each(|(bank, sum)| {
            demand(balance(bank) == sum, || format!("balance: {bank} has {}, and not {sum}", balance(bank)))
        })
    }

    /// `credits` are those that a bank has collected.
    pub(super) fn check_delivery(&self, legs: Legs, bank: &str, credits: &[Credit]) -> Result<(), String> {
        let (fees, shared) = self.further_legs(legs);
        let (sum, payer) = match bank {
            A => (self.returned, B),
            B => (self.paid + self.similar, A),
            C => (self.passed_on, B),
            D => (shared, C),
            _ => (fees, ""),
        };
        let wrong = |what: &str| format!("delivery: {bank} {what}: {credits:?}");
        demand(credits.iter().map(|it| it.amount).sum::<i64>() == sum, || {
            wrong(&format!("does not credit {sum}"))
        })?;
        for credit in credits {
            // Nobody can tell whom the payload of a shared entry is about.
            let may_be_bare = legs == Legs::Shared && credit.from.is_empty();
            demand(bank == SWITCH || may_be_bare || credit.from == payer, || {
                wrong("is told of another payer")
            })?;
            let is_payee = matches!(bank, B | C);
            demand(bank == A || may_be_bare || credit.text.contains(CUSTOMER) == is_payee, || {
                wrong("is told of another customer")
            })?;
            let Some((amount, definition)) = &credit.original else { continue };
            demand(*amount >= credit.amount, || wrong("gets back more than it is said to have paid"))?;
            let is_of_pacs_008 = self.has_paid_by_pacs_008 && self.roots == 1;
            demand(!is_of_pacs_008 || definition == PACS_008, || {
                wrong("is said to have sent another version")
            })?;
        }
        Ok(())
    }
}
