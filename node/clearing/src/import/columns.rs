//! The columns of a table that import does not read: what each one is about, and how a row may have looked when it was booked. Pure.
//!
//! Invariants: a column that may name a customer is never taken for a status; a restored row has exactly the hash that the journal keeps.

use std::borrow::Cow;

use tercet_iso20022::table::Payments;
use tercet_proto::canonical::{Hash, sha256};

/// A header that contains one of these is that of a status, whatever else it contains.
const STATUS_PARTS: &str = "status paymentstate processingstate 状态 狀態";
/// A header that contains one of these identifies the payment's customers or its purpose.
const CUSTOMER_PARTS: &str = "payee payer benefi creditor debtor cdtr dbtr customer client recipient receiver sender name account acct \
    iban address purpose invoice remit memo descr 收款人 付款人 收款方 付款方 户 账号 帐号 姓名 名称 用途 附言 摘要";
/// A header that contains one of these describes the file or the account as a whole, although it may also have a customer's word.
const GENERAL_PARTS: &str = "balance filename 余额";
/// Whole headers that name a status in some files, and a province or an instalment in others.
const AMBIGUOUS_HEADERS: &str = "state estado stage";
/// Whole headers of a status, which may stand between one of the prefixes and one of the suffixes.
const STATUS_HEADERS: &str = "statut result outcome progress paid sent booked done processed settled approved exported imported \
    updated modified 结果 进度 更新";
const HEADER_PREFIXES: &str = "is last payment processing 处理 支付 付款";
const HEADER_SUFFIXES: &str = "at on date time 时间 日期";
/// Statuses that no other status comes before.
const FIRST_STATUSES: &str = "new draft created 新建";
const LATER_STATUSES: &str = "pending open queued ready waiting todo unpaid unsent no false sent submitted approved processing processed \
    accepted booked imported exported paid settled confirmed completed done ok success failed rejected yes true pdng acsp acwc acsc rjct \
    pendiente enviado pagado 待处理 未处理 待发送 未发送 待支付 未支付 待付款 否 已发送 已提交 处理中 已处理 已入账 已支付 已付款 已完成 成功 失败 是";

/// Number of rows at the end of a table whose values are tried as earlier statuses. A growing file has its newest rows there.
const SAMPLED_ROWS: usize = 200;
const MAX_SAMPLED_VALUES: usize = 16;
/// Maximum number of cells in a row whose columns are tried in another order.
const MAX_MOVED_CELLS: usize = 32;
const MAX_LOST_ZEROS: usize = 12;
const LETTER_CASES: [fn(&str) -> String; 3] = [str::to_lowercase, str::to_uppercase, capitalized];

/// What a column is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Customer,
    /// The sender's record of how far the payment has got. It changes after the payment is sent.
    Status,
    /// A status if its other cell is one.
    PerhapsStatus,
    Unknown,
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Whether a cell is a usual word for a status, such as `sent`.
pub(super) fn is_status_word(cell: &str) -> bool {
    is_listed(FIRST_STATUSES, cell) || is_listed(LATER_STATUSES, cell)
}

/// Classifies a column by its header. If that says nothing, a cell such as `sent` shows a status.
pub(super) fn subject(header: &str, cell: &str) -> Subject {
    let header = header.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
    let contains_any = |parts: &str| parts.split(' ').any(|part| header.contains(part));
    let stem = HEADER_PREFIXES.split(' ').find_map(|prefix| header.strip_prefix(prefix)).unwrap_or(&header);
    let stem = HEADER_SUFFIXES.split(' ').find_map(|suffix| stem.strip_suffix(suffix)).unwrap_or(stem);
    if contains_any(STATUS_PARTS) {
        Subject::Status
    } else if contains_any(CUSTOMER_PARTS) && !contains_any(GENERAL_PARTS) {
        Subject::Customer
    } else if is_listed(STATUS_HEADERS, stem) || is_status_word(cell) {
        Subject::Status
    } else if is_listed(AMBIGUOUS_HEADERS, &header) {
        Subject::PerhapsStatus
    } else {
        Subject::Unknown
    }
}

/// The headers and cells of a row's JSON, in their order and still escaped.
pub(super) fn cells(row: &str) -> Vec<(&str, &str)> {
    let mut is_escaped = false;
    let is_quote = |character| {
        let is_quote = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_quote
    };
    let texts: Vec<&str> = row.split(is_quote).skip(1).step_by(2).collect();
    texts.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect()
}

/// Whether a row may differ from its booked form in a harmless way that [`Columns::restore`] does not find.
pub(super) fn may_hide_harmless_change(row: &str) -> bool {
    let cells = cells(row);
    let is_open = |&(header, cell): &(&str, &str)| {
        (subject(header, cell) != Subject::Customer || is_status_word(cell))
            && !is_listed(FIRST_STATUSES, cell)
    };
    cells.len() > MAX_MOVED_CELLS || cells.iter().any(is_open)
}

fn capitalized(text: &str) -> String {
    let (first, rest) = text.split_at_checked(1).unwrap_or(("", text));
    first.to_uppercase() + &rest.to_lowercase()
}

type Row<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// The JSON of a row after an edit, if that has the hash. Empty cells are left out, as the table's reader does.
fn try_edit<'a>(row: &Row<'a>, hash: &Hash, edit: impl FnOnce(&mut Row<'a>)) -> Option<String> {
    let mut row = row.clone();
    edit(&mut row);
    let mut json = String::new();
    for (header, cell) in row.iter().filter(|(_, cell)| !cell.is_empty()) {
        let separator = if json.is_empty() { "{" } else { "," };
        json.extend([separator, "\"", header, "\":\"", cell, "\""]);
    }
    json.push('}');
    (sha256(json.as_bytes()) == *hash).then_some(json)
}

/// The other columns of one table, in their order: each header, with the values that its last rows have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Columns(Vec<(String, Vec<String>)>);

impl Columns {
    pub(super) fn from_table(table: &Payments) -> Self {
        let mut columns = Vec::from_iter(table.other_headers().map(|header| (header.to_owned(), Vec::new())));
        for (header, cell) in table.others_from_end().take(SAMPLED_ROWS).flat_map(cells) {
            if let Some((_, values)) = columns.iter_mut().find(|(known, _)| known == header)
                && values.len() < MAX_SAMPLED_VALUES
                && !values.iter().any(|known| known == cell)
            {
                values.push(cell.to_owned());
            }
        }
        Self(columns)
    }

    /// Finds the form of a row that has this hash, if its status has changed since, a cell was filled, or it was saved in another way.
    pub(super) fn restore(&self, json: &str, hash: &Hash) -> Option<String> {
        let row: Row<'_> =
            cells(json).into_iter().map(|(header, cell)| (header.into(), cell.into())).collect();
        self.restore_status(row.clone(), hash).or_else(|| restore_layout(&row, hash))
    }

    /// Tries earlier values in one status. The columns that may have been filled along with it are tried both as they are and empty.
    fn restore_status<'a>(&'a self, mut row: Row<'a>, hash: &Hash) -> Option<String> {
        // A status that was cleared has no cell any more.
        let mut next = 0;
        for (header, _) in &self.0 {
            next = 1 + row.iter().position(|(known, _)| known == header).unwrap_or_else(|| {
                row.insert(next, (header.into(), "".into()));
                next
            });
        }
        let subjects = Vec::from_iter(row.iter().map(|(header, cell)| subject(header, cell)));
        let try_value = |at: usize, value: Cow<'a, str>| {
            let emptied: [&[Subject]; 3] =
                [&[], &[Subject::Status], &[Subject::Status, Subject::PerhapsStatus, Subject::Unknown]];
            emptied.into_iter().find_map(|emptied| {
                try_edit(&row, hash, |row| {
                    let others =
                        row.iter_mut().zip(&subjects).filter(|(_, subject)| emptied.contains(subject));
                    others.for_each(|((_, cell), _)| *cell = "".into());
                    row[at].1 = value.clone();
                })
            })
        };
        let earlier_status = |at: usize| {
            let sampled =
                self.0.iter().filter(|(header, _)| *header == row[at].0).flat_map(|(_, values)| values);
            let words =
                [FIRST_STATUSES, LATER_STATUSES, "0 1 n y"].into_iter().flat_map(|list| list.split(' '));
            let usual = words.flat_map(|word| LETTER_CASES.map(|case| case(word)));
            let mut values =
                ["".into()].into_iter().chain(sampled.map(Cow::from)).chain(usual.map(Cow::from));
            values.find_map(|value| try_value(at, value))
        };
        let may_be_status = |at: &usize| matches!(subjects[*at], Subject::Status | Subject::PerhapsStatus);
        let was_empty = |at| try_value(at, "".into());
        (0..row.len())
            .filter(may_be_status)
            .find_map(earlier_status)
            .or_else(|| (0..row.len()).find_map(was_empty))
    }
}

/// Undoes one of the changes that saving a file makes: the headers changed case, a column moved, or a number lost its leading zeros.
fn restore_layout(row: &Row<'_>, hash: &Hash) -> Option<String> {
    let places = || 0..row.len().min(MAX_MOVED_CELLS);
    let recased = |case: fn(&str) -> String| {
        try_edit(row, hash, |row| row.iter_mut().for_each(|(header, _)| *header = case(header).into()))
    };
    let moved = |from, to| {
        try_edit(row, hash, |row| {
            let cell = row.remove(from);
            row.insert(to, cell);
        })
    };
    let padded =
        |at: usize, zeros| try_edit(row, hash, |row| row[at].1.to_mut().insert_str(0, &"0".repeat(zeros)));
    let mut numbers = places().filter(|at| as_number(&row[*at].1).is_some());
    (LETTER_CASES.into_iter().find_map(recased))
        .or_else(|| places().find_map(|from| places().find_map(|to| moved(from, to))))
        .or_else(|| numbers.find_map(|at| (1..=MAX_LOST_ZEROS).find_map(|zeros| padded(at, zeros))))
}

/// A number without the zeros that a spreadsheet drops.
pub(super) fn as_number(text: &str) -> Option<&str> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    is_number.then(|| text.trim_start_matches('0'))
}
