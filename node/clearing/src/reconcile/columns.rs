//! The columns of import's files, of Tercet's statements and of banks' own books.

use tercet_iso20022::table::{Column, Fault, Kind, Row};

pub(super) const DATE: usize = 0;
pub(super) const AMOUNT: usize = 1;
pub(super) const CURRENCY: usize = 2;
pub(super) const FROM: usize = 3;
pub(super) const TO: usize = 4;
pub(super) const SIDE: usize = 5;
pub(super) const ACCOUNT: usize = 6;
pub(super) const ID: usize = 7;
pub(super) const END_TO_END_ID: usize = 8;
pub(super) const UETR: usize = 9;
pub(super) const KEY: usize = 10;
pub(super) const TYPE: usize = 11;
pub(super) const BALANCE: usize = 12;
pub(super) const DEBIT: usize = 13;
pub(super) const CREDIT: usize = 14;
/// A side that may be in any words.
pub(super) const MARK: usize = 15;
pub(super) const COUNTERPARTY: usize = 16;
pub(super) const OTHER_BANK: usize = 17;
pub(super) const VALUE_DATE: usize = 18;
/// Any of a payment's references, or the bank's own.
pub(super) const REFERENCE: usize = 19;
pub(super) const DESCRIPTION: usize = 20;
pub(super) const SEQ: usize = 21;
pub(super) const TIME: usize = 22;
pub(super) const SESSION: usize = 23;
pub(super) const KIND: usize = 24;

#[rustfmt::skip]
const DATES: &[&str] = &[
    "booking date", "posting date", "post date", "entry date", "transaction date", "txn date",
    "记账日期", "入账日期", "交易日期", "日期", "交易日", "交易时间", "value date",
];
#[rustfmt::skip]
const DEBITS: &[&str] = &[
    "debits", "debit amount", "dr", "dr amount", "withdrawal", "withdrawals", "withdrawal amount", "paid out", "money out",
    "借方", "借方金额", "借方金额(元)", "借方发生额", "借方发生额(元)", "借方发生额(支取)", "支出", "支出金额", "支出金额(元)", "转出金额",
];
#[rustfmt::skip]
const CREDITS: &[&str] = &[
    "credits", "credit amount", "cr", "cr amount", "deposit", "deposits", "deposit amount", "paid in", "money in",
    "贷方", "贷方金额", "贷方金额(元)", "贷方发生额", "贷方发生额(元)", "贷方发生额(收入)", "收入", "收入金额", "收入金额(元)", "存入金额", "转入金额",
];
const MARKS: &[&str] = &[
    "cr/dr",
    "d/c",
    "d/k",
    "s/h",
    "soll/haben",
    "af bij",
    "debit/credit",
    "credit/debit",
    "借贷标志",
    "借贷方向",
    "借贷",
    "借/贷",
    "收支",
];
const REFERENCES: &[&str] =
    &["ref", "reference number", "transaction reference", "交易流水号", "流水号", "参考号", "编号"];

/// In `own` files no spreadsheet has touched a reference. `split` ones have a debit and a credit column, and need no currency.
pub(super) fn columns(is_own: bool, is_split: bool) -> [Column; 25] {
    let reference = if is_own { Kind::Text } else { Kind::Reference };
    let amount = |name, is_needed| {
        if is_needed { Column::required(name, Kind::Amount) } else { Column::extra(name, Kind::Amount) }
    };
    let currency = if is_split { Column::optional } else { Column::required };
    [
        Column::required("date", Kind::Date).or(DATES),
        amount("amount", !is_split).or(&["金额", "交易金额", "发生额"]),
        currency("currency", Kind::Currency).or(&["ccy", "币种", "币别", "货币"]),
        Column::optional("from", Kind::Name),
        Column::optional("to", Kind::Name),
        Column::optional("side", Kind::Text).or(&["direction"]),
        Column::optional("account", Kind::Text).or(&["账号", "本方账号"]),
        Column::optional("id", reference).or(&["transaction_id", "tx_id"]),
        Column::optional("end_to_end_id", reference),
        Column::optional("uetr", Kind::Uetr),
        Column::optional("key", Kind::Text),
        Column::optional("type", Kind::Text),
        Column::optional("balance", Kind::Amount).or(&["余额", "账户余额"]),
        amount("debit", is_split).or(DEBITS),
        amount("credit", is_split).or(CREDITS),
        Column::extra("dr/cr", Kind::Text).or(MARKS),
        Column::extra("counterparty", Kind::Text).or(&[
            "counterparty account",
            "对方账号",
            "对方户名",
            "对方",
        ]),
        Column::extra("counterparty_bank", Kind::Text).or(&[
            "counterparty bic",
            "对方行号",
            "对方银行",
            "对方行",
            "对方开户行",
        ]),
        Column::extra("value_date", Kind::Date).or(&["起息日", "起息日期"]),
        Column::extra("reference", Kind::Reference).or(REFERENCES),
        Column::extra("description", Kind::Text).or(&["details", "narrative", "摘要"]),
        Column::extra("seq", Kind::Text),
        Column::extra("time", Kind::Text),
        Column::extra("session", Kind::Text),
        Column::extra("kind", Kind::Text),
    ]
}

/// Banks put a dash where a row has nothing.
pub(super) fn is_filled(row: &Row<'_>, column: usize) -> bool {
    !row.text(column).trim_matches(['-', '—']).is_empty()
}

pub(super) fn amount_in(row: &Row<'_>, column: usize, digits: u8) -> Result<Option<i128>, Fault> {
    if is_filled(row, column) { row.amount(column, digits) } else { Ok(None) }
}
