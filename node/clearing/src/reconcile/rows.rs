//! Reads what a CSV or xlsx file says of one account.
//!
//! Invariant: each row is an item, a balance or a total, is between other banks, or is named. So is each column with a value.

use std::collections::BTreeSet;

use tercet_iso20022::message::Direction;
use tercet_iso20022::table::{Row, Table, Warning};
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::text::quote;

use super::columns::*;
use super::details::{Details, Fact, Field, References, Role, Texts};
use super::error::FileError;
use super::error::{at_line, unreadable};
use super::facts::opposite;
use super::item::{Claim, Edge, Item, Source, StatedBalance, room_for, widened};
use super::names::Names;
use super::totals;
use super::unchecked::Reason;

const FACTS: [(usize, &str, Field); 6] = [
    (KEY, "key", Field::Key),
    (REFERENCE, "reference", Field::Reference),
    (SEQ, "seq", Field::Seq),
    (TIME, "time", Field::Time),
    (SESSION, "session", Field::Session),
    (KIND, "kind", Field::Kind),
];

const OPENING_WORDS: [&str; 6] =
    ["opening", "opening balance", "balance brought forward", "期初余额", "上期余额", "承前余额"];
const CLOSING_WORDS: [&str; 4] = ["closing", "closing balance", "balance carried forward", "期末余额"];
/// What a line that sums up has in place of a date.
const FOOTER_WORDS: [&str; 5] = ["total", "balance", "合计", "余额", "笔数"];

struct Reading<'a> {
    table: &'a Table,
    names: &'a Names,
    known: &'a [CurrencySpec],
    /// What the file calls the account.
    account: &'a str,
    has_banks: bool,
    /// It has a debit and a credit column in place of an amount.
    is_split: bool,
    /// No debit is above zero, so a minus there is no correction.
    has_signed_debits: bool,
    source: Source,
}

pub(super) fn read(
    table: &Table,
    is_split: bool,
    names: &Names,
    known: &[CurrencySpec],
) -> Result<Source, FileError> {
    let has_banks = table.has(FROM) && table.has(TO) && !is_split;
    let found =
        table.rows().filter(|_| !has_banks).map(|row| row.text(ACCOUNT)).filter(|name| !name.is_empty());
    let (account, is_renamed) = names.choose(&found.collect())?;
    let claim = if has_banks { Claim::Payments } else { Claim::Statement };
    let source = Source {
        items: room_for(table.len()),
        claim,
        has_own_ids: !is_statement(table),
        ..Source::default()
    };
    let is_plain_debit = |row: Row<'_>| row.amount(DEBIT, totals::DIGITS).is_ok_and(|debit| debit > Some(0));
    let has_signed_debits = is_split && !table.rows().any(is_plain_debit);
    let mut reading =
        Reading { table, names, known, account, has_banks, is_split, has_signed_debits, source };
    table.rows().filter(|row| !totals::is_total(row)).try_for_each(|row| reading.row(&row))?;

    let mut source = reading.source;
    totals::compare(table, &mut source);
    let dates =
        |edge| source.balances.iter().filter(move |balance| balance.edge == edge).map(|balance| balance.date);
    (source.from, source.to) = (dates(Edge::Opening).min(), dates(Edge::Closing).max());
    let codes: BTreeSet<_> = source.balances.iter().map(|balance| balance.currency.code).collect();
    source.currencies = (!codes.is_empty()).then(|| codes.into_iter().collect());
    if is_renamed {
        source.rename(account, names);
    }
    if has_banks && source.items.is_empty() {
        source.warnings.push(format!("no row is from or to {}", quote(&names.account)));
        let is_foreign = |row: Row<'_>| {
            let is_other = |name| names.is_other_bank(name) || row.is_named_total() && !names.is_bank(name);
            [row.text(FROM), row.text(TO)].into_iter().all(|name| name.is_empty() || is_other(name))
        };
        source.is_about_other_banks = table.rows_and_totals().all(is_foreign);
    }
    for title in table.unread_columns() {
        source.unchecked.add(Reason::NotRead, &format!("column {title}"), 0_u32, "");
    }
    for line in table.title_figures() {
        source.unchecked.add(Reason::NotRead, "text above the header", *line, "");
    }
    for warning in table.warnings() {
        let sheets = match &warning {
            Warning::StaleFormulas => {
                source.unchecked.add_doubt(Reason::StaleFormulas, "formulas", 0_u32, "");
                continue;
            }
            Warning::OtherSheets(sheets) => sheets.as_slice(),
            Warning::UnreadableSheet(sheet) => std::slice::from_ref(sheet),
            _ => &[],
        };
        sheets.iter().for_each(|sheet| {
            source.unchecked.add_doubt(Reason::OtherSheet, &format!("sheet {sheet}"), 0_u32, "")
        });
        source.is_about_other_banks &= sheets.is_empty();
        source.warnings.extend(sheets.is_empty().then(|| warning.to_string()));
    }
    Ok(source)
}

/// Whether it has the columns of `tercet statement --csv`.
fn is_statement(table: &Table) -> bool {
    table.has(KEY) && table.has(TYPE)
}

impl Reading<'_> {
    fn skip(&mut self, reason: Reason, what: &str, row: &Row<'_>, column: usize) {
        self.source.unchecked.add(reason, what, row.line(), row.text(column));
    }

    fn doubt(&mut self, reason: Reason, what: &str, row: &Row<'_>, column: usize) {
        self.source.unchecked.add_doubt(reason, what, row.line(), row.text(column));
    }

    fn row(&mut self, row: &Row<'_>) -> Result<(), FileError> {
        let empty = |name: &str| at_line(row.line(), &format!("{name} is empty"));
        let label = row.text(DATE).to_lowercase();
        let is_footer = row.date(DATE).is_err() && FOOTER_WORDS.iter().any(|word| label.contains(word));
        let has_amount = [AMOUNT, DEBIT, CREDIT].iter().any(|column| is_filled(row, *column));
        if is_footer || label.is_empty() && !has_amount && is_filled(row, BALANCE) {
            self.skip(Reason::NotRead, "row without a date", row, DATE);
            return Ok(());
        }
        let date = row.date(DATE).map_err(unreadable)?.ok_or_else(|| empty("date"))?;
        if self.has_banks && (row.text(FROM).is_empty() || row.text(TO).is_empty()) {
            return Err(empty("from or to"));
        }
        let banks = [(FROM, Direction::Debit), (TO, Direction::Credit)];
        let is_own = |column: usize| self.has_banks && self.names.is_bank(row.text(column));
        let own: Vec<_> = banks.iter().filter(|(column, _)| is_own(*column)).map(|(_, side)| *side).collect();
        if if self.has_banks { own.is_empty() } else { ![self.account, ""].contains(&row.text(ACCOUNT)) } {
            self.source.other_dates = widened(self.source.other_dates, date);
            if !self.has_banks {
                self.skip(Reason::OtherAccount, "row of the account", row, ACCOUNT);
            } else if let Some(column) =
                [FROM, TO].into_iter().find(|at| self.names.bank(row.text(*at)).is_none())
            {
                // It may be another name of the account's bank.
                self.doubt(Reason::UnknownBank, "row of the bank", row, column);
            }
            return Ok(());
        }
        let currency = match (row.currency(CURRENCY, self.known).map_err(unreadable)?, self.known) {
            (Some(currency), _) => currency,
            (None, [only]) if !self.table.has(CURRENCY) => *only,
            _ => return Err(empty("currency, which --set currency=CODE can supply,")),
        };
        let amount = |column| amount_in(row, column, currency.digits).map_err(unreadable);
        let edge = edge_in(row, TYPE).or_else(|| {
            [DESCRIPTION, REFERENCE, ID]
                .into_iter()
                .find_map(|column| edge_in(row, column))
                .filter(|_| !has_amount)
        });
        if let Some(edge) = edge.filter(|_| !self.has_banks) {
            let amount = amount(BALANCE)?.or(amount(AMOUNT)?).ok_or_else(|| empty("balance"))?;
            self.source.balances.push(StatedBalance { line: row.line(), currency, date, edge, amount });
            return Ok(());
        }
        let (directions, size) = if self.is_split {
            let (direction, size) = self.split(row, [amount(DEBIT)?, amount(CREDIT)?])?;
            (vec![direction], size)
        } else {
            let signed = amount(AMOUNT)?.ok_or_else(|| empty("amount"))?;
            if self.has_banks && signed < 0 {
                return Err(at_line(row.line(), "the amount of a payment is negative"));
            }
            let directions = if self.has_banks { own } else { vec![self.direction(row, signed, currency)?] };
            (directions, signed.saturating_abs())
        };
        if size == 0 {
            self.source.unchecked.add(Reason::NotInJournal, "entry of zero", row.line(), "");
            return Ok(());
        }
        let balance = if is_statement(self.table) { amount(BALANCE)? } else { None };
        let texts = Texts {
            references: References {
                uetr: row.text(UETR),
                transaction_id: row.text(ID),
                end_to_end_id: row.text(END_TO_END_ID),
            },
            key: row.text(if self.table.has(KEY) { KEY } else { ID }),
            place: "",
            other_reference: row.text(REFERENCE),
        };
        for direction in directions {
            let facts = facts(row, direction, self.has_banks);
            let details = Details::stated(texts, balance, &facts, &mut self.source.labels);
            let item = Item { date: Some(date), ..Item::new(row.line().into(), direction, currency, size) };
            self.name_the_rest(row, &item);
            self.source.items.push(item.with_details(&details, &mut self.source.spool));
        }
        Ok(())
    }

    /// The side and the amount of a row with a debit and a credit column. An amount below zero corrects an earlier one.
    fn split(&self, row: &Row<'_>, amounts: [Option<i128>; 2]) -> Result<(Direction, i128), FileError> {
        let (side, amount) = match amounts.map(|amount| amount.unwrap_or(0)) {
            _ if amounts == [None; 2] && !is_filled(row, BALANCE) => {
                return Err(at_line(row.line(), "debit and credit are empty"));
            }
            [debit, 0] if self.has_signed_debits => (Direction::Debit, debit.saturating_abs()),
            [debit, 0] => (Direction::Debit, debit),
            [0, credit] => (Direction::Credit, credit),
            _ => return Err(at_line(row.line(), "the row has both a debit and a credit")),
        };
        Ok((if amount < 0 { opposite(side) } else { side }, amount.saturating_abs()))
    }

    /// The side that a row names, or else the sign of its amount.
    fn direction(&self, row: &Row<'_>, amount: i128, currency: CurrencySpec) -> Result<Direction, FileError> {
        if self.table.has(SIDE) {
            return match side_in(row, SIDE) {
                Some(Direction::Credit) if amount < 0 => {
                    Err(at_line(row.line(), "a credit has a negative amount"))
                }
                Some(side) => Ok(side),
                None => Err(at_line(
                    row.line(),
                    &format!("side {} is neither DEBIT nor CREDIT", quote(row.text(SIDE))),
                )),
            };
        }
        let is_debit = amount < 0
            || side_in(row, MARK) == Some(Direction::Debit)
            || amount_in(row, DEBIT, currency.digits) == Ok(Some(amount)) && is_nothing(row, CREDIT);
        Ok(if is_debit { Direction::Debit } else { Direction::Credit })
    }

    /// Names the cells of a row that neither are compared nor only repeat its item.
    fn name_the_rest(&mut self, row: &Row<'_>, item: &Item) {
        let has_size = |column| {
            amount_in(row, column, item.currency.digits)
                .is_ok_and(|one| one.map(i128::saturating_abs) == Some(item.amount))
        };
        let repeats = |column, side| {
            self.is_split || is_nothing(row, column) || item.direction == side && has_size(column)
        };
        let is_own_account = !self.has_banks || self.names.is_bank(row.text(ACCOUNT));
        for (column, reason, is_settled) in [
            (AMOUNT, Reason::Unclear, has_size(AMOUNT)),
            (DEBIT, Reason::Unclear, repeats(DEBIT, Direction::Debit)),
            (CREDIT, Reason::Unclear, repeats(CREDIT, Direction::Credit)),
            (SIDE, Reason::Unclear, side_in(row, SIDE) == Some(item.direction)),
            (MARK, Reason::Unclear, side_in(row, MARK) == Some(item.direction)),
            (ACCOUNT, Reason::NotRead, is_own_account),
            (TYPE, Reason::NotRead, row.text(TYPE).eq_ignore_ascii_case("entry")),
            (BALANCE, Reason::NotInJournal, is_statement(self.table)),
            (VALUE_DATE, Reason::NotRead, row.date(VALUE_DATE).is_ok()),
            (DESCRIPTION, Reason::NotInJournal, false),
        ] {
            if !is_settled && is_filled(row, column) {
                let skip = if reason == Reason::Unclear { Self::doubt } else { Self::skip };
                skip(self, reason, &format!("column {}", self.table.title(column)), row, column);
            }
        }
    }
}

fn facts(row: &Row<'_>, direction: Direction, has_banks: bool) -> Vec<Fact> {
    let bank = |side| Field::Bank(Role::Party(side));
    let other = opposite(direction);
    // Where both are named, the account's own side has given the direction.
    let banks = [(FROM, "from", Direction::Debit), (TO, "to", Direction::Credit)].into_iter();
    let banks = banks
        .filter(|(_, _, side)| !has_banks || *side == other)
        .map(|(at, name, side)| (at, name, bank(side)));
    let others =
        [(COUNTERPARTY, "counterparty", bank(other)), (OTHER_BANK, "counterparty_bank", bank(other))];
    let filled = banks.chain(others).chain(FACTS).filter(|(column, ..)| !row.text(*column).is_empty());
    let value_date = row.date(VALUE_DATE).ok().flatten();
    filled
        .map(|(column, name, field)| Fact { field, name, text: row.text(column).to_owned() })
        .chain(value_date.map(|date| Fact { field: Field::Date, name: "value_date", text: date.to_string() }))
        .collect()
}

fn is_nothing(row: &Row<'_>, column: usize) -> bool {
    matches!(amount_in(row, column, totals::DIGITS), Ok(None | Some(0)))
}

fn edge_in(row: &Row<'_>, column: usize) -> Option<Edge> {
    let is_one_of = |words: &[&str]| words.iter().any(|word| row.text(column).eq_ignore_ascii_case(word));
    is_one_of(&OPENING_WORDS).then_some(Edge::Opening).or(is_one_of(&CLOSING_WORDS).then_some(Edge::Closing))
}

fn side_in(row: &Row<'_>, column: usize) -> Option<Direction> {
    match row.text(column).to_ascii_uppercase().as_str() {
        "DEBIT" | "DBIT" | "DR" | "DB" | "D" | "DEBET" | "S" | "SOLL" | "AF" | "借" | "借方" | "支出" => {
            Some(Direction::Debit)
        }
        "CREDIT" | "CRDT" | "CR" | "C" | "K" | "KREDIT" | "H" | "HABEN" | "BIJ" | "贷" | "贷方" | "收入" => {
            Some(Direction::Credit)
        }
        _ => None,
    }
}
