//! A draft on its way to the journal, and what has become of it.

use tercet_proto::v1;

use super::causes::Cause;
use super::details::Details;
use super::entries::Draft;
use super::repetitions::Likeness;
use super::verdict::Verdict;

/// The most entries of one request. Its payloads end with the one that reaches `PAYLOAD_BYTES`. Then the entries, their
/// receipts and the entries that they link to fit a request.
pub(super) const MAX_DRAFTS: usize = 2_000;

/// What has become of a draft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    /// The key and the session of its entry. The key is empty if it has none.
    pub(super) key: String,
    pub(super) session: u32,
    /// Whether that entry was in the journal before.
    pub(super) is_known: bool,
    pub(super) remark: Option<Remark>,
}

/// What the user must know of a payment that is booked already, or that waits because it looks like one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remark {
    /// By the entry with this seq.
    Reversed(u64),
    /// It only announces a payment.
    Announcement,
    /// Its elements name other banks than those of its entry.
    OtherBanks,
    /// It waits, because it may repeat that entry.
    Like(Likeness),
    /// It cannot be told whether it has the same customers.
    Uncompared,
}

impl Remark {
    /// What has to be said of a payment that is taken for the one of a booked entry.
    pub(super) fn of_details(draft: &Draft<'_>, entry: &v1::Entry) -> Option<Self> {
        let is_open =
            entry.link.is_none() && matches!(draft.own_details(entry), Details::Unknown | Details::Changed);
        is_open.then_some(Self::Uncompared)
    }
}

impl Outcome {
    /// That of a draft whose entry the journal has.
    pub(super) fn known(draft: &Draft<'_>, stored: &v1::StoredEntry) -> Self {
        let (key, postings) =
            stored.entry.as_ref().map(|it| (it.key.as_str(), &it.postings[..])).unwrap_or_default();
        let mut owners = [draft.it.debited_agent, draft.it.credited_agent].into_iter().zip(postings);
        let remark = if stored.refused.is_some() || draft.entry.link.is_some() {
            None
        } else if draft.bar == Some(Cause::Announcement) {
            Some(Remark::Announcement)
        } else if owners.any(|(bank, posting)| !draft.it.part.rules.banks.owns(bank, &posting.account)) {
            Some(Remark::OtherBanks)
        } else {
            stored.entry.as_ref().and_then(|entry| Remark::of_details(draft, entry))
        };
        let verdict = Verdict::of_entry(stored, draft.date);
        Self { verdict, key: key.to_owned(), session: stored.session, is_known: true, remark }
    }
}

impl From<Cause> for Outcome {
    fn from(cause: Cause) -> Self {
        let verdict = Verdict::unrecorded(cause);
        Self { verdict, key: String::new(), session: 0, is_known: false, remark: None }
    }
}

/// A draft on its way, and then its outcome.
#[derive(Debug)]
pub(super) enum Slot<'a> {
    Waiting(Box<Draft<'a>>),
    Decided(Outcome),
}

pub(super) fn drafts<'s, 'a>(slots: &'s [Slot<'a>]) -> impl Iterator<Item = &'s Draft<'a>> {
    slots.iter().filter_map(Slot::draft)
}

impl<'a> Slot<'a> {
    pub(super) fn draft(&self) -> Option<&Draft<'a>> {
        if let Self::Waiting(draft) = self { Some(draft) } else { None }
    }

    pub(super) fn outcome(&mut self) -> Option<&mut Outcome> {
        if let Self::Decided(outcome) = self { Some(outcome) } else { None }
    }

    pub(super) fn draft_mut(&mut self) -> Option<&mut Draft<'a>> {
        if let Self::Waiting(draft) = self { Some(draft) } else { None }
    }
}
