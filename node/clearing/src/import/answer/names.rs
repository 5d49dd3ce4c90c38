//! Finds the names that should not be declared as banks. Pure.

use std::collections::{BTreeMap, HashMap};

use tercet_interbank::passes_for_bic;
use tercet_proto::limits::MAX_PARTICIPANT_BYTES;
use tercet_proto::text::shown;
use unicode_normalization::UnicodeNormalization;

/// What programs and people write where they have no bank, as [`letters`].
const PLACEHOLDERS: &str = "NOTPROVIDED NOTAVAIL NOTAVAILABLE NOTAPPLICABLE NOTFOUND UNKNOWN UNDEFINED MISSING NONREF NONE NULL NIL NAN NA \
TBD TBA TBC TODO TRUE FALSE STRING 无 未知 待定";
/// What a placeholder may say is missing.
const SUBJECTS: [&str; 4] = ["BANK", "BIC", "AGENT", "银行"];
/// Cyrillic and Greek capitals and Latin ones that pass for digits, and what they are taken for.
const ALIKE: [&str; 2] = ["АВЕКМНОРСТУХІЈЅΑΒΕΖΗΙΚΜΝΟΡΤΥΧOI", "ABEKMH0PCTYX1JSABEZH1KMN0PTYX01"];

/// Why a name gets no command that declares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt<'a> {
    Placeholder,
    /// It may be the clearing house.
    House,
    /// An account that is no bank's has this name.
    OtherAccount,
    LooksLike(&'a str),
}

/// The letters and digits, as capitals without width and accents.
fn letters(name: &str) -> String {
    name.nfkd().filter(|one| one.is_alphanumeric()).flat_map(char::to_uppercase).collect()
}

/// Whether a name stands where a bank is missing, or could be taken for a flag or for one of Tercet's own accounts.
pub(crate) fn is_placeholder(name: &str) -> bool {
    let letters = letters(name);
    let is_listed = |word: &str| PLACEHOLDERS.split(' ').any(|listed| listed == word);
    name.starts_with(['{', '<', '[', '$', '#', '%', '=', '-'])
        || name.contains([':', '\\'])
        || name.len() > MAX_PARTICIPANT_BYTES
        || shown(name) != name
        || letters.chars().all(|one| one == '0')
        || letters.len() > 2 && letters.chars().all(|one| one == 'X')
        || is_listed(&letters)
        || SUBJECTS.iter().any(|subject| {
            let rest = letters.strip_suffix(subject).or_else(|| letters.strip_prefix(subject));
            // Shorter words are also the initials of banks.
            rest.is_some_and(|rest| rest.len() > 3 && is_listed(rest))
        })
}

/// What names that look alike have in common. A spreadsheet drops the first zeros of a member id, or adds decimals.
fn outline(name: &str) -> String {
    let letters = letters(name.strip_suffix(".0").unwrap_or(name));
    let short = letters.strip_suffix("XXX").filter(|rest| rest.chars().count() == 8).unwrap_or(&letters);
    let is_number = short.bytes().all(|byte| byte.is_ascii_digit());
    let alike =
        |one| ALIKE[0].chars().zip(ALIKE[1].chars()).find(|(from, _)| *from == one).map_or(one, |(_, to)| to);
    short.trim_start_matches(|one| is_number && one == '0').chars().map(alike).collect()
}

/// Whether one slip of the hand makes a name of a BIC: another character, one more or less, or two swapped.
fn is_slip_of(name: &str, bic: &str) -> bool {
    let (name, bic) = (name.as_bytes(), bic.as_bytes());
    let start = name.iter().zip(bic).take_while(|(one, other)| one == other).count();
    let (name, bic) = (&name[start..], &bic[start..]);
    let end = name.iter().rev().zip(bic.iter().rev()).take_while(|(one, other)| one == other).count();
    match (&name[..name.len() - end], &bic[..bic.len() - end]) {
        ([_], [] | [_]) | ([], [_]) => true,
        ([a, b], [c, d]) => (a, b) == (d, c),
        _ => false,
    }
}

/// The doubtful ones of the `new` names. Of new ones that look alike, only a single BIC is above doubt.
pub(crate) fn doubts<'a>(
    new: &[&'a str],
    known: impl Iterator<Item = &'a str>,
) -> BTreeMap<&'a str, Doubt<'a>> {
    let known = Vec::from_iter(known);
    let mut by_outline: HashMap<String, Vec<(&str, bool)>> = HashMap::new();
    let proper = new.iter().filter(|name| !is_placeholder(name));
    for (name, is_known) in known.iter().map(|name| (*name, true)).chain(proper.map(|name| (*name, false))) {
        by_outline.entry(outline(name)).or_default().push((name, is_known));
    }
    let alike = |outline: &str| by_outline.get(outline).into_iter().flatten().copied();
    let mut cut_short = HashMap::new();
    for (outline, names) in by_outline.iter().filter(|(outline, _)| outline.len() == 8) {
        let bic = names.iter().map(|(name, _)| *name).find(|name| passes_for_bic(name));
        if let Some((short, bic)) = outline.get(..7).zip(bic) {
            cut_short.entry(short).and_modify(|first: &mut &str| *first = bic.min(first)).or_insert(bic);
        }
    }
    let doubt = |name: &'a str| {
        if is_placeholder(name) {
            return Some(Doubt::Placeholder);
        }
        let (outline, is_bic) = (outline(name), passes_for_bic(name));
        let rival = alike(&outline)
            .find(|(other, is_known)| *other != name && (*is_known || !is_bic || passes_for_bic(other)));
        // A branch, a terminal's address of twelve characters, or one of those cut short.
        let head = outline.get(..8).filter(|_| (9..=12).contains(&outline.len()));
        let head_office = || alike(head?).find(|(other, _)| passes_for_bic(other));
        let whole = || cut_short.get(outline.as_str()).copied();
        let meant = || {
            known.iter().copied().find(|bic| bic.len() == 8 && is_slip_of(name, bic) && passes_for_bic(bic))
        };
        rival.or_else(head_office).map(|(other, _)| other).or_else(whole).or_else(meant).map(Doubt::LooksLike)
    };
    new.iter().filter_map(|name| Some((*name, doubt(name)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_alike_or_placeholder_is_no_new_bank() {
        let known = ["AAAACNBJ", "021040078", "Crédit Nord", "BOOKCNBJ"];
        let doubted = |new: &[&'static str]| doubts(new, known.into_iter()).into_keys().collect::<Vec<_>>();
        for name in [
            "aaaacnbj",
            "AAAA CN BJ",
            "ＡＡＡＡＣＮＢＪ",
            "АAAACNBJ",
            "aaaacnbjxxx",
            "aaaacnbj001",
            "AAAACNBJAXXX",
            "AAAACNBJX",
            "AAAACNB",
            "AAAACNBK",
            "AAAANCBJ",
            "AAACNBJ",
            "Unknown Bank",
            "BIC missing",
            "未知银行",
            "B00KCNBJ",
            "21040078",
            "21040078.0",
            "CREDIT-NORD",
            "NOTPROVIDED",
            "n/a",
            "0",
            "-",
            "???",
            "XXXXXXXX",
            "{{bic}}",
            "#REF!",
            "未知",
        ] {
            assert_eq!(doubted(&[name]), [name]);
        }
        assert_eq!(
            doubted(&["AAAACNSH001", "XX", "10", "100", "100XXX", "工商银行", "Credit Sud", "TBC Bank"]),
            [""; 0]
        );
        assert_eq!(doubted(&["BBBBCNSH", "bbbbcnsh", "Acme", "ACME"]), ["ACME", "Acme", "bbbbcnsh"]);
    }
}
