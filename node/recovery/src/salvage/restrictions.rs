//! Finds the entries of the new history that a lost change of an account would have refused. Pure.
//!
//! Only the last lost status, floor and ceiling of an account count. A limit is judged as if the lost history had gone on with the new entries.
//!
//! Invariant: a restriction counts until it is booked again, or until the new history makes its own in its place.

use std::collections::{BTreeSet, HashMap};

use tercet_ledger::ledger::Journal;
use tercet_ledger::records::{ALIAS, reservation};
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use super::outcome::transaction_of;

#[derive(Debug)]
enum Rule {
    Status(Status),
    /// A floor limits debits, and a ceiling credits. `room` is how much more of them the account may take.
    Limit {
        currency: String,
        side: Side,
        bound: i64,
        room: i128,
    },
}

impl Rule {
    fn all_of(change: &v1::AccountRule) -> impl Iterator<Item = Self> {
        let limits = change.limits.iter().flat_map(|limit| {
            [(Side::Debit, limit.floor), (Side::Credit, limit.ceiling)].into_iter().filter_map(
                |(side, bound)| {
                    let (currency, bound) = (limit.currency.clone(), bound?);
                    let room = if side == Side::Debit { -i128::from(bound) } else { bound.into() };
                    Some(Self::Limit { currency, side, bound, room })
                },
            )
        });
        let has_status = change.status() != Status::Unspecified || change.role() != Role::Unspecified;
        limits.chain(has_status.then(|| Self::Status(change.status())))
    }

    fn is_replaced_by(&self, change: &v1::AccountRule) -> bool {
        let replaces = |other: Self| match (self, &other) {
            (Self::Status(_), Self::Status(_)) => true,
            (Self::Limit { currency, side, .. }, Self::Limit { currency: theirs, side: other, .. }) => {
                (currency, side) == (theirs, other)
            }
            _ => false,
        };
        change.role() != Role::Unspecified || Self::all_of(change).any(replaces)
    }

    /// Whether it refuses an entry's postings to its account. Otherwise they count from now on.
    fn refuses(&mut self, entry: &v1::Entry, account: &str) -> bool {
        let mut postings = entry.postings.iter().filter(|posting| posting.account == account);
        match self {
            Self::Status(Status::Unspecified | Status::Open) => false,
            Self::Status(Status::NoDebit) => postings.any(|posting| posting.side() == Side::Debit),
            Self::Status(Status::NoCredit) => postings.any(|posting| posting.side() == Side::Credit),
            Self::Status(Status::Frozen | Status::Closed) => true,
            Self::Limit { currency, side, room, .. } => {
                let used = |posting: &v1::Posting| match (entry.kind(), posting.side() == *side) {
                    // A hold uses room and makes none, and its POST uses no more.
                    (Kind::Hold, false) | (Kind::Post, true) => 0,
                    (_, true) => i128::from(posting.amount),
                    (_, false) => -i128::from(posting.amount),
                };
                let used: i128 = postings.filter(|posting| posting.currency == *currency).map(used).sum();
                let is_beyond = used > (*room).max(0) && entry.kind() != Kind::Settlement;
                *room = room.saturating_sub(if is_beyond { 0 } else { used });
                is_beyond
            }
        }
    }
}

#[derive(Debug)]
struct Restriction {
    /// Of the lost entry that has made it.
    transaction: String,
    rule: Rule,
    is_over: bool,
    /// Seqs of the new history.
    refused: Vec<u64>,
}

/// What the lost history has left in force in one journal, by account.
#[derive(Debug, Default)]
pub(super) struct Restrictions(HashMap<String, Vec<Restriction>>);

impl Restrictions {
    /// Takes in the entries that the lost history has booked, in their order.
    pub(super) fn foresee(&mut self, lost: &v1::Entry) {
        let Some(Body::Account(change)) = &lost.body else { return };
        let own = self.0.entry(change.account.clone()).or_default();
        own.retain(|earlier| !earlier.rule.is_replaced_by(change));
        own.extend(Rule::all_of(change).map(|rule| Restriction {
            transaction: transaction_of(&lost.key),
            rule,
            is_over: false,
            refused: Vec::new(),
        }));
    }

    /// Lets the limits begin with the balances at the end of the lost history.
    pub(super) fn begin_at(&mut self, lost: &Journal) {
        for (account, own) in &mut self.0 {
            for restriction in own {
                let Rule::Limit { currency, side, bound, room } = &mut restriction.rule else { continue };
                let rows = lost.balances(Some(account), None, lost.currencies().len(), u64::MAX);
                let Some(row) = rows.iter().find(|row| row.currency == *currency) else { continue };
                *room = match side {
                    Side::Debit => lost.available(row, u64::MAX).unwrap_or(i128::MAX),
                    _ => {
                        (i128::from(*bound) - row.totals.balance()).saturating_sub_unsigned(row.held.credits)
                    }
                };
            }
        }
    }

    fn in_force(&mut self, account: &str) -> impl Iterator<Item = &mut Restriction> + use<'_> {
        self.0.get_mut(account).into_iter().flatten().filter(|restriction| !restriction.is_over)
    }

    /// Takes in the entries that the new history has booked, in their order. `is_new`: it stands for no lost one.
    pub(super) fn note(&mut self, seq: u64, author: &str, entry: &v1::Entry, is_new: bool) {
        if let Some(Body::Account(change)) = &entry.body {
            let transaction = transaction_of(&entry.key);
            for it in self.in_force(&change.account) {
                it.is_over = (is_new || it.transaction == transaction) && it.rule.is_replaced_by(change);
            }
        }
        let postings = if is_new && !self.0.is_empty() { &entry.postings[..] } else { &[] };
        for account in BTreeSet::from_iter(postings.iter().map(|posting| &posting.account)) {
            for it in self.in_force(account) {
                it.refused.extend(it.rule.refuses(entry, account).then_some(seq));
            }
            // Without TLS, an entry has no author, and a reservation refuses nobody.
            let reserving = (!author.is_empty()).then(|| reservation(account));
            for marker in reserving.into_iter().chain([format!("{ALIAS}{account}")]) {
                for it in self.in_force(&marker) {
                    let is_open = matches!(it.rule, Rule::Status(status) if status != Status::Closed);
                    it.refused.extend(is_open.then_some(seq));
                }
            }
        }
    }

    /// Takes in an entry of the new history that cannot be read.
    pub(super) fn note_hole(&mut self, seq: u64) {
        let may_refuse = |it: &&mut Restriction| {
            !it.is_over && !matches!(it.rule, Rule::Status(Status::Unspecified | Status::Open))
        };
        self.0.values_mut().flatten().filter(may_refuse).for_each(|it| it.refused.push(seq));
    }

    /// The seqs of the entries that a lost entry may have refused.
    pub(super) fn refused_by(&self, lost: &v1::Entry) -> BTreeSet<u64> {
        let Some(Body::Account(change)) = &lost.body else { return BTreeSet::new() };
        let (own, transaction) =
            (self.0.get(&change.account).into_iter().flatten(), transaction_of(&lost.key));
        own.filter(|it| it.transaction == transaction).flat_map(|it| it.refused.iter().copied()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: &str, account: &str, status: Status, floor: Option<i64>) -> v1::Entry {
        let limit =
            floor.map(|floor| v1::Limit { currency: "CNY".into(), floor: Some(floor), ceiling: None });
        let (account, status, limits) = (account.into(), status.into(), Vec::from_iter(limit));
        let rule = v1::AccountRule { account, status, limits, ..Default::default() };
        v1::Entry { key: key.into(), body: Some(Body::Account(Box::new(rule))), ..Default::default() }
    }

    /// A negative amount is a credit.
    fn debit(kind: Kind, amount: i64) -> v1::Entry {
        let side = if amount > 0 { Side::Debit } else { Side::Credit };
        let posting = v1::Posting {
            account: "A".into(),
            side: side.into(),
            amount: amount.abs(),
            currency: "CNY".into(),
        };
        v1::Entry { kind: kind.into(), postings: vec![posting], ..Default::default() }
    }

    #[test]
    fn the_last_lost_restriction_names_what_was_booked_without_it() {
        let status = |key, status| change(key, "A", status, None);
        let (freeze, open) = (status("freeze", Status::Frozen), status("open", Status::Open));
        let (no_debit, thaw) = (status("no-debit", Status::NoDebit), status("thaw", Status::Open));
        let cap = change("cap", "A", Status::Unspecified, Some(-100));
        let reserve = change("reserve", &reservation("A"), Status::Frozen, None);
        let [pay, get] = [60, -60].map(|amount| debit(Kind::Payment, amount));
        let [hold, post] = [Kind::Hold, Kind::Post].map(|kind| debit(kind, 60));
        // The lost entries, the new history, and the seqs that the first lost entry would have refused.
        for (lost, new, expected) in [
            (vec![&freeze], vec![&pay, &get, &freeze, &pay], vec![1, 2]),
            (vec![&no_debit], vec![&get, &pay], vec![2]),
            (vec![&freeze, &open], vec![&pay], vec![]),
            (vec![&freeze, &cap], vec![&cap, &pay], vec![2]),
            (vec![&freeze], vec![&pay, &thaw, &pay], vec![1]),
            (vec![&freeze, &pay], vec![&pay], vec![]),
            (vec![&cap], vec![&pay, &get, &pay], vec![]),
            (vec![&cap], vec![&pay, &thaw, &pay], vec![3]),
            (vec![&cap], vec![&hold, &post, &hold], vec![3]),
            (vec![&reserve], vec![&get], vec![1]),
        ] {
            let mut restrictions = Restrictions::default();
            lost.iter().for_each(|entry| restrictions.foresee(entry));
            for (seq, entry) in (1..).zip(&new) {
                restrictions.note(seq, "svc/app", entry, !lost.contains(entry));
            }
            assert_eq!(Vec::from_iter(restrictions.refused_by(lost[0])), expected, "{lost:?}\n{new:?}");
        }
    }
}
