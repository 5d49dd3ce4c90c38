//! What was not compared, and why.

use std::collections::BTreeMap;

use serde::Serialize;
use tercet_proto::text::quote;

use crate::common::output::{counted, printable};

/// So many subjects are named. A file can have any number of columns and elements.
const MAX_SUBJECTS: usize = 200;

/// Why something is not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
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

impl Reason {
    const fn words(self) -> &'static str {
        match self {
            Self::NotBooked => "of the file, pending or only for information",
            Self::OutsideOfFlags => "of the file, outside of --from, --to or --currency",
            Self::NotClaimed => "of the journal, of a kind or currency that the file does not claim to list",
            Self::OutsideOfPeriod => "outside of the period",
            Self::OtherAccount => "it is about another account",
            Self::OtherName => "the file calls the account otherwise, but has no other",
            Self::OtherSheet => "only one sheet is read",
            Self::MissingPages => "the file lacks pages of the statement",
            Self::StaleFormulas => "the workbook holds results that may be old",
            Self::UnknownBank => "the journal cannot tell which bank has this name",
            Self::FurtherBank => "it is a further bank of the chain, which the journal does not keep",
            Self::OwnValue => "it differs from the journal's, but a bank may have its own",
            Self::NotInJournal => "the journal has none to compare it with",
            Self::Unclear => "it does not fit the entries, and may mean something else",
            Self::NotRead => "reconcile has no rule for it",
        }
    }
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
pub(super) struct Subject<'a> {
    pub(super) what: &'a str,
    pub(super) reason: Reason,
    count: u64,
    line: Option<u64>,
    value: Option<&'a str>,
    /// Whether payments of the account may be in it, so that the file cannot be said to agree.
    pub(super) may_be_payments: bool,
}

/// All that was not compared.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Unchecked(BTreeMap<(Reason, String), Cases>);

impl Unchecked {
    /// Adds one case. It may have no line and no value.
    pub(super) fn add(&mut self, reason: Reason, what: &str, line: impl Into<u64>, value: &str) {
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

    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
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

impl Subject<'_> {
    /// What a warning says of it.
    pub(super) fn sentence(&self) -> String {
        let why = self.reason.words();
        match self.reason {
            Reason::NotBooked | Reason::OutsideOfFlags | Reason::NotClaimed => {
                format!("{} {why}", counted(self.count, "entry", "entries"))
            }
            Reason::OutsideOfPeriod => format!("{} {why}", counted(self.count, "balance", "balances")),
            _ => {
                let value = self.value.map(|value| format!(" {}", quote(value))).unwrap_or_default();
                let line = self.line.map(|line| format!(" in line {line}")).unwrap_or_default();
                let more =
                    if self.count > 1 { format!(" and {} more", self.count - 1) } else { String::new() };
                format!("{}{value}{line}{more}: {why}", printable(self.what))
            }
        }
    }
}
