//! Checks that receipts belong to their request.
//!
//! Invariant: an answer that does not is a lost attempt. It proves nothing about the request, which may have been booked.

use tonic::{Response, Status};

use crate::canonical::{EntryView, Hash, encode_entry};
use crate::v1;
use crate::v1::entry::Body;

pub(super) const FOREIGN: &str = "the answer belongs to another request";

/// What the receipts of a request must repeat, beside its journal.
#[derive(Debug)]
pub(super) struct Asked {
    keys: Vec<String>,
    brief_receipts: bool,
    /// The position and content hash of each hold with its own time-out. A node before 0.5.0 would book it without that field.
    timed_holds: Vec<(usize, Hash)>,
}

fn timed_holds(entries: &[v1::Entry]) -> Vec<(usize, Hash)> {
    let hashed = |(at, entry): (usize, &v1::Entry)| {
        let mut bytes = Vec::new();
        // No node of this version takes an entry that cannot be encoded, so no receipt may fit it.
        let view = encode_entry(entry, &mut bytes).ok().and_then(|()| EntryView::parse(&bytes).ok());
        (at, view.map(|(view, _)| view.hasher().content_hash()).unwrap_or_default())
    };
    let is_timed = |(_, entry): &(usize, &v1::Entry)| matches!(entry.body, Some(Body::Hold(_)));
    entries.iter().enumerate().filter(is_timed).map(hashed).collect()
}

impl Asked {
    pub(super) fn new(entries: Vec<v1::Entry>, brief_receipts: bool) -> Self {
        let timed_holds = timed_holds(&entries);
        // Not collected: that would keep the allocation of the entries.
        let mut keys = Vec::with_capacity(entries.len());
        keys.extend(entries.into_iter().map(|entry| entry.key));
        Self { keys, brief_receipts, timed_holds }
    }

    pub(super) fn of(request: &v1::AppendRequest) -> Self {
        Self {
            keys: request.entries.iter().map(|entry| entry.key.clone()).collect(),
            brief_receipts: request.brief_receipts,
            timed_holds: timed_holds(&request.entries),
        }
    }

    /// A brief receipt has only a seq. The last receipt is never brief.
    pub(super) fn is_answered_by(&self, journal: &str, answer: &v1::AppendResponse) -> bool {
        let fits = |(at, (receipt, key)): (usize, (&v1::Receipt, &String))| {
            let is_brief =
                self.brief_receipts && at + 1 < self.keys.len() && receipt.key.is_empty() && receipt.seq != 0;
            is_brief || receipt.key == *key && receipt.journal == journal
        };
        // Brief receipts and those of key conflicts have no hash.
        let has_timeout = |(at, hash): &(usize, Hash)| {
            let booked = &answer.receipts[*at].content_hash;
            booked.is_empty() || booked[..] == hash[..]
        };
        answer.receipts.len() == self.keys.len()
            && answer.receipts.iter().zip(&self.keys).enumerate().all(fits)
            && self.timed_holds.iter().all(has_timeout)
    }

    pub(super) fn check(
        &self,
        journal: &str,
        answer: Response<v1::AppendResponse>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        if self.is_answered_by(journal, answer.get_ref()) {
            Ok(answer)
        } else {
            Err(Status::unavailable(FOREIGN))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_have_the_keys_and_the_journal_of_their_request() {
        let rows: [(&[&str], &str, bool, bool); 8] = [
            (&["a", "b"], "j", false, true),
            (&["", "b"], "j", true, true),
            (&["", "b"], "j", false, false),
            (&["a", ""], "j", true, false),
            (&["b", "a"], "j", false, false),
            (&["a", "b"], "other", false, false),
            (&["a"], "j", false, false),
            (&["a", "b", "c"], "j", false, false),
        ];
        for (keys, journal, is_brief, fits) in rows {
            let receipt = |key: &&str| v1::Receipt {
                journal: journal.into(),
                key: (*key).into(),
                seq: 1,
                ..Default::default()
            };
            let answer =
                v1::AppendResponse { receipts: keys.iter().map(receipt).collect(), ..Default::default() };
            let asked = Asked::new(
                ["a", "b"].map(|key| v1::Entry { key: key.into(), ..Default::default() }).into(),
                is_brief,
            );
            assert_eq!(asked.is_answered_by("j", &answer), fits, "{keys:?} {journal} {is_brief}");
        }
    }

    #[test]
    fn a_hold_that_was_booked_without_its_time_out_has_no_receipt() {
        let posting = |(account, side): (&str, v1::posting::Side)| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount: 1,
            currency: "CNY".into(),
        };
        let plain = v1::Entry {
            key: "h".into(),
            kind: v1::entry::Kind::Hold.into(),
            business_date: "2026-01-05".into(),
            postings: [("A", v1::posting::Side::Debit), ("B", v1::posting::Side::Credit)].map(posting).into(),
            ..Default::default()
        };
        let timed = v1::Entry {
            body: Some(Body::Hold(Box::new(v1::HoldTerms { timeout_seconds: 5 }))),
            ..plain.clone()
        };
        let asked = Asked::new(vec![timed.clone()], false);
        for (booked, fits) in [(timed, true), (plain, false)] {
            let mut bytes = Vec::new();
            encode_entry(&booked, &mut bytes).unwrap();
            let content_hash = EntryView::parse(&bytes).unwrap().0.hasher().content_hash().to_vec().into();
            let receipt =
                v1::Receipt { journal: "j".into(), key: booked.key, content_hash, ..Default::default() };
            let answer = v1::AppendResponse { receipts: vec![receipt], ..Default::default() };
            assert_eq!(asked.is_answered_by("j", &answer), fits);
        }
    }
}
