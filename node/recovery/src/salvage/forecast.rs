//! Predicts which salvaged entries the accounts of a journal will refuse, when the lines are appended in their order. Pure.
//!
//! Invariants: a refusal is predicted only if it is certain; a request that is refused changes nothing.

use std::collections::HashMap;

use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

/// The range in which a balance can end, depending on what becomes of its holds.
#[derive(Debug, Clone, Copy, Default)]
struct Range {
    lowest: i128,
    highest: i128,
}

#[derive(Debug, Clone, Default)]
struct Account {
    is_declared: bool,
    is_position: bool,
    status: Status,
    limits: HashMap<String, v1::Limit>,
    balances: HashMap<String, Range>,
}

impl Account {
    fn declare(&mut self, rule: &v1::AccountRule) {
        self.is_declared = true;
        self.is_position |= rule.role() == Role::Position;
        if rule.status() != Status::Unspecified {
            self.status = rule.status();
        }
        self.limits.extend(rule.limits.iter().map(|limit| (limit.currency.clone(), limit.clone())));
    }

    fn floor(&self, currency: &str, default_floor: Option<i64>) -> Option<i64> {
        self.limits.get(currency).and_then(|limit| limit.floor).or(default_floor.filter(|_| self.is_position))
    }

    fn refuses(&self, side: Side) -> bool {
        matches!(
            (self.status, side),
            (Status::Frozen | Status::Closed, _)
                | (Status::NoDebit, Side::Debit)
                | (Status::NoCredit, Side::Credit)
        )
    }
}

/// The accounts that an entry needs.
pub(super) fn accounts_of(entry: &v1::Entry) -> impl Iterator<Item = &String> {
    let declared = if let Some(Body::Account(rule)) = &entry.body { Some(&rule.account) } else { None };
    entry.postings.iter().map(|posting| &posting.account).chain(declared)
}

/// One journal after the lines so far.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    accounts: HashMap<String, Account>,
    /// The postings of the holds among those lines, by key.
    holds: HashMap<String, Vec<v1::Posting>>,
    /// Whether the journal refuses accounts that are not declared.
    pub(super) needs_declarations: bool,
    /// The floor of a POSITION account that has none of its own.
    pub(super) default_floor: Option<i64>,
    /// A settlement, a cut-off or the undoing of a conflict frees an unknown amount, so limits are no longer predicted.
    pub(super) ignores_limits: bool,
}

impl Forecast {
    pub(super) fn knows(&self, account: &str) -> bool {
        self.accounts.contains_key(account)
    }

    /// Adds an account as the journal has it now.
    pub(super) fn add(&mut self, name: &str, rule: Option<&v1::AccountRule>, balances: &[v1::Balance]) {
        let account = self.accounts.entry(name.to_owned()).or_default();
        rule.into_iter().for_each(|rule| account.declare(rule));
        for balance in balances {
            // An empty field is a zero.
            let [net, debits, credits] = [&balance.balance, &balance.held_debits, &balance.held_credits]
                .map(|text| text.parse::<i128>().unwrap_or(0));
            // Under session caps, less is available than the balance shows.
            let floor = account.floor(&balance.currency, self.default_floor);
            let capped = floor
                .zip(balance.available.parse::<i128>().ok())
                .map(|(floor, available)| i128::from(floor) + available);
            let lowest = capped.unwrap_or(i128::MAX).min(net - debits);
            account.balances.insert(balance.currency.clone(), Range { lowest, highest: net + credits });
        }
    }

    /// Books a request whose entries come with the postings of their targets. Otherwise returns the position of the refused entry, and why.
    pub(super) fn book(
        &mut self,
        request: &[(&v1::Entry, &[v1::Posting])],
        has_net_limits: bool,
    ) -> Result<(), (usize, String)> {
        let mut changed: HashMap<String, Account> = HashMap::new();
        let mut moved: Vec<(usize, &v1::Posting, Range)> = Vec::new();
        for (at, (entry, target)) in request.iter().enumerate() {
            let listed = entry.link.as_ref().and_then(|link| self.holds.get(&link.key));
            let freed = if entry.kind() == Kind::Void { listed.map_or(*target, Vec::as_slice) } else { &[] };
            for name in accounts_of(entry).chain(freed.iter().map(|posting| &posting.account)) {
                changed
                    .entry(name.clone())
                    .or_insert_with(|| self.accounts.get(name).cloned().unwrap_or_default());
            }
            if let Some(Body::Account(rule)) = &entry.body {
                changed.entry(rule.account.clone()).or_default().declare(rule);
            }
            for posting in &entry.postings {
                let (account, name) =
                    (changed.entry(posting.account.clone()).or_default(), quote(&posting.account));
                if self.needs_declarations && !account.is_declared {
                    return Err((at, format!("the account {name} is not declared")));
                }
                if account.refuses(posting.side()) {
                    return Err((
                        at,
                        format!("the account {name} has the status {} now", account.status.as_str_name()),
                    ));
                }
                if !moved.iter().any(|(_, other, _)| {
                    (&other.account, &other.currency) == (&posting.account, &posting.currency)
                }) {
                    moved.push((
                        at,
                        posting,
                        account.balances.get(&posting.currency).copied().unwrap_or_default(),
                    ));
                }
            }
            for posting in entry.postings.iter().chain(freed) {
                let range = changed
                    .entry(posting.account.clone())
                    .or_default()
                    .balances
                    .entry(posting.currency.clone())
                    .or_default();
                let (lowest, highest) = match (entry.kind(), posting.side() == Side::Debit) {
                    (Kind::Hold, true) => (-1, 0),
                    (Kind::Hold, false) => (0, 1),
                    (Kind::Post, true) | (Kind::Void, false) => (0, -1),
                    (Kind::Post, false) | (Kind::Void, true) => (1, 0),
                    (_, true) => (-1, -1),
                    (_, false) => (1, 1),
                };
                range.lowest += lowest * i128::from(posting.amount);
                range.highest += highest * i128::from(posting.amount);
            }
            if !has_net_limits || at + 1 == request.len() {
                let beyond = moved.drain(..).find_map(|(at, posting, before)| {
                    Some((at, beyond_limit(&changed, posting, before, self.default_floor)?))
                });
                beyond.filter(|_| !self.ignores_limits).map_or(Ok(()), Err)?;
            }
            self.ignores_limits |= entry.kind() == Kind::Cutoff;
            self.holds
                .extend((entry.kind() == Kind::Hold).then(|| (entry.key.clone(), entry.postings.clone())));
        }
        self.accounts.extend(changed);
        Ok(())
    }
}

/// A balance that moves away from a limit is never refused for it.
fn beyond_limit(
    accounts: &HashMap<String, Account>,
    posting: &v1::Posting,
    before: Range,
    default_floor: Option<i64>,
) -> Option<String> {
    let account = accounts.get(&posting.account)?;
    let after = account.balances.get(&posting.currency)?;
    let under = account
        .floor(&posting.currency, default_floor)
        .filter(|_| after.lowest < before.lowest)
        .map(|floor| i128::from(floor) - after.lowest);
    let over = account
        .limits
        .get(&posting.currency)
        .and_then(|limit| limit.ceiling)
        .filter(|_| after.highest > before.highest)
        .map(|ceiling| after.highest - i128::from(ceiling));
    let by = under.max(over).filter(|by| *by > 0)?;
    Some(format!(
        "{} would exceed its limit by {by} minor units of {}",
        quote(&posting.account),
        posting.currency
    ))
}
