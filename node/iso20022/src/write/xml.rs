//! Builds the XML of a message, piece by piece.
//!
//! Invariants: whatever a text holds, it is one well-formed text within the schema's length; an amount is exact or refused.
//!
//! Elements are named by paths such as `Sts/Cd`, which stand for one element in the other.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io;

use tercet_base::hex::encode as hex;
use tercet_base::utc;
use tercet_interbank::MAX_AMOUNT;
use tercet_interbank::passes_for_bic;
use tercet_proto::canonical::{BusinessDate, sha256};

use super::{WriteError, decimal};

/// Deeper elements share a line, so that a statement has one line for each entry.
const LINE_DEPTH: usize = 3;

/// A message type in one version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Definition {
    /// For example `pacs.002.001.10`.
    pub name: &'static str,
    /// The element in `Document`, for example `FIToFIPmtStsRpt`.
    pub root: &'static str,
}

/// What every message says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heading<'a> {
    /// `MsgId`: 1 to 35 characters. See [`tercet_interbank::derived_id`].
    pub id: &'a str,
    /// `CreDtTm`, in microseconds since 1970.
    pub created_us: i64,
    /// The sender: the clearing house.
    pub from: &'a str,
    /// The receiver.
    pub to: &'a str,
    /// Whether a head.001 goes before the `Document`, with a `BizMsg` around both.
    pub envelope: bool,
}

/// XML that has not been written out yet.
#[derive(Debug)]
pub struct Xml {
    text: String,
    depth: usize,
    /// A bank that is known to have no BIC, whatever its name looks like.
    member: Option<String>,
}

pub(super) fn is_uetr(text: &str) -> bool {
    let fits = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        14 => byte == b'4',
        19 => matches!(byte, b'8' | b'9' | b'a' | b'b'),
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    text.len() == 36 && text.bytes().enumerate().all(fits)
}

pub(super) const fn is_allowed(character: char) -> bool {
    !matches!(character, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}')
}

/// A name that is cut might be another's, so one that does not fit is replaced by its hash.
fn identifier(name: &str, max_chars: usize) -> Cow<'_, str> {
    if (1..=max_chars).contains(&name.chars().count()) && name.chars().all(is_allowed) {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(hex(&sha256(name.as_bytes())[..16]))
    }
}

/// An account's `Othr/Id`: its name, or beyond 34 characters the first 32 hex digits of the name's SHA-256.
#[must_use]
pub fn account_id(name: &str) -> Cow<'_, str> {
    identifier(name, 34)
}

/// A bank's `BICFI` or `MmbId`: its name, or beyond 35 characters the first 32 hex digits of the name's SHA-256.
#[must_use]
pub fn member_id(name: &str) -> Cow<'_, str> {
    identifier(name, 35)
}

/// Whether [`Xml::amount`] takes this amount. Zeros at the end of the decimals do not count.
#[must_use]
pub fn amount_fits(minor: u128, digits: u32) -> bool {
    let zeros = (1..=digits.min(18)).take_while(|&count| minor.is_multiple_of(10_u128.pow(count))).last();
    minor / 10_u128.pow(zeros.unwrap_or(0)) <= MAX_AMOUNT.unsigned_abs().into()
}

/// Microseconds since 1970 as a time in UTC, to the millisecond: `2026-01-05T09:30:00.000Z`.
///
/// # Errors
/// Outside the years 1 to 9999.
pub fn date_time(us: i64) -> Result<String, WriteError> {
    let at = utc::from_us(us).filter(|at| at.year() >= 1);
    let at = at.ok_or_else(|| WriteError::DateInvalid(format!("{us} microseconds after 1970")))?;
    Ok(format!("{at:.3}Z"))
}

impl Xml {
    /// Begins a message. Its root element is open, and so is `GrpHdr`, in which `MsgId` and `CreDtTm` are written.
    ///
    /// # Errors
    /// If the time is out of range.
    pub fn begin(definition: Definition, heading: &Heading<'_>) -> Result<Self, WriteError> {
        Self::begin_with_member(definition, heading, None)
    }

    /// Like [`Xml::begin`]. The bank `member` is never named as a BIC.
    pub(super) fn begin_with_member(
        definition: Definition,
        heading: &Heading<'_>,
        member: Option<String>,
    ) -> Result<Self, WriteError> {
        const NAMESPACE: &str = "urn:iso:std:iso:20022:tech:xsd:";
        let mut xml = Self { text: r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(), depth: 1, member };
        let id = identifier(heading.id, 35);
        if heading.envelope {
            let _ = write!(xml.text, "\n<BizMsg>\n<AppHdr xmlns=\"{NAMESPACE}head.001.001.02\">");
            xml.agent("Fr/FIId", heading.from).agent("To/FIId", heading.to);
            xml.text("BizMsgIdr", &id, 35).text("MsgDefIdr", definition.name, 35);
            xml.time("CreDt", heading.created_us)?.text.push_str("\n</AppHdr>");
        }
        let _ = write!(xml.text, "\n<Document xmlns=\"{NAMESPACE}{}\">", definition.name);
        xml.open(definition.root)
            .open("GrpHdr")
            .text("MsgId", &id, 35)
            .time("CreDtTm", heading.created_us)?;
        Ok(xml)
    }

    /// Goes on with a message of which `depth` elements are open, `Document` and the root included.
    #[must_use]
    pub fn resume(depth: usize) -> Self {
        Self { text: String::with_capacity(1024), depth, member: None }
    }

    /// Ends a message, once all elements in its root are closed.
    pub fn end(&mut self, definition: Definition, heading: &Heading<'_>) -> &mut Self {
        self.close(definition.root).text.push_str("\n</Document>\n");
        if heading.envelope {
            self.text.push_str("</BizMsg>\n");
        }
        self
    }

    /// Writes out what has been built since the last call.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn write_to(&mut self, out: &mut (impl io::Write + ?Sized)) -> Result<(), WriteError> {
        out.write_all(self.text.as_bytes())?;
        self.text.clear();
        Ok(())
    }

    fn new_line(&mut self) {
        self.text.push('\n');
        self.text.extend(std::iter::repeat_n("  ", self.depth));
    }

    fn start_tags(&mut self, path: &str) {
        if self.depth <= LINE_DEPTH {
            self.new_line();
        }
        for name in path.split('/') {
            self.text.extend(["<", name, ">"]);
        }
    }

    fn end_tags(&mut self, path: &str) -> &mut Self {
        for name in path.rsplit('/') {
            self.text.extend(["</", name, ">"]);
        }
        self
    }

    /// Opens the elements of a path.
    pub fn open(&mut self, path: &str) -> &mut Self {
        self.start_tags(path);
        self.depth += 1;
        self
    }

    /// Closes what [`Xml::open`] has opened with the same path.
    pub fn close(&mut self, path: &str) -> &mut Self {
        self.depth = self.depth.saturating_sub(1);
        if self.depth < LINE_DEPTH {
            self.new_line();
        }
        self.end_tags(path)
    }

    /// A text, cut to `max_chars`. A character that XML forbids becomes U+FFFD. An empty text writes nothing.
    pub fn text(&mut self, path: &str, text: &str, max_chars: usize) -> &mut Self {
        if text.is_empty() {
            return self;
        }
        self.start_tags(path);
        self.escaped(text, max_chars);
        self.end_tags(path)
    }

    fn escaped(&mut self, text: &str, max_chars: usize) {
        let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'&' | b'<' | b'>' | b'"');
        if text.len() <= max_chars && text.bytes().all(is_plain) {
            return self.text.push_str(text);
        }
        for character in text.chars().take(max_chars) {
            match character {
                '&' => self.text.push_str("&amp;"),
                '<' => self.text.push_str("&lt;"),
                '>' => self.text.push_str("&gt;"),
                '"' => self.text.push_str("&quot;"),
                '\t' => self.text.push_str("&#9;"),
                '\n' => self.text.push_str("&#10;"),
                '\r' => self.text.push_str("&#13;"),
                _ if is_allowed(character) => self.text.push(character),
                _ => self.text.push(char::REPLACEMENT_CHARACTER),
            }
        }
    }

    /// A UETR. A text that is not a UUID of version 4 in lower case writes nothing.
    pub fn uetr(&mut self, path: &str, uetr: &str) -> &mut Self {
        if is_uetr(uetr) { self.text(path, uetr, 36) } else { self }
    }

    /// A bank, as the `FinInstnId` in `path`: by `BICFI` if its name is a BIC, and otherwise by its [`member_id`].
    pub fn agent(&mut self, path: &str, name: &str) -> &mut Self {
        let path = format!("{path}/FinInstnId");
        let id = member_id(name);
        let has_bic = passes_for_bic(name) && self.member.as_deref() != Some(name);
        self.open(&path).text(if has_bic { "BICFI" } else { "ClrSysMmbId/MmbId" }, &id, 35);
        if id != name {
            self.text("Nm", name, 140);
        }
        self.close(&path)
    }

    /// An amount in minor units, with its currency as the attribute `Ccy`.
    ///
    /// # Errors
    /// If it does not fit: see [`amount_fits`].
    pub fn amount(
        &mut self,
        path: &str,
        minor: u128,
        currency: &str,
        digits: u32,
    ) -> Result<&mut Self, WriteError> {
        let mut text = decimal(i128::try_from(minor).unwrap_or(i128::MAX), digits);
        if minor > MAX_AMOUNT.unsigned_abs().into() {
            if !amount_fits(minor, digits) {
                return Err(WriteError::AmountTooLong(format!("{text} {currency}")));
            }
            // It fits only without the zeros at the end of its decimals, and some validators count those.
            text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
        }
        self.start_tags(path);
        self.text.pop();
        self.text.push_str(" Ccy=\"");
        self.escaped(currency, 3);
        self.text.extend(["\">", &text]);
        Ok(self.end_tags(path))
    }

    /// A date, `YYYY-MM-DD`.
    ///
    /// # Errors
    /// If it is none.
    pub fn date(&mut self, path: &str, date: &str) -> Result<&mut Self, WriteError> {
        BusinessDate::parse(date).ok_or_else(|| WriteError::DateInvalid(tercet_proto::text::quote(date)))?;
        Ok(self.text(path, date, 10))
    }

    /// A time, from microseconds since 1970.
    ///
    /// # Errors
    /// As [`date_time`].
    pub fn time(&mut self, path: &str, us: i64) -> Result<&mut Self, WriteError> {
        Ok(self.text(path, &date_time(us)?, 35))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn built(build: impl FnOnce(&mut Xml)) -> String {
        let mut xml = Xml::resume(LINE_DEPTH + 1);
        build(&mut xml);
        xml.text
    }

    #[test]
    fn a_text_stays_text_within_its_length() {
        for (text, max, expected) in [
            ("", 35, ""),
            ("<b>&]]>", 35, "<A><B>&lt;b&gt;&amp;]]&gt;</B></A>"),
            ("a\0\u{ffff}\r", 35, "<A><B>a\u{fffd}\u{fffd}&#13;</B></A>"),
            ("工商银行", 2, "<A><B>工商</B></A>"),
            ("abc", 2, "<A><B>ab</B></A>"),
        ] {
            assert_eq!(built(|xml| _ = xml.text("A/B", text, max)), expected);
        }
    }

    #[test]
    fn an_amount_is_exact_or_refused() {
        let written = |minor, digits| {
            let mut xml = Xml::resume(LINE_DEPTH + 1);
            xml.amount("A", minor, "CNY", digits).ok()?;
            Some(xml.text.replace("<A Ccy=\"CNY\">", "").replace("</A>", ""))
        };
        let big = 10_u128.pow(18);
        assert_eq!(written(0, 2).unwrap(), "0.00");
        assert_eq!(written(big - 1, 2).unwrap(), "9999999999999999.99");
        assert_eq!(written(big, 2).unwrap(), "10000000000000000");
        assert_eq!(written(big + 10, 2).unwrap(), "10000000000000000.1");
        for (minor, digits) in [(big + 1, 2), (big, 0), (big * 100, 2), (u128::MAX, 4)] {
            assert_eq!(written(minor, digits), None, "{minor}");
        }
    }

    #[test]
    fn a_bank_is_a_bic_or_a_member_and_a_long_name_is_hashed() {
        for (name, part) in [
            ("AAAACNBJ", "<BICFI>AAAACNBJ</BICFI>"),
            ("AAAACNBJ001", "<BICFI>AAAACNBJ001</BICFI>"),
            ("BANK0001", "<MmbId>BANK0001</MmbId>"),
            ("CITIBANK", "<MmbId>CITIBANK</MmbId>"),
            ("NORTHERN", "<MmbId>NORTHERN</MmbId>"),
            ("BANKAA22", "<BICFI>BANKAA22</BICFI>"),
            ("aaaacnbj", "<MmbId>aaaacnbj</MmbId>"),
            (&"x".repeat(36), &format!("</ClrSysMmbId><Nm>{}</Nm>", "x".repeat(36))),
        ] {
            assert!(built(|xml| _ = xml.agent("Dbtr", name)).contains(part), "{name}");
        }
        assert_eq!(account_id(&"x".repeat(34)), "x".repeat(34));
        assert_eq!(account_id(&"x".repeat(35)).len(), 32);
        assert_ne!(account_id(&"x".repeat(35)), account_id(&"x".repeat(36)));
    }

    #[test]
    fn times_are_utc_or_refused() {
        assert_eq!(date_time(1_767_605_400_123_999).unwrap(), "2026-01-05T09:30:00.123Z");
        assert_eq!(date_time(-1).unwrap(), "1969-12-31T23:59:59.999Z");
        assert!(date_time(i64::MAX).is_err() && date_time(i64::MIN).is_err());
    }
}
