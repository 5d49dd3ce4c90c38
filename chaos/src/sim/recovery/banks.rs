//! The banks of the clearing house: their programs, their inboxes with the timer that imports them, and their enquiries.
//!
//! Invariants: a file stays in its inbox; a bank pays under a new id only after a rejection, or after it has withdrawn the first payment;
//! a command that fails or takes too long has told the banks only what it had printed by then.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use tercet_clearing::import::{self, Import};
use tercet_clearing::{Context, Journals, once};
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tokio::time::timeout;

use super::promises::{Answer, Instruction};
use super::{Recovery, blocked};
use crate::sim::bank_files::{A, B, C, Header, message};
use crate::sim::cluster::Unmet;
use crate::sim::house::opening::{entry, postings};
use crate::sim::house::paying::Lines;
use crate::sim::transfer::{Bank, ROW_HEADER};

pub(super) const JOURNAL: &str = "house";
pub(super) const BANKS: [Bank; 3] = [A, B, C];
/// The code of a rejection as a duplicate.
const DUPLICATE: &str = "AM05";
/// How long a bank waits for an urgent payment.
const URGENT: Duration = Duration::from_millis(150);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    Message,
    Rows,
    Program,
}

const CHANNELS: [Channel; 3] = [Channel::Message, Channel::Rows, Channel::Program];

#[derive(Debug, Clone, Copy)]
enum Action {
    Pay,
    /// The bank sends a payment again, by any channel.
    Repeat,
    /// The bank has no credit for a moment. If it is rejected, it pays under a new id afterwards.
    PayBeyondCap,
    /// A program asks for class `geo` and does not wait. Its bank enquires, and sends the same payment in a file.
    PayUrgently,
    /// The programs repeat what has no answer.
    Retry,
    Timer,
    Deliver,
}

/// With their weights.
const ACTIONS: [(Action, u32); 7] = [
    (Action::Pay, 5),
    (Action::Repeat, 2),
    (Action::PayBeyondCap, 3),
    (Action::PayUrgently, 2),
    (Action::Retry, 1),
    (Action::Timer, 1),
    (Action::Deliver, 3),
];

/// A file in a bank's inbox.
#[derive(Clone)]
pub(super) struct File {
    pub(super) path: PathBuf,
    sender: Bank,
    pub(super) instructions: Vec<Instruction>,
}

/// What the banks have sent.
#[derive(Default)]
pub(super) struct Sent {
    pub(super) files: Vec<File>,
    requests: Vec<(Instruction, v1::AppendRequest)>,
    /// By payment: the key under which its bank was first told that it is booked.
    pub(super) keys: BTreeMap<usize, String>,
}

impl Recovery<'_> {
    /// The house and its banks take so many steps.
    pub(super) async fn work(&mut self, steps: u32) -> Result<(), Unmet> {
        for _ in 0..steps {
            let drawn = ACTIONS.choose_weighted(&mut self.rng, |(_, weight)| *weight);
            let action = drawn.map_or(Action::Pay, |(action, _)| *action);
            self.note(format_args!("{action:?}"));
            Box::pin(self.act(action)).await?;
        }
        Ok(())
    }

    async fn act(&mut self, action: Action) -> Result<(), Unmet> {
        match action {
            Action::Pay => self.pay_anyhow().await,
            Action::Repeat => {
                let wanted = self.promises.payments.iter().filter(|payment| payment.is_wanted());
                let Some(payment) = wanted.map(|it| it.transfer.number).choose(&mut self.rng) else {
                    return Ok(());
                };
                // A second row would have the key of the first.
                let channel = if self.rng.random() { Channel::Message } else { Channel::Program };
                self.send_by(channel, &[payment]).await
            }
            Action::PayBeyondCap => self.pay_beyond_cap().await,
            Action::PayUrgently => self.pay_urgently().await,
            Action::Retry => self.retry_requests(false).await,
            Action::Timer => self.run_timer().await,
            Action::Deliver => self.deliver().await.map(drop),
        }
    }

    fn draw_channel(&mut self) -> Channel {
        CHANNELS[self.rng.random_range(0..CHANNELS.len())]
    }

    /// So many new payments of one bank.
    pub(super) fn new_payments(&mut self, count: usize) -> Vec<usize> {
        let from = self.rng.random_range(0..BANKS.len());
        let draw = |_| {
            let to = (from + self.rng.random_range(1..BANKS.len())) % BANKS.len();
            self.promises.new_payment(BANKS[from], BANKS[to])
        };
        (0..count).map(draw).collect()
    }

    pub(super) async fn pay_anyhow(&mut self) -> Result<(), Unmet> {
        let (channel, count) = (self.draw_channel(), self.rng.random_range(1..=2));
        let payments = self.new_payments(count);
        self.send_by(channel, &payments).await
    }

    async fn pay_beyond_cap(&mut self) -> Result<(), Unmet> {
        let (channel, payment) = (self.draw_channel(), self.new_payments(1)[0]);
        self.take_credit_away(self.promises.payments[payment].transfer.from).await;
        self.send_by(channel, &[payment]).await?;
        self.lift_restrictions().await;
        if !self.promises.payments[payment].is_rejected() {
            return Ok(());
        }
        self.count("rejections");
        self.pay_under_new_id(payment, channel).await
    }

    pub(super) async fn pay_under_new_id(&mut self, first: usize, channel: Channel) -> Result<(), Unmet> {
        let first = &self.promises.payments[first].transfer;
        let payment = self.promises.new_payment(first.from, first.to);
        self.send_by(channel, &[payment]).await
    }

    pub(super) async fn pay_urgently(&mut self) -> Result<(), Unmet> {
        let payment = self.new_payments(1)[0];
        let Some(date) = self.open_date().await else {
            return self.send_by(Channel::Message, &[payment]).await;
        };
        let (it, request) = self.new_request(payment, date.clone(), v1::DurabilityClass::Geo);
        self.request(it, request, URGENT).await?;
        if self.rng.random() && self.enquire(payment, URGENT).await == Some(true) {
            self.promises.show(payment);
            return Ok(());
        }
        let file = self.upload(Channel::Message, &[payment], &date)?;
        self.import(&[file], URGENT * 2).await
    }

    /// Whether a look-up by its UETR finds a payment. None: there is no answer in time.
    pub(super) async fn enquire(&self, payment: usize, patience: Duration) -> Option<bool> {
        let references = vec![self.promises.payments[payment].transfer.ids.uetr.clone()];
        let enquiry = v1::FindEntriesRequest { journal: JOURNAL.into(), references, ..Default::default() };
        let found = timeout(patience, self.connect().find_entries(&enquiry)).await.ok()?.ok()?;
        Some(found.entries.iter().any(|stored| stored.refused.is_none()))
    }

    /// Sends payments of one bank. A file is imported at once.
    pub(super) async fn send_by(&mut self, channel: Channel, payments: &[usize]) -> Result<(), Unmet> {
        let date =
            self.open_date().await.unwrap_or_else(|| entry(String::new(), Kind::Payment).business_date);
        if channel != Channel::Program {
            let file = self.upload(channel, payments, &date)?;
            return self.import(&[file], self.patience()).await;
        }
        for payment in payments {
            let (it, request) = self.new_request(*payment, date.clone(), v1::DurabilityClass::Unspecified);
            self.request(it, request, self.patience()).await?;
        }
        Ok(())
    }

    fn new_request(
        &mut self,
        payment: usize,
        business_date: String,
        class: v1::DurabilityClass,
    ) -> (Instruction, v1::AppendRequest) {
        let (it, key) = (self.promises.send(payment), format!("pay-{payment}-{}", self.sent.requests.len()));
        let transfer = &self.promises.payments[payment].transfer;
        let entry = v1::Entry {
            postings: postings([transfer.from, transfer.to], transfer.amount, "CNY"),
            references: Some(transfer.ids.clone()),
            business_date,
            ..entry(key, Kind::Payment)
        };
        let request = v1::AppendRequest {
            journal: JOURNAL.into(),
            entries: vec![entry],
            durability_class: class.into(),
            // Only a refusal that is recorded is final.
            on_refusal: OnRefusal::Record.into(),
            ..Default::default()
        };
        self.sent.requests.push((it, request.clone()));
        (it, request)
    }

    async fn request(
        &mut self,
        it: Instruction,
        request: v1::AppendRequest,
        patience: Duration,
    ) -> Result<(), Unmet> {
        let (connection, key) = (self.connect(), request.entries[0].key.clone());
        let answer = match timeout(patience, answer_to(&connection, request)).await {
            Ok(Some(answer)) => answer,
            _ => return Ok(()),
        };
        self.hear(it, answer, &key)
    }

    /// `all`: also the requests that have an answer.
    pub(super) async fn retry_requests(&mut self, all: bool) -> Result<(), Unmet> {
        for (it, request) in self.sent.requests.clone() {
            if all || !self.promises.is_answered(it) {
                self.request(it, request, self.patience()).await?;
            }
        }
        Ok(())
    }

    fn hear(&mut self, it: Instruction, answer: Answer, key: &str) -> Result<(), Unmet> {
        self.note(format_args!("payment {} is {answer:?} under {key}", it.payment));
        if answer == Answer::Paid {
            self.sent.keys.entry(it.payment).or_insert_with(|| key.to_owned());
        }
        self.promises.hear(it, answer)
    }

    fn upload(&mut self, channel: Channel, payments: &[usize], date: &str) -> Result<File, Unmet> {
        let number = self.sent.files.len();
        let transfers = payments.iter().map(|payment| &self.promises.payments[*payment].transfer);
        let sender = transfers.clone().next().map_or(A, |transfer| transfer.from);
        let (name, text) = if channel == Channel::Message {
            let (id, count) = (format!("M{number}"), payments.len());
            let header = Header { definition: "pacs.008.001.08", id: &id, date, count, returning_bank: None };
            (
                format!("{number:03}.xml"),
                message(header, &String::from_iter(transfers.map(|it| it.transaction()))),
            )
        } else {
            let rows = String::from_iter(transfers.map(|it| format!("{date},{}\n", it.row(""))));
            (format!("{number:03}.csv"), format!("date,{ROW_HEADER}\n{rows}"))
        };
        let path = self.folder.join(&name);
        std::fs::write(&path, text)
            .and_then(|()| std::fs::write(self.folder.join(format!("{name}.done")), "done"))
            .map_err(blocked("writing a file"))?;
        let instructions = payments.iter().map(|payment| self.promises.send(*payment)).collect();
        let file = File { path, sender, instructions };
        self.sent.files.push(file.clone());
        Ok(file)
    }

    /// Imports every inbox.
    pub(super) async fn run_timer(&mut self) -> Result<(), Unmet> {
        for bank in BANKS {
            let inbox = Vec::from_iter(self.sent.files.iter().filter(|file| file.sender == bank).cloned());
            self.import(&inbox, self.patience()).await?;
        }
        Ok(())
    }

    /// Imports files of one bank.
    async fn import(&mut self, files: &[File], patience: Duration) -> Result<(), Unmet> {
        let Some(first) = files.first() else { return Ok(()) };
        let order = import::Order {
            paths: files.iter().map(|file| file.path.clone()).collect(),
            sender: Some(first.sender.to_owned()),
            roll_late: true,
            ..Default::default()
        };
        let (connection, mut lines) = (self.connect(), Lines::default());
        let import = Import::list(&connection, &order).map_err(blocked("an import"))?;
        let context = Context { journals: &connection, host: &connection };
        if let Ok(Err(failure)) = timeout(patience, Box::pin(import.run(context, JOURNAL, &mut lines))).await
        {
            self.note(format_args!("an import fails: {failure}"));
        }
        for file in files {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let own = lines.0.iter().filter(|line| line["file"] == *name);
            for (it, line) in file.instructions.iter().zip(own) {
                let text = |name: &str| line[name].as_str().unwrap_or_default();
                match (text("status"), text("reason")) {
                    ("ACSP" | "ACWC", _) | ("RJCT", DUPLICATE) => {
                        self.hear(*it, Answer::Paid, text("key"))?
                    }
                    ("RJCT", _) => self.hear(*it, Answer::Rejected, text("key"))?,
                    _ => self.note(format_args!("payment {} is pending: {}", it.payment, text("why"))),
                }
            }
        }
        Ok(())
    }
}

/// What a program makes of the answer to its request. None: that is not final.
async fn answer_to(client: &dyn Journals, request: v1::AppendRequest) -> Option<Answer> {
    let key = request.entries[0].key.clone();
    let is_paid = match client.append(request).await {
        Ok(response) => response
            .receipts
            .first()?
            .refused
            .as_ref()
            .is_none_or(|it| it.metadata.contains_key("duplicate_of")),
        Err(error) if error.refusal()?.metadata.contains_key("duplicate_of") => true,
        // Salvage has put a tombstone under its key, or the payment with another date.
        Err(error) if once::is_key_used(&error) => {
            let stored = once::get(client, JOURNAL, By::Key(key)).await.ok()?;
            stored.refused.is_none() && stored.entry?.kind() == Kind::Payment
        }
        Err(_) => return None,
    };
    Some(if is_paid { Answer::Paid } else { Answer::Rejected })
}
