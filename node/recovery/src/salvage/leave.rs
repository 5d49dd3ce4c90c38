//! The decisions to leave entries out, in the form in which the cluster keeps them. Pure.
//!
//! | a decision has | meaning |
//! |---|---|
//! | `j:key`, and no time | A person has named this entry. |
//! | `j:key`, and a time | A pattern, seqs or a file have selected it. |
//! | `j:key*`, `j#12-17` | These entries, if they were recorded in its time. Salvage asks about others that a pattern matches. |
//! | `from message …` | Salvage asks about further entries of this message. |
//! | `except j:key` | The decision is taken back for this entry. |
//! | `unless booked again j:key*` | Those of these entries that are booked again may stay. |
//! | `decided again` | Nothing. It tells the decision from an inherited one with the same entries and reason. |
//!
//! Invariants: a decision follows from the order and the lost entries alone, so it is recorded before it takes effect; release 0.5.0 finds no
//! entry under the forms that it does not know.

use std::collections::HashSet;

use tercet_ledger::identity::Origin;
use tercet_proto::v1::salvage_report::Left;

use super::outcome::{Old, is_imported, name_of};

/// Maximum number of entries that a selection records by name. For more, it records its patterns and the time of those entries.
pub(super) const NAMED_MAX: usize = 200;

const MESSAGE: &str = "from message ";
const EXCEPT: &str = "except ";
const UNLESS: &str = "unless booked again ";
const AGAIN: &str = "decided again";

/// What a decision can name a lost entry by.
#[derive(Debug, Clone, Default)]
pub(super) struct Lost {
    pub(super) name: String,
    pub(super) seq: Option<u64>,
    pub(super) recorded_at_us: i64,
    /// The message that it was imported from.
    pub(super) message: Option<String>,
}

impl From<&Old> for Lost {
    fn from(old: &Old) -> Self {
        let message = old.entry.references.as_ref().filter(|_| is_imported(&old.entry.key)).map(|ids| {
            let origin = Origin::of(&old.entry.key).map(|origin| origin.to_string()).unwrap_or_default();
            format!("{MESSAGE}{} in {}:{origin}", ids.message_id, old.salvaged.journal)
        });
        Self { name: name_of(old), seq: old.salvaged.seq, recorded_at_us: old.recorded_at_us, message }
    }
}

/// A pattern matches exactly, or by its beginning if it ends with `*`.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |beginning| name.starts_with(beginning))
}

/// The journal, and the first and last seq. None: the pattern has another form.
pub(super) fn parse_seqs(pattern: &str) -> Option<(&str, u64, u64)> {
    let (journal, seqs) =
        pattern.split_once('#').filter(|(journal, _)| !journal.contains([':', '/', '.']))?;
    let (first, last) = seqs.split_once('-').unwrap_or((seqs, seqs));
    Some((journal, first.parse().ok()?, last.parse().ok()?))
}

/// Whether a pattern of seqs includes the entry with this name and seq.
pub(super) fn has_seq(pattern: &str, name: &str, seq: Option<u64>) -> bool {
    parse_seqs(pattern).zip(seq).is_some_and(|((journal, first, last), seq)| {
        (first..=last).contains(&seq) && name.split_once(':').is_some_and(|(of, _)| of == journal)
    })
}

/// A decision's entries as a person reads them: each once, and without what only salvage needs.
pub fn shown_entries(left: &Left) -> String {
    let mut seen = HashSet::new();
    let texts = left.entries.iter().map(String::as_str);
    let shown = texts.filter(|text| !text.starts_with(MESSAGE) && *text != AGAIN && seen.insert(*text));
    Vec::from_iter(shown).join(", ")
}

fn is_excepted(left: &Left, name: &str) -> bool {
    left.entries.iter().any(|text| text.strip_prefix(EXCEPT) == Some(name))
}

/// Whether a person has left out this very entry.
pub(super) fn names(left: &Left, name: &str) -> bool {
    left.through_us == 0 && left.entries.iter().any(|text| text == name) && !is_excepted(left, name)
}

/// Whether a decision leaves an entry out. Its patterns stand only for the entries that were known then.
pub(super) fn covers(left: &Left, Lost { name, seq, recorded_at_us, .. }: &Lost) -> bool {
    let was_known = left.through_us == 0 || (left.from_us..=left.through_us).contains(recorded_at_us);
    let has = |text: &String| text == name || was_known && (matches(text, name) || has_seq(text, name, *seq));
    left.entries.iter().any(has) && !is_excepted(left, name)
}

/// Whether a decision leaves an entry out, or might if that had been known then.
pub(super) fn concerns(left: &Left, lost: &Lost) -> bool {
    let has = |text: &String| matches(text, &lost.name) || lost.message.as_ref() == Some(text);
    covers(left, lost) || left.entries.iter().any(has) && !is_excepted(left, &lost.name)
}

/// Whether a decision lets an entry stay that is booked again.
pub(super) fn spares(left: &Left, name: &str) -> bool {
    left.entries.iter().filter_map(|text| text.strip_prefix(UNLESS)).any(|pattern| matches(pattern, name))
}

/// Notes in a decision that this entry may stay, because it is booked again.
pub(super) fn spare(left: &mut Left, lost: &Lost) {
    if concerns(left, lost) && !spares(left, &lost.name) {
        left.entries.push(format!("{UNLESS}{}", lost.name));
    }
}

/// Whether two records are of one decision, whatever was accepted afterwards.
pub(super) fn is_same_decision(one: &Left, other: &Left) -> bool {
    let [one, other] = [one, other].map(|left| {
        let own = left.entries.iter().filter(|text| !text.starts_with(EXCEPT) && !text.starts_with(UNLESS));
        (&left.reason, left.from_us, left.through_us, Vec::from_iter(own))
    });
    one == other
}

/// The decisions that are none of the `others`.
pub(super) fn without(decisions: &[Left], others: &[Left]) -> Vec<Left> {
    decisions
        .iter()
        .filter(|left| !others.iter().any(|other| is_same_decision(left, other)))
        .cloned()
        .collect()
}

/// Makes a new decision differ from the `others`.
pub(super) fn tell_apart(new: &mut Left, others: &[Left]) {
    while others.iter().any(|other| is_same_decision(new, other)) {
        new.entries.push(AGAIN.to_owned());
    }
}

/// The `--leave` and `--accept` of one run.
#[derive(Debug, Clone, Default)]
pub(super) struct Flags {
    /// The names and patterns without a time, and one decision for each selection by seqs or by a file.
    pub(super) leave: Vec<Left>,
    pub(super) accept: Vec<String>,
}

impl Flags {
    pub(super) fn accepts_by_name(&self, name: &str) -> bool {
        self.accept.iter().any(|text| text == name)
    }

    pub(super) fn takes_back(&self, name: &str) -> bool {
        self.accepts_by_name(name) && !self.leave.iter().any(|left| names(left, name))
    }

    /// The `--accept` that lets an entry stay although it is to be left out. Beside the `--leave`, a wider pattern is meant for others.
    pub(super) fn keeping(&self, lost: &Lost) -> Option<&String> {
        let is_narrow = |pattern: &str| {
            let mut covering = self.leave.iter().filter(|left| covers(left, lost));
            covering.all(|left| left.entries.iter().any(|text| matches(text, pattern)))
        };
        let is_meant = |text: &&String| **text == lost.name || matches(text, &lost.name) && is_narrow(text);
        self.accept.iter().find(is_meant)
    }

    /// Whether these flags leave an entry out, and the `earlier` decisions do not say as much.
    pub(super) fn add_to(&self, earlier: &[Left], lost: &Lost) -> bool {
        let name = &lost.name;
        if self.leave.iter().any(|left| names(left, name)) {
            return !earlier.iter().any(|left| names(left, name) && !spares(left, name));
        }
        let holds = |left: &Left| covers(left, lost) && (!spares(left, name) || self.keeping(lost).is_some());
        self.leave.iter().any(|left| covers(left, lost))
            && !self.takes_back(name)
            && !earlier.iter().any(holds)
    }

    /// The decisions that leave these entries out.
    pub(super) fn decisions(&self, entries: &[Lost], reason: &str) -> Vec<Left> {
        let (named, selected): (Vec<&Lost>, Vec<&Lost>) =
            entries.iter().partition(|lost| self.leave.iter().any(|left| names(left, &lost.name)));
        let names_of = |all: &[&Lost]| Vec::from_iter(all.iter().map(|lost| lost.name.clone()));
        let decision =
            |entries, from_us, through_us| Left { entries, reason: reason.to_owned(), from_us, through_us };
        let used = || self.leave.iter().filter(|left| selected.iter().any(|lost| covers(left, lost)));
        let texts = || used().flat_map(|left| &left.entries);
        let is_used = |text: &&String| selected.iter().any(|lost| matches(text, &lost.name));
        let patterns = texts().filter(|text| text.ends_with('*')).filter(is_used).cloned();
        let times = || selected.iter().map(|lost| lost.recorded_at_us);
        let last = times().max().unwrap_or_default().max(1);
        let mut decisions = vec![decision(names_of(&named), 0, 0)];
        if selected.len() > NAMED_MAX {
            let by_seqs = used().filter(|left| left.through_us > 0);
            decisions.extend(by_seqs.map(|left| Left { reason: reason.to_owned(), ..left.clone() }));
            decisions.push(decision(patterns.collect(), times().min().unwrap_or_default(), last));
        } else {
            let messages = texts().filter(|text| text.starts_with(MESSAGE)).cloned();
            let entries = names_of(&selected).into_iter().chain(patterns).chain(messages).collect();
            // Its time is empty, so its patterns leave out nothing more.
            decisions.push(decision(entries, last.saturating_add(1), last));
        }
        decisions.retain(|left| !left.entries.is_empty());
        decisions
    }

    /// Notes in a decision that an entry was accepted. `is_in_old_log`: a name that it forgets would come back from there.
    pub(super) fn amend(&self, left: &mut Left, accepted: &Lost, is_in_old_log: bool) {
        let name = &accepted.name;
        if self.accepts_by_name(name) {
            left.entries.retain(|text| is_in_old_log || text != name);
            left.entries.extend(concerns(left, accepted).then(|| format!("{EXCEPT}{name}")));
        } else if concerns(left, accepted) && !spares(left, name) {
            left.entries.extend(self.keeping(accepted).map(|pattern| format!("{UNLESS}{pattern}")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(number: u64) -> Lost {
        let (name, recorded_at_us) = (format!("j:w{number}"), number.cast_signed() * 10);
        Lost { name, seq: Some(number), recorded_at_us, message: Some(format!("{MESSAGE}M")) }
    }

    #[test]
    fn a_person_sees_each_entry_of_a_decision_once_and_no_markers() {
        let entries = ["j:a", "j:a", "j:b*", "from message  in j:iso:r.", "decided again", "except j:b1"];
        let left = Left { entries: entries.map(String::from).into(), ..Default::default() };
        assert_eq!(shown_entries(&left), "j:a, j:b*, except j:b1");
    }

    fn flags(leave: &[&str], accept: &[&str]) -> Flags {
        let texts = |all: &[&str]| Vec::from_iter(all.iter().map(|text| (*text).to_owned()));
        let through_us = if leave.iter().any(|text| text.contains('#')) { 9_999 } else { 0 };
        let leave = vec![Left { entries: texts(leave), through_us, ..Default::default() }];
        Flags { leave, accept: texts(accept) }
    }

    /// What a run without flags makes of an entry.
    fn meaning(decisions: &[Left], lost: &Lost) -> &'static str {
        let any = |rule: &dyn Fn(&Left) -> bool| decisions.iter().any(rule);
        match any(&|left| concerns(left, lost)) {
            false => "free",
            true if !any(&|left| concerns(left, lost) && !spares(left, &lost.name)) => "spared",
            true if any(&|left| names(left, &lost.name)) => "named",
            true if any(&|left| covers(left, lost)) => "left",
            true => "asked",
        }
    }

    #[test]
    fn seqs_are_of_one_journal_and_no_key_is_taken_for_them() {
        for (pattern, seq, expected) in [
            ("j#7", Some(7), true),
            ("j#5-7", Some(5), true),
            ("j#5-7", Some(8), false),
            ("j#5-7", None, false),
            ("k#5-7", Some(6), false),
            ("j:#7", Some(7), false),
            ("j#7-", Some(7), false),
        ] {
            assert_eq!(has_seq(pattern, "j:#7", seq), expected, "{pattern} {seq:?}");
        }
    }

    #[test]
    fn a_recorded_decision_means_the_same_without_its_flags_until_it_is_accepted() {
        // The first run's --leave, a later run's --accept, and then the meaning for the first entry and for one that is found later.
        for (leave, accept, expected) in [
            (&["j:w1"][..], None, ["named", "free"]),
            (&["j:w*"], None, ["left", "asked"]),
            (&["j#1-300"], None, ["left", "free"]),
            (&["j#1-300", "from message M"], None, ["left", "asked"]),
            (&["j:w1"], Some("j:w1"), ["free", "free"]),
            (&["j:w*"], Some("j:w1"), ["free", "asked"]),
            (&["j#1-300"], Some("j:w1"), ["free", "free"]),
            (&["j:w*"], Some("j:w1*"), ["spared", "asked"]),
        ] {
            for (count, is_in_old_log) in [(2, false), (2, true), (300, false)] {
                let first = flags(leave, &[]);
                let entries = Vec::from_iter((1..=count).map(lost).filter(|it| first.add_to(&[], it)));
                let mut decisions = first.decisions(&entries, "wrong");
                assert!(!entries.iter().any(|it| first.add_to(&decisions, it)), "a repetition adds nothing");
                for (left, accept) in decisions.iter_mut().zip(accept) {
                    let before = left.clone();
                    flags(&[], &[accept]).amend(left, &lost(1), is_in_old_log);
                    assert!(!is_in_old_log || is_same_decision(&before, left));
                }
                let found = [1, 400].map(|number| meaning(&decisions, &lost(number)));
                assert_eq!(found, expected, "{decisions:?}");
                assert_eq!(first.add_to(&decisions, &lost(1)), accept.is_some(), "it can be left out again");
            }
        }
    }
}
