//! The columns of a table that import does not read: which of them are the sender's own record of a payment, and whether that lets a row be
//! paid. Pure.
//!
//! Invariant: the lists of headers never change, because a row's key has all its other columns.

use std::collections::{BTreeSet, HashMap};

use tercet_iso20022::table::Payments;

/// A header that contains one of these is that of a status.
const STATUS_PARTS: &str = "status paymentstate processingstate 状态 狀態";
/// Whole headers that tell how far a payment has got. They may stand between one of the prefixes and one of the suffixes.
const PROGRESS_HEADERS: &str = "result outcome progress paid sent booked done processed settled approved exported imported updated \
    modified 结果 进度 更新";
const HEADER_PREFIXES: &str = "is last payment processing 处理 支付 付款";
const HEADER_SUFFIXES: &str = "at on date time 时间 日期";
/// A header that contains one of these identifies the payment's customers or its purpose.
const CUSTOMER_PARTS: &str = "payee payer benefi creditor debtor cdtr dbtr customer client recipient receiver sender name account acct \
    iban address purpose invoice remit memo descr 收款人 付款人 收款方 付款方 户 账号 帐号 姓名 名称 用途 附言 摘要";

/// The statuses that ask for the payment.
const PAY: &str = "new open pending queued ready approved released unpaid unsent todo pay sent submitted 新建 待处理 未处理 待发送 未发送 \
    待支付 未支付 待付款 已批准 已发送 已提交";
/// These stop a row under one header.
const STOP_UNDER: [(&str, &str); 2] = [("approved", "no n false 0 否"), ("paid", "yes y true 1 是")];
/// These stop a row in any column.
const STOP: &str = "cancelled canceled void voided deleted revoked rejected draft hold held 已取消 取消 作废 已作废 撤销 已撤销";

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// A header in lower case, with nothing but its letters and digits. JSON has escaped the line breaks of a wrapped cell.
fn plain(header: &str) -> String {
    header
        .to_lowercase()
        .replace(r"\u000a", "")
        .replace(r"\u000d", "")
        .replace(|letter: char| !letter.is_alphanumeric(), "")
}

/// The header without the words that may stand around that of a status.
fn stem(plain: &str) -> &str {
    let stem = HEADER_PREFIXES.split(' ').find_map(|prefix| plain.strip_prefix(prefix)).unwrap_or(plain);
    HEADER_SUFFIXES.split(' ').find_map(|suffix| stem.strip_suffix(suffix)).unwrap_or(stem)
}

fn has_status_word(plain: &str) -> bool {
    plain == "statut" || STATUS_PARTS.split(' ').any(|part| plain.contains(part))
}

pub(crate) fn names_customer(header: &str) -> bool {
    let plain = plain(header);
    CUSTOMER_PARTS.split(' ').any(|part| plain.contains(part))
}

/// The headers and cells of a row's JSON, in their order and still escaped.
pub(crate) fn cells(row: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut is_escaped = false;
    let is_quote = move |character| {
        let is_quote = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_quote
    };
    let mut texts = row.split(is_quote).skip(1).step_by(2);
    std::iter::from_fn(move || texts.next().zip(texts.next()))
}

/// A row's other columns, whatever their order and the case of their headers.
pub(crate) fn canonical(row: &str) -> String {
    let mut cells = Vec::from_iter(cells(row).map(|(header, cell)| (header.to_lowercase(), cell)));
    cells.sort_unstable();
    cells.iter().flat_map(|(header, cell)| [header.as_str(), "\"", cell, "\""]).collect()
}

/// A row's JSON without what the sender changes once the row is sent. `status` is the header that the user has named.
pub(crate) fn without_progress(row: &str, status: Option<&str>) -> String {
    keep(row, |header| !is_progress(header, status))
}

fn is_progress(header: &str, status: Option<&str>) -> bool {
    let header = plain(header);
    has_status_word(&header)
        || is_listed(PROGRESS_HEADERS, stem(&header))
        || status.is_some_and(|it| plain(it) == header)
}

fn keep(row: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let kept = Vec::from_iter(
        cells(row)
            .filter(|(header, _)| is_kept(header))
            .map(|(header, cell)| format!("\"{header}\":\"{cell}\"")),
    );
    if kept.is_empty() { String::new() } else { format!("{{{}}}", kept.join(",")) }
}

/// The other columns of one table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Columns {
    /// The headers whose cells decide whether a row is paid.
    statuses: Vec<String>,
    /// The other headers that have words which stop a row.
    stops: Vec<(String, &'static str)>,
    /// By line: the JSON of [`without_progress`], if the table has such a column.
    details: HashMap<u32, String>,
}

impl Columns {
    /// None: the table lacks the header that the user has named as its `status`.
    pub(crate) fn classify(table: &Payments, status: Option<&str>) -> Option<Self> {
        let is_status = |header: &&str| {
            let header = plain(header);
            let is_time = HEADER_SUFFIXES.split(' ').any(|suffix| {
                header
                    .strip_suffix(suffix)
                    .is_some_and(|rest| STATUS_PARTS.split(' ').any(|part| rest.ends_with(part)))
            });
            status.map_or(has_status_word(&header) && !is_time, |named| plain(named) == header)
        };
        // As the rows have them, and so escaped.
        let headers = BTreeSet::from_iter(
            table.iter().flat_map(|row| cells(table.others(row.line)).map(|(header, _)| header)),
        );
        let progress = Vec::from_iter(headers.iter().copied().filter(|header| is_progress(header, status)));
        let rows = table.iter().take_while(|_| !progress.is_empty());
        let details =
            rows.map(|row| (row.line, keep(table.others(row.line), |header| !progress.contains(&header))));
        let stops = |header: &&str| {
            let (_, words) = STOP_UNDER.into_iter().find(|(known, _)| *known == stem(&plain(header)))?;
            Some(((*header).to_owned(), words))
        };
        (status.is_none() || table.other_headers().any(|header| is_status(&header))).then(|| Self {
            statuses: headers.iter().copied().filter(is_status).map(str::to_owned).collect(),
            stops: headers.iter().filter_map(stops).collect(),
            details: details.collect(),
        })
    }

    /// What a row says of its payment. `others` are all its other columns.
    pub(crate) fn details<'a>(&'a self, line: u32, others: &'a str) -> &'a str {
        self.details.get(&line).map_or(others, String::as_str)
    }

    /// The cell that keeps a row from being paid. `paying` are further words that ask for the payment.
    pub(crate) fn stop<'a>(&self, others: &'a str, paying: &[String]) -> Option<&'a str> {
        let stops = |(header, cell): &(&str, &str)| {
            let is_status = self.statuses.iter().any(|status| status == header);
            let is_stop = || {
                is_listed(STOP, cell)
                    || self.stops.iter().any(|(own, words)| own == header && is_listed(words, cell))
            };
            (if is_status { !is_listed(PAY, cell) } else { is_stop() })
                && !paying.iter().any(|word| word.to_lowercase() == cell.to_lowercase())
        };
        cells(others).find(stops).map(|(_, cell)| cell)
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::table::{Options, read_whole_payments};

    use super::*;

    #[test]
    fn a_row_is_paid_only_if_its_status_asks_for_that_and_keeps_no_status() {
        let payee = r#"{"payee":"Li"}"#;
        for (headers, row, named, expected) in [
            ("payee", "Li", None, Some((None, payee))),
            ("payee,Payment Status,paid_on", "Li,NEW,Monday", None, Some((None, payee))),
            ("payee,status,status date", "Li,,5.1.", None, Some((None, payee))),
            ("payee,status", "Li,cancelled", None, Some((Some("cancelled"), payee))),
            ("状态,payee", "已支付,Li", None, Some((Some("已支付"), payee))),
            ("payee,status", "Li,s20", None, Some((None, payee))),
            ("payee,status", "Li,S10", None, Some((Some("S10"), payee))),
            ("payee,\"Payment\nStatus\"", "Li,on hold", None, Some((Some("on hold"), payee))),
            ("payee,Status Update", "Li,stopped", None, Some((Some("stopped"), payee))),
            ("payee,approved,paid", "Li,no,no", None, Some((Some("no"), payee))),
            ("payee,approved,is paid", "Li,yes,no", None, Some((None, payee))),
            ("state", "NY", None, Some((None, r#"{"state":"NY"}"#))),
            ("state", "Cancelled", None, Some((Some("Cancelled"), r#"{"state":"Cancelled"}"#))),
            ("payee,Step,tax status", "Li,held,exempt", Some("step"), Some((Some("held"), payee))),
            ("payee,Step,tax status", "Li,new,exempt", Some("step"), Some((None, payee))),
            ("payee,status", "Li,new", Some("step"), None),
        ] {
            let file = format!("id,date,from,to,amount,currency,{headers}\n1,2026-01-05,A,B,1,CNY,{row}\n");
            let table = read_whole_payments(file.as_bytes(), &Options::default(), &[]).unwrap();
            let line = table.iter().next().unwrap().line;
            let (columns, others) = (Columns::classify(&table, named), table.others(line));
            let found =
                columns.as_ref().map(|it| (it.stop(others, &["S20".into()]), it.details(line, others)));
            assert_eq!(found, expected, "{headers}");
            assert!(expected.is_none_or(|(_, details)| without_progress(others, named) == details));
        }
    }
}
