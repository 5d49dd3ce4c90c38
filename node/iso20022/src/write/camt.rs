//! What camt.053 and camt.054 have in common: the account, and its entries.
//!
//! Invariant: one booked posting is one `Ntry`, on a line of its own, with the references by which a bank finds it in its own books.

use std::borrow::Cow;

use tercet_interbank::derived_id;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::WriteError;
use super::xml::{Definition, Heading, Xml, account_id};

/// The account of a statement or notification, in one currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Account<'a> {
    /// Its name in the journal. `Id` is its [`account_id`], and `Nm` is the name.
    pub name: &'a str,
    /// Its participant. It may be empty.
    pub owner: &'a str,
    /// ISO 4217 code.
    pub currency: &'a str,
    /// The currency's decimals.
    pub digits: u32,
}

pub(super) fn begin(definition: Definition, heading: &Heading<'_>) -> Result<Xml, WriteError> {
    let mut xml = Xml::begin(definition, heading)?;
    xml.text("MsgRcpt/Nm", heading.to, 140).close("GrpHdr");
    Ok(xml)
}

pub(super) const fn direction(is_debit: bool) -> &'static str {
    if is_debit { "DBIT" } else { "CRDT" }
}

impl Account<'_> {
    /// Opens the `Stmt` or `Ntfctn` of this account.
    pub(super) fn open(&self, xml: &mut Xml, element: &str, heading: &Heading<'_>) -> Result<(), WriteError> {
        let id = derived_id(&[heading.id, self.name, self.currency].map(str::as_bytes));
        xml.open(element).text("Id", &id, 35).time("CreDtTm", heading.created_us)?;
        Ok(())
    }

    pub(super) fn write(&self, xml: &mut Xml, servicer: &str) {
        xml.open("Acct").text("Id/Othr/Id", &account_id(self.name), 34).text("Ccy", self.currency, 3);
        xml.text("Nm", self.name, 70).text("Ownr/Nm", self.owner, 140).agent("Svcr", servicer).close("Acct");
    }
}

/// The `AddtlNtryInf` of a settlement's posting.
#[must_use]
pub fn settlement_note(settlement: &v1::Settlement) -> String {
    let what = if settlement.stage() == Stage::Retracted { "Retracted settlement" } else { "Settlement" };
    format!("{what} of session {}, reference {}", settlement.session, settlement.reference)
}

/// Whether a posting undoes an earlier one, as `RvslInd` says.
#[must_use]
pub fn is_reversal(line: &v1::StatementLine) -> bool {
    line.kind() == Kind::Reversal
        || line.settlement.as_ref().is_some_and(|one| one.stage() == Stage::Retracted)
}

/// What a line has as its `ClrSysRef`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClearingReference {
    /// The seq, as in answers and deliveries. A settlement is in neither, and has none.
    Seq,
    /// What the entry's sender has written there, as in packs of versions 1 and 2.
    OfSender,
}

impl ClearingReference {
    fn text(self, line: &v1::StatementLine) -> Cow<'_, str> {
        if self == Self::Seq && line.kind() != Kind::Settlement {
            return line.seq.to_string().into();
        }
        line.references.as_ref().map_or("", |ids| &ids.clearing_system_reference).into()
    }
}

/// `AcctSvcrRef` is the seq and the posting's place, as in `17-0`, and `AddtlTxInf` is the entry's key.
pub(super) fn entry(
    xml: &mut Xml,
    line: &v1::StatementLine,
    digits: u32,
    reference: ClearingReference,
) -> Result<(), WriteError> {
    let (amount, is_debit) = (line.amount.unsigned_abs().into(), line.side() == Side::Debit);
    let place = format!("{}-{}", line.seq, line.posting);
    xml.open("Ntry").amount("Amt", amount, &line.currency, digits)?.text("CdtDbtInd", direction(is_debit), 4);
    if is_reversal(line) {
        xml.text("RvslInd", "true", 4);
    }
    xml.text("Sts/Cd", "BOOK", 4).date("BookgDt/Dt", &line.date)?.text("ValDt/Dt", &line.date, 10);
    xml.text("AcctSvcrRef", &place, 35).text("BkTxCd/Prtry/Cd", line.kind().as_str_name(), 35);

    let none = v1::References::default();
    let ids = line.references.as_ref().unwrap_or(&none);
    xml.open("NtryDtls/TxDtls").open("Refs").text("MsgId", &ids.message_id, 35).text(
        "AcctSvcrRef",
        &place,
        35,
    );
    xml.text("InstrId", &ids.instruction_id, 35).text("EndToEndId", &ids.end_to_end_id, 35);
    xml.uetr("UETR", &ids.uetr).text("TxId", &ids.transaction_id, 35);
    xml.text("ClrSysRef", &reference.text(line), 35).close("Refs");
    xml.amount("Amt", amount, &line.currency, digits)?.text("CdtDbtInd", direction(is_debit), 4);
    if !line.counterparty.is_empty() {
        let path = if is_debit { "RltdPties/CdtrAcct" } else { "RltdPties/DbtrAcct" };
        let id = account_id(&line.counterparty);
        xml.open(path).text("Id/Othr/Id", &id, 34);
        if id != line.counterparty {
            xml.text("Nm", &line.counterparty, 70);
        }
        xml.close(path);
    }
    xml.time("RltdDts/AccptncDtTm", line.recorded_at_us)?.text("AddtlTxInf", &line.key, 500);
    xml.close("NtryDtls/TxDtls");
    if let Some(settlement) = &line.settlement {
        xml.text("AddtlNtryInf", &settlement_note(settlement), 500);
    }
    xml.close("Ntry");
    Ok(())
}
