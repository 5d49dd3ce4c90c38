//! What a payment or return says beside its [`Transaction`], and what a file says around its messages. Nothing of this is judged here.

use tercet_proto::canonical::BusinessDate;

use super::values::{Field, Row};
use super::{Message, StatedDate, Transaction, judge};

/// The elements that ask for settlement at a certain time.
const TIMES: [Field; 4] = [Field::FromTime, Field::RejectTime, Field::ClsTime, Field::Expiry];

/// What the envelope says of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Header {
    /// `AppHdr/Fr`, named as an agent is.
    pub sender: String,
    /// `AppHdr/BizSvc`.
    pub service: String,
    /// `AppHdr/CpyDplct`.
    pub copy: String,
    /// `TstCode` of a bulk file.
    pub test_code: String,
}

/// A document that is none of the messages that are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherMessage {
    /// The line at which it begins.
    pub line: u32,
    /// Its type, such as `pacs.003`, or else the name of its element.
    pub name: String,
    /// Whether it is known to ask for nothing.
    pub is_report: bool,
}

/// The banks of a payment. None: the element is not there. Empty: it has no identifier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Chain<'a> {
    /// `Dbtr` of a pacs.009.
    pub debtor: Option<&'a str>,
    /// `DbtrAgt`.
    pub debtor_agent: Option<&'a str>,
    /// `PrvsInstgAgt1` to `3`.
    pub previous: [Option<&'a str>; 3],
    /// `InstgAgt` of the transaction, or of the group.
    pub instructing: Option<&'a str>,
    /// `InstdAgt` of the transaction, or of the group.
    pub instructed: Option<&'a str>,
    /// `IntrmyAgt1` to `3`.
    pub intermediaries: [Option<&'a str>; 3],
    /// `CdtrAgt`.
    pub creditor_agent: Option<&'a str>,
    /// `Cdtr` of a pacs.009.
    pub creditor: Option<&'a str>,
}

/// The further elements of a payment or return, as the file has them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Particulars<'a> {
    /// Its banks.
    pub chain: Chain<'a>,
    /// Whether `InstdAgt` is that of the whole group.
    pub is_addressed_by_group: bool,
    /// `SttlmMtd`.
    pub settlement_method: &'a str,
    /// Whether `SttlmInf` names a reimbursement agent.
    pub is_reimbursed: bool,
    /// `LclInstrm`.
    pub local_instrument: &'a str,
    /// Whether it has `FrTm`, `RjctTm`, `CLSTm` or `XpryDtTm`.
    pub is_timed: bool,
    /// Whether it has `TillTm`.
    pub has_till_time: bool,
    /// Of a return: `OrgnlIntrBkSttlmAmt` and `OrgnlTxRef/IntrBkSttlmAmt`, with their currencies.
    pub original_amounts: [Option<(&'a str, &'a str)>; 2],
    /// Of a return: `OrgnlIntrBkSttlmDt` and `OrgnlTxRef/IntrBkSttlmDt`.
    pub original_dates: [Option<&'a str>; 2],
}

/// What a pacs.004 without transactions says of the message that it returns whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupReturn<'a> {
    /// `NbOfTxs`.
    pub count: Option<&'a str>,
    /// `TtlRtrdIntrBkSttlmAmt` and `CtrlSum`.
    pub sums: [Option<&'a str>; 2],
    /// The currency of the former.
    pub currency: Option<&'a str>,
    /// The day of `OrgnlCreDtTm`: in the zone if there is one, and else as it is written.
    pub original_created: Option<BusinessDate>,
}

impl Message {
    /// What its envelope says of it.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Whether it names this bank by a member id or another id that only looks like a BIC.
    #[must_use]
    pub fn names_as_member(&self, bank: &str) -> bool {
        self.members.contains(bank)
    }

    /// Whether any transaction has `TillTm`.
    #[must_use]
    pub fn has_till_time(&self) -> bool {
        (0..self.len())
            .filter_map(|index| self.rows.get(index))
            .any(|row| self.particulars(&row).has_till_time)
    }

    /// The transaction at `index` with its particulars. A group return stands at 0, without an amount and references.
    #[must_use]
    pub fn instruction(&self, index: usize) -> Option<(Transaction<'_>, Particulars<'_>)> {
        let whole = || (index == 0 && self.group_return().is_some()).then(|| Row::empty(self.line));
        let row = self.rows.get(index).or_else(whole)?;
        Some((judge::transaction(self, index, &row), self.particulars(&row)))
    }

    /// None: it is no group return.
    #[must_use]
    pub fn group_return(&self) -> Option<GroupReturn<'_>> {
        judge::is_group_return(self.kind, &self.group, self.len()).then(|| GroupReturn {
            count: self.group.find(Field::Count),
            sums: [Field::Total, Field::ControlSum].map(|field| self.group.find(field)),
            currency: self.group.find(Field::Currency),
            original_created: StatedDate::parse(self.group.get(Field::OriginalCreated))
                .map(|it| self.business_date(it).unwrap_or(it.written)),
        })
    }

    fn particulars<'a>(&'a self, row: &Row<'a>) -> Particulars<'a> {
        let find = |field| row.find(field).or_else(|| self.group.find(field));
        let amount = |amount, currency| Some((row.find(amount)?, row.get(currency)));
        let reimbursing = [Field::Reimbursing1, Field::Reimbursing2, Field::Reimbursing3];
        Particulars {
            chain: Chain {
                debtor: find(Field::Debtor),
                debtor_agent: find(Field::DebtorAgent),
                previous: [Field::Previous1, Field::Previous2, Field::Previous3].map(find),
                instructing: find(Field::InstructingAgent),
                instructed: find(Field::InstructedAgent),
                intermediaries: [Field::Intermediary1, Field::Intermediary2, Field::Intermediary3].map(find),
                creditor_agent: find(Field::CreditorAgent),
                creditor: find(Field::Creditor),
            },
            is_addressed_by_group: row.find(Field::InstructedAgent).is_none()
                && self.group.find(Field::InstructedAgent).is_some(),
            settlement_method: find(Field::SettlementMethod).unwrap_or_default(),
            is_reimbursed: reimbursing.into_iter().any(|field| find(field).is_some()),
            local_instrument: find(Field::LocalInstrument).unwrap_or_default(),
            is_timed: TIMES.into_iter().any(|field| find(field).is_some()),
            has_till_time: find(Field::TillTime).is_some(),
            original_amounts: [
                amount(Field::OriginalAmount, Field::OriginalCurrency),
                amount(Field::SecondAmount, Field::SecondCurrency),
            ],
            original_dates: [row.find(Field::OriginalDate), row.find(Field::ReferencedDate)],
        }
    }
}
