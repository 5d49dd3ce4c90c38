//! Why a transaction is not booked, and what its bank is told. The bank reads each sentence, so none names a balance or a limit.
//!
//! Invariant: what a later import may book is pending; a rejection whose reason may pass is recorded, so that it stays;
//! no code is ever taken out of [`CODES`].

use tercet_iso20022::message::{FaultCode, Transaction};
use tercet_proto::reason::Reason;

/// How an answer is kept from changing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finality {
    /// It is not: a later import decides.
    Pending,
    /// The rejection follows from the file, or from an entry under the transaction's own key.
    Lasting,
    /// The reason for the rejection may pass, so a NOTE under the transaction's key records it.
    Recorded,
    /// The same for a rejection that holds only for its sender, and so has a key of its own.
    OfSender,
}

/// The codes that a recorded rejection may have.
pub(crate) const CODES: [&str; 14] = [
    "AM05", "AG01", "AG03", "AGNT", "AM03", "MS03", "NARR", "AM04", "AM09", "AM23", "AC04", "AC06", "DT04",
    "TM01",
];

const OF_0_3_0: &str =
    "version 0.3.0 may have answered it so, and its bank may have sent it again since under other references";

macro_rules! causes {
    ($($variant:ident: $finality:ident, $code:literal, $sentence:expr $(, doubt: $doubt:expr)?;)*) => {
        /// See the module's description.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Cause {
            $($variant,)*
            /// It repeats the entry with this seq.
            Duplicate(u64),
            /// It may repeat that entry.
            MayRepeat(u64),
            /// It is a row with that entry's id and date, and differs from it.
            ChangedRow(u64),
            /// A release up to 0.5.0 has rejected it with this code.
            RejectedBefore(&'static str),
            /// The journal has refused it for good.
            Refused(Reason),
            /// The journal has refused it without recording that.
            NotTaken(Reason),
        }

        impl Cause {
            /// Its finality, its ISO 20022 code, and a sentence.
            pub(crate) fn answer(self) -> (Finality, &'static str, &'static str) {
                match self {
                    $(Self::$variant => (Finality::$finality, $code, $sentence),)*
                    Self::Duplicate(_) => (Finality::Recorded, "AM05", "it repeats the transaction that is booked as seq"),
                    Self::MayRepeat(_) => (
                        Finality::Pending,
                        "NARR",
                        "it may repeat a booked transaction, and waits for the clearing house. Do not send it again. An id that is used only once avoids the wait",
                    ),
                    Self::ChangedRow(_) => (
                        Finality::Pending,
                        "NARR",
                        "a row with this id and date is booked and stands; this one differs, and waits for the clearing house. An id that is used only once avoids the wait",
                    ),
                    Self::RejectedBefore(code) => (
                        Finality::Recorded,
                        code,
                        "it was rejected before, and stays rejected; its bank may send it under a new MsgId or id",
                    ),
                    Self::Refused(reason) => of_refusal(reason),
                    Self::NotTaken(reason) => (Finality::Pending, "NARR", reason.describe()),
                }
            }

            /// A journal may get a currency that a file is at fault for.
            pub(crate) fn finality(self, it: &Transaction<'_>) -> Finality {
                match &it.fault {
                    Some(fault) if fault.code == FaultCode::NoCurrency => Finality::Recorded,
                    _ if matches!(self, Self::Refused(_)) => Finality::Recorded,
                    _ => self.answer().0,
                }
            }

            pub(crate) const fn repeated_seq(self) -> Option<u64> {
                match self {
                    Self::Duplicate(seq) | Self::MayRepeat(seq) | Self::ChangedRow(seq) => Some(seq),
                    _ => None,
                }
            }

            /// Why it may be a true payment all the same, which the operator can confirm.
            pub(crate) const fn doubt(self) -> Option<&'static str> {
                match self {
                    $($(Self::$variant => Some($doubt),)?)*
                    Self::RejectedBefore(_) => Some("that bank may have paid it in another way since"),
                    Self::MayRepeat(_) | Self::ChangedRow(_) => Some("ask its bank whether both are meant"),
                    _ => None,
                }
            }
        }
    };
}

causes! {
    // The file. A transaction with a fault has a code and a sentence of its own.
    Fault: Lasting, "FF01", "the transaction is malformed";
    Announcement: Lasting, "AG03", "SttlmMtd COVE, or ADV, only announces a payment: its cover moves the money";
    OtherMethod: Lasting, "AG03", "SttlmMtd is none of CLRG, INDA and INGA";
    Timed: Lasting, "AG03", "settlement is by session, so SttlmTmReq (FrTm, RjctTm, CLSTm) and XpryDtTm cannot be kept";
    Copy: Lasting, "AG03", "CpyDplct says that the message is only for information";
    Test: Recorded, "AG03", "BizSvc or TstCode says that the message is a test";
    Forwarded: Lasting, "RC03", "it has a PrvsInstgAgt, but no InstgAgt that pays";
    NoBanks: Lasting, "RC03", "a group return needs InstgAgt or InstdAgt";
    NoReference: Lasting, "CH21", "it has no UETR, TxId or EndToEndId, by which a repetition could be recognised";
    Repeated: Lasting, "AM05", "an earlier transaction of this message has the same reference";
    NotToPay: Pending, "NARR", "its status does not ask for the payment";

    // The journal's banks, dates and currencies.
    OtherSender: OfSender, "AG01", "the sender is not the paying bank, and is not declared to act for it";
    FutureDate: Pending, "DT04", "its business date is not open yet";
    NoZone: Pending, "NARR", "its only date is an instant, whose business date needs a time zone: the clearing house has to import it with --time-zone";
    UnknownPayer: Pending, "DNOR", "the paying bank has no POSITION account";
    UnknownPayee: Pending, "CNOR", "the receiving bank has no POSITION account";
    OtherDigits: Recorded, "AM03", "the journal has this currency with other decimals than ISO 4217";
    CreditLimit: Lasting, "AM23", "it exceeds the receiving bank's limit";

    // Earlier transactions.
    OtherCustomers: Lasting, "AM05", "a payment with this MsgId and these references is booked, for other customers or another amount";
    ChangedMessage: Pending, "NARR",
        "a payment with this MsgId and these references is booked and stands, but its text has changed; do not send it again unless it is another payment";
    ChangedRejection: Pending, "NARR", "a row with this id, banks and amount was rejected; this one differs only in other columns, and waits for the clearing house",
        doubt: "its bank may have paid it in another way since";
    LeftOut: Pending, "NARR", "it may repeat a transaction that was left out of a recovery, and waits for the clearing house",
        doubt: "it may be wrong, or may have been paid in another way";
    ByOperator: Recorded, "MS03", "the clearing house has rejected it; a payment that was accepted before under its references stands";
    RefusedAsTwin: Recorded, "AM05", "a payment with this date and TxId is booked already", doubt: OF_0_3_0;
    RefusedAsTimed: Recorded, "AG03", "a payment with TillTm may have been refused before, and stays refused", doubt: OF_0_3_0;
    ReturnedMeanwhile: Pending, "NARR", "another return of its payment was booked at the same time; the next import decides this one";

    // The payment of a return.
    NoPayment: Pending, "NARR", "no booked payment has the references and banks of this return";
    SeveralPayments: Pending, "NARR", "several booked payments have the references of this return";
    Undated: Pending, "NARR", "not all dates could be searched for its payment: state OrgnlIntrBkSttlmDt, OrgnlUETR or OrgnlClrSysRef";
    NotPaid: Recorded, "AGNT", "the returning bank did not receive the payment";
    NotReturnable: Pending, "NARR", "the payment is not from bank to bank in one currency: its program has to return it";
    OfWallet: Pending, "NARR", "the payment has moved a customer's account in the journal: its program has to return it";
    PayerUnknown: Pending, "NARR", "the payment's entry does not tell which of its payers has paid this bank: its program has to return it";
    NotDivisible: Pending, "NARR", "the payment was posted in parts: return each with its own RtrId, and its seq as OrgnlClrSysRef";
    WrongMessageId: Pending, "NARR", "the payment with these references came in another message than OrgnlMsgId";
    WrongMessageType: Pending, "NARR", "the payment with these references is of another type than OrgnlMsgNmId";
    WrongReference: Pending, "NARR", "the payment has another OrgnlInstrId, OrgnlEndToEndId, OrgnlTxId, OrgnlUETR or OrgnlClrSysRef";
    WrongAmount: Pending, "NARR", "the payment has another amount or currency than OrgnlIntrBkSttlmAmt or OrgnlTxRef";
    WrongDate: Pending, "NARR", "the payment has another date than OrgnlIntrBkSttlmDt or OrgnlTxRef";
    WrongAgent: Pending, "NARR", "the payment has another DbtrAgt or CdtrAgt than OrgnlTxRef";
    WrongCount: Pending, "NARR", "NbOfTxs is not the number of that message's payments to the returning bank";
    WrongSum: Pending, "NARR", "the total is not the sum of that message's payments to the returning bank";
}

fn of_refusal(reason: Reason) -> (Finality, &'static str, &'static str) {
    let (code, sentence) = match reason {
        Reason::BusinessDateNotOpen => ("DT04", Cause::FutureDate.answer().2),
        Reason::LimitExceeded => ("AM04", "it exceeds the paying bank's limit"),
        Reason::ReversedAlready => ("AM05", "the payment has been returned or reversed already"),
        Reason::ReversalExceeds => ("AM09", "it is more than what is left of the payment"),
        Reason::CurrencyUnknown => ("AM03", "the journal does not have this currency"),
        Reason::AccountClosed => ("AC04", "an account is closed"),
        Reason::AccountFrozen => ("AC06", "an account is frozen"),
        Reason::BusinessDateClosed => ("TM01", "its business date is closed"),
        _ => ("NARR", reason.describe()),
    };
    (Finality::Lasting, code, sentence)
}
