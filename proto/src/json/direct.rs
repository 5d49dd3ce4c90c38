//! Reads an ordinary entry in one pass over its bytes, without a tree of values and without descriptors.
//!
//! Invariants: whatever is read here, the generic reader takes too, and makes the same entry of it; nothing is refused here. None means
//! "ask the generic reader", which alone words errors. It also gets what is rare: bodies, `null`, signs, escapes in names and in base64.

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{Engine as _, alphabet};
use bytes::Bytes;

use crate::v1::entry::Kind;
use crate::v1::link::Relation;
use crate::v1::posting::Side;
use crate::v1::{Entry, Link, Posting, References};

/// No value of an enum has a longer name.
const ENUM_NAME_BYTES: usize = 24;
/// Bits behind the last byte are ignored, as the generic reader does.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Reads the entry with which `bytes` begin, and returns it with its length. These bytes are UTF-8 and have no line break.
///
/// None is no refusal: the entry may be incomplete, invalid or just unusual. [`entry_from_json`](super::entry_from_json) tells which.
#[must_use]
pub fn leading_entry(bytes: &[u8]) -> Option<(Entry, usize)> {
    let mut reader = Reader { rest: bytes, may_span_lines: false };
    let entry = reader.entry()?;
    Some((entry, bytes.len() - reader.rest.len()))
}

/// Reads a text that is one entry.
pub(super) fn whole_entry(text: &str) -> Option<Entry> {
    let mut reader = Reader { rest: text.as_bytes(), may_span_lines: true };
    let entry = reader.entry()?;
    reader.peek().is_none().then_some(entry)
}

struct Reader<'a> {
    rest: &'a [u8],
    may_span_lines: bool,
}

impl<'a> Reader<'a> {
    fn entry(&mut self) -> Option<Entry> {
        let mut entry = Entry::default();
        self.object(|reader, name| match name {
            b"key" => set(1, &mut entry.key, reader.string()),
            b"kind" => set(2, &mut entry.kind, reader.enum_value(Kind::from_str_name)),
            b"businessDate" | b"business_date" => set(3, &mut entry.business_date, reader.string()),
            b"postings" => set(4, &mut entry.postings, reader.postings()),
            b"references" => set(5, &mut entry.references, reader.references().map(Some)),
            b"payload" => set(6, &mut entry.payload, reader.bytes()),
            b"link" => set(7, &mut entry.link, reader.link().map(|link| Some(Box::new(link)))),
            b"expiresOn" | b"expires_on" => set(8, &mut entry.expires_on, reader.string()),
            _ => None,
        })?;
        Some(entry)
    }

    fn postings(&mut self) -> Option<Vec<Posting>> {
        let mut postings = Vec::with_capacity(2);
        self.sequence(b'[', b']', |reader| {
            let mut posting = Posting::default();
            reader.object(|reader, name| match name {
                b"account" => set(1, &mut posting.account, reader.string()),
                b"side" => set(2, &mut posting.side, reader.enum_value(Side::from_str_name)),
                b"amount" => set(3, &mut posting.amount, reader.amount()),
                b"currency" => set(4, &mut posting.currency, reader.string()),
                _ => None,
            })?;
            postings.push(posting);
            Some(())
        })?;
        Some(postings)
    }

    fn references(&mut self) -> Option<References> {
        let mut references = References::default();
        self.object(|reader, name| {
            let (number, field) = match name {
                b"messageId" | b"message_id" => (1, &mut references.message_id),
                b"instructionId" | b"instruction_id" => (2, &mut references.instruction_id),
                b"endToEndId" | b"end_to_end_id" => (3, &mut references.end_to_end_id),
                b"transactionId" | b"transaction_id" => (4, &mut references.transaction_id),
                b"clearingSystemReference" | b"clearing_system_reference" => {
                    (5, &mut references.clearing_system_reference)
                }
                b"uetr" => (6, &mut references.uetr),
                _ => return None,
            };
            set(number, field, reader.string())
        })?;
        Some(references)
    }

    fn link(&mut self) -> Option<Link> {
        let mut link = Link::default();
        self.object(|reader, name| match name {
            b"relation" => set(1, &mut link.relation, reader.enum_value(Relation::from_str_name)),
            b"key" => set(2, &mut link.key, reader.string()),
            b"contentHash" | b"content_hash" => set(3, &mut link.content_hash, reader.bytes()),
            _ => None,
        })?;
        Some(link)
    }

    /// An object that has no field twice, under either name. `field` reads the value of a name, and returns the field's number.
    fn object(&mut self, mut field: impl FnMut(&mut Self, &[u8]) -> Option<u32>) -> Option<()> {
        let mut seen = 0_u32;
        self.sequence(b'{', b'}', |reader| {
            let name = reader.unescaped()?;
            reader.take(b':')?;
            let bit = 1_u32 << field(reader, name)?;
            let is_new = seen & bit == 0;
            seen |= bit;
            is_new.then_some(())
        })
    }

    /// Items between brackets, with commas between them.
    fn sequence(&mut self, open: u8, close: u8, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.take(open)?;
        if self.take(close).is_some() {
            return Some(());
        }
        loop {
            item(self)?;
            if self.take(b',').is_none() {
                return self.take(close);
            }
        }
    }

    /// A name in any case, or a number.
    fn enum_value<E: Into<i32>>(&mut self, by_name: impl Fn(&str) -> Option<E>) -> Option<i32> {
        if self.peek()? != b'"' {
            return i32::try_from(self.number()?).ok();
        }
        let name = self.unescaped()?;
        let mut capitals = [0; ENUM_NAME_BYTES];
        let capitals = capitals.get_mut(..name.len())?;
        capitals.copy_from_slice(name);
        capitals.make_ascii_uppercase();
        by_name(str::from_utf8(capitals).ok()?).map(Into::into)
    }

    fn amount(&mut self) -> Option<i64> {
        if self.peek()? == b'"' { whole_number(self.unescaped()?) } else { self.number() }
    }

    /// Digits without quotes. A point or an exponent stays unread, where the caller wants a comma or a bracket.
    fn number(&mut self) -> Option<i64> {
        let (digits, rest) = self.rest.split_at(self.rest.iter().position(|byte| !byte.is_ascii_digit())?);
        self.rest = rest;
        whole_number(digits)
    }

    fn bytes(&mut self) -> Option<Bytes> {
        BASE64.decode(self.unescaped()?).ok().map(Bytes::from)
    }

    fn string(&mut self) -> Option<String> {
        let from = self.rest;
        if let Some(text) = self.unescaped() {
            return str::from_utf8(text).ok().map(str::to_owned);
        }
        self.rest = from;
        if self.peek()? != b'"' {
            return None;
        }
        // Many programs write all but ASCII as escapes. The generic reader's library resolves them.
        let mut strings = serde_json::Deserializer::from_slice(self.rest).into_iter::<String>();
        let text = strings.next()?.ok()?;
        self.rest = self.rest.get(strings.byte_offset()..)?;
        Some(text)
    }

    /// The content of a string that has no escapes.
    #[inline]
    fn unescaped(&mut self) -> Option<&'a [u8]> {
        self.take(b'"')?;
        let (content, rest) = self.rest.split_at(first_special(self.rest)?);
        self.rest = rest.strip_prefix(b"\"")?;
        Some(content)
    }

    /// Takes this byte if it is the next one behind blanks.
    #[inline]
    fn take(&mut self, wanted: u8) -> Option<()> {
        if self.peek()? != wanted {
            return None;
        }
        self.rest = self.rest.get(1..)?;
        Some(())
    }

    /// Passes over blanks, and returns the next byte without taking it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.rest.split_first()? {
                (&byte, _) if byte > b' ' => return Some(byte),
                (b' ' | b'\t', rest) => self.rest = rest,
                (b'\n' | b'\r', rest) if self.may_span_lines => self.rest = rest,
                (&byte, _) => return Some(byte),
            }
        }
    }
}

/// Stores the value of a field, and passes its number on.
fn set<T>(number: u32, field: &mut T, value: Option<T>) -> Option<u32> {
    *field = value?;
    Some(number)
}

/// Only digits, without a leading zero.
fn whole_number(digits: &[u8]) -> Option<i64> {
    if matches!(digits, [] | [b'0', _, ..]) {
        return None;
    }
    digits.iter().try_fold(0_i64, |number, digit| {
        number.checked_mul(10)?.checked_add(i64::from(char::from(*digit).to_digit(10)?))
    })
}

/// The place of the first quote, backslash or control character. Eight bytes are looked at together.
#[inline]
fn first_special(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // Sets the highest bit of each byte below the limit. A borrow may set that of later bytes too, but never that of an earlier one.
    let below = |word: u64, limit: u8| word.wrapping_sub(u64::from(limit) * ONES) & !word & (0x80 * ONES);
    let equal = |word: u64, byte: u8| below(word ^ (u64::from(byte) * ONES), 1);
    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, b' ') | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return Some(at * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    rest.iter().position(|byte| matches!(byte, 0..b' ' | b'"' | b'\\')).map(|at| words.len() * 8 + at)
}

#[cfg(test)]
mod tests;
