//! What has become of a hold, from the entries that link to it. This also serves holds without a stored fate.
//!
//! Invariant: the fate is never ENDED or unspecified, and says whether a voided or expired hold was partly posted.

use futures::TryStreamExt;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;

use super::{booked_as, linked_key};
use crate::context::Journals;
use crate::records::is_timeout;

/// Up to this many entries after a hold are read. More are searched.
const MAX_READ_ENTRIES: u64 = 2_000;

/// A hold's fate, and the entries that have led to it.
#[derive(Debug, Clone, PartialEq)]
pub struct HoldHistory {
    pub fate: v1::Fate,
    /// Its booked POSTs and its VOID, by seq.
    pub entries: Vec<v1::StoredEntry>,
    /// What its POSTs have booked together.
    pub posted: Vec<v1::Posting>,
}

fn sum(postings: &[v1::Posting]) -> i128 {
    postings.iter().map(|posting| i128::from(posting.amount)).sum()
}

impl HoldHistory {
    /// `stored` is a booked hold, as GetEntry has answered it.
    pub async fn read(
        client: &dyn Journals,
        journal: &str,
        stored: &v1::StoredEntry,
    ) -> Result<Self, ClientError> {
        let (hold, noted) = (stored.entry.clone().unwrap_or_default(), stored.fate.unwrap_or_default());
        let to_seq = match noted.by_seq {
            0 => client.get_journal(journal).await?.head.map_or(0, |head| head.seq),
            end => end,
        };
        let mut history = Self::new();
        if to_seq > stored.seq + MAX_READ_ENTRIES
            && let Some(found) = search(client, journal, stored, &hold).await?
        {
            found.into_iter().for_each(|next| history.apply(&hold, next));
            // A search does not show cut-offs. A hold that has ended without an entry has expired.
            if history.is_open() && matches!(noted.state(), State::Expired | State::Ended) {
                history.end(State::Expired, 0);
            }
            return Ok(history);
        }
        let (journal, from_seq) = (journal.to_owned(), stored.seq);
        let mut entries = client.read(v1::ReadRequest { journal, from_seq, to_seq, ..Default::default() });
        while history.is_open()
            && let Some(next) = entries.try_next().await?
        {
            history.apply(&hold, next);
        }
        Ok(history)
    }

    fn new() -> Self {
        let fate = v1::Fate { state: State::Open.into(), ..Default::default() };
        Self { fate, entries: Vec::new(), posted: Vec::new() }
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.fate.state() == State::Open
    }

    /// Its booked POSTs.
    pub fn posts(&self) -> impl Iterator<Item = &v1::StoredEntry> {
        self.entries.iter().filter(|stored| booked_as(stored, Kind::Post).is_some())
    }

    fn apply(&mut self, hold: &v1::Entry, next: v1::StoredEntry) {
        let Some(entry) = next.entry.as_ref().filter(|_| next.refused.is_none() && self.is_open()) else {
            return;
        };
        if matches!(&entry.body, Some(Body::Cutoff(cut)) if !hold.expires_on.is_empty() && cut.next > hold.expires_on)
        {
            self.end(State::Expired, 0);
        }
        if linked_key(&next) != Some(hold.key.as_str()) {
            return;
        }
        entry.postings.iter().for_each(|posting| self.add(posting));
        if entry.kind() == Kind::Void {
            self.end(State::Voided, next.seq);
            self.fate.timed_out = entry.link.iter().any(|link| is_timeout(&entry.key, &link.content_hash));
        } else if sum(&self.posted) >= sum(&hold.postings) {
            self.end(State::Posted, next.seq);
        }
        self.entries.push(next);
    }

    fn add(&mut self, posting: &v1::Posting) {
        let takes_it = |total: &&mut v1::Posting| {
            (&total.account, total.side, &total.currency)
                == (&posting.account, posting.side, &posting.currency)
                && total.amount.checked_add(posting.amount).is_some()
        };
        match self.posted.iter_mut().find(takes_it) {
            Some(total) => total.amount += posting.amount,
            None => self.posted.push(posting.clone()),
        }
    }

    fn end(&mut self, state: State, by_seq: u64) {
        self.fate = v1::Fate { state: state.into(), by_seq, ..Default::default() };
        if state != State::Posted {
            self.fate.partly_posted = Some(!self.posted.is_empty());
        }
    }
}

/// The entries with a hold's key, by seq. None: the searched dates do not reach back to the hold.
async fn search(
    client: &dyn Journals,
    journal: &str,
    stored: &v1::StoredEntry,
    hold: &v1::Entry,
) -> Result<Option<Vec<v1::StoredEntry>>, ClientError> {
    let request = v1::FindEntriesRequest {
        journal: journal.to_owned(),
        references: vec![hold.key.clone()],
        from_date: stored.accounting_date.clone(),
        ..Default::default()
    };
    let mut entries = client.find_entries(&request).await?.entries;
    entries.sort_by_key(|found| found.seq);
    Ok(entries.iter().any(|found| found.seq == stored.seq).then_some(entries))
}

/// The fate of a booked hold that GetEntry has answered. It makes further calls only if the node has not noted all of it.
pub async fn fate_of(
    client: &dyn Journals,
    journal: &str,
    stored: &v1::StoredEntry,
) -> Result<v1::Fate, ClientError> {
    match &stored.fate {
        Some(fate) if matches!(fate.state(), State::Open | State::Posted) || fate.partly_posted.is_some() => {
            Ok(*fate)
        }
        _ => Ok(HoldHistory::read(client, journal, stored).await?.fate),
    }
}

#[cfg(test)]
mod tests {
    use super::super::example;
    use super::*;

    #[test]
    fn a_fate_tells_what_was_posted_before_the_end() {
        let hold =
            v1::Entry { expires_on: "2026-01-05".into(), ..example(1, Kind::Hold, "h", 10).entry.unwrap() };
        let post = |seq, amount| example(seq, Kind::Post, "h", amount);
        let void = || example(9, Kind::Void, "h", 0);
        let refused = v1::StoredEntry { refused: Some(Default::default()), ..post(2, 10) };
        let mut cutoff = example(8, Kind::Cutoff, "", 0);
        let next_day = v1::Cutoff { next: "2026-01-06".into(), ..Default::default() };
        cutoff.entry.as_mut().unwrap().body = Some(Body::Cutoff(next_day.into()));
        for (entries, expected) in [
            (vec![post(2, 4), example(3, Kind::Post, "other", 6)], (State::Open, 0, None, 4)),
            (vec![post(2, 4), post(3, 6), cutoff.clone()], (State::Posted, 3, None, 10)),
            (vec![refused, void()], (State::Voided, 9, Some(false), 0)),
            (vec![post(2, 4), post(3, 1), void()], (State::Voided, 9, Some(true), 5)),
            (vec![post(2, 4), cutoff], (State::Expired, 0, Some(true), 4)),
        ] {
            let mut history = HoldHistory::new();
            entries.into_iter().for_each(|next| history.apply(&hold, next));
            let HoldHistory { fate, posted, .. } = history;
            assert_eq!((fate.state(), fate.by_seq, fate.partly_posted, sum(&posted)), expected);
        }
    }
}
