//! Scans a file without holding it: [`super::scan`]'s checks and [`super::collect`]'s values, event by event.
//!
//! Invariant: it passes the files that the reader of whole files passes. Of several faults it may meet another one first, and it knows
//! no line of a fault, so that reader words a refusal.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use super::collect::Collector;
use super::decode::{behind_blocks, declared_encoding, line_ends, normalize, without_filling};
use super::error::Cause;
use super::scan::{Scanner, cause_of, resolve};
use crate::input::{Input, Pieces};
use crate::text::Encoding;

pub(super) enum Step<'a> {
    /// With its line, and whether a closing tag follows.
    Open(BytesStart<'a>, u32, bool),
    Text(Cow<'a, str>),
    Close,
    End,
}

/// One pass through a file.
pub(super) struct Events<'a> {
    reader: Reader<Text<'a>>,
    buffer: Vec<u8>,
    scanner: Scanner,
    /// How many `Ntry` elements have begun, wherever they are.
    pub(super) entries: usize,
}

impl<'a> Events<'a> {
    /// `given` is the encoding of a file that states none.
    pub(super) fn new(input: &'a Input, given: Option<Encoding>) -> Result<Self, Cause> {
        let encoding = declared_encoding(&input.head()?)?.or(given);
        // The length limits the number of parts.
        let length = io::copy(&mut Text::new(input, encoding), &mut io::sink())?;
        let collector = Collector::of_stream(usize::try_from(length).map_err(|_| Cause::TooLarge)?);
        let mut text = Text::new(input, encoding);
        text.skip_blocks()?;
        Ok(Self {
            reader: Reader::from_reader(text),
            buffer: Vec::new(),
            scanner: Scanner::new(collector),
            entries: 0,
        })
    }

    /// It has got all events so far.
    pub(super) const fn collector(&self) -> &Collector {
        &self.scanner.collector
    }

    pub(super) fn into_collector(self) -> Collector {
        self.scanner.collector
    }

    /// Where the last event ends. It is the same in each pass.
    pub(super) fn position(&self) -> u64 {
        self.reader.buffer_position()
    }

    pub(super) fn next(&mut self) -> Result<Step<'_>, Cause> {
        let line = self.reader.get_ref().line;
        self.buffer.clear();
        let event = self.reader.read_event_into(&mut self.buffer).map_err(|error| cause_of(&error, ""))?;
        if matches!(event, Event::Eof) && self.scanner.collector.depth() == 0 {
            return Ok(Step::End);
        }
        self.scanner.collector.reach(line);
        self.scanner.step(&event, 0, 0)?;
        if let Event::Start(tag) | Event::Empty(tag) = &event {
            self.entries += usize::from(tag.local_name().into_inner() == "Ntry");
        }
        Ok(match event {
            Event::Start(tag) => Step::Open(tag, line, true),
            Event::Empty(tag) => Step::Open(tag, line, false),
            Event::End(_) => Step::Close,
            Event::Text(text) => Step::Text(text.into_inner()),
            Event::CData(text) => Step::Text(text.into_inner()),
            Event::GeneralRef(reference) => Step::Text(resolve(&reference)?.to_string().into()),
            _ => Step::Text("".into()),
        })
    }
}

/// The text that [`super::decode::decode`] makes of a file.
struct Text<'a> {
    pieces: Pieces<'a>,
    /// What is dropped if the file ends with it. So the two bytes of a line end are never divided, either.
    filling: String,
    ready: String,
    /// So many bytes of `ready` are read, and the next is in this line.
    consumed: usize,
    line: u32,
}

impl<'a> Text<'a> {
    fn new(input: &'a Input, encoding: Option<Encoding>) -> Self {
        let pieces = Pieces::new(input, encoding);
        Self { pieces, filling: String::new(), ready: String::new(), consumed: 0, line: 1 }
    }

    /// Adds to what is ready. False: the text has ended.
    fn extend(&mut self) -> io::Result<bool> {
        loop {
            let before = self.filling.len();
            if !self.pieces.append_to(&mut self.filling)? {
                return Ok(false);
            }
            let kept = without_filling(&self.filling.as_bytes()[before..]).len();
            if kept > 0 {
                let rest = self.filling.split_off(before + kept);
                let piece = std::mem::replace(&mut self.filling, rest);
                self.ready += &normalize(piece.into_bytes()).map_err(io::Error::other)?;
                return Ok(true);
            }
        }
    }

    /// Passes over what lies before the first document.
    fn skip_blocks(&mut self) -> io::Result<()> {
        let mut has_more = true;
        while has_more && matches!(behind_blocks(&self.ready).as_bytes(), [] | [b'{', ..]) {
            // Doubling keeps the time linear.
            let searched = self.ready.len();
            while has_more && self.ready.len() <= 2 * searched {
                has_more = self.extend()?;
            }
        }
        self.consume(self.ready.len() - behind_blocks(&self.ready).len());
        Ok(())
    }
}

impl Read for Text<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Text<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.consumed == self.ready.len() {
            self.ready.clear();
            self.consumed = 0;
            self.extend()?;
        }
        Ok(&self.ready.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.line += line_ends(&self.ready.as_bytes()[self.consumed..][..count]);
        self.consumed += count;
    }
}
