//! Writes a camt.053.001.08, a statement, line by line.
//!
//! Invariant: a `Stmt` is ended only if its lines lead from its opening to its closing balance.
//!
//! A file is [`begin`], at least one [`Statement`], and [`end`]. Each call takes its output, and the pieces only have to be joined in that
//! order. So one pass over a day can write many files, and keep a bank's second `Stmt` aside until its first is ended.

use std::io::Write;

use tercet_proto::v1;
use tercet_proto::v1::posting::Side;

use super::WriteError;
use super::camt::{self, Account, ClearingReference};
use super::xml::{Definition, Heading, Xml};

const DEFINITION: Definition = Definition { name: "camt.053.001.08", root: "BkToCstmrStmt" };

/// A balance at the beginning or the end of a business date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Balance<'a> {
    /// `YYYY-MM-DD`
    pub date: &'a str,
    /// Credits less debits, in minor units.
    pub amount: i128,
}

/// Writes what goes before the first `Stmt`.
///
/// # Errors
/// See [`WriteError`].
pub fn begin(out: &mut impl Write, heading: &Heading<'_>) -> Result<(), WriteError> {
    camt::begin(DEFINITION, heading)?.write_to(out)
}

/// Writes what follows the last `Stmt`.
///
/// # Errors
/// Those of `out`.
pub fn end(out: &mut impl Write, heading: &Heading<'_>) -> Result<(), WriteError> {
    Xml::resume(2).end(DEFINITION, heading).write_to(out)
}

/// The `Stmt` of one account and currency, while it is written.
#[derive(Debug)]
pub struct Statement {
    account: String,
    currency: String,
    digits: u32,
    reference: ClearingReference,
    /// What the lines still have to add.
    missing: i128,
    xml: Xml,
}

impl Statement {
    /// Writes the account, and its balances as OPBD and CLBD.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn begin(
        out: &mut impl Write,
        heading: &Heading<'_>,
        account: &Account<'_>,
        opening: Balance<'_>,
        closing: Balance<'_>,
    ) -> Result<Self, WriteError> {
        let mut xml = Xml::resume(2);
        account.open(&mut xml, "Stmt", heading)?;
        xml.open("FrToDt").text("FrDtTm", &format!("{}T00:00:00", opening.date), 19);
        xml.text("ToDtTm", &format!("{}T23:59:59", closing.date), 19).close("FrToDt");
        account.write(&mut xml, heading.from);
        for (code, balance) in [("OPBD", opening), ("CLBD", closing)] {
            xml.open("Bal").text("Tp/CdOrPrtry/Cd", code, 4);
            xml.amount("Amt", balance.amount.unsigned_abs(), account.currency, account.digits)?;
            xml.text("CdtDbtInd", camt::direction(balance.amount < 0), 4);
            xml.date("Dt/Dt", balance.date)?.close("Bal");
        }
        xml.write_to(out)?;
        let (name, currency) = (account.name.to_owned(), account.currency.to_owned());
        Ok(Self {
            account: name,
            currency,
            digits: account.digits,
            reference: ClearingReference::Seq,
            missing: closing.amount - opening.amount,
            xml,
        })
    }

    /// Chooses the `ClrSysRef` of its lines, which is the seq otherwise.
    #[must_use]
    pub fn with_reference(self, reference: ClearingReference) -> Self {
        Self { reference, ..self }
    }

    /// Writes an `Ntry`. The line's `balance` is not used.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn line(&mut self, out: &mut impl Write, line: &v1::StatementLine) -> Result<(), WriteError> {
        if line.currency != self.currency {
            return Err(self.unbalanced());
        }
        let amount = i128::from(line.amount);
        self.missing -= if line.side() == Side::Debit { -amount } else { amount };
        camt::entry(&mut self.xml, line, self.digits, self.reference)?;
        self.xml.write_to(out)
    }

    /// Ends the `Stmt`.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn end(mut self, out: &mut impl Write) -> Result<(), WriteError> {
        if self.missing != 0 {
            return Err(self.unbalanced());
        }
        self.xml.close("Stmt").write_to(out)
    }

    fn unbalanced(&self) -> WriteError {
        WriteError::Unbalanced { account: self.account.clone(), currency: self.currency.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(opening: i128, debit: i64, closing: i128) -> Result<String, WriteError> {
        let heading = Heading { id: "M", created_us: 0, from: "TERCET", to: "<b>", envelope: false };
        let account = Account { name: "<b>", owner: "", currency: "CNY", digits: 2 };
        let on = |amount| Balance { date: "2026-01-05", amount };
        let line = v1::StatementLine {
            seq: 7,
            date: "2026-01-05".into(),
            side: Side::Debit.into(),
            amount: debit,
            currency: "CNY".into(),
            references: Some(v1::References {
                transaction_id: "T1".into(),
                clearing_system_reference: "OWN".into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut out = Vec::new();
        begin(&mut out, &heading)?;
        let mut statement = Statement::begin(&mut out, &heading, &account, on(opening), on(closing))?;
        statement.line(&mut out, &line)?;
        statement.end(&mut out)?;
        end(&mut out, &heading)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn balances_have_a_direction_and_lines_their_references() {
        let text = written(100, 150, -50).unwrap();
        for part in [
            "OPBD</Cd></CdOrPrtry></Tp><Amt Ccy=\"CNY\">1.00</Amt><CdtDbtInd>CRDT<",
            "CLBD</Cd></CdOrPrtry></Tp><Amt Ccy=\"CNY\">0.50</Amt><CdtDbtInd>DBIT<",
            "<Ntry><Amt Ccy=\"CNY\">1.50</Amt><CdtDbtInd>DBIT<",
            "<TxId>T1</TxId><ClrSysRef>7<",
            "<Id>&lt;b&gt;</Id>",
            "</Ntry>\n    </Stmt>\n  </BkToCstmrStmt>\n</Document>\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn a_statement_that_would_be_wrong_is_refused() {
        assert!(matches!(written(100, 150, -49), Err(WriteError::Unbalanced { .. })));
        assert!(matches!(written(i128::MAX, 1, i128::MIN), Err(WriteError::AmountTooLong(_))));
    }
}
