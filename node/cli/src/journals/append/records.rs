//! Splits the input of `tercet append` into JSON objects: one a line, the items of an array, or indented ones as `jq` writes them.
//!
//! Invariants: memory is bounded by one record; an object is returned only if what follows it on its line is in order, so a misplaced brace
//! never makes an entry of a part of one; nothing is read behind the end of a line before its last record is returned.
//!
//! serde_json's `StreamDeserializer` would take an array as one value, has no limit on a value's size, and reads on into the next line
//! when one is cut short.

use std::io::{self, BufRead};

use tercet_proto::text::quote;
use tercet_proto::text::spelling::plain_form;

/// Maximum length of a record in bytes. An entry with the largest payload and the most postings is far below it.
const MAX_RECORD_BYTES: usize = 1024 * 1024;
/// Some editors write this at the beginning of a UTF-8 file, so files that were joined have it in their middle.
const BYTE_ORDER_MARK: [u8; 3] = [0xef, 0xbb, 0xbf];

/// An object of the input.
#[derive(Debug)]
pub(super) enum Record<T> {
    /// What the caller's parser has made of it.
    Parsed(T),
    /// Its text, which may be no valid JSON.
    Text(String),
}

/// Why there is no next record.
#[derive(Debug)]
pub(super) enum RecordError {
    /// What is wrong at [`Records::line`].
    Invalid(String),
    Read(io::Error),
}

fn invalid<T>(why: impl Into<String>) -> Result<T, RecordError> {
    Err(RecordError::Invalid(why.into()))
}

/// Where the reader is. `[` leads from `Outside` to `ArrayBegun`, an item to `AfterItem`, `,` to `AfterComma`, and `]` back to `Outside`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Outside,
    ArrayBegun,
    AfterItem,
    AfterComma,
}

pub(super) struct Records<R> {
    source: R,
    place: Place,
    /// The line of the next byte, and the one on which the last record began.
    next_line: u64,
    line: u64,
    read_bytes: u64,
}

impl<R: BufRead> Records<R> {
    pub(super) const fn new(source: R) -> Self {
        Self { source, place: Place::Outside, next_line: 1, line: 1, read_bytes: 0 }
    }

    /// The line on which the last record or fault begins, from 1.
    pub(super) const fn line(&self) -> u64 {
        self.line
    }

    pub(super) const fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The next object. None at the end of the input.
    ///
    /// `parse` sees what is buffered, from the opening brace on. If that begins with valid JSON without a line break, it may return the
    /// object with its length, which saves searching for its end and copying it.
    pub(super) fn next_record<T>(
        &mut self,
        parse: impl Fn(&[u8]) -> Option<(T, usize)>,
    ) -> Result<Option<Record<T>>, RecordError> {
        loop {
            let next = self.skip(|byte| byte.is_ascii_whitespace())?;
            self.line = self.next_line;
            self.place = match (self.place, next) {
                (Place::Outside, None) => return Ok(None),
                (_, None) => return invalid("the array does not end: the file may be cut short"),
                (Place::Outside | Place::ArrayBegun | Place::AfterComma, Some(b'{')) => {
                    return self.object(parse).map(Some);
                }
                (Place::Outside, Some(b'[')) => Place::ArrayBegun,
                (Place::ArrayBegun | Place::AfterItem, Some(b']')) => Place::Outside,
                (Place::AfterItem, Some(b',')) => Place::AfterComma,
                (Place::AfterComma, Some(b']')) => {
                    return invalid("not valid JSON: a comma before the end of the array");
                }
                (_, Some(_)) => {
                    self.skip_what_does_not_show()?;
                    continue;
                }
            };
            self.take_through(|_| true)?;
        }
    }

    /// Passes over unwanted bytes, and returns the first other one without taking it.
    fn skip(&mut self, is_unwanted: impl Fn(u8) -> bool) -> Result<Option<u8>, RecordError> {
        loop {
            match self.source.fill_buf().map_err(RecordError::Read)?.first().copied() {
                Some(byte) if is_unwanted(byte) => self.consume(1, u64::from(byte == b'\n')),
                other => return Ok(other),
            }
        }
    }

    fn consume(&mut self, bytes: usize, lines: u64) {
        self.source.consume(bytes);
        self.read_bytes += bytes as u64;
        self.next_line += lines;
    }

    /// Takes the bytes up to and with the last one, or to the end of the input.
    fn take_through(&mut self, mut is_last: impl FnMut(u8) -> bool) -> Result<Vec<u8>, RecordError> {
        let mut taken = Vec::new();
        loop {
            let ready = self.source.fill_buf().map_err(RecordError::Read)?;
            let last = ready.iter().position(|byte| is_last(*byte));
            let part = &ready[..last.map_or(ready.len(), |last| last + 1)];
            taken.extend_from_slice(part);
            let (bytes, lines) = (part.len(), part.iter().map(|byte| u64::from(*byte == b'\n')).sum());
            self.consume(bytes, lines);
            if taken.len() > MAX_RECORD_BYTES {
                return invalid(format!("the line is longer than {MAX_RECORD_BYTES} bytes"));
            }
            if last.is_some() || bytes == 0 {
                return Ok(taken);
            }
        }
    }

    fn object<T>(&mut self, parse: impl Fn(&[u8]) -> Option<(T, usize)>) -> Result<Record<T>, RecordError> {
        let ready = self.source.fill_buf().map_err(RecordError::Read)?;
        if let Some((parsed, bytes)) = parse(&ready[..ready.len().min(MAX_RECORD_BYTES)]) {
            self.consume(bytes, 0);
            self.check_what_follows()?;
            return Ok(Record::Parsed(parsed));
        }
        let mut nesting = Nesting { may_span_lines: self.place != Place::Outside, ..Nesting::default() };
        let text = utf8(self.take_through(|byte| nesting.ends_with(byte))?)?;
        if nesting.depth > 0 {
            // The parser says what is wrong with it.
            return Ok(Record::Text(text.trim_end().to_owned()));
        }
        self.check_what_follows()?;
        Ok(Record::Text(text))
    }

    /// Looks behind an object that has ended.
    fn check_what_follows(&mut self) -> Result<(), RecordError> {
        if self.place != Place::Outside {
            self.place = Place::AfterItem;
            return match self.skip(|byte| byte.is_ascii_whitespace())? {
                Some(b',' | b']') => Ok(()),
                None => invalid("the array does not end: the file may be cut short"),
                Some(_) => {
                    invalid("not valid JSON: neither a comma nor the end of the array follows this entry")
                }
            };
        }
        // Files that were joined may lack the line break between them.
        match self.skip(|byte| matches!(byte, b' ' | b'\t'))? {
            None | Some(b'\n' | b'\r' | b'{') => Ok(()),
            Some(_) => self.skip_what_does_not_show(),
        }
    }

    /// Passes over a byte order mark, or over special blanks up to the next entry or line. Anything else is a fault.
    fn skip_what_does_not_show(&mut self) -> Result<(), RecordError> {
        let mut bytes = Vec::new();
        while bytes != BYTE_ORDER_MARK && bytes.len() <= MAX_RECORD_BYTES {
            let next = self.skip(|_| false)?;
            let Some(byte) = next.filter(|byte| bytes.is_empty() || !matches!(byte, b'\n' | b'{')) else {
                break;
            };
            bytes.push(byte);
            self.consume(1, 0);
        }
        if bytes.len() > MAX_RECORD_BYTES {
            return invalid(format!("the line is longer than {MAX_RECORD_BYTES} bytes"));
        }
        let text = utf8(bytes)?;
        if plain_form(&text).is_empty() {
            return Ok(());
        }
        invalid(format!(
            "{} is no entry: each line must be one entry in JSON, or the file a JSON array of entries (see `tercet append --help`)",
            quote(text.trim_end())
        ))
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, RecordError> {
    if bytes.starts_with(&[0xff, 0xfe])
        || bytes.starts_with(&[0xfe, 0xff])
        || bytes.get(..2).is_some_and(|first| first.contains(&0))
    {
        return invalid("is UTF-16 or no text: save the file as UTF-8");
    }
    String::from_utf8(bytes).or_else(|_| invalid("is not UTF-8: save the file as UTF-8"))
}

/// Finds the end of an object.
#[derive(Default)]
struct Nesting {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// Whether anything but the opening brace has come.
    has_content: bool,
    /// In an array, or if the brace is alone on its line. Otherwise a line that is cut short would swallow the following ones.
    may_span_lines: bool,
}

impl Nesting {
    fn ends_with(&mut self, byte: u8) -> bool {
        let is_escaped = std::mem::take(&mut self.is_escaped);
        self.has_content |= self.depth > 0 && !byte.is_ascii_whitespace();
        match (byte, self.in_string) {
            (b'\n', _) => {
                self.may_span_lines |= !self.has_content;
                return self.in_string || !self.may_span_lines;
            }
            (b'\\', true) => self.is_escaped = !is_escaped,
            (b'"', _) if !is_escaped => self.in_string = !self.in_string,
            (b'{', false) => self.depth += 1,
            (b'}', false) => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        self.depth == 0
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use tercet_proto::{json, v1};

    use super::*;

    /// Each record or fault as `line:text`. The buffer is small, so that everything is split somewhere.
    fn split(input: &[u8]) -> Vec<String> {
        let mut records = Records::new(io::BufReader::with_capacity(2, input));
        let mut found = Vec::new();
        loop {
            match records.next_record(|_| None::<((), usize)>) {
                Ok(Some(Record::Text(text))) => found.push(format!("{}:{text}", records.line())),
                Ok(_) => return found,
                Err(error) => return [found, vec![format!("{}:{error:?}", records.line())]].concat(),
            }
        }
    }

    #[test]
    fn lines_arrays_and_joined_files_are_split() {
        for (input, expected) in [
            ("{\"a\":1}\r\n\n\u{a0}\n{\"b\":{}}", &["1:{\"a\":1}", "4:{\"b\":{}}"][..]),
            ("\u{feff}{}\n\u{feff}{}\u{feff}{}{}\n\u{1a}", &["1:{}", "2:{}", "2:{}", "2:{}"]),
            ("\u{feff}[\n {\"a\":\n1},\n {}\n]\n[][{}]", &["2:{\"a\":\n1}", "4:{}", "6:{}"]),
            ("{\r\n\"a\":1\n}\n{}", &["1:{\r\n\"a\":1\n}", "4:{}"]),
            (r#"[{"a":"}\"\\"},{}]"#, &[r#"1:{"a":"}\"\\"}"#, "1:{}"]),
            ("{\"a\":\n{}", &["1:{\"a\":", "2:{}"]),
        ] {
            assert_eq!(split(input.as_bytes()), expected, "{input:?}");
        }
    }

    /// Each entry or fault, with its line and the bytes read so far; and how many entries were parsed in the buffer.
    fn entries(input: &[u8], buffer_bytes: usize) -> (Vec<String>, usize) {
        let mut records = Records::new(io::BufReader::with_capacity(buffer_bytes, input));
        let (mut found, mut parsed) = (Vec::new(), 0);
        loop {
            let entry = match records.next_record(json::leading_entry) {
                Ok(Some(Record::Parsed(entry))) => {
                    parsed += 1;
                    Ok(entry)
                }
                Ok(Some(Record::Text(text))) => json::from_json::<v1::Entry>(&text, json::ENTRY),
                end => {
                    found.push(format!("{}:{end:?}", records.line()));
                    return (found, parsed);
                }
            };
            found.push(format!("{}:{}:{entry:?}", records.line(), records.read_bytes()));
        }
    }

    /// A buffer of one byte never holds an object, so everything takes the way over its text.
    #[test]
    fn parsing_in_the_buffer_changes_no_entry_line_or_fault() {
        let objects = [
            "{}",
            r#"{"key":"}\"\\","kind":"note"}"#,
            r#"{ "key": "工商", "postings": [{"amount": 7}, {}], "payload": "AP9h" }"#,
            "{\n\"key\":\"a\"\n}",
            "{\"key\":\n\"a\"}",
            r#"{"key":"a","key":"b"}"#,
        ];
        let odd = ["", " ", "\r\n\n", "\r", "\u{feff}", "\u{a0}", ",", "[", "]", "}", "{", "x", "\0"];
        let mut random = StdRng::seed_from_u64(1);
        let mut parsed = 0;
        for _ in 0..500 {
            let [begin, between, end] = if random.random() { ["", "\n", ""] } else { ["[", ",\n", "{}]"] };
            let mut input = begin.to_owned();
            for _ in 0..4 {
                input.push_str(objects.choose(&mut random).expect("an object"));
                let is_odd = random.random_bool(0.3);
                input.push_str(if is_odd { odd[random.random_range(0..odd.len())] } else { between });
            }
            input.push_str(end);
            let (expected, none) = entries(input.as_bytes(), 1);
            let (found, some) = entries(input.as_bytes(), random.random_range(2..300));
            assert_eq!((found, none), (expected, 0), "{input:?}");
            parsed += some;
        }
        assert!(parsed > 300, "{parsed}");
    }

    #[test]
    fn anything_else_is_named_before_the_entry_beside_it_is_taken() {
        for (input, taken, why) in [
            (&b"key,amount\n"[..], 0, "each line must be one entry in JSON"),
            (b"{\"a\":1},\"b\":2}\n", 0, "is no entry"),
            (b"[{},\n{}", 1, "cut short"),
            (b"[{},", 1, "cut short"),
            (b"[{} {}]", 0, "neither a comma"),
            (b"[{},]", 1, "a comma before"),
            (b"[[{}]]", 0, "is no entry"),
            (b"[1]", 0, "is no entry"),
            (b"\xff\xfe{\0}\0", 0, "UTF-16"),
            (b"{\0}\0", 0, "UTF-16"),
        ] {
            let found = split(input);
            assert!(found.len() == taken + 1 && found[taken].contains(why), "{input:?}: {found:?}");
        }
    }
}
