//! All elements of statements and notifications, for a caller that must account for each of them.
//!
//! Invariants: an element is unread until it is taken, so one that the caller does not know cannot be overlooked. Only one entry at a time
//! is held, so the file is read twice: first for all else, and then for its entries.

use std::cell::Cell;

use quick_xml::XmlVersion;
use quick_xml::events::BytesStart;

use super::error::{Cause, FileError};
use super::layout::message_type;
use super::stream::{Events, Step};
use crate::input::Input;
use crate::message::{AccountReport, Message, MessageType, Transaction, judge};
use crate::text::Encoding;

/// The most elements of one entry, and of all that is outside of entries.
const MAX_ELEMENTS: usize = 8 << 20;

/// An element with a text somewhere in it. Paths such as `Sts/Cd` lead to the first child of each name.
#[derive(Debug, Default)]
pub struct Element {
    /// Its local name.
    pub name: String,
    /// The line at which it begins.
    pub line: u32,
    /// Its own text, without blanks at the ends.
    pub text: String,
    /// Its attribute `Ccy`.
    pub currency: String,
    children: Vec<Self>,
    is_taken: Cell<bool>,
}

impl Element {
    fn begin(tag: &BytesStart<'_>, line: u32) -> Self {
        let currency = tag.attributes().flatten().find(|one| one.key.local_name().as_ref() == "Ccy");
        let currency =
            currency.and_then(|one| Some(one.normalized_value(XmlVersion::Explicit1_0).ok()?.trim().into()));
        let name = tag.local_name().into_inner().to_owned();
        Self { name, line, currency: currency.unwrap_or_default(), ..Self::default() }
    }

    /// The children of this name.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The element at a path. It stays unread.
    #[must_use]
    pub fn find(&self, path: &str) -> Option<&Self> {
        path.split('/').try_fold(self, |parent, name| parent.children.iter().find(|child| child.name == name))
    }

    /// The element at a path. It now counts as read, with all that is in it.
    pub fn take(&self, path: &str) -> Option<&Self> {
        self.find(path).inspect(|found| found.mark())
    }

    /// Lets it count as read.
    pub fn mark(&self) {
        self.is_taken.set(true);
    }

    /// Its text, or the first one in it.
    #[must_use]
    pub fn value(&self) -> &str {
        let inner =
            || self.children.iter().map(Self::value).find(|text| !text.is_empty()).unwrap_or_default();
        if self.text.is_empty() { inner() } else { &self.text }
    }

    /// Hands over the outermost elements in it of which nothing is read, each with the name of its parent.
    pub fn for_each_unread(&self, take: &mut impl FnMut(&str, &Self)) {
        for child in self.children.iter().filter(|child| !child.is_taken.get() && !child.value().is_empty()) {
            // These only wrap what an entry says, so their own names would tell nothing.
            let is_wrapper = matches!(&*child.name, "NtryDtls" | "TxDtls" | "Refs");
            if child.is_begun() || is_wrapper && child.text.is_empty() {
                child.for_each_unread(take);
            } else {
                take(&self.name, child);
            }
        }
    }

    fn is_begun(&self) -> bool {
        self.is_taken.get() || self.children.iter().any(Self::is_begun)
    }
}

/// A `Stmt` or `Ntfctn`.
#[derive(Debug)]
pub struct Report<'a> {
    /// Its message, whose transactions are not kept.
    pub message: &'a Message,
    /// Its values.
    pub values: &'a AccountReport,
    /// The message's `GrpHdr`.
    pub header: &'a Element,
    /// Its element, without the entries.
    pub element: &'a Element,
    /// The number of its entries.
    pub entry_count: usize,
    content: u64,
}

/// An XML file, and all that it holds beside its entries. [`super::read_statements`] makes it.
#[derive(Debug)]
pub struct Statements {
    pub(super) input: Input,
    pub(super) encoding: Option<Encoding>,
    pub(super) outline: Outline,
}

impl Statements {
    /// Its messages of all types: at least one.
    pub fn messages_mut(&mut self) -> &mut [Message] {
        &mut self.outline.messages
    }

    /// The reports of its messages, in their order.
    pub fn reports(&self) -> impl Iterator<Item = Report<'_>> {
        let Outline { messages, headers, parts, .. } = &self.outline;
        reports_of(messages).zip(parts).map(|((message, values), part)| Report {
            message,
            values,
            header: &headers[part.header],
            element: &part.element,
            entry_count: part.entry_count,
            content: part.content,
        })
    }

    /// The name and the line of each message of another type, and of supplementary data beside the reports.
    #[must_use]
    pub fn others(&self) -> &[(String, u32)] {
        &self.outline.others
    }

    /// Begins to read the file again.
    ///
    /// # Errors
    /// It cannot be read, or has changed.
    pub fn entries(&self) -> Result<Entries<'_>, FileError> {
        Ok(Entries(Walk::new(&self.input, self.encoding)?))
    }
}

/// The entries of a file. Their reports have to be asked for in their order.
pub struct Entries<'a>(Walk<'a>);

impl Entries<'_> {
    /// Hands over each `Ntry` of a report with its transactions: itself, or its details if it has several with their own amounts.
    ///
    /// # Errors
    /// Those of `take`; an entry has too many elements; the file cannot be read, or has changed.
    pub fn each<E: From<FileError>>(
        &mut self,
        report: &Report<'_>,
        mut take: impl FnMut(&Element, &[Transaction<'_>]) -> Result<(), E>,
    ) -> Result<(), E> {
        for _ in 0..report.entry_count {
            let entry = self.0.entry_behind(report.content).map_err(FileError::from)?;
            let rows = self.0.events.collector().rows().enumerate();
            take(
                &entry,
                &Vec::from_iter(rows.map(|(at, row)| judge::transaction(report.message, at, &row))),
            )?;
        }
        Ok(())
    }
}

fn reports_of(messages: &[Message]) -> impl Iterator<Item = (&Message, &AccountReport)> {
    messages.iter().flat_map(|message| message.reports.iter().map(move |values| (message, values)))
}

/// The elements of a report.
#[derive(Debug)]
struct Part {
    element: Element,
    /// The index of its header.
    header: usize,
    entry_count: usize,
    /// The position behind its opening tag.
    content: u64,
}

/// What the first pass finds.
#[derive(Debug)]
pub(super) struct Outline {
    messages: Vec<Message>,
    headers: Vec<Element>,
    /// One for each report of the messages.
    parts: Vec<Part>,
    others: Vec<(String, u32)>,
}

impl Outline {
    pub(super) fn read(input: &Input, encoding: Option<Encoding>) -> Result<Self, FileError> {
        let mut walk = Walk::new(input, encoding)?;
        let (mut headers, mut found, mut others) = (vec![Element::default()], Vec::new(), Vec::new());
        let mut open = Vec::<Element>::new();
        loop {
            let mut expected_entries = walk.events.entries;
            let (element, has_content) = match walk.events.next()? {
                Step::Open(tag, line, has_content) => (Element::begin(&tag, line), has_content),
                Step::Close => {
                    open.pop();
                    continue;
                }
                Step::Text(_) => continue,
                Step::End => break,
            };
            let (parent, line) = open.last().map_or(("", 1), |parent| (&*parent.name, parent.line));
            let (is_report, content) = (walk.events.collector().has_opened_report(), walk.events.position());
            let (mut entry_count, own_line) = (0, element.line);
            let mut whole = |element| walk.complete(element, has_content, Some(&mut entry_count));
            match (message_type(parent).filter(|kind| kind.is_camt()), &*element.name) {
                (Some(MessageType::Camt053), "Stmt") | (Some(MessageType::Camt054), "Ntfctn") => {
                    let element = whole(element)?;
                    expected_entries += entry_count;
                    found
                        .push((is_report, Part { element, header: headers.len() - 1, entry_count, content }));
                }
                (Some(_), "GrpHdr") => headers.push(whole(element)?),
                (Some(_), "SplmtryData") => others.push(whole(element).map(|data| (data.name, data.line))?),
                (_, name) => {
                    others.extend(matches!(name, "GrpHdr" | "Assgnmt").then(|| (parent.to_owned(), line)));
                    open.extend(has_content.then_some(element));
                }
            }
            let is_named = |outer: &Element| others.last() == Some(&(outer.name.clone(), outer.line));
            if walk.events.entries != expected_entries && !open.iter().any(is_named) {
                others.push(("Ntry".to_owned(), own_line));
            }
        }
        let messages = walk.events.into_collector().finish().into_messages()?;
        let (mut lines, mut parts) = (reports_of(&messages).map(|(_, it)| it.line).peekable(), Vec::new());
        for (is_report, part) in found {
            match lines.next_if(|line| is_report && *line == part.element.line) {
                Some(_) => parts.push(part),
                None => others.push((part.element.name, part.element.line)),
            }
        }
        if let line @ Some(_) = lines.next() {
            return Err(FileError {
                line,
                cause: Cause::Malformed("a statement is out of its place".into()),
            });
        }
        drop(lines);
        Ok(Self { messages, headers, parts, others })
    }
}

/// Makes elements of events.
struct Walk<'a> {
    events: Events<'a>,
    room: usize,
}

impl<'a> Walk<'a> {
    fn new(input: &'a Input, encoding: Option<Encoding>) -> Result<Self, Cause> {
        Ok(Self { events: Events::new(input, encoding)?, room: MAX_ELEMENTS })
    }

    /// The next `Ntry` of the report whose content begins at this position.
    fn entry_behind(&mut self, content: u64) -> Result<Element, Cause> {
        loop {
            let is_inside = self.events.position() >= content;
            let (child, has_content) = match self.events.next()? {
                Step::Open(tag, line, has_content) if is_inside => (Element::begin(&tag, line), has_content),
                Step::End => return Err(Cause::Incomplete),
                _ => continue,
            };
            if child.name == "Ntry" {
                self.room = MAX_ELEMENTS;
                return self.complete(child, has_content, None);
            }
            self.skip(has_content)?;
        }
    }

    /// Reads an element that has begun to its end. With `entries`, its `Ntry` elements are only counted there.
    fn complete(
        &mut self,
        mut parent: Element,
        has_content: bool,
        mut entries: Option<&mut usize>,
    ) -> Result<Element, Cause> {
        if !has_content {
            return Ok(parent);
        }
        loop {
            let (child, has_content) = match self.events.next()? {
                Step::Open(tag, line, has_content) => (Element::begin(&tag, line), has_content),
                Step::Text(text) => {
                    parent.text.push_str(&text);
                    continue;
                }
                Step::Close | Step::End => break,
            };
            if let Some(entries) = entries.as_deref_mut().filter(|_| child.name == "Ntry") {
                *entries += 1;
                self.skip(has_content)?;
                continue;
            }
            let child = self.complete(child, has_content, None)?;
            // An empty detail still counts as one.
            if !child.text.is_empty() || !child.children.is_empty() || child.name == "TxDtls" {
                self.room = self.room.checked_sub(1).ok_or(Cause::TooManyParts)?;
                parent.children.push(child);
            }
        }
        parent.text = parent.text.trim().to_owned();
        parent.children.shrink_to_fit();
        Ok(parent)
    }

    /// Passes over the rest of an element that has begun.
    fn skip(&mut self, has_content: bool) -> Result<(), Cause> {
        let depth = self.events.collector().depth();
        while has_content && self.events.collector().depth() >= depth {
            self.events.next()?;
        }
        Ok(())
    }
}
