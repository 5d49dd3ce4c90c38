//! No prefix of F breaks a limit: no booked entry moves a balance towards the floor or the ceiling of its account, and beyond it. This needs no
//! model of the other rules. A part of a hold may move it, because the limit may be newer than the hold. So may a settlement, because
//! the money has moved already. The entries of a request with net limits count as one. The floors that no entry has set are left to `rules`.

use std::collections::BTreeMap;

use tercet_proto::canonical::BodyView;
use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::{Evidence, Findings};

type Place<'a> = (&'a str, [u8; 3]);

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut limits: BTreeMap<Place<'_>, (Option<i64>, Option<i64>)> = BTreeMap::new();
    let mut balances: BTreeMap<Place<'_>, i128> = BTreeMap::new();
    let mut changes: BTreeMap<Place<'_>, i128> = BTreeMap::new();
    let mut has_all_rules = false;
    for (at, logged) in evidence.log.iter().enumerate().filter(|(_, logged)| logged.entry.refused.is_empty())
    {
        let Ok(view) = &logged.view else { continue };
        match view.extras().body {
            Some(BodyView::Amendment(amendment)) => has_all_rules |= amendment.all_rules,
            Some(BodyView::Account(rule)) => {
                for limit in rule.limits() {
                    let known = limits.entry((rule.account, limit.currency)).or_default();
                    let (floor, ceiling) = if has_all_rules { *known } else { (None, None) };
                    *known = (limit.floor.or(floor), limit.ceiling.or(ceiling));
                }
            }
            _ => {}
        }
        if view.kind() == Kind::Hold {
            continue;
        }
        for posting in view.postings() {
            let amount = i128::from(posting.amount);
            let change = if posting.side == Side::Debit { -amount } else { amount };
            *changes.entry((posting.account, posting.currency)).or_default() += change;
        }
        if evidence.net_goes_on(at) {
            continue;
        }
        for (place, change) in std::mem::take(&mut changes) {
            let balance = balances.entry(place).or_default();
            *balance += change;
            let (floor, ceiling) = limits.get(&place).copied().unwrap_or_default();
            let (floor, ceiling) =
                (floor.filter(|it| *it != NO_FLOOR), ceiling.filter(|it| *it != NO_CEILING));
            let is_under = change < 0 && floor.is_some_and(|floor| *balance < i128::from(floor));
            let is_over = change > 0 && ceiling.is_some_and(|ceiling| *balance > i128::from(ceiling));
            if (is_under || is_over) && !matches!(view.kind(), Kind::Post | Kind::Settlement) {
                findings.add(format!(
                    "seq {} moves {} by {change} to {balance}, between {floor:?} and {ceiling:?}",
                    logged.entry.seq, place.0
                ));
            }
        }
    }
}
