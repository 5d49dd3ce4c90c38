//! The two sides of a reconciliation, in one form.

use std::num::NonZeroU32;
use std::ops::{Deref, Range};

use serde::Serialize;
use tercet_iso20022::message::Direction;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::money::format_amount;
use tercet_proto::text::quote;

use super::details::{Details, Labels, Texts};
use super::marks::Marks;
use super::names::Names;
use super::unchecked::{Reason, Unchecked};
use crate::failure::Failure;
use crate::spool::{Place, Spool};

/// A debit or credit of the account, in the file or in the journal. Its texts lie in the spool of its side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item {
    /// Its line in the file, or its seq in the journal.
    pub at: u64,
    pub direction: Direction,
    pub currency: CurrencySpec,
    /// Minor units, above zero.
    pub amount: i128,
    /// An entry of a file may have none.
    pub date: Option<BusinessDate>,
    pub is_settlement: bool,
    /// It lies outside of the dates or currencies that are compared: it may be the counterpart of another, but is not missed.
    pub is_outside: bool,
    /// The bank on the other side, if it is known. A bank has one number on both sides.
    pub(super) other_bank: Option<NonZeroU32>,
    /// Its facts name a debtor and a creditor, and not who pays and who is paid. In a return, these differ.
    pub has_roles: bool,
    /// It is a POST of the journal that lacks the references of its hold.
    pub(super) lacks_hold: bool,
    pub(super) marks: Marks,
    pub(super) record: Place,
}

impl Item {
    /// Its direction, as reports name it.
    #[must_use]
    pub const fn side(&self) -> &'static str {
        match self.direction {
            Direction::Debit => "DEBIT",
            Direction::Credit => "CREDIT",
        }
    }

    pub(super) fn new(at: u64, direction: Direction, currency: CurrencySpec, amount: i128) -> Self {
        Self {
            at,
            direction,
            currency,
            amount,
            date: None,
            is_settlement: false,
            is_outside: false,
            other_bank: None,
            has_roles: false,
            lacks_hold: false,
            marks: Marks::default(),
            record: Place::default(),
        }
    }

    /// Gives it its texts.
    pub(super) fn with_details(self, details: &Details, spool: &mut Spool) -> Self {
        Self { marks: Marks::new(details), record: spool.add(&details.0), ..self }
    }

    /// Fetches them again.
    pub(super) fn line(&self, spool: &Spool) -> Result<Line, Failure> {
        Ok(Line { item: *self, details: Details(spool.get(self.record)?) })
    }

    /// What it adds to the balance.
    pub(super) fn net(&self) -> i128 {
        signed(self.direction, self.amount)
    }
}

/// Makes room for so many items if it can. Unused room takes no memory, while growing would hold the items twice.
pub(super) fn room_for(count: usize) -> Vec<Item> {
    let mut items = Vec::new();
    _ = items.try_reserve_exact(count);
    items
}

/// An item with its texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    item: Item,
    pub(super) details: Details,
}

impl Deref for Line {
    type Target = Item;

    fn deref(&self) -> &Item {
        &self.item
    }
}

impl Line {
    /// Its references, its key and its place.
    #[must_use]
    pub fn texts(&self) -> Texts<'_> {
        self.details.texts()
    }

    /// The running balance. Of files, only Tercet's own CSV has it.
    #[must_use]
    pub fn balance(&self) -> Option<i128> {
        self.details.balance()
    }
}

pub(super) fn signed(direction: Direction, amount: i128) -> i128 {
    if direction == Direction::Debit { -amount } else { amount }
}

/// A sum or a count of the file that its own entries do not give.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    pub kind: Kind,
    pub line: u32,
    /// Its element or column.
    pub name: String,
    pub stated: String,
    pub found: String,
    /// The indices of an entry's items.
    pub items: Range<usize>,
}

/// An end of a business date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    Opening,
    Closing,
}

/// A balance that a file states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatedBalance {
    pub line: u32,
    pub currency: CurrencySpec,
    pub date: BusinessDate,
    pub edge: Edge,
    /// Credits less debits.
    pub amount: i128,
}

/// Which of the journal's postings a file must have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Claim {
    /// All of its dates and currencies.
    #[default]
    Statement,
    /// All but settlements.
    Payments,
    /// As a statement, unless it tells only of settlements, as the notices of `tercet settle final` do.
    Notification,
    /// None.
    Part,
}

/// What a file says of one account.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) items: Vec<Item>,
    pub(super) spool: Spool,
    pub(super) labels: Labels,
    pub(super) balances: Vec<StatedBalance>,
    pub(super) claim: Claim,
    /// The first and last date, if the file or the user states them.
    pub(super) from: Option<BusinessDate>,
    pub(super) to: Option<BusinessDate>,
    /// The first and last date of rows that are about other accounts.
    pub(super) other_dates: Option<(BusinessDate, BusinessDate)>,
    /// Whether it is a list of payments, all of which are certainly between other banks.
    pub(super) is_about_other_banks: bool,
    /// The currencies that it is about. None: all.
    pub(super) currencies: Option<Vec<[u8; 3]>>,
    pub(super) mismatches: Vec<Mismatch>,
    /// Its transaction ids may be those of the bank's own books.
    pub(super) has_own_ids: bool,
    /// What of it cannot be compared with any journal.
    pub(super) unchecked: Unchecked,
    pub(super) warnings: Vec<String>,
}

impl Source {
    /// Says that the file's only account has another name.
    pub(super) fn rename(&mut self, account: &str, names: &Names) {
        self.warnings.push(format!(
            "the file's account is {}, not {}",
            quote(account),
            quote(&names.account)
        ));
        self.unchecked.add(Reason::OtherName, "account", 0_u32, account);
    }

    /// Its first and last date: those that are stated, else those of `dates` and of other accounts' rows.
    pub(super) fn period(
        &self,
        dates: impl Iterator<Item = BusinessDate>,
    ) -> Option<(BusinessDate, BusinessDate)> {
        let seen = dates.fold(self.other_dates, widened);
        let (first, last) = (seen.map(|(first, _)| first), seen.map(|(_, last)| last));
        let from = self.from.or([first, self.to].into_iter().flatten().min())?;
        Some((from, self.to.or(last).map_or(from, |to| to.max(from))))
    }

    pub(super) fn has_currency(&self, currency: CurrencySpec) -> bool {
        self.currencies.as_ref().is_none_or(|codes| codes.contains(&currency.code))
    }
}

/// The first and last date, with one more date.
pub(super) fn widened(
    period: Option<(BusinessDate, BusinessDate)>,
    date: BusinessDate,
) -> Option<(BusinessDate, BusinessDate)> {
    Some(period.map_or((date, date), |(first, last)| (first.min(date), last.max(date))))
}

/// The date so many days later, if the calendar has it.
pub(super) fn shifted(date: BusinessDate, days: i64) -> Option<BusinessDate> {
    let day: jiff::civil::Date = date.to_string().parse().ok()?;
    BusinessDate::parse(&day.checked_add(jiff::Span::new().try_days(days).ok()?).ok()?.to_string())
}

/// An amount with its currency, for people.
#[must_use]
pub fn money(amount: i128, currency: CurrencySpec) -> String {
    format!("{} {}", format_amount(amount, currency.digits.into()), currency.code_text())
}

/// How an item differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    MissingInJournal,
    MissingInFile,
    TwiceInFile,
    TwiceInJournal,
    /// Or the currency.
    Amount,
    Date,
    /// They share one reference, but not another.
    Reference,
    /// Who pays or is paid.
    Counterparty,
    /// Whether it undoes another.
    Reversal,
    /// An entry's amount or a batch's figures, against its details.
    EntryTotal,
    /// A statement's figures, against its entries.
    Summary,
    RunningBalance,
    OpeningBalance,
    ClosingBalance,
}
