//! The payments that banks send: new and recurring ones, covers, repetitions, and some that nobody wants.
//!
//! Invariants: no bank gives two payments one TxId on one date, except in rows for different customers; a transfer that is not paid is
//! sent again only after its final answers.

use rand::RngExt;
use rand::rngs::SmallRng;
use tercet_proto::v1;

use super::channels::{Channel, File};
use super::oracle::{E, Instruction};
use super::{Step, Walk};
use crate::sim::bank_files::{A, B, C, D};
use crate::sim::transfer::{Bank, Purpose, Transfer, Uniqueness, uetr_of, unique_ids};

pub(super) const DIRECT: [Bank; 4] = [A, B, C, D];
pub(super) const BANKS: [Bank; 5] = [A, B, C, D, E];

const CHANNELS: [Channel; 7] = [
    Channel::Message,
    Channel::Message,
    Channel::Rows,
    Channel::UndatedRows,
    Channel::Program,
    Channel::Program,
    Channel::Hold,
];

/// What a bank does on every date.
#[derive(Debug, Clone)]
pub(super) struct Habits {
    bank: Bank,
    /// That of its payroll, whose payments are numbered from 1.
    channel: Channel,
    /// Which references its standing order has. Only a UETR changes.
    has_tx_id: bool,
    has_uetr: bool,
    /// The last date on which it has sent any of them, and how many it has sent then.
    sent: (usize, usize),
    last_payroll: String,
}

impl Habits {
    pub(super) fn draw_all(rng: &mut SmallRng) -> Vec<Self> {
        let draw = |bank| Self {
            bank,
            channel: CHANNELS[rng.random_range(1..5)],
            has_tx_id: rng.random_ratio(3, 4),
            has_uetr: rng.random_ratio(1, 3),
            sent: (0, 0),
            last_payroll: String::new(),
        };
        DIRECT.map(draw).into()
    }
}

/// Whether a channel can carry a transfer. A row needs an id, and a program's entry a TxId or a UETR.
fn carries(channel: Channel, Transfer { purpose, ids, .. }: &Transfer) -> bool {
    let is_named = !ids.transaction_id.is_empty() || !ids.uetr.is_empty();
    match channel {
        Channel::Message => true,
        Channel::Rows | Channel::UndatedRows => {
            *purpose == Purpose::Payment && !ids.transaction_id.is_empty()
        }
        Channel::Program => is_named || matches!(purpose, Purpose::Return(_)),
        Channel::Hold => is_named && *purpose == Purpose::Payment,
    }
}

impl Walk<'_> {
    /// A bank that settles through none of `others`.
    fn bank_beside(&mut self, banks: &[Bank], others: &[Bank]) -> Bank {
        // E has no dealings with its sponsor.
        let is_near = |one: Bank, other: Bank| one == other || [one, other] == [E, B];
        let is_free =
            |bank: &Bank| others.iter().all(|other| !is_near(*bank, *other) && !is_near(*other, *bank));
        self.choose(banks.iter().copied().filter(is_free)).unwrap_or(D)
    }

    fn channel_for(&mut self, transfer: &Transfer) -> Channel {
        self.choose(CHANNELS.into_iter().filter(|channel| carries(*channel, transfer)))
            .unwrap_or(Channel::Message)
    }

    /// A payment with every reference. Few amounts are used, so that many payments are alike.
    fn new_payment(&mut self, from: Bank) -> Transfer {
        let number = self.next_number();
        let ids = unique_ids(number);
        let (to, amount) = (self.bank_beside(&BANKS, &[from]), [10_000, 50_000, 90_000][self.below(3)]);
        Transfer { number, from, to, amount, ids, customer: format!("62{number:08}"), ..Transfer::default() }
    }

    /// Some new payments. A message may be late, and a row may be cancelled.
    pub(super) async fn pay(&mut self) -> Step {
        let (from, channel) = (self.bank_beside(&BANKS, &[]), CHANNELS[self.below(CHANNELS.len())]);
        let mut transfers = Vec::new();
        for _ in 0..=self.below(if channel == Channel::Hold { 2 } else { 8 }) {
            let mut transfer = self.new_payment(from);
            let (whole, ids) = (transfer.clone(), &mut transfer.ids);
            for id in [&mut ids.instruction_id, &mut ids.transaction_id, &mut ids.uetr] {
                if self.one_in(3) {
                    id.clear();
                }
            }
            let mut transfer = if carries(channel, &transfer) { transfer } else { whole };
            if channel == Channel::Rows && self.one_in(12) {
                transfer.purpose = Purpose::Unwanted;
            }
            transfers.push(transfer);
        }
        if channel == Channel::Message && self.day > 0 && self.one_in(8) {
            let file = self.new_file(channel, transfers.into_iter().map(Instruction::new).collect());
            let late = File { day: self.day - 1, ..file };
            return self.upload(late).await;
        }
        self.send(channel, transfers).await
    }

    /// A bank sends its standing order, its payroll, or a second table whose rows are numbered from 1, too.
    pub(super) async fn recur(&mut self) -> Step {
        let at = self.below(self.habits.len());
        let Habits { bank: from, channel, has_tx_id, has_uetr, sent, ref last_payroll } =
            self.habits[at].clone();
        let sent = if sent.0 == self.day { sent.1 } else { 0 };
        self.habits[at].sent = (self.day, sent + 1);
        let mut recurring = |row: usize, ids: v1::References| Transfer {
            number: self.next_number(),
            from,
            to: DIRECT[(at + 1 + row % 3) % DIRECT.len()],
            amount: 50_000,
            ids,
            uniqueness: Uniqueness::Shared,
            customer: format!("63{at}{sent}{row:06}"),
            ..Transfer::default()
        };
        if sent == 1 {
            let transaction_id = if has_tx_id { "SO1" } else { "" }.to_owned();
            let ids = v1::References { transaction_id, end_to_end_id: "RENT".into(), ..Default::default() };
            let mut order = recurring(0, ids);
            if has_uetr {
                (order.ids.uetr, order.uniqueness) = (uetr_of(order.number), Uniqueness::ByUetr);
            }
            return match self.channel_for(&order) {
                Channel::Message | Channel::UndatedRows => {
                    let file = self.new_file(Channel::Message, vec![Instruction::new(order)]);
                    self.upload(File { message_id: "STANDING".into(), ..file }).await
                }
                channel => self.send(channel, vec![order]).await,
            };
        }
        if sent > 2 || sent == 2 && channel != Channel::Rows {
            return Ok(());
        }
        let numbered = |row: usize| v1::References { transaction_id: row.to_string(), ..Default::default() };
        let rows = Vec::from_iter((1..=4).map(|row| recurring(row, numbered(row))));
        if channel != Channel::UndatedRows {
            return self.send(channel, rows).await;
        }
        // It replaces the last one, which has the same bytes.
        self.inbox.retain(|file| file.name != *last_payroll);
        let file = self.new_file(channel, rows.into_iter().map(Instruction::new).collect());
        self.habits[at].last_payroll.clone_from(&file.name);
        self.upload(file).await
    }

    /// A payment and its cover, in either order.
    pub(super) async fn pay_with_cover(&mut self) -> Step {
        let from = self.bank_beside(&DIRECT, &[]);
        let payment = Transfer { uniqueness: Uniqueness::Shared, ..self.new_payment(from) };
        let (number, to) = (self.next_number(), self.bank_beside(&DIRECT, &[from]));
        let mut cover = Transfer { number, to, purpose: Purpose::Cover, ..payment.clone() };
        cover.ids.transaction_id = format!("T{number}");
        let mut both = [payment.clone(), cover];
        both.rotate_left(self.below(2));
        for mut transfer in both {
            // Only the key can tell a cover that comes first. A later one may be confirmed instead.
            let may_confirm = self.oracle.booking_of(&payment).is_some() && self.one_in(2);
            transfer.is_labelled = transfer.purpose == Purpose::Cover && !may_confirm;
            let channel = if self.one_in(2) { Channel::Message } else { Channel::Program };
            self.send(channel, vec![transfer]).await?;
        }
        Ok(())
    }

    /// A bank passes a payment on to a third one, under the same UETR.
    pub(super) async fn pass_on(&mut self) -> Step {
        let from = self.bank_beside(&DIRECT, &[]);
        let first =
            Transfer { to: self.bank_beside(&DIRECT, &[from]), is_chained: true, ..self.new_payment(from) };
        let (number, to) = (self.next_number(), self.bank_beside(&DIRECT, &[from, first.to]));
        let mut second = Transfer { number, from: first.to, to, ..first.clone() };
        second.ids.transaction_id = format!("T{number}");
        for transfer in [first, second] {
            let channel = self.channel_for(&transfer);
            self.send(channel, vec![transfer]).await?;
        }
        Ok(())
    }

    /// A bank sends a transfer again: after a rejection, or because it has missed the answer.
    pub(super) async fn repeat(&mut self) -> Step {
        let all = self.oracle.instructions.len();
        let window = if self.one_in(2) { 12 } else { all };
        // Most instructions are payments, so the others get a draw of their own.
        let wants_other = self.one_in(3);
        let is_wanted =
            |at: &usize| !wants_other || self.oracle.instructions[*at].transfer.purpose != Purpose::Payment;
        let wanted = Vec::from_iter((all.saturating_sub(window)..all).filter(is_wanted));
        let Some(at) = self.choose(wanted) else { return Ok(()) };
        let transfer = self.oracle.instructions[at].transfer.clone();
        let mut same = self.oracle.instructions.iter().filter(|it| it.transfer.number == transfer.number);
        let booked = self.oracle.booking_of(&transfer).map(|it| it.instruction.transfer.clone());
        let is_unique = transfer.uniqueness == Uniqueness::Unique;
        let may_retry = is_unique && transfer.purpose == Purpose::Payment && !same.any(Instruction::is_open);
        let first = self.oracle.instructions.iter().find(|it| it.transfer.number == transfer.number);
        let is_paid = booked.is_some();
        let Some(mut transfer) = booked.or(first.filter(|_| may_retry).map(|it| it.transfer.clone())) else {
            return Ok(());
        };
        match transfer.purpose {
            Purpose::Unwanted | Purpose::Reversal(_) => return Ok(()),
            // It was part of a group return.
            Purpose::Return(_) if transfer.ids.instruction_id.is_empty() => return Ok(()),
            _ => {}
        }
        let is_alone = is_unique && !transfer.is_chained;
        if is_paid && is_alone && transfer.purpose == Purpose::Payment && !transfer.ids.uetr.is_empty() {
            self.reword(&mut transfer);
        }
        let has_it = |at: &usize| self.oracle.instructions[*at].transfer.number == transfer.number;
        let is_of_today =
            self.inbox.iter().any(|file| file.day == self.day && file.instructions.iter().any(has_it));
        let channel = match self.channel_for(&transfer) {
            // Such a row might be the same as that of a later payment, or as a rejected one, whose answer is final.
            Channel::Rows | Channel::UndatedRows if !is_unique => Channel::Message,
            Channel::Rows | Channel::UndatedRows
                if !is_paid && (is_of_today || transfer.ids.uetr.is_empty()) =>
            {
                Channel::Message
            }
            Channel::UndatedRows => Channel::Rows,
            channel => channel,
        };
        if channel == Channel::Program && transfer.purpose == Purpose::Payment && self.one_in(4) {
            let from = transfer.from;
            let twice = Instruction { is_faulty: true, ..Instruction::new(self.new_payment(from)) };
            return self.request(vec![twice; 2]).await;
        }
        self.send(channel, vec![transfer]).await
    }

    /// Now and then a repetition keeps only its UETR: it comes through another bank, or with a correction.
    fn reword(&mut self, transfer: &mut Transfer) {
        let banks = [transfer.from, transfer.to];
        let Some(booked) = self.oracle.booking_of(transfer).filter(|it| !it.instruction.is_hold) else {
            return;
        };
        // Only one of its banks may change.
        if [booked.payer, booked.payee] != banks || banks.contains(&E) {
            return;
        }
        match self.below(6) {
            0 => transfer.from = self.bank_beside(&DIRECT, &banks),
            1 => transfer.to = self.bank_beside(&DIRECT, &banks),
            2 => transfer.amount += 100,
            _ => return,
        }
        transfer.ids.transaction_id = format!("T{}", self.next_number());
    }

    /// A bank notes in one of its tables which rows are paid.
    pub(super) fn mark_rows_paid(&mut self) -> Step {
        let tables = self.inbox.iter().filter(|file| file.channel != Channel::Message).cloned();
        let Some(file) = self.choose(Vec::from_iter(tables)) else { return Ok(()) };
        self.write(&file, &self.text_of(&file))
    }

    /// A bank sends a message that debits another one. It may be the copy of one that follows.
    pub(super) async fn forge(&mut self) -> Step {
        let from = self.bank_beside(&DIRECT, &[]);
        let (sender, is_copy) = (self.bank_beside(&DIRECT, &[from]), self.one_in(2));
        let payment = self.new_payment(from);
        let forged = Transfer { number: self.next_number(), purpose: Purpose::Unwanted, ..payment.clone() };
        let file =
            File { sender, is_copy, ..self.new_file(Channel::Message, vec![Instruction::new(forged)]) };
        let message_id = file.message_id.clone();
        self.upload(file).await?;
        if !is_copy {
            return Ok(());
        }
        let file = File { message_id, ..self.new_file(Channel::Message, vec![Instruction::new(payment)]) };
        self.upload(file).await
    }
}
