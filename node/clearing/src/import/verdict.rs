//! What has become of a transaction, and its ISO 20022 status and reason.
//!
//! Invariants: what a later import may book is pending, never rejected; the verdict on a recorded entry follows from that entry alone, so a
//! repetition gets the same one.

use tercet_iso20022::message::Transaction;
use tercet_iso20022::write::pacs002::{Booking, Status, StatusReason};
use tercet_proto::canonical::{BusinessDate, EntryResult};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::route::Objection;

/// Both 0.3.0's sentence and this one have the word [`TILL_TIME`].
const REFUSED_AS_TIMED: &str = "a payment with TillTm may have been refused before, and stays refused";
pub(super) const TILL_TIME: &str = "TillTm";

/// Why a transaction is not booked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The file is at fault, and the transaction says how.
    Fault,
    Objection(Objection),
    /// `--sender` neither is the debited participant, nor acts for it.
    OtherSender,
    FutureDate,
    UnknownPayer,
    UnknownPayee,
    /// The journal has the currency with other digits than ISO 4217.
    OtherDigits,
    /// An earlier transaction of its message has the same key.
    Repeated,
    /// Another entry has its key.
    KeyTaken,
    /// A booked row has its references, banks and amount, but it cannot be told whether it has the same customers.
    ChangedRow,
    /// Refused entries have its key and all the suffixes.
    KeysUsedUp,
    /// A payment with its UETR, or its date and TxId, is booked under another key.
    Twin,
    /// Its TxId is used, under another UETR or another name of its bank, for the same receiving bank and amount.
    TwinOrBranch,
    /// It is a payment that 0.3.0 refused for its TxId, so its bank may have sent it again under another one.
    RefusedAsTwin,
    /// The same for its `TillTm`.
    RefusedAsTimed,
    /// Positions identify the payments of its message, of which the journal has another version.
    ChangedMessage,
    /// It has no RtrId, and such a return of the same amount is booked.
    ReturnedAlike,
    /// A program has booked a return of its payment with its RtrId.
    ReturnedById,
    NoPayment,
    /// Its payment has no debit and credit of banks in one currency.
    NotReturnable,
    /// A return would have to be divided among the POSTs of its payment, and cannot be.
    NotDivisible,
    /// A group return names no bank.
    NoBanks,
    /// A return says something of its payment that is not so.
    Disagrees(Detail),
    /// Its key does not lead to the payment, and the cluster cannot search.
    NoSearch,
    SeveralPayments,
    NotPaid,
    /// The receiving bank's limit.
    CreditLimit,
    /// The journal has refused it for good.
    Refused(Reason),
    /// A concurrent return has used the POSTs that this one had chosen.
    ReturnedMeanwhile,
    /// The journal has refused it without recording that.
    NotTaken(Reason),
}

impl Cause {
    const fn status(self) -> Status {
        match self {
            Self::FutureDate
            | Self::UnknownPayer
            | Self::UnknownPayee
            | Self::NoPayment
            | Self::NotReturnable
            | Self::NotDivisible
            | Self::Disagrees(_)
            | Self::NoSearch
            | Self::SeveralPayments
            | Self::ReturnedMeanwhile
            | Self::ChangedRow
            | Self::NotTaken(_) => Status::Pending,
            _ => Status::Rejected,
        }
    }

    /// Why it may be a true payment all the same, which the operator can confirm.
    pub(super) const fn doubt(self) -> Option<&'static str> {
        match self {
            Self::TwinOrBranch => Some(
                "it has another UETR or branch than the booked payment, but the same id, receiving bank and amount",
            ),
            Self::ReturnedAlike => Some("it cannot be told from a true second return"),
            Self::RefusedAsTwin | Self::RefusedAsTimed => Some(
                "version 0.3.0 may have answered it so, and its bank may have sent it again since under other references",
            ),
            _ => None,
        }
    }

    /// The bank reads the sentence, so it names no balance and no limit.
    pub(super) fn code_and_sentence(self) -> (&'static str, &'static str) {
        match self {
            Self::Fault => ("FF01", "the transaction is malformed"),
            Self::Objection(objection) => objection.code_and_sentence(),
            Self::OtherSender => {
                ("AG01", "the sender is not the paying bank, and is not declared to act for it")
            }
            Self::FutureDate | Self::Refused(Reason::BusinessDateNotOpen) => {
                ("DT04", "its business date is not open yet")
            }
            Self::UnknownPayer => ("DNOR", "the paying bank has no POSITION account"),
            Self::UnknownPayee => ("CNOR", "the receiving bank has no POSITION account"),
            Self::OtherDigits => ("AM03", "the journal has this currency with other decimals than ISO 4217"),
            Self::Repeated => ("AM05", "an earlier transaction of this message has the same reference"),
            Self::KeyTaken => ("AM05", "a transaction with this reference was received before"),
            Self::ChangedRow => (
                "NARR",
                "a payment with this id, banks and amount is booked and stands, but the row has changed; do not send it again unless it is another payment",
            ),
            Self::KeysUsedUp => ("AM05", "this reference was rejected nine times; a new one is needed"),
            Self::RefusedAsTimed => ("AG03", REFUSED_AS_TIMED),
            Self::Twin | Self::TwinOrBranch | Self::RefusedAsTwin => {
                ("AM05", "a payment with this UETR, or this date and TxId, is booked already")
            }
            Self::ChangedMessage => (
                "AM05",
                "another message with this MsgId was received, and payments lack TxId and UETR: send only what is not booked, under a new MsgId",
            ),
            Self::ReturnedAlike => {
                ("AM05", "this amount of the payment was returned before; a further return needs an RtrId")
            }
            Self::ReturnedById => ("AM05", "a return of the payment with this RtrId is booked already"),
            Self::NoBanks => ("RC03", "a group return needs InstgAgt or InstdAgt"),
            Self::Disagrees(detail) => ("NARR", detail.sentence()),
            Self::NoPayment => ("NARR", "no booked payment has the references and banks of this return"),
            Self::NotReturnable => {
                ("NARR", "the payment is not from bank to bank in one currency: its program has to return it")
            }
            Self::NotDivisible => (
                "NARR",
                "the payment was posted in parts: return each with its own RtrId, and its seq as OrgnlClrSysRef",
            ),
            Self::NoSearch => {
                ("NARR", "the payment has another key, and a search for it needs `tercet level raise`")
            }
            Self::SeveralPayments => ("NARR", "several booked payments have the references of this return"),
            Self::NotPaid => ("AGNT", "the returning bank did not receive the payment"),
            Self::ReturnedMeanwhile => (
                "NARR",
                "another return of its payment was booked at the same time; the next import decides this one",
            ),
            Self::CreditLimit => ("AM23", "it exceeds the receiving bank's limit"),
            Self::Refused(Reason::LimitExceeded) => ("AM04", "it exceeds the paying bank's limit"),
            Self::Refused(Reason::ReversedAlready) => {
                ("AM05", "the payment has been returned or reversed already")
            }
            Self::Refused(Reason::ReversalExceeds) => ("AM09", "it is more than what is left of the payment"),
            Self::Refused(Reason::CurrencyUnknown) => ("AM03", "the journal does not have this currency"),
            Self::Refused(Reason::AccountClosed) => ("AC04", "an account is closed"),
            Self::Refused(Reason::AccountFrozen) => ("AC06", "an account is frozen"),
            Self::Refused(Reason::BusinessDateClosed) => ("TM01", "its business date is closed"),
            Self::Refused(reason) | Self::NotTaken(reason) => ("NARR", reason.describe()),
        }
    }
}

/// The entry that a transaction has in the journal, booked or refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Recorded {
    pub(super) seq: u64,
    pub(super) recorded_at_us: i64,
    pub(super) session: u32,
    /// The business date in which it lies.
    pub(super) date: BusinessDate,
}

/// What has become of a transaction. One is kept for each of a message's transactions, so it owns no text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It has an entry. Without a cause, that is booked.
    Recorded { entry: Recorded, cause: Option<Cause>, is_rolled: bool },
    /// It has none.
    Unrecorded(Cause),
}

impl Verdict {
    /// The verdict of a receipt with a seq, for an entry of the business date `asked`. Its first posting is the debit.
    pub(super) fn of_receipt(receipt: &v1::Receipt, asked: BusinessDate) -> Self {
        let cause = receipt.refused.as_ref().map(|told| {
            match EntryResult::from_proto(Some(told)).and_then(EntryResult::refused) {
                Some(refused) if (refused.reason, refused.posting) == (Reason::LimitExceeded, Some(1)) => {
                    Cause::CreditLimit
                }
                Some(refused) => Cause::Refused(refused.reason),
                None => Cause::Refused(Reason::EntryRefused),
            }
        });
        let date = BusinessDate::parse(&receipt.accounting_date).unwrap_or(asked);
        let entry = Recorded {
            seq: receipt.seq,
            recorded_at_us: receipt.recorded_at_us,
            session: receipt.session,
            date,
        };
        Self::Recorded { entry, cause, is_rolled: date != asked }
    }

    /// None: it is booked.
    pub(super) const fn cause(self) -> Option<Cause> {
        match self {
            Self::Recorded { cause, .. } => cause,
            Self::Unrecorded(cause) => Some(cause),
        }
    }

    pub(super) const fn entry(self) -> Option<Recorded> {
        match self {
            Self::Recorded { entry, .. } => Some(entry),
            Self::Unrecorded(_) => None,
        }
    }

    /// Where it is booked.
    pub(super) fn booking(self) -> Option<Booking> {
        let Recorded { seq, recorded_at_us, date, .. } = self.entry().filter(|_| self.cause().is_none())?;
        Some(Booking { seq, recorded_at_us, date })
    }

    pub(super) const fn status(self) -> Status {
        match (self.cause(), self) {
            (Some(cause), _) => cause.status(),
            (None, Self::Recorded { is_rolled: true, .. }) => Status::Changed,
            (None, _) => Status::Accepted,
        }
    }

    /// Why `transaction`, whose verdict this is, is not booked.
    pub(super) fn reason(self, transaction: &Transaction<'_>) -> Option<StatusReason> {
        let (code, sentence) = match &transaction.fault {
            Some(fault) => (fault.code.code(), fault.sentence.as_str()),
            None => self.cause()?.code_and_sentence(),
        };
        Some(StatusReason { code, sentence: sentence.to_owned() })
    }
}

/// What a return may say of its payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    MessageId,
    MessageType,
    Reference,
    Amount,
    Date,
    Agent,
    Count,
    Sum,
}

impl Detail {
    pub(super) const fn sentence(self) -> &'static str {
        match self {
            Self::MessageId => "the payment with these references came in another message than OrgnlMsgId",
            Self::MessageType => "the payment with these references is of another type than OrgnlMsgNmId",
            Self::Reference => {
                "the payment has another OrgnlInstrId, OrgnlEndToEndId, OrgnlTxId or OrgnlClrSysRef"
            }
            Self::Amount => {
                "the payment has another amount or currency than OrgnlIntrBkSttlmAmt or OrgnlTxRef"
            }
            Self::Date => "the payment has another date than OrgnlIntrBkSttlmDt or OrgnlTxRef",
            Self::Agent => "the payment has another DbtrAgt or CdtrAgt than OrgnlTxRef",
            Self::Count => "NbOfTxs is not the number of that message's payments to the returning bank",
            Self::Sum => "the total is not the sum of that message's payments to the returning bank",
        }
    }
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
        let receipt =
            v1::Receipt { seq: 1, accounting_date: accounting_date.into(), refused, ..Default::default() };
        Verdict::of_receipt(&receipt, example().date.unwrap())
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
            (Cause::Objection(Objection::Announcement), ("RJCT", "AG03")),
            (Cause::KeyTaken, ("RJCT", "AM05")),
        ] {
            assert_eq!(answer(Verdict::Unrecorded(cause)), expected);
        }
    }
}
