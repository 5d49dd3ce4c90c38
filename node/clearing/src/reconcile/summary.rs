//! Compares the `TxsSummry` of a statement with its entries.

use std::collections::BTreeSet;

use tercet_iso20022::message::{Direction, minor_units};
use tercet_iso20022::read::statement::Element;
use tercet_iso20022::write::decimal;
use tercet_proto::canonical::CurrencySpec;

use super::entry::{Money, direction};
use super::item::Kind;
use super::item::{Mismatch, signed};

/// Some entries of one side.
#[derive(Debug, Clone, Copy, Default)]
struct Figures {
    entries: i128,
    /// Some banks count the details of a batch.
    transactions: i128,
    sum: i128,
}

impl Figures {
    fn plus(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            transactions: self.transactions + other.transactions,
            sum: self.sum.saturating_add(other.sum),
        }
    }
}

/// What a summary may count: debits and credits, first only the booked ones and then all.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    figures: [[Figures; 2]; 2],
    /// None stands for an amount that cannot be read.
    currencies: BTreeSet<Option<CurrencySpec>>,
}

impl Tally {
    pub(super) fn add(
        &mut self,
        side: Option<Direction>,
        amount: Option<Money>,
        transactions: usize,
        is_booked: bool,
    ) {
        self.currencies.insert(amount.map(|(currency, _)| currency));
        let sum = amount.map_or(0, |(_, amount)| amount.abs());
        let one = Figures { entries: 1, transactions: transactions as i128, sum };
        for sides in &mut self.figures[usize::from(!is_booked)..] {
            let figures = &mut sides[usize::from(side == Some(Direction::Credit))];
            *figures = figures.plus(one);
        }
    }

    pub(super) fn join(&mut self, other: &Self) {
        self.currencies.extend(&other.currencies);
        for (own, other) in self.figures.as_flattened_mut().iter_mut().zip(other.figures.as_flattened()) {
            *own = own.plus(*other);
        }
    }
}

/// Takes the figures of a summary that can be compared, and returns those that neither its page nor all pages give.
pub(super) fn compare(summary: &Element, page: &Tally, pages: &Tally) -> Vec<Mismatch> {
    let digits = match Vec::from_iter(&pages.currencies)[..] {
        [] => Some(4),
        [only] => only.map(|currency| currency.digits),
        _ => None,
    };
    let mut wrong = Vec::new();
    for (name, sides) in [("TtlNtries", 0..2), ("TtlDbtNtries", 0..1), ("TtlCdtNtries", 1..2)] {
        let Some(totals) = summary.find(name) else { continue };
        let scopes = || page.figures.iter().chain(&pages.figures);
        let sums = || {
            scopes()
                .map(|both| both[sides.clone()].iter().fold(Figures::default(), |sum, one| sum.plus(*one)))
        };
        let mut check = |element: &Element, stated: i128, digits: u8, found: Vec<i128>| {
            element.mark();
            if !found.contains(&stated) {
                let [stated, found] = [stated, found[0]].map(|figure| decimal(figure, digits.into()));
                let name = format!("{name}/{}", element.name);
                wrong.push(Mismatch {
                    kind: Kind::Summary,
                    line: element.line,
                    name,
                    stated,
                    found,
                    items: 0..0,
                });
            }
        };
        let figure = |element: &Element, digits| minor_units(&element.text, digits).ok().map(i128::from);
        if let Some((element, count)) = totals.find("NbOfNtries").and_then(|one| Some((one, figure(one, 0)?)))
        {
            check(element, count, 0, sums().flat_map(|sum| [sum.entries, sum.transactions]).collect());
        }
        let Some(digits) = digits else { continue };
        if let Some((element, sum)) = totals.find("Sum").and_then(|one| Some((one, figure(one, digits)?))) {
            check(element, sum, digits, sums().map(|sum| sum.sum).collect());
        }
        // Up to version 03, the net amount and its side stand among the other figures.
        let parent = totals.find("TtlNetNtry").unwrap_or(totals);
        let net = parent.find("Amt").or(parent.find("TtlNetNtryAmt"));
        if let Some((element, net)) = net.and_then(|one| Some((one, figure(one, digits)?))) {
            let side = direction(parent).inspect(|_| _ = parent.take("CdtDbtInd"));
            let nets = scopes().map(|[debits, credits]| credits.sum - debits.sum);
            let found = nets.map(|net| if side.is_some() { net } else { net.abs() }).collect();
            check(element, signed(side.unwrap_or(Direction::Credit), net), digits, found);
        }
    }
    wrong
}
