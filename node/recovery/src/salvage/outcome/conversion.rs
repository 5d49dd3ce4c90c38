//! Judges the lost entries that convert a journal: the decisions, and the amendment that gives it every rule.
//!
//! Invariant: what was decided or converted since is never overridden without a person's word.

use tercet_clearing::conversion::question_of;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;

use super::{Holders, Old, Verdict};
use crate::salvaged::now::Now;

/// The amendment, if an entry gives its journal every rule.
pub(in crate::salvage) fn all_rules(entry: &v1::Entry) -> Option<&v1::Amendment> {
    match &entry.body {
        Some(Body::Amendment(amendment)) if amendment.all_rules => Some(amendment),
        _ => None,
    }
}

/// Compares a lost decision or conversion with those of the new history. Other verdicts stay as they are.
pub(super) fn review_conversion(old: &Old, holders: &Holders, verdict: Verdict) -> Verdict {
    if verdict.now == Now::Present {
        return verdict;
    }
    let others = || holders.others.iter().filter_map(|other| other.entry.as_ref());
    if let Some(question) = question_of(&old.entry) {
        let is_replaced = others().any(|other| question_of(other) == Some(question));
        return if is_replaced { verdict.moot("its question has been decided again") } else { verdict };
    }
    let Some(lost) = all_rules(&old.entry) else { return verdict };
    if !holders.has_all_rules {
        let Some(newer) = others().find(|other| question_of(other).is_some()) else { return verdict };
        let why = format!(
            "{} has decided about the conversion since, and this would override that",
            quote(&newer.key)
        );
        return Verdict::doubt(old, why, verdict.offer(old));
    }
    let why = if lost.default_class() == v1::DurabilityClass::Geo && !holders.is_geo {
        "the journal has been converted again, but has kept class city. `tercet journal amend --class geo` raises it"
    } else if lost.keeps_unlimited && !others().filter_map(all_rules).any(|again| again.keeps_unlimited) {
        "the journal has been converted again, and the accounts that were to stay unlimited have the floor 0. Lift those floors with \
         `tercet account limit --unlimited`, and then leave this entry out"
    } else {
        return verdict.moot("the journal has every rule already");
    };
    Verdict::doubt(old, why.to_owned(), None)
}
