//! Names lost entries by their seqs, or by the file that has brought them.
//!
//! A selection becomes patterns such as `interbank#12-17`, with the time of those entries, because each history has its own seqs.
//!
//! Invariants: a selection that names nothing is an error, and so are seqs that several histories have, and a file that several journals
//! have; no rejection is selected.

use std::collections::BTreeSet;

use tercet_clearing::import::Contents;
use tercet_proto::v1::salvage_report::Left;

use super::leave::{Lost, NAMED_MAX, has_seq, parse_seqs};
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
