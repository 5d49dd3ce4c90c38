//! What has become of a transaction, and its ISO 20022 status and reason.
//!
//! Invariant: the verdict on an entry or a recorded rejection follows from what the journal has alone, so a repetition gets the same one.

use serde::{Deserialize, Serialize};
use tercet_iso20022::message::Transaction;
use tercet_iso20022::write::pacs002::{Booking, Status, StatusReason};
use tercet_proto::canonical::{BusinessDate, EntryResult};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::causes::{CODES, Cause, Finality};
use super::draft::payload::asked_date;

/// The payload of the NOTE that records a rejection.
#[derive(Default, Serialize, Deserialize)]
struct Rejection {
    code: String,
    why: String,
    /// The date that the transaction has asked for.
    date: String,
}

impl Rejection {
    fn from_note(stored: &v1::StoredEntry) -> Option<Self> {
        let note = stored.entry.as_ref().filter(|entry| entry.kind() == v1::entry::Kind::Note)?;
        Some(serde_json::from_slice(&note.payload).unwrap_or_default())
    }
}

/// The date that the transaction of an entry or a rejection has asked for.
pub(crate) fn stored_date(stored: &v1::StoredEntry) -> Option<BusinessDate> {
    Rejection::from_note(stored)
        .map_or_else(|| asked_date(stored.entry.as_ref()?), |it| BusinessDate::parse(&it.date))
}

/// What has become of a transaction. One is kept for each of a message's transactions, so only a recorded rejection owns a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The entry that it has in the journal, booked or refused.
    pub(crate) entry: Option<Booking>,
    /// None: it is booked.
    pub(crate) cause: Option<Cause>,
    /// The sentence that its bank was told.
    told: Option<Box<str>>,
    is_rolled: bool,
}

impl Verdict {
    /// The verdict on a transaction that has no entry.
    pub(crate) const fn unrecorded(cause: Cause) -> Self {
        Self { entry: None, cause: Some(cause), told: None, is_rolled: false }
    }

    /// The payload of the NOTE from which [`Verdict::of_stored`] gives the same answer.
    pub(crate) fn rejection(it: &Transaction<'_>, cause: Cause) -> Vec<u8> {
        let (code, why) = Self::unrecorded(cause)
            .reason(it)
            .map(|it| (it.code.to_owned(), it.sentence))
            .unwrap_or_default();
        let date = it.date.map(|date| date.to_string()).unwrap_or_default();
        serde_json::to_vec(&Rejection { code, why, date }).unwrap_or_default()
    }

    /// The verdict that lies under a transaction's key.
    pub(crate) fn of_stored(stored: &v1::StoredEntry) -> Self {
        let Some(Rejection { code, why, .. }) = Rejection::from_note(stored) else {
            return Self::of_entry(stored, stored.entry.as_ref().and_then(asked_date));
        };
        let code = CODES.into_iter().find(|known| *known == code).unwrap_or("NARR");
        Self { told: Some(why.into()), ..Self::unrecorded(Cause::RejectedBefore(code)) }
    }

    /// The verdict on an entry that has asked for the business date `asked`. Its first posting is the debit.
    pub(crate) fn of_entry(stored: &v1::StoredEntry, asked: Option<BusinessDate>) -> Self {
        let cause = stored.refused.as_ref().map(|told| {
            match EntryResult::from_proto(Some(told)).and_then(EntryResult::refused) {
                Some(refused) if (refused.reason, refused.posting) == (Reason::LimitExceeded, Some(1)) => {
                    Cause::CreditLimit
                }
                refused => Cause::Refused(refused.map_or(Reason::EntryRefused, |refused| refused.reason)),
            }
        });
        let v1::StoredEntry { seq, recorded_at_us, .. } = *stored;
        let date = BusinessDate::parse(&stored.accounting_date).or(asked);
        let entry = date.map(|date| Booking { seq, recorded_at_us, date });
        Self { entry, cause, told: None, is_rolled: date != asked }
    }

    /// Where it is booked.
    pub(crate) fn booking(&self) -> Option<Booking> {
        self.entry.filter(|_| self.cause.is_none())
    }

    pub(crate) fn status(&self) -> Status {
        match self.cause.map(|cause| cause.answer().0) {
            Some(Finality::Pending) => Status::Pending,
            Some(_) => Status::Rejected,
            None if self.is_rolled => Status::Changed,
            None => Status::Accepted,
        }
    }

    /// Why `transaction`, whose verdict this is, is not booked.
    pub(crate) fn reason(&self, transaction: &Transaction<'_>) -> Option<StatusReason> {
        let (code, why) = reason(transaction, Some(self.cause?))?;
        let sentence = match (&self.told, self.cause) {
            (Some(told), _) => told.to_string(),
            (_, Some(Cause::Duplicate(seq))) => format!("{why} {seq}"),
            _ => why.to_owned(),
        };
        Some(StatusReason { code, sentence })
    }
}

/// The code and the sentence of a transaction's fault, or else of `cause`.
pub(crate) fn reason<'t>(it: &'t Transaction<'_>, cause: Option<Cause>) -> Option<(&'static str, &'t str)> {
    let fault = it.fault.as_ref().map(|fault| (fault.code.code(), fault.sentence.as_str()));
    fault.or(cause.map(Cause::answer).map(|(_, code, sentence)| (code, sentence)))
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::Refused;

    use super::super::read::input::example;
    use super::*;

    fn answer(verdict: &Verdict) -> (&'static str, &'static str) {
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
        Verdict::of_entry(&stored, example().date)
    }

    #[test]
    fn a_booked_payment_is_changed_only_by_another_date() {
        for (date, status) in [("2026-01-05", "ACSP"), ("", "ACSP"), ("2026-01-06", "ACWC")] {
            assert_eq!(answer(&of_receipt(date, None)), (status, ""));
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
            assert_eq!((answer(&verdict), verdict.booking()), (("RJCT", code), None));
        }
    }

    #[test]
    fn a_recorded_rejection_gives_its_first_answer() {
        let malformed = Cause::Refused(Reason::ReferenceInvalid);
        for cause in [
            Cause::Duplicate(17),
            Cause::Test,
            Cause::NotPaid,
            Cause::OtherDigits,
            Cause::ByOperator,
            malformed,
        ] {
            assert_eq!(cause.finality(&example()), Finality::Recorded);
            let payload = Verdict::rejection(&example(), cause).into();
            let note = v1::Entry { kind: v1::entry::Kind::Note.into(), payload, ..Default::default() };
            let stored = v1::StoredEntry { seq: 5, entry: Some(note), ..Default::default() };
            let [first, again] = [Verdict::unrecorded(cause), Verdict::of_stored(&stored)]
                .map(|it| (it.status(), it.entry, it.reason(&example()).map(|it| (it.code, it.sentence))));
            assert_eq!((first, stored_date(&stored)), (again, example().date));
        }
        assert!(
            Verdict::unrecorded(Cause::Duplicate(17))
                .reason(&example())
                .unwrap()
                .sentence
                .ends_with("seq 17")
        );
    }

    #[test]
    fn what_a_later_import_may_book_is_pending() {
        for (cause, expected) in [
            (Cause::FutureDate, ("PDNG", "DT04")),
            (Cause::UnknownPayer, ("PDNG", "DNOR")),
            (Cause::UnknownPayee, ("PDNG", "CNOR")),
            (Cause::NoPayment, ("PDNG", "NARR")),
            (Cause::NotTaken(Reason::AccountsFull), ("PDNG", "NARR")),
            (Cause::ChangedRow(1), ("PDNG", "NARR")),
            (Cause::NotPaid, ("RJCT", "AGNT")),
            (Cause::Announcement, ("RJCT", "AG03")),
            (Cause::Duplicate(1), ("RJCT", "AM05")),
        ] {
            assert_eq!(answer(&Verdict::unrecorded(cause)), expected);
        }
    }
}
