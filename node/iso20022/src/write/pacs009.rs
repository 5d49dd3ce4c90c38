//! Writes a pacs.009.001.08, in which banks pay each other.
//!
//! Invariant: the header's total is exact, or left out because it has too many digits.

use std::io::Write;

use tercet_interbank::MAX_AMOUNT;
use tercet_interbank::Transfer;

use super::xml::{Definition, Heading, Xml};
use super::{WriteError, decimal};

const DEFINITION: Definition = Definition { name: "pacs.009.001.08", root: "FICdtTrf" };

/// Transactions of one date and currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instructions<'a> {
    /// `IntrBkSttlmDt`, as `YYYY-MM-DD`.
    pub date: &'a str,
    /// ISO 4217 code.
    pub currency: &'a str,
    /// The currency's decimals.
    pub digits: u32,
    /// The remittance text of each transaction.
    pub purpose: &'a str,
    /// At least one.
    pub transfers: &'a [Transfer],
}

/// Writes a whole message. `Dbtr` and `Cdtr` say who pays whom. Each transaction names `instructing_agent` as its `InstgAgt`.
///
/// # Errors
/// See [`WriteError`].
pub fn write(
    out: &mut impl Write,
    heading: &Heading<'_>,
    instructions: &Instructions<'_>,
    instructing_agent: Option<&str>,
) -> Result<(), WriteError> {
    let &Instructions { date, currency, digits, purpose, transfers } = instructions;
    if transfers.is_empty() {
        return Err(WriteError::Empty);
    }
    let mut xml = Xml::begin(DEFINITION, heading)?;
    xml.text("NbOfTxs", &transfers.len().to_string(), 15);
    let total: i128 = transfers.iter().map(|transfer| i128::from(transfer.amount)).sum();
    if total <= MAX_AMOUNT.into() {
        xml.text("CtrlSum", &decimal(total, digits), 35);
        xml.amount("TtlIntrBkSttlmAmt", total.unsigned_abs(), currency, digits)?;
    }
    xml.date("IntrBkSttlmDt", date)?.text("SttlmInf/SttlmMtd", "CLRG", 4).close("GrpHdr");
    for Transfer { id, uetr, debtor, creditor, amount } in transfers {
        xml.open("CdtTrfTxInf").open("PmtId").text("InstrId", id, 35).text("EndToEndId", id, 35);
        xml.text("TxId", id, 35).uetr("UETR", uetr).close("PmtId");
        xml.amount("IntrBkSttlmAmt", (*amount).into(), currency, digits)?;
        if let Some(agent) = instructing_agent {
            xml.agent("InstgAgt", agent);
        }
        xml.agent("Dbtr", debtor).agent("Cdtr", creditor).text("RmtInf/Ustrd", purpose, 140);
        xml.close("CdtTrfTxInf").write_to(out)?;
    }
    xml.end(DEFINITION, heading).write_to(out)
}
