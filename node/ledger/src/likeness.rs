//! How far a name is from one that may have been meant. Pure.

use tercet_proto::text::spelling::plain_form;

/// A name without the differences that people overlook: case, width, outer blanks, the kind of separator, and look-alike letters.
pub struct Skeleton(Vec<char>);

fn fold(character: char) -> char {
    let narrow = match character {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(character) - 0xfee0).unwrap_or(character),
        _ => character,
    };
    // The escapes are typographic dashes, and Cyrillic and Greek letters.
    match narrow {
        ' ' | '_' | '.' | '\u{2010}'..='\u{2015}' => '-',
        '1' | 'i' | '\u{456}' => 'l',
        '0' | '\u{43e}' | '\u{3bf}' => 'o',
        '\u{430}' => 'a',
        '\u{441}' => 'c',
        '\u{435}' => 'e',
        '\u{440}' => 'p',
        other => other,
    }
}

/// Whether at most `edits` insertions, deletions, replacements or swaps of neighbours turn `one` into `other`, or into a prefix of it.
fn is_within(one: &[char], other: &[char], edits: usize, is_prefix: bool) -> bool {
    let same = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let one = &one[same..];
    let other = &other[same..];
    if one.is_empty() || other.is_empty() {
        return one.len() <= edits && (is_prefix || other.len() <= edits);
    }
    let skip = |own: usize, others: usize| is_within(&one[own..], &other[others..], edits - 1, is_prefix);
    let is_swap = one.get(1) == other.first() && one.first() == other.get(1);
    edits > 0 && (skip(1, 0) || skip(0, 1) || skip(1, 1) || (is_swap && skip(2, 2)))
}

impl Skeleton {
    pub fn new(name: &str) -> Self {
        Self(plain_form(name).to_lowercase().chars().map(fold).collect())
    }

    /// The number of typing errors between this and `other`, or a prefix of `other`. 0: they look alike. None: they are too different.
    pub fn distance(&self, other: &Self, is_prefix: bool) -> Option<usize> {
        let most: usize = match self.0.len() {
            0 => return None,
            1..=3 => 0,
            4..=8 => 1,
            _ => 2,
        };
        (0..=most).find(|edits| is_within(&self.0, &other.0, *edits, is_prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_names_may_have_more_errors() {
        for (one, other, is_prefix, expected) in [
            (" Pay_l", "pay-1", false, Some(0)),
            ("\u{ff30}\u{430}y", "pay", false, Some(0)),
            ("interbnak", "interbank", false, Some(1)),
            ("intrbanks", "interbank", false, Some(2)),
            ("gatway-", "gateway-17", true, Some(1)),
            ("gatway-", "gateway-17", false, None),
            ("pay", "day", false, None),
            ("", "pay", true, None),
        ] {
            assert_eq!(Skeleton::new(one).distance(&Skeleton::new(other), is_prefix), expected, "{one}");
        }
    }
}
