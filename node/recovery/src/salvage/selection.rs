//! Names lost entries by their seqs, or by the file that has brought them.
//!
//! A selection becomes patterns such as `interbank#12-17`, with the time of those entries, because each history has its own seqs.
//!
//! Invariants: a selection that names nothing is an error, and so are seqs that several histories have, and a file that several journals
//! have; no rejection is selected.

use std::collections::BTreeSet;

use tercet_clearing::import::Contents;
use tercet_proto::v1::salvage_report::Left;

use super::leave::{Lost, NAMED_MAX};
use super::outcome::{Old, is_rejection, name_of};
use super::sources::Replayed;
use super::survey::lost_entries;
use crate::error::Error;

/// Entries that are to be left out.
#[derive(Debug, Clone)]
pub enum Selection {
    /// `JOURNAL#SEQ` or `JOURNAL#FIRST-LAST`.
    Seqs(String),
    /// A file's name, and what it holds.
    File(String, Contents),
    /// The same in one journal.
    FileIn { journal: String, name: String, contents: Contents },
}

/// The journal, and the first and last seq. None: the pattern has another form.
fn parse_seqs(pattern: &str) -> Option<(&str, u64, u64)> {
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

impl Selection {
    /// None: the text names no seqs.
    pub fn seqs(text: &str) -> Option<Self> {
        parse_seqs(text).map(|_| Self::Seqs(text.to_owned()))
    }

    fn has(&self, old: &Old) -> bool {
        match self {
            _ if is_rejection(&old.entry) => false,
            Self::Seqs(pattern) => has_seq(pattern, &name_of(old), old.salvaged.seq),
            Self::File(_, contents) => contents.has(&old.entry),
            Self::FileIn { journal, contents, .. } => {
                *journal == old.salvaged.journal && contents.has(&old.entry)
            }
        }
    }

    /// One decision for each branch that has some of its entries, with the position of its history.
    pub(super) fn resolve<'r>(
        &self,
        branches: impl Iterator<Item = &'r Replayed<'r>>,
    ) -> Result<Vec<(usize, Left)>, Error> {
        let (mut found, mut journals) = (Vec::new(), BTreeSet::new());
        for branch in branches {
            let (mut left, mut messages) =
                (Left { from_us: i64::MAX, ..Default::default() }, BTreeSet::new());
            for old in lost_entries(&branch.groups) {
                let old = old?;
                if self.has(&old) {
                    add(&mut left, &old);
                    messages.extend(Lost::from(&old).message.filter(|_| !matches!(self, Self::Seqs(_))));
                    journals.insert(old.salvaged.journal);
                }
            }
            left.entries.extend(messages.into_iter().take(NAMED_MAX));
            found.extend((!left.entries.is_empty()).then_some((branch.source.owner, left)));
        }
        match (self, found.len()) {
            (Self::Seqs(text) | Self::File(text, _), 0) => Err(Error::UnknownEntry(text.clone())),
            (Self::FileIn { journal, name, .. }, 0) => Err(Error::UnknownEntry(format!("{journal}={name}"))),
            (Self::Seqs(text), 2..) => Err(Error::AmbiguousSeqs(text.clone())),
            (Self::File(name, _), _) if journals.len() > 1 => {
                Err(Error::AmbiguousFile { name: name.clone(), journals: Vec::from_iter(journals) })
            }
            _ => Ok(found),
        }
    }
}

/// Adds an entry to a decision. Consecutive seqs are one pattern.
fn add(left: &mut Left, old: &Old) {
    left.from_us = left.from_us.min(old.recorded_at_us);
    left.through_us = left.through_us.max(old.recorded_at_us);
    let (journal, Some(seq)) = (&old.salvaged.journal, old.salvaged.seq) else {
        return left.entries.push(name_of(old));
    };
    let run = left.entries.last().and_then(|pattern| parse_seqs(pattern));
    let first = run.filter(|(of, _, last)| of == journal && last + 1 == seq).map(|(_, first, _)| first);
    if first.is_some() {
        left.entries.pop();
    }
    left.entries.push(format!("{journal}#{}-{seq}", first.unwrap_or(seq)));
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
