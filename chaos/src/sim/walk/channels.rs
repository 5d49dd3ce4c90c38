//! How instructions reach the clearing house, and how their answers come back: files in an inbox, and the requests of programs.

use std::path::PathBuf;

use tercet_clearing::import::{self, Import};
use tercet_clearing::once;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;

use super::oracle::{Answer, BEYOND_CAP, Instruction};
use super::{JOURNAL, Step, Walk, date_of, failed};
use crate::sim::bank_files::{Header, message};
use crate::sim::house::opening::postings;
use crate::sim::house::paying::Lines;
use crate::sim::transfer::{Bank, Purpose, ROW_HEADER, Transfer, Uniqueness};

/// In minor units. No payment is so small.
const FEE: i64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    Message,
    Rows,
    /// The timer supplies the date.
    UndatedRows,
    Program,
    Hold,
}

/// A file in a bank's inbox.
#[derive(Debug, Clone)]
pub(super) struct File {
    pub(super) name: String,
    pub(super) sender: Bank,
    pub(super) channel: Channel,
    pub(super) day: usize,
    pub(super) message_id: String,
    /// Their positions among the oracle's.
    pub(super) instructions: Vec<usize>,
    /// Whether it is a copy of another bank's file.
    pub(super) is_copy: bool,
}

/// A hold that is open.
pub(super) struct Hold {
    receipt: v1::Receipt,
    postings: Vec<v1::Posting>,
}

fn link(relation: Relation, key: String, content_hash: bytes::Bytes) -> Option<Box<v1::Link>> {
    Some(Box::new(v1::Link { relation: relation.into(), key, content_hash }))
}

impl Walk<'_> {
    /// Sends transfers of one bank. A file is imported at once, or is left for the timer.
    pub(super) async fn send(&mut self, channel: Channel, transfers: Vec<Transfer>) -> Step {
        if matches!(channel, Channel::Program | Channel::Hold) {
            for transfer in transfers {
                let it = Instruction { is_hold: channel == Channel::Hold, ..Instruction::new(transfer) };
                self.request(vec![it]).await?;
            }
            return Ok(());
        }
        let file = self.new_file(channel, transfers.into_iter().map(Instruction::new).collect());
        self.upload(file).await
    }

    /// A file of today from the bank that pays, under a new MsgId.
    pub(super) fn new_file(&mut self, channel: Channel, instructions: Vec<Instruction>) -> File {
        let number = self.next_number();
        let name = format!("{number:04}.{}", if channel == Channel::Message { "xml" } else { "csv" });
        let sender = instructions.first().map_or("", |it| it.transfer.from);
        let send = |it| self.oracle.send(Instruction { place: name.clone(), ..it });
        let (instructions, message_id) = (instructions.into_iter().map(send).collect(), format!("M{number}"));
        File { name, sender, channel, day: self.day, message_id, instructions, is_copy: false }
    }

    pub(super) fn path_of(&self, file: &File) -> PathBuf {
        self.folder.join(&file.name)
    }

    /// The file as its bank has it now.
    pub(super) fn text_of(&self, file: &File) -> String {
        let instructions = file.instructions.iter().map(|at| &self.oracle.instructions[*at]);
        let date = date_of(file.day);
        if file.channel == Channel::Message {
            let definition = instructions.clone().next().map_or("", |it| it.transfer.definition());
            let (id, count) = (&*file.message_id, file.instructions.len());
            let body = String::from_iter(instructions.map(|it| it.transfer.transaction()));
            return message(Header { definition, id, date: &date, count, returning_bank: None }, &body);
        }
        let (header, date) =
            if file.channel == Channel::Rows { ("date,", date + ",") } else { Default::default() };
        let row = |it: &Instruction| {
            let status = match (&it.answer, it.transfer.purpose) {
                (_, Purpose::Unwanted) => "cancelled",
                (Some(Answer::Accepted(..)), _) => "paid",
                _ => "",
            };
            format!("{date}{}\n", it.transfer.row(status))
        };
        format!("{header}{ROW_HEADER}\n{}", String::from_iter(instructions.map(row)))
    }

    pub(super) fn write(&self, file: &File, text: &str) -> Step {
        self.trace.event(format_args!("{} writes {}: {text:?}", file.sender, file.name));
        let marker = self.folder.join(format!("{}.done", file.name));
        let written = std::fs::write(self.path_of(file), text).and_then(|()| std::fs::write(marker, "done"));
        written.map_err(failed("writing a file"))
    }

    pub(super) async fn upload(&mut self, file: File) -> Step {
        self.write(&file, &self.text_of(&file))?;
        self.inbox.push(file.clone());
        if self.one_in(4) { Ok(()) } else { self.import(&[file], self.order()).await }
    }

    /// The flags that every import has.
    pub(super) fn order(&self) -> import::Order {
        import::Order { roll_late: true, ..Default::default() }
    }

    /// Imports files that have one sender, unless the order takes any, and that all have a date or all have none.
    pub(super) async fn import(&mut self, files: &[File], mut order: import::Order) -> Step {
        let Some(first) = files.first() else { return Ok(()) };
        order.paths = files.iter().map(|file| self.path_of(file)).collect();
        order.sender = (!order.any_sender).then(|| first.sender.to_owned());
        if first.channel == Channel::UndatedRows {
            order.table.values.push(("date".into(), self.today()));
        }
        let mut lines = Lines::default();
        let import = Import::list(self.context.host, &order).map_err(failed("an import"))?;
        Box::pin(import.run(self.context, JOURNAL, &mut lines)).await.map_err(failed("an import"))?;
        for file in files {
            let mut lines = Vec::from_iter(lines.0.iter().filter(|line| line["file"] == *file.name));
            // A group return that is not booked has one answer.
            if let [only] = lines[..] {
                lines = vec![only; file.instructions.len()];
            }
            if lines.len() != file.instructions.len() {
                return Err(format!("blocked: {} has the answers {lines:?}", file.name));
            }
            for (at, line) in file.instructions.iter().zip(lines) {
                let text = |name: &str| line[name].as_str().unwrap_or_default();
                let answer = match text("status") {
                    "ACSP" | "ACWC" => {
                        Answer::Accepted(line["seq"].as_u64().unwrap_or(0), text("accounting_date").into())
                    }
                    "RJCT" => Answer::Rejected(text("reason").into()),
                    // On a later date the house cannot know whether such a file is meant again.
                    _ if file.channel == Channel::UndatedRows && file.day < self.day => continue,
                    _ => Answer::Pending,
                };
                self.hear(*at, &answer, text("why"));
            }
        }
        Ok(())
    }

    fn hear(&mut self, at: usize, answer: &Answer, why: &str) {
        let it = &self.oracle.instructions[at];
        if it.answer.as_ref() != Some(answer) {
            let Transfer { purpose, number, .. } = it.transfer;
            self.trace.event(format_args!("{purpose:?} {number} in {}: {answer:?} {why}", it.place));
        }
        self.oracle.hear(at, answer, why);
    }

    pub(super) fn entry(&mut self, kind: Kind) -> v1::Entry {
        let (key, business_date) = (format!("key-{}", self.next_number()), self.today());
        v1::Entry { key, kind: kind.into(), business_date, ..Default::default() }
    }

    pub(super) async fn append(&self, entry: v1::Entry) -> Result<v1::Receipt, ClientError> {
        once::append(self.context.journals, JOURNAL, entry).await
    }

    /// A program's entry. It uses the accounts of direct members, and charges a fee for some payments, unless nobody could
    /// tell it from the payee's credit.
    async fn entry_of(&mut self, it: &mut Instruction) -> Step<v1::Entry> {
        let Transfer { from, to, amount, purpose, ref ids, ref customer, .. } = it.transfer;
        let banks = [from, to].map(|bank| self.oracle.member(bank));
        let mut entry = v1::Entry {
            postings: postings(banks, amount, "CNY"),
            references: Some(ids.clone()),
            payload: customer.clone().into(),
            ..self.entry(if it.is_hold { Kind::Hold } else { Kind::Payment })
        };
        if let Some(seq) = it.transfer.original_seq() {
            let paid = once::get(self.context.journals, JOURNAL, By::Seq(seq)).await;
            let paid = paid.map_err(failed("reading a payment"))?;
            let relation =
                if purpose == Purpose::Return(seq) { Relation::Returns } else { Relation::Reverses };
            entry.link = link(relation, paid.entry.unwrap_or_default().key, paid.content_hash);
            entry.set_kind(Kind::Reversal);
        } else if !self.marked.contains(&banks[1]) && self.one_in(3) {
            let (account, collector) = &self.fee_account;
            entry.postings[0].amount += FEE;
            entry.postings.extend(postings(["", account], FEE, "CNY").pop());
            it.fee = Some((*collector, FEE));
        }
        if it.transfer.is_labelled {
            entry.key.insert_str(0, "tercet-cover:");
        }
        it.place.clone_from(&entry.key);
        Ok(entry)
    }

    /// A program sends one request. While it is refused for the references of another payment, and is true, the program confirms it.
    pub(super) async fn request(&mut self, instructions: Vec<Instruction>) -> Step {
        let mut request = v1::AppendRequest { journal: JOURNAL.into(), ..Default::default() };
        let mut sent = Vec::new();
        for mut it in instructions {
            let entry = self.entry_of(&mut it).await?;
            let postings = Vec::from_iter(entry.postings.iter().map(|it| (&it.account, it.amount)));
            self.trace.event(format_args!(
                "{} {:?} {postings:?} {:?}",
                entry.key,
                entry.kind(),
                it.transfer.ids
            ));
            request.entries.push(entry);
            sent.push(self.oracle.send(it));
        }
        let receipts = loop {
            let refusal = match self.context.journals.append(request.clone()).await {
                Err(ClientError::Refused(refusal)) => refusal,
                answer => break answer.map_err(failed("an append"))?.receipts,
            };
            let other = refusal.metadata.get("seq").and_then(|seq| seq.parse().ok()).filter(|seq| {
                matches!(refusal.reason, Reason::KeyConflict | Reason::ConditionFailed)
                    && !request.repeats_references_of.contains(seq)
            });
            let answer = match refusal.reason {
                _ if other.is_some() && sent.iter().all(|at| self.oracle.is_due(*at)) => Answer::Pending,
                Reason::LimitExceeded => Answer::Rejected(BEYOND_CAP.into()),
                reason => Answer::Rejected(format!("{reason:?}")),
            };
            sent.iter().for_each(|at| self.hear(*at, &answer, &refusal.message));
            if answer != Answer::Pending {
                return Ok(());
            }
            request.repeats_references_of.extend(other);
        };
        for ((at, receipt), entry) in sent.into_iter().zip(receipts).zip(request.entries) {
            self.hear(at, &Answer::Accepted(receipt.seq, receipt.accounting_date.clone()), "");
            self.holds
                .extend((entry.kind() == Kind::Hold).then(|| Hold { receipt, postings: entry.postings }));
        }
        Ok(())
    }

    /// A program posts or voids one of its holds, of any date.
    pub(super) async fn resolve_hold(&mut self) -> Step {
        let Some(at) = self.choose(0..self.holds.len()) else { return Ok(()) };
        let Hold { receipt: hold, postings } = self.holds.swap_remove(at);
        // Others could not be sent again: their ids may belong to another payment by then.
        let may_void = self.oracle.bookings[&hold.seq].instruction.transfer.uniqueness == Uniqueness::Unique;
        if may_void && self.one_in(3) {
            let link = link(Relation::Voids, hold.key, hold.content_hash);
            let void = v1::Entry { link, ..self.entry(Kind::Void) };
            self.append(void).await.map_err(failed("a VOID"))?;
            self.trace.event(format_args!("seq {} is voided", hold.seq));
            self.oracle.void(hold.seq);
            return Ok(());
        }
        let link = link(Relation::Posts, hold.key, hold.content_hash);
        let post = v1::Entry { link, postings, ..self.entry(Kind::Post) };
        let posted = self.append(post).await.map_err(failed("a POST"))?;
        self.trace.event(format_args!("seq {} is posted as seq {}", hold.seq, posted.seq));
        self.oracle.post(hold.seq, posted.seq, posted.accounting_date);
        Ok(())
    }
}
