//! Walks through the events of a text, refuses what is not well-formed or past a limit, and hands the rest to the collector.
//!
//! Several documents may follow each other, each with its declaration and its CNAPS2 blocks.

use std::sync::Arc;

use quick_xml::errors::{Error, IllFormedError, SyntaxError};
use quick_xml::escape::EscapeError;
use quick_xml::events::attributes::Attributes;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use tercet_proto::text::quote;

use super::Contents;
use super::collect::Collector;
use super::decode::{at_end_of, behind_blocks};
use super::error::{Cause, FileError, MAX_ATTRIBUTES, MAX_DEPTH, MAX_TEXT_BYTES};

/// The messages of a decoded file.
pub(super) fn scan(text: &Arc<String>) -> Result<Contents, FileError> {
    let body = behind_blocks(text);
    let skipped = text.len() - body.len();
    let mut reader = Reader::from_str(body);
    let position = |reader: &Reader<&[u8]>| {
        usize::try_from(reader.buffer_position()).map_or(text.len(), |at| text.len().min(skipped + at))
    };
    let mut scanner = Scanner::new(Collector::new(text));
    loop {
        let start = position(&reader);
        let step = match reader.read_event() {
            Ok(Event::Eof) if scanner.collector.depth() == 0 => return Ok(scanner.collector.finish()),
            Ok(event) => scanner.step(&event, start, position(&reader)),
            Err(error) => Err(cause_of(&error, text.get(start..).unwrap_or_default())),
        };
        step.map_err(|cause| at_end_of(&text.as_bytes()[..start], cause))?;
    }
}

pub(super) struct Scanner {
    pub(super) collector: Collector,
    /// The length of the text since the last tag. References, comments and CDATA divide a text into several events.
    text_bytes: usize,
}

impl Scanner {
    pub(super) const fn new(collector: Collector) -> Self {
        Self { collector, text_bytes: 0 }
    }

    pub(super) fn step(&mut self, event: &Event<'_>, start: usize, end: usize) -> Result<(), Cause> {
        match event {
            Event::Start(tag) => self.open(tag, start),
            Event::Empty(tag) => self.open(tag, start).and_then(|()| self.close(end)),
            Event::End(_) => self.close(end),
            Event::Text(text) => self.text(text),
            Event::CData(text) => self.text(text),
            Event::GeneralRef(reference) => self.text(resolve(reference)?.encode_utf8(&mut [0; 4])),
            Event::Comment(_) | Event::PI(_) | Event::Decl(_) => Ok(()),
            Event::DocType(_) => Err(Cause::Doctype),
            Event::Eof => Err(Cause::Incomplete),
        }
    }

    fn open(&mut self, tag: &BytesStart<'_>, start: usize) -> Result<(), Cause> {
        let name = tag.name().into_inner();
        if self.collector.depth() == MAX_DEPTH {
            return Err(Cause::TooDeep);
        }
        if name.len() > MAX_TEXT_BYTES {
            return Err(Cause::TextTooLong);
        }
        if !name.starts_with(|first: char| first.is_alphabetic() || first == '_') {
            return Err(Cause::Malformed("a < begins no element; in a text it is written &lt;".to_owned()));
        }
        self.text_bytes = 0;
        if name.len() < tag.len() {
            for (count, attribute) in tag.attributes().enumerate() {
                if count == MAX_ATTRIBUTES {
                    return Err(Cause::TooManyAttributes);
                }
                let attribute = attribute.map_err(|_| {
                    Cause::Malformed(format!(
                        "an attribute of {} is there twice, or has no value in quotes",
                        quote(name)
                    ))
                })?;
                if attribute.value.len() > MAX_TEXT_BYTES {
                    return Err(Cause::TextTooLong);
                }
                let value = attribute
                    .normalized_value(XmlVersion::Explicit1_0)
                    .map_err(|error| cause_of(&error, ""))?;
                if !value.chars().all(is_allowed) {
                    return Err(forbidden_reference());
                }
                self.collector.attribute(attribute.key.into_inner(), &value);
            }
        }
        self.collector.open(name, start);
        Ok(())
    }

    fn close(&mut self, end: usize) -> Result<(), Cause> {
        self.text_bytes = 0;
        self.collector.close(end)
    }

    fn text(&mut self, text: &str) -> Result<(), Cause> {
        self.text_bytes += text.len();
        if self.text_bytes > MAX_TEXT_BYTES {
            return Err(Cause::TextTooLong);
        }
        if self.collector.depth() == 0 && !behind_blocks(text).is_empty() {
            return Err(Cause::Malformed(format!("{} lies outside of all elements", quote(text.trim()))));
        }
        self.collector.text(text);
        Ok(())
    }
}

/// The character of a reference.
pub(super) fn resolve(reference: &BytesRef<'_>) -> Result<char, Cause> {
    match &**reference {
        "lt" => Ok('<'),
        "gt" => Ok('>'),
        "amp" => Ok('&'),
        "apos" => Ok('\''),
        "quot" => Ok('"'),
        name if !reference.is_char_ref() => Err(unknown_entity(name)),
        _ => reference
            .resolve_char_ref()
            .ok()
            .flatten()
            .filter(|one| is_allowed(*one))
            .ok_or_else(forbidden_reference),
    }
}

/// XML's production `Char`.
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

fn forbidden_reference() -> Cause {
    Cause::Malformed("a character reference names no character that XML allows".to_owned())
}

fn unknown_entity(name: &str) -> Cause {
    Cause::UnknownEntity(quote(&format!("&{};", name.chars().take(64).collect::<String>())))
}

/// The cause of an error of the library. `rest` is the text from the event that failed.
pub(super) fn cause_of(error: &Error, rest: &str) -> Cause {
    match error {
        Error::Io(error) => Cause::Io(error.to_string()),
        Error::Syntax(SyntaxError::UnclosedDoctype)
        | Error::IllFormed(IllFormedError::MissingDoctypeName) => Cause::Doctype,
        Error::Syntax(SyntaxError::InvalidBangMarkup) => {
            Cause::Malformed("<! begins neither a comment nor CDATA".to_owned())
        }
        Error::Syntax(
            SyntaxError::UnclosedComment | SyntaxError::UnclosedPI | SyntaxError::UnclosedXmlDecl,
        ) => Cause::Incomplete,
        Error::Syntax(SyntaxError::UnclosedCData) if rest.len() > 2 * MAX_TEXT_BYTES => Cause::TextTooLong,
        Error::Syntax(SyntaxError::UnclosedCData) => Cause::Incomplete,
        Error::Syntax(_) => unclosed_tag(rest),
        Error::IllFormed(IllFormedError::MismatchedEndTag { expected, found }) => {
            Cause::Malformed(format!("the element {} is closed as {}", quote(expected), quote(found)))
        }
        Error::IllFormed(IllFormedError::UnmatchedEndTag(name)) => {
            Cause::Malformed(format!("the element {} is closed, but is not open", quote(name)))
        }
        Error::IllFormed(IllFormedError::UnclosedReference)
        | Error::Escape(EscapeError::UnterminatedEntity(_)) => {
            Cause::Malformed("an ampersand is not written &amp;".to_owned())
        }
        Error::Escape(EscapeError::UnrecognizedEntity(_, name)) => unknown_entity(name),
        Error::Escape(_) => forbidden_reference(),
        other => Cause::Malformed(quote(&other.to_string())),
    }
}

/// A tag that does not end is past a limit, or the file is cut.
fn unclosed_tag(rest: &str) -> Cause {
    let name_end = rest.find(|character: char| character.is_ascii_whitespace()).unwrap_or(rest.len());
    let mut length = name_end;
    for (count, attribute) in Attributes::new(rest, name_end).map_while(Result::ok).enumerate() {
        if count == MAX_ATTRIBUTES {
            return Cause::TooManyAttributes;
        }
        length += attribute.value.len().min(MAX_TEXT_BYTES);
    }
    if name_end.max(rest.len() - length) > 2 * MAX_TEXT_BYTES {
        Cause::TextTooLong
    } else {
        Cause::Incomplete
    }
}
