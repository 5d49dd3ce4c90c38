//! Requests with net limits: their payments are booked one by one without limits, and then the state before them is compared with the
//! state after them.

use tercet_proto::canonical::Refused;
use tercet_proto::v1::Entry;

use super::{Oracle, account};

/// The postings of such a request so far, each with the range and the excess that its account had before the request.
#[derive(Debug, Clone, Default)]
pub(super) struct Net {
    all: Entry,
    ranges: Vec<(i128, i128)>,
    excesses: Vec<Option<i128>>,
}

impl Net {
    /// `ranges` and `excesses` are those before the entry.
    pub(super) fn add(&mut self, entry: &Entry, ranges: &[(i128, i128)], excesses: &[Option<i128>]) {
        for (at, posting) in entry.postings.iter().enumerate() {
            let first = self.all.postings.iter().position(|earlier| account(earlier) == account(posting));
            self.ranges.push(first.map_or(ranges[at], |first| self.ranges[first]));
            self.excesses.push(first.map_or(excesses[at], |first| self.excesses[first]));
            self.all.postings.push(posting.clone());
        }
    }
}

impl Oracle {
    /// The entries from here to [`Oracle::end_net`] are one request with net limits. Within one, this does nothing.
    pub fn begin_net(&mut self) {
        self.net.get_or_insert_default();
    }

    /// Ends such a request, if one has begun.
    ///
    /// # Errors
    /// It has moved an account beyond a limit. The posting is counted through all its entries. Go back to a clone then.
    pub fn end_net(&mut self) -> Result<(), Refused> {
        self.net.take().and_then(|net| self.beyond(&net.all, &net.ranges, &net.excesses)).map_or(Ok(()), Err)
    }
}
