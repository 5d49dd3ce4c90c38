//! Writes as much of a tree as a type of `types.txt` allows, in that type's order.
//!
//! Invariants: what is written is valid, whatever the tree holds; [`Writer::exact`] counts only the texts that are written unchanged.

use std::collections::HashMap;
use std::sync::LazyLock;

use tercet_interbank::is_bic;
use tercet_proto::canonical::BusinessDate;

use super::tree::Element;
use crate::write::xml::{is_allowed, is_uetr};

/// Texts for people, which are cut if they are too long. A cut identifier might be somebody else's, so any other text is left out.
const PROSE: [&str; 4] = ["Nm", "AdrLine", "Ustrd", "AddtlInf"];

#[derive(Debug)]
pub(super) enum Type {
    All(Vec<Field>),
    One(Vec<Field>),
    Codes(Vec<&'static str>),
    Text(usize),
    Form(&'static str),
}

#[derive(Debug)]
pub(super) struct Field {
    name: &'static str,
    is_required: bool,
    most: usize,
    of: Type,
}

/// By the names of the lines.
type Lines = HashMap<&'static str, &'static str>;

static LINES: LazyLock<Lines> = LazyLock::new(|| {
    let lines = include_str!("types.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' ')).collect()
});

impl Type {
    /// No type holds itself, so this ends.
    pub(super) fn named(name: &'static str) -> Self {
        let mut words = LINES.get(name).copied().unwrap_or_default().split(' ');
        match words.next() {
            Some("all") => Self::All(words.filter_map(Field::parse).collect()),
            Some("one") => Self::One(words.filter_map(Field::parse).collect()),
            Some("codes") => Self::Codes(words.collect()),
            _ => name.parse().map_or(Self::Form(name), Self::Text),
        }
    }
}

impl Field {
    fn parse(word: &'static str) -> Option<Self> {
        let (name, of) = word.split_once('=')?;
        let (name, times) = name.split_at(name.find(['?', '*', '+']).unwrap_or(name.len()));
        let most = if matches!(times, "" | "?") { 1 } else { times[1..].parse().unwrap_or(usize::MAX) };
        Some(Self { name, is_required: matches!(times, "" | "+"), most, of: Type::named(of) })
    }
}

fn is_decimal(text: &str, digits: usize, decimals: usize) -> bool {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let (used, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    // Validators refuse many more digits than count, even zeros.
    is_number
        && !whole.is_empty()
        && text.len() <= 24
        && fraction.len() <= decimals
        && used.len() + fraction.len() <= digits
}

/// Two digits for each limit, with colons between them.
fn is_clock(text: &str, limits: &[u8]) -> bool {
    let is_below = |(part, limit): (&str, &u8)| {
        is_made_of(part, 2..=2, u8::is_ascii_digit) && part.parse().is_ok_and(|it: u8| it < *limit)
    };
    text.len() == 3 * limits.len() - 1 && text.split(':').zip(limits).all(is_below)
}

fn is_zone(text: &str) -> bool {
    matches!(text, "" | "Z")
        || text.strip_prefix(['+', '-']).is_some_and(|it| it == "14:00" || is_clock(it, &[14, 60]))
}

fn is_time(text: &str) -> bool {
    let Some((clock, rest)) = text.split_at_checked(8) else { return false };
    let fraction = rest.strip_prefix('.').filter(|it| it.starts_with(|first: char| first.is_ascii_digit()));
    is_clock(clock, &[24, 60, 60])
        && is_zone(fraction.map_or(rest, |it| it.trim_start_matches(|it: char| it.is_ascii_digit())))
}

fn is_made_of(text: &str, length: std::ops::RangeInclusive<usize>, is_fit: impl Fn(&u8) -> bool) -> bool {
    length.contains(&text.len()) && text.as_bytes().iter().all(is_fit)
}

fn has_form(form: &str, element: &Element<'_>) -> bool {
    let text = &*element.text;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let capitals = |text: &str, count| is_made_of(text, count..=count, u8::is_ascii_uppercase);
    let two_digits = |text: &str| is_made_of(text, 2..=2, u8::is_ascii_digit);
    let after_date =
        || text.split_at_checked(10).filter(|(date, _)| BusinessDate::parse(date).is_some()).map(|it| it.1);
    match form {
        "@amount" => is_decimal(text, 18, 5) && capitals(&element.currency, 3),
        "@decimal" => is_decimal(unsigned, 18, 17),
        "@rate" => is_decimal(unsigned, 11, 10),
        "@integer" => is_decimal(unsigned, 18, 0),
        "@boolean" => matches!(text, "true" | "false" | "1" | "0"),
        "@date" => after_date().is_some_and(is_zone),
        "@datetime" => after_date().and_then(|rest| rest.strip_prefix('T')).is_some_and(is_time),
        "@time" => is_time(text),
        "@bic" => is_bic(text),
        "@uetr" => is_uetr(text),
        "@currency" => capitals(text, 3),
        "@country" => capitals(text, 2),
        "@digits2" => two_digits(text),
        "@code4" => is_made_of(text, 4..=4, u8::is_ascii_alphanumeric),
        "@iban" => {
            is_made_of(text, 5..=34, u8::is_ascii_alphanumeric)
                && capitals(&text[..2], 2)
                && two_digits(&text[2..4])
        }
        "@lei" => {
            is_made_of(text, 20..=20, |it| it.is_ascii_uppercase() || it.is_ascii_digit())
                && two_digits(&text[18..])
        }
        "@phone" => {
            text.strip_prefix('+').and_then(|rest| rest.split_once('-')).is_some_and(|(country, number)| {
                is_made_of(country, 1..=3, u8::is_ascii_digit)
                    && is_made_of(number, 1..=30, |it| it.is_ascii_digit() || b"()+-".contains(it))
            })
        }
        _ => false,
    }
}

/// Appends a text. A character that XML forbids becomes U+FFFD.
fn escape(out: &mut String, text: &str) {
    // U+FFFE and U+FFFF begin with 0xef.
    if text.bytes().all(|byte| byte >= b' ' && !matches!(byte, b'&' | b'<' | b'>' | 0xef)) {
        return out.push_str(text);
    }
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\r' => out.push_str("&#13;"),
            _ if is_allowed(character) => out.push(character),
            _ => out.push(char::REPLACEMENT_CHARACTER),
        }
    }
}

/// Appends elements to a text.
pub(super) struct Writer<'w, 'a> {
    out: &'w mut String,
    /// Gives a required element that the tree lacks, by its name.
    stand_in: &'w dyn Fn(&str) -> Option<Element<'a>>,
    /// The texts that are written, and those of them that are as the tree has them.
    texts: usize,
    pub(super) exact: usize,
}

impl<'w, 'a> Writer<'w, 'a> {
    pub(super) fn new(out: &'w mut String, stand_in: &'w dyn Fn(&str) -> Option<Element<'a>>) -> Self {
        Self { out, stand_in, texts: 0, exact: 0 }
    }

    /// Writes an element that is valid and has a text, or else nothing.
    fn element(&mut self, field: &Field, element: &Element<'_>) -> bool {
        let before = (self.out.len(), self.texts, self.exact);
        self.out.extend(["<", field.name]);
        if !element.currency.is_empty() && matches!(field.of, Type::Form("@amount")) {
            self.out.extend([" Ccy=\"", &element.currency, "\""]);
        }
        self.out.push('>');
        let is_written = self.content(field.name, &field.of, element) && self.texts > before.1;
        if is_written {
            self.out.extend(["</", field.name, ">"]);
        } else {
            self.out.truncate(before.0);
            (self.texts, self.exact) = (before.1, before.2);
        }
        is_written
    }

    /// Writes what is within an element. False: it is not valid.
    pub(super) fn content(&mut self, name: &str, of: &Type, element: &Element<'_>) -> bool {
        let mut text = &*element.text;
        let is_valid = match of {
            Type::All(fields) => return fields.iter().all(|field| self.field(field, element)),
            Type::One(fields) => return self.choice(fields, element),
            Type::Codes(codes) => codes.contains(&text),
            Type::Form(form) => has_form(form, element),
            Type::Text(most) if text.len() <= *most => !text.is_empty(),
            Type::Text(most) => {
                text = text.char_indices().nth(*most).map_or(text, |(end, _)| &text[..end]);
                text.len() == element.text.len() || PROSE.contains(&name)
            }
        };
        if is_valid {
            escape(self.out, text);
            self.texts += 1;
            self.exact += usize::from(text.len() == element.text.len());
        }
        is_valid
    }

    fn field(&mut self, field: &Field, parent: &Element<'_>) -> bool {
        let mut count = 0;
        for child in parent.children.iter().filter(|child| child.name == field.name) {
            count += usize::from(count < field.most && self.element(field, child));
        }
        if count > 0 || !field.is_required {
            return true;
        }
        if matches!(&field.of, Type::All(fields) if fields.iter().all(|field| !field.is_required)) {
            self.out.extend(["<", field.name, "/>"]);
            return true;
        }
        let exact = self.exact;
        let is_written = (self.stand_in)(field.name).is_some_and(|element| self.element(field, &element));
        self.exact = exact;
        is_written
    }

    /// Where older versions have no choice yet, the element itself is the party, the bank or the code.
    fn choice(&mut self, fields: &[Field], element: &Element<'_>) -> bool {
        let named = |name: &str| fields.iter().find(|field| field.name == name);
        let mut chosen =
            element.children.iter().filter_map(|child| Some((named(child.name)?, child))).peekable();
        if chosen.peek().is_some() {
            return chosen.any(|(field, child)| self.element(field, child));
        }
        let older = match element.child("FinInstnId") {
            Some(_) => "Agt",
            None if element.children.is_empty() => "Cd",
            None => "Pty",
        };
        named(older).is_some_and(|field| self.element(field, element))
    }
}
