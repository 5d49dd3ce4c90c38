//! What was not compared, and why.

use std::collections::BTreeMap;

use serde::Serialize;

/// So many subjects are named. A file can have any number of columns and elements.
const MAX_SUBJECTS: usize = 200;

/// Why something is not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    NotBooked,
    OutsideOfFlags,
    NotClaimed,
    OutsideOfPeriod,
    OtherAccount,
    OtherName,
    OtherSheet,
    MissingPages,
    StaleFormulas,
    UnknownBank,
    FurtherBank,
    OwnValue,
    NotInJournal,
    Unclear,
    NotRead,
}

/// How often one subject was not compared for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Cases {
    count: u64,
    /// Of the first. 0: it has none.
    line: u64,
    value: String,
    may_be_payments: bool,
}

/// One subject, for a report.
#[derive(Debug, Serialize)]
pub struct Subject<'a> {
    pub what: &'a str,
    pub reason: Reason,
    pub count: u64,
    pub line: Option<u64>,
    pub value: Option<&'a str>,
    /// Whether payments of the account may be in it, so that the file cannot be said to agree.
    pub may_be_payments: bool,
}

/// All that was not compared.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unchecked(BTreeMap<(Reason, String), Cases>);

impl Unchecked {
    /// Adds one case. It may have no line and no value.
    pub fn add(&mut self, reason: Reason, what: &str, line: impl Into<u64>, value: &str) {
        self.count(reason, what, line.into(), value);
    }

    /// Adds a case that may be a payment of the account, or may change one.
    pub(super) fn add_doubt(&mut self, reason: Reason, what: &str, line: impl Into<u64>, value: &str) {
        self.count(reason, what, line.into(), value).may_be_payments = true;
    }

    fn count(&mut self, reason: Reason, what: &str, line: u64, value: &str) -> &mut Cases {
        let mut key = (reason, what.chars().take(100).collect());
        if self.0.len() >= MAX_SUBJECTS && !self.0.contains_key(&key) {
            key.1 = "further items".into();
        }
        let first = || Cases { line, value: value.chars().take(100).collect(), ..Cases::default() };
        let cases = self.0.entry(key).or_insert_with(first);
        cases.count += 1;
        cases
    }

    /// Adds a number of entries or balances.
    pub(super) fn add_count(&mut self, reason: Reason, what: &str, count: u64) {
        if count > 0 {
            self.0.entry((reason, what.into())).or_default().count += count;
        }
    }

    pub fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
        self.0.iter().map(|((reason, what), cases)| Subject {
            what,
            reason: *reason,
            count: cases.count,
            line: Some(cases.line).filter(|line| *line > 0),
            value: Some(cases.value.as_str()).filter(|value| !value.is_empty()),
            may_be_payments: cases.may_be_payments,
        })
    }
}
