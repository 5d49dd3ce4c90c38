//! Judges by what the banks meant and what they were told. It knows none of Tercet's rules, and never reads the journal. Pure.
//!
//! | violation | the demand |
//! |---|---|
//! | `once` | a transfer is accepted under one seq |
//! | `unwanted` | nothing is accepted that its bank has cancelled or never sent |
//! | `unpaid` | a seq is the answer for one transfer, and is delivered to its payee with its amount |
//! | `final` | only a pending answer changes |
//! | `true` | a true instruction is rejected only for its bank's cap |
//! | `waits` | it is pending only if its references are not unique, and a confirmation ends that |
//! | `delivery`, `customer`, `return` | a bank credits only what was accepted, and learns the customer, or the payment that comes back |
//! | `settlement` | the central bank moves the sums of what was accepted |

use std::collections::BTreeMap;

use crate::sim::bank_files::Credit;
use crate::sim::house::Seen;
use crate::sim::transfer::{Bank, Purpose, Transfer, Uniqueness};

/// The member that is indirect at first.
pub(super) const E: Bank = "EEEECNBJ";
/// The code of a rejection for the payer's cap.
pub(super) const BEYOND_CAP: &str = "AM04";

/// What a bank or a program was told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// With the seq and the business date.
    Accepted(u64, String),
    /// With the code.
    Rejected(String),
    Pending,
}

/// One transaction of a file, or one entry of a request.
#[derive(Debug, Clone, Default)]
pub(super) struct Instruction {
    pub(super) transfer: Transfer,
    /// Its file or key.
    pub(super) place: String,
    /// Whether it only reserves the money.
    pub(super) is_hold: bool,
    /// Who gets a fee from the payer, and how much.
    pub(super) fee: Option<(Bank, i64)>,
    /// Whether its sender knows that it is wrong or a repetition. Any other has to be accepted.
    pub(super) is_faulty: bool,
    pub(super) answer: Option<Answer>,
    pub(super) has_waited: bool,
}

impl Instruction {
    pub(super) fn new(transfer: Transfer) -> Self {
        Self { transfer, ..Self::default() }
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.answer, None | Some(Answer::Pending))
    }
}

/// An instruction that was accepted.
#[derive(Debug, Clone)]
pub(super) struct Booking {
    pub(super) instruction: Instruction,
    pub(super) seq: u64,
    pub(super) date: String,
    /// The direct members at that time.
    pub(super) payer: Bank,
    pub(super) payee: Bank,
    /// What the payee has collected.
    pub(super) credit: Option<Credit>,
}

/// What has happened so far, by the answers.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) instructions: Vec<Instruction>,
    /// By seq.
    pub(super) bookings: BTreeMap<u64, Booking>,
    /// The seq under which a transfer is paid or reserved, by its number.
    seqs: BTreeMap<usize, u64>,
    /// The bank that acts for [`E`]. None: it is a direct member.
    pub(super) sponsor: Option<Bank>,
    /// The bank that has no credit.
    pub(super) capped: Option<Bank>,
    /// The seqs and amounts that each bank has still to collect.
    undelivered: Vec<(Bank, u64, i64)>,
    /// The nets of the open date.
    nets: BTreeMap<Bank, i64>,
    /// The first of each kind.
    violations: BTreeMap<&'static str, String>,
    seen: Seen,
}

impl Oracle {
    pub(super) fn member(&self, bank: Bank) -> Bank {
        self.sponsor.filter(|_| bank == E).unwrap_or(bank)
    }

    /// Where a transfer is paid or reserved.
    pub(super) fn booking_of(&self, transfer: &Transfer) -> Option<&Booking> {
        self.bookings.get(self.seqs.get(&transfer.number)?)
    }

    /// Whether its bank, if asked, says that it still wants this instruction paid.
    pub(super) fn is_due(&self, at: usize) -> bool {
        let it = &self.instructions[at];
        !it.is_faulty && it.is_open() && self.booking_of(&it.transfer).is_none()
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    fn violation(&mut self, kind: &'static str, why: &str) {
        self.violations.entry(kind).or_insert_with(|| format!("{kind}: {why}"));
    }

    fn violation_at(&mut self, kind: &'static str, at: usize, why: &str) {
        let Instruction { transfer, place, .. } = &self.instructions[at];
        let Transfer { number, purpose, .. } = transfer;
        self.violation(kind, &format!("{purpose:?} {number} in {place} {why}"));
    }

    /// Notes an instruction, and returns its position.
    pub(super) fn send(&mut self, mut it: Instruction) -> usize {
        let is_repetition = self.booking_of(&it.transfer).is_some();
        if is_repetition {
            self.count("repetitions");
        }
        it.is_faulty |= is_repetition || it.transfer.purpose == Purpose::Unwanted;
        self.instructions.push(it);
        self.instructions.len() - 1
    }

    /// Judges an answer, which may be a repeated one. `why` is its sentence.
    pub(super) fn hear(&mut self, at: usize, answer: &Answer, why: &str) {
        let (is_due, it) = (self.is_due(at), &mut self.instructions[at]);
        if let Some(before) = it.answer.clone().filter(|_| !it.is_open()) {
            if before != *answer {
                self.violation_at("final", at, &format!("was {before:?}, and is now {answer:?} ({why})"));
            }
            if let Answer::Accepted(seq, date) = answer {
                self.accept(at, *seq, date);
            }
            return;
        }
        it.answer = Some(answer.clone());
        it.has_waited |= *answer == Answer::Pending;
        let (from, uniqueness) = (it.transfer.from, it.transfer.uniqueness);
        match answer {
            Answer::Accepted(seq, date) => self.accept(at, *seq, date),
            _ if !is_due => {}
            Answer::Rejected(code) if code == BEYOND_CAP && self.capped == Some(self.member(from)) => {
                self.count("rejections for a cap");
            }
            Answer::Rejected(code) => self.violation_at("true", at, &format!("is rejected: {code} ({why})")),
            Answer::Pending if uniqueness == Uniqueness::Shared => {}
            Answer::Pending => self.violation_at("waits", at, &format!("has unique ids, and waits ({why})")),
        }
    }

    /// The bank has done what a pending answer asks for.
    pub(super) fn check_way_on(&mut self, at: usize) {
        if self.is_due(at) {
            self.violation_at("waits", at, "is confirmed, and still waits");
            self.instructions[at].is_faulty = true;
        }
    }

    /// The operator has rejected a pending instruction.
    pub(super) fn check_rejected(&mut self, at: usize) {
        self.count("rejections by the operator");
        if !matches!(self.instructions[at].answer, Some(Answer::Rejected(_))) {
            self.violation_at("waits", at, "is rejected by the operator, and its bank is not told so");
        }
    }

    fn accept(&mut self, at: usize, seq: u64, date: &str) {
        let it = self.instructions[at].clone();
        let transfer = &it.transfer;
        if let Some(other) = self.bookings.get(&seq).map(|known| known.instruction.transfer.number) {
            if other != transfer.number {
                self.violation_at("unpaid", at, &format!("is accepted as seq {seq}, which pays {other}"));
            }
            return;
        }
        if let Some(first) = self.seqs.insert(transfer.number, seq) {
            let place = self.bookings[&first].instruction.place.clone();
            self.violation_at("once", at, &format!("is seq {seq}, and was seq {first} in {place}"));
        }
        if transfer.purpose == Purpose::Unwanted {
            self.violation_at("unwanted", at, &format!("is accepted as seq {seq}"));
        }
        self.count(match (transfer.purpose, transfer.uniqueness, it.has_waited) {
            (Purpose::Return(_), _, false) => "returns",
            (Purpose::Return(_), _, true) => "returns after a wait",
            (Purpose::Reversal(_), ..) => "reversals",
            (_, Uniqueness::Shared, false) => "payments without unique ids at once",
            (_, Uniqueness::Shared, true) => "payments without unique ids after a wait",
            _ => "payments with unique ids",
        });
        let (payer, payee) = (self.member(transfer.from), self.member(transfer.to));
        self.book(Booking { instruction: it, seq, date: date.to_owned(), payer, payee, credit: None });
    }

    fn book(&mut self, booking: Booking) {
        let Booking { instruction: it, payer, payee, seq, .. } = &booking;
        for (bank, amount) in [(*payee, it.transfer.amount)].into_iter().chain(it.fee).filter(|_| !it.is_hold)
        {
            *self.nets.entry(*payer).or_default() -= amount;
            *self.nets.entry(bank).or_default() += amount;
            self.undelivered.push((bank, *seq, amount));
        }
        self.bookings.insert(*seq, booking);
    }

    /// The hold with the seq `hold` is posted as a whole.
    pub(super) fn post(&mut self, hold: u64, seq: u64, date: String) {
        let mut booking = Booking { seq, date, ..self.bookings[&hold].clone() };
        booking.instruction.is_hold = false;
        self.seqs.insert(booking.instruction.transfer.number, seq);
        self.book(booking);
        self.count("posted holds");
    }

    pub(super) fn void(&mut self, hold: u64) {
        self.seqs.remove(&self.bookings[&hold].instruction.transfer.number);
    }

    /// `credits` are what a bank has collected after a delivery.
    pub(super) fn collect(&mut self, bank: Bank, credits: Vec<Credit>) {
        for credit in credits {
            let at = self.undelivered.iter().position(|it| *it == (bank, credit.seq, credit.amount));
            let Some((at, booking)) = at.zip(self.bookings.get_mut(&credit.seq)) else {
                self.violation("delivery", &format!("{bank} is not owed {credit:?}"));
                continue;
            };
            self.undelivered.swap_remove(at);
            let transfer = booking.instruction.transfer.clone();
            // Otherwise it is the fee.
            if (booking.payee, transfer.amount) != (bank, credit.amount) {
                continue;
            }
            booking.credit = Some(credit.clone());
            if !credit.text.contains(&transfer.customer) {
                self.violation(
                    "customer",
                    &format!("{bank} is not told {}: {}", transfer.customer, credit.text),
                );
            }
            if let Some(seq) = transfer.original_seq().filter(|seq| *seq != credit.original_seq) {
                self.violation("return", &format!("{bank} is not told of seq {seq}: {}", credit.text));
            }
        }
        let missed = Vec::from_iter(self.undelivered.extract_if(.., |(to, ..)| *to == bank));
        if !missed.is_empty() {
            self.violation("unpaid", &format!("these seqs and amounts are not delivered: {missed:?}"));
        }
    }

    /// `nets` are what the central bank is told to credit for the date that has just ended.
    pub(super) fn settle(&mut self, nets: &BTreeMap<String, i64>) {
        let owed = std::mem::take(&mut self.nets).into_iter().filter(|(_, net)| *net != 0);
        let owed = BTreeMap::from_iter(owed.map(|(bank, net)| (bank.to_owned(), net)));
        if owed != *nets {
            self.violation("settlement", &format!("{nets:?} is instructed for {owed:?}"));
        }
    }

    /// The violations, and how often things have happened.
    pub(super) fn finish(self) -> (Vec<String>, Seen) {
        (self.violations.into_values().collect(), self.seen)
    }
}
