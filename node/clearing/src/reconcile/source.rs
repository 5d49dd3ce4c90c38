//! Reads what a camt.053, a camt.054, a CSV or an xlsx file says of one account.
//!
//! Invariant: a malformed entry of the account refuses the file. Errors name the line, but not the file.

use tercet_iso20022::input::Input;
use tercet_iso20022::read::statement::Statements;
use tercet_iso20022::read::{self, Cause, Form, read_statements};
use tercet_iso20022::table::{self, DecimalMark, Options, Table, TableError};
use tercet_proto::canonical::CurrencySpec;

use super::columns::columns;
use super::error::FileError;
use super::error::{at_line, unreadable};
use super::item::Source;
use super::names::Names;
use super::{camt, rows};

/// How `tercet statement` and packs begin a CSV.
const OWN_HEADER: &str = "\u{feff}type,account,currency,date,seq,";

/// A file that is readable as a whole.
#[derive(Debug)]
pub enum Parsed {
    Xml(Statements),
    /// With whether it has a debit and a credit column in place of an amount.
    Table(Box<Table>, bool),
}

impl Parsed {
    pub fn parse(input: Input, mut options: Options) -> Result<Self, FileError> {
        let (is_xml, is_own) = {
            let head = input.head().map_err(|error| unreadable(Cause::from(error)))?;
            (Form::of(&head) == Form::Xml, head.starts_with(OWN_HEADER.as_bytes()))
        };
        if is_xml {
            let mut file = read_statements(input, options.encoding)?;
            for message in file.messages_mut() {
                if !message.kind.is_camt() {
                    let what = format!("this is a {}, no camt.053 or camt.054", message.kind);
                    return Err(at_line(message.line, &what));
                }
                message.set_zone(options.zone.clone());
            }
            return Ok(Self::Xml(file));
        }
        options.decimal_mark = options.decimal_mark.or(is_own.then_some(DecimalMark::Point));
        let read = |is_split| {
            let columns = columns(is_own, is_split);
            let table = match table::read_in_pieces(&input, &columns, &options) {
                Some(table) => table,
                None => table::read(&read::bytes_of(&input)?, &columns, &options),
            };
            Ok::<_, FileError>(table.map(|table| Self::Table(Box::new(table), is_split)))
        };
        let lacks = |error: &TableError| match error {
            TableError::NoHeader { missing, .. } => missing.len(),
            _ => 0,
        };
        match read(false)? {
            // The refusal is that of the form which the file is closer to.
            Err(first) if lacks(&first) > 0 => {
                read(true)?.map_err(|second| if lacks(&second) < lacks(&first) { second } else { first })
            }
            result => result,
        }
        .map_err(unreadable)
    }

    /// What it says of the account. `known` are the journal's currencies.
    pub(super) fn source(self, names: &Names, known: &[CurrencySpec]) -> Result<Source, FileError> {
        match self {
            Self::Xml(mut file) => {
                for message in file.messages_mut() {
                    message.allow_currencies(known);
                    // A missing MsgId does not matter here, and would hide the faults of entries.
                    message.fault = None;
                }
                camt::read(&file, names, known)
            }
            Self::Table(table, is_split) => rows::read(&table, is_split, names, known),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The period, the balances and the items of the account `A`, whose participant is `AAAACNBJ`.
    fn read(text: &str) -> String {
        read_in(text, "")
    }

    fn read_in(text: &str, zone: &str) -> String {
        let options = Options { zone: zone.parse().ok(), ..Options::default() };
        let names = super::super::names::example();
        let source =
            match Parsed::parse(Vec::from(text).into(), options).and_then(|file| file.source(&names, &[])) {
                Ok(source) => source,
                Err(error) => return error.to_string(),
            };
        let (from, to) = source.period(source.items.iter().filter_map(|item| item.date)).unwrap();
        let mut words = vec![format!("{}-{}", from.number() % 100, to.number() % 100)];
        words.extend(source.balances.iter().map(|one| format!("{:?}={}", one.edge, one.amount)));
        for item in &source.items {
            let line = item.line(&source.spool).unwrap();
            words.push(format!("{}:{}", line.texts().references.transaction_id, item.net()));
        }
        words.join(" ")
    }

    fn statement(account: &str, period: &str, opened: u8, status: &str, amount: &str) -> String {
        let balance = |code, side, day| {
            format!(
                "<Bal><Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry></Tp><Amt Ccy='CNY'>1</Amt><CdtDbtInd>{side}</CdtDbtInd>\
                 <Dt><Dt>2026-01-0{day}</Dt></Dt></Bal>"
            )
        };
        format!(
            "<BkToCstmrStmt><Stmt>{period}<Acct><Id><Othr><Id>{account}</Id></Othr></Id></Acct>{}{}{}\n<Ntry><Amt Ccy='CNY'>{amount}</Amt>\
             <CdtDbtInd>CRDT</CdtDbtInd><Sts>{status}</Sts><BookgDt><Dt>2026-01-05</Dt></BookgDt></Ntry></Stmt></BkToCstmrStmt>",
            balance("OPBD", "DBIT", opened),
            balance("CLAV", "DBIT", 5),
            balance("CLBD", "CRDT", 5),
        )
    }

    #[test]
    fn a_statement_gives_its_period_balances_and_booked_entries() {
        let of = |account| statement(account, "", 5, "BOOK", "2");
        let period =
            "<FrToDt><FrDtTm>2026-01-03T00:00:00</FrDtTm><ToDtTm>2026-01-06T00:00:00</ToDtTm></FrToDt>";
        for (text, expected) in [
            (of("A"), "5-5 Opening=-100 Closing=100 :200"),
            (of("an IBAN"), "5-5 Opening=-100 Closing=100 :200"),
            (statement("B", "", 2, "BOOK", "x") + &of("A"), "5-5 Opening=-100 Closing=100 :200"),
            (of("B") + &of("C"), "it has no account \"A\", but \"B\", \"C\""),
            (statement("A", "", 2, "BOOK", "2"), "3-5 Opening=-100 Closing=100 :200"),
            (statement("A", period, 3, "PDNG", "2"), "3-5 Opening=-100 Closing=100"),
            (statement("A", "", 5, "BOOK", "2,00"), "line 2: the amount is missing or is no decimal number"),
            ("<PmtRtr/>".into(), "line 1: this is a pacs.004, no camt.053 or camt.054"),
        ] {
            assert_eq!(read(&text), expected, "{text}");
        }
    }

    #[test]
    fn an_instant_needs_a_zone_unless_a_balance_gives_the_date() {
        let period =
            "<FrToDt><FrDtTm>2026-01-04T16:00:00Z</FrDtTm><ToDtTm>2026-01-05T15:59:59Z</ToDtTm></FrToDt>";
        let dated = statement("A", period, 5, "BOOK", "2");
        let expected = "5-5 Opening=-100 Closing=100 :200";
        assert_eq!(read(&dated), expected);
        for parent in ["<BookgDt>", "<Dt>"] {
            let timed = dated.replace(
                &format!("{parent}<Dt>2026-01-05</Dt>"),
                &format!("{parent}<DtTm>2026-01-04T23:30:00Z</DtTm>"),
            );
            assert!(read(&timed).contains("--time-zone"), "{parent}");
            assert_eq!(read_in(&timed, "Asia/Shanghai"), expected);
        }
    }

    #[test]
    fn a_detail_counts_with_its_amount_in_the_currency_of_its_entry() {
        let detail = |booked| {
            format!(
                "<TxDtls><Amt Ccy='USD'>1</Amt><AmtDtls><TxAmt><Amt Ccy='CNY'>{booked}</Amt></TxAmt></AmtDtls></TxDtls>"
            )
        };
        let details = format!("<NtryDtls>{}{}</NtryDtls></Ntry>", detail(7), detail(8));
        let text = statement("A", "", 5, "BOOK", "15").replace("</Ntry>", &details);
        assert_eq!(read(&text), "5-5 Opening=-100 Closing=100 :700 :800");
    }

    #[test]
    fn a_table_has_banks_sides_or_signs() {
        let own = "\u{feff}type,account,currency,date,seq,side,amount,balance,transaction_id,key\n\
                   opening,A,KWD,2026-01-04,,,,-1.000,,\n\
                   entry,A,KWD,2026-01-05,7,CREDIT,2.000,1.000,'=1,k\n\
                   entry,B,KWD,2026-01-05,7,DEBIT,2.000,1.000,'=1,k\n\
                   closing,A,KWD,2026-01-06,,,,1.000,,\n";
        let payments = "id;date;from;to;amount;currency\n\
                        1;2026-01-05;AAAACNBJ100;B;1,50;CNY\n\
                        2;2026-01-05;B;A;2;CNY\n\
                        3;2026-01-06;AAAACNBJ200;B;3;CNY\n";
        for (text, expected) in [
            (own, "4-6 Opening=-1000 Closing=1000 =1:2000"),
            (payments, "5-6 1:-150 2:200"),
            ("date,amount,currency,tx_id\n2026-01-05,-1,JPY,a\n2026-01-07,2,JPY,b\n", "5-7 a:-1 b:2"),
            ("date,amount,currency,D/K\n2026-01-05,1,JPY,D\n2026-01-05,2,JPY,K\n", "5-5 :-1 :2"),
            ("date,amount,currency,S/H\n2026-01-05,1,JPY,S\n2026-01-05,2,JPY,H\n", "5-5 :-1 :2"),
            (
                "date,amount,currency,side\n2026-01-05,1,JPY,out\n",
                "line 2: side \"out\" is neither DEBIT nor CREDIT",
            ),
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }
}
