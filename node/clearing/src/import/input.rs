//! Reads a file of any form into parts: its messages, or its table. Each part gets one answer.
//!
//! Invariant: a file is read and checked as a whole before any of it is used.

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use tercet_iso20022::message::{
    Amount, Fault, FaultCode, Message, MessageType, OtherMessage, Particulars, Transaction,
};
use tercet_iso20022::read::{self, FileError, Form};
use tercet_iso20022::table::{self, Payment, Payments, Warning};
use tercet_iso20022::write::pacs002::StatusReason;
use tercet_proto::canonical::{BusinessDate, CurrencySpec, sha256};
use tercet_proto::text::quote;

use super::causes::Cause;
use super::columns::Columns;
use super::complete;
use super::files::InputFile;
use super::paid::Division;
use super::{Order, production, route};
use crate::context::Host;
use crate::overrides::Finding;
use crate::participants::Banks;
use crate::text::hex;

/// One message, the table of a file, or a whole file that is not used.
#[derive(Debug)]
pub(super) struct Part<'f> {
    pub(super) file: &'f InputFile,
    pub(super) rules: Rules,
    /// The rows of a table count as those of a pacs.008. What is not read moves no money, like a pacs.002.
    pub(super) kind: MessageType,
    /// `MsgId`. A table has none.
    pub(super) id: String,
    pub(super) content: Content,
    /// What has to be waived before a production journal takes its table.
    pub(super) doubts: Vec<Finding>,
    /// The payments of a group return, once they have been looked for.
    pub(super) group: Option<Group>,
    /// What its answer from before this import says, once that was needed.
    pub(super) said: OnceLock<Said>,
}

/// What an earlier answer has said.
#[derive(Debug)]
pub(super) struct Said {
    /// Whether a reason names `TillTm`.
    pub(super) has_till_time: bool,
    /// The transactions that were AM05: the positions of a message's, or the lines of a table's.
    pub(super) duplicates: HashSet<usize>,
}

#[derive(Debug)]
pub(super) enum Content {
    Message(Box<Message>),
    Table(Box<Payments>, Form, Columns),
    Other(OtherMessage),
    /// The instructions of a hidden or temporary file.
    PassedOver,
    /// A file that cannot be read, with the line and the cause. If it is XML, its sender expects a pacs.002.
    Unreadable(String, Option<Form>),
    /// A file that may be complete later, and so gets no answer yet. The text says what is missing.
    HeldBack(String),
}

/// What the journal and the flags mean for the transactions of a file.
#[derive(Debug, Clone, Default)]
pub(super) struct Rules {
    pub(super) order: Arc<Order>,
    pub(super) banks: Arc<Banks>,
    pub(super) currencies: Vec<CurrencySpec>,
    /// Whether there is no journal, so that aliases and delegates are unknown.
    pub(super) is_check: bool,
    pub(super) is_production: bool,
}

impl Rules {
    fn needs_markers(&self) -> bool {
        self.order.only_complete || self.is_production
    }

    /// Whether `--sender` rules out that a bank is debited.
    pub(super) fn forbids(&self, bank: &str) -> bool {
        !self.is_check && self.order.sender.as_ref().is_some_and(|sender| !self.banks.may_send(sender, bank))
    }

    /// Whether `--sender` could never debit a bank, and so must not learn what is booked. A former delegate keeps its answers.
    pub(super) fn is_stranger_to(&self, bank: &str) -> bool {
        self.forbids(bank) && self.order.sender.iter().all(|sender| !self.banks.may_have_sent(sender, bank))
    }
}

/// A transaction whose agents are the banks that pay and are paid here. A return may name none.
#[derive(Debug, Clone)]
pub(super) struct Instruction<'a> {
    pub(super) part: &'a Part<'a>,
    pub(super) transaction: Transaction<'a>,
    pub(super) particulars: Particulars<'a>,
    /// The first agent that it names on each side, be that the clearing house or not.
    pub(super) addressed: [&'a str; 2],
    /// Why it is not booked, although it has no fault.
    pub(super) objection: Option<Cause>,
    /// Its payment, if it is one of a group return.
    pub(super) returned: Option<&'a Division>,
}

impl<'a> Instruction<'a> {
    /// One that says no more than its transaction.
    pub(super) fn plain(part: &'a Part<'a>, transaction: Transaction<'a>) -> Self {
        let addressed = [transaction.debited_agent, transaction.credited_agent];
        Self {
            part,
            transaction,
            particulars: Particulars::default(),
            addressed,
            objection: None,
            returned: None,
        }
    }

    /// Whether an account belongs to its receiving bank, or to the bank that it is addressed to.
    pub(super) fn pays_to(&self, account: &str) -> bool {
        [self.credited_agent, self.addressed[1]].iter().any(|bank| self.part.rules.banks.owns(bank, account))
    }

    /// Whether the operator has said that it repeats nothing.
    pub(super) fn is_confirmed(&self) -> bool {
        self.part.file.confirmed.iter().any(|(position, digest)| {
            position.is_none_or(|at| at == self.position) && (digest.is_empty() || *digest == self.digest())
        })
    }

    /// Tells a transaction from one that comes later under the same file name.
    pub(super) fn digest(&self) -> String {
        let amount = self.amount.map(|amount| amount.minor_units).unwrap_or_default().to_string();
        hex(&sha256([&self.part.id, self.tx_id, self.uetr, &amount, self.xml].join("\0").as_bytes())[..4])
    }

    /// The first date on which it may have been imported.
    pub(super) fn sent_on(&self) -> Option<BusinessDate> {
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

impl From<FileError> for Content {
    fn from(error: FileError) -> Self {
        let is_xml = !matches!(error.cause, read::Cause::Io(_) | read::Cause::TooLarge);
        Self::Unreadable(error.to_string(), is_xml.then_some(Form::Xml))
    }
}

/// Reads files with the user's flags and the journal's currencies.
pub(super) struct Reader<'f> {
    host: &'f dyn Host,
    rules: Rules,
    /// The parts of the file that is likely to be asked for next.
    kept: Vec<Part<'f>>,
    /// The tables whose warnings are printed.
    warned: HashSet<&'f std::path::Path>,
}

impl<'f> Reader<'f> {
    pub(super) fn new(host: &'f dyn Host, rules: Rules) -> Self {
        Self { host, rules, kept: Vec::new(), warned: Default::default() }
    }

    pub(super) fn for_production(mut self, is_production: bool) -> Self {
        self.rules.is_production = is_production;
        self
    }

    /// Follows a journal: its banks, and its currencies if ISO 4217 gives them no minor unit.
    pub(super) fn follow(&mut self, banks: &Arc<Banks>, currencies: &[CurrencySpec]) {
        (self.rules.banks, self.rules.currencies) = (Arc::clone(banks), currencies.to_vec());
        self.kept.iter_mut().for_each(|part| part.rules = self.rules.clone());
    }

    /// Takes a file's parts back, so that it is not read again if it is the next one.
    pub(super) fn keep(&mut self, parts: Vec<Part<'f>>) {
        self.kept = parts;
    }

    /// The parts of a file. One that is passed over has a part only if it is complete, and asks for something.
    pub(super) fn read(&mut self, file: &'f InputFile) -> Vec<Part<'f>> {
        if self.kept.first().is_some_and(|part| part.file.path == file.path && !part.is_unread()) {
            return std::mem::take(&mut self.kept);
        }
        self.kept.clear();
        let (contents, doubts) = self.contents(file).unwrap_or_else(|unread| (vec![unread], Vec::new()));
        let part = |content| Part::new(file, self.rules.clone(), content);
        let mut parts = contents.into_iter().map(part);
        if !file.is_passed_over {
            return parts.map(|part| Part { doubts: doubts.clone(), ..part }).collect();
        }
        let asks =
            |it: Part<'_>| it.refusal().is_some() && !it.is_unread() || it.kind.moves_money() && it.len() > 0;
        Vec::from_iter(parts.any(asks).then(|| part(Content::PassedOver)))
    }

    /// What a file holds, and the doubts about its table.
    fn contents(&mut self, file: &'f InputFile) -> Result<(Vec<Content>, Vec<Finding>), Content> {
        let before = self.rules.needs_markers().then(|| complete::stamp(&file.path));
        let bytes = read::load(&file.path)?;
        let form = Form::of(&bytes);
        let missing = before
            .and_then(|before| complete::check_marker(&file.path, before, self.rules.is_production).err());
        let parsed = match (form, missing.as_deref()) {
            (Form::Xml, _) => self.messages(bytes).map(|contents| (contents, Vec::new())),
            (Form::Xlsx, _) | (_, None) => self.table(file, &bytes, form, None),
            // A waiver may stand in for the marker.
            (_, Some(missing)) if self.rules.is_production => self.table(file, &bytes, form, Some(missing)),
            (_, Some(missing)) => Err(Content::HeldBack(missing.to_owned())),
        };
        parsed.map_err(|unread| missing.map_or(unread, Content::HeldBack))
    }

    /// `incomplete` says why the file may be cut short.
    fn table(
        &mut self,
        file: &'f InputFile,
        bytes: &[u8],
        form: Form,
        incomplete: Option<&str>,
    ) -> Result<(Vec<Content>, Vec<Finding>), Content> {
        // Also where the journal does not keep them, the other columns tell one payment from another.
        let rules = &self.rules;
        let payments = table::read_whole_payments(bytes, &rules.order.table, &rules.currencies)
            .map_err(|error| Content::Unreadable(error.to_string(), Some(form)))?;
        let warnings = payments.warnings();
        if self.warned.insert(&file.path) {
            let is_news = |it: &&Warning| match it {
                Warning::NoLineEnd(_) => !rules.needs_markers() || incomplete.is_some(),
                _ => !rules.is_production || production::doubt_in(it).is_none(),
            };
            for warning in warnings.iter().filter(is_news) {
                self.host.warn(&format!("{}: {warning}", file.shown()));
            }
        }
        let doubts =
            if rules.is_production { production::doubts(bytes, incomplete, &warnings) } else { Vec::new() };
        let columns = Columns::from_table(&payments);
        Ok((vec![Content::Table(Box::new(payments), form, columns)], doubts))
    }

    fn messages(&self, bytes: Vec<u8>) -> Result<Vec<Content>, Content> {
        let content = |mut message: Message| {
            message.allow_currencies(&self.rules.currencies);
            Content::Message(Box::new(message))
        };
        let (messages, others) = read::read_contents(bytes)?;
        Ok(messages.into_iter().map(content).chain(others.into_iter().map(Content::Other)).collect())
    }
}

impl<'f> Part<'f> {
    fn new(file: &'f InputFile, rules: Rules, content: Content) -> Self {
        let (kind, id) = match &content {
            Content::Message(message) => (message.kind, message.id().to_owned()),
            Content::Table(..) => (MessageType::Pacs008, String::new()),
            _ => (MessageType::Pacs002, String::new()),
        };
        Self { file, rules, kind, id, content, doubts: Vec::new(), group: None, said: OnceLock::new() }
    }

    /// The other columns of a table.
    pub(super) fn columns(&self) -> Option<&Columns> {
        if let Content::Table(.., columns) = &self.content { Some(columns) } else { None }
    }

    /// None: it is a table, or is not read.
    pub(super) fn message(&self) -> Option<&Message> {
        if let Content::Message(message) = &self.content { Some(message) } else { None }
    }

    /// Such as `pacs.008.001.08`, `csv` or `xlsx`.
    pub(super) fn type_name(&self) -> String {
        match &self.content {
            Content::Message(message) => message.type_name(),
            Content::Table(_, Form::Xlsx, _) => "xlsx".to_owned(),
            Content::Table(..) => "csv".to_owned(),
            Content::Other(other) => other.name.clone(),
            _ => String::new(),
        }
    }

    /// The number of its transactions.
    pub(super) fn len(&self) -> usize {
        match (&self.content, &self.group) {
            (_, Some(Ok(payments))) => payments.len(),
            (Content::Message(message), _) => message.len() + usize::from(message.group_return().is_some()),
            (Content::Table(payments, ..), _) => payments.len(),
            _ => 0,
        }
    }

    /// The fault that refuses the whole message.
    pub(super) fn fault(&self) -> Option<StatusReason> {
        let fault = self.message()?.fault.as_ref()?;
        Some(StatusReason { code: fault.code.code(), sentence: fault.sentence.clone() })
    }

    /// Whether it stands for a file that could not be read, or not yet.
    pub(super) fn is_unread(&self) -> bool {
        matches!(self.content, Content::Unreadable(..) | Content::HeldBack(_))
    }

    /// Why an import does nothing with it, although it may ask for something.
    pub(super) fn refusal(&self) -> Option<StatusReason> {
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
    pub(super) fn warnings(&self) -> Vec<String> {
        let has_till_time = self.message().is_some_and(Message::has_till_time);
        let till_time = has_till_time
            .then(|| "its TillTm is not watched: its payments are settled with their session".into());
        self.other_sender().into_iter().chain(till_time).collect()
    }

    /// Names the first bank for which the sender may not pay, where that is not enforced.
    fn other_sender(&self) -> Option<String> {
        let Rules { banks, order, is_check, .. } = &self.rules;
        let (source, sender, advice) = match &order.sender {
            Some(sender) if *is_check => {
                ("--sender is", &**sender, "an import rejects that, unless it is an alias or a delegate")
            }
            Some(_) => return None,
            None => ("its header is from", self.message()?.header().sender.as_str(), "--sender rejects that"),
        };
        if sender.is_empty() || banks.is_house(sender) || !self.kind.moves_money() {
            return None;
        }
        let mut debited = self.transactions().map(|it| it.debited_agent);
        let bank = debited.find(|bank| !bank.is_empty() && !banks.may_send(sender, bank))?;
        Some(format!("{source} {}, but it debits {}; {advice}", quote(sender), quote(bank)))
    }

    /// Its transactions. Those of a table have their other columns in place of XML, and their date and amount only as values.
    pub(super) fn transactions(&self) -> Box<dyn Iterator<Item = Instruction<'_>> + '_> {
        let Content::Table(payments, ..) = &self.content else {
            return Box::new((0..self.len()).filter_map(|index| self.transaction(index)));
        };
        Box::new(payments.iter().zip(1..).map(|(row, position)| {
            let objection = self.rules.forbids(row.from).then_some(Cause::OtherSender);
            let transaction = Transaction { xml: payments.others(row.line), ..transaction_of(row, position) };
            Instruction { objection, ..Instruction::plain(self, transaction) }
        }))
    }

    /// A transaction of a message. A group return is one, until its payments are found.
    pub(super) fn transaction(&self, index: usize) -> Option<Instruction<'_>> {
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
pub(super) fn transaction_of(row: Payment<'_>, position: usize) -> Transaction<'_> {
    Transaction {
        position,
        line: row.line,
        end_to_end_id: row.end_to_end_id.unwrap_or_default(),
        tx_id: row.id,
        uetr: row.uetr.unwrap_or_default(),
        date: Some(row.date),
        amount: Some(Amount { minor_units: row.amount, currency: row.currency }),
        debited_agent: row.from,
        credited_agent: row.to,
        ..Transaction::default()
    }
}

/// The payments of a group return, or why it has none.
pub(super) type Group = Result<Vec<(Division, Amount)>, Cause>;

/// A transaction of a message between the example banks.
#[cfg(test)]
pub(super) fn example_instruction<'a>(
    kind: MessageType,
    id: &str,
    transaction: Transaction<'a>,
) -> Instruction<'a> {
    example_under(Rules::default(), kind, id, transaction)
}

/// The same under other rules. Any value of `--not-repeated` confirms it.
#[cfg(test)]
pub(super) fn example_under<'a>(
    rules: Rules,
    kind: MessageType,
    id: &str,
    transaction: Transaction<'a>,
) -> Instruction<'a> {
    let confirmed = rules.order.not_repeated.iter().map(|_| (None, String::new())).collect();
    let file = Box::leak(Box::new(InputFile { path: "f".into(), confirmed, ..InputFile::default() }));
    let (banks, currencies) =
        (crate::participants::example_banks().into(), Vec::from_iter(CurrencySpec::of_iso("CNY")));
    let part = Part::new(file, Rules { banks, currencies, ..rules }, Content::PassedOver);
    Instruction::plain(Box::leak(Box::new(Part { kind, id: id.into(), ..part })), transaction)
}

/// The payment `T1` of 1.00 CNY from `AAAACNBJ` to `BBBBCNSH` on 2026-01-05.
#[cfg(test)]
pub(super) fn example() -> Transaction<'static> {
    let row = Payment {
        line: 1,
        id: "T1",
        date: tercet_proto::canonical::BusinessDate::parse("2026-01-05").unwrap(),
        from: "AAAACNBJ",
        to: "BBBBCNSH",
        amount: 100,
        currency: CurrencySpec::of_iso("CNY").unwrap(),
        end_to_end_id: None,
        uetr: None,
    };
    transaction_of(row, 1)
}
