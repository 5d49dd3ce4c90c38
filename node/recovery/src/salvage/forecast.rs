//! Predicts which salvaged entries the accounts of a journal will refuse, when the lines are appended in their order. Pure.
//!
//! Invariants: a refusal is predicted only if it is certain; a request that is refused changes nothing.

use std::collections::{BTreeMap, HashMap};

use tercet_ledger::floors::DefaultFloors;
use tercet_proto::limits::NO_CEILING;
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
    /// What its declarations add up to.
    rule: v1::AccountRule,
    balances: HashMap<String, Range>,
}

impl Account {
    fn declare(&mut self, rule: &v1::AccountRule, floors: DefaultFloors) {
        self.is_declared = true;
        if rule.role() != Role::Unspecified {
            (self.rule.role, self.rule.account) = (rule.role, rule.account.clone());
            self.rule.participant.clone_from(&rule.participant);
        }
        if rule.status() != Status::Unspecified {
            self.rule.status = rule.status;
        }
        for limit in &rule.limits {
            let before = self.rule.limits.extract_if(.., |it| it.currency == limit.currency).last();
            // With every rule, an absent floor or ceiling stays as it is.
            let kept = before.filter(|_| floors == DefaultFloors::All).unwrap_or_default();
            let (floor, ceiling) = (limit.floor.or(kept.floor), limit.ceiling.or(kept.ceiling));
            self.rule.limits.push(v1::Limit { currency: limit.currency.clone(), floor, ceiling });
        }
    }

    fn ceiling(&self, currency: &str) -> Option<i64> {
        let limit = self.rule.limits.iter().find(|limit| limit.currency == currency)?;
        limit.ceiling.filter(|ceiling| *ceiling != NO_CEILING)
    }

    fn refuses(&self, side: Side) -> bool {
        matches!(
            (self.rule.status(), side),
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
    pub(super) floors: DefaultFloors,
    /// A settlement, a cut-off, a conversion or the undoing of a conflict frees an unknown amount, so limits are no longer predicted.
    pub(super) ignores_limits: bool,
}

impl Forecast {
    pub(super) fn knows(&self, account: &str) -> bool {
        self.accounts.contains_key(account)
    }

    /// Adds an account as the journal has it now.
    pub(super) fn add(&mut self, name: &str, rule: Option<&v1::AccountRule>, balances: &[v1::Balance]) {
        let account = self.accounts.entry(name.to_owned()).or_default();
        rule.into_iter().for_each(|rule| account.declare(rule, self.floors));
        // The conversion counts an account with postings as declared.
        account.is_declared |= !balances.is_empty();
        for balance in balances {
            // An empty field is a zero.
            let [net, debits, credits] = [&balance.balance, &balance.held_debits, &balance.held_credits]
                .map(|text| text.parse::<i128>().unwrap_or(0));
            // Under session caps, less is available than the balance shows.
            let floor = self.floors.floor(&account.rule, &balance.currency);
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
                changed.entry(rule.account.clone()).or_default().declare(rule, self.floors);
            }
            if let Some(currency) = unfunded_currency(&changed, entry) {
                return Err((
                    at,
                    format!("it moves a wallet, and its POSITION postings do not net to zero in {currency}"),
                ));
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
                        format!(
                            "the account {name} has the status {} now",
                            account.rule.status().as_str_name()
                        ),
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
                    Some((at, beyond_limit(&changed, posting, before, self.floors)?))
                });
                beyond.filter(|_| !self.ignores_limits).map_or(Ok(()), Err)?;
            }
            self.ignores_limits |= entry.kind() == Kind::Cutoff
                || matches!(&entry.body, Some(Body::Amendment(it)) if it.all_rules);
            self.holds
                .extend((entry.kind() == Kind::Hold).then(|| (entry.key.clone(), entry.postings.clone())));
        }
        self.accounts.extend(changed);
        Ok(())
    }
}

/// The currency in which a payment or a hold moves a wallet and a bank's position, and no other bank funds that.
fn unfunded_currency<'e>(accounts: &HashMap<String, Account>, entry: &'e v1::Entry) -> Option<&'e str> {
    let with_role = |role: Role| {
        entry
            .postings
            .iter()
            .filter(move |it| accounts.get(&it.account).is_some_and(|it| it.rule.role() == role))
    };
    with_role(Role::Customer).next().filter(|_| matches!(entry.kind(), Kind::Payment | Kind::Hold))?;
    let mut nets = BTreeMap::<&str, i128>::new();
    for posting in with_role(Role::Position) {
        let sign = if posting.side() == Side::Debit { -1 } else { 1 };
        *nets.entry(&posting.currency).or_default() += sign * i128::from(posting.amount);
    }
    nets.into_iter().find(|(_, net)| *net != 0).map(|(currency, _)| currency)
}

/// A balance that moves away from a limit is never refused for it.
fn beyond_limit(
    accounts: &HashMap<String, Account>,
    posting: &v1::Posting,
    before: Range,
    floors: DefaultFloors,
) -> Option<String> {
    let account = accounts.get(&posting.account)?;
    let after = account.balances.get(&posting.currency)?;
    let under = floors
        .floor(&account.rule, &posting.currency)
        .filter(|_| after.lowest < before.lowest)
        .map(|floor| i128::from(floor) - after.lowest);
    let over = account
        .ceiling(&posting.currency)
        .filter(|_| after.highest > before.highest)
        .map(|ceiling| after.highest - i128::from(ceiling));
    let by = under.max(over).filter(|by| *by > 0)?;
    Some(format!(
        "{} would exceed its limit by {by} minor units of {}",
        quote(&posting.account),
        posting.currency
    ))
}

#[cfg(test)]
mod tests {
    use tercet_proto::limits::NO_FLOOR;

    use super::*;

    fn declaration(account: &str, role: Role, floor: Option<i64>, ceiling: Option<i64>) -> v1::Entry {
        let limits = vec![v1::Limit { currency: "CNY".into(), floor, ceiling }];
        let rule =
            v1::AccountRule { account: account.into(), role: role.into(), limits, ..Default::default() };
        v1::Entry {
            kind: Kind::Account.into(),
            body: Some(Body::Account(Box::new(rule))),
            ..Default::default()
        }
    }

    fn payment(from: &str, to: &str) -> v1::Entry {
        let postings = [(from, Side::Debit), (to, Side::Credit)].map(|(account, side)| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount: 10,
            currency: "CNY".into(),
        });
        v1::Entry { kind: Kind::Payment.into(), postings: postings.to_vec(), ..Default::default() }
    }

    #[test]
    fn with_every_rule_floors_are_zero_limits_stay_and_wallets_are_funded() {
        let mut forecast = Forecast { floors: DefaultFloors::All, ..Forecast::default() };
        for (entry, refusal) in [
            (declaration("fund", Role::Internal, None, None), ""),
            (declaration("cash", Role::Internal, Some(NO_FLOOR), None), ""),
            (declaration("bank", Role::Position, Some(-100), None), ""),
            (declaration("wallet", Role::Customer, None, Some(10)), ""),
            (payment("fund", "cash"), "would exceed its limit by 10"),
            (declaration("cash", Role::Unspecified, None, Some(5)), ""),
            (payment("cash", "wallet"), ""),
            (declaration("wallet", Role::Unspecified, Some(0), None), ""),
            (payment("cash", "wallet"), "would exceed its limit by 10"),
            (declaration("wallet", Role::Unspecified, None, Some(NO_CEILING)), ""),
            (payment("cash", "wallet"), ""),
            (payment("wallet", "bank"), "do not net to zero in CNY"),
        ] {
            let why = forecast.book(&[(&entry, &[])], false).err().unwrap_or_default().1;
            assert!(why.contains(refusal) && why.is_empty() == refusal.is_empty(), "{entry:?}: {why}");
        }
    }
}
