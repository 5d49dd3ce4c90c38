//! The result of a reconciliation, as a report reads it.

use tercet_proto::v1;

use super::compare::{Books, Comparison, Difference};
use super::item::Source;
use crate::failure::Failure;

/// A comparison, with both its sides.
#[derive(Debug)]
pub struct Reconciled<'a> {
    pub comparison: Comparison<'a>,
    /// The dates of the journal that were compared.
    pub period: v1::Period,
    pub(super) source: &'a Source,
    pub(super) books: &'a Books,
}

impl Reconciled<'_> {
    /// The differences in items. Each gets its texts when it is asked for.
    pub fn differences(&self) -> impl Iterator<Item = Result<Difference, Failure>> {
        self.comparison.differences.iter().map(|listed| listed.with_texts(self.source, self.books))
    }

    /// The seq of the first POST that lacks the references of its hold.
    #[must_use]
    pub fn first_unread_hold(&self) -> Option<u64> {
        self.books.items.iter().find(|item| item.lacks_hold).map(|item| item.at)
    }
}
