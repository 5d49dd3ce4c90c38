//! What an XML file holds: messages and their transactions. [`crate::read`] makes them.
//!
//! Invariants:
//! - A text that the file does not have is empty. No text has blanks at an end, or depends on how the file spells it.
//! - A message keeps its values packed, in fewer bytes than the file needs for them. A [`Transaction`] is a view that is made and
//!   judged when it is asked for, and allocates only for a fault.

mod amount;
mod fault;
pub(crate) mod judge;
mod particulars;
pub(crate) mod values;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use tercet_calendar::{Instant, Zone};
use tercet_proto::canonical::{BusinessDate, CurrencySpec, sha256};
use tercet_proto::limits::MAX_PAYLOAD_BYTES;

pub use amount::minor_units;
pub use fault::{Fault, FaultCode};
pub use particulars::{Chain, GroupReturn, Header, OtherMessage, Particulars};
use values::{Field, Rows, Values};

/// The messages that are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageType {
    /// Customer credit transfer.
    Pacs008,
    /// Financial institution credit transfer.
    Pacs009,
    /// Payment return.
    Pacs004,
    /// Payment status report.
    Pacs002,
    /// Statement.
    Camt053,
    /// Debit and credit notification.
    Camt054,
}

impl MessageType {
    /// The name without a version, such as `pacs.008`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pacs008 => "pacs.008",
            Self::Pacs009 => "pacs.009",
            Self::Pacs004 => "pacs.004",
            Self::Pacs002 => "pacs.002",
            Self::Camt053 => "camt.053",
            Self::Camt054 => "camt.054",
        }
    }

    /// Whether its transactions move money. The others only report.
    #[must_use]
    pub const fn moves_money(self) -> bool {
        matches!(self, Self::Pacs008 | Self::Pacs009 | Self::Pacs004)
    }

    /// Whether it reports the entries of accounts.
    #[must_use]
    pub const fn is_camt(self) -> bool {
        matches!(self, Self::Camt053 | Self::Camt054)
    }
}

impl fmt::Display for MessageType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One message of a file. All messages of a file share its text, which is freed with the last of them.
#[derive(Debug, Clone)]
pub struct Message {
    /// Its type.
    pub kind: MessageType,
    /// The version that its namespace names: 8 for `pacs.008.001.08`.
    pub version: Option<u8>,
    /// The line at which it begins, from 1.
    pub line: u32,
    /// The fault that refuses all its transactions: CH21, AM18 or AM10.
    pub fault: Option<Fault>,
    /// The `Stmt` or `Ntfctn` elements of a camt.053 or camt.054.
    pub reports: Vec<AccountReport>,
    pub(crate) group: Values,
    pub(crate) rows: Rows,
    pub(crate) text: Arc<String>,
    pub(crate) currencies: Vec<CurrencySpec>,
    pub(crate) zone: Option<Zone>,
    pub(crate) header: Arc<Header>,
    /// The identifiers that have the form of a BIC, but are given as something else.
    pub(crate) members: BTreeSet<String>,
}

impl Message {
    /// The type with its version, if it has one: `pacs.008.001.08` or `pacs.008`.
    #[must_use]
    pub fn type_name(&self) -> String {
        match self.version {
            Some(version) => format!("{}.001.{version:02}", self.kind),
            None => self.kind.name().to_owned(),
        }
    }

    /// `GrpHdr/MsgId`.
    #[must_use]
    pub fn id(&self) -> &str {
        self.group.get(Field::MessageId)
    }

    /// `GrpHdr/CreDtTm` as the file has it. It may be no valid time.
    #[must_use]
    pub fn created(&self) -> &str {
        self.group.get(Field::Created)
    }

    /// The number of its transactions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether it has no transaction.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The transaction at `index`, from 0.
    #[must_use]
    pub fn transaction(&self, index: usize) -> Option<Transaction<'_>> {
        Some(judge::transaction(self, index, &self.rows.get(index)?))
    }

    /// Its transactions, in the order of the file.
    pub fn transactions(&self) -> impl Iterator<Item = Transaction<'_>> {
        (0..self.len()).filter_map(|index| self.transaction(index))
    }

    /// Accepts the currencies of a journal, too. Without this, a currency to which ISO 4217 gives no minor unit is AM03.
    pub fn allow_currencies(&mut self, currencies: &[CurrencySpec]) {
        let is_other = |currency: &&CurrencySpec| CurrencySpec::of_iso(&currency.code_text()).is_none();
        self.currencies = currencies.iter().filter(is_other).copied().collect();
    }

    /// Sets the zone in which its instants have their dates.
    pub fn set_zone(&mut self, zone: Option<Zone>) {
        self.zone = zone;
    }

    /// The business date of one of its dates or times. None: it is an instant, and there is no zone.
    #[must_use]
    pub fn business_date(&self, stated: StatedDate) -> Option<BusinessDate> {
        stated.instant.map_or(Some(stated.written), |instant| self.zone.as_ref()?.date_at(instant))
    }
}

/// An `ISODate` or `ISODateTime`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatedDate {
    /// The date that it begins with.
    pub written: BusinessDate,
    instant: Option<Instant>,
}

impl StatedDate {
    /// None: the text is neither.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self { written: judge::date_of(text)?, instant: Instant::parse(text) })
    }
}

/// A payment, a return, a status, or an entry of an account. If it has a fault, its texts only show what the file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction<'a> {
    /// Its place in the message, from 1.
    pub position: usize,
    /// The line at which it begins, from 1.
    pub line: u32,
    /// `InstrId`. In pacs.004 and pacs.002, this and the next three are those of the original payment.
    pub instruction_id: &'a str,
    /// `EndToEndId`.
    pub end_to_end_id: &'a str,
    /// `TxId`.
    pub tx_id: &'a str,
    /// `UETR`, in lower case.
    pub uetr: &'a str,
    /// `ClrSysRef`.
    pub clearing_system_reference: &'a str,
    /// `RtrId` of a return.
    pub return_id: &'a str,
    /// The date as it is written, without a time or a zone: the settlement date, or the booking date of an entry.
    pub date_text: &'a str,
    /// The date, if it is one. A payment or return without a fault has it.
    pub date: Option<BusinessDate>,
    /// The date as it is written. That of an instant may be another than its date in the zone.
    pub written_date: Option<BusinessDate>,
    /// Whether it is dated by an instant, and there is no zone. Then `date` is only the written one, and no business date.
    pub needs_zone: bool,
    /// Whether the message has no settlement date, so that the date is that of `CreDtTm`.
    pub is_date_of_creation: bool,
    /// The currency code.
    pub currency: &'a str,
    /// The amount as the file has it.
    pub amount_text: &'a str,
    /// The amount, if it is a good one; so also beside another fault. A payment or return without a fault has it, and a status never.
    pub amount: Option<Amount>,
    /// The bank that pays: its BIC without a branch code `XXX`, else `MmbId`, else `Othr/Id`. A return may name none.
    pub debited_agent: &'a str,
    /// The bank that is paid.
    pub credited_agent: &'a str,
    /// What else a pacs.004 or pacs.002 says of the original payment.
    pub original: Original<'a>,
    /// `TxSts` or else `GrpSts` of a pacs.002; `Sts` of an entry, such as `BOOK`.
    pub status: &'a str,
    /// The reason code of a pacs.002.
    pub reason: &'a str,
    /// The side of an entry.
    pub direction: Option<Direction>,
    /// `AcctSvcrRef` of an entry.
    pub servicer_reference: &'a str,
    /// Its element, with line feeds as line ends.
    pub xml: &'a str,
    /// Its first fault, or that of its message. None: it can be booked.
    pub fault: Option<Fault>,
}

impl<'a> Transaction<'a> {
    /// The payload of its entry: its XML in UTF-8, or the 32 bytes of that text's SHA-256 above 64 KiB.
    #[must_use]
    pub fn payload(&self) -> Cow<'a, [u8]> {
        match self.xml.as_bytes() {
            xml if xml.len() <= MAX_PAYLOAD_BYTES => Cow::Borrowed(xml),
            xml => Cow::Owned(sha256(xml).to_vec()),
        }
    }

    /// `CRDT` or `DBIT` of an entry, the status and reason of a pacs.002, or `date from CreDtTm`.
    #[must_use]
    pub fn detail(&self) -> String {
        match self.direction {
            Some(direction) => direction.code().to_owned(),
            None if self.is_date_of_creation => "date from CreDtTm".to_owned(),
            None => format!("{} {}", self.status, self.reason).trim().to_owned(),
        }
    }
}

/// An exact amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Amount {
    /// Its minor units. Only an entry of an account may have 0.
    pub minor_units: i64,
    /// Its currency.
    pub currency: CurrencySpec,
}

/// The payment that a return or a status refers to. Nothing of this is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Original<'a> {
    /// `OrgnlMsgId` of the transaction, else of the group.
    pub message_id: &'a str,
    /// `OrgnlMsgNmId`, such as `pacs.008.001.08`.
    pub message_type: &'a str,
    /// `OrgnlIntrBkSttlmDt`, else `OrgnlTxRef/IntrBkSttlmDt`.
    pub date: Option<BusinessDate>,
    /// `OrgnlTxRef/DbtrAgt`.
    pub debtor_agent: &'a str,
    /// `OrgnlTxRef/CdtrAgt`.
    pub creditor_agent: &'a str,
}

/// The side of an entry or a balance, as the account's owner sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// `DBIT`.
    Debit,
    /// `CRDT`.
    Credit,
}

impl Direction {
    /// `DBIT` or `CRDT`.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Debit => "DBIT",
            Self::Credit => "CRDT",
        }
    }

    /// The direction with this code.
    #[must_use]
    pub fn of_code(code: &str) -> Option<Self> {
        [Self::Debit, Self::Credit].into_iter().find(|direction| direction.code() == code)
    }
}

/// What a camt.053 or camt.054 says of one account.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccountReport {
    /// The line at which it begins.
    pub line: u32,
    /// The account's `IBAN` or `Othr/Id`.
    pub account: String,
    /// The account's `Nm`.
    pub name: String,
    /// The account's `Ccy`.
    pub currency: String,
    /// The first date of `FrToDt`.
    pub from: Option<StatedDate>,
    /// The last date of `FrToDt`.
    pub to: Option<StatedDate>,
    /// Its balances.
    pub balances: Vec<Balance>,
}

/// A balance of a camt.053.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Balance {
    /// The line at which it begins.
    pub line: u32,
    /// Its type, such as `OPBD` or `CLBD`.
    pub code: String,
    /// Its subtype, such as `INTM` between two pages.
    pub subtype: String,
    /// Its date.
    pub date: Option<StatedDate>,
    /// The currency code.
    pub currency: String,
    /// The amount as the file has it.
    pub amount_text: String,
    /// `Credit` if the owner has the money.
    pub direction: Option<Direction>,
}
