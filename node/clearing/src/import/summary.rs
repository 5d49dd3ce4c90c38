//! Finds the claims of earlier imports without fetching all those of a date, which take 27 bytes for each imported payment.
//!
//! On a busy date, an import ends with a *summary*: a NOTE that lists those claim notes up to some seq which may still have an open claim.
//! The next import reads the listed notes, and searches for the claim notes after that seq.
//!
//! Invariants: a summary leaves a note out only if each of its keys was seen to be taken; a summary counts only in the history in which it
//! was made.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tercet_proto::canonical::{BusinessDate, Hash};
use tercet_proto::client::ClientError;
use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

use super::books::{Books, concurrently};
use super::claims::{self, Claims};
use crate::holds::booked_as;
use crate::once;
use crate::records::IMPORT_SUMMARY;

/// A date gets its first summary when it has this many claims. A note itself costs as much as `CLAIMS_PER_NOTE` of them.
const MIN_CLAIMS: usize = 25_000;
const CLAIMS_PER_NOTE: usize = 10;
/// A summary is renewed when this many entries follow it.
const RENEWAL_ENTRIES: u64 = 1_000;
/// Maximum number of notes that a summary lists, and that are read one by one.
const MAX_LISTED: usize = 8_000;
const MAX_READ_SINGLY: usize = 64;
/// An import checks this many claims of others for a summary, or as many as it has transactions.
const MIN_CHECKED_CLAIMS: usize = 4_000;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Summary {
    through_seq: u64,
    /// Of that entry. Salvage may append the summary to another history.
    chain_hash: Hash,
    listed: BTreeSet<u64>,
}

fn reference(date: BusinessDate) -> String {
    format!("{IMPORT_SUMMARY}-{date}")
}

impl Summary {
    fn to_note(&self, date: BusinessDate, today: BusinessDate) -> v1::Entry {
        let mut payload = [&self.through_seq.to_le_bytes()[..], &self.chain_hash].concat();
        payload.extend(self.listed.iter().flat_map(|seq| seq.to_le_bytes()));
        claims::note(format!("{}-{}", reference(date), self.through_seq), &reference(date), today, payload)
    }

    fn parse(stored: &v1::StoredEntry) -> Option<Self> {
        let note = booked_as(stored, Kind::Note).filter(|note| note.key.starts_with(IMPORT_SUMMARY))?;
        let (through_seq, rest) = note.payload.split_first_chunk()?;
        let (chain_hash, rest) = rest.split_first_chunk()?;
        let listed = rest.chunks(8).map(|seq| seq.try_into().ok().map(u64::from_le_bytes));
        let (through_seq, listed) =
            (u64::from_le_bytes(*through_seq), listed.collect::<Option<BTreeSet<_>>>()?);
        let is_valid = listed.iter().chain([&through_seq]).all(|seq| (1..stored.seq).contains(seq));
        is_valid.then_some(Self { through_seq, chain_hash: *chain_hash, listed })
    }

    /// The listed notes to read one by one, and the seq from which a search finds all others.
    fn reads(&self) -> (Vec<u64>, u64) {
        let mut listed = self.listed.iter().copied().take_while(|seq| *seq <= self.through_seq);
        (listed.by_ref().take(MAX_READ_SINGLY).collect(), listed.next().unwrap_or(self.through_seq + 1))
    }

    /// The newest one of a date from before the import began.
    async fn find(books: &Books<'_>, date: BusinessDate) -> Result<Option<Self>, ClientError> {
        let found = books.find(&[reference(date)], (Some(date), None), 0).await?;
        let earlier = found.entries.into_iter().filter(|stored| stored.seq <= books.head_seq);
        let Some(newest) = earlier.rev().find_map(|stored| Self::parse(&stored)) else { return Ok(None) };
        let last = once::get(books.client, &books.journal, By::Seq(newest.through_seq)).await?;
        Ok((*last.chain_hash == newest.chain_hash).then_some(newest))
    }
}

/// The claims of one date from before an import began.
pub(super) struct EarlierClaims {
    date: BusinessDate,
    summarised_through: Option<u64>,
    /// By seq. They include each note with an open claim.
    pub(super) notes: Vec<v1::StoredEntry>,
}

impl EarlierClaims {
    pub(super) async fn read(books: &Books<'_>, date: BusinessDate) -> Result<Self, ClientError> {
        let dates = [books.calendar.previous, books.calendar.today];
        let references: Vec<String> = dates.into_iter().flatten().map(claims::reference).collect();
        let summary = Summary::find(books, date).await?;
        let (listed, from_seq) = summary.as_ref().map(Summary::reads).unwrap_or_default();
        let listed = listed.into_iter().map(|seq| once::get(books.client, &books.journal, By::Seq(seq)));
        let mut notes = concurrently(listed.collect()).await?;
        let found = books.find(&references, (Some(date), Some(date)), from_seq).await?;
        let may_be_open = |seq| summary.iter().all(|it| seq > it.through_seq || it.listed.contains(&seq));
        let found = found.entries.into_iter();
        notes.extend(found.filter(|it| (from_seq..=books.head_seq).contains(&it.seq) && may_be_open(it.seq)));
        Ok(Self { date, summarised_through: summary.map(|it| it.through_seq), notes })
    }

    /// Appends a new summary if that is due. `today` is the journal's business date. The import has read the entries `seen`
    /// itself, so `open` includes their open claims, and it has `transactions` of its own.
    pub(super) async fn summarise(
        &self,
        books: &Books<'_>,
        seen: RangeInclusive<u64>,
        open: &Claims,
        transactions: usize,
        today: BusinessDate,
    ) -> Result<(), ClientError> {
        let notes = self.notes.iter().filter_map(|stored| Some((stored.seq, stored.entry.as_ref()?)));
        let notes: Vec<_> =
            notes.map(|(seq, note)| (seq, note, note.payload.len() / claims::CLAIM_BYTES)).collect();
        let own = if self.date == today { transactions } else { 0 };
        let is_due = match self.summarised_through {
            Some(seq) => seen.end() - seq >= RENEWAL_ENTRIES,
            None => {
                own + notes.iter().map(|(.., count)| count + CLAIMS_PER_NOTE).sum::<usize>() >= MIN_CLAIMS
            }
        };
        if !is_due {
            return Ok(());
        }
        let mut listed = open.notes();
        listed.retain(|seq| seen.contains(seq));
        let mut checked = Vec::new();
        for (seq, note, count) in notes.into_iter().rev().filter(|(seq, ..)| seq < seen.start()) {
            if checked.len() + count <= transactions.max(MIN_CHECKED_CLAIMS) {
                checked.extend(claims::made_by(note).map(|((key, attempt), _)| (key.text(attempt), seq)));
            } else {
                listed.insert(seq);
            }
        }
        for batch in checked.chunks(MAX_FIND_REFERENCES) {
            let keys = Vec::from_iter(batch.iter().map(|(key, _)| key));
            let found = books.find(&keys, (books.calendar.previous.or(Some(self.date)), None), 0).await?;
            let taken: BTreeSet<String> =
                found.entries.into_iter().filter_map(|it| Some(it.entry?.key)).collect();
            listed.extend(batch.iter().filter(|(key, _)| !taken.contains(key)).map(|(_, seq)| *seq));
        }
        let last = once::get(books.client, &books.journal, By::Seq(*seen.end())).await?;
        let Some(chain_hash) = Hash::try_from(&*last.chain_hash).ok().filter(|_| listed.len() <= MAX_LISTED)
        else {
            return Ok(());
        };
        let note = Summary { through_seq: *seen.end(), chain_hash, listed }.to_note(self.date, today);
        match once::append(books.client, &books.journal, note).await {
            // Another import has summarised the same entries.
            Err(error) if once::is_key_used(&error) => Ok(()),
            appended => appended.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_counts_only_if_it_is_whole_and_about_earlier_entries() {
        let date = BusinessDate::parse("2026-01-05").unwrap();
        let summary = Summary { through_seq: 9, chain_hash: [7; 32], listed: [3, 5].into() };
        let parsed = |seq, bytes| {
            let mut note = summary.to_note(date, date);
            note.payload.truncate(bytes);
            Summary::parse(&v1::StoredEntry { seq, entry: Some(note), ..Default::default() })
        };
        assert_eq!(parsed(10, 56).as_ref(), Some(&summary));
        assert_eq!([parsed(9, 56), parsed(10, 55), parsed(10, 39)], [None, None, None]);
    }
}
