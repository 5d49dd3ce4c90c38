//! The parts of a file and their transactions. A part is a message or a table, and gets one answer.

mod reading;

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use tercet_interbank::derived_id;
use tercet_iso20022::message::{
    Amount, Fault, FaultCode, Message, MessageType, OtherMessage, Particulars, Transaction,
};
use tercet_iso20022::read::Form;
use tercet_iso20022::table::{Payment, Payments};
use tercet_iso20022::write::pacs002::StatusReason;
use tercet_ledger::payment::is_given;
use tercet_proto::canonical::{BusinessDate, CurrencySpec, Sha256};
use tercet_proto::text::quote;

use super::columns::Columns;
use super::files::{InputFile, Selection};
use super::route;
use crate::Notice;
use crate::import::Order;
use crate::import::causes::Cause;
use crate::import::paid::Division;
use crate::overrides::{Doubt, Finding};
use crate::participants::Banks;
use crate::text::hex;

/// One message, the table of a file, or a whole file that is not used.
#[derive(Debug)]
pub(crate) struct Part<'f> {
    pub(crate) file: &'f InputFile,
    pub(crate) rules: Rules,
    /// The rows of a table count as those of a pacs.008. What is not read moves no money, like a pacs.002.
    pub(crate) kind: MessageType,
    /// `MsgId`. A table has none.
    pub(crate) id: String,
    pub(crate) content: Content,
    /// What has to be waived before it is booked.
    pub(crate) doubts: Vec<Finding>,
    /// What is odd about its table, and harmless.
    oddities: Vec<(Notice, String)>,
    /// The payments of a group return, once they have been looked for.
    pub(crate) group: Option<Group>,
    /// Whether its file has no other part.
    is_alone: bool,
    /// What its answer from before this import says, once that was needed.
    pub(crate) said: OnceLock<Said>,
}

/// What an earlier answer has said.
#[derive(Debug)]
pub(crate) struct Said {
    /// Whether a reason names `TillTm`.
    pub(crate) has_till_time: bool,
    /// The transactions that were AM05: the positions of a message's, or the lines of a table's.
    pub(crate) duplicates: HashSet<usize>,
}

#[derive(Debug)]
pub(crate) enum Content {
    Message(Box<Message>),
    Table(Box<Payments>, Form, Columns),
    Other(OtherMessage),
    /// The instructions of a hidden or temporary file.
    PassedOver,
    /// A file that cannot be read, with the line and the cause. If it is XML, its sender expects a pacs.002. Without a
    /// form, it is the operator's matter: it gets no answer, and is pending.
    Unreadable(String, Option<Form>),
    /// A file that may be complete later, and so gets no answer yet. The text says what is missing.
    HeldBack(String),
}

/// What the journal and the flags mean for the transactions of a file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    pub(crate) order: Arc<Order>,
    pub(crate) banks: Arc<Banks>,
    pub(crate) currencies: Vec<CurrencySpec>,
    /// Whether there is no journal, so that aliases and delegates are unknown.
    pub(crate) is_check: bool,
    /// Whether the files may still be arriving.
    pub(crate) needs_markers: bool,
}

impl Rules {
    /// Whether `--sender` rules out that a bank is debited.
    pub(crate) fn forbids(&self, bank: &str) -> bool {
        !self.is_check && self.order.sender.as_ref().is_some_and(|sender| !self.banks.may_send(sender, bank))
    }

    /// Whether `--sender` could never debit a bank, and so must not learn what is booked. A former delegate keeps its answers.
    pub(crate) fn is_stranger_to(&self, bank: &str) -> bool {
        self.forbids(bank) && self.order.sender.iter().all(|sender| !self.banks.may_have_sent(sender, bank))
    }
}

/// A transaction whose agents are the banks that pay and are paid here. A return may name none.
#[derive(Debug, Clone)]
pub(crate) struct Instruction<'a> {
    pub(crate) part: &'a Part<'a>,
    pub(crate) transaction: Transaction<'a>,
    pub(crate) particulars: Particulars<'a>,
    /// All other columns of a row. Its transaction lacks those that tell how far it has got.
    pub(crate) others: &'a str,
    /// The first agent that it names on each side, be that the clearing house or not.
    pub(crate) addressed: [&'a str; 2],
    /// Why it is not booked, although it has no fault.
    pub(crate) objection: Option<Cause>,
    /// Its payment, if it is one of a group return.
    pub(crate) returned: Option<&'a Division>,
}

impl<'a> Instruction<'a> {
    /// One that says no more than its transaction.
    pub(crate) fn plain(part: &'a Part<'a>, transaction: Transaction<'a>) -> Self {
        let addressed = [transaction.debited_agent, transaction.credited_agent];
        Self {
            part,
            transaction,
            particulars: Particulars::default(),
            others: "",
            addressed,
            objection: None,
            returned: None,
        }
    }

    /// The date in its key. A message is read also without a zone, and must find its answer then. A row is not, and has no `MsgId` that
    /// would tell two business dates apart which are written alike.
    pub(crate) fn key_date(&self) -> Option<BusinessDate> {
        if self.part.is_table() { self.date } else { self.written_date }
    }

    /// Whether it is a row whose date the operator has given.
    pub(crate) fn is_undated(&self) -> bool {
        self.part.is_table()
            && self.part.rules.order.table.values.iter().any(|(name, _)| name.eq_ignore_ascii_case("date"))
    }

    fn is_selected_by(&self, (position, digest): &Selection) -> bool {
        position.is_none_or(|at| at == self.position) && (digest.is_empty() || *digest == self.digest())
    }

    /// Whether the operator has said that it repeats nothing.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.part.file.confirmed.iter().any(|it| self.is_selected_by(it))
    }

    /// The same of this very transaction, and not only of a file that has others, too.
    pub(crate) fn is_confirmed_by_name(&self) -> bool {
        let is_alone = || self.part.is_alone && self.part.len() == 1;
        self.part.file.confirmed.iter().any(|it| (it.0.is_some() || is_alone()) && self.is_selected_by(it))
    }

    /// Whether the operator rejects it. One that is confirmed by name is exempt from the rejection of its whole file.
    pub(crate) fn is_rejected(&self) -> bool {
        self.part
            .file
            .rejected
            .iter()
            .any(|it| self.is_selected_by(it) && (it.0.is_some() || !self.is_confirmed_by_name()))
    }

    fn lacks_reference(&self) -> Option<Cause> {
        let is_payment = self.part.kind != MessageType::Pacs004;
        (is_payment && ![self.uetr, self.tx_id, self.end_to_end_id].into_iter().any(is_given))
            .then_some(Cause::NoReference)
    }

    /// Tells a transaction from one that comes later under the same file name.
    pub(crate) fn digest(&self) -> String {
        let mut asked = Sha256::default();
        self.hash_request(&mut asked);
        asked.update([&self.part.id, self.xml].join("\0"));
        hex(&asked.finalize()[..4])
    }

    /// Adds its references, banks, date and amount to a hash.
    fn hash_request(&self, asked: &mut Sha256) {
        let [from, to] = self.addressed;
        let texts =
            [self.instruction_id, self.end_to_end_id, self.tx_id, self.uetr, self.return_id, from, to];
        asked.update(texts.join("\0") + "\0");
        asked.update(self.written_date.map_or(0, |date| date.number()).to_le_bytes());
        asked.update(self.amount.map_or(0, |amount| amount.minor_units).to_le_bytes());
        asked.update(self.amount.map_or([0; 3], |amount| amount.currency.code));
    }

    /// The first date on which it may have been imported.
    pub(crate) fn sent_on(&self) -> Option<BusinessDate> {
        let created =
            self.part.message().and_then(|message| BusinessDate::parse(message.created().get(..10)?));
        created.into_iter().chain(self.date).min()
    }
}

impl<'a> Deref for Instruction<'a> {
    type Target = Transaction<'a>;

    fn deref(&self) -> &Self::Target {
        &self.transaction
    }
}

impl<'f> Part<'f> {
    fn new(file: &'f InputFile, rules: Rules, content: Content) -> Self {
        let (kind, id) = match &content {
            Content::Message(message) => (message.kind, message.id().to_owned()),
            Content::Table(..) => (MessageType::Pacs008, String::new()),
            _ => (MessageType::Pacs002, String::new()),
        };
        let (doubts, oddities, group, is_alone, said) = Default::default();
        Self { file, rules, kind, id, content, doubts, oddities, group, is_alone, said }
    }

    /// Only a table has no `MsgId`, unless the message is at fault.
    pub(crate) fn is_table(&self) -> bool {
        self.id.is_empty() && self.message().is_none()
    }

    /// None: it is a table, or is not read.
    pub(crate) fn message(&self) -> Option<&Message> {
        if let Content::Message(message) = &self.content { Some(message) } else { None }
    }

    /// Such as `pacs.008.001.08`, `csv` or `xlsx`.
    pub(crate) fn type_name(&self) -> String {
        match &self.content {
            Content::Message(message) => message.type_name(),
            Content::Table(_, Form::Xlsx, _) => "xlsx".to_owned(),
            Content::Table(..) => "csv".to_owned(),
            Content::Other(other) => other.name.clone(),
            _ => String::new(),
        }
    }

    /// The number of its transactions.
    pub(crate) fn len(&self) -> usize {
        match (&self.content, &self.group) {
            (_, Some(Ok(payments))) => payments.len(),
            (Content::Message(message), _) => message.len() + usize::from(message.group_return().is_some()),
            (Content::Table(payments, ..), _) => payments.len(),
            _ => 0,
        }
    }

    /// The fault that refuses the whole message.
    pub(crate) fn fault(&self) -> Option<StatusReason> {
        let fault = self.message()?.fault.as_ref()?;
        Some(StatusReason { code: fault.code.code(), sentence: fault.sentence.clone() })
    }

    /// Whether it stands for a file that could not be read, or not yet.
    pub(crate) fn is_unread(&self) -> bool {
        matches!(self.content, Content::Unreadable(..) | Content::HeldBack(_))
    }

    /// Why an import does nothing with it, although it may ask for something.
    pub(crate) fn refusal(&self) -> Option<StatusReason> {
        const UNHANDLED: &str = "is not handled: only pacs.008, pacs.009 and pacs.004 are";
        const HIDDEN: &str =
            "it has instructions, but a hidden or temporary name: rename it, or take it away";
        let (code, sentence) = match &self.content {
            Content::Other(other) if !other.is_report => {
                ("AG03", format!("line {}: {} {UNHANDLED}", other.line, quote(&other.name)))
            }
            Content::PassedOver => ("AG03", HIDDEN.to_owned()),
            Content::Unreadable(why, _) => (FaultCode::Unreadable.code(), why.clone()),
            Content::HeldBack(missing) => ("NARR", missing.clone()),
            _ => return None,
        };
        Some(StatusReason { code, sentence })
    }

    /// What the user must know of it, whatever becomes of its transactions. An import and `--check` print these, and put them into `--json`.
    pub(crate) fn notices(&self) -> Vec<(Notice, String)> {
        let has_till_time = self.message().is_some_and(Message::has_till_time);
        let till_time = has_till_time
            .then(|| "its TillTm is not watched: its payments are settled with their session".to_owned());
        let unchecked = self.unchecked_sender().map(|why| (Notice::NotCheckable, why));
        let till_time = till_time.map(|why| (Notice::ReadAsSent, why));
        unchecked.into_iter().chain(till_time).chain(self.oddities.iter().cloned()).collect()
    }

    /// The first of some banks that it debits, and for which a sender may not pay.
    fn debited_against(&self, sender: &str, counts: impl Fn(&str) -> bool) -> Option<&str> {
        let banks = &self.rules.banks;
        if sender.is_empty() || banks.is_house(sender) || !self.kind.moves_money() {
            return None;
        }
        let mut debited = self.transactions().map(|it| it.debited_agent);
        debited.find(|bank| !bank.is_empty() && !banks.may_send(sender, bank) && counts(bank))
    }

    /// Without a journal, it is unknown whether a sender is an alias or a delegate of the bank that it debits.
    fn unchecked_sender(&self) -> Option<String> {
        let (source, sender) = match &self.rules.order.sender {
            _ if !self.rules.is_check => return None,
            Some(sender) => ("--sender is", sender.as_str()),
            None => ("its header is from", self.message()?.header().sender.as_str()),
        };
        let bank = self.debited_against(sender, |_| true)?;
        Some(format!(
            "{source} {}, but it debits {}; an import does not book that, unless it is an alias or a delegate",
            quote(sender),
            quote(bank)
        ))
    }

    /// Without `--sender`, only the header says who has sent a message. A bank without an account pays nothing in any case.
    fn doubt_about_header(&self) -> Option<Finding> {
        let sender = &self.message().filter(|_| self.rules.order.any_sender)?.header().sender;
        let bank = self.debited_against(sender, |bank| self.rules.banks.account(bank).is_some())?;
        Some(Finding {
            doubt: Doubt::OtherSender,
            subject: format!("the import of the message {}", self.hash()),
            message: format!(
                "its header is from {}, but it debits {}, and is neither an alias nor a delegate of that bank",
                quote(sender),
                quote(bank)
            ),
        })
    }

    /// A hash of what it asks for.
    pub(crate) fn hash(&self) -> String {
        let mut asked = Sha256::default();
        self.transactions().for_each(|it| it.hash_request(&mut asked));
        derived_id(&[self.kind.name().as_bytes(), self.id.as_bytes(), &asked.finalize()])
    }

    /// Its transactions. Those of a table have their other columns in place of XML, and their date and amount only as values.
    pub(crate) fn transactions(&self) -> Box<dyn Iterator<Item = Instruction<'_>> + '_> {
        let Content::Table(payments, _, columns) = &self.content else {
            return Box::new((0..self.len()).filter_map(|index| self.transaction(index)));
        };
        Box::new(payments.iter().zip(1..).map(|(row, position)| {
            let (others, rules) = (payments.others(row.line), &self.rules);
            let transaction =
                Transaction { xml: columns.details(row.line, others), ..transaction_of(row, position) };
            let it = Instruction { others, ..Instruction::plain(self, transaction) };
            let objection = rules.forbids(row.from).then_some(Cause::OtherSender).or(it.lacks_reference());
            let objection = objection
                .or_else(|| columns.stop(others, &rules.order.pay_statuses).map(|_| Cause::NotToPay));
            Instruction { objection, ..it }
        }))
    }

    /// The status that keeps one of its rows from being paid.
    pub(crate) fn stop<'a>(&self, it: &Instruction<'a>) -> Option<&'a str> {
        let Content::Table(.., columns) = &self.content else { return None };
        columns.stop(it.others, &self.rules.order.pay_statuses)
    }

    /// A transaction of a message. A group return is one, until its payments are found.
    pub(crate) fn transaction(&self, index: usize) -> Option<Instruction<'_>> {
        let (message, rules) = (self.message()?, &self.rules);
        let (transaction, particulars) = message.instruction(if self.group.is_some() { 0 } else { index })?;
        let mut it = Instruction { particulars, ..Instruction::plain(self, transaction) };
        if !message.kind.moves_money() {
            return Some(it);
        }
        let is_house = |bank: &str| rules.banks.is_house(bank);
        let transaction = &mut it.transaction;
        [transaction.debited_agent, transaction.credited_agent] = match message.kind {
            MessageType::Pacs004 => it.addressed.map(|bank| if is_house(bank) { "" } else { bank }),
            MessageType::Pacs008 | MessageType::Pacs009 => route::banks(&particulars.chain, is_house),
            _ => it.addressed,
        };
        if message.kind != MessageType::Pacs004 {
            renew_fault_of_banks(transaction);
        }
        it.objection = if !it.debited_agent.is_empty() && rules.forbids(it.debited_agent) {
            Some(Cause::OtherSender)
        } else {
            route::objection(message.header(), &particulars, rules.order.allow_test)
                .or(it.lacks_reference())
                .or(it.needs_zone.then_some(Cause::NoZone))
        };
        match &self.group {
            Some(Ok(payments)) => {
                let (division, amount) = payments.get(index)?;
                let (paid, _) = division.shares.first()?;
                let (ids, one) = (&paid.references, &mut it.transaction);
                (one.instruction_id, one.end_to_end_id) = (&ids.instruction_id, &ids.end_to_end_id);
                (one.tx_id, one.uetr) = (&ids.transaction_id, &ids.uetr);
                (one.position, one.amount, it.returned) = (index + 1, Some(*amount), Some(division));
            }
            Some(Err(cause)) => it.objection = it.objection.or(Some(*cause)),
            None => {}
        }
        Some(it)
    }
}

/// The reader has judged the agents that a payment names first. Those faults are its last ones.
fn renew_fault_of_banks(payment: &mut Transaction<'_>) {
    if payment.fault.as_ref().is_none_or(|fault| fault.code >= FaultCode::NoDebitedAgent) {
        let banks = [
            (payment.debited_agent, FaultCode::NoDebitedAgent, "paying"),
            (payment.credited_agent, FaultCode::NoCreditedAgent, "receiving"),
        ];
        payment.fault = banks.into_iter().find(|(bank, ..)| bank.is_empty()).map(|(_, code, side)| Fault {
            code,
            sentence: format!("the {side} bank has no BIC, MmbId or Othr/Id"),
        });
    }
}

/// A row as the transaction of a pacs.008.
pub(crate) fn transaction_of(row: Payment<'_>, position: usize) -> Transaction<'_> {
    Transaction {
        position,
        line: row.line,
        end_to_end_id: row.end_to_end_id.unwrap_or_default(),
        tx_id: row.id,
        uetr: row.uetr.unwrap_or_default(),
        date: Some(row.date),
        written_date: Some(row.written_date),
        amount: Some(Amount { minor_units: row.amount, currency: row.currency }),
        debited_agent: row.from,
        credited_agent: row.to,
        ..Transaction::default()
    }
}

/// The payments of a group return, or why it has none.
pub(crate) type Group = Result<Vec<(Division, Amount)>, Cause>;

/// A transaction of a message between the example banks.
#[cfg(test)]
pub(crate) fn example_instruction<'a>(
    kind: MessageType,
    id: &str,
    transaction: Transaction<'a>,
) -> Instruction<'a> {
    example_under(Rules::default(), kind, id, transaction)
}

/// The same under other rules. Any value of `--not-repeated` confirms it.
#[cfg(test)]
pub(crate) fn example_under<'a>(
    rules: Rules,
    kind: MessageType,
    id: &str,
    transaction: Transaction<'a>,
) -> Instruction<'a> {
    let confirmed = rules.order.not_repeated.iter().map(|_| (Some(1), String::new())).collect();
    let file = Box::leak(Box::new(InputFile { path: "f".into(), confirmed, ..InputFile::default() }));
    let (banks, currencies) =
        (crate::participants::example_banks().into(), Vec::from_iter(CurrencySpec::of_iso("CNY")));
    let part = Part::new(file, Rules { banks, currencies, ..rules }, Content::PassedOver);
    Instruction::plain(Box::leak(Box::new(Part { kind, id: id.into(), ..part })), transaction)
}

/// The payment `T1` of 1.00 CNY from `AAAACNBJ` to `BBBBCNSH` on 2026-01-05.
#[cfg(test)]
pub(crate) fn example() -> Transaction<'static> {
    let date = BusinessDate::parse("2026-01-05").unwrap();
    let row = Payment {
        line: 1,
        id: "T1",
        date,
        written_date: date,
        from: "AAAACNBJ",
        to: "BBBBCNSH",
        amount: 100,
        currency: CurrencySpec::of_iso("CNY").unwrap(),
        end_to_end_id: None,
        uetr: None,
    };
    transaction_of(row, 1)
}
