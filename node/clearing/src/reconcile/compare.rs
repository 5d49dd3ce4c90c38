//! Lists the differences between a file and the journal.
//!
//! Invariants: one cause is one difference, so a balance is not listed for what is listed already. There is no difference only if all
//! balances agree, and each item that is compared has an equal counterpart.

use std::collections::{BTreeMap, HashSet};

use tercet_proto::canonical::BusinessDate;

use super::facts::{Finding, Values, findings};
use super::item::Kind;
use super::item::{Claim, Edge, Item, Line, Mismatch, Source, StatedBalance};
use super::marks::{Mark, Marks};
use super::names::Names;
use super::pairs::Pairs;
use super::unchecked::{Reason, Unchecked};
use crate::failure::Failure;
use crate::spool::Spool;

/// A difference in an item. At least one side has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub kind: Kind,
    pub file: Option<Line>,
    pub journal: Option<Line>,
    /// What differs, where the items do not show it.
    pub values: Option<Values>,
}

impl Difference {
    /// The direction of its items, as reports name it.
    #[must_use]
    pub fn side(&self) -> &'static str {
        self.file.as_ref().or(self.journal.as_ref()).map_or("", |line| line.side())
    }
}

/// The same without any text, because every item may differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Listed<'a> {
    pub(super) kind: Kind,
    file: Option<&'a Item>,
    journal: Option<&'a Item>,
    /// Which of the pair's [`findings`] has its values.
    finding: Option<u16>,
}

impl Listed<'_> {
    pub(super) fn with_texts(&self, source: &Source, books: &Books) -> Result<Difference, Failure> {
        let file = self.file.map(|item| item.line(&source.spool)).transpose()?;
        let journal = self.journal.map(|item| item.line(&books.spool)).transpose()?;
        let values =
            self.finding.zip(file.as_ref().zip(journal.as_ref())).and_then(|(at, (file, journal))| {
                match *findings(source, file, journal, &books.names).get(usize::from(at))? {
                    Finding::Differs(_, Values { name, file, journal }) => {
                        Some(Values { name, file: file.to_owned(), journal: journal.to_owned() })
                    }
                    Finding::Unchecked(..) => None,
                }
            });
        Ok(Difference { kind: self.kind, file, journal, values })
    }
}

/// A balance on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparedBalance {
    pub stated: StatedBalance,
    pub journal: i128,
    /// They differ, and the differences before it do not explain that.
    pub is_difference: bool,
}

impl ComparedBalance {
    /// The kind of difference that it may be.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self.stated.edge {
            Edge::Opening => Kind::OpeningBalance,
            Edge::Closing => Kind::ClosingBalance,
        }
    }
}

/// The journal's side.
#[derive(Debug, Default)]
pub(super) struct Books {
    /// The postings of the period, and perhaps those of the dates around it.
    pub(super) items: Vec<Item>,
    pub(super) spool: Spool,
    /// The first and last date of the period.
    pub(super) period: Option<(BusinessDate, BusinessDate)>,
    /// The balances at its beginning.
    pub(super) opening: BTreeMap<[u8; 3], i128>,
    pub(super) names: Names,
}

/// The result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison<'a> {
    /// The pairs that agree.
    pub matched: u64,
    pub(super) differences: Vec<Listed<'a>>,
    pub balances: Vec<ComparedBalance>,
    /// Those that are differences.
    pub mismatches: Vec<&'a Mismatch>,
    /// All that is not compared.
    pub unchecked: Unchecked,
    /// The items of the file that lie outside of what was asked for.
    pub left_out_of_file: u64,
    /// The postings of the period that the file does not claim to have.
    pub left_out_of_journal: u64,
    /// Whether both sides say that the account has no entry on these dates.
    is_quiet: bool,
}

impl Comparison<'_> {
    /// Whether there is no difference only because nothing was compared.
    pub fn is_vacuous(&self) -> bool {
        self.count() == 0 && self.matched == 0 && self.balances.is_empty() && !self.is_quiet
    }

    pub fn count(&self) -> u64 {
        (self.differences.len()
            + self.mismatches.len()
            + self.balances.iter().filter(|balance| balance.is_difference).count()) as u64
    }
}

/// What two items share if one repeats the other. Without a UETR, a reference may come again on another date.
fn identity(item: &Item) -> Option<Mark> {
    let Marks { uetr, transaction_id, end_to_end_id, key, place, .. } = item.marks;
    let is_bare = item.marks.strongest_reference().is_none();
    let names = if is_bare { [key, place, None] } else { [uetr, transaction_id, end_to_end_id] };
    let (money, date) =
        ((item.direction, item.currency.code, item.amount), item.date.filter(|_| uetr.is_none()));
    (names != [None; 3]).then(|| Mark::new((money, is_bare, names, date)))
}

/// The identities that both a paired item and one that is left over have. Usually few are left over.
fn repeated<'a>(
    paired: impl Iterator<Item = &'a Item>,
    left_over: impl Iterator<Item = &'a Item>,
) -> HashSet<Mark> {
    let wanted: HashSet<_> = left_over.filter_map(identity).collect();
    paired
        .take_while(|_| !wanted.is_empty())
        .filter_map(identity)
        .filter(|one| wanted.contains(one))
        .collect()
}

/// How two counterparts differ.
fn kinds(file: &Line, journal: &Line) -> impl Iterator<Item = Kind> {
    let (own, other) = (file.texts().references, journal.texts().references);
    let shared = [(own.uetr, other.uetr), (own.transaction_id, other.transaction_id)];
    let strongest = shared.into_iter().find(|(own, other)| !own.is_empty() && !other.is_empty());
    [
        (Kind::Amount, (file.currency, file.amount) != (journal.currency, journal.amount)),
        (Kind::Date, file.date.is_some() && file.date != journal.date),
        (Kind::Reference, strongest.is_some_and(|(own, other)| own != other)),
    ]
    .into_iter()
    .filter_map(|(kind, differs)| differs.then_some(kind))
}

/// Compares them.
pub(super) fn compare<'a>(source: &'a Source, books: &'a Books) -> Result<Comparison<'a>, Failure> {
    let pairs = Pairs::match_items(&source.items, &books.items);
    let each =
        || source.items.iter().zip(&pairs.of_file).map(|(item, at)| (item, at.map(|at| &books.items[at])));
    let paired = || each().filter_map(|(item, other)| Some((item, other?)));
    let mut result = Comparison { unchecked: source.unchecked.clone(), ..Comparison::default() };
    let difference = |kind, file, journal| Listed { kind, file, journal, finding: None };
    let mut of_running_balances = Vec::new();
    // For each item of the file, whether it is compared and agrees.
    let mut agrees = vec![false; source.items.len()];

    let left_over = each().filter(|(item, other)| other.is_none() && !item.is_outside).map(|(item, _)| item);
    let mut seen = repeated(paired().map(|(item, _)| item), left_over);
    for ((item, other), agrees) in each().zip(&mut agrees) {
        match other {
            _ if item.is_outside && other.is_none_or(|other| other.is_outside) => {
                result.left_out_of_file += 1
            }
            Some(other) => {
                let (stated, posted) = (item.line(&source.spool)?, other.line(&books.spool)?);
                let (before, of_pair) =
                    (result.differences.len(), |kind| difference(kind, Some(item), Some(other)));
                result.differences.extend(kinds(&stated, &posted).map(of_pair));
                for (at, finding) in (0..).zip(findings(source, &stated, &posted, &books.names)) {
                    match finding {
                        Finding::Differs(kind, _) => {
                            result.differences.push(Listed { finding: Some(at), ..of_pair(kind) })
                        }
                        Finding::Unchecked(reason, name, text) => {
                            result.unchecked.add(reason, name, item.at, text)
                        }
                    }
                }
                let has_other_balance = stated.balance().is_some_and(|own| Some(own) != posted.balance());
                if has_other_balance && !item.is_outside && result.differences.is_empty() {
                    of_running_balances.push(of_pair(Kind::RunningBalance));
                }
                *agrees = result.differences.len() == before;
                result.matched += u64::from(*agrees);
            }
            None => {
                let is_repeat = identity(item).is_some_and(|identity| !seen.insert(identity));
                let kind = if is_repeat { Kind::TwiceInFile } else { Kind::MissingInJournal };
                result.differences.push(difference(kind, Some(item), None));
            }
        }
    }

    // One wrong date must not make a whole day's postings missing, so it does not widen the period.
    let is_dated_alike =
        |(item, other): &(&Item, Option<&Item>)| other.is_none_or(|other| other.date == item.date);
    let period =
        source.period(each().filter(is_dated_alike).filter_map(|(item, _)| item.date)).or(books.period);
    let is_notice =
        each().next().is_some() && each().all(|(_, other)| other.is_some_and(|other| other.is_settlement));
    let is_claimed = |item: &Item| match source.claim {
        Claim::Statement => true,
        Claim::Payments => !item.is_settlement,
        Claim::Notification => !is_notice,
        Claim::Part => false,
    };
    let left_over = || {
        let unpaired = books.items.iter().zip(&pairs.is_paired).filter(|(_, is_paired)| !**is_paired);
        unpaired.map(|(item, _)| item).filter(|item| is_within(item, period))
    };
    let is_missed = |item: &&Item| !item.is_outside && is_claimed(item);
    let mut seen = repeated(paired().map(|(_, item)| item), left_over().filter(is_missed));
    for item in left_over() {
        if !is_missed(&item) {
            result.left_out_of_journal += 1;
            continue;
        }
        let is_repeat = identity(item).is_some_and(|identity| !seen.insert(identity));
        let kind = if is_repeat { Kind::TwiceInJournal } else { Kind::MissingInFile };
        result.differences.push(difference(kind, None, Some(item)));
    }

    result.is_quiet = is_quiet(source, period, result.left_out_of_journal);
    result.balances = balances(source, books, !result.differences.is_empty());
    add_mismatches(&mut result, source, &agrees);
    // Any other difference may have moved all running balances behind it.
    if result.count() == 0 {
        result.differences = of_running_balances;
        result.matched -= result.differences.len() as u64;
    }
    for (reason, what, count) in [
        (Reason::OutsideOfFlags, "entries outside of the flags", result.left_out_of_file),
        (Reason::NotClaimed, "other entries of the journal", result.left_out_of_journal),
        (
            Reason::OutsideOfPeriod,
            "balances of other dates",
            (source.balances.len() - result.balances.len()) as u64,
        ),
    ] {
        result.unchecked.add_count(reason, what, count);
    }
    Ok(result)
}

/// Whether a file without entries of the account says that there are none, and the journal has none that the file could have listed.
///
/// It says so if the dates are named, or if it lists the payments of these dates and all are between other banks.
fn is_quiet(source: &Source, period: Option<(BusinessDate, BusinessDate)>, left_out_of_journal: u64) -> bool {
    let has_rows_of_period =
        source.other_dates.zip(period).is_some_and(|((first, last), (from, to))| first <= to && from <= last);
    if source.is_about_other_banks && has_rows_of_period {
        // Such a list never has settlements, and a payment that it lacks is a difference.
        source.claim == Claim::Payments || left_out_of_journal == 0
    } else {
        (source.from.is_some() || source.to.is_some()) && left_out_of_journal == 0
    }
}

/// Lists the file's sums that no listed difference may explain. The summary of a file that has only some entries need not fit them.
fn add_mismatches<'a>(result: &mut Comparison<'a>, source: &'a Source, agrees: &[bool]) {
    for kind in [Kind::EntryTotal, Kind::Summary] {
        let is_explained =
            kind == Kind::Summary && !(result.differences.is_empty() && result.mismatches.is_empty());
        for one in source.mismatches.iter().filter(|one| one.kind == kind && !is_explained) {
            if kind == Kind::Summary && source.claim == Claim::Part {
                result.unchecked.add(Reason::Unclear, &one.name, one.line, &one.stated);
            } else if !agrees[one.items.clone()].contains(&false) {
                result.mismatches.push(one);
            }
        }
    }
}

fn is_within(item: &Item, period: Option<(BusinessDate, BusinessDate)>) -> bool {
    item.date.zip(period).is_none_or(|(date, (from, to))| (from..=to).contains(&date))
}

/// The sums of a period's items through each date, by currency. An item without a date comes first.
struct Movements(BTreeMap<([u8; 3], Option<BusinessDate>), i128>);

impl Movements {
    fn sum(items: &[Item], period: Option<(BusinessDate, BusinessDate)>) -> Self {
        let mut sums = BTreeMap::new();
        for item in items.iter().filter(|item| is_within(item, period)) {
            let sum: &mut i128 = sums.entry((item.currency.code, item.date)).or_default();
            *sum = sum.saturating_add(item.net());
        }
        let mut before = ([0; 3], 0);
        for ((code, _), sum) in &mut sums {
            *sum = sum.saturating_add(if before.0 == *code { before.1 } else { 0 });
            before = (*code, *sum);
        }
        Self(sums)
    }

    fn up_to(&self, balance: &StatedBalance) -> i128 {
        let (first, last) = ((balance.currency.code, None), (balance.currency.code, Some(balance.date)));
        let mut sums = self.0.range(first..=last).rev();
        sums.find(|(key, _)| balance.edge == Edge::Closing || **key < last).map_or(0, |(_, sum)| *sum)
    }
}

/// Compares the balances that lie in the period. `has_differences`: items differ, which may explain a balance.
fn balances(source: &Source, books: &Books, has_differences: bool) -> Vec<ComparedBalance> {
    let is_compared = |stated: &&StatedBalance| {
        source.has_currency(stated.currency)
            && books.period.is_none_or(|(from, to)| (from..=to).contains(&stated.date))
    };
    let mut stated: Vec<&StatedBalance> = source.balances.iter().filter(is_compared).collect();
    stated.sort_by_key(|stated| (stated.currency.code, stated.date, stated.edge));
    let (in_file, in_journal) =
        (Movements::sum(&source.items, books.period), Movements::sum(&books.items, books.period));
    let mut unexplained = BTreeMap::new();
    let compare = |stated: &StatedBalance| {
        let opening = books.opening.get(&stated.currency.code).copied().unwrap_or(0);
        let journal = opening.saturating_add(in_journal.up_to(stated));
        let expected = if has_differences { opening.saturating_add(in_file.up_to(stated)) } else { journal };
        let rest = stated.amount.saturating_sub(expected);
        let is_new = unexplained.insert(stated.currency.code, rest).unwrap_or(0) != rest;
        ComparedBalance { stated: *stated, journal, is_difference: stated.amount != journal && is_new }
    };
    stated.into_iter().map(compare).collect()
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Direction;
    use tercet_proto::canonical::CurrencySpec;

    use super::super::details::{Details, Labels, References, Texts};
    use super::*;

    const CNY: CurrencySpec = CurrencySpec { code: *b"CNY", digits: 2 };

    fn day(number: u32) -> BusinessDate {
        BusinessDate::from_number(20_260_100 + number).unwrap()
    }

    /// Items such as `-100 5 u/t/e`: the amount, the day in January, and UETR, TxId, end-to-end id and place. A `~` marks one outside of
    /// the period, and a `!` a settlement.
    fn items(text: &str, balance: Option<i128>) -> (Vec<Item>, Spool) {
        let mut spool = Spool::default();
        let item = |(at, text): (u64, &str)| {
            let words: Vec<&str> = text.split_whitespace().collect();
            let (amount, ids): (i128, Vec<&str>) = (words[0].parse().unwrap(), words[2].split('/').collect());
            let direction = if amount < 0 { Direction::Debit } else { Direction::Credit };
            let references = References { uetr: ids[0], transaction_id: ids[1], end_to_end_id: ids[2] };
            let texts =
                Texts { references, place: ids.get(3).copied().unwrap_or_default(), ..Texts::default() };
            Item {
                date: words[1].parse().ok().map(day),
                is_outside: words.contains(&"~"),
                is_settlement: words.contains(&"!"),
                ..Item::new(at, direction, CNY, amount.abs())
            }
            .with_details(&Details::stated(texts, balance, &[], &mut Labels::default()), &mut spool)
        };
        ((1..).zip(text.split_terminator(',')).map(item).collect(), spool)
    }

    fn source(text: &str, balance: Option<i128>) -> Source {
        let (items, spool) = items(text, balance);
        Source { items, spool, ..Source::default() }
    }

    fn books(text: &str, balance: Option<i128>) -> Books {
        let (items, spool) = items(text, balance);
        Books { items, spool, ..Books::default() }
    }

    /// Each difference with its line and seq.
    fn listed(source: &Source, journal: &str) -> String {
        let period = source.period(source.items.iter().filter_map(|item| item.date));
        let books = Books { period, opening: [(CNY.code, 1_000)].into(), ..books(journal, None) };
        let result = compare(source, &books).unwrap();
        let at = |item: Option<&Item>| item.map_or(0, |item| item.at);
        let of_items = result
            .differences
            .iter()
            .map(|one| format!("{:?} {} {}", one.kind, at(one.file), at(one.journal)));
        let of_balances = result
            .balances
            .iter()
            .filter(|one| one.is_difference)
            .map(|one| format!("{:?}", one.stated.edge));
        of_items.chain(of_balances).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn each_difference_in_items_is_listed_once() {
        for (file, journal, expected) in [
            ("1 5 a//, 2 5 /b/, 3 5 //c", "3 5 z/y/c, 2 5 x/b/w, 1 5 a/v/u", ""),
            ("1 5 a/x/y", "1 5 a/t/e", "Reference 1 1"),
            ("1 5 /t/y", "1 5 a/t/e", "Reference 1 1"),
            ("1 5 a/t/, 1 5 a/u/", "1 5 a/u/e, 1 5 a/t/e", ""),
            ("1 ? a//", "1 5 a//", ""),
            ("1 5 a//, 2 5 b//", "1 5 a//", "MissingInJournal 2 0"),
            ("1 5 a//", "1 5 a//, 2 5 b//", "MissingInFile 0 2"),
            ("1 5 a//, 1 5 a//", "1 5 a//", "TwiceInFile 2 0"),
            ("1 5 a//", "1 5 a//, 1 5 a//", "TwiceInJournal 0 2"),
            ("1 5 a//, 1 5 a//", "", "MissingInJournal 1 0, TwiceInFile 2 0"),
            ("9 5 a//", "1 5 a//", "Amount 1 1"),
            ("9 5 a//, 2 6 b//", "1 6 a//, 2 6 b//", "Amount 1 1, Date 1 1"),
            ("-1 5 a//", "1 5 a//", "MissingInJournal 1 0, MissingInFile 0 1"),
            // A payment and its two partial returns have one UETR.
            ("3 5 a//, -9 5 a//", "-9 5 a//, 2 5 a//, 3 5 a//", "MissingInFile 0 2"),
            // Several banks use one id.
            ("2 5 /1/, 9 5 /1/", "1 5 /1/, 2 5 /1/", "Amount 2 1"),
            ("8 5 /1/b, 9 5 /1/a", "1 5 /1/a, 2 5 /1/b", "Amount 1 2, Amount 2 1"),
            ("1 5 /1/", "1 5 /1/, 1 6 /1/, 5 6 /2/", ""),
            // A weaker reference does not overrule a stronger one.
            ("9 5 a//e", "1 5 b//e", "MissingInJournal 1 0, MissingInFile 0 1"),
            ("1 5 a/t/", "1 5 b/t/", "Reference 1 1"),
            ("1 5 //NOTPROVIDED", "1 5 a//NOTPROVIDED", "MissingInJournal 1 0, MissingInFile 0 1"),
            ("9 5 //NOTPROVIDED", "1 5 //NOTPROVIDED", "MissingInJournal 1 0, MissingInFile 0 1"),
            // Entries without references.
            ("1 5 //, 1 5 //", "1 5 ///1-0, 1 5 ///2-0", ""),
            ("9 5 ///2-0, 1 5 ///1-0", "1 5 ///1-0, 1 5 ///2-0", "Amount 1 2"),
            ("1 5 ///1-0, 1 5 ///1-0", "1 5 ///1-0", "TwiceInFile 2 0"),
            // A wrong date, and a payment that was rolled into the next date.
            ("1 6 a//, 2 5 b//", "1 5 a//, 2 5 b//, 3 6 c//", "Date 1 1"),
            ("1 5 a//", "1 6 a// ~, 3 6 c// ~", "Date 1 1"),
            ("1 5 /t/", "2 6 /t/ ~", "MissingInJournal 1 0"),
            ("1 5 /t/ ~, 1 6 /t/, 7 7 /x/ ~", "1 6 /t/", ""),
        ] {
            let source = source(file, None);
            assert_eq!(listed(&source, journal), expected, "{file} against {journal}");
        }
    }

    #[test]
    fn a_file_lacks_only_what_it_claims_to_have() {
        for (claim, file, expected) in [
            (Claim::Statement, "1 5 a//", "MissingInFile 0 2, MissingInFile 0 3"),
            (Claim::Payments, "1 5 a//", "MissingInFile 0 2"),
            (Claim::Notification, "1 5 a//", "MissingInFile 0 2, MissingInFile 0 3"),
            (Claim::Notification, "-3 5 u///3-0", ""),
            (Claim::Notification, "-4 5 ///3-0", "Amount 1 3"),
            (Claim::Part, "1 5 a//", ""),
        ] {
            let source = Source { claim, ..source(file, None) };
            assert_eq!(listed(&source, "1 5 a//, 2 5 b//, -3 5 ///3-0 !"), expected, "{claim:?} {file}");
        }
    }

    #[test]
    fn a_balance_is_listed_only_for_what_nothing_else_explains() {
        let whole = "10 5 a//, -3 6 b//";
        for (file, amounts, expected) in [
            (whole, [1_000, 1_010, 1_010, 1_007], ""),
            (whole, [1_001, 1_010, 1_010, 1_007], "Opening"),
            (whole, [1_000, 1_010, 1_010, 1_008], "Closing"),
            (whole, [1_001, 1_011, 1_011, 1_008], "Opening"),
            (whole, [1_001, 1_010, 1_010, 1_008], "Opening, Closing"),
            ("-3 6 b//", [1_000, 1_010, 1_010, 1_007], "MissingInFile 0 1"),
            ("-3 6 b//", [1_000, 1_000, 1_000, 997], "MissingInFile 0 1"),
            ("-3 6 b//", [1_000, 1_000, 1_000, 998], "MissingInFile 0 1, Closing"),
        ] {
            let places = [(5, Edge::Opening), (5, Edge::Closing), (6, Edge::Opening), (6, Edge::Closing)];
            let balance = |((date, edge), amount)| StatedBalance {
                line: 1,
                currency: CNY,
                date: day(date),
                edge,
                amount,
            };
            let balances = places.into_iter().zip(amounts).map(balance).collect();
            let source = Source { balances, from: Some(day(5)), to: Some(day(6)), ..source(file, None) };
            assert_eq!(listed(&source, whole), expected, "{file} {amounts:?}");
        }
    }

    #[test]
    fn a_running_balance_is_listed_if_all_else_agrees() {
        let (source, books) = (source("1 5 a//", Some(2)), books("1 5 a//", Some(1)));
        let result = compare(&source, &books).unwrap();
        assert_eq!(
            (result.matched, result.count(), result.differences[0].kind),
            (0, 1, Kind::RunningBalance)
        );
    }
}
