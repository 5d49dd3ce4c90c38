//! The oracle of the clearing house: what its banks meant, and what they were told. It knows none of Tercet's rules. Pure.
//!
//! It makes the demands of the walk's oracle, but knows a payment by its amount, because a salvage changes seqs and keys.
//!
//! | violation | the demand |
//! |---|---|
//! | `once` | no payment is ever in force twice |
//! | `final` | "paid" and "rejected" do not change, unless an operator has decided about that payment by name |
//! | `verdict` | when nothing may be missing, what was called paid, shown or delivered is in force, and nothing that was rejected or withdrawn |
//! | `waits` | in the end, every instruction has an answer |
//! | `delivery` | in the end, the payees have credited exactly what is in force |

use std::collections::BTreeSet;

use crate::sim::cluster::Unmet;
use crate::sim::gateway::Credit;
use crate::sim::transfer::{Bank, Transfer, unique_ids};

/// A final answer. To be refused as a duplicate is to be told that it is paid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Paid,
    Rejected,
}

/// One transaction of a file, or the entry of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Instruction {
    pub(super) payment: usize,
    /// Its position among those of the payment.
    number: usize,
}

pub(super) struct Payment {
    pub(super) transfer: Transfer,
    /// The first final answer to each of its instructions.
    answers: Vec<Option<Answer>>,
    /// Whether an enquiry has found it, or its payee has collected it.
    is_shown: bool,
    /// Whether its bank has told the operator that it must not be paid.
    is_withdrawn: bool,
    /// Whether an operator has decided about it by name.
    is_decided: bool,
}

impl Payment {
    pub(super) fn is_rejected(&self) -> bool {
        self.answers.iter().all(|answer| *answer == Some(Answer::Rejected))
    }

    /// What its bank says if the operator asks whether it is owed.
    pub(super) fn is_wanted(&self) -> bool {
        !self.is_withdrawn && !self.is_rejected()
    }

    /// Whether it was sent once, and is called paid.
    pub(super) fn is_simply_paid(&self) -> bool {
        self.answers == [Some(Answer::Paid)] && !self.is_decided
    }

    fn is_promised(&self) -> bool {
        self.is_shown || self.answers.contains(&Some(Answer::Paid))
    }
}

#[derive(Default)]
pub(super) struct Promises {
    /// By their numbers.
    pub(super) payments: Vec<Payment>,
    /// Whether the house works on an operator's statement that is false. Answers may change then, and a later salvage has to name them.
    pub(super) is_misled: bool,
    /// The instructions whose answers have changed meanwhile. A refusal as a duplicate leaves no entry that a salvage could name.
    changed: BTreeSet<Instruction>,
    /// The credits of so many payments are corrected by hand, because salvage has told the operator to have them compared.
    compared: usize,
}

impl Promises {
    /// Returns its number.
    pub(super) fn new_payment(&mut self, from: Bank, to: Bank) -> usize {
        let number = self.payments.len();
        let amount = self.payments.last().map_or(10_000, |last| last.transfer.amount + 101);
        let (ids, customer) = (unique_ids(number), format!("62{number:08}"));
        let transfer = Transfer { number, from, to, amount, ids, customer, ..Transfer::default() };
        let payment = Payment {
            transfer,
            answers: Vec::new(),
            is_shown: false,
            is_withdrawn: false,
            is_decided: false,
        };
        self.payments.push(payment);
        number
    }

    pub(super) fn with_amount(&self, amount: i64) -> Option<usize> {
        self.payments.iter().position(|payment| payment.transfer.amount == amount)
    }

    pub(super) fn send(&mut self, payment: usize) -> Instruction {
        let answers = &mut self.payments[payment].answers;
        answers.push(None);
        Instruction { payment, number: answers.len() - 1 }
    }

    pub(super) fn is_answered(&self, it: Instruction) -> bool {
        self.payments[it.payment].answers[it.number].is_some()
    }

    pub(super) fn hear(&mut self, it: Instruction, answer: Answer) -> Result<(), Unmet> {
        let payment = &mut self.payments[it.payment];
        let first = *payment.answers[it.number].get_or_insert(answer);
        self.changed.extend((first != answer && self.is_misled).then_some(it));
        if first == answer || payment.is_decided || self.changed.contains(&it) {
            return Ok(());
        }
        Err(format!("final: payment {} was {first:?}, and is now {answer:?}", it.payment))
    }

    pub(super) fn show(&mut self, payment: usize) {
        self.payments[payment].is_shown = true;
    }

    pub(super) fn decide(&mut self, payment: usize) {
        self.payments[payment].is_decided = true;
    }

    pub(super) const fn compare_credits(&mut self) {
        self.compared = self.payments.len();
    }

    pub(super) fn withdraw(&mut self, payment: usize) {
        self.payments[payment].is_withdrawn = true;
        self.decide(payment);
    }

    /// `in_force` has the number of each payment as often as the journal has it and has not reversed it. `claim` says why nothing may be
    /// missing, if that is so.
    pub(super) fn check(&self, in_force: &[usize], claim: Option<&str>) -> Result<(), Unmet> {
        for (number, payment) in self.payments.iter().enumerate() {
            let fault = match (in_force.iter().filter(|paid| **paid == number).count(), claim) {
                (count @ 2.., _) => return Err(format!("once: payment {number} is booked {count} times")),
                (0, Some(_)) if payment.is_wanted() && payment.is_promised() => "is missing",
                (1, Some(_)) if payment.is_withdrawn => "is paid, although it was left out",
                (1, Some(_)) if payment.is_rejected() => "is paid, although it was rejected",
                _ => continue,
            };
            return Err(format!("verdict: {}, and payment {number} {fault}", claim.unwrap_or_default()));
        }
        Ok(())
    }

    /// The last check, when all banks have asked again, and have collected their files.
    pub(super) fn check_end(&self, in_force: &[usize], credits: &[Credit]) -> Result<(), Unmet> {
        for (number, Payment { transfer, answers, is_decided, .. }) in self.payments.iter().enumerate() {
            if answers.contains(&None) && !is_decided {
                return Err(format!("waits: payment {number} has the answers {answers:?}"));
            }
            let credited = |bank: Bank| {
                credits.iter().filter(|(to, .., amount)| to == bank && *amount == transfer.amount).count()
            };
            let (paid, given_back) = (credited(transfer.to), credited(transfer.from));
            let due = usize::from(in_force.contains(&number));
            if paid != due + given_back && number >= self.compared {
                return Err(format!(
                    "delivery: payment {number} is in force {due} times, credited {paid} times, and given back {given_back} times"
                ));
            }
        }
        Ok(())
    }

    /// What a bank is paid, less what it pays.
    pub(super) fn net_of(&self, bank: Bank) -> i64 {
        let paid = self.payments.iter().filter(|payment| payment.is_wanted() && payment.is_promised());
        paid.map(|Payment { transfer, .. }| {
            transfer.amount * (i64::from(transfer.to == bank) - i64::from(transfer.from == bank))
        })
        .sum()
    }
}
