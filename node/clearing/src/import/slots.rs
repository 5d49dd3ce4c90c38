//! A transaction on its way to its answer.

use tercet_proto::v1;

use super::causes::Cause;
use super::draft::entries::Draft;
use super::draft::keys::{Stem, attempt_key};
use super::read::input::Instruction;
use super::verdict::Verdict;

/// The most entries of one request. Its payloads end with the one that reaches `PAYLOAD_BYTES`. Then the entries, their
/// receipts and the entries that they link to fit a request.
pub(crate) const MAX_DRAFTS: usize = 2_000;

/// What has become of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    /// The key and the session of its entry. The key is empty if it has none.
    pub(crate) key: String,
    pub(crate) session: u32,
    /// Whether the journal had its answer before.
    pub(crate) is_known: bool,
    pub(crate) remark: Option<Remark>,
}

/// What the user must know of a payment that is booked already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remark {
    /// By the entry with this seq.
    Reversed(u64),
    /// It only announces a payment.
    Announcement,
    /// Its elements name other banks than those of its entry.
    OtherBanks,
    /// It cannot be told whether it has the same customers.
    Uncompared,
}

impl Outcome {
    /// The answer that an entry under a transaction's key gives.
    pub(crate) fn known(stored: &v1::StoredEntry) -> Self {
        let (verdict, undone) = (Verdict::of_stored(stored), stored.undone.as_ref().map(|it| it.by_seq));
        let key = stored.entry.as_ref().filter(|_| verdict.entry.is_some()).map(|it| it.key.clone());
        let remark = undone.filter(|seq| *seq > 0).map(Remark::Reversed);
        Self { verdict, key: key.unwrap_or_default(), session: stored.session, is_known: true, remark }
    }

    /// What a receipt with a seq says of a draft.
    pub(crate) fn of_receipt(draft: &Draft<'_>, receipt: v1::Receipt) -> Self {
        let v1::Receipt { seq, key, recorded_at_us, session, accounting_date, refused, .. } = receipt;
        let stored = v1::StoredEntry { seq, recorded_at_us, accounting_date, refused, ..Default::default() };
        Self {
            verdict: Verdict::of_entry(&stored, Some(draft.date)),
            key,
            session,
            is_known: false,
            remark: None,
        }
    }
}

impl From<Cause> for Outcome {
    fn from(cause: Cause) -> Self {
        let verdict = Verdict::unrecorded(cause);
        Self { verdict, key: String::new(), session: 0, is_known: false, remark: None }
    }
}

/// How far a transaction has got.
#[derive(Debug)]
pub(crate) enum State<'a> {
    New,
    Drafted(Box<Draft<'a>>),
    /// It is not booked. If that is final, the journal has yet to record it.
    Barred(Cause),
    Decided(Outcome),
}

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Slot<'a> {
    pub(crate) it: &'a Instruction<'a>,
    /// The key under which its answer is to lie, and the attempt from 1.
    pub(crate) stem: Stem,
    pub(crate) attempt: usize,
    /// The rejection that the operator has lifted. It stands unless the transaction gets an entry.
    pub(crate) lifted: Option<Box<Outcome>>,
    /// Whether the journal says that a row with its terms was rejected.
    pub(crate) has_rejected_row: bool,
    pub(crate) state: State<'a>,
}

impl<'a> Slot<'a> {
    pub(crate) fn new(it: &'a Instruction<'a>) -> Self {
        Self { it, stem: Stem::of(it), attempt: 1, lifted: None, has_rejected_row: false, state: State::New }
    }

    pub(crate) fn key(&self) -> String {
        attempt_key(self.stem, self.attempt)
    }

    pub(crate) const fn is_open(&self) -> bool {
        !matches!(self.state, State::Decided(_))
    }

    pub(crate) fn draft(&self) -> Option<&Draft<'a>> {
        if let State::Drafted(draft) = &self.state { Some(draft) } else { None }
    }
}
