//! Why a message or a transaction is refused, as an ISO 20022 status reason.

use std::fmt;

/// The reason codes for faults of a file, in the order in which they are looked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultCode {
    /// FF01: the file or the element cannot be read.
    Unreadable,
    /// CH21: the message has no `MsgId`.
    NoMessageId,
    /// AM18: `NbOfTxs` is not the number of transactions.
    WrongCount,
    /// AM10: the control sum is not the sum of the amounts.
    WrongSum,
    /// AM12: the amount is missing or is no decimal number.
    NoAmount,
    /// AM03: the currency has no minor unit, or is none.
    NoCurrency,
    /// CH20: the amount has more decimals than its currency.
    TooPrecise,
    /// AM01: the amount is zero.
    Zero,
    /// AM02: the amount is more than 2^63-1 minor units.
    TooLarge,
    /// DT01: the date is missing or is none.
    NoDate,
    /// CH16: a reference is malformed.
    BadReference,
    /// RC03: the paying bank has no identifier.
    NoDebitedAgent,
    /// RC04: the receiving bank has no identifier.
    NoCreditedAgent,
}

impl FaultCode {
    /// The four characters of ISO's `ExternalStatusReason1Code`.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Unreadable => "FF01",
            Self::NoMessageId => "CH21",
            Self::WrongCount => "AM18",
            Self::WrongSum => "AM10",
            Self::NoAmount => "AM12",
            Self::NoCurrency => "AM03",
            Self::TooPrecise => "CH20",
            Self::Zero => "AM01",
            Self::TooLarge => "AM02",
            Self::NoDate => "DT01",
            Self::BadReference => "CH16",
            Self::NoDebitedAgent => "RC03",
            Self::NoCreditedAgent => "RC04",
        }
    }
}

/// A fault with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The reason code.
    pub code: FaultCode,
    /// What is wrong, without a full stop. Text from the file is cut, and its hidden characters are escaped.
    pub sentence: String,
}

impl Fault {
    pub(crate) fn new(code: FaultCode, sentence: impl Into<String>) -> Self {
        Self { code, sentence: sentence.into() }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.code(), self.sentence)
    }
}
