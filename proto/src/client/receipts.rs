//! Checks that receipts belong to their request.
//!
//! Invariant: an answer that does not is a lost attempt. It proves nothing about the request, which may have been booked.

use tonic::{Response, Status};

use crate::v1;

pub(super) const FOREIGN: &str = "the answer belongs to another request";

/// What the receipts of a request must repeat, beside its journal.
#[derive(Debug)]
pub(super) struct Asked {
    keys: Vec<String>,
    brief_receipts: bool,
}

impl Asked {
    pub(super) fn new(entries: Vec<v1::Entry>, brief_receipts: bool) -> Self {
        // Not collected: that would keep the allocation of the entries.
        let mut keys = Vec::with_capacity(entries.len());
        keys.extend(entries.into_iter().map(|entry| entry.key));
        Self { keys, brief_receipts }
    }

    pub(super) fn of(request: &v1::AppendRequest) -> Self {
        Self {
            keys: request.entries.iter().map(|entry| entry.key.clone()).collect(),
            brief_receipts: request.brief_receipts,
        }
    }

    /// A brief receipt has only a seq. The last receipt is never brief.
    pub(super) fn is_answered_by(&self, journal: &str, answer: &v1::AppendResponse) -> bool {
        let fits = |(at, (receipt, key)): (usize, (&v1::Receipt, &String))| {
            let is_brief =
                self.brief_receipts && at + 1 < self.keys.len() && receipt.key.is_empty() && receipt.seq != 0;
            is_brief || receipt.key == *key && receipt.journal == journal
        };
        answer.receipts.len() == self.keys.len()
            && answer.receipts.iter().zip(&self.keys).enumerate().all(fits)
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
}
