//! Gathers the values of elements into messages.
//!
//! Invariant: an element without text counts as missing, because many writers leave empty ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use tercet_interbank::is_bic;
use tercet_proto::text::quote;

use super::Contents;
use super::decode::line_ends;
use super::envelope::{Envelope, cut, without_main_branch};
use super::error::Cause;
use super::layout::{self, Node};
use crate::message::judge::{self, Sum};
use crate::message::values::{Field, Row, Rows, Values, offset};
use crate::message::{AccountReport, Balance, Direction, Message, MessageType, StatedDate};

/// What the messages of any file may take beside their values. A larger file may take its size twice more.
const SPARE_BYTES: usize = 16 << 20;

/// The element whose values are being gathered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Group,
    Report,
    /// A transaction, an entry or a balance.
    Item,
    Detail,
    Agent,
}

/// An open element.
#[derive(Debug, Clone, Copy)]
struct Frame {
    node: Node,
    scope: Scope,
    start: usize,
    /// Its line, if it has a scope of its own.
    line: u32,
}

/// A namespace declaration outside of messages, or on one.
struct Binding {
    /// The number of elements around the one that has it.
    depth: usize,
    prefix: String,
    namespace: String,
}

/// Receives the elements of one file, in their order.
pub(super) struct Collector {
    text: Arc<String>,
    /// A stream has no text and no offsets, and a message keeps only the rows of its last entry.
    is_stream: bool,
    /// What the last element that has begun is.
    opened: Node,
    frames: Vec<Frame>,
    bindings: Vec<Binding>,
    envelope: Envelope,
    messages: Vec<Message>,
    /// The open message, and the sum of its amounts.
    message: Option<Message>,
    sum: Option<Sum>,
    /// Those of the open report.
    balances: Vec<Balance>,
    /// The details of the open entry.
    details: Rows,
    /// The values of each [`Scope`].
    values: [Values; 5],
    /// The text of the open value, and the attribute `Ccy` of the open amount or of the next element.
    value: String,
    currency: String,
    next_currency: String,
    /// Whether the open agent has any text: one that has only a name is there, but has no identifier.
    agent_has_text: bool,
    /// An offset and its line.
    counted: (usize, u32),
    room: usize,
    /// The first element, or the first one within a `Document`: what a file without a message has.
    found: Option<(String, bool)>,
}

impl Collector {
    pub(super) fn new(text: &Arc<String>) -> Self {
        Self { text: Arc::clone(text), is_stream: false, ..Self::of_stream(text.len()) }
    }

    /// For a text of this length, of which [`Self::reach`] tells the lines.
    pub(super) fn of_stream(length: usize) -> Self {
        Self {
            text: Arc::default(),
            is_stream: true,
            opened: Node::Other,
            frames: Vec::new(),
            bindings: Vec::new(),
            envelope: Envelope::default(),
            messages: Vec::new(),
            message: None,
            sum: None,
            balances: Vec::new(),
            details: Rows::default(),
            values: Default::default(),
            value: String::new(),
            currency: String::new(),
            next_currency: String::new(),
            agent_has_text: false,
            counted: (0, 1),
            room: SPARE_BYTES + 2 * length,
            found: None,
        }
    }

    /// The number of open elements.
    pub(super) fn depth(&self) -> usize {
        self.frames.len()
    }

    /// The next event of a stream begins in this line.
    pub(super) const fn reach(&mut self, line: u32) {
        self.counted.1 = line;
    }

    /// Whether the last element that has begun is a report of the open message.
    pub(super) fn has_opened_report(&self) -> bool {
        self.opened == Node::Report
    }

    /// The rows of the open message.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.message.iter().flat_map(|open| (0..open.len()).filter_map(|index| open.rows.get(index)))
    }

    /// An attribute of the element that is opened next.
    pub(super) fn attribute(&mut self, name: &str, value: &str) {
        if let Some(prefix) =
            name.strip_prefix("xmlns").filter(|rest| rest.is_empty() || rest.starts_with(':'))
        {
            let prefix = prefix.trim_start_matches(':').to_owned();
            self.bindings.push(Binding {
                depth: self.depth(),
                prefix,
                namespace: cut(value, 200).to_owned(),
            });
        } else if split_name(name).1 == "Ccy" {
            value.trim().clone_into(&mut self.next_currency);
        }
    }

    pub(super) fn open(&mut self, name: &str, start: usize) {
        let (prefix, name) = split_name(name);
        let outside = Frame { node: Node::Other, scope: Scope::Group, start, line: 0 };
        let parent = self.frames.last().copied().unwrap_or(outside);
        let mut node =
            self.message.as_ref().map_or(Node::Other, |open| layout::child(open.kind, parent.node, name));
        // A message within a message is supplementary data, unless the outer one is blank: then that is an envelope with its name.
        let is_blank = |open: &Message| open.is_empty() && self.values.iter().all(Values::is_empty);
        if node == Node::Other && parent.scope == Scope::Group && self.message.as_ref().is_none_or(is_blank) {
            match layout::message_type(name).filter(|_| !self.envelope.is_attachment()) {
                Some(kind) => {
                    node = Node::Message;
                    self.begin_message(kind, prefix, start);
                }
                None => {
                    self.note(prefix, name);
                    let (line, namespace) = (self.line_at(start), self.namespace(prefix).to_owned());
                    self.envelope.open(self.frames.len(), line, name, &namespace);
                }
            }
        }
        let scope = match node {
            Node::Report => Scope::Report,
            Node::Transaction | Node::Entry | Node::Balance => Scope::Item,
            Node::Detail => Scope::Detail,
            Node::Agent(_) => Scope::Agent,
            _ => parent.scope,
        };
        match node {
            Node::Value(_) | Node::Choice(_) => self.value.clear(),
            Node::Money(..) => {
                self.value.clear();
                self.currency.clone_from(&self.next_currency);
            }
            Node::Agent(_) => self.agent_has_text = false,
            Node::Entry if self.is_stream => self.message.iter_mut().for_each(|open| open.rows.clear()),
            _ => {}
        }
        self.opened = node;
        self.next_currency.clear();
        let line = if scope != parent.scope && scope != Scope::Agent { self.line_at(start) } else { 0 };
        self.frames.push(Frame { node, scope, start, line });
    }

    pub(super) fn text(&mut self, text: &str) {
        let Some(frame) = self.frames.last() else { return };
        self.envelope.text(self.frames.len(), text);
        if matches!(frame.node, Node::Value(_) | Node::Choice(_) | Node::Money(..)) {
            self.value.push_str(text);
        }
        if frame.scope == Scope::Agent && !self.agent_has_text {
            self.agent_has_text = !text.trim().is_empty();
        }
    }

    /// Closes the innermost element, which ends at `end`.
    pub(super) fn close(&mut self, end: usize) -> Result<(), Cause> {
        let Some(frame) = self.frames.pop() else { return Ok(()) };
        self.envelope.close(self.frames.len());
        while self.bindings.last().is_some_and(|binding| binding.depth >= self.frames.len()) {
            self.bindings.pop();
        }
        let (scope, xml) = (frame.scope as usize, offset(frame.start)..offset(end));
        let Some(message) = &mut self.message else { return Ok(()) };
        let bytes = match frame.node {
            Node::Value(field) | Node::Choice(field) | Node::Money(field, _) => {
                self.end_value(frame, field);
                return Ok(());
            }
            Node::Agent(field) => {
                self.end_agent(frame, field);
                return Ok(());
            }
            Node::Transaction => {
                self.sum = self.sum.and_then(|sum| sum.plus(self.values[scope].get(Field::Amount)));
                message.rows.push(frame.line, xml, &self.values[scope]);
                Rows::ROW_BYTES
            }
            Node::Detail => {
                self.details.push(frame.line, xml, &self.values[scope]);
                Rows::ROW_BYTES
            }
            Node::Entry => {
                push_entry(&mut message.rows, frame.line, xml, &self.values[scope], &self.details);
                self.details.clear();
                Rows::ROW_BYTES
            }
            Node::Balance => {
                self.balances.push(balance(frame.line, &self.values[scope]));
                size_of::<Balance>()
            }
            Node::Report => {
                let values = &self.values[scope];
                message.reports.push(AccountReport {
                    line: frame.line,
                    account: values.get(Field::Id).to_owned(),
                    name: values.get(Field::Name).to_owned(),
                    currency: values.get(Field::Currency).to_owned(),
                    from: StatedDate::parse(values.get(Field::Date)),
                    to: StatedDate::parse(values.get(Field::SecondDate)),
                    balances: std::mem::take(&mut self.balances),
                });
                size_of::<AccountReport>()
            }
            Node::Message => {
                message.group = self.values[Scope::Group as usize].clone();
                message.fault = judge::message(message.kind, &message.group, message.len(), self.sum);
                message.rows.shrink();
                self.messages.extend(self.message.take());
                size_of::<Message>()
            }
            _ => return Ok(()),
        };
        self.values[scope].clear();
        self.room = self.room.checked_sub(bytes).ok_or(Cause::TooManyParts)?;
        Ok(())
    }

    pub(super) fn finish(self) -> Contents {
        let found = self.found.map_or("it has no element".to_owned(), |(what, _)| what);
        Contents { messages: self.messages, others: self.envelope.others, found }
    }

    fn begin_message(&mut self, kind: MessageType, prefix: &str, start: usize) {
        for frame in &mut self.frames {
            frame.node = Node::Other;
        }
        self.sum = Some(Sum::default());
        self.message = Some(Message {
            kind,
            version: layout::version(kind, self.namespace(prefix)),
            line: self.line_at(start),
            fault: None,
            reports: Vec::new(),
            group: Values::default(),
            rows: Rows::default(),
            text: Arc::clone(&self.text),
            currencies: Vec::new(),
            zone: None,
            header: self.envelope.message(),
            members: BTreeSet::new(),
        });
    }

    /// Remembers what the file has instead of a message.
    fn note(&mut self, prefix: &str, name: &str) {
        let is_document = name == "Document";
        if self.found.as_ref().is_none_or(|(_, was_document)| is_document && !was_document) {
            let what = match self.namespace(prefix).rsplit([':', '/']).next() {
                Some(message) if is_document && !message.is_empty() => {
                    format!("its Document is {}", quote(message))
                }
                _ => format!("it has the element {}", quote(name)),
            };
            self.found = Some((what, is_document));
        }
    }

    fn namespace(&self, prefix: &str) -> &str {
        self.bindings
            .iter()
            .rfind(|binding| binding.prefix == prefix)
            .map_or("", |binding| &binding.namespace)
    }

    /// The line of an offset that is not before the last one asked for.
    fn line_at(&mut self, at: usize) -> u32 {
        let between = self.text.as_bytes().get(self.counted.0..at).unwrap_or_default();
        self.counted = (at, self.counted.1 + line_ends(between));
        self.counted.1
    }

    fn end_value(&mut self, frame: Frame, field: Field) {
        if field == Field::Uetr {
            self.value.make_ascii_lowercase();
        }
        let (value, values) = (self.value.trim(), &mut self.values[frame.scope as usize]);
        let mut is_single = value.is_empty() || values.put(field, value);
        if let (Node::Money(_, field), false) = (frame.node, self.currency.is_empty()) {
            is_single &= values.put(field, &self.currency);
        }
        if !is_single {
            values.put(Field::Repeated, name_at(&self.text, frame.start));
        }
        self.value.clear();
    }

    fn end_agent(&mut self, frame: Frame, field: Field) {
        let scope = self.frames.last().map_or(Scope::Group, |parent| parent.scope);
        let [outer @ .., agent] = &mut self.values;
        if let Some(values) = outer.get_mut(scope as usize).filter(|_| self.agent_has_text) {
            let bic = agent.find(Field::Bic).map(without_main_branch);
            let id = bic.or(agent.find(Field::MemberId)).or(agent.find(Field::Id));
            if let (None, Some(id), Some(message)) = (bic, id.filter(|id| is_bic(id)), &mut self.message) {
                message.members.insert(id.to_owned());
            }
            if !values.put(field, id.unwrap_or_default()) {
                values.put(Field::Repeated, name_at(&self.text, frame.start));
            }
        }
        agent.clear();
    }
}

/// The prefix and the local name.
fn split_name(name: &str) -> (&str, &str) {
    name.bytes().position(|byte| byte == b':').map_or(("", name), |at| (&name[..at], &name[at + 1..]))
}

/// The local name of the element that begins at `start`.
fn name_at(text: &str, start: usize) -> &str {
    let mut parts = text.get(start + 1..).unwrap_or_default().split(['>', '/', ' ', '\t', '\n']);
    split_name(parts.next().unwrap_or_default()).1
}

fn balance(line: u32, values: &Values) -> Balance {
    Balance {
        line,
        code: values.get(Field::Id).to_owned(),
        subtype: values.get(Field::Name).to_owned(),
        date: StatedDate::parse(values.get(Field::Date)),
        currency: values.get(Field::Currency).to_owned(),
        amount_text: values.get(Field::Amount).to_owned(),
        direction: Direction::of_code(values.get(Field::Direction)),
    }
}

/// The amount and currency of a detail: `Amt`, or `AmtDtls/TxAmt` if only that is in the currency of its entry, or version 02 has no other.
fn own_amount<'a>(detail: &Row<'a>, entry: &Values) -> Option<(&'a str, &'a str)> {
    let of = |amount, currency| Some((detail.find(amount)?, detail.get(currency)));
    let amounts = [of(Field::Amount, Field::Currency), of(Field::SecondAmount, Field::SecondCurrency)];
    amounts.into_iter().flatten().min_by_key(|(_, currency)| *currency != entry.get(Field::Currency))
}

/// Adds a row for each detail of an entry if it has several with their own amounts, else one for the entry.
fn push_entry(rows: &mut Rows, line: u32, xml: std::ops::Range<u32>, entry: &Values, details: &Rows) {
    let each = || (0..details.len()).filter_map(|index| details.get(index));
    let mut values = Values::default();
    let mut push = |line, xml, (amount, currency), direction: Option<&str>, detail: Option<&Row<'_>>| {
        values.clear();
        values.put(Field::Amount, amount);
        values.put(Field::Currency, currency);
        for field in [
            Field::InstructionId,
            Field::EndToEndId,
            Field::TxId,
            Field::Uetr,
            Field::ClearingSystemReference,
            Field::ServicerReference,
            Field::DebtorAgent,
            Field::CreditorAgent,
        ] {
            if let Some(value) = detail.and_then(|detail| detail.find(field)) {
                values.put(field, value);
            }
        }
        // Each detail gets a copy of these, so they are cut to what a valid one needs.
        for (field, value, characters) in [
            (Field::Date, entry.find(Field::Date).or(entry.find(Field::SecondDate)), 35),
            (Field::Direction, direction.or(entry.find(Field::Direction)), 5),
            (Field::Status, entry.find(Field::Status), 5),
            (Field::ServicerReference, entry.find(Field::ServicerReference), 35),
        ] {
            if let Some(value) = value {
                values.put(field, cut(value, characters));
            }
        }
        rows.push(line, xml, &values);
    };
    if details.len() > 1 && each().all(|detail| own_amount(&detail, entry).is_some()) {
        for detail in each() {
            let amount = own_amount(&detail, entry).unwrap_or_default();
            push(detail.line, detail.xml.clone(), amount, detail.find(Field::Direction), Some(&detail));
        }
    } else {
        let only = details.get(0).filter(|_| details.len() == 1);
        push(line, xml, (entry.get(Field::Amount), entry.get(Field::Currency)), None, only.as_ref());
    }
}
