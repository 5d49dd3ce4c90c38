//! Reads by time, and from the newest entry backwards.
//!
//! Invariant: a read backwards has no gap, and shows one history, or it ends with an error.

use futures::{StreamExt, TryStreamExt, stream};

use super::pages::read_of;
use super::{Client, ClientError, EntryStream, ledger};
use crate::canonical::sha256;
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::v1;

/// Number of entries that a read backwards fetches at once.
const WINDOW: u64 = 256;

impl v1::GetRangeRequest {
    /// Checks an entry that was read by the seqs of this span. A takeover may have put another one there meanwhile.
    #[doc(hidden)]
    pub fn ensure_within(&self, stored: &v1::StoredEntry) -> Result<(), ClientError> {
        let at = stored.recorded_at_us;
        if self.since_us.is_none_or(|since| since <= at) && self.until_us.is_none_or(|until| at < until) {
            return Ok(());
        }
        let why = format!("seq {} has been replaced during the read: begin again", stored.seq);
        Err(ClientError::Refused(Refusal::new(Reason::HistoryForked, "", why)))
    }
}

impl Client {
    /// The seqs of the entries that were recorded in a span of time.
    pub async fn get_range(
        &self,
        request: &v1::GetRangeRequest,
    ) -> Result<v1::GetRangeResponse, ClientError> {
        let send = |channel, request| async move { ledger(channel).get_range(request).await };
        self.run(read_of(&request.journal, request.consistency()), request.clone(), send).await
    }

    /// The entries that were recorded in a span of time.
    pub async fn read_by_time(
        &self,
        request: &v1::GetRangeRequest,
        newest_first: bool,
    ) -> Result<EntryStream, ClientError> {
        let range = self.get_range(request).await?;
        if range.count == 0 {
            return Ok(Box::pin(stream::empty::<Result<v1::StoredEntry, ClientError>>()));
        }
        let read = v1::ReadRequest {
            journal: request.journal.clone(),
            from_seq: range.first_seq,
            to_seq: range.first_seq.saturating_add(range.count - 1),
            consistency: request.consistency,
            ..Default::default()
        };
        let entries = if newest_first { self.read_backwards(read) } else { self.read(read) };
        let span = request.clone();
        Ok(Box::pin(
            entries.map(move |stored| stored.and_then(|stored| span.ensure_within(&stored).map(|()| stored))),
        ))
    }

    /// The entries from `to_seq`, which must exist, down to `from_seq`. The request has no `after_chain_hash`.
    #[doc(hidden)]
    pub fn read_backwards(&self, rest: v1::ReadRequest) -> EntryStream {
        let windows =
            stream::try_unfold(Backwards { client: self.clone(), rest, newer: None }, Backwards::next_window);
        Box::pin(
            windows
                .map_ok(|window| stream::iter(window.into_iter().rev().map(Ok::<_, ClientError>)))
                .try_flatten(),
        )
    }
}

struct Backwards {
    client: Client,
    rest: v1::ReadRequest,
    /// The entry behind the rest.
    newer: Option<v1::StoredEntry>,
}

impl Backwards {
    async fn next_window(mut self) -> Result<Option<(Vec<v1::StoredEntry>, Self)>, ClientError> {
        let to_seq = self.rest.to_seq;
        let from_seq = self.rest.from_seq.max(to_seq.saturating_sub(WINDOW) + 1);
        if from_seq > to_seq {
            return Ok(None);
        }
        let entries = self.client.read(v1::ReadRequest { from_seq, ..self.rest.clone() });
        let window: Vec<v1::StoredEntry> = entries.try_collect().await?;
        if !window.last().is_some_and(|last| {
            last.seq == to_seq && self.newer.as_ref().is_none_or(|newer| follows(last, newer))
        }) {
            let why =
                format!("seq {to_seq} is missing here, or has been replaced during the read: begin again");
            return Err(ClientError::Refused(Refusal::new(Reason::HistoryForked, "", why)));
        }
        self.rest.to_seq = from_seq - 1;
        self.newer = window.first().cloned();
        Ok(Some((window, self)))
    }
}

fn follows(older: &v1::StoredEntry, newer: &v1::StoredEntry) -> bool {
    sha256(&[&older.chain_hash[..], &newer.entry_hash[..]].concat())[..] == newer.chain_hash[..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_its_beginning_and_lacks_its_end() {
        let span = v1::GetRangeRequest { since_us: Some(5), until_us: Some(7), ..Default::default() };
        for (recorded_at_us, expected) in [(4, false), (5, true), (6, true), (7, false)] {
            let stored = v1::StoredEntry { recorded_at_us, ..Default::default() };
            assert_eq!(span.ensure_within(&stored).is_ok(), expected, "{recorded_at_us}");
            assert!(v1::GetRangeRequest::default().ensure_within(&stored).is_ok());
        }
    }
}
