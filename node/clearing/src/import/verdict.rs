//! What has become of a transaction, and its ISO 20022 status and reason.
//!
//! Invariant: the verdict on a recorded entry follows from that entry alone, so a repetition gets the same one.

use tercet_iso20022::message::Transaction;
use tercet_iso20022::write::pacs002::{Booking, Status, StatusReason};
use tercet_proto::canonical::{BusinessDate, EntryResult};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::causes::{Cause, Finality};

/// What has become of a transaction. One is kept for each of a message's transactions, so it owns no text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The entry that it has in the journal, booked or refused.
    pub(super) entry: Option<Booking>,
    /// None: it is booked.
    pub(super) cause: Option<Cause>,
    is_rolled: bool,
}

impl Verdict {
    /// The verdict on a transaction that has no entry.
    pub(super) const fn unrecorded(cause: Cause) -> Self {
        Self { entry: None, cause: Some(cause), is_rolled: false }
    }

    /// The verdict on an entry that has asked for the business date `asked`. Its first posting is the debit.
    pub(super) fn of_entry(stored: &v1::StoredEntry, asked: BusinessDate) -> Self {
        let cause = stored.refused.as_ref().map(|told| {
            match EntryResult::from_proto(Some(told)).and_then(EntryResult::refused) {
                Some(refused) if (refused.reason, refused.posting) == (Reason::LimitExceeded, Some(1)) => {
                    Cause::CreditLimit
                }
                refused => Cause::Refused(refused.map_or(Reason::EntryRefused, |refused| refused.reason)),
            }
        });
        let v1::StoredEntry { seq, recorded_at_us, .. } = *stored;
        let date = BusinessDate::parse(&stored.accounting_date).unwrap_or(asked);
        Self { entry: Some(Booking { seq, recorded_at_us, date }), cause, is_rolled: date != asked }
    }

    /// Where it is booked.
    pub(super) fn booking(self) -> Option<Booking> {
        self.entry.filter(|_| self.cause.is_none())
    }

    pub(super) fn status(self) -> Status {
        match self.cause.map(Cause::finality) {
            Some(Finality::Pending) => Status::Pending,
            Some(_) => Status::Rejected,
            None if self.is_rolled => Status::Changed,
            None => Status::Accepted,
        }
    }

    /// Why `transaction`, whose verdict this is, is not booked.
    pub(super) fn reason(self, transaction: &Transaction<'_>) -> Option<StatusReason> {
        reason(transaction, self.cause).map(|(code, why)| StatusReason { code, sentence: why.to_owned() })
    }
}

/// The code and the sentence of a transaction's fault, or else of `cause`.
pub(super) fn reason<'t>(it: &'t Transaction<'_>, cause: Option<Cause>) -> Option<(&'static str, &'t str)> {
    let fault = it.fault.as_ref().map(|fault| (fault.code.code(), fault.sentence.as_str()));
    fault.or(cause.map(Cause::answer).map(|(_, code, sentence)| (code, sentence)))
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::Refused;

    use super::super::input::example;
    use super::*;

    fn answer(verdict: Verdict) -> (&'static str, &'static str) {
        (verdict.status().code(), verdict.reason(&example()).map_or("", |reason| reason.code))
    }

    fn of_receipt(accounting_date: &str, refused: Option<Refused>) -> Verdict {
        let refused = refused.and_then(EntryResult::recorded).and_then(EntryResult::to_proto);
        let stored = v1::StoredEntry {
            seq: 1,
            accounting_date: accounting_date.into(),
            refused,
            ..Default::default()
        };
        Verdict::of_entry(&stored, example().date.unwrap())
    }

    #[test]
    fn a_booked_payment_is_changed_only_by_another_date() {
        for (date, status) in [("2026-01-05", "ACSP"), ("", "ACSP"), ("2026-01-06", "ACWC")] {
            assert_eq!(answer(of_receipt(date, None)), (status, ""));
            assert_eq!(of_receipt(date, None).booking().map(|it| it.seq), Some(1));
        }
    }

    #[test]
    fn recorded_refusals_have_iso_codes() {
        for (refused, code) in [
            (Refused::at(Reason::LimitExceeded, 0).with(5), "AM04"),
            (Refused::at(Reason::LimitExceeded, 1).with(5), "AM23"),
            (Refused::new(Reason::ReversedAlready).with(5), "AM05"),
            (Refused::at(Reason::ReversalExceeds, 0).with(5), "AM09"),
            (Refused::at(Reason::CurrencyUnknown, 0), "AM03"),
            (Refused::at(Reason::AccountClosed, 1), "AC04"),
            (Refused::at(Reason::AccountFrozen, 0), "AC06"),
            (Refused::new(Reason::BusinessDateClosed), "TM01"),
            (Refused::new(Reason::BusinessDateNotOpen), "DT04"),
            (Refused::new(Reason::TargetKind), "NARR"),
        ] {
            let verdict = of_receipt("2026-01-06", Some(refused));
            assert_eq!((answer(verdict), verdict.booking()), (("RJCT", code), None));
        }
    }

    #[test]
    fn what_a_later_import_may_book_is_pending() {
        for (cause, expected) in [
            (Cause::FutureDate, ("PDNG", "DT04")),
            (Cause::UnknownPayer, ("PDNG", "DNOR")),
            (Cause::UnknownPayee, ("PDNG", "CNOR")),
            (Cause::NoPayment, ("PDNG", "NARR")),
            (Cause::NotTaken(Reason::AccountsFull), ("PDNG", "NARR")),
            (Cause::ChangedRow, ("PDNG", "NARR")),
            (Cause::NotPaid, ("RJCT", "AGNT")),
            (Cause::Announcement, ("RJCT", "AG03")),
            (Cause::KeyTaken, ("RJCT", "AM05")),
        ] {
            assert_eq!(answer(Verdict::unrecorded(cause)), expected);
        }
    }
}
