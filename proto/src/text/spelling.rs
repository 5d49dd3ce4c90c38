//! Spellings that people cannot tell apart: the plain form of a name, and the character that keeps a text from being plain.
//!
//! A name is *plain* if it is in NFC, and has no blank at an end, no blank but U+0020, and no hidden character. Other names are *odd*. Two
//! names look alike if they have the same plain form. Case, width and letters of other scripts that resemble each other make different names.
//!
//! Invariants: the plain form is plain; only the plain form of an odd name allocates.

use std::borrow::Cow;
use std::fmt;

use unicode_normalization::{UnicodeNormalization, is_nfc};

use super::is_hidden;

/// Whether a character shows as empty space. U+2800 is the Braille pattern without dots.
fn is_blank(character: char) -> bool {
    character.is_whitespace() || character == '\u{2800}'
}

/// Whether a character is odd wherever it stands.
fn is_odd(character: char) -> bool {
    character != ' ' && (is_blank(character) || is_hidden(character))
}

/// Whether a name is its own plain form. Every append asks this of every name.
#[inline]
#[must_use]
pub fn is_plain(name: &str) -> bool {
    let bytes = name.as_bytes();
    // No early exit, so that the compiler checks many bytes at once.
    let is_printable_ascii = bytes.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    bytes.first() != Some(&b' ')
        && bytes.last() != Some(&b' ')
        && (is_printable_ascii || has_plain_letters(name))
}

fn has_plain_letters(name: &str) -> bool {
    // No Chinese character of the main block combines or decomposes.
    name.chars().all(|character| matches!(character, ' '..='~' | '\u{4e00}'..='\u{9fff}'))
        || !name.chars().any(is_odd) && is_nfc(name)
}

/// The name without hidden characters and outer blanks, with U+0020 for every other blank, in NFC.
#[must_use]
pub fn plain_form(name: &str) -> Cow<'_, str> {
    if is_plain(name) {
        return Cow::Borrowed(name);
    }
    let shown = name.chars().filter(|character| !is_hidden(*character));
    let spaced: String = shown.map(|character| if is_blank(character) { ' ' } else { character }).collect();
    Cow::Owned(spaced.trim_matches(' ').nfc().collect())
}

/// A character that keeps a text from being plain. It is displayed as `U+00A0 (no-break space)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OddCharacter(char);

impl OddCharacter {
    /// The first one of a name. None: the name is plain.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        if is_plain(name) {
            return None;
        }
        let outer = || (name.starts_with(' ') || name.ends_with(' ')).then_some(' ');
        // Where a letter and its accent are apart, NFC differs at the letter. The accent is the one to name.
        let unnormalised = || {
            let same = name.chars().zip(name.nfc()).take_while(|(one, other)| one == other).count();
            let mut rest = name.chars().skip(same);
            let first = rest.next()?;
            Some(rest.next().filter(|_| is_nfc(first.encode_utf8(&mut [0; 4]))).unwrap_or(first))
        };
        name.chars().find(|character| is_odd(*character)).or_else(outer).or_else(unnormalised).map(Self)
    }

    /// The first blank or hidden character of a line of a file that parsers do not take for a blank, with its column from 1.
    #[must_use]
    pub fn in_line(line: &str) -> Option<(usize, Self)> {
        let is_foreign = |character: char| is_odd(character) && !matches!(character, '\t' | '\r' | '\n');
        (1..)
            .zip(line.chars())
            .find(|(_, character)| is_foreign(*character))
            .map(|(at, found)| (at, Self(found)))
    }

    /// Its code point, as in `U+00A0`.
    #[must_use]
    pub fn code(self) -> String {
        format!("U+{:04X}", u32::from(self.0))
    }
}

impl fmt::Display for OddCharacter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.0 {
            ' ' => "a blank at its beginning or end",
            '\u{a0}' => "no-break space",
            '\u{202f}' => "narrow no-break space",
            '\u{3000}' => "ideographic space",
            '\u{200b}' => "zero-width space",
            '\u{feff}' => "byte order mark",
            hidden if is_hidden(hidden) => "a character that does not show",
            blank if is_blank(blank) => "a special blank",
            _ => "Unicode's NFC writes it in another way",
        };
        write!(f, "{} ({what})", self.code())
    }
}

/// Says where a TOML file has a character that only looks like a blank or like nothing, outside its comments. Text that was copied from a
/// web page or a word processor often has one. None: it has none.
#[must_use]
pub fn odd_character_in_toml(text: &str) -> Option<String> {
    let lines = text.strip_prefix('\u{feff}').unwrap_or(text).lines();
    (1..).zip(lines).find_map(|(number, line)| {
        let (column, found) = OddCharacter::in_line(line.split('#').next().unwrap_or(line))?;
        Some(format!("line {number}, column {column} has {found}: delete it, or type an ordinary blank"))
    })
}

/// The error of a TOML file, and behind it what [`odd_character_in_toml`] finds.
#[must_use]
pub fn explain_toml(text: &str, error: impl fmt::Display) -> String {
    match odd_character_in_toml(text) {
        Some(found) => format!("{}; {found}", error.to_string().trim_end()),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn odd_names_have_a_plain_form_and_a_character_to_blame() {
        for (name, plain, code) in [
            ("BANK A ", "BANK A", "U+0020"),
            ("  BANK A", "BANK A", "U+0020"),
            ("BANK\u{a0}A", "BANK A", "U+00A0"),
            ("BANK A\u{3000}", "BANK A", "U+3000"),
            ("\u{feff}ord-1", "ord-1", "U+FEFF"),
            ("or\u{200d}d-1 \u{200b}", "ord-1", "U+200D"),
            ("Cre\u{301}dit", "Cr\u{e9}dit", "U+0301"),
            ("Cre\u{34f}\u{301}dit", "Cr\u{e9}dit", "U+034F"),
            ("\u{212b}land", "\u{c5}land", "U+212B"),
            ("\u{f90a}行", "\u{91d1}行", "U+F90A"),
            ("\u{1112}\u{1161}\u{11ab}", "한", "U+1161"),
            (" ", "", "U+0020"),
        ] {
            assert_eq!(plain_form(name), plain, "{name:?}");
            assert_eq!(OddCharacter::of(name).map(OddCharacter::code).as_deref(), Some(code), "{name:?}");
        }
        for name in ["", "BANK A", "bank  a", "工商银行 北京", "Cr\u{e9}dit", "ＡＢ", "한국은행", "العربية"]
        {
            assert!(is_plain(name) && OddCharacter::of(name).is_none(), "{name:?}");
        }
    }

    #[test]
    fn a_toml_file_is_searched_outside_its_comments() {
        assert_eq!(odd_character_in_toml("\u{feff}a = 1 # so\u{a0}what\r\n\tb = 'é'\n"), None);
        let found = odd_character_in_toml("a = 1\nb\u{a0}= 2\n").expect("a no-break space");
        assert!(found.starts_with("line 2, column 2 has U+00A0 (no-break space)"), "{found}");
    }

    proptest! {
        #[test]
        fn the_plain_form_is_plain(name in "[ae \u{a0}\u{200b}\u{301}\u{323}\u{344}\u{e9}\u{212b}\u{2000}\u{958}\u{1112}\u{1161}行]{0,6}") {
            let plain = plain_form(&name);
            prop_assert!(is_plain(&plain), "{plain:?}");
            prop_assert_eq!(OddCharacter::of(&name).is_none(), plain == name);
        }
    }
}
